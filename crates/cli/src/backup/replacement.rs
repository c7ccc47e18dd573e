//! Replaces a file that contains secrets or data. Only its owner can read it, and after a crash it
//! is either the old one or the new one.

use std::fs::{self, File};
use std::io;
use std::io::ErrorKind::{InvalidInput, NotFound, PermissionDenied, Unsupported};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The new contents of a file, under another name until they are complete. If it is dropped before,
/// it is deleted.
#[derive(Debug)]
pub(crate) struct Replacement {
    pub(crate) file: File,
    path: PathBuf,
    target: PathBuf,
}

impl Replacement {
    /// Begins the file that will be `target`.
    pub(crate) fn of(target: &Path) -> io::Result<Self> {
        let mut path = target.as_os_str().to_owned();
        path.push(".part");
        // What an earlier attempt left may have another mode, or be a link.
        match fs::remove_file(&path) {
            Err(error) if error.kind() != NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Self { file, path: path.into(), target: target.to_owned() })
    }

    /// Where it is until it is complete.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Gives it its name. When this returns, the contents and the name are on disk.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.path, &self.target)?;
        self.path.clear();
        let dir = self.target.parent().filter(|dir| !dir.as_os_str().is_empty());
        match File::open(dir.unwrap_or_else(|| Path::new("."))).and_then(|dir| dir.sync_all()) {
            // The user may write the directory but not read it, or the file system syncs none.
            // Most then store the name with the file.
            Err(error) if matches!(error.kind(), PermissionDenied | InvalidInput | Unsupported) => {
                self.file.sync_all()
            }
            synced => synced,
        }
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        if !self.path.as_os_str().is_empty() {
            // If it cannot be deleted, the next attempt replaces it.
            drop(fs::remove_file(&self.path));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use super::*;

    #[test]
    fn the_old_file_stays_until_the_new_one_is_finished() {
        let dir = tempfile::tempdir().unwrap();
        let (target, other) = (dir.path().join("a.backup"), dir.path().join("other"));
        fs::write(&target, "old").unwrap();
        fs::write(&other, "other").unwrap();
        drop(Replacement::of(&target).unwrap());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);

        symlink(&other, dir.path().join("a.backup.part")).unwrap();
        let mut new = Replacement::of(&target).unwrap();
        new.file.write_all(b"new").unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"old");
        new.finish().unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"new");
        assert_eq!(fs::metadata(&target).unwrap().mode() & 0o077, 0);
        assert_eq!(fs::read(&other).unwrap(), b"other");
    }
}
