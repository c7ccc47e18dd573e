//! The empty file whose name tells the newest segment, such as `newest-segment-7`.
//!
//! A journal that has lost its last file looks complete without it. The name is never ahead of the
//! segments. It may be behind: it is not synced, and released programs ignore it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use super::DiskError;
use super::segments::names;
use crate::paxos::journal::Generation;

const PREFIX: &str = "newest-segment-";

/// The file in a node's directory.
#[derive(Debug)]
pub(super) struct Newest {
    dir: PathBuf,
    segment: Option<Generation>,
}

impl Newest {
    pub(super) fn find(dir: &Path) -> Result<Self, DiskError> {
        let numbers =
            names(dir)?.into_iter().filter_map(|it| it.strip_prefix(PREFIX)?.parse().ok());
        Ok(Self { dir: dir.to_owned(), segment: numbers.map(Generation::new).max() })
    }

    /// Removes the file, because a new journal begins in `dir`.
    pub(super) fn forget(dir: &Path) -> Result<(), DiskError> {
        for path in names(dir)?.iter().filter(|it| it.starts_with(PREFIX)).map(|it| dir.join(it)) {
            fs::remove_file(&path).map_err(DiskError::io("delete", &path))?;
        }
        Ok(())
    }

    pub(super) const fn segment(&self) -> Option<Generation> {
        self.segment
    }

    /// The name of `segment` is durable now. After an error, the file stays behind.
    pub(super) fn set(&mut self, segment: Generation) {
        let path = |segment: Generation| self.dir.join(format!("{PREFIX}{}", segment.get()));
        let is_renamed =
            self.segment.is_some_and(|old| fs::rename(path(old), path(segment)).is_ok());
        if is_renamed || File::create(path(segment)).is_ok() {
            self.segment = Some(segment);
        }
    }
}
