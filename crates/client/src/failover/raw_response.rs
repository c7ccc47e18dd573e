//! Asks one node, and reads its response.

use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http::header::{CONTENT_TYPE, HeaderMap};
use tokio::time::timeout;

use super::{Call, Effect};
use crate::transport::{Body, Transport, who};
use crate::wire::problem::Problem;
use crate::{Error, ErrorKind, Outcome, Result};

/// How much longer we wait than the node does. When its time is up, the node answers with what is
/// missing, and this answer must reach us.
const MARGIN: Duration = Duration::from_secs(1);

/// A successful response that is not decoded.
pub struct Answer {
    /// The position of the node that has sent it.
    pub node: usize,
    /// All of it, unless it is a stream.
    pub body: Bytes,
    pub(crate) headers: HeaderMap,
    /// Events or a backup. The mutex only makes it `Sync`.
    stream: Option<Mutex<Body>>,
}

impl Answer {
    /// Whether it goes on, with events or a backup.
    pub const fn is_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// The next bytes of the stream, or `None` at its end. Fails after this much `silence`.
    pub async fn chunk(&mut self, silence: Duration) -> Result<Option<Bytes>> {
        let Some(stream) = &mut self.stream else { return Ok(None) };
        let stream = stream.get_mut().unwrap_or_else(PoisonError::into_inner);
        let silent = |_| Error::new(ErrorKind::NoResponse, "the node does not answer any more");
        timeout(silence, stream.try_next()).await.map_err(silent)?
    }
}

impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answer").field("node", &self.node).finish_non_exhaustive()
    }
}

/// Sends `call` to the `node` at `position`. A stream only has to begin in the time `left`.
pub(super) async fn attempt(
    position: usize,
    node: &dyn Transport,
    call: &Call,
    left: Duration,
) -> Result<Answer> {
    let after = left + MARGIN;
    let answer = timeout(after, exchange(position, node, call, left)).await.unwrap_or_else(|_| {
        let message = format!("{} did not answer within {} ms", who(node), after.as_millis());
        Err(Error::maybe_sent(ErrorKind::NoResponse, message))
    });
    let is_read = call.effect == Effect::None;
    answer.map_err(|error| if is_read { error.with_outcome(Outcome::NotApplied) } else { error })
}

async fn exchange(
    position: usize,
    node: &dyn Transport,
    call: &Call,
    left: Duration,
) -> Result<Answer> {
    let (head, mut stream) = node.send(call.request(left)?).await?.into_parts();
    let (status, headers) = (head.status, head.headers);
    let kind = headers.get(CONTENT_TYPE).map_or(&b""[..], |value| value.as_bytes());
    let is_stream = kind.starts_with(b"text/event-stream") || kind == b"application/octet-stream";
    if status.is_success() && is_stream {
        let stream = Some(Mutex::new(stream));
        return Ok(Answer { node: position, body: Bytes::new(), headers, stream });
    }
    let (mut body, bytes_max) = (Vec::new(), call.response_bytes_max);
    let broken = |why| {
        Error::maybe_sent(ErrorKind::NoResponse, format!("{} did not answer: {why}", who(node)))
    };
    while let Some(chunk) = stream.try_next().await.map_err(broken)? {
        if body.len() + chunk.len() > bytes_max {
            let message = format!("the answer of {} is larger than {bytes_max} bytes", who(node));
            return Err(Error::maybe_sent(ErrorKind::ResponseTooLarge, message));
        }
        body.extend_from_slice(&chunk);
    }
    if !status.is_success() {
        return Err(Problem::read(status, body.into()).into_error(node, call.is_for_leader));
    }
    Ok(Answer { node: position, body: body.into(), headers, stream: None })
}
