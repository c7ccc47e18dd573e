//! Opens the directory of a learner, whatever is damaged or missing in it.
//!
//! If the segments do not lead from the start to the newest state, they are set aside. A new log
//! then begins at the newest sound checkpoint, with a hole for their values. Chores take values and
//! slots from the files aside, and the other learners send the rest. Nothing is deleted until then.

use std::collections::{BTreeMap, BTreeSet};

use super::{Checkpoint, Cut, Files, Kept, LogFile, LogReader, LogStart, Volume, first_entry};
use crate::paxos::journal::{Generation, JournalError, Storage, StorageError};
use crate::paxos::scrub::{FileId, may_repair};
use crate::types::{Bug, FormatVersion, Slot, StorageId, planted};

/// The volumes of a directory begin at one of so many numbers, which are so far apart.
const VOLUME_NUMBERS: u64 = 100_000;

/// The directory of a learner, as a start sees it.
#[expect(clippy::missing_errors_doc, reason = "each fails when the disk returns an error")]
pub trait LogDirectory: Files {
    /// Lists the files.
    fn inventory(&self) -> Result<Inventory, StorageError>;

    /// Reads the checkpoint or a snapshot. `None` if it is missing or damaged.
    fn load(&self, file: FileId) -> Result<Option<Checkpoint>, StorageError>;

    /// Moves files out of the way: the segments first, from the oldest on.
    fn set_aside(&mut self, files: SetAside) -> Result<(), StorageError>;

    /// Turns [`SetAside::Everything`] into [`SetAside::Segments`], if a checkpoint or snapshot that
    /// was set aside can be read now, and no newer one exists.
    #[doc(hidden)]
    fn take_back(&mut self) -> Result<(), StorageError> {
        Ok(())
    }
}

/// The files of a learner.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Inventory {
    /// The segments, in ascending order.
    pub segments: Vec<Generation>,
    /// The length of each volume, by its number.
    pub volumes: BTreeMap<u64, u64>,
    /// The cuts with a snapshot, in ascending order.
    pub cuts: Vec<Cut>,
    /// Whether there is a checkpoint, sound or not.
    pub has_checkpoint: bool,
    /// The segments and volumes that were set aside.
    pub aside: BTreeSet<Generation>,
}

/// Which files to set aside.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetAside {
    /// The segments.
    Segments,
    /// Also the volumes, the snapshots, the checkpoint and the start.
    Everything,
}

/// A log that is ready for use.
#[derive(Debug)]
#[non_exhaustive]
pub struct Opened<S> {
    /// The log.
    pub log: LogFile<S>,
    /// What it contains.
    pub kept: Kept,
    /// Why the segments were set aside, if they were.
    pub damage: Option<JournalError>,
}

/// The newest sound state on disk, and the start in its own file.
struct Found {
    checkpoint: Option<Checkpoint>,
    start: Option<LogStart>,
    damaged: Vec<FileId>,
}

impl<S: Storage> LogFile<S> {
    /// Opens the log in `directory`, which `reader` reads, and whose `segments` it may open twice.
    /// Ask [`LogFile::may_lack_slots`] next.
    ///
    /// # Errors
    /// When the disk returns an error, or the files are those of another directory or a newer
    /// program.
    pub fn open_directory<D: LogDirectory>(
        storage: StorageId,
        (directory, reader): (&mut D, &impl LogReader),
        segments: impl Fn(&D) -> Result<S, StorageError>,
        now_ms: u64,
    ) -> Result<Opened<S>, StorageError> {
        if !planted(Bug::LeaveStateAside) {
            directory.take_back()?;
        }
        let files = directory.inventory()?;
        let Found { checkpoint, start, damaged } = Found::read(storage, directory, reader, &files)?;
        let has_lost_checkpoint = damaged.contains(&FileId::Checkpoint);
        let opened =
            Self::open(storage, segments(directory)?, checkpoint).and_then(|(log, kept)| {
                Ok((log.with_files(start, &files, has_lost_checkpoint)?, kept))
            });
        let mut opened = match opened {
            Ok((mut log, kept)) => {
                for file in damaged {
                    log.on_damage(file);
                }
                log.keep_unnamed(directory, &files)?;
                Opened { log, kept, damage: None }
            }
            Err(damage) if damage.is_damage() && may_repair(reader, &files.segments, storage)? => {
                Self::begin_again(storage, (directory, reader), segments, damage, now_ms)?
            }
            Err(error) => return Err(StorageError::new(error)),
        };
        // Each batch of a volume has its number. So a file from elsewhere fails at its first read.
        let first = (storage.0.as_u64_pair().1 % VOLUME_NUMBERS) * VOLUME_NUMBERS + 1;
        opened.log.next_volume = opened.log.next_volume.max(first);
        opened.log.note_missing(&directory.inventory()?);
        Ok(opened)
    }

    /// Whether a stuck log should drop its saved state, and take back this snapshot that it has set
    /// aside. It may have taken an older one from a learner that was behind.
    #[doc(hidden)]
    #[must_use]
    pub fn is_outdated_by(&self, aside: &Checkpoint) -> bool {
        let is_newer = aside.log.slot() > self.slot;
        is_newer && aside.storage == self.storage && !planted(Bug::KeepOlderState)
    }

    /// Takes over the other files, and checks that the segments have all slots after the start.
    fn with_files(
        mut self,
        start: Option<LogStart>,
        files: &Inventory,
        has_lost_checkpoint: bool,
    ) -> Result<Self, JournalError> {
        self.repairs.needs_start = start.as_ref().is_some_and(|it| self.start().is_before(it));
        self = self.with_start(start);
        let Some((oldest, info)) = self.journal.segments().first() else {
            let is_new = files.aside.is_empty()
                && files.volumes.is_empty()
                && self.deleted().slot == Slot::ZERO;
            return if is_new {
                Ok(self)
            } else {
                Err(JournalError::Missing { segment: Generation::FIRST })
            };
        };
        let (segment, first) = (*oldest, first_entry(info).map_or(Slot::ZERO, |(slot, _)| slot));
        // Only a checkpoint records what a limit has deleted. Volumes show that none has.
        let may_begin_later =
            has_lost_checkpoint && files.volumes.is_empty() && self.start().volumes.is_empty()
                || planted(Bug::TidyWithoutStart);
        let known = self.deleted().slot;
        self = self.with_snapshots(&files.cuts);
        let cut = if may_begin_later { self.deleted().slot } else { known };
        let reason = if first > cut.next() {
            format!("no file says where the slots before {first} are")
        } else if cut > self.slot || self.last_found.max(cut) < self.slot {
            format!("the slots after {} are missing", self.last_found)
        } else {
            return Ok(self);
        };
        Err(JournalError::Damaged { segment, offset: 0, reason })
    }

    /// Sets the segments aside, and begins a new log with what is sound.
    fn begin_again<D: LogDirectory>(
        storage: StorageId,
        (directory, reader): (&mut D, &impl LogReader),
        segments: impl Fn(&D) -> Result<S, StorageError>,
        damage: JournalError,
        now_ms: u64,
    ) -> Result<Opened<S>, StorageError> {
        let Found { checkpoint, start, damaged } =
            Found::read(storage, directory, reader, &directory.inventory()?)?;
        let newest = checkpoint.as_ref().map(|checkpoint| checkpoint.generation);
        // An older format has no holes. Such a learner begins empty, like one without a state.
        let files = directory.inventory()?;
        let state = checkpoint.filter(|it| {
            (it.log.format() >= FormatVersion::REPAIRS || files.has_salt(reader))
                && start.as_ref().is_none_or(|start| start.cut.slot <= it.log.slot())
        });
        directory.set_aside(if state.is_some() {
            SetAside::Segments
        } else {
            SetAside::Everything
        })?;
        let files = directory.inventory()?;
        let (mut log, mut kept) =
            Self::open(storage, segments(directory)?, None).map_err(StorageError::new)?;
        let segments = files.aside.iter().copied().filter(|it| Volume::number_of(*it).is_none());
        log.journal
            .begin_with(segments.chain(newest).max().map_or(Generation::FIRST, Generation::next));
        let Some(Checkpoint { epoch, log: state, start: its_start, .. }) = state else {
            log.note_aside(files.aside);
            return Ok(Opened { log, kept, damage: Some(damage) });
        };
        (log.slot, log.index, log.format) = (state.slot(), state.index(), state.format());
        (log.gaps, log.replayed) =
            (state.gaps().clone(), super::CheckpointSchedule::after(state.slot()));
        log = log.with_start(Some(its_start)).with_start(start);
        log.keep_unnamed(directory, &files)?;
        let old = log.start().clone();
        let hole = Volume::hole((old.cut.slot, old.cut.index), log.index, now_ms, &log.gaps);
        let hole = hole.map(|hole| log.packer().numbered(hole));
        log.expect_restore(old.volumes.iter().copied().chain(hole).collect());
        log = log.keep_epoch(epoch.clone()).map_err(StorageError::new)?;
        if let Err(error) = log.begin_after(directory, &state.snapshot(), now_ms) {
            // On a full disk, each attempt would otherwise set one more segment aside.
            return log.journal.discard().and(Err(error));
        }
        if damaged.contains(&FileId::Start) {
            log.on_damage(FileId::Start);
        }
        kept.state = Some((epoch, state));
        Ok(Opened { log, kept, damage: Some(damage) })
    }

    /// Sets aside the volumes that the start does not name. A lost start may have named them.
    fn keep_unnamed(
        &mut self,
        directory: &mut impl Files,
        files: &Inventory,
    ) -> Result<(), StorageError> {
        self.note_aside(files.aside.iter().copied());
        let named: BTreeSet<u64> =
            self.start().volumes.iter().map(|volume| volume.number).collect();
        for &number in files.volumes.keys().filter(|number| !named.contains(number)) {
            directory.keep_aside(Volume::generation_of(number))?;
            self.note_aside([Volume::generation_of(number)]);
        }
        Ok(())
    }

    /// Notes the volumes and the snapshot that are missing or too short.
    fn note_missing(&mut self, files: &Inventory) {
        let LogStart { cut, volumes } = self.start().clone();
        for volume in volumes.iter().filter(|it| files.volumes.get(&it.number) != Some(&it.bytes)) {
            self.on_damage(FileId::Log(volume.generation()));
        }
        if !files.cuts.contains(&cut) {
            self.on_damage(FileId::Snapshot(cut));
        }
    }
}

impl Inventory {
    /// Whether a segment has a salt. Then format version 8 has begun, whatever a checkpoint says.
    fn has_salt(&self, reader: &impl LogReader) -> bool {
        let aside = self.aside.range(..Volume::generation_of(0)).copied().map(FileId::Aside);
        let segments = aside.chain(self.segments.iter().copied().map(FileId::Log));
        let mut found = segments.rev().filter_map(|file| file.salvage(reader, None).ok());
        found.any(|it| it.salt.is_some() && !it.records.is_empty())
    }
}

impl Found {
    fn read(
        storage: StorageId,
        directory: &impl LogDirectory,
        reader: &impl LogReader,
        files: &Inventory,
    ) -> Result<Self, StorageError> {
        let (mut checkpoint, mut damaged) = (None, Vec::new());
        // A crash can leave the first snapshot without its checkpoint. Nothing is deleted then.
        let is_whole = files.segments.first() == Some(&Generation::FIRST);
        let is_expected = files.has_checkpoint || !files.cuts.is_empty() && !is_whole;
        let snapshots = files.cuts.iter().rev().copied().map(FileId::Snapshot);
        for file in [FileId::Checkpoint].into_iter().chain(snapshots).filter(|_| is_expected) {
            // Without segments, a directory that has lost its id cannot know its own files.
            let is_own = |it: &Checkpoint| {
                it.storage == storage
                    || files.segments.is_empty()
                    || it.log.format() < FormatVersion::VOLUMES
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
