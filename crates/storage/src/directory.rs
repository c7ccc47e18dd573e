//! A node's storage directory. Only one process can use it at a time, and it always belongs to the
//! same node of the same cluster.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use paxosd_core::paxos::log_file::{Checkpoint, LogFile};
use paxosd_core::types::{NewerFormat, Role, StorageId};
use rustix::fs::{FlockOperation, flock};
use rustix::system::uname;

use super::checkpoint::CheckpointDraft;
use super::direct::WriteMode;
use super::durable::{deny_other_users, sync_directory};
use super::identity::{new_storage_id, read_identity, recover_storage_id, write_identity};
use super::restore::check_no_unfinished_restore;
use super::{DiskError, Identity, Reader, Segments, Snapshots, is_full, read_checkpoint};

pub(super) const LOCK_FILE: &str = "lock";

/// The locked storage directory of one node.
///
/// Opening the directory takes an exclusive lock, and checks that `identity.json` names the
/// expected node. An acceptor then opens its journal with [`Directory::segments`]. A learner reads
/// its checkpoint, opens its log on the segments, and calls [`Directory::take_over`].
///
/// The lock is released when this value and all [`Segments`] opened from it are dropped.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    /// The cluster, id and role of the node that owns the directory.
    identity: Identity,
    /// The storage id from `identity.json`: a random id that was chosen when the directory was
    /// created.
    pub(super) storage: StorageId,
    /// A copy of the storage id, shared with the thread that repairs the identity file.
    shared_storage_id: Arc<Mutex<StorageId>>,
    /// Whether the directory was missing or empty when it was opened.
    is_new: bool,
    /// Reads the directory's segments and value files, from any thread.
    reader: Reader,
    /// The checkpoint that is being written, if any.
    pub(super) draft: Option<CheckpointDraft>,
    /// Whether a learner's only snapshot may stay a hard link to the checkpoint. Normally the link
    /// is replaced with a real copy, so that one bad sector cannot destroy both files.
    pub(super) allows_hard_linked_snapshot: bool,
    /// The locked lock file, which keeps other processes out of the directory.
    lock: Arc<File>,
}

impl Directory {
    /// Locks the directory at `path` for `identity`. Creates the directory if necessary.
    ///
    /// # Errors
    /// When another process uses the directory, it belongs to another node, role or cluster, its
    /// identity file is missing or damaged, or the disk returns an error.
    pub fn open(path: &Path, identity: &Identity) -> Result<Self, DiskError> {
        Self::open_with(path, identity, Err)
    }

    /// Like [`Directory::open`], for a node that is starting. Rewrites a missing or damaged
    /// identity file, and refuses a directory with an unfinished restore.
    ///
    /// Also returns whether the identity file had to be rewritten.
    ///
    /// # Errors
    /// As [`Directory::open`], and for an unfinished restore.
    pub fn open_repairing(path: &Path, identity: &Identity) -> Result<(Self, bool), DiskError> {
        check_no_unfinished_restore(path)?;
        let mut was_damaged = false;
        let directory = Self::open_with(path, identity, |error| {
            was_damaged = error.is_damage() || matches!(error, DiskError::Unidentified { .. });
            let storage = was_damaged.then(|| recover_storage_id(path, identity)).flatten();
            write_identity(path, identity, storage.ok_or(error)?)
        })?;
        Ok((directory, was_damaged))
    }

    /// Locks the directory and reads its storage id. If the identity file cannot be used, calls
    /// `repair` with the error, which either returns the storage id or fails.
    fn open_with(
        path: &Path,
        identity: &Identity,
        repair: impl FnOnce(DiskError) -> Result<StorageId, DiskError>,
    ) -> Result<Self, DiskError> {
        let failed = || DiskError::io("create the directory", path);
        fs::create_dir_all(path.parent().unwrap_or(path)).map_err(failed())?;
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed())?;
        // Values and keys may be secrets, and a directory that existed before may have files that
        // everybody can read.
        deny_other_users(path);
        let lock = Arc::new(lock_exclusive(path)?);
        // An acceptor with a damaged journal switches to a replacement ("standby") identity. A
        // crash during that switch can leave no identity file, so finish the switch before reading
        // the file.
        super::standby::finish_standby_adoption(path)?;
        let (storage, is_new) = match read_identity(path, identity) {
            Ok(Some(storage)) => (storage, false),
            Ok(None) => (write_identity(path, identity, new_storage_id())?, true),
            Err(error) => (repair(error)?, false),
        };
        // An earlier process may have been killed after it renamed a file here, such as the
        // identity file, but before it synced the directory.
        sync_directory(path)?;
        let identity = identity.clone();
        let reader = Reader::new(path);
        let path = path.to_owned();
        let shared_storage_id = Arc::new(Mutex::new(storage));
        Ok(Self {
            path,
            identity,
            storage,
            shared_storage_id,
            is_new,
            reader,
            draft: None,
            allows_hard_linked_snapshot: false,
            lock,
        })
    }

    pub(super) const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Blocks repairs of the identity file while the guard is held. Hold it to change the storage
    /// id, or a concurrent repair could write the old id back.
    pub(super) fn lock_storage_id(&self) -> MutexGuard<'_, StorageId> {
        self.shared_storage_id.lock()
    }

    /// Returns a function that checks the identity file and rewrites it if it is missing or
    /// damaged. The function can run on another thread, and returns whether it rewrote the file.
    pub fn identity_repair(&self) -> impl Fn() -> Result<bool, DiskError> + Clone + use<> {
        let path = self.path.clone();
        let identity = self.identity.clone();
        let storage = self.shared_storage_id.clone();
        move || {
            let storage = storage.lock();
            match read_identity(&path, &identity) {
                Err(error)
                    if error.is_damage() || matches!(error, DiskError::Unidentified { .. }) =>
                {
                    write_identity(&path, &identity, *storage).map(|_| true)
                }
                read => read.map(|_| false),
            }
        }
    }

    /// Returns a reader for this directory's files. The reader stays valid when the segments are
    /// reopened.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// Discards the partly written checkpoint, if there is one.
    pub fn drop_draft(&mut self) {
        self.draft = None;
    }

    /// The path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The storage id, which was chosen at random when the directory was created.
    #[must_use]
    pub const fn storage_id(&self) -> StorageId {
        self.storage
    }

    /// Whether [`Directory::open`] found the directory missing or empty, and initialized it.
    #[must_use]
    pub const fn is_new(&self) -> bool {
        self.is_new
    }

    /// Returns whether the directory is on the root file system, or `true` if that cannot be
    /// determined. This is the case, for example, if the data volume has failed to mount.
    #[must_use]
    pub fn is_on_root_disk(&self) -> bool {
        let device = |path: &Path| fs::metadata(path).map(|it| it.dev());
        match (device(&self.path), device(Path::new("/"))) {
            (Ok(own), Ok(root)) => own == root,
            (Err(_), _) | (_, Err(_)) => true,
        }
    }

    /// Opens the segment files of this directory. New segments will have `segment_bytes` bytes.
    /// Drop the returned value before calling this method again.
    ///
    /// # Errors
    /// When the disk returns an error.
    pub fn segments(&self, segment_bytes: u64) -> Result<Segments, DiskError> {
        let write_mode = match self.identity.role {
            Role::Acceptor => WriteMode::Direct,
            // A learner serves reads from its log, so the log should be in the page cache.
            Role::Learner | Role::Proposer | Role::Client => WriteMode::Cached,
        };
        Segments::open(&self.path, self.reader(), segment_bytes, write_mode, Arc::clone(&self.lock))
    }

    /// The snapshots in this directory.
    #[must_use]
    pub fn snapshots(&self) -> Snapshots {
        Snapshots::in_node_directory(&self.path)
    }

    /// Completes the opening of a learner's `log`, which must just have been opened on this
    /// directory's segments. Tells `log` about its other files: the `start` file, which records
    /// where the log begins, the snapshots, and the files that keep the values from deleted slots.
    ///
    /// # Errors
    /// When a file that the log needs is missing or damaged.
    pub fn take_over(&self, log: LogFile<Segments>) -> Result<LogFile<Segments>, DiskError> {
        super::value_files::register_files(&self.path, log)
    }

    /// Reads the checkpoint, if there is one.
    ///
    /// # Errors
    /// The same as for [`read_checkpoint`].
    pub fn read_checkpoint(&self) -> Result<Option<Checkpoint>, DiskError> {
        read_checkpoint(&self.path)
    }

    /// Reads the checkpoint. If the checkpoint is unreadable, falls back to the newest intact
    /// snapshot. Returns `None` if there is no checkpoint, or no snapshot to fall back to.
    ///
    /// # Errors
    /// When the snapshots cannot be listed.
    pub fn newest_checkpoint(&self) -> Result<Option<Checkpoint>, DiskError> {
        newest_checkpoint(&self.path)
    }
}

/// Implements [`Directory::newest_checkpoint`] for a directory that need not be open.
pub(super) fn newest_checkpoint(dir: &Path) -> Result<Option<Checkpoint>, DiskError> {
    let error = match read_checkpoint(dir) {
        Ok(checkpoint) => return Ok(checkpoint),
        Err(error) if NewerFormat::is_cause_of(&error) => return Err(error),
        Err(error) => error,
    };
    tracing::warn!(%error, "cannot read the checkpoint; replaying more of the log instead");
    let snapshots = Snapshots::in_node_directory(dir);
    Ok(snapshots.all()?.iter().rev().find_map(|cut| snapshots.load(*cut).ok().flatten()))
}

/// Takes the exclusive lock on `dir`, and records this process's id and host in the lock file. The
/// kernel releases the lock when the process exits.
fn lock_exclusive(dir: &Path) -> Result<File, DiskError> {
    let path = dir.join(LOCK_FILE);
    let mut file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(DiskError::io("open", &path))?;
    acquire_flock(&mut file, dir, FlockOperation::NonBlockingLockExclusive)?;
    let holder = format!("{} {}\n", std::process::id(), hostname());
    match file.set_len(0).and_then(|()| file.write_all(holder.as_bytes())) {
        // Ignore a full disk. The text only names the lock's holder in another process's error
        // message, so it must not prevent the start.
        Err(error) if !is_full(&error) => Err(DiskError::io("write", &path)(error)),
        Ok(()) | Err(_) => Ok(file),
    }
}

/// Takes a shared lock on the directory of a stopped node, without modifying the directory. The
/// lock keeps the node from starting, but admits other readers.
pub(super) fn lock_shared(dir: &Path) -> Result<File, DiskError> {
    let path = dir.join(LOCK_FILE);
    let opened = match File::open(&path) {
        // A running node would have created the lock file, so no node is running here.
        Err(error) if error.kind() == io::ErrorKind::NotFound => File::open(dir),
        opened => opened,
    };
    let mut file = opened.map_err(DiskError::io("open", &path))?;
    // Take a shared lock, because the file is open read-only. An exclusive lock needs a writable
    // file, at least on NFS.
    acquire_flock(&mut file, dir, FlockOperation::NonBlockingLockShared)?;
    Ok(file)
}

/// Applies `flock` to `file`, the lock file of `dir`. On a conflict, the error names the holder.
fn acquire_flock(file: &mut File, dir: &Path, operation: FlockOperation) -> Result<(), DiskError> {
    match flock(&*file, operation) {
        Ok(()) => Ok(()),
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let mut text = String::new();
            // The process that holds the lock may be writing the file right now. In that case, the
            // error does not name that process.
            let holder =
                file.read_to_string(&mut text).ok().and_then(|_| describe_lock_holder(&text));
            Err(DiskError::InUse { path: dir.to_owned(), holder })
        }
        Err(error) => Err(DiskError::io("lock", &dir.join(LOCK_FILE))(error)),
    }
}

/// The name of this machine, container or pod.
fn hostname() -> String {
    uname().nodename().to_string_lossy().into_owned()
}

/// Describes the lock's holder, given the `text` of the lock file. Returns `None` if the line is
/// incomplete.
fn describe_lock_holder(text: &str) -> Option<String> {
    let (pid, host) = text.strip_suffix('\n')?.split_once(' ')?;
    let pid: u32 = pid.parse().ok()?;
    Some(format!("process {pid} on {}", host.escape_debug()))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use paxosd_core::paxos::journal::{Generation, Storage};
    use paxosd_core::types::NodeId;

    use super::*;
    use crate::identity::*;

    #[test]
    fn a_directory_keeps_its_identity() {
        let (_temp, path) = temp_node_path();
        let first = Directory::open(&path, &acceptor(4)).unwrap();
        assert!(first.is_new());
        let id = first.storage_id();
        drop(first);
        let second = Directory::open(&path, &acceptor(4)).unwrap();
        assert_eq!((second.storage_id(), second.is_new()), (id, false));
        drop(second);
        fs::remove_dir_all(&path).unwrap();
        assert_ne!(Directory::open(&path, &acceptor(4)).unwrap().storage_id(), id);
    }

    #[test]
    fn each_directory_that_may_be_new_is_synced() {
        let temp = tempfile::tempdir().unwrap();
        let top = fs::canonicalize(temp.path()).unwrap();
        let nested = top.join("srv").join("paxos");
        fs::create_dir_all(nested.join("node")).unwrap();
        let found = ancestors_to_sync(&nested.join("node")).unwrap();
        assert_eq!(found[..3], [nested, top.join("srv"), top]);
        // The search stops at the mount point: other file systems cannot lose the directory.
        assert_eq!(ancestors_to_sync(Path::new("/proc/self")).unwrap(), [Path::new("/proc")]);
    }

    #[test]
    fn a_second_process_is_refused_and_learns_who_uses_the_directory() {
        let (_temp, path) = temp_node_path();
        let first = Directory::open(&path, &acceptor(4)).unwrap();
        let segments = first.segments(4096).unwrap();
        drop(first);
        let error = Directory::open(&path, &acceptor(4)).unwrap_err();
        let holder = format!("(process {} on {})", std::process::id(), hostname());
        assert_matches!(error, DiskError::InUse { .. });
        assert!(error.to_string().ends_with(&holder), "{error} does not end with {holder}");
        drop(segments);
        Directory::open(&path, &acceptor(4)).unwrap();
    }

    #[test]
    fn a_process_that_is_still_writing_its_name_is_not_named() {
        assert_eq!(
            describe_lock_holder("7 acceptor1\n").as_deref(),
            Some("process 7 on acceptor1")
        );
        for half in ["", "7", "7\n", "7 accep", "seven acceptor1\n"] {
            assert_eq!(describe_lock_holder(half), None, "{half:?}");
        }
    }

    #[test]
    fn another_node_role_or_cluster_is_refused_with_both_names() {
        let (_temp, path) = temp_node_path();
        drop(Directory::open(&path, &acceptor(4)).unwrap());
        let others = [
            acceptor(5),
            Identity { role: Role::Learner, ..acceptor(4) },
            Identity { cluster: "other".to_owned(), ..acceptor(4) },
        ];
        for other in others {
            let message = Directory::open(&path, &other).unwrap_err().to_string();
            assert!(message.contains("acceptor 4 of cluster `demo`"), "{message}");
            assert!(message.contains(&other.to_string()), "{message}");
        }
    }

    #[test]
    fn data_without_an_identity_is_refused() {
        let (_temp, path) = temp_node_path();
        let directory = Directory::open(&path, &acceptor(4)).unwrap();
        directory.segments(4096).unwrap().create(Generation::FIRST).unwrap();
        drop(directory);
        fs::remove_file(path.join(IDENTITY_FILE)).unwrap();
        let error = Directory::open(&path, &acceptor(4)).unwrap_err();
        assert_matches!(error, DiskError::Unidentified { found: "segments", .. });
    }

    #[test]
    fn a_damaged_identity_or_one_of_another_format_is_refused() {
        let (_temp, path) = temp_node_path();
        drop(Directory::open(&path, &acceptor(4)).unwrap());
        let file = path.join(IDENTITY_FILE);
        let text = fs::read_to_string(&file).unwrap();
        for damage in [text.replace("\"format\": 2", "\"format\": 1"), text[..40].to_owned()] {
            fs::write(&file, damage).unwrap();
            let error = Directory::open(&path, &acceptor(4)).unwrap_err();
            assert_matches!(error, DiskError::Damaged { .. });
        }
        fs::write(&file, r#"{"format": 1, "of": "another time"}"#).unwrap();
        let error = Directory::open(&path, &acceptor(4)).unwrap_err();
        assert!(error.to_string().contains("its format is 1, not 2"), "{error}");
    }

    #[test]
    fn an_identity_with_any_damage_is_refused_or_unchanged() {
        let (_temp, path) = temp_node_path();
        let storage = Directory::open(&path, &acceptor(4)).unwrap().storage_id();
        let file = path.join(IDENTITY_FILE);
        let intact = fs::read(&file).unwrap();
        let flips = (0..intact.len()).flat_map(|byte| (0..8).map(move |bit| (byte, bit)));
        let flipped = flips.map(|(byte, bit)| {
            let mut text = intact.clone();
            text[byte] ^= 1 << bit;
            text
        });
        let truncated = (0..intact.len()).map(|byte| intact[..byte].to_vec());
        for corrupted in flipped.chain(truncated) {
            fs::write(&file, &corrupted).unwrap();
            match read_identity(&path, &acceptor(4)) {
                Ok(found) => assert_eq!(found, Some(storage), "{}", corrupted.escape_ascii()),
                Err(error) => assert_matches!(error, DiskError::Damaged { .. }),
            }
        }
    }

    fn temp_node_path() -> (tempfile::TempDir, PathBuf) {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("data").join("node");
        (temp, path)
    }

    fn acceptor(node: u64) -> Identity {
        let node = NodeId::new(node).unwrap();
        Identity { cluster: "demo".to_owned(), node, role: Role::Acceptor }
    }
}
