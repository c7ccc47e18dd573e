//! Serves the watches that are catching up from the history.
//!
//! Each flush reads one page of the history, which bounds the time that the learner spends here.
//! All watches whose position lies in that page share the read.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::index::WatchIndex;
use super::stream::WatchKey;
use super::{Effect, Hub};
use crate::types::Revision;
use crate::types::planted::{Bug, planted};
use crate::watch::{FromHub, History};

impl Hub {
    /// Reads one page of past revisions, and sends it to all watches whose next revision lies in
    /// that page. Returns `true` if the page was postponed because it has more than `changes_max`
    /// changes.
    pub(super) fn catch_up_by_one_page(
        &mut self,
        changes_max: usize,
        store: &impl History,
        out: &mut Vec<Effect>,
    ) -> bool {
        let mut readers = self.watches_ready_to_catch_up();
        readers.retain(|&(next, key)| {
            if next < store.compacted() {
                self.end_watch_as_compacted(key, store, out);
                return false;
            }
            !self.mark_caught_up_if_complete(key, out)
        });
        // Go round-robin through the watches' next revisions, so that a watch that is far behind
        // does not hold up the others.
        let positions = readers.iter().map(|(next, _)| *next);
        let later = positions.clone().filter(|next| *next > self.history_page_end).min();
        let Some(from) = later.or_else(|| positions.min()) else { return false };
        // Reading a page has a fixed cost for each watch that is catching up, so use longer pages
        // when there are many such watches.
        let (end, changes) =
            history_page_end(store, from, self.settings.page_changes.max(readers.len()));
        if changes > changes_max {
            return true;
        }
        self.history_page_end = end;
        let page = from..self.history_page_end;
        let readers = readers.into_iter().filter(|(next, _)| page.contains(next));
        for key in self.send_history_page(store, from, readers.map(|(_, key)| key).collect(), out) {
            if let Some(watcher) = self.watcher_mut(key) {
                watcher.next_revision = page.end;
            }
            self.mark_caught_up_if_complete(key, out);
        }
        false
    }

    /// Marks a watch as caught up if it has received everything through `self.revision`. It then
    /// gets each new revision as that is applied. Returns whether the watch has caught up.
    pub(super) fn mark_caught_up_if_complete(
        &mut self,
        key: WatchKey,
        out: &mut Vec<Effect>,
    ) -> bool {
        let Some(stream) = self.streams.get_mut(&key.stream) else { return false };
        let Some(watcher) = stream.watchers.get_mut(&key.number) else { return false };
        let promotes_early =
            planted(Bug::CurrentTooEarly) && watcher.next_revision == self.revision;
        if watcher.next_revision <= self.revision && !promotes_early {
            return false;
        }
        if planted(Bug::CurrentTooLate) {
            watcher.next_revision = watcher.next_revision.max(self.revision.plus(2));
        }
        stream.watches_catching_up.remove(&key.number);
        self.caught_up_watches.insert(&watcher.watch.keys, key);
        out.push(key.stream.send_effect(FromHub::Current(key.id(), watcher.next_revision)));
        true
    }

    /// Marks a watch as catching up from the revision `from`, or from its own start if that is
    /// later. The watch must already have been removed from `caught_up_watches`.
    pub(super) fn mark_catching_up(
        &mut self,
        key: WatchKey,
        from: Revision,
        out: &mut Vec<Effect>,
    ) {
        let Some(stream) = self.streams.get_mut(&key.stream) else { return };
        let Some(watcher) = stream.watchers.get_mut(&key.number) else { return };
        watcher.next_revision = watcher.next_revision.max(from);
        stream.watches_catching_up.insert(key.number);
        self.streams_to_flush.insert(key.stream);
        out.push(key.stream.send_effect(FromHub::Behind(key.id(), watcher.next_revision)));
    }

    /// Returns the watches that are catching up and that flow control allows to receive more, each
    /// with its next revision.
    fn watches_ready_to_catch_up(&self) -> Vec<(Revision, WatchKey)> {
        let streams =
            self.streams_to_flush.iter().filter_map(|key| self.streams.get_key_value(key));
        let streams = streams.filter(|(_, stream)| stream.can_catch_up(&self.settings));
        let readers = streams.flat_map(|(key, stream)| {
            let behind = stream
                .watches_catching_up
                .iter()
                .filter_map(|number| stream.watchers.get_key_value(number));
            behind.map(|(number, watcher)| (watcher.next_revision, key.watch_key(*number)))
        });
        readers.collect()
    }

    /// Sends the revisions from `from` up to `self.history_page_end` to the watches in `readers`.
    /// Returns the watches that received the whole page without being stopped by flow control.
    fn send_history_page(
        &mut self,
        store: &impl History,
        from: Revision,
        mut readers: BTreeSet<WatchKey>,
        out: &mut Vec<Effect>,
    ) -> BTreeSet<WatchKey> {
        let mut index = WatchIndex::default();
        for &key in &readers {
            if let Some(watcher) = self.watcher_mut(key) {
                index.insert(&watcher.watch.keys, key);
            }
        }
        for (revision, entries) in store.written_from(from) {
            if revision >= self.history_page_end || index.is_empty() {
                break;
            }
            // Finding the previous version of a key costs a lookup, so do that only for a revision
            // that matches a watch.
            if entries.iter().any(|entry| index.contains(entry.key().as_bytes())) {
                let changes = Arc::new(store.with_previous(revision, entries));
                for stopped in self.send_revision(&changes, &mut index, out) {
                    readers.remove(&stopped);
                }
            }
        }
        readers
    }

    /// Ends a watch because the revisions that it still needs have been compacted.
    fn end_watch_as_compacted(
        &mut self,
        key: WatchKey,
        store: &impl History,
        out: &mut Vec<Effect>,
    ) {
        self.remove_watch(key);
        let revision = self.revision;
        let oldest = store.compacted();
        out.push(key.stream.send_effect(FromHub::Compacted { id: key.id(), revision, oldest }));
    }
}

/// Returns the first revision after a page that begins at `from` and has about `changes_max`
/// changes. Also returns the actual number of changes, which can be far higher, because a page has
/// only whole revisions.
fn history_page_end(store: &impl History, from: Revision, changes_max: usize) -> (Revision, usize) {
    let mut changes = 0;
    for (revision, entries) in store.written_from(from) {
        if changes >= changes_max {
            return (revision, changes);
        }
        changes += entries.len();
    }
    (store.revision().next(), changes)
}
