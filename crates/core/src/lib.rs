//! The pure core of paxosd: every decision, without a clock, sockets or files. The daemon and the
//! simulator both run it.
//!
//! The modules, the lowest layer first. Each uses only modules that come earlier in this list:
//!
//! - [`types`]: ballots, slots, values, ids and epochs.
//! - [`kv`]: the key-value store, with its history, transactions and leases.
//! - [`watch`]: how changes of keys get to their watchers.
//! - [`reads`]: how a client node finds a learner that answers a read.
//! - [`paxos`]: the protocol: proposers, acceptors, learners, gateways and the journal.
//! - [`backup`]: backups and archives, and how a new cluster begins with one.
//! - [`gossip`]: which nodes exist and who seems to lead. Safety never depends on it.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod backup;
pub mod gossip;
pub mod kv;
pub mod paxos;
pub mod reads;
pub mod types;
pub mod watch;
