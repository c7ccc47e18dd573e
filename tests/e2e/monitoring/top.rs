//! `paxosd top`, the log of slow calls, and the size of the list.

use hyper::Method;
use paxosd::config::Config;
use paxosd::etcd::messages::{
    PutRequest, PutResponse, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use serde_json::{Value, json};
use testkit::grpc::blocking::Connection;
use testkit::secured::without_tls;

use crate::Cluster;
use crate::keys::commands::{command, ok, start, start_with};
use crate::list::events::appending;

#[test]
fn the_loads_of_all_client_nodes_and_both_apis_are_ranked_by_folder() {
    without_tls("the gRPC client does not encrypt");
    let mut cluster = Cluster::start();
    cluster.wait_for_format();
    let grpc = Connection::to(&cluster, "client2");
    let pods = "/registry/pods/";
    let create = WatchCreateRequest {
        key: pods.into(),
        range_end: "/registry/pods0".into(),
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest { create_request: Some(create), ..WatchRequest::default() };
    let mut watch = grpc.stream("/etcdserverpb.Watch/Watch", &request);
    assert!(watch.next::<WatchResponse>().unwrap().created);
    let _stream = cluster.client(3).stream("/events?stream=true&prefix=carts/", None);

    // The report covers only the last seconds, so each attempt makes its own load.
    let top = cluster.poll("top shows the three loads in their order", || {
        for number in 0..12 {
            let key = format!("{pods}web/{number}").into();
            let put = PutRequest { key, value: vec![0; 100].into(), ..PutRequest::default() };
            grpc.call("/etcdserverpb.KV/Put", &put).whole::<PutResponse>().unwrap();
        }
        for _ in 0..3 {
            let range = RangeRequest { key: "config/a".into(), ..RangeRequest::default() };
            grpc.call("/etcdserverpb.KV/Range", &range).whole::<RangeResponse>().unwrap();
            cluster.client(1).get("/keys/config/b").unwrap();
        }
        cluster.client(3).post("/txn", &appending(&["carts/1", "carts/2"])).unwrap();
        let top = report(&cluster, "top --output json");
        Some(top).filter(|top| names(top).starts_with(&[pods, "config/", "carts/"]))
    });

    let row = |place: usize, figure: &str| top["prefixes"][place][figure].as_f64().unwrap();
    assert_eq!((&top["nodes"], &top["is_estimate"]), (&json!(3), &json!(false)), "{top}");
    assert!(row(0, "written_bytes_per_s") > 100.0 * row(0, "writes_per_s"), "{top}");
    assert!(row(0, "read_bytes_per_s") > 0.0, "the events of the watch count: {top}");
    assert!(row(1, "reads_per_s") > 0.0 && row(2, "writes_per_s") > 0.0, "{top}");
    let open =
        |place: usize| (&top["prefixes"][place]["watches"], &top["prefixes"][place]["streams"]);
    assert_eq!([open(0), open(2)], [(&json!(1), &json!(1)), (&json!(0), &json!(1))], "{top}");
    assert_eq!(top["callers"][0]["name"], "127.0.0.1");

    drop(watch);
    cluster.poll("a closed watch no longer counts", || {
        (report(&cluster, "top -o json")["total"]["watches"] == 0).then_some(())
    });
    cluster.kill9(&cluster.process_of("client2"));
    let text = ok(&cluster, "top");
    assert!(text.contains("The load of these nodes is missing: client2."), "{text}");
}

#[test]
fn folders_have_their_sizes_and_names_stay_text() {
    let cluster = start();
    let keys =
        ["/registry/pods/web/a", "/registry/pods/web/b", "/registry/pods/dns/a", "/", "%1b[2J/a"];
    for key in keys {
        let path = format!("/keys/{}", key.replace('/', "%2F").replace('[', "%5B"));
        assert_eq!(cluster.client(1).call(Method::PUT, &path, &[], "value").unwrap().status, 200);
    }

    let top = report(&cluster, "top --sort size -o json");
    assert_eq!(names(&top), ["/registry/pods/", "\x1b[2J/", "/"]);
    assert_eq!((&top["prefixes"][0]["keys"], &top["store"]["keys"]), (&json!(3), &json!(5)));
    let within = report(&cluster, "top /registry/pods --sort size --limit 1 -o json");
    assert_eq!(names(&within), ["/registry/pods/web/", ""]);
    assert_eq!(within["prefixes"][1]["kind"], "other");
    for hundred in 0..3 {
        let put =
            |number| json!({ "put": { "key": format!("flat/{hundred}-{number}"), "value": "" } });
        let txn = json!({ "then": (0..100).map(put).collect::<Value>() });
        assert_eq!(cluster.client(1).post("/txn", &txn).unwrap().status, 200);
    }
    let flat = &report(&cluster, "top flat -o json")["prefixes"][0];
    assert_eq!((&flat["kind"], &flat["keys"]), (&json!("keys"), &json!(300)), "{flat}");
    assert!(!ok(&cluster, "top").contains('\x1b'));
    for query in ["prefix=orders", "sort=colour", "limit=0", "caller=%FF"] {
        assert_eq!(cluster.client(1).get(&format!("/top?{query}")).unwrap().status, 400, "{query}");
    }
}

#[test]
fn a_transaction_counts_with_the_branch_that_has_run() {
    let cluster = start();
    let put = |key| json!([{ "put": { "key": key, "value": "" } }]);
    let fails = json!([{ "key": "compared/a", "exists": true }]);
    let top = cluster.poll("top shows the calls", || {
        for txn in [
            json!({ "if": fails, "then": put("never/a"), "else": put("written/a") }),
            json!({ "if": fails }),
        ] {
            assert_eq!(cluster.client(1).post("/txn", &txn).unwrap().json["succeeded"], false);
        }
        assert_eq!(cluster.client(1).get("/store/history?key=history/a").unwrap().status, 200);
        Some(report(&cluster, "top -o json")).filter(|top| names(top).len() >= 3)
    });

    let mut names = names(&top);
    names.sort_unstable();
    assert_eq!(names, ["compared/", "history/", "written/"]);
}

#[test]
fn a_folder_whose_keys_are_deleted_still_has_its_history() {
    let cluster = start();
    for line in ["put jobs/1 first", "put jobs/1 second", "delete jobs/1", "put config/a 1"] {
        ok(&cluster, &format!("keys {line}"));
    }

    let top = report(&cluster, "top --sort size -o json");
    assert_eq!(names(&top), ["jobs/", "config/"]);
    // Two values and the deletion, each with the key and the overhead of a version.
    let history_bytes = "first".len() + "second".len() + 3 * ("jobs/1".len() + 128);
    let sizes = |row: usize| ["bytes", "history_bytes"].map(|it| top["prefixes"][row][it].clone());
    assert_eq!(sizes(0), [Value::Null, json!(history_bytes)]);
    assert_eq!(sizes(1)[1], Value::Null);
}

#[test]
fn the_events_of_each_folder_have_an_estimated_size() {
    let cluster = start();
    let names_in_turn = ["carts/1", "carts/2", "carts/3", "bills/1"].repeat(25);
    for _ in 0..40 {
        assert_eq!(cluster.client(1).post("/txn", &appending(&names_in_turn)).unwrap().status, 200);
    }

    let top = report(&cluster, "top --sort size -o json");
    assert_eq!(names(&top), ["carts/", "bills/"]);
    let bytes = |row: usize| top["prefixes"][row]["event_bytes"].as_f64().unwrap();
    assert!((2.0..4.5).contains(&(bytes(0) / bytes(1))), "{top}");
    assert!(
        (10.0..40.0).contains(&(bytes(0) / 3000.0)),
        "each event has a name and a value: {top}"
    );
    assert!(ok(&cluster, "top").contains("EVENTS is estimated"));
}

#[test]
fn a_call_that_waits_for_a_quorum_is_logged_with_its_keys_and_its_phase() {
    let mut cluster = Cluster::start();
    cluster.wait_for_format();
    for node in ["acceptor2", "acceptor3"] {
        cluster.pause(&cluster.process_of(node));
    }
    cluster.client(1).call(Method::PUT, "/keys/orders/7%0A?timeout_ms=600", &[], "secret").unwrap();

    let process = cluster.process_of("client1");
    let line = cluster.poll("the put is logged", || {
        let log = cluster.log(&process);
        log.lines()
            .find(|line| line.contains("slow call") && line.contains("orders/7"))
            .map(str::to_owned)
    });
    assert!(line.contains("caller=") && line.contains("consensus_ms="), "{line}");
    assert!(!line.contains("secret"), "{line}");
    cluster.kill9_all();
}

#[test]
fn why_names_the_largest_folder_of_a_nearly_full_store_and_its_writer() {
    let cluster = start_with(|config: &mut Config| config.keys.max_bytes = Some(2 << 20));
    let put = |key: &str, bytes: usize| {
        let response = cluster.client(1).call(Method::PUT, key, &[], &"x".repeat(bytes));
        assert_eq!(response.unwrap().status, 200);
    };
    put("/keys/config/a", 100_000);
    for number in 0..14 {
        put(&format!("/keys/logs/{number}"), 100_000);
    }

    let why = cluster.poll("why names the writer", || {
        let output = command(&cluster, "why -o json").output().unwrap();
        Some(String::from_utf8(output.stdout).unwrap()).filter(|why| why.contains("has written"))
    });
    assert!(why.contains("The largest folder is `logs/`"), "{why}");
    assert!(why.contains("has written 1369 KiB of it"), "{why}");
}

#[test]
fn status_shows_the_length_of_the_list() {
    let cluster = start();
    assert!(!ok(&cluster, "status").contains("List:"));
    cluster.client(1).post("/txn", &appending(&["a", "b", "c"])).unwrap();

    cluster.poll("status shows the list", || {
        ok(&cluster, "status").contains("List: 3 values. The log of a learner takes").then_some(())
    });
}

fn report(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&ok(cluster, line)).unwrap()
}

/// Returns the names in the table of folders.
fn names(top: &Value) -> Vec<&str> {
    top["prefixes"].as_array().unwrap().iter().map(|row| row["name"].as_str().unwrap()).collect()
}
