//! The events of a caller that is limited to prefixes do not pass for values of the list.

use serde_json::{Value, json};
use testkit::http::TOKEN;
use testkit::secured::{ask_for_tokens, without_tls};

use super::{ask, cluster_of, prepare, raw, set_callers};
use crate::Cluster;
use crate::keys::commands::{command, ok};
use crate::list::events::appending;
use crate::support::released;

const GUEST: (&str, &str) = ("guest", "may: [write], prefixes: [guests/]");

#[test]
fn a_reader_gets_the_events_of_a_guest_only_if_it_asks_for_all() {
    let mut cluster = cluster_of(&[GUEST]);
    cluster.client(1).send("plain").unwrap();
    // White space before the value must not pass for the mark of an unlimited caller.
    let headers = ["authorization: Bearer guest", "content-type: application/json"];
    let event = br#"{"key": "guests/1", "value":   "forged"}"#;
    assert_eq!(raw::call(port(&cluster), "POST", "/events", &headers, event).status, 200);
    append_as(&cluster, TOKEN, &["guests/own"]);
    append_as(&cluster, "guest", &["guests/2"]);

    for path in ["/read", "/read?from=1", "/read?limit=2", "/read?from=1&limit=3"] {
        let page = get(&cluster, path);
        assert_eq!(page["values"], json!(["plain", "guests/own"]), "{path}");
        assert_eq!((&page["indices"], &page["omitted"]), (&json!([1, 3]), &json!(2)), "{path}");
        assert_eq!(page["keys"], json!([{ "index": 3, "key": "guests/own" }]));
    }
    let all = json!(["plain", "forged", "guests/own", "guests/2"]);
    assert_eq!(get(&cluster, "/read?filter=all")["values"], all);
    assert_eq!(get(&cluster, "/events")["events"].as_array().unwrap().len(), 3);

    let watched = |query: &str| {
        let mut stream = cluster.client(1).stream(&format!("/watch?from=1{query}"), None);
        stream.text_until(|text| text.contains("guests/own"))
    };
    assert!(watched("").contains("event: omitted\ndata: {\"index\":2}\nid: 3-"));
    assert!(!watched("").contains("forged") && watched("&filter=all").contains("forged"));

    let printed = command(&cluster, "read --numbered").output().unwrap();
    assert_eq!(printed.stdout, b"1\t\"plain\"\n3\t\"guests/own\"\n");
    assert!(String::from_utf8_lossy(&printed.stderr).contains("--filter all"), "{printed:?}");
    assert_eq!(ok(&cluster, "read --filter all").lines().count(), 4);
    let logs = cluster.node_caller("learner1").get("/view-logs").unwrap().json;
    assert_eq!(logs["shared_data"], json!(["plain", "guests/own"]));

    let shows_two = |cluster: &Cluster| {
        let page = cluster.client(1).get("/get-responses").ok()?.json;
        (page["responses"].as_array()?.len() == 2 && page["omitted"] == 2).then_some(())
    };
    assert!(shows_two(&cluster).is_some());
    cluster.kill9_all();
    cluster.start_all();
    cluster.poll("the responses are reloaded", || shows_two(&cluster));
    assert_eq!(get(&cluster, "/read")["values"], json!(["plain", "guests/own"]));
}

#[test]
fn the_events_of_a_guest_do_not_count_towards_a_limit() {
    let cluster = cluster_of(&[GUEST]);
    let large = json!({ "key": "guests/large", "value": "x".repeat(900_000) });
    for value in ["a", "b", "c"] {
        cluster.client(1).send(value).unwrap();
        append_as(&cluster, "guest", &vec!["guests/flood"; 1500]);
        // These push the older values out of the learner's memory.
        for _ in 0..4 {
            assert_eq!(ask(port(&cluster), "guest", "POST /events", &large).status, 200);
        }
    }
    for (query, values, has_more) in [
        ("", &["a", "b", "c"][..], false),
        ("limit=1", &["c"], false),
        ("limit=2&filter=unnamed", &["b", "c"], false),
        ("from=2&limit=1", &["b"], true),
        ("from=1&limit=2", &["a", "b"], true),
        ("from=2&limit=9", &["b", "c"], false),
    ] {
        let page = get(&cluster, &format!("/read?{query}"));
        assert_eq!(
            (&page["values"], &page["has_more"]),
            (&json!(values), &json!(has_more)),
            "{query}"
        );
    }
    for (options, printed) in [
        ("--limit 2", "bc"),
        ("--limit 2 --unnamed", "bc"),
        ("--limit 2000", "abc"),
        ("--all --limit 2", "ab"),
        ("--from 2", "bc"),
    ] {
        assert_eq!(ok(&cluster, &format!("read {options}")).replace(['"', '\n'], ""), printed);
    }
}

#[test]
#[ignore = "needs the last release: tests/support/released.sh"]
fn no_read_returns_the_event_of_a_guest_during_an_upgrade() {
    without_tls("the callers here show tokens of their own");
    for old in ["learner1", "client1"] {
        let mut cluster = prepare(|config| {
            ask_for_tokens(config);
            config.cluster.format_max = 11;
        });
        set_callers(&cluster, &[GUEST]);
        cluster.programs.insert(old.to_owned(), released::program(released::LAST));
        cluster.start_all();
        cluster.wait_for_format();
        cluster.client(1).send("plain").unwrap();
        for path in ["/read", "/read?limit=1", "/events", "/events?reverse=true"] {
            assert_eq!(get(&cluster, path)["has_more"], false, "{old} {path}");
        }
        append_as(&cluster, "guest", &["guests/1"]);

        for path in ["/read", "/read?limit=2"] {
            let page = get(&cluster, path);
            assert!(page["status"] == 503 || page["values"] == json!(["plain"]), "{old} {page}");
        }
        let mut stream = cluster.client(1).stream("/watch?from=1", None);
        let text = stream.text_until(|text| text.contains("omitted") || text.contains("upgrade"));
        assert!(text.contains("plain") && !text.contains("guests/1"), "{text}");
        for path in ["/watch?filter=all", "/events?until=2020-01-01T00:00:00Z"] {
            assert!(get(&cluster, path)["status"].as_u64() >= Some(400), "{old} {path}");
        }

        cluster.kill9(old);
        cluster.programs.remove(old);
        cluster.start_node(old);
        cluster.poll("the read is served", || {
            let page = cluster.client(1).get("/read").ok()?.json;
            (page["values"] == json!(["plain"]) && page["omitted"] == 1).then_some(())
        });
    }
}

fn port(cluster: &Cluster) -> u16 {
    cluster.node("client1").api_port
}

fn get(cluster: &Cluster, path: &str) -> Value {
    cluster.client(1).get(path).unwrap().json
}

fn append_as(cluster: &Cluster, token: &str, names: &[&str]) {
    assert_eq!(ask(port(cluster), token, "POST /txn", &appending(names)).status, 200);
}
