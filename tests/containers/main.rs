//! Tests of ten containers on their own Docker network, one test for each promise.
//!
//! They need Linux, root, Docker, debootstrap, iptables and nsenter. Run them with
//! `cargo test --test containers -- --ignored`. Each removes what it made; what a killed run left
//! behind has the label `paxosd-test`.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "in a test a panic is the answer, in its helpers too"
)]

mod cluster;
mod compose;
mod docker;
#[path = "../documents/mod.rs"]
mod documents;
mod faults;
#[path = "../e2e/file.rs"]
mod file;
#[expect(dead_code, reason = "the end-to-end tests use more of it")]
#[path = "../e2e/http.rs"]
mod http;
mod image;
#[expect(dead_code, reason = "the end-to-end tests use more of it")]
#[path = "../e2e/load.rs"]
mod load;
mod members;
mod network;
mod starts;
#[path = "../e2e/turns.rs"]
mod turns;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

/// The variable that chooses another seed than 1.
const SEED: &str = "PAXOSD_CONTAINERS_SEED";

/// Chance for a test, which tells its seed so that it can be had again.
fn rng(test: &str) -> ChaCha8Rng {
    let seed = std::env::var(SEED).map_or(1, |seed| seed.parse().expect("the seed is a number"));
    docker::say(&format!("again: {SEED}={seed} cargo test --test containers {test} -- --ignored"));
    ChaCha8Rng::seed_from_u64(seed)
}
