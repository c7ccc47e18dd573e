//! Disk errors. Each names the failed operation and the path.

use std::io;
use std::path::{Path, PathBuf};

use paxosd_core::paxos::journal::StorageError;

use super::whole::is_bad_sector;

/// The reason why a disk operation failed.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The operating system returned an error.
    #[error("cannot {act} {path}")]
    Io {
        /// The failed operation.
        act: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The disk is full.
    #[error("the disk is full: {path} needs {bytes} bytes more")]
    Full {
        /// The file that was being written.
        path: PathBuf,
        /// How many bytes it needs.
        bytes: u64,
        /// The error of the operating system.
        source: io::Error,
    },
    /// Another process has locked the directory.
    #[error(
        "another paxosd uses the directory {path}{}",
        holder.as_ref().map_or_else(String::new, |holder| format!(" ({holder})"))
    )]
    InUse {
        /// The directory.
        path: PathBuf,
        /// The process that has locked it, according to the lock file: `process 7 on acceptor1`.
        /// The host is the name of the container or pod, because its process is often number 1.
        holder: Option<String>,
    },
    /// The directory belongs to another node.
    #[error(
        "the directory {path} belongs to {found}, but this node is configured as {expected}; \
         correct the configuration, or choose another directory"
    )]
    Mismatch {
        /// The directory.
        path: PathBuf,
        /// The node that the directory belongs to.
        found: String,
        /// The node that tried to open it.
        expected: String,
    },
    /// The directory contains data, but no identity file.
    #[error(
        "the directory {path} contains {found} but no identity.json; restore it, or choose an \
         empty directory"
    )]
    Unidentified {
        /// The directory.
        path: PathBuf,
        /// What it contains.
        found: &'static str,
    },
    /// A file is damaged.
    #[error("{path} is damaged: {reason}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// The thread that deletes and prepares segments has ended.
    #[error("segments in {path} can no longer be deleted; restart the node")]
    SegmentRecycler {
        /// The directory of the segments.
        path: PathBuf,
    },
}

impl DiskError {
    /// Whether the file does not exist.
    pub(super) fn is_missing(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    /// Whether the file is missing, too short, wrong, or on a bad sector.
    pub(super) fn is_damage(&self) -> bool {
        let is_lost =
            |it: &io::Error| it.kind() == io::ErrorKind::UnexpectedEof || is_bad_sector(it);
        self.is_missing()
            || matches!(self, Self::Damaged { .. })
            || matches!(self, Self::Io { source, .. } if is_lost(source))
    }

    /// Adds the operation and the path to an error of the operating system.
    pub(super) fn io<E: Into<io::Error>>(act: &'static str, path: &Path) -> impl FnOnce(E) -> Self {
        move |source| Self::Io { act, path: path.to_owned(), source: source.into() }
    }

    /// The same as [`DiskError::io`], for an operation that needs `bytes` bytes of free space.
    pub(super) fn writing<E: Into<io::Error>>(
        act: &'static str,
        path: &Path,
        bytes: u64,
    ) -> impl FnOnce(E) -> Self {
        move |source| {
            let (path, source) = (path.to_owned(), source.into());
            if is_full(&source) {
                Self::Full { path, bytes, source }
            } else {
                Self::Io { act, path, source }
            }
        }
    }
}

/// Whether a full disk has caused `error`.
pub fn is_full(error: &(dyn std::error::Error + 'static)) -> bool {
    let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
    let causes = std::iter::successors(Some(error), |&error| error.source());
    causes.filter_map(|cause| cause.downcast_ref::<io::Error>()).any(|it| full.contains(&it.kind()))
}

impl From<DiskError> for StorageError {
    fn from(error: DiskError) -> Self {
        Self::new(error)
    }
}
