//! Collects what the cluster knows about its fixed settings, for the verdict on a changed file.
//!
//! A node's own file is no evidence, because the node may have started with a wrong one. The
//! evidence comes from gossip instead:
//!
//! - The acceptors and learners store the epoch, and publish its members and limits.
//! - Each node publishes its name. A member's directory proves its name, id and role.
//! - Proposers and clients store nothing, so one that has started with a wrong file publishes a
//!   wrong identity. The other nodes therefore keep the identity that they have heard first. Nodes
//!   that have started since then defer to the node that has run longest.
//!
//! Like all gossip, this only decides which file a node uses. Quorums never come from the file.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use paxosd_config::{Config, NodeIdentity};
use paxosd_core::gossip::{NodeStatus, State, View};
use paxosd_core::types::{LogLimits, NodeId, Role};

use super::names::NAME_GOSSIP_KEY;

/// The gossip key under which acceptors and learners publish the fixed limits of their epoch.
pub(super) const LIMITS_GOSSIP_KEY: &str = "limits";

/// The gossip key under which a node publishes a digest of the nodes in its running configuration.
pub(super) const LISTED_GOSSIP_KEY: &str = "listed";

/// The gossip key under which an acceptor publishes whether it votes.
pub(super) const VOTING_GOSSIP_KEY: &str = "voting";

/// A process with another name takes over a known id once it was observed this many times in a row.
/// While the former node still runs, the two displace each other in gossip much more often.
const OBSERVATIONS_FOR_TAKEOVER_MIN: u32 = 5;

/// What one node has learned from gossip about the fixed settings of its cluster.
#[derive(Debug, Default)]
pub(super) struct Observations {
    /// The limits with which the cluster was formed, if a node has published them.
    pub(super) limits: Option<LogLimits>,
    /// The acceptors and learners of the newest published epoch.
    members: BTreeSet<NodeId>,
    /// The nodes whose names and ids are taken.
    nodes: BTreeMap<NodeId, NodeIdentity>,
    /// The processes that use a known id with another identity.
    successors: BTreeMap<NodeId, Successor>,
    /// The value of [`LISTED_GOSSIP_KEY`] of the listed node that has run longest.
    listed_by_oldest: Option<String>,
}

/// A process that uses the id of a known node with another identity.
#[derive(Debug, Clone, Copy)]
struct Successor {
    incarnation: u64,
    /// How many times in a row this incarnation was observed.
    observations: u32,
}

impl Observations {
    /// Updates the observations from `view`. `running` is the configuration that this node uses.
    pub(super) fn observe(&mut self, view: &View, running: &Config) {
        let with_epoch = view.nodes.iter().filter_map(|node| Some((node, node.epoch_members()?)));
        // Prefer live nodes, because a dead one may be from before the cluster was formed again.
        let newest = with_epoch.max_by_key(|(node, epoch)| {
            (is_alive(node), epoch.number, node.metadata.contains_key(LIMITS_GOSSIP_KEY))
        });
        // Nothing is fixed before the cluster is formed.
        let Some((source, epoch)) = newest else { return };
        self.members = epoch.members;
        self.limits = published_limits(source).or(self.limits);
        let listed = view.nodes.iter().filter(|node| node.configured && is_alive(node));
        let listings =
            listed.filter_map(|node| Some((node, node.metadata.get(LISTED_GOSSIP_KEY)?)));
        let oldest = listings.min_by_key(|(node, _)| node.incarnation);
        self.listed_by_oldest = oldest.map(|(_, digest)| digest.clone());

        let earlier_successors = std::mem::take(&mut self.successors);
        for node in &view.nodes {
            self.observe_node(node, running, earlier_successors.get(&node.member.id));
        }
        let alive: BTreeSet<NodeId> =
            view.nodes.iter().filter(|node| is_alive(node)).map(|node| node.member.id).collect();
        let is_vouched_for = self.does_oldest_node_run_with(running);
        let mut nodes = std::mem::take(&mut self.nodes);
        nodes.retain(|id, known| {
            self.is_still_taken(known, running, is_vouched_for, alive.contains(id))
        });
        self.nodes = nodes;
    }

    /// Returns the nodes whose names, ids and roles `file` must not change.
    pub(super) fn nodes_for(&self, file: &Config) -> Vec<NodeIdentity> {
        let is_vouched_for = self.does_oldest_node_run_with(file);
        let is_fixed = |known: &&NodeIdentity| self.members.contains(&known.id) || !is_vouched_for;
        self.nodes.values().filter(is_fixed).cloned().collect()
    }

    /// Records the identity that `node` publishes. `earlier` is the process that used its id with
    /// another identity at the previous observation.
    fn observe_node(&mut self, node: &NodeStatus, running: &Config, earlier: Option<&Successor>) {
        let Some(claim) = published_identity(node) else { return };
        let id = claim.id;
        let is_name_taken =
            self.nodes.values().any(|known| known.name == claim.name && known.id != id);
        if is_name_taken && !self.members.contains(&id) {
            return;
        }
        let is_accepted = match self.nodes.get(&id) {
            // Gossip keeps the record of a dead node after the file has given its id to a new one.
            None => is_alive(node) || self.members.contains(&id) || lists(running, &claim),
            Some(known) if *known == claim || !is_alive(node) => false,
            Some(_) => {
                let earlier = earlier.filter(|earlier| earlier.incarnation == node.incarnation);
                let observations = earlier.map_or(0, |earlier| earlier.observations) + 1;
                let successor = Successor { incarnation: node.incarnation, observations };
                self.successors.insert(id, successor);
                observations >= OBSERVATIONS_FOR_TAKEOVER_MIN
            }
        };
        if is_accepted {
            self.nodes.insert(id, claim);
        }
    }

    /// Returns whether the name and id of `known` are still taken. A member keeps its name and id
    /// even while it is down. Any other node frees its name and id when it is removed.
    /// `is_vouched_for` says whether the node that has run longest has the nodes of `running` too.
    fn is_still_taken(
        &self,
        known: &NodeIdentity,
        running: &Config,
        is_vouched_for: bool,
        is_alive: bool,
    ) -> bool {
        if self.members.contains(&known.id) {
            return true;
        }
        let is_member =
            |name: &String| running.named(name).is_some_and(|node| self.members.contains(&node.id));
        let is_in_use = match running.machine_of(&known.name) {
            Some(machine) => machine.node_names().iter().any(is_member),
            None => is_alive || !stores_data(known.role),
        };
        let is_listed = if is_vouched_for {
            lists(running, known)
        } else {
            // This node may have started with a file that has the wrong name for this id.
            running.node(known.id).is_some()
        };
        is_in_use && is_listed
    }

    /// Returns whether the node that has run longest has the same nodes as `config`.
    fn does_oldest_node_run_with(&self, config: &Config) -> bool {
        self.listed_by_oldest == Some(format_listed(config))
    }
}

/// Returns the value of [`LISTED_GOSSIP_KEY`] for a node that runs with `config`.
pub(super) fn format_listed(config: &Config) -> String {
    format!("{:x}", config.identities_digest())
}

/// Returns the value of [`LIMITS_GOSSIP_KEY`].
pub(super) fn format_limits(limits: LogLimits) -> String {
    let LogLimits { idempotency_window, session_window, sessions_max } = limits;
    format!("{idempotency_window} {session_window} {sessions_max}")
}

/// Returns the limits that `node` publishes. Nodes of older releases publish none.
fn published_limits(node: &NodeStatus) -> Option<LogLimits> {
    let mut words = node.metadata.get(LIMITS_GOSSIP_KEY)?.split(' ');
    let mut next = || words.next()?.parse().ok();
    Some(LogLimits { idempotency_window: next()?, session_window: next()?, sessions_max: next()? })
}

/// Returns the identity that `node` publishes. Returns `None` for an acceptor that does not vote
/// and for a learner without an epoch, because an empty directory can start under any name.
fn published_identity(node: &NodeStatus) -> Option<NodeIdentity> {
    let role = node.member.role;
    let has_joined = match role {
        Role::Acceptor => node.metadata.get(VOTING_GOSSIP_KEY).is_some_and(|value| value == "true"),
        Role::Learner => node.epoch_members().is_some(),
        Role::Proposer | Role::Client => true,
    };
    let name = node.metadata.get(NAME_GOSSIP_KEY).filter(|_| has_joined)?.clone();
    Some(NodeIdentity { name, id: node.member.id, role })
}

fn lists(config: &Config, identity: &NodeIdentity) -> bool {
    config.node(identity.id).is_some_and(|node| NodeIdentity::from(node) == *identity)
}

fn is_alive(node: &NodeStatus) -> bool {
    node.state != State::Dead
}

/// Returns whether nodes of `role` have a data directory.
pub(super) const fn stores_data(role: Role) -> bool {
    matches!(role, Role::Acceptor | Role::Learner)
}
