//! The source of past events for a watch that is catching up: the history of a store, or a copy of
//! its most recent part.

use std::collections::VecDeque;

use crate::kv::{Changes, Entry, Event, Store};
use crate::types::Revision;

/// The revisions that can still be watched.
pub trait History {
    /// The newest revision.
    fn revision(&self) -> Revision;

    /// The first revision that can be watched.
    fn compacted(&self) -> Revision;

    /// Returns the entries that each revision from `from` on wrote, in order.
    fn written_from(&self, from: Revision) -> impl Iterator<Item = (Revision, &[Entry])>;

    /// Turns one item of [`History::written_from`] into events, with the previous versions that are
    /// still available.
    fn with_previous(&self, revision: Revision, entries: &[Entry]) -> Changes;
}

impl History for Store {
    fn revision(&self) -> Revision {
        self.revision()
    }

    fn compacted(&self) -> Revision {
        self.compacted()
    }

    fn written_from(&self, from: Revision) -> impl Iterator<Item = (Revision, &[Entry])> {
        self.entries_by_revision(from)
    }

    fn with_previous(&self, revision: Revision, entries: &[Entry]) -> Changes {
        self.changes(revision, entries)
    }
}

/// A client node's copy of a learner's most recent changes. It is used if the learner's binary is
/// too old to serve watches, so that the client node can serve them itself.
#[derive(Debug)]
pub struct Mirror {
    /// This copy has every change from this revision through `revision`.
    first_revision: Revision,
    /// The newest revision that this copy covers.
    revision: Revision,
    /// The events of each revision in this copy, the oldest first.
    revisions: VecDeque<RevisionEvents>,
    /// The total size of the events in `revisions`.
    bytes: usize,
    /// The limit for `bytes`. The oldest revisions are dropped to stay within it.
    bytes_max: usize,
}

/// The events of one revision. `previous` has one item for each of the `entries`.
#[derive(Debug)]
struct RevisionEvents {
    revision: Revision,
    /// The versions of keys that the revision wrote, including deletions.
    entries: Vec<Entry>,
    /// For each of the `entries`, the previous version of its key, if there is one.
    previous: Vec<Option<Entry>>,
}

impl Mirror {
    /// Returns an empty mirror that starts after `revision`, and keeps the newest `bytes_max` bytes
    /// of events.
    #[must_use]
    pub const fn after(revision: Revision, bytes_max: usize) -> Self {
        Self {
            first_revision: revision.next(),
            revision,
            revisions: VecDeque::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Appends the `events` up to the revision `through`, skipping revisions that the mirror
    /// already has. Returns the appended revisions.
    pub fn extend(&mut self, events: &[Event], through: Revision) -> Vec<Changes> {
        let mut added = Vec::new();
        for events in events.chunk_by(|one, other| one.entry.modified() == other.entry.modified()) {
            let Some(revision) = events.first().map(|event| event.entry.modified()) else {
                continue;
            };
            if self.revision < revision && revision <= through {
                self.bytes += events.iter().map(Event::bytes).sum::<usize>();
                let pairs =
                    events.iter().map(|event| (event.entry.clone(), event.previous.clone()));
                let (entries, previous) = pairs.unzip();
                self.revisions.push_back(RevisionEvents { revision, entries, previous });
                added.push(Changes { revision, events: events.to_vec() });
            }
        }
        self.revision = self.revision.max(through);
        self.compact(self.first_revision);
        added
    }

    /// Prepends the revisions of `earlier` that precede those in this copy. Does nothing if that
    /// would leave a gap.
    pub fn prepend(&mut self, earlier: Self) {
        if earlier.revision.next() < self.first_revision {
            return;
        }
        for written in earlier
            .revisions
            .into_iter()
            .rev()
            .filter(|written| written.revision < self.first_revision)
        {
            self.bytes += written.bytes();
            self.revisions.push_front(written);
        }
        self.first_revision = self.first_revision.min(earlier.first_revision);
        self.compact(self.first_revision);
    }

    /// Drops the revisions before `to`, and then the oldest revisions until the mirror fits into
    /// its size limit.
    pub fn compact(&mut self, to: Revision) {
        self.first_revision = self.first_revision.max(to.min(self.revision.next()));
        while let Some(oldest) = self.revisions.front()
            && (oldest.revision < self.first_revision || self.bytes > self.bytes_max)
        {
            self.first_revision = self.first_revision.max(oldest.revision.next());
            self.bytes -= oldest.bytes();
            self.revisions.pop_front();
        }
    }

    fn revisions_from(&self, revision: Revision) -> impl Iterator<Item = &RevisionEvents> {
        self.revisions
            .range(self.revisions.partition_point(|written| written.revision < revision)..)
    }
}

impl History for Mirror {
    fn revision(&self) -> Revision {
        self.revision
    }

    fn compacted(&self) -> Revision {
        self.first_revision
    }

    fn written_from(&self, from: Revision) -> impl Iterator<Item = (Revision, &[Entry])> {
        self.revisions_from(from).map(|written| (written.revision, &written.entries[..]))
    }

    fn with_previous(&self, revision: Revision, entries: &[Entry]) -> Changes {
        let previous = self
            .revisions_from(revision)
            .take(1)
            .flat_map(|written| written.previous.iter().cloned());
        let events = entries.iter().cloned().zip(previous);
        Changes {
            revision,
            events: events.map(|(entry, previous)| Event { entry, previous }).collect(),
        }
    }
}

impl RevisionEvents {
    fn bytes(&self) -> usize {
        self.entries.iter().chain(self.previous.iter().flatten()).map(Entry::bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{KeyRange, Op, Put, Request, Txn, Watch};

    #[test]
    fn a_mirror_that_was_filled_in_two_parts_has_the_history_of_its_store() {
        let store = store_at(10);
        let mut mirror = mirror_of(&store, 7..=10, usize::MAX);
        mirror.prepend(mirror_of(&store, 2..=4, usize::MAX));
        assert_eq!(mirror.compacted().get(), 7, "revisions 5 and 6 would be missing");

        mirror.prepend(mirror_of(&store, 3..=8, usize::MAX));
        assert_eq!((mirror.compacted().get(), mirror.revision().get()), (3, 10));
        assert_eq!(all_from(&mirror, 3), all_from(&store, 3));
    }

    #[test]
    fn a_mirror_drops_its_oldest_revisions() {
        let store = store_at(10);
        let event_bytes = all_from(&store, 10)[0].events[0].bytes();
        let mut mirror = mirror_of(&store, 2..=10, 4 * event_bytes);
        assert_eq!(mirror.compacted().get(), 7);

        mirror.compact(Revision::new(9));
        assert_eq!(all_from(&mirror, 1), all_from(&store, 9));
    }

    fn store_at(revision: u64) -> Store {
        let mut store = Store::default();
        for number in 2..=revision {
            let put = Op::Put(Put::new("a", format!("{number:02}")));
            store.apply(&Request::Txn(Txn::of(vec![put]))).unwrap();
        }
        store
    }

    fn mirror_of(store: &Store, part: std::ops::RangeInclusive<u64>, bytes_max: usize) -> Mirror {
        let all = Watch { with_previous: true, ..Watch::of(KeyRange::prefix("".into())) };
        let events = store.events(&all, Revision::FIRST, usize::MAX).unwrap().events;
        let mut mirror = Mirror::after(Revision::new(part.start() - 1), bytes_max);
        assert_eq!(mirror.extend(&events, Revision::new(*part.end())).len(), part.count());
        mirror
    }

    fn all_from(history: &impl History, from: u64) -> Vec<Changes> {
        let written = history.written_from(Revision::new(from));
        written.map(|(revision, entries)| history.with_previous(revision, entries)).collect()
    }
}
