//! Finds the chains of an archive by the names of their objects, and deletes the old ones.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;

use super::objects::{BASE, Place};
use super::{Bucket, Head, Tip};
use crate::types::{Bug, planted};

/// The object that says that the base of its chain was read back. It has the head of the base.
const MARKER: &str = "/complete";

/// So many of a cluster's newest complete chains stay, however old they are.
const KEPT_CHAINS: usize = 2;

/// An unfinished base that has got no object for so long has lost its archiver.
const ABANDONED_MS: u64 = 15 * 60 * 1000;

/// A folder with a base and its increments.
#[derive(Debug, Clone, Default)]
pub struct Chain {
    /// The name of the folder.
    pub name: String,
    /// The digest of its cluster's first epoch.
    pub cluster: u64,
    /// The size of all its objects.
    pub bytes: u64,
    /// When it became complete, in milliseconds since 1970.
    pub completed_ms: Option<u64>,
    /// When it got its last object.
    pub(super) written_ms: u64,
    /// With their sizes.
    pub(super) objects: BTreeMap<Place, u64>,
}

impl Chain {
    /// All chains. Objects with other names are left alone.
    ///
    /// # Errors
    /// When the bucket cannot be listed.
    pub fn all(bucket: &impl Bucket) -> io::Result<Vec<Self>> {
        let mut chains = BTreeMap::<String, Self>::new();
        for (name, bytes, at_ms) in bucket.list()? {
            let (folder, place) = Place::of(&name).unzip();
            let Some(folder) = folder.or_else(|| name.strip_suffix(MARKER)) else { continue };
            let Some(cluster) = cluster_in(folder) else { continue };
            let new = || Self { name: folder.to_owned(), cluster, ..Self::default() };
            let chain = chains.entry(folder.to_owned()).or_insert_with(new);
            (chain.bytes, chain.written_ms) = (chain.bytes + bytes, chain.written_ms.max(at_ms));
            chain.completed_ms = chain.completed_ms.or(place.is_none().then_some(at_ms));
            chain.objects.extend(place.map(|place| (place, bytes)));
        }
        Ok(chains.into_values().collect())
    }

    /// The head of the base of a complete chain.
    ///
    /// # Errors
    /// When its marker cannot be read.
    pub fn first_head(&self, bucket: &impl Bucket) -> io::Result<Head> {
        Head::read(&mut &*bucket.get(&marker_of(&self.name))?)
    }

    /// Whether the names show that an object is missing. Only a replay finds a missing increment:
    /// a response that broke off skips a number too.
    #[must_use]
    pub fn lacks_object(&self) -> bool {
        let is_whole = |last: Place| last.with_earlier().all(|it| self.objects.contains_key(&it));
        self.completed_ms.is_some() && !(self.has_base() && self.responses().all(is_whole))
    }

    /// Whether an archiver could have named a `folder` like this.
    #[doc(hidden)]
    #[must_use]
    pub fn is_name(folder: &str) -> bool {
        cluster_in(folder).is_some()
    }

    /// The name of its smallest object, other than the marker.
    #[doc(hidden)]
    #[must_use]
    pub fn smallest_object(&self) -> Option<String> {
        self.objects.iter().min_by_key(|(_, size)| **size).map(|(it, _)| it.name_in(&self.name))
    }

    /// The last slot of its base. The name tells it, also without the key.
    pub(super) fn base_slot(&self) -> u64 {
        fields_in(&self.name).map_or(0, |(_, slot, _)| slot)
    }

    /// The random part of its name.
    pub(super) fn id(&self) -> &str {
        fields_in(&self.name).map_or("", |(.., id)| id)
    }

    /// The name and the size of the object at `place`, if it exists.
    pub(super) fn object(&self, place: Place) -> Option<(String, u64)> {
        Some((place.name_in(&self.name), *self.objects.get(&place)?))
    }

    /// The chain as a restore sees it. A replay checks the base, so it needs no marker.
    pub(super) fn restorable(self) -> Self {
        let marked =
            Self { completed_ms: self.completed_ms.or(Some(self.written_ms)), ..self.clone() };
        if marked.lacks_object() { self } else { marked }
    }

    fn has_base(&self) -> bool {
        self.responses().next().is_some_and(|last| last.response == BASE)
    }

    /// The last object of each whole response, in order.
    pub(super) fn responses(&self) -> impl DoubleEndedIterator<Item = Place> {
        self.objects.keys().copied().filter(|place| place.is_last)
    }

    fn delete(&self, bucket: &impl Bucket) -> io::Result<()> {
        if self.completed_ms.is_some() {
            bucket.delete(&[marker_of(&self.name)])?;
        }
        bucket.delete(&self.objects.keys().map(|it| it.name_in(&self.name)).collect::<Vec<_>>())
    }
}

/// Deletes the chains of one cluster that have got no object since `before_ms`, and returns their
/// names. `own` is the chain that this archiver writes; it names the cluster.
///
/// # Errors
/// When the bucket refuses. A chain that has lost any object is no longer complete.
pub fn expire(bucket: &impl Bucket, own: &str, before_ms: u64) -> io::Result<Vec<String>> {
    let mut chains = Chain::all(bucket)?;
    chains.retain(|it| Some(it.cluster) == cluster_in(own) || planted(Bug::ExpireOtherCluster));
    let completed = |it: &Chain| {
        it.completed_ms
            .filter(|_| !it.lacks_object())
            .or(planted(Bug::CountIncompleteChain).then_some(it.written_ms))
    };
    chains.sort_by_key(|chain| Reverse(completed(chain)));
    let kept = chains.iter().take(KEPT_CHAINS).filter_map(completed).count();
    let mut deleted = Vec::new();
    for chain in chains.into_iter().skip(kept) {
        if chain.name != own && chain.written_ms < before_ms {
            chain.delete(bucket)?;
            deleted.push(chain.name);
        }
    }
    Ok(deleted)
}

/// Deletes the chain `own` unless it is complete. Otherwise, failing bases would fill the bucket.
///
/// # Errors
/// When the bucket refuses.
pub fn discard(bucket: &impl Bucket, own: &str) -> io::Result<()> {
    let chains = Chain::all(bucket)?;
    chains
        .iter()
        .filter(|it| it.name == own && it.completed_ms.is_none())
        .try_for_each(|it| it.delete(bucket))
}

/// Deletes the bases that killed archivers have left unfinished, in the cluster of the chain `own`.
///
/// # Errors
/// When the bucket refuses.
pub fn expire_broken(bucket: &impl Bucket, own: &str, now_ms: u64) -> io::Result<()> {
    let chains = Chain::all(bucket)?;
    // The clock of the bucket may be behind.
    let newest_ms = chains.iter().map(|it| it.written_ms).max().unwrap_or(0);
    let before_ms = now_ms.min(newest_ms).saturating_sub(ABANDONED_MS);
    let is_broken = |it: &&Chain| it.completed_ms.is_none() && !it.has_base();
    let is_old = |it: &&Chain| Some(it.cluster) == cluster_in(own) && it.written_ms < before_ms;
    chains.iter().filter(is_broken).filter(is_old).try_for_each(|it| it.delete(bucket))
}

/// The name of a chain whose base ends at `tip`. No two writers draw the same `random` number.
pub(super) fn name_for(tip: Tip, random: u64) -> String {
    format!("{:016x}-{:012}-{random:016x}", tip.cluster, tip.slot.get())
}

pub(super) fn marker_of(chain: &str) -> String {
    format!("{chain}{MARKER}")
}

fn cluster_in(chain: &str) -> Option<u64> {
    fields_in(chain).map(|(cluster, ..)| cluster)
}

/// The cluster, the slot and the random part in the name of a chain.
fn fields_in(chain: &str) -> Option<(u64, u64, &str)> {
    let [cluster, slot, random] = chain.split('-').collect::<Vec<_>>()[..] else { return None };
    let number = |field: &str| u64::from_str_radix(field, 16).ok().filter(|_| field.len() == 16);
    number(random).and(Some((number(cluster)?, slot.parse().ok()?, random)))
}
