//! The folder in which a member keeps its import and its decision until its nodes have started.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use paxosd_config::{Config, NodeConfig};
use paxosd_core::backup::{ComparedUsers, Plan};
use paxosd_core::kv::Store;
use paxosd_core::takeover::{Decision, Import};
use paxosd_storage::{
    Backup, Identity, directory_of, replace_private, restore_directory, restore_notes,
};
use serde::{Deserialize, Serialize};

use super::etcd_folders::sync_folder;
use crate::output::exit::{Exit, Failure};

const STAGING_FOLDER: &str = "takeover";

/// The file with the `Progress`.
const PROGRESS_FILE: &str = "progress.json";

/// The folder with the import. It becomes the directory of the source's learner.
const IMPORT_FOLDER: &str = "import";

/// The folder `takeover`, beside the directories of the nodes.
#[derive(Debug, Clone)]
pub(super) struct Staging(PathBuf);

/// The steps of a takeover that a member has completed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// Describes the import. It is `None` while the import is missing or incomplete.
    pub(super) import: Option<Import>,
    pub(super) decision: Option<Decision>,
    /// This member's id in etcd. It is still needed when etcd's files have been moved aside.
    pub(super) member_id: u64,
}

impl Staging {
    /// Returns the folder for the nodes whose directories are in `nodes_dir`.
    pub(super) fn beside_nodes(nodes_dir: &Path) -> Self {
        Self(nodes_dir.join(STAGING_FOLDER))
    }

    /// Reads the progress, which is empty before the first step.
    pub(super) fn read_progress(&self) -> Result<Progress, Failure> {
        let file = self.0.join(PROGRESS_FILE);
        let bytes = match fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Progress::default()),
            Err(error) => return Err(Failure::io(format_args!("read {}", file.display()), &error)),
            Ok(bytes) => bytes,
        };
        serde_json::from_slice(&bytes).map_err(|_| {
            Failure::new(Exit::Error, format!("{} is damaged", file.display()))
                .hint(format!("delete {}, and start again", self.0.display()))
        })
    }

    /// Whether the folder of an import exists.
    pub(super) fn has_import(&self) -> bool {
        self.0.join(IMPORT_FOLDER).exists()
    }

    /// Durably replaces the progress.
    pub(super) fn store_progress(&self, progress: &Progress) -> Result<(), Failure> {
        let json = serde_json::json!(progress).to_string();
        let stored = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0)
            .and_then(|()| sync_folder(directory_of(&self.0)))
            .and_then(|()| replace_private(&self.0.join(PROGRESS_FILE), json.as_bytes()));
        stored.map_err(|error| self.cannot_write_failure(&error))
    }

    /// Writes `store` as the data of `learner`, in place of any earlier import. The new cluster
    /// begins with `term`.
    pub(super) fn write_import(
        &self,
        store: Store,
        term: u64,
        config: &Config,
        learner: &NodeConfig,
    ) -> Result<(), Failure> {
        let folder = self.0.join(IMPORT_FOLDER);
        remove_folder(&folder).map_err(|error| self.cannot_write_failure(&error))?;
        let cluster = config.cluster.name.clone();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let written = restore_directory(
            &folder,
            &Identity { cluster, node: learner.id, role: learner.role },
            Backup::of_keys_in_term(store, config.log_limits(), term),
            &Plan::default(),
            (config.journal.segment_bytes, u64::try_from(now.as_millis()).unwrap_or(u64::MAX)),
        );
        written.map_err(|error| {
            Failure::from(anyhow::Error::new(error).context("store the data of etcd"))
                .hint("etcd's files are unchanged; the disk needs space for a copy of them")
        })?;
        // etcd has the current users, whatever an earlier takeover has left on the other members.
        let compared = ComparedUsers { is_waived: true, marks: Vec::new() };
        restore_notes::store_compared_users(&folder, &compared).map_err(anyhow::Error::new)?;
        Ok(())
    }

    /// Durably makes the import the directory `learner_dir`, unless an earlier start has done so.
    pub(super) fn install_import(&self, learner_dir: &Path) -> Result<(), Failure> {
        let installed = match fs::rename(self.0.join(IMPORT_FOLDER), learner_dir) {
            Err(error) if error.kind() == ErrorKind::NotFound && learner_dir.exists() => Ok(()),
            renamed => renamed,
        };
        installed.and_then(|()| sync_folder(directory_of(learner_dir))).map_err(|error| {
            Failure::io(format_args!("move the import to {}", learner_dir.display()), &error)
        })
    }

    /// Deletes the folder, if a takeover has made it. A later start retries after a failure.
    pub(super) fn remove(&self) {
        if self.0.join(PROGRESS_FILE).exists() {
            // The progress goes last, because it marks the folder as one that may be deleted.
            remove_folder(&self.0.join(IMPORT_FOLDER)).and_then(|()| remove_folder(&self.0)).ok();
        }
    }

    fn cannot_write_failure(&self, error: &io::Error) -> Failure {
        Failure::io(format_args!("write in {}", self.0.display()), error)
    }
}

/// Deletes `folder` with its contents, if it exists.
fn remove_folder(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
