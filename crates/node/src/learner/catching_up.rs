//! The file that marks a learner's directory until the learner has caught up once.
//!
//! Without it, a new learner that restarts halfway would look like one that was only away.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use paxosd_core::paxos::learner::Learner;
use tracing::warn;

/// The name of the file. It is empty, and older programs ignore it.
const NAME: &str = "catching-up";

/// The file, while it exists.
#[derive(Debug)]
pub(super) struct Marker(PathBuf);

impl Marker {
    /// Tells `learner` whether its directory is marked, and marks it if the learner must catch up.
    /// Call this before the learner writes to its log.
    pub(super) fn restore(
        directory: &Path,
        learner: &mut Learner,
        may_lack_slots: bool,
    ) -> io::Result<Option<Self>> {
        let path = directory.join(NAME);
        learner.begin_catching_up(may_lack_slots || path.try_exists()?);
        if learner.has_stored_catch_up() {
            return Ok(None);
        }
        File::create(&path)?.sync_all()?;
        File::open(directory)?.sync_all()?;
        Ok(Some(Self(path)))
    }

    /// Removes the file. Blocks. If the file stays, or a crash brings it back, the learner only
    /// needs a quorum of acceptors again after its next start.
    pub(super) fn remove(self) {
        if let Err(error) = fs::remove_file(&self.0) {
            warn!(%error, path = %self.0.display(), "cannot remove the file");
        }
    }
}
