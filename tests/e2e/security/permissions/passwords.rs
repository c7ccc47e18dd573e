//! A browser logs in with the name and the password of a user, and only an administrator sees the
//! load and the addresses of all callers.

use std::assert_matches;

use serde_json::{Value, json};
use testkit::secured::without_tls;

use super::users::with_only_users;
use super::{base64, prepare, start_together};
use crate::Cluster;
use crate::support::raw::{self, Raw};

const ROOT: &str = "root:first";
const ANN: &str = "ann:a:b";

#[test]
fn a_password_opens_the_page_until_it_is_changed() {
    let cluster = cluster_with_users();
    let status_of_page = |pair| call(&cluster, pair, "GET /page/keys.html", &Value::Null).status;
    assert_eq!([ROOT, "root:wrong", "nobody:first", ANN].map(status_of_page), [200, 401, 401, 200]);

    let log = cluster.log(&cluster.names().join(","));
    assert_eq!(log.matches("outcome=\"refused\"").count(), 2, "one for each wrong login: {log}");

    let change = json!({ "name": "ann", "password": "second" });
    assert_eq!(call(&cluster, ROOT, "POST /v3/auth/user/changepw", &change).status, 200);
    let status_of_key = |pair| call(&cluster, pair, "GET /keys/a/1", &Value::Null).status;
    assert_eq!([ANN, "ann:second"].map(status_of_key), [401, 404]);
}

#[test]
fn another_website_cannot_write_with_the_password_that_a_browser_remembers() {
    let cluster = cluster_with_users();
    let authorization = format!("authorization: Basic {}", base64(ANN));
    let status_of_put = |site: &str| {
        let headers = [&*authorization, &format!("sec-fetch-site: {site}"), "origin: http://a.b"];
        raw::call(cluster.node("client1").api_port, "PUT", "/keys/a/1", &headers, b"1").status
    };
    assert_eq!(["cross-site", "same-origin", "cross-site"].map(status_of_put), [403, 200, 403]);
}

#[test]
fn only_an_administrator_sees_the_load_and_it_names_the_users() {
    let cluster = cluster_with_users();
    for call_of_ann in ["GET /top", "GET /top?prefix=a/", "GET /peer/top"] {
        let status = call(&cluster, ANN, call_of_ann, &Value::Null).status;
        assert_matches!(status, 401 | 403, "{call_of_ann}: {status}");
    }

    cluster.poll("top names the user", || {
        assert_eq!(call(&cluster, ANN, "PUT /keys/a/1", &json!(1)).status, 200);
        let top = call(&cluster, ROOT, "GET /top?prefix=a/", &Value::Null);
        assert_eq!(top.status, 200, "{top:?}");
        let top: Value = serde_json::from_str(&top.body).unwrap();
        (top["callers"][0]["name"] == "ann" && top["store"]["keys"] == 1).then_some(())
    });
}

#[test]
fn a_reader_sees_the_name_of_a_writer_and_only_an_administrator_sees_an_address() {
    let cluster = open_cluster();
    let anonymous = raw::call(cluster.node("client1").api_port, "PUT", "/keys/a/1", &[], b"1");
    assert_eq!(anonymous.status, 200);
    enable_users(&cluster);
    assert_eq!(call(&cluster, ROOT, "PUT /keys/a/2", &json!(1)).status, 200);

    let callers = |pair| {
        let reads = [
            ("GET /keys/a/1", "/caller"),
            ("GET /keys?prefix=a/", "/keys/0/caller"),
            ("GET /keys?prefix=a/&folders=true", "/keys/0/caller"),
            ("GET /store/history?key=a/1", "/versions/0/caller"),
            ("GET /keys/a/2", "/caller"),
        ];
        reads.map(|(read, field)| {
            let response = call(&cluster, pair, read, &Value::Null);
            assert_eq!(response.status, 200, "{read}: {response:?}");
            response.json().pointer(field).and_then(Value::as_str).unwrap_or("-").to_owned()
        })
    };
    assert_eq!(callers(ANN), ["-", "-", "-", "-", "root"]);
    assert_eq!(call(&cluster, ANN, "GET /keys/a/1?addresses=true", &Value::Null).status, 400);
    let address = "127.0.0.1";
    assert_eq!(callers(ROOT), [address, address, address, address, "root"]);
}

fn cluster_with_users() -> Cluster {
    let cluster = open_cluster();
    enable_users(&cluster);
    cluster
}

/// Starts a cluster that checks no caller yet.
fn open_cluster() -> Cluster {
    without_tls("the callers here show passwords");
    let mut cluster = prepare(with_only_users);
    start_together(&mut cluster);
    cluster
}

/// Adds the administrator `root` and the user `ann` for the keys in `a/`, and enables the checks.
fn enable_users(cluster: &Cluster) {
    let range = json!({ "permType": "READWRITE", "key": base64("a/"), "range_end": base64("a0") });
    for (path, body) in [
        ("user/add", json!({ "name": "root", "password": "first" })),
        ("user/add", json!({ "name": "ann", "password": "a:b" })),
        ("role/add", json!({ "name": "root" })),
        ("role/add", json!({ "name": "team" })),
        ("role/grant", json!({ "name": "team", "perm": range })),
        ("user/grant", json!({ "user": "root", "role": "root" })),
        ("user/grant", json!({ "user": "ann", "role": "team" })),
        ("enable", json!({})),
    ] {
        let response = call(cluster, ROOT, &format!("POST /v3/auth/{path}"), &body);
        assert_eq!(response.status, 200, "{path}: {response:?}");
    }
}

/// Makes a call such as `GET /keys` with `pair`, which is a name, a colon and a password.
fn call(cluster: &Cluster, pair: &str, call: &str, body: &Value) -> Raw {
    let (method, path) = call.split_once(' ').unwrap();
    let authorization = format!("authorization: Basic {}", base64(pair));
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let headers = [&*authorization, "content-type: application/json"];
    raw::call(cluster.node("client1").api_port, method, path, &headers, body.as_bytes())
}
