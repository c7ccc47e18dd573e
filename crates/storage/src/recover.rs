//! Builds a backup from the surviving nodes of a cluster that has lost a majority of its acceptors.
//!
//! The learners supply the slots that were delivered. The surviving acceptors may have votes for
//! later slots. Those slots may have been chosen, so the backup includes them too.

use std::collections::VecDeque;
use std::error::Error;
use std::fs;
use std::io::{self, Read};
use std::iter;
use std::path::{Path, PathBuf};
use std::vec;

use bytes::{Buf, Bytes};
use paxosd_core::backup::votes::{OldVotes, Recovered};
use paxosd_core::backup::{Facts, Indices};
use paxosd_core::kv::Store;
use paxosd_core::paxos::acceptor::Acceptor;
use paxosd_core::paxos::journal::{JournalError, Torn};
use paxosd_core::paxos::log_file::{Entry, StoredEntry};
use paxosd_core::paxos::state_machine::{StateMachine, UnreadableSlot};
use paxosd_core::types::{AcceptorId, Epoch, Index, Role, Slot};

use super::quarantine::DAMAGED_FOLDER;
use super::stopped_nodes::{StoppedDirectory, SurvivingAcceptor, SurvivingLearner};
use super::{Backup, BackupError, Contents, DiskError, PartsLeft, end_part, slots_part};

/// The maximum number of slots in one part of the backup, for slots that were recovered from the
/// acceptors' votes.
const SLOTS_PER_PART: usize = 16;

/// The reason why a recovery failed. The directories are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum SurvivorsError {
    /// A given directory neither belongs to a node nor contains a node's directory.
    #[error("{path} is not the directory of an acceptor or learner, and contains none")]
    NoNode {
        /// The directory.
        path: PathBuf,
    },
    /// A directory contains data, but no identity file that names its owner.
    #[error("{path} contains {found} but no identity.json")]
    Unidentified {
        /// The directory.
        path: PathBuf,
        /// The kind of data that was found: `segments` or `a checkpoint`.
        found: &'static str,
    },
    /// A directory cannot be used.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The journal in a directory cannot be read.
    #[error("cannot read the data in {path}")]
    Unreadable {
        /// The directory.
        path: PathBuf,
        /// The journal's error.
        source: JournalError,
    },
    /// Two directories belong to different clusters.
    #[error("{one} and {other} belong to different clusters")]
    Strangers {
        /// The first directory.
        one: PathBuf,
        /// The second directory.
        other: PathBuf,
    },
    /// A majority of the acceptors has survived, so the old cluster can continue without recovery.
    #[error("{here} of {all} acceptors are here: that is a majority, so no recovery is needed")]
    Majority {
        /// The number of surviving acceptors.
        here: usize,
        /// The number of acceptors in the cluster.
        all: usize,
    },
    /// The operator asked that new values begin at an index that a surviving learner has already
    /// used.
    #[error("a learner has a value at index {newest}, so the next one cannot have index {to}")]
    Behind {
        /// The highest index of a learner.
        newest: Index,
        /// The index at which the operator asked new values to begin.
        to: Index,
    },
    /// The directories contain no slot that can be recovered.
    #[error("these directories contain no values or keys")]
    Nothing,
    /// A newer version of paxosd wrote a slot that this version cannot read.
    #[error(transparent)]
    Newer(#[from] UnreadableSlot),
}

impl SurvivorsError {
    /// Returns a function for `map_err` that adds the directory `path` to a journal error.
    pub(super) fn unreadable(path: &Path) -> impl FnOnce(JournalError) -> Self {
        move |source| Self::Unreadable { path: path.to_owned(), source }
    }
}

/// The data of a cluster's surviving learners and acceptors.
///
/// [`Survivors::find`] reads the directories, and the public fields summarize the result for the
/// operator. [`Survivors::into_backup`] then streams the data. The directories stay locked while
/// they are read.
#[derive(Debug)]
pub struct Survivors {
    /// The directory name and the highest index of each surviving learner.
    pub learners: Vec<(String, Index)>,
    /// The number of surviving acceptors, and the number of acceptors in the cluster.
    pub acceptors: (usize, usize),
    /// The acceptors whose directory is missing or cannot vote.
    pub missing: Vec<AcceptorId>,
    /// The nodes whose last written batch is unreadable. That batch is left out, like a write that
    /// a crash has interrupted.
    pub torn: Vec<(String, Torn)>,
    /// The recovered key-value store, with its leases.
    pub keys: Store,
    /// The highest list index that a surviving learner has delivered. Later values are recovered
    /// from the votes of acceptors.
    pub delivered: Index,
    /// The index of the first value that only acceptors have, if there is such a value.
    pub first_undelivered: Option<Index>,
    /// What a restore must know about the recovered state.
    pub facts: Facts,
    /// How many slots could not be included in the backup, because earlier slots are lost.
    pub left_out: u64,
    /// How many recovered slots have votes from fewer acceptors than a quorum.
    pub without_quorum: u64,
    /// The directory names of the nodes with damaged files.
    pub damaged: Vec<String>,
    /// The header of the backup.
    contents: Contents,
    /// The learners whose logs are read, in slot order, each with the last slot taken from it.
    learners_to_read: Vec<(SurvivingLearner, Slot)>,
    /// The entries that no learner has, which were recovered from the acceptors' votes. If list
    /// indices are skipped before them, the first entry does that.
    undelivered: Vec<Entry>,
    /// Held only to keep the acceptors' directories locked.
    _acceptors: Vec<SurvivingAcceptor>,
}

impl Survivors {
    /// Reads the surviving nodes in `places`, without modifying them. Each place is a node's
    /// directory, or a directory that contains such directories. `indices` says which indices the
    /// values get that no learner has.
    ///
    /// # Errors
    /// When a directory cannot be read, the directories belong to different clusters, a majority of
    /// the acceptors has survived, or `indices` names an index that a learner has used.
    pub fn find(places: &[PathBuf], indices: Indices, now_ms: u64) -> Result<Self, SurvivorsError> {
        let mut learners = Vec::new();
        let mut acceptors = Vec::new();
        for directory in open_directories(places)? {
            match directory.identity.role {
                Role::Learner => learners.extend(SurvivingLearner::open(directory)?),
                Role::Acceptor => acceptors.push(SurvivingAcceptor::open(directory)?),
                Role::Proposer | Role::Client => {}
            }
        }
        let epoch = newest_epoch_of_same_cluster(&learners, &acceptors)?;
        // Count by id, so that several copies of one acceptor's directory count once.
        let mut missing = epoch.acceptors.clone();
        missing.retain(|id, storage| {
            !acceptors
                .iter()
                .any(|acceptor| (acceptor.id, acceptor.storage) == (*id, Some(*storage)))
        });
        let all = epoch.acceptors.len();
        let here = all - missing.len();
        // Recovery is normally refused if a majority of the acceptors has survived. The exception
        // is a stuck cluster: after damage, every learner may need slots that the acceptors have
        // already trimmed.
        let trimmed =
            acceptors.iter().flat_map(SurvivingAcceptor::states).map(Acceptor::trimmed_slot).min();
        let is_stranded = learners
            .iter()
            .map(|learner| learner.state_machine.slot())
            .max()
            .is_some_and(|slot| Some(slot) < trimmed);
        let paths = learners.iter().map(|it| &it.path).chain(acceptors.iter().map(|it| &it.path));
        let has_unreadable_journal = |path| {
            acceptors.iter().any(|acceptor| acceptor.storage.is_none() && &acceptor.path == path)
        };
        let damaged = paths
            .filter(|&path| path.join(DAMAGED_FOLDER).exists() || has_unreadable_journal(path))
            .map(|path| directory_name(path))
            .collect();
        if here > all / 2 && !is_stranded {
            return Err(SurvivorsError::Majority { here, all });
        }
        let names = learners
            .iter()
            .map(|learner| (directory_name(&learner.path), learner.state_machine.index()))
            .collect();
        let ends = learners.iter().map(|learner| (&learner.path, learner.torn));
        let ends = ends.chain(acceptors.iter().map(|acceptor| (&acceptor.path, acceptor.torn)));
        let torn = ends.filter_map(|(path, torn)| Some((directory_name(path), torn?))).collect();
        let learners_to_read = choose_covering_logs(learners);
        let mut state_machine = learners_to_read.last().map_or_else(
            || StateMachine::new(epoch.limits),
            |(learner, _)| learner.state_machine.clone(),
        );
        let delivered = state_machine.index();
        if let Indices::SkipTo(to) = indices
            && to <= delivered
        {
            return Err(SurvivorsError::Behind { newest: delivered, to });
        }
        let mut votes = OldVotes::of(epoch.clone());
        for acceptor in &mut acceptors {
            votes.add(acceptor.id, std::mem::take(&mut acceptor.records));
        }
        let Recovered { entries: undelivered, first_index, last, without_quorum, left_out } =
            votes.continue_log(&mut state_machine, indices, now_ms)?;
        if last == Slot::ZERO {
            return Err(SurvivorsError::Nothing);
        }
        let mut facts = Facts::of(&state_machine);
        if matches!(indices, Indices::SkipTo(_)) {
            // The operator has named the higher indices, and no caller has seen them.
            facts.index = delivered;
        }
        Ok(Self {
            learners: names,
            acceptors: (here, all),
            missing: missing.into_keys().collect(),
            torn,
            damaged,
            keys: state_machine.store().clone(),
            delivered,
            first_undelivered: first_index,
            facts,
            left_out,
            without_quorum,
            contents: Contents::of(epoch, &state_machine),
            learners_to_read,
            undelivered,
            _acceptors: acceptors,
        })
    }

    /// The header of the backup: its epoch, and the last slot and index that were recovered.
    #[must_use]
    pub const fn contents(&self) -> &Contents {
        &self.contents
    }

    /// The index of the oldest recovered value.
    #[must_use]
    pub fn oldest(&self) -> Index {
        self.learners_to_read.first().map_or(Index::FIRST, |(learner, _)| learner.oldest_index())
    }

    /// Returns all recovered data as a backup, which reads the directories on demand.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub fn into_backup(self) -> Result<Backup<impl Read>, BackupError> {
        let unread_part_bytes = self.contents.to_bytes();
        let mut snapshot = None;
        if let Some((learner, _)) = self.learners_to_read.first()
            && let Some(cut) = learner.first_usable_cut
        {
            let opened =
                learner.snapshots.open(cut).map_err(|error| read_error(&learner.path, &error))?;
            snapshot = Some(opened);
        }
        let mut remaining_learners = VecDeque::new();
        let mut next = self
            .learners_to_read
            .first()
            .map_or(Slot::ZERO, |(learner, _)| learner.first_usable_cut_slot())
            .next();
        for (learner, last) in self.learners_to_read {
            let mark = learner.marks.iter().rev().find(|mark| mark.slot <= next).copied();
            let values =
                if remaining_learners.is_empty() { learner.old_value_ranges() } else { Vec::new() };
            let parts = PartsLeft::new(next, last, mark).after(snapshot.take());
            let parts = parts.with_values(values);
            remaining_learners.push_back((learner, parts));
            next = last.next();
        }
        let undelivered = self.undelivered.into_iter();
        Backup::open(BackupStream {
            unread_part_bytes: unread_part_bytes.into(),
            remaining_learners,
            undelivered,
            is_finished: false,
        })
    }
}

/// Opens each of `places` that is a node's directory. For each other place, opens the node
/// directories directly inside it.
fn open_directories(places: &[PathBuf]) -> Result<Vec<StoppedDirectory>, SurvivorsError> {
    let mut found = Vec::new();
    for place in places {
        if let Some(directory) = StoppedDirectory::open(place)? {
            found.push(directory);
            continue;
        }
        let before = found.len();
        let list_error = DiskError::io("list", place);
        let inside: Result<Vec<_>, io::Error> = fs::read_dir(place).and_then(Iterator::collect);
        let mut inside: Vec<PathBuf> = inside
            .map_err(list_error)?
            .iter()
            .map(fs::DirEntry::path)
            .filter(|it| it.is_dir())
            .collect();
        inside.sort();
        for path in inside {
            found.extend(StoppedDirectory::open(&path)?);
        }
        if found.len() == before {
            return Err(SurvivorsError::NoNode { path: place.clone() });
        }
    }
    Ok(found)
}

/// Returns the newest epoch that any survivor has stored. Fails if the survivors belong to
/// different clusters.
fn newest_epoch_of_same_cluster(
    learners: &[SurvivingLearner],
    acceptors: &[SurvivingAcceptor],
) -> Result<Epoch, SurvivorsError> {
    let learned = learners.iter().map(|learner| (&learner.path, &learner.epoch));
    let joined = acceptors.iter().flat_map(|acceptor| {
        acceptor.states().filter_map(|state| Some((&acceptor.path, state.formed()?)))
    });
    let known: Vec<(&PathBuf, &Epoch)> = learned.chain(joined).collect();
    let newest = known.iter().max_by_key(|(_, epoch)| epoch.number());
    let &(one, newest) = newest.ok_or(SurvivorsError::Nothing)?;
    let id = newest.id();
    match known.iter().find(|(_, epoch)| !epoch.id().shares_cluster(&id)) {
        Some((other, _)) => {
            Err(SurvivorsError::Strangers { one: one.clone(), other: (*other).clone() })
        }
        None => Ok(newest.clone()),
    }
}

/// Chooses the learners whose logs together cover the longest range, up to the highest delivered
/// slot. Returns them in slot order, each with the last slot to take from it.
fn choose_covering_logs(mut learners: Vec<SurvivingLearner>) -> Vec<(SurvivingLearner, Slot)> {
    let last = learners.iter().map(|it| it.state_machine.slot()).max();
    // Rank the learners by their oldest value first, and only then by their first slot. A learner
    // can keep the values after it has deleted their slots. So a learner whose log begins later may
    // still have older values.
    let oldest_data =
        |learner: &SurvivingLearner| (learner.oldest_index(), learner.first_usable_cut_slot());
    let mut through = last.unwrap_or(Slot::ZERO);
    let mut order = Vec::new();
    // Work backwards from the highest slot. Each round picks, among the logs that reach slot
    // `through`, the one with the oldest data.
    loop {
        let extends_range = |learner: &SurvivingLearner| {
            let is_older = |(next, last): &(SurvivingLearner, Slot)| {
                oldest_data(learner) < oldest_data(next) && learner.first_usable_cut_slot() <= *last
            };
            learner.state_machine.slot() >= through && order.last().is_none_or(is_older)
        };
        let found = learners.iter().enumerate().filter(|(_, learner)| extends_range(learner));
        let Some((position, _)) = found.min_by_key(|(_, learner)| oldest_data(learner)) else {
            break;
        };
        let learner = learners.swap_remove(position);
        let begin = learner.first_usable_cut_slot();
        order.push((learner, through.max(begin)));
        through = begin;
    }
    order.reverse();
    order
}

/// Converts an error from reading the directory `path` into an I/O error whose text includes the
/// path and all causes.
fn read_error(path: &Path, error: &(dyn Error + 'static)) -> io::Error {
    let causes = iter::successors(Some(error), |&error| error.source());
    let causes: Vec<String> = causes.map(ToString::to_string).collect();
    io::Error::other(format!("{}: {}", path.display(), causes.join(": ")))
}

fn directory_name(path: &Path) -> String {
    path.file_name().unwrap_or(path.as_os_str()).to_string_lossy().into_owned()
}

/// A reader that produces the bytes of the backup, building each part on demand.
struct BackupStream {
    /// The unread bytes of the current part.
    unread_part_bytes: Bytes,
    /// The learners' logs that remain to be read, each with its read position.
    remaining_learners: VecDeque<(SurvivingLearner, PartsLeft)>,
    /// The remaining entries that were recovered from the acceptors' votes. They follow the logs.
    undelivered: vec::IntoIter<Entry>,
    /// Whether the last part, which marks the end of the backup, has been built.
    is_finished: bool,
}

impl BackupStream {
    /// Builds the next part of the backup. The learners' logs come first, then the entries from the
    /// acceptors' votes, and last the part that marks the end.
    fn next_part(&mut self) -> io::Result<Vec<u8>> {
        while let Some((learner, parts)) = self.remaining_learners.front_mut() {
            if let Some(part) =
                parts.read(&learner.reader).map_err(|error| read_error(&learner.path, &error))?
            {
                return Ok(part);
            }
            self.remaining_learners.pop_front();
        }
        let entries = self.undelivered.by_ref().take(SLOTS_PER_PART);
        let entries: Vec<StoredEntry> = entries.map(|entry| StoredEntry::from(&entry)).collect();
        self.is_finished = entries.is_empty();
        Ok(if self.is_finished { end_part() } else { slots_part(entries) })
    }
}

impl Read for BackupStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread_part_bytes.is_empty() && !self.is_finished {
            self.unread_part_bytes = self.next_part()?.into();
        }
        Buf::reader(&mut self.unread_part_bytes).read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::collections::BTreeMap;
    use std::time::SystemTime;

    use paxosd_core::backup::Plan;
    use paxosd_core::paxos::acceptor::Request;
    use paxosd_core::paxos::log_file::{Cut, Files as _, LogFile, snapshot_parts};
    use paxosd_core::paxos::message::ToAcceptor;
    use paxosd_core::types::{Ballot, Batch, StorageId};
    use tempfile::TempDir;

    use super::super::fixture::{LIMITS, ballot, deliver, node};
    use super::super::stopped_nodes::open_acceptor_journal;
    use super::super::{Directory, Identity, find_learners, read_learner, restore_directory};
    use super::*;

    const SETTINGS: (u64, u64) = (1 << 20, 7);

    /// The directories of a cluster with acceptors 4 to 6 and learners 7 and 8.
    struct OldCluster {
        dir: TempDir,
        epoch: Epoch,
        /// The slots that were chosen.
        entries: Vec<Entry>,
    }

    impl OldCluster {
        fn with(slots: usize) -> Self {
            let dir = tempfile::tempdir().unwrap();
            let mut state_machine = StateMachine::new(LIMITS);
            let entries = (0..slots).map(|_| deliver(&mut state_machine)).collect();
            let mut acceptors = Vec::new();
            for id in 4..=6 {
                let directory = open(dir.path(), id, Role::Acceptor);
                acceptors.push((AcceptorId(node(id)), directory.storage_id()));
            }
            let epoch = Epoch {
                cluster: "old".to_owned(),
                acceptors: acceptors.into_iter().collect(),
                learners: [].into(),
                limits: LIMITS,
                succession: None,
                machines: None,
            };
            Self { dir, epoch, entries }
        }

        /// Returns the state after the first `slots` slots.
        fn state_machine(&self, slots: usize) -> StateMachine {
            let mut state_machine = StateMachine::new(LIMITS);
            for entry in &self.entries[..slots] {
                let (slot, batch) = (entry.delivered.slot, entry.delivered.batch.clone());
                state_machine.deliver(slot, entry.delivered.ballot, batch).unwrap();
            }
            state_machine
        }

        /// Gives a learner the slots after `deleted` through `last`.
        fn learner(&self, id: u64, deleted: usize, last: usize) {
            self.learner_with(id, 0, deleted, last);
        }

        /// Like `learner`, but also stores the values of the first `moved` slots in a value file.
        fn learner_with(&self, id: u64, moved: usize, deleted: usize, last: usize) {
            let mut directory = open(self.dir.path(), id, Role::Learner);
            let segments = directory.segments(SETTINGS.0).unwrap();
            let (store, _) = LogFile::open(directory.storage_id(), segments, None).unwrap();
            let mut store = store.keep_epoch(self.epoch.clone()).unwrap();
            if deleted > 0 {
                let mut packer = store.packer();
                for entry in &self.entries[..moved] {
                    packer.add(&mut directory, &StoredEntry::from(entry)).unwrap();
                }
                store.expect_restore(packer.finish(&mut directory).unwrap());
                store = store
                    .restore(&mut directory, &self.state_machine(deleted).snapshot(), 7)
                    .unwrap();
            }
            let (before, newest) = self.entries[deleted..last].split_at(last - deleted - 1);
            let (store, _) = store.append(before).unwrap();
            store.append(newest).unwrap();
        }

        /// Makes acceptor `id` cast `votes`, each given as slot, ballot and batch.
        fn votes(&self, id: u64, votes: &[(usize, Ballot, Batch)]) {
            let directory = open(self.dir.path(), id, Role::Acceptor);
            let segments = directory.segments(SETTINGS.0).unwrap();
            let identity = Identity::of(directory.path()).unwrap().unwrap();
            let storage = directory.storage_id();
            let (mut durable, _) = open_acceptor_journal(identity, storage, segments).unwrap();
            durable.set_limits(0, 100);
            let request =
                |message| ((), Request { from: node(1), epoch: Some(self.epoch.id()), message });
            let form = ToAcceptor::Form { epoch: self.epoch.clone() };
            let accepts = votes.iter().map(|(slot, ballot, batch)| ToAcceptor::Accept {
                ballot: *ballot,
                slot: Slot::new(u64::try_from(*slot).unwrap()),
                first_unchosen: Slot::new(1),
                learner: None,
                batch: batch.clone(),
            });
            let messages = [form].into_iter().chain(accepts).map(request);
            durable.turn(messages).unwrap();
        }

        fn chosen(&self, slot: usize) -> (usize, Ballot, Batch) {
            (slot, ballot(), self.entries[slot - 1].delivered.batch.clone())
        }

        fn find(&self) -> Result<Survivors, SurvivorsError> {
            self.find_after(None)
        }

        fn find_after(&self, skip_to: Option<u64>) -> Result<Survivors, SurvivorsError> {
            let place = self.dir.path().to_owned();
            Survivors::find(
                &[place],
                skip_to.map(Index::new).map_or(Indices::Keep, Indices::SkipTo),
                SETTINGS.1,
            )
        }

        /// Changes the last byte that a node has written to its journal.
        fn corrupt_last_batch(&self, name: &str) {
            let segments = fs::read_dir(self.dir.path().join(name).join("segments")).unwrap();
            let segments = segments.map(|it| it.unwrap().path());
            let last = segments.filter(|it| it.extension().is_some_and(|it| it == "seg")).max();
            let last = last.unwrap();
            let mut bytes = fs::read(&last).unwrap();
            // Leave out the end mark that follows the segment.
            let (written, _) = bytes.split_at_mut(usize::try_from(SETTINGS.0).unwrap());
            *written.iter_mut().rfind(|byte| **byte != 0).unwrap() ^= 1;
            fs::write(last, bytes).unwrap();
        }

        fn lose(&self, name: &str) {
            fs::remove_dir_all(self.dir.path().join(name)).unwrap();
        }
    }

    fn open(dir: &Path, id: u64, role: Role) -> Directory {
        let identity = Identity { cluster: "old".to_owned(), node: node(id), role };
        Directory::open(&dir.join(format!("{role}{id}")), &identity).unwrap()
    }

    /// All files in `dir`, with their contents and the times of their last change.
    fn files(dir: &Path) -> BTreeMap<PathBuf, (Vec<u8>, SystemTime)> {
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                found.extend(files(&path));
            } else {
                let changed = fs::metadata(&path).unwrap().modified().unwrap();
                found.insert(path.clone(), (fs::read(&path).unwrap(), changed));
            }
        }
        found
    }

    /// Restores the survivors' backup, and returns what the new cluster's first learner loads.
    fn restore_and_load(survivors: Survivors) -> (Epoch, StateMachine) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("learner1");
        let identity = Identity { cluster: "new".to_owned(), node: node(7), role: Role::Learner };
        restore_directory(
            &path,
            &identity,
            survivors.into_backup().unwrap(),
            &Plan::default(),
            SETTINGS,
        )
        .unwrap();
        let directory = Directory::open(&path, &identity).unwrap();
        let checkpoint = directory.read_checkpoint().unwrap();
        let segments = directory.segments(SETTINGS.0).unwrap();
        let opened = LogFile::open(directory.storage_id(), segments, checkpoint);
        opened.unwrap().1.state.unwrap()
    }

    /// Reads the survivors' backup, and returns its first index and its final state.
    fn read_all(survivors: Survivors) -> (Index, StateMachine) {
        let mut backup = survivors.into_backup().unwrap();
        let first = backup.log().index().next();
        while backup.slots().unwrap().is_some() {}
        (backup.old_values().map_or(first, |(first, _)| first), backup.log().clone())
    }

    #[test]
    fn every_survivor_adds_what_only_it_has() {
        let old = OldCluster::with(12);
        old.learner(7, 0, 5);
        old.learner(8, 3, 8);
        old.votes(4, &[old.chosen(8), old.chosen(9), old.chosen(10), old.chosen(12)]);
        for lost in ["acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        let found = old.find().unwrap();
        let names = [("learner7", 5), ("learner8", 8)];
        let names = names.map(|(name, slots)| (name.to_owned(), old.state_machine(slots).index()));
        assert_eq!(found.learners, names);
        assert_eq!((found.acceptors, found.left_out), ((1, 3), 2));
        assert_eq!((found.delivered, found.oldest()), (old.state_machine(8).index(), Index::FIRST));
        assert_eq!(found.contents().index, old.state_machine(10).index());
        assert_eq!(read_all(found), (Index::FIRST, old.state_machine(10)));

        // Without learner 7, which has the oldest slots, the values begin where learner 8 begins.
        old.lose("learner7");
        let found = old.find().unwrap();
        let first = old.state_machine(3).index().next();
        assert_eq!(found.oldest(), first);
        assert_eq!(read_all(found), (first, old.state_machine(10)));
    }

    #[test]
    fn value_files_are_recovered_from_any_learner() {
        let old = OldCluster::with(12);
        old.learner(7, 3, 12);
        old.learner_with(8, 6, 6, 8);
        for lost in ["acceptor4", "acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        let found = old.find().unwrap();
        assert_eq!(found.oldest(), Index::FIRST);
        assert_eq!(read_all(found), (Index::FIRST, old.state_machine(12)));
    }

    #[test]
    fn a_damaged_snapshot_loses_no_value_in_or_after_the_value_files() {
        let old = OldCluster::with(12);
        old.learner_with(7, 4, 4, 12);
        let path = old.dir.path().join("learner7");
        let first = fs::read_dir(path.join("snapshots")).unwrap().next().unwrap().unwrap().path();
        {
            let mut directory = open(old.dir.path(), 7, Role::Learner);
            let cut = Cut {
                slot: Slot::new(9),
                index: old.state_machine(9).index(),
                segment: 2,
                at_ms: 8,
            };
            directory.begin_checkpoint().unwrap();
            for part in snapshot_parts(&old.epoch, &old.state_machine(9).snapshot()) {
                directory.add_to_checkpoint(&part).unwrap();
            }
            // Only the snapshot is wanted, and not this checkpoint.
            let checkpoint = fs::read(path.join("checkpoint")).unwrap();
            directory.finish_checkpoint(Some(cut)).unwrap();
            fs::remove_file(path.join("checkpoint")).unwrap();
            fs::write(path.join("checkpoint"), checkpoint).unwrap();
        }
        fs::write(first, "this is no snapshot").unwrap();
        for lost in ["acceptor4", "acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        assert_eq!(read_all(old.find().unwrap()), (Index::FIRST, old.state_machine(12)));
    }

    #[test]
    fn the_highest_ballot_decides_and_acceptors_alone_are_enough() {
        let mut old = OldCluster::with(3);
        let more: Vec<_> =
            (4..=5).map(|id| (AcceptorId(node(id + 10)), StorageId(uuid::Uuid::nil()))).collect();
        old.epoch.acceptors.extend(more);
        let later = Ballot { round: ballot().round + 1, ..ballot() };
        let (_, _, batch) = old.chosen(2);
        old.votes(4, &[old.chosen(1), (2, ballot(), Batch::noop())]);
        old.votes(5, &[old.chosen(1), (2, later, batch)]);
        old.lose("acceptor6");
        let found = old.find().unwrap();
        assert_eq!((found.delivered, found.acceptors), (Index::ZERO, (2, 5)));
        assert_eq!(read_all(found), (Index::FIRST, old.state_machine(2)));
    }

    #[test]
    fn values_that_only_acceptors_have_come_after_the_skipped_indices() {
        let old = OldCluster::with(10);
        old.learner(7, 0, 8);
        old.votes(4, &[old.chosen(9), old.chosen(10)]);
        for lost in ["acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        let delivered = old.state_machine(8).index();
        let found = old.find_after(Some(1000)).unwrap();
        assert_eq!((found.delivered, found.left_out), (delivered, 0));
        let (_, state_machine) = restore_and_load(found);
        // Each slot has two values.
        assert_eq!(
            (state_machine.index(), state_machine.count()),
            (Index::new(1003), old.state_machine(10).count())
        );

        let behind = old.find_after(Some(delivered.get())).unwrap_err();
        assert_matches!(behind, SurvivorsError::Behind { .. });

        // Recoveries that skip to different indices must produce different epochs.
        old.lose("acceptor4");
        let begin_at = |to| restore_and_load(old.find_after(Some(to)).unwrap());
        let ((one, state_machine), (other, _)) = (begin_at(1000), begin_at(2000));
        assert_eq!(state_machine.index(), Index::new(999));
        assert_eq!(begin_at(1000).0, one);
        assert_ne!(other, one);
    }

    #[test]
    fn by_default_such_values_get_the_same_unused_indices_at_any_time() {
        let old = OldCluster::with(10);
        old.learner(7, 0, 8);
        old.votes(4, &[old.chosen(9)]);
        for lost in ["acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        let find = |now_ms| Survivors::find(&[old.dir.path().to_owned()], Indices::Skip, now_ms);
        let found = find(7).unwrap();
        assert!(found.first_undelivered > Some(found.delivered.plus(1_000_000_000)));
        assert_eq!(find(1_800_000_000_000).unwrap().contents(), found.contents());
    }

    #[test]
    fn a_restore_reads_an_old_learner_with_the_votes_beside_it() {
        let old = OldCluster::with(3);
        old.learner(7, 0, 2);
        old.votes(4, &[old.chosen(3)]);
        let learner = old.dir.path().join("learner7");
        assert_eq!(find_learners(old.dir.path()).learners, std::slice::from_ref(&learner));
        assert_eq!(read_learner(&learner).unwrap(), Some(Facts::of(&old.state_machine(3))));
    }

    #[test]
    fn the_old_data_is_not_changed() {
        let old = OldCluster::with(6);
        old.learner(7, 3, 5);
        old.votes(4, &[old.chosen(5)]);
        old.votes(4, &[old.chosen(6)]);
        for lost in ["acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        fs::remove_file(old.dir.path().join("acceptor4/lock")).unwrap();
        // Tear the last batch of both nodes.
        for name in ["learner7", "acceptor4"] {
            old.corrupt_last_batch(name);
        }
        let before = files(old.dir.path());
        let found = old.find().unwrap();
        let torn: Vec<&str> = found.torn.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(torn, ["learner7", "acceptor4"]);
        assert_eq!(read_all(found).1, old.state_machine(5));
        assert!(files(old.dir.path()) == before, "a file was changed, created or deleted");
    }

    #[test]
    fn copies_of_an_acceptor_count_once() {
        let old = OldCluster::with(2);
        old.votes(4, &[old.chosen(1)]);
        for lost in ["acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        let place = old.dir.path().to_owned();
        let found = Survivors::find(&[place.clone(), place], Indices::Keep, 7).unwrap();
        let missing = [5, 6].map(|id| AcceptorId(node(id)));
        assert_eq!((found.acceptors, &found.missing[..]), ((1, 3), &missing[..]));
    }

    #[test]
    fn data_without_an_identity_is_refused_with_its_path() {
        let old = OldCluster::with(3);
        old.learner(7, 0, 3);
        old.learner(8, 0, 2);
        let path = old.dir.path().join("learner7");
        fs::remove_file(path.join("identity.json")).unwrap();
        for place in [old.dir.path(), &path] {
            let error = Survivors::find(&[place.to_owned()], Indices::Keep, 7).unwrap_err();
            assert_matches!(error, SurvivorsError::Unidentified { .. });
            assert!(error.to_string().contains("learner7 contains segments"), "{error}");
        }
    }

    #[test]
    fn an_error_while_copying_names_the_directory() {
        let old = OldCluster::with(3);
        old.learner(7, 0, 3);
        for lost in ["acceptor4", "acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        let found = old.find().unwrap();
        old.corrupt_last_batch("learner7");
        let error = found.into_backup().err().unwrap().to_string();
        assert!(error.contains("learner7: the journal is damaged"), "{error}");
    }

    #[test]
    fn what_needs_no_recovery_or_does_not_belong_together_is_refused() {
        let old = OldCluster::with(3);
        old.learner(7, 0, 3);
        let error = old.find().unwrap_err();
        assert_matches!(error, SurvivorsError::Majority { here: 3, all: 3 });
        let other = OldCluster::with(3);
        other.learner(8, 0, 3);
        let places = [&old, &other].map(|it| it.dir.path().to_owned());
        let error = Survivors::find(&places, Indices::Keep, 7).unwrap_err();
        assert_matches!(error, SurvivorsError::Strangers { .. });
        let empty = tempfile::tempdir().unwrap();
        let error = Survivors::find(&[empty.path().to_owned()], Indices::Keep, 7).unwrap_err();
        assert_matches!(error, SurvivorsError::NoNode { .. });
        let running = open(old.dir.path(), 7, Role::Learner);
        let error = old.find().unwrap_err();
        assert_matches!(error, SurvivorsError::Disk(DiskError::InUse { .. }));
        drop(running);
    }
}
