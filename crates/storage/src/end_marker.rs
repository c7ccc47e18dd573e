//! The end marker: an empty file whose name records how far the journal has been written, such as
//! `newest-segment-7-4096` for offset 4096 of segment 7.
//!
//! A journal that has lost its last file or its last batches would look complete without the
//! marker. The marker is never ahead of the journal, so a journal that ends before the marker has
//! lost data. The marker may lag behind: it is updated only about once a second, it is not synced,
//! and older binaries do not maintain it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use paxosd_core::paxos::journal::{Generation, Position};

use super::DiskError;
use super::segments::list_names;

/// The start of the marker file's name. The segment number and the offset follow.
pub(super) const NAME_PREFIX: &str = "newest-segment-";

/// An empty file in a node's directory whose name records how far the journal has been written. It
/// reveals a journal that has lost its end.
#[derive(Debug)]
pub(super) struct EndMarker {
    /// The node's directory, which contains the marker file.
    dir: PathBuf,
    /// The position in the marker's name. `None` if there is no marker file.
    end: Option<Position>,
}

impl EndMarker {
    /// Reads the end marker in `dir`. If there are several, the highest position is used.
    pub(super) fn find(dir: &Path) -> Result<Self, DiskError> {
        let end_in = |name: &String| {
            let (segment, offset) = name.strip_prefix(NAME_PREFIX)?.split_once('-')?;
            Some(Position {
                generation: Generation::new(segment.parse().ok()?),
                offset: offset.parse().ok()?,
            })
        };
        Ok(Self { dir: dir.to_owned(), end: list_names(dir)?.iter().filter_map(end_in).max() })
    }

    /// Deletes the file that records how far the journal was written, because a new journal begins
    /// in `dir`. With the old file, the new journal would seem to have lost its end.
    pub(super) fn delete(dir: &Path) -> Result<(), DiskError> {
        for path in list_names(dir)?
            .iter()
            .filter(|name| name.starts_with(NAME_PREFIX))
            .map(|name| dir.join(name))
        {
            fs::remove_file(&path).map_err(DiskError::io("delete", &path))?;
        }
        Ok(())
    }

    /// Returns the journal position that the marker records, or `None` if there is no marker file.
    pub(super) const fn end(&self) -> Option<Position> {
        self.end
    }

    /// Advances the marker to `end`, up to which the journal must be durable. Ignores errors,
    /// because a marker that lags behind is harmless.
    pub(super) fn advance(&mut self, end: Option<Position>) {
        let Some(end) = end.filter(|_| end > self.end) else { return };
        let path = |position: Position| {
            self.dir.join(format!("{NAME_PREFIX}{}-{}", position.generation, position.offset))
        };
        let is_renamed = self.end.is_some_and(|old| fs::rename(path(old), path(end)).is_ok());
        if is_renamed || File::create(path(end)).is_ok() {
            self.end = Some(end);
        }
    }
}
