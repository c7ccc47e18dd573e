//! Tests of ten containers on their own Docker network, one test for each promise.
//!
//! They need Linux, root, Docker, debootstrap, iptables and nsenter. Run them with
//! `cargo test --test containers -- --ignored`. Each removes what it made; what a killed run left
//! behind has the label `paxosd-test`.

mod cluster;
mod compose;
mod docker;
mod etcd;
mod faults;
mod image;
mod members;
mod network;
mod starts;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

/// The variable that chooses another seed than 1.
const SEED: &str = "PAXOSD_CONTAINERS_SEED";

/// A random generator for a test. It prints its seed, so that the run can be repeated.
fn rng(test: &str) -> ChaCha8Rng {
    let seed = testkit::env_number(SEED, 1);
    docker::say(&format!("again: {SEED}={seed} cargo test --test containers {test} -- --ignored"));
    ChaCha8Rng::seed_from_u64(seed)
}
