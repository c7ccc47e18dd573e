//! Watches that catch up: they share their passes over the history, one page in each flush.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::index::Index;
use super::stream::WatchKey;
use super::{Effect, Hub};
use crate::types::{Bug, Revision, planted};
use crate::watch::{FromHub, History};

impl Hub {
    /// Reads one page of the history, for all watches that have their position in it. Returns
    /// whether the page stays unread, because it has more than `changes_max` changes.
    pub(super) fn catch_up(
        &mut self,
        changes_max: usize,
        store: &impl History,
        out: &mut Vec<Effect>,
    ) -> bool {
        let mut readers = self.readers();
        readers.retain(|&(next, key)| {
            if next < store.compacted() {
                self.end_as_compacted(key, store, out);
                return false;
            }
            !self.promote(key, out)
        });
        // Positions take turns, so that a watch from long ago does not hold up the others.
        let positions = readers.iter().map(|(next, _)| *next);
        let later = positions.clone().filter(|next| *next > self.page_end).min();
        let Some(from) = later.or_else(|| positions.min()) else { return false };
        // Each page costs time for each reader, so many readers get long pages.
        let (end, changes) = page_end(store, from, self.settings.page_changes.max(readers.len()));
        if changes > changes_max {
            return true;
        }
        self.page_end = end;
        let page = from..self.page_end;
        let readers = readers.into_iter().filter(|(next, _)| page.contains(next));
        for key in self.read_page(store, from, readers.map(|(_, key)| key).collect(), out) {
            if let Some(watcher) = self.watcher(key) {
                watcher.next = page.end;
            }
            self.promote(key, out);
        }
        false
    }

    /// Makes a watch current if it has reached the hub's revision. Returns whether it has.
    pub(super) fn promote(&mut self, key: WatchKey, out: &mut Vec<Effect>) -> bool {
        let Some(stream) = self.streams.get_mut(&key.stream) else { return false };
        let Some(watcher) = stream.watchers.get_mut(&key.number) else { return false };
        let is_early = planted(Bug::CurrentTooEarly) && watcher.next == self.revision;
        if watcher.next <= self.revision && !is_early {
            return false;
        }
        if planted(Bug::CurrentTooLate) {
            watcher.next = watcher.next.max(self.revision.plus(2));
        }
        stream.behind.remove(&key.number);
        self.current.insert(&watcher.watch.keys, key);
        out.push(key.stream.send(FromHub::Current(key.id(), watcher.next)));
        true
    }

    /// A watch has left the index of current watches, and continues at `from` or its later start.
    pub(super) fn demote(&mut self, key: WatchKey, from: Revision, out: &mut Vec<Effect>) {
        let Some(stream) = self.streams.get_mut(&key.stream) else { return };
        let Some(watcher) = stream.watchers.get_mut(&key.number) else { return };
        watcher.next = watcher.next.max(from);
        stream.behind.insert(key.number);
        self.busy.insert(key.stream);
        out.push(key.stream.send(FromHub::Behind(key.id(), watcher.next)));
    }

    /// The watches that catch up and have credit, with their positions.
    fn readers(&self) -> Vec<(Revision, WatchKey)> {
        let streams = self.busy.iter().filter_map(|key| self.streams.get_key_value(key));
        let streams = streams.filter(|(_, stream)| stream.can_catch_up(&self.settings));
        let readers = streams.flat_map(|(key, stream)| {
            let behind = stream.behind.iter().filter_map(|it| stream.watchers.get_key_value(it));
            behind.map(|(number, watcher)| (watcher.next, key.watch(*number)))
        });
        readers.collect()
    }

    /// Offers the page that begins at `from` to `readers`. Returns those that took all of it.
    fn read_page(
        &mut self,
        store: &impl History,
        from: Revision,
        mut readers: BTreeSet<WatchKey>,
        out: &mut Vec<Effect>,
    ) -> BTreeSet<WatchKey> {
        let mut index = Index::default();
        for &key in &readers {
            if let Some(watcher) = self.watcher(key) {
                index.insert(&watcher.watch.keys, key);
            }
        }
        for (revision, entries) in store.written_from(from) {
            if revision >= self.page_end || index.is_empty() {
                break;
            }
            // Previous versions cost a lookup each, so only a revision that matches gets them.
            if entries.iter().any(|it| index.contains(it.key().as_bytes())) {
                let changes = Arc::new(store.with_previous(revision, entries));
                for stopped in self.offer(&changes, &mut index, out) {
                    readers.remove(&stopped);
                }
            }
        }
        readers
    }

    fn end_as_compacted(&mut self, key: WatchKey, store: &impl History, out: &mut Vec<Effect>) {
        self.remove_watch(key);
        let (revision, oldest) = (self.revision, store.compacted());
        out.push(key.stream.send(FromHub::Compacted { id: key.id(), revision, oldest }));
    }
}

/// The first revision after a page that begins at `from` and has about `changes_max` changes.
/// Also returns its changes, which can be far more: a page has whole revisions.
fn page_end(store: &impl History, from: Revision, changes_max: usize) -> (Revision, usize) {
    let mut changes = 0;
    for (revision, entries) in store.written_from(from) {
        if changes >= changes_max {
            return (revision, changes);
        }
        changes += entries.len();
    }
    (store.revision().next(), changes)
}
