//! Reads events from newer to older ones, for `?reverse=true` and `?last=`.

use std::ops::Range;

use hyper::StatusCode;
use paxosd_core::resume::{Position, Start};
use paxosd_core::types::Index;
use paxosd_http::Problem;
use paxosd_http::body::json_bytes;
use paxosd_node::client::CallError;
use paxosd_node::client::problem::RETRY;
use paxosd_node::learner::{EarlierEvents, PageEnd, Selection};
use tokio::time::{Instant, timeout, timeout_at};

use super::request::EventsRequest;
use crate::list::ValuesService;
use crate::list::position::Resumed;
use crate::response::HttpResult;

impl ValuesService {
    /// Responds with the events before `resumed`, newest first.
    pub(super) async fn respond_with_reverse_page(
        &self,
        params: &EventsRequest,
        resumed: Resumed,
    ) -> HttpResult {
        let list = resumed.list.clone();
        // `from` names the first index to read, whereas any other position lies between two values.
        let end = match params.position {
            Position { start: Start::From(from), .. } => from.next(),
            Position { .. } => resumed.next,
        };
        let start = self.first_index_since(params, &list, list.oldest).await?;
        let found = self.newest_events(params, start..end.min(list.end));
        let EarlierEvents { events, position } = timeout(params.timeout, found)
            .await
            .map_err(|_| search_timeout_error())?
            .map_err(|error| self.read_error(error))?;
        let reached_cut = position <= start && self.may_lack_events(params, &list).await?;
        let must_fail = reached_cut && params.must_be_complete;
        if must_fail && events.is_empty() {
            return Err(self.incomplete_error(params, &list));
        }
        // The reader gets all events that are left before its read fails.
        let has_more = position > start || must_fail;
        let cursor = self.cursor_at(&resumed.moved_to(position), params.timeout).await;
        let page_end = PageEnd {
            cursor,
            oldest: list.beginning(),
            delivered: list.end.previous(),
            reached_cut,
        };
        let suffix = page_end.to_text(has_more);
        let prefix = format!("{{\"ok\":true,\"more\":{has_more},\"events\":[");
        let body = [prefix.as_bytes(), &events.join(&b','), suffix.as_bytes()].concat();
        Ok(json_bytes(StatusCode::OK, body.into()))
    }

    /// Returns the newest selected events in `range`. The result is empty only if there is none, or
    /// if the search takes too long.
    async fn newest_events(
        &self,
        params: &EventsRequest,
        range: Range<Index>,
    ) -> Result<EarlierEvents, CallError> {
        let Range { start, end } = range;
        let deadline = Instant::now() + params.timeout / 2;
        let mut found = self.learner.earlier_events(&params.selection, start..end).await?;
        // The further searches only improve the page, so they are given up at the deadline.
        while found.events.is_empty() && found.position > start {
            let older = self.learner.earlier_events(&params.selection, start..found.position);
            let Ok(older) = timeout_at(deadline, older).await else { return Ok(found) };
            found = older?;
        }
        // Look further, so that the page with the oldest event can say that it is the last one.
        if found.position > start {
            let one = Selection { limit: 1, has_values: false, ..params.selection.clone() };
            let older = self.learner.earlier_events(&one, start..found.position);
            if let Ok(Ok(older)) = timeout_at(deadline, older).await
                && older.events.is_empty()
            {
                found.position = older.position;
            }
        }
        Ok(found)
    }

    /// Returns the index from which a reader gets the newest `count` selected events that lie
    /// between `start` and `end`. Returns `None` if there are fewer.
    pub(super) async fn start_of_last(
        &self,
        params: &EventsRequest,
        count: usize,
        start: Index,
        mut end: Index,
    ) -> Result<Option<Index>, Problem> {
        let mut wanted = Selection { limit: count, has_values: false, ..params.selection.clone() };
        let search = async {
            while wanted.limit > 0 && end > start {
                let found = self.learner.earlier_events(&wanted, start..end).await?;
                wanted.limit -= found.events.len();
                end = found.position;
            }
            Ok((wanted.limit == 0).then_some(end))
        };
        let found = timeout(params.timeout, search).await.map_err(|_| search_timeout_error())?;
        found.map_err(|error| self.read_error(error))
    }
}

fn search_timeout_error() -> Problem {
    Problem::unavailable("The search has taken too long", RETRY)
        .detail("the learner is busy, or has not indexed all events yet")
        .hint("try again, or allow more time with timeout_ms")
}
