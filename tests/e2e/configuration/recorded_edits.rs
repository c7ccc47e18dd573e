//! The log records the configuration file, so an edit counts although the proposers restart.

use paxosd::config::NodeConfig;
use paxosd::types::{NodeId, Role};
use serde_json::{Value, json};
use testkit::config::write_config;
use testkit::layout::machines;

use crate::Cluster;
use crate::disks::{done, run};

#[test]
fn an_edit_counts_although_all_proposers_restart_and_it_undoes_no_command() {
    let mut cluster = Cluster::ten_with(|config| config.api.admin_calls = true);
    done(&cluster, "keys put first x");
    restart_proposers(&mut cluster, |cluster| add(cluster, "acceptor1", "acceptor4", 11));
    let members = wait_for(&cluster, "acceptors", &[1, 2, 3, 4]);
    assert_eq!(members["epoch"], 2, "the first record needs no seal");

    done(&cluster, "members remove acceptor4");
    restart_proposers(&mut cluster, |cluster| add(cluster, "learner1", "learner3", 12));
    let members = wait_for(&cluster, "learners", &[1, 2, 3]);
    assert_eq!(members["acceptors"], json!(["acceptor1", "acceptor2", "acceptor3"]));

    // The record comes back from the disks.
    cluster.kill9_all();
    cluster.config.nodes.retain(|node| node.name != "learner3");
    write_config(&cluster.config, &cluster.config_file());
    for name in cluster.names() {
        cluster.start_node(&name);
    }
    let members = wait_for(&cluster, "learners", &[1, 2]);
    assert_eq!(members["acceptors"], json!(["acceptor1", "acceptor2", "acceptor3"]));
    cluster.wait_connected("client1");
    assert_eq!(done(&cluster, "keys get first").trim(), "x");
}

#[test]
fn without_most_of_the_earlier_proposers_why_names_a_command_that_works() {
    let mut cluster = Cluster::ten();
    done(&cluster, "keys put first x");
    restart_proposers(&mut cluster, |cluster| {
        cluster.config.nodes.retain(|it| it.role != Role::Proposer || it.name == "proposer1");
        add(cluster, "acceptor1", "acceptor4", 11);
    });
    let why = cluster.poll("`why` names a command", || {
        Some(run(&cluster, "why").1).filter(|why| why.contains("`paxosd members apply`"))
    });
    assert!(why.contains("adds acceptor4") && !why.contains("members add"), "{why}");
    assert!(done(&cluster, "members").contains("vote: acceptor1, acceptor2, acceptor3\n"));
    let applied = done(&cluster, "members apply");
    assert!(applied.contains("vote: acceptor1, acceptor2, acceptor3, acceptor4\n"), "{applied}");
    cluster.poll("all is well", || run(&cluster, "why").1.contains("All is well").then_some(()));
}

#[test]
fn a_wrong_file_on_one_machine_changes_nothing_and_the_same_file_on_all_does() {
    let mut cluster = Cluster::prepare_machines(|_| {});
    let (machines, own) = (machines(cluster.names()), cluster.data_dir().join("own.yaml"));
    write_config(&cluster.config, &own);
    cluster.own_files.insert(machines[2].clone(), own.clone());
    cluster.start_processes(&machines);
    done(&cluster, "keys put first x");
    let mut alone = cluster.config.clone();
    alone.nodes.retain(|node| node.name.ends_with('3'));
    write_config(&alone, &own);
    cluster.poll("the edit waits for the others", || {
        let members = cluster.node_caller("proposer3").get("/members").ok()?.json;
        (members["file"]["unconfirmed_by"].as_array()?.len() == 2).then_some(())
    });
    assert!(run(&cluster, "why --output json").1.contains("edit_waits"));
    assert!(done(&cluster, "members").contains("vote: acceptor1, acceptor2, acceptor3\n"));

    write_config(&alone, &cluster.config_file());
    cluster.config = alone;
    wait_for(&cluster, "acceptors", &[3]);
}

#[test]
fn a_person_with_the_right_file_does_not_confirm_the_wrong_one_of_the_leader() {
    let mut cluster = Cluster::prepare_machines(|config| config.api.admin_calls = true);
    let (machines, own) = (machines(cluster.names()), cluster.data_dir().join("own.yaml"));
    write_config(&cluster.config, &own);
    cluster.own_files.insert(machines[2].clone(), own.clone());
    cluster.start_processes(&machines);
    done(&cluster, "keys put first x");
    done(&cluster, "members lead proposer3");
    let mut alone = cluster.config.clone();
    alone.nodes.retain(|node| node.name.ends_with('3'));
    write_config(&alone, &own);
    let why = cluster.poll("`why` shows the edit", || {
        Some(run(&cluster, "why --output json").1).filter(|why| why.contains("edit_waits"))
    });
    assert!(!why.contains("members apply"), "{why}");
    assert!(run(&cluster, "members apply").1.contains("yours"));
    assert!(done(&cluster, "members").contains("vote: acceptor1, acceptor2, acceptor3\n"));
}

#[test]
fn an_edit_of_the_proposers_alone_needs_a_majority_or_a_person() {
    let mut cluster = Cluster::ten();
    done(&cluster, "keys put first x");
    restart_proposers(&mut cluster, |cluster| {
        cluster.config.nodes.retain(|it| it.role != Role::Proposer || it.name == "proposer1");
        write_config(&cluster.config, &cluster.config_file());
    });
    let waits = || run(&cluster, "why --output json").1.contains("`paxosd members apply`");
    cluster.poll("`why` names a command", || waits().then_some(()));
    done(&cluster, "members apply");
    assert!(!waits());
}

#[test]
fn an_upgraded_cluster_records_its_file_and_changes_nothing() {
    let mut cluster = Cluster::ten_with(|config| config.cluster.format_max = 7);
    done(&cluster, "keys put first x");
    restart_proposers(&mut cluster, |cluster| {
        cluster.config.cluster.format_max = 8;
        add(cluster, "acceptor1", "acceptor4", 11);
    });
    let reports = |cluster: &Cluster| cluster.health(&cluster.leader_now()?);
    cluster.poll("the leader knows the format", || {
        (reports(&cluster)?.1["format_version"] == 8).then_some(())
    });
    cluster.wait_connected("client1");
    done(&cluster, "keys put second x");
    restart_proposers(&mut cluster, |cluster| add(cluster, "learner1", "learner3", 12));
    let members = wait_for(&cluster, "learners", &[1, 2, 3]);
    assert_eq!(members["acceptors"], json!(["acceptor1", "acceptor2", "acceptor3"]));
    assert_eq!(members["epoch"], 2);
}

/// Stops all proposers, lets `edit` change the file, and starts those that it lists.
fn restart_proposers(cluster: &mut Cluster, edit: impl FnOnce(&mut Cluster)) {
    for name in cluster.names_of(Role::Proposer) {
        cluster.kill9(&name);
    }
    edit(cluster);
    for name in cluster.names_of(Role::Proposer) {
        cluster.start_node(&name);
    }
}

/// Lists and starts the node `name`, with the role of the node `like`.
pub(super) fn add(cluster: &mut Cluster, like: &str, name: &str, id: u64) {
    let like = cluster.config.named(like).unwrap().clone();
    let (api_port, monitor_port) = (cluster.free_port(), cluster.free_port());
    let (id, name) = (NodeId::new(id).unwrap(), name.to_owned());
    cluster.config.nodes.push(NodeConfig {
        name: name.clone(),
        id,
        api_port,
        monitor_port,
        ..like
    });
    write_config(&cluster.config, &cluster.config_file());
    cluster.start_node(&name);
}

/// Waits until the leader has the `acceptors` or `learners` with these numbers, and no edit.
pub(super) fn wait_for(cluster: &Cluster, role: &str, numbers: &[u8]) -> Value {
    let names: Vec<_> =
        numbers.iter().map(|it| format!("{}{it}", role.trim_end_matches('s'))).collect();
    cluster.poll(&format!("the {role} are {names:?}"), || {
        let members = cluster.node_caller(&cluster.leader_now()?).get("/members").ok()?.json;
        (members[role] == json!(names) && members["file"].is_null()).then_some(members)
    })
}
