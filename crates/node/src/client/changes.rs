//! Sends changes of keys to the leader, and waits for their answers.

use std::time::Duration;

use bytes::Bytes;
use paxosd_core::kv::{Answer, Extras, Receipt, Refusal, Request as Change, TxnLimits};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::reads::{Read, Route};
use paxosd_core::types::{CommandId, Pass, Revision};
use paxosd_http::access::Admission;
use tokio::time::{Instant, timeout_at};

use super::kv::{may_lift, post_to};
use super::search::search;
use super::sizes::check_change;
use super::{CallError, KvClient, Rejection, Rights};
use crate::Break;
use crate::audit::{Line, refused_by_change};
use crate::gateway::{Call, WriteReply};

/// No break is waited out for longer, so any timeout fits the clock.
const DAY: Duration = Duration::from_secs(24 * 3600);

/// A change that was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changed {
    /// The store's answer. `None` if it was lost: the change was applied, but its details are
    /// unknown.
    pub answer: Option<Answer>,
    /// The revision before it.
    pub before: Revision,
    /// The revision after it. The same as before if it changed no key.
    pub after: Revision,
}

/// The extras of a transaction.
#[derive(Debug)]
pub struct WantedExtras {
    /// What the transaction does beside changing keys.
    pub extras: Extras,
    /// Whether to apply the transaction without them, while their format version is not in force.
    pub is_optional: bool,
}

impl KvClient {
    /// Sends `change` through the log, and waits until it is applied.
    ///
    /// # Errors
    /// When it was refused or not applied, or its outcome is unknown after `timeout`.
    pub async fn change(&self, change: Change, timeout: Duration) -> Result<Changed, CallError> {
        self.change_for(&Admission::of_node(), change, timeout).await
    }

    /// The same for a caller, if it has the right.
    #[doc(hidden)]
    pub fn change_for(
        &self,
        caller: &Admission,
        change: Change,
        timeout: Duration,
    ) -> impl Future<Output = Result<Changed, CallError>> {
        self.change_with(caller, change, None, timeout)
    }

    /// The same for a transaction that may have extras.
    #[doc(hidden)]
    pub async fn change_with(
        &self,
        caller: &Admission,
        mut change: Change,
        mut wanted: Option<Box<WantedExtras>>,
        timeout: Duration,
    ) -> Result<Changed, CallError> {
        let mut rights = self.rights(caller);
        check_rights(&mut rights, &change, wanted.as_deref()).await?;
        let config = self.shared.config();
        let limits = config.txn_limits();
        change = within(limits, change).map_err(CallError::Refused)?;
        let extras = wanted.as_ref().map(|it| &it.extras);
        let line = Line::of_change(&change, extras, config.api.audit_writes);
        let else_appends = extras.is_some_and(|it| !it.or_else.is_empty());
        let changed = async move {
            loop {
                let is_large = matches!(change, Change::LargeTxn(..));
                let mut sent = rights.scope().with_lease_check(change);
                if let Some(wanted) = &wanted {
                    sent = wanted.extras.clone().around(sent);
                }
                let (if_unknown, request) = (why_unknown(&sent), encoded(sent));
                let changed =
                    self.submit(request.clone(), rights.pass(), if_unknown, timeout).await;
                // A refused transaction has changed nothing.
                let grows = !is_large && may_lift(limits, changed.as_ref().err());
                let is_early = lacks_format(changed.as_ref().err());
                let sheds = wanted.take_if(|it| is_early && it.is_optional).is_some();
                if !grows && !sheds && !rights.retries(changed.as_ref().err()).await? {
                    return changed;
                }
                change = unwrapped(decoded(request));
                if grows && let Change::Txn(txn) = change {
                    change = Change::LargeTxn(limits, txn);
                }
                check_rights(&mut rights, &change, wanted.as_deref()).await?;
            }
        }
        .await;
        if let Some(mut line) = line {
            match &changed {
                Ok(it) => {
                    let written = (it.after > it.before).then_some(it.after);
                    line.on_applied(it.answer.as_ref(), written, else_appends);
                }
                Err(CallError::Unknown { .. } | CallError::Stopping) => {}
                Err(_) => line.outcome = "failed",
            }
        }
        changed
    }

    /// What the first write with an idempotency key has done, after [`CallError::KeyReused`].
    /// Older learners do not tell it.
    #[doc(hidden)]
    pub async fn first_outcome(&self, refused: CommandId) -> Option<Receipt> {
        let result = self.gateway.ask(|reply| Call::Request(refused, reply)).await?.ok()??;
        let Answer::WithReceipt(first, _) = Answer::decode(result.keys).ok()? else { return None };
        Some(*first)
    }

    /// `if_unknown` says why the learners may not know this kind of request.
    async fn submit(
        &self,
        request: Bytes,
        pass: Option<Pass>,
        if_unknown: Option<Rejection>,
        timeout: Duration,
    ) -> Result<Changed, CallError> {
        check_change(&self.shared.config(), &request)?;
        let (mut left, deadline) = (timeout, Instant::now() + timeout.min(DAY));
        let WriteReply { id, answer } = loop {
            if self.waits() {
                Box::pin(timeout_at(deadline, self.shared.wait_out_break())).await.ok();
                left = deadline - Instant::now();
            }
            let call = |reply| {
                Call::Keys { request: request.clone(), timeout: left, reply }.with_pass(pass)
            };
            let reply = self.gateway.ask(call).await.ok_or(CallError::Stopping)??;
            // The break may have begun on the way to the gateway.
            if !is_not_applied(&reply) || !self.waits() || Instant::now() >= deadline {
                break reply;
            }
        };
        let result = answer.ok_or(CallError::Stopping)?;
        if let Some(why) = if_unknown
            && result.outcome == Outcome::KeysRefused(Refusal::Malformed)
        {
            return Err(CallError::NotApplied { id, why });
        }
        let Outcome::Keys { before, after } = result.outcome else {
            return Err(CallError::not_written(&self.shared, id, result.outcome, result.reason));
        };
        self.feed.on_answer(after);
        let mut answer = Answer::decode(result.keys).ok();
        // In boxes, so that other writes need not carry their memory.
        match &mut answer {
            None => answer = Box::pin(self.fetch_answer(request, before, timeout)).await,
            Some(Answer::WithReceipt(receipt, results)) => {
                if receipt.is_repeat {
                    self.shared.metrics.repeated_change();
                }
                if results.is_none() {
                    let mut branch = decoded(request).branch(receipt.succeeded);
                    // The first attempt may have grown to a large transaction, unlike this one.
                    let limits = self.shared.config().txn_limits();
                    if limits.may_lift(Refusal::AnswerTooLarge)
                        && let Change::Txn(txn) = branch
                    {
                        branch = Change::LargeTxn(limits, txn);
                    }
                    let branch = encoded(branch);
                    let fetched = Box::pin(self.fetch_answer(branch, before, timeout)).await;
                    *results = fetched.and_then(|it| it.of_branch(receipt.succeeded));
                }
            }
            Some(Answer::Done | Answer::Txn(_) | Answer::Lease(_)) => {}
        }
        if let Some(Answer::Lease(_)) = answer {
            // A learner's deputy knows only the revision before its long slot.
            let newest = self.feed.answered();
            return Ok(Changed { answer, before: newest, after: newest });
        }
        Ok(Changed { answer, before, after })
    }

    /// Whether the gateway would refuse a write now that should wait. Before its first leader, it
    /// keeps writes itself.
    fn waits(&self) -> bool {
        let is_short = || self.is_cut_off() && !self.shared.is_in_break(Break::Long);
        self.is_patient && is_short() && self.shared.leader_seen().is_some()
    }

    /// Asks a learner for the answer to an encoded request that was applied after the revision
    /// `before`. The notice lacks the answer if it is too long for a message between nodes.
    async fn fetch_answer(
        &self,
        request: Bytes,
        before: Revision,
        timeout: Duration,
    ) -> Option<Answer> {
        let path = format!("/answers?before={before}&timeout_ms={}", timeout.as_millis());
        let (path, request) = (&path, &request);
        let ask = |attempt| async move {
            Ok((post_to(&self.shared, attempt, path, request).await?, None))
        };
        let read = Read::new(&[Route::Http], false, timeout);
        Answer::decode(search(&self.shared, read, ask).await.ok()?).ok()
    }
}

/// Repeat this before each attempt.
async fn check_rights(
    rights: &mut Rights<'_>,
    change: &Change,
    wanted: Option<&WantedExtras>,
) -> Result<(), CallError> {
    loop {
        rights.check(|it| it.check_request(change), |it| refused_by_change(it, change)).await?;
        let Some(WantedExtras { extras, .. }) = wanted else { return Ok(()) };
        let pass = rights.pass();
        Box::pin(rights.check_list(extras)).await?;
        // Newer rights may allow the list, and forbid a key.
        if rights.pass() == pass {
            return Ok(());
        }
    }
}

/// Checks `change`. A transaction carries the `limits` only if it needs them, because learners of
/// older versions cannot read them.
fn within(limits: TxnLimits, change: Change) -> Result<Change, Refusal> {
    let Change::Txn(txn) = change else { return change.check().map(|()| change) };
    txn.check_within(limits)?;
    let is_large = limits.may_lift(Refusal::TooManyOperations) && txn.check().is_err();
    Ok(if is_large { Change::LargeTxn(limits, txn) } else { Change::Txn(txn) })
}

/// Why learners may refuse `change` as malformed: they cannot read it yet.
fn why_unknown(change: &Change) -> Option<Rejection> {
    if let Change::Within(_, inner) = change {
        why_unknown(inner).or(Some(Rejection::NoPrefixes))
    } else if let Change::WithExtras(..) = change {
        Some(Rejection::NoExtras)
    } else {
        matches!(change, Change::LargeTxn(..)).then_some(Rejection::NoLargeTxns)
    }
}

fn is_not_applied(reply: &WriteReply) -> bool {
    reply.answer.as_ref().is_some_and(|it| it.outcome == Outcome::NotApplied)
}

const fn lacks_format(error: Option<&CallError>) -> bool {
    matches!(error, Some(CallError::NotApplied { why: Rejection::NoExtras, .. }))
}

/// Encodes a request. The memory of its values is freed now, because the outcome may take long.
fn encoded(request: Change) -> Bytes {
    let bytes = request.to_bytes();
    drop(request);
    bytes
}

fn decoded(request: Bytes) -> Change {
    Change::decode(request).expect("this node has encoded it")
}

/// The caller's own request in one that this node has sent.
fn unwrapped(sent: Change) -> Change {
    if let Change::Within(_, inner) | Change::WithExtras(_, inner) = sent {
        unwrapped(*inner)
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
        let encoded = encoded(Change::Txn(Txn::of(vec![put])));
        assert!(value.is_unique() && encoded.len() > value.len());
    }
}
