//! The metrics of damaged files, their repair, and a full disk.

use std::sync::atomic::AtomicU64;

use paxosd_survey::files::FileReport;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// A gauge that is computed from a `FileReport`: its name, its help text, and the function that
/// computes its value.
type ReportGauge = (&'static str, &'static str, fn(&FileReport) -> u64);

/// The gauges that are computed from a node's report on its files.
const REPORT_GAUGES: [ReportGauge; 6] = [
    ("files_damaged", "Damaged files that wait for a repair", |report| {
        report.damaged_count.max((!report.is_sound()).into())
    }),
    ("values_missing", "Values that this learner has lost", |report| report.missing_count),
    (
        "outvoted_states",
        "Former states that this learner keeps, as other learners differed",
        |it| it.outvoted.len().try_into().unwrap_or(u64::MAX),
    ),
    ("disk_full", "Whether the disk is full, apart from its reserve", |it| it.is_full.into()),
    ("disk_failing", "Whether the last probe or scrub of the disk failed", |report| {
        (report.failure.is_some() || report.scrub.error.is_some()).into()
    }),
    ("scrub_timestamp_seconds", "When all files were last checked", |it| it.scrub.ended_s),
];

/// The metrics of a node's files. They show 0 on a node that has no files.
#[derive(Debug, Clone, Default)]
pub struct FileMetrics {
    /// One gauge for each entry of `REPORT_GAUGES`, in the same order.
    gauges: [Gauge<u64, AtomicU64>; REPORT_GAUGES.len()],
    /// Counts the damaged files that were repaired.
    pub(crate) repaired: Counter,
}

impl FileMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "files_repaired",
            "Damaged files that were replaced",
            self.repaired.clone(),
        );
        for (gauge, (name, help, _)) in self.gauges.iter().zip(REPORT_GAUGES) {
            registry.register(name, help, gauge.clone());
        }
    }

    /// Sets the gauges from `report`.
    pub fn set(&self, report: &FileReport) {
        for (gauge, (_, _, value)) in self.gauges.iter().zip(REPORT_GAUGES) {
            gauge.set(value(report));
        }
    }
}
