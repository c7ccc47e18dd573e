//! Counts the values in the list, and keeps a hash over all of them. The values are on disk.

use bytes::Bytes;

use super::{Gap, Gaps, StateMachine};
use crate::paxos::log_file::StoredEntry;
use crate::types::xxh3::Hash128;
use crate::types::{Bug, CommandId, Index, planted};

/// How long the list is, and a hash over all of it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct List {
    pub(super) index: Index,
    pub(super) hash: u128,
    pub(super) gaps: Gaps,
}

impl List {
    /// Appends the values of `command`, and returns their first and last index.
    pub(super) fn append(&mut self, command: CommandId, values: &[Bytes]) -> (Index, Index) {
        let first = self.index.next();
        for value in values {
            self.index = self.index.next();
            self.hash = chain(self.hash, self.index, command, value);
        }
        (first, self.index)
    }

    /// The next value gets the index `to`, unless the list is longer already.
    pub(super) fn skip_to(&mut self, to: Index) {
        let from = self.index.next();
        if to > from && !planted(Bug::ReuseIndices) {
            self.gaps.extend(Some(Gap { from, until: to }));
            self.index = to.previous();
        }
    }
}

/// Checks that some entries have the end of a list, each value once and in order. If they have all
/// of the list, it also checks the hash.
#[derive(Debug, Clone)]
pub struct ListCheck {
    gaps: Gaps,
    /// The index of the first value and that after the last one, once they are known.
    range: Option<(Index, Index)>,
    hash: u128,
    is_in_order: bool,
    has_skipped: bool,
}

impl ListCheck {
    /// A check of the last values in the list of `log`, however many they are.
    #[must_use]
    pub fn before(log: &StateMachine) -> Self {
        Self {
            gaps: log.gaps().clone(),
            range: None,
            hash: 0,
            is_in_order: true,
            has_skipped: false,
        }
    }

    /// A check of all values from the index `first` on.
    #[must_use]
    pub const fn starting_at(first: Index, gaps: Gaps) -> Self {
        Self { gaps, range: Some((first, first)), hash: 0, is_in_order: true, has_skipped: false }
    }

    /// Takes the values of the next entry.
    pub fn add(&mut self, entry: &StoredEntry) {
        for value in entry.stored_in(Index::ZERO, Index::new(u64::MAX)) {
            let (_, next) = self.range.get_or_insert((value.index, value.index));
            self.is_in_order &= value.index == self.gaps.next_value(*next);
            *next = value.index.next();
            self.hash = chain(self.hash, value.index, value.id, &value.value);
        }
    }

    /// Steps over the values from `first` through `last`, which are known to be missing.
    pub fn skip(&mut self, first: Index, last: Index) {
        let (_, next) = self.range.get_or_insert((first, first));
        self.is_in_order &= first == self.gaps.next_value(*next) && first <= last;
        (*next, self.has_skipped) = (last.next(), true);
    }

    /// The index of the first value, and how many there were. `None` if there was none.
    #[must_use]
    pub fn found(&self) -> Option<(Index, u64)> {
        let (first, next) = self.range?;
        Some((first, self.gaps.values_between(first.previous(), next.previous())))
    }

    /// Whether the values were in order, and none through the index `last` is missing after them.
    #[must_use]
    pub fn ends_at(&self, last: Index) -> bool {
        let ends = |(_, next): (Index, Index)| {
            next <= last.next() && self.gaps.values_between(next.previous(), last) == 0
        };
        self.is_in_order && self.range.is_none_or(ends)
    }

    /// Whether the values were the last ones in the list of `log`.
    #[must_use]
    pub fn leads_to(&self, log: &StateMachine) -> bool {
        let is_whole = self.found().is_some_and(|(_, count)| count == log.count());
        self.ends_at(log.index()) && (!is_whole || self.has_skipped || self.hash == log.list_hash())
    }
}

fn chain(before: u128, index: Index, command: CommandId, value: &[u8]) -> u128 {
    let mut hash = Hash128::default();
    hash.update(&before.to_le_bytes());
    hash.update(&index.get().to_le_bytes());
    hash.update(command.session.0.as_bytes());
    hash.update(&command.sequence.0.to_le_bytes());
    hash.update(value);
    hash.digest()
}
