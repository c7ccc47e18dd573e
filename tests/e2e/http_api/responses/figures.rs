//! Metrics, health and events tell of keys as they do of the list.

use std::io::Write as _;
use std::process::{Command, Stdio};

use paxosd::types::FormatVersion;

use super::{grant, put};
use crate::Cluster;
use crate::keys::commands::{ok, start};
use crate::support::raw;

#[test]
fn writes_of_keys_count_in_the_latency_metric_and_on_the_page() {
    let cluster = start();
    let client = cluster.client(1);
    put(&client, "a", "x");
    let metrics = client.text("/metrics").unwrap();
    assert!(metrics.contains("\npaxosd_commit_duration_seconds_count 1\n"), "{metrics}");
    cluster.poll("the page has a rate", || {
        put(&client, "a", "x");
        let rate = client.get("/cluster").unwrap().json["rates"]["writes_per_s"].as_f64();
        rate.filter(|rate| *rate > 0.0)
    });
}

#[test]
fn a_client_node_shows_the_format_version_in_force() {
    let shows = |cluster: Cluster, format: u32| {
        cluster.poll("it shows the format", || {
            (cluster.health("client1")?.1["format_version"] == format).then_some(())
        });
    };
    shows(Cluster::machines_with(|_| {}), FormatVersion::NEWEST.get());
    shows(Cluster::ten_with(|config| config.cluster.format_max = 7), 7);
}

#[test]
#[ignore = "needs promtool"]
fn promtool_reads_the_text_format() {
    let cluster = start();
    put(&cluster.client(1), "a", "x");
    let port = cluster.node("client1").api_port;
    let answer = raw::call(port, "GET", "/metrics", &["accept: text/plain;version=0.0.4"], b"");
    assert_eq!(answer.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
    assert!(answer.body.contains("# TYPE paxosd_http_requests_total counter"), "{}", answer.body);
    let promtool = std::env::var("PROMTOOL").unwrap_or_else(|_| "promtool".to_owned());
    let mut check = Command::new(promtool);
    let mut check = check.args(["check", "metrics"]).stdin(Stdio::piped()).spawn().unwrap();
    check.stdin.take().unwrap().write_all(answer.body.as_bytes()).unwrap();
    assert!(check.wait().unwrap().success());
}

#[test]
fn the_events_show_writes_of_keys_and_not_the_clock_of_the_leases() {
    let cluster = start();
    let client = cluster.client(1);
    grant(&client);
    let revision = put(&client, "config/color%0A", "blue")["revision"].clone();
    let slot = cluster.number("learner1", "delivered_slot").unwrap();
    cluster.poll("ten ticks are delivered", || {
        cluster.number("learner1", "delivered_slot").filter(|now| *now > slot + 10)
    });
    for node in ["proposer1", "acceptor1", "learner1"] {
        let logs = cluster.node_caller(node).get("/view-logs?limit=1000").unwrap().json;
        let events = logs["events"].as_array().unwrap().iter();
        let mut later =
            events.filter(|it| it["slot"].as_u64() > Some(slot) && it["kind"] != "trim");
        assert_eq!(later.next(), None, "{node}");
    }
    let newest = ok(&cluster, "logs learner1 --limit 1");
    assert!(
        newest.ends_with(&format!(": writes config/color\\n, revision {revision}\n")),
        "{newest}"
    );
}
