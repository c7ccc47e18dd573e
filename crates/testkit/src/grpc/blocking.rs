//! The client for tests: its calls block, and panic at any failure but a status.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::HeaderMap;
use prost::Message;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::{Channel, Error, Stream, decoded, framed};
use crate::cluster::Cluster;
use crate::config::Schema;
use crate::ports::address;

/// Only a failing test waits this long for an answer.
const TIMEOUT: Duration = Duration::from_secs(45);

/// The code and the text with which a call ends.
pub type Status = (u16, String);

/// One connection. It stays open while a clone or a call exists.
#[derive(Debug, Clone)]
pub struct Connection {
    runtime: Handle,
    channel: Arc<Channel>,
    headers: HeaderMap,
}

/// A call that has begun.
#[derive(Debug)]
pub struct Call {
    stream: Stream,
    connection: Connection,
}

impl Connection {
    /// A connection to the API port of a node.
    pub fn to(cluster: &Cluster<impl Schema>, node: &str) -> Self {
        Self::at(cluster, cluster.node(node).api_port)
    }

    /// As with gRPC's own clients, each stream has a window of 64 KiB.
    pub fn at(cluster: &Cluster<impl Schema>, port: u16) -> Self {
        let channel = Arc::new(Channel::with_windows(address(port), 65_535, 5 << 20));
        cluster.runtime().block_on(channel.sender()).unwrap();
        Self { runtime: cluster.runtime(), channel, headers: HeaderMap::new() }
    }

    /// The same connection, for calls with one more header.
    #[must_use]
    pub fn with(&self, name: &'static str, value: &'static str) -> Self {
        let mut with = self.clone();
        with.headers.insert(name, value.as_bytes().try_into().unwrap());
        with
    }

    /// Begins a call with one request.
    pub fn call(&self, path: &str, request: &impl Message) -> Call {
        self.call_framed(path, framed(request))
    }

    /// The same with a request that has its prefix already.
    pub fn call_framed(&self, path: &str, request: Bytes) -> Call {
        self.start(path, request, true)
    }

    /// Begins a call that can send more requests.
    pub fn stream(&self, path: &str, first: &impl Message) -> Call {
        self.start(path, framed(first), false)
    }

    fn start(&self, path: &str, first: Bytes, is_last: bool) -> Call {
        let uri = self.channel.uri(path);
        let stream = self.wait(self.channel.start(uri, self.headers.clone(), first, is_last));
        Call { stream: stream.unwrap(), connection: self.clone() }
    }

    fn wait<T>(&self, step: impl Future<Output = Result<T, Error>>) -> Result<T, Status> {
        match self.runtime.block_on(async { timeout(TIMEOUT, step).await }) {
            Ok(Ok(result)) => Ok(result),
            Ok(Err(Error::Status(code, text))) => Err((code, text)),
            Ok(Err(error)) => panic!("{error}"),
            Err(late) => panic!("no answer comes: {late}"),
        }
    }
}

impl Call {
    /// Sends one more request.
    pub fn send(&mut self, request: &impl Message) {
        self.stream.send(request).unwrap();
    }

    /// Sends requests in one write.
    pub fn send_all(&mut self, requests: &[impl Message]) {
        let bytes = requests.iter().map(framed).collect::<Vec<_>>().concat();
        self.stream.requests.send_data(bytes.into(), false).unwrap();
    }

    /// Waits until the answer has begun.
    pub fn begin(&mut self) {
        self.connection.wait(self.stream.begin()).unwrap();
    }

    /// Whether the answer has begun, and its status has not been read yet.
    pub const fn is_open(&self) -> bool {
        self.stream.body.is_some() && self.stream.end.is_none()
    }

    /// The only message, or the status if that is an error.
    pub fn whole<T: Message + Default>(mut self) -> Result<T, Status> {
        self.connection.wait(async { decoded(self.stream.only().await?) })
    }

    /// The next message, or the status if there is none.
    #[expect(clippy::should_implement_trait, reason = "the caller chooses the type of message")]
    pub fn next<T: Message + Default>(&mut self) -> Result<T, Status> {
        self.connection.wait(self.stream.next())?.ok_or((0, String::new()))
    }

    /// Skips all messages, and returns the status.
    pub fn status(mut self) -> Status {
        loop {
            if let Err(status) = self.next::<()>() {
                return status;
            }
        }
    }
}
