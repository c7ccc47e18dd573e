//! Changes the voting members.
//!
//! Quorums of the old and of the new members need not intersect, so the two must never decide the
//! same slot. The leader therefore writes the new members into the log, in a command that is called
//! a *seal* and ends the epoch. The old members decide the slots through the seal, and the new
//! members those after it (ADR 0022).
//!
//! The leader first asks the new acceptors for their identities, and waits until a majority of the
//! new learners has nearly everything on disk. Clients continue to write meanwhile. Then the leader
//! opens no further slot (it *drains*), asks again, and proposes the seal as the last command of
//! the epoch. Any node that learns that the seal is chosen continues in the next epoch.
//!
//! [`MemberChange`] decides when each of these steps is due, and this module carries them out.

use std::collections::BTreeSet;

use super::Leading;
use super::change::{ChangeStep, MemberChange};
use crate::paxos::edits::FilePlan;
use crate::paxos::event::Event;
use crate::paxos::message::{Identity, Outbound, ToAcceptor, ToLearner};
use crate::paxos::proposer::shared::Shared;
use crate::paxos::proposer::{ChangeMembers, ChangeRefusal, ChangeStatus, Effect, Members};
use crate::types::planted::{Bug, planted};
use crate::types::{FormatVersion, Instant, LearnerId, Listing, Slot};

impl Leading {
    /// Returns the progress of the change of the members, if one is under way.
    pub(crate) fn change_status(&self) -> Option<ChangeStatus> {
        self.member_change.as_ref().map(|change| change.status())
    }

    /// Begins a change of the voting members that adds or removes no machine. The next epoch keeps
    /// the current table of machines.
    pub(crate) fn change_members(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        request: ChangeMembers,
    ) -> Result<&mut MemberChange, ChangeRefusal> {
        let table = shared.cluster.epoch().machines.as_ref();
        if table.is_some_and(|table| !request.members.are_on_joined_machines(table)) {
            // Some new member runs on a machine that has not joined the cluster yet. A machine that
            // was added to the configuration file must first enter the epoch's table of machines.
            return Err(ChangeRefusal::Busy);
        }
        self.begin_change(shared, now, request)
    }

    /// Begins to change the cluster's members to match an edited configuration file. `plan` holds
    /// the resulting members, and the file's list of nodes to record in the log as applied. If the
    /// voting members stay the same, only that record is proposed.
    pub(crate) fn apply_config_file_edit(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        plan: &FilePlan,
    ) -> Result<(), ChangeRefusal> {
        let current = shared.cluster.epoch();
        if plan.epoch != current.number() {
            return Err(ChangeRefusal::OtherEpoch(current.number()));
        }
        if !plan.is_ready()
            || !self.is_file_record_current(shared)
            || shared.known_file() != Some(plan.based_on)
        {
            // The `plan` is not ready, or may be outdated: the configuration file, or the log's
            // record of the last applied file, may have changed since. Following such a plan could
            // undo a later edit.
            return Err(ChangeRefusal::Busy);
        }
        if plan.edit.next == Members::of(current) {
            // The edit leaves the voting members unchanged, so the epoch need not end. Only propose
            // a command that records the configuration file as applied.
            let is_proposed = self.member_change.is_none()
                && plan.record.is_some_and(|listing| self.propose_file_record(shared, listing));
            return if is_proposed { Ok(()) } else { Err(ChangeRefusal::Busy) };
        }
        let members = plan.edit.next.clone();
        let request = ChangeMembers { epoch: plan.epoch, members, renewed: BTreeSet::new() };
        let change = self.change_members(shared, now, request)?;
        change.set_file_to_record(plan.record.filter(|_| !planted(Bug::SealWithoutRecord)));
        Ok(())
    }

    /// Begins the requested change of the voting members, if that is possible now. The next `flush`
    /// takes its first step. This replaces a pending change that no longer blocks others, for
    /// example because it has waited too long.
    pub(super) fn begin_change(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        request: ChangeMembers,
    ) -> Result<&mut MemberChange, ChangeRefusal> {
        let ChangeMembers { epoch, members, renewed } = request;
        let current_number = shared.cluster.membership().id().number;
        if epoch != current_number {
            return Err(ChangeRefusal::OtherEpoch(current_number));
        }
        let is_blocked =
            self.member_change.as_ref().is_some_and(|change| change.blocks_other_changes(now));
        if is_blocked || self.pipeline.is_epoch_sealed() || self.is_resigning() {
            return Err(ChangeRefusal::Busy);
        }
        let format = shared.log.format().unwrap_or_default();
        if format < FormatVersion::MEMBERS {
            return Err(ChangeRefusal::Format(format));
        }
        if members.acceptors.is_empty() || members.learners.is_empty() {
            return Err(ChangeRefusal::Nobody);
        }
        let record = self.file_record_overruling_edit(shared, &members);
        shared.change_history.forget_abandoned_change();
        Ok(self.member_change.insert(Box::new(MemberChange::new(now, members, renewed, record))))
    }

    /// Prevents a pending edit of the configuration file from later undoing the change to the
    /// members `next`. If the edit conflicts with that change, returns a list of nodes to record in
    /// the log as the last applied file. The conflicting part of the edit then counts as already
    /// applied.
    fn file_record_overruling_edit(&self, shared: &Shared, next: &Members) -> Option<Listing> {
        let file = shared.known_file().filter(|_| self.is_file_record_current(shared))?;
        file.listing_if_edit_overruled(&Members::of(shared.cluster.epoch()), next)
    }

    /// Begins a membership change for acceptors that ask to vote again, because they have lost
    /// their data or have returned with a replaced directory. This waits until the directories that
    /// the epoch names have not been seen for the setting `replace_after`.
    pub(super) fn readmit_acceptors(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        let Some(wait) = shared.config.settings.replace_after else { return };
        let epoch = shared.cluster.epoch();
        let due = shared.voters.acceptors_asking_to_rejoin(now, wait);
        let renewed: BTreeSet<_> = due.filter(|id| epoch.acceptors.contains_key(id)).collect();
        if renewed.is_empty() {
            return;
        }
        let members = Members::of(epoch);
        let request = ChangeMembers { epoch: epoch.number(), members, renewed: renewed.clone() };
        // If the membership change is refused, the next call of `tick` tries again.
        if self.change_members(shared, now, request).is_ok() {
            for acceptor in renewed {
                out.push(Effect::Event(Event::Readmits { acceptor }));
                shared.voters.on_readmission_begun(now, acceptor);
            }
        }
    }

    /// Passes an acceptor's report of its data directory and epoch to the membership change in
    /// progress, which may be waiting for that report.
    ///
    /// The next epoch names the directory that has replied. So a change that is not meant to renew
    /// this acceptor ignores a directory whose readmission is not due yet.
    pub(crate) fn on_identity(&mut self, shared: &Shared, now: Instant, identity: &Identity) {
        if let Some(change) = &mut self.member_change
            && (change.renews(identity.acceptor) || !is_readmission_early(shared, now, identity))
        {
            let format = shared.cluster.readable_format(identity.acceptor.node());
            change.on_acceptor_identity(identity, format, shared.cluster.membership());
        }
    }

    /// Handles a learner's reply to the `AwaitStored` request with `nonce`. The reply confirms that
    /// the learner has the requested slots on disk.
    pub(crate) fn on_stored(&mut self, learner: LearnerId, nonce: u64) {
        if let Some(change) = &mut self.member_change {
            change.on_stored(learner, nonce);
        }
    }

    /// Takes the next step of the membership change, if one is under way.
    pub(super) fn advance_change(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        // The membership change is taken out of `self` here, and put back below if it continues.
        let Some(mut change) = self.member_change.take() else { return };
        if change.has_expired(now) {
            return;
        }
        match change.next_step(now, shared.cluster.epoch(), self.pipeline.are_all_slots_chosen()) {
            ChangeStep::Wait => self.member_change = Some(change),
            ChangeStep::Ask => {
                // Once writes are paused, the next epoch's learners must store every slot of this
                // epoch. Before that, they only have to be nearly up to date.
                let end = if change.are_writes_paused() {
                    self.pipeline.next_slot()
                } else {
                    self.pipeline.first_unchosen()
                };
                query_next_members(&mut change, shared, now, end.previous(), out);
                self.member_change = Some(change);
            }
            ChangeStep::Seal(acceptors) => {
                let slot = self.pipeline.next_slot();
                let current = shared.cluster.membership();
                let next_epoch = change.into_next_epoch(current, acceptors, slot, self.ballot);
                self.pipeline.reserve_slot_for_seal(&next_epoch);
            }
            ChangeStep::GiveUp => shared.change_history.on_change_abandoned(change.status()),
        }
    }
}

/// Returns whether `identity` comes from a directory that would replace the one in the epoch before
/// the setting `replace_after` has passed. The directory in the epoch may only be restarting.
fn is_readmission_early(shared: &Shared, now: Instant, identity: &Identity) -> bool {
    let Some(wait) = shared.config.settings.replace_after else { return false };
    let named = shared.cluster.epoch().acceptors.get(&identity.acceptor);
    let mut due = shared.voters.acceptors_asking_to_rejoin(now, wait);
    identity.active
        && named.is_some_and(|storage| *storage != identity.storage)
        && !due.any(|acceptor| acceptor == identity.acceptor)
        && !planted(Bug::ReadmitWithAnyChange)
}

/// Checks whether the members of the next epoch are ready for `change`. Asks the acceptors to
/// identify their data directories, and the learners to reply once they have every slot through
/// `slot` on disk.
fn query_next_members(
    change: &mut MemberChange,
    shared: &mut Shared,
    now: Instant,
    slot: Slot,
    out: &mut Vec<Effect>,
) {
    let nonce = shared.random.next_nonce();
    change.begin_round(now, nonce, shared.config.settings.resend);
    let next = change.next_members();
    for &acceptor in &next.acceptors {
        out.push(Effect::Send(Outbound::Acceptor(acceptor, ToAcceptor::Identify { nonce })));
    }
    // Tell the remaining learners which learners the change removes. If a remaining learner has
    // lost values, it fetches them from the removed learners before it replies.
    let removed = shared.cluster.epoch().learners.difference(&next.learners).copied();
    let leaving: BTreeSet<_> =
        removed.filter(|id| shared.cluster.is_connected(id.node())).collect();
    for &learner in &next.learners {
        let request = ToLearner::AwaitStored { nonce, slot, leaving: leaving.clone() };
        out.push(Effect::Send(Outbound::Learner(learner, request)));
    }
}
