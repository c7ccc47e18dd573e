//! The files that `paxosd etcd` keeps in the data directory, beside the directories of the nodes.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf, absolute};

use paxosd_config::{Config, Env, MachineConfig, variable};
use paxosd_storage::{member_table, replace_private};
use serde_yaml::Value;

use super::restored::RestoredSnapshot;
use super::{Flags, Members, fence};
use crate::output::exit::{Exit, Failure};

/// The file that stores `Members`. It exists once a first start has completed.
const MEMBERS_FILE: &str = "members.yaml";

/// The prefix of the line that records `--initial-cluster` in a join marker. A join marker is the
/// file which shows that this member has begun to join a cluster.
const INITIAL_CLUSTER_LINE_PREFIX: &str = "initial-cluster: ";

/// The environment variable that overrides the data directory. The container image sets it.
const DATA_DIR_VARIABLE: &str = "PAXOSD__DATA_DIR";

/// The first part of the warning for a member whose data is missing. The caller appends the
/// directory in which the data may be.
const NO_DATA_WARNING: &str =
    "this member has run before, but starts without data; version 0.2.0 kept that in";

/// The directory that `--data-dir` names.
pub(super) struct DataDir {
    path: PathBuf,
    /// The restored etcd snapshot in this directory, if there is one.
    pub(super) restored_snapshot: Option<RestoredSnapshot>,
    /// The value of `PAXOSD__DATA_DIR`. Version 0.2.0 may have stored the data there instead of in
    /// `path`.
    dir_from_env: Option<PathBuf>,
}

impl DataDir {
    /// Returns the data directory that the flags name.
    pub(super) fn of(flags: &Flags) -> Result<Self, Failure> {
        let usual = || absolute(format!("{}.etcd", flags.text("name").unwrap_or("default")));
        // The generated configuration must be UTF-8, and its absolute paths include the name of the
        // working directory.
        if std::env::current_dir().is_ok_and(|dir| dir.to_str().is_none()) {
            return Err(super::usage_error("the name of the working directory is not UTF-8"));
        }
        let path = flags.path("data-dir").map_or_else(usual, Ok);
        let path = path.map_err(|error| Failure::io("find the working directory", &error))?;
        Ok(Self {
            restored_snapshot: RestoredSnapshot::find(&path, flags)?,
            path,
            dir_from_env: None,
        })
    }

    /// Sets `dir_from_env` from the variable `PAXOSD__DATA_DIR`.
    pub(super) fn with_dir_from_env(self, env: &Env) -> Self {
        Self { dir_from_env: variable(env, DATA_DIR_VARIABLE).map(PathBuf::from), ..self }
    }

    /// Whether the machine with this `number` has data, or will import a restored snapshot at this
    /// start.
    pub(super) fn has_data(&self, number: u64) -> bool {
        self.restored_snapshot.is_some() && self.is_before_first_start()
            || self
                .dir_from_env
                .iter()
                .chain([&self.path])
                .any(|dir| member_table::has_data(dir, number))
    }

    /// Whether any machine has data here, whatever its number.
    pub(super) fn has_data_of_any_machine(&self) -> bool {
        let has_data =
            |dir| (1..=MachineConfig::NUMBER_MAX).any(|it| member_table::has_data(dir, it));
        self.dir_from_env.iter().chain([&self.path]).map(PathBuf::as_path).any(has_data)
    }

    /// Returns the directory in which a first start creates the directories of the nodes.
    pub(super) fn nodes_dir(&self, flags: &Flags) -> &Path {
        let from_env = self.dir_from_env.as_deref().filter(|_| flags.path("data-dir").is_none());
        from_env.unwrap_or(&self.path)
    }

    /// Returns the path of the file with this member's copy of the cluster's table of machines.
    pub(super) fn member_table_file(&self) -> PathBuf {
        self.path.join(Config::MEMBER_TABLE_OF_FLAGS)
    }

    /// Removes `PAXOSD__DATA_DIR` from `env` if `--data-dir` is given, so that the flag takes
    /// precedence.
    ///
    /// Version 0.2.0 preferred the variable, and may have stored the data in the variable's
    /// directory. So the variable stays in effect if the data of the machine `own` is only in that
    /// directory. Fails if both directories have data.
    pub(super) fn resolve_data_dir_variable(
        &self,
        env: &mut Env,
        flags: &mut Flags,
        config: &Config,
        own: &str,
    ) -> Result<(), Failure> {
        let file_id =
            |dir: &Path| fs::metadata(dir).ok().map(|metadata| (metadata.dev(), metadata.ino()));
        let is_same = |dir: &Path| {
            dir == self.path || file_id(dir).is_some_and(|id| Some(id) == file_id(&self.path))
        };
        let other = variable(env, DATA_DIR_VARIABLE).map(PathBuf::from).filter(|dir| !is_same(dir));
        let nodes = config.machine(own).map(MachineConfig::node_names);
        let stored_in = |dir: &Path| {
            // A folder that cannot be listed may have data.
            let has_data = |node: &&String| {
                let folder = dir.join(node);
                fs::read_dir(&folder).map_or(folder.exists(), |mut it| it.next().is_some())
            };
            nodes.iter().flatten().filter(has_data).cloned().collect::<Vec<_>>().join(" and ")
        };
        let Some(other) = other.filter(|_| flags.path("data-dir").is_some()) else {
            if variable(env, DATA_DIR_VARIABLE).is_none()
                && !self.is_before_first_start()
                && stored_in(&self.path).is_empty()
            {
                flags.add_warning(format!(
                    "{NO_DATA_WARNING} the directory of {DATA_DIR_VARIABLE}, if that was set"
                ));
            }
            return Ok(());
        };
        let folders = stored_in(&other);
        let here = self.path.display();
        let there = other.display();
        match (stored_in(&self.path).is_empty(), folders.is_empty()) {
            (false, false) => {
                let message =
                    format!("both {here} (--data-dir) and {there} ({DATA_DIR_VARIABLE}) have data");
                let hint = format!("keep the data that ran last in {here}, and move the rest away");
                return Err(Failure::new(Exit::Refused, message).hint(hint));
            }
            (true, false) => {
                flags.add_warning(format!(
                    "the data is in {there} ({DATA_DIR_VARIABLE}), and is lost with a container \
                     unless that is a volume; stop this member, and move {folders} to {here}"
                ));
                return Ok(());
            }
            (true, true) if !self.is_before_first_start() => {
                flags.add_warning(format!("{NO_DATA_WARNING} {there} ({DATA_DIR_VARIABLE})"));
            }
            (_, true) => {}
        }
        if flags.is_on("print-config") {
            flags.add_warning(format!(
                "unset {DATA_DIR_VARIABLE} when you use this file, or it replaces data_dir"
            ));
        }
        env.remove(DATA_DIR_VARIABLE);
        Ok(())
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the generated configuration. Each start rewrites that file.
    pub(super) fn config_file(&self) -> PathBuf {
        self.path.join(Config::FROM_FLAGS)
    }

    pub(super) fn node_key_file(&self) -> PathBuf {
        self.path.join("node.key")
    }

    /// Whether no start has stored a member list in this directory yet.
    pub(super) fn is_before_first_start(&self) -> bool {
        !self.path.join(MEMBERS_FILE).exists()
    }

    /// Whether an earlier start has tried to join a cluster. Normally such a start leaves a join
    /// marker file. Version 0.3.0 wrote no marker. Its attempt is recognized by two signs: a node
    /// key that is flagged as guessable, and no configuration file.
    pub(super) fn has_begun_to_join(&self) -> bool {
        let has_guessed =
            self.node_key_file().exists() && self.path.join("node.guessable").exists();
        self.join_markers().next().is_some() || has_guessed && !self.config_file().exists()
    }

    /// Returns the value of `--initial-cluster` that was recorded when this member began to join.
    /// It is recorded because some tools pass that flag only while the data directory is empty.
    pub(super) fn initial_cluster_from_join_marker(&self) -> Option<String> {
        let mut texts = self.join_markers().flat_map(fs::read_to_string);
        texts.find_map(|text| {
            Some(text.trim().strip_prefix(INITIAL_CLUSTER_LINE_PREFIX)?.to_owned())
        })
    }

    /// Writes a join marker: a file which records that the machine `own` joins an existing cluster.
    /// With that marker, the machine never forms a new, empty cluster.
    pub(super) fn write_join_marker(&self, own: &str, flags: &Flags) -> io::Result<()> {
        let list = flags
            .text("initial-cluster")
            .map(|list| format!("{INITIAL_CLUSTER_LINE_PREFIX}{list}\n"));
        write_if_changed(&self.path.join(Config::join_marker_name(own)), &list.unwrap_or_default())
    }

    /// Lists the join markers, the files which record that this machine has begun to join a
    /// cluster. A marker is named after the machine, and the cluster may assign the machine another
    /// name, so there can be several.
    fn join_markers(&self) -> impl Iterator<Item = PathBuf> {
        let files = fs::read_dir(&self.path).into_iter().flatten().flatten().map(|it| it.path());
        files.filter(|path| path.to_string_lossy().ends_with(&Config::join_marker_name("")))
    }

    /// Returns `limits.frame_bytes_max` from the configuration of the previous start, or `None` if
    /// that start used the default.
    pub(super) fn previous_frame_bytes_max(&self) -> Option<u64> {
        let last: Value = serde_yaml::from_slice(&fs::read(self.config_file()).ok()?).ok()?;
        last.get("limits")?.get("frame_bytes_max")?.as_u64()
    }

    /// Reads the stored member list. Returns `None` before the first start.
    pub(super) fn read_stored_members(&self) -> Result<Option<Members>, Failure> {
        let file = self.path.join(MEMBERS_FILE);
        let bytes = match fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => {
                read.map_err(|error| Failure::io(format_args!("read {}", file.display()), &error))?
            }
        };
        serde_yaml::from_slice(&bytes).ok().filter(Members::is_valid).map(Some).ok_or_else(|| {
            Failure::new(Exit::Error, format!("{} is damaged", file.display())).hint(
                "delete it, and start with the --name and --initial-* flags of the first start",
            )
        })
    }

    /// Creates and locks the directory. The lock is held until the returned file is dropped.
    pub(super) fn lock(&self) -> Result<File, Failure> {
        let failed = |error| self.cannot_write_failure(&error);
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path).map_err(failed)?;
        let lock = File::open(&self.path).map_err(failed)?;
        // Other errors are ignored: some file systems cannot lock directories, and the nodes still
        // lock their own files.
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            let message = format!("another process uses {}", self.path.display());
            return Err(Failure::new(Exit::Refused, message).hint("stop it, or change --data-dir"));
        }
        Ok(lock)
    }

    pub(super) fn cannot_write_failure(&self, error: &io::Error) -> Failure {
        Failure::io(format_args!("write in {}", self.path.display()), error)
    }

    /// Writes all files that the nodes need before they start, and imports a restored snapshot.
    /// `config` is the text of the configuration.
    pub(super) fn write_startup_files(
        &self,
        members: &Members,
        flags: &mut Flags,
        config: &str,
        env: &Env,
    ) -> Result<(), Failure> {
        let failed = |error| self.cannot_write_failure(&error);
        let own = members.own_machine_name();
        match fence::create_final(&self.path) {
            // A member that has run before must start on a full disk too.
            Err(error) if !self.is_before_first_start() => flags.add_warning(format!(
                "cannot create the file that keeps etcd from starting in this directory: {error}"
            )),
            created => created.map_err(failed)?,
        }
        if flags.joins_existing_cluster()?
            && !self.path.join(Config::join_marker_name(&own)).exists()
        {
            self.write_join_marker(&own, flags).map_err(failed)?;
        }
        member_table::store(&self.member_table_file(), members.member_table.as_ref())
            .map_err(anyhow::Error::new)?;
        write_if_changed(&self.config_file(), config).map_err(failed)?;
        if let Some(restored) = &self.restored_snapshot {
            restored.import_once(self, &own, env, flags)?;
        }
        super::key::ensure_node_key_file(self, members, flags).map_err(failed)?;
        // The member list marks the first start as complete. Write it last, so that an interrupted
        // first start is repeated.
        let list = serde_yaml::to_string(members).map_err(io::Error::other);
        list.and_then(|list| write_if_changed(&self.path.join(MEMBERS_FILE), &list)).map_err(failed)
    }
}

/// Atomically writes a private file, unless the file already contains `text`. Skipping the write
/// lets a machine with a full disk restart.
pub(super) fn write_if_changed(path: &Path, text: &str) -> io::Result<()> {
    if fs::read(path).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(());
    }
    replace_private(path, text.as_bytes())
}
