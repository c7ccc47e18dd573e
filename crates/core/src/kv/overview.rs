//! Overviews of the store for people: keys by folder, leases with their keys, and locks.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::iter;

use bytes::Bytes;

use super::{Entry, Key, KeyRange, LeaseId, Refusal, Store};
use crate::types::Revision;

/// The maximum number of a lease's keys, or of a lock's waiters, that a summary lists.
const KEYS_PER_SUMMARY_MAX: usize = 10;

/// A key or folder directly below a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Child {
    /// A key with no further slash after the prefix.
    Key(Entry),
    /// The common prefix of some keys, up to and including their next slash.
    Folder(Bytes),
}

/// A lease, with those of its keys that match a requested prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseSummary {
    /// The id of the lease.
    pub id: LeaseId,
    /// The time to live that the lease was granted with, in seconds.
    pub ttl: u64,
    /// The remaining time to live, in seconds.
    pub left: u64,
    /// How many of the lease's keys match the prefix.
    pub key_count: usize,
    /// The first ten keys that match the prefix.
    pub keys: Vec<Key>,
}

/// The queue of a lock or an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockSummary<'a> {
    /// The name of the lock.
    pub name: &'a [u8],
    /// The key of the holder, and those of the first ten waiters, the oldest first.
    pub queue: Vec<&'a Entry>,
    /// How many keys the whole queue has.
    pub queue_length: usize,
}

/// How much of the store the keys with a prefix take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share<'a> {
    /// The prefix that was measured, or the key if only a single key was measured.
    pub name: &'a [u8],
    /// How many keys there are.
    pub count: usize,
    /// The size of these keys as the quota counts it, in bytes.
    pub bytes: usize,
}

impl Store {
    /// Returns the number and size of all keys with `prefix`, and the same for the `limit` largest
    /// keys and folders directly below it, largest first. Visits each key with the prefix once.
    #[must_use]
    pub fn shares<'a>(&'a self, prefix: &'a [u8], limit: usize) -> (Share<'a>, Vec<Share<'a>>) {
        shares_among(self.versions.newest_with_prefix(prefix), prefix, limit, |_| true)
    }

    /// Like [`Store::shares`], but lists only folders. The second result has the sum of the keys
    /// that are in no folder below `prefix`.
    #[must_use]
    pub fn folder_shares<'a>(
        &'a self,
        prefix: &'a [u8],
        limit: usize,
    ) -> (Share<'a>, Share<'a>, Vec<Share<'a>>) {
        folder_shares_of(self.versions.newest_with_prefix(prefix), prefix, limit)
    }

    /// Like [`Store::folder_shares`], but counts the replaced versions and the deletions in the
    /// history. For a moment after a compaction, the result also counts compacted versions.
    #[must_use]
    pub fn history_shares<'a>(
        &'a self,
        prefix: &'a [u8],
        limit: usize,
    ) -> (Share<'a>, Share<'a>, Vec<Share<'a>>) {
        folder_shares_of(self.versions.superseded_with_prefix(prefix), prefix, limit)
    }

    /// The keys and folders directly below `prefix` that come after the key or folder `after`. Each
    /// costs one lookup, however many keys a folder has.
    ///
    /// # Errors
    /// When the revision `at` does not exist, or not any more.
    pub fn children(
        &self,
        prefix: Bytes,
        after: &[u8],
        at: Option<Revision>,
    ) -> Result<impl Iterator<Item = Child> + use<'_>, Refusal> {
        let all = KeyRange::prefix(prefix.clone());
        // Only check that the revision can be read.
        drop(self.entries(&all, at)?);
        let at = at.unwrap_or(self.revision());
        let mut first = first_key_after_child(&prefix, after);
        Ok(iter::from_fn(move || {
            let rest = all.clone().not_before(first.take()?);
            let entry = self.versions.range(&rest, at).next()?.clone();
            first = first_key_after_child(&prefix, entry.key().as_bytes());
            let folder = folder_of(&prefix, entry.key().as_bytes()).map(Bytes::copy_from_slice);
            Some(folder.map_or(Child::Key(entry), Child::Folder))
        }))
    }

    /// The leases after `after` that have a key with `prefix`, in the order of their ids. An empty
    /// prefix also finds the leases without keys.
    pub fn lease_summaries<'a>(
        &'a self,
        prefix: &'a [u8],
        after: Option<LeaseId>,
    ) -> impl Iterator<Item = LeaseSummary> {
        self.leases.leases_after(after).filter_map(move |(id, lease)| {
            let mut all = self.leases.keys_with_prefix(id, prefix);
            let keys: Vec<Key> = all.by_ref().take(KEYS_PER_SUMMARY_MAX).cloned().collect();
            let key_count = keys.len() + all.count();
            let left = self.leases.remaining_seconds(lease);
            let is_wanted = key_count > 0 || prefix.is_empty();
            is_wanted.then_some(LeaseSummary { id, ttl: lease.ttl, left, key_count, keys })
        })
    }

    /// Returns how long ago `lease` was last renewed, in seconds, or 0 if it does not exist.
    #[must_use]
    pub fn idle_seconds(&self, lease: LeaseId) -> u64 {
        self.leases.get(lease).map_or(0, |found| self.leases.idle_seconds(found))
    }

    /// Returns the first `limit` locks whose names sort after `after`, and whose keys begin with
    /// `prefix`. Visits only keys that have a lease.
    #[must_use]
    pub fn locks(&self, prefix: &[u8], after: &[u8], limit: usize) -> Vec<LockSummary<'_>> {
        let mut locks = BTreeMap::new();
        for (id, key) in self.leases.attached_keys() {
            let key = key.as_bytes();
            let name = key.starts_with(prefix).then(|| lock_name(key, id)).flatten();
            // A prefix longer than `NAME/` would match only a part of the lock's queue.
            let name = name.filter(|name| prefix.len() <= name.len() + 1);
            let Some(name) = name.filter(|name| after.is_empty() || *name > after) else {
                continue;
            };
            let empty = || LockSummary { name, queue: Vec::new(), queue_length: 0 };
            let lock = locks.entry(name).or_insert_with(empty);
            lock.queue_length += 1;
            lock.queue.extend(self.versions.get(key, self.revision()));
            lock.queue.sort_by_key(|entry| entry.head().created);
            lock.queue.truncate(1 + KEYS_PER_SUMMARY_MAX);
            if locks.len() > limit {
                locks.pop_last();
            }
        }
        locks.into_values().collect()
    }
}

/// Returns the result of [`Store::folder_shares`] for `entries`, which are sorted by their keys.
fn folder_shares_of<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    prefix: &'a [u8],
    limit: usize,
) -> (Share<'a>, Share<'a>, Vec<Share<'a>>) {
    let mut direct = Share { name: prefix, count: 0, bytes: 0 };
    let (total, folders) = shares_among(entries, prefix, limit, |share| {
        let is_folder = folder_of(prefix, share.name).is_some();
        if !is_folder {
            direct.count += share.count;
            direct.bytes += share.bytes;
        }
        is_folder
    });
    (total, direct, folders)
}

/// Returns the result of [`Store::shares`] for `entries`, which are sorted by their keys. Lists
/// only the keys and folders for which `is_listed` is true.
fn shares_among<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    prefix: &'a [u8],
    limit: usize,
    mut is_listed: impl FnMut(&Share<'a>) -> bool,
) -> (Share<'a>, Vec<Share<'a>>) {
    let mut total = Share { name: prefix, count: 0, bytes: 0 };
    let mut largest = BTreeMap::new();
    let name_of = |entry: &'a Entry| {
        let key = entry.key().as_bytes();
        folder_of(prefix, key).unwrap_or(key)
    };
    let mut entries = entries.peekable();
    while let Some(name) = entries.peek().copied().map(name_of) {
        let group = iter::from_fn(|| entries.next_if(|entry| name_of(entry) == name));
        let (count, bytes) =
            group.fold((0, 0), |(count, sum), entry| (count + 1, sum + entry.bytes()));
        total.count += count;
        total.bytes += bytes;
        let share = Share { name, count, bytes };
        if is_listed(&share) {
            largest.insert((Reverse(bytes), name), share);
        }
        if largest.len() > limit {
            largest.pop_last();
        }
    }
    (total, largest.into_values().collect())
}

/// The folder directly below `prefix` that contains `key`, if there is one.
fn folder_of<'a>(prefix: &[u8], key: &'a [u8]) -> Option<&'a [u8]> {
    let slash = key.strip_prefix(prefix)?.iter().position(|byte| *byte == b'/')?;
    key.get(..=prefix.len() + slash)
}

/// Returns the smallest key that sorts after `key`, and after the whole folder below `prefix` that
/// contains `key`. Returns `None` if there is no such key.
fn first_key_after_child(prefix: &[u8], key: &[u8]) -> Option<Bytes> {
    match folder_of(prefix, key).map(Bytes::copy_from_slice).map(KeyRange::prefix) {
        None => Some([key, &[0]].concat().into()),
        Some(KeyRange::Between(_, end)) => Some(end),
        Some(KeyRange::One(_) | KeyRange::From(_)) => None,
    }
}

/// Returns the name of the lock if `key` has the form `NAME/LEASE`, where `LEASE` is the key's own
/// lease in hexadecimal. `paxosd lock`, etcd's lock API and etcd's clients all use this form.
#[must_use]
pub fn lock_name(key: &[u8], lease: LeaseId) -> Option<&[u8]> {
    let (name, id) = key.split_at(key.iter().rposition(|byte| *byte == b'/')?);
    let id = i64::from_str_radix(str::from_utf8(id.get(1..)?).ok()?, 16).ok()?;
    (id == lease.get()).then_some(name)
}
