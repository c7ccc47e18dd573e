//! Finds the chains of an archive from the names of their objects, and deletes old chains.
//!
//! A chain is a full backup (its *base*) followed by increments. It is stored in a folder named
//! `CLUSTER-SLOT-RANDOM`: the cluster's id in 16 hexadecimal digits, the last slot of the base in
//! at least 12 decimal digits, and a random id in 16 hexadecimal digits.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;

use super::objects::{BASE_RESPONSE_NUMBER, ObjectId};
use super::{Bucket, Head, Tip};
use crate::types::planted::{Bug, planted};

/// The end of the name of a chain's *completion marker*. The archiver writes this object after it
/// has stored and verified the chain's full backup (the base). The marker contains the `Head` of
/// that backup.
const COMPLETION_MARKER_SUFFIX: &str = "/complete";

/// This many of a cluster's newest complete chains are kept, however old they are.
const KEPT_CHAINS_MIN: usize = 2;

/// An unfinished upload of a full backup counts as abandoned once it has stored no object for this
/// long.
const BASE_ABANDONED_AFTER_MS: u64 = 15 * 60 * 1000;

/// A folder in an archive with one full backup (the *base*) and the increments that follow it.
#[derive(Debug, Clone, Default)]
pub struct Chain {
    /// The name of the folder.
    pub name: String,
    /// The id of the cluster, which is the digest of its first epoch.
    pub cluster: u64,
    /// The total size of the chain's objects, in bytes.
    pub bytes: u64,
    /// When the chain's full backup was marked as stored and verified, in milliseconds since 1970.
    /// `None` until then.
    pub completed_ms: Option<u64>,
    /// When the chain's newest object was written, in milliseconds since 1970.
    pub(super) last_written_ms: u64,
    /// The chain's objects other than its completion marker, with their sizes in bytes.
    pub(super) objects: BTreeMap<ObjectId, u64>,
}

impl Chain {
    /// Lists all chains in the bucket. Objects whose names belong to no chain are ignored.
    ///
    /// # Errors
    /// When the bucket cannot be listed.
    pub fn all(bucket: &impl Bucket) -> io::Result<Vec<Self>> {
        let mut chains = BTreeMap::<String, Self>::new();
        for (name, bytes, at_ms) in bucket.list()? {
            let (folder, object_id) = ObjectId::parse_name(&name).unzip();
            let Some(folder) = folder.or_else(|| name.strip_suffix(COMPLETION_MARKER_SUFFIX))
            else {
                continue;
            };
            let Some(cluster) = cluster_of_chain_name(folder) else { continue };
            let new = || Self { name: folder.to_owned(), cluster, ..Self::default() };
            let chain = chains.entry(folder.to_owned()).or_insert_with(new);
            chain.bytes += bytes;
            chain.last_written_ms = chain.last_written_ms.max(at_ms);
            chain.completed_ms = chain.completed_ms.or(object_id.is_none().then_some(at_ms));
            chain.objects.extend(object_id.map(|object_id| (object_id, bytes)));
        }
        Ok(chains.into_values().collect())
    }

    /// Returns the description of the chain's full backup, which is stored in the completion
    /// marker.
    ///
    /// # Errors
    /// When the marker cannot be read.
    pub fn first_head(&self, bucket: &impl Bucket) -> io::Result<Head> {
        Head::read(&mut &*bucket.get(&completion_marker_name(&self.name))?)
    }

    /// Returns whether the object names show that a complete chain has lost an object. Only a
    /// replay can detect the loss of a whole increment, because an interrupted upload also leaves a
    /// gap in the numbers of the increments.
    #[must_use]
    pub fn lacks_object(&self) -> bool {
        let has_all_objects = |last: ObjectId| {
            last.objects_up_to_this().all(|object_id| self.objects.contains_key(&object_id))
        };
        self.completed_ms.is_some()
            && !(self.has_base() && self.last_object_of_each_response().all(has_all_objects))
    }

    /// Returns whether `folder` has the form of a chain's name.
    #[must_use]
    pub fn is_name(folder: &str) -> bool {
        cluster_of_chain_name(folder).is_some()
    }

    /// Returns the name of the chain's smallest object, other than its completion marker.
    #[must_use]
    pub fn smallest_object(&self) -> Option<String> {
        self.objects
            .iter()
            .min_by_key(|(_, size)| **size)
            .map(|(object_id, _)| object_id.name_in(&self.name))
    }

    /// Returns the last slot in the chain's full backup. The slot is taken from the chain's name,
    /// so this works without the encryption key.
    pub(super) fn base_slot(&self) -> u64 {
        parse_chain_name(&self.name).map_or(0, |(_, slot, _)| slot)
    }

    /// Returns the chain's id, which is the random part of its name.
    pub(super) fn id(&self) -> &str {
        parse_chain_name(&self.name).map_or("", |(.., id)| id)
    }

    /// Returns the name and the size of the object at `object_id`, if it exists.
    pub(super) fn object_name_and_size(&self, object_id: ObjectId) -> Option<(String, u64)> {
        Some((object_id.name_in(&self.name), *self.objects.get(&object_id)?))
    }

    /// Treats the chain as complete if it has all its objects except the completion marker. A
    /// restore needs no marker, because its replay verifies the full backup anyway.
    pub(super) fn completed_if_only_marker_missing(self) -> Self {
        let marked =
            Self { completed_ms: self.completed_ms.or(Some(self.last_written_ms)), ..self.clone() };
        if marked.lacks_object() { self } else { marked }
    }

    /// Returns whether the chain's full backup was uploaded up to its last object.
    fn has_base(&self) -> bool {
        self.last_object_of_each_response()
            .next()
            .is_some_and(|last| last.response_number == BASE_RESPONSE_NUMBER)
    }

    /// Returns the last object of the full backup and of each increment, in order. Interrupted
    /// uploads have no such object.
    pub(super) fn last_object_of_each_response(&self) -> impl DoubleEndedIterator<Item = ObjectId> {
        self.objects.keys().copied().filter(|object_id| object_id.is_last)
    }

    fn delete(&self, bucket: &impl Bucket) -> io::Result<()> {
        // Delete the marker first, so that a partly deleted chain never looks complete.
        if self.completed_ms.is_some() {
            bucket.delete(&[completion_marker_name(&self.name)])?;
        }
        bucket.delete(
            &self.objects.keys().map(|object_id| object_id.name_in(&self.name)).collect::<Vec<_>>(),
        )
    }
}

/// Deletes the chains of one cluster that have received no object since `before_ms`, and returns
/// their names. `own` is the chain that this archiver writes, and selects the cluster. That chain
/// and the two newest complete chains are always kept.
///
/// # Errors
/// When the bucket returns an error. A chain that was partly deleted is no longer complete.
pub fn expire(bucket: &impl Bucket, own: &str, before_ms: u64) -> io::Result<Vec<String>> {
    let mut chains = Chain::all(bucket)?;
    chains.retain(|chain| {
        Some(chain.cluster) == cluster_of_chain_name(own) || planted(Bug::ExpireOtherCluster)
    });
    let completed = |chain: &Chain| {
        chain
            .completed_ms
            .filter(|_| !chain.lacks_object())
            .or(planted(Bug::CountIncompleteChain).then_some(chain.last_written_ms))
    };
    chains.sort_by_key(|chain| Reverse(completed(chain)));
    let kept = chains.iter().take(KEPT_CHAINS_MIN).filter_map(completed).count();
    let mut deleted = Vec::new();
    for chain in chains.into_iter().skip(kept) {
        if chain.name != own && chain.last_written_ms < before_ms {
            chain.delete(bucket)?;
            deleted.push(chain.name);
        }
    }
    Ok(deleted)
}

/// Deletes the chain `own`, unless it is complete. Call this after a failed upload of its full
/// backup, because repeated failures would otherwise fill the bucket.
///
/// # Errors
/// When the bucket returns an error.
pub fn discard(bucket: &impl Bucket, own: &str) -> io::Result<()> {
    let chains = Chain::all(bucket)?;
    chains
        .iter()
        .filter(|chain| chain.name == own && chain.completed_ms.is_none())
        .try_for_each(|chain| chain.delete(bucket))
}

/// Deletes the unfinished full backups that killed archivers have left behind. Only chains of the
/// same cluster as the chain `own` are affected.
///
/// # Errors
/// When the bucket returns an error.
pub fn expire_broken(bucket: &impl Bucket, own: &str, now_ms: u64) -> io::Result<()> {
    let chains = Chain::all(bucket)?;
    // The bucket's clock may be behind ours, which would make all objects look old. So use the time
    // of its newest object as "now", if that is earlier.
    let newest_ms = chains.iter().map(|it| it.last_written_ms).max().unwrap_or(0);
    let before_ms = now_ms.min(newest_ms).saturating_sub(BASE_ABANDONED_AFTER_MS);
    let is_broken = |chain: &&Chain| chain.completed_ms.is_none() && !chain.has_base();
    let is_old = |chain: &&Chain| {
        Some(chain.cluster) == cluster_of_chain_name(own) && chain.last_written_ms < before_ms
    };
    chains.iter().filter(is_broken).filter(is_old).try_for_each(|chain| chain.delete(bucket))
}

/// Returns the name for a new chain whose full backup ends at the log position `tip`. `random` must
/// be unique to the writer.
pub(super) fn new_chain_name(tip: Tip, random: u64) -> String {
    format!("{:016x}-{:012}-{random:016x}", tip.cluster, tip.slot.get())
}

pub(super) fn completion_marker_name(chain: &str) -> String {
    format!("{chain}{COMPLETION_MARKER_SUFFIX}")
}

fn cluster_of_chain_name(chain: &str) -> Option<u64> {
    parse_chain_name(chain).map(|(cluster, ..)| cluster)
}

/// Parses the name of a chain into the cluster's id, the last slot of the chain's full backup, and
/// the chain's id.
fn parse_chain_name(chain: &str) -> Option<(u64, u64, &str)> {
    let [cluster, slot, random] = chain.split('-').collect::<Vec<_>>()[..] else { return None };
    let number = |field: &str| u64::from_str_radix(field, 16).ok().filter(|_| field.len() == 16);
    number(random).and(Some((number(cluster)?, slot.parse().ok()?, random)))
}
