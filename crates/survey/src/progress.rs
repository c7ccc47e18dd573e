//! Computes rates and latencies from the difference between two consecutive status queries of each
//! node.

use std::collections::BTreeMap;
use std::time::Duration;

use paxosd_core::types::{NodeId, Role};

use super::ask::{NodeReport, QueriedNode};
use super::cluster::Rates;
use super::measured::{Histogram, count_as_f64};

/// If two queries of a node are further apart than this, no rates are computed from them, because
/// their average would say little about the present.
const TIME_BETWEEN_SURVEYS_MAX: Duration = Duration::from_secs(10);

/// What a node did between two consecutive status queries.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeActivity {
    /// The time between the two status queries.
    elapsed_seconds: f64,
    /// The durations of the node's writes.
    writes: Histogram,
    /// How long the node's reads waited.
    reads: Histogram,
    /// The durations of the node's disk syncs.
    pub(super) syncs: Histogram,
    /// How many values the node delivered.
    delivered_values: u64,
}

impl NodeActivity {
    /// Compares two reports of a node. `None` if they are too far apart or too close together.
    pub(super) fn between(before: &NodeReport, now: &NodeReport) -> Option<Self> {
        let period = now.received_at.saturating_duration_since(before.received_at);
        if period.is_zero() || period > TIME_BETWEEN_SURVEYS_MAX {
            return None;
        }
        let index = |report: &NodeReport| report.state.delivered_index.unwrap_or(0);
        Some(Self {
            elapsed_seconds: period.as_secs_f64(),
            writes: now.measured.writes.since(&before.measured.writes),
            reads: now.measured.reads.since(&before.measured.reads),
            syncs: now.measured.syncs.since(&before.measured.syncs),
            delivered_values: index(now).saturating_sub(index(before)),
        })
    }

    /// Returns how many values the node delivered per second.
    pub(super) fn values_per_s(&self) -> f64 {
        count_as_f64(self.delivered_values) / self.elapsed_seconds
    }
}

/// Computes the throughput and the latency of the whole cluster.
pub(super) fn rates(nodes: &[QueriedNode], activity: &BTreeMap<NodeId, NodeActivity>) -> Rates {
    let aggregate = |includes_role: fn(Role) -> bool,
                     histogram_of: fn(&NodeActivity) -> &Histogram| {
        let mut all = Histogram::default();
        let mut per_s = None;
        for node in nodes.iter().filter(|node| includes_role(node.target.role)) {
            let Some(activity) = activity.get(&node.target.id) else { continue };
            let histogram = histogram_of(activity);
            all.add(histogram);
            *per_s.get_or_insert(0.0) += count_as_f64(histogram.count()) / activity.elapsed_seconds;
        }
        (per_s.map(|rate: f64| (rate * 10.0).round() / 10.0), all.latency())
    };
    let is_gateway = |role| matches!(role, Role::Client | Role::Proposer);
    let (writes_per_s, write_ms) = aggregate(is_gateway, |activity| &activity.writes);
    let (reads_per_s, read_ms) =
        aggregate(|role| role == Role::Learner, |activity| &activity.reads);
    Rates { writes_per_s, reads_per_s, write_ms, read_ms }
}
