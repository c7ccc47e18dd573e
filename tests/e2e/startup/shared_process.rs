//! Several nodes in one process: `config/three.yaml` on three machines, and a cluster on one.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use testkit::config::write_config;
use testkit::layout::has;
use testkit::load::Load;
use testkit::secured::without_tls;

use crate::Cluster;

const LEARNERS: [&str; 3] = ["learner1", "learner2", "learner3"];

/// The process of each machine.
const MACHINES: [&str; 3] = [
    "proposer1,acceptor1,learner1,client1",
    "proposer2,acceptor2,learner2,client2",
    "proposer3,acceptor3,learner3,client3",
];

/// The shipped layout for three machines, serving.
fn three() -> Cluster {
    let mut cluster = Cluster::prepare_from("config/three.yaml", |_| {});
    for machine in MACHINES {
        cluster.start_node(machine);
    }
    cluster.wait_serving();
    cluster
}

/// The process that runs `node`.
fn machine_of(node: &str) -> &'static str {
    MACHINES.into_iter().find(|machine| has(machine, node)).unwrap()
}

#[test]
fn three_processes_run_twelve_nodes() {
    let mut cluster = three();
    for node in &cluster.config.nodes {
        let (_, health) = cluster.health(&node.name).unwrap();
        assert_eq!([&health["name"], &health["role"]], [&node.name, node.role.as_str()]);
    }
    assert_eq!(cluster.client(1).send("one").unwrap().status, 200);
    assert_eq!(cluster.client(2).send("two").unwrap().status, 200);
    assert_eq!(cluster.agreed_values(&LEARNERS), ["one", "two"]);

    cluster.signal(MACHINES[0], Signal::HUP);
    for node in MACHINES[0].split(',') {
        let line = format!("node{{name={node}}}: SIGHUP: reading the configuration again");
        cluster.wait_logged(MACHINES[0], &line);
    }

    // Another machine leads as soon as this one has stopped.
    let leader = cluster.leader();
    assert!(cluster.terminate(machine_of(&leader)).success());
    assert_ne!(cluster.leader(), leader);
    cluster.start_node(machine_of(&leader));
    cluster.wait_serving();
    assert_eq!(cluster.agreed_values(&LEARNERS), ["one", "two"]);
}

#[test]
fn a_machine_is_lost_under_load_and_comes_back() {
    let mut cluster = three();
    let clients: Vec<_> = (1..=3).map(|number| cluster.client(number)).collect();
    let load = Load::through(&clients, "value", 6);
    for _ in 0..2 {
        load.wait_for(&cluster, 50);
        let lost = machine_of(&cluster.leader());
        cluster.kill9(lost);
        cluster.leader();
        load.wait_for(&cluster, 100);
        cluster.start_node(lost);
        cluster.wait_serving();
    }
    load.wait_for(&cluster, 50);
    let books = load.finish();
    books.check(&cluster.agreed_values(&LEARNERS));
}

#[test]
fn one_process_runs_a_whole_cluster() {
    let mut cluster = Cluster::prepare(|_| {});
    let all = cluster.names().join(",");
    cluster.start_node(&all);
    cluster.wait_serving();
    let load = Load::start(&cluster, "value", 4);
    load.wait_for(&cluster, 100);
    cluster.kill9(&all);
    cluster.start_node(&all);
    cluster.wait_serving();
    load.wait_for(&cluster, 100);
    let books = load.finish();
    books.check(&cluster.agreed_values(&["learner1", "learner2"]));
    assert!(cluster.terminate(&all).success());
}

#[test]
fn a_node_that_fails_ends_the_process_and_is_named() {
    let mut cluster = Cluster::prepare_from("config/three.yaml", |_| {});
    let taken = cluster.node("learner1").monitor_port;
    let _other = std::net::TcpListener::bind(("127.0.0.1", taken)).unwrap();
    cluster.start_node(MACHINES[0]);
    assert_eq!(cluster.wait_ended(MACHINES[0]).code(), Some(4));
    cluster.wait_logged(MACHINES[0], "learner1: open the monitor port");
}

#[test]
fn a_local_cluster_has_a_process_for_each_host_of_its_file() {
    without_tls("`paxosd dev` makes certificates of its own");
    let mut cluster = Cluster::prepare_from("config/three.yaml", |_| {});
    let (file, data) = (cluster.data_dir().join("hosts.yaml"), cluster.data_dir().join("dev"));
    let mut config = cluster.config.clone();
    for node in &mut config.nodes {
        node.host = format!("machine{}", node.name.chars().last().unwrap());
    }
    write_config(&config, &file);
    let dev = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
        command.arg("dev").args(arguments).arg("--data").arg(&data).env_remove("PAXOSD_CONFIG");
        command
    };
    let told = |arguments: &[&str]| {
        let output = dev(arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let mut command = dev(&["--config", file.to_str().unwrap()]);
    let started = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap();
    cluster.running.insert("dev".to_owned(), started.into());
    for node in cluster.names() {
        cluster.wait_healthy(&node);
    }
    let status = told(&["status"]);
    let pid = |node: &str| {
        let line = status.lines().find(|line| line.starts_with(node)).unwrap();
        line.split_whitespace().nth(1).unwrap().to_owned()
    };
    let pids: BTreeSet<String> = cluster.names().iter().map(|node| pid(node)).collect();
    assert_eq!(pids.len(), 3, "{status}");
    assert_eq!(pid("learner2"), pid("acceptor2"));

    assert!(told(&["kill", "learner2"]).starts_with("machine2 (pid "));
    assert!(cluster.health("acceptor2").is_none());
    told(&["start", "machine2"]);
    cluster.wait_healthy("acceptor2");
    told(&["stop"]);
    assert!(cluster.wait_ended("dev").success());
}
