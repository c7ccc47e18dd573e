//! Calls of gRPC that take and return the JSON forms of messages.

use std::io::Read as _;

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzEncoder;
use paxosd::etcd::messages::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
    LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse, WatchRequest, WatchResponse,
};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use testkit::grpc::blocking::{Call, Connection};

use crate::Cluster;

/// A connection that stays open for all calls.
pub(crate) struct Channel {
    connection: Connection,
    /// Whether it sends its requests with gzip.
    pub(crate) compresses: bool,
}

impl Channel {
    pub(crate) fn open(cluster: &Cluster, port: u16) -> Self {
        Self { connection: Connection::at(cluster, port), compresses: false }
    }

    /// The answer to the call that has this path with JSON.
    pub(crate) fn ask(&self, path: &str, body: &Value) -> Value {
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

    fn call<Q, A>(&self, rpc: &str, body: &Value) -> Value
    where
        Q: Message + DeserializeOwned,
        A: Message + Default + Serialize,
    {
        match self.send::<Q>(&format!("/etcdserverpb.{rpc}"), body).whole::<A>() {
            Ok(answer) => json!(answer),
            Err((code, text)) => json!({ "code": code, "error": text, "message": text }),
        }
    }

    /// Begins a call.
    pub(crate) fn send<Q: Message + DeserializeOwned>(&self, path: &str, body: &Value) -> Call {
        let message: Q = serde_json::from_value(body.clone()).unwrap();
        if self.compresses {
            self.connection.with("grpc-encoding", "gzip").call_framed(path, compressed(&message))
        } else {
            self.connection.with("grpc-encoding", "identity").call(path, &message)
        }
    }

    /// The first events of a watch.
    pub(crate) fn watch(&self, start: &Value, count: usize) -> Vec<Value> {
        let mut call = self.send::<WatchRequest>("/etcdserverpb.Watch/Watch", start);
        let mut events = Vec::new();
        while events.len() < count {
            let answer: WatchResponse = call.next().expect("more events come");
            assert!(!answer.canceled, "{answer:?}");
            events.extend(answer.events.iter().map(|event| json!(event)));
        }
        events
    }
}

fn compressed(message: &impl Message) -> Bytes {
    let mut gzip = Vec::new();
    GzEncoder::new(&*message.encode_to_vec(), Compression::fast()).read_to_end(&mut gzip).unwrap();
    [&[1], &u32::try_from(gzip.len()).unwrap().to_be_bytes()[..], &gzip].concat().into()
}
