//! Fuzz targets for paxosd. Each is a function of bytes that panics when a property is broken. The
//! programs in `fuzz_targets` pass it to cargo-fuzz, and `tests/corpora.rs` runs it with a stable
//! compiler on the stored inputs.
//!
//! - [`journal`]: a journal is written, its disk is harmed, and it is opened again.
//! - [`keys`]: requests to the keys, and snapshots of them.
//! - [`wire`]: frames of peers and the records and commands inside.
//! - [`http_body`]: bodies, headers and queries of callers.
//! - [`etcd_message`]: the messages of etcd's API, in protobuf and in JSON.
//! - [`etcd_file`]: the bbolt files of etcd.
//! - [`etcd_log`]: the write-ahead log and the `.snap` files of etcd, and the replay of that log.
//! - [`config`]: configuration files and environments.
//! - [`acceptor`]: requests to one acceptor over a disk that crashes.
//! - [`cluster`]: the whole cluster, the bytes being its schedule.

pub mod acceptor;
pub mod cluster;
pub mod config;
pub mod etcd_file;
pub mod etcd_log;
pub mod etcd_message;
pub mod http_body;
mod input;
pub mod journal;
pub mod keys;
pub mod mutate;
pub mod wire;

/// A target: its name, which its corpus bears too, and itself.
pub type Target = (&'static str, fn(&[u8]));

/// Every target.
pub const TARGETS: [Target; 11] = [
    ("acceptor", acceptor::run),
    ("cluster", cluster::run),
    ("config", config::run),
    ("etcd_file", etcd_file::run),
    ("etcd_json", etcd_message::run_json),
    ("etcd_log", etcd_log::run),
    ("etcd_protobuf", etcd_message::run_protobuf),
    ("http_body", http_body::run),
    ("journal", journal::run),
    ("keys", keys::run),
    ("wire", wire::run),
];
