//! Remembers the state hash after each recent slot. Learners compare these hashes periodically,
//! which is called an audit. Another learner asks for the hash after its own newest slot, and this
//! learner may already be further.

use std::collections::VecDeque;

use crate::paxos::state_machine::StateMachine;
use crate::types::Slot;

/// The number of slots for which the hash is remembered.
const RECENT_HASHES_MAX: usize = 4096;

/// The hashes after the newest slots, in ascending order of the slots.
#[derive(Debug, Default)]
pub(super) struct RecentHashes(VecDeque<(Slot, u128)>);

impl RecentHashes {
    /// Remembers the hash of `state_machine`, which has just advanced to a later slot.
    pub(super) fn record_hash(&mut self, state_machine: &StateMachine) {
        if self.0.len() == RECENT_HASHES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((state_machine.slot(), audit_hash_of(state_machine)));
    }

    /// Returns the hash after `slot`, if it is remembered.
    pub(super) fn get(&self, slot: Slot) -> Option<u128> {
        let position = self.0.binary_search_by_key(&slot, |(slot, _)| *slot).ok()?;
        self.0.get(position).map(|(_, hash)| *hash)
    }
}

/// Returns the hash that learners exchange to compare their states. It combines the running hash of
/// all writes with a checksum of the store's actual contents. The checksum reveals a store that was
/// loaded wrongly from a file.
pub(crate) fn audit_hash_of(state_machine: &StateMachine) -> u128 {
    state_machine.hash() ^ u128::from(state_machine.store().sum())
}
