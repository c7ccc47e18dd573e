//! Prepares an installed machine for a restore, for `paxosd restore --install`: stops its nodes,
//! installs the folder that `paxosd init --restore` has written, and moves the old data aside.
//!
//! The machine is not started. Another machine may still run the old cluster, which would take an
//! empty machine back.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use paxosd_config::{Config, Env, MachineConfig};
use paxosd_core::types::Role;
use paxosd_storage::{OldData, directory_of, replace_private, restore_notes};

use super::owner::Owner;
use super::{FoundingLearner, record_attempt};
use crate::args::FounderArgs;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::files::{INSTALLED_CONFIG_DIR, create_private_dir, write_private_file};

/// The prefix of the line in a join marker that identifies one run of `paxosd init --restore`.
pub(crate) const PREPARATION_LINE_PREFIX: &str = "restore: ";

/// The name of the configuration file, in the folder and on an installed machine.
const CONFIG_FILE: &str = "cluster.yaml";

/// The file in the data directory that has the id of each folder that was installed, one per line.
const INSTALLED_ID_FILE: &str = "restore-installed";

/// The pattern for the systemd units that run nodes.
const NODE_UNITS: &str = "paxosd@*";

/// The installation of one machine's folder on this host.
pub(crate) struct Installation {
    /// The folder that `paxosd init --restore` has written.
    folder: PathBuf,
    /// The id of that run of `paxosd init --restore`.
    preparation_id: String,
    /// The configuration in the folder.
    pub(super) config: Config,
    /// The text of each other file in the folder, by its name.
    pub(super) other_files: BTreeMap<OsString, String>,
    /// The machine for which the folder was written.
    pub(crate) machine: MachineConfig,
    /// Where the configuration is installed. The other files are installed beside it.
    pub(super) config_file: PathBuf,
    /// The user who runs the nodes.
    owner: Owner,
}

impl Installation {
    /// Reads `folder`, which is to be installed with `config_file`. Changes nothing.
    ///
    /// The default of `config_file` ignores `PAXOSD_CONFIG`, because that variable may name the
    /// administrator's own copy.
    pub(crate) fn plan(
        folder: &Path,
        config_file: Option<&Path>,
        env: &Env,
    ) -> Result<Self, Failure> {
        let hint = "--install needs a machine's folder from `paxosd init --restore`";
        let config = Config::load(&folder.join(CONFIG_FILE), env)
            .map_err(|errors| Failure::from(errors).hint(hint))?;
        let prepared = config.machines.iter().find_map(|machine| {
            let marker = folder.join(Config::join_marker_name(&machine.name));
            let text = fs::read_to_string(marker).ok()?;
            let id = text.lines().find_map(|line| line.strip_prefix(PREPARATION_LINE_PREFIX))?;
            Some((machine.clone(), id.to_owned()))
        });
        let (machine, preparation_id) = prepared.ok_or_else(|| {
            let message = format!("{} was not prepared for a restore", folder.display());
            Failure::new(Exit::Refused, message).hint(hint)
        })?;
        let default_file = Path::new(INSTALLED_CONFIG_DIR).join(CONFIG_FILE);
        let installation = Self {
            folder: folder.to_owned(),
            preparation_id,
            owner: Owner::of_nodes(&config.data_dir),
            config,
            other_files: read_other_files(folder)?,
            machine,
            config_file: config_file.map_or(default_file, Path::to_owned),
        };
        installation.check_has_not_run()?;
        Ok(installation)
    }

    /// Returns the name of the machine that reads the backup. The others copy its data.
    pub(crate) fn founder_name(&self) -> &str {
        &self.config.machines.first().unwrap_or(&self.machine).name
    }

    /// Returns the learner of this machine. If the host has no data, its nodes form no empty
    /// cluster from now on.
    pub(crate) fn founding_learner(
        &self,
        args: &FounderArgs,
        env: &Env,
    ) -> Result<FoundingLearner, Failure> {
        let name = Some(self.machine.name.as_str());
        let founder = FoundingLearner::in_config(self.config.clone(), name, args.choices(), env)?;
        record_attempt(&self.config);
        if self.config.data_dir.exists() {
            self.owner.take(&self.config.data_dir)?;
        }
        Ok(founder)
    }

    /// Stops the nodes on this host, and locks their directories.
    pub(crate) fn stop_nodes(&self) -> Result<OldData, Failure> {
        let data_dir = &self.config.data_dir;
        OldData::check_movable(data_dir).map_err(anyhow::Error::new)?;
        stop_node_units();
        OldData::lock(data_dir, &self.nodes_to_keep()).map_err(|error| {
            Failure::from(anyhow::Error::new(error))
                .hint("run this as root; if systemd does not run the nodes, stop them first")
        })
    }

    /// Installs the files, moves `old_data` aside, and then calls `restore`.
    ///
    /// The join marker is installed before the data is moved. So wherever this is interrupted, the
    /// machine forms no empty cluster, and the command can be repeated.
    pub(crate) fn replace(
        &self,
        old_data: OldData,
        restore: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let data_dir = &self.config.data_dir;
        self.install_files()?;
        let table_file = self.config.member_table_file(&self.machine.name);
        if let Some(folder) = old_data.move_aside(&table_file).map_err(anyhow::Error::new)? {
            self.owner.take(&folder)?;
            output::print_line(&format!("The old data is in {}.", folder.display()))?;
        }
        restore_notes::record_attempt(data_dir).map_err(anyhow::Error::new)?;
        self.owner.take(data_dir)?;
        let restored = restore();
        // A failed restore can leave files too, and the nodes must be able to read them.
        self.owner.take_tree(&data_dir.join(self.machine.node_name(Role::Learner)))?;
        restored?;
        restore_notes::clear_failure(data_dir).map_err(anyhow::Error::new)?;
        let ids = format!("{}{}\n", self.installed_ids(), self.preparation_id);
        write_private_file(data_dir, INSTALLED_ID_FILE, &ids)?;
        self.owner.take(&data_dir.join(INSTALLED_ID_FILE))?;
        output::print_line(&format!(
            "{} is ready. Start it when ALL machines are ready, and delete {}.",
            self.machine.name,
            self.folder.display()
        ))
    }

    /// Fails if this host has the data of the cluster that was restored with this same folder.
    fn check_has_not_run(&self) -> Result<(), Failure> {
        let nodes = OldData::node_names(&self.config.data_dir).map_err(anyhow::Error::new)?;
        if self.is_preparation_installed()
            && nodes.contains(&self.machine.node_name(Role::Acceptor))
        {
            let message = format!("{} has already run with these files", self.machine.name);
            return Err(Failure::new(Exit::Refused, message)
                .hint("to restore once more, begin again with `paxosd init --restore`"));
        }
        Ok(())
    }

    /// Returns whether a folder from the same run of `paxosd init --restore` has been installed for
    /// this data directory.
    fn is_preparation_installed(&self) -> bool {
        self.installed_ids().lines().any(|id| id == self.preparation_id)
    }

    fn installed_ids(&self) -> String {
        fs::read_to_string(self.config.data_dir.join(INSTALLED_ID_FILE)).unwrap_or_default()
    }

    /// Returns the names of the nodes whose directories must stay. Several machines can share a
    /// data directory. The first installation moves all old data aside, so from then on a directory
    /// of another machine is new, and may have the restored data.
    fn nodes_to_keep(&self) -> Vec<String> {
        if !self.is_preparation_installed() {
            return Vec::new();
        }
        let others = self.config.machines.iter().filter(|other| other.name != self.machine.name);
        others.flat_map(MachineConfig::node_names).collect()
    }

    /// Copies the files of the folder, so that only the user of the nodes can read them. The
    /// configuration comes last, so that it is never installed without the join marker.
    fn install_files(&self) -> Result<(), Failure> {
        let dir = directory_of(&self.config_file);
        fs::create_dir_all(dir)
            .map_err(|error| Failure::io(format_args!("make {}", dir.display()), &error))?;
        self.save_replaced_files(dir)?;
        for (name, text) in &self.other_files {
            self.install_file(&dir.join(name), text)?;
        }
        self.install_file(&self.config_file, self.config.text())?;
        output::print_line(&format!("The files of {} are in {}.", self.machine.name, dir.display()))
    }

    /// Copies the files in `dir` that the installation changes into a new folder there.
    fn save_replaced_files(&self, dir: &Path) -> Result<(), Failure> {
        let folder = OldData::new_folder(dir);
        let others = self.other_files.iter().map(|(name, text)| (dir.join(name), text.as_str()));
        for (path, text) in others.chain([(self.config_file.clone(), self.config.text())]) {
            let old = match fs::read(&path) {
                Ok(old) if old != text.as_bytes() => old,
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(Failure::io(format_args!("read {}", path.display()), &error));
                }
                Ok(_) | Err(_) => continue,
            };
            create_private_dir(&folder)?;
            let copy = folder.join(path.file_name().unwrap_or_default());
            replace_private(&copy, &old)
                .map_err(|error| Failure::io(format_args!("write {}", copy.display()), &error))?;
        }
        if !folder.exists() {
            return Ok(());
        }
        output::print_line(&format!("The replaced files are in {}.", folder.display()))
    }

    fn install_file(&self, to: &Path, text: &str) -> Result<(), Failure> {
        let name = to.file_name().unwrap_or_default().to_string_lossy();
        write_private_file(directory_of(to), &name, text)?;
        fs::set_permissions(to, Permissions::from_mode(0o400))
            .map_err(|error| Failure::io(format_args!("protect {}", to.display()), &error))?;
        self.owner.take(to)
    }
}

/// Reads all files in `folder` except the configuration. Subdirectories are skipped.
fn read_other_files(folder: &Path) -> Result<BTreeMap<OsString, String>, Failure> {
    let unreadable = |path: &Path, error| Failure::io(format!("read {}", path.display()), &error);
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder).map_err(|error| unreadable(folder, error))? {
        let entry = entry.map_err(|error| unreadable(folder, error))?;
        let path = entry.path();
        if entry.file_name() != CONFIG_FILE && !path.is_dir() {
            let text = fs::read_to_string(&path).map_err(|error| unreadable(&path, error))?;
            files.insert(entry.file_name(), text);
        }
    }
    Ok(files)
}

/// Asks systemd to stop the nodes on this host. A failure is ignored, because the host may have no
/// systemd. The locks of the directories show whether a node still runs.
fn stop_node_units() {
    let mut systemctl = Command::new("systemctl");
    drop(systemctl.args(["stop", NODE_UNITS]).stdin(Stdio::null()).status());
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINES: &str = "machines: [{name: a, host: h1, number: 1}, \
                            {name: b, host: h2, number: 2}, {name: c, host: h3, number: 3}]";

    #[test]
    fn the_data_of_another_cluster_is_found_in_its_own_data_directory() {
        let root = tempfile::tempdir().unwrap();
        let other_data = root.path().join("other");
        let installed =
            format!("cluster: {{name: orders}}\ndata_dir: {}\n{MACHINES}", other_data.display());
        fs::write(root.path().join(CONFIG_FILE), installed).unwrap();
        assert!(plan_for_machine_b(root.path()).is_ok());

        fs::create_dir_all(other_data.join("learner1/segments")).unwrap();

        let refusal = plan_for_machine_b(root.path()).err().unwrap();
        assert!(refusal.message.contains("the data of the cluster `orders`"), "{refusal}");
    }

    #[test]
    fn another_machine_is_recognised_by_its_data_or_else_by_its_key() {
        let root = tempfile::tempdir().unwrap();
        let refusal = || plan_for_machine_b(root.path()).err().map(|failure| failure.message);
        let host_is = |name| Some(format!("this host is {name}, but the folder is for b"));
        fs::write(root.path().join("c.key"), "").unwrap();
        assert_eq!(refusal(), host_is("c"));
        fs::create_dir_all(root.path().join("data/learner1/segments")).unwrap();
        assert_eq!(refusal(), host_is("a"));
        fs::create_dir_all(root.path().join("data/learner2/segments")).unwrap();
        assert_eq!(refusal(), None);
    }

    #[test]
    fn a_second_machine_in_a_data_directory_keeps_the_restored_data_of_the_first() {
        let root = tempfile::tempdir().unwrap();
        let data_dir = root.path().join("data");
        fs::create_dir_all(&data_dir).unwrap();
        let is_kept = |installed_id: &str, node: &str| {
            fs::write(data_dir.join(INSTALLED_ID_FILE), installed_id).unwrap();
            let installation = plan_for_machine_b(root.path()).unwrap();
            installation.nodes_to_keep().contains(&node.to_owned())
        };

        assert!(!is_kept("earlier", "learner1"));
        assert!(is_kept("one", "learner1"));
        assert!(!is_kept("one", "learner2"));
    }

    #[test]
    fn the_folder_of_an_earlier_restore_is_refused_after_a_later_one() {
        let root = tempfile::tempdir().unwrap();
        let data_dir = root.path().join("data");
        fs::create_dir_all(data_dir.join("acceptor2/segments")).unwrap();
        fs::write(data_dir.join(INSTALLED_ID_FILE), "one\nlater\n").unwrap();

        let refusal = plan_for_machine_b(root.path()).err().unwrap();
        assert!(refusal.message.contains("has already run"), "{refusal}");
    }

    /// Plans to install the folder of the machine `b` in `root`.
    fn plan_for_machine_b(root: &Path) -> Result<Installation, Failure> {
        let folder = write_folder_of_machine_b(root);
        let config_file = root.join(CONFIG_FILE);
        let installation = Installation::plan(&folder, Some(&config_file), &Env::new())?;
        installation.check_is_right_host(&Env::new())?;
        Ok(installation)
    }

    /// Writes a folder for the machine `b` with the id `one`, and returns its path.
    fn write_folder_of_machine_b(root: &Path) -> PathBuf {
        let folder = root.join("b");
        fs::create_dir_all(&folder).unwrap();
        let config = format!("data_dir: {}\n{MACHINES}", root.join("data").display());
        fs::write(folder.join(CONFIG_FILE), config).unwrap();
        let marker = format!("{PREPARATION_LINE_PREFIX}one\n");
        fs::write(folder.join(Config::join_marker_name("b")), marker).unwrap();
        folder
    }
}
