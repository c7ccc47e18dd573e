//! Stores the objects of an archive in a directory, which is often a network mount.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use paxosd_core::backup::archive::Chain;
use paxosd_storage::Replacement;

use super::bucket::Listing;
use crate::output::print_to_stderr;

/// The file that lists the file systems that are currently mounted.
const CURRENT_MOUNTS_FILE: &str = "/proc/self/mounts";
/// The file that lists the file systems that should be mounted.
const FSTAB: &str = "/etc/fstab";

/// The suffix of an object's file while it is being written.
const UNFINISHED_SUFFIX: &str = "#1";

/// A directory that stores the objects of an archive as files.
pub(super) struct Folder {
    pub(super) path: PathBuf,
    /// The mount point that contains `path`, if it must be mounted. Without the mount, `path` would
    /// silently refer to another disk.
    required_mount_point: Option<PathBuf>,
    /// Ensures that the warning about a file system that cannot sync directories is printed once.
    directory_sync_warning: Once,
}

impl Folder {
    /// Opens the directory at `path`. If `is_for_writing` is set, a missing directory is created.
    pub(super) fn open(path: &Path, is_for_writing: bool) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let existing = path.ancestors().find_map(|it| it.canonicalize().ok()).unwrap_or_default();
        // Access the directory first, to trigger an automount.
        drop(fs::read_dir(&existing));
        let mount =
            mount_point_in(CURRENT_MOUNTS_FILE, &existing).max(mount_point_in(FSTAB, &existing));
        let folder = Self {
            path: existing,
            required_mount_point: mount,
            directory_sync_warning: Once::new(),
        };
        folder.check_mount()?;
        if is_for_writing {
            DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        }
        fs::read_dir(&path)?;
        Ok(Self { path: path.canonicalize()?, ..folder })
    }

    /// Stores the concatenated `pieces` as the object `name`.
    pub(super) fn put(&self, name: &str, pieces: &[Bytes]) -> io::Result<()> {
        self.check_mount()?;
        let [path, temporary] =
            ["", UNFINISHED_SUFFIX].map(|end| self.path.join(format!("{name}{end}")));
        let chain = path.parent().unwrap_or(&self.path);
        if !chain.is_dir() {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
            fs::create_dir_all(chain)?;
            self.sync_directory(&self.path)?;
        }
        let mut new = Replacement::begin(&path, &temporary)?;
        pieces.iter().try_for_each(|piece| new.file.write_all(piece))?;
        new.sync()?.rename()?;
        self.sync_directory(chain)
    }

    /// Returns the contents of the object `name`.
    pub(super) fn get(&self, name: &str) -> io::Result<Bytes> {
        let mut read = fs::read(self.path.join(name));
        // Retry with pauses: while its server is down, a network share can return the same error as
        // a bad sector.
        for pause_s in [1, 3, 9] {
            if read.as_ref().is_err_and(|error| {
                ![ErrorKind::NotFound, ErrorKind::PermissionDenied].contains(&error.kind())
            }) {
                std::thread::sleep(Duration::from_secs(pause_s));
                read = fs::read(self.path.join(name));
            }
        }
        read.map(Bytes::from).or_else(|error| {
            self.check_mount()?;
            // If the directory cannot be listed either, the fault is in the storage and not in this
            // object.
            sorted_file_names(&self.path)
                .map_err(|error| io::Error::new(ErrorKind::NotConnected, error))?;
            let is_missing = error.kind() == ErrorKind::NotFound;
            Err(if is_missing {
                io::Error::new(ErrorKind::NotFound, "it is missing")
            } else {
                error
            })
        })
    }

    /// Lists the objects of all backup chains.
    pub(super) fn list(&self) -> io::Result<Listing> {
        self.check_mount()?;
        let mut all = Vec::new();
        for chain in sorted_file_names(&self.path)?.iter().filter(|name| Chain::is_name(name)) {
            all.extend(self.list_chain_objects_after(chain, "", usize::MAX)?);
        }
        Ok(all)
    }

    /// Lists up to `count` objects of the backup chain `chain` whose names sort after `after`.
    pub(super) fn list_chain_objects_after(
        &self,
        chain: &str,
        after: &str,
        count: usize,
    ) -> io::Result<Listing> {
        let names = sorted_file_names(&self.path.join(chain))?
            .into_iter()
            .map(|file| format!("{chain}/{file}"));
        let mut all = Vec::new();
        for name in names.filter(|name| **name > *after).take(count) {
            if let Some(file) =
                none_if_missing(self.path.join(&name).metadata())?.filter(fs::Metadata::is_file)
            {
                let since = file.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
                all.push((name, file.len(), since.as_millis().try_into().unwrap_or(u64::MAX)));
            }
        }
        Ok(all)
    }

    /// Deletes `objects`, which belong to one backup chain. Also removes the chain's folder once it
    /// is empty.
    pub(super) fn delete(&self, objects: &[String]) -> io::Result<()> {
        for name in objects {
            none_if_missing(fs::remove_file(self.path.join(name)))?;
        }
        let Some((chain, _)) = objects.first().and_then(|it| it.split_once('/')) else {
            return Ok(());
        };
        let chain = self.path.join(chain);
        for name in sorted_file_names(&chain)?.iter().filter(|it| it.ends_with(UNFINISHED_SUFFIX)) {
            none_if_missing(fs::remove_file(chain.join(name)))?;
        }
        drop(fs::remove_dir(chain));
        Ok(())
    }

    /// Fails if the file system that the archive needs is not mounted.
    fn check_mount(&self) -> io::Result<()> {
        match self
            .required_mount_point
            .as_ref()
            .zip(mount_point_in(CURRENT_MOUNTS_FILE, &self.path))
        {
            Some((needed, found)) if !found.starts_with(needed) => Err(io::Error::new(
                ErrorKind::NotConnected,
                format!("nothing is mounted at {}; mount it", needed.display()),
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Syncs the directory `dir`. If the file system does not support that, warns once and
    /// succeeds.
    fn sync_directory(&self, dir: &Path) -> io::Result<()> {
        match File::open(dir)?.sync_all() {
            Err(error)
                if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) =>
            {
                self.directory_sync_warning.call_once(|| {
                    let risk = "a crash of its server can lose the newest objects";
                    print_to_stderr(&format!(
                        "warning: the archive cannot sync a directory, so {risk}"
                    ));
                });
                Ok(())
            }
            synced => synced,
        }
    }
}

/// Whether `place` looks like a remote location, such as `host:/path`, `user@host` or
/// `//server/share`.
pub(super) fn looks_remote(place: &str) -> bool {
    let first = place.split('/').next().unwrap_or_default();
    first.contains([':', '@', '\\'])
        || place.strip_prefix(first).is_some_and(|it| it.starts_with("//"))
}

/// Returns the innermost mount point that contains `path`, according to the mount table in the file
/// `table`.
fn mount_point_in(table: &str, path: &Path) -> Option<PathBuf> {
    let table = String::from_utf8_lossy(&fs::read(table).ok()?).into_owned();
    let lines = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    let points = lines.filter_map(|line| line.split_whitespace().nth(1));
    points
        .map(|point| PathBuf::from(point.replace("\\040", " ")))
        .filter(|point| path.starts_with(point))
        .max()
}

/// Returns the sorted file names in `dir`. The result is empty if `dir` does not exist.
fn sorted_file_names(dir: &Path) -> io::Result<Vec<String>> {
    let entries = none_if_missing(fs::read_dir(dir))?.into_iter().flatten();
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort_unstable();
    Ok(names)
}

/// Turns a "not found" error into `None`. Files can vanish at any time, because another archiver
/// may delete a chain.
fn none_if_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        found => found.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_cannot_be_synced_is_no_error() {
        let folder = Folder::open(Path::new("/proc"), false).unwrap();
        folder.sync_directory(&folder.path).unwrap();
        assert!(folder.directory_sync_warning.is_completed());
    }

    #[test]
    fn the_innermost_mount_of_a_table_counts() {
        let table = tempfile::NamedTempFile::new().unwrap();
        fs::write(&table, "a / x\nb:/c\t/s\\040t/ nfs\n#d /s\\040t/u x\ne /s x\n").unwrap();
        let found = mount_point_in(table.path().to_str().unwrap(), Path::new("/s t/u"));
        assert_eq!(found, Some("/s t".into()));
    }
}
