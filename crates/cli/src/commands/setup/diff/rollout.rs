//! Finds out what new manifests would do to the objects in Kubernetes.
//!
//! The output is one tab-separated record per line, which `scripts/lib/plan.sh` turns into
//! messages:
//!
//! | record | meaning |
//! |---|---|
//! | `node POD NAME ID ROLE SCHEME` | the pod runs this node |
//! | `restart POD FIELDS` | these fields of the pod change |
//! | `weakens POD WHAT`, `demands POD WHAT` | the pod loses or gains this protection |
//! | `publishes WAY` | callers outside of Kubernetes get their first way in |
//! | `unreadable POD WHY` | with the pod's variables, the file has a mistake |
//! | `splits POD` | the new pod cannot talk to pods like the old one |
//! | `fixed_port POD` | the old pod would refuse the file, because of its `PORT` |
//! | `wrong_port POD` | the new pod and the file name different ports |
//! | `secret POD NAME` | the pod needs one more Secret, which the manifests lack |
//! | `memory POD NEEDS HAS IS_WORSE` | a full store would not fit into the pod |
//! | `unlisted NODES` | the kept data cannot be used without these nodes |

use std::path::Path;

use paxosd_config::{Config, NodeConfig, TlsMode, variable};
use paxosd_core::types::Role;
use paxosd_survey::capacity::{memory_needed, size};

use super::objects::{KubernetesObjects, Pod};
use crate::output;
use crate::output::exit::{Exit, Failure};

/// The output lines that describe what new manifests would change, with tab-separated fields.
#[derive(Debug, Default)]
struct RolloutRecords(Vec<String>);

/// Prints the records that describe the change from the objects in the file `running` to those in
/// `wanted`.
pub(super) fn print_rollout_records(running: &Path, wanted: &Path) -> Result<(), Failure> {
    let read = |path: &Path| {
        let act = format!("read {}", path.display());
        let text = std::fs::read_to_string(path).map_err(|error| Failure::io(&act, &error))?;
        KubernetesObjects::parse(&text)
            .map_err(|error| Failure::new(Exit::Error, format!("cannot {act}: {error}")))
    };
    output::print_line(&RolloutRecords::between(&read(running)?, &read(wanted)?).0.join("\n"))
}

impl RolloutRecords {
    /// Builds the records for replacing the `running` objects with the `wanted` objects.
    fn between(running: &KubernetesObjects, wanted: &KubernetesObjects) -> Self {
        let mut records = Self::default();
        // If the deployed configuration file is invalid, the running nodes have ignored it. Fall
        // back to the new file, read with the old pod's environment variables, because those still
        // apply.
        let config_of = |old| running.config_of(old).or_else(|| wanted.config_of(old));
        for new in wanted.pods() {
            let old = running.pod(new.name);
            let fields = old.map(|old| old.changed_template_fields(new)).unwrap_or_default();
            if !fields.is_empty() {
                records.add_record(&["restart", new.name, &fields.join(", ")]);
            }
            for secret in new.required_secrets().filter(|name| !wanted.has_secret(name)) {
                if !old.is_some_and(|old| old.required_secrets().any(|name| name == secret)) {
                    records.add_record(&["secret", new.name, secret]);
                }
            }
            if old.is_some_and(Pod::has_env_from) && !new.has_env_from() {
                records.add_record(&["weakens", new.name, "envFrom"]);
            }
            let new_config = match wanted.parse_config_with_pod_env(new) {
                Some(Ok(config)) => config,
                Some(Err(errors)) if variable(&new.env(), "PAXOSD_NAME").is_some() => {
                    records.add_record(&[
                        "unreadable",
                        new.name,
                        &output::printable(&errors.to_string()),
                    ]);
                    continue;
                }
                Some(Err(_)) | None => continue,
            };
            // If the cluster was deleted but its data kept, there is no old pod. Read the old
            // configuration file with the new pod's variables then.
            let old_config = old.map_or_else(|| running.config_of(new), config_of);
            records.add_node_records(new, &new_config);
            records.add_port_mismatch_record(old, new, &new_config);
            records.add_memory_shortage_record(
                old_config.as_ref().map(|old_config| (old.unwrap_or(new), old_config)),
                new,
                &new_config,
            );
            if let Some(old_config) = old_config
                .filter(|old_config| old_config.nodes.iter().any(|node| new.runs_node(node)))
            {
                records.add_security_change_records(
                    new,
                    &old_config,
                    &new_config,
                    !fields.is_empty(),
                );
            }
        }
        // Also list the nodes of removed pods, because a removed proposer may still be the leader.
        for old in running.pods().filter(|old| wanted.pod(old.name).is_none()) {
            if let Some(old_config) = config_of(old) {
                records.add_node_records(old, &old_config);
            }
        }
        if wanted.pods().any(|new| running.pod(new.name).is_some()) {
            records.add_newly_exposed_records(running, wanted);
        } else {
            records.add_unlisted_volume_records(running, wanted);
        }
        records
    }

    /// Adds a `node` record for each node that `pod` runs.
    fn add_node_records(&mut self, pod: Pod<'_>, config: &Config) {
        for NodeConfig { name, id, role, .. } in
            config.nodes.iter().filter(|node| pod.runs_node(node))
        {
            self.add_record(&[
                "node",
                pod.name,
                name,
                &id.to_string(),
                role.as_str(),
                config.scheme(),
            ]);
        }
    }

    /// Adds a record if the ports of the old or the new pod contradict `config`.
    fn add_port_mismatch_record(&mut self, old: Option<Pod<'_>>, new: Pod<'_>, config: &Config) {
        let Some(node) = config.named(new.name) else { return };
        let refuses = |pod: Pod<'_>| {
            variable(&pod.env(), "PORT").is_some_and(|port| port != node.api_port.to_string())
        };
        let differs = |name, port: u16| {
            new.container_port(name).is_some_and(|actual| actual != u64::from(port))
        };
        if refuses(new) || differs("api", node.api_port) || differs("monitor", node.monitor_port) {
            self.add_record(&["wrong_port", new.name]);
        } else if old.is_some_and(refuses) {
            self.add_record(&["fixed_port", new.name]);
        }
    }

    /// Adds a `memory` record if the new pod is too small for a full store.
    fn add_memory_shortage_record(
        &mut self,
        old: Option<(Pod<'_>, &Config)>,
        new: Pod<'_>,
        config: &Config,
    ) {
        let Some((needs, has)) = memory_shortage(new, config) else { return };
        let is_worse = old.is_some_and(|(old, old_config)| {
            memory_shortage(old, old_config).is_none_or(|(needed, had)| needs - has > needed - had)
        });
        self.add_record(&["memory", new.name, &size(needs), &size(has), &is_worse.to_string()]);
    }

    /// Adds a `weakens` or `demands` record for each security feature that changes. Also adds a
    /// `splits` record if the restarted pod could not talk to the old pods.
    fn add_security_change_records(
        &mut self,
        pod: Pod<'_>,
        old_config: &Config,
        new_config: &Config,
        restarts: bool,
    ) {
        for ((what, had), (_, has)) in
            security_levels(old_config).into_iter().zip(security_levels(new_config))
        {
            if has != had {
                self.add_record(&[if has < had { "weakens" } else { "demands" }, pod.name, what]);
            }
        }
        if restarts
            && !(accepts_calls_from(old_config, new_config)
                && accepts_calls_from(new_config, old_config))
        {
            self.add_record(&["splits", pod.name]);
        }
    }

    /// Adds `publishes` records if a namespace that was not exposed becomes reachable from outside.
    fn add_newly_exposed_records(
        &mut self,
        running: &KubernetesObjects,
        wanted: &KubernetesObjects,
    ) {
        let ways = ["NodePort", "LoadBalancer", "Ingress"];
        let is_closed = !ways.iter().any(|way| running.is_exposed_by(way));
        for way in ways.into_iter().filter(|way| is_closed && wanted.is_exposed_by(way)) {
            self.add_record(&["publishes", way]);
        }
    }

    /// Adds an `unlisted` record if the new manifests omit too many of the nodes that have a
    /// persistent volume. The existing data is usable only with a majority of its acceptors and one
    /// of its learners.
    fn add_unlisted_volume_records(
        &mut self,
        running: &KubernetesObjects,
        wanted: &KubernetesObjects,
    ) {
        let old_config = wanted.pods().find_map(|pod| running.config_of(pod));
        for role in [Role::Acceptor, Role::Learner] {
            let mut kept = running.nodes_with_volume_claims(role.as_str());
            // Ignore the `PersistentVolumeClaim` of a node that the old configuration no longer
            // lists.
            kept.retain(|name| {
                old_config.as_ref().is_none_or(|old_config| old_config.named(name).is_some())
            });
            let dispensable =
                kept.len().saturating_sub(1) / if role == Role::Acceptor { 2 } else { 1 };
            kept.retain(|name| wanted.pod(name).is_none());
            if kept.len() > dispensable {
                self.add_record(&["unlisted", &kept.join(" ")]);
            }
        }
    }

    fn add_record(&mut self, fields: &[&str]) {
        self.0.push(fields.join("\t"));
    }
}

/// Returns the memory that the learner of `pod` needs for a full store, and the pod's limit, in
/// bytes. Returns `None` if the limit suffices or the pod runs no learner.
fn memory_shortage(pod: Pod<'_>, config: &Config) -> Option<(u64, u64)> {
    let needs = memory_needed(config.keys.max_bytes?);
    let has = pod.memory_bytes_max()?;
    (needs > has && config.with_role(Role::Learner).any(|node| pod.runs_node(node)))
        .then_some((needs, has))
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
        !demands_key || !peer.api.node_key_file.is_empty()
    }
}

fn has_tls(config: &Config) -> bool {
    !config.tls.ca_file.is_empty()
}

fn requires_tls(config: &Config) -> bool {
    has_tls(config) && config.tls.mode == TlsMode::Required
}
