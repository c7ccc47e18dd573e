//! A client of gRPC that takes and returns the JSON forms of messages.

use std::io::Read as _;

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzEncoder;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use paxosd::etcd::messages::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
    LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse, WatchRequest, WatchResponse,
};
use paxosd::etcd::{Frames, frame};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use testkit::ports::address;
use tokio::net::TcpStream;
use tokio::runtime::Handle;

/// A connection that stays open for all calls.
pub(crate) struct Channel {
    runtime: Handle,
    port: u16,
    sender: SendRequest<Full<Bytes>>,
    /// Whether it sends its requests with gzip.
    pub(crate) compresses: bool,
}

impl Channel {
    pub(crate) fn open(runtime: Handle, port: u16) -> Self {
        let sender = runtime.block_on(async {
            let stream = TcpStream::connect(address(port)).await.unwrap();
            stream.set_nodelay(true).unwrap();
            let io = TokioIo::new(stream);
            let (sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
            tokio::spawn(connection);
            sender
        });
        Self { runtime, port, sender, compresses: false }
    }

    /// The answer to the call that has this path with JSON.
    pub(crate) fn ask(&mut self, path: &str, body: &Value) -> Value {
        match path {
            "/v3/kv/range" => self.call::<RangeRequest, RangeResponse>("KV/Range", body),
            "/v3/kv/put" => self.call::<PutRequest, PutResponse>("KV/Put", body),
            "/v3/kv/deleterange" => {
                self.call::<DeleteRangeRequest, DeleteRangeResponse>("KV/DeleteRange", body)
            }
            "/v3/kv/txn" => self.call::<TxnRequest, TxnResponse>("KV/Txn", body),
            "/v3/kv/compaction" => {
                self.call::<CompactionRequest, CompactionResponse>("KV/Compact", body)
            }
            "/v3/lease/grant" => {
                self.call::<LeaseGrantRequest, LeaseGrantResponse>("Lease/LeaseGrant", body)
            }
            "/v3/lease/revoke" => {
                self.call::<LeaseRevokeRequest, LeaseRevokeResponse>("Lease/LeaseRevoke", body)
            }
            _ => panic!("no request has the path {path}"),
        }
    }

    fn call<Q, A>(&mut self, rpc: &str, body: &Value) -> Value
    where
        Q: Message + DeserializeOwned,
        A: Message + Default + Serialize,
    {
        let response = self.send::<Q>(&format!("etcdserverpb.{rpc}"), body);
        let status = |headers: &hyper::HeaderMap| {
            let text = |name| Some(headers.get(name)?.to_str().unwrap().to_owned());
            let code: u64 = text("grpc-status")?.parse().unwrap();
            Some((code, text("grpc-message").unwrap_or_default()))
        };
        let at_once = status(response.headers());
        let body = self.runtime.block_on(response.into_body().collect()).unwrap();
        let (code, text) = at_once.or_else(|| status(body.trailers()?)).expect("a status");
        if code != 0 {
            return json!({ "code": code, "error": text, "message": text });
        }
        let mut frames = Frames::default();
        frames.add(&body.to_bytes());
        serde_json::to_value(frames.take::<A>().unwrap().unwrap()).unwrap()
    }

    /// Begins a call. `rpc` is its path, without the first slash.
    pub(crate) fn send<Q: Message + DeserializeOwned>(
        &mut self,
        rpc: &str,
        body: &Value,
    ) -> Response<Incoming> {
        let message: Q = serde_json::from_value(body.clone()).unwrap();
        let request = Request::post(format!("http://127.0.0.1:{}/{rpc}", self.port))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("grpc-encoding", if self.compresses { "gzip" } else { "identity" })
            .body(Full::new(if self.compresses { compressed(&message) } else { frame(&message) }))
            .unwrap();
        let response = self.runtime.block_on(self.sender.send_request(request)).unwrap();
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["content-type"], "application/grpc");
        response
    }

    /// The first events of a watch.
    pub(crate) fn watch(&mut self, start: &Value, count: usize) -> Vec<Value> {
        let mut body = self.send::<WatchRequest>("etcdserverpb.Watch/Watch", start).into_body();
        let (mut frames, mut events) = (Frames::default(), Vec::new());
        while events.len() < count {
            let frame = self.runtime.block_on(body.frame()).expect("more events come").unwrap();
            frames.add(&frame.into_data().unwrap());
            while let Some(answer) = frames.take::<WatchResponse>().unwrap() {
                assert!(!answer.canceled, "{answer:?}");
                events.extend(answer.events.iter().map(|it| serde_json::to_value(it).unwrap()));
            }
        }
        events
    }
}

fn compressed(message: &impl Message) -> Bytes {
    let mut gzip = Vec::new();
    GzEncoder::new(&*message.encode_to_vec(), Compression::fast()).read_to_end(&mut gzip).unwrap();
    [&[1], &u32::try_from(gzip.len()).unwrap().to_be_bytes()[..], &gzip].concat().into()
}
