//! `paxosd bench` on real nodes reports what really happened.

use std::process::{Command, Output};

use serde_json::{Value, json};
use testkit::secured::without_tls;

use crate::Cluster;
use crate::keys::commands::{command, ok, start};

#[test]
fn a_load_of_so_many_writes_leaves_so_many_values_and_says_so() {
    testkit::turns::heavy("it runs a load");
    let cluster = Cluster::start();
    let load =
        ["write", "--append-to-list", "--requests", "300", "--clients", "8", "--values", "3"];
    let report = report(&cluster, &load);
    let writes = &report["writes"];
    assert_eq!((&writes["granted"], &writes["failed"]), (&json!(300), &json!({})), "{report}");
    assert_eq!(cluster.agreed_values(&["learner1", "learner2"]).len(), 900);
    let latency = |name: &str| writes["latency_us"][name].as_u64().unwrap();
    let ascending = ["p50", "p90", "p99", "p999", "max"].map(latency);
    assert!(ascending.is_sorted() && ascending[0] > 0, "{report}");
    let turns = |acceptor: &Value| acceptor["turns"].as_f64().unwrap();
    let acceptors = report["acceptors"].as_array().unwrap();
    assert!(acceptors.len() == 3 && acceptors.iter().all(|it| turns(it) > 0.0), "{report}");
}

#[test]
fn no_load_changes_the_list_or_other_keys_unless_it_is_told_to() {
    let cluster = start();
    ok(&cluster, "send order");
    for key in ["000", "paxosd-bench", "paxosd-benchmark/000"] {
        ok(&cluster, &format!("keys put {key} real"));
    }
    let keys = ok(&cluster, "keys export");
    let run = |load| command(&cluster, &format!("bench {load} --requests 4")).output().unwrap();
    for load in ["write", "mixed", "write --api list", "write --values 2"] {
        let output = run(load);
        assert_eq!(output.status.code(), Some(2), "{load}: {output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("--append-to-list"), "{output:?}");
    }
    for load in ["read", "read-stale", "read --api etcd-json", "mixed --api etcd-json"] {
        assert!(run(load).status.success(), "{load}");
    }
    ok(&cluster, "keys delete paxosd-bench/ --prefix");
    assert_eq!(ok(&cluster, "keys export"), keys);
    assert_eq!(cluster.values("learner1"), ["order"]);
}

#[test]
fn a_load_on_the_keys_writes_them_through_both_apis_of_etcd() {
    without_tls("a load with gRPC does not encrypt");
    testkit::turns::heavy("it runs a load");
    let cluster = Cluster::start();
    cluster.wait_for_format();
    for (api, revision) in [("etcd-json", 51), ("etcd-grpc", 101)] {
        let report = report(&cluster, &["mixed", "--requests", "100", "--api", api]);
        assert_eq!([&report["writes"]["granted"], &report["reads"]["granted"]], [50, 50]);
        assert_eq!(cluster.client(1).get("/keys").unwrap().json["revision"], revision);
    }
    report(&cluster, &["write", "--requests=300", "--api=etcd-grpc", "--keys=120"]);
    let listed = cluster.client(1).get("/keys").unwrap().json;
    assert_eq!(listed["keys"].as_array().unwrap().len(), 120);
    let file = cluster.config_file();
    let long = ["write", "--requests=1", "--api=etcd-grpc", "--value-bytes=1600000", "--config"];
    let refused = bench(&[&long[..], &[file.to_str().unwrap()]].concat());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("gRPC status 3"), "{refused:?}");
    assert_eq!(bench(&["write", "--api=etcd-json", "--values=2"]).status.code(), Some(2));
    assert_eq!(bench(&["write", "--keys=2", "--url=127.0.0.1:1"]).status.code(), Some(2));
    let on_the_list = bench(&["write", "--api=list", "--keys=2", "--url=127.0.0.1:1"]);
    assert_eq!(on_the_list.status.code(), Some(2));
}

#[test]
fn an_open_loop_keeps_its_rate_and_its_mix() {
    testkit::turns::heavy("it runs a load");
    let cluster = Cluster::start();
    let load = ["mixed", "--append-to-list", "--requests=100", "--rate=200", "--reads-percent=25"];
    let report = report(&cluster, &load);
    assert_eq!(report["writes"]["granted"], 75, "{report}");
    assert_eq!(report["reads"]["granted"], 25, "{report}");
    // The last request is due after 99 intervals of 5 ms.
    assert!(report["seconds"].as_f64().unwrap() >= 0.495, "{report}");
}

#[test]
fn a_load_that_nobody_takes_ends_as_unavailable_and_says_why() {
    let output = bench(&[
        "write",
        "--append-to-list",
        "--requests=3",
        "--clients=1",
        "--url",
        "127.0.0.1:1",
    ]);
    assert_eq!(output.status.code(), Some(3));
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(complaint.contains("no request succeeded: 3x cannot connect"), "{complaint}");
    assert_eq!(complaint.contains("the quick build"), cfg!(debug_assertions), "{complaint}");
}

fn report(cluster: &Cluster, load: &[&str]) -> Value {
    let file = cluster.config_file();
    let common = ["--output", "json", "--config", file.to_str().unwrap()];
    let output = bench(&[load, &common].concat());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn bench(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.arg("bench").args(arguments).env_remove("PAXOSD_CONFIG").output().unwrap()
}
