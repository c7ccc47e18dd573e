//! Serves the short forms of `/view-logs`, for tools that poll the status of the cluster. These
//! tools query all nodes every second, so the responses must be cheap to build.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::{Response, StatusCode};
use paxosd_core::paxos::log_file::ValueAt;
use paxosd_core::paxos::machines::ServiceRefusal;
use paxosd_core::types::{AcceptorId, Ballot, FormatVersion, Index, NodeId, Role};
use paxosd_http::body::json as json_response;
use paxosd_http::link::damaged_records;
use paxosd_http::resolver::RESOLVER;
use paxosd_http::{Body, Problem, Query};
use paxosd_node::acceptor::AcceptorState;
use paxosd_node::capacity::capacity;
use paxosd_node::client::log_demands_users;
use paxosd_node::client::problem::stopping;
use paxosd_node::learner::{LearnerHandle, Origin, Wanted};
use paxosd_node::limits::watches_used;
use paxosd_node::machines::report;
use paxosd_node::proofs::exposed_credentials;
use paxosd_node::proposer::{file, format};
use paxosd_node::ring::{Entry, Sample};
use paxosd_survey::cluster::Value;
use paxosd_survey::limits::Used;
use paxosd_survey::{Brief, ServingPort};
use serde::Serialize;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::AdminService;
use super::logs::event_line;
use crate::request::millis_option;
use crate::response::RawJsonFields;

/// How many of its newest values a learner includes in the response to `/view-logs?brief=true`.
const NEWEST_VALUES_SHOWN: usize = 10;

/// The maximum total size of the values in the response to `/view-logs?brief=true`. The newest
/// value is always included.
const SHOWN_VALUES_BYTES_MAX: usize = 64 << 10;

/// How long a busy learner may take to find its newest values, before it responds without them.
/// Tools that poll the cluster's status consider a node dead after one second without a response.
const NEWEST_VALUES_TIMEOUT: Duration = Duration::from_millis(500);

/// The number of events in a response, unless `?limit=` sets another.
const DEFAULT_EVENT_LIMIT: usize = 100;

/// The upper limit of `?wait_ms=`, the time that a request waits for a new event.
const EVENT_WAIT_MAX: Duration = Duration::from_secs(10);

/// How long a waiting request collects further events after the first one has arrived.
const EVENT_BATCH_DELAY: Duration = Duration::from_millis(20);

/// An entry of the list of values, with its text shortened for display.
#[derive(Serialize)]
struct TruncatedValue {
    /// The position of the value in the list of values.
    index: u64,
    /// The beginning of the value's text. Empty at a monitor port.
    text: String,
    /// The length of the full value.
    bytes: usize,
    /// The metadata of the value, which says how it was written.
    #[serde(flatten)]
    origin: Origin,
}

impl TruncatedValue {
    fn of(port: ServingPort, value: &ValueAt) -> Self {
        let (text, bytes) = match port {
            ServingPort::Api { .. } => Value::cut(&String::from_utf8_lossy(&value.value)),
            ServingPort::Monitor => (String::new(), value.value.len()),
        };
        Self { index: value.index.get(), text, bytes, origin: Origin::of(value) }
    }
}

impl AdminService {
    /// Returns a response with only events (`?state=false`), or with events and a short state
    /// (`?brief=true`). Returns `None` if the query requests neither form.
    pub(super) async fn short_logs_response(
        &self,
        port: ServingPort,
        query: Query<'_>,
        since: Option<u64>,
        limit: Option<usize>,
    ) -> Result<Option<Response<Body>>, Problem> {
        let state = if !query.flag("state", true)? {
            RawJsonFields::of(json!({}))
        } else if query.flag("brief", false)? {
            let brief = self.brief_status().await.ok_or_else(stopping)?;
            let mut state = RawJsonFields::of(json!(brief));
            if let Some(newest) = brief.delivered_index.map(Index::new) {
                let values = self.truncated_values(port, newest).await;
                state = state.with("recent_learned_values", &values);
            }
            let mut credentials = self.shared.access.report();
            if let Some(fields) = credentials.as_object_mut() {
                fields.insert("users_enabled".to_owned(), log_demands_users(&self.shared).into());
                let refused = self.shared.neighbours.verifier.refusals.unlisted_callers();
                let refused: Vec<u8> = refused.iter().map(|node| node.get()).collect();
                fields.insert("unlisted_callers".to_owned(), refused.into());
                fields.insert("exposed".to_owned(), json!(exposed_credentials(&self.shared)));
            }
            let state = state
                .with("credentials", &credentials)
                .with("checks", &self.role_health_checks().await);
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
            limit: limit.unwrap_or(DEFAULT_EVENT_LIMIT),
            from_slot: query.parse("from_slot")?.unwrap_or(0),
            every: query.parse("every")?.unwrap_or(1).max(1),
        };
        let wait = Duration::from_millis(millis_option(query, "wait_ms")?.unwrap_or(0))
            .min(EVENT_WAIT_MAX);
        let events = self.wait_for_events(&wanted, wait).await;
        let lines: Vec<_> = events.iter().map(|entry| event_line(port, entry)).collect();
        let body = state.with("name", &self.shared.me.name).with("events", &lines);
        Ok(Some(json_response(StatusCode::OK, &body)))
    }

    /// Returns a summary of this node's state, for tools that poll the status of all nodes. Returns
    /// `None` if the task of the node's role does not respond.
    async fn brief_status(&self) -> Option<Brief> {
        let shared = &self.shared;
        let role_fields = self.brief_with_role_fields().await?;
        let pending_edit = match &self.roles.proposer {
            Some(proposer) => {
                file::pending_edit(shared, &proposer.coordinator_status(&self.gossip).await?)
            }
            None => None,
        };
        let capacity = capacity(shared, &self.roles).await;
        let archive = shared.metrics.archive();
        let now_ms = shared.clock.unix_ms();
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let files = shared.disk.report().clone();
        let backlog_ms = shared.metrics.backlog().borrow().map(ms);
        let config_refusal = shared.config_refusal.borrow().clone();
        let controller = shared.controller_report.borrow().clone();
        Some(Brief {
            node_id: Some(shared.me.id.get()),
            name: shared.me.name.clone(),
            format_version_max: Some(FormatVersion::NEWEST.get()),
            format_version_allowed: Some(format::allowed_by(&shared.config()).get()),
            has_etcd_flags: Some(shared.config().is_from_flags()),
            config_refusal,
            accepted_file: Some(format!("{:016x}", shared.accepted_file.load(Ordering::Acquire))),
            runs_from_copy: shared.config().is_accepted_copy(),
            controller,
            file: pending_edit,
            table: report::table(shared),
            is_removed: Some(shared.life.refusal() == Some(ServiceRefusal::Removed)),
            is_cut_off: shared.is_cut_off(),
            detours: shared.peers.detours().into_keys().map(node_number).collect(),
            linked: Some(self.linked_nodes()),
            twins: shared.links.twins().all(),
            archive: archive.newest(now_ms),
            archives: archive.destinations(now_ms),
            archive_max_age_s: archive.age_limit_s(shared.config().backup.max_age_s, now_ms),
            capacity,
            files,
            limits: self.shared_limit_usage(),
            sync_ms: ms(shared.metrics.sync_time()),
            recent_sync_ms: Some(ms(shared.metrics.recent_sync_time())),
            stalls: Some(shared.neighbours.slowness.stalls()),
            throttling: shared.neighbours.slowness.throttling(),
            link_losses: shared.neighbours.slowness.link_losses(),
            backlog_ms,
            round_trips_us: shared.metrics.round_trips().micros(),
            is_pinned_leader: shared.metrics.handovers().is_pinned(),
            slow_names: RESOLVER.slow_names(),
            failing_names: self.failing_names(),
            link_damage_age_s: damaged_records().map(|(_, age)| age.as_secs()),
            ..role_fields
        })
    }

    /// Returns how much of this node's capacity for callers is in use. There is one entry for the
    /// connections of each port. A client node adds an entry for the memory budget of its watches.
    pub(super) fn shared_limit_usage(&self) -> Vec<Used> {
        let mut all = self.shared.ports.used();
        all.extend((self.shared.me.role == Role::Client).then(watches_used));
        all
    }

    /// Returns the configured hosts that no longer resolve, each with the error of its last lookup.
    fn failing_names(&self) -> BTreeMap<String, String> {
        let config = self.shared.config();
        let hosts = config.nodes.iter().map(|node| &node.host);
        hosts.filter_map(|host| Some((host.clone(), RESOLVER.failure(host)?))).collect()
    }

    /// Returns the ids of the nodes to which this node has a working connection.
    fn linked_nodes(&self) -> Vec<u64> {
        let known: Vec<NodeId> = self.shared.peers.known().0.keys().copied().collect();
        known.into_iter().filter(|node| self.shared.peers.is_up(*node)).map(node_number).collect()
    }

    /// Returns the `wanted` events. If there are none yet, waits up to `wait` for new ones.
    async fn wait_for_events(&self, wanted: &Sample, wait: Duration) -> Vec<Entry> {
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
                // One slot causes several events. Wait for the rest, so that they share a response.
                sleep(EVENT_BATCH_DELAY).await;
            }
        };
        let next = self.shared.closing.run_until_cancelled(next);
        match timeout(wait, next).await {
            Ok(events) => events.unwrap_or_default(),
            Err(_) => ring.sampled(wanted),
        }
    }

    /// Returns a `Brief` in which only the leader and the cluster's members are filled in. The
    /// members are those of the newest epoch (membership configuration) that this node knows.
    /// Without a quorum, only acceptors and learners know an epoch, because they store it on disk.
    fn brief_with_membership(&self) -> Brief {
        let current_leader = self.shared.leader_node().map(node_number);
        let epoch = self.shared.epoch.borrow();
        let Some(epoch) = epoch.as_ref() else {
            return Brief { current_leader, ..Brief::default() };
        };
        let voters = epoch.acceptors.keys().map(|it| it.node());
        let learners = epoch.learners.iter().map(|it| it.node());
        let members = voters.clone().chain(learners.clone());
        let unlisted = self.shared.unlisted(members.clone()).into_iter();
        Brief {
            current_leader,
            epoch_number: epoch.number(),
            voters: voters.map(node_number).collect(),
            counted_learners: Some(learners.map(node_number).collect()),
            member_names: members
                .map(|node| (self.shared.name_of(node), node_number(node)))
                .collect(),
            unlisted: unlisted.map(|(name, id)| (name, id.into())).collect(),
            ..Brief::default()
        }
    }

    /// Returns a status summary with the leader, the members, and the fields that are specific to
    /// this node's role. Returns `None` if the role's task does not respond.
    async fn brief_with_role_fields(&self) -> Option<Brief> {
        let name_of = |node| self.shared.name_of(node);
        Some(match self.shared.me.role {
            Role::Proposer => {
                let (epoch, status) = self.roles.proposer.as_ref()?.members().await?;
                let config = self.shared.config();
                let voters = epoch.map_or_else(
                    || config.acceptors(),
                    |epoch| epoch.acceptors.into_keys().collect(),
                );
                // Only the leader receives replies from the acceptors. Any other proposer reports
                // an acceptor as missing if its link to that acceptor is down.
                let is_missing = |acceptor: &&AcceptorId| {
                    if status.is_leader {
                        status.missing.contains(acceptor)
                    } else {
                        !self.shared.peers.is_up(acceptor.node())
                    }
                };
                let missing = voters.iter().filter(is_missing);
                Brief {
                    is_leader: status.is_leader,
                    in_election: status.in_election,
                    format_version: status.known_format.map(FormatVersion::get),
                    current_leader: status.leader.map(|ballot| node_number(ballot.proposer.node())),
                    first_unchosen_slot: Some(status.first_unchosen.get()),
                    listed: (!config.is_accepted_copy())
                        .then(|| config.nodes.iter().map(|node| node.id.get()).collect()),
                    missing_acceptors: missing.map(|acceptor| name_of(acceptor.node())).collect(),
                    later_users_at: status.later_users_at.map(|learner| name_of(learner.node())),
                    ..self.brief_with_membership()
                }
            }
            Role::Acceptor => {
                let status = self.roles.acceptor.as_ref()?.status();
                Brief {
                    highest_promised_number: Some(
                        status.promised.map_or(0, Ballot::proposal_number),
                    ),
                    voted_slot: Some(status.highest_voted.get()),
                    durable_slot: Some(status.highest_voted.get()),
                    trimmed_slot: Some(status.trimmed_slot.get()),
                    voting: Some(matches!(status.state, AcceptorState::Voting(_))),
                    not_voting_because: status.fault(),
                    journal_bytes: status.journal_bytes,
                    lagging_learners: status
                        .lagging
                        .iter()
                        .map(|learner| name_of(learner.node()))
                        .collect(),
                    ..self.brief_with_membership()
                }
            }
            Role::Learner => {
                let status = self.roles.learner_status().await?;
                let learner = self.roles.learner.as_ref()?;
                let not_serving_because = learner.fault.borrow().clone();
                let is_stranded = *learner.stranded.borrow();
                let notes = self.shared.restore_notes.get();
                let failed_restore = notes.and_then(|notes| Some(notes.failure()?.display()));
                let old_users = notes.and_then(|notes| notes.old_users.as_ref());
                let old_data = old_users.into_iter().flat_map(|old| &old.directories);
                Brief {
                    old_data: old_data.map(|path| path.display().to_string()).collect(),
                    format_version: Some(status.format.get()),
                    seen_slot: Some(status.highest_seen.get()),
                    chosen_slot: Some(status.highest_seen.get()),
                    delivered_slot: Some(status.delivered_slot.get()),
                    delivered_index: Some(status.delivered_index.get()),
                    oldest_index: Some(status.oldest_index.get()),
                    list: self.roles.learner.as_ref().map(LearnerHandle::list_size),
                    not_serving_because,
                    is_stranded,
                    join_marker: self
                        .shared
                        .join_marker
                        .get()
                        .map(|path| path.display().to_string()),
                    failed_restore: failed_restore.map(|path| path.to_string()),
                    restored_with: notes.map_or_default(|notes| notes.inputs.clone()),
                    ..self.brief_with_membership()
                }
            }
            Role::Client => {
                let in_flight = self.roles.gateway_status().await?.gateway.in_flight;
                Brief { in_flight: u64::try_from(in_flight).ok(), ..self.brief_with_membership() }
            }
        })
    }

    /// Returns the most recent values, up to and including the index `newest`, shortened for
    /// display. The result is empty if the learner fails or is too slow.
    async fn truncated_values(&self, port: ServingPort, newest: Index) -> Vec<TruncatedValue> {
        let Some(learner) = &self.roles.learner else { return Vec::new() };
        let count = u64::try_from(NEWEST_VALUES_SHOWN).unwrap_or(u64::MAX);
        let wanted = Wanted {
            from: learner.start_of_last(count, newest),
            origin: None,
            count_max: NEWEST_VALUES_SHOWN,
            bytes_max: SHOWN_VALUES_BYTES_MAX,
        };
        let values = timeout(NEWEST_VALUES_TIMEOUT, learner.newest(wanted)).await.ok().flatten();
        let values = values.and_then(Result::ok).unwrap_or_default();
        values.iter().map(|value| TruncatedValue::of(port, value)).collect()
    }
}

fn node_number(node: NodeId) -> u64 {
    node.get().into()
}
