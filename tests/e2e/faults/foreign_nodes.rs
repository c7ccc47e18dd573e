//! Addresses at which a node of another cluster answers.

use std::process::{Command, Output};

use paxosd::config::Config;
use paxosd::types::Role;
use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::config::write_config;
use testkit::layout::apart;

use crate::Cluster;

const LEARNERS: [&str; 2] = ["learner1", "learner2"];

/// Writes a file that lists the nodes of `cluster`, at their addresses, as those of `orders`.
fn orders(cluster: &Cluster) -> String {
    let mut config = cluster.config.clone();
    "orders".clone_into(&mut config.cluster.name);
    let file = cluster.data_dir().join("orders.yaml");
    write_config(&config, &file);
    file.to_str().unwrap().to_owned()
}

fn paxosd(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.args(arguments).env_remove("PAXOSD_CONFIG").output().unwrap()
}

#[test]
fn a_client_passes_on_nothing_of_another_cluster() {
    let mut cluster = Cluster::ten();
    let written = cluster.client(2).send("not for orders").unwrap();
    assert_eq!(written.status, 200, "{}", written.json);
    let file = orders(&cluster);
    cluster.kill9("client2");
    cluster.own_files.insert("client2".to_owned(), file.into());
    cluster.start_node("client2");
    cluster.wait_healthy("client2");
    for path in ["/read", "/read?limit=3", "/read?limit=3&consistency=stale"] {
        let read = cluster.client(2).get(path).unwrap();
        assert_eq!(read.status, 503, "{path}: {}", read.json);
        for learner in LEARNERS {
            let port = cluster.node(learner).api_port;
            let name = &cluster.config.cluster.name;
            let why =
                format!("{learner} at 127.0.0.1:{port} belongs to cluster `{name}`, not `orders`");
            assert!(read.json["detail"].as_str().unwrap().contains(&why), "{}", read.json);
        }
    }
    // What became of a request, and what this client had written before its start.
    let id = written.json["request_id"].as_str().unwrap();
    let request = cluster.client(2).get(&format!("/requests/{id}")).unwrap();
    assert_eq!(request.json["state"], "unknown", "{}", request.json);
    let responses = cluster.client(2).get("/get-responses").unwrap();
    assert_eq!(responses.json["responses"], json!([]));
    // The nodes that it called are none of its cluster's, and it is none of theirs.
    let nodes = cluster.client(2).get("/gossip/nodes").unwrap().json.to_string();
    assert!(!nodes.contains("delivered_index"), "{nodes}");
}

#[test]
fn the_verbs_write_and_count_nothing_in_another_cluster() {
    let cluster = Cluster::ten();
    let file = orders(&cluster);
    let name = &cluster.config.cluster.name;
    let other = format!("belongs to cluster `{name}`, not `orders`");

    // On a busy machine a node may say nothing in time.
    cluster.poll("every node is shown as one of another cluster", || {
        let status = paxosd(&["status", "--config", &file, "--output", "json"]);
        assert_eq!(status.status.code(), Some(3));
        let document: Value = serde_json::from_slice(&status.stdout).unwrap();
        assert_eq!(document["leader"], Value::Null, "{document}");
        assert_eq!(document["quorum"]["have"], 0, "{document}");
        let mut nodes = document["nodes"].as_array().unwrap().iter();
        assert!(nodes.clone().all(|node| node["healthy"] == false), "{document}");
        let is_told = |node: &Value| {
            let reason = node["reason"].as_str().unwrap_or_default();
            node["state"] == "other cluster" && reason.contains(&other)
        };
        nodes.all(is_told).then_some(())
    });
    let table = paxosd(&["status", "--config", &file]);
    let table = String::from_utf8(table.stdout).unwrap();
    assert!(table.contains(&other) && table.contains("Correct the addresses"), "{table}");

    for verb in [
        &["send", "a stray value"][..],
        &["send", "a stray value", "--node", "proposer1"],
        &["read"],
        &["get", "learner1", "/get-values"],
    ] {
        let output = paxosd(&[verb, &["--config", &file]].concat());
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(4), "{verb:?}: {complaint}");
        assert!(complaint.contains(&other) && output.stdout.is_empty(), "{verb:?}: {complaint}");
    }
    let logs = paxosd(&["logs", "--config", &file]);
    assert!(String::from_utf8_lossy(&logs.stderr).contains(&other));
    let load =
        ["bench", "write", "--append-to-list", "--requests=3", "--clients=1", "--config", &file];
    assert_eq!(paxosd(&load).status.code(), Some(3));
    assert!(cluster.values("learner1").is_empty());
}

/// Those nodes of `cluster` whose names end with `number`, and `more`.
fn part(cluster: &Cluster, number: char, more: &[&str]) -> Config {
    let mut config = cluster.config.clone();
    config.nodes.retain(|node| node.name.ends_with(number) || more.contains(&node.name.as_str()));
    config
}

#[test]
fn two_clusters_of_one_name_are_kept_apart() {
    let mut cluster = Cluster::prepare(|_| {});
    for number in ['1', '2'] {
        let file = cluster.data_dir().join(format!("cluster{number}.yaml"));
        let config = part(&cluster, number, &[]);
        write_config(&config, &file);
        for node in config.nodes {
            cluster.own_files.insert(node.name.clone(), file.clone());
            cluster.start_node(&node.name);
        }
    }
    for number in [1, 2] {
        cluster.poll(&format!("cluster {number} writes"), || {
            let sent = cluster.client(number).send_as("first", &format!("of cluster {number}"));
            (sent.ok()?.status == 200).then_some(())
        });
    }
    // By now the address of a learner of the second cluster belongs to the first one's.
    let file = cluster.own_files["client2"].clone();
    write_config(&part(&cluster, '2', &["learner1"]), &file);
    cluster.signal("client2", Signal::HUP);
    cluster.poll("client2 has met the other cluster", || {
        let events = cluster.view_logs("client2")?["events"].to_string();
        events.contains("other-cluster").then_some(())
    });
    for path in ["/read", "/read?limit=3", "/read?limit=3&consistency=stale"] {
        for _ in 0..3 {
            let answer = cluster.client(2).get(path).unwrap();
            assert_eq!(answer.status, 200, "{}", answer.json);
            assert_eq!(answer.json["values"], json!(["of cluster 2"]), "{path}");
        }
    }
    cluster.poll("the stranger is told from the others", || {
        let status = paxosd(&["status", "--config", file.to_str().unwrap(), "--output", "json"]);
        let document: Value = serde_json::from_slice(&status.stdout).unwrap();
        let learner1 = document["nodes"].as_array().unwrap().iter().find(|it| it["id"] == 7)?;
        let is_told = learner1["state"] == "other cluster";
        (is_told && document["leader"]["name"] == "proposer2").then_some(())
    });

    // And a leader of the first cluster takes this client for its own.
    let other = cluster.own_files["proposer1"].clone();
    write_config(&part(&cluster, '1', &["client2"]), &other);
    cluster.signal("proposer1", Signal::HUP);
    cluster.poll("proposer1 has a link to client2", || {
        let log = cluster.log("client2");
        log.lines().any(|it| it.contains("inbound link is up node=1 ")).then_some(())
    });
    let mut values = vec![json!("of cluster 2")];
    for number in 0..20 {
        let value = format!("{number} of cluster 2");
        let sent = cluster.client(2).send(&value).unwrap();
        assert_eq!(sent.status, 200, "{}", sent.json);
        values.push(json!(value));
        let answer = cluster.client(2).get("/read").unwrap();
        assert_eq!(answer.json["values"], json!(values), "{}", answer.json);
    }

    cluster.kill9("learner2");
    for path in ["/read", "/read?limit=3"] {
        let answer = cluster.client(2).get(path).unwrap();
        assert_eq!(answer.status, 503, "{}", answer.json);
        let why = "belongs to another cluster that is also called";
        assert!(answer.json["detail"].as_str().unwrap().contains(why), "{}", answer.json);
    }
}

#[test]
fn a_client_that_no_file_lists_goes_on_when_its_cluster_is_formed_again() {
    apart("it pauses single nodes");
    let mut cluster = Cluster::ten();
    let joined = cluster.join(11, Role::Client, "proposer1");
    cluster.poll("it writes", || {
        let sent = cluster.node_caller(&joined).send("before").ok()?;
        (sent.status == 200).then_some(())
    });
    // They say nothing while the others have no epoch yet, and would take them for theirs.
    cluster.pause(&joined);
    cluster.pause("proposer3");
    let others: Vec<String> = cluster.names().into_iter().filter(|it| it != "proposer3").collect();
    for name in &others {
        cluster.kill9(name);
    }
    for name in &others {
        if matches!(cluster.node(name).role, Role::Acceptor | Role::Learner) {
            cluster.wipe(name);
        }
        cluster.start_node(name);
    }
    for name in &others {
        cluster.wait_healthy(name);
    }
    cluster.resume(&joined);
    cluster.resume("proposer3");
    cluster.wait_logged("proposer3", "restart this proposer");
    cluster.poll("it writes again", || {
        let sent = cluster.node_caller(&joined).send_as("again", "after").ok()?;
        (sent.status == 200).then_some(())
    });
    cluster.poll("it reads what is new", || {
        let read = cluster.node_caller(&joined).get("/read").ok()?;
        (read.json["values"] == json!(["after"])).then_some(())
    });
}
