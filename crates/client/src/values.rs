//! Reads the list page by page, and fails over to another node between pages.
//!
//! The order of delivered values never changes, so each page can come from a different node,
//! starting where the previous page ended.

use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use crate::client::{Outage, RETRY_PAUSE};
use crate::failover::Call;
use crate::position::LastReadValue;
use crate::{Client, Error, ErrorKind, Response, Result, ValuesPage};

/// The target size of a page. The reader adapts the number of values per request to it.
const TARGET_PAGE_BYTES: u64 = 1 << 20;

/// The size limit of a page with several values. After a larger response, the reader requests fewer
/// values.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// How many values the first request asks for.
const FIRST_PAGE_VALUES: u64 = 128;
/// The most values that one request asks for.
const PAGE_VALUES_MAX: u64 = 1000;

/// The number of values per request grows by at most this factor at a time, and is divided by this
/// factor after a page was too large.
const PAGE_SIZE_FACTOR: u64 = 8;

/// The search for the newest values reads at most this many more indices than it still needs.
const SEARCHED_EXTRA_VALUES_MAX: u64 = 1 << 20;

/// How long a reader keeps retrying when no node responds. After `Values::follow`, there is no such
/// limit.
const RETRY_DURING_OUTAGE_MAX: Duration = Duration::from_secs(30);

/// The minimum timeout of a long poll, whatever the client's timeout is. Shorter polls would load
/// the nodes.
pub(crate) const LONG_POLL_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The maximum timeout of a long poll. Longer polls would wait too long for a node that has
/// vanished.
pub(crate) const LONG_POLL_TIMEOUT_MAX: Duration = Duration::from_secs(10);

impl Client {
    /// Returns a reader of the replicated list of values that starts at the index `from`. The first
    /// value has the index 1. The reader leaves out the events of callers that are limited to
    /// prefixes, unless you call [`Values::unfiltered`].
    pub fn values(&self, from: u64) -> Values {
        Values {
            client: self.clone(),
            next_index: from.max(1),
            remaining_count: u64::MAX,
            follows_list_end: false,
            filter: None,
            next_page_length: FIRST_PAGE_VALUES,
            page_length_max: PAGE_VALUES_MAX,
            last_index_at_start: None,
            last_read_value: None,
            outage: Outage::default(),
        }
    }

    /// Returns the index of the newest value, or 0 if the list is empty.
    pub async fn last_index(&self) -> Result<u64> {
        Ok(self.read(None, Some(1)).await?.delivered_index)
    }

    /// Reads one page of the list of values, starting at the index `from`. Without `from`, the page
    /// has the newest values. A restore can leave a gap of unused indices. If `from` is the first
    /// index of such a gap, the page starts after the gap.
    #[doc(hidden)]
    pub async fn read(
        &self,
        mut from: Option<u64>,
        limit: Option<u64>,
    ) -> Result<Response<ValuesPage>> {
        loop {
            let call = self.list_read_call(from).with_query_parameter("limit", limit);
            let page = self.call(call.with_stale_consistency(self.allows_stale_reads)).await;
            match page.as_ref().err().and_then(Error::skipped) {
                Some(gap) if Some(gap.start) == from => from = Some(gap.end),
                Some(_) | None => return page,
            }
        }
    }

    /// Builds a request that reads the list of values, starting at the index `from`.
    pub(crate) fn list_read_call(&self, from: Option<u64>) -> Call {
        let path = if self.skips_gateways { "/get-values" } else { "/read" };
        Call::get(path).with_query_parameter("from", from)
    }
}

/// Reads the list in order, each value once. Unless you call [`follow`](Self::follow), the reader
/// ends once it has returned all values that existed when it read its first page.
#[derive(Debug)]
#[must_use = "it reads nothing until you call `next_page`"]
pub struct Values {
    client: Client,
    /// The index of the next value to read.
    next_index: u64,
    /// How many more values the reader may return.
    remaining_count: u64,
    /// Whether the reader waits for new values at the end of the list, instead of ending.
    follows_list_end: bool,
    /// The value of the option `filter`, or `None` for the nodes' default.
    filter: Option<&'static str>,
    /// How many values to ask for next.
    next_page_length: u64,
    /// The upper bound for `next_page_length`. Lowered when the nodes refuse a page with more
    /// values.
    page_length_max: u64,
    /// The newest index of the list when the first page was read. The reader ends there, unless it
    /// waits for new values.
    last_index_at_start: Option<u64>,
    /// The last value read, for detecting a restore that has removed it.
    last_read_value: Option<LastReadValue>,
    /// Tracks whether the nodes are currently failing to respond.
    outage: Outage,
}

impl Values {
    /// Reads at most `values_max` values in total. Omitted values do not count.
    pub fn limit(self, values_max: u64) -> Self {
        Self { remaining_count: values_max, ..self }
    }

    /// Makes the reader wait for new values instead of ending at the newest one. It also keeps
    /// waiting while no node responds. Reading fails with [`ErrorKind::ListReplaced`] if the value
    /// just before the reader's position is not in the list, as after a wipe or a restore.
    pub fn follow(self) -> Self {
        let client = self
            .client
            .with_timeout(self.client.timeout.clamp(LONG_POLL_TIMEOUT_MIN, LONG_POLL_TIMEOUT_MAX));
        // While a long poll waits, its node appears to hang, so the client would switch to another
        // node for later calls. Give this reader its own record of the preferred node, so that the
        // client's other calls are not affected.
        Self { client: client.with_separate_preferred_node(), follows_list_end: true, ..self }
    }

    /// Leaves out all values that have a name, which are [events](Client::events).
    pub fn unnamed(self) -> Self {
        Self { filter: Some("unnamed"), ..self }
    }

    /// Also returns the events of callers that are limited to prefixes. Such a caller cannot append
    /// plain values, so check [`ValuesPage::keys`] before you trust a value. This needs nodes of
    /// 0.6.0 or later.
    pub fn unfiltered(self) -> Self {
        Self { filter: Some("all"), ..self }
    }

    /// Continues an earlier reader, so that a restore between the two readers is detected too.
    /// `request_id` is the [`ValuesPage::last_request_id`] of the earlier reader's last page, which
    /// must have ended directly before this reader's next index.
    pub fn after_request(self, request_id: &str) -> Self {
        Self {
            last_read_value: Some(LastReadValue::new(self.next_index - 1, request_id.to_owned())),
            ..self
        }
    }

    /// Returns the index at which the next page begins.
    #[must_use]
    pub const fn next_index(&self) -> u64 {
        self.next_index
    }

    /// Returns the next page, or `None` at the end. A page may be empty. After an error, or if you
    /// drop this future, the next call requests the same page again.
    ///
    /// Fails with [`ErrorKind::Gone`] if the next values were deleted: see [`Values::skip_gap`].
    /// After a restore, fails with [`ErrorKind::ListReplaced`] if the list no longer has a value
    /// that was read. Otherwise the reader continues, possibly at a much higher index.
    pub async fn next_page(&mut self) -> Result<Option<Response<ValuesPage>>> {
        if self.follows_list_end
            && self.last_read_value.is_none()
            && self.last_index_at_start.is_none()
            && self.next_index > 1
        {
            // Let `last_index` remember the value just before the start index. The reader can then
            // detect a restore that happens before the first new value arrives. An error is ignored
            // here, because `fetch_page` would get the same error.
            self.last_index().await.ok();
        }
        let Some(page) = self.fetch_page().await? else { return Ok(None) };
        if page.first_index != self.next_index {
            let message = format!("the answer does not begin at index {}", self.next_index);
            return Err(Error::new(ErrorKind::InvalidResponse, message));
        }
        self.last_index_at_start.get_or_insert(page.delivered_index);
        let is_empty = page.next_index() == page.first_index;
        self.remaining_count = if is_empty && !self.follows_list_end {
            0
        } else {
            self.remaining_count.saturating_sub(page.value_count())
        };
        self.adapt_page_size(page.value_count(), page.json().len());
        self.next_index = page.next_index();
        if !is_empty {
            self.last_read_value = LastReadValue::after(&page);
        }
        Ok(Some(page))
    }

    /// If `error` reports that the next values were deleted, moves the reader past them and returns
    /// their indices. Returns `None` for any other error.
    pub fn skip_gap(&mut self, error: &Error) -> Option<Range<u64>> {
        let gap = self.next_index
            ..error.problem()?.oldest_index.filter(|oldest| *oldest > self.next_index)?;
        self.next_index = gap.end;
        Some(gap)
    }

    /// Moves the reader to the newest `count` values.
    #[doc(hidden)]
    pub async fn skip_to_last(&mut self, count: u64) -> Result<()> {
        let page = loop {
            match self.client.call::<ValuesPage>(self.request_for(None, None, 1)).await {
                Err(error) if self.follows_list_end && error.is_temporary() => {
                    self.outage.record_failure(&self.client, &error)
                }
                page => break page?,
            };
            sleep(RETRY_PAUSE).await;
        };
        self.outage.record_success(&self.client);
        self.last_index_at_start = Some(page.delivered_index);
        let start = match count.checked_sub(page.value_count()) {
            Some(missing) if count > 0 => self.start_before(page.first_index, missing).await?,
            Some(_) | None => page.delivered_index + 1,
        };
        self.next_index = start;
        self.last_read_value =
            LastReadValue::after(&page).filter(|position| position.precedes(start));
        Ok(())
    }

    /// Returns the index from which the reader gets `count` values before `end`, or 1 if there are
    /// fewer. Only reading shows how many indices are omitted, or were skipped by a restore.
    async fn start_before(&mut self, mut end: u64, mut count: u64) -> Result<u64> {
        let mut extra = 0;
        // Once all earlier values are wanted, there is nothing to count.
        while (1..end).contains(&count) {
            let start = end.saturating_sub(count.saturating_add(extra)).max(1);
            let (indices, older_end) = self.indices_in(start..end).await?;
            for index in indices.into_iter().rev() {
                count -= 1;
                if count == 0 {
                    return Ok(index);
                }
            }
            end = older_end;
            extra = (extra * PAGE_SIZE_FACTOR).clamp(1, SEARCHED_EXTRA_VALUES_MAX);
        }
        Ok(if count == 0 { end } else { 1 })
    }

    /// Returns the indices of the values that the reader gets in `range`, and the index before
    /// which older values may exist.
    async fn indices_in(&mut self, range: Range<u64>) -> Result<(Vec<u64>, u64)> {
        let mut indices = Vec::new();
        let mut older_end = range.start;
        let mut next = range.start;
        while next < range.end {
            let count = self.next_page_length.min(range.end - next);
            match self.client.call::<ValuesPage>(self.request_for(Some(next), None, count)).await {
                Ok(page) if page.next_index() <= next => break,
                Ok(page) => {
                    indices.extend(page.indices().filter(|index| range.contains(index)));
                    self.adapt_page_size(page.value_count(), page.json().len());
                    next = page.next_index();
                }
                Err(error) if self.shrinks_page_after(&error, count) => {}
                Err(error) => {
                    let kept_from = error.problem().and_then(|problem| problem.oldest_index);
                    let Some(kept_from) = kept_from.filter(|index| *index > next) else {
                        return Err(error);
                    };
                    // Older values can precede the gap of a restore, but not deleted values.
                    older_end = older_end.min(error.skipped().map_or(1, |gap| gap.start));
                    next = kept_from;
                }
            }
        }
        Ok((indices, older_end))
    }

    /// Returns whether a request for `count` values may have failed because that is too many. If
    /// so, the next request asks for fewer.
    fn shrinks_page_after(&mut self, error: &Error, count: u64) -> bool {
        // The cluster may be configured to return fewer values at once.
        let is_refused = error.kind() == ErrorKind::Refused;
        let shrinks = count > 1 && (is_refused || error.kind() == ErrorKind::ResponseTooLarge);
        if shrinks {
            self.next_page_length = (count / PAGE_SIZE_FACTOR).max(1);
            if is_refused {
                self.page_length_max = self.next_page_length;
            }
        }
        shrinks
    }

    /// Chooses the next number of values so that a page has about [`TARGET_PAGE_BYTES`]. The last
    /// page had `count` values and `bytes` bytes.
    fn adapt_page_size(&mut self, count: u64, bytes: usize) {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX).max(1);
        let fitting = TARGET_PAGE_BYTES.saturating_mul(count.max(1)) / bytes;
        self.next_page_length =
            fitting.min(self.next_page_length * PAGE_SIZE_FACTOR).clamp(1, self.page_length_max);
    }

    /// Requests the next page, with retries. Returns `None` at the end.
    async fn fetch_page(&mut self) -> Result<Option<Response<ValuesPage>>> {
        loop {
            let last =
                self.last_index_at_start.filter(|_| !self.follows_list_end).unwrap_or(u64::MAX);
            let left =
                last.saturating_add(1).saturating_sub(self.next_index).min(self.remaining_count);
            if left == 0 {
                return Ok(None);
            }
            let began = Instant::now();
            let count = self.next_page_length.min(left);
            let page = self.client.call(self.page_request(count)).await;
            let mut page = self.verify_history(page).await;
            if let Some(last) = &self.last_read_value
                && page.as_ref().is_ok_and(|page| page.last_request_id.is_some())
            {
                page = last.verify_is_unchanged(&self.client).await.and(page);
            }
            let Err(error) = page else {
                self.outage.record_success(&self.client);
                return page.map(Some);
            };
            if let Some(gap) = error.skipped().filter(|gap| self.can_skip_gap(gap)) {
                self.next_index = gap.end;
                continue;
            }
            if !self.shrinks_page_after(&error, count) {
                self.check_retryable(error).await?;
                sleep_until(began + RETRY_PAUSE).await;
            }
        }
    }

    /// Returns whether the reader may skip `gap`, a range of indices that a restore has left
    /// without values. That is allowed if the reader has read all values before the gap, and none
    /// after it. The reader may already be inside the gap: it has skipped a smaller gap, and a
    /// second restore has then widened that gap.
    fn can_skip_gap(&self, gap: &Range<u64>) -> bool {
        let has_stepped_in =
            self.last_read_value.as_ref().is_some_and(|position| position.precedes(gap.start));
        gap.contains(&self.next_index) && (gap.start == self.next_index || has_stepped_in)
    }

    /// Returns `page`, after checking that no restore has removed the values that were read so far.
    async fn verify_history(
        &mut self,
        page: Result<Response<ValuesPage>>,
    ) -> Result<Response<ValuesPage>> {
        let history = match &page {
            Ok(page) => page.history.as_ref(),
            Err(error) => error.problem().and_then(|it| it.history.as_ref()),
        };
        if let Some(position) = &mut self.last_read_value
            && let Some(next) = position.verify_in_history(&self.client, history).await?
            && next < self.next_index
        {
            // The reader has skipped a gap of unused indices that an earlier restore left. After
            // the new restore, those indices may hold values. Go back to them, and fail with a
            // temporary error so that the page is requested again.
            self.next_index = next;
            return Err(Error::new(ErrorKind::Unavailable, "the list has another history"));
        }
        page
    }

    /// Returns the newest index of the list. If the reader starts directly after the newest value,
    /// also remembers that value, to detect a restore that removes it.
    async fn last_index(&mut self) -> Result<u64> {
        let page = self.client.read(None, Some(1)).await;
        let page = self.verify_history(page).await?;
        if self.last_read_value.is_none() && page.next_index() == self.next_index {
            self.last_read_value = LastReadValue::after(&page);
        }
        Ok(page.delivered_index)
    }

    /// Builds the request for the next `count` values.
    fn page_request(&self, count: u64) -> Call {
        // The value at `next_index` never changes once it is chosen. So a stale read is safe: any
        // learner may return the value as soon as it has it, without asking a quorum.
        let after = (self.follows_list_end || self.last_index_at_start.is_some())
            .then_some(self.next_index);
        self.request_for(Some(self.next_index), after, count)
    }

    /// Builds the request for `count` values from the index `from` on, or for the newest ones. It
    /// waits until the list has reached the index `after`.
    fn request_for(&self, from: Option<u64>, after: Option<u64>, count: u64) -> Call {
        let call = self.client.list_read_call(from).with_query_parameter("after", after);
        let mut call = call
            .with_stale_consistency(self.client.allows_stale_reads || after.is_some())
            .with_query_parameter("filter", self.filter)
            .with_query_parameter("limit", Some(count));
        if count > 1 {
            call.response_bytes_max = PAGE_BYTES_MAX;
        }
        call
    }

    /// Returns `Ok` if the page that failed with `error` should be requested again.
    async fn check_retryable(&mut self, error: Error) -> Result<()> {
        if !self.client.should_retry_after(&error) {
            return Err(error);
        }
        if !self.follows_list_end {
            let keeps_waiting = self.last_index_at_start.is_some()
                && self.outage.record_failure(&self.client, &error) <= RETRY_DURING_OUTAGE_MAX;
            return if keeps_waiting { Ok(()) } else { Err(error) };
        }
        // Usually the long poll has only timed out because there is no new value. Read the newest
        // index to distinguish that from an outage, or from a list that was wiped or restored.
        match self.last_index().await {
            Ok(newest) if newest + 1 < self.next_index && !self.client.allows_stale_reads => {
                let seen = self.next_index - 1;
                let message = format!(
                    "the newest value has index {newest}, but index {seen} was read already"
                );
                return Err(Error::new(ErrorKind::ListReplaced, message));
            }
            Ok(_) => self.outage.record_success(&self.client),
            Err(error) if error.is_temporary() => {
                self.outage.record_failure(&self.client, &error);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
