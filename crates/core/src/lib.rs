//! The pure core of paxosd. It makes every decision of the protocol, but uses no clock, socket or
//! file: the caller passes in the time and the inputs, and carries out the returned effects. So the
//! daemon and the simulator run the same code, and a simulation replays exactly from its seed.
//!
//! The modules are listed from the lowest layer up. Each uses only modules that precede it:
//!
//! - [`types`]: ballots, slots, values, ids and epochs.
//! - [`kv`]: the key-value store, with its history, transactions and leases.
//! - [`watch`]: delivers changes of keys to their watchers.
//! - [`reads`]: chooses the learner that serves a read for a client node.
//! - [`paxos`]: the protocol: proposers, acceptors, learners, gateways and the journal.
//! - `resume`: where a reader of the list goes on, after retention or a restore.
//! - `name_index`: finds the events of the list by their names.
//! - [`backup`]: backups and archives, and how a new cluster starts from them.
//! - [`gossip`]: which nodes exist, and which one seems to lead. Safety never depends on gossip.
//! - `rollout`: when a pod on Kubernetes may start, restart or stop.
//! - `takeover`: how the members of a stopped etcd become a cluster of paxosd.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod backup;
pub mod gossip;
pub mod kv;
pub mod name_index;
pub mod paxos;
pub mod reads;
pub mod resume;
pub mod rollout;
pub mod takeover;
pub mod types;
pub mod watch;
