//! Errors over HTTP: RFC 9457 problem documents, with the field `error` that older callers read.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{
    ACCEPT_ENCODING, ALLOW, CONNECTION, CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER, UPGRADE,
    WWW_AUTHENTICATE,
};
use hyper::{Method, Response, StatusCode};
use paxosd_core::paxos::state_machine::Outcome;
use serde::{Serialize, Serializer};
use serde_json::Value;

use super::body::{Body, json_bytes};

/// The media type of an error response (RFC 9457).
pub const PROBLEM_JSON: HeaderValue = HeaderValue::from_static("application/problem+json");

/// How many acceptors a quorum needs, and how many have replied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct QuorumState {
    /// The number of replies that a quorum needs.
    pub need: usize,
    /// The number of replies received.
    pub have: usize,
    /// The names of the nodes that did not reply.
    pub missing: Vec<String>,
}

/// The value of the `leader` field of a problem.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(untagged)]
enum Leader {
    Node(u64),
    /// There is no known leader. Serialized as `null`.
    Absent,
}

/// An error, as an `application/problem+json` document.
///
/// Each constructor is one row of the table of errors in the documentation. Methods that return
/// `Self` add details.
#[derive(Debug, Clone)]
pub struct Problem(Box<ProblemDocument>);

/// The JSON form of a [`Problem`], and the headers of its response.
#[derive(Debug, Clone, Serialize)]
struct ProblemDocument {
    /// Always `false`. It matches the `ok` field of successful responses, which is `true`.
    ok: bool,
    r#type: String,
    /// A summary that is the same for every problem of this type.
    title: &'static str,
    #[serde(serialize_with = "serialize_status_as_number")]
    status: StatusCode,
    /// A sentence that describes this particular failure.
    detail: String,
    /// A short text that programs may compare.
    error: String,
    /// Whether the request was applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<&'static str>,
    /// The current leader. The field is omitted if the error is not about leadership.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<Leader>,
    /// How many replies a quorum needed, and which nodes did not reply.
    #[serde(skip_serializing_if = "Option::is_none")]
    quorum: Option<QuorumState>,
    /// Tells the caller how to fix the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    request_id: Option<String>,
    /// Additional JSON fields, which RFC 9457 calls extension members.
    #[serde(flatten)]
    members: BTreeMap<&'static str, Value>,
    #[serde(skip)]
    retry_after: Option<Duration>,
    /// Additional headers of the response.
    #[serde(skip)]
    headers: HeaderMap,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn serialize_status_as_number<S: Serializer>(
    status: &StatusCode,
    to: S,
) -> Result<S::Ok, S::Error> {
    to.serialize_u16(status.as_u16())
}

impl Problem {
    /// Creates a problem of the type `urn:paxosd:problem:<kind>`. `title` is the same for every
    /// problem of that kind. `error` is a short text that programs may compare. It also serves as
    /// the detail, unless [`Problem::detail`] replaces that.
    #[must_use]
    pub fn new(
        status: StatusCode,
        kind: &str,
        title: &'static str,
        error: impl Into<String>,
    ) -> Self {
        let error = error.into();
        Self(Box::new(ProblemDocument {
            ok: false,
            r#type: format!("urn:paxosd:problem:{kind}"),
            title,
            status,
            detail: error.clone(),
            error,
            outcome: None,
            leader: None,
            quorum: None,
            hint: None,
            request_id: None,
            members: BTreeMap::new(),
            retry_after: None,
            headers: HeaderMap::new(),
        }))
    }

    /// 400: the request is not valid, for example `Value required`.
    #[must_use]
    pub fn bad_request(error: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad-request", "Bad request", error)
    }

    /// 401: the caller must authenticate. Browsers then prompt for a name and a password.
    #[must_use]
    pub fn unauthorized(error: impl Into<String>) -> Self {
        let mut problem =
            Self::new(StatusCode::UNAUTHORIZED, "unauthorized", "Unauthorized", error)
                .outcome(Outcome::NotApplied)
                .hint("set PAXOSD_TOKEN to a valid token, or send `Authorization: Bearer TOKEN`");
        for scheme in ["Bearer realm=\"paxosd\"", "Basic realm=\"paxosd\", charset=\"UTF-8\""] {
            let scheme = HeaderValue::from_static(scheme);
            problem.0.headers.append(WWW_AUTHENTICATE, scheme);
        }
        problem
    }

    /// 403: the call is disabled, not permitted, or not possible on this node.
    #[must_use]
    pub fn forbidden(error: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", "Forbidden", error)
    }

    /// 404: there is nothing at `what`.
    #[must_use]
    pub fn not_found(what: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not-found", "Not found", "Not found")
            .detail(format!("there is nothing at {what}"))
    }

    /// 405: `path` does not support `method`. The `Allow` header lists the supported methods.
    #[must_use]
    pub fn method_not_allowed(method: &Method, path: &str, allow: HeaderValue) -> Self {
        let allowed = String::from_utf8_lossy(allow.as_bytes()).into_owned();
        let mut problem = Self::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "method-not-allowed",
            "Method not allowed",
            "Method not allowed",
        )
        .detail(format!("{path} does not take {method}"))
        .hint(format!("use {allowed}"));
        problem.0.headers.insert(ALLOW, allow);
        problem
    }

    /// 408: the body did not arrive in time.
    #[must_use]
    pub fn request_timeout(after: Duration) -> Self {
        Self::new(
            StatusCode::REQUEST_TIMEOUT,
            "request-timeout",
            "Request timeout",
            "Request timeout",
        )
        .detail(format!("the body did not arrive within {} ms", after.as_millis()))
        .outcome(Outcome::NotApplied)
    }

    /// 409: the request conflicts with the state or identity of this node or its cluster.
    #[must_use]
    pub fn conflict(error: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "conflict", "Conflict", error)
    }

    /// 410: the resource existed, but has been deleted.
    #[must_use]
    pub fn gone(error: impl Into<String>) -> Self {
        Self::new(StatusCode::GONE, "gone", "Gone", error)
    }

    /// 413: the body exceeds `bytes_max` bytes. `limit` is the name of that setting, and `size` is
    /// the body's length, if it is known.
    #[must_use]
    pub fn payload_too_large(limit: &'static str, bytes_max: u64, size: Option<u64>) -> Self {
        let detail = match size {
            Some(size) => {
                format!("the body has {size} bytes; {limit} allows {bytes_max}")
            }
            None => format!("the body has more than the {bytes_max} bytes that {limit} allows"),
        };
        let problem = Self::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "payload-too-large",
            "Payload too large",
            "Payload too large",
        )
        .detail(detail)
        .outcome(Outcome::NotApplied)
        .member("limit", limit)
        .member("limit_bytes", bytes_max);
        match size {
            Some(size) => problem.member("size_bytes", size),
            None => problem,
        }
    }

    /// 415: the body is not declared as JSON.
    #[must_use]
    pub fn unsupported_media_type(found: &str) -> Self {
        Self::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "unsupported-media-type",
            "Unsupported media type",
            "Unsupported media type",
        )
        .detail(format!("the body is {found}; this path takes application/json"))
        .hint("with curl, add -H 'Content-Type: application/json'")
    }

    /// 415: the body is compressed, or encoded in another way.
    #[must_use]
    pub fn unsupported_coding(found: &str) -> Self {
        let mut problem = Self::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "unsupported-media-type",
            "Unsupported media type",
            "Unsupported content coding",
        )
        .detail(format!("the body has Content-Encoding: {found}, which this node does not support"))
        .hint("send the body as it is, without Content-Encoding");
        let identity = HeaderValue::from_static("identity");
        problem.0.headers.insert(ACCEPT_ENCODING, identity);
        problem
    }

    /// 422: the request is well formed but cannot be carried out, for example because its
    /// idempotency key was used with another value.
    #[must_use]
    pub fn unprocessable(error: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "unprocessable", "Unprocessable", error)
    }

    /// 426: this path accepts only the protocol that is named in `Upgrade`.
    #[must_use]
    pub fn upgrade_required(upgrade: HeaderValue) -> Self {
        let name = String::from_utf8_lossy(upgrade.as_bytes()).into_owned();
        let mut problem = Self::new(
            StatusCode::UPGRADE_REQUIRED,
            "upgrade-required",
            "Upgrade required",
            "Upgrade required",
        )
        .detail(format!("this path is for other nodes, which send Upgrade: {name}"));
        problem.0.headers.insert(UPGRADE, upgrade);
        problem.0.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
        problem
    }

    /// 429: a queue is full. The request was certainly not applied.
    #[must_use]
    pub fn too_many_requests(error: impl Into<String>, retry_after: Duration) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "overloaded", "Too many requests", error)
            .outcome(Outcome::NotApplied)
            .retry_after(retry_after)
    }

    /// 503: the request could not be started. It was certainly not applied.
    #[must_use]
    pub fn unavailable(error: impl Into<String>, retry_after: Duration) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", "Service unavailable", error)
            .outcome(Outcome::NotApplied)
            .retry_after(retry_after)
    }

    /// 504: the timeout expired. The request may have been applied.
    #[must_use]
    pub fn gateway_timeout(error: impl Into<String>) -> Self {
        Self::new(StatusCode::GATEWAY_TIMEOUT, "timeout", "Deadline passed", error)
            .outcome(Outcome::Unknown)
    }

    /// Sets `detail`, a sentence that describes this particular failure.
    #[must_use]
    pub fn detail(mut self, detail: impl Into<String>) -> Self {
        self.0.detail = detail.into();
        self
    }

    /// Sets `outcome`, which tells the caller whether the request was applied.
    #[must_use]
    pub fn outcome(mut self, outcome: Outcome) -> Self {
        self.0.outcome = Some(outcome.state());
        self
    }

    /// Sets `leader` to the leader's node id. `None` is serialized as `null`.
    #[must_use]
    pub fn leader(mut self, leader: Option<u64>) -> Self {
        self.0.leader = Some(leader.map_or(Leader::Absent, Leader::Node));
        self
    }

    /// Sets `quorum`, which reports how many replies were needed and which nodes are missing.
    #[must_use]
    pub fn quorum(mut self, quorum: QuorumState) -> Self {
        self.0.quorum = Some(quorum);
        self
    }

    /// Sets `hint`, which tells the caller how to fix the problem.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.0.hint = Some(hint.into());
        self
    }

    /// Adds the id of the request, so that the caller can ask for its outcome.
    #[must_use]
    pub fn request_id(mut self, id: impl Into<String>) -> Self {
        self.0.request_id = Some(id.into());
        self
    }

    /// Sets `Retry-After`, in whole seconds, rounded up, at least one.
    #[must_use]
    pub fn retry_after(mut self, after: Duration) -> Self {
        self.0.retry_after = Some(after);
        self
    }

    /// Adds an extension field, such as `current_leader`. `name` must not be one of the standard
    /// fields.
    #[must_use]
    pub fn member(mut self, name: &'static str, value: impl Into<Value>) -> Self {
        self.0.members.insert(name, value.into());
        self
    }

    /// Returns the field of the request body that was refused, if the problem names one.
    #[must_use]
    pub fn field(&self) -> Option<&str> {
        self.0.members.get("field")?.as_str()
    }

    /// Returns the explanation of this occurrence of the problem.
    #[must_use]
    pub fn explanation(&self) -> &str {
        &self.0.detail
    }

    /// Returns the HTTP status.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        self.0.status
    }

    /// Returns the `error` field, a short text that programs may compare.
    #[must_use]
    pub fn error(&self) -> &str {
        &self.0.error
    }

    /// Serializes the document as compact JSON.
    ///
    /// # Panics
    /// Never: everything in a document has a JSON form.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        Bytes::from(serde_json::to_vec(&self.0).expect("a problem holds only strings and numbers"))
    }

    /// Converts the problem into an HTTP response.
    #[must_use]
    pub fn into_response(self) -> Response<Body> {
        let mut response = json_bytes(self.0.status, self.to_json());
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, PROBLEM_JSON);
        if let Some(after) = self.0.retry_after {
            let seconds = after.as_secs() + u64::from(after.subsec_nanos() > 0);
            headers.insert(RETRY_AFTER, HeaderValue::from(seconds.max(1)));
        }
        headers.extend(self.0.headers);
        response
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0.status.as_u16(), self.0.detail)
    }
}

impl std::error::Error for Problem {}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(problem: &Problem) -> String {
        String::from_utf8(problem.to_json().to_vec()).unwrap()
    }

    #[test]
    fn a_problem_has_the_error_field_for_older_callers() {
        assert_eq!(
            json(&Problem::bad_request("Value required")),
            concat!(
                r#"{"ok":false,"type":"urn:paxosd:problem:bad-request","title":"Bad request","#,
                r#""status":400,"detail":"Value required","error":"Value required"}"#
            )
        );
    }

    #[test]
    fn a_lost_quorum_names_the_missing_nodes_and_when_to_retry() {
        let problem = Problem::unavailable("No quorum", Duration::from_millis(1200))
            .detail("2 of 3 acceptors do not answer")
            .leader(None)
            .quorum(QuorumState {
                need: 2,
                have: 1,
                missing: vec!["acceptor2".into(), "acceptor3".into()],
            })
            .hint("start an acceptor")
            .request_id("7-1");
        assert_eq!(
            json(&problem),
            concat!(
                r#"{"ok":false,"type":"urn:paxosd:problem:unavailable","title":"Service unavailable","#,
                r#""status":503,"detail":"2 of 3 acceptors do not answer","error":"No quorum","#,
                r#""outcome":"not_applied","leader":null,"#,
                r#""quorum":{"need":2,"have":1,"missing":["acceptor2","acceptor3"]},"#,
                r#""hint":"start an acceptor","request_id":"7-1"}"#
            )
        );
        let response = problem.into_response();
        assert_eq!(response.status(), 503);
        assert_eq!(response.headers()[RETRY_AFTER], "2");
        assert_eq!(response.headers()[CONTENT_TYPE], "application/problem+json");
    }

    #[test]
    fn a_further_field_is_added_to_the_usual_ones() {
        let problem = Problem::forbidden("Not the leader").member("current_leader", Value::Null);
        assert_eq!(
            json(&problem),
            concat!(
                r#"{"ok":false,"type":"urn:paxosd:problem:forbidden","title":"Forbidden","#,
                r#""status":403,"detail":"Not the leader","error":"Not the leader","#,
                r#""current_leader":null}"#
            )
        );
    }

    #[test]
    fn a_deadline_leaves_the_outcome_unknown() {
        let problem = Problem::gateway_timeout("Timed out").leader(Some(2)).request_id("7-2");
        assert_eq!(
            json(&problem),
            concat!(
                r#"{"ok":false,"type":"urn:paxosd:problem:timeout","title":"Deadline passed","#,
                r#""status":504,"detail":"Timed out","error":"Timed out","#,
                r#""outcome":"unknown","leader":2,"request_id":"7-2"}"#
            )
        );
    }

    #[test]
    fn an_oversized_body_names_the_limit_and_the_size() {
        assert_eq!(
            json(&Problem::payload_too_large("limits.body_bytes", 10, Some(11))),
            concat!(
                r#"{"ok":false,"type":"urn:paxosd:problem:payload-too-large","title":"Payload too large","#,
                r#""status":413,"detail":"the body has 11 bytes; limits.body_bytes allows 10","#,
                r#""error":"Payload too large","outcome":"not_applied","#,
                r#""limit":"limits.body_bytes","limit_bytes":10,"size_bytes":11}"#
            )
        );
    }

    #[test]
    fn a_full_queue_asks_to_retry_after_a_second_at_least() {
        let response = Problem::too_many_requests("Busy", Duration::from_millis(1)).into_response();
        assert_eq!(response.status(), 429);
        assert_eq!(response.headers()[RETRY_AFTER], "1");
    }
}
