//! The chore that repairs the values of a log: it fills holes with whatever sound entries it gets.
//!
//! Every repair takes this form. A damaged volume becomes a hole, which its own sound batches fill.
//! Damaged segments become one too, before a new snapshot from memory. What is still missing then
//! comes later, from files that were set aside or from other learners.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use super::{Cut, Files, LogReader, LogStart, Packer, Saving, StoredEntry, Volume};
use crate::paxos::codec::record::{Record, Summary};
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::journal::{Generation, Salt, StorageError};
use crate::paxos::scrub::FileId;
use crate::paxos::state_machine::Gaps;
use crate::types::{Bug, EpochId, Index, Slot, planted};

/// Where sound entries may be.
#[derive(Debug)]
pub(super) enum RepairSource {
    /// A file that this repair replaces, and the indices that it should have.
    Replaced(Generation, RangeInclusive<Index>),
    /// A file that this repair only sets aside, because the disk has no space for all copies.
    Deferred(Generation),
    /// A file that was set aside.
    Aside(Generation),
    /// Entries of another learner.
    Fetched(Vec<StoredEntry>),
}

/// The step with which a repair counts.
#[derive(Debug)]
pub(super) enum Ending {
    /// The file `start` names the new volumes, if there are any.
    Start,
    /// A new snapshot is due, from this state.
    Snapshot(Box<(Snapshot, Summary)>),
    /// That snapshot is being written.
    Saving(Box<Saving>),
}

/// A repair, and what it has found so far.
#[derive(Debug)]
pub(super) struct ValueRepair {
    pub(super) cut: Cut,
    pub(super) volumes: Vec<Volume>,
    /// Whether `volumes` differ from those of the log.
    pub(super) has_changed: bool,
    pub(super) sources: VecDeque<RepairSource>,
    pub(super) ending: Ending,
    pub(super) packer: Packer,
    pub(super) gaps: Gaps,
    pub(super) salt: Option<Salt>,
    pub(super) epoch: Option<EpochId>,
    /// The first slot that the log lacks.
    pub(super) next_slot: Slot,
    pub(super) found: Found,
}

/// What a repair has learned of its sources.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The replaced files that it has set aside, because some of their values are still missing.
    pub(super) kept: Vec<Generation>,
    /// The files aside that it has read, each with its runs of slots that the log cannot take yet.
    pub(super) read: Vec<(Generation, Vec<RangeInclusive<Slot>>)>,
    /// The replaced files that it has set aside unread.
    pub(super) deferred: Vec<Generation>,
    /// The files aside in which no damage shows.
    pub(super) intact: Vec<(Generation, Span)>,
    /// The slots with which the log continues.
    pub(super) slots: Vec<StoredEntry>,
}

/// What a file has, with one more index on each side and one more slot at its end. A lost end can
/// look like a true one, so the file may have those too.
#[derive(Debug)]
pub(super) struct Span {
    pub(super) indices: RangeInclusive<Index>,
    pub(super) slot: Slot,
}

impl Span {
    fn of(entries: &[StoredEntry]) -> Option<Self> {
        let (first, last) = entries.first().zip(entries.last())?;
        let after = last.list_only().map_or(last.first_index, |(_, index)| index.next());
        Some(Self { indices: first.first_index.previous()..=after, slot: last.slot.next() })
    }
}

impl ValueRepair {
    pub(super) const fn is_checkpoint(&self) -> bool {
        !matches!(self.ending, Ending::Start)
    }

    pub(super) fn start(&self) -> LogStart {
        LogStart { cut: self.cut, volumes: self.volumes.as_slice().into() }
    }

    /// Reads one source, or writes a part of the ending. Returns whether more is left.
    pub(super) fn step(
        &mut self,
        files: &mut impl Files,
        reader: &impl LogReader,
    ) -> Result<bool, StorageError> {
        if let Some(source) = self.sources.pop_front() {
            return self.take(source, files, reader).map(|()| true);
        }
        let start = self.start();
        match &mut self.ending {
            Ending::Start if self.has_changed => {
                files.write_start(&start.to_bytes()).map(|()| false)
            }
            Ending::Start => Ok(false),
            Ending::Snapshot(state) => {
                self.ending =
                    Ending::Saving(Box::new(Saving::as_start(&state.0, state.1.clone(), start)));
                Ok(true)
            }
            Ending::Saving(saving) => saving.step(files),
        }
    }

    fn take(
        &mut self,
        source: RepairSource,
        files: &mut impl Files,
        reader: &impl LogReader,
    ) -> Result<(), StorageError> {
        match source {
            RepairSource::Replaced(..) if planted(Bug::DeleteBeforeRepair) => {}
            RepairSource::Replaced(file, indices) => {
                let entries = self.entries_of(FileId::Log(file), reader)?;
                self.fill(files, &entries)?;
                if self.volumes.iter().any(|it| it.is_hole() && overlaps(it, &indices)) {
                    files.keep_aside(file)?;
                    self.found.kept.push(file);
                }
            }
            RepairSource::Deferred(file) => {
                files.keep_aside(file)?;
                self.found.deferred.push(file);
            }
            RepairSource::Aside(file) => {
                let mut entries = self.entries_of(FileId::Aside(file), reader)?;
                self.fill(files, &entries)?;
                // The entries of a volume lack the writes of keys, so they are no slots.
                entries.retain(|it| it.slot >= self.next_slot && Volume::number_of(file).is_none());
                self.note_slots(file, &entries);
            }
            RepairSource::Fetched(entries) => self.fill(files, &entries)?,
        }
        Ok(())
    }

    /// The sound entries of a file, unless it belongs to another cluster.
    fn entries_of(
        &mut self,
        file: FileId,
        reader: &impl LogReader,
    ) -> Result<Vec<StoredEntry>, StorageError> {
        let found = file.salvage(reader, self.salt)?;
        self.salt = found.salt;
        if let Some(Record::Summary(Summary::Learner { epoch: Some(its), .. })) =
            found.records.first()
            && its.has_members()
            && !self.epoch.is_some_and(|ours| ours.shares_cluster(&its.id()))
        {
            return Ok(Vec::new());
        }
        let entries: Vec<_> =
            found.records.into_iter().filter_map(StoredEntry::from_record).collect();
        if let FileId::Aside(file) = file
            && !found.has_gaps
        {
            self.found.intact.extend(Span::of(&entries).map(|span| (file, span)));
        }
        Ok(entries)
    }

    fn note_slots(&mut self, file: Generation, entries: &[StoredEntry]) {
        let mut later = Vec::new();
        for run in entries.chunk_by(|one, next| one.slot.next() == next.slot) {
            let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
            if first.slot == self.next_slot {
                self.found.slots = run.to_vec();
            } else {
                later.push(first.slot..=last.slot);
            }
        }
        self.found.read.push((file, later));
    }

    /// Writes those of the ascending `entries` into volumes that belong into a hole.
    fn fill(
        &mut self,
        files: &mut impl Files,
        entries: &[StoredEntry],
    ) -> Result<(), StorageError> {
        for volume in std::mem::take(&mut self.volumes) {
            let filled =
                if volume.is_hole() { self.fill_one(files, volume, entries)? } else { None };
            self.has_changed |= filled.is_some();
            self.volumes.extend(filled.unwrap_or_else(|| vec![volume]));
        }
        Ok(())
    }

    /// The volumes and smaller holes in the place of `hole`. `None` if no entry belongs there.
    fn fill_one(
        &mut self,
        files: &mut impl Files,
        hole: Volume,
        entries: &[StoredEntry],
    ) -> Result<Option<Vec<Volume>>, StorageError> {
        let (mut slot, mut index) = (hole.slot.previous(), hole.first.previous());
        for entry in entries {
            let is_next =
                entry.slot > slot && (index.next()..=hole.last).contains(&entry.first_index);
            let values = is_next.then(|| entry.list_only()).flatten();
            let Some((entry, last)) = values.filter(|(_, last)| *last <= hole.last) else {
                continue;
            };
            let before =
                Volume::hole((slot, index), entry.first_index.previous(), entry.at_ms, &self.gaps);
            self.packer.skip(files, before)?;
            self.packer.add(files, &entry)?;
            (slot, index) = (entry.slot, last);
        }
        if index < hole.first {
            return Ok(None);
        }
        self.packer.skip(files, Volume::hole((slot, index), hole.last, hole.at_ms, &self.gaps))?;
        self.packer.finish(files).map(Some)
    }
}

/// Whether `volume` covers any of these `indices`.
pub(super) fn overlaps(volume: &Volume, indices: &RangeInclusive<Index>) -> bool {
    volume.first <= *indices.end() && *indices.start() <= volume.last
}
