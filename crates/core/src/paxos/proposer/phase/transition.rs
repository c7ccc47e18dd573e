//! Takes a proposer from one epoch into the next.

use std::collections::BTreeSet;

use super::{Effect, Event, HighWaterMarks, Phase, Proposer, StepDown};
use crate::paxos::epochs::tell;
use crate::types::{
    AcceptorId, Bug, Epoch, Instant, LearnerId, Membership, NodeId, Role, Slot, planted,
};

impl Proposer {
    /// This leader has counted the votes for the seal: `epoch` has begun. Tells everybody, and goes
    /// on in it at once.
    pub(super) fn begin(&mut self, now: Instant, epoch: Epoch, out: &mut Vec<Effect>) {
        let before = self.candidates();
        if !self.enter(now, epoch, out) {
            return;
        }
        let Some(membership) = &self.membership else { return };
        let acceptors: BTreeSet<AcceptorId> = before.union(&self.candidates()).copied().collect();
        let acceptors = acceptors.into_iter().map(|it| (Role::Acceptor, it.node()));
        let learners = self.peers.learners.iter().map(|it| (Role::Learner, it.node()));
        let others = self.peers.proposers.iter().filter(|&&it| it != self.config.me);
        let proposers = others.map(|it| (Role::Proposer, it.node()));
        for (role, node) in acceptors.chain(learners).chain(proposers) {
            out.extend(tell(role, node, membership.epoch()).map(Effect::Send));
        }
        if self.leaving {
            self.follow(now, out);
        } else if let Some(seal) = membership.epoch().succession
            && !self.counts(self.config.me.node())
        {
            self.call_successor(seal.ballot, out);
            self.follow(now, out);
        } else {
            self.prepare(now, out);
        }
    }

    /// Leaves the epoch for a later one that has begun. Returns whether `epoch` is one. Its
    /// commands in flight may be chosen, and those in its queue go on to the next epoch.
    pub(super) fn enter(&mut self, now: Instant, epoch: Epoch, out: &mut Vec<Effect>) -> bool {
        let Some(next) = self
            .membership
            .as_ref()
            .filter(|membership| membership.precedes(&epoch) && !matches!(self.phase, Phase::Left))
            .and_then(|_| Membership::new(epoch).ok())
        else {
            return false;
        };
        self.step_down(now, StepDown::NewEpoch, out);
        out.push(Effect::Event(Event::EpochKnown { epoch: next.id() }));
        out.push(Effect::Epoch(next.epoch().clone()));
        self.chosen_through = self.chosen_through.max(next.epoch().seal());
        self.settle_from = None;
        self.leadership.on_epoch();
        self.voters.on_epoch();
        self.high_water = HighWaterMarks::default();
        self.changes.forget_given_up();
        self.membership = Some(next);
        // The leader that counted the seal goes first.
        let wait = self.config.settings.timeout + self.jitter(self.config.settings.timeout / 2);
        self.phase = Phase::Following { ask_at: now + wait };
        true
    }

    /// Another node has named the epoch that it is in, or has said that it knows none.
    pub(super) fn on_told_epoch(
        &mut self,
        now: Instant,
        from: NodeId,
        epoch: Option<Epoch>,
        out: &mut Vec<Effect>,
    ) {
        if let Phase::Forming(formation) = &mut self.phase {
            formation.on_told(LearnerId(from), epoch.as_ref());
            self.try_to_form(now, out);
            return;
        }
        let Some(epoch) = epoch else { return };
        if matches!(self.phase, Phase::Leading(_)) {
            // A learner has counted the votes for the seal sooner than this leader.
            self.begin(now, epoch, out);
        } else if self.enter(now, epoch, out) && !self.queue.is_empty() {
            let reason = self.reject_reason(now);
            self.return_queue(&reason, out);
        }
    }

    /// The first slot that this epoch can still decide.
    pub(super) fn first_slot(&self) -> Slot {
        if planted(Bug::PrepareBelowSeal) {
            return Slot::FIRST;
        }
        self.membership.as_ref().map_or(Slot::FIRST, |it| it.epoch().seal().next())
    }
}
