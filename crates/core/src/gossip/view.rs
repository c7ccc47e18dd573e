//! The response to `GET /gossip/nodes`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;

use crate::types::NodeId;

use super::member::Member;
use super::table::State;

/// The state of all nodes at one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// The node that seems to be the leader, unless it seems to be dead.
    pub leader: Option<NodeId>,
    /// All known nodes, including this one.
    pub nodes: Vec<NodeStatus>,
}

/// What is known about one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// The node's id, role and address.
    pub member: Member,
    /// Whether the configuration lists the node. This does not mean that it votes.
    pub configured: bool,
    /// Whether the node seems to be up.
    pub state: State,
    /// Changes at each start of the node.
    pub incarnation: u64,
    /// The node's heartbeat counter.
    pub version: u64,
    /// The time since the node's last heartbeat. `None` if there was none, and zero for this node.
    pub age: Option<Duration>,
    /// The metadata that the node has published.
    pub metadata: BTreeMap<String, String>,
}

/// The JSON body of `GET /gossip/nodes`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct NodesBody {
    /// Number of known nodes.
    pub total: usize,
    /// The id of the node that seems to be the leader.
    pub leader_id: Option<u8>,
    /// The nodes, keyed by id.
    pub nodes: BTreeMap<u8, NodeBody>,
}

/// One node in the JSON body.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct NodeBody {
    /// The node's id.
    pub id: u8,
    /// The node's role.
    pub role: &'static str,
    /// The node's host.
    pub address: String,
    /// The node's API port.
    pub port: u16,
    /// When the node's last heartbeat arrived, in Unix seconds of the responding node's clock. Null
    /// if there was none.
    pub last_seen: Option<f64>,
    /// The metadata that the node has published.
    pub metadata: BTreeMap<String, String>,
    /// The node's heartbeat counter.
    pub version: u64,
    /// "alive", "suspect" or "dead".
    pub state: State,
    /// Changes at each start of the node.
    pub incarnation: u64,
}

impl View {
    /// Returns the value that each node has published under the metadata key `key`.
    #[must_use]
    pub fn published(&self, key: &str) -> BTreeMap<NodeId, &str> {
        let nodes = self.nodes.iter();
        nodes.filter_map(|node| Some((node.member.id, node.metadata.get(key)?.as_str()))).collect()
    }

    /// The nodes that seem to be up.
    #[must_use]
    pub fn alive(&self) -> BTreeSet<NodeId> {
        let alive = self.nodes.iter().filter(|node| node.state == State::Alive);
        alive.map(|node| node.member.id).collect()
    }

    /// Returns the JSON body of `GET /gossip/nodes`. `unix` is the wall-clock time since 1970.
    #[must_use]
    pub fn render(&self, unix: Duration) -> NodesBody {
        let body = |node: &NodeStatus| NodeBody {
            id: node.member.id.get(),
            role: node.member.role.as_str(),
            address: node.member.address.host.to_string(),
            port: node.member.address.port.get(),
            last_seen: node.age.map(|age| unix.saturating_sub(age).as_secs_f64()),
            metadata: node.metadata.clone(),
            version: node.version,
            state: node.state,
            incarnation: node.incarnation,
        };
        NodesBody {
            total: self.nodes.len(),
            leader_id: self.leader.map(NodeId::get),
            nodes: self.nodes.iter().map(|node| (node.member.id.get(), body(node))).collect(),
        }
    }
}
