//! Decides how a running learner repairs its files, from the cheapest intact source.
//!
//! | damaged file | repair |
//! |---|---|
//! | the checkpoint, the file `start` | the file is written again from memory |
//! | a snapshot after the first | the snapshot is deleted |
//! | a segment, the first snapshot | the log begins again at a new snapshot from memory |
//! | a value file | its intact batches move into new value files |
//!
//! The last two repairs can leave *holes*: ranges of the list whose values are missing. Holes need
//! format version 8. They are filled from the damaged files, which stay in quarantine meanwhile,
//! and then with values from other learners.
//!
//! A repair deletes each old file as soon as the log has all of its contents, so it needs free
//! space for only a few files.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use super::background_job::JobKind;
use super::value_repair::{
    FinalWrite, QuarantinedRange, RepairFindings, RepairSource, ValueRepair, overlaps,
};
use super::{Cut, Files, LogFile, LogStart, Retention, StoredEntry, ValueFile};
use crate::paxos::codec::record::Record;
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::journal::{Generation, JournalError, Salt, Storage, StorageError};
use crate::paxos::scrub::{Check, ExpectedContents, FileId};
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, FormatVersion, Index, Slot};

/// Tracks the damaged files of a log, and the sources from which they can be repaired.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    /// The damaged files that the log needs and has not replaced yet.
    damaged: BTreeSet<FileId>,
    /// Whether a file that is needed for a restart was found damaged since the last checkpoint.
    is_restart_at_risk: bool,
    /// Whether a restart needs the file `start`, which records where the log begins. That is the
    /// case if the log begins later than the checkpoint says.
    pub(super) needs_start_file: bool,
    /// The files that are kept in quarantine, damaged or not. Each maps to the ranges of its slots
    /// that lie beyond the end of the log, or to `None` if it has not been read yet.
    quarantined: BTreeMap<Generation, Option<Vec<RangeInclusive<Slot>>>>,
    /// The quarantined files that were read and showed no damage, each with the range that it
    /// covers.
    intact_quarantined: BTreeMap<Generation, QuarantinedRange>,
    /// The quarantined files that are due to be read again, because a read error may have been
    /// temporary.
    files_to_reread: BTreeSet<Generation>,
    /// The salt (the random marker in batch headers) of the file that a repair read last.
    salt: Option<Salt>,
    /// Slots that were recovered from quarantined files, for the learner to deliver.
    salvaged_slots: Vec<StoredEntry>,
    /// Values that another learner has sent. The next repair job stores them in place of lost
    /// values.
    fetched_entries: Vec<StoredEntry>,
    /// All other learners have deleted the values through this index.
    deleted_by_others_through: Index,
    /// Whether the learner has reported [`Supply::CaughtUp`]. Until then, a quarantined segment may
    /// have the only copy of a slot.
    has_caught_up: bool,
    /// How many files were found damaged since the log was opened.
    damaged_file_count: u64,
}

/// The health of a learner's files.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub struct Condition {
    /// The damaged files that are not replaced yet.
    pub damaged: Vec<FileId>,
    /// How many damaged files were replaced since the log was opened.
    pub repaired: u64,
    /// The ranges of indices whose values are missing.
    pub holes: Vec<RangeInclusive<Index>>,
    /// Whether all local files were searched for the lost values, so that only other learners can
    /// supply the rest.
    pub needs_others: bool,
    /// Whether a restart might not find all durable slots.
    pub is_at_risk: bool,
    /// Whether any files are in quarantine.
    pub has_aside: bool,
    /// Whether the log holds a restored backup, but not yet the epoch of the cluster that begins
    /// with that backup.
    pub awaits_epoch: bool,
}

/// Data or facts that the learner passes to its log for a repair; see [`LogFile::supply`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Supply {
    /// Another learner has sent these values.
    Values(Vec<StoredEntry>),
    /// All other learners have deleted the values through this index.
    Forgotten(Index),
    /// The learner has caught up: the log has every write that was confirmed before the log was
    /// opened.
    CaughtUp,
    /// No other node sends the data that the log is missing. The log reads its quarantined files
    /// again, because a read error may have been temporary.
    Stuck,
}

impl Repairs {
    /// Returns whether a segment or a value file is damaged.
    pub(super) fn has_damaged_segment_or_value_file(&self) -> bool {
        self.damaged.iter().any(|file| matches!(file, FileId::Log(_)))
    }

    /// Records that a new checkpoint is durable.
    pub(super) fn on_checkpoint_written(&mut self) {
        self.damaged.remove(&FileId::Checkpoint);
        self.is_restart_at_risk = false;
        self.needs_start_file = false;
    }

    /// Records that the file `start`, which says where the log begins, was written.
    pub(super) fn on_start_file_written(&mut self) {
        self.damaged.remove(&FileId::Start);
        self.needs_start_file = true;
    }

    /// Records that all quarantined files were deleted.
    pub(super) fn on_quarantine_emptied(&mut self) {
        self.quarantined.clear();
        self.intact_quarantined.clear();
        self.files_to_reread.clear();
    }

    /// Records that these quarantined files were deleted.
    pub(super) fn on_quarantined_deleted(&mut self, files: &[Generation]) {
        for file in files {
            self.quarantined.remove(file);
            self.intact_quarantined.remove(file);
            self.files_to_reread.remove(file);
        }
    }

    /// Returns the highest list index in the intact quarantined files. Returns `None` if their
    /// batch headers have no salt (a random marker), because the cluster's format version may then
    /// be below 8.
    pub(super) fn last_quarantined_index(&self) -> Option<Index> {
        self.intact_quarantined
            .values()
            .map(|span| span.indices.end().previous())
            .max()
            .filter(|_| self.salt.is_some())
    }

    /// Returns the newest damaged segment.
    fn newest_damaged_segment(&self) -> Option<Generation> {
        let newest_segment =
            self.damaged.range(..FileId::Log(ValueFile::generation_of(0))).next_back();
        if let Some(FileId::Log(segment)) = newest_segment { Some(*segment) } else { None }
    }
}

impl<S: Storage> LogFile<S> {
    /// Returns an integrity check for each file that the log needs. The caller runs them to find
    /// damage early, and reports each failure with [`LogFile::on_damage`].
    #[must_use]
    pub fn checks(&self) -> Vec<Check> {
        let start = self.start();
        let first =
            Some(start.cut).filter(|cut| cut.slot > Slot::ZERO && !self.cuts.all().contains(cut));
        let snapshots =
            first.into_iter().chain(self.cuts.all().iter().copied()).map(FileId::Snapshot);
        let checkpoint = (self.checkpoint_slot > Slot::ZERO).then_some(FileId::Checkpoint);
        let value_files = start.volumes.iter().filter(|value_file| !value_file.is_hole());
        (snapshots.chain(checkpoint).map(ExpectedContents::State))
            .chain([ExpectedContents::Start(self.repairs.needs_start_file.then(|| start.clone()))])
            .chain(value_files.copied().map(ExpectedContents::ValueFile))
            .chain(self.journal.segment_ends().map(ExpectedContents::Segment))
            .map(Check)
            .collect()
    }

    /// Records that `file` is damaged. Returns `false` if that was already known, or if the log no
    /// longer needs the file.
    pub fn on_damage(&mut self, file: FileId) -> bool {
        let is_needed =
            file == FileId::Checkpoint || self.checks().iter().any(|check| check.file() == file);
        if !is_needed || !self.repairs.damaged.insert(file) {
            return false;
        }
        self.repairs.damaged_file_count += 1;
        self.repairs.is_restart_at_risk |= match file {
            FileId::Log(file) => {
                ValueFile::number_of(file).is_none() && self.journal.on_damage(file)
            }
            FileId::Checkpoint => true,
            FileId::Aside(_) | FileId::Snapshot(_) | FileId::Start => false,
        };
        true
    }

    /// Accepts data or a fact from the learner, for use by later repair jobs.
    pub fn supply(&mut self, supply: Supply) {
        match supply {
            // This may overwrite entries that no job has used yet. The learner requests them again.
            Supply::Values(entries) => self.repairs.fetched_entries = entries,
            Supply::Forgotten(index) => self.repairs.deleted_by_others_through = index,
            Supply::Stuck => {
                let Repairs { quarantined, intact_quarantined, .. } = &self.repairs;
                let may_help = |span: &QuarantinedRange| {
                    span.slot_after_last == self.slot.next() || self.overlaps_any_hole(span)
                };
                let files = quarantined
                    .keys()
                    .filter(|file| intact_quarantined.get(file).is_none_or(may_help));
                self.repairs.files_to_reread = files.copied().collect();
            }
            Supply::CaughtUp => self.repairs.has_caught_up = true,
        }
    }

    /// Returns the health of the files. The caller passes it on to `Learner::on_condition`.
    #[must_use]
    pub fn condition(&self) -> Condition {
        let Repairs {
            damaged,
            is_restart_at_risk: is_at_risk,
            quarantined,
            damaged_file_count,
            ..
        } = &self.repairs;
        // While another learner's snapshot is installed, readers switch to the received value files
        // before the snapshot is written. So report the values that are missing from the received
        // files.
        let value_files = self.value_files_for_restore.as_deref().unwrap_or(&self.start().volumes);
        Condition {
            damaged: damaged.iter().copied().collect(),
            repaired: damaged_file_count
                .saturating_sub(u64::try_from(damaged.len()).unwrap_or(u64::MAX)),
            holes: value_files
                .iter()
                .filter(|it| it.is_hole())
                .map(|hole| hole.first..=hole.last)
                .collect(),
            needs_others: self.value_files_for_restore.is_none()
                && quarantined.values().all(Option::is_some),
            is_at_risk: *is_at_risk
                || self.value_files_for_restore.is_some() && self.start().holes().count() > 0,
            has_aside: !quarantined.is_empty(),
            awaits_epoch: self.epoch.as_ref().is_some_and(|epoch| !epoch.has_members()),
        }
    }

    /// Returns whether segments are in quarantine, so that the log may have lost slots that it had
    /// before it was opened. The learner must then catch up.
    #[must_use]
    pub fn may_lack_slots(&self) -> bool {
        self.repairs.quarantined.keys().any(|file| ValueFile::number_of(*file).is_none())
    }

    /// Returns the slots that a job has recovered from quarantined files. The learner must deliver
    /// them.
    pub fn take_salvaged(&mut self) -> Vec<StoredEntry> {
        std::mem::take(&mut self.repairs.salvaged_slots)
    }

    /// Returns whether segments are waiting to be deleted, or the last segment is damaged.
    /// [`LogFile::settle`] then has work to do.
    #[must_use]
    pub fn is_unsettled(&self) -> bool {
        self.epoch.is_some()
            && (self.journal.has_pending_release() || self.is_last_segment_damaged())
    }

    /// Does the work that would otherwise wait for the next append: deletes released segments, and
    /// moves on from a damaged last segment to a new one. Does nothing if the disk has no space for
    /// that. Pass the current [`LogFile::start`] to all readers first.
    ///
    /// # Errors
    /// When the disk fails. The log is consumed.
    pub fn settle(mut self) -> Result<Self, JournalError> {
        let Some(epoch) = self.epoch.as_ref().filter(|_| self.is_unsettled()).cloned() else {
            return Ok(self);
        };
        // The journal deletes old segments, or starts writing a new one, only when it commits a
        // record. So write the current epoch again, which changes nothing else.
        let record = Record::Epoch { epoch, active: true };
        if self.is_last_segment_damaged() && self.journal.try_reserve_next_segment() {
            self.journal.begin_segment()?;
        } else if !self.journal.has_pending_release() || !self.journal.has_space_for(&record) {
            return Ok(self);
        }
        self.write(&[record]).map(|(log, _)| log)
    }

    /// Returns whether a repair is waiting for a checkpoint. The repaired log must begin after the
    /// damage. So if the last segment is damaged, its repair is considered only after
    /// [`LogFile::settle`] has begun a new segment.
    pub(super) fn needs_checkpoint_for_repair(&self) -> bool {
        self.repairs.is_restart_at_risk || self.needs_new_start() && !self.is_last_segment_damaged()
    }

    /// Plans a repair that makes the log on disk begin at `snapshot`. `None`
    /// if no new start is needed, or if the slots after that state would begin in or before a
    /// damaged segment.
    pub(super) fn plan_new_start(&self, snapshot: &Snapshot, now_ms: u64) -> Option<ValueRepair> {
        let is_undamaged =
            |segment: &Generation| Some(*segment) > self.repairs.newest_damaged_segment();
        let segment = self
            .first_segment_to_replay(snapshot)
            .filter(|first| self.needs_new_start() && is_undamaged(first))?;
        let old = self.deleted();
        // Give the new snapshot a later time than the old one. The time is part of the file name,
        // which must differ from that of the damaged snapshot.
        let cut = Cut::of(snapshot, segment, now_ms.max(old.at_ms + 1));
        let fits = self.has_space_to_copy_segments(self.segments_with_index_ranges(cut).count());
        // If the disk has no space to copy all segments, only quarantine them; later jobs copy them
        // one by one. The segment in which the log will begin stays in use, so its values are
        // always copied now.
        let source = |(file, indices)| {
            if fits || file == segment {
                RepairSource::Replaced(file, indices)
            } else {
                RepairSource::Deferred(file)
            }
        };
        let mut repair =
            self.new_repair(self.segments_with_index_ranges(cut).map(source).collect());
        let hole = ValueFile::hole(old.slot, old.index, cut.index, now_ms, &self.gaps);
        repair.value_files.extend(hole.map(|hole| repair.packer.numbered_hole(hole)));
        let final_write = FinalWrite::Snapshot(Box::new((snapshot.clone(), self.summary())));
        (snapshot.format() >= FormatVersion::REPAIRS).then_some(ValueRepair {
            cut,
            final_write,
            ..repair
        })
    }

    /// Plans the next repair that needs no checkpoint. Damaged files are replaced first, then lost
    /// values are restored, and last the quarantined files are deleted.
    pub(super) fn plan_repair(&mut self) -> Option<JobKind> {
        for file in self.repairs.damaged.clone() {
            match file {
                FileId::Start => return Some(JobKind::RewriteStart(self.start().clone())),
                FileId::Snapshot(cut) if cut != self.deleted() => {
                    self.cuts.remove(cut);
                    self.needs_cleanup = true;
                    return self.take_due_cleanup().map(JobKind::DeleteUnneeded);
                }
                FileId::Log(file)
                    if self.allows_holes() && ValueFile::number_of(file).is_some() =>
                {
                    return Some(JobKind::ValueRepair(Box::new(
                        self.plan_value_file_repair(file)?,
                    )));
                }
                FileId::Log(_) | FileId::Aside(_) | FileId::Snapshot(_) | FileId::Checkpoint => {}
            }
        }
        if let Some(source) = self.take_next_repair_source() {
            return Some(JobKind::ValueRepair(Box::new(self.new_repair([source].into()))));
        }
        // Delete the quarantined files only when the log is complete again. Until then, they may
        // hold the only copy of a slot or value.
        let Repairs { damaged, quarantined, has_caught_up, .. } = &self.repairs;
        let is_repaired =
            || *has_caught_up && damaged.is_empty() && self.start().holes().next().is_none();
        (!quarantined.is_empty() && is_repaired()).then_some(JobKind::DeleteAllQuarantined)
    }

    /// Plans the deletion of the intact quarantined files whose slots and values the log already
    /// has. One file always stays, and is deleted with the rest of the quarantine when the repair
    /// ends.
    pub(super) fn plan_quarantine_cleanup(&self) -> Option<JobKind> {
        let Repairs { damaged, quarantined, intact_quarantined, .. } = &self.repairs;
        let is_redundant = |span: &QuarantinedRange| {
            (span.slot_after_last <= self.slot || planted(Bug::DropAsideEarly))
                && !self.overlaps_any_hole(span)
        };
        let redundant =
            intact_quarantined.iter().filter(|(_, span)| is_redundant(span)).map(|(file, _)| *file);
        let redundant: Vec<Generation> =
            redundant.take(quarantined.len().saturating_sub(1)).collect();
        (damaged.is_empty() && !redundant.is_empty() && !planted(Bug::CopyWholeList))
            .then_some(JobKind::DeleteQuarantined(redundant))
    }

    /// Returns whether a quarantined file that covers `span` may have values that are missing from
    /// the log.
    fn overlaps_any_hole(&self, span: &QuarantinedRange) -> bool {
        self.start().holes().any(|hole| overlaps(hole, &span.indices))
    }

    /// Applies the result of a repair job whose last step has succeeded.
    pub(super) fn finish_value_repair(&mut self, repair: ValueRepair) {
        let start = repair.start();
        let RepairFindings {
            replaced_and_quarantined,
            files_with_later_slots,
            quarantined_unread,
            intact_quarantined,
            slots,
        } = repair.findings;
        self.skip_used_file_numbers(&start.volumes);
        match repair.final_write {
            FinalWrite::Saving(saving) => self.finish_save(*saving),
            FinalWrite::Start if repair.have_value_files_changed => self.begin_at(start),
            FinalWrite::Start | FinalWrite::Snapshot(_) => {}
        }
        self.repairs.intact_quarantined.retain(|file, _| !replaced_and_quarantined.contains(file));
        let replaced_and_quarantined =
            replaced_and_quarantined.into_iter().map(|file| (file, Vec::new()));
        self.repairs.quarantined.extend(
            replaced_and_quarantined
                .chain(files_with_later_slots)
                .map(|(file, runs)| (file, Some(runs))),
        );
        self.repairs.intact_quarantined.extend(intact_quarantined);
        self.register_quarantined(quarantined_unread);
        self.repairs.salvaged_slots.extend(slots);
        self.repairs.salt = repair.salt;
    }

    /// Forgets the damage in files that the log does not need any more.
    pub(super) fn forget_damage_in_unneeded_files(&mut self) {
        if !self.repairs.damaged.is_empty() {
            let needed: BTreeSet<FileId> = self.checks().iter().map(Check::file).collect();
            self.repairs
                .damaged
                .retain(|file| *file == FileId::Checkpoint || needed.contains(file));
        }
    }

    /// Moves into quarantine the files that may still contain values which `start` records as lost.
    /// Call this before the log begins at `start`, which would delete those files.
    pub(super) fn quarantine_sources_for_holes(
        &mut self,
        files: &mut impl Files,
        start: &LogStart,
    ) -> Result<(), StorageError> {
        let value_files = self.start().volumes.iter().filter(|value_file| !value_file.is_hole());
        let own = value_files
            .map(|value_file| (value_file.generation(), value_file.first..=value_file.last))
            .chain(self.segments_with_index_ranges(start.cut));
        let helps = |(file, indices): &(Generation, _)| {
            *file != start.cut.segment() && start.holes().any(|hole| overlaps(hole, indices))
        };
        let helping: Vec<Generation> = own.filter(helps).map(|(file, _)| file).collect();
        helping.iter().try_for_each(|file| files.keep_aside(*file))?;
        // With the new start, other values and slots are missing than before. So all quarantined
        // files must be read again.
        self.repairs.quarantined.values_mut().for_each(|runs| *runs = None);
        self.repairs.intact_quarantined.clear();
        self.register_quarantined(helping);
        Ok(())
    }

    /// Registers these files as quarantined and not yet read.
    pub(super) fn register_quarantined(&mut self, files: impl IntoIterator<Item = Generation>) {
        for file in files {
            self.next_value_file_number = self
                .next_value_file_number
                .max(ValueFile::number_of(file).map_or(0, |number| number + 1));
            self.repairs.quarantined.insert(file, None);
            self.repairs.intact_quarantined.remove(&file);
        }
    }

    /// Returns `value_files`, without the first one if it is a placeholder for lost
    /// values (a hole) that can never be recovered. That is the case once all other learners have
    /// deleted those values. A learner without a retention limit keeps the placeholder.
    pub(super) fn without_unfillable_hole<'a>(
        &self,
        value_files: &'a [ValueFile],
        retention: Retention,
    ) -> &'a [ValueFile] {
        let is_forgotten = |value_file: &ValueFile| {
            value_file.is_hole() && value_file.last <= self.repairs.deleted_by_others_through
        };
        match value_files {
            [first, rest @ ..] if is_forgotten(first) && retention != Retention::default() => rest,
            _ => value_files,
        }
    }

    /// Returns whether the log may record ranges of lost values (holes), which needs format version
    /// 8.
    fn allows_holes(&self) -> bool {
        self.format >= FormatVersion::REPAIRS
    }

    /// Returns whether the log must begin again at a new snapshot, because a segment or the
    /// snapshot at its start is damaged.
    fn needs_new_start(&self) -> bool {
        let has_snapshot = !self.repairs.damaged.contains(&FileId::Snapshot(self.deleted()));
        self.allows_holes() && (self.repairs.newest_damaged_segment().is_some() || !has_snapshot)
    }

    /// Returns whether the segment to which the log appends is damaged.
    fn is_last_segment_damaged(&self) -> bool {
        self.journal
            .segments()
            .last()
            .is_some_and(|(last, _)| Some(*last) == self.repairs.newest_damaged_segment())
    }

    /// Returns the segments that have values before the snapshot point `cut`, each with the list
    /// indices that it should contain.
    fn segments_with_index_ranges(
        &self,
        cut: Cut,
    ) -> impl Iterator<Item = (Generation, RangeInclusive<Index>)> {
        let parts = self.segments_with_values(self.deleted(), cut);
        let lasts: Vec<Index> = parts
            .iter()
            .skip(1)
            .map(|(next, _)| next.index.previous())
            .chain([cut.index])
            .collect();
        parts
            .into_iter()
            .zip(lasts)
            .map(|((mark, _), last)| (mark.position.generation, mark.index..=last))
    }

    /// Plans the repair of a damaged value file. All its values are first marked as lost (a hole),
    /// and then restored from the file's own intact batches.
    fn plan_value_file_repair(&self, file: Generation) -> Option<ValueRepair> {
        let mut repair = self.new_repair(VecDeque::new());
        let value_file =
            repair.value_files.iter_mut().find(|value_file| value_file.generation() == file)?;
        repair.sources.push_back(RepairSource::Replaced(file, value_file.first..=value_file.last));
        *value_file = repair.packer.numbered_hole(*value_file);
        Some(ValueRepair { have_value_files_changed: true, ..repair })
    }

    /// Returns the next place in which a repair looks for lost data, in this order:
    ///
    /// 1. Values that another learner has sent.
    /// 2. A quarantined file that is unread, or that has the log's next slot.
    /// 3. A quarantined file that is due to be read again.
    fn take_next_repair_source(&mut self) -> Option<RepairSource> {
        if !self.repairs.fetched_entries.is_empty() {
            return Some(RepairSource::Fetched(std::mem::take(&mut self.repairs.fetched_entries)));
        }
        // A learner delivers nothing until it knows the members of its epoch, so recovered slots
        // would be of no use yet.
        self.epoch.as_ref().filter(|epoch| epoch.has_members())?;
        let has_next = |runs: &Vec<RangeInclusive<Slot>>| {
            runs.iter().any(|run| run.contains(&self.slot.next()))
        };
        let mut quarantined = self.repairs.quarantined.iter();
        let next =
            quarantined.find(|(_, runs)| runs.as_ref().is_none_or(has_next)).map(|(file, _)| *file);
        next.or_else(|| self.repairs.files_to_reread.pop_first()).map(RepairSource::Quarantined)
    }

    /// Creates a repair job that reads `sources`, and does not change the slot at which the log
    /// begins.
    fn new_repair(&self, sources: VecDeque<RepairSource>) -> ValueRepair {
        // A file that was quarantined when the log was opened belongs to an earlier journal. Its
        // batch headers have another random marker (salt) than those of the current journal.
        let is_quarantined = matches!(sources.front(), Some(RepairSource::Quarantined(_)));
        ValueRepair {
            cut: self.deleted(),
            value_files: self.start().volumes.to_vec(),
            have_value_files_changed: false,
            sources,
            final_write: FinalWrite::Start,
            packer: self.packer(),
            gaps: self.gaps.clone(),
            salt: self.repairs.salt.filter(|_| is_quarantined).or(self.journal.salt()),
            epoch: self.epoch.as_ref().map(Epoch::id),
            next_slot: self.slot.next(),
            findings: RepairFindings::default(),
        }
    }
}
