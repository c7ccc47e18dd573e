//! Runs nodes, each with the task of its role, gossip, links and HTTP.
//!
//! Each role has a folder with its task and its HTTP handlers. [`run`](mod@run) starts and stops
//! everything, [`shared`] has what all parts use, and [`serve`] routes HTTP requests.

pub mod acceptor;
pub mod access;
pub mod clock;
pub mod failure;
pub mod gateway;
pub mod gossip;
pub mod inbox;
pub mod learner;
pub mod metrics;
pub mod neighbours;
pub mod page;
pub mod peers;
pub mod proposer;
pub mod reload;
pub mod ring;
pub mod run;
pub mod serve;
pub mod shared;
pub mod survey;
pub mod tasks;
pub mod telemetry;
mod twins;
mod wakeups;

use tokio::sync::oneshot;
use tracing::debug;

pub use self::failure::Failure;
pub use self::run::{Roles, run};
pub use self::shared::Shared;

/// An acceptor trims its log again when the learners have stored this many more slots than it has
/// trimmed.
pub const TRIM_SLOTS: u64 = 1000;

/// Sends the reply. A caller that has disconnected is not an error.
pub(crate) fn answer<T>(reply: oneshot::Sender<T>, value: T) {
    if reply.send(value).is_err() {
        debug!("the caller has disconnected");
    }
}
