//! Small files that tell a starting node what a restore has done, so that the node can explain an
//! empty cluster, or a cluster that does not form.
//!
//! The notes about a failure lie beside the directories of the nodes, because a file in a learner's
//! directory would count as data. No note affects the protocol, and older binaries ignore them all.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::quarantine::rename_durably;
use super::{DiskError, durable, replace_file};

/// Exists from the beginning of a restore until the restore succeeds, or a learner starts.
const UNFINISHED_FILE: &str = "restore-unfinished";

/// The name that `UNFINISHED_FILE` gets when a learner starts without data.
const FAILED_FILE: &str = "restore-failed";

/// The text of both files, for an operator who finds them.
const FAILURE_TEXT: &str = "A restore into this directory has begun, and has not succeeded.\n\
                            Delete this file if the cluster does not need the restored data.\n";

/// The file in a restored learner's directory that has its [`RestoreInputs`].
const INPUTS_FILE: &str = "restored-with.json";

/// The backup and the options of a restore, each by its name. Learners form a cluster together only
/// if they were restored with the same inputs.
pub type RestoreInputs = BTreeMap<String, String>;

/// Records that a restore into `data_dir` begins. It counts as failed until [`clear_failure`] is
/// called, so the note also covers a restore that is killed.
///
/// # Errors
/// When the file system fails.
pub fn record_attempt(data_dir: &Path) -> Result<(), DiskError> {
    replace_file(&data_dir.join(UNFINISHED_FILE), FAILURE_TEXT.as_bytes())
}

/// Deletes the notes about unfinished and failed restores in `data_dir`.
///
/// # Errors
/// When the file system fails.
pub fn clear_failure(data_dir: &Path) -> Result<(), DiskError> {
    remove(&data_dir.join(UNFINISHED_FILE))?;
    remove(&data_dir.join(FAILED_FILE))
}

/// Returns the path of the note, if a learner in `data_dir` has started without data after a failed
/// restore, now or earlier. Call this when a learner starts.
///
/// If the learner `has_data` at the first start after the failure, the operator has brought the
/// data back in another way, and the failure is forgotten.
#[must_use]
pub fn failure_at_start(data_dir: &Path, has_data: bool) -> Option<PathBuf> {
    let unfinished = data_dir.join(UNFINISHED_FILE);
    let failed = data_dir.join(FAILED_FILE);
    // An error must not prevent the start. The note then keeps its name, and is reported below.
    drop(if has_data { remove(&unfinished) } else { rename_durably(&unfinished, &failed) });
    [failed, unfinished].into_iter().find(|note| note.exists())
}

/// Stores the `inputs` with which the learner's directory `node_dir` was restored.
///
/// # Errors
/// When the file system fails.
pub fn store_inputs(node_dir: &Path, inputs: &RestoreInputs) -> Result<(), DiskError> {
    replace_file(&node_dir.join(INPUTS_FILE), serde_json::json!(inputs).to_string().as_bytes())
}

/// Returns the inputs with which the learner's directory `node_dir` was restored. The result is
/// empty if they are not known, for example because an older binary has restored the directory.
#[must_use]
pub fn load_inputs(node_dir: &Path) -> RestoreInputs {
    let bytes = fs::read(node_dir.join(INPUTS_FILE)).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

fn remove(file: &Path) -> Result<(), DiskError> {
    durable::remove(file).map_err(DiskError::io("delete", file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_remembered_only_if_the_next_start_has_no_data() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = &dir.path().join("data");
        record_attempt(data_dir).unwrap();
        assert_eq!(failure_at_start(data_dir, true), None);
        assert_eq!(failure_at_start(data_dir, false), None);

        record_attempt(data_dir).unwrap();
        let note = Some(data_dir.join(FAILED_FILE));
        assert_eq!(failure_at_start(data_dir, false), note);
        assert_eq!(failure_at_start(data_dir, true), note, "the empty cluster has data by now");
        clear_failure(data_dir).unwrap();
        assert_eq!(failure_at_start(data_dir, false), None);
    }
}
