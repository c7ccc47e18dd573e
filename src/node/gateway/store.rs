//! Sends writes of keys to the leader, and reads of keys to a learner.
//! All interfaces for keys are built on this.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Method, Request, Response, StatusCode};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Call;
use super::http::RETRY;
use super::reads::Unanswered;
use super::watching::STREAM;
use crate::http::{Body, Problem, Reply};
use crate::kv::{Answer, Lookup, LookupContent, LookupResult, Refusal, Request as Change};
use crate::node::gateway::WriteReply;
use crate::node::serve::keys::refused;
use crate::node::serve::sizes::{check_change, check_lookup};
use crate::node::serve::{App, stopping};
use crate::paxos::state_machine::Outcome;
use crate::types::{LearnerId, Revision};

/// How long a learner may take until it sends its keys. It reads all of them before.
const SAVED_WITHIN: Duration = Duration::from_secs(60);

/// The longest message of a learner: 64 MiB of keys and values, and what stands around them.
pub(super) const MESSAGE_BYTES_MAX: usize = 96 << 20;

/// Why something could not be done with the keys.
#[derive(Debug)]
pub(in crate::node) enum KeysError {
    /// The store refuses it. Nothing was changed.
    Refused(Refusal),
    /// The cluster did not answer in time, or the node is too busy.
    Failed(Problem),
}

/// A change that was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) struct Changed {
    /// The answer. Absent if it was lost: then the change was applied, but nobody knows more.
    pub(in crate::node) answer: Option<Answer>,
    /// The revision before it.
    pub(in crate::node) before: Revision,
    /// The revision after it. The same as before if it changed no key.
    pub(in crate::node) after: Revision,
}

impl From<KeysError> for Problem {
    fn from(error: KeysError) -> Self {
        match error {
            KeysError::Refused(refusal) => refused(refusal),
            KeysError::Failed(problem) => problem,
        }
    }
}

impl App {
    /// Sends `change` through the log, and waits until it is applied.
    pub(in crate::node) async fn change_keys(
        &self,
        change: Change,
        timeout: Duration,
    ) -> Result<Changed, KeysError> {
        let request = encoded(change)?;
        check_change(&self.shared.config(), &request).map_err(KeysError::Failed)?;
        let (reply, received) = oneshot::channel();
        let call = Call::Keys { request: request.clone(), timeout, reply };
        let stopping = || KeysError::Failed(stopping());
        if !self.gateway().map_err(KeysError::Failed)?.tell(call).await {
            return Err(stopping());
        }
        let WriteReply { id, answer } =
            received.await.map_err(|_| stopping())?.map_err(|full| {
                let problem = Problem::too_many_requests("Too many requests in flight", RETRY);
                KeysError::Failed(problem.detail(full.to_string()))
            })?;
        let answer = answer.ok_or_else(stopping)?;
        if let Outcome::KeysRefused(refusal) = answer.outcome {
            return Err(KeysError::Refused(refusal));
        }
        let Outcome::Keys { before, after } = answer.outcome else {
            return Err(KeysError::Failed(self.not_written(id, answer.outcome, answer.reason)));
        };
        let answer = match Answer::decode(answer.keys) {
            Ok(answer) => Some(answer),
            // In a box, so that other writes need not carry its memory.
            Err(_) => Box::pin(self.fetch_answer(request, before, timeout)).await,
        };
        Ok(Changed { answer, before, after })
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

    /// Asks a learner about the keys. The answer contains every change that was answered before,
    /// unless the caller takes less.
    pub(in crate::node) async fn look_up(
        &self,
        lookup: &Lookup,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<LookupResult, KeysError> {
        let body = lookup.to_bytes();
        check_lookup(&self.shared.config(), &body).map_err(KeysError::Failed)?;
        let mut slow = None;
        if lookup.is_quick() {
            match self.look_up_over_link(body.clone(), is_linearizable, timeout).await {
                Ok((_, found)) => return readable(found),
                Err(learner) => slow = learner,
            }
        }
        // In a box, so that short lookups need not carry its memory.
        Box::pin(self.look_up_over_http(body, slow, is_linearizable, timeout)).await
    }

    async fn look_up_over_http(
        &self,
        body: Bytes,
        slow: Option<LearnerId>,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<LookupResult, KeysError> {
        let consistency = if is_linearizable { "linearizable" } else { "stale" };
        let path = format!("/keys?consistency={consistency}&timeout_ms={}", timeout.as_millis());
        let asked = self.post_to_learners(slow, &path, body, timeout);
        let asked = self.unless_without_quorum(is_linearizable, timeout, asked);
        match asked.await.map_err(KeysError::Failed)? {
            Ok(reply) => readable(reply.body),
            Err(Unanswered { last, .. }) => Err(KeysError::Failed(unanswered(last))),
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
        let asked = self.ask_learners(
            slow,
            |http, _, address| {
                let (path, request) = (path.to_owned(), post(&body));
                async move {
                    http.reading(MESSAGE_BYTES_MAX)
                        .call(&address, &path, request, timeout + RETRY)
                        .await
                }
            },
            |reply: &Reply| reply.status == StatusCode::OK,
        );
        asked.await
    }

    /// The keys as a file that etcd can restore, with every change that was answered before.
    pub(in crate::node) async fn saved_keys(&self) -> Result<Response<Body>, KeysError> {
        let asked = self.ask_learners(
            None,
            |http, _, address| async move {
                http.proxy(&address, "/saved-keys", post(&Bytes::new()), STREAM).await
            },
            |response: &Response<Body>| response.status() == StatusCode::OK,
        );
        match timeout(SAVED_WITHIN, asked).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(_)) | Err(_) => Err(KeysError::Failed(unanswered(None))),
        }
    }
}

pub(super) fn post(body: &Bytes) -> Request<Full<Bytes>> {
    let mut request = Request::new(Full::new(body.clone()));
    *request.method_mut() = Method::POST;
    request
}

/// Checks and encodes a request. The memory of its values is freed now, because the outcome may
/// take long.
fn encoded(request: Change) -> Result<Bytes, KeysError> {
    request.check().map_err(KeysError::Refused)?;
    let bytes = request.to_bytes();
    drop(request);
    Ok(bytes)
}

/// What a learner has found.
fn readable(answer: Bytes) -> Result<LookupResult, KeysError> {
    let found = LookupResult::decode(answer).map_err(|_| KeysError::Failed(unclear()))?;
    if let LookupContent::Refused(refusal) = found.content {
        return Err(KeysError::Refused(refusal));
    }
    Ok(found)
}

fn unclear() -> Problem {
    Problem::unavailable("A learner's answer cannot be read", RETRY)
        .hint("run the same version of paxosd on all nodes")
}

/// The error when no learner has answered. The last one may have said why.
fn unanswered(last: Option<Reply>) -> Problem {
    let why = last.and_then(|reply| {
        let body: serde_json::Value = serde_json::from_slice(&reply.body).ok()?;
        Some(body.get("detail").or_else(|| body.get("error"))?.as_str()?.to_owned())
    });
    Problem::unavailable("No learner could answer", RETRY)
        .detail(why.unwrap_or_else(|| "no learner answered".to_owned()))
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
