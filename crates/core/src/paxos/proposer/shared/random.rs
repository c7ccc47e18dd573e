//! The proposer's only source of randomness, which a seed determines so that a run can be replayed.

use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

/// Generates the nonces of requests, and the random waits that keep proposers from acting at the
/// same time.
#[derive(Debug)]
pub(crate) struct Random {
    rng: ChaCha8Rng,
    last_nonce: u64,
}

impl Random {
    pub(super) fn new(seed: [u8; 32]) -> Self {
        let mut rng = ChaCha8Rng::from_seed(seed);
        // Start the nonces at a random point, so that a late reply to a request from before the
        // last restart cannot match a new request.
        let last_nonce = u64::from(rng.next_u32()) << 32;
        Self { rng, last_nonce }
    }

    /// Returns a nonce that no earlier request of this process has had. It is never 0.
    pub(crate) fn next_nonce(&mut self) -> u64 {
        self.last_nonce += 1;
        self.last_nonce
    }

    /// Returns a random number with which a leader asks the other proposers to measure again.
    pub(crate) fn next_check_number(&mut self) -> u16 {
        self.rng.random()
    }

    /// Returns a random duration below `max`.
    pub(crate) fn jitter(&mut self, max: Duration) -> Duration {
        max.mul_f64(self.rng.random_range(0.0..1.0))
    }

    /// Returns a random duration that differs from `mean` by at most a quarter.
    pub(crate) fn duration_around(&mut self, mean: Duration) -> Duration {
        mean.mul_f64(self.rng.random_range(0.75..1.25))
    }
}
