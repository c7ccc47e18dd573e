//! Helpers that all services share to build responses.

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
const SERVED_BY_HEADER: HeaderName = HeaderName::from_static("paxos-served-by");

/// The maximum number of keys or leases in a response that is built directly in the async task. A
/// larger response is built on a blocking thread.
const INLINE_RESPONSE_ITEMS_MAX: usize = 1024;

/// The maximum total size of the keys in a response that is built directly in the async task. A
/// larger response is built on a blocking thread.
const INLINE_RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The result of a handler.
pub(super) type HttpResult = Result<Response<Body>, Problem>;

/// A response extension that overrides the status for metrics and the audit trail. It is needed
/// because gRPC sends its errors with status 200.
#[derive(Debug, Clone, Copy)]
pub(super) struct StatusForMetrics(pub(super) StatusCode);

/// The fields of a JSON response, stored as raw JSON. Values from callers keep every digit this
/// way, whereas [`Value`] would round long numbers.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct RawJsonFields(BTreeMap<String, Box<RawValue>>);

impl RawJsonFields {
    /// Converts an object that `json!` built. Panics on any other kind of value.
    pub(super) fn of(object: Value) -> Self {
        let Value::Object(fields) = object else { unreachable!("written as an object") };
        let empty = Self(BTreeMap::new());
        fields.iter().fold(empty, |fields, (name, value)| fields.with(name, value))
    }

    /// Adds a field.
    pub(super) fn with(mut self, name: &str, value: &impl Serialize) -> Self {
        let value = to_raw_value(value).expect("every field of a response can be serialized");
        self.0.insert(name.to_owned(), value);
        self
    }
}

/// Returns whether a response that lists keys or leases of these `lengths`, in bytes, is quick to
/// build.
pub(super) fn is_quick_to_build(lengths: impl ExactSizeIterator<Item = usize>) -> bool {
    lengths.len() <= INLINE_RESPONSE_ITEMS_MAX
        && lengths.sum::<usize>() <= INLINE_RESPONSE_BYTES_MAX
}

/// Calls `build`, on a blocking thread unless the response `is_quick_to_build`. A long response
/// must not occupy this thread, which may also send heartbeats. Returns `None` if the node is
/// stopping.
pub(super) async fn build_inline_or_on_blocking_thread(
    is_quick_to_build: bool,
    build: impl FnOnce() -> Response<Body> + Send + 'static,
) -> Option<Response<Body>> {
    if is_quick_to_build {
        return Some(build());
    }
    spawn_blocking(build).await.ok()
}

/// Adds the header that names the learner which served a read.
pub(super) fn with_served_by_header(
    learner_name: String,
    mut response: Response<Body>,
) -> Response<Body> {
    if let Ok(name) = HeaderValue::try_from(learner_name) {
        response.headers_mut().insert(SERVED_BY_HEADER, name);
    }
    response
}

/// Ends a streamed body. An incomplete body is aborted, so that the caller notices the truncation.
pub(super) fn abort_body_if_incomplete(is_complete: bool, sender: BodySender) {
    if !is_complete {
        sender.abort(BodyError::Abandoned("the node could not go on".to_owned()));
    }
}

/// Returns the status under which the metrics and the audit trail record `response`.
pub(super) fn status_for_metrics(response: &Response<Body>) -> StatusCode {
    response.extensions().get().map_or(response.status(), |StatusForMetrics(status)| *status)
}
