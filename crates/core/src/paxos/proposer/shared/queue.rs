//! The leader's queue: commands that wait for a slot. Each command is in it only once.
//!
//! Ticks and renewals share a lane, first in, first out, which passes the writes. So the time of
//! the leases never runs ahead of a renewal that has arrived.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use crate::paxos::codec::command::{BatchBuilder, may_append};
use crate::paxos::codec::urgent::is_urgent;
use crate::paxos::message::Submission;
use crate::paxos::proposer::ProposerSettings;
use crate::paxos::window::Window;
use crate::types::{Batch, CommandId, NodeId};

/// The message that contained a command: its gateway, and the gateway's number for the message.
pub(crate) type MessageId = (NodeId, u64);

/// A command and the message that contained it.
pub(crate) type Owner = (MessageId, CommandId);

/// A queue with a limit on the commands and on the bytes of each lane.
#[derive(Debug)]
pub(crate) struct Queue {
    urgent: Lane,
    writes: Lane,
    /// Whether urgent commands have left no room for the first write in the last batch.
    is_write_due: bool,
    ids: BTreeSet<CommandId>,
    commands_max: usize,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct Lane {
    waiting: VecDeque<(Owner, Bytes)>,
    bytes: usize,
}

/// The commands of one slot.
pub(crate) struct Taken {
    pub(crate) batch: Batch,
    pub(crate) owners: Vec<Owner>,
    /// The bytes that count in the window.
    pub(crate) write_bytes: usize,
}

impl Queue {
    pub(crate) fn new(commands_max: usize, bytes_max: usize) -> Self {
        let (urgent, writes, ids) = Default::default();
        Self { urgent, writes, is_write_due: false, ids, commands_max, bytes_max }
    }

    pub(crate) fn check_invariants(&self) {
        assert!(self.ids.len() <= self.len(), "a queue knows only the ids of its commands");
        assert!(!self.is_empty() || self.bytes() == 0, "an empty queue has no bytes");
    }

    /// Changes the limits. Commands that are already in the queue stay.
    pub(crate) fn set_bounds(&mut self, commands_max: usize, bytes_max: usize) {
        self.commands_max = commands_max;
        self.bytes_max = bytes_max;
    }

    pub(crate) fn len(&self) -> usize {
        self.urgent.waiting.len() + self.writes.waiting.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether another slot should open now, although `in_flight` slots are in flight. This needs
    /// enough bytes for each of them, a full batch, or a full queue. While the `window` holds the
    /// writes back, an urgent command is enough.
    ///
    /// A slot costs about the same for one command as for forty, and acceptors sync one slot after
    /// the other, so a small second slot mostly waits for their disks.
    /// Holding a slot back on a timer saves CPU time too, but needs a finer timer than the runtime
    /// has, and only adds latency on a machine with CPUs to spare.
    pub(crate) fn is_worth_a_slot(
        &self,
        settings: &ProposerSettings,
        in_flight: usize,
        window: &Window,
    ) -> bool {
        if self.writes.next_bytes().is_some_and(|bytes| !window.has_room_for(bytes)) {
            return !self.urgent.waiting.is_empty();
        }
        let bytes_min = settings
            .batch_bytes_min
            .saturating_mul(in_flight)
            .min(settings.batch_bytes_max)
            .min(self.bytes_max / 2);
        let commands_max = settings.batch_commands_max.min(self.commands_max);
        !self.is_empty() && (self.bytes() >= bytes_min || self.len() >= commands_max)
    }

    pub(crate) fn contains(&self, id: CommandId) -> bool {
        self.ids.contains(&id)
    }

    /// Adds a command. Returns it if its lane is full.
    pub(crate) fn push(&mut self, owner: Owner, command: Bytes) -> Result<(), Owner> {
        let is_urgent = owner.1.session.is_by_hand() || is_urgent(&command);
        let lane = if is_urgent { &mut self.urgent } else { &mut self.writes };
        let fits = lane.waiting.len() < self.commands_max
            && (lane.bytes + command.len() <= self.bytes_max || lane.waiting.is_empty());
        if !fits {
            return Err(owner);
        }
        lane.bytes += command.len();
        self.ids.insert(owner.1);
        lane.waiting.push_back((owner, command));
        Ok(())
    }

    /// Takes the next batch: urgent commands, and then the writes that fit into `window`. Only its
    /// first command may exceed the limits. If one batch cannot have both lanes, they take turns.
    pub(crate) fn take_batch(
        &mut self,
        (bytes_max, commands_max): (usize, usize),
        window: &Window,
        stamp_ms: impl FnOnce() -> Option<u64>,
    ) -> Taken {
        let takes_all = self.len() <= commands_max && self.bytes() <= bytes_max.min(window.room());
        let (commands, bytes) = if takes_all { (self.len(), self.bytes()) } else { (0, 0) };
        let mut builder = BatchBuilder::with_capacity(commands, bytes);
        let (mut owners, mut appends) = (Vec::with_capacity(commands), false);
        let mut take = |lane: &mut Lane, room: usize| {
            let mut taken = 0;
            while let Some(next) = lane.next_bytes().filter(|next| taken + next <= room)
                && (owners.is_empty()
                    || builder.len() + next <= bytes_max && owners.len() < commands_max)
                && let Some((owner, command)) = lane.pop()
            {
                builder.push(&command);
                appends = appends || may_append(&command);
                self.ids.remove(&owner.1);
                owners.push(owner);
                taken += next;
            }
            taken
        };
        let first = self.writes.next_bytes().filter(|bytes| window.has_room_for(*bytes));
        if first.is_none() || !self.is_write_due {
            take(&mut self.urgent, usize::MAX);
        }
        let write_bytes = take(&mut self.writes, window.room().max(first.unwrap_or(0)));
        self.is_write_due = first.is_some() && write_bytes == 0;
        Taken { batch: builder.finish_at(appends.then(stamp_ms).flatten()), owners, write_bytes }
    }

    /// Takes the first command out of the queue.
    pub(crate) fn pop(&mut self) -> Option<(MessageId, Submission)> {
        let ((source, id), command) = self.urgent.pop().or_else(|| self.writes.pop())?;
        self.ids.remove(&id);
        Some((source, Submission { id, command }))
    }

    /// Empties the queue. Returns the commands' ids, grouped by message.
    pub(crate) fn drain(&mut self) -> BTreeMap<MessageId, Vec<CommandId>> {
        by_source(std::iter::from_fn(|| self.pop()).map(|(source, it)| (source, it.id)))
    }

    const fn bytes(&self) -> usize {
        self.urgent.bytes + self.writes.bytes
    }
}

impl Lane {
    fn next_bytes(&self) -> Option<usize> {
        self.waiting.front().map(|(_, command)| command.len())
    }

    fn pop(&mut self) -> Option<(Owner, Bytes)> {
        self.waiting.pop_front().inspect(|(_, command)| self.bytes -= command.len())
    }
}

/// Groups the ids of the gateways' commands by message. Learners wait for no answer.
pub(crate) fn by_source(
    owners: impl IntoIterator<Item = Owner>,
) -> BTreeMap<MessageId, Vec<CommandId>> {
    let mut sorted: BTreeMap<MessageId, Vec<CommandId>> = BTreeMap::new();
    for (source, id) in owners.into_iter().filter(|(_, id)| !id.session.is_by_hand()) {
        sorted.entry(source).or_default().push(id);
    }
    sorted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::node;
    use crate::types::{Sequence, SessionId};

    #[test]
    fn urgent_commands_do_not_starve_a_write_that_fills_a_batch() {
        let owner = |session, it| ((node(1), it), CommandId { session, sequence: Sequence(it) });
        let mut queue = Queue::new(10, 1000);
        queue.push(owner(SessionId::first_of([1; 16]), 1), vec![0; 100].into()).unwrap();
        let written = [1, 2, 3].map(|number| {
            queue.push(owner(SessionId::by_hand(1), number), vec![0].into()).unwrap();
            queue.take_batch((100, 10), &Window::default(), || None).write_bytes
        });
        assert_eq!((written, queue.len()), ([0, 100, 0], 0));
    }
}
