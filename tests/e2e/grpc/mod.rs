//! Many gRPC calls on one connection do not harm each other.

mod leader;
mod ranges;
mod statuses;
mod watches;

use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use paxosd::config::Config;
use paxosd::etcd::messages::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, PutRequest, RangeRequest,
    RangeResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use testkit::grpc::blocking::{Call, Connection, Status};
use testkit::layout::apart;
use testkit::secured::without_tls;

use crate::Cluster;

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const LOCK: &str = "/v3lockpb.Lock/Lock";
const CAMPAIGN: &str = "/v3electionpb.Election/Campaign";
const CHECK_HEALTH: &str = "/grpc.health.v1.Health/Check";
const WATCH_HEALTH: &str = "/grpc.health.v1.Health/Watch";

/// The time that the client's tasks get to write their frames to the socket.
const SENT_WITHIN: Duration = Duration::from_millis(300);

const OK: Status = (0, String::new());
const RENEWAL: LeaseKeepAliveRequest = LeaseKeepAliveRequest { ID: 7 };

/// A campaign with a long field that the node ignores. It takes as much of the memory for requests
/// as a long value, but writes only a short key.
#[derive(Clone, PartialEq, prost::Message)]
struct Padded {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "bytes", tag = "100")]
    padding: Bytes,
}

#[test]
fn hundreds_of_large_puts_at_once_succeed_beside_the_renewals_of_a_lease() {
    let (_cluster, connection) = start_with(tolerate_load);
    let mut renewals = renewals(&connection);

    // Together they need more than the memory for such bodies, so some must wait.
    let large = |number: u16| PutRequest {
        key: format!("large/{number:03}").into(),
        value: number.to_be_bytes().repeat(50_000).into(),
        ..PutRequest::default()
    };
    let puts: Vec<Call> = (0..400).map(|number| connection.call(PUT, &large(number))).collect();

    renew(&mut renewals);
    for put in puts {
        assert_eq!(put.status(), OK);
    }
    renew(&mut renewals);
    assert_eq!(count(&connection, "large/"), 400);
    for PutRequest { key, value, .. } in [0, 199, 399].map(large) {
        let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let found = connection.call(RANGE, &range).next::<RangeResponse>().unwrap();
        assert!(found.kvs[0].value == value, "{key:?} has another value");
    }
}

#[test]
fn many_calls_that_are_cancelled_at_once_do_not_harm_the_others() {
    apart("it pauses one node");
    let (cluster, connection) = start_with(tolerate_load);
    let (mut renewals, mut watch) = (renewals(&connection), watch(&connection));

    // The node finds all calls and their cancellations at once when it resumes.
    cluster.pause("client1");
    let cancelled: Vec<Call> = (0..100).map(|_| connection.call(PUT, &put("other", 1))).collect();
    let write = connection.call(PUT, &put("k", 1));
    sleep(SENT_WITHIN);
    drop(cancelled);
    sleep(SENT_WITHIN);
    cluster.resume("client1");

    assert_eq!(write.status(), OK);
    assert_eq!(watch.next::<WatchResponse>().unwrap().events.len(), 1);
    renew(&mut renewals);
}

#[test]
fn candidates_that_wait_keep_no_memory_from_large_puts() {
    let (cluster, connection) = start_with(tolerate_load);
    // These would take all the memory for bodies of up to 1 MiB.
    let campaign = Padded { name: "election".to_owned(), padding: vec![0; 1_040_000].into() };
    let _waiting: Vec<Call> = (0..33).map(|_| connection.call(CAMPAIGN, &campaign)).collect();
    cluster.poll("all candidates wait", || (count(&connection, "election/") == 33).then_some(()));

    assert_eq!(connection.call(PUT, &put("k", 1_000_000)).status(), OK);
}

#[test]
fn an_unread_watch_waits_and_the_other_calls_continue() {
    let (_cluster, connection) = start_with(tolerate_load);
    let mut renewals = renewals(&connection);
    let mut watch = watch(&connection);
    for _ in 0..5 {
        assert_eq!(connection.call(PUT, &put("k", 100_000)).status(), OK);
    }

    // Other answers are cancelled after 30 s.
    sleep(Duration::from_secs(33));

    renew(&mut renewals);
    let mut versions = Vec::new();
    while versions.len() < 5 {
        let events = watch.next::<WatchResponse>().unwrap().events;
        versions.extend(events.into_iter().map(|event| event.kv.unwrap().version));
    }
    assert_eq!(versions, [1, 2, 3, 4, 5]);
}

/// A cluster that serves keys, and a connection to client1.
fn start_with(change: impl FnOnce(&mut Config)) -> (Cluster, Connection) {
    without_tls("the client for gRPC does not encrypt");
    let cluster = Cluster::start_with(change);
    let connection = when_writable(&cluster);
    (cluster, connection)
}

fn when_writable(cluster: &Cluster) -> Connection {
    cluster.wait_for_format();
    let connection = Connection::to(cluster, "client1");
    cluster.poll("client1 writes", || {
        (connection.call(PUT, &put("first", 0)).status() == OK).then_some(())
    });
    connection
}

/// Long values on a busy machine must not time out.
fn tolerate_load(config: &mut Config) {
    config.client.timeout_ms = 40_000;
}

fn put(key: &'static str, bytes: usize) -> PutRequest {
    PutRequest { key: key.into(), value: vec![0; bytes].into(), ..PutRequest::default() }
}

/// How many keys begin with `prefix`.
fn count(connection: &Connection, prefix: &'static str) -> i64 {
    let (key, range_end) = (prefix.into(), format!("{prefix}~").into());
    let range = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
    connection.call(RANGE, &range).next::<RangeResponse>().unwrap().count
}

/// A watch of the key `k` that has begun.
fn watch(connection: &Connection) -> Call {
    let create = WatchCreateRequest { key: "k".into(), ..WatchCreateRequest::default() };
    let request = WatchRequest { create_request: Some(create), ..WatchRequest::default() };
    let mut watch = connection.stream("/etcdserverpb.Watch/Watch", &request);
    assert!(watch.next::<WatchResponse>().unwrap().created);
    watch
}

/// Grants a lease, and renews it once on a stream that stays open.
fn renewals(connection: &Connection) -> Call {
    let grant = LeaseGrantRequest { ID: RENEWAL.ID, TTL: 600 };
    assert_eq!(connection.call("/etcdserverpb.Lease/LeaseGrant", &grant).status(), OK);
    let mut renewals = connection.stream(KEEP_ALIVE, &RENEWAL);
    assert!(renewals.next::<LeaseKeepAliveResponse>().unwrap().TTL > 0);
    renewals
}

fn renew(renewals: &mut Call) {
    renewals.send(&RENEWAL);
    assert!(renewals.next::<LeaseKeepAliveResponse>().unwrap().TTL > 0);
}
