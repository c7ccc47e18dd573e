//! Detects learners with different states, in clusters below format version 8. From that version
//! on, the module `audit` does this instead.
//!
//! Each learner takes a *checkpoint*, a hash of its state, at regular positions of the log, and
//! sends it to the others. (This is unrelated to the checkpoint file on disk.) A mismatch does not
//! show which learner is wrong, so each learner that sees one stops serving.

use std::collections::BTreeMap;

use crate::paxos::learner::Effect;
use crate::paxos::learner::context::Context;
use crate::paxos::message::{Outbound, ToLearner};
use crate::paxos::state_machine::StateMachine;
use crate::types::{Index, LearnerId};

/// How many of its own state hashes (checkpoints) a learner keeps. It keeps at most as many hashes
/// of other learners that are ahead of it.
const CHECKPOINTS_KEPT_MAX: usize = 16;

/// The newest checkpoints (state hashes), by their [position](StateMachine::position): the number
/// of values and key-value requests that had been delivered.
#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    /// This learner's state hashes. The map's key is the number of delivered values plus key-value
    /// requests. The map's value is the number of values alone, and the hash.
    own_hashes: BTreeMap<Index, (Index, u128)>,
    /// The position in the log of the last state hash that was sent to the other learners.
    last_sent_position: Index,
    /// The hashes of other learners, for positions that this learner has not reached yet.
    peer_hashes_ahead: BTreeMap<Index, (LearnerId, u128)>,
}

impl Checkpoints {
    /// Records the hash of `state_machine`, if its position has passed a multiple of
    /// `interval` since it was at `before`. So all learners record hashes at the same positions,
    /// wherever they started.
    pub(super) fn take_if_due(
        &mut self,
        interval: u64,
        before: Index,
        state_machine: &StateMachine,
    ) {
        let interval = interval.max(1);
        if state_machine.position().get() / interval == before.get() / interval {
            return;
        }
        self.own_hashes
            .insert(state_machine.position(), (state_machine.index(), state_machine.hash()));
        if self.own_hashes.len() > CHECKPOINTS_KEPT_MAX {
            self.own_hashes.pop_first();
        }
    }

    /// Forgets this learner's state hashes, because it has replaced its state with a snapshot.
    pub(super) fn forget_own_hashes(&mut self) {
        self.own_hashes.clear();
    }

    /// Sends the newest state hash to the other learners, unless it was already sent.
    pub(super) fn send_newest(&mut self, context: &Context, out: &mut Vec<Effect>) {
        let Some((&position, &(index, hash))) = self.own_hashes.last_key_value() else { return };
        if position == self.last_sent_position {
            return;
        }
        self.last_sent_position = position;
        let requests = position.beyond(index);
        for &learner in &context.peers.learners {
            let checkpoint = ToLearner::Checkpoint { learner: context.me(), index, requests, hash };
            out.push(Effect::Send(Outbound::Learner(learner, checkpoint)));
        }
    }

    /// Keeps another learner's hash until this learner reaches `position`, if there is space.
    pub(super) fn keep_hash_for_later(&mut self, learner: LearnerId, position: Index, hash: u128) {
        if self.peer_hashes_ahead.len() < CHECKPOINTS_KEPT_MAX {
            self.peer_hashes_ahead.insert(position, (learner, hash));
        }
    }

    /// Takes the hashes that other learners have sent for positions that this learner had not
    /// reached.
    pub(super) fn take_hashes_kept_for_later(&mut self) -> BTreeMap<Index, (LearnerId, u128)> {
        std::mem::take(&mut self.peer_hashes_ahead)
    }

    /// Compares `hash` with this learner's own state hash at `position`. If they differ, returns
    /// the index of the last value that had been delivered at that position.
    pub(super) fn find_mismatch(&self, position: Index, hash: u128) -> Option<Index> {
        let &(index, own_hash) = self.own_hashes.get(&position)?;
        (own_hash != hash).then_some(index)
    }
}
