//! Multi-version storage: all versions of all keys, as far back as the history is kept.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::{iter, mem};

use imbl::OrdMap;

use super::author::Signatures;
use super::history::History;
use super::{Attribution, Author, Entry, Key, KeyRange};
use crate::types::Revision;
use crate::types::planted::{Bug, planted};

/// The current keys, their older versions, and the changes of each revision.
///
/// A compaction only moves `compacted`. The data that it leaves behind in `superseded` and
/// `changes` is freed in steps, at a pace that differs between learners. So no result, size or
/// snapshot may depend on whether that data is still there.
#[derive(Debug, Clone)]
pub(super) struct Versions {
    /// The newest revision.
    revision: Revision,
    /// The first revision that can be read. Earlier revisions are compacted.
    compacted: Revision,
    /// The newest version of each key that exists.
    newest: OrdMap<Key, Entry>,
    /// Versions that were replaced, and deletions, by the revision that wrote them. If a revision
    /// has both put and deleted a key, only its last change is here, since no read sees the others.
    superseded: OrdMap<(Key, Revision), Entry>,
    /// The changes of each revision, in order.
    changes: History,
    /// The progress of [`Versions::free`]: how many steps of garbage collection it has run on the
    /// oldest revision in `changes`. Each change of that revision takes two steps.
    freeing_steps_in_oldest_revision: usize,
    /// Memory that `newest` takes, in bytes.
    bytes: u64,
    /// The wrapping sum of the digests of the entries in `newest`.
    digest_sum: u64,
    /// How much memory of old versions was released since the store was loaded.
    freed_memory: FreedMemory,
    /// The signatures that new versions share with earlier versions of the same writer.
    signatures: Signatures,
}

impl PartialEq for Versions {
    fn eq(&self, other: &Self) -> bool {
        let counts = |versions: &Self| {
            (versions.revision, versions.compacted, versions.bytes, versions.history_bytes())
        };
        let entries = |versions: &Self| {
            versions.clone().into_entries().map(|entry| (entry.author().clone(), entry))
        };
        counts(self) == counts(other) && entries(self).eq(entries(other))
    }
}

impl Eq for Versions {}

/// How much memory of old versions this store has released since it was loaded. This is not part of
/// the replicated state, and is ignored when stores are compared.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FreedMemory {
    /// The revision at which the store was loaded.
    pub(super) loaded_at_revision: Revision,
    /// How many bytes were released since the store was loaded.
    pub(super) bytes: u64,
}

impl Default for Versions {
    fn default() -> Self {
        Self {
            revision: Revision::FIRST,
            compacted: Revision::ZERO,
            newest: OrdMap::new(),
            superseded: OrdMap::new(),
            changes: History::default(),
            freeing_steps_in_oldest_revision: 0,
            bytes: 0,
            digest_sum: 0,
            freed_memory: FreedMemory::default(),
            signatures: Signatures::default(),
        }
    }
}

impl Versions {
    /// The newest revision.
    pub(super) const fn revision(&self) -> Revision {
        self.revision
    }

    /// The first revision that can be read.
    pub(super) const fn compacted(&self) -> Revision {
        self.compacted
    }

    /// Memory that the keys take, in bytes, without their history.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The sum of the digests of all keys.
    pub(super) const fn digest_sum(&self) -> u64 {
        self.digest_sum
    }

    /// Memory that the history takes, in bytes.
    pub(super) fn history_bytes(&self) -> u64 {
        let oldest = self.changes.oldest().filter(|_| planted(Bug::CountUntilFreed));
        self.changes.bytes_from(oldest.map_or(self.compacted, |it| it.revision))
    }

    /// Returns a byte counter for measuring growth. Read it before and after a request: the
    /// difference is what the request added to the keys and the history together.
    pub(super) const fn growth_counter_bytes(&self) -> u64 {
        self.bytes + self.changes.added_bytes()
    }

    /// Returns the earliest revision from which on the history takes at most `bytes`, or the newest
    /// revision if there is none.
    pub(super) fn first_revision_within(&self, bytes: u64) -> Revision {
        let fits = |first| first >= self.revision || self.changes.bytes_from(first) <= bytes;
        // A write usually compacts at most one old revision, so the result is near the oldest
        // revision. Search exponentially from there, and then bisect.
        let mut low = self.compacted;
        let mut high = self.compacted;
        let mut stride = 1;
        while !fits(high) {
            low = high.next();
            high = high.plus(stride).min(self.revision);
            stride *= 2;
        }
        while low < high {
            let middle = low.plus(high.beyond(low) / 2);
            if fits(middle) {
                high = middle;
            } else {
                low = middle.next();
            }
        }
        high
    }

    /// Returns how much memory this store has released since it was loaded.
    pub(super) const fn freed_memory(&self) -> FreedMemory {
        self.freed_memory
    }

    /// How many keys there are.
    pub(super) fn len(&self) -> usize {
        self.newest.len()
    }

    /// Returns the version of `key` at the revision `at`, or `None` if the key did not exist then.
    pub(super) fn get(&self, key: &[u8], at: Revision) -> Option<&Entry> {
        let newest = self.newest.get(key);
        if newest.is_some_and(|entry| entry.modified() <= at) || at >= self.revision {
            return newest;
        }
        self.superseded_version_at(&(Key::new(key), at)).filter(|entry| !entry.is_deletion())
    }

    /// The version that the key of `entry` had before that revision, unless `entry` creates the key
    /// or that version is compacted.
    pub(super) fn previous(&self, entry: &Entry) -> Option<&Entry> {
        let before = entry.modified().previous();
        (before >= self.compacted && entry.head().version != 1)
            .then(|| self.get(entry.key().as_bytes(), before))?
    }

    /// Returns the versions and deletions of `key` up to the revision `at`, newest first. The last
    /// is the version that the key had at the compacted revision, even if older versions have not
    /// been freed yet.
    pub(super) fn versions_of(&self, key: Key, at: Revision) -> impl Iterator<Item = &Entry> {
        let version_at = move |at: Revision| {
            let newest = self.newest.get(&key).filter(|entry| entry.modified() <= at);
            let entry = newest.or_else(|| self.superseded_version_at(&(key.clone(), at)))?;
            let is_kept = entry.modified() > self.compacted
                || self.get(key.as_bytes(), self.compacted).map(Entry::modified)
                    == Some(entry.modified());
            is_kept.then_some(entry)
        };
        iter::successors(version_at(at), move |entry| version_at(entry.modified().previous()))
    }

    /// The keys in `keys` as they were at the revision `at`, in order.
    pub(super) fn range<'a>(
        &'a self,
        keys: &'a KeyRange,
        at: Revision,
    ) -> Box<dyn Iterator<Item = &'a Entry> + 'a> {
        if let KeyRange::One(key) = keys {
            return Box::new(self.get(key, at).into_iter());
        }
        let Some(bounds) = keys.bounds() else { return Box::new(iter::empty()) };
        let newest = self.newest.range::<_, [u8]>(bounds).map(|(_, entry)| entry);
        if at >= self.revision {
            return Box::new(newest);
        }
        // Merge `newest` and `superseded` one key at a time. Filtering each map by revision first
        // would be slow: the search for its next match could walk the whole rest of the range, for
        // every page of a read.
        let mut older = self.keys_with_superseded_versions(keys).peekable();
        let mut newest = newest.peekable();
        let versions = iter::from_fn(move || {
            let key =
                older.peek().copied().into_iter().chain(newest.peek().map(|it| it.key())).min()?;
            let has_older = older.next_if(|older_key| *older_key == key).is_some();
            let current =
                newest.next_if(|entry| entry.key() == key).filter(|entry| entry.modified() <= at);
            let earlier = || has_older.then(|| self.superseded_version_at(&(key.clone(), at)))?;
            Some(current.or_else(earlier))
        });
        Box::new(versions.flatten().filter(|entry| !entry.is_deletion()))
    }

    /// Returns the changes of each revision from `from` on, in order.
    pub(super) fn changes_from(
        &self,
        from: Revision,
    ) -> impl Iterator<Item = (Revision, &Arc<[Entry]>)> {
        self.changes
            .iter_from(from.max(self.compacted))
            .map(|changes| (changes.revision, &changes.entries))
    }

    /// Returns the version that each key had before the compacted revision, and then all later
    /// changes in order. The maps are shared copy-on-write with the live store. The iterator
    /// releases each part that it has passed, so that writes need not copy that part.
    pub(super) fn into_entries(self) -> impl Iterator<Item = Entry> {
        let entries = move || {
            let compacted = self.compacted;
            let predates_history = move |entry: &Entry| entry.modified() < compacted;
            // Leave out versions that are compacted but not yet freed, so that all learners produce
            // the same snapshot.
            let is_all_needed = !self.has_unfreed() || planted(Bug::SaveUnfreed);
            let is_needed = |entry: &Entry| {
                let needed = || self.get(entry.key().as_bytes(), compacted).map(Entry::modified);
                predates_history(entry) && (is_all_needed || needed() == Some(entry.modified()))
            };
            let older: Vec<_> =
                self.superseded.values().filter(|entry| is_needed(entry)).cloned().collect();
            let newest = self.newest.into_iter().map(|(_, entry)| entry).filter(predates_history);
            newest.chain(older).chain(self.changes.into_entries(compacted))
        };
        // Collecting `superseded` walks the whole history, so defer it to the thread that consumes
        // the iterator.
        iter::once_with(entries).flatten()
    }

    /// The newest version of each key.
    pub(super) fn newest(&self) -> impl Iterator<Item = &Entry> {
        self.newest.values()
    }

    /// The newest version of each key with `prefix`, in order.
    pub(super) fn newest_with_prefix(&self, prefix: &[u8]) -> impl Iterator<Item = &Entry> {
        let from = self.newest.range(Key::new(prefix)..).map(|(_, entry)| entry);
        from.take_while(|entry| entry.key().as_bytes().starts_with(prefix))
    }

    /// The replaced versions and the deletions of the keys with `prefix`, in the order of the keys.
    /// They include compacted versions that are not freed yet.
    pub(super) fn superseded_with_prefix(&self, prefix: &[u8]) -> impl Iterator<Item = &Entry> {
        let from = self.superseded.range((Key::new(prefix), Revision::ZERO)..);
        from.map(|(_, entry)| entry).take_while(|entry| entry.key().as_bytes().starts_with(prefix))
    }

    /// Raises the newest revision to `to` without changing any key.
    pub(super) fn skip_to(&mut self, to: Revision) {
        self.revision = self.revision.max(to);
    }

    /// Returns the author for new versions that are written with `attribution`.
    pub(super) fn author(&mut self, attribution: Attribution<'_>) -> Author {
        self.signatures.author(attribution)
    }

    /// Applies `changes` as `revision`. Calls `observe` with each change and the version that it
    /// replaces.
    ///
    /// The caller must compact the history to `history_bytes_max` before the next read. So a
    /// deletion that is larger than that limit need not keep the versions that it replaces, which
    /// would briefly double the memory.
    pub(super) fn commit(
        &mut self,
        revision: Revision,
        changes: Vec<Entry>,
        history_bytes_max: u64,
        mut observe: impl FnMut(&Entry, Option<Entry>),
    ) {
        assert!(revision >= self.revision, "revisions only rise");
        self.revision = revision;
        let mut replaced_bytes = 0;
        let mut has_deleted = false;
        let fits_history = History::history_bytes_lower_bound(&changes) <= history_bytes_max;
        for change in &changes {
            let replaced = self.apply_to_newest(change.clone());
            if let Some(before) = &replaced {
                replaced_bytes += bytes_of(before);
                if fits_history && before.modified() < revision {
                    self.store_superseded(
                        (before.key().clone(), before.modified()),
                        before.clone(),
                    );
                } else {
                    self.freed_memory.bytes += bytes_of(before);
                }
            }
            if change.is_deletion() {
                // Store a deletion in `superseded` only if that map has an older version of the
                // key, which the deletion must hide.
                let position = (change.key().clone(), revision);
                if fits_history && replaced.is_some()
                    || self.superseded_version_at(&position).is_some()
                {
                    self.store_superseded(position, change.clone());
                }
                has_deleted = true;
            } else if has_deleted {
                self.superseded.remove(&(change.key().clone(), revision));
            }
            observe(change, replaced);
        }
        self.changes.push(revision, changes, replaced_bytes);
    }

    /// Applies `entry` to `newest`, and returns the version that it replaces or deletes.
    fn apply_to_newest(&mut self, entry: Entry) -> Option<Entry> {
        let key = entry.key().clone();
        let before = if entry.is_deletion() {
            self.newest.remove(&key)
        } else {
            self.bytes += bytes_of(&entry);
            self.digest_sum = self.digest_sum.wrapping_add(entry.digest());
            self.newest.insert(key, entry)
        }?;
        self.bytes -= bytes_of(&before);
        // Recompute the digest. A stored digest would be faster, but would hide corruption that a
        // write copies from the old version into the new one.
        self.digest_sum = self.digest_sum.wrapping_sub(before.digest());
        Some(before)
    }

    /// Stores a replaced version or a deletion in `superseded`.
    fn store_superseded(&mut self, position: (Key, Revision), entry: Entry) {
        let replaced = self.superseded.insert(position, entry);
        assert!(replaced.is_none(), "a revision leaves one version of a key");
    }

    /// Removes a version from `superseded`, and counts its memory as released.
    fn free_superseded(&mut self, position: &(Key, Revision)) {
        if let Some(entry) = self.superseded.remove(position) {
            self.freed_memory.bytes += bytes_of(&entry);
        }
    }

    /// Makes the revisions before `to` unreadable. [`Versions::free`] frees their memory later.
    pub(super) fn compact(&mut self, to: Revision) {
        assert!(to <= self.revision, "what does not exist cannot be compacted");
        self.compacted = self.compacted.max(to);
    }

    /// Whether compacted versions may still be in memory.
    pub(super) fn has_unfreed(&self) -> bool {
        self.changes.oldest().is_some_and(|oldest| match oldest.revision.cmp(&self.compacted) {
            Ordering::Less => true,
            // The oldest revision is the compacted one. A watch may still begin there, so its
            // changes are kept, including deletions. Only the versions that those changes replaced
            // can be freed.
            Ordering::Equal => self.freeing_steps_in_oldest_revision < oldest.entries.len(),
            Ordering::Greater => false,
        })
    }

    /// Frees compacted versions, oldest first, in at most `steps` steps. Each change of a key takes
    /// two steps: one frees the version that the change replaced, and a later one frees the change
    /// itself.
    pub(super) fn free(&mut self, steps: u64) {
        for _ in 0..steps {
            let Some(oldest) = self.changes.oldest().filter(|_| self.has_unfreed()) else { return };
            let step = self.freeing_steps_in_oldest_revision;
            let length = oldest.entries.len();
            let change = oldest.entries.get(step % length).expect("a revision has changes").clone();
            self.freeing_steps_in_oldest_revision += 1;
            if step < length {
                self.free_replaced(&change);
            } else if change.is_deletion() {
                // The revision may have put the key again, and that version may still be needed.
                let position = (change.key().clone(), change.modified());
                if self.superseded.get(&position).is_some_and(Entry::is_deletion) {
                    self.free_superseded(&position);
                }
            }
            if self.freeing_steps_in_oldest_revision == 2 * length {
                self.changes.pop_oldest();
                self.freeing_steps_in_oldest_revision = 0;
            }
        }
    }

    /// Frees the version that `change` replaced. Earlier versions of the key are already freed.
    fn free_replaced(&mut self, change: &Entry) {
        if change.head().version == 1 {
            // The change created the key, so it replaced nothing.
            return;
        }
        let before = (change.key().clone(), change.modified().previous());
        if let Some(replaced) = self.superseded_version_at(&before).map(Entry::modified) {
            self.free_superseded(&(before.0, replaced));
        }
    }

    /// Returns the newest entry in `superseded` for the given key, at or before the given revision.
    fn superseded_version_at(&self, position: &(Key, Revision)) -> Option<&Entry> {
        let ((key, _), entry) = self.superseded.get_prev(position)?;
        (*key == position.0).then_some(entry)
    }

    /// The keys in `keys` that have older versions, in order.
    fn keys_with_superseded_versions<'a>(
        &'a self,
        keys: &'a KeyRange,
    ) -> impl Iterator<Item = &'a Key> {
        let mut next = (Key::new(keys.first()), Revision::ZERO);
        iter::from_fn(move || {
            let ((key, _), _) = self.superseded.get_next(&next)?;
            // Steps over all versions of this key, which may be many.
            next = (key.clone(), Revision::new(u64::MAX));
            keys.contains(key.as_bytes()).then_some(key)
        })
        .fuse()
    }
}

/// Rebuilds [`Versions`] from the entries of a snapshot: first the versions from before the
/// compacted revision, and then all changes in order.
#[derive(Debug)]
pub(super) struct Restoring {
    /// The keys and the history that were rebuilt so far.
    versions: Versions,
    /// The newest revision of the snapshot.
    revision: Revision,
    /// The lowest revision that the next changes may have.
    next_revision_min: Revision,
    /// The changes that have been collected so far for the current revision.
    changes: Vec<Entry>,
}

impl Restoring {
    /// Returns `None` if these revisions contradict each other.
    pub(super) fn new(revision: Revision, compacted: Revision) -> Option<Self> {
        let versions = Versions { compacted, ..Versions::default() };
        let restoring =
            Self { versions, revision, next_revision_min: compacted, changes: Vec::new() };
        (compacted <= revision && revision > Revision::ZERO).then_some(restoring)
    }

    /// Adds the next version. Returns `None` if the version is out of order or a duplicate.
    pub(super) fn add(&mut self, entry: Entry) -> Option<()> {
        let at = entry.modified();
        if at >= self.versions.compacted {
            if self.changes.first().is_some_and(|change| change.modified() != at) {
                self.commit()?;
            }
            self.changes.push(entry);
            return Some(());
        }
        // This version is older than the compacted revision. Each key may have only one such
        // version, and they must all come before the first change.
        let has_changes =
            !self.changes.is_empty() || self.next_revision_min > self.versions.compacted;
        (!has_changes && !entry.is_deletion() && self.versions.apply_to_newest(entry).is_none())
            .then_some(())
    }

    /// Adds the next version like [`Restoring::add`], and gives it its author.
    pub(super) fn add_with_author(&mut self, mut entry: Entry, by: Attribution<'_>) -> Option<()> {
        entry.set_author(self.versions.author(by));
        self.add(entry)
    }

    /// Applies the collected changes as one revision. Returns `None` if the revision is out of
    /// order, or puts or deletes a key twice in a row.
    fn commit(&mut self) -> Option<()> {
        let changes = mem::take(&mut self.changes);
        let Some(revision) = changes.first().map(Entry::modified) else { return Some(()) };
        let mut is_deleted = BTreeMap::new();
        let repeats = changes.iter().any(|change| {
            is_deleted.insert(change.key(), change.is_deletion()) == Some(change.is_deletion())
        });
        if revision < self.next_revision_min || revision > self.revision || repeats {
            return None;
        }
        self.next_revision_min = revision.next();
        self.versions.revision = revision;
        self.versions.commit(revision, changes, u64::MAX, |_, _| {});
        Some(())
    }

    /// Returns the rebuilt versions, or `None` if the changes of the last revision are invalid.
    pub(super) fn finish(mut self) -> Option<Versions> {
        self.commit()?;
        self.versions.revision = self.revision;
        self.versions.freed_memory.loaded_at_revision = self.revision;
        Some(self.versions)
    }
}

/// Merges two iterators that are sorted by key. If both have a key, the entry from `above` wins.
pub(super) fn merge_overlay<'a>(
    below: impl Iterator<Item = &'a Entry>,
    above: impl Iterator<Item = &'a Entry>,
) -> impl Iterator<Item = &'a Entry> {
    let mut below = below.peekable();
    let mut above = above.peekable();
    iter::from_fn(move || {
        let order = match (below.peek(), above.peek()) {
            (Some(below), Some(above)) => below.key().cmp(above.key()),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        if order.is_le() {
            let from_below = below.next();
            if order.is_lt() {
                return from_below;
            }
        }
        above.next()
    })
}

fn bytes_of(entry: &Entry) -> u64 {
    to_u64(entry.bytes())
}

/// Converts a length to `u64`.
pub(super) fn to_u64(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}
