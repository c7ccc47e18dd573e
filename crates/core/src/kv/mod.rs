//! The keys: a map with a history, transactions, leases and watches. They mean the same as in etcd.
//!
//! A [`Store`] depends only on the requests that it has applied, so all learners have the same one.
//! `versions` has the keys with their history, and `leases` the leases with the time of the log.
//! `evaluation` finds out what a transaction does, `watch` reads events off the history, `lookup`
//! answers gateways, and `check` says what is wrong with a request that no store would apply.
//! `short` finds the lookups that are cheap, and `scan` reads ranges of any size. `quota` limits
//! the size of the store, and `history` counts the bytes of its revisions. `scope` limits a
//! caller to prefixes. `adoption` builds a store from the keys of an etcd.
//! `overview` lists folders, leases and locks for people. `long` finds the requests that take long,
//! and `renewals` keeps leases alive meanwhile. [`users`] has the callers and their rights.
//! `extras` joins a transaction to the list.

mod adoption;
mod answer;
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
pub use self::answer::{Answer, DeleteAnswer, OpAnswer, RangeAnswer, Refusal, TxnAnswer};
pub use self::check::TxnLimits;
pub use self::entry::{Entry, Head, Key, LeaseId};
use self::evaluation::Evaluation;
pub use self::extras::{Extras, Once, Receipt};
use self::leases::Leases;
pub use self::leases::{Tick, told_ttl};
pub use self::lookup::{Lookup, LookupContent, LookupResult};
#[doc(hidden)]
pub use self::named::Named;
pub use self::overview::{Child, LeaseSummary, LockSummary, Share};
pub use self::quota::{NamedQuota, Quota, Usage};
pub use self::request::{
    Attach, Compare, Content, Delete, Grant, KeyRange, Op, Put, Range, Relation, Request, Sort,
    SortBy, Target, Txn, Window,
};
pub use self::scan::{CopyAge, Extent, NextPage, PageCounts, Scan};
pub use self::scope::{OutOfScope, Scope};
pub(super) use self::snapshot::{Beginning, LeaseState, Piece, Pieces, Restoring};
use self::users::Users;
use self::versions::{Versions, count};
pub use self::watch::{Changes, Event, Events, Watch};
use crate::types::xxh3::{Hash128, xxh3_64};
use crate::types::{Bug, Epoch, Revision, planted};

/// The longest time that a lease can last, in seconds.
const TTL_MAX: u64 = 9_000_000_000;

/// The highest revision that can be skipped to. Far more can follow than a store ever has.
const SKIP_MAX: u64 = u64::MAX / 4;

/// The highest revision of another store above which the revision can be raised. With all later
/// jumps it stays below 2^53, which programs that read JSON can still tell from the next number.
pub const RAISE_MAX: u64 = 1 << 52;

/// How many revisions a restore or an import leaves out. More were hardly written since the file
/// was saved.
pub(super) const REVISIONS_SKIPPED: u64 = 1_000_000_000;

/// Memory that a lease takes, in bytes.
#[doc(hidden)]
pub const LEASE_BYTES: u64 = 256;

/// Each request frees compacted versions for so many steps, and for one more step for each
/// [`FREE_STEP_BYTES`] that it adds. Two steps free at least 128 bytes, so what waits to be freed
/// never lets the memory grow.
const FREE_STEPS: u64 = 4;
const FREE_STEP_BYTES: u64 = 32;

/// How large the store may become. The log sets it, because all learners must refuse the same
/// requests. From format version 7 on, these limits follow from the [`Quota`], and the history may
/// exceed its two limits for a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The most bytes that keys, values and leases may take in memory, without their history.
    pub bytes: u64,
    /// How many revisions can be read and watched.
    pub history_revisions: u64,
    /// The most bytes that earlier versions may take in memory.
    pub history_bytes: u64,
}

impl Limits {
    /// The limits from format version 6 on. They cannot change in place: a learner that replays its
    /// log must refuse the same requests again.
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

/// A lease, as it is now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseStatus {
    /// How long it lasts without a renewal, in seconds.
    pub ttl: u64,
    /// How long it still lasts, in seconds.
    pub left: u64,
    /// Its keys, in order.
    pub keys: Vec<Key>,
}

/// All keys and leases. A copy shares the memory, so it costs nothing to keep one for a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Store {
    versions: Versions,
    leases: Leases,
    limits: Limits,
    quota: Option<Quota>,
    users: Users,
    /// Whether the store began in format version 8 or later. See [`Store::cluster_id`].
    has_own_id: bool,
    /// Whether this is a copy [for renewals](Store::for_renewals).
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
        self.versions.bytes() + LEASE_BYTES * count(self.leases.len())
    }

    /// Memory that earlier versions take, in bytes.
    #[must_use]
    pub fn history_bytes(&self) -> u64 {
        self.versions.history_bytes()
    }

    /// The sum of the digests of all keys with their values. Each change updates it.
    pub(crate) const fn sum(&self) -> u64 {
        self.versions.sum()
    }

    /// Whether all keys and values are in memory as they were written. It reads all of them.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.versions.newest().map(Entry::digest).fold(0, u64::wrapping_add) == self.sum()
    }

    /// How large the store may become.
    #[must_use]
    pub const fn limits(&self) -> Limits {
        self.limits
    }

    /// The number by which clients of etcd tell clusters apart. A store of an earlier version keeps
    /// the hash of its cluster's name, which its callers have seen.
    #[must_use]
    pub fn cluster_id(&self, epoch: &Epoch) -> u64 {
        if self.has_own_id { epoch.id().founded.0 } else { xxh3_64(epoch.cluster.as_bytes()) }
    }

    pub(crate) const fn has_own_id(&self) -> bool {
        self.has_own_id
    }

    /// Gives a store that no caller has seen a cluster id of its own. It needs format version 8.
    pub const fn begin_with_own_id(&mut self) {
        self.has_own_id = true;
    }

    /// How many ticks have counted. The next one must name this number.
    #[must_use]
    pub const fn ticks(&self) -> u64 {
        self.leases.ticks
    }

    /// The last tick that counted.
    #[must_use]
    pub const fn last_tick(&self) -> Option<Tick> {
        self.leases.last
    }

    /// Applies a request of the log.
    ///
    /// # Errors
    /// When it cannot be applied. It has changed nothing then.
    pub fn apply(&mut self, request: &Request) -> Result<Answer, Refusal> {
        self.apply_recording(request, &mut Vec::new())
    }

    /// The same, and appends the revisions that it writes to `record`. Watches cannot rely on the
    /// history for these: the next request may compact it.
    pub(crate) fn apply_recording(
        &mut self,
        request: &Request,
        record: &mut Vec<Changes>,
    ) -> Result<Answer, Refusal> {
        request.check()?;
        if self.only_renews {
            return self.follow_leases(request);
        }
        let bytes_before = self.versions.grown_bytes();
        let answer = match request {
            Request::Txn(txn) => Answer::Txn(self.commit(txn, TxnLimits::USUAL, record)?),
            Request::LargeTxn(limits, txn) => Answer::Txn(self.commit(txn, *limits, record)?),
            Request::Compact(to) => self.compact(*to)?,
            Request::Grant(grant) => self.grant(*grant)?,
            Request::Renew(lease) => Answer::Lease(self.renew(*lease)),
            Request::Revoke(lease) => {
                self.leases.get(*lease).ok_or(Refusal::LeaseNotFound)?;
                self.end(*lease, record);
                Answer::Done
            }
            Request::Tick(tick) => {
                for lease in self.leases.tick(*tick) {
                    self.end(lease, record);
                }
                Answer::Done
            }
            Request::Limit(limits) => {
                self.limits = *limits;
                Answer::Done
            }
            Request::Skip(to) => self.skip_to(*to),
            Request::Raise(above) if self.revision() > *above && !planted(Bug::RaiseAgain) => {
                Answer::Done
            }
            Request::Raise(above) => self.skip_to(above.plus(REVISIONS_SKIPPED)),
            Request::Resize { from, to } => {
                self.resize(*from, *to);
                Answer::Done
            }
            Request::Expire(to) => {
                self.versions.compact(self.reserved_from().min(*to));
                Answer::Done
            }
            Request::Users(edit) => {
                self.users.apply(edit)?;
                Answer::Done
            }
            Request::Within(keys, request) => {
                let is_shared = |lease| self.leases.has_keys_outside(lease, keys);
                if request.uses_lease(&is_shared) && !planted(Bug::UseSharedLease) {
                    return Err(Refusal::SharedLease);
                }
                return self.apply_recording(request, record);
            }
            Request::WithExtras(..) => return Err(Refusal::Malformed),
        };
        self.trim_history();
        let grown_bytes = self.versions.grown_bytes().saturating_sub(bytes_before);
        self.free(FREE_STEPS + grown_bytes / FREE_STEP_BYTES);
        Ok(answer)
    }

    /// Whether compacted versions still take memory.
    #[must_use]
    pub fn has_unfreed(&self) -> bool {
        self.versions.has_unfreed()
    }

    /// Frees the memory of compacted versions. A step takes about as long as a lookup. No request,
    /// read or snapshot can tell how much is freed.
    pub fn free(&mut self, steps: u64) {
        self.versions.free(steps);
    }

    /// The answer that `request` got when it was applied after the revision `before`. A gateway
    /// that has lost the first answer asks for it.
    ///
    /// Returns `None` if history does not go back so far.
    #[must_use]
    pub fn recall(&self, request: &Request, before: Revision) -> Option<Answer> {
        let again = |txn, limits| {
            let mut evaluation = Evaluation::new(&self.versions, before, &|_| true).within(limits);
            evaluation.run(txn).ok().map(Answer::Txn)
        };
        match request {
            Request::Txn(_) | Request::LargeTxn(..) if before < self.compacted() => None,
            Request::WithExtras(..) => None,
            Request::Txn(txn) => again(txn, TxnLimits::USUAL),
            Request::LargeTxn(limits, txn) => again(txn, *limits),
            Request::Within(_, request) => self.recall(request, before),
            Request::Grant(Grant { lease, .. }) | Request::Renew(lease) => {
                Some(Answer::Lease(self.leases.get(*lease).map_or(0, |lease| lease.ttl)))
            }
            Request::Compact(_)
            | Request::Revoke(_)
            | Request::Tick(_)
            | Request::Limit(_)
            | Request::Skip(_)
            | Request::Raise(_)
            | Request::Resize { .. }
            | Request::Users(_)
            | Request::Expire(_) => Some(Answer::Done),
        }
    }

    /// Reads keys.
    ///
    /// # Errors
    /// When the revision does not exist, or not any more.
    pub fn range(&self, range: &Range) -> Result<RangeAnswer, Refusal> {
        if range.keys.first().is_empty() {
            return Err(Refusal::EmptyKey);
        }
        Evaluation::new(&self.versions, self.revision(), &|_| false).range(range)
    }

    /// The keys in `keys` as they were at the revision `at`, or as they are now, in order. They are
    /// looked up one by one, so the first ones cost little.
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

    /// The versions of one key that the history has, the newest first, with its deletions. All
    /// were written `before` this revision.
    #[doc(hidden)]
    pub fn versions_of(&self, key: &[u8], before: Revision) -> impl Iterator<Item = &Entry> {
        self.versions.of_key(Key::new(key), before.previous())
    }

    /// Evaluates a transaction that only reads.
    ///
    /// # Errors
    /// When it is not valid.
    ///
    /// # Panics
    /// When it could write. Such a transaction goes through the log.
    pub fn read(&self, txn: &Txn) -> Result<TxnAnswer, Refusal> {
        self.read_within(txn, TxnLimits::USUAL)
    }

    fn read_within(&self, txn: &Txn, limits: TxnLimits) -> Result<TxnAnswer, Refusal> {
        txn.check_within(limits)?;
        assert!(txn.is_read_only(), "a transaction that writes goes through the log");
        Evaluation::new(&self.versions, self.revision(), &|_| false)
            .only_reading()
            .within(limits)
            .run(txn)
    }

    /// The events of a watch from the revision `from` on, until they have `bytes_max` bytes.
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

    /// What each revision of the history from `from` on has written, in order.
    pub(crate) fn history(&self, from: Revision) -> impl Iterator<Item = (Revision, &[Entry])> {
        self.versions.changes_from(from).map(|(revision, entries)| (revision, &**entries))
    }

    /// A revision of the history, with the previous versions that are not compacted.
    pub(crate) fn changes(&self, revision: Revision, entries: &[Entry]) -> Changes {
        let previous = |entry| self.versions.previous(entry).cloned();
        let events = entries.iter().map(|it| Event { entry: it.clone(), previous: previous(it) });
        Changes { revision, events: events.collect() }
    }

    /// A lease, if it exists.
    #[must_use]
    pub fn lease(&self, id: LeaseId) -> Option<LeaseStatus> {
        let lease = self.leases.get(id)?;
        let keys = self.leases.keys(id).cloned().collect();
        Some(LeaseStatus { ttl: lease.ttl, left: self.leases.left(lease), keys })
    }

    /// Whether a late tick delays no expiry.
    pub(crate) fn has_quiet_leases(&self) -> bool {
        self.leases.are_quiet()
    }

    /// Whether there is a lease. Only then time must pass.
    #[must_use]
    pub fn has_leases(&self) -> bool {
        self.leases.len() > 0
    }

    /// All leases, in the order of their ids.
    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.leases.iter().map(|(id, _)| id)
    }

    /// Continues `hash` with everything that has changed after the revision `before`.
    pub(super) fn chain(&self, hash: u128, before: Revision) -> u128 {
        let mut changes = self.versions.changes_from(before.next()).peekable();
        if changes.peek().is_none() {
            return hash;
        }
        let mut chained = Hash128::default();
        chained.update(&hash.to_le_bytes());
        for entry in changes.flat_map(|(_, changes)| changes.iter()) {
            hash_into(&mut chained, entry);
        }
        chained.digest()
    }

    fn commit(
        &mut self,
        txn: &Txn,
        limits: TxnLimits,
        record: &mut Vec<Changes>,
    ) -> Result<TxnAnswer, Refusal> {
        let is_alive = |lease| self.leases.get(lease).is_some();
        let mut evaluation =
            Evaluation::new(&self.versions, self.revision(), &is_alive).within(limits);
        let answer = evaluation.run(txn)?;
        let before = self.bytes();
        let (changes, after) = evaluation.into_changes(before);
        if after > before && after > self.limits.bytes {
            return Err(Refusal::NoSpace);
        }
        self.write(changes, record);
        Ok(answer)
    }

    /// Writes the changes of the next revision, if there are any.
    fn write(&mut self, mut changes: Vec<Entry>, record: &mut Vec<Changes>) {
        if changes.is_empty() {
            return;
        }
        if planted(Bug::ShowHalfRevision) {
            changes.truncate(changes.len().div_ceil(2));
        }
        let revision = self.revision().next();
        let mut events = Vec::with_capacity(changes.len());
        self.versions.commit((revision, changes), self.history_bytes_max(), |entry, previous| {
            let lease_before = previous.as_ref().and_then(|it| it.head().lease);
            self.leases.attach(entry.key(), lease_before, entry.head().lease);
            events.push(Event { entry: entry.clone(), previous });
        });
        record.push(Changes { revision, events });
    }

    fn compact(&mut self, to: Revision) -> Result<Answer, Refusal> {
        if to <= self.compacted() {
            return Err(Refusal::Compacted);
        }
        if to > self.revision() {
            return Err(Refusal::FutureRevision);
        }
        self.versions.compact(to);
        Ok(Answer::Done)
    }

    /// Continues after `to`, unless the revision is higher. Everything earlier is compacted.
    fn skip_to(&mut self, to: Revision) -> Answer {
        self.versions.skip_to(to);
        self.versions.compact(self.revision());
        Answer::Done
    }

    fn grant(&mut self, Grant { lease, ttl }: Grant) -> Result<Answer, Refusal> {
        if ttl > TTL_MAX {
            return Err(Refusal::TtlTooLarge);
        }
        if self.leases.get(lease).is_some() {
            return Err(Refusal::LeaseExists);
        }
        if self.bytes() + LEASE_BYTES > self.limits.bytes {
            return Err(Refusal::NoSpace);
        }
        self.leases.begin(lease, ttl);
        Ok(Answer::Lease(ttl))
    }

    fn renew(&mut self, id: LeaseId) -> u64 {
        let Some(ttl) = self.leases.get(id).map(|lease| lease.ttl) else { return 0 };
        if !planted(Bug::KeepOldDeadline) {
            self.leases.begin(id, ttl);
        }
        ttl
    }

    /// Ends a lease, and deletes its keys in one revision.
    fn end(&mut self, lease: LeaseId, record: &mut Vec<Changes>) {
        self.leases.forget(lease);
        let revision = self.revision().next();
        let deletions = self.leases.keys(lease).map(|key| Entry::deletion(key.clone(), revision));
        self.write(deletions.collect(), record);
    }
}

fn hash_into(hash: &mut Hash128, entry: &Entry) {
    let Head { created, modified, version, lease } = *entry.head();
    let lease = lease.map_or(0, LeaseId::get).unsigned_abs();
    let length = count(entry.key().as_bytes().len());
    let numbers = [created.get(), modified.get(), version, lease, length];
    hash.update(numbers.map(u64::to_le_bytes).as_flattened());
    hash.update(entry.key().as_bytes());
    hash.update(entry.value());
}
