//! Serves `POST /send` with an NDJSON body: appends each line to the list as a value, and responds
//! with one line for each.
//!
//! ```text
//!  body ── Splitter ── LineReader ── gateway      each line a command of its own
//!                        │ responses: LINES_IN_FLIGHT_MAX, in the order of the lines
//!                        └────── ResponseWriter ── response
//! ```
//!
//! The gateway keeps the lines in order. If one of them cannot be appended, the gateway fails all
//! later ones, and the reader ends the stream.
//!
//! The reader pauses while `LINES_IN_FLIGHT_MAX` responses are unsent, so a caller cannot send
//! lines without reading the responses. A caller that stops reading does not delay others: its
//! submitted lines still complete, and then only their short responses stay in memory.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, EXPECT};
use hyper::{Request, Response};
use paxosd_core::paxos::gateway::StreamId;
use paxosd_core::types::{FileLines, IdempotencyKey, WriteGuards};
use paxosd_http::access::Admission;
use paxosd_http::body::{BodySender, DISCARD_BYTES_MAX, NDJSON, discard, incomplete, with_ok};
use paxosd_http::budget::{Budgets, MemoryBudget, OwnedPermit, Permit};
use paxosd_http::lines::{Line, Splitter, Text};
use paxosd_http::{Body, Problem, Query, sse};
use paxosd_node::audit::Origin;
use paxosd_node::client::problem::{RETRY, earlier_line_failed, not_applied, stopping};
use paxosd_node::client::{CallError, ListClient, Submitted};
use paxosd_node::gateway::Append;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::ListService;
use super::guards::{guards_of, reject_file_lines};
use super::readable::check_readable;
use super::send::WriteResponse;
use super::write::idempotency_key_text;
use crate::request::{check_content_encoding, millis_option};
use crate::response::HttpResult;

/// The maximum number of lines of one request whose responses are not sent yet.
const LINES_IN_FLIGHT_MAX: usize = 256;

/// The bytes that each line of a request counts against the memory budget, in addition to the
/// length of its value.
const LINE_OVERHEAD_BYTES: usize = 1 << 10;

/// How many lines of one request are polled concurrently. A line that must query a learner then
/// does not delay the next line.
const LINES_POLLED_AT_ONCE_MAX: usize = 16;

/// How long to wait for more of the request body before the request fails. A caller can send an
/// empty line to keep an idle request alive.
const BODY_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the reader discards the rest of the body after the stream has failed.
const BODY_DISCARD_TIMEOUT: Duration = Duration::from_millis(500);

/// Responses that are ready are sent together, in chunks of about this size.
const RESPONSE_CHUNK_BYTES: usize = 16 << 10;

/// The maximum number of response chunks that are queued for the connection.
const QUEUED_CHUNKS_MAX: usize = 4;

/// A future that waits for the outcome of one line, and returns the response line.
type LineResponseFuture = Pin<Box<dyn Future<Output = LineResponse> + Send>>;

/// The response to one line.
struct LineResponse {
    /// The JSON text, including the newline.
    text: Vec<u8>,
    /// One of the [`LINES_IN_FLIGHT_MAX`] permits, held until the response is sent.
    _permit: Option<OwnedSemaphorePermit>,
}

/// The JSON response to a line whose value was accepted.
#[derive(Serialize)]
struct LineSuccessBody<'a> {
    /// The number of the line in the request body.
    line: u64,
    /// The same fields as in the response to a single write.
    #[serde(flatten)]
    written: &'a WriteResponse,
}

/// Why the reader stops before the end of the body.
enum StopReason {
    /// The caller has disconnected.
    Disconnected,
    /// The stream has failed. The last response line reports this error.
    Failed(Problem),
}

/// Reads the lines of the body, submits their values to the gateway, and queues a
/// `LineResponseFuture` for each.
struct LineReader {
    service: Arc<ListService>,
    /// The caller's identity and permissions.
    caller: Admission,
    body: Incoming,
    /// Splits the chunks of `body` into lines.
    splitter: Splitter,
    /// The number of the first line that has not been submitted or rejected yet.
    next_line_number: u64,
    /// The longest value, in bytes, as configured when the request began.
    value_bytes_max: usize,
    /// The request's `Idempotency-Key`. Each line derives its own key from it.
    idempotency_key: Option<Vec<u8>>,
    /// The guards that all lines share if the request has an idempotency key.
    guards: WriteGuards,
    /// Identifies the lines of this request at the gateway.
    stream: StreamId,
    /// Whether the response to a line waits until the outcome of its write is known.
    waits_for_outcome: bool,
    /// The timeout that the caller has requested for the write of each line, if any.
    timeout_ms: Option<u64>,
    /// Has one permit for each line whose response is not sent yet.
    in_flight_line_permits: Arc<Semaphore>,
    /// This request's memory budget for values whose outcome is still unknown. These values also
    /// count against [`Budgets::lines`], which all requests share.
    request_memory_budget: Arc<MemoryBudget>,
    /// Passes the pending response of each line to the `ResponseWriter`, in line order.
    responses: mpsc::Sender<LineResponseFuture>,
    /// Cancelled when a line has failed in a way that ends the stream.
    line_failed: CancellationToken,
}

/// Writes the responses in the order of their lines.
struct ResponseWriter {
    /// Yields the response to each line of the request, in line order.
    responses: OrderedResponses,
    /// The body of the HTTP response.
    body_sender: BodySender,
}

/// Polls the replies of several lines concurrently, and yields their results in line order.
struct OrderedResponses {
    /// Receives the pending response of each line from the `LineReader`, in line order.
    queue: mpsc::Receiver<LineResponseFuture>,
    /// The replies that were taken from `queue`, oldest first.
    in_progress: VecDeque<ResponseState>,
    /// How many of the replies in `in_progress` are still pending.
    pending_count: usize,
    /// Whether `queue` is closed and empty.
    is_queue_closed: bool,
}

/// The state of the response to one line, after `OrderedResponses` has taken it from its queue.
enum ResponseState {
    /// The line's outcome is not known yet.
    Pending(LineResponseFuture),
    /// The response is ready, and waits for earlier lines, or for the caller to read.
    Ready(LineResponse),
}

impl ListService {
    /// Handles `POST /send` with an NDJSON body: appends each line of the request as one value, and
    /// streams back one result line for each.
    ///
    /// The streaming response is returned at once. A background task then reads the request body,
    /// and writes the results into the response body.
    pub(crate) async fn send_lines(
        &self,
        caller: &Admission,
        request: Request<Incoming>,
    ) -> HttpResult {
        check_content_encoding(request.headers())?;
        reject_file_lines(request.headers())?;
        self.list.await_users().await;
        let query = Query::of(request.uri());
        let limits = self.settings.config().limits.clone();
        let wait = query.flag("wait", true)?;
        let timeout_ms = millis_option(query, "timeout_ms")?;
        let key = idempotency_key_text(request.headers())?.map(Cow::into_owned);
        let expects_continue = request.headers().contains_key(EXPECT);
        let (sender, responses) = mpsc::channel(LINES_IN_FLIGHT_MAX);
        let mut reader = LineReader {
            service: Arc::new(self.clone()),
            caller: caller.clone(),
            body: request.into_body(),
            // Allow one extra byte, because a line may end in `\r` before its line feed.
            splitter: Splitter::new(limits.value_bytes + 1),
            next_line_number: 1,
            value_bytes_max: limits.value_bytes,
            idempotency_key: key,
            guards: guards_of(&caller.caller, None),
            stream: ListClient::new_stream_id(),
            waits_for_outcome: wait,
            timeout_ms,
            in_flight_line_permits: Arc::new(Semaphore::new(LINES_IN_FLIGHT_MAX)),
            request_memory_budget: Arc::new(MemoryBudget::new(limits.request_bytes)),
            responses: sender,
            line_failed: CancellationToken::new(),
        };
        // The server sends `100 Continue` only before the response begins. So if the caller expects
        // it, read from the body first.
        let first =
            if expects_continue { reader.next_body_chunk().await? } else { Some(Bytes::new()) };
        let (body_sender, disconnected, body) = Body::channel(QUEUED_CHUNKS_MAX);
        let writer = ResponseWriter { responses: OrderedResponses::new(responses), body_sender };
        let writer = async move { disconnected.run_until_cancelled_owned(writer.run()).await };
        let lines = async move { tokio::join!(reader.run(first), writer) };
        self.streams.tracker.spawn(Origin::within(Origin::current(), lines));
        let mut response = Response::new(body);
        response.headers_mut().insert(CONTENT_TYPE, NDJSON);
        Ok(sse::unbuffered(response))
    }
}

impl LineReader {
    /// Processes all lines. `first` has the bytes that were already read from the body, or is
    /// `None` if the body has ended. After a failure, queues a last response that says which lines
    /// were not processed.
    async fn run(mut self, first: Option<Bytes>) {
        let closing = self.service.streams.closing.clone();
        // There is no `await` between submitting a line, queueing its reply and advancing
        // `next_line_number`. So cancellation never loses a line or reports it twice.
        let line_failed = self.line_failed.clone();
        let ended = tokio::select! {
            biased;
            () = closing.cancelled() => Err(StopReason::Failed(stopping())),
            () = line_failed.cancelled() => Err(StopReason::Failed(earlier_line_failed())),
            ended = self.submit_all(first) => ended,
        };
        if ended.is_ok() {
            self.service.list.end_stream(self.stream).await;
        } else {
            self.service.list.abort_stream(self.stream).await;
        }
        let Err(StopReason::Failed(problem)) = ended else { return };
        let number = self.next_line_number;
        let hint = if self.idempotency_key.is_some() {
            // Advise resending all lines, not just the rest, because each line's idempotency key is
            // derived from its line number.
            format!(
                "nothing from line {number} on was taken: send all lines again under the same key, \
                 and none is applied twice"
            )
        } else {
            // Lines before `number` may fail too, after this hint was written.
            format!(
                "nothing from line {number} on was taken: continue after the last line that was \
                 appended; if its outcome is not known, ask GET /requests/ID"
            )
        };
        let last = error_line(number, not_applied(problem).hint(hint));
        let last = LineResponse { text: last, _permit: None };
        let Self { mut body, responses, .. } = self;
        // This fails only if the writer has ended, which means that the caller has disconnected.
        drop(responses.send(Box::pin(std::future::ready(last))).await);
        drop(responses);
        // Drain the body. Otherwise a caller that is still sending loses its connection before it
        // has read the responses.
        drop(timeout(BODY_DISCARD_TIMEOUT, discard(&mut body, DISCARD_BYTES_MAX)).await);
    }

    /// Submits each line of the request body as a write. `first` has the bytes that were already
    /// read.
    async fn submit_all(&mut self, first: Option<Bytes>) -> Result<(), StopReason> {
        let mut next = first;
        while let Some(mut chunk) = next {
            while let Some(line) = self.splitter.next(&mut chunk) {
                self.submit_line(&line).await?;
                self.next_line_number = line.number + 1;
            }
            next = self.next_body_chunk().await.map_err(StopReason::Failed)?;
        }
        if let Some(line) = self.splitter.finish() {
            self.submit_line(&line).await?;
            self.next_line_number = line.number + 1;
        }
        Ok(())
    }

    /// Returns the next bytes of the body, or `None` at its end.
    async fn next_body_chunk(&mut self) -> Result<Option<Bytes>, Problem> {
        loop {
            let frame = timeout(BODY_IDLE_TIMEOUT, self.body.frame());
            match frame.await.map_err(|_| idle_timeout_error())? {
                None => return Ok(None),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
                Some(Err(error)) => return Err(incomplete(&error)),
            }
        }
    }

    /// Submits the value of one line as a write, and queues the pending response. First waits until
    /// the request is below its limits on lines in flight and on memory. An invalid line gets an
    /// error response, and an empty line gets no response.
    async fn submit_line(&mut self, line: &Line) -> Result<(), StopReason> {
        let value = parse_line_value(line, self.value_bytes_max).transpose();
        let Some(value) = value else { return Ok(()) };
        // Take a permit of `in_flight_line_permits` before reserving any memory. A caller that does
        // not read its responses then waits here, and holds no memory that others need.
        let permit = self
            .in_flight_line_permits
            .clone()
            .acquire_owned()
            .await
            .map_err(|_| StopReason::Disconnected)?;
        let value = match value {
            Ok(value) => value,
            Err(problem) => {
                let text = error_line(line.number, not_applied(problem));
                let response = LineResponse { text, _permit: Some(permit) };
                let reply = Box::pin(std::future::ready(response));
                return self.responses.send(reply).await.map_err(|_| StopReason::Disconnected);
            }
        };
        let request_memory = self.request_memory_budget.take_owned(value.len()).await;
        let shared_memory = acquire_shared_line_memory(value.len() + LINE_OVERHEAD_BYTES)
            .await
            .map_err(StopReason::Failed)?;
        let queue_slot = self.responses.reserve().await.map_err(|_| StopReason::Disconnected)?;
        let append = self.append_of(line.number, value);
        // Only count the line. It waits for earlier lines on purpose, so its time says nothing.
        drop(self.service.list.meter(&append.values));
        let submitted = self.service.list.submit(append, Some(self.stream)).await;
        let memory = (request_memory, shared_memory);
        queue_slot.send(self.response_future(line.number, submitted, permit, memory));
        Ok(())
    }

    /// Returns the write for the line `number`.
    fn append_of(&self, number: u64, value: Bytes) -> Append {
        let file_key = self.idempotency_key.as_deref();
        let guards = file_key.map(|key| {
            let lines = FileLines { file: IdempotencyKey::of(key), first: number, last: number };
            Box::new(WriteGuards { lines: Some(lines), ..self.guards })
        });
        Append {
            values: vec![value],
            key: file_key.map(|key| idempotency_key_of_line(key, number)),
            guards,
            pass: self.service.list.permissions(&self.caller).pass(),
            timeout: self.service.timeout(self.timeout_ms),
            wait: self.waits_for_outcome,
        }
    }

    /// Returns the future for the response to a submitted line. The future holds `memory` until the
    /// outcome is known.
    fn response_future(
        &self,
        number: u64,
        submitted: Result<Submitted, CallError>,
        permit: OwnedSemaphorePermit,
        memory: (OwnedPermit, Permit),
    ) -> LineResponseFuture {
        let service = self.service.clone();
        let line_failed = self.line_failed.clone();
        Box::pin(async move {
            let settled = async { service.list.settled(submitted?).await }.await;
            drop(memory);
            let text = match settled {
                Ok(settled) => {
                    success_line(number, &WriteResponse::of(settled, "value sent", false))
                }
                Err(error) => {
                    if !error.continues_stream() {
                        line_failed.cancel();
                    }
                    error_line(number, error.into())
                }
            };
            LineResponse { text, _permit: Some(permit) }
        })
    }
}

/// Reserves `bytes` of the memory budget for NDJSON lines, which all requests share. Fails with 429
/// if the memory does not become free in time.
async fn acquire_shared_line_memory(bytes: usize) -> Result<Permit, Problem> {
    timeout(BODY_IDLE_TIMEOUT, Budgets::of_process().lines.take(bytes)).await.map_err(|_| {
        Problem::too_many_requests("Too many lines in flight", RETRY)
            .detail("other requests are using all the memory that is reserved for lines")
    })
}

impl ResponseWriter {
    /// Sends the response lines to the caller, until the last is sent or the caller disconnects.
    async fn run(mut self) {
        let mut text = Vec::new();
        // The permits of the responses that are buffered in `text`.
        let mut permits = Vec::new();
        loop {
            let response = tokio::select! {
                biased;
                response = self.responses.next(), if text.len() < RESPONSE_CHUNK_BYTES => response,
                // Send the responses that are ready before waiting for the next one.
                () = std::future::ready(()), if !text.is_empty() => {
                    if !self.send(std::mem::take(&mut text)).await {
                        return;
                    }
                    permits.clear();
                    continue;
                }
            };
            let Some(LineResponse { text: more, _permit: permit }) = response else { break };
            text.extend_from_slice(&more);
            permits.push(permit);
        }
        if !text.is_empty() {
            // This is the last chunk, so it does not matter whether the caller is still connected.
            self.send(text).await;
        }
    }

    /// Sends a part of the response, and polls the later lines meanwhile. Returns whether the
    /// caller is still connected.
    async fn send(&mut self, text: Vec<u8>) -> bool {
        tokio::select! {
            biased;
            sent = self.body_sender.send_data(Bytes::from(text)) => sent.is_ok(),
            never = self.responses.poll_forever() => match never {},
        }
    }
}

impl OrderedResponses {
    fn new(queue: mpsc::Receiver<LineResponseFuture>) -> Self {
        Self { queue, in_progress: VecDeque::new(), pending_count: 0, is_queue_closed: false }
    }

    /// Returns the response to the next line, or `None` after the last. This is cancel-safe.
    async fn next(&mut self) -> Option<LineResponse> {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Keeps polling the pending lines, without removing their responses. Never returns.
    async fn poll_forever(&mut self) -> Infallible {
        std::future::poll_fn(|cx| {
            self.poll_all(cx);
            Poll::Pending
        })
        .await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<LineResponse>> {
        self.poll_all(cx);
        match self.in_progress.pop_front() {
            Some(ResponseState::Ready(response)) => Poll::Ready(Some(response)),
            Some(pending) => {
                self.in_progress.push_front(pending);
                Poll::Pending
            }
            None if self.is_queue_closed => Poll::Ready(None),
            None => Poll::Pending,
        }
    }

    /// Takes replies from the queue until [`LINES_POLLED_AT_ONCE_MAX`] are pending, and polls them.
    fn poll_all(&mut self, cx: &mut Context<'_>) {
        loop {
            while self.pending_count < LINES_POLLED_AT_ONCE_MAX && !self.is_queue_closed {
                match self.queue.poll_recv(cx) {
                    Poll::Ready(Some(reply)) => {
                        self.in_progress.push_back(ResponseState::Pending(reply));
                        self.pending_count += 1;
                    }
                    Poll::Ready(None) => self.is_queue_closed = true,
                    Poll::Pending => break,
                }
            }
            let before = self.pending_count;
            for in_progress in &mut self.in_progress {
                if let ResponseState::Pending(reply) = in_progress
                    && let Poll::Ready(response) = reply.as_mut().poll(cx)
                {
                    *in_progress = ResponseState::Ready(response);
                    self.pending_count -= 1;
                }
            }
            if self.pending_count == before {
                return;
            }
        }
    }
}

/// Returns the response line for a value that was accepted.
fn success_line(line: u64, written: &WriteResponse) -> Vec<u8> {
    let mut text = with_ok(true, &LineSuccessBody { line, written });
    text.push(b'\n');
    text
}

/// Returns the response line for a line that failed.
fn error_line(line: u64, problem: Problem) -> Vec<u8> {
    let mut text = problem.member("line", line).to_json().to_vec();
    text.push(b'\n');
    text
}

/// Returns the error for a body that has sent nothing for [`BODY_IDLE_TIMEOUT`].
fn idle_timeout_error() -> Problem {
    Problem::request_timeout(BODY_IDLE_TIMEOUT)
        .detail(format!("nothing arrived for {} ms", BODY_IDLE_TIMEOUT.as_millis()))
}

/// Derives the idempotency key of a line from the key of its request, as `KEY/NUMBER`. So the lines
/// of a repeated request get the same keys. A caller may also pass such a key with a single write.
fn idempotency_key_of_line(key: &[u8], number: u64) -> IdempotencyKey {
    IdempotencyKey::of(&[key, b"/", number.to_string().as_bytes()].concat())
}

/// Returns the JSON value in a line, exactly as the caller wrote it, or `None` for an empty line.
///
/// # Errors
/// 400 that names line and column, 413 over the limit of a value.
fn parse_line_value(line: &Line, bytes_max: usize) -> Result<Option<Bytes>, Problem> {
    let number = line.number;
    let too_long = |bytes: u64| {
        let limit = u64::try_from(bytes_max).unwrap_or(u64::MAX);
        Problem::payload_too_large("limits.value_bytes", limit, Some(bytes))
            .detail(format!("line {number} has {bytes} bytes; limits.value_bytes allows {limit}"))
    };
    let text = match &line.text {
        Text::Whole(text) => text,
        Text::TooLong { bytes } => return Err(too_long(*bytes)),
    };
    if text.iter().all(u8::is_ascii_whitespace) {
        return Ok(None);
    }
    let value: &RawValue = serde_json::from_slice(text).map_err(|error| {
        // serde sees only this line, and calls it line 1. Replace its position with the real one.
        let message = error.to_string();
        let position = format!(" at line {} column {}", error.line(), error.column());
        let reason = message.strip_suffix(&position).unwrap_or(&message);
        Problem::bad_request("Malformed JSON")
            .detail(format!("{reason} at line {number} column {}", error.column()))
            .member("column", error.column())
    })?;
    if value.get() == "null" {
        return Err(Problem::bad_request("Value required").hint("any JSON value but null"));
    }
    if value.get().len() > bytes_max {
        return Err(too_long(u64::try_from(value.get().len()).unwrap_or(u64::MAX)));
    }
    check_readable(value)?;
    // Copy the value, so that it does not keep its whole chunk in memory.
    Ok(Some(Bytes::copy_from_slice(value.get().as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &[u8]) -> Line {
        Line { number: 7, text: Text::Whole(Bytes::copy_from_slice(text)) }
    }

    fn refusal(text: &[u8]) -> String {
        let problem = parse_line_value(&line(text), 16).unwrap_err();
        String::from_utf8(error_line(7, problem)).unwrap()
    }

    #[test]
    fn a_line_is_one_value_as_it_was_written() {
        for (text, value) in [
            ("1.10", "1.10"),
            (" \"ä\" \r", "\"ä\""),
            ("{\"value\": 1}", "{\"value\": 1}"),
            ("[1, 2]", "[1, 2]"),
            ("\"0123456789abcd\"\r", "\"0123456789abcd\""),
        ] {
            assert_eq!(parse_line_value(&line(text.as_bytes()), 16).unwrap().unwrap(), value);
        }
        for empty in ["", " \t\r"] {
            assert_eq!(parse_line_value(&line(empty.as_bytes()), 16).unwrap(), None);
        }
    }

    #[test]
    fn a_bad_line_is_refused_with_its_number_and_the_column() {
        assert_eq!(
            refusal(b"{\"a\": }"),
            concat!(
                r#"{"ok":false,"type":"urn:paxosd:problem:bad-request","#,
                r#""title":"Bad request","status":400,"#,
                r#""detail":"expected value at line 7 column 7","error":"Malformed JSON","#,
                "\"column\":7,\"line\":7}\n"
            )
        );
        assert!(refusal(b"1 2").contains(r#""detail":"trailing characters at line 7 column 3""#));
        assert!(refusal(b"\"\xff\"").contains(r#""error":"Malformed JSON","column":"#));
        assert!(refusal(b"null").contains(r#""error":"Value required""#));
    }

    #[test]
    fn a_line_over_the_limit_is_refused_with_its_size() {
        let detail = r#""detail":"line 7 has 17 bytes; limits.value_bytes allows 16""#;
        assert!(refusal(b"\"0123456789abcde\"").contains(detail));
        let skipped = Line { number: 7, text: Text::TooLong { bytes: 17 } };
        assert!(
            parse_line_value(&skipped, 16)
                .unwrap_err()
                .to_string()
                .starts_with("413 line 7 has 17")
        );
    }

    #[test]
    fn every_line_has_a_key_of_its_own_that_a_single_write_can_use() {
        assert_eq!(idempotency_key_of_line(b"order", 12), IdempotencyKey::of(b"order/12"));
    }

    fn response(text: &str) -> LineResponse {
        LineResponse { text: text.into(), _permit: None }
    }

    #[tokio::test]
    async fn responses_keep_line_order_and_ready_ones_share_a_chunk() {
        let (sender, responses) = mpsc::channel::<LineResponseFuture>(8);
        let (body_sender, _, mut body) = Body::channel(QUEUED_CHUNKS_MAX);
        let (late, waits) = tokio::sync::oneshot::channel::<LineResponse>();
        let ready =
            |text: &str| -> LineResponseFuture { Box::pin(std::future::ready(response(text))) };
        sender.send(ready("1\n")).await.unwrap();
        sender.send(ready("2\n")).await.unwrap();
        sender.send(Box::pin(async { waits.await.unwrap() })).await.unwrap();
        sender.send(ready("4\n")).await.unwrap();
        drop(sender);
        let writer = tokio::spawn(
            ResponseWriter { responses: OrderedResponses::new(responses), body_sender }.run(),
        );
        let mut chunk = async || body.frame().await.map(|it| it.unwrap().into_data().unwrap());
        assert_eq!(chunk().await.unwrap(), "1\n2\n");
        assert!(late.send(response("3\n")).is_ok());
        assert_eq!(chunk().await.unwrap(), "3\n4\n");
        assert_eq!(chunk().await, None);
        writer.await.unwrap();
    }

    #[tokio::test]
    async fn a_slow_line_does_not_block_later_lines() {
        let (sender, responses) = mpsc::channel::<LineResponseFuture>(LINES_POLLED_AT_ONCE_MAX + 1);
        let (body_sender, _, mut body) = Body::channel(QUEUED_CHUNKS_MAX);
        let begun = Arc::new(tokio::sync::Barrier::new(LINES_POLLED_AT_ONCE_MAX));
        for _ in 0..LINES_POLLED_AT_ONCE_MAX {
            let begun = begun.clone();
            let reply = async move {
                // No reply completes before all replies have been polled.
                begun.wait().await;
                response("x")
            };
            sender.send(Box::pin(reply)).await.unwrap();
        }
        drop(sender);
        let writer = tokio::spawn(
            ResponseWriter { responses: OrderedResponses::new(responses), body_sender }.run(),
        );
        let mut text = Vec::new();
        while let Some(frame) = body.frame().await {
            text.extend_from_slice(&frame.unwrap().into_data().unwrap());
        }
        assert_eq!(text, [b'x'; LINES_POLLED_AT_ONCE_MAX]);
        writer.await.unwrap();
    }
    #[tokio::test]
    async fn lines_complete_even_if_the_caller_reads_no_responses() {
        let (sender, responses) = mpsc::channel::<LineResponseFuture>(LINES_IN_FLIGHT_MAX);
        let (body_sender, _, mut body) = Body::channel(1);
        let permits = Arc::new(Semaphore::new(LINES_IN_FLIGHT_MAX));
        let (memory, is_free) = mpsc::channel::<()>(1);
        // Each response fills a chunk, so that the writer blocks on the caller after the first few.
        let text = "x".repeat(RESPONSE_CHUNK_BYTES);
        for _ in 0..LINES_IN_FLIGHT_MAX {
            let permit = permits.clone().acquire_owned().await.unwrap();
            let (memory, text) = (memory.clone(), text.clone());
            let reply = async move {
                tokio::task::yield_now().await;
                drop(memory);
                LineResponse { _permit: Some(permit), ..response(&text) }
            };
            sender.send(Box::pin(reply)).await.unwrap();
        }
        drop((sender, memory));
        let writer = tokio::spawn(
            ResponseWriter { responses: OrderedResponses::new(responses), body_sender }.run(),
        );
        let mut is_free = is_free;
        timeout(Duration::from_secs(10), is_free.recv()).await.expect("all lines are finished");
        assert!(permits.available_permits() < 8, "answers that are not sent keep their permits");
        while let Some(frame) = body.frame().await {
            assert_eq!(frame.unwrap().into_data().unwrap(), text);
        }
        writer.await.unwrap();
        assert_eq!(permits.available_permits(), LINES_IN_FLIGHT_MAX);
    }
}
