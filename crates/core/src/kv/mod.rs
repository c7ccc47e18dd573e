//! The key-value store: a map with history, transactions, leases and watches, all with the
//! semantics of etcd.
//!
//! Every learner holds a [`Store`], and applies the chosen requests to it in the order of the log.
//! The store must depend on nothing but those requests, or learners would diverge. So it reads no
//! clock and no local setting: the time of leases and the size limits arrive through the log too
//! (ADR 0025).
//!
//! - `request`, `result`: the requests, their results and their refusals.
//! - `check`: rejects requests that are invalid whatever the store contains.
//! - `evaluation`: computes the result and the writes of a transaction.
//! - `versions`, `history`: the versions of all keys, and the changes of each revision.
//! - `author`: when and by whom each version was written.
//! - `leases`: the leases, and the agreed time by which they expire.
//! - `quota`: limits the size of the store.
//! - `lookup`, `scan`, `watch`: serve reads, ranges of any size, and events from the history.
//! - `overview`: lists folders, leases and locks for people.
//! - `short`, `long`: estimate whether a lookup or a request is too slow for the learner's task.
//! - `renewals`: renews leases while a slow request is applied.
//! - `scope`, [`users`]: limit callers to prefixes, and store users and their permissions.
//! - `extras`, `named`: let a transaction append values to the list.
//! - `snapshot`, `adoption`: save and load a store, and import one from etcd.

mod adoption;
mod author;
mod check;
mod entry;
mod evaluation;
mod extras;
mod history;
mod leases;
mod long;
mod lookup;
mod named;
mod overview;
mod quota;
mod renewals;
mod request;
mod result;
mod scan;
mod scope;
mod short;
mod snapshot;
#[cfg(test)]
mod tests;
pub mod users;
mod versions;
mod watch;

pub use self::adoption::{Adoption, AdoptionError};
pub(crate) use self::author::Attribution;
use self::author::LEASE_EXPIRY_SIGNATURE;
pub use self::author::{Author, Writer};
pub use self::check::TxnLimits;
pub use self::entry::{Entry, Head, Key, LeaseId};
use self::evaluation::Evaluation;
pub use self::extras::{Extras, Once, Receipt};
use self::leases::Leases;
pub use self::leases::{Tick, told_ttl};
pub use self::lookup::{Lookup, LookupContent, LookupResult};
pub use self::named::{Named, Sender};
pub use self::overview::{Child, LeaseSummary, LockSummary, Share, lock_name};
pub use self::quota::{NamedQuota, Quota, Usage};
pub use self::request::{
    Attach, Compare, Content, Delete, Grant, KeyRange, Op, Put, Range, Relation, Request, Sort,
    SortBy, Target, Txn, Window,
};
pub use self::result::{DeleteResult, OpResult, RangeResult, Refusal, RequestResult, TxnResult};
pub use self::scan::{CopyAge, Extent, NextPage, PageCounts, Scan};
pub use self::scope::{OutOfScope, Scope};
pub(super) use self::snapshot::{Beginning, LeaseState, Piece, Pieces, Restoring};
use self::users::Users;
use self::versions::{Versions, to_u64};
pub use self::watch::{Changes, Event, Events, Watch};
use crate::types::planted::{Bug, planted};
use crate::types::xxh3::{Hash128, xxh3_64};
use crate::types::{Epoch, Revision};

/// The maximum time to live of a lease, in seconds.
const TTL_SECONDS_MAX: u64 = 9_000_000_000;

/// The highest revision that [`Request::Skip`] may name. It leaves far more revisions above it than
/// a store will ever use.
const SKIP_REVISION_MAX: u64 = u64::MAX / 4;

/// The highest revision that [`Request::Raise`] may name. Later restores skip further revisions,
/// but the revision still stays below 2^53. Up to there, JSON parsers represent every integer
/// exactly.
pub const RAISE_MAX: u64 = 1 << 52;

/// How many revisions a restore or an import skips. The old cluster is unlikely to have written
/// more since the file was saved, so no revision that a client has seen is reused (ADR 0032).
pub(super) const REVISIONS_SKIPPED: u64 = 1_000_000_000;

/// The memory that is counted for each lease, in bytes.
pub const LEASE_BYTES: u64 = 256;

/// How much garbage collection each applied request does. Compaction only hides old versions of
/// keys, and their memory is freed in *steps* of at most one version each. A request runs this many
/// steps, plus one for each [`ADDED_BYTES_PER_FREEING_STEP`] that it adds. Two steps free at least
/// 128 bytes, so freeing keeps up with the writes.
const FREEING_STEPS_PER_REQUEST: u64 = 4;
/// Each request also frees some compacted versions. It runs one extra step of that garbage
/// collection for every this many bytes that it adds.
const ADDED_BYTES_PER_FREEING_STEP: u64 = 32;

/// The size limits of the store. They are set through the replicated log, because all learners must
/// refuse the same requests. From format version 7 on, these limits follow from the [`Quota`], and
/// the history may temporarily exceed its two limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum memory of keys, values and leases without their history, in bytes.
    pub bytes: u64,
    /// How many revisions can be read and watched.
    pub history_revisions: u64,
    /// The maximum memory of earlier versions, in bytes.
    pub history_bytes: u64,
}

impl Limits {
    /// Returns the limits from format version 6 on. The numbers must never be edited: a learner
    /// that replays its log must refuse the same requests again.
    #[must_use]
    pub fn raised() -> Self {
        Self { bytes: 512 << 20, ..Self::default() }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self { bytes: 64 << 20, history_revisions: 100_000, history_bytes: 64 << 20 }
    }
}

/// The current state of a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseStatus {
    /// The time to live that the lease was granted with, in seconds.
    pub ttl: u64,
    /// The remaining time to live, in seconds.
    pub left: u64,
    /// The keys that are attached to the lease, in order.
    pub keys: Vec<Key>,
}

/// All keys with their history, the leases and the users.
///
/// The owner calls [`Store::apply`] once for each chosen request, in the order of the log. A
/// request either takes effect completely, or is refused and changes nothing. The store does not
/// detect repeated requests. The state machine does, and gets the earlier result from
/// [`Store::recall`].
///
/// A compaction only hides old versions. Each request frees the memory of a few of them, and the
/// owner frees the rest with [`Store::free`] while [`Store::has_unfreed`] is true.
///
/// A clone shares its memory with the original, and is not affected by later writes. So snapshots
/// and long reads can cheaply work on a clone.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Store {
    /// The current keys and their history.
    versions: Versions,
    /// The leases with their keys, and the replicated clock by which they expire.
    leases: Leases,
    /// The maximum size of the keys and of the history.
    limits: Limits,
    /// The configured size and history retention of the store. `None` before format version 7. Once
    /// there is a quota, `limits` is derived from it.
    quota: Option<Quota>,
    /// The users, roles and logins for authentication.
    users: Users,
    /// Whether the cluster id derives from the first epoch, and not from the cluster's name. True
    /// if the store began in format version 8 or later. See [`Store::cluster_id`].
    has_own_id: bool,
    /// The last revision that was imported from etcd, or zero. The pieces of a snapshot do not
    /// contain it: the state machine stores it with its own fields.
    imported_through: Revision,
    /// Whether this store is only a temporary copy that tracks leases and has no keys. Such a copy
    /// serves lease renewals while the real store is busy. See [`Store::for_renewals`].
    only_renews: bool,
}

impl Store {
    /// The newest revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.versions.revision()
    }

    /// The first revision that can be read and watched.
    #[must_use]
    pub fn compacted(&self) -> Revision {
        self.versions.compacted()
    }

    /// How many keys there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.versions.len()
    }

    /// Whether there is no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Memory that keys and leases take, in bytes. [`Limits::bytes`] limits it.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.versions.bytes() + LEASE_BYTES * to_u64(self.leases.len())
    }

    /// Memory that earlier versions take, in bytes.
    #[must_use]
    pub fn history_bytes(&self) -> u64 {
        self.versions.history_bytes()
    }

    /// Returns the wrapping sum of the digests of all current keys with their values. Each write
    /// updates the sum, and learners compare it to detect corruption.
    pub(crate) const fn sum(&self) -> u64 {
        self.versions.digest_sum()
    }

    /// Recomputes the checksum of all keys and values, and returns whether it matches the running
    /// sum. `false` means that memory is corrupt. This reads the whole store.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.versions.newest().map(Entry::digest).fold(0, u64::wrapping_add) == self.sum()
    }

    /// How large the store may become.
    #[must_use]
    pub const fn limits(&self) -> Limits {
        self.limits
    }

    /// Returns the cluster id in etcd's API. A store from before format version 8 keeps using the
    /// hash of the cluster's name, because its clients have already seen that id.
    #[must_use]
    pub fn cluster_id(&self, epoch: &Epoch) -> u64 {
        if self.has_own_id { epoch.id().founded.0 } else { xxh3_64(epoch.cluster.as_bytes()) }
    }

    /// Whether the cluster id derives from the first epoch, and not from the cluster's name.
    pub(crate) const fn has_own_id(&self) -> bool {
        self.has_own_id
    }

    /// Makes the cluster id derive from the first epoch, and not from the cluster's name. Call this
    /// only on a store that no client has seen, and only from format version 8 on.
    pub const fn begin_with_own_id(&mut self) {
        self.has_own_id = true;
    }

    /// How many ticks of the lease clock have been accepted. The next tick must have this number in
    /// [`Tick::after`].
    #[must_use]
    pub const fn ticks(&self) -> u64 {
        self.leases.ticks
    }

    /// The last tick of the lease clock that was accepted.
    #[must_use]
    pub const fn last_tick(&self) -> Option<Tick> {
        self.leases.last_tick
    }

    /// Applies the next request of the log.
    ///
    /// # Errors
    /// When the request is refused. The store is then unchanged.
    pub fn apply(&mut self, request: &Request) -> Result<RequestResult, Refusal> {
        self.apply_recording(request, None, &mut Vec::new())
    }

    /// Applies a request like [`Store::apply`], and appends the revisions that it writes to
    /// `recorded`. Watches cannot read these revisions from the history, because the next request
    /// may compact them. The new versions get their author from `by`, which is `None` before format
    /// version 11.
    pub(crate) fn apply_recording(
        &mut self,
        request: &Request,
        by: Option<Attribution<'_>>,
        recorded: &mut Vec<Changes>,
    ) -> Result<RequestResult, Refusal> {
        request.check()?;
        if self.only_renews {
            return self.apply_to_renewal_copy(request);
        }
        let bytes_before = self.versions.growth_counter_bytes();
        let answer = match request {
            Request::Txn(txn) => {
                RequestResult::Txn(self.commit_txn(txn, TxnLimits::USUAL, by, recorded)?)
            }
            Request::LargeTxn(limits, txn) => {
                RequestResult::Txn(self.commit_txn(txn, *limits, by, recorded)?)
            }
            Request::Compact(to) => self.compact(*to)?,
            Request::Grant(grant) => self.grant(*grant)?,
            Request::Renew(lease) => RequestResult::Lease(self.renew(*lease)),
            Request::Revoke(lease) => {
                self.leases.get(*lease).ok_or(Refusal::LeaseNotFound)?;
                self.remove_lease(*lease, by, recorded);
                RequestResult::Done
            }
            Request::Tick(tick) => {
                let signature =
                    if planted(Bug::UnmarkedExpiry) { &[] } else { LEASE_EXPIRY_SIGNATURE };
                let by_expiry = by.map(|by| Attribution { signature, ..by });
                for lease in self.leases.tick(*tick) {
                    self.remove_lease(lease, by_expiry, recorded);
                }
                RequestResult::Done
            }
            Request::Limit(limits) => {
                self.limits = *limits;
                RequestResult::Done
            }
            Request::Skip(to) => self.skip_to(*to),
            // The store is already above the requested revision. Do nothing, so that repeating the
            // request does not skip revisions again.
            Request::Raise(above) if self.revision() > *above && !planted(Bug::RaiseAgain) => {
                RequestResult::Done
            }
            Request::Raise(above) => self.skip_to(above.plus(REVISIONS_SKIPPED)),
            Request::Resize { from, to } => {
                self.replace_quota_if_unchanged(*from, *to);
                RequestResult::Done
            }
            Request::Expire(to) => {
                // Keep the newest revisions that fit into the space reserved for history, however
                // old they are.
                self.versions.compact(self.reserved_from().min(*to));
                RequestResult::Done
            }
            Request::Users(edit) => {
                self.users.apply(edit)?;
                RequestResult::Done
            }
            Request::Within(keys, request) => {
                // The gateway has checked the keys of the request. Only the store can check which
                // other keys are attached to its leases.
                let is_shared = |lease| self.leases.has_keys_outside(lease, keys);
                if request.uses_lease(&is_shared) && !planted(Bug::UseSharedLease) {
                    return Err(Refusal::SharedLease);
                }
                return self.apply_recording(request, by, recorded);
            }
            // Only the state machine can append to the list of values and check idempotency keys.
            // It unwraps such a request, and passes only the inner transaction to the store.
            Request::WithExtras(..) => return Err(Refusal::Malformed),
        };
        self.trim_history();
        let grown_bytes = self.versions.growth_counter_bytes().saturating_sub(bytes_before);
        self.free(FREEING_STEPS_PER_REQUEST + grown_bytes / ADDED_BYTES_PER_FREEING_STEP);
        Ok(answer)
    }

    /// Whether compacted versions still take memory.
    #[must_use]
    pub fn has_unfreed(&self) -> bool {
        self.versions.has_unfreed()
    }

    /// Frees the memory of compacted versions, in at most `steps` steps. Each step frees at most
    /// one version, and takes about as long as a lookup. How much has been freed affects no
    /// request, read or snapshot.
    pub fn free(&mut self, steps: u64) {
        self.versions.free(steps);
    }

    /// Reconstructs the result that `request` had when it was applied right after the revision
    /// `before`. A gateway that did not receive the result repeats the request, and gets this.
    ///
    /// Returns `None` if the history no longer goes back that far.
    #[must_use]
    pub fn recall(&self, request: &Request, before: Revision) -> Option<RequestResult> {
        // The transaction was applied, so every lease that it used existed at the time.
        let reevaluate = |txn, limits| {
            let mut evaluation =
                Evaluation::new(&self.versions, before, &|_| true).with_limits(limits);
            evaluation.evaluate_txn(txn).ok().map(RequestResult::Txn)
        };
        match request {
            Request::Txn(_) | Request::LargeTxn(..) if before < self.compacted() => None,
            Request::WithExtras(..) => None,
            Request::Txn(txn) => reevaluate(txn, TxnLimits::USUAL),
            Request::LargeTxn(limits, txn) => reevaluate(txn, *limits),
            Request::Within(_, request) => self.recall(request, before),
            Request::Grant(Grant { lease, .. }) | Request::Renew(lease) => {
                Some(RequestResult::Lease(self.leases.get(*lease).map_or(0, |lease| lease.ttl)))
            }
            Request::Compact(_)
            | Request::Revoke(_)
            | Request::Tick(_)
            | Request::Limit(_)
            | Request::Skip(_)
            | Request::Raise(_)
            | Request::Resize { .. }
            | Request::Users(_)
            | Request::Expire(_) => Some(RequestResult::Done),
        }
    }

    /// Reads keys.
    ///
    /// # Errors
    /// When the revision does not exist, or not any more.
    pub fn range(&self, range: &Range) -> Result<RangeResult, Refusal> {
        if range.keys.first().is_empty() {
            return Err(Refusal::EmptyKey);
        }
        Evaluation::new(&self.versions, self.revision(), &|_| false).range(range)
    }

    /// Returns the keys in `keys` as they were at the revision `at`, or as they are now, in order.
    /// The iterator is lazy, so reading only the first few keys is cheap.
    ///
    /// # Errors
    /// When the revision does not exist, or not any more.
    pub fn entries<'a>(
        &'a self,
        keys: &'a KeyRange,
        at: Option<Revision>,
    ) -> Result<impl Iterator<Item = &'a Entry>, Refusal> {
        match at {
            Some(at) if at > self.revision() => Err(Refusal::FutureRevision),
            Some(at) if at < self.compacted() => Err(Refusal::Compacted),
            at => Ok(self.versions.range(keys, at.unwrap_or(self.revision()))),
        }
    }

    /// Returns the versions and deletions of `key` that were written before the revision `before`,
    /// newest first, as far back as the history goes.
    pub fn versions_of(&self, key: &[u8], before: Revision) -> impl Iterator<Item = &Entry> {
        self.versions.versions_of(Key::new(key), before.previous())
    }

    /// Evaluates a read-only transaction.
    ///
    /// # Errors
    /// When the transaction is not valid.
    ///
    /// # Panics
    /// When the transaction could write. Such a transaction must go through the log.
    pub fn read(&self, txn: &Txn) -> Result<TxnResult, Refusal> {
        self.read_with_limits(txn, TxnLimits::USUAL)
    }

    fn read_with_limits(&self, txn: &Txn, limits: TxnLimits) -> Result<TxnResult, Refusal> {
        txn.check_within(limits)?;
        assert!(txn.is_read_only(), "a transaction that writes goes through the log");
        Evaluation::new(&self.versions, self.revision(), &|_| false)
            .ignoring_entry_overhead()
            .with_limits(limits)
            .evaluate_txn(txn)
    }

    /// Returns the events of `watch` from the revision `from` on, up to about `bytes_max` bytes. A
    /// revision is never split.
    ///
    /// # Errors
    /// When `from` is compacted.
    pub fn events(
        &self,
        watch: &Watch,
        from: Revision,
        bytes_max: usize,
    ) -> Result<Events, Refusal> {
        watch.read(&self.versions, from, bytes_max)
    }

    /// Returns the entries that each revision from `from` on wrote, in order.
    pub(crate) fn entries_by_revision(
        &self,
        from: Revision,
    ) -> impl Iterator<Item = (Revision, &[Entry])> {
        self.versions.changes_from(from).map(|(revision, entries)| (revision, &**entries))
    }

    /// Turns the `entries` of a revision of the history into events. Each event has the previous
    /// version of its key, unless that version is compacted.
    pub(crate) fn changes(&self, revision: Revision, entries: &[Entry]) -> Changes {
        let previous = |entry| self.versions.previous(entry).cloned();
        let events =
            entries.iter().map(|entry| Event { entry: entry.clone(), previous: previous(entry) });
        Changes { revision, events: events.collect() }
    }

    /// A lease, if it exists.
    #[must_use]
    pub fn lease(&self, id: LeaseId) -> Option<LeaseStatus> {
        let lease = self.leases.get(id)?;
        let keys = self.leases.keys(id).cloned().collect();
        Some(LeaseStatus { ttl: lease.ttl, left: self.leases.remaining_seconds(lease), keys })
    }

    /// Whether the next tick of the lease clock can be late without delaying the expiry of any
    /// lease.
    pub(crate) fn has_quiet_leases(&self) -> bool {
        self.leases.has_no_imminent_start_or_expiry()
    }

    /// Whether any lease exists. Learners propose ticks of the lease clock only while one does.
    #[must_use]
    pub fn has_leases(&self) -> bool {
        self.leases.len() > 0
    }

    /// All leases, in the order of their ids.
    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.leases.iter().map(|(id, _)| id)
    }

    /// Extends the running `hash` with all changes after the revision `before`. Returns `hash`
    /// itself if there are none.
    pub(super) fn chain(&self, hash: u128, before: Revision) -> u128 {
        let mut changes = self.versions.changes_from(before.next()).peekable();
        if changes.peek().is_none() {
            return hash;
        }
        let mut chained = Hash128::default();
        chained.update(&hash.to_le_bytes());
        for entry in changes.flat_map(|(_, changes)| changes.iter()) {
            hash_entry_into(&mut chained, entry);
        }
        chained.digest()
    }

    /// Evaluates `txn`, and writes its changes as the next revision unless they exceed the size
    /// limit.
    fn commit_txn(
        &mut self,
        txn: &Txn,
        limits: TxnLimits,
        by: Option<Attribution<'_>>,
        recorded: &mut Vec<Changes>,
    ) -> Result<TxnResult, Refusal> {
        let lease_exists = |lease| self.leases.get(lease).is_some();
        let mut evaluation =
            Evaluation::new(&self.versions, self.revision(), &lease_exists).with_limits(limits);
        let answer = evaluation.evaluate_txn(txn)?;
        let bytes_before = self.bytes();
        let (changes, bytes_after) = evaluation.into_changes(bytes_before);
        // A transaction that does not grow the store is allowed even above the limit, so that
        // callers can free space.
        if bytes_after > bytes_before && bytes_after > self.limits.bytes {
            return Err(Refusal::NoSpace);
        }
        self.write_revision(changes, by, recorded);
        Ok(answer)
    }

    /// Writes the changes of the next revision, if there are any.
    fn write_revision(
        &mut self,
        mut changes: Vec<Entry>,
        by: Option<Attribution<'_>>,
        recorded: &mut Vec<Changes>,
    ) {
        if changes.is_empty() {
            return;
        }
        if let Some(by) = by {
            let author = self.versions.author(by);
            for change in &mut changes {
                change.set_author(author.clone());
            }
        }
        if planted(Bug::ShowHalfRevision) {
            changes.truncate(changes.len().div_ceil(2));
        }
        let revision = self.revision().next();
        let mut events = Vec::with_capacity(changes.len());
        self.versions.commit(revision, changes, self.history_bytes_max(), |entry, previous| {
            let lease_before = previous.as_ref().and_then(|it| it.head().lease);
            self.leases.reassign_key(entry.key(), lease_before, entry.head().lease);
            events.push(Event { entry: entry.clone(), previous });
        });
        recorded.push(Changes::new(revision, events));
    }

    /// Makes the revisions before `to` unreadable. Refuses a compacted or a future revision.
    fn compact(&mut self, to: Revision) -> Result<RequestResult, Refusal> {
        if to <= self.compacted() {
            return Err(Refusal::Compacted);
        }
        if to > self.revision() {
            return Err(Refusal::FutureRevision);
        }
        self.versions.compact(to);
        Ok(RequestResult::Done)
    }

    /// Raises the revision to `to`, unless it is already higher, and compacts all earlier
    /// revisions.
    fn skip_to(&mut self, to: Revision) -> RequestResult {
        self.versions.skip_to(to);
        self.versions.compact(self.revision());
        RequestResult::Done
    }

    /// Creates a lease, unless its TTL is too large, its id is taken, or the store is full.
    fn grant(&mut self, Grant { lease, ttl }: Grant) -> Result<RequestResult, Refusal> {
        if ttl > TTL_SECONDS_MAX {
            return Err(Refusal::TtlTooLarge);
        }
        if self.leases.get(lease).is_some() {
            return Err(Refusal::LeaseExists);
        }
        if self.bytes() + LEASE_BYTES > self.limits.bytes {
            return Err(Refusal::NoSpace);
        }
        self.leases.start_or_renew(lease, ttl);
        Ok(RequestResult::Lease(ttl))
    }

    /// Restarts the time to live of a lease. Returns that time in seconds, or 0 if the lease does
    /// not exist.
    fn renew(&mut self, id: LeaseId) -> u64 {
        let Some(ttl) = self.leases.get(id).map(|lease| lease.ttl) else { return 0 };
        if !planted(Bug::KeepOldDeadline) {
            self.leases.start_or_renew(id, ttl);
        }
        ttl
    }

    /// Removes a revoked or expired lease, and deletes all its keys in one revision.
    fn remove_lease(
        &mut self,
        lease: LeaseId,
        by: Option<Attribution<'_>>,
        recorded: &mut Vec<Changes>,
    ) {
        self.leases.remove(lease);
        let revision = self.revision().next();
        let deletions = self.leases.keys(lease).map(|key| Entry::deletion(key.clone(), revision));
        self.write_revision(deletions.collect(), by, recorded);
    }
}

/// Feeds the metadata, key and value of `entry` into `hash`.
fn hash_entry_into(hash: &mut Hash128, entry: &Entry) {
    let Head { created, modified, version, lease } = *entry.head();
    let lease = lease.map_or(0, LeaseId::get).unsigned_abs();
    let length = to_u64(entry.key().as_bytes().len());
    let numbers = [created.get(), modified.get(), version, lease, length];
    hash.update(numbers.map(u64::to_le_bytes).as_flattened());
    hash.update(entry.key().as_bytes());
    hash.update(entry.value());
}
