//! Reads the directories of nodes that have stopped for good, to recover a cluster from them.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use paxosd_core::paxos::acceptor::{Acceptor, AcceptorConfig};
use paxosd_core::paxos::codec::record::Record;
use paxosd_core::paxos::durable::Durable;
use paxosd_core::paxos::journal::{
    Extent, Generation, JournalError, Recovery, Storage, StorageError, Torn,
};
use paxosd_core::paxos::log_file::{Cut, LogFile, Mark, Volume};
use paxosd_core::paxos::scrub::sound_records;
use paxosd_core::paxos::state_machine::StateMachine;
use paxosd_core::types::{AcceptorId, Epoch, Index, Slot, StorageId};

use super::aside::damaged_folders;
use super::directory::{lock_to_read, newest_checkpoint};
use super::identity::{data_in, stored_identity};
use super::{DiskError, Identity, Reader, Snapshots, SurvivorsError, standby, volumes};

/// The directory of a node. No node can use it as long as this lives.
#[derive(Debug)]
pub(super) struct OldDirectory {
    pub(super) path: PathBuf,
    pub(super) identity: Identity,
    storage: StorageId,
    segments: OldSegments,
}

impl OldDirectory {
    /// Returns `None` if `path` does not belong to a node.
    pub(super) fn open(path: &Path) -> Result<Option<Self>, SurvivorsError> {
        let Some((identity, storage)) = stored_identity(path)? else {
            let unidentified =
                |found| SurvivorsError::Unidentified { path: path.to_owned(), found };
            return data_in(path)?.map_or(Ok(None), |found| Err(unidentified(found)));
        };
        let lock = lock_to_read(path)?;
        let (reader, live) = Reader::of(path)?;
        let segments = OldSegments { live, reader, _lock: lock };
        Ok(Some(Self { path: path.to_owned(), identity, storage, segments }))
    }
}

/// The segments of such a node. A journal can open them and clear a torn batch, but nothing of that
/// reaches the disk. So never commit to this journal.
#[derive(Debug)]
pub(super) struct OldSegments {
    live: BTreeSet<Generation>,
    reader: Reader,
    _lock: File,
}

impl Storage for OldSegments {
    fn segments(&self) -> Vec<Generation> {
        self.live.iter().copied().collect()
    }

    /// There will be no new segment, so this only has to be a possible size.
    fn segment_bytes(&self) -> u64 {
        1 << 20
    }

    fn extent(&self, generation: Generation) -> Result<Extent, StorageError> {
        Ok(self.reader.extent(generation)?)
    }

    fn read(
        &self,
        generation: Generation,
        offset: u64,
        length: usize,
    ) -> Result<Bytes, StorageError> {
        Ok(self.reader.bytes(generation, offset, length)?)
    }

    fn create(&mut self, _: Generation) -> Result<(), StorageError> {
        Ok(())
    }

    fn write(&mut self, _: Generation, _: u64, _: &[u8]) -> Result<(), StorageError> {
        Ok(())
    }

    fn sync(&mut self, _: Generation) -> Result<(), StorageError> {
        Ok(())
    }

    fn retire(&mut self, _: Generation) -> Result<(), StorageError> {
        Ok(())
    }
}

/// A learner that is left.
#[derive(Debug)]
pub(super) struct OldLearner {
    pub(super) path: PathBuf,
    pub(super) epoch: Epoch,
    pub(super) log: StateMachine,
    /// The snapshot after which its slots begin. `None` if it has all of them.
    pub(super) begin: Option<Cut>,
    pub(super) marks: Vec<Mark>,
    pub(super) reader: Reader,
    pub(super) snapshots: Snapshots,
    /// The end of its journal, if that cannot be read.
    pub(super) torn: Option<Torn>,
    /// Keeps the directory locked.
    store: LogFile<OldSegments>,
}

impl OldLearner {
    /// Returns `None` if the learner has never been in a cluster.
    pub(super) fn open(directory: OldDirectory) -> Result<Option<Self>, SurvivorsError> {
        let OldDirectory { path, storage, segments, .. } = directory;
        let (snapshots, reader) = (Snapshots::of(&path), segments.reader.clone());
        let checkpoint = newest_checkpoint(&path)?;
        let (store, kept) = LogFile::open(storage, segments, checkpoint)
            .map_err(SurvivorsError::unreadable(&path))?;
        let Some((epoch, log)) = kept.state else { return Ok(None) };
        let cuts = snapshots.all()?;
        let store = volumes::take_over(&path, store)?;
        let deleted = store.deleted().slot;
        let mut begin = None;
        if deleted > Slot::ZERO {
            // If the first snapshot is damaged, a later one is as good, with fewer values.
            let mut cuts = cuts.iter().filter(|cut| (deleted..=log.slot()).contains(&cut.slot));
            let is_readable = |cut: &&Cut| snapshots.load(**cut).is_ok_and(|it| it.is_some());
            begin = Some(*cuts.find(is_readable).ok_or_else(|| DiskError::Damaged {
                path: path.clone(),
                reason: "none of its snapshots can be read".to_owned(),
            })?);
        }
        Ok(Some(Self {
            path,
            epoch,
            log,
            begin,
            marks: kept.marks,
            reader,
            snapshots,
            torn: kept.recovery.torn,
            store,
        }))
    }

    /// Where the values before its first slot are: marks, each with the slot before which to stop.
    pub(super) fn old_values(&self) -> Vec<(Mark, Slot)> {
        let (cut, end) = (self.store.deleted(), self.begin_slot().next());
        let mut parts: Vec<_> = self.volumes().iter().map(|volume| (volume.mark(), end)).collect();
        // If the snapshot at the start is damaged, more values lie between it and the next one.
        let slot = cut.slot.next();
        if slot < end && !parts.is_empty() {
            let before = self.marks.iter().rev().find(|mark| mark.slot <= slot);
            parts.extend(before.map(|mark| (Mark { slot, ..*mark }, end)));
        }
        parts
    }

    /// The lowest index that it has not deleted.
    pub(super) fn oldest(&self) -> Index {
        let after_cut = self.begin.map_or(Index::FIRST, |cut| cut.index.next());
        self.volumes().first().map_or(after_cut, |volume| volume.first)
    }

    /// Its volumes after the last values that it has lost. A backup has no holes.
    fn volumes(&self) -> &[Volume] {
        self.store.start().volumes.rsplit(Volume::is_hole).next().unwrap_or_default()
    }

    /// The last slot that it does not have any more.
    pub(super) fn begin_slot(&self) -> Slot {
        self.begin.map_or(Slot::ZERO, |cut| cut.slot)
    }
}

/// An acceptor that is left.
#[derive(Debug)]
pub(super) struct OldAcceptor {
    pub(super) id: AcceptorId,
    pub(super) path: PathBuf,
    /// Absent if it cannot vote, because its journal is damaged.
    pub(super) storage: Option<StorageId>,
    /// Its state, and what is intact in its damaged journals.
    states: Vec<Acceptor>,
    /// The intact records of all its journals.
    pub(super) records: Vec<Record>,
    /// The end of its journal, if that cannot be read.
    pub(super) torn: Option<Torn>,
    _lock: File,
}

impl OldAcceptor {
    pub(super) fn open(directory: OldDirectory) -> Result<Self, SurvivorsError> {
        let OldDirectory { path, identity, storage, segments } = directory;
        let (id, lock) = (AcceptorId(identity.node), lock_to_read(&path)?);
        let (storage, torn) = match open_votes(identity, storage, segments) {
            Ok((_, recovery)) => (Some(storage), recovery.torn),
            // The node has met this damage too, so it is no fault of a copy.
            Err(error) if error.is_damage() && standby::find(&path)?.is_some() => (None, None),
            Err(error) => return Err(SurvivorsError::unreadable(&path)(error)),
        };
        let (mut states, mut records) = (Vec::new(), Vec::new());
        for folder in damaged_folders(&path)?.iter().chain([&path]) {
            if let Some((state, its)) = salvage(folder)? {
                states.push(state);
                records.extend(its);
            }
        }
        Ok(Self { id, path, storage, states, records, torn, _lock: lock })
    }

    pub(super) fn states(&self) -> impl Iterator<Item = &Acceptor> {
        self.states.iter()
    }
}

/// The intact records of the journal in `folder`, and the state that they give.
fn salvage(folder: &Path) -> Result<Option<(Acceptor, Vec<Record>)>, DiskError> {
    let Some((identity, storage)) = stored_identity(folder)? else { return Ok(None) };
    let damaged = |reason| DiskError::Damaged { path: folder.to_owned(), reason };
    let (reader, segments) = Reader::of(folder)?;
    let records =
        sound_records(&reader, &Vec::from_iter(segments)).map_err(|it| damaged(it.to_string()))?;
    let state = Acceptor::salvaged(config_of(identity, storage), records.clone()).ok();
    // Without the record of their epoch, the votes mean nothing.
    Ok(state.filter(|it| it.epoch().is_some()).map(|state| (state, records)))
}

/// Opens the journal of an acceptor.
pub(super) fn open_votes<S: Storage>(
    identity: Identity,
    storage: StorageId,
    segments: S,
) -> Result<(Durable<S>, Recovery), JournalError> {
    Durable::open(config_of(identity, storage), segments)
}

fn config_of(identity: Identity, storage: StorageId) -> AcceptorConfig {
    // It answers nobody, so the limits mean nothing.
    AcceptorConfig {
        me: AcceptorId(identity.node),
        cluster: identity.cluster,
        storage,
        page_bytes: 0,
        accept_window_slots: 0,
        trim_slots: 0,
        asks_to_vote: false,
    }
}
