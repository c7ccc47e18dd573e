//! What an archive says after its archiver, or the learner that serves it, has been away.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use super::tools::{Running, entries};
use super::{archiver, fails, ok, paxosd, start, with_key};
use crate::Cluster;
use crate::keys::commands;

#[test]
fn a_moment_has_the_writes_that_the_learner_of_the_archiver_applied_later() {
    let cluster = start();
    let archiver = archiver(&cluster);
    ok(&cluster, "keys put order open");
    archiver.pause();
    cluster.pause(&cluster.process_of("learner1"));
    cluster.poll("the others write", || {
        let body = serde_json::json!({ "then": [{ "put": { "key": "order", "value": "paid" } }] });
        cluster.client(2).post("/txn", &body).ok().filter(|it| it.status == 200)
    });
    let moment_s = now_s() + 1;
    cluster.poll("the moment has passed", || (now_s() > moment_s).then_some(()));
    cluster.resume(&cluster.process_of("learner1"));
    cluster.wait_serving();
    archiver.resume();
    ok(&cluster, "keys put order shipped");
    archiver.stop();

    ok(&cluster, &format!("archive extract archive then --key-file key --at {moment_s}"));

    ok(&cluster, "keys import then --overwrite");
    assert_eq!(ok(&cluster, "keys get order").trim(), "paid");
    // An extract keeps a file with later data, as a backup does.
    let before = entries(cluster.data_dir()).len();
    ok(&cluster, "archive extract archive then --key-file key");
    assert_eq!(entries(cluster.data_dir()).len(), before);
    ok(&cluster, &format!("archive extract archive then --key-file key --at {moment_s}"));
    assert_eq!(entries(cluster.data_dir()).len(), before + 1);
}

#[test]
fn a_dead_archiver_of_an_idle_cluster_fails_the_checks_after_a_limit_that_fits_its_interval() {
    let mut cluster = with_key(commands::start());
    let check = "archive check archive --key-file key";
    let is_late = |cluster: &Cluster| {
        let output = paxosd(cluster, "why -o json").output().unwrap();
        String::from_utf8(output.stdout).unwrap().contains("archive_late")
    };
    let run = "archive run archive --key-file key --interval-ms 100000";
    let archiver = Running::archiver(paxosd(&cluster, run));
    cluster.poll("it has reported", || {
        fs::read(cluster.data_dir().join("learner1/archives.json")).ok()
    });
    drop(archiver);

    restart_later(&mut cluster, 150);
    ok(&cluster, check);
    assert!(!is_late(&cluster), "its next round is not overdue");

    restart_later(&mut cluster, 150);
    cluster.poll("the archive is late", || is_late(&cluster).then_some(()));
    assert!(!paxosd(&cluster, "why").output().unwrap().status.success());
    fails(paxosd(&cluster, check), "paxosd archive retire");

    ok(&cluster, "archive retire");
    cluster.poll("the warning ends", || (!is_late(&cluster)).then_some(()));
    ok(&cluster, check);
}

/// Restarts the cluster, as if `seconds` had passed since the reports of the archivers.
fn restart_later(cluster: &mut Cluster, seconds: u64) {
    cluster.kill9_all();
    let file = cluster.data_dir().join("learner1/archives.json");
    let mut reports: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    for report in reports.as_object_mut().unwrap().values_mut() {
        report[0] = (report[0].as_u64().unwrap() - seconds * 1000).into();
    }
    fs::write(file, reports.to_string()).unwrap();
    cluster.start_processes(&[cluster.names().join(",")]);
    cluster.wait_serving();
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}
