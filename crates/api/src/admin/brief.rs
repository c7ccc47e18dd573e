//! Short forms of `/view-logs`, for those who poll the status of the cluster. They ask all nodes
//! each second, so these answers must be cheap.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::{Response, StatusCode};
use paxosd_core::paxos::log_file::ValueAt;
use paxosd_core::paxos::machines::ServiceRefusal;
use paxosd_core::types::{AcceptorId, Ballot, FormatVersion, Index, NodeId, Role};
use paxosd_http::body::json as json_answer;
use paxosd_http::link::damaged_records;
use paxosd_http::resolver::RESOLVER;
use paxosd_http::{Body, Problem, Query};
use paxosd_node::acceptor::AcceptorState;
use paxosd_node::capacity::capacity;
use paxosd_node::client::log_demands_users;
use paxosd_node::client::problem::stopping;
use paxosd_node::learner::{Origin, Wanted};
use paxosd_node::limits::watches_used;
use paxosd_node::machines::report;
use paxosd_node::proposer::file;
use paxosd_node::ring::{Entry, Sample};
use paxosd_survey::cluster::Value;
use paxosd_survey::limits::Used;
use serde::Serialize;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::AdminService;
use crate::request::millis;
use crate::response::Fields;

/// How many values a learner shows.
const VALUES: usize = 10;

/// The total size of these values. The newest one is always shown.
const VALUES_BYTES_MAX: usize = 64 << 10;

/// A busy learner shows no values after this time. A survey would take it for dead after a second.
const VALUES_TIMEOUT: Duration = Duration::from_millis(500);

/// The default of `?limit=`.
const EVENTS_DEFAULT: usize = 100;

/// The maximum of `?wait_ms=`.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// After the first new event, how long to wait for more.
const GATHER: Duration = Duration::from_millis(20);

/// A value whose text was cut.
#[derive(Serialize)]
struct CutValue {
    index: u64,
    text: String,
    bytes: usize,
    #[serde(flatten)]
    origin: Origin,
}

impl CutValue {
    fn of(value: &ValueAt) -> Self {
        let (text, bytes) = Value::cut(&String::from_utf8_lossy(&value.value));
        Self { index: value.index.get(), text, bytes, origin: Origin::of(value) }
    }
}

impl AdminService {
    /// The answer with only events (`?state=false`) or with a short state (`?brief=true`). `None`
    /// if the caller wants neither.
    pub(super) async fn brief_logs(
        &self,
        query: Query<'_>,
        since: Option<u64>,
        limit: Option<usize>,
    ) -> Result<Option<Response<Body>>, Problem> {
        let state = if !query.flag("state", true)? {
            Fields::of(json!({}))
        } else if query.flag("brief", false)? {
            let state = self.brief_state().await.ok_or_else(stopping)?;
            let state = self.with_members(state).with("node_id", &self.shared.me.id.get());
            let edit = file::pending(&self.shared, &self.roles, &self.gossip).await;
            let edit = edit.or(report::pending_edit(&self.shared, &self.gossip).await);
            let state = state.with("file", &edit).with("table", &report::table(&self.shared));
            let state = state.with("is_cut_off", &self.shared.is_cut_off());
            let is_removed = self.shared.life.refusal() == Some(ServiceRefusal::Removed);
            let state = state.with("is_removed", &is_removed);
            let detours: Vec<u8> =
                self.shared.peers.detours().into_keys().map(NodeId::get).collect();
            let state = state.with("detours", &detours).with("linked", &self.linked());
            let state = state.with("checks", &self.checks().await);
            let state = state.with("format_version_max", &FormatVersion::NEWEST.get());
            let mut credentials = self.shared.access.report();
            if let Some(fields) = credentials.as_object_mut() {
                fields.insert("users_enabled".to_owned(), log_demands_users(&self.shared).into());
            }
            let state = state.with("credentials", &credentials);
            let archive = self.shared.metrics.archive().newest(self.shared.clock.unix_ms());
            let state = state.with("archive", &archive);
            let archives = self.shared.metrics.archive().destinations(self.shared.clock.unix_ms());
            let state = state.with("archives", &archives);
            let state = state.with("archive_max_age_s", &self.shared.config().backup.max_age_s);
            let state = state.with("has_etcd_flags", &self.shared.config().is_from_flags());
            let state = state.with("twins", &self.shared.links.twins().all());
            let state = state.with("capacity", &capacity(&self.shared, &self.roles).await);
            let state = state.with("files", &*self.shared.disk.report());
            let state = self.with_delays(state).with("limits", &self.limits());
            let ends_s = self.shared.access.certificate_ends_s();
            self.shared.metrics.gauges().certificate_ends.set(ends_s);
            if query.flag("typed", false)? {
                state.with("measured", &self.shared.metrics.measured())
            } else {
                state.with("metrics", &self.shared.metrics.brief())
            }
        } else {
            return Ok(None);
        };
        let wanted = Sample {
            since,
            limit: limit.unwrap_or(EVENTS_DEFAULT),
            from_slot: query.parse("from_slot")?.unwrap_or(0),
            every: query.parse("every")?.unwrap_or(1).max(1),
        };
        let wait = Duration::from_millis(millis(query, "wait_ms")?.unwrap_or(0)).min(WAIT_MAX);
        let events = self.next_events(&wanted, wait).await;
        let lines: Vec<_> = events.iter().map(Entry::line).collect();
        let body = state.with("name", &self.shared.me.name).with("events", &lines);
        Ok(Some(json_answer(StatusCode::OK, &body)))
    }

    /// Adds what the node has noticed about its disk and its network.
    fn with_delays(&self, state: Fields) -> Fields {
        state
            .with("sync_ms", &self.shared.metrics.sync_time().as_millis())
            .with("round_trips_us", &self.shared.metrics.round_trips().micros())
            .with("backlog_ms", &self.shared.metrics.backlog().borrow().map(|it| it.as_millis()))
            .with("slow_names", &RESOLVER.slow_names())
            .with("link_damage_age_s", &damaged_records().map(|(_, age)| age.as_secs()))
    }

    /// How much the callers use of what they share.
    pub(super) fn limits(&self) -> Vec<Used> {
        let mut all = self.shared.ports.used();
        all.extend((self.shared.me.role == Role::Client).then(watches_used));
        all
    }

    /// The ids of the nodes that this one has a link to.
    fn linked(&self) -> Vec<u8> {
        let known: Vec<NodeId> = self.shared.peers.known().0.keys().copied().collect();
        known.into_iter().filter(|it| self.shared.peers.is_up(*it)).map(NodeId::get).collect()
    }

    /// Returns the `wanted` events. If there are none, waits for new ones.
    async fn next_events(&self, wanted: &Sample, wait: Duration) -> Vec<Entry> {
        let ring = &self.shared.ring;
        if wait.is_zero() {
            return ring.sampled(wanted);
        }
        let mut changes = ring.changes();
        let next = async {
            loop {
                changes.mark_unchanged();
                let events = ring.sampled(wanted);
                if !events.is_empty() || changes.changed().await.is_err() {
                    return events;
                }
                // A slot has several events. Together they need only one answer.
                sleep(GATHER).await;
            }
        };
        let next = self.shared.closing.run_until_cancelled(next);
        match timeout(wait, next).await {
            Ok(events) => events.unwrap_or_default(),
            Err(_) => ring.sampled(wanted),
        }
    }

    /// Adds the members of the newest epoch that this node knows. Without a quorum, only acceptors
    /// and learners know one, from their disks.
    fn with_members(&self, state: Fields) -> Fields {
        let epoch = self.shared.epoch.borrow();
        let Some(epoch) = epoch.as_ref() else { return state };
        let voters: Vec<u8> = epoch.acceptors.keys().map(|it| it.node().get()).collect();
        let learners: Vec<u8> = epoch.learners.iter().map(|it| it.node().get()).collect();
        let members = epoch.acceptors.keys().map(|it| it.node());
        let members = members.chain(epoch.learners.iter().map(|it| it.node()));
        let named = members.clone().map(|node| (self.shared.name_of(node), node.get()));
        let state = state.with("member_names", &named.collect::<BTreeMap<_, _>>());
        let state = state.with("unlisted", &self.shared.unlisted(members));
        let state = state.with("epoch_number", &epoch.number());
        state.with("voters", &voters).with("counted_learners", &learners)
    }

    /// The part of the state that surveys use. `None` if the role does not answer.
    async fn brief_state(&self) -> Option<Fields> {
        let leader = self.shared.leader_node().map(NodeId::get);
        Some(match self.shared.me.role {
            Role::Proposer => {
                let (epoch, status) = self.roles.proposer.as_ref()?.members().await?;
                let voters = match epoch {
                    Some(epoch) => epoch.acceptors.into_keys().collect(),
                    None => self.shared.config().acceptors(),
                };
                let is_missing = |acceptor: &AcceptorId| {
                    if status.is_leader {
                        status.missing.contains(acceptor)
                    } else {
                        !self.shared.peers.is_up(acceptor.node())
                    }
                };
                let missing = voters.iter().filter(|acceptor| is_missing(acceptor));
                let missing = missing.map(|acceptor| self.shared.name_of(acceptor.node()));
                let listed: Vec<u8> =
                    self.shared.config().nodes.iter().map(|node| node.id.get()).collect();
                Fields::of(json!({
                    "is_leader": status.is_leader,
                    "in_election": status.in_election,
                    "current_leader": status.leader.map(|ballot| ballot.proposer.node().get()),
                    "first_unchosen_slot": status.first_unchosen.get(),
                    "listed": listed,
                    "epoch_number": 0,
                    "voters": [],
                    "missing_acceptors":
                        missing.collect::<Vec<_>>(),
                }))
            }
            Role::Acceptor => {
                let status = self.roles.acceptor.as_ref()?.status();
                let lagging =
                    status.lagging.iter().map(|learner| self.shared.name_of(learner.node()));
                Fields::of(json!({
                    "current_leader": leader,
                    "highest_promised_number": status.promised.map_or(0, Ballot::proposal_number),
                    "voted_slot": status.highest_voted.get(),
                    "durable_slot": status.highest_voted.get(),
                    "trimmed_slot": status.trimmed_slot.get(),
                    "voting": matches!(status.state, AcceptorState::Voting(_)),
                    "not_voting_because": status.state.fault(),
                    "journal_bytes": status.journal_bytes,
                    "lagging_learners": lagging.collect::<Vec<_>>(),
                }))
            }
            Role::Learner => {
                let status = self.roles.learner_status().await?;
                let learner = self.roles.learner.as_ref()?;
                let state = Fields::of(json!({
                    "current_leader": leader,
                    "seen_slot": status.highest_seen.get(),
                    "chosen_slot": status.highest_seen.get(),
                    "delivered_slot": status.delivered_slot.get(),
                    "delivered_index": status.delivered_index.get(),
                    "oldest_index": status.oldest_index.get(),
                    "not_serving_because": *learner.fault.borrow(),
                    "is_stranded": *learner.stranded.borrow(),
                    "join_marker": self.shared.join_marker.get().map(|it| it.to_string_lossy()),
                }));
                state.with("recent_learned_values", &self.cut_values(status.delivered_index).await)
            }
            Role::Client => {
                let status = self.roles.gateway_status().await?;
                Fields::of(json!({
                    "current_leader": leader,
                    "in_flight": status.gateway.in_flight,
                }))
            }
        })
    }

    /// The last values up to the index `newest`.
    async fn cut_values(&self, newest: Index) -> Vec<CutValue> {
        let Some(learner) = &self.roles.learner else { return Vec::new() };
        let shown = u64::try_from(VALUES).unwrap_or(u64::MAX);
        let wanted = Wanted {
            from: Index::new(newest.get().saturating_sub(shown)).next(),
            origin: None,
            count_max: VALUES,
            bytes_max: VALUES_BYTES_MAX,
        };
        let values = timeout(VALUES_TIMEOUT, learner.newest(wanted)).await.ok().flatten();
        let values = values.and_then(Result::ok).unwrap_or_default();
        values.iter().map(CutValue::of).collect()
    }
}
