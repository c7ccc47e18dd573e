//! Remembers the state hash after each recent slot. In an audit, another learner asks for the hash
//! after its own newest slot, and this learner may already be further.

use std::collections::VecDeque;

use crate::paxos::state_machine::StateMachine;
use crate::types::Slot;

/// The number of slots for which the hash is remembered.
const RECENT_HASHES_MAX: usize = 4096;

/// The hashes after the newest slots, in ascending order of the slots.
#[derive(Debug, Default)]
pub(super) struct RecentHashes(VecDeque<(Slot, u128)>);

impl RecentHashes {
    /// Remembers the hash of `log`, which has just reached a later slot.
    pub(super) fn record_hash(&mut self, log: &StateMachine) {
        if self.0.len() == RECENT_HASHES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((log.slot(), audit_hash_of(log)));
    }

    /// Returns the hash after `slot`, if it is remembered.
    pub(super) fn get(&self, slot: Slot) -> Option<u128> {
        let position = self.0.binary_search_by_key(&slot, |(slot, _)| *slot).ok()?;
        self.0.get(position).map(|(_, hash)| *hash)
    }
}

/// Returns the hash that learners compare in an audit. It combines the chained hash of everything
/// that was written with a checksum of what the store really contains, which could differ after
/// loading a file.
pub(crate) fn audit_hash_of(log: &StateMachine) -> u128 {
    log.hash() ^ u128::from(log.store().sum())
}
