//! A node that cannot use its file starts from the copy that the Kubernetes controller keeps.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use paxosd::config::{Config, Env, TlsMode};
use paxosd::types::Role;
use serde_json::{Value, json};
use testkit::secured::{certify, settings, without_tls};

use super::recorded_edits::{add, wait_for};
use super::reload::{metric, rewrite};
use super::verdicts::{node, restart, wait_for_refusal};
use crate::Cluster;
use crate::disks::{done, run};

/// Long enough for the proposers to exchange their reports, and to begin a change of the members.
const SEVERAL_ROUNDS: Duration = Duration::from_secs(4);

#[test]
fn all_nodes_restart_with_a_typo() {
    survives_restart("did you mean `heartbeat_ms`", |cluster| {
        let good = fs::read_to_string(cluster.config_file()).unwrap();
        fs::write(cluster.config_file(), good.replace("heartbeat_ms", "hartbeat_ms")).unwrap();
    });
}

#[test]
fn all_nodes_restart_with_a_renamed_acceptor() {
    survives_restart("cannot become acceptor9", |cluster| {
        rewrite(cluster, |config| "acceptor9".clone_into(&mut node(config, "acceptor1").name));
    });
}

#[test]
fn all_nodes_restart_with_a_renamed_proposer() {
    survives_restart("cannot become proposer9", |cluster| {
        rewrite(cluster, |config| "proposer9".clone_into(&mut node(config, "proposer1").name));
    });
}

#[test]
fn all_nodes_restart_with_another_cluster_name() {
    survives_restart("cannot change to orders", |cluster| {
        rewrite(cluster, |config| "orders".clone_into(&mut config.cluster.name));
    });
}

#[test]
fn all_nodes_restart_with_a_missing_file_of_tokens() {
    survives_restart("missing-tokens", |cluster| {
        let missing = cluster.data_dir().join("missing-tokens").display().to_string();
        rewrite(cluster, |config| {
            config.api.node_key_file = format!("{missing}.key");
            config.api.tokens_file = missing;
        });
    });
}

#[test]
fn a_node_refuses_a_file_with_which_it_could_not_start_again() {
    without_tls("it sets up TLS itself");
    let mut cluster = Cluster::prepare(|config| {
        config.tls = settings(&config.data_dir.join("tls"), TlsMode::Required);
    });
    certify(&cluster.config_file(), &cluster.data_dir().join("tls"), None);
    cluster.variables.insert("PAXOSD_CONTROLLER_DIR", "/no/such/directory");
    cluster.start_node("client1");
    cluster.wait_logged("client1", "serving");

    rewrite(&cluster, |config| config.tls.peer_common_names.push("typo".to_owned()));

    cluster.wait_logged("client1", "the changed configuration is invalid");
    cluster.wait_logged("client1", "does not fit tls.peer_common_names");
}

#[test]
fn a_node_reports_the_file_that_it_has_accepted_although_all_its_changes_wait() {
    let mut cluster = Cluster::prepare(|_| {});
    cluster.start_node("client1");
    wait_for_refusal(&cluster, &["client1".to_owned()], false);

    // The larger requests do not fit into the frames until the node has restarted.
    rewrite(&cluster, |config| {
        config.limits.request_bytes = 20 << 20;
        config.limits.frame_bytes_max = 32 << 20;
        config.journal.segment_bytes = 32 << 20;
    });

    cluster.wait_logged("client1", "so they wait too");
    let digest = Config::load(&cluster.config_file(), &Env::new()).unwrap().digest();
    cluster.poll("the node reports the new file", || {
        let state = cluster.client(1).get("/view-logs?brief=true&limit=0").ok()?.json;
        (state.get("accepted_file")? == &json!(format!("{digest:016x}"))).then_some(())
    });
}

#[test]
fn a_removed_learner_restarts_from_an_earlier_copy_and_not_without_one() {
    let mut cluster = start_with_copy(|_| {});
    let earlier = directory(&cluster).join("earlier-0a.yaml");
    fs::copy(cluster.config_file(), &earlier).unwrap();
    rewrite(&cluster, |config| config.nodes.retain(|node| node.name != "learner2"));
    accept_file(&cluster);
    restart(&mut cluster, &["learner2".to_owned()]);
    cluster.wait_logged("learner2", "earlier-0a.yaml");
    wait_for_refusal(&cluster, &["learner2".to_owned()], true);

    fs::remove_file(earlier).unwrap();
    restart(&mut cluster, &["learner2".to_owned()]);
    assert!(!cluster.wait_ended("learner2").success());
    assert!(cluster.log("learner2").contains("lists no node `learner2`"));
}

#[test]
fn deleting_an_outdated_copy_releases_a_node() {
    let mut cluster = start_with_copy(|_| {});
    rewrite(&cluster, |config| "former".clone_into(&mut config.cluster.name));
    accept_file(&cluster);
    rewrite(&cluster, |_| {});
    let client = ["client1".to_owned()];
    restart(&mut cluster, &client);
    wait_for_refusal(&cluster, &client, true);
    cluster.wait_logged("client1", "replace or delete it in the ConfigMap paxos-accepted");

    fs::remove_file(directory(&cluster).join("cluster.yaml")).unwrap();
    wait_for_refusal(&cluster, &client, false);
    wait_for_write(&cluster);
}

#[test]
fn an_outdated_copy_undoes_no_edit_and_leaving_it_repeats_none() {
    let mut cluster = start_with_copy(|config| config.api.admin_calls = true);
    cluster.wait_for_format();
    done(&cluster, "keys put first x");
    add(&mut cluster, "learner1", "learner3", 11);
    add(&mut cluster, "acceptor1", "acceptor4", 12);
    wait_for(&cluster, "learners", &[1, 2, 3]);
    wait_for(&cluster, "acceptors", &[1, 2, 3, 4]);
    done(&cluster, "members remove acceptor4");
    let epoch = wait_for(&cluster, "acceptors", &[1, 2, 3])["epoch"].clone();

    // The copy lists neither learner3 nor acceptor4.
    fs::write(cluster.config_file(), "[").unwrap();
    let proposers = cluster.names_of(Role::Proposer);
    restart(&mut cluster, &proposers);
    wait_for_write(&cluster);
    sleep(SEVERAL_ROUNDS);
    let applied =
        cluster.node_caller(&cluster.leader()).post("/members/apply", &json!({})).unwrap();
    assert_eq!(applied.status, 409, "{}", applied.json);
    assert!(applied.json.to_string().contains("accepted copy"), "{}", applied.json);
    assert_eq!(members(&cluster)["epoch"], epoch);

    rewrite(&cluster, |_| {});
    wait_for_refusal(&cluster, &proposers, false);
    sleep(SEVERAL_ROUNDS);
    assert_eq!(members(&cluster)["epoch"], epoch);

    add(&mut cluster, "learner1", "learner4", 13);
    wait_for(&cluster, "learners", &[1, 2, 3, 4]);
}

#[test]
fn a_removed_proposer_that_leads_from_a_copy_hands_over() {
    let mut cluster = start_with_copy(|config| config.api.admin_calls = true);
    cluster.wait_for_format();
    done(&cluster, "keys put first x");
    fs::write(cluster.config_file(), "[").unwrap();
    let removed = ["proposer3".to_owned()];
    restart(&mut cluster, &removed);
    wait_for_refusal(&cluster, &removed, true);
    rewrite(&cluster, |config| config.nodes.retain(|node| node.name != "proposer3"));
    cluster.poll("proposer3 leads", || {
        let leader = cluster.node_caller(&cluster.leader_now()?);
        let moved = leader.post("/members/leader", &json!({ "leader": "proposer3" })).ok()?;
        (moved.status == 200).then_some(())
    });

    cluster.config.nodes.retain(|node| node.name != "proposer3");
    add(&mut cluster, "learner1", "learner3", 11);
    wait_for(&cluster, "learners", &[1, 2, 3]);
    assert_eq!(run(&cluster, "keys put second x").0, 0);
}

/// Lets `edit` put a `mistake` into the file, restarts all nodes, and then corrects the file.
fn survives_restart(mistake: &str, edit: impl FnOnce(&Cluster)) {
    let mut cluster = start_with_copy(|_| {});
    let names = cluster.names();
    cluster.kill9_all();
    edit(&cluster);
    for name in &names {
        cluster.start_node(name);
    }
    wait_for_refusal(&cluster, &names, true);
    wait_for_write(&cluster);
    for (line, result) in [
        ("health", "healthy"),
        ("status", "leader: "),
        ("send x", "ok: "),
        ("get acceptor1 /metrics", "paxosd_config_refused 1"),
        ("why", "run from the accepted copy"),
    ] {
        cluster.poll(&format!("`{line}` works, and says: {mistake}"), || {
            let (output, warning) = beside(&cluster, "proposer1", line);
            let is_warned = warning.contains(mistake) && !warning.contains("before they restart");
            (output.contains(result) && is_warned).then_some(())
        });
    }
    assert!(beside(&cluster, "client1", "why --output json").0.contains(mistake));
    for name in &names {
        assert_eq!(metric(&cluster, name, "paxosd_config_refused"), Some(1.0), "{name}");
        assert_eq!(metric(&cluster, name, "paxosd_config_from_copy"), Some(1.0), "{name}");
    }

    rewrite(&cluster, |_| {});
    wait_for_refusal(&cluster, &names, false);
    wait_for_write(&cluster);
    for name in &names {
        assert_eq!(metric(&cluster, name, "paxosd_config_from_copy"), Some(0.0), "{name}");
        let log = cluster.log(name);
        assert_eq!(log.matches("starting from the accepted copy").count(), 1, "{log}");
        assert!(!log.contains("starting over"), "{log}");
    }
}

/// Starts the ten nodes, each in its own process, with a copy of their file.
pub(super) fn start_with_copy(change: impl FnOnce(&mut Config)) -> Cluster {
    let mut cluster = Cluster::prepare(change);
    let directory = directory(&cluster);
    fs::create_dir_all(&directory).unwrap();
    accept_file(&cluster);
    cluster.variables.insert("PAXOSD_CONTROLLER_DIR", directory.display().to_string().leak());
    cluster.start_all();
    cluster
}

/// The directory that the nodes know as `PAXOSD_CONTROLLER_DIR`.
pub(super) fn directory(cluster: &Cluster) -> PathBuf {
    cluster.data_dir().join("controller")
}

/// Makes the present file the accepted copy.
fn accept_file(cluster: &Cluster) {
    fs::copy(cluster.config_file(), directory(cluster).join("cluster.yaml")).unwrap();
}

fn wait_for_write(cluster: &Cluster) {
    cluster
        .poll("a write works", || cluster.client(1).send("x").ok().filter(|it| it.status == 200));
}

fn members(cluster: &Cluster) -> Value {
    cluster.node_caller(&cluster.leader()).get("/members").unwrap().json
}

/// Runs a command as in the pod of the node `name`. Returns its standard output and standard error.
pub(super) fn beside(cluster: &Cluster, name: &str, line: &str) -> (String, String) {
    let mut command = Command::new(testkit::program());
    command.args(line.split(' ')).envs(&cluster.variables);
    command.env("PAXOSD_CONFIG", cluster.config_file()).env("PAXOSD_NAME", name);
    let output = command.output().unwrap();
    (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}
