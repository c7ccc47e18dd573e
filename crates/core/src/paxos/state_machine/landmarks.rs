//! Lets a learner tell whether another learner's snapshot continues its own log (ADR 0083).
//!
//! After old copies of directories were put back, the cluster may have chosen other batches for
//! slots that a learner has delivered. State hashes reveal that only if both learners have a hash
//! for the same slot, and the sender of a snapshot has deleted the slots in question.
//!
//! Two logs can only begin to differ at a change of the leader. So the state remembers the batch
//! digests of the slots near each change, the *landmarks*:
//!
//! - Each no-op, because a new leader fills the slots in which it finds no vote with no-ops.
//! - The slot that begins a term, and the next few. The command that begins a term can be the same
//!   in both logs, but the commands after it have random session ids.

use std::collections::VecDeque;

use crate::types::planted::{Bug, planted};
use crate::types::{Batch, BatchDigest, Slot};

/// How many slots after the beginning of a term are landmarks. With the default window of the
/// leader, these include all slots in which its predecessor may have left a vote.
const SLOTS_AFTER_TERM: u64 = 8;

/// The maximum number of landmarks, which is enough for about 200 terms. Older ones are dropped.
const LANDMARKS_MAX: usize = 2048;

/// A slot near a change of the leader, and the digest of its batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Landmark {
    slot: Slot,
    digest: BatchDigest,
}

/// The newest landmarks of a log, in the order of their slots.
///
/// The first entry only says where the list begins, and need not be a landmark. After it, the list
/// has every landmark through the last delivered slot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::paxos) struct Landmarks(VecDeque<Landmark>);

impl Landmarks {
    /// Restores the landmarks from the two lists of a snapshot. Returns `None` if they are invalid.
    pub(super) fn restore(slots: &[u64], digests: &[u64]) -> Option<Self> {
        let landmark = |(&slot, &digest): (&u64, &u64)| Landmark {
            slot: Slot::new(slot),
            digest: BatchDigest(digest),
        };
        (slots.len() == digests.len() && slots.is_sorted())
            .then(|| Self(slots.iter().zip(digests).map(landmark).collect()))
    }

    /// Returns the slots, for a snapshot.
    pub(super) fn slots(&self) -> Vec<u64> {
        self.0.iter().map(|landmark| landmark.slot.get()).collect()
    }

    /// Returns the digests, for a snapshot.
    pub(super) fn digests(&self) -> Vec<u64> {
        self.0.iter().map(|landmark| landmark.digest.0).collect()
    }

    /// Remembers the delivered `slot` if it is a landmark. The current term began in `term_slot`.
    pub(super) fn record(&mut self, slot: Slot, batch: &Batch, term_slot: Slot) {
        let is_landmark = batch.is_noop() || slot.beyond(term_slot) <= SLOTS_AFTER_TERM;
        if is_landmark || self.0.is_empty() {
            if self.0.len() >= LANDMARKS_MAX {
                self.0.pop_front();
            }
            self.0.push_back(Landmark { slot, digest: batch.digest() });
        }
    }

    /// Whether the two logs certainly differ in a slot through `last`, which both must have
    /// delivered. Only the slots that both lists cover are compared.
    pub(in crate::paxos) fn contradict(&self, other: &Self, last: Slot) -> bool {
        let (Some(own_first), Some(other_first)) = (self.0.front(), other.0.front()) else {
            return false;
        };
        let first = own_first.slot.max(other_first.slot).next();
        let last = if planted(Bug::CompareUndeliveredSlots) { Slot::new(u64::MAX) } else { last };
        let is_covered = |landmark: &&Landmark| (first..=last).contains(&landmark.slot);
        self.0.iter().filter(is_covered).ne(other.0.iter().filter(is_covered))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::*;
    use crate::paxos::state_machine::{StateMachine, Term};
    use crate::types::{Command, FormatVersion, Operation};

    #[test]
    fn a_log_does_not_contradict_its_own_past() {
        let mut log = common_past();
        let mut earlier = Vec::new();
        for round in 0..300 {
            earlier.push(log.clone());
            log = continued(&log, [Batch::noop(), term()].into_iter().chain(writes(round, 10)));
        }
        assert_eq!(log.landmarks().0.len(), LANDMARKS_MAX);
        assert!(earlier.iter().all(|state| !contradicts(state, &log)));
    }

    #[test]
    fn a_term_or_a_no_op_in_place_of_a_write_is_a_contradiction() {
        let own = continued(&common_past(), writes(1, 1));
        for batch in [term(), Batch::noop()] {
            let other = continued(&common_past(), [batch].into_iter().chain(writes(2, 50)));
            assert!(contradicts(&own, &other));
        }
    }

    #[test]
    fn a_term_that_the_other_log_lacks_is_a_contradiction() {
        let own = continued(&common_past(), [term()]);
        assert!(contradicts(&own, &continued(&common_past(), writes(2, 50))));
    }

    #[test]
    fn logs_that_differ_after_the_same_term_contradict_each_other() {
        let begun = continued(&common_past(), [term()]);
        assert!(contradicts(&continued(&begun, writes(1, 20)), &continued(&begun, writes(2, 50))));
    }

    #[test]
    fn a_list_that_begins_later_is_no_contradiction() {
        let mut own = common_past();
        own.landmarks = Landmarks::default();
        let own = continued(&own, writes(1, 3));
        assert!(!contradicts(&own, &continued(&common_past(), writes(1, 50))));
    }

    /// Returns a log in the newest format version, whose last slots are no landmarks.
    fn common_past() -> StateMachine {
        let operation = Operation::RaiseFormat { version: FormatVersion::NEWEST };
        let raise = Batch::of(&[Command { operation, ..open(1) }]);
        continued(&StateMachine::new(LIMITS), [raise].into_iter().chain(writes(0, 20)))
    }

    /// Returns `log` after the `batches` and a restart.
    fn continued(log: &StateMachine, batches: impl IntoIterator<Item = Batch>) -> StateMachine {
        let mut log = log.clone();
        for batch in batches {
            log.deliver(log.slot().next(), ballot(5, 1), batch).unwrap();
        }
        StateMachine::from_snapshot(LIMITS, log.snapshot()).unwrap()
    }

    fn term() -> Batch {
        Term::batch(open(1).origin, &epoch(), 0)
    }

    fn writes(series: u64, count: u64) -> impl Iterator<Item = Batch> {
        (0..count).map(move |number| Batch::of(&[write(1, series * 100 + number, &["a"])]))
    }

    fn contradicts(own: &StateMachine, other: &StateMachine) -> bool {
        own.landmarks().contradict(other.landmarks(), own.slot())
    }
}
