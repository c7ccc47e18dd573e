//! Distant and slow machines on one computer, for tests and for `cargo compare`. All of this needs
//! root.
//!
//! The proxies of [`crate::network`] and [`crate::relay`] end each TCP connection, so they cannot
//! lose a packet or fill a link. Here each machine has a network namespace, and a router in this
//! process carries the IP packets between them. That is the job of netem, which not every kernel
//! has.
//!
//! - [`Network`], [`Link`]: the machines' addresses, and the delay, loss and rate between them.
//! - [`SlowDisk`], [`Throttle`]: slow down a process that already runs.
//! - [`machines_file`], [`ten_nodes_file`]: configurations for these addresses.

#![expect(clippy::missing_errors_doc, reason = "each function fails without root or its tools")]

mod files;
mod namespace;
mod network;
mod router;
mod slow;

pub use self::files::{PORT, TEN_NODES, machines_file, ten_nodes_file};
pub use self::network::Network;
pub use self::router::{Link, address};
pub use self::slow::{SlowDisk, Throttle};
