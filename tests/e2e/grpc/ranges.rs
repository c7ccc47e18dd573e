//! Ranges of any size: they are written while they are read, and nobody is refused.

use std::thread;

use bytes::Bytes;
use paxosd::etcd::messages::{
    CompactionRequest, PutRequest, PutResponse, RangeRequest, RangeResponse, RangeStreamResponse,
    SortOrder,
};
use serde_json::json;
use testkit::grpc::blocking::{Call, Connection};
use testkit::layout::apart;

use super::{OK, PUT, RANGE, start_with, tolerate_load};

const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";

/// Together the values have more than the 64 MiB that released versions answer. Kubernetes reads
/// such pages.
const SECRETS: u8 = 80;
const SECRET_BYTES: usize = 900_000;

#[test]
fn many_callers_read_more_than_64_mib_at_once_in_little_memory() {
    let (cluster, connection) = start_with(tolerate_load);
    fill(&connection, SECRETS, SECRET_BYTES);
    let page = RangeRequest { limit: 10_000, ..all() };
    check(&connection.call(RANGE, &page).whole().unwrap(), SECRETS, SECRET_BYTES);
    let nodes = ["client1", "learner1", "learner2"];
    let before = nodes.map(|node| cluster.memory_mib(node));

    // These callers read only the first bytes, and must not hold up the others.
    let mut stalled: Vec<Call> =
        (0..40).map(|_| Connection::to(&cluster, "client1").call(RANGE, &page)).collect();
    stalled.iter_mut().for_each(Call::begin);
    for (node, before) in nodes.into_iter().zip(before) {
        let growth = cluster.memory_mib(node).saturating_sub(before);
        assert!(growth <= 100, "{node} has grown by {growth} MiB");
    }
    let soon = connection.with("grpc-timeout", "15S");
    let one = RangeRequest { key: key(0), ..RangeRequest::default() };
    check(&soon.call(RANGE, &one).whole().unwrap(), 1, SECRET_BYTES);
    thread::scope(|scope| {
        for _ in 0..3 {
            let call = Connection::to(&cluster, "client1").call(RANGE, &page);
            scope.spawn(|| check(&call.whole().unwrap(), SECRETS, SECRET_BYTES));
        }
    });
}

#[test]
fn a_long_answer_has_the_keys_of_one_revision() {
    let (_cluster, connection) = start_with(tolerate_load);
    let revision = fill(&connection, 30, SECRET_BYTES);
    let mut call = connection.call(RANGE, &all());
    call.begin();

    let overwrite = PutRequest { key: key(29), ..PutRequest::default() };
    assert_eq!(connection.call(PUT, &overwrite).status(), OK);
    let compact = CompactionRequest { revision: revision + 1, ..CompactionRequest::default() };
    assert_eq!(connection.call("/etcdserverpb.KV/Compact", &compact).status(), OK);

    let answer = call.whole().unwrap();
    check(&answer, 30, SECRET_BYTES);
    assert_eq!(answer.header.unwrap().revision, revision);
    let compacted = (11, "etcdserver: mvcc: required revision has been compacted".to_owned());
    for path in [RANGE, RANGE_STREAM] {
        assert_eq!(connection.call(path, &RangeRequest { revision, ..all() }).status(), compacted);
    }
}

#[test]
fn pages_streams_and_json_give_the_same_keys() {
    let (cluster, connection) = start_with(tolerate_load);
    let revision = fill(&connection, 100, 5000);
    let whole: RangeResponse = connection.call(RANGE, &all()).whole().unwrap();
    check(&whole, 100, 5000);

    let (mut request, mut paged) = (RangeRequest { limit: 30, revision, ..all() }, Vec::new());
    for left in [100, 70, 40, 10] {
        let page: RangeResponse = connection.call(RANGE, &request).whole().unwrap();
        assert_eq!((page.count, page.more), (left, left > 30));
        request.key = [&page.kvs.last().unwrap().key[..], &[0]].concat().into();
        paged.extend(page.kvs);
    }
    assert!(paged == whole.kvs);

    let (messages, merged) = streamed(&connection, &all());
    assert!(messages > 2 && merged == whole, "{messages} messages");
    let last = RangeRequest { sort_order: SortOrder::Descend, limit: 1, keys_only: true, ..all() };
    let (_, last) = streamed(&connection, &last);
    assert_eq!((&last.kvs[0].key, last.kvs[0].value.len(), last.more), (&key(99), 0, true));

    let request = json!({ "key": "cy8=", "range_end": "czA=" });
    let answer = cluster.client(1).post("/v3/kv/range", &request).unwrap();
    assert!(answer.json == json!(whole));
}

#[test]
fn a_long_answer_continues_at_another_learner_and_fails_without_one() {
    apart("it kills only the learners");
    let (mut cluster, connection) = start_with(tolerate_load);
    fill(&connection, 40, SECRET_BYTES);
    let begin = || {
        let mut call = connection.call(RANGE, &all());
        call.begin();
        call
    };
    // One of the two serves each call.
    for learner in ["learner1", "learner2"] {
        let call = begin();
        cluster.kill9(learner);
        check(&call.whole().unwrap(), 40, SECRET_BYTES);
        cluster.start_node(learner);
        cluster.wait_healthy(learner);
    }

    let call = begin();
    cluster.kill9("learner1");
    cluster.kill9("learner2");
    assert_eq!(call.whole::<RangeResponse>().unwrap_err().0, 14);
}

fn key(number: u8) -> Bytes {
    format!("s/{number:03}").into()
}

fn secret(number: u8, bytes: usize) -> PutRequest {
    PutRequest { key: key(number), value: vec![number; bytes].into(), ..PutRequest::default() }
}

/// Writes so many keys, and returns the revision after them.
fn fill(connection: &Connection, keys: u8, bytes: usize) -> i64 {
    let put = |number| connection.call(PUT, &secret(number, bytes)).next::<PutResponse>().unwrap();
    (0..keys).map(|number| put(number).header.unwrap().revision).max().unwrap()
}

/// The range of all keys that [`fill`] writes.
fn all() -> RangeRequest {
    RangeRequest { key: "s/".into(), range_end: "s0".into(), ..RangeRequest::default() }
}

fn check(answer: &RangeResponse, keys: u8, bytes: usize) {
    assert_eq!((answer.kvs.len(), answer.count, answer.more), (keys.into(), keys.into(), false));
    for (number, found) in (0..).zip(&answer.kvs) {
        let PutRequest { key, value, .. } = secret(number, bytes);
        assert!(found.key == key && found.value == value, "{key:?} is wrong");
    }
}

/// How many messages `RangeStream` sends, and their sum. Only the last one may have a header.
fn streamed(connection: &Connection, request: &RangeRequest) -> (usize, RangeResponse) {
    let mut call = connection.call(RANGE_STREAM, request);
    let mut kvs = Vec::new();
    for messages in 1.. {
        let mut part = call.next::<RangeStreamResponse>().unwrap().range_response.unwrap();
        assert!(!part.kvs.is_empty(), "message {messages} has no keys");
        kvs.append(&mut part.kvs);
        if part.header.is_some() {
            assert_eq!(call.next::<()>(), Err(OK));
            return (messages, RangeResponse { kvs, ..part });
        }
        assert_eq!(part, RangeResponse::default());
    }
    unreachable!("the stream ends")
}
