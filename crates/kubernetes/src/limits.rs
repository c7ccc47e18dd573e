//! What the generated pods can and cannot do: which settings work only on plain machines, and how
//! many pods a drained machine may take away.

use std::net::IpAddr;

use paxosd_config::{Config, ConfigError, NodeConfig, variable};
use paxosd_core::types::Role;
use paxosd_survey::capacity::memory_needed;
use serde_json::Value;

use crate::CONTROLLER;
use crate::edit::Edit;
use crate::objects::Pod;

/// The maximum length of a node's name. Kubernetes allows 63 characters, and the name of the node's
/// `PersistentVolumeClaim` appends `-data`.
const NODE_NAME_CHARS_MAX: usize = 58;

/// Kubernetes reads these words as booleans or null.
const YAML_RESERVED_WORDS: [&str; 9] =
    ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// The memory of a learner's pod that is too small for a full store.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MemoryShortage {
    pub(crate) needed_bytes: u64,
    pub(crate) limit_bytes: u64,
    /// Whether the change causes the shortage or increases it.
    pub(crate) is_worse: bool,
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

/// Returns the roles in which the failure of one node stops the cluster.
pub(crate) fn roles_without_spare(config: &Config) -> Vec<&'static str> {
    let lacks_spare = |role: &Role| {
        let count = config.with_role(*role).count();
        count > 0 && disruption_budget(*role, count) == 0
    };
    let roles = [Role::Proposer, Role::Acceptor, Role::Learner, Role::Client];
    roles.into_iter().filter(lacks_spare).map(Role::as_str).collect()
}

/// Returns an error for the first host or file that `edit` sets in `config`, and that no pod in
/// `namespace` could find.
pub(crate) fn unreachable_value(
    edit: &Edit,
    config: &Config,
    namespace: &str,
) -> Option<ConfigError> {
    let domains = ["", ".svc", ".svc.cluster.local"].map(|suffix| format!("{namespace}{suffix}"));
    edit.new_values().find_map(|(key, value)| {
        if key.rsplit('.').next() == Some("host") {
            let (service, domain) = value.split_once('.')?;
            let message = format!("no Service has the name {value}; write `host: {service}`");
            let is_foreign = domains.iter().all(|known| known != domain);
            return is_foreign.then(|| config.error_at_node(service, &message));
        }
        let is_relative = !value.starts_with('/') && !matches!(value, "" | "not set");
        let message = format!(
            "the pods have no file {value}; mount a Secret in your overlay with \
             ./deploy-paxos-k8s.sh, and write the absolute path"
        );
        (key.ends_with("_file") && is_relative).then(|| config.error_at_setting(key, &message))
    })
}

/// Returns whether the ports of `pod` contradict `config`.
pub(crate) fn has_other_ports(pod: Pod<'_>, config: &Config) -> bool {
    let differs =
        |name, port: u16| pod.container_port(name).is_some_and(|it| it != u64::from(port));
    let ports = config.named(pod.name).map(|node| (node.api_port, node.monitor_port));
    ports.is_some_and(|(api, monitor)| differs("api", api) || differs("monitor", monitor))
        || has_other_port_variable(pod, config)
}

/// Returns whether the node in `pod` would refuse `config`, because of its variable `PORT`.
pub(crate) fn has_other_port_variable(pod: Pod<'_>, config: &Config) -> bool {
    let env = pod.env();
    let ports = variable(&env, "PORT").zip(config.named(pod.name));
    ports.is_some_and(|(port, node)| port != node.api_port.to_string())
}

/// Returns the shortage if the pod `new` is too small for a full store. `before` is the pod with
/// its configuration before the change.
pub(crate) fn memory_shortage(
    before: Option<(Pod<'_>, &Config)>,
    new: Pod<'_>,
    config: &Config,
) -> Option<MemoryShortage> {
    let missing_bytes = |pod: Pod<'_>, config: &Config| {
        let needed_bytes = memory_needed(config.keys.max_bytes?);
        let is_learner = pod.nodes_in(config).iter().any(|node| node.role == Role::Learner);
        needed_bytes.checked_sub(pod.memory_bytes_max()?).filter(|bytes| is_learner && *bytes > 0)
    };
    let missing_now = missing_bytes(new, config)?;
    let limit_bytes = new.memory_bytes_max()?;
    let is_worse = before.is_some_and(|(old, old_config)| {
        missing_bytes(old, old_config).is_none_or(|missing_before| missing_now > missing_before)
    });
    Some(MemoryShortage { needed_bytes: limit_bytes + missing_now, limit_bytes, is_worse })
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
