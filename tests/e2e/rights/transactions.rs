//! What transactions, idempotency keys and the history of a key show to callers with few rights.

use serde_json::{Value, json};
use testkit::http::TOKEN;

use super::{TEAM_A, TEAM_B, ask, cluster_of, raw};

#[test]
fn a_transaction_needs_the_rights_on_its_keys_and_on_the_list() {
    let cluster = cluster_of(&[TEAM_A, ("reader", "may: [read]")]);
    let port = cluster.node("client1").api_port;
    let put = json!({ "put": { "key": "a/x", "value": "1" } });
    let append = json!({ "then": [put], "else": [{ "append": { "value": 1 } }] });
    let peek = json!({ "if": [{ "last_index": 0 }], "then": [put] });
    let status = |token, txn| ask(port, token, "POST /txn", txn).status;
    assert_eq!([status("a", &append), status("a", &peek), status("reader", &append)], [403; 3]);
    assert_eq!(ask(port, "a", "GET /store/history?key=a/x", &Value::Null).json()["revision"], 1);
    assert_eq!([status(TOKEN, &append), status(TOKEN, &peek)], [200; 2]);
    assert_eq!(ask(port, "a", "GET /store/history?key=b", &Value::Null).status, 403);
}

#[test]
fn callers_do_not_share_idempotency_keys() {
    let cluster = cluster_of(&[TEAM_A, TEAM_B]);
    let put = |token: &str, path: &str| {
        let headers = [&*format!("authorization: Bearer {token}"), "idempotency-key: 1"];
        raw::call(cluster.node("client1").api_port, "PUT", path, &headers, b"x")
    };
    for repeated in [false, true] {
        for (token, path, revision) in [("a", "/once/keys/a/x", 2), ("b", "/once/keys/b", 3)] {
            let written = json!({ "ok": true, "revision": revision, "repeated": repeated });
            assert_eq!(put(token, path).json(), written);
        }
    }
    assert_eq!(put("b", "/once/keys/a/x").status, 403);
}
