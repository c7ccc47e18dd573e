//! The proposer's view of the cluster: which nodes exist, which are connected, and which vote.
//!
//! The peers come from the configuration and from gossip, and only say whom to send messages to.
//! Quorums are always counted among the acceptors of the epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::paxos::epochs::EpochAnnouncer;
use crate::paxos::message::Outbound;
use crate::paxos::proposer::{Peers, ProposerConfig};
use crate::types::planted::{Bug, planted};
use crate::types::{
    AcceptorId, Epoch, EpochId, FormatVersion, Instant, LearnerId, Membership, NodeId, ProposerId,
    Quorum, Relation, Role, Slot, Tally,
};

/// The other nodes, the links to them, and the current epoch.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    /// The other nodes and their roles, according to the configuration and gossip.
    peers: Peers,
    /// The nodes to which a link is up.
    connected: BTreeSet<NodeId>,
    /// The highest format version that each connected node can read.
    readable_formats: BTreeMap<NodeId, FormatVersion>,
    /// The current epoch. `None` until the proposer has found or formed one.
    membership: Option<Membership>,
    /// Limits how often this proposer replies to a node that is in another epoch.
    epoch_announcer: EpochAnnouncer,
}

impl Cluster {
    pub(crate) const fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(crate) fn set_peers(&mut self, peers: Peers) {
        self.peers = peers;
    }

    pub(crate) fn on_link_up(&mut self, node: NodeId) {
        self.connected.insert(node);
    }

    pub(super) fn on_link_down(&mut self, node: NodeId) {
        self.connected.remove(&node);
        // The node may reconnect with another version of paxosd, which reads other formats.
        self.readable_formats.remove(&node);
    }

    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        self.connected.contains(&node)
    }

    /// Returns the current epoch, or `None` if the proposer has not found or formed one yet.
    pub(crate) const fn known_membership(&self) -> Option<&Membership> {
        self.membership.as_ref()
    }

    /// Returns the current epoch.
    ///
    /// # Panics
    /// If no epoch is known, which can only be so in the phases `Forming` and `Left`. The same
    /// holds for the other methods that need the epoch, unless they say otherwise.
    pub(crate) const fn membership(&self) -> &Membership {
        self.membership.as_ref().expect("a proposer without an epoch takes no part in elections")
    }

    pub(crate) fn epoch(&self) -> &Epoch {
        self.membership().epoch()
    }

    pub(crate) fn quorum(&self) -> &Quorum {
        self.membership().quorum()
    }

    /// Returns the acceptors of the current epoch.
    pub(crate) fn acceptors(&self) -> &BTreeSet<AcceptorId> {
        self.quorum().acceptors()
    }

    /// Returns the acceptors of the current epoch to which a link is up.
    pub(crate) fn connected_acceptors(&self) -> impl Iterator<Item = AcceptorId> {
        self.acceptors().iter().copied().filter(|acceptor| self.is_connected(acceptor.node()))
    }

    pub(super) fn set_membership(&mut self, membership: Membership) {
        self.membership = Some(membership);
    }

    /// Returns the membership of `epoch`, if it is a valid later epoch of this cluster.
    pub(crate) fn membership_if_later_epoch(&self, epoch: Epoch) -> Option<Membership> {
        if !self.known_membership()?.precedes(&epoch) {
            return None;
        }
        Membership::new(epoch).ok()
    }

    /// Returns whether a message that names `epoch` comes from the current epoch.
    pub(crate) fn is_current_epoch(&self, epoch: Option<EpochId>) -> bool {
        self.known_membership().is_some_and(|ours| ours.relation(epoch) == Relation::Same)
    }

    /// Returns whether `epoch` is some epoch of this cluster.
    pub(crate) fn is_own_cluster(&self, epoch: &EpochId) -> bool {
        self.known_membership().is_some_and(|ours| ours.id().shares_cluster(epoch))
    }

    /// Returns the reply to a node whose message named another `epoch`: the current epoch if the
    /// node is behind, or a request for its epoch if it is ahead. Each node gets at most one reply
    /// in each `interval`.
    pub(crate) fn reply_to_other_epoch(
        &mut self,
        now: Instant,
        interval: Duration,
        role: Role,
        node: NodeId,
        epoch: Option<EpochId>,
    ) -> Option<Outbound> {
        let membership = self.membership.as_ref()?;
        self.epoch_announcer.react_to_other_epoch(
            now,
            interval,
            membership,
            membership.relation(epoch),
            (role, node),
        )
    }

    /// Returns the first slot that the current epoch can decide: the slot after the command that
    /// ended the previous epoch.
    pub(crate) fn first_slot_of_epoch(&self) -> Slot {
        if planted(Bug::PrepareBelowSeal) {
            return Slot::FIRST;
        }
        self.epoch().seal().next()
    }

    /// Returns whether the acceptors in `tally` are a phase-1 quorum.
    pub(crate) fn is_phase1_quorum(&self, tally: &Tally) -> bool {
        if planted(Bug::TrustReachable) {
            let is_connected = |acceptor: &AcceptorId| self.is_connected(acceptor.node());
            let reachable = self.acceptors().iter().copied().filter(is_connected).collect();
            return Quorum::majority(reachable).is_ok_and(|quorum| quorum.is_phase1(tally));
        }
        self.quorum().is_phase1(tally)
    }

    /// Returns whether `node` runs on a machine whose acceptor votes. Only such a node may lead. If
    /// the epoch does not list its machines, this is true of every node.
    pub(crate) fn is_on_voting_machine(&self, node: NodeId) -> bool {
        let epoch = self.known_membership().map(Membership::epoch);
        let Some(epoch @ Epoch { machines: Some(table), .. }) = epoch else { return true };
        table.of_node(node).is_some_and(|entry| entry.machine.votes_in(epoch))
            || planted(Bug::LeadWithoutVote)
    }

    /// Returns whether leadership can be handed over to `proposer`.
    pub(crate) fn can_take_over_leadership(&self, proposer: ProposerId) -> bool {
        self.is_connected(proposer.node()) && self.is_on_voting_machine(proposer.node())
    }

    /// Returns the connected proposers with a lower id than `me`. They start an election first.
    pub(crate) fn connected_proposers_with_lower_id(
        &self,
        me: ProposerId,
    ) -> impl Iterator<Item = NodeId> {
        let lower = self.peers.proposers.range(..me).map(|it| it.node());
        lower.filter(|&node| self.is_connected(node))
    }

    /// Returns the learner that counts the votes, so that acceptors need not send their votes to
    /// every learner. The leader sends the chosen values to the other learners.
    ///
    /// Callers wait for this learner, so a learner near the leader is preferred. The next choice is
    /// a learner that the epoch names, because one that joined later may be far away. Returns
    /// `None` if the leader cannot reach every learner. Then each learner counts the votes itself.
    ///
    /// # Panics
    /// If no epoch is known.
    pub(crate) fn vote_counting_learner(&self) -> Option<LearnerId> {
        let Peers { learners, near, .. } = &self.peers;
        let nearby = learners.iter().find(|learner| near.contains(&learner.node()));
        let of_epoch = learners.intersection(&self.epoch().learners).next();
        let preferred = nearby.or(of_epoch).or(learners.first()).copied();
        preferred.filter(|_| learners.iter().all(|learner| self.is_connected(learner.node())))
    }

    /// Returns the members of the epoch and all other known nodes of any role, without `me`.
    pub(crate) fn nodes_except(&self, me: NodeId) -> BTreeSet<NodeId> {
        let Peers { acceptors, proposers, learners, gateways, .. } = &self.peers;
        let acceptors = acceptors.union(self.acceptors()).map(|id| id.node());
        let learners = learners.union(&self.epoch().learners).map(|id| id.node());
        let proposers = proposers.iter().map(|id| id.node());
        let all = acceptors.chain(learners).chain(proposers).chain(gateways.iter().copied());
        all.filter(|node| *node != me).collect()
    }

    /// Records the highest format version that the binary of `node` can read.
    pub(crate) fn set_readable_format(&mut self, node: NodeId, format: FormatVersion) {
        self.readable_formats.insert(node, format);
    }

    /// Returns the highest format version that `node` can read, or `None` without a link to it.
    pub(crate) fn readable_format(&self, node: NodeId) -> Option<FormatVersion> {
        self.readable_formats.get(&node).copied()
    }

    /// Returns the highest format version that the other acceptors, proposers and learners can all
    /// read, and that the settings allow. Returns `None` without an epoch, or without any other
    /// node.
    ///
    /// A disconnected node is assumed to read `if_disconnected`. Nodes on non-voting machines are
    /// ignored, except for the learners that the epoch names.
    pub(crate) fn highest_common_format(
        &self,
        config: &ProposerConfig,
        if_disconnected: FormatVersion,
    ) -> Option<FormatVersion> {
        let epoch = self.known_membership()?.epoch();
        let acceptors = epoch.acceptors.keys().map(|id| id.node());
        let learners = epoch.learners.union(&self.peers.learners).map(|id| id.node());
        let learners = learners.filter(|_| !planted(Bug::RaiseFormatTooEarly));
        let proposers = self.peers.proposers.iter().map(|id| id.node());
        let lowest = acceptors
            .chain(learners)
            .chain(proposers)
            .filter(|&node| node != config.me.node())
            .filter(|&node| {
                self.is_on_voting_machine(node) || epoch.learners.contains(&LearnerId(node))
            })
            .map(|node| self.readable_format(node).unwrap_or(if_disconnected))
            .min()?;
        Some(lowest.min(config.settings.format_max))
    }
}
