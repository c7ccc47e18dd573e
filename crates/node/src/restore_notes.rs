//! What a learner knows about earlier restores on its machine, for the log and for `paxosd why`.

use std::path::{Path, PathBuf};

use paxosd_core::types::Epoch;
use paxosd_storage::restore_notes::{self, RestoreInputs};
use tracing::warn;

/// The notes that restores have left for a learner, as it found them at its start.
#[derive(Debug)]
pub struct RestoreNotes {
    /// The backup and the options with which the learner was restored. Empty unless the learner was
    /// still waiting for its cluster to form when it started.
    pub inputs: RestoreInputs,
    /// Whether the learner had data at its start, restored or not.
    pub(crate) had_data: bool,
    /// The file which records that the learner started without data after a failed restore.
    failure: Option<PathBuf>,
}

impl RestoreNotes {
    /// Reads the notes of the learner in `node_dir`, and logs a failed restore. `stored` is the
    /// epoch in the learner's log, or `None` if the learner has no data. Blocks.
    pub(crate) fn load(data_dir: &Path, node_dir: &Path, stored: Option<&Epoch>) -> Self {
        let failure = restore_notes::failure_at_start(data_dir, stored.is_some());
        if let Some(note) = &failure {
            warn!(
                note = %note.display(),
                "a restore on this machine has failed, so the cluster may be empty and without \
                 its users; stop all nodes and restore again, or delete the note"
            );
        }
        let is_waiting = stored.is_some_and(|epoch| !epoch.has_members());
        let inputs =
            if is_waiting { restore_notes::load_inputs(node_dir) } else { RestoreInputs::new() };
        Self { inputs, had_data: stored.is_some(), failure }
    }

    /// Returns the note about a failed restore, unless the operator has deleted it.
    #[must_use]
    pub fn failure(&self) -> Option<&Path> {
        self.failure.as_deref().filter(|note| note.exists())
    }

    /// Forgets a failed restore if `epoch` is the first one of a restored cluster. The restore has
    /// then succeeded on another machine.
    pub(crate) fn on_epoch(&self, epoch: &Epoch) {
        let is_restored = epoch.succession.is_some_and(|succession| succession.number == 1);
        if let Some(data_dir) = self.failure.as_deref().and_then(Path::parent)
            && is_restored
            && let Err(error) = restore_notes::clear_failure(data_dir)
        {
            warn!(%error, "the note about a failed restore stays");
        }
    }
}
