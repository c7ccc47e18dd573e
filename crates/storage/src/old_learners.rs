//! Finds the directories of old learners in a data directory, and reads what a restore must know
//! about them.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use paxosd_core::backup::votes::OldVotes;
use paxosd_core::backup::{Facts, Indices};
use paxosd_core::types::{Epoch, Role};

use super::segments::list_names;
use super::stopped_nodes::{StoppedDirectory, SurvivingAcceptor};
use super::{Identity, SurvivorsError, directory_of};

/// How many levels below the data directory are searched. Two are needed for
/// `before-restore-1/learner1`, and one more for a whole data directory that was moved there.
const SEARCH_DEPTH: usize = 3;

/// The result of a search for learners.
#[derive(Debug, Default)]
pub struct FoundLearners {
    /// The directories of learners, in order.
    pub learners: Vec<PathBuf>,
    /// The directories that this user may not list.
    pub denied: Vec<PathBuf>,
}

/// Finds the directories of learners in `data_dir` and in its subdirectories, whatever their names
/// are.
#[must_use]
pub fn find_learners(data_dir: &Path) -> FoundLearners {
    let mut found = FoundLearners::default();
    let mut folders = vec![data_dir.to_owned()];
    for _ in 0..SEARCH_DEPTH {
        let inside = |folder: PathBuf| {
            list_names(&folder).into_iter().flatten().map(move |name| folder.join(name))
        };
        let paths = std::mem::take(&mut folders).into_iter().flat_map(inside);
        for path in paths.filter(|path| path.is_dir() && !path.ends_with("lost+found")) {
            if path.read_dir().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) {
                found.denied.push(path);
                continue;
            }
            match Identity::of(&path) {
                Ok(Some(identity)) if identity.role == Role::Learner => found.learners.push(path),
                Ok(None) => folders.push(path),
                Ok(Some(_)) | Err(_) => {}
            }
        }
    }
    found.learners.sort_unstable();
    found
}

/// Reads the stopped learner in `path`, without changing its files. Returns `None` if it has never
/// been in a cluster, so that no caller has seen its state.
///
/// # Errors
/// When the learner still runs, or its files cannot be read.
pub fn read_learner(path: &Path) -> Result<Option<Facts>, SurvivorsError> {
    let Some(directory) = StoppedDirectory::open(path)? else { return Ok(None) };
    let state = directory.into_learner_state()?.filter(|(epoch, _)| epoch.has_members());
    let Some((epoch, mut state_machine)) = state else { return Ok(None) };
    // A learner confirms a write before it has stored it, so the last revocation may only be in the
    // votes of the acceptor beside it.
    let mut votes = OldVotes::of(epoch.clone());
    let parent = directory_of(path);
    for name in list_names(parent)? {
        if let Some(acceptor) = open_acceptor_of(&parent.join(name), &epoch) {
            votes.add(acceptor.id, acceptor.records);
        }
    }
    votes.continue_log(&mut state_machine, Indices::Keep, 0)?;
    Ok(Some(Facts::of(&state_machine)))
}

/// Opens the directory `path` if it is that of a stopped, readable acceptor of `epoch`.
fn open_acceptor_of(path: &Path, epoch: &Epoch) -> Option<SurvivingAcceptor> {
    Identity::of(path).ok()?.filter(|identity| identity.role == Role::Acceptor)?;
    let acceptor = SurvivingAcceptor::open(StoppedDirectory::open(path).ok()??).ok()?;
    epoch.names(acceptor.id, acceptor.storage?).then_some(acceptor)
}
