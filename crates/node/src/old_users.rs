//! Reads the users in the old data on the machine of an empty learner, so that no restored cluster
//! forms with users that are outdated.
//!
//! Reading loads the whole old state. It therefore begins only when a restored learner is seen
//! waiting for its cluster, and never for a learner that rejoins a running one.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Once, OnceLock};
use std::thread;

use paxosd_config::Config;
use paxosd_core::backup::UsersMark;
use paxosd_storage::{FoundLearners, find_learners, read_learner};
use tracing::{info, warn};

/// The old learners in the data directory, and their users once they have been read.
#[derive(Debug)]
pub struct OldUsers {
    /// The directories of the old learners. Never empty.
    pub directories: Vec<PathBuf>,
    /// Begins the reading.
    reading: Once,
    /// The old states that have users.
    marks: Arc<OnceLock<Vec<UsersMark>>>,
}

impl OldUsers {
    /// Finds the old learners. Returns `None` if there are none, or if `config` ignores users.
    /// Blocks.
    pub(crate) fn find(config: &Config) -> Option<Self> {
        if !config.api.users {
            return None;
        }
        let FoundLearners { learners: mut directories, denied } = find_learners(&config.data_dir);
        for path in denied {
            warn!(path = %path.display(), "cannot look for later changes of users here");
        }
        directories.retain(|path| config.nodes.iter().all(|node| config.node_dir(node) != *path));
        let has_any = !directories.is_empty();
        has_any.then(|| Self { directories, reading: Once::new(), marks: Arc::default() })
    }

    /// Begins to read in the background, unless that has begun already.
    pub(crate) fn begin_reading(&self) {
        self.reading.call_once(|| {
            let directories = self.directories.clone();
            let marks = self.marks.clone();
            // The thread changes no file, so a node that stops need not wait for it.
            thread::spawn(move || {
                marks.get_or_init(|| directories.iter().filter_map(|path| read(path)).collect());
            });
        });
    }

    /// Returns the old states that have users, or `None` until they have been read.
    pub(crate) fn marks(&self) -> Option<Vec<UsersMark>> {
        self.marks.get().cloned()
    }
}

/// Returns the mark of the old learner in `path`, if it has users. Damage is a common reason for a
/// restore, so an unreadable learner only causes a warning.
fn read(path: &Path) -> Option<UsersMark> {
    info!(path = %path.display(), "reading the users in the old data");
    let facts = read_learner(path).unwrap_or_else(|error| {
        let error = format!("{:#}", anyhow::Error::new(error));
        warn!(path = %path.display(), %error, "cannot look for later changes of users here");
        None
    });
    facts.filter(|facts| facts.users.is_used()).map(|facts| UsersMark::of(&facts))
}
