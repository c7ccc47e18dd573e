//! Begins a new cluster with the keys and leases in a database of etcd: a snapshot, or the database
//! of a stopped member.

use std::fmt::Display;
use std::fs::File;
use std::io::{Read, Seek};
use std::path::Path;

use paxosd_config::Config;
use paxosd_core::backup::{Backup, Facts, Revisions, Users};
use paxosd_core::kv::users::Table;
use paxosd_core::kv::{Adoption, AdoptionError, Grant, LeaseId, NamedQuota, Quota, Store};
use paxosd_core::types::{FormatVersion, Revision};
use paxosd_etcd::{Saved, SavedError};

use super::FoundingLearner;
use crate::output::count_with_noun;
use crate::output::exit::{Exit, Failure};
use crate::services::backup_file::unusable_backup_failure;

/// The import of one database of etcd into a key-value store.
pub(crate) struct DatabaseImport<'a> {
    /// The path of the database, for messages.
    pub(crate) file: &'a Path,
    pub(crate) config: &'a Config,
    pub(crate) origin: Origin,
}

/// Where a database comes from. This decides the wording of errors and hints.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A snapshot, which is restored with paxosd's settings.
    Snapshot,
    /// The directory of a stopped etcd, which is taken over with etcd's flags.
    StoppedMember,
}

/// Whether `file` is a regular file that begins like a database of etcd. A pipe is not inspected,
/// because reading would consume its data.
pub(crate) fn is_snapshot(file: &Path) -> bool {
    let mut head = Vec::new();
    file.is_file()
        && File::open(file).and_then(|file| file.take(64).read_to_end(&mut head)).is_ok()
        && paxosd_etcd::is_database(&head)
}

/// Reads and verifies the snapshot `file`, and returns it as a backup for `founder`. Warnings are
/// passed to `warn`.
///
/// Fails if the file lacks the list of its cluster, unless `without_list` is set.
pub(super) fn read_snapshot(
    file: &Path,
    without_list: bool,
    founder: &FoundingLearner,
    warn: &mut dyn FnMut(String),
) -> Result<Backup<impl Read + use<>>, Failure> {
    let config = &founder.config;
    require_format(config, FormatVersion::JUMPS, "a cluster that begins with a snapshot of etcd")?;
    let store = read_snapshot_into_store(file, without_list, founder, warn)?;
    let max_bytes = store.usage().total_bytes_max;
    if config.keys.max_bytes.is_none() && max_bytes > Quota::NEW.max_bytes {
        warn(format!(
            "the keys need more than the default, so keys.max_bytes is {max_bytes}. Each learner \
             needs memory for that"
        ));
    }
    Ok(Backup::of_keys(store, config.log_limits()))
}

/// Restores the snapshot `file` into the directory of `founder`. Prints nothing, for use while a
/// member starts. Warnings are passed to `warn`.
pub(crate) fn restore_snapshot_quietly(
    file: &Path,
    founder: &FoundingLearner,
    warn: &mut dyn FnMut(String),
) -> Result<(), Failure> {
    let backup = read_snapshot(file, true, founder, warn)?;
    let plan = founder.plan(&Facts::of(backup.log()), &[])?;
    founder
        .write_restored_directory(backup, &plan, |error| unusable_backup_failure(file, &error))
        .map(drop)
}

/// Reads the etcd snapshot `file` into a key-value store. Warnings are passed to `warn`.
///
/// Fails if the file lacks the list of its cluster, unless `without_list` is set.
fn read_snapshot_into_store(
    file: &Path,
    without_list: bool,
    founder: &FoundingLearner,
    warn: &mut dyn FnMut(String),
) -> Result<Store, Failure> {
    let import = DatabaseImport { file, config: &founder.config, origin: Origin::Snapshot };
    let opened = File::open(file);
    let opened = opened.map_err(|error| Failure::io(format!("open {}", file.display()), &error))?;
    let mut saved = Saved::open(opened).map_err(|error| import.damage_failure(&error))?;
    if !saved.has_checksum() {
        warn(format!("{} has no checksum, so damage may go unnoticed", file.display()));
    }
    if let Some(list) = saved.omitted_list() {
        let values = count_with_noun(list.count, "value");
        let lack = format!("lacks the list, which had {values}, through index {}", list.last_index);
        if !without_list {
            return Err(import.failure(Exit::Refused, &format!("it {lack}")).hint(
                "restore a backup of paxosd or an archive, which have the list; or add \
                 --without-list to restore only the keys",
            ));
        }
        warn(format!("{} {lack}", file.display()));
    }
    // Import the earlier versions of the keys only with `--keep-revisions`. Otherwise the new
    // cluster starts at a far higher revision, and treats all earlier revisions as compacted.
    let has_history = founder.choices.revisions == Revisions::Keep;
    let store = import.read_keys(&mut saved, has_history, import.quota(), warn)?;
    if founder.choices.users == Users::Without {
        return if founder.config.api.users {
            import.add_users(store, Table::default())
        } else {
            Ok(store)
        };
    }
    let users = saved.users().map_err(|error| import.damage_failure(&error))?;
    // Users that protect the data go into the store in any case, so that the plan refuses it.
    if founder.config.api.users || founder.authentication().would_open(&users) {
        return import.add_users(store, users);
    }
    if !users.users.is_empty() {
        warn("etcd's users and roles are not taken over, because api.users is not set".to_owned());
    }
    Ok(store)
}

impl DatabaseImport<'_> {
    /// Returns the quota that the configuration asks for.
    pub(crate) fn quota(&self) -> NamedQuota {
        let keys = &self.config.keys;
        let history_ms = keys.history_minutes.map(|minutes| minutes * 60_000);
        NamedQuota { max_bytes: keys.max_bytes, history_ms }
    }

    /// Builds a store with `quota` from the leases and keys in `saved`. With `has_history`, the
    /// store also gets the earlier versions of the keys, or `warn` is told why it cannot.
    pub(crate) fn read_keys(
        &self,
        saved: &mut Saved<impl Read + Seek>,
        has_history: bool,
        quota: NamedQuota,
        warn: &mut dyn FnMut(String),
    ) -> Result<Store, Failure> {
        match self.build_store(saved, has_history, quota) {
            Err(failure) if has_history => {
                let store = self.build_store(saved, false, quota)?;
                warn(format!("the history is left out; with it, {}", failure.message));
                Ok(store)
            }
            adopted => adopted,
        }
    }

    /// Gives `store` etcd's `users`, and a cluster id of its own. The result may be restored only
    /// if `api.users` is set.
    pub(crate) fn add_users(&self, mut store: Store, users: Table) -> Result<Store, Failure> {
        let config = self.config;
        // Give the store a cluster id that does not derive from the cluster's name. That needs
        // format version 8 on all nodes. The setting `api.users` proves that they support it,
        // because older nodes refuse that setting.
        if config.cluster.format_max >= u64::from(FormatVersion::OWN_IDS.get()) {
            store.begin_with_own_id();
        }
        if users == Table::default() {
            return Ok(store);
        }
        require_format(
            config,
            FormatVersion::USERS,
            "a cluster that begins with the users of an etcd",
        )?;
        if users.users.values().any(|user| user.credential.tokens().len() > 1) {
            require_format(config, FormatVersion::ROTATIONS, "a user with two tokens")?;
        }
        let hint = match self.origin {
            Origin::Snapshot => "with --without-users, the users and roles are left out",
            Origin::StoppedMember => "start etcd again, and correct its users and roles",
        };
        store.with_users(users).map_err(|error| self.failure(Exit::Error, &error).hint(hint))
    }

    /// Fails if a key and its value exceed the request limit. Such an entry might not fit into a
    /// message to another learner either.
    pub(crate) fn check_entry_fits_request(&self, key: &[u8], value: &[u8]) -> Result<(), Failure> {
        let bytes_max = self.config.limits.request_bytes;
        let bytes = key.len() + value.len();
        if bytes <= bytes_max {
            return Ok(());
        }
        let hint = match self.origin {
            Origin::Snapshot => format!("raise limits.request_bytes, which is {bytes_max}"),
            Origin::StoppedMember => format!("raise --max-request-bytes to at least {bytes}"),
        };
        let reason = format!("its key \"{}\" has {bytes} bytes", key.escape_ascii());
        Err(self.failure(Exit::Refused, &reason).hint(hint))
    }

    /// Returns the failure for a database whose keys cannot be imported with their revisions.
    pub(crate) fn adoption_failure(&self, error: &AdoptionError) -> Failure {
        if let AdoptionError::NoSpace { enough_bytes, .. } = error {
            let setting = match self.origin {
                Origin::Snapshot => "keys.max_bytes",
                Origin::StoppedMember => "--quota-backend-bytes",
            };
            let hint = format!("raise {setting}, for example to {enough_bytes}");
            return self.failure(Exit::Refused, error).hint(hint);
        }
        match self.origin {
            Origin::Snapshot => self.failure(Exit::Error, error).hint(
                "`paxosd keys import FILE` gives the keys new revisions, in a running cluster",
            ),
            Origin::StoppedMember => with_damaged_member_hints(self.failure(Exit::Refused, error)),
        }
    }

    /// Returns the failure for a database that cannot be read.
    pub(crate) fn damage_failure(&self, error: &SavedError) -> Failure {
        match self.origin {
            Origin::Snapshot => self.failure(Exit::Error, error).hint(error.hint()),
            Origin::StoppedMember => with_damaged_member_hints(self.failure(Exit::Refused, error)),
        }
    }

    fn build_store(
        &self,
        saved: &mut Saved<impl Read + Seek>,
        has_history: bool,
        quota: NamedQuota,
    ) -> Result<Store, Failure> {
        let damaged = |error| self.damage_failure(&error);
        let refused = |error| self.adoption_failure(&error);
        let grants = saved.leases().iter().filter_map(|(id, ttl)| {
            Some(Grant { lease: LeaseId::new(*id)?, ttl: u64::try_from(*ttl).unwrap_or(0) })
        });
        let last = Revision::new(saved.revision()).max(Revision::FIRST);
        let first = if has_history { Revision::new(saved.compacted()) } else { last };
        let mut adoption = Adoption::with_history(first, last, grants).map_err(refused)?;
        let versions: Box<dyn Iterator<Item = _>> = if has_history {
            Box::new(saved.history().map_err(damaged)?)
        } else {
            Box::new(saved.keys().map_err(damaged)?.map(|key| Ok((key?, true))))
        };
        for version in versions {
            let (key, is_current) = version.map_err(damaged)?;
            self.check_entry_fits_request(&key.key, &key.value)?;
            let add = if is_current { Adoption::add } else { Adoption::add_past };
            add(&mut adoption, &key.key, key.head(), &key.value).map_err(refused)?;
        }
        let store = adoption.finish(quota).map_err(refused)?;
        self.check_history_fits_format(&store).map(|()| store)
    }

    /// Fails if `cluster.format_max` keeps the way back to a release that cannot read `store`.
    pub(crate) fn check_history_fits_format(&self, store: &Store) -> Result<(), Failure> {
        let what = "a revision that puts and deletes the same key";
        match require_format(self.config, FormatVersion::REPEATED_CHANGES, what) {
            Err(failure) if store.has_repeated_changes() => Err(failure),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn failure(&self, exit: Exit, reason: &dyn Display) -> Failure {
        let act = match self.origin {
            Origin::Snapshot => "restored",
            Origin::StoppedMember => "taken over",
        };
        Failure::new(exit, format!("{} cannot be {act}: {reason}", self.file.display()))
    }
}

/// Adds to `failure` what an operator can do about a damaged file of a stopped etcd.
pub(crate) fn with_damaged_member_hints(failure: Failure) -> Failure {
    failure
        .append_hint(
            "if the cluster has other members, they have the data: give this member an empty data \
             directory, and an empty --wal-dir if it has one; keep the old directories until the \
             cluster works",
        )
        .append_hint(
            "with the empty directory, list all members in --initial-cluster and set \
             --initial-cluster-state existing; a member that lists only itself would begin an \
             empty cluster",
        )
        .append_hint(
            "if this is the only member, restore a snapshot with `etcdutl snapshot restore`",
        )
}

/// Fails if `cluster.format_max` is below `format`. `what` names the feature that needs this format
/// version.
fn require_format(config: &Config, format: FormatVersion, what: &str) -> Result<(), Failure> {
    if config.cluster.format_max >= u64::from(format.get()) {
        return Ok(());
    }
    Err(Failure::new(Exit::Refused, format!("{what} needs format version {}", format.get()))
        .hint("remove cluster.format_max"))
}
