//! Logs of version 0.5.0 that a later version must replay with care: those with requests that were
//! refused because of the format version, and those of a cluster that was killed.
//!
//! `stored.rs` says how to make the data again.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use hyper::Method;
use paxosd::config::Config;
use serde_json::{Value, json};
use testkit::config::write_config;
use testkit::http::HttpResponse;
use testkit::load::Load;
use testkit::secured::without_tls;

use super::stored::{pack, start_release, unpack};
use crate::Cluster;
use crate::support::released;
use crate::support::segment::with_segments_of;

const REFUSED_SIGNATURE: &str = "format-10-refused";
const REFUSED_EXTRAS: &str = "format-8-refused";
const KILLED: &str = "format-11-killed";

/// A quorum has accepted this value, but no learner has learned it.
const UNLEARNED: &str = "chosen, but not learned";

/// Only acceptor1 has accepted this value.
const UNCHOSEN: &str = "accepted by one";

#[test]
#[ignore = "it writes the data that another test reads"]
fn make_the_stored_data_with_a_refused_signature() {
    let mut cluster = prepare_small(REFUSED_SIGNATURE, |config| config.cluster.format_max = 10);
    // A client node that allows format 11 signs its first write, and repeats it after the refusal.
    let mut own_config = cluster.config.clone();
    own_config.cluster.format_max = 11;
    let own_file = cluster.data_dir().join("client1.yaml");
    write_config(&own_config, &own_file);
    cluster.own_files.insert("client1".to_owned(), own_file);
    start_release(&mut cluster, released::SEVENTH);

    let slots = slots_of(&cluster, || assert_eq!(put(&cluster, &[]).status, 200));
    assert_eq!(slots, 2, "the log has the write with and without its signature");
    pack_with_state(&mut cluster, REFUSED_SIGNATURE);
}

#[test]
#[ignore = "it writes the data that another test reads"]
fn make_the_stored_data_with_refused_requests_of_format_9() {
    let mut cluster = prepare_small(REFUSED_EXTRAS, |config| config.cluster.format_max = 8);
    start_release(&mut cluster, released::SEVENTH);

    let then = json!([{ "put": { "key": "never", "value": "" } }, { "append": { "value": 1 } }]);
    let slots = slots_of(&cluster, || {
        let refusal = cluster.client(1).post("/txn", &json!({ "then": then })).unwrap();
        assert_eq!(refusal.json["needs_format"], 9);
    });
    assert_eq!(slots, 1, "the log has the refused transaction");
    let with_key = [("idempotency-key", "once")];
    let slots = slots_of(&cluster, || assert_eq!(put(&cluster, &with_key).status, 200));
    assert_eq!(slots, 2, "the log has the write with and without its idempotency key");
    pack_with_state(&mut cluster, REFUSED_EXTRAS);
}

#[test]
fn a_signed_write_that_format_10_refused_is_not_applied_by_a_replay() {
    assert_replays_to_the_same_state(REFUSED_SIGNATURE);
}

#[test]
fn requests_that_format_8_refused_are_not_applied_by_a_replay() {
    assert_replays_to_the_same_state(REFUSED_EXTRAS);
}

#[test]
#[ignore = "it writes the data that another test reads"]
fn make_the_stored_data_of_a_killed_cluster() {
    let mut cluster = prepare(KILLED, |config| config.cluster.format_max = 11);
    start_release(&mut cluster, released::SEVENTH);
    let load = Load::start(&cluster, "value", 4);
    load.wait_for(&cluster, 50);
    let books = load.finish();
    let confirmed = cluster.agreed_values(&["learner1", "learner2"]);
    books.check(&confirmed);
    cluster.wait_for_spares();

    cluster.pause("learner1");
    cluster.pause("learner2");
    send_until_accepted(&cluster, UNLEARNED);
    cluster.wait_for_spares();
    cluster.pause("acceptor2");
    cluster.pause("acceptor3");
    send_until_accepted(&cluster, UNCHOSEN);
    cluster.kill9_all();
    pack(&mut cluster, KILLED, &json!({ "confirmed": confirmed }), &[]);
}

#[test]
fn the_open_votes_of_a_killed_cluster_are_decided_and_absent_nodes_follow() {
    let mut cluster = prepare(KILLED, |_| {});
    let mut expected = unpack(&cluster, KILLED)["confirmed"].as_array().unwrap().clone();
    assert!(expected.len() >= 50);

    // Without acceptor3, each quorum includes acceptor1, so the new leader finds its vote.
    let absent = ["acceptor3", "client2"].map(str::to_owned);
    let mut present = cluster.names();
    present.retain(|name| !absent.contains(name));
    cluster.start_processes(&present);
    assert_eq!(cluster.client(1).send("after the start").unwrap().status, 200);
    cluster.start_processes(&absent);
    cluster.wait_for_format();
    cluster.kill9("acceptor1");
    assert_eq!(cluster.client(2).send("after the raise").unwrap().status, 200);

    expected.extend([UNLEARNED, UNCHOSEN, "after the start", "after the raise"].map(Value::from));
    assert_eq!(cluster.agreed_values(&["learner1", "learner2"]), expected);
}

fn assert_replays_to_the_same_state(name: &str) {
    let mut cluster = prepare_small(name, |_| {});
    let expected = unpack(&cluster, name);
    let files = fs::read_dir(cluster.data_dir().join("learner1")).unwrap();
    let files: Vec<_> = files.map(|file| file.unwrap().file_name()).collect();
    assert!(files.iter().all(|file| file != "checkpoint"), "the replay would skip slots");

    // A learner alone gets no new slots, so its state is that of the replay.
    cluster.start_node("learner1");
    let replayed = cluster.poll("the learner has replayed its log", || {
        state(&cluster).filter(|state| state["delivered_slot"] == expected["delivered_slot"])
    });
    assert_eq!(replayed, expected);

    cluster.start_processes(&["proposer1", "acceptor1", "client1"].map(str::to_owned));
    cluster.wait_for_format();
    let keys = cluster.client(1).get("/keys").unwrap().json["keys"].take();
    assert_eq!(keys.as_array().unwrap().len(), 1, "{keys}");
    assert_eq!(keys[0]["version"], 1, "{keys}");
    assert_eq!(cluster.values("learner1"), ["last"]);
}

/// Returns ten nodes, of which none runs yet.
fn prepare(name: &str, change: impl FnOnce(&mut Config)) -> Cluster {
    without_tls("other tests cover it");
    Cluster::prepare(|config| {
        name.clone_into(&mut config.cluster.name);
        with_segments_of(config, 256 << 10);
        change(config);
    })
}

/// Like [`prepare`], with one node of each role.
fn prepare_small(name: &str, change: impl FnOnce(&mut Config)) -> Cluster {
    prepare(name, |config| {
        config.nodes.retain(|node| node.name.ends_with('1'));
        change(config);
    })
}

fn put(cluster: &Cluster, headers: &[(&'static str, &str)]) -> HttpResponse {
    cluster.client(1).call(Method::PUT, "/keys/once", headers, "1").unwrap()
}

/// Returns how many slots of the log `write` takes.
fn slots_of(cluster: &Cluster, write: impl FnOnce()) -> u64 {
    let newest_slot = || cluster.number("learner1", "delivered_slot").unwrap();
    // The commands with which a leader begins must not be counted.
    sleep(Duration::from_secs(2));
    let before = newest_slot();
    write();
    newest_slot() - before
}

/// Kills the cluster when the learner has all slots on disk, and packs it with the learner's state.
/// A learner that stops in order would write a checkpoint.
fn pack_with_state(cluster: &mut Cluster, name: &str) {
    assert_eq!(cluster.client(1).send("last").unwrap().status, 200);
    let state = state(cluster).unwrap();
    cluster.poll("the learner has all slots on disk", || {
        (cluster.number("learner1", "durable_slot")? == state["delivered_slot"]).then_some(())
    });
    cluster.kill9_all();
    pack(cluster, name, &state, &[]);
}

/// Returns the position of learner1 in the log, and the hashes of its list and its keys.
fn state(cluster: &Cluster) -> Option<Value> {
    let state = cluster.view_logs("learner1")?;
    let fields = ["delivered_slot", "delivered_index", "state_hash", "keys_hash"];
    fields.into_iter().map(|name| Some((name, state.get(name)?.clone()))).collect()
}

/// Sends `value` without waiting for its outcome, and waits until acceptor1 has a vote for it.
fn send_until_accepted(cluster: &Cluster, value: &str) {
    let before = cluster.number("acceptor1", "durable_slot").unwrap();
    let response = cluster.client(1).post("/send?wait=false", &json!({ "value": value })).unwrap();
    assert_eq!(response.status, 202, "{}", response.json);
    cluster.poll("acceptor1 has accepted the value", || {
        (cluster.number("acceptor1", "durable_slot")? > before).then_some(())
    });
}
