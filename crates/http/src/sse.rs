//! Server-sent events: a response that streams until its source or its reader goes away, and a
//! parser for such responses.

use std::fmt::{self, Write as _};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::Response;
use hyper::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Interval, MissedTickBehavior, interval_at};
use tokio_util::sync::{CancellationToken, PollSemaphore, WaitForCancellationFutureOwned};

use super::body::Body;
use crate::budget::hold;

/// After this time without an event, a comment is sent, because proxies close idle connections.
pub const HEARTBEAT: Duration = Duration::from_secs(15);

/// The comment that is sent as a heartbeat.
pub const HEARTBEAT_TEXT: Bytes = Bytes::from_static(b": still here\n\n");

/// The response header with which an event stream promises to send a progress report at the
/// interval that the reader requested. The value is that interval in milliseconds. The reader can
/// then treat a few seconds of silence as a failure.
pub const PROGRESS_MS: HeaderName = HeaderName::from_static("paxos-progress-ms");

const MEDIA_TYPE: &str = "text/event-stream";

/// Queued events are batched into one chunk until it has this many bytes.
const CHUNK_BYTES: usize = 16 << 10;

/// The header that tells nginx to forward each chunk immediately. Otherwise nginx buffers several
/// kilobytes.
const NGINX_BUFFERING_HEADER: HeaderName = HeaderName::from_static("x-accel-buffering");

/// One event.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Event {
    /// The id that a reader sends back as `Last-Event-ID` to resume after this event.
    pub id: Option<u64>,
    /// The event type. Readers treat an event without a type as `message`.
    pub event: Option<&'static str>,
    /// The payload, usually JSON. It may have several lines.
    pub data: String,
}

impl Event {
    /// Returns the event in the `text/event-stream` format.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = String::with_capacity(self.data.len() + 64);
        self.append_to(&mut text);
        text
    }

    fn append_to(&self, to: &mut String) {
        let written = (|| -> fmt::Result {
            if let Some(id) = self.id {
                writeln!(to, "id: {id}")?;
            }
            if let Some(event) = self.event {
                writeln!(to, "event: {event}")?;
            }
            // Readers take a carriage return as the end of a line, so a line must not contain one.
            for line in self.data.split(['\n', '\r']) {
                writeln!(to, "data: {line}")?;
            }
            writeln!(to)
        })();
        written.expect("writing to a string cannot fail");
    }
}

/// Returns a response that streams `events`, until their sender is dropped or `shutdown` is
/// cancelled. When the reader disconnects, the receiver is dropped, which the sender notices
/// immediately.
#[must_use]
pub fn respond(events: mpsc::Receiver<Event>, shutdown: &CancellationToken) -> Response<Body> {
    let mut heartbeat = interval_at(tokio::time::Instant::now() + HEARTBEAT, HEARTBEAT);
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let shutdown = Box::pin(shutdown.clone().cancelled_owned());
    let chunk_permits = PollSemaphore::new(Arc::new(Semaphore::new(1)));
    stream(Body::events(EventStream {
        events,
        heartbeat,
        shutdown,
        chunk_permits,
        next_chunk_permit: None,
    }))
}

/// Returns an event-stream response with `body`, which must consist of encoded events.
#[must_use]
pub fn stream(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    unbuffered(response)
}

/// Adds the header that tells proxies to forward each chunk of `response` immediately.
#[must_use]
pub fn unbuffered(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(NGINX_BUFFERING_HEADER, HeaderValue::from_static("no"));
    response
}

/// Returns whether a response with these `headers` is a stream of events.
#[must_use]
pub fn is_stream(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|media_type| media_type == MEDIA_TYPE)
}

/// Returns whether the `Accept` header of a request prefers a stream of events to JSON (RFC 9110,
/// section 12.5.1). The header must name the stream. If it names both alike, JSON is chosen.
#[must_use]
pub fn is_preferred(headers: &HeaderMap) -> bool {
    let Some(stream) = weight_of(headers, MEDIA_TYPE).filter(|weight| *weight > 0.0) else {
        return false;
    };
    if let Some(json) = weight_of(headers, "application/json") {
        return stream > json;
    }
    let wildcard = weight_of(headers, "application/*").or_else(|| weight_of(headers, "*/*"));
    wildcard.is_none_or(|json| stream >= json)
}

/// Returns the weight with which the `Accept` header lists `media_range`, if it does.
fn weight_of(headers: &HeaderMap, media_range: &str) -> Option<f32> {
    let lines = headers.get_all(ACCEPT).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).find_map(|item| {
        let mut parts = item.split(';').map(str::trim);
        parts.next().filter(|name| name.eq_ignore_ascii_case(media_range))?;
        let weight = parts.find_map(|part| part.strip_prefix("q=").or(part.strip_prefix("Q=")));
        Some(weight.and_then(|weight| weight.parse().ok()).unwrap_or(1.0))
    })
}

/// Returns the `Last-Event-ID` with which a reconnecting reader resumes, if it is a number.
#[must_use]
pub fn last_event_id(headers: &HeaderMap) -> Option<u64> {
    headers.get("last-event-id")?.to_str().ok()?.trim().parse().ok()
}

/// The longest event that [`Reader`] accepts, in bytes. Stored values are shorter, unless
/// `limits.frame_bytes_max` is raised.
const EVENT_BYTES_MAX: usize = 16 << 20;

/// The error for an event that is longer than [`Reader`] accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an event has more than {EVENT_BYTES_MAX} bytes")]
pub struct TooLong;

/// Parses a stream of events, regardless of chunk boundaries.
#[derive(Debug, Default)]
pub struct Reader {
    /// The line that is not complete yet.
    partial_line: Vec<u8>,
    /// The data of the event that is not complete yet.
    data: Option<String>,
}

impl Reader {
    /// Consumes the next chunk, and returns the data of each event that the chunk completes.
    ///
    /// # Errors
    /// When an event is too long. The rest of the stream cannot be read then.
    pub fn read(&mut self, bytes: &[u8]) -> Result<Vec<String>, TooLong> {
        self.read_with_limit(bytes, EVENT_BYTES_MAX)
    }

    /// Like [`Reader::read`], but without a limit on the length of an event. A watch event can be
    /// very long, because it covers a whole revision, and one revision can delete all keys.
    ///
    /// # Panics
    /// Never: no event can be larger than all memory.
    pub fn read_unlimited(&mut self, bytes: &[u8]) -> Vec<String> {
        self.read_with_limit(bytes, usize::MAX).expect("no event is larger than all memory")
    }

    fn read_with_limit(&mut self, bytes: &[u8], bytes_max: usize) -> Result<Vec<String>, TooLong> {
        let mut events = Vec::new();
        for &byte in bytes {
            if byte != b'\n' {
                let data_bytes = self.data.as_ref().map_or(0, String::len);
                if self.partial_line.len() + data_bytes >= bytes_max {
                    return Err(TooLong);
                }
                self.partial_line.push(byte);
                continue;
            }
            let line = std::mem::take(&mut self.partial_line);
            let line = String::from_utf8_lossy(&line);
            if line.is_empty() {
                events.extend(self.data.take());
            } else if let Some(data) = line.strip_prefix("data:") {
                let data = data.strip_prefix(' ').unwrap_or(data);
                match &mut self.data {
                    Some(earlier_lines) => {
                        earlier_lines.push('\n');
                        earlier_lines.push_str(data);
                    }
                    None => self.data = Some(data.to_owned()),
                }
            }
        }
        Ok(events)
    }
}

/// The body of a response that streams events.
#[derive(Debug)]
pub(super) struct EventStream {
    events: mpsc::Receiver<Event>,
    /// The timer for the comments that keep an idle connection open.
    heartbeat: Interval,
    /// Completes when the server shuts down, which ends the stream.
    shutdown: Pin<Box<WaitForCancellationFutureOwned>>,
    /// A semaphore with one permit, which each chunk holds until the socket has taken it. So at
    /// most one chunk is in memory at a time.
    chunk_permits: PollSemaphore,
    /// The permit for the next chunk, kept here while no event is queued.
    next_chunk_permit: Option<OwnedSemaphorePermit>,
}

impl EventStream {
    /// Polls for the next chunk: a batch of queued events, or a heartbeat. `None` ends the stream.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if self.shutdown.as_mut().poll(cx).is_ready() {
            return Poll::Ready(None);
        }
        let permit = match self.next_chunk_permit.take() {
            None => ready!(self.chunk_permits.poll_acquire(cx)),
            permit => permit,
        };
        let Some(permit) = permit else { return Poll::Ready(None) };
        let mut text = String::new();
        while text.len() < CHUNK_BYTES {
            match self.events.poll_recv(cx) {
                Poll::Ready(Some(event)) => event.append_to(&mut text),
                Poll::Ready(None) if text.is_empty() => return Poll::Ready(None),
                Poll::Ready(None) => break,
                Poll::Pending if !text.is_empty() => break,
                Poll::Pending => {
                    self.next_chunk_permit = Some(permit);
                    ready!(self.heartbeat.poll_tick(cx));
                    return Poll::Ready(Some(HEARTBEAT_TEXT));
                }
            }
        }
        self.heartbeat.reset();
        Poll::Ready(Some(hold(Bytes::from(text), permit)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use http_body_util::BodyExt;

    use super::*;
    use crate::fixture::{FnService, RawConnection, Server, with_timeout};

    fn event(id: u64, data: &str) -> Event {
        Event { id: Some(id), event: Some("value"), data: data.to_owned() }
    }

    async fn next(response: &mut Response<Body>) -> Option<String> {
        let frame = response.body_mut().frame().await?.unwrap();
        Some(String::from_utf8(frame.into_data().unwrap().to_vec()).unwrap())
    }

    #[tokio::test]
    async fn queued_events_share_a_chunk_and_the_stream_ends_with_its_source() {
        let (sender, receiver) = mpsc::channel(4);
        let mut response = respond(receiver, &CancellationToken::new());
        assert_eq!(response.headers()[CONTENT_TYPE], "text/event-stream");
        assert_eq!(response.headers()[NGINX_BUFFERING_HEADER], "no");
        sender.send(event(1, "a")).await.unwrap();
        sender.send(event(2, "b\nc")).await.unwrap();
        drop(sender);
        assert_eq!(
            next(&mut response).await.unwrap(),
            "id: 1\nevent: value\ndata: a\n\nid: 2\nevent: value\ndata: b\ndata: c\n\n"
        );
        assert_eq!(next(&mut response).await, None);
    }

    #[tokio::test]
    async fn a_shutdown_ends_the_stream() {
        let (_sender, receiver) = mpsc::channel(4);
        let shutdown = CancellationToken::new();
        let mut response = respond(receiver, &shutdown);
        shutdown.cancel();
        assert_eq!(next(&mut response).await, None);
    }

    #[tokio::test]
    async fn a_reader_that_leaves_is_noticed_at_once() {
        let (sender, receiver) = mpsc::channel(4);
        let receiver = Mutex::new(Some(receiver));
        let server = Server::start(FnService(move |_| {
            let receiver = receiver.lock().unwrap().take().unwrap();
            async { respond(receiver, &CancellationToken::new()) }
        }))
        .await;
        let mut raw = RawConnection::open(&server.address).await;
        raw.write("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
        sender.send(event(1, "a")).await.unwrap();
        raw.read_response().await;
        drop(raw);
        with_timeout(sender.closed()).await;
        server.stop().await;
    }

    #[test]
    fn an_idle_stream_sends_a_heartbeat() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let (_sender, receiver) = mpsc::channel::<Event>(4);
            let mut stream = EventStream {
                events: receiver,
                heartbeat: tokio::time::interval(Duration::from_millis(5)),
                shutdown: Box::pin(CancellationToken::new().cancelled_owned()),
                chunk_permits: PollSemaphore::new(Arc::new(Semaphore::new(1))),
                next_chunk_permit: None,
            };
            let chunk = std::future::poll_fn(|cx| stream.poll_next(cx)).await.unwrap();
            assert_eq!(chunk, ": still here\n\n");
        });
    }

    #[test]
    fn events_are_parsed_regardless_of_chunk_boundaries() {
        let mut text = ": still here\n\n".to_owned();
        for data in ["{\"größer\":1}", "two\nlines", ""] {
            event(7, data).append_to(&mut text);
        }
        for size in [1, 3, 1000] {
            let mut reader = Reader::default();
            let chunks = text.as_bytes().chunks(size);
            let read: Vec<String> = chunks.flat_map(|it| reader.read(it).unwrap()).collect();
            assert_eq!(read, ["{\"größer\":1}", "two\nlines", ""]);
        }
        let mut reader = Reader::default();
        assert!(reader.read(&vec![b'x'; EVENT_BYTES_MAX]).is_ok());
        assert_eq!(reader.read(b"x"), Err(TooLong));
    }

    #[test]
    fn accept_is_a_list_of_media_types_with_weights() {
        for (accept, is_stream) in [
            ("text/event-stream", true),
            ("Text/Event-Stream;charset=UTF-8", true),
            ("text/event-stream, application/json;q=0.5", true),
            ("*/*, text/event-stream", true),
            ("application/json, text/event-stream", false),
            ("text/event-stream; q=0.5, */*", false),
            ("text/event-stream;q=0", false),
            ("*/*", false),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]);
            assert_eq!(is_preferred(&headers), is_stream, "{accept}");
        }
    }

    #[test]
    fn the_last_event_id_is_read_from_its_header() {
        let mut headers = HeaderMap::new();
        assert_eq!(last_event_id(&headers), None);
        headers.insert("last-event-id", HeaderValue::from_static("41"));
        assert_eq!(last_event_id(&headers), Some(41));
    }
}
