//! Keys, written through one client and read through the other.

use std::process::Command;

use hyper::Method;
use serde_json::{Value, json};
use testkit::http::{Stream, TOKEN};
use testkit::layout::apart;

use crate::Cluster;

#[test]
fn a_key_is_written_read_changed_and_deleted() {
    let cluster = Cluster::start();
    let (one, other) = (cluster.client(1), cluster.client(2));
    let put = |path: &str, headers: &[(&'static str, &str)], value: &str| {
        let answer = one.call(Method::PUT, path, headers, value).unwrap();
        (answer.status, answer.json["revision"].as_u64())
    };
    assert_eq!(other.get("/keys/config/db").unwrap().status, 404);
    assert_eq!(put("/keys/config/db", &[], "first"), (200, Some(2)));
    let read = other.get("/keys/config/db").unwrap();
    let expected = json!({
        "ok": true, "key": "config/db", "value": "first",
        "revision": 2, "created_revision": 2, "version": 1,
        "time": read.json["time"], "caller": read.json["caller"],
    });
    assert_eq!((read.status, &read.json), (200, &expected));
    assert_eq!(read.headers["etag"], "\"2\"");
    assert_eq!(put("/keys/config/db", &[("if-none-match", "*")], "lost"), (412, Some(2)));
    assert_eq!(put("/keys/config/db", &[("if-match", "\"2\"")], "second"), (200, Some(3)));
    assert_eq!(put("/keys/config/db", &[("if-match", "\"2\"")], "lost"), (412, Some(3)));
    assert_eq!(put("/keys/config/web", &[], "third"), (200, Some(4)));
    let list = other.get("/keys?prefix=config/&values=false").unwrap().json;
    assert_eq!((&list["has_more"], &list["revision"]), (&json!(false), &json!(4)));
    assert_eq!(list["keys"][1]["key"], "config/web");
    let page = other.get("/keys?limit=1").unwrap().json;
    assert_eq!((&page["has_more"], &page["keys"][0]["key"]), (&json!(true), &json!("config/db")));
    let page = other.get("/keys?limit=1&after=config%2Fdb").unwrap().json;
    assert_eq!((&page["has_more"], &page["keys"][0]["key"]), (&json!(false), &json!("config/web")));
    assert_eq!(other.get("/keys?limit=10001").unwrap().status, 400);
    let old = other.get("/keys/config/db?revision=2").unwrap();
    assert_eq!(old.json["value"], "first");
    let delete = |path| one.call(Method::DELETE, path, &[], "").unwrap().status;
    assert_eq!([delete("/keys/config/db"), delete("/keys/config/db")], [200, 404]);
    assert_eq!(other.get("/keys/config/db").unwrap().status, 404);
    // The list of values is as it was.
    assert_eq!(one.send("value").unwrap().json["index"], 1);
}

#[test]
fn a_client_answers_the_read_of_a_key_as_a_learner_does() {
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let (client, learner) = (cluster.client(1), cluster.node_caller("learner1"));
    // The second value is too long for a link.
    for (path, value) in [("/keys/a%FF/", "short".to_owned()), ("/keys/b", "x".repeat(20_000))] {
        assert_eq!(client.call(Method::PUT, path, &[], &value).unwrap().status, 200);
    }
    let http_calls = || {
        let metrics = ["learner1", "learner2"].map(|it| cluster.node_caller(it).text("/metrics"));
        let lines = metrics.iter().flat_map(|text| text.as_ref().unwrap().lines());
        lines.filter(|line| line.contains(r#"route="/keys""#)).collect::<String>()
    };
    // A slow machine may use HTTP now and then.
    let needs_http = |path| {
        let before = http_calls();
        client.get(path).unwrap();
        http_calls() != before
    };
    for short in ["/keys/a%FF/", "/keys/c"] {
        cluster.poll("a read uses only the link", || (!needs_http(short)).then_some(()));
    }
    assert!(needs_http("/keys/b"));
    for (path, status) in [
        ("/keys/a%FF/", 200),
        ("/keys/b", 200),
        ("/keys/", 200),
        ("/keys/c", 404),
        ("/keys/c?consistency=stale", 404),
        ("/keys/b?revision=2", 404),
        ("/keys/b?revision=9", 400),
        ("/keys/b?revision=x", 400),
        ("/keys/b?consistency=x", 400),
    ] {
        let (ours, theirs) = (client.get(path).unwrap(), learner.get(path).unwrap());
        assert_eq!((ours.status, &ours.json), (status, &theirs.json), "{path}");
        assert_eq!(ours.headers.get("etag"), theirs.headers.get("etag"), "{path}");
        assert!(ours.headers["paxos-served-by"].as_bytes().starts_with(b"learner"), "{path}");
    }
}

#[test]
fn a_cluster_that_keeps_an_old_format_refuses_keys_at_once() {
    let cluster = Cluster::start_with(|config| config.cluster.format_max = 4);
    // The test's client would give up before this timeout, so the node must not wait for it.
    let refused =
        cluster.client(1).call(Method::PUT, "/keys/a?timeout_ms=60000", &[], "1").unwrap();
    assert_eq!((refused.status, &refused.json["outcome"]), (503, &json!("not_applied")));
    assert_eq!(refused.json["error"], "Not all nodes know keys yet");
    assert_eq!(cluster.client(1).send("value").unwrap().status, 200);
}

#[test]
fn the_command_line_writes_and_reads_keys() {
    let cluster = Cluster::start();
    let run = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
        command.arg("keys").args(args).env("PAXOSD_TOKEN", TOKEN);
        let output = command.env("PAXOSD_CONFIG", cluster.config_file()).output().unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    };
    let ok = |text: &str| (Some(0), text.to_owned());
    assert_eq!(run(&["put", "config/my db", "hello"]), ok("ok: revision 2\n"));
    assert_eq!(run(&["get", "config/my db"]), ok("hello"));
    assert_eq!(run(&["put", "other", "1"]), ok("ok: revision 3\n"));
    assert_eq!(run(&["list", "config/"]), ok("config/my db\n"));
    assert_eq!(run(&["list"]), ok("config/my db\nother\n"));
    assert_eq!(run(&["list", "--limit", "1"]), ok("config/my db\n"));
    assert_eq!(run(&["list", "--limit", "20000"]), ok("config/my db\nother\n"));
    assert_eq!(run(&["delete", "other"]), ok("ok: revision 4\n"));
    assert_eq!(run(&["get", "other"]), (Some(4), String::new()));
}

#[test]
fn a_transaction_is_applied_only_if_its_conditions_hold() {
    let cluster = Cluster::start();
    let take = json!({
        "if": [{ "key": "leader", "exists": false }],
        "then": [
            { "put": { "key": "leader", "value": "a" } }, { "put": { "key": "b", "value": "1" } },
        ],
        "else": [{ "get": { "prefix": "" } }],
    });
    let first = cluster.client(1).post("/txn", &take).unwrap();
    let expected = json!({
        "ok": true, "succeeded": true, "revision": 2,
        "results": [{ "revision": 2 }, { "revision": 2 }],
    });
    assert_eq!((first.status, &first.json), (200, &expected));
    let second = cluster.client(2).post("/txn", &take).unwrap().json;
    let values = &second["results"][0]["keys"];
    assert_eq!((&second["succeeded"], &second["revision"]), (&json!(false), &json!(2)));
    assert_eq!((&values[0]["value"], &values[1]["value"]), (&json!("1"), &json!("a")));
    let wrong = cluster.client(1).post("/txn", &json!({ "then": [{ "put": { "key": "a" } }] }));
    assert_eq!(wrong.unwrap().status, 400);
}

/// The next change; the stream also says how far it is.
pub(crate) fn change(events: &mut Stream) -> (u64, Value) {
    std::iter::repeat_with(|| events.next_event())
        .find(|(_, data)| !data["changes"].is_null())
        .unwrap()
}

#[test]
fn a_watch_misses_nothing_when_its_learner_stops() {
    apart("it expects the other nodes of the machine to go on");
    let mut cluster = Cluster::ten();
    let put = |cluster: &Cluster, key: &str| {
        let put = cluster.client(1).call(Method::PUT, &format!("/keys/{key}"), &[], "x").unwrap();
        assert_eq!(put.status, 200);
    };
    put(&cluster, "a/1");
    put(&cluster, "b");
    let mut events = cluster.client(1).stream("/watch/keys?prefix=a/&from=2", None);
    let (id, data) = change(&mut events);
    assert_eq!((id, &data["changes"][0]["key"]), (2, &json!("a/1")));
    put(&cluster, "a/2");
    assert_eq!(change(&mut events).0, 4);
    for learner in ["learner1", "learner2"] {
        cluster.kill9(learner);
        put(&cluster, "a/3");
        let (_, data) = change(&mut events);
        assert_eq!(data["changes"][0]["key"], "a/3");
        cluster.start_node(learner);
        cluster.wait_healthy(learner);
    }
    let delete = cluster.client(1).call(Method::DELETE, "/keys/a/3", &[], "").unwrap();
    let (id, data) = change(&mut events);
    assert_eq!(delete.json["revision"], id);
    assert_eq!(data["changes"], json!([{ "type": "delete", "key": "a/3", "revision": id }]));
    // Somebody who connects again gets the next one.
    let mut again = cluster.client(2).stream("/watch/keys?key=a/3", Some(id - 1));
    assert_eq!(change(&mut again).0, id);
}
