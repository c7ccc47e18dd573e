//! The client's nodes and settings, and what all its calls return.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::failover::{Call, Preferred};
use crate::transport::Transport;
use crate::{Entry, Error, ErrorKind, Result};

/// How long to wait before the nodes are asked again.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);

/// Longer times would overflow the clock.
pub(crate) const FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

type Listener = Arc<dyn Fn(Notice<'_>) + Send + Sync>;

/// Calls one cluster. Clones are cheap, and share their connections and their preferred node.
#[derive(Clone)]
pub struct Client {
    pub(crate) nodes: Arc<[Box<dyn Transport>]>,
    pub(crate) preferred: Arc<Preferred>,
    pub(crate) timeout: Duration,
    pub(crate) is_stale: bool,
    /// Whether the nodes are proposers or learners, which have other routes for the list.
    pub(crate) skips_gateways: bool,
    pub(crate) listener: Option<Listener>,
}

/// Why a call takes long. See [`Client::on_notice`].
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Notice<'a> {
    /// No node serves a watch, a renewal or a reader of the list. The client keeps trying.
    Disconnected(&'a Error),
    /// A node serves it again.
    Reconnected,
    /// A lock waits for the owner of this key.
    WaitingFor(&'a Entry),
}

impl Client {
    /// A client with your own transport to each node. There must be at least one.
    pub fn with_transports(nodes: impl IntoIterator<Item = impl Transport>) -> Result<Self> {
        let nodes: Arc<[_]> =
            nodes.into_iter().map(|it| -> Box<dyn Transport> { Box::new(it) }).collect();
        if nodes.is_empty() {
            return Err(Error::new(ErrorKind::InvalidInput, "name at least one node"));
        }
        Ok(Self {
            nodes,
            preferred: Arc::default(),
            timeout: Duration::from_secs(10),
            is_stale: false,
            skips_gateways: false,
            listener: None,
        })
    }

    /// A clone that gives each request this long, at all nodes together. The default is 10 s. The
    /// client waits one more second for a node to say what is missing.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(FOREVER), ..self.clone() }
    }

    /// A clone whose reads of keys and of the list need no quorum, and may miss recent writes.
    /// Transactions, watches, leases and locks ignore this.
    #[must_use]
    pub fn with_stale_reads(&self, is_stale: bool) -> Self {
        Self { is_stale, ..self.clone() }
    }

    /// A clone that tells `listener` why a call takes long, for your log.
    #[must_use]
    pub fn on_notice(&self, listener: impl Fn(Notice<'_>) + Send + Sync + 'static) -> Self {
        Self { listener: Some(Arc::new(listener)), ..self.clone() }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn without_gateways(self, skips_gateways: bool) -> Self {
        Self { skips_gateways, ..self }
    }

    /// A read that may be stale.
    pub(crate) fn look_up(&self, path: impl Into<String>) -> Call {
        Call::get(path).stale(self.is_stale)
    }

    pub(crate) fn notify(&self, notice: Notice<'_>) {
        if let Some(listener) = &self.listener {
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

/// A successful response. It dereferences to its content.
#[derive(Clone)]
pub struct Response<T> {
    pub(crate) content: T,
    pub(crate) json: Bytes,
}

impl<T> Response<T> {
    /// The content.
    pub fn into_inner(self) -> T {
        self.content
    }

    /// The node's own bytes.
    pub fn json(&self) -> &[u8] {
        &self.json
    }
}

impl<T: DeserializeOwned> Response<T> {
    pub(crate) fn decode(json: Bytes) -> Result<Self> {
        Ok(Self { content: serde_json::from_slice(&json).map_err(Error::not_understood)?, json })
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

/// A time in which no node answers. The listener hears once of its beginning and once of its end.
#[derive(Debug, Default)]
pub(crate) struct Outage(Option<Instant>);

impl Outage {
    /// Returns how long it has lasted.
    pub(crate) fn note(&mut self, client: &Client, error: &Error) -> Duration {
        if self.0.is_none() {
            client.notify(Notice::Disconnected(error));
        }
        self.0.get_or_insert_with(Instant::now).elapsed()
    }

    pub(crate) fn end(&mut self, client: &Client) {
        if self.0.take().is_some() {
            client.notify(Notice::Reconnected);
        }
    }
}
