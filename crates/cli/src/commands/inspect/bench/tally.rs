//! Records the results of a load: latencies, failures, and the longest time without a successful
//! response.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use tokio::time::Instant;

/// The longest latency that is measured exactly. No caller waits longer.
const LATENCY_MAX_US: u64 = 3_600_000_000;

/// The number of significant decimal digits that the histogram keeps.
const DIGITS: u8 = 3;

/// The kind of a request. Results are recorded separately for each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Write,
    Read,
}

/// The result of a request. The error is the reason why it failed.
pub(super) type Outcome = Result<(), String>;

/// The results of one kind of request.
#[derive(Debug)]
pub(super) struct Results {
    /// The latencies of the successful requests, in microseconds.
    pub(super) latencies: Histogram<u64>,
    /// The number of failed requests, by reason.
    pub(super) failures: BTreeMap<String, u64>,
    /// The longest time in which no request succeeded.
    pub(super) gap: Duration,
    /// When `gap` began, measured from the start of the measurement.
    pub(super) gap_at: Duration,
    /// When the last request succeeded, or else the start of the measurement.
    last_success_at: Instant,
}

/// The results of all requests that complete after the warm-up.
#[derive(Debug)]
pub(super) struct Tally {
    /// The end of the warm-up. Earlier responses are ignored.
    from: Instant,
    results: BTreeMap<Kind, Results>,
}

impl Tally {
    /// Creates a tally for requests of these `kinds` that complete at `from` or later.
    pub(super) fn new(from: Instant, kinds: &[Kind]) -> Self {
        let results = kinds.iter().map(|kind| (*kind, Results::new(from))).collect();
        Self { from, results }
    }

    /// Records a request of `kind` that completed `now`. Its latency is measured from `since`.
    pub(super) fn record(&mut self, kind: Kind, since: Instant, now: Instant, outcome: Outcome) {
        if now < self.from {
            return;
        }
        let Some(results) = self.results.get_mut(&kind) else { return };
        match outcome {
            Ok(()) => {
                results.close_gap(self.from, now);
                results.last_success_at = now;
                results.latencies.saturating_record(micros(now.saturating_duration_since(since)));
            }
            Err(failure) => *results.failures.entry(failure).or_default() += 1,
        }
    }

    /// How many requests have succeeded so far.
    pub(super) fn granted(&self) -> u64 {
        self.results.values().map(|results| results.latencies.len()).sum()
    }

    /// Ends the measurement at `now`. Returns the results and the duration of the measurement.
    pub(super) fn close(mut self, now: Instant) -> (BTreeMap<Kind, Results>, Duration) {
        for results in self.results.values_mut() {
            results.close_gap(self.from, now);
        }
        (self.results, now.saturating_duration_since(self.from))
    }
}

impl Results {
    fn new(from: Instant) -> Self {
        let latencies = Histogram::new_with_bounds(1, LATENCY_MAX_US, DIGITS);
        Self {
            latencies: latencies.expect("the bounds are in order"),
            failures: BTreeMap::new(),
            gap: Duration::ZERO,
            gap_at: Duration::ZERO,
            last_success_at: from,
        }
    }

    /// Records the time from the last success until `now`, if it is the longest gap so far.
    fn close_gap(&mut self, from: Instant, now: Instant) {
        let gap = now.saturating_duration_since(self.last_success_at);
        if gap > self.gap {
            self.gap = gap;
            self.gap_at = self.last_success_at.saturating_duration_since(from);
        }
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn responses_during_the_warm_up_are_ignored() {
        let start = Instant::now();
        let mut tally = Tally::new(start + ms(100), &[Kind::Write]);
        tally.record(Kind::Write, start, start + ms(99), Ok(()));
        tally.record(Kind::Write, start + ms(90), start + ms(110), Ok(()));
        assert_eq!(tally.granted(), 1);
        let (seen, counted) = tally.close(start + ms(150));
        let latencies = &seen[&Kind::Write].latencies;
        assert!((19_900..=20_100).contains(&latencies.max()), "{}", latencies.max());
        assert_eq!(counted, ms(50));
    }

    #[test]
    fn the_longest_gap_may_last_to_the_end() {
        let start = Instant::now();
        let at = |at| start + ms(at);
        let mut tally = Tally::new(start, &[Kind::Write, Kind::Read]);
        for answer in [10, 20, 70, 80] {
            tally.record(Kind::Write, at(answer - 5), at(answer), Ok(()));
        }
        tally.record(Kind::Write, at(75), at(90), Err("503".to_owned()));
        tally.record(Kind::Read, at(0), at(10), Ok(()));
        let (seen, _) = tally.close(at(100));
        assert_eq!((seen[&Kind::Write].gap, seen[&Kind::Write].gap_at), (ms(50), ms(20)));
        assert_eq!((seen[&Kind::Read].gap, seen[&Kind::Read].gap_at), (ms(90), ms(10)));
        assert_eq!(seen[&Kind::Write].failures, BTreeMap::from([("503".to_owned(), 1)]));
    }
}
