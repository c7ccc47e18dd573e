//! Requests with sizes around every limit: each is applied or refused, and no node ends.

mod routes;
mod send;

use std::time::{Duration, SystemTime};

use hyper::Method;
use paxosd::config::Config;
use rand::RngExt as _;
use serde_json::{Value, json};
use testkit::secured::without_tls;

use self::send::{Effect, Request, Verdict};
use crate::Cluster;
use crate::rng;
use crate::support::raw;
use crate::support::segment::with_segments_of;

/// The smallest frame that holds the smallest batch.
const FRAME_BYTES_MIN: usize = 66_688;

/// A frame into which few of the largest values fit.
const SMALL_FRAME_BYTES: usize = 256 << 10;

/// Which nodes share a process.
#[derive(Clone, Copy)]
enum Layout {
    Ten,
    Machines,
}

#[test]
fn ten_processes_with_the_default_limits_apply_or_refuse_every_size() {
    try_sizes("ten_processes_with_the_default_limits", Layout::Ten, |_| {});
}

#[test]
fn three_machines_with_the_default_limits_apply_or_refuse_every_size() {
    try_sizes("three_machines_with_the_default_limits", Layout::Machines, |_| {});
}

#[test]
fn ten_processes_with_the_smallest_limits_apply_or_refuse_every_size() {
    try_sizes("ten_processes_with_the_smallest_limits", Layout::Ten, smallest);
}

#[test]
fn three_machines_with_the_smallest_limits_apply_or_refuse_every_size() {
    try_sizes("three_machines_with_the_smallest_limits", Layout::Machines, smallest);
}

#[test]
fn ten_processes_with_requests_that_fill_a_frame_apply_or_refuse_every_size() {
    try_sizes("ten_processes_with_requests_that_fill_a_frame", Layout::Ten, tight);
}

#[test]
fn three_machines_with_requests_that_fill_a_frame_apply_or_refuse_every_size() {
    try_sizes("three_machines_with_requests_that_fill_a_frame", Layout::Machines, tight);
}

#[test]
fn a_write_that_grows_when_it_is_encoded_is_applied_up_to_the_last_byte_that_fits() {
    let cluster = start(Layout::Machines, |_| {});
    let most = cluster.config.command_bytes_max();
    let write = |key_bytes: usize, value_bytes: usize| {
        let body = repeating_txn(key_bytes, value_bytes);
        raw::post(cluster.node("client1").api_port, "/txn", &body)
    };

    let refused = write(5_000_000, 0).problem(413, "Payload too large");
    assert_eq!(refused["limit"], "limits.frame_bytes_max");
    assert_eq!(
        (&refused["limit_bytes"], &refused["outcome"]),
        (&json!(most), &json!("not_applied"))
    );

    let besides_keys =
        usize::try_from(refused["size_bytes"].as_u64().unwrap()).unwrap() - 20_000_000;
    let (key_bytes, value_bytes) = ((most - besides_keys) / 4, (most - besides_keys) % 4);
    let refused = write(key_bytes, value_bytes + 1).problem(413, "Payload too large");
    assert_eq!(refused["size_bytes"], most + 1);
    assert_eq!(write(key_bytes, value_bytes).json()["succeeded"], true);
    check_learners_store_everything(&cluster);
}

#[test]
fn an_answer_that_is_longer_than_a_frame_reaches_its_caller() {
    let cluster = start(Layout::Ten, |config| with_segments_of(config, SMALL_FRAME_BYTES));
    let (port, value) = (cluster.node("client1").api_port, "x".repeat(SMALL_FRAME_BYTES / 4));
    for number in 0..8 {
        let put = raw::call(port, "PUT", &format!("/keys/a{number}"), &[], value.as_bytes());
        assert_eq!(put.status, 200, "{}", put.body);
    }

    let read_and_delete = json!({ "then": [
        { "get": { "prefix": "a" } }, { "delete": { "prefix": "a" } },
    ]});
    let answer = cluster.client(1).post("/txn", &read_and_delete).unwrap();

    assert_eq!(answer.status, 200, "{}", answer.json);
    let keys = answer.json["results"][0]["keys"].as_array().unwrap();
    assert!(keys.len() == 8 && keys.iter().all(|key| key["value"] == value));
    assert_eq!(answer.json["results"][1]["deleted"], 8);
}

#[test]
fn a_refusal_says_what_there_is_too_much_of() {
    let cluster = Cluster::start_with(|config| config.limits.value_bytes = 10);
    let refused = |body: Value| {
        let port = cluster.node("client1").api_port;
        raw::post(port, "/send", &body.to_string()).problem(413, "Payload too large")
    };

    let many = refused(json!({ "values": vec![1; 10_001] }));
    assert_eq!(many["detail"], "the request has 10001 values; limits.request_values allows 10000");
    assert_eq!([&many["size_values"], &many["limit_values"]], [10_001, 10_000]);
    let long = refused(json!({ "values": [1, "123456789"] }));
    assert_eq!(long["detail"], "a value has 11 bytes; limits.value_bytes allows 10");
}

#[test]
fn no_number_of_a_caller_ends_a_node() {
    let cluster = start(Layout::Machines, |config| config.client.timeout_ms = 300);
    let calls = [
        ("client1", "GET /read?from=N&limit=1", ""),
        ("client1", "GET /read?after=N&limit=1&consistency=stale", ""),
        ("client1", "GET /keys/a?revision=N", ""),
        ("client1", "GET /requests/00000000000000000000000000000000-N", ""),
        ("client1", "PUT /keys/a?lease=N&timeout_ms=N", ""),
        ("client1", "POST /leases", r#"{"ttl":N}"#),
        ("client1", "POST /leases/N", ""),
        ("client1", "POST /revision", r#"{"above":N}"#),
        (
            "client1",
            "POST /txn",
            r#"{"if":[{"key":"a","version":N}],"then":[{"delete":{"key":"a"}}]}"#,
        ),
        ("client1", "POST /v3/kv/range", r#"{"key":"YQ==","limit":N,"revision":N}"#),
        ("client1", "POST /v3/kv/compaction", r#"{"revision":N}"#),
        ("client1", "POST /v3/lease/grant", r#"{"ID":N,"TTL":N}"#),
        ("client1", "POST /v3/maintenance/hashkv", r#"{"revision":N}"#),
        ("learner1", "GET /values/N", ""),
        ("learner1", "GET /deliveries/9?limit=N", ""),
        ("learner1", "GET /view-logs?since=N&limit=N", ""),
        ("learner1", "GET /view-logs?state=false&from_slot=N&every=N&limit=N", ""),
        ("proposer1", "POST /members", r#"{"acceptors":[],"epoch":N}"#),
        ("acceptor1", "POST /prepare", r#"{"proposer_id":15,"proposal_number":N}"#),
        ("acceptor1", "POST /prepare", r#"{"proposer_id":1,"proposal_number":H,"from_slot":N}"#),
        (
            "acceptor1",
            "POST /accept",
            r#"{"proposer_id":1,"proposal_number":H,"slot":N,"value":1}"#,
        ),
    ];
    for number in [0, 9_000_000_000, i64::MIN.into(), i64::MAX.into(), i128::from(u64::MAX)] {
        for (node, call, body) in calls {
            let filled = |text: &str| text.replace('N', &number.to_string());
            let (method, path) = call.split_once(' ').unwrap();
            let body = filled(body).replace('H', &high_proposal_number().to_string());
            let (port, path) = cluster.entrance(node, &filled(path));
            let answer = raw::call(port, method, &path, &[], body.as_bytes());
            assert_ne!(answer.status, 500, "{call} with {number}: {}", answer.body);
        }
    }
    check_learners_store_everything(&cluster);
}

/// Sends each route a request near each of its limits. A refused one must change nothing.
fn try_sizes(test: &str, layout: Layout, limits: fn(&mut Config)) {
    without_tls("the calls of gRPC do not encrypt");
    let mut rng = rng(test);
    let mut cluster = start(layout, limits);
    cluster.deadline += Duration::from_secs(240);
    let grant = json!({ "ID": routes::LEASE, "TTL": 3600 }).to_string();
    Request::post("client1", "/v3/lease/grant", grant).send(&cluster);
    let (mut revision, mut values, mut verdicts) = (next_revision(&cluster), 0, Vec::new());
    for route in routes::all(&cluster.config) {
        for limit in route.limits {
            // Names and quotes make a request up to some hundred bytes longer than its size.
            let below = rng.random_range(0..=(limit / 8).clamp(2, 300));
            let size = (limit + 2).saturating_sub(below).max(2);
            let request = (route.make)(&format!("n{}-", verdicts.len()), size);
            let verdict = request.send(&cluster);
            match (&verdict, request.effect) {
                (Verdict::Failed(answer), _) => panic!("{request}: {answer}"),
                (Verdict::Applied, Effect::Key) => revision += 1,
                (Verdict::Applied, Effect::Values(count)) => values += count,
                (Verdict::Applied | Verdict::Refused, _) => {}
            }
            revision += 1;
            assert_eq!(next_revision(&cluster), revision, "{request}: {verdict:?}");
            verdicts.push(verdict);
        }
    }
    assert!(verdicts.contains(&Verdict::Applied) && verdicts.contains(&Verdict::Refused));
    check_learners_store_everything(&cluster);
    assert_eq!(cluster.number("learner1", "delivered_index"), u64::try_from(values).ok());
    vote_by_hand(&cluster);
    check_learners_store_everything(&cluster);
}

/// Lets an acceptor vote for the longest value that `/accept` takes, and offers it a longer one.
fn vote_by_hand(cluster: &Cluster) {
    let limits = &cluster.config.limits;
    let post = |node, path, body: &str| {
        cluster.node_caller(node).call(Method::POST, path, &[], body).unwrap().json
    };
    let mut number = high_proposal_number();
    // The leader takes over again at once, and may be quicker than an attempt.
    cluster.poll("acceptor1 votes for the longest value", || {
        number += 1_000_000;
        let slot = cluster.number("acceptor1", "durable_slot")? + 1;
        let ballot = format!(r#""proposer_id":1,"proposal_number":{number}"#);
        let accept =
            |bytes| format!(r#"{{{ballot},"slot":{slot},"value":{}}}"#, routes::value_of(bytes));
        let longest = limits.value_bytes.min(limits.request_bytes.saturating_sub(accept(0).len()));
        let too_long = Request::post("acceptor1", "/accept", accept(longest + 1));
        assert_eq!(too_long.send(cluster), Verdict::Refused);
        let prepare = format!(r#"{{{ballot},"from_slot":{slot}}}"#);
        let promises = ["acceptor1", "acceptor2"].map(|node| post(node, "/prepare", &prepare));
        if prepare.len() > limits.request_bytes {
            assert!(promises.iter().all(|it| it["status"] == 413), "{promises:?}");
            return Some(());
        }
        let is_free =
            |it: &Value| it["accepted"] == json!([]) && it["trimmed_slot"].as_u64() < Some(slot);
        let vote =
            promises.iter().all(is_free).then(|| post("acceptor1", "/accept", &accept(longest)))?;
        assert!(vote["status"] == "accepted" || vote["status"] == "rejected", "{vote}");
        (vote["status"] == "accepted").then_some(())
    });
}

/// The smallest limits that a configuration may have.
fn smallest(config: &mut Config) {
    with_segments_of(config, FRAME_BYTES_MIN);
    (config.limits.value_bytes, config.limits.request_bytes) = (1, 1);
    config.limits.request_values = 1;
    (config.proposer.batch_bytes_max, config.proposer.queue_bytes_max) = (1024, 1024);
    (config.acceptor.promise_page_bytes, config.acceptor.turn_bytes_max) = (1024, 1024);
    config.client.in_flight_bytes_max = 1;
    config.journal.max_bytes = 4 * config.journal.segment_bytes;
}

/// Small frames, with the largest requests that a configuration may have beside them.
fn tight(config: &mut Config) {
    with_segments_of(config, SMALL_FRAME_BYTES);
    let most = SMALL_FRAME_BYTES - (64 << 10) - 16 * config.limits.request_values;
    (config.limits.value_bytes, config.limits.request_bytes) = (most, most);
}

fn start(layout: Layout, change: impl FnOnce(&mut Config)) -> Cluster {
    let change = |config: &mut Config| {
        (config.api.protocol_calls, config.api.admin_calls) = (true, true);
        // A debug build on a busy machine takes long for the largest requests.
        config.client.timeout_ms = 14_000;
        change(config);
    };
    let cluster = match layout {
        Layout::Ten => Cluster::ten_with(change),
        Layout::Machines => Cluster::machines_with(change),
    };
    cluster.wait_for_format();
    cluster
}

/// A write whose condition holds, and repeats its key four times when it is encoded.
fn repeating_txn(key_bytes: usize, value_bytes: usize) -> String {
    let (key, value) = ("k".repeat(key_bytes), "v".repeat(value_bytes));
    let holds = r#""exists":false,"revision":0,"created_revision":0,"version":0"#;
    format!(
        r#"{{"if":[{{"key":"{key}",{holds}}}],"then":[{{"put":{{"key":"a","value":"{value}"}}}}]}}"#
    )
}

/// A proposal number of proposer 1 that is higher than the leader's.
fn high_proposal_number() -> u128 {
    (SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() + 3_600_000) * 100 + 1
}

/// Writes a key, and returns its revision.
fn next_revision(cluster: &Cluster) -> u64 {
    cluster.poll("a small write is applied", || {
        let port = cluster.node("client1").api_port;
        raw::call(port, "PUT", "/keys/small", &[], b"").json()["revision"].as_u64()
    })
}

/// Checks that writes go on, that both learners get everything onto their disks, and that no node
/// has ended.
fn check_learners_store_everything(cluster: &Cluster) {
    let revision = next_revision(cluster);
    for learner in ["learner1", "learner2"] {
        let read = cluster.node_caller(learner).get("/keys/small").unwrap().json;
        assert_eq!(read["revision"], revision, "{learner}: {read}");
        let delivered = cluster.number(learner, "delivered_slot").unwrap();
        cluster.poll(&format!("{learner} has stored slot {delivered}"), || {
            cluster.number(learner, "stored_slot").filter(|stored| *stored >= delivered)
        });
    }
    cluster.check_running("the end of the test");
}
