//! A listing command prints everything, in both output formats, unless it is given a limit.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::commands::{command, ok, start};
use crate::Cluster;

#[test]
fn more_keys_than_a_page_holds_are_all_listed() {
    let cluster = start();
    let names: Vec<String> = (0..10_100).map(|number| format!("hosts/{number:05}")).collect();
    for chunk in names.chunks(100) {
        apply(&cluster, chunk.iter().map(|key| json!({ "put": { "key": key, "value": "up" } })));
    }
    assert!(ok(&cluster, "keys list hosts/").lines().eq(&names), "keys are missing");
    let all = listed(&cluster, "keys list hosts/ --values");
    assert!(items(&all, "keys").iter().map(|it| it["key"].as_str().unwrap()).eq(&names));
    assert_eq!((&all["has_more"], &all["keys"][10_099]["value"]), (&json!(false), &json!("up")));

    let cut = listed(&cluster, "keys list hosts/ --limit 10050");
    assert_eq!((items(&cut, "keys").len(), &cut["has_more"]), (10_050, &json!(true)));
    let cut = command(&cluster, "keys list --limit 1").output().unwrap();
    assert!(String::from_utf8_lossy(&cut.stderr).contains("there are more keys"), "{cut:?}");
}

#[test]
fn the_json_of_a_short_list_is_that_of_the_route() {
    let cluster = start();
    let lease = ok(&cluster, "leases grant 900");
    ok(&cluster, &format!("keys put a 1 --lease {}", lease.trim()));
    for (line, path) in [
        ("keys list --values", "/keys"),
        ("keys list", "/keys?values=false"),
        ("keys list none", "/keys?prefix=none"),
        ("keys history a", "/store/history?key=a"),
        ("locks", "/store/locks"),
    ] {
        assert_eq!(listed(&cluster, line), cluster.client(1).get(path).unwrap().json, "{line}");
    }
    let failed = command(&cluster, "keys list --revision 99 -o json").output().unwrap();
    let response: Value = serde_json::from_slice(&failed.stdout).unwrap();
    assert_eq!((failed.status.code(), &response["ok"]), (Some(4), &json!(false)));
}

#[test]
fn a_history_of_several_pages_is_printed_whole() {
    let cluster = start();
    // 5 MB of values are more than one page holds.
    for _ in 0..50 {
        apply(&cluster, [json!({ "put": { "key": "a", "value": "x".repeat(100_000) } })]);
    }
    assert_eq!(ok(&cluster, "keys history a").lines().count(), 50);
    for (options, count, has_more) in [("", 50, false), (" --limit 49", 49, true)] {
        let history = listed(&cluster, &format!("keys history a{options}"));
        let revisions = items(&history, "versions").iter().map(|it| it["revision"].as_u64());
        assert!(revisions.eq((2..=51).rev().take(count).map(Some)), "{options}");
        assert_eq!(history["has_more"], has_more);
    }
}

#[test]
fn more_than_a_thousand_leases_and_locks_are_all_listed() {
    let cluster = start();
    let client = cluster.client(1);
    let grant = |_| client.post("/leases", &json!({ "ttl": 900 })).unwrap().json["id"].as_u64();
    let leases: Vec<u64> = (0..1_050).map(grant).map(Option::unwrap).collect();
    // With such long names, the listings take two pages.
    let contender = |id: &u64| {
        let key = format!("{id:05000}/{id:x}");
        json!({ "put": { "key": key, "value": "", "lease": id } })
    };
    for chunk in leases.chunks(50) {
        apply(&cluster, chunk.iter().map(contender));
    }
    for (line, field, name) in [("leases list", "leases", "id"), ("locks", "locks", "name")] {
        assert_eq!(ok(&cluster, line).lines().count(), 1 + leases.len(), "{line}");
        let all = listed(&cluster, line);
        let names: BTreeSet<_> = items(&all, field).iter().map(|it| it[name].to_string()).collect();
        assert_eq!((names.len(), &all["has_more"]), (leases.len(), &json!(false)), "{line}");
        let cut = listed(&cluster, &format!("{line} --limit 1049"));
        assert_eq!((items(&cut, field).len(), &cut["has_more"]), (1_049, &json!(true)), "{line}");
    }
}

#[test]
fn a_list_of_locks_that_cannot_be_continued_fails() {
    let cluster = start();
    let id: u64 = ok(&cluster, "leases grant 900").trim().parse().unwrap();
    // No name fits into the URL that asks for the next page.
    for number in 0..50 {
        let key = format!("{number}{}/{id:x}", "x".repeat(100_000));
        apply(&cluster, [json!({ "put": { "key": key, "value": "", "lease": id } })]);
    }
    let output = command(&cluster, "locks -o json").output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("not complete"), "{error}");
    assert!(serde_json::from_slice::<Value>(&output.stdout).is_err(), "it looks complete");
}

fn apply(cluster: &Cluster, operations: impl IntoIterator<Item = Value>) {
    let txn = json!({ "then": operations.into_iter().collect::<Value>() });
    assert_eq!(cluster.client(1).post("/txn", &txn).unwrap().status, 200);
}

/// The one JSON object that a command prints.
fn listed(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&ok(cluster, &format!("{line} -o json"))).unwrap()
}

fn items<'a>(listing: &'a Value, field: &str) -> &'a [Value] {
    listing[field].as_array().unwrap()
}
