//! The users in the log: one command adds or revokes a caller on all nodes.

use std::assert_matches;

use paxosd::config::Config;
use paxosd::types::Role;
use serde_json::{Value, json};
use testkit::config::write_config;
use testkit::http::TOKEN;
use testkit::layout::{apart, machines};
use testkit::network::Network;
use testkit::secured::{READER, ask_for_tokens, without_tls};

use super::removal::Stream;
use super::{ask, base64, paxosd, prepare, start_together};
use crate::Cluster;
use crate::backups::backup_files::done;

#[test]
fn one_command_adds_a_user_on_all_ten_nodes_and_one_revokes_it() {
    without_tls("the callers here show tokens of their own");
    let cluster = Cluster::ten_with(with_users);
    cluster.wait_for_format();
    let team = admin(&cluster, "users add team --may read,write --prefix a/ --read-prefix s/");
    for (call, expected) in [("PUT /keys/a/1", 200), ("PUT /keys/s/1", 403), ("GET /keys/s/1", 404)]
    {
        assert_eq!(status(&cluster, "client2", &team, call), expected, "{call}");
    }
    let monitor = admin(&cluster, "users add prometheus --may monitor");
    for node in cluster.names() {
        let status = |call| status(&cluster, &node, &monitor, call);
        cluster.poll("the node knows the user", || (status("GET /metrics") == 200).then_some(()));
        assert_eq!(status("GET /view-logs"), 403, "{node}");
    }
    let list = admin(&cluster, "users list").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(list.ends_with("team token read,write a/, s/ (read)"), "{list}");
    for (line, error) in [
        ("users add team --may read", "already"),
        ("users add x --may administer --prefix a", "cannot administer"),
        ("users revoke reader", "token file"),
        ("users revoke nobody", "no user"),
    ] {
        let output = paxosd(&cluster, line, &[]);
        assert!(String::from_utf8_lossy(&output.stderr).contains(error), "{output:?}");
        assert_eq!(output.status.code(), Some(4), "{line}");
    }

    let port = cluster.node("client2").api_port;
    let mut watch = Stream::open(port, &team, "GET /watch/keys?prefix=a/", &Value::Null);
    watch.wait_for("200 OK");
    admin(&cluster, "users revoke prometheus");
    assert_eq!(status(&cluster, "client1", &team, "PUT /keys/a/later"), 200);
    watch.wait_for("a/later");
    assert_eq!(status(&cluster, "client1", TOKEN, "DELETE /users/team"), 200);
    watch.until_cut();
    cluster.wait_logged(&cluster.process_of("client1"), "delete user 'team'");
    let logs = ["client1", "client2"].map(|it| cluster.log(&cluster.process_of(it))).concat();
    assert!(logs.contains("add user 'team' to read and write prefix 'a/', read prefix 's/'"));

    let namesake = json!({ "name": "reader", "options": { "no_password": true } });
    assert_eq!(ask(port, TOKEN, "POST /v3/auth/user/add", &namesake).status, 200);
    let revoked = paxosd(&cluster, "users revoke reader", &[]);
    assert!(String::from_utf8_lossy(&revoked.stderr).contains("still has a caller"), "{revoked:?}");
}

/// Each call is the first one after a revocation, so its node still has the old table.
#[test]
fn every_kind_of_call_is_refused_right_after_a_revocation_elsewhere() {
    without_tls("the callers here show tokens of their own");
    let cluster = Cluster::start_with(with_users);
    cluster.wait_for_format();
    write_large_key(&cluster);
    let port = cluster.node("client2").api_port;
    for (call, body) in calls() {
        let token = admin(&cluster, "users add app --may read,write");
        assert_eq!(ask(port, &token, call, &body).status, 200, "{call}");
        assert_eq!(status(&cluster, "client1", TOKEN, "DELETE /users/app"), 200);
        assert_eq!(ask(port, &token, call, &body).status, 401, "{call}");
    }
    assert_eq!(cluster.values("learner1"), [1]);
    let token = admin(&cluster, "users add app --may write");
    let send = || ask(port, &token, "POST /send?wait=false", &json!({ "value": 2 })).status;
    assert_eq!(
        [send(), status(&cluster, "client1", TOKEN, "DELETE /users/app"), send()],
        [202, 200, 401]
    );
}

#[test]
fn a_machine_that_misses_a_revocation_never_serves_the_caller() {
    without_tls("the callers here show tokens of their own");
    let mut cluster = Cluster::prepare_machines(with_users);
    let processes = machines(cluster.names());
    let mut network = Network::start(&mut cluster, &processes);
    let (machine, port) = (cluster.process_of("client3"), cluster.node("client3").api_port);
    for is_down in [false, true] {
        let token = admin(&cluster, "users add app --may read,write");
        assert_eq!(status(&cluster, "client3", &token, "PUT /keys/a"), 200);
        let cut = network.cut_off("client3");
        if is_down {
            cluster.kill9(&machine);
        }
        cluster.poll("the others have revoked the user", || {
            matches!(status(&cluster, "client1", TOKEN, "DELETE /users/app"), 200 | 404)
                .then_some(())
        });
        if is_down {
            cluster.start_node(&machine);
            cluster.poll("the machine answers", || cluster.health("client3"));
        }
        let statuses = || {
            std::thread::scope(|scope| {
                let token = &token;
                let calls =
                    calls().map(|(call, body)| scope.spawn(move || ask(port, token, call, &body)));
                calls.map(|it| it.join().unwrap().status)
            })
        };
        assert!(statuses().iter().all(|status| matches!(status, 503 | 504)));
        let answer = format!("{:?}", ask(port, &token, "GET /users", &Value::Null));
        assert!(answer.contains("look up the users, if there are any"), "{answer}");
        network.heal(cut);
        cluster.poll("the machine refuses the user", || {
            let statuses = statuses();
            assert!(!statuses.contains(&200), "{statuses:?}");
            statuses.iter().all(|status| *status == 401).then_some(())
        });
        cluster.wait_serving();
    }
    assert_eq!(cluster.client(1).get("/keys/a").unwrap().json["version"], 2);
    assert!(cluster.values("learner1").is_empty());
}

#[test]
fn a_backup_needs_its_own_right_and_brings_users_back_without_their_logins() {
    without_tls("the callers here show tokens of their own");
    let mut cluster = prepare(with_users);
    start_together(&mut cluster);
    let back_up =
        |token: &str, file| paxosd(&cluster, &format!("backup {file}"), &[("PAXOSD_TOKEN", token)]);
    done(&back_up(READER, "first"));
    let (port, ann) = (cluster.node("client1").api_port, json!({ "name": "ann", "password": "a" }));
    assert_eq!(ask(port, TOKEN, "POST /v3/auth/user/add", &ann).status, 200);
    let log_in = || {
        let answer = ask(port, "", "POST /v3/auth/authenticate", &ann).json();
        answer["token"].as_str().unwrap().to_owned()
    };
    let old = log_in();
    assert_eq!(back_up(READER, "second").status.code(), Some(4));
    let snapshot = ask(port, READER, "POST /v3/maintenance/snapshot", &json!({})).body;
    assert!(snapshot.contains("permission denied"), "{snapshot}");
    done(&back_up(&admin(&cluster, "users add nightly --may backup"), "second"));

    cluster.kill9_all();
    start_together(&mut cluster);
    assert_eq!(status(&cluster, "client1", &old, "GET /store"), 200);
    cluster.kill9_all();
    cluster.wipe("acceptor1");
    cluster.wipe("learner1");
    assert!(admin(&cluster, "restore second --name learner1").contains("revocations"));
    start_together(&mut cluster);
    assert_eq!(
        [old, log_in()].map(|it| status(&cluster, "client1", &it, "GET /store")),
        [401, 200]
    );
}

#[test]
fn a_node_without_the_setting_is_no_way_in_and_why_names_it() {
    let cluster = enabled_but_for_client2();
    let why = paxosd(&cluster, "why", &[]);
    let text = String::from_utf8_lossy(&why.stdout);
    assert!(text.contains("do not count at client2") && !why.status.success(), "{why:?}");
}

/// Enables the users, starts `client2` again without the setting, and checks that it serves nobody.
fn enabled_but_for_client2() -> Cluster {
    without_tls("the callers here are anonymous");
    apart("one node has a file of its own");
    let mut cluster = Cluster::ten_with(with_only_users);
    cluster.wait_for_format();
    write_large_key(&cluster);
    let [first, second] = ["client1", "client2"].map(|name| cluster.node(name).api_port);
    let root = json!({ "name": "root", "user": "root", "role": "root", "password": "r" });
    let auth = |call| ask(first, "", &format!("POST /v3/auth/{call}"), &root);
    assert_eq!(["user/add", "user/grant"].map(|call| auth(call).status), [200; 2]);
    cluster.terminate("client2");
    assert!(auth("enable").body.contains("these do not answer: client2"));
    cluster.start_node("client2");
    cluster.wait_healthy("client2");
    assert_eq!(auth("enable").status, 200);

    let (mut config, file) = (cluster.config.clone(), cluster.data_dir().join("client2.yaml"));
    (config.api.users, config.cluster.format_max, config.client.timeout_ms) = (false, 7, 1000);
    write_config(&config, &file);
    cluster.terminate("client2");
    cluster.own_files.insert("client2".to_owned(), file);
    cluster.start_node("client2");
    cluster.wait_connected("client2");
    for (call, body) in calls().into_iter().chain([("GET /watch/keys?key=a", Value::Null)]) {
        let answer = ask(second, "", call, &body);
        assert_matches!(answer.status, 503 | 504, "{call}: {answer:?}");
    }
    for learner in cluster.names_of(Role::Learner) {
        assert_eq!(status(&cluster, &learner, "", "GET /keys"), 401);
    }
    assert_eq!([admin(&cluster, "read"), admin(&cluster, "keys list a")], ["", ""]);
    cluster
}

/// Each way of a write or a linearizable read through a client node.
fn calls() -> [(&'static str, Value); 13] {
    [
        ("PUT /keys/a", Value::Null),
        ("POST /send", json!({ "value": 1 })),
        ("POST /leases", json!({ "ttl": 60 })),
        ("POST /v3/kv/put", json!({ "key": base64("a") })),
        ("POST /v3/kv/range", json!({ "key": base64("a") })),
        ("POST /v3/kv/range", json!({ "key": base64("large") })),
        (
            "POST /v3/kv/txn",
            json!({ "success": [{ "request_range": { "key": base64("large") } }] }),
        ),
        ("GET /keys/a", Value::Null),
        ("GET /keys/a?raw", Value::Null),
        ("GET /keys", Value::Null),
        ("GET /store/locks", Value::Null),
        ("GET /read", Value::Null),
        ("GET /read?limit=1", Value::Null),
    ]
}

/// No link carries its value.
fn write_large_key(cluster: &Cluster) {
    let (port, value) = (cluster.node("client1").api_port, json!("x".repeat(200_000)));
    assert_eq!(ask(port, TOKEN, "PUT /keys/large", &value).status, 200);
}

pub(super) fn with_users(config: &mut Config) {
    ask_for_tokens(config);
    config.api.users = true;
}

/// Like an etcd: everybody may do everything until `auth enable`.
pub(super) fn with_only_users(config: &mut Config) {
    with_users(config);
    config.api.tokens_file.clear();
}

/// What a command prints that shows the key of the nodes.
pub(super) fn admin(cluster: &Cluster, line: &str) -> String {
    done(&paxosd(cluster, line, &[])).trim().to_owned()
}

fn status(cluster: &Cluster, node: &str, token: &str, call: &str) -> u16 {
    ask(cluster.node(node).api_port, token, call, &Value::Null).status
}
