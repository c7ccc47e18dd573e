//! Compares the state hash of a learner with those of the other learners, before format version 8.

use std::collections::BTreeMap;

use crate::paxos::learner::{Effect, Event, Learner, Outbound, StateMachine, ToLearner};
use crate::types::{Index, LearnerId};

/// How many state hashes to keep for comparison.
const CHECKPOINTS_KEPT: usize = 16;

/// The state hashes at the newest checkpoints, by the position of the log.
#[derive(Debug, Default)]
pub(crate) struct Hashes {
    /// Each with its index.
    own: BTreeMap<Index, (Index, u128)>,
    /// The last position that was sent to the other learners.
    shared: Index,
    /// From other learners, for positions that this one has not reached yet.
    foreign: BTreeMap<Index, (LearnerId, u128)>,
}

impl Hashes {
    /// Stores the state hash each time the log's position passes a multiple of `every`. So all
    /// learners have hashes for the same positions, wherever they started. The position is the
    /// index, unless there are requests to the keys.
    pub(crate) fn note(&mut self, every: u64, before: Index, log: &StateMachine) {
        let every = every.max(1);
        if log.position().get() / every == before.get() / every {
            return;
        }
        self.own.insert(log.position(), (log.index(), log.hash()));
        if self.own.len() > CHECKPOINTS_KEPT {
            self.own.pop_first();
        }
    }

    /// The learner has taken another one's state.
    pub(crate) fn forget_own(&mut self) {
        self.own.clear();
    }
}

impl Learner {
    pub(crate) fn share_checkpoints(&mut self, out: &mut Vec<Effect>) {
        let foreign = std::mem::take(&mut self.hashes.foreign);
        for (at, (learner, theirs)) in foreign {
            self.compare(learner, at, theirs, out);
        }
        let Some((&position, &(index, hash))) = self.hashes.own.last_key_value() else { return };
        if position == self.hashes.shared {
            return;
        }
        self.hashes.shared = position;
        let (me, requests) = (self.config.me, position.beyond(index));
        for &learner in &self.learners {
            let checkpoint = ToLearner::Checkpoint { learner: me, index, requests, hash };
            out.push(Effect::Send(Outbound::Learner(learner, checkpoint)));
        }
    }

    pub(crate) fn compare(
        &mut self,
        learner: LearnerId,
        position: Index,
        hash: u128,
        out: &mut Vec<Effect>,
    ) {
        if position > self.log.as_ref().map_or(Index::ZERO, StateMachine::position) {
            if self.hashes.foreign.len() < CHECKPOINTS_KEPT {
                self.hashes.foreign.insert(position, (learner, hash));
            }
            return;
        }
        if let Some(&(index, mine)) = self.hashes.own.get(&position)
            && mine != hash
            && !self.diverged
            && !self.audits()
        {
            self.diverged = true;
            out.push(Effect::Event(Event::Diverged { learner, index }));
            out.push(Effect::Diverged { learner, index });
        }
    }
}
