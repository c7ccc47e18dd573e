//! Clears the directory of a node that has started with a wrong file, and has never joined.
//!
//! Such a directory records the wrong cluster or id, and nothing else. Without this, the node could
//! not start with the corrected file.

use std::fs;
use std::path::Path;

use paxosd_core::types::Role;

use super::directory::{LOCK_FILE, lock_shared};
use super::durable::sync_directory;
use super::identity::IDENTITY_FILE;
use super::stopped_nodes::StoppedDirectory;
use super::{DiskError, end_marker, segments};

/// The marker file of a learner that has not caught up yet.
pub const CATCHING_UP_FILE: &str = "catching-up";

/// The entries that stay. The identity file is deleted last, and the others hold no data.
const KEPT_ENTRIES: [&str; 3] = [IDENTITY_FILE, LOCK_FILE, "lost+found"];

/// Clears the directory at `path` if its node has never been in a cluster, and returns whether it
/// did. A directory that is damaged, or has any file that a new node does not create, is kept.
///
/// # Errors
/// When a running node uses the directory, or the disk returns an error.
pub fn clear_if_unused(path: &Path) -> Result<bool, DiskError> {
    let _lock = lock_shared(path)?;
    let mut files = Vec::new();
    for entry in fs::read_dir(path).map_err(DiskError::io("list", path))? {
        let entry = entry.map_err(DiskError::io("list", path))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_empty_folder =
            || fs::read_dir(entry.path()).is_ok_and(|mut entries| entries.next().is_none());
        // A temporary file only reserves space, or probes the disk.
        let is_temporary = entry.path().extension().is_some_and(|extension| extension == "tmp");
        if is_temporary || name == CATCHING_UP_FILE || name.starts_with(end_marker::NAME_PREFIX) {
            files.push(entry.path());
        } else if name != segments::DIRECTORY
            && !KEPT_ENTRIES.contains(&name.as_str())
            && !is_empty_folder()
        {
            return Ok(false);
        }
    }
    if !has_intact_log_without_epoch(path) {
        return Ok(false);
    }
    // Delete in this order, so that a crash leaves a directory that still counts as unused.
    for file in files {
        fs::remove_file(&file).map_err(DiskError::io("delete", &file))?;
    }
    sync_directory(path)?;
    let segments = path.join(segments::DIRECTORY);
    if segments.exists() {
        fs::remove_dir_all(&segments).map_err(DiskError::io("delete", &segments))?;
        sync_directory(path)?;
    }
    let identity = path.join(IDENTITY_FILE);
    fs::remove_file(&identity).map_err(DiskError::io("delete", &identity))?;
    Ok(true)
}

fn has_intact_log_without_epoch(path: &Path) -> bool {
    let Ok(Some(directory)) = StoppedDirectory::open(path) else { return false };
    match directory.identity.role {
        Role::Acceptor => directory.replays_as_new_acceptor(),
        Role::Learner => directory.replays_as_new_learner(),
        Role::Proposer | Role::Client => false,
    }
}
