//! Finds the users whose logins keep failing.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use paxosd_survey::FailingLogins;

/// A series of failed logins ends after this long without a failure.
const FAILURE_SERIES_GAP_MAX: Duration = Duration::from_secs(30);

/// The minimum number of failed logins in a series that is reported. Fewer may be typing errors.
const REPORTED_FAILURES_MIN: u64 = 10;

/// The maximum number of series of failed logins that a node reports.
const REPORTED_SERIES_MAX: usize = 10;

/// Each user's current series of failed logins, with the time of its last failure. All unknown user
/// names share the entry `None`.
#[derive(Debug, Default)]
pub struct LoginFailures(Mutex<BTreeMap<Option<String>, (FailingLogins, Instant)>>);

impl LoginFailures {
    /// Counts a wrong password.
    pub fn add(&self, user: Option<String>, address: Option<IpAddr>, now: Instant) {
        let mut series = self.0.lock();
        let previous_count = series
            .get(&user)
            .filter(|(_, last)| now - *last < FAILURE_SERIES_GAP_MAX)
            .map(|(logins, _)| logins.count);
        if previous_count.is_none() {
            series.retain(|_, (_, last)| now - *last < FAILURE_SERIES_GAP_MAX);
        }
        let count = previous_count.unwrap_or(0) + 1;
        series.insert(user.clone(), (FailingLogins { user, count, address }, now));
    }

    /// Returns the series of failed logins that are long enough to report, and have not ended by
    /// `now`.
    pub(super) fn ongoing_series(&self, now: Instant) -> Vec<FailingLogins> {
        let series = self.0.lock();
        let long = series.values().filter(|(logins, last)| {
            logins.count >= REPORTED_FAILURES_MIN && now - *last < FAILURE_SERIES_GAP_MAX
        });
        long.take(REPORTED_SERIES_MAX).map(|(logins, _)| logins.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_and_current_series_is_reported() {
        let failures = LoginFailures::default();
        let now = Instant::now();
        for _ in 0..REPORTED_FAILURES_MIN {
            assert!(failures.ongoing_series(now).is_empty());
            failures.add(None, None, now);
        }
        assert_eq!(
            [now, now + FAILURE_SERIES_GAP_MAX].map(|time| failures.ongoing_series(time).len()),
            [1, 0]
        );
        failures.add(None, None, now + FAILURE_SERIES_GAP_MAX);
        assert!(failures.ongoing_series(now + FAILURE_SERIES_GAP_MAX).is_empty());
    }
}
