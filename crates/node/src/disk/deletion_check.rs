//! Detects that the segment files of a running node have been deleted. Writes to a deleted file
//! still succeed, so otherwise only the next periodic check of all files would notice.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The state of the `segments` folder at one moment.
#[derive(Debug, Default)]
pub(crate) struct DeletionCheck {
    /// The folder's inode and creation time. They reveal a deletion even if a busy node has already
    /// recreated the folder.
    folder_identity: Option<(u64, Option<SystemTime>)>,
    /// The segment to which the node appends. Later segments have names that sort higher.
    newest_segment: Option<PathBuf>,
}

impl DeletionCheck {
    /// Reads the current state from the node's data `directory`.
    pub(crate) fn at(directory: &Path) -> Self {
        let path = directory.join("segments");
        let files = fs::read_dir(&path).into_iter().flatten().flatten().map(|it| it.path());
        Self {
            newest_segment: files
                .filter(|file| file.extension().is_some_and(|extension| extension == "seg"))
                .max(),
            folder_identity: fs::metadata(&path)
                .ok()
                .map(|metadata| (metadata.ino(), metadata.created().ok())),
        }
    }

    /// Returns whether segments seem to have been deleted since `before`. A repair of the files can
    /// cause a false alarm, which only costs one needless check of all files.
    pub(crate) fn has_lost_files_since(&self, before: &Self) -> bool {
        self.newest_segment < before.newest_segment
            || before.folder_identity.is_some() && self.folder_identity != before.folder_identity
    }
}
