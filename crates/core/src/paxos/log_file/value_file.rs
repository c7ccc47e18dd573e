//! Value files: files with old values of the list, without the other commands of their slots.
//!
//! A value file consists of batches of entries in the same format as a segment, so readers treat
//! both alike. It has no summary, and ends directly after its last batch. Its entries omit the
//! writes of keys, so they are not complete slots and must never be delivered.
//!
//! A *hole* is an item in the list of value files that stands for values that were lost to damage.
//! It has no file.

use super::stream::len_as_u64;
use super::{Files, Mark, StoredEntry};
use crate::paxos::codec::record::Record;
use crate::paxos::codec::snapshot::ValueFileBytes;
use crate::paxos::journal::{Generation, Position, StorageError, encode_value_file_batch};
use crate::paxos::state_machine::Gaps;
use crate::types::{Index, Slot};

/// The bit in a [`Generation`] that marks it as the number of a value file instead of a segment.
const VALUE_FILE_BIT: u64 = 1 << 63;

/// A batch ends once its entries have this many bytes. Batches are small because a reader of one
/// value must read the whole batch.
const TARGET_BATCH_BYTES: usize = 64 << 10;

/// A full value file has at least this many batches, so that one bad sector does not destroy all of
/// it.
const BATCHES_PER_FILE_MIN: usize = 4;

/// The approximate size of an entry without its commands, in bytes.
pub(super) const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Describes a value file. When old slots are deleted from the log, the values that they appended
/// are preserved in such files. A value file has at least one value, and never changes.
///
/// This type can also describe a *hole*: a range of lost values, which has no file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValueFile {
    /// The number of the file. A file that was written later has a higher number.
    pub number: u64,
    /// The slot of the first value. If the values are lost (a hole), this is a lower bound for that
    /// slot.
    pub slot: Slot,
    /// The index of the first value.
    pub first: Index,
    /// The index of the last value.
    pub last: Index,
    /// The length of the file in bytes. 0 marks a hole: the values are lost, and there is no file.
    pub bytes: u64,
    /// When the last value was delivered, in milliseconds since 1970.
    pub at_ms: u64,
}

impl ValueFile {
    /// Returns the number of the value file that `generation` stands for. `None` if it stands for a
    /// segment.
    #[must_use]
    pub const fn number_of(generation: Generation) -> Option<u64> {
        generation.get().checked_sub(VALUE_FILE_BIT)
    }

    /// Returns the position of the file's first value, as an entry for the log's index.
    #[must_use]
    pub const fn mark(&self) -> Mark {
        let position = Position { generation: self.generation(), offset: 0 };
        Mark { slot: self.slot, index: self.first, position }
    }

    /// Converts the number of a value file into a `Generation`, the type of file id that log
    /// positions and batch headers use.
    #[must_use]
    pub const fn generation_of(number: u64) -> Generation {
        Generation::new(VALUE_FILE_BIT | number)
    }

    /// Returns whether this is a hole: there is no file, and the values are missing until a repair
    /// recovers them.
    #[must_use]
    pub const fn is_hole(&self) -> bool {
        self.bytes == 0
    }

    pub(in crate::paxos) const fn generation(&self) -> Generation {
        Self::generation_of(self.number)
    }

    /// Returns a hole, which marks the values after the index `after`, up to and including `last`,
    /// as lost. `None` if that range has no values.
    ///
    /// The values must be in slots after `slot`, and not newer than `at_ms`. The hole gets its
    /// number later, from [`Packer::numbered_hole`].
    pub(super) fn hole(
        slot: Slot,
        after: Index,
        last: Index,
        at_ms: u64,
        gaps: &Gaps,
    ) -> Option<Self> {
        let first = gaps.next_value(after.next());
        (first <= last).then_some(Self {
            number: 0,
            slot: slot.next(),
            first,
            last,
            bytes: 0,
            at_ms,
        })
    }

    pub(super) fn encode_as_protobuf(&self) -> ValueFileBytes {
        let Self { number, slot, first, last, bytes, at_ms } = *self;
        ValueFileBytes {
            number,
            slot: slot.get(),
            first: first.get(),
            last: last.get(),
            bytes,
            at_ms,
        }
    }

    pub(super) fn from_protobuf(stored: &ValueFileBytes) -> Self {
        let ValueFileBytes { number, slot, first, last, bytes, at_ms } = *stored;
        let slot = Slot::new(slot);
        let first = Index::new(first);
        let last = Index::new(last);
        Self { number, slot, first, last, bytes, at_ms }
    }
}

/// Writes the values of entries into new value files. Call [`Packer::add`] with the entries in
/// ascending order, and then [`Packer::finish`]. The files become part of the log only when a
/// [`LogStart`](super::LogStart) names them.
#[derive(Debug)]
pub struct Packer {
    /// The size at which a value file is full.
    target_file_bytes: usize,
    /// The number for the next value file.
    next_number: u64,
    /// The value files that were written, and the ranges of lost values (holes) between them.
    written_files: Vec<ValueFile>,
    /// The value file that is being filled.
    open_file: Option<ValueFile>,
    /// The encoded, complete batches of the open file.
    open_file_bytes: Vec<u8>,
    /// The entries for the next batch of the open file.
    batch: Vec<Record>,
    /// The approximate size of `batch`, in bytes.
    batch_bytes: usize,
}

impl Packer {
    pub(super) fn new(next_number: u64, target_file_bytes: u64) -> Self {
        Self {
            target_file_bytes: usize::try_from(target_file_bytes).unwrap_or(usize::MAX),
            next_number,
            written_files: Vec::new(),
            open_file: None,
            open_file_bytes: Vec::new(),
            batch: Vec::new(),
            batch_bytes: 0,
        }
    }

    /// Adds the values of `entry`, if it has any, and writes the current value file if that is now
    /// full.
    ///
    /// # Errors
    /// When the disk returns an error.
    pub fn add(&mut self, files: &mut impl Files, entry: &StoredEntry) -> Result<(), StorageError> {
        if self.buffer_entry(entry) { self.write_open_file(files) } else { Ok(()) }
    }

    /// Adds the values of `entry` in memory only. Returns whether the value file is now full, in
    /// which case the caller must call [`Packer::take_open_file`].
    pub(super) fn buffer_entry(&mut self, entry: &StoredEntry) -> bool {
        let Some((entry, last)) = entry.list_only() else { return false };
        let StoredEntry { slot, first_index: first, at_ms, .. } = entry;
        let new = ValueFile { number: self.next_number, slot, first, last, bytes: 0, at_ms };
        self.open_file = Some(ValueFile { last, at_ms, ..self.open_file.unwrap_or(new) });
        self.batch_bytes += entry.batch.len() + ENTRY_OVERHEAD_BYTES;
        self.batch.push(entry.into_record());
        let is_full = self.open_file_bytes.len() + self.batch_bytes >= self.target_file_bytes;
        if self.batch_bytes >= TARGET_BATCH_BYTES.min(self.target_file_bytes / BATCHES_PER_FILE_MIN)
        {
            self.end_batch();
        }
        is_full
    }

    /// Ends the value file that is being filled, and returns it with its bytes. `None` if it has no
    /// values.
    pub(super) fn take_open_file(&mut self) -> Option<(ValueFile, Vec<u8>)> {
        self.end_batch();
        let value_file =
            ValueFile { bytes: len_as_u64(&self.open_file_bytes), ..self.open_file.take()? };
        self.next_number += 1;
        Some((value_file, std::mem::take(&mut self.open_file_bytes)))
    }

    /// Ends the current value file and appends `hole`, a range of lost values. Does nothing for
    /// `None`.
    pub(super) fn add_hole(
        &mut self,
        files: &mut impl Files,
        hole: Option<ValueFile>,
    ) -> Result<(), StorageError> {
        let Some(hole) = hole else { return Ok(()) };
        self.write_open_file(files)?;
        let hole = self.numbered_hole(hole);
        self.written_files.push(hole);
        Ok(())
    }

    /// Returns a placeholder (a hole) that marks the values of `value_file` as lost. The
    /// placeholder gets the next unused file number.
    pub(super) const fn numbered_hole(&mut self, value_file: ValueFile) -> ValueFile {
        self.next_number += 1;
        ValueFile { number: self.next_number - 1, bytes: 0, ..value_file }
    }

    /// Writes the last value file, and returns all files and holes since the previous call.
    ///
    /// # Errors
    /// When the disk returns an error.
    pub fn finish(&mut self, files: &mut impl Files) -> Result<Vec<ValueFile>, StorageError> {
        self.write_open_file(files)?;
        Ok(std::mem::take(&mut self.written_files))
    }

    /// Encodes the buffered entries as one batch of the open file.
    fn end_batch(&mut self) {
        if let Some(value_file) = self.open_file.filter(|_| !self.batch.is_empty()) {
            self.open_file_bytes
                .extend_from_slice(&encode_value_file_batch(value_file.generation(), &self.batch));
            self.batch.clear();
            self.batch_bytes = 0;
        }
    }

    fn write_open_file(&mut self, files: &mut impl Files) -> Result<(), StorageError> {
        let Some((value_file, bytes)) = self.take_open_file() else { return Ok(()) };
        files.write_volume(value_file.number, &bytes)?;
        self.written_files.push(value_file);
        Ok(())
    }
}
