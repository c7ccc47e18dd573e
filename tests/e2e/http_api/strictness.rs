//! No call drops a part of its request: unknown options, unknown fields and nulls are refused.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::Cluster;
use crate::keys::commands::{command, ok, start};
use crate::support::raw;

/// The calls that ignore unknown options and bodies.
const LENIENT_CALLS: [(&str, &str); 4] = [
    ("GET /health", "load balancers add options of their own"),
    ("GET /livez", "so do probes"),
    ("GET /readyz", "so do probes"),
    ("GET /metrics", "so do scrapers"),
];

/// The calls whose body has no fields.
const RAW_BODIES: [(&str, &str); 2] = [
    ("PUT /keys/{key}", "the body is the value"),
    ("PUT /once/keys/{key}", "the body is the value"),
];

/// The fields in which `null` counts as absent.
const NULLABLE_FIELDS: [(&str, &str); 3] = [
    ("client_id", "the original system sends null, and the field has no effect"),
    ("sha256", "a call without it needs `common_name` or `finish` instead"),
    ("value", "a call without it gets `Value required`"),
];

const UNKNOWN: &str = "no_such_name";

#[test]
fn every_described_call_refuses_what_it_would_drop() {
    let cluster = Cluster::machines_with(|config| {
        config.api.admin_calls = true;
    });
    let port = cluster.node("client1").api_port;
    let api = cluster.client(1).get("/openapi.json").unwrap().json;
    let file: Value =
        serde_yaml::from_str(&testkit::documents::read("crates/api/src/openapi.yaml")).unwrap();
    let names = |api| calls(api).map(|it| it.0).collect::<BTreeSet<_>>();
    assert!(names(&api).is_superset(&names(&file)), "a machine serves all calls");

    let mut null_fields = 0;
    for (name, operation) in calls(&api) {
        let (method, template) = name.split_once(' ').unwrap();
        let path = template.replace("{key}", "1").replace("{id}", "1").replace("{index}", "1");
        let send = |query: &str, body: &str| {
            let mut headers = vec!["content-type: application/json"];
            headers.extend(path.starts_with("/once/").then_some("idempotency-key: 1"));
            raw::call(port, method, &format!("{path}?{query}"), &headers, body.as_bytes())
        };
        if is_listed(&LENIENT_CALLS, &name) {
            assert_eq!(send(UNKNOWN, "").status, 200, "{name}");
            continue;
        }
        let refused = |member: &str, expected: &str, response: raw::Raw| {
            assert_eq!(response.status, 400, "{name}, {expected}: {}", response.body);
            assert_eq!(response.json()[member], expected, "{name}: {}", response.body);
        };
        refused("option", UNKNOWN, send(&format!("{UNKNOWN}=1"), ""));

        // The unknown option comes last, so the error shows that the others are accepted.
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        let options = parameters.map(|it| resolved(&api, it)).filter(|it| it["in"] == "query");
        let known: String =
            options.map(|it| it["name"].as_str().unwrap().to_owned() + "&").collect();
        refused("option", UNKNOWN, send(&format!("{known}{UNKNOWN}"), ""));

        if is_listed(&RAW_BODIES, &name) {
            continue;
        }
        let schema = &resolved(&api, &operation["requestBody"])["content"]["application/json"];
        for object in objects(&api, &schema["schema"], &[]) {
            let unknown = body_with(&object.path, UNKNOWN, json!(1));
            let response = send("", &unknown);
            // An operation of a transaction has one field, which serde calls a variant.
            assert!(response.status == 400 && response.body.contains(UNKNOWN), "{name} {unknown}");
            for field in object.fields {
                if object.path.is_empty() && is_listed(&NULLABLE_FIELDS, field) {
                    continue;
                }
                let expected = [&object.path[..], &[field]].concat().join(".").replace(".[", "[");
                refused("field", &expected, send("", &body_with(&object.path, field, Value::Null)));
                null_fields += 1;
            }
        }
    }
    assert!(null_fields > 70, "only {null_fields} fields were found");
    assert_eq!(cluster.client(1).get("/read").unwrap().json["values"], json!([]));
    assert_eq!(ok(&cluster, "keys list"), "");
}

#[test]
fn the_calls_of_the_original_system_take_only_their_own_fields() {
    let cluster = Cluster::start_with(|config| {
        config.api.protocol_calls = true;
    });
    let vote = r#""proposal_number":101,"value":1,"client_id":null,"is_leader_election":false"#;
    for (node, path, fields) in [
        ("proposer1", "/propose", r#""value":1,"client_id":9,"is_leader_election":false"#),
        ("proposer1", "/heartbeat", r#""leader_id":1,"timestamp":1.5"#),
        (
            "acceptor1",
            "/prepare",
            r#""proposer_id":1,"proposal_number":1,"is_leader_election":true"#,
        ),
        ("acceptor1", "/accept", &format!(r#""proposer_id":1,{vote}"#)),
        (
            "learner1",
            "/learn",
            &format!(r#""acceptor_id":{},{vote}"#, cluster.node("acceptor1").id),
        ),
        ("client1", "/notify", r#""learner_id":7,"proposal_number":1,"value":1,"learned_at":"x""#),
    ] {
        let (port, path) = cluster.entrance(node, path);
        let accepted = raw::post(port, &path, &format!("{{{fields}}}"));
        assert_eq!(accepted.status, 200, "{path}: {}", accepted.body);
        let refused = raw::post(port, &path, &format!(r#"{{{fields},"{UNKNOWN}":1}}"#));
        assert_eq!(refused.problem(400, "Unexpected JSON")["field"], UNKNOWN);
    }
}

#[test]
fn a_value_with_a_key_is_sent_to_the_events() {
    let cluster = start();
    let port = cluster.node("client1").api_port;
    let refused = raw::post(port, "/send", r#"{"key": "orders/17", "value": "paid"}"#);
    let problem = refused.problem(400, "Unexpected JSON");
    assert!(problem["hint"].as_str().unwrap().contains("POST /events"), "{problem}");
    assert_eq!(problem["outcome"], "not_applied");
    assert_eq!(cluster.client(1).get("/read").unwrap().json["values"], json!([]));
}

#[test]
fn a_null_or_an_empty_prefix_changes_no_key() {
    let cluster = start();
    let port = cluster.node("client1").api_port;
    ok(&cluster, "keys put a 100");
    let put = json!([{ "put": { "key": "a", "value": "70" } }]);
    for (txn, reason) in [
        (
            json!({ "if": [{ "key": "a", "exists": true, "revision": null }], "then": put }),
            "revision",
        ),
        (json!({ "then": [{ "put": { "key": "a", "value": "70", "lease": null } }] }), "lease"),
        (json!({ "then": [{ "delete": { "prefix": "" } }] }), "all keys"),
    ] {
        let response = raw::post(port, "/txn", &txn.to_string());
        assert!(response.status == 400 && response.body.contains(reason), "{}", response.body);
        let output = command(&cluster, &format!("txn {txn}")).output().unwrap();
        let told = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && told.contains(reason), "{output:?}");
    }
    raw::call(port, "PUT", "/keys/a?lease=0", &[], b"70").problem(400, "Bad lease");
    raw::post(port, "/txn", r#"{"then": [{"put": {"key": "a", "value": "70", "lease": 0}}]}"#)
        .problem(400, "Bad lease");
    raw::call(port, "PUT", "/keys/a", &["idempotency-key:"], b"70")
        .problem(400, "Bad Idempotency-Key");
    assert_eq!(ok(&cluster, "keys get a"), "100");
}

#[test]
fn an_option_without_an_effect_beside_the_others_is_refused() {
    let cluster = start();
    for path in [
        "/events?caught_up=true",
        "/events?cursors=true",
        "/events?reverse=true&wait_ms=100",
        "/events?stream=true&wait_ms=100",
        "/view-logs?follow=true&limit=1",
    ] {
        raw::get(cluster.node("client1").api_port, path).problem(400, "Bad query");
    }
}

#[test]
fn a_limit_holds_beside_a_larger_number_of_last_events() {
    let cluster = start();
    let appends = vec![json!({ "append": { "key": "a", "value": 1 } }); 1200];
    assert_eq!(cluster.client(1).post("/txn", &json!({ "then": appends })).unwrap().status, 200);
    assert_eq!(ok(&cluster, "events --last 1200 --limit 1100").lines().count(), 1100);
}

#[test]
fn no_route_appends_a_value_that_would_stop_its_readers() {
    let cluster = start();
    let port = cluster.node("client1").api_port;
    let nested = |depth| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    for value in [&nested(20_000), "1e999", r#""\ud800""#] {
        for (path, body) in [
            ("/send", format!(r#"{{"value":{value}}}"#)),
            ("/send", format!(r#"{{"values":[1,{value}]}}"#)),
            ("/events", format!(r#"{{"key":"a","value":{value}}}"#)),
            ("/txn", format!(r#"{{"then":[{{"append":{{"value":{value}}}}}]}}"#)),
        ] {
            raw::post(port, path, &body).problem(400, "Unreadable value");
        }
        let ndjson = ["content-type: application/x-ndjson"];
        let lines = raw::call(port, "POST", "/send", &ndjson, value.as_bytes());
        assert!(lines.body.contains("Unreadable value"), "{}", lines.body);
    }
    let deepest = format!(r#"{{"key":"a","value":{}}}"#, nested(90));
    assert_eq!(raw::post(port, "/events", &deepest).json()["index"], 1);
    assert_eq!(cluster.client(1).get("/events?key=a").unwrap().json["events"][0]["index"], 1);
}

/// An object in a request body. `path` leads to it, with `[0]` for the first item of an array.
struct Object<'a> {
    path: Vec<&'a str>,
    fields: Vec<&'a str>,
}

/// Returns the name and the description of each call outside etcd's API.
fn calls(api: &Value) -> impl Iterator<Item = (String, &Value)> {
    let all = api["paths"].as_object().unwrap().iter().flat_map(|(path, item)| {
        let operations = item.as_object().unwrap().iter();
        operations.map(move |(method, it)| (format!("{} {path}", method.to_uppercase()), it))
    });
    all.filter(|(_, operation)| operation["tags"][0] != "etcd")
}

fn is_listed(exceptions: &[(&str, &str)], name: &str) -> bool {
    exceptions.iter().any(|(listed, _reason)| *listed == name)
}

fn resolved<'a>(api: &'a Value, schema: &'a Value) -> &'a Value {
    schema["$ref"].as_str().map_or(schema, |to| api.pointer(to.trim_prefix('#')).unwrap())
}

/// Returns the objects that `schema` describes at `path`. A call without a body counts as one that
/// takes an object without fields.
fn objects<'a>(api: &'a Value, schema: &'a Value, path: &[&'a str]) -> Vec<Object<'a>> {
    let schema = resolved(api, schema);
    let below = |step, schema| objects(api, schema, &[path, &[step]].concat());
    if let Some(items) = schema.get("items") {
        return below("[0]", items);
    }
    let forms = schema["oneOf"].as_array().into_iter().flatten().chain([schema]);
    let properties: Vec<_> =
        forms.filter_map(|it| it["properties"].as_object()).flatten().collect();
    if properties.is_empty() && !path.is_empty() {
        return Vec::new();
    }
    let fields = properties.iter().map(|(name, _)| name.as_str()).collect();
    let children = properties.iter().flat_map(|(name, schema)| below(name.as_str(), schema));
    children.chain([Object { path: path.to_vec(), fields }]).collect()
}

/// Returns a body that has nothing but `field` in the object at `path`.
fn body_with(path: &[&str], field: &str, value: Value) -> String {
    let wrap = |inner, step: &&str| match *step {
        "[0]" => json!([inner]),
        name => json!({ name: inner }),
    };
    [path, &[field]].concat().iter().rfold(value, wrap).to_string()
}
