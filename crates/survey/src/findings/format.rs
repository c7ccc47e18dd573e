//! Nodes that keep the cluster from using a newer format version.

use paxosd_core::types::{FormatVersion, Role};

use super::{ClusterView, Kind, finding};
use crate::ask::QueriedNode;
use crate::cluster::Finding;

impl ClusterView<'_> {
    /// Names the nodes that hold the format version back, although another node allows a newer
    /// one. Nothing is reported if all nodes hold it back, because that is how an operator keeps
    /// the way back open. Nodes with an older binary have a finding of their own.
    pub(super) fn format_held_finding(&self) -> Option<Finding> {
        let states = || self.nodes.iter().filter_map(QueriedNode::state);
        let in_force = states().filter_map(|state| state.format_version).max()?;
        states().filter_map(|state| state.format_version_allowed).find(|max| *max > in_force)?;
        let forbids = |node: &&QueriedNode| {
            let allowed = node.state().and_then(|state| state.format_version_allowed);
            allowed.is_some_and(|allowed| allowed <= in_force)
        };
        let mut nodes: Vec<&QueriedNode> = self.nodes.iter().filter(forbids).collect();
        let (reason, advice) = if nodes.is_empty() {
            nodes = self.nodes_awaited_for_format(in_force)?;
            let (subject, does) = self.subject_and_verb(&nodes, "does", "do");
            let advice = "The format rises only when every node allows it, so all must run.";
            (format!("{subject} {does} not answer"), advice)
        } else {
            let (subject, allows) = self.subject_and_verb(&nodes, "allows", "allow");
            let advice = "To keep the way back to an older version open, give all nodes the same \
                          `cluster.format_max`. Otherwise remove that setting, or the variable \
                          PAXOSD__CLUSTER__FORMAT_MAX.";
            (format!("{subject} {allows} no newer one"), advice)
        };
        let text = format!("The format stays at version {in_force}, because {reason}.");
        Some(finding(Kind::FormatHeld, &nodes, text, advice).with_value(in_force.into()))
    }

    /// Returns the unresponsive nodes for which the leader waits before it raises the format
    /// version `in_force`. Returns `None` if there are none, or if the cluster is only forming.
    fn nodes_awaited_for_format(&self, in_force: u32) -> Option<Vec<&QueriedNode>> {
        let is_awaited = |node: &&QueriedNode| {
            node.is_unreachable() && (node.target.role != Role::Acceptor || node.target.votes)
        };
        let nodes: Vec<&QueriedNode> = self.nodes.iter().filter(is_awaited).collect();
        (in_force > FormatVersion::FIRST.get() && !nodes.is_empty()).then_some(nodes)
    }
}
