//! What real programs expect of etcd: its terms, its patience, its compaction and its metrics.

use std::thread::{scope, sleep};
use std::time::Duration;

use paxosd_etcd::messages::{PutRequest, PutResponse};
use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::grpc::blocking::Connection;
use testkit::network::Network;

use super::group::Group;
use super::logins::must;
use super::member::Member;
use super::site::Site;
use crate::Cluster;
use crate::security::permissions::base64;
use crate::support::raw;

#[test]
fn a_stale_member_shows_a_lower_term_and_each_other_one_the_same() {
    let (cluster, mut network): (Cluster, _) = Network::three_machines();
    cluster.wait_for_format();
    let old = cluster.leader().replace("proposer", "client");
    put(&cluster, &old, "old");
    let read = json!({ "key": base64("k"), "serializable": true });
    ask(&cluster, &old, "kv/range", &read);
    let cut = network.cut_off(&old);
    let other = if old == "client1" { "client2" } else { "client1" };
    let (written, stale) = (put(&cluster, other, "new"), ask(&cluster, &old, "kv/range", &read));
    assert_eq!(stale["kvs"][0]["value"], base64("old"));
    assert!(term(&stale) < term(&written), "{stale} {written}");
    network.heal(cut);
    assert!(term(&put(&cluster, &old, "back")) >= term(&written));
}

#[test]
fn a_client_node_without_a_learner_knows_the_term_after_its_restart() {
    let mut cluster = Cluster::ten();
    let first = term(&put(&cluster, "client1", "old"));
    cluster.kill9(&cluster.leader());
    let second = term(&put(&cluster, "client1", "new"));
    cluster.kill9("client2");
    cluster.start_node("client2");
    assert!(first < second && second <= term(&put(&cluster, "client2", "newer")));
}

#[test]
fn calls_wait_out_a_short_break_and_fail_in_a_long_one_with_the_texts_of_etcd() {
    let Group { site, members, .. } = &Group::of::<3>("http");
    let (port, key) = (members[0].port, json!({ "key": base64("k") }));
    let lease = must(&members[0].serving(site), "lease/grant", &json!({ "TTL": 2 }));
    let calls = [
        ("kv/put", &key),
        ("lease/keepalive", &json!({ "ID": lease["ID"] })),
        ("kv/range", &key),
        ("auth/user/list", &json!({})),
    ];
    let errors = |meanwhile: &dyn Fn()| {
        site.signal("m2", Signal::STOP);
        site.signal("m3", Signal::STOP);
        site.wait("it is cut off", || raw::get(port, "/metrics").body.contains("paxosd_cut_off 1"));
        scope(|threads| {
            let open = calls.map(|(call, body)| {
                threads.spawn(move || raw::post(port, &format!("/v3/{call}"), &body.to_string()))
            });
            meanwhile();
            open.map(|it| it.join().unwrap().json()["error"].take())
        })
    };
    let resume = || {
        // That uses up the TTL.
        sleep(Duration::from_millis(1400));
        site.signal("m2", Signal::CONT);
        site.signal("m3", Signal::CONT);
    };
    assert_eq!(errors(&resume), [const { Value::Null }; 4]);
    let texts = ["no leader", "no leader", "request timed out", "request timed out"];
    assert_eq!(errors(&|| ()), texts.map(|it| format!("etcdserver: {it}")));
}

#[test]
fn the_history_ends_after_its_revisions_and_counts_as_in_use() {
    let mut site = Site::new();
    let [member] = Member::all::<1>(&mut site, "m", "http");
    let flags = "--auto-compaction-mode revision --auto-compaction-retention 30";
    member.start(&mut site, &format!("{flags} --quota-backend-bytes 2000000"));
    let server = member.serving(&site);
    must(&server, "kv/compaction", &json!({ "revision": 0 }));
    for _ in 0..49 {
        must(&server, "kv/put", &json!({ "key": "YQ==", "value": "AAAA".repeat(7000) }));
    }
    let has = |revision| {
        server.ask("/v3/kv/range", &json!({ "key": "YQ==", "revision": revision }))["error"]
            .is_null()
    };
    site.wait("it compacts", || !has(19));
    assert!(has(20));
    assert!(server.ask("/v3/kv/compaction", &json!({ "revision": 0 }))["error"].is_string());
    let status = must(&server, "maintenance/status", &json!({}));
    assert_eq!(status["dbSizeInUse"], status["dbSize"]);
}

#[test]
fn the_series_for_the_network_and_the_commits_count() {
    let mut cluster = Cluster::machines_with(|config| config.etcd.metrics = true);
    let leader = cluster.leader().replace("proposer", "client");
    let counts = |cluster: &Cluster, name: &str| {
        cluster.poll(name, || {
            let text = cluster.node_caller(&leader).text("/metrics").ok()?;
            assert!(text.contains(r#"handled_total{grpc_code="OK",grpc_method="Watch""#));
            text.lines().any(|it| it.starts_with(name) && !it.ends_with(" 0")).then_some(())
        });
    };
    let request = PutRequest { key: "k".into(), ..PutRequest::default() };
    let call = Connection::to(&cluster, &leader).call("/etcdserverpb.KV/Put", &request);
    call.whole::<PutResponse>().unwrap();
    for name in [
        "etcd_disk_backend_commit_duration_seconds_count",
        "etcd_network_client_grpc_received_bytes_total",
        "etcd_network_client_grpc_sent_bytes_total",
        "etcd_network_peer_received_bytes_total{From=",
        "etcd_network_peer_sent_bytes_total{To=",
        "etcd_network_peer_round_trip_time_seconds_count{To=",
    ] {
        counts(&cluster, name);
    }
    cluster.kill9(&cluster.process_of(if leader == "client1" { "client2" } else { "client1" }));
    counts(&cluster, "etcd_network_peer_sent_failures_total{To=");
}

/// Repeats a call until it succeeds.
fn ask(cluster: &Cluster, node: &str, call: &str, body: &Value) -> Value {
    let attempt = || cluster.node_caller(node).post(&format!("/v3/{call}"), body).ok();
    cluster.poll(call, || attempt().filter(|it| it.status == 200)).json
}

fn put(cluster: &Cluster, node: &str, value: &str) -> Value {
    ask(cluster, node, "kv/put", &json!({ "key": base64("k"), "value": base64(value) }))
}

fn term(answer: &Value) -> u64 {
    answer["header"]["raft_term"].as_str().unwrap().parse().unwrap()
}
