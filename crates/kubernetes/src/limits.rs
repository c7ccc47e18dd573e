//! What the generated pods can and cannot do: which settings work only on plain machines, and how
//! many pods a drained machine may take away.

use std::net::IpAddr;

use paxosd_config::{Config, ConfigError, NodeConfig};
use paxosd_core::types::Role;
use serde_json::Value;

use crate::CONTROLLER;
use crate::edit::Edit;

/// The maximum length of a node's name. Kubernetes allows 63 characters, and the name of the node's
/// `PersistentVolumeClaim` appends `-data`.
const NODE_NAME_CHARS_MAX: usize = 58;

/// Kubernetes reads these words as booleans or null.
const YAML_RESERVED_WORDS: [&str; 9] =
    ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// A new value of a setting that names something which no pod can find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unreachable<'e> {
    /// No Service has the name `host`. `service` is the name of the node's Service.
    Host { host: &'e str, service: &'e str },
    /// The setting `key` has a relative `path`.
    File { key: &'e str, path: &'e str },
}

/// Returns an error for each setting that would not work in the generated pods.
#[must_use]
pub fn incompatibilities(config: &Config) -> Vec<ConfigError> {
    if !config.machines.is_empty() {
        let message = "these manifests need `nodes`; for `machines`, use the Helm chart";
        return vec![config.error_at_setting("machines", message)];
    }
    let error_of =
        |node: &NodeConfig| Some(config.error_at_node(&node.name, &node_incompatibility(node)?));
    let mut errors: Vec<ConfigError> = config.nodes.iter().filter_map(error_of).collect();
    if config.name.is_some() {
        errors.push(config.error_at_setting("name", "remove `name`: all pods share this file"));
    }
    let is_any = |host: &str| host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    if !config.listen_address.as_deref().is_none_or(is_any) {
        let message = "remove `listen_address`: each pod has its own address";
        errors.push(config.error_at_setting("listen_address", message));
    }
    errors
}

/// Returns the field `minAvailable` of the disruption budget for `count` nodes of `role`. A budget
/// that could never spare a pod would block every `kubectl drain`, so it demands nothing then.
#[must_use]
pub fn disruption_budget(role: Role, count: usize) -> Value {
    match (role, count) {
        (Role::Acceptor, 3..) => "51%".into(),
        (Role::Proposer | Role::Learner | Role::Client, 2..) => 1.into(),
        (Role::Acceptor | Role::Proposer | Role::Learner | Role::Client, _) => 0.into(),
    }
}

/// Returns the first host or file that `edit` sets, and that no pod in `namespace` could find.
pub(crate) fn unreachable_value<'e>(edit: &'e Edit, namespace: &str) -> Option<Unreachable<'e>> {
    let domains = [String::new(), ".svc".to_owned(), ".svc.cluster.local".to_owned()]
        .map(|suffix| format!("{namespace}{suffix}"));
    edit.new_values().find_map(|(key, value)| {
        if key.rsplit('.').next() == Some("host") {
            let (service, domain) = value.split_once('.')?;
            let is_foreign = domains.iter().all(|known| known != domain);
            return is_foreign.then_some(Unreachable::Host { host: value, service });
        }
        let is_relative = !value.starts_with('/') && !matches!(value, "" | "not set");
        (key.ends_with("_file") && is_relative).then_some(Unreachable::File { key, path: value })
    })
}

/// Returns a message if the node's name or host would not work in Kubernetes.
fn node_incompatibility(NodeConfig { name, host, .. }: &NodeConfig) -> Option<String> {
    let is_reserved = YAML_RESERVED_WORDS.contains(&name.as_str())
        || ["-services", "-external"].iter().any(|end| name.ends_with(end))
        || ["archive", "backup", "restore", CONTROLLER].contains(&name.as_str());
    if is_reserved {
        Some(format!("{name}: this name is reserved; choose another"))
    } else if name.len() > NODE_NAME_CHARS_MAX || !name.starts_with(char::is_alphabetic) {
        Some(format!(
            "{name}: begin the name with a letter, and use at most {NODE_NAME_CHARS_MAX} \
             characters"
        ))
    } else if host.split('.').next() != Some(name) {
        Some(format!("{name}: write `host: {name}`, the name of its Service, and not `{host}`"))
    } else {
        None
    }
}
