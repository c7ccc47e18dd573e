//! paxosd: a Multi-Paxos consensus service.
//!
//! The Rust items of this crate are the insides of the program, not a library for others. Programs
//! use its HTTP routes, etcd's API or the command line.
//!
//! The modules, the lowest layer first. Each uses only its own folder and modules that come earlier
//! in this list:
//!
//! - [`types`], [`kv`], [`watch`], [`reads`], [`paxos`], [`backup`] and [`gossip`]: the pure core,
//!   see [`paxosd_core`].
//! - [`budget`]: limits the memory that callers and messages hold.
//! - [`config`]: reads the configuration from the file and the environment.
//! - [`storage`]: directories, log files and checkpoints on a disk.
//! - [`http`]: the HTTP server and client, and the links between nodes.
//! - [`etcd`]: the messages of etcd's API, and what they mean for the keys. Pure code.
//! - [`survey`]: asks all nodes for their state, and says what is wrong.
//! - [`node`]: runs the roles of one node: connects the core with links and disk.
//! - [`api`]: the routes that callers see.
//! - [`daemon`]: starts the nodes of a process and their API.
//! - [`cli`]: the command line, and a whole cluster on one machine.

#[path = "../crates/api/src/lib.rs"]
pub mod api;
#[path = "../crates/http/src/budget/mod.rs"]
pub mod budget;
#[path = "../crates/cli/src/lib.rs"]
pub mod cli;
#[path = "../crates/config/src/lib.rs"]
pub mod config;
#[path = "../crates/api/src/daemon.rs"]
pub mod daemon;
#[path = "../crates/etcd/src/lib.rs"]
pub mod etcd;
mod former;
#[path = "../crates/http/src/lib.rs"]
pub mod http;
#[path = "../crates/node/src/lib.rs"]
pub mod node;
#[path = "../crates/storage/src/lib.rs"]
pub mod storage;
#[path = "../crates/survey/src/lib.rs"]
pub mod survey;

pub use paxosd_core::{backup, gossip, kv, reads, types, watch};

pub use self::former::paxos;
