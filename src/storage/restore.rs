//! Creates the directory of a learner from a backup. A new cluster begins with it.

use std::fs::{self, DirBuilder};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use uuid::Uuid;
use xxhash_rust::xxh3::Xxh3;

use super::checkpoint::sync_directory;
use super::{Backup, BackupError, Contents, Directory, DiskError, Identity};
use crate::kv::Store;
use crate::paxos::journal::{JournalError, Storage, StorageError};
use crate::paxos::log_file::{Entry, Files, LogFile, Retention};
use crate::paxos::state_machine::{Jump, StateMachine};
use crate::types::{
    Ballot, Batch, Command, CommandId, Epoch, EpochDigest, FormatVersion, Incarnation, Index,
    NodeId, Operation, ProposerId, Sequence, SessionId, Slot,
};

/// Why a backup was not restored. The directory is as it was.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// There is something in the directory.
    #[error("the directory {path} is not empty")]
    Occupied {
        /// The directory.
        path: PathBuf,
    },
    /// The backup goes on to a higher index.
    #[error("the backup has a value at index {newest}, so the next one cannot have index {to}")]
    Behind {
        /// The highest index of the backup.
        newest: Index,
        /// The index that was asked for.
        to: Index,
    },
    /// The backup cannot be used.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The directory cannot be written.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The log in it cannot be written.
    #[error(transparent)]
    Log(#[from] JournalError),
    /// The checkpoint cannot be written.
    #[error(transparent)]
    Checkpoint(#[from] StorageError),
}

/// How the new cluster continues after what is restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Continuation {
    /// The index of the next value, if it is not the next one.
    pub skip_to: Option<Index>,
    /// Whether the keys continue with the next revision. Otherwise they continue far above it, and
    /// everything earlier is compacted.
    pub keeps_revisions: bool,
}

impl From<Option<Index>> for Continuation {
    fn from(skip_to: Option<Index>) -> Self {
        Self { skip_to, keeps_revisions: false }
    }
}

impl Continuation {
    /// Delivers the slot that leaves out indices and revisions, if there are any.
    ///
    /// # Panics
    /// When this program cannot read what it writes, which only a bug can cause.
    pub fn deliver(self, log: &mut StateMachine, now_ms: u64) -> Option<Entry> {
        // Older programs could not read what follows.
        let needs =
            if self.keeps_revisions { FormatVersion::SNAPSHOTS } else { FormatVersion::KEYS };
        let mut operations = vec![Operation::RaiseFormat { version: log.format().max(needs) }];
        operations.extend(self.skip_to.map(|to| Operation::Skip { to }));
        if !self.keeps_revisions {
            // Callers may know revisions that are not in the backup, even if it has no keys.
            operations.push(Operation::Keys { request: log.skip_revisions().to_bytes() });
        }
        (operations.len() > 1).then(|| deliver_unproposed(log, operations, now_ms))
    }
}

/// Checks whether a backup with the highest index `newest` can be restored into the directory
/// `path`.
///
/// # Errors
/// When there is something in the directory already, or the backup goes on to `skip_to`.
pub fn check_target(
    path: &Path,
    newest: Index,
    skip_to: Option<Index>,
) -> Result<(), RestoreError> {
    if let Some(to) = skip_to.filter(|to| *to <= newest) {
        return Err(RestoreError::Behind { newest, to });
    }
    if !is_empty(path)? {
        return Err(RestoreError::Occupied { path: path.to_owned() });
    }
    Ok(())
}

/// Creates the learner's directory `path` with everything that `backup` contains. Only its owner
/// can read it. Returns the keys as they are in the backup.
///
/// # Errors
/// When the backup cannot be used, there is something in the directory already, or the disk fails.
pub fn restore<R: Read>(
    path: &Path,
    identity: &Identity,
    backup: Backup<R>,
    continuation: impl Into<Continuation>,
    settings: (u64, u64),
) -> Result<Store, RestoreError> {
    let continuation = continuation.into();
    check_target(path, backup.contents().index, continuation.skip_to)?;
    // Until everything is there, it has another name, so that no node starts with a part of it.
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let beside = path.with_file_name(format!("{name}.restoring"));
    remove(&beside)?;
    let created = create(&beside, identity, backup, continuation, settings);
    if created.is_err() {
        remove(&beside)?;
    }
    let keys = created?;
    // This also replaces an empty directory.
    fs::rename(&beside, path).map_err(DiskError::io("rename", &beside))?;
    sync_directory(path.parent().unwrap_or(path))?;
    Ok(keys)
}

/// Writes everything into the new directory `path`. The settings are the size of a segment and the
/// time.
fn create<R: Read>(
    path: &Path,
    identity: &Identity,
    backup: Backup<R>,
    continuation: Continuation,
    (segment_bytes, now_ms): (u64, u64),
) -> Result<Store, RestoreError> {
    let failed = || DiskError::io("create the directory", path);
    fs::create_dir_all(path.parent().unwrap_or(path)).map_err(failed())?;
    DirBuilder::new().mode(0o700).create(path).map_err(failed())?;
    let mut directory = Directory::open(path, identity)?;
    let segments = directory.segments(segment_bytes)?;
    let (store, _) = LogFile::open(directory.storage_id(), segments, None)?;
    fill(store, &mut directory, &identity.cluster, backup, continuation, now_ms)
}

/// Writes everything that `backup` contains into the empty log `store`, and into the other `files`
/// of the learner. `cluster` is the name of the new cluster. Returns the keys as they are in the
/// backup.
///
/// # Errors
/// When the backup cannot be used, or the disk fails.
pub fn fill<S: Storage, R: Read>(
    store: LogFile<S>,
    files: &mut impl Files,
    cluster: &str,
    mut backup: Backup<R>,
    continuation: impl Into<Continuation>,
    now_ms: u64,
) -> Result<Store, RestoreError> {
    let continuation = continuation.into();
    let mut epoch = beginning(cluster, backup.contents(), continuation);
    let mut store = store.keep_epoch(epoch.clone())?;
    if backup.log().slot() > Slot::ZERO {
        store = store.restore(files, &backup.log().snapshot(), now_ms)?;
    }
    while let Some(entries) = backup.slots()? {
        (store, _) = store.append(&entries)?;
    }
    let mut log = backup.log().clone();
    if let Some(entry) = continuation.deliver(&mut log, now_ms) {
        (store, _) = store.append(&[entry])?;
    }
    // Only now the last slot and revision are known.
    complete(&mut epoch, log.slot(), (!continuation.keeps_revisions).then(|| log.jump()));
    let mut store = store.keep_epoch(epoch)?;
    store.save(files, &log.snapshot(), Retention::default(), now_ms)?;
    Ok(backup.log().store().clone())
}

/// What the learner knows of the first epoch of the new cluster. Learners that were restored in the
/// same way agree on it.
fn beginning(cluster: &str, contents: &Contents, continuation: Continuation) -> Epoch {
    let Contents { epoch, slot, index, hash, .. } = contents;
    let mut digest = Xxh3::new();
    digest.update(&hash.to_le_bytes());
    digest.update(&slot.get().to_le_bytes());
    // The hash does not contain the indices that are skipped at the end.
    digest.update(&index.get().to_le_bytes());
    digest.update(&continuation.skip_to.map_or(0, Index::get).to_le_bytes());
    let digest = EpochDigest(digest.digest());
    Epoch::restored(cluster.to_owned(), epoch.limits, digest, (*slot, no_ballot()))
}

/// Lets the restored `epoch` begin after the slot `last`, and with `jump`.
fn complete(epoch: &mut Epoch, last: Slot, jump: Option<Jump>) {
    let succession = epoch.succession.as_mut().expect("a restored epoch follows something");
    succession.seal = last;
    succession.ballot = jump.map_or(no_ballot(), |jump| jump.in_ballot(no_ballot()));
}

/// Delivers a slot after which the next value gets the index `to`. It leaves out revisions too.
///
/// # Panics
/// When this program cannot read what it writes, which only a bug can cause.
pub fn skip(log: &mut StateMachine, to: Index, now_ms: u64) -> Entry {
    Continuation::from(Some(to)).deliver(log, now_ms).expect("it leaves out something")
}

/// Delivers the next slot, with commands of no session.
fn deliver_unproposed(log: &mut StateMachine, operations: Vec<Operation>, now_ms: u64) -> Entry {
    let command = |(sequence, operation)| Command {
        id: CommandId { session: SessionId(Uuid::nil()), sequence: Sequence(sequence) },
        lowest_open: Sequence(1),
        origin: no_ballot().proposer.node(),
        operation,
    };
    let commands: Vec<Command> = (1..).zip(operations).map(command).collect();
    let delivered = log.deliver(log.slot().next(), no_ballot(), Batch::of(&commands));
    Entry { delivered: delivered.expect("this program reads what it writes"), at_ms: now_ms }
}

/// The ballot of what nobody proposed.
fn no_ballot() -> Ballot {
    let node = NodeId::new(1).expect("it is a valid id");
    Ballot { round: 0, proposer: ProposerId(node), incarnation: Incarnation(0) }
}

fn is_empty(path: &Path) -> Result<bool, DiskError> {
    match fs::read_dir(path) {
        Ok(mut entries) => Ok(entries.next().is_none()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(DiskError::io("list", path)(error)),
    }
}

/// Deletes what an earlier attempt left.
fn remove(path: &Path) -> Result<(), DiskError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(DiskError::io("delete", path)(error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::backup::tests::{again, backup_of, deliver};
    use super::*;
    use crate::kv::{Op, Put, Request, Txn};
    use crate::paxos::state_machine::Outcome;
    use crate::types::{Revision, Role};
    use tempfile::TempDir;

    const SETTINGS: (u64, u64) = (1 << 20, 7);

    fn identity() -> Identity {
        Identity { cluster: "new".to_owned(), node: NodeId::new(7).unwrap(), role: Role::Learner }
    }

    fn restore_to(path: &Path, bytes: &[u8], skip_to: Option<u64>) -> Result<Store, RestoreError> {
        restore(path, &identity(), Backup::open(bytes)?, skip_to.map(Index::new), SETTINGS)
    }

    fn restored(bytes: &[u8], skip_to: Option<u64>) -> (TempDir, Epoch, StateMachine) {
        restored_with(bytes, skip_to.map(Index::new).into())
    }

    /// What a learner finds in its directory after a restore.
    fn restored_with(bytes: &[u8], continuation: Continuation) -> (TempDir, Epoch, StateMachine) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("learner1");
        restore(&path, &identity(), Backup::open(bytes).unwrap(), continuation, SETTINGS).unwrap();
        let directory = Directory::open(&path, &identity()).unwrap();
        let checkpoint = directory.read_checkpoint().unwrap();
        let segments = directory.segments(SETTINGS.0).unwrap();
        let opened = LogFile::open(directory.storage_id(), segments, checkpoint);
        let (epoch, log) = opened.unwrap().1.state.unwrap();
        (dir, epoch, log)
    }

    #[test]
    fn a_learner_has_everything_after_a_restore() {
        let (bytes, log) = backup_of(8);
        let keep = Continuation { skip_to: None, keeps_revisions: true };
        let (_dir, epoch, found) = restored_with(&bytes, keep);
        assert_eq!(found, log);
        assert!(!epoch.has_members());
        assert_eq!((epoch.cluster.as_str(), epoch.number(), epoch.seal()), ("new", 1, log.slot()));
        assert_eq!(Jump::of(&epoch), None);
        assert_eq!(restored_with(&bytes, keep).1, epoch, "all learners can be restored");
        assert_ne!(restored_with(&backup_of(9).0, keep).1, epoch);
    }

    #[test]
    fn all_learners_that_get_a_backup_ask_for_the_same_jump() {
        let (bytes, log) = backup_of(8);
        let (_dir, epoch, found) = restored(&bytes, None);
        assert_eq!((found.index(), found.hash()), (log.index(), log.hash()));
        assert_eq!(found.store().compacted(), Revision::new(1_000_000_001));
        assert_eq!(Jump::of(&epoch), Some((found.slot().next(), found.jump())));
        assert_eq!(restored(&bytes, None).1, epoch);
    }

    #[test]
    fn indices_can_be_skipped_while_the_revisions_stay() {
        let (bytes, log) = backup_of(8);
        let keep = Continuation { skip_to: Some(Index::new(900)), keeps_revisions: true };
        let (_dir, epoch, found) = restored_with(&bytes, keep);
        assert_eq!((found.index(), found.store()), (Index::new(899), log.store()));
        assert_eq!((epoch.seal(), Jump::of(&epoch)), (found.slot(), None));
        assert_ne!(restored(&bytes, Some(900)).1, epoch);
    }

    #[test]
    fn skipped_indices_stay_free_and_nothing_is_forgotten() {
        let (bytes, log) = backup_of(8);
        let (_dir, epoch, mut found) = restored(&bytes, Some(1_000_000));
        assert_eq!((epoch.seal(), found.count()), (log.slot().next(), log.count()));
        let next = deliver(&mut found).delivered;
        assert_eq!(next.first_index, Index::new(1_000_000));
        assert_eq!(StateMachine::from_snapshot(epoch.limits, found.snapshot()).unwrap(), found);
        // Both the session and the first key are older than that many indices.
        let repeated = again(&mut found, 2);
        assert_eq!(repeated, Outcome::Repeated { first: Index::new(1), last: Index::new(2) });
        let newest = Some(log.index().get());
        let behind = restore_to(Path::new("nowhere"), &bytes, newest).unwrap_err();
        assert!(matches!(behind, RestoreError::Behind { .. }), "{behind}");
    }

    #[test]
    fn revisions_of_the_keys_continue_far_above_those_of_the_backup() {
        let (_, mut log) = backup_of(1);
        let mut sequence = 1;
        let mut deliver = |log: &mut StateMachine, operation| {
            sequence += 1;
            let command = Command {
                id: CommandId {
                    session: SessionId(Uuid::from_u128(7)),
                    sequence: Sequence(sequence),
                },
                lowest_open: Sequence(1),
                origin: no_ballot().proposer.node(),
                operation,
            };
            log.deliver(log.slot().next(), no_ballot(), Batch::of(&[command])).unwrap();
        };
        let begin = Operation::RaiseFormat { version: FormatVersion::KEYS };
        // The cluster may still have an older version, or have no keys yet, or have some.
        let mut old = log.clone();
        skip(&mut old, Index::new(900), 7);
        assert_eq!(old.format(), FormatVersion::KEYS, "older programs can take part");
        deliver(&mut log, begin);
        let mut empty = log.clone();
        skip(&mut empty, Index::new(900), 7);
        let request = Request::Txn(Txn::of(vec![Op::Put(Put::new("a", "1"))])).to_bytes();
        deliver(&mut log, Operation::Keys { request });
        skip(&mut log, Index::new(900), 7);
        for (log, last, keys) in [(old, 1, 0), (empty, 1, 0), (log, 2, 1)] {
            let next = Revision::new(last + 1_000_000_000);
            assert_eq!((log.store().revision(), log.store().compacted()), (next, next));
            assert_eq!(log.store().len(), keys);
        }
    }

    #[test]
    fn existing_data_and_bad_backups_change_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("learner1");
        let (bytes, _) = backup_of(8);
        let error = restore_to(&path, &bytes[..bytes.len() - 1], None).unwrap_err();
        assert!(matches!(error, RestoreError::Backup(BackupError::Cut { .. })), "{error}");
        assert!(!path.exists());
        restore_to(&path, &bytes, None).unwrap();
        let again = restore_to(&path, &bytes, None).unwrap_err();
        assert!(matches!(again, RestoreError::Occupied { .. }), "{again}");
        let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|it| it.unwrap().path()).collect();
        assert_eq!(left, [path]);
    }
}
