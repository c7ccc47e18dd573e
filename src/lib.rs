//! paxosd: a Multi-Paxos consensus service.
//!
//! The Rust items of this crate are the insides of the program, not a library for others. Programs
//! use its HTTP routes, etcd's API or the command line.
//!
//! Each layer is a crate in `crates/`. This crate gathers them for the binary, the tests and the
//! benchmarks. The lowest layer comes first:
//!
//! - [`types`], [`kv`], [`watch`], [`reads`], [`paxos`], [`backup`] and [`gossip`]: the pure core,
//!   see [`paxosd_core`].
//! - [`budget`]: limits the memory that callers and messages hold.
//! - [`config`]: reads the configuration from the file and the environment.
//! - [`storage`]: directories, log files and checkpoints on a disk.
//! - [`http`]: the HTTP server and client, and the links between nodes.
//! - [`etcd`]: the messages of etcd's API, and what they mean for the keys. Pure code.
//! - [`survey`]: asks all nodes for their state, and says what is wrong.
//! - `paxosd_kubernetes`: changes a cluster on Kubernetes.
//! - [`node`]: runs the roles of one node: connects the core with links and disk.
//! - [`api`]: the routes that callers see, and the daemon that serves them.
//! - [`cli`]: the command line, and a whole cluster on one machine.

pub use paxosd_api as api;
pub use paxosd_cli as cli;
pub use paxosd_config as config;
pub use paxosd_core::{backup, gossip, kv, paxos, reads, types, watch};
pub use paxosd_etcd as etcd;
pub use paxosd_http as http;
pub use paxosd_http::budget;
pub use paxosd_node as node;
pub use paxosd_storage as storage;
pub use paxosd_survey as survey;
