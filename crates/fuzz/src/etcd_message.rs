//! Fuzzes the messages of etcd's API, in protobuf and in JSON. What can be read in one form must
//! survive both, and a store must apply or refuse each request.

use std::fmt::Debug;

use bytes::Bytes;
use paxosd::etcd::messages::{
    AlarmRequest, AuthenticateRequest, CampaignRequest, CompactionRequest, DeleteRangeRequest,
    LeaseGrantRequest, LeaseTimeToLiveRequest, LockRequest, MemberListResponse, ProclaimRequest,
    PutRequest, RangeRequest, StoredLease, TxnRequest, TxnResponse, WatchRequest, WatchResponse,
};
use paxosd::etcd::{Frames, frame, unframe, watch, weigh_json, weigh_txn};
use paxosd::kv::{Op, Put, Range, Request, Store, Txn};
use paxosd::types::Revision;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A message that has both forms.
trait Both: Message + Default + Serialize + DeserializeOwned + PartialEq + Debug {}

impl<T: Message + Default + Serialize + DeserializeOwned + PartialEq + Debug> Both for T {}

/// The form of an input.
#[derive(Debug, Clone, Copy)]
enum Form {
    Protobuf,
    Json,
}

/// Reads `bytes` as each kind of message in protobuf, and as a stream of gRPC.
///
/// # Panics
/// When a message changes as it is written and read again, or a stream depends on its pieces.
pub fn run_protobuf(bytes: &[u8]) {
    drop(weigh_txn(bytes));
    // Only long requests are weighed, and messages in a row are one message.
    if !bytes.is_empty() && TxnRequest::decode(bytes).is_ok() && bytes.len().is_multiple_of(16) {
        drop(weigh_txn(&bytes.repeat(60_000 / bytes.len() + 1)));
    }
    read_all(Form::Protobuf, bytes);
    let whole = stream(bytes, bytes.len().max(1));
    assert_eq!(stream(bytes, 3), whole, "a stream has the same messages wherever it is cut");
}

/// Reads `bytes` as each kind of message in JSON.
///
/// # Panics
/// When a message changes as it is written and read again.
pub fn run_json(bytes: &[u8]) {
    if weigh_json(bytes).is_ok() {
        read_all(Form::Json, bytes);
    }
}

/// These messages have every type of field among them.
fn read_all(form: Form, bytes: &[u8]) {
    let ops = [
        read::<RangeRequest>(form, bytes).and_then(|it| Range::try_from(it).ok()).map(Op::Range),
        read::<PutRequest>(form, bytes).and_then(|it| Put::try_from(it).ok()).map(Op::Put),
        read::<DeleteRangeRequest>(form, bytes).map(|it| Op::Delete(it.into())),
    ];
    let txn = read::<TxnRequest>(form, bytes).and_then(|it| Txn::try_from(it).ok());
    let mut store = Store::default();
    let first = Txn::of(vec![Op::Put(Put::new("a", "1")), Op::Put(Put::new("b", "2"))]);
    let alone = ops.into_iter().flatten().map(|op| Txn::of(vec![op]));
    for request in [first].into_iter().chain(txn).chain(alone).map(Request::Txn) {
        if store.apply(&request).is_ok() {
            let logged = Request::decode(request.to_bytes());
            assert_eq!(logged, Ok(request), "learners get the request that the caller sent");
        }
    }
    let create = read::<WatchRequest>(form, bytes).and_then(|it| it.create_request);
    if let Some(watch) = create.and_then(|it| watch(&it).ok()) {
        assert!(store.events(&watch, Revision::FIRST, 100).is_ok(), "nothing is compacted");
    }
    read::<AlarmRequest>(form, bytes);
    read::<AuthenticateRequest>(form, bytes);
    read::<CampaignRequest>(form, bytes);
    read::<CompactionRequest>(form, bytes);
    read::<LeaseGrantRequest>(form, bytes);
    read::<LeaseTimeToLiveRequest>(form, bytes);
    read::<LockRequest>(form, bytes);
    read::<MemberListResponse>(form, bytes);
    read::<ProclaimRequest>(form, bytes);
    read::<StoredLease>(form, bytes);
    read::<TxnResponse>(form, bytes);
    read::<WatchResponse>(form, bytes);
}

/// The message in `bytes`, if they are one of this kind.
fn read<T: Both>(form: Form, bytes: &[u8]) -> Option<T> {
    let message: T = match form {
        Form::Protobuf => T::decode(Bytes::copy_from_slice(bytes)).ok()?,
        Form::Json => serde_json::from_slice(bytes).ok()?,
    };
    assert_eq!(message.encoded_len(), message.encode_to_vec().len(), "the length is known before");
    // The two forms have different limits for the depth and the length of lists, so the other one
    // may refuse the message. It must not change it.
    let json = serde_json::to_vec(&message).expect("every message has a form in JSON");
    let (of_protobuf, of_json) =
        (unframe::<T>(frame(&message)).ok(), serde_json::from_slice(&json).ok());
    let (same, other) = match form {
        Form::Protobuf => (of_protobuf, of_json),
        Form::Json => (of_json, of_protobuf),
    };
    assert_eq!(same.as_ref(), Some(&message), "a message is read as it was written");
    assert!(other.is_none_or(|it| it == message), "both forms mean the same: {message:?}");
    Some(message)
}

/// The messages of a stream that arrives in pieces of `length` bytes, and whether it is refused.
fn stream(bytes: &[u8], length: usize) -> (Vec<WatchRequest>, bool) {
    let (mut frames, mut messages) = (Frames::default(), Vec::new());
    for piece in bytes.chunks(length) {
        frames.add(piece);
        while let Some(taken) = frames.take().transpose() {
            let Ok(message) = taken else { return (messages, true) };
            messages.push(message);
        }
    }
    (messages, false)
}
