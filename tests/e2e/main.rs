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
mod crashes;
#[expect(dead_code, reason = "the tests of documents use more of it")]
#[path = "../documents/mod.rs"]
mod documents;
mod etcd;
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
mod ports;
#[path = "../manifests/queries.rs"]
mod queries;
mod quorum;
mod raw;
mod recover;
mod reload;
mod retention;
mod retries;
mod secured;
mod security;
mod segment;
mod slow_readers;
mod starts;
mod stored;
mod strangers;
mod survey;
mod tls;
mod together;
mod turns;
mod upgrade;
mod wiped;
mod writes;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

/// The variable that repeats a test's chance.
const SEED: &str = "PAXOSD_E2E_SEED";

/// Chance for a test, which prints its seed so that it can be had again.
fn chance(test: &str) -> ChaCha8Rng {
    let seed = std::env::var(SEED).ok().map_or_else(
        || std::hash::BuildHasher::hash_one(&std::collections::hash_map::RandomState::new(), test),
        |seed| seed.parse().expect("the seed is a number"),
    );
    eprintln!("to have it again: {SEED}={seed} cargo test --test e2e {test}");
    ChaCha8Rng::seed_from_u64(seed)
}
