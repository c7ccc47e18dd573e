//! Tests of clusters of real processes, one test for each promise to its users.

mod backups;
mod configuration;
mod disks;
mod distance;
mod etcd;
mod faults;
mod grpc;
mod http_api;
mod keys;
mod list;
mod machines;
mod monitoring;
mod releases;
mod security;
mod startup;
mod support;
mod takeover;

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
