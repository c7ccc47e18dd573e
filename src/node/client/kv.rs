//! Sends changes of keys to the leader, and reads of keys to a learner. Both APIs for keys are
//! built on this.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use tokio::time::timeout;

use super::learners::{GRACE, Unanswered, UseHttp, post};
use super::messages::STREAM;
use super::sizes::{check_change, check_lookup};
use super::{CallError, Feed, LearnerClient, Rejection};
use crate::http::{Body, Reply};
use crate::kv::{
    Answer, Content, KeyRange, Lookup, LookupContent, LookupResult, Range, Refusal,
    Request as Change,
};
use crate::node::Shared;
use crate::node::gateway::{Call, GatewayHandle, WriteReply};
use crate::paxos::state_machine::Outcome;
use crate::types::{LearnerId, Revision};

/// How long a learner may take to begin a file of its keys. It reads all of them first.
const SAVE_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest message of a learner: 64 MiB of keys and values, and their encoding.
pub(super) const MESSAGE_BYTES_MAX: usize = 96 << 20;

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

    /// Sends `change` through the log, and waits until it is applied.
    ///
    /// # Errors
    /// When it was refused or not applied, or its outcome is unknown after `timeout`.
    pub async fn change(&self, change: Change, timeout: Duration) -> Result<Changed, CallError> {
        let is_confined = matches!(change, Change::Within(..));
        let request = encoded(change)?;
        check_change(&self.shared.config(), &request)?;
        let asked =
            self.gateway.ask(|reply| Call::Keys { request: request.clone(), timeout, reply });
        let WriteReply { id, answer } = asked.await.ok_or(CallError::Stopping)??;
        let result = answer.ok_or(CallError::Stopping)?;
        if is_confined && result.outcome == Outcome::KeysRefused(Refusal::Malformed) {
            return Err(CallError::NotApplied { id, why: Rejection::NoPrefixes });
        }
        if let Outcome::KeysRefused(refusal) = result.outcome {
            return Err(CallError::Refused(refusal));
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
        Ok(Changed { answer, before, after })
    }

    /// Asks a learner about the keys. A linearizable answer contains every change that was
    /// confirmed before.
    ///
    /// # Errors
    /// When the store refuses the lookup, or no learner answers within `timeout`.
    pub async fn look_up(
        &self,
        lookup: &Lookup,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<LookupResult, CallError> {
        let found = self.find(lookup, is_linearizable, timeout).await;
        found.inspect(|found| self.feed.on_answer(found.revision))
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
        let first = KeyRange::One(Bytes::from_static(&[0]));
        let count = Lookup::Range(Range { content: Content::Count, ..Range::of(first) });
        let found = self.look_up(&count, is_linearizable, timeout).await?;
        Ok(if is_linearizable { found.revision } else { self.feed.answered() })
    }

    async fn find(
        &self,
        lookup: &Lookup,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<LookupResult, CallError> {
        let body = lookup.to_bytes();
        check_lookup(&self.shared.config(), &body)?;
        let use_http = match self
            .learners
            .look_up_over_link(lookup, body.clone(), is_linearizable, timeout)
            .await
        {
            Ok((_, found)) => return decoded(found),
            Err(use_http) => use_http,
        };
        let long = async {
            match self.learners.local_store(use_http, is_linearizable, timeout).await {
                Ok((learner, store)) => {
                    let lookup = lookup.clone();
                    unless_refused(
                        learner.read_blocking(timeout, move || store.look_up(&lookup)).await?,
                    )
                }
                Err(UseHttp { slow }) => {
                    self.look_up_over_http(body, slow, is_linearizable, timeout).await
                }
            }
        };
        // In a box, so that short lookups need not carry its memory.
        Box::pin(long).await
    }

    /// The keys as a file that etcd can restore, with every change that was confirmed before.
    ///
    /// # Errors
    /// When no learner begins the file in time.
    pub async fn saved_keys(&self) -> Result<Response<Body>, CallError> {
        let asked = self.learners.ask(
            None,
            |http, _, address| async move {
                http.proxy(&address, "/saved-keys", post(&Bytes::new()), STREAM).await
            },
            |response: &Response<Body>| response.status() == StatusCode::OK,
        );
        match timeout(SAVE_TIMEOUT, asked).await {
            Ok(Ok(response)) => Ok(response),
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
        let reply = self.post_to_learners(None, &path, request, timeout).await.ok()?;
        Answer::decode(reply.body).ok()
    }

    pub(super) async fn look_up_over_http(
        &self,
        body: Bytes,
        slow: Option<LearnerId>,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<LookupResult, CallError> {
        let path = path("/keys", is_linearizable, timeout);
        let asked = self.post_to_learners(slow, &path, body, timeout);
        let asked = self.learners.unless_without_quorum(is_linearizable, timeout, asked);
        match asked.await? {
            Ok(reply) => decoded(reply.body),
            Err(Unanswered { last, .. }) => {
                Err(CallError::LookupFailed(last.and_then(|it| reason(&it.body))))
            }
        }
    }

    /// Posts `body` to one learner after the other, until one answers with 200.
    async fn post_to_learners(
        &self,
        slow: Option<LearnerId>,
        path: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Reply, Unanswered<Reply>> {
        let asked = self.learners.ask(
            slow,
            |http, _, address| {
                let (path, request) = (path.to_owned(), post(&body));
                async move {
                    http.reading(MESSAGE_BYTES_MAX)
                        .call(&address, &path, request, timeout + GRACE)
                        .await
                }
            },
            |reply: &Reply| reply.status == StatusCode::OK,
        );
        asked.await
    }
}

/// Checks and encodes a request. The memory of its values is freed now, because the outcome may
/// take long.
fn encoded(request: Change) -> Result<Bytes, CallError> {
    request.check().map_err(CallError::Refused)?;
    let bytes = request.to_bytes();
    drop(request);
    Ok(bytes)
}

/// The path of a learner's `route`, with the options of a read.
pub(super) fn path(route: &str, is_linearizable: bool, timeout: Duration) -> String {
    let consistency = if is_linearizable { "linearizable" } else { "stale" };
    format!("{route}?consistency={consistency}&timeout_ms={}", timeout.as_millis())
}

/// Decodes what a learner has found.
pub(super) fn decoded(answer: Bytes) -> Result<LookupResult, CallError> {
    unless_refused(LookupResult::decode(answer).map_err(|_| CallError::UnreadableAnswer)?)
}

fn unless_refused(found: LookupResult) -> Result<LookupResult, CallError> {
    if let LookupContent::Refused(refusal) = found.content {
        return Err(CallError::Refused(refusal));
    }
    Ok(found)
}

/// The reason that a learner gives in an error response.
pub(super) fn reason(body: &[u8]) -> Option<String> {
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
        let encoded = encoded(Change::Txn(Txn::of(vec![put]))).unwrap();
        assert!(value.is_unique() && encoded.len() > value.len());
    }
}
