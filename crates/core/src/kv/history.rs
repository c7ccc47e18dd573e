//! What each revision has changed, and how much memory the history takes from each revision on.

use std::sync::Arc;

use imbl::Vector;

use super::Entry;
use super::versions::count;
use crate::types::Revision;

/// Memory that history takes for each change, besides the versions that it keeps.
pub(super) const CHANGE_BYTES: u64 = 128;

/// The changes of one revision.
#[derive(Debug, Clone)]
pub(super) struct Revised {
    pub(super) revision: Revision,
    pub(super) entries: Arc<[Entry]>,
    /// [`History::added_bytes`] before this revision.
    bytes_before: u64,
    /// Memory of the versions that it has replaced. Only reads of earlier revisions need them.
    replaced_bytes: u64,
}

/// The revisions in order. It keeps a running sum of their bytes, so a compaction of any length
/// knows at once how many bytes are left.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    revisions: Vector<Revised>,
    /// Memory of all revisions that were ever added, in bytes.
    added_bytes: u64,
}

impl History {
    /// Adds the next revision, which has replaced versions of `replaced_bytes`.
    pub(super) fn push(&mut self, revision: Revision, entries: Vec<Entry>, replaced_bytes: u64) {
        assert!(self.revisions.back().is_none_or(|it| revision > it.revision), "revisions rise");
        let deletions = entries.iter().filter(|entry| entry.is_deletion());
        let deletions_bytes: u64 = deletions.map(|entry| count(entry.bytes())).sum();
        let bytes_before = self.added_bytes;
        self.added_bytes += replaced_bytes + deletions_bytes + CHANGE_BYTES * count(entries.len());
        let entries = entries.into();
        self.revisions.push_back(Revised { revision, entries, bytes_before, replaced_bytes });
    }

    /// The least memory that a revision with these changes adds, whatever they replace.
    pub(super) fn least_bytes_of(entries: &[Entry]) -> u64 {
        // A deleted version has the same key as its deletion.
        let deletions = entries.iter().filter(|entry| entry.is_deletion());
        deletions.map(|entry| 2 * count(entry.bytes()) + CHANGE_BYTES).sum()
    }

    /// The oldest revision that is still in memory.
    pub(super) fn oldest(&self) -> Option<&Revised> {
        self.revisions.front()
    }

    /// Removes the oldest revision.
    pub(super) fn pop(&mut self) {
        self.revisions.pop_front();
    }

    /// Memory of all revisions that were ever added, in bytes.
    pub(super) const fn added_bytes(&self) -> u64 {
        self.added_bytes
    }

    /// Memory that reads and watches from the revision `first` on need, in bytes.
    pub(super) fn bytes_from(&self, first: Revision) -> u64 {
        // A learner asks in each turn, and usually for all that is in memory.
        let oldest = self.oldest().filter(|it| it.revision >= first);
        oldest.or_else(|| self.revisions.get(self.place_of(first))).map_or(0, |it| {
            let unneeded = if it.revision == first { it.replaced_bytes } else { 0 };
            self.added_bytes - it.bytes_before - unneeded
        })
    }

    /// The revisions from `first` on.
    pub(super) fn from(&self, first: Revision) -> impl Iterator<Item = &Revised> {
        (self.place_of(first)..self.revisions.len()).filter_map(|place| self.revisions.get(place))
    }

    /// The changes from the revision `first` on. The iterator releases what it has passed.
    pub(super) fn into_entries(self, first: Revision) -> impl Iterator<Item = Entry> {
        let revisions = self.revisions.into_iter().filter(move |it| it.revision >= first);
        revisions.flat_map(|it| it.entries.to_vec())
    }

    /// How many revisions are earlier than `first`.
    fn place_of(&self, first: Revision) -> usize {
        let Some(last) = self.revisions.back() else { return 0 };
        // This is right unless revisions were skipped.
        let most = usize::try_from(last.revision.next().beyond(first)).unwrap_or(usize::MAX);
        let place = self.revisions.len().saturating_sub(most);
        if self.revisions.get(place).is_none_or(|it| it.revision >= first) {
            return place;
        }
        let (Ok(place) | Err(place)) =
            self.revisions.binary_search_by_key(&first, |it| it.revision);
        place
    }
}
