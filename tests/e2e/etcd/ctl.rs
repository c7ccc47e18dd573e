//! `etcdctl`, the command line of etcd, with a cluster.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Output, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::etcd::server::{Etcd, Server};
use testkit::http::TOKEN;
use testkit::ports::address;
use testkit::secured::{ask_for_tokens, without_tls};

use crate::Cluster;

/// Runs commands against one client node.
struct Etcdctl {
    endpoint: String,
    options: Vec<String>,
}

impl Etcdctl {
    fn of(cluster: &Cluster, client: &str) -> Self {
        let endpoint = address(cluster.node(client).api_port).to_string();
        Self { endpoint, options: Vec::new() }
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new("etcdctl");
        command.args(["--endpoints", &self.endpoint]).args(&self.options).args(args);
        command.env("ETCDCTL_API", "3").stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn start(&self, args: &[&str]) -> Child {
        self.command(args).spawn().expect("etcdctl is installed (Debian: etcd-client)")
    }

    /// What a command prints, which must succeed.
    fn run(&self, args: &[&str]) -> String {
        self.run_with(args, "")
    }

    fn run_with(&self, args: &[&str], input: &str) -> String {
        let output = self.output(args, input);
        assert!(output.status.success(), "etcdctl {args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn output(&self, args: &[&str], input: &str) -> Output {
        let mut child = self.start(args);
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    }
}

/// The lines that a command prints while it runs.
fn lines(child: &mut Child) -> impl Iterator<Item = String> + use<> {
    BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap)
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn etcdctl_writes_reads_and_watches() {
    without_tls("another test covers tokens");
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let one = Etcdctl::of(&cluster, "client1");
    let other = Etcdctl::of(&cluster, "client2");

    assert_eq!(one.run(&["put", "a", "1"]), "OK\n");
    assert_eq!(other.run(&["get", "a"]), "a\n1\n");
    assert_eq!(other.run(&["put", "a", "2", "--prev-kv"]), "OK\na\n1\n");
    let txn = "mod(\"a\") = \"3\"\n\nput a 3\nget a\n\nget a\n\n";
    assert_eq!(one.run_with(&["txn"], txn), "SUCCESS\n\nOK\n\na\n3\n");
    assert_eq!(one.run_with(&["txn"], txn), "FAILURE\n\na\n3\n");
    assert_eq!(one.run(&["get", "a", "--rev", "2"]), "a\n1\n");

    let mut watch = other.start(&["watch", "", "--prefix", "--rev", "4"]);
    let mut events = lines(&mut watch);
    assert_eq!(events.by_ref().take(3).collect::<Vec<_>>(), ["PUT", "a", "3"]);
    one.run(&["put", "b", "x"]);
    assert_eq!(events.by_ref().take(3).collect::<Vec<_>>(), ["PUT", "b", "x"]);
    assert_eq!(one.run(&["del", "", "--prefix"]), "2\n");
    let deletions: Vec<String> = events.by_ref().take(6).collect();
    assert_eq!(deletions, ["DELETE", "a", "", "DELETE", "b", ""]);
    watch.kill().unwrap();
    watch.wait().unwrap();

    assert_eq!(one.run(&["compaction", "5"]), "compacted revision 5\n");
    let refused = one.output(&["get", "a", "--rev", "3"], "");
    let told = String::from_utf8(refused.stderr).unwrap();
    assert!(told.contains("etcdserver: mvcc: required revision has been compacted"), "{told}");
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn etcdctl_uses_leases_locks_and_elections() {
    without_tls("another test covers tokens");
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let one = Etcdctl::of(&cluster, "client1");
    let other = Etcdctl::of(&cluster, "client2");

    // If an answer takes long, it tells a shorter time.
    let granted = one.run(&["lease", "grant", "600"]);
    let id = granted.split(' ').nth(1).unwrap();
    let is_long = granted.contains(" granted with TTL(600s)") || granted.contains("TTL(59");
    assert!(is_long, "{granted}");
    one.run(&["put", "temporary", "1", "--lease", id]);
    let kept = other.run(&["lease", "keep-alive", "--once", id]);
    assert!(kept.starts_with(&format!("lease {id} keepalived with TTL(")), "{kept}");
    let left = other.run(&["lease", "timetolive", "--keys", id]);
    assert!(left.contains("granted with TTL(600s)") && left.contains("[temporary]"), "{left}");
    assert!(one.run(&["lease", "list"]).contains(id));
    assert_eq!(one.run(&["lease", "revoke", id]), format!("lease {id} revoked\n"));
    assert_eq!(one.run(&["get", "temporary"]), "");

    let mut first = one.start(&["lock", "printer"]);
    let key = lines(&mut first).next().unwrap();
    assert!(key.starts_with("printer/"), "{key}");
    let mut second = other.start(&["lock", "printer", "echo", "it is mine"]);
    let queue = || other.run(&["get", "printer/", "--prefix", "--keys-only"]);
    cluster
        .poll("two wait for the lock", || (queue().matches("printer/").count() == 2).then_some(()));
    assert!(second.try_wait().unwrap().is_none());
    one.run(&["del", &key]);
    assert_eq!(lines(&mut second).next().unwrap(), "it is mine");
    assert!(second.wait().unwrap().success());
    first.kill().unwrap();
    first.wait().unwrap();

    let mut leader = one.start(&["elect", "boss", "ann"]);
    let elected: Vec<String> = lines(&mut leader).take(2).collect();
    assert!(elected[0].starts_with("boss/") && elected[1] == "ann", "{elected:?}");
    let mut listener = other.start(&["elect", "--listen", "boss"]);
    let heard: Vec<String> = lines(&mut listener).take(2).collect();
    assert_eq!(heard, elected);
    for mut child in [leader, listener] {
        child.kill().unwrap();
        child.wait().unwrap();
    }
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn etcdctl_shows_the_cluster() {
    without_tls("another test covers tokens");
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let etcdctl = Etcdctl::of(&cluster, "client1");
    let members = etcdctl.run(&["member", "list"]);
    let has_machines = cluster.node("client1").api_port == cluster.node("learner1").api_port;
    for client in ["client1", "client2"] {
        let url = format!("http://{}", address(cluster.node(client).api_port));
        let name = if has_machines { &client.replace("client", "machine") } else { client };
        let line = members.lines().find(|line| line.contains(&format!(", {name}, ")));
        assert!(line.is_some_and(|line| line.contains(&url)), "{members}");
    }
    let health = etcdctl.output(&["endpoint", "health", "--cluster"], "");
    let told =
        String::from_utf8(health.stdout).unwrap() + &String::from_utf8(health.stderr).unwrap();
    assert_eq!(told.matches(" is healthy").count(), members.lines().count(), "{told}");
    let status = etcdctl.run(&["endpoint", "status", "--write-out", "json"]);
    let status: Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status[0]["Status"]["version"], "3.7.5", "{status}");
    for size in ["dbSize", "dbSizeInUse"] {
        assert!(status[0]["Status"][size].as_u64() > Some(0), "{status}");
    }
    assert!(etcdctl.run(&["endpoint", "hashkv"]).contains(&etcdctl.endpoint));
    etcdctl.run(&["defrag"]);
    let refused = etcdctl.output(&["member", "remove", "1"], "");
    let why = if has_machines { "api.admin_calls" } else { "paxosd does not offer" };
    assert!(String::from_utf8_lossy(&refused.stderr).contains(why), "{refused:?}");
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn etcd_restores_what_etcdctl_saves() {
    without_tls("another test covers tokens");
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let etcdctl = Etcdctl::of(&cluster, "client1");
    let granted = etcdctl.run(&["lease", "grant", "600"]);
    let lease = granted.split(' ').nth(1).unwrap();
    etcdctl.run(&["put", "temporary", "1", "--lease", lease]);
    for number in 1..=20 {
        etcdctl.run_with(&["put", &format!("long/{number}")], &"x".repeat(number * 5000));
    }
    etcdctl.run(&["del", "long/7"]);

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("etcd.db");
    let name = file.to_str().unwrap();
    etcdctl.run(&["snapshot", "save", name]);
    let status = etcdctl.run(&["snapshot", "status", name, "--write-out", "json"]);
    let status: Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status["revision"], 23, "{status}");
    let etcd = Etcd::restored(&file);
    let client = Server::at(cluster.node("client1").api_port);
    let all = json!({ "key": "AA==", "range_end": "AA==" });
    let kept = client.ask("/v3/kv/range", &all);
    assert_eq!(kept["count"], "20");
    assert_eq!(etcd.ask("/v3/kv/range", &all), kept);
    // With JSON, each part of the file is a line.
    let parts = client.messages("/v3/maintenance/snapshot", "{}".to_owned());
    let blob = |part: Value| STANDARD.decode(part["result"]["blob"].as_str().unwrap()).unwrap();
    assert_eq!(parts.flat_map(blob).collect::<Vec<u8>>(), std::fs::read(&file).unwrap());
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn the_keys_of_an_etcd_are_imported() {
    without_tls("another test covers tokens");
    let etcd = Etcd::start();
    etcd.ask("/v3/lease/grant", &json!({ "ID": 255, "TTL": 600 }));
    for page in 0..3 {
        let put = |number: usize| {
            let key = STANDARD.encode(format!("key/{}", 100 * page + number));
            let value = STANDARD.encode([&b"\xff"[..], &vec![b'x'; number * 100]].concat());
            json!({ "request_put": { "key": key, "value": value } })
        };
        etcd.ask("/v3/kv/txn", &json!({ "success": (0..100).map(put).collect::<Vec<_>>() }));
    }
    etcd.ask("/v3/kv/deleterange", &json!({ "key": STANDARD.encode("key/7") }));
    // The holder of a lock has changed its key after a rival came.
    for key in ["lock/holder", "lock/rival", "lock/holder"] {
        etcd.ask("/v3/kv/put", &json!({ "key": STANDARD.encode(key), "lease": 255 }));
    }
    let long = STANDARD.encode(vec![b'x'; 1 << 20]);
    etcd.ask("/v3/kv/put", &json!({ "key": STANDARD.encode("long"), "value": long }));

    let cluster = Cluster::start();
    cluster.wait_for_format();
    let mut etcdctl = Etcdctl::of(&cluster, "client1");
    etcdctl.endpoint = format!("127.0.0.1:{}", etcd.port());
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("etcd.db");
    etcdctl.run(&["snapshot", "save", file.to_str().unwrap()]);
    let import = |options: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
        command.args(["keys", "import"]).arg(&file).args(options);
        let output = command.env("PAXOSD_CONFIG", cluster.config_file()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let leases =
        "1 lease with the full time; without a renewal, the keys end with it: ff\n".to_owned();
    let imported = format!("import 302 keys with 2476 KiB, from revision 9\n{leases}");
    assert_eq!(import(&["--dry-run"]), format!("would {imported}"));
    assert_eq!(import(&[]), imported.replacen("import", "imported", 1));

    let client = Server::at(cluster.node("client1").api_port);
    let keys = |server: &Server| -> Vec<[Value; 3]> {
        let all = server.ask("/v3/kv/range", &json!({ "key": "AA==", "range_end": "AA==" }));
        let kvs = all["kvs"].as_array().unwrap().iter();
        kvs.map(|kv| ["key", "value", "lease"].map(|field| kv[field].clone())).collect()
    };
    assert_eq!(keys(&client), keys(&etcd));
    let lease = client.ask("/v3/lease/timetolive", &json!({ "ID": 255 }));
    assert_eq!(lease["grantedTTL"], "600");
    let created = |key: &str| -> u64 {
        let found = client.ask("/v3/kv/range", &json!({ "key": STANDARD.encode(key) }));
        found["kvs"][0]["create_revision"].as_str().unwrap().parse().unwrap()
    };
    assert!(created("lock/holder") < created("lock/rival"));

    // Again, after a key has changed.
    client.ask("/v3/kv/put", &json!({ "key": STANDARD.encode("key/8"), "value": "bmV3" }));
    let rest = "imported 0 keys with 0 KiB, from revision 9\n301 keys had the same value already\n";
    let kept = "1 key with another value or lease stayed; see --overwrite\n";
    let leases = leases.replace("the full time", "the time left");
    assert_eq!(import(&[]), format!("{rest}{kept}{leases}"));
    let replaced = "1 key had another value or lease, which was replaced\n";
    assert_eq!(import(&["--overwrite"]), format!("{rest}{replaced}{leases}"));
    assert_eq!(keys(&client), keys(&etcd));
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn the_password_of_etcdctl_is_a_token() {
    without_tls("certificates would need a file for etcdctl");
    let cluster = Cluster::start_with(ask_for_tokens);
    cluster.wait_for_format();
    let mut etcdctl = Etcdctl::of(&cluster, "client1");
    let refused = |etcdctl: &Etcdctl, text: &str| {
        let output = etcdctl.output(&["put", "a", "1"], "");
        let told = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && told.contains(text), "{told}");
    };
    refused(&etcdctl, "etcdserver: user name is empty");
    etcdctl.options = vec!["--user=anybody:wrong".to_owned()];
    refused(&etcdctl, "etcdserver: authentication failed, invalid user ID or password");
    etcdctl.options = vec![format!("--user=anybody:{}", testkit::secured::READER)];
    refused(&etcdctl, "etcdserver: permission denied");
    etcdctl.options = vec![format!("--user=anybody:{TOKEN}")];
    assert_eq!(etcdctl.run(&["put", "a", "1"]), "OK\n");
}
