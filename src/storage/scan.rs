//! Reads entries of a learner's log back from disk, from a known position on, also for a backup.

use std::collections::VecDeque;

use super::{Reader, Snapshot, slots_part, snapshot_part, values_part};
use crate::paxos::journal::{Frame, JournalError, Position, StorageError};
use crate::paxos::log_file::{LogReader, Mark, StoredEntry, Volume};
use crate::types::Slot;

/// Bytes that are read at once for a backup.
const PIECE_BYTES: usize = 4 << 20;

impl LogReader for Reader {
    fn batch_at(&self, position: Position) -> Result<Option<Frame>, JournalError> {
        self.find(position)
    }
}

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
    /// The volumes with the values before the snapshot.
    volumes: VecDeque<Volume>,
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
        Self { snapshot: None, volumes: VecDeque::new(), next, last, mark }
    }

    /// The same with the snapshot after which these slots begin.
    #[must_use]
    pub fn after(self, snapshot: Option<Snapshot>) -> Self {
        Self { snapshot: snapshot.map(|snapshot| (snapshot, 0)), ..self }
    }

    /// The same with the values before that snapshot.
    #[must_use]
    pub fn with_volumes(self, volumes: &[Volume]) -> Self {
        Self { volumes: volumes.iter().copied().collect(), ..self }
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
        if let Some(volume) = self.volumes.pop_front() {
            let mut entries = Vec::new();
            let read = scan(reader, volume.mark(), |entry| {
                entries.push(entry);
                true
            });
            return read.map(|_| Some(values_part(&entries))).map_err(StorageError::new);
        }
        if self.next > self.last {
            return Ok(None);
        }
        self.read_slots(reader).map(Some).map_err(StorageError::new)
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
