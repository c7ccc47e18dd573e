//! Passes the log entries from a given list index on to a visitor, from memory or from disk.

use bytes::Bytes;
use paxosd_core::paxos::log_file::{StoredEntry, ValueAt};
use paxosd_core::types::Index;

use super::{Missing, ValueSource, missing_values_error};
use crate::learner::{Call, LearnerHandle};

/// Consumes the entries of the log in order.
pub(in crate::learner) trait EntryVisitor: Send + 'static {
    /// Returns the index of the next value that the visitor wants.
    fn next_index(&self) -> Index;

    /// Handles an entry, whose values may all lie before the wanted one. Returns whether the
    /// visitor wants the following entry too.
    fn visit(&mut self, entry: &StoredEntry) -> bool;
}

/// Finds the value at `index`.
struct ValueSearch {
    index: Index,
    found: Option<ValueAt>,
}

impl LearnerHandle {
    /// Passes some entries to `visitor`, from the one with its next value on, and returns the
    /// visitor. The visit ends at the index `until` at the latest, but often earlier. All values
    /// before `until` must be delivered. Returns `None` if the node is stopping.
    ///
    /// The result is an error if the next value was deleted, or the log cannot be read. The visitor
    /// may have seen some entries before that.
    pub(in crate::learner) async fn visit_entries<V: EntryVisitor>(
        &self,
        mut visitor: V,
        until: Index,
    ) -> Option<(V, Result<(), Missing>)> {
        loop {
            let from = visitor.next_index();
            let (mark, until) = match self.ask(|reply| Call::Find(from, until, reply)).await?.place
            {
                ValueSource::Deleted(oldest) => {
                    return Some((visitor, Err(Missing::Deleted { from, oldest })));
                }
                ValueSource::Memory(entries) => {
                    entries.iter().all(|entry| visitor.visit(entry));
                    return Some((visitor, Ok(())));
                }
                ValueSource::Disk(mark, until) => (mark, until),
            };
            let scan = self.run_blocking_read(move |learner| {
                let mut wants_more = true;
                let scanned = learner.scan_values(mark, |entry| {
                    wants_more = visitor.visit(&entry) && visitor.next_index() < until;
                    wants_more
                });
                (visitor, scanned.map(|()| wants_more))
            });
            let scanned;
            (visitor, scanned) = scan.await?;
            let has_advanced = visitor.next_index() > from;
            let result = match scanned {
                // The values were moved or deleted after they were located.
                Err(_) if self.is_deleted(mark) && has_advanced => Ok(()),
                Err(_) if self.is_deleted(mark) => continue,
                Err(error) => Err(Missing::Unreadable(error)),
                // The file has ended before the wanted value.
                Ok(true) if !has_advanced => Err(Missing::Unreadable(missing_values_error(mark))),
                Ok(_) => Ok(()),
            };
            return Some((visitor, result));
        }
    }

    /// Returns the value at `index`, which must be delivered, with an empty text. Returns `None` if
    /// the node is stopping.
    pub(crate) async fn details_at(&self, index: Index) -> Option<Result<ValueAt, Missing>> {
        let search = ValueSearch { index, found: None };
        let (search, read) = self.visit_entries(search, index.next()).await?;
        match read {
            Ok(()) => search.found.map(Ok),
            Err(missing) => Some(Err(missing)),
        }
    }
}

impl EntryVisitor for ValueSearch {
    fn next_index(&self) -> Index {
        if self.found.is_some() { self.index.next() } else { self.index }
    }

    fn visit(&mut self, entry: &StoredEntry) -> bool {
        let value = entry.stored_in(self.index, self.index.next()).pop();
        self.found = value.map(|value| ValueAt { value: Bytes::new(), ..value });
        self.found.is_none()
    }
}
