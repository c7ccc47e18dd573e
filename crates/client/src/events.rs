//! Reads events, which are values of the list that have a name, page by page from any node.

use tokio::time::sleep;

use crate::client::{Outage, RETRY_PAUSE};
use crate::failover::Call;
use crate::values::{LONG_POLL_TIMEOUT_MAX, LONG_POLL_TIMEOUT_MIN};
use crate::wire::url_encode;
use crate::{Client, EventsPage, Response, Result};

impl Client {
    /// Returns a reader of the events whose names begin with `prefix`, starting at the oldest
    /// event. [`Op::event`](crate::Op::event) appends events.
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
pub struct Events {
    client: Client,
    /// The request for a page, without the `from` or `cursor` parameter that says where to start.
    page_request: Call,
    /// The index in the list of values at which the first page starts, if the caller has set one.
    start_index: Option<u64>,
    /// The position after the previous page, at which the next page starts.
    cursor: Option<String>,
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

    /// Continues after the page that had this [`EventsPage::cursor`].
    pub fn after(self, cursor: &str) -> Self {
        Self { start_index: None, cursor: Some(cursor.to_owned()), ..self }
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
        Self {
            page_request: self.page_request.with_query_parameter("limit", Some(events_max)),
            ..self
        }
    }

    /// Returns the next page, which may be empty, or `None` at the end. After an error, or if you
    /// drop this future, the next call requests the same page again.
    ///
    /// Fails with [`Gone`](crate::ErrorKind::Gone) if the next values were deleted, and with
    /// [`ListReplaced`](crate::ErrorKind::ListReplaced) if a restore has lost values that the
    /// reader had already passed.
    pub async fn next_page(&mut self) -> Result<Option<Response<EventsPage>>> {
        if self.has_ended && !self.follows_list_end {
            return Ok(None);
        }
        // If the caller cancelled the previous `next_page` future, ask the node to respond at once
        // instead of waiting for new events. Otherwise a caller that always cancels the long poll
        // would never advance the cursor.
        let waits = self.follows_list_end && std::mem::take(&mut self.may_long_poll);
        let wait_ms = waits.then_some(self.client.timeout.as_millis() / 2);
        let call = self
            .page_request
            .clone()
            .with_query_parameter("from", self.start_index)
            .with_query_parameter("wait_ms", wait_ms);
        let call = call.with_query_parameter(
            "cursor",
            self.cursor.as_ref().map(|cursor| url_encode(cursor.as_bytes())),
        );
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
        self.start_index = None;
        self.cursor = Some(page.cursor.clone());
        self.may_long_poll = true;
        self.has_ended =
            page.next_index > *self.last_index_at_start.get_or_insert(page.delivered_index);
        Ok(Some(page))
    }
}
