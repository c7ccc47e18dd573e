//! The shipped manifests and configuration, for the tests of this crate.

use paxosd_config::{Env, NodeConfig};
use serde_json::json;
use testkit::documents::read;

use crate::accepted::parse_file;
use crate::objects::Objects;
use crate::{CONFIG_MAP, FILE_KEY};

/// Returns the file in the shipped `ConfigMap`, with the list of nodes moved to its end, so that a
/// test can append a line.
pub(crate) fn shipped_file() -> String {
    let objects = Objects::parse(&read("k8s/base/01-configmap.yaml")).unwrap();
    let lines = objects.file().unwrap().split_inclusive('\n');
    let is_in_list = |line: &&str| *line == "nodes:\n" || line.starts_with("  - {name:");
    let (nodes, settings): (String, String) = lines.partition(is_in_list);
    settings + &nodes
}

/// Returns the line of a new node, whose name is its role and a digit.
pub(crate) fn line(name: &str, id: u8) -> String {
    let role = name.trim_end_matches(char::is_numeric);
    let ports = "api_port: 7000, monitor_port: 8000";
    format!("  - {{name: {name}, id: {id}, role: {role}, host: {name}, {ports}}}\n")
}

pub(crate) fn without_node(file: &str, name: &str) -> String {
    file.split_inclusive('\n').filter(|line| !line.contains(&format!("{{name: {name},"))).collect()
}

/// Returns the node `name` of the shipped file.
pub(crate) fn node(name: &str) -> NodeConfig {
    parse_file(&shipped_file(), &Env::new()).unwrap().named(name).unwrap().clone()
}

/// Returns the generated objects of `k8s/base`, with `file` in the `ConfigMap`.
pub(crate) fn base_with_file(file: &str) -> Objects {
    let names = [
        "02-proposers",
        "03-acceptors",
        "04-learners",
        "05-clients",
        "06-ingress",
        "07-nodeport-services",
        "08-disruption-budgets",
    ];
    let mut objects = Objects::default();
    for name in names {
        let text = read(&format!("k8s/base/{name}.yaml"));
        objects.extend(Objects::parse(&text).unwrap().into_values());
    }
    let data = json!({FILE_KEY: file});
    objects.extend([json!({"kind": "ConfigMap", "metadata": {"name": CONFIG_MAP}, "data": data})]);
    objects
}
