//! Appends values to the replicated list of values, and finds out the outcome of a write.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use paxosd_core::paxos::gateway::{StreamId, WriteResult};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::{Ballot, CommandId, Index, Revision, Slot};
use paxosd_http::access::Admission;
use serde::Deserialize;
use tokio::sync::oneshot;

use super::responses::restore_responses;
use super::search::SearchFailure;
use super::sizes::check_values_size;
use super::{CallError, LearnerClient, Permissions, confirm_users};
use crate::Shared;
use crate::activity::{Meter, Phase};
use crate::gateway::{
    Append, Call, GatewayHandle, NeverSent, Response, TooManyInFlight, WriteReply,
};

/// How long a learner may take to describe one value.
const VALUE_DETAILS_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a learner may take to search its log.
pub(super) const LOG_SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Appends values to the replicated list, on behalf of the API callers of a client node or a
/// proposer.
#[derive(Debug, Clone)]
pub struct ListClient {
    /// The state that all tasks of this node share.
    shared: Arc<Shared>,
    /// The task that submits writes to the leader, and finds out their outcome.
    gateway: GatewayHandle,
    /// Queries the learners for the details of values and the outcomes of requests.
    learners: LearnerClient,
}

/// A write that the gateway has received.
#[derive(Debug)]
pub struct Submitted(oneshot::Receiver<Result<WriteReply, TooManyInFlight>>);

/// The outcome of a write that did not fail.
#[derive(Debug)]
pub enum Settled {
    /// The write is in progress, and its caller chose not to wait for it.
    Accepted(CommandId),
    /// The write's values are delivered.
    Delivered(Delivery),
}

/// The indices and the slot that the values of a write received in the replicated list.
#[derive(Debug)]
pub struct Delivery {
    /// The id of the request that wrote the values. For a repeated write, this is the id of the
    /// original request.
    pub request_id: String,
    /// The index of the first value.
    pub first: Index,
    /// The index of the last value.
    pub last: Index,
    /// The slot of the values, and the ballot (as a proposal number) at which that slot was chosen.
    /// `None` if the write repeats an earlier one whose values have since been deleted.
    pub chosen: Option<(u64, u64)>,
}

/// A delivered value, as a learner describes it.
#[derive(Deserialize)]
struct ValueDetails {
    slot: u64,
    /// The ballot at which the value was chosen, as a proposal number.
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

    /// Returns the permissions of `caller`, for use during one request.
    #[must_use]
    pub fn permissions<'a>(&'a self, caller: &'a Admission) -> Permissions<'a> {
        Permissions::of(&self.shared, caller)
    }

    /// Begins to measure the append of `values` for the API call that this task serves.
    #[must_use]
    pub fn meter(&self, values: &[Bytes]) -> Meter<'_> {
        let mut meter = Meter::begin(&self.shared, Phase::Consensus);
        meter.count_appends(values);
        meter
    }

    /// Returns whether authentication is enabled, according to this node's copy of the user table.
    #[must_use]
    pub fn are_users_enabled(&self) -> bool {
        self.shared.access.guard().are_users_enabled()
    }

    /// If this node has just started, waits until it has fetched the user table. Only then does the
    /// node know whether writes must carry a proof of their caller's permissions. Call this before
    /// a write that would not be retried after a refusal.
    pub async fn await_users(&self) {
        if self.shared.access.obeys_users && self.shared.access.guard().table().is_none() {
            confirm_users(&self.shared, None, self.shared.client_timeout()).await.ok();
        }
    }

    /// Hands `append` to the gateway. [`settled`](Self::settled) waits for the reply.
    ///
    /// The lines of a `stream` are appended in the order of these calls. If one fails, so do all
    /// later ones, unless the error [lets the stream continue](CallError::continues_stream).
    ///
    /// # Errors
    /// When the values are too large, or the node stops.
    pub async fn submit(
        &self,
        append: Append,
        stream: Option<StreamId>,
    ) -> Result<Submitted, CallError> {
        let has_guards = append.guards.is_some() || stream.is_some();
        check_values_size(&self.shared.config(), &append.values, has_guards)?;
        let (reply, received) = oneshot::channel();
        if !self.gateway.tell(Call::Send { append, stream, reply }).await {
            return Err(CallError::Stopping);
        }
        Ok(Submitted(received))
    }

    /// Returns the id for a new stream of lines. After the last line, pass it to
    /// [`end_stream`](Self::end_stream) or [`abort_stream`](Self::abort_stream).
    #[must_use]
    pub fn new_stream_id() -> StreamId {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        StreamId(NEXT.fetch_add(1, Ordering::Relaxed))
    }

    /// Lets the gateway forget `stream`, once the submitted lines have their outcomes.
    pub async fn end_stream(&self, stream: StreamId) {
        self.gateway.tell(Call::EndStream(stream)).await;
    }

    /// Like [`end_stream`](Self::end_stream), but fails the lines that the gateway has not accepted
    /// yet.
    pub async fn abort_stream(&self, stream: StreamId) {
        self.gateway.tell(Call::AbortStream(stream)).await;
    }

    /// Waits for the gateway's reply to a write.
    ///
    /// # Errors
    /// When the write was not applied, or its outcome is unknown.
    pub async fn settled(&self, Submitted(reply): Submitted) -> Result<Settled, CallError> {
        // The channel closes without a reply only if the gateway did not accept the write. The
        // gateway replies to every write that it accepted, at the latest when it stops.
        let WriteReply { id, answer } = reply.await.map_err(|_| CallError::Stopping)??;
        let Some(WriteResult { outcome, chosen, reason, .. }) = answer else {
            return Ok(Settled::Accepted(id));
        };
        let Some((first, last)) = outcome.indices() else {
            return Err(CallError::from_write_outcome(&self.shared, id, outcome, reason));
        };
        let (chosen, request_id) = if let Some((slot, ballot)) = chosen {
            (Some((slot.get(), ballot.proposal_number())), id.to_string())
        } else if let Some(value) = Box::pin(self.fetch_value_details(first)).await? {
            (Some((value.slot, value.proposal_number)), value.request_id)
        } else {
            (None, id.to_string())
        };
        Ok(Settled::Delivered(Delivery { request_id, first, last, chosen }))
    }

    /// Returns the outcome of the request `id`, with its slot and ballot if they are known. The
    /// gateway knows the outcome if it sent the request. Otherwise a learner is queried.
    ///
    /// # Errors
    /// When neither the gateway nor a learner knows the request, or the node stops.
    pub async fn outcome(
        &self,
        id: CommandId,
    ) -> Result<(Outcome, Option<(Slot, Ballot)>), CallError> {
        let known = self.gateway.ask(|reply| Call::Request(id, reply)).await;
        let known = known.ok_or(CallError::Stopping)?;
        if let Ok(Some(WriteResult { outcome, chosen, .. })) = known {
            return Ok((outcome, chosen));
        }
        let described = match self
            .learners
            .get_from_any_learner(&format!("/requests/{id}"), LOG_SEARCH_TIMEOUT)
            .await
        {
            Ok(reply) => serde_json::from_slice::<Described>(&reply.body).ok(),
            Err(SearchFailure { last_refusal: Some(reply), .. })
                if reply.status == StatusCode::NOT_FOUND =>
            {
                return Err(match known {
                    Ok(_) => CallError::NotRemembered(id),
                    Err(NeverSent) => CallError::NeverSent(id),
                });
            }
            Err(_) => None,
        };
        // `known` is an error if the gateway claims that it never sent the request. A gateway
        // forgets sent requests if its virtual machine is reverted to a snapshot. So trust the
        // claim only if the learner's log has no outcome for the request either.
        if known.is_err()
            && described.as_ref().is_some_and(|described| described.outcome() == Outcome::Pending)
        {
            return Err(CallError::NeverSent(id));
        }
        let Some(described) = described else { return Ok((Outcome::Unknown, None)) };
        Ok(match described.cancel.as_deref().map(str::parse) {
            Some(Ok(target)) => (self.cancel_abandoned_command(target).await?, None),
            Some(Err(_)) => (Outcome::Unknown, None),
            None => (described.outcome(), described.chosen()),
        })
    }

    /// Returns the newest values that were written through this node, in their stored form.
    #[must_use]
    pub fn responses(&self) -> Vec<Response> {
        crate::gateway::responses(&self.shared)
    }

    /// Starts a task that fetches from the learners the values that were written through this node
    /// before it restarted, so that [`responses`](Self::responses) still returns them.
    pub fn restore_responses(&self) {
        let restore = restore_responses(self.shared.clone(), self.gateway.clone());
        let stop = self.shared.stop.clone();
        // A learner may take long to respond, so cancel the task when the node stops.
        self.shared.tracker.spawn(async move { stop.run_until_cancelled(restore).await });
    }

    /// Fetches the details of the value at `index` from a learner. Returns `None` if the value has
    /// been deleted.
    async fn fetch_value_details(&self, index: Index) -> Result<Option<ValueDetails>, CallError> {
        let failed = CallError::RepeatedWithoutDetails(index);
        match self
            .learners
            .get_from_any_learner(&format!("/values/{index}"), VALUE_DETAILS_TIMEOUT)
            .await
        {
            Ok(reply) => serde_json::from_slice(&reply.body).map(Some).map_err(|_| failed),
            Err(SearchFailure { last_refusal: Some(reply), .. })
                if reply.status == StatusCode::GONE =>
            {
                Ok(None)
            }
            Err(_) => Err(failed),
        }
    }

    /// Cancels the command `target`, which is no longer retried because its gateway has restarted.
    /// Returns its outcome, which is final after the cancellation.
    async fn cancel_abandoned_command(&self, target: CommandId) -> Result<Outcome, CallError> {
        let timeout = self.shared.client_timeout();
        let result = self.gateway.ask(|done| Call::Cancel { target, timeout, done }).await;
        let outcome = result.ok_or(CallError::Stopping)?.outcome;
        Ok(if outcome.is_of_target() { outcome } else { Outcome::Unknown })
    }
}

/// The outcome of a request, as a learner's `GET /requests/{id}` describes it.
#[derive(Debug, Deserialize)]
pub struct Described {
    /// The outcome as text, such as `applied`, `not_applied` or `pending`.
    state: String,
    /// The id of a command that the reader should cancel to make the outcome final. It is set if no
    /// gateway retries that command any more.
    #[serde(default)]
    cancel: Option<String>,
    /// The list index of the first value that the request appended.
    #[serde(default)]
    first_index: Option<u64>,
    /// The list index of the last value that the request appended.
    #[serde(default)]
    last_index: Option<u64>,
    /// The store's revision. It is present instead of the indices if the request wrote a key.
    #[serde(default)]
    revision: Option<u64>,
    /// The slot in which the request was chosen, if the learner knows it.
    #[serde(default)]
    slot: Option<u64>,
    /// The ballot at which the request was chosen, as a proposal number, if the learner knows it.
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
