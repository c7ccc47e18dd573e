//! Tests of clusters of real processes, one test for each promise to its users.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "in a test a panic is the answer, in its helpers too"
)]

mod access;
mod alone;
mod answers;
mod api;
mod archive;
mod backup;
mod bad_input;
mod bench;
mod callers;
mod chaos;
mod connections;
mod crashes;
mod credentials;
mod diagnosis;
mod disks;
mod edits;
mod etcd;
mod events;
mod failover;
mod from_etcd;
mod kv;
mod kv_commands;
mod leases;
mod lines;
mod locks;
mod long_work;
mod machines;
mod members;
mod memory;
mod monitoring;
mod partitions;
mod quorum;
mod quota;
mod raw;
mod readiness;
mod recover;
mod released;
mod reload;
mod retention;
mod retries;
mod revisions;
mod rights;
mod security;
mod segment;
mod sizes;
mod slow_readers;
mod starts;
mod stored;
mod strangers;
mod survey;
mod tls;
mod together;
mod transactions;
mod twins;
mod typos;
mod upgrade;
mod volumes;
mod wiped;
mod writes;
mod year;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

/// A cluster with the daemon's own type for its configuration.
type Cluster = testkit::cluster::Cluster<paxosd::config::Config>;

/// The variable that chooses another seed than 1.
const SEED: &str = "PAXOSD_E2E_SEED";

/// A random generator for a test. It prints its seed, so that the run can be repeated.
fn rng(test: &str) -> ChaCha8Rng {
    let seed = testkit::env_number(SEED, 1);
    eprintln!("to have it again: {SEED}={seed} cargo test --test e2e {test}");
    ChaCha8Rng::seed_from_u64(seed)
}
