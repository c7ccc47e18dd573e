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
    CHECKSUM_BYTES, CLUSTER_BUCKET, CLUSTER_VERSION_KEY, COMPACTED_REVISION_META_KEYS, KEYS_BUCKET,
    LEASES_BUCKET, META_BUCKET, OmittedList, StoredUsers, TOMBSTONE_SUFFIX, revision_key,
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

/// What a stored version of a key is needed for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    /// It is the current version of its key.
    Current,
    /// It is an earlier version or a deletion that can still be read or watched.
    History,
    /// It is compacted. etcd compacts in the background, so the file may still have such versions.
    Nothing,
}

/// Reads the keys and leases in a snapshot file of etcd. Reads the keys and their values from the
/// file on demand.
#[derive(Debug)]
pub struct Saved<R> {
    /// The bbolt database in the snapshot file.
    database: Reader<R>,
    /// What each pair in the bucket of keys is needed for, in the order of the bucket.
    needs: Vec<Need>,
    /// The newest revision.
    revision: u64,
    /// The first revision that can be read.
    compacted_revision: u64,
    /// The TTL of each lease in seconds, by lease id.
    lease_ttls: BTreeMap<i64, i64>,
    has_checksum: bool,
    /// Whether an etcd has run with this database.
    is_from_etcd: bool,
    /// The list of values of the paxosd cluster that saved the file, if it had one.
    omitted_list: Option<OmittedList>,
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
        let compacted = read_compacted_revision(&mut database)?;
        let (needs, last_revision) = classify_versions(&mut database, compacted)?;
        // The store's revision can be higher than that of any version: a compaction removes the
        // newest version if it was a deletion, and a restore can raise the revision without a
        // change.
        let revision = last_revision.max(compacted);
        let mut leases = BTreeMap::new();
        for pair in database.bucket(LEASES_BUCKET)? {
            let lease = StoredLease::decode(pair?.1)?;
            leases.insert(lease.ID, lease.TTL);
        }
        let mut is_from_etcd = false;
        for pair in database.bucket(CLUSTER_BUCKET)? {
            is_from_etcd |= pair?.0 == CLUSTER_VERSION_KEY;
        }
        // An etcd that was restored from paxosd's snapshot carries the record along. Its own
        // snapshots are complete all the same, because it has no list.
        let omitted_list = OmittedList::read(&mut database)?.filter(|_| !is_from_etcd);
        Ok(Self {
            database,
            needs,
            revision,
            compacted_revision: compacted,
            lease_ttls: leases,
            has_checksum,
            is_from_etcd,
            omitted_list,
        })
    }

    /// Returns whether the file has a checksum. Without one, a corrupted value goes unnoticed.
    #[must_use]
    pub const fn has_checksum(&self) -> bool {
        self.has_checksum
    }

    /// Returns whether etcd has saved the file, as opposed to paxosd.
    #[must_use]
    pub const fn is_from_etcd(&self) -> bool {
        self.is_from_etcd
    }

    /// Describes the list of values that the file lacks, if a paxosd cluster with values saved it.
    #[must_use]
    pub const fn omitted_list(&self) -> Option<OmittedList> {
        self.omitted_list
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
    pub const fn compacted(&self) -> u64 {
        self.compacted_revision
    }

    /// Iterates over the last version of each key before the compacted revision, and then over all
    /// later changes. The flag of each item says whether it is the current version of its key.
    ///
    /// # Errors
    /// When the database is damaged.
    pub fn history(
        &mut self,
    ) -> Result<impl Iterator<Item = Result<(KeyValue, bool), SavedError>>, SavedError> {
        self.versions(|need| need != Need::Nothing)
    }

    /// Reads the users and roles.
    ///
    /// # Errors
    /// When the database is damaged.
    pub fn users(&mut self) -> Result<Table, SavedError> {
        StoredUsers::read(&mut self.database).map(StoredUsers::into_table)
    }

    /// Iterates over the current version of each key, in the order in which they were written.
    ///
    /// # Errors
    /// When the file cannot be read any more.
    pub fn keys(
        &mut self,
    ) -> Result<impl Iterator<Item = Result<KeyValue, SavedError>>, SavedError> {
        let versions = self.versions(|need| need == Need::Current)?;
        Ok(versions.map(|version| version.map(|(key, _)| key)))
    }

    /// Iterates over the versions whose need passes `is_wanted`. The flag of each item says whether
    /// it is the current version of its key.
    fn versions(
        &mut self,
        is_wanted: fn(Need) -> bool,
    ) -> Result<impl Iterator<Item = Result<(KeyValue, bool), SavedError>>, SavedError> {
        let pairs = self.database.bucket(KEYS_BUCKET)?.zip(&self.needs);
        let wanted = pairs.filter(move |(pair, need)| pair.is_err() || is_wanted(**need));
        Ok(wanted.map(|(pair, need)| {
            let (mut stored_key, value) = pair?;
            let mut version = KeyValue::decode(value)?;
            if is_deletion(&stored_key) {
                version.mod_revision = stored_key.get_i64();
            }
            Ok((version, *need == Need::Current))
        }))
    }
}

/// Returns the revision of the last compaction, even if etcd has not finished that compaction.
pub(crate) fn read_compacted_revision(
    database: &mut Reader<impl Read + Seek>,
) -> Result<u64, BoltError> {
    let mut compacted = 0;
    for pair in database.bucket(META_BUCKET)? {
        let (name, mut stored_key) = pair?;
        if COMPACTED_REVISION_META_KEYS.iter().any(|known| name == known.as_bytes()) {
            compacted = compacted.max(stored_key.try_get_u64().unwrap_or(0));
        }
    }
    Ok(compacted)
}

/// Reads the bucket of keys. Returns what each version is needed for, and the last revision.
fn classify_versions(
    database: &mut Reader<impl Read + Seek>,
    compacted: u64,
) -> Result<(Vec<Need>, u64), SavedError> {
    let first_readable = revision_key(Revision::new(compacted), 0);
    let mut needs = Vec::new();
    // For each existing key, the position of its newest version in `needs`.
    let mut newest = BTreeMap::new();
    let mut revision = 0;
    let mut last = Bytes::new();
    for pair in database.bucket(KEYS_BUCKET)? {
        let (stored_key, value) = pair?;
        if stored_key <= last {
            return Err(SavedError::Disordered);
        }
        let key = KeyValue::decode(value)?.key;
        revision = stored_key.clone().try_get_u64().unwrap_or(revision);
        let past = if stored_key >= first_readable { Need::History } else { Need::Nothing };
        let (need, replaced) = if key.is_empty() {
            // etcd's restore with `--bump-revision` leaves a version with an empty key behind.
            (Need::Nothing, None)
        } else if is_deletion(&stored_key) {
            (past, newest.remove(&*key))
        } else {
            (Need::Current, newest.insert(key.to_vec(), needs.len()))
        };
        if let Some(replaced) = replaced.and_then(|position| needs.get_mut(position)) {
            *replaced = past;
        }
        needs.push(need);
        last = stored_key;
    }
    Ok((needs, revision))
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
