//! Trunks: one connection for all links from a process to an address (ADR 0058).
//!
//! ```text
//!  dialler                                                  listener
//!     the upgrade of link 0, with `paxos-trunk`  ────────►
//!     Open(link 1, its headers)                  ────────►  checks them as for an upgrade
//!     ◄────────────────────────────────────  Opened, Later or Close
//!     Frame, Begin, More, Repeat                 ────────►  passes each frame to its link
//!     ◄────────────────────────────────────  Credit, when a role has taken frames
//! ```
//!
//! `record` is the encoding, and `outbox` decides what goes next. `sender` and `receiver` are the
//! two ends of a connection. They agree on their `checks`, and `pulse` notices silence.

mod checks;
mod outbox;
mod pulse;
mod receiver;
mod record;
mod sender;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use paxosd_core::paxos::codec::frame::Parts;
use paxosd_core::types::NodeId;
use paxosd_core::types::locks::Mutex;

pub(super) use self::checks::Checks;
pub use self::checks::damaged_records;
pub(super) use self::receiver::{Caller, Inlet, Listener, receive};
pub(super) use self::sender::{Outlet, Status, Trunk};
use crate::address::Address;

/// A link begins no frame while its receiver has not taken so many bytes.
const WINDOW_BYTES: usize = 4 << 20;

/// A frame has stopped arriving if no byte of it has come for so long.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The trunk to an address. Whoever dials holds the lock, so that the others need no handshake.
type Route = Arc<tokio::sync::Mutex<Known>>;

/// What the last dial of an address has found.
#[derive(Debug, Default)]
pub(super) struct Known {
    pub(super) trunk: Weak<Trunk>,
    /// An older program answers there, so nobody should wait for a trunk.
    pub(super) is_older: bool,
}

/// When a long frame began to arrive, and when its last bytes came.
type Progress = Mutex<Option<(Instant, Instant)>>;

/// The trunks of a process.
#[derive(Debug)]
pub struct Trunks {
    routes: Mutex<BTreeMap<Address, Route>>,
    /// The nodes of this process, from the time when they take links.
    listeners: BTreeMap<NodeId, OnceLock<Weak<dyn Listener>>>,
    arrivals: Mutex<Vec<Weak<Progress>>>,
}

impl Trunks {
    /// The trunks of a process that runs these `nodes`.
    #[must_use]
    pub fn of(nodes: &BTreeSet<NodeId>) -> Self {
        let listeners = nodes.iter().map(|node| (*node, OnceLock::new())).collect();
        Self { routes: Mutex::default(), listeners, arrivals: Mutex::default() }
    }

    /// For how long the oldest frame has been arriving that is not complete yet.
    pub fn arriving_for(&self) -> Option<Duration> {
        let arrivals = self.arrivals.lock();
        let frames = arrivals.iter().filter_map(|it| *it.upgrade()?.lock());
        let moving = frames.filter(|(_, last)| last.elapsed() < ARRIVAL_TIMEOUT);
        moving.map(|(began, _)| began.elapsed()).max()
    }

    pub(super) fn route(&self, address: Address) -> Route {
        let is_in_use = |route: &Route| {
            Arc::strong_count(route) > 1
                || route.try_lock().is_ok_and(|it| it.trunk.strong_count() > 0)
        };
        let mut routes = self.routes.lock();
        routes.retain(|_, route| is_in_use(route));
        routes.entry(address).or_default().clone()
    }

    pub(super) fn listen(&self, node: NodeId, listener: Weak<dyn Listener>) {
        if let Some(place) = self.listeners.get(&node) {
            place.get_or_init(|| listener);
        }
    }
}

/// What a frame counts in the window: about the memory that it takes while it waits.
const fn cost(frame: &Parts) -> usize {
    frame.bytes() + 64
}
