//! Reads, changes and writes configurations without knowing their type, for tests and for
//! `cargo compare`.
//!
//! The configuration of a test always lists nodes. If the four nodes of each machine have the
//! same ports, its file lists `machines:` instead.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use paxosd_core::types::{NodeId, Role};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::ports::{Ports, address};

/// The settings that the first release does not know. It refuses a file with them.
const NEWER_SETTINGS: [&str; 14] = [
    "format_max:",
    "replace_after_ms:",
    "replace_on_root_disk:",
    "admin_calls:",
    "tokens_file:",
    "node_key_file:",
    "retain_values:",
    "retain_bytes:",
    "retain_hours:",
    "tls:",
    "mode:",
    "ca_file:",
    "certificate_file:",
    "key_file:",
];

/// A type with the keys of a configuration file. Tests use the daemon's `Config`, so the compiler
/// checks the settings that they change.
pub trait Schema: Serialize + DeserializeOwned {}

impl<C: Serialize + DeserializeOwned> Schema for C {}

/// One node of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Its name, such as `client1`.
    pub name: String,
    /// Its id.
    pub id: NodeId,
    /// Its role.
    pub role: Role,
    /// The port for callers and other nodes.
    pub api_port: u16,
    /// The port for health, metrics and events.
    pub monitor_port: u16,
}

impl Node {
    /// The node of one entry in the list `nodes`.
    pub(crate) fn of(entry: &Value) -> Self {
        let port = |key: &str| entry[key].as_u64().unwrap().try_into().unwrap();
        Self {
            name: entry["name"].as_str().unwrap().to_owned(),
            id: NodeId::new(entry["id"].as_u64().unwrap()).unwrap(),
            role: entry["role"].as_str().unwrap().parse().unwrap(),
            api_port: port("api_port"),
            monitor_port: port("monitor_port"),
        }
    }
}

/// The configuration in `text`.
pub fn parse<C: Schema>(text: &str) -> C {
    serde_yaml::from_str(text).unwrap()
}

/// Gives each node of `document` the next two `ports`: for its API, and for monitoring.
pub fn assign_ports(document: &mut Value, ports: impl IntoIterator<Item = u16>) {
    let mut ports = ports.into_iter();
    for node in entries(document) {
        node["api_port"] = ports.next().unwrap().into();
        node["monitor_port"] = ports.next().unwrap().into();
    }
}

/// Lists the acceptors 4 to 6 before the ten shipped nodes. They still need their ports.
pub fn add_spare_acceptors(document: &mut Value) {
    let spares = (4..=6).map(|number| {
        let name = format!("acceptor{number}");
        json!({"name": name, "id": number + 10, "role": "acceptor", "host": name})
    });
    entries(document).splice(..0, spares);
}

/// Writes `config` as the file that a node reads. The file is replaced atomically, because a node
/// that is just starting could otherwise read an empty file, and exit.
pub fn write_config(config: &impl Schema, path: &Path) {
    let draft = path.with_extension("draft");
    fs::write(&draft, text_of(config)).unwrap();
    fs::rename(draft, path).unwrap();
}

/// `config` as the text of a file.
pub fn text_of(config: &impl Schema) -> String {
    serde_yaml::to_string(&document_of(config)).unwrap()
}

/// `config` as its file has it.
pub(crate) fn document_of(config: &impl Schema) -> serde_yaml::Value {
    let mut document = serde_yaml::to_value(config).unwrap();
    if has_machines(config) {
        let clients = nodes(config).into_iter().filter(|node| node.role == Role::Client);
        let machines: Vec<Value> = clients.map(|client| machine_of(&client)).collect();
        document["machines"] = serde_yaml::to_value(machines).unwrap();
        document["nodes"] = serde_yaml::Value::Null;
    }
    // A node refuses a key without a value.
    document.as_mapping_mut().unwrap().retain(|_, value| !value.is_null());
    // No released program knows this setting.
    if let Some(tls) = document.get_mut("tls").and_then(serde_yaml::Value::as_mapping_mut) {
        tls.retain(|key, value| key != "client_ca_file" || value != "");
    }
    document
}

/// Whether the file of `config` lists machines.
pub(crate) fn has_machines(config: &impl Schema) -> bool {
    let nodes = nodes(config);
    nodes.len() >= 4 && nodes[..4].iter().all(|node| node.api_port == nodes[0].api_port)
}

/// The list `nodes` that stands for three machines.
pub(crate) fn three_machines(ports: &Ports) -> Value {
    let of_machine = |number: u16| {
        let port = ports.of_machine(number);
        let roles = ["proposer", "acceptor", "learner", "client"];
        (4 * number - 3..).zip(roles).map(move |(id, role)| {
            json!({
                "name": format!("{role}{number}"), "id": id, "role": role,
                "host": address(port).ip(), "api_port": port, "monitor_port": port + 2,
            })
        })
    };
    (1..=3).flat_map(of_machine).collect()
}

/// The entry in `machines` for machine `number`, which takes callers at `address`.
pub fn machine(number: u8, address: SocketAddr, peer_port: u16) -> Value {
    json!({
        "name": format!("machine{number}"), "number": number, "host": address.ip(),
        "port": address.port(), "peer_port": peer_port,
    })
}

/// The entry for the machine of `client`, with a monitor port.
fn machine_of(client: &Node) -> Value {
    let mut entry = machine(client.id.get() / 4, address(client.api_port), client.api_port + 1);
    entry["monitor_port"] = client.monitor_port.into();
    entry
}

/// The configuration file `text` without what the first release does not know.
pub fn for_first_release(text: &str) -> String {
    let is_newer = |line: &&str| NEWER_SETTINGS.iter().any(|it| line.trim_start().starts_with(it));
    text.lines().filter(|line| !is_newer(line)).collect::<Vec<_>>().join("\n")
}

/// The nodes that `config` lists, in its order.
pub fn nodes(config: &impl Schema) -> Vec<Node> {
    let document = serde_json::to_value(config).unwrap();
    document["nodes"].as_array().into_iter().flatten().map(Node::of).collect()
}

/// The list `nodes` of a configuration.
pub fn entries(document: &mut Value) -> &mut Vec<Value> {
    document["nodes"].as_array_mut().unwrap()
}

/// A copy of `config` after `edit` has changed its document.
pub(crate) fn edited<C: Schema>(config: &C, edit: impl FnOnce(&mut Value)) -> C {
    let mut document = serde_json::to_value(config).unwrap();
    edit(&mut document);
    serde_json::from_value(document).unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::read;

    #[test]
    fn the_shipped_configuration_gets_other_ports_and_nothing_else() {
        let mut before: Value = parse(&read("config/cluster.yaml"));
        let moved = edited(&before, |document| assign_ports(document, 20_000..));
        let mut after: Value = parse(&text_of(&moved));
        let nodes = nodes(&after);
        assert_eq!(nodes.len(), 10);
        assert_eq!((nodes[8].name.as_str(), nodes[8].role), ("client1", Role::Client));
        assert_eq!((nodes[8].api_port, nodes[8].monitor_port), (20_016, 20_017));
        for node in [&mut before, &mut after].into_iter().flat_map(entries) {
            node["api_port"] = Value::Null;
            node["monitor_port"] = Value::Null;
        }
        assert_eq!(before, after);
    }

    #[test]
    fn spare_acceptors_join_the_shipped_configuration() {
        let mut document = parse(&read("config/cluster.yaml"));
        add_spare_acceptors(&mut document);
        assign_ports(&mut document, 20_000..);
        let nodes = nodes(&document);
        let acceptors = nodes.iter().filter(|node| node.role == Role::Acceptor);
        assert_eq!((nodes.len(), acceptors.count()), (13, 6));
    }
}
