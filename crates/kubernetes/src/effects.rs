//! Finds out what new manifests would do to the objects in Kubernetes.
//!
//! Each old and each new pod's configuration is read as its node would read it. So it does not
//! matter whether the file, a variable or an overlay makes a change.

use paxosd_config::{Config, NodeConfig, TlsMode, variable};
use paxosd_core::types::Role;
use paxosd_survey::capacity::memory_needed;

use crate::accepted::Accepted;
use crate::objects::{Objects, Pod};

/// One consequence of applying new manifests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Something happens to the pod of this Deployment.
    Pod(String, PodEffect),
    /// Callers outside of Kubernetes get their first way in: an Ingress, or this type of Service.
    Publishes(&'static str),
    /// The kept data cannot be used without these nodes, which the manifests lack.
    Unlisted(Vec<String>),
}

/// What happens to the pod of one Deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodEffect {
    /// The pod runs this node, whose URLs have this scheme.
    Runs(NodeConfig, &'static str),
    /// These fields of the pod change, so Kubernetes replaces it.
    Restarts(Vec<String>),
    /// The pod loses this protection.
    Weakens(&'static str),
    /// The pod gains this protection.
    Demands(&'static str),
    /// With the pod's variables, the file has these mistakes.
    Unreadable(String),
    /// The new pod cannot talk to pods like the old one.
    Splits,
    /// The old pod would refuse the file, because of its variable `PORT`.
    FixedPort,
    /// The new pod and the file name different ports.
    WrongPort,
    /// The pod needs one more Secret, which the manifests lack.
    NeedsSecret(String),
    /// A full store would not fit into the pod.
    LacksMemory(MemoryShortage),
}

/// The memory of a learner's pod that is too small for a full store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryShortage {
    /// What the learner may need.
    pub needed_bytes: u64,
    /// The limit of the pod.
    pub limit_bytes: u64,
    /// Whether the change causes the shortage or increases it.
    pub is_worse: bool,
}

/// Returns the effects of replacing the `running` objects with the `wanted` objects.
#[must_use]
pub fn effects_between(running: &Objects, wanted: &Objects) -> Vec<Effect> {
    let mut effects = Vec::new();
    let mut add = |pod: Pod<'_>, found: Vec<PodEffect>| {
        effects.extend(found.into_iter().map(|effect| Effect::Pod(pod.name.to_owned(), effect)));
    };
    for new in wanted.pods() {
        add(new, effects_on_pod(running, wanted, new));
    }
    // Also list the nodes of removed pods, because a removed proposer may still be the leader.
    for old in running.pods().filter(|old| wanted.pod(old.name).is_none()) {
        if let Some(old_config) = config_of_old_pod(running, wanted, old) {
            add(old, nodes_in(old, &old_config));
        }
    }
    if wanted.pods().any(|new| running.pod(new.name).is_some()) {
        effects.extend(newly_published(running, wanted));
    } else {
        effects.extend(unlisted_volumes(running, wanted));
    }
    effects
}

fn effects_on_pod(running: &Objects, wanted: &Objects, new: Pod<'_>) -> Vec<PodEffect> {
    let mut effects = Vec::new();
    let old = running.pod(new.name);
    let fields = old.map_or_default(|old| old.changed_template_fields(new));
    let restarts = !fields.is_empty();
    if restarts {
        effects.push(PodEffect::Restarts(fields.into_iter().map(str::to_owned).collect()));
    }
    for secret in new.required_secrets().filter(|name| !wanted.has_secret(name)) {
        if !old.is_some_and(|old| old.required_secrets().any(|name| name == secret)) {
            effects.push(PodEffect::NeedsSecret(secret.to_owned()));
        }
    }
    if old.is_some_and(Pod::has_env_from) && !new.has_env_from() {
        effects.push(PodEffect::Weakens("envFrom"));
    }
    let new_config = match wanted.parse_config_with_pod_env(new) {
        Some(Ok(config)) => config,
        Some(Err(errors)) if variable(&new.env(), "PAXOSD_NAME").is_some() => {
            effects.push(PodEffect::Unreadable(errors.to_string()));
            return effects;
        }
        Some(Err(_)) | None => return effects,
    };
    // If the cluster was deleted but its data kept, there is no old pod. Read the old configuration
    // file with the new pod's variables then.
    let old_config = match old {
        Some(old) => config_of_old_pod(running, wanted, old),
        None => running.config_of(new),
    };
    effects.extend(nodes_in(new, &new_config));
    effects.extend(port_mismatch(old, new, &new_config));
    let before = old_config.as_ref().map(|old_config| (old.unwrap_or(new), old_config));
    effects.extend(memory_shortage(before, new, &new_config).map(PodEffect::LacksMemory));
    if let Some(old_config) = old_config.filter(|old| !nodes_in(new, old).is_empty()) {
        effects.extend(security_changes(&old_config, &new_config, restarts));
    }
    effects
}

/// If the deployed file is invalid, the running nodes have ignored it. Falls back on the accepted
/// copy then, or else on the new file. Both are read with the old pod's variables.
fn config_of_old_pod(running: &Objects, wanted: &Objects, old: Pod<'_>) -> Option<Config> {
    let accepted = || Accepted::of(running).config(&old.env());
    running.config_of(old).or_else(accepted).or_else(|| wanted.config_of(old))
}

fn nodes_in(pod: Pod<'_>, config: &Config) -> Vec<PodEffect> {
    let nodes = config.nodes.iter().filter(|node| pod.runs_node(node));
    nodes.map(|node| PodEffect::Runs(node.clone(), config.scheme())).collect()
}

/// Returns how the ports of the old or the new pod contradict `config`, if they do.
pub(crate) fn port_mismatch(
    old: Option<Pod<'_>>,
    new: Pod<'_>,
    config: &Config,
) -> Option<PodEffect> {
    let node = config.named(new.name)?;
    let refuses = |pod: Pod<'_>| {
        variable(&pod.env(), "PORT").is_some_and(|port| port != node.api_port.to_string())
    };
    let differs =
        |name, port: u16| new.container_port(name).is_some_and(|actual| actual != u64::from(port));
    if refuses(new) || differs("api", node.api_port) || differs("monitor", node.monitor_port) {
        Some(PodEffect::WrongPort)
    } else {
        old.is_some_and(refuses).then_some(PodEffect::FixedPort)
    }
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
        let is_learner = config.with_role(Role::Learner).any(|node| pod.runs_node(node));
        needed_bytes.checked_sub(pod.memory_bytes_max()?).filter(|bytes| is_learner && *bytes > 0)
    };
    let missing_now = missing_bytes(new, config)?;
    let limit_bytes = new.memory_bytes_max()?;
    let is_worse = before.is_some_and(|(old, old_config)| {
        missing_bytes(old, old_config).is_none_or(|missing_before| missing_now > missing_before)
    });
    Some(MemoryShortage { needed_bytes: limit_bytes + missing_now, limit_bytes, is_worse })
}

/// Returns an effect for each security feature that changes, and another if the restarted pod could
/// not talk to the old pods.
fn security_changes(old: &Config, new: &Config, restarts: bool) -> Vec<PodEffect> {
    let mut effects = Vec::new();
    for ((feature, had), (_, has)) in security_levels(old).into_iter().zip(security_levels(new)) {
        if has < had {
            effects.push(PodEffect::Weakens(feature));
        } else if has > had {
            effects.push(PodEffect::Demands(feature));
        }
    }
    if restarts && !(accepts_calls_from(old, new) && accepts_calls_from(new, old)) {
        effects.push(PodEffect::Splits);
    }
    effects
}

/// Returns the ways by which a namespace that was not exposed becomes reachable from outside.
fn newly_published(running: &Objects, wanted: &Objects) -> Vec<Effect> {
    let ways = ["NodePort", "LoadBalancer", "Ingress"];
    let is_closed = !ways.iter().any(|way| running.is_exposed_by(way));
    let new = ways.into_iter().filter(|way| is_closed && wanted.is_exposed_by(way));
    new.map(Effect::Publishes).collect()
}

/// Checks whether the new manifests omit too many of the nodes that have a volume. The existing
/// data is usable only with a majority of its acceptors and one of its learners.
fn unlisted_volumes(running: &Objects, wanted: &Objects) -> Vec<Effect> {
    let old_config = wanted.pods().find_map(|pod| running.config_of(pod));
    let unlisted_of = |role: Role| {
        let mut kept = running.nodes_with_volume_claims(role.as_str());
        // Ignore the claim of a node that the old configuration no longer lists.
        kept.retain(|name| old_config.as_ref().is_none_or(|old| old.named(name).is_some()));
        let dispensable = kept.len().saturating_sub(1) / if role == Role::Acceptor { 2 } else { 1 };
        kept.retain(|name| wanted.pod(name).is_none());
        let names = kept.iter().map(|&name| name.to_owned()).collect();
        (kept.len() > dispensable).then_some(Effect::Unlisted(names))
    };
    [Role::Acceptor, Role::Learner].into_iter().filter_map(unlisted_of).collect()
}

/// Returns the name of each security feature with its level in `config`. 0 is off, and a higher
/// level is stricter.
fn security_levels(config: &Config) -> [(&'static str, u8); 4] {
    [
        ("TLS", u8::from(has_tls(config)) + u8::from(requires_tls(config))),
        ("tokens", (!config.api.tokens_file.is_empty()).into()),
        ("tls.client_ca_file", (!config.tls.client_ca_file.is_empty()).into()),
        ("api.users", config.api.users.into()),
    ]
}

/// Returns whether a node with the configuration `node` accepts calls from a node with the
/// configuration `peer`.
fn accepts_calls_from(node: &Config, peer: &Config) -> bool {
    let demands_key = !node.api.tokens_file.is_empty() || node.api.users;
    if requires_tls(node) {
        has_tls(peer)
    } else {
        let has_same_key = !peer.api.node_key_file.is_empty()
            && peer.has_default_node_key() == node.has_default_node_key();
        !demands_key || has_same_key
    }
}

fn has_tls(config: &Config) -> bool {
    !config.tls.ca_file.is_empty()
}

fn requires_tls(config: &Config) -> bool {
    has_tls(config) && config.tls.mode == TlsMode::Required
}
