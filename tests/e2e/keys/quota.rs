//! The size of the key-value store: its settings, its history, and the warnings about it.

use std::process::Command;

use hyper::Method;
use paxosd::config::Keys;
use testkit::config::write_config;
use testkit::http::HttpResponse;

use crate::Cluster;

const LEARNERS: [&str; 2] = ["learner1", "learner2"];

/// A store of this size has a reserve of 256 KiB for its history.
const SMALL_BYTES: u64 = 2 << 20;

#[test]
fn a_full_store_is_reported_until_an_edit_of_the_file_raises_its_limit() {
    let mut cluster = Cluster::ten();
    wait_for_limit(&cluster, 2 << 30);
    edit(&mut cluster, SMALL_BYTES, None);
    for number in 0..15 {
        assert_eq!(put(&cluster, &format!("k{number}")).status, 200);
    }
    wait_said(&cluster, "why", Some(1), "Warning: The store is 81% full");
    cluster.wait_logged("learner1", "The store is 81% full");
    let mut more = (15..30).map(|number| put(&cluster, &format!("k{number}")));
    let refused = more.find(|answer| answer.status != 200).unwrap();
    assert_eq!(refused.status, 507);
    assert!(refused.json["detail"].as_str().unwrap().contains("`keys.max_bytes`"));
    wait_said(&cluster, "why", Some(1), "Error: The store is full");
    wait_said(&cluster, "status", Some(0), "Keys: 18, leases: 0, together 1760 KiB of 1792 KiB.");
    cluster.wait_logged("learner2", "The store is full");
    let shown = |name| metric(&cluster, "learner2", name).unwrap();
    assert_eq!(["paxosd_keys", "paxosd_keys_revision", "paxosd_keys_full"].map(shown), [18, 19, 1]);
    assert!(shown("paxosd_disk_free_bytes") > 0 && shown("process_open_fds") > 3);
    assert!(shown("process_resident_memory_bytes") > 1 << 20);

    // The limit is in the log, so it stays when the file no longer names it.
    cluster.config.keys = Keys::default();
    write_config(&cluster.config, &cluster.config_file());
    cluster.kill9_all();
    cluster.start_all();
    assert_eq!(put(&cluster, "more").status, 507);

    // No machine of a test has the memory for this limit.
    edit(&mut cluster, 1 << 40, None);
    assert_eq!(put(&cluster, "more").status, 200);
    cluster.wait_logged("learner1", "When the store is full, learner1 may need 1433 GiB of memory");
    assert!(!said(&cluster, "why").1.contains("The store is"));
}

#[test]
fn the_history_exceeds_its_reserve_until_the_file_asks_for_less() {
    let mut cluster = Cluster::start_with(|config| config.keys.max_bytes = Some(SMALL_BYTES));
    wait_for_limit(&cluster, SMALL_BYTES);
    let first = put(&cluster, "small").json["revision"].as_u64().unwrap();
    for _ in 0..10 {
        assert_eq!(put(&cluster, "large").status, 200);
    }
    let path = format!("/keys/small?revision={first}");
    assert_eq!(cluster.client(2).get(&path).unwrap().status, 200);
    edit(&mut cluster, SMALL_BYTES, Some(0));
    cluster.poll("the history is compacted", || {
        (cluster.client(2).get(&path).ok()?.status == 410).then_some(())
    });
}

#[test]
fn a_revision_stays_readable_behind_more_than_the_reserve_of_changes() {
    let cluster = Cluster::start();
    wait_for_limit(&cluster, 2 << 30);
    let first = put(&cluster, "small").json["revision"].as_u64().unwrap();
    let value = "x".repeat(900_000);
    for _ in 0..80 {
        let answer = cluster.client(1).call(Method::PUT, "/keys/large", &[], &value).unwrap();
        assert_eq!(answer.status, 200);
    }
    let path = format!("/keys/small?revision={first}");
    assert_eq!(cluster.client(2).get(&path).unwrap().status, 200);
}

/// Writes a value of 100 kB.
fn put(cluster: &Cluster, key: &str) -> HttpResponse {
    let (path, value) = (format!("/keys/{key}"), "x".repeat(100_000));
    cluster.client(1).call(Method::PUT, &path, &[], &value).unwrap()
}

/// Changes the file of the running nodes.
fn edit(cluster: &mut Cluster, max_bytes: u64, history_minutes: Option<u64>) {
    cluster.config.keys = Keys { max_bytes: Some(max_bytes), history_minutes };
    write_config(&cluster.config, &cluster.config_file());
    wait_for_limit(cluster, max_bytes);
}

fn wait_for_limit(cluster: &Cluster, bytes: u64) {
    for learner in LEARNERS {
        cluster.poll(&format!("{learner} has a limit of {bytes} bytes"), || {
            (metric(cluster, learner, "paxosd_keys_total_bytes_max")? == bytes).then_some(())
        });
    }
}

fn metric(cluster: &Cluster, node: &str, name: &str) -> Option<u64> {
    let text = cluster.node_caller(node).text("/metrics").ok()?;
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// The exit code of a command, and what it prints.
fn said(cluster: &Cluster, verb: &str) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    let output = command.arg(verb).arg("--config").arg(cluster.config_file()).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

fn wait_said(cluster: &Cluster, verb: &str, code: Option<i32>, text: &str) {
    cluster.poll(&format!("`paxosd {verb}` says: {text}"), || {
        let said = said(cluster, verb);
        (said.0 == code && said.1.contains(text)).then_some(())
    });
}
