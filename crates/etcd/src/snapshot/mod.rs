//! The files of `etcdctl snapshot save`: a bbolt database of etcd, followed by its SHA-256
//! checksum.
//!
//! The bucket `key` stores each version of a key under a *revision key*, which consists of the
//! revision and a sequence number within that revision. Deletions are stored as versions too. The
//! newest version of a key is its current state.

mod omitted;
mod other;
mod read;
mod users;
mod write;

use bytes::{BufMut as _, Bytes, BytesMut};
use paxosd_core::types::Revision;

pub use self::omitted::OmittedList;
pub(crate) use self::read::read_compacted_revision;
pub use self::read::{Saved, SavedError};
pub(crate) use self::users::{AUTH_BUCKET, ROLES_BUCKET, StoredUsers, USERS_BUCKET};
pub use self::write::Snapshot;

/// The name of the bucket with all versions of the keys.
pub(crate) const KEYS_BUCKET: &str = "key";
pub(crate) const LEASES_BUCKET: &str = "lease";
pub(crate) const META_BUCKET: &str = "meta";
pub(crate) const CLUSTER_BUCKET: &str = "cluster";

/// The key of the cluster's version in `CLUSTER_BUCKET`. A running etcd writes it, but neither
/// paxosd nor `etcdutl snapshot restore` does.
pub(crate) const CLUSTER_VERSION_KEY: &str = "clusterVersion";

/// The names of the entries in `META_BUCKET` that hold the revision of the last compaction.
const COMPACTED_REVISION_META_KEYS: [&str; 2] = ["finishedCompactRev", "scheduledCompactRev"];

/// The length of the SHA-256 checksum at the end of a snapshot file.
const CHECKSUM_BYTES: usize = 32;

/// The suffix of a database key that marks the stored version as a deletion, which etcd calls a
/// tombstone.
const TOMBSTONE_SUFFIX: u8 = b't';

/// Encodes the database key under which etcd stores a version of a key: its revision, and its
/// sequence `number` within that revision.
fn revision_key(revision: Revision, number: u64) -> Bytes {
    let mut key = BytesMut::with_capacity(17);
    key.put_u64(revision.get());
    key.put_u8(b'_');
    key.put_u64(number);
    key.freeze()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::io::Cursor;

    use paxosd_core::kv::{
        Attach, Delete, Entry, Grant, KeyRange, LeaseId, Op, Put, Range, Request, Store, Txn,
    };

    use super::*;
    use crate::bolt::Database;
    use crate::messages::KeyValue;

    fn apply(store: &mut Store, ops: Vec<Op>) {
        store.apply(&Request::Txn(Txn::of(ops))).unwrap();
    }

    /// A store in which keys were overwritten and deleted, and some have a lease.
    fn store() -> Store {
        let mut store = Store::default();
        let lease = LeaseId::new(-7).unwrap();
        store.apply(&Request::Grant(Grant { lease, ttl: 600 })).unwrap();
        let put = |number: u32, length: usize, lease: Attach| {
            let put = Put::new(format!("key/{}", number % 500), vec![b'x'; length]);
            Op::Put(Put { lease, ..put })
        };
        for number in 0..1000 {
            apply(&mut store, vec![put(number, 20, Attach::None)]);
        }
        apply(&mut store, (0..100).rev().map(|it| put(it, 9000, Attach::To(lease))).collect());
        let keys = KeyRange::prefix("key/2".into());
        apply(&mut store, vec![Op::Delete(Delete { keys, returns_previous: false })]);
        store
    }

    fn saved(file: &[u8]) -> Result<Vec<KeyValue>, SavedError> {
        Saved::open(Cursor::new(file))?.keys()?.collect()
    }

    #[test]
    fn a_snapshot_has_the_newest_keys_and_leases() {
        let store = store();
        let snapshot = Snapshot::of(&store);
        let bytes = snapshot.bytes();
        let file: Vec<u8> = snapshot.flatten().collect();
        assert_eq!(u64::try_from(file.len()).unwrap(), bytes);
        let mut read = Saved::open(Cursor::new(&file[..])).unwrap();
        assert_eq!(read.revision(), store.revision().get());
        assert_eq!(read.leases(), &[(-7, 600)].into());
        let mut keys: Vec<KeyValue> = read.keys().unwrap().map(Result::unwrap).collect();
        assert!(keys.is_sorted_by_key(|key| key.mod_revision), "they come as they were written");
        keys.sort_by(|one, other| one.key.cmp(&other.key));
        let all = store.range(&Range::of(KeyRange::From(vec![0].into()))).unwrap().entries;
        assert_eq!(keys, all.iter().map(|entry: &Entry| entry.into()).collect::<Vec<_>>());
        assert_eq!(keys.len(), 389);
    }

    #[test]
    fn a_snapshot_names_its_omitted_list_until_etcd_has_run_with_it() {
        let omitted = |file: Vec<u8>| Saved::open(Cursor::new(file)).unwrap().omitted_list();
        let list = OmittedList { count: 3, last_index: paxosd_core::types::Index::new(9) };
        assert_eq!(omitted(Snapshot::of(&store()).flatten().collect()), None);
        let file = Snapshot::omitting(&store(), Some(list)).flatten().collect();
        assert_eq!(omitted(file), Some(list));
        let small = vec![
            (omitted::PAXOSD_BUCKET, vec![list.to_pair()]),
            (CLUSTER_BUCKET, vec![(CLUSTER_VERSION_KEY.into(), "3.4.0".into())]),
        ];
        let of_etcd = Database::new(small, vec![(KEYS_BUCKET, std::iter::empty())]);
        assert_eq!(omitted(of_etcd.flatten().collect()), None);
    }

    #[test]
    fn an_empty_snapshot_can_be_read() {
        let file: Vec<u8> = Snapshot::of(&Store::default()).flatten().collect();
        assert_eq!(saved(&file).unwrap(), []);
    }

    #[test]
    fn a_snapshot_that_was_changed_or_cut_is_refused() {
        let mut file: Vec<u8> = Snapshot::of(&store()).flatten().collect();
        let half = file.len() / 2 / 4096 * 4096;
        assert_matches!(saved(&file[..half]), Err(SavedError::Cut));
        assert_matches!(saved(&file[..half + 100]), Err(SavedError::Cut));
        file[half] ^= 1;
        assert_matches!(saved(&file), Err(SavedError::Changed));
    }

    #[test]
    fn a_file_without_its_checksum_is_read_and_says_so() {
        let file: Vec<u8> = Snapshot::of(&store()).flatten().collect();
        let has_checksum = |file: &[u8]| Saved::open(Cursor::new(file)).unwrap().has_checksum();
        assert!(has_checksum(&file));
        assert!(!has_checksum(&file[..file.len() - CHECKSUM_BYTES]));
    }

    #[test]
    fn another_kind_of_file_is_named_whatever_its_length() {
        let none = Vec::<(_, std::iter::Empty<_>)>::new();
        let bolt = Database::new(vec![("logs", Vec::new())], none).flatten().collect();
        let tar = [&b"etcd.db"[..], &[0; 250], b"ustar"].concat();
        for (head, filling, kind) in [
            (b"\x1f\x8b\x08".to_vec(), 7, "a gzip file"),
            (tar, 0, "a tar file"),
            (b"PXBACKU1".to_vec(), 7, "a backup of paxosd"),
            (b"{\"kvs\": []}\n".to_vec(), b' ', "it is text"),
            (vec![0], 0, "no database"),
        ] {
            for length in [1000, 8192, 8192 + CHECKSUM_BYTES] {
                let mut file = head.clone();
                file.resize(length, filling);
                assert!(saved(&file).unwrap_err().to_string().contains(kind), "{kind}");
            }
        }
        for (file, kind) in [(Vec::new(), "empty"), (bolt, "another program")] {
            assert!(saved(&file).unwrap_err().to_string().contains(kind), "{kind}");
        }
    }

    #[test]
    fn a_file_whose_revisions_are_not_in_order_is_refused() {
        let pairs = [3, 2].map(|revision| (revision_key(Revision::new(revision), 0), Bytes::new()));
        let database = Database::new(Vec::new(), vec![(KEYS_BUCKET, pairs.into_iter())]);
        let file: Vec<u8> = database.flatten().collect();
        assert_matches!(saved(&file), Err(SavedError::Disordered));
    }

    #[test]
    fn the_revision_is_known_although_no_key_has_it() {
        let mut store = store();
        store.apply(&Request::Skip(Revision::new(70_000))).unwrap();
        let file: Vec<u8> = Snapshot::of(&store).flatten().collect();
        assert_eq!(Saved::open(Cursor::new(file)).unwrap().revision(), 70_000);
    }

    #[test]
    fn a_snapshot_has_the_history_since_the_last_compaction() {
        let mut store = store();
        for compacted in [0, 700, store.revision().get()] {
            store.apply(&Request::Compact(Revision::new(compacted))).ok();
            let file: Vec<u8> = Snapshot::of(&store).flatten().collect();
            let mut read = Saved::open(Cursor::new(file)).unwrap();
            assert_eq!(read.compacted(), compacted);
            let mut all: Vec<KeyValue> = store.all_versions().map(|it| (&it).into()).collect();
            all.sort_by_key(|it| it.mod_revision);
            assert!(read.history().unwrap().map(|it| it.unwrap().0).eq(all), "{compacted}");
        }
    }

    #[test]
    fn a_bumped_revision_is_no_key_and_hides_the_history() {
        let at = |revision| revision_key(Revision::new(revision), 0);
        let version = |version| KeyValue { key: "a".into(), version, ..KeyValue::default() };
        let pairs = [(2, version(1)), (3, version(2)), (900, KeyValue::default())];
        let pairs =
            pairs.map(|(revision, it)| (at(revision), prost::Message::encode_to_vec(&it).into()));
        let meta = vec![(META_BUCKET, vec![(COMPACTED_REVISION_META_KEYS[1].into(), at(900))])];
        let file: Vec<u8> =
            Database::new(meta, vec![(KEYS_BUCKET, pairs.into_iter())]).flatten().collect();
        assert_eq!(saved(&file).unwrap(), [version(2)]);
        let mut read = Saved::open(Cursor::new(file)).unwrap();
        assert!(read.history().unwrap().map(Result::unwrap).eq([(version(2), true)]));
    }
}
