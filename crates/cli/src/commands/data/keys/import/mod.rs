//! `paxosd keys import`: writes keys from a snapshot of etcd, from a backup (module `backup`), or
//! from JSON (module `json`).
//!
//! For a snapshot, the cluster's revision is first raised above the snapshot's. The keys are then
//! written in batches, with one transaction for each batch (module `step`). A key is created only
//! if it does not exist, so the command can be repeated after an error.

mod backup;
mod json;
mod step;
mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::mem;
use std::path::Path;

use bytes::Bytes;
use paxosd_client::internal::{Call, Effect, Raised};
use paxosd_client::{Client, ErrorKind};
use paxosd_config::{Env, Limits};
use paxosd_core::kv::{LeaseId, RAISE_MAX, lock_name};
use paxosd_core::types::Role;
use paxosd_etcd::messages::{
    KeyValue, LeaseGrantRequest, LeaseGrantResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use paxosd_etcd::{Saved, SavedError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use self::json::{JsonKeys, ParsedKey, Source};
use self::step::{ImportStep, same_lease_condition, single_key_request_bytes};
use self::summary::{Summary, truncated_key_name};
use crate::args::{Format, ImportArgs};
use crate::connect::find_gateways;
use crate::output::exit::{Exit, Failure};
use crate::output::{self, count_with_noun};
use crate::services::backup_file::is_backup_file;

/// The maximum number of keys in one transaction.
const BATCH_KEYS_MAX: usize = 100;
/// The approximate maximum size of the keys and values in one transaction. A larger key is sent
/// alone.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// An import in progress. Pass each key that `match_and_mark_prefixes` accepts to
/// `import_or_defer_key`, and then call `finish`.
struct Import<'a> {
    args: &'a ImportArgs,
    client: Client,
    /// The longest request that the cluster accepts, according to the local configuration. The
    /// running cluster may have another limit.
    request_bytes_max: usize,
    /// The TTL in seconds of each lease, by lease id.
    lease_ttls: BTreeMap<i64, i64>,
    /// The keys of the next transaction.
    batch: Vec<KeyValue>,
    /// The approximate size of the keys and values in `batch`.
    batch_bytes: usize,
    /// The maximum number of keys in a batch. It is lowered when the cluster rejects a transaction
    /// for having too many operations.
    batch_keys_max: usize,
    /// The keys with leases. They are written last, because a lease starts to run out when it is
    /// granted.
    deferred_leased_keys: BTreeMap<Bytes, KeyValue>,
    /// Whether the keys move here from another store, and their programs move along. Otherwise the
    /// import may be undoing a deletion.
    is_move: bool,
    /// The `--prefix` values that no key has matched so far.
    unmatched_prefixes: Vec<&'a String>,
    /// Counts what the import has done so far, for the final report.
    summary: Summary,
}

/// Imports the keys of `args.file`, after detecting its format.
pub(super) async fn import(args: &ImportArgs, env: &Env) -> Result<(), Failure> {
    if args.file.starts_with("s3:") {
        return Err(Failure::new(Exit::Usage, "an archive cannot be imported")
            .hint("`paxosd archive extract URL FILE` makes a file that can"));
    }
    if is_backup_file(&args.file) {
        return backup::import_backup(args, env).await;
    }
    let Some(mut keys) = JsonKeys::open(&args.file)? else {
        return import_snapshot(args, env).await;
    };
    let mut import = Import::new(args, env).await?;
    while let Some(ParsedKey { key, ttl, source }) =
        keys.next().await.map_err(|failure| import.add_progress_to_failure(failure))?
    {
        if let Some(ttl) = ttl {
            import.lease_ttls.insert(key.lease, ttl);
        }
        if !import.match_and_mark_prefixes(&key.key) {
            continue;
        }
        if import
            .is_lease_usable(key.lease)
            .await
            .map_err(|failure| import.add_progress_to_failure(failure))?
        {
            import.import_or_defer_key(key).await?;
        } else if source == Source::Export {
            import.summary.expired += 1;
        } else {
            import.summary.unknown_lease += 1;
        }
    }
    import.finish().await
}

async fn import_snapshot(args: &ImportArgs, env: &Env) -> Result<(), Failure> {
    let broken = |error: SavedError| unusable_snapshot_failure(&args.file, &error);
    let mut saved = open_etcd_snapshot(&args.file)?;
    let mut import = Import::new(args, env).await?;
    import.lease_ttls.clone_from(saved.leases());
    import.summary.revision = saved.revision();
    import.summary.is_from_etcd = true;
    if !args.dry_run {
        import
            .raise_revision_above_snapshot()
            .await
            .map_err(|failure| import.add_progress_to_failure(failure))?;
    }
    import.is_move = saved.is_from_etcd() || import.summary.raised_to.is_some();
    for key in saved.keys().map_err(broken)? {
        let key = key.map_err(broken)?;
        if import.match_and_mark_prefixes(&key.key) {
            import.import_or_defer_key(key).await?;
        }
    }
    import.finish().await
}

/// Opens a snapshot of etcd, and warns if it has no checksum.
fn open_etcd_snapshot(path: &Path) -> Result<Saved<File>, Failure> {
    let failed = |error| Failure::io(format!("open {}", path.display()), &error);
    let metadata = fs::metadata(path).map_err(failed)?;
    if !metadata.is_file() {
        let what = if metadata.is_dir() { "a directory" } else { "a pipe or a device" };
        let message = format!("{} cannot be imported: it is {what}", path.display());
        return Err(Failure::new(Exit::Error, message).hint(
            "name a file of `etcdctl snapshot save`, or member/snap/db in the directory of an etcd \
             that does not run; `-` reads JSON from a pipe",
        ));
    }
    let saved = Saved::open(File::open(path).map_err(failed)?);
    let saved = saved.map_err(|error| unusable_snapshot_failure(path, &error))?;
    if !saved.has_checksum() {
        output::print_to_stderr(&format!(
            "warning: {} has no checksum, so damage may go unnoticed\n  a copy of etcd's own \
             database has none, but a file of `etcdctl snapshot save` must have one",
            path.display()
        ));
    }
    Ok(saved)
}

fn unusable_snapshot_failure(file: &Path, error: &SavedError) -> Failure {
    let message = format!("{} cannot be imported: {error}", file.display());
    Failure::new(Exit::Error, message).hint(error.hint())
}

impl<'a> Import<'a> {
    async fn new(args: &'a ImportArgs, env: &Env) -> Result<Self, Failure> {
        let gateways = find_gateways(&args.gateways, &[Role::Client], env).await?;
        let limits = gateways.config.as_ref().map(|config| config.limits.request_bytes);
        Ok(Self {
            args,
            client: gateways.client(&args.gateways, env)?,
            request_bytes_max: limits.unwrap_or_else(|| Limits::default().request_bytes),
            lease_ttls: BTreeMap::new(),
            batch: Vec::new(),
            batch_bytes: 0,
            batch_keys_max: BATCH_KEYS_MAX,
            deferred_leased_keys: BTreeMap::new(),
            is_move: false,
            unmatched_prefixes: args.prefixes.iter().collect(),
            summary: Summary::default(),
        })
    }

    /// Returns whether `--prefix` selects `key`, and marks the prefixes that match it as used.
    fn match_and_mark_prefixes(&mut self, key: &[u8]) -> bool {
        self.unmatched_prefixes.retain(|prefix| !key.starts_with(prefix.as_bytes()));
        let prefixes = &self.args.prefixes;
        prefixes.is_empty() || prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
    }

    /// Adds the next key of the file to the batch. A key with a lease is held back until `finish`.
    async fn import_or_defer_key(&mut self, key: KeyValue) -> Result<(), Failure> {
        // JSON lines can repeat a key. With `--overwrite` the last occurrence wins, and otherwise
        // the first.
        if !self.args.overwrite && self.deferred_leased_keys.contains_key(&key.key) {
            self.summary.kept += 1;
            return Ok(());
        }
        self.deferred_leased_keys.remove(&key.key);
        if key.lease == 0 {
            return self.add_to_batch(key).await;
        }
        self.deferred_leased_keys.insert(key.key.clone(), key);
        Ok(())
    }

    /// Writes the last batch and the keys with leases, and prints the summary.
    async fn finish(mut self) -> Result<(), Failure> {
        self.flush_batch().await?;
        // Keys with leases may be the queue of a lock, in which the oldest key holds the lock. So
        // write each in a revision of its own, in the original order.
        let taken = self.take_leased_keys().await;
        let mut leased_keys = taken.map_err(|failure| self.add_progress_to_failure(failure))?;
        leased_keys.sort_by_key(|key| key.create_revision);
        let used: BTreeSet<i64> = leased_keys.iter().map(|key| key.lease).collect();
        let mut expired_leases = BTreeSet::new();
        for key in leased_keys {
            let lease = key.lease;
            if expired_leases.contains(&lease) || !self.write_leased_key(key).await? {
                expired_leases.insert(lease);
                self.summary.expired += 1;
            }
        }
        // Also grant the leases without keys, because applications may be renewing them. With
        // `--prefix`, skip the leases that no imported key uses.
        self.lease_ttls.retain(|id, _| self.args.prefixes.is_empty() || used.contains(id));
        for id in self.lease_ttls.clone().into_keys() {
            self.ensure_lease(id).await.map_err(|failure| self.add_progress_to_failure(failure))?;
        }
        self.print_summary()
    }

    /// Returns the deferred keys, without the keys of locks that may have been released.
    ///
    /// Releasing a lock whose key is already deleted leaves no trace. If that key came back, nobody
    /// would hold the lock, and nobody would get it for as long as its lease is renewed.
    async fn take_leased_keys(&mut self) -> Result<Vec<KeyValue>, Failure> {
        let mut keys = Vec::new();
        let mut locks = Vec::new();
        for key in mem::take(&mut self.deferred_leased_keys).into_values() {
            if self.may_be_released_lock(&key).await? { &mut locks } else { &mut keys }.push(key);
        }
        let mut unused_leases = BTreeSet::new();
        for lock in locks {
            let is_present = !self.args.dry_run
                && self.apply_step_to_one_key(ImportStep::Compare, &lock).await? == Some(true);
            if is_present {
                self.summary.unchanged += 1;
            } else {
                self.summary.locks += 1;
                unused_leases.insert(lock.lease);
            }
        }
        // Do not revive the lease of such a lock. A holder that could renew it would take that as a
        // sign that it still has the lock.
        for key in &keys {
            unused_leases.remove(&key.lease);
        }
        self.lease_ttls.retain(|id, _| !unused_leases.contains(id));
        Ok(keys)
    }

    /// Returns whether `key` belongs to a lock or an election that the import must leave out.
    async fn may_be_released_lock(&mut self, key: &KeyValue) -> Result<bool, Failure> {
        let name = LeaseId::new(key.lease).and_then(|lease| lock_name(&key.key, lease));
        if name.is_none() || self.args.with_locks {
            return Ok(false);
        }
        // In a move, the holder keeps its lock. But if the lease is here already, its program has
        // been using this cluster, and can have released the lock.
        Ok(!self.is_move || !self.args.dry_run && self.granted_ttl(key.lease).await?.is_some())
    }

    /// Writes one key in a transaction of its own. Returns `false` if its lease has expired during
    /// the import.
    async fn write_leased_key(&mut self, key: KeyValue) -> Result<bool, Failure> {
        let lease = key.lease;
        self.add_to_batch(key).await?;
        let Err(failure) = self.flush_batch().await else { return Ok(true) };
        let has_ended = self.summary.leases.contains(&lease)
            && matches!(self.granted_ttl(lease).await, Ok(None));
        if has_ended { Ok(false) } else { Err(failure) }
    }

    /// Returns whether a key can be written with the lease `id`: it is 0 (no lease), or it exists
    /// in the file or in the cluster.
    async fn is_lease_usable(&mut self, id: i64) -> Result<bool, Failure> {
        if id == 0 || self.lease_ttls.contains_key(&id) {
            return Ok(true);
        }
        let ttl = self.granted_ttl(id).await?;
        self.lease_ttls.extend(ttl.map(|ttl| (id, ttl)));
        Ok(ttl.is_some())
    }

    /// Returns the TTL in seconds of the lease `id` in the cluster, or `None` if it does not exist.
    async fn granted_ttl(&mut self, id: i64) -> Result<Option<i64>, Failure> {
        let request = LeaseTimeToLiveRequest { ID: id, keys: false };
        let response: LeaseTimeToLiveResponse =
            self.call_etcd_api(Effect::None, "/v3/lease/timetolive", &request).await?;
        Ok((response.TTL >= 0).then_some(response.grantedTTL))
    }

    /// Raises the cluster's revision above that of the etcd snapshot. Watchers of the old etcd then
    /// list their keys again, and fencing tokens keep rising. Warns if the cluster cannot do that.
    async fn raise_revision_above_snapshot(&mut self) -> Result<(), Failure> {
        let saved = self.summary.revision;
        if saved <= RAISE_MAX
            && let Some(Raised { revision, raised }) = self.client.raise_revision(saved).await?
        {
            if raised {
                output::print_to_stderr(&format!(
                    "the revision is now {revision}, above the file's"
                ));
                self.summary.raised_to = Some(revision);
            }
            return Ok(());
        }
        // The cluster could not raise its revision. Read the current revision, and warn only if it
        // is too low.
        let request =
            RangeRequest { key: vec![0].into(), count_only: true, ..RangeRequest::default() };
        let found: RangeResponse =
            self.call_etcd_api(Effect::None, "/v3/kv/range", &request).await?;
        let revision = found.header.map_or(0, |header| header.revision.unsigned_abs());
        if revision <= saved {
            let why = if saved > RAISE_MAX {
                "programs that read JSON could not tell such revisions apart"
            } else {
                "some nodes run an older version, or cluster.format_max is below 7; change that, \
                 and import the file again"
            };
            output::print_to_stderr(&format!(
                "warning: cannot raise the revision from {revision} above the file's {saved}\n  \
                 {why}\n  until then, restart all programs that watch keys, or they miss changes"
            ));
        }
        Ok(())
    }

    /// Appends `key` to the batch, after writing the batch if it is full. A dry run only counts the
    /// key.
    async fn add_to_batch(&mut self, key: KeyValue) -> Result<(), Failure> {
        let bytes = key.key.len() + key.value.len();
        if self.args.dry_run {
            match single_key_request_bytes(&key) {
                needs if needs > self.request_bytes_max => {
                    self.summary.record_oversized_key(&key, needs);
                }
                _ => self.summary.record_imported_key(&key),
            }
            return Ok(());
        }
        // JSON lines can repeat a key, but one transaction cannot write a key twice.
        let is_repeated = self.batch.iter().any(|other| other.key == key.key);
        if is_repeated
            || self.batch.len() >= self.batch_keys_max
            || self.batch_bytes + bytes > BATCH_BYTES_MAX
        {
            self.flush_batch().await?;
        }
        self.batch_bytes += bytes;
        self.batch.push(key);
        Ok(())
    }

    /// Writes the current batch, if it is not empty.
    async fn flush_batch(&mut self) -> Result<(), Failure> {
        self.batch_bytes = 0;
        let keys = mem::take(&mut self.batch);
        let Some(first) = keys.first().map(truncated_key_name) else { return Ok(()) };
        let written = self.write_keys(keys).await;
        written.map_err(|failure| {
            self.add_progress_to_failure(failure.with_headline(&format!("at the key {first}")))
        })
    }

    /// Adds the progress of the import to `failure`, and a hint on how to resume.
    fn add_progress_to_failure(&self, failure: Failure) -> Failure {
        let imported = count_with_noun(self.summary.imported, "new key");
        let failure = failure.with_headline(&format!("stopped after {imported}"));
        failure.append_hint("then import the file again: it continues")
    }

    /// Creates `keys`. Those that exist already are compared, and with `--overwrite` replaced if
    /// they differ.
    async fn write_keys(&mut self, mut keys: Vec<KeyValue>) -> Result<(), Failure> {
        for key in &mut keys {
            key.lease = self.ensure_lease(key.lease).await?;
        }
        let (created, existing) = self.apply_step(ImportStep::Create, keys).await?;
        for key in &created {
            self.summary.record_imported_key(key);
        }
        let (same, different) = self.apply_step(ImportStep::Compare, existing).await?;
        let count = |keys: &[KeyValue]| u64::try_from(keys.len()).unwrap_or(u64::MAX);
        self.summary.unchanged += count(&same);
        if self.args.overwrite {
            let (replaced, _) = self.apply_step(ImportStep::Replace, different).await?;
            self.summary.replaced += count(&replaced);
        } else {
            self.summary.kept += count(&different);
        }
        Ok(())
    }

    /// Applies `step` to all `keys`. Returns the keys for which it succeeded, and those for which
    /// it did not. A key that is too large is in neither list, and is recorded in the summary.
    async fn apply_step(
        &mut self,
        step: ImportStep,
        keys: Vec<KeyValue>,
    ) -> Result<(Vec<KeyValue>, Vec<KeyValue>), Failure> {
        let mut together = self.apply_step_in_one_request(step, &keys).await?.into_iter();
        let mut succeeded = Vec::new();
        let mut failed = Vec::new();
        for key in keys {
            let has_succeeded = match together.next() {
                Some(has_succeeded) => Some(has_succeeded),
                None => self.apply_step_to_one_key(step, &key).await?,
            };
            match has_succeeded {
                Some(true) => succeeded.push(key),
                Some(false) => failed.push(key),
                None => self.summary.record_oversized_key(&key, single_key_request_bytes(&key)),
            }
        }
        Ok((succeeded, failed))
    }

    /// Applies `step` to `keys` in one request, and returns for each key whether it succeeded.
    /// Returns an empty list if the request is too large; the caller then sends each key alone.
    async fn apply_step_in_one_request(
        &mut self,
        step: ImportStep,
        keys: &[KeyValue],
    ) -> Result<Vec<bool>, Failure> {
        let bytes: usize = keys.iter().map(|key| key.key.len() + key.value.len()).sum();
        if keys.is_empty() || bytes > BATCH_BYTES_MAX.min(self.request_bytes_max) {
            return Ok(Vec::new());
        }
        let response: TxnResponse = match self
            .call_etcd_api(step.effect(), "/v3/kv/txn", &step.etcd_txn_for_keys(keys))
            .await
        {
            Err(failure) if failure.has_error_kind(ErrorKind::RequestTooLarge) => {
                return Ok(Vec::new());
            }
            Err(failure) if failure.has_error_kind(ErrorKind::TooManyOperations) => {
                self.batch_keys_max = keys.len().div_ceil(2);
                return Ok(Vec::new());
            }
            response => response?,
        };
        let held = |txn: Option<TxnResponse>| txn.is_some_and(|txn| txn.succeeded);
        Ok(response.responses.into_iter().map(|response| held(response.response_txn)).collect())
    }

    /// Returns whether `step` succeeded, or `None` if the key is too large.
    async fn apply_step_to_one_key(
        &mut self,
        step: ImportStep,
        key: &KeyValue,
    ) -> Result<Option<bool>, Failure> {
        let applied = self.client.txn_body(step.effect(), &step.native_txn_for_key(key)).await;
        match applied.map(|it| it.succeeded).map_err(Failure::from) {
            Ok(true) if step == ImportStep::Compare => {
                let request = TxnRequest {
                    compare: vec![same_lease_condition(key)],
                    ..TxnRequest::default()
                };
                let response: TxnResponse =
                    self.call_etcd_api(Effect::None, "/v3/kv/txn", &request).await?;
                Ok(Some(response.succeeded))
            }
            Ok(succeeded) => Ok(Some(succeeded)),
            Err(failure) if failure.has_error_kind(ErrorKind::RequestTooLarge) => Ok(None),
            // Treat a lost connection as "too large" if the request exceeds the known limit. A node
            // may close the connection before all of such a request is sent.
            Err(failure)
                if failure.exit == Exit::Unknown
                    && failure.response_body().is_none()
                    && single_key_request_bytes(key) > self.request_bytes_max =>
            {
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }

    /// Returns the lease to attach to a key whose lease in the file is `id`. If the cluster does
    /// not have that lease, grants it with its full TTL. Returns 0 (no lease) if the lease had
    /// already expired in etcd.
    async fn ensure_lease(&mut self, id: i64) -> Result<i64, Failure> {
        let Some(ttl) = self.lease_ttls.get(&id).copied() else { return Ok(0) };
        let is_unchecked = !self.summary.leases.contains(&id) && !self.args.dry_run;
        if is_unchecked && self.granted_ttl(id).await?.is_some() {
            self.summary.existing_leases.insert(id);
        } else if is_unchecked {
            let grant = LeaseGrantRequest { TTL: ttl, ID: id };
            let _: LeaseGrantResponse =
                self.call_etcd_api(Effect::Write, "/v3/lease/grant", &grant).await?;
        }
        self.summary.leases.insert(id);
        Ok(id)
    }

    /// Prints what was done. Fails if keys were left out.
    fn print_summary(&self) -> Result<(), Failure> {
        match self.args.gateways.output {
            Format::Json => output::print_line(&json!(self.summary).to_string())?,
            Format::Text => output::print_line(&self.summary.to_text(self.args.dry_run))?,
        }
        if self.args.dry_run {
            output::print_to_stderr(
                "note: a dry run does not read the cluster's keys, so it also counts keys that \
                 exist already",
            );
        }
        for prefix in &self.unmatched_prefixes {
            let prefix = output::printable(prefix);
            output::print_to_stderr(&format!("warning: no key of the file begins with `{prefix}`"));
        }
        self.check_no_key_was_too_large()?;
        if self.summary.unknown_lease == 0 {
            return Ok(());
        }
        let keys = count_with_noun(self.summary.unknown_lease, "key");
        let message = format!("{keys} left out, because the file has no TTL for the lease");
        Err(Failure::new(Exit::Refused, message).hint(
            "`paxosd keys export` and `etcdctl snapshot save` also save leases; to import a key \
             that never expires, remove its field `lease`",
        ))
    }

    fn check_no_key_was_too_large(&self) -> Result<(), Failure> {
        let Some((keys, hint)) = self.summary.oversized_keys_message_and_hint() else {
            return Ok(());
        };
        if self.args.dry_run {
            // A dry run only warns, because it knows just the local configuration. The running
            // cluster may have another size limit.
            let limit = self.request_bytes_max;
            output::print_to_stderr(&format!(
                "warning: if limits.request_bytes is {limit}, {keys}"
            ));
            return Ok(());
        }
        Err(Failure::new(Exit::Refused, format!("left out, because {keys}")).hint(hint))
    }

    /// Calls etcd's API.
    async fn call_etcd_api<T: DeserializeOwned>(
        &self,
        effect: Effect,
        path: &str,
        message: &impl Serialize,
    ) -> Result<T, Failure> {
        match self.client.call::<T>(Call::post(effect, path, message)?).await.map_err(Failure::from)
        {
            Err(failure) if failure.has_error_kind(ErrorKind::StoreFull) => {
                Err(failure.hint("the store is full; delete keys"))
            }
            response => Ok(response?.into_inner()),
        }
    }
}
