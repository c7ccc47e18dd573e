//! HTTP bodies. All kinds of responses share the type [`Body`], and [`read`] reads the body of a
//! request.

mod channel;
mod collect;
mod interrupt;
mod json;
mod observed;
mod request;
mod response;
mod strict;
#[cfg(test)]
mod tests;

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::header::HeaderMap;
use tokio::time::Sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::channel::BodyReceiver;
pub use self::channel::{BodySender, ReaderGone};
pub(super) use self::collect::{CollectError, collect};
pub use self::interrupt::Interrupter;
use self::interrupt::Interruptible;
pub use self::json::{
    JSON, NDJSON, check_json, is_ndjson, json, json_bytes, parse_json, pretty, with_ok,
};
pub use self::observed::BodyObserver;
pub(super) use self::request::reserve_message;
pub use self::request::{BodyLimit, DISCARD_BYTES_MAX, discard, incomplete, read, read_json};
pub use self::response::within_budget;
pub use self::strict::{parse_object, parse_request};
use super::sse::EventStream;

/// A body of up to this many bytes is not charged to a memory budget. Most bodies are shorter, and
/// every connection may hold one.
const UNBUDGETED_BYTES_MAX: usize = 32 << 10;

/// The `Retry-After` of a request that was refused because a memory budget was exhausted.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The body of any response: complete in memory, or streamed.
#[derive(Debug)]
pub struct Body(Kind);

/// Where the bytes of a `Body` come from.
#[derive(Debug)]
enum Kind {
    Full(Full<Bytes>),
    /// A complete body whose memory is already reserved in a memory budget.
    Budgeted(Full<Bytes>),
    /// A complete body with trailers.
    WithTrailers(Full<Bytes>, Option<HeaderMap>),
    Channel(BodyReceiver, #[expect(dead_code, reason = "it acts when it is dropped")] DropGuard),
    Relay(Relay),
    Events(EventStream),
    Interruptible(Interruptible),
    /// These bytes, and then another body.
    Preceded(Bytes, Box<Body>),
    /// Another body, whose bytes are counted.
    Observed(Box<Body>, Box<dyn BodyObserver>),
}

/// Another node's response body, which is forwarded as it arrives.
#[derive(Debug)]
struct Relay {
    body: Incoming,
    /// When to stop waiting for the other node, and abort the body.
    deadline: Pin<Box<Sleep>>,
}

/// Why a body ended early. The connection is then aborted, so that the reader notices.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The task that was writing the body gave up.
    #[error("the answer was abandoned: {0}")]
    Abandoned(String),
    /// The node whose response is being forwarded ended it early.
    #[error("the other node ended its answer early")]
    Relay(#[from] hyper::Error),
    /// The node whose response is being forwarded missed the deadline.
    #[error("the other node took too long")]
    Late,
}

impl Body {
    /// Creates a body that is complete in memory.
    #[must_use]
    pub fn full(bytes: impl Into<Bytes>) -> Self {
        Self(Kind::Full(Full::new(bytes.into())))
    }

    /// Creates a complete body whose memory is already reserved in a memory budget.
    /// [`within_budget`] does not charge it again.
    #[must_use]
    pub fn counted(bytes: Bytes) -> Self {
        Self(Kind::Budgeted(Full::new(bytes)))
    }

    /// Creates a complete body with trailers. HTTP/1.1 omits the trailers.
    #[must_use]
    pub fn with_trailers(bytes: Bytes, trailers: HeaderMap) -> Self {
        Self(Kind::WithTrailers(Full::new(bytes), Some(trailers)))
    }

    /// Creates an empty body.
    #[must_use]
    pub fn empty() -> Self {
        Self::full(Bytes::new())
    }

    /// Creates a streamed body and its sender, with a queue of at most `chunks_max` chunks. The
    /// token is cancelled when the body has been sent or its reader has disconnected, so that the
    /// writer can stop.
    #[must_use]
    pub fn channel(chunks_max: usize) -> (BodySender, CancellationToken, Self) {
        let (sender, channel) = channel::channel(chunks_max);
        let reader_gone = CancellationToken::new();
        let guard = reader_gone.clone().drop_guard();
        (sender, reader_gone, Self(Kind::Channel(channel, guard)))
    }

    /// Returns a body that sends `first` before this body.
    #[must_use]
    pub fn preceded_by(self, first: Bytes) -> Self {
        Self(Kind::Preceded(first, Box::new(self)))
    }

    /// Creates a body that forwards another node's response, and fails if that is still pending at
    /// `deadline`.
    pub(super) fn relay(body: Incoming, deadline: Pin<Box<Sleep>>) -> Self {
        Self(Kind::Relay(Relay { body, deadline }))
    }

    /// Creates a body that streams server-sent events.
    pub(super) fn events(events: EventStream) -> Self {
        Self(Kind::Events(events))
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut self.0 {
            Kind::Full(body) | Kind::Budgeted(body) => {
                let frame = ready!(Pin::new(body).poll_frame(cx));
                Poll::Ready(frame.map(|frame| frame.map_err(|never| match never {})))
            }
            Kind::WithTrailers(body, trailers) => {
                let frame = ready!(Pin::new(body).poll_frame(cx));
                let frame = frame.map(|frame| frame.map_err(|never| match never {}));
                Poll::Ready(
                    frame.or_else(|| trailers.take().map(|trailers| Ok(Frame::trailers(trailers)))),
                )
            }
            Kind::Channel(body, _) => body.poll_frame(cx),
            Kind::Relay(relay) => {
                if let Poll::Ready(frame) = Pin::new(&mut relay.body).poll_frame(cx) {
                    return Poll::Ready(frame.map(|frame| frame.map_err(BodyError::from)));
                }
                ready!(relay.deadline.as_mut().poll(cx));
                Poll::Ready(Some(Err(BodyError::Late)))
            }
            Kind::Events(events) => {
                events.poll_next(cx).map(|chunk| chunk.map(|bytes| Ok(Frame::data(bytes))))
            }
            Kind::Interruptible(body) => body.poll_frame(cx),
            Kind::Preceded(first, rest) => {
                let first = std::mem::take(first);
                *self = std::mem::replace(&mut **rest, Self::empty());
                Poll::Ready(Some(Ok(Frame::data(first))))
            }
            Kind::Observed(body, observer) => {
                let frame = ready!(Pin::new(&mut **body).poll_frame(cx));
                if let Some(chunk) = frame.iter().flatten().find_map(Frame::data_ref) {
                    observer.on_chunk(chunk.len());
                }
                Poll::Ready(frame)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Kind::Full(body) | Kind::Budgeted(body) => body.is_end_stream(),
            Kind::WithTrailers(_, trailers) => trailers.is_none(),
            Kind::Observed(body, _) => body.is_end_stream(),
            Kind::Relay(relay) => relay.body.is_end_stream(),
            Kind::Channel(..) | Kind::Events(_) | Kind::Interruptible(_) | Kind::Preceded(..) => {
                false
            }
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Full(body) | Kind::Budgeted(body) => body.size_hint(),
            Kind::Observed(body, _) => body.size_hint(),
            Kind::Relay(relay) => relay.body.size_hint(),
            Kind::Channel(..)
            | Kind::Events(_)
            | Kind::WithTrailers(..)
            | Kind::Interruptible(_)
            | Kind::Preceded(..) => SizeHint::default(),
        }
    }
}

/// Takes the bytes out of a complete body without trailers. Returns `None` for other kinds of
/// bodies, and for an empty body.
pub(super) fn take_complete_bytes(body: &mut Body) -> Option<Bytes> {
    if !matches!(body.0, Kind::Full(_) | Kind::Budgeted(_)) {
        return None;
    }
    take_ready_data(body)
}

/// Takes the first data frame of a complete body. Such a body is always ready, so no waker is
/// needed.
fn take_ready_data(body: &mut (impl HttpBody<Data = Bytes> + Unpin)) -> Option<Bytes> {
    let mut cx = Context::from_waker(std::task::Waker::noop());
    let Poll::Ready(Some(Ok(frame))) = Pin::new(body).poll_frame(&mut cx) else { return None };
    frame.into_data().ok()
}
