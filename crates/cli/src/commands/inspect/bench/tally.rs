//! Records the results of a load: latencies, failures, and the longest time without a successful
//! response.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use tokio::time::Instant;

/// The longest latency that is measured exactly. No caller waits longer.
const LATENCY_MAX_US: u64 = 3_600_000_000;

/// The number of significant decimal digits that the histogram keeps.
const HISTOGRAM_SIGNIFICANT_DIGITS: u8 = 3;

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
    pub(super) failures_by_reason: BTreeMap<String, u64>,
    /// The longest time in which no request succeeded.
    pub(super) longest_gap_without_success: Duration,
    /// When the longest time without a successful request began, relative to the start of the
    /// measurement.
    pub(super) longest_gap_start: Duration,
    /// When the last request succeeded, or else the start of the measurement.
    last_success_at: Instant,
}

/// The results of all requests that complete after the warm-up.
#[derive(Debug)]
pub(super) struct Tally {
    /// The end of the warm-up. Earlier responses are ignored.
    warmup_end: Instant,
    /// The latencies and failures of each kind of request.
    results: BTreeMap<Kind, Results>,
}

impl Tally {
    /// Creates a tally for requests of these `kinds` that complete at `from` or later.
    pub(super) fn new(from: Instant, kinds: &[Kind]) -> Self {
        let results = kinds.iter().map(|kind| (*kind, Results::new(from))).collect();
        Self { warmup_end: from, results }
    }

    /// Records a request of `kind` that completed `now`. Its latency is measured from `since`.
    pub(super) fn record(&mut self, kind: Kind, since: Instant, now: Instant, outcome: Outcome) {
        if now < self.warmup_end {
            return;
        }
        let Some(results) = self.results.get_mut(&kind) else { return };
        match outcome {
            Ok(()) => {
                results.update_longest_gap(self.warmup_end, now);
                results.last_success_at = now;
                results.latencies.saturating_record(micros(now.saturating_duration_since(since)));
            }
            Err(failure) => *results.failures_by_reason.entry(failure).or_default() += 1,
        }
    }

    /// How many requests have succeeded so far.
    pub(super) fn successful_requests(&self) -> u64 {
        self.results.values().map(|results| results.latencies.len()).sum()
    }

    /// Ends the measurement at `now`. Returns the results and the duration of the measurement.
    pub(super) fn finish(mut self, now: Instant) -> (BTreeMap<Kind, Results>, Duration) {
        for results in self.results.values_mut() {
            results.update_longest_gap(self.warmup_end, now);
        }
        (self.results, now.saturating_duration_since(self.warmup_end))
    }
}

impl Results {
    fn new(from: Instant) -> Self {
        let latencies = Histogram::new_with_bounds(1, LATENCY_MAX_US, HISTOGRAM_SIGNIFICANT_DIGITS);
        Self {
            latencies: latencies.expect("the bounds are in order"),
            failures_by_reason: BTreeMap::new(),
            longest_gap_without_success: Duration::ZERO,
            longest_gap_start: Duration::ZERO,
            last_success_at: from,
        }
    }

    /// Records the time from the last success until `now`, if it is the longest such gap so far.
    /// `from` is the start of the measurement.
    fn update_longest_gap(&mut self, from: Instant, now: Instant) {
        let gap = now.saturating_duration_since(self.last_success_at);
        if gap > self.longest_gap_without_success {
            self.longest_gap_without_success = gap;
            self.longest_gap_start = self.last_success_at.saturating_duration_since(from);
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
        assert_eq!(tally.successful_requests(), 1);
        let (seen, counted) = tally.finish(start + ms(150));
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
        let (seen, _) = tally.finish(at(100));
        assert_eq!(
            (seen[&Kind::Write].longest_gap_without_success, seen[&Kind::Write].longest_gap_start),
            (ms(50), ms(20))
        );
        assert_eq!(
            (seen[&Kind::Read].longest_gap_without_success, seen[&Kind::Read].longest_gap_start),
            (ms(90), ms(10))
        );
        assert_eq!(seen[&Kind::Write].failures_by_reason, BTreeMap::from([("503".to_owned(), 1)]));
    }
}
