//! Serves `GET /events`, in pages or as a stream. An event is a value of the list that was appended
//! with a name, and the caller selects events by name or by prefix.
//!
//! A reader resumes with a cursor (`Bookmark`). A restore from a backup starts a new *history* of
//! the list, and may lose values that the reader has already seen. So a cursor names its history
//! and the last value that it passed, and a cursor from another history is verified before it is
//! used.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::ACCEPT;
use paxosd_config::Config;
use paxosd_core::kv::{KeyRange, Scope};
use paxosd_core::paxos::message::Reading;
use paxosd_core::reads::Bookmark;
use paxosd_core::types::Index;
use paxosd_http::access::out_of_scope;
use paxosd_http::{Problem, Query};
use paxosd_node::client::{CallError, UseHttp};
use paxosd_node::learner::{Selection, Text};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use tokio::time::{Instant, sleep, sleep_until};

use super::stream::{IDLE_QUORUM_CHECK_INTERVAL, PAUSE_AFTER_NO_MATCH};
use super::{ListService, ValuesService, parse_read_query};
use crate::request::{first_event_id, key_or_prefix, millis_option};
use crate::response::{HttpResult, with_served_by_header};

/// The longest time that a page waits for an event. Many proxies time out after a minute.
const EVENT_WAIT_MAX: Duration = Duration::from_secs(50);

/// A parsed `GET /events` request. The caller's permission to read the selected event names has
/// already been checked.
struct EventsRequest {
    /// Which event names the caller wants, how many events, and whether with their values.
    selection: Selection,
    /// Whether the response is a stream of server-sent events, instead of one page.
    is_stream: bool,
    /// The first index to read. It takes precedence over the position of `cursor`.
    from: Option<Index>,
    /// The position from which the caller resumes reading, from `?cursor=`.
    cursor: Option<Bookmark>,
    is_linearizable: bool,
    /// If no event matches yet, a request for a page waits for one until this time.
    wait_deadline: Instant,
    /// How long a read of the list of values may take.
    timeout: Duration,
}

impl EventsRequest {
    fn of(config: &Config, scope: &Scope, request: &Request<Incoming>) -> Result<Self, Problem> {
        let query = Query::of(request.uri());
        let names = key_or_prefix(query)?;
        scope.check_read(&names).map_err(|why| out_of_scope(scope, why))?;
        let accepts_stream =
            request.headers().get(ACCEPT).is_some_and(|value| value == "text/event-stream");
        let is_stream = query.flag("stream", accepts_stream)?;
        let cursor = query.parse("cursor")?;
        let (reading, timeout) = parse_read_query(config, query)?;
        if is_stream && query.get("limit").is_some() {
            let why = "a stream has no end, so it takes no `limit`";
            return Err(Problem::bad_request("Bad query").detail(why));
        }
        let limit = reading.limit.try_into().ok().filter(|_| !is_stream).unwrap_or(usize::MAX);
        let from = first_event_id(request)?.map(|index| Index::new(index).max(Index::FIRST));
        Ok(Self {
            selection: Selection { names, limit, has_values: query.flag("values", true)? },
            is_stream,
            from,
            cursor,
            is_linearizable: reading.linearizable,
            wait_deadline: Instant::now()
                + Duration::from_millis(millis_option(query, "wait_ms")?.unwrap_or(0))
                    .min(EVENT_WAIT_MAX),
            timeout,
        })
    }

    /// Returns how much longer a page may wait for an event.
    fn remaining_wait(&self) -> Duration {
        self.wait_deadline - Instant::now()
    }

    /// Returns the path and query that forward this request to a learner. The query is built anew,
    /// so that the learner cannot parse it differently and return events whose names were not
    /// authorized.
    fn forwarding_path(&self, query: Query<'_>) -> String {
        let kept = ["key", "prefix", "limit", "values", "consistency", "timeout_ms", "pretty"];
        let option = |name| {
            Some(format!("&{name}={}", percent_encode(&query.bytes(name)?, NON_ALPHANUMERIC)))
        };
        let mut path = format!(
            "/events?stream={}&wait_ms={}",
            self.is_stream,
            self.remaining_wait().as_millis()
        );
        path.extend(kept.into_iter().filter_map(option));
        path.extend(self.from.map(|from| format!("&from={from}")));
        path.extend(self.cursor.map(|cursor| format!("&cursor={cursor}")));
        path
    }
}

impl ListService {
    /// Handles `GET /events` on a client node, which reads named values (events) from the list of
    /// values. The learner in this process serves the request if it is ready. Otherwise the request
    /// is also forwarded to the other learners, and the first learner that is ready serves it.
    pub(crate) async fn events(&self, scope: &Scope, request: &Request<Incoming>) -> HttpResult {
        let params = EventsRequest::of(&self.settings.config(), scope, request)?;
        let mut forwarded = pin!(self.forward_events(&params, request));
        if let Some((name, local)) = self.local_learner_service() {
            let hedge = async {
                sleep(self.learners.hedge_delay(params.is_linearizable).min(params.timeout)).await;
                forwarded.as_mut().await
            };
            let mut start = pin!(local.start_of_response(&params));
            let (start, forwarding_failure) = tokio::select! {
                biased;
                start = &mut start => (start, None),
                response = hedge => match response {
                    Ok(response) => return Ok(response),
                    Err(failure) => (start.await, Some(failure)),
                },
            };
            if let Ok(start) = start
                && let Ok(response) = local.serve_events(&params, start).await
            {
                return Ok(with_served_by_header(name, response));
            }
            if let Some(failure) = forwarding_failure {
                return Err(failure);
            }
        }
        forwarded.await
    }

    async fn forward_events(
        &self,
        params: &EventsRequest,
        request: &Request<Incoming>,
    ) -> HttpResult {
        let path = params.forwarding_path(Query::of(request.uri()));
        if params.is_stream {
            return self.forward_stream(&path, params.timeout).await;
        }
        let is_linearizable = params.is_linearizable;
        let timeout = params.timeout + params.remaining_wait();
        // The local learner has been slow or has failed, so ask it last.
        let retry = UseHttp { slow: self.learners.local().map(|(id, _)| id) };
        let (learner, response) =
            self.learners.forward(retry, &path, is_linearizable, timeout).await?;
        Ok(with_served_by_header(self.settings.name_of(learner.node()), response))
    }
}

impl ValuesService {
    /// Handles `GET /events` on a learner.
    pub(crate) async fn events(&self, scope: &Scope, request: &Request<Incoming>) -> HttpResult {
        let params = EventsRequest::of(&self.settings.config(), scope, request)?;
        self.serve_events(&params, self.start_of_response(&params).await?).await
    }

    /// Waits until this learner can serve the request, and returns where the response starts.
    /// Returns `None` for a stream that starts with the next new value.
    async fn start_of_response(&self, params: &EventsRequest) -> Result<Option<Bookmark>, Problem> {
        if params.is_stream && params.from.is_none() && params.cursor.is_none() {
            return Ok(None);
        }
        self.start_position(params).await.map(Some)
    }

    /// Responds with a page or a stream that begins at `start`.
    async fn serve_events(&self, params: &EventsRequest, start: Option<Bookmark>) -> HttpResult {
        if let Some(start) = start.filter(|_| !params.is_stream) {
            return self.respond_with_event_page(params, start).await;
        }
        let from = start.map(|start| start.next);
        self.open_value_stream(from, Some(params.selection.clone())).await
    }

    /// Returns the position in the list of values at which the reader starts. A restore from a
    /// backup can leave a gap in the indices, and a position in that gap is moved past it. Fails if
    /// the reader has seen values that the restore lost.
    async fn start_position(&self, params: &EventsRequest) -> Result<Bookmark, Problem> {
        let newest = Reading { linearizable: params.is_linearizable, ..stale_reading(None) };
        let end = self.learner.plan(newest, params.timeout).await?.delivered.next();
        let history = self.learner.history().ok_or(CallError::NotCaughtUp)?;
        let oldest = *self.learner.serving()?.oldest.borrow();
        let next = params.from.or(params.cursor.map(|it| it.next)).unwrap_or(oldest);
        let mut start = Bookmark { next, history, last: 0 };
        match params.cursor.filter(|cursor| cursor.history != history) {
            // The cursor predates a restore from a backup, and the values at `next` are already
            // deleted. No verification is needed, because the read that follows fails for the
            // deleted values.
            Some(_) if next < oldest => return Ok(start),
            // The cursor predates a restore from a backup, but cannot be verified, because the
            // values before it are deleted. That is not an error: a stream that has resumed with
            // `Last-Event-ID` may be far beyond its original cursor.
            Some(cursor) if params.from.is_some() && cursor.next <= oldest => {}
            Some(cursor) => {
                self.verify_cursor_after_restore(cursor, Bookmark { next: end, ..start }, params)
                    .await?;
            }
            None => {}
        }
        start.last = match params.cursor.filter(|_| params.from.is_none()) {
            Some(cursor) => cursor.last,
            // Ignore a failure to read the previous value. That value may be damaged, which may be
            // the very reason why the reader starts after it.
            None => self.digest_of_previous_value(start, params.timeout).await.unwrap_or(0),
        };
        let gap =
            self.learner.gap_around(next).filter(|gap| params.from.is_none() || gap.from == next);
        Ok(Bookmark { next: gap.map_or(next, |gap| gap.until), ..start })
    }

    /// Verifies a `cursor` that was issued before the cluster was restored from a backup. Fails
    /// with 410 unless the list of values still contains the last value that the reader has seen.
    /// `end` is the position after the newest value.
    async fn verify_cursor_after_restore(
        &self,
        cursor: Bookmark,
        end: Bookmark,
        params: &EventsRequest,
    ) -> Result<(), Problem> {
        let last = self
            .digest_of_previous_value(Bookmark { next: cursor.next, ..end }, params.timeout)
            .await?;
        let detail = match last {
            _ if last == cursor.last && cursor.next <= end.next => return Ok(()),
            0 if cursor.next <= end.next => {
                "after a restore, the list does not have the last value that this cursor has passed"
            }
            _ => "a restore has lost values that this cursor has passed",
        };
        Err(Problem::gone("The list was replaced")
            .detail(detail)
            .member("replaced", true)
            .hint("go on with from=INDEX; without it, reading begins at the oldest value"))
    }

    /// Returns the digest of the last value before `start`, or 0 if the list of values does not
    /// have that value.
    async fn digest_of_previous_value(
        &self,
        start: Bookmark,
        timeout: Duration,
    ) -> Result<u64, Problem> {
        let before = start.next.previous();
        let last = self.learner.gap_around(before).map_or(before, |gap| gap.from.previous());
        if last < *self.learner.serving()?.oldest.borrow() {
            return Ok(0);
        }
        let plan =
            self.learner.plan(Reading { limit: 1, ..stale_reading(Some(last)) }, timeout).await?;
        // Scan the value with a filter that matches no event. Nothing is output, but the scan
        // stores the value's digest in the bookmark.
        let no_names =
            Selection { names: KeyRange::One(Bytes::new()), limit: 1, has_values: false };
        let mut text = Text::event_page(no_names, &plan, start);
        drop(plan);
        self.produce_first_piece(&mut text, timeout).await?;
        Ok(text.bookmark().unwrap_or(start).last)
    }

    /// Responds with the next page of events. If there is no event yet, waits for one until the
    /// request's deadline.
    async fn respond_with_event_page(
        &self,
        params: &EventsRequest,
        mut start: Bookmark,
    ) -> HttpResult {
        let deadline = params.wait_deadline;
        let closing = &self.streams.closing;
        let mut delivered = self.learner.serving()?.delivered.clone();
        let mut needs_quorum = false;
        loop {
            let next = Reading { linearizable: needs_quorum, ..stale_reading(Some(start.next)) };
            let plan = self
                .learner
                .plan(next, params.timeout)
                .await
                .map_err(|error| self.read_error(error))?;
            let mut text = Text::event_page(params.selection.clone(), &plan, start);
            let last = plan.delivered;
            drop(plan);
            let (caller, first) = self.produce_first_piece(&mut text, params.timeout).await?;
            start = text.bookmark().unwrap_or(start);
            let must_respond = Instant::now() >= deadline || closing.is_cancelled();
            if must_respond || text.found() != Some(0) || start.next <= last {
                return Ok(self.respond_starting_with_piece(caller, first, text));
            }
            drop((caller, first));
            sleep(PAUSE_AFTER_NO_MATCH).await;
            let grown = async { delivered.wait_for(|index| *index >= start.next).await.is_ok() };
            // A learner that is cut off also receives no values, so it cannot tell whether writes
            // have stopped. After a quiet period, the next read therefore asks a quorum whether
            // there are newer values.
            let quiet = sleep_until(deadline.min(Instant::now() + IDLE_QUORUM_CHECK_INTERVAL));
            needs_quorum = tokio::select! {
                has_grown = grown => !has_grown,
                () = closing.cancelled() => false,
                () = quiet => params.is_linearizable,
            };
        }
    }
}

/// Returns the parameters for a stale read of all values from the index `from` on, or of only the
/// newest value if `from` is `None`.
const fn stale_reading(from: Option<Index>) -> Reading {
    let limit = if from.is_some() { u32::MAX } else { 1 };
    Reading { linearizable: false, after: Index::ZERO, from, limit }
}
