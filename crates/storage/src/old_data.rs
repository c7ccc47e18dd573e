//! Moves the directories of a machine's nodes aside before a restore. Nothing is deleted.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use paxosd_core::types::Role;

use super::DiskError;
use super::directory::lock_shared;
use super::quarantine::{move_into, rename_durably, unused_numbered_folder};
use super::segments::list_names;

/// The name, before its `-N` suffix, of the folder that receives the old directories.
const OLD_FOLDER_PREFIX: &str = "before-restore";

/// The directories of all nodes in a data directory, including those of former machines on the same
/// host. No node can start in these directories while this value exists.
#[derive(Debug)]
pub struct OldData {
    data_dir: PathBuf,
    /// The names of the directories.
    names: Vec<String>,
    _locks: Vec<File>,
}

impl OldData {
    /// Returns the names of the nodes that have files in `data_dir`.
    ///
    /// # Errors
    /// When a directory cannot be listed.
    pub fn node_names(data_dir: &Path) -> Result<Vec<String>, DiskError> {
        let mut names = Vec::new();
        for name in list_names(data_dir)? {
            let path = data_dir.join(&name);
            let is_node = name.trim_end_matches(char::is_numeric).parse::<Role>().is_ok();
            if is_node && path.is_dir() && list_names(&path)?.iter().any(|it| it != "lost+found") {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    /// Checks that the directories in `data_dir` can be moved. Their nodes may still run.
    ///
    /// # Errors
    /// When a directory is a link or a mount point. Moving such a directory would put the node's
    /// new data on another disk.
    pub fn check_movable(data_dir: &Path) -> Result<(), DiskError> {
        Self::node_names(data_dir)?.iter().try_for_each(|name| {
            let path = data_dir.join(name);
            check_is_plain_subdirectory(&path, data_dir).map_err(DiskError::io("move", &path))
        })
    }

    /// Returns an unused name for a folder in `dir` that receives what a restore replaces.
    #[must_use]
    pub fn new_folder(dir: &Path) -> PathBuf {
        unused_numbered_folder(dir, OLD_FOLDER_PREFIX)
    }

    /// Finds and locks the directories in `data_dir`, except those of the nodes named in `kept`.
    ///
    /// # Errors
    /// When a node still runs.
    pub fn lock(data_dir: &Path, kept: &[String]) -> Result<Self, DiskError> {
        let mut names = Self::node_names(data_dir)?;
        names.retain(|name| !kept.contains(name));
        let locks = names.iter().map(|name| lock_shared(&data_dir.join(name)));
        let locks = locks.collect::<Result<_, _>>()?;
        Ok(Self { data_dir: data_dir.to_owned(), names, _locks: locks })
    }

    /// Moves the directories into a new folder beside them, and returns that folder. Returns `None`
    /// if there is nothing to move. `table_file` is the machine's copy of the table of machines,
    /// which describes the old cluster and is moved too.
    ///
    /// # Errors
    /// When the disk fails. Some directories may have been moved by then.
    pub fn move_aside(self, table_file: &Path) -> Result<Option<PathBuf>, DiskError> {
        if self.names.is_empty() && !table_file.exists() {
            return Ok(None);
        }
        let folder = Self::new_folder(&self.data_dir);
        move_into(&self.data_dir, &self.names, &folder)?;
        rename_durably(table_file, &folder.join(table_file.file_name().unwrap_or_default()))?;
        Ok(Some(folder))
    }
}

/// Fails if `path` is a symbolic link, or is on another file system than its `parent`.
fn check_is_plain_subdirectory(path: &Path, parent: &Path) -> io::Result<()> {
    if path.is_symlink() || path.metadata()?.dev() != parent.metadata()?.dev() {
        return Err(io::Error::other("it is a link or a mount point; move its contents away"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs;
    use std::os::unix::fs::symlink;

    use paxosd_core::types::NodeId;

    use super::*;
    use crate::{Directory, Identity};

    #[test]
    fn only_plain_directories_of_stopped_nodes_are_moved() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let node = NodeId::new(7).unwrap();
        let identity = Identity { cluster: "old".to_owned(), node, role: Role::Learner };
        let running = Directory::open(&path("learner7"), &identity).unwrap();
        for folder in ["backups/monday", "acceptor7/lost+found"] {
            fs::create_dir_all(path(folder)).unwrap();
        }
        let lock = || OldData::lock(dir.path(), &[]);
        assert_matches!(lock(), Err(DiskError::InUse { .. }));
        drop(running);
        symlink("backups", path("acceptor8")).unwrap();
        assert_matches!(OldData::check_movable(dir.path()), Err(DiskError::Io { act: "move", .. }));
        fs::remove_file(path("acceptor8")).unwrap();

        let table = path("table");
        let without_learner = OldData::lock(dir.path(), &["learner7".to_owned()]).unwrap();
        assert_eq!(without_learner.move_aside(&table).unwrap(), None);
        fs::write(&table, "").unwrap();
        let move_aside = || lock().unwrap().move_aside(&table).unwrap();
        assert_eq!(move_aside(), Some(path("before-restore-1")));
        let mut moved = list_names(&path("before-restore-1")).unwrap();
        moved.sort_unstable();
        assert_eq!(moved, ["learner7", "table"]);
        assert_eq!(move_aside(), None);
    }
}
