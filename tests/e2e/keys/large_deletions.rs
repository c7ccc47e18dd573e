//! Large deletions hold up no other node of a machine, and fit into the promised memory.

use std::fs;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use testkit::http::TOKEN;
use testkit::turns::heavy;

use crate::Cluster;
use crate::faults::cli_failover::Run;

const KEYS_AT_ONCE: u64 = 125;

#[test]
fn the_thread_of_the_heartbeats_does_not_delete_many_keys() {
    let cluster = one_machine(None);
    let client = cluster.client(1);
    let lease = client.post("/leases", &json!({ "ttl": 900 })).unwrap().json["id"].clone();
    for (path, lease) in
        [("/keys?prefix=t/".to_owned(), json!(0)), (format!("/leases/{lease}"), lease)]
    {
        fill(&cluster, 150_000, &lease);
        let call = |method| assert_eq!(client.call(method, &path, &[], "").unwrap().status, 200);
        if lease != 0 {
            assert_aside(&cluster, || call(Method::GET));
        }
        assert_aside(&cluster, || call(Method::DELETE));
        assert_eq!(client.get("/store?counts=true").unwrap().json["count"], 0);
    }
}

#[test]
fn the_thread_of_the_heartbeats_does_not_list_the_keys_of_a_large_lease() {
    let cluster = one_machine(None);
    let client = cluster.client(1);
    let lease = client.post("/leases", &json!({ "ttl": 900 })).unwrap().json["id"].clone();
    fill(&cluster, 150_000, &lease);
    assert_aside(&cluster, || {
        for _ in 0..5 {
            let told = client.post("/v3/lease/timetolive", &json!({ "ID": lease, "keys": true }));
            assert_eq!(told.unwrap().json["keys"].as_array().unwrap().len(), 150_000);
        }
    });
}

#[test]
fn the_thread_of_the_heartbeats_does_not_list_few_long_keys_of_a_lease() {
    let (cluster, keys) = (one_machine(None), 200);
    let client = cluster.client(1);
    let lease = client.post("/leases", &json!({ "ttl": 900 })).unwrap().json["id"].clone();
    for number in 0..keys {
        let put = json!({ "key": format!("{number:050000}"), "value": "1", "lease": lease });
        assert_eq!(client.post("/txn", &json!({ "then": [{ "put": put }] })).unwrap().status, 200);
    }
    let (own, asked) =
        (format!("/leases/{lease}"), json!({ "ID": lease, "keys": true }).to_string());
    for (method, path, body) in
        [(Method::GET, &*own, ""), (Method::POST, "/v3/lease/timetolive", &*asked)]
    {
        assert_aside(&cluster, || {
            for _ in 0..20 {
                let told = client.call(method.clone(), path, &[], body).unwrap();
                assert_eq!(told.json["keys"].as_array().unwrap().len(), keys, "{path}");
            }
        });
    }
}

#[test]
fn the_thread_of_the_heartbeats_does_not_list_many_leases() {
    let (cluster, writers, each) = (one_machine(None), 60, 400);
    thread::scope(|scope| {
        for _ in 0..writers {
            let client = cluster.client(1);
            scope.spawn(move || {
                for _ in 0..each {
                    let granted = client.post("/leases", &json!({ "ttl": 900 })).unwrap();
                    assert!(granted.json["id"].is_number(), "{}", granted.json);
                }
            });
        }
    });
    let client = cluster.client(1);
    let calls = [(Method::GET, "/leases", "", 100), (Method::POST, "/v3/lease/leases", "{}", 30)];
    for (method, path, body, times) in calls {
        assert_aside(&cluster, || {
            for _ in 0..times {
                let told = client.call(method.clone(), path, &[], body).unwrap();
                assert_eq!(told.json["leases"].as_array().unwrap().len(), writers * each, "{path}");
            }
        });
    }
}

#[test]
fn the_thread_of_the_heartbeats_does_not_read_a_large_revision_for_a_watch() {
    let cluster = one_machine(None);
    fill(&cluster, 150_000, &json!(0));
    let deleted = cluster.client(1).call(Method::DELETE, "/keys?prefix=t/", &[], "").unwrap();
    let from = deleted.json["revision"].to_string();
    assert_aside(&cluster, || {
        for name in ["a", "b", "c", "d", "e"] {
            let watch =
                Run::start(&cluster, name, &["keys", "watch", "t/00149999", "--from", &from]);
            watch.wait_printed(&cluster, "delete\tt/00149999");
        }
    });
}

#[test]
#[ignore = "needs some minutes"]
fn a_full_store_of_tiny_keys_is_deleted_within_the_promised_memory() {
    let mut cluster = one_machine(Some(320 << 20));
    cluster.deadline += Duration::from_secs(600);
    fill(&cluster, 1_900_000, &json!(0));
    let client = cluster.client(1);
    drop(client.call(Method::DELETE, "/keys?prefix=t/", &[], ""));
    cluster.poll("the keys are gone", || {
        (client.get("/store?counts=true").ok()?.json["count"] == 0).then_some(())
    });
    let peak_mib = peak_mib(&cluster);
    assert!(peak_mib <= 320 * 14 / 10 + 200, "{peak_mib} MiB");
}

#[test]
fn renewals_and_probes_overtake_a_long_deletion() {
    let cluster = one_machine(None);
    let client = cluster.client(1);
    let grant = || client.post("/leases", &json!({ "ttl": 900 })).unwrap().json["id"].clone();
    let (large, other) = (grant(), grant());
    fill(&cluster, 300_000, &large);
    let call = |method, lease: &Value| client.call(method, &format!("/leases/{lease}"), &[], "");
    let (before, mut meanwhile) = (ticks(&cluster), 0);
    thread::scope(|scope| {
        let deletion = scope.spawn(|| call(Method::DELETE, &large).unwrap().status);
        while ticks(&cluster).1 < before.1 + 3 {
            thread::sleep(Duration::from_millis(1));
        }
        while !deletion.is_finished() {
            assert_eq!(call(Method::POST, &other).unwrap().status, 200);
            assert_eq!(cluster.node_caller("learner1").get("/livez").unwrap().status, 200);
            meanwhile += 1;
        }
        assert_eq!(deletion.join().unwrap(), 200);
    });
    // Each waits for the one before, so without a deputy the first ends after the deletion.
    assert!(meanwhile > 3, "{meanwhile} renewals and probes were answered during the deletion");
    assert_eq!(call(Method::POST, &large).unwrap().status, 404);
}

#[test]
#[ignore = "needs some minutes"]
fn a_lock_and_the_leader_outlast_the_deletion_of_two_million_keys() {
    heavy("it writes many keys");
    let mut cluster = Cluster::machines_with(|config| config.keys.max_bytes = Some(512 << 20));
    cluster.deadline += Duration::from_mins(15);
    cluster.wait_for_format();
    let client = cluster.client(1);
    let count = || client.get("/store?counts=true").ok()?.json["count"].as_u64();
    let elections = || {
        let log = |node| cluster.log(&cluster.process_of(node)).matches("elected").count();
        ["proposer1", "proposer2", "proposer3"].map(log)
    };
    let lease = client.post("/leases", &json!({ "ttl": 900 })).unwrap().json["id"].clone();
    for (path, lease) in
        [("/keys?prefix=t/".to_owned(), json!(0)), (format!("/leases/{lease}"), lease)]
    {
        fill(&cluster, 2_000_000, &lease);
        let mut lock = Command::new(testkit::program());
        lock.env("PAXOSD_CONFIG", cluster.config_file()).env("PAXOSD_TOKEN", TOKEN);
        lock.args(["lock", "--ttl", "5", "held", "--", "cat"]).stdin(Stdio::piped());
        let mut lock = lock.spawn().unwrap();
        cluster.poll("the lock is held", || (count()? == 2_000_001).then_some(()));
        let before = elections();
        assert_ne!(before, [0; 3]);
        drop(client.call(Method::DELETE, &path, &[], ""));
        cluster.poll("the keys are gone", || (count()? <= 1).then_some(()));
        thread::sleep(Duration::from_secs(6));
        assert!(lock.wait().unwrap().success(), "{path}: the lock is lost");
        assert_eq!(elections(), before, "{path}");
        let peak_mib = peak_mib(&cluster);
        assert!(peak_mib <= 512 * 14 / 10 + 200, "{path}: {peak_mib} MiB");
    }
}

/// Asserts that other threads than the main one do most of `work`.
#[track_caller]
fn assert_aside(cluster: &Cluster, work: impl FnOnce()) {
    let before = ticks(cluster);
    work();
    let after = ticks(cluster);
    // Shares of processor time do not depend on how busy this computer is.
    let (main, all) = (after.0 - before.0, after.1 - before.1);
    assert!(2 * main < all, "the main thread has worked {main} of {all} ticks");
}

fn peak_mib(cluster: &Cluster) -> u64 {
    let pid = cluster.pid("learner1").as_raw_pid().cast_unsigned();
    testkit::procfs::largest_peak(&[pid]).unwrap() >> 20
}

/// One node of each role. They share a process and its only thread, unless the store has a size.
fn one_machine(max_bytes: Option<u64>) -> Cluster {
    heavy("it writes many keys");
    let mut cluster = Cluster::prepare(|config| {
        config.nodes.retain(|node| node.name.ends_with('1'));
        config.limits.threads = Some(1);
        config.keys.max_bytes = max_bytes;
    });
    let names = cluster.names();
    cluster.start_processes(&if max_bytes.is_some() { names } else { vec![names.join(",")] });
    cluster.wait_for_format();
    cluster
}

/// Writes so many tiny keys.
fn fill(cluster: &Cluster, count: u64, lease: &Value) {
    thread::scope(|scope| {
        for writer in 0..4 {
            let client = cluster.client(1);
            scope.spawn(move || {
                for first in (writer..count / KEYS_AT_ONCE).step_by(4).map(|it| it * KEYS_AT_ONCE) {
                    let key = |number| format!("t/{number:08}");
                    let put = |it| match lease.as_i64().filter(|id| *id != 0) {
                        Some(id) => json!({ "put": { "key": key(it), "value": "1", "lease": id } }),
                        None => json!({ "put": { "key": key(it), "value": "1" } }),
                    };
                    let puts: Vec<_> = (first..first + KEYS_AT_ONCE).map(put).collect();
                    assert_eq!(client.post("/txn", &json!({ "then": puts })).unwrap().status, 200);
                }
            });
        }
    });
}

/// The processor time of the learner's main thread, and of its process.
fn ticks(cluster: &Cluster) -> (u64, u64) {
    let read = |name: &str| {
        let text = fs::read_to_string(file_of(cluster, name)).unwrap();
        text.split(' ').skip(13).take(2).map(|it| it.parse::<u64>().unwrap()).sum()
    };
    let pid = cluster.pid("learner1").as_raw_nonzero();
    (read(&format!("task/{pid}/stat")), read("stat"))
}

fn file_of(cluster: &Cluster, name: &str) -> String {
    format!("/proc/{}/{name}", cluster.pid("learner1").as_raw_nonzero())
}
