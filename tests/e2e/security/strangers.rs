//! Without a key or certificates, only processes at listed addresses take part in the cluster.

use std::fs;
use std::path::Path;

use hyper::Method;
use paxosd::types::NodeId;
use serde_json::json;
use testkit::config::write_config;
use testkit::secured::{NODE_KEY, ask_for_tokens, share_node_key, without_tls};

use crate::Cluster;
use crate::disks::run;
use crate::machines::site::{Site, text};
use crate::support::{raw, released};

/// Returns whether acceptor1 accepts a link in the name of the proposer `id`.
fn gets_link(cluster: &Cluster, id: u8, more: &[&str]) -> bool {
    let name = format!("paxos-cluster: {}", cluster.config.cluster.name);
    let node = format!("paxos-node: {id}");
    let mut headers = vec![name.as_str(), node.as_str(), "upgrade: paxosd/1", "paxos-version: 1"];
    headers.extend(["host: x", "connection: upgrade, close"]);
    headers.extend(["paxos-role: proposer", "paxos-incarnation: 7"]);
    headers.extend(more);
    // The invalid frame at the end makes the node close a link that it has accepted.
    let request = format!("GET /peer HTTP/1.1\r\n{}\r\n\r\n\x01\0\0\0\x7f", headers.join("\r\n"));
    let response = raw::exchange(cluster.node("acceptor1").api_port, request.as_bytes());
    assert!(response.starts_with(b"HTTP/1.1 "));
    response.starts_with(b"HTTP/1.1 101 ")
}

/// Returns the status of a call that only nodes may make, in the name of the node `id`.
fn node_call_status(cluster: &Cluster, id: u8, more: &[&str]) -> u16 {
    let node = format!("paxos-node: {id}");
    let headers = [&[node.as_str(), "paxos-incarnation: 7"], more].concat();
    raw::call(cluster.node("learner1").api_port, "GET", "/peer/store", &headers, b"").status
}

/// Starts client11, which only its own file lists. Returns the text of that file.
fn start_client_with_own_file(cluster: &mut Cluster) -> String {
    let mut client = cluster.config.named("client2").unwrap().clone();
    client.name = "client11".to_owned();
    client.id = NodeId::new(11).unwrap();
    client.api_port = cluster.free_port();
    client.monitor_port = cluster.free_port();
    cluster.config.nodes.push(client);
    let file = cluster.data_dir().join("client11.yaml");
    write_config(&cluster.config, &file);
    cluster.own_files.insert("client11".to_owned(), file.clone());
    cluster.start_node("client11");
    fs::read_to_string(file).unwrap()
}

/// Waits until `name` has logged that its links from and to `peer` are up.
fn wait_for_links(cluster: &Cluster, name: &str, peer: &str) {
    let id = format!("node={} ", cluster.config.named(peer).unwrap().id.get());
    cluster.poll(&format!("{name} has links with {peer}"), || {
        let log = cluster.log(name);
        let is_up = |text: &&str| log.lines().any(|line| line.contains(text) && line.contains(&id));
        ["inbound link is up", "outbound link is up"].iter().all(is_up).then_some(())
    });
}

fn wait_until_it_writes(cluster: &Cluster, name: &str) {
    let writes = || cluster.node_caller(name).send("a").ok().filter(|it| it.status == 200);
    cluster.poll(&format!("{name} writes"), writes);
}

#[test]
fn a_stranger_makes_no_call_of_a_node() {
    without_tls("it has no credentials");
    let mut cluster = Cluster::ten();
    for id in [1, 20] {
        assert_eq!(node_call_status(&cluster, id, &[]), 403);
        assert_eq!(node_call_status(&cluster, id, &[&format!("paxos-proof: {id}.abc")]), 403);
    }
    // While a node is down, nobody else can use its id either.
    cluster.kill9("proposer1");
    assert!(!gets_link(&cluster, 1, &[]) && !gets_link(&cluster, 20, &[]));
    let learner = cluster.node_caller("learner1");
    assert_eq!(learner.get("/peer/store").unwrap().status, 403);
    let hint = json!({ "sender_id": 1, "leader": { "proposal_number": 120, "leader_id": 20 } });
    assert_eq!(learner.post("/gossip", &hint).unwrap().status, 403);
}

#[test]
fn a_node_takes_part_only_while_some_file_lists_it() {
    without_tls("it has no credentials");
    let mut cluster = Cluster::prepare(|_| {});
    let without = fs::read_to_string(cluster.config_file()).unwrap();
    let file = cluster.data_dir().join("learner2.yaml");
    let edit = |text: &str| {
        fs::write(file.with_extension("new"), text).unwrap();
        fs::rename(file.with_extension("new"), &file).unwrap();
    };
    edit(&without);
    cluster.own_files.insert("learner2".to_owned(), file.clone());
    cluster.start_all();
    let with = start_client_with_own_file(&mut cluster);
    cluster.wait_logged("client11", "no configuration lists");
    let known = cluster.node_caller("proposer1").get("/gossip/nodes").unwrap();
    assert_eq!(known.json["total"], 10);
    let is_reported = || run(&cluster, "why").1.contains("refuse calls from the id 11");
    cluster.poll("`why` names it", || is_reported().then_some(()));
    cluster.poll("a metric counts it", || {
        let metrics = cluster.monitor("proposer1").text("/metrics").ok()?;
        metrics.contains("paxosd_unlisted_nodes_refused 1").then_some(())
    });
    edit(&with);
    wait_until_it_writes(&cluster, "client11");
    wait_for_links(&cluster, "proposer1", "client11");
    edit(&without);
    cluster.wait_logged("proposer1", "are not accepted any more");
}

#[test]
fn members_that_the_file_no_longer_lists_still_vote_after_the_others_have_restarted() {
    without_tls("it has no credentials");
    let mut cluster = Cluster::ten();
    let is_deleted = |name: &String| ["acceptor2", "acceptor3"].contains(&name.as_str());
    let mut others = cluster.names();
    others.retain(|name| !is_deleted(name));
    for name in &others {
        cluster.terminate(name);
    }
    cluster.config.nodes.retain(|node| !is_deleted(&node.name));
    write_config(&cluster.config, &cluster.config_file());
    for name in &others {
        cluster.start_node(name);
    }
    wait_until_it_writes(&cluster, "client1");
}

#[test]
fn a_stranger_cannot_tell_a_lone_machine_that_it_is_a_second_cluster() {
    without_tls("it has no credentials");
    let cluster = Cluster::machines_with(|config| config.nodes.truncate(4));
    let claim = json!({ "epoch": null, "is_restored": true });
    let json_type = ["content-type: application/json"];
    for (node, path) in [("proposer1", "/members/epoch"), ("learner1", "/peer/takeover")] {
        let (port, path) = cluster.entrance(node, path);
        let response = raw::call(port, "POST", &path, &json_type, claim.to_string().as_bytes());
        assert_eq!(response.status, 200, "{path}: {}", response.body);
    }
    assert_eq!(cluster.client(1).send("a").unwrap().status, 200);
}

#[test]
fn a_client_node_that_is_deleted_from_the_file_serves_until_it_stops() {
    without_tls("it has no credentials");
    let mut cluster = Cluster::ten();
    let client = cluster.node_caller("client1");
    let deleted = cluster.node_caller("client2");
    for name in ["proposer1", "proposer2", "proposer3", "learner1"] {
        wait_for_links(&cluster, name, "learner2");
        wait_for_links(&cluster, name, "client2");
    }
    cluster.config.nodes.retain(|node| !["client2", "learner2"].contains(&node.name.as_str()));
    write_config(&cluster.config, &cluster.config_file());
    // The learner was deleted in the same edit, so its end shows that the proofs were checked.
    for name in ["proposer1", "proposer2", "proposer3", "learner1"] {
        cluster.wait_logged(name, "are not accepted any more");
    }
    assert_eq!([client, deleted].map(|it| it.send("a").unwrap().status), [200; 2]);
}

#[test]
fn another_node_calls_back_if_the_called_node_cannot() {
    without_tls("it has no credentials");
    let mut cluster = Cluster::prepare(|_| {});
    let mut wrong = cluster.config.clone();
    let client = wrong.nodes.iter_mut().find(|node| node.name == "client2").unwrap();
    client.api_port = cluster.free_port();
    let file = cluster.data_dir().join("acceptor1.yaml");
    write_config(&wrong, &file);
    cluster.own_files.insert("acceptor1".to_owned(), file);
    cluster.start_all();
    cluster.poll("acceptor1 accepts a link of client2", || {
        let is_up = |line: &str| line.contains("inbound link is up") && line.contains("client2");
        cluster.log("acceptor1").lines().any(is_up).then_some(())
    });
}

#[test]
fn links_without_the_key_end_when_tokens_are_switched_on() {
    without_tls("it begins without tokens");
    let mut cluster = Cluster::prepare(|_| {});
    let file = cluster.data_dir().join("learner2.yaml");
    write_config(&cluster.config, &file);
    cluster.own_files.insert("learner2".to_owned(), file);
    cluster.start_all();
    let mut others = cluster.names();
    others.retain(|name| name != "learner2");
    for name in &others {
        wait_for_links(&cluster, name, "learner2");
    }
    ask_for_tokens(&mut cluster.config);
    write_config(&cluster.config, &cluster.config_file());
    for name in &others {
        cluster.poll(&format!("{name} sends nothing to learner2"), || {
            let log = cluster.log(name);
            let mut lines = log.lines().filter(|line| line.contains("learner2"));
            lines.any(|line| line.contains("no longer shows that it is a node")).then_some(())
        });
    }
    wait_until_it_writes(&cluster, "client1");
    // After a restart, the others have forgotten that its links have failed.
    for name in &others {
        cluster.kill9(name);
        cluster.start_node(name);
    }
    wait_until_it_writes(&cluster, "client1");
    for name in &others {
        cluster.poll(&format!("{name} has a link to learner1 again"), || {
            let log = cluster.log(name);
            let count = |peer| {
                let links = log.lines().filter(|line| line.contains("outbound link is up"));
                links.filter(|line| line.contains(peer)).count()
            };
            assert_eq!(count("learner2"), 1, "{log}");
            (name == "learner1" || count("learner1") > 1).then_some(())
        });
    }
    let values = cluster.node_caller("learner2").get("/get-values?consistency=stale").unwrap();
    assert_eq!(values.json["values"], json!([]));
}

#[test]
fn the_node_key_admits_a_node_and_a_change_of_the_members() {
    without_tls("it has no tokens");
    let cluster = Cluster::ten_with(share_node_key);
    cluster.wait_for_format();
    let key = format!("Bearer {NODE_KEY}");
    assert!(gets_link(&cluster, 20, &[&format!("authorization: {key}")]));
    let leader = cluster.node_caller(&cluster.leader());
    let change = json!({ "acceptors": ["acceptor1", "acceptor2"] });
    assert_eq!(leader.post("/members", &change).unwrap().status, 403);
    let headers = [("authorization", key.as_str())];
    let changed = leader.call(Method::POST, "/members", &headers, &change.to_string()).unwrap();
    assert_eq!(changed.status, 200, "{}", changed.json);
}

#[test]
fn without_a_key_only_a_command_that_reads_a_data_directory_changes_the_members() {
    without_tls("it has no credentials");
    let cluster = Cluster::ten();
    cluster.wait_for_format();
    let leader = cluster.node_caller(&cluster.leader());
    assert_eq!(leader.post("/members/apply", &json!({})).unwrap().status, 403);
    let (proof, hidden) =
        (cluster.config.data_dir.join("member.proof"), cluster.data_dir().join("x"));
    fs::rename(&proof, &hidden).unwrap();
    let (_, refusal) = run(&cluster, "members remove acceptor3");
    assert!(refusal.contains("of a running node"), "{refusal}");
    fs::rename(&hidden, &proof).unwrap();
    let (_, members) = run(&cluster, "members remove acceptor3");
    assert!(members.contains("that vote: acceptor1, acceptor2\n"), "{members}");
}

#[test]
fn each_new_machine_has_a_proof_for_commands_until_it_is_removed() {
    let mut site = Site::new();
    let ports = format!("port: {}, peer_port: {}", site.port, site.peer_port);
    let line = |it: u8| format!("- {{name: m{it}, host: 127.0.0.1{it}, number: {it}, {ports}}}\n");
    let file = format!("data_dir: data\nmachines:\n{}", [1, 2, 3].map(line).concat());
    for name in ["m1", "m2", "m3"] {
        fs::create_dir(site.path(name)).unwrap();
        fs::write(site.path(name).join("cluster.yaml"), &file).unwrap();
        site.launch(Path::new(env!("CARGO_BIN_EXE_paxosd")), name, &site.path(name));
    }
    let succeeds =
        |name: &str, line: &str| site.run_after(&format!("cd {name}"), line).status.success();
    for name in ["m1", "m2", "m3"] {
        site.wait("a command moves the leader", || succeeds(name, "members lead m1"));
    }
    site.wait("all have the newest format", || {
        text(&site.run_after("cd m1", "get proposer1 /health")).contains(r#""format_version":12"#)
    });
    assert!(succeeds("m1", "members remove m3"));
    site.wait("its directory grants nothing", || !succeeds("m3", "members lead m1"));
    assert!(succeeds("m2", "members lead m1"));
}

#[test]
fn why_names_the_key_that_a_removed_host_has_until_it_is_replaced() {
    without_tls("it has no certificates");
    let mut cluster = Cluster::ten_with(|config| {
        share_node_key(config);
        config.nodes.last_mut().unwrap().host = "localhost".to_owned();
    });
    cluster.terminate("client2");
    cluster.config.nodes.pop();
    write_config(&cluster.config, &cluster.config_file());
    let wait_until_reported = |cluster: &Cluster, wanted: bool| {
        let is_reported = || run(cluster, "why").1.contains("on localhost were removed");
        cluster.poll("`why` follows the key", || (is_reported() == wanted).then_some(()));
    };
    wait_until_reported(&cluster, true);
    let stored = cluster.config.data_dir.join("learner1.addresses");
    cluster.poll("it is stored", || fs::read_to_string(&stored).ok()?.find("node_key"));
    cluster.kill9_all();
    cluster.start_all();
    wait_until_reported(&cluster, true);
    fs::write(&cluster.config.api.node_key_file, "n".repeat(32)).unwrap();
    wait_until_reported(&cluster, false);
}

#[test]
#[ignore = "needs the last release: tests/support/released.sh"]
fn a_cluster_without_a_key_closes_as_it_is_upgraded() {
    without_tls("it has no credentials");
    let names = Cluster::prepare(|_| {}).names();
    let old: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut cluster = released::beside_last_release(&old);
    cluster.start_all();
    assert!(gets_link(&cluster, 20, &[]));
    for name in names.iter().rev() {
        cluster.terminate(name);
        cluster.programs.remove(name);
        cluster.start_node(name);
        cluster.wait_serving();
        wait_until_it_writes(&cluster, "client1");
    }
    let is_closed = |cluster: &Cluster| {
        ([1, 2, 3, 20].map(|id| node_call_status(cluster, id, &[])) == [403; 4]).then_some(())
    };
    cluster.poll("strangers are refused", || is_closed(&cluster));
    cluster.kill9_all();
    cluster.start_all();
    assert!(is_closed(&cluster).is_some());
}
