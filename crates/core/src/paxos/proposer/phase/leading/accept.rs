//! The write path: the leader proposes one batch in each slot, and counts the votes.
//!
//! This is phase 2 of Paxos Made Simple §2.2, with two savings. Accept requests go at once to just
//! one quorum, and later to the remaining acceptors, the `spares`. And the acceptors send their
//! votes only to the leader and to one learner, so the leader must send the other learners what is
//! chosen.

use std::time::Duration;

use super::load::Work;
use super::spares::{CHOSEN_SLOT_DELAY_FACTOR, SpareDelays};
use super::{Leading, Transition};
use crate::paxos::event::{Event, StepDown};
use crate::paxos::message::{Outbound, ToLearner, Vote};
use crate::paxos::proposer::Effect;
use crate::paxos::proposer::shared::{PackedBatch, Shared};
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, Batch, FormatVersion, Instant, LearnerId, Slot};

impl Leading {
    /// Proposes batches until the limit on slots in flight is reached. Slots that already have a
    /// reserved value come first, and then commands from the queue.
    pub(super) fn propose_batches(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        let slots_max = shared.distance.window_slots(&shared.config.settings);
        while self.pipeline.in_flight_count() < slots_max {
            let next = if self.pipeline.has_reserved_slots() {
                self.pipeline.take_reserved_batch()
            } else {
                self.take_batch_from_queue(shared, now)
            };
            let Some((slot, taken)) = next else { return };
            self.send_proposal(shared, now, slot, taken, out);
        }
    }

    /// Takes the next batch from the queue and gives it a slot, unless the commands should wait.
    fn take_batch_from_queue(
        &mut self,
        shared: &mut Shared,
        now: Instant,
    ) -> Option<(Slot, PackedBatch)> {
        if self.is_epoch_ending() {
            // A change of the members has paused the writes. The commands wait for the next epoch,
            // or until that change is postponed.
            return None;
        }
        if self.drain.is_running() {
            return None;
        }
        let settings = &shared.config.settings;
        let overlaps = shared.distance.opens_slot_for_any_write(settings);
        let slots_ahead = if overlaps { 0 } else { self.pipeline.in_flight_count() };
        let window = self.pipeline.window();
        if !shared.submissions.queue().has_enough_for_new_slot(settings, slots_ahead, window) {
            return None;
        }
        let bytes_max = if planted(Bug::OverfillBatch) {
            settings.batch_bytes_max
        } else {
            settings.batch_bytes_max.min(shared.submissions.command_bytes_max())
        };
        let has_timestamp = self.should_timestamp_batches(shared);
        let timestamp_ms = || {
            has_timestamp.then(|| {
                shared.config.clock_ms(now).saturating_add_signed(shared.clock_adjustment_ms)
            })
        };
        let queue = shared.submissions.queue_mut();
        let taken = queue.take_batch(bytes_max, settings.batch_commands_max, window, timestamp_ms);
        Some((self.pipeline.allocate_slot(), taken))
    }

    /// Returns whether new batches carry the leader's time, which depends on the cluster's format
    /// version. Until a learner has reported that version, it is enough that all nodes can read
    /// timestamps. Older binaries would only ignore them.
    fn should_timestamp_batches(&self, shared: &Shared) -> bool {
        let readable =
            || shared.cluster.highest_common_format(&shared.config, FormatVersion::FIRST);
        let known = shared.log.format().or_else(readable).unwrap_or_default();
        known.max(self.control_commands.highest_proposed_format()) >= FormatVersion::EVENTS
    }

    /// Sends the accept requests for a new slot (phase 2a).
    fn send_proposal(
        &mut self,
        shared: &Shared,
        now: Instant,
        slot: Slot,
        taken: PackedBatch,
        out: &mut Vec<Effect>,
    ) {
        let ballot = self.ballot;
        let quorum = shared.cluster.quorum();
        // If the round trip to the quorum is long, let every learner count the votes itself.
        // Otherwise one learner counts them, and the others wait for the leader to send them the
        // result.
        let counting =
            shared.cluster.vote_counting_learner().filter(|_| !shared.distance.is_quorum_far());
        let first_unchosen = self.pipeline.first_unchosen().min(slot);
        let work = Work { commands: taken.submission_ids.len(), bytes: taken.write_bytes };
        self.throughput.on_proposal(now, work);
        let proposal = self.pipeline.put_in_flight(now, slot, taken, counting);
        out.push(Effect::Event(Event::Proposed { ballot, slot, bytes: proposal.bytes() }));
        let defers_spares = !spare_delay(shared).is_zero() && self.spares.has_spares(quorum);
        let is_asked_at_once = |acceptor| !defers_spares || !self.spares.is_spare(acceptor);
        for &acceptor in quorum.acceptors() {
            if is_asked_at_once(acceptor) {
                let accept = proposal.accept_request(ballot, slot, first_unchosen);
                out.push(Effect::Send(Outbound::Acceptor(acceptor, accept)));
            }
        }
        if defers_spares {
            let accept = proposal.accept_request(ballot, slot, first_unchosen);
            self.spares.defer_accept(slot, accept, proposal.bytes(), now);
        }
        // Votes carry only a digest, so a learner that counts them needs the value from the leader.
        let learners = shared.cluster.peers().learners.iter().copied();
        let counters = learners.filter(|&learner| proposal.are_votes_counted_by(learner));
        proposal.send_to_learners(counters, ToLearner::Proposed, ballot, slot, out);
        if shared.probes.is_enabled() && self.vote_times.is_sample_due(now) {
            // The delay of a spare says nothing about its disk.
            let is_timed = |acceptor: &_| !defers_spares || !self.spares.is_spare(*acceptor);
            let timed = shared.cluster.connected_acceptors().filter(is_timed).collect();
            let link_delay = self.delay_by_load(shared).on_links;
            self.vote_times.begin_sample(now, slot, timed, link_delay);
        }
    }

    /// Counts an acceptor's vote (phase 2b). The vote that completes a quorum chooses the slot.
    pub(crate) fn on_vote(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        vote: Vote,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        let Vote { ballot, slot, .. } = vote;
        if ballot != self.ballot {
            // A value is chosen only by a quorum of votes at one ballot. This vote is for an
            // earlier leadership of this proposer.
            return None;
        }
        self.vote_times.on_vote(now, slot, vote.acceptor);
        let proposal = self.pipeline.count_vote(&vote)?;
        let quorum = shared.cluster.quorum();
        let votes = proposal.votes();
        let is_chosen = quorum.is_phase2(&votes);
        if is_chosen || planted(Bug::TellBeforeChosen) {
            let needs_value = |&learner: &LearnerId| {
                !proposal.are_votes_counted_by(learner)
                    || shared.stuck_learners.is_stuck(now, learner)
            };
            let learners = shared.cluster.peers().learners.iter().copied().filter(needs_value);
            proposal.send_to_learners(learners, ToLearner::Chosen, ballot, slot, out);
        }
        if !is_chosen {
            // The slot stays in flight until more votes arrive.
            return None;
        }
        let sent_at = proposal.sent_at();
        if shared.probes.is_enabled() && !self.pipeline.is_busy(0) {
            shared.distance.record_slot_time(now.since(sent_at));
        }
        let delay = spare_delay(shared);
        if !delay.is_zero()
            && self.spares.track_primary_quorum_lateness(&votes, sent_at, now, delay)
        {
            // For a while, acceptors that get their requests with a delay have still voted before
            // the preferred ones. So from now on, send requests first to the acceptors that have
            // voted in this slot.
            self.spares.send_deferred_accepts(quorum, out);
            self.spares.choose_primary_quorum(quorum, |acceptor| votes.contains(acceptor));
        }
        let next_epoch = self.pipeline.on_chosen(now, slot);
        out.push(Effect::Event(Event::Chosen { ballot, slot }));
        shared.log.on_chosen_through(self.pipeline.first_unchosen().previous());
        // The leadership ends only if the chosen slot has ended the epoch.
        shared.cluster.membership_if_later_epoch(next_epoch?).map(Transition::NextEpoch)
    }

    /// Handles a learner that cannot determine what was chosen in the slots `from_slot` to
    /// `through`, and asks the leader to decide them.
    pub(crate) fn on_resolve_slots(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        learner: LearnerId,
        from_slot: Slot,
        through: Slot,
    ) -> Option<Transition> {
        self.fill_with_noops(through, shared.config.settings.fill_slots_max);
        // The leader no longer has the values below its first unchosen slot, and the acceptors that
        // voted for them may be gone. Only a new phase 1 can find those values.
        let from_slot = from_slot.max(shared.cluster.first_slot_of_epoch());
        if from_slot >= self.pipeline.first_unchosen() {
            // These slots are still in the pipeline, and are sent again until they are chosen.
            return None;
        }
        if self.is_resigning() {
            // This leader is resigning. The learner will repeat its request to the next leader.
            return None;
        }
        let timeout = shared.config.settings.timeout;
        if now < self.no_phase1_for_learners_until
            || shared.leadership.was_deposed_within(now, timeout)
        {
            // Phase 1 interrupts the writes, so it must not run back to back.
            return None;
        }
        let is_responsive = |&acceptor: &AcceptorId| shared.is_responsive(now, acceptor, timeout);
        let has_source = shared.cluster.acceptors().iter().all(is_responsive)
            || self.pipeline.is_delivered(from_slot) && !planted(Bug::ElectForLateLearner);
        if has_source && shared.stuck_learners.may_be_slow(now, learner, timeout) {
            // The learner may just be slow, or its machine may have been away. It can fetch the
            // slot from another learner, or from a quorum while all acceptors can vote. On a busy
            // machine that takes a while, and phase 1 would only add to the load.
            return None;
        }
        shared.log.mark_unresolved_from(from_slot);
        shared.leadership.on_deposed(now);
        Some(Transition::PrepareAgain(StepDown::Fill))
    }

    /// Reserves no-ops in the unused slots through `through`, but in at most `slots_max` slots. An
    /// earlier leader may have left votes there, for which a learner is waiting.
    fn fill_with_noops(&mut self, through: Slot, slots_max: u64) {
        if self.pipeline.is_epoch_sealed() && !planted(Bug::FillAboveSeal) {
            // This leader has proposed to end the epoch, so all further slots belong to the next
            // one.
            return;
        }
        let limit = self.pipeline.next_slot().plus(slots_max);
        while self.pipeline.next_slot() <= through && self.pipeline.next_slot() < limit {
            self.pipeline.reserve_slot_for(Batch::noop());
        }
    }

    /// Sends the delayed accept requests to the acceptors outside the primary quorum (the spares),
    /// if they are due. Sends them early if the leader is resigning or the epoch is ending. Also
    /// sends them early if an acceptor of the primary quorum cannot vote; a spare then takes its
    /// place.
    pub(super) fn send_deferred_accepts_if_due(
        &mut self,
        shared: &Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        let quorum = shared.cluster.quorum();
        let can_vote = |acceptor: AcceptorId| {
            shared.cluster.is_connected(acceptor.node()) && shared.voters.can_vote(acceptor)
        };
        let is_due = self.deferred_accepts_due_at(shared).is_some_and(|due_at| due_at <= now);
        let mut primary_quorum =
            quorum.acceptors().iter().copied().filter(|&id| !self.spares.is_spare(id));
        if is_due || self.is_resigning_or_epoch_ending() || !primary_quorum.all(can_vote) {
            self.spares.send_deferred_accepts(quorum, out);
        }
        self.spares.choose_primary_quorum(quorum, can_vote);
    }

    /// Returns when to send the accept requests that are being held back from the acceptors that a
    /// quorum does not need. Returns `None` if there are no such requests.
    pub(super) fn deferred_accepts_due_at(&self, shared: &Shared) -> Option<Instant> {
        let unchosen = spare_delay(shared);
        let chosen = shared.config.settings.heartbeat.min(unchosen * CHOSEN_SLOT_DELAY_FACTOR);
        self.spares
            .due_at(SpareDelays { for_unchosen_slot: unchosen, for_chosen_slot: chosen }, |slot| {
                self.pipeline.next_in_flight_sent_at(slot)
            })
    }
}

/// Returns how long the accept request for an unchosen slot is held back from the acceptors that a
/// quorum does not need. This is never more than one heartbeat interval.
fn spare_delay(shared: &Shared) -> Duration {
    let settings = &shared.config.settings;
    shared.distance.spare_delay(settings).min(settings.heartbeat)
}
