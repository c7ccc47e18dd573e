//! HTTP handlers of a learner: reads of values, and what became of a write.

use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use tokio::time::timeout;

use super::{
    Asker, Call, FoundCommand, LearnerHandle, Origin, Place, Plan, Text, TooManyReads, Wanted,
};
use crate::http::body::json as json_answer;
use crate::http::{Body, Problem, Query, QuorumState};
use crate::node::serve::common::{Fields, missing_information, parse_object, parse_request_id};
use crate::node::serve::outcome::describe;
use crate::node::serve::{Answer, App, stopping, timeout_of};
use crate::paxos::journal::JournalError;
use crate::paxos::log_file::ValueAt;
use crate::paxos::message::Reading;
use crate::paxos::state_machine::Outcome;
use crate::types::{AcceptorId, CommandId, Index, NodeId, Role, Slot};

/// Values of one page, unless asked for fewer or more.
const PAGE_DEFAULT: usize = 1000;

/// Values that `/view-logs` shows with all that is known of them.
const RECENT: usize = 10;

/// Values that it shows as they are.
const SHARED_DATA: usize = 100;

/// Bytes of those values together; the newest one is shown whatever its length.
const SHOWN_BYTES_MAX: usize = 256 << 10;

/// How far back the values of one gateway are looked for.
const DELIVERIES_SEARCHED: u64 = 10_000;

/// Bytes of those values together.
const DELIVERIES_BYTES_MAX: usize = 4 << 20;

/// Why a new learner does not serve.
pub(in crate::node) const NOT_CAUGHT_UP: &str =
    "it began with an empty directory, and has not caught up with a majority of the acceptors yet";

#[derive(Deserialize)]
struct LearnBody<'a> {
    acceptor_id: Option<u64>,
    proposal_number: Option<u64>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

/// What is asked for by `/get-values`.
pub(super) struct ReadQuery {
    linearizable: bool,
    after: Index,
    from: Option<Index>,
    limit: usize,
    timeout: Duration,
}

impl App {
    pub(in crate::node) async fn learner_state(&self) -> Option<Fields> {
        let status = self.learner_status().await?;
        // One that must not serve has a state all the same, and that is what tells why.
        let newest = self.shown().await.unwrap_or_default();
        let older = newest.len().saturating_sub(RECENT);
        let recent: Vec<_> = newest.iter().skip(older).map(ValueBody::of).collect();
        let values: Vec<_> = newest.iter().filter_map(raw).collect();
        let fault = self.roles.learner.as_ref().and_then(|learner| learner.fault.borrow().clone());
        let directory = self.shared.peers.directory();
        let clients = directory.borrow().with_role(Role::Client).count();
        let state = Fields::of(json!({
            "id": self.shared.me.id.get(),
            "role": Role::Learner.as_str(),
            "learned_values_count": status.delivered_index.get(),
            "clients_count": clients,
            "known_nodes_count": self.known_nodes(),
            "current_leader": self.leader().map(NodeId::get),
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
        Some(state.with("recent_learned_values", &recent).with("shared_data", &values))
    }

    pub(in crate::node) async fn learn(&self, request: &mut Request<Incoming>) -> Answer {
        self.check_protocol_calls()?;
        let body = self.json_body(request).await?;
        let fields: LearnBody<'_> = parse_object(&body)?;
        let acceptor = fields.acceptor_id.ok_or_else(|| missing_information("acceptor_id"))?;
        fields.proposal_number.ok_or_else(|| missing_information("proposal_number"))?;
        fields.value.ok_or_else(|| missing_information("value"))?;
        let is_acceptor = |id: &AcceptorId| self.shared.config().acceptors().contains(id);
        let acceptor = NodeId::new(acceptor).ok().map(AcceptorId).filter(is_acceptor);
        let acceptor = acceptor.ok_or_else(|| {
            Problem::bad_request("Bad acceptor_id").detail("no acceptor has this id")
        })?;
        let learner = self.learner()?;
        let hint = Call::Hint(acceptor);
        if learner.inbox.send(crate::node::inbox::Input::Call(hint)).await.is_err() {
            return Err(stopping());
        }
        Ok(json_answer(StatusCode::OK, &json!({ "status": "acknowledged" })))
    }

    pub(in crate::node) async fn get_values(&self, request: &Request<Incoming>) -> Answer {
        let query = self.read_query(Query::of(request.uri()))?;
        let plan = self.plan(&query).await?;
        self.answer_with(Text::page(&plan), plan, query.timeout).await
    }

    pub(in crate::node) async fn value(&self, index: &str) -> Answer {
        let wanted: u64 = index.parse().ok().filter(|&index| index > 0).ok_or_else(|| {
            Problem::bad_request("Bad index").detail(format!("`{index}` is not an index from 1 on"))
        })?;
        let query = ReadQuery {
            linearizable: true,
            after: Index::ZERO,
            from: Some(Index::new(wanted)),
            limit: 1,
            timeout: self.default_timeout(),
        };
        let plan = self.plan(&query).await?;
        if plan.from == plan.until {
            return Err(Problem::not_found(&format!("index {index}"))
                .detail(format!("the highest index is {}", plan.delivered)));
        }
        self.answer_with(Text::object(&plan), plan, query.timeout).await
    }

    /// What the log knows of a request: the gateways ask this.
    pub(in crate::node) async fn outcome(&self, id: &str) -> Answer {
        let name = parse_request_id(id)?;
        let learner = self.learner()?;
        let asked = learner.ask(|reply| Call::LookUp(name, reply));
        let asked = self.within(self.default_timeout(), asked).await?;
        let (known, orphan) = asked.map_err(too_many_reads)?;
        let body = match (known, orphan) {
            (Outcome::Unknown, _) => return Err(Problem::not_found(&format!("request {id}"))),
            (Outcome::Forgotten, _) => {
                let found = self.searched(learner, name).await?;
                // The log will refuse it from now on. So if it is not there, it is not applied,
                // unless it was deleted.
                let is_whole = *learner.deleted.borrow() == Slot::ZERO;
                let absent = if is_whole { Outcome::NotApplied } else { Outcome::Unknown };
                found.map_or_else(|| describe(absent, None), FoundCommand::describe)
            }
            (Outcome::Pending, Some(target)) => {
                // A session of its gateway that is evicted by now may have delivered it; only where
                // none has, it can be cancelled.
                let found = self.searched(learner, name).await?;
                let is_first = target.session == target.session.life();
                let is_whole = *learner.deleted.borrow() == Slot::ZERO;
                match found {
                    Some(found) => found.describe(),
                    None if is_first || is_whole => {
                        describe(known, None).with("cancel", &target.to_string())
                    }
                    None => describe(Outcome::Unknown, None),
                }
            }
            // A cancellation itself adds no value.
            (known, _) if known.is_of_target() => describe(Outcome::NotApplied, None),
            (known, _) => describe(known, None),
        };
        Ok(json_answer(StatusCode::OK, &body))
    }

    /// What the values themselves tell of a command whose outcome the log does not know.
    async fn searched(
        &self,
        learner: &LearnerHandle,
        name: CommandId,
    ) -> Result<Option<FoundCommand>, Problem> {
        let found = self.within(self.default_timeout(), learner.search(name)).await?;
        found.map_err(|error| unreadable(&error))
    }

    /// The newest values that one gateway sent, for a gateway that has restarted.
    pub(in crate::node) async fn deliveries(
        &self,
        client: &str,
        request: &Request<Incoming>,
    ) -> Answer {
        let client = client.parse().ok().and_then(|id| NodeId::new(id).ok()).ok_or_else(|| {
            Problem::bad_request("Bad client id").detail(format!("`{client}` is no node id"))
        })?;
        let limit = Query::of(request.uri()).parse("limit")?.unwrap_or(PAGE_DEFAULT);
        let learner = self.learner_for(false)?;
        let delivered = *learner.delivered.borrow();
        let wanted = Wanted {
            from: Index::new(delivered.get().saturating_sub(DELIVERIES_SEARCHED)).next(),
            origin: Some(client),
            count_max: limit,
            bytes_max: DELIVERIES_BYTES_MAX,
        };
        let values = self.within(self.default_timeout(), learner.newest(wanted)).await?;
        let values = values.map_err(|error| unreadable(&error))?;
        let delivery =
            |value| DeliveryBody { value: ValueBody::of(value), learned_at_ms: value.at_ms };
        let deliveries = values.iter().map(delivery).collect();
        let body = DeliveriesBody { learner_id: self.shared.me.id.get(), deliveries };
        Ok(json_answer(StatusCode::OK, &body))
    }

    /// The newest values, for `/view-logs`.
    async fn shown(&self) -> Option<Vec<ValueAt>> {
        let learner = self.learner().ok()?;
        let shown = u64::try_from(SHARED_DATA).unwrap_or(u64::MAX);
        let wanted = Wanted {
            from: Index::new(learner.delivered.borrow().get().saturating_sub(shown)).next(),
            origin: None,
            count_max: SHARED_DATA,
            bytes_max: SHOWN_BYTES_MAX,
        };
        timeout(SHOWN_TIMEOUT, learner.newest(wanted)).await.ok()??.ok()
    }

    pub(super) fn learner(&self) -> Result<&LearnerHandle, Problem> {
        let learner = self.roles.learner.as_ref().ok_or_else(stopping)?;
        match learner.fault.borrow().clone() {
            None => Ok(learner),
            Some(why) => Err(Problem::unavailable("This learner does not serve", FAULT_RETRY)
                .detail(why)
                .hint("read from another learner")),
        }
    }

    /// The learner, if it may answer this kind of read. A linearizable read can always wait,
    /// because it gets its answer only when the learner has caught up.
    pub(super) fn learner_for(&self, is_linearizable: bool) -> Result<&LearnerHandle, Problem> {
        let learner = self.learner()?;
        if is_linearizable || learner.has_caught_up() {
            return Ok(learner);
        }
        Err(Problem::unavailable("This learner does not serve yet", READ_RETRY)
            .detail(NOT_CAUGHT_UP)
            .hint("read from another learner, or wait until this one is healthy"))
    }

    fn default_timeout(&self) -> Duration {
        Duration::from_millis(self.shared.config().client.timeout_ms)
    }

    pub(super) fn read_query(&self, query: Query<'_>) -> Result<ReadQuery, Problem> {
        let linearizable = is_linearizable(query)?;
        let limit: usize = query.parse("limit")?.unwrap_or(PAGE_DEFAULT);
        let most = self.shared.config().learner.page_values_max;
        if limit == 0 || limit > most {
            return Err(Problem::bad_request("Bad query")
                .detail(format!("limit={limit} is not in 1 to {most}")));
        }
        Ok(ReadQuery {
            linearizable,
            after: Index::new(query.parse("after")?.unwrap_or(0)),
            from: query.parse("from")?.map(Index::new),
            limit,
            timeout: timeout_of(query, self.shared.config().client.timeout_ms)?,
        })
    }

    /// Where the values are that are asked for.
    pub(super) async fn plan(&self, query: &ReadQuery) -> Result<Plan, Problem> {
        let learner = self.learner_for(query.linearizable)?;
        let ReadQuery { linearizable, after, from, limit, timeout } = *query;
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        let reading = Reading { linearizable, after, from, limit };
        let asked = learner.ask(|reply| Call::Read(reading, Asker::Handler(reply)));
        let plan = match self.within(timeout, asked).await {
            Err(late) if *learner.delivered.borrow() < after => {
                let highest = *learner.delivered.borrow();
                return Err(late
                    .detail(format!("index {after} is not delivered yet; the highest is {highest}"))
                    .hint("wait longer with timeout_ms, or leave out `after`"));
            }
            answer => answer?.map_err(too_many_reads)?,
        };
        // A read may have begun before the learner found that it must not serve.
        self.learner()?;
        match plan.place {
            Place::Deleted(oldest) => Err(deleted(plan.from, oldest)),
            Place::Memory(_) | Place::Disk(..) => Ok(plan),
        }
    }

    pub(super) async fn within<T>(
        &self,
        after: Duration,
        asked: impl Future<Output = Option<T>>,
    ) -> Result<T, Problem> {
        match timeout(after, asked).await {
            Ok(Some(answer)) => Ok(answer),
            Ok(None) => Err(stopping()),
            Err(_) => Err(self.read_too_late()),
        }
    }

    fn read_too_late(&self) -> Problem {
        let acceptors = self.shared.config().acceptors();
        let is_missing = |id: &&AcceptorId| !self.shared.peers.is_up(id.node());
        let missing: Vec<String> =
            acceptors.iter().filter(is_missing).map(|id| self.name_of(id.node())).collect();
        let problem = Problem::unavailable("The read was not served in time", READ_RETRY);
        let quorum = QuorumState {
            need: acceptors.len() / 2 + 1,
            have: acceptors.len() - missing.len(),
            missing,
        };
        problem
            .detail("a quorum of acceptors did not answer, or this learner is behind it")
            .quorum(quorum)
            .hint("?consistency=stale reads what this learner has, without a quorum")
    }
}

/// Whether a read must see every write that was answered before it.
///
/// # Errors
/// 400 for a consistency that there is not.
pub(in crate::node) fn is_linearizable(query: Query<'_>) -> Result<bool, Problem> {
    match query.get("consistency") {
        None | Some("linearizable") => Ok(true),
        Some("stale") => Ok(false),
        Some(other) => Err(Problem::bad_request("Bad query")
            .detail(format!("consistency={other}"))
            .hint("write linearizable or stale")),
    }
}

pub(super) fn too_many_reads(_full: TooManyReads) -> Problem {
    Problem::too_many_requests("Too many reads wait", READ_RETRY)
        .detail("learner.read_waiters_max reads wait already")
}

/// The refusal of a read that begins below the oldest index.
pub(super) fn deleted(from: Index, oldest: Index) -> Problem {
    Problem::gone("Value deleted")
        .detail(format!("index {from} is deleted; the oldest index is {oldest}"))
        .hint(format!("read from index {oldest} on"))
        .member("oldest_index", oldest.get())
}

pub(super) fn unreadable(error: &JournalError) -> Problem {
    tracing::error!(%error, "the log cannot be read back");
    Problem::unavailable("The log cannot be read back", FAULT_RETRY)
        .detail(error.to_string())
        .hint("read from another learner; delete this one's directory and start it again")
}

/// How long `/view-logs` waits for values.
const SHOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to wait for a person to mend a learner.
pub(super) const FAULT_RETRY: Duration = Duration::from_secs(60);

/// How long to wait for a quorum to come back.
pub(super) const READ_RETRY: Duration = Duration::from_secs(1);

fn raw(value: &ValueAt) -> Option<&RawValue> {
    serde_json::from_slice(&value.value).ok()
}

/// A value with all that is known of it.
#[derive(Serialize)]
struct ValueBody<'a> {
    index: u64,
    value: Option<&'a RawValue>,
    #[serde(flatten)]
    origin: Origin,
}

impl<'a> ValueBody<'a> {
    fn of(value: &'a ValueAt) -> Self {
        Self { index: value.index.get(), value: raw(value), origin: Origin::of(value) }
    }
}

/// What a gateway that has restarted is told.
#[derive(Serialize)]
struct DeliveriesBody<'a> {
    learner_id: u8,
    deliveries: Vec<DeliveryBody<'a>>,
}

#[derive(Serialize)]
struct DeliveryBody<'a> {
    #[serde(flatten)]
    value: ValueBody<'a>,
    learned_at_ms: u64,
}

/// An answer without values, for callers of nobody.
pub(in crate::node) fn no_learners() -> Response<Body> {
    Problem::unavailable("No learners available", READ_RETRY)
        .detail("no learner answered")
        .hint("start a learner; writes go on without one only until the acceptors' journals fill")
        .into_response()
}
