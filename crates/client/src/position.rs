//! Detects whether a restore has removed values that a reader of the list has already read.
//!
//! Each restore starts a new *history* of the list, and responses carry the id of their history.
//! When that id changes, the reader checks that the last value that it read is still there. A copy
//! of the volumes keeps the id, so the reader also checks whenever it gets new values.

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
        let last = Self::new(page.last_index(), page.last_request_id.clone()?);
        Some(Self { verified_history: page.history.clone(), ..last })
    }

    /// Returns whether this value is directly before `index`.
    pub(crate) const fn precedes(&self, index: u64) -> bool {
        self.index + 1 == index
    }

    /// Checks that the list has no other value at this index. Call this once a node has returned a
    /// later value.
    pub(crate) async fn verify_is_unchanged(&self, client: &Client) -> Result<()> {
        match Self::read_page_at(self.index, client, true).await {
            Ok(page) if page.last_request_id.as_ref().is_some_and(|id| *id != self.request_id) => {
                Err(self.replaced_error())
            }
            // Retention may have deleted the value.
            Err(error) if error.kind() != ErrorKind::Gone => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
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
        let page = loop {
            let page = Self::read_page_at(index, client, false).await;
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
            Ok(_) | Err(_) => return Err(self.replaced_error()),
        }
        self.index = index;
        Ok(std::mem::replace(&mut self.verified_history, history.cloned()).map(|_| index + 1))
    }

    /// Reads the page that ends with the value at `index`. If that value is known to exist, any
    /// learner may return it once it has it.
    async fn read_page_at(
        index: u64,
        client: &Client,
        exists: bool,
    ) -> Result<Response<ValuesPage>> {
        let call = |filter: Option<&str>| {
            let call = client.list_read_call(Some(index)).with_query_parameter("limit", Some(1));
            call.with_query_parameter("filter", filter)
                .with_query_parameter("after", exists.then_some(index))
                .with_stale_consistency(exists || client.allows_stale_reads)
        };
        let page: Response<ValuesPage> = client.call(call(None)).await?;
        // The page has gone past an omitted value. Ask for all values only now, because a node
        // before 0.6.0 refuses that option.
        if page.omitted > 0 { client.call(call(Some("all"))).await } else { Ok(page) }
    }

    fn replaced_error(&self) -> Error {
        let message = format!("the list lacks the value that was read at index {}", self.index);
        Error::new(ErrorKind::ListReplaced, message)
    }
}
