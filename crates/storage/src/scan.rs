//! Reads entries of a learner's log back from disk, from a known position on, also for a backup.

use std::collections::VecDeque;

use paxosd_core::paxos::journal::{JournalError, StorageError};
use paxosd_core::paxos::log_file::{LogReader, Mark, StoredEntry};
use paxosd_core::types::Slot;

use super::{Reader, Snapshot, slots_part, snapshot_part, values_part};

/// Bytes that are read at once for a backup.
const PIECE_BYTES: usize = 4 << 20;

/// The same as [`LogReader::scan`].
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

/// What a backup still needs from a learner's disk.
#[derive(Debug)]
pub struct PartsLeft {
    /// The state before the slots, and how much of it was read.
    snapshot: Option<(Snapshot, u64)>,
    /// Where the values before the snapshot are.
    values: VecDeque<(Mark, Slot)>,
    next: Slot,
    last: Slot,
    /// A place before them.
    mark: Option<Mark>,
}

impl PartsLeft {
    /// The slots from `next` through `last`. They are after `mark`, which may be absent if there
    /// are none.
    #[must_use]
    pub const fn new(next: Slot, last: Slot, mark: Option<Mark>) -> Self {
        Self { snapshot: None, values: VecDeque::new(), next, last, mark }
    }

    /// The same with the snapshot after which these slots begin.
    #[must_use]
    pub fn after(self, snapshot: Option<Snapshot>) -> Self {
        Self { snapshot: snapshot.map(|snapshot| (snapshot, 0)), ..self }
    }

    /// The same with the values before that snapshot. They are after these marks, and before the
    /// slot beside each one.
    #[must_use]
    pub fn with_values(self, values: impl IntoIterator<Item = (Mark, Slot)>) -> Self {
        Self { values: values.into_iter().collect(), ..self }
    }

    /// Reads the next part. Returns `None` if there is no other. Blocks.
    ///
    /// # Errors
    /// When it cannot be read, or was deleted.
    pub fn read(&mut self, reader: &Reader) -> Result<Option<Vec<u8>>, StorageError> {
        if let Some((snapshot, offset)) = &mut self.snapshot {
            let bytes = snapshot.part(*offset, PIECE_BYTES)?;
            *offset += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
            if !bytes.is_empty() {
                return Ok(Some(snapshot_part(&bytes)));
            }
            self.snapshot = None;
        }
        if let Some((mark, end)) = self.values.pop_front() {
            return self.read_values(reader, mark, end).map(Some).map_err(StorageError::new);
        }
        if self.next > self.last {
            return Ok(None);
        }
        self.read_slots(reader).map(Some).map_err(StorageError::new)
    }

    fn read_values(
        &mut self,
        reader: &Reader,
        mark: Mark,
        end: Slot,
    ) -> Result<Vec<u8>, JournalError> {
        let (mut entries, mut bytes, mut slot) = (Vec::new(), 0, end);
        let passed = reader.scan_before(mark, end, |entry| {
            (slot, bytes) = (entry.slot.next(), bytes + entry.batch.len());
            entries.push(entry);
            bytes < PIECE_BYTES
        })?;
        if let Some(last) = passed.last().filter(|_| bytes >= PIECE_BYTES && slot < end) {
            self.values.push_front((Mark { slot, ..*last }, end));
        }
        Ok(values_part(&entries))
    }

    fn read_slots(&mut self, reader: &Reader) -> Result<Vec<u8>, JournalError> {
        let mark = self.mark.expect("slots that are left have a place");
        let (mut entries, mut bytes) = (Vec::new(), 0);
        let passed = scan(reader, mark, |entry| {
            if entry.slot < self.next {
                return true;
            }
            self.next = entry.slot.next();
            bytes += entry.batch.len();
            entries.push(entry);
            self.next <= self.last && bytes < PIECE_BYTES
        })?;
        self.mark = passed.last().copied().or(self.mark);
        Ok(slots_part(entries))
    }
}
