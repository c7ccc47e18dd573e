//! The *term*: a counter of leader changes that is part of the replicated state.
//!
//! Clients of etcd recognize a stale member by its lower `raft_term` (ADR 0071). Ballots cannot
//! serve for that, because two learners can learn one slot at different ballots. The protocol
//! itself does not use the term.

use super::{Jump, Landmarks, StateMachine};
use crate::types::planted::{Bug, planted};
use crate::types::{
    Batch, Command, CommandId, Epoch, FormatVersion, NodeId, Operation, Revision, Sequence,
    SessionId, Slot,
};

/// The seed ("term" in ASCII) of the session id for the command that begins a leader's term. That
/// command is a `RaiseFormat`, and only its session id distinguishes it from the others. Those use
/// their format version as the seed, so this value differs from all format versions.
const TERM_SESSION_SEED: u128 = 0x7465_726d << 96;

/// A restore raises the term by at least this much, even if the leader's clock is wrong.
const TERM_INCREASE_ON_RESTORE_MIN: u64 = 1000;

/// A leader's term, which etcd's clients see as `raft_term`, and the point at which it began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Term {
    /// The number of the term, which is 1 until the leader first changes.
    pub number: u64,
    /// The revision of the key-value store when the term began.
    pub revision: Revision,
    /// The slot that began the term.
    pub(in crate::paxos) slot: Slot,
}

impl Term {
    /// The term of a new cluster, and of a cluster whose format version has no terms.
    pub const FIRST: Self = Self { number: 1, revision: Revision::ZERO, slot: Slot::ZERO };

    /// Returns the batch with which a new `leader` begins its term, before any write. Its command
    /// is a `RaiseFormat` to a version that is already active, so it changes no format.
    ///
    /// In a restored cluster, the command's `sequence` carries the lowest allowed term, and its
    /// `lowest_open` the first slot after the restore.
    #[must_use]
    pub fn batch(leader: NodeId, epoch: &Epoch, clock_ms: u64) -> Batch {
        let first_slot = Self::first_slot_after_restore(epoch);
        let lowest = first_slot.and(Jump::seconds_since_2020(clock_ms)).unwrap_or(0);
        Batch::of(&[Command {
            id: CommandId {
                session: SessionId::by_hand(TERM_SESSION_SEED),
                sequence: Sequence(lowest),
            },
            lowest_open: Sequence(first_slot.map_or(0, Slot::get)),
            origin: leader,
            operation: Operation::RaiseFormat { version: FormatVersion::TERMS },
        }])
    }

    /// Whether `command` begins a term.
    #[must_use]
    pub fn is_begun_by(command: &Command) -> bool {
        command.id.session == SessionId::by_hand(TERM_SESSION_SEED)
    }

    /// Returns the first slot of `epoch`, if that is the first epoch of a restored cluster.
    pub(in crate::paxos) fn first_slot_after_restore(epoch: &Epoch) -> Option<Slot> {
        epoch
            .succession
            .filter(|succession| succession.number == 1)
            .map(|succession| succession.seal.next())
    }

    /// Encodes the term for a snapshot. The first term is encoded as an empty vector.
    pub(super) fn to_numbers(self) -> Vec<u64> {
        if self == Self::FIRST || planted(Bug::ForgetTerm) {
            return Vec::new();
        }
        vec![self.number, self.revision.get(), self.slot.get()]
    }

    /// Decodes the result of [`Self::to_numbers`]. Returns `None` if the count of numbers is wrong.
    pub(super) fn from_numbers(numbers: &[u64]) -> Option<Self> {
        let &[number, revision, slot] = numbers else {
            return numbers.is_empty().then_some(Self::FIRST);
        };
        Some(Self { number, revision: Revision::new(revision), slot: Slot::new(slot) })
    }
}

impl StateMachine {
    /// The term after the last delivered slot.
    #[must_use]
    pub const fn term(&self) -> Term {
        self.term
    }

    /// Returns this imported state with the term `number`, so that the terms continue above those
    /// of the cluster from which the keys come.
    pub(crate) fn in_term(self, number: u64) -> Self {
        let format = self.format.max(FormatVersion::TERMS);
        Self { term: Term { number, ..Term::FIRST }, format, ..self }
    }

    /// Begins the next term, for a command from [`Term::batch`].
    pub(super) fn begin_term(&mut self, slot: Slot, command: &Command) {
        // After a restore, the current term may still be the one from the backup. The original
        // cluster may have reached higher terms, so skip ahead. The command's `lowest_open` field
        // carries the first slot after the restore.
        let is_of_backup = self.term.slot.get() < command.lowest_open.0;
        if is_of_backup {
            // The learners may have restored the same state from different logs.
            self.landmarks = Landmarks::default();
        }
        let number = if is_of_backup && !planted(Bug::RepeatTerms) {
            self.term.number.saturating_add(TERM_INCREASE_ON_RESTORE_MIN).max(command.id.sequence.0)
        } else {
            self.term.number.saturating_add(1)
        };
        self.term = Term { number, revision: self.store.revision(), slot };
    }
}
