//! Compares the running pod of a Deployment with that of the manifests.
//!
//! Each pod's configuration is read as its node would read it. So it does not matter whether the
//! file, a variable or an overlay makes a change.

use std::cmp::Ordering;

use paxosd_config::{Config, ConfigErrors, TlsMode};

use crate::accepted::Accepted;
use crate::objects::{Objects, Pod};

/// A pod of the manifests, and the pod that it replaces.
#[derive(Debug)]
pub(super) struct PodChange<'o> {
    pub(super) old: Option<Pod<'o>>,
    pub(super) new: Pod<'o>,
    pub(super) old_config: Option<Config>,
    /// `None` if the manifests have no file.
    pub(super) config: Option<Result<Config, ConfigErrors>>,
}

impl<'o> PodChange<'o> {
    /// Returns the change of each pod in `wanted`.
    pub(super) fn all(running: &'o Objects, wanted: &'o Objects) -> impl Iterator<Item = Self> {
        wanted.pods().map(|new| {
            let old = running.pod(new.name);
            // If the cluster was deleted but its data kept, there is no old pod. Read the old file
            // with the new pod's variables then.
            let old_config = match old {
                Some(old) => config_of_old_pod(running, wanted, old),
                None => running.config_of(new),
            };
            Self { old, new, old_config, config: wanted.parse_config_with_pod_env(new) }
        })
    }

    /// Returns the Secrets that only the new pod needs.
    pub(super) fn new_secrets(&self) -> impl Iterator<Item = &str> {
        let is_old =
            |secret| self.old.into_iter().flat_map(Pod::required_secrets).any(|it| it == secret);
        self.new.required_secrets().filter(move |secret| !is_old(*secret))
    }

    /// Returns the protections that become weaker if `order` is `Less`, or stricter if `Greater`.
    pub(super) fn protections(&self, order: Ordering) -> Vec<&'static str> {
        let levels = self
            .configs()
            .into_iter()
            .flat_map(|(old, new)| security_levels(old).into_iter().zip(security_levels(new)));
        let changed = levels.filter(|((_, had), (_, has))| has.cmp(had) == order);
        let loses_variables = self.old.is_some_and(Pod::has_env_from) && !self.new.has_env_from();
        let variables = (loses_variables && order.is_lt()).then_some("envFrom");
        changed.map(|((feature, _), _)| feature).chain(variables).collect()
    }

    /// Returns whether the new pod cannot talk to pods like the old one.
    pub(super) fn splits(&self) -> bool {
        let can_talk = |(old, new)| accepts_calls_from(old, new) && accepts_calls_from(new, old);
        self.old.is_some_and(|old| !old.changed_template_fields(self.new).is_empty())
            && !self.configs().is_none_or(can_talk)
    }

    /// Returns the old and the new configuration, if the old one has a node in this pod.
    fn configs(&self) -> Option<(&Config, &Config)> {
        let old = self.old_config.as_ref().filter(|old| !self.new.nodes_in(old).is_empty());
        old.zip(self.config.as_ref()?.as_ref().ok())
    }
}

/// If the deployed file is invalid, the running nodes have ignored it. Falls back on the accepted
/// copy then, or else on the new file. Both are read with the old pod's variables.
pub(super) fn config_of_old_pod(
    running: &Objects,
    wanted: &Objects,
    old: Pod<'_>,
) -> Option<Config> {
    let accepted = || Accepted::of(running).config(&old.env());
    running.config_of(old).or_else(accepted).or_else(|| wanted.config_of(old))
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
