//! `paxosd keys import`: writes keys from a snapshot of etcd, from a backup (module `backup`), or
//! from JSON lines (module `lines`).
//!
//! For a snapshot, the cluster's revision is first raised above the snapshot's. The keys are then
//! written in batches, with one transaction for each batch (module `step`). A key is created only
//! if it does not exist, so the command can be repeated after an error.

mod backup;
mod lines;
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
use paxosd_core::kv::RAISE_MAX;
use paxosd_core::types::Role;
use paxosd_etcd::messages::{
    KeyValue, LeaseGrantRequest, LeaseGrantResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use paxosd_etcd::{Saved, SavedError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use self::lines::KeyLines;
use self::step::{Step, request_bytes, same_lease};
use self::summary::{Summary, name_of};
use crate::args::{Format, ImportArgs};
use crate::connect::find_gateways;
use crate::output::exit::{Exit, Failure};
use crate::output::{self, counted};
use crate::services::backup_file::has_backup;

/// The maximum number of keys in one transaction, and the approximate maximum of their bytes. A
/// larger key is sent alone.
const KEYS_MAX: usize = 100;
const BYTES_MAX: usize = 512 << 10;

/// An import in progress. Pass each key that `selects` accepts to `take`, and then call `finish`.
struct Import<'a> {
    args: &'a ImportArgs,
    client: Client,
    /// The longest request that the cluster accepts, according to the local configuration. The
    /// running cluster may have another limit.
    request_bytes_max: usize,
    /// The TTL in seconds of each lease, by lease id.
    leases: BTreeMap<i64, i64>,
    /// The keys of the next transaction.
    batch: Vec<KeyValue>,
    batch_bytes: usize,
    /// The maximum number of keys in a batch. It is lowered when the cluster rejects a transaction
    /// for having too many operations.
    keys_max: usize,
    /// The keys with leases. They are written last, because a lease starts to run out when it is
    /// granted.
    leased_keys: BTreeMap<Bytes, KeyValue>,
    /// The `--prefix` values that no key has matched so far.
    unmatched_prefixes: Vec<&'a String>,
    summary: Summary,
}

/// Imports the keys of `args.file`, after detecting its format.
pub(super) async fn import(args: &ImportArgs, env: &Env) -> Result<(), Failure> {
    if args.file.starts_with("s3:") {
        return Err(Failure::new(Exit::Usage, "an archive cannot be imported")
            .hint("`paxosd archive extract URL FILE` makes a file that can"));
    }
    if has_backup(&args.file) {
        return backup::import(args, env).await;
    }
    let Some(mut lines) = KeyLines::open(&args.file)? else {
        return import_snapshot(args, env).await;
    };
    let mut import = Import::new(args, env).await?;
    while let Some((key, ttl)) = lines.next().map_err(|failure| import.with_progress(failure))? {
        if let Some(ttl) = ttl {
            import.leases.insert(key.lease, ttl);
        }
        if !import.selects(&key.key) {
            continue;
        }
        if import.has_lease(key.lease).await.map_err(|failure| import.with_progress(failure))? {
            import.take(key).await?;
        } else {
            import.summary.expired += 1;
        }
    }
    import.finish().await
}

async fn import_snapshot(args: &ImportArgs, env: &Env) -> Result<(), Failure> {
    let broken = |error: SavedError| unusable(&args.file, &error);
    let mut saved = open(&args.file)?;
    let mut import = Import::new(args, env).await?;
    import.leases.clone_from(saved.leases());
    import.summary.revision = saved.revision();
    if !args.dry_run {
        import.raise_revision().await.map_err(|failure| import.with_progress(failure))?;
    }
    for key in saved.keys().map_err(broken)? {
        let key = key.map_err(broken)?;
        if import.selects(&key.key) {
            import.take(key).await?;
        }
    }
    import.finish().await
}

/// Opens a snapshot of etcd, and warns if it has no checksum.
fn open(path: &Path) -> Result<Saved<File>, Failure> {
    let failed = |error| Failure::io(format!("open {}", path.display()), &error);
    let metadata = fs::metadata(path).map_err(failed)?;
    if !metadata.is_file() {
        let what = if metadata.is_dir() { "a directory" } else { "a pipe or a device" };
        let message = format!("{} cannot be imported: it is {what}", path.display());
        return Err(Failure::new(Exit::Error, message).hint(
            "name a file of `etcdctl snapshot save`, or member/snap/db in the directory of an etcd \
             that does not run; `-` reads the lines of `paxosd keys export` from a pipe",
        ));
    }
    let saved = Saved::open(File::open(path).map_err(failed)?);
    let saved = saved.map_err(|error| unusable(path, &error))?;
    if !saved.has_checksum() {
        output::print_to_stderr(&format!(
            "warning: {} has no checksum, so damage may go unnoticed\n  a copy of etcd's own \
             database has none, but a file of `etcdctl snapshot save` must have one",
            path.display()
        ));
    }
    Ok(saved)
}

fn unusable(file: &Path, error: &SavedError) -> Failure {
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
            leases: BTreeMap::new(),
            batch: Vec::new(),
            batch_bytes: 0,
            keys_max: KEYS_MAX,
            leased_keys: BTreeMap::new(),
            unmatched_prefixes: args.prefixes.iter().collect(),
            summary: Summary::default(),
        })
    }

    /// Returns whether `--prefix` selects `key`, and marks the prefixes that match it as used.
    fn selects(&mut self, key: &[u8]) -> bool {
        self.unmatched_prefixes.retain(|prefix| !key.starts_with(prefix.as_bytes()));
        let prefixes = &self.args.prefixes;
        prefixes.is_empty() || prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
    }

    /// Adds the next key of the file to the batch. A key with a lease is held back until `finish`.
    async fn take(&mut self, key: KeyValue) -> Result<(), Failure> {
        // JSON lines can repeat a key. With `--overwrite` the last occurrence wins, and otherwise
        // the first.
        if !self.args.overwrite && self.leased_keys.contains_key(&key.key) {
            self.summary.kept += 1;
            return Ok(());
        }
        self.leased_keys.remove(&key.key);
        if key.lease == 0 {
            return self.add(key).await;
        }
        self.leased_keys.insert(key.key.clone(), key);
        Ok(())
    }

    /// Writes the last batch and the keys with leases, and prints the summary.
    async fn finish(mut self) -> Result<(), Failure> {
        self.flush_batch().await?;
        // Keys with leases may be the queue of a lock, in which the oldest key holds the lock. So
        // write each in a revision of its own, in the original order.
        let mut leased_keys: Vec<KeyValue> =
            mem::take(&mut self.leased_keys).into_values().collect();
        leased_keys.sort_by_key(|key| key.create_revision);
        let used: BTreeSet<i64> = leased_keys.iter().map(|key| key.lease).collect();
        let mut expired_leases = BTreeSet::new();
        for key in leased_keys {
            let lease = key.lease;
            if expired_leases.contains(&lease) || !self.write_leased(key).await? {
                expired_leases.insert(lease);
                self.summary.expired += 1;
            }
        }
        // Also grant the leases without keys, because applications may be renewing them. With
        // `--prefix`, skip the leases that no imported key uses.
        self.leases.retain(|id, _| self.args.prefixes.is_empty() || used.contains(id));
        for id in self.leases.clone().into_keys() {
            self.ensure_lease(id).await.map_err(|failure| self.with_progress(failure))?;
        }
        self.report()
    }

    /// Writes one key in a transaction of its own. Returns `false` if its lease has expired during
    /// the import.
    async fn write_leased(&mut self, key: KeyValue) -> Result<bool, Failure> {
        let lease = key.lease;
        self.add(key).await?;
        let Err(failure) = self.flush_batch().await else { return Ok(true) };
        let has_ended = self.summary.leases.contains(&lease)
            && matches!(self.granted_ttl(lease).await, Ok(None));
        if has_ended { Ok(false) } else { Err(failure) }
    }

    /// Returns whether a key can be written with the lease `id`: it is 0 (no lease), or it exists
    /// in the file or in the cluster.
    async fn has_lease(&mut self, id: i64) -> Result<bool, Failure> {
        if id == 0 || self.leases.contains_key(&id) {
            return Ok(true);
        }
        let ttl = self.granted_ttl(id).await?;
        self.leases.extend(ttl.map(|ttl| (id, ttl)));
        Ok(ttl.is_some())
    }

    /// Returns the TTL in seconds of the lease `id` in the cluster, or `None` if it does not exist.
    async fn granted_ttl(&mut self, id: i64) -> Result<Option<i64>, Failure> {
        let request = LeaseTimeToLiveRequest { ID: id, keys: false };
        let response: LeaseTimeToLiveResponse =
            self.call(Effect::None, "/v3/lease/timetolive", &request).await?;
        Ok((response.TTL >= 0).then_some(response.grantedTTL))
    }

    /// Raises the revision above the file's, so that watchers of the old etcd list their keys again
    /// and fencing tokens keep rising. Warns if the cluster cannot do that.
    async fn raise_revision(&mut self) -> Result<(), Failure> {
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
        // The cluster has not raised its revision. Read it, to warn only if it is too low.
        let request =
            RangeRequest { key: vec![0].into(), count_only: true, ..RangeRequest::default() };
        let found: RangeResponse = self.call(Effect::None, "/v3/kv/range", &request).await?;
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
    async fn add(&mut self, key: KeyValue) -> Result<(), Failure> {
        let bytes = key.key.len() + key.value.len();
        if self.args.dry_run {
            match request_bytes(&key) {
                needs if needs > self.request_bytes_max => self.summary.leave_out(&key, needs),
                _ => self.summary.add(&key),
            }
            return Ok(());
        }
        // JSON lines can repeat a key, but one transaction cannot write a key twice.
        let is_repeated = self.batch.iter().any(|other| other.key == key.key);
        if is_repeated || self.batch.len() >= self.keys_max || self.batch_bytes + bytes > BYTES_MAX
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
        let Some(first) = keys.first().map(name_of) else { return Ok(()) };
        let written = self.write_keys(keys).await;
        written.map_err(|failure| self.with_progress(failure.about(&format!("at the key {first}"))))
    }

    /// Adds the progress of the import to `failure`, and a hint on how to resume.
    fn with_progress(&self, failure: Failure) -> Failure {
        let imported = counted(self.summary.imported, "new key");
        let failure = failure.about(&format!("stopped after {imported}"));
        failure.also_hint("then import the file again: it continues")
    }

    /// Creates `keys`. Those that exist already are compared, and with `--overwrite` replaced if
    /// they differ.
    async fn write_keys(&mut self, mut keys: Vec<KeyValue>) -> Result<(), Failure> {
        for key in &mut keys {
            key.lease = self.ensure_lease(key.lease).await?;
        }
        let (created, existing) = self.apply(Step::Create, keys).await?;
        for key in &created {
            self.summary.add(key);
        }
        let (same, different) = self.apply(Step::Compare, existing).await?;
        let count = |keys: &[KeyValue]| u64::try_from(keys.len()).unwrap_or(u64::MAX);
        self.summary.unchanged += count(&same);
        if self.args.overwrite {
            let (replaced, _) = self.apply(Step::Replace, different).await?;
            self.summary.replaced += count(&replaced);
        } else {
            self.summary.kept += count(&different);
        }
        Ok(())
    }

    /// Applies `step` to all `keys`. Returns the keys for which it succeeded, and those for which
    /// it did not. A key that is too large is in neither list, and is recorded in the summary.
    async fn apply(
        &mut self,
        step: Step,
        keys: Vec<KeyValue>,
    ) -> Result<(Vec<KeyValue>, Vec<KeyValue>), Failure> {
        let mut together = self.apply_together(step, &keys).await?.into_iter();
        let mut succeeded = Vec::new();
        let mut failed = Vec::new();
        for key in keys {
            let has_succeeded = match together.next() {
                Some(has_succeeded) => Some(has_succeeded),
                None => self.apply_alone(step, &key).await?,
            };
            match has_succeeded {
                Some(true) => succeeded.push(key),
                Some(false) => failed.push(key),
                None => self.summary.leave_out(&key, request_bytes(&key)),
            }
        }
        Ok((succeeded, failed))
    }

    /// Applies `step` to `keys` in one request, and returns for each key whether it succeeded.
    /// Returns an empty list if the request is too large; the caller then sends each key alone.
    async fn apply_together(
        &mut self,
        step: Step,
        keys: &[KeyValue],
    ) -> Result<Vec<bool>, Failure> {
        let bytes: usize = keys.iter().map(|key| key.key.len() + key.value.len()).sum();
        if keys.is_empty() || bytes > BYTES_MAX.min(self.request_bytes_max) {
            return Ok(Vec::new());
        }
        let response: TxnResponse =
            match self.call(step.effect(), "/v3/kv/txn", &step.for_all(keys)).await {
                Err(failure) if failure.is(ErrorKind::RequestTooLarge) => return Ok(Vec::new()),
                Err(failure) if failure.is(ErrorKind::TooManyOperations) => {
                    self.keys_max = keys.len().div_ceil(2);
                    return Ok(Vec::new());
                }
                response => response?,
            };
        let held = |txn: Option<TxnResponse>| txn.is_some_and(|txn| txn.succeeded);
        Ok(response.responses.into_iter().map(|response| held(response.response_txn)).collect())
    }

    /// Returns whether `step` succeeded, or `None` if the key is too large.
    async fn apply_alone(&mut self, step: Step, key: &KeyValue) -> Result<Option<bool>, Failure> {
        let applied = self.client.txn_body(step.effect(), &step.for_one(key)).await;
        match applied.map(|it| it.succeeded).map_err(Failure::from) {
            Ok(true) if step == Step::Compare => {
                let request =
                    TxnRequest { compare: vec![same_lease(key)], ..TxnRequest::default() };
                let response: TxnResponse = self.call(Effect::None, "/v3/kv/txn", &request).await?;
                Ok(Some(response.succeeded))
            }
            Ok(succeeded) => Ok(Some(succeeded)),
            Err(failure) if failure.is(ErrorKind::RequestTooLarge) => Ok(None),
            // A node may close the connection before all of a long request is sent.
            Err(failure)
                if failure.exit == Exit::Unknown
                    && failure.body().is_none()
                    && request_bytes(key) > self.request_bytes_max =>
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
        let Some(ttl) = self.leases.get(&id).copied() else { return Ok(0) };
        let is_unchecked = !self.summary.leases.contains(&id) && !self.args.dry_run;
        if is_unchecked && self.granted_ttl(id).await?.is_some() {
            self.summary.existing_leases.insert(id);
        } else if is_unchecked {
            let grant = LeaseGrantRequest { TTL: ttl, ID: id };
            let _: LeaseGrantResponse = self.call(Effect::Write, "/v3/lease/grant", &grant).await?;
        }
        self.summary.leases.insert(id);
        Ok(id)
    }

    /// Prints what was done. Fails if keys were left out.
    fn report(&self) -> Result<(), Failure> {
        match self.args.gateways.output {
            Format::Json => output::line(&json!(self.summary).to_string())?,
            Format::Text => output::line(&self.summary.text(self.args.dry_run))?,
        }
        for prefix in &self.unmatched_prefixes {
            let prefix = output::printable(prefix);
            output::print_to_stderr(&format!("warning: no key of the file begins with `{prefix}`"));
        }
        let Some((keys, hint)) = self.summary.too_large() else { return Ok(()) };
        if self.args.dry_run {
            // The running cluster may have another limit.
            let limit = self.request_bytes_max;
            output::print_to_stderr(&format!(
                "warning: if limits.request_bytes is {limit}, {keys}"
            ));
            return Ok(());
        }
        Err(Failure::new(Exit::Refused, format!("left out, because {keys}")).hint(hint))
    }

    /// Calls etcd's API.
    async fn call<T: DeserializeOwned>(
        &self,
        effect: Effect,
        path: &str,
        message: &impl Serialize,
    ) -> Result<T, Failure> {
        match self.client.call::<T>(Call::post(effect, path, message)?).await.map_err(Failure::from)
        {
            Err(failure) if failure.is(ErrorKind::StoreFull) => {
                Err(failure.hint("the store is full; delete keys"))
            }
            response => Ok(response?.into_inner()),
        }
    }
}
