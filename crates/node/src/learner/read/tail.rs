//! Keeps the newest delivered entries in memory, and plans which part of a response must come from
//! disk.

use std::collections::VecDeque;
use std::sync::Arc;

use paxosd_core::paxos::log_file::{Entry, Mark, StoredEntry};
use paxosd_core::paxos::message::Reading;
use paxosd_core::paxos::state_machine::Gaps;
use paxosd_core::types::{Index, Slot};

use super::{Plan, ValueSource};

/// How many bytes of delivered batches are kept in memory for readers. Entries that are not on disk
/// yet are kept beyond this limit.
const TAIL_BYTES_MAX: usize = 8 << 20;

/// The `Plan` of one read holds about this many bytes of batches, not counting the first batch.
/// That is enough for one chunk of a long response.
const PLAN_BYTES_MAX: usize = 1 << 20;

/// The estimated memory of an entry, in addition to its batch.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// The newest delivered entries, oldest first.
///
/// The learner's state machine may be ahead of this buffer: its deliveries are added here one at a
/// time, and reads are served in between. So a response must use this buffer's delivered index,
/// never the learner's. Otherwise it could name indices whose values are not available yet.
#[derive(Debug)]
pub(in crate::learner) struct Tail {
    entries: VecDeque<Arc<StoredEntry>>,
    bytes: usize,
    delivered_index: Index,
    /// The lowest index that is not deleted.
    oldest_index: Index,
    /// The list indices that restores from a backup have skipped. They never get a value.
    skipped_indices: Gaps,
}

impl Tail {
    /// Creates an empty buffer of recent entries. All values through the index `delivered` are on
    /// disk.
    pub(in crate::learner) fn after(delivered: Index) -> Self {
        Self {
            entries: VecDeque::new(),
            bytes: 0,
            delivered_index: delivered,
            oldest_index: Index::FIRST,
            skipped_indices: Gaps::default(),
        }
    }

    /// Sets the ranges of list indices that have no values, because restores from a backup skipped
    /// them.
    pub(in crate::learner) fn set_gaps(&mut self, gaps: Gaps) {
        self.skipped_indices = gaps;
    }

    /// Returns the lowest index that can be read.
    pub(in crate::learner) const fn oldest(&self) -> Index {
        self.oldest_index
    }

    /// Records that all values through `index` are deleted.
    pub(in crate::learner) fn delete_through(&mut self, index: Index) {
        self.oldest_index = self.oldest_index.max(index.next());
    }

    /// Returns the highest index that can be read.
    pub(in crate::learner) const fn delivered(&self) -> Index {
        self.delivered_index
    }

    /// Returns the entries that contain the values from `index` on. `Index::ZERO` returns all
    /// entries.
    pub(in crate::learner) fn from(&self, index: Index) -> impl Iterator<Item = &Arc<StoredEntry>> {
        self.entries.iter().skip(self.position_of_entry_with(index))
    }

    /// Returns the position of the last entry that begins at or before `index`, or 0 if there is
    /// none.
    fn position_of_entry_with(&self, index: Index) -> usize {
        self.entries.partition_point(|entry| entry.first_index <= index).saturating_sub(1)
    }

    /// All entries, oldest first.
    pub(in crate::learner) const fn entries(&self) -> &VecDeque<Arc<StoredEntry>> {
        &self.entries
    }

    /// Appends the next delivered entry.
    pub(in crate::learner) fn push(&mut self, entry: &Entry) {
        let stored = StoredEntry::from(entry);
        self.bytes += stored.batch.len() + ENTRY_OVERHEAD_BYTES;
        self.entries.push_back(Arc::new(stored));
        self.delivered_index = entry.delivered.last_index;
        self.skipped_indices.extend(entry.delivered.gap());
    }

    /// Drops the oldest entries while this buffer exceeds its size limit. Entries after the slot
    /// `durable` are kept, because they are not on disk yet.
    pub(in crate::learner) fn trim(&mut self, durable: Slot) {
        while self.bytes > TAIL_BYTES_MAX {
            match self.entries.front() {
                Some(oldest) if oldest.slot <= durable => {
                    self.bytes -= oldest.batch.len() + ENTRY_OVERHEAD_BYTES;
                    self.entries.pop_front();
                }
                Some(_) | None => return,
            }
        }
    }

    /// Locates the values that `reading` requests. Values that are no longer in memory are on disk,
    /// at the log positions in `marks`. Only a read of the newest values passes gaps.
    pub(in crate::learner) fn plan(&self, marks: &[Mark], reading: &Reading) -> Plan {
        let Reading { linearizable, from, limit, .. } = *reading;
        let limit = u64::from(limit);
        if let Some(from) = from.map(|from| from.max(Index::FIRST)) {
            return Plan { linearizable, ..self.find(marks, from, from.plus(limit)) };
        }
        let gaps = self.skipped_indices.clone();
        let end = self.delivered_index.next();
        let from = gaps.next_value(gaps.start_of_last(limit, end).max(self.oldest_index));
        let until = gaps.values_before(end).end.max(from);
        let first_part = self.find(marks, from, until);
        Plan { linearizable, until, until_max: until, passed_gaps: gaps, ..first_part }
    }

    /// Locates the delivered values from `from` up to but excluding `until`. The result ends early
    /// at indices that a restore has skipped.
    pub(in crate::learner) fn find(&self, marks: &[Mark], from: Index, until: Index) -> Plan {
        let delivered = self.delivered_index;
        let gaps = &self.skipped_indices;
        let first_stored = gaps.next_value(from.max(self.oldest_index));
        let end = delivered.next().max(from);
        let until_max = gaps.next_gap(first_stored).map_or(end, |gap| end.min(gap));
        let until = until.max(from).min(until_max);
        let first_in_memory =
            self.entries.get(self.position_of_entry_with(from)).map(|entry| entry.first_index);
        let mark = marks.partition_point(|mark| mark.index <= from).checked_sub(1);
        let place = match mark.and_then(|mark| marks.get(mark)) {
            _ if from < until && from < first_stored => ValueSource::Deleted(first_stored),
            Some(&mark)
                if from < until
                    && first_in_memory.is_none_or(|first_in_memory| first_in_memory > from) =>
            {
                ValueSource::Disk(
                    mark,
                    first_in_memory.map_or(until, |first_in_memory| first_in_memory.min(until)),
                )
            }
            Some(_) | None => ValueSource::Memory(self.entries_between(from, until)),
        };
        let stored = gaps.next_value(self.oldest_index)..gaps.values_before(delivered.next()).end;
        let passed_gaps = Gaps::default();
        Plan { linearizable: false, from, until, delivered, stored, until_max, passed_gaps, place }
    }

    /// Returns the entries with the values from `from` up to but excluding `until`. Stops early
    /// after about `PLAN_BYTES_MAX` bytes.
    fn entries_between(&self, from: Index, until: Index) -> Vec<Arc<StoredEntry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for entry in self.from(from).take_while(|entry| entry.first_index < until) {
            if bytes >= PLAN_BYTES_MAX {
                break;
            }
            // Do not count the first entry, because perhaps only its last value is wanted.
            bytes += if entries.is_empty() { 0 } else { entry.batch.len() };
            entries.push(entry.clone());
        }
        entries
    }
}

#[cfg(test)]
pub(super) mod tests {
    use bytes::Bytes;
    use paxosd_core::paxos::state_machine::{Delivered, StateMachine};
    use paxosd_core::reads::Filter;
    use paxosd_core::types::{
        Ballot, Batch, Command, CommandId, FormatVersion, Incarnation, LogLimits, NodeId,
        Operation, ProposerId, Sequence, SessionId,
    };
    use uuid::Uuid;

    use super::super::text::Text;
    use super::*;

    fn entry(number: u64) -> Entry {
        entry_of(number, Bytes::from_static(b"0"))
    }

    /// The entry of slot `number`, which applies one `value` at the same index.
    pub(in crate::learner) fn entry_of(number: u64, value: Bytes) -> Entry {
        let node = NodeId::new(1).unwrap();
        let operation = Operation::Write { key: None, guards: None, values: vec![value] };
        let command = Command { operation, ..command(number) };
        let delivered = Delivered {
            slot: Slot::new(number),
            ballot: Ballot { round: 1, proposer: ProposerId(node), incarnation: Incarnation(1) },
            first_index: Index::new(number),
            last_index: Index::new(number),
            skipped: Vec::new(),
            batch: Batch::of(&[command]),
            deliveries: Vec::new(),
            format: FormatVersion::FIRST,
            begins: None,
            changes: Vec::new(),
        };
        Entry { delivered, at_ms: 0 }
    }

    fn command(number: u64) -> Command {
        Command {
            id: CommandId { session: SessionId(Uuid::nil()), sequence: Sequence(number) },
            lowest_open: Sequence(number),
            origin: NodeId::new(1).unwrap(),
            operation: Operation::Open,
        }
    }

    /// Returns the indices of the values that `plan` has located in memory.
    fn found(plan: &Plan) -> Vec<u64> {
        let values = plan.short(&Text::page(plan, None, Filter::All)).unwrap();
        values.iter().map(|value| value.index.get()).collect()
    }

    /// Returns a stale read of at most two values from `from` on, or of the newest two.
    fn two_from(from: Option<Index>) -> Reading {
        Reading { linearizable: false, after: Index::ZERO, from, limit: 2 }
    }

    #[test]
    fn a_page_holds_all_that_it_says_is_delivered() {
        let mut tail = Tail::after(Index::ZERO);
        for number in 1..=5 {
            tail.push(&entry(number));
            // The learner may serve a read between two deliveries, so check after each one.
            let plan = tail.plan(&[], &two_from(None));
            assert_eq!(plan.delivered, Index::new(number));
            let newest: Vec<u64> = (number.saturating_sub(1).max(1)..=number).collect();
            assert_eq!(found(&plan), newest);
            let beyond = tail.plan(&[], &two_from(Some(Index::new(number + 1))));
            assert_eq!((beyond.from, found(&beyond)), (beyond.until, Vec::new()));
        }
    }

    #[test]
    fn deleted_values_are_not_read_although_memory_may_hold_them() {
        let mut tail = Tail::after(Index::ZERO);
        for number in 1..=5 {
            tail.push(&entry(number));
        }
        tail.delete_through(Index::new(4));
        let source = |from| tail.plan(&[], &two_from(Some(Index::new(from)))).place;
        assert!(matches!(source(4), ValueSource::Deleted(oldest) if oldest == Index::new(5)));
        assert!(matches!(source(5), ValueSource::Memory(_)));
        // A read of the newest values returns only those that are not deleted.
        assert_eq!(found(&tail.plan(&[], &two_from(None))), [5]);
        assert_eq!(found(&tail.plan(&[], &two_from(Some(Index::new(6))))), [0; 0]);
    }

    #[test]
    fn a_response_ends_before_a_gap_and_cannot_begin_in_one() {
        let mut state_machine = StateMachine::new(LogLimits {
            idempotency_window: 1,
            session_window: 1,
            sessions_max: 1,
        });
        let skip = Command { operation: Operation::Skip { to: Index::new(6) }, ..command(1) };
        let ballot = entry(1).delivered.ballot;
        let skipped = state_machine.deliver(Slot::FIRST, ballot, Batch::of(&[skip])).unwrap();
        let mut tail = Tail::after(Index::ZERO);
        tail.push(&Entry { delivered: skipped, at_ms: 0 });
        // The learner may serve a read after the skipped indices, before the next value is
        // delivered.
        assert_eq!(found(&tail.plan(&[], &two_from(None))), [0; 0]);
        for number in 6..=7 {
            tail.push(&entry(number));
        }
        let source = |from| tail.plan(&[], &two_from(Some(Index::new(from)))).place;
        for missing in [1, 5] {
            assert!(matches!(source(missing), ValueSource::Deleted(next) if next == Index::new(6)));
        }
        let newest = Reading { limit: 9, ..two_from(None) };
        assert_eq!(found(&tail.plan(&[], &newest)), [6, 7]);
    }

    #[test]
    fn what_is_not_durable_stays_in_memory() {
        let mut tail = Tail::after(Index::ZERO);
        for number in 1..=3 {
            tail.push(&entry(number));
        }
        tail.bytes += TAIL_BYTES_MAX;
        tail.trim(Slot::new(2));
        let kept: Vec<u64> = tail.from(Index::ZERO).map(|entry| entry.slot.get()).collect();
        assert_eq!(kept, [3]);
    }
}
