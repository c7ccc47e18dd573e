//! Finds where a page of the newest values begins, if its filter omits some of them. Omitted values
//! do not count towards the limit of a page, or a limited caller could push all others out of it.

use std::ops::Range;

use paxosd_core::paxos::log_file::{StoredEntry, ValueAt};
use paxosd_core::reads::Filter;
use paxosd_core::types::Index;

use super::{EntryVisitor, Missing, Plan, ValueSource};
use crate::learner::LearnerHandle;

/// A page stops looking for further values once it has passed omitted values of this total size.
pub(super) const OMITTED_BYTES_MAX: usize = 64 << 20;

/// The cost of passing a value, in addition to its size.
const VALUE_COST_BYTES: usize = 64;

/// The search reads at most this many more values at a time than it still needs.
const EXTRA_VALUES_MAX: u64 = 16 << 10;

/// Scans a range of the list for the values that a filter lets through.
struct Scan {
    filter: Filter,
    /// The indices that have not been scanned yet.
    range: Range<Index>,
    /// The indices of the values that the filter lets through, in order.
    shown: Vec<Index>,
    /// The cost of the other values.
    omitted_bytes: usize,
}

impl LearnerHandle {
    /// Extends `plan`, which has the newest values, by an older value for each one that `filter`
    /// omits. Returns `None` if the node is stopping.
    pub(crate) async fn extend_backwards(
        &self,
        plan: Plan,
        filter: Filter,
    ) -> Option<Result<Plan, Missing>> {
        // Release the values that the plan keeps in memory, because the search may take long.
        let mut plan = Plan { place: ValueSource::Memory(Vec::new()), ..plan };
        let lowest = plan.stored.start;
        let gaps = plan.passed_gaps.clone();
        let mut range = plan.from..plan.until;
        let mut wanted = gaps.values_between(plan.from.previous(), plan.until.previous());
        let mut omitted_bytes = 0;
        let mut extra = 1;
        while plan.from > lowest && wanted > 0 && omitted_bytes < OMITTED_BYTES_MAX {
            let scan = match self.scan_shown(filter, range.clone()).await? {
                Ok(scan) => scan,
                // Retention has just deleted the older values.
                Err(Missing::Deleted { .. }) => break,
                Err(missing @ Missing::Unreadable(_)) => return Some(Err(missing)),
            };
            for (index, _) in scan.shown.into_iter().rev().zip(0..wanted) {
                plan.from = plan.from.min(index);
                wanted -= 1;
            }
            if range.start <= lowest {
                break;
            }
            omitted_bytes += scan.omitted_bytes;
            range = gaps.start_of_last(wanted + extra, range.start).max(lowest)..range.start;
            extra = (2 * extra).min(EXTRA_VALUES_MAX);
        }
        Some(Ok(plan))
    }

    async fn scan_shown(
        &self,
        filter: Filter,
        range: Range<Index>,
    ) -> Option<Result<Scan, Missing>> {
        let mut scan = Scan { filter, range, shown: Vec::new(), omitted_bytes: 0 };
        while !scan.range.is_empty() {
            let Range { start, end } = scan.range;
            let read;
            (scan, read) = self.visit_entries(scan, end).await?;
            if let Err(missing) = read {
                return Some(Err(missing));
            }
            scan.range.start = self.gaps.borrow().next_value(scan.range.start);
            // The learner has lost values that it had delivered, as when it rebuilds its log.
            if scan.range.start == start {
                return None;
            }
        }
        Some(Ok(scan))
    }
}

/// Returns how much an omitted `value` counts towards [`OMITTED_BYTES_MAX`].
pub(super) const fn cost_of(value: &ValueAt) -> usize {
    value.value.len() + VALUE_COST_BYTES
}

impl EntryVisitor for Scan {
    fn next_index(&self) -> Index {
        self.range.start
    }

    fn visit(&mut self, entry: &StoredEntry) -> bool {
        for value in entry.stored_in(self.range.start, self.range.end) {
            // Values are missing before this one. The next visit finds out why.
            if value.index != self.range.start {
                return false;
            }
            self.range.start = value.index.next();
            if self.filter.omits(&value.value) {
                self.omitted_bytes += cost_of(&value);
            } else {
                self.shown.push(value.index);
            }
        }
        !self.range.is_empty()
    }
}
