//! Carries out the calls that change the table of machines, and promotes new machines.
//!
//! A call goes round one loop: a quorum confirms the leader, the call is applied to the table, and
//! a seal makes the result the next epoch. It ends when there is nothing left to change. So every
//! response, a refusal too, comes from an epoch that a quorum of its own acceptors has joined. The
//! caller may then wipe a removed machine at once.

use std::task::Poll;

use super::{ChangeMembers, Members, Phase, Proposer};
use crate::paxos::machines::{CallRefusal, Draft, MemberCall};
use crate::types::machines::{Machine, SealedTable, Table};
use crate::types::{
    Ballot, Batch, Bug, Epoch, FormatVersion, Instant, Membership, NodeId, ProposerId, Slot,
    planted,
};

/// A call on its way.
#[doc(hidden)]
#[derive(Debug, Clone)]
#[doc(alias = "pending change")]
pub struct Calling {
    call: MemberCall,
    deadline: Instant,
    /// Whether a leader may have proposed its seal. A retry at the next leader must pass this on.
    pub has_begun: bool,
    /// The [first table](crate::paxos::machines::first_table), for an epoch that has none.
    pub first: Option<Table>,
    /// A fingerprint of the nodes' key, if somebody outside the cluster has it after this call.
    pub exposed_key: Option<u32>,
    /// How far it is with the leader of this ballot.
    step: Option<(Ballot, Step)>,
}

#[derive(Debug, Clone)]
enum Step {
    /// A quorum must vote in this slot, or in a later one.
    Confirm(Slot),
    /// The leader is on its way to a seal with this table.
    Seal(SealedTable),
}

impl Calling {
    /// A call that ends at `deadline`.
    #[must_use]
    pub const fn new(call: MemberCall, deadline: Instant) -> Self {
        Self { call, deadline, has_begun: false, first: None, exposed_key: None, step: None }
    }
}

impl Proposer {
    /// Takes the next step of a call. Repeat this, with [`Proposer::flush`], until it is ready.
    #[doc(hidden)]
    pub fn poll_call(
        &mut self,
        now: Instant,
        calling: &mut Calling,
    ) -> Poll<Result<Epoch, CallRefusal>> {
        match self.step_call(now, calling) {
            // Gossip may not have brought the reports of the files yet.
            Ok(None) | Err(CallRefusal::FilesDiffer) if now < calling.deadline => Poll::Pending,
            ended => Poll::Ready(ended.and_then(|epoch| epoch.ok_or(CallRefusal::Timeout))),
        }
    }

    fn step_call(
        &mut self,
        now: Instant,
        calling: &mut Calling,
    ) -> Result<Option<Epoch>, CallRefusal> {
        if let (Some((_, Step::Seal(table))), Some(epoch)) = (&calling.step, self.formed())
            && planted(Bug::AnswerRemoveAtSeal)
            && epoch.machines.as_ref() == Some(table)
        {
            return Ok(Some(epoch.clone()));
        }
        let leading = match &mut self.phase {
            Phase::Leading(leading) if !leading.is_draining() && !leading.is_closed() => leading,
            Phase::Leading(_) | Phase::Preparing(_) => return Ok(None),
            Phase::Forming(_) | Phase::Following { .. } | Phase::Asking { .. } | Phase::Left => {
                return Err(CallRefusal::NotLeader);
            }
        };
        let (ballot, changing) =
            (leading.ballot, leading.change.as_ref().and_then(|it| it.table()));
        match calling.step.as_ref().filter(|(its, _)| *its == ballot).map(|(_, step)| step) {
            Some(Step::Seal(table)) if changing == Some(table) => {}
            Some(Step::Seal(_)) if matches!(calling.call, MemberCall::Promote(_)) => {
                return Err(CallRefusal::Behind);
            }
            Some(Step::Seal(_)) | None => {
                calling.step = Some((ballot, Step::Confirm(leading.propose_alone(Batch::noop()))));
            }
            Some(Step::Confirm(slot))
                if leading.confirmed < *slot && !planted(Bug::JoinFromOldTable) => {}
            Some(Step::Confirm(_)) => return self.decide_call(now, ballot, calling),
        }
        Ok(None)
    }

    /// Returns the epoch if it has what the call asks for. Otherwise tries to begin the change.
    fn decide_call(
        &mut self,
        now: Instant,
        ballot: Ballot,
        calling: &mut Calling,
    ) -> Result<Option<Epoch>, CallRefusal> {
        let Some(epoch) = self.formed() else { return Ok(None) };
        if self.formats.in_force() < Some(FormatVersion::MACHINES) {
            let may_come =
                epoch.machines.is_some() || self.reads_soon(now, FormatVersion::MACHINES);
            return if may_come { Ok(None) } else { Err(CallRefusal::Format) };
        }
        let first = calling.first.as_ref().filter(|it| Members::of(epoch).are_in(it));
        let present =
            Draft::of(epoch, epoch.machines.as_deref().or(first).ok_or(CallRefusal::FilesDiffer)?);
        let mut next = present.clone();
        next.apply(&calling.call, calling.has_begun)?;
        if next == present {
            return Ok(Some(epoch.clone()));
        }
        // Only format 10 has made a table with an old address.
        if present.table.entries.iter().all(|it| it.former.is_none()) {
            next.limit_to(self.formats.in_force());
        }
        // An edit that waits for new machines goes on in the first table.
        if let Some(record) = self.file().and_then(|it| it.record) {
            for entry in next.table.entries.iter_mut().filter(|it| !it.id.is_from_call()) {
                let acceptor = entry.machine.acceptor();
                entry.is_automatic = !next.members.acceptors.contains(&acceptor)
                    && record.listing.role_of(acceptor.node()).is_none();
            }
        }
        next.table.exposed_key = calling.exposed_key.or(next.table.exposed_key);
        if next.promoted.as_ref().is_some_and(|it| !self.is_ready(it)) {
            return Err(CallRefusal::Behind);
        }
        let is_there = |node| self.up.contains(&node);
        let there = next.members.acceptors.iter().filter(|it| is_there(it.node())).count();
        if 2 * there <= next.members.acceptors.len() {
            return Err(CallRefusal::NoQuorum);
        }
        if next.table.of_node(self.config.me.node()).is_none() {
            let mut staying = next.table.entries.iter().map(|it| it.machine.proposer());
            if let Some(successor) = staying.find(|it| self.can_succeed(*it)) {
                // If the leader is busy, the next poll tries again.
                self.hand_over(now, successor).ok();
                return Ok(None);
            }
        }
        if let Some(table) = self.begin_draft(now, next, Some(calling.deadline)) {
            (calling.has_begun, calling.step) = (true, Some((ballot, Step::Seal(table))));
        }
        Ok(None)
    }

    /// Begins to promote a machine that needs no call for that, unless a change is under way.
    pub(super) fn promote(&mut self, now: Instant) {
        let epoch = self.membership.as_ref().map(Membership::epoch);
        let (Phase::Leading(leading), Some(epoch)) = (&self.phase, epoch) else { return };
        let Some(table) = epoch.machines.as_ref().filter(|_| leading.change.is_none()) else {
            return;
        };
        let due = table.entries.iter().filter(|it| it.is_automatic && self.is_ready(&it.machine));
        let due: Vec<_> = due.map(|it| it.id).collect();
        let Some(id) = self.changes.next_to_promote(&due) else { return };
        let mut next = Draft::of(epoch, table);
        if next.promote(*id).is_ok() {
            self.begin_draft(now, next, None);
        }
    }

    /// Returns the next table, unless the leader is busy.
    fn begin_draft(
        &mut self,
        now: Instant,
        next: Draft,
        deadline: Option<Instant>,
    ) -> Option<SealedTable> {
        let (epoch, table) = (self.epoch()?.number, SealedTable::from(next.table));
        let request = ChangeMembers { epoch, members: next.members, renewed: [].into() };
        let change = self.begin_change(now, request).ok()?;
        change.set_table(table.clone(), next.promoted.map(|it| it.learner()), deadline);
        Some(table)
    }

    /// Whether `machine` has links, and reads the format in force.
    fn is_ready(&self, machine: &Machine) -> bool {
        let needed = self.formats.in_force().max(Some(FormatVersion::MACHINES));
        let nodes = [machine.acceptor().node(), machine.learner().node()];
        nodes.iter().all(|node| self.formats.readable_by(*node) >= needed)
    }

    /// Whether `node` may lead, and may hold the format back. With a table, its machine must vote.
    pub(super) fn counts(&self, node: NodeId) -> bool {
        let Some(epoch @ Epoch { machines: Some(table), .. }) = self.formed() else { return true };
        table.of_node(node).is_some_and(|it| it.machine.votes_in(epoch))
            || planted(Bug::LeadWithoutVote)
    }

    pub(super) fn can_succeed(&self, other: ProposerId) -> bool {
        self.up.contains(&other.node()) && self.counts(other.node())
    }
}
