//! The term counts the leaders in the log. Clients of etcd know a stale member by its lower term
//! (ADR 0071). The protocol itself does not use it.

use super::{Jump, StateMachine};
use crate::types::{
    Batch, Bug, Command, CommandId, Epoch, FormatVersion, NodeId, Operation, Revision, Sequence,
    SessionId, Slot, planted,
};

/// From this number the session of these commands is made. No format version has it.
const SESSION: u128 = 0x7465_726d << 96;

/// A restore adds at least so many terms, even if the leader's clock is wrong.
const RESTORE_TERMS: u64 = 1000;

/// A term, and where it has begun.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Term {
    /// It is 1 until the first change of the leader.
    pub number: u64,
    /// The revision of the keys at its start.
    pub revision: Revision,
    pub(in crate::paxos) slot: Slot,
}

impl Term {
    /// The term of a new log, and of one in an older format.
    pub const FIRST: Self = Self { number: 1, revision: Revision::ZERO, slot: Slot::ZERO };

    /// What a new `leader` proposes before its writes: it confirms the format in force. After a
    /// restore, the two sequences of the command name the lowest term and the first new slot.
    #[must_use]
    pub fn batch(leader: NodeId, epoch: &Epoch, clock_ms: u64) -> Batch {
        let first_slot = Self::first_slot_after_restore(epoch);
        let lowest = first_slot.and(Jump::seconds_at(clock_ms)).unwrap_or(0);
        Batch::of(&[Command {
            id: CommandId { session: SessionId::by_hand(SESSION), sequence: Sequence(lowest) },
            lowest_open: Sequence(first_slot.map_or(0, Slot::get)),
            origin: leader,
            operation: Operation::RaiseFormat { version: FormatVersion::TERMS },
        }])
    }

    /// Whether `command` begins a term.
    #[must_use]
    pub fn is_begun_by(command: &Command) -> bool {
        command.id.session == SessionId::by_hand(SESSION)
    }

    /// The first slot of `epoch`, if a restore has begun it.
    pub(in crate::paxos) fn first_slot_after_restore(epoch: &Epoch) -> Option<Slot> {
        epoch.succession.filter(|it| it.number == 1).map(|it| it.seal.next())
    }

    /// Its numbers in a snapshot. The first term has none.
    pub(super) fn to_numbers(self) -> Vec<u64> {
        if self == Self::FIRST || planted(Bug::ForgetTerm) {
            return Vec::new();
        }
        vec![self.number, self.revision.get(), self.slot.get()]
    }

    pub(super) fn of_numbers(numbers: &[u64]) -> Option<Self> {
        let &[number, revision, slot] = numbers else {
            return numbers.is_empty().then_some(Self::FIRST);
        };
        Some(Self { number, revision: Revision::new(revision), slot: Slot::new(slot) })
    }
}

impl StateMachine {
    /// The term after the last delivered slot.
    #[doc(hidden)]
    #[must_use]
    pub const fn term(&self) -> Term {
        self.term
    }

    /// Applies the command of [`Term::batch`].
    pub(super) fn begin_term(&mut self, slot: Slot, command: &Command) {
        let is_of_backup = self.term.slot.get() < command.lowest_open.0;
        let number = if is_of_backup && !planted(Bug::RepeatTerms) {
            self.term.number.saturating_add(RESTORE_TERMS).max(command.id.sequence.0)
        } else {
            self.term.number.saturating_add(1)
        };
        self.term = Term { number, revision: self.store.revision(), slot };
    }
}
