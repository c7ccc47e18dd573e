//! The metrics of a client node's watches.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The label that says why a watch or stream was closed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabels {
    reason: &'static str,
}

/// The metrics of the watches.
#[derive(Debug, Clone, Default)]
pub struct WatchMetrics {
    watch_count: Gauge,
    /// How many watches are behind, and still read older revisions from the history.
    catching_up: Gauge,
    /// Counts the watches and streams that were closed without their caller cancelling them.
    ended_by_reason: Family<ReasonLabels, Counter>,
}

impl WatchMetrics {
    /// Sets how many watches there are, and how many of them are catching up.
    pub fn set(&self, (all, catching_up): (usize, usize)) {
        self.watch_count.set(i64::try_from(all).unwrap_or(i64::MAX));
        self.catching_up.set(i64::try_from(catching_up).unwrap_or(i64::MAX));
    }

    /// Counts a watch or stream that was closed without its caller cancelling it.
    pub fn on_ended(&self, reason: &'static str) {
        self.ended_by_reason.get_or_create(&ReasonLabels { reason }).inc();
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "watches",
            "Watches of keys at this client node",
            self.watch_count.clone(),
        );
        registry.register(
            "watches_catching_up",
            "Watches that are behind, because their callers are slow or they began in the past",
            self.catching_up.clone(),
        );
        registry.register(
            "watches_ended",
            "Watches and watch streams that this node has closed, by reason",
            self.ended_by_reason.clone(),
        );
    }
}
