//! Leases: a key lives as long as somebody renews its lease, whichever nodes fail.

use std::time::{Duration, Instant};

use hyper::Method;
use serde_json::{Value, json};
use testkit::http::Caller;

use crate::Cluster;

/// A lease of so many seconds, with a key.
pub(super) fn lease_with_key(client: &Caller, ttl: u64, key: &str) -> u64 {
    let granted = client.post("/leases", &json!({ "ttl": ttl })).unwrap();
    assert_eq!((granted.status, &granted.json["ttl"]), (200, &json!(ttl)), "{}", granted.json);
    let id = granted.json["id"].as_u64().unwrap();
    assert!(id < 1 << 53, "JavaScript reads {id} wrongly");
    let put = client.call(Method::PUT, &format!("/keys/{key}?lease={id}"), &[], "here").unwrap();
    assert_eq!(put.status, 200, "{}", put.json);
    id
}

/// How long a key is there from now on.
fn lifetime(cluster: &Cluster, client: &Caller, key: &str) -> Duration {
    let begin = Instant::now();
    let path = format!("/keys/{key}");
    cluster.poll("the key is gone", || {
        client.get(&path).is_ok_and(|answer| answer.status == 404).then_some(())
    });
    begin.elapsed()
}

#[test]
fn a_key_lives_as_long_as_its_lease_is_renewed() {
    let mut cluster = Cluster::ten();
    let (one, other) = (cluster.client(1), cluster.client(2));
    let id = lease_with_key(&one, 2, "services/web");
    let path = format!("/leases/{id}");
    let shown = other.get(&path).unwrap().json;
    assert_eq!((&shown["ttl"], &shown["keys"]), (&json!(2), &json!([{ "key": "services/web" }])));
    assert_eq!(other.get("/leases").unwrap().json["leases"], json!([id]));
    // On a busy machine an answer may come too late to say anything, and the next one does not.
    let renew = |client: &Caller| {
        let mut answers = std::iter::repeat_with(|| client.post(&path, &Value::Null).unwrap());
        answers.find(|answer| answer.status != 503).unwrap()
    };
    for turn in 0..12 {
        // Each learner may have been the one that lets time pass.
        match turn {
            3 => cluster.kill9("learner1"),
            6 => cluster.start_node("learner1"),
            9 => cluster.kill9("learner2"),
            _ => {}
        }
        std::thread::sleep(Duration::from_millis(500));
        let renewed = renew(if turn % 2 == 0 { &one } else { &other });
        assert_eq!(renewed.status, 200, "{}", renewed.json);
    }
    assert_eq!(one.get("/keys/services/web").unwrap().status, 200);
    let lived = lifetime(&cluster, &one, "services/web");
    assert!((Duration::from_secs(2)..Duration::from_secs(6)).contains(&lived), "{lived:?}");
    assert_eq!([renew(&one).status, one.get(&path).unwrap().status], [404, 404]);
    let late = one.call(Method::PUT, &format!("/keys/a?lease={id}"), &[], "1").unwrap();
    assert_eq!(late.status, 409, "{}", late.json);
}

#[test]
fn a_lease_can_be_ended_at_once_and_survives_an_outage() {
    let mut cluster = Cluster::ten();
    let client = cluster.client(1);
    let id = lease_with_key(&client, 60, "a");
    let end = || client.call(Method::DELETE, &format!("/leases/{id}"), &[], "").unwrap().status;
    assert_eq!([end(), end()], [200, 404]);
    assert_eq!(client.get("/keys/a").unwrap().status, 404);
    // Longer than the lease lasts, nobody can renew it.
    let id = lease_with_key(&client, 2, "b");
    for acceptor in ["acceptor1", "acceptor2"] {
        cluster.kill9(acceptor);
    }
    std::thread::sleep(Duration::from_secs(6));
    for acceptor in ["acceptor1", "acceptor2"] {
        cluster.start_node(acceptor);
    }
    let path = format!("/leases/{id}?timeout_ms=1000");
    let renewed = cluster.poll("a majority is back", || {
        client.post(&path, &Value::Null).ok().filter(|answer| answer.status < 500)
    });
    assert_eq!(renewed.status, 200, "{}", renewed.json);
    for ttl in [json!(0), json!(-1), json!(9_000_000_001_u64), Value::Null] {
        let refused = client.post("/leases", &json!({ "ttl": ttl })).unwrap();
        assert_eq!(refused.status, 400, "{}", refused.json);
    }
}
