//! Imports the keys and leases of another store, such as an etcd, into a new store.
//!
//! The keys keep their revisions, versions and leases. Their history can be imported too.

use std::collections::BTreeSet;

use super::leases::Leases;
use super::{
    Entry, Grant, Head, Key, LeaseId, NamedQuota, Quota, SKIP_REVISION_MAX, Store, TTL_SECONDS_MAX,
};
use super::{hash_entry_into, versions};
use crate::types::Revision;
use crate::types::xxh3::Hash128;

/// The highest revision that an imported store may have. It leaves space above for the revisions
/// that later restores skip.
const IMPORTED_REVISION_MAX: u64 = SKIP_REVISION_MAX / 2;

/// If the configuration sets no quota, the computed quota is rounded up to a multiple of this many
/// bytes.
const QUOTA_ROUNDING_BYTES: u64 = 1 << 30;

/// Why the keys of another store cannot be imported.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AdoptionError {
    /// The revision is so high that too few revisions are left above it.
    #[error("its revision {0} is too high")]
    Revision(Revision),
    /// A lease's time to live is above the maximum.
    #[error("its lease {0} has an impossible time to live")]
    Lease(LeaseId),
    /// A key is empty, occurs twice or out of order, or has impossible revisions.
    #[error("its key {0:?} has an impossible name, revision or version")]
    Key(Key),
    /// The newest revision puts or deletes a key twice.
    #[error("its newest revision has a key twice")]
    Twice,
    /// The keys fill the quota, so the store would refuse all writes.
    #[error("its keys take {bytes} bytes, and do not fit into the quota")]
    NoSpace {
        /// The memory that the keys and leases take.
        bytes: u64,
        /// A quota that would leave space for more keys, in bytes.
        enough_bytes: u64,
    },
}

/// An import in progress. Call [`Adoption::begin`], then [`Adoption::add`] for each key, and then
/// [`Adoption::finish`] to get the store.
#[derive(Debug)]
pub struct Adoption {
    /// The newest revision of the source store, at which the new store continues.
    revision: Revision,
    /// The imported leases, with the keys that were attached to them so far.
    leases: Leases,
    /// Builds the new store's keys and their history from the entries that were added so far.
    versions: versions::Restoring,
}

impl Adoption {
    /// Begins to import a store at `revision`, with the leases in `grants`. The leases' countdowns
    /// start only when the new cluster runs.
    ///
    /// # Errors
    /// When the revision or the time to live of a lease is too high.
    pub fn begin(
        revision: Revision,
        grants: impl IntoIterator<Item = Grant>,
    ) -> Result<Self, AdoptionError> {
        let revision = revision.max(Revision::FIRST);
        Self::with_history(revision, revision, grants)
    }

    /// Like [`Self::begin`], but for a store that can be read from the revision `compacted` on.
    /// First add one version of each key from before that revision, and then all changes in order.
    ///
    /// # Errors
    /// As [`Self::begin`].
    pub fn with_history(
        compacted: Revision,
        revision: Revision,
        grants: impl IntoIterator<Item = Grant>,
    ) -> Result<Self, AdoptionError> {
        let revision = revision.max(Revision::FIRST);
        let versions = versions::Restoring::new(revision, compacted)
            .filter(|_| revision.get() <= IMPORTED_REVISION_MAX)
            .ok_or(AdoptionError::Revision(revision))?;
        let mut leases = Leases::default();
        for Grant { lease, ttl } in grants {
            if ttl > TTL_SECONDS_MAX {
                return Err(AdoptionError::Lease(lease));
            }
            leases.start_or_renew(lease, ttl);
        }
        Ok(Self { revision, leases, versions })
    }

    /// Adds the current version of a key. The keys of the newest revision must be added last. If
    /// the key's lease does not exist, the key is imported without a lease: it would never have
    /// expired in the source store either.
    ///
    /// # Errors
    /// When the key or its metadata is invalid. The import cannot be continued then.
    pub fn add(&mut self, key: &[u8], head: Head, value: &[u8]) -> Result<(), AdoptionError> {
        let Head { created, modified, version, lease } = head;
        let is_valid = !key.is_empty()
            && (Revision::FIRST..=modified).contains(&created)
            && modified <= self.revision
            && (1..=IMPORTED_REVISION_MAX).contains(&version);
        let lease = lease.filter(|lease| self.leases.get(*lease).is_some());
        let key = Key::new(key);
        let entry = Entry::new(key.clone(), Head { lease, ..head }, value);
        if !is_valid || self.versions.add(entry).is_none() {
            return Err(AdoptionError::Key(key));
        }
        self.leases.reassign_key(&key, None, lease);
        Ok(())
    }

    /// Adds an old version of a key, one that is no longer current. A `head.version` of 0 stands
    /// for a deletion.
    ///
    /// # Errors
    /// As [`Self::add`].
    pub fn add_past(&mut self, key: &[u8], head: Head, value: &[u8]) -> Result<(), AdoptionError> {
        let key = Key::new(key);
        self.versions.add(Entry::new(key.clone(), head, value)).ok_or(AdoptionError::Key(key))
    }

    /// Returns the imported store. `named` has the quota settings from the configuration file. If
    /// it sets no size, the store gets the default size, or more if its keys need it.
    ///
    /// # Errors
    /// When the keys do not fit into the configured size.
    pub fn finish(self, named: NamedQuota) -> Result<Store, AdoptionError> {
        let versions = self.versions.finish().ok_or(AdoptionError::Twice)?;
        Store { versions, leases: self.leases, ..Store::default() }.with_imported_quota(named)
    }
}

impl Store {
    /// Gives an imported store its quota, as [`Adoption::finish`] does, and compacts the history
    /// that does not fit. Call this only on a store that no learner has seen.
    ///
    /// # Errors
    /// When the keys do not fit into the configured size.
    pub fn with_imported_quota(mut self, named: NamedQuota) -> Result<Self, AdoptionError> {
        let bytes = self.bytes();
        let enough_bytes = default_quota_for(bytes);
        self.set_quota(named.over(Quota { max_bytes: enough_bytes, ..Quota::NEW }));
        if self.usage().is_full() {
            return Err(AdoptionError::NoSpace { bytes, enough_bytes });
        }
        self.trim_history();
        Ok(self)
    }

    /// Returns every stored version of every key. First comes the version that each key had before
    /// the compacted revision, and then all later changes in order.
    pub fn all_versions(&self) -> impl Iterator<Item = Entry> + use<> {
        self.versions.clone().into_entries()
    }

    /// Whether a revision in the history changes a key twice, which needs format version 12.
    #[must_use]
    pub fn has_repeated_changes(&self) -> bool {
        self.entries_by_revision(self.compacted()).any(|(_, changes)| {
            changes.iter().map(Entry::key).collect::<BTreeSet<_>>().len() < changes.len()
        })
    }

    /// Lets the lease `id` of an imported store expire after `remaining_s` seconds, unless it is
    /// renewed. Call this only on a store that no learner has seen.
    pub fn shorten_imported_lease(&mut self, id: LeaseId, remaining_s: u64) {
        self.leases.shorten(id, remaining_s);
    }

    /// A hash over the newest keys, the leases, the quota, the users and the extent of the history.
    pub(crate) fn digest(&self) -> u128 {
        let mut hash = Hash128::default();
        let quota = self.quota.map_or([0, 0], |quota| [quota.max_bytes, quota.history_ms]);
        let users = self.users().is_used().then(|| self.users.digest());
        for number in [self.revision().get()].into_iter().chain(quota).chain(users) {
            hash.update(&number.to_le_bytes());
        }
        if self.compacted() < self.revision() {
            hash.update(&self.compacted().get().to_le_bytes());
            hash.update(&self.history_bytes().to_le_bytes());
        }
        for (id, lease) in self.leases.iter() {
            hash.update(&id.get().to_le_bytes());
            hash.update(&lease.ttl.to_le_bytes());
        }
        for entry in self.versions.newest() {
            hash_entry_into(&mut hash, entry);
        }
        hash.digest()
    }
}

/// Returns a quota, in bytes, of which `bytes` take at most two thirds.
fn default_quota_for(bytes: u64) -> u64 {
    (bytes + bytes / 2).next_multiple_of(QUOTA_ROUNDING_BYTES).max(Quota::NEW.max_bytes)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::kv::{KeyRange, Op, Put, Range, Refusal, Request, Txn};

    fn head(created: u64, modified: u64, version: u64, lease: i64) -> Head {
        let [created, modified] = [created, modified].map(Revision::new);
        Head { created, modified, version, lease: LeaseId::new(lease) }
    }

    fn lease() -> LeaseId {
        LeaseId::new(7).unwrap()
    }

    fn adoption() -> Adoption {
        Adoption::begin(Revision::new(90), [Grant { lease: lease(), ttl: 60 }]).unwrap()
    }

    fn adopted(keys: &[(&str, Head, &str)]) -> Result<Store, AdoptionError> {
        let mut adoption = adoption();
        for (key, head, value) in keys {
            adoption.add(key.as_bytes(), *head, value.as_bytes())?;
        }
        adoption.finish(NamedQuota::default())
    }

    fn heads(store: &Store) -> Vec<Head> {
        let all = store.range(&Range::of(KeyRange::From(vec![0].into()))).unwrap();
        all.entries.iter().map(|entry| *entry.head()).collect()
    }

    #[test]
    fn keys_continue_with_their_revisions_versions_and_leases() {
        let (a, b, c) = (head(2, 40, 9, 0), head(50, 50, 1, 7), head(3, 90, 2, 7));
        let mut store = adopted(&[("a", a, "1"), ("b", b, "2"), ("c", c, "3")]).unwrap();
        assert_eq!(heads(&store), [a, b, c]);
        let all = KeyRange::From(vec![0].into());
        assert_eq!(store.entries(&all, Some(Revision::new(89))).err(), Some(Refusal::Compacted));
        store.apply(&Request::Txn(Txn::of(vec![Op::Put(Put::new("a", "4"))]))).unwrap();
        store.apply(&Request::Revoke(lease())).unwrap();
        assert_eq!(heads(&store), [head(2, 91, 10, 0)]);
    }

    #[test]
    fn a_put_and_a_deletion_in_one_revision_are_both_imported() {
        let mut adoption = adoption();
        adoption.add_past(b"a", head(90, 90, 1, 0), b"1").unwrap();
        adoption.add_past(b"a", head(0, 90, 0, 0), b"").unwrap();
        let store = adoption.finish(NamedQuota::default()).unwrap();
        assert_eq!((store.len(), store.all_versions().count()), (0, 2));
        assert!(store.has_repeated_changes());
    }

    #[test]
    fn a_key_whose_lease_has_ended_has_none() {
        let store = adopted(&[("a", head(2, 2, 1, 8), "")]).unwrap();
        assert_eq!(heads(&store), [head(2, 2, 1, 0)]);
    }

    #[test]
    fn invalid_keys_revisions_and_leases_are_refused() {
        let good = head(2, 3, 2, 0);
        for keys in [
            &[("", good, "")][..],
            &[("a", head(0, 3, 1, 0), "")],
            &[("a", head(4, 3, 1, 0), "")],
            &[("a", head(2, 91, 1, 0), "")],
            &[("a", head(2, 3, 0, 0), "")],
            &[("a", head(2, 3, u64::MAX, 0), "")],
            &[("a", good, ""), ("a", good, "")],
            &[("a", head(2, 90, 2, 0), ""), ("b", good, "")],
        ] {
            assert_matches!(adopted(keys), Err(AdoptionError::Key(_)), "{keys:?}");
        }
        assert_eq!(adopted(&[("a", head(2, 90, 2, 0), ""); 2]), Err(AdoptionError::Twice));
        let high = Revision::new(IMPORTED_REVISION_MAX + 1);
        assert_eq!(Adoption::begin(high, []).err(), Some(AdoptionError::Revision(high)));
        let long = [Grant { lease: lease(), ttl: TTL_SECONDS_MAX + 1 }];
        let refused = Adoption::begin(Revision::FIRST, long).err();
        assert_eq!(refused, Some(AdoptionError::Lease(lease())));
    }

    #[test]
    fn a_configured_quota_is_used_and_must_fit_the_keys() {
        let finish = |max_bytes| {
            let mut adoption = adoption();
            adoption.add(b"a", head(2, 2, 1, 0), &vec![0; 1 << 20]).unwrap();
            adoption.finish(NamedQuota { max_bytes, history_ms: None })
        };
        assert_eq!(finish(None).unwrap().quota(), Some(Quota::NEW));
        assert_eq!(finish(Some(4 << 20)).unwrap().usage().total_bytes_max, 4 << 20);
        assert_matches!(finish(Some(1 << 20)), Err(AdoptionError::NoSpace { .. }));
    }

    #[test]
    fn the_default_quota_grows_with_the_keys() {
        assert_eq!(
            [0, 1 << 30, 2 << 30, 7 << 30].map(|bytes| default_quota_for(bytes) >> 30),
            [2, 2, 3, 11]
        );
    }

    #[test]
    fn other_keys_have_another_digest() {
        let digest = |head, value| adopted(&[("a", head, value)]).unwrap().digest();
        let first = digest(head(2, 3, 2, 0), "1");
        assert_eq!(first, digest(head(2, 3, 2, 0), "1"));
        assert_ne!(first, digest(head(2, 3, 2, 0), "2"));
        assert_ne!(first, digest(head(2, 4, 2, 0), "1"));
    }
}
