//! Builds a backup from the surviving nodes of a cluster that has lost most of its acceptors.
//!
//! The learners have what was delivered. Acceptors may have votes for later slots. These may have
//! been chosen, so they are taken too.

use std::collections::VecDeque;
use std::error::Error;
use std::fs;
use std::io::{self, Read};
use std::iter;
use std::path::{Path, PathBuf};
use std::vec;

use bytes::{Buf, Bytes};
use paxosd_core::backup::votes::{OldVotes, Recovered};
use paxosd_core::kv::Store;
use paxosd_core::paxos::acceptor::Acceptor;
use paxosd_core::paxos::journal::{JournalError, Torn};
use paxosd_core::paxos::log_file::{Entry, StoredEntry};
use paxosd_core::paxos::state_machine::{StateMachine, UnreadableSlot};
use paxosd_core::types::{AcceptorId, Epoch, Index, Role, Slot};

use super::aside::DAMAGED;
use super::old::{OldAcceptor, OldDirectory, OldLearner};
use super::{Backup, BackupError, Contents, DiskError, PartsLeft, end_part, slots_part};

/// Slots of acceptors in one part of the backup.
const SLOTS_A_PART: usize = 16;

/// Why nothing can be recovered. The directories are as they were.
#[derive(Debug, thiserror::Error)]
pub enum SurvivorsError {
    /// There is no data of a node.
    #[error("{path} is no directory of an acceptor or learner, and has none in it")]
    NoNode {
        /// The directory.
        path: PathBuf,
    },
    /// Nobody knows whose data this is.
    #[error("{path} contains {found} but no identity.json")]
    Unidentified {
        /// The directory.
        path: PathBuf,
        /// What it contains.
        found: &'static str,
    },
    /// A directory cannot be used.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// What is in it cannot be read.
    #[error("cannot read the data in {path}")]
    Unreadable {
        /// The directory.
        path: PathBuf,
        /// Why.
        source: JournalError,
    },
    /// Two directories do not belong together.
    #[error("{one} and {other} belong to different clusters")]
    Strangers {
        /// One of them.
        one: PathBuf,
        /// The other one.
        other: PathBuf,
    },
    /// The old cluster can continue.
    #[error("{here} of {all} acceptors are here: that is a majority, so they can go on")]
    Majority {
        /// How many acceptors are there.
        here: usize,
        /// How many there were.
        all: usize,
    },
    /// The learners go on to a higher index.
    #[error("a learner has a value at index {newest}, so the next one cannot have index {to}")]
    Behind {
        /// The highest index of a learner.
        newest: Index,
        /// The index that was asked for.
        to: Index,
    },
    /// No slot is left.
    #[error("these directories contain no values or keys")]
    Nothing,
    /// A newer program wrote it.
    #[error(transparent)]
    Newer(#[from] UnreadableSlot),
}

impl SurvivorsError {
    /// The journal in the directory `path` cannot be read.
    pub(super) fn unreadable(path: &Path) -> impl FnOnce(JournalError) -> Self {
        move |source| Self::Unreadable { path: path.to_owned(), source }
    }
}

/// The learners and acceptors that are left. Their directories stay locked.
#[derive(Debug)]
pub struct Survivors {
    /// How far each learner is.
    pub learners: Vec<(String, Index)>,
    /// How many acceptors are left, and how many there were.
    pub acceptors: (usize, usize),
    /// The acceptors that are not there.
    pub missing: Vec<AcceptorId>,
    /// The nodes whose last batch cannot be read. It is left out, as after a crash.
    pub torn: Vec<(String, Torn)>,
    /// The keys and leases that they have together.
    pub keys: Store,
    /// The highest index that a learner has. What comes after it is from acceptors.
    pub delivered: Index,
    /// How many slots were left out, because earlier ones are lost.
    pub left_out: u64,
    /// How many slots are taken from fewer acceptors than a quorum.
    #[doc(hidden)]
    pub without_quorum: u64,
    /// The nodes with damaged files.
    #[doc(hidden)]
    pub damaged: Vec<String>,
    contents: Contents,
    /// The logs to read, one after the other, each with the last slot that is taken from it.
    logs: Vec<(OldLearner, Slot)>,
    /// What no learner has. It begins with the indices that are left out, if there are any.
    undelivered: Vec<Entry>,
    /// Locked as long as this lives.
    _acceptors: Vec<OldAcceptor>,
}

impl Survivors {
    /// Finds the survivors in `places`: their directories, or directories that contain these.
    /// Nothing in them is changed. The values that no learner has get indices from `skip_to` on, if
    /// that is given.
    ///
    /// # Errors
    /// When a directory cannot be read, they do not belong together, this is not necessary, or the
    /// learners go on to `skip_to`.
    pub fn find(
        places: &[PathBuf],
        skip_to: Option<Index>,
        now_ms: u64,
    ) -> Result<Self, SurvivorsError> {
        let (mut learners, mut acceptors) = (Vec::new(), Vec::new());
        for directory in directories(places)? {
            match directory.identity.role {
                Role::Learner => learners.extend(OldLearner::open(directory)?),
                Role::Acceptor => acceptors.push(OldAcceptor::open(directory)?),
                Role::Proposer | Role::Client => {}
            }
        }
        let epoch = common_epoch(&learners, &acceptors)?;
        // Several copies of an acceptor are one.
        let mut missing = epoch.acceptors.clone();
        missing.retain(|id, storage| {
            !acceptors.iter().any(|it| (it.id, it.storage) == (*id, Some(*storage)))
        });
        let all = epoch.acceptors.len();
        let here = all - missing.len();
        // Damage can leave all learners behind what the acceptors still have.
        let trimmed =
            acceptors.iter().flat_map(OldAcceptor::states).map(Acceptor::trimmed_slot).min();
        let is_stranded =
            learners.iter().map(|it| it.log.slot()).max().is_some_and(|it| Some(it) < trimmed);
        let paths = learners.iter().map(|it| &it.path).chain(acceptors.iter().map(|it| &it.path));
        let is_unread = |path| acceptors.iter().any(|it| it.storage.is_none() && &it.path == path);
        let damaged = paths
            .filter(|&it| it.join(DAMAGED).exists() || is_unread(it))
            .map(|it| name_of(it))
            .collect();
        if here > all / 2 && !is_stranded {
            return Err(SurvivorsError::Majority { here, all });
        }
        let names = learners.iter().map(|it| (name_of(&it.path), it.log.index())).collect();
        let ends = learners.iter().map(|it| (&it.path, it.torn));
        let ends = ends.chain(acceptors.iter().map(|it| (&it.path, it.torn)));
        let torn = ends.filter_map(|(path, torn)| Some((name_of(path), torn?))).collect();
        let logs = in_order(learners);
        let mut log =
            logs.last().map_or_else(|| StateMachine::new(epoch.limits), |(it, _)| it.log.clone());
        let delivered = log.index();
        if let Some(to) = skip_to.filter(|to| *to <= delivered) {
            return Err(SurvivorsError::Behind { newest: delivered, to });
        }
        let mut votes = OldVotes::of(epoch.clone());
        for acceptor in &mut acceptors {
            votes.add(acceptor.id, std::mem::take(&mut acceptor.records));
        }
        let Recovered { entries: undelivered, last, without_quorum, left_out } =
            votes.continue_log(&mut log, skip_to, now_ms)?;
        if last == Slot::ZERO {
            return Err(SurvivorsError::Nothing);
        }
        let (slot, index, format, hash) = (log.slot(), log.index(), log.format(), log.hash());
        Ok(Self {
            learners: names,
            acceptors: (here, all),
            missing: missing.into_keys().collect(),
            torn,
            damaged,
            keys: log.store().clone(),
            delivered,
            left_out,
            without_quorum,
            contents: Contents { epoch, slot, index, format, hash },
            logs,
            undelivered,
            _acceptors: acceptors,
        })
    }

    /// What they have together.
    #[must_use]
    pub const fn contents(&self) -> &Contents {
        &self.contents
    }

    /// The oldest index that is left.
    #[must_use]
    pub fn oldest(&self) -> Index {
        self.logs.first().map_or(Index::FIRST, |(log, _)| log.oldest())
    }

    /// Everything that is left, as a backup.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn into_backup(self) -> Result<Backup<impl Read>, BackupError> {
        let ready = self.contents.to_bytes();
        let mut snapshot = None;
        if let Some((log, _)) = self.logs.first()
            && let Some(cut) = log.begin
        {
            let opened = log.snapshots.open(cut).map_err(|error| broken(&log.path, &error))?;
            snapshot = Some(opened);
        }
        let mut logs = VecDeque::new();
        let mut next = self.logs.first().map_or(Slot::ZERO, |(log, _)| log.begin_slot()).next();
        for (log, last) in self.logs {
            let mark = log.marks.iter().rev().find(|mark| mark.slot <= next).copied();
            let values = if logs.is_empty() { log.old_values() } else { Vec::new() };
            let parts = PartsLeft::new(next, last, mark).after(snapshot.take());
            let parts = parts.with_values(values);
            logs.push_back((log, parts));
            next = last.next();
        }
        let undelivered = self.undelivered.into_iter();
        Backup::open(Parts { ready: ready.into(), logs, undelivered, is_over: false })
    }
}

/// The directories of nodes in `places`.
fn directories(places: &[PathBuf]) -> Result<Vec<OldDirectory>, SurvivorsError> {
    let mut found = Vec::new();
    for place in places {
        if let Some(directory) = OldDirectory::open(place)? {
            found.push(directory);
            continue;
        }
        let before = found.len();
        let list = DiskError::io("list", place);
        let inside: Result<Vec<_>, io::Error> = fs::read_dir(place).and_then(Iterator::collect);
        let mut inside: Vec<PathBuf> =
            inside.map_err(list)?.iter().map(fs::DirEntry::path).filter(|it| it.is_dir()).collect();
        inside.sort();
        for path in inside {
            found.extend(OldDirectory::open(&path)?);
        }
        if found.len() == before {
            return Err(SurvivorsError::NoNode { path: place.clone() });
        }
    }
    Ok(found)
}

/// The newest epoch that one of them knows.
fn common_epoch(
    learners: &[OldLearner],
    acceptors: &[OldAcceptor],
) -> Result<Epoch, SurvivorsError> {
    let learned = learners.iter().map(|it| (&it.path, &it.epoch));
    let joined = acceptors
        .iter()
        .flat_map(|it| it.states().filter_map(|state| Some((&it.path, state.formed()?))));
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

/// The logs that reach furthest together, in the order of their slots. Each comes with the last
/// slot that is taken from it.
fn in_order(mut learners: Vec<OldLearner>) -> Vec<(OldLearner, Slot)> {
    let last = learners.iter().map(|it| it.log.slot()).max();
    // With volumes, a log can have older values although its slots begin later.
    let reach = |it: &OldLearner| (it.oldest(), it.begin_slot());
    let (mut through, mut order) = (last.unwrap_or(Slot::ZERO), Vec::new());
    loop {
        let adds = |it: &OldLearner| {
            let is_older = |(next, last): &(OldLearner, Slot)| {
                reach(it) < reach(next) && it.begin_slot() <= *last
            };
            it.log.slot() >= through && order.last().is_none_or(is_older)
        };
        let found = learners.iter().enumerate().filter(|(_, it)| adds(it));
        let Some((at, _)) = found.min_by_key(|(_, it)| reach(it)) else {
            break;
        };
        let learner = learners.swap_remove(at);
        let begin = learner.begin_slot();
        order.push((learner, through.max(begin)));
        through = begin;
    }
    order.reverse();
    order
}

/// An error while the data in `path` was copied, with all its causes.
fn broken(path: &Path, error: &(dyn Error + 'static)) -> io::Error {
    let causes = iter::successors(Some(error), |&error| error.source());
    let causes: Vec<String> = causes.map(ToString::to_string).collect();
    io::Error::other(format!("{}: {}", path.display(), causes.join(": ")))
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or(path.as_os_str()).to_string_lossy().into_owned()
}

/// The parts of the backup. Each is made when it is read.
struct Parts {
    ready: Bytes,
    logs: VecDeque<(OldLearner, PartsLeft)>,
    undelivered: vec::IntoIter<Entry>,
    is_over: bool,
}

impl Parts {
    fn next(&mut self) -> io::Result<Vec<u8>> {
        while let Some((log, parts)) = self.logs.front_mut() {
            if let Some(part) =
                parts.read(&log.reader).map_err(|error| broken(&log.path, &error))?
            {
                return Ok(part);
            }
            self.logs.pop_front();
        }
        let some = self.undelivered.by_ref().take(SLOTS_A_PART);
        let some: Vec<StoredEntry> = some.map(|entry| StoredEntry::from(&entry)).collect();
        self.is_over = some.is_empty();
        Ok(if self.is_over { end_part() } else { slots_part(some) })
    }
}

impl Read for Parts {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if self.ready.is_empty() && !self.is_over {
            self.ready = self.next()?.into();
        }
        Buf::reader(&mut self.ready).read(to)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::SystemTime;

    use paxosd_core::paxos::acceptor::Request;
    use paxosd_core::paxos::log_file::{Cut, Files as _, LogFile, snapshot_parts};
    use paxosd_core::paxos::message::ToAcceptor;
    use paxosd_core::types::{Ballot, Batch, StorageId};
    use tempfile::TempDir;

    use super::super::fixture::{LIMITS, ballot, deliver, node};
    use super::super::old::open_votes;
    use super::super::{Directory, Identity, restore_directory};
    use super::*;

    const SETTINGS: (u64, u64) = (1 << 20, 7);

    /// The directories of a cluster with acceptors 4 to 6 and learners 7 and 8.
    struct Old {
        dir: TempDir,
        epoch: Epoch,
        /// The slots that were chosen.
        entries: Vec<Entry>,
    }

    impl Old {
        fn with(slots: usize) -> Self {
            let dir = tempfile::tempdir().unwrap();
            let mut log = StateMachine::new(LIMITS);
            let entries = (0..slots).map(|_| deliver(&mut log)).collect();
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

        /// The state after so many slots.
        fn log(&self, slots: usize) -> StateMachine {
            let mut log = StateMachine::new(LIMITS);
            for entry in &self.entries[..slots] {
                let (slot, batch) = (entry.delivered.slot, entry.delivered.batch.clone());
                log.deliver(slot, entry.delivered.ballot, batch).unwrap();
            }
            log
        }

        /// Gives a learner the slots after `deleted` through `last`.
        fn learner(&self, id: u64, deleted: usize, last: usize) {
            self.learner_with(id, 0, deleted, last);
        }

        /// The same with the values of the first `moved` slots in a volume.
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
                store = store.restore(&mut directory, &self.log(deleted).snapshot(), 7).unwrap();
            }
            let (before, newest) = self.entries[deleted..last].split_at(last - deleted - 1);
            let (store, _) = store.append(before).unwrap();
            store.append(newest).unwrap();
        }

        /// Lets an acceptor vote in these slots.
        fn votes(&self, id: u64, votes: &[(usize, Ballot, Batch)]) {
            let directory = open(self.dir.path(), id, Role::Acceptor);
            let segments = directory.segments(SETTINGS.0).unwrap();
            let identity = Identity::of(directory.path()).unwrap().unwrap();
            let storage = directory.storage_id();
            let (mut durable, _) = open_votes(identity, storage, segments).unwrap();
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
            Survivors::find(&[place], skip_to.map(Index::new), SETTINGS.1)
        }

        /// Changes the last byte that a node has written to its journal.
        fn harm_last_batch(&self, name: &str) {
            let segments = fs::read_dir(self.dir.path().join(name).join("segments")).unwrap();
            let segments = segments.map(|it| it.unwrap().path());
            let last = segments.filter(|it| it.extension().is_some_and(|it| it == "seg")).max();
            let last = last.unwrap();
            let mut bytes = fs::read(&last).unwrap();
            // The file ends with a mark.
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

    /// What the first learner of the new cluster finds in its directory.
    fn begin(survivors: Survivors) -> (Epoch, StateMachine) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("learner1");
        let identity = Identity { cluster: "new".to_owned(), node: node(7), role: Role::Learner };
        restore_directory(&path, &identity, survivors.into_backup().unwrap(), None, SETTINGS)
            .unwrap();
        let directory = Directory::open(&path, &identity).unwrap();
        let checkpoint = directory.read_checkpoint().unwrap();
        let segments = directory.segments(SETTINGS.0).unwrap();
        let opened = LogFile::open(directory.storage_id(), segments, checkpoint);
        opened.unwrap().1.state.unwrap()
    }

    /// The first index and the state at the end of the backup.
    fn read_all(survivors: Survivors) -> (Index, StateMachine) {
        let mut backup = survivors.into_backup().unwrap();
        let first = backup.log().index().next();
        while backup.slots().unwrap().is_some() {}
        (backup.old_values().map_or(first, |(first, _)| first), backup.log().clone())
    }

    #[test]
    fn every_survivor_adds_what_only_it_has() {
        let old = Old::with(12);
        old.learner(7, 0, 5);
        old.learner(8, 3, 8);
        old.votes(4, &[old.chosen(8), old.chosen(9), old.chosen(10), old.chosen(12)]);
        for lost in ["acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        let found = old.find().unwrap();
        let names = [("learner7", 5), ("learner8", 8)];
        let names = names.map(|(name, slots)| (name.to_owned(), old.log(slots).index()));
        assert_eq!(found.learners, names);
        assert_eq!((found.acceptors, found.left_out), ((1, 3), 2));
        assert_eq!((found.delivered, found.oldest()), (old.log(8).index(), Index::FIRST));
        assert_eq!(found.contents().index, old.log(10).index());
        assert_eq!(read_all(found), (Index::FIRST, old.log(10)));

        // Without the one that has everything, the values begin where the other one begins.
        old.lose("learner7");
        let found = old.find().unwrap();
        let first = old.log(3).index().next();
        assert_eq!(found.oldest(), first);
        assert_eq!(read_all(found), (first, old.log(10)));
    }

    #[test]
    fn values_in_volumes_are_recovered_from_any_learner() {
        let old = Old::with(12);
        old.learner(7, 3, 12);
        old.learner_with(8, 6, 6, 8);
        for lost in ["acceptor4", "acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        let found = old.find().unwrap();
        assert_eq!(found.oldest(), Index::FIRST);
        assert_eq!(read_all(found), (Index::FIRST, old.log(12)));
    }

    #[test]
    fn a_damaged_snapshot_loses_no_value_in_or_after_the_volumes() {
        let old = Old::with(12);
        old.learner_with(7, 4, 4, 12);
        let path = old.dir.path().join("learner7");
        let first = fs::read_dir(path.join("snapshots")).unwrap().next().unwrap().unwrap().path();
        {
            let mut directory = open(old.dir.path(), 7, Role::Learner);
            let cut = Cut { slot: Slot::new(9), index: old.log(9).index(), segment: 2, at_ms: 8 };
            directory.begin_checkpoint().unwrap();
            for part in snapshot_parts(&old.epoch, &old.log(9).snapshot()) {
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
        assert_eq!(read_all(old.find().unwrap()), (Index::FIRST, old.log(12)));
    }

    #[test]
    fn the_highest_ballot_decides_and_acceptors_alone_are_enough() {
        let mut old = Old::with(3);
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
        assert_eq!(read_all(found), (Index::FIRST, old.log(2)));
    }

    #[test]
    fn values_that_only_acceptors_have_come_after_the_skipped_indices() {
        let old = Old::with(10);
        old.learner(7, 0, 8);
        old.votes(4, &[old.chosen(9), old.chosen(10)]);
        for lost in ["acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        let delivered = old.log(8).index();
        let found = old.find_after(Some(1000)).unwrap();
        assert_eq!((found.delivered, found.left_out), (delivered, 0));
        let (_, log) = begin(found);
        // Each slot has two values.
        assert_eq!((log.index(), log.count()), (Index::new(1003), old.log(10).count()));

        let behind = old.find_after(Some(delivered.get())).unwrap_err();
        assert!(matches!(behind, SurvivorsError::Behind { .. }), "{behind}");

        // Learners with different gaps at the end do not belong together.
        old.lose("acceptor4");
        let begin_at = |to| begin(old.find_after(Some(to)).unwrap());
        let ((one, log), (other, _)) = (begin_at(1000), begin_at(2000));
        assert_eq!(log.index(), Index::new(999));
        assert_eq!(begin_at(1000).0, one);
        assert_ne!(other, one);
    }

    #[test]
    fn the_old_data_is_not_changed() {
        let old = Old::with(6);
        old.learner(7, 3, 5);
        old.votes(4, &[old.chosen(5)]);
        old.votes(4, &[old.chosen(6)]);
        for lost in ["acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        fs::remove_file(old.dir.path().join("acceptor4/lock")).unwrap();
        // The last batch of both is torn.
        for name in ["learner7", "acceptor4"] {
            old.harm_last_batch(name);
        }
        let before = files(old.dir.path());
        let found = old.find().unwrap();
        let torn: Vec<&str> = found.torn.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(torn, ["learner7", "acceptor4"]);
        assert_eq!(read_all(found).1, old.log(5));
        assert!(files(old.dir.path()) == before, "a file was changed, created or deleted");
    }

    #[test]
    fn copies_of_an_acceptor_count_once() {
        let old = Old::with(2);
        old.votes(4, &[old.chosen(1)]);
        for lost in ["acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        let place = old.dir.path().to_owned();
        let found = Survivors::find(&[place.clone(), place], None, 7).unwrap();
        let missing = [5, 6].map(|id| AcceptorId(node(id)));
        assert_eq!((found.acceptors, &found.missing[..]), ((1, 3), &missing[..]));
    }

    #[test]
    fn data_without_an_identity_is_refused_with_its_path() {
        let old = Old::with(3);
        old.learner(7, 0, 3);
        old.learner(8, 0, 2);
        let path = old.dir.path().join("learner7");
        fs::remove_file(path.join("identity.json")).unwrap();
        for place in [old.dir.path(), &path] {
            let error = Survivors::find(&[place.to_owned()], None, 7).unwrap_err();
            assert!(matches!(error, SurvivorsError::Unidentified { .. }), "{error}");
            assert!(error.to_string().contains("learner7 contains segments"), "{error}");
        }
    }

    #[test]
    fn an_error_while_copying_names_the_directory() {
        let old = Old::with(3);
        old.learner(7, 0, 3);
        for lost in ["acceptor4", "acceptor5", "acceptor6"] {
            old.lose(lost);
        }
        let found = old.find().unwrap();
        old.harm_last_batch("learner7");
        let error = found.into_backup().err().unwrap().to_string();
        assert!(error.contains("learner7: the journal is damaged"), "{error}");
    }

    #[test]
    fn what_needs_no_recovery_or_does_not_belong_together_is_refused() {
        let old = Old::with(3);
        old.learner(7, 0, 3);
        let error = old.find().unwrap_err();
        assert!(matches!(error, SurvivorsError::Majority { here: 3, all: 3 }), "{error}");
        let other = Old::with(3);
        other.learner(8, 0, 3);
        let places = [&old, &other].map(|it| it.dir.path().to_owned());
        let error = Survivors::find(&places, None, 7).unwrap_err();
        assert!(matches!(error, SurvivorsError::Strangers { .. }), "{error}");
        let empty = tempfile::tempdir().unwrap();
        let error = Survivors::find(&[empty.path().to_owned()], None, 7).unwrap_err();
        assert!(matches!(error, SurvivorsError::NoNode { .. }), "{error}");
        let running = open(old.dir.path(), 7, Role::Learner);
        let error = old.find().unwrap_err();
        assert!(matches!(error, SurvivorsError::Disk(DiskError::InUse { .. })), "{error}");
        drop(running);
    }
}
