//! Reads the copies of accepted configuration files that the Kubernetes controller keeps.
//!
//! An edit of the `ConfigMap` reaches the pods whether or not it is correct. A running node ignores
//! a wrong file, but a node that restarts has forgotten its last good one, and starts from a copy.

use std::fs;
use std::path::{Path, PathBuf};

use super::environment::{Env, variable};
use super::schema::Config;
use super::verdict::{KnownCluster, Verdict};

/// The variable that names the directory with the controller's copies and its report.
const DIRECTORY_VARIABLE: &str = "PAXOSD_CONTROLLER_DIR";

/// The name of the copy of the last accepted file.
const LATEST_COPY: &str = "cluster.yaml";

/// The directory with the copies of accepted files. It may be missing, empty or outdated.
#[derive(Debug, Clone)]
pub struct AcceptedCopies {
    directory: PathBuf,
    env: Env,
}

impl AcceptedCopies {
    /// Returns the directory that `PAXOSD_CONTROLLER_DIR` names, or `None` if it is not set.
    #[must_use]
    pub fn from_env(env: &Env) -> Option<Self> {
        let directory = variable(env, DIRECTORY_VARIABLE)?.into();
        Some(Self { directory, env: env.clone() })
    }

    /// The path of the directory.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Reads the copy of the last accepted file. Returns `None` if it is missing or invalid.
    #[must_use]
    pub fn latest(&self) -> Option<Config> {
        self.load(&self.directory.join(LATEST_COPY))
    }

    /// Reads all valid copies: the latest one first, and then the earlier ones by their names.
    pub fn all(&self) -> impl Iterator<Item = Config> {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let mut earlier: Vec<PathBuf> =
            entries.map(|entry| entry.path()).filter(|path| is_earlier_copy(path)).collect();
        earlier.sort();
        self.latest().into_iter().chain(earlier.into_iter().filter_map(|path| self.load(&path)))
    }

    /// Reads one copy. A file with `machines:` is ignored: a machine records each difference
    /// between its file and its stored table as an edit, so an old copy would change the members.
    fn load(&self, path: &Path) -> Option<Config> {
        Config::load(path, &self.env).ok().filter(|copy| copy.machines.is_empty())
    }
}

impl Config {
    /// Marks this configuration as a copy that a node uses because it has refused its normal file
    /// for the reason `refusal`. The mark ends when the node follows its normal file.
    #[must_use]
    pub fn replacing_refused_file(mut self, refusal: String) -> Self {
        self.source.refusal_of_normal_file = Some(refusal);
        self
    }

    /// If this configuration is a copy, returns why the node refused its normal file at its start.
    #[must_use]
    pub fn refusal_of_normal_file(&self) -> Option<&str> {
        self.source.refusal_of_normal_file.as_deref()
    }

    /// Returns whether this configuration is a copy that replaces a refused file.
    #[must_use]
    pub const fn is_accepted_copy(&self) -> bool {
        self.source.refusal_of_normal_file.is_some()
    }

    /// The path of the file, as error messages show it.
    #[must_use]
    pub fn file_name(&self) -> &str {
        &self.source.file
    }

    /// Returns how this file changes what is fixed in the accepted `copy`. The last objection also
    /// says what to do if the copy is wrong, and not this file.
    #[must_use]
    pub fn verdict_of_copy(&self, copy: &Self) -> Verdict {
        let mut verdict = self.verdict(&KnownCluster::formed_with(copy));
        if let Some(last) = verdict.0.last_mut() {
            last.error.message = format!(
                "{} (this is according to the accepted copy {}; if that copy is outdated, replace \
                 or delete it in the ConfigMap paxos-accepted)",
                last.error.message,
                copy.file_name()
            );
        }
        verdict
    }
}

/// Returns whether `path` has the form `earlier-*.yaml`.
fn is_earlier_copy(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.and_then(|name| name.strip_prefix("earlier-")?.strip_suffix(".yaml")).is_some()
}
