//! The command line moves to another node when its node hangs or is cut off.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use hyper::Method;
use testkit::http::TOKEN;
use testkit::layout::apart;
use testkit::network::Network;
use testkit::process::Process;

use crate::Cluster;

/// Far more than a move takes on a slow machine, and far less than three missed heartbeats.
const MOVED_WITHIN: Duration = Duration::from_secs(15);

#[test]
fn every_command_passes_a_node_that_hangs() {
    apart("it pauses one node");
    let cluster = Cluster::ten();
    cluster.wait_for_format();
    let streams = Streams::start(&cluster);
    cluster.pause("client1");
    streams.check_moved(&cluster);
    check_requests(&cluster);
    // What has waited in its sockets arrives now.
    let written = || cluster.client(2).get("/keys").unwrap().json;
    let (keys, values) = (written(), cluster.values("learner1"));
    cluster.resume("client1");
    assert_eq!(cluster.client(1).send("last").unwrap().status, 200);
    assert_eq!((written(), cluster.values("learner1").len()), (keys, values.len() + 1));
}

#[test]
fn every_command_passes_a_machine_that_is_cut_off() {
    let (cluster, mut network) = Network::three_machines();
    let streams = Streams::start(&cluster);
    let mut alone = Run::start(&cluster, "alone", &["get", "client1", "/watch/keys"]);
    alone.wait_printed(&cluster, "progress");
    network.cut_off("client1");
    streams.check_moved(&cluster);
    check_requests(&cluster);
    assert_eq!(alone.end(&cluster), 0, "the node ends a stream that gets no changes");
    assert_eq!(cluster.client(1).get("/watch/keys").unwrap().status, 503);
}

#[test]
fn keys_are_read_without_a_quorum_and_hints_name_only_options_of_the_command() {
    apart("the learners must keep running while the acceptors are killed");
    let mut cluster = Cluster::ten();
    cluster.wait_for_format();
    assert_eq!(run(&cluster, &["keys", "put", "color", "blue"]).0, 0);
    for learner in ["learner1", "learner2"] {
        assert_eq!(cluster.node_caller(learner).get("/keys/color").unwrap().status, 200);
    }
    cluster.kill9("acceptor1");
    cluster.kill9("acceptor2");
    let stale = |line: &[&str]| run(&cluster, &[line, &["--stale"]].concat());
    assert_eq!(stale(&["keys", "get", "color"]), (0, "blue".to_owned()));
    assert_eq!(stale(&["keys", "list"]), (0, "color\n".to_owned()));
    for line in [&["keys", "watch"][..], &["keys", "put", "color", "red"]] {
        let (code, said) = run(&cluster, &[line, &["--timeout-ms", "400"]].concat());
        assert!(matches!(code, 3 | 5) && !said.contains("--stale"), "{line:?}: {code} {said}");
    }
}

#[test]
fn a_key_or_a_value_that_is_too_large_is_refused() {
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let value = cluster.data_dir().join("value");
    fs::write(&value, vec![b'x'; 3 * cluster.config.limits.request_bytes]).unwrap();
    let put = ["keys", "put", "a", "-"];
    let mut put = Run::reading(&cluster, "put", &put, File::open(value).unwrap().into());
    assert_eq!(put.end(&cluster), 4, "{}", put.printed());
    assert!(put.printed().contains("limits.request_bytes"), "{}", put.printed());
    let (code, said) = run(&cluster, &["keys", "put", &"k".repeat(70_000), "value"]);
    assert_eq!((code, said.lines().next()), (4, Some("paxosd: the key is too long for a URL")));
}

#[test]
fn a_watch_prints_a_revision_of_more_than_16_mib() {
    let cluster = Cluster::start();
    cluster.wait_for_format();
    // JSON writes each of these bytes as six.
    let long = "%01".repeat(4000);
    for number in 0..720 {
        change(&cluster, &Method::PUT, &format!("/keys/a/{long}{number}"));
    }
    let deleted = cluster.client(1).call(Method::DELETE, "/keys?prefix=a/", &[], "").unwrap();
    let from = deleted.json["revision"].to_string();
    change(&cluster, &Method::PUT, "/keys/a/after");
    let watch = Run::start(&cluster, "watch", &["keys", "watch", "a/", "--from", &from]);
    watch.wait_printed(&cluster, "a/after");
    assert_eq!(watch.printed().matches("delete\t").count(), 720);
}

/// Writes and reads with commands that ask client1 first.
fn check_requests(cluster: &Cluster) {
    for (line, printed) in [
        (&["send", "once"][..], "ok: index"),
        (&["read", "--limit", "1"], "\"once\""),
        (&["keys", "put", "color", "blue"], "ok: revision"),
        (&["keys", "get", "color"], "blue"),
        (&["keys", "list", "col"], "color"),
        (&["keys", "delete", "color"], "ok: revision"),
    ] {
        // A command that waits for its share of this time is too late.
        let (begin, line) = (Instant::now(), [line, &["--timeout-ms", "60000"]].concat());
        let (code, said) = run(cluster, &line);
        assert!(code == 0 && said.starts_with(printed), "{line:?}: {code} {said}");
        assert!(begin.elapsed() < MOVED_WITHIN, "{line:?}: {:?}", begin.elapsed());
    }
}

/// Commands that wait for something at client1.
struct Streams {
    watch: Run,
    follow: Run,
    waiter: Run,
}

impl Streams {
    fn start(cluster: &Cluster) -> Self {
        let client = cluster.client(2);
        let lease = client.post("/leases", &serde_json::json!({ "ttl": 600 })).unwrap().json;
        change(cluster, &Method::PUT, &format!("/keys/job/holder?lease={}", lease["id"]));
        let waiter = Run::start(cluster, "waiter", &["lock", "job", "--ttl", "600", "--", "true"]);
        waiter.wait_printed(cluster, "waiting for another process");
        let watch = Run::start(cluster, "watch", &["keys", "watch", "news/"]);
        cluster.poll("the watch has begun", || {
            change(cluster, &Method::PUT, "/keys/news/before");
            watch.printed().contains("news/before").then_some(())
        });
        assert_eq!(client.send("before").unwrap().status, 200);
        let follow = Run::start(cluster, "follow", &["read", "--follow"]);
        follow.wait_printed(cluster, "before");
        Self { watch, follow, waiter }
    }

    /// Makes happen at client2 what they wait for.
    fn check_moved(mut self, cluster: &Cluster) {
        cluster.poll("client2 writes", || {
            cluster.client(2).send_as("after", "after").ok().filter(|it| it.status == 200)
        });
        change(cluster, &Method::PUT, "/keys/news/after");
        change(cluster, &Method::DELETE, "/keys/job/holder");
        let begin = Instant::now();
        self.watch.wait_printed(cluster, "news/after");
        self.follow.wait_printed(cluster, "after");
        assert_eq!(self.waiter.end(cluster), 0, "{}", self.waiter.printed());
        assert!(begin.elapsed() < MOVED_WITHIN, "{:?}", begin.elapsed());
        assert_eq!(self.follow.printed().matches("\"before\"\n").count(), 1);
    }
}

/// Changes a key through client2, also if an election comes between.
fn change(cluster: &Cluster, method: &Method, path: &str) {
    cluster.poll(&format!("{method} {path} is done"), || {
        let answer = cluster.client(2).call(method.clone(), path, &[], "").ok()?;
        matches!(answer.status, 200 | 404).then_some(())
    });
}

/// The exit code of a command, and what it has printed.
pub(crate) fn run(cluster: &Cluster, args: &[&str]) -> (i32, String) {
    let mut run = Run::start(cluster, "run", args);
    (run.end(cluster), run.printed())
}

/// A command that asks the cluster. It is killed when this is dropped.
pub(crate) struct Run {
    process: Process,
    /// The file with both of its outputs.
    output: PathBuf,
}

impl Run {
    pub(crate) fn start(cluster: &Cluster, name: &str, args: &[&str]) -> Self {
        Self::reading(cluster, name, args, Stdio::null())
    }

    fn reading(cluster: &Cluster, name: &str, args: &[&str], input: Stdio) -> Self {
        let output = cluster.log_file(name);
        fs::write(&output, "").unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
        command.args(args).env("PAXOSD_CONFIG", cluster.config_file()).env("PAXOSD_TOKEN", TOKEN);
        Self { process: Process::start(command.stdin(input), &output).unwrap(), output }
    }

    pub(crate) fn printed(&self) -> String {
        fs::read_to_string(&self.output).unwrap()
    }

    pub(crate) fn wait_printed(&self, cluster: &Cluster, text: &str) {
        let what = format!("{} has `{text}`", self.output.display());
        cluster.poll(&what, || self.printed().contains(text).then_some(()));
    }

    pub(crate) fn end(&mut self, cluster: &Cluster) -> i32 {
        let what = format!("the writer of {} has ended", self.output.display());
        cluster.poll(&what, || self.process.try_wait().unwrap()).code().unwrap()
    }
}
