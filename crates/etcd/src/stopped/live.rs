//! Copies a database to which etcd is still writing, without taking a lock.
//!
//! bbolt overwrites no page of its last committed transaction. So whatever was read is valid if no
//! other transaction has been committed meanwhile. A busy etcd commits many times in a second, and
//! a large file cannot be read between two commits. The copy therefore proceeds in short batches,
//! and looks up the next key again after each commit.

use std::io::{self, Read, Seek};

use bytes::Bytes;

use super::database::{
    ALARMS_BUCKET, CLUSTER_BUCKET, MEMBERS_BUCKET, REMOVED_MEMBERS_BUCKET, open_complete, pairs_of,
};
use super::{Damage, FileName, StoppedError};
use crate::SavedError;
use crate::bolt::{Database, Pair, Reader};
use crate::snapshot::{
    AUTH_BUCKET, KEYS_BUCKET, LEASES_BUCKET, META_BUCKET, ROLES_BUCKET, USERS_BUCKET,
};

/// The buckets that are copied besides `META_BUCKET` and `KEYS_BUCKET`.
const OTHER_BUCKETS: [&str; 8] = [
    ALARMS_BUCKET,
    AUTH_BUCKET,
    ROLES_BUCKET,
    USERS_BUCKET,
    CLUSTER_BUCKET,
    LEASES_BUCKET,
    MEMBERS_BUCKET,
    REMOVED_MEMBERS_BUCKET,
];

/// A batch ends once it has this many bytes. After each interruption, it is half as long.
const BATCH_BYTES: usize = 256 << 10;

/// How often one batch is attempted.
const ATTEMPTS_MAX: u32 = 1000;

/// Returns a copy of the database in `file`. Each clone of `file` must have its own position.
///
/// The keys are those of the copy's consistent index, unless etcd compacts them meanwhile. Leases
/// and users may be slightly newer. So the copy is exact only if etcd is idle or stopped.
///
/// # Errors
/// When the file is damaged, or cannot be read.
pub fn copy_live_database(file: &(impl Read + Seek + Clone)) -> Result<Vec<u8>, StoppedError> {
    copy(file).map_err(|damage| damage.in_file(&FileName::Database))
}

fn copy(file: &(impl Read + Seek + Clone)) -> Result<Vec<u8>, Damage> {
    let (meta, last_key) = between_commits(file, |database, _| {
        Ok((pairs_of(database, META_BUCKET)?, database.last_key(KEYS_BUCKET)?))
    })?;
    let mut buckets = vec![(META_BUCKET, meta)];
    for name in OTHER_BUCKETS {
        buckets.push((name, copy_bucket(file, name, |_| true)?));
    }
    let keys = copy_bucket(file, KEYS_BUCKET, |key| Some(key) <= last_key.as_ref())?;
    buckets.push((KEYS_BUCKET, keys));
    let buckets = buckets.iter().map(|(name, pairs)| (*name, pairs.iter().cloned()));
    let database = Database::new(Vec::new(), buckets.collect());
    let mut bytes = Vec::with_capacity(usize::try_from(database.bytes()).unwrap_or(0));
    database.for_each(|part| bytes.extend_from_slice(&part));
    Ok(bytes)
}

/// Returns the pairs of a bucket, up to the first key that does not pass `is_wanted`.
fn copy_bucket(
    file: &(impl Read + Seek + Clone),
    name: &str,
    is_wanted: impl Fn(&Bytes) -> bool,
) -> Result<Vec<Pair>, Damage> {
    let mut pairs: Vec<Pair> = Vec::new();
    loop {
        let after = pairs.last().map_or_default(|(key, _)| key.clone());
        let batch = between_commits(file, |database, attempt| {
            let mut bytes_left = BATCH_BYTES.checked_shr(attempt).unwrap_or(0);
            let mut batch = Vec::new();
            for pair in database.bucket_after(name, &after)? {
                let (key, value) = pair?;
                bytes_left = bytes_left.saturating_sub(key.len() + value.len());
                batch.push((key, value));
                if bytes_left == 0 {
                    break;
                }
            }
            Ok(batch)
        })?;
        let keys = [&after].into_iter().chain(batch.iter().map(|(key, _)| key));
        if !keys.is_sorted_by(|one, next| one < next) {
            return Err(SavedError::Disordered.into());
        }
        let length_before = pairs.len();
        pairs.extend(batch.into_iter().take_while(|(key, _)| is_wanted(key)));
        if pairs.len() == length_before {
            return Ok(pairs);
        }
    }
}

/// Calls `read` until no commit interrupts it. Its second argument counts the earlier attempts.
fn between_commits<R: Read + Seek + Clone, T>(
    file: &R,
    read: impl Fn(&mut Reader<R>, u32) -> Result<T, Damage>,
) -> Result<T, Damage> {
    let last_commit = || Reader::open(file.clone()).map(|database| database.txid());
    for attempt in 0..ATTEMPTS_MAX {
        let before = last_commit()?;
        let result = open_complete(file.clone()).and_then(|mut it| read(&mut it, attempt));
        if last_commit()? == before {
            return result;
        }
    }
    Err(io::Error::other("etcd changes it too quickly").into())
}
