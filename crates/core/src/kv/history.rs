//! What each revision has changed, and how much memory the history takes from each revision on.

use std::sync::Arc;

use imbl::Vector;

use super::Entry;
use super::versions::to_u64;
use crate::types::Revision;

/// The bookkeeping overhead that the history's size counts for each change of a key, in bytes.
pub(super) const CHANGE_OVERHEAD_BYTES: u64 = 128;

/// The changes of one revision.
#[derive(Debug, Clone)]
pub(super) struct RevisionChanges {
    pub(super) revision: Revision,
    /// The versions and deletions that the revision wrote.
    pub(super) entries: Arc<[Entry]>,
    /// The value that [`History::added_bytes`] had before this revision.
    added_bytes_before: u64,
    /// The memory of the versions that this revision replaced, in bytes. Only reads of earlier
    /// revisions need those versions.
    replaced_bytes: u64,
}

/// The changes of each revision, in order. A running sum of their bytes gives the size of the
/// history after any compaction, without visiting the compacted revisions.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    /// The revisions that are still in memory, oldest first.
    revisions: Vector<RevisionChanges>,
    /// Memory of all revisions that were ever added, in bytes.
    added_bytes: u64,
}

impl History {
    /// Appends the next revision. `replaced_bytes` is the memory of the versions that it replaced.
    pub(super) fn push(&mut self, revision: Revision, entries: Vec<Entry>, replaced_bytes: u64) {
        assert!(
            self.revisions.back().is_none_or(|last| revision > last.revision),
            "revisions rise"
        );
        let deletions = entries.iter().filter(|entry| entry.is_deletion());
        let deletions_bytes: u64 = deletions.map(|entry| to_u64(entry.bytes())).sum();
        let bytes_before = self.added_bytes;
        self.added_bytes +=
            replaced_bytes + deletions_bytes + CHANGE_OVERHEAD_BYTES * to_u64(entries.len());
        let entries = entries.into();
        self.revisions.push_back(RevisionChanges {
            revision,
            entries,
            added_bytes_before: bytes_before,
            replaced_bytes,
        });
    }

    /// Returns a lower bound for the bytes that a revision with these changes adds to the history.
    pub(super) fn history_bytes_lower_bound(entries: &[Entry]) -> u64 {
        // Count each deletion twice: once for itself, and once for the deleted version that the
        // history keeps. That version has the same key, so it is at least as large.
        let deletions = entries.iter().filter(|entry| entry.is_deletion());
        deletions.map(|entry| 2 * to_u64(entry.bytes()) + CHANGE_OVERHEAD_BYTES).sum()
    }

    /// The oldest revision that is still in memory.
    pub(super) fn oldest(&self) -> Option<&RevisionChanges> {
        self.revisions.front()
    }

    /// Removes the oldest revision.
    pub(super) fn pop_oldest(&mut self) {
        self.revisions.pop_front();
    }

    /// Memory of all revisions that were ever added, in bytes.
    pub(super) const fn added_bytes(&self) -> u64 {
        self.added_bytes
    }

    /// Returns the memory that is needed to serve reads and watches from the revision `first` on,
    /// in bytes.
    pub(super) fn bytes_from(&self, first: Revision) -> u64 {
        // Fast path: a learner calls this in each turn of its loop, usually for the whole history.
        let oldest = self.oldest().filter(|oldest| oldest.revision >= first);
        oldest.or_else(|| self.revisions.get(self.position_of(first))).map_or(0, |changes| {
            let unneeded = if changes.revision == first { changes.replaced_bytes } else { 0 };
            self.added_bytes - changes.added_bytes_before - unneeded
        })
    }

    /// The revisions from `first` on.
    pub(super) fn iter_from(&self, first: Revision) -> impl Iterator<Item = &RevisionChanges> {
        (self.position_of(first)..self.revisions.len())
            .filter_map(|position| self.revisions.get(position))
    }

    /// Returns the changed entries from the revision `first` on. The iterator releases the memory
    /// of each revision as it advances.
    pub(super) fn into_entries(self, first: Revision) -> impl Iterator<Item = Entry> {
        let revisions = self.revisions.into_iter().filter(move |changes| changes.revision >= first);
        revisions.flat_map(|it| it.entries.to_vec())
    }

    /// Returns the position of the first revision at or after `first`.
    fn position_of(&self, first: Revision) -> usize {
        let Some(last) = self.revisions.back() else { return 0 };
        // Revisions are consecutive unless some were skipped, so try to compute the position before
        // searching for it.
        let distance_from_end =
            usize::try_from(last.revision.next().beyond(first)).unwrap_or(usize::MAX);
        let position = self.revisions.len().saturating_sub(distance_from_end);
        if self.revisions.get(position).is_none_or(|changes| changes.revision >= first) {
            return position;
        }
        let (Ok(position) | Err(position)) =
            self.revisions.binary_search_by_key(&first, |changes| changes.revision);
        position
    }
}
