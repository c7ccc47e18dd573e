//! Decides when a proposer tries to become the leader. It asks first whether there is a leader.

use std::time::Duration;

use rand::RngExt;

use crate::types::{AcceptorId, Ballot, Bug, Instant, NodeId, ProposerId, Tally, planted};

use super::{Effect, Event, Phase, Proposer, StepDown};
use crate::paxos::message::{Outbound, Refusal, ToProposer, ToWitness};
use crate::paxos::witness::UNASKED;

/// The shortest wait before witnesses are asked again.
const REPEAT_MIN: Duration = Duration::from_millis(1);

/// The reason why a proposer does not hand over leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum HandOverRefusal {
    /// Another proposer leads, or nobody.
    NotLeader,
    /// The leader is changing the members, or is handing over already.
    Busy,
    /// The leader has no link to that proposer.
    Unreachable,
}

impl Proposer {
    /// Finishes the slots in flight, and then lets `successor` lead. This proposer follows it.
    ///
    /// # Errors
    /// When it cannot begin that now.
    pub fn hand_over(
        &mut self,
        now: Instant,
        successor: ProposerId,
    ) -> Result<(), HandOverRefusal> {
        let can_succeed = self.can_succeed(successor);
        let Phase::Leading(leading) = &mut self.phase else {
            return Err(HandOverRefusal::NotLeader);
        };
        if successor == self.config.me {
            return Ok(());
        }
        if leading.is_draining()
            || leading.is_sealed
            || leading.change.as_ref().is_some_and(|it| !it.yields())
        {
            return Err(HandOverRefusal::Busy);
        }
        if !self.peers.proposers.contains(&successor) || !can_succeed {
            return Err(HandOverRefusal::Unreachable);
        }
        leading.drain_until(now + self.config.settings.drain);
        leading.change = None;
        self.successor = Some(successor);
        Ok(())
    }

    /// The ballot of the current leader, if it sent a heartbeat within the timeout.
    pub(super) fn leader(&self, now: Instant) -> Option<Ballot> {
        self.leadership.heard_within(now, self.election_timeout(now))
    }

    /// How long the leader, or its quorum, may be silent.
    pub(super) fn election_timeout(&self, now: Instant) -> Duration {
        self.stalls.timeout(now, &self.config.settings)
    }

    /// How long a proposer that has just learned the epoch lets those with lower ids go first.
    pub(super) fn first_wait(&self) -> Duration {
        let first = self.ahead().filter(|_| !planted(Bug::StartTogether));
        first.map(|_| self.config.settings.timeout / 3).sum()
    }

    /// The reachable proposers that begin an election before this one.
    fn ahead(&self) -> impl Iterator<Item = NodeId> {
        let lower = self.peers.proposers.range(..self.config.me).map(|it| it.node());
        lower.filter(|node| self.up.contains(node))
    }

    /// Waits for the current leader, or if there is none, for the next time to ask. Returns the
    /// commands that were queued for its own leadership.
    pub(super) fn follow(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if !self.queue.is_empty() {
            let reason = self.reject_reason(now);
            self.return_queue(&reason, out);
        }
        if self.leaving {
            // It was replaced while it was stopping, so there is nothing to hand over.
            self.phase = Phase::Left;
            out.push(Effect::Left);
            return;
        }
        let wait = match self.leader(now) {
            Some(_) => self.election_timeout(now) + self.jitter(self.config.settings.timeout / 2),
            None => self.jitter(self.config.settings.timeout / 2),
        };
        self.phase = Phase::Following { ask_at: now + wait };
    }

    pub(super) fn tick_election(&mut self, now: Instant, out: &mut Vec<Effect>) {
        match self.phase {
            Phase::Following { ask_at } if now >= ask_at => {
                if self.leadership.followed().is_some() && self.stalls.puts_off(now, ask_at)
                    || !self.counts(self.config.me.node())
                {
                    let ask_at = now + self.config.settings.timeout / 2;
                    self.phase = Phase::Following { ask_at };
                } else {
                    self.ask(now, out);
                }
            }
            Phase::Asking { until, .. } if now >= until => self.follow(now, out),
            Phase::Asking { unled: earlier, repeat_at: Some(at), .. } if now >= at => {
                // All witnesses answer again. The leader may be back at those that had lost it.
                self.ask(now, out);
                if planted(Bug::AddOldAnswers)
                    && let Phase::Asking { unled, .. } = &mut self.phase
                {
                    *unled = earlier;
                }
            }
            Phase::Forming(_)
            | Phase::Following { .. }
            | Phase::Asking { .. }
            | Phase::Preparing(_)
            | Phase::Leading(_)
            | Phase::Left => {}
        }
    }

    fn ask(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.nonce += 1;
        let nonce = self.nonce;
        for acceptor in self.candidates() {
            out.push(Effect::Send(Outbound::Witness(acceptor, ToWitness::IsLeaderAlive { nonce })));
        }
        out.push(Effect::Event(Event::Asks));
        let half = self.config.settings.timeout / 2;
        let until = now + self.allowance() + half + self.jitter(half);
        self.phase = Phase::Asking { nonce, unled: Tally::default(), until, repeat_at: None };
    }

    pub(super) fn on_led(
        &mut self,
        now: Instant,
        acceptor: AcceptorId,
        nonce: u64,
        led: bool,
        promised: Option<Ballot>,
        out: &mut Vec<Effect>,
    ) {
        self.see(promised);
        if let Some(promised) = promised.filter(|_| led && nonce == UNASKED) {
            self.yield_to(now, acceptor, promised, out);
        }
        let Phase::Asking { nonce: asked, unled, repeat_at, .. } = &mut self.phase else { return };
        if nonce != *asked {
            return;
        }
        if led {
            // The links of a killed process break one after the other, so this witness may know
            // better in a moment. Each wait is as long as all before it.
            if let Some(lost_at) = self.leadership.lost_at().filter(|_| !planted(Bug::AskOnce)) {
                repeat_at.get_or_insert(now + now.since(lost_at).max(REPEAT_MIN));
            }
            return;
        }
        unled.insert(acceptor);
        let unled = *unled;
        if self.is_phase1(&unled) {
            self.prepare(now, out);
            // On slow disks, the next successor asks before the promises are written.
            if self.leadership.on_election() && !planted(Bug::SucceedInSilence) {
                self.announce_phase_1(now, out);
            }
        }
    }

    /// A witness answers a heartbeat: it hears a later leader. The replaced one must fall silent,
    /// because the nodes that hear it look for no detour to its successor.
    fn yield_to(
        &mut self,
        now: Instant,
        witness: AcceptorId,
        promised: Ballot,
        out: &mut Vec<Effect>,
    ) {
        self.stalls.on_heard_again(now, witness.node(), &self.config.settings);
        let Phase::Leading(leading) = &self.phase else { return };
        if leading.ballot < promised && !planted(Bug::LeadBesideSuccessor) {
            self.step_down(now, StepDown::Deposed(promised), out);
            self.follow(now, out);
        }
    }

    /// Another proposer says that it is the leader.
    pub(super) fn on_heartbeat(&mut self, now: Instant, ballot: Ballot, out: &mut Vec<Effect>) {
        self.see(Some(ballot));
        self.stalls.on_heard(now, (ballot.proposer.node(), ballot), &self.config.settings);
        let followed = self.leadership.followed();
        if Some(ballot) < followed {
            return;
        }
        match &self.phase {
            Phase::Leading(leading) if leading.ballot > ballot => return,
            Phase::Preparing(preparing) if preparing.ballot > ballot => return,
            Phase::Left => return,
            Phase::Forming(_) => {}
            Phase::Following { .. } | Phase::Asking { .. } => {
                self.leadership.on_heartbeat(now, ballot);
                self.follow(now, out);
            }
            Phase::Preparing(_) | Phase::Leading(_) => {
                self.report_stall(now, out);
                self.leadership.on_heartbeat(now, ballot);
                self.step_down(now, StepDown::Deposed(ballot), out);
                self.follow(now, out);
            }
        }
        if Some(ballot) > followed {
            out.push(Effect::Event(Event::Follows { ballot }));
        }
    }

    /// A leader that was replaced while it stood still sends its overdue heartbeat. The other
    /// proposers learn from it that their election was needless.
    fn report_stall(&self, now: Instant, out: &mut Vec<Effect>) {
        if let Phase::Leading(leading) = &self.phase
            && leading.stall(now).is_some()
        {
            out.extend(self.peers.heartbeats(leading.ballot));
        }
    }

    /// The leader hands over, and has chosen this proposer as its successor.
    pub(super) fn on_resign(&mut self, now: Instant, ballot: Ballot, out: &mut Vec<Effect>) {
        self.see(Some(ballot));
        self.leadership.on_resign(ballot);
        match self.phase {
            _ if !self.counts(self.config.me.node()) => {}
            Phase::Following { .. } | Phase::Asking { .. } => {
                self.prepare(now, out);
                if planted(Bug::HandOverWithoutPhase1) {
                    self.lead(now, out);
                }
            }
            Phase::Forming(_) | Phase::Preparing(_) | Phase::Leading(_) | Phase::Left => {}
        }
    }

    /// The link to the leader is broken. The first of the other proposers asks the acceptors at
    /// once. Each further one waits a heartbeat longer, so that they do not compete.
    pub(super) fn on_leader_link_down(&mut self, now: Instant, node: NodeId) {
        if self.leadership.on_link_down(now, node)
            && let Phase::Following { .. } = self.phase
        {
            let first =
                self.ahead().filter(|it| self.counts(*it) && !planted(Bug::SucceedTogether));
            let wait: Duration = first.map(|_| self.config.settings.heartbeat).sum();
            self.phase = Phase::Following { ask_at: now + wait };
        }
    }

    /// An acceptor has refused a ballot of this proposer.
    pub(super) fn on_nack(
        &mut self,
        now: Instant,
        ballot: Ballot,
        refusal: Refusal,
        out: &mut Vec<Effect>,
    ) {
        if let Refusal::Promised(promised) = refusal {
            self.see(Some(promised));
        }
        match &mut self.phase {
            Phase::Preparing(preparing) if preparing.ballot == ballot => {
                // Acceptors refuse a prepare request only because of a higher promise. Let the
                // other proposer go first. The random wait separates the two.
                self.follow(now, out);
            }
            Phase::Leading(leading) if leading.ballot == ballot => match refusal {
                Refusal::Promised(promised) => self.on_deposed(now, promised, out),
                Refusal::Trimmed(slot) => leading.settle_through(slot),
                Refusal::BeyondWindow(_) | Refusal::OtherValue | Refusal::NotPromised => {}
            },
            Phase::Forming(_)
            | Phase::Following { .. }
            | Phase::Asking { .. }
            | Phase::Preparing(_)
            | Phase::Leading(_)
            | Phase::Left => {}
        }
    }

    /// A leader that was refused because of a higher ballot starts phase 1 again at once. If this
    /// happens twice within a timeout, or right after its election or a long stall, there is a
    /// rival. Then it waits for a random time, so that two proposers do not replace each other.
    fn on_deposed(&mut self, now: Instant, by: Ballot, out: &mut Vec<Effect>) {
        let again = self.leadership.was_deposed_within(now, self.config.settings.timeout);
        let is_contested = matches!(&self.phase, Phase::Leading(it) if now < it.contested_until);
        let has_rival = is_contested && !by.is_manual() && !planted(Bug::FightRival);
        self.leadership.on_deposed(now);
        self.step_down(now, StepDown::Deposed(by), out);
        if again || has_rival || self.leaving || self.leader(now).is_some() {
            self.follow(now, out);
        } else {
            self.prepare(now, out);
        }
    }

    /// Stops this proposer. A leader hands over first, which takes a limited time.
    pub(super) fn on_leave(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.leaving = true;
        if let Phase::Leading(leading) = &mut self.phase {
            leading.drain_until(now + self.config.settings.drain);
            self.finish_draining(now, out);
        } else {
            let reason = self.reject_reason(now);
            self.return_queue(&reason, out);
            self.phase = Phase::Left;
            out.push(Effect::Left);
        }
    }

    /// Hands over when nothing is in flight any more, or when the time is up.
    pub(super) fn finish_draining(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let Phase::Leading(leading) = &self.phase else { return };
        let is_idle = leading.in_flight() == 0 && self.queue.is_empty();
        if !leading.is_draining() || !(is_idle || leading.drain_is_over(now)) {
            return;
        }
        let ballot = leading.ballot;
        self.tell_spares(now, out);
        for acceptor in self.candidates() {
            out.push(Effect::Send(Outbound::Witness(acceptor, ToWitness::Resign { ballot })));
        }
        self.call_successor(ballot, out);
        self.step_down(now, StepDown::Resigned, out);
        let reason = self.reject_reason(now);
        self.return_queue(&reason, out);
        if self.leaving {
            out.push(Effect::Left);
        } else if !planted(Bug::RestAfterHandOver) {
            // The successor goes first.
            let timeout = self.config.settings.timeout;
            self.phase = Phase::Following { ask_at: now + timeout + self.jitter(timeout / 2) };
        }
    }

    /// Asks another proposer to take over from `ballot` at once.
    pub(super) fn call_successor(&self, ballot: Ballot, out: &mut Vec<Effect>) {
        let mut others = self.successor.into_iter().chain(self.peers.proposers.iter().copied());
        if let Some(successor) = others.find(|other| self.can_succeed(*other)) {
            out.push(Effect::Send(Outbound::Proposer(successor, ToProposer::Resign { ballot })));
        }
    }

    pub(super) fn jitter(&mut self, most: Duration) -> Duration {
        most.mul_f64(self.rng.random_range(0.0..1.0))
    }
}
