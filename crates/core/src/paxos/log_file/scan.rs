//! Reads the entries of a learner's log back from disk, from a known position on.

use super::{Mark, StoredEntry, Volume};
use crate::paxos::journal::{Frame, JournalError, Position};
use crate::types::Slot;

/// Read access to the segments and volumes of a log, while its learner goes on writing.
pub trait LogReader {
    /// Reads and checks the batch at `position`. Returns `None` if the segment ends there.
    ///
    /// # Errors
    /// When the batch cannot be read, is damaged, or was deleted.
    fn batch_at(&self, position: Position) -> Result<Option<Frame>, JournalError>;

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
        loop {
            let Some(frame) = self.batch_at(position)? else {
                if Volume::number_of(position.generation).is_some() {
                    return Ok(passed);
                }
                // The wanted entries are durable, so another segment follows.
                position = Position { generation: position.generation.next(), offset: 0 };
                continue;
            };
            let records = frame.records.into_iter();
            let mut entries = records.filter_map(StoredEntry::from_record).peekable();
            if let Some(StoredEntry { slot, first_index, .. }) = entries.peek() {
                passed.push(Mark { slot: *slot, index: *first_index, position });
            }
            for entry in entries {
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
