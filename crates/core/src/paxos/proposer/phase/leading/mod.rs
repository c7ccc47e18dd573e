//! Phase 2 of Paxos: the leader proposes values until it is replaced or hands over.
//!
//! A leader can never be sure that it still leads, and safety does not need it to: the acceptors
//! refuse an outdated ballot. But a leader that stays on without a quorum keeps the other proposers
//! from taking over, and a leader that gives up too easily interrupts all writes. This file
//! contains the life of a leader: how it starts, what it does in each round, and when it stops.
//!
//! The leader's jobs have a file each:
//!
//! - `admission` decides which commands enter the queue.
//! - `accept` proposes batches and counts the votes.
//! - `control` proposes the leader's own commands, such as a higher format version.
//! - `format_poll` asks all nodes whether they allow that version.
//! - `handover` decides whether a faster proposer should lead, with the help of `load`, `drain`
//!   and `vote_times`.
//! - `reconfiguration` changes the members, and `calls` changes the table of machines.
//!
//! They work on four types: the `pipeline` of slots, the `spares` (the acceptors that get requests
//! later than the first quorum), the `heartbeats`, and the `change` of the members that is under
//! way.

mod accept;
mod admission;
mod calls;
mod change;
mod control;
mod drain;
mod format_poll;
mod handover;
mod heartbeats;
mod load;
mod pipeline;
mod reconfiguration;
mod spares;
mod vote_times;

use std::collections::BTreeMap;
use std::time::Duration;

#[cfg(test)]
pub(crate) use self::admission::WAIT_FOR_LINKS_AFTER_ELECTION;
pub use self::calls::Calling;
use self::change::MemberChange;
use self::control::ControlCommands;
use self::drain::Drain;
use self::format_poll::FormatPolls;
pub use self::format_poll::{FormatQuery, FormatReply};
pub use self::handover::AutomaticHandover;
use self::heartbeats::Heartbeats;
use self::load::{Throughput, Work};
pub(crate) use self::pipeline::Pipeline;
use self::spares::SpareAcceptors;
use self::vote_times::VoteTimes;
use super::Transition;
use crate::paxos::event::{Event, StepDown};
use crate::paxos::message::{JournalPressure, Outbound, Refusal, ToGateway, ToPreVoteResponder};
use crate::paxos::proposer::shared::{
    LoadDelay, SLOW_LEARNER_ELECTION_TIMEOUTS, Shared, Successor,
};
use crate::paxos::proposer::{Effect, ProposerSettings};
use crate::types::planted::{Bug, planted};
use crate::types::{
    AcceptorId, Ballot, Batch, CommandId, FormatVersion, Instant, NodeId, ProposerId, Slot, Tally,
};

/// The reason why a proposer does not hand over leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandOverRefusal {
    /// This proposer is not the leader.
    NotLeader,
    /// The leader is changing the members, or is handing over already.
    Busy,
    /// The leader has no link to the successor, or the successor's machine has no vote.
    Unreachable,
}

/// The outcome of a successful phase 1.
#[derive(Debug)]
pub(super) struct WonElection {
    /// The ballot that a quorum has promised.
    pub(super) ballot: Ballot,
    /// The acceptors that have promised `ballot`.
    pub(super) promised_by: Tally,
    /// How long phase 1 took.
    pub(super) phase1_duration: Duration,
    /// The values that must be proposed in the slots of earlier leaders: in each slot, the accepted
    /// value with the highest ballot, or a no-op.
    pub(super) to_propose: BTreeMap<Slot, Batch>,
    /// The first slot for new commands.
    pub(super) next_slot: Slot,
    /// Whether the slot before `next_slot` holds a seal, the command that ends the epoch.
    pub(super) is_epoch_sealed: bool,
}

/// The state of a leader, for one ballot within one epoch.
///
/// Handlers only queue commands and reserve slots. [`Self::flush`] sends the proposals, so it must
/// follow each batch of inputs. [`Self::tick`] sends the heartbeats, and checks that a quorum still
/// replies.
///
/// The leadership ends when a handler returns a [`Transition`], and [`Self::on_step_down`] is then
/// the last call. A new ballot or epoch gets a new `Leading`. So a later leadership never relies on
/// a proposal of this one, which may have been lost.
#[derive(Debug)]
pub(crate) struct Leading {
    /// The ballot of all proposals of this leader.
    ballot: Ballot,
    /// The acceptors that have promised `ballot` in phase 1.
    promised_by: Tally,
    elected_at: Instant,
    /// Until this time, a refusal with a higher ballot probably comes from a rival's election. The
    /// leader then steps down, instead of repeating phase 1 at once.
    expect_rival_until: Instant,
    /// A learner that cannot determine a slot's value can make the leader repeat phase 1. Until
    /// this time, the leader does not repeat phase 1 for that reason.
    no_phase1_for_learners_until: Instant,
    /// The slots that are reserved, in flight, or chosen but not known to be delivered.
    pipeline: Pipeline,
    /// Which acceptors get accept requests at once, and the requests that are held back from the
    /// others.
    spares: SpareAcceptors,
    /// The heartbeat timer, and when each acceptor last replied.
    heartbeats: Heartbeats,
    /// Tracks the commands that the leader has proposed by itself, such as a higher format version.
    control_commands: ControlCommands,
    /// Asks the other nodes which format version they allow.
    format_polls: FormatPolls,
    /// The commands that learners have submitted and that are queued or proposed, so that
    /// duplicates can be dropped. A command that advances the lease clock (a tick) is keyed by the
    /// number of the previous tick. Any other command has the key `None`.
    learner_commands: BTreeMap<Option<u64>, CommandId>,
    /// The change of the members that is under way.
    member_change: Option<Box<MemberChange>>,
    /// The latest time at which the leader resigns. `Some` only while it is finishing its slots in
    /// order to resign.
    resign_by: Option<Instant>,
    /// The proposer that this leader was asked to hand over to.
    successor: Option<Successor>,
    /// How long each acceptor takes to vote.
    vote_times: VoteTimes,
    /// How much this leader has proposed in its busiest second.
    throughput: Throughput,
    /// Holds new commands back while the leader measures its round trips without load.
    drain: Drain,
    /// Since when another proposer has seemed to be a clearly faster leader.
    slower_since: Option<Instant>,
}

impl Leading {
    /// Begins to lead, and reserves slots for the commands with which every leadership starts.
    pub(super) fn start(shared: &mut Shared, now: Instant, election: WonElection) -> Self {
        let WonElection {
            ballot,
            promised_by: promised,
            phase1_duration: duration,
            to_propose,
            next_slot,
            is_epoch_sealed,
        } = election;
        let settings = &shared.config.settings;
        // If a learner's request caused this phase 1, do not repeat phase 1 for a while. Similar
        // requests that are still arriving are outdated, and repeated elections would starve the
        // writes.
        let keep_ballot_for =
            if shared.log.has_unresolved_slot() && !planted(Bug::RepeatPhase1AtOnce) {
                (duration * 2).min(settings.timeout * SLOW_LEARNER_ELECTION_TIMEOUTS)
            } else {
                Duration::ZERO
            };
        let is_near = |acceptor: AcceptorId| shared.cluster.peers().near.contains(&acceptor.node());
        let mut leading = Self {
            ballot,
            promised_by: promised,
            elected_at: now,
            // If another proposer is running an election too, the acceptors' refusals will take
            // about as long to arrive as their promises did.
            expect_rival_until: now + settings.heartbeat + duration * 2,
            no_phase1_for_learners_until: now + keep_ballot_for,
            pipeline: Pipeline::new(now, to_propose, next_slot, is_epoch_sealed),
            spares: SpareAcceptors::new(shared.cluster.quorum(), &promised, is_near),
            heartbeats: Heartbeats::new(now, shared.cluster.acceptors()),
            control_commands: ControlCommands::new(next_slot.previous()),
            format_polls: FormatPolls::default(),
            learner_commands: BTreeMap::new(),
            member_change: None,
            resign_by: None,
            successor: None,
            vote_times: VoteTimes::default(),
            throughput: Throughput::default(),
            drain: Drain::default(),
            slower_since: None,
        };
        // Propose something at once, to settle any earlier change of the members. A previous leader
        // may have proposed a change that no acceptor of this quorum has seen. Once a slot of this
        // leader is chosen, that change can never take effect, and the nodes that it would have
        // added are not needed.
        if !is_epoch_sealed
            && shared.log.format() >= Some(FormatVersion::MEMBERS)
            && !planted(Bug::LeadInSilence)
            && !leading.propose_new_term(shared, now)
        {
            leading.pipeline.reserve_slot_for(Batch::noop());
        }
        leading.propose_first_file_record(shared);
        shared.leadership.on_elected();
        shared.log.clear_unresolved_slot();
        leading
    }

    pub(crate) const fn ballot(&self) -> Ballot {
        self.ballot
    }

    pub(crate) const fn pipeline(&self) -> &Pipeline {
        &self.pipeline
    }

    /// Returns whether the load is high enough to keep the CPUs busy.
    pub(super) fn is_busy(&self, shared: &Shared) -> bool {
        self.pipeline.is_busy(shared.submissions.queue().len())
    }

    /// Returns the delay that the commands which are queued or in flight can explain.
    pub(super) fn delay_by_load(&self, shared: &Shared) -> LoadDelay {
        if planted(Bug::BlameLeaderForLoad) {
            return LoadDelay::default();
        }
        let commands = self.pipeline.commands_in_flight() + shared.submissions.queue().len();
        let work = Work { commands, bytes: self.pipeline.window().bytes() };
        self.throughput.time_for(work, !self.pipeline.are_all_slots_chosen())
    }

    /// Returns the usual time from an accept request to the vote of each acceptor.
    pub(super) fn vote_times(&self, shared: &Shared) -> BTreeMap<AcceptorId, Duration> {
        self.vote_times.medians(&shared.cluster)
    }

    /// Returns how long the timed writes can have waited in the links to other machines.
    pub(super) fn link_delay(&self) -> Duration {
        self.vote_times.link_delay()
    }

    pub(super) fn check_invariants(&self, shared: &Shared) {
        let quorum = shared.cluster.quorum();
        assert!(self.ballot.proposer == shared.config.me, "a leader has a ballot of its own");
        assert!(
            self.ballot.round <= shared.leadership.highest_round(),
            "its next ballot is higher"
        );
        assert!(quorum.is_phase1(&self.promised_by), "a quorum has promised a leader's ballot");
        self.pipeline.check_invariants(quorum);
    }

    /// Returns when `tick` must be called next.
    pub(super) fn deadline(&self, shared: &Shared) -> Instant {
        let change = self.member_change.as_ref().map(|change| change.deadline());
        let others = [self.resign_by, self.deferred_accepts_due_at(shared), change];
        others.into_iter().flatten().fold(self.heartbeats.due_at(), Instant::min)
    }

    /// Sends the proposals that the inputs since the last call have produced.
    pub(super) fn flush(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        // Advance a change of the members first, because it may pause new proposals.
        self.advance_change(shared, now, out);
        if shared.submissions.has_commands_awaiting_format() {
            let admission = self.admission(shared, now);
            shared.submissions.release_commands_awaiting_format(&admission, out);
        }
        self.advance_drain(shared, now, out);
        self.propose_batches(shared, now, out);
        self.send_deferred_accepts_if_due(shared, now, out);
        self.resign_once_idle_or_overdue(shared, now, out)
    }

    /// Does the periodic work, once in each heartbeat interval.
    pub(super) fn tick(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        if let Some(resigned) = self.resign_once_idle_or_overdue(shared, now, out) {
            return Some(resigned);
        }
        if now < self.heartbeats.due_at() {
            // No heartbeat is due. The timer fired for delayed accept requests or for a change of
            // the members, and `flush` handles both.
            return None;
        }
        let timeout = shared.election_timeout(now) + shared.distance.extra_timeout_for_round_trip();
        self.heartbeats.merge_reply_times(&shared.voters);
        if let Some(stall) =
            self.heartbeats.own_stall_duration(now).filter(|_| !planted(Bug::BlameAcceptors))
        {
            self.heartbeats.discount_stall(now, stall);
            if stall > shared.config.settings.timeout / 2 {
                // The other proposers may have begun an election while this process was stalled.
                self.expect_rival_until = now + timeout;
            }
        }
        let responsive = self.heartbeats.responsive_acceptors(now, timeout, &shared.voters);
        if !shared.cluster.quorum().is_phase2(&responsive) {
            // Make way for a proposer that may still reach a quorum.
            return Some(Transition::StepDown(StepDown::NoQuorum));
        }
        let resend = shared.config.settings.resend;
        self.pipeline.resend_overdue(now, resend, self.ballot, shared.cluster.acceptors(), out);
        self.propose_format_raise(shared, now);
        self.propose_new_term(shared, now);
        self.propose_quota_if_changed(shared);
        self.readmit_acceptors(shared, now, out);
        self.begin_automatic_promotion(shared, now);
        self.send_heartbeats(shared, now, out);
        None
    }

    pub(super) fn send_heartbeats(&mut self, shared: &Shared, now: Instant, out: &mut Vec<Effect>) {
        self.heartbeats.send(shared, now, self.ballot, self.pipeline.first_unchosen(), out);
    }

    /// Applies new settings. `adjust_time` is applied to the time of each acceptor's last reply, so
    /// that a shorter timeout does not expire at once.
    pub(super) fn on_settings(
        &mut self,
        now: Instant,
        settings: &ProposerSettings,
        adjust_time: impl Fn(&mut Instant),
    ) {
        self.heartbeats.on_settings(now + settings.heartbeat, adjust_time);
    }

    /// Sends `node` what it may have missed while its link was down.
    pub(super) fn on_link_up(&self, shared: &Shared, node: NodeId, out: &mut Vec<Effect>) {
        let ballot = self.ballot;
        let acceptor = AcceptorId(node);
        if shared.cluster.acceptors().contains(&acceptor) {
            self.pipeline.resend_to(acceptor, ballot, out);
            out.push(Effect::Send(Outbound::Witness(
                acceptor,
                ToPreVoteResponder::Heartbeat { ballot },
            )));
        }
        if shared.cluster.peers().gateways.contains(&node) {
            let format = shared.log.format().unwrap_or_default();
            out.push(Effect::Send(Outbound::Gateway(node, ToGateway::Leading { ballot, format })));
        }
    }

    /// Records how full an acceptor's journal is, unless the reply is for an earlier ballot.
    pub(super) fn on_heartbeat_ack(
        &mut self,
        acceptor: AcceptorId,
        ballot: Ballot,
        pressure: JournalPressure,
    ) {
        if ballot == self.ballot {
            self.heartbeats.on_journal_pressure(acceptor, pressure);
        }
    }

    /// Handles a learner's report that it has delivered every slot through `slot`. `is_new_format`
    /// says whether the report has named a higher format version than was known.
    pub(super) fn on_delivered(
        &mut self,
        shared: &Shared,
        now: Instant,
        slot: Slot,
        is_new_format: bool,
        out: &mut Vec<Effect>,
    ) {
        if is_new_format {
            // In a new cluster, the first key-value requests are waiting for the next format
            // version. So propose it now, instead of with the next heartbeat.
            self.propose_format_raise(shared, now);
            self.propose_new_term(shared, now);
            // Until a gateway knows the version, it sends writes without their guards.
            heartbeats::announce_to_gateways(shared, self.ballot, out);
        }
        self.propose_first_file_record(shared);
        self.pipeline.on_delivered(slot);
    }

    /// Handles an acceptor's refusal of `ballot`.
    pub(super) fn on_nack(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        ballot: Ballot,
        refusal: Refusal,
    ) -> Option<Transition> {
        if ballot != self.ballot {
            // The refusal is late, and concerns an earlier ballot.
            return None;
        }
        match refusal {
            Refusal::Promised(higher) => Some(self.on_higher_promise(shared, now, higher)),
            Refusal::Trimmed(slot) => {
                self.pipeline.discard_through(slot);
                None
            }
            // These refusals do not mean that the ballot is outdated. The slot stays in flight, and
            // is sent again.
            Refusal::BeyondWindow(_) | Refusal::OtherValue | Refusal::NotPromised => None,
        }
    }

    /// Decides what to do after an acceptor has promised the `higher` ballot.
    ///
    /// Normally the leader tries at once to lead again. But it assumes a rival if it is outbid
    /// twice within a timeout, right after its election, or after a long stall. It then becomes a
    /// follower for a random time, so that the two proposers do not keep replacing each other.
    fn on_higher_promise(&self, shared: &mut Shared, now: Instant, higher: Ballot) -> Transition {
        let is_repeated = shared.leadership.was_deposed_within(now, shared.config.settings.timeout);
        let has_rival =
            now < self.expect_rival_until && !higher.is_manual() && !planted(Bug::FightRival);
        shared.leadership.on_deposed(now);
        if is_repeated
            || has_rival
            || shared.is_shutting_down
            || shared.live_leader_ballot(now).is_some()
        {
            Transition::StepDown(StepDown::Deposed(higher))
        } else {
            Transition::PrepareAgain(StepDown::Deposed(higher))
        }
    }

    /// Handles the heartbeat of another leader.
    pub(super) fn on_heartbeat(
        &self,
        shared: &Shared,
        now: Instant,
        ballot: Ballot,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        if ballot < self.ballot {
            // The sender has been replaced, and will learn that from this leader's heartbeats.
            return None;
        }
        if self.heartbeats.own_stall_duration(now).is_some() {
            // This leader was replaced while its process was stalled. Send the overdue heartbeat
            // anyway. It shows the other proposers that the old leader was only slow, so they
            // lengthen their election timeout.
            out.extend(shared.cluster.peers().heartbeats(self.ballot));
        }
        Some(Transition::FollowLeader(ballot))
    }

    /// Handles an acceptor's report that it receives heartbeats from another leader, and has
    /// `promised` this ballot. Steps down if that ballot is higher.
    ///
    /// A replaced leader must stop its heartbeats. A node that still receives them does not look
    /// for a route to the new leader through a third node.
    pub(super) fn on_other_leader_heard(&self, promised: Ballot) -> Option<Transition> {
        let is_replaced = self.ballot < promised && !planted(Bug::LeadBesideSuccessor);
        is_replaced.then_some(Transition::StepDown(StepDown::Deposed(promised)))
    }

    /// Begins to hand over to `successor`. [`Self::flush`] resigns once the slots are finished.
    pub(crate) fn hand_over(
        &mut self,
        shared: &Shared,
        now: Instant,
        successor: ProposerId,
    ) -> Result<(), HandOverRefusal> {
        if successor == shared.config.me {
            return Ok(());
        }
        let is_changing =
            self.member_change.as_ref().is_some_and(|change| !change.is_replaceable());
        if self.is_resigning() || self.pipeline.is_epoch_sealed() || is_changing {
            return Err(HandOverRefusal::Busy);
        }
        let is_known = shared.cluster.peers().proposers.contains(&successor);
        if !is_known || !shared.cluster.can_take_over_leadership(successor) {
            return Err(HandOverRefusal::Unreachable);
        }
        self.resign_by = Some(now + shared.config.settings.drain);
        self.member_change = None;
        self.successor = Some(Successor { proposer: successor, is_operators_choice: false });
        Ok(())
    }

    /// Like [`Self::hand_over`], at an operator's request. `successor` will not hand over by
    /// itself, and may be this leader.
    pub(crate) fn hand_over_for_operator(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        successor: ProposerId,
    ) -> Result<(), HandOverRefusal> {
        if successor == shared.config.me {
            if self.is_resigning() {
                return Err(HandOverRefusal::Busy);
            }
            shared.handover_policy.set_pinned(true);
            return Ok(());
        }
        self.hand_over(shared, now, successor)?;
        self.successor = Some(Successor { proposer: successor, is_operators_choice: true });
        Ok(())
    }

    /// Begins to shut down. An idle leader resigns at once.
    pub(super) fn on_shutdown_requested(
        &mut self,
        shared: &Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        self.resign_by = Some(now + shared.config.settings.drain);
        self.resign_once_idle_or_overdue(shared, now, out)
    }

    /// If the leader is handing over or shutting down, resigns once no command is left or
    /// `resign_by` has passed.
    fn resign_once_idle_or_overdue(
        &mut self,
        shared: &Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        let resign_by = self.resign_by?;
        let is_drained =
            self.pipeline.are_all_slots_chosen() && shared.submissions.queue().is_empty();
        if !is_drained && now < resign_by {
            return None;
        }
        self.send_deferred_accepts_if_due(shared, now, out);
        self.resign_at_acceptors(shared, out);
        shared.appoint_successor(self.successor, self.ballot, out);
        Some(Transition::Resigned)
    }

    /// Tells the acceptors' pre-vote responders that this leader's heartbeats no longer count.
    pub(super) fn resign_at_acceptors(&self, shared: &Shared, out: &mut Vec<Effect>) {
        for &acceptor in shared.cluster.acceptors() {
            let resign = ToPreVoteResponder::Resign { ballot: self.ballot };
            out.push(Effect::Send(Outbound::Witness(acceptor, resign)));
        }
    }

    /// Reports the end of this leadership, and returns the commands in flight to their gateways.
    /// They are abandoned rather than refused, because the next leader may still get them chosen.
    pub(super) fn on_step_down(
        &self,
        shared: &mut Shared,
        now: Instant,
        cause: StepDown,
        out: &mut Vec<Effect>,
    ) {
        shared.leadership.on_stepped_down(self.ballot);
        out.push(Effect::Event(Event::SteppedDown { ballot: self.ballot, cause }));
        let proposer = shared.config.me;
        let reason = shared.reject_reason(now);
        for ((gateway, number), ids) in self.pipeline.commands_by_message() {
            let reason = reason.clone();
            let message = if planted(Bug::RefuseInFlight) {
                ToGateway::Refused { proposer, number, ids, reason }
            } else {
                ToGateway::Abandoned { proposer, number, ids, reason }
            };
            out.push(Effect::Send(Outbound::Gateway(gateway, message)));
        }
    }

    /// Returns whether the leader is handing over or shutting down, and only finishes the commands
    /// that it already has.
    const fn is_resigning(&self) -> bool {
        self.resign_by.is_some()
    }

    /// Returns whether the epoch is about to end, so that not even queued commands get a slot.
    fn is_epoch_ending(&self) -> bool {
        self.pipeline.is_epoch_sealed()
            || self.member_change.as_ref().is_some_and(|change| change.are_writes_paused())
    }

    /// Returns whether the leader must not begin anything new.
    fn is_resigning_or_epoch_ending(&self) -> bool {
        self.is_resigning() || self.is_epoch_ending()
    }
}
