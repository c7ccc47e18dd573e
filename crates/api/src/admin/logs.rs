//! Serves `/view-logs`: the state of this node, and its newest events.

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use paxosd_http::body::json as json_response;
use paxosd_http::{Body, Problem, Query, sse};
use paxosd_node::client::problem::stopping;
use paxosd_node::ring::{Entry, EventLine};
use paxosd_survey::ServingPort;
use tokio::sync::mpsc;

use super::AdminService;
use crate::response::HttpResult;

/// The number of events on one page of `/view-logs`, unless the caller sets a limit.
const DEFAULT_EVENT_LIMIT: usize = 100;

/// How many events are copied out of the ring buffer at a time for `?follow`. The limit keeps the
/// memory of a slow reader small.
const FOLLOWED_EVENTS_PER_BATCH: usize = 64;

impl AdminService {
    /// Handles `GET /view-logs`: returns the state and a page of events, or with `?follow` a stream
    /// of events.
    pub(crate) async fn view_logs(
        &self,
        port: ServingPort,
        request: &Request<Incoming>,
    ) -> HttpResult {
        let query = Query::of(request.uri());
        let ring = &self.shared.ring;
        let since = query.parse("since")?.map(|since| ring.seen(since));
        let limit = query.parse("limit")?.unwrap_or(DEFAULT_EVENT_LIMIT);
        if query.flag("follow", false)? {
            if query.get("limit").is_some() {
                let why = "a stream has no end, so it takes no `limit`";
                return Err(Problem::bad_request("Bad query").detail(why));
            }
            let last = sse::last_event_id(request.headers()).map(|last| ring.seen(last));
            let last = last.or(since);
            return Ok(self.follow_events(port, last));
        }
        if let Some(response) =
            self.short_logs_response(port, query, since, query.parse("limit")?).await?
        {
            return Ok(response);
        }
        let state = self.role_state(port).await.ok_or_else(stopping)?;
        let events = since.map_or_else(|| ring.newest(limit), |since| ring.since(since, limit));
        let lines: Vec<_> = events.iter().map(|entry| event_line(port, entry)).collect();
        let body = state.with("name", &self.shared.me.name).with("events", &lines);
        Ok(json_response(StatusCode::OK, &body))
    }

    /// Streams the events after the sequence number `last` as server-sent events. Without `last`,
    /// the stream starts with the next new event.
    fn follow_events(&self, port: ServingPort, last: Option<u64>) -> Response<Body> {
        let (sender, events) = mpsc::channel(64);
        let shared = self.shared.clone();
        let mut newest = shared.ring.changes();
        let mut seen = last.unwrap_or(*newest.borrow());
        self.shared.tracker.spawn(async move {
            loop {
                let page = shared.ring.since(seen, FOLLOWED_EVENTS_PER_BATCH);
                let has_more = page.len() == FOLLOWED_EVENTS_PER_BATCH;
                for entry in page {
                    seen = entry.seq;
                    let data = serde_json::to_string(&event_line(port, &entry)).unwrap_or_default();
                    let event = sse::Event { id: Some(entry.id), event: None, data };
                    if sender.send(event).await.is_err() {
                        return;
                    }
                }
                if has_more {
                    continue;
                }
                tokio::select! {
                    changed = newest.changed() => if changed.is_err() { return },
                    () = sender.closed() => return,
                    () = shared.closing.cancelled() => return,
                }
            }
        });
        sse::respond(events, &self.shared.closing)
    }
}

/// Formats an event as `port` shows it.
pub(super) fn event_line(port: ServingPort, entry: &Entry) -> EventLine {
    match port {
        ServingPort::Api { .. } => entry.line(),
        ServingPort::Monitor => entry.line_without_keys(),
    }
}
