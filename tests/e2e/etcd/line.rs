//! Locks and elections that the cluster itself carries out, for clients that ask it to.

use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use paxosd::etcd::messages::LeaderRequest;
use serde_json::{Value, json};

use super::super::cluster::Cluster;
use super::super::http::Caller;
use super::super::secured::without_tls;
use super::grpc::Channel;

fn base64(text: &str) -> String {
    STANDARD.encode(text)
}

fn ask(caller: &Caller, path: &str, body: &Value) -> Value {
    let answer = caller.post(path, body).unwrap();
    assert_eq!(answer.status, 200, "{path}: {}", answer.json);
    answer.json
}

#[test]
fn a_lock_passes_to_the_next_in_line() {
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let (one, other) = (cluster.client(1), cluster.client(2));
    let name = json!({ "name": base64("printer") });
    let first = ask(&one, "/v3/lock/lock", &name)["key"].clone();
    let waiting = thread::spawn(move || ask(&other, "/v3/lock/lock", &name)["key"].clone());
    let line = json!({
        "key": base64("printer/"), "range_end": base64("printer0"), "count_only": true,
    });
    let count = || (ask(&one, "/v3/kv/range", &line)["count"] == "2").then_some(());
    cluster.poll("two wait for the lock", count);
    assert!(!waiting.is_finished());
    ask(&one, "/v3/lock/unlock", &json!({ "key": first }));
    let second = waiting.join().unwrap();
    assert!(second.is_string() && second != first, "{second}");
}

#[test]
fn an_election_has_one_leader_at_a_time() {
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let (one, other) = (cluster.client(1), cluster.client(2));
    let campaign = |value: &str| json!({ "name": base64("boss"), "value": base64(value) });
    let asked = json!({ "name": base64("boss") });
    let nobody = one.post("/v3/election/leader", &asked).unwrap();
    assert_eq!((nobody.status, &nobody.json["error"]), (500, &json!("election: no leader")));
    let first = ask(&one, "/v3/election/campaign", &campaign("ann"))["leader"].clone();
    let next = campaign("bob");
    let waiting = thread::spawn(move || ask(&other, "/v3/election/campaign", &next));
    let leader = || ask(&one, "/v3/election/leader", &asked)["kv"]["value"].clone();
    assert_eq!(leader(), base64("ann"));
    let change = json!({ "leader": first, "value": base64("anna") });
    ask(&one, "/v3/election/proclaim", &change);
    assert_eq!(leader(), base64("anna"));
    ask(&one, "/v3/election/resign", &json!({ "leader": first }));
    waiting.join().unwrap();
    assert_eq!(leader(), base64("bob"));
    let late = one.post("/v3/election/proclaim", &change).unwrap();
    assert_eq!((late.status, &late.json["error"]), (500, &json!("election: not leader")));
}

#[test]
fn observers_of_an_election_leave_the_memory_for_requests_to_others() {
    without_tls("the channel for gRPC does not encrypt");
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let mut channel = Channel::open(cluster.runtime(), cluster.node("client1").api_port);
    // Together they are longer than the 32 MiB that a node has for such requests.
    let asked = json!({ "name": base64(&"x".repeat(1_000_000)) });
    let mut observers = Vec::new();
    for _ in 0..36 {
        let answer = channel.send::<LeaderRequest>("v3electionpb.Election/Observe", &asked);
        assert_eq!(answer.headers().get("grpc-message"), None, "after {}", observers.len());
        observers.push(answer);
    }
}

#[test]
fn a_key_disappears_with_its_lease() {
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let client = cluster.client(1);
    let lease = ask(&client, "/v3/lease/grant", &json!({ "TTL": "2" }));
    assert_eq!(lease["TTL"], "2", "a late answer would tell a shorter time");
    let renew = || ask(&client, "/v3/lease/keepalive", &json!({ "ID": lease["ID"] }));
    let put = json!({ "key": base64("up"), "value": "", "lease": lease["ID"] });
    ask(&client, "/v3/kv/put", &put);
    for _ in 0..3 {
        thread::sleep(std::time::Duration::from_secs(1));
        assert!(renew()["result"]["TTL"].is_string());
    }
    let count = || ask(&client, "/v3/kv/range", &json!({ "key": base64("up") }))["count"].clone();
    assert_eq!(count(), "1");
    cluster.poll("the lease has ended", || count().is_null().then_some(()));
    let status = ask(&client, "/v3/lease/timetolive", &json!({ "ID": lease["ID"] }));
    assert_eq!(status["TTL"], "-1");
    assert!(renew()["result"]["TTL"].is_null());
}
