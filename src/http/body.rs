//! HTTP bodies: requests are read within limits, and all kinds of answers share one type.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::channel::{Channel, Sender};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::header::{CONTENT_TYPE, EXPECT, HeaderMap, HeaderValue};
use hyper::{Request, Response, StatusCode, Version};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::pretty::indented;
use super::problem::{PROBLEM_JSON, Problem};
use super::room::{Room, hold};
use super::sse::EventStream;

/// The media type of an answer.
pub const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The media type of JSON values, one on each line.
pub const NDJSON: HeaderValue = HeaderValue::from_static("application/x-ndjson");

/// Bytes of a refused body that are read and dropped. A caller that is still sending can then read
/// the answer and continue on the same connection.
pub const DISCARD_BYTES_MAX: u64 = 1 << 20;

/// A body up to this size is not counted among those that are in memory: most are shorter, and
/// every connection may have one.
const UNCOUNTED_BYTES_MAX: usize = 32 << 10;

/// Memory for bodies that are read at the same time. A longer one takes all of it.
const BODIES_BYTES_MAX: usize = 64 << 20;

/// Memory for the bodies of requests, until they are parsed. Each body reserves all it needs before
/// it is read, in order of arrival. If bodies reserved memory bit by bit, they could block one
/// another.
static REQUESTS: Semaphore = bodies();

/// Separate memory for bodies of up to [`SHORT_BYTES_MAX`], so that a few callers who send long
/// bodies slowly do not block the others.
static SHORT_REQUESTS: Semaphore = Semaphore::const_new(32 << 20);

/// The longest body that uses [`SHORT_REQUESTS`]. Its length must be declared.
const SHORT_BYTES_MAX: u64 = 1 << 20;

/// Memory for the answers of other nodes while they are read.
static REPLIES: Semaphore = bodies();

/// Memory for answers until their callers have read them.
static ANSWERS: Room = Room::new(64 << 20);

const fn bodies() -> Semaphore {
    Semaphore::const_new(BODIES_BYTES_MAX)
}

/// How long a body waits for memory while other bodies use it.
const ROOM_TIMEOUT: Duration = Duration::from_secs(15);

/// The bodies on HTTP/2 connections that may wait for memory. With HTTP/1.1 the kernel keeps what
/// has arrived meanwhile, but here it is in this process: 64 KiB of each body.
static WAITING: Semaphore = Semaphore::const_new(2048);

/// How many bodies are dropped at the same time because there is no memory for them. The others are
/// read meanwhile.
static DISCARDS: Semaphore = Semaphore::const_new(8);

/// When a caller should retry if there was no memory.
const ROOM_RETRY: Duration = Duration::from_secs(1);

/// Most answers are shorter, so their buffer need not grow.
const USUAL_ANSWER_BYTES: usize = 256;

/// Limits on reading a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BodyLimit {
    /// The setting to name in an error, such as `limits.body_bytes`.
    pub name: &'static str,
    /// Bytes of the longest body.
    pub bytes_max: usize,
    /// How long the whole body may take to arrive.
    pub read_timeout: Duration,
}

/// How a body waits for memory.
#[derive(Debug, Clone, Copy)]
struct Wait {
    timeout: Duration,
    /// Limits how many wait.
    queue: Option<&'static Semaphore>,
}

impl Wait {
    const FOR_EVER: Self = Self { timeout: Duration::MAX, queue: None };
}

/// The body of any answer.
#[derive(Debug)]
pub struct Body(Kind);

#[derive(Debug)]
enum Kind {
    Full(Full<Bytes>),
    /// The same, of bytes whose memory is counted elsewhere.
    Counted(Full<Bytes>),
    /// A complete body with trailers.
    Trailed(Full<Bytes>, Option<HeaderMap>),
    Channel(
        Channel<Bytes, BodyError>,
        #[expect(dead_code, reason = "it acts when it is dropped")] DropGuard,
    ),
    Relay(Relay),
    Events(EventStream),
}

/// Another node's answer, passed on as it arrives.
#[derive(Debug)]
struct Relay {
    body: Incoming,
    deadline: Pin<Box<Sleep>>,
}

/// Why a body ended early. The connection is then cut, so that its reader notices.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// Its writer gave up.
    #[error("the answer was abandoned: {0}")]
    Abandoned(String),
    /// The node that it comes from ended it early.
    #[error("the other node ended its answer early")]
    Relay(#[from] hyper::Error),
    /// The node that it comes from took too long.
    #[error("the other node took too long")]
    Late,
}

/// Writes a body while it is being sent.
pub type BodySender = Sender<Bytes, BodyError>;

impl Body {
    /// A complete body.
    #[must_use]
    pub fn full(bytes: impl Into<Bytes>) -> Self {
        Self(Kind::Full(Full::new(bytes.into())))
    }

    /// A body that is all there, and whose memory is counted already: [`within_room`] lets it
    /// through.
    #[must_use]
    pub fn counted(bytes: Bytes) -> Self {
        Self(Kind::Counted(Full::new(bytes)))
    }

    /// A complete body, and what follows it. HTTP/1.1 leaves out the trailers.
    #[must_use]
    pub fn with_trailers(bytes: Bytes, trailers: HeaderMap) -> Self {
        Self(Kind::Trailed(Full::new(bytes), Some(trailers)))
    }

    /// No body.
    #[must_use]
    pub fn empty() -> Self {
        Self::full(Bytes::new())
    }

    /// A body that is written while it is sent; at most `chunks_max` chunks wait. The token is
    /// cancelled when the body is sent or its reader has disconnected, so that the writer can stop.
    #[must_use]
    pub fn channel(chunks_max: usize) -> (BodySender, CancellationToken, Self) {
        let (sender, channel) = Channel::new(chunks_max);
        let gone = CancellationToken::new();
        let guard = gone.clone().drop_guard();
        (sender, gone, Self(Kind::Channel(channel, guard)))
    }

    pub(super) fn relay(body: Incoming, deadline: Pin<Box<Sleep>>) -> Self {
        Self(Kind::Relay(Relay { body, deadline }))
    }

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
            Kind::Full(body) | Kind::Counted(body) => {
                let frame = ready!(Pin::new(body).poll_frame(cx));
                Poll::Ready(frame.map(|frame| frame.map_err(|never| match never {})))
            }
            Kind::Trailed(body, trailers) => {
                let frame = ready!(Pin::new(body).poll_frame(cx));
                let frame = frame.map(|frame| frame.map_err(|never| match never {}));
                Poll::Ready(frame.or_else(|| trailers.take().map(|it| Ok(Frame::trailers(it)))))
            }
            Kind::Channel(body, _) => Pin::new(body).poll_frame(cx),
            Kind::Relay(relay) => {
                if let Poll::Ready(frame) = Pin::new(&mut relay.body).poll_frame(cx) {
                    return Poll::Ready(frame.map(|frame| frame.map_err(BodyError::from)));
                }
                ready!(relay.deadline.as_mut().poll(cx));
                Poll::Ready(Some(Err(BodyError::Late)))
            }
            Kind::Events(events) => {
                events.poll_next(cx).map(|chunk| chunk.map(|c| Ok(Frame::data(c))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Kind::Full(body) | Kind::Counted(body) => body.is_end_stream(),
            Kind::Trailed(_, trailers) => trailers.is_none(),
            Kind::Channel(body, _) => body.is_end_stream(),
            Kind::Relay(relay) => relay.body.is_end_stream(),
            Kind::Events(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Full(body) | Kind::Counted(body) => body.size_hint(),
            Kind::Channel(body, _) => body.size_hint(),
            Kind::Relay(relay) => relay.body.size_hint(),
            Kind::Events(_) | Kind::Trailed(..) => SizeHint::default(),
        }
    }
}

/// An answer with `value` as JSON. An object begins with the field `ok`: whether the call
/// succeeded.
///
/// # Panics
/// As [`with_ok`].
#[must_use]
pub fn json(status: StatusCode, value: &impl Serialize) -> Response<Body> {
    let mut text = with_ok(status.is_success(), value);
    text.push(b'\n');
    json_bytes(status, Bytes::from(text))
}

/// `value` as JSON text. An object gets the field `ok` first, unless it already begins with one.
///
/// # Panics
/// When `value` has no JSON form, such as a map with keys that are not strings. That is a bug.
#[must_use]
pub fn with_ok(ok: bool, value: &impl Serialize) -> Vec<u8> {
    let begin: &[u8] = if ok { br#"{"ok":true"# } else { br#"{"ok":false"# };
    let mut text = Vec::with_capacity(USUAL_ANSWER_BYTES);
    text.extend_from_slice(begin);
    serde_json::to_writer(&mut text, value).expect("answers are plain structures");
    let (_, own) = text.split_at_mut(begin.len());
    match own {
        [b'{', b'}'] => {
            text.truncate(begin.len());
            text.push(b'}');
        }
        [brace @ b'{', rest @ ..] if !rest.starts_with(br#""ok":"#) => *brace = b',',
        _ => drop(text.drain(..begin.len())),
    }
    text
}

/// An answer with JSON text. It ends with a newline, so that a shell's prompt starts on its own
/// line.
#[must_use]
pub fn json_bytes(status: StatusCode, mut bytes: Bytes) -> Response<Body> {
    if !bytes.ends_with(b"\n") {
        let mut line = BytesMut::from(bytes);
        line.extend_from_slice(b"\n");
        bytes = line.freeze();
    }
    let mut response = Response::new(Body::full(bytes));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// Puts each field of a complete JSON answer on its own line. Streams stay as they are.
#[must_use]
pub fn pretty(mut response: Response<Body>) -> Response<Body> {
    let is_json = response
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|it| [JSON.as_bytes(), PROBLEM_JSON.as_bytes()].contains(&it.as_bytes()));
    if is_json && let Some(text) = take_whole(response.body_mut()) {
        *response.body_mut() = Body::full(indented(&text));
    }
    response
}

/// The bytes of a body that is complete.
pub(super) fn take_whole(body: &mut Body) -> Option<Bytes> {
    if !matches!(body.0, Kind::Full(_) | Kind::Counted(_)) {
        return None;
    }
    at_once(body)
}

/// The first bytes of a body that is complete, so it never waits and needs no waker.
fn at_once(body: &mut (impl HttpBody<Data = Bytes> + Unpin)) -> Option<Bytes> {
    let mut cx = Context::from_waker(std::task::Waker::noop());
    let Poll::Ready(Some(Ok(frame))) = Pin::new(body).poll_frame(&mut cx) else { return None };
    frame.into_data().ok()
}

/// Counts the memory of a complete answer until its caller has read it. If slow callers leave too
/// many long answers in memory, the answer becomes a 503.
#[must_use]
pub fn within_room(response: Response<Body>) -> Response<Body> {
    within(&ANSWERS, response)
}

fn within(room: &'static Room, mut response: Response<Body>) -> Response<Body> {
    let bytes = match &response.body().0 {
        Kind::Full(body) | Kind::Trailed(body, _) => body.size_hint().exact().unwrap_or(0),
        Kind::Counted(_) | Kind::Channel(..) | Kind::Relay(_) | Kind::Events(_) => 0,
    };
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    if bytes <= UNCOUNTED_BYTES_MAX {
        return response;
    }
    let Some(place) = room.try_take(bytes) else {
        return Problem::unavailable("Too many long answers", ROOM_RETRY)
            .detail("this node still holds long answers for callers that read them slowly")
            .hint("try again, or ask for less at once")
            .into_response();
    };
    if let Kind::Trailed(body, trailers) = &mut response.body_mut().0 {
        let trailers = trailers.take().unwrap_or_default();
        if let Some(bytes) = at_once(body) {
            *response.body_mut() = Body::with_trailers(hold(bytes, place), trailers);
        }
    } else if let Some(text) = take_whole(response.body_mut()) {
        *response.body_mut() = Body::full(hold(text, place));
    }
    response
}

/// Reads a request body that should be JSON. Its type is checked before any of it is read. Parse
/// the result with [`parse_json`].
///
/// # Errors
/// 415 for another type, and the errors of [`read`].
pub async fn read_json<B>(request: &mut Request<B>, limit: &BodyLimit) -> Result<Bytes, Problem>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    check_json(request.headers())?;
    read(request, limit).await
}

/// Reads the body of a request.
///
/// # Errors
/// 413 over the limit, 408 when it is too slow, 400 when it ends early, 429 when there is no memory
/// for it. If the body is only a little too long, the rest is read and dropped, and the connection
/// stays open. Otherwise it is closed.
pub async fn read<B>(request: &mut Request<B>, limit: &BodyLimit) -> Result<Bytes, Problem>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let is_short = request.body().size_hint().exact().is_some_and(|it| it <= SHORT_BYTES_MAX);
    let room = if is_short { &SHORT_REQUESTS } else { &REQUESTS };
    let queue = (request.version() == Version::HTTP_2).then_some(&WAITING);
    read_within(room, Wait { timeout: ROOM_TIMEOUT, queue }, request, limit).await
}

/// Reserves memory for a gRPC message of `bytes`, unless it is short.
pub(super) async fn reserve_message(
    bytes: usize,
    timeout: Duration,
) -> Result<Option<SemaphorePermit<'static>>, Problem> {
    if bytes <= UNCOUNTED_BYTES_MAX {
        return Ok(None);
    }
    let is_short = u64::try_from(bytes).is_ok_and(|it| it <= SHORT_BYTES_MAX);
    let room = if is_short { &SHORT_REQUESTS } else { &REQUESTS };
    take(room, Wait { timeout, queue: Some(&WAITING) }, bytes).await.map(Some).ok_or_else(no_room)
}

fn no_room() -> Problem {
    Problem::too_many_requests("Too many large requests", ROOM_RETRY)
        .detail("the bodies of other requests use all the memory for bodies")
        .hint("send fewer large requests at once")
}

async fn read_within<B>(
    room: &'static Semaphore,
    wait: Wait,
    request: &mut Request<B>,
    limit: &BodyLimit,
) -> Result<Bytes, Problem>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let bytes_max = u64::try_from(limit.bytes_max).unwrap_or(u64::MAX);
    // A caller that waits for `100 Continue` has sent no body that would have to be read.
    let waits = request.headers().contains_key(EXPECT);
    let body = request.body_mut();
    let too_large = |size| Problem::payload_too_large(limit.name, bytes_max, size);
    if let Some(size) = body.size_hint().exact().filter(|&size| size > bytes_max) {
        if !waits && size <= bytes_max.saturating_add(DISCARD_BYTES_MAX) {
            // The answer is the same whether this works or not.
            drop(timeout(limit.read_timeout, discard(body, size)).await);
        }
        return Err(too_large(Some(size)));
    }
    let gathered = match reserve(room, wait, body).await {
        Ok(place) => {
            let gathered = gather(room, wait, place, body, limit.bytes_max);
            timeout(limit.read_timeout, gathered).await
        }
        Err(NoRoom) => Ok(Ok(None)),
    };
    match gathered {
        Ok(Ok(Some((bytes, Some(place))))) => Ok(hold(bytes, place)),
        Ok(Ok(Some((bytes, None)))) => Ok(bytes),
        Ok(Ok(None)) => {
            if !waits {
                // A caller that is still sending would see a cut connection instead of the answer.
                let discarded = async {
                    // With HTTP/2, a body that waits here would keep memory.
                    let _turn =
                        if wait.queue.is_none() { DISCARDS.acquire().await.ok() } else { None };
                    discard(body, bytes_max).await
                };
                drop(timeout(limit.read_timeout, discarded).await);
            }
            Err(no_room())
        }
        Ok(Err(CollectError::TooLong { read })) => {
            let rest = discard(body, DISCARD_BYTES_MAX);
            let rest = timeout(limit.read_timeout, rest).await.ok().flatten();
            Err(too_large(rest.map(|rest| read + rest)))
        }
        Ok(Err(CollectError::Broken(error))) => Err(incomplete(&error)),
        Err(_) => Err(Problem::request_timeout(limit.read_timeout)),
    }
}

/// Parses JSON. An empty body counts as `{}`, so that the endpoint can say which field is missing.
/// `T` may borrow, as `&RawValue` does.
///
/// # Errors
/// 400 with line and column.
pub fn parse_json<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Problem> {
    let bytes = if bytes.is_empty() { b"{}" } else { bytes };
    serde_json::from_slice(bytes).map_err(|error| {
        let what = if error.is_data() { "Unexpected JSON" } else { "Malformed JSON" };
        Problem::bad_request(what)
            .detail(error.to_string())
            .member("line", error.line())
            .member("column", error.column())
    })
}

/// Checks that the headers allow a JSON body: they declare JSON, or nothing.
///
/// # Errors
/// 415, with a hint for curl, which declares every body as a form.
pub fn check_json(headers: &HeaderMap) -> Result<(), Problem> {
    let Some(value) = headers.get(CONTENT_TYPE).filter(|value| **value != JSON) else {
        return Ok(());
    };
    let essence = essence(value);
    let is_json = essence == "application/json"
        || (essence.starts_with("application/") && essence.ends_with("+json"));
    if is_json {
        return Ok(());
    }
    Err(Problem::unsupported_media_type(&String::from_utf8_lossy(value.as_bytes())))
}

/// Whether the body is declared as JSON values, one on each line.
#[must_use]
pub fn is_ndjson(headers: &HeaderMap) -> bool {
    headers
        .get(CONTENT_TYPE)
        .is_some_and(|value| *value != JSON && essence(value).as_bytes() == NDJSON.as_bytes())
}

/// A media type without its parameters.
fn essence(value: &HeaderValue) -> String {
    let text = String::from_utf8_lossy(value.as_bytes());
    text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// Why a body was not read completely.
#[derive(Debug)]
pub(super) enum CollectError<E> {
    /// It is longer than allowed.
    TooLong {
        /// Bytes that were read, more than allowed.
        read: u64,
    },
    /// It ended early.
    Broken(E),
}

/// Reads all of `body`, at most `bytes_max` bytes. It waits while other answers use all the memory
/// for answers.
pub(super) async fn collect<B>(
    body: &mut B,
    bytes_max: usize,
) -> Result<Bytes, CollectError<B::Error>>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    // This waits for memory as long as its caller waits, so there is always a result. The memory is
    // released before the body is used. Otherwise a caller that keeps one answer and asks for the
    // next could wait for itself.
    let place = reserve(&REPLIES, Wait::FOR_EVER, body).await.unwrap_or_default();
    let gathered = gather(&REPLIES, Wait::FOR_EVER, place, body, bytes_max).await?;
    Ok(gathered.map(|(bytes, _)| bytes).unwrap_or_default())
}

/// No memory was free in time.
struct NoRoom;

/// Reserves memory for a body that declares its length, unless it is short.
async fn reserve<B: HttpBody>(
    room: &'static Semaphore,
    wait: Wait,
    body: &B,
) -> Result<Option<SemaphorePermit<'static>>, NoRoom> {
    let bytes = usize::try_from(body.size_hint().exact().unwrap_or(0)).unwrap_or(usize::MAX);
    if bytes <= UNCOUNTED_BYTES_MAX {
        return Ok(None);
    }
    take(room, wait, bytes).await.map(Some).ok_or(NoRoom)
}

/// Reads all of `body`, at most `bytes_max` bytes, and returns it with its reserved memory, if any;
/// `None` when there is no memory for it in time. A body that arrives in one piece is
/// not copied.
async fn gather<B>(
    room: &'static Semaphore,
    wait: Wait,
    mut place: Option<SemaphorePermit<'static>>,
    body: &mut B,
    bytes_max: usize,
) -> Result<Option<(Bytes, Option<SemaphorePermit<'static>>)>, CollectError<B::Error>>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    let mut only = Bytes::new();
    let mut joined = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(CollectError::Broken)?.into_data() else { continue };
        let length = only.len() + joined.len() + data.len();
        if length > bytes_max {
            return Err(CollectError::TooLong { read: u64::try_from(length).unwrap_or(u64::MAX) });
        }
        if length > UNCOUNTED_BYTES_MAX && place.is_none() {
            // Its length was not declared, so it reserves memory for the longest.
            let Some(taken) = take(room, wait, bytes_max).await else { return Ok(None) };
            place = Some(taken);
        }
        if length == data.len() {
            only = data;
            continue;
        }
        if joined.is_empty() {
            let rest = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
            joined.reserve(length.saturating_add(rest).min(bytes_max));
            joined.extend_from_slice(&std::mem::take(&mut only));
        }
        joined.extend_from_slice(&data);
    }
    let bytes = if joined.is_empty() { only } else { joined.freeze() };
    if let Some(place) = &mut place {
        drop(place.split(place.num_permits().saturating_sub(bytes.len())));
    }
    Ok(Some((bytes, place)))
}

/// Reserves memory for `bytes`, or all there is if that is less.
async fn take(
    room: &'static Semaphore,
    wait: Wait,
    bytes: usize,
) -> Option<SemaphorePermit<'static>> {
    let bytes = u32::try_from(bytes.min(BODIES_BYTES_MAX)).unwrap_or(u32::MAX);
    if let Ok(permit) = room.try_acquire_many(bytes) {
        return Some(permit);
    }
    let _queued = wait.queue.map(Semaphore::try_acquire).transpose().ok()?;
    timeout(wait.timeout, room.acquire_many(bytes)).await.ok()?.ok()
}

/// The error for a body that ended early.
#[must_use]
pub fn incomplete(error: &impl std::fmt::Display) -> Problem {
    Problem::bad_request("Incomplete body").detail(format!("read the body: {error}"))
}

/// Reads `body` to its end and drops it. Returns its length; `None` when it is longer than
/// `bytes_max` or ends early.
pub async fn discard<B>(body: &mut B, bytes_max: u64) -> Option<u64>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    let mut count = 0;
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.ok()?.into_data() else { continue };
        count += u64::try_from(data.len()).unwrap_or(u64::MAX);
        if count > bytes_max {
            return None;
        }
    }
    Some(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::fixture::{Raw, Responder, Server, in_time};
    use hyper::Method;
    use serde_json::{Value, json, value::RawValue};

    const LIMIT: BodyLimit = BodyLimit {
        name: "limits.body_bytes",
        bytes_max: 16,
        read_timeout: Duration::from_secs(5),
    };

    async fn echo(limit: BodyLimit) -> Server {
        Server::start(Responder(move |mut request: Request<Incoming>| async move {
            match read_json(&mut request, &limit).await {
                Ok(bytes) => json_bytes(StatusCode::OK, bytes),
                Err(problem) => problem.into_response(),
            }
        }))
        .await
    }

    fn post(headers: &str, body: &str) -> String {
        format!("{} / HTTP/1.1\r\nhost: a\r\n{headers}\r\n\r\n{body}", Method::POST)
    }

    #[tokio::test]
    async fn a_declared_size_over_the_limit_is_refused_and_the_connection_goes_on() {
        let server = echo(LIMIT).await;
        let mut raw = Raw::open(&server.address).await;
        raw.write(post("content-length: 17", "01234567890123456")).await;
        let (head, body) = raw.read_answer().await;
        assert!(head.starts_with("HTTP/1.1 413 "), "{head}");
        assert!(head.contains("content-type: application/problem+json"), "{head}");
        assert!(body.contains(r#""detail":"the body has 17 bytes; limits.body_bytes allows 16""#));
        raw.write(post("content-length: 2", "{}")).await;
        assert!(raw.read_answer().await.0.starts_with("HTTP/1.1 200 "));
        server.stop().await;
    }

    #[tokio::test]
    async fn a_far_too_large_declared_size_is_refused_before_the_body_is_sent() {
        let server = echo(LIMIT).await;
        let mut raw = Raw::open(&server.address).await;
        raw.write(post("content-length: 99999999\r\nexpect: 100-continue", "")).await;
        let answer = raw.read_to_end().await;
        assert!(answer.starts_with("HTTP/1.1 413 "), "{answer}");
        assert!(answer.contains(r#""size_bytes":99999999"#), "{answer}");
        server.stop().await;
    }

    #[tokio::test]
    async fn a_stream_over_the_limit_is_refused_late_and_the_connection_goes_on() {
        let server = echo(LIMIT).await;
        let mut raw = Raw::open(&server.address).await;
        let chunks = "a\r\n0123456789\r\na\r\n0123456789\r\n0\r\n\r\n";
        raw.write(post("transfer-encoding: chunked", chunks)).await;
        let (head, body) = raw.read_answer().await;
        assert!(head.starts_with("HTTP/1.1 413 "), "{head}");
        assert!(body.contains(r#""size_bytes":20"#), "{body}");
        raw.write(post("transfer-encoding: chunked", "2\r\n{}\r\n0\r\n\r\n")).await;
        assert_eq!(raw.read_answer().await.1, "{}");
        server.stop().await;
    }

    #[tokio::test]
    async fn a_body_that_does_not_arrive_is_given_up() {
        let server = echo(BodyLimit { read_timeout: Duration::from_millis(20), ..LIMIT }).await;
        let mut raw = Raw::open(&server.address).await;
        raw.write(post("content-length: 9", "1")).await;
        assert!(raw.read_answer().await.0.starts_with("HTTP/1.1 408 "));
        server.stop().await;
    }

    fn room() -> &'static Room {
        Box::leak(Box::new(Room::new(2 * UNCOUNTED_BYTES_MAX)))
    }

    #[tokio::test]
    async fn bodies_stay_within_their_memory_and_further_ones_get_429() {
        let room: &'static Semaphore = Box::leak(Box::new(bodies()));
        let read = async |bytes| {
            let limit = BodyLimit { bytes_max: 100 << 20, ..LIMIT };
            let mut request = Request::new(Full::from(vec![b'1'; bytes]));
            let wait = Wait { timeout: Duration::from_millis(20), queue: None };
            read_within(room, wait, &mut request, &limit).await
        };
        let first = read(60 << 20).await.unwrap();
        let refused = read(8 << 20).await.unwrap_err();
        assert_eq!(refused.status(), StatusCode::TOO_MANY_REQUESTS);
        assert!(refused.into_response().headers().contains_key("retry-after"));
        assert!(read(UNCOUNTED_BYTES_MAX).await.is_ok());
        // Any part of it keeps the memory reserved.
        let part = first.slice(..1);
        drop(first);
        assert!(read(8 << 20).await.is_err());
        drop(part);
        // A body that is longer than all the memory for bodies can still be read.
        drop(read(80 << 20).await.unwrap());
        assert_eq!(room.available_permits(), bodies().available_permits());
    }

    #[tokio::test]
    async fn a_body_is_refused_at_once_if_too_many_wait_for_memory() {
        static ROOM: Semaphore = Semaphore::const_new(1);
        static QUEUE: Semaphore = Semaphore::const_new(1);
        let take = || take(&ROOM, Wait { queue: Some(&QUEUE), ..Wait::FOR_EVER }, 1);
        let first = take().await.unwrap();
        let third = async move {
            assert!(take().await.is_none());
            drop(first);
        };
        let (second, ()) = in_time(async { tokio::join!(take(), third) }).await;
        assert!(second.is_some());
        assert_eq!(QUEUE.available_permits(), 1);
    }

    #[tokio::test]
    async fn long_bodies_do_not_use_the_memory_of_short_ones() {
        let all = u32::try_from(BODIES_BYTES_MAX).unwrap();
        let _long = REQUESTS.acquire_many(all).await.unwrap();
        let limit = BodyLimit { bytes_max: 1 << 20, ..LIMIT };
        let mut request = Request::new(Full::from(vec![b'1'; 100 << 10]));
        assert_eq!(in_time(read(&mut request, &limit)).await.unwrap().len(), 100 << 10);
    }

    #[tokio::test]
    async fn a_body_of_unknown_length_releases_the_memory_that_it_does_not_need() {
        let room: &'static Semaphore = Box::leak(Box::new(bodies()));
        let (mut sender, mut body) = Channel::<Bytes, BodyError>::new(4);
        for _ in 0..2 {
            sender.send_data(Bytes::from(vec![b'1'; UNCOUNTED_BYTES_MAX])).await.unwrap();
        }
        drop(sender);
        let gathered = gather(room, Wait::FOR_EVER, None, &mut body, 8 << 20).await;
        let (bytes, place) = gathered.ok().flatten().unwrap();
        assert_eq!(bytes.len(), 2 * UNCOUNTED_BYTES_MAX);
        assert_eq!(place.unwrap().num_permits(), bytes.len());
    }

    #[tokio::test]
    async fn unread_long_answers_block_further_long_ones_but_not_short_ones() {
        let room = room();
        let answer = |bytes| within(room, json_bytes(StatusCode::OK, vec![b'1'; bytes].into()));
        let long = answer(2 * UNCOUNTED_BYTES_MAX);
        assert_eq!(long.status(), StatusCode::OK);
        assert_eq!(answer(UNCOUNTED_BYTES_MAX + 1).status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(answer(UNCOUNTED_BYTES_MAX / 2).status(), StatusCode::OK);
        let taken = long.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(taken.trim_ascii_end().len(), 2 * UNCOUNTED_BYTES_MAX);
        drop(taken);
        assert_eq!(answer(UNCOUNTED_BYTES_MAX + 1).status(), StatusCode::OK);
    }

    #[tokio::test]
    async fn a_form_is_415_with_a_hint_for_curl() {
        let server = echo(LIMIT).await;
        let mut raw = Raw::open(&server.address).await;
        let form = "content-type: application/x-www-form-urlencoded\r\ncontent-length: 2";
        raw.write(post(form, "{}")).await;
        let (head, body) = raw.read_answer().await;
        assert!(head.starts_with("HTTP/1.1 415 "), "{head}");
        assert_eq!(
            body,
            concat!(
                r#"{"ok":false,"type":"urn:paxosd:problem:unsupported-media-type","#,
                r#""title":"Unsupported media type","status":415,"#,
                r#""detail":"the body is application/x-www-form-urlencoded; "#,
                r#"this path takes application/json","#,
                r#""error":"Unsupported media type","#,
                r#""hint":"with curl, add -H 'Content-Type: application/json'"}"#
            )
        );
        for json in ["content-type: application/JSON; charset=utf-8", "accept: */*"] {
            raw.write(post(&format!("{json}\r\ncontent-length: 2"), "{}")).await;
            assert_eq!(raw.read_answer().await.1, "{}");
        }
        server.stop().await;
    }

    #[test]
    fn an_object_begins_with_ok_and_anything_else_stays_as_it_is() {
        let text = |ok, value: Value| String::from_utf8(with_ok(ok, &value)).unwrap();
        assert_eq!(text(true, json!({ "a": 1 })), r#"{"ok":true,"a":1}"#);
        assert_eq!(text(false, json!({ "a": {} })), r#"{"ok":false,"a":{}}"#);
        assert_eq!(text(true, json!({})), r#"{"ok":true}"#);
        assert_eq!(text(true, json!({ "ok": false, "z": 1 })), r#"{"ok":false,"z":1}"#);
        assert_eq!(text(true, json!([{}])), "[{}]");
    }

    #[test]
    fn malformed_json_is_400_with_line_and_column() {
        let problem = parse_json::<Value>(b"{\n  \"value\": }").unwrap_err();
        assert_eq!(
            problem.to_json(),
            concat!(
                r#"{"ok":false,"type":"urn:paxosd:problem:bad-request","#,
                r#""title":"Bad request","status":400,"#,
                r#""detail":"expected value at line 2 column 12","error":"Malformed JSON","#,
                r#""column":12,"line":2}"#
            )
        );
    }

    #[test]
    fn json_of_another_shape_is_400_too() {
        let problem = parse_json::<std::collections::BTreeMap<String, u8>>(br#"{"a":"b"}"#);
        let text = problem.unwrap_err().to_json();
        assert!(text.starts_with(br#"{"ok":false,"type":"urn:paxosd:problem:bad-request""#));
        assert!(String::from_utf8_lossy(&text).contains("Unexpected JSON"));
    }

    #[test]
    fn nothing_reads_as_an_empty_object_and_a_value_keeps_its_bytes() {
        #[derive(Deserialize)]
        struct Send<'a> {
            #[serde(borrow)]
            value: Option<&'a RawValue>,
        }
        assert!(parse_json::<Send<'_>>(b"").unwrap().value.is_none());
        let send: Send<'_> = parse_json(br#"{"value": 1.10}"#).unwrap();
        assert_eq!(send.value.unwrap().get(), "1.10");
    }

    #[tokio::test]
    async fn a_body_in_one_piece_is_not_copied_and_one_in_many_is_joined() {
        let whole = Bytes::from_static(b"abcdef");
        let read = collect(&mut Full::new(whole.clone()), 6).await.unwrap();
        assert_eq!(read.as_ptr(), whole.as_ptr());
        let (mut sender, gone, mut body) = Body::channel(4);
        for part in ["ab", "", "cd", "ef"] {
            sender.send_data(Bytes::from(part)).await.unwrap();
        }
        drop(sender);
        assert_eq!(collect(&mut body, 6).await.unwrap(), whole);
        assert!(!gone.is_cancelled());
        drop(body);
        assert!(gone.is_cancelled(), "the writer learns that nobody reads");
    }
}
