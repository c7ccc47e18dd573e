//! Reads the keys and leases from a file of `etcdctl snapshot save`.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, SeekFrom};

use bytes::Buf as _;
use prost::{DecodeError, Message as _};
use sha2::{Digest as _, Sha256};

use super::{DELETED, HASH_BYTES, KEYS, LEASES, place};
use crate::etcd::bolt::{BoltError, Reader};
use crate::etcd::messages::{KeyValue, StoredLease};
use crate::types::Revision;

/// The length of a file with a checksum is this much more than a multiple of a sector.
const SECTOR_BYTES: u64 = 512;

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SavedError {
    /// The database cannot be read.
    #[error(transparent)]
    Database(#[from] BoltError),
    /// The end is missing.
    #[error("it is not complete")]
    Cut,
    /// The checksum is another one.
    #[error("it was changed or damaged since it was saved: its checksum is wrong")]
    Changed,
    /// A key or a lease cannot be read.
    #[error("it has something that is no key or lease of etcd: {0}")]
    Foreign(#[from] DecodeError),
}

impl From<io::Error> for SavedError {
    fn from(error: io::Error) -> Self {
        Self::Database(error.into())
    }
}

/// The keys and leases in a file. Only the names of the keys are in memory.
#[derive(Debug)]
pub struct Saved<R> {
    database: Reader<R>,
    /// The place of the newest version of each key.
    newest: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The newest revision.
    revision: u64,
    /// The time of each lease, in seconds.
    leases: BTreeMap<i64, i64>,
}

impl<R: Read + Seek> Saved<R> {
    /// Reads which keys there are. A file without a checksum is a copy of etcd's own database.
    ///
    /// # Errors
    /// When the file is damaged, or another kind of file.
    pub fn open(mut file: R) -> Result<Self, SavedError> {
        check(&mut file)?;
        let mut database = Reader::open(file)?;
        let (mut newest, mut revision) = (BTreeMap::new(), 0);
        for pair in database.bucket(KEYS)? {
            let (place, value) = pair?;
            let key = KeyValue::decode(value)?.key.to_vec();
            revision = place.clone().try_get_u64().unwrap_or(revision);
            if place.len() > self::place(Revision::ZERO, 0).len() && place.last() == Some(&DELETED)
            {
                newest.remove(&key);
            } else {
                newest.insert(key, place.to_vec());
            }
        }
        let mut leases = BTreeMap::new();
        for pair in database.bucket(LEASES)? {
            let lease = StoredLease::decode(pair?.1)?;
            leases.insert(lease.ID, lease.TTL);
        }
        Ok(Self { database, newest, revision, leases })
    }

    /// The newest revision.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// How long each lease lasts, in seconds.
    #[must_use]
    pub const fn leases(&self) -> &BTreeMap<i64, i64> {
        &self.leases
    }

    /// The keys, in the order in which they were written.
    ///
    /// # Errors
    /// When the file cannot be read any more.
    pub fn keys(
        &mut self,
    ) -> Result<impl Iterator<Item = Result<KeyValue, SavedError>>, SavedError> {
        let newest = &self.newest;
        Ok(self.database.bucket(KEYS)?.filter_map(|pair| {
            let read = pair.map_err(SavedError::from).and_then(|(place, value)| {
                let key = KeyValue::decode(value)?;
                let is_newest = newest.get(&key.key[..]).is_some_and(|it| place == it);
                Ok(is_newest.then_some(key))
            });
            read.transpose()
        }))
    }
}

/// Compares the checksum at the end, if there is one.
fn check(file: &mut (impl Read + Seek)) -> Result<(), SavedError> {
    let length = file.seek(SeekFrom::End(0))?;
    let hash_bytes = u64::try_from(HASH_BYTES).unwrap_or(u64::MAX);
    if length % SECTOR_BYTES == 0 {
        return Ok(());
    }
    if length % SECTOR_BYTES != hash_bytes {
        return Err(SavedError::Cut);
    }
    file.seek(SeekFrom::Start(0))?;
    let (mut hash, mut left) = (Sha256::new(), length - hash_bytes);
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
    if hash.finalize()[..] == expected[..] { Ok(()) } else { Err(SavedError::Changed) }
}
