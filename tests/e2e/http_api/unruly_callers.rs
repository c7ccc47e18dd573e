//! A node keeps working whatever callers, proxies and readers of its log do.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command, Stdio};

use paxosd::api::files;
use paxosd::types::Role;
use rustix::fs::{CWD, FileType, Mode, OFlags, fcntl_getfl, fcntl_setfl, mknodat};
use rustix::process::{Resource, Rlimit, prlimit};
use serde_json::{Value, json};
use testkit::layout::apart;

use crate::Cluster;
use crate::support::raw;
use crate::support::segment::with_segments_of;

/// Open files of a node whose limit somebody lowers.
const FILES: u64 = 256;

const NDJSON: &str = "content-type: application/x-ndjson";

#[test]
fn idle_callers_take_no_file_from_the_disk_and_the_links() {
    apart("it needs the process of one node");
    let mut cluster = Cluster::ten_with(|config| {
        with_segments_of(config, 512 << 10);
    });
    files::raise_limit();
    let mut idle = Vec::new();
    for name in ["acceptor1", "learner1"] {
        let limit = Rlimit { current: Some(FILES), maximum: Some(FILES) };
        prlimit(Some(cluster.pid(name)), Resource::Nofile, limit).unwrap();
        let node = cluster.node(name);
        for _ in 0..FILES + 44 {
            idle.push(TcpStream::connect((Ipv4Addr::LOCALHOST, node.api_port)).unwrap());
        }
        for port in [node.api_port, node.monitor_port] {
            assert_eq!(raw::get(port, "/livez").status, 200);
        }
    }
    // Now a quorum needs the acceptor, and the leader a new link to it.
    cluster.kill9("acceptor2");
    for proposer in cluster.names_of(Role::Proposer) {
        cluster.kill9(&proposer);
        cluster.start_node(&proposer);
    }
    cluster.leader();
    cluster.wait_connected("client1");
    let value = "x".repeat(50_000);
    let count = 60;
    for number in 0..count {
        // Some segments of every journal.
        let answer = cluster.client(1).send(&format!("{number} {value}")).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.json);
    }
    assert_eq!(cluster.agreed_values(&["learner1", "learner2"]).len(), count);
    drop(idle);
}

/// A process that is to be `name`, with its outputs in `log`.
fn start_with_log(cluster: &Cluster, name: &str, log: &File) -> Child {
    Command::new(env!("CARGO_BIN_EXE_paxosd"))
        .env_clear()
        .arg("run")
        .arg("--config")
        .arg(cluster.config_file())
        .args(["--name", name, "--parent", &std::process::id().to_string()])
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log.try_clone().unwrap())
        .spawn()
        .unwrap()
}

/// Fills the pipe that `end` writes to.
fn fill(end: &mut File) {
    let flags = fcntl_getfl(&*end).unwrap();
    fcntl_setfl(&*end, flags | OFlags::NONBLOCK).unwrap();
    for size in [1 << 20, 1] {
        let text = vec![b'\n'; size];
        let error = loop {
            if let Err(error) = end.write(&text) {
                break error;
            }
        };
        assert_eq!(error.kind(), ErrorKind::WouldBlock);
    }
    fcntl_setfl(&*end, flags).unwrap();
}

#[test]
fn a_log_that_nobody_reads_holds_up_neither_a_node_nor_its_end() {
    apart("it needs the process of one node");
    let mut cluster = Cluster::ten();
    cluster.kill9("client2");
    let (_reader, writer) = std::io::pipe().unwrap();
    let mut log = File::from(std::os::fd::OwnedFd::from(writer));
    fill(&mut log);
    let node = start_with_log(&cluster, "client2", &log);
    cluster.running.insert("client2".to_owned(), node.into());
    cluster.wait_healthy("client2");
    cluster.poll("it takes a value", || {
        cluster.client(2).send("a").ok().filter(|answer| answer.status == 200)
    });
    // One that cannot start has to say why, and ends without.
    let mut second = start_with_log(&cluster, "client2", &log);
    let status = cluster.poll("the second one ends", || second.try_wait().unwrap());
    assert_eq!(status.code(), Some(4));
    assert!(cluster.terminate("client2").success());
}

#[test]
fn a_node_that_still_reads_its_disk_ends_when_it_is_told_to() {
    let mut cluster = Cluster::ten();
    assert!(cluster.terminate("learner1").success());
    let checkpoint = cluster.data_dir().join("learner1/checkpoint");
    drop(fs::remove_file(&checkpoint));
    // A disk that does not answer: to open this waits for a writer.
    mknodat(CWD, &checkpoint, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
    cluster.start_node("learner1");
    let port = cluster.node("learner1").api_port;
    cluster.poll("it has its ports", || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok());
    assert!(cluster.terminate("learner1").success());
}

#[test]
fn a_reader_of_events_that_comes_back_after_a_restart_sees_the_new_ones() {
    let mut cluster = Cluster::ten();
    let follow = |cluster: &Cluster, last| {
        cluster.node_caller("acceptor1").stream("/view-logs?follow=true&since=0", last)
    };
    let (first_id, first) = follow(&cluster, None).next_event();
    assert_eq!(first["seq"], 1);
    cluster.kill9("acceptor1");
    cluster.start_node("acceptor1");
    cluster.wait_healthy("acceptor1");
    let (id, event) = follow(&cluster, Some(first_id)).next_event();
    assert_eq!(event["seq"], 1, "{event}");
    assert_ne!(event["at"], first["at"]);
    let (_, next) = follow(&cluster, Some(id)).next_event();
    assert_eq!(next["seq"], 2, "{next}");
    // So does one who asks for pages.
    let page = cluster.node_caller("acceptor1").get("/view-logs?since=1000000&limit=1").unwrap();
    assert_eq!(page.json["events"][0]["seq"], 1);
}

#[test]
fn a_key_in_quotes_is_the_same_key() {
    let cluster = Cluster::ten();
    let (client, proposer) = (cluster.node("client1").api_port, cluster.node("proposer1").api_port);
    let json = "content-type: application/json";
    let key = |key: &str| format!("idempotency-key: {key}");
    let index = |port, path, key: &str, value: &str| -> Value {
        let body = format!("{{\"value\":{value}}}");
        let answer = raw::call(port, "POST", path, &[json, key], body.as_bytes());
        assert_eq!(answer.status, 200, "{}", answer.body);
        answer.json()["index"].clone()
    };
    assert_eq!(index(client, "/send", &key("\"order-1\""), "1"), 1);
    assert_eq!(index(client, "/send", &key("order-1"), "1"), 1);
    assert_eq!(index(proposer, "/propose", &key("\"order-1\""), "1"), 1);
    let lines = raw::call(client, "POST", "/send", &[NDJSON, &key("\"load\"")], b"2\n3\n");
    assert_eq!(lines.status, 200, "{}", lines.body);
    assert_eq!(index(client, "/send", &key("load/2"), "3"), 3);
    for (port, path, kind) in
        [(client, "/send", json), (client, "/send", NDJSON), (proposer, "/propose", json)]
    {
        let body = br#"{"value":4}"#;
        let refused = raw::call(port, "POST", path, &[kind, &key("\"order-1")], body);
        let refused = refused.problem(400, "Bad Idempotency-Key");
        assert_eq!(refused["outcome"], "not_applied");
    }
    assert_eq!(cluster.agreed_values(&["learner1", "learner2"]), [1, 2, 3]);
}

#[test]
fn every_answer_and_every_line_says_alike_whether_it_went_well() {
    let cluster = Cluster::ten();
    let port = |name: &str| cluster.node(name).api_port;
    let begins = |answer: &raw::Raw, begin: &str| {
        assert!(answer.body.starts_with(begin), "{}", answer.body);
        assert!(answer.body.ends_with("}\n"), "{}", answer.body);
    };
    let good = [
        raw::post(port("client1"), "/send", r#"{"value":1}"#),
        raw::post(port("client1"), "/send?wait=false", r#"{"value":2}"#),
        raw::post(port("proposer1"), "/propose", r#"{"value":3}"#),
        raw::post(port("proposer1"), "/heartbeat", "{}"),
        raw::get(port("client1"), "/get-responses"),
        raw::get(port("acceptor1"), "/view-logs"),
        raw::get(port("acceptor1"), "/gossip/nodes"),
        raw::get(port("acceptor1"), "/health"),
        raw::get(port("acceptor1"), "/readyz"),
        raw::get(port("acceptor1"), "/livez?verbose"),
    ];
    for answer in &good {
        assert!(answer.status < 300, "{}", answer.body);
        begins(answer, "{\"ok\":true");
    }
    let bad = [
        raw::post(port("client1"), "/send", "{}"),
        raw::post(port("acceptor1"), "/gossip", "{}"),
        raw::get(port("acceptor1"), "/nowhere"),
    ];
    for answer in &bad {
        begins(answer, "{\"ok\":false");
    }
    let stream = raw::call(port("client1"), "POST", "/send", &[NDJSON], b"4\noops\n");
    let lines: Vec<Value> =
        stream.body.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let lines: Vec<&Value> = lines.iter().filter(|line| line.is_object()).collect();
    assert_eq!((&lines[0]["ok"], &lines[0]["status"]), (&json!(true), &json!("value sent")));
    assert_eq!((&lines[1]["ok"], &lines[1]["status"]), (&json!(false), &json!(400)));
}

#[test]
fn a_compressed_body_is_refused_as_one() {
    let cluster = Cluster::ten();
    let port = cluster.node("client1").api_port;
    for kind in ["content-type: application/json", NDJSON] {
        let headers = [kind, "content-encoding: gzip"];
        let refused = raw::call(port, "POST", "/send", &headers, b"\x1f\x8b\x08");
        let document = refused.problem(415, "Unsupported content coding");
        assert_eq!(refused.header("accept-encoding"), Some("identity"));
        assert!(document["detail"].as_str().unwrap().contains("gzip"), "{document}");
        assert_eq!(document["outcome"], "not_applied");
    }
}
