//! Reads events from newer to older ones, for `?reverse=true` and `?last=`.

use hyper::StatusCode;
use paxosd_core::resume::{Position, Start};
use paxosd_core::types::Index;
use paxosd_http::Problem;
use paxosd_http::body::json_bytes;
use paxosd_node::client::problem::RETRY;
use paxosd_node::learner::{EarlierEvents, Selection};
use tokio::time::timeout;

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
        let found = self.learner.earlier_events(&params.selection, start..end.min(list.end));
        let EarlierEvents { events, position, .. } = timeout(params.timeout, found)
            .await
            .map_err(|_| search_timeout_error())?
            .map_err(|error| self.read_error(error))?;
        let is_at_start = position <= start;
        // The reader gets all events that are left before it learns that others may be deleted.
        let has_more = !is_at_start || params.must_be_complete && !events.is_empty();
        if !has_more {
            self.check_complete(params, &list).await?;
        }
        let cursor = self.cursor_at(&resumed.moved_to(position), params.timeout).await;
        let suffix = Selection::page_suffix(cursor, list.beginning(), list.end.previous());
        let prefix = format!("{{\"ok\":true,\"more\":{has_more},\"events\":[");
        let body = [prefix.as_bytes(), &events.join(&b','), suffix.as_bytes()].concat();
        Ok(json_bytes(StatusCode::OK, body.into()))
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
