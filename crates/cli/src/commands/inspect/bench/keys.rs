//! Builds the requests of a load on the key-value store, which use etcd's API.

use bytes::Bytes;
use paxosd_etcd::frame;
use paxosd_etcd::messages::{PutRequest, RangeRequest};
use prost::Message;
use serde::Serialize;

use crate::args::Api;

/// Returns the path and the body of a write to the key with this `number`.
pub(super) fn put_request(api: Api, number: u64, value: Bytes) -> (&'static str, Bytes) {
    let put = PutRequest { key: bench_key(number), value, ..PutRequest::default() };
    encode_for_api(api, ["/v3/kv/put", "/etcdserverpb.KV/Put"], &put)
}

/// Returns the path and the body of a read of the key with this `number`.
pub(super) fn get_request(api: Api, number: u64, serializable: bool) -> (&'static str, Bytes) {
    let range = RangeRequest { key: bench_key(number), serializable, ..RangeRequest::default() };
    encode_for_api(api, ["/v3/kv/range", "/etcdserverpb.KV/Range"], &range)
}

fn bench_key(number: u64) -> Bytes {
    format!("paxosd-bench/{number:03}").into()
}

/// Returns the request path and the encoded `message`: a gRPC frame for the gRPC API, and otherwise
/// JSON.
fn encode_for_api(
    api: Api,
    [json, grpc]: [&'static str; 2],
    message: &(impl Message + Serialize),
) -> (&'static str, Bytes) {
    if api == Api::EtcdGrpc {
        return (grpc, frame(message));
    }
    (json, serde_json::to_vec(message).expect("messages have only texts and numbers").into())
}
