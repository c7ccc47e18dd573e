//! Makes the requests of a load on the keys, through the API of etcd.

use bytes::Bytes;
use prost::Message;
use serde::Serialize;

use crate::cli::args::Api;
use crate::etcd::frame;
use crate::etcd::messages::{PutRequest, RangeRequest};

/// A load overwrites so many keys again and again, so that it does not fill the store.
const KEYS: u64 = 1000;

/// The path and the body of the write with this `number`.
pub(super) fn put(api: Api, number: u64, value: Bytes) -> (&'static str, Bytes) {
    let put = PutRequest { key: key(number), value, ..PutRequest::default() };
    encode(api, ["/v3/kv/put", "/etcdserverpb.KV/Put"], &put)
}

/// The same for a read.
pub(super) fn get(api: Api, number: u64, serializable: bool) -> (&'static str, Bytes) {
    let range = RangeRequest { key: key(number), serializable, ..RangeRequest::default() };
    encode(api, ["/v3/kv/range", "/etcdserverpb.KV/Range"], &range)
}

fn key(number: u64) -> Bytes {
    format!("paxosd-bench/{:03}", number % KEYS).into()
}

fn encode(
    api: Api,
    [json, grpc]: [&'static str; 2],
    message: &(impl Message + Serialize),
) -> (&'static str, Bytes) {
    if api == Api::EtcdGrpc {
        return (grpc, frame(message));
    }
    (json, serde_json::to_vec(message).expect("messages have only texts and numbers").into())
}
