//! What the responses of all services have in common.

use std::collections::BTreeMap;

use hyper::header::{HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use paxosd_http::body::{BodyError, BodySender};
use paxosd_http::{Body, Problem};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use tokio::task::spawn_blocking;

/// The header with the name of the learner that served a read.
const SERVED_BY: HeaderName = HeaderName::from_static("paxos-served-by");

/// The most keys or leases in a short answer.
const SHORT_ITEMS_MAX: usize = 1024;

/// The most bytes of keys in a short answer.
const SHORT_BYTES_MAX: usize = 64 << 10;

/// What a handler returns.
pub(super) type HttpResult = Result<Response<Body>, Problem>;

/// The status under which the metrics count a response. gRPC sends its errors with 200.
#[derive(Debug, Clone, Copy)]
pub(super) struct CountedAs(pub(super) StatusCode);

/// The fields of an answer. Values from callers keep every digit; [`Value`] would round long
/// numbers.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct Fields(BTreeMap<String, Box<RawValue>>);

impl Fields {
    /// The fields of an object that `json!` made.
    pub(super) fn of(object: Value) -> Self {
        let Value::Object(fields) = object else { unreachable!("written as an object") };
        let none = Self(BTreeMap::new());
        fields.iter().fold(none, |fields, (name, value)| fields.with(name, value))
    }

    /// Adds a field.
    pub(super) fn with(mut self, name: &str, value: &impl Serialize) -> Self {
        let value = to_raw_value(value).expect("an answer holds nothing without a JSON form");
        self.0.insert(name.to_owned(), value);
        self
    }
}

/// Whether an answer that lists keys or leases of these `lengths`, in bytes, is quick to build.
pub(super) fn is_short(lengths: impl ExactSizeIterator<Item = usize>) -> bool {
    lengths.len() <= SHORT_ITEMS_MAX && lengths.sum::<usize>() <= SHORT_BYTES_MAX
}

/// Builds an answer. A long answer is built on another thread, because this thread may also send
/// heartbeats. Returns `None` if the node stops.
pub(super) async fn answer_with(
    is_short: bool,
    build: impl FnOnce() -> Response<Body> + Send + 'static,
) -> Option<Response<Body>> {
    if is_short {
        return Some(build());
    }
    spawn_blocking(build).await.ok()
}

/// Adds the header that names the learner.
pub(super) fn served_by(learner_name: String, mut response: Response<Body>) -> Response<Body> {
    if let Ok(name) = HeaderValue::try_from(learner_name) {
        response.headers_mut().insert(SERVED_BY, name);
    }
    response
}

/// Ends a streamed body. An incomplete one is aborted, so that its caller notices.
pub(super) fn abort_unless(is_complete: bool, to: BodySender) {
    if !is_complete {
        to.abort(BodyError::Abandoned("the node could not go on".to_owned()));
    }
}

/// The status of `response` in the metrics and the audit trail.
pub(super) fn counted_status(response: &Response<Body>) -> StatusCode {
    response.extensions().get().map_or(response.status(), |CountedAs(status)| *status)
}
