//! All nodes give a file the same verdict, whichever file they have started with.

use std::process::Command;

use paxosd::config::{Config, NodeConfig};
use testkit::layout::machines;

use super::reload::{metric, rewrite};
use crate::Cluster;

#[test]
fn renamed_acceptors_are_refused_by_all_nodes_and_why_names_the_line() {
    let mut cluster = Cluster::ten();
    wait_for_gossip(&cluster);
    let good = cluster.config.clone();
    let old_names = cluster.names();
    for number in 1..=3 {
        let ports = (cluster.free_port(), cluster.free_port());
        let acceptor = node(&mut cluster.config, &format!("acceptor{number}"));
        acceptor.name = format!("acceptor{}", number + 3);
        (acceptor.api_port, acceptor.monitor_port) = ports;
    }
    rewrite(&cluster, |_| {});
    for name in ["acceptor4", "acceptor5", "acceptor6"] {
        cluster.start_node(name);
    }
    cluster.config = good;
    wait_for_refusal(&cluster, &old_names, true);
    assert_eq!(cluster.client(1).send("with the old acceptors").unwrap().status, 200);
    let said = why(&cluster, "acceptor1 (acceptor, id 4) cannot become acceptor4");
    assert!(said.contains("cluster.yaml:") && !said.contains("Error"), "{said}");

    rewrite(&cluster, |_| {});
    wait_for_refusal(&cluster, &old_names, false);
}

#[test]
fn nodes_that_start_with_another_cluster_name_are_not_ready_and_follow_the_correction() {
    let mut cluster = Cluster::ten();
    let restarted = ["client2", "proposer3"].map(str::to_owned);
    rewrite(&cluster, |config| "orders".clone_into(&mut config.cluster.name));
    restart(&mut cluster, &restarted);
    wait_for_refusal(&cluster, &cluster.names(), true);
    for name in &restarted {
        assert_eq!(cluster.monitor(name).get("/readyz").unwrap().status, 503, "{name}");
    }
    why(&cluster, &format!("write {} as `cluster.name`", cluster.config.cluster.name));

    rewrite(&cluster, |_| {});
    cluster.wait_serving();
    wait_for_refusal(&cluster, &cluster.names(), false);
    assert_eq!(cluster.client(2).send("after the correction").unwrap().status, 200);
    assert!(!cluster.log("client2").contains("write orders"));
}

#[test]
fn nodes_that_start_with_other_limits_or_swapped_ids_accept_the_correction() {
    let mut cluster = Cluster::ten();
    wait_for_gossip(&cluster);
    rewrite(&cluster, |config| {
        config.limits.session_window = 5;
        let [first, second] = ["client1", "client2"].map(|name| node(config, name).id);
        node(config, "client1").id = second;
        node(config, "client2").id = first;
    });
    let restarted = ["proposer1", "acceptor1", "learner1", "client1", "client2"];
    restart(&mut cluster, &restarted.map(str::to_owned));
    wait_for_refusal(&cluster, &cluster.names(), true);

    rewrite(&cluster, |_| {});
    wait_for_refusal(&cluster, &cluster.names(), false);
    for name in ["client1", "client2"] {
        cluster.poll(&format!("{name} writes under its own id"), || {
            let has_own_id = cluster.health(name)?.1["id"] == cluster.node(name).id.get();
            let sent = cluster.node_caller(name).send("corrected").ok()?;
            (has_own_id && sent.status == 200).then_some(())
        });
    }
}

#[test]
fn new_machines_that_have_started_with_a_wrong_name_form_the_cluster_of_the_corrected_file() {
    let mut cluster = Cluster::prepare_machines(|_| {});
    let processes = machines(cluster.names());
    rewrite(&cluster, |config| "orders".clone_into(&mut config.cluster.name));
    for (process, client) in processes.iter().zip(["client1", "client2"]) {
        cluster.start_node(process);
        cluster.poll(&format!("{client} answers"), || cluster.health(client));
        cluster.wait_logged(client, "log replayed");
    }
    // The first machine sees the correction while it runs, and the second one at its next start.
    assert!(cluster.terminate(&processes[1]).success());
    rewrite(&cluster, |_| {});
    cluster.start_processes(&processes[1..]);
    assert_eq!(cluster.client(1).send("formed").unwrap().status, 200);

    // Now the directories have data, and a wrong name must not clear them.
    assert!(cluster.terminate(&processes[1]).success());
    rewrite(&cluster, |config| "orders".clone_into(&mut config.cluster.name));
    cluster.start_node(&processes[1]);
    assert!(!cluster.wait_ended(&processes[1]).success());
    for name in ["acceptor2", "learner2"] {
        assert!(!paxosd_storage::clear_if_unused(&cluster.data_dir().join(name)).unwrap());
    }
}

pub(super) fn node<'c>(config: &'c mut Config, name: &str) -> &'c mut NodeConfig {
    config.nodes.iter_mut().find(|node| node.name == name).unwrap()
}

/// Stops all nodes in `names`, and then starts them.
pub(super) fn restart(cluster: &mut Cluster, names: &[String]) {
    for name in names {
        cluster.kill9(name);
    }
    for name in names {
        cluster.start_node(name);
    }
}

/// Waits until every node has heard of all nodes, and that the acceptors vote.
fn wait_for_gossip(cluster: &Cluster) {
    for name in cluster.names() {
        cluster.poll(&format!("{name} knows all nodes"), || {
            let view = cluster.node_caller(&name).get("/gossip/nodes").ok()?.json;
            let mut facts = view["nodes"].as_object()?.values().map(|node| &node["metadata"]);
            let is_known = |facts: &serde_json::Value| {
                facts["listed"].is_string()
                    && (facts["promised"].is_null() || facts["voting"] == "true")
            };
            facts.all(is_known).then_some(())
        });
    }
}

/// Waits until each node in `names` refuses its file, or until each accepts it.
pub(super) fn wait_for_refusal(cluster: &Cluster, names: &[String], is_refused: bool) {
    for name in names {
        cluster.poll(&format!("{name} refuses its file: {is_refused}"), || {
            let refused = metric(cluster, name, "paxosd_config_refused")?;
            ((refused > 0.0) == is_refused).then_some(())
        });
    }
}

/// Waits until `paxosd why`, with the cluster's file, says `expected`. Returns all that it says.
fn why(cluster: &Cluster, expected: &str) -> String {
    cluster.poll(&format!("`why` says: {expected}"), || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
        let output = command.args(["why", "--config"]).arg(cluster.config_file()).output().unwrap();
        Some(String::from_utf8(output.stdout).unwrap()).filter(|said| said.contains(expected))
    })
}
