//! Detects whether a restore has removed values that a reader of the list has already read.
//!
//! Each restore starts a new *history* of the list, and responses carry the id of their history.
//! When that id changes, the reader checks that the last value that it read is still there.

use crate::{Client, Error, ErrorKind, Response, Result, ValuesPage};

/// Identifies the last value that a reader has read, by its index and its unique request id.
#[derive(Debug, Clone)]
pub(crate) struct LastReadValue {
    index: u64,
    /// The id of the request that appended the value.
    request_id: String,
    /// Responses carry a history id, which changes each time that the cluster is restored. This is
    /// the latest such id under which the value was found in the list.
    verified_history: Option<String>,
}

impl LastReadValue {
    pub(crate) const fn new(index: u64, request_id: String) -> Self {
        Self { index, request_id, verified_history: None }
    }

    /// Returns the position of the page's last value. `None` if the page is empty, or comes from a
    /// node of an older version.
    pub(crate) fn after(page: &ValuesPage) -> Option<Self> {
        let last = Self::new(page.next_index().saturating_sub(1), page.last_request_id.clone()?);
        Some(Self { verified_history: page.history.clone(), ..last })
    }

    /// Returns whether this value is directly before `index`.
    pub(crate) const fn precedes(&self, index: u64) -> bool {
        self.index + 1 == index
    }

    /// Checks that this value survived a restore, and fails with `ListReplaced` if it did not.
    /// `history` is the history id in the latest response, which changes with each restore. If a
    /// restore has happened since the previous check, returns the index after this value, and
    /// otherwise `None`.
    pub(crate) async fn verify_in_history(
        &mut self,
        client: &Client,
        history: Option<&String>,
    ) -> Result<Option<u64>> {
        if history.is_none_or(|history| self.verified_history.as_ref() == Some(history)) {
            return Ok(None);
        }
        let mut index = self.index;
        let mut filter = None;
        let page = loop {
            let call = client.list_read_call(Some(index)).with_query_parameter("limit", Some(1));
            let call = call.with_query_parameter("filter", filter);
            let page: Result<Response<ValuesPage>> =
                client.call(call.with_stale_consistency(client.allows_stale_reads)).await;
            // The page has gone past an omitted value. Ask for all values only now, because a node
            // before 0.6.0 refuses that option.
            if filter.is_none() && page.as_ref().is_ok_and(|page| page.omitted > 0) {
                filter = Some("all");
                continue;
            }
            // A restore leaves a gap of skipped indices. If the position is in such a gap, look for
            // the value just before the gap.
            match page.as_ref().err().and_then(Error::skipped) {
                Some(gap) if (2..=index).contains(&gap.start) => index = gap.start - 1,
                Some(_) | None => break page,
            }
        };
        match page {
            Ok(page) if page.history.as_ref() != history => {
                return Err(Error::new(
                    ErrorKind::Unavailable,
                    "the nodes name different histories",
                ));
            }
            Ok(page) if page.last_request_id.as_ref() == Some(&self.request_id) => {}
            Err(error) if error.kind() != ErrorKind::Gone => return Err(error),
            // The cluster has deleted the value to limit the age or the size of the list of values.
            // There is no sign of a restore, so the reader may continue.
            Err(error)
                if self.verified_history.is_none()
                    && index == self.index
                    && error.skipped().is_none() => {}
            Ok(_) | Err(_) => {
                let message =
                    format!("the list lacks the value that was read at index {}", self.index);
                return Err(Error::new(ErrorKind::ListReplaced, message));
            }
        }
        self.index = index;
        Ok(std::mem::replace(&mut self.verified_history, history.cloned()).map(|_| index + 1))
    }
}
