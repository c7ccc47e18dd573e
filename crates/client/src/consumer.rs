//! Handles each event once, with the position in a key.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::{Client, Condition, Error, ErrorKind, Event, Events, Op, Result, Txn};

/// The most events of a batch. A transaction has room for a write for each.
const BATCH_EVENTS_MAX: usize = 100;

/// After so many values of other names, or so long, the position is stored. Otherwise retention
/// could pass it.
const UNSTORED_VALUES_MAX: u64 = 100;
const UNSTORED_MAX: Duration = Duration::from_secs(10);

impl Client {
    /// Follows the events whose names begin with `prefix`, with its position in the key `name`.
    ///
    /// ```no_run
    /// # use paxosd_client::{Client, Op, Result, Txn};
    /// # async fn example(client: Client) -> Result<()> {
    /// let mut consumer = client.consume("orders/cursors/billing", "orders/");
    /// loop {
    ///     let batch = consumer.next().await?;
    ///     let bills = batch.events.iter().map(|it| Op::put(format!("bills/{}", it.index), "due"));
    ///     consumer.commit(&batch, bills.fold(Txn::new(), Txn::then)).await?;
    /// }
    /// # }
    /// ```
    pub fn consume(&self, name: impl AsRef<[u8]>, prefix: impl AsRef<[u8]>) -> Consumer {
        let [name, prefix] = [name.as_ref(), prefix.as_ref()].map(Bytes::copy_from_slice);
        Consumer { client: self.with_stale_reads(false), name, prefix, reader: None }
    }
}

/// You can kill it at any moment, and run several with one name. It may see an event twice, but
/// only one [`commit`](Self::commit) counts.
#[derive(Debug)]
#[must_use = "it reads nothing until you call `next`"]
pub struct Consumer {
    client: Client,
    name: Bytes,
    prefix: Bytes,
    /// Present while it waits.
    reader: Option<Reader>,
}

#[derive(Debug)]
struct Reader {
    events: Events,
    /// The revision of the key, and the index at which its position stands.
    revision: u64,
    index: u64,
    since: Instant,
}

/// Events that no consumer of this name has committed yet.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct EventBatch {
    /// From 1 to 100, in the order of the list.
    pub events: Vec<Event>,
    revision: u64,
    cursor: String,
}

impl Consumer {
    /// Waits for the events after the stored position. Without a commit, the same ones come again.
    /// You may drop this future, and call it again after a temporary error.
    ///
    /// It fails as [`Events::next_page`] does. To give up deleted or lost events, write the cursor
    /// of a later page into the key, or delete the key to begin at the oldest event.
    pub async fn next(&mut self) -> Result<EventBatch> {
        loop {
            let is_stored = self.reader.is_none();
            let reader = match &mut self.reader {
                Some(reader) => reader,
                None => self.reader.insert(self.load().await?),
            };
            let Reader { revision, index, since, .. } = *reader;
            let page = match reader.events.next_page().await {
                Ok(Some(page)) => page.into_inner(),
                Err(error) if is_stored => return Err(error),
                // A restore has set the key back too, or another consumer is further.
                Ok(None) | Err(_) => {
                    self.reader = None;
                    continue;
                }
            };
            let batch = EventBatch { events: page.events, revision, cursor: page.cursor };
            if !batch.events.is_empty() {
                self.reader = None;
                return Ok(batch);
            }
            let passed = page.next_index.saturating_sub(index);
            if passed >= UNSTORED_VALUES_MAX || passed > 0 && since.elapsed() >= UNSTORED_MAX {
                self.commit(&batch, Txn::new()).await?;
            }
        }
    }

    /// Applies `txn`, and moves the position behind `batch`, both or neither. Returns `false` if
    /// another consumer was first, or a condition of `txn` does not hold. After that, or after an
    /// error, go on with [`next`](Self::next). `txn` cannot have [`or_else`](Txn::or_else), which
    /// would also run when another consumer was first.
    pub async fn commit(&mut self, batch: &EventBatch, txn: Txn) -> Result<bool> {
        if !txn.0.or_else.is_empty() {
            return Err(Error::new(ErrorKind::InvalidInput, "a commit cannot have `or_else`"));
        }
        self.reader = None;
        let txn = txn.when(Condition::revision(&self.name, batch.revision));
        Ok(self.client.txn(&txn.then(Op::put(&self.name, &batch.cursor))).await?.succeeded)
    }

    async fn load(&self) -> Result<Reader> {
        let events = self.client.events(&self.prefix).page_limit(BATCH_EVENTS_MAX).follow();
        let Some(key) = self.client.get(&self.name).await? else {
            return Ok(Reader { events, revision: 0, index: 0, since: Instant::now() });
        };
        let cursor = key.text().unwrap_or_default();
        let index = cursor.split_once('-').and_then(|(index, _)| index.parse().ok());
        let wrong = || Error::new(ErrorKind::InvalidInput, "the consumer's key has no cursor");
        Ok(Reader {
            events: events.after(cursor),
            revision: key.revision,
            index: index.ok_or_else(wrong)?,
            since: Instant::now(),
        })
    }
}
