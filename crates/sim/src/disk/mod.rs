//! The simulated disk of one node. A crash tears the write that it interrupts, and the disk fails
//! when it is told to. `damage` harms what is durable, and `unreadable` hides it for a while.

mod damage;
mod unreadable;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use paxosd_core::paxos::journal::{
    Extent, Frame, Generation, JournalError, Position, Storage, StorageError, find_batch,
};
use paxosd_core::paxos::log_file::{
    Checkpoint, Cut, Decoder, Files, Inventory, LogDirectory, LogReader, QuarantineScope, ValueFile,
};
use paxosd_core::paxos::scrub::{Check, FileId};
use paxosd_core::paxos::standby::Standby;
use paxosd_core::types::{Index, StorageId};
use rand::RngExt;

pub(crate) use self::damage::{Harm, journal_piece};
use crate::costs::Counts;
use crate::rng::SimRng;

/// What a crash tears: a disk keeps or loses a sector as a whole.
const SECTOR: usize = 512;
/// Retired segments that are kept to be used again.
const SPARES_MAX: usize = 2;

/// A change that is not settled: a crash before the moment of its completion may undo it.
#[derive(Debug, Clone)]
enum Change {
    Created(Generation),
    Written {
        generation: Generation,
        offset: usize,
        old: Vec<u8>,
        /// What was the newest batch before.
        newest: Option<(Generation, usize)>,
    },
    Retired {
        generation: Generation,
        bytes: Vec<u8>,
        may_reuse: bool,
    },
    /// The checkpoint was replaced: this is the old one.
    Checkpoint(Option<Bytes>),
    /// Snapshots were written or deleted: these were there before.
    Snapshots(BTreeMap<Cut, Bytes>),
    /// The same for volumes.
    Volumes(BTreeMap<u64, Bytes>),
    /// The start was replaced: this is the old one.
    Start(Option<Bytes>),
    /// Files were set aside or released: these were there before.
    Aside(BTreeMap<Generation, Bytes>),
}

/// A disk, as its process sees it, and what a crash would take back.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Disk {
    /// The identity of the directory.
    pub(crate) id: StorageId,
    /// The learner's checkpoint, swapped as a whole.
    pub(crate) checkpoint: Option<Bytes>,
    /// A checkpoint that is being written.
    draft: Vec<u8>,
    /// The learner's snapshots, in the order of their slots.
    pub(crate) snapshots: BTreeMap<Cut, Bytes>,
    /// The learner's volumes, by their numbers.
    volumes: BTreeMap<u64, Bytes>,
    /// Where the learner's log starts.
    pub(crate) start: Option<Bytes>,
    /// The segments and volumes that a learner has set aside.
    aside: BTreeMap<Generation, Bytes>,
    /// Whether an acceptor keeps a damaged journal.
    pub(crate) has_old_journal: bool,
    /// The second identity of an acceptor that could not read its journal, or was replaced.
    pub(crate) standby: Option<Standby>,
    /// The checkpoint, the start and the snapshots that a learner has set aside.
    state_aside: (Option<Bytes>, Option<Bytes>, BTreeMap<Cut, Bytes>),
    /// Reads of these bytes fail in all files.
    pub(crate) unreadable: Range<usize>,
    /// The size of the disk, if it has one. Only directed cases fill it.
    pub(crate) capacity: Option<usize>,
    /// The newest segment that was lost. The real program knows of it by the name of another file.
    lost: Option<Generation>,
    /// The end that an acceptor has noted, and the one that counts when the disk has settled.
    noted_end: (Option<Position>, Option<Position>),
    /// How long each volume was when it was written.
    volume_bytes: BTreeMap<u64, u64>,
    /// The files in which reads have failed.
    suspects: BTreeSet<FileId>,
    /// Whether all files are checked next.
    pub(crate) is_scrub_due: bool,
    /// The first indices of the entries in volumes that damage has left sound.
    pub(crate) sound_values: BTreeSet<Index>,
    /// Whether a file was ever damaged.
    pub(crate) has_rotted: bool,
    /// The learner began with an empty directory, and has not stored all that it missed.
    pub(crate) is_catching_up: bool,
    /// The next sync fails.
    pub is_failing: bool,
    /// No new file can be written, except in the place of a spare segment.
    pub is_full: bool,
    /// What was written and synced. A whole file counts as one sync.
    pub(crate) counts: Counts,
    segment_bytes: usize,
    segments: BTreeMap<Generation, Vec<u8>>,
    spares: Vec<Vec<u8>>,
    unsettled: Vec<Change>,
    unsynced: BTreeSet<Generation>,
    /// Where the newest batch begins: the fault model rots only what lies before it.
    newest: Option<(Generation, usize)>,
}

impl Disk {
    /// An empty disk, the directory on it called `id`.
    #[must_use]
    pub fn new(id: StorageId, segment_bytes: usize) -> Self {
        Self {
            id,
            checkpoint: None,
            draft: Vec::new(),
            snapshots: BTreeMap::new(),
            volumes: BTreeMap::new(),
            start: None,
            aside: BTreeMap::new(),
            has_old_journal: false,
            standby: None,
            state_aside: Default::default(),
            unreadable: 0..0,
            capacity: None,
            lost: None,
            noted_end: (None, None),
            volume_bytes: BTreeMap::new(),
            suspects: BTreeSet::new(),
            is_scrub_due: false,
            sound_values: BTreeSet::new(),
            has_rotted: false,
            is_catching_up: false,
            is_failing: false,
            is_full: false,
            counts: Counts::default(),
            segment_bytes,
            segments: BTreeMap::new(),
            spares: Vec::new(),
            unsettled: Vec::new(),
            unsynced: BTreeSet::new(),
            newest: None,
        }
    }

    /// Whether changes wait to be settled.
    pub(crate) fn is_busy(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// Whether those open a segment or give one up.
    pub(crate) fn turns_segments(&self) -> bool {
        self.unsettled.iter().any(|change| !matches!(change, Change::Written { .. }))
    }

    /// Whether those are more than one write: of a turn that no segment had room for.
    pub(crate) fn is_in_parts(&self) -> bool {
        let is_write = |change: &&Change| matches!(change, Change::Written { .. });
        self.unsettled.iter().filter(is_write).count() > 1
    }

    /// Whether something was written and not synced: no answer may leave then.
    pub(crate) fn is_dirty(&self) -> bool {
        !self.unsynced.is_empty()
    }

    /// The moment has come at which everything that was synced is durable.
    pub fn settle(&mut self) {
        self.noted_end.0 = self.noted_end.1;
        for change in std::mem::take(&mut self.unsettled) {
            // As on a real disk, what was retired is used again with all that it holds.
            if let Change::Retired { bytes, may_reuse: true, .. } = change
                && bytes.len() == self.segment_bytes
                && self.spares.len() < SPARES_MAX
            {
                self.spares.push(bytes);
            }
        }
    }

    /// The process or machine dies: of the unsettled changes, those before a random one happened,
    /// that one is torn, and those after it never happened.
    pub fn crash(&mut self, rng: &mut SimRng) {
        self.noted_end.1 = self.noted_end.0;
        let torn = rng.random_range(0..=self.unsettled.len());
        while self.unsettled.len() > torn {
            let is_torn = self.unsettled.len() == torn + 1;
            if let Some(change) = self.unsettled.pop() {
                self.undo(change, is_torn.then_some(&mut *rng));
            }
        }
        self.settle();
        self.unsynced.clear();
        self.is_failing = false;
    }

    /// The bytes of a segment, for one who means to harm them.
    pub fn bytes_of(&mut self, generation: Generation) -> Option<&mut Vec<u8>> {
        self.segments.get_mut(&generation)
    }

    /// Whether some files wait for a check.
    pub(crate) fn needs_check(&self) -> bool {
        self.is_scrub_due || !self.suspects.is_empty()
    }

    /// What the real program would measure.
    pub(crate) fn free_bytes(&self) -> u64 {
        let free =
            self.capacity.and_then(|all| all.saturating_sub(self.used_bytes()).try_into().ok());
        if self.is_full { 0 } else { free.unwrap_or(u64::MAX) }
    }

    /// The bytes of the segments and volumes. A file with two names counts once.
    pub(crate) fn used_bytes(&self) -> usize {
        let aside = self.aside.iter().map(|(file, bytes)| (*file, bytes.len()));
        let segments = self.segments.iter().map(|(file, bytes)| (*file, bytes.len()));
        let volumes =
            self.volumes.iter().map(|(it, bytes)| (ValueFile::generation_of(*it), bytes.len()));
        aside.chain(segments).chain(volumes).collect::<BTreeMap<_, _>>().values().sum()
    }

    const fn count_file(&mut self, bytes: &[u8]) {
        self.counts.syncs += 1;
        self.counts.bytes_written += bytes.len();
    }

    fn check_space(&self) -> Result<(), StorageError> {
        if self.free_bytes() == 0 { Err(StorageError::new(Full)) } else { Ok(()) }
    }

    fn file(&self, file: FileId) -> Option<Bytes> {
        match file {
            FileId::Log(generation) => match ValueFile::number_of(generation) {
                Some(number) => self.volumes.get(&number).cloned(),
                None => self.segments.get(&generation).cloned().map(Bytes::from),
            },
            FileId::Aside(generation) => self.aside.get(&generation).cloned(),
            FileId::Snapshot(cut) => self.snapshots.get(&cut).cloned(),
            FileId::Checkpoint => self.checkpoint.clone(),
            FileId::Start => self.start.clone(),
        }
    }

    fn retire(&mut self, generation: Generation, may_reuse: bool) -> Result<(), StorageError> {
        match self.segments.remove(&generation) {
            Some(bytes) => self.unsettled.push(Change::Retired { generation, bytes, may_reuse }),
            None if self.has_rotted => {}
            None => return Err(gone(generation)),
        }
        Ok(())
    }

    fn undo(&mut self, change: Change, tear: Option<&mut SimRng>) {
        match change {
            Change::Created(generation) => {
                if tear.is_none_or(|rng| rng.random_bool(0.5)) {
                    self.spares.extend(self.segments.remove(&generation));
                }
            }
            Change::Retired { generation, bytes, .. } => {
                if tear.is_none_or(|rng| rng.random_bool(0.5)) {
                    self.segments.insert(generation, bytes);
                }
            }
            Change::Checkpoint(old) => {
                if tear.is_none_or(|rng| rng.random_bool(0.5)) {
                    self.checkpoint = old;
                }
            }
            Change::Snapshots(old) => {
                if tear.is_none_or(|rng| rng.random_bool(0.5)) {
                    self.snapshots = old;
                }
            }
            Change::Volumes(old) => {
                if tear.is_none_or(|rng| rng.random_bool(0.5)) {
                    self.volumes = old;
                }
            }
            Change::Aside(old) => {
                if tear.is_none_or(|rng| rng.random_bool(0.5)) {
                    self.aside = old;
                }
            }
            Change::Start(old) => {
                if tear.is_none_or(|rng| rng.random_bool(0.5)) {
                    self.start = old;
                }
            }
            Change::Written { generation, offset, old, newest } => {
                self.newest = newest;
                let Some(segment) = self.segments.get_mut(&generation) else { return };
                let Some(written) = segment.get_mut(offset..offset + old.len()) else { return };
                match tear {
                    None => written.copy_from_slice(&old),
                    Some(lot) => tear_write(written, &old, lot),
                }
            }
        }
    }
}

/// Either a prefix arrived, or any of the sectors.
fn tear_write(written: &mut [u8], old: &[u8], rng: &mut SimRng) {
    if rng.random_bool(0.5) {
        let arrived = rng.random_range(0..=old.len());
        for (byte, before) in written.iter_mut().zip(old).skip(arrived) {
            *byte = *before;
        }
        return;
    }
    for (sector, before) in written.chunks_mut(SECTOR).zip(old.chunks(SECTOR)) {
        if rng.random_bool(0.5) {
            sector.copy_from_slice(before);
        }
    }
}

/// Reads a checkpoint or a snapshot.
fn read_checkpoint(bytes: &[u8]) -> Option<Checkpoint> {
    let mut decoder = Decoder::default();
    decoder.add(bytes).ok()?;
    decoder.finish()
}

/// The port through which a journal sees a disk.
#[derive(Debug, Clone)]
pub struct SimStorage(pub Rc<RefCell<Disk>>);

/// The error of a write that needs space.
#[derive(Debug, thiserror::Error)]
#[error("no space left on the simulated disk")]
pub(crate) struct Full;

impl SimStorage {
    /// Runs those of the `checks` that are due, and returns the damaged files.
    pub(crate) fn scrub(&self, checks: impl FnOnce() -> Vec<Check>) -> Vec<FileId> {
        if !self.0.borrow().needs_check() {
            return Vec::new();
        }
        let is_all = std::mem::take(&mut self.0.borrow_mut().is_scrub_due);
        let suspects = std::mem::take(&mut self.0.borrow_mut().suspects);
        let due = checks().into_iter().filter(|check| is_all || suspects.contains(&check.file()));
        due.filter(|check| !matches!(check.passes(self), Ok(true))).map(|it| it.file()).collect()
    }
}

impl LogDirectory for SimStorage {
    fn inventory(&self) -> Result<Inventory, StorageError> {
        let (disk, mut files) = (self.0.borrow(), Inventory::default());
        let length = |bytes: &Bytes| u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        files.segments.extend(disk.segments.keys());
        files.volumes.extend(disk.volumes.iter().map(|(number, bytes)| (*number, length(bytes))));
        files.cuts.extend(disk.snapshots.keys());
        files.aside.extend(disk.aside.keys());
        files.has_checkpoint = disk.checkpoint.is_some();
        Ok(files)
    }

    fn load(&self, file: FileId) -> Result<Option<Checkpoint>, StorageError> {
        Ok(self.read_file(file)?.as_deref().and_then(read_checkpoint))
    }

    fn set_aside(&mut self, files: QuarantineScope) -> Result<(), StorageError> {
        let disk = &mut *self.0.borrow_mut();
        disk.settle();
        let segments = std::mem::take(&mut disk.segments).into_iter();
        disk.aside.extend(segments.map(|(generation, bytes)| (generation, bytes.into())));
        (disk.lost, disk.newest, disk.spares) = (None, None, Vec::new());
        if files == QuarantineScope::Everything {
            let volumes = std::mem::take(&mut disk.volumes).into_iter();
            disk.aside
                .extend(volumes.map(|(number, bytes)| (ValueFile::generation_of(number), bytes)));
            let (checkpoint, start, snapshots) = &mut disk.state_aside;
            *checkpoint = disk.checkpoint.take().or(checkpoint.take());
            *start = disk.start.take().or(start.take());
            snapshots.append(&mut disk.snapshots);
        }
        Ok(())
    }

    fn restore_quarantined_state(&mut self) -> Result<(), StorageError> {
        if self.0.borrow().has_state_aside() {
            self.set_aside(QuarantineScope::Segments)?;
            self.0.borrow_mut().take_state_back();
        }
        Ok(())
    }
}

impl Files for SimStorage {
    fn begin_checkpoint(&mut self) -> Result<(), StorageError> {
        self.0.borrow_mut().draft.clear();
        self.0.borrow().check_space()
    }

    fn add_to_checkpoint(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.0.borrow_mut().draft.extend_from_slice(bytes);
        Ok(())
    }

    fn finish_checkpoint(&mut self, cut: Option<Cut>) -> Result<(), StorageError> {
        let disk = &mut *self.0.borrow_mut();
        let new = Bytes::from(std::mem::take(&mut disk.draft));
        disk.count_file(&new);
        if let Some(cut) = cut {
            disk.unsettled.push(Change::Snapshots(disk.snapshots.clone()));
            disk.snapshots.insert(cut, new.clone());
        }
        let old = disk.checkpoint.replace(new);
        disk.unsettled.push(Change::Checkpoint(old));
        Ok(())
    }

    fn keep_snapshots(&mut self, cuts: &[Cut]) -> Result<(), StorageError> {
        let disk = &mut *self.0.borrow_mut();
        if disk.snapshots.keys().any(|cut| !cuts.contains(cut)) {
            disk.unsettled.push(Change::Snapshots(disk.snapshots.clone()));
            disk.snapshots.retain(|cut, _| cuts.contains(cut));
        }
        Ok(())
    }

    fn write_volume(&mut self, number: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let disk = &mut *self.0.borrow_mut();
        disk.check_space()?;
        disk.unsettled.push(Change::Volumes(disk.volumes.clone()));
        disk.count_file(bytes);
        disk.volume_bytes.insert(number, u64::try_from(bytes.len()).unwrap_or(u64::MAX));
        disk.volumes.insert(number, Bytes::copy_from_slice(bytes));
        Ok(())
    }

    fn keep_volumes(&mut self, numbers: &[u64]) -> Result<(), StorageError> {
        let disk = &mut *self.0.borrow_mut();
        if disk.volumes.keys().any(|number| !numbers.contains(number)) {
            disk.unsettled.push(Change::Volumes(disk.volumes.clone()));
            disk.volumes.retain(|number, _| numbers.contains(number));
        }
        Ok(())
    }

    fn write_start(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        let disk = &mut *self.0.borrow_mut();
        disk.check_space()?;
        disk.count_file(bytes);
        let old = disk.start.replace(Bytes::copy_from_slice(bytes));
        disk.unsettled.push(Change::Start(old));
        Ok(())
    }

    fn keep_aside(&mut self, file: Generation) -> Result<(), StorageError> {
        let disk = &mut *self.0.borrow_mut();
        disk.unsettled.push(Change::Aside(disk.aside.clone()));
        disk.aside.extend(disk.file(FileId::Log(file)).map(|bytes| (file, bytes)));
        Ok(())
    }

    fn delete_quarantined(&mut self, file: Generation) -> Result<(), StorageError> {
        let disk = &mut *self.0.borrow_mut();
        disk.unsettled.push(Change::Aside(disk.aside.clone()));
        disk.aside.remove(&file);
        Ok(())
    }

    fn release_aside(&mut self) -> Result<(), StorageError> {
        let disk = &mut *self.0.borrow_mut();
        disk.state_aside = Default::default();
        disk.unsettled.push(Change::Aside(std::mem::take(&mut disk.aside)));
        Ok(())
    }
}

impl LogReader for SimStorage {
    fn batch_at(&self, position: Position) -> Result<Option<Frame>, JournalError> {
        find_batch(position, |offset, length| self.read(position.generation, offset, length))
    }

    fn read_file(&self, file: FileId) -> Result<Option<Bytes>, StorageError> {
        let disk = self.0.borrow();
        Ok(disk.file(file).map(|bytes| disk.readable_part(bytes)))
    }

    fn is_complete(&self, file: FileId) -> Result<bool, StorageError> {
        if let FileId::Log(segment) = file {
            return Ok(matches!(self.extent(segment)?, Extent::Whole(_)));
        }
        Ok(self.load(file)?.is_some())
    }

    fn volume_bytes(&self, number: u64) -> Option<u64> {
        self.0.borrow().volume_bytes.get(&number).copied()
    }

    fn suspect(&self, file: FileId) {
        self.0.borrow_mut().suspects.insert(file);
    }
}

/// Up to `length` of the `bytes`, from `offset` on.
pub(crate) fn part_of(bytes: &[u8], offset: u64, length: usize) -> Bytes {
    let from = usize::try_from(offset).map_or(bytes.len(), |from| from.min(bytes.len()));
    let until = from.saturating_add(length).min(bytes.len());
    Bytes::copy_from_slice(bytes.get(from..until).unwrap_or_default())
}

fn gone(generation: Generation) -> StorageError {
    StorageError::new(format!("no segment {generation}"))
}

impl Storage for SimStorage {
    fn segments(&self) -> Vec<Generation> {
        let disk = self.0.borrow();
        let lost = disk.lost.filter(|lost| Some(lost) > disk.segments.keys().next_back());
        disk.segments.keys().copied().chain(lost).collect()
    }

    fn segment_bytes(&self) -> u64 {
        u64::try_from(self.0.borrow().segment_bytes).unwrap_or(u64::MAX)
    }

    fn extent(&self, generation: Generation) -> Result<Extent, StorageError> {
        let disk = self.0.borrow();
        let bytes = disk.segments.get(&generation).map_or(0, Vec::len);
        let is_whole = bytes == disk.segment_bytes;
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        Ok(if is_whole { Extent::Whole(bytes) } else { Extent::Cut(bytes) })
    }

    fn read(
        &self,
        generation: Generation,
        offset: u64,
        length: usize,
    ) -> Result<Bytes, StorageError> {
        let disk = self.0.borrow();
        disk.check_readable(offset, length)?;
        let bytes = match ValueFile::number_of(generation) {
            Some(number) => disk.volumes.get(&number).map(Bytes::as_ref),
            None => disk.segments.get(&generation).map(Vec::as_slice),
        };
        Ok(part_of(bytes.ok_or_else(|| gone(generation))?, offset, length))
    }

    fn create(&mut self, generation: Generation) -> Result<(), StorageError> {
        let disk = &mut *self.0.borrow_mut();
        if disk.spares.is_empty() {
            disk.check_space()?;
        }
        let bytes = disk.spares.pop().unwrap_or_else(|| vec![0; disk.segment_bytes]);
        disk.segments.insert(generation, bytes);
        disk.unsettled.push(Change::Created(generation));
        Ok(())
    }

    fn write(
        &mut self,
        generation: Generation,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        let disk = &mut *self.0.borrow_mut();
        let offset = usize::try_from(offset).map_err(StorageError::new)?;
        let segment = disk.segments.get_mut(&generation).ok_or_else(|| gone(generation))?;
        let place = segment
            .get_mut(offset..offset + bytes.len())
            .ok_or_else(|| StorageError::new("a write beyond the segment's end"))?;
        let old = place.to_vec();
        place.copy_from_slice(bytes);
        let newest = disk.newest;
        // Zeros clear what a crash tore; they are no batch.
        if bytes.iter().any(|byte| *byte != 0) {
            disk.newest = Some((generation, offset));
        }
        disk.unsettled.push(Change::Written { generation, offset, old, newest });
        disk.unsynced.insert(generation);
        disk.counts.bytes_written += bytes.len();
        Ok(())
    }

    fn sync(&mut self, generation: Generation) -> Result<(), StorageError> {
        let disk = &mut *self.0.borrow_mut();
        if disk.is_failing {
            return Err(StorageError::new("the simulated disk failed to sync"));
        }
        disk.unsynced.remove(&generation);
        disk.counts.syncs += 1;
        Ok(())
    }

    fn retire(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.0.borrow_mut().retire(generation, true)
    }

    fn discard(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.0.borrow_mut().retire(generation, false)
    }

    fn reserve(&mut self, segments: usize) -> bool {
        let disk = self.0.borrow();
        disk.free_bytes() > 0 || disk.spares.len() >= segments
    }

    fn note_end(&mut self, end: Position) {
        self.0.borrow_mut().noted_end.1 = Some(end);
    }

    fn noted_end(&self) -> Option<Position> {
        self.0.borrow().noted_end.0
    }

    fn draw_salt(&mut self) -> Option<u64> {
        let disk = self.0.borrow();
        Some(disk.id.0.as_u64_pair().1 ^ u64::try_from(disk.aside.len()).ok()?)
    }
}
