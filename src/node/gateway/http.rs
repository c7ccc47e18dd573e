//! Writes over HTTP: checks a request, hands it to the gateway and answers with its outcome.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{HeaderMap, HeaderName};
use hyper::{Request, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};
use tokio::sync::oneshot;

use super::get_responses::ResponseBody;
use super::reads::Unanswered;
use crate::config::Limits;
use crate::http::body::{is_ndjson, json as json_answer};
use crate::http::{Problem, Query, QuorumState};
use crate::node::gateway::{Call, GatewayHandle, TooManyInFlight, WriteReply};
use crate::node::serve::common::{Fields, missing_information, parse_object};
use crate::node::serve::sizes::{
    check_values, too_large_for_leader, too_many_values, value_too_large,
};
use crate::node::serve::{Answer, App, stopping};
use crate::paxos::gateway::WriteResult;
use crate::paxos::message::RejectReason;
use crate::paxos::state_machine::Outcome;
use crate::types::{Batch, CommandId, IdempotencyKey, Index, Operation, Role};

/// How long a caller should wait before it retries a request that was certainly not applied.
pub(in crate::node) const RETRY: Duration = Duration::from_secs(1);

/// The header with the idempotency key.
const KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The longest `Idempotency-Key`, in bytes.
const KEY_BYTES_MAX: usize = 255;

/// How many of the newest responses `/view-logs` shows.
const RECENT: usize = 10;

/// A write request.
#[derive(Debug, Clone)]
pub struct Write {
    /// The values, each exactly as the caller wrote it.
    pub values: Vec<Bytes>,
    /// The idempotency key: writes with the same key happen once.
    pub key: Option<IdempotencyKey>,
    /// Whether the caller waits for the outcome.
    pub wait: bool,
    pub(in crate::node) timeout_ms: Option<u64>,
    /// Whether the caller sent a list, `values`. Then the answer has a first and a last index.
    pub(in crate::node) is_list: bool,
}

#[derive(Deserialize)]
struct WriteBody<'a> {
    #[serde(borrow, default)]
    value: Option<&'a RawValue>,
    #[serde(borrow, default)]
    values: Option<Vec<&'a RawValue>>,
}

impl Write {
    /// Reads a write from a request and checks it against `limits`.
    ///
    /// # Errors
    /// 400 if the body, a header or an option is invalid, 413 over a limit.
    pub fn parse(
        limits: &Limits,
        body: &Bytes,
        headers: &HeaderMap,
        query: Query<'_>,
    ) -> Result<Self, Problem> {
        let fields: WriteBody<'_> = parse_object(body)?;
        let (given, is_list) = match (fields.value, fields.values) {
            (Some(_), Some(_)) => {
                return Err(Problem::bad_request("Both value and values")
                    .hint("send either `value` or `values`, not both"));
            }
            (Some(value), None) => (vec![value], false),
            (None, Some(values)) => (values, true),
            (None, None) => (Vec::new(), false),
        };
        if given.is_empty() || given.iter().any(|value| value.get() == "null") {
            return Err(Problem::bad_request("Value required")
                .hint("send {\"value\": …} with any JSON value but null"));
        }
        if given.len() > limits.request_values {
            return Err(too_many_values(limits, given.len()));
        }
        for value in &given {
            check_value(limits, value)?;
        }
        let key = key_of(headers)?.map(|key| IdempotencyKey::of(&key));
        let values = given.iter().map(|value| Bytes::copy_from_slice(value.get().as_bytes()));
        Ok(Self {
            values: values.collect(),
            key,
            wait: query.flag("wait", true)?,
            timeout_ms: query.parse("timeout_ms")?,
            is_list,
        })
    }
}

/// The text of the caller's `Idempotency-Key`. It may be a quoted string as in RFC 8941:
/// `"order-1"` is the same key as `order-1`.
pub(in crate::node) fn key_of(headers: &HeaderMap) -> Result<Option<Cow<'_, [u8]>>, Problem> {
    let Some(header) = headers.get(KEY) else { return Ok(None) };
    let wrong = |why: String| Problem::bad_request("Bad Idempotency-Key").detail(why);
    let key = match header.as_bytes() {
        [b'"', quoted @ ..] => Cow::Owned(unquoted(quoted).ok_or_else(|| {
            wrong("the key begins with a quote but is not a valid quoted string".to_owned())
                .hint("write \"order-1\" or order-1; in quotes, put \\ before each \" and \\")
        })?),
        plain => Cow::Borrowed(plain),
    };
    if (1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Ok(Some(key));
    }
    Err(wrong(format!("a key has 1 to {KEY_BYTES_MAX} bytes")))
}

/// The text of a quoted string. `quoted` is everything after the first quote.
fn unquoted(quoted: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = quoted.strip_suffix(b"\"")?.iter();
    let mut text = Vec::with_capacity(quoted.len());
    while let Some(&byte) = bytes.next() {
        text.push(match byte {
            b'"' => return None,
            b'\\' => *bytes.next().filter(|byte| matches!(byte, b'"' | b'\\'))?,
            plain => plain,
        });
    }
    Some(text)
}

/// Checks the length of one value.
pub(in crate::node) fn check_value(limits: &Limits, value: &RawValue) -> Result<(), Problem> {
    let bytes = value.get().len();
    if bytes <= limits.value_bytes {
        return Ok(());
    }
    Err(value_too_large(limits, bytes))
}

/// The values of a batch: one as it is, several as a list, `None` for a no-op.
pub(in crate::node) fn render_values(batch: &Batch) -> Option<Box<RawValue>> {
    let mut values: Vec<Box<RawValue>> = Vec::new();
    for command in batch.commands() {
        let Ok(command) = command else { break };
        if let Operation::Write { values: written, .. } = command.operation {
            values.extend(written.iter().filter_map(|it| serde_json::from_slice(it).ok()));
        }
    }
    if values.len() > 1 { to_raw_value(&values).ok() } else { values.pop() }
}

#[derive(Deserialize)]
struct NotifyBody<'a> {
    learner_id: Option<u64>,
    proposal_number: Option<u64>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    learned_at: Option<String>,
}

/// A write that the gateway has received. Its order among the other writes is fixed.
#[derive(Debug)]
pub(in crate::node) struct Submitted {
    reply: oneshot::Receiver<Result<WriteReply, TooManyInFlight>>,
    is_list: bool,
}

/// The answer to a write that did not fail.
#[derive(Serialize)]
#[serde(untagged)]
pub(in crate::node) enum Written {
    /// The write is under way, and its caller does not wait for it.
    Accepted(AcceptedBody),
    /// It is delivered.
    Delivered(WrittenBody),
}

/// The answer to a caller that does not wait.
#[derive(Serialize)]
pub(in crate::node) struct AcceptedBody {
    request_id: String,
    status: &'static str,
}

/// The answer to a delivered write.
#[derive(Serialize)]
pub(in crate::node) struct WrittenBody {
    status: &'static str,
    /// Of a repeated request whose value is deleted, this and the next two are unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    proposer_id: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    proposal_number: Option<u64>,
    request_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    slot: Option<u64>,
    index: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_index: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_index: Option<u64>,
}

/// A delivered value, as a learner describes it.
#[derive(Deserialize)]
struct ValueBody {
    slot: u64,
    proposal_number: u64,
    request_id: String,
}

impl App {
    pub(in crate::node) async fn client_state(&self) -> Option<Fields> {
        let status = self.gateway_status().await?;
        let responses = self.responses().await?;
        let newest = responses.len().saturating_sub(RECENT);
        let recent: Vec<_> = responses.iter().skip(newest).map(ResponseBody::of).collect();
        let directory = self.shared.peers.directory();
        let proposers = directory.borrow().with_role(Role::Proposer).count();
        let leader = status.gateway.leader.map(|ballot| ballot.proposer.node().get());
        let state = Fields::of(json!({
            "id": self.shared.me.id.get(),
            "role": Role::Client.as_str(),
            "proposers_count": proposers,
            "responses_count": status.responses,
            "known_nodes_count": self.known_nodes(),
            "current_leader": leader,
            "in_flight": status.gateway.in_flight,
        }));
        Some(state.with("recent_responses", &recent))
    }

    pub(in crate::node) async fn send(&self, mut request: Request<Incoming>) -> Answer {
        if is_ndjson(request.headers()) {
            return Box::pin(self.send_lines(request)).await.map_err(not_applied);
        }
        let body = self.json_body(&mut request).await.map_err(not_applied)?;
        let query = Query::of(request.uri());
        let write = Write::parse(&self.shared.config().limits, &body, request.headers(), query)
            .map_err(not_applied)?;
        // The values are copied. The body's memory is freed now, because the outcome may take long.
        drop(body);
        self.write(write, "value sent").await
    }

    /// Writes the values, and answers with `status` when they are delivered.
    pub(in crate::node) async fn write(&self, write: Write, status: &'static str) -> Answer {
        let submitted = self.submit(write).await?;
        Ok(match self.settled(submitted, status).await? {
            Written::Accepted(body) => json_answer(StatusCode::ACCEPTED, &body),
            Written::Delivered(body) => json_answer(StatusCode::OK, &body),
        })
    }

    /// Hands a write to the gateway, which keeps the order of these calls.
    pub(in crate::node) async fn submit(&self, write: Write) -> Result<Submitted, Problem> {
        let gateway = self.gateway()?;
        check_values(&self.shared.config(), &write.values)?;
        let timeout = self.timeout(write.timeout_ms);
        let Write { values, key, wait, is_list, .. } = write;
        let (reply, received) = oneshot::channel();
        if !gateway.tell(Call::Send { values, key, timeout, wait, reply }).await {
            return Err(stopping());
        }
        Ok(Submitted { reply: received, is_list })
    }

    /// How long the caller of a write waits: `timeout_ms`, or the configured time.
    pub(in crate::node) fn timeout(&self, timeout_ms: Option<u64>) -> Duration {
        let timeout = timeout_ms.unwrap_or(self.shared.config().client.timeout_ms);
        Duration::from_millis(timeout.clamp(1, 3_600_000))
    }

    /// Waits for the outcome of a write. `status` is the word for a delivered one.
    pub(in crate::node) async fn settled(
        &self,
        submitted: Submitted,
        status: &'static str,
    ) -> Result<Written, Problem> {
        let Submitted { reply, is_list } = submitted;
        // The channel closes without a reply only if the gateway did not take the write. It answers
        // every write that it took, at the latest when it stops.
        let WriteReply { id, answer } = reply.await.map_err(|_| stopping())?.map_err(|full| {
            Problem::too_many_requests("Too many requests in flight", RETRY)
                .detail(full.to_string())
        })?;
        let Some(answered) = answer else {
            let body = AcceptedBody { request_id: id.to_string(), status: "accepted" };
            return Ok(Written::Accepted(body));
        };
        self.written(id, answered, status, is_list).await.map(Written::Delivered)
    }

    async fn written(
        &self,
        id: CommandId,
        answered: WriteResult,
        status: &'static str,
        is_list: bool,
    ) -> Result<WrittenBody, Problem> {
        let WriteResult { outcome, chosen, reason, .. } = answered;
        let Some((first, last)) = outcome.indices() else {
            return Err(self.not_written(id, outcome, reason));
        };
        let (slot, number, request) = if let Some((slot, ballot)) = chosen {
            (Some(slot.get()), Some(ballot.proposal_number()), id.to_string())
        } else if let Some(value) = Box::pin(self.value_at(first)).await? {
            (Some(value.slot), Some(value.proposal_number), value.request_id)
        } else {
            (None, None, id.to_string())
        };
        Ok(WrittenBody {
            status,
            proposer_id: number.map(|number| number % 100),
            proposal_number: number,
            request_id: request,
            slot,
            index: first.get(),
            first_index: is_list.then(|| first.get()),
            last_index: is_list.then(|| last.get()),
        })
    }

    /// The error for a command that was not applied, or whose outcome is unknown.
    pub(super) fn not_written(
        &self,
        id: CommandId,
        outcome: Outcome,
        reason: Option<RejectReason>,
    ) -> Problem {
        match outcome {
            Outcome::KeyReused => Problem::unprocessable("Idempotency-Key used with another value")
                .outcome(outcome)
                .request_id(id.to_string())
                .hint("a key always stands for the same request: use a new key for a new value"),
            Outcome::NotApplied => self.not_applied(id, reason),
            Outcome::Opened
            | Outcome::Applied { .. }
            | Outcome::Repeated { .. }
            | Outcome::Keys { .. }
            | Outcome::KeysRefused(_)
            | Outcome::Refused
            | Outcome::TargetApplied { .. }
            | Outcome::TargetKeys { .. }
            | Outcome::TargetNotApplied
            | Outcome::TargetForgotten
            | Outcome::Pending
            | Outcome::Unknown
            | Outcome::Forgotten => self.unknown(id, reason),
        }
    }

    /// The details of the value at `index`, from a learner. `None` if the value is deleted.
    async fn value_at(&self, index: Index) -> Result<Option<ValueBody>, Problem> {
        let path = format!("/values/{index}");
        let asked = self.ask_learners(
            None,
            |http, _, address| {
                let path = path.clone();
                async move { http.get(&address, &path, RETRY * 3).await }
            },
            |reply| reply.status == StatusCode::OK,
        );
        match asked.await {
            Ok(reply) => {
                if let Ok(value) = serde_json::from_slice(&reply.body) {
                    return Ok(Some(value));
                }
            }
            Err(Unanswered { last: Some(reply), .. }) if reply.status == StatusCode::GONE => {
                return Ok(None);
            }
            Err(_) => {}
        }
        Err(Problem::gateway_timeout("No learner available")
            .detail(format!("the first request under this key was applied at index {index}"))
            .hint("retry with the same Idempotency-Key"))
    }

    /// The error for a command that was certainly not applied.
    fn not_applied(&self, id: CommandId, reason: Option<RejectReason>) -> Problem {
        let problem = match reason {
            Some(RejectReason::Busy) => {
                Problem::too_many_requests("The leader's queue is full", RETRY)
            }
            Some(RejectReason::OldPrograms) => {
                Problem::unavailable("Not all nodes know keys yet", RETRY)
                    .detail("some nodes run an older version of paxosd")
                    .hint("upgrade all nodes, and check cluster.format_max")
            }
            Some(RejectReason::JournalFull { lagging }) => {
                let names: Vec<String> =
                    lagging.iter().map(|learner| self.name_of(learner.node())).collect();
                Problem::unavailable("The acceptors' journals are full", RETRY)
                    .detail(format!("they wait for learners to catch up: {}", names.join(", ")))
                    .hint("start these learners; the journals then shrink by themselves")
            }
            Some(RejectReason::NoQuorum { need, have, missing }) => {
                let missing = missing.iter().map(|id| self.name_of(id.node())).collect();
                Problem::unavailable("No quorum of acceptors", RETRY)
                    .detail("too few acceptors can be reached to choose a value")
                    .quorum(QuorumState { need, have, missing })
                    .hint("start the missing acceptors; writes then continue by themselves")
            }
            Some(RejectReason::NotLeader { leader }) => Problem::unavailable("No leader", RETRY)
                .leader(leader.map(|leader| u64::from(leader.node().get())))
                .detail("there was no leader in time; an election may be in progress"),
            Some(RejectReason::TooLarge) => too_large_for_leader(&self.shared.config()),
            None => Problem::unavailable("No proposer available", RETRY)
                .leader(None)
                .detail("no proposer could be reached")
                .hint("start a proposer, or check the network to it"),
        };
        problem.outcome(Outcome::NotApplied).request_id(id.to_string())
    }

    fn unknown(&self, id: CommandId, reason: Option<RejectReason>) -> Problem {
        let mut problem = Problem::gateway_timeout("The outcome is unknown")
            .detail("the timeout passed, but an attempt may have reached an acceptor")
            .request_id(id.to_string())
            .hint(format!("GET /requests/{id} gives the outcome once a quorum answers again"));
        if let Some(RejectReason::NoQuorum { need, have, missing }) = reason {
            let missing = missing.iter().map(|id| self.name_of(id.node())).collect();
            problem = problem.quorum(QuorumState { need, have, missing });
        }
        problem
    }

    /// For old callers: it checks the fields and does nothing else. Learners notify gateways over
    /// links.
    pub(in crate::node) async fn notify(&self, request: &mut Request<Incoming>) -> Answer {
        let body = self.json_body(request).await?;
        let fields: NotifyBody<'_> = parse_object(&body)?;
        fields.learner_id.ok_or_else(|| missing_information("learner_id"))?;
        fields.proposal_number.ok_or_else(|| missing_information("proposal_number"))?;
        fields.value.ok_or_else(|| missing_information("value"))?;
        fields.learned_at.ok_or_else(|| missing_information("learned_at"))?;
        Ok(json_answer(StatusCode::OK, &json!({ "status": "acknowledged" })))
    }

    pub(in crate::node) fn gateway(&self) -> Result<&GatewayHandle, Problem> {
        self.roles.gateway.as_ref().ok_or_else(stopping)
    }
}

/// Marks the error of a write that was refused before it was sent: certainly not applied.
pub(in crate::node) fn not_applied(problem: Problem) -> Problem {
    problem.outcome(Outcome::NotApplied)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_the_same_with_quotes_and_without() {
        let read = |key: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("idempotency-key", key.parse().unwrap());
            let key = key_of(&headers).map(|key| String::from_utf8(key.unwrap().into()).unwrap());
            key.map_err(|problem| problem.status().as_u16())
        };
        for (written, key) in [
            ("order-1", "order-1"),
            (r#""order-1""#, "order-1"),
            (r#""a \"b\" \\ c""#, r#"a "b" \ c"#),
            (r#"a "b" \ c"#, r#"a "b" \ c"#),
            ("\"größer\"", "größer"),
        ] {
            assert_eq!(read(written).unwrap(), key, "{written}");
        }
        for written in [r#"""#, r#""a"#, r#""a"b""#, r#""a\""#, r#""a\b""#, r#""a";b"#, r#""""#] {
            assert_eq!(read(written), Err(400), "{written}");
        }
        let longest = "x".repeat(KEY_BYTES_MAX);
        assert_eq!(read(&format!("\"{longest}\"")).unwrap(), longest);
        assert_eq!(read(&format!("{longest}x")), Err(400));
    }
}
