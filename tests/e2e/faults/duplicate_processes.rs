//! Two processes with the same names: a machine was replaced, and the old one runs again.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use paxosd::config::Config;
use paxosd::types::Role;
use serde_json::Value;
use testkit::config::text_of;
use testkit::http::Http;
use testkit::secured::{share_node_key, without_tls};

use crate::Cluster;

/// The process of each machine.
const FIRST: &str = "proposer1,acceptor1,learner1,client1";
const SECOND: &str = "proposer2,acceptor2,learner2,client2";
const THIRD: &str = "proposer3,acceptor3,learner3,client3";

/// The name of the old third machine among the running processes.
const OLD: &str = "old";

/// Its address. Its replacement is at 127.0.0.1, like all others.
const OLD_HOST: &str = "127.0.0.3";

/// Three healthy machines, of which the third was replaced. The old one runs again.
pub(crate) fn with_old_machine() -> Cluster {
    let mut cluster = before_the_replacement(|_| {});
    cluster.kill9(OLD);
    move_third(&mut cluster);
    start_new(&mut cluster);
    wait_found(&cluster, &[]);
    start_old(&mut cluster);
    cluster
}

#[test]
fn a_replaced_machine_that_boots_again_is_ignored_and_named() {
    let mut cluster = with_old_machine();
    wait_named(&cluster);
    wait_found(&cluster, &["twin"]);
    let why = Command::new(env!("CARGO_BIN_EXE_paxosd"))
        .args(["why", "--config"])
        .arg(cluster.config_file())
        .output()
        .unwrap();
    let said = String::from_utf8(why.stdout).unwrap();
    assert!(why.status.code() == Some(1) && said.contains("second process at 127.0.0.3"), "{said}");
    assert!(said.contains("(its calls come from 127.0.0.1)"), "{said}");
    assert_undisturbed(&cluster, FIRST);
    assert!(!cluster.log(THIRD).contains("another process uses the id of this node"));
    cluster.poll("the metric counts them", || {
        cluster.client(1).text("/metrics").ok()?.contains("\npaxosd_twins 4\n").then_some(())
    });

    // The old one does not take over while the new one restarts.
    cluster.kill9(THIRD);
    cluster.wait_logged(THIRD, "another process has replaced this one as client3");
    start_new(&mut cluster);
    wait_named(&cluster);
    cluster.kill9(OLD);
    wait_found(&cluster, &[]);
}

#[test]
fn an_old_machine_is_not_readmitted_while_its_replacement_is_down() {
    let mut cluster = with_old_machine();
    wait_named(&cluster);
    let epoch_of = |cluster: &Cluster| cluster.view_logs("proposer1").unwrap()["epoch"].clone();
    let epoch = epoch_of(&cluster);
    assert!(epoch.is_string());

    // The old machine starts anew, so nobody remembers it as a duplicate.
    cluster.kill9(THIRD);
    cluster.kill9(OLD);
    start_old(&mut cluster);
    let wait = Duration::from_millis(4 * cluster.config.acceptor.replace_after_ms);
    std::thread::sleep(wait);
    start_new(&mut cluster);

    wait_named(&cluster);
    wait_found(&cluster, &["twin"]);
    assert_eq!(epoch_of(&cluster), epoch);
}

#[test]
fn the_replacement_wins_if_the_old_machine_was_there_first() {
    // With the key, the old machine gets links although its address is no longer listed.
    let mut cluster = before_the_replacement(share_node_key);
    // The links to the old machine are up, and stay when the address changes.
    move_third(&mut cluster);
    start_new(&mut cluster);
    wait_named(&cluster);
    assert_undisturbed(&cluster, FIRST);

    cluster.kill9(THIRD);
    cluster.kill9(OLD);
    let before = cluster.log(FIRST).len();
    start_old(&mut cluster);
    cluster.poll("the old machine has a link", || {
        let is_up = |line: &str| line.contains("inbound link is up") && line.contains("client3");
        cluster.log(FIRST)[before..].lines().any(is_up).then_some(())
    });
    start_new(&mut cluster);
    wait_named(&cluster);
    assert_undisturbed(&cluster, FIRST);
}

#[test]
fn the_calls_of_the_old_machine_are_refused() {
    without_tls("the caller of the old machine has no certificates");
    let mut cluster = before_the_replacement(|_| {});
    move_third(&mut cluster);
    start_new(&mut cluster);
    wait_named(&cluster);
    let http = Http::default();
    let old = http.at(OLD_HOST, cluster.node("client3").api_port);
    // Its gossip is refused, and so are its other calls, which name its process.
    cluster.poll("the old machine hears nothing of the first", || {
        let id = cluster.node("client1").id.to_string();
        (old.get("/gossip/nodes").ok()?.json["nodes"][&id]["state"] == "dead").then_some(())
    });
    assert_eq!(old.get("/read?timeout_ms=500").unwrap().status / 100, 5);
    // Whoever asks the old machine learns about the twins too.
    cluster.poll("the old machine names itself", || {
        old.get("/cluster?fresh=true")
            .ok()?
            .json
            .to_string()
            .contains("second process")
            .then_some(())
    });
}

#[test]
fn a_node_that_no_file_lists_moves_once_its_old_process_has_ended() {
    let mut cluster = Cluster::ten();
    let name = cluster.join(11, Role::Client, "client1");
    cluster.wait_healthy(&name);
    cluster.poll("all nodes have a link to it", || {
        let is_up = |line: &str| line.contains("outbound link is up") && line.contains("node=11 ");
        let is_linked = |node: &String| {
            let is_own = |it: &&str| !it.contains(" node{") || it.contains(&format!("={node}}}"));
            cluster.log(node).lines().filter(is_own).any(is_up)
        };
        cluster.names().iter().all(is_linked).then_some(())
    });
    let old = cluster.running.remove(&name).unwrap();
    cluster.running.insert(OLD.to_owned(), old);
    cluster.join(11, Role::Client, "client1");
    wait_found(&cluster, &["twin"]);
    cluster.kill9(OLD);
    cluster.poll("the new process writes", || {
        cluster.node_caller(&name).send("a").ok().filter(|answer| answer.status == 200)
    });
    wait_found(&cluster, &[]);
}

/// Three machines that serve, with the third at [`OLD_HOST`].
fn before_the_replacement(change: fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::prepare_from("config/three.yaml", |config| {
        config.acceptor.replace_after_ms = 500;
        config.acceptor.replace_on_root_disk = true;
        set_third_host(config, OLD_HOST);
        change(config);
    });
    write(&cluster, &cluster.config, "cluster.yaml");
    write(&cluster, &cluster.config, "old.yaml");
    cluster.start_node(FIRST);
    cluster.start_node(SECOND);
    start_old(&mut cluster);
    wait_found(&cluster, &[]);
    cluster.wait_for_format();
    cluster
}

/// Gives the third machine its new address and new directories, and lets the others know.
fn move_third(cluster: &mut Cluster) {
    set_third_host(&mut cluster.config, "127.0.0.1");
    write(cluster, &cluster.config, "cluster.yaml");
    let mut new = cluster.config.clone();
    new.data_dir.push("new");
    write(cluster, &new, "new.yaml");
    for machine in [FIRST, SECOND] {
        cluster.poll("the four nodes know the new address", || {
            (cluster.log(machine).matches("client3.host: 127.0.0.3 -> ").count() >= 4).then_some(())
        });
    }
}

fn set_third_host(config: &mut Config, host: &str) {
    for node in config.nodes.iter_mut().filter(|node| node.name.ends_with('3')) {
        host.clone_into(&mut node.host);
    }
}

fn write(cluster: &Cluster, config: &Config, file: &str) {
    fs::write(cluster.data_dir().join(file), text_of(config)).unwrap();
}

/// Starts the old machine. It shares its log with the new one.
fn start_old(cluster: &mut Cluster) {
    let new = cluster.running.remove(THIRD);
    cluster.own_files.insert(THIRD.to_owned(), cluster.data_dir().join("old.yaml"));
    cluster.start_node(THIRD);
    let old = cluster.running.remove(THIRD).unwrap();
    cluster.running.insert(OLD.to_owned(), old);
    cluster.running.extend(new.map(|new| (THIRD.to_owned(), new)));
}

fn start_new(cluster: &mut Cluster) {
    cluster.own_files.insert(THIRD.to_owned(), cluster.data_dir().join("new.yaml"));
    cluster.start_node(THIRD);
}

/// The findings of the first machine. The new machine's file differs in its `data_dir`.
fn findings(cluster: &Cluster) -> Option<Vec<Value>> {
    let mut findings =
        cluster.client(1).get("/cluster?fresh=true").ok()?.json["findings"].as_array()?.clone();
    findings.retain(|finding| finding["kind"] != "config_differs");
    Some(findings)
}

fn wait_found(cluster: &Cluster, kinds: &[&str]) {
    cluster.poll(&format!("the findings are {kinds:?}"), || {
        findings(cluster)?.iter().map(|finding| &finding["kind"]).eq(kinds).then_some(())
    });
}

/// Waits until a finding names the old machine with all its nodes.
fn wait_named(cluster: &Cluster) {
    let names_it = |finding: &Value| {
        finding["kind"] == "twin"
            && finding["nodes"].as_array().unwrap().len() == 4
            && finding["text"].as_str().unwrap().starts_with("A second process at 127.0.0.3")
    };
    cluster
        .poll("the old machine is named", || findings(cluster)?.iter().any(names_it).then_some(()));
}

/// Waits until the new machine has written for two seconds, in which `machine` has neither lost a
/// link to a newer one, nor heard of a restart. In a fight both happen many times a second.
fn assert_undisturbed(cluster: &Cluster, machine: &str) {
    let troubles = || {
        let log = cluster.log(machine);
        log.matches("a newer link").count() + log.matches("has restarted").count()
    };
    let (mut before, mut since) = (troubles(), Instant::now());
    cluster.poll("the new machine writes undisturbed", || {
        let has_written = cluster.client(3).send("a").is_ok_and(|answer| answer.status == 200);
        if !has_written || troubles() > before {
            (before, since) = (troubles(), Instant::now());
        }
        (since.elapsed().as_secs() >= 2).then_some(())
    });
}
