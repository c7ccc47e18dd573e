//! The commands for the key-value store: conditions, revisions, leases and locks.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use paxosd::config::Config;
use serde_json::{Value, json};
use testkit::http::TOKEN;
use testkit::process::Process;

use crate::Cluster;

#[test]
fn a_condition_that_does_not_hold_changes_nothing() {
    let cluster = start();
    assert_eq!(ok(&cluster, "keys put a 1 --if-absent"), "ok: revision 2\n");
    for line in ["put a 2 --if-absent", "put a 2 --if-revision 1", "delete a --if-revision 3"] {
        let told = refused(&cluster, &format!("keys {line}"));
        assert!(told.contains("does not hold") && told.contains("revision is 2"), "{told}");
    }
    assert_eq!(ok(&cluster, "keys put a 3 --if-revision 2"), "ok: revision 3\n");
    assert_eq!(ok(&cluster, "keys delete a --if-revision 3"), "ok: revision 4\n");
}

#[test]
fn deleted_keys_can_be_read_at_a_revision_until_it_is_compacted() {
    let cluster = start();
    for pair in ["a/1 x", "a/2 y\tz", "ab x"] {
        ok(&cluster, &format!("keys put {pair}"));
    }
    let empty = command(&cluster, "keys delete  --prefix").output().unwrap();
    assert_eq!(empty.status.code(), Some(2));
    assert_eq!(ok(&cluster, "keys delete a/ --prefix"), "ok: revision 5, 2 keys deleted\n");
    assert_eq!(ok(&cluster, "keys delete a/ --prefix"), "ok: revision 5, 0 keys deleted\n");
    assert_eq!(ok(&cluster, "keys list"), "ab\n");
    assert_eq!(ok(&cluster, "keys get a/1 --revision 4 --stale"), "x");
    assert_eq!(ok(&cluster, "keys list --revision 3 --values"), "a/1\tx\na/2\ty\\u0009z\n");
    let mut watch = Running::start(&cluster, "keys watch a/1 --from 2");
    assert_eq!(watch.lines(2), ["put\ta/1\tx", "delete\ta/1"]);

    refused(&cluster, "keys compact 6");
    assert_eq!(ok(&cluster, "keys compact 4"), "ok: the history begins at revision 4\n");
    assert_eq!(ok(&cluster, "keys get a/1 --revision 4"), "x");
    for line in ["keys get a/1 --revision 3", "keys watch --from 2", "keys compact 3"] {
        assert!(refused(&cluster, line).contains("compacted"), "{line}");
    }
}

#[test]
fn the_history_of_a_key_has_its_versions_and_deletions() {
    let cluster = start();
    for line in ["put a 1", "put ab x", "put a 2\n", "delete a", "put a 3"] {
        ok(&cluster, &format!("keys {line}"));
    }
    let all = "6\tput\t3\n5\tdelete\n4\tput\t2\\u000a\n2\tput\t1\n";
    assert_eq!(ok(&cluster, "keys history a"), all);
    assert_eq!(ok(&cluster, "keys history a --before 6 --limit 1"), "5\tdelete\n");
    ok(&cluster, "keys compact 4");
    let output = command(&cluster, "keys history a").output().unwrap();
    assert_eq!(output.stdout, all.strip_suffix("2\tput\t1\n").unwrap().as_bytes());
    assert!(String::from_utf8_lossy(&output.stderr).contains("compacted"), "{output:?}");
    assert!(refused(&cluster, "keys history nobody").contains("no version"));
}

#[test]
fn a_key_with_a_ttl_ends_by_itself_and_a_refused_one_leaves_no_lease() {
    let cluster = start();
    ok(&cluster, "keys put a 1");
    refused(&cluster, "keys put a 2 --ttl 1h --if-absent");
    assert!(rows(&ok(&cluster, "leases list")).is_empty());
    ok(&cluster, "keys put a 2 --ttl 2");
    assert_eq!(ok(&cluster, "keys get a"), "2");
    cluster.poll("the key ends", || ok(&cluster, "keys list").is_empty().then_some(()));
}

#[test]
fn a_transaction_prints_its_results_and_its_key_makes_it_safe_to_repeat() {
    let cluster = start();
    let then = json!([{ "put": { "key": "a", "value": "1" } }, { "append": { "value": [1] } }]);
    let or_else = json!([{ "get": { "key": "a" } }]);
    let txn = json!({ "if": [{ "key": "a", "exists": false }], "then": then, "else": or_else });
    let once = format!("txn --key k {txn}");
    assert_eq!(ok(&cluster, &once), "ok: revision 2, last index 1\nappend\tindex 1\n");
    assert!(ok(&cluster, &once).starts_with("ok: revision 2, last index 1 (applied before)\n"));
    let other = command(&cluster, &format!("txn {txn}")).output().unwrap();
    assert_eq!(other.status.code(), Some(4), "{other:?}");
    assert_eq!(other.stdout, b"else: revision 2, last index 1\nget\ta\t1\n");
    let reused = refused(&cluster, &format!("txn --key k {}", json!({ "then": then })));
    assert!(reused.contains("another write"), "{reused}");
    for wrong in ["[]", "{\"than\":[]}", "{"] {
        let output = command(&cluster, &format!("txn {wrong}")).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
    }
    assert_eq!(cluster.values("learner1"), [json!([1])]);
}

#[test]
fn a_list_of_several_pages_shows_one_revision_to_a_slow_reader() {
    let cluster = start();
    ok(&cluster, "keys put z old");
    for number in 0..60 {
        let value = json!("x".repeat(100_000));
        let txn = json!({ "then": [{ "put": { "key": format!("m{number}"), "value": value } }] });
        assert_eq!(cluster.client(1).post("/txn", &txn).unwrap().status, 200);
    }
    let mut list = Running::start(&cluster, "keys list --values");
    list.lines(1);
    ok(&cluster, "keys put z new");
    assert_eq!(list.lines(100).last().unwrap(), "z\told");
}

#[test]
fn a_lease_is_granted_listed_renewed_and_revoked_with_its_keys() {
    let cluster = start();
    let id: i64 = ok(&cluster, "leases grant 900").trim().parse().unwrap();
    let unused = ok(&cluster, "leases grant 900");
    ok(&cluster, &format!("keys put w/1 up --lease {id}"));
    ok(&cluster, &format!("keys put w/2 up --lease 0x{id:x}"));
    assert!(ok(&cluster, "leases list").contains(unused.trim()));
    let listed = rows(&ok(&cluster, "leases list w/"));
    let [row] = &listed[..] else { panic!("{listed:?}") };
    assert_eq!([&row[0], &row[2], &row[3], &row[4]], [&id.to_string(), "900s", "2", "w/1"]);
    let shown = ok(&cluster, &format!("leases show {id}"));
    assert!(shown.ends_with(" of 900 s left\nw/1\nw/2\n"), "{shown}");
    assert!(ok(&cluster, &format!("leases renew {id}")).starts_with("ok: it lasts "));

    assert_eq!(ok(&cluster, &format!("leases revoke {id}")), "ok: revision 4\n");
    assert_eq!(ok(&cluster, "keys list"), "");
    for order in ["show", "renew", "revoke"] {
        assert!(refused(&cluster, &format!("leases {order} {id}")).contains("leases grant"));
    }
    refused(&cluster, &format!("keys put w/1 up --lease {id}"));
}

#[test]
fn a_lease_is_kept_until_somebody_revokes_it() {
    let cluster = start();
    let id = ok(&cluster, "leases grant 6").trim().to_owned();
    let mut keeper = Running::start(&cluster, &format!("leases renew {id} --keep"));
    assert_eq!(keeper.lines(2).len(), 2);
    ok(&cluster, &format!("leases revoke {id}"));
    assert_eq!(keeper.0.wait().unwrap().code(), Some(4));
}

#[test]
fn locks_are_listed_with_their_holder_and_their_waiters() {
    let cluster = start();
    let mut holder = Running::start(&cluster, "lock jobs/report -- cat");
    cluster.poll("it holds the lock", || rows(&ok(&cluster, "locks")).pop());
    let waiter = Running::start(&cluster, "lock jobs/report -- cat");
    let row = cluster.poll("the other one waits", || {
        rows(&ok(&cluster, "locks jobs/")).pop().filter(|row| row[3] == "1")
    });
    let is_of = |cell: &str, process: &Running| cell.ends_with(&format!(":{}", process.0.id()));
    assert!(row[0] == "jobs/report" && is_of(&row[1], &holder) && is_of(&row[4], &waiter));
    assert!(rows(&ok(&cluster, "locks other/")).is_empty());

    drop(holder.0.stdin.take());
    assert!(holder.0.wait().unwrap().success());
    let json: Value = serde_json::from_str(&ok(&cluster, "locks -o json")).unwrap();
    assert!(is_of(json["locks"][0]["holder"]["value"].as_str().unwrap(), &waiter), "{json}");
}

#[test]
fn long_keys_do_not_end_a_list_of_leases_or_locks() {
    let cluster = start();
    let client = cluster.client(1);
    // 5 MB of keys are more than one page holds.
    for _ in 0..100 {
        let id = client.post("/leases", &json!({ "ttl": 900 })).unwrap().json["id"].clone();
        let id = id.as_u64().unwrap();
        let key = |number| format!("{id}&{number:05000}/{id:x}");
        let put = |number| json!({ "put": { "key": key(number), "value": "", "lease": id } });
        let puts: Vec<_> = (0..10).map(put).collect();
        assert_eq!(client.post("/txn", &json!({ "then": puts })).unwrap().status, 200);
    }
    for (line, path, count) in [("leases list", "leases", 100), ("locks", "locks", 1000)] {
        let page = client.get(&format!("/store/{path}?limit=1000")).unwrap().json;
        assert_eq!(page["has_more"], true, "{path}");
        let names: BTreeSet<_> =
            rows(&ok(&cluster, line)).iter().map(|row| row[0].clone()).collect();
        assert_eq!(names.len(), count, "{line}");
        assert_eq!(rows(&ok(&cluster, &format!("{line} --limit {}", count - 1))).len(), count - 1);
    }
}

/// A command that is killed at the end of the test.
struct Running(Process);

impl Running {
    fn start(cluster: &Cluster, line: &str) -> Self {
        let child = command(cluster, line).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        Self(child.unwrap().into())
    }

    fn lines(&mut self, count: usize) -> Vec<String> {
        let lines = BufReader::new(self.0.stdout.as_mut().unwrap()).lines();
        lines.take(count).map(Result::unwrap).collect()
    }
}

/// One node of each role, in one process.
pub(crate) fn start() -> Cluster {
    start_with(|_| {})
}

pub(crate) fn start_with(change: impl FnOnce(&mut Config)) -> Cluster {
    let mut cluster = Cluster::prepare(|config| {
        config.nodes.retain(|it| it.name.ends_with('1'));
        change(config);
    });
    cluster.start_processes(&[cluster.names().join(",")]);
    cluster.wait_for_format();
    cluster
}

pub(crate) fn command(cluster: &Cluster, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.args(line.split(' '));
    command.env("PAXOSD_TOKEN", TOKEN).env("PAXOSD_CONFIG", cluster.config_file());
    command
}

/// What a command prints that succeeds.
pub(crate) fn ok(cluster: &Cluster, line: &str) -> String {
    let output = command(cluster, line).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The error of a command that a node refuses.
fn refused(cluster: &Cluster, line: &str) -> String {
    let output = command(cluster, line).output().unwrap();
    assert_eq!(output.status.code(), Some(4), "{line}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// The cells of a table, without its headings.
fn rows(table: &str) -> Vec<Vec<String>> {
    table.lines().skip(1).map(|row| row.split_whitespace().map(str::to_owned).collect()).collect()
}
