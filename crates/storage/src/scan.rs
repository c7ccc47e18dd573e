//! Reads entries of a learner's log from disk, and encodes them as the parts of a backup.

use std::collections::VecDeque;

use paxosd_core::paxos::journal::{JournalError, StorageError};
use paxosd_core::paxos::log_file::{LogReader, Mark, StoredEntry};
use paxosd_core::types::Slot;

use super::{Reader, Snapshot, slots_part, snapshot_part, values_part};

/// Target size of one part of a backup, in bytes.
const TARGET_PART_BYTES: usize = 4 << 20;

/// Calls `visit` for each log entry from the position `mark` on, until `visit` returns false. See
/// [`LogReader::scan`].
///
/// # Errors
/// When a batch cannot be read, or was deleted.
pub fn scan(
    reader: &Reader,
    mark: Mark,
    visit: impl FnMut(StoredEntry) -> bool,
) -> Result<Vec<Mark>, JournalError> {
    reader.scan(mark, visit)
}

/// A cursor over the parts of a backup that remain to be read from a learner's disk.
///
/// Call [`PartsLeft::read`] until it returns `None`. It yields the snapshot, then the list's values
/// from before the snapshot, and then the slots after it.
#[derive(Debug)]
pub struct PartsLeft {
    /// The snapshot that precedes the slots, and how many of its bytes have been read.
    snapshot: Option<(Snapshot, u64)>,
    /// The remaining ranges of the log with values that were appended before the snapshot. Each
    /// range is a position at which to start scanning, and the slot before which to stop.
    value_ranges: VecDeque<(Mark, Slot)>,
    /// The next slot to read.
    next_slot: Slot,
    /// The last slot that belongs in the backup.
    last_slot: Slot,
    /// A position in the log at or before `next_slot`, at which the next scan starts.
    mark: Option<Mark>,
}

impl PartsLeft {
    /// Creates a cursor over the slots from `next` through `last`. `mark` is a position in the log
    /// at or before `next`. It may be `None` only if the range is empty.
    #[must_use]
    pub const fn new(next: Slot, last: Slot, mark: Option<Mark>) -> Self {
        Self {
            snapshot: None,
            value_ranges: VecDeque::new(),
            next_slot: next,
            last_slot: last,
            mark,
        }
    }

    /// Sets the snapshot with which the backup begins. The slots follow it.
    #[must_use]
    pub fn after(self, snapshot: Option<Snapshot>) -> Self {
        Self { snapshot: snapshot.map(|snapshot| (snapshot, 0)), ..self }
    }

    /// Includes in the backup the values that were appended before the snapshot. Each item of
    /// `values` is a position in the log at which to start scanning, and the slot before which to
    /// stop.
    #[must_use]
    pub fn with_values(self, values: impl IntoIterator<Item = (Mark, Slot)>) -> Self {
        Self { value_ranges: values.into_iter().collect(), ..self }
    }

    /// Reads and encodes the next part, blocking on the disk. Returns `None` after the last part.
    ///
    /// # Errors
    /// When a file cannot be read, or was deleted.
    pub fn read(&mut self, reader: &Reader) -> Result<Option<Vec<u8>>, StorageError> {
        if let Some((snapshot, offset)) = &mut self.snapshot {
            let bytes = snapshot.part(*offset, TARGET_PART_BYTES)?;
            *offset += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
            if !bytes.is_empty() {
                return Ok(Some(snapshot_part(&bytes)));
            }
            self.snapshot = None;
        }
        if let Some((mark, end)) = self.value_ranges.pop_front() {
            return self.read_values(reader, mark, end).map(Some).map_err(StorageError::new);
        }
        if self.next_slot > self.last_slot {
            return Ok(None);
        }
        self.read_slots(reader).map(Some).map_err(StorageError::new)
    }

    /// Encodes the next part of the backup, with values that were appended before the snapshot.
    /// Scans the log from the position `mark`, and stops before the slot `end`.
    fn read_values(
        &mut self,
        reader: &Reader,
        mark: Mark,
        end: Slot,
    ) -> Result<Vec<u8>, JournalError> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut slot = end;
        let passed = reader.scan_before(mark, end, |entry| {
            slot = entry.slot.next();
            bytes += entry.batch.len();
            entries.push(entry);
            bytes < TARGET_PART_BYTES
        })?;
        // If the size limit ended the scan early, the next call resumes at `slot`.
        if let Some(last) = passed.last().filter(|_| bytes >= TARGET_PART_BYTES && slot < end) {
            self.value_ranges.push_front((Mark { slot, ..*last }, end));
        }
        Ok(values_part(&entries))
    }

    /// Reads the next slots from the log, and encodes them as one part of the backup.
    fn read_slots(&mut self, reader: &Reader) -> Result<Vec<u8>, JournalError> {
        let mark = self.mark.expect("slots that are left have a place");
        let mut entries = Vec::new();
        let mut bytes = 0;
        let passed = scan(reader, mark, |entry| {
            if entry.slot < self.next_slot {
                return true;
            }
            self.next_slot = entry.slot.next();
            bytes += entry.batch.len();
            entries.push(entry);
            self.next_slot <= self.last_slot && bytes < TARGET_PART_BYTES
        })?;
        self.mark = passed.last().copied().or(self.mark);
        Ok(slots_part(entries))
    }
}
