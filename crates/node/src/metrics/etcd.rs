//! A process's metrics under the names that etcd's alerts and dashboard use. Names for which paxosd
//! has no equivalent are omitted.

use paxosd_core::paxos::state_machine::Outcome;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::{ResultLabels, Traffic};
use crate::{Roles, Shared};

/// The outcomes that count as failed proposals: the write was not applied, or its caller did not
/// learn the outcome.
const FAILED_PROPOSAL_OUTCOMES: [Outcome; 3] =
    [Outcome::NotApplied, Outcome::Pending, Outcome::Unknown];

/// Returns etcd's metrics, with their present values.
pub async fn etcd_registry(shared: &Shared, roles: &Roles) -> Registry {
    let metrics = &shared.metrics;
    let mut registry = Registry::default();
    for (name, help, value) in etcd_gauge_values(shared, roles).await {
        registry.register(name, help, ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX)));
    }
    let count = |outcome: &Outcome| {
        Some(metrics.command_outcomes.get(&ResultLabels { result: outcome.label() })?.get())
    };
    let failed = ConstCounter::new(FAILED_PROPOSAL_OUTCOMES.iter().filter_map(count).sum::<u64>());
    registry.register("etcd_server_proposals_failed", "Writes that failed or timed out", failed);
    let changes = metrics.leader_changes.clone();
    registry.register("etcd_server_leader_changes_seen", "Leader changes seen", changes);
    if let Some((_, acceptor_metrics)) = shared.neighbours.acceptor.get() {
        let syncs = acceptor_metrics.disk_sync_durations.clone();
        registry.register("etcd_disk_wal_fsync_duration_seconds", "Syncs of the journal", syncs);
    }
    if let Some(learner_metrics) = shared.neighbours.learner_metrics.get() {
        let syncs = learner_metrics.disk_sync_durations.clone();
        registry.register("etcd_disk_backend_commit_duration_seconds", "Syncs of the log", syncs);
    }
    shared.neighbours.traffic.get_or_init(Traffic::default).register(shared, &mut registry);
    metrics.grpc.register(&mut registry);
    registry
}

/// Returns the name, the help text and the current value of each gauge.
async fn etcd_gauge_values(
    shared: &Shared,
    roles: &Roles,
) -> Vec<(&'static str, &'static str, u64)> {
    let leader = shared.leader_node().filter(|_| !shared.is_cut_off());
    let leads = leader.is_some_and(|leader| shared.neighbours.has(leader));
    let mut gauges = vec![
        ("etcd_server_has_leader", "Whether a leader is known", leader.is_some().into()),
        ("etcd_server_is_leader", "Whether this process leads", leads.into()),
    ];
    if let Some(status) = roles.gateway_status().await {
        let pending = u64::try_from(status.gateway.in_flight).unwrap_or(u64::MAX);
        gauges.push(("etcd_server_proposals_pending", "Writes without an outcome", pending));
    }
    let learner = shared.neighbours.learner().map(|(_, handle)| handle.clone());
    if let Some(status) = (Roles { learner, ..Roles::default() }).learner_status().await
        && let Some(usage) = status.keys_usage
    {
        // Report etcd's committed and applied counts as equal, because a learner applies a slot as
        // soon as it knows that the slot is chosen. Report the total size and the size in use as
        // equal, because a store in memory has no fragmentation.
        let slot = status.delivered_slot.get();
        let bytes = usage.bytes + usage.history_bytes;
        gauges.extend([
            ("etcd_server_proposals_committed_total", "Chosen slots", slot),
            ("etcd_server_proposals_applied_total", "Delivered slots", slot),
            ("etcd_mvcc_db_total_size_in_bytes", "Bytes of keys and history", bytes),
            ("etcd_mvcc_db_total_size_in_use_in_bytes", "Bytes of keys and history", bytes),
            ("etcd_server_quota_backend_bytes", "Limit on keys and history", usage.total_bytes_max),
        ]);
    }
    gauges
}
