//! Reads the entries of a learner's log back from disk, from a known position on.

use bytes::Bytes;

use super::{Mark, StoredEntry, Volume};
use crate::paxos::journal::{Frame, Generation, JournalError, Position, StorageError};
use crate::paxos::scrub::FileId;
use crate::types::{Bug, Slot, planted};

/// Read access to the segments and volumes of a log, while its learner goes on writing.
pub trait LogReader {
    /// Reads and checks the batch at `position`. Returns `None` if the segment ends there.
    ///
    /// # Errors
    /// When the batch cannot be read, is damaged, or was deleted.
    fn batch_at(&self, position: Position) -> Result<Option<Frame>, JournalError>;

    /// Reads a whole file from the disk itself, with 0xff for bad sectors. `None` if missing.
    ///
    /// # Errors
    /// When it cannot be read for another reason than damage.
    fn read_file(&self, _file: FileId) -> Result<Option<Bytes>, StorageError> {
        Err(StorageError::new("this reader cannot read whole files"))
    }

    /// Whether a segment has its full size, or a checkpoint or a snapshot the right checksum.
    ///
    /// # Errors
    /// The same as for [`LogReader::read_file`].
    fn is_complete(&self, _file: FileId) -> Result<bool, StorageError> {
        Err(StorageError::new("this reader cannot check files"))
    }

    /// How long the volume with this number must be, if the reader knows that.
    fn volume_bytes(&self, _number: u64) -> Option<u64> {
        None
    }

    /// Asks for a check of `file`, because a read has failed there.
    fn suspect(&self, _file: FileId) {}

    /// Passes the entries from `mark` on to `visit`, until it returns `false`. It must do so no
    /// later than at the last durable entry. A scan of a volume also ends with that volume. Returns
    /// the marks of the batches that were read.
    ///
    /// # Errors
    /// The same as for [`LogReader::batch_at`].
    fn scan(
        &self,
        mark: Mark,
        mut visit: impl FnMut(StoredEntry) -> bool,
    ) -> Result<Vec<Mark>, JournalError> {
        let (mut position, mut passed) = (mark.position, Vec::new());
        let is_volume = Volume::number_of(position.generation).is_some();
        // The slot that must come next, and the segment that should have it.
        let (mut due, mut last_read) = (None, position.generation);
        loop {
            let found = self.batch_at(position).inspect_err(|_| {
                self.suspect(FileId::Log(last_read));
                self.suspect(FileId::Log(position.generation));
            });
            let Some(frame) = found? else {
                if let Some(number) = Volume::number_of(position.generation) {
                    if self.volume_bytes(number).is_some_and(|bytes| position.offset < bytes) {
                        self.suspect(FileId::Log(position.generation));
                        return Err(JournalError::damaged(position, "it was cut short here"));
                    }
                    return Ok(passed);
                }
                // The wanted entries are durable, so another segment follows.
                position = Position { generation: position.generation.next(), offset: 0 };
                due = due.or(Some(mark.slot));
                continue;
            };
            let records = frame.records.into_iter();
            let mut entries = records.filter_map(StoredEntry::from_record).peekable();
            if let Some(StoredEntry { slot, first_index, .. }) = entries.peek() {
                // Zeros in place of a batch look like the end of a segment.
                if let Some(due) = due.filter(|due| slot > due && !planted(Bug::ZerosEndSegment)) {
                    for generation in last_read.get()..position.generation.get() {
                        self.suspect(FileId::Log(Generation::new(generation)));
                    }
                    return Err(JournalError::damaged(
                        position,
                        format!("slot {due} is missing before it"),
                    ));
                }
                passed.push(Mark { slot: *slot, index: *first_index, position });
                last_read = position.generation;
            }
            for entry in entries {
                due = (!is_volume).then(|| entry.slot.next());
                if entry.slot >= mark.slot && !visit(entry) {
                    return Ok(passed);
                }
            }
            position = frame.next;
        }
    }

    /// The same for the entries before the slot `end`, all of which are durable.
    ///
    /// # Errors
    /// The same as for [`LogReader::batch_at`].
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
