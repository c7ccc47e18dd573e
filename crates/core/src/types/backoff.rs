//! Exponential backoff: a wait that doubles after each failure.

use std::time::Duration;

/// Counts failures, up to `DOUBLINGS_MAX`, and derives the wait from that count. The default value
/// stands for no failures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backoff<const DOUBLINGS_MAX: u8>(u8);

impl<const DOUBLINGS_MAX: u8> Backoff<DOUBLINGS_MAX> {
    /// Returns the backoff after this number of `failures`.
    #[must_use]
    pub fn after(failures: usize) -> Self {
        Self(u8::try_from(failures).unwrap_or(u8::MAX).min(DOUBLINGS_MAX))
    }

    /// Returns the current wait, given that the wait before any failure is `first`.
    #[must_use]
    pub const fn wait(self, first: Duration) -> Duration {
        first.saturating_mul(1 << self.0)
    }

    /// Doubles the wait, unless it has reached its maximum.
    pub const fn grow(&mut self) {
        if !self.is_longest() {
            self.0 += 1;
        }
    }

    /// Whether the wait has reached its maximum.
    #[must_use]
    pub const fn is_longest(self) -> bool {
        self.0 == DOUBLINGS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_up_to_its_limit() {
        let mut backoff = Backoff::<2>::default();
        for seconds in [1, 2, 4, 4] {
            assert_eq!(backoff.wait(Duration::from_secs(1)).as_secs(), seconds);
            backoff.grow();
        }
        assert_eq!(backoff, Backoff::after(1000));
    }
}
