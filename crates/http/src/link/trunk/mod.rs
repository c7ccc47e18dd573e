//! Trunks: one connection for all links from a process to an address (ADR 0058).
//!
//! With a connection for each pair of nodes, a few machines need hundreds of connections, and a
//! batch crosses the network once for each role. A trunk multiplexes the links instead. Each link
//! has its own flow-control window, so a stalled role blocks no other link. Long frames are sent in
//! pieces, so they do not delay heartbeats, and a recently sent payload is not sent again.
//!
//! ```text
//!  dialler                                                  listener
//!     the upgrade of link 0, with `paxos-trunk`  ────────►
//!     Open(link 1, its headers)                  ────────►  checks them as for an upgrade
//!     ◄────────────────────────────────────  Opened, NotStarted or Close
//!     Frame, Begin, Piece, Repeat, Replay        ────────►  passes each frame to its link
//!     ◄────────────────────────────────────  Credit, when a role has taken frames
//! ```
//!
//! `record` defines the encoding, and `outbox` schedules what is sent next. `sender` and `receiver`
//! are the two ends of a connection. `checks` negotiates checksums and keep-alives, and `liveness`
//! detects an end that has gone silent. `frame_cache` shortens the frames that an idle cluster
//! repeats.

mod checks;
mod connections;
mod frame_cache;
mod liveness;
mod outbox;
mod receiver;
mod record;
mod sender;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use paxosd_core::paxos::codec::frame::Parts;
use paxosd_core::types::NodeId;

pub(super) use self::checks::Checks;
pub use self::checks::damaged_records;
pub use self::connections::OutboundConnection;
pub(super) use self::frame_cache::{offer_frame_cache, offers_frame_cache};
pub(super) use self::receiver::{
    ConnectionInfo, LinkReceiver, TrunkLinkAcceptor, spawn_trunk_receiver,
};
pub(super) use self::sender::{LinkSender, Status, Trunk};
use crate::address::Address;

/// The flow-control window of a link. The sender starts no further frame while this many bytes have
/// been sent but not yet consumed by the receiving role.
const LINK_WINDOW_BYTES: usize = 4 << 20;

/// A partly received frame is considered stuck if none of its bytes has arrived for this long.
const STALLED_FRAME_TIMEOUT: Duration = Duration::from_secs(1);

/// What the two ends of a trunk have agreed on in the handshake.
#[derive(Debug, Clone, Copy)]
pub(super) struct TrunkOptions {
    pub(super) checks: Checks,
    /// Whether the listener caches short frames. Older releases do not.
    pub(super) has_frame_cache: bool,
}

/// The dialling state that all links to one address share. The link that dials holds the lock. The
/// other links wait, and then reuse its connection instead of each performing a handshake.
type SharedDialState = Arc<tokio::sync::Mutex<DialState>>;

/// The result of the last dial of an address.
#[derive(Debug, Default)]
pub(super) struct DialState {
    /// The shared connection that the dial has opened, while any link still uses it.
    pub(super) trunk: Weak<Trunk>,
    /// Whether the peer runs an older release, which cannot share a connection among links. If so,
    /// each link dials at once, instead of waiting for another link's connection.
    pub(super) is_peer_older_release: bool,
}

/// The progress of the frame that a connection is receiving in pieces, if any: when the frame began
/// to arrive, and when its latest bytes arrived.
type LongFrameProgress = Mutex<Option<(Instant, Instant)>>;

/// The registry of a process's trunks: the connections that several links share. All nodes of the
/// process use the same registry.
#[derive(Debug)]
pub struct Trunks {
    /// For each address, the result of the last dial, through which links find a connection to
    /// share.
    dial_states: Mutex<BTreeMap<Address, SharedDialState>>,
    /// For each node of this process, the handler for its new inbound links. An entry is empty
    /// until that node has started.
    link_acceptors: BTreeMap<NodeId, OnceLock<Weak<dyn TrunkLinkAcceptor>>>,
    /// For each inbound connection, the progress of the frame that it is receiving in pieces.
    inbound_frame_progress: Mutex<Vec<Weak<LongFrameProgress>>>,
}

impl Trunks {
    /// Creates the registry for a process that runs these `nodes`.
    #[must_use]
    pub fn of(nodes: &BTreeSet<NodeId>) -> Self {
        let listeners = nodes.iter().map(|node| (*node, OnceLock::new())).collect();
        Self {
            dial_states: Mutex::default(),
            link_acceptors: listeners,
            inbound_frame_progress: Mutex::default(),
        }
    }

    /// Returns for how long the oldest incomplete frame has been arriving, or `None` if no long
    /// frame is making progress.
    pub fn arriving_for(&self) -> Option<Duration> {
        let arrivals = self.inbound_frame_progress.lock();
        let frames = arrivals.iter().filter_map(|progress| *progress.upgrade()?.lock());
        let progressing = frames.filter(|(_, last)| last.elapsed() < STALLED_FRAME_TIMEOUT);
        progressing.map(|(began, _)| began.elapsed()).max()
    }

    /// Returns the shared state for `address`, and removes the entries that are no longer in use.
    pub(super) fn dial_state_for(&self, address: Address) -> SharedDialState {
        let is_in_use = |route: &SharedDialState| {
            Arc::strong_count(route) > 1
                || route.try_lock().is_ok_and(|state| state.trunk.strong_count() > 0)
        };
        let mut routes = self.dial_states.lock();
        routes.retain(|_, route| is_in_use(route));
        routes.entry(address).or_default().clone()
    }

    /// Registers `listener` as the handler for new links to `node` that open inside an existing
    /// shared connection.
    pub(super) fn register_acceptor(&self, node: NodeId, listener: Weak<dyn TrunkLinkAcceptor>) {
        if let Some(entry) = self.link_acceptors.get(&node) {
            entry.get_or_init(|| listener);
        }
    }
}

/// Returns how many bytes of its link's flow-control window a frame uses. This is roughly the
/// memory that the frame needs while it is queued.
const fn window_cost(frame: &Parts) -> usize {
    frame.bytes() + 64
}
