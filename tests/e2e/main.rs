//! Tests of a cluster of ten real processes, one test for each promise to its users.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "in a test a panic is the answer, in its helpers too"
)]

mod access;
mod alone;
mod api;
mod backup;
mod bad_input;
mod bench;
mod callers;
mod chaos;
mod cluster;
mod connections;
mod crashes;
mod credentials;
mod diagnosis;
#[expect(dead_code, reason = "the tests of documents use more of it")]
#[path = "../documents/mod.rs"]
mod documents;
mod etcd;
mod failover;
mod file;
mod http;
mod keys;
mod layout;
mod leases;
mod lines;
mod load;
mod locks;
mod members;
mod memory;
mod monitoring;
mod partitions;
mod ports;
#[path = "../manifests/queries.rs"]
mod queries;
mod quorum;
mod raw;
mod readiness;
mod recover;
mod released;
mod reload;
mod retention;
mod retries;
mod revisions;
mod secured;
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
mod turns;
mod twins;
mod upgrade;
mod wiped;
mod writes;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

/// The variable that chooses another seed than 1.
const SEED: &str = "PAXOSD_E2E_SEED";

/// Chance for a test, which prints its seed so that it can be had again.
fn rng(test: &str) -> ChaCha8Rng {
    let seed = std::env::var(SEED).map_or(1, |seed| seed.parse().expect("the seed is a number"));
    eprintln!("to have it again: {SEED}={seed} cargo test --test e2e {test}");
    ChaCha8Rng::seed_from_u64(seed)
}
