//! Decides which nodes belong to a *closed* cluster: one whose file must list all its machines.
//!
//! A machine that leaves the file stays while its acceptor votes or its learner counts, because the
//! change of the members may need it. Then it is out. Acceptors and learners have the epoch on
//! disk, and publish its members, so that the other nodes know them too.

use std::collections::BTreeSet;

use super::table::{Entry, NodeTable};
use super::{Effect, Gossip, Member, State};
use crate::types::{Bug, Epoch, NodeId, planted};

/// The key under which a node publishes the number and the members of its epoch.
const MEMBERS_KEY: &str = "members";

/// The nodes that may take part in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Admitted {
    /// Absent if all may.
    nodes: Option<BTreeSet<NodeId>>,
    has_only_listed: bool,
}

impl Admitted {
    /// Whether `node` may take part.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        self.nodes.as_ref().is_none_or(|nodes| nodes.contains(&node))
    }

    /// Whether the file lists all that may.
    #[must_use]
    pub const fn has_only_listed(&self) -> bool {
        self.has_only_listed
    }
}

/// The ids of the members, one bit for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MemberIds(u128);

impl MemberIds {
    const fn contains(self, node: NodeId) -> bool {
        self.0 >> node.get() & 1 == 1
    }

    fn iter(self) -> impl Iterator<Item = NodeId> {
        let all = (1..=NodeId::MAX).filter_map(|id| NodeId::new(id.into()).ok());
        all.filter(move |node| self.contains(*node))
    }

    /// Whether `node` is a member, or shares its machine with an unlisted one.
    pub(super) fn admit(self, table: &NodeTable, node: &Member) -> bool {
        let is_beside = |it: &Entry| {
            !it.configured
                && self.contains(it.member.id)
                && it.member.address.host == node.address.host
        };
        table.get(node.id).is_some_and(|it| it.configured)
            || (self.contains(node.id) || table.entries().any(is_beside))
                && !planted(Bug::ShutOutMember)
    }
}

impl Gossip {
    /// Sets whether the cluster is closed. Otherwise any node may join it.
    pub fn set_closed(&mut self, is_closed: bool) {
        self.is_closed = is_closed;
    }

    /// This acceptor or learner is in `epoch`.
    ///
    /// # Panics
    /// When the node has published so many other keys that there is no room, which is a bug.
    pub fn set_epoch(&mut self, epoch: &Epoch) {
        let acceptors = epoch.acceptors.keys().map(|it| it.node());
        let members = acceptors.chain(epoch.learners.iter().map(|it| it.node()));
        let bits = members.fold(0_u128, |bits, node| bits | 1 << node.get());
        let text = format!("{} {bits:x}", epoch.number());
        self.publish(MEMBERS_KEY, &text).expect("a node publishes few keys");
    }

    /// The nodes that may take part now.
    #[must_use]
    pub fn admitted(&self) -> Admitted {
        let Some(members) = self.member_ids() else { return Admitted::default() };
        let known = self.table.entries().filter(|it| members.admit(&self.table, &it.member));
        let nodes: BTreeSet<NodeId> = known.map(|it| it.member.id).chain(members.iter()).collect();
        let is_listed = |node: &NodeId| self.table.get(*node).is_some_and(|it| it.configured);
        Admitted { has_only_listed: nodes.iter().all(is_listed), nodes: Some(nodes) }
    }

    /// The members of the newest epoch that a listed node publishes. A dead one does not count: the
    /// others may still need the old members to find out that its epoch has begun.
    ///
    /// `None` if all nodes may take part. That includes a cluster in which no listed node knows an
    /// epoch, because it may live on unlisted machines.
    pub(super) fn member_ids(&self) -> Option<MemberIds> {
        if !self.is_closed || planted(Bug::AdmitRemoved) {
            return None;
        }
        let published = |entry: &Entry| {
            let (number, bits) = entry.metadata.get(MEMBERS_KEY)?.value.split_once(' ')?;
            Some((number.parse::<u64>().ok()?, MemberIds(u128::from_str_radix(bits, 16).ok()?)))
        };
        let listed = self.table.entries().filter(|it| it.configured && it.state != State::Dead);
        listed.filter_map(published).max().map(|(_, members)| members)
    }

    /// Forgets the nodes that are out.
    pub(super) fn forget_outsiders(&mut self, out: &mut Vec<Effect>) {
        if self.table.entries().all(|entry| entry.configured) {
            return;
        }
        let Some(members) = self.member_ids() else { return };
        let events = self.table.forget(|table, entry| !members.admit(table, &entry.member));
        self.report(events, out);
    }
}
