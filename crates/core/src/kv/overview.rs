//! Overviews of the store for people: keys by folder, leases with their keys, and locks.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::iter;

use bytes::Bytes;

use super::{Entry, Key, KeyRange, LeaseId, Refusal, Store};
use crate::types::Revision;

/// How many keys of a lease, and how many waiters of a lock, an overview names.
const NAMED_MAX: usize = 10;

/// What is directly below a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Child {
    /// A key without a further slash.
    Key(Entry),
    /// The common beginning of some keys, through their next slash.
    Folder(Bytes),
}

/// A lease, with those of its keys that have a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseSummary {
    /// Its id.
    pub id: LeaseId,
    /// How long it lasts without a renewal, in seconds.
    pub ttl: u64,
    /// How long it still lasts, in seconds.
    pub left: u64,
    /// How many such keys it has.
    pub key_count: usize,
    /// The first ten of them.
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
#[non_exhaustive]
pub struct Share<'a> {
    /// The prefix, or the only key.
    pub name: &'a [u8],
    /// How many keys there are.
    pub count: usize,
    /// Their bytes, as the quota counts them.
    pub bytes: usize,
}

impl Store {
    /// The share of `prefix`, and those of the `limit` largest keys and folders directly below it,
    /// the largest first. It visits each key once.
    #[must_use]
    pub fn shares<'a>(&'a self, prefix: &'a [u8], limit: usize) -> (Share<'a>, Vec<Share<'a>>) {
        let (mut total, mut largest) =
            (Share { name: prefix, count: 0, bytes: 0 }, BTreeMap::new());
        let name_of = |entry: &'a Entry| {
            let key = entry.key().as_bytes();
            folder_of(prefix, key).unwrap_or(key)
        };
        let mut entries = self.versions.newest_with(prefix).peekable();
        while let Some(name) = entries.peek().copied().map(name_of) {
            let own = iter::from_fn(|| entries.next_if(|entry| name_of(entry) == name));
            let (count, bytes) = own.fold((0, 0), |(count, sum), it| (count + 1, sum + it.bytes()));
            (total.count, total.bytes) = (total.count + count, total.bytes + bytes);
            largest.insert((Reverse(bytes), name), Share { name, count, bytes });
            if largest.len() > limit {
                largest.pop_last();
            }
        }
        (total, largest.into_values().collect())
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
        drop(self.entries(&all, at)?);
        let at = at.unwrap_or(self.revision());
        let mut first = next_after(&prefix, after);
        Ok(iter::from_fn(move || {
            let rest = all.clone().not_before(first.take()?);
            let entry = self.versions.range(&rest, at).next()?.clone();
            first = next_after(&prefix, entry.key().as_bytes());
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
        self.leases.after(after).filter_map(move |(id, lease)| {
            let mut all = self.leases.keys_with(id, prefix);
            let keys: Vec<Key> = all.by_ref().take(NAMED_MAX).cloned().collect();
            let (key_count, left) = (keys.len() + all.count(), self.leases.left(lease));
            let is_wanted = key_count > 0 || prefix.is_empty();
            is_wanted.then_some(LeaseSummary { id, ttl: lease.ttl, left, key_count, keys })
        })
    }

    /// How long nobody has renewed `lease`, in seconds.
    #[doc(hidden)]
    #[must_use]
    pub fn idle_seconds(&self, lease: LeaseId) -> u64 {
        self.leases.get(lease).map_or(0, |it| self.leases.idle(it))
    }

    /// The first `limit` locks after the name `after` whose keys have `prefix`. It looks only at
    /// keys with a lease.
    #[must_use]
    pub fn locks(&self, prefix: &[u8], after: &[u8], limit: usize) -> Vec<LockSummary<'_>> {
        let mut locks = BTreeMap::new();
        for (id, key) in self.leases.attached() {
            let key = key.as_bytes();
            let name = key.starts_with(prefix).then(|| lock_name(key, id)).flatten();
            // A longer prefix would hide a part of the queue.
            let name = name.filter(|name| prefix.len() <= name.len() + 1);
            let Some(name) = name.filter(|name| after.is_empty() || *name > after) else {
                continue;
            };
            let empty = || LockSummary { name, queue: Vec::new(), queue_length: 0 };
            let lock = locks.entry(name).or_insert_with(empty);
            lock.queue_length += 1;
            lock.queue.extend(self.versions.get(key, self.revision()));
            lock.queue.sort_by_key(|entry| entry.head().created);
            lock.queue.truncate(1 + NAMED_MAX);
            if locks.len() > limit {
                locks.pop_last();
            }
        }
        locks.into_values().collect()
    }
}

/// The folder directly below `prefix` that contains `key`, if there is one.
fn folder_of<'a>(prefix: &[u8], key: &'a [u8]) -> Option<&'a [u8]> {
    let slash = key.strip_prefix(prefix)?.iter().position(|byte| *byte == b'/')?;
    key.get(..=prefix.len() + slash)
}

/// The first key after `key` and its folder. `None` if there can be none.
fn next_after(prefix: &[u8], key: &[u8]) -> Option<Bytes> {
    match folder_of(prefix, key).map(Bytes::copy_from_slice).map(KeyRange::prefix) {
        None => Some([key, &[0]].concat().into()),
        Some(KeyRange::Between(_, end)) => Some(end),
        Some(KeyRange::One(_) | KeyRange::From(_)) => None,
    }
}

/// The name of the lock, if `key` is `NAME/LEASE` with its own lease in hexadecimal. `paxosd lock`,
/// etcd's API and etcd's clients all write it so.
fn lock_name(key: &[u8], lease: LeaseId) -> Option<&[u8]> {
    let (name, id) = key.split_at(key.iter().rposition(|byte| *byte == b'/')?);
    let id = i64::from_str_radix(str::from_utf8(id.get(1..)?).ok()?, 16).ok()?;
    (id == lease.get()).then_some(name)
}
