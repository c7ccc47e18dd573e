//! Streams reach ordinary clients whole.

use std::io::{BufRead, BufReader, Write as _};

use serde_json::{Value, json};
use testkit::secured;

use super::put;
use crate::Cluster;
use crate::keys::commands::start;

#[test]
fn each_chunk_of_a_watch_in_json_is_one_message() {
    let cluster = start();
    let (client, port) = (cluster.client(1), cluster.node("client1").api_port);
    let first = put(&client, "a", "x")["revision"].clone();
    let watch = json!({ "create_request": { "key": "YQ==", "start_revision": first } }).to_string();
    let mut stream = secured::connect(port);
    let (token, length) = (secured::token_line(port), watch.len());
    let head = format!("POST /v3/watch HTTP/1.1\r\nhost: a\r\n{token}content-length: {length}");
    write!(stream, "{head}\r\n\r\n{watch}").unwrap();
    let mut stream = BufReader::new(stream);
    while line(&mut stream) != "\r\n" {}
    let mut next = || {
        let size = usize::from_str_radix(line(&mut stream).trim(), 16).unwrap();
        let mut chunk = vec![0; size + 2];
        std::io::Read::read_exact(&mut stream, &mut chunk).unwrap();
        serde_json::from_slice::<Value>(&chunk).unwrap()["result"].clone()
    };
    assert_eq!(next()["created"], true);
    assert_eq!(next()["events"][0]["kv"]["value"], "eA==");
    put(&client, "a", &"x".repeat(999_999));
    assert_eq!(next()["events"][0]["kv"]["value"].as_str().unwrap().len(), 1_333_332);
}

#[test]
fn every_client_node_streams_the_list_and_its_caller_resumes_after_a_failure() {
    let mut cluster = Cluster::ten();
    let client = cluster.client(2);
    let long = "x".repeat(900_000);
    assert_eq!(client.send("old").unwrap().status, 200);
    let mut stream = client.stream("/watch?from=1", None);
    assert_eq!(client.send(&long).unwrap().status, 200);
    for (index, value) in [(1, "old"), (2, &long)] {
        let (id, event) = stream.next_event();
        assert!(id == index && event["value"] == value, "{index}");
    }
    for (index, learner) in [(3, "learner1"), (4, "learner2")] {
        cluster.kill9(learner);
        assert_eq!(client.send("new").unwrap().status, 200);
        assert_eq!(client.stream("/watch?from=1", Some(index - 1)).next_event().0, index);
        cluster.start_node(learner);
        cluster.wait_healthy(learner);
    }
    // An open stream does not keep its node from stopping.
    let _open = client.stream("/watch", None);
    assert!(cluster.terminate("client2").success());
    assert!(!cluster.log("client2").contains("in time"));
}

fn line(from: &mut impl BufRead) -> String {
    let mut line = String::new();
    assert!(from.read_line(&mut line).unwrap() > 0, "the stream has ended");
    line
}
