//! Old copies of directories that are put back while no node remembers the later votes.

use std::fs;

use paxosd::config::Config;
use serde_json::Value;
use testkit::config::write_config;

use super::{LEARNERS, SmallDisk, copy_directory, done, finding, metric};
use crate::Cluster;
use crate::support::segment::with_segments_of;

#[test]
fn an_old_copy_of_an_acceptor_overwrites_no_write_that_its_learner_has() {
    let (mut cluster, [_, second, third]) = roll_back(&["acceptor2"]);

    cluster.start_node(&second);
    cluster.start_node(&third);
    send(&cluster, 3, "x");

    assert_eq!(cluster.agreed_values(&["learner2", "learner3"]), ["a", "b", "x"].map(Value::from));
}

#[test]
fn a_learner_that_returns_after_a_rollback_keeps_the_overwritten_write() {
    let (mut cluster, machines) = roll_back(&["acceptor2", "learner2"]);
    let [first, second, third] = &machines;
    cluster.start_node(second);
    cluster.start_node(third);
    send(&cluster, 3, "x");

    cluster.start_node(first);

    let advice = finding(&cluster, "learner_outvoted");
    assert!(advice.contains("learner1/outvoted-1"), "{advice}");
    assert!(advice.contains("an old copy of an acceptor's directory"), "{advice}");
    cluster.poll("the metric shows the conflict", || {
        (metric(&cluster, "learner1", "outvoted_states") == 1).then_some(())
    });
    cluster.wait_serving();
    assert_eq!(cluster.agreed_values(&LEARNERS), ["a", "x"].map(Value::from));

    assert_eq!(former_values(cluster, &machines, "learner1"), serde_json::json!(["a", "b"]));
}

#[test]
fn a_learner_that_needs_a_snapshot_after_a_rollback_keeps_the_overwritten_write() {
    let cluster = Cluster::machines_with(keep_few_values);
    let (mut cluster, machines) = roll_back_with(cluster, &["acceptor2", "learner2"], |_| {});
    let [first, second, third] = &machines;
    cluster.start_node(second);
    cluster.start_node(third);
    send(&cluster, 3, "x");
    write_until_deleted(&cluster, 3, &["learner2", "learner3"]);

    cluster.start_node(first);

    assert!(finding(&cluster, "learner_outvoted").contains("learner1/outvoted-1"));
    assert!(cluster.log("learner1").contains("the snapshot contradicts"));
    wait_for_same_state(&cluster);
    assert_eq!(former_values(cluster, &machines, "learner1"), serde_json::json!(["a", "b"]));
}

#[test]
fn learners_keep_their_writes_if_they_need_a_snapshot_from_before_the_rollback() {
    let cluster = Cluster::machines_with(keep_few_values);
    let (mut cluster, machines) = roll_back_with(cluster, &["acceptor2", "learner2"], |cluster| {
        write_until_deleted(cluster, 1, &["learner1"]);
    });
    let [first, second, third] = &machines;
    cluster.start_node(second);
    cluster.start_node(third);
    send(&cluster, 3, "x");
    wait_stored(&cluster, &["learner2", "learner3"], 2);

    cluster.start_node(first);

    finding(&cluster, "learner_outvoted");
    wait_for_same_state(&cluster);
    send(&cluster, 3, "y");
    assert_eq!(former_values(cluster, &machines, "learner3"), serde_json::json!(["a", "x"]));
}

#[test]
#[ignore = "needs root, to mount a small disk"]
fn an_acceptor_does_not_wait_forever_for_a_learner_that_cannot_start() {
    let mut cluster = Cluster::machines_with(|_| {});
    let [first, second, _] = LEARNERS.map(|learner| cluster.process_of(learner));
    cluster.kill9_all();
    cluster.wipe("learner1");
    let disk = SmallDisk::mount(&cluster.data_dir().join("learner1"), 1);
    disk.fill();

    cluster.start_node(&second);
    cluster.start_node(&first);

    send(&cluster, 2, "a");
}

/// Confirms `a` on three machines, and `b` on the first two. Then stops all machines, and puts back
/// copies of the directories of `nodes` from before `b`. Returns the names of the three processes.
fn roll_back(nodes: &[&str]) -> (Cluster, [String; 3]) {
    roll_back_with(Cluster::machines_with(|_| {}), nodes, |_| {})
}

/// Like [`roll_back`], but calls `after_b` before it stops the machines.
fn roll_back_with(
    mut cluster: Cluster,
    nodes: &[&str],
    after_b: impl FnOnce(&Cluster),
) -> (Cluster, [String; 3]) {
    let machines = LEARNERS.map(|learner| cluster.process_of(learner));
    let [first, second, third] = &machines;
    let data = cluster.data_dir().to_owned();
    cluster.wait_for_format();
    send(&cluster, 1, "a");
    wait_stored(&cluster, &LEARNERS, 1);
    cluster.kill9_all();
    for node in nodes {
        copy_directory(&data.join(node), &data.join(format!("copy-of-{node}")));
    }
    cluster.start_processes(&machines);
    cluster.kill9(third);
    send(&cluster, 1, "b");
    wait_stored(&cluster, &["learner1", "learner2"], 2);
    after_b(&cluster);
    cluster.kill9(first);
    cluster.kill9(second);
    for node in nodes {
        cluster.wipe(node);
        fs::rename(data.join(format!("copy-of-{node}")), data.join(node)).unwrap();
    }
    (cluster, machines)
}

/// Follows the advice of `why`, and returns the first two values in the former state of `learner`.
/// The separate cluster uses the ports of the first one.
fn former_values(mut cluster: Cluster, machines: &[String; 3], learner: &str) -> Value {
    cluster.kill9_all();
    let data = cluster.data_dir().to_owned();
    fs::rename(data.join(learner).join("outvoted-1"), data.join("former")).unwrap();
    for node in LEARNERS.into_iter().chain(["acceptor1", "acceptor2", "acceptor3"]) {
        cluster.wipe(node);
    }
    "separate".clone_into(&mut cluster.config.cluster.name);
    write_config(&cluster.config, &cluster.config_file());
    done(&cluster, "recover former --name learner1 --yes");
    cluster.start_processes(machines);
    cluster.client(1).get("/read?from=1&limit=2").unwrap().json["values"].clone()
}

/// Makes the learners and the acceptors delete old slots soon.
fn keep_few_values(config: &mut Config) {
    with_segments_of(config, 256 << 10);
    config.journal.max_bytes = 4 * config.journal.segment_bytes;
    config.learner.retain_values = 300;
}

/// Writes through the client node with this `number`, until the `learners` have deleted more values
/// than the journal of an acceptor holds.
fn write_until_deleted(cluster: &Cluster, number: u8, learners: &[&str]) {
    let body = serde_json::json!({ "values": vec!["x".repeat(1000); 100] });
    cluster.poll("the learners have deleted the first values", || {
        cluster.client(number).post("/send", &body).ok()?;
        let has_deleted = |learner: &&str| cluster.number(learner, "oldest_index") > Some(2000);
        learners.iter().all(has_deleted).then_some(())
    });
}

fn wait_for_same_state(cluster: &Cluster) {
    cluster.poll("all learners have the same state", || {
        let hash_of = |learner| Some(cluster.view_logs(learner)?["state_hash"].clone());
        let [first, second, third] = LEARNERS.map(hash_of);
        (first.is_some() && first == second && first == third).then_some(())
    });
}

/// Appends `value` exactly once, through the client node with this `number`.
fn send(cluster: &Cluster, number: u8, value: &str) {
    let body = serde_json::json!({ "value": value });
    cluster.poll("a value is written", || {
        cluster.client(number).post_keyed(value, &body).ok().filter(|it| it.status == 200)
    });
}

/// Waits until the `learners` have the list through `index` on their disks.
fn wait_stored(cluster: &Cluster, learners: &[&str], index: u64) {
    for learner in learners {
        cluster.poll("a learner has stored the values", || {
            let state = cluster.view_logs(learner)?;
            let is_stored = state["stored_slot"] == state["delivered_slot"];
            (state["delivered_index"] == index && is_stored).then_some(())
        });
    }
}
