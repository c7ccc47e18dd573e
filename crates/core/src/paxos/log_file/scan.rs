//! Reads the entries of a learner's log back from disk, beginning at a [`Mark`].
//!
//! Lost data can look like the regular end of a file. So a scan checks that slots are consecutive
//! across segments, and that a value file has its full length.

use bytes::Bytes;

use super::{Mark, StoredEntry, ValueFile};
use crate::paxos::journal::{Frame, Generation, JournalError, Position, StorageError};
use crate::paxos::scrub::FileId;
use crate::types::planted::{Bug, planted};
use crate::types::{Index, Slot};

/// Read access to the files of a log, which works while the learner continues to write.
pub trait LogReader {
    /// Reads and checks the batch at `position`. Returns `None` if the segment ends there.
    ///
    /// # Errors
    /// When the batch cannot be read, is damaged, or was deleted.
    fn batch_at(&self, position: Position) -> Result<Option<Frame>, JournalError>;

    /// Reads a whole file from the disk itself, not from a cache. The bytes of bad sectors are
    /// returned as 0xff. Returns `None` if the file is missing.
    ///
    /// # Errors
    /// When the file cannot be read for a reason other than damage.
    fn read_file(&self, _file: FileId) -> Result<Option<Bytes>, StorageError> {
        Err(StorageError::new("this reader cannot read whole files"))
    }

    /// Returns whether a segment has its full size, or whether a checkpoint or snapshot has the
    /// right checksum.
    ///
    /// # Errors
    /// When the file cannot be read for a reason other than damage.
    fn is_complete(&self, _file: FileId) -> Result<bool, StorageError> {
        Err(StorageError::new("this reader cannot check files"))
    }

    /// Returns the expected length in bytes of the value file with this number, if the reader knows
    /// it.
    fn volume_bytes(&self, _number: u64) -> Option<u64> {
        None
    }

    /// Requests a check of `file` for damage, because a read of it has failed.
    fn suspect(&self, _file: FileId) {}

    /// Passes the entries from the position `mark` on to `visit`, until `visit` returns `false`.
    /// Returns the positions (marks) of the batches that were read.
    ///
    /// `visit` must return `false` at the last durable entry at the latest, because the scan would
    /// otherwise continue into a segment that does not exist. A scan of a value file also stops at
    /// the end of that file.
    ///
    /// # Errors
    /// When a batch cannot be read, is damaged or was deleted, or when a slot is missing.
    fn scan(
        &self,
        mark: Mark,
        visit: impl FnMut(StoredEntry) -> bool,
    ) -> Result<Vec<Mark>, JournalError> {
        self.scan_for_index(mark, Index::ZERO, visit)
    }

    /// Scans like [`LogReader::scan`], but may leave out entries whose values all lie before the
    /// list index `wanted`. A visitor would have to decode an entry to find that out, whereas the
    /// scan sees it from the first index of the next entry.
    ///
    /// # Errors
    /// When a batch cannot be read, is damaged or was deleted, or when a slot is missing.
    fn scan_for_index(
        &self,
        mark: Mark,
        wanted: Index,
        mut visit: impl FnMut(StoredEntry) -> bool,
    ) -> Result<Vec<Mark>, JournalError> {
        let mut position = mark.position;
        let mut marks = Vec::new();
        let is_value_file = ValueFile::number_of(position.generation).is_some();
        // The slot that must come next, and the last segment in which an entry was found. If the
        // slot is missing, that segment has lost its end.
        let mut expected_slot = None;
        let mut last_read = position.generation;
        loop {
            let found = self.batch_at(position).inspect_err(|_| {
                self.suspect(FileId::Log(last_read));
                self.suspect(FileId::Log(position.generation));
            });
            let Some(frame) = found? else {
                if let Some(number) = ValueFile::number_of(position.generation) {
                    if self.volume_bytes(number).is_some_and(|bytes| position.offset < bytes) {
                        self.suspect(FileId::Log(position.generation));
                        return Err(JournalError::damaged(position, "it was cut short here"));
                    }
                    return Ok(marks);
                }
                // The caller wants more entries, and asks only for durable ones. So they must be in
                // the next segment.
                position = Position { generation: position.generation.next(), offset: 0 };
                expected_slot = expected_slot.or(Some(mark.slot));
                continue;
            };
            let records = frame.records.into_iter();
            let mut entries = records.filter_map(StoredEntry::from_record).peekable();
            if let Some(StoredEntry { slot, first_index, .. }) = entries.peek() {
                // Zeros in place of a lost batch look like the end of a segment. Only the gap in
                // the slots reveals the loss.
                if let Some(expected_slot) = expected_slot
                    .filter(|expected_slot| slot > expected_slot && !planted(Bug::ZerosEndSegment))
                {
                    for generation in last_read.get()..position.generation.get() {
                        self.suspect(FileId::Log(Generation::new(generation)));
                    }
                    return Err(JournalError::damaged(
                        position,
                        format!("slot {expected_slot} is missing before it"),
                    ));
                }
                marks.push(Mark { slot: *slot, index: *first_index, position });
                last_read = position.generation;
            }
            while let Some(entry) = entries.next() {
                // A value file omits the slots without values, so gaps in it are normal.
                expected_slot = (!is_value_file).then(|| entry.slot.next());
                let is_passed = entries.peek().is_some_and(|next| next.first_index <= wanted);
                if entry.slot >= mark.slot && !is_passed && !visit(entry) {
                    return Ok(marks);
                }
            }
            position = frame.next;
        }
    }

    /// Scans like [`LogReader::scan`], but stops before the slot `end`. All slots before `end` must
    /// be durable.
    ///
    /// # Errors
    /// When a batch cannot be read, is damaged or was deleted, or when a slot is missing.
    fn scan_before(
        &self,
        mark: Mark,
        end: Slot,
        mut visit: impl FnMut(StoredEntry) -> bool,
    ) -> Result<Vec<Mark>, JournalError> {
        self.scan(mark, |entry| {
            let slot = entry.slot;
            slot < end && visit(entry) && slot.next() < end
        })
    }
}
