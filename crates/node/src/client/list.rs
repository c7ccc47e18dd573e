//! Writes values to the list, and finds out what became of a write.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use paxosd_core::paxos::gateway::WriteResult;
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::{Ballot, CommandId, IdempotencyKey, Index, Pass, Revision, Slot};
use paxosd_http::access::Admission;
use serde::Deserialize;
use tokio::sync::oneshot;

use super::responses::restore_responses;
use super::search::Unanswered;
use super::sizes::check_values;
use super::{CallError, LearnerClient, Rights, confirm_users};
use crate::Shared;
use crate::gateway::{Call, GatewayHandle, NeverSent, Response, TooManyInFlight, WriteReply};

/// How long a learner may take to describe one value.
const VALUE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a learner may take to search its log.
pub(super) const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Writes values for the callers of a client node or a proposer.
#[derive(Debug, Clone)]
pub struct ListClient {
    shared: Arc<Shared>,
    gateway: GatewayHandle,
    learners: LearnerClient,
}

/// A write that the gateway has received. Its order among the other writes is fixed.
#[derive(Debug)]
pub struct Submitted(oneshot::Receiver<Result<WriteReply, TooManyInFlight>>);

/// A write that did not fail.
#[derive(Debug)]
pub enum Settled {
    /// It is under way, and its caller does not wait for it.
    Accepted(CommandId),
    /// Its values are delivered.
    Delivered(Delivery),
}

/// Where the values of a write were delivered.
#[derive(Debug)]
pub struct Delivery {
    /// The id of the request that wrote them. For a repeated write, that of the first one.
    pub request_id: String,
    /// The index of the first value.
    pub first: Index,
    /// The index of the last value.
    pub last: Index,
    /// Their slot, and the proposal number that chose it. Unknown for a repeated write whose values
    /// are deleted.
    pub chosen: Option<(u64, u64)>,
}

/// A delivered value, as a learner describes it.
#[derive(Deserialize)]
struct ValueBody {
    slot: u64,
    proposal_number: u64,
    request_id: String,
}

impl ListClient {
    /// A client that writes through `gateway`.
    #[must_use]
    pub fn new(shared: Arc<Shared>, gateway: GatewayHandle) -> Self {
        let learners = LearnerClient::new(shared.clone(), gateway.clone());
        Self { shared, gateway, learners }
    }

    /// The rights of `caller` during one request.
    #[doc(hidden)]
    #[must_use]
    pub fn rights<'a>(&'a self, caller: &'a Admission) -> Rights<'a> {
        Rights::of(&self.shared, caller)
    }

    /// Whether the users are enabled, by this node's copy of them.
    #[doc(hidden)]
    #[must_use]
    pub fn are_users_enabled(&self) -> bool {
        self.shared.access.guard().are_users_enabled()
    }

    /// Waits until a node that has just started knows whether writes need a pass. This is for
    /// writes that nobody sends again.
    #[doc(hidden)]
    pub async fn await_users(&self) {
        if self.shared.access.obeys_users && self.shared.access.guard().table().is_none() {
            confirm_users(&self.shared, None, self.shared.client_timeout()).await.ok();
        }
    }

    /// Hands `values` to the gateway, which keeps the order of these calls. The gateway tries for
    /// `timeout`. With `wait`, [`settled`](Self::settled) waits for the outcome.
    ///
    /// # Errors
    /// When the values are too large, or the node stops.
    pub async fn submit(
        &self,
        values: Vec<Bytes>,
        key: Option<IdempotencyKey>,
        timeout: Duration,
        wait: bool,
    ) -> Result<Submitted, CallError> {
        let pass = self.shared.access.pass_of(&Admission::of_node());
        self.submit_with(pass, values, key, timeout, wait).await
    }

    /// The same for a caller that has `pass`.
    #[doc(hidden)]
    pub async fn submit_with(
        &self,
        pass: Option<Pass>,
        values: Vec<Bytes>,
        key: Option<IdempotencyKey>,
        timeout: Duration,
        wait: bool,
    ) -> Result<Submitted, CallError> {
        check_values(&self.shared.config(), &values)?;
        let (reply, received) = oneshot::channel();
        if !self
            .gateway
            .tell(Call::Send { values, key, timeout, wait, reply }.with_pass(pass))
            .await
        {
            return Err(CallError::Stopping);
        }
        Ok(Submitted(received))
    }

    /// Waits for the gateway's reply to a write.
    ///
    /// # Errors
    /// When the write was not applied, or its outcome is unknown.
    pub async fn settled(&self, Submitted(reply): Submitted) -> Result<Settled, CallError> {
        // The channel closes without a reply only if the gateway did not take the write. It answers
        // every write that it took, at the latest when it stops.
        let WriteReply { id, answer } = reply.await.map_err(|_| CallError::Stopping)??;
        let Some(WriteResult { outcome, chosen, reason, .. }) = answer else {
            return Ok(Settled::Accepted(id));
        };
        let Some((first, last)) = outcome.indices() else {
            return Err(CallError::not_written(&self.shared, id, outcome, reason));
        };
        let (chosen, request_id) = if let Some((slot, ballot)) = chosen {
            (Some((slot.get(), ballot.proposal_number())), id.to_string())
        } else if let Some(value) = Box::pin(self.value_at(first)).await? {
            (Some((value.slot, value.proposal_number)), value.request_id)
        } else {
            (None, id.to_string())
        };
        Ok(Settled::Delivered(Delivery { request_id, first, last, chosen }))
    }

    /// What became of a request, with its slot and ballot if they are known. The gateway answers
    /// from memory if it sent the request. Otherwise a learner answers.
    ///
    /// # Errors
    /// When nobody knows the request, or the node stops.
    pub async fn outcome(
        &self,
        id: CommandId,
    ) -> Result<(Outcome, Option<(Slot, Ballot)>), CallError> {
        let known = self.gateway.ask(|reply| Call::Request(id, reply)).await;
        let known = known.ok_or(CallError::Stopping)?;
        if let Ok(Some(WriteResult { outcome, chosen, .. })) = known {
            return Ok((outcome, chosen));
        }
        let described = match self.learners.get(&format!("/requests/{id}"), SEARCH_TIMEOUT).await {
            Ok(reply) => serde_json::from_slice::<Described>(&reply.body).ok(),
            Err(Unanswered { last: Some(reply), .. }) if reply.status == StatusCode::NOT_FOUND => {
                return Err(match known {
                    Ok(_) => CallError::NotRemembered(id),
                    Err(NeverSent) => CallError::NeverSent(id),
                });
            }
            Err(_) => None,
        };
        // A gateway that has returned to a snapshot has forgotten what it sent after it. So its
        // word counts only if the log does not know the request either.
        if known.is_err() && described.as_ref().is_some_and(|it| it.outcome() == Outcome::Pending) {
            return Err(CallError::NeverSent(id));
        }
        let Some(described) = described else { return Ok((Outcome::Unknown, None)) };
        Ok(match described.cancel.as_deref().map(str::parse) {
            Some(Ok(target)) => (self.cancel(target).await?, None),
            Some(Err(_)) => (Outcome::Unknown, None),
            None => (described.outcome(), described.chosen()),
        })
    }

    /// The newest values that were written through this node.
    ///
    /// # Errors
    /// When the node stops.
    pub async fn responses(&self) -> Result<Vec<Response>, CallError> {
        self.gateway.ask(Call::Responses).await.ok_or(CallError::Stopping)
    }

    /// Starts a task that adds the values from before this node's start to its
    /// [`responses`](Self::responses).
    pub fn restore_responses(&self) {
        let restore = restore_responses(self.shared.clone(), self.gateway.clone());
        let stop = self.shared.stop.clone();
        // A learner may take long to answer, and a node that stops does not wait for it.
        self.shared.tracker.spawn(async move { stop.run_until_cancelled(restore).await });
    }

    /// The details of the value at `index`, from a learner. `None` if the value is deleted.
    async fn value_at(&self, index: Index) -> Result<Option<ValueBody>, CallError> {
        let failed = CallError::RepeatedWithoutDetails(index);
        match self.learners.get(&format!("/values/{index}"), VALUE_TIMEOUT).await {
            Ok(reply) => serde_json::from_slice(&reply.body).map(Some).map_err(|_| failed),
            Err(Unanswered { last: Some(reply), .. }) if reply.status == StatusCode::GONE => {
                Ok(None)
            }
            Err(_) => Err(failed),
        }
    }

    /// Cancels the command `target`, which nobody retries any more because its gateway has
    /// restarted. Afterwards its outcome is final.
    async fn cancel(&self, target: CommandId) -> Result<Outcome, CallError> {
        let timeout = self.shared.client_timeout();
        let asked = self.gateway.ask(|done| Call::Cancel { target, timeout, done }).await;
        let outcome = asked.ok_or(CallError::Stopping)?.outcome;
        Ok(if outcome.is_of_target() { outcome } else { Outcome::Unknown })
    }
}

/// The outcome of a request, as a learner's `GET /requests/{id}` describes it.
#[derive(Debug, Deserialize)]
pub struct Described {
    state: String,
    /// The command to cancel, if nobody retries it any more.
    #[serde(default)]
    cancel: Option<String>,
    #[serde(default)]
    first_index: Option<u64>,
    #[serde(default)]
    last_index: Option<u64>,
    /// In place of the indices, if the request wrote a key.
    #[serde(default)]
    revision: Option<u64>,
    #[serde(default)]
    slot: Option<u64>,
    #[serde(default)]
    proposal_number: Option<u64>,
}

impl Described {
    /// The outcome that the learner has described.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        match (self.state.as_str(), self.first_index, self.last_index) {
            ("applied", Some(first), Some(last)) => {
                Outcome::Applied { first: Index::new(first), last: Index::new(last) }
            }
            ("applied", ..) => {
                let revision = Revision::new(self.revision.unwrap_or_default());
                Outcome::Keys { before: revision, after: revision }
            }
            ("not_applied", ..) => Outcome::NotApplied,
            ("pending", ..) => Outcome::Pending,
            _ => Outcome::Unknown,
        }
    }

    /// The slot of the request and its ballot, if the learner knew them.
    #[must_use]
    pub fn chosen(&self) -> Option<(Slot, Ballot)> {
        let ballot = Ballot::from_proposal_number(self.proposal_number?).ok()?;
        Some((Slot::new(self.slot?), ballot))
    }
}
