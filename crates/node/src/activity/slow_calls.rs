//! Limits the number of log lines about slow calls. During an outage every call is slow, and a line
//! for each would add to the trouble.

use tracing::warn;

/// How many slow calls are logged in one period. The others are only counted.
const LINES_PER_PERIOD_MAX: u64 = 5;

/// Counts the slow calls of the current period.
#[derive(Debug, Default)]
pub(super) struct SlowCallLog {
    count: u64,
}

impl SlowCallLog {
    /// Counts a slow call. Returns whether it gets a line of its own.
    pub(super) const fn count_and_should_log(&mut self) -> bool {
        self.count += 1;
        self.count <= LINES_PER_PERIOD_MAX
    }

    /// Logs how many slow calls had no line of their own, and begins the next period.
    pub(super) fn end_period(&mut self) {
        let more = std::mem::take(&mut self.count).saturating_sub(LINES_PER_PERIOD_MAX);
        if more > 0 {
            warn!(more, "further slow calls were not logged");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_period_logs_its_first_slow_calls() {
        let mut log = SlowCallLog::default();
        for _ in 0..2 {
            assert_eq!((0..1000).filter(|_| log.count_and_should_log()).count(), 5);
            log.end_period();
        }
    }
}
