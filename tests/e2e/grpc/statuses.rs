//! A caller of gRPC always gets a status of gRPC, and what else its clients expect of a server.

use std::process::Command;

use paxosd::config::TlsMode;
use paxosd::etcd::messages::{
    HealthCheckRequest, HealthCheckResponse, LockRequest, MemberListResponse, ServingStatus,
};
use prost::Message as _;
use rustix::process::Signal;
use serde_json::json;
use testkit::grpc::blocking::Connection;
use testkit::secured::{certify, settings, without_tls};

use super::{
    CHECK_HEALTH, KEEP_ALIVE, LOCK, OK, PUT, RANGE, WATCH_HEALTH, count, put, renewals, start_with,
    watch,
};
use crate::Cluster;

#[test]
fn a_call_at_the_wrong_path_node_or_port_is_unimplemented() {
    let cluster = Cluster::ten();
    let connection = Connection::to(&cluster, "client1");
    let learner = Connection::to(&cluster, "learner1");
    let monitor = Connection::at(&cluster, cluster.node("client1").monitor_port);
    for (connection, path, text) in [
        (&connection, "/other.Service/Call", "there is nothing at /other.Service/Call"),
        (&connection, "/grpc.health.v1.Health/List", "there is nothing at"),
        (&connection, "/health", "does not take POST"),
        (&learner, RANGE, "client1 serves it"),
        (&monitor, RANGE, "client1 serves it"),
    ] {
        let status = connection.call(path, &()).status();
        assert!(status.0 == 12 && status.1.contains(text), "{path}: {status:?}");
    }
}

#[test]
fn a_refused_call_counts_with_the_status_that_it_has_in_json() {
    let (cluster, connection) = start_with(|_| {});
    assert_eq!(connection.call(PUT, &()).status().0, 3);
    assert_eq!(cluster.client(1).post("/v3/kv/put", &json!({})).unwrap().status, 400);
    let metrics = cluster.client(1).text("/metrics").unwrap();
    assert!(metrics.contains("{route=\"/v3/kv/put\",code=\"400\"} 2\n"), "{metrics}");
}

#[test]
fn the_version_is_one_that_kubeadm_accepts_unless_the_file_names_another() {
    for (named, server, of_cluster) in
        [(None, "3.7.5", "3.7.0"), (Some("3.5.17"), "3.5.17", "3.5.0")]
    {
        let mut cluster = Cluster::prepare(|config| {
            if let Some(named) = named {
                named.clone_into(&mut config.client.etcd_version);
            }
        });
        cluster.start_node("client1");
        let version = cluster.poll("client1 answers", || cluster.client(1).get("/version").ok());
        assert_eq!(version.json, json!({ "etcdserver": server, "etcdcluster": of_cluster }));
    }
}

#[test]
fn a_full_port_is_unavailable() {
    without_tls("the client for gRPC does not encrypt");
    let mut cluster = Cluster::prepare(|config| config.limits.connections_max = 8);
    cluster.start_node("client1");
    cluster.poll("client1 answers", || cluster.health("client1"));
    let mut busy = Vec::new();
    let status = cluster.poll("the port is full", || {
        let mut call = Connection::to(&cluster, "client1").call(WATCH_HEALTH, &());
        let refused = call.next::<HealthCheckResponse>().err();
        busy.push(call);
        refused
    });
    assert!(status.0 == 14 && status.1.contains("all 8 connections"), "{status:?}");
}

#[test]
fn a_caller_without_tls_learns_that_it_is_required() {
    without_tls("it sets up TLS itself");
    let mut cluster = Cluster::prepare(|config| {
        config.tls = settings(&config.data_dir.join("tls"), TlsMode::Required);
    });
    certify(&cluster.config_file(), &cluster.data_dir().join("tls"), None);
    cluster.start_node("client1");
    cluster.poll("client1 answers", || cluster.health("client1"));
    let status = Connection::to(&cluster, "client1").call(PUT, &put("k", 1)).status();
    assert!(status.0 == 7 && status.1.starts_with("TLS required"), "{status:?}");
}

#[test]
fn the_health_service_knows_its_names_and_says_when_the_node_stops() {
    let (cluster, connection) = start_with(|_| {});
    let ask = |path, service: &str| {
        let request = HealthCheckRequest { service: service.to_owned() };
        connection.call(path, &request).next::<HealthCheckResponse>().map(|it| it.status)
    };
    assert_eq!(ask(CHECK_HEALTH, ""), Ok(ServingStatus::Serving));
    assert_eq!(ask(CHECK_HEALTH, "etcdserverpb.KV"), Ok(ServingStatus::Serving));
    assert_eq!(ask(CHECK_HEALTH, "other"), Err((5, "unknown service".to_owned())));
    assert_eq!(ask(WATCH_HEALTH, "other"), Ok(ServingStatus::ServiceUnknown));
    let mut health = connection.call(WATCH_HEALTH, &());
    assert_eq!(health.next(), Ok(HealthCheckResponse { status: ServingStatus::Serving }));
    let open = [renewals(&connection), watch(&connection)];

    cluster.signal("client1", Signal::TERM);

    assert_eq!(health.next(), Ok(HealthCheckResponse { status: ServingStatus::NotServing }));
    for call in open.into_iter().chain([health]) {
        assert_eq!(call.status(), (14, "etcdserver: server stopped".to_owned()));
    }
}

#[test]
fn a_call_ends_at_its_timeout_even_if_its_caller_does_not_cancel_it() {
    let (cluster, connection) = start_with(|_| {});
    let exceeded = (4, "context deadline exceeded".to_owned());
    let within = |timeout| connection.with("grpc-timeout", timeout);
    let lock = LockRequest { name: "lock".into(), lease: 0 };
    assert_eq!(within("99999999H").call(LOCK, &lock).status(), OK);

    let (waiter, stream) = (within("2S").call(LOCK, &lock), within("300m").call(WATCH_HEALTH, &()));

    assert_eq!([waiter.status(), stream.status()], [exceeded.clone(), exceeded.clone()]);
    cluster.poll("the waiter has left", || (count(&connection, "lock/") == 1).then_some(()));
    assert_eq!(within("1n").call(PUT, &put("late", 1)).status(), exceeded);
    assert_eq!(within("soon").call(PUT, &put("late", 1)).status().0, 13);
    assert_eq!(count(&connection, "late"), 0);
}

#[test]
fn the_limit_on_requests_counts_for_json_single_messages_and_streams() {
    const LIMIT: usize = 50_000;
    let (cluster, connection) = start_with(|config| {
        config.limits.request_bytes = LIMIT;
        config.limits.value_bytes = LIMIT;
    });
    let too_large = (3, "etcdserver: request is too large".to_owned());
    let longest = LIMIT - (put("k", LIMIT).encoded_len() - LIMIT);
    assert_eq!(connection.call(PUT, &put("k", longest)).status(), OK);
    assert_eq!(connection.call(PUT, &put("k", longest + 1)).status(), too_large);
    assert_eq!(connection.stream(KEEP_ALIVE, &put("k", longest + 1)).status(), too_large);
    let body = json!({ "key": "aw==", "value": "A".repeat(LIMIT) });
    let refused = cluster.client(1).post("/v3/kv/put", &body).unwrap();
    assert_eq!((refused.status, refused.json["message"].as_str()), (400, Some(&*too_large.1)));
}

#[test]
fn members_have_peer_urls_and_json_is_read_as_etcd_reads_it() {
    let (cluster, connection) = start_with(|_| {});
    let mut list = connection.call("/etcdserverpb.Cluster/MemberList", &());
    let members = list.next::<MemberListResponse>().unwrap().members;
    // The peer port of a machine follows that of its callers.
    let port = cluster.node("client1").api_port + u16::from(members[0].name == "machine1");
    let url = format!("http://127.0.0.1:{port}");
    assert_eq!(members[0].peerURLs, [url]);
    for (path, body) in [
        ("/v3/lease/grant", json!({ "ID": "1e2", "TTL": 30.0 })),
        ("/v3/kv/put", json!({ "key": "Zm9v\n", "value": "YmFy\n", "lease": 100 })),
    ] {
        let answer = cluster.client(1).post(path, &body).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.json);
    }
    assert_eq!(count(&connection, "foo"), 1);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn etcdctl_may_send_a_url_as_its_authority() {
    let (cluster, _) = start_with(|_| {});
    let url = format!("http://127.0.0.1:{}", cluster.node("client1").api_port);
    for command in ["endpoint status", "endpoint status --cluster", "endpoint hashkv", "defrag"] {
        let mut etcdctl = Command::new("etcdctl");
        etcdctl.env("ETCDCTL_API", "3").args(["--endpoints", &url]).args(command.split(' '));
        let output = etcdctl.output().expect("etcdctl is installed (Debian: etcd-client)");
        assert!(output.status.success(), "{command}: {output:?}");
    }
}
