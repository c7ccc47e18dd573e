//! The leader's queue: commands that wait for a slot. Each command is in it only once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::ProposerSettings;
use crate::paxos::codec::command::BatchBuilder;
use crate::paxos::message::Submission;
use crate::types::{Batch, CommandId, NodeId};

/// The message that contained a command: its gateway, and the gateway's number for the message.
pub(super) type Source = (NodeId, u64);

/// A command and the message that contained it.
pub(super) type Owner = (Source, CommandId);

#[derive(Debug)]
struct Waiting {
    owner: Owner,
    command: Bytes,
}

/// A queue with a limit on its commands and on their bytes.
#[derive(Debug)]
pub(super) struct Queue {
    waiting: VecDeque<Waiting>,
    ids: BTreeSet<CommandId>,
    bytes: usize,
    commands_max: usize,
    bytes_max: usize,
}

impl Queue {
    pub(super) fn new(commands_max: usize, bytes_max: usize) -> Self {
        Self { waiting: VecDeque::new(), ids: BTreeSet::new(), bytes: 0, commands_max, bytes_max }
    }

    /// Changes the limits. Commands that are already in the queue stay.
    pub(super) fn set_bounds(&mut self, commands_max: usize, bytes_max: usize) {
        self.commands_max = commands_max;
        self.bytes_max = bytes_max;
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether another slot should open now, although `in_flight` slots are in flight. This needs
    /// enough bytes for each of them, a full batch, or a full queue.
    ///
    /// A slot costs about the same for one command as for forty, and acceptors sync one slot after
    /// the other, so a small second slot mostly waits for their disks. Where a round trip takes
    /// much longer than a sync, `batch_bytes_min: 1` is better. Safety does not depend on this.
    /// Holding a slot back on a timer saves CPU time too, but needs a finer timer than the runtime
    /// has, and only adds latency on a machine with CPUs to spare.
    pub(super) fn is_worth_a_slot(&self, settings: &ProposerSettings, in_flight: usize) -> bool {
        let bytes_min = settings
            .batch_bytes_min
            .saturating_mul(in_flight)
            .min(settings.batch_bytes_max)
            .min(self.bytes_max / 2);
        let commands_max = settings.batch_commands_max.min(self.commands_max);
        !self.is_empty() && (self.bytes >= bytes_min || self.len() >= commands_max)
    }

    pub(super) fn contains(&self, id: CommandId) -> bool {
        self.ids.contains(&id)
    }

    /// Adds a command. Returns it if the queue is full.
    pub(super) fn push(&mut self, owner: Owner, command: Bytes) -> Result<(), Owner> {
        let fits = self.waiting.len() < self.commands_max
            && (self.bytes + command.len() <= self.bytes_max || self.waiting.is_empty());
        if !fits {
            return Err(owner);
        }
        self.bytes += command.len();
        self.ids.insert(owner.1);
        self.waiting.push_back(Waiting { owner, command });
        Ok(())
    }

    /// Takes the next batch from the queue. It contains at least one command, and respects the
    /// limits otherwise.
    pub(super) fn take_batch(
        &mut self,
        bytes_max: usize,
        commands_max: usize,
    ) -> (Batch, Vec<Owner>) {
        let takes_all = self.waiting.len() <= commands_max && self.bytes <= bytes_max;
        let (commands, bytes) = if takes_all { (self.waiting.len(), self.bytes) } else { (0, 0) };
        let mut builder = BatchBuilder::with_capacity(commands, bytes);
        let mut owners = Vec::with_capacity(commands);
        while let Some(next) = self.waiting.front() {
            let is_full =
                builder.len() + next.command.len() > bytes_max || owners.len() >= commands_max;
            if is_full && !owners.is_empty() {
                break;
            }
            builder.push(&next.command);
            self.bytes -= next.command.len();
            self.ids.remove(&next.owner.1);
            owners.push(next.owner);
            self.waiting.pop_front();
        }
        (builder.finish(), owners)
    }

    /// Takes the first command out of the queue.
    pub(super) fn pop(&mut self) -> Option<(Source, Submission)> {
        let Waiting { owner: (source, id), command } = self.waiting.pop_front()?;
        self.bytes -= command.len();
        self.ids.remove(&id);
        Some((source, Submission { id, command }))
    }

    /// Empties the queue. Returns the commands' ids, grouped by message.
    pub(super) fn drain(&mut self) -> BTreeMap<Source, Vec<CommandId>> {
        self.ids.clear();
        self.bytes = 0;
        by_source(self.waiting.drain(..).map(|waiting| waiting.owner))
    }
}

/// Groups the commands' ids by message.
pub(super) fn by_source(
    owners: impl IntoIterator<Item = Owner>,
) -> BTreeMap<Source, Vec<CommandId>> {
    let mut sorted: BTreeMap<Source, Vec<CommandId>> = BTreeMap::new();
    for (source, id) in owners {
        sorted.entry(source).or_default().push(id);
    }
    sorted
}
