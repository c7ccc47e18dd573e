//! Diagnoses a cluster. A *survey* queries all nodes for their state, and turns the responses into
//! one report with *findings*: what is wrong, and what to do about it.
//!
//! ```text
//!  Plan ──► Surveyor::look ──/view-logs──► every node
//!                 │
//!                 ▼
//!  Cluster: leader, quorum, nodes, rates, findings      GET /cluster, paxosd status, paxosd why
//! ```
//!
//! - [`Surveyor`] runs surveys. [`Plan`] lists the nodes to query, and [`Cluster`] is the result.
//! - `ask` queries one node. `measured` parses its metrics, and `progress` computes rates from two
//!   consecutive surveys.
//! - `members` determines which nodes are members of the current epoch, and `findings` diagnoses
//!   problems. [`capacity`] has the warnings about the store and the disks. `endpoints` checks that
//!   the API ports are reachable, and `hosts` checks the DNS.
//! - [`Live`] serves surveys and protocol events to many callers. `events` collects the events,
//!   `sample` drops some if there are too many, and `feed` buffers the newest ones.

mod ask;
mod brief;
pub mod capacity;
pub mod cluster;
mod controller;
mod edit;
mod endpoints;
mod events;
mod feed;
pub mod files;
mod findings;
#[cfg(test)]
mod fixture;
mod hosts;
pub mod limits;
mod live;
mod logins;
mod measured;
mod members;
mod members_response;
mod progress;
mod sample;
pub mod slowness;
mod surveyor;
mod table;
pub mod top;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use ask::{LISTED_PEERS, ONLY_CLUSTER, fetch_newest_values, health_problem};
pub use brief::Brief;
pub use cluster::Cluster;
pub use controller::{ControllerReport, ControllerState};
pub use edit::PendingEdit;
pub use endpoints::unreachable_api_port;
pub use findings::Kind;
pub use findings::SLOW_SYNC_MS;
pub use hosts::own_slow_lookups;
pub use live::{Live, ServingPort, Source};
pub use logins::{ExposedCredentials, FailingLogins, Opening};
pub use measured::{Histogram, Measured};
pub use members::id_in;
pub use members_response::{MembersResponse, RunningChange};
use paxosd_config::{Config, MachineConfig, NodeConfig, NodeEndpoint};
use paxosd_core::types::{NodeId, Role};
use paxosd_http::Address;
pub use surveyor::Surveyor;
pub use table::{MachineStage, TableMachine, TableReport};

use self::cluster::Machine;

/// How long a node may take to respond to a status query.
const NODE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout that replaces `NODE_RESPONSE_TIMEOUT` when the network, rather than the node, may be
/// slow.
const SLOW_NETWORK_TIMEOUT: Duration = Duration::from_secs(5);

/// The input of a survey: the nodes to query, and facts that the nodes do not report themselves.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// The name of the cluster.
    pub cluster: String,
    /// The time of the survey, in UTC.
    pub at: String,
    /// The name of the node that queries the others. `None` if another process, such as a command,
    /// does so.
    pub asked: Option<String>,
    /// The nodes to query.
    pub nodes: Vec<Target>,
    /// Those of `nodes` that only gossip knows.
    pub unlisted: BTreeSet<NodeId>,
    /// The machines, if the configuration groups its nodes into machines.
    pub machines: Vec<Machine>,
    /// The size at which an acceptor's journal is full, in bytes.
    pub journal_bytes_max: u64,
    /// How often nodes have restarted in the last ten minutes.
    pub restarts: BTreeMap<NodeId, u64>,
    /// How often the leader has changed in the last ten minutes.
    pub leader_changes: u64,
    /// Whether the process that queries the nodes can also kill, pause and start them.
    pub controls: bool,
}

/// A node whose status is queried, with its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The node's id.
    pub id: NodeId,
    /// The node's name.
    pub name: String,
    /// The node's role.
    pub role: Role,
    /// The scheme of the node's URLs: `http` or `https`.
    pub scheme: &'static str,
    /// The address of the node's API port.
    pub api: Address,
    /// The address of the node's monitor port, if it is known.
    pub monitor: Option<Address>,
    /// The address to which status queries for this node are sent.
    pub ask_at: Address,
    /// The URL path prefix that selects this node, if the nodes of its machine share their ports.
    /// Empty if the node has its own ports.
    pub prefix: String,
    /// Whether the node is a member of the epoch: an acceptor that votes, or a learner that the
    /// cluster relies on to keep the data. All configured nodes are assumed to be members until a
    /// node reports the actual members.
    pub votes: bool,
    /// Whether a user has paused the node's process.
    pub is_paused: bool,
}

impl Plan {
    /// Creates a plan for all nodes of `config`. `at` is the time of the survey, in UTC.
    #[must_use]
    pub fn of(config: &Config, at: String) -> Self {
        Self {
            cluster: config.cluster.name.clone(),
            at,
            nodes: config.nodes.iter().map(|node| Target::listed(config, node)).collect(),
            machines: config.machines.iter().map(Machine::from).collect(),
            journal_bytes_max: config.journal.max_bytes,
            ..Self::default()
        }
    }
}

impl From<&MachineConfig> for Machine {
    fn from(machine: &MachineConfig) -> Self {
        let member_name = machine.alias().map(str::to_owned);
        Self { name: machine.name.clone(), nodes: machine.node_names(), member_name }
    }
}

impl Target {
    /// Returns whether the node's address is known. A member of the epoch may be missing from both
    /// the configuration and gossip.
    const fn has_address(&self) -> bool {
        self.api.port != 0
    }

    /// Returns an address at which the node shows what is stored. For a learner with its own ports,
    /// that is its API port, because `ask_at` is its monitor port.
    fn address_with_values(&self) -> Address {
        if self.role == Role::Learner && self.prefix.is_empty() {
            Address::new(&self.ask_at.host, self.api.port)
        } else {
            self.ask_at.clone()
        }
    }

    /// Returns `path` with the prefix of this node.
    fn path(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    /// Returns the node's base URL at `address`, which must be one of the node's addresses.
    #[must_use]
    pub fn url(&self, address: &Address) -> String {
        format!("{}://{address}{}", self.scheme, self.prefix)
    }

    /// Creates the target for a node of `config`, with the addresses at which callers reach it.
    #[must_use]
    pub fn listed(config: &Config, node: &NodeConfig) -> Self {
        let api = config.api_entrance(node);
        let at = |endpoint: NodeEndpoint| Address::new(&node.host, endpoint.port);
        Self {
            api: at(api),
            monitor: Some(at(config.monitor_entrance(node))),
            ask_at: at(config.state_entrance(node)),
            prefix: api.prefix.to_owned(),
            ..Self::of(node, config.scheme())
        }
    }

    /// Creates the target for a node that has its own API and monitor ports.
    #[must_use]
    pub fn of(node: &NodeConfig, scheme: &'static str) -> Self {
        let monitor = Address::new(&node.host, node.monitor_port);
        Self {
            id: node.id,
            name: node.name.clone(),
            role: node.role,
            scheme,
            api: Address::new(&node.host, node.api_port),
            monitor: Some(monitor.clone()),
            ask_at: monitor,
            prefix: String::new(),
            votes: true,
            is_paused: false,
        }
    }
}
