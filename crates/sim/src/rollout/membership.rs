//! What the nodes do: they link, elect a leader, and change the members to follow the file.
//!
//! The conditions of a change are those of `paxosd_core::paxos::edits`.

use std::collections::BTreeSet;
use std::rc::Rc;

use paxosd_core::types::Role;

use super::file::{Defect, File, Node};
use super::pods::{Fault, Process};
use super::world::World;

/// The longest time that an election takes.
pub(super) const ELECTION_S_MAX: u64 = 4;

/// The state that the nodes have agreed on.
#[derive(Debug, Default)]
pub(super) struct Membership {
    /// The file that the log has recorded last. Its acceptors and learners are the members.
    pub(super) record: Rc<File>,
    /// The change that is under way. It outlasts its leader, and later edits do not cancel it.
    pub(super) change: Option<Change>,
    /// The members that stay although the file lacks them, because a command has overruled that
    /// edit.
    pub(super) kept: BTreeSet<Node>,
    pub(super) leader: Option<Node>,
    /// When the election that is under way ends.
    elected_at_s: Option<u64>,
}

/// A change of the members that has begun.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) next: Rc<File>,
    /// The earliest time at which the change ends.
    ends_at_s: u64,
}

impl Membership {
    /// Returns the present members, and the next members if a change is under way.
    pub(super) fn epochs(&self) -> impl Iterator<Item = &Rc<File>> {
        std::iter::once(&self.record).chain(self.change.as_ref().map(|change| &change.next))
    }

    /// Returns what the log records when it applies `file`.
    fn record_of(&self, file: &Rc<File>) -> Rc<File> {
        let mut record = Rc::clone(file);
        if !self.kept.is_empty() {
            Rc::make_mut(&mut record).nodes.extend(&self.kept);
        }
        record
    }
}

impl World {
    /// Returns whether the two nodes have a link. A running node has a link to itself.
    pub(super) fn are_linked(&self, one: Node, other: Node) -> bool {
        let (Some(first), Some(second)) = (self.process(one), self.process(other)) else {
            return false;
        };
        let can_link = |node: Node, process: &Process, peer: Node| {
            self.knows(process, peer)
                && self.now_s >= process.linked_at_s
                && process.defect != Some(Defect::Isolated)
                && !self.has_fault(node, Fault::Isolated)
                && !self.has_fault(node, Fault::Cut(peer))
        };
        let are_both_new = first.defect == Some(Defect::NoLinkToNewPods)
            && second.defect == Some(Defect::NoLinkToNewPods);
        one == other || !are_both_new && can_link(one, first, other) && can_link(other, second, one)
    }

    /// Returns whether `node` is ready, and has a link to the leader.
    pub(super) fn works(&self, node: Node) -> bool {
        let leader = self.membership.leader;
        self.is_ready(node) && leader.is_some_and(|leader| self.are_linked(leader, node))
    }

    /// Returns the proposers that have a pod.
    pub(super) fn proposers(&self) -> impl Iterator<Item = Node> {
        self.pods.keys().copied().filter(|node| node.role == Role::Proposer)
    }

    /// Returns whether `proposer` has links to a majority of the acceptors of `epoch`.
    pub(super) fn reaches_quorum(&self, proposer: Node, epoch: &File) -> bool {
        epoch.has_majority(Role::Acceptor, |acceptor| self.are_linked(proposer, acceptor))
    }

    /// Returns whether `proposer` reports a pending edit. It does not report an edit that only
    /// changes the proposers, once a majority of the recorded proposers has confirmed that edit.
    pub(super) fn shows_pending_edit(&self, proposer: Node) -> bool {
        let record = &self.membership.record;
        self.pending_edit(proposer).is_some_and(|file| {
            !self.membership.record_of(file).members().eq(record.members())
                || !record
                    .has_majority(Role::Proposer, |other| self.confirms(other, proposer, file))
        })
    }

    /// Returns the file with which `proposer` wants to replace the recorded file, if any.
    fn pending_edit(&self, proposer: Node) -> Option<&Rc<File>> {
        let process = self.process(proposer).filter(|process| !process.is_from_copy)?;
        let file = &process.compared_file;
        let is_applied = self.membership.record_of(file).has_same_record(&self.membership.record);
        (!is_applied && file.lists(proposer)).then_some(file)
    }

    pub(super) fn tick_membership(&mut self) {
        let Some(leader) = self.membership.leader else {
            self.elect();
            return;
        };
        if !self.reaches_quorum(leader, &self.membership.record) {
            self.membership.leader = None;
            self.note("the leader is lost", leader);
        } else if let Some(Change { next, ends_at_s }) = &self.membership.change {
            if *ends_at_s <= self.now_s && self.reaches_quorum(leader, next) {
                let next = Rc::clone(next);
                self.note("a change of the members ends", &next.nodes);
                self.membership.record = next;
                self.membership.change = None;
            }
        } else if let Some(next) = self.ready_edit(leader) {
            self.check_change(&next);
            self.note("a change of the members begins", &next.nodes);
            let ends_at_s = self.now_s + self.between(1, 8);
            self.membership.change = Some(Change { next, ends_at_s });
        } else if let Some(successor) = self.successor_of(leader) {
            self.membership.leader = Some(successor);
            self.note("another proposer takes over", successor);
        }
    }

    fn elect(&mut self) {
        let can_lead = |proposer: &Node| self.reaches_quorum(*proposer, &self.membership.record);
        let candidates: Vec<Node> = self.proposers().filter(can_lead).collect();
        let Some(winner) = self.pick(candidates) else {
            self.membership.elected_at_s = None;
            return;
        };
        let due_at_s = self.now_s + self.between(0, ELECTION_S_MAX - 1);
        if *self.membership.elected_at_s.get_or_insert(due_at_s) <= self.now_s {
            self.membership.elected_at_s = None;
            self.membership.leader = Some(winner);
            self.note("a leader is elected", winner);
        }
    }

    /// Returns the pending edit of `proposer`, if it waits for no node. All proposers that the
    /// edit lists must report it, and so must a majority of the recorded proposers.
    fn ready_edit(&self, proposer: Node) -> Option<Rc<File>> {
        let file = self.pending_edit(proposer)?;
        let record = &self.membership.record;
        let confirms = |other| self.confirms(other, proposer, file);
        let is_ready = file.with_role(Role::Proposer).all(confirms)
            && record.has_majority(Role::Proposer, confirms)
            && file.members().all(|node| record.lists(node) || self.are_linked(proposer, node));
        is_ready.then(|| self.membership.record_of(file))
    }

    /// Returns whether `proposer` hears from `other` that it has the nodes of `file`. Gossip
    /// passes that on, so the two need no link of their own.
    fn confirms(&self, other: Node, proposer: Node, file: &File) -> bool {
        let has_edit = |process: &Process| process.compared_file.has_same_record(file);
        let has_link = |node| self.pods.keys().any(|it| *it != node && self.are_linked(node, *it));
        self.process(other).is_some_and(has_edit)
            && (other == proposer || has_link(other) && has_link(proposer))
    }

    /// Returns a proposer that takes over from `leader`: its edit removes that leader and waits for
    /// nothing else, or it does not admit that leader.
    fn successor_of(&self, leader: Node) -> Option<Node> {
        self.proposers().find(|&proposer| {
            let takes_over = self.ready_edit(proposer).is_some_and(|file| !file.lists(leader))
                || self.process(proposer).is_some_and(|process| !self.knows(process, leader));
            takes_over && self.reaches_quorum(proposer, &self.membership.record)
        })
    }

    /// Returns whether `process` admits `peer`, which its file or the log must list.
    fn knows(&self, process: &Process, peer: Node) -> bool {
        process.file.lists(peer) || self.membership.epochs().any(|epoch| epoch.lists(peer))
    }
}
