//! Nodes that a test starts by hand, with their own network or environment.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use testkit::ports::Ports;

/// One node of each role at an address that is IPv6 alone and not the loopback's.
const SIX: &str = "\
nodes:
  - {name: p1, id: 1, role: proposer, host: 'fd00::1', api_port: 3001, monitor_port: 8001}
  - {name: a1, id: 4, role: acceptor, host: 'fd00::1', api_port: 4001, monitor_port: 8004}
  - {name: l1, id: 7, role: learner, host: 'fd00::1', api_port: 5001, monitor_port: 8007}
  - {name: c1, id: 9, role: client, host: 'fd00::1', api_port: 6001, monitor_port: 8009}
";

/// Forms a cluster of them, with one that listens nowhere else, and writes a value.
const FORM: &str = r#"
ip link set lo up && ip -6 addr add fd00::1/128 dev lo nodad || exit
ip -6 addr add fd00::2/128 dev lo nodad || exit
for name in p1 a1 l1; do
    "$PAXOSD" run --config six.yaml --name $name --parent $$ 2>$name.log &
done
export PAXOSD__LISTEN_ADDRESS=fd00::1
"$PAXOSD" run --config six.yaml --name c1 --parent $$ 2>c1.log &
until "$PAXOSD" send six --key once --url 'http://[fd00::1]:6001' >send.log 2>&1; do sleep 0.1; done
"$PAXOSD" read --url 'http://[fd00::1]:6001'
"$PAXOSD" health --config six.yaml --name c1
! "$PAXOSD" health --url http://127.0.0.1:8009 2>refused.log || echo 'c1 listens elsewhere too'
unset PAXOSD__LISTEN_ADDRESS
"$PAXOSD" health --config six.yaml --name a1
"$PAXOSD" health --url http://127.0.0.1:8004
! "$PAXOSD" health --url 'http://[fd00::2]:8004' 2>refused.log || echo 'a1 listens beside its host'
"#;

#[test]
#[ignore = "needs unshare -rn, ip and IPv6"]
fn a_cluster_forms_where_all_addresses_are_ipv6() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("six.yaml"), SIX).unwrap();
    let mut command = Command::new("timeout");
    command.args(["50", "unshare", "-rn", "sh", "-c", FORM]).current_dir(dir.path());
    command.env("PAXOSD", env!("CARGO_BIN_EXE_paxosd")).env_remove("PAXOSD_CONFIG");
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let told = String::from_utf8(output.stdout).unwrap();
    let log = || fs::read_to_string(dir.path().join("c1.log")).unwrap();
    assert_eq!(told, "\"six\"\nhealthy\nhealthy\nhealthy\n", "{}", log());
}

#[test]
fn an_empty_variable_does_not_silence_the_log() {
    assert!(targets_until_serving("").contains(&"paxosd::daemon".to_owned()));
}

#[test]
fn the_log_keeps_the_released_names_of_its_targets() {
    let targets = targets_until_serving("paxosd::daemon=info,paxosd::node");
    let (last, before) = targets.split_last().unwrap();
    assert_eq!(last, "paxosd::daemon");
    assert!(
        !before.is_empty() && before.iter().all(|it| it.starts_with("paxosd::node::")),
        "{targets:?}"
    );
    let targets = targets_until_serving("debug,paxosd::node=off");
    assert!(!targets.iter().any(|it| it.contains("node")), "{targets:?}");
}

/// Starts a node with this `RUST_LOG`. Returns the target of each line, until the node serves.
fn targets_until_serving(filter: &str) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("cluster.yaml");
    let mut ports = Ports::reserve();
    let text = SIX.replace("4001", &ports.take().to_string());
    fs::write(&file, text.replace("8004", &ports.take().to_string())).unwrap();
    let mut node = Command::new(env!("CARGO_BIN_EXE_paxosd"))
        .args(["run", "--name", "a1", "--config"])
        .arg(&file)
        .env("RUST_LOG", filter)
        .env("PAXOSD__DATA_DIR", dir.path())
        .env("PAXOSD__LOG__FORMAT", "json")
        .env("PAXOSD__LISTEN_ADDRESS", "127.0.0.1")
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut log = BufReader::new(node.stderr.take().unwrap()).lines();
    let mut targets = Vec::new();
    let is_serving = log.any(|line| {
        let line: serde_json::Value = line.unwrap().parse().unwrap_or_default();
        targets.extend(line["target"].as_str().map(str::to_owned));
        line["fields"]["message"] == "serving"
    });
    node.kill().ok();
    node.wait().unwrap();
    assert!(is_serving);
    targets
}
