//! The marker file that stays in a learner's directory until the learner has caught up once.
//!
//! Without the marker, a new learner that restarts halfway would look like a complete learner that
//! was only offline, and would serve stale reads too early.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use paxosd_core::paxos::learner::Learner;
use tracing::warn;

/// The name of the marker file. The file is empty, and older binaries ignore it.
const MARKER_FILE_NAME: &str = paxosd_storage::CATCHING_UP_FILE;

/// The path of an existing marker file, which records that a new learner has not caught up yet.
#[derive(Debug)]
pub(super) struct CatchUpMarker(PathBuf);

impl CatchUpMarker {
    /// Creates and returns the marker file if `learner` still has to catch up. First tells
    /// `learner` whether an earlier run has left the marker in `directory`. Call this before the
    /// learner writes to its log.
    pub(super) fn create_if_catching_up(
        directory: &Path,
        learner: &mut Learner,
        may_lack_slots: bool,
    ) -> io::Result<Option<Self>> {
        let path = directory.join(MARKER_FILE_NAME);
        learner.begin_catching_up(may_lack_slots || path.try_exists()?);
        if learner.has_stored_catch_up() {
            return Ok(None);
        }
        File::create(&path)?.sync_all()?;
        File::open(directory)?.sync_all()?;
        Ok(Some(Self(path)))
    }

    /// Removes the marker file. Blocks on the disk.
    ///
    /// A failure is harmless, and so is a crash that brings the file back: after its next start,
    /// the learner only has to catch up with a quorum of acceptors again.
    pub(super) fn remove(self) {
        if let Err(error) = fs::remove_file(&self.0) {
            warn!(%error, path = %self.0.display(), "cannot remove the file");
        }
    }
}
