//! All versions of all keys, as far back as history is kept.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::{iter, mem};

use imbl::OrdMap;

use super::history::History;
use super::{Entry, Key, KeyRange};
use crate::types::{Bug, Revision, planted};

/// The keys, and how they became what they are.
///
/// A compaction only moves `compacted`. What it leaves behind in `older` and `changes` is freed in
/// steps, at a pace that differs between learners. So nothing may show it.
#[derive(Debug, Clone)]
pub(super) struct Versions {
    revision: Revision,
    /// Earlier revisions cannot be read any more.
    compacted: Revision,
    /// The newest version of each key that exists.
    newest: OrdMap<Key, Entry>,
    /// Versions that were replaced, and deletions, by the revision that wrote them.
    older: OrdMap<(Key, Revision), Entry>,
    /// What each revision has changed.
    changes: History,
    /// How many steps of [`Versions::free`] the oldest of `changes` has had.
    freed_steps: usize,
    /// Memory that `newest` takes, in bytes.
    bytes: u64,
    /// The sum of the digests in `newest`.
    sum: u64,
    dropped: Dropped,
}

impl PartialEq for Versions {
    fn eq(&self, other: &Self) -> bool {
        let counts = |it: &Self| (it.revision, it.compacted, it.bytes, it.history_bytes());
        counts(self) == counts(other)
            && self.clone().into_entries().eq(other.clone().into_entries())
    }
}

impl Eq for Versions {}

/// What this store has dropped since it was loaded. It is no part of the
/// replicated state, so it makes no difference between two stores.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Dropped {
    /// The revision at which it was loaded.
    pub(super) since: Revision,
    pub(super) bytes: u64,
}

impl Default for Versions {
    fn default() -> Self {
        Self {
            revision: Revision::FIRST,
            compacted: Revision::ZERO,
            newest: OrdMap::new(),
            older: OrdMap::new(),
            changes: History::default(),
            freed_steps: 0,
            bytes: 0,
            sum: 0,
            dropped: Dropped::default(),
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
    pub(super) const fn sum(&self) -> u64 {
        self.sum
    }

    /// Memory that the history takes, in bytes.
    pub(super) fn history_bytes(&self) -> u64 {
        let oldest = self.changes.oldest().filter(|_| planted(Bug::CountUntilFreed));
        self.changes.bytes_from(oldest.map_or(self.compacted, |it| it.revision))
    }

    /// A number that rises by the bytes that each revision adds to keys and history together.
    pub(super) const fn grown_bytes(&self) -> u64 {
        self.bytes + self.changes.added_bytes()
    }

    /// The first revision from which the history takes at most `bytes`, or else the newest one.
    pub(super) fn first_within(&self, bytes: u64) -> Revision {
        let fits = |first| first >= self.revision || self.changes.bytes_from(first) <= bytes;
        // Most writes push out one revision or none, so the search begins with short strides.
        let (mut low, mut high, mut stride) = (self.compacted, self.compacted, 1);
        while !fits(high) {
            (low, high) = (high.next(), high.plus(stride).min(self.revision));
            stride *= 2;
        }
        while low < high {
            let middle = low.plus(high.beyond(low) / 2);
            (low, high) = if fits(middle) { (low, middle) } else { (middle.next(), high) };
        }
        high
    }

    /// What was dropped since this store was loaded.
    pub(super) const fn dropped(&self) -> Dropped {
        self.dropped
    }

    /// How many keys there are.
    pub(super) fn len(&self) -> usize {
        self.newest.len()
    }

    /// The version of `key` at the revision `at`.
    pub(super) fn get(&self, key: &[u8], at: Revision) -> Option<&Entry> {
        let newest = self.newest.get(key);
        if newest.is_some_and(|entry| entry.modified() <= at) || at >= self.revision {
            return newest;
        }
        self.older_version(&(Key::new(key), at)).filter(|entry| !entry.is_deletion())
    }

    /// The version that `entry` has replaced, unless there was none or it is compacted.
    pub(super) fn previous(&self, entry: &Entry) -> Option<&Entry> {
        let before = entry.modified().previous();
        (before >= self.compacted).then(|| self.get(entry.key().as_bytes(), before))?
    }

    /// The versions and deletions of `key` through the revision `at`, the newest first. They end
    /// with the version that it had at the compacted revision, however much is freed.
    pub(super) fn of_key(&self, key: Key, at: Revision) -> impl Iterator<Item = &Entry> {
        let through = move |at: Revision| {
            let newest = self.newest.get(&key).filter(|it| it.modified() <= at);
            let entry = newest.or_else(|| self.older_version(&(key.clone(), at)))?;
            let is_kept = entry.modified() > self.compacted
                || self.get(key.as_bytes(), self.compacted).map(Entry::modified)
                    == Some(entry.modified());
            is_kept.then_some(entry)
        };
        iter::successors(through(at), move |entry| through(entry.modified().previous()))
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
        // Both sides advance key by key. If one of them looked ahead for its next version of that
        // revision, each page of a read could walk the whole rest of the range.
        let (mut older, mut newest) = (self.older_keys(keys).peekable(), newest.peekable());
        let versions = iter::from_fn(move || {
            let key =
                older.peek().copied().into_iter().chain(newest.peek().map(|it| it.key())).min()?;
            let has_older = older.next_if(|it| *it == key).is_some();
            let current = newest.next_if(|it| it.key() == key).filter(|it| it.modified() <= at);
            let earlier = || has_older.then(|| self.older_version(&(key.clone(), at)))?;
            Some(current.or_else(earlier))
        });
        Box::new(versions.flatten().filter(|entry| !entry.is_deletion()))
    }

    /// What each revision from `from` on has changed, in order.
    pub(super) fn changes_from(
        &self,
        from: Revision,
    ) -> impl Iterator<Item = (Revision, &Arc<[Entry]>)> {
        self.changes.from(from.max(self.compacted)).map(|it| (it.revision, &it.entries))
    }

    /// The versions from before the compacted revision, one for each key, and then all changes. The
    /// iterator releases what it has passed, so that the running store need not copy it any more.
    pub(super) fn into_entries(self) -> impl Iterator<Item = Entry> {
        let entries = move || {
            let compacted = self.compacted;
            let is_oldest = move |entry: &Entry| entry.modified() < compacted;
            let is_all_needed = !self.has_unfreed() || planted(Bug::SaveUnfreed);
            let is_needed = |entry: &Entry| {
                let needed = || self.get(entry.key().as_bytes(), compacted).map(Entry::modified);
                is_oldest(entry) && (is_all_needed || needed() == Some(entry.modified()))
            };
            let older: Vec<_> = self.older.values().filter(|it| is_needed(it)).cloned().collect();
            let newest = self.newest.into_iter().map(|(_, entry)| entry).filter(is_oldest);
            newest.chain(older).chain(self.changes.into_entries(compacted))
        };
        // This walks the whole history, which the thread that reads the entries should do.
        iter::once_with(entries).flatten()
    }

    /// The newest version of each key.
    pub(super) fn newest(&self) -> impl Iterator<Item = &Entry> {
        self.newest.values()
    }

    /// The newest version of each key with `prefix`, in order.
    pub(super) fn newest_with(&self, prefix: &[u8]) -> impl Iterator<Item = &Entry> {
        let from = self.newest.range(Key::new(prefix)..).map(|(_, entry)| entry);
        from.take_while(|entry| entry.key().as_bytes().starts_with(prefix))
    }

    /// Leaves out all revisions before `to`.
    pub(super) fn skip_to(&mut self, to: Revision) {
        self.revision = self.revision.max(to);
    }

    /// Applies the changes of the next revision. `observe` gets each with the version before it.
    ///
    /// The caller must compact the history to `history_bytes_max` before anybody reads it. So a
    /// larger deletion need not keep what it replaces, which would double the memory for a moment.
    pub(super) fn commit(
        &mut self,
        (revision, changes): (Revision, Vec<Entry>),
        history_bytes_max: u64,
        mut observe: impl FnMut(&Entry, Option<Entry>),
    ) {
        assert!(revision >= self.revision, "revisions only rise");
        self.revision = revision;
        let mut replaced_bytes = 0;
        let is_readable = History::least_bytes_of(&changes) <= history_bytes_max;
        for change in &changes {
            let replaced = self.add(change.clone());
            if let Some(before) = &replaced {
                replaced_bytes += bytes_of(before);
                if is_readable {
                    self.keep((before.key().clone(), before.modified()), before.clone());
                } else {
                    self.dropped.bytes += bytes_of(before);
                }
            }
            if change.is_deletion() {
                // In `older`, a deletion only serves to hide the versions before it.
                let place = (change.key().clone(), revision);
                if is_readable && replaced.is_some() || self.older_version(&place).is_some() {
                    self.keep(place, change.clone());
                }
            }
            observe(change, replaced);
        }
        self.changes.push(revision, changes, replaced_bytes);
    }

    /// Returns the version that `entry` replaces.
    fn add(&mut self, entry: Entry) -> Option<Entry> {
        let key = entry.key().clone();
        let before = if entry.is_deletion() {
            self.newest.remove(&key)
        } else {
            self.bytes += bytes_of(&entry);
            self.sum = self.sum.wrapping_add(entry.digest());
            self.newest.insert(key, entry)
        }?;
        self.bytes -= bytes_of(&before);
        // A stored digest would be quicker, but would hide damage that a write copies from here.
        self.sum = self.sum.wrapping_sub(before.digest());
        Some(before)
    }

    fn keep(&mut self, place: (Key, Revision), entry: Entry) {
        let replaced = self.older.insert(place, entry);
        assert!(replaced.is_none(), "a revision changes a key once");
    }

    fn forget(&mut self, place: &(Key, Revision)) {
        if let Some(entry) = self.older.remove(place) {
            self.dropped.bytes += bytes_of(&entry);
        }
    }

    /// Revisions before `to` cannot be read any more. [`Versions::free`] frees their memory.
    pub(super) fn compact(&mut self, to: Revision) {
        assert!(to <= self.revision, "what does not exist cannot be compacted");
        self.compacted = self.compacted.max(to);
    }

    /// Whether compacted versions may still be in memory.
    pub(super) fn has_unfreed(&self) -> bool {
        self.changes.oldest().is_some_and(|oldest| match oldest.revision.cmp(&self.compacted) {
            Ordering::Less => true,
            // A watch may still begin at this revision, so its changes stay, deletions too.
            Ordering::Equal => self.freed_steps < oldest.entries.len(),
            Ordering::Greater => false,
        })
    }

    /// Frees compacted versions, oldest first. Each change takes two `steps`: one for the version
    /// that it has replaced, and a later one for itself.
    pub(super) fn free(&mut self, steps: u64) {
        for _ in 0..steps {
            let Some(oldest) = self.changes.oldest().filter(|_| self.has_unfreed()) else { return };
            let (step, length) = (self.freed_steps, oldest.entries.len());
            let change = oldest.entries.get(step % length).expect("a revision has changes").clone();
            self.freed_steps += 1;
            if step < length {
                self.forget_replaced(&change);
            } else if change.is_deletion() {
                self.forget(&(change.key().clone(), change.modified()));
            }
            if self.freed_steps == 2 * length {
                self.changes.pop();
                self.freed_steps = 0;
            }
        }
    }

    /// Forgets the version that `change` has replaced. Those before it are forgotten already.
    fn forget_replaced(&mut self, change: &Entry) {
        if change.head().version == 1 {
            return;
        }
        let before = (change.key().clone(), change.modified().previous());
        if let Some(replaced) = self.older_version(&before).map(Entry::modified) {
            self.forget(&(before.0, replaced));
        }
    }

    /// The newest of the older versions of a key through a revision.
    fn older_version(&self, place: &(Key, Revision)) -> Option<&Entry> {
        let ((key, _), entry) = self.older.get_prev(place)?;
        (*key == place.0).then_some(entry)
    }

    /// The keys in `keys` that have older versions, in order.
    fn older_keys<'a>(&'a self, keys: &'a KeyRange) -> impl Iterator<Item = &'a Key> {
        let mut next = (Key::new(keys.first()), Revision::ZERO);
        iter::from_fn(move || {
            let ((key, _), _) = self.older.get_next(&next)?;
            // Steps over all versions of this key, which may be many.
            next = (key.clone(), Revision::new(u64::MAX));
            keys.contains(key.as_bytes()).then_some(key)
        })
        .fuse()
    }
}

/// The versions of a snapshot, which come one by one: those from before the compacted revision, and
/// then all changes since.
#[derive(Debug)]
pub(super) struct Restoring {
    versions: Versions,
    /// The newest revision of the snapshot.
    revision: Revision,
    /// The first revision whose changes may follow.
    next: Revision,
    /// The changes of one revision, as far as they have come.
    changes: Vec<Entry>,
}

impl Restoring {
    /// Returns `None` if these revisions contradict each other.
    pub(super) fn new(revision: Revision, compacted: Revision) -> Option<Self> {
        let versions = Versions { compacted, ..Versions::default() };
        let restoring = Self { versions, revision, next: compacted, changes: Vec::new() };
        (compacted <= revision && revision > Revision::ZERO).then_some(restoring)
    }

    /// Adds the next version. Returns `None` if it has no place there.
    pub(super) fn add(&mut self, entry: Entry) -> Option<()> {
        let at = entry.modified();
        if at >= self.versions.compacted {
            if self.changes.first().is_some_and(|change| change.modified() != at) {
                self.commit()?;
            }
            self.changes.push(entry);
            return Some(());
        }
        let has_changes = !self.changes.is_empty() || self.next > self.versions.compacted;
        (!has_changes && !entry.is_deletion() && self.versions.add(entry).is_none()).then_some(())
    }

    /// Applies the changes of one revision.
    fn commit(&mut self) -> Option<()> {
        let changes = mem::take(&mut self.changes);
        let Some(here) = changes.first().map(Entry::modified) else { return Some(()) };
        let keys: BTreeSet<&Key> = changes.iter().map(Entry::key).collect();
        if here < self.next || here > self.revision || keys.len() < changes.len() {
            return None;
        }
        self.next = here.next();
        self.versions.revision = here;
        self.versions.commit((here, changes), u64::MAX, |_, _| {});
        Some(())
    }

    /// All versions, if they can belong together.
    pub(super) fn finish(mut self) -> Option<Versions> {
        self.commit()?;
        self.versions.revision = self.revision;
        self.versions.dropped.since = self.revision;
        Some(self.versions)
    }
}

/// The entries of both, in the order of the keys. If both have a key, the one `above` counts.
pub(super) fn overlaid<'a>(
    below: impl Iterator<Item = &'a Entry>,
    above: impl Iterator<Item = &'a Entry>,
) -> impl Iterator<Item = &'a Entry> {
    let (mut below, mut above) = (below.peekable(), above.peekable());
    iter::from_fn(move || {
        let order = match (below.peek(), above.peek()) {
            (Some(below), Some(above)) => below.key().cmp(above.key()),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        if order.is_le() {
            let hidden = below.next();
            if order.is_lt() {
                return hidden;
            }
        }
        above.next()
    })
}

fn bytes_of(entry: &Entry) -> u64 {
    count(entry.bytes())
}

pub(super) fn count(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}
