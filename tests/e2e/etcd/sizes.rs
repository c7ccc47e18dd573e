//! The settings that raise etcd's limits, and gzip.

use paxosd::config::Config;
use serde_json::{Value, json};
use testkit::secured::without_tls;

use super::grpc::Channel;
use crate::Cluster;
use crate::security::permissions::base64;

fn raised(config: &mut Config) {
    config.txn.operations = 1000;
    config.txn.answer_bytes = 24 << 20;
    config.etcd.write_bytes = 4 << 20;
    config.client.timeout_ms = 30_000;
}

fn puts(count: usize) -> Value {
    let put = |number| json!({ "request_put": { "key": base64(&format!("k{number}")) } });
    json!({ "success": (0..count).map(put).collect::<Vec<_>>() })
}

#[test]
fn raised_limits_hold_exactly_and_with_gzip() {
    testkit::turns::heavy("a debug build takes seconds for so much JSON");
    without_tls("the channel for gRPC does not encrypt");
    let cluster = Cluster::ten_with(raised);
    cluster.wait_for_format();
    let mut channel = Channel::open(&cluster, cluster.node("client1").api_port);
    assert_eq!(channel.ask("/v3/kv/txn", &puts(1000))["succeeded"], true);
    let refused = channel.ask("/v3/kv/txn", &puts(1001));
    assert_eq!(refused["error"], "etcdserver: too many operations in txn request");

    let put = |mib: usize| json!({ "key": "YQ==", "value": "eHh4".repeat((mib << 20) / 3) });
    for compresses in [false, true] {
        channel.compresses = compresses;
        let codes = [0, 3, 4, 5].map(|mib| channel.ask("/v3/kv/put", &put(mib))["code"].as_u64());
        assert_eq!(codes, [None, None, Some(3), Some(8)]);
    }
    assert_eq!(channel.ask("/v3/kv/range", &json!({ "key": put(1)["value"] }))["code"], 8);

    // The answer is longer than a message between nodes.
    for other in ["request_range", "request_put"] {
        let read = |times| {
            let mut ops = vec![json!({ "request_range": { "key": "YQ==" } }); times];
            ops.push(json!({ other: { "key": "Yg==" } }));
            cluster.client(2).post("/v3/kv/txn", &json!({ "success": ops })).unwrap().json
        };
        let answer = read(6);
        let last = &answer["responses"][5]["response_range"]["kvs"][0];
        assert!(last["value"] == put(3)["value"], "{other}: {}", answer["error"]);
        assert!(read(9)["error"].is_string());
    }
}

#[test]
fn before_its_format_a_large_transaction_is_refused_and_a_usual_one_works() {
    let cluster = Cluster::start_with(|config| {
        raised(config);
        config.cluster.format_max = 7;
    });
    let txn = |count| cluster.client(1).post("/v3/kv/txn", &puts(count)).unwrap().json;
    cluster.poll("a usual one works", || (txn(128)["succeeded"] == true).then_some(()));
    let refused = txn(129).to_string();
    assert!(refused.contains("format version 8"), "{refused}");
}
