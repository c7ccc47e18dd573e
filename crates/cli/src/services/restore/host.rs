//! Checks that `paxosd restore --install` runs on the right machine of the right cluster.

use std::fs;
use std::path::Path;

use paxosd_config::{Config, Env, MachineConfig};
use paxosd_storage::{OldData, directory_of};

use super::install::Installation;
use crate::output::exit::{Exit, Failure};

impl Installation {
    /// Fails if the files or the data on this host belong to another cluster or another machine.
    pub(crate) fn check_is_right_host(&self, env: &Env) -> Result<(), Failure> {
        let installed = Config::load(&self.config_file, env).ok();
        let mismatch = match self.find_other_cluster(installed.as_ref())? {
            Some(mismatch) => Some(mismatch),
            None => self.find_other_machine()?,
        };
        mismatch.map_or(Ok(()), |message| {
            Err(Failure::new(Exit::Refused, message).hint(
                "check the host and the folder; if both are right, add --replace-other, which \
                 keeps the replaced files and data too",
            ))
        })
    }

    /// Describes the evidence that this host belongs to another cluster, if there is any.
    fn find_other_cluster(&self, installed: Option<&Config>) -> Result<Option<String>, Failure> {
        let name = &self.config.cluster.name;
        // A host without data may only have the example configuration of the package.
        if let Some(other) = installed.filter(|other| other.cluster.name != *name) {
            // The other cluster may keep its data in another directory than this cluster.
            for data_dir in [&other.data_dir, &self.config.data_dir] {
                if !OldData::node_names(data_dir).map_err(anyhow::Error::new)?.is_empty() {
                    let other = &other.cluster.name;
                    return Ok(Some(format!(
                        "this host has the data of the cluster `{other}`, not of `{name}`"
                    )));
                }
            }
        }
        // Most clusters have the default name, but each has its own CA.
        let Some(ca_name) = Path::new(&self.config.tls.ca_file).file_name() else {
            return Ok(None);
        };
        let dir = directory_of(&self.config_file);
        let configured = installed.map(|config| dir.join(&config.tls.ca_file));
        let path = configured.filter(|path| path.is_file()).unwrap_or_else(|| dir.join(ca_name));
        let (Ok(old), Some(new)) = (fs::read_to_string(&path), self.other_files.get(ca_name))
        else {
            return Ok(None);
        };
        // While a CA is being replaced, the file has both certificates.
        let is_shared = certificates(&old).any(|old| certificates(new).any(|new| old == new));
        Ok((!is_shared).then(|| {
            format!("this host belongs to another cluster: {} is another CA", path.display())
        }))
    }

    /// Describes the evidence that this host is another machine of the cluster, if there is any.
    fn find_other_machine(&self) -> Result<Option<String>, Failure> {
        let nodes = OldData::node_names(&self.config.data_dir).map_err(anyhow::Error::new)?;
        let dir = directory_of(&self.config_file);
        let has_data = |machine: &MachineConfig| {
            machine.node_names().into_iter().any(|name| nodes.contains(&name))
        };
        let has_key = |machine: &MachineConfig| dir.join(format!("{}.key", machine.name)).exists();
        // The data decides first, because a key may be left from a folder that was installed by
        // mistake. Several machines can share a host.
        let machines = || self.config.machines.iter();
        let mut present: Vec<&MachineConfig> = machines().filter(|it| has_data(it)).collect();
        if present.is_empty() {
            present.extend(machines().filter(|it| has_key(it)));
        }
        let is_right = present.iter().any(|machine| machine.host == self.machine.host);
        Ok(present.first().filter(|_| !is_right).map(|other| {
            format!("this host is {}, but the folder is for {}", other.name, self.machine.name)
        }))
    }
}

/// Returns the encoded body of each certificate in the PEM file `text`, without white space.
fn certificates(text: &str) -> impl Iterator<Item = String> {
    let blocks = text.split("-----BEGIN CERTIFICATE-----").skip(1);
    blocks.filter_map(|block| Some(block.split_once("-----")?.0.split_whitespace().collect()))
}
