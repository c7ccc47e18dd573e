//! Builds the full state of each role, as `/view-logs` shows it.

use std::time::Duration;

use paxosd_core::paxos::log_file::ValueAt;
use paxosd_core::types::{AcceptorId, Ballot, Batch, NodeId, Role};
use paxosd_node::acceptor::AcceptorState;
use paxosd_node::client::default_filter;
use paxosd_node::gateway;
use paxosd_node::learner::{KeyField, Wanted};
use paxosd_survey::ServingPort;
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::time::timeout;

use super::AdminService;
use crate::list::{ResponseBody, ValueBody, raw_json, render_values};
use crate::response::RawJsonFields;

/// How many of the newest values or responses `/view-logs` shows with all their details.
const ENTRIES_SHOWN_IN_DETAIL: usize = 10;

/// How many of a learner's newest values `/view-logs` shows without details.
const NEWEST_VALUES_SHOWN: usize = 100;

/// The maximum total size of the values that a learner shows. The newest value is always shown.
const SHOWN_VALUES_BYTES_MAX: usize = 256 << 10;

/// How long a learner may take to find the values that it shows.
const NEWEST_VALUES_TIMEOUT: Duration = Duration::from_secs(1);

/// The values of a proposal in `/view-logs`.
#[derive(Serialize)]
struct ProposedValues {
    /// The values. Null if there are none, and at a monitor port.
    value: Option<Box<RawValue>>,
    /// At a monitor port, the size of the values' JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<usize>,
}

impl ProposedValues {
    fn of(port: ServingPort, batch: Option<&Batch>) -> Self {
        let value = batch.and_then(render_values);
        match port {
            ServingPort::Api { .. } => Self { value, bytes: None },
            ServingPort::Monitor => Self { value: None, bytes: value.map(|it| it.get().len()) },
        }
    }
}

/// An acceptor's newest accepted proposal in `/view-logs`. Both fields are null if there is none.
#[derive(Serialize)]
struct AcceptedProposalBody {
    /// The proposal number of the vote's ballot.
    number: Option<u64>,
    #[serde(flatten)]
    values: ProposedValues,
}

/// The proposal in flight, as `/view-logs` shows it.
#[derive(Serialize)]
struct InFlightProposalBody {
    /// The proposal number of the ballot, or `None` if no proposal is in flight.
    number: Option<u64>,
    #[serde(flatten)]
    values: ProposedValues,
    /// How many acceptors have accepted the proposal.
    accepted_count: usize,
    /// Whether a proposal is in flight.
    waiting_for_response: bool,
}

impl AdminService {
    /// Returns the role's state for `/view-logs`, or `None` if the role's task does not respond.
    pub(super) async fn role_state(&self, port: ServingPort) -> Option<RawJsonFields> {
        match self.shared.me.role {
            Role::Proposer => self.proposer_state(port).await,
            Role::Acceptor => self.acceptor_state(port),
            Role::Learner => self.learner_state(port).await,
            Role::Client => self.client_state(port).await,
        }
    }

    async fn proposer_state(&self, port: ServingPort) -> Option<RawJsonFields> {
        let status = self.roles.proposer_status().await?;
        let directory = self.shared.peers.directory();
        let learners = directory.borrow().with_role(Role::Learner).count();
        let current = status.current.as_ref();
        // Only the leader receives replies from the acceptors. Any other proposer reports an
        // acceptor as missing if its link to that acceptor is down.
        let is_missing = |acceptor: &AcceptorId| {
            if status.is_leader {
                status.missing.contains(acceptor)
            } else {
                !self.shared.peers.is_up(acceptor.node())
            }
        };
        let state = RawJsonFields::of(json!({
            "id": self.shared.me.id.get(),
            "role": Role::Proposer.as_str(),
            "is_leader": status.is_leader,
            "current_leader": status.leader.map(|ballot| ballot.proposer.node().get()),
            "in_election": status.in_election,
            "proposal_counter": status.highest_round,
            "acceptors_count": status.acceptors,
            "learners_count": learners,
            "known_nodes_count": self.known_node_count(),
            "epoch": status.epoch.map(|epoch| epoch.to_string()),
            "first_unchosen_slot": status.first_unchosen.get(),
            "slots_in_flight": status.in_flight,
            "commands_queued": status.queued,
            "missing_acceptors": self
                .shared
                .config()
                .acceptors()
                .iter()
                .filter(|acceptor| is_missing(acceptor))
                .map(|acceptor| self.shared.name_of(acceptor.node()))
                .collect::<Vec<_>>(),
        }));
        let proposal = InFlightProposalBody {
            number: current.map(|current| current.ballot.proposal_number()),
            values: ProposedValues::of(port, current.map(|current| &current.batch)),
            accepted_count: current.map_or(0, |current| current.votes),
            waiting_for_response: current.is_some(),
        };
        Some(state.with("current_proposal", &proposal))
    }

    fn acceptor_state(&self, port: ServingPort) -> Option<RawJsonFields> {
        let status = self.roles.acceptor.as_ref()?.status();
        let directory = self.shared.peers.directory();
        let learners = directory.borrow().with_role(Role::Learner).count();
        let newest = status.newest_vote.as_ref();
        let state = RawJsonFields::of(json!({
            "id": self.shared.me.id.get(),
            "role": Role::Acceptor.as_str(),
            "highest_promised_number": status.promised.map_or(0, Ballot::proposal_number),
            "learners_count": learners,
            "known_nodes_count": self.known_node_count(),
            "current_leader": self.shared.leader_node().map(NodeId::get),
            "voted_slot": status.highest_voted.get(),
            "durable_slot": status.highest_voted.get(),
            "trimmed_slot": status.trimmed_slot.get(),
            "voting": matches!(status.state, AcceptorState::Voting(_)),
            "not_voting_because": status.fault(),
            "journal_bytes": status.journal_bytes,
            "lagging_learners": status
                .lagging
                .iter()
                .map(|learner| self.shared.name_of(learner.node()))
                .collect::<Vec<_>>(),
        }));
        let accepted = AcceptedProposalBody {
            number: newest.map(|vote| vote.ballot.proposal_number()),
            values: ProposedValues::of(port, newest.map(|vote| &vote.batch)),
        };
        Some(state.with("accepted_proposal", &accepted))
    }

    async fn learner_state(&self, port: ServingPort) -> Option<RawJsonFields> {
        let status = self.roles.learner_status().await?;
        // A learner that has a fault cannot return its newest values, so show none. The rest of its
        // state explains the fault.
        let newest = self.newest_values().await.unwrap_or_default();
        let older = newest.len().saturating_sub(ENTRIES_SHOWN_IN_DETAIL);
        let recent = newest.iter().skip(older).map(ValueBody::of);
        let learner = self.roles.learner.as_ref()?;
        let fault = learner.fault.borrow().clone();
        let directory = self.shared.peers.directory();
        let clients = directory.borrow().with_role(Role::Client).count();
        let state = RawJsonFields::of(json!({
            "id": self.shared.me.id.get(),
            "role": Role::Learner.as_str(),
            "learned_values_count": learner.values_through(status.delivered_index),
            "clients_count": clients,
            "known_nodes_count": self.known_node_count(),
            "current_leader": self.shared.leader_node().map(NodeId::get),
            "seen_slot": status.highest_seen.get(),
            "chosen_slot": status.highest_seen.get(),
            "delivered_slot": status.delivered_slot.get(),
            "delivered_index": status.delivered_index.get(),
            "oldest_index": status.oldest_index.get(),
            "stored_slot": status.durable_slot.get(),
            "durable_slot": status.durable_slot.get(),
            "state_hash": format!("{:032x}", status.state_hash),
            "keys_revision": status.keys_revision.get(),
            "keys_hash": format!("{:032x}", status.keys_hash),
            "epoch": status.epoch.map(|epoch| epoch.to_string()),
            "not_serving_because": fault,
        }));
        if port == ServingPort::Monitor {
            let sizes: Vec<_> = recent.map(ValueBody::with_size_only).collect();
            return Some(state.with("recent_learned_values", &sizes));
        }
        let recent: Vec<_> = recent.collect();
        // These values are shown without their details, so they are filtered as in `/read`.
        let filter = default_filter(&self.shared);
        let shown = || newest.iter().filter(|value| !filter.omits(&value.value));
        let values: Vec<_> = shown().filter_map(raw_json).collect();
        let keys: Vec<_> = shown().map(|value| KeyField::split(&value.value).0).collect();
        let omitted = newest.len() - keys.len();
        let state = state.with("recent_learned_values", &recent).with("shared_data", &values);
        let state = if omitted > 0 { state.with("shared_data_omitted", &omitted) } else { state };
        let has_names = keys.iter().any(KeyField::is_present);
        Some(if has_names { state.with("shared_data_keys", &keys) } else { state })
    }

    async fn client_state(&self, port: ServingPort) -> Option<RawJsonFields> {
        let status = self.roles.gateway_status().await?;
        let responses = gateway::responses(&self.shared);
        let older = responses.len().saturating_sub(ENTRIES_SHOWN_IN_DETAIL);
        let recent = responses.iter().skip(older).map(ResponseBody::of);
        let recent: Vec<_> = match port {
            ServingPort::Api { .. } => recent.collect(),
            ServingPort::Monitor => recent.map(ResponseBody::with_size_only).collect(),
        };
        let directory = self.shared.peers.directory();
        let proposers = directory.borrow().with_role(Role::Proposer).count();
        let leader = status.gateway.leader.map(|ballot| ballot.proposer.node().get());
        let state = RawJsonFields::of(json!({
            "id": self.shared.me.id.get(),
            "role": Role::Client.as_str(),
            "proposers_count": proposers,
            "responses_count": status.responses,
            "known_nodes_count": self.known_node_count(),
            "current_leader": leader,
            "in_flight": status.gateway.in_flight,
        }));
        Some(state.with("recent_responses", &recent))
    }

    /// Returns the learner's newest values in their stored form, or `None` if the learner has a
    /// fault or is too slow.
    async fn newest_values(&self) -> Option<Vec<ValueAt>> {
        let learner =
            self.roles.learner.as_ref().filter(|learner| learner.fault.borrow().is_none())?;
        let count = u64::try_from(NEWEST_VALUES_SHOWN).unwrap_or(u64::MAX);
        let newest = *learner.delivered.borrow();
        let wanted = Wanted {
            from: learner.start_of_last(count, newest),
            origin: None,
            count_max: NEWEST_VALUES_SHOWN,
            bytes_max: SHOWN_VALUES_BYTES_MAX,
        };
        timeout(NEWEST_VALUES_TIMEOUT, learner.newest_with_names(wanted)).await.ok()??.ok()
    }

    /// Returns the number of nodes that gossip knows, including this node.
    fn known_node_count(&self) -> usize {
        self.shared.peers.known().0.len() + 1
    }
}
