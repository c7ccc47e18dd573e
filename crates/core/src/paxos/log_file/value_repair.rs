//! The background job that restores lost values of a log. It fills each range of lost values (a
//! hole) with intact entries from any source.
//!
//! Learners end their files at different slots, so they cannot repair each other block by block.
//! Instead, every repair first declares the affected values a hole:
//!
//! - A damaged value file becomes a hole, which the file's own intact batches fill.
//! - If a segment is damaged, the log begins at a new snapshot from memory. The values of all
//!   segments before that snapshot become a hole, which those segments fill.
//!
//! Later jobs fill what is still missing, from quarantined files or from other learners.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use super::{Cut, Files, LogReader, LogStart, Packer, Saving, StoredEntry, ValueFile};
use crate::paxos::codec::record::{Record, Summary};
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::journal::{Generation, Salt, StorageError};
use crate::paxos::scrub::FileId;
use crate::paxos::state_machine::Gaps;
use crate::types::planted::{Bug, planted};
use crate::types::{EpochId, Index, Slot};

/// A place in which a repair looks for intact entries.
#[derive(Debug)]
pub(super) enum RepairSource {
    /// A segment or value file that this repair replaces, and the indices of the values that it
    /// should contain.
    Replaced(Generation, RangeInclusive<Index>),
    /// A file that this repair moves into quarantine without reading it, because the disk has no
    /// space to copy its values now. A later repair job reads it.
    Deferred(Generation),
    /// A file that is already in quarantine, where it is kept until its contents are safe.
    Quarantined(Generation),
    /// Entries that another learner has sent.
    Fetched(Vec<StoredEntry>),
}

/// The final write, by which a repair takes effect.
#[derive(Debug)]
pub(super) enum FinalWrite {
    /// Rewrite the file named `start`, which lists the value files, if that list has changed.
    Start,
    /// Write a new snapshot of this state, at which the log then begins.
    Snapshot(Box<(Snapshot, Summary)>),
    /// The new snapshot is being written.
    Saving(Box<Saving>),
}

/// A repair job. It reads its `sources` one per step, and then writes its `final_write`.
#[derive(Debug)]
pub(super) struct ValueRepair {
    /// The snapshot point at which the log begins after the repair.
    pub(super) cut: Cut,
    /// The value files that the log will have, with placeholders (holes) for the values that are
    /// still lost. Updated as values are recovered.
    pub(super) value_files: Vec<ValueFile>,
    /// Whether `value_files` differ from those of the log.
    pub(super) have_value_files_changed: bool,
    /// The files and fetched entries that are still to be searched for lost values.
    pub(super) sources: VecDeque<RepairSource>,
    /// The write that makes the repair take effect, after all sources are read.
    pub(super) final_write: FinalWrite,
    /// Writes the recovered values into new value files.
    pub(super) packer: Packer,
    /// The indices that the list has skipped. They have no values, and do not count as lost.
    pub(super) gaps: Gaps,
    /// The salt (the random marker in batch headers) that the next segment to be read is expected
    /// to have.
    pub(super) salt: Option<Salt>,
    /// The log's epoch, by which files from another cluster are recognized.
    pub(super) epoch: Option<EpochId>,
    /// The slot after the log's last durable slot.
    pub(super) next_slot: Slot,
    /// What this job has found out so far about the files that it has read.
    pub(super) findings: RepairFindings,
}

/// What a repair job has learned about the files that it has read. The log records this when the
/// job finishes.
#[derive(Debug, Default)]
pub(super) struct RepairFindings {
    /// The replaced files that were kept in quarantine instead of being deleted, because some of
    /// their values are still missing.
    pub(super) replaced_and_quarantined: Vec<Generation>,
    /// The quarantined files that were read. Each comes with the ranges of its slots that cannot be
    /// delivered yet, because they do not directly follow the end of the log.
    pub(super) files_with_later_slots: Vec<(Generation, Vec<RangeInclusive<Slot>>)>,
    /// The replaced files that were quarantined without being read.
    pub(super) quarantined_unread: Vec<Generation>,
    /// The quarantined files that were read and showed no damage.
    pub(super) intact_quarantined: Vec<(Generation, QuarantinedRange)>,
    /// Recovered slots that directly continue the log, for the learner to deliver.
    pub(super) slots: Vec<StoredEntry>,
}

/// The data that a quarantined file may contain: its list indices, with one more on each side, and
/// the slot after its last slot.
///
/// The margin is needed because a file that has lost its end can look complete. So the file is kept
/// until the log has the neighbouring data too.
#[derive(Debug)]
pub(super) struct QuarantinedRange {
    /// The list indices in the file, with one more on each side.
    pub(super) indices: RangeInclusive<Index>,
    /// The slot after the last slot that was read from the file.
    pub(super) slot_after_last: Slot,
}

impl QuarantinedRange {
    /// Returns the range that a file with these `entries` may cover, or `None` if there are no
    /// entries.
    fn of(entries: &[StoredEntry]) -> Option<Self> {
        let (first, last) = entries.first().zip(entries.last())?;
        let after = last.list_only().map_or(last.first_index, |(_, index)| index.next());
        Some(Self {
            indices: first.first_index.previous()..=after,
            slot_after_last: last.slot.next(),
        })
    }
}

impl ValueRepair {
    /// Returns whether the repair ends by writing a checkpoint.
    pub(super) const fn is_checkpoint(&self) -> bool {
        !matches!(self.final_write, FinalWrite::Start)
    }

    /// Returns the start that the log has after the repair.
    pub(super) fn start(&self) -> LogStart {
        LogStart { cut: self.cut, volumes: self.value_files.as_slice().into() }
    }

    /// Reads the next source or, once all are read, does one step of the final write. Returns
    /// whether more steps are left.
    pub(super) fn step(
        &mut self,
        files: &mut impl Files,
        reader: &impl LogReader,
    ) -> Result<bool, StorageError> {
        if let Some(source) = self.sources.pop_front() {
            return self.read_source(source, files, reader).map(|()| true);
        }
        let start = self.start();
        match &mut self.final_write {
            FinalWrite::Start if self.have_value_files_changed => {
                files.write_start(&start.to_bytes()).map(|()| false)
            }
            FinalWrite::Start => Ok(false),
            FinalWrite::Snapshot(state) => {
                self.final_write = FinalWrite::Saving(Box::new(Saving::for_new_start(
                    &state.0,
                    state.1.clone(),
                    start,
                )));
                Ok(true)
            }
            FinalWrite::Saving(saving) => saving.step(files),
        }
    }

    /// Recovers lost values from one source. If the source is a file that this repair replaces, and
    /// some of its values are still missing, moves that file into quarantine.
    fn read_source(
        &mut self,
        source: RepairSource,
        files: &mut impl Files,
        reader: &impl LogReader,
    ) -> Result<(), StorageError> {
        match source {
            RepairSource::Replaced(..) if planted(Bug::DeleteBeforeRepair) => {}
            RepairSource::Replaced(file, indices) => {
                let entries = self.salvage_entries(FileId::Log(file), reader)?;
                self.fill_holes(files, &entries)?;
                if self
                    .value_files
                    .iter()
                    .any(|value_file| value_file.is_hole() && overlaps(value_file, &indices))
                {
                    files.keep_aside(file)?;
                    self.findings.replaced_and_quarantined.push(file);
                }
            }
            RepairSource::Deferred(file) => {
                files.keep_aside(file)?;
                self.findings.quarantined_unread.push(file);
            }
            RepairSource::Quarantined(file) => {
                let mut entries = self.salvage_entries(FileId::Aside(file), reader)?;
                self.fill_holes(files, &entries)?;
                // Never deliver the entries of a value file as recovered slots. They are
                // incomplete, because value files omit the key-value writes.
                entries.retain(|entry| {
                    entry.slot >= self.next_slot && ValueFile::number_of(file).is_none()
                });
                self.record_slot_runs(file, &entries);
            }
            RepairSource::Fetched(entries) => self.fill_holes(files, &entries)?,
        }
        Ok(())
    }

    /// Returns the intact entries of a file, or none if the file belongs to another cluster.
    fn salvage_entries(
        &mut self,
        file: FileId,
        reader: &impl LogReader,
    ) -> Result<Vec<StoredEntry>, StorageError> {
        let found = file.salvage(reader, self.salt)?;
        self.salt = found.salt;
        if let Some(Record::Summary(Summary::Learner { epoch: Some(theirs), .. })) =
            found.records.first()
            && theirs.has_members()
            && !self.epoch.is_some_and(|ours| ours.shares_cluster(&theirs.id()))
        {
            return Ok(Vec::new());
        }
        let entries: Vec<_> =
            found.records.into_iter().filter_map(StoredEntry::from_record).collect();
        if let FileId::Aside(file) = file
            && !found.has_gaps
        {
            self.findings
                .intact_quarantined
                .extend(QuarantinedRange::of(&entries).map(|span| (file, span)));
        }
        Ok(entries)
    }

    /// Splits the `entries` of a quarantined file into runs of consecutive slots. The run that
    /// directly follows the end of the log is kept, for the learner to deliver. For the other runs,
    /// only their ranges of slots are recorded.
    fn record_slot_runs(&mut self, file: Generation, entries: &[StoredEntry]) {
        let mut later = Vec::new();
        for run in entries.chunk_by(|one, next| one.slot.next() == next.slot) {
            let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
            if first.slot == self.next_slot {
                self.findings.slots = run.to_vec();
            } else {
                later.push(first.slot..=last.slot);
            }
        }
        self.findings.files_with_later_slots.push((file, later));
    }

    /// Writes those `entries` whose values the log has lost into new value files. The entries must
    /// be in ascending order.
    fn fill_holes(
        &mut self,
        files: &mut impl Files,
        entries: &[StoredEntry],
    ) -> Result<(), StorageError> {
        for value_file in std::mem::take(&mut self.value_files) {
            let filled = if value_file.is_hole() {
                self.fill_hole(files, value_file, entries)?
            } else {
                None
            };
            self.have_value_files_changed |= filled.is_some();
            self.value_files.extend(filled.unwrap_or_else(|| vec![value_file]));
        }
        Ok(())
    }

    /// Restores the lost values in `hole` from `entries`. Returns what replaces the hole: new value
    /// files, and smaller holes for the values that are still missing. `None` if no entry belongs
    /// in the hole.
    fn fill_hole(
        &mut self,
        files: &mut impl Files,
        hole: ValueFile,
        entries: &[StoredEntry],
    ) -> Result<Option<Vec<ValueFile>>, StorageError> {
        // How far the range of lost values has been processed: the last slot and the last index so
        // far.
        let mut slot = hole.slot.previous();
        let mut index = hole.first.previous();
        for entry in entries {
            let is_next =
                entry.slot > slot && (index.next()..=hole.last).contains(&entry.first_index);
            let values = is_next.then(|| entry.list_only()).flatten();
            let Some((entry, last)) = values.filter(|(_, last)| *last <= hole.last) else {
                continue;
            };
            let before =
                ValueFile::hole(slot, index, entry.first_index.previous(), entry.at_ms, &self.gaps);
            self.packer.add_hole(files, before)?;
            self.packer.add(files, &entry)?;
            slot = entry.slot;
            index = last;
        }
        if index < hole.first {
            return Ok(None);
        }
        self.packer
            .add_hole(files, ValueFile::hole(slot, index, hole.last, hole.at_ms, &self.gaps))?;
        self.packer.finish(files).map(Some)
    }
}

/// Returns whether `value_file` covers any of these `indices`.
pub(super) fn overlaps(value_file: &ValueFile, indices: &RangeInclusive<Index>) -> bool {
    value_file.first <= *indices.end() && *indices.start() <= value_file.last
}
