//! A histogram of durations. Unlike the histogram of `prometheus_client`, it lets a node read the
//! bucket counts, to include them in its status report.

use std::fmt;
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, Instant};

use paxosd_core::types::locks::Mutex;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::histogram::exponential_buckets;

/// A histogram of durations in seconds. Clones share their counts.
#[derive(Debug, Clone)]
pub(super) struct DurationHistogram(Arc<Mutex<BucketCounts>>);

/// The observations of a `DurationHistogram`.
#[derive(Debug)]
struct BucketCounts {
    /// The sum of all observed durations, in seconds.
    sum: f64,
    /// Each bucket's upper bound in seconds, and its non-cumulative count. The last bound is
    /// infinite.
    buckets: Vec<(f64, u64)>,
}

impl DurationHistogram {
    pub(super) fn new() -> Self {
        let bounds = exponential_buckets(0.000_05, 2.0, 18).chain([f64::INFINITY]);
        let buckets = bounds.map(|bound| (bound, 0)).collect();
        Self(Arc::new(Mutex::new(BucketCounts { sum: 0.0, buckets })))
    }

    /// Adds one duration to the histogram.
    pub(super) fn observe(&self, seconds: f64) {
        let mut counts = self.lock_counts();
        counts.sum += seconds;
        if let Some((_, count)) = counts.buckets.iter_mut().find(|(bound, _)| seconds <= *bound) {
            *count += 1;
        }
    }

    /// Returns each bucket's upper bound with the number of all durations up to it. The last bucket
    /// has no bound.
    pub(super) fn cumulative_buckets(&self) -> Vec<(Option<f64>, u64)> {
        let mut total = 0;
        let up_to = |&(bound, count): &(f64, u64)| {
            total += count;
            (bound.is_finite().then_some(bound), total)
        };
        self.lock_counts().buckets.iter().map(up_to).collect()
    }

    fn lock_counts(&self) -> MutexGuard<'_, BucketCounts> {
        self.0.lock()
    }
}

impl EncodeMetric for DurationHistogram {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let counts = self.lock_counts();
        let count = counts.buckets.iter().map(|(_, count)| count).sum();
        encoder.encode_histogram::<NoLabelSet>(counts.sum, count, &counts.buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

/// The durations of the last two disk syncs, and the start of the sync that is running. Clones
/// share this state.
#[derive(Debug, Clone, Default)]
pub(super) struct LastSyncs(Arc<Mutex<SyncTimes>>);

/// The times from which the current duration of a disk sync is estimated.
#[derive(Debug, Default)]
struct SyncTimes {
    last_two_durations: [Duration; 2],
    /// When the last sync ended.
    ended_at: Option<Instant>,
    /// When the journal began the write and sync that is still running, if there is one.
    running_since: Option<Instant>,
}

impl LastSyncs {
    /// The last syncs are ignored once they are this old.
    const RECENT_SYNC_AGE_MAX: Duration = Duration::from_secs(20);

    /// A running sync counts as hanging after this long. A shorter delay may be a single outlier.
    const HANGING_SYNC_AGE_MIN: Duration = Duration::from_secs(2);

    /// Records the duration of a disk sync that has just ended.
    pub(super) fn observe(&self, took: Duration) {
        let mut last = self.0.lock();
        last.last_two_durations = [last.last_two_durations[1], took];
        last.ended_at = Some(Instant::now());
    }

    /// Records when the running disk sync began. `None` means that no sync is running.
    pub(super) fn set_running_since(&self, since: Option<Instant>) {
        self.0.lock().running_since = since;
    }

    /// Estimates how long a disk sync currently takes. That is the duration of the faster of the
    /// last two syncs, if they are recent. If a running sync has been hanging for longer, returns
    /// its age instead.
    pub(super) fn estimated_sync_duration(&self) -> Duration {
        let last = self.0.lock();
        let hanging = last
            .running_since
            .map(|since| since.elapsed())
            .filter(|age| *age >= Self::HANGING_SYNC_AGE_MIN);
        let recent =
            last.ended_at.filter(|ended_at| ended_at.elapsed() < Self::RECENT_SYNC_AGE_MAX);
        hanging
            .max(recent.map(|_| last.last_two_durations[0].min(last.last_two_durations[1])))
            .unwrap_or_default()
    }
}
