//! `paxosd keys import`: writes the keys of a snapshot of etcd, of a `backup`, or of `lines`.
//!
//! For a snapshot, the revision is first raised above the file's. Then the keys are written, many
//! in one transaction (`step`). A key is created only if it does not exist, so the command can be
//! repeated after an error.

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

/// The most keys of one transaction, and about how many bytes they have. A longer key comes alone.
const KEYS_MAX: usize = 100;
const BYTES_MAX: usize = 512 << 10;

/// Writes keys to the cluster.
struct Import<'a> {
    args: &'a ImportArgs,
    client: Client,
    /// The longest request that the cluster takes, as far as the configuration tells.
    request_bytes_max: usize,
    /// How long each lease lasts, in seconds.
    leases: BTreeMap<i64, i64>,
    waiting: Vec<KeyValue>,
    waiting_bytes: usize,
    /// The most keys that the cluster seems to take in one transaction.
    keys_max: usize,
    /// Keys with leases. They come last, because their time begins then.
    leased: BTreeMap<Bytes, KeyValue>,
    /// The prefixes with which no key has begun so far.
    unmatched: Vec<&'a String>,
    summary: Summary,
}

/// Copies the keys of a file.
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
    while let Some((key, ttl)) = lines.next().map_err(|failure| import.stopped(failure))? {
        if let Some(ttl) = ttl {
            import.leases.insert(key.lease, ttl);
        }
        if !import.selects(&key.key) {
            continue;
        }
        if import.has_lease(key.lease).await.map_err(|failure| import.stopped(failure))? {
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
        import.raise_revision().await.map_err(|failure| import.stopped(failure))?;
    }
    for key in saved.keys().map_err(broken)? {
        let key = key.map_err(broken)?;
        if import.selects(&key.key) {
            import.take(key).await?;
        }
    }
    import.finish().await
}

/// Opens the file, and warns if nothing shows that it is unchanged.
fn open(path: &Path) -> Result<Saved<File>, Failure> {
    let failed = |error| Failure::io(format!("open {}", path.display()), &error);
    let kind = fs::metadata(path).map_err(failed)?;
    if !kind.is_file() {
        let what = if kind.is_dir() { "a directory" } else { "a pipe or a device" };
        let message = format!("{} cannot be imported: it is {what}", path.display());
        return Err(Failure::new(Exit::Error, message).hint(
            "name a file of `etcdctl snapshot save`, or member/snap/db in the directory of an etcd \
             that does not run; `-` reads the lines of `paxosd keys export` from a pipe",
        ));
    }
    let saved = Saved::open(File::open(path).map_err(failed)?);
    let saved = saved.map_err(|error| unusable(path, &error))?;
    if !saved.has_checksum() {
        output::complain(&format!(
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
            waiting: Vec::new(),
            waiting_bytes: 0,
            keys_max: KEYS_MAX,
            leased: BTreeMap::new(),
            unmatched: args.prefixes.iter().collect(),
            summary: Summary::default(),
        })
    }

    /// Whether `--prefix` selects this key. Notes which prefixes it has.
    fn selects(&mut self, key: &[u8]) -> bool {
        self.unmatched.retain(|prefix| !key.starts_with(prefix.as_bytes()));
        let prefixes = &self.args.prefixes;
        prefixes.is_empty() || prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
    }

    /// Takes the next key of the file.
    async fn take(&mut self, key: KeyValue) -> Result<(), Failure> {
        // Lines can repeat a key. The last one wins if it may overwrite, and else the first.
        if !self.args.overwrite && self.leased.contains_key(&key.key) {
            self.summary.kept += 1;
            return Ok(());
        }
        self.leased.remove(&key.key);
        if key.lease == 0 {
            return self.add(key).await;
        }
        self.leased.insert(key.key.clone(), key);
        Ok(())
    }

    /// Writes the rest, and prints what was done.
    async fn finish(mut self) -> Result<(), Failure> {
        self.write().await?;
        // Keys with leases may be locks, and the oldest one holds its lock. So each gets a revision
        // of its own, in their order.
        let mut leased: Vec<KeyValue> = mem::take(&mut self.leased).into_values().collect();
        leased.sort_by_key(|key| key.create_revision);
        let used: BTreeSet<i64> = leased.iter().map(|key| key.lease).collect();
        let mut ended = BTreeSet::new();
        for key in leased {
            let lease = key.lease;
            if ended.contains(&lease) || !self.write_leased(key).await? {
                ended.insert(lease);
                self.summary.expired += 1;
            }
        }
        // Programs renew leases that have no keys yet too.
        self.leases.retain(|id, _| self.args.prefixes.is_empty() || used.contains(id));
        for id in self.leases.clone().into_keys() {
            self.lease(id).await.map_err(|failure| self.stopped(failure))?;
        }
        self.report()
    }

    /// Writes one key alone. Returns `false` if its lease has ended during the import.
    async fn write_leased(&mut self, key: KeyValue) -> Result<bool, Failure> {
        let lease = key.lease;
        self.add(key).await?;
        let Err(failure) = self.write().await else { return Ok(true) };
        let has_ended = self.summary.leases.contains(&lease)
            && matches!(self.granted_ttl(lease).await, Ok(None));
        if has_ended { Ok(false) } else { Err(failure) }
    }

    /// Whether a line can have this lease: it is none, or the file or the cluster has it.
    async fn has_lease(&mut self, id: i64) -> Result<bool, Failure> {
        if id == 0 || self.leases.contains_key(&id) {
            return Ok(true);
        }
        let ttl = self.granted_ttl(id).await?;
        self.leases.extend(ttl.map(|ttl| (id, ttl)));
        Ok(ttl.is_some())
    }

    /// How long a lease of the cluster lasts, if it exists.
    async fn granted_ttl(&mut self, id: i64) -> Result<Option<i64>, Failure> {
        let ask = LeaseTimeToLiveRequest { ID: id, keys: false };
        let known: LeaseTimeToLiveResponse =
            self.call(Effect::None, "/v3/lease/timetolive", &ask).await?;
        Ok((known.TTL >= 0).then_some(known.grantedTTL))
    }

    /// Raises the revision above the file's, so that watchers of the old etcd list their keys again
    /// and fencing tokens keep rising. Warns if the cluster cannot do that.
    async fn raise_revision(&mut self) -> Result<(), Failure> {
        let above = self.summary.revision;
        if above <= RAISE_MAX
            && let Some(Raised { revision, raised }) = self.client.raise_revision(above).await?
        {
            if raised {
                output::complain(&format!("the revision is now {revision}, above the file's"));
                self.summary.raised_to = Some(revision);
            }
            return Ok(());
        }
        let any = RangeRequest { key: vec![0].into(), count_only: true, ..RangeRequest::default() };
        let found: RangeResponse = self.call(Effect::None, "/v3/kv/range", &any).await?;
        let revision = found.header.map_or(0, |header| header.revision.unsigned_abs());
        if revision <= above {
            let why = if above > RAISE_MAX {
                "programs that read JSON could not tell such revisions apart"
            } else {
                "some nodes run an older version, or cluster.format_max is below 7; change that, \
                 and import the file again"
            };
            output::complain(&format!(
                "warning: cannot raise the revision from {revision} above the file's {above}\n  \
                 {why}\n  until then, restart all programs that watch keys, or they miss changes"
            ));
        }
        Ok(())
    }

    async fn add(&mut self, key: KeyValue) -> Result<(), Failure> {
        let bytes = key.key.len() + key.value.len();
        if self.args.dry_run {
            match request_bytes(&key) {
                needs if needs > self.request_bytes_max => self.summary.leave_out(&key, needs),
                _ => self.summary.add(&key),
            }
            return Ok(());
        }
        // Lines can repeat a key, and a transaction cannot.
        let is_repeated = self.waiting.iter().any(|other| other.key == key.key);
        if is_repeated
            || self.waiting.len() >= self.keys_max
            || self.waiting_bytes + bytes > BYTES_MAX
        {
            self.write().await?;
        }
        self.waiting_bytes += bytes;
        self.waiting.push(key);
        Ok(())
    }

    /// Writes the keys that wait.
    async fn write(&mut self) -> Result<(), Failure> {
        self.waiting_bytes = 0;
        let keys = mem::take(&mut self.waiting);
        let Some(first) = keys.first().map(name_of) else { return Ok(()) };
        let written = self.write_all(keys).await;
        written.map_err(|failure| self.stopped(failure.about(&format!("at the key {first}"))))
    }

    /// The same failure, with how far the import has come.
    fn stopped(&self, failure: Failure) -> Failure {
        let imported = counted(self.summary.imported, "new key");
        let failure = failure.about(&format!("stopped after {imported}"));
        failure.also_hint("then import the file again: it continues")
    }

    async fn write_all(&mut self, mut keys: Vec<KeyValue>) -> Result<(), Failure> {
        for key in &mut keys {
            key.lease = self.lease(key.lease).await?;
        }
        let (created, existing) = self.apply(Step::Create, keys).await?;
        for key in &created {
            self.summary.add(key);
        }
        let (same, other) = self.apply(Step::Compare, existing).await?;
        let count = |keys: &[KeyValue]| u64::try_from(keys.len()).unwrap_or(u64::MAX);
        self.summary.unchanged += count(&same);
        if self.args.overwrite {
            let (replaced, _) = self.apply(Step::Replace, other).await?;
            self.summary.replaced += count(&replaced);
        } else {
            self.summary.kept += count(&other);
        }
        Ok(())
    }

    /// Applies `step` to all keys. Returns those for which it succeeded, and those for which it did
    /// not. Keys that are too large are in neither list.
    async fn apply(
        &mut self,
        step: Step,
        keys: Vec<KeyValue>,
    ) -> Result<(Vec<KeyValue>, Vec<KeyValue>), Failure> {
        let mut together = self.apply_together(step, &keys).await?.into_iter();
        let (mut succeeded, mut failed) = (Vec::new(), Vec::new());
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

    /// Returns for each key whether `step` succeeded, or nothing if they are too large together.
    async fn apply_together(
        &mut self,
        step: Step,
        keys: &[KeyValue],
    ) -> Result<Vec<bool>, Failure> {
        let bytes: usize = keys.iter().map(|key| key.key.len() + key.value.len()).sum();
        if keys.is_empty() || bytes > BYTES_MAX.min(self.request_bytes_max) {
            return Ok(Vec::new());
        }
        let answer: TxnResponse =
            match self.call(step.effect(), "/v3/kv/txn", &step.for_all(keys)).await {
                Err(failure) if failure.is(ErrorKind::RequestTooLarge) => return Ok(Vec::new()),
                Err(failure) if failure.is(ErrorKind::TooManyOperations) => {
                    self.keys_max = keys.len().div_ceil(2);
                    return Ok(Vec::new());
                }
                answer => answer?,
            };
        let held = |txn: Option<TxnResponse>| txn.is_some_and(|txn| txn.succeeded);
        Ok(answer.responses.into_iter().map(|answer| held(answer.response_txn)).collect())
    }

    /// Returns whether `step` succeeded, or `None` if the key is too large.
    async fn apply_alone(&mut self, step: Step, key: &KeyValue) -> Result<Option<bool>, Failure> {
        let applied = self.client.txn_body(step.effect(), &step.for_one(key)).await;
        match applied.map(|it| it.succeeded).map_err(Failure::from) {
            Ok(true) if step == Step::Compare => {
                let ask = TxnRequest { compare: vec![same_lease(key)], ..TxnRequest::default() };
                let answer: TxnResponse = self.call(Effect::None, "/v3/kv/txn", &ask).await?;
                Ok(Some(answer.succeeded))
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

    /// The lease with this id in the file. If it does not exist here, it is created with its full
    /// time. A lease that had ended in etcd is none.
    async fn lease(&mut self, id: i64) -> Result<i64, Failure> {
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
        for prefix in &self.unmatched {
            let prefix = output::printable(prefix);
            output::complain(&format!("warning: no key of the file begins with `{prefix}`"));
        }
        let Some((keys, hint)) = self.summary.too_large() else { return Ok(()) };
        if self.args.dry_run {
            // The running cluster may have another limit.
            let limit = self.request_bytes_max;
            output::complain(&format!("warning: if limits.request_bytes is {limit}, {keys}"));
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
            answer => Ok(answer?.into_inner()),
        }
    }
}
