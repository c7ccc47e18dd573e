//! Begins a new cluster with the keys and leases in a snapshot of etcd.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use paxosd_config::Config;
use paxosd_core::backup::Backup;
use paxosd_core::kv::users::Table;
use paxosd_core::kv::{Adoption, AdoptionError, Grant, LeaseId, NamedQuota, Quota, Store};
use paxosd_core::types::{FormatVersion, Index, Revision};
use paxosd_etcd::messages::KeyValue;
use paxosd_etcd::{Saved, SavedError};

use super::FoundingLearner;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::backup_file::unusable_backup_failure;

/// Whether `file` is a regular file that begins like a database of etcd. A pipe is not inspected,
/// because reading would consume its data.
pub(crate) fn is_snapshot(file: &Path) -> bool {
    let mut head = Vec::new();
    file.is_file()
        && File::open(file).and_then(|file| file.take(64).read_to_end(&mut head)).is_ok()
        && paxosd_etcd::is_database(&head)
}

/// Restores the keys and leases in the snapshot `file` into the directory of `founder`, and prints
/// a summary.
pub(crate) fn restore_snapshot(file: &Path, founder: &FoundingLearner) -> Result<(), Failure> {
    let config = &founder.config;
    require_format(config, FormatVersion::JUMPS, "a cluster that begins with a snapshot of etcd")?;
    // Check the target first, because a large file takes long to read.
    founder.check_can_restore(Index::ZERO)?;
    let store = read_snapshot_into_store(file, founder, &mut |text| {
        output::print_to_stderr(&format!("warning: {text}"));
    })?;
    let max_bytes = store.usage().total_bytes_max;
    let backup = Backup::of_keys(store, config.log_limits());
    founder.restore_and_report(backup, |error| unusable_backup_failure(file, &error))?;
    if config.keys.max_bytes.is_none() && max_bytes > Quota::NEW.max_bytes {
        output::print_line(&format!(
            "The keys need more than the default, so keys.max_bytes is {max_bytes}. Each learner \
             needs memory for that."
        ))?;
    }
    if config.api.users {
        return Ok(());
    }
    output::print_line("etcd's users and roles are not taken over, because api.users is not set.")
}

/// Like `restore_snapshot`, but prints nothing, for use while a member starts. Warnings are passed
/// to `warn`.
pub(crate) fn restore_snapshot_quietly(
    file: &Path,
    founder: &FoundingLearner,
    warn: &mut dyn FnMut(String),
) -> Result<(), Failure> {
    let backup = Backup::of_keys(
        read_snapshot_into_store(file, founder, warn)?,
        founder.config.log_limits(),
    );
    founder
        .write_restored_directory(backup, |error| unusable_backup_failure(file, &error))
        .map(drop)
}

/// Reads the etcd snapshot `file` into a key-value store. Warnings are passed to `warn`.
fn read_snapshot_into_store(
    file: &Path,
    founder: &FoundingLearner,
    warn: &mut dyn FnMut(String),
) -> Result<Store, Failure> {
    let config = &founder.config;
    let damaged = |error: SavedError| cannot_restore_failure(file, &error).hint(error.hint());
    let opened = File::open(file);
    let opened = opened.map_err(|error| Failure::io(format!("open {}", file.display()), &error))?;
    let mut saved = Saved::open(opened).map_err(damaged)?;
    if !saved.has_checksum() {
        warn(format!("{} has no checksum, so damage may go unnoticed", file.display()));
    }
    // Import the earlier versions of the keys only with `--keep-revisions`. Otherwise the new
    // cluster starts at a far higher revision, and treats all earlier revisions as compacted.
    let has_history = founder.continuation.keeps_revisions;
    let mut store = match build_store_from_snapshot(file, &mut saved, config, has_history) {
        Err(failure) if has_history => {
            let store = build_store_from_snapshot(file, &mut saved, config, false)?;
            warn(format!("the history is left out; with it, {}", failure.message));
            store
        }
        adopted => adopted?,
    };
    // Give the store a cluster id that does not derive from the cluster's name. That needs format
    // version 8 on all nodes. The setting `api.users` proves that they support it, because older
    // nodes refuse that setting.
    if config.api.users && config.cluster.format_max >= u64::from(FormatVersion::OWN_IDS.get()) {
        store.begin_with_own_id();
    }
    let users = if config.api.users { saved.users().map_err(damaged)? } else { Table::default() };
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
    let hint = "without api.users, the users and roles are left out";
    store.with_users(users).map_err(|error| cannot_restore_failure(file, &error).hint(hint))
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

/// Builds a store from the leases and keys in `saved`, with their earlier versions if `has_history`
/// is set.
fn build_store_from_snapshot(
    file: &Path,
    saved: &mut Saved<File>,
    config: &Config,
    has_history: bool,
) -> Result<Store, Failure> {
    let damaged = |error: SavedError| cannot_restore_failure(file, &error).hint(error.hint());
    let refused = |error| adoption_failure(file, &error);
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
        check_entry_fits_request(file, &key, config.limits.request_bytes)?;
        let add = if is_current { Adoption::add } else { Adoption::add_past };
        add(&mut adoption, &key.key, key.head(), &key.value).map_err(refused)?;
    }
    let history_ms = config.keys.history_minutes.map(|minutes| minutes * 60_000);
    adoption.finish(NamedQuota { max_bytes: config.keys.max_bytes, history_ms }).map_err(refused)
}

/// Fails if a key and its value exceed the request limit `bytes_max`. Such an entry might not fit
/// into a message to another learner either.
fn check_entry_fits_request(file: &Path, key: &KeyValue, bytes_max: usize) -> Result<(), Failure> {
    let bytes = key.key.len() + key.value.len();
    if bytes <= bytes_max {
        return Ok(());
    }
    let file = file.display();
    let name = key.key.escape_ascii();
    let message = format!("{file} cannot be restored: its key \"{name}\" has {bytes} bytes");
    Err(Failure::new(Exit::Refused, message)
        .hint(format!("raise limits.request_bytes, which is {bytes_max}")))
}

/// Returns the failure for a snapshot whose keys cannot be imported with their revisions.
fn adoption_failure(file: &Path, error: &AdoptionError) -> Failure {
    let failure = cannot_restore_failure(file, error);
    if let AdoptionError::NoSpace { enough_bytes, .. } = error {
        return Failure::new(Exit::Refused, failure.message)
            .hint(format!("raise keys.max_bytes, for example to {enough_bytes}"));
    }
    failure.hint("`paxosd keys import FILE` gives the keys new revisions, in a running cluster")
}

fn cannot_restore_failure(file: &Path, error: &dyn std::error::Error) -> Failure {
    Failure::new(Exit::Error, format!("{} cannot be restored: {error}", file.display()))
}
