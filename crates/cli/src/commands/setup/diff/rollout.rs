//! Finds out what new manifests would do to the objects in Kubernetes.
//!
//! `scripts/plan.sh` reads these records, and has the words for them:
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

use super::objects::{Objects, Pod};
use crate::output;
use crate::output::exit::{Exit, Failure};

#[derive(Debug, Default)]
struct Records(Vec<String>);

/// Prints the records for the objects in these two files.
pub(super) fn compare(running: &Path, wanted: &Path) -> Result<(), Failure> {
    let read = |path: &Path| {
        let act = format!("read {}", path.display());
        let text = std::fs::read_to_string(path).map_err(|error| Failure::io(&act, &error))?;
        Objects::parse(&text).map_err(|it| Failure::new(Exit::Error, format!("cannot {act}: {it}")))
    };
    output::line(&Records::between(&read(running)?, &read(wanted)?).0.join("\n"))
}

impl Records {
    fn between(running: &Objects, wanted: &Objects) -> Self {
        let mut records = Self::default();
        // Nodes ignore a file with a mistake, and their variables still count.
        let config_of = |old| running.config_of(old).or_else(|| wanted.config_of(old));
        for new in wanted.pods() {
            let old = running.pod(new.name);
            let fields = old.map(|old| old.changes(new)).unwrap_or_default();
            if !fields.is_empty() {
                records.add(&["restart", new.name, &fields.join(", ")]);
            }
            for secret in new.secrets().filter(|it| !wanted.has_secret(it)) {
                if !old.is_some_and(|old| old.secrets().any(|it| it == secret)) {
                    records.add(&["secret", new.name, secret]);
                }
            }
            if old.is_some_and(Pod::has_hidden_variables) && !new.has_hidden_variables() {
                records.add(&["weakens", new.name, "envFrom"]);
            }
            let is = match wanted.read_as(new) {
                Some(Ok(config)) => config,
                Some(Err(errors)) if variable(&new.env(), "PAXOSD_NAME").is_some() => {
                    records.add(&["unreadable", new.name, &output::printable(&errors.to_string())]);
                    continue;
                }
                Some(Err(_)) | None => continue,
            };
            // Of a cluster whose data was kept, only the file is left.
            let was = old.map_or_else(|| running.config_of(new), config_of);
            records.nodes(new, &is);
            records.ports(old, new, &is);
            records.memory(was.as_ref().map(|was| (old.unwrap_or(new), was)), new, &is);
            if let Some(was) = was.filter(|was| was.nodes.iter().any(|node| new.runs(node))) {
                records.security(new, &was, &is, !fields.is_empty());
            }
        }
        // A removed proposer may still lead.
        for old in running.pods().filter(|old| wanted.pod(old.name).is_none()) {
            if let Some(was) = config_of(old) {
                records.nodes(old, &was);
            }
        }
        if wanted.pods().any(|new| running.pod(new.name).is_some()) {
            records.entrances(running, wanted);
        } else {
            records.kept_volumes(running, wanted);
        }
        records
    }

    fn nodes(&mut self, pod: Pod<'_>, config: &Config) {
        for NodeConfig { name, id, role, .. } in config.nodes.iter().filter(|it| pod.runs(it)) {
            self.add(&["node", pod.name, name, &id.to_string(), role.as_str(), config.scheme()]);
        }
    }

    fn ports(&mut self, old: Option<Pod<'_>>, new: Pod<'_>, config: &Config) {
        let Some(node) = config.named(new.name) else { return };
        let refuses = |pod: Pod<'_>| {
            variable(&pod.env(), "PORT").is_some_and(|port| port != node.api_port.to_string())
        };
        let differs = |name, port: u16| new.port(name).is_some_and(|it| it != u64::from(port));
        if refuses(new) || differs("api", node.api_port) || differs("monitor", node.monitor_port) {
            self.add(&["wrong_port", new.name]);
        } else if old.is_some_and(refuses) {
            self.add(&["fixed_port", new.name]);
        }
    }

    fn memory(&mut self, old: Option<(Pod<'_>, &Config)>, new: Pod<'_>, config: &Config) {
        let Some((needs, has)) = memory_shortage(new, config) else { return };
        let is_worse = old.is_some_and(|(old, was)| {
            memory_shortage(old, was).is_none_or(|(needed, had)| needs - has > needed - had)
        });
        self.add(&["memory", new.name, &size(needs), &size(has), &is_worse.to_string()]);
    }

    fn security(&mut self, pod: Pod<'_>, was: &Config, is: &Config, restarts: bool) {
        for ((what, had), (_, has)) in protections(was).into_iter().zip(protections(is)) {
            if has != had {
                self.add(&[if has < had { "weakens" } else { "demands" }, pod.name, what]);
            }
        }
        if restarts && !(admits(was, is) && admits(is, was)) {
            self.add(&["splits", pod.name]);
        }
    }

    fn entrances(&mut self, running: &Objects, wanted: &Objects) {
        let ways = ["NodePort", "LoadBalancer", "Ingress"];
        let is_closed = !ways.iter().any(|way| running.publishes(way));
        for way in ways.into_iter().filter(|way| is_closed && wanted.publishes(way)) {
            self.add(&["publishes", way]);
        }
    }

    /// Kept data needs most of its acceptors, and one of its learners.
    fn kept_volumes(&mut self, running: &Objects, wanted: &Objects) {
        let was = wanted.pods().find_map(|pod| running.config_of(pod));
        for role in [Role::Acceptor, Role::Learner] {
            let mut kept = running.claimants(role.as_str());
            // The claim of a node that was removed earlier does not count.
            kept.retain(|name| was.as_ref().is_none_or(|was| was.named(name).is_some()));
            let spare = kept.len().saturating_sub(1) / if role == Role::Acceptor { 2 } else { 1 };
            kept.retain(|name| wanted.pod(name).is_none());
            if kept.len() > spare {
                self.add(&["unlisted", &kept.join(" ")]);
            }
        }
    }

    fn add(&mut self, fields: &[&str]) {
        self.0.push(fields.join("\t"));
    }
}

/// The bytes that the learner of `pod` needs for a full store and those that it has, if it has
/// fewer.
fn memory_shortage(pod: Pod<'_>, config: &Config) -> Option<(u64, u64)> {
    let (needs, has) = (memory_needed(config.keys.max_bytes?), pod.memory_bytes_max()?);
    (needs > has && config.with_role(Role::Learner).any(|it| pod.runs(it))).then_some((needs, has))
}

/// Each protection, with a number that grows with its strength.
fn protections(config: &Config) -> [(&'static str, u8); 4] {
    [
        ("TLS", u8::from(has_tls(config)) + u8::from(demands_tls(config))),
        ("tokens", (!config.api.tokens_file.is_empty()).into()),
        ("tls.client_ca_file", (!config.tls.client_ca_file.is_empty()).into()),
        ("api.users", config.api.users.into()),
    ]
}

/// Whether `node` takes the calls of `peer`.
fn admits(node: &Config, peer: &Config) -> bool {
    let demands_key = !node.api.tokens_file.is_empty() || node.api.users;
    if demands_tls(node) {
        has_tls(peer)
    } else {
        !demands_key || !peer.api.node_key_file.is_empty()
    }
}

fn has_tls(config: &Config) -> bool {
    !config.tls.ca_file.is_empty()
}

fn demands_tls(config: &Config) -> bool {
    has_tls(config) && config.tls.mode == TlsMode::Required
}
