//! Opens the directories of permanently stopped nodes read-only, for a recovery or a restore.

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
use paxosd_core::paxos::log_file::{Cut, LogFile, Mark, ValueFile};
use paxosd_core::paxos::scrub::sound_records;
use paxosd_core::paxos::state_machine::StateMachine;
use paxosd_core::types::{AcceptorId, Epoch, Index, Slot, StorageId};

use super::directory::{lock_shared, newest_checkpoint};
use super::identity::{kind_of_data_in, stored_identity};
use super::quarantine::damaged_folders;
use super::{DiskError, Identity, Reader, Snapshots, SurvivorsError, standby, value_files};

/// The directory of a stopped node. A shared lock keeps the node from starting while this value
/// exists.
#[derive(Debug)]
pub(super) struct StoppedDirectory {
    pub(super) path: PathBuf,
    /// The cluster, id and role of the node that owns the directory.
    pub(super) identity: Identity,
    /// The random id that the directory got when it was created.
    storage: StorageId,
    /// The segment files of the node's journal or log.
    segments: ReadOnlySegments,
}

impl StoppedDirectory {
    /// Locks and opens the directory at `path`. Returns `None` if it is not a node's directory.
    pub(super) fn open(path: &Path) -> Result<Option<Self>, SurvivorsError> {
        let Some((identity, storage)) = stored_identity(path)? else {
            let unidentified =
                |found| SurvivorsError::Unidentified { path: path.to_owned(), found };
            return kind_of_data_in(path)?.map_or(Ok(None), |found| Err(unidentified(found)));
        };
        let lock = lock_shared(path)?;
        let (reader, generations) = Reader::open_in(path)?;
        let segments = ReadOnlySegments { generations, reader, _lock: lock };
        Ok(Some(Self { path: path.to_owned(), identity, storage, segments }))
    }

    /// Returns whether this acceptor's journal is intact, and has no epoch and hence no vote.
    pub(super) fn replays_as_new_acceptor(self) -> bool {
        let opened = open_acceptor_journal(self.identity, self.storage, self.segments);
        opened.is_ok_and(|(durable, recovery)| {
            durable.acceptor().epoch().is_none() && recovery.torn.is_none()
        })
    }

    /// Loads this learner's epoch and state. Returns `None` if it has neither.
    pub(super) fn into_learner_state(
        self,
    ) -> Result<Option<(Epoch, StateMachine)>, SurvivorsError> {
        let opened = LogFile::open(self.storage, self.segments, newest_checkpoint(&self.path)?);
        let (_, kept) = opened.map_err(SurvivorsError::unreadable(&self.path))?;
        Ok(kept.state)
    }

    /// Returns whether this learner's log is intact, and has no epoch and hence no slot. The caller
    /// must have checked that there is no checkpoint.
    pub(super) fn replays_as_new_learner(self) -> bool {
        let opened = LogFile::open(self.storage, self.segments, None);
        opened.is_ok_and(|(_, kept)| kept.state.is_none() && kept.recovery.torn.is_none())
    }
}

/// A read-only view of the segments of a stopped node.
///
/// When a journal is opened, it erases a partly written last batch. So writes to this storage must
/// appear to succeed, but they are silently discarded. Never commit to a journal that was opened on
/// this storage.
#[derive(Debug)]
pub(super) struct ReadOnlySegments {
    /// The numbers of the existing segments.
    generations: BTreeSet<Generation>,
    /// Reads the segment files.
    reader: Reader,
    /// The shared lock on the directory, which keeps the node from starting.
    _lock: File,
}

impl Storage for ReadOnlySegments {
    fn segments(&self) -> Vec<Generation> {
        self.generations.iter().copied().collect()
    }

    /// No segment is ever created, so any valid size will do.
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

/// The state of a surviving learner, loaded from its directory.
#[derive(Debug)]
pub(super) struct SurvivingLearner {
    pub(super) path: PathBuf,
    /// The epoch that the learner has stored.
    pub(super) epoch: Epoch,
    /// The replicated state that results from applying the learner's log, through its last
    /// delivered slot.
    pub(super) state_machine: StateMachine,
    /// The position of the oldest snapshot that is readable, and that the learner's log continues
    /// from. `None` if the log still has all slots, so that no snapshot is needed.
    pub(super) first_usable_cut: Option<Cut>,
    /// Positions in the log at which a scan can start.
    pub(super) marks: Vec<Mark>,
    /// Reads the learner's log files.
    pub(super) reader: Reader,
    /// Reads the learner's snapshot files.
    pub(super) snapshots: Snapshots,
    /// The last batch of the learner's log, if that batch is incomplete or unreadable.
    pub(super) torn: Option<Torn>,
    /// The open log. It also holds the lock on the directory.
    log_file: LogFile<ReadOnlySegments>,
}

impl SurvivingLearner {
    /// Loads the learner's state. Returns `None` if the learner has never been in a cluster.
    pub(super) fn open(directory: StoppedDirectory) -> Result<Option<Self>, SurvivorsError> {
        let StoppedDirectory { path, storage, segments, .. } = directory;
        let snapshots = Snapshots::in_node_directory(&path);
        let reader = segments.reader.clone();
        let checkpoint = newest_checkpoint(&path)?;
        let (log_file, kept) = LogFile::open(storage, segments, checkpoint)
            .map_err(SurvivorsError::unreadable(&path))?;
        let Some((epoch, state_machine)) = kept.state else { return Ok(None) };
        let cuts = snapshots.all()?;
        let log_file = value_files::register_files(&path, log_file)?;
        let deleted = log_file.deleted().slot;
        let mut first_usable_cut = None;
        if deleted > Slot::ZERO {
            // If the first snapshot is damaged, use a later one. The backup then has fewer slots.
            let mut cuts =
                cuts.iter().filter(|cut| (deleted..=state_machine.slot()).contains(&cut.slot));
            let is_readable = |cut: &&Cut| snapshots.load(**cut).is_ok_and(|it| it.is_some());
            first_usable_cut = Some(*cuts.find(is_readable).ok_or_else(|| DiskError::Damaged {
                path: path.clone(),
                reason: "none of its snapshots can be read".to_owned(),
            })?);
        }
        Ok(Some(Self {
            path,
            epoch,
            state_machine,
            first_usable_cut,
            marks: kept.marks,
            reader,
            snapshots,
            torn: kept.recovery.torn,
            log_file,
        }))
    }

    /// Returns the ranges of the log that hold the values appended before the oldest usable
    /// snapshot. Each range is a position at which to start scanning, and the slot before which to
    /// stop.
    pub(super) fn old_value_ranges(&self) -> Vec<(Mark, Slot)> {
        let cut = self.log_file.deleted();
        let end = self.first_usable_cut_slot().next();
        let mut parts: Vec<_> =
            self.usable_value_files().iter().map(|value_file| (value_file.mark(), end)).collect();
        // If the snapshot at the start of the log is damaged, `first_usable_cut` is a later
        // snapshot. The list values between these two snapshots are still in the log's segments.
        let slot = cut.slot.next();
        if slot < end && !parts.is_empty() {
            let before = self.marks.iter().rev().find(|mark| mark.slot <= slot);
            parts.extend(before.map(|mark| (Mark { slot, ..*mark }, end)));
        }
        parts
    }

    /// Returns the index of the oldest value that can be recovered from this learner.
    pub(super) fn oldest_index(&self) -> Index {
        let after_cut = self.first_usable_cut.map_or(Index::FIRST, |cut| cut.index.next());
        self.usable_value_files().first().map_or(after_cut, |value_file| value_file.first)
    }

    /// Returns the value files, which keep the values from deleted slots, that a backup can
    /// include. If some values were lost, only the files after the last loss qualify, because a
    /// backup cannot have gaps.
    fn usable_value_files(&self) -> &[ValueFile] {
        self.log_file.start().volumes.rsplit(ValueFile::is_hole).next().unwrap_or_default()
    }

    /// Returns the slot of the oldest usable snapshot, after which the usable slots start. Returns
    /// slot 0 if no snapshot is needed.
    pub(super) fn first_usable_cut_slot(&self) -> Slot {
        self.first_usable_cut.map_or(Slot::ZERO, |cut| cut.slot)
    }
}

/// The votes of a surviving acceptor, loaded from its directory.
#[derive(Debug)]
pub(super) struct SurvivingAcceptor {
    pub(super) id: AcceptorId,
    pub(super) path: PathBuf,
    /// The acceptor's storage id. `None` if it cannot vote, because its journal is damaged.
    pub(super) storage: Option<StorageId>,
    /// The acceptor state from each usable journal, built from that journal's intact records. There
    /// can be several journals: the current one, and damaged ones in quarantine.
    states: Vec<Acceptor>,
    /// The intact records of all journals from which `states` was built.
    pub(super) records: Vec<Record>,
    /// The last batch of the current journal, if that batch is incomplete or unreadable.
    pub(super) torn: Option<Torn>,
    /// The shared lock on the directory, which keeps the acceptor from starting.
    _lock: File,
}

impl SurvivingAcceptor {
    /// Loads the acceptor's votes from the intact records of its journal, and of any quarantined
    /// journals.
    pub(super) fn open(directory: StoppedDirectory) -> Result<Self, SurvivorsError> {
        let StoppedDirectory { path, identity, storage, segments } = directory;
        let id = AcceptorId(identity.node);
        let lock = lock_shared(&path)?;
        let (storage, torn) = match open_acceptor_journal(identity, storage, segments) {
            Ok((_, recovery)) => (Some(storage), recovery.torn),
            // Tolerate a damaged journal if the acceptor had noticed the damage itself, which its
            // `standby-N` folder proves. The damage then did not arise when the operator copied the
            // directory, so copying it again would not help.
            Err(error) if error.is_damage() && standby::standby_folder_epoch(&path)?.is_some() => {
                (None, None)
            }
            Err(error) => return Err(SurvivorsError::unreadable(&path)(error)),
        };
        let mut states = Vec::new();
        let mut records = Vec::new();
        for folder in damaged_folders(&path)?.iter().chain([&path]) {
            if let Some((state, salvaged_records)) = salvage_acceptor_state(folder)? {
                states.push(state);
                records.extend(salvaged_records);
            }
        }
        Ok(Self { id, path, storage, states, records, torn, _lock: lock })
    }

    /// Returns the acceptor's state as rebuilt from each of its usable journals.
    pub(super) fn states(&self) -> impl Iterator<Item = &Acceptor> {
        self.states.iter()
    }
}

/// Rebuilds an acceptor's state from the intact records of the journal in `folder`. Returns that
/// state and those records. Returns `None` if `folder` has no identity file, or the records are
/// unusable.
fn salvage_acceptor_state(folder: &Path) -> Result<Option<(Acceptor, Vec<Record>)>, DiskError> {
    let Some((identity, storage)) = stored_identity(folder)? else { return Ok(None) };
    let damaged = |reason| DiskError::Damaged { path: folder.to_owned(), reason };
    let (reader, segments) = Reader::open_in(folder)?;
    let records = sound_records(&reader, &Vec::from_iter(segments))
        .map_err(|error| damaged(error.to_string()))?;
    let state =
        Acceptor::salvaged(offline_acceptor_config(identity, storage), records.clone()).ok();
    // Votes are meaningless without the record of the epoch in which they were cast.
    Ok(state.filter(|state| state.epoch().is_some()).map(|state| (state, records)))
}

/// Opens the journal of an acceptor.
pub(super) fn open_acceptor_journal<S: Storage>(
    identity: Identity,
    storage: StorageId,
    segments: S,
) -> Result<(Durable<S>, Recovery), JournalError> {
    Durable::open(offline_acceptor_config(identity, storage), segments)
}

/// Returns the configuration for an acceptor that is opened only to read its journal.
fn offline_acceptor_config(identity: Identity, storage: StorageId) -> AcceptorConfig {
    // This acceptor never handles a request, so the limits are irrelevant.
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
