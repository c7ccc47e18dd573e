//! Judges whether a file changes something that is fixed in a cluster.
//!
//! The name of a cluster, three of its limits, and the name, id and role of each node never change.
//! Comparing a file with its previous version cannot enforce that: a node that has started with a
//! wrong file would accept the mistake and refuse the correction. So [`Config::verdict`] compares
//! the file with a [`KnownCluster`]. The result does not depend on which node asks.

#[cfg(test)]
mod tests;

use std::fmt;

use paxosd_core::types::xxh3::xxh3_64;
use paxosd_core::types::{LogLimits, NodeId, Role};

use super::error::{ConfigError, ConfigErrors};
use super::locate::KeyPath;
use super::schema::{Config, NodeConfig};

/// What is known to be fixed in a cluster. A file may say anything about the rest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownCluster {
    /// The cluster's name, as far as it is known.
    pub name: KnownName,
    /// The limits with which the cluster was formed.
    pub limits: Option<LogLimits>,
    /// The nodes whose names and ids are taken. A file need not list them.
    pub nodes: Vec<NodeIdentity>,
}

/// What is known about the name of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum KnownName {
    /// Nothing is known. The cluster may not be formed yet.
    #[default]
    Unknown,
    /// The cluster was formed with this name.
    Formed(String),
    /// Most acceptors respond with this name at the addresses in the file. That is weaker evidence,
    /// because the addresses may be wrong.
    AtAddresses(String),
}

/// The settings of a node that never change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The node's name.
    pub name: String,
    /// The node's id.
    pub id: NodeId,
    /// The node's role.
    pub role: Role,
}

/// How a file contradicts the cluster. The message says what to write instead.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Contradiction {
    /// The file changes a setting with which the cluster was formed.
    #[error(
        "{known} cannot change to {written}, because it was fixed when the cluster was formed; \
         write {known} again"
    )]
    Setting {
        /// The cluster's value.
        known: String,
        /// The file's value.
        written: String,
    },
    /// The acceptors that the file lists belong to a cluster with another name.
    #[error(
        "the acceptors in this file belong to cluster `{found}`, not `{written}`; write {found} if \
         this node belongs to that cluster, and otherwise correct their addresses"
    )]
    OtherCluster {
        /// The name with which the acceptors respond.
        found: String,
        /// The name in the file.
        written: String,
    },
    /// The file gives a node another id.
    #[error("{known} cannot get another id; write {}", known.id)]
    NodeId {
        /// The node as the cluster knows it.
        known: NodeIdentity,
    },
    /// The file gives the id of a node to a node with another name.
    #[error(
        "{known} cannot become {written}; write {} again, or give {written} an id that no node has",
        known.name
    )]
    NodeName {
        /// The node as the cluster knows it.
        known: NodeIdentity,
        /// The name that the file gives to this id.
        written: String,
    },
    /// The file gives a node another role.
    #[error("{known} cannot change its role; write {} again", known.role)]
    NodeRole {
        /// The node as the cluster knows it.
        known: NodeIdentity,
    },
}

/// One reason why a cluster refuses a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Objection {
    /// What is wrong.
    pub reason: Contradiction,
    /// The reason as a message, with the setting and its line in the file.
    pub error: ConfigError,
}

/// The reasons why a cluster refuses a file. The file is acceptable if there are none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict(pub Vec<Objection>);

impl Verdict {
    /// Converts the objections into errors.
    ///
    /// # Errors
    /// One error for each objection, in the order of the file.
    pub fn to_result(&self) -> Result<(), ConfigErrors> {
        ConfigErrors::ok_if_empty(self.0.iter().map(|objection| objection.error.clone()).collect())
    }
}

impl KnownCluster {
    /// Returns what is fixed in a cluster that was formed with `config`, and runs all its nodes.
    #[must_use]
    pub fn formed_with(config: &Config) -> Self {
        Self {
            name: KnownName::Formed(config.cluster.name.clone()),
            limits: Some(config.log_limits()),
            nodes: config.nodes.iter().map(NodeIdentity::from).collect(),
        }
    }
}

impl From<&NodeConfig> for NodeIdentity {
    fn from(node: &NodeConfig) -> Self {
        Self { name: node.name.clone(), id: node.id, role: node.role }
    }
}

impl fmt::Display for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}, id {})", self.name, self.role, self.id)
    }
}

impl Config {
    /// Returns the reasons why the cluster `known` refuses this file.
    #[must_use]
    pub fn verdict(&self, known: &KnownCluster) -> Verdict {
        let mut objections = Vec::new();
        let mut object = |path: KeyPath, reason: Contradiction| {
            let error = self.source.error(&path, reason.to_string());
            objections.push(Objection { reason, error });
        };
        if let Some(reason) = self.name_contradiction(&known.name) {
            object(KeyPath::top("cluster").key("name"), reason);
        }
        for limit in known.limits.iter().flat_map(|formed| self.changed_limits(*formed)) {
            let known = limit.formed.to_string();
            let written = limit.written.to_string();
            object(limit.path, Contradiction::Setting { known, written });
        }
        for (position, node) in self.nodes.iter().enumerate() {
            if let Some(reason) = node_contradiction(node, &known.nodes) {
                object(self.path_of_contradiction(position, &reason), reason);
            }
        }
        Verdict(objections)
    }

    /// Returns a digest of the names, ids and roles of the nodes, whatever their order in the file.
    #[must_use]
    pub fn identities_digest(&self) -> u64 {
        let line = |node: &NodeConfig| format!("{} {} {}\n", node.id, node.role, node.name);
        let mut lines: Vec<String> = self.nodes.iter().map(line).collect();
        lines.sort();
        xxh3_64(lines.concat().as_bytes())
    }

    fn name_contradiction(&self, known: &KnownName) -> Option<Contradiction> {
        let written = self.cluster.name.clone();
        match known {
            KnownName::Formed(name) if *name != written => {
                Some(Contradiction::Setting { known: name.clone(), written })
            }
            KnownName::AtAddresses(name) if *name != written => {
                Some(Contradiction::OtherCluster { found: name.clone(), written })
            }
            KnownName::Unknown | KnownName::Formed(_) | KnownName::AtAddresses(_) => None,
        }
    }

    /// Returns the setting to correct if the node at `position` has the fault `reason`.
    fn path_of_contradiction(&self, position: usize, reason: &Contradiction) -> KeyPath {
        // The names and roles of a machine's nodes are derived, so they are not in the file.
        let key = match (self.machines.is_empty(), reason) {
            (true, Contradiction::NodeId { .. }) => "id",
            (true, Contradiction::NodeRole { .. }) => "role",
            (true, _) => "name",
            (false, Contradiction::NodeName { .. }) => "number",
            (false, _) => "ids",
        };
        self.node_path(position).key(key)
    }
}

/// Returns how the entry `node` of a file contradicts the `known` nodes, if it does.
fn node_contradiction(node: &NodeConfig, known: &[NodeIdentity]) -> Option<Contradiction> {
    let with_id = known.iter().find(|other| other.id == node.id).cloned();
    let with_name = known.iter().find(|other| other.name == node.name).cloned();
    match (with_id, with_name) {
        (Some(known), _) if known.name == node.name => {
            (known.role != node.role).then_some(Contradiction::NodeRole { known })
        }
        (_, Some(known)) => Some(Contradiction::NodeId { known }),
        (Some(known), None) => Some(Contradiction::NodeName { known, written: node.name.clone() }),
        (None, None) => None,
    }
}
