//! Sends changes of keys to the leader, and reads of keys to a learner. Both APIs for keys are
//! built on this.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use tokio::time::timeout;

use super::learners::{GRACE, post};
use super::messages::STREAM;
use super::search::{Miss, Tried, Unanswered, address_of, search, served_if};
use super::sizes::{check_change, check_lookup};
use super::{CallError, Feed, LearnerClient, Rejection, Rights};
use crate::http::Body;
use crate::http::access::{Admission, hashes_refused};
use crate::kv::{
    Answer, Lookup, LookupContent, LookupResult, Refusal, Request as Change, TxnLimits,
};
use crate::node::Shared;
use crate::node::audit::{Line, refused_by_change, refused_by_lookup};
use crate::node::gateway::{Call, GatewayHandle, WriteReply};
use crate::paxos::state_machine::Outcome;
use crate::reads::{Attempt, Read, Route};
use crate::types::{Pass, Revision};

/// How long a learner may take to begin a file of its keys. It reads all of them first.
const SAVE_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest message of a learner: 64 MiB of keys and values, and their encoding.
pub(super) const MESSAGE_BYTES_MAX: usize = 96 << 20;

/// How an attempt to read keys ends. An error of the store is an answer too.
pub(super) type Found<T> = Tried<Result<T, CallError>, String>;

/// Changes, reads and watches keys for the callers of a client node.
#[derive(Debug, Clone)]
pub struct KvClient {
    pub(super) shared: Arc<Shared>,
    gateway: GatewayHandle,
    pub(super) learners: LearnerClient,
    pub(super) feed: Feed,
}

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

impl KvClient {
    /// A client that writes through `gateway`. Its watches share `feed`.
    #[must_use]
    pub fn new(shared: Arc<Shared>, gateway: GatewayHandle, feed: Feed) -> Self {
        let learners = LearnerClient::new(shared.clone(), gateway.clone());
        Self { shared, gateway, learners, feed }
    }

    /// The rights of `caller` during one request.
    pub(crate) fn rights<'a>(&'a self, caller: &'a Admission) -> Rights<'a> {
        Rights::of(&self.shared, caller)
    }

    /// See [`Shared::is_cut_off`].
    pub(crate) fn is_cut_off(&self) -> bool {
        self.shared.is_cut_off()
    }

    /// See [`Shared::until_cut_off`].
    pub(crate) fn until_cut_off(&self) -> impl Future<Output = ()> {
        self.shared.until_cut_off()
    }

    /// See [`Shared::unless_cut_off`].
    pub(crate) fn unless_cut_off<F: Future>(
        &self,
        read: F,
    ) -> impl Future<Output = Option<F::Output>> {
        self.shared.unless_cut_off(read)
    }

    /// 64 random bits, for the id of a lease.
    pub(crate) fn random_u64(&self) -> u64 {
        self.shared.random_u64()
    }

    /// Sends `change` through the log, and waits until it is applied.
    ///
    /// # Errors
    /// When it was refused or not applied, or its outcome is unknown after `timeout`.
    pub async fn change(&self, change: Change, timeout: Duration) -> Result<Changed, CallError> {
        self.change_for(&Admission::of_node(), change, timeout).await
    }

    /// The same for a caller, if it has the right.
    pub(crate) async fn change_for(
        &self,
        caller: &Admission,
        mut change: Change,
        timeout: Duration,
    ) -> Result<Changed, CallError> {
        let mut rights = self.rights(caller);
        rights.check(|it| it.check_request(&change), |it| refused_by_change(it, &change)).await?;
        let config = self.shared.config();
        let limits = config.txn_limits();
        change = within(limits, change).map_err(CallError::Refused)?;
        let line = Line::of_change(&change, config.api.audit_writes);
        let changed = async move {
            loop {
                let is_large = matches!(change, Change::LargeTxn(..));
                let confined = rights.scope().with_lease_check(change);
                let is_confined = matches!(confined, Change::Within(..));
                let if_unknown = is_large
                    .then_some(Rejection::NoLargeTxns)
                    .or(is_confined.then_some(Rejection::NoPrefixes));
                let request = encoded(confined);
                let changed =
                    self.submit(request.clone(), rights.pass(), if_unknown, timeout).await;
                // A refused transaction has changed nothing.
                let grows = !is_large && may_lift(limits, changed.as_ref().err());
                if !grows && !rights.retries(changed.as_ref().err()).await? {
                    return changed;
                }
                change = unconfined(request);
                if grows && let Change::Txn(txn) = change {
                    change = Change::LargeTxn(limits, txn);
                }
                rights
                    .check(|it| it.check_request(&change), |it| refused_by_change(it, &change))
                    .await?;
            }
        }
        .await;
        if let Some(mut line) = line {
            match &changed {
                Ok(it) => {
                    line.on_applied(it.answer.as_ref(), (it.after > it.before).then_some(it.after));
                }
                Err(CallError::Unknown { .. } | CallError::Stopping) => {}
                Err(_) => line.outcome = "failed",
            }
        }
        changed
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
        let asked = self
            .gateway
            .ask(|reply| Call::Keys { request: request.clone(), timeout, reply }.with_pass(pass));
        let WriteReply { id, answer } = asked.await.ok_or(CallError::Stopping)??;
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
        let answer = match Answer::decode(result.keys) {
            Ok(answer) => Some(answer),
            // In a box, so that other writes need not carry its memory.
            Err(_) => Box::pin(self.fetch_answer(request, before, timeout)).await,
        };
        if let Some(Answer::Lease(_)) = answer {
            // A learner's deputy knows only the revision before its long slot.
            let newest = self.feed.answered();
            return Ok(Changed { answer, before: newest, after: newest });
        }
        Ok(Changed { answer, before, after })
    }

    /// Asks a learner about the keys. A linearizable answer contains every change that was
    /// confirmed before. Any other answer with keys contains those that this node has confirmed,
    /// unless it is cut off.
    ///
    /// # Errors
    /// When the store refuses the lookup, or no learner answers within `timeout`.
    pub async fn look_up(
        &self,
        lookup: &Lookup,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<LookupResult, CallError> {
        self.look_up_for(&Admission::of_node(), lookup, is_linearizable, timeout).await
    }

    /// The same for a caller, if it has the right.
    pub(crate) async fn look_up_for(
        &self,
        caller: &Admission,
        lookup: &Lookup,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<LookupResult, CallError> {
        let has_keys = matches!(lookup, Lookup::Range(_) | Lookup::Txn(_));
        let mut rights = self.rights(caller);
        let limits = self.shared.config().txn_limits();
        let mut asked = lookup.clone();
        let found = loop {
            rights.check(|it| it.check_lookup(lookup), |it| refused_by_lookup(it, lookup)).await?;
            if let Lookup::Txn(txn) = lookup {
                txn.check_within(limits).map_err(CallError::Refused)?;
            }
            let read = self.read(is_linearizable || rights.is_renewed(), has_keys, timeout);
            let found = self.find(&asked.clone().with_pass(rights.pass()), read).await;
            if may_lift(limits, found.as_ref().err())
                && let Lookup::Txn(txn) = asked
            {
                asked = Lookup::LargeTxn(limits, txn);
            } else if !rights.retries(found.as_ref().err()).await? {
                break found?;
            }
        };
        rights.check(|scope| scope.check_found(&found.content), |_| None).await?;
        Ok(found)
    }

    /// The revision of the keys. A linearizable one covers every change that was confirmed before,
    /// and any other one the earlier answers of this node.
    ///
    /// # Errors
    /// When no learner answers within `timeout`.
    pub async fn revision(
        &self,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<Revision, CallError> {
        let found = self.find(&Lookup::Size, self.read(is_linearizable, false, timeout)).await?;
        Ok(if is_linearizable { found.revision } else { self.feed.answered() })
    }

    /// A read by any route. One that `has_keys` must see what this node has answered.
    pub(super) fn read(&self, is_linearizable: bool, has_keys: bool, timeout: Duration) -> Read {
        let mut read =
            Read::new(&[Route::Link, Route::Local, Route::Http], is_linearizable, timeout);
        if has_keys && !is_linearizable {
            read.floor = self.feed.answered();
        }
        read
    }

    async fn find(&self, lookup: &Lookup, read: Read) -> Result<LookupResult, CallError> {
        let body = &lookup.to_bytes();
        check_lookup(&self.shared.config(), body)?;
        // In boxes, so that short lookups need not carry the memory of long ones.
        let ask = |attempt: Attempt| async move {
            match attempt.route {
                Route::Link => self.find_over_link(attempt, (lookup, body), read).await,
                Route::Local => Box::pin(self.find_here(attempt, lookup.clone(), read)).await,
                Route::Http => Box::pin(self.find_over_http(attempt, body, read)).await,
            }
        };
        let found = search(&self.shared, read, ask).await.map_err(lookup_failed)??;
        self.feed.on_answer(found.revision);
        Ok(found)
    }

    pub(super) async fn find_over_link(
        &self,
        attempt: Attempt,
        lookup: (&Lookup, &Bytes),
        read: Read,
    ) -> Found<LookupResult> {
        self.learners.keys_over_link(attempt, lookup, read.is_linearizable).await.map(decoded)
    }

    async fn find_here(&self, attempt: Attempt, lookup: Lookup, read: Read) -> Found<LookupResult> {
        let (learner, store) = self.learners.local_store(attempt, read.is_linearizable).await?;
        let revision = store.revision();
        let found = learner.read_blocking(read.timeout, move || store.look_up(&lookup)).await;
        Ok((found.and_then(unless_refused), Some(revision)))
    }

    pub(super) async fn find_over_http(
        &self,
        attempt: Attempt,
        lookup: &Bytes,
        read: Read,
    ) -> Found<LookupResult> {
        post_to(&self.shared, attempt, &path("/keys", read), lookup).await.map(decoded)
    }

    /// The keys as a file that etcd can restore, with every change that was confirmed before.
    ///
    /// # Errors
    /// When no learner begins the file in time.
    pub async fn saved_keys(&self) -> Result<Response<Body>, CallError> {
        self.saved_keys_for(&Admission::of_node(), true).await
    }

    /// The same for a caller, unless the file has hashes that are not for it.
    pub(crate) async fn saved_keys_for(
        &self,
        caller: &Admission,
        is_linearizable: bool,
    ) -> Result<Response<Body>, CallError> {
        let stale = if is_linearizable { "" } else { "&consistency=stale" };
        let path = &format!("/saved-keys?hashes={}{stale}", caller.may_have_hashes);
        let ask = |Attempt { learner, .. }| async move {
            let (to, request) = (address_of(&self.shared, learner)?, post(&Bytes::new()));
            let response = self.shared.http.proxy(&to, path, request, STREAM).await?;
            let is_refused = response.status() == StatusCode::FORBIDDEN && !caller.may_have_hashes;
            served_if(response.status() == StatusCode::OK || is_refused, response)
        };
        let asked =
            Box::pin(search(&self.shared, Read::new(&[Route::Http], false, SAVE_TIMEOUT), ask));
        match timeout(SAVE_TIMEOUT, asked).await {
            Ok(Ok(response)) if response.status() == StatusCode::OK => Ok(response),
            Ok(Ok(_)) => {
                Err(CallError::Denied { denial: hashes_refused().into(), has_token: true })
            }
            Ok(Err(_)) | Err(_) => Err(CallError::LookupFailed(None)),
        }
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

/// Posts `body` to a learner, and returns the body of its answer.
pub(super) async fn post_to(
    shared: &Shared,
    attempt: Attempt,
    path: &str,
    body: &Bytes,
) -> Result<Bytes, Miss<String>> {
    let to = address_of(shared, attempt.learner)?;
    let http = shared.http.clone().reading(MESSAGE_BYTES_MAX);
    let reply = http.call(&to, path, post(body), attempt.timeout + GRACE).await?;
    if reply.status != StatusCode::OK {
        return Err(Miss::Declined(reason(&reply.body)));
    }
    Ok(reply.body)
}

pub(super) fn lookup_failed(Unanswered { error, last, .. }: Unanswered<String>) -> CallError {
    error.unwrap_or(CallError::LookupFailed(last))
}

/// Checks `change`. A transaction carries the `limits` only if it needs them, because learners of
/// older versions cannot read them.
fn within(limits: TxnLimits, change: Change) -> Result<Change, Refusal> {
    let Change::Txn(txn) = change else { return change.check().map(|()| change) };
    txn.check_within(limits)?;
    let is_large = limits.may_lift(Refusal::TooManyOperations) && txn.check().is_err();
    Ok(if is_large { Change::LargeTxn(limits, txn) } else { Change::Txn(txn) })
}

fn may_lift(limits: TxnLimits, error: Option<&CallError>) -> bool {
    matches!(error, Some(CallError::Refused(refusal)) if limits.may_lift(*refusal))
}

/// Encodes a request. The memory of its values is freed now, because the outcome may take long.
fn encoded(request: Change) -> Bytes {
    let bytes = request.to_bytes();
    drop(request);
    bytes
}

/// The caller's own request in one that this node has encoded.
fn unconfined(request: Bytes) -> Change {
    let change = Change::decode(request).expect("learners have read it");
    if let Change::Within(_, change) = change { *change } else { change }
}

/// The path of a learner's `route`, with the options of a read.
pub(super) fn path(route: &str, Read { is_linearizable, timeout, .. }: Read) -> String {
    let consistency = if is_linearizable { "linearizable" } else { "stale" };
    format!("{route}?consistency={consistency}&timeout_ms={}", timeout.as_millis())
}

/// Decodes what a learner has found, and at which revision.
pub(super) fn decoded(answer: Bytes) -> (Result<LookupResult, CallError>, Option<Revision>) {
    let found = LookupResult::decode(answer).map_err(|_| CallError::UnreadableAnswer);
    let revision = found.as_ref().ok().map(|found| found.revision);
    (found.and_then(unless_refused), revision)
}

fn unless_refused(found: LookupResult) -> Result<LookupResult, CallError> {
    if let LookupContent::Refused(refusal) = found.content {
        return Err(CallError::Refused(refusal));
    }
    Ok(found)
}

/// The reason that a learner gives in an error response.
pub(crate) fn reason(body: &[u8]) -> Option<String> {
    let body: serde_json::Value = serde_json::from_slice(body).ok()?;
    Some(body.get("detail").or_else(|| body.get("error"))?.as_str()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{Op, Put, Txn};

    #[test]
    fn an_encoded_request_does_not_hold_the_value() {
        let value = Bytes::from(vec![7; 100]);
        let put = Op::Put(Put::new("a", value.clone()));
        let encoded = encoded(Change::Txn(Txn::of(vec![put])));
        assert!(value.is_unique() && encoded.len() > value.len());
    }
}
