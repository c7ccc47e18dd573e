//! Watches keys. If a node fails, hangs or is cut off, the watch continues on the next node.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};

use crate::client::{Outage, RETRY_PAUSE};
use crate::failover::{Call, RawResponse};
use crate::wire::url_encode;
use crate::{Changes, Client, Error, ErrorKind, Response, Result};

/// Asks the node for a progress event after this many milliseconds without a change. The node sends
/// one when its learner confirms the revision, which is about once a second.
const PROGRESS_EVENT_INTERVAL_MS: u64 = 500;

/// A node sets this response header to promise that it will send progress events.
const PROGRESS_HEADER: &str = "paxos-progress-ms";

/// If a node has promised progress events, the watch switches to another node after this much
/// silence.
const SILENCE_WITH_PROGRESS_MAX: Duration = Duration::from_millis(2500);

/// How long a stream without progress events may be silent. Nodes of older versions send a
/// heartbeat every 15 s, so this allows for three missed heartbeats.
const SILENCE_WITHOUT_PROGRESS_MAX: Duration = Duration::from_secs(45);

/// While the watch waits for up to `SILENCE_WITHOUT_PROGRESS_MAX`, it probes the node at this
/// interval, to notice a failure sooner.
const NODE_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node may take to answer a health probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

impl Client {
    /// Watches the keys that begin with `prefix`. The watch reports every write that starts after
    /// this call has returned.
    pub async fn watch(&self, prefix: impl AsRef<[u8]>) -> Result<Watch> {
        let seen = self.revision(prefix.as_ref()).await?;
        let mut cursor = Cursor {
            highest_revision_seen: seen,
            ..Cursor::new(self, "prefix", prefix.as_ref(), seen + 1)
        };
        // Open the stream now, because an open stream survives a compaction before the first call
        // of `next`. If opening fails, `next` retries.
        cursor.event_stream = Box::pin(cursor.connect()).await.ok();
        Ok(Watch::from_cursor(cursor))
    }

    /// Returns the current revision of the store. It reads `prefix`, because the caller's
    /// permissions may cover only that prefix.
    #[doc(hidden)]
    pub async fn revision(&self, prefix: &[u8]) -> Result<u64> {
        let first = self.with_stale_reads(false).keys(prefix).with_values(false).limit(1);
        Ok(Box::pin(first.all()).await?.revision)
    }

    /// Watches the keys that begin with `prefix`, starting with the changes of `revision`. The
    /// watch connects at the first call of [`Watch::next`].
    pub fn watch_from(&self, prefix: impl AsRef<[u8]>, revision: u64) -> Watch {
        Watch::new(self, "prefix", prefix.as_ref(), revision)
    }
}

/// A stream of changes of keys. It returns revisions in order, each exactly once and with all its
/// changes, even when it switches to another node.
#[must_use = "it reads nothing until you call `next`"]
pub struct Watch(BoxFuture<'static, (Cursor, Result<Response<Changes>>)>);

impl Watch {
    /// Creates a watch on `keys` that starts at the revision `from`. `option` is the query
    /// parameter that says how `keys` is matched: `prefix` or `key`.
    pub(crate) fn new(client: &Client, option: &str, keys: &[u8], from: u64) -> Self {
        Self::from_cursor(Cursor::new(client, option, keys, from))
    }

    /// Waits for the next revision that changes a watched key, and keeps waiting while no node
    /// responds. Cancel-safe: if you drop this future, as `select!` does, the next call continues.
    ///
    /// After [`ErrorKind::Gone`], changes have been missed. Read the keys again, and start a new
    /// watch.
    pub async fn next(&mut self) -> Result<Response<Changes>> {
        let (cursor, changes) = self.0.as_mut().await;
        *self = Self::from_cursor(cursor);
        changes
    }

    /// Creates a watch that stores the future for its next revision. The timeouts in that future
    /// then keep running, even if the caller frequently cancels `next` and calls it again.
    fn from_cursor(mut cursor: Cursor) -> Self {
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

/// The position of a watch, and its current connection.
struct Cursor {
    client: Client,
    /// The path and query of the watch request, without the start revision.
    path: String,
    /// The first revision that the caller has not seen.
    next_revision: u64,
    /// A revision that the cluster is known to have reached, or 0. A lower revision after
    /// reconnecting reveals a wiped or restored cluster.
    highest_revision_seen: u64,
    /// The watched key or prefix.
    watched_key_or_prefix: Vec<u8>,
    /// The open stream of changes from a node. `None` while the watch is not connected.
    event_stream: Option<EventStream>,
    /// Tracks whether the nodes are currently failing to respond.
    outage: Outage,
}

impl Cursor {
    fn new(client: &Client, option: &str, keys: &[u8], from: u64) -> Self {
        let path = format!(
            "/watch/keys?{option}={}&progress_ms={PROGRESS_EVENT_INTERVAL_MS}",
            url_encode(keys)
        );
        Self {
            client: client.clone(),
            path,
            next_revision: from,
            highest_revision_seen: 0,
            watched_key_or_prefix: keys.to_vec(),
            event_stream: None,
            outage: Outage::default(),
        }
    }

    /// Waits for the next revision that changes a watched key. Reconnects if the stream fails.
    async fn next(&mut self) -> Result<Response<Changes>> {
        loop {
            let mut events = match self.event_stream.take() {
                Some(events) => events,
                None => Box::pin(self.open_stream_with_retries()).await?,
            };
            let Some(event) = events.next(&self.client).await else {
                self.client.stop_preferring_node(events.response.node);
                sleep(RETRY_PAUSE).await;
                continue;
            };
            let changes = Response::<Changes>::decode(event)?;
            self.event_stream = Some(events);
            self.highest_revision_seen = changes.revision;
            self.next_revision = self.next_revision.max(changes.revision.saturating_add(1));
            // An event without changes only reports progress.
            if !changes.changes.is_empty() {
                return Ok(changes);
            }
        }
    }

    /// Opens a stream, and retries after temporary errors.
    async fn open_stream_with_retries(&mut self) -> Result<EventStream> {
        loop {
            match self.check_revision_and_connect().await {
                Err(error) if self.client.should_retry_after(&error) => {
                    self.outage.record_failure(&self.client, &error)
                }
                opened => return opened.inspect(|_| self.outage.record_success(&self.client)),
            };
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Connects after checking that the cluster has not lost revisions. A wiped cluster would
    /// otherwise send nothing until it reached the old revision again.
    async fn check_revision_and_connect(&self) -> Result<EventStream> {
        let seen = self.highest_revision_seen;
        if seen > 0 && self.client.revision(&self.watched_key_or_prefix).await? < seen {
            let message = format!("the cluster has lost revision {seen}; it was wiped or restored");
            return Err(Error::new(ErrorKind::Gone, message));
        }
        self.connect().await
    }

    /// Opens a stream of changes that starts at `next_revision`.
    async fn connect(&self) -> Result<EventStream> {
        let response = self
            .client
            .ask(&Call::get(&self.path).with_query_parameter("from", Some(self.next_revision)))
            .await?;
        if !response.is_stream() {
            return Err(Error::invalid_response("it is not a stream of events"));
        }
        Ok(EventStream { response, unparsed_bytes: BytesMut::new(), has_received_data: false })
    }
}

/// The server-sent events from one node. Each event has one line of data, of any length.
struct EventStream {
    /// The streaming response from which the events are read.
    response: RawResponse,
    /// The received bytes that have not been returned as an event yet.
    unparsed_bytes: BytesMut,
    /// Whether any data has arrived on this stream. Until then, the timeout is longer: the watch
    /// may have left its previous node because a very large event took too long, and that event now
    /// comes first.
    has_received_data: bool,
}

impl EventStream {
    /// Returns the data of the next event. `None` if the watch should continue on another node.
    async fn next(&mut self, client: &Client) -> Option<Bytes> {
        const DATA_LINE_PREFIX: &[u8] = b"data:";
        let mut searched = 0;
        loop {
            let Some(end) =
                self.unparsed_bytes.iter().skip(searched).position(|byte| *byte == b'\n')
            else {
                searched = self.unparsed_bytes.len();
                let chunk = self.next_chunk(client).await?;
                self.unparsed_bytes.extend_from_slice(&chunk);
                continue;
            };
            let line =
                self.unparsed_bytes.split_to(std::mem::take(&mut searched) + end + 1).freeze();
            if let Some(data) = line.strip_prefix(DATA_LINE_PREFIX) {
                return Some(line.slice_ref(data.trim_ascii()));
            }
        }
    }

    /// Returns the next bytes of the stream. `None` if the stream has ended, failed or timed out.
    async fn next_chunk(&mut self, client: &Client) -> Option<Bytes> {
        if std::mem::replace(&mut self.has_received_data, true)
            && self.response.headers.contains_key(PROGRESS_HEADER)
        {
            return self.response.chunk(SILENCE_WITH_PROGRESS_MAX).await.ok()?;
        }
        let has_failed = Box::pin(until_probe_fails(client, self.response.node));
        tokio::select! {
            biased;
            chunk = self.response.chunk(SILENCE_WITHOUT_PROGRESS_MAX) => chunk.ok()?,
            () = has_failed => None,
        }
    }
}

/// Sends health probes to `node` at intervals, and returns when one fails or times out.
async fn until_probe_fails(client: &Client, node: usize) {
    loop {
        sleep(NODE_PROBE_INTERVAL).await;
        if timeout(PROBE_TIMEOUT, client.is_node_healthy(node, PROBE_TIMEOUT)).await != Ok(true) {
            return;
        }
    }
}
