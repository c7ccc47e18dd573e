//! Transactions that append to the list, and writes of keys under an `Idempotency-Key`.

use std::assert_matches;

use hyper::Method;
use serde_json::{Value, json};
use testkit::http::HttpResponse;

use crate::Cluster;
use crate::keys::commands::{command, ok, start, start_with};

#[test]
fn a_transaction_appends_the_values_of_the_branch_that_runs() {
    let cluster = start();
    cluster.client(1).send("first").unwrap();
    let txn = json!({
        "if": [{ "key": "a", "exists": false }, { "last_index": 1 }],
        "then": [append("x"), put("a", "1"), append("y")],
        "else": [{ "get": { "key": "a" } }, append("late")],
    });
    let results = json!([{ "index": 2 }, { "revision": 2 }, { "index": 3 }]);
    let done = json!({ "succeeded": true, "revision": 2, "last_index": 3, "results": results });
    assert_eq!(transact(&cluster, &txn), done);
    let other = transact(&cluster, &txn);
    assert_eq!((&other["succeeded"], &other["results"][1]["index"]), (&json!(false), &json!(4)));
    assert_eq!(other["results"][0]["keys"][0]["value"], "1");

    let behind = json!({ "if": [{ "last_index": 3 }], "then": [put("a", "2"), append("z")] });
    let failed = json!({ "succeeded": false, "revision": 2, "last_index": 4, "results": [] });
    assert_eq!(transact(&cluster, &behind), failed);
    let no_lease = json!({ "put": { "key": "b", "value": "", "lease": 77 } });
    let refused = cluster.client(1).post("/txn", &json!({ "then": [append("z"), no_lease] }));
    assert_eq!(refused.unwrap().status, 409);

    assert_eq!(cluster.values("learner1"), ["first", "x", "y", "late"]);
    let responses = cluster.client(1).get("/get-responses").unwrap().json["responses"].take();
    let newest = [2, 3].map(|at| json!([responses[at]["index"], responses[at]["value"]]));
    assert_eq!(newest, [json!([3, "y"]), json!([4, "late"])], "{responses}");
    assert_eq!(cluster.client(1).stream("/watch", Some(2)).next_event().1["value"], "y");
}

#[test]
fn a_holder_that_has_lost_its_lock_cannot_append() {
    let cluster = start();
    let lease = ok(&cluster, "leases grant 900");
    ok(&cluster, &format!("keys put locks/a/1 me --lease {}", lease.trim()));
    let holds = json!([{ "key": "locks/a/1", "created_revision": 2 }]);
    let fenced = |value| json!({ "if": holds, "then": [append(value)] });
    assert_eq!(transact(&cluster, &fenced("mine"))["succeeded"], true);
    ok(&cluster, &format!("leases revoke {}", lease.trim()));
    assert_eq!(transact(&cluster, &fenced("too late"))["succeeded"], false);
    assert_eq!(cluster.values("learner1"), ["mine"]);
}

#[test]
fn a_retry_gets_the_first_outcome_at_every_client_and_across_restarts() {
    let mut cluster = Cluster::ten();
    cluster.wait_for_format();
    let then = json!([put("a", "1"), append("ordered"), { "get": { "key": "a" } }]);
    let txn = json!({ "if": [{ "key": "a", "exists": false }], "then": then }).to_string();
    let calls = [
        ("POST /txn", &*txn, 200),
        ("PUT /keys/b", "1", 200),
        ("DELETE /keys/b", "", 200),
        ("DELETE /keys/c", "", 404),
        ("DELETE /keys?prefix=a", "", 200),
    ];
    let ask = |cluster: &Cluster, client, repeated| {
        calls.map(|(call, body, status)| {
            let mut answer = keyed(cluster, client, call, call, body);
            assert_eq!(answer.status, status, "{call}: {}", answer.json);
            assert_eq!(answer.json["repeated"].take(), repeated, "{call}: {}", answer.json);
            answer.json
        })
    };
    let first = ask(&cluster, 1, false);
    ok(&cluster, "keys put c stays");
    assert_eq!(ask(&cluster, 2, true), first);
    let metrics = cluster.monitor("client2").text("/metrics").unwrap();
    assert!(metrics.contains("keys_repeated_writes_total 5\n"), "{metrics}");
    let other = keyed(&cluster, 2, "PUT /keys/b", "PUT /keys/b", "2");
    assert_eq!((other.status, &other.json["outcome"]), (422, &json!("not_applied")));

    cluster.kill9_all();
    cluster.start_all();
    assert_eq!(ask(&cluster, 1, true), first);
    assert_eq!(ok(&cluster, "keys list"), "c\n");
    assert_eq!(cluster.agreed_values(&["learner1", "learner2"]), ["ordered"]);
}

#[test]
fn the_hints_of_writes_without_a_quorum_are_safe_to_follow() {
    let mut cluster = Cluster::prepare(|config| config.nodes.retain(|it| it.name.ends_with('1')));
    cluster.start_all();
    cluster.wait_for_format();
    ok(&cluster, "keys put a 1");
    let txn = format!("txn {}", json!({ "then": [append("once")] }));
    let fails = |line: &str| {
        let output = command(&cluster, &format!("{line} --timeout-ms 700")).output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    // The write is chosen, but nobody tells its outcome.
    cluster.pause("learner1");
    let ((code, doubt), (_, expiring)) = (fails(&txn), fails("keys put b 1 --ttl 9"));
    cluster.resume("learner1");
    assert!(expiring.contains("was not written") && !expiring.contains("/requests"), "{expiring}");
    assert_eq!(code, Some(5), "{doubt}");
    let key = doubt.split_once("--key \"").and_then(|it| it.1.split('"').next()).expect(&doubt);
    ok(&cluster, &format!("{txn} --key {key} --timeout-ms 30000"));
    assert_eq!(cluster.values("learner1"), ["once"]);
}

#[test]
fn a_late_retry_says_what_it_leaves_out() {
    let cluster = start();
    let txn = json!({ "then": [put("a", "1"), { "get": { "key": "a" } }, append("x")] });
    let ask = || keyed(&cluster, 1, "POST /once/txn", "k", &txn.to_string()).json;
    assert_eq!(ask()["results"][1]["keys"][0]["value"], "1");
    for line in ["keys put a 2", "keys compact 3"] {
        ok(&cluster, line);
    }
    let results = json!([{ "revision": 2 }, { "omitted": true }, { "index": 1 }]);
    assert_eq!(ask()["results"], results);
}

#[test]
fn a_failed_condition_is_remembered_but_a_refusal_is_not() {
    let cluster = start();
    let headers = [("idempotency-key", "k"), ("if-match", "\"2\"")];
    let put = || cluster.client(1).call(Method::PUT, "/keys/a", &headers, "late").unwrap();
    assert_eq!(put().status, 412);
    ok(&cluster, "keys put a 1");
    let again = put();
    assert_eq!((again.status, &again.json["repeated"]), (412, &json!(true)));

    assert_eq!(keyed(&cluster, 1, "PUT /keys/a?lease=77", "l", "2").status, 409);
    assert_eq!(keyed(&cluster, 1, "PUT /keys/a", "l", "2").json["repeated"], false);
}

#[test]
fn a_retry_gets_results_that_no_message_between_nodes_can_hold() {
    let cluster = start_with(|config| config.txn.answer_bytes = 32 << 20);
    let value = "x".repeat(500_000);
    for number in 0..30 {
        transact(&cluster, &json!({ "then": [put(&format!("big/{number}"), &value)] }));
    }
    let then = json!([{ "get": { "prefix": "big/" } }, { "delete": { "prefix": "big/" } }]);
    let txn = json!({ "if": [{ "last_index": 7 }], "else": then }).to_string();
    for repeated in [false, true] {
        let mut answer = keyed(&cluster, 1, "POST /txn", "k", &txn).json;
        let keys = answer["results"][0]["keys"].take();
        assert_eq!(keys.as_array().map(Vec::len), Some(30), "{answer}");
        assert_eq!(answer["results"][1]["deleted"], 30);
        assert_eq!((&answer["succeeded"], &answer["repeated"]), (&json!(false), &json!(repeated)));
    }
}

#[test]
fn a_reused_idempotency_key_tells_its_first_outcome() {
    let cluster = start();
    let pay = |key, revision| {
        let txn = json!({ "if": [{ "key": "a", "revision": revision }], "then": [put("a", "1")] });
        keyed(&cluster, 1, "POST /once/txn", key, &txn.to_string()).json
    };
    for (key, succeeded) in [("paid", true), ("outdated", false)] {
        assert_eq!(pay(key, 0)["succeeded"], succeeded);
        let again = pay(key, 2);
        assert_eq!(again["first"], json!({ "succeeded": succeeded, "revision": 2 }), "{again}");
        assert_eq!(again["hint"].as_str().unwrap().contains("new key"), !succeeded);
    }
}

#[test]
fn no_condition_is_dropped_in_silence() {
    let cluster = start();
    ok(&cluster, "keys put a 1");
    for call in ["DELETE /keys/a", "DELETE /keys?prefix=a"] {
        assert_eq!(keyed(&cluster, 1, call, "k", r#"{"revision": 1}"#).status, 400, "{call}");
    }
    assert_eq!(ok(&cluster, "keys get a"), "1");
}

#[test]
fn before_format_9_an_append_is_refused_and_the_header_is_ignored() {
    let cluster = start_with(|config| config.cluster.format_max = 8);
    let refused = refuses_appends(&cluster);
    assert_eq!((refused.status, &refused.json["needs_format"]), (503, &json!(9)));
    assert_eq!(keyed(&cluster, 1, "PUT /once/keys/a", "k", "1").json["needs_format"], 9);
}

/// Checks a cluster that does not have format 9. Returns its refusal of an append.
fn refuses_appends(cluster: &Cluster) -> HttpResponse {
    let txn = json!({ "then": [put("half", "1"), append("x")] });
    let refused = cluster.client(1).post("/txn", &txn).unwrap();
    assert_eq!(refused.status, 503, "{}", refused.json);
    let plain = json!({ "then": [put("half", "1")] });
    for line in [format!("txn {txn}"), format!("txn --key k {plain}")] {
        let output = command(cluster, &line).output().unwrap();
        assert_matches!(output.status.code(), Some(3 | 4), "{line}: {output:?}");
    }
    for revision in [2, 3] {
        let ignored = keyed(cluster, 1, "PUT /keys/a", "k", "1");
        assert_eq!(ignored.json, json!({ "ok": true, "revision": revision }));
    }
    assert_eq!(ok(cluster, "keys put a 2"), "ok: revision 4\n");
    assert_eq!(ok(cluster, "keys list"), "a\n");
    assert!(cluster.values("learner1").is_empty());
    refused
}

/// Makes a call such as `PUT /keys/a` under an idempotency key.
fn keyed(cluster: &Cluster, client: u8, call: &str, key: &str, body: &str) -> HttpResponse {
    let (method, path) = call.split_once(' ').unwrap();
    let headers = [("idempotency-key", key), ("content-type", "application/json")];
    cluster.client(client).call(method.parse().unwrap(), path, &headers, body).unwrap()
}

fn transact(cluster: &Cluster, txn: &Value) -> Value {
    let mut answer = cluster.client(1).post("/txn", txn).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.json);
    answer.json.as_object_mut().unwrap().remove("ok");
    answer.json
}

fn put(key: &str, value: &str) -> Value {
    json!({ "put": { "key": key, "value": value } })
}

fn append(value: &str) -> Value {
    json!({ "append": { "value": value } })
}
