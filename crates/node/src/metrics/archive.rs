//! The progress reports that archivers have sent to a learner, and their metrics.
//!
//! A file keeps the reports across restarts. Losing that file does no harm.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use paxosd_core::types::Slot;
use paxosd_storage::replace_file;
use paxosd_survey::cluster::{Archived, Destination};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};

/// The file in a learner's directory that keeps the archivers' progress reports across restarts.
const REPORTS_FILE: &str = "archives.json";

/// The file that stores a cutoff time. The archivers' progress reports up to that time are ignored,
/// because an operator has retired the archive.
const RETIREMENT_TIME_FILE: &str = "archives-retired";

/// The file that keeps the newest [`ArchiverInterval`] across restarts.
const INTERVAL_FILE: &str = "archives-interval";

/// Without the setting `backup.max_age_s`, an archive is never late before it is this old.
const DEFAULT_AGE_LIMIT_MIN_S: u64 = 120;
/// The part of the default age limit that allows for slow uploads and for a change of the learner.
const DEFAULT_AGE_LIMIT_MARGIN_S: u64 = 60;
/// The longest interval that `paxosd archive run` accepts.
const ARCHIVER_INTERVAL_MS_MAX: u64 = 3_600_000;

/// The maximum number of archive URLs that a learner remembers.
const ARCHIVE_URLS_MAX: usize = 8;
/// An archive URL is truncated to this many characters.
const URL_CHARS_MAX: usize = 1024;

/// For each archive URL, the time up to which the archive is complete, in milliseconds since 1970,
/// and its last slot.
type ReportsByUrl = BTreeMap<String, (u64, u64)>;

/// How often the archiver with the newest report uploads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiverInterval {
    /// The time of that report, in milliseconds since 1970.
    pub as_of_ms: u64,
    /// The longest time between two uploads.
    pub interval_ms: u64,
}

/// The progress reports of archivers, the processes that continuously back up the log, and the
/// gauges that show them.
#[derive(Debug, Clone, Default)]
pub struct ArchiveMetrics {
    last_archived_slot: Gauge<u64, AtomicU64>,
    /// The time up to which the newest archive is complete, in seconds since 1970; 0 before the
    /// first report.
    complete_as_of_s: Gauge<u64, AtomicU64>,
    /// The result of [`ArchiveMetrics::age_limit_s`].
    pub max_age_s: Gauge<u64, AtomicU64>,
    /// The newest progress report for each archive URL.
    reports: Arc<Mutex<ReportsByUrl>>,
    interval: Arc<Mutex<ArchiverInterval>>,
    /// Reports up to this time, in milliseconds since 1970, are retired: they are ignored even if
    /// another learner gossips them again.
    reports_ignored_through_ms: Arc<AtomicU64>,
    /// The path of the reports file. The lock is held while the file is written.
    file: Arc<Mutex<Option<PathBuf>>>,
}

impl ArchiveMetrics {
    /// Loads the reports that were saved in the learner's directory `dir`, and saves later ones
    /// there.
    pub(crate) fn load_and_persist_in(&self, dir: &Path) {
        let saved = fs::read(dir.join(REPORTS_FILE)).unwrap_or_default();
        *self.reports.lock() = serde_json::from_slice(&saved).unwrap_or_default();
        if let Some(&(complete_ms, slot)) = self.reports.lock().values().max() {
            self.update_gauges(Slot::new(slot), 0, complete_ms);
        }
        let interval = fs::read(dir.join(INTERVAL_FILE)).unwrap_or_default();
        *self.interval.lock() = serde_json::from_slice(&interval).unwrap_or_default();
        let retired = fs::read_to_string(dir.join(RETIREMENT_TIME_FILE)).unwrap_or_default();
        self.discard_reports_through(retired.parse().unwrap_or(0));
        *self.file.lock() = Some(dir.join(REPORTS_FILE));
    }

    /// Writes an initial progress report of an archiver into `dir`, the directory of a learner that
    /// was just restored from an archive. The report says that the archive is complete as of
    /// `now_ms`. If no archiver starts afterwards, this report grows old, so operators notice.
    pub fn expect_archiver(dir: &Path, now_ms: u64) {
        let metrics = Self::default();
        metrics.load_and_persist_in(dir);
        metrics.on_report_of("", Slot::ZERO, 0, now_ms);
        metrics.on_interval(ArchiverInterval { as_of_ms: now_ms, interval_ms: 0 }, now_ms);
        metrics.save();
    }

    /// Saves the reports to the file, unless another thread is already doing so. Blocks.
    pub fn save(&self) {
        let Some(file) = self.file.try_lock() else { return };
        // Do not recreate a data directory that has been deleted.
        let Some(file) = file.as_ref().filter(|path| path.with_file_name("").is_dir()) else {
            return;
        };
        let json = serde_json::to_vec(&*self.reports.lock()).unwrap_or_default();
        let retired = match self.reports_ignored_through_ms.load(Ordering::Relaxed) {
            0 => Ok(()),
            at_ms => replace_file(
                &file.with_file_name(RETIREMENT_TIME_FILE),
                at_ms.to_string().as_bytes(),
            ),
        };
        let interval = serde_json::to_vec(&self.interval()).unwrap_or_default();
        let interval = replace_file(&file.with_file_name(INTERVAL_FILE), &interval);
        if let Err(error) = replace_file(file, &json).and(retired).and(interval) {
            tracing::debug!(%error, "cannot save the reports of archivers");
        }
    }

    /// Records that the archive at `url` ends at `slot`, and was complete `age_ms` before `now_ms`.
    /// Older archivers send an empty `url`.
    pub fn on_report_of(&self, url: &str, slot: Slot, age_ms: u64, now_ms: u64) {
        self.update_gauges(slot, age_ms, now_ms);
        let mut reports = self.reports.lock();
        // Drop reports from the future, which were recorded while the clock was ahead.
        reports.retain(|_, (complete_ms, _)| *complete_ms <= now_ms + 60_000);
        let known = reports.entry(url.chars().take(URL_CHARS_MAX).collect()).or_default();
        *known = (now_ms.saturating_sub(age_ms), slot.get()).max(*known);
        let oldest = reports.values().min().copied().filter(|_| reports.len() > ARCHIVE_URLS_MAX);
        reports.retain(|_, report| Some(*report) != oldest);
    }

    /// Records the interval of an archiver, unless that of a newer report is known. Times that are
    /// in the future at `now_ms` come from a clock that was ahead, and do not count.
    pub fn on_interval(&self, interval: ArchiverInterval, now_ms: u64) {
        let mut known = self.interval.lock();
        let is_newer = known.as_of_ms < interval.as_of_ms || known.as_of_ms > now_ms;
        if is_newer && interval.as_of_ms <= now_ms {
            *known = interval;
        }
    }

    /// Returns the newest known interval of an archiver.
    pub(crate) fn interval(&self) -> ArchiverInterval {
        *self.interval.lock()
    }

    /// Returns how many seconds old the archive may be, or 0 if no archive is expected. `setting_s`
    /// is `backup.max_age_s`. Without it, an archive is expected once an archiver has reported.
    #[must_use]
    pub fn age_limit_s(&self, setting_s: u64, now_ms: u64) -> u64 {
        if setting_s > 0 || self.newest(now_ms).is_none() {
            return setting_s;
        }
        let [complete_ms, ..] = self.summary();
        let known = self.interval();
        // A learner of version 0.5.0 passes reports on without their interval.
        let interval_ms = if known.as_of_ms >= complete_ms { known.interval_ms } else { u64::MAX };
        let seconds = interval_ms.min(ARCHIVER_INTERVAL_MS_MAX).div_ceil(1000);
        // Each round reports the previous round, so a report is up to two intervals old.
        DEFAULT_AGE_LIMIT_MIN_S.max(2 * seconds + DEFAULT_AGE_LIMIT_MARGIN_S)
    }

    /// Discards all progress reports that archivers have sent so far, and ignores them if they are
    /// gossiped again. An archiver that is still running will send a new report.
    pub fn retire(&self, now_ms: u64) {
        let [complete_ms, ..] = self.summary();
        self.discard_reports_through(now_ms.max(complete_ms));
    }

    /// Returns the summary that is gossiped to other learners: the time and the slot of the newest
    /// archiver report, and the time up to which reports are ignored.
    pub(crate) fn summary(&self) -> [u64; 3] {
        let (complete_ms, slot) = self.reports.lock().values().max().copied().unwrap_or_default();
        [complete_ms, slot, self.reports_ignored_through_ms.load(Ordering::Relaxed)]
    }

    /// Merges the summary of archiver reports that another learner has gossiped. Times that are
    /// still in the future by this node's clock are ignored.
    pub(crate) fn on_summary(&self, [complete_ms, slot, retired_ms]: [u64; 3], now_ms: u64) {
        if retired_ms <= now_ms {
            self.discard_reports_through(retired_ms);
        }
        let [known_ms, _, retired_ms] = self.summary();
        if known_ms.max(retired_ms) < complete_ms && complete_ms <= now_ms {
            self.on_report_of("", Slot::new(slot), now_ms - complete_ms, now_ms);
        }
    }

    /// Discards the progress reports dated `at_ms` or earlier, and ignores such reports from now
    /// on.
    fn discard_reports_through(&self, at_ms: u64) {
        let mut reports = self.reports.lock();
        if self.reports_ignored_through_ms.fetch_max(at_ms, Ordering::Relaxed) < at_ms {
            reports.retain(|_, (complete_ms, _)| *complete_ms > at_ms);
            let (complete_ms, slot) = reports.values().max().copied().unwrap_or_default();
            self.complete_as_of_s.set(complete_ms / 1000);
            self.last_archived_slot.set(slot);
        }
    }

    /// Returns each archive that has a URL, with its newest report.
    #[must_use]
    pub fn destinations(&self, now_ms: u64) -> Vec<Destination> {
        let named = |(url, &(complete_ms, slot)): (&String, &(u64, u64))| {
            let archived = Archived::new((now_ms / 1000).checked_sub(complete_ms / 1000)?, slot);
            (!url.is_empty()).then(|| archived.at(url.clone()))
        };
        self.reports.lock().iter().filter_map(named).collect()
    }

    /// Updates the gauges for an archive that ends at `slot`, and contains every write that was
    /// confirmed `age_ms` before `now_ms`.
    fn update_gauges(&self, slot: Slot, age_ms: u64, now_ms: u64) {
        // Forget an earlier report that was recorded while the clock was ahead.
        if self.complete_as_of_s.get() > now_ms / 1000 {
            self.complete_as_of_s.set(0);
        }
        self.last_archived_slot.inner().fetch_max(slot.get(), Ordering::Relaxed);
        self.complete_as_of_s
            .inner()
            .fetch_max(now_ms.saturating_sub(age_ms) / 1000, Ordering::Relaxed);
    }

    /// Returns the newest progress report of any archiver, if there is one.
    #[must_use]
    pub fn newest(&self, now_ms: u64) -> Option<Archived> {
        let complete_as_of_s = Some(self.complete_as_of_s.get()).filter(|at| *at > 0)?;
        Some(Archived::new(
            (now_ms / 1000).checked_sub(complete_as_of_s)?,
            self.last_archived_slot.get(),
        ))
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "archive_slot",
            "The last slot in the archive",
            self.last_archived_slot.clone(),
        );
        registry.register(
            "archive_complete_timestamp_seconds",
            "When the archive was last known to be complete",
            self.complete_as_of_s.clone(),
        );
        registry.register(
            "archive_max_age_seconds",
            "How old the archive may be; 0 if none is expected",
            self.max_age_s.clone(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learner_that_was_down_does_not_revive_a_retired_report() {
        let dir = tempfile::tempdir().unwrap();
        let [sleeper, other, restarted] = <[ArchiveMetrics; 3]>::default();
        other.load_and_persist_in(dir.path());
        sleeper.on_report_of("/a", Slot::FIRST, 0, 10_000);
        other.on_summary(sleeper.summary(), 12_000);
        assert_eq!(other.newest(15_000), Some(Archived::new(5, 1)));
        other.retire(15_000);
        other.save();
        restarted.load_and_persist_in(dir.path());
        restarted.on_summary(sleeper.summary(), 20_000);
        sleeper.on_summary(restarted.summary(), 20_000);
        assert_eq!([restarted, sleeper].map(|it| it.newest(20_000)), [None; 2]);
    }

    #[test]
    fn the_age_limit_follows_the_interval_of_the_newest_report_until_it_is_retired() {
        let dir = tempfile::tempdir().unwrap();
        let [metrics, restarted] = <[ArchiveMetrics; 2]>::default();
        metrics.load_and_persist_in(dir.path());
        assert_eq!([0, 30].map(|setting_s| metrics.age_limit_s(setting_s, 5000)), [0, 30]);
        for (as_of_ms, interval_ms, limit_s) in [(10_000, 10_000, 120), (20_000, 600_000, 1260)] {
            metrics.on_report_of("/a", Slot::FIRST, 0, as_of_ms);
            assert_eq!(metrics.age_limit_s(0, as_of_ms), 7260, "the interval is not known yet");
            metrics.on_interval(ArchiverInterval { as_of_ms, interval_ms }, as_of_ms);
            assert_eq!(metrics.age_limit_s(0, as_of_ms), limit_s);
        }
        metrics.save();
        restarted.load_and_persist_in(dir.path());
        restarted.on_interval(ArchiverInterval { as_of_ms: 10_000, interval_ms: 10_000 }, 30_000);
        assert_eq!([0, 30].map(|setting_s| restarted.age_limit_s(setting_s, 30_000)), [1260, 30]);
        restarted.retire(30_000);
        assert_eq!(restarted.age_limit_s(0, 30_000), 0);
    }

    #[test]
    fn a_report_from_a_clock_that_was_ahead_does_not_count() {
        let metrics = ArchiveMetrics::default();
        metrics.update_gauges(Slot::FIRST, 0, 900_000);
        assert_eq!(metrics.newest(10_000), None);
        metrics.update_gauges(Slot::FIRST, 2000, 10_000);
        assert_eq!(metrics.newest(15_000).unwrap().age_s, 7);
    }
}
