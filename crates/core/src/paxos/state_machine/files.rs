//! Remembers how far each file was appended, so that sending a file again appends no line twice.
//!
//! Each line has an idempotency key, but those keys expire as further values are appended: by the
//! rest of a long file, or by other callers. A file's record here is a single line number, so it
//! does not depend on the file's length, and only other files can displace it.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::{FileLines, IdempotencyKey, Index, KeyOwner};

/// How many files are remembered. All learners must use the same number, so only a new format
/// version can change it.
pub(super) const FILES_MAX: usize = 100_000;

/// Identifies a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::paxos) struct FileId {
    pub(in crate::paxos) key: IdempotencyKey,
    pub(in crate::paxos) owner: KeyOwner,
}

/// How far a file was appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::paxos) struct FileProgress {
    /// The highest number of a line that was appended.
    pub(in crate::paxos) last_line: u64,
    /// The last index of the list when `last_line` rose. It decides which file is forgotten first.
    pub(in crate::paxos) advanced_at: Index,
}

/// The progress of the [`FILES_MAX`] files that have advanced most recently.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Files {
    progress: BTreeMap<FileId, FileProgress>,
    /// The same files, in the order of [`FileProgress::advanced_at`].
    by_age: BTreeSet<(Index, FileId)>,
}

impl Files {
    pub(super) fn iter(&self) -> impl Iterator<Item = (FileId, FileProgress)> {
        self.progress.iter().map(|(id, progress)| (*id, *progress))
    }

    /// Returns the last appended line of the file, if `lines` do not begin after it.
    pub(super) fn last_line_if_passed(&self, owner: KeyOwner, lines: FileLines) -> Option<u64> {
        let progress = self.progress.get(&FileId { key: lines.file, owner })?;
        (lines.first <= progress.last_line).then_some(progress.last_line)
    }

    /// Records the `progress` of a file, unless the file is already that far.
    pub(super) fn advance(&mut self, id: FileId, progress: FileProgress) {
        if self.progress.get(&id).is_some_and(|known| known.last_line >= progress.last_line) {
            return;
        }
        if let Some(known) = self.progress.insert(id, progress) {
            self.by_age.remove(&(known.advanced_at, id));
        }
        self.by_age.insert((progress.advanced_at, id));
        if self.progress.len() > FILES_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.progress.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_that_has_not_advanced_for_longest_is_forgotten() {
        let owner = KeyOwner(7);
        let key = |number: u64| IdempotencyKey(number.into());
        let mut files = Files::default();
        let mut index = Index::ZERO;
        let mut advance = |number, last_line| {
            index = index.next();
            let progress = FileProgress { last_line, advanced_at: index };
            files.advance(FileId { key: key(number), owner }, progress);
        };
        let count = u64::try_from(FILES_MAX).unwrap();

        for number in 0..count {
            advance(number, 1);
        }
        advance(0, 2);
        advance(count, 1);

        let last_line = |number| {
            files.last_line_if_passed(owner, FileLines { file: key(number), first: 1, last: 1 })
        };
        assert_eq!([0, 1, 2, count].map(last_line), [Some(2), None, Some(1), Some(1)]);
        assert_eq!((files.progress.len(), files.by_age.len()), (FILES_MAX, FILES_MAX));
    }
}
