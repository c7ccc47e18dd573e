//! Creates the directory of the first learner of a new cluster, for `restore`, `recover` and
//! `etcd`.
//!
//! `etcd` reads a snapshot of etcd. `machines` compares the saved machines with the configuration.
//! `install` prepares an installed machine, and `owner` gives its files to the user of the nodes.

pub(crate) mod etcd;
pub(crate) mod install;
pub(crate) mod machines;
mod node_key;
mod owner;

use std::io::Read;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use paxosd_config::{Config, Env};
use paxosd_core::kv::Store;
use paxosd_core::kv::users::Table;
use paxosd_core::paxos::state_machine::Jump;
use paxosd_core::types::{Epoch, Index, Revision, Role};
use paxosd_storage::restore_notes::{self, RestoreInputs};
use paxosd_storage::{
    Backup, BackupError, Contents, Continuation, Identity, RestoreError, begin_restore,
    check_target, member_table, restore_directory,
};

pub(crate) use self::etcd::restore_snapshot_quietly;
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
    pub(crate) node_dir: PathBuf,
    /// The cluster name, node id and role that are recorded in the restored directory.
    pub(crate) identity: Identity,
    /// The configured size of a log segment file in bytes, and the Unix time in milliseconds at
    /// which this value was created.
    pub(crate) segment_bytes_and_now_ms: (u64, u64),
    /// How the new cluster numbers new values and key revisions after the restored data
    /// (`--skip-to` and `--keep-revisions`).
    pub(crate) continuation: Continuation,
    /// The value of `--above`: the highest key revision that callers of the old cluster have seen.
    highest_revision_seen: Option<Revision>,
    /// The options that must be the same if several learners are restored, for `paxosd why`.
    options: RestoreInputs,
    /// The configuration of the new cluster.
    pub(crate) config: Config,
}

impl FoundingLearner {
    /// Finds the learner that `args` name in the configuration of the new cluster.
    pub(crate) fn of(args: &FounderArgs, env: &Env) -> Result<Self, Failure> {
        Self::in_config(Config::load(&config_file(args.config.as_deref(), env), env)?, args, env)
    }

    /// Like `of`, but first records the attempt. If the restore fails from here on, and the nodes
    /// then start without data, their log and `paxosd why` warn.
    pub(crate) fn begin(args: &FounderArgs, env: &Env) -> Result<Self, Failure> {
        let config = Config::load(&config_file(args.config.as_deref(), env), env)?;
        let is_empty = |node| check_target(&config.node_dir(node), Index::ZERO, None).is_ok();
        if config.with_role(Role::Learner).all(is_empty) {
            // If the note cannot be written, the restore fails too, with a more useful error.
            drop(restore_notes::record_attempt(&config.data_dir));
        }
        Self::in_config(config, args, env)
    }

    fn in_config(config: Config, args: &FounderArgs, env: &Env) -> Result<Self, Failure> {
        let node = match named_machine_and_env(&config, args.name.as_deref(), env) {
            Some((machine, env)) => {
                config.identify(Some(&machine.node_name(Role::Learner)), &env)?
            }
            None => config.identify(args.name.as_deref(), env)?,
        };
        if node.role != Role::Learner {
            let message = format!("{} is no learner", node.name);
            return Err(Failure::new(Exit::Usage, message).hint("name a learner with --name"));
        }
        let path = config.node_dir(&node);
        let cluster = config.cluster.name.clone();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        Ok(Self {
            name: node.name,
            node_dir: path,
            identity: Identity { cluster, node: node.id, role: node.role },
            segment_bytes_and_now_ms: (config.journal.segment_bytes, now_ms),
            continuation: Continuation {
                skip_to: args.skip_to.map(Index::new),
                keeps_revisions: args.keep_revisions,
            },
            highest_revision_seen: args.above.map(Revision::new),
            options: describe_options(args),
            config,
        })
    }

    /// Checks that the learner's directory is empty, and that `--skip-to` is above `newest`, the
    /// index of the last value in the backup.
    pub(crate) fn check_can_restore(&self, newest: Index) -> Result<(), Failure> {
        check_target(&self.node_dir, newest, self.continuation.skip_to).map_err(|error| {
            restore_failure(error, |error| Failure::from(anyhow::Error::new(error)))
        })
    }

    /// Marks the learner's directory as being restored. Call this before a long step: if that step
    /// fails, the mark keeps the learner from starting an empty cluster.
    pub(crate) fn mark_restore_in_progress(&self) -> Result<(), Failure> {
        self.check_can_restore(Index::ZERO)?;
        Ok(begin_restore(&self.node_dir).map_err(anyhow::Error::new)?)
    }

    /// Returns the index of the first new value, given that the last restored value has the index
    /// `newest`.
    pub(crate) fn next_value_index(&self, newest: Index) -> Index {
        self.continuation.skip_to.unwrap_or_else(|| newest.next())
    }

    /// Returns a message that tells the operator at which revision the keys continue after a
    /// restore. `newest` is the last restored revision. The message may advise repeating the
    /// command with `--above`, and `redo` says what the operator must do first.
    pub(crate) fn describe_next_revision(&self, newest: Revision, redo: &str) -> String {
        self.describe_next_revision_above(self.highest_revision_seen, newest, redo)
    }

    /// Like `describe_next_revision`. The message also says that the next revision is above `seen`,
    /// if that is set.
    fn describe_next_revision_above(
        &self,
        seen: Option<Revision>,
        newest: Revision,
        redo: &str,
    ) -> String {
        if self.continuation.keeps_revisions {
            return "The keys continue with the next revision, which callers may have seen before."
                .to_owned();
        }
        let above = seen.map_or_default(|revision| format!(" above {revision}"));
        let mut text = format!(
            "The keys continue at a far higher revision{above}, and all earlier ones are compacted."
        );
        if self.highest_revision_seen.is_none() {
            text = format!(
                "{text}\nPrograms may have seen even higher ones if the cluster had a restore, a \
                 recovery or an import after this data was saved. Then {redo}, and run this again \
                 with --above REVISION."
            );
        }
        if Jump::may_be_long(seen.unwrap_or_default().max(newest), self.segment_bytes_and_now_ms.1)
        {
            text += "\nRevisions can have more than 14 digits, so programs in Lua, such as \
                     APISIX, can miss changes.";
        }
        text
    }

    /// Restores `backup` into the learner's directory, and prints a summary. `broken` builds the
    /// failure for a damaged backup.
    pub(crate) fn restore_and_report<R: Read>(
        &self,
        backup: Backup<R>,
        broken: impl Fn(BackupError) -> Failure,
    ) -> Result<(), Failure> {
        let next = self.next_value_index(backup.contents().index);
        let backup = backup.continuing_above(self.highest_revision_seen.unwrap_or_default());
        let seen = backup.seen().or(self.highest_revision_seen);
        let keys = self.write_restored_directory(backup, broken)?;
        output::print_line(&format!(
            "{} has everything now. Start all nodes of the new cluster; the next value gets index \
             {next}.\nIt has {}. {}",
            self.name,
            describe_keys_and_leases(&keys),
            self.describe_next_revision_above(
                seen,
                keys.revision(),
                &format!("delete {}", self.node_dir.display())
            )
        ))?;
        self.print_node_key_note();
        self.print_restored_users_note(keys.users())
    }

    /// Whether the configuration was generated by `paxosd etcd --print-config`.
    pub(crate) fn is_from_etcd_flags(&self) -> bool {
        self.config.callers.separate && self.identity.cluster.starts_with("etcd-")
    }

    /// Prints what the operator should check before starting the cluster. `newest` is the newest
    /// epoch in the saved data.
    pub(crate) fn print_advice_before_start(&self, newest: &Epoch) -> Result<(), Failure> {
        match self.continuation.skip_to {
            Some(to) => output::print_line(&format!(
                "`paxosd read --all` shows the old values. A restore on another learner needs \
                 --skip-to {to}."
            ))?,
            None => output::print_to_stderr(&format!(
                "warning: the indices of lost values are used again, so readers of the list can \
                 miss new ones\n  hint: to prevent that, delete {}, and add --skip-to auto",
                self.node_dir.display()
            )),
        }
        if let Some(warning) =
            machines::outdated_config_warning(&self.config, self.is_from_etcd_flags(), newest)
        {
            output::print_to_stderr(&warning);
        }
        Ok(())
    }

    /// Writes the learner's directory from `backup`, and returns the restored key-value store.
    /// `broken` builds the failure for a damaged backup.
    fn write_restored_directory<R: Read>(
        &self,
        backup: Backup<R>,
        broken: impl Fn(BackupError) -> Failure,
    ) -> Result<Store, Failure> {
        let Contents { slot, hash, .. } = backup.contents();
        let mut inputs = self.options.clone();
        inputs.insert("the data".to_owned(), format!("slot {slot} with the hash {hash:032x}"));
        let restored = with_progress("writing the directory", None, || {
            restore_directory(
                &self.node_dir,
                &self.identity,
                backup,
                self.continuation,
                self.segment_bytes_and_now_ms,
            )
        });
        let keys = restored.map_err(|error| restore_failure(error, broken))?;
        restore_notes::clear_failure(&self.config.data_dir).map_err(anyhow::Error::new)?;
        // The inputs only improve a diagnosis, so a full disk must not fail a finished restore.
        drop(restore_notes::store_inputs(&self.node_dir, &inputs));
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

    /// Prints a note about the users in the restored `table` of users and roles, if it has any.
    fn print_restored_users_note(&self, table: &Table) -> Result<(), Failure> {
        if table.users.is_empty() {
            return Ok(());
        }
        if !self.config.api.users {
            output::print_to_stderr(
                "warning: the data has users, and the configuration ignores them\n  hint: write \
                 `users: true` under `api:` before you start the nodes",
            );
        }
        output::print_line(
            "The users and roles are as they were saved, without their logins. Repeat later \
             revocations and changes of passwords; `paxosd users list` shows the users.",
        )
    }
}

/// Returns the options in `args` that affect the restored state, each with its value as text.
fn describe_options(args: &FounderArgs) -> RestoreInputs {
    let number = |value: Option<u64>| value.map(|number| number.to_string());
    let options = [
        ("--skip-to", number(args.skip_to)),
        ("--above", number(args.above)),
        ("--keep-revisions", args.keep_revisions.then(|| "set".to_owned())),
    ];
    let entry = |(name, value): (&str, Option<String>)| {
        (name.to_owned(), value.unwrap_or_else(|| "not set".to_owned()))
    };
    options.map(entry).into()
}

fn restore_failure(error: RestoreError, broken: impl Fn(BackupError) -> Failure) -> Failure {
    match error {
        RestoreError::Occupied { .. } => Failure::new(Exit::Refused, error.to_string())
            .hint("a new cluster begins without data: move the directories of all nodes away"),
        RestoreError::Behind { .. } => Failure::new(Exit::Usage, error.to_string()),
        RestoreError::Backup(error) => broken(error),
        RestoreError::Disk(_) | RestoreError::Log(_) | RestoreError::Checkpoint(_) => {
            Failure::from(anyhow::Error::new(error))
        }
    }
}
