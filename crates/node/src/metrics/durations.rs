//! A histogram of durations. Unlike the histogram of `prometheus_client`, it lets a node read the
//! bucket counts, to include them in its status report. The durations of the last disk syncs are
//! also kept individually, because a histogram does not show how slow a disk is now.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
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

/// The durations of the last disk syncs, and the start of the sync that is running. Clones share
/// this state.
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
    recent: RecentSyncs,
}

/// The end and the duration of the last syncs of the journal and of the disk probe, oldest first.
#[derive(Debug, Default)]
struct RecentSyncs(VecDeque<(Instant, Duration)>);

impl RecentSyncs {
    /// How many syncs are kept. So five syncs are enough for the median to follow a change.
    const COUNT_MAX: usize = 9;

    /// Fewer syncs have no median, because they may be outliers.
    const COUNT_MIN: usize = 3;

    /// Older syncs are ignored, unless the disk is so slow that too few syncs fit into this time.
    const AGE_MAX: Duration = Duration::from_secs(15);

    fn push(&mut self, ended_at: Instant, took: Duration) {
        if self.0.len() == Self::COUNT_MAX {
            self.0.pop_front();
        }
        self.0.push_back((ended_at, took));
    }

    /// Returns the median duration. Of an even number, that is the shorter of the middle two.
    fn median(&self, now: Instant) -> Option<Duration> {
        // The limit is the same for all syncs. If each slow sync were kept longer than the fast
        // syncs after it, a disk that has recovered would seem slow again when those expire.
        let (_, last_duration) = *self.0.back()?;
        let age_max = Self::AGE_MAX + last_duration * u32::try_from(Self::COUNT_MIN).ok()?;
        let recent = self.0.iter().filter(|(ended_at, _)| now - *ended_at < age_max);
        let mut durations: Vec<Duration> = recent.map(|(_, took)| *took).collect();
        if durations.len() < Self::COUNT_MIN {
            return None;
        }
        durations.sort_unstable();
        durations.get((durations.len() - 1) / 2).copied()
    }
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
        let now = Instant::now();
        last.ended_at = Some(now);
        last.recent.push(now, took);
    }

    /// Records the duration of a sync of the disk probe, which counts only for the median.
    pub(super) fn observe_probe(&self, took: Duration) {
        self.0.lock().recent.push(Instant::now(), took);
    }

    /// Returns the median duration of the recent syncs, or zero if there were too few.
    pub(super) fn recent_median(&self) -> Duration {
        self.0.lock().recent.median(Instant::now()).unwrap_or_default()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_follows_the_last_syncs_and_ignores_outliers() {
        let now = Instant::now();
        let mut syncs = RecentSyncs::default();
        let mut median_ms_after = |durations_ms: &[u64]| {
            for &ms in durations_ms {
                syncs.push(now, Duration::from_millis(ms));
            }
            syncs.median(now).map(|median| median.as_millis())
        };
        assert_eq!(median_ms_after(&[900, 900]), None);
        assert_eq!(median_ms_after(&[1; 1000]), Some(1));
        assert_eq!(median_ms_after(&[300; 4]), Some(1));
        assert_eq!(median_ms_after(&[300]), Some(300));
        assert_eq!(median_ms_after(&[2; 5]), Some(2));
        assert_eq!(syncs.median(now + RecentSyncs::AGE_MAX + Duration::from_secs(1)), None);
    }

    #[test]
    fn syncs_that_take_many_seconds_have_a_median_until_the_disk_recovers() {
        let pause = Duration::from_secs(1);
        for took in [6500, 8000, 9900].map(Duration::from_millis) {
            let mut syncs = RecentSyncs::default();
            let mut now = Instant::now();
            for _ in 0..RecentSyncs::COUNT_MIN {
                syncs.push(now, took);
                now += pause + took;
            }
            assert_eq!(syncs.median(now), Some(took), "just before the next sync ends");

            syncs.push(now, Duration::from_millis(1));
            assert_eq!(syncs.median(now + pause), None);
        }
    }
}
