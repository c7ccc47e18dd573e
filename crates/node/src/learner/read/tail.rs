//! Keeps the newest values in memory, and plans which part of an answer comes from the disk.

use std::collections::VecDeque;
use std::sync::Arc;

use paxosd_core::paxos::log_file::{Entry, Mark, StoredEntry};
use paxosd_core::paxos::message::Reading;
use paxosd_core::paxos::state_machine::Gaps;
use paxosd_core::types::{Index, Slot};

use super::{Plan, ValueSource};

/// Bytes of delivered batches kept in memory for readers.
const TAIL_BYTES_MAX: usize = 8 << 20;

/// Bytes of batches after which a plan holds no more, the first batch left out: about one piece of
/// an answer.
const PLAN_BYTES_MAX: usize = 1 << 20;

/// Bytes that an entry takes beside its batch.
const ENTRY_BYTES: usize = 128;

/// The newest entries, oldest first.
///
/// Within a turn the learner itself is ahead of it: what it has delivered comes here one entry at a
/// time, and reads are answered in between. So an answer goes by what is here, never by what the
/// learner says, or it would name indices whose values it does not have yet.
#[derive(Debug)]
pub(in crate::learner) struct Tail {
    entries: VecDeque<Arc<StoredEntry>>,
    bytes: usize,
    delivered: Index,
    /// The lowest index that is not deleted.
    oldest: Index,
    /// The indices that never get a value.
    gaps: Gaps,
}

impl Tail {
    /// Nothing yet, after what the disk holds through `delivered`.
    pub(in crate::learner) fn after(delivered: Index) -> Self {
        let (entries, gaps) = (VecDeque::new(), Gaps::default());
        Self { entries, bytes: 0, delivered, oldest: Index::FIRST, gaps }
    }

    /// What the disk holds has these gaps.
    pub(in crate::learner) fn set_gaps(&mut self, gaps: Gaps) {
        self.gaps = gaps;
    }

    /// The lowest index that can be answered with.
    pub(in crate::learner) const fn oldest(&self) -> Index {
        self.oldest
    }

    /// Everything through `index` is deleted.
    pub(in crate::learner) fn delete_through(&mut self, index: Index) {
        self.oldest = self.oldest.max(index.next());
    }

    /// The highest index that can be answered with.
    pub(in crate::learner) const fn delivered(&self) -> Index {
        self.delivered
    }

    /// The entries with the values from `index` on; for `ZERO` all of them.
    pub(in crate::learner) fn from(&self, index: Index) -> impl Iterator<Item = &Arc<StoredEntry>> {
        self.entries.iter().skip(self.position(index))
    }

    /// Where the last entry is that begins at `index` or before it; else 0.
    fn position(&self, index: Index) -> usize {
        self.entries.partition_point(|entry| entry.first_index <= index).saturating_sub(1)
    }

    /// All entries, oldest first.
    pub(in crate::learner) const fn entries(&self) -> &VecDeque<Arc<StoredEntry>> {
        &self.entries
    }

    /// Takes what was delivered next.
    pub(in crate::learner) fn push(&mut self, entry: &Entry) {
        let stored = StoredEntry::from(entry);
        self.bytes += stored.batch.len() + ENTRY_BYTES;
        self.entries.push_back(Arc::new(stored));
        self.delivered = entry.delivered.last_index;
        self.gaps.extend(entry.delivered.gap());
    }

    /// Keeps what is not durable yet, and a bounded part of the rest.
    pub(in crate::learner) fn trim(&mut self, durable: Slot) {
        while self.bytes > TAIL_BYTES_MAX {
            match self.entries.front() {
                Some(oldest) if oldest.slot <= durable => {
                    self.bytes -= oldest.batch.len() + ENTRY_BYTES;
                    self.entries.pop_front();
                }
                Some(_) | None => return,
            }
        }
    }

    /// Where the values are that are wanted. What is not here is on disk, and `marks` say where.
    pub(in crate::learner) fn plan(&self, marks: &[Mark], reading: &Reading) -> Plan {
        let Reading { linearizable, from, limit, .. } = *reading;
        let newest_first = Index::new(self.delivered.get().saturating_sub(u64::from(limit))).next();
        let newest_first = newest_first.max(self.oldest).max(self.gaps.end());
        let from = from.map_or(newest_first, |from| from.max(Index::FIRST));
        Plan { linearizable, ..self.find(marks, from, from.plus(u64::from(limit))) }
    }

    /// Where the values from `from` on and before `until` are, as far as they are delivered.
    pub(in crate::learner) fn find(&self, marks: &[Mark], from: Index, until: Index) -> Plan {
        let delivered = self.delivered;
        let until = until.min(delivered.next()).max(from);
        let kept = self.gaps.next_value(from.max(self.oldest));
        let until = self.gaps.next_gap(kept).map_or(until, |gap| until.min(gap));
        let first = self.entries.get(self.position(from)).map(|entry| entry.first_index);
        let mark = marks.partition_point(|mark| mark.index <= from).checked_sub(1);
        let source = match mark.and_then(|mark| marks.get(mark)) {
            _ if from < until && from < kept => ValueSource::Deleted(kept),
            Some(&mark) if from < until && first.is_none_or(|first| first > from) => {
                ValueSource::Disk(mark, first.map_or(until, |first| first.min(until)))
            }
            Some(_) | None => ValueSource::Memory(self.between(from, until)),
        };
        Plan { linearizable: false, from, until, delivered, place: source }
    }

    /// The entries from `from` on and before `until`, as far as a plan may hold them.
    fn between(&self, from: Index, until: Index) -> Vec<Arc<StoredEntry>> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for entry in self.from(from).take_while(|entry| entry.first_index < until) {
            if bytes >= PLAN_BYTES_MAX {
                break;
            }
            // Of the first one perhaps only the last value is wanted.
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
        let operation = Operation::Write { key: None, values: vec![value] };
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

    /// The indices that a plan finds in memory.
    fn found(plan: &Plan) -> Vec<u64> {
        let values = plan.short(&Text::page(plan)).unwrap();
        values.iter().map(|value| value.index.get()).collect()
    }

    fn two_from(from: Option<Index>) -> Reading {
        Reading { linearizable: false, after: Index::ZERO, from, limit: 2 }
    }

    #[test]
    fn a_page_holds_all_that_it_says_is_delivered() {
        let mut tail = Tail::after(Index::ZERO);
        for number in 1..=5 {
            tail.push(&entry(number));
            // A read may be answered here, while the rest of the turn is yet to come.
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
        // The newest values are those that are left.
        assert_eq!(found(&tail.plan(&[], &two_from(None))), [5]);
        assert_eq!(found(&tail.plan(&[], &two_from(Some(Index::new(6))))), [0; 0]);
    }

    #[test]
    fn an_answer_ends_before_a_gap_and_none_begins_in_it() {
        let mut log = StateMachine::new(LogLimits {
            idempotency_window: 1,
            session_window: 1,
            sessions_max: 1,
        });
        let skip = Command { operation: Operation::Skip { to: Index::new(6) }, ..command(1) };
        let ballot = entry(1).delivered.ballot;
        let skipped = log.deliver(Slot::FIRST, ballot, Batch::of(&[skip])).unwrap();
        let mut tail = Tail::after(Index::ZERO);
        tail.push(&Entry { delivered: skipped, at_ms: 0 });
        // A read may be answered here, before the next value.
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
