//! Damage to the durable files of a simulated disk, and values that look like parts of them.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use paxosd_core::paxos::journal::{Generation, Position, Storage as _};
use paxosd_core::paxos::log_file::{LogFile, LogReader as _, StoredEntry, ValueFile};
use paxosd_core::paxos::scrub::{FileId, sound_records};
use paxosd_core::types::{Epoch, LogLimits, StorageId};
use rand::RngExt as _;

use super::{Disk, SECTOR, SimStorage};
use crate::rng::SimRng;

/// What happens to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Harm {
    FlippedBit,
    ZeroedSector,
    /// One batch has never reached the disk. Of a file without batches, nothing has.
    LostWrite,
    CutShort,
    Missing,
}

impl Harm {
    pub(crate) const ALL: [Self; 5] =
        [Self::FlippedBit, Self::ZeroedSector, Self::LostWrite, Self::CutShort, Self::Missing];
}

impl SimStorage {
    /// The segments, the volumes, the snapshots, the checkpoint and the start.
    pub(crate) fn files_by_kind(&self) -> [Vec<FileId>; 5] {
        let disk = self.0.borrow();
        [
            disk.segments.keys().copied().map(FileId::Log).collect(),
            disk.volumes.keys().copied().map(ValueFile::generation_of).map(FileId::Log).collect(),
            disk.snapshots.keys().copied().map(FileId::Snapshot).collect(),
            disk.checkpoint.iter().map(|_| FileId::Checkpoint).collect(),
            disk.start.iter().map(|_| FileId::Start).collect(),
        ]
    }

    /// Damages one file. Returns which and how, unless there is nothing to damage.
    pub(crate) fn harm_any(&self, rng: &mut SimRng) -> Option<(FileId, Harm)> {
        let pick =
            |files: &Vec<FileId>| files.get(rng.random_range(0..files.len().max(1))).copied();
        let files: Vec<FileId> = self.files_by_kind().iter().filter_map(pick).collect();
        let file = *files.get(rng.random_range(0..files.len().max(1)))?;
        let harm = *Harm::ALL.get(rng.random_range(0..Harm::ALL.len()))?;
        self.harm(file, harm, |length| rng.random_range(0..length)).map(|()| (file, harm))
    }

    /// Damages `file` at the byte that `place` chooses among so many. The newest batch of a journal
    /// stays as it is, unless its end is noted: damage there would look like a torn write.
    pub(crate) fn harm(
        &self,
        file: FileId,
        harm: Harm,
        place: impl FnOnce(usize) -> usize,
    ) -> Option<()> {
        let mut bytes = self.0.borrow().file(file)?.to_vec();
        let (newest, offset) = self.0.borrow().newest?;
        let noted = self
            .noted_end()
            .filter(|it| it.generation == newest)
            .and_then(|it| it.offset.try_into().ok());
        let until = if file == FileId::Log(newest) {
            offset.max(noted.unwrap_or(0)).min(bytes.len())
        } else {
            bytes.len()
        };
        let at = (until > 0).then(|| place(until))?;
        match harm {
            Harm::FlippedBit => *bytes.get_mut(at)? ^= 1 << (at % 7),
            Harm::ZeroedSector => {
                bytes.get_mut(..until)?.chunks_mut(SECTOR).nth(at / SECTOR)?.fill(0);
            }
            Harm::LostWrite => {
                bytes.get_mut(self.batch_around(file, at).unwrap_or(0..until))?.fill(0);
            }
            Harm::CutShort => bytes.truncate(at),
            Harm::Missing => {}
        }
        self.0.borrow_mut().replace(file, (harm != Harm::Missing).then_some(bytes));
        let volumes: Vec<_> =
            self.0.borrow().volumes.keys().copied().map(ValueFile::generation_of).collect();
        let sound =
            sound_records(self, &volumes).ok()?.into_iter().filter_map(StoredEntry::from_record);
        self.0.borrow_mut().sound_values = sound.map(|entry| entry.first_index).collect();
        Some(())
    }

    fn batch_around(&self, file: FileId, at: usize) -> Option<std::ops::Range<usize>> {
        let FileId::Log(generation) = file else { return None };
        let mut position = Position { generation, offset: 0 };
        loop {
            let next = self.batch_at(position).ok()??.next;
            let batch =
                usize::try_from(position.offset).ok()?..usize::try_from(next.offset).ok()?;
            if batch.contains(&at) {
                return Some(batch);
            }
            position = next;
        }
    }
}

impl Disk {
    fn replace(&mut self, file: FileId, bytes: Option<Vec<u8>>) {
        self.has_rotted = true;
        match file {
            FileId::Log(generation) | FileId::Aside(generation) => {
                if let Some(number) = ValueFile::number_of(generation) {
                    self.volumes.remove(&number);
                    self.volumes.extend(bytes.map(|bytes| (number, bytes.into())));
                } else {
                    self.lost = self.lost.max(bytes.is_none().then_some(generation));
                    self.segments.remove(&generation);
                    self.segments.extend(bytes.map(|bytes| (generation, bytes)));
                }
            }
            FileId::Snapshot(cut) => {
                self.snapshots.remove(&cut);
                self.snapshots.extend(bytes.map(|bytes| (cut, bytes.into())));
            }
            FileId::Checkpoint => self.checkpoint = bytes.map(Bytes::from),
            FileId::Start => self.start = bytes.map(Bytes::from),
        }
    }
}

/// The short segment `number` of a real journal.
pub(crate) fn journal_piece(number: u64) -> Vec<u8> {
    let id = StorageId(uuid::Uuid::nil());
    let files = SimStorage(Rc::new(RefCell::new(Disk::new(id, 256))));
    let limits = LogLimits { idempotency_window: 1, session_window: 1, sessions_max: 1 };
    let epoch = Epoch {
        cluster: "a".to_owned(),
        acceptors: [].into(),
        learners: [].into(),
        limits,
        succession: None,
        machines: None,
    };
    let (mut log, _) = LogFile::open(id, files.clone(), None).expect("the disk is empty");
    loop {
        log = log.keep_epoch(epoch.clone()).expect("the disk works");
        if let Some(bytes) = files.0.borrow_mut().bytes_of(Generation::new(number)) {
            return std::mem::take(bytes);
        }
    }
}
