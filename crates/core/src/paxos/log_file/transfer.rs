//! A *transfer*: the bytes that a learner sends to another learner that needs deleted slots.
//!
//! A transfer is the concatenation of the encoded [`LogStart`], the value files that it lists, and
//! the snapshot at which the log begins. Without value files, it is the snapshot alone, as in
//! earlier format versions.
//!
//! The sender reads these bytes from its files, or generates them from its current state
//! (`stream`). The receiver verifies the whole transfer (`reception`) before it drops its own
//! state.

use std::ops::Range;

use bytes::Bytes;

use super::start::HEADER_BYTES;
use super::{Checkpoint, Cut, Decoder, Files, LogFile, LogStart, StoredEntry, ValueFile};
use crate::paxos::journal::{Generation, Storage, StorageError, find_batch};
use crate::paxos::scrub::FileId;
use crate::paxos::state_machine::{Landmarks, ListCheck, StateMachine};
use crate::types::{Epoch, FormatVersion, Index, Slot};

/// The size of each read of a snapshot, in bytes.
const SNAPSHOT_READ_BYTES: usize = 1 << 20;

/// Where the sender finds the bytes for one part of the data that it sends to another learner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransferSource {
    /// The requested offset lies in the encoded `LogStart`. Holds its bytes from that offset on.
    Start(Bytes),
    /// The requested bytes are in this value file, at this offset.
    Volume(Generation, u64),
    /// The requested bytes are in the snapshot at which the log begins, at this offset.
    Snapshot(u64),
}

impl LogStart {
    /// Returns the files that the sender needs for the part of a transfer at `offset`.
    pub fn files_at(&self, offset: u64) -> impl Iterator<Item = FileId> + use<> {
        let value_file = match self.source_of(offset).0 {
            TransferSource::Volume(value_file, _) => Some(FileId::Log(value_file)),
            TransferSource::Start(_) | TransferSource::Snapshot(_) => None,
        };
        value_file.into_iter().chain([FileId::Snapshot(self.cut)])
    }

    /// Returns two things: where the sender finds the byte at `offset` of the transfer, and the
    /// offset in the transfer at which the snapshot begins.
    #[must_use]
    pub fn source_of(&self, offset: u64) -> (TransferSource, u64) {
        let head = Bytes::from(if self.volumes.is_empty() { Vec::new() } else { self.to_bytes() });
        let inside = usize::try_from(offset).ok().filter(|offset| *offset < head.len());
        let mut source = inside.map(|offset| TransferSource::Start(head.slice(offset..)));
        let mut begin = u64::try_from(head.len()).unwrap_or(u64::MAX);
        for value_file in self.volumes.iter() {
            if (begin..begin + value_file.bytes).contains(&offset) {
                let generation = value_file.generation();
                source = Some(TransferSource::Volume(generation, offset - begin));
            }
            begin += value_file.bytes;
        }
        (source.unwrap_or_else(|| TransferSource::Snapshot(offset - begin)), begin)
    }
}

/// A function `(offset, length)` that reads from a received transfer. It must return fewer than
/// `length` bytes only at the end of the transfer.
pub trait ReadAt: Fn(u64, usize) -> Result<Bytes, StorageError> {}

impl<F: Fn(u64, usize) -> Result<Bytes, StorageError>> ReadAt for F {}

/// Returns a [`ReadAt`] for a transfer that is in memory.
pub(super) fn reader_of(bytes: &Bytes) -> impl ReadAt {
    |offset: u64, length: usize| {
        let begin = usize::try_from(offset).map_or(bytes.len(), |offset| offset.min(bytes.len()));
        Ok(bytes.slice(begin..begin.saturating_add(length).min(bytes.len())))
    }
}

/// Describes the snapshot and the value files that were received from another learner and verified.
/// Pass it to [`LogFile::unpack`].
#[derive(Debug)]
pub struct Transfer {
    /// The sender's value files, each with the offset in the transfer at which it begins.
    value_files: Vec<(u64, ValueFile)>,
    /// The offset at which the snapshot begins.
    pub(super) snapshot_offset: u64,
    /// The state in the snapshot, if it was loaded while it arrived.
    pub(super) loaded_state: Option<Box<Checkpoint>>,
    /// The landmarks in the snapshot, once it is verified.
    pub(in crate::paxos) landmarks: Landmarks,
}

/// One item in the received value files: an entry with values, or a range of values that are
/// missing (a hole).
#[derive(Clone, Copy)]
enum ListItem<'a> {
    Entry(&'a StoredEntry),
    Hole(ValueFile),
}

/// The state that a learner has received from another learner, and with which it continues.
#[derive(Debug)]
pub struct Unpacked {
    pub(in crate::paxos) epoch: Epoch,
    pub(in crate::paxos) state_machine: StateMachine,
    /// The new start of the log. Its value files can already be read, but its snapshot is not
    /// written until [`LogFile::restore`].
    pub start: LogStart,
}

impl Unpacked {
    /// Decodes the state from a complete `transfer` in memory, whose snapshot must be at `slot`.
    /// The value files are verified, but not kept. Returns `None` if the transfer is damaged.
    pub(in crate::paxos) fn in_memory(slot: Slot, transfer: &Bytes) -> Option<Self> {
        let read = reader_of(transfer);
        let checkpoint =
            Transfer::check(slot, &read)?.decode_snapshot(Decoder::default(), &read).ok()?;
        Some(Self::of(checkpoint, &[]))
    }

    /// Combines a decoded snapshot and its value files into a log that begins at that snapshot.
    fn of(Checkpoint { epoch, state_machine, .. }: Checkpoint, value_files: &[ValueFile]) -> Self {
        let cut =
            Cut { slot: state_machine.slot(), index: state_machine.index(), ..Cut::default() };
        Self { epoch, state_machine, start: LogStart { cut, volumes: value_files.into() } }
    }
}

impl Transfer {
    /// Verifies a complete transfer whose snapshot must be at `slot`, using little memory. Returns
    /// `None` if the transfer is damaged, or if its values do not match the list in the snapshot.
    #[must_use]
    pub fn check(slot: Slot, read: &impl ReadAt) -> Option<Self> {
        let transfer = Self::read_layout(read)?;
        let state_machine =
            transfer.decode_snapshot(Decoder::without_keys(), read).ok()?.state_machine;
        transfer.verify(slot, &state_machine, read)
    }

    /// Marks each value file that begins in the byte range `dropped` as missing (a hole), because
    /// the receiver has not stored it.
    pub(super) fn with_holes_in(mut self, dropped: &Range<u64>) -> Self {
        for (_, value_file) in self.value_files.iter_mut().filter(|(at, _)| dropped.contains(at)) {
            value_file.bytes = 0;
        }
        self
    }

    /// Verifies the received data. `state_machine` is the decoded snapshot. Returns `None` unless
    /// it is at `slot`, and the value files match its list of values.
    pub(super) fn verify(
        self,
        slot: Slot,
        state_machine: &StateMachine,
        read: &impl ReadAt,
    ) -> Option<Self> {
        let mut values = ListCheck::before(state_machine);
        let checked = self.visit_list_items(read, |item| {
            match item {
                ListItem::Entry(entry) => values.add(entry),
                ListItem::Hole(hole) => values.skip(hole.first, hole.last),
            }
            Ok(())
        });
        // A snapshot at another slot than the announced one could move the learner backwards.
        (state_machine.slot() == slot && checked.is_ok() && values.leads_to(state_machine))
            .then(|| Self { landmarks: state_machine.landmarks().clone(), ..self })
    }

    /// Reads the offsets of the value files and of the snapshot, without verifying their contents.
    /// `None` if the leading `LogStart` is damaged or cannot be read.
    pub(super) fn read_layout(read: &impl ReadAt) -> Option<Self> {
        let mut transfer = Self {
            value_files: Vec::new(),
            snapshot_offset: 0,
            loaded_state: None,
            landmarks: Landmarks::default(),
        };
        if let Some(length) = LogStart::length_of(&read(0, HEADER_BYTES).ok()?) {
            transfer.snapshot_offset = u64::try_from(length).ok()?;
            for value_file in LogStart::decode(&read(0, length).ok()?)?.volumes.iter() {
                transfer.value_files.push((transfer.snapshot_offset, *value_file));
                transfer.snapshot_offset =
                    transfer.snapshot_offset.checked_add(value_file.bytes)?;
            }
        }
        Some(transfer)
    }

    /// Returns whether the transfer is missing values after `index`.
    pub(in crate::paxos) fn has_hole_after(&self, index: Index) -> bool {
        self.value_files
            .iter()
            .any(|(_, value_file)| value_file.is_hole() && value_file.last > index)
    }

    /// Decodes the snapshot with the decoder `state`, unless it was loaded while it arrived.
    fn decode_snapshot(
        &self,
        mut state: Decoder,
        read: &impl ReadAt,
    ) -> Result<Checkpoint, StorageError> {
        if let Some(loaded_state) = self.loaded_state.as_deref() {
            return Ok(loaded_state.clone());
        }
        let mut offset = self.snapshot_offset;
        loop {
            let bytes = read(offset, SNAPSHOT_READ_BYTES)?;
            if bytes.is_empty() {
                return state.finish().ok_or_else(|| StorageError::new(super::Unreadable));
            }
            offset += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
            state.add(&bytes).map_err(StorageError::new)?;
        }
    }

    /// Passes the entries of all value files to `visit`, in order, along with the ranges of missing
    /// values (holes) between them.
    fn visit_list_items(
        &self,
        read: &impl ReadAt,
        mut visit: impl FnMut(ListItem<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        for (begin, value_file) in &self.value_files {
            if value_file.is_hole() {
                visit(ListItem::Hole(*value_file))?;
                continue;
            }
            let inside = |offset: u64, length: usize| {
                let left = usize::try_from(value_file.bytes.saturating_sub(offset));
                read(begin + offset, left.map_or(length, |left| left.min(length)))
            };
            let mut position = value_file.mark().position;
            while let Some(frame) = find_batch(position, inside).map_err(StorageError::new)? {
                position = frame.next;
                let mut entries = frame.records.into_iter().filter_map(StoredEntry::from_record);
                entries.try_for_each(|entry| visit(ListItem::Entry(&entry)))?;
            }
        }
        Ok(())
    }
}

impl<S: Storage> LogFile<S> {
    /// Returns the byte range of an incoming transfer that the caller should not store, if the disk
    /// is too full for a second copy of the list of values. The range covers the value files whose
    /// values this learner already has. They are recorded as missing, and a repair restores them
    /// from the learner's old files.
    pub fn needless_bytes(&self, read: &impl ReadAt) -> Option<Range<u64>> {
        let Transfer { value_files, snapshot_offset, .. } = Transfer::read_layout(read)?;
        // Find the values that this learner already has, in its log or in quarantined (damaged)
        // files. Skipping them means recording them as missing, which needs format version 8. A
        // quarantined file proves that version if its batch headers have a salt (a random marker),
        // because earlier versions write none.
        let in_log = (self.format >= FormatVersion::REPAIRS).then_some(self.index);
        let own = self.start().deleted_index().next()
            ..=in_log.max(self.repairs.last_quarantined_index())?;
        let known = || {
            value_files.iter().filter(|(_, value_file)| {
                own.contains(&value_file.first) && own.contains(&value_file.last)
            })
        };
        let ((from, _), (at, last)) = known().next().zip(known().next_back())?;
        (!self.has_space_to_copy(snapshot_offset)).then_some(*from..at + last.bytes)
    }

    /// Loads the state in `transfer`, and writes its values into new value files. None of this
    /// takes effect until [`LogFile::restore`], which must follow. No background job may be
    /// running.
    ///
    /// The transfer is read front to back, so the caller may free the bytes that were read.
    ///
    /// # Errors
    /// When the disk returns an error, or the keys cannot be read.
    pub fn unpack(
        &mut self,
        files: &mut impl Files,
        transfer: &Transfer,
        read: &impl ReadAt,
    ) -> Result<Unpacked, StorageError> {
        let mut packer = self.packer();
        transfer.visit_list_items(read, |item| match item {
            ListItem::Entry(entry) => packer.add(files, entry),
            ListItem::Hole(hole) => packer.add_hole(files, Some(hole)),
        })?;
        let mut value_files = packer.finish(files)?;
        let state = transfer.decode_snapshot(Decoder::default(), read)?;
        let deleted = value_files
            .first()
            .map_or(state.state_machine.index(), |value_file| value_file.first.previous());
        // The sender may have deleted old values that this learner must keep. Record them as
        // missing, so that a repair restores them from this learner's old files. Do that only if
        // this learner's values reach up to the sender's first value. Otherwise no learner could
        // supply the values in between.
        if self.keeps_all_values
            && deleted <= self.index
            && state.state_machine.format() >= FormatVersion::REPAIRS
        {
            let own_deleted = self.start().deleted_index();
            let at_ms = value_files.first().map_or(0, |it| it.at_ms);
            let hole = ValueFile::hole(Slot::ZERO, own_deleted, deleted, at_ms, &self.gaps);
            value_files.splice(..0, hole.map(|hole| packer.numbered_hole(hole)));
        }
        let unpacked = Unpacked::of(state, &value_files);
        self.expect_restore(value_files);
        Ok(unpacked)
    }
}
