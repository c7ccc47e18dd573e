//! Two teams share a cluster, each with its prefix.

use std::process::Command;

use paxosd::etcd::messages::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use paxosd::kv::Store;
use serde_json::{Value, json};
use testkit::etcd::generator::Generator;
use testkit::etcd::json;
use testkit::grpc::blocking::Connection;
use testkit::http::TOKEN;
use testkit::secured::{ask_for_tokens, without_tls};

use super::removal::Stream;
use super::{TEAM_A, TEAM_B, ask, base64, cluster_of, paxosd, prepare, set_callers};

#[test]
fn a_lease_with_keys_of_others_ends_no_other_renewal_and_is_not_pruned() {
    let cluster = cluster_of(&[TEAM_A]);
    let port = cluster.node("client1").api_port;
    let call = |call, body| assert_eq!(ask(port, TOKEN, call, &body).status, 200, "{call}");
    call("POST /v3/lease/grant", json!({ "ID": 1, "TTL": 600 }));
    call("POST /v3/lease/grant", json!({ "ID": 2, "TTL": 600 }));
    call("POST /v3/kv/put", json!({ "key": base64("b"), "lease": 1 }));
    let connection = Connection::to(&cluster, "client1").with("token", "a");
    let [shared, own] = [1, 2].map(|id| LeaseKeepAliveRequest { ID: id });
    let begin = |first| connection.stream("/etcdserverpb.Lease/LeaseKeepAlive", first);
    assert_eq!(begin(&shared).status().0, 7);
    let mut stream = begin(&own);
    stream.send_all(&[shared.clone(), own.clone()]);
    let mut lasts = || stream.next::<LeaseKeepAliveResponse>().unwrap().TTL > 0;
    assert_eq!([lasts(), lasts(), lasts()], [true, false, true]);

    call("POST /store/prune", json!({ "leases": [1, 2, 3] }));
    let shown =
        ["GET /leases/1", "GET /leases/2"].map(|it| ask(port, TOKEN, it, &Value::Null).status);
    assert_eq!(shown, [200, 404]);
}

/// `etcdctl endpoint health` reads this key, and takes "permission denied" for a sign of health.
#[test]
fn a_range_is_denied_only_with_a_quorum() {
    without_tls("the callers here show tokens of their own");
    let mut cluster = prepare(|config| {
        ask_for_tokens(config);
        config.client.timeout_ms = 2000;
    });
    set_callers(&cluster, &[TEAM_A, ("writer", "may: [write]")]);
    cluster.start_processes(&["acceptor1".into(), "proposer1,learner1,client1".into()]);
    cluster.wait_for_format();
    let port = cluster.node("client1").api_port;
    let status = |token, is_late: bool| {
        let range = json!({ "key": base64("health"), "serializable": is_late });
        ask(port, token, "POST /v3/kv/range", &range).status
    };
    assert_eq!([status("a", false), status("writer", false)], [403, 403]);

    cluster.kill9("acceptor1");
    assert_eq!([status("a", false), status("writer", false)], [503, 503]);
    assert_eq!([status("a", true), status("nobody", false)], [403, 401]);
}

#[test]
fn a_prefix_holds_on_every_way_to_a_key() {
    let cluster = cluster_of(&[TEAM_A]);
    let [client, learner] = ["client1", "learner1"].map(|name| cluster.node(name).api_port);
    let none = &Value::Null;
    for key in ["a/1", "b/1", "shared/1"] {
        assert_eq!(ask(client, TOKEN, &format!("PUT /keys/{key}"), &json!(1)).status, 200);
    }
    let lease = ask(client, "a", "POST /leases", &json!({ "ttl": 60 })).json()["id"].clone();
    for (prefix, [read, write]) in [("b/", [403, 403]), ("shared/", [200, 403]), ("a/", [200, 200])]
    {
        let (text, name) = (format!("{prefix}1"), base64(&format!("{prefix}lock")));
        let key = base64(&text);
        let range =
            json!({ "key": base64(prefix), "range_end": base64(&prefix.replace('/', "0")) });
        let nested = |op: Value| json!({ "failure": [{ "request_txn": { "success": [op] } }] });
        let leader = json!({ "leader": { "key": key, "rev": 1 } });
        for port in [client, learner] {
            let lists =
                ["/keys?after=0&", "/keys?folders=true&", "/store/leases?", "/store/locks?"];
            let lists = lists.map(|list| format!("{list}prefix={prefix}"));
            for path in lists.into_iter().chain([format!("/keys/{text}")]) {
                assert_eq!(ask(port, "a", &format!("GET {path}"), none).status, read, "{path}");
            }
        }
        for (call, body, expected) in [
            ("POST /txn", json!({ "if": [{ "key": text, "exists": true }] }), read),
            ("POST /txn", json!({ "else": [{ "get": { "prefix": prefix } }] }), read),
            ("POST /txn", json!({ "else": [{ "delete": { "prefix": prefix } }] }), write),
            (&format!("DELETE /keys/{text}"), Value::Null, write),
            (&format!("PUT /keys/{text}"), json!(2), write),
            ("POST /v3/kv/range", range.clone(), read),
            ("POST /v3/kv/txn", json!({ "compare": [range] }), read),
            ("POST /v3/kv/txn", nested(json!({ "request_range": range })), read),
            ("POST /v3/kv/txn", nested(json!({ "request_put": { "key": key } })), write),
            ("POST /v3/kv/put", json!({ "key": key, "prev_kv": true }), write),
            ("POST /v3/lock/lock", json!({ "name": name, "lease": lease }), write),
            ("POST /v3/election/campaign", json!({ "name": name, "lease": lease }), write),
            ("POST /v3/election/leader", json!({ "name": base64(&prefix.replace('/', "")) }), read),
            ("POST /v3/election/resign", leader.clone(), write),
            ("POST /v3/lock/unlock", json!({ "key": key }), write),
            ("POST /v3/kv/deleterange", range.clone(), write),
        ] {
            assert_eq!(ask(client, "a", call, &body).status, expected, "{prefix} {call} {body}");
        }
        let proclaimed = ask(client, "a", "POST /v3/election/proclaim", &leader);
        assert_eq!(proclaimed.status == 403, write == 403, "{}", proclaimed.body);
        assert_eq!(ask(client, TOKEN, &format!("PUT /keys/{text}"), &json!(3)).status, 200);
        let watch = json!({ "create_request": { "key": key, "start_revision": 1 } });
        for (call, body, allowed) in [
            (&*format!("GET /watch/keys?prefix={prefix}&from=1"), Value::Null, &*text),
            ("POST /v3/watch", watch, &key),
            ("POST /v3/kv/rangestream", range, &key),
            (
                "POST /v3/election/observe",
                json!({ "name": base64(&prefix.replace('/', "")) }),
                "kv",
            ),
        ] {
            let refusal = if call.starts_with("GET") { "Not allowed" } else { "permission denied" };
            let mut stream = Stream::open(client, "a", call, &body);
            stream.wait_for(if read == 200 { allowed } else { refusal });
        }
    }
    let refused = ask(client, "a", "GET /keys", none).problem(403, "Not allowed");
    assert_eq!(refused["hint"], "this caller may read keys that begin with `a/` or `shared/`");
    let from = json!({ "key": base64("a/"), "range_end": "AA==" });
    assert_eq!(ask(client, "a", "POST /v3/kv/range", &from).status, 403);
    for (port, call) in [(learner, "GET /keys"), (learner, "GET /backup"), (client, "GET /read")] {
        assert_eq!(ask(port, "a", call, none).status, 403, "{call}");
    }
    assert_eq!(ask(client, "a", "POST /v3/cluster/member/list", none).status, 200);
    for line in ["keys list a/", "lock a/job -- true"] {
        let done = paxosd(&cluster, line, &[("PAXOSD_TOKEN", "a")]);
        assert!(done.status.success(), "{done:?}");
    }
}

#[test]
fn a_caller_with_prefixes_sees_its_rights_and_the_size_but_no_overview_of_all_keys() {
    let cluster = cluster_of(&[TEAM_A]);
    let [client, learner] = ["client1", "learner1"].map(|name| cluster.node(name).api_port);
    let get = |port, token, path: &str| ask(port, token, &format!("GET {path}"), &Value::Null);
    let rights = json!({
        "ok": true, "name": "a", "may_read": true, "may_write": true,
        "prefixes": ["a/"], "read_prefixes": ["shared/"],
    });
    assert_eq!(get(client, "a", "/caller").json(), rights);
    assert_eq!(ask(client, TOKEN, "PUT /keys/b/1", &json!(1)).status, 200);
    for port in [client, learner] {
        let size = get(port, "a", "/store").json();
        assert!(size["bytes"].as_u64() > Some(0) && size["count"].is_null(), "{size}");
        assert_eq!(get(port, TOKEN, "/store?counts=true").json()["count"], 1);
        for path in ["/store?counts=true", "/store/leases", "/store/locks", "/keys?folders=true"] {
            assert_eq!(get(port, "a", path).status, 403, "{path}");
        }
    }
}

/// A refused probe would not show whether the node reaches a quorum.
#[test]
fn the_probe_before_a_write_is_allowed_to_a_caller_with_prefixes() {
    let cluster = cluster_of(&[TEAM_A]);
    let port = cluster.node("client1").api_port;
    let line = format!("keys put a/1 x --url 127.0.0.1:{port} --url localhost:{port}");
    let done = paxosd(&cluster, &line, &[("PAXOSD_TOKEN", "a")]);
    assert!(done.status.success(), "{done:?}");
    let metrics = ask(port, TOKEN, "GET /metrics", &Value::Null).body;
    assert!(metrics.contains(r#"="404""#) && !metrics.contains(r#"="403""#), "{metrics}");
}

#[test]
fn a_lease_with_keys_of_another_team_cannot_be_used_or_seen() {
    let cluster = cluster_of(&[TEAM_A, TEAM_B]);
    let port = cluster.node("client1").api_port;
    let id = ask(port, "b", "POST /leases", &json!({ "ttl": 60 })).json()["id"].clone();
    assert_eq!(ask(port, "b", &format!("PUT /keys/b/1?lease={id}"), &json!(1)).status, 200);
    for (team, expected) in [("a", 403), ("b", 200)] {
        let key = format!("{team}/2");
        let put = json!({ "put": { "key": key, "value": "", "lease": id } });
        for (call, body) in [
            (&*format!("GET /leases/{id}"), Value::Null),
            (&format!("POST /leases/{id}"), Value::Null),
            (&format!("PUT /keys/{key}?lease={id}"), json!(1)),
            ("POST /txn", json!({ "then": [put] })),
            ("POST /v3/lease/timetolive", json!({ "ID": id, "keys": true })),
            ("POST /v3/lease/keepalive", json!({ "ID": id })),
            ("POST /v3/kv/put", json!({ "key": base64(&key), "lease": id })),
            ("POST /v3/lock/lock", json!({ "name": base64(&key), "lease": id })),
            ("POST /v3/lease/revoke", json!({ "ID": id })),
        ] {
            let answer = ask(port, team, call, &body);
            assert_eq!(answer.status, expected, "{team}: {call}: {}", answer.body);
        }
        let revoked = ask(port, team, &format!("DELETE /leases/{id}"), &Value::Null);
        assert_eq!(revoked.status, if team == "a" { 403 } else { 404 });
    }
}

/// The property test of the core has many more cases. This one shows that the API uses it.
#[test]
fn random_requests_of_one_team_neither_change_nor_show_the_keys_of_the_other() {
    let cluster = cluster_of(&[TEAM_A, TEAM_B]);
    let port = cluster.node("client1").api_port;
    let secret = base64("the secret of team B");
    ask(port, "b", "POST /v3/lease/grant", &json!({ "ID": 1, "TTL": 900 }));
    for (key, lease) in [("b", 0), ("b\0", 1)] {
        let put = json!({ "key": base64(key), "value": secret, "lease": lease });
        assert_eq!(ask(port, "b", "POST /v3/kv/put", &put).status, 200);
    }
    let of_b = || ask(port, "b", "GET /keys?prefix=b", &Value::Null).json()["keys"].clone();
    let before = of_b();
    let (mut generator, mut allowed) = (Generator::of_seed(1), 0);
    for _ in 0..300 {
        let (path, body) = json::request(&generator.request(&Store::default()));
        let answer = ask(port, "a", &format!("POST {path}"), &body);
        // Both keys of team B begin so in base64.
        let shows = [&*secret, r#""key":"Yg"#].iter().any(|text| answer.body.contains(text));
        assert!(!shows, "{path} {body}: {}", answer.body);
        allowed += u32::from(answer.status == 200);
    }
    assert!((30..270).contains(&allowed), "{allowed}");
    assert_eq!((of_b(), before.as_array().unwrap().len()), (before, 2));
}

#[test]
#[ignore = "needs script, of util-linux"]
fn a_terminal_gets_control_characters_escaped_and_a_pipe_gets_them_as_they_are() {
    let cluster = cluster_of(&[]);
    let (port, value) = (cluster.node("client1").api_port, "\u{1b}[2J\u{9b}1m\nend");
    let put = json!({ "key": base64("k\u{9b}"), "value": base64(value) });
    assert_eq!(ask(port, TOKEN, "POST /v3/kv/put", &put).status, 200);
    let piped = paxosd(&cluster, "keys get k\u{9b}", &[]);
    assert_eq!(String::from_utf8(piped.stdout).unwrap(), value);
    for line in ["keys get k\u{9b}", "keys get k\u{9b} -o json", "keys list", "get client1 /keys"] {
        let mut script = Command::new("script");
        script.args(["-qec", &format!("'{}' {line}", env!("CARGO_BIN_EXE_paxosd")), "/dev/null"]);
        let output = script.env("PAXOSD_CONFIG", cluster.config_file()).output().unwrap();
        let shown = String::from_utf8(output.stdout).unwrap();
        assert!(shown.contains("\\u009b") && !shown.contains(['\u{1b}', '\u{9b}']), "{shown:?}");
    }
}
