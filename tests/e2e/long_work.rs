//! Large deletions hold up no other node of a machine, and fit into the promised memory.

use std::fs;
use std::thread;

use hyper::Method;
use serde_json::{Value, json};
use testkit::turns::heavy;

use crate::Cluster;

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
        let before = ticks(&cluster);
        assert_eq!(client.call(Method::DELETE, &path, &[], "").unwrap().status, 200);
        let after = ticks(&cluster);
        // Shares of processor time do not depend on how busy this computer is.
        let (main, all) = (after.0 - before.0, after.1 - before.1);
        assert!(2 * main < all, "{path}: the main thread has worked {main} of {all} ticks");
        assert_eq!(client.get("/store?counts=true").unwrap().json["count"], 0);
    }
}

#[test]
#[ignore = "needs some minutes"]
fn a_full_store_of_tiny_keys_is_deleted_within_the_promised_memory() {
    let mut cluster = one_machine(Some(320 << 20));
    cluster.deadline += std::time::Duration::from_secs(600);
    fill(&cluster, 1_900_000, &json!(0));
    let client = cluster.client(1);
    drop(client.call(Method::DELETE, "/keys?prefix=t/", &[], ""));
    cluster.poll("the keys are gone", || {
        (client.get("/store?counts=true").ok()?.json["count"] == 0).then_some(())
    });
    let status = fs::read_to_string(file_of(&cluster, "status")).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    let peak_mib = peak.trim().strip_suffix(" kB").unwrap().parse::<u64>().unwrap() / 1024;
    assert!(peak_mib <= 320 * 14 / 10 + 200, "{peak_mib} MiB");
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
                    let put =
                        |it| json!({ "put": { "key": key(it), "value": "1", "lease": lease } });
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
