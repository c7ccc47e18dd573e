//! Watches keys. If a node goes away, hangs or is cut off, the next one continues.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};

use crate::client::{Outage, PAUSE};
use crate::failover::{Answer, Call};
use crate::wire::encoded;
use crate::{Changes, Client, Error, ErrorKind, Response, Result};

/// After how many milliseconds without an event a node is asked to say how far the stream is. It
/// does so when its learner confirms that, which is about once a second.
const PROGRESS_MS: u64 = 500;

/// With this header, a node promises that.
const PROMISE: &str = "paxos-progress-ms";

/// How long such a node may be silent.
const FREQUENT_SILENCE_MAX: Duration = Duration::from_millis(2500);

/// An older node sends a heartbeat every 15 s. When three are missing, the connection is dead.
const SILENCE_MAX: Duration = Duration::from_secs(45);

/// Meanwhile it gets a probe after each such pause, with this timeout.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

impl Client {
    /// Watches the keys that begin with `prefix`. It sees each write that begins after this call.
    pub async fn watch(&self, prefix: impl AsRef<[u8]>) -> Result<Watch> {
        let seen = self.revision(prefix.as_ref()).await?;
        let mut cursor = Cursor { seen, ..Cursor::new(self, "prefix", prefix.as_ref(), seen + 1) };
        // An open stream survives a compaction before the first `next`, which also retries.
        cursor.events = Box::pin(cursor.connect()).await.ok();
        Ok(Watch::reading(cursor))
    }

    /// The revision of the store, for a caller that may read `prefix`.
    #[doc(hidden)]
    pub async fn revision(&self, prefix: &[u8]) -> Result<u64> {
        let first = self.with_stale_reads(false).keys(prefix).with_values(false).limit(1);
        Ok(Box::pin(first.all()).await?.revision)
    }

    /// Watches the keys that begin with `prefix`, from `revision` on.
    pub fn watch_from(&self, prefix: impl AsRef<[u8]>, revision: u64) -> Watch {
        Watch::new(self, "prefix", prefix.as_ref(), revision)
    }
}

/// The changes of keys: each revision once, whole, and in order.
#[must_use = "it reads nothing until you call `next`"]
pub struct Watch(BoxFuture<'static, (Cursor, Result<Response<Changes>>)>);

impl Watch {
    pub(crate) fn new(client: &Client, option: &str, keys: &[u8], from: u64) -> Self {
        Self::reading(Cursor::new(client, option, keys, from))
    }

    /// Waits for the next revision that changes a watched key, also while no node answers. You may
    /// drop this future, as `select!` does: the next call continues.
    ///
    /// After [`ErrorKind::Gone`], changes are missing. Read the keys, and watch again.
    pub async fn next(&mut self) -> Result<Response<Changes>> {
        let (cursor, changes) = self.0.as_mut().await;
        *self = Self::reading(cursor);
        changes
    }

    /// The watch owns the future, so that its timeouts run out even for an impatient caller.
    fn reading(mut cursor: Cursor) -> Self {
        Self(Box::pin(async move {
            let changes = cursor.next().await;
            (cursor, changes)
        }))
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

struct Cursor {
    client: Client,
    path: String,
    /// The first revision that the caller has not seen.
    next: u64,
    /// A revision that the cluster has had, or 0.
    seen: u64,
    keys: Vec<u8>,
    events: Option<Events>,
    outage: Outage,
}

impl Cursor {
    fn new(client: &Client, option: &str, keys: &[u8], from: u64) -> Self {
        let path = format!("/watch/keys?{option}={}&progress_ms={PROGRESS_MS}", encoded(keys));
        let (client, keys, outage) = (client.clone(), keys.to_vec(), Outage::default());
        Self { client, path, next: from, seen: 0, keys, events: None, outage }
    }

    async fn next(&mut self) -> Result<Response<Changes>> {
        loop {
            let mut events = match self.events.take() {
                Some(events) => events,
                None => Box::pin(self.open()).await?,
            };
            let Some(event) = events.next(&self.client).await else {
                self.client.avoid(events.answer.node);
                sleep(PAUSE).await;
                continue;
            };
            let changes = Response::<Changes>::decode(event)?;
            (self.events, self.seen) = (Some(events), changes.revision);
            self.next = self.next.max(changes.revision.saturating_add(1));
            // Otherwise the event only says how far the watch is.
            if !changes.changes.is_empty() {
                return Ok(changes);
            }
        }
    }

    async fn open(&mut self) -> Result<Events> {
        loop {
            match self.reconnect().await {
                Err(error) if self.client.outwaits(&error) => {
                    self.outage.note(&self.client, &error)
                }
                opened => return opened.inspect(|_| self.outage.end(&self.client)),
            };
            sleep(PAUSE).await;
        }
    }

    /// A cluster that was wiped would send nothing until it has the old revision again.
    async fn reconnect(&self) -> Result<Events> {
        let seen = self.seen;
        if seen > 0 && self.client.revision(&self.keys).await? < seen {
            let message = format!("the cluster has lost revision {seen}; it was wiped or restored");
            return Err(Error::new(ErrorKind::Gone, message));
        }
        self.connect().await
    }

    async fn connect(&self) -> Result<Events> {
        let answer =
            self.client.ask(&Call::get(&self.path).option("from", Some(self.next))).await?;
        if !answer.is_stream() {
            return Err(Error::not_understood("it is not a stream of events"));
        }
        Ok(Events { answer, unread: BytesMut::new(), has_begun: false })
    }
}

/// The server-sent events of one node. Each has one line of data, of any length.
struct Events {
    answer: Answer,
    unread: BytesMut,
    /// Whether anything has arrived. The first event may take longer: it may be the very large one
    /// that the node before was silent about.
    has_begun: bool,
}

impl Events {
    /// The data of the next event. `None` if the watch should continue at another node.
    async fn next(&mut self, client: &Client) -> Option<Bytes> {
        const DATA: &[u8] = b"data:";
        let mut searched = 0;
        loop {
            let Some(end) = self.unread.iter().skip(searched).position(|it| *it == b'\n') else {
                searched = self.unread.len();
                let chunk = self.chunk(client).await?;
                self.unread.extend_from_slice(&chunk);
                continue;
            };
            let line = self.unread.split_to(std::mem::take(&mut searched) + end + 1).freeze();
            if let Some(data) = line.strip_prefix(DATA) {
                return Some(line.slice_ref(data.trim_ascii()));
            }
        }
    }

    async fn chunk(&mut self, client: &Client) -> Option<Bytes> {
        if std::mem::replace(&mut self.has_begun, true) && self.answer.headers.contains_key(PROMISE)
        {
            return self.answer.chunk(FREQUENT_SILENCE_MAX).await.ok()?;
        }
        let has_failed = Box::pin(until_probe_fails(client, self.answer.node));
        tokio::select! {
            biased;
            chunk = self.answer.chunk(SILENCE_MAX) => chunk.ok()?,
            () = has_failed => None,
        }
    }
}

async fn until_probe_fails(client: &Client, node: usize) {
    loop {
        sleep(PROBE_PAUSE).await;
        if timeout(PROBE_TIMEOUT, client.probe(node, PROBE_TIMEOUT)).await != Ok(true) {
            return;
        }
    }
}
