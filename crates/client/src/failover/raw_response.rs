//! Makes one attempt: sends a request to one node, and reads its response.

use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http::header::{CONTENT_TYPE, HeaderMap};
use tokio::time::timeout;

use super::{Call, Effect};
use crate::transport::{Body, Transport, describe_node};
use crate::wire::problem::Problem;
use crate::{Error, ErrorKind, Outcome, Result};

/// How much longer the client waits than the timeout that it gives the node. A node that times out
/// responds with the reason, and that response needs time to arrive.
const EXTRA_WAIT_AFTER_NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// A successful response that has not been decoded yet.
pub struct RawResponse {
    /// The index of the responding node among the client's nodes.
    pub node: usize,
    /// The complete body. Empty if the response is a stream.
    pub body: Bytes,
    pub(crate) headers: HeaderMap,
    /// The body of a streaming response: watch events or a backup. The mutex is never locked; it
    /// only makes the type `Sync`.
    stream: Option<Mutex<Body>>,
}

impl RawResponse {
    /// Returns whether the body is a stream, of watch events or of a backup.
    pub const fn is_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// Returns the next bytes of the stream, or `None` at its end. Fails if nothing arrives for the
    /// time `silence`.
    pub async fn chunk(&mut self, silence: Duration) -> Result<Option<Bytes>> {
        let Some(stream) = &mut self.stream else { return Ok(None) };
        let stream = stream.get_mut().unwrap_or_else(PoisonError::into_inner);
        let silent = |_| Error::new(ErrorKind::NoResponse, "the node does not answer any more");
        timeout(silence, stream.try_next()).await.map_err(silent)?
    }
}

impl fmt::Debug for RawResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RawResponse").field("node", &self.node).finish_non_exhaustive()
    }
}

/// Sends `call` to `node`, whose index among the client's nodes is `position`. The response must be
/// complete within the time `left`; a streaming response only has to begin.
pub(super) async fn send_with_timeout(
    position: usize,
    node: &dyn Transport,
    call: &Call,
    left: Duration,
) -> Result<RawResponse> {
    let time_limit = left + EXTRA_WAIT_AFTER_NODE_TIMEOUT;
    let response = timeout(time_limit, send_and_read_response(position, node, call, left))
        .await
        .unwrap_or_else(|_| {
            let message = format!(
                "{} did not answer within {} ms",
                describe_node(node),
                time_limit.as_millis()
            );
            Err(Error::maybe_sent(ErrorKind::NoResponse, message))
        });
    let is_read = call.effect == Effect::None;
    response.map_err(|error| if is_read { error.with_outcome(Outcome::NotApplied) } else { error })
}

async fn send_and_read_response(
    position: usize,
    node: &dyn Transport,
    call: &Call,
    left: Duration,
) -> Result<RawResponse> {
    let (head, mut stream) = node.send(call.to_http_request(left)?).await?.into_parts();
    let status = head.status;
    let headers = head.headers;
    let kind = headers.get(CONTENT_TYPE).map_or(&b""[..], |value| value.as_bytes());
    let is_stream = kind.starts_with(b"text/event-stream") || kind == b"application/octet-stream";
    if status.is_success() && is_stream {
        let stream = Some(Mutex::new(stream));
        return Ok(RawResponse { node: position, body: Bytes::new(), headers, stream });
    }
    let mut body = Vec::new();
    let bytes_max = call.response_bytes_max;
    let broken = |why| {
        Error::maybe_sent(
            ErrorKind::NoResponse,
            format!("{} did not answer: {why}", describe_node(node)),
        )
    };
    while let Some(chunk) = stream.try_next().await.map_err(broken)? {
        if body.len() + chunk.len() > bytes_max {
            let message =
                format!("the answer of {} is larger than {bytes_max} bytes", describe_node(node));
            return Err(Error::maybe_sent(ErrorKind::ResponseTooLarge, message));
        }
        body.extend_from_slice(&chunk);
    }
    if !status.is_success() {
        return Err(Problem::read(status, body.into()).into_error(node, call.is_for_leader));
    }
    Ok(RawResponse { node: position, body: body.into(), headers, stream: None })
}
