//! What transactions, idempotency keys and the history of a key show to callers with few rights.

use serde_json::{Value, json};
use testkit::http::TOKEN;
use testkit::secured::without_tls;

use super::removal::Stream;
use super::users::{admin, with_users};
use super::{TEAM_A, TEAM_B, ask, base64, cluster_of, prepare, raw, start_together};
use crate::Cluster;
use crate::list::events::appending;

#[test]
fn a_transaction_needs_the_rights_on_its_keys_and_on_the_list() {
    let cluster = cluster_of(&[TEAM_A, ("reader", "may: [read]")]);
    let port = cluster.node("client1").api_port;
    let put = json!({ "put": { "key": "a/x", "value": "1" } });
    let append = json!({ "then": [put], "else": [{ "append": { "value": 1 } }] });
    let peek = json!({ "if": [{ "last_index": 0 }], "then": [put] });
    let status = |token, txn| ask(port, token, "POST /txn", txn).status;
    assert_eq!([status("a", &append), status("a", &peek), status("reader", &append)], [403; 3]);
    assert_eq!(ask(port, "a", "GET /store/history?key=a/x", &Value::Null).json()["revision"], 1);
    assert_eq!([status(TOKEN, &append), status(TOKEN, &peek)], [200; 2]);
    assert_eq!(ask(port, "a", "GET /store/history?key=b", &Value::Null).status, 403);
}

#[test]
fn a_caller_that_may_only_write_appends_events_and_reads_nothing() {
    let cluster = cluster_of(&[("sensor", "may: [write], prefixes: [sensors/]")]);
    let port = cluster.node("client1").api_port;
    let status = |call, body: &Value| ask(port, "sensor", call, body).status;
    let event = |name| json!({ "key": name, "value": 21 });
    assert_eq!(status("POST /txn", &appending(&["sensors/1"])), 200);
    assert_eq!(status("POST /events", &event("sensors/1")), 200);
    assert_eq!(status("POST /events", &event("orders/1")), 403);
    for reading in [
        json!({ "then": [{ "get": { "key": "sensors/1" } }] }),
        json!({ "if": [{ "key": "sensors/1", "exists": true }] }),
        json!({ "if": [{ "last_index": 2 }] }),
    ] {
        assert_eq!(status("POST /txn", &reading), 403, "{reading}");
    }
}

#[test]
fn callers_do_not_share_idempotency_keys() {
    let cluster = cluster_of(&[TEAM_A, TEAM_B]);
    let put = |token: &str, path: &str| {
        let headers = [&*format!("authorization: Bearer {token}"), "idempotency-key: 1"];
        raw::call(cluster.node("client1").api_port, "PUT", path, &headers, b"x")
    };
    for repeated in [false, true] {
        for (token, path, revision) in [("a", "/once/keys/a/x", 2), ("b", "/once/keys/b", 3)] {
            let written = json!({ "ok": true, "revision": revision, "repeated": repeated });
            assert_eq!(put(token, path).json(), written);
        }
    }
    assert_eq!(put("b", "/once/keys/a/x").status, 403);
}

#[test]
fn a_team_appends_and_reads_only_its_own_events() {
    let (cluster, team) = with_team("--prefix a/ --read-prefix s/");
    let [client, learner] = ["client1", "learner1"].map(|it| cluster.node(it).api_port);
    let append = |token: &str, names| ask(client, token, "POST /txn", &appending(names)).status;
    let mut order = appending(&["a/1"]);
    order["then"].as_array_mut().unwrap().push(json!({ "put": { "key": "a/1", "value": "paid" } }));
    assert_eq!(ask(client, &team, "POST /txn", &order).status, 200);
    order["else"] = appending(&["b/1"])["then"].take();
    assert_eq!(ask(client, &team, "POST /txn", &order).status, 403);
    assert_eq!([append(&team, &["s/1"]), append(TOKEN, &["b/secret", "s/1"])], [403, 200]);
    for port in [client, learner] {
        let get = |path| ask(port, &team, &format!("GET {path}"), &Value::Null);
        assert_eq!(get("/events?prefix=a/").json()["events"][0]["value"], "a/1");
        let routes = get("/openapi.json").json()["paths"].take();
        let routes = routes.as_object().unwrap().keys();
        for path in
            routes.map(|it| it.split_once('{').map_or(it.clone(), |it| format!("{}2", it.0)))
        {
            let answer = ask(port, &team, &format!("GET {path}"), &Value::Null);
            assert!(!answer.body.contains("b/secret"), "{path}");
        }
        for path in ["/events?prefix=a", "/events?key=b/secret", "/events?stream=true"] {
            assert_eq!(get(path).status, 403, "{path}");
        }
    }

    let follow = "GET /events?prefix=s/&from=1&stream=true";
    let mut streams = [client, learner].map(|port| Stream::open(port, &team, follow, &Value::Null));
    for stream in &mut streams {
        stream.wait_for("s/1");
    }
    let right = json!({ "role": "paxosd:team", "key": base64("s/"), "range_end": base64("s0") });
    assert_eq!(ask(client, TOKEN, "POST /v3/auth/role/revoke", &right).status, 200);
    assert_eq!(append(TOKEN, &["s/secret"]), 200);
    for stream in streams {
        assert!(!stream.until_cut().contains("secret"));
    }
    assert_eq!(ask(client, &team, follow, &Value::Null).status, 403);
}

#[test]
fn a_retry_with_a_rotated_token_applies_once() {
    let (cluster, old) = with_team("--prefix a/");
    let put = |token: &str| {
        let headers = [&*format!("authorization: Bearer {token}"), "idempotency-key: 1"];
        raw::call(cluster.node("client1").api_port, "PUT", "/once/keys/a/x", &headers, b"x").json()
    };
    assert_eq!(put(&old)["repeated"], false);
    let [lost, new] = [(); 2].map(|()| admin(&cluster, "users rotate team"));
    assert!(put(&old)["repeated"] == true && put(&new)["repeated"] == true);
    assert_eq!(put(&lost)["status"], 401);
    for _ in 0..2 {
        admin(&cluster, "users rotate team --finish");
        assert!(put(&old)["status"] == 401 && put(&new)["repeated"] == true);
    }
}

/// A cluster with the user `team`, and its token.
fn with_team(prefixes: &str) -> (Cluster, String) {
    without_tls("the callers here show tokens of their own");
    let mut cluster = prepare(with_users);
    start_together(&mut cluster);
    let token = admin(&cluster, &format!("users add team --may read,write {prefixes}"));
    (cluster, token)
}
