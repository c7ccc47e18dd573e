//! The directory that `paxosd init` creates, and the work that keeps its files up to date.
//!
//! People install the files of this directory long after they were written. An outdated file could
//! then remove a healthy machine from the cluster, or make a revoked token work again.
//!
//! - `links`: the machines' directories link to the secrets in `admin`, instead of copying them.
//! - `rotation`: replaces the administrator's token.
//! - `sync`: updates the machines in `admin/cluster.yaml` from the cluster's table of machines.
//!   `merge` decides what to change, and `lines` edits the text.

pub(crate) mod lines;
mod links;
mod merge;
mod rotation;
mod sync;

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use paxosd_config::{Config, Env};
use paxosd_http::HttpClient;
use paxosd_storage::directory_of;

pub(crate) use self::sync::update_admin_file;
use crate::connect::client::http_client_for_cluster;
use crate::connect::credentials::{PAXOSD_TOKEN_FILE, has_token};
use crate::output::exit::Failure;

pub(crate) const CONFIG_FILE: &str = "cluster.yaml";
pub(crate) const TOKENS_FILE: &str = "tokens.yaml";

/// The file in `admin` with the administrator's own token.
pub(crate) const ADMIN_TOKEN_FILE: &str = "token";

/// The environment variables with which commands find the cluster, without their prefix `PAXOSD_`,
/// and the files in `admin` to which they point.
pub(crate) const ADMIN_ENV_FILES: [(&str, &str); 3] =
    [("CONFIG", CONFIG_FILE), ("CA_FILE", ADMIN_CA_FILE), ("TOKEN_FILE", ADMIN_TOKEN_FILE)];

/// The name of a marker file in the directory `admin` that records an unfinished attempt to add
/// machines. While the file exists, the cluster may have a machine that the administrator's
/// configuration does not list yet.
pub(crate) const UNFINISHED_ADD_MARKER_FILE: &str = "adding";

const ADMIN_DIR: &str = "admin";
const ADMIN_CA_FILE: &str = "tls/ca.crt";

/// A directory of `paxosd init`. It has the subdirectory `admin`, and one for each machine.
#[derive(Debug)]
pub(crate) struct InitDir {
    root: PathBuf,
}

impl InitDir {
    /// Returns the directory at `root`, which need not exist yet.
    pub(crate) fn at(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    /// Returns the directory of `paxosd init` whose `admin` contains `file`. Returns `None` for a
    /// file anywhere else, such as the configuration of a node.
    pub(crate) fn of_admin_file(file: &Path) -> Option<Self> {
        let admin = directory_of(file).canonicalize().ok()?;
        let is_admin = admin.ends_with(ADMIN_DIR)
            && [CONFIG_FILE, ADMIN_CA_FILE].iter().all(|name| admin.join(name).is_file());
        admin.parent().filter(|_| is_admin).map(Self::at)
    }

    /// Returns the path of the subdirectory `admin`.
    pub(crate) fn admin(&self) -> PathBuf {
        self.root.join(ADMIN_DIR)
    }

    /// Returns the path of the file `name` in `admin`.
    pub(crate) fn admin_file(&self, name: &str) -> PathBuf {
        self.admin().join(name)
    }

    /// Waits until no other command changes the administrator's configuration, and keeps other
    /// commands waiting until the result is dropped. Returns `None` if the file system has no
    /// locks.
    pub(crate) fn lock(&self) -> Option<File> {
        let admin = File::open(self.admin()).ok()?;
        admin.lock().ok().map(|()| admin)
    }

    /// Returns an HTTP client for the cluster of `config`. It presents the token in `env`, or else
    /// the one in `admin`. It trusts only the CA in `admin`, so it cannot reach another cluster by
    /// mistake.
    pub(crate) fn client(&self, config: &Config, env: &Env) -> Result<HttpClient, Failure> {
        let has_token = has_token(env);
        let mut env = env.clone();
        for (name, file) in ADMIN_ENV_FILES {
            let name = format!("PAXOSD_{name}");
            if name != PAXOSD_TOKEN_FILE || !has_token {
                env.insert(name, self.admin_file(file).display().to_string());
            }
        }
        http_client_for_cluster(config, None, &env)
    }

    /// Returns the directories of all machines, including those that have left the cluster.
    fn machine_dirs(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        let has_own_certificate = |entry: &fs::DirEntry| {
            entry.path().join(format!("{}.crt", entry.file_name().display())).is_file()
        };
        entries.filter(has_own_certificate).map(|entry| entry.path()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_in_the_admin_directory_of_init_belongs_to_the_administrator() {
        let root = tempfile::tempdir().unwrap();
        let create = |dir: &str, files: &[&str]| {
            let dir = root.path().join(dir);
            fs::create_dir_all(dir.join("tls")).unwrap();
            for file in files {
                fs::write(dir.join(file), "").unwrap();
            }
            InitDir::of_admin_file(&dir.join(CONFIG_FILE)).is_some()
        };
        assert!(create("cluster/admin", &[CONFIG_FILE, ADMIN_CA_FILE]));
        assert!(!create("etc/paxosd", &[CONFIG_FILE, ADMIN_CA_FILE]));
        assert!(!create("home/admin", &[CONFIG_FILE]));
    }
}
