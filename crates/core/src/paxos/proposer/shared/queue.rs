//! The commands that wait for a slot, and how they are packed into batches.
//!
//! A backlog of writes must not make leases expire. So the queue has two lanes, and the urgent lane
//! overtakes the writes. It holds lease renewals and *ticks*, the commands with which learners
//! advance the lease clock. The lane is first in, first out, so the lease clock never runs ahead of
//! a renewal that has arrived.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use crate::paxos::codec::command::{BatchBuilder, needs_timestamp};
use crate::paxos::codec::urgent::is_urgent;
use crate::paxos::message::Submission;
use crate::paxos::proposer::ProposerSettings;
use crate::paxos::window::Window;
use crate::types::{Batch, CommandId, NodeId};

/// Identifies the message that contained a command: its sender, and the sender's number for it.
pub(crate) type MessageId = (NodeId, u64);

/// The id of a command, with the message that contained it. A refusal must name that message.
pub(crate) type SubmissionId = (MessageId, CommandId);

/// A queue of commands with two lanes: one for urgent commands, and one for writes. The limits on
/// commands and bytes apply to each lane separately.
///
/// Callers check [`Self::contains`] before they push, so that a gateway's retry is not queued
/// twice.
#[derive(Debug)]
pub(crate) struct Queue {
    /// The commands that overtake writes: lease renewals, and the commands that learners submit,
    /// for example to advance the lease clock.
    urgent_lane: Lane,
    /// The commands that are not urgent, which are mainly the callers' writes.
    write_lane: Lane,
    /// Whether urgent commands left no space for any write in the last batch. The next batch then
    /// skips the urgent lane.
    is_write_lane_starved: bool,
    /// The ids of the commands in both lanes.
    ids: BTreeSet<CommandId>,
    /// The maximum number of commands in each lane.
    commands_max: usize,
    /// The maximum total size of the commands in each lane.
    bytes_max: usize,
}

/// Encoded commands in the order of their arrival, and their total size.
#[derive(Debug, Default)]
struct Lane {
    /// The encoded commands with their ids, oldest first.
    waiting: VecDeque<(SubmissionId, Bytes)>,
    /// The total size of the commands in `waiting`.
    bytes: usize,
}

/// A batch that is ready to be proposed, with the origin of its commands.
pub(crate) struct PackedBatch {
    pub(crate) batch: Batch,
    /// The id of each command in `batch`, with the message that contained it.
    pub(crate) submission_ids: Vec<SubmissionId>,
    /// The size of the batch's writes, which counts against the leader's limit on bytes in flight.
    /// Urgent commands do not count.
    pub(crate) write_bytes: usize,
}

impl Queue {
    pub(crate) fn new(commands_max: usize, bytes_max: usize) -> Self {
        Self {
            urgent_lane: Lane::default(),
            write_lane: Lane::default(),
            is_write_lane_starved: false,
            ids: BTreeSet::new(),
            commands_max,
            bytes_max,
        }
    }

    pub(crate) fn check_invariants(&self) {
        assert!(self.ids.len() <= self.len(), "a queue knows only the ids of its commands");
        assert!(!self.is_empty() || self.bytes() == 0, "an empty queue has no bytes");
    }

    /// Changes the limits. Commands that are already in the queue stay.
    pub(crate) fn set_limits(&mut self, commands_max: usize, bytes_max: usize) {
        self.commands_max = commands_max;
        self.bytes_max = bytes_max;
    }

    pub(crate) fn len(&self) -> usize {
        self.urgent_lane.waiting.len() + self.write_lane.waiting.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether enough is queued to open another slot while `in_flight` slots are in flight.
    /// That takes `batch_bytes_min` bytes for each slot in flight, or a full batch, or a full
    /// queue. While the flow-control `window` is too full for the next write, one urgent command is
    /// enough.
    ///
    /// A slot costs about the same for one command as for forty, and acceptors sync one slot after
    /// the other, so a small second slot mostly waits for their disks. Holding a slot back on a
    /// timer would save CPU time too, but needs a finer timer than the runtime has, and only adds
    /// latency on a machine with CPUs to spare.
    pub(crate) fn has_enough_for_new_slot(
        &self,
        settings: &ProposerSettings,
        in_flight: usize,
        window: &Window,
    ) -> bool {
        if self
            .write_lane
            .first_command_bytes()
            .is_some_and(|bytes| !window.has_capacity_for(bytes))
        {
            return !self.urgent_lane.waiting.is_empty();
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

    /// Adds a command. Returns `submission_id` as the error if the command's lane is full. An empty
    /// lane takes a command of any size.
    pub(crate) fn push(
        &mut self,
        submission_id: SubmissionId,
        command: Bytes,
    ) -> Result<(), SubmissionId> {
        let is_urgent = submission_id.1.session.is_by_hand() || is_urgent(&command);
        let lane = if is_urgent { &mut self.urgent_lane } else { &mut self.write_lane };
        let fits = lane.waiting.len() < self.commands_max
            && (lane.bytes + command.len() <= self.bytes_max || lane.waiting.is_empty());
        if !fits {
            return Err(submission_id);
        }
        lane.bytes += command.len();
        self.ids.insert(submission_id.1);
        lane.waiting.push_back((submission_id, command));
        Ok(())
    }

    /// Removes the next batch from the queue: urgent commands, and then the writes that fit into
    /// the flow-control `window`. Only the first command of a batch may exceed `bytes_max`. If
    /// urgent commands fill a whole batch, the next batch is reserved for writes.
    ///
    /// `timestamp_ms` supplies the batch's timestamp, and is called only if a command may append
    /// values or change keys.
    pub(crate) fn take_batch(
        &mut self,
        bytes_max: usize,
        commands_max: usize,
        window: &Window,
        timestamp_ms: impl FnOnce() -> Option<u64>,
    ) -> PackedBatch {
        // Preallocate only if the size of the batch is known in advance.
        let takes_all =
            self.len() <= commands_max && self.bytes() <= bytes_max.min(window.free_bytes());
        let commands = if takes_all { self.len() } else { 0 };
        let bytes = if takes_all { self.bytes() } else { 0 };
        let mut builder = BatchBuilder::with_capacity(commands, bytes);
        let mut submission_ids = Vec::with_capacity(commands);
        let mut is_timed = false;
        // Moves at most `free_bytes` bytes from a lane into the batch, and returns how many it has
        // moved.
        let mut take = |lane: &mut Lane, free_bytes: usize| {
            let mut taken = 0;
            while let Some(next) =
                lane.first_command_bytes().filter(|next| taken + next <= free_bytes)
                && (submission_ids.is_empty()
                    || builder.len() + next <= bytes_max && submission_ids.len() < commands_max)
                && let Some((submission_id, command)) = lane.pop()
            {
                builder.push(&command);
                is_timed = is_timed || needs_timestamp(&command);
                self.ids.remove(&submission_id.1);
                submission_ids.push(submission_id);
                taken += next;
            }
            taken
        };
        let first =
            self.write_lane.first_command_bytes().filter(|bytes| window.has_capacity_for(*bytes));
        if first.is_none() || !self.is_write_lane_starved {
            take(&mut self.urgent_lane, usize::MAX);
        }
        let write_bytes = take(&mut self.write_lane, window.free_bytes().max(first.unwrap_or(0)));
        self.is_write_lane_starved = first.is_some() && write_bytes == 0;
        PackedBatch {
            batch: builder.finish_at(is_timed.then(timestamp_ms).flatten()),
            submission_ids,
            write_bytes,
        }
    }

    /// Removes the first command from the queue. Urgent commands come first.
    pub(crate) fn pop(&mut self) -> Option<(MessageId, Submission)> {
        let ((source, id), command) = self.urgent_lane.pop().or_else(|| self.write_lane.pop())?;
        self.ids.remove(&id);
        Some((source, Submission { id, command }))
    }

    /// Empties the queue. Returns the commands' ids, grouped by message.
    pub(crate) fn drain(&mut self) -> BTreeMap<MessageId, Vec<CommandId>> {
        group_by_message(
            std::iter::from_fn(|| self.pop()).map(|(source, command)| (source, command.id)),
        )
    }

    /// Returns the total size of all queued commands.
    const fn bytes(&self) -> usize {
        self.urgent_lane.bytes + self.write_lane.bytes
    }
}

impl Lane {
    /// Returns the size of the first command, or `None` if the lane is empty.
    fn first_command_bytes(&self) -> Option<usize> {
        self.waiting.front().map(|(_, command)| command.len())
    }

    fn pop(&mut self) -> Option<(SubmissionId, Bytes)> {
        self.waiting.pop_front().inspect(|(_, command)| self.bytes -= command.len())
    }
}

/// Groups the ids of the gateways' commands by message. The commands of learners are left out,
/// because learners expect no reply.
pub(crate) fn group_by_message(
    submission_ids: impl IntoIterator<Item = SubmissionId>,
) -> BTreeMap<MessageId, Vec<CommandId>> {
    let mut groups: BTreeMap<MessageId, Vec<CommandId>> = BTreeMap::new();
    for (source, id) in submission_ids.into_iter().filter(|(_, id)| !id.session.is_by_hand()) {
        groups.entry(source).or_default().push(id);
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::node;
    use crate::types::{Sequence, SessionId};

    #[test]
    fn urgent_commands_do_not_starve_a_write_that_fills_a_batch() {
        let submission_id = |session, number| {
            ((node(1), number), CommandId { session, sequence: Sequence(number) })
        };
        let mut queue = Queue::new(10, 1000);
        queue.push(submission_id(SessionId::first_of([1; 16]), 1), vec![0; 100].into()).unwrap();
        let written = [1, 2, 3].map(|number| {
            queue.push(submission_id(SessionId::by_hand(1), number), vec![0].into()).unwrap();
            queue.take_batch(100, 10, &Window::default(), || None).write_bytes
        });
        assert_eq!((written, queue.len()), ([0, 100, 0], 0));
    }
}
