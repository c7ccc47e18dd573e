//! `/prepare` and `/accept` can fill a free slot, but cannot change a confirmed value.

use std::time::{SystemTime, UNIX_EPOCH};

use hyper::Method;
use serde_json::{Value, json};

use crate::Cluster;

const ACCEPTORS: [&str; 3] = ["acceptor1", "acceptor2", "acceptor3"];
const PROPOSERS: [&str; 3] = ["proposer1", "proposer2", "proposer3"];

#[test]
fn acceptors_refuse_another_value_for_a_confirmed_slot() {
    let mut cluster = start();
    cluster.kill9("learner2");
    let slot = confirm(&cluster);
    cluster.poll("all acceptors have voted", || {
        let has_voted = |name| cluster.number(name, "durable_slot") >= Some(slot);
        ACCEPTORS.into_iter().all(has_voted).then_some(())
    });
    kill_all(&mut cluster, &PROPOSERS);
    let number = high_proposal_number();
    for acceptor in ACCEPTORS {
        let response = propose(&cluster, acceptor, number, slot);
        assert_eq!(response["status"], "rejected", "{response}");
        assert!(response["message"].as_str().unwrap().contains("in this slot"), "{response}");
    }
    assert_eq!(first_value_without_learner1(&mut cluster), "confirmed");
}

#[test]
fn a_vote_of_an_acceptor_that_missed_the_confirmed_value_does_not_replace_it() {
    let mut cluster = start();
    kill_all(&mut cluster, &["learner2", "acceptor3"]);
    let slot = confirm(&cluster);
    kill_all(&mut cluster, &PROPOSERS);
    // The next leader hears from one acceptor with the confirmed value, and from one without it.
    cluster.kill9("acceptor1");
    cluster.start_node("acceptor3");
    let number = high_proposal_number();
    cluster.poll("acceptor3 votes for the other value", || {
        (propose(&cluster, "acceptor3", number, slot)["status"] == "accepted").then_some(())
    });
    assert_eq!(first_value_without_learner1(&mut cluster), "confirmed");
}

#[test]
fn a_value_in_a_free_slot_is_learned() {
    for voters in [&ACCEPTORS[..], &ACCEPTORS[..2]] {
        let mut cluster = start();
        confirm(&cluster);
        kill_all(&mut cluster, &PROPOSERS);
        let voted = ACCEPTORS.map(|name| cluster.number(name, "durable_slot").unwrap());
        let slot = voted.into_iter().max().unwrap() + 1;
        let number = high_proposal_number();
        for acceptor in voters {
            assert_eq!(propose(&cluster, acceptor, number, slot)["status"], "accepted");
        }
        cluster.start_node("proposer1");
        cluster.poll("the value is learned", || {
            (cluster.values("learner1") == ["confirmed", "other"]).then_some(())
        });
    }
}

fn start() -> Cluster {
    let cluster = Cluster::ten_with(|config| config.api.protocol_calls = true);
    cluster.wait_for_format();
    cluster
}

fn kill_all(cluster: &mut Cluster, names: &[&str]) {
    for name in names {
        cluster.kill9(name);
    }
}

/// Appends the value `confirmed`, and returns its slot.
fn confirm(cluster: &Cluster) -> u64 {
    cluster.client(1).send("confirmed").unwrap().json["slot"].as_u64().unwrap()
}

fn high_proposal_number() -> u64 {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    (u64::try_from(now_ms).unwrap() + 5_000) * 100 + 1
}

/// Runs both phases for the value `other` at one acceptor. Returns the response to `/accept`.
fn propose(cluster: &Cluster, acceptor: &str, number: u64, slot: u64) -> Value {
    let post = |path, body: Value| {
        let response =
            cluster.node_caller(acceptor).call(Method::POST, path, &[], &body.to_string());
        response.map_or_default(|response| response.json)
    };
    post("/prepare", json!({ "proposer_id": 1, "proposal_number": number }));
    post(
        "/accept",
        json!({ "proposer_id": 1, "proposal_number": number, "value": "other", "slot": slot }),
    )
}

/// Returns the first value that learner2 learns from the acceptors and a new leader.
fn first_value_without_learner1(cluster: &mut Cluster) -> Value {
    cluster.kill9("learner1");
    cluster.start_node("proposer1");
    cluster.start_node("learner2");
    cluster.poll("learner2 has a value", || {
        let page = cluster.node_caller("learner2").get("/get-values").ok()?.json;
        page["values"].get(0).cloned()
    })
}
