//! Reads the log entries that contain a range of the list's values, for a backup.

use paxosd_core::paxos::log_file::StoredEntry;
use paxosd_core::types::Index;

use super::{Missing, ValueSource, missing_values_error};
use crate::learner::{Call, LearnerHandle};

/// One call of `list_entries` stops after reading this many bytes of the log. The count begins at
/// the first entry that appended values to the replicated list.
const LOG_BYTES_PER_CALL_MAX: usize = 4 << 20;

impl LearnerHandle {
    /// Returns the next log entries that appended the values at the list indices `from` through
    /// `last`, and the index of the last returned value. The entries keep only the commands that
    /// appended values. Returns `None` if the node is stopping.
    ///
    /// `from` must be the first index of an entry, and `last` the last index of an entry.
    pub async fn list_entries(
        &self,
        from: Index,
        last: Index,
    ) -> Option<Result<(Vec<StoredEntry>, Index), Missing>> {
        loop {
            let mut found = FoundEntries { entries: Vec::new(), last_index: from.previous() };
            match self.ask(|reply| Call::Find(from, last.next(), reply)).await?.place {
                ValueSource::Deleted(oldest) => {
                    return Some(Err(Missing::Deleted { from, oldest }));
                }
                ValueSource::Memory(entries) => entries.iter().for_each(|entry| found.add(entry)),
                ValueSource::Disk(mark, until) => {
                    let read = self.read_log_blocking(mark, move |learner| {
                        let mut bytes = 0;
                        learner.scan_values(mark, from, |entry| {
                            found.add(&entry);
                            bytes += if found.entries.is_empty() { 0 } else { entry.batch.len() };
                            found.last_index.next() < until && bytes < LOG_BYTES_PER_CALL_MAX
                        })?;
                        if found.entries.is_empty() {
                            Err(missing_values_error(mark))
                        } else {
                            Ok(found)
                        }
                    });
                    found = match read.await? {
                        Ok(Some(found)) => found,
                        Ok(None) => continue,
                        Err(error) => return Some(Err(Missing::Unreadable(error))),
                    };
                }
            }
            // An empty result would make the caller loop forever, so return `None` instead.
            return (!found.entries.is_empty()).then_some(Ok((found.entries, found.last_index)));
        }
    }
}

/// The log entries that a read has found so far. Each has appended values to the replicated list.
struct FoundEntries {
    entries: Vec<StoredEntry>,
    /// The list index of the last value in `entries`.
    last_index: Index,
}

impl FoundEntries {
    /// Adds `entry` if it appended values that were not found yet. Keeps only the commands that
    /// appended those values.
    fn add(&mut self, entry: &StoredEntry) {
        if entry.first_index > self.last_index
            && let Some((entry, last)) = entry.list_only()
        {
            self.entries.push(entry);
            self.last_index = last;
        }
    }
}
