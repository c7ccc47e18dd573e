//! A histogram of durations. Unlike that of the library, surveys can read it.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::histogram::exponential_buckets;

/// Clones share their counts.
#[derive(Debug, Clone)]
pub(super) struct Durations(Arc<Mutex<Counts>>);

#[derive(Debug)]
struct Counts {
    sum: f64,
    /// The upper bound of each bucket in seconds, and its own count. The last bound is infinite.
    buckets: Vec<(f64, u64)>,
}

impl Durations {
    pub(super) fn new() -> Self {
        let bounds = exponential_buckets(0.000_05, 2.0, 18).chain([f64::INFINITY]);
        let buckets = bounds.map(|bound| (bound, 0)).collect();
        Self(Arc::new(Mutex::new(Counts { sum: 0.0, buckets })))
    }

    pub(super) fn observe(&self, seconds: f64) {
        let mut counts = self.counts();
        counts.sum += seconds;
        if let Some((_, count)) = counts.buckets.iter_mut().find(|(bound, _)| seconds <= *bound) {
            *count += 1;
        }
    }

    /// Each bound with the count of all durations up to it. The last bucket has no bound.
    pub(super) fn cumulative(&self) -> Vec<(Option<f64>, u64)> {
        let mut total = 0;
        let up_to = |&(bound, count): &(f64, u64)| {
            total += count;
            (bound.is_finite().then_some(bound), total)
        };
        self.counts().buckets.iter().map(up_to).collect()
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl EncodeMetric for Durations {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let counts = self.counts();
        let count = counts.buckets.iter().map(|(_, count)| count).sum();
        encoder.encode_histogram::<NoLabelSet>(counts.sum, count, &counts.buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

/// The times of the last two syncs, and when the last one ended. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct LastSyncs(Arc<Mutex<(Duration, Duration, Option<Instant>)>>);

impl LastSyncs {
    const RECENT: Duration = Duration::from_secs(20);

    pub(super) fn observe(&self, took: Duration) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *last = (last.1, took, Some(Instant::now()));
    }

    pub(super) fn quicker(&self) -> Duration {
        let (first, second, at) = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        at.filter(|it| it.elapsed() < Self::RECENT).map_or(Duration::ZERO, |_| first.min(second))
    }
}
