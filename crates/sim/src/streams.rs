//! Callers that write streams of lines, and the rule that the lines keep their order.
//!
//! In some runs, each write without an idempotency key is the next line of its gateway's stream.

use std::collections::{BTreeMap, BTreeSet};

use paxosd_core::paxos::gateway::StreamId;
use paxosd_core::paxos::state_machine::{Delivered, Outcome};
use paxosd_core::types::{CommandId, NodeId};

use crate::oracle::{OperationId, Oracle};
use crate::world::World;

/// In one of this many runs, callers write streams.
const RUNS_PER_STREAMING_RUN: u64 = 7;

/// A caller begins a new stream after this many lines.
const LINES_PER_STREAM: u64 = 16;

/// The streams of all callers.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    /// The current stream at each gateway, with the number of its lines so far.
    current: BTreeMap<NodeId, (StreamId, u64)>,
    /// How many streams have begun.
    count: u64,
    /// The stream of each line that its gateway has not accepted yet.
    unnamed: BTreeMap<OperationId, StreamId>,
    /// The last line of each stream that its gateway has accepted.
    last_lines: BTreeMap<StreamId, CommandId>,
    /// For each line but the first of its stream, the line before it.
    previous_lines: BTreeMap<CommandId, CommandId>,
    /// The request ids of all applied writes.
    applied: BTreeSet<CommandId>,
}

impl Streams {
    /// A gateway has accepted the operation `id` under the request id `name`.
    pub(crate) fn on_named(&mut self, id: OperationId, name: CommandId) {
        let Some(stream) = self.unnamed.remove(&id) else { return };
        if let Some(previous) = self.last_lines.insert(stream, name) {
            self.previous_lines.insert(name, previous);
        }
    }

    /// The callers of `gateway` lose their connections.
    pub(crate) fn on_disconnected(&mut self, gateway: NodeId) {
        if let Some((stream, _)) = self.current.remove(&gateway) {
            self.unnamed.retain(|_, of_line| *of_line != stream);
        }
    }

    /// Checks that no line in the slot is applied before the previous line of its stream.
    pub(crate) fn on_delivered(&mut self, delivered: &Delivered, oracle: &mut Oracle) {
        for delivery in &delivered.deliveries {
            let line = delivery.id.request_id();
            if matches!(delivery.outcome, Outcome::Applied { .. })
                && self.applied.insert(line)
                && let Some(previous) = self.previous_lines.get(&line)
                && !self.applied.contains(previous)
            {
                let detail = format!("slot {} applies {line}, but not {previous}", delivered.slot);
                oracle.accuse("the lines of a stream keep their order", detail);
            }
        }
    }
}

impl World {
    /// Returns the stream whose next line the write `id` at `gateway` is, in a run with streams.
    pub(crate) fn stream_for(&mut self, gateway: NodeId, id: OperationId) -> Option<StreamId> {
        if self.plan.seed % RUNS_PER_STREAMING_RUN != 3 {
            return None;
        }
        let streams = &mut self.workload.streams;
        let current = streams.current.get(&gateway).copied();
        let (stream, lines) =
            current.filter(|(_, lines)| *lines < LINES_PER_STREAM).unwrap_or_else(|| {
                streams.count += 1;
                (StreamId(streams.count), 0)
            });
        streams.current.insert(gateway, (stream, lines + 1));
        streams.unnamed.insert(id, stream);
        Some(stream)
    }
}
