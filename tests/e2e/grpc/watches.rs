//! Watches: they miss nothing, answer at once, and slow callers hold up only themselves.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use bytes::Bytes;
use paxosd::config::Config;
use paxosd::etcd::messages::{
    CompactionRequest, DeleteRangeRequest, PutRequest, PutResponse, RangeRequest,
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use serde_json::json;
use testkit::etcd::server::Server;
use testkit::grpc::blocking::{Call, Connection};
use testkit::layout::apart;
use testkit::secured::without_tls;

use super::{OK, PUT, RANGE, start_with, tolerate_load, when_writable};
use crate::Cluster;

const WATCH: &str = "/etcdserverpb.Watch/Watch";
const COMPACT: &str = "/etcdserverpb.KV/Compact";
const DELETE: &str = "/etcdserverpb.KV/DeleteRange";

/// The status of a read whose revision is compacted.
const OUT_OF_RANGE: u16 = 11;

#[test]
fn a_compaction_does_not_end_a_watch_that_has_missed_nothing() {
    let (_cluster, connection) = start_with(tolerate_load);
    let mut quiet = begin(&connection, of("quiet"));
    for _ in 0..20 {
        let revision = [0; 3].map(|_| write(&connection, "other", 1))[2];
        compact(&connection, revision);
    }

    let revision = write(&connection, "quiet", 1);
    assert_eq!(revisions(&next(&mut quiet)), [revision]);
    let mut late = begin(&connection, WatchCreateRequest { start_revision: 2, ..of("quiet") });
    let WatchResponse { canceled, compact_revision, .. } = next(&mut late);
    assert_eq!((canceled, compact_revision), (true, revision - 1));
}

#[test]
fn a_watch_from_a_negative_revision_is_refused_and_its_stream_continues() {
    let (cluster, connection) = start_with(tolerate_load);
    let json_client = Server::at(cluster.node("client1").api_port);
    let mut stream = begin(&connection, of("k"));
    let reason = "etcdserver: mvcc: required revision has been compacted";

    for start_revision in [-1, -100, i64::MIN] {
        stream.send(&create(WatchCreateRequest { start_revision, ..of("k") }));
        let refusal = next(&mut stream);
        assert_eq!((refusal.watch_id, refusal.created, refusal.canceled), (-1, true, true));
        assert_eq!(refusal.cancel_reason, reason);

        let request =
            json!({ "create_request": { "key": "aw==", "start_revision": start_revision } });
        let message = json_client.messages("/v3/watch", request.to_string()).next().unwrap();
        let expected = json!({
            "header": message["result"]["header"], "watch_id": "-1",
            "created": true, "canceled": true, "cancel_reason": reason,
        });
        assert_eq!(message["result"], expected);
    }

    let revision = write(&connection, "k", 1);
    assert_eq!(revisions(&next(&mut stream)), [revision]);
    assert_eq!(progress(&mut stream), revision);
}

#[test]
fn quiet_watches_outlive_the_history_while_their_node_pauses() {
    apart("it pauses one node");
    let (cluster, connection) = start_with(short_history);
    let mut watches: Vec<Call> = (0..30).map(|_| begin(&connection, of("quiet"))).collect();
    let other = Connection::to(&cluster, "client2");
    let first = write(&other, "large", 1);

    cluster.pause("client1");
    for _ in 0..70 {
        write(&other, "large", 1_000_000);
    }
    cluster.resume("client1");

    let old = RangeRequest { key: "large".into(), revision: first, ..RangeRequest::default() };
    assert_eq!(other.call(RANGE, &old).status().0, OUT_OF_RANGE, "the history has moved on");
    let revision = write(&other, "quiet", 1);
    for watch in &mut watches {
        assert_eq!(revisions(&next(watch)), [revision]);
    }
}

#[test]
fn a_thousand_callers_create_their_watches_at_once() {
    let (_cluster, connection) = start_with(tolerate_load);
    let mut streams = create_many(&connection, 1000, 10);
    check_all_get(&mut streams, 10, write(&connection, "k", 1));
}

#[test]
fn fifty_thousand_watches_go_on_after_a_pause_of_the_cluster_and_the_end_of_their_learner() {
    apart("it pauses and kills single nodes");
    let (mut cluster, connection) = start_with(tolerate_load);
    let began = Instant::now();
    let mut streams = create_many(&connection, 100, 500);
    eprintln!("50,000 watches were created in {:.1?}", began.elapsed());
    let has_all = || cluster.client(1).text("/metrics").unwrap().contains("paxosd_watches 50000");
    cluster.poll("the metric counts them", || has_all().then_some(()));

    let others: Vec<String> = cluster.names().into_iter().filter(|it| it != "client1").collect();
    for node in &others {
        cluster.pause(node);
    }
    sleep(Duration::from_secs(10));
    for node in &others {
        cluster.resume(node);
    }
    cluster.wait_connected("client1");
    check_all_get(&mut streams, 500, write(&connection, "k", 1));

    for learner in ["learner1", "learner2"] {
        cluster.kill9(learner);
        check_all_get(&mut streams, 500, write(&connection, "k", 1));
        cluster.start_node(learner);
        cluster.wait_healthy(learner);
    }
}

/// Three API servers of Kubernetes with 1,300 custom types open so many.
#[test]
fn a_client_node_holds_4400_connections_with_a_watch_each() {
    apart("the nodes of a process share its open files");
    paxosd::api::files::raise_limit();
    let (cluster, connection) = start_with(tolerate_load);
    let open = |_| Connection::to(&cluster, "client1").stream(WATCH, &create(of("k")));
    let mut streams: Vec<Call> = (0..4400).map(open).collect();
    assert!(streams.iter_mut().all(|stream| next(stream).created));
    check_all_get(&mut streams, 1, write(&connection, "k", 1));
}

#[test]
fn progress_covers_the_last_write_and_the_start_of_each_watch() {
    let (cluster, connection) = start_with(tolerate_load);
    let other = Connection::to(&cluster, "client2");
    let mut stream = begin(&connection, of("quiet"));
    for _ in 0..20 {
        let revision = write(&connection, "other", 1);
        assert_eq!(progress(&mut stream), revision);

        let revision = write(&other, "other", 1);
        stream.send(&create(WatchCreateRequest { start_revision: revision + 1, ..of("quiet") }));
        assert!(next(&mut stream).created);
        assert_eq!(progress(&mut stream), revision);
    }
}

#[test]
fn progress_is_told_between_the_events_of_a_busy_watch() {
    let (_cluster, connection) = start_with(tolerate_load);
    let mut stream = begin(&connection, of("busy"));
    stream.send(&create(of("quiet")));
    assert!(next(&mut stream).created);
    let (is_done, give_up_at) = (AtomicBool::new(false), Instant::now() + Duration::from_secs(60));
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) && Instant::now() < give_up_at {
                write(&connection, "busy", 1);
            }
        });
        let mut through = revisions(&next(&mut stream)).pop().unwrap();
        for _ in 0..20 {
            stream.send(&ask_progress());
            let told = loop {
                let answer = next(&mut stream);
                let Some(last) = revisions(&answer).pop() else { break revision_of(&answer) };
                assert_eq!(revisions(&answer), (through + 1..=last).collect::<Vec<_>>());
                through = last;
            };
            assert_eq!(told, through, "only this key is written");
        }
        assert!(!writer.is_finished(), "progress has waited for the end of the writes");
        is_done.store(true, Ordering::Relaxed);
    });
}

#[test]
fn stalled_watchers_of_large_values_take_little_memory_and_hold_up_nobody() {
    apart("it measures the memory of one node");
    without_tls("the client for gRPC does not encrypt");
    let mut cluster = Cluster::prepare(tolerate_load);
    cluster.disable_huge_pages();
    cluster.start_all();
    let connection = when_writable(&cluster);
    let hot = WatchCreateRequest { prev_kv: true, ..of("hot") };
    let mut reader = begin(&connection, hot.clone());
    write(&connection, "hot", 1_000_000);
    next(&mut reader);
    let before = cluster.memory_mib("client1");
    let mut stalled: Vec<Call> =
        (0..200).map(|_| begin(&Connection::to(&cluster, "client1"), hot.clone())).collect();
    let _native: Vec<_> =
        (0..50).map(|_| cluster.client(1).stream("/watch/keys?key=hot", None)).collect();

    let mut written = Vec::new();
    for _ in 0..6 {
        written.push(write(&connection, "hot", 1_000_000));
        assert_eq!(revisions(&next(&mut reader)), written[written.len() - 1..]);
    }

    let growth = cluster.memory_mib("client1").saturating_sub(before);
    assert!(growth <= 140, "client1 has grown by {growth} MiB");
    let late: Vec<i64> = (0..6).flat_map(|_| revisions(&next(&mut stalled[0]))).collect();
    assert_eq!(late, written);
}

#[test]
fn a_deletion_of_more_than_64_mib_reaches_its_watchers_whole_or_in_fragments() {
    const KEYS: usize = 70;
    let (_cluster, connection) = start_with(short_history);
    for number in 0..KEYS {
        write(&connection, format!("large/{number:02}"), 1_000_000);
    }
    let (key, range_end) = (Bytes::from("large/"), Bytes::from("large0"));
    let all = WatchCreateRequest { range_end: range_end.clone(), prev_kv: true, ..of("large/") };
    let mut split = begin(&connection, WatchCreateRequest { fragment: true, ..all.clone() });
    let mut whole = begin(&connection, all);

    let delete = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
    assert_eq!(connection.call(DELETE, &delete).status(), OK);
    split.send(&ask_progress());

    let fragments: Vec<WatchResponse> = (0..KEYS).map(|_| next(&mut split)).collect();
    assert!(fragments.iter().enumerate().all(|(at, it)| it.fragment == (at < KEYS - 1)));
    assert_eq!(next(&mut split).watch_id, -1, "progress comes after the last fragment");
    let events = next(&mut whole).events;
    assert!(events.iter().all(|it| it.prev_kv.as_ref().unwrap().value.len() == 1_000_000));
    assert!(fragments.into_iter().flat_map(|it| it.events).eq(events));
}

#[test]
fn requests_that_are_sent_together_are_answered_in_order() {
    let (_cluster, connection) = start_with(tolerate_load);
    let seven = WatchCreateRequest { watch_id: 7, ..of("a") };
    let mut stream = connection.stream(WATCH, &create(seven.clone()));
    let cancel_request = Some(WatchCancelRequest { watch_id: 7 });
    for request in [
        create(seven.clone()),
        create(WatchCreateRequest { range_end: "a".into(), ..of("b") }),
        WatchRequest { cancel_request, ..WatchRequest::default() },
        create(seven),
    ] {
        stream.send(&request);
    }

    let answers =
        [0; 5].map(|_| next(&mut stream)).map(|it| (it.watch_id, it.created, it.canceled));
    let (created, refused, canceled) = ((7, true, false), (-1, true, true), (7, false, true));
    assert_eq!(answers, [created, refused, refused, canceled, created]);
    let revision = write(&connection, "a", 1);
    assert_eq!(revisions(&next(&mut stream)), [revision]);
}

/// The history has 64 MiB.
fn short_history(config: &mut Config) {
    tolerate_load(config);
    config.keys.history_minutes = Some(0);
}

/// Opens `count` streams with `each` watches of the key `k`, and waits until all are created.
fn create_many(connection: &Connection, count: usize, each: usize) -> Vec<Call> {
    let mut streams: Vec<Call> =
        (0..count).map(|_| connection.stream(WATCH, &create(of("k")))).collect();
    for stream in &mut streams {
        stream.send_all(&vec![create(of("k")); each - 1]);
    }
    for stream in &mut streams {
        assert!((0..each).map(|_| next(stream)).all(|it| it.created && !it.canceled));
    }
    streams
}

/// Checks that the next answer of each watch has the event of `revision`.
fn check_all_get(streams: &mut [Call], each: usize, revision: i64) {
    for stream in streams {
        let answers = (0..each).map(|_| next(stream));
        let got = answers.filter(|it| revisions(it) == [revision]).map(|it| it.watch_id);
        assert_eq!(got.collect::<BTreeSet<_>>().len(), each);
    }
}

fn of(key: &'static str) -> WatchCreateRequest {
    WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() }
}

fn create(request: WatchCreateRequest) -> WatchRequest {
    WatchRequest { create_request: Some(request), ..WatchRequest::default() }
}

fn ask_progress() -> WatchRequest {
    WatchRequest { progress_request: Some(WatchProgressRequest {}), ..WatchRequest::default() }
}

/// A stream with one watch that has begun.
fn begin(connection: &Connection, request: WatchCreateRequest) -> Call {
    let mut stream = connection.stream(WATCH, &create(request));
    assert!(next(&mut stream).created);
    stream
}

fn next(stream: &mut Call) -> WatchResponse {
    stream.next().unwrap()
}

/// The progress of a stream that has no events.
fn progress(stream: &mut Call) -> i64 {
    stream.send(&ask_progress());
    let answer = next(stream);
    assert_eq!(answer.watch_id, -1);
    revision_of(&answer)
}

fn revision_of(answer: &WatchResponse) -> i64 {
    answer.header.as_ref().unwrap().revision
}

fn revisions(answer: &WatchResponse) -> Vec<i64> {
    answer.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision).collect()
}

/// Writes a value of so many bytes, and returns its revision.
fn write(connection: &Connection, key: impl Into<Bytes>, bytes: usize) -> i64 {
    let put = PutRequest { key: key.into(), value: vec![7; bytes].into(), ..PutRequest::default() };
    connection.call(PUT, &put).whole::<PutResponse>().unwrap().header.unwrap().revision
}

fn compact(connection: &Connection, revision: i64) {
    let request = CompactionRequest { revision, ..CompactionRequest::default() };
    assert_eq!(connection.call(COMPACT, &request).status(), OK);
}
