//! Runs a node: the task of its role, gossip and links.
//!
//! Each role has a folder with its task. `start` starts and stops a node, and [`shared`] has what
//! all its parts use. [`client`] has what the API may call; this module knows no routes.

pub mod acceptor;
pub mod access;
pub(crate) mod advertised;
pub(crate) mod audit;
pub(crate) mod capacity;
pub mod client;
pub mod clock;
mod disk;
pub mod failure;
pub mod gateway;
pub mod gossip;
pub(crate) mod huge_pages;
pub mod inbox;
pub(crate) mod last_good;
pub mod learner;
pub(crate) mod limits;
pub(crate) mod machines;
pub mod metrics;
mod names;
pub mod neighbours;
mod own_host;
pub mod peers;
mod polled;
pub mod proposer;
pub(crate) mod readiness;
pub mod reload;
pub mod ring;
mod roles;
pub(crate) mod roster;
pub mod shared;
pub(crate) mod start;
pub mod tasks;
pub mod telemetry;
mod twins;
mod views;
mod wakeups;

use tokio::sync::oneshot;
use tracing::debug;

pub use self::failure::Failure;
pub(crate) use self::own_host::{own_alias, own_host};
pub use self::roles::Roles;
pub(crate) use self::roles::proposer_status;
pub use self::shared::Shared;
pub(crate) use self::views::{Settings, Streams};
pub use crate::former::node::*;

/// An acceptor trims its log again when the learners have stored this many more slots than it has
/// trimmed.
pub const TRIM_SLOTS: u64 = 1000;

/// Sends the reply. A caller that has disconnected is not an error.
pub(crate) fn answer<T>(reply: oneshot::Sender<T>, value: T) {
    if reply.send(value).is_err() {
        debug!("the caller has disconnected");
    }
}
