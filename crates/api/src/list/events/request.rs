//! Parses the options of `GET /events`, and passes them on to a learner.

use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use paxosd_config::Config;
use paxosd_core::kv::Scope;
use paxosd_core::resume::{Position, Start};
use paxosd_http::access::out_of_scope;
use paxosd_http::{Problem, Query, sse};
use paxosd_node::clock::parse_rfc3339;
use paxosd_node::learner::Selection;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use tokio::time::Instant;

use crate::list::position::{parse_position, position_options};
use crate::list::stream::StreamOptions;
use crate::list::values::parse_limit;
use crate::request::{is_linearizable, key_or_prefix, millis_option, timeout_of};

/// The longest time that a page waits for an event. Many proxies time out after a minute.
const EVENT_WAIT_MAX: Duration = Duration::from_secs(50);

/// The options that a learner gets as the caller has sent them.
const FORWARDED_OPTIONS: &str =
    "key prefix limit values consistency timeout_ms pretty since until reverse";

/// A parsed `GET /events` request. The caller's permission to read the selected event names has
/// already been checked.
pub(super) struct EventsRequest {
    /// Which events the caller wants, how many, and whether with their values.
    pub(super) selection: Selection,
    pub(super) form: Form,
    pub(super) position: Position,
    /// How many of the newest events the reader begins with. `None` if it has named a position.
    pub(super) last: Option<usize>,
    /// Whether the read must fail if deleted values could have belonged to it. Otherwise it returns
    /// what is left, and says so.
    pub(super) must_be_complete: bool,
    /// Whether a stream begins at the oldest value only because of `?from=oldest`.
    streams_from_oldest: bool,
    pub(super) is_linearizable: bool,
    /// If no event matches yet, a request for a page waits for one until this time.
    pub(super) wait_deadline: Instant,
    /// How long a read of the list of values may take.
    pub(super) timeout: Duration,
}

/// The kind of response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// One page, oldest event first.
    Page,
    /// One page, newest event first.
    ReversePage,
    /// Server-sent events.
    Stream(StreamOptions),
}

impl EventsRequest {
    pub(super) fn of(
        config: &Config,
        scope: &Scope,
        request: &Request<Incoming>,
    ) -> Result<Self, Problem> {
        let query = Query::of(request.uri());
        let names = key_or_prefix(query)?;
        scope.check_read(&names).map_err(|why| out_of_scope(scope, why))?;
        let form = parse_form(request)?;
        let is_from_oldest = query.get("from") == Some("oldest");
        if is_from_oldest && form == Form::ReversePage {
            return Err(bad_query("`reverse` ends at the oldest event, so it cannot begin there"));
        }
        let from = if is_from_oldest { None } else { query.parse("from")? };
        let position = parse_position(request, from, Start::From)?;
        let last = parse_last(config, query)?;
        let limit = match (form, last) {
            (Form::Stream(_), _) => usize::MAX,
            (_, Some(count)) if query.get("limit").is_none() && position.is_none() => count,
            _ => parse_limit(config, query)?,
        };
        let last = last.filter(|_| position.is_none());
        let since_ms = parse_time(query, "since")?;
        let until_ms = parse_time(query, "until")?;
        if since_ms.zip(until_ms).is_some_and(|(since, until)| until < since) {
            return Err(bad_query("`until` is before `since`"));
        }
        let start = match form {
            Form::Stream(_) if is_from_oldest || since_ms.is_some() || last.is_some() => {
                Start::Oldest
            }
            Form::Stream(_) | Form::ReversePage => Start::End,
            Form::Page => Start::Oldest,
        };
        let wants_what_is_left = is_from_oldest || last.is_some() || form == Form::ReversePage;
        let wait = Duration::from_millis(millis_option(query, "wait_ms")?.unwrap_or(0));
        let has_values = query.flag("values", true)?;
        let since_ms = since_ms.unwrap_or(0);
        Ok(Self {
            selection: Selection { names, since_ms, until_ms, limit, has_values },
            form,
            last,
            must_be_complete: query.flag("complete", !wants_what_is_left)?,
            streams_from_oldest: is_from_oldest && position.is_none() && form != Form::Page,
            position: position.unwrap_or(Position { start, earlier: None }),
            is_linearizable: is_linearizable(query)?,
            wait_deadline: Instant::now() + wait.min(EVENT_WAIT_MAX),
            timeout: timeout_of(config, query)?,
        })
    }

    /// Returns whether the request has an option that learners of 0.5.0 do not know.
    pub(super) const fn has_new_option(&self) -> bool {
        let reports_progress =
            matches!(self.form, Form::Stream(options) if options.reports_progress());
        reports_progress || self.streams_from_oldest || self.selection.until_ms.is_some()
    }

    /// Returns whether the response alone tells the reader that retention has cut it short.
    pub(super) fn must_report_cut(&self) -> bool {
        !self.must_be_complete && (self.last.is_some() || self.form == Form::ReversePage)
    }

    /// Returns until when a page that has no event yet goes on scanning. The other half of the
    /// timeout is left for the quorum and for the response.
    pub(super) fn scan_deadline(&self) -> Instant {
        self.wait_deadline.max(Instant::now() + self.timeout / 2)
    }

    /// Returns how much longer a page may wait for an event.
    pub(super) fn remaining_wait(&self) -> Duration {
        self.wait_deadline - Instant::now()
    }

    /// Returns the path and query that forward this request to a learner. The query is built anew,
    /// so that the learner cannot parse it differently and return events whose names were not
    /// authorized.
    pub(super) fn forwarding_path(&self, query: Query<'_>) -> String {
        let option = |name| {
            Some(format!("&{name}={}", percent_encode(&query.bytes(name)?, NON_ALPHANUMERIC)))
        };
        let mut path = match self.form {
            Form::Stream(options) => format!("/events?stream=true{}", options.to_query()),
            Form::Page | Form::ReversePage => {
                format!("/events?stream=false&wait_ms={}", self.remaining_wait().as_millis())
            }
        };
        path.extend(FORWARDED_OPTIONS.split(' ').filter_map(option));
        path.extend(self.last.map(|count| format!("&last={count}")));
        path.extend(self.streams_from_oldest.then_some("&from=oldest"));
        path += if self.must_be_complete { "&complete=true" } else { "&complete=false" };
        path + &position_options(&self.position)
    }
}

fn parse_form(request: &Request<Incoming>) -> Result<Form, Problem> {
    let query = Query::of(request.uri());
    let is_reverse = query.flag("reverse", false)?;
    let first_given =
        |names: &[&'static str]| names.iter().copied().find(|name| query.get(name).is_some());
    if !query.flag("stream", sse::is_preferred(request.headers()))? {
        if let Some(name) = first_given(&["progress_ms", "caught_up", "cursors"]) {
            return Err(bad_query(&format!("a page takes no `{name}`")).hint("add stream=true"));
        }
        // A client node forwards every page with a `wait_ms`, which may be 0.
        if is_reverse && millis_option(query, "wait_ms")?.is_some_and(|ms| ms > 0) {
            return Err(bad_query("`reverse` reads older events, so it takes no `wait_ms`"));
        }
        return Ok(if is_reverse { Form::ReversePage } else { Form::Page });
    }
    if let Some(name) = first_given(&["limit", "until", "wait_ms"]) {
        return Err(bad_query(&format!("a stream has no end, so it takes no `{name}`")));
    }
    if is_reverse {
        let hint = "write last=N to begin a stream with the newest N events";
        return Err(bad_query("a stream cannot run in `reverse`").hint(hint));
    }
    StreamOptions::of(request).map(Form::Stream)
}

/// Parses the option `name` into milliseconds since 1970.
fn parse_time(query: Query<'_>, name: &str) -> Result<Option<u64>, Problem> {
    let Some(text) = query.bytes(name) else { return Ok(None) };
    let text = String::from_utf8_lossy(&text);
    // In a query, the unescaped `+` of an offset has become a space.
    let time_ms = parse_rfc3339(&text).or_else(|| parse_rfc3339(&text.replace(' ', "+")));
    time_ms.map(Some).ok_or_else(|| {
        bad_query(&format!("{name}={text} is not a time"))
            .hint(format!("write a time with its zone, such as {name}=2027-01-05T14:30:00Z"))
    })
}

/// Parses `?last=`.
fn parse_last(config: &Config, query: Query<'_>) -> Result<Option<usize>, Problem> {
    let Some(count) = query.parse("last")? else { return Ok(None) };
    let count_max = config.learner.page_values_max;
    if !(1..=count_max).contains(&count) {
        return Err(bad_query(&format!("last={count} is not in 1 to {count_max}"))
            .hint("reverse=true reads any number of events, newest first"));
    }
    if query.flag("reverse", false)? {
        return Err(bad_query("`last` and `reverse` exclude each other")
            .hint("reverse=true&limit=N returns the newest N events, newest first"));
    }
    if query.get("from").is_some() {
        return Err(bad_query("`last` and `from` both say where to begin").hint("leave one out"));
    }
    Ok(Some(count))
}

fn bad_query(why: &str) -> Problem {
    Problem::bad_request("Bad query").detail(why)
}
