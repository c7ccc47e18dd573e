//! Locks and elections that the cluster itself carries out, for clients that ask it to.

use std::thread;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use paxosd::etcd::messages::LeaderRequest;
use serde_json::{Value, json};
use testkit::etcd::server::Server;
use testkit::http::Caller;
use testkit::layout::apart;
use testkit::secured::without_tls;

use super::grpc::Channel;
use crate::Cluster;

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
    let queue = json!({
        "key": base64("printer/"), "range_end": base64("printer0"), "count_only": true,
    });
    let count = || (ask(&one, "/v3/kv/range", &queue)["count"] == "2").then_some(());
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
fn a_holder_keeps_its_lock_when_it_gives_up_another_call() {
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let client = cluster.client(1);
    ask(&client, "/v3/lease/grant", &json!({ "TTL": 600, "ID": 255 }));
    for (path, name) in [("/v3/lock/lock", "lock"), ("/v3/election/campaign", "boss")] {
        let call = json!({ "name": base64(name), "lease": 255, "value": base64("ann") });
        let key = || client.get(&format!("/keys/{name}/ff")).unwrap().json;
        ask(&client, path, &call);
        let held = key();
        ask(&client, path, &call);
        assert_eq!(key(), held, "as in etcd, the holder's key is only read");
        for step in 0..40 {
            give_up(&cluster, 1 + step % 2, path, &call, u64::from(step / 2));
        }
        ask(&cluster.client(2), path, &call);
        assert_eq!(key()["created_revision"], held["created_revision"], "{path}");
    }
}

#[test]
fn a_caller_that_gives_up_leaves_the_line_at_any_moment() {
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let client = cluster.client(1);
    ask(&client, "/v3/lock/lock", &json!({ "name": base64("lock") }));
    for lease in 1..=20 {
        ask(&client, "/v3/lease/grant", &json!({ "TTL": 600, "ID": lease }));
        let call = json!({ "name": base64("lock"), "lease": lease });
        give_up(&cluster, 1, "/v3/lock/lock", &call, lease);
    }
    // This one is certainly in the queue when it gives up.
    ask(&client, "/v3/lease/grant", &json!({ "TTL": 600, "ID": 255 }));
    let (caller, call) = (cluster.client(1), json!({ "name": base64("lock"), "lease": 255 }));
    let waiting = async move { caller.post_async("/v3/lock/lock", &[], &call).await };
    let waiting = cluster.runtime().spawn(waiting);
    cluster.poll("it waits", || client.get("/keys/lock/ff").ok().filter(|it| it.status == 200));
    waiting.abort();
    cluster.poll("only the holder is left", || {
        let keys = client.get("/keys?prefix=lock/").ok()?.json;
        (keys["keys"].as_array()?.len() == 1).then_some(())
    });
}

/// Makes a call at a client, and closes the connection after so many milliseconds.
fn give_up(cluster: &Cluster, client: u8, path: &str, body: &Value, after_ms: u64) {
    let caller = cluster.client(client);
    let call = caller.post_async(path, &[], body);
    let after = Duration::from_millis(after_ms);
    drop(cluster.runtime().block_on(async { tokio::time::timeout(after, call).await }));
}

#[test]
fn an_observer_sees_every_value_of_every_leader_in_order() {
    without_tls("the reader of the stream does not encrypt");
    apart("it pauses one node");
    let cluster = Cluster::ten();
    cluster.wait_for_format();
    let client = cluster.client(1);
    let put = |key: &str, value: &str| {
        ask(&client, "/v3/kv/put", &json!({ "key": base64(key), "value": base64(value) }));
    };
    let delete = |key: &str| ask(&client, "/v3/kv/deleterange", &json!({ "key": base64(key) }));
    put("boss/z", "first");
    let observer = Server::at(cluster.node("client2").api_port);
    let asked = json!({ "name": base64("boss") }).to_string();
    let told = observer.messages("/v3/election/observe", asked);
    let mut told = told.map(|it| it["result"]["kv"]["value"].clone());
    assert_eq!(told.next().unwrap(), base64("first"));
    // The observer's node gets all of these changes when they are long past.
    cluster.pause("client2");
    put("boss/z", "second");
    put("boss/b", "waits");
    put("boss/a", "waits longer");
    put("boss/z", "third");
    delete("boss/z");
    put("boss/b", "leads");
    delete("boss/b");
    delete("boss/a");
    put("boss/c", "last");
    put("boss/d", "after the last");
    let key = base64("boss/c");
    let steps = [
        json!({ "request_put": { "key": key } }),
        json!({ "request_delete_range": { "key": key } }),
    ];
    let nested = steps.map(|step| json!({ "request_txn": { "success": [step] } }));
    ask(&client, "/v3/kv/txn", &json!({ "success": nested }));
    cluster.resume("client2");
    for value in ["second", "third", "waits", "leads", "waits longer", "last", "after the last"] {
        assert_eq!(told.next().unwrap(), base64(value), "{value}");
    }
}

#[test]
fn observers_of_an_election_leave_the_memory_for_requests_to_others() {
    without_tls("the channel for gRPC does not encrypt");
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let channel = Channel::open(&cluster, cluster.node("client1").api_port);
    // Together they are longer than the 32 MiB that a node has for such requests.
    let asked = json!({ "name": base64(&"x".repeat(1_000_000)) });
    let mut observers = Vec::new();
    for _ in 0..36 {
        let mut answer = channel.send::<LeaderRequest>("/v3electionpb.Election/Observe", &asked);
        answer.begin();
        assert!(answer.is_open(), "after {}: {:?}", observers.len(), answer.status());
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
        thread::sleep(Duration::from_secs(1));
        assert!(renew()["result"]["TTL"].is_string());
    }
    let count = || ask(&client, "/v3/kv/range", &json!({ "key": base64("up") }))["count"].clone();
    assert_eq!(count(), "1");
    cluster.poll("the lease has ended", || count().is_null().then_some(()));
    let status = ask(&client, "/v3/lease/timetolive", &json!({ "ID": lease["ID"] }));
    assert_eq!(status["TTL"], "-1");
    assert!(renew()["result"]["TTL"].is_null());
}
