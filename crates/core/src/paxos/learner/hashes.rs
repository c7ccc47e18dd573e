//! Compares the state hash of a learner with those of the other learners, before format version 8.

use std::collections::BTreeMap;

use super::{Effect, Event, Learner, Outbound, StateMachine, ToLearner};
use crate::types::{Index, LearnerId};

/// How many state hashes to keep for comparison.
const CHECKPOINTS_KEPT: usize = 16;

impl Learner {
    pub(super) fn share_checkpoints(&mut self, out: &mut Vec<Effect>) {
        let foreign = std::mem::take(&mut self.foreign);
        for (at, (learner, theirs)) in foreign {
            self.compare(learner, at, theirs, out);
        }
        let Some((&position, &(index, hash))) = self.checkpoints.last_key_value() else { return };
        if position == self.shared {
            return;
        }
        self.shared = position;
        let (me, requests) = (self.config.me, position.beyond(index));
        for &learner in &self.learners {
            let checkpoint = ToLearner::Checkpoint { learner: me, index, requests, hash };
            out.push(Effect::Send(Outbound::Learner(learner, checkpoint)));
        }
    }

    pub(super) fn compare(
        &mut self,
        learner: LearnerId,
        position: Index,
        hash: u128,
        out: &mut Vec<Effect>,
    ) {
        if position > self.log.as_ref().map_or(Index::ZERO, StateMachine::position) {
            if self.foreign.len() < CHECKPOINTS_KEPT {
                self.foreign.insert(position, (learner, hash));
            }
            return;
        }
        if let Some(&(index, mine)) = self.checkpoints.get(&position)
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

/// Stores the state hash each time the log's position passes a multiple of `every`. So all learners
/// have hashes for the same positions, wherever they started. The position is the index, unless
/// there are requests to the keys.
pub(super) fn note_checkpoint(
    checkpoints: &mut BTreeMap<Index, (Index, u128)>,
    every: u64,
    before: Index,
    log: &StateMachine,
) {
    let every = every.max(1);
    if log.position().get() / every == before.get() / every {
        return;
    }
    checkpoints.insert(log.position(), (log.index(), log.hash()));
    if checkpoints.len() > CHECKPOINTS_KEPT {
        checkpoints.pop_first();
    }
}
