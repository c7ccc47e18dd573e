//! Reads the values of the list by their names, page by page and from any node.

use tokio::time::sleep;

use crate::client::{Outage, PAUSE};
use crate::failover::Call;
use crate::values::{POLL_MAX, POLL_MIN};
use crate::wire::encoded;
use crate::{Client, EventsPage, Response, Result};

impl Client {
    /// The events whose names begin with `prefix`, from the oldest one on.
    /// [`Op::event`](crate::Op::event) appends them.
    pub fn events(&self, prefix: impl AsRef<[u8]>) -> Events {
        Events::new(self, "prefix", prefix.as_ref())
    }

    /// The events with exactly this name.
    pub fn events_of(&self, name: impl AsRef<[u8]>) -> Events {
        Events::new(self, "key", name.as_ref())
    }
}

/// Reads events in order, each once. It ends when it has all that were there at its first page.
#[derive(Debug)]
#[must_use = "it reads nothing until you call `next_page`"]
pub struct Events {
    client: Client,
    call: Call,
    from: Option<u64>,
    cursor: Option<String>,
    follows: bool,
    /// The highest index that was delivered when the reader began.
    newest: Option<u64>,
    has_ended: bool,
    /// Whether the last call has got its page.
    may_wait: bool,
    outage: Outage,
}

impl Events {
    fn new(client: &Client, option: &str, name: &[u8]) -> Self {
        let call = client.look_up("/events").option(option, Some(encoded(name)));
        let (from, cursor, follows, newest, has_ended, may_wait, outage) = Default::default();
        Self {
            client: client.clone(),
            call,
            from,
            cursor,
            follows,
            newest,
            has_ended,
            may_wait,
            outage,
        }
    }

    /// Begins at this index.
    pub fn from(self, index: u64) -> Self {
        Self { from: Some(index), cursor: None, ..self }
    }

    /// Continues after the page that had this [`EventsPage::cursor`].
    pub fn after(self, cursor: &str) -> Self {
        Self { from: None, cursor: Some(cursor.to_owned()), ..self }
    }

    /// Does not end with the newest event, but waits for more, also while no node answers.
    pub fn follow(self) -> Self {
        let client = self.client.with_timeout(self.client.timeout.clamp(POLL_MIN, POLL_MAX));
        // Its waits look like a node that hangs, and must not send other calls elsewhere.
        Self { client: client.with_own_choice(), follows: true, ..self }
    }

    pub(crate) fn page_limit(self, events_max: usize) -> Self {
        Self { call: self.call.option("limit", Some(events_max)), ..self }
    }

    /// The next page, which may be empty. After an error, or if you drop this future, the next call
    /// asks for the same page again.
    ///
    /// It fails with [`Gone`](crate::ErrorKind::Gone) if the next values are deleted, and with
    /// [`ListReplaced`](crate::ErrorKind::ListReplaced) if a restore has lost what it has passed.
    pub async fn next_page(&mut self) -> Result<Option<Response<EventsPage>>> {
        if self.has_ended && !self.follows {
            return Ok(None);
        }
        // A wait that is dropped again and again must not keep it from advancing.
        let waits = self.follows && std::mem::take(&mut self.may_wait);
        let wait_ms = waits.then_some(self.client.timeout.as_millis() / 2);
        let call = self.call.clone().option("from", self.from).option("wait_ms", wait_ms);
        let call = call.option("cursor", self.cursor.as_ref().map(|it| encoded(it.as_bytes())));
        let page: Response<EventsPage> = loop {
            match self.client.call(call.clone()).await {
                Err(it) if self.follows && self.client.outwaits(&it) => {
                    self.outage.note(&self.client, &it)
                }
                page => break page?,
            };
            sleep(PAUSE).await;
        };
        self.outage.end(&self.client);
        (self.from, self.cursor, self.may_wait) = (None, Some(page.cursor.clone()), true);
        self.has_ended = page.next_index > *self.newest.get_or_insert(page.delivered_index);
        Ok(Some(page))
    }
}
