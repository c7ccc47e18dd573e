//! The [`Client`] with its nodes and settings, and the [`Response`] that its calls return.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::failover::{Call, PreferredNode};
use crate::transport::Transport;
use crate::{Entry, Error, ErrorKind, Result};

/// How long to wait after a failure before the nodes are tried again.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Stands for "no timeout". Adding a much longer duration to an `Instant` would overflow.
pub(crate) const FOREVER: Duration = Duration::from_hours(100 * 365 * 24);

/// The callback that `Client::on_notice` sets.
type NoticeListener = Arc<dyn Fn(Notice<'_>) + Send + Sync>;

/// A client for one cluster. Each call goes to the node that responded last, and fails over to the
/// other nodes. See the [crate documentation](crate) for retries, errors and cancellation.
///
/// Clones are cheap, and share their connections and their preferred node.
#[derive(Clone)]
pub struct Client {
    /// One transport for each node.
    pub(crate) nodes: Arc<[Box<dyn Transport>]>,
    /// Which node to try first. Shared by clones.
    pub(crate) preferred: Arc<PreferredNode>,
    /// The time limit of one call, including its retries on other nodes.
    pub(crate) timeout: Duration,
    /// Whether reads may return stale data. See [`Client::with_stale_reads`].
    pub(crate) allows_stale_reads: bool,
    /// Whether the nodes are proposers or learners rather than client nodes (gateways). Those roles
    /// serve the list of values under different HTTP paths.
    pub(crate) skips_gateways: bool,
    /// The callback that is told why a call is delayed, if the user has set one.
    pub(crate) notice_listener: Option<NoticeListener>,
}

/// Reports why a call is taking a long time. See [`Client::on_notice`].
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Notice<'a> {
    /// No node can serve a watch, a lease renewal or a reader of the list of values. The client
    /// keeps trying.
    Disconnected(&'a Error),
    /// A node serves the call again, after a `Disconnected` notice.
    Reconnected,
    /// A lock request is queued behind the owner of this key.
    WaitingFor(&'a Entry),
}

impl Client {
    /// Creates a client that uses your own [`Transport`] for each node.
    ///
    /// Fails with [`ErrorKind::InvalidInput`] if `nodes` is empty.
    pub fn with_transports(nodes: impl IntoIterator<Item = impl Transport>) -> Result<Self> {
        let nodes: Arc<[_]> =
            nodes.into_iter().map(|node| -> Box<dyn Transport> { Box::new(node) }).collect();
        if nodes.is_empty() {
            return Err(Error::new(ErrorKind::InvalidInput, "name at least one node"));
        }
        Ok(Self {
            nodes,
            preferred: Arc::default(),
            timeout: Duration::from_secs(10),
            allows_stale_reads: false,
            skips_gateways: false,
            notice_listener: None,
        })
    }

    /// Returns a clone with this timeout for each request, which includes the retries on other
    /// nodes. The default is 10 s.
    ///
    /// The client waits up to one second longer, so that a node that times out can still report the
    /// reason.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(FOREVER), ..self.clone() }
    }

    /// Returns a clone whose reads of keys and of the list need no quorum if `is_stale` is true.
    /// Such reads may miss recent writes. Transactions, watches, leases and locks ignore this
    /// setting.
    #[must_use]
    pub fn with_stale_reads(&self, is_stale: bool) -> Self {
        Self { allows_stale_reads: is_stale, ..self.clone() }
    }

    /// Returns a clone that calls `listener` when a call is delayed, so that you can log the
    /// reason.
    #[must_use]
    pub fn on_notice(&self, listener: impl Fn(Notice<'_>) + Send + Sync + 'static) -> Self {
        Self { notice_listener: Some(Arc::new(listener)), ..self.clone() }
    }

    /// Sets whether the nodes are proposers or learners. Those serve the list of values under
    /// different HTTP paths than client nodes (gateways) do.
    #[doc(hidden)]
    #[must_use]
    pub fn without_gateways(self, skips_gateways: bool) -> Self {
        Self { skips_gateways, ..self }
    }

    /// Builds a `GET` request that allows a stale result if this client does.
    pub(crate) fn get_request_with_consistency(&self, path: impl Into<String>) -> Call {
        Call::get(path).with_stale_consistency(self.allows_stale_reads)
    }

    /// Passes `notice` to the callback from `Client::on_notice`, if one is set.
    pub(crate) fn notify(&self, notice: Notice<'_>) {
        if let Some(listener) = &self.notice_listener {
            listener(notice);
        }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<_> = self.nodes.iter().map(|it| it.url()).collect();
        f.debug_struct("Client").field("nodes", &nodes).finish_non_exhaustive()
    }
}

/// A successful response. Dereferences to the decoded content, and also keeps the original JSON.
#[derive(Clone)]
pub struct Response<T> {
    pub(crate) content: T,
    pub(crate) json: Bytes,
}

impl<T> Response<T> {
    /// Returns the decoded content.
    pub fn into_inner(self) -> T {
        self.content
    }

    /// Returns the JSON of the response, exactly as the node sent it.
    pub fn json(&self) -> &[u8] {
        &self.json
    }
}

impl<T: DeserializeOwned> Response<T> {
    pub(crate) fn decode(json: Bytes) -> Result<Self> {
        Ok(Self { content: serde_json::from_slice(&json).map_err(Error::invalid_response)?, json })
    }
}

impl<T> Deref for Response<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.content
    }
}

impl<T: fmt::Debug> fmt::Debug for Response<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.content.fmt(f)
    }
}

/// Tracks a period in which no node responds, so that the listener is notified only once of its
/// start and once of its end. Holds the start time, or `None` outside of an outage.
#[derive(Debug, Default)]
pub(crate) struct Outage(Option<Instant>);

impl Outage {
    /// Records a failed attempt, and returns how long the outage has lasted.
    pub(crate) fn record_failure(&mut self, client: &Client, error: &Error) -> Duration {
        if self.0.is_none() {
            client.notify(Notice::Disconnected(error));
        }
        self.0.get_or_insert_with(Instant::now).elapsed()
    }

    /// Records that a node has responded, which ends the outage if there is one.
    pub(crate) fn record_success(&mut self, client: &Client) {
        if self.0.take().is_some() {
            client.notify(Notice::Reconnected);
        }
    }
}
