//! Opens the directories of a stopped etcd, and builds a store from its database and its log.
//!
//! `files` opens and locks the files. The module `paxosd_etcd::stopped` interprets them.

mod files;
#[cfg(test)]
mod tests;

use std::io::ErrorKind;
use std::path::Path;
use std::thread;
use std::time::Duration;

use paxosd_config::Config;
use paxosd_core::kv::Store;
use paxosd_core::takeover::EtcdLog;
use paxosd_etcd::Saved;
use paxosd_etcd::stopped::{
    Damage, Directory as _, FileName, Inexact, Stopped, StoppedError, UNLIMITED_QUOTA,
};

use self::files::{EtcdFiles, EtcdPaths};
use super::Flags;
use crate::output::exit::{Exit, Failure};
use crate::services::restore::etcd::{DatabaseImport, Origin, with_damaged_member_hints};

/// How often the files of a running etcd are read before an error is reported. etcd may be writing
/// a record or deleting an old file at that moment.
const INSPECTION_ATTEMPTS: u32 = 5;

/// The pause between two attempts to read the files of a running etcd.
const INSPECTION_PAUSE: Duration = Duration::from_millis(100);

/// The files of one member of etcd.
///
/// The locks are held until this value is dropped. Meanwhile this process must not open a WAL file
/// in any other way, because closing that file would release its lock.
pub(super) struct StoppedEtcd {
    files: EtcdFiles,
    content: Stopped,
}

impl StoppedEtcd {
    /// Locks and reads the files. Changes no file. `wal_dir` is `--wal-dir`; without it, the WAL is
    /// in `member/wal`.
    pub(super) fn open(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Self, Failure> {
        Self::read(EtcdFiles::lock(EtcdPaths::new(data_dir, wal_dir))?)
    }

    /// Like [`Self::open`], but takes no lock, so etcd may be running. Keeps a copy of the database
    /// in memory. Beside a busy etcd, [`Self::replay`] then gives only an approximate store.
    pub(super) fn inspect(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Self, Failure> {
        let attempt = || Self::read(EtcdFiles::copy(EtcdPaths::new(data_dir, wal_dir))?);
        for _ in 1..INSPECTION_ATTEMPTS {
            if let Ok(inspected) = attempt() {
                return Ok(inspected);
            }
            thread::sleep(INSPECTION_PAUSE);
        }
        attempt()
    }

    pub(super) const fn log(&self) -> &EtcdLog {
        &self.content.log
    }

    /// Makes the replay use etcd's lease checkpoints, if `flags` turn them on.
    pub(super) fn with_lease_checkpoints_of(mut self, flags: &Flags) -> Self {
        let gates = flags.comma_separated_values("feature-gates");
        self.content.tail.uses_lease_checkpoints =
            flags.is_on("enable-lease-checkpoint") || gates.contains(&"LeaseCheckpoint=true");
        self
    }

    /// Fails if the takeover would drop keys of the v2 API, although `flags` do not ask for that.
    pub(super) fn check_v2_keys(&self, flags: &Flags) -> Result<(), Failure> {
        let may_drop =
            matches!(flags.text("v2-deprecation"), Some("write-only-drop-data" | "gone"));
        if !self.content.has_v2_keys || may_drop {
            return Ok(());
        }
        Err(Failure::new(
            Exit::Refused,
            "etcd has keys of its v2 API, which paxosd cannot take over",
        )
        .hint("copy those that you need into the v3 API, while etcd still runs")
        .append_hint("then add --v2-deprecation write-only-drop-data to paxosd's flags"))
    }

    /// Returns the database plus the whole tail of the log, with history, leases, users and roles,
    /// and with the quota and the retention of `config`.
    pub(super) fn replay(
        &self,
        config: &Config,
        warn: &mut dyn FnMut(String),
    ) -> Result<Store, Failure> {
        let Stopped { database, tail, has_v2_keys, shortened_file, .. } = &self.content;
        let paths = self.files.paths();
        if let Some(file) = shortened_file {
            warn(format!(
                "{} is shorter than etcd creates it; this is normal if etcd has repaired the file \
                 after a crash, but if the file was truncated, the last writes are missing",
                paths.of(file).display()
            ));
        }
        let path = paths.of(database);
        let import = DatabaseImport { file: &path, config, origin: Origin::StoppedMember };
        let file = self.files.open(database);
        let file = file.map_err(|error| Failure::io(format!("open {}", path.display()), &error))?;
        let mut saved = Saved::open(file).map_err(|error| import.damage_failure(&error))?;
        let mut store = import.read_keys(&mut saved, true, UNLIMITED_QUOTA, warn)?;
        let users = tail.replay(&mut store).map_err(|error| refusal(paths, &error))?;
        import.check_history_fits_format(&store)?;
        if tail.request_bytes_max() > config.limits.request_bytes {
            for entry in store.all_versions() {
                import.check_entry_fits_request(entry.key().as_bytes(), entry.value())?;
            }
        }
        let compacted_by_etcd = store.compacted();
        let store = store.with_imported_quota(import.quota());
        let store = store.map_err(|error| import.adoption_failure(&error))?;
        if store.compacted() > compacted_by_etcd {
            warn(format!(
                "the history before revision {} is left out, because it does not fit into \
                 --quota-backend-bytes",
                store.compacted()
            ));
        }
        if *has_v2_keys {
            warn("etcd has keys of its v2 API, which are not taken over".to_owned());
        }
        if config.api.users { import.add_users(store, users) } else { Ok(store) }
    }

    fn read(files: EtcdFiles) -> Result<Self, Failure> {
        let content = Stopped::read(&files).map_err(|error| refusal(files.paths(), &error))?;
        Ok(Self { files, content })
    }
}

/// Returns the failure for `error`, with what the operator can do.
fn refusal(paths: &EtcdPaths, error: &StoppedError) -> Failure {
    let whole = || {
        let message = format!("{} cannot be taken over: {error}", paths.data_dir.display());
        Failure::new(Exit::Refused, message)
    };
    match error {
        StoppedError::File { file, damage } => file_failure(paths, file, damage),
        StoppedError::Inexact { reason, .. } => with_inexact_hints(whole(), *reason),
        StoppedError::CorruptAlarm { .. } => {
            whole().hint("start etcd again, replace that member, and run `etcdctl alarm disarm`")
        }
        StoppedError::NewerVersion { .. } => {
            whole().hint("use a newer paxosd, or give `paxosd restore FILE` a snapshot of etcd")
        }
    }
}

/// Adds to `failure` what the operator can do about an entry that cannot be replayed exactly.
fn with_inexact_hints(failure: Failure, reason: Inexact) -> Failure {
    // etcd 3.4 records its progress in the database only when a key changes.
    let failure = failure.hint(
        "start etcd once more on all members, stop its clients, write or delete any key, and stop \
         etcd cleanly with SIGTERM; its database then contains that entry",
    );
    if matches!(reason, Inexact::FailingRead | Inexact::BeforeDisarm | Inexact::BeforeGrant) {
        return failure.append_hint(
            "when etcd starts, it may apply that request even if it rejected it before",
        );
    }
    failure
}

/// Returns the failure for a file that is missing, damaged or unreadable.
fn file_failure(paths: &EtcdPaths, file: &FileName, damage: &Damage) -> Failure {
    let path = paths.of(file);
    if let Damage::Io(error) = damage
        && error.kind() != ErrorKind::NotFound
    {
        return Failure::io(format!("read {}", path.display()), error);
    }
    let message = format!("{} cannot be taken over: {damage}", path.display());
    let mut failure = Failure::new(Exit::Refused, message);
    if *file == FileName::WalDirectory && matches!(damage, Damage::Io(_) | Damage::NoWalFiles) {
        failure = failure.hint(
            "check that --wal-dir is the same as for etcd, and that its file system is mounted; \
             the following hints apply only if the write-ahead log is lost",
        );
    }
    let failure = with_damaged_member_hints(failure);
    if matches!(damage, Damage::ShortLastFile { .. }) {
        return failure.append_hint(
            "if etcd crashed while it wrote this file, or if you accept the loss of the last \
             writes, start etcd once more and stop it with SIGTERM; etcd repairs the file",
        );
    }
    failure
}
