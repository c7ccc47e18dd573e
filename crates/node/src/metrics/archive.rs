//! What archivers have reported to a learner.
//! A file keeps it across restarts; its loss does no harm.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use paxosd_core::types::Slot;
use paxosd_survey::cluster::{Archived, Destination};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

const FILE: &str = "archives.json";

/// The most places that a learner remembers, and the most characters of each.
const PLACES_MAX: usize = 8;
const URL_CHARS_MAX: usize = 1024;

/// For each place, when it was complete in milliseconds since 1970, and its last slot.
type Reports = BTreeMap<String, (u64, u64)>;

/// The reports of archivers, and their gauges.
#[derive(Debug, Clone, Default)]
pub struct ArchiveMetrics {
    slot: Gauge<u64, AtomicU64>,
    /// In seconds since 1970; 0 before the first report.
    complete_s: Gauge<u64, AtomicU64>,
    /// The setting `backup.max_age_s`.
    pub max_age_s: Gauge<u64, AtomicU64>,
    reports: Arc<Mutex<Reports>>,
    /// Locked while the file is written.
    file: Arc<Mutex<Option<PathBuf>>>,
}

impl ArchiveMetrics {
    /// Takes the reports that were saved in the learner's directory, and saves later ones there.
    pub(crate) fn keep_in(&self, dir: &Path) {
        let saved = fs::read(dir.join(FILE)).unwrap_or_default();
        *lock(&self.reports) = serde_json::from_slice(&saved).unwrap_or_default();
        if let Some(&(complete_ms, slot)) = lock(&self.reports).values().max() {
            self.on_report(Slot::new(slot), 0, complete_ms);
        }
        *lock(&self.file) = Some(dir.join(FILE));
    }

    /// Writes the file, unless another thread does. This blocks.
    pub fn save(&self) {
        let Ok(file) = self.file.try_lock() else { return };
        let Some(file) = file.as_ref() else { return };
        let (beside, json) =
            (file.with_extension("tmp"), serde_json::to_vec(&*lock(&self.reports)));
        if let Err(error) =
            fs::write(&beside, json.unwrap_or_default()).and_then(|()| fs::rename(&beside, file))
        {
            tracing::debug!(%error, "cannot save the reports of archivers");
        }
    }

    /// A report for the archive at `url`. Older archivers leave that empty.
    pub fn on_report_of(&self, url: &str, slot: Slot, age_ms: u64, now_ms: u64) {
        self.on_report(slot, age_ms, now_ms);
        let mut reports = lock(&self.reports);
        // The clock was ahead at these.
        reports.retain(|_, (complete_ms, _)| *complete_ms <= now_ms + 60_000);
        let known = reports.entry(url.chars().take(URL_CHARS_MAX).collect()).or_default();
        *known = (now_ms.saturating_sub(age_ms), slot.get()).max(*known);
        let oldest = reports.values().min().copied().filter(|_| reports.len() > PLACES_MAX);
        reports.retain(|_, report| Some(*report) != oldest);
    }

    /// Each named archive, with its newest report.
    #[must_use]
    pub fn destinations(&self, now_ms: u64) -> Vec<Destination> {
        let named = |(url, &(complete_ms, slot)): (&String, &(u64, u64))| {
            let archived = Archived::new((now_ms / 1000).checked_sub(complete_ms / 1000)?, slot);
            (!url.is_empty()).then(|| archived.at(url.clone()))
        };
        lock(&self.reports).iter().filter_map(named).collect()
    }

    /// A complete chain ends at `slot`, and has all that was confirmed `age_ms` before `now_ms`.
    fn on_report(&self, slot: Slot, age_ms: u64, now_ms: u64) {
        // The clock was ahead at an earlier report.
        if self.complete_s.get() > now_ms / 1000 {
            self.complete_s.set(0);
        }
        self.slot.inner().fetch_max(slot.get(), Ordering::Relaxed);
        self.complete_s.inner().fetch_max(now_ms.saturating_sub(age_ms) / 1000, Ordering::Relaxed);
    }

    /// The newest report.
    #[must_use]
    pub fn newest(&self, now_ms: u64) -> Option<Archived> {
        let complete_s = Some(self.complete_s.get()).filter(|at| *at > 0)?;
        Some(Archived::new((now_ms / 1000).checked_sub(complete_s)?, self.slot.get()))
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("archive_slot", "The last slot in the archive", self.slot.clone());
        registry.register(
            "archive_complete_timestamp_seconds",
            "When the archive was last known to be complete",
            self.complete_s.clone(),
        );
        registry.register(
            "archive_max_age_seconds",
            "The setting backup.max_age_s",
            self.max_age_s.clone(),
        );
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_from_a_clock_that_was_ahead_does_not_count() {
        let metrics = ArchiveMetrics::default();
        metrics.on_report(Slot::FIRST, 0, 900_000);
        assert_eq!(metrics.newest(10_000), None);
        metrics.on_report(Slot::FIRST, 2000, 10_000);
        assert_eq!(metrics.newest(15_000).unwrap().age_s, 7);
    }
}
