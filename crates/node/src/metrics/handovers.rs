//! The metrics of the handovers that a slow leader makes by itself.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// A proposer's metrics of automatic handovers.
#[derive(Debug, Clone, Default)]
pub struct HandoverMetrics {
    automatic_handovers: Counter,
    is_pinned: Gauge,
}

impl HandoverMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "automatic_handovers",
            "Handovers that this proposer has begun because another proposer was faster",
            self.automatic_handovers.clone(),
        );
        registry.register(
            "leader_pinned",
            "Whether this proposer leads by an operator's choice, and so stays however slow it is",
            self.is_pinned.clone(),
        );
    }

    pub(crate) fn count_automatic_handover(&self) {
        self.automatic_handovers.inc();
    }

    pub(crate) fn set_pinned(&self, is_pinned: bool) {
        self.is_pinned.set(is_pinned.into());
    }

    /// Returns whether this proposer was a pinned leader at the last request for its status.
    #[must_use]
    pub fn is_pinned(&self) -> bool {
        self.is_pinned.get() != 0
    }
}
