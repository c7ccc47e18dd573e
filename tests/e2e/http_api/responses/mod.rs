//! No call reports success and does something else, and ordinary libraries work.

mod bytes;
mod clients;
mod figures;
mod options;
mod stops;
mod streams;

use hyper::Method;
use serde_json::{Value, json};
use testkit::http::Caller;

/// Writes a key. `path` is its name in a URL, with any options.
fn put(caller: &Caller, path: &str, value: &str) -> Value {
    let answer = caller.call(Method::PUT, &format!("/keys/{path}"), &[], value).unwrap();
    assert_eq!(answer.status, 200, "{path}: {}", answer.json);
    answer.json
}

/// Creates a lease that outlasts the test, and returns its id.
fn grant(caller: &Caller) -> i64 {
    let granted = caller.post("/leases", &json!({ "ttl": "15m" })).unwrap().json;
    let id = granted["id"].as_i64().unwrap_or_else(|| panic!("{granted}"));
    assert!(id.to_string().len() <= 14, "Lua would round {id}");
    id
}
