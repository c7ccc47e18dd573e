//! Volumes: files with old values of the list, without the other commands of their slots.
//!
//! A volume has batches of entries, as a segment has, so readers treat both alike. But it lacks the
//! writes of keys. So its entries are no slots, and must never be delivered.
//!
//! A *hole* stands in the list of volumes for values that were lost to damage. It has no file.

use super::stream::length_of;
use super::{Files, Mark, StoredEntry};
use crate::paxos::codec::record::Record;
use crate::paxos::codec::snapshot::VolumeBytes;
use crate::paxos::journal::{Generation, Position, StorageError, batch_of};
use crate::paxos::state_machine::Gaps;
use crate::types::{Index, Slot};

/// In a position, this bit tells a volume from a segment.
const VOLUME: u64 = 1 << 63;

/// A batch ends when its entries have so many bytes. A reader of one value reads its whole batch.
const BATCH_BYTES: usize = 64 << 10;

/// A full volume has at least so many batches, so one bad sector does not take all of it.
const BATCHES_MIN: usize = 4;

/// Bytes of an entry besides its commands, roughly.
pub(super) const ENTRY_BYTES: usize = 64;

/// A file with old values. It has at least one, and never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(alias = "value file")]
pub struct Volume {
    /// The number of its file. A volume that was written later has a higher number.
    pub number: u64,
    /// The slot of its first value.
    pub slot: Slot,
    /// The index of its first value.
    pub first: Index,
    /// The index of its last value.
    pub last: Index,
    /// The length of its file; 0 for a hole.
    pub bytes: u64,
    /// When its last value was delivered, in milliseconds since 1970.
    pub at_ms: u64,
}

impl Volume {
    /// The number of the volume for which `generation` stands. `None` if it is a segment.
    #[must_use]
    pub const fn number_of(generation: Generation) -> Option<u64> {
        generation.get().checked_sub(VOLUME)
    }

    /// The mark of its first value.
    #[must_use]
    pub const fn mark(&self) -> Mark {
        let position = Position { generation: self.generation(), offset: 0 };
        Mark { slot: self.slot, index: self.first, position }
    }

    /// The generation that stands for the volume with this number.
    #[must_use]
    pub const fn generation_of(number: u64) -> Generation {
        Generation::new(VOLUME | number)
    }

    /// Whether its values are missing, until another learner sends them.
    #[must_use]
    pub const fn is_hole(&self) -> bool {
        self.bytes == 0
    }

    pub(in crate::paxos) const fn generation(&self) -> Generation {
        Self::generation_of(self.number)
    }

    /// The hole for the values after index `after`, through `last`. They are in later slots than
    /// `slot`, and not newer than `at_ms`. `None` if there is no such value.
    pub(super) fn hole(
        (slot, after): (Slot, Index),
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

    pub(super) fn encoded(&self) -> VolumeBytes {
        let Self { number, slot, first, last, bytes, at_ms } = *self;
        VolumeBytes { number, slot: slot.get(), first: first.get(), last: last.get(), bytes, at_ms }
    }

    pub(super) fn decoded(stored: &VolumeBytes) -> Self {
        let VolumeBytes { number, slot, first, last, bytes, at_ms } = *stored;
        let (slot, first, last) = (Slot::new(slot), Index::new(first), Index::new(last));
        Self { number, slot, first, last, bytes, at_ms }
    }
}

/// Writes the values of entries into new volumes. They count only when a start names them.
#[derive(Debug)]
pub struct Packer {
    volume_bytes: usize,
    next_number: u64,
    written: Vec<Volume>,
    /// The volume that is being filled, and its complete batches.
    open: Option<Volume>,
    bytes: Vec<u8>,
    /// Its next batch, and roughly how long that is.
    batch: Vec<Record>,
    batch_bytes: usize,
}

impl Packer {
    pub(super) fn new(next_number: u64, volume_bytes: u64) -> Self {
        Self {
            volume_bytes: usize::try_from(volume_bytes).unwrap_or(usize::MAX),
            next_number,
            written: Vec::new(),
            open: None,
            bytes: Vec::new(),
            batch: Vec::new(),
            batch_bytes: 0,
        }
    }

    /// Adds the values of `entry`, if it has any.
    ///
    /// # Errors
    /// When the disk returns an error.
    pub fn add(&mut self, files: &mut impl Files, entry: &StoredEntry) -> Result<(), StorageError> {
        if self.fill(entry) { self.end_volume(files) } else { Ok(()) }
    }

    /// The same without writing. Returns whether the volume is full, and must be taken.
    pub(super) fn fill(&mut self, entry: &StoredEntry) -> bool {
        let Some((entry, last)) = entry.list_only() else { return false };
        let StoredEntry { slot, first_index: first, at_ms, .. } = entry;
        let new = Volume { number: self.next_number, slot, first, last, bytes: 0, at_ms };
        self.open = Some(Volume { last, at_ms, ..self.open.unwrap_or(new) });
        self.batch_bytes += entry.batch.len() + ENTRY_BYTES;
        self.batch.push(entry.into_record());
        let is_full = self.bytes.len() + self.batch_bytes >= self.volume_bytes;
        if self.batch_bytes >= BATCH_BYTES.min(self.volume_bytes / BATCHES_MIN) {
            self.end_batch();
        }
        is_full
    }

    /// Ends the volume that is being filled, and returns it with its bytes.
    pub(super) fn take(&mut self) -> Option<(Volume, Vec<u8>)> {
        self.end_batch();
        let volume = Volume { bytes: length_of(&self.bytes), ..self.open.take()? };
        self.next_number += 1;
        Some((volume, std::mem::take(&mut self.bytes)))
    }

    /// Adds a hole, if there is one.
    pub(super) fn skip(
        &mut self,
        files: &mut impl Files,
        hole: Option<Volume>,
    ) -> Result<(), StorageError> {
        let Some(hole) = hole else { return Ok(()) };
        self.end_volume(files)?;
        let hole = self.numbered(hole);
        self.written.push(hole);
        Ok(())
    }

    /// A hole in the place of `volume`, with a new number.
    pub(super) const fn numbered(&mut self, volume: Volume) -> Volume {
        self.next_number += 1;
        Volume { number: self.next_number - 1, bytes: 0, ..volume }
    }

    /// Writes the last volume, and returns all of them.
    ///
    /// # Errors
    /// When the disk returns an error.
    pub fn finish(&mut self, files: &mut impl Files) -> Result<Vec<Volume>, StorageError> {
        self.end_volume(files)?;
        Ok(std::mem::take(&mut self.written))
    }

    fn end_batch(&mut self) {
        if let Some(volume) = self.open.filter(|_| !self.batch.is_empty()) {
            self.bytes.extend_from_slice(&batch_of(volume.generation(), &self.batch));
            self.batch.clear();
            self.batch_bytes = 0;
        }
    }

    fn end_volume(&mut self, files: &mut impl Files) -> Result<(), StorageError> {
        let Some((volume, bytes)) = self.take() else { return Ok(()) };
        files.write_volume(volume.number, &bytes)?;
        self.written.push(volume);
        Ok(())
    }
}
