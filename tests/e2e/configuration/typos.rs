//! Commands beside a running node work, and name the mistake, when its file has one.

use std::fs;
use std::path::Path;
use std::process::Command;

use testkit::config::write_config;

use crate::Cluster;

#[test]
fn a_wrong_edit_stops_no_command_beside_a_node() {
    let mut cluster = Cluster::ten();
    let file = cluster.config_file();
    let good = fs::read_to_string(&file).unwrap();
    for (text, mistake) in [
        (good.replace("heartbeat_ms", "hartbeat_ms"), "did you mean `heartbeat_ms`"),
        (format!("{good}\t["), "this is not valid YAML"),
        (good.replace("name: paxos", "name: pxaos"), "fixed when the cluster was formed"),
        (good.replace("name: client1", "name: clinet1"), "client1 again"),
    ] {
        assert_ne!(text, good);
        fs::write(&file, text).unwrap();
        for (line, result) in [("health", "healthy"), ("status", "leader: "), ("send x", "ok: ")] {
            cluster.poll(&format!("`{line}` works, and says: {mistake}"), || {
                let (code, said) = beside_client1(&file, line);
                (code == 0 && said.starts_with(result) && said.contains(mistake)).then_some(())
            });
        }
    }
    fs::write(&file, &good).unwrap();
    let is_quiet = || beside_client1(&file, "health") == (0, "healthy\n".to_owned());
    cluster.poll("the warning ends", || is_quiet().then_some(()));

    // The last good file makes no dead node healthy, and `check` judges the file itself.
    fs::write(&file, "[").unwrap();
    cluster.kill9("client1");
    assert_eq!(beside_client1(&file, "health").0, 1);
    assert_eq!(beside_client1(&file, "check").0, 1);
}

#[test]
fn commands_beside_a_node_use_its_old_ports_until_it_restarts() {
    let cluster = Cluster::ten();
    let (file, mut config) = (cluster.config_file(), cluster.config.clone());
    let client = config.nodes.iter_mut().find(|node| node.name == "client1").unwrap();
    (client.api_port, client.monitor_port) = (1, 2);
    write_config(&config, &file);
    cluster.wait_logged("client1", "takes effect at the next start");

    assert_eq!(beside_client1(&file, "health"), (0, "healthy\n".to_owned()));
    let (_, metrics) = beside_client1(&file, "get client1 /metrics");
    assert!(metrics.contains("paxosd_config_pending_restart 2"), "{metrics}");
}

#[test]
fn why_names_a_host_that_does_not_resolve() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("cluster.yaml");
    fs::write(&file, "machines: [{name: store-2, host: store-2.svc.invalid, number: 2}]").unwrap();
    let (code, said) = beside_client1(&file, "why");
    assert_eq!(code, 3);
    assert!(said.contains("The host store-2.svc.invalid does not resolve."), "{said}");
    assert!(!said.contains("paxosd dev"), "{said}");
}

/// The exit code and all output of a command in the container of client1.
fn beside_client1(file: &Path, line: &str) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.args(line.split(' ')).env("PAXOSD_CONFIG", file).env("PAXOSD_NAME", "client1");
    let output = command.output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), said)
}
