//! Sends the answers to reads over HTTP, long ones in pieces as their callers take them.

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
use crate::request::first_event;
use crate::response::{HttpResult, abort_unless};

/// Names the history of the list in which a watch runs.
const HISTORY: HeaderName = HeaderName::from_static("paxos-history");

/// Chunks between the task that writes an answer and its connection. One piece is made at a time,
/// so it holds no more.
const CHUNKS_MAX: usize = 1;

/// How long a quorum may take to confirm the end of the list for a new watch. A client node then
/// has time left for another learner.
const OPENED_WITHIN: Duration = Duration::from_secs(2);

/// After this time without a value, a watch asks again. Then it outlasts an election.
pub(super) const CONFIRM_AFTER: Duration = Duration::from_secs(3);
const CONFIRMED_WITHIN: Duration = Duration::from_secs(5);

/// A stream that passes over values of other names tells its position at most this often.
const POSITION_PAUSE: Duration = Duration::from_secs(1);

/// After values of other names, a waiting reader lets some more gather.
pub(super) const GATHER: Duration = Duration::from_millis(10);

impl ValuesService {
    /// Answers with `text`, which begins where `plan` says. A long answer that gets no memory
    /// within `timeout` is refused.
    pub(crate) async fn respond_with(
        &self,
        mut text: Text,
        plan: Plan,
        timeout: Duration,
    ) -> HttpResult {
        if let Some(values) = plan.short(&text) {
            return Ok(json_bytes(StatusCode::OK, text.whole(values)));
        }
        // The answer may take long, and the plan holds values.
        drop(plan);
        let first = self.first_piece(&mut text, timeout).await?;
        Ok(self.respond_from(first, text))
    }

    pub(super) async fn first_piece(
        &self,
        text: &mut Text,
        timeout: Duration,
    ) -> Result<(Caller, Bytes), Problem> {
        let caller = self.learner.serving()?.room.caller();
        let first = tokio::time::timeout(timeout, self.learner.piece(&caller, text)).await;
        Ok((caller, first.map_err(|_| no_memory())??))
    }

    /// Answers with the first piece of `text`, and then with its rest.
    pub(super) fn respond_from(
        &self,
        (caller, first): (Caller, Bytes),
        mut text: Text,
    ) -> Response<Body> {
        if text.is_whole() {
            return in_one_piece(first);
        }
        let (mut to, gone, body) = Body::channel(CHUNKS_MAX);
        let service = self.clone();
        self.streams.tracker.spawn(async move {
            let rest = async {
                if to.send_data(first).await.is_ok() {
                    service.send_rest(&caller, &mut text, &mut to).await;
                }
            };
            gone.run_until_cancelled(rest).await;
            abort_unless(text.is_whole(), to);
        });
        response(body)
    }

    /// Streams values as they are delivered.
    pub(crate) async fn watch(&self, request: &Request<Incoming>) -> HttpResult {
        self.stream(first_event(request)?.map(Index::new), None).await
    }

    /// Streams all values, or only some `events`.
    pub(super) async fn stream(
        &self,
        wanted: Option<Index>,
        events: Option<Selection>,
    ) -> HttpResult {
        let next = self.learner.serving_for(false)?.delivered.borrow().next();
        let from = match wanted {
            Some(from) if from < next => from.max(Index::FIRST),
            // It has nothing to send. If it is cut off, another learner should take the watch.
            _ => {
                let end = self.confirmed_end(OPENED_WITHIN).await?;
                wanted.unwrap_or(end)
            }
        };
        self.learner.check_kept(from).await.map_err(|it| self.explain(it))?;
        // Without data it is no event, but a browser continues after it.
        let position = wanted.is_none().then(|| format!("id: {}\n\n", from.get() - 1));
        let mut text = Text::events(from).selecting(events);
        let (mut to, gone, body) = Body::channel(CHUNKS_MAX);
        let service = self.clone();
        self.streams.tracker.spawn(async move {
            let closing = service.streams.closing.clone();
            if let Some(position) = position {
                to.send_data(position.into()).await.ok();
            }
            let events = closing.run_until_cancelled(service.send_events(&mut text, &mut to));
            gone.run_until_cancelled(events).await;
            abort_unless(!text.is_inside_value(), to);
        });
        let mut response = sse::stream(body);
        let history = self.learner.history().and_then(|it| it.to_string().try_into().ok());
        response.headers_mut().extend(history.map(|it| (HISTORY, it)));
        Ok(response)
    }

    /// The index after the newest value, as a quorum confirms it.
    async fn confirmed_end(&self, timeout: Duration) -> Result<Index, Problem> {
        let newest = Reading { linearizable: true, after: Index::ZERO, from: None, limit: 1 };
        Ok(self.learner.plan(newest, timeout).await?.delivered.next())
    }

    /// Goes on until the learner does not serve or is cut off, or the caller has gone.
    async fn send_events(&self, text: &mut Text, to: &mut BodySender) {
        let Ok(learner) = self.learner.serving() else { return };
        let (caller, mut delivered) = (learner.room.caller(), learner.delivered.clone());
        let (mut position_at, mut untold) = (Instant::now(), None);
        loop {
            text.extend(delivered.borrow_and_update().next());
            while !text.is_whole() {
                let found = text.found();
                let Ok(piece) = self.learner.piece(&caller, text).await else { return };
                untold = None;
                if found.is_some() && found == text.found() {
                    if Instant::now() < position_at && text.is_whole() {
                        // A copy, because the next piece waits for this one.
                        untold = Some(Bytes::copy_from_slice(&piece));
                        sleep(GATHER).await;
                        continue;
                    }
                    position_at = Instant::now() + POSITION_PAUSE;
                }
                if to.send_data(piece).await.is_err() {
                    return;
                }
            }
            let sent = tokio::select! {
                changed = delivered.changed() => if changed.is_ok() { Ok(()) } else { return },
                () = self.until_unconfirmed() => return,
                () = sleep(POSITION_PAUSE), if untold.is_some() => {
                    to.send_data(untold.take().unwrap_or_default()).await
                }
                () = sleep(sse::HEARTBEAT) => to.send_data(sse::HEARTBEAT_TEXT).await,
            };
            if sent.is_err() {
                return;
            }
        }
    }

    /// A quiet list looks like one that this learner no longer hears of.
    async fn until_unconfirmed(&self) {
        loop {
            sleep(CONFIRM_AFTER).await;
            if self.confirmed_end(CONFIRMED_WITHIN).await.is_err() {
                return;
            }
        }
    }

    /// Sends what is left of `text`. Whether that worked.
    async fn send_rest(&self, caller: &Caller, text: &mut Text, to: &mut BodySender) -> bool {
        while !text.is_whole() {
            let Ok(piece) = self.learner.piece(caller, text).await else { return false };
            if to.send_data(piece).await.is_err() {
                return false;
            }
        }
        true
    }
}

/// An answer of one piece. The learner counts it until the caller has taken it, so do not count
/// it again with the other answers of the node.
fn in_one_piece(piece: Bytes) -> Response<Body> {
    response(Body::counted(piece))
}

fn response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// The error when slow callers have used up the memory budget for responses.
fn no_memory() -> Problem {
    Problem::too_many_requests("Too many answers wait for their callers", RETRY)
        .detail("the memory for answers is in use by callers who read slowly")
        .hint("try again, or read from another learner")
}

#[cfg(test)]
mod tests {
    use paxosd_http::body::within_budget;

    use super::*;

    #[test]
    fn an_answer_of_one_piece_is_not_counted_twice() {
        let text = |bytes| Bytes::from(vec![b'\n'; bytes]);
        let others = within_budget(json_bytes(StatusCode::OK, text(64 << 20)));
        assert_eq!(others.status(), StatusCode::OK);
        let long = || text(100 << 10);
        let one_more = within_budget(json_bytes(StatusCode::OK, long()));
        assert_eq!(one_more.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(within_budget(in_one_piece(long())).status(), StatusCode::OK);
    }
}
