//! Members are replaced, added and removed while callers write.

use std::fs;
use std::path::PathBuf;

use paxosd::config::{Config, NodeConfig};
use paxosd::types::{NodeId, Role};
use serde_json::{Value, json};
use testkit::config::write_config;
use testkit::load::Load;

use crate::Cluster;
use crate::disks::{copy_directory, done, run};
use crate::support::raw;

/// Lets only `acceptors` vote, of which `renewed` have a new directory. Repeats the request until
/// the next epoch has begun: an answer can be lost when the leader changes.
fn change(cluster: &Cluster, acceptors: &[&str], renewed: &[&str]) -> Value {
    let members = || {
        let leader = cluster.leader_now()?;
        let members = cluster.node_caller(&leader).get("/members").ok()?.json;
        Some((cluster.node(&leader).api_port, members))
    };
    let before = cluster.poll("the leader knows the members", || {
        members().and_then(|(_, members)| members["epoch"].as_u64())
    });
    let body = json!({ "acceptors": acceptors, "renewed": renewed, "epoch": before }).to_string();
    cluster.poll("the members have changed", || {
        let (port, present) = members()?;
        if present["epoch"].as_u64()? > before {
            return Some(present);
        }
        let answer = raw::post(port, "/members", &body);
        (answer.status == 200).then(|| answer.json())
    })
}

#[test]
fn acceptors_are_added_replaced_and_removed_while_callers_write() {
    let mut cluster = Cluster::ten_with(|config| config.api.admin_calls = true);
    cluster.wait_for_format();
    let (fourth, fifth) = (
        cluster.join(11, Role::Acceptor, "proposer1"),
        cluster.join(12, Role::Acceptor, "proposer1"),
    );
    assert_eq!(cluster.client(1).send("before").unwrap().status, 200);
    let five = change(&cluster, &["acceptor1", "acceptor2", "acceptor3", "11", "12"], &[]);
    assert_eq!((&five["epoch"], five["acceptors"].as_array().unwrap().len()), (&json!(2), 5));
    assert_eq!(cluster.client(1).send("with five").unwrap().status, 200);

    // Two of the old ones die, and three of five go on.
    cluster.kill9("acceptor1");
    cluster.kill9("acceptor2");
    assert_eq!(cluster.client(2).send("with three of five").unwrap().status, 200);
    let three = change(&cluster, &["acceptor3", "11", "12"], &[]);
    assert_eq!(three["epoch"], 3);
    let unused = cluster.poll("the leader knows who is not needed any more", || {
        let leader = cluster.leader_now()?;
        let members = cluster.node_caller(&leader).get("/members").ok()?.json;
        members["unused_acceptors"].as_array().cloned()
    });
    assert_eq!(unused, ["acceptor1", "acceptor2"].map(Value::from));
    cluster.poll("the survey knows who votes", || {
        let survey = cluster.node_caller("client1").get("/cluster").ok()?.json;
        let quorum = json!({ "need": 2, "have": 3, "missing": [] });
        (survey["quorum"] == quorum).then_some(())
    });

    // One of the new members loses its directory, and is taken in again.
    cluster.kill9(&fourth);
    cluster.wipe(&fourth);
    cluster.start_node(&fourth);
    assert_eq!(change(&cluster, &["acceptor3", "11", "12"], &["11"])["epoch"], 4);
    cluster.kill9(&fifth);
    assert_eq!(cluster.client(1).send("with the new directory").unwrap().status, 200);

    let values = cluster.agreed_values(&["learner1", "learner2"]);
    let expected =
        ["before", "with five", "with three of five", "with the new directory"].map(Value::from);
    assert_eq!(values, expected);
}

#[test]
fn an_acceptor_that_lost_its_directory_votes_again_by_itself() {
    let mut cluster = Cluster::start_healing();
    assert_eq!(cluster.client(1).send("before").unwrap().status, 200);
    cluster.kill9("acceptor1");
    cluster.wipe("acceptor1");
    cluster.start_node("acceptor1");
    cluster.poll("three acceptors vote", || {
        let members = cluster.node_caller("proposer1").get("/members").ok()?.json;
        (members["epoch"] == 2).then_some(())
    });
    // The second one can fail now: the first one votes in its place.
    cluster.kill9("acceptor2");
    assert_eq!(cluster.client(1).send("after").unwrap().status, 200);
    let values = cluster.agreed_values(&["learner1", "learner2"]);
    assert_eq!(values, ["before", "after"].map(Value::from));
}

#[test]
fn two_directories_of_an_acceptor_can_replace_each_other_in_turn() {
    let mut cluster = Cluster::start_healing();
    assert_eq!(cluster.client(1).send("before").unwrap().status, 200);
    let [mounted, hidden, swapped] =
        ["acceptor1", "hidden", "swapped"].map(|name| cluster.data_dir().join(name));
    fs::create_dir(&hidden).unwrap();
    for epoch in 2..=5 {
        cluster.kill9("acceptor1");
        for (from, to) in [(&mounted, &swapped), (&hidden, &mounted), (&swapped, &hidden)] {
            fs::rename(from, to).unwrap();
        }
        cluster.start_node("acceptor1");
        cluster.poll("the mounted directory is admitted", || {
            let members = cluster.node_caller("proposer1").get("/members").ok()?.json;
            (members["epoch"] == epoch).then_some(())
        });
        cluster.wait_healthy("acceptor1");
    }
    cluster.kill9("acceptor2");
    assert_eq!(cluster.client(1).send("after").unwrap().status, 200);
    let values = cluster.agreed_values(&["learner1", "learner2"]);
    assert_eq!(values, ["before", "after"].map(Value::from));
}

#[test]
fn an_acceptor_with_an_old_copy_of_its_directory_votes_again_by_itself() {
    let mut cluster = Cluster::start_healing();
    assert_eq!(cluster.client(1).send("before").unwrap().status, 200);
    cluster.wait_for_spares();
    cluster.kill9("acceptor1");
    let copy = cluster.data_dir().join("copy");
    copy_directory(&cluster.data_dir().join("acceptor1"), &copy);
    cluster.start_node("acceptor1");
    cluster.wait_healthy("acceptor1");
    // Nobody tells it later what it misses now.
    let leader = cluster.leader();
    cluster.poll("the leader reaches it", || {
        (cluster.view_logs(&leader)?["missing_acceptors"] == json!([])).then_some(())
    });
    assert_eq!(cluster.client(1).send("forgotten").unwrap().status, 200);
    cluster.wait_for_spares();
    cluster.kill9("acceptor1");
    cluster.wipe("acceptor1");
    fs::rename(&copy, cluster.data_dir().join("acceptor1")).unwrap();
    cluster.start_node("acceptor1");
    cluster.wait_logged("acceptor1", "its directory is an old copy");
    cluster.poll("three acceptors vote", || {
        let members = cluster.node_caller("proposer1").get("/members").ok()?.json;
        (members["epoch"] == 2).then_some(())
    });
    cluster.kill9("acceptor2");
    assert_eq!(cluster.client(1).send("after").unwrap().status, 200);
    let values = cluster.agreed_values(&["learner1", "learner2"]);
    assert_eq!(values, ["before", "forgotten", "after"].map(Value::from));
}

/// Writes `config` to the file of each of these proposers.
fn edit(cluster: &Cluster, config: &Config, proposers: &[&String]) {
    for name in proposers {
        write_config(config, &cluster.own_files[*name]);
    }
}

/// What a proposer says of an edit of its file that the cluster does not have yet.
fn pending(cluster: &Cluster, proposer: &str) -> Option<Value> {
    let mut members = cluster.node_caller(proposer).get("/members").ok()?.json;
    members["epoch"].as_u64()?;
    Some(members["file"].take())
}

#[test]
fn an_edit_that_reaches_the_proposers_one_by_one_ends_in_one_change() {
    let mut cluster = Cluster::prepare(|_| {});
    let proposers = cluster.names_of(Role::Proposer);
    for name in &proposers {
        let own: PathBuf = cluster.config_file().with_file_name(format!("{name}.yaml"));
        fs::copy(cluster.config_file(), &own).unwrap();
        cluster.own_files.insert(name.clone(), own);
    }
    cluster.start_all();
    cluster.wait_for_format();
    let load = Load::start(&cluster, "value", 2);
    load.wait_for(&cluster, 10);

    // Acceptor 4 takes the place of acceptor 1. All proposers but one see it.
    let old = cluster.config.named("acceptor1").unwrap().clone();
    let (api_port, monitor_port) = (cluster.free_port(), cluster.free_port());
    let new = NodeConfig {
        name: "acceptor4".to_owned(),
        id: NodeId::new(11).unwrap(),
        api_port,
        monitor_port,
        ..old
    };
    cluster.config.nodes.retain(|node| node.name != "acceptor1");
    cluster.config.nodes.push(new);
    write_config(&cluster.config, &cluster.config_file());
    cluster.start_node("acceptor4");
    cluster.poll("acceptor4 answers", || cluster.view_logs("acceptor4"));
    let leader = cluster.leader();
    let others: Vec<&String> = proposers.iter().filter(|name| **name != leader).collect();
    edit(&cluster, &cluster.config, &[&leader, others[0]]);
    let waits =
        json!({ "adds": ["acceptor4"], "removes": ["acceptor1"], "waits_for": [others[1]] });
    cluster.poll("the leader waits for the last proposer", || {
        (pending(&cluster, &leader)? == waits).then_some(())
    });

    // The leader starts again, and does not remember that its file was another one.
    assert!(cluster.terminate(&leader).success());
    cluster.start_node(&leader);
    cluster.wait_healthy(&leader);
    edit(&cluster, &cluster.config, &[others[1]]);
    for name in &proposers {
        cluster.poll(&format!("{name} has what its file asks for"), || {
            let members = cluster.node_caller(name).get("/members").ok()?.json;
            (members["epoch"].as_u64()? > 1 && members["file"].is_null()).then_some(())
        });
    }
    let members = cluster.node_caller(&leader).get("/members").unwrap().json;
    assert_eq!(members["acceptors"], json!(["acceptor2", "acceptor3", "acceptor4"]));
    assert_eq!(members["epoch"], 2, "{members}");

    cluster.kill9("acceptor1");
    cluster.kill9("acceptor2");
    load.wait_for(&cluster, 10);
    let books = load.finish();
    assert_eq!(books.others().len(), 0);
    let values = cluster.agreed_values(&["learner1", "learner2"]);
    assert_eq!(values.len(), books.0.len());
}

#[test]
fn a_proposer_that_has_just_restarted_is_pinned_if_the_command_succeeds() {
    let mut cluster = Cluster::ten();
    for name in ["proposer2", "proposer3"].repeat(3) {
        cluster.kill9(name);
        cluster.start_node(name);
        let lead = format!("members lead {name}");
        cluster.poll("the command succeeds", || (run(&cluster, &lead).0 == 0).then_some(()));
        let metrics = done(&cluster, &format!("get {name} /metrics"));
        assert!(metrics.contains("\npaxosd_leader_pinned 1\n"), "{name} is not pinned");
    }
}

#[test]
fn the_leader_moves_to_each_machine_and_no_write_fails() {
    let mut cluster = Cluster::machines_with(|config| config.api.admin_calls = true);
    let load = Load::start(&cluster, "value", 2);
    for number in [2, 3, 3, 1] {
        load.wait_for(&cluster, 10);
        let told = done(&cluster, &format!("members lead machine{number}"));
        assert_eq!(told, format!("leader: machine{number}\n"));
        assert_eq!(cluster.leader(), format!("proposer{number}"));
        assert!(run(&cluster, "status").1.contains("leader pinned"));
    }
    assert_eq!(done(&cluster, "members lead --unpin"), "leader: machine1\n");
    assert!(!run(&cluster, "status").1.contains("leader pinned"));
    load.wait_for(&cluster, 10);
    assert_eq!(load.finish().others().len(), 0);

    assert!(run(&cluster, "members lead acceptor2").1.contains("no proposer or machine"));
    cluster.kill9(&cluster.process_of("proposer2"));
    cluster.poll("the leader knows that proposer2 is gone", || {
        run(&cluster, "members lead proposer2").1.contains("no link to proposer2").then_some(())
    });
}
