//! Moves files out of the way that may still be needed.
//!
//! `damaged` has the files that a repair has not replaced yet, and the node deletes it afterwards.
//! `outvoted-1` has a state that most learners contradict, and only an operator deletes it. Inside,
//! both look like the directory of a node.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use paxosd_core::paxos::journal::{Generation, StorageError};
use paxosd_core::paxos::log_file::{Checkpoint, Inventory, LogDirectory, SetAside, Volume};
use paxosd_core::paxos::scrub::FileId;
use paxosd_core::types::Slot;

use super::checkpoint;
use super::durable::{self, duplicate, make_directory, sync_directory};
use super::identity::IDENTITY;
use super::newest::Newest;
use super::segments::{self, list, names};
use super::whole::{is_complete, path_of};
use super::{Directory, DiskError, Snapshots, snapshots, volumes};

pub(super) const DAMAGED: &str = "damaged";
const OUTVOTED: &str = "outvoted";

impl Directory {
    /// Whether files are set aside because of damage.
    #[doc(hidden)]
    pub fn has_damaged(&self) -> Result<bool, DiskError> {
        Ok(!damaged_folders(self.path())?.is_empty())
    }

    /// Deletes the saved state of a learner, so that it takes back a newer one that is set aside.
    /// Its segments and volumes stay.
    #[doc(hidden)]
    pub fn drop_state(&self) -> Result<(), DiskError> {
        let snapshots = self.snapshots().all()?.into_iter().map(FileId::Snapshot);
        for file in [FileId::Start, FileId::Checkpoint].into_iter().chain(snapshots) {
            let path = path_of(self.path(), file);
            durable::remove(&path).map_err(DiskError::io("delete", &path))?;
        }
        Ok(())
    }

    /// Keeps all that a learner has for the operator, and leaves it empty. Returns where it is.
    #[doc(hidden)]
    pub fn set_outvoted_aside(&self) -> Result<PathBuf, DiskError> {
        let (dir, to) = (self.path(), unused_folder(self.path(), OUTVOTED));
        // The values go first: after a crash in between, a repair must not use them.
        move_into(dir, &[DAMAGED, volumes::DIRECTORY, segments::DIRECTORY], &to)?;
        Newest::forget(dir)?;
        move_into(dir, &[volumes::START, snapshots::DIRECTORY, checkpoint::NAME], &to)?;
        duplicate(&dir.join(IDENTITY), &to.join(IDENTITY))
            .map_err(DiskError::io("copy into", &to))?;
        Ok(to)
    }
}

impl LogDirectory for Directory {
    fn inventory(&self) -> Result<Inventory, StorageError> {
        let (dir, aside) = (self.path(), self.path().join(DAMAGED));
        let mut files = Inventory::default();
        files.segments.extend(list(&dir.join(segments::DIRECTORY))?);
        files.volumes = volumes::lengths(dir)?;
        files.cuts = self.snapshots().all()?;
        files.has_checkpoint = checkpoint::has_checkpoint(dir);
        files.aside = list(&aside.join(segments::DIRECTORY))?;
        files.aside.extend(volumes::lengths(&aside)?.into_keys().map(Volume::generation_of));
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

    fn take_back(&mut self) -> Result<(), StorageError> {
        if !has_state_aside(self.path()) {
            return Ok(());
        }
        let (dir, aside) = (self.path().to_owned(), self.path().join(DAMAGED));
        self.set_aside(SetAside::Segments)?;
        let volumes = volumes::lengths(&aside)?.into_keys().map(Volume::generation_of);
        let snapshots = Snapshots::of(&aside).all()?.into_iter().rev().map(FileId::Snapshot);
        // The state comes last, so that the next start continues after a crash.
        let files = volumes.map(FileId::Log).chain([FileId::Start, FileId::Checkpoint]);
        for file in files.chain(snapshots) {
            rename(&path_of(&aside, file), &path_of(&dir, file))?;
        }
        Ok(())
    }

    fn set_aside(&mut self, what: SetAside) -> Result<(), StorageError> {
        let (dir, aside, found) = (self.path(), self.path().join(DAMAGED), self.inventory()?);
        let mut files: Vec<FileId> = found.segments.into_iter().map(FileId::Log).collect();
        if what == SetAside::Everything {
            files.extend(found.volumes.into_keys().map(Volume::generation_of).map(FileId::Log));
            files.extend(found.cuts.into_iter().map(FileId::Snapshot));
            files.extend([FileId::Checkpoint, FileId::Start]);
        }
        for file in files {
            let from = path_of(dir, file);
            rename(&from, &path_of(&aside, file))?;
            // If the file had both names already, it still has.
            durable::remove(&from).map_err(DiskError::io("delete", &from))?;
        }
        Ok(Newest::forget(dir)?)
    }
}

/// The newest snapshot that the learner in `dir` has set aside, if it is after `slot`, and sound.
/// It comes without its keys.
#[must_use]
pub fn snapshot_aside(dir: &Path, slot: Slot) -> Option<Checkpoint> {
    let aside = Snapshots::of(&dir.join(DAMAGED));
    let newest = aside.all().ok()?.pop().filter(|cut| cut.slot > slot)?;
    aside.open(newest).ok()?.without_keys().ok()
}

/// Whether the learner in `dir` has no saved state, but can now read one that it has set aside.
pub fn has_state_aside(dir: &Path) -> bool {
    let aside = dir.join(DAMAGED);
    let snapshots = |dir| Snapshots::of(dir).all().unwrap_or_default();
    let mut states =
        snapshots(&aside).into_iter().map(FileId::Snapshot).chain([FileId::Checkpoint]);
    !checkpoint::has_checkpoint(dir)
        && snapshots(dir).is_empty()
        && states.any(|file| is_complete(&aside, file).unwrap_or(false))
}

/// Gives a segment or a volume in `dir` its second name, unless it is missing.
pub(super) fn keep(dir: &Path, file: Generation) -> Result<(), DiskError> {
    let (from, to) = (path_of(dir, FileId::Log(file)), path_of(dir, FileId::Aside(file)));
    let exists = from.try_exists().map_err(DiskError::io("find", &from))?;
    let Some(folder) = to.parent().filter(|_| exists) else { return Ok(()) };
    make_directory(folder)?;
    duplicate(&from, &to).map_err(DiskError::writing("copy", &from, 0))?;
    sync_directory(folder)
}

/// Deletes a segment or a volume that was set aside in `dir`.
pub(super) fn release_one(dir: &Path, file: Generation) -> Result<(), DiskError> {
    let path = path_of(dir, FileId::Aside(file));
    durable::remove(&path).map_err(DiskError::io("delete", &path))
}

/// Deletes all that was set aside in `dir` because of damage.
pub(super) fn release(dir: &Path) -> Result<(), DiskError> {
    damaged_folders(dir)?.iter().try_for_each(|folder| remove_folder(folder))
}

/// Deletes a folder with all in it, if it exists.
pub(super) fn remove_folder(path: &Path) -> Result<(), DiskError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(DiskError::io("delete", path)),
    }
}

/// The folders in `dir` with damaged files.
pub(super) fn damaged_folders(dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    folders(dir, DAMAGED)
}

/// The folders in `dir` with outvoted states.
///
/// # Errors
/// When `dir` cannot be listed.
pub fn outvoted_folders(dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    folders(dir, OUTVOTED)
}

/// Moves those of `names` that exist from `dir` into `to`, durably and in order.
pub(super) fn move_into(
    dir: &Path,
    names: &[impl AsRef<Path>],
    to: &Path,
) -> Result<(), DiskError> {
    names.iter().try_for_each(|name| rename(&dir.join(name), &to.join(name)))
}

fn folders(dir: &Path, kind: &str) -> Result<Vec<PathBuf>, DiskError> {
    let is_numbered = |name: &str| {
        name.split_once('-')
            .is_some_and(|(its, number)| its == kind && number.parse::<u32>().is_ok())
    };
    let mut names = names(dir)?;
    names.sort_unstable();
    Ok(names
        .iter()
        .filter(|name| *name == kind || is_numbered(name))
        .map(|name| dir.join(name))
        .collect())
}

pub(super) fn unused_folder(dir: &Path, kind: &str) -> PathBuf {
    let mut all = (1..=u32::MAX).map(|number| dir.join(format!("{kind}-{number}")));
    all.find(|path| !path.exists()).expect("no directory has billions of folders")
}

/// Moves `from` durably, unless it is missing.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), DiskError> {
    let exists = from.try_exists().map_err(DiskError::io("find", from))?;
    let Some((old, new)) = from.parent().zip(to.parent()).filter(|_| exists) else {
        return Ok(());
    };
    make_directory(new)?;
    fs::rename(from, to).map_err(DiskError::writing("move", from, 0))?;
    sync_directory(new)?;
    sync_directory(old)
}
