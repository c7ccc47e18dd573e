//! `GET /events`: the values of the list whose names have a prefix, in pages or as a stream.

use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::ACCEPT;
use paxosd_config::Config;
use paxosd_core::kv::{KeyRange, Scope};
use paxosd_core::paxos::message::Reading;
use paxosd_core::reads::{Bookmark, HEDGE};
use paxosd_core::types::Index;
use paxosd_http::access::out_of_scope;
use paxosd_http::{Problem, Query};
use paxosd_node::client::{CallError, UseHttp};
use paxosd_node::learner::{Selection, Text};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use tokio::time::{Instant, sleep, sleep_until};

use super::stream::{CONFIRM_AFTER, GATHER};
use super::{ListService, ValuesService, read_query};
use crate::request::{first_event, key_or_prefix, millis};
use crate::response::{HttpResult, served_by};

/// The longest wait for an event. Many proxies give up after a minute.
const WAIT_MAX: Duration = Duration::from_secs(50);

/// A request whose rights are checked.
struct Asked {
    wanted: Selection,
    is_stream: bool,
    from: Option<Index>,
    cursor: Option<Bookmark>,
    is_linearizable: bool,
    /// Until when a page waits for an event.
    deadline: Instant,
    timeout: Duration,
}

impl Asked {
    fn of(config: &Config, scope: &Scope, request: &Request<Incoming>) -> Result<Self, Problem> {
        let query = Query::of(request.uri());
        let names = key_or_prefix(query)?;
        scope.check_read(&names).map_err(|why| out_of_scope(scope, why))?;
        let accepts = request.headers().get(ACCEPT).is_some_and(|it| it == "text/event-stream");
        let (is_stream, cursor) = (query.flag("stream", accepts)?, query.parse("cursor")?);
        let (reading, timeout) = read_query(config, query)?;
        if is_stream && query.get("limit").is_some() {
            let why = "a stream has no end, so it takes no `limit`";
            return Err(Problem::bad_request("Bad query").detail(why));
        }
        let limit = reading.limit.try_into().ok().filter(|_| !is_stream).unwrap_or(usize::MAX);
        let from = first_event(request)?.map(|it| Index::new(it).max(Index::FIRST));
        Ok(Self {
            wanted: Selection { names, limit, has_values: query.flag("values", true)? },
            is_stream,
            from,
            cursor,
            is_linearizable: reading.linearizable,
            deadline: Instant::now()
                + Duration::from_millis(millis(query, "wait_ms")?.unwrap_or(0)).min(WAIT_MAX),
            timeout,
        })
    }

    fn wait(&self) -> Duration {
        self.deadline - Instant::now()
    }

    /// The same request for a learner, which then cannot read other names into it.
    fn path(&self, query: Query<'_>) -> String {
        let kept = ["key", "prefix", "limit", "values", "consistency", "timeout_ms", "pretty"];
        let option = |name| {
            Some(format!("&{name}={}", percent_encode(&query.bytes(name)?, NON_ALPHANUMERIC)))
        };
        let mut path =
            format!("/events?stream={}&wait_ms={}", self.is_stream, self.wait().as_millis());
        path.extend(kept.into_iter().filter_map(option));
        path.extend(self.from.map(|it| format!("&from={it}")));
        path.extend(self.cursor.map(|it| format!("&cursor={it}")));
        path
    }
}

impl ListService {
    /// The learner of this process serves the events if it can.
    pub(crate) async fn events(&self, scope: &Scope, request: &Request<Incoming>) -> HttpResult {
        let asked = Asked::of(&self.settings.config(), scope, request)?;
        if let Some((name, local)) = self.local_values()
            && let Ok(response) = local.answer(&asked, asked.timeout.min(HEDGE)).await
        {
            return Ok(served_by(name, response));
        }
        let path = asked.path(Query::of(request.uri()));
        if asked.is_stream {
            return self.relay(&path, asked.timeout).await;
        }
        let (is_linearizable, timeout) = (asked.is_linearizable, asked.timeout + asked.wait());
        let (learner, response) =
            self.learners.forward(UseHttp::default(), &path, is_linearizable, timeout).await?;
        Ok(served_by(self.settings.name_of(learner.node()), response))
    }
}

impl ValuesService {
    pub(crate) async fn events(&self, scope: &Scope, request: &Request<Incoming>) -> HttpResult {
        let asked = Asked::of(&self.settings.config(), scope, request)?;
        self.answer(&asked, asked.timeout).await
    }

    /// Fails unless this learner has all confirmed values `within` this time.
    async fn answer(&self, asked: &Asked, within: Duration) -> HttpResult {
        if !asked.is_stream {
            return self.page(asked, self.start(asked, within).await?).await;
        }
        let has_start = asked.from.is_some() || asked.cursor.is_some();
        let from = if has_start { Some(self.start(asked, within).await?.next) } else { None };
        self.stream(from, Some(asked.wanted.clone())).await
    }

    /// Where the reader begins in this history. It steps over indices that a restore has skipped,
    /// unless it has read lost values.
    async fn start(&self, asked: &Asked, within: Duration) -> Result<Bookmark, Problem> {
        let newest = Reading { linearizable: asked.is_linearizable, ..reading(None) };
        let end = self.learner.plan(newest, within).await?.delivered.next();
        let history = self.learner.history().ok_or(CallError::NotCaughtUp)?;
        let oldest = *self.learner.serving()?.oldest.borrow();
        let next = asked.from.or(asked.cursor.map(|it| it.next)).unwrap_or(oldest);
        let mut start = Bookmark { next, history, last: 0 };
        match asked.cursor.filter(|it| it.history != history) {
            // The read says that its values are deleted.
            Some(_) if next < oldest => return Ok(start),
            // A stream that has resumed often may be far beyond its cursor.
            Some(cursor) if asked.from.is_some() && cursor.next <= oldest => {}
            Some(cursor) => self.check(cursor, Bookmark { next: end, ..start }, asked).await?,
            None => {}
        }
        start.last = match asked.cursor.filter(|_| asked.from.is_none()) {
            Some(cursor) => cursor.last,
            // The reader may begin here because the value before is damaged.
            None => self.digest_before(start, asked.timeout).await.unwrap_or(0),
        };
        let gap =
            self.learner.gap_around(next).filter(|it| asked.from.is_none() || it.from == next);
        Ok(Bookmark { next: gap.map_or(next, |it| it.until), ..start })
    }

    /// Fails unless the list, which has this `end`, has all that a `cursor` of another history has
    /// passed.
    async fn check(&self, cursor: Bookmark, end: Bookmark, asked: &Asked) -> Result<(), Problem> {
        let last = self.digest_before(Bookmark { next: cursor.next, ..end }, asked.timeout).await?;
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

    /// The digest of the last value before `start`, or 0 if the list does not have it.
    async fn digest_before(&self, start: Bookmark, timeout: Duration) -> Result<u64, Problem> {
        let before = start.next.previous();
        let last = self.learner.gap_around(before).map_or(before, |gap| gap.from.previous());
        if last < *self.learner.serving()?.oldest.borrow() {
            return Ok(0);
        }
        let plan = self.learner.plan(Reading { limit: 1, ..reading(Some(last)) }, timeout).await?;
        let none = Selection { names: KeyRange::One(Bytes::new()), limit: 1, has_values: false };
        let mut text = Text::event_page(none, &plan, start);
        drop(plan);
        self.first_piece(&mut text, timeout).await?;
        Ok(text.bookmark().unwrap_or(start).last)
    }

    /// Answers with the next events. At the end of the list, it may wait for one.
    async fn page(&self, asked: &Asked, mut start: Bookmark) -> HttpResult {
        let (deadline, closing) = (asked.deadline, &self.streams.closing);
        let mut delivered = self.learner.serving()?.delivered.clone();
        let mut confirms = false;
        loop {
            let next = Reading { linearizable: confirms, ..reading(Some(start.next)) };
            let plan =
                self.learner.plan(next, asked.timeout).await.map_err(|it| self.explain(it))?;
            let (mut text, last) =
                (Text::event_page(asked.wanted.clone(), &plan, start), plan.delivered);
            drop(plan);
            let first = self.first_piece(&mut text, asked.timeout).await?;
            start = text.bookmark().unwrap_or(start);
            let is_over = Instant::now() >= deadline || closing.is_cancelled();
            if is_over || text.found() != Some(0) || start.next <= last {
                return Ok(self.respond_from(first, text));
            }
            drop(first);
            sleep(GATHER).await;
            let grown = async { delivered.wait_for(|it| *it >= start.next).await.is_ok() };
            // A quiet list looks like one that this learner no longer hears of.
            let quiet = sleep_until(deadline.min(Instant::now() + CONFIRM_AFTER));
            confirms = tokio::select! {
                has_grown = grown => !has_grown,
                () = closing.cancelled() => false,
                () = quiet => asked.is_linearizable,
            };
        }
    }
}

/// A read of all that this learner has from an index on, or of its newest value.
const fn reading(from: Option<Index>) -> Reading {
    let limit = if from.is_some() { u32::MAX } else { 1 };
    Reading { linearizable: false, after: Index::ZERO, from, limit }
}
