//! paxosd: a Multi-Paxos consensus service.
//!
//! The modules, the lowest layer first. Each uses only its own folder and modules that come earlier
//! in this list:
//!
//! - [`types`]: ballots, slots, values, ids and epochs.
//! - [`paxos`]: the protocol: proposers, acceptors, learners, gateways and the journal. Pure code.
//! - [`gossip`]: which nodes exist and who seems to lead. Safety never depends on it. Pure code.
//! - [`config`]: reads the configuration from the file and the environment.
//! - [`storage`]: directories, log files and checkpoints on a disk.
//! - [`etcd`]: the messages of etcd's API, and what they mean for the keys. Pure code.
//! - [`http`]: the HTTP server and client, and the links between nodes.
//! - [`survey`]: asks all nodes for their state, and says what is wrong.
//! - [`node`]: runs one node: connects the protocol with links, disk and HTTP.
//! - [`cli`]: the command line, and a whole cluster on one machine.

pub mod api;
pub mod cli;
pub mod config;
pub mod daemon;
pub mod etcd;
pub mod http;
pub mod node;
pub mod storage;
pub mod survey;

pub use paxosd_core::{backup, gossip, kv, paxos, types};
