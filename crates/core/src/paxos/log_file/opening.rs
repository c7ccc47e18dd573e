//! Opens the directory of a learner, even if files in it are damaged or missing.
//!
//! A learner with one bad sector may still have the last copy of everything else, so opening
//! deletes no damaged file. If the segments do not lead from the log's start to the newest state,
//! they are *quarantined*: moved out of the log, but kept. A new log then begins at the newest
//! intact checkpoint, with a hole in place of the values of those segments.
//!
//! Background jobs later recover values and slots from the quarantined files, and other learners
//! send the rest (see `repairs`). Only then are the quarantined files deleted.

use std::collections::{BTreeMap, BTreeSet};

use super::{Checkpoint, Cut, Files, Kept, LogFile, LogReader, LogStart, ValueFile, first_entry};
use crate::paxos::journal::{Generation, JournalError, Storage, StorageError};
use crate::paxos::scrub::{FileId, may_repair};
use crate::types::planted::{Bug, planted};
use crate::types::{FormatVersion, Slot, StorageId};

/// Value files are numbered from a base that differs between data directories. The base is a
/// multiple of this constant, which is also the number of possible bases.
const VALUE_FILE_NUMBERS_PER_DIRECTORY: u64 = 100_000;

/// The operations on a learner's directory that are needed to open it, in addition to [`Files`].
#[expect(clippy::missing_errors_doc, reason = "each fails when the disk returns an error")]
pub trait LogDirectory: Files {
    /// Lists the files.
    fn inventory(&self) -> Result<Inventory, StorageError>;

    /// Reads the checkpoint or a snapshot. Returns `None` if the file is missing or damaged.
    fn load(&self, file: FileId) -> Result<Option<Checkpoint>, StorageError>;

    /// Moves files into quarantine. The segments must move first, beginning with the oldest.
    fn set_aside(&mut self, files: QuarantineScope) -> Result<(), StorageError>;

    /// Moves the checkpoint, the snapshots, the value files and the file `start` back out of
    /// quarantine, because a read error may have been temporary. This happens only if a quarantined
    /// checkpoint or snapshot can now be read, and the directory has no newer one. The segments
    /// stay in quarantine.
    fn restore_quarantined_state(&mut self) -> Result<(), StorageError> {
        Ok(())
    }
}

/// A listing of the files in a learner's directory.
#[derive(Debug, Default)]
pub struct Inventory {
    /// The segments, in ascending order.
    pub segments: Vec<Generation>,
    /// The length in bytes of each value file, by its number.
    pub volumes: BTreeMap<u64, u64>,
    /// The points of the log at which a snapshot file exists, in ascending order.
    pub cuts: Vec<Cut>,
    /// Whether a checkpoint file exists. It may be damaged.
    pub has_checkpoint: bool,
    /// The quarantined segments and value files.
    pub aside: BTreeSet<Generation>,
}

/// Selects the files that [`LogDirectory::set_aside`] moves into quarantine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuarantineScope {
    /// Only the segments.
    Segments,
    /// The segments, the value files, the snapshots, the checkpoint and the file `start`.
    Everything,
}

/// The result of [`LogFile::open_directory`].
#[derive(Debug)]
pub struct Opened<S> {
    /// The log, ready for appends.
    pub log: LogFile<S>,
    /// The state that was recovered from the log.
    pub kept: Kept,
    /// Why the segments were quarantined, if they were.
    pub damage: Option<JournalError>,
}

/// The saved state of a directory, apart from its segments and value files.
struct SavedState {
    /// The checkpoint or, if that is lost, the newest intact snapshot.
    checkpoint: Option<Checkpoint>,
    /// The contents of the file `start`, if it exists and is intact.
    start: Option<LogStart>,
    /// The files that should have been readable, but were missing or damaged.
    damaged: Vec<FileId>,
}

impl<S: Storage> LogFile<S> {
    /// Opens the log in `directory`, and begins a new log if the segments are damaged.
    ///
    /// `reader` must read the same directory. `segments` opens the storage of the segments, and is
    /// called a second time after they were quarantined. Call [`LogFile::may_lack_slots`] next, to
    /// find out whether the learner must catch up.
    ///
    /// # Errors
    /// When the disk returns an error, or the files belong to another directory or were written by
    /// a newer binary.
    pub fn open_directory<D: LogDirectory>(
        storage: StorageId,
        (directory, reader): (&mut D, &impl LogReader),
        segments: impl Fn(&D) -> Result<S, StorageError>,
        now_ms: u64,
    ) -> Result<Opened<S>, StorageError> {
        if !planted(Bug::LeaveStateAside) {
            directory.restore_quarantined_state()?;
        }
        let files = directory.inventory()?;
        let SavedState { checkpoint, start, damaged } =
            SavedState::read(storage, directory, reader, &files)?;
        let has_lost_checkpoint = damaged.contains(&FileId::Checkpoint);
        let opened =
            Self::open(storage, segments(directory)?, checkpoint).and_then(|(log, kept)| {
                Ok((log.apply_start_and_check_segments(start, &files, has_lost_checkpoint)?, kept))
            });
        let mut opened = match opened {
            Ok((mut log, kept)) => {
                for file in damaged {
                    log.on_damage(file);
                }
                log.quarantine_unreferenced(directory, &files)?;
                Opened { log, kept, damage: None }
            }
            Err(damage) if damage.is_damage() && may_repair(reader, &files.segments, storage)? => {
                Self::quarantine_and_restart_log(
                    storage, directory, reader, segments, damage, now_ms,
                )?
            }
            Err(error) => return Err(StorageError::new(error)),
        };
        // Number the value files from a base that depends on the directory. Each batch in a value
        // file contains that file's number. So if a file is copied from another directory, its
        // first read fails.
        let first_number = (storage.0.as_u64_pair().1 % VALUE_FILE_NUMBERS_PER_DIRECTORY)
            * VALUE_FILE_NUMBERS_PER_DIRECTORY
            + 1;
        opened.log.next_value_file_number = opened.log.next_value_file_number.max(first_number);
        opened.log.report_missing_files(&directory.inventory()?);
        Ok(opened)
    }

    /// Returns whether the quarantined snapshot `aside` belongs to this directory, and is newer
    /// than the log. That happens if the damaged log was replaced with an older snapshot from a
    /// learner that was behind. If this learner then cannot catch up, it should drop its saved
    /// state and return to `aside`.
    #[must_use]
    pub fn is_outdated_by(&self, aside: &Checkpoint) -> bool {
        let is_newer = aside.state_machine.slot() > self.slot;
        is_newer && aside.storage == self.storage && !planted(Bug::KeepOlderState)
    }

    /// Applies the stored start and the snapshots, and checks that the segments have all slots from
    /// the start to the recovered state. An error means that the segments are damaged or missing.
    fn apply_start_and_check_segments(
        mut self,
        start: Option<LogStart>,
        files: &Inventory,
        has_lost_checkpoint: bool,
    ) -> Result<Self, JournalError> {
        self.repairs.needs_start_file =
            start.as_ref().is_some_and(|stored| self.start().is_before(stored));
        self = self.with_start(start);
        let Some((oldest, info)) = self.journal.segments().first() else {
            // Only a new directory has no segments. Any trace of an earlier log means that they
            // were lost.
            let is_new = files.aside.is_empty()
                && files.volumes.is_empty()
                && self.deleted().slot == Slot::ZERO;
            return if is_new {
                Ok(self)
            } else {
                Err(JournalError::Missing { segment: Generation::FIRST })
            };
        };
        let segment = *oldest;
        let first = first_entry(info).map_or(Slot::ZERO, |(slot, _)| slot);
        // Decide whether the oldest segments may be missing because a retention limit has deleted
        // them. Only the checkpoint records such a deletion, so it is possible if the checkpoint is
        // lost. But the deletion would also have removed all value files. If any value file exists,
        // missing segments are therefore damage.
        let may_begin_later =
            has_lost_checkpoint && files.volumes.is_empty() && self.start().volumes.is_empty()
                || planted(Bug::TidyWithoutStart);
        let known = self.deleted().slot;
        self = self.with_snapshots(&files.cuts);
        let cut = if may_begin_later { self.deleted().slot } else { known };
        let reason = if first > cut.next() {
            format!("no file says where the slots before {first} are")
        } else if cut > self.slot || self.last_slot_in_segments.max(cut) < self.slot {
            format!("the slots after {} are missing", self.last_slot_in_segments)
        } else {
            return Ok(self);
        };
        Err(JournalError::Damaged { segment, offset: 0, reason })
    }

    /// Quarantines the segments, and begins a new log at the newest intact checkpoint or snapshot.
    /// If there is no usable state, quarantines all files and returns an empty log.
    fn quarantine_and_restart_log<D: LogDirectory>(
        storage: StorageId,
        directory: &mut D,
        reader: &impl LogReader,
        segments: impl Fn(&D) -> Result<S, StorageError>,
        damage: JournalError,
        now_ms: u64,
    ) -> Result<Opened<S>, StorageError> {
        let SavedState { checkpoint, start, damaged } =
            SavedState::read(storage, directory, reader, &directory.inventory()?)?;
        let newest = checkpoint.as_ref().map(|checkpoint| checkpoint.generation);
        // Keep the saved state only if it is not older than the file `start`, and if the new log
        // can record which values are lost. That record (a hole) needs format version 8. Otherwise
        // the learner begins empty.
        let files = directory.inventory()?;
        let state = checkpoint.filter(|saved| {
            (saved.state_machine.format() >= FormatVersion::REPAIRS
                || files.has_salted_segment(reader))
                && start.as_ref().is_none_or(|start| start.cut.slot <= saved.state_machine.slot())
        });
        directory.set_aside(if state.is_some() {
            QuarantineScope::Segments
        } else {
            QuarantineScope::Everything
        })?;
        let files = directory.inventory()?;
        let (mut log, mut kept) =
            Self::open(storage, segments(directory)?, None).map_err(StorageError::new)?;
        let segments =
            files.aside.iter().copied().filter(|file| ValueFile::number_of(*file).is_none());
        // Number the new segments after all old ones, because a segment number (generation) is
        // never used twice.
        log.journal.set_first_generation(
            segments.chain(newest).max().map_or(Generation::FIRST, Generation::next),
        );
        let Some(Checkpoint { epoch, state_machine: state, start: saved_start, .. }) = state else {
            log.register_quarantined(files.aside);
            return Ok(Opened { log, kept, damage: Some(damage) });
        };
        log.slot = state.slot();
        log.index = state.index();
        log.format = state.format();
        log.gaps = state.gaps().clone();
        log.replayed_schedule = super::CheckpointSchedule::after(state.slot());
        log = log.with_start(Some(saved_start)).with_start(start);
        log.quarantine_unreferenced(directory, &files)?;
        let old = log.start().clone();
        let hole = ValueFile::hole(old.cut.slot, old.cut.index, log.index, now_ms, &log.gaps);
        let hole = hole.map(|hole| log.packer().numbered_hole(hole));
        log.expect_restore(old.volumes.iter().copied().chain(hole).collect());
        log = log.keep_epoch(epoch.clone()).map_err(StorageError::new)?;
        if let Err(error) = log.restart_log_at_snapshot(directory, &state.snapshot(), now_ms) {
            // Delete the new segment. On a full disk, each failed attempt would otherwise add one
            // more segment to the quarantine.
            return log.journal.discard().and(Err(error));
        }
        if damaged.contains(&FileId::Start) {
            log.on_damage(FileId::Start);
        }
        kept.state = Some((epoch, state));
        Ok(Opened { log, kept, damage: Some(damage) })
    }

    /// Quarantines the value files that the log does not list, so that no cleanup deletes them.
    /// They may have been listed in a `start` file that was lost. Also registers the files that are
    /// already quarantined.
    fn quarantine_unreferenced(
        &mut self,
        directory: &mut impl Files,
        files: &Inventory,
    ) -> Result<(), StorageError> {
        self.register_quarantined(files.aside.iter().copied());
        let named: BTreeSet<u64> =
            self.start().volumes.iter().map(|value_file| value_file.number).collect();
        for &number in files.volumes.keys().filter(|number| !named.contains(number)) {
            directory.keep_aside(ValueFile::generation_of(number))?;
            self.register_quarantined([ValueFile::generation_of(number)]);
        }
        Ok(())
    }

    /// Records as damaged each value file that is missing or has the wrong length, and the snapshot
    /// at the log's start if it is missing.
    fn report_missing_files(&mut self, files: &Inventory) {
        let LogStart { cut, volumes } = self.start().clone();
        for value_file in
            volumes.iter().filter(|file| files.volumes.get(&file.number) != Some(&file.bytes))
        {
            self.on_damage(FileId::Log(value_file.generation()));
        }
        if !files.cuts.contains(&cut) {
            self.on_damage(FileId::Snapshot(cut));
        }
    }
}

impl Inventory {
    /// Returns whether any segment, quarantined or not, has a salt: a random marker in its batch
    /// headers. A salt proves that the cluster uses format version 8 or later, even if the
    /// checkpoint is older.
    fn has_salted_segment(&self, reader: &impl LogReader) -> bool {
        let aside = self.aside.range(..ValueFile::generation_of(0)).copied().map(FileId::Aside);
        let segments = aside.chain(self.segments.iter().copied().map(FileId::Log));
        let mut found = segments.rev().filter_map(|file| file.salvage(reader, None).ok());
        found.any(|salvaged| salvaged.salt.is_some() && !salvaged.records.is_empty())
    }
}

impl SavedState {
    /// Loads the checkpoint or, failing that, the newest intact snapshot. Also reads the file
    /// `start`.
    fn read(
        storage: StorageId,
        directory: &impl LogDirectory,
        reader: &impl LogReader,
        files: &Inventory,
    ) -> Result<Self, StorageError> {
        let mut checkpoint = None;
        let mut damaged = Vec::new();
        // A crash can leave the first snapshot without its checkpoint. No segment was deleted in
        // that case, so the missing checkpoint is not damage.
        let has_first_segment = files.segments.first() == Some(&Generation::FIRST);
        let is_expected = files.has_checkpoint || !files.cuts.is_empty() && !has_first_segment;
        let snapshots = files.cuts.iter().rev().copied().map(FileId::Snapshot);
        for file in [FileId::Checkpoint].into_iter().chain(snapshots).filter(|_| is_expected) {
            // Ignore a checkpoint or snapshot that another data directory has written. The
            // exception is a directory without segments: it may have lost its identity, and then
            // cannot recognize its own files.
            let is_own = |saved: &Checkpoint| {
                saved.storage == storage
                    || files.segments.is_empty()
                    || saved.state_machine.format() < FormatVersion::VOLUMES
            };
            checkpoint = directory.load(file)?.filter(is_own);
            if checkpoint.is_some() {
                break;
            }
            damaged.push(file);
        }
        let stored = reader.read_file(FileId::Start)?.map(|bytes| LogStart::decode(&bytes));
        damaged.extend(matches!(stored, Some(None)).then_some(FileId::Start));
        Ok(Self { checkpoint, start: stored.flatten(), damaged })
    }
}
