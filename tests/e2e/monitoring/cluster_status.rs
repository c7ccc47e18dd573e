//! What the nodes say about the whole cluster: its state, its problems and its events.

use std::collections::BTreeSet;

use paxosd::types::Role;
use serde_json::Value;

use crate::Cluster;

/// The kinds of all findings of a survey.
fn kinds(survey: &Value) -> Vec<&str> {
    let findings = survey["findings"].as_array().unwrap();
    findings.iter().map(|finding| finding["kind"].as_str().unwrap()).collect()
}

/// Waits until `node` finds exactly these kinds of problems, and returns its survey.
fn wait_found(cluster: &Cluster, node: &str, expected: &[&str]) -> Value {
    cluster.poll(&format!("{node} finds {expected:?}"), || {
        let survey = cluster.node_caller(node).get("/cluster?fresh=true").ok()?.json;
        (kinds(&survey) == expected).then_some(survey)
    })
}

#[test]
fn every_node_knows_what_is_wrong_with_the_cluster() {
    let mut cluster = Cluster::ten();
    let leader = cluster.leader();
    for name in cluster.names() {
        let survey = wait_found(&cluster, &name, &[]);
        assert_eq!(survey["asked"], name.as_str());
        assert_eq!(
            (&survey["can_write"], &survey["leader"]["name"]),
            (&true.into(), &leader.as_str().into())
        );
        assert!(survey["nodes"].as_array().unwrap().iter().all(|node| node["healthy"] == true));
    }
    cluster.kill9("acceptor1");
    let survey = wait_found(&cluster, "client2", &["no_spare_acceptor"]);
    assert_eq!((&survey["can_write"], &survey["quorum"]["have"]), (&true.into(), &2.into()));
    cluster.kill9("acceptor2");
    let survey = wait_found(&cluster, "learner1", &["no_quorum"]);
    assert_eq!(survey["can_write"], false);
    assert_eq!(survey["findings"][0]["nodes"], serde_json::json!(["acceptor1", "acceptor2"]));
    cluster.start_node("acceptor1");
    cluster.start_node("acceptor2");
    wait_found(&cluster, "learner1", &[]);
}

#[test]
fn the_events_of_all_nodes_show_the_way_of_a_value() {
    let cluster = Cluster::ten();
    // Any node will do.
    let mut events = cluster.node_caller("acceptor3").stream("/cluster/events", None);
    let sent = cluster.client(1).send("a").unwrap().json;
    let mut way = BTreeSet::new();
    let wanted = [
        (Role::Proposer, "propose"),
        (Role::Acceptor, "accept"),
        (Role::Proposer, "chosen"),
        (Role::Learner, "deliver"),
        (Role::Client, "answer"),
    ]
    .map(|(role, kind)| (role.to_string(), kind.to_owned()));
    while !wanted.iter().all(|step| way.contains(step)) {
        let (_, event) = events.next_event();
        if event["slot"] == sent["slot"] {
            let text = |field: &str| event[field].as_str().unwrap().to_owned();
            way.insert((text("role"), text("kind")));
        }
    }
}

#[test]
fn a_leader_that_takes_a_new_ballot_is_not_counted_again() {
    let cluster = Cluster::ten_with(|config| {
        config.api.admin_calls = true;
        // A slow computer must not cause a real election.
        config.election.timeout_ms = 3000;
    });
    cluster.wait_for_format();
    let metric = |name: &str| {
        let text = cluster.node_caller("client1").text("/metrics").unwrap();
        let value = text.lines().find_map(|line| line.strip_prefix(&format!("paxosd_{name} ")));
        value.unwrap().parse::<u64>().unwrap()
    };
    let leader =
        cluster.poll("client1 knows the leader", || Some(metric("leader_id")).filter(|id| *id > 0));
    let round = metric("ballot_round");
    let changes = metric("leader_changes_total");

    // The leader begins the epoch of the new members with a new ballot.
    let mut remove = std::process::Command::new(testkit::program());
    remove.args(["members", "remove", "acceptor3"]).env("PAXOSD_CONFIG", cluster.config_file());
    let output = remove.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    cluster.poll("client1 sees the new ballot", || (metric("ballot_round") > round).then_some(()));

    assert_eq!((metric("leader_id"), metric("leader_changes_total")), (leader, changes));
}
