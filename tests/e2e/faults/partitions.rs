//! Cut links, and machines that are cut off from the others.

use std::time::Duration;

use hyper::Method;
use serde_json::json;
use testkit::layout;
use testkit::network::Network;
use tokio::time::timeout;

use crate::Cluster;

#[test]
fn a_machine_that_is_cut_off_refuses_writes_at_once_until_its_links_are_back() {
    let (cluster, mut network) = Network::three_machines();
    let (alone, other) = (cluster.client(1), cluster.client(2));
    let cut = network.cut_off("client1");
    wait_told(&cluster, "client1", "cut-off", "cut-off");
    // Without the refusal, these would outlast the test.
    let refusals = [
        alone.post("/send?timeout_ms=60000", &json!({ "value": "refused" })),
        alone.post("/send?timeout_ms=60000&wait=false", &json!({ "value": "refused" })),
        alone.call(Method::PUT, "/keys/refused?timeout_ms=60000", &[], "refused"),
    ];
    for refusal in refusals.map(Result::unwrap) {
        let outcome = &refusal.json["outcome"];
        assert_eq!((refusal.status, outcome), (503, &json!("not_applied")), "{}", refusal.json);
    }
    assert_eq!(alone.get("/health").unwrap().json["health"], "false");
    assert_eq!(alone.get("/readyz?connected").unwrap().status, 503);
    write_through(&cluster, 2, "a");
    network.heal(cut);
    write_through(&cluster, 1, "b");
    assert_eq!(cluster.agreed_values(&["learner1", "learner2", "learner3"]), ["a", "b"]);
    assert_eq!(other.get("/keys/refused").unwrap().status, 404);
}

#[test]
fn a_watch_of_the_list_ends_on_a_machine_that_is_cut_off_and_a_browser_goes_on() {
    let (cluster, mut network) = Network::three_machines();
    write_through(&cluster, 1, "earlier");
    let alone = cluster.client(1);
    let mut stream = alone.stream("/watch", None);
    network.cut_off("client1");
    let end = async { timeout(Duration::from_secs(60), stream.read_event()).await };
    assert_eq!(cluster.runtime().block_on(end), Ok(None));
    write_through(&cluster, 2, "meanwhile");
    assert_eq!(stream.last_id, Some(1));
    assert_eq!(cluster.client(2).stream("/watch", stream.last_id).next_event().0, 2);

    let browser =
        [("accept", "text/event-stream"), ("cache-control", "no-cache"), ("last-event-id", "1")];
    for path in ["/watch?timeout_ms=500", "/watch/keys?timeout_ms=500"] {
        let status = |headers| alone.call(Method::GET, path, headers, "").unwrap().status;
        assert_eq!(
            [&browser[..], &browser[..2], &browser[2..]].map(status),
            [200, 503, 503],
            "{path}"
        );
    }
}

#[test]
fn writes_go_on_while_the_leader_is_cut_from_the_client_nodes() {
    let (cluster, mut network) = ten_nodes();
    let leader = cluster.leader();
    let cut = network.cut(&[&leader], &["client1", "client2"]);
    write_through(&cluster, 1, "a");
    write_through(&cluster, 2, "b");
    wait_told(&cluster, "client1", "detour", "detour");
    network.heal(cut);
    wait_told(&cluster, "client1", "detour", "detour-ended");
    write_through(&cluster, 1, "c");
    assert_eq!(cluster.agreed_values(&["learner1", "learner2"]), ["a", "b", "c"]);
}

#[test]
fn leases_expire_while_the_leader_is_cut_from_the_learners() {
    let (cluster, mut network) = ten_nodes();
    network.cut(&[&cluster.leader()], &["learner1", "learner2"]);
    let_a_lease_expire(&cluster);
}

#[test]
fn everything_works_while_the_leader_reaches_only_the_acceptors() {
    let (cluster, mut network) = ten_nodes();
    let (leader, names) = (cluster.leader(), cluster.names());
    let others = names.iter().filter(|name| **name != leader && !name.starts_with("acceptor"));
    network.reset(&[&leader], &others.map(String::as_str).collect::<Vec<_>>());
    write_through(&cluster, 1, "a");
    let_a_lease_expire(&cluster);
}

#[test]
fn a_machine_that_is_cut_only_from_the_leaders_machine_goes_on() {
    let (cluster, mut network) = Network::three_machines();
    let leader = cluster.leader();
    let number = if leader == "proposer1" { 2 } else { 1 };
    network.cut(&[&leader], &[&format!("client{number}")]);
    write_through(&cluster, number, "a");
    let read = cluster.poll("it reads", || {
        cluster.client(number).get("/read").ok().filter(|it| it.status == 200)
    });
    assert_eq!(read.json["values"], json!(["a"]));
}

#[test]
fn the_first_write_of_a_new_cluster_needs_no_retry() {
    let mut cluster = Cluster::prepare_from("config/three.yaml", |config| {
        config.client.timeout_ms = 40_000;
        config.client.retry_ms = 30_000;
    });
    for process in layout::machines(cluster.names()) {
        cluster.start_node(&process);
    }
    // A leader refuses keys while it has no link to some node, whose program may be too old.
    let put = cluster.poll("the cluster takes keys", || {
        let put = cluster.client(1).call(Method::PUT, "/keys/a?timeout_ms=20000", &[], "1").ok()?;
        (put.status != 503).then_some(put)
    });
    assert_eq!(put.status, 200, "{}", put.json);
}

/// Ten processes, serving.
fn ten_nodes() -> (Cluster, Network) {
    let mut cluster = Cluster::prepare(|_| {});
    let names = cluster.names();
    let network = Network::start(&mut cluster, &names);
    (cluster, network)
}

/// Repeats a write through a client node until it is confirmed.
fn write_through(cluster: &Cluster, client: u8, value: &str) {
    cluster.poll(&format!("client{client} writes {value}"), || {
        cluster.client(client).send_as(value, value).ok().filter(|it| it.status == 200)
    });
}

/// Gets a lease, and waits until it is gone.
fn let_a_lease_expire(cluster: &Cluster) {
    let client = cluster.client(1);
    let granted = cluster.poll("a lease is granted", || {
        client.post("/leases", &json!({ "ttl": 2 })).ok().filter(|it| it.status == 200)
    });
    let path = format!("/leases/{}", granted.json["id"]);
    cluster.poll("the lease has expired", || client.get(&path).ok().filter(|it| it.status == 404));
}

/// Waits until `kind` is the newest of the events of `node` whose kinds begin with `topic`.
fn wait_told(cluster: &Cluster, node: &str, topic: &str, kind: &str) {
    cluster.poll(&format!("{node} reports {kind}"), || {
        let state = cluster.view_logs(node)?;
        let mut kinds = state["events"].as_array()?.iter().filter_map(|it| it["kind"].as_str());
        (kinds.rfind(|it| it.starts_with(topic))? == kind).then_some(())
    });
}
