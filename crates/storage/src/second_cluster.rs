//! Stores a machine's [`SecondClusterCheck`] as marker files in its data directory.
//!
//! A failed check has both markers. So an operator who deletes the refusal makes the machine listen
//! again, and it serves only if the old members have really stopped.

use std::path::{Path, PathBuf};

use paxosd_core::paxos::machines::SecondClusterCheck;

use super::{DiskError, durable, replace_file};

const LISTENING_TEXT: &str =
    "While this file exists, the machine listens for an older cluster before it serves callers.\n";

const REFUSAL_TEXT: &str = "This machine refuses callers, because an older cluster lists it.\n\
    If that cluster is no longer needed, stop its members, delete this file, and restart.\n";

/// The marker files of one machine.
#[derive(Debug, Clone)]
pub struct SecondClusterMarkers {
    /// Exists until the check has passed.
    listening: PathBuf,
    /// Exists if the check has failed.
    pub refusal: PathBuf,
}

impl SecondClusterMarkers {
    /// Returns the markers of the machine `name`.
    #[must_use]
    pub fn of(data_dir: &Path, name: &str) -> Self {
        Self {
            listening: data_dir.join(format!("{name}.listening")),
            refusal: data_dir.join(format!("{name}.second-cluster")),
        }
    }

    /// Reads the state of the check.
    #[must_use]
    pub fn load(&self) -> SecondClusterCheck {
        if self.refusal.exists() {
            SecondClusterCheck::Failed
        } else if self.listening.exists() {
            SecondClusterCheck::Listening
        } else {
            SecondClusterCheck::Passed
        }
    }

    /// Stores `check`. New markers are durable. A deleted marker may come back after a power loss,
    /// which only makes the machine more careful.
    ///
    /// # Errors
    /// When the file system fails.
    pub fn store(&self, check: SecondClusterCheck) -> Result<(), DiskError> {
        set_marker(&self.refusal, REFUSAL_TEXT, check == SecondClusterCheck::Failed)?;
        set_marker(&self.listening, LISTENING_TEXT, check != SecondClusterCheck::Passed)
    }
}

/// Creates `file` with `text` or deletes it, so that it exists only if it `is_wanted`.
fn set_marker(file: &Path, text: &str, is_wanted: bool) -> Result<(), DiskError> {
    match (is_wanted, file.exists()) {
        (true, false) => replace_file(file, text.as_bytes()),
        (false, true) => durable::remove(file).map_err(DiskError::io("delete", file)),
        (true, true) | (false, false) => Ok(()),
    }
}
