//! Sends the answers to reads over HTTP, long ones in pieces as their callers take them.

use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response, StatusCode};

use super::ValuesService;
use crate::api::problem::RETRY;
use crate::api::request::first_event;
use crate::api::response::{HttpResult, abort_unless};
use crate::http::body::{BodySender, JSON, json_bytes};
use crate::http::{Body, Problem, sse};
use crate::node::learner::{Caller, Plan, Text};
use crate::types::Index;

/// Chunks between the task that writes an answer and its connection. One piece is made at a time,
/// so it holds no more.
const CHUNKS_MAX: usize = 1;

impl ValuesService {
    /// Answers with `text`, which begins where `plan` says. A long answer that gets no memory
    /// within `timeout` is refused.
    pub(in crate::api) async fn respond_with(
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
        let caller = self.learner.serving()?.room.caller();
        let first = tokio::time::timeout(timeout, self.learner.piece(&caller, &mut text));
        let first = first.await.map_err(|_| no_memory())??;
        if text.is_whole() {
            return Ok(in_one_piece(first));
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
        Ok(response(body))
    }

    /// Streams values as they are delivered.
    pub(in crate::api) async fn watch(&self, request: &Request<Incoming>) -> HttpResult {
        let learner = self.learner.serving_for(false)?;
        let from = first_event(request)?;
        let from = from.map_or_else(|| learner.delivered.borrow().next(), Index::new);
        let from = from.max(Index::FIRST);
        self.learner.check_kept(from).await?;
        let mut text = Text::events(from);
        let (mut to, gone, body) = Body::channel(CHUNKS_MAX);
        let service = self.clone();
        self.streams.tracker.spawn(async move {
            let closing = service.streams.closing.clone();
            let events = closing.run_until_cancelled(service.send_events(&mut text, &mut to));
            gone.run_until_cancelled(events).await;
            abort_unless(!text.is_inside_value(), to);
        });
        Ok(sse::stream(body))
    }

    /// Goes on until the learner does not serve, or the caller has gone.
    async fn send_events(&self, text: &mut Text, to: &mut BodySender) {
        let Ok(learner) = self.learner.serving() else { return };
        let (caller, mut delivered) = (learner.room.caller(), learner.delivered.clone());
        loop {
            text.extend(delivered.borrow_and_update().next());
            if !self.send_rest(&caller, text, to).await {
                return;
            }
            let sent = match tokio::time::timeout(sse::HEARTBEAT, delivered.changed()).await {
                Ok(Ok(())) => Ok(()),
                Ok(Err(_)) => return,
                Err(_) => to.send_data(sse::HEARTBEAT_TEXT).await,
            };
            if sent.is_err() {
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
    use super::*;
    use crate::http::body::within_budget;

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
