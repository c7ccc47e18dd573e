//! Reads events, which are values of the list that have a name, page by page from any node.

use std::time::{Duration, SystemTime};

use serde::Serialize;
use tokio::time::sleep;

use crate::client::{Outage, RETRY_PAUSE};
use crate::failover::Call;
use crate::values::{LONG_POLL_TIMEOUT_MAX, LONG_POLL_TIMEOUT_MIN};
use crate::wire::url_encode;
use crate::{Client, Error, ErrorKind, EventsPage, Op, Response, Result, Txn, TxnResult};

/// The nodes' default for the number of events in a page.
const PAGE_EVENTS_DEFAULT: usize = 1000;

/// The last second of the year 9999, after which RFC 3339 has no times.
const UNIX_TIME_MAX: Duration = Duration::from_secs(253_402_300_799);

impl Client {
    /// Appends `value` to the list as an event with this `name`, and returns its index. The event
    /// is stored at most once, even if the client retries the call on other nodes. The caller needs
    /// the permission to write the key `name`.
    pub async fn append_event(
        &self,
        name: impl AsRef<[u8]>,
        value: &(impl Serialize + ?Sized),
    ) -> Result<u64> {
        appended_index(&self.txn(&Txn::new().then(Op::event(name, value)?)).await?.into_inner())
    }

    /// Like [`Client::append_event`], but with your own idempotency key. After any error, you can
    /// safely repeat the call with the same key, even from another process.
    pub async fn append_event_once(
        &self,
        key: &str,
        name: impl AsRef<[u8]>,
        value: &(impl Serialize + ?Sized),
    ) -> Result<u64> {
        let txn = Txn::new().then(Op::event(name, value)?);
        appended_index(&self.txn_once(key, &txn).await?.into_inner())
    }

    /// Returns a reader of the events whose names begin with `prefix`, starting at the oldest
    /// event. [`Client::append_event`] and [`Op::event`] append events.
    ///
    /// The reader fails if retention may have deleted some of the events, unless you say where it
    /// starts, for example with [`Events::start_at_oldest`].
    pub fn events(&self, prefix: impl AsRef<[u8]>) -> Events {
        Events::new(self, "prefix", prefix.as_ref())
    }

    /// Returns a reader of the events with exactly this name, starting at the oldest event.
    pub fn events_of(&self, name: impl AsRef<[u8]>) -> Events {
        Events::new(self, "key", name.as_ref())
    }
}

/// Reads events in the order of the list, each event once. Unless you call
/// [`follow`](Self::follow), the reader ends once it has returned all events that existed when it
/// read its first page.
#[derive(Debug)]
#[must_use = "it reads nothing until you call `next_page`"]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct Events {
    client: Client,
    /// The request for a page, without the `from` or `cursor` parameter that says where to start.
    page_request: Call,
    /// The index in the list of values at which the first page starts, if the caller has set one.
    start_index: Option<u64>,
    /// The position after the previous page, at which the next page starts.
    cursor: Option<String>,
    /// How many of the newest events the reader begins with, if the caller has set that.
    last_count: Option<usize>,
    /// The time before which events are left out, in the format of RFC 3339.
    since: Option<String>,
    /// The time from which on events are left out, in the same format.
    until: Option<String>,
    /// How many more events the reader may return.
    remaining_count: usize,
    /// The maximum number of events in a page.
    page_events_max: usize,
    /// Whether the reader moves from newer events to older ones.
    is_reverse: bool,
    /// Whether the reader fails if retention may have deleted some of its events. `None` for the
    /// default, which depends on where the reader starts.
    must_be_complete: Option<bool>,
    /// Whether the reader waits for new events at the end of the list, instead of ending.
    follows_list_end: bool,
    /// The newest index of the list when the first page was read. The reader ends there, unless it
    /// waits for new events.
    last_index_at_start: Option<u64>,
    /// Whether the reader has passed `last_index_at_start`.
    has_ended: bool,
    /// Whether the previous `next_page` call completed, so that the next request may be a long
    /// poll.
    may_long_poll: bool,
    /// Tracks whether the nodes are currently failing to respond.
    outage: Outage,
}

impl Events {
    /// Creates a reader of the events that match `name`. `option` is the query parameter that says
    /// how they match: `prefix` or `key`.
    fn new(client: &Client, option: &str, name: &[u8]) -> Self {
        let call = client
            .get_request_with_consistency("/events")
            .with_query_parameter(option, Some(url_encode(name)));
        Self {
            client: client.clone(),
            page_request: call,
            start_index: None,
            cursor: None,
            last_count: None,
            since: None,
            until: None,
            remaining_count: usize::MAX,
            page_events_max: PAGE_EVENTS_DEFAULT,
            is_reverse: false,
            must_be_complete: None,
            follows_list_end: false,
            last_index_at_start: None,
            has_ended: false,
            may_long_poll: false,
            outage: Outage::default(),
        }
    }

    /// Makes the reader start at this index of the list of values.
    pub fn from(self, index: u64) -> Self {
        Self { start_index: Some(index), cursor: None, ..self }
    }

    /// Makes the reader return the events that are left, if retention has deleted older ones.
    /// [`EventsPage::reached_cut`] then says so.
    pub fn start_at_oldest(self) -> Self {
        Self { must_be_complete: Some(false), ..self }
    }

    /// Continues after the page that had this [`EventsPage::cursor`].
    pub fn after(self, cursor: &str) -> Self {
        Self { start_index: None, cursor: Some(cursor.to_owned()), ..self }
    }

    /// Makes the reader start with the newest `count` events, unless it has a position.
    pub fn last(self, count: usize) -> Self {
        Self { last_count: Some(count), ..self }
    }

    /// Leaves out the events whose [`time`](crate::Event::time) is before `time`.
    pub fn since(self, time: SystemTime) -> Self {
        Self { since: Some(rfc3339(time)), ..self }
    }

    /// Leaves out the events whose [`time`](crate::Event::time) is `time` or later.
    pub fn until(self, time: SystemTime) -> Self {
        Self { until: Some(rfc3339(time)), ..self }
    }

    /// Reads at most `events_max` events in total.
    pub fn limit(self, events_max: usize) -> Self {
        Self { remaining_count: events_max, ..self }
    }

    /// Reads from the newest event, or from the reader's position, towards the oldest event. The
    /// reader ends there, even if you call [`follow`](Self::follow).
    pub fn reverse(self) -> Self {
        Self { is_reverse: true, ..self }
    }

    /// Makes the reader fail with [`ErrorKind::Gone`] if retention has deleted values that may have
    /// been among its events. That is the default, except with [`last`](Self::last) and
    /// [`reverse`](Self::reverse), which only set [`EventsPage::reached_cut`].
    pub fn complete(self) -> Self {
        Self { must_be_complete: Some(true), ..self }
    }

    /// Returns whether the reader has returned all events that existed when it read its first page.
    #[must_use]
    pub const fn is_caught_up(&self) -> bool {
        self.has_ended
    }

    /// Makes the reader wait for new events instead of ending at the newest one. It also keeps
    /// waiting while no node responds.
    pub fn follow(self) -> Self {
        let client = self
            .client
            .with_timeout(self.client.timeout.clamp(LONG_POLL_TIMEOUT_MIN, LONG_POLL_TIMEOUT_MAX));
        // A long poll looks like a hanging node, and so makes the client prefer another node. Give
        // this reader its own preference, so that the client's other calls are not affected.
        Self { client: client.with_separate_preferred_node(), follows_list_end: true, ..self }
    }

    pub(crate) fn with_page_limit(self, events_max: usize) -> Self {
        Self { page_events_max: events_max, ..self }
    }

    /// Returns the next page, which may be empty, or `None` at the end. After an error, or if you
    /// drop this future, the next call requests the same page again.
    ///
    /// Fails with [`Gone`](crate::ErrorKind::Gone) if the next values were deleted, and with
    /// [`ListReplaced`](crate::ErrorKind::ListReplaced) if a restore has lost values that the
    /// reader had already passed.
    pub async fn next_page(&mut self) -> Result<Option<Response<EventsPage>>> {
        if self.remaining_count == 0
            || self.has_ended && (self.is_reverse || !self.follows_list_end)
        {
            return Ok(None);
        }
        // If the caller cancelled the previous `next_page` future, ask the node to respond at once
        // instead of waiting for new events. Otherwise a caller that always cancels the long poll
        // would never advance the cursor.
        let waits =
            self.follows_list_end && !self.is_reverse && std::mem::take(&mut self.may_long_poll);
        let wait_ms = waits.then_some(self.client.timeout.as_millis() / 2);
        let call = self.next_page_request().with_query_parameter("wait_ms", wait_ms);
        let page: Response<EventsPage> = loop {
            match self.client.call(call.clone()).await {
                Err(error) if self.follows_list_end && self.client.should_retry_after(&error) => {
                    self.outage.record_failure(&self.client, &error)
                }
                page => break page?,
            };
            sleep(RETRY_PAUSE).await;
        };
        self.outage.record_success(&self.client);
        if self.until.is_some() && page.is_from_older_node() {
            let why = "the node runs paxosd 0.5.0, which ignores `until`";
            return Err(Error::new(ErrorKind::Unavailable, why));
        }
        self.start_index = None;
        self.cursor = Some(page.cursor.clone());
        self.may_long_poll = true;
        let last_index = *self.last_index_at_start.get_or_insert(page.delivered_index);
        self.has_ended = !page.has_more() || !self.is_reverse && page.next_index > last_index;
        self.remaining_count = self.remaining_count.saturating_sub(page.events.len());
        Ok(Some(page))
    }

    fn next_page_request(&self) -> Call {
        let from = self.start_index;
        // Name the default too, because that of a node before 0.6.0 is a partial result.
        let is_replay = self.last_count.is_none() && !self.is_reverse;
        let limit = self.remaining_count.min(self.page_events_max);
        // Without a limit, a page with `last` has that many events.
        let names_limit = limit < PAGE_EVENTS_DEFAULT || self.last_count > Some(limit);
        let cursor = self.cursor.as_ref().map(|cursor| url_encode(cursor.as_bytes()));
        self.page_request
            .clone()
            .with_query_parameter("from", from)
            .with_query_parameter("cursor", cursor)
            .with_query_parameter("last", self.last_count.filter(|_| from.is_none()))
            .with_query_parameter("since", self.since.as_ref())
            .with_query_parameter("until", self.until.as_ref())
            .with_query_parameter("limit", names_limit.then_some(limit))
            .with_query_parameter("reverse", self.is_reverse.then_some(true))
            .with_query_parameter("complete", Some(self.must_be_complete.unwrap_or(is_replay)))
    }
}

fn rfc3339(time: SystemTime) -> String {
    let time = time.clamp(SystemTime::UNIX_EPOCH, SystemTime::UNIX_EPOCH + UNIX_TIME_MAX);
    humantime::format_rfc3339_millis(time).to_string()
}

/// Returns the index of the event that a transaction with one append has stored.
fn appended_index(result: &TxnResult) -> Result<u64> {
    let index = result.results.first().and_then(|appended| appended.index);
    index.ok_or_else(|| Error::new(ErrorKind::InvalidResponse, "the answer has no index"))
}
