//! One caller cannot shut the others out.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use paxosd::etcd::messages::{WatchCreateRequest, WatchRequest, WatchResponse};
use serde_json::{Value, json};
use testkit::grpc::blocking::Connection;
use testkit::ports::address;
use testkit::secured::{ask_for_tokens, without_tls};

use super::{TEAM_A, TEAM_B, ask, cluster_of, prepare, set_callers, start_together};

#[test]
fn a_port_that_one_caller_fills_still_serves_the_others_and_why_names_that_caller() {
    without_tls("the callers here show tokens of their own");
    let mut cluster = prepare(|config| {
        ask_for_tokens(config);
        config.limits.connections_max = 40;
    });
    set_callers(&cluster, &[TEAM_A, TEAM_B, ("c", "may: [read]")]);
    start_together(&mut cluster);
    let port = cluster.node("client1").api_port;
    let watch = |token: &str| {
        let mut stream = TcpStream::connect(address(port)).unwrap();
        let call = format!("GET /watch/keys?key={token}/k HTTP/1.1\r\nhost: a");
        write!(stream, "{call}\r\nauthorization: Bearer {token}\r\n\r\n").unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        status.ends_with(b"200").then_some(stream)
    };
    let mut watches = Vec::new();
    cluster.poll("a has all connections", || {
        watches.extend(watch("a"));
        (watches.len() == 40).then_some(())
    });

    // A watch of the reserve outlasts more refusals than the port keeps open.
    let mut other = watch("b").unwrap();
    assert!((0..100).all(|_| watch("a").is_none()));
    assert_eq!(ask(port, "b", "PUT /keys/b/k", &json!("seen")).status, 200);
    let mut events = Vec::new();
    while !events.windows(4).any(|it| it == b"seen") {
        let mut byte = [0];
        other.read_exact(&mut byte).unwrap();
        events.extend(byte);
    }
    assert_eq!(ask(port, "a", "GET /livez", &Value::Null).status, 200);
    let metrics = cluster.client(1).text("/metrics").unwrap();
    assert!(metrics.contains("paxosd_limit_used_percent 100\n"), "{metrics}");
    let report = cluster.client(1).get("/cluster?fresh=true").unwrap().json["findings"].to_string();
    assert!(report.contains("limit_near") && report.contains("Most come from a: 40."), "{report}");

    // Probes get through even when the reserve is full too.
    watches.extend((0..40).filter_map(|_| watch("b")));
    watches.extend((0..40).filter_map(|_| watch("c")));
    assert_eq!(ask(port, "", "POST /grpc.health.v1.Health/Check", &Value::Null).status, 200);
}

#[test]
fn the_watches_of_one_caller_leave_memory_for_the_others_and_why_names_that_caller() {
    let cluster = cluster_of(&[TEAM_A, TEAM_B]);
    let create = |token: &str, length: usize| {
        let key = format!("{token}/{}", "k".repeat(length)).into();
        let create_request = Some(WatchCreateRequest { key, ..WatchCreateRequest::default() });
        WatchRequest { create_request, ..WatchRequest::default() }
    };
    let begin = |token| {
        let connection = Connection::to(&cluster, "client1").with("token", token);
        let mut stream = connection.stream("/etcdserverpb.Watch/Watch", &create(token, 1));
        assert!(!stream.next::<WatchResponse>().unwrap().canceled);
        stream
    };
    let mut greedy = begin("a");
    for length in [500_000, 8000, 1] {
        let refusal = (0..200).find_map(|_| {
            greedy.send(&create("a", length));
            Some(greedy.next::<WatchResponse>().unwrap()).filter(|it| it.canceled)
        });
        assert!(refusal.unwrap().cancel_reason.contains("too many watches"));
    }

    begin("b");
    let report = cluster.client(1).get("/cluster?fresh=true").unwrap().json["findings"].to_string();
    assert!(
        report.contains("Watches take 88%") && report.contains("Most come from a:"),
        "{report}"
    );
}
