//! Sends the responses to reads and watches of the list. A long response is produced in pieces, at
//! the pace at which its caller reads.
//!
//! A `Text` is a response in progress: it knows which values remain, and formats the next piece.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response};
use paxosd_core::resume::{ListState, Position, Start};
use paxosd_core::types::Index;
use paxosd_http::body::{BodySender, JSON};
use paxosd_http::{Body, Problem, Query, sse};
use paxosd_node::client::problem::RETRY;
use paxosd_node::learner::{Caller, Text};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use super::ValuesService;
use super::position::Resumed;
use crate::request::progress_ms;
use crate::response::{HttpResult, abort_body_if_incomplete};

/// The maximum number of chunks that are queued for the connection. A response has only one piece
/// in memory at a time, so a longer queue would stay empty.
const QUEUED_CHUNKS_MAX: usize = 1;

/// How long a new watch waits for a quorum to confirm the index of the newest value. The timeout is
/// short, so that a client node has time left to try another learner.
pub(super) const NEW_WATCH_QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// After this time without a new value, a watch asks a quorum to confirm that there really is none.
pub(super) const IDLE_QUORUM_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// How long a running watch waits for a quorum to confirm the index of the newest value. The
/// timeout is long enough to outlast an election.
const RUNNING_WATCH_QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

/// While an event stream only skips values whose names do not match, it reports its position to the
/// caller at most once in this interval.
const POSITION_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// How long a waiting reader pauses after it has found no matching event. The pause lets its next
/// scan handle several new values at once.
pub(super) const PAUSE_AFTER_NO_MATCH: Duration = Duration::from_millis(10);

/// The options that all streams of the list have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StreamOptions {
    /// Whether the ids of the events are cursors instead of indices.
    has_cursors: bool,
    /// Whether the stream says when it has sent all values that existed at its start.
    pub(super) reports_caught_up: bool,
    /// After this time without a matching event, the stream sends the event `progress`.
    progress_ms: Option<u64>,
}

impl StreamOptions {
    pub(super) fn of<B>(request: &Request<B>) -> Result<Self, Problem> {
        let query = Query::of(request.uri());
        Ok(Self {
            has_cursors: query.flag("cursors", true)?,
            reports_caught_up: query.flag("caught_up", false)?,
            progress_ms: progress_ms(query)?,
        })
    }

    pub(super) const fn reports_progress(self) -> bool {
        self.progress_ms.is_some()
    }

    /// Returns the query options that pass these options on to a learner. Each begins with `&`.
    pub(super) fn to_query(self) -> String {
        let progress = self.progress_ms.map_or_default(|ms| format!("&progress_ms={ms}"));
        format!("&cursors={}&caught_up={}{progress}", self.has_cursors, self.reports_caught_up)
    }
}

/// Says when a stream owes its reader the event `progress`.
struct ProgressTimer {
    /// `None` if the reader has not asked for progress.
    interval: Option<Duration>,
    last_event_at: Instant,
}

impl ProgressTimer {
    fn due_at(&self) -> Option<Instant> {
        Some(self.last_event_at + self.interval?)
    }

    async fn until_due(&self) {
        match self.due_at() {
            Some(due_at) => sleep_until(due_at).await,
            None => std::future::pending().await,
        }
    }

    /// Returns the event `progress` for the stream `text` if it is due, and starts the next
    /// interval. `end` is the index after the newest value.
    fn take_due_event(&mut self, text: &Text, end: Index) -> Option<Bytes> {
        let now = Instant::now();
        self.due_at().filter(|due_at| *due_at <= now && !text.is_inside_value())?;
        self.last_event_at = now;
        let (next, _) = text.rest();
        // An index beyond the end is no position that the reader has reached.
        let id = if next <= end { text.position_report() } else { "\n".to_owned() };
        Some(format!("event: progress\ndata: {{\"next_index\":{next}}}\n{id}").into())
    }
}

impl ValuesService {
    /// Returns a response that streams `text` in pieces. It is refused if no memory becomes free
    /// within `timeout`.
    pub(super) async fn respond_in_pieces(&self, mut text: Text, timeout: Duration) -> HttpResult {
        let (caller, first) = self.produce_first_piece(&mut text, timeout).await?;
        Ok(self.respond_starting_with_piece(caller, first, text))
    }

    /// Produces the first piece of the response body `text`. Also returns this response's share of
    /// the memory budget, which the later pieces need. Fails with 429 if no memory is free within
    /// `timeout`.
    pub(super) async fn produce_first_piece(
        &self,
        text: &mut Text,
        timeout: Duration,
    ) -> Result<(Caller, Bytes), Problem> {
        let caller = self.learner.serving()?.room.caller();
        let first = tokio::time::timeout(timeout, self.learner.piece(&caller, text)).await;
        Ok((caller, first.map_err(|_| out_of_memory_error())??))
    }

    /// Returns a response that begins with the bytes `first`. If the body `text` has more pieces, a
    /// background task streams them.
    pub(super) fn respond_starting_with_piece(
        &self,
        caller: Caller,
        first: Bytes,
        mut text: Text,
    ) -> Response<Body> {
        if text.is_whole() {
            return single_piece_response(first);
        }
        let (mut sender, disconnected, body) = Body::channel(QUEUED_CHUNKS_MAX);
        let service = self.clone();
        self.streams.tracker.spawn(async move {
            let rest = async {
                if sender.send_data(first).await.is_ok() {
                    service.send_remaining_pieces(&caller, &mut text, &mut sender).await;
                }
            };
            disconnected.run_until_cancelled(rest).await;
            abort_body_if_incomplete(text.is_whole(), sender);
        });
        response_with_json_type(body)
    }

    /// Finds where a stream at `position` begins, as [`ValuesService::resume`] does.
    pub(super) async fn resume_stream(
        &self,
        position: &Position,
        confirms_end: bool,
        timeout: Duration,
    ) -> Result<Resumed, Problem> {
        // If this learner has no value to send yet, ask a quorum for the real end of the list. On a
        // learner that is cut off, that fails, and another learner serves the stream.
        let end = self.learner.serving_for(false)?.delivered.borrow().next();
        let is_at_end = position.start == Start::End || position.index() >= Some(end);
        let timeout = if is_at_end { timeout.min(NEW_WATCH_QUORUM_TIMEOUT) } else { timeout };
        self.resume(position, confirms_end || is_at_end, timeout).await
    }

    /// Streams `text`, which begins at `start`, to a reader that has asked for `position`.
    pub(super) async fn open_stream(
        &self,
        position: &Position,
        start: Resumed,
        mut text: Text,
        options: StreamOptions,
    ) -> Response<Body> {
        if options.has_cursors {
            text = text.with_cursors(Some(self.cursor_at(&start, NEW_WATCH_QUORUM_TIMEOUT).await));
        }
        // Tell the reader where the stream starts, unless it knows that. An index beyond the end is
        // no position that the reader has reached.
        let is_news = position.index().is_none() || options.has_cursors;
        let first_id = (is_news && start.next <= start.list.end).then(|| text.position_report());
        let cut = start.reached_cut.then(|| {
            format!("event: reached-cut\ndata: {{\"oldest_index\":{}}}\n\n", start.list.beginning())
        });
        let interval = options.progress_ms.map(Duration::from_millis);
        let progress = ProgressTimer { interval, last_event_at: Instant::now() };
        let catching_up = options.reports_caught_up.then_some(start.list);
        let (mut sender, disconnected, body) = Body::channel(QUEUED_CHUNKS_MAX);
        let service = self.clone();
        self.streams.tracker.spawn(async move {
            let closing = service.streams.closing.clone();
            for notice in [first_id, cut].into_iter().flatten() {
                sender.send_data(notice.into()).await.ok();
            }
            let events = service.send_events(&mut text, catching_up, progress, &mut sender);
            disconnected.run_until_cancelled(closing.run_until_cancelled(events)).await;
            abort_body_if_incomplete(!text.is_inside_value(), sender);
        });
        let mut response = sse::stream(body);
        response.headers_mut().extend(options.progress_ms.map(|ms| (sse::PROGRESS_MS, ms.into())));
        response
    }

    /// Sends new values until the learner stops serving or is cut off, or the caller disconnects.
    /// Sends the event `caught-up` when it reaches the end of the list `catching_up`.
    async fn send_events(
        &self,
        text: &mut Text,
        mut catching_up: Option<ListState>,
        mut progress: ProgressTimer,
        sender: &mut BodySender,
    ) -> Option<()> {
        let learner = self.learner.serving().ok()?;
        let caller = learner.room.caller();
        let mut delivered = learner.delivered.clone();
        let mut next_position_at = Instant::now();
        let mut unsent_position = None;
        // Only a new value restarts this check. Progress events must not put it off.
        let mut cut_off = pin!(self.until_quorum_check_fails());
        loop {
            let end = delivered.borrow_and_update().next();
            text.extend(catching_up.as_ref().map_or(end, |list| list.end));
            loop {
                if let Some(event) = progress.take_due_event(text, end) {
                    sender.send_data(event).await.ok()?;
                }
                if !self.has_next_value(text) {
                    break;
                }
                let found = text.found();
                let piece = self.learner.piece(&caller, text).await.ok()?;
                unsent_position = None;
                // If this piece of the response has no matching event, it only tells the caller how
                // far the stream has scanned. Limit the rate of such position reports.
                if found.is_some() && found == text.found() {
                    if Instant::now() < next_position_at && text.is_whole() {
                        // Do not send this position report yet, but keep a copy of it. The original
                        // bytes must be dropped, because the learner produces the next piece of the
                        // response only after that.
                        unsent_position = Some(Bytes::copy_from_slice(&piece));
                        sleep(PAUSE_AFTER_NO_MATCH).await;
                        continue;
                    }
                    next_position_at = Instant::now() + POSITION_REPORT_INTERVAL;
                } else if text.found().is_some() {
                    progress.last_event_at = Instant::now();
                }
                sender.send_data(piece).await.ok()?;
            }
            if let Some(list) = catching_up.take() {
                let data =
                    json!({ "next_index": list.end.get(), "oldest_index": list.beginning().get() });
                sender
                    .send_data(format!("event: caught-up\ndata: {data}\n\n").into())
                    .await
                    .ok()?;
                continue;
            }
            tokio::select! {
                changed = delivered.changed() => {
                    changed.ok()?;
                    cut_off.set(self.until_quorum_check_fails());
                }
                () = &mut cut_off => return None,
                () = sleep(POSITION_REPORT_INTERVAL), if unsent_position.is_some() => {
                    sender.send_data(unsent_position.take().unwrap_or_default()).await.ok()?;
                }
                () = progress.until_due() => {}
                () = sleep(sse::HEARTBEAT) => sender.send_data(sse::HEARTBEAT_TEXT).await.ok()?,
            }
        }
    }

    /// Moves the stream `text` over indices that a restore has skipped, and returns whether it has
    /// another value to send.
    fn has_next_value(&self, text: &mut Text) -> bool {
        if let Some(gap) = self.learner.gap_around(text.rest().0) {
            text.skip_to(gap.until);
        }
        !text.is_whole()
    }

    /// Periodically asks a quorum for the index of the newest value, and completes when that fails.
    /// Without this check, a watch on a cut-off learner would look as if nothing were being
    /// written.
    async fn until_quorum_check_fails(&self) {
        loop {
            sleep(IDLE_QUORUM_CHECK_INTERVAL).await;
            if self.current_list(true, RUNNING_WATCH_QUORUM_TIMEOUT).await.is_err() {
                return;
            }
        }
    }

    /// Sends the remaining pieces of the response body `text`. Returns whether all of them were
    /// sent.
    async fn send_remaining_pieces(
        &self,
        caller: &Caller,
        text: &mut Text,
        sender: &mut BodySender,
    ) -> bool {
        while !text.is_whole() {
            let Ok(piece) = self.learner.piece(caller, text).await else { return false };
            if sender.send_data(piece).await.is_err() {
                return false;
            }
        }
        true
    }
}

/// Returns a response whose whole body is `piece`. The body is marked as already counted: the
/// learner's memory budget covers these bytes until the caller has read them. The HTTP server's own
/// budget for responses therefore does not count them a second time.
fn single_piece_response(piece: Bytes) -> Response<Body> {
    response_with_json_type(Body::counted(piece))
}

fn response_with_json_type(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// Returns the 429 error for when slow callers have used up the memory budget for responses.
fn out_of_memory_error() -> Problem {
    Problem::too_many_requests("Too many answers wait for their callers", RETRY)
        .detail("the memory for responses is in use by callers who read slowly")
        .hint("try again, or read from another learner")
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use paxosd_http::body::{json_bytes, within_budget};

    use super::*;

    #[test]
    fn a_response_of_one_piece_is_not_counted_twice() {
        let text = |bytes| Bytes::from(vec![b'\n'; bytes]);
        let others = within_budget(json_bytes(StatusCode::OK, text(64 << 20)));
        assert_eq!(others.status(), StatusCode::OK);
        let long = || text(100 << 10);
        let one_more = within_budget(json_bytes(StatusCode::OK, long()));
        assert_eq!(one_more.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(within_budget(single_piece_response(long())).status(), StatusCode::OK);
    }
}
