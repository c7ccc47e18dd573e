//! A client of etcd's API over gRPC, for loads that depend on the answers that they get.

use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use testkit::grpc::{Channel, Stream};

use super::Setback;
use super::messages::{
    CompactRequest, CreateRequest, DeleteRequest, DeleteResponse, GrantRequest, Headed,
    LeaseRequest, LeaseResponse, PutRequest, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
    WatchRequest, WatchResponse, revision,
};

/// A connection to one node. Its clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    channel: Rc<Channel>,
}

impl Client {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { channel: Rc::new(Channel::new(address)) }
    }

    /// Returns the revision of the put.
    pub(crate) async fn put(&self, key: Bytes, value: Bytes) -> Result<i64, Setback> {
        let request = PutRequest { key, value };
        let put: Headed = self.channel.call("/etcdserverpb.KV/Put", &request).await?;
        let revision = revision(put.header.as_ref());
        Setback::unless(revision > 0, "not put").map(|()| revision)
    }

    /// Puts all in one transaction, and returns its revision.
    pub(crate) async fn put_all(
        &self,
        puts: impl IntoIterator<Item = PutRequest>,
    ) -> Result<i64, Setback> {
        let request = TxnRequest::of(puts);
        let txn = self.txn(&request).await?;
        let is_whole = txn.succeeded && txn.responses.len() == request.success.len();
        Setback::unless(is_whole, "not all put").map(|()| revision(txn.header.as_ref()))
    }

    pub(crate) async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Setback> {
        Ok(self.channel.call("/etcdserverpb.KV/Range", request).await?)
    }

    pub(crate) async fn txn(&self, request: &TxnRequest) -> Result<TxnResponse, Setback> {
        Ok(self.channel.call("/etcdserverpb.KV/Txn", request).await?)
    }

    /// Deletes the keys from `key` up to `range_end`, and returns how many there were.
    pub(crate) async fn delete(&self, key: Bytes, range_end: Bytes) -> Result<u64, Setback> {
        let request = DeleteRequest { key, range_end };
        let answer: DeleteResponse =
            self.channel.call("/etcdserverpb.KV/DeleteRange", &request).await?;
        Ok(answer.deleted)
    }

    /// Drops the history before `revision`.
    pub(crate) async fn compact(&self, revision: i64) -> Result<(), Setback> {
        Ok(self.channel.call("/etcdserverpb.KV/Compact", &CompactRequest { revision }).await?)
    }

    /// Opens a stream with one watch, and waits until the node has created the watch.
    pub(crate) async fn watch(&self, create: CreateRequest) -> Result<Watch, Setback> {
        let request = WatchRequest { create: Some(create), progress: None };
        let stream = self.channel.stream("/etcdserverpb.Watch/Watch", &request).await?;
        let mut watch = Watch { stream, _client: self.clone() };
        Setback::unless(watch.next().await?.created, "the watch was not created")?;
        Ok(watch)
    }

    /// Gets a lease, and opens the stream of its renewals.
    pub(crate) async fn grant(&self, ttl: i64) -> Result<Lease, Setback> {
        let LeaseResponse { id, .. } =
            self.channel.call("/etcdserverpb.Lease/LeaseGrant", &GrantRequest { ttl }).await?;
        let request = LeaseRequest { id };
        let stream = self.channel.stream("/etcdserverpb.Lease/LeaseKeepAlive", &request).await?;
        let mut lease = Lease { request, stream, client: self.clone() };
        lease.renewed().await.map(|()| lease)
    }

    /// Gives up the connection. The next request opens a new one.
    pub(crate) fn hang_up(&self) {
        self.channel.hang_up();
    }
}

/// A stream with one watch.
pub(crate) struct Watch {
    stream: Stream,
    /// The connection closes with its last client.
    _client: Client,
}

impl Watch {
    /// The next message. Cancel-safe.
    ///
    /// # Errors
    /// When the watch or its stream has ended.
    pub(crate) async fn next(&mut self) -> Result<WatchResponse, Setback> {
        let message: Option<WatchResponse> = self.stream.next().await?;
        let message = message.ok_or(Setback::Lost("the stream of the watch has ended"))?;
        Setback::unless(message.compact_revision == 0, "the watch has ended as compacted")?;
        Setback::unless(!message.canceled, "the watch was canceled")?;
        Ok(message)
    }

    /// Asks the node to say up to which revision it has sent all events.
    pub(crate) fn request_progress(&mut self) -> Result<(), Setback> {
        Ok(self.stream.send(&WatchRequest { create: None, progress: Some(()) })?)
    }
}

/// A lease, and the stream of its renewals.
pub(crate) struct Lease {
    request: LeaseRequest,
    stream: Stream,
    client: Client,
}

impl Lease {
    pub(crate) async fn renew(&mut self) -> Result<(), Setback> {
        self.stream.send(&self.request)?;
        self.renewed().await
    }

    pub(crate) async fn revoke(&self) -> Result<(), Setback> {
        Ok(self.client.channel.call("/etcdserverpb.Lease/LeaseRevoke", &self.request).await?)
    }

    async fn renewed(&mut self) -> Result<(), Setback> {
        let answer = self.stream.next().await?;
        let LeaseResponse { id, ttl } = answer.ok_or(Setback::Lost("the renewals have ended"))?;
        Setback::unless(id == self.request.id && ttl > 0, "the lease was not renewed")
    }
}
