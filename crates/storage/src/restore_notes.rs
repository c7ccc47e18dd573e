//! Small files that tell a starting node what a restore has done, so that the node forms no empty
//! cluster after a failed restore, and can explain why a cluster does not form.
//!
//! The note about a failure lies beside the directories of the nodes, because a file in a learner's
//! directory would count as data.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use paxosd_core::backup::{ComparedUsers, UsersMark};
use paxosd_core::types::Revision;

use super::{DiskError, durable, replace_file};

/// Exists from the beginning of a restore until the restore succeeds, or a learner gets data in
/// another way.
const FAILED_FILE: &str = "restore-failed";

/// The text of that file, for an operator who finds it.
const FAILURE_TEXT: &str = "A restore into this directory has begun, and has not succeeded.\n\
                            While this file exists, the nodes form no empty cluster.\n";

/// The file in a restored learner's directory that has its [`RestoreInputs`].
const INPUTS_FILE: &str = "restored-with.json";

/// The file in a restored learner's directory that has its [`ComparedUsers`].
const COMPARED_USERS_FILE: &str = "compared-users.json";

/// The backup and the options of a restore, each by its name. Learners form a cluster together only
/// if they were restored with the same inputs.
pub type RestoreInputs = BTreeMap<String, String>;

/// Records that a restore into `data_dir` begins. It counts as failed until [`clear_failure`] is
/// called, so the note also covers a restore that is killed.
///
/// # Errors
/// When the file system fails.
pub fn record_attempt(data_dir: &Path) -> Result<(), DiskError> {
    replace_file(&data_dir.join(FAILED_FILE), FAILURE_TEXT.as_bytes())
}

/// Deletes the note about a failed restore in `data_dir`.
///
/// # Errors
/// When the file system fails.
pub fn clear_failure(data_dir: &Path) -> Result<(), DiskError> {
    let note = data_dir.join(FAILED_FILE);
    durable::remove(&note).map_err(DiskError::io("delete", &note))
}

/// Returns the path of the note about a failed restore in `data_dir`, if there is one.
#[must_use]
pub fn failure(data_dir: &Path) -> Option<PathBuf> {
    Some(data_dir.join(FAILED_FILE)).filter(|note| note.exists())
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

/// Stores which users the restore of the learner's directory `node_dir` has taken into account.
///
/// # Errors
/// When the file system fails.
pub fn store_compared_users(node_dir: &Path, compared: &ComparedUsers) -> Result<(), DiskError> {
    let numbers =
        |mark: &UsersMark| [mark.level_ms, mark.revision.get(), mark.version, mark.digest];
    let marks: Vec<[u64; 4]> = compared.marks.iter().map(numbers).collect();
    let text = serde_json::json!([compared.is_waived, marks]).to_string();
    replace_file(&node_dir.join(COMPARED_USERS_FILE), text.as_bytes())
}

/// Returns which users the restore of the learner's directory `node_dir` has taken into account. If
/// that is not known, it counts as having read no old data.
#[must_use]
pub fn load_compared_users(node_dir: &Path) -> ComparedUsers {
    let bytes = fs::read(node_dir.join(COMPARED_USERS_FILE)).unwrap_or_default();
    let (is_waived, marks): (bool, Vec<[u64; 4]>) =
        serde_json::from_slice(&bytes).unwrap_or_default();
    let mark = |[level_ms, revision, version, digest]: [u64; 4]| UsersMark {
        level_ms,
        revision: Revision::new(revision),
        version,
        digest,
    };
    ComparedUsers { is_waived, marks: marks.into_iter().map(mark).collect() }
}
