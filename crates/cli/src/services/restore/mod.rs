//! Creates the directory of the first learner of a new cluster, for `restore`, `recover` and
//! `etcd`. The decisions are made by [`Plan::decide`]; these modules collect its facts.
//!
//! `source` reads and verifies the input, with `archive_end` for an archive and `etcd` for a
//! snapshot of etcd. `machines` compares the saved machines with the configuration, and `report`
//! describes the result. `install` prepares an installed machine, `host` checks that it is the
//! right one, and `owner` gives its files to the user of the nodes.

mod archive_end;
pub(crate) mod etcd;
mod host;
pub(crate) mod install;
pub(crate) mod machines;
mod node_key;
mod owner;
mod report;
mod source;

use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use paxosd_config::{Config, Env};
use paxosd_core::backup::{Authentication, Choices, Facts, Indices, Plan, PlanError, Revisions};
use paxosd_core::kv::Store;
use paxosd_core::types::{Revision, Role};
use paxosd_storage::restore_notes::{self, RestoreInputs};
use paxosd_storage::{
    Backup, BackupError, Contents, FoundLearners, Identity, RestoreError, check_target,
    clear_if_unused, find_learners, member_table, read_learner, restore_directory,
};

pub(crate) use self::etcd::restore_snapshot_quietly;
pub(crate) use self::report::describe_plan;
pub(crate) use self::source::Source;
use crate::args::FounderArgs;
use crate::connect::config::{config_file, named_machine_and_env};
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::output::progress::with_progress;
use crate::services::backup_file::describe_keys_and_leases;

/// The learner into whose directory a backup is restored. The other learners of the new cluster
/// copy the data from this learner.
pub(crate) struct FoundingLearner {
    /// The learner's node name.
    name: String,
    /// The learner's storage directory.
    node_dir: PathBuf,
    /// The cluster name, node id and role that are recorded in the restored directory.
    pub(crate) identity: Identity,
    /// The Unix time in milliseconds at which this value was created.
    pub(crate) now_ms: u64,
    /// What the operator has asked for.
    pub(crate) choices: Choices,
    /// The configuration of the new cluster.
    pub(crate) config: Config,
}

impl FoundingLearner {
    /// Finds the learner that `args` name, after it has recorded the attempt. If the restore fails
    /// from here on, the nodes form no empty cluster.
    pub(crate) fn begin(args: &FounderArgs, env: &Env) -> Result<Self, Failure> {
        let config = Config::load(&config_file(args.config.as_deref(), env), env)?;
        record_attempt(&config);
        Self::in_config(config, args.name.as_deref(), args.choices(), env)
    }

    /// Finds the learner with the given `name`, or that of the machine with this name.
    pub(crate) fn in_config(
        config: Config,
        name: Option<&str>,
        choices: Choices,
        env: &Env,
    ) -> Result<Self, Failure> {
        let node = match named_machine_and_env(&config, name, env) {
            Some((machine, env)) => {
                config.identify(Some(&machine.node_name(Role::Learner)), &env)?
            }
            None => config.identify(name, env)?,
        };
        if node.role != Role::Learner {
            let message = format!("{} is no learner", node.name);
            return Err(Failure::new(Exit::Usage, message).hint("name a learner with --name"));
        }
        let node_dir = config.node_dir(&node);
        let cluster = config.cluster.name.clone();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(Self {
            name: node.name,
            node_dir,
            identity: Identity { cluster, node: node.id, role: node.role },
            now_ms: u64::try_from(now.as_millis()).unwrap_or(u64::MAX),
            choices,
            config,
        })
    }

    /// Checks that the learner's directory has no data. A learner that has started after a failed
    /// restore, and has only waited, leaves files without data. These are deleted.
    pub(crate) fn check_is_empty(&self) -> Result<(), Failure> {
        if restore_notes::failure(&self.config.data_dir).is_some() {
            // If the files stay, the check below reports them.
            drop(clear_if_unused(&self.node_dir));
        }
        check_target(&self.node_dir).map_err(|error| {
            restore_failure(error, |error| Failure::from(anyhow::Error::new(error)))
        })
    }

    /// Reads the old learners in the data directory, except those in the directories `known`.
    /// Damage is a common reason for a restore, so an unreadable learner only causes a warning.
    pub(crate) fn read_old_data(&self, known: &[PathBuf]) -> Vec<Facts> {
        let known: Vec<PathBuf> = known.iter().flat_map(|dir| dir.canonicalize()).collect();
        let is_known = |path: &Path| {
            path.canonicalize().is_ok_and(|path| {
                known.iter().any(|dir| path == *dir || path.parent() == Some(dir))
            })
        };
        let mut found = Vec::new();
        let FoundLearners { learners, denied } = find_learners(&self.config.data_dir);
        for path in denied {
            output::print_to_stderr(&format!("warning: this user may not read {}", path.display()));
            found.push(Facts::unreadable(Revision::ZERO));
        }
        for path in learners.iter().filter(|path| !is_known(path)) {
            match with_progress("reading the old data", None, || read_learner(path)) {
                Ok(facts) => found.extend(facts),
                Err(error) => output::print_to_stderr(&format!(
                    "warning: later changes of users in {} cannot be taken over: {:#}",
                    path.display(),
                    anyhow::Error::new(error)
                )),
            }
        }
        found
    }

    /// Decides how the new cluster continues after the `saved` state, given all other states that
    /// were `found`.
    pub(crate) fn plan(&self, saved: &Facts, found: &[Facts]) -> Result<Plan, Failure> {
        Plan::decide(self.choices, saved, found, self.authentication()).map_err(|error| {
            let (exit, hint) = match error {
                PlanError::Behind { .. } => (Exit::Usage, "leave out --skip-to"),
                PlanError::UsersIgnored => (
                    Exit::Refused,
                    "write `users: true` under `api:`, or add --without-users to restore the data \
                     without this protection",
                ),
                PlanError::UsersDiverge => (
                    Exit::Refused,
                    "add --users-as-saved to take the users of the backup, and repeat later \
                     revocations before you let callers in",
                ),
                PlanError::UsersUnknown => (
                    Exit::Refused,
                    "restore from the archive itself, or put a readable copy of an old learner's \
                     directory into `old` in the data directory. If neither is left, add \
                     --users-as-saved, and repeat later revocations before you let callers in",
                ),
            };
            Failure::new(exit, error.to_string()).hint(hint)
        })
    }

    /// Restores `backup` into the learner's directory, and prints a summary. `broken` builds the
    /// failure for a damaged backup.
    pub(crate) fn restore_and_report<R: Read>(
        &self,
        backup: Backup<R>,
        plan: &Plan,
        broken: impl Fn(BackupError) -> Failure,
    ) -> Result<(), Failure> {
        let newest = backup.contents().index;
        let keys = self.write_restored_directory(backup, plan, broken)?;
        output::print_line(&format!(
            "{} has everything now. Start all nodes of the new cluster.\nIt has {}.\n{}",
            self.name,
            describe_keys_and_leases(&keys),
            describe_plan(plan, newest, keys.users(), self.now_ms)
        ))?;
        self.print_node_key_note();
        let users = plan.users.as_ref().unwrap_or_else(|| keys.users());
        if !users.users.is_empty() && !self.config.api.users {
            output::print_to_stderr(
                "warning: the data has users, and the configuration ignores them\n  hint: write \
                 `users: true` under `api:` before you start the nodes",
            );
        }
        Ok(())
    }

    /// Whether the configuration was generated by `paxosd etcd --print-config`.
    pub(crate) fn is_from_etcd_flags(&self) -> bool {
        self.config.callers.separate && self.identity.cluster.starts_with("etcd-")
    }

    /// Returns how the new cluster checks its callers.
    fn authentication(&self) -> Authentication {
        if self.config.api.users {
            Authentication::Users
        } else if self.config.api.tokens_file.is_empty() {
            Authentication::Off
        } else {
            Authentication::TokenFile
        }
    }

    /// Writes the learner's directory from `backup`, and returns the key-value store as it is in
    /// the backup. `broken` builds the failure for a damaged backup.
    fn write_restored_directory<R: Read>(
        &self,
        backup: Backup<R>,
        plan: &Plan,
        broken: impl Fn(BackupError) -> Failure,
    ) -> Result<Store, Failure> {
        let inputs = describe_inputs(backup.contents(), self.choices, plan);
        let restored = with_progress("writing the directory", None, || {
            let settings = (self.config.journal.segment_bytes, self.now_ms);
            restore_directory(&self.node_dir, &self.identity, backup, plan, settings)
        });
        let keys = restored.map_err(|error| restore_failure(error, broken))?;
        restore_notes::clear_failure(&self.config.data_dir).map_err(anyhow::Error::new)?;
        // The inputs only improve a diagnosis, so a full disk must not fail a finished restore.
        drop(restore_notes::store_inputs(&self.node_dir, &inputs));
        // Without this note, the cluster at worst refuses to form, and says why.
        drop(restore_notes::store_compared_users(&self.node_dir, &plan.compared));
        // Delete the local copy of the old table of machines, because the new cluster takes its
        // machines from its configuration file.
        if let Some(machine) = self.config.machine_of(&self.name) {
            let file = self.config.member_table_file(&machine.name);
            if member_table::load(&file).is_some() {
                output::print_to_stderr(
                    "warning: calls have changed the machines, so their files may be old\n  hint: \
                     give all machines the same, current file before you start them",
                );
            }
            member_table::store(&file, None).map_err(anyhow::Error::new)?;
        }
        Ok(keys)
    }
}

/// Leaves the note that keeps the nodes of `config` from forming an empty cluster, unless a learner
/// here has data.
fn record_attempt(config: &Config) {
    let is_empty = |node| check_target(&config.node_dir(node)).is_ok();
    if config.with_role(Role::Learner).all(is_empty) {
        // If the note cannot be written, the restore fails too, with a more useful error.
        drop(restore_notes::record_attempt(&config.data_dir));
    }
}

/// Returns everything that must be the same if several learners are restored, for `paxosd why`.
fn describe_inputs(contents: &Contents, choices: Choices, plan: &Plan) -> RestoreInputs {
    let Contents { slot, index, hash, .. } = contents;
    let flag = |is_set| if is_set { "set" } else { "not set" }.to_owned();
    let users = match &plan.users {
        Some(users) if users.is_used() => format!("version {}", users.version),
        Some(_) => "left out".to_owned(),
        None => "as saved".to_owned(),
    };
    let inputs = [
        ("the data", format!("slot {slot} and index {index} with the hash {hash:032x}")),
        ("the table of users", users),
        ("the later removals of tokens", format!("{:016x}", plan.removals.digest())),
        ("--skip-to", plan.skip_to.map_or_else(|| flag(false), |to| to.to_string())),
        ("--keep-indices", flag(choices.indices == Indices::Keep)),
        ("--keep-revisions", flag(choices.revisions == Revisions::Keep)),
    ];
    inputs.map(|(name, value)| (name.to_owned(), value)).into()
}

fn restore_failure(error: RestoreError, broken: impl Fn(BackupError) -> Failure) -> Failure {
    match error {
        RestoreError::Occupied { .. } => Failure::new(Exit::Refused, error.to_string()).hint(
            "a new cluster begins without data: stop all nodes, and move their directories \
                   into a subdirectory of the data directory, where the restore finds later \
                   revocations of users",
        ),
        RestoreError::Backup(error) => broken(error),
        RestoreError::Disk(_) | RestoreError::Log(_) | RestoreError::Checkpoint(_) => {
            Failure::from(anyhow::Error::new(error))
        }
    }
}
