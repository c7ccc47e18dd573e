//! A consumer of events that stores its position in a key. It commits the position in the same
//! transaction as the caller's writes, so each event takes effect exactly once.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::{Client, Condition, Error, ErrorKind, Event, Events, Op, Result, Txn};

/// The maximum number of events in a batch. Small enough for one transaction to hold a write for
/// each event.
const BATCH_EVENTS_MAX: usize = 100;

/// A consumer stores its position after skipping this many values, even if none of them was a
/// matching event. Otherwise the stored position could fall so far behind that the cluster deletes
/// the values there.
const STORE_POSITION_AFTER_SKIPPED_VALUES: u64 = 100;
/// A consumer that has skipped at least one value, and found no matching event, stores its position
/// after this time.
const STORE_POSITION_AFTER_TIME: Duration = Duration::from_secs(10);

impl Client {
    /// Returns a consumer of the events whose names begin with `prefix`. The consumer stores its
    /// position in the key `name`.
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
        let client = self.with_stale_reads(false);
        Consumer { client, position_key: name, prefix, must_be_complete: true, reader: None }
    }
}

/// Reads events in batches, and stores its position in a key. Created by [`Client::consume`].
///
/// Call [`next`](Self::next) and [`commit`](Self::commit) alternately. You can kill the process at
/// any moment, and run several consumers with the same name. An event may be returned more than
/// once, but only one `commit` of it succeeds.
#[derive(Debug)]
#[must_use = "it reads nothing until you call `next`"]
pub struct Consumer {
    client: Client,
    /// The key in which the consumer stores its position.
    position_key: Bytes,
    /// The consumer reads the events whose names begin with this prefix.
    prefix: Bytes,
    /// Whether a consumer without a stored position fails if the oldest values are deleted.
    must_be_complete: bool,
    /// The reader with which `next` searches for events. It is kept only until an event is found.
    /// If it is `None`, `next` loads the stored position again.
    reader: Option<PositionedReader>,
}

/// Reads events, starting at the position that was loaded from the consumer's key.
#[derive(Debug)]
struct PositionedReader {
    /// Reads the pages of events.
    events: Events,
    /// The revision of the consumer's key when it was loaded, or 0 if the key did not exist.
    position_key_revision: u64,
    /// The index in the list of values to which the stored position refers.
    stored_index: u64,
    /// When the stored position was loaded.
    loaded_at: Instant,
}

/// Events that no consumer of this name has committed yet.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct EventBatch {
    /// Between 1 and 100 events, in the order of the list.
    pub events: Vec<Event>,
    /// The index at which the list begins, as in [`EventsPage`](crate::EventsPage::oldest_index).
    pub oldest_index: Option<u64>,
    /// The revision of the key that stores the consumer's position. A commit fails if that key has
    /// changed since.
    position_key_revision: u64,
    /// The position after the events, which a commit writes into the consumer's key.
    next_cursor: String,
}

impl Consumer {
    /// Makes a consumer without a stored position fail with [`ErrorKind::Gone`] if retention has
    /// deleted the oldest values. This is the default.
    pub fn complete(self) -> Self {
        Self { must_be_complete: true, ..self }
    }

    /// Makes a consumer without a stored position start at the oldest event that is left, even if
    /// retention has deleted older ones.
    pub fn start_at_oldest(self) -> Self {
        Self { must_be_complete: false, ..self }
    }

    /// Waits for the next events after the stored position. Returns the same events again until
    /// they are committed. You may drop this future, and you may call it again after a temporary
    /// error.
    ///
    /// Fails as [`Events::next_page`] does. To skip events that were deleted or lost, write the
    /// cursor of a later page into the consumer's key, or delete the key and use
    /// [`start_at_oldest`](Self::start_at_oldest).
    pub async fn next(&mut self) -> Result<EventBatch> {
        loop {
            let is_freshly_loaded = self.reader.is_none();
            let reader = match &mut self.reader {
                Some(reader) => reader,
                None => self.reader.insert(self.open_reader_at_stored_position().await?),
            };
            let PositionedReader {
                position_key_revision: revision,
                stored_index: index,
                loaded_at,
                ..
            } = *reader;
            let page = match reader.events.next_page().await {
                Ok(Some(page)) => page.into_inner(),
                Err(error) if is_freshly_loaded => return Err(error),
                // The reader's position may be outdated. A restore may have rolled back the key
                // that stores the position, or another consumer may have advanced the position. So
                // load it again.
                Ok(None) | Err(_) => {
                    self.reader = None;
                    continue;
                }
            };
            let batch = EventBatch {
                events: page.events,
                oldest_index: page.oldest_index,
                position_key_revision: revision,
                next_cursor: page.cursor,
            };
            if !batch.events.is_empty() {
                self.reader = None;
                return Ok(batch);
            }
            let skipped_values = page.next_index.saturating_sub(index);
            if skipped_values >= STORE_POSITION_AFTER_SKIPPED_VALUES
                || skipped_values > 0 && loaded_at.elapsed() >= STORE_POSITION_AFTER_TIME
            {
                self.commit(&batch, Txn::new()).await?;
            }
        }
    }

    /// Atomically applies `txn` and advances the stored position past `batch`.
    ///
    /// Returns `false`, and changes nothing, if another consumer committed first or if a condition
    /// of `txn` does not hold. After `false` or an error, continue with [`next`](Self::next).
    ///
    /// Fails with [`ErrorKind::InvalidInput`] if `txn` has an [`or_else`](Txn::or_else) branch,
    /// because that branch would also run when another consumer committed first.
    pub async fn commit(&mut self, batch: &EventBatch, txn: Txn) -> Result<bool> {
        if !txn.0.or_else.is_empty() {
            return Err(Error::new(ErrorKind::InvalidInput, "a commit cannot have `or_else`"));
        }
        self.reader = None;
        let txn = txn.when(Condition::revision(&self.position_key, batch.position_key_revision));
        Ok(self
            .client
            .txn(&txn.then(Op::put(&self.position_key, &batch.next_cursor)))
            .await?
            .succeeded)
    }

    /// Reads the stored position, and creates a reader that starts there.
    async fn open_reader_at_stored_position(&self) -> Result<PositionedReader> {
        let events = self.client.events(&self.prefix).with_page_limit(BATCH_EVENTS_MAX).follow();
        let Some(key) = self.client.get(&self.position_key).await? else {
            return Ok(PositionedReader {
                events: if self.must_be_complete { events } else { events.start_at_oldest() },
                position_key_revision: 0,
                stored_index: 0,
                loaded_at: Instant::now(),
            });
        };
        let cursor = key.text().unwrap_or_default();
        let index = cursor.split_once('-').and_then(|(index, _)| index.parse().ok());
        let wrong = || Error::new(ErrorKind::InvalidInput, "the consumer's key has no cursor");
        Ok(PositionedReader {
            events: events.after(cursor),
            position_key_revision: key.revision,
            stored_index: index.ok_or_else(wrong)?,
            loaded_at: Instant::now(),
        })
    }
}
