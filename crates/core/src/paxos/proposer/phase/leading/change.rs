//! Schedules one change of the members, from its first requests to the seal: the command that ends
//! the epoch.
//!
//! The seal may only be proposed when the learners of the next epoch have every slot before it on
//! disk. Under a steady load they never do, so the leader must pause new writes for a moment, which
//! is called a *drain*. Callers wait during a drain. So a drain is short, begins only when the next
//! members have just replied quickly, and is retried later if it was too short.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::paxos::machines::MembershipDraft;
use crate::paxos::message::Identity;
use crate::paxos::proposer::{ChangeStatus, Members};
use crate::types::machines::SealedTable;
use crate::types::planted::{Bug, planted};
use crate::types::{
    AcceptorId, Backoff, Ballot, Epoch, FormatVersion, Instant, LearnerId, Listing, Membership,
    Quorum, Slot, StorageId, Succession,
};

/// How long the leader first pauses new writes (a drain), so that the learners can store all slots
/// before the members change. If the change is not ready by then, the leader resumes writing. It
/// later tries again with twice the duration, because disks and links may be slow.
const FIRST_DRAIN_DURATION: Duration = Duration::from_millis(100);

/// How long new acceptors may take to reply before the change is given up. A change also blocks
/// other changes for at most this long.
const NEW_ACCEPTOR_REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a request to promote a machine to a voting member waits for the first reply from that
/// machine's learner.
const PROMOTED_LEARNER_REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the leader tries to promote a new machine automatically to a voting member, before it
/// drops that attempt.
const AUTOMATIC_PROMOTION_TIMEOUT: Duration = Duration::from_secs(30);

/// A change of the members that is in preparation. It ends with the proposal of a *seal*, the
/// command that ends the current epoch.
///
/// The leader calls [`Self::next_step`] after each round of inputs and carries out the
/// [`ChangeStep`] that it returns. Replies go to [`Self::on_acceptor_identity`] and
/// [`Self::on_stored`]. A change sends nothing itself, so it can be dropped at any time before its
/// seal.
#[derive(Debug)]
pub(crate) struct MemberChange {
    /// The members of the next epoch.
    next_members: Members,
    /// The current acceptors that have a new directory. They must reply, like new acceptors.
    renewed_acceptors: BTreeSet<AcceptorId>,
    /// The configuration file to record in the log with this change, if any.
    file_to_record: Option<Listing>,
    /// The next table of machines, if it changes.
    next_machine_table: Option<SealedTable>,
    /// If the change makes a machine a voting member: the learner of that machine, and whether it
    /// has replied yet.
    promoted_learner_and_has_replied: Option<(LearnerId, bool)>,
    /// When the administrator's request that waits for this change times out. `None` if no request
    /// is waiting.
    call_deadline: Option<Instant>,
    began_at: Instant,
    /// The nonce of the current round of requests, or 0 before the first round. Replies to earlier
    /// rounds are ignored.
    nonce: u64,
    /// When the current round of requests to the next members began.
    round_began_at: Instant,
    /// When the next step is due at the latest, whether or not replies arrive.
    next_step_at: Instant,
    /// The acceptors of the next epoch that have replied in this round, with their storage
    /// identities.
    replied_acceptors: BTreeMap<AcceptorId, StorageId>,
    /// The learners of the next epoch that have confirmed, in the current round of requests, that
    /// they have stored the requested slots.
    caught_up_learners: BTreeSet<LearnerId>,
    /// When the current drain (a pause in writing) ends. While this is set, no further slot opens.
    writes_paused_until: Option<Instant>,
    /// The earliest time at which the leader may pause writes again (the next drain).
    next_drain_at: Instant,
    /// Lengthens the wait before writes are paused again, each time that a pause was too short to
    /// finish the change.
    drain_interval_backoff: Backoff<6>,
    /// Determines how long the next pause in writing (drain) may last. It grows if disks or links
    /// are slow.
    drain_duration_backoff: Backoff<5>,
    /// Gives the next members more time to reply, each time that a round of requests ends without
    /// enough replies. Each new round discards the replies so far, so slow members need longer
    /// rounds.
    round_duration_backoff: Backoff<3>,
}

/// The leader's next action for a change of the members.
#[derive(Debug)]
pub(super) enum ChangeStep {
    /// Nothing is due.
    Wait,
    /// Send another round of requests to the acceptors and learners of the next epoch.
    Ask,
    /// Propose the seal that ends the epoch. The next epoch has these acceptors and storage
    /// identities.
    Seal(BTreeMap<AcceptorId, StorageId>),
    /// Drop the change, because too few acceptors have replied in time.
    GiveUp,
}

impl MemberChange {
    pub(super) fn new(
        now: Instant,
        members: Members,
        renewed: BTreeSet<AcceptorId>,
        file: Option<Listing>,
    ) -> Self {
        Self {
            next_members: members,
            renewed_acceptors: renewed,
            file_to_record: file,
            next_machine_table: None,
            promoted_learner_and_has_replied: None,
            call_deadline: None,
            began_at: now,
            nonce: 0,
            round_began_at: now,
            next_step_at: now,
            replied_acceptors: BTreeMap::new(),
            caught_up_learners: BTreeSet::new(),
            writes_paused_until: None,
            next_drain_at: now,
            drain_interval_backoff: Backoff::default(),
            drain_duration_backoff: Backoff::default(),
            round_duration_backoff: Backoff::default(),
        }
    }

    /// Returns whether the leader must not open further slots at the moment.
    pub(super) const fn are_writes_paused(&self) -> bool {
        self.writes_paused_until.is_some()
    }

    pub(super) const fn next_members(&self) -> &Members {
        &self.next_members
    }

    /// Returns whether this change was begun in order to admit a new directory of `acceptor`.
    pub(super) fn renews(&self, acceptor: AcceptorId) -> bool {
        self.renewed_acceptors.contains(&acceptor)
    }

    pub(super) const fn next_machine_table(&self) -> Option<&SealedTable> {
        self.next_machine_table.as_ref()
    }

    /// Sets the configuration file's list of nodes, which the log records as applied together with
    /// this change.
    pub(super) const fn set_file_to_record(&mut self, file: Option<Listing>) {
        self.file_to_record = file;
    }

    /// Makes this change install a new table of machines. The change then records no configuration
    /// file. If a machine becomes a voting member, `promoted` is its learner.
    pub(super) fn set_machine_table(
        &mut self,
        table: SealedTable,
        promoted: Option<LearnerId>,
        deadline: Option<Instant>,
    ) {
        self.file_to_record = None;
        self.next_machine_table = Some(table);
        self.call_deadline = deadline;
        self.promoted_learner_and_has_replied =
            promoted.filter(|_| !planted(Bug::PromoteBehind)).map(|learner| (learner, false));
    }

    /// Returns whether any other change may replace this one. Only an automatic promotion that is
    /// still waiting for its machine to catch up may be replaced.
    pub(super) const fn is_replaceable(&self) -> bool {
        matches!(self.promoted_learner_and_has_replied, Some((_, false)))
            && self.call_deadline.is_none()
    }

    /// Returns whether other changes must be refused. A change blocks others only for a limited
    /// time, because it may be waiting for a node that never replies.
    pub(super) fn blocks_other_changes(&self, now: Instant) -> bool {
        now.since(self.began_at) <= NEW_ACCEPTOR_REPLY_TIMEOUT && !self.is_replaceable()
    }

    /// Returns whether the change should be dropped, because the request for it has timed out, or
    /// because the machine to be promoted takes too long.
    pub(super) fn has_expired(&self, now: Instant) -> bool {
        let age = now.since(self.began_at);
        match self.call_deadline {
            Some(deadline) => {
                now >= deadline
                    || matches!(self.promoted_learner_and_has_replied, Some((_, false)))
                        && age > PROMOTED_LEARNER_REPLY_TIMEOUT
            }
            None => {
                self.promoted_learner_and_has_replied.is_some() && age > AUTOMATIC_PROMOTION_TIMEOUT
            }
        }
    }

    /// Begins a round of requests with `nonce`, and discards the replies of the last round.
    pub(super) fn begin_round(&mut self, now: Instant, nonce: u64, resend: Duration) {
        self.nonce = nonce;
        self.round_began_at = now;
        self.next_step_at = now + self.round_duration_backoff.wait(resend);
        self.replied_acceptors.clear();
        if !planted(Bug::CountOldReports) {
            self.caught_up_learners.clear();
        }
    }

    /// Handles an acceptor's identity. `format` is the highest version that its binary can read, if
    /// known. The reply counts only if that acceptor could join the next epoch.
    pub(super) fn on_acceptor_identity(
        &mut self,
        identity: &Identity,
        format: Option<FormatVersion>,
        current: &Membership,
    ) {
        // An acceptor that has joined another cluster cannot join this cluster.
        let is_own_cluster =
            identity.epoch.as_ref().is_none_or(|epoch| epoch.id().shares_cluster(&current.id()));
        // An older binary cannot join an epoch that it cannot read.
        let needed = if self.next_machine_table.is_some() || current.epoch().machines.is_some() {
            Some(FormatVersion::MACHINES)
        } else {
            self.file_to_record.map(|_| FormatVersion::RECORDS)
        };
        let is_too_old = format.is_some() && format < needed;
        // Ignore an acceptor that is in an older epoch, if it reports a different data directory
        // than the current epoch records for it. That acceptor was readmitted with a new directory,
        // and will switch to it once it hears of that. The next epoch must not record the old
        // directory.
        let named = current.epoch().acceptors.get(&identity.acceptor);
        let is_replaced = named.is_some_and(|storage| *storage != identity.storage)
            && identity.epoch.as_ref().is_some_and(|theirs| theirs.number() < current.id().number);
        if identity.nonce == self.nonce
            && !is_replaced
            && is_own_cluster
            && !is_too_old
            && self.next_members.acceptors.contains(&identity.acceptor)
        {
            self.replied_acceptors.insert(identity.acceptor, identity.storage);
        }
    }

    /// Handles a learner's reply that it has stored the slots that the round with `nonce` asked
    /// for.
    pub(super) fn on_stored(&mut self, learner: LearnerId, nonce: u64) {
        if self.nonce == nonce && self.next_members.learners.contains(&learner) {
            self.caught_up_learners.insert(learner);
            if let Some((promoted, has_replied)) = &mut self.promoted_learner_and_has_replied {
                *has_replied |= *promoted == learner;
            }
        }
    }

    /// Decides the next step. `is_idle` says whether all slots of the leader are chosen.
    pub(super) fn next_step(&mut self, now: Instant, epoch: &Epoch, is_idle: bool) -> ChangeStep {
        let next = self.next_acceptors(epoch).filter(|_| self.are_learners_caught_up());
        match (self.writes_paused_until, next) {
            // Writes are paused, and the learners were asked to store every slot. So they now have
            // all slots of this epoch, and the leader can propose to end it.
            (Some(_), Some(acceptors)) if is_idle => ChangeStep::Seal(acceptors),
            (Some(until), _) if now < until => ChangeStep::Wait,
            (Some(_), _) => self.resume_writes_and_back_off(now),
            (None, Some(_)) => self.try_to_pause_writes(now),
            (None, None) if now < self.next_step_at => ChangeStep::Wait,
            // Give up only if acceptors have not replied in time. There is no such limit for
            // learners, because they may need long to catch up.
            (None, None)
                if now.since(self.began_at) > NEW_ACCEPTOR_REPLY_TIMEOUT
                    && self.next_acceptors(epoch).is_none() =>
            {
                ChangeStep::GiveUp
            }
            (None, None) => {
                if self.nonce > 0 {
                    self.round_duration_backoff.grow();
                }
                ChangeStep::Ask
            }
        }
    }

    /// Pauses new writes if the membership change is likely to finish within the pause. Callers
    /// wait meanwhile. So the pause begins only if the next members last replied in less time than
    /// the pause may last.
    fn try_to_pause_writes(&mut self, now: Instant) -> ChangeStep {
        if now < self.next_drain_at {
            self.next_step_at = self.next_drain_at;
            return ChangeStep::Wait;
        }
        let drain = self.drain_duration_backoff.wait(FIRST_DRAIN_DURATION);
        if now.since(self.round_began_at) <= drain {
            self.writes_paused_until = Some(now + drain);
        } else if self.round_began_at >= self.next_drain_at {
            // The replies took longer than a pause in writing may last. The delay was not caused by
            // waiting for `next_drain_at`, so the disks or links really are slow. Allow a longer
            // pause.
            self.lengthen_drain();
        }
        ChangeStep::Ask
    }

    /// Resumes writing after a pause (a drain) that was too short for the change. Writes then
    /// continue for at least as long as the next pause may last.
    fn resume_writes_and_back_off(&mut self, now: Instant) -> ChangeStep {
        self.writes_paused_until = None;
        self.drain_interval_backoff.grow();
        self.lengthen_drain();
        self.next_drain_at = now
            + self
                .drain_duration_backoff
                .wait(FIRST_DRAIN_DURATION)
                .max(self.drain_interval_backoff.wait(FIRST_DRAIN_DURATION));
        ChangeStep::Ask
    }

    /// Returns the epoch that follows `current`. `seal` is the slot of the command that ends
    /// `current`, and `ballot` is the ballot of the leader that proposes it.
    pub(super) fn into_next_epoch(
        self,
        current: &Membership,
        acceptors: BTreeMap<AcceptorId, StorageId>,
        seal: Slot,
        ballot: Ballot,
    ) -> Epoch {
        let id = current.id();
        let current = current.epoch();
        let number = id.number + 1;
        let founded = id.founded;
        let updated_table =
            || Some(MembershipDraft::of(current, current.machines.as_ref()?).table.into());
        Epoch {
            cluster: current.cluster.clone(),
            acceptors,
            learners: self.next_members.learners,
            limits: current.limits,
            succession: Some(Succession {
                number,
                founded,
                seal,
                ballot,
                file: self.file_to_record,
            }),
            machines: self.next_machine_table.or_else(updated_table),
        }
    }

    /// Allows the next pause in writing to last longer.
    fn lengthen_drain(&mut self) {
        if !planted(Bug::KeepShortDrain) {
            self.drain_duration_backoff.grow();
        }
    }

    /// Returns when [`Self::next_step`] must be called at the latest.
    pub(super) fn deadline(&self) -> Instant {
        self.writes_paused_until.unwrap_or(self.next_step_at)
    }

    /// Returns the acceptors of the next epoch with the ids of their data directories. Returns
    /// `None` until a phase-2 quorum has replied, and also every acceptor that is new or has a new
    /// directory. Acceptors that have not replied keep the directories that `epoch` names.
    fn next_acceptors(&self, epoch: &Epoch) -> Option<BTreeMap<AcceptorId, StorageId>> {
        let unchanged =
            |id| epoch.acceptors.get(id).filter(|_| !self.renewed_acceptors.contains(id));
        let directory = |id| self.replied_acceptors.get(id).or_else(|| unchanged(id));
        let next = self.next_members.acceptors.iter().map(|id| Some((*id, *directory(id)?)));
        let next: BTreeMap<AcceptorId, StorageId> = next.collect::<Option<_>>()?;
        let replied = self.replied_acceptors.keys().copied().collect();
        let quorum = Quorum::majority(next.keys().copied().collect()).ok()?;
        quorum.is_phase2(&replied).then_some(next)
    }

    /// Returns whether a majority of the next epoch's learners has confirmed that the requested
    /// slots are on disk. If a machine is being promoted, its learner must be among them.
    fn are_learners_caught_up(&self) -> bool {
        self.caught_up_learners.len() > self.next_members.learners.len() / 2
            && self
                .promoted_learner_and_has_replied
                .is_none_or(|(learner, _)| self.caught_up_learners.contains(&learner))
            || planted(Bug::SealBeforeStored)
    }

    /// Returns the progress of the change: the next members, and which of them have not confirmed
    /// yet that they are ready.
    pub(super) fn status(&self) -> ChangeStatus {
        let replied = |id: &AcceptorId| self.replied_acceptors.contains_key(id);
        ChangeStatus {
            members: self.next_members.clone(),
            silent: self.next_members.acceptors.iter().copied().filter(|id| !replied(id)).collect(),
            behind: self
                .next_members
                .learners
                .difference(&self.caught_up_learners)
                .copied()
                .collect(),
            is_over: false,
        }
    }
}
