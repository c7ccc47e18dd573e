//! Changes files and directories so that a crash leaves either the old state or the new one.

use std::fs::{self, File};
use std::io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::DiskError;

/// The new contents of a file, under a temporary name until they are complete. Dropping it deletes
/// them, because a full disk needs the space.
///
/// If two writers overlap, the later one takes the temporary name, and the earlier one fails.
#[derive(Debug)]
pub struct Replacement {
    /// Takes the contents.
    pub file: File,
    name: TemporaryName,
}

/// A replacement's name until the rename. Callers get it only after a sync.
#[derive(Debug)]
pub struct TemporaryName {
    path: PathBuf,
    target: PathBuf,
    inode: u64,
}

impl Replacement {
    /// Begins the file that will be `target`, under the name `temporary`.
    ///
    /// # Errors
    /// When it cannot be created.
    pub fn begin(target: &Path, temporary: &Path) -> io::Result<Self> {
        Self::create(target, temporary.into(), 0o666)
    }

    /// Begins a file that only its owner can read, as `TARGET.part`.
    ///
    /// # Errors
    /// When it cannot be created.
    pub fn private(target: &Path) -> io::Result<Self> {
        let mut path = target.as_os_str().to_owned();
        path.push(".part");
        Self::create(target, path.into(), 0o600)
    }

    /// Where it is until it is complete.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.name.path
    }

    /// Checks that the temporary name still leads to this file.
    ///
    /// # Errors
    /// When a later writer has taken the name, or the disk fails.
    pub fn check_name(&self) -> io::Result<()> {
        if inode_at(self.path())? == Some(self.file.metadata()?.ino()) {
            return Ok(());
        }
        Err(io::Error::other("another process has begun to write it, or has deleted it"))
    }

    /// Syncs the contents and closes the file. Some network shares rename no open file.
    ///
    /// # Errors
    /// When the disk fails, or is full, or a later writer has the name. The target is unchanged.
    pub fn sync(self) -> io::Result<TemporaryName> {
        self.file.sync_all()?;
        self.check_name()?;
        Ok(self.name)
    }

    /// Syncs and renames a file in a directory of the user's, and syncs that directory if possible.
    ///
    /// # Errors
    /// When the disk fails, or is full.
    pub fn finish(self) -> io::Result<()> {
        let target = self.name.target.clone();
        self.sync()?.rename()?;
        let dir = target.parent().filter(|dir| !dir.as_os_str().is_empty());
        match File::open(dir.unwrap_or_else(|| Path::new("."))).and_then(|dir| dir.sync_all()) {
            // The user may write the directory but not read it, or the file system syncs none.
            // Most then store the name with the file.
            Err(error) if matches!(error.kind(), PermissionDenied | InvalidInput | Unsupported) => {
                File::options().write(true).open(&target)?.sync_all()
            }
            synced => synced,
        }
    }

    fn create(target: &Path, path: PathBuf, mode: u32) -> io::Result<Self> {
        // What a crash has left may have another mode, or a second name as a snapshot.
        remove(&path)?;
        let file = File::options().write(true).create_new(true).mode(mode).open(&path)?;
        let inode = file.metadata()?.ino();
        Ok(Self { file, name: TemporaryName { path, target: target.into(), inode } })
    }
}

impl TemporaryName {
    /// Replaces the target. That is durable once the caller has synced its directory.
    ///
    /// # Errors
    /// When the disk fails, or is full.
    pub fn rename(self) -> io::Result<()> {
        fs::rename(&self.path, &self.target)
    }
}

impl Drop for TemporaryName {
    fn drop(&mut self) {
        if inode_at(&self.path).is_ok_and(|it| it == Some(self.inode)) {
            // If it cannot be deleted, the next attempt replaces it.
            drop(fs::remove_file(&self.path));
        }
    }
}

/// Durably replaces the file `name` in `dir` with `parts`.
pub(super) fn replace(dir: &Path, name: &str, parts: &[&[u8]]) -> Result<(), DiskError> {
    let beside = dir.join(format!("{name}.tmp"));
    let bytes = parts.iter().map(|part| u64::try_from(part.len()).unwrap_or(u64::MAX)).sum();
    let writing = |act| DiskError::writing(act, &beside, bytes);
    let mut new = Replacement::begin(&dir.join(name), &beside).map_err(writing("create"))?;
    parts.iter().try_for_each(|part| new.file.write_all(part)).map_err(writing("write"))?;
    new.sync().map_err(writing("sync"))?.rename().map_err(writing("rename"))?;
    sync_directory(dir)
}

/// The same for a file outside the directories of the nodes.
///
/// # Errors
/// When the disk fails, or is full.
pub fn replace_file(path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
    let path = std::path::absolute(path).map_err(DiskError::io("find", path))?;
    let dir = path.parent().unwrap_or(&path);
    make_directory(dir)?;
    replace(dir, &path.file_name().unwrap_or_default().to_string_lossy(), &[bytes])
}

/// Creates the directory `path` durably, with those above it, unless it exists.
pub(super) fn make_directory(path: &Path) -> Result<(), DiskError> {
    let Some(parent) = path.parent().filter(|_| !path.exists()) else { return Ok(()) };
    make_directory(parent)?;
    fs::create_dir(path).map_err(DiskError::writing("create the directory", path, 0))?;
    sync_directory(parent)
}

/// Makes the file names in `dir` durable.
pub(super) fn sync_directory(dir: &Path) -> Result<(), DiskError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(DiskError::io("sync the directory", dir))
}

/// Gives the file `from` a second name. Where that is not possible, copies it.
pub(super) fn duplicate(from: &Path, to: &Path) -> io::Result<()> {
    remove(to)?;
    if fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    let mut from = File::open(from)?;
    let mut new = Replacement::create(to, to.with_extension("tmp"), from.metadata()?.mode())?;
    io::copy(&mut from, &mut new.file)?;
    new.sync()?.rename()
}

/// Removes a file, if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn inode_at(path: &Path) -> io::Result<Option<u64>> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => Ok(Some(found?.ino())),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn the_old_file_stays_until_the_new_one_is_finished() {
        let dir = tempfile::tempdir().unwrap();
        let (target, other) = (dir.path().join("a.backup"), dir.path().join("other"));
        fs::write(&target, "old").unwrap();
        fs::write(&other, "other").unwrap();
        drop(Replacement::private(&target).unwrap());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);

        symlink(&other, dir.path().join("a.backup.part")).unwrap();
        let mut new = Replacement::private(&target).unwrap();
        new.file.write_all(b"new").unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"old");
        new.finish().unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"new");
        assert_eq!(fs::metadata(&target).unwrap().mode() & 0o077, 0);
        assert_eq!(fs::read(&other).unwrap(), b"other");
    }

    #[test]
    fn of_two_writers_the_earlier_one_neither_renames_nor_deletes_the_file_of_the_later_one() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("a.backup");
        fs::write(&target, "old").unwrap();
        let earlier = Replacement::private(&target).unwrap();
        let mut later = Replacement::private(&target).unwrap();

        earlier.finish().unwrap_err();
        assert_eq!(fs::read(&target).unwrap(), b"old");
        later.file.write_all(b"new").unwrap();
        later.finish().unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"new");
    }

    #[test]
    fn a_failed_replacement_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("taken")).unwrap();
        replace(dir.path(), "taken", &[b"new"]).unwrap_err();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
