//! etcd's API: the same requests to a cluster and to a real etcd, and what clients do with it.
//!
//! `PAXOSD_ETCD_REQUESTS` sets how many requests are sent, and `PAXOSD_ETCD_SEED` which ones.

mod ctl;
mod grpc;
mod locks;
mod sizes;
mod snapshots;
mod tools;

use paxosd::kv::Store;
use serde_json::{Value, json};
use testkit::env_number;
use testkit::etcd::generator::{self, Generator};
use testkit::etcd::json::{self, without_details};
use testkit::etcd::server::{Etcd, Server};
use testkit::secured::without_tls;

use self::grpc::Channel;
use crate::Cluster;

/// Enough to meet every kind of request, in a few seconds.
const REQUESTS: u64 = 400;

#[test]
#[ignore = "needs etcd and etcdctl"]
fn etcd_and_a_cluster_give_the_same_answers() {
    without_tls("the channel for gRPC does not encrypt");
    let etcd = Etcd::start();
    let mut cluster = Cluster::start();
    cluster.wait_for_format();
    let (requests, seed) =
        (env_number("PAXOSD_ETCD_REQUESTS", REQUESTS), env_number("PAXOSD_ETCD_SEED", 1));
    cluster.deadline += std::time::Duration::from_millis(requests * 50);
    let channel = Channel::open(&cluster, cluster.node("client2").api_port);
    let to_etcd = Channel::open(&cluster, etcd.port());
    let client = Server::at(cluster.node("client1").api_port);
    compare_streams(&etcd, &client);
    let mut generator = Generator::of_seed(seed);
    // The choice of requests depends on what the others have done.
    let mut store = Store::default();
    for count in 1..=requests {
        let request = generator.request(&store);
        store.apply(&request).ok();
        let (path, body) = json::request(&request);
        let (format, theirs, ours) = if count % 2 == 0 {
            ("gRPC", without_details(to_etcd.ask(path, &body)), channel.ask(path, &body))
        } else {
            ("JSON", etcd.ask(path, &body), client.ask(path, &body))
        };
        let mut ours = without_details(ours);
        if path == "/v3/lease/grant" && ours["TTL"].is_string() {
            // A late answer tells a shorter time.
            let seconds = |answer: &Value| answer["TTL"].as_str().unwrap().parse::<u64>().unwrap();
            assert!((seconds(&theirs) - 20..=seconds(&theirs)).contains(&seconds(&ours)));
            ours["TTL"] = theirs["TTL"].clone();
        }
        let is_refused = |answer: &Value| answer["error"].is_string();
        let is_same = theirs == ours
            || generator::has_several_errors(&request) && is_refused(&theirs) && is_refused(&ours);
        assert!(
            is_same,
            "seed {seed}, request {count} ({format}): {path} {body}\netcd:   {theirs}\npaxosd: {ours}"
        );
    }
    // At the compacted revision itself, etcd can lose deletions.
    let start = json!({ "create_request": {
        "key": "AA==", "range_end": "AA==", "prev_kv": true,
        "start_revision": store.compacted().next().get(),
    }});
    // The last request may have compacted everything.
    let put = json!({ "key": "YQ==" });
    for _ in 0..20 {
        assert_eq!(client.ask("/v3/kv/put", &put), etcd.ask("/v3/kv/put", &put));
    }
    let theirs = etcd.watch(&start, 20);
    assert_eq!(channel.watch(&start, theirs.len())[..theirs.len()], theirs);
    assert_eq!(client.watch(&start, theirs.len())[..theirs.len()], theirs);
}

/// Begins and ends watches on one stream, with some mistakes, before anything is written.
fn compare_streams(etcd: &Server, client: &Server) {
    let requests = [
        json!({ "create_request": { "key": "YQ==", "watch_id": 5 } }),
        json!({ "create_request": { "key": "YQ==", "watch_id": 5 } }),
        json!({ "create_request": { "key": "YQ==", "range_end": "YQ==" } }),
        json!({ "create_request": { "key": "Yg==", "start_revision": 1 } }),
        json!({ "create_request": {} }),
        json!({ "cancel_request": { "watch_id": 7 } }),
        json!({ "cancel_request": { "watch_id": 5 } }),
        json!({ "progress_request": {} }),
    ];
    let body = requests.map(|it| it.to_string()).concat();
    let told = |server: &Server| -> Vec<Value> {
        server.messages("/v3/watch", body.clone()).take(7).collect()
    };
    assert_eq!(told(client), told(etcd));
    let renewed = |server: &Server| -> Vec<Value> {
        server.messages("/v3/lease/keepalive", r#"{"ID": 1}{"ID": 2}"#.to_owned()).collect()
    };
    assert_eq!(renewed(client), renewed(etcd));
}

#[test]
fn the_error_that_ends_a_json_stream_has_the_fields_of_old_and_new_versions_of_etcd() {
    without_tls("the client for JSON streams does not encrypt");
    let mut cluster = Cluster::ten();
    cluster.wait_for_format();
    let client = Server::at(cluster.node("client1").api_port);
    let request = json!({ "create_request": { "key": "YQ==" } });
    let mut messages = client.messages("/v3/watch", request.to_string());
    assert_eq!(messages.next().unwrap()["result"]["created"], true);

    cluster.terminate("client1");

    let expected = json!({ "error": {
        "grpc_code": 14, "http_code": 503, "http_status": "Service Unavailable",
        "code": 14, "message": "etcdserver: server stopped",
    }});
    assert_eq!(messages.next(), Some(expected));
}

#[test]
fn a_serializable_read_sees_what_its_node_has_confirmed() {
    let cluster = Cluster::start();
    cluster.wait_for_format();
    std::thread::scope(|scope| {
        for (number, key) in [(1, "YQ=="), (2, "Yg=="), (1, "Yw=="), (2, "ZA==")] {
            let client = cluster.client(number);
            scope.spawn(move || {
                for _ in 0..300 {
                    let put = client.post("/v3/kv/put", &json!({ "key": key })).unwrap().json;
                    let range = json!({ "key": key, "serializable": true });
                    let found = client.post("/v3/kv/range", &range).unwrap().json;
                    assert!(put["header"]["revision"].is_string(), "{put}");
                    assert_eq!(found["kvs"][0]["mod_revision"], put["header"]["revision"]);
                }
            });
        }
    });
}
