//! Finds the newest values that match a filter, such as those written through one gateway, within
//! limits on their number and size.

use std::collections::VecDeque;

use bytes::Bytes;
use paxosd_core::paxos::log_file::{StoredEntry, ValueAt};
use paxosd_core::types::{Index, NodeId};

/// The maximum number of log bytes that one search reads.
const SCANNED_LOG_BYTES_MAX: usize = 256 << 20;

/// The filter and the limits of a search for the newest values of the list.
#[derive(Debug, Clone, Copy)]
pub struct Wanted {
    /// The lowest index to consider.
    pub from: Index,
    /// If set, only values that were written through the node with this id match.
    pub origin: Option<NodeId>,
    /// The maximum number of values to return.
    pub count_max: usize,
    /// The maximum total size of the values. The newest value is returned whatever its size.
    pub bytes_max: usize,
}

/// The state of a search, which moves backwards through the log one section at a time.
#[derive(Debug)]
pub(super) struct NewestValuesSearch {
    /// The filter and the limits of this search.
    wanted: Wanted,
    /// The values found so far, oldest first.
    pub(super) values: VecDeque<ValueAt>,
    /// The total size of `values`.
    bytes: usize,
    scanned_log_bytes: usize,
    /// Whether a limit is reached, so that no older value can be added.
    pub(super) has_reached_limit: bool,
}

/// The matching values of one section of the log, oldest first. They are all older than the values
/// found so far.
#[derive(Debug)]
pub(super) struct LogSectionValues<'a> {
    /// The search to which these values will be added.
    search: &'a mut NewestValuesSearch,
    /// The matching values of this section of the log, oldest first.
    values: VecDeque<ValueAt>,
    /// The total size of `values`.
    bytes: usize,
}

impl NewestValuesSearch {
    pub(super) fn new(wanted: Wanted) -> Self {
        let has_reached_limit = wanted.count_max == 0;
        Self { wanted, values: VecDeque::new(), bytes: 0, scanned_log_bytes: 0, has_reached_limit }
    }

    /// Calls `read` to collect the matching values in the next older section of the log, and
    /// prepends them to the values found so far.
    pub(super) fn add_older_section<T>(
        &mut self,
        read: impl FnOnce(&mut LogSectionValues<'_>) -> T,
    ) -> T {
        let mut section = LogSectionValues { search: self, values: VecDeque::new(), bytes: 0 };
        let done = read(&mut section);
        let LogSectionValues { mut values, bytes, .. } = section;
        values.append(&mut self.values);
        self.values = values;
        self.bytes += bytes;
        self.has_reached_limit |= self.values.len() >= self.wanted.count_max
            || self.scanned_log_bytes >= SCANNED_LOG_BYTES_MAX;
        done
    }
}

impl LogSectionValues<'_> {
    /// Adds the matching values of `entry`, and drops the oldest values that exceed the limits.
    pub(super) fn add_matching_values(&mut self, entry: &StoredEntry) {
        let Wanted { from, origin, count_max, bytes_max } = self.search.wanted;
        self.search.scanned_log_bytes += entry.batch.len();
        for value in entry.stored_in(Index::ZERO, Index::new(u64::MAX)) {
            if value.index < from || origin.is_some_and(|origin| origin != value.origin) {
                continue;
            }
            self.bytes += value.value.len();
            // Copy the value, because a slice would pin its entire batch.
            self.values.push_back(ValueAt { value: Bytes::copy_from_slice(&value.value), ..value });
            while self.search.values.len() + self.values.len() > count_max
                || (self.search.bytes + self.bytes > bytes_max
                    && self.search.values.len() + self.values.len() > 1)
            {
                let Some(oldest) = self.values.pop_front() else { break };
                self.bytes -= oldest.value.len();
                self.search.has_reached_limit = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::entry_of;
    use super::*;

    /// Searches ten values of these lengths in sections of three, and returns the indices found.
    fn newest(lengths: [usize; 10], count_max: usize, bytes_max: usize) -> Vec<u64> {
        let wanted = Wanted { from: Index::new(2), origin: None, count_max, bytes_max };
        let mut newest = NewestValuesSearch::new(wanted);
        let entries: Vec<StoredEntry> = (1..=10_u64)
            .zip(lengths)
            .map(|(number, length)| StoredEntry::from(&entry_of(number, vec![b'1'; length].into())))
            .collect();
        for section in entries.rchunks(3) {
            if !newest.has_reached_limit {
                newest.add_older_section(|to| {
                    for entry in section {
                        to.add_matching_values(entry);
                    }
                });
            }
        }
        newest.values.iter().map(|value| value.index.get()).collect()
    }

    #[test]
    fn the_newest_values_that_fit_are_found() {
        assert_eq!(newest([1; 10], 100, 100), [2, 3, 4, 5, 6, 7, 8, 9, 10]);
        assert_eq!(newest([1; 10], 4, 100), [7, 8, 9, 10]);
        assert_eq!(newest([1; 10], 0, 100), [0; 0]);
        assert_eq!(newest([10; 10], 100, 55), [6, 7, 8, 9, 10]);
        assert_eq!(newest([1, 1, 1, 1, 1, 99, 1, 1, 1, 1], 100, 55), [7, 8, 9, 10], "no gaps");
        assert_eq!(newest([99; 10], 100, 55), [10], "the newest one in any case");
    }

    #[test]
    fn values_of_other_gateways_are_left_out() {
        let other = Some(NodeId::new(2).unwrap());
        let wanted = Wanted { from: Index::FIRST, origin: other, count_max: 9, bytes_max: 9 };
        let mut newest = NewestValuesSearch::new(wanted);
        newest.add_older_section(|to| {
            to.add_matching_values(&StoredEntry::from(&entry_of(1, Bytes::from_static(b"0"))));
        });
        assert!(newest.values.is_empty());
    }
}
