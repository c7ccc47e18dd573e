//! A delivered slot as it is stored, and the values that it has added to the list.

use bytes::Bytes;

use super::Entry;
use crate::kv::{Extras, KeyRange, Named};
use crate::paxos::codec::command::{BatchBuilder, Encoded};
use crate::paxos::codec::record::Record;
use crate::paxos::state_machine::{Delivered, THEN_SKIPPED};
use crate::types::{
    Ballot, Batch, Bug, Command, CommandId, Index, NodeId, Operation, Slot, planted,
};

/// A delivered value and its details.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValueAt {
    /// The value's index.
    pub index: Index,
    /// The value, a JSON text.
    pub value: Bytes,
    /// The id of its command.
    pub id: CommandId,
    /// The gateway that sent the command.
    pub origin: NodeId,
    /// The slot that contains the command.
    pub slot: Slot,
    /// The ballot at which the slot was chosen.
    pub ballot: Ballot,
    /// When the leader proposed it, in milliseconds since 1970. Before format version 10, when this
    /// learner delivered it.
    pub at_ms: u64,
}

/// A delivered slot, read from memory or from disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEntry {
    /// The delivered slot.
    pub slot: Slot,
    /// The ballot at which it was chosen.
    pub ballot: Ballot,
    /// The index of its first value. If it has no value, the next free index.
    pub first_index: Index,
    /// The commands that added no value, as in [`Delivered::skipped`].
    pub skipped: Vec<u32>,
    /// The time of delivery, in milliseconds since 1970.
    pub at_ms: u64,
    /// The chosen batch.
    pub batch: Batch,
}

impl StoredEntry {
    /// Converts `record`, if it is an entry.
    #[must_use]
    pub fn from_record(record: Record) -> Option<Self> {
        match record {
            Record::Entry { slot, ballot, first_index, skipped, delivered_at_ms, batch } => {
                Some(Self { slot, ballot, first_index, skipped, at_ms: delivered_at_ms, batch })
            }
            Record::Summary(_)
            | Record::Epoch { .. }
            | Record::Promise { .. }
            | Record::Vote { .. }
            | Record::Trim { .. }
            | Record::Format { .. } => None,
        }
    }

    /// The record from which it was made.
    #[must_use]
    pub fn into_record(self) -> Record {
        let Self { slot, ballot, first_index, skipped, at_ms, batch } = self;
        Record::Entry { slot, ballot, first_index, skipped, delivered_at_ms: at_ms, batch }
    }

    /// The values of this slot, in order.
    #[must_use]
    pub fn values(&self) -> Vec<ValueAt> {
        self.values_in(Index::ZERO, Index::new(u64::MAX))
    }

    /// The values of this slot from the index `from` on and before `until`, in order. Most reads
    /// want only the newest value, so the commands before it are not decoded.
    #[must_use]
    pub fn values_in(&self, from: Index, until: Index) -> Vec<ValueAt> {
        let mut values = self.stored_in(from, until);
        for it in values.iter_mut().filter(|_| !planted(Bug::ShowNameAsValue)) {
            it.value = Named::json_of(std::mem::take(&mut it.value));
        }
        values
    }

    /// The same values. Each comes with its name if that is among `names`. A reader of these names
    /// passes over the others.
    #[doc(hidden)]
    pub fn events_in(
        &self,
        names: &KeyRange,
        (from, until): (Index, Index),
    ) -> impl Iterator<Item = (Option<Bytes>, ValueAt)> {
        let matches = |it: &Named| names.contains(&it.name) || planted(Bug::MatchAnyName);
        self.stored_in(from, until).into_iter().map(move |value| {
            match Named::of(&value.value).filter(matches) {
                Some(Named { name, json }) => (Some(name), ValueAt { value: json, ..value }),
                None => (None, ValueAt { value: Bytes::new(), ..value }),
            }
        })
    }

    /// The same values with their names in them, as the hash of the list covers them.
    pub(in crate::paxos) fn stored_in(&self, from: Index, until: Index) -> Vec<ValueAt> {
        let mut values = Vec::new();
        let (mut next, mut time) = (self.first_index, None);
        for write in self.writes() {
            if next >= until {
                break;
            }
            let first = next;
            next = first.plus(write.count);
            if next <= from {
                continue;
            }
            let Some(Command { id, origin, operation, .. }) = write.decode() else { break };
            let (_, Operation::Write { values: written, .. }) = operation.split() else { break };
            for (index, value) in (first.get()..).map(Index::new).zip(written) {
                if (from..until).contains(&index) {
                    let Self { slot, ballot, at_ms, .. } = *self;
                    let at_ms = *time.get_or_insert_with(|| self.batch.stamp_ms().unwrap_or(at_ms));
                    values.push(ValueAt { index, value, id, origin, slot, ballot, at_ms });
                }
            }
        }
        values
    }

    /// The entry with only the commands that have added values, and the index of the last value.
    /// `None` if there is none.
    #[must_use]
    pub fn list_only(&self) -> Option<(Self, Index)> {
        let (mut batch, mut count) = (BatchBuilder::default(), 0);
        let moves = |write: &Write<'_>| write.of_txn.is_none() || !planted(Bug::DropTxnValues);
        let all = Self { skipped: Vec::new(), batch: self.batch.clone(), ..*self };
        for write in
            if planted(Bug::MoveRefusedValues) { &all } else { self }.writes().filter(moves)
        {
            let values = write.count;
            // Delivery has stopped at a command that cannot be decoded.
            let Some(command) = write.decode() else { break };
            count += values;
            batch.push(&command.to_bytes());
        }
        let last = self.first_index.plus(count).previous();
        let stamp_ms = || self.batch.stamp_ms().filter(|_| !planted(Bug::DropStamp));
        (!batch.is_empty()).then(|| (Self { batch: batch.finish_at(stamp_ms()), ..all }, last))
    }

    /// The commands that have added values, in order.
    fn writes(&self) -> impl Iterator<Item = Write<'_>> {
        (0_u32..).zip(self.batch.encoded()).filter_map(|(position, command)| {
            let of_txn = command.extras().filter(Extras::appends).map(|extras| {
                let is_else = self.skipped.contains(&(position | THEN_SKIPPED));
                if is_else { extras.or_else } else { extras.then }
            });
            let of_branch = of_txn.as_ref().and_then(|values| u64::try_from(values.len()).ok());
            let count = of_branch.unwrap_or_else(|| command.value_count());
            let is_applied = count > 0 && !self.skipped.contains(&position);
            is_applied.then_some(Write { command, of_txn, count })
        })
    }
}

/// A command that has added values.
struct Write<'b> {
    command: Encoded<'b>,
    /// Its values, if it is a transaction.
    of_txn: Option<Vec<Bytes>>,
    count: u64,
}

impl Write<'_> {
    /// A transaction becomes a plain write, so that no volume keeps the values of its keys.
    fn decode(self) -> Option<Command> {
        let command = self.command.decode().ok()?;
        let Some(values) = self.of_txn else { return Some(command) };
        Some(Command { operation: Operation::Write { key: None, values }, ..command })
    }
}

impl From<&Entry> for StoredEntry {
    fn from(entry: &Entry) -> Self {
        let Delivered { slot, ballot, first_index, skipped, batch, .. } = &entry.delivered;
        Self {
            slot: *slot,
            ballot: *ballot,
            first_index: *first_index,
            skipped: skipped.clone(),
            at_ms: entry.at_ms,
            batch: batch.clone(),
        }
    }
}
