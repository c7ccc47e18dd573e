//! Disk errors. Each names the failed operation and the path.

use std::io;
use std::path::{Path, PathBuf};

use paxosd_core::paxos::journal::StorageError;
use paxosd_core::types::NewerFormat;

use super::uncached::is_bad_sector;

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
        /// How many bytes the failed operation needed.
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
        /// The process that holds the lock, according to the lock file: `process 7 on acceptor1`.
        /// The host name identifies the container or pod, where the process id is often just 1.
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
        /// The kind of data that was found: `segments` or `a checkpoint`.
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
    /// The background thread that deletes and prepares segment files has exited.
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

    /// Whether the error means that stored data is lost: the file is missing, truncated, corrupt,
    /// or on a bad sector.
    pub(super) fn is_damage(&self) -> bool {
        let is_lost = |error: &io::Error| {
            error.kind() == io::ErrorKind::UnexpectedEof || is_bad_sector(error)
        };
        self.is_missing()
            || matches!(self, Self::Damaged { .. })
            || matches!(self, Self::Io { source, .. } if is_lost(source))
    }

    /// Returns the error for the intact file `path`, which a newer binary wrote. It does not count
    /// as damage.
    pub(super) fn newer(path: &Path, newer: NewerFormat) -> Self {
        Self::io("read", path)(newer)
    }

    /// Returns a function for `map_err` that adds the operation and the path to an I/O error.
    pub(super) fn io<E: Into<io::Error>>(act: &'static str, path: &Path) -> impl FnOnce(E) -> Self {
        move |source| Self::Io { act, path: path.to_owned(), source: source.into() }
    }

    /// Like [`DiskError::io`], for an operation that needs `bytes` bytes of free space. Reports a
    /// full disk as [`DiskError::Full`].
    pub(super) fn io_needing_space<E: Into<io::Error>>(
        act: &'static str,
        path: &Path,
        bytes: u64,
    ) -> impl FnOnce(E) -> Self {
        move |source| {
            let path = path.to_owned();
            let source = source.into();
            if is_full(&source) {
                Self::Full { path, bytes, source }
            } else {
                Self::Io { act, path, source }
            }
        }
    }
}

/// Returns whether `error` or one of its causes reports a full disk or an exceeded quota.
pub fn is_full(error: &(dyn std::error::Error + 'static)) -> bool {
    let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
    let causes = std::iter::successors(Some(error), |&error| error.source());
    causes
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| full.contains(&cause.kind()))
}

impl From<DiskError> for StorageError {
    fn from(error: DiskError) -> Self {
        Self::new(error)
    }
}
