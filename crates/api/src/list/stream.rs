//! Sends the responses to reads and watches of the list. A long response is produced in pieces, at
//! the pace at which its caller reads.
//!
//! A `Text` is a response in progress: it knows which values remain, and formats the next piece.

use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderName};
use hyper::{Request, Response, StatusCode};
use paxosd_core::paxos::message::Reading;
use paxosd_core::types::Index;
use paxosd_http::body::{BodySender, JSON, json_bytes};
use paxosd_http::{Body, Problem, sse};
use paxosd_node::client::problem::RETRY;
use paxosd_node::learner::{Caller, Plan, Selection, Text};
use tokio::time::{Instant, sleep};

use super::ValuesService;
use crate::request::first_event_id;
use crate::response::{HttpResult, abort_body_if_incomplete};

/// The response header that identifies which history of the list of values a watch reads. Each
/// restore from a backup starts a new history.
const HISTORY_HEADER: HeaderName = HeaderName::from_static("paxos-history");

/// The maximum number of chunks that are queued for the connection. A response has only one piece
/// in memory at a time, so a longer queue would stay empty.
const QUEUED_CHUNKS_MAX: usize = 1;

/// How long a new watch waits for a quorum to confirm the index of the newest value. The timeout is
/// short, so that a client node has time left to try another learner.
const NEW_WATCH_QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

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

impl ValuesService {
    /// Returns a response with the values that `plan` selects, formatted by `text`. A long response
    /// is streamed in pieces, and is refused if no memory becomes free within `timeout`.
    pub(crate) async fn respond_with_planned_values(
        &self,
        mut text: Text,
        plan: Plan,
        timeout: Duration,
    ) -> HttpResult {
        if let Some(values) = plan.short(&text) {
            return Ok(json_bytes(StatusCode::OK, text.whole(values)));
        }
        // Release the values that `plan` keeps in memory, because sending may take long.
        drop(plan);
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

    /// Handles `GET /watch` on a learner: streams values as they are delivered.
    pub(crate) async fn watch(&self, request: &Request<Incoming>) -> HttpResult {
        self.open_value_stream(first_event_id(request)?.map(Index::new), None).await
    }

    /// Streams the values from the index `start` on, or only new values if `start` is `None`. With
    /// `events`, only the selected events are sent.
    pub(super) async fn open_value_stream(
        &self,
        start: Option<Index>,
        events: Option<Selection>,
    ) -> HttpResult {
        let next = self.learner.serving_for(false)?.delivered.borrow().next();
        let from = match start {
            Some(from) if from < next => from.max(Index::FIRST),
            // This learner has no value to send yet. Ask a quorum for the real end of the list: if
            // this learner is cut off, the query fails, and another learner serves the watch.
            _ => {
                let end = self.quorum_confirmed_end_index(NEW_WATCH_QUORUM_TIMEOUT).await?;
                start.unwrap_or(end)
            }
        };
        self.learner.check_kept(from).await.map_err(|error| self.read_error(error))?;
        // Tell the caller where the stream starts. An id without data is not an event, but a
        // browser resumes after it.
        let position = start.is_none().then(|| format!("id: {}\n\n", from.get() - 1));
        let mut text = Text::events(from).selecting(events);
        let (mut sender, disconnected, body) = Body::channel(QUEUED_CHUNKS_MAX);
        let service = self.clone();
        self.streams.tracker.spawn(async move {
            let closing = service.streams.closing.clone();
            if let Some(position) = position {
                sender.send_data(position.into()).await.ok();
            }
            let events = closing.run_until_cancelled(service.send_events(&mut text, &mut sender));
            disconnected.run_until_cancelled(events).await;
            abort_body_if_incomplete(!text.is_inside_value(), sender);
        });
        let mut response = sse::stream(body);
        let history =
            self.learner.history().and_then(|history| history.to_string().try_into().ok());
        response.headers_mut().extend(history.map(|history| (HISTORY_HEADER, history)));
        Ok(response)
    }

    /// Returns the index after the newest value, as confirmed by a quorum.
    async fn quorum_confirmed_end_index(&self, timeout: Duration) -> Result<Index, Problem> {
        let newest = Reading { linearizable: true, after: Index::ZERO, from: None, limit: 1 };
        Ok(self.learner.plan(newest, timeout).await?.delivered.next())
    }

    /// Sends new values until the learner stops serving or is cut off, or the caller disconnects.
    async fn send_events(&self, text: &mut Text, sender: &mut BodySender) {
        let Ok(learner) = self.learner.serving() else { return };
        let caller = learner.room.caller();
        let mut delivered = learner.delivered.clone();
        let mut next_position_at = Instant::now();
        let mut unsent_position = None;
        loop {
            text.extend(delivered.borrow_and_update().next());
            while !text.is_whole() {
                let found = text.found();
                let Ok(piece) = self.learner.piece(&caller, text).await else { return };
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
                }
                if sender.send_data(piece).await.is_err() {
                    return;
                }
            }
            let sent = tokio::select! {
                changed = delivered.changed() => if changed.is_ok() { Ok(()) } else { return },
                () = self.until_quorum_check_fails() => return,
                () = sleep(POSITION_REPORT_INTERVAL), if unsent_position.is_some() => {
                    sender.send_data(unsent_position.take().unwrap_or_default()).await
                }
                () = sleep(sse::HEARTBEAT) => sender.send_data(sse::HEARTBEAT_TEXT).await,
            };
            if sent.is_err() {
                return;
            }
        }
    }

    /// Periodically asks a quorum for the index of the newest value, and completes when that fails.
    /// Without this check, a watch on a cut-off learner would look as if nothing were being
    /// written.
    async fn until_quorum_check_fails(&self) {
        loop {
            sleep(IDLE_QUORUM_CHECK_INTERVAL).await;
            if self.quorum_confirmed_end_index(RUNNING_WATCH_QUORUM_TIMEOUT).await.is_err() {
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
    use paxosd_http::body::within_budget;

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
