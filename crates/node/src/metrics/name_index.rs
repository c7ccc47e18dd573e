//! The metrics of a learner's index of event names.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Gauges that the indexer sets while it works.
#[derive(Debug, Clone, Default)]
pub(crate) struct NameIndexGauges {
    bytes: Gauge<u64, AtomicU64>,
    unindexed_values: Gauge<u64, AtomicU64>,
}

impl NameIndexGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "name_index_bytes",
            "Bytes of the index of event names on disk",
            self.bytes.clone(),
        );
        registry.register(
            "unindexed_values",
            "Values of the list that the index of event names does not cover",
            self.unindexed_values.clone(),
        );
    }

    pub(crate) fn set(&self, bytes: u64, unindexed_values: u64) {
        self.bytes.set(bytes);
        self.unindexed_values.set(unindexed_values);
    }
}
