//! A changed `ConfigMap` reaches the pods one after the other, and changes who votes.

use std::time::Duration;

use paxosd::types::{NodeId, Role};
use serde_json::json;
use testkit::load::Load;

use super::cluster::Cluster;
use super::docker::{Engine, say};
use super::faults::finish;

/// How many seconds lie between the first node that sees the edit and the last one.
const SPREAD: &str = "PAXOSD_EDIT_SPREAD_S";

#[test]
#[ignore = "needs root and Docker"]
fn an_edit_that_reaches_the_nodes_far_apart_ends_in_one_change() {
    let engine = Engine::find();
    let spread = std::env::var(SPREAD).map_or(9, |text| text.parse().unwrap());
    let pause = Duration::from_secs(spread) / 9;
    let mut cluster = Cluster::prepare_with_own_files(engine);
    cluster.deadline += Duration::from_secs(spread);
    cluster.start_nodes(&cluster.names());
    cluster.wait_serving();
    let load = Load::start(&cluster, "value", 4);
    load.wait_for(&cluster, 50);

    let nodes = cluster.names();
    cluster.add_node("acceptor4", NodeId::new(11).unwrap(), "acceptor3");
    let mut edited = cluster.config.clone();
    edited.nodes.retain(|node| node.name != "acceptor3");
    let leader = cluster.leader();
    // The last proposer sees it last of all.
    let (mut late, mut early): (Vec<String>, Vec<String>) =
        nodes.into_iter().partition(|name| name.starts_with("proposer") && *name != leader);
    early.append(&mut late);
    for (position, name) in early.iter().enumerate() {
        cluster.write_config(name, &edited);
        if position == early.len() / 2 {
            cluster.kill9(std::slice::from_ref(&leader));
            cluster.start_node(&leader);
        }
        if position + 1 < early.len() {
            std::thread::sleep(pause);
        }
    }
    let proposers = cluster.names_of(Role::Proposer);
    for name in &proposers {
        cluster.poll(&format!("{name} has what its file asks for"), || {
            let members = cluster.node_caller(name).get("/members").ok()?.json;
            (members["epoch"].as_u64()? > 1 && members["file"].is_null()).then_some(())
        });
    }
    let members = cluster.node_caller(&proposers[0]).get("/members").unwrap().json;
    assert_eq!(members["acceptors"], json!(["acceptor1", "acceptor2", "acceptor4"]));
    assert_eq!(members["epoch"], 2, "{members}");
    say(&format!("the edit reached the nodes within {spread} s, and became one change"));

    cluster.kill9(&["acceptor1".to_owned(), "acceptor3".to_owned()]);
    load.wait_for(&cluster, 50);
    cluster.start_node("acceptor1");
    finish(&cluster, load);
}
