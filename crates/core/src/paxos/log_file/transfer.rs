//! What a learner sends in place of deleted slots: its start, its volumes and its snapshot, as one
//! series of bytes. Without volumes it is the snapshot alone, as in earlier format versions.
//!
//! `stream` makes one from the current state. The receiver checks it (`reception`) before it drops
//! its own state.

use std::ops::Range;

use bytes::Bytes;

use super::start::HEADER_BYTES;
use super::{Checkpoint, Cut, Decoder, Files, LogFile, LogStart, StoredEntry, Volume};
use crate::paxos::journal::{Generation, Storage, StorageError, find_batch};
use crate::paxos::scrub::FileId;
use crate::paxos::state_machine::{ListCheck, StateMachine};
use crate::types::{Epoch, FormatVersion, Index, Slot};

/// Bytes of a snapshot that are read at once.
const READ_BYTES: usize = 1 << 20;

/// Where the sender finds a part of a transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransferSource {
    /// These are the bytes, through the end of the encoded start.
    Start(Bytes),
    /// In this volume, from this offset on.
    Volume(Generation, u64),
    /// In the snapshot at the cut, from this offset on.
    Snapshot(u64),
}

impl LogStart {
    /// The files that the sender needs for the part of a transfer at `offset`.
    pub fn files_at(&self, offset: u64) -> impl Iterator<Item = FileId> + use<> {
        let volume = match self.source_of(offset).0 {
            TransferSource::Volume(volume, _) => Some(FileId::Log(volume)),
            TransferSource::Start(_) | TransferSource::Snapshot(_) => None,
        };
        volume.into_iter().chain([FileId::Snapshot(self.cut)])
    }

    /// Where the transfer has the byte `offset`, and how many bytes come before the snapshot.
    #[must_use]
    pub fn source_of(&self, offset: u64) -> (TransferSource, u64) {
        let head = Bytes::from(if self.volumes.is_empty() { Vec::new() } else { self.to_bytes() });
        let inside = usize::try_from(offset).ok().filter(|offset| *offset < head.len());
        let mut source = inside.map(|offset| TransferSource::Start(head.slice(offset..)));
        let mut begin = u64::try_from(head.len()).unwrap_or(u64::MAX);
        for volume in self.volumes.iter() {
            if (begin..begin + volume.bytes).contains(&offset) {
                let generation = volume.generation();
                source = Some(TransferSource::Volume(generation, offset - begin));
            }
            begin += volume.bytes;
        }
        (source.unwrap_or_else(|| TransferSource::Snapshot(offset - begin)), begin)
    }
}

/// Reads up to so many bytes from an offset of a transfer that has arrived. It returns fewer only
/// at the end.
pub trait ReadAt: Fn(u64, usize) -> Result<Bytes, StorageError> {}

impl<F: Fn(u64, usize) -> Result<Bytes, StorageError>> ReadAt for F {}

pub(super) fn reader_of(bytes: &Bytes) -> impl ReadAt {
    |offset: u64, length: usize| {
        let begin = usize::try_from(offset).map_or(bytes.len(), |it| it.min(bytes.len()));
        Ok(bytes.slice(begin..begin.saturating_add(length).min(bytes.len())))
    }
}

/// A transfer that has arrived, and was checked.
#[derive(Debug)]
pub struct Transfer {
    /// The sender's volumes, each with the offset at which it begins.
    volumes: Vec<(u64, Volume)>,
    /// The offset at which the snapshot begins.
    pub(super) snapshot_at: u64,
    /// The state in the snapshot, if it was loaded while it arrived.
    pub(super) loaded: Option<Box<Checkpoint>>,
}

/// A part of the list in a transfer.
#[derive(Clone, Copy)]
enum Piece<'a> {
    Entry(&'a StoredEntry),
    Hole(Volume),
}

/// What a learner continues with after a transfer.
#[derive(Debug)]
pub struct Unpacked {
    pub(in crate::paxos) epoch: Epoch,
    pub(in crate::paxos) log: StateMachine,
    /// Where the log begins from now on. Its volumes can be read, but its snapshot is not written.
    pub start: LogStart,
}

impl Unpacked {
    /// The state in the whole `transfer` of the snapshot at `slot`, without the older values.
    /// Returns `None` if it is damaged.
    pub(in crate::paxos) fn in_memory(slot: Slot, transfer: &Bytes) -> Option<Self> {
        let read = reader_of(transfer);
        let checkpoint = Transfer::check(slot, &read)?.snapshot(Decoder::default(), &read).ok()?;
        Some(Self::of(checkpoint, &[]))
    }

    fn of(Checkpoint { epoch, log, .. }: Checkpoint, volumes: &[Volume]) -> Self {
        let cut = Cut { slot: log.slot(), index: log.index(), ..Cut::default() };
        Self { epoch, log, start: LogStart { cut, volumes: volumes.into() } }
    }
}

impl Transfer {
    /// Reads all of a transfer with the snapshot at `slot`, and keeps little of it in memory.
    /// Returns `None` if it is damaged, or if its values are not those of the snapshot's list.
    #[must_use]
    pub fn check(slot: Slot, read: &impl ReadAt) -> Option<Self> {
        let transfer = Self::unchecked(read)?;
        let log = transfer.snapshot(Decoder::without_keys(), read).ok()?.log;
        transfer.checked(slot, &log, read)
    }

    /// Makes holes of the volumes in the bytes `dropped`.
    pub(super) fn without(mut self, dropped: &Range<u64>) -> Self {
        for (_, volume) in self.volumes.iter_mut().filter(|(at, _)| dropped.contains(at)) {
            volume.bytes = 0;
        }
        self
    }

    /// The transfer, if its snapshot `log` is at `slot`, and its values are those of that list.
    pub(super) fn checked(
        self,
        slot: Slot,
        log: &StateMachine,
        read: &impl ReadAt,
    ) -> Option<Self> {
        let mut values = ListCheck::before(log);
        let checked = self.visit(read, |piece| {
            match piece {
                Piece::Entry(entry) => values.add(entry),
                Piece::Hole(hole) => values.skip(hole.first, hole.last),
            }
            Ok(())
        });
        // A snapshot of another slot than announced could take the learner back.
        (log.slot() == slot && checked.is_ok() && values.leads_to(log)).then_some(self)
    }

    /// Reads only where the volumes and the snapshot are.
    pub(super) fn unchecked(read: &impl ReadAt) -> Option<Self> {
        let mut transfer = Self { volumes: Vec::new(), snapshot_at: 0, loaded: None };
        if let Some(length) = LogStart::length_of(&read(0, HEADER_BYTES).ok()?) {
            transfer.snapshot_at = u64::try_from(length).ok()?;
            for volume in LogStart::decode(&read(0, length).ok()?)?.volumes.iter() {
                transfer.volumes.push((transfer.snapshot_at, *volume));
                transfer.snapshot_at = transfer.snapshot_at.checked_add(volume.bytes)?;
            }
        }
        Some(transfer)
    }

    /// Whether its sender has lost values after `index`.
    pub(in crate::paxos) fn has_hole_after(&self, index: Index) -> bool {
        self.volumes.iter().any(|(_, volume)| volume.is_hole() && volume.last > index)
    }

    fn snapshot(&self, mut state: Decoder, read: &impl ReadAt) -> Result<Checkpoint, StorageError> {
        if let Some(loaded) = self.loaded.as_deref() {
            return Ok(loaded.clone());
        }
        let mut offset = self.snapshot_at;
        loop {
            let bytes = read(offset, READ_BYTES)?;
            if bytes.is_empty() {
                return state.finish().ok_or_else(|| StorageError::new(super::Unreadable));
            }
            offset += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
            state.add(&bytes).map_err(StorageError::new)?;
        }
    }

    /// Passes the entries of all volumes, and the holes between them, to `visit`.
    fn visit(
        &self,
        read: &impl ReadAt,
        mut visit: impl FnMut(Piece<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        for (begin, volume) in &self.volumes {
            if volume.is_hole() {
                visit(Piece::Hole(*volume))?;
                continue;
            }
            let inside = |offset: u64, length: usize| {
                let left = usize::try_from(volume.bytes.saturating_sub(offset));
                read(begin + offset, left.map_or(length, |left| left.min(length)))
            };
            let mut position = volume.mark().position;
            while let Some(frame) = find_batch(position, inside).map_err(StorageError::new)? {
                position = frame.next;
                let mut entries = frame.records.into_iter().filter_map(StoredEntry::from_record);
                entries.try_for_each(|entry| visit(Piece::Entry(&entry)))?;
            }
        }
        Ok(())
    }
}

impl<S: Storage> LogFile<S> {
    /// The bytes that the host should drop from a transfer that has begun to arrive: volumes with
    /// values that this learner has, if its disk is too full to have them twice.
    #[doc(hidden)]
    pub fn needless_bytes(&self, read: &impl ReadAt) -> Option<Range<u64>> {
        let Transfer { volumes, snapshot_at, .. } = Transfer::unchecked(read)?;
        // Holes need format version 8, and so does a salt.
        let in_log = (self.format >= FormatVersion::REPAIRS).then_some(self.index);
        let own =
            self.start().deleted_index().next()..=in_log.max(self.repairs.last_index_aside())?;
        let known =
            || volumes.iter().filter(|(_, it)| own.contains(&it.first) && own.contains(&it.last));
        let ((from, _), (at, last)) = known().next().zip(known().next_back())?;
        (!self.can_copy(snapshot_at)).then_some(*from..at + last.bytes)
    }

    /// Loads the state in `transfer`, and writes its values into volumes. Nothing of this counts
    /// until [`LogFile::restore`], which must follow. No chore may be running. It never reads
    /// before an earlier offset, so the host may free those bytes.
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
        transfer.visit(read, |piece| match piece {
            Piece::Entry(entry) => packer.add(files, entry),
            Piece::Hole(hole) => packer.skip(files, Some(hole)),
        })?;
        let (mut volumes, state) =
            (packer.finish(files)?, transfer.snapshot(Decoder::default(), read)?);
        let deleted = volumes.first().map_or(state.log.index(), |it| it.first.previous());
        // Values that only this learner has kept become a hole, which its old files fill. If more
        // are missing after them, nobody could fill it.
        if self.keeps_all && deleted <= self.index && state.log.format() >= FormatVersion::REPAIRS {
            let before = (Slot::ZERO, self.start().deleted_index());
            let hole =
                Volume::hole(before, deleted, volumes.first().map_or(0, |it| it.at_ms), &self.gaps);
            volumes.splice(..0, hole.map(|hole| packer.numbered(hole)));
        }
        let unpacked = Unpacked::of(state, &volumes);
        self.expect_restore(volumes);
        Ok(unpacked)
    }
}
