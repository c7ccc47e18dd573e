//! Values of the list with names: how they are appended, read, followed and consumed.

use std::assert_matches;
use std::thread::{scope, sleep};
use std::time::Duration;

use hyper::Method;
use paxosd_client::{Client, Op, Txn};
use serde_json::{Value, json};
use testkit::http::Caller;
use testkit::secured::without_tls;

use crate::Cluster;
use crate::backups::backup_files::{done, paxosd};
use crate::keys::commands::{ok, start, start_with};

#[test]
fn events_are_read_by_name_and_the_list_shows_their_values() {
    let cluster = Cluster::ten();
    cluster.wait_for_format();
    let mut stream = cluster.client(2).stream("/events?prefix=a/&stream=true", None);
    append(&cluster, &["a/1", "b", "a/10"]);
    cluster.client(1).send("plain").unwrap();
    append(&cluster, &["a/\"\n+ é"]);
    assert_eq!([(); 3].map(|()| stream.next_event().0), [1, 3, 5]);
    for (query, indices) in [
        ("", &[1, 2, 3, 5][..]),
        ("prefix=a/1&limit=1", &[1, 3]),
        ("key=a/1", &[1]),
        ("prefix=a/%22%0a%2b+", &[5]),
        ("prefix=c", &[]),
    ] {
        let events = read_all(&cluster.client(1), query);
        assert!(events.iter().map(|it| &it["index"]).eq(indices), "{query}: {events:?}");
        assert!(events.iter().all(|it| it["key"] == it["value"]), "{events:?}");
    }
    assert_eq!(cluster.values("learner2")[..4], ["a/1", "b", "a/10", "plain"]);
    assert_eq!(cluster.client(1).stream("/watch", Some(1)).next_event().1["value"], "b");
    assert_eq!(cluster.client(1).get("/get-responses").unwrap().json["responses"][1]["value"], "b");
    assert!(ok(&cluster, "events a/1 --exact").ends_with("Z\ta/1\t\"a/1\"\n"));
    assert_eq!(ok(&cluster, "keys list"), "");
    let [first, second] =
        ["learner1", "learner2"].map(|it| cluster.node_caller(it).text("/events").unwrap());
    assert_eq!(first, second, "all learners show one time");
    assert!(cluster.client(1).text("/events?pretty").unwrap().starts_with("{\n"));

    let idle = page(&cluster, "key=c&wait_ms=300");
    assert_eq!((&idle["events"], &idle["next_index"]), (&json!([]), &json!(6)));
    scope(|threads| {
        let client = cluster.client(2);
        let waiting = threads.spawn(move || client.get("/events?key=c&from=6&wait_ms=50000"));
        append(&cluster, &["b"]);
        append(&cluster, &["c"]);
        assert_eq!(waiting.join().unwrap().unwrap().json["events"][0]["index"], 7);
    });
}

#[test]
fn one_call_appends_an_event_and_send_warns_of_a_name() {
    let cluster = start();
    let client = cluster.client(1);
    let event = json!({ "key": "carts/1", "value": "tea" });
    for repeated in [false, true] {
        let headers = [("idempotency-key", "tea"), ("content-type", "application/json")];
        let appended = client.call(Method::POST, "/events", &headers, &event.to_string()).unwrap();
        assert_eq!(appended.json, json!({ "ok": true, "index": 1, "repeated": repeated }));
    }
    for wrong in [json!({ "value": 1 }), json!({ "key": "a" }), json!({ "key": "", "value": 1 })] {
        assert_eq!(client.post("/events", &wrong).unwrap().status, 400, "{wrong}");
    }
    assert_eq!(ok(&cluster, "events append carts/2 7 --json"), "ok: index 2\n");

    let events = read_all(&client, "");
    assert!(events.iter().map(|it| &it["value"]).eq(&[json!("tea"), json!(7)]), "{events:?}");
}

#[test]
fn each_route_shows_the_name_of_a_value_and_can_leave_named_values_out() {
    let mut cluster = start();
    cluster.client(1).send("first").unwrap();
    append(&cluster, &["guests/1"]);
    cluster.client(1).send("last").unwrap();
    let get = |cluster: &Cluster, node, path| cluster.node_caller(node).get(path).unwrap().json;

    let keys = json!([{ "index": 2, "key": "guests/1" }]);
    for path in ["/read", "/read?limit=3"] {
        assert_eq!(get(&cluster, "client1", path)["keys"], keys, "{path}");
    }
    assert_eq!(get(&cluster, "learner1", "/values/2")["key"], "guests/1");
    assert_eq!(get(&cluster, "learner1", "/values/1").get("key"), None);
    let logs = cluster.node_caller("learner1").get("/view-logs").unwrap().json;
    assert_eq!(logs["recent_learned_values"][1]["key"], "guests/1");
    assert_eq!(logs["shared_data_keys"], json!([{}, { "key": "guests/1" }, {}]));
    assert_eq!(cluster.client(1).stream("/watch?from=2", None).next_event().1["key"], "guests/1");

    let unnamed = get(&cluster, "client1", "/read?limit=3&filter=unnamed");
    assert_eq!(unnamed["values"], json!(["first", "last"]));
    let mut stream = cluster.client(1).stream("/watch?from=1&filter=unnamed", None);
    assert_eq!([stream.next_event().0, stream.next_event().0], [1, 3]);
    assert_eq!(ok(&cluster, "read --unnamed --numbered"), "1\t\"first\"\n3\t\"last\"\n");

    let responses = get(&cluster, "client1", "/get-responses?filter=unnamed");
    assert_eq!(responses["responses"][1]["value"], "last");

    let name_in_responses = |cluster: &Cluster| {
        get(cluster, "client1", "/get-responses")["responses"][1]["key"].clone()
    };
    assert_eq!(name_in_responses(&cluster), "guests/1");
    cluster.kill9("client1");
    cluster.start_node("client1");
    cluster.wait_healthy("client1");
    cluster
        .poll("the name is reloaded", || (name_in_responses(&cluster) == "guests/1").then_some(()));
}

#[test]
fn events_are_read_backwards_from_a_time_or_as_the_newest_few() {
    let cluster = start();
    append(&cluster, &["a/1", "b", "a/2"]);
    sleep(Duration::from_millis(5));
    append(&cluster, &["a/3", "b", "a/4"]);
    let indices = |query: &str| -> Vec<u64> {
        let events = read_all(&cluster.client(1), &format!("prefix=a/&{query}"));
        events.iter().map(|event| event["index"].as_u64().unwrap()).collect()
    };
    let time = page(&cluster, "key=a/3")["events"][0]["time"].as_str().unwrap().to_owned();

    assert_eq!(indices("last=3&limit=2"), [3, 4, 6]);
    assert_eq!(indices("last=9"), [1, 3, 4, 6]);
    assert_eq!(indices("reverse=true&limit=3"), [6, 4, 3, 1]);
    assert_eq!(page(&cluster, "reverse=true&from=3&limit=1")["events"][0]["index"], 3);
    assert_eq!(indices(&format!("since={time}")), [4, 6]);
    assert_eq!(indices(&format!("since={}&reverse=true", time.replace('Z', "+00:00"))), [6, 4]);
    for wrong in ["since=today", "last=0", "last=1&from=1", "reverse=true&stream=true"] {
        assert_eq!(page(&cluster, wrong)["status"], 400, "{wrong}");
    }

    let printed = |options: &str| -> String {
        ok(&cluster, &format!("events a/ {options}")).lines().map(|line| &line[..1]).collect()
    };
    assert_eq!(printed("--last 2"), "46");
    assert_eq!(printed("--reverse"), "6431");
    assert_eq!(printed(&format!("--since {time}")), "46");
}

#[test]
fn a_read_through_a_million_values_takes_little_memory() {
    testkit::turns::heavy("it writes and replays a million values");
    let mut cluster = start();
    let (plain, long) = (json!({ "values": vec!["x".repeat(60); 10_000] }), "é".repeat(400_000));
    let event = json!({ "append": { "key": "long", "value": long } });
    for round in 0..100 {
        assert_eq!(cluster.client(1).post("/send", &plain).unwrap().status, 200);
        if round % 50 == 0 {
            cluster.client(1).post("/txn", &json!({ "then": [event, event] })).unwrap();
        }
    }
    cluster.kill9_all();
    cluster.deadline += Duration::from_secs(60);
    cluster.disable_huge_pages();
    cluster.start_processes(&[cluster.names().join(",")]);
    let before = cluster.memory_mib("learner1");
    assert!(read_all(&cluster.client(1), "prefix=none").is_empty());
    let events = read_all(&cluster.client(1), "key=long");
    assert!(events.len() == 4 && events.iter().all(|it| it["value"] == long));
    let mut stream = cluster.client(1).stream("/events?stream=true&values=false", Some(10_002));
    assert_eq!(stream.next_event().0, 510_003);
    let after = cluster.memory_mib("learner1");
    assert!(after < before + 50, "it had {before} MiB, and has {after}");
}

#[test]
fn a_cursor_goes_on_after_a_restore_unless_it_has_passed_lost_values() {
    let dir = tempfile::tempdir().unwrap();
    let (file, old) = (dir.path().join("backup"), start());
    append(&old, &["a/kept", "b"]);
    done(&paxosd(&old, "backup", &file, &[]));
    let kept = page(&old, "prefix=a/");
    let at_end = page(&old, "prefix=a/&from=3");
    append(&old, &["b"]);
    let lost = page(&old, "prefix=a/");
    assert_eq!(at_end["cursor"], kept["cursor"]);
    drop(old);
    // The last restore leaves a second gap beside the first.
    for skip in [&["--keep-indices"][..], &["--skip-to", "5000"], &[]] {
        let mut new = Cluster::prepare(|config| config.nodes.retain(|it| it.name.ends_with('1')));
        done(&paxosd(&new, "restore", &file, &[&["--name", "learner1"], skip].concat()));
        new.start_all();
        done(&paxosd(&new, "backup", &file, &[]));
        append(&new, &["a/new"]);
        let after = |it: &Value| page(&new, &format!("cursor={}", it["cursor"].as_str().unwrap()));
        assert_eq!(after(&kept)["events"][0]["key"], "a/new");
        assert_eq!(after(&lost)["replaced"], true);
        let resumed = page(&new, &format!("from=4&cursor={}", lost["cursor"].as_str().unwrap()));
        assert_eq!(resumed["replaced"], true);
        let all = read_all(&new.client(1), "prefix=a/");
        assert_eq!((all.len(), &all[0]), (2, &kept["events"][0]));
    }
}

#[test]
fn of_two_consumers_only_one_commits_an_event() {
    without_tls("the library gets no CA here");
    let cluster = start();
    let url = format!("http://127.0.0.1:{}", cluster.node("client1").api_port);
    cluster.runtime().block_on(async {
        let client = Client::connect([url]).unwrap();
        let [mut first, mut second] = [(); 2].map(|()| client.consume("position", b"\xff"));
        for number in 1..=2 {
            let event = Op::event([0xff, number], &number).unwrap();
            client.txn(&Txn::new().then(event)).await.unwrap();
            let (mine, late) = (first.next().await.unwrap(), second.next().await.unwrap());
            assert_matches!(&*late.events, [it] if *it.key == [0xff, number], "{late:?}");
            let work = || Txn::new().then(Op::put("done", ""));
            first.commit(&mine, work().or_else(Op::get("done"))).await.unwrap_err();
            assert!(first.commit(&mine, work()).await.unwrap());
            assert!(!second.commit(&late, work()).await.unwrap());
        }
        assert_eq!(client.get("done").await.unwrap().unwrap().version, 2);

        let mut positions = client.watch("position").await.unwrap();
        client.append_all_once("others", &vec![0; 200]).await.unwrap();
        tokio::select! {
            batch = first.next() => panic!("{batch:?}"),
            moved = positions.next() => {
                assert!(moved.unwrap().changes[0].entry.value.starts_with(b"203-"));
            }
        }
    });
}

#[test]
fn a_page_in_json_is_one_line() {
    let cluster = start();
    ok(&cluster, "txn {\"then\":[{\"append\":{\"key\":\"a\",\"value\":[1,\n2]}}]}");
    for line in ["events --output json", "read --all --output json"] {
        assert_eq!(ok(&cluster, line).lines().count(), 1, "{line}");
    }
}

#[test]
fn before_format_10_a_name_is_refused() {
    assert_eq!(refusal(&start_with(|config| config.cluster.format_max = 9))["needs_format"], 10);
}

fn refusal(cluster: &Cluster) -> Value {
    let refused = cluster.client(1).post("/txn", &appending(&["a"])).unwrap();
    assert!(cluster.values("learner1").is_empty());
    refused.json
}

/// Each event has its name as its value.
pub(crate) fn appending(names: &[&str]) -> Value {
    let append = |name| json!({ "append": { "key": name, "value": name } });
    json!({ "then": names.iter().map(append).collect::<Value>() })
}

pub(super) fn append(cluster: &Cluster, names: &[&str]) {
    let response = cluster.client(1).post("/txn", &appending(names)).unwrap();
    assert_eq!(response.status, 200, "{}", response.json);
}

pub(super) fn page(cluster: &Cluster, query: &str) -> Value {
    cluster.client(1).get(&format!("/events?{query}")).unwrap().json
}

/// Returns the events of all pages. A page ends early if it has skipped many values.
pub(crate) fn read_all(client: &Caller, query: &str) -> Vec<Value> {
    let mut events = Vec::new();
    let mut path = format!("/events?{query}");
    loop {
        let page = client.get(&path).unwrap().json;
        events.extend_from_slice(page["events"].as_array().unwrap_or_else(|| panic!("{page}")));
        // A node of 0.5.0 does not send `has_more`.
        let is_at_end = page["next_index"].as_u64() > page["delivered_index"].as_u64();
        if !page["has_more"].as_bool().unwrap_or(!is_at_end) {
            return events;
        }
        path = format!("/events?{query}&cursor={}", page["cursor"].as_str().unwrap());
    }
}
