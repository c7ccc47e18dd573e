//! Reads, changes and writes configurations without knowing their type.

use std::fs;
use std::path::Path;

use paxosd_core::types::{NodeId, Role};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The settings that the released program does not know. It refuses a file with them.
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

/// Writes `config` as the file that a node reads.
pub fn write_config(config: &impl Schema, path: &Path) {
    fs::write(path, text_of(config)).unwrap();
}

/// `config` as the text of a file.
pub fn text_of(config: &impl Schema) -> String {
    let mut document = serde_yaml::to_value(config).unwrap();
    // A node refuses a key without a value.
    document.as_mapping_mut().unwrap().retain(|_, value| !value.is_null());
    // No released program knows this setting.
    if let Some(tls) = document.get_mut("tls").and_then(serde_yaml::Value::as_mapping_mut) {
        tls.retain(|key, value| key != "client_ca_file" || value != "");
    }
    serde_yaml::to_string(&document).unwrap()
}

/// The configuration file `text` without what the released program does not know.
pub fn as_released(text: &str) -> String {
    let is_newer = |line: &&str| NEWER_SETTINGS.iter().any(|it| line.trim_start().starts_with(it));
    text.lines().filter(|line| !is_newer(line)).collect::<Vec<_>>().join("\n")
}

/// The nodes that `config` lists, in its order.
pub(crate) fn nodes(config: &impl Schema) -> Vec<Node> {
    entries(&mut serde_json::to_value(config).unwrap()).iter().map(Node::of).collect()
}

/// The list `nodes` of a configuration.
pub(crate) fn entries(document: &mut Value) -> &mut Vec<Value> {
    document["nodes"].as_array_mut().unwrap()
}

/// A copy of `config` after `edit` has changed its document.
pub(crate) fn edited<C: Schema>(config: &C, edit: impl FnOnce(&mut Value)) -> C {
    let mut document = serde_json::to_value(config).unwrap();
    edit(&mut document);
    serde_json::from_value(document).unwrap()
}
