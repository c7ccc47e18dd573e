//! What other websites and the callers of monitor ports can see.

use testkit::secured::without_tls;

use crate::Cluster;
use crate::keys::commands::ok;
use crate::support::raw;

#[test]
fn a_website_whose_name_resolves_to_a_node_can_neither_read_nor_write() {
    without_tls("a browser compares the name with the certificate");
    let cluster = Cluster::start_with(|config| {
        config.api.cors_origins.push("https://ingress.example".to_owned());
    });
    let status = |call: &str, host: &str, header: &str| {
        let request =
            format!("{call} HTTP/1.1\r\nhost: {host}\r\n{header}\r\nconnection: close\r\n\r\n");
        let response = raw::exchange(cluster.node("client1").api_port, request.as_bytes());
        String::from_utf8_lossy(&response[9..12]).into_owned()
    };
    let browser = "accept-language: en";
    for call in ["PUT /keys/a", "GET /keys/a", "GET /view-logs", "GET /", "GET /version"] {
        assert_eq!(status(call, "site.example:6001", "user-agent: curl/8"), "200", "{call}");
        assert_eq!(status(call, "site.example:6001", browser), "403", "{call}");
        for own in ["192.168.49.2", "localhost:6001", "client1:6001", "ingress.example"] {
            assert_eq!(status(call, own, browser), "200", "{call} at {own}");
        }
    }
    assert_eq!(status("GET /readyz", "site.example", browser), "200");
}

#[test]
fn monitor_ports_of_machines_show_only_sizes() {
    check_monitor_ports(&Cluster::start_with(|_| {}));
}

#[test]
fn monitor_ports_of_single_nodes_show_only_sizes() {
    check_monitor_ports(&Cluster::ten());
}

fn check_monitor_ports(cluster: &Cluster) {
    cluster.wait_for_format();
    ok(cluster, "keys put secret-key secret");
    let event = r#"{"key":"secret-name","value":"secret-event"}"#;
    assert_eq!(raw::post(cluster.node("client1").api_port, "/events", event).status, 200);
    ok(cluster, "send secret-value");
    cluster.poll("the API port shows the value", || {
        let report = cluster.client(1).get("/cluster").unwrap().json;
        (report["values"][1]["text"] == r#""secret-value""#).then_some(())
    });
    assert!(ok(cluster, "status -o json").contains("secret-value"));
    assert!(ok(cluster, "logs").contains("writes secret-key"));

    for node in ["proposer1", "acceptor1", "learner1", "client1"] {
        let states = ["", "?brief=true", "?state=false"].map(|form| format!("/view-logs{form}"));
        for path in states.iter().map(String::as_str).chain(["/cluster", "/metrics"]) {
            let shown = cluster.monitor(node).text(path).unwrap();
            assert!(shown.contains(['{', '#']) && !shown.contains("secret"), "{node}: {shown}");
        }
    }
    let report = cluster.monitor("client1").get("/cluster").unwrap().json;
    assert_eq!(report["values"][1]["bytes"], 14, "{report}");

    for (node, path) in
        [("learner1", "/view-logs?follow=true&since=0"), ("client1", "/cluster/events")]
    {
        let ports = [(cluster.node_caller(node), true), (cluster.monitor(node), false)];
        for (port, shows_keys) in ports {
            let shown = port.stream(path, None).text_until(|text| {
                text.contains(", revision ") && (node == "learner1" || text.contains("can_write"))
            });
            assert_eq!(shown.contains("secret-key"), shows_keys, "{path}: {shown}");
            assert!(shows_keys || !shown.contains("secret"), "{path}: {shown}");
        }
    }
}
