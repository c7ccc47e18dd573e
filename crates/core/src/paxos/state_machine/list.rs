//! Counts the entries in the list of values, and keeps a hash over all of them. The values
//! themselves are on disk.

use bytes::Bytes;

use super::{Gap, Gaps, StateMachine};
use crate::paxos::log_file::StoredEntry;
use crate::types::planted::{Bug, planted};
use crate::types::xxh3::Hash128;
use crate::types::{CommandId, Index};

/// The length of the list of values, and a hash over all its values.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct List {
    /// The highest index that is used or skipped.
    pub(super) index: Index,
    /// A running hash over every value, with its index and its command id.
    pub(super) hash: u128,
    /// The ranges of indices that were skipped after a restore, and have no value.
    pub(super) gaps: Gaps,
}

impl List {
    /// Appends the values of `command`, and returns their first and last index.
    pub(super) fn append(&mut self, command: CommandId, values: &[Bytes]) -> (Index, Index) {
        let first = self.index.next();
        for value in values {
            self.index = self.index.next();
            self.hash = chain_hash(self.hash, self.index, command, value);
        }
        (first, self.index)
    }

    /// Skips indices, so that the next value gets the index `to`. Does nothing if the next index is
    /// already that high.
    pub(super) fn skip_to(&mut self, to: Index) {
        let from = self.index.next();
        if to > from && !planted(Bug::ReuseIndices) {
            self.gaps.extend(Some(Gap { from, until: to }));
            self.index = to.previous();
        }
    }
}

/// Verifies that stored entries contain a suffix of the list of values, with each value once and in
/// order. If they contain the whole list, also verifies its hash.
///
/// Pass the entries in order to [`ListCheck::add`], then call [`ListCheck::ends_at`] or
/// [`ListCheck::leads_to`].
#[derive(Debug, Clone)]
pub struct ListCheck {
    /// The ranges of indices that are expected to have no value.
    gaps: Gaps,
    /// The index of the first value, and the index after the last one so far. `None` until known.
    range: Option<(Index, Index)>,
    /// The running hash of the values that were checked so far.
    hash: u128,
    /// Whether each value so far has had the expected index.
    is_in_order: bool,
    /// Whether values were skipped, in which case the hash cannot be verified.
    has_skipped: bool,
}

impl ListCheck {
    /// Creates a check for values that may begin at any index, and must end with the last value
    /// that the given state machine has applied.
    #[must_use]
    pub fn before(state_machine: &StateMachine) -> Self {
        Self {
            gaps: state_machine.gaps().clone(),
            range: None,
            hash: 0,
            is_in_order: true,
            has_skipped: false,
        }
    }

    /// Creates a check for all values from the index `first` on.
    #[must_use]
    pub const fn starting_at(first: Index, gaps: Gaps) -> Self {
        Self { gaps, range: Some((first, first)), hash: 0, is_in_order: true, has_skipped: false }
    }

    /// Checks the values of the next entry.
    pub fn add(&mut self, entry: &StoredEntry) {
        for value in entry.stored_in(Index::ZERO, Index::new(u64::MAX)) {
            let (_, next) = self.range.get_or_insert((value.index, value.index));
            self.is_in_order &= value.index == self.gaps.next_value(*next);
            *next = value.index.next();
            self.hash = chain_hash(self.hash, value.index, value.id, &value.value);
        }
    }

    /// Steps over the values from `first` through `last`, which are known to be missing.
    pub fn skip(&mut self, first: Index, last: Index) {
        let (_, next) = self.range.get_or_insert((first, first));
        self.is_in_order &= first == self.gaps.next_value(*next) && first <= last;
        *next = last.next();
        self.has_skipped = true;
    }

    /// Returns the index of the first value and the number of values checked, or `None` if the
    /// first index is not known yet.
    #[must_use]
    pub fn found(&self) -> Option<(Index, u64)> {
        let (first, next) = self.range?;
        Some((first, self.gaps.values_between(first.previous(), next.previous())))
    }

    /// Returns whether the checked values were in order, and end exactly with the last value at or
    /// before the index `last`. Also returns `true` if the check has seen nothing and has no
    /// starting index.
    #[must_use]
    pub fn ends_at(&self, last: Index) -> bool {
        let ends = |(_, next): (Index, Index)| {
            next <= last.next() && self.gaps.values_between(next.previous(), last) == 0
        };
        self.is_in_order && self.range.is_none_or(ends)
    }

    /// Returns whether the checked values end with the last value that the given state machine has
    /// applied. If the check has covered the whole list of values, the hashes must match too.
    #[must_use]
    pub fn leads_to(&self, state_machine: &StateMachine) -> bool {
        let is_complete = self.found().is_some_and(|(_, count)| count == state_machine.count());
        self.ends_at(state_machine.index())
            && (!is_complete || self.has_skipped || self.hash == state_machine.list_hash())
    }
}

/// Extends the running hash `before` by one value, and returns the new hash.
fn chain_hash(before: u128, index: Index, command: CommandId, value: &[u8]) -> u128 {
    let mut hash = Hash128::default();
    hash.update(&before.to_le_bytes());
    hash.update(&index.get().to_le_bytes());
    hash.update(command.session.0.as_bytes());
    hash.update(&command.sequence.0.to_le_bytes());
    hash.update(value);
    hash.digest()
}
