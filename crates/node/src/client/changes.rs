//! Sends changes of keys to the leader, and waits for their results.

use std::time::Duration;

use bytes::Bytes;
use paxosd_core::kv::{
    Extras, Receipt, Refusal, Request as Change, RequestResult, Sender, TxnLimits,
};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::reads::{Read, Route};
use paxosd_core::types::{CommandId, Pass, Revision};
use paxosd_http::access::Admission;
use tokio::time::{Instant, timeout_at};

use super::kv::{needs_higher_limits, post_to_learner};
use super::search::search_learners;
use super::sizes::check_change_size;
use super::{CallError, KvClient, Permissions, Rejection};
use crate::Break;
use crate::activity::{Meter, Phase};
use crate::audit::{Line, forbidden_keys_in_change};
use crate::gateway::{Call, WriteReply};

/// Caps the time that a write waits for a leader, so that computing the deadline cannot overflow.
const LEADER_WAIT_MAX: Duration = Duration::from_hours(24);

/// A change that was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changed {
    /// The store's result. `None` if the result was lost: the change was applied, but its details
    /// are unknown.
    pub answer: Option<RequestResult>,
    /// The store's revision before the change.
    pub before: Revision,
    /// The store's revision after the change. It equals `before` if no key was changed.
    pub after: Revision,
}

/// What a caller wants a transaction to do besides changing keys: append values to the replicated
/// list, or record an idempotency key.
#[derive(Debug)]
pub struct WantedExtras {
    /// What the transaction does in addition to changing keys.
    pub extras: Extras,
    /// Whether to apply the transaction without its appends and idempotency key if the cluster's
    /// format version does not support them yet.
    pub is_optional: bool,
}

/// An encoded request, which may be followed by the signature of its caller.
#[derive(Debug)]
struct Encoded {
    signed: Bytes,
    /// The length of the request without the signature.
    unsigned_length: usize,
}

impl Encoded {
    /// Encodes a request and drops it, so that its values are not held twice while the write waits
    /// for its outcome.
    fn new(request: Change, signature: &[u8]) -> Self {
        let signed = request.to_signed_bytes(signature);
        drop(request);
        Self { unsigned_length: signed.len() - signature.len(), signed }
    }

    fn unsigned(&self) -> Bytes {
        self.signed.slice(..self.unsigned_length)
    }

    const fn has_signature(&self) -> bool {
        self.signed.len() > self.unsigned_length
    }
}

impl KvClient {
    /// Sends `change` through the log, and waits until it is applied.
    ///
    /// # Errors
    /// When it was refused or not applied, or its outcome is unknown after `timeout`.
    pub async fn change(&self, change: Change, timeout: Duration) -> Result<Changed, CallError> {
        self.change_for(&Admission::of_node(), change, timeout).await
    }

    /// Like [`change`](Self::change), but checks the permissions of `caller`.
    pub fn change_for(
        &self,
        caller: &Admission,
        change: Change,
        timeout: Duration,
    ) -> impl Future<Output = Result<Changed, CallError>> {
        self.change_with(caller, change, None, timeout)
    }

    /// Like `change_for`, but the transaction may also append to the list of values or have an
    /// idempotency key, as `wanted` specifies.
    ///
    /// A refused transaction is sent again if that can help: with higher size limits, without the
    /// optional parts of `wanted`, or with the caller's refreshed permissions.
    ///
    /// # Errors
    /// As [`change`](Self::change).
    pub async fn change_with(
        &self,
        caller: &Admission,
        mut change: Change,
        mut wanted: Option<Box<WantedExtras>>,
        timeout: Duration,
    ) -> Result<Changed, CallError> {
        let mut meter = Meter::begin(&self.shared, Phase::Permissions);
        let mut permissions = self.permissions(caller);
        check_permissions(&mut permissions, &change, wanted.as_deref()).await?;
        let config = self.shared.config();
        let limits = config.txn_limits();
        change = apply_txn_limits(limits, change).map_err(CallError::Refused)?;
        let extras = wanted.as_ref().map(|it| &it.extras);
        meter.count_change(&change, extras);
        let meter = &mut meter;
        let line = Line::of_change(&change, extras, config.api.audit_writes);
        let else_appends = extras.is_some_and(|extras| !extras.or_else.is_empty());
        let changed = async move {
            loop {
                let is_large = matches!(change, Change::LargeTxn(..));
                let mut sent = permissions.scope().with_lease_check(change);
                if let Some(wanted) = &wanted {
                    sent = wanted.extras.sent_by(Sender::of(permissions.scope())).around(sent);
                }
                let if_unsupported = rejection_if_unsupported(&sent);
                let signature = self.signature_for(&sent);
                let request = Encoded::new(sent, &signature);
                let changed = self
                    .submit_and_await_result(
                        &request,
                        permissions.pass(),
                        if_unsupported,
                        timeout,
                        meter,
                    )
                    .await;
                // A refused transaction has changed nothing, so it is safe to send it again.
                let needs_large_txn =
                    !is_large && needs_higher_limits(limits, changed.as_ref().err());
                let format_too_old = are_extras_unsupported(changed.as_ref().err());
                let drops_extras =
                    wanted.take_if(|wanted| format_too_old && wanted.is_optional).is_some();
                if !needs_large_txn
                    && !drops_extras
                    && !permissions.retries(changed.as_ref().err()).await?
                {
                    return changed;
                }
                change = strip_wrappers(decode_own_request(request.unsigned()));
                if needs_large_txn && let Change::Txn(txn) = change {
                    change = Change::LargeTxn(limits, txn);
                }
                check_permissions(&mut permissions, &change, wanted.as_deref()).await?;
            }
        }
        .await;
        if let Some(mut line) = line {
            match &changed {
                Ok(applied) => {
                    let written = (applied.after > applied.before).then_some(applied.after);
                    line.on_applied(applied.answer.as_ref(), written, else_appends);
                }
                Err(CallError::Unknown { .. } | CallError::Stopping) => {}
                Err(_) => line.outcome = "failed",
            }
        }
        changed
    }

    /// Returns the outcome of the original write with an idempotency key. `refused` is a later
    /// write that has failed with [`CallError::KeyReused`] because it used the same key. Returns
    /// `None` with older learners, which do not report that outcome.
    pub async fn first_outcome(&self, refused: CommandId) -> Option<Receipt> {
        let result = self.gateway.ask(|reply| Call::Request(refused, reply)).await?.ok()??;
        let RequestResult::WithReceipt(first, _) = RequestResult::decode(result.keys).ok()? else {
            return None;
        };
        Some(*first)
    }

    /// Submits an encoded request through the gateway, and waits for the reply. Submits the request
    /// again if it was certainly not applied, because of its signature or for lack of a leader.
    async fn submit(
        &self,
        request: &Encoded,
        pass: Option<Pass>,
        timeout: Duration,
        meter: &mut Meter<'_>,
    ) -> Result<WriteReply, CallError> {
        // A request that only just fits into a message is sent without its signature.
        let mut is_signed = request.has_signature()
            && check_change_size(&self.shared.config(), &request.signed).is_ok();
        if !is_signed {
            check_change_size(&self.shared.config(), &request.unsigned())?;
        }
        let mut remaining = timeout;
        let deadline = Instant::now() + timeout.min(LEADER_WAIT_MAX);
        loop {
            if self.should_wait_for_leader() {
                meter.enter(Phase::Leader);
                Box::pin(timeout_at(deadline, self.shared.wait_out_break())).await.ok();
                remaining = deadline - Instant::now();
            }
            meter.enter(Phase::Consensus);
            let call = |reply| {
                let request = if is_signed { request.signed.clone() } else { request.unsigned() };
                Call::Keys { request, timeout: remaining, reply }.with_pass(pass)
            };
            let reply = self.gateway.ask(call).await.ok_or(CallError::Stopping)??;
            match reply.answer.as_ref().map(|result| result.outcome) {
                Some(Outcome::Keys { .. }) if is_signed => {
                    self.signing.confirm();
                    return Ok(reply);
                }
                Some(Outcome::KeysRefused(Refusal::Malformed)) if is_signed => {
                    self.signing.on_refused();
                    is_signed = false;
                    remaining = deadline - Instant::now();
                }
                // The gateway has refused the write because the node lost contact with the leader
                // just after the check above.
                Some(Outcome::NotApplied)
                    if self.should_wait_for_leader() && Instant::now() < deadline => {}
                _ => return Ok(reply),
            }
        }
    }

    /// Submits an encoded request, and waits for its result.
    ///
    /// `if_unsupported` is the error to report if the learners refuse the request as malformed.
    /// Such a refusal means that the cluster's current format version does not support the request.
    async fn submit_and_await_result(
        &self,
        request: &Encoded,
        pass: Option<Pass>,
        if_unsupported: Option<Rejection>,
        timeout: Duration,
        meter: &mut Meter<'_>,
    ) -> Result<Changed, CallError> {
        let WriteReply { id, answer } = self.submit(request, pass, timeout, meter).await?;
        let result = answer.ok_or(CallError::Stopping)?;
        if let Some(why) = if_unsupported
            && result.outcome == Outcome::KeysRefused(Refusal::Malformed)
        {
            return Err(CallError::NotApplied { id, why });
        }
        let Outcome::Keys { before, after } = result.outcome else {
            return Err(CallError::from_write_outcome(
                &self.shared,
                id,
                result.outcome,
                result.reason,
            ));
        };
        self.feed.record_returned_revision(after);
        let mut answer = RequestResult::decode(result.keys).ok();
        // The futures of `fetch_result` are boxed, so that they do not enlarge the future of every
        // write.
        match &mut answer {
            None => {
                meter.enter(Phase::Read);
                answer = Box::pin(self.fetch_result(request.unsigned(), before, timeout)).await;
            }
            Some(RequestResult::WithReceipt(receipt, results)) => {
                if receipt.is_repeat {
                    self.shared.metrics.count_deduplicated_key_write();
                }
                if results.is_none() {
                    let mut branch =
                        decode_own_request(request.unsigned()).branch(receipt.succeeded);
                    // The result belongs to the first request with this idempotency key. That
                    // request may have needed the higher size limits of a large transaction, even
                    // if this one did not. So fetch the result with those limits.
                    let limits = self.shared.config().txn_limits();
                    if limits.may_lift(Refusal::AnswerTooLarge)
                        && let Change::Txn(txn) = branch
                    {
                        branch = Change::LargeTxn(limits, txn);
                    }
                    let branch = Encoded::new(branch, &[]).signed;
                    meter.enter(Phase::Read);
                    let fetched = Box::pin(self.fetch_result(branch, before, timeout)).await;
                    *results = fetched.and_then(|answer| answer.of_branch(receipt.succeeded));
                }
            }
            Some(RequestResult::Done | RequestResult::Txn(_) | RequestResult::Lease(_)) => {}
        }
        if let Some(RequestResult::Txn(result) | RequestResult::WithReceipt(_, Some(result))) =
            &answer
        {
            meter.on_txn_result(result);
        }
        if let Some(RequestResult::Lease(_)) = answer {
            // A learner that is busy applying a large batch still replies to lease renewals, but
            // with the revision from before that batch. So report the highest revision that this
            // node has returned instead.
            let newest = self.feed.highest_returned_revision();
            return Ok(Changed { answer, before: newest, after: newest });
        }
        Ok(Changed { answer, before, after })
    }

    /// Returns whether a write should wait for a leader, because this node has lost contact with
    /// the leader a moment ago and the gateway would refuse the write. Before the first leader is
    /// seen, the gateway queues writes itself.
    fn should_wait_for_leader(&self) -> bool {
        let is_short = || self.is_cut_off() && !self.shared.is_in_break(Break::Long);
        self.waits_for_leader && is_short() && self.shared.leader_seen().is_some()
    }

    /// Fetches from a learner the result of an encoded request that was applied after the revision
    /// `before`. This is needed when the result was too long to be included in the learner's
    /// notification of the outcome.
    async fn fetch_result(
        &self,
        request: Bytes,
        before: Revision,
        timeout: Duration,
    ) -> Option<RequestResult> {
        let path = format!("/answers?before={before}&timeout_ms={}", timeout.as_millis());
        let path = &path;
        let request = &request;
        let ask = |attempt| async move {
            Ok((post_to_learner(&self.shared, attempt, path, request).await?, None))
        };
        let read = Read::new(&[Route::Http], false, timeout);
        RequestResult::decode(search_learners(&self.shared, read, ask).await.ok()?).ok()
    }
}

/// Checks that the caller may make `change`, and may append the values in `wanted` to the list of
/// values. Repeat this before each attempt.
async fn check_permissions(
    permissions: &mut Permissions<'_>,
    change: &Change,
    wanted: Option<&WantedExtras>,
) -> Result<(), CallError> {
    loop {
        permissions
            .check(
                |scope| scope.check_request(change),
                |scope| forbidden_keys_in_change(scope, change),
            )
            .await?;
        let Some(WantedExtras { extras, .. }) = wanted else { return Ok(()) };
        let pass = permissions.pass();
        Box::pin(permissions.check_list_appends(extras)).await?;
        // The check of the appends may have refreshed the permissions, which changes `pass`. In
        // that case check the keys again, because the newer permissions may forbid one.
        if permissions.pass() == pass {
            return Ok(());
        }
    }
}

/// Validates `change` against `limits`. A transaction that exceeds the default limits becomes a
/// `LargeTxn`, which carries the higher limits. Other transactions stay as they are, because older
/// learners cannot decode a `LargeTxn`.
fn apply_txn_limits(limits: TxnLimits, change: Change) -> Result<Change, Refusal> {
    let Change::Txn(txn) = change else { return change.check().map(|()| change) };
    txn.check_within(limits)?;
    let is_large = limits.may_lift(Refusal::TooManyOperations) && txn.check().is_err();
    Ok(if is_large { Change::LargeTxn(limits, txn) } else { Change::Txn(txn) })
}

/// Returns the error to report if learners refuse `change` as malformed because it needs a newer
/// format version. Returns `None` if every learner can decode it.
fn rejection_if_unsupported(change: &Change) -> Option<Rejection> {
    if let Change::Within(_, inner) = change {
        rejection_if_unsupported(inner).or(Some(Rejection::NoPrefixes))
    } else if let Change::WithExtras(..) = change {
        Some(Rejection::NoExtras)
    } else {
        matches!(change, Change::LargeTxn(..)).then_some(Rejection::NoLargeTxns)
    }
}

/// Returns whether `error` says that the cluster's format version is too old for appends or an
/// idempotency key in a transaction.
const fn are_extras_unsupported(error: Option<&CallError>) -> bool {
    matches!(error, Some(CallError::NotApplied { why: Rejection::NoExtras, .. }))
}

fn decode_own_request(request: Bytes) -> Change {
    Change::decode(request).expect("this node has encoded it")
}

/// Returns the caller's original request, without the wrappers that this node has added: the
/// permitted key ranges, the appends to the list of values, and the idempotency key.
fn strip_wrappers(sent: Change) -> Change {
    if let Change::Within(_, inner) | Change::WithExtras(_, inner) = sent {
        strip_wrappers(*inner)
    } else {
        sent
    }
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::{Op, Put, Txn};

    use super::*;

    #[test]
    fn an_encoded_request_does_not_hold_the_value() {
        let value = Bytes::from(vec![7; 100]);
        let put = Op::Put(Put::new("a", value.clone()));
        let encoded = Encoded::new(Change::Txn(Txn::of(vec![put])), &[]).signed;
        assert!(value.is_unique() && encoded.len() > value.len());
    }
}
