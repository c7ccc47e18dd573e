//! A file that is sent again appends no line twice, even if the keys of its lines have expired.

use std::fs;
use std::process::{Command, Output};

use serde_json::{Value, json};
use testkit::layout::apart;

use super::streamed_writes::send_all;
use crate::Cluster;
use crate::support::raw;

const LEARNERS: [&str; 2] = ["learner1", "learner2"];

/// After this many values, the cluster forgets the idempotency key of a write.
const WINDOW: u64 = 10;

#[test]
fn a_long_file_is_refused_the_second_time_and_can_be_continued() {
    let mut cluster = Cluster::ten_with(|config| config.limits.idempotency_window = WINDOW);
    cluster.wait_for_format();
    assert!(send_file(&cluster, 2000, &["--key", "import"]).status.success());
    cluster.kill9_all();
    cluster.start_all();

    // Other batch boundaries give the requests other keys.
    for from_line in ["1", "1500"] {
        let again = send_file(&cluster, 2500, &["--key", "import", "--from-line", from_line]);
        let message = String::from_utf8(again.stderr).unwrap();
        assert_eq!(again.status.code(), Some(4), "{message}");
        assert!(!message.contains("not written"), "{message}");
        assert!(message.contains("continue with --from-line 2001 --key import"), "{message}");
    }
    let rest = send_file(&cluster, 2500, &["--key", "import", "--from-line", "2001"]);

    assert_eq!(String::from_utf8(rest.stdout).unwrap(), "ok: 500 values, index 2001 to 2500\n");
    assert_eq!(cluster.agreed_values(&LEARNERS), (1..=2500).collect::<Vec<_>>());
}

#[test]
fn a_file_that_has_grown_is_told_where_it_continues() {
    let cluster = Cluster::start();
    cluster.wait_for_format();
    assert!(send_file(&cluster, 1500, &["--key", "log"]).status.success());

    let again = send_file(&cluster, 2500, &["--key", "log"]);

    let message = String::from_utf8(again.stderr).unwrap();
    assert!(message.contains("continue with --from-line 1501 --key log"), "{message}");
    assert_eq!(cluster.agreed_values(&LEARNERS).len(), 1500);
}

#[test]
fn a_stream_that_is_sent_again_after_other_writes_appends_only_its_new_lines() {
    let cluster = Cluster::start_with(|config| config.limits.idempotency_window = WINDOW);
    cluster.wait_for_format();
    let send = |lines: &[u64]| send_all(&cluster, "", "idempotency-key: import\r\n", lines);
    send(&[1, 2]);
    let others = json!({ "values": (0..WINDOW).collect::<Vec<_>>() });
    assert_eq!(cluster.client(2).post("/send", &others).unwrap().status, 200);

    let answers = send(&[1, 2, 3]);

    for refused in &answers[..2] {
        assert_eq!(refused["error"], "The lines were already sent", "{refused}");
        assert_eq!((&refused["status"], &refused["last_line"]), (&json!(409), &json!(2)));
    }
    assert_eq!(answers[2]["index"], 3 + WINDOW);
    let expected: Vec<Value> =
        [1, 2].into_iter().chain(0..WINDOW).chain([3]).map(Value::from).collect();
    assert_eq!(cluster.agreed_values(&LEARNERS), expected);
}

#[test]
fn a_request_that_was_left_at_a_hung_node_appends_nothing_later() {
    apart("it pauses a single node");
    let cluster = Cluster::ten_with(|config| config.limits.idempotency_window = WINDOW);
    cluster.wait_for_format();
    cluster.pause("client1");
    assert!(send_file(&cluster, 2500, &["--key", "k"]).status.success());
    cluster.resume("client1");
    cluster.wait_connected("client1");

    // The node may drop a request whose caller has left, so repeat it.
    let first_lines = json!({ "values": (1..=1000).collect::<Vec<_>>() }).to_string();
    let headers = ["content-type: application/json", "idempotency-key: k/1", "paxos-lines: 1-1000"];
    let port = cluster.node("client1").api_port;
    let late = raw::call(port, "POST", "/send", &headers, first_lines.as_bytes());

    assert_eq!(late.problem(409, "The lines were already sent")["last_line"], 2500);
    assert_eq!(cluster.agreed_values(&LEARNERS), (1..=2500).collect::<Vec<_>>());
}

/// Runs `paxosd send --lines` for a file with the numbers from 1 to `count`.
fn send_file(cluster: &Cluster, count: u64, options: &[&str]) -> Output {
    let file = cluster.data_dir().join("lines.txt");
    let lines: Vec<String> = (1..=count).map(|number| number.to_string()).collect();
    fs::write(&file, lines.join("\n")).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.args(["send", "--json", "--timeout-ms", "20000", "--config"]);
    command.arg(cluster.config_file()).arg("--lines").arg(file).args(options).output().unwrap()
}
