//! Creates a learner's directory from a backup. A new cluster is then formed from that directory.
//!
//! The directory may be a mount point, so it cannot be built elsewhere and renamed into place.
//! Instead, the files are written into its subfolder `restoring` and then moved up, the identity
//! file last. A node refuses to start while that subfolder exists and the identity file does not,
//! so it never runs on half a restore.

use std::fs::{self, Permissions};
use std::io::Read;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use paxosd_core::backup::{Backup, BackupError, LoadError, Plan, load};
use paxosd_core::kv::Store;
use paxosd_core::paxos::journal::{JournalError, StorageError};
use paxosd_core::paxos::log_file::LogFile;

use super::directory::LOCK_FILE;
use super::durable::sync_directory;
use super::identity::IDENTITY_FILE;
use super::quarantine::{move_into, remove_folder};
use super::segments::list_names;
use super::{Directory, DiskError, Identity};

/// The subfolder in which a restore writes its files.
const RESTORING_FOLDER: &str = "restoring";

/// Entries that do not count when checking whether a directory is empty.
const NAMES_ALLOWED_IN_EMPTY_DIRECTORY: [&str; 2] = [RESTORING_FOLDER, "lost+found"];

/// The name prefixes of the files and folders that a restore moves from its staging folder into the
/// learner's directory. An interrupted restore may have left them there, without the identity file.
const RESTORED_FILE_PREFIXES: [&str; 6] =
    ["checkpoint", "newest-segment-", "segments", "snapshots", "start", "values"];

/// The reason why a restore failed. The directory then contains no usable part of the backup.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The target directory is not empty.
    #[error("the directory {path} is not empty")]
    Occupied {
        /// The directory.
        path: PathBuf,
    },
    /// The backup cannot be used.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The directory cannot be written.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The learner's log cannot be written.
    #[error(transparent)]
    Log(#[from] JournalError),
    /// The checkpoint cannot be written.
    #[error(transparent)]
    Checkpoint(#[from] StorageError),
}

impl From<LoadError> for RestoreError {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Backup(error) => Self::Backup(error),
            LoadError::Log(error) => Self::Log(error),
            LoadError::Checkpoint(error) => Self::Checkpoint(error),
        }
    }
}

/// Checks whether a backup can be restored into the directory `path`.
///
/// # Errors
/// When the directory is not empty.
pub fn check_target(path: &Path) -> Result<(), RestoreError> {
    if !is_empty_except_leftovers(path)? {
        return Err(RestoreError::Occupied { path: path.to_owned() });
    }
    Ok(())
}

/// Creates the learner's directory `path` from `backup`, readable only by its owner. Returns the
/// key-value store as it is in the backup.
///
/// `settings` holds the size of a segment in bytes, and the current Unix time in milliseconds.
///
/// # Errors
/// When the backup is unusable, the directory is not empty, or the disk fails.
pub fn restore_directory<R: Read>(
    path: &Path,
    identity: &Identity,
    backup: Backup<R>,
    plan: &Plan,
    settings: (u64, u64),
) -> Result<Store, RestoreError> {
    check_target(path)?;
    let is_new = !path.exists();
    let staging = path.join(RESTORING_FOLDER);
    begin(path)?;
    let (segment_bytes, now_ms) = settings;
    let created = create_learner_directory(&staging, identity, backup, plan, segment_bytes, now_ms);
    match &created {
        Ok(_) => {
            let mut files = list_names(&staging)?;
            // Move the identity file last: its arrival marks the restore as complete.
            files.sort_by_key(|name| name == IDENTITY_FILE);
            move_into(&staging, &files, path)?;
            remove_folder(&staging)?;
        }
        Err(RestoreError::Backup(_)) => remove_folder(if is_new { path } else { &staging })?,
        // Free the space, but keep the empty staging folder. It marks the restore as unfinished, so
        // that no node starts here without data.
        Err(_) => delete_contents(&staging)?,
    }
    created
}

/// Fails if `path` holds an unfinished restore. Nodes that started there would form an empty
/// cluster.
pub(super) fn check_no_unfinished_restore(path: &Path) -> Result<(), DiskError> {
    let remains = [path.join(RESTORING_FOLDER), legacy_restore_folder(path)]
        .into_iter()
        .find(|it| it.exists());
    remains.filter(|_| !path.join(IDENTITY_FILE).exists()).map_or(Ok(()), |remains| {
        let reason = format!(
            "a restore into it has not finished; run it again, or delete {} to begin without data",
            remains.display()
        );
        Err(DiskError::Damaged { path: path.to_owned(), reason })
    })
}

/// Starts a restore: deletes the contents of `path`, and leaves only an empty `restoring`
/// subfolder, which keeps nodes from starting there.
fn begin(path: &Path) -> Result<(), DiskError> {
    let staging = path.join(RESTORING_FOLDER);
    fs::create_dir_all(&staging).map_err(DiskError::io("create the directory", &staging))?;
    // Ignore a failure: a mount point may belong to another user, who then controls its
    // permissions.
    drop(fs::set_permissions(path, Permissions::from_mode(0o700)));
    // The staging folder marks the restore as unfinished. It must be durable before anything is
    // deleted, or a crash could leave a directory that looks like that of a new node.
    sync_directory(path)?;
    delete_contents(path)?;
    delete_contents(&staging)?;
    remove_folder(&legacy_restore_folder(path))
}

/// Returns the sibling folder `PATH.restoring`, in which older binaries wrote a restore.
fn legacy_restore_folder(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!("{name}.{RESTORING_FOLDER}"))
}

/// Creates a complete learner's directory at `path` from `backup`.
fn create_learner_directory<R: Read>(
    path: &Path,
    identity: &Identity,
    backup: Backup<R>,
    plan: &Plan,
    segment_bytes: u64,
    now_ms: u64,
) -> Result<Store, RestoreError> {
    let mut directory = Directory::open(path, identity)?;
    let segments = directory.segments(segment_bytes)?;
    let (store, _) = LogFile::open(directory.storage_id(), segments, None)?;
    Ok(load(store, &mut directory, &identity.cluster, backup, plan, now_ms)?)
}

/// Returns whether `path` is empty, apart from a lock file and the leftovers of an interrupted
/// restore.
fn is_empty_except_leftovers(path: &Path) -> Result<bool, DiskError> {
    let is_unfinished = path.join(RESTORING_FOLDER).join(IDENTITY_FILE).exists();
    let is_leftover = |name: &str| {
        name == LOCK_FILE
            || is_unfinished && RESTORED_FILE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    };
    Ok(list_names(path)?
        .iter()
        .all(|name| NAMES_ALLOWED_IN_EMPTY_DIRECTORY.contains(&name.as_str()) || is_leftover(name)))
}

/// Deletes all entries of `dir` except those in `NAMES_ALLOWED_IN_EMPTY_DIRECTORY`.
fn delete_contents(dir: &Path) -> Result<(), DiskError> {
    for name in list_names(dir)?
        .iter()
        .filter(|name| !NAMES_ALLOWED_IN_EMPTY_DIRECTORY.contains(&name.as_str()))
    {
        let path = dir.join(name);
        let removed =
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.map_err(DiskError::io("delete", &path))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use paxosd_core::backup::{Authentication, Choices, Facts, Indices, Revisions};
    use paxosd_core::kv::Request;
    use paxosd_core::kv::users::{Credential, Edit};
    use paxosd_core::paxos::state_machine::{Jump, Outcome, StateMachine};
    use paxosd_core::types::{Epoch, FormatVersion, Index, NodeId, Role};
    use tempfile::TempDir;

    use super::super::fixture::{backup_of, deliver, repeat_write};
    use super::*;

    const SETTINGS: (u64, u64) = (1 << 20, 7);

    fn identity() -> Identity {
        Identity { cluster: "new".to_owned(), node: NodeId::new(7).unwrap(), role: Role::Learner }
    }

    fn restore_to(path: &Path, bytes: &[u8]) -> Result<Store, RestoreError> {
        restore_directory(path, &identity(), Backup::open(bytes)?, &Plan::default(), SETTINGS)
    }

    fn plan(saved: &StateMachine, indices: Indices, revisions: Revisions) -> Plan {
        let choices = Choices { indices, revisions, ..Choices::default() };
        Plan::decide(choices, &Facts::of(saved), &[], Authentication::Users).unwrap()
    }

    /// Restores a backup, and returns the epoch and the state that a learner then loads.
    fn restored(bytes: &[u8], plan: &Plan) -> (TempDir, Epoch, StateMachine) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("learner1");
        restore_directory(&path, &identity(), Backup::open(bytes).unwrap(), plan, SETTINGS)
            .unwrap();
        let directory = Directory::open(&path, &identity()).unwrap();
        let checkpoint = directory.read_checkpoint().unwrap();
        let segments = directory.segments(SETTINGS.0).unwrap();
        let opened = LogFile::open(directory.storage_id(), segments, checkpoint);
        let (epoch, state_machine) = opened.unwrap().1.state.unwrap();
        (dir, epoch, state_machine)
    }

    #[test]
    fn a_learner_has_everything_after_a_restore() {
        let (bytes, state_machine) = backup_of(8);
        let keep = &plan(&state_machine, Indices::Keep, Revisions::Keep);
        let (_dir, epoch, found) = restored(&bytes, keep);
        assert_eq!(found, state_machine);
        assert!(!epoch.has_members());
        assert_eq!(
            (epoch.cluster.as_str(), epoch.number(), epoch.seal()),
            ("new", 1, state_machine.slot())
        );
        assert_eq!(Jump::of(&epoch), None);
        assert_eq!(restored(&bytes, keep).1, epoch, "all learners can be restored");
        assert_ne!(restored(&backup_of(9).0, keep).1, epoch);
    }

    #[test]
    fn all_learners_that_get_a_backup_ask_for_the_same_jump() {
        let (bytes, state_machine) = backup_of(8);
        let plan = plan(&state_machine, Indices::Skip, Revisions::Skip);
        let (_dir, epoch, found) = restored(&bytes, &plan);
        assert_eq!((found.index(), found.hash()), (state_machine.index(), state_machine.hash()));
        assert_eq!(found.format(), FormatVersion::KEYS, "older programs can take part");
        assert_eq!(Jump::of(&epoch), Some((found.slot().next(), plan.jump.unwrap())));
        assert_eq!(restored(&bytes, &plan).1, epoch);
    }

    #[test]
    fn indices_can_be_skipped_while_the_revisions_stay() {
        let (bytes, state_machine) = backup_of(8);
        let skip_to = |to| plan(&state_machine, Indices::SkipTo(Index::new(to)), Revisions::Keep);
        let (_dir, epoch, found) = restored(&bytes, &skip_to(900));
        assert_eq!((found.index(), found.store()), (Index::new(899), state_machine.store()));
        assert_eq!((epoch.seal(), Jump::of(&epoch)), (found.slot(), None));
        assert_ne!(restored(&bytes, &skip_to(901)).1, epoch);
    }

    #[test]
    fn skipped_indices_stay_free_and_nothing_is_forgotten() {
        let (bytes, state_machine) = backup_of(8);
        let plan = plan(&state_machine, Indices::SkipTo(Index::new(1_000_000)), Revisions::Skip);
        let (_dir, epoch, mut found) = restored(&bytes, &plan);
        assert_eq!(
            (epoch.seal(), found.count()),
            (state_machine.slot().next(), state_machine.count())
        );
        let next = deliver(&mut found).delivered;
        assert_eq!(next.first_index, Index::new(1_000_000));
        assert_eq!(StateMachine::from_snapshot(epoch.limits, found.snapshot()).unwrap(), found);
        // The session and the first idempotency key are still remembered, although the skipped
        // indices exceed both windows.
        let repeated = repeat_write(&mut found, 2);
        assert_eq!(repeated, Outcome::Repeated { first: Index::new(1), last: Index::new(2) });
    }

    #[test]
    fn replaced_users_are_stored_with_all_values_and_give_another_epoch() {
        let (bytes, state_machine) = backup_of(8);
        let mut later = Store::default();
        let add = Edit::AddUser("ann".to_owned(), Credential::NoPassword);
        later.apply(&Request::Users(Box::new(add))).unwrap();
        let as_saved = plan(&state_machine, Indices::Skip, Revisions::Skip);
        let plan = Plan { users: Some(later.users().clone()), ..as_saved.clone() };

        let (_dir, epoch, found) = restored(&bytes, &plan);

        assert_eq!((found.store().users(), found.format()), (later.users(), FormatVersion::USERS));
        assert_eq!(found.list_hash(), state_machine.list_hash());
        assert_eq!(epoch.seal(), found.slot());
        assert_ne!(restored(&bytes, &as_saved).1, epoch);
    }

    #[test]
    fn existing_data_and_bad_backups_change_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("learner1");
        let (bytes, _) = backup_of(8);
        let error = restore_to(&path, &bytes[..bytes.len() - 1]).unwrap_err();
        assert_matches!(error, RestoreError::Backup(BackupError::Cut { .. }));
        assert!(!path.exists());
        restore_to(&path, &bytes).unwrap();
        let again = restore_to(&path, &bytes).unwrap_err();
        assert_matches!(again, RestoreError::Occupied { .. });
        let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|it| it.unwrap().path()).collect();
        assert_eq!(left, [path]);
    }
}
