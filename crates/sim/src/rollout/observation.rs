//! What an operator sees when it asks Kubernetes and the nodes.

use paxosd_core::rollout::{
    Deployment, FileState, Leader, Members, Names, NodeReport, Observed, PodState,
};
use paxosd_core::types::Role;

use super::file::{File, Node};
use super::pods::{Fault, Process};
use super::world::World;

impl World {
    /// Returns what an operator that wants `file` observes. No pod is marked as outdated.
    pub(super) fn observe(&self, file: &File) -> Observed {
        let deployments = self.deployments.iter().map(|(&node, deployment)| {
            let pod = if deployment.is_scaled_down {
                PodState::ScaledDown
            } else if self.is_ready(node) {
                PodState::Ready
            } else if self.process(node).is_some() {
                PodState::Unready
            } else {
                PodState::Down
            };
            let report = self.responding(node).map(|process| self.report(node, process, file));
            let is_managed = !deployment.is_hand_made;
            (node.name(), Deployment { pod, is_outdated: false, is_managed, report })
        });
        Observed {
            is_file_written: **self.file() == *file,
            file_version: self.versions.len().to_string(),
            deployments: deployments.collect(),
            deleted_claims: names(self.deleted_claims.iter().copied()),
            leader: self.responding_leader().and_then(|leader| self.leader_report(leader, file)),
        }
    }

    /// Returns the process of `node`, if an operator can ask it.
    pub(super) fn responding(&self, node: Node) -> Option<&Process> {
        let responds = self.deployments.contains_key(&node) && !self.has_fault(node, Fault::Silent);
        self.process(node).filter(|_| responds)
    }

    pub(super) fn responding_leader(&self) -> Option<Node> {
        self.membership.leader.filter(|leader| self.responding(*leader).is_some())
    }

    /// Returns whether `node` should have a link to `peer`, and has none.
    pub(super) fn lacks_link(&self, node: Node, peer: Node) -> bool {
        (node.role == Role::Proposer || peer.role == Role::Proposer) && !self.are_linked(node, peer)
    }

    fn report(&self, node: Node, process: &Process, file: &File) -> NodeReport {
        let state = if *process.file != *file || !file.lists(node) {
            FileState::Other
        } else if process.first_file.setting == file.setting {
            FileState::InForce
        } else {
            FileState::NeedsRestart
        };
        let unlinked = process.file.nodes.iter().filter(|peer| self.lacks_link(node, **peer));
        NodeReport { file: state, unlinked: names(unlinked.copied()) }
    }

    fn leader_report(&self, leader: Node, file: &File) -> Option<Leader> {
        let process = self.process(leader)?;
        let record = &self.membership.record;
        let is_reached = |node: &Node| self.are_linked(leader, *node);
        let quorum = record.with_role(Role::Acceptor).count() / 2 + 1;
        let votes = record.with_role(Role::Acceptor).filter(is_reached).count();
        let is_named = |node: &Node| process.file.lists(*node) || process.first_file.lists(*node);
        let shows_edit = |node| self.responding(node).is_some() && self.shows_pending_edit(node);
        let is_settled =
            self.membership.change.is_none() && !file.with_role(Role::Proposer).any(shows_edit);
        Some(Leader {
            name: leader.name(),
            unreached: names(self.deployments.keys().copied().filter(|node| !is_reached(node))),
            spare_votes: votes.saturating_sub(quorum),
            members: is_settled.then(|| Members {
                names: names(record.members().filter(is_named)),
                has_unnamed: !record.members().all(|node| is_named(&node)),
            }),
        })
    }
}

pub(super) fn names(nodes: impl Iterator<Item = Node>) -> Names {
    nodes.map(Node::name).collect()
}
