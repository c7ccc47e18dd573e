//! Chooses the numbers and node ids of new machines. A number is never reused, because a former
//! machine may still run with a certificate for the names that derive from its number. Node ids are
//! scarce, so they are reused in rotation.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use paxosd_config::{Config, MachineConfig};

use crate::output::exit::{Exit, Failure};
use crate::services::files;

/// The file in the directory `admin` that stores the highest machine number ever assigned.
const LAST_MACHINE_NUMBER_FILE: &str = "last-number";

/// Returns the highest number that any machine of the cluster in `dir` has had. `config` lists the
/// current machines.
pub(super) fn highest_machine_number_ever(dir: &Path, config: &Config) -> u64 {
    let recorded =
        fs::read_to_string(dir.join("admin").join(LAST_MACHINE_NUMBER_FILE)).unwrap_or_default();
    // Earlier versions did not record the number, but left the files of each machine, so scan the
    // file names too.
    let files = [dir.to_owned(), dir.join("admin/tls")].into_iter().flat_map(fs::read_dir);
    let files = files.flatten().flatten().filter_map(|file| file.file_name().into_string().ok());
    let names = files.chain(config.machines.iter().map(|machine| machine.name.clone()));
    let number_in = |name: String| name.strip_prefix("machine")?.split('.').next()?.parse().ok();
    let listed = config.machines.iter().map(MachineConfig::number);
    names.filter_map(number_in).chain(listed).chain(recorded.trim().parse()).max().unwrap_or(0)
}

/// Records the highest machine number of the cluster in `dir`. `config` must already list the new
/// machines.
pub(super) fn store_highest_machine_number(dir: &Path, config: &Config) -> Result<(), Failure> {
    files::write_private_file(
        &dir.join("admin"),
        LAST_MACHINE_NUMBER_FILE,
        &format!("{}\n", highest_machine_number_ever(dir, config)),
    )
}

/// Allocates node ids in groups of four, one group for each machine. Group `n` has the default ids
/// of the machine with the number `n`, from 1 to 24.
#[derive(Debug, Default)]
pub(super) struct NodeIdAllocator {
    used_ids: BTreeSet<u64>,
    /// The number of the group of four node ids that the newest machine uses.
    newest_id_group: u64,
}

impl NodeIdAllocator {
    /// Creates an allocator that avoids the node ids in `config`. The ids of a machine that is
    /// being replaced are avoided too.
    pub(super) fn of(config: &Config) -> Self {
        let newest = config.machines.iter().max_by_key(|machine| machine.number());
        let last_node = newest.and_then(|machine| config.named(machine.node_names().last()?));
        Self {
            used_ids: config.nodes.iter().map(|node| node.id.get().into()).collect(),
            newest_id_group: last_node.map_or(0, |node| u64::from(node.id.get()).div_ceil(4)),
        }
    }

    /// Allocates the ids for the machine `number`. Returns `None` if they are the default ids for
    /// that number, which the configuration need not list.
    pub(super) fn allocate_for_machine(
        &mut self,
        number: u64,
    ) -> Result<Option<[u64; 4]>, Failure> {
        let groups = MachineConfig::NUMBER_MAX;
        let own = Some(number).filter(|number| *number <= groups);
        let in_turn =
            (self.newest_id_group..self.newest_id_group + groups).map(|before| before % groups + 1);
        let is_free = |group: &u64| {
            MachineConfig::ids_of(*group).iter().all(|id| !self.used_ids.contains(id))
        };
        let group = own.into_iter().chain(in_turn).find(is_free).ok_or_else(|| {
            Failure::new(Exit::Refused, format!("a cluster has {groups} machines at most"))
                .hint("remove a machine first")
        })?;
        let ids = MachineConfig::ids_of(group);
        self.used_ids.extend(ids);
        self.newest_id_group = group;
        Ok((group != number).then_some(ids))
    }
}

#[cfg(test)]
mod tests {
    use super::super::file;
    use super::*;

    #[test]
    fn machines_are_replaced_without_end_and_ids_rest_before_they_are_used_again() {
        let dir = tempfile::tempdir().unwrap();
        let mut config =
            file::new_cluster_config("c", "paxos", &["a", "b", "c"].map(str::to_owned)).unwrap();
        let mut recent = vec![];
        for number in 4..100 {
            assert_eq!(highest_machine_number_ever(dir.path(), &config), number - 1);
            let (host, old) = ([format!("h{number}")], format!("machine{}", number - 1));
            recent.push(config.nodes[8].id);
            config = file::with_new_hosts("c", &config, number, &host, Some(&old)).unwrap();
            assert_eq!(config.nodes[8].name, format!("proposer{number}"));
            assert!(!recent.iter().rev().take(21).any(|id| *id == config.nodes[8].id), "{number}");
        }
    }

    #[test]
    fn the_number_of_a_machine_whose_files_are_deleted_is_not_used_again() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("admin/tls")).unwrap();
        let of = |hosts: &[String]| file::new_cluster_config("c", "paxos", hosts).unwrap();
        let hosts = ["a", "b", "c"].map(str::to_owned);
        store_highest_machine_number(dir.path(), &of(&hosts)).unwrap();
        assert_eq!(highest_machine_number_ever(dir.path(), &of(&hosts[..1])), 3);
        fs::write(dir.path().join("admin/tls/machine30.crt"), "").unwrap();
        assert_eq!(highest_machine_number_ever(dir.path(), &of(&hosts)), 30);
    }
}
