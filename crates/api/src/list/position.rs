//! Parses a reader's position from its request, and finds the index at which the reader begins.
//! `paxosd_core::resume` makes that decision. This module supplies the state of the list, and turns
//! a refusal into an HTTP error.

use std::time::Duration;

use hyper::header::HeaderName;
use hyper::{Request, Response};
use paxosd_core::paxos::message::Reading;
use paxosd_core::reads::Bookmark;
use paxosd_core::resume::{ListState, Position, Refusal, Start};
use paxosd_core::types::Index;
use paxosd_http::{Body, Problem, Query};
use paxosd_node::client::CallError;
use serde_json::json;

use super::ValuesService;
use super::older_learner::from_current_learner;
use crate::request::{id_after_last_event, last_event_id};

/// The response header that identifies the history of the list. Each restore begins a new one.
const HISTORY_HEADER: HeaderName = HeaderName::from_static("paxos-history");

/// The response header with the index at which the list begins.
const OLDEST_INDEX_HEADER: HeaderName = HeaderName::from_static("paxos-oldest-index");

/// Where a reader begins.
#[derive(Debug, Clone)]
pub(super) struct Resumed {
    /// The index of the first value to read.
    pub(super) next: Index,
    /// The list as the learner had it at that moment.
    pub(super) list: ListState,
    /// Whether the reader has asked for events that retention may have deleted.
    pub(super) reached_cut: bool,
    /// The digest of the value before `next`, if the reader's cursor has supplied it.
    known_digest: Option<u64>,
}

/// Returns the position that `request` names, or `None` if it names none. `Last-Event-ID` takes
/// precedence over `?from=`, and that over `?cursor=`. `from` is the index in `?from=`, and
/// `meaning` says what it means on this route.
pub(super) fn parse_position<B>(
    request: &Request<B>,
    from: Option<u64>,
    meaning: fn(Index) -> Start,
) -> Result<Option<Position>, Problem> {
    let query = Query::of(request.uri());
    let last_id = last_event_id(request);
    if let Some(cursor) = last_id.and_then(|id| id.to_str().ok()?.trim().parse().ok()) {
        return Ok(Some(Position { start: Start::Cursor(cursor), earlier: None }));
    }
    let cursor = query.parse("cursor")?;
    let Some(index) = id_after_last_event(request)?.or(from).map(Index::new) else {
        return Ok(cursor.map(|cursor| Position { start: Start::Cursor(cursor), earlier: None }));
    };
    let is_resumed = last_id.is_some() || query.flag("resumed", false)?;
    let start = if is_resumed { Start::After(index.previous()) } else { meaning(index) };
    Ok(Some(Position { start, earlier: cursor }))
}

/// Returns the query options that pass `position` on to a learner. Each begins with `&`.
pub(super) fn position_options(position: &Position) -> String {
    let start = match position.start {
        Start::Oldest | Start::End => String::new(),
        Start::From(index) | Start::Exactly(index) => format!("&from={index}"),
        Start::After(last) => format!("&from={}&resumed=true", last.next()),
        Start::Cursor(cursor) => format!("&cursor={cursor}"),
    };
    let earlier = position.earlier.map(|cursor| format!("&cursor={cursor}"));
    start + &earlier.unwrap_or_default()
}

/// Adds the headers that describe `list` to `response`.
pub(super) fn with_list_headers(list: &ListState, mut response: Response<Body>) -> Response<Body> {
    let history = list.history.to_string().try_into().ok();
    response.headers_mut().extend(history.map(|history| (HISTORY_HEADER, history)));
    response.headers_mut().insert(OLDEST_INDEX_HEADER, list.beginning().get().into());
    from_current_learner(response)
}

/// Returns whether `response` comes from a list whose oldest values are deleted.
pub(super) fn has_deleted_values(response: &Response<Body>) -> bool {
    response.headers().get(OLDEST_INDEX_HEADER).is_some_and(|oldest| oldest != "1")
}

impl ValuesService {
    /// Finds where a reader at `position` begins. If `confirms_end` is set, a quorum first confirms
    /// that this learner has all values.
    ///
    /// # Errors
    /// 410 if the reader would miss a value, or has read one that a restore has lost.
    pub(super) async fn resume(
        &self,
        position: &Position,
        confirms_end: bool,
        timeout: Duration,
    ) -> Result<Resumed, Problem> {
        let mut list = self.current_list(confirms_end, timeout).await?;
        // A cursor looks lost if this learner is merely behind it.
        let is_behind_cursor = list.cursor_to_verify(position).is_some_and(|it| it.next > list.end);
        if is_behind_cursor && !confirms_end {
            list = self.current_list(true, timeout).await?;
        }
        let digest = match list.cursor_to_verify(position) {
            Some(cursor) => match self.digest_before(&list, cursor.next, timeout).await {
                // A value that is damaged, or was just deleted, must not stop a reader after it.
                Err(CallError::LogUnreadable(_) | CallError::Deleted { .. })
                    if cursor.history == list.history =>
                {
                    0
                }
                digest => digest?,
            },
            None => 0,
        };
        let next = list
            .resume(position, confirms_end || is_behind_cursor, digest)
            .map_err(|refusal| self.refusal_error(refusal, &list, position))?;
        let known_digest =
            if let Start::Cursor(cursor) = position.start { Some(cursor.last) } else { None };
        Ok(Resumed { next, list, reached_cut: false, known_digest })
    }

    /// Returns which values the learner has. If `linearizable` is set, a quorum first confirms that
    /// it has all of them.
    pub(super) async fn current_list(
        &self,
        linearizable: bool,
        timeout: Duration,
    ) -> Result<ListState, CallError> {
        let newest = Reading { linearizable, after: Index::ZERO, from: None, limit: 1 };
        let end = self.learner.plan(newest, timeout).await?.delivered.next();
        Ok(ListState { end, ..self.learner.list_state()? })
    }

    /// Returns the cursor of the position where a reader begins.
    pub(super) async fn cursor_at(&self, resumed: &Resumed, timeout: Duration) -> Bookmark {
        let Resumed { next, list, known_digest, .. } = resumed;
        let last = match known_digest {
            Some(digest) => *digest,
            // The previous value may be damaged, which may be why the reader begins after it.
            None => self.digest_before(list, *next, timeout).await.unwrap_or(0),
        };
        Bookmark { next: *next, history: list.history, last }
    }

    /// Converts the error of a read into an HTTP error. A restore from a backup can leave a gap in
    /// the indices. If the requested index lies in such a gap, the error includes the range of the
    /// gap. A reader that is at the start of the gap then knows that it has missed no value.
    pub(super) fn read_error(&self, error: CallError) -> Problem {
        let CallError::Deleted { from, oldest } = error else { return error.into() };
        let history = self.learner.history().map(|history| history.to_string());
        let problem =
            Problem::from(error).member("history", history).member("resume_index", oldest.get());
        let Some(gap) = self.learner.gap_around(from) else { return problem };
        let first = gap.from.get();
        let last = gap.until.get() - 1;
        problem
            .detail(format!("a restore has skipped the indices from {first} to {last}"))
            .member("skipped", json!({ "first_index": first, "last_index": last }))
    }

    /// Returns the 410 for a reader that needs the value at `from`, which `list` does not have.
    pub(super) fn missing_error(&self, list: &ListState, from: Index) -> Problem {
        let oldest = list.gaps.next_value(from.max(list.oldest));
        self.read_error(CallError::Deleted { from, oldest })
    }

    /// Returns the digest of the last value before `next`, or 0 if `list` does not have that value.
    async fn digest_before(
        &self,
        list: &ListState,
        next: Index,
        timeout: Duration,
    ) -> Result<u64, CallError> {
        let Some(index) = list.value_before(next) else { return Ok(0) };
        Ok(Bookmark::digest(self.learner.details_at(index, timeout).await?.id))
    }

    fn refusal_error(&self, refusal: Refusal, list: &ListState, position: &Position) -> Problem {
        let detail = match refusal {
            Refusal::Missing(from) => return self.missing_error(list, from),
            Refusal::Replaced => {
                "a restore has lost values that this reader has passed, or its position comes from \
                 another cluster"
            }
            Refusal::Unverifiable => {
                "after a restore, the list does not have the last value that this cursor has passed"
            }
        };
        let index = list.index_after_loss(position.index().unwrap_or(Index::FIRST));
        let oldest = list.first_value();
        let mut hint = format!("read from index {index} on, to get all values since the restore");
        if index > oldest {
            hint = format!(
                "{hint}; if this reader has also missed an earlier restore with --keep-indices, \
                 or from a copy of the volumes, read from index {oldest} on"
            );
        }
        Problem::gone("The list was replaced")
            .detail(detail)
            .member("replaced", true)
            .member("history", list.history.to_string())
            .member("resume_index", index.get())
            .hint(hint)
    }
}

impl Resumed {
    /// Moves the reader to `next`.
    pub(super) fn moved_to(self, next: Index) -> Self {
        let known_digest = self.known_digest.filter(|_| next == self.next);
        Self { next, known_digest, ..self }
    }
}
