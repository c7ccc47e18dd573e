//! The stored form of a delivered slot, and how to read from it the values that the slot has
//! appended to the list.
//!
//! An entry stores the chosen batch unchanged, and records which of its commands added no value. So
//! the list of values can be read from the log without the state machine.

use bytes::Bytes;

use super::Entry;
use crate::kv::{Extras, Named};
use crate::paxos::codec::command::{BatchBuilder, Encoded};
use crate::paxos::codec::record::Record;
use crate::paxos::state_machine::{Delivered, THEN_SKIPPED};
use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, Batch, Command, CommandId, Index, NodeId, Operation, Slot};

/// One value in the replicated list, with its index and the command and slot that added it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValueAt {
    /// The value's index.
    pub index: Index,
    /// The value, a JSON text.
    pub value: Bytes,
    /// The id of the command that added the value.
    pub id: CommandId,
    /// The gateway that sent the command.
    pub origin: NodeId,
    /// The slot that contains the command.
    pub slot: Slot,
    /// The ballot at which the slot was chosen.
    pub ballot: Ballot,
    /// When the leader proposed the value, in milliseconds since 1970. Before format version 10,
    /// this is when this learner delivered the value.
    pub at_ms: u64,
}

/// A delivered slot, read from memory or from disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEntry {
    /// The delivered slot.
    pub slot: Slot,
    /// The ballot at which the slot was chosen.
    pub ballot: Ballot,
    /// The index of the slot's first value, or the next free index if the slot has no value.
    pub first_index: Index,
    /// The positions in the batch of the commands that added no value, as in
    /// [`Delivered::skipped`].
    pub skipped: Vec<u32>,
    /// The time of delivery, in milliseconds since 1970.
    pub at_ms: u64,
    /// The chosen batch.
    pub batch: Batch,
}

impl StoredEntry {
    /// Converts a [`Record::Entry`]. Returns `None` for any other record.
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

    /// Converts the entry back into a [`Record::Entry`].
    #[must_use]
    pub fn into_record(self) -> Record {
        let Self { slot, ballot, first_index, skipped, at_ms, batch } = self;
        Record::Entry { slot, ballot, first_index, skipped, delivered_at_ms: at_ms, batch }
    }

    /// Returns the values of this slot, in order.
    #[must_use]
    pub fn values(&self) -> Vec<ValueAt> {
        self.values_in(Index::ZERO, Index::new(u64::MAX))
    }

    /// Returns the values of this slot whose indices are in `from..until`, in order. Most reads
    /// want only the newest value, so the commands before `from` are not decoded.
    #[must_use]
    pub fn values_in(&self, from: Index, until: Index) -> Vec<ValueAt> {
        let mut values = self.stored_in(from, until);
        for stored in values.iter_mut().filter(|_| !planted(Bug::ShowNameAsValue)) {
            stored.value = Named::json_of(std::mem::take(&mut stored.value));
        }
        values
    }

    /// Returns the values whose indices are in `from..until`, exactly as stored: a value that has a
    /// name still includes it. The hash of the list is computed over this form.
    #[must_use]
    pub fn stored_in(&self, from: Index, until: Index) -> Vec<ValueAt> {
        let mut values = Vec::new();
        let mut next = self.first_index;
        let mut time = None;
        for write in self.appending_commands() {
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

    /// Returns the index after the last value of this slot, or `first_index` if it has no value.
    #[must_use]
    pub fn end_index(&self) -> Index {
        self.first_index.plus(self.appending_commands().map(|write| write.count).sum())
    }

    /// Returns a copy of the entry with only the commands that added values to the list, and the
    /// index of its last value. Value files store entries in this form. Returns `None` if the slot
    /// added no value.
    #[must_use]
    pub fn list_only(&self) -> Option<(Self, Index)> {
        let mut batch = BatchBuilder::default();
        let mut count = 0;
        let moves = |write: &AppendingCommand<'_>| {
            write.txn_values.is_none() || !planted(Bug::DropTxnValues)
        };
        let all = Self { skipped: Vec::new(), batch: self.batch.clone(), ..*self };
        for write in if planted(Bug::MoveRefusedValues) { &all } else { self }
            .appending_commands()
            .filter(moves)
        {
            let values = write.count;
            // Delivery stopped at a command that cannot be decoded, so later commands added
            // nothing.
            let Some(command) = write.decode() else { break };
            count += values;
            batch.push(&command.to_bytes());
        }
        let last = self.first_index.plus(count).previous();
        let stamp_ms = || self.batch.stamp_ms().filter(|_| !planted(Bug::DropStamp));
        (!batch.is_empty()).then(|| (Self { batch: batch.finish_at(stamp_ms()), ..all }, last))
    }

    /// Returns the commands that added values, in order.
    fn appending_commands(&self) -> impl Iterator<Item = AppendingCommand<'_>> {
        (0_u32..).zip(self.batch.encoded()).filter_map(|(position, command)| {
            let txn_values = command.extras().filter(Extras::appends).map(|extras| {
                let is_else = self.skipped.contains(&(position | THEN_SKIPPED));
                if is_else { extras.or_else } else { extras.then }
            });
            let of_branch = txn_values.as_ref().and_then(|values| u64::try_from(values.len()).ok());
            let count = of_branch.unwrap_or_else(|| command.value_count());
            let is_applied = count > 0 && !self.skipped.contains(&position);
            is_applied.then_some(AppendingCommand { command, txn_values, count })
        })
    }
}

/// A command that has appended values to the replicated list.
struct AppendingCommand<'b> {
    /// The command as it is stored in the batch, not decoded yet.
    command: Encoded<'b>,
    /// If the command is a transaction, the values that its executed branch has appended.
    txn_values: Option<Vec<Bytes>>,
    /// The number of values that the command has added.
    count: u64,
}

impl AppendingCommand<'_> {
    /// Decodes the command, or returns `None` if it cannot be decoded. A transaction becomes a
    /// plain write of the values that it appended to the list, so that its key-value data is not
    /// copied into value files. Nor do these files need the guards of a write.
    fn decode(self) -> Option<Command> {
        let mut command = self.command.decode().ok()?;
        if let Some(guards) = command.operation.guards_mut() {
            *guards = None;
        }
        let Some(values) = self.txn_values else { return Some(command) };
        Some(Command { operation: Operation::Write { key: None, guards: None, values }, ..command })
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
