//! Starts clusters of paxosd for tests, disturbs them, and calls them.
//!
//! The kit meets the daemon as a user does: through its program, its files and its ports. It does
//! not depend on the crate `paxosd`, so a change of the daemon does not compile it again. A test
//! brings its own type for the configuration: see [`config::Schema`].
//!
//! - [`cluster`]: real processes on the loopback interface. Begin here.
//! - [`layout`], [`secured`]: the same tests in other layouts, or with TLS and tokens.
//! - [`network`]: a proxy on each link, to cut or delay it.
//! - [`distant`]: machines in network namespaces, with slow links, disks and processors.
//! - [`http`], [`grpc`], [`load`]: callers, and writers in the background.
//! - [`config`], [`process`], [`procfs`]: cluster files, single processes and what they use, also
//!   for `cargo compare`.
//! - [`ports`], [`turns`]: keep the clusters of parallel tests apart.
//! - [`etcd`]: a real etcd, and random requests to compare with it.
//! - [`documents`], [`queries`]: the files of the repository.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::missing_panics_doc,
    reason = "a panic in the kit fails the test that called it"
)]
#![expect(clippy::must_use_candidate, reason = "tests call many functions only to wait")]

pub mod cluster;
pub mod config;
mod connector;
pub mod distant;
pub mod documents;
pub mod etcd;
pub mod grpc;
pub mod http;
pub mod layout;
pub mod load;
pub mod network;
pub mod ports;
pub mod process;
pub mod procfs;
mod proxy;
pub mod queries;
pub mod relay;
pub mod secured;
pub mod turns;

use std::env;
use std::path::PathBuf;

/// The program under test. Cargo builds it in a directory above that of the test binaries.
pub fn program() -> PathBuf {
    // Cargo sets this variable only for the tests of the package `paxosd`.
    if let Some(program) = env::var_os("CARGO_BIN_EXE_paxosd") {
        return program.into();
    }
    let own = env::current_exe().unwrap();
    let program = own.ancestors().map(|dir| dir.join("paxosd")).find(|path| path.is_file());
    program.unwrap_or_else(|| panic!("no paxosd lies above {}: run cargo quick", own.display()))
}

/// The number in the environment variable `name`, or `default` if it is not set.
pub fn env_number(name: &str, default: u64) -> u64 {
    let parse = |text: String| text.parse().unwrap_or_else(|why| panic!("{name}={text}: {why}"));
    env::var(name).map_or(default, parse)
}

/// Whether the environment variable `name` is set and not empty.
fn env_flag(name: &str) -> bool {
    env::var_os(name).is_some_and(|value| !value.is_empty())
}
