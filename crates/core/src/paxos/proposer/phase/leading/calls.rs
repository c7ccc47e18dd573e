//! Carries out the administrator's requests (member calls) that change the table of machines, and
//! promotes new machines to voting members.
//!
//! A caller acts on the response at once, for example by wiping a removed machine. So the response
//! must not come from a replaced leader with an old table, nor from an epoch that still needs the
//! removed machine. A call therefore runs in a loop: a quorum confirms the leader, the call is
//! applied to the table, and the leader begins the next epoch with the result. The loop ends when
//! there is nothing left to change. So every response, a refusal too, comes from an epoch that a
//! quorum of its own acceptors has joined.

use std::collections::BTreeSet;
use std::task::Poll;

use super::Leading;
use crate::paxos::machines::{CallRefusal, MemberCall, MembershipDraft};
use crate::paxos::proposer::shared::{FormatSupport, Shared};
use crate::paxos::proposer::{ChangeMembers, Members};
use crate::types::machines::{Machine, SealedTable, Table};
use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, Batch, Epoch, FormatVersion, Instant, Slot};

/// The state of a running request to change the table of machines. The caller keeps this value, and
/// passes it to `Proposer::poll_call` until the request has a result.
#[derive(Debug, Clone)]
#[doc(alias = "pending change")]
pub struct Calling {
    /// The administrator's request, such as adding or removing a machine.
    call: MemberCall,
    /// When the request times out.
    deadline: Instant,
    /// Whether a leader may already have proposed the requested change. If the request is retried
    /// at the next leader, this flag must be passed on.
    pub has_begun: bool,
    /// The [table of machines to start from](crate::paxos::machines::first_table), if the current
    /// epoch has none yet.
    pub first: Option<Table>,
    /// Set if this request leaves the nodes' shared secret key known to a party outside the
    /// cluster. The value is a fingerprint of that key.
    pub exposed_key: Option<u32>,
    /// How far the request has come, and under which ballot. With a new ballot, the request starts
    /// over.
    progress: Option<(Ballot, CallStage)>,
}

/// What a request to change the table of machines is waiting for.
#[derive(Debug, Clone)]
enum CallStage {
    /// A quorum must confirm the leader, by voting in this slot or in a later one.
    ConfirmingLeader(Slot),
    /// The leader is preparing to end the epoch, so that the next epoch has this table.
    SealingTable(SealedTable),
}

impl Calling {
    /// Creates a call that times out at `deadline`.
    #[must_use]
    pub const fn new(call: MemberCall, deadline: Instant) -> Self {
        Self { call, deadline, has_begun: false, first: None, exposed_key: None, progress: None }
    }

    /// Converts the `outcome` of one step into the result of `Proposer::poll_call`. A call that is
    /// still pending at its deadline times out.
    pub(crate) fn outcome_to_poll(
        &self,
        now: Instant,
        outcome: Result<Option<Epoch>, CallRefusal>,
    ) -> Poll<Result<Epoch, CallRefusal>> {
        match outcome {
            // Keep waiting until the deadline. The machines' configuration files may only seem to
            // differ, because gossip has not delivered their digests yet.
            Ok(None) | Err(CallRefusal::FilesDiffer) if now < self.deadline => Poll::Pending,
            ended => Poll::Ready(ended.and_then(|epoch| epoch.ok_or(CallRefusal::Timeout))),
        }
    }

    /// Returns whether `epoch` has the table of machines that this request has proposed.
    pub(crate) fn is_table_applied_in(&self, epoch: &Epoch) -> bool {
        let Some((_, CallStage::SealingTable(table))) = &self.progress else { return false };
        epoch.machines.as_ref() == Some(table)
    }
}

impl Leading {
    /// Takes the next step of a request to change the table of machines. Returns `Ok(None)` while
    /// the request is still under way.
    pub(crate) fn advance_member_call(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        calling: &mut Calling,
    ) -> Result<Option<Epoch>, CallRefusal> {
        if self.is_resigning_or_epoch_ending() {
            // The epoch or this leadership is about to end. The request continues in the next
            // epoch, or is refused once this leader has resigned.
            return Ok(None);
        }
        let progress = calling.progress.as_ref().filter(|(ballot, _)| *ballot == self.ballot);
        let pending_table =
            self.member_change.as_ref().and_then(|change| change.next_machine_table());
        match progress.map(|(_, stage)| stage) {
            Some(CallStage::SealingTable(table)) if pending_table == Some(table) => {}
            // The leader has abandoned the change. For a promotion, that means that the new machine
            // did not catch up in time.
            Some(CallStage::SealingTable(_)) if matches!(calling.call, MemberCall::Promote(_)) => {
                return Err(CallRefusal::Behind);
            }
            Some(CallStage::SealingTable(_)) | None => {
                let slot = self.pipeline.reserve_slot_for(Batch::noop());
                calling.progress = Some((self.ballot, CallStage::ConfirmingLeader(slot)));
            }
            Some(CallStage::ConfirmingLeader(slot))
                if !self.pipeline.has_quorum_at_or_after(*slot)
                    && !planted(Bug::JoinFromOldTable) => {}
            Some(CallStage::ConfirmingLeader(_)) => {
                return self.finish_call_or_begin_change(shared, now, calling);
            }
        }
        Ok(None)
    }

    /// Returns the current epoch if it already has the requested change. Otherwise tries to begin
    /// that change.
    fn finish_call_or_begin_change(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        calling: &mut Calling,
    ) -> Result<Option<Epoch>, CallRefusal> {
        let cluster = &shared.cluster;
        let epoch = cluster.epoch();
        match self.format_support(shared, now, FormatVersion::MACHINES) {
            FormatSupport::InForce => {}
            FormatSupport::Unavailable if epoch.machines.is_none() => {
                return Err(CallRefusal::Format);
            }
            // The epoch has a table of machines, which proves that the format version is high
            // enough. The learners' reports only lag behind, so wait for them.
            FormatSupport::Expected | FormatSupport::Unavailable => return Ok(None),
        }
        let Some(next) = draft_for_call(shared, calling)? else { return Ok(Some(epoch.clone())) };
        // An earlier attempt of this call may have lost its connection after it began the change.
        // That change can still finish, so this attempt must wait for it, and not report a refusal.
        let pending = self.member_change.as_ref().and_then(|change| change.next_machine_table());
        if let Some(table) = pending.filter(|table| ***table == next.table)
            && !planted(Bug::RefusePendingCall)
        {
            calling.has_begun = true;
            calling.progress = Some((self.ballot, CallStage::SealingTable(table.clone())));
            return Ok(None);
        }
        if next
            .promoted
            .as_ref()
            .is_some_and(|machine| !is_connected_and_compatible(shared, machine))
        {
            return Err(CallRefusal::Behind);
        }
        let acceptors = &next.members.acceptors;
        let connected = acceptors.iter().filter(|id| cluster.is_connected(id.node())).count();
        if 2 * connected <= acceptors.len() {
            // No majority of the next epoch's acceptors is connected, so that epoch could not
            // choose any value.
            return Err(CallRefusal::NoQuorum);
        }
        if next.table.of_node(shared.config.me.node()).is_none() {
            // The request removes the leader's own machine, so hand over to another leader to carry
            // it out.
            let remaining = shared
                .possible_successors()
                .filter(|other| next.table.of_node(other.node()).is_some());
            if let Some(successor) = shared.candidates.best_successor(shared.config.me, remaining) {
                // Ignore a refusal of the handover. The next `poll_call` tries again.
                self.hand_over(shared, now, successor).ok();
                return Ok(None);
            }
        }
        if let Some(table) = self.begin_table_change(shared, now, next, Some(calling.deadline)) {
            calling.has_begun = true;
            calling.progress = Some((self.ballot, CallStage::SealingTable(table)));
        }
        Ok(None)
    }

    /// Begins to make a new machine a voting member, if it is marked for automatic promotion and no
    /// other change is under way.
    pub(super) fn begin_automatic_promotion(&mut self, shared: &mut Shared, now: Instant) {
        let epoch = shared.cluster.epoch();
        let Some(table) = epoch.machines.as_ref().filter(|_| self.member_change.is_none()) else {
            return;
        };
        let automatic = table.entries.iter().filter(|entry| entry.is_automatic);
        let ready = automatic.filter(|entry| is_connected_and_compatible(shared, &entry.machine));
        let ready: Vec<_> = ready.map(|entry| entry.id).collect();
        let Some(id) = shared.change_history.next_to_promote(&ready) else { return };
        let mut next = MembershipDraft::of(epoch, table);
        if next.promote(*id).is_ok() {
            self.begin_table_change(shared, now, next, None);
        }
    }

    /// Begins the change to the members and the table of machines in `next`, and returns that
    /// table. Returns `None` if no change can begin now. If a request is waiting for the change,
    /// `deadline` is when it times out.
    fn begin_table_change(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        next: MembershipDraft,
        deadline: Option<Instant>,
    ) -> Option<SealedTable> {
        let epoch = shared.cluster.membership().id().number;
        let table = SealedTable::from(next.table);
        let request = ChangeMembers { epoch, members: next.members, renewed: BTreeSet::new() };
        let change = self.begin_change(shared, now, request).ok()?;
        change.set_machine_table(
            table.clone(),
            next.promoted.map(|machine| machine.learner()),
            deadline,
        );
        Some(table)
    }
}

/// Applies the requested change to a copy of the current members and table of machines. Returns
/// `None` if that changes nothing.
fn draft_for_call(
    shared: &Shared,
    calling: &Calling,
) -> Result<Option<MembershipDraft>, CallRefusal> {
    let epoch = shared.cluster.epoch();
    let first_table =
        calling.first.as_ref().filter(|table| Members::of(epoch).are_on_joined_machines(table));
    let table = epoch.machines.as_deref().or(first_table).ok_or(CallRefusal::FilesDiffer)?;
    let current = MembershipDraft::of(epoch, table);
    let mut next = current.clone();
    next.apply(&calling.call, calling.has_begun)?;
    if next == current {
        return Ok(None);
    }
    // A table that stores a machine's old address needs format version 10. Check the version only
    // if the current table has no such address yet. Otherwise the cluster already has that version,
    // even if the learners' reports lag behind.
    if current.table.entries.iter().all(|entry| entry.former.is_none()) {
        next.limit_to_format(shared.log.format());
    }
    // An earlier edit of the configuration file may have added machines that do not vote yet. Mark
    // them for automatic promotion, so that the cluster's first table of machines completes that
    // edit.
    if let Some(record) = shared.known_file().and_then(|file| file.record) {
        for entry in next.table.entries.iter_mut().filter(|entry| !entry.id.is_from_call()) {
            let acceptor = entry.machine.acceptor();
            entry.is_automatic = !next.members.acceptors.contains(&acceptor)
                && record.listing.role_of(acceptor.node()).is_none();
        }
    }
    next.table.exposed_key = calling.exposed_key.or(next.table.exposed_key);
    Ok(Some(next))
}

/// Returns whether the acceptor and the learner of `machine` are connected, and their binaries
/// support both the cluster's format version and a table of machines.
fn is_connected_and_compatible(shared: &Shared, machine: &Machine) -> bool {
    let needed = shared.log.format().max(Some(FormatVersion::MACHINES));
    let nodes = [machine.acceptor().node(), machine.learner().node()];
    nodes.iter().all(|node| shared.cluster.readable_format(*node) >= needed)
}
