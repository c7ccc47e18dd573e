//! When a node is healthy, and when it may serve callers.

use paxosd::types::Role;
use serde_json::{Value, json};
use testkit::layout::apart;

use crate::Cluster;
use crate::support::raw;

const PROPOSERS: [&str; 3] = ["proposer1", "proposer2", "proposer3"];

/// Everything that a learner answers without asking the acceptors.
const STALE_READS: [&str; 6] = [
    "/keys/a?consistency=stale",
    "/keys?consistency=stale",
    "/get-values?consistency=stale",
    "/backup?consistency=stale",
    "/deliveries/9",
    "/watch",
];

#[test]
fn a_wiped_learner_serves_nobody_until_it_has_caught_up() {
    apart("nodes of one machine are stopped one by one");
    let mut cluster = start_with_data(Cluster::prepare(|_| {}));
    let learner = cluster.node("learner2").api_port;
    cluster.kill9("learner2");
    cluster.wipe("learner2");
    // With one acceptor, it cannot find out what it has missed.
    cluster.kill9("acceptor1");
    cluster.kill9("acceptor2");
    cluster.start_node("learner2");
    assert_eq!(first_health(&cluster, "learner2").0, 503);

    for path in STALE_READS {
        raw::get(learner, path).problem(503, "This learner does not serve yet");
    }
    check_clients_read_the_data(&cluster);

    cluster.start_node("acceptor1");
    cluster.wait_healthy("learner2");
    assert_eq!(raw::get(learner, STALE_READS[0]).json()["value"], "old");
    assert_eq!(cluster.values_by("learner2", "stale"), ["old"]);
}

#[test]
fn a_learner_remembers_after_a_restart_whether_it_has_caught_up() {
    apart("nodes of one machine are stopped one by one");
    let mut cluster = start_with_data(Cluster::prepare(|_| {}));
    let (learner, directory) =
        (cluster.node("learner2").api_port, cluster.data_dir().join("learner2"));
    let marker = directory.join("catching-up");
    cluster.poll("learner2 has stored what it has caught up with", || {
        let state = cluster.view_logs("learner2")?;
        (!marker.exists() && state["stored_slot"] == state["delivered_slot"]).then_some(())
    });
    cluster.kill9("acceptor1");
    cluster.kill9("acceptor2");
    let restart = |cluster: &mut Cluster, meanwhile: &dyn Fn(&Cluster)| {
        cluster.kill9("learner2");
        meanwhile(cluster);
        cluster.start_node("learner2");
        first_health(cluster, "learner2");
        raw::get(learner, STALE_READS[0]).status
    };

    assert_eq!(restart(&mut cluster, &|_| {}), 200, "it needs no quorum again");
    // As if it had been killed halfway: it has some slots, and the mark of a new directory.
    assert_eq!(restart(&mut cluster, &|_| std::fs::write(&marker, "").unwrap()), 503);
    assert_eq!(restart(&mut cluster, &|cluster| cluster.wipe("learner2")), 503);
    assert!(marker.exists(), "an empty directory gets the mark");
}

#[test]
fn serializable_reads_find_an_old_key_while_a_new_learner_catches_up() {
    check_reads_beside_a_new_learner(start_with_data(Cluster::prepare(|_| {})));
}

#[test]
fn a_learner_reads_no_slot_from_its_disk_that_it_has_not_written() {
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let port = cluster.node("client1").api_port;
    // The list is empty. The learner gathers slots for a moment before it writes them.
    for _ in 0..10 {
        for _ in 0..3 {
            assert_eq!(raw::call(port, "PUT", "/keys/a", &[], b"x").status, 200);
        }
        for learner in ["learner1", "learner2"] {
            // A client node asks this when it starts.
            let answer = cluster.node_caller(learner).get("/deliveries/9").unwrap();
            assert_eq!(answer.json["deliveries"], json!([]), "{}", answer.json);
        }
    }
    for learner in ["learner1", "learner2"] {
        assert!(!cluster.log(learner).contains("cannot be read back"));
    }
}

#[test]
fn a_client_that_is_cut_off_tells_etcd_clients_and_load_balancers() {
    apart("the client must outlive the other nodes of its machine");
    let mut cluster = start_with_data(Cluster::prepare(|_| {}));
    let client = cluster.node("client1");
    let wait_for = |cluster: &Cluster, status: u16| {
        cluster.poll(&format!("the check for load balancers gives {status}"), || {
            Some(raw::get(client.api_port, "/readyz?connected&verbose"))
                .filter(|it| it.status == status)
        })
    };
    wait_for(&cluster, 200);
    cluster.kill9("acceptor1");
    cluster.kill9("acceptor2");

    assert!(wait_for(&cluster, 503).body.contains("reaches no leader"));
    assert_eq!(raw::get(client.monitor_port, "/readyz?connected").status, 503);
    assert_eq!(raw::get(client.api_port, "/readyz").status, 200);
    let (status, health) = first_health(&cluster, "client1");
    assert_eq!(
        (status, &health["status"], &health["health"]),
        (200, &json!("healthy"), &json!("false"))
    );
    // Neither waits for its timeout, which is longer than a test waits.
    for path in ["/read?timeout_ms=600000", "/leases?timeout_ms=600000"] {
        raw::get(client.api_port, path).problem(503, "The read was not served in time");
    }
    check_clients_read_the_data(&cluster);

    cluster.start_node("acceptor1");
    wait_for(&cluster, 200);
    cluster.poll("etcd's field is true again", || {
        cluster.health("client1").filter(|(_, health)| health["health"] == "true")
    });
}

#[test]
fn a_slow_read_continues_at_a_client_that_has_lost_only_the_proposers() {
    apart("the other nodes must outlive the proposers");
    let mut cluster = start_with_data(Cluster::prepare(|_| {}));
    for proposer in PROPOSERS {
        cluster.kill9(proposer);
    }
    cluster.poll("client1 is cut off", || {
        cluster.health("client1").filter(|(_, health)| health["health"] == "false")
    });

    let late = cluster.client(1).get("/read?after=2&timeout_ms=2000").unwrap().json;

    // The answer is the learner's, after the whole timeout.
    assert!(late["detail"].as_str().unwrap().contains("index 2 is not delivered"), "{late}");
}

#[test]
fn a_wiped_acceptor_is_healthy_only_when_it_votes_again() {
    apart("the acceptor must start while no proposer runs");
    let mut cluster = Cluster::start_healing();
    // Nobody can tell it that it has lost its directory.
    for name in PROPOSERS.into_iter().chain(["acceptor3"]) {
        cluster.kill9(name);
    }
    cluster.wipe("acceptor3");
    cluster.start_node("acceptor3");

    let (status, health) = first_health(&cluster, "acceptor3");
    assert_eq!((status, &health["status"]), (503, &json!("unhealthy")), "{health}");
    let probe = |path| raw::get(cluster.node("acceptor3").monitor_port, path).status;
    assert_eq!((probe("/readyz"), probe("/livez")), (503, 200));

    cluster.start_node("proposer1");
    cluster.wait_healthy("acceptor3");
    // This is what a script does that waits for health.
    cluster.kill9("acceptor2");
    cluster.poll("a write is applied", || {
        cluster.client(1).send("with acceptor3").ok().filter(|answer| answer.status == 200)
    });
}

#[test]
fn a_new_cluster_forms_although_its_acceptors_are_not_healthy_before() {
    let mut cluster = Cluster::prepare(|_| {});
    let acceptors = cluster.names_of(Role::Acceptor);
    for name in &acceptors {
        cluster.start_node(name);
        assert_eq!(first_health(&cluster, name).0, 503, "{name}");
    }
    for name in cluster.names().iter().filter(|name| !acceptors.contains(name)) {
        cluster.start_node(name);
    }
    cluster.wait_serving();
    assert_eq!(cluster.client(1).send("first").unwrap().status, 200);
}

#[test]
fn an_acceptor_that_joins_is_added_while_it_is_not_healthy_yet() {
    let mut cluster = Cluster::ten_with(|config| config.api.admin_calls = true);
    cluster.wait_for_format();
    let fourth = cluster.join(11, Role::Acceptor, "proposer1");
    assert_eq!(first_health(&cluster, &fourth).0, 503);

    let members = json!({ "acceptors": ["acceptor1", "acceptor2", "acceptor3", "11"] });
    cluster.poll("the acceptor is added", || {
        let answer = cluster.node_caller(&cluster.leader_now()?).post("/members", &members).ok()?;
        (answer.status == 200).then_some(())
    });

    cluster.wait_healthy(&fourth);
}

/// Starts `cluster`, and gives both learners the key `a` and one value.
fn start_with_data(mut cluster: Cluster) -> Cluster {
    cluster.start_all();
    cluster.wait_for_format();
    let port = cluster.node("client1").api_port;
    cluster.poll("the key is written", || {
        (raw::call(port, "PUT", "/keys/a", &[], b"old").status == 200).then_some(())
    });
    cluster.poll("the value is written", || {
        cluster.client(1).send_as("once", "old").ok().filter(|answer| answer.status == 200)
    });
    assert_eq!(cluster.agreed_values(&["learner1", "learner2"]), ["old"]);
    cluster
}

/// The first answer of a node that has just started.
fn first_health(cluster: &Cluster, name: &str) -> (u16, Value) {
    cluster.poll(&format!("{name} answers"), || cluster.health(name))
}

/// Wipes a learner, and reads through the clients until it is healthy again.
fn check_reads_beside_a_new_learner(mut cluster: Cluster) {
    cluster.kill9("learner2");
    cluster.wipe("learner2");
    cluster.start_node("learner2");
    cluster.poll("learner2 has caught up", || {
        check_clients_read_the_data(&cluster);
        cluster.health("learner2").filter(|(status, _)| *status == 200)
    });
    assert_eq!(cluster.values_by("learner2", "stale"), ["old"]);
}

/// Makes every kind of stale read through both clients. Each prefers another learner.
fn check_clients_read_the_data(cluster: &Cluster) {
    for client in [cluster.client(1), cluster.client(2)] {
        let get = |path| client.get(path).unwrap().json;
        let post = |path, body: Value| client.post(path, &body).unwrap().json;
        assert_eq!(get("/keys/a?consistency=stale")["value"], "old");
        assert_eq!(get("/keys?consistency=stale")["keys"][0]["value"], "old");
        assert_eq!(get("/read?consistency=stale&limit=1")["values"], json!(["old"]));
        assert_eq!(get("/read?consistency=stale")["values"], json!(["old"]));
        for range_end in ["", "Yg=="] {
            let range = json!({ "key": "YQ==", "range_end": range_end, "serializable": true });
            assert_eq!(post("/v3/kv/range", range)["count"], "1");
        }
        assert_ne!(post("/v3/maintenance/status", json!({}))["header"]["revision"], "1");
    }
}
