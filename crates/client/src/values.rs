//! Reads the list page by page, even if a node goes away meanwhile.
//!
//! The order of delivered values never changes. So each page can come from any node, and the next
//! one begins where it ended.

use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use crate::client::{Outage, PAUSE};
use crate::failover::Call;
use crate::position::Position;
use crate::{Client, Error, ErrorKind, Response, Result, ValuesPage};

/// The wanted size of a page in bytes. The number of values to ask for follows from it.
const PAGE_BYTES: u64 = 1 << 20;

/// The most bytes of a page with several values. If it is longer, fewer values are asked for.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// How many values the first page has, and how many any page has at most.
const FIRST_PAGE: u64 = 128;
const PAGE_VALUES_MAX: u64 = 1000;

/// By which factor the number of values may change from page to page.
const STEP: u64 = 8;

/// How long a reader that does not follow the list waits when no node answers any more.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// How long to wait for a new value before asking again, whatever the timeout is. Shorter times
/// would load the nodes, and longer ones would wait for a node that has vanished.
pub(crate) const POLL_MIN: Duration = Duration::from_secs(1);
pub(crate) const POLL_MAX: Duration = Duration::from_secs(10);

impl Client {
    /// The values of the list from the index `from` on. The first value has the index 1.
    pub fn values(&self, from: u64) -> Values {
        Values {
            client: self.clone(),
            next: from.max(1),
            end: u64::MAX,
            follows: false,
            count: FIRST_PAGE,
            count_max: PAGE_VALUES_MAX,
            newest: None,
            position: None,
            outage: Outage::default(),
        }
    }

    /// The index of the newest value, or 0 if the list is empty.
    pub async fn last_index(&self) -> Result<u64> {
        Ok(self.read(None, Some(1)).await?.delivered_index)
    }

    /// One page. Without `from`, it has the newest values.
    #[doc(hidden)]
    pub async fn read(
        &self,
        mut from: Option<u64>,
        limit: Option<u64>,
    ) -> Result<Response<ValuesPage>> {
        loop {
            let call = self.read_call(from).option("limit", limit);
            let page = self.call(call.stale(self.is_stale)).await;
            match page.as_ref().err().and_then(Error::skipped) {
                Some(gap) if Some(gap.start) == from => from = Some(gap.end),
                Some(_) | None => return page,
            }
        }
    }

    pub(crate) fn read_call(&self, from: Option<u64>) -> Call {
        let path = if self.skips_gateways { "/get-values" } else { "/read" };
        Call::get(path).option("from", from)
    }
}

/// Reads the list in order, each value once. It ends with the value that was the newest at its
/// first page.
#[derive(Debug)]
#[must_use = "it reads nothing until you call `next_page`"]
pub struct Values {
    client: Client,
    next: u64,
    /// The first index that is not wanted.
    end: u64,
    follows: bool,
    /// How many values to ask for next.
    count: u64,
    /// The nodes accept no larger number.
    count_max: u64,
    /// The highest index that was delivered when the reader began.
    newest: Option<u64>,
    position: Option<Position>,
    outage: Outage,
}

impl Values {
    /// Reads at most so many values.
    pub fn limit(self, values_max: u64) -> Self {
        Self { end: self.next.saturating_add(values_max), ..self }
    }

    /// Does not end with the newest value, but waits for more, also while no node answers.
    /// It fails with [`ErrorKind::ListReplaced`] if the list lacks the value before the next one.
    pub fn follow(self) -> Self {
        let client = self.client.with_timeout(self.client.timeout.clamp(POLL_MIN, POLL_MAX));
        // Its waits look like a node that hangs, and must not send other calls elsewhere.
        Self { client: client.with_own_choice(), follows: true, ..self }
    }

    /// Continues an earlier reader, whose last page had this [`ValuesPage::last_request_id`] and
    /// ended before the next index. So a restore in between is noticed too.
    pub fn after_request(self, request_id: &str) -> Self {
        Self { position: Some(Position::new(self.next - 1, request_id.to_owned())), ..self }
    }

    /// The index with which the next page begins.
    #[must_use]
    pub const fn next_index(&self) -> u64 {
        self.next
    }

    /// The next page. The first one may be empty. After an error, or if you drop this future, the
    /// next call asks for the same page again.
    ///
    /// It fails with [`ErrorKind::Gone`] if the next values are deleted: see [`Values::skip_gap`].
    /// After a restore, it fails with [`ErrorKind::ListReplaced`] if the list lacks a value that
    /// was read. Otherwise it goes on, perhaps at a far higher index.
    pub async fn next_page(&mut self) -> Result<Option<Response<ValuesPage>>> {
        if self.follows && self.position.is_none() && self.newest.is_none() && self.next > 1 {
            // A restore may come before the first value. An error comes again below.
            self.last_index().await.ok();
        }
        let Some(page) = self.page().await? else { return Ok(None) };
        if page.first_index != self.next {
            let message = format!("the answer does not begin at index {}", self.next);
            return Err(Error::new(ErrorKind::InvalidResponse, message));
        }
        self.newest.get_or_insert(page.delivered_index);
        if page.values.is_empty() && !self.follows {
            self.end = self.next;
        }
        self.adapt(page.next_index() - self.next, page.json().len());
        self.next = page.next_index();
        if !page.values.is_empty() {
            self.position = Position::after(&page);
        }
        Ok(Some(page))
    }

    /// If `error` says that the next values are deleted, goes on after them, and returns their
    /// indices.
    pub fn skip_gap(&mut self, error: &Error) -> Option<Range<u64>> {
        let gap = self.next..error.problem()?.oldest_index.filter(|it| *it > self.next)?;
        // The limit counts from the first value that there is.
        if self.newest.is_none() {
            self.end = self.end.saturating_add(gap.end - gap.start);
        }
        self.next = gap.end;
        Some(gap)
    }

    /// Goes on with the newest `count` values.
    #[doc(hidden)]
    pub async fn skip_to_last(&mut self, count: u64) -> Result<()> {
        let page = loop {
            match self.client.read(None, Some(1)).await {
                Err(it) if self.follows && it.is_temporary() => self.outage.note(&self.client, &it),
                page => break page?,
            };
            sleep(PAUSE).await;
        };
        self.outage.end(&self.client);
        let newest = page.delivered_index;
        (self.newest, self.next) = (Some(newest), newest.saturating_sub(count) + 1);
        self.position = Position::after(&page).filter(|it| it.precedes(self.next));
        // Skipped indices do not count.
        while (2..=newest).contains(&self.next) {
            let page: Result<Response<ValuesPage>> = self.client.call(self.call(1)).await;
            let gap = page.err().and_then(|it| it.skipped()).filter(|it| it.contains(&self.next));
            let Some(gap) = gap else { break };
            self.next = gap.start.saturating_sub(gap.end - self.next).max(1);
        }
        Ok(())
    }

    /// Chooses the next number of values so that a page has about [`PAGE_BYTES`]. The last page had
    /// `count` values and `bytes` bytes.
    fn adapt(&mut self, count: u64, bytes: usize) {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX).max(1);
        let fitting = PAGE_BYTES.saturating_mul(count.max(1)) / bytes;
        self.count = fitting.min(self.count * STEP).clamp(1, self.count_max);
    }

    async fn page(&mut self) -> Result<Option<Response<ValuesPage>>> {
        loop {
            let last = self.newest.filter(|_| !self.follows).unwrap_or(u64::MAX);
            let left = self.end.min(last.saturating_add(1)).saturating_sub(self.next);
            if left == 0 {
                return Ok(None);
            }
            let (began, count) = (Instant::now(), self.count.min(left));
            let page = self.client.call(self.call(count)).await;
            let page = self.checked(page).await;
            let Err(error) = page else {
                self.outage.end(&self.client);
                return page.map(Some);
            };
            if let Some(gap) = error.skipped().filter(|it| self.stands_before(it)) {
                (self.next, self.end) = (gap.end, self.end.saturating_add(gap.end - self.next));
                continue;
            }
            // The cluster may be configured to return fewer values at once.
            let is_refused = error.kind() == ErrorKind::Refused;
            if count > 1 && (is_refused || error.kind() == ErrorKind::ResponseTooLarge) {
                self.count = (count / STEP).max(1);
                if is_refused {
                    self.count_max = self.count;
                }
            } else {
                self.outlast(error).await?;
                sleep_until(began + PAUSE).await;
            }
        }
    }

    /// Whether it has read all values before `gap`, and no other. A second restore widens a gap.
    fn stands_before(&self, gap: &Range<u64>) -> bool {
        let has_stepped_in = self.position.as_ref().is_some_and(|it| it.precedes(gap.start));
        gap.contains(&self.next) && (gap.start == self.next || has_stepped_in)
    }

    /// Lets a response pass only if its list has what was read so far.
    async fn checked(
        &mut self,
        page: Result<Response<ValuesPage>>,
    ) -> Result<Response<ValuesPage>> {
        let history = match &page {
            Ok(page) => page.history.as_ref(),
            Err(error) => error.problem().and_then(|it| it.history.as_ref()),
        };
        if let Some(position) = &mut self.position
            && let Some(next) = position.check(&self.client, history).await?
            && next < self.next
        {
            // It has stepped over a gap, where this history may have values.
            (self.next, self.end) = (next, self.end - (self.next - next));
            return Err(Error::new(ErrorKind::Unavailable, "the list has another history"));
        }
        page
    }

    /// The newest index. A reader that waits after it counts that value as read.
    async fn last_index(&mut self) -> Result<u64> {
        let page = self.client.read(None, Some(1)).await;
        let page = self.checked(page).await?;
        if self.position.is_none() && page.next_index() == self.next {
            self.position = Position::after(&page);
        }
        Ok(page.delivered_index)
    }

    fn call(&self, count: u64) -> Call {
        // The value is delivered, or will be, so any learner may return it as soon as it has it.
        let after = (self.follows || self.newest.is_some()).then_some(self.next);
        let call = self.client.read_call(Some(self.next)).option("after", after);
        let mut call =
            call.stale(self.client.is_stale || after.is_some()).option("limit", Some(count));
        if count > 1 {
            call.response_bytes_max = PAGE_BYTES_MAX;
        }
        call
    }

    /// Succeeds if the page that failed with `error` should be asked for again.
    async fn outlast(&mut self, error: Error) -> Result<()> {
        if !self.client.outwaits(&error) {
            return Err(error);
        }
        if !self.follows {
            let waits =
                self.newest.is_some() && self.outage.note(&self.client, &error) <= OUTAGE_MAX;
            return if waits { Ok(()) } else { Err(error) };
        }
        // Usually there is just no new value.
        match self.last_index().await {
            Ok(newest) if newest + 1 < self.next && !self.client.is_stale => {
                let seen = self.next - 1;
                let message = format!(
                    "the newest value has index {newest}, but index {seen} was read already"
                );
                return Err(Error::new(ErrorKind::ListReplaced, message));
            }
            Ok(_) => self.outage.end(&self.client),
            Err(error) if error.is_temporary() => {
                self.outage.note(&self.client, &error);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
