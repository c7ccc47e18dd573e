//! Reads the keys and leases from a file of `etcdctl snapshot save`.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, SeekFrom};

use bytes::{Buf as _, Bytes};
use paxosd_core::kv::users::Table;
use paxosd_core::types::Revision;
use prost::{DecodeError, Message as _};
use sha2::{Digest as _, Sha256};

use super::other::{FILE_SIGNATURE_BYTES, error_for_other_file_type};
use super::{
    CHECKSUM_BYTES, COMPACTED_REVISION_META_KEYS, KEYS_BUCKET, LEASES_BUCKET, META_BUCKET,
    TOMBSTONE_SUFFIX, revision_key,
};
use crate::bolt::{BoltError, Reader};
use crate::messages::{KeyValue, StoredLease};

/// A database's length is a multiple of this size. So the remainder of a file's length shows
/// whether a checksum follows the database.
const SECTOR_BYTES: u64 = 512;

/// Why a snapshot file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SavedError {
    /// The database cannot be read.
    #[error(transparent)]
    Database(#[from] BoltError),
    /// The file is empty.
    #[error("it is empty")]
    Empty,
    /// The file is compressed or is an archive, in the named format.
    #[error("it is a {0} file")]
    Packed(&'static str),
    /// The file is a backup that `paxosd backup` wrote.
    #[error("it is a backup of paxosd, not a snapshot of etcd")]
    Backup,
    /// The file is text, such as the output of `etcdctl get`.
    #[error("it is text, not a snapshot of etcd")]
    Text,
    /// The file is a bbolt database without etcd's bucket of keys.
    #[error("it is a bbolt database of another program than etcd")]
    OtherProgram,
    /// The file is truncated.
    #[error("it is not complete")]
    Cut,
    /// The checksum does not match the file's content.
    #[error("it was changed or damaged since it was saved: its checksum is wrong")]
    Changed,
    /// The revisions are out of order, so the newest version of a key cannot be determined.
    #[error("it is damaged: its revisions are not in order")]
    Disordered,
    /// A key or a lease cannot be read.
    #[error("it has something that is no key or lease of etcd: {0}")]
    Foreign(#[from] DecodeError),
}

impl SavedError {
    /// Returns advice for the user on how to fix the problem.
    #[must_use]
    pub const fn hint(&self) -> &'static str {
        if matches!(self, Self::Packed(_)) {
            "unpack it first"
        } else if matches!(self, Self::Backup) {
            "`paxosd restore FILE` begins a new cluster with it"
        } else {
            "save a new one with `etcdctl snapshot save`"
        }
    }
}

impl From<io::Error> for SavedError {
    fn from(error: io::Error) -> Self {
        Self::Database(error.into())
    }
}

/// Reads the keys and leases in a snapshot file of etcd. Keeps the names of the keys in memory, but
/// reads their values from the file on demand.
#[derive(Debug)]
pub struct Saved<R> {
    /// The bbolt database in the snapshot file.
    database: Reader<R>,
    /// For each existing key, the database key (revision and sequence number) of its newest
    /// version.
    newest_revision_keys: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The newest revision.
    revision: u64,
    /// The first revision that can be read.
    compacted_revision: u64,
    /// The TTL of each lease in seconds, by lease id.
    lease_ttls: BTreeMap<i64, i64>,
    has_checksum: bool,
}

impl<R: Read + Seek> Saved<R> {
    /// Opens a snapshot, verifies its checksum, and indexes its keys. Also accepts a file without a
    /// checksum, which is a copy of etcd's own database file.
    ///
    /// # Errors
    /// When the file is damaged, or another kind of file.
    pub fn open(mut file: R) -> Result<Self, SavedError> {
        let has_checksum = verify_file(&mut file)?;
        let mut database = Reader::open(file)?;
        if !database.has_bucket(KEYS_BUCKET)? {
            return Err(SavedError::OtherProgram);
        }
        let mut newest = BTreeMap::new();
        let mut revision = 0;
        let mut last = Bytes::new();
        for pair in database.bucket(KEYS_BUCKET)? {
            let (stored_key, value) = pair?;
            if stored_key <= last {
                return Err(SavedError::Disordered);
            }
            last = stored_key.clone();
            let key = KeyValue::decode(value)?.key.to_vec();
            revision = stored_key.clone().try_get_u64().unwrap_or(revision);
            // Ignore a version with an empty key, which etcd's restore with `--bump-revision`
            // leaves behind.
            if is_deletion(&stored_key) || key.is_empty() {
                newest.remove(&key);
            } else {
                newest.insert(key, stored_key.to_vec());
            }
        }
        // The store's revision can be higher than that of any version: a compaction removes the
        // newest version if it was a deletion, and a restore can raise the revision without a
        // change.
        let mut compacted = 0;
        for pair in database.bucket(META_BUCKET)? {
            let (name, mut stored_key) = pair?;
            if COMPACTED_REVISION_META_KEYS.iter().any(|known| name == known.as_bytes()) {
                compacted = compacted.max(stored_key.try_get_u64().unwrap_or(0));
            }
        }
        let revision = revision.max(compacted);
        let mut leases = BTreeMap::new();
        for pair in database.bucket(LEASES_BUCKET)? {
            let lease = StoredLease::decode(pair?.1)?;
            leases.insert(lease.ID, lease.TTL);
        }
        Ok(Self {
            database,
            newest_revision_keys: newest,
            revision,
            compacted_revision: compacted,
            lease_ttls: leases,
            has_checksum,
        })
    }

    /// Returns whether the file has a checksum. Without one, a corrupted value goes unnoticed.
    #[must_use]
    pub const fn has_checksum(&self) -> bool {
        self.has_checksum
    }

    /// Returns the store's revision in the snapshot.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the TTL of each lease in seconds, by lease id.
    #[must_use]
    pub const fn leases(&self) -> &BTreeMap<i64, i64> {
        &self.lease_ttls
    }

    /// Returns the first revision that can be read, which is that of the last compaction.
    #[doc(hidden)]
    pub const fn compacted(&self) -> u64 {
        self.compacted_revision
    }

    /// Iterates over the last version of each key before the compacted revision, and then over all
    /// later changes. The flag of each item says whether it is the current version of its key.
    #[doc(hidden)]
    pub fn history(
        &mut self,
    ) -> Result<impl Iterator<Item = Result<(KeyValue, bool), SavedError>>, SavedError> {
        // etcd compacts in the background, so the file may still have earlier versions.
        let first = revision_key(Revision::new(self.compacted_revision), 0);
        let mut oldest = BTreeMap::new();
        for pair in self.database.bucket(KEYS_BUCKET)? {
            let (stored_key, value) = pair?;
            if stored_key >= first {
                break;
            }
            oldest.insert(KeyValue::decode(value)?.key.to_vec(), stored_key.to_vec());
        }
        let newest = &self.newest_revision_keys;
        let read = move |(mut stored_key, value): (Bytes, Bytes)| {
            let mut version = KeyValue::decode(value)?;
            let is_in = |all: &BTreeMap<Vec<u8>, Vec<u8>>| {
                all.get(&version.key[..]).is_some_and(|known| stored_key == known)
            };
            let is_kept = stored_key >= first || is_in(&oldest) && !is_deletion(&stored_key);
            let is_current = is_in(newest);
            if is_deletion(&stored_key) {
                version.mod_revision = stored_key.get_i64();
            }
            Ok((is_kept && !version.key.is_empty()).then_some((version, is_current)))
        };
        let pairs = self.database.bucket(KEYS_BUCKET)?;
        Ok(pairs.filter_map(move |pair| pair.map_err(SavedError::from).and_then(&read).transpose()))
    }

    /// Reads the users and roles.
    #[doc(hidden)]
    pub fn users(&mut self) -> Result<Table, SavedError> {
        super::users::read_user_table(&mut self.database)
    }

    /// Iterates over the current version of each key, in the order in which they were written.
    ///
    /// # Errors
    /// When the file cannot be read any more.
    pub fn keys(
        &mut self,
    ) -> Result<impl Iterator<Item = Result<KeyValue, SavedError>>, SavedError> {
        let newest = &self.newest_revision_keys;
        Ok(self.database.bucket(KEYS_BUCKET)?.filter_map(|pair| {
            let read = pair.map_err(SavedError::from).and_then(|(stored_key, value)| {
                let key = KeyValue::decode(value)?;
                let is_newest =
                    newest.get(&key.key[..]).is_some_and(|newest_key| stored_key == newest_key);
                Ok(is_newest.then_some(key))
            });
            read.transpose()
        }))
    }
}

/// Returns whether the database key `at` ends with the suffix that marks a deletion.
fn is_deletion(at: &[u8]) -> bool {
    at.len() > revision_key(Revision::ZERO, 0).len() && at.last() == Some(&TOMBSTONE_SUFFIX)
}

/// Checks that the file holds a complete database, and verifies the checksum at its end. Returns
/// whether the file has a checksum.
fn verify_file(file: &mut (impl Read + Seek)) -> Result<bool, SavedError> {
    let length = file.seek(SeekFrom::End(0))?;
    let needed = match Reader::open(&mut *file) {
        Ok(database) => database.bytes(),
        Err(BoltError::Foreign) => {
            let mut head = Vec::new();
            file.rewind()?;
            file.take(FILE_SIGNATURE_BYTES).read_to_end(&mut head)?;
            return Err(error_for_other_file_type(&head));
        }
        Err(error) => return Err(error.into()),
    };
    let hash_bytes = u64::try_from(CHECKSUM_BYTES).unwrap_or(u64::MAX);
    if length < needed || ![0, hash_bytes].contains(&(length % SECTOR_BYTES)) {
        return Err(SavedError::Cut);
    }
    if length % SECTOR_BYTES == 0 {
        return Ok(false);
    }
    file.seek(SeekFrom::Start(0))?;
    let mut hash = Sha256::new();
    let mut left = length - hash_bytes;
    let mut part = vec![0; 1 << 16];
    while left > 0 {
        let most = usize::try_from(left).unwrap_or(usize::MAX).min(part.len());
        let part = part.get_mut(..most).unwrap_or_default();
        file.read_exact(part)?;
        hash.update(&*part);
        left -= u64::try_from(part.len()).unwrap_or(left);
    }
    let mut expected = Vec::new();
    file.read_to_end(&mut expected)?;
    if hash.finalize()[..] == expected[..] { Ok(true) } else { Err(SavedError::Changed) }
}
