//! Gives the files that root has written to the user who runs the nodes.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;

use crate::output::exit::Failure;

/// The user that the package creates for the nodes.
const PACKAGE_USER: &str = "paxosd";

/// The user and the group that must own the files of a machine. An id of `None` stays unchanged.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Owner {
    user: Option<u32>,
    group: Option<u32>,
}

impl Owner {
    /// Returns the owner of `data_dir`. If that directory is missing or belongs to root, as on a
    /// new disk, returns the user of the package. Unless root runs this, files keep their owner.
    pub(super) fn of_nodes(data_dir: &Path) -> Self {
        if !rustix::process::geteuid().is_root() {
            return Self::default();
        }
        match data_dir.metadata() {
            Ok(dir) if dir.uid() != 0 => Self { user: Some(dir.uid()), group: Some(dir.gid()) },
            Ok(_) | Err(_) => {
                Self::of_package(&fs::read_to_string("/etc/passwd").unwrap_or_default())
            }
        }
    }

    /// Makes this user the owner of `path`. A symbolic link is not followed.
    pub(super) fn take(&self, path: &Path) -> Result<(), Failure> {
        lchown(path, self.user, self.group).map_err(|error| {
            Failure::io(format_args!("change the owner of {}", path.display()), &error)
        })
    }

    /// Makes this user the owner of the directory `dir` and of everything in it, if `dir` exists.
    pub(super) fn take_tree(&self, dir: &Path) -> Result<(), Failure> {
        if !dir.exists() {
            return Ok(());
        }
        let unreadable = |error| Failure::io(format_args!("list {}", dir.display()), &error);
        for entry in fs::read_dir(dir).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            if entry.file_name() == "lost+found" {
                continue;
            }
            if entry.file_type().map_err(unreadable)?.is_dir() {
                self.take_tree(&entry.path())?;
            } else {
                self.take(&entry.path())?;
            }
        }
        // The trailing dot reaches the directory itself, even if `dir` is a link to another disk.
        self.take(&dir.join("."))
    }

    /// Finds the user of the package in `passwd`, the text of /etc/passwd.
    fn of_package(passwd: &str) -> Self {
        let line = passwd.lines().find(|line| line.split(':').next() == Some(PACKAGE_USER));
        let id = |field| line?.split(':').nth(field)?.parse().ok();
        Self { user: id(2), group: id(3) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_of_the_package_is_found_by_its_whole_name() {
        let others = "root:x:0:0::/root:/bin/sh\npaxosd2:x:7:7::/:/bin/sh\n";
        assert_eq!(Owner::of_package(others), Owner::default());
        let found = Owner::of_package(&format!("{others}paxosd:x:998:997::/:/sbin/nologin\n"));
        assert_eq!(found, Owner { user: Some(998), group: Some(997) });
    }
}
