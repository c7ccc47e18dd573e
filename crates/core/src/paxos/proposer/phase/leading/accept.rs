//! Phase 2: the leader writes values. It proposes one batch for each slot, with many in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::types::{
    AcceptorId, Backoff, Ballot, Batch, BatchDigest, Bug, CommandId, Instant, LearnerId, NodeId,
    Quorum, Slot, Tally, planted,
};

use super::change::Change;
use super::queue::{MessageId, Owner, Taken, by_source};
use super::spares::{CHOSEN_DELAYS, Delays, Spares};
use super::{Current, Effect, Event, Phase, Proposer, StepDown};
use crate::paxos::message::{
    Accepted, JournalPressure, Outbound, ToAcceptor, ToGateway, ToLearner, ToWitness, Vote,
};
use crate::paxos::window::{self, Share, Window};

/// With so much on its way, a leader is busy.
const BUSY_COMMANDS: usize = 32;
const BUSY_BYTES: usize = 64 << 10;

#[derive(Debug)]
struct InFlight {
    batch: Batch,
    digest: BatchDigest,
    votes: Tally,
    voters: usize,
    owners: Vec<Owner>,
    /// The only learner that counts the votes. See [`ToAcceptor::Accept`].
    learner: Option<LearnerId>,
    sent_at: Instant,
    share: Share,
    /// Acceptors write every copy, so many copies would make slow disks even slower.
    resends: Backoff<4>,
}

/// The state of phase 2.
#[derive(Debug)]
pub(super) struct Leading {
    pub(super) ballot: Ballot,
    pub(super) elected_at: Instant,
    /// Until then, a higher ballot is probably that of a rival who is being elected.
    pub(super) contested_until: Instant,
    /// Until then, no learner makes it repeat phase 1.
    pub(super) settled_until: Instant,
    /// The change of the members that is under way.
    pub(super) change: Option<Box<Change>>,
    /// Whether the last slot contains a seal, which ends the epoch. Nothing may follow it.
    pub(super) is_sealed: bool,
    /// Slots with values that phase 1 found. They are proposed first.
    open: BTreeMap<Slot, Batch>,
    next_slot: Slot,
    /// The first slot in which no earlier leader had proposed anything, as far as this one knows.
    first_own: Slot,
    in_flight: BTreeMap<Slot, InFlight>,
    window: Window,
    /// The slot that was chosen last, and when. Later ones have waited behind it until then.
    last_chosen: (Slot, Instant),
    /// The highest slot for which this leader has counted a quorum itself.
    pub(super) confirmed: Slot,
    /// Commands that are in flight, or chosen but not delivered yet. If a gateway repeats one of
    /// them, it is not proposed again. Otherwise slow learners would fall behind more and more.
    pub(super) ids: BTreeSet<CommandId>,
    /// The learners' commands on their way: one tick for each `after`, and one other command.
    pub(super) ticks: BTreeMap<Option<u64>, CommandId>,
    /// Commands that are chosen, but not known to be delivered.
    undelivered: BTreeMap<Slot, Vec<CommandId>>,
    /// The last slot that a learner has delivered.
    delivered: Slot,
    acceptors: BTreeSet<AcceptorId>,
    /// Those that have promised its ballot in phase 1.
    promised: Tally,
    spares: Spares,
    heard: BTreeMap<AcceptorId, Instant>,
    pressure: BTreeMap<AcceptorId, JournalPressure>,
    heartbeat_at: Instant,
    draining_until: Option<Instant>,
}

impl Leading {
    pub(super) fn new(
        now: Instant,
        ballot: Ballot,
        open: BTreeMap<Slot, Batch>,
        next_slot: Slot,
        quorum: &Quorum,
        promised: &Tally,
        near: &BTreeSet<NodeId>,
    ) -> Self {
        let acceptors = quorum.acceptors().clone();
        Self {
            ballot,
            elected_at: now,
            contested_until: now,
            settled_until: now,
            change: None,
            is_sealed: false,
            open,
            next_slot,
            first_own: next_slot,
            in_flight: BTreeMap::new(),
            window: Window::default(),
            last_chosen: (Slot::ZERO, now),
            confirmed: Slot::ZERO,
            ids: BTreeSet::new(),
            ticks: BTreeMap::new(),
            undelivered: BTreeMap::new(),
            delivered: Slot::ZERO,
            // A quorum has just answered in phase 1. The other acceptors get one timeout too.
            heard: acceptors.iter().map(|&acceptor| (acceptor, now)).collect(),
            acceptors,
            promised: *promised,
            spares: Spares::new(quorum, promised, |acceptor| near.contains(&acceptor.node())),
            pressure: BTreeMap::new(),
            heartbeat_at: now,
            draining_until: None,
        }
    }

    pub(super) fn check_invariants(&self, quorum: &Quorum) {
        assert!(quorum.is_phase1(&self.promised), "a quorum has promised a leader's ballot");
        let is_used = |slot: &Slot| *slot < self.next_slot;
        assert!(self.open.keys().next_back().is_none_or(is_used), "the next slot is not open");
        for (slot, proposal) in &self.in_flight {
            assert!(is_used(slot) && !self.open.contains_key(slot), "a slot is proposed once");
            assert_eq!(proposal.votes.answers(), proposal.voters, "each vote counts once");
            assert!(!quorum.is_phase2(&proposal.votes), "a chosen slot is not in flight");
            let is_seal = self.is_sealed && proposal.batch.sealed().is_some();
            assert!(!is_seal || slot.next() == self.next_slot, "nothing follows a seal");
        }
        let bytes: usize = self.in_flight.values().map(|it| it.share.bytes()).sum();
        assert_eq!(bytes, self.window.bytes(), "the window has the slots in flight");
    }

    pub(super) fn deadline(&self, delays: Delays) -> Instant {
        let change = self.change.as_ref().map(|change| change.deadline());
        let dues = [self.draining_until, self.spares_due_at(delays), change];
        dues.into_iter().flatten().fold(self.heartbeat_at, Instant::min)
    }

    fn spares_due_at(&self, delays: Delays) -> Option<Instant> {
        self.spares.due_at(delays, |first| Some(self.in_flight.range(first..).next()?.1.sent_at))
    }

    /// Sends the next heartbeat no later than `heartbeat_at`. `renew` updates the time of each
    /// acceptor's last answer.
    pub(super) fn shorten_waits(&mut self, heartbeat_at: Instant, renew: impl Fn(&mut Instant)) {
        self.heartbeat_at = self.heartbeat_at.min(heartbeat_at);
        self.heard.values_mut().for_each(renew);
    }

    /// For how long this leader stood still, if its heartbeat is overdue.
    pub(super) fn stall(&self, now: Instant) -> Option<Duration> {
        super::stalls::stall(now, self.heartbeat_at)
    }

    /// Proposes a no-op in the next slot.
    pub(super) fn propose_noop(&mut self) {
        self.open.insert(self.next_slot, Batch::noop());
        self.next_slot = self.next_slot.next();
    }

    /// Whether a slot is chosen in which this leader was the first to propose something.
    pub(super) fn is_settled(&self) -> bool {
        self.first_unchosen() > self.first_own
    }

    /// Whether a learner has reported every slot that an earlier leader may have chosen.
    pub(super) fn are_earlier_slots_delivered(&self) -> bool {
        self.delivered.next() >= self.first_own
    }

    /// The first slot in which nothing is proposed yet.
    pub(super) const fn next_slot(&self) -> Slot {
        self.next_slot
    }

    /// Whether no further slot may open: the epoch is about to end.
    pub(super) fn is_closed(&self) -> bool {
        self.is_sealed || self.change.as_ref().is_some_and(|change| change.is_draining())
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len() + self.open.len()
    }

    /// Whether the load may keep the CPUs busy, with so many commands `queued`.
    pub(super) fn is_busy(&self, queued: usize) -> bool {
        let commands: usize = self.in_flight.values().map(|it| it.owners.len()).sum();
        commands + queued >= BUSY_COMMANDS || self.window.bytes() >= BUSY_BYTES
    }

    /// The lowest slot that is not known to be chosen.
    pub(super) fn first_unchosen(&self) -> Slot {
        let in_flight = self.in_flight.keys().next().copied().unwrap_or(self.next_slot);
        let open = self.open.keys().next().copied().unwrap_or(self.next_slot);
        in_flight.min(open)
    }

    pub(super) fn current(&self) -> Option<Current> {
        let (&slot, newest) = self.in_flight.iter().next_back()?;
        Some(Current {
            slot,
            ballot: self.ballot,
            batch: newest.batch.clone(),
            votes: newest.voters,
        })
    }

    pub(super) fn is_draining(&self) -> bool {
        self.draining_until.is_some()
    }

    pub(super) fn drain_until(&mut self, until: Instant) {
        self.draining_until = Some(until);
    }

    pub(super) fn drain_is_over(&self, now: Instant) -> bool {
        self.draining_until.is_some_and(|until| now >= until)
    }

    pub(super) fn on_pressure(&mut self, acceptor: AcceptorId, pressure: JournalPressure) {
        self.pressure.insert(acceptor, pressure);
    }

    /// Another node says that every slot through `slot` is chosen.
    pub(super) fn settle_through(&mut self, slot: Slot) {
        let rest = self.in_flight.split_off(&slot.next());
        let settled = std::mem::replace(&mut self.in_flight, rest);
        for proposal in settled.into_values() {
            self.window.leave(proposal.share);
            for id in proposal.into_names() {
                self.ids.remove(&id);
            }
        }
        self.open = self.open.split_off(&slot.next());
    }

    /// A learner has delivered every slot through `slot`, and has notified the gateways. If a
    /// gateway still repeats a command, it has missed the notice. Then the command is proposed
    /// again, so that the learners send the outcome again.
    pub(super) fn on_delivered(&mut self, slot: Slot) {
        self.delivered = self.delivered.max(slot);
        let rest = self.undelivered.split_off(&slot.next());
        for id in std::mem::replace(&mut self.undelivered, rest).into_values().flatten() {
            self.ids.remove(&id);
        }
    }

    fn await_delivery(&mut self, slot: Slot, chosen: InFlight) {
        let ids = chosen.into_names();
        if slot > self.delivered {
            self.undelivered.insert(slot, ids.collect());
        } else {
            ids.for_each(|id| {
                self.ids.remove(&id);
            });
        }
    }

    /// Puts `batch` into a slot of its own, which is proposed next. Returns that slot.
    pub(super) fn propose_alone(&mut self, batch: Batch) -> Slot {
        self.open.insert(self.next_slot, batch);
        self.next_slot = self.next_slot.next();
        self.next_slot.previous()
    }

    /// Sends `acceptor` every proposal in flight that it has not voted for.
    pub(super) fn resend_to(&self, acceptor: AcceptorId, out: &mut Vec<Effect>) {
        let first_unchosen = self.first_unchosen();
        for (&slot, proposal) in &self.in_flight {
            proposal.resend_to(acceptor, self.ballot, slot, first_unchosen, out);
        }
    }

    /// Sends proposals again that were not chosen within `timeout`. The wait then doubles each
    /// time.
    fn resend_overdue(&mut self, now: Instant, timeout: Duration, out: &mut Vec<Effect>) {
        let first_unchosen = self.first_unchosen();
        let (chosen, chosen_at) = self.last_chosen;
        let backlog = self.window.timeout();
        for (&slot, proposal) in &mut self.in_flight {
            let has_waited = slot > chosen && !planted(Bug::ResendBehindBacklog);
            let since = if has_waited { chosen_at.max(proposal.sent_at) } else { proposal.sent_at };
            if now.since(since) < backlog.max(proposal.resends.wait(timeout)) {
                continue;
            }
            proposal.sent_at = now;
            proposal.resends.grow();
            for &acceptor in &self.acceptors {
                proposal.resend_to(acceptor, self.ballot, slot, first_unchosen, out);
            }
        }
    }

    /// The ids of the commands in flight, grouped by message.
    pub(super) fn into_owners(self) -> BTreeMap<MessageId, Vec<CommandId>> {
        by_source(self.in_flight.into_values().flat_map(|proposal| proposal.owners))
    }

    /// If too many acceptors have full journals for a quorum, returns the learners that prevent
    /// them from being trimmed.
    pub(super) fn full_because_of(&self, quorum: &Quorum) -> Option<BTreeSet<LearnerId>> {
        let open: Tally = self
            .acceptors
            .iter()
            .copied()
            .filter(|acceptor| !self.pressure.get(acceptor).is_some_and(|it| it.full))
            .collect();
        if quorum.is_phase2(&open) {
            return None;
        }
        Some(self.pressure.values().flat_map(|it| it.lagging.iter().copied()).collect())
    }
}

impl InFlight {
    fn into_names(self) -> impl Iterator<Item = CommandId> {
        self.owners.into_iter().map(|(_, id)| id)
    }

    fn accept(&self, ballot: Ballot, slot: Slot, first_unchosen: Slot) -> ToAcceptor {
        let (learner, batch) = (self.learner, self.batch.clone());
        ToAcceptor::Accept { ballot, slot, first_unchosen, learner, batch }
    }

    /// Whether `learner` counts the votes itself.
    fn counts(&self, learner: LearnerId) -> bool {
        self.learner.is_none_or(|it| it == learner)
    }

    /// Sends the value to `learners`.
    fn tell(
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

    fn resend_to(
        &self,
        acceptor: AcceptorId,
        ballot: Ballot,
        slot: Slot,
        first_unchosen: Slot,
        out: &mut Vec<Effect>,
    ) {
        if !self.votes.contains(acceptor) {
            let accept = self.accept(ballot, slot, first_unchosen);
            out.push(Effect::Send(Outbound::Acceptor(acceptor, accept)));
        }
    }
}

impl Proposer {
    /// Proposes batches until the window is full: first the values that phase 1 found, then
    /// commands from the queue.
    pub(super) fn propose(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let (is_far, overlaps, stamps) =
            (self.is_quorum_far(), self.overlaps_slots(), self.stamps());
        let (spare_delay, slots_max) = (self.spare_delays().open, self.window_slots());
        let Some(membership) = &self.membership else { return };
        let Phase::Leading(leading) = &mut self.phase else { return };
        let fits = if planted(Bug::OverfillBatch) { usize::MAX } else { self.command_bytes_max };
        let bytes_max = self.config.settings.batch_bytes_max.min(fits);
        let (settings, limits) =
            (&self.config.settings, (bytes_max, self.config.settings.batch_commands_max));
        while leading.in_flight.len() < slots_max {
            let ahead = if overlaps { 0 } else { leading.in_flight.len() };
            let (slot, taken) = if let Some(open) = leading.open.first_entry() {
                if leading.window.bytes() >= window::BYTES_MAX {
                    return;
                }
                let (slot, batch) = open.remove_entry();
                (slot, Taken { write_bytes: batch.len(), batch, owners: Vec::new() })
            } else if leading.is_closed()
                || !self.queue.is_worth_a_slot(settings, ahead, &leading.window)
            {
                return;
            } else {
                let slot = leading.next_slot;
                leading.next_slot = slot.next();
                let stamp_ms = || {
                    stamps.then(|| {
                        self.config.clock_ms(now).saturating_add_signed(self.clock_step_ms)
                    })
                };
                (slot, self.queue.take_batch(limits, &leading.window, stamp_ms))
            };
            let Taken { batch, owners, write_bytes } = taken;
            leading.ids.extend(owners.iter().map(|&(_, id)| id));
            let ballot = leading.ballot;
            let learner = self.peers.counting_learner(membership.epoch(), &self.up);
            let proposal = InFlight {
                digest: batch.digest(),
                batch,
                votes: Tally::default(),
                voters: 0,
                owners,
                learner: learner.filter(|_| !is_far),
                sent_at: now,
                share: leading.window.enter(now, write_bytes),
                resends: Backoff::default(),
            };
            out.push(Effect::Event(Event::Proposed { ballot, slot, bytes: proposal.batch.len() }));
            let first_unchosen = leading.first_unchosen().min(slot);
            let is_thrifty = !spare_delay.is_zero() && leading.spares.exist(membership.quorum());
            for &acceptor in &leading.acceptors {
                if !is_thrifty || !leading.spares.contains(acceptor) {
                    let accept = proposal.accept(ballot, slot, first_unchosen);
                    out.push(Effect::Send(Outbound::Acceptor(acceptor, accept)));
                }
            }
            if is_thrifty {
                let accept = proposal.accept(ballot, slot, first_unchosen);
                leading.spares.owe(slot, accept, proposal.batch.len(), now);
            }
            let counting = self.peers.learners.iter().copied().filter(|&it| proposal.counts(it));
            proposal.tell(counting, ToLearner::Proposed, ballot, slot, out);
            let displaced = leading.in_flight.insert(slot, proposal);
            assert!(displaced.is_none(), "one batch per slot and ballot");
        }
    }

    /// Sends the waiting requests to the spares when they are due. Does it at once if an acceptor
    /// of the front cannot vote, or if this leader is about to stop.
    pub(super) fn tell_spares(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let delays = self.spare_delays();
        let Some(membership) = &self.membership else { return };
        let Phase::Leading(leading) = &mut self.phase else { return };
        let can_vote = |acceptor: AcceptorId| {
            self.up.contains(&acceptor.node()) && self.voters.votes(acceptor)
        };
        let is_due = leading.spares_due_at(delays).is_some_and(|at| at <= now);
        let mut front = leading.acceptors.iter().filter(|&&it| !leading.spares.contains(it));
        if is_due || leading.is_draining() || leading.is_closed() || !front.all(|&it| can_vote(it))
        {
            leading.spares.tell(membership.quorum(), out);
        }
        leading.spares.choose(membership.quorum(), can_vote);
    }

    /// How much later the spares get a request. It is never more than a heartbeat.
    pub(super) fn spare_delays(&self) -> Delays {
        let heartbeat = self.config.settings.heartbeat;
        let open = self.spare_delay().min(heartbeat);
        Delays { open, chosen: heartbeat.min(open * CHOSEN_DELAYS) }
    }

    pub(super) fn on_vote(&mut self, now: Instant, vote: Vote, out: &mut Vec<Effect>) {
        let spare_delay = self.spare_delays().open;
        let Some(membership) = &self.membership else { return };
        let Phase::Leading(leading) = &mut self.phase else { return };
        if vote.ballot != leading.ballot {
            return;
        }
        let Some(proposal) = leading.in_flight.get_mut(&vote.slot) else { return };
        if proposal.digest != vote.digest || !proposal.votes.insert(vote.acceptor) {
            return;
        }
        proposal.voters += 1;
        let is_chosen = membership.quorum().is_phase2(&proposal.votes);
        if is_chosen || planted(Bug::TellBeforeChosen) {
            let must_hear = |&it: &LearnerId| !proposal.counts(it) || self.stuck.contains(now, it);
            let others = self.peers.learners.iter().copied().filter(must_hear);
            proposal.tell(others, ToLearner::Chosen, vote.ballot, vote.slot, out);
        }
        if !is_chosen {
            return;
        }
        leading.last_chosen = (vote.slot, now);
        leading.confirmed = leading.confirmed.max(vote.slot);
        let (votes, since) = (proposal.votes, proposal.sent_at);
        if let Some(distance) = self.distance.as_mut().filter(|_| !leading.is_busy(0)) {
            distance.on_lone_slot(now.since(since));
        }
        if !spare_delay.is_zero() && leading.spares.is_front_late(&votes, since, now, spare_delay) {
            leading.spares.tell(membership.quorum(), out);
            leading.spares.choose(membership.quorum(), |acceptor| votes.contains(acceptor));
        }
        let mut begins = None;
        if let Some(chosen) = leading.in_flight.remove(&vote.slot) {
            leading.window.measure(now, chosen.share);
            leading.window.leave(chosen.share);
            begins = Some(&chosen.batch).filter(|_| leading.is_sealed).and_then(Batch::sealed);
            leading.await_delivery(vote.slot, chosen);
        }
        out.push(Effect::Event(Event::Chosen { ballot: vote.ballot, slot: vote.slot }));
        let chosen_through = leading.first_unchosen().previous();
        self.chosen_through = self.chosen_through.max(chosen_through);
        if let Some(epoch) = begins {
            self.begin(now, epoch, out);
        }
    }

    /// A learner could not find out what was chosen in some slots, and asks the leader to decide
    /// them.
    pub(super) fn on_fill(
        &mut self,
        now: Instant,
        learner: LearnerId,
        from_slot: Slot,
        through: Slot,
        out: &mut Vec<Effect>,
    ) {
        let may_be_slow = self.stuck.insert(now, learner, from_slot, self.config.settings.timeout);
        let from_slot = from_slot.max(self.first_slot());
        let Phase::Leading(leading) = &mut self.phase else { return };
        // Votes above the last proposal can be left over from an earlier leader. Decide these slots
        // with no-ops. Above a seal there are none to decide.
        let through = if leading.is_sealed && !planted(Bug::FillAboveSeal) {
            through.min(leading.next_slot.previous())
        } else {
            through
        };
        let limit = leading.next_slot.plus(self.config.settings.fill_slots_max);
        while leading.next_slot <= through && leading.next_slot < limit {
            leading.propose_noop();
        }
        // The leader no longer has the values below its first unchosen slot, and the acceptors that
        // voted for them may be gone. Only a new phase 1 can find them. Later slots are in flight,
        // and are sent again anyway.
        let is_below = from_slot < leading.first_unchosen() && !leading.is_draining();
        let is_settled = now < leading.settled_until
            || self.leadership.was_deposed_within(now, self.config.settings.timeout);
        // While all acceptors can vote, a quorum still has the slot, and the learner can fetch it.
        // On a busy machine that takes a while, and a new phase 1 would only add to the load.
        let timeout = self.config.settings.timeout;
        let can_vote = |acceptor: &AcceptorId| {
            self.up.contains(&acceptor.node()) && self.voters.answers(now, *acceptor, timeout)
        };
        let can_fetch = may_be_slow && leading.acceptors.iter().all(can_vote);
        if is_below && !is_settled && !can_fetch {
            self.settle_from = Some(from_slot);
            self.leadership.on_deposed(now);
            self.step_down(now, StepDown::Fill, out);
            self.prepare(now, out);
        }
    }

    pub(super) fn tick_leading(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.finish_draining(now, out);
        let timeout = self.election_timeout(now) + self.allowance();
        let Some(membership) = &self.membership else { return };
        let Phase::Leading(leading) = &mut self.phase else { return };
        if now < leading.heartbeat_at {
            return;
        }
        for (acceptor, at) in self.voters.last_answers() {
            let heard = leading.heard.entry(acceptor).or_insert(at);
            *heard = at.max(*heard);
        }
        if let Some(stall) = leading.stall(now).filter(|_| !planted(Bug::BlameAcceptors)) {
            // The acceptors had nothing to answer meanwhile.
            leading.heard.values_mut().for_each(|at| *at = now.min(*at + stall));
            if stall > self.config.settings.timeout / 2 {
                leading.contested_until = now + timeout;
            }
        }
        let answering: Tally = leading
            .heard
            .iter()
            .filter(|&(_, &at)| now.since(at) <= timeout)
            .map(|(&acceptor, _)| acceptor)
            // It tells who it is, but never votes. Another proposer may reach a true quorum.
            .filter(|acceptor| !self.voters.is_wiped(*acceptor))
            .collect();
        if !membership.quorum().is_phase2(&answering) {
            self.step_down(now, StepDown::NoQuorum, out);
            self.follow(now, out);
            return;
        }
        leading.resend_overdue(now, self.config.settings.resend, out);
        self.raise_format();
        self.begin_term(now);
        self.resize();
        self.readmit(now, out);
        self.promote(now);
        self.send_heartbeats(now, out);
    }

    pub(super) fn send_heartbeats(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let Phase::Leading(leading) = &mut self.phase else { return };
        leading.heartbeat_at = now + self.config.settings.heartbeat;
        let ballot = leading.ballot;
        let first_unchosen = leading.first_unchosen();
        for &acceptor in &leading.acceptors {
            // An acceptor that does not answer may have lost its directory. Earlier questions may
            // be lost too.
            let heard = leading.heard.get(&acceptor);
            if heard.is_none_or(|&at| now.since(at) > self.config.settings.timeout) {
                let identify = ToAcceptor::Identify { nonce: 0 };
                out.push(Effect::Send(Outbound::Acceptor(acceptor, identify)));
            }
            let heartbeat = ToWitness::Heartbeat { ballot };
            out.push(Effect::Send(Outbound::Witness(acceptor, heartbeat)));
        }
        out.extend(self.peers.heartbeats(ballot));
        for &learner in &self.peers.learners {
            let heartbeat = ToLearner::Heartbeat { ballot, first_unchosen };
            out.push(Effect::Send(Outbound::Learner(learner, heartbeat)));
        }
        for &gateway in &self.peers.gateways {
            out.push(Effect::Send(Outbound::Gateway(gateway, ToGateway::Leading { ballot })));
        }
    }
}
