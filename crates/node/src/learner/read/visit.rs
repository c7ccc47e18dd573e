//! Passes the log entries from a given list index on to a visitor, from memory or from disk.

use paxosd_core::paxos::journal::JournalError;
use paxosd_core::paxos::log_file::{Mark, StoredEntry, ValueAt};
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

    /// Returns the later indices to which the visitor expects to jump, in ascending order. They are
    /// located in advance, because waking a thread for each would take longer than reading them.
    fn expected_jumps(&self) -> Vec<Index> {
        Vec::new()
    }

    /// Prepares for a jump to the next index, after [`visit`](Self::visit) has returned `false`.
    /// Returns whether the visitor wants to go on there.
    fn begin_jump(&mut self) -> bool {
        false
    }
}

/// The place on disk from which a value can be read.
struct DiskPlace {
    /// The index of the value.
    index: Index,
    mark: Mark,
    /// The scan must stop before this index.
    until: Index,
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
            let first = match self.locate(from, until).await? {
                ValueSource::Deleted(oldest) => {
                    return Some((visitor, Err(Missing::Deleted { from, oldest })));
                }
                ValueSource::Memory(entries) => {
                    entries.iter().all(|entry| visitor.visit(entry));
                    return Some((visitor, Ok(())));
                }
                ValueSource::Disk(mark, until) => DiskPlace { index: from, mark, until },
            };
            let mark = first.mark;
            let mut jumps: Vec<DiskPlace> = Vec::new();
            for index in visitor.expected_jumps() {
                let ValueSource::Disk(mark, until) = self.locate(index, until).await? else {
                    break;
                };
                // After a restart, a file has only one mark. The first scan adds more, so locate
                // this value again afterwards, instead of scanning the file once for each jump.
                if mark == jumps.last().unwrap_or(&first).mark {
                    break;
                }
                jumps.push(DiskPlace { index, mark, until });
            }
            let scan = self.run_blocking_read(move |learner| {
                let scanned = learner.scan_from(&first, &mut visitor);
                if matches!(scanned, Ok(false)) {
                    learner.follow_jumps(&jumps, &mut visitor);
                }
                (visitor, scanned)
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

    /// Asks the learner's task where the values from `from` on are stored.
    async fn locate(&self, from: Index, until: Index) -> Option<ValueSource> {
        Some(self.ask(|reply| Call::Find(from, until, reply)).await?.place)
    }

    /// Passes the entries at `place` to `visitor`. Returns whether the file has ended although the
    /// visitor wants more. Blocks.
    fn scan_from(
        &self,
        place: &DiskPlace,
        visitor: &mut impl EntryVisitor,
    ) -> Result<bool, JournalError> {
        let mut wants_more = true;
        self.scan_values(place.mark, place.index, |entry| {
            wants_more = visitor.visit(&entry) && visitor.next_index() < place.until;
            wants_more
        })?;
        Ok(wants_more)
    }

    /// Scans each of the places in `jumps`, for as long as `visitor` continues there. A failure is
    /// left to the next visit, which locates the value again. Blocks.
    fn follow_jumps(&self, jumps: &[DiskPlace], visitor: &mut impl EntryVisitor) {
        for place in jumps {
            if place.index < visitor.next_index() {
                continue;
            }
            let continues_here = place.index == visitor.next_index() && visitor.begin_jump();
            if !continues_here || !matches!(self.scan_from(place, visitor), Ok(false)) {
                return;
            }
        }
    }

    /// Returns the value at `index`, which must be delivered, in its stored form. Returns `None` if
    /// the node is stopping.
    pub(crate) async fn stored_value_at(&self, index: Index) -> Option<Result<ValueAt, Missing>> {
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
        self.found = entry.stored_in(self.index, self.index.next()).pop();
        self.found.is_none()
    }
}
