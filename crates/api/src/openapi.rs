//! Serves `GET /openapi.json`, which describes the calls that this port offers to callers.
//!
//! `openapi.yaml` describes paxosd's own calls. The calls of etcd's API, and which calls need no
//! authentication, are generated from the route table.

use std::sync::LazyLock;

use hyper::{Response, StatusCode};
use paxosd_config::{Config, NodeConfig};
use paxosd_core::types::Role;
use paxosd_etcd::Rpc;
use paxosd_http::body::json_bytes;
use paxosd_http::{Body, Needs};
use serde_json::{Map, Value, json};

use super::kv::IDEMPOTENT_PATH_PREFIX;
use super::routes::{Endpoint, MONITOR_ROUTES, ROUTES_OF_EVERY_ROLE, Route, role_routes};

/// The parsed content of `openapi.yaml`.
static OPENAPI_YAML: LazyLock<Map<String, Value>> = LazyLock::new(|| {
    serde_yaml::from_str(include_str!("openapi.yaml")).expect("a test reads this file")
});

/// Handles `GET /openapi.json`. A machine's client node also describes the routes of its learner
/// and proposer, because its port serves them too.
pub(super) fn serve(config: &Config, me: &NodeConfig) -> Response<Body> {
    let is_machine = me.role == Role::Client && config.machine_of(&me.name).is_some();
    let roles: &[Role] =
        if is_machine { &[Role::Client, Role::Learner, Role::Proposer] } else { &[me.role] };
    json_bytes(StatusCode::OK, openapi_document(roles).to_string().into())
}

/// Returns the API description for a port that serves the routes of `roles`.
fn openapi_document(roles: &[Role]) -> Value {
    let mut paths = Map::new();
    for route @ (method, path, needs, _) in public_routes(roles) {
        let Some(Value::Object(mut operation)) = describe_operation(route) else { continue };
        if needs.is_open() {
            operation.insert("security".to_owned(), json!([]));
        }
        let item = paths.entry(path.replace('*', "")).or_insert_with(|| json!({}));
        if let Value::Object(item) = item {
            item.insert(method.as_str().to_ascii_lowercase(), operation.into());
        }
    }
    let mut description = OPENAPI_YAML.clone();
    description.insert("paths".to_owned(), paths.into());
    if let Some(Value::Object(info)) = description.get_mut("info") {
        info.insert("version".to_owned(), env!("CARGO_PKG_VERSION").into());
    }
    description.into()
}

fn public_routes(roles: &[Role]) -> impl Iterator<Item = &'static Route> {
    let own = roles.iter().copied().flat_map(role_routes);
    MONITOR_ROUTES.iter().chain(ROUTES_OF_EVERY_ROLE).chain(own).filter(|route| !is_internal(route))
}

/// Returns whether only paxosd's own nodes and commands make this call.
fn is_internal((_, _, needs, endpoint): &Route) -> bool {
    *needs == Needs::Node
        || matches!(
            endpoint,
            Endpoint::ChangeMachines | Endpoint::ChangeToken | Endpoint::RemovedTokens
        )
        || endpoint.is_open_to_machines()
}

/// Returns the description of one route, or `None` if the route is not documented.
fn describe_operation((method, path, _, endpoint): &Route) -> Option<Value> {
    if let Endpoint::Etcd(rpc) = endpoint {
        return (path.starts_with("/v3/") && *rpc != Rpc::Unknown).then(|| etcd_operation(*rpc));
    }
    let plain = path.strip_prefix(IDEMPOTENT_PATH_PREFIX);
    let item = OPENAPI_YAML.get("paths")?.get(plain.unwrap_or(path).replace('*', ""))?;
    let operation = item.get(method.as_str().to_ascii_lowercase())?.clone();
    if plain.is_some() { with_required_idempotency_key(operation) } else { Some(operation) }
}

/// Converts `operation` into its variant below `/once`, which requires an `Idempotency-Key`.
fn with_required_idempotency_key(mut operation: Value) -> Option<Value> {
    for (field, suffix) in [("operationId", "Once"), ("summary", ", safe to retry at any node")] {
        let text = operation.get_mut(field)?;
        *text = format!("{}{suffix}", text.as_str()?).into();
    }
    let mut parameters = operation.get_mut("parameters")?.as_array_mut()?.iter_mut();
    let key = parameters
        .find(|parameter| parameter.get("name").is_some_and(|name| name == "Idempotency-Key"))?;
    key.as_object_mut()?.insert("required".to_owned(), true.into());
    Some(operation)
}

/// Returns the description of a call of etcd's API. It omits the fields of the messages, which etcd
/// documents.
fn etcd_operation(rpc: Rpc) -> Value {
    let is_endless = matches!(rpc, Rpc::Watch | Rpc::Observe | Rpc::Lock | Rpc::Campaign);
    let is_stream = matches!(
        rpc,
        Rpc::RangeStream | Rpc::Snapshot | Rpc::Watch | Rpc::Observe | Rpc::LeaseKeepAlive
    );
    let response = if is_stream { "EtcdMessages" } else { "EtcdMessage" };
    json!({
        "operationId": format!("etcd{rpc:?}"),
        "summary": format!("The call {rpc:?} of etcd's API"),
        "tags": if is_endless { json!(["etcd", "endless"]) } else { json!(["etcd"]) },
        "requestBody": { "content": { "application/json": { "schema": { "type": "object" } } } },
        "responses": {
            "200": { "$ref": format!("#/components/responses/{response}") },
            "default": { "$ref": "#/components/responses/EtcdError" },
        },
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use testkit::documents::assert_same;

    use super::*;

    const ROLES: [Role; 4] = [Role::Proposer, Role::Acceptor, Role::Learner, Role::Client];

    /// Routes that the description omits, because applications have no use for them.
    const UNDOCUMENTED: [&str; 14] = [
        "DELETE /backup/reports",
        "GET /backup/base",
        "GET /backup/increment",
        "GET /",
        "GET /page/{file}",
        "GET /deliveries/{client}",
        "POST /heartbeat",
        "POST /notify",
        "POST /prepare",
        "POST /accept",
        "POST /learn",
        "POST /v3/{call}",
        "POST /grpc.health.v1.Health/Check",
        "POST /grpc.health.v1.Health/Watch",
    ];

    fn calls(paths: &Value) -> BTreeSet<String> {
        let of_path = |(path, item): (&String, &Value)| -> Vec<String> {
            let methods = item.as_object().unwrap().keys();
            methods.map(|method| format!("{} {path}", method.to_uppercase())).collect()
        };
        paths.as_object().unwrap().iter().flat_map(of_path).collect()
    }

    #[test]
    fn the_description_has_exactly_the_routes_for_callers() {
        let in_table =
            public_routes(&ROLES).map(|it| format!("{} {}", it.0, it.1.replace('*', "")));
        let mut described = calls(&openapi_document(&ROLES)["paths"]);
        described.extend(calls(&OPENAPI_YAML["paths"]));
        assert!(UNDOCUMENTED.iter().all(|call| described.insert((*call).to_owned())));
        assert_same("crates/api/src/openapi.yaml", &in_table.collect(), &described);
    }

    #[test]
    fn a_port_describes_only_what_it_serves() {
        let of_client = calls(&openapi_document(&[Role::Client])["paths"]);
        assert!(of_client.contains("POST /once/txn"));
        assert!(of_client.contains("PUT /keys/{key}") && !of_client.contains("GET /backup"));
    }

    #[test]
    fn every_reference_leads_somewhere() {
        let description = openapi_document(&ROLES);
        let text = description.to_string();
        let pointers = text.split("\"$ref\":\"#").skip(1).filter_map(|it| it.split('"').next());
        assert!(pointers.clone().count() > 100);
        for pointer in pointers {
            assert!(description.pointer(pointer).is_some(), "{pointer}");
        }
    }
}
