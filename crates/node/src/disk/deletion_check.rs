//! Notices that somebody has deleted the segments of a running node. Writes to a deleted file still
//! succeed, so only the next scrub would find that out.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// What the folder of the segments looks like at one moment.
#[derive(Debug, Default)]
pub(crate) struct DeletionCheck {
    /// Its inode and its birth. A busy node makes a new folder in place of a lost one.
    folder: Option<(u64, Option<SystemTime>)>,
    /// The segment to which the node appends. Later ones have higher names.
    newest: Option<PathBuf>,
}

impl DeletionCheck {
    /// Looks into the `directory` of a node.
    pub(crate) fn at(directory: &Path) -> Self {
        let path = directory.join("segments");
        let files = fs::read_dir(&path).into_iter().flatten().flatten().map(|it| it.path());
        Self {
            newest: files.filter(|it| it.extension().is_some_and(|it| it == "seg")).max(),
            folder: fs::metadata(&path).ok().map(|it| (it.ino(), it.created().ok())),
        }
    }

    /// A repair can look like a loss too. It then costs one needless scrub.
    pub(crate) fn has_lost_files_since(&self, before: &Self) -> bool {
        self.newest < before.newest || before.folder.is_some() && self.folder != before.folder
    }
}
