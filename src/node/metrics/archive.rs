//! What archivers have reported to a learner.

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::survey::cluster::Archived;
use crate::types::Slot;

#[derive(Debug, Clone, Default)]
pub(crate) struct ArchiveMetrics {
    slot: Gauge<u64, AtomicU64>,
    /// In seconds since 1970; 0 before the first report.
    complete_s: Gauge<u64, AtomicU64>,
    /// The setting `backup.max_age_s`.
    pub(crate) max_age_s: Gauge<u64, AtomicU64>,
}

impl ArchiveMetrics {
    /// A complete chain ends at `slot`, and has all that was confirmed `age_ms` before `now_ms`.
    pub(crate) fn on_report(&self, slot: Slot, age_ms: u64, now_ms: u64) {
        // The clock was ahead at an earlier report.
        if self.complete_s.get() > now_ms / 1000 {
            self.complete_s.set(0);
        }
        self.slot.inner().fetch_max(slot.get(), Ordering::Relaxed);
        self.complete_s.inner().fetch_max(now_ms.saturating_sub(age_ms) / 1000, Ordering::Relaxed);
    }

    /// The newest report.
    pub(crate) fn newest(&self, now_ms: u64) -> Option<Archived> {
        let complete_s = Some(self.complete_s.get()).filter(|at| *at > 0)?;
        Some(Archived { age_s: (now_ms / 1000).checked_sub(complete_s)?, slot: self.slot.get() })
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
