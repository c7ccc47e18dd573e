//! Tells whether the list still has what a reader has read, after a restore has begun another
//! history.

use crate::{Client, Error, ErrorKind, Response, Result, ValuesPage};

/// The last value that was read. No other write has its request id.
#[derive(Debug, Clone)]
pub(crate) struct Position {
    index: u64,
    request_id: String,
    /// The last history that is known to have it.
    history: Option<String>,
}

impl Position {
    pub(crate) const fn new(index: u64, request_id: String) -> Self {
        Self { index, request_id, history: None }
    }

    /// `None` if the page is empty, or comes from an older node.
    pub(crate) fn after(page: &ValuesPage) -> Option<Self> {
        let last = Self::new(page.next_index().saturating_sub(1), page.last_request_id.clone()?);
        Some(Self { history: page.history.clone(), ..last })
    }

    /// Whether it is the last value before `index`.
    pub(crate) const fn precedes(&self, index: u64) -> bool {
        self.index + 1 == index
    }

    /// Checks that `history` has this value too. If the history has changed, returns the index
    /// after the value.
    pub(crate) async fn check(
        &mut self,
        client: &Client,
        history: Option<&String>,
    ) -> Result<Option<u64>> {
        if history.is_none_or(|it| self.history.as_ref() == Some(it)) {
            return Ok(None);
        }
        let mut index = self.index;
        let page = loop {
            let call = client.read_call(Some(index)).option("limit", Some(1));
            let page: Result<Response<ValuesPage>> = client.call(call.stale(client.is_stale)).await;
            // The reader may have stepped over a gap since it read the value.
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
            // Retention has deleted the value, and nothing says that there was a restore.
            Err(error)
                if self.history.is_none() && index == self.index && error.skipped().is_none() => {}
            Ok(_) | Err(_) => {
                let message =
                    format!("the list lacks the value that was read at index {}", self.index);
                return Err(Error::new(ErrorKind::ListReplaced, message));
            }
        }
        self.index = index;
        Ok(std::mem::replace(&mut self.history, history.cloned()).map(|_| index + 1))
    }
}
