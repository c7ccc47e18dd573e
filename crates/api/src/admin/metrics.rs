//! Serves `/metrics`.

use hyper::Response;
use hyper::header::HeaderMap;
use paxosd_core::types::Role;
use paxosd_http::Body;
use paxosd_node::acceptor::{AcceptorHandle, AcceptorState};
use paxosd_node::capacity::key_store;
use paxosd_node::metrics::etcd_registry;
use paxosd_survey::limits::Used;

use super::{AdminService, exposition};

impl AdminService {
    /// Handles `GET /metrics`: updates the gauges from the state of the roles, and returns all
    /// metrics. `request` has the headers that choose the format.
    pub(crate) async fn metrics(&self, request: &HeaderMap) -> Response<Body> {
        let metrics = &self.shared.metrics;
        let gauges = metrics.gauges();
        metrics.files().set(&self.shared.disk.report());
        metrics.slowness().update(&self.shared);
        let archive = metrics.archive();
        let setting_s = self.shared.config().backup.max_age_s;
        archive.max_age_s.set(archive.age_limit_s(setting_s, self.shared.clock.unix_ms()));
        gauges.format_version_allowed.set(self.shared.config().cluster.format_max);
        let leader = self.shared.leader_node();
        gauges.has_leader.set(i64::from(leader.is_some()));
        gauges.leader_id.set(leader.map_or(0, |leader| i64::from(leader.get())));
        gauges.cut_off.set(i64::from(self.shared.is_cut_off()));
        gauges.refuses_callers.set(i64::from(self.shared.life.refusal().is_some()));
        gauges.detours.set(u64::try_from(self.shared.peers.detours().len()).unwrap_or(u64::MAX));
        gauges
            .limit_used
            .set(self.shared_limit_usage().iter().map(Used::percent).max().unwrap_or(0));
        gauges.certificate_ends.set(self.shared.access.certificate_ends_s());
        gauges.certificate_due.set(self.shared.access.certificate_due_s());
        if let Some(table) = self.shared.access.guard().table() {
            gauges.users.set(u64::try_from(table.users.len()).unwrap_or(u64::MAX));
            gauges.users_version.set(table.version);
        }
        if let Some(ballot) = self.shared.leader_seen() {
            gauges.ballot_round.set(ballot.round);
        }
        if let Some(status) = self.roles.proposer_status().await {
            gauges.format_version.set(status.format.get().into());
            gauges.is_leader.set(i64::from(status.is_leader));
            let chosen_through = status.first_unchosen.previous().get();
            gauges.chosen_through_slot.set(chosen_through);
            gauges.chosen_slot.set(chosen_through);
            // Only the leader receives replies from the acceptors, so other proposers report zero.
            let (all, missing) =
                if status.is_leader { (status.acceptors, status.missing.len()) } else { (0, 0) };
            metrics.acceptors(all, missing);
            metrics.queue("commands", status.queued);
            metrics.queue("slots_in_flight", status.in_flight);
        }
        if let Some(status) = self.roles.acceptor.as_ref().map(AcceptorHandle::status) {
            gauges.format_version.set(status.format.get().into());
            gauges.voting.set(i64::from(matches!(status.state, AcceptorState::Voting(_))));
            gauges.voted_slot.set(status.highest_voted.get());
            gauges.durable_slot.set(status.highest_voted.get());
            gauges.journal_bytes.set(status.journal_bytes);
            gauges.journal_bytes_max.set(self.shared.config().journal.max_bytes);
        }
        if let Some(status) = self.roles.learner_status().await {
            gauges.chosen_through_slot.set(status.delivered_slot.get());
            gauges.format_version.set(status.format.get().into());
            gauges.seen_slot.set(status.highest_seen.get());
            gauges.chosen_slot.set(status.highest_seen.get());
            gauges.delivered_slot.set(status.delivered_slot.get());
            gauges.delivered_index.set(status.delivered_index.get());
            gauges.oldest_index.set(status.oldest_index.get());
            gauges.stored_slot.set(status.durable_slot.get());
            gauges.durable_slot.set(status.durable_slot.get());
            if let Some(keys) = key_store(&status) {
                metrics.capacity().set_store(&keys);
            }
            metrics.queue("reads", status.reads_waiting);
            let learner = self.roles.learner.as_ref();
            let is_serving = learner
                .is_some_and(|learner| learner.fault.borrow().is_none() && learner.has_caught_up());
            gauges.serving.set(i64::from(is_serving));
        }
        if let Some(status) = self.roles.gateway_status().await {
            metrics.queue("commands_open", status.gateway.in_flight);
        }
        let config = self.shared.config();
        // A machine runs four nodes, one for each role. Only its client node exports etcd's
        // metrics, on behalf of all four.
        let exports_etcd = config.etcd.metrics
            && (config.machines.is_empty() || self.shared.me.role == Role::Client);
        let etcd =
            if exports_etcd { Some(etcd_registry(&self.shared, &self.roles).await) } else { None };
        let format = exposition::preferred_format(request, config.etcd.metrics);
        exposition::metrics_response(format, metrics.text(format, etcd.as_ref()))
    }
}
