//! The log says who did what, and `keys usage` whose keys fill the store.

use paxosd::config::LogFormat;
use serde_json::{Value, json};
use testkit::config::write_config;
use testkit::http::TOKEN;
use testkit::secured::{ask_for_tokens, without_tls};

use super::{
    TEAM_A, TEAM_B, ask, base64, cluster_of, paxosd, prepare, set_callers, start_together,
};
use crate::Cluster;

#[test]
fn the_log_names_who_deletes_compacts_saves_and_is_refused() {
    let cluster = start();
    let call =
        |node, token, call, body| ask(cluster.node(node).api_port, token, call, &body).status;
    let client = |token, line, body| call("client1", token, line, body);
    assert_eq!(client("a", "PUT /keys/a/x", json!("hidden value")), 200);
    assert_eq!(client("a", "DELETE /keys?prefix=a/", Value::Null), 200);
    let deletion = json!({ "delete": { "prefix": "a/" } });
    let txn = json!({ "if": [{ "key": "a/x", "exists": true }], "then": [deletion] });
    assert_eq!(client("a", "POST /txn", txn), 200);
    let range = json!({ "key": base64("b1"), "range_end": base64("b5") });
    assert_eq!(client("b", "POST /v3/kv/deleterange", range.clone()), 200);
    client("a", "POST /v3/kv/rangestream", range.clone());
    assert_eq!(client("a", "POST /v3/kv/deleterange", range), 403);
    assert_eq!(client("b", "POST /compact", json!({ "revision": 2 })), 403);
    assert_eq!(client(TOKEN, "POST /compact", json!({ "revision": 2 })), 200);
    let login = json!({ "name": "hidden name", "password": "hidden password" });
    assert_eq!(client("", "POST /v3/auth/authenticate", login), 400);
    assert!(paxosd(&cluster, "backup saved", &[("PAXOSD_TOKEN", TOKEN)]).status.success());
    assert_eq!(call("proposer1", TOKEN, "POST /members", json!(1)), 400);
    set_callers(&cluster, &[TEAM_A]);
    for line in [
        json!({ "caller": "a", "address": "127.0.0.1", "action": "delete_range", "revision": 3 }),
        json!({ "caller": "a", "detail": "delete prefix 'a/'", "outcome": "done" }),
        json!({ "caller": "b", "detail": "delete from 'b1' before 'b5'", "revision": null }),
        json!({ "caller": "a", "call": "POST /v3/kv/deleterange", "outcome": "refused" }),
        json!({ "caller": "a", "call": "POST /v3/kv/rangestream", "outcome": "refused" }),
        json!({ "caller": "b", "call": "POST /compact", "outcome": "refused" }),
        json!({ "caller": "tests", "action": "compact", "outcome": "done" }),
        json!({ "call": "POST /txn", "branch": "else", "outcome": "failed" }),
        json!({ "action": "login", "outcome": "refused" }),
        json!({ "caller": "tests", "action": "backup" }),
        json!({ "caller": "tests", "action": "administer", "outcome": "failed" }),
        json!({ "action": "change_rights", "detail": "remove b" }),
    ] {
        cluster.poll(&line.to_string(), || lines(&cluster, &line).pop());
    }
    assert!(lines(&cluster, &json!({ "action": "write" })).is_empty());

    let mut config = cluster.config.clone();
    config.api.audit_writes = true;
    write_config(&config, &cluster.config_file());
    cluster.poll("all writes are logged", || {
        assert_eq!(client("a", "PUT /keys/a/y", json!("hidden value")), 200);
        assert_eq!(client(TOKEN, "POST /send", json!({ "value": "hidden value" })), 200);
        lines(&cluster, &json!({ "caller": "a", "detail": "put 'a/y'" })).pop()?;
        lines(&cluster, &json!({ "action": "write", "call": "POST /send" })).pop()
    });
    assert_eq!(client("a", "POST /v3/lock/lock", json!({ "name": base64("a/lock") })), 200);
    let locked = json!({ "caller": "a", "action": "write", "call": "POST /v3/lock/lock" });
    cluster.poll("the lock is logged", || lines(&cluster, &locked).pop());
    let log = cluster.log(&cluster.process_of("client1"));
    assert!(!log.contains("hidden") && !log.contains(TOKEN), "{log}");
}

#[test]
fn a_flood_of_refusals_is_counted_and_hides_no_other_caller() {
    let cluster = start();
    for token in ["a"; 300].into_iter().chain(["b"]) {
        assert_eq!(
            ask(cluster.node("client1").api_port, token, "GET /read", &Value::Null).status,
            403
        );
    }
    let logged = cluster.poll("all refusals are counted", || {
        let lines = lines(&cluster, &json!({ "caller": "a" }));
        let refusals: u64 = lines.iter().map(|line| line["more"].as_u64().unwrap_or(1)).sum();
        (refusals == 300).then_some(lines.len())
    });
    assert!(logged <= 18, "{logged} lines");
    assert_eq!(lines(&cluster, &json!({ "caller": "b" })).len(), 1);
}

#[test]
fn usage_shows_the_largest_folders_that_a_caller_may_read() {
    let cluster = cluster_of(&[TEAM_A]);
    let call = |token, call: &str, body| ask(cluster.node("client1").api_port, token, call, &body);
    for (key, length) in [("a/x/1", 10), ("a/x/2/3", 10), ("a/y", 5000), ("a", 1), ("b/1", 9000)] {
        assert_eq!(call(TOKEN, &format!("PUT /keys/{key}"), json!("v".repeat(length))).status, 200);
    }
    let rows = |token, line| {
        let text = String::from_utf8(paxosd(&cluster, line, &[("PAXOSD_TOKEN", token)]).stdout);
        let row = |row: &str| row.split_whitespace().skip(2).collect::<Vec<_>>().join(" ");
        text.unwrap().lines().skip(1).map(row).collect::<Vec<_>>()
    };
    assert_eq!(rows(TOKEN, "keys usage"), ["1 b/", "3 a/", "1 a", "5 (total)"]);
    assert_eq!(rows(TOKEN, "keys usage --limit 1"), ["1 b/", "5 (total)"]);
    assert_eq!(rows("a", "keys usage a/"), ["1 a/y", "2 a/x/", "3 (total)"]);
    assert_eq!(call("a", "GET /store/usage", Value::Null).status, 403);
    let bytes = |path| cluster.client(1).get(path).unwrap().json["bytes"].as_u64().unwrap();
    assert_eq!(bytes("/store/usage"), bytes("/store"));
}

fn start() -> Cluster {
    without_tls("the callers here show tokens of their own");
    let mut cluster = prepare(|config| {
        ask_for_tokens(config);
        config.log.format = LogFormat::Json;
    });
    set_callers(&cluster, &[TEAM_A, TEAM_B]);
    start_together(&mut cluster);
    cluster
}

/// The lines of the audit trail that have these fields.
fn lines(cluster: &Cluster, wanted: &Value) -> Vec<Value> {
    let log = cluster.log(&cluster.process_of("client1"));
    let all = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let fits = |line: &Value| wanted.as_object().unwrap().iter().all(|(key, it)| line[key] == *it);
    let fields = all.map(|line| line.get("fields").unwrap_or(&line).clone());
    fields.filter(|line| line["message"] == "audit").filter(fits).collect()
}
