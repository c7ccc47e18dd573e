//! Quarantines files that a node can no longer use, but whose data may still be needed.
//!
//! There are two kinds of quarantine folder. Both have the same layout as a node's directory.
//!
//! - `damaged` holds the files that a repair has not replaced yet. The repair salvages their intact
//!   batches, and the node deletes the folder afterwards.
//! - `outvoted-N` holds a learner's state that a majority of the learners contradicts. Only an
//!   operator deletes it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use paxosd_core::paxos::journal::{Generation, StorageError};
use paxosd_core::paxos::log_file::{
    Checkpoint, Inventory, LogDirectory, QuarantineScope, ValueFile,
};
use paxosd_core::paxos::scrub::FileId;
use paxosd_core::types::Slot;

use super::checkpoint;
use super::durable::{self, link_or_copy, make_directory, sync_directory};
use super::end_marker::EndMarker;
use super::identity::IDENTITY_FILE;
use super::segments::{self, list_names, list_segments};
use super::uncached::{is_complete, path_of};
use super::{Directory, DiskError, Snapshots, name_files, snapshots, value_files};

/// The quarantine folder for damaged files, inside a node's directory.
pub(super) const DAMAGED_FOLDER: &str = "damaged";
/// The name, before its `-N` suffix, of a folder that keeps a learner's old state after a majority
/// of the learners has contradicted that state.
const OUTVOTED_FOLDER_PREFIX: &str = "outvoted";

impl Directory {
    /// Returns whether any files are in quarantine because of damage.
    ///
    /// # Errors
    /// When the file system fails.
    pub fn has_damaged(&self) -> Result<bool, DiskError> {
        Ok(!damaged_folders(self.path())?.is_empty())
    }

    /// Deletes a learner's checkpoint, its snapshots, and the `start` file that records where its
    /// log begins. The next opening of the log then restores a newer state from the quarantine
    /// folder. Keeps the log's segments, and the files with the values from deleted slots.
    ///
    /// # Errors
    /// When the file system fails.
    pub fn drop_state(&self) -> Result<(), DiskError> {
        let snapshots = self.snapshots().all()?.into_iter().map(FileId::Snapshot);
        for file in [FileId::Start, FileId::Checkpoint].into_iter().chain(snapshots) {
            let path = path_of(self.path(), file);
            durable::remove(&path).map_err(DiskError::io("delete", &path))?;
        }
        Ok(())
    }

    /// Moves all of a learner's data into a new `outvoted-N` folder, after a majority of the
    /// learners has contradicted its state. This leaves the learner empty, and lets the operator
    /// inspect the data. Returns the path of that folder.
    ///
    /// # Errors
    /// When the file system fails.
    pub fn quarantine_outvoted_state(&self) -> Result<PathBuf, DiskError> {
        let dir = self.path();
        let to = unused_numbered_folder(self.path(), OUTVOTED_FOLDER_PREFIX);
        // Move the files that contain values first. If a crash interrupts the move, a later repair
        // must not recover values from this state, which the other learners have contradicted.
        let with_values =
            [name_files::FOLDER, DAMAGED_FOLDER, value_files::DIRECTORY, segments::DIRECTORY];
        move_into(dir, &with_values, &to)?;
        EndMarker::delete(dir)?;
        move_into(
            dir,
            &[value_files::START_FILE, snapshots::DIRECTORY, checkpoint::FILE_NAME],
            &to,
        )?;
        link_or_copy(&dir.join(IDENTITY_FILE), &to.join(IDENTITY_FILE))
            .map_err(DiskError::io("copy into", &to))?;
        Ok(to)
    }
}

impl LogDirectory for Directory {
    fn inventory(&self) -> Result<Inventory, StorageError> {
        let dir = self.path();
        let quarantine_dir = self.path().join(DAMAGED_FOLDER);
        let mut files = Inventory::default();
        files.segments.extend(list_segments(&dir.join(segments::DIRECTORY))?);
        files.volumes = value_files::lengths_by_number(dir)?;
        files.cuts = self.snapshots().all()?;
        files.has_checkpoint = checkpoint::has_checkpoint(dir);
        files.aside = list_segments(&quarantine_dir.join(segments::DIRECTORY))?;
        files.aside.extend(
            value_files::lengths_by_number(&quarantine_dir)?
                .into_keys()
                .map(ValueFile::generation_of),
        );
        Ok(files)
    }

    fn load(&self, file: FileId) -> Result<Option<Checkpoint>, StorageError> {
        let loaded = if let FileId::Snapshot(cut) = file {
            self.snapshots().load(cut)
        } else {
            self.read_checkpoint()
        };
        match loaded {
            Err(error) if error.is_damage() => Ok(None),
            loaded => Ok(loaded?),
        }
    }

    fn restore_quarantined_state(&mut self) -> Result<(), StorageError> {
        if !has_quarantined_state(self.path()) {
            return Ok(());
        }
        let dir = self.path().to_owned();
        let quarantine_dir = self.path().join(DAMAGED_FOLDER);
        self.set_aside(QuarantineScope::Segments)?;
        let volumes = value_files::lengths_by_number(&quarantine_dir)?
            .into_keys()
            .map(ValueFile::generation_of);
        let snapshots = Snapshots::in_node_directory(&quarantine_dir)
            .all()?
            .into_iter()
            .rev()
            .map(FileId::Snapshot);
        // Move the checkpoint and the snapshots last. Until one of them is back,
        // `has_quarantined_state` stays true, so the next start resumes the move after a crash.
        let files = volumes.map(FileId::Log).chain([FileId::Start, FileId::Checkpoint]);
        for file in files.chain(snapshots) {
            rename_durably(&path_of(&quarantine_dir, file), &path_of(&dir, file))?;
        }
        Ok(())
    }

    fn set_aside(&mut self, scope: QuarantineScope) -> Result<(), StorageError> {
        let dir = self.path();
        let quarantine_dir = self.path().join(DAMAGED_FOLDER);
        let found = self.inventory()?;
        let mut files: Vec<FileId> = found.segments.into_iter().map(FileId::Log).collect();
        if scope == QuarantineScope::Everything {
            files.extend(found.volumes.into_keys().map(ValueFile::generation_of).map(FileId::Log));
            files.extend(found.cuts.into_iter().map(FileId::Snapshot));
            files.extend([FileId::Checkpoint, FileId::Start]);
        }
        for file in files {
            let from = path_of(dir, file);
            rename_durably(&from, &path_of(&quarantine_dir, file))?;
            // If both paths were already hard links to the same file, the rename did nothing, so
            // the old name must be removed explicitly.
            durable::remove(&from).map_err(DiskError::io("delete", &from))?;
        }
        Ok(EndMarker::delete(dir)?)
    }
}

/// Returns the newest quarantined snapshot of the learner in `dir`, if that snapshot is intact and
/// later than `slot`. The keys of the key-value store are not loaded.
#[must_use]
pub fn quarantined_snapshot(dir: &Path, slot: Slot) -> Option<Checkpoint> {
    let snapshots = Snapshots::in_node_directory(&dir.join(DAMAGED_FOLDER));
    let newest = snapshots.all().ok()?.pop().filter(|cut| cut.slot > slot)?;
    snapshots.open(newest).ok()?.load_without_keys().ok()
}

/// Returns whether the learner in `dir` can get its state back from quarantine. That is the case if
/// it has neither a checkpoint nor a snapshot, but a quarantined one has become readable again.
pub fn has_quarantined_state(dir: &Path) -> bool {
    let quarantine_dir = dir.join(DAMAGED_FOLDER);
    let snapshots = |dir| Snapshots::in_node_directory(dir).all().unwrap_or_default();
    let mut states =
        snapshots(&quarantine_dir).into_iter().map(FileId::Snapshot).chain([FileId::Checkpoint]);
    !checkpoint::has_checkpoint(dir)
        && snapshots(dir).is_empty()
        && states.any(|file| is_complete(&quarantine_dir, file).unwrap_or(false))
}

/// Durably links or copies a segment or value file of `dir` into quarantine, so that its data
/// survives when the log deletes the original. Does nothing if the file is missing.
pub(super) fn link_into_quarantine(dir: &Path, file: Generation) -> Result<(), DiskError> {
    let from = path_of(dir, FileId::Log(file));
    let to = path_of(dir, FileId::Aside(file));
    let exists = from.try_exists().map_err(DiskError::io("find", &from))?;
    let Some(folder) = to.parent().filter(|_| exists) else { return Ok(()) };
    make_directory(folder)?;
    link_or_copy(&from, &to).map_err(DiskError::io_needing_space("copy", &from, 0))?;
    sync_directory(folder)
}

/// Deletes one quarantined segment or value file of the node's directory `dir`.
pub(super) fn delete_quarantined_file(dir: &Path, file: Generation) -> Result<(), DiskError> {
    let path = path_of(dir, FileId::Aside(file));
    durable::remove(&path).map_err(DiskError::io("delete", &path))
}

/// Deletes all quarantine folders for damaged files in `dir`. The `outvoted-N` folders are kept,
/// because only an operator may delete them.
pub(super) fn delete_damaged_folders(dir: &Path) -> Result<(), DiskError> {
    damaged_folders(dir)?.iter().try_for_each(|folder| remove_folder(folder))
}

/// Recursively deletes a folder. A missing folder is not an error.
pub(super) fn remove_folder(path: &Path) -> Result<(), DiskError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(DiskError::io("delete", path)),
    }
}

/// Returns the quarantine folders for damaged files in `dir`: `damaged` and `damaged-N`.
pub(super) fn damaged_folders(dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    folders_with_prefix(dir, DAMAGED_FOLDER)
}

/// Returns the `outvoted-N` folders in `dir`, each of which holds a learner's state that the other
/// learners contradicted.
///
/// # Errors
/// When `dir` cannot be listed.
pub fn outvoted_folders(dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    folders_with_prefix(dir, OUTVOTED_FOLDER_PREFIX)
}

/// Moves the entries `names` from `dir` into `to`, skipping missing ones. Each move is durable
/// before the next begins, so callers can rely on the order after a crash.
pub(super) fn move_into(
    dir: &Path,
    names: &[impl AsRef<Path>],
    to: &Path,
) -> Result<(), DiskError> {
    names.iter().try_for_each(|name| rename_durably(&dir.join(name), &to.join(name)))
}

/// Returns the paths in `dir` that are named `kind` or `kind-N`, sorted by name.
fn folders_with_prefix(dir: &Path, kind: &str) -> Result<Vec<PathBuf>, DiskError> {
    let is_numbered = |name: &str| {
        name.split_once('-')
            .is_some_and(|(prefix, number)| prefix == kind && number.parse::<u32>().is_ok())
    };
    let mut names = list_names(dir)?;
    names.sort_unstable();
    Ok(names
        .iter()
        .filter(|name| *name == kind || is_numbered(name))
        .map(|name| dir.join(name))
        .collect())
}

/// Returns the first of the paths `kind-1`, `kind-2`, ... in `dir` that does not exist yet.
pub(super) fn unused_numbered_folder(dir: &Path, kind: &str) -> PathBuf {
    let mut all = (1..=u32::MAX).map(|number| dir.join(format!("{kind}-{number}")));
    all.find(|path| !path.exists()).expect("no directory has billions of folders")
}

/// Durably renames `from` to `to`, creating the parent of `to` if necessary. Does nothing if `from`
/// is missing, so an interrupted sequence of moves can be repeated.
pub(super) fn rename_durably(from: &Path, to: &Path) -> Result<(), DiskError> {
    let exists = from.try_exists().map_err(DiskError::io("find", from))?;
    let Some((old_parent, new_parent)) = from.parent().zip(to.parent()).filter(|_| exists) else {
        return Ok(());
    };
    make_directory(new_parent)?;
    fs::rename(from, to).map_err(DiskError::io_needing_space("move", from, 0))?;
    // Sync the new name before the removal of the old one, so that a crash cannot lose both.
    sync_directory(new_parent)?;
    sync_directory(old_parent)
}
