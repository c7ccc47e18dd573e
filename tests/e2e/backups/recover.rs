//! A cluster that has lost most of its acceptors begins again with what is left.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use paxosd::types::Role;
use serde_json::json;
use testkit::config::write_config;
use testkit::layout::apart;

use crate::Cluster;
use crate::backups::backup_files::{done, paxosd};

/// What a command that failed has said.
fn refused(output: &Output) -> String {
    assert!(!output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    String::from_utf8(output.stderr.clone()).unwrap()
}

#[test]
fn a_new_cluster_gets_everything_that_a_learner_had() {
    apart("it needs the process of one node");
    let mut cluster = Cluster::ten();
    let first = cluster.client(1).send_as("order-1", "first").unwrap();
    assert_eq!((first.status, &first.json["index"]), (200, &json!(1)));
    let values: Vec<_> = (0..300).map(|it| json!({ "order": it })).collect();
    assert_eq!(cluster.client(2).post("/send", &json!({ "values": values })).unwrap().status, 200);
    let values = cluster.values("learner1");
    for lost in ["acceptor1", "acceptor2"] {
        cluster.kill9(lost);
        cluster.wipe(lost);
    }
    let recover = |cluster: &Cluster, dir: &Path, args: &[&str]| {
        let args = [&["--name", "learner1"], args].concat();
        paxosd(cluster, "recover", dir, &args)
    };

    // Nothing happens while a node runs, or the new cluster has the name of the old one.
    let data = cluster.data_dir().to_owned();
    let why = refused(&recover(&cluster, &data, &["--yes"]));
    assert!(why.contains("another paxosd uses") && why.contains("stop this node first"), "{why}");
    for name in cluster.running.keys().cloned().collect::<Vec<_>>() {
        cluster.terminate(&name);
    }
    let old = data.join("old");
    fs::create_dir(&old).unwrap();
    for name in ["acceptor3", "learner1", "learner2"] {
        fs::rename(data.join(name), old.join(name)).unwrap();
    }
    let why = refused(&recover(&cluster, &old, &["--yes"]));
    assert!(why.contains("change `cluster.name`"), "{why}");
    cluster.config.cluster.name += "-2";
    write_config(&cluster.config, &cluster.config_file());

    // It says what there is, and asks.
    let asked = recover(&cluster, &old, &[]);
    let said = String::from_utf8_lossy(&asked.stdout);
    for line in [
        "learner1 with the values up to index 301",
        "1 of 3 acceptors",
        "Missing acceptors:\n  acceptor1 (id ",
        "\n  acceptor2 (id ",
        "If a majority of the old acceptors still runs or can come back, answer no.",
        "gets all values from index 1 to 301",
        "Newer values are lost, even if they were confirmed",
        "New values get far higher indices",
    ] {
        assert!(said.contains(line), "{line}: {said}");
    }
    assert!(refused(&asked).contains("add --yes"));
    let asked = recover(&cluster, &old, &["--skip-to", "5000"]);
    let said = String::from_utf8_lossy(&asked.stdout);
    assert!(said.contains("The next value gets index 5000"), "{said}");
    let behind = recover(&cluster, &old, &["--skip-to", "301", "--yes"]);
    assert!(refused(&behind).contains("a learner has a value at index 301"));
    assert!(!data.join("learner1").exists(), "nothing was changed");
    let said = done(&recover(&cluster, &old, &["--yes"]));
    assert!(said.contains("learner1 has everything now"), "{said}");

    // A node that still has its old directory does not start.
    fs::rename(old.join("learner2"), data.join("learner2")).unwrap();
    cluster.start_node("learner2");
    assert!(!cluster.wait_ended("learner2").success());
    assert!(cluster.log("learner2").contains("belongs to learner"), "{}", cluster.log("learner2"));
    cluster.wipe("learner2");

    cluster.start_all();
    let next = cluster.client(1).send("after the loss").unwrap();
    assert!(next.json["index"].as_u64() > Some(1 << 40), "{}", next.json);
    let again = cluster.client(2).send_as("order-1", "first").unwrap();
    assert_eq!((again.status, &again.json["index"]), (200, &json!(1)));
    for learner in cluster.names_of(Role::Learner) {
        let old = cluster.node_caller(&learner).get("/get-values?from=1&limit=301").unwrap();
        assert_eq!(old.json["values"].as_array(), Some(&values), "{learner}");
    }
}

#[test]
fn a_value_that_only_an_acceptor_has_gets_a_new_index() {
    apart("it needs the process of one node");
    let mut cluster = Cluster::ten();
    let delivered = cluster.client(1).send("delivered").unwrap();
    assert_eq!(delivered.status, 200);
    let slot = delivered.json["slot"].as_u64().unwrap();
    // A learner that stops does not wait for its disk.
    cluster.poll("learner1 has stored the value", || {
        cluster.number("learner1", "stored_slot").filter(|stored| *stored >= slot)
    });
    assert_eq!(cluster.agreed_values(&["learner1", "learner2"]), [json!("delivered")]);
    for learner in cluster.names_of(Role::Learner) {
        cluster.terminate(&learner);
    }
    let answer = cluster.client(1).send("accepted");
    assert!(!answer.is_ok_and(|it| it.status == 200), "no learner can deliver it");
    for name in cluster.running.keys().cloned().collect::<Vec<_>>() {
        cluster.terminate(&name);
    }
    let (data, dir) = (cluster.data_dir().to_owned(), tempfile::tempdir().unwrap());
    let old = |name: &str| dir.path().join(name).to_string_lossy().into_owned();
    let acceptors = cluster.names_of(Role::Acceptor);
    for name in cluster.names_of(Role::Learner).iter().chain(&acceptors) {
        let moved = Command::new("mv").arg(data.join(name)).arg(old(name)).status().unwrap();
        assert!(moved.success());
    }
    cluster.config.cluster.name += "-2";
    write_config(&cluster.config, &cluster.config_file());

    // A majority of the acceptors has it, so each of two is enough.
    let learner = dir.path().join("learner1");
    let recover = |acceptor: &str, args: &[&str]| {
        let args = [&["--name", "learner1", acceptor], args].concat();
        paxosd(&cluster, "recover", &learner, &args)
    };
    let warns = |acceptor: &String| {
        let said = String::from_utf8(recover(&old(acceptor), &["--keep-indices"]).stdout).unwrap();
        said.contains("only acceptors have, as index 2 to 2")
            && said.contains("Callers may have seen other values at these indices.")
    };
    let acceptor = acceptors.iter().find(|it| warns(it)).expect("an acceptor has the value");
    let by_default = String::from_utf8(recover(&old(acceptor), &[]).stdout).unwrap();
    let (_, rest) = by_default.split_once("only acceptors have, as index ").expect(&by_default);
    assert!(rest.split(' ').next().unwrap().parse::<u64>().unwrap() > 1_000_000_000, "{rest}");
    let said = done(&recover(&old(acceptor), &["--skip-to", "5000", "--yes"]));
    assert!(said.contains("only acceptors have, as index 5000 to 5000"), "{said}");

    cluster.start_all();
    let next = cluster.client(1).send("after the loss").unwrap();
    assert_eq!((next.status, &next.json["index"]), (200, &json!(5001)));
    for learner in cluster.names_of(Role::Learner) {
        let caller = cluster.node_caller(&learner);
        for (from, values) in
            [(1, json!(["delivered"])), (5000, json!(["accepted", "after the loss"]))]
        {
            let found = caller.get(&format!("/get-values?from={from}")).unwrap();
            assert_eq!(found.json["values"], values, "{learner}: {}", found.json);
        }
    }
}
