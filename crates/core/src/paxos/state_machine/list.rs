//! Counts the values in the list, and keeps a hash over all of them. The values are on disk.

use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3;

use super::{Gap, Gaps};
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

fn chain(before: u128, index: Index, command: CommandId, value: &[u8]) -> u128 {
    let mut hash = Xxh3::new();
    hash.update(&before.to_le_bytes());
    hash.update(&index.get().to_le_bytes());
    hash.update(command.session.0.as_bytes());
    hash.update(&command.sequence.0.to_le_bytes());
    hash.update(value);
    hash.digest128()
}
