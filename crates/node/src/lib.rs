//! Runs a node: the task of its role, gossip, and the links to other nodes.
//!
//! The pure core (`paxosd_core`) makes the protocol's decisions. This crate feeds the core with
//! messages and time, and carries out its effects on the network and the disk.
//!
//! Each role has a folder with its task. The module `start` starts and stops a node, and [`shared`]
//! holds the state that all parts of a node use. [`client`] contains the calls that the API may
//! make; this crate knows nothing about HTTP routes.

pub mod accepted_copy;
pub mod acceptor;
pub mod access;
pub mod activity;
pub mod advertised;
mod archive_reports;
pub mod audit;
mod breaks;
pub mod capacity;
pub mod client;
pub mod clock;
mod controller_report;
mod disk;
mod duplicates;
pub mod failure;
pub mod gateway;
pub mod gossip;
pub mod gossip_http;
mod huge_pages;
pub mod inbox;
mod joining;
mod known;
pub mod last_good;
pub mod learner;
pub mod life;
pub mod limits;
pub mod lone_machine;
pub mod machines;
pub mod member_table;
pub mod metrics;
mod names;
pub mod neighbours;
pub mod old_users;
mod own_host;
pub mod peers;
mod polled;
pub mod proofs;
pub mod proposer;
pub mod readiness;
pub mod reload;
pub mod restore_notes;
pub mod ring;
mod roles;
pub mod shared;
pub mod slowness;
pub mod start;
pub mod tasks;
pub mod telemetry;
mod views;
mod wakeups;

use tokio::sync::oneshot;
use tracing::debug;

pub use self::breaks::Break;
pub use self::disk::Disk;
pub use self::failure::Failure;
pub use self::huge_pages::HugePages;
pub use self::joining::StartOver;
pub use self::own_host::{listen_urls, own_alias, own_host};
pub use self::roles::Roles;
pub use self::roles::proposer_status;
pub use self::shared::Shared;
pub use self::views::{Settings, Streams};

/// An acceptor trims its journal once the learners have stored this many slots beyond its last
/// trimmed slot.
pub const TRIM_SLOTS: u64 = 1000;

/// Sends `value` to a caller that waits on `reply`. A caller that has disconnected is not an error.
pub(crate) fn send_reply<T>(reply: oneshot::Sender<T>, value: T) {
    if reply.send(value).is_err() {
        debug!("the caller has disconnected");
    }
}
