//! Backups: made from a running cluster, checked, and restored into a new one.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use paxosd::types::Role;
use serde_json::json;

use crate::Cluster;

/// Where a restored cluster continues.
const SKIP_TO: u64 = 5000;

/// Runs `paxosd` with `args` for this cluster.
pub(crate) fn paxosd(cluster: &Cluster, verb: &str, file: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.arg(verb).arg(file).arg("--config").arg(cluster.config_file()).args(args);
    command.output().unwrap()
}

pub(crate) fn done(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout.clone()).unwrap()
}

#[test]
fn a_backup_begins_a_new_cluster_with_the_same_values() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("monday.backup");
    let (values, request) = {
        let cluster = Cluster::ten();
        let first = cluster.client(1).send_as("order-1", "first").unwrap();
        assert_eq!((first.status, &first.json["index"]), (200, &json!(1)));
        for hundred in 0..5 {
            let values: Vec<_> =
                (0..100).map(|it| json!({ "order": hundred * 100 + it })).collect();
            assert_eq!(
                cluster.client(2).post("/send", &json!({ "values": values })).unwrap().status,
                200
            );
        }
        let said = done(&paxosd(&cluster, "backup", &file, &[]));
        assert!(said.contains("501 values, from index 1 to 501"), "{said}");
        let piped = paxosd(&cluster, "backup", Path::new("-"), &["--name", "learner2"]);
        assert!(
            piped.stdout.starts_with(b"PXBACKU1"),
            "{}",
            String::from_utf8_lossy(&piped.stderr)
        );
        (cluster.values("learner1"), first.json["request_id"].as_str().unwrap().to_owned())
    };
    let mut cluster = Cluster::prepare(|_| {});

    // A damaged backup is refused with the offset, and changes nothing.
    let bad = dir.path().join("bad.backup");
    let mut bytes = fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&bad, &bytes).unwrap();
    for (verb, args) in [("backup", &["--check"][..]), ("restore", &["--name", "learner1"])] {
        let refused = paxosd(&cluster, verb, &bad, args);
        let why = String::from_utf8(refused.stderr).unwrap();
        assert!(refused.status.code() == Some(1) && why.contains("damaged at byte"), "{why}");
    }
    done(&paxosd(&cluster, "backup", &file, &["--check"]));

    let max = u64::MAX.to_string();
    let refused = paxosd(&cluster, "restore", &file, &["--name", "learner1", "--skip-to", &max]);
    let why = String::from_utf8(refused.stderr).unwrap();
    assert!(refused.status.code() == Some(2) && why.contains("from 1 to 2^53"), "{why}");

    let skip = SKIP_TO.to_string();
    let restored = paxosd(&cluster, "restore", &file, &["--name", "learner1", "--skip-to", &skip]);
    assert!(done(&restored).contains("The next value gets index 5000"));
    cluster.start_all();
    let next = cluster.client(1).send("after the restore").unwrap();
    assert_eq!((next.status, &next.json["index"]), (200, &json!(SKIP_TO)));
    for learner in cluster.names_of(Role::Learner) {
        let caller = cluster.node_caller(&learner);
        let old = caller.get("/get-values?from=1&limit=10000").unwrap();
        assert_eq!(old.json["values"].as_array(), Some(&values), "{learner}");
        assert_eq!(old.json["next_index"], 502);
        let skipped = caller.get("/get-values?from=502").unwrap();
        assert_eq!((skipped.status, &skipped.json["oldest_index"]), (410, &json!(SKIP_TO)));
        let newest = caller.get("/get-values?limit=2").unwrap();
        assert_eq!(newest.json["values"], json!([values.last(), "after the restore"]));
        let outcome = caller.get(&format!("/requests/{request}")).unwrap();
        assert_eq!(outcome.json["state"], "applied", "{}", outcome.json);
    }
    let again = cluster.client(2).send_as("order-1", "first").unwrap();
    assert_eq!((again.status, &again.json["index"]), (200, &json!(1)));

    // It goes on like any cluster.
    cluster.kill9_all();
    cluster.start_all();
    let next = cluster.client(2).send("after a restart").unwrap();
    assert_eq!((next.status, &next.json["index"]), (200, &json!(SKIP_TO + 1)));
    let refused = paxosd(&cluster, "restore", &file, &["--name", "learner1"]);
    assert_eq!(refused.status.code(), Some(4), "there is data already");
}

#[test]
fn a_backup_into_a_closed_pipe_fails() {
    let cluster = Cluster::start();
    let (_, pipe) = std::io::pipe().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.args(["backup", "-", "--config"]).arg(cluster.config_file()).stdout(pipe);
    // More than a pipe holds, since a child of another test may have its end for a moment.
    assert_eq!(cluster.client(1).send(&"a".repeat(60_000)).unwrap().status, 200);
    assert_eq!(cluster.client(1).send(&"b".repeat(60_000)).unwrap().status, 200);

    let output = command.output().unwrap();

    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("has closed the pipe"));
}

#[test]
fn a_backup_warns_of_a_link_and_leads_from_a_device_to_standard_output() {
    let cluster = Cluster::start();
    assert_eq!(cluster.client(1).send("a").unwrap().status, 200);
    let [link, socket] = ["latest", "socket"].map(|name| cluster.data_dir().join(name));
    std::os::unix::fs::symlink("monday.backup", &link).unwrap();
    std::os::unix::net::UnixListener::bind(&socket).unwrap();
    for (file, code, text) in [(link, 0, "monday.backup stays"), (socket, 1, "or `-`")] {
        let output = paxosd(&cluster, "backup", &file, &[]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && said.contains(text), "{said}");
    }
}

#[test]
fn a_learner_that_was_restored_into_a_running_cluster_serves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("monday.backup");
    let mut cluster = Cluster::ten();
    assert_eq!(cluster.client(1).send("before the backup").unwrap().status, 200);
    done(&paxosd(&cluster, "backup", &file, &[]));
    cluster.kill9("learner2");
    cluster.wipe("learner2");
    done(&paxosd(&cluster, "restore", &file, &["--name", "learner2"]));
    cluster.start_node("learner2");
    let refused = cluster.poll("learner2 refuses stale reads", || {
        let read = cluster.node_caller("learner2").get("/get-values?consistency=stale").ok()?;
        (read.status == 503).then_some(read)
    });
    let why = refused.json["detail"].as_str().unwrap();
    assert!(why.contains("restored from another backup"), "{why}");
    assert_eq!(cluster.client(1).get("/read").unwrap().status, 200);
}

#[test]
#[ignore = "needs strace"]
fn a_backup_syncs_its_file_before_the_rename_and_the_directory_after_it() {
    let cluster = Cluster::start();
    assert_eq!(cluster.client(1).send("a").unwrap().status, 200);
    let dir = cluster.data_dir().canonicalize().unwrap();
    let mut strace = Command::new("strace");
    strace.args(["--follow-forks", "--decode-fds=path", "--trace=/^(rename.*|f(data)?sync)$"]);
    strace.arg("--output").arg(dir.join("trace")).arg(env!("CARGO_BIN_EXE_paxosd"));
    strace.arg("backup").arg(dir.join("monday.backup")).arg("--config").arg(cluster.config_file());

    done(&strace.output().expect("strace is installed"));

    let trace = fs::read_to_string(dir.join("trace")).unwrap();
    let position = |call: &str, path: &str| {
        let found = trace.lines().position(|line| line.contains(call) && line.contains(path));
        found.unwrap_or_else(|| panic!("no {call} of {path} in {trace}"))
    };
    let order = [
        position("sync(", "/monday.backup.new-"),
        position("rename", "monday.backup\""),
        position("sync(", &format!("<{}>", dir.display())),
    ];
    assert!(order.is_sorted(), "{trace}");
}
