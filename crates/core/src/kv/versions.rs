//! All versions of all keys, as far back as history is kept.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::{iter, mem};

use imbl::{OrdMap, Vector};

use super::{Entry, Key, KeyRange};
use crate::types::Revision;

/// Memory that history takes for each change, besides the versions that it keeps.
const CHANGE_BYTES: u64 = 128;

/// The keys, and how they became what they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Versions {
    revision: Revision,
    /// Earlier revisions cannot be read any more.
    compacted: Revision,
    /// The newest version of each key that exists.
    newest: OrdMap<Key, Entry>,
    /// Versions that were replaced, and deletions, by the revision that wrote them.
    older: OrdMap<(Key, Revision), Entry>,
    /// What each revision from `compacted` on has changed, in order.
    changes: Vector<(Revision, Arc<[Entry]>)>,
    /// Memory that `newest` takes, in bytes.
    bytes: u64,
    /// Memory that `older` and `changes` take, in bytes.
    history_bytes: u64,
    dropped: Dropped,
}

/// What this store has dropped since it was loaded. It is no part of the
/// replicated state, so it makes no difference between two stores.
#[derive(Debug, Clone, Copy, Default, Eq)]
pub(super) struct Dropped {
    /// The revision at which it was loaded.
    pub(super) since: Revision,
    pub(super) bytes: u64,
}

impl PartialEq for Dropped {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Default for Versions {
    fn default() -> Self {
        Self {
            revision: Revision::FIRST,
            compacted: Revision::ZERO,
            newest: OrdMap::new(),
            older: OrdMap::new(),
            changes: Vector::new(),
            bytes: 0,
            history_bytes: 0,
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

    /// Memory that the history takes, in bytes.
    pub(super) const fn history_bytes(&self) -> u64 {
        self.history_bytes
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
        // Each revision is in the queue at most once, so only its last entries need a look.
        let most = usize::try_from(self.revision.next().beyond(from)).unwrap_or(usize::MAX);
        let places = self.changes.len().saturating_sub(most)..self.changes.len();
        let last = places.filter_map(|place| self.changes.get(place));
        last.map(|(revision, changes)| (*revision, changes)).filter(move |(it, _)| *it >= from)
    }

    /// The versions from before the compacted revision, one for each key, and then all changes. The
    /// iterator releases what it has passed, so that the running store need not copy it any more.
    pub(super) fn into_entries(self) -> impl Iterator<Item = Entry> {
        let Self { compacted, newest, older, changes, .. } = self;
        let is_oldest = move |entry: &Entry| entry.modified() < compacted;
        let newest = newest.into_iter().map(|(_, entry)| entry).filter(is_oldest);
        let older: Vec<Entry> = older.values().filter(|entry| is_oldest(entry)).cloned().collect();
        newest.chain(older).chain(changes.into_iter().flat_map(|(_, changes)| changes.to_vec()))
    }

    /// The newest version of each key.
    pub(super) fn newest(&self) -> impl Iterator<Item = &Entry> {
        self.newest.values()
    }

    /// Leaves out all revisions before `to`.
    pub(super) fn skip_to(&mut self, to: Revision) {
        self.revision = self.revision.max(to);
    }

    /// Applies the changes of the next revision. `observe` gets each with the version before it.
    pub(super) fn commit(
        &mut self,
        revision: Revision,
        changes: Vec<Entry>,
        mut observe: impl FnMut(&Entry, Option<Entry>),
    ) {
        let is_new = self.changes.back().is_none_or(|(last, _)| revision > *last);
        assert!(is_new && revision >= self.revision, "revisions only rise");
        self.revision = revision;
        for change in &changes {
            observe(change, self.add(change.clone()));
            self.history_bytes += CHANGE_BYTES;
        }
        self.changes.push_back((revision, changes.into()));
    }

    /// Returns the version that `entry` replaces.
    fn add(&mut self, entry: Entry) -> Option<Entry> {
        let key = entry.key().clone();
        let before = if entry.is_deletion() {
            self.keep((key.clone(), entry.modified()), entry);
            self.newest.remove(&key)
        } else {
            self.bytes += bytes_of(&entry);
            self.newest.insert(key.clone(), entry)
        }?;
        self.bytes -= bytes_of(&before);
        self.keep((key, before.modified()), before.clone());
        Some(before)
    }

    fn keep(&mut self, place: (Key, Revision), entry: Entry) {
        self.history_bytes += bytes_of(&entry);
        let replaced = self.older.insert(place, entry);
        assert!(replaced.is_none(), "a revision changes a key once");
    }

    fn forget(&mut self, place: &(Key, Revision)) {
        if let Some(entry) = self.older.remove(place) {
            self.history_bytes -= bytes_of(&entry);
            self.dropped.bytes += bytes_of(&entry);
        }
    }

    /// Forgets what only reads of revisions before `to` need.
    pub(super) fn compact(&mut self, to: Revision) {
        assert!(to <= self.revision, "what does not exist cannot be compacted");
        let before = self.compacted;
        self.compacted = before.max(to);
        while let Some((revision, changes)) = self.changes.front().cloned()
            && revision <= to
        {
            if revision > before {
                self.forget_replaced(revision, &changes);
            }
            if revision == to {
                // A watch may still begin at this revision, so its changes stay, deletions too.
                break;
            }
            for change in changes.iter().filter(|change| change.is_deletion()) {
                self.forget(&(change.key().clone(), revision));
            }
            self.changes.pop_front();
            self.history_bytes -= CHANGE_BYTES * count(changes.len());
        }
    }

    /// Forgets the versions that `revision` has replaced. Those before them are forgotten already.
    fn forget_replaced(&mut self, revision: Revision, changes: &[Entry]) {
        for change in changes.iter().filter(|change| change.head().version != 1) {
            let before = (change.key().clone(), revision.previous());
            if let Some(replaced) = self.older_version(&before).map(Entry::modified) {
                self.forget(&(before.0, replaced));
            }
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
        self.versions.commit(here, changes, |_, _| {});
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
