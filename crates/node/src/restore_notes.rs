//! What a learner knows about earlier restores on its machine. After a failed restore, it must not
//! form an empty cluster.

use std::path::{Path, PathBuf};

use paxosd_config::Config;
use paxosd_core::backup::ComparedUsers;
use paxosd_core::types::Epoch;
use paxosd_storage::restore_notes::{self, RestoreInputs};
use paxosd_storage::{Directory, find_learners};
use tracing::warn;

use crate::old_users::OldUsers;

/// The notes that restores have left for a learner, as it found them at its start.
#[derive(Debug)]
pub struct RestoreNotes {
    /// The backup and the options with which the learner was restored. Empty unless the learner was
    /// still waiting for its cluster to form when it started.
    pub inputs: RestoreInputs,
    /// The users that this restore has taken into account, under the same condition.
    pub(crate) compared_users: Option<ComparedUsers>,
    /// The old data on this machine, if the learner has started empty.
    pub old_users: Option<OldUsers>,
    /// Whether the learner had data at its start, restored or not.
    pub(crate) had_data: bool,
    /// The file which records a failed restore, if it existed at the start.
    failure: Option<PathBuf>,
}

impl RestoreNotes {
    /// Reads the notes of the learner in `directory`, and logs a failed restore. `stored` is the
    /// epoch in the learner's log, or `None` if the learner has no data. Blocks.
    pub(crate) fn load(config: &Config, directory: &Directory, stored: Option<&Epoch>) -> Self {
        let data_dir = &config.data_dir;
        let node_dir = directory.path();
        // A restore with a mistyped option, or without permission, cannot leave its note.
        if stored.is_none()
            && directory.is_new()
            && has_old_directory(data_dir, node_dir)
            && let Err(error) = restore_notes::record_attempt(data_dir)
        {
            warn!(%error, "cannot record that a restore is missing");
        }
        let is_waiting = stored.is_some_and(|epoch| !epoch.has_members());
        let inputs =
            if is_waiting { restore_notes::load_inputs(node_dir) } else { RestoreInputs::new() };
        let failure = restore_notes::failure(data_dir);
        let compared_users = is_waiting.then(|| restore_notes::load_compared_users(node_dir));
        let old_users = if stored.is_none() { OldUsers::find(config) } else { None };
        let notes = Self { inputs, compared_users, old_users, had_data: stored.is_some(), failure };
        if notes.had_data {
            notes.forget_failure();
        }
        if let Some(note) = notes.failure() {
            warn!(
                note = %note.display(),
                "a restore on this machine has failed or is missing, so no empty cluster is \
                 formed; stop the nodes and restore again, or delete the note and restart them"
            );
        }
        notes
    }

    /// Returns the note about a failed restore, if the learner has started without data after one.
    /// Such a learner only joins a cluster that has data.
    #[must_use]
    pub fn failure(&self) -> Option<&Path> {
        self.failure.as_deref().filter(|_| !self.had_data)
    }

    /// Deletes the note about a failed restore. Call this when the learner has a cluster, whose
    /// data has then come in another way.
    pub(crate) fn forget_failure(&self) {
        if let Some(data_dir) = self.failure.as_deref().and_then(Path::parent)
            && let Err(error) = restore_notes::clear_failure(data_dir)
        {
            warn!(%error, "the note about a failed restore stays");
        }
    }
}

/// Returns whether an earlier directory of the learner in `node_dir` was moved into a subdirectory
/// of `data_dir`, which is the first step of a restore.
fn has_old_directory(data_dir: &Path, node_dir: &Path) -> bool {
    let is_old = |path: &PathBuf| path != node_dir && path.file_name() == node_dir.file_name();
    find_learners(data_dir).learners.iter().any(is_old)
}
