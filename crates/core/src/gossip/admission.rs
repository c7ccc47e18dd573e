//! Decides which nodes belong to a *closed* cluster: one whose configuration file must list all its
//! machines (ADR 0051).
//!
//! A removed machine that keeps running must not be able to rejoin by gossip. But it cannot be shut
//! out as soon as it leaves the file, because the membership change may still need its vote. So a
//! machine stays admitted while its acceptor or learner is a member of the epoch. Only acceptors
//! and learners have the epoch on disk, so they publish its members by gossip for the other nodes.

use std::collections::BTreeSet;

use super::table::{Entry, NodeTable};
use super::{Effect, Gossip, Member, NodeStatus, State};
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, NodeId};

/// The metadata key under which a node publishes the number and the members of its epoch.
const EPOCH_MEMBERS_METADATA_KEY: &str = "members";

/// The nodes that may take part in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Admitted {
    /// The admitted nodes. `None` if every node is admitted.
    nodes: Option<BTreeSet<NodeId>>,
    /// Whether the configuration file lists every admitted node.
    are_all_in_configuration: bool,
}

impl Admitted {
    /// Whether `node` may take part.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        self.nodes.as_ref().is_none_or(|nodes| nodes.contains(&node))
    }

    /// Whether the configuration file lists every admitted node.
    #[must_use]
    pub const fn has_only_listed(&self) -> bool {
        self.are_all_in_configuration
    }
}

/// The ids of an epoch's acceptors and learners, with one bit for each id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EpochMemberIds(u128);

/// The epoch that a node has published by gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedEpoch {
    /// The number of the epoch.
    pub number: u64,
    /// The acceptors and learners of the epoch.
    pub members: BTreeSet<NodeId>,
}

impl NodeStatus {
    /// Returns the epoch that this node has published. Only acceptors and learners publish one.
    #[must_use]
    pub fn epoch_members(&self) -> Option<PublishedEpoch> {
        let (number, ids) = EpochMemberIds::parse(self.metadata.get(EPOCH_MEMBERS_METADATA_KEY)?)?;
        Some(PublishedEpoch { number, members: ids.iter().collect() })
    }
}

impl EpochMemberIds {
    /// Parses the value that [`Gossip::set_epoch`] publishes into the epoch's number and members.
    fn parse(text: &str) -> Option<(u64, Self)> {
        let (number, bits) = text.split_once(' ')?;
        Some((number.parse().ok()?, Self(u128::from_str_radix(bits, 16).ok()?)))
    }

    const fn contains(self, node: NodeId) -> bool {
        self.0 >> node.get() & 1 == 1
    }

    fn iter(self) -> impl Iterator<Item = NodeId> {
        let all = (1..=NodeId::MAX).filter_map(|id| NodeId::new(id.into()).ok());
        all.filter(move |node| self.contains(*node))
    }

    /// Returns whether `node` may take part in gossip. That is the case if:
    ///
    /// - the configuration file lists it,
    /// - it is a voting member of the epoch, or
    /// - it shares its machine with a voting member that the file does not list.
    pub(super) fn admits(self, table: &NodeTable, node: &Member) -> bool {
        let is_unlisted_member_on_host = |entry: &Entry| {
            !entry.is_configured
                && self.contains(entry.member.id)
                && entry.member.address.host == node.address.host
        };
        table.get(node.id).is_some_and(|entry| entry.is_configured)
            || (self.contains(node.id) || table.entries().any(is_unlisted_member_on_host))
                && !planted(Bug::ShutOutMember)
    }
}

impl Gossip {
    /// Sets whether gossip rejects unknown nodes. A closed cluster admits only the nodes in the
    /// configuration file, and the machines of the epoch's members. Any node may join an open
    /// cluster.
    pub fn set_closed(&mut self, is_closed: bool) {
        self.admits_only_listed_nodes = is_closed;
    }

    /// Publishes the members of `epoch` by gossip, for the nodes that store no epoch. An acceptor
    /// or a learner calls this with its current epoch.
    ///
    /// # Panics
    /// When the node has already published the maximum number of other keys, which is a bug.
    pub fn set_epoch(&mut self, epoch: &Epoch) {
        let acceptors = epoch.acceptors.keys().map(|it| it.node());
        let members = acceptors.chain(epoch.learners.iter().map(|it| it.node()));
        let bits = members.fold(0_u128, |bits, node| bits | 1 << node.get());
        let text = format!("{} {bits:x}", epoch.number());
        self.publish(EPOCH_MEMBERS_METADATA_KEY, &text).expect("a node publishes few keys");
    }

    /// Returns the nodes that may currently take part in the cluster.
    #[must_use]
    pub fn admitted(&self) -> Admitted {
        let Some(members) = self.newest_epoch_members() else { return Admitted::default() };
        let known = self.table.entries().filter(|entry| members.admits(&self.table, &entry.member));
        let nodes: BTreeSet<NodeId> =
            known.map(|entry| entry.member.id).chain(members.iter()).collect();
        let is_listed =
            |node: &NodeId| self.table.get(*node).is_some_and(|entry| entry.is_configured);
        Admitted { are_all_in_configuration: nodes.iter().all(is_listed), nodes: Some(nodes) }
    }

    /// Returns the members of the newest epoch that is known from gossip. Only live nodes that the
    /// configuration file lists count as sources. If only a dead node knows a newer epoch, the live
    /// nodes may still need the old members in order to learn of it.
    ///
    /// Returns `None` if every node is admitted. That is also the case if no listed node knows an
    /// epoch, because the cluster may be running on machines that the file does not list.
    pub(super) fn newest_epoch_members(&self) -> Option<EpochMemberIds> {
        if !self.admits_only_listed_nodes || planted(Bug::AdmitRemoved) {
            return None;
        }
        let published = |entry: &Entry| {
            EpochMemberIds::parse(&entry.metadata.get(EPOCH_MEMBERS_METADATA_KEY)?.value)
        };
        let listed =
            self.table.entries().filter(|entry| entry.is_configured && entry.state != State::Dead);
        listed.filter_map(published).max().map(|(_, members)| members)
    }

    /// Removes the nodes that are no longer admitted to the cluster from gossip's table of known
    /// nodes.
    pub(super) fn forget_unadmitted_nodes(&mut self, out: &mut Vec<Effect>) {
        if self.table.entries().all(|entry| entry.is_configured) {
            return;
        }
        let Some(members) = self.newest_epoch_members() else { return };
        let events =
            self.table.forget_unconfigured_if(|table, entry| !members.admits(table, &entry.member));
        self.emit_events(events, out);
    }
}
