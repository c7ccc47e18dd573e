//! An idempotency key of a write to the list belongs to its caller.

use std::fs;

use serde_json::{Value, json};
use testkit::secured::{ask_for_tokens, without_tls};

use super::{ask, cluster_of, prepare, set_callers, start_together};
use crate::Cluster;
use crate::support::raw;

const CALLERS: [(&str, &str); 2] =
    [("billing", "may: [read, write]"), ("shipping", "may: [read, write]")];

#[test]
fn two_callers_use_the_same_key_on_every_route_of_the_list() {
    let cluster = cluster_of(&CALLERS);
    let mut last_index = 0;
    for route in [Route::Send, Route::Lines, Route::Propose, Route::Event, Route::Txn] {
        let key = format!("{route:?}");
        let indices = || CALLERS.map(|(caller, _)| append(&cluster, route, caller, &key));
        let expected = [last_index + 1, last_index + 2];
        assert_eq!(indices(), expected, "{route:?}");
        assert_eq!(indices(), expected, "the retries on {route:?}");
        last_index += 2;
    }
}

#[test]
fn a_retry_is_recognised_after_the_format_version_has_risen() {
    without_tls("the callers here show tokens of their own");
    let mut cluster = prepare(|config| {
        ask_for_tokens(config);
        config.cluster.format_max = 11;
    });
    set_callers(&cluster, &CALLERS);
    start_together(&mut cluster);
    let routes = [Route::Send, Route::Lines, Route::Propose];
    let append_all = |cluster: &Cluster| {
        routes.map(|route| append(cluster, route, "billing", &format!("{route:?}")))
    };
    assert_eq!(append_all(&cluster), [1, 2, 3]);

    cluster.kill9_all();
    let text = fs::read_to_string(cluster.config_file()).unwrap();
    fs::write(cluster.config_file(), text.replace("format_max: 11", "format_max: 12")).unwrap();
    cluster.config.cluster.format_max = 12;
    start_together(&mut cluster);

    assert_eq!(append_all(&cluster), [1, 2, 3]);
    assert_eq!(CALLERS.map(|(caller, _)| append(&cluster, Route::Send, caller, "new")), [4, 5]);
}

/// The ways to append a value with an idempotency key.
#[derive(Debug, Clone, Copy)]
enum Route {
    Send,
    Lines,
    Propose,
    Event,
    Txn,
}

/// Appends the same value each time, and returns its index.
fn append(cluster: &Cluster, route: Route, caller: &str, key: &str) -> u64 {
    let client = cluster.node("client1").api_port;
    let post = |path, content_type: &str, body: &Value| {
        let token = format!("authorization: Bearer {caller}");
        let key = format!("idempotency-key: {key}");
        let headers = [&*token, &*key, &*format!("content-type: application/{content_type}")];
        raw::call(client, "POST", path, &headers, body.to_string().as_bytes())
    };
    let response = match route {
        Route::Send => post("/send", "json", &json!({ "value": 18 })),
        Route::Lines => post("/send", "x-ndjson", &json!(18)),
        Route::Event => post("/events", "json", &json!({ "key": "order", "value": 18 })),
        Route::Txn => post("/txn", "json", &json!({ "then": [{ "append": { "value": 18 } }] })),
        Route::Propose => {
            let body = json!({ "value": 18, "request_id": key });
            ask(cluster.node("proposer1").api_port, caller, "POST /propose", &body)
        }
    };
    // The response to lines is chunked.
    let line = response.body.lines().find(|line| line.starts_with('{')).unwrap();
    let written: Value = serde_json::from_str(line).unwrap();
    let index = written["index"].as_u64().or(written["results"][0]["index"].as_u64());
    index.unwrap_or_else(|| panic!("{written}"))
}
