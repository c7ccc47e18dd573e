//! Writes the store as a snapshot file that etcd can restore.
//!
//! The file has the keys with their history, the leases and the users, but not the list of values.

use std::iter;
use std::sync::Arc;

use bytes::Bytes;
use paxosd_core::kv::{Entry, LeaseId, Store};
use paxosd_core::types::Revision;
use sha2::{Digest as _, Sha256};

use super::omitted::{OmittedList, PAXOSD_BUCKET};
use super::{
    CHECKSUM_BYTES, COMPACTED_REVISION_META_KEYS, KEYS_BUCKET, LEASES_BUCKET, META_BUCKET,
    TOMBSTONE_SUFFIX, revision_key,
};
use crate::bolt::{Database, Pair};
use crate::messages::{KeyValue, StoredLease};

/// The other buckets that etcd's files have. They are written empty.
const EMPTY_BUCKETS: [&str; 4] = ["alarm", "cluster", "members", "members_removed"];

/// An iterator over the chunks of a snapshot file of etcd, in order.
#[derive(Debug)]
pub struct Snapshot {
    /// Yields the pages of the bbolt database, which precede the checksum.
    database: Database<BucketPairs>,
    /// The running checksum of the chunks so far. It becomes the last chunk.
    running_checksum: Option<Sha256>,
}

impl Snapshot {
    /// Creates a snapshot of the current state of `store`.
    #[must_use]
    pub fn of(store: &Store) -> Self {
        Self::omitting(store, None)
    }

    /// Like [`Snapshot::of`], and records in the file that the cluster also has `list`.
    #[must_use]
    pub fn omitting(store: &Store, list: Option<OmittedList>) -> Self {
        let mut entries: Vec<Entry> = store.all_versions().collect();
        entries.sort_by_key(Entry::modified);
        // When etcd starts from this file, its revision is that of the last change, or the
        // compacted revision if that is higher. The store's revision may be beyond its last change.
        // In that case record it as the compacted revision, so that etcd does not go back to a
        // lower one.
        let newest = entries.last().map_or(Revision::FIRST, Entry::modified);
        let first = if newest < store.revision() { store.revision() } else { store.compacted() };
        let lease = |id| Some((id, store.lease(id)?.ttl));
        let mut leases: Vec<(LeaseId, u64)> = store.leases().filter_map(lease).collect();
        leases.sort_by_key(|(id, _)| id.get().to_be_bytes());
        let compacted = revision_key(first, 0);
        let revisions = COMPACTED_REVISION_META_KEYS
            .map(|name| (Bytes::from_static(name.as_bytes()), compacted.clone()));
        let small = iter::once((
            META_BUCKET,
            if first > Revision::ZERO { revisions.into() } else { Vec::new() },
        ))
        .chain(EMPTY_BUCKETS.map(|name| (name, Vec::new())))
        .chain(list.map(|list| (PAXOSD_BUCKET, vec![list.to_pair()])))
        .collect();
        let keys =
            BucketPairs::Keys { entries: entries.into(), next: 0, last: (Revision::ZERO, 0) };
        let leases = BucketPairs::Leases { leases: leases.into(), next: 0 };
        let mut large = vec![(KEYS_BUCKET, keys), (LEASES_BUCKET, leases)];
        let users = super::users::encode_user_buckets(store.users());
        large.extend(users.map(|(name, pairs)| (name, BucketPairs::Encoded(pairs.into_iter()))));
        let database = Database::new(small, large);
        Self { database, running_checksum: Some(Sha256::new()) }
    }

    /// Returns the length of the file in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.database.bytes() + u64::try_from(CHECKSUM_BYTES).unwrap_or(0)
    }
}

impl Iterator for Snapshot {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        match (self.database.next(), &mut self.running_checksum) {
            (Some(page), Some(hash)) => {
                hash.update(&page);
                Some(page)
            }
            _ => self.running_checksum.take().map(|hash| hash.finalize().to_vec()),
        }
    }
}

/// An iterator over the pairs of a large bucket, which encodes them on demand.
#[derive(Debug, Clone)]
enum BucketPairs {
    /// Versions of keys. `last` is the revision and the sequence number of the previous version.
    Keys { entries: Arc<[Entry]>, next: usize, last: (Revision, u64) },
    /// Leases, each with its TTL in seconds.
    Leases { leases: Arc<[(LeaseId, u64)]>, next: usize },
    /// Pairs that are already encoded: users or roles, which are few.
    Encoded(std::vec::IntoIter<Pair>),
}

impl Iterator for BucketPairs {
    type Item = Pair;

    fn next(&mut self) -> Option<Pair> {
        match self {
            Self::Encoded(pairs) => pairs.next(),
            Self::Keys { entries, next, last } => {
                let entry = entries.get(*next)?;
                *next += 1;
                let revision = entry.modified();
                *last = (revision, if last.0 == revision { last.1 + 1 } else { 0 });
                let at = revision_key(revision, last.1);
                if entry.is_deletion() {
                    let key = Bytes::copy_from_slice(entry.key().as_bytes());
                    let deleted = KeyValue { key, ..KeyValue::default() };
                    return Some((
                        [&at[..], &[TOMBSTONE_SUFFIX]].concat().into(),
                        encode(&deleted),
                    ));
                }
                Some((at, encode(&KeyValue::from(entry))))
            }
            Self::Leases { leases, next } => {
                let (id, ttl) = *leases.get(*next)?;
                *next += 1;
                let id = id.get();
                let ttl = i64::try_from(ttl).unwrap_or(i64::MAX);
                let lease = StoredLease { ID: id, TTL: ttl, RemainingTTL: 0 };
                Some((Bytes::copy_from_slice(&id.to_be_bytes()), encode(&lease)))
            }
        }
    }
}

fn encode(message: &impl prost::Message) -> Bytes {
    message.encode_to_vec().into()
}
