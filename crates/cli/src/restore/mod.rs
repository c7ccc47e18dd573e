//! `paxosd restore`: creates the directory of a learner from a backup, an archive or a snapshot
//! of etcd, and so a new cluster.

mod etcd;
mod machines;

use std::io::Read;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use paxosd_config::{Config, Env};
use paxosd_core::backup::archive::is_drill;
use paxosd_core::kv::Store;
use paxosd_core::kv::users::Table;
use paxosd_core::paxos::state_machine::Jump;
use paxosd_core::types::{Epoch, Index, Revision, Role};
use paxosd_node::metrics::ArchiveMetrics;
use paxosd_storage::{
    Backup, BackupError, Continuation, Identity, RestoreError, begin_restore, check_target,
    restore_directory, roster,
};

pub(super) use self::etcd::import;
use super::archive::{extract, is_archive, later_changes, showing};
use super::args::{FounderArgs, MomentArgs, RestoreArgs};
use super::backup::{input, keys_in, unusable};
use super::endpoint::{config_file, own_machine};
use super::exit::{Exit, Failure};
use super::output;

/// Restores the backup.
pub(super) fn restore(args: &RestoreArgs, env: &Env) -> Result<(), Failure> {
    let founder = Founder::of(&args.founder, env)?;
    if is_archive(&args.file) {
        return restore_archive(args, &founder, env);
    }
    if args.moment != MomentArgs::default() {
        // The archive may be mistyped, or not mounted.
        if !args.file.exists() {
            founder.begin()?;
        }
        return Err(Failure::new(
            Exit::Usage,
            format!("{} is not an archive", args.file.display()),
        )
        .hint("options such as --at and --key-file need s3://BUCKET/PATH or a directory"));
    }
    if etcd::is_snapshot(&args.file) {
        etcd::restore(&args.file, &founder)?;
        if founder.has_flags() {
            output::complain(machines::FLAGS);
        }
        return Ok(());
    }
    let broken = |error: BackupError| match unusable(&args.file, &error) {
        failure if matches!(error, BackupError::Foreign) => {
            failure.also_hint("a snapshot of etcd must be an unpacked file, and not a pipe")
        }
        failure => failure,
    };
    let backup = Backup::open(input(&args.file)?).map_err(broken)?;
    let epoch = backup.contents().epoch.clone();
    founder.begin_with(backup, broken)?;
    founder.advise(&epoch)
}

fn restore_archive(args: &RestoreArgs, founder: &Founder, env: &Env) -> Result<(), Failure> {
    founder.begin()?;
    let url = args.file.to_string_lossy();
    let extract = extract(&url, &args.moment, &founder.path, env)?;
    let broken = |error: BackupError| unusable(&args.file, &error);
    let (epoch, slot) = (extract.epoch.clone(), extract.log.slot());
    founder.begin_with(extract.into_backup().map_err(broken)?, broken)?;
    if !is_drill(&founder.identity.cluster) {
        ArchiveMetrics::expect_archiver(&founder.path, founder.settings.1);
    }
    let later = later_changes(&url, &args.moment, (&epoch, slot), env);
    if !later.users.is_empty() {
        let names = Vec::from_iter(later.users).join(", ");
        output::complain(&format!(
            "warning: the restore undoes the changes of these users or roles: {}\n  hint: their \
             old tokens, passwords and permissions work again. When the cluster runs, repeat \
             `paxosd users revoke NAME` or `paxosd users rotate NAME`",
            output::printable(&names)
        ));
    }
    founder.advise(later.epoch.as_ref().unwrap_or(&epoch))
}

/// The learner with which a new cluster begins.
pub(super) struct Founder {
    name: String,
    path: PathBuf,
    pub(super) identity: Identity,
    /// The size of a segment, and the time.
    pub(super) settings: (u64, u64),
    pub(super) continuation: Continuation,
    /// The highest revision that callers have seen, if the operator has named it.
    above: Option<Revision>,
    /// The configuration of the new cluster.
    pub(super) config: Config,
}

impl Founder {
    /// Finds it in the configuration of the new cluster.
    pub(super) fn of(args: &FounderArgs, env: &Env) -> Result<Self, Failure> {
        let file = config_file(args.config.as_deref(), env);
        let config = Config::load(&file, env)?;
        let node = match own_machine(&config, args.name.as_deref(), env) {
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
            path,
            identity: Identity { cluster, node: node.id, role: node.role },
            settings: (config.journal.segment_bytes, now_ms),
            continuation: Continuation {
                skip_to: args.skip_to.map(Index::new),
                keeps_revisions: args.keep_revisions,
            },
            above: args.above.map(Revision::new),
            config,
        })
    }

    /// Checks whether it can begin with values up to the index `newest`.
    pub(super) fn check(&self, newest: Index) -> Result<(), Failure> {
        check_target(&self.path, newest, self.continuation.skip_to)
            .map_err(|error| refused(error, |error| Failure::from(anyhow::Error::new(error))))
    }

    /// Comes before a long step. If that fails, the learner must not begin an empty cluster.
    fn begin(&self) -> Result<(), Failure> {
        self.check(Index::ZERO)?;
        Ok(begin_restore(&self.path).map_err(anyhow::Error::new)?)
    }

    /// The index of the first value that the new cluster gets, if the newest one has `newest`.
    pub(super) fn next(&self, newest: Index) -> Index {
        self.continuation.skip_to.unwrap_or_else(|| newest.next())
    }

    /// Says with which revisions the keys continue, if the newest one is `newest`. `redo` is what
    /// the operator must do before another option can take effect.
    pub(super) fn revisions(&self, newest: Revision, redo: &str) -> String {
        self.revisions_above(self.above, newest, redo)
    }

    fn revisions_above(&self, seen: Option<Revision>, newest: Revision, redo: &str) -> String {
        if self.continuation.keeps_revisions {
            return "The keys continue with the next revision, which callers may have seen before."
                .to_owned();
        }
        let above = seen.map(|it| format!(" above {it}")).unwrap_or_default();
        let mut text = format!(
            "The keys continue at a far higher revision{above}, and all earlier ones are compacted."
        );
        if self.above.is_none() {
            text = format!(
                "{text}\nPrograms may have seen even higher ones if the cluster had a restore, a \
                 recovery or an import after this data was saved. Then {redo}, and run this again \
                 with --above REVISION."
            );
        }
        if Jump::may_be_long(seen.unwrap_or_default().max(newest), self.settings.1) {
            text += "\nRevisions can have more than 14 digits, so programs in Lua, such as \
                     APISIX, can miss changes.";
        }
        text
    }

    /// Gives it everything that `backup` contains. `broken` makes the failure for a bad backup.
    pub(super) fn begin_with<R: Read>(
        &self,
        backup: Backup<R>,
        broken: impl Fn(BackupError) -> Failure,
    ) -> Result<(), Failure> {
        let next = self.next(backup.contents().index);
        let backup = backup.continuing_above(self.above.unwrap_or_default());
        let seen = backup.seen().or(self.above);
        let keys = self.write(backup, broken)?;
        output::line(&format!(
            "{} has everything now. Start all nodes of the new cluster; the next value gets index \
             {next}.\nIt has {}. {}",
            self.name,
            keys_in(&keys),
            self.revisions_above(seen, keys.revision(), &format!("delete {}", self.path.display()))
        ))?;
        self.tell_users(keys.users())
    }

    /// Whether `paxosd etcd` has printed the configuration.
    pub(super) fn has_flags(&self) -> bool {
        self.config.callers.separate && self.identity.cluster.starts_with("etcd-")
    }

    /// Says what to check before the start. `newest` has the last members that the data knows.
    fn advise(&self, newest: &Epoch) -> Result<(), Failure> {
        match self.continuation.skip_to {
            Some(to) => output::line(&format!(
                "`paxosd read --all` shows the old values. A restore on another learner needs \
                 --skip-to {to}."
            ))?,
            None => output::complain(&format!(
                "warning: the indices of lost values are used again, so readers of the list can \
                 miss new ones\n  hint: to prevent that, delete {}, and add --skip-to auto",
                self.path.display()
            )),
        }
        if let Some(warning) = machines::warning(&self.config, self.has_flags(), newest) {
            output::complain(&warning);
        }
        Ok(())
    }

    fn write<R: Read>(
        &self,
        backup: Backup<R>,
        broken: impl Fn(BackupError) -> Failure,
    ) -> Result<Store, Failure> {
        let restored = showing("writing the directory", None, || {
            restore_directory(&self.path, &self.identity, backup, self.continuation, self.settings)
        });
        let keys = restored.map_err(|error| refused(error, broken))?;
        // The new cluster has the machines of its file.
        if let Some(machine) = self.config.machine_of(&self.name) {
            let file = self.config.roster_file(&machine.name);
            if roster::load(&file).is_some() {
                output::complain(
                    "warning: calls have changed the machines, so their files may be old\n  hint: \
                     give all machines the same, current file before you start them",
                );
            }
            roster::store(&file, None).map_err(anyhow::Error::new)?;
        }
        Ok(keys)
    }

    fn tell_users(&self, table: &Table) -> Result<(), Failure> {
        if table.users.is_empty() {
            return Ok(());
        }
        if !self.config.api.users {
            output::complain(
                "warning: the data has users, and the configuration ignores them\n  hint: write \
                 `users: true` under `api:` before you start the nodes",
            );
        }
        output::line(
            "The users and roles are as they were saved, without their logins. Repeat later \
             revocations and changes of passwords; `paxosd users list` shows the users.",
        )
    }
}

fn refused(error: RestoreError, broken: impl Fn(BackupError) -> Failure) -> Failure {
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
