//! Asks all nodes for their state, and says what is wrong and what to do.
//!
//! ```text
//!  Plan ──► Surveyor::look ──/view-logs──► every node
//!                 │
//!                 ▼
//!  Cluster: leader, quorum, nodes, rates, findings      GET /cluster, paxosd status, paxosd why
//! ```
//!
//! - [`Surveyor`] makes surveys. [`Plan`] lists the nodes, and [`Cluster`] is the result.
//! - `ask` asks one node. `measured` reads its metrics, and `progress` compares two surveys.
//! - `members` finds out which nodes count, and `findings` what is wrong. [`capacity`] has the
//!   warnings about the store and the disks. `entrances` tries the ports for callers, and `hosts`
//!   the DNS.
//! - [`Live`] serves surveys and events to many callers. `events` collects the events, `sample`
//!   leaves some out if there are too many, and `feed` keeps the newest ones.

mod ask;
mod brief;
pub mod capacity;
pub mod cluster;
mod edit;
mod entrances;
mod events;
mod feed;
#[doc(hidden)]
pub mod files;
mod findings;
#[cfg(test)]
mod fixture;
mod hosts;
#[doc(hidden)]
pub mod limits;
mod live;
mod logins;
mod measured;
mod members;
mod progress;
mod sample;
mod surveyor;
mod table;

use std::collections::BTreeMap;
use std::time::Duration;

#[doc(hidden)]
pub use ask::ONLY_CLUSTER;
pub use ask::health_problem;
#[doc(hidden)]
pub use brief::Brief;
pub use cluster::Cluster;
#[doc(hidden)]
pub use edit::PendingEdit;
#[doc(hidden)]
pub use entrances::closed_entrance;
pub use findings::Kind;
#[doc(hidden)]
pub use hosts::own_slow_lookups;
pub use live::{Live, Source};
#[doc(hidden)]
pub use logins::{FailingLogins, Opening};
#[doc(hidden)]
pub use measured::{Histogram, Measured};
pub use members::id_in;
use paxosd_config::{Config, Entrance, MachineConfig, NodeConfig};
use paxosd_core::types::{NodeId, Role};
use paxosd_http::Address;
pub use surveyor::Surveyor;
#[doc(hidden)]
pub use table::{MachineStage, TableMachine, TableReport};

use self::cluster::Machine;

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The same where the network may be slow, rather than the node.
const LONG_TIMEOUT: Duration = Duration::from_secs(5);

/// What a survey needs to know in advance.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// The name of the cluster.
    pub cluster: String,
    /// The time of the survey, in UTC.
    pub at: String,
    /// The node that asks the others. `None` if another program does.
    pub asked: Option<String>,
    /// All nodes.
    pub nodes: Vec<Target>,
    /// The machines, if the configuration has them.
    pub machines: Vec<Machine>,
    /// The size at which an acceptor's journal is full, in bytes.
    pub journal_bytes_max: u64,
    /// How often nodes have restarted in the last ten minutes.
    pub restarts: BTreeMap<NodeId, u64>,
    /// How often the leader has changed in the last ten minutes.
    pub leader_changes: u64,
    /// Whether the program that asks can also kill, pause and start nodes.
    pub controls: bool,
}

/// A node to ask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Its id.
    pub id: NodeId,
    /// Its name.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// How its URLs begin: `http` or `https`.
    pub scheme: &'static str,
    /// Its API port.
    pub api: Address,
    /// Its monitor port, if that is known.
    pub monitor: Option<Address>,
    /// Where the survey sends its requests.
    pub ask_at: Address,
    /// What comes before each path at these addresses.
    pub prefix: String,
    /// Whether it is a member: an acceptor that votes, or a learner that counts. Until a node says
    /// who the members are, those of the configuration are.
    pub votes: bool,
    /// Whether a user has paused it.
    pub is_paused: bool,
}

impl Plan {
    /// A plan for the nodes of `config`.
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
        Self { name: machine.name.clone(), nodes: machine.node_names() }
    }
}

impl Target {
    /// Whether its address is known. A member may be missing in the configuration and in gossip.
    const fn has_address(&self) -> bool {
        self.api.port != 0
    }

    /// `path` with the prefix of this node.
    fn path(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    /// Its URL at `address`, which is one of its own.
    #[doc(hidden)]
    #[must_use]
    pub fn url(&self, address: &Address) -> String {
        format!("{}://{address}{}", self.scheme, self.prefix)
    }

    /// A node of `config`, as callers reach it.
    #[doc(hidden)]
    #[must_use]
    pub fn listed(config: &Config, node: &NodeConfig) -> Self {
        let (api, at) = (config.api_entrance(node), |entrance: Entrance| {
            Address::new(&node.host, entrance.port)
        });
        Self {
            api: at(api),
            monitor: Some(at(config.monitor_entrance(node))),
            ask_at: at(config.state_entrance(node)),
            prefix: api.prefix.to_owned(),
            ..Self::of(node, config.scheme())
        }
    }

    /// A node with ports of its own.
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

/// The former name of [`health_problem`].
#[deprecated = "use `health_problem`"]
#[must_use]
pub fn ailment(reply: &paxosd_http::Reply) -> Option<String> {
    health_problem(reply)
}
