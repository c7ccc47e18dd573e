//! Finds the users whose logins keep failing.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use paxosd_core::types::locks::Mutex;
use paxosd_survey::FailingLogins;

/// A series ends after so long without a failure.
const GAP: Duration = Duration::from_secs(30);

/// Fewer failures may be typing errors.
const SERIES_MIN: u64 = 10;

/// The most series that a node reports.
const REPORTED_MAX: usize = 10;

/// The current series of each user, and when it last grew. All unknown names share one.
#[derive(Debug, Default)]
pub struct LoginFailures(Mutex<BTreeMap<Option<String>, (FailingLogins, Instant)>>);

impl LoginFailures {
    /// Counts a wrong password.
    pub fn add(&self, user: Option<String>, address: Option<IpAddr>, now: Instant) {
        let mut all = self.0.lock();
        let before = all.get(&user).filter(|(_, last)| now - *last < GAP).map(|it| it.0.count);
        if before.is_none() {
            all.retain(|_, (_, last)| now - *last < GAP);
        }
        let count = before.unwrap_or(0) + 1;
        all.insert(user.clone(), (FailingLogins { user, count, address }, now));
    }

    pub(super) fn report(&self, now: Instant) -> Vec<FailingLogins> {
        let all = self.0.lock();
        let long = all.values().filter(|(it, last)| it.count >= SERIES_MIN && now - *last < GAP);
        long.take(REPORTED_MAX).map(|it| it.0.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_series_that_goes_on_is_reported() {
        let (failures, now) = (LoginFailures::default(), Instant::now());
        for _ in 0..SERIES_MIN {
            assert!(failures.report(now).is_empty());
            failures.add(None, None, now);
        }
        assert_eq!([now, now + GAP].map(|it| failures.report(it).len()), [1, 0]);
        failures.add(None, None, now + GAP);
        assert!(failures.report(now + GAP).is_empty());
    }
}
