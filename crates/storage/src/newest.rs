//! The empty file whose name tells how far a journal was written, such as `newest-segment-7-4096`.
//!
//! A journal that has lost its last file, or its last batches, looks complete without them. The
//! name is never ahead of the journal. It may be behind: it follows the offset only once a second,
//! it is not synced, and older programs ignore it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use paxosd_core::paxos::journal::{Generation, Position};

use super::DiskError;
use super::segments::names;

const PREFIX: &str = "newest-segment-";

/// The file in a node's directory.
#[derive(Debug)]
pub(super) struct Newest {
    dir: PathBuf,
    end: Option<Position>,
}

impl Newest {
    pub(super) fn find(dir: &Path) -> Result<Self, DiskError> {
        let end_in = |name: &String| {
            let (segment, offset) = name.strip_prefix(PREFIX)?.split_once('-')?;
            Some(Position {
                generation: Generation::new(segment.parse().ok()?),
                offset: offset.parse().ok()?,
            })
        };
        Ok(Self { dir: dir.to_owned(), end: names(dir)?.iter().filter_map(end_in).max() })
    }

    /// Removes the file, because a new journal begins in `dir`.
    pub(super) fn forget(dir: &Path) -> Result<(), DiskError> {
        for path in names(dir)?.iter().filter(|it| it.starts_with(PREFIX)).map(|it| dir.join(it)) {
            fs::remove_file(&path).map_err(DiskError::io("delete", &path))?;
        }
        Ok(())
    }

    pub(super) const fn end(&self) -> Option<Position> {
        self.end
    }

    /// All before `end` is durable now. After an error, the name stays behind.
    pub(super) fn raise(&mut self, end: Option<Position>) {
        let Some(end) = end.filter(|_| end > self.end) else { return };
        let path = |it: Position| self.dir.join(format!("{PREFIX}{}-{}", it.generation, it.offset));
        let is_renamed = self.end.is_some_and(|old| fs::rename(path(old), path(end)).is_ok());
        if is_renamed || File::create(path(end)).is_ok() {
            self.end = Some(end);
        }
    }
}
