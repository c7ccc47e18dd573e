//! The leader's slots, from their reservation to their delivery.
//!
//! A leader does not wait for one slot to be chosen before it proposes the next, so slots are
//! chosen out of order. It must never propose two values in one slot under its ballot, and it
//! should not propose a command again while an earlier attempt can still succeed. The pipeline
//! keeps the books for both. A slot passes through three stages:
//!
//! 1. *Reserved*: its value is fixed, but not sent yet. Batches from the queue skip this stage.
//! 2. *In flight*: the accept requests are sent, and the votes are being counted.
//! 3. *Undelivered*: it is chosen, but no learner has reported it yet.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::paxos::message::{Accepted, Outbound, ToAcceptor, ToLearner, Vote};
use crate::paxos::proposer::shared::{MessageId, PackedBatch, SubmissionId, group_by_message};
use crate::paxos::proposer::{Current, Effect};
use crate::paxos::window::{self, Window, WindowShare};
use crate::types::planted::{Bug, planted};
use crate::types::{
    AcceptorId, Backoff, Ballot, Batch, BatchDigest, CommandId, Epoch, Instant, LearnerId, Quorum,
    Slot, Tally,
};

/// A leader is busy if at least this many commands are queued or in flight.
const BUSY_COMMANDS_MIN: usize = 32;

/// A leader is busy if at least this many bytes are in flight.
const BUSY_BYTES_MIN: usize = 64 << 10;

/// The slots of one leader. Each slot below `next_slot` is reserved, in flight or chosen.
#[derive(Debug)]
pub(crate) struct Pipeline {
    /// The slots whose value is fixed but not sent yet: values that phase 1 has found, and the
    /// leader's own commands. They are sent before any batch from the queue.
    reserved_batches: BTreeMap<Slot, Batch>,
    /// The slots that are proposed but not chosen yet.
    in_flight: BTreeMap<Slot, Proposal>,
    /// The commands of the slots that are chosen, but not known to be delivered.
    undelivered_commands: BTreeMap<Slot, Vec<CommandId>>,
    /// The commands that are in flight or undelivered. If a gateway retries one of them, it is not
    /// proposed again. Otherwise slow learners would fall further and further behind.
    pending_command_ids: BTreeSet<CommandId>,
    /// Limits the bytes in flight.
    window: Window,
    /// The first slot that has no value yet.
    next_slot: Slot,
    /// The first slot above all proposals of earlier leaders that phase 1 has found.
    first_own_slot: Slot,
    /// Whether the last slot holds a seal, the command that ends the epoch. No slot may follow it.
    is_epoch_sealed: bool,
    /// The slot that was chosen most recently, and when.
    last_chosen: (Slot, Instant),
    /// The highest slot for which this leader has counted a quorum itself.
    highest_slot_with_quorum: Slot,
    /// The highest slot that a learner has reported to this leader as delivered.
    delivered_through: Slot,
}

/// A batch in flight, with the votes for it.
#[derive(Debug)]
pub(super) struct Proposal {
    /// The proposed value.
    batch: Batch,
    /// The digest of `batch`. Votes carry this digest instead of the value.
    digest: BatchDigest,
    /// The acceptors that have voted for this proposal.
    votes: Tally,
    /// The number of distinct voters, counted separately from `votes`. The simulator compares the
    /// two, to detect a repeated vote that is counted twice.
    voter_count: usize,
    /// The commands in `batch`, each with the gateway's message that contained it.
    submission_ids: Vec<SubmissionId>,
    /// The only learner that the acceptors send their votes to, or `None` for all learners.
    vote_counting_learner: Option<LearnerId>,
    /// When the accept requests were last sent.
    sent_at: Instant,
    /// What this proposal adds to the bytes in flight, which `Pipeline::window` limits.
    window_share: WindowShare,
    /// The backoff for resending this proposal. Acceptors write every copy to disk, so frequent
    /// copies would make slow disks even slower.
    resend_backoff: Backoff<4>,
}

impl Pipeline {
    /// Creates the pipeline of a new leader from the results of its phase 1.
    pub(super) fn new(
        now: Instant,
        reserved_batches: BTreeMap<Slot, Batch>,
        next_slot: Slot,
        is_epoch_sealed: bool,
    ) -> Self {
        Self {
            reserved_batches,
            in_flight: BTreeMap::new(),
            undelivered_commands: BTreeMap::new(),
            pending_command_ids: BTreeSet::new(),
            window: Window::default(),
            next_slot,
            first_own_slot: next_slot,
            is_epoch_sealed,
            last_chosen: (Slot::ZERO, now),
            highest_slot_with_quorum: Slot::ZERO,
            delivered_through: Slot::ZERO,
        }
    }

    pub(super) fn check_invariants(&self, quorum: &Quorum) {
        let is_used = |slot: &Slot| *slot < self.next_slot;
        assert!(
            self.reserved_batches.keys().next_back().is_none_or(is_used),
            "the next slot is not open"
        );
        for (slot, proposal) in &self.in_flight {
            assert!(
                is_used(slot) && !self.reserved_batches.contains_key(slot),
                "a slot is proposed once"
            );
            assert_eq!(proposal.votes.answers(), proposal.voter_count, "each vote counts once");
            assert!(!quorum.is_phase2(&proposal.votes), "a chosen slot is not in flight");
            let is_seal = self.is_epoch_sealed && proposal.batch.sealed().is_some();
            assert!(!is_seal || slot.next() == self.next_slot, "nothing follows a seal");
        }
        let bytes: usize = self.in_flight.values().map(|it| it.window_share.bytes()).sum();
        assert_eq!(bytes, self.window.bytes(), "the window has the slots in flight");
    }

    /// Returns the first slot that has no value yet.
    pub(super) const fn next_slot(&self) -> Slot {
        self.next_slot
    }

    /// Returns the lowest slot that is not known to be chosen.
    pub(crate) fn first_unchosen(&self) -> Slot {
        let in_flight = self.in_flight.keys().next().copied().unwrap_or(self.next_slot);
        let reserved_batches =
            self.reserved_batches.keys().next().copied().unwrap_or(self.next_slot);
        in_flight.min(reserved_batches)
    }

    pub(super) fn in_flight_count(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns the number of slots that are reserved or in flight.
    pub(crate) fn unchosen_count(&self) -> usize {
        self.in_flight.len() + self.reserved_batches.len()
    }

    /// Returns whether every slot that has a value is chosen.
    pub(super) fn are_all_slots_chosen(&self) -> bool {
        self.unchosen_count() == 0
    }

    /// Returns whether the last slot holds the command that ends the epoch.
    pub(super) const fn is_epoch_sealed(&self) -> bool {
        self.is_epoch_sealed
    }

    /// Returns whether the load is high: many commands are in flight or `queued`, or many bytes are
    /// in flight.
    pub(super) fn is_busy(&self, queued: usize) -> bool {
        self.commands_in_flight() + queued >= BUSY_COMMANDS_MIN
            || self.window.bytes() >= BUSY_BYTES_MIN
    }

    pub(super) fn commands_in_flight(&self) -> usize {
        self.in_flight.values().map(|proposal| proposal.submission_ids.len()).sum()
    }

    /// Returns whether all slots of earlier leaders are chosen, and one slot of this leader too.
    pub(crate) fn has_chosen_own_slot(&self) -> bool {
        self.first_unchosen() > self.first_own_slot
    }

    /// Returns whether this leader has counted a quorum for `slot`, or for a later slot.
    pub(super) fn has_quorum_at_or_after(&self, slot: Slot) -> bool {
        self.highest_slot_with_quorum >= slot
    }

    /// Returns whether the slots of earlier leaders are known to be applied: a learner has reported
    /// every slot that such a leader may have chosen.
    pub(super) fn are_earlier_slots_delivered(&self) -> bool {
        self.delivered_through.next() >= self.first_own_slot
    }

    /// Returns whether a learner has reported to this leader that it has delivered `slot`.
    pub(super) fn is_delivered(&self, slot: Slot) -> bool {
        slot <= self.delivered_through
    }

    /// Returns the commands that are in flight, or chosen but not known to be delivered.
    pub(super) const fn pending_command_ids(&self) -> &BTreeSet<CommandId> {
        &self.pending_command_ids
    }

    /// Returns the commands in flight, grouped by the gateway's message that contained them.
    pub(super) fn commands_by_message(&self) -> BTreeMap<MessageId, Vec<CommandId>> {
        group_by_message(
            self.in_flight.values().flat_map(|proposal| proposal.submission_ids.iter().copied()),
        )
    }

    /// Returns the flow-control window, which limits the bytes in flight.
    pub(super) const fn window(&self) -> &Window {
        &self.window
    }

    /// Describes the highest slot in flight, which was proposed with `ballot`.
    pub(crate) fn newest_in_flight(&self, ballot: Ballot) -> Option<Current> {
        let (&slot, newest) = self.in_flight.iter().next_back()?;
        Some(Current { slot, ballot, batch: newest.batch.clone(), votes: newest.voter_count })
    }

    /// Returns when the lowest in-flight slot at or above `slot` was last sent, or `None` if there
    /// is no such slot.
    pub(super) fn next_in_flight_sent_at(&self, slot: Slot) -> Option<Instant> {
        self.in_flight.range(slot..).next().map(|(_, proposal)| proposal.sent_at)
    }

    /// Reserves the next slot for `batch` alone, and returns that slot.
    pub(super) fn reserve_slot_for(&mut self, batch: Batch) -> Slot {
        let slot = self.allocate_slot();
        self.reserved_batches.insert(slot, batch);
        slot
    }

    /// Reserves the next slot for the seal: the command that ends this epoch and begins
    /// `next_epoch`.
    pub(super) fn reserve_slot_for_seal(&mut self, next_epoch: &Epoch) {
        assert!(!self.is_epoch_sealed, "a leader proposes at most one seal");
        assert!(self.are_all_slots_chosen(), "every slot before a new seal is chosen");
        self.reserve_slot_for(Batch::seal(next_epoch));
        self.is_epoch_sealed = true;
    }

    /// Allocates the next unused slot. The caller must give it a value at once.
    pub(super) fn allocate_slot(&mut self) -> Slot {
        let slot = self.next_slot;
        self.next_slot = slot.next();
        slot
    }

    /// Returns whether any slot has a value that is fixed but not sent yet.
    pub(super) fn has_reserved_slots(&self) -> bool {
        !self.reserved_batches.is_empty()
    }

    /// Takes the lowest slot whose value is fixed but not sent yet. Returns `None` if there is
    /// none, or if the bytes in flight have reached the hard limit.
    pub(super) fn take_reserved_batch(&mut self) -> Option<(Slot, PackedBatch)> {
        if self.window.bytes() >= window::WINDOW_BYTES_MAX {
            return None;
        }
        let (slot, batch) = self.reserved_batches.pop_first()?;
        Some((slot, PackedBatch { write_bytes: batch.len(), batch, submission_ids: Vec::new() }))
    }

    /// Puts a batch in flight in `slot`. The caller must send the returned proposal.
    pub(super) fn put_in_flight(
        &mut self,
        now: Instant,
        slot: Slot,
        taken: PackedBatch,
        vote_counting_learner: Option<LearnerId>,
    ) -> &Proposal {
        let PackedBatch { batch, submission_ids, write_bytes } = taken;
        self.pending_command_ids.extend(submission_ids.iter().map(|&(_, id)| id));
        let Entry::Vacant(entry) = self.in_flight.entry(slot) else {
            panic!("one batch per slot and ballot")
        };
        entry.insert(Proposal {
            digest: batch.digest(),
            batch,
            votes: Tally::default(),
            voter_count: 0,
            submission_ids,
            vote_counting_learner,
            sent_at: now,
            window_share: self.window.add_write(now, write_bytes),
            resend_backoff: Backoff::default(),
        })
    }

    /// Counts a vote for this leader's ballot. Returns the proposal, unless the vote was ignored.
    pub(super) fn count_vote(&mut self, vote: &Vote) -> Option<&Proposal> {
        // A slot that is not in flight is chosen already, so the vote is one more than was needed.
        let proposal = self.in_flight.get_mut(&vote.slot)?;
        if proposal.digest != vote.digest {
            // Votes add up to a quorum only if they are for the same value.
            return None;
        }
        if !proposal.votes.insert(vote.acceptor) {
            // Ignore a repeated vote. An acceptor votes again for each copy of the request that it
            // receives.
            return None;
        }
        proposal.voter_count += 1;
        Some(proposal)
    }

    /// Takes `slot` out of flight, because a quorum has voted for it. Returns the next epoch if
    /// this slot ends the current one.
    pub(super) fn on_chosen(&mut self, now: Instant, slot: Slot) -> Option<Epoch> {
        let Some(chosen) = self.in_flight.remove(&slot) else {
            unreachable!("only a slot in flight gets votes")
        };
        self.last_chosen = (slot, now);
        self.highest_slot_with_quorum = self.highest_slot_with_quorum.max(slot);
        self.window.measure_reply(now, chosen.window_share);
        self.window.remove_write(chosen.window_share);
        let next_epoch = if self.is_epoch_sealed { chosen.batch.sealed() } else { None };
        if slot > self.delivered_through {
            self.undelivered_commands.insert(slot, chosen.into_command_ids().collect());
        } else {
            for id in chosen.into_command_ids() {
                self.pending_command_ids.remove(&id);
            }
        }
        next_epoch
    }

    /// Records that a learner has delivered every slot through `slot`, and has notified the
    /// gateways. A gateway that still retries a command has missed that notice. Such a command is
    /// proposed again, so that the learners send its outcome again.
    ///
    /// A slot stays in flight even though it is delivered, until a quorum has accepted it at this
    /// ballot or an acceptor has trimmed it. Otherwise a single learner might have the only copy,
    /// and be gone when another learner needs it.
    pub(super) fn on_delivered(&mut self, slot: Slot) {
        self.delivered_through = self.delivered_through.max(slot);
        self.skip_unused_slots_through(slot);
        let later = self.undelivered_commands.split_off(&slot.next());
        for id in std::mem::replace(&mut self.undelivered_commands, later).into_values().flatten() {
            self.pending_command_ids.remove(&id);
        }
    }

    /// Drops the slots through `slot`, in which an acceptor no longer votes. They are chosen, and
    /// learners have them on disk.
    pub(super) fn discard_through(&mut self, slot: Slot) {
        let later = self.in_flight.split_off(&slot.next());
        for proposal in std::mem::replace(&mut self.in_flight, later).into_values() {
            self.window.remove_write(proposal.window_share);
            for id in proposal.into_command_ids() {
                self.pending_command_ids.remove(&id);
            }
        }
        self.reserved_batches = self.reserved_batches.split_off(&slot.next());
        self.skip_unused_slots_through(slot);
    }

    /// Makes new commands begin after the chosen `slot`. If this leader has not used that slot,
    /// another leader has. The acceptors would normally refuse this leader's ballot then, but one
    /// with an old copy of its directory has forgotten the other leader.
    fn skip_unused_slots_through(&mut self, slot: Slot) {
        if slot < self.next_slot || self.is_epoch_sealed || planted(Bug::ProposeInReportedSlot) {
            return;
        }
        if self.first_own_slot == self.next_slot {
            self.first_own_slot = slot.next();
        }
        self.next_slot = slot.next();
    }

    /// Sends `acceptor` every proposal in flight that it has not voted for.
    pub(super) fn resend_to(&self, acceptor: AcceptorId, ballot: Ballot, out: &mut Vec<Effect>) {
        let first_unchosen = self.first_unchosen();
        for (&slot, proposal) in &self.in_flight {
            proposal.resend_to(acceptor, ballot, slot, first_unchosen, out);
        }
    }

    /// Resends the proposals that were not chosen in time. A proposal waits for `timeout`, which
    /// doubles with each resend. It waits longer if the bytes in flight need more time than that.
    pub(super) fn resend_overdue(
        &mut self,
        now: Instant,
        timeout: Duration,
        ballot: Ballot,
        acceptors: &BTreeSet<AcceptorId>,
        out: &mut Vec<Effect>,
    ) {
        let first_unchosen = self.first_unchosen();
        let (last_chosen, chosen_at) = self.last_chosen;
        let backlog_timeout = self.window.reply_timeout();
        for (&slot, proposal) in &mut self.in_flight {
            // Acceptors handle slots in order, so a slot above the last chosen one was queued
            // behind it. Start its resend timeout only from when that earlier slot was chosen.
            let was_behind = slot > last_chosen && !planted(Bug::ResendBehindBacklog);
            let since = if was_behind { chosen_at.max(proposal.sent_at) } else { proposal.sent_at };
            if now.since(since) < backlog_timeout.max(proposal.resend_backoff.wait(timeout)) {
                continue;
            }
            proposal.sent_at = now;
            proposal.resend_backoff.grow();
            for &acceptor in acceptors {
                proposal.resend_to(acceptor, ballot, slot, first_unchosen, out);
            }
        }
    }
}

impl Proposal {
    /// Returns the size of the batch in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.batch.len()
    }

    /// Returns the acceptors that have voted for this proposal.
    pub(super) const fn votes(&self) -> Tally {
        self.votes
    }

    /// Returns when the accept requests were last sent.
    pub(super) const fn sent_at(&self) -> Instant {
        self.sent_at
    }

    /// Returns whether `learner` receives the votes, and so finds out by itself what is chosen.
    pub(super) fn are_votes_counted_by(&self, learner: LearnerId) -> bool {
        self.vote_counting_learner.is_none_or(|counting| counting == learner)
    }

    /// Returns the phase-2a request for this proposal.
    pub(super) fn accept_request(
        &self,
        ballot: Ballot,
        slot: Slot,
        first_unchosen: Slot,
    ) -> ToAcceptor {
        let learner = self.vote_counting_learner;
        ToAcceptor::Accept { ballot, slot, first_unchosen, learner, batch: self.batch.clone() }
    }

    /// Sends the batch to `learners`. `message` builds the message, either `Proposed` or `Chosen`.
    pub(super) fn send_to_learners(
        &self,
        learners: impl Iterator<Item = LearnerId>,
        message: fn(Accepted) -> ToLearner,
        ballot: Ballot,
        slot: Slot,
        out: &mut Vec<Effect>,
    ) {
        for learner in learners {
            let accepted = Accepted { slot, ballot, batch: self.batch.clone() };
            out.push(Effect::Send(Outbound::Learner(learner, message(accepted))));
        }
    }

    /// Sends the accept request to `acceptor` again, unless that acceptor has voted.
    fn resend_to(
        &self,
        acceptor: AcceptorId,
        ballot: Ballot,
        slot: Slot,
        first_unchosen: Slot,
        out: &mut Vec<Effect>,
    ) {
        if !self.votes.contains(acceptor) {
            let accept = self.accept_request(ballot, slot, first_unchosen);
            out.push(Effect::Send(Outbound::Acceptor(acceptor, accept)));
        }
    }

    fn into_command_ids(self) -> impl Iterator<Item = CommandId> {
        self.submission_ids.into_iter().map(|(_, id)| id)
    }
}
