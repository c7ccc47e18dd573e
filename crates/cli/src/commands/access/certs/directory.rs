//! The directory that `paxosd certs` works in. If `paxosd init` created it, it also contains the
//! configuration, and a subdirectory for each machine.

use std::path::{Path, PathBuf};

use paxosd_config::{Env, MachineConfig};

use crate::connect::credentials::{PAXOSD_CA_FILE, PAXOSD_TOKEN_FILE};
use crate::output::exit::{Exit, Failure};
use crate::output::shell_quoted;
use crate::services::certs::CA_FILE;
use crate::services::certs::authority::has_ca_files;
use crate::services::files::{INSTALLED_CONFIG_DIR, copy_private_file, create_private_dir};
use crate::services::init_dir::InitDir;

/// The path of the configuration file, within a directory that `paxosd init` created.
const ADMIN_CONFIG_PATH: &str = "admin/cluster.yaml";
/// The path of the administrator's token, within a directory that `paxosd init` created.
const ADMIN_TOKEN_PATH: &str = "admin/token";
/// The path of the certificates, within a directory that `paxosd init` created.
const ADMIN_TLS_DIR: &str = "admin/tls";

/// The files that machines must install.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangedFiles {
    /// Only the certificates of the certificate authorities (CAs) that the machines trust.
    Authorities,
    /// The certificates of the CAs, and each machine's own certificate and key.
    All,
}

/// The location of the certificates that `paxosd certs` reads and writes.
#[derive(Debug)]
pub(super) struct CertsDirectory {
    /// The directory with the CA and the originals of all certificates.
    pub(super) tls_dir: PathBuf,
    /// The enclosing directory of `paxosd init`, if there is one.
    init_dir: Option<PathBuf>,
}

impl CertsDirectory {
    /// Resolves the path `given` by the user. A directory of `paxosd init`, its `admin` and its
    /// `admin/tls` all resolve to that `admin/tls`. Any other path is used as it is.
    pub(super) fn resolve(given: &Path) -> Result<Self, Failure> {
        let init_root = |path: &Path| {
            let is_init = |(suffix, root): &(&str, &Path)| {
                let has_own_ca = *suffix != ADMIN_TLS_DIR && has_ca_files(path);
                path.ends_with(suffix) && root.join(ADMIN_CONFIG_PATH).is_file() && !has_own_ca
            };
            let mut roots = ["", "admin", ADMIN_TLS_DIR].into_iter().zip(path.ancestors());
            roots.find(is_init).map(|(_, root)| root.to_owned())
        };
        let init = init_root(given).or_else(|| init_root(&given.canonicalize().ok()?));
        let tls = init.as_ref().map_or_else(|| given.to_owned(), |init| init.join(ADMIN_TLS_DIR));
        // Without this check a new CA would be created, which the running machines do not trust.
        if init.is_some() && !has_ca_files(&tls) {
            let message = format!("{} is missing", tls.join(CA_FILE).display());
            return Err(Failure::new(Exit::Refused, message)
                .hint("put the certificate of the cluster's CA there; a machine has a copy"));
        }
        Ok(Self { tls_dir: tls, init_dir: init })
    }

    /// Returns the path of the cluster's configuration, if `paxosd init` created this directory.
    pub(super) fn config_file(&self) -> Option<PathBuf> {
        self.init_dir.as_ref().map(|init| init.join(ADMIN_CONFIG_PATH))
    }

    /// Returns `env` with the administrator's token and the CA of this directory added. Variables
    /// that `env` already sets take precedence.
    pub(super) fn with_credentials(&self, env: &Env) -> Env {
        let token =
            self.init_dir.as_ref().map(|init| (PAXOSD_TOKEN_FILE, init.join(ADMIN_TOKEN_PATH)));
        let files = token.into_iter().chain([(PAXOSD_CA_FILE, self.tls_dir.join(CA_FILE))]);
        let own = files.filter(|(_, file)| file.exists());
        let own = own.map(|(name, file)| (name.to_owned(), file.display().to_string()));
        own.chain(env.clone()).collect()
    }

    /// Copies the `changed` files into the subdirectories of `machines`, if `paxosd init` created
    /// this directory. Returns the instructions for installing the files.
    pub(super) fn copy_to_machine_dirs(
        &self,
        machines: &[&MachineConfig],
        changed: ChangedFiles,
    ) -> Result<String, Failure> {
        let Some(init) = self.init_dir.as_ref().filter(|_| !machines.is_empty()) else {
            return Ok(match changed {
                ChangedFiles::Authorities => format!("Copy {CA_FILE} to the machine of each node."),
                ChangedFiles::All => {
                    format!("Copy {CA_FILE}, NAME.crt and NAME.key to the machine of each node.")
                }
            });
        };
        InitDir::at(init).replace_copies_with_links();
        let mut lines = Vec::new();
        for MachineConfig { name, host, .. } in machines {
            let dir = init.join(name);
            let mut files = vec![CA_FILE.to_owned()];
            if changed == ChangedFiles::All {
                files.extend(["crt", "key"].map(|ending| format!("{name}.{ending}")));
            }
            create_private_dir(&dir)?;
            for file in &files {
                copy_private_file(&self.tls_dir.join(file), &dir, file)?;
            }
            // The printed install command names only the changed files, because the machine may
            // have newer versions of the others.
            let files: Vec<String> = files.iter().map(|file| format!("{name}/{file}")).collect();
            lines.push(format!("\nCopy {} to {host}, and run there:", shell_quoted(&dir)));
            lines.push(format!(
                "  sudo install -o paxosd -m 400 -t {INSTALLED_CONFIG_DIR} {}",
                files.join(" ")
            ));
        }
        lines.push("\nThe machines need no restart.".to_owned());
        if changed == ChangedFiles::All {
            lines.push(format!(
                "If a machine moves to a new host, first copy its {INSTALLED_CONFIG_DIR} there."
            ));
        }
        Ok(lines.join("\n"))
    }
}
