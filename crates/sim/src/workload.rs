//! The callers: they write, repeat, cancel and read through gateways and learners, and pass every
//! answer to the oracle.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use paxosd_core::kv::Store;
use paxosd_core::paxos::gateway::WriteResult;
use paxosd_core::paxos::learner::ReadKind;
use paxosd_core::paxos::message::RejectReason;
use paxosd_core::paxos::state_machine::{Delivered, Outcome};
use paxosd_core::types::{CommandId, IdempotencyKey, Index, Instant, LearnerId, NodeId, Revision};
use rand::RngExt;

use crate::host::{Arrival, Names};
use crate::kv::KvCallers;
use crate::learner_host;
use crate::oracle::OperationId;
use crate::rng::{Of, SimRng};
use crate::streams::Streams;
use crate::trace::Kind;
use crate::world::{Happening, World};

/// How long a caller waits before it repeats a probe. A gateway that is cut off answers at once.
const PROBE_PAUSE: Duration = Duration::from_millis(50);

/// How far a caller of an operation is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Waiting,
    /// It was told that the outcome is not known yet.
    InDoubt,
    /// It was answered for good, or its gateway is gone.
    Ended,
}

#[derive(Debug)]
struct Call {
    gateway: NodeId,
    progress: Progress,
    is_probe: bool,
}

#[derive(Debug)]
struct Read {
    /// The highest index that had been answered when it began.
    floor: Index,
    /// The highest revision of the keys, likewise.
    keys_floor: Revision,
    learner: NodeId,
    is_probe: bool,
}

/// What the callers are about.
#[derive(Debug, Default)]
pub(crate) struct Workload {
    /// Faults are over, and so are new operations beside the probes.
    pub(crate) is_quiet: bool,
    calls: BTreeMap<OperationId, Call>,
    names: Names,
    /// Names to cancel.
    recent: Vec<CommandId>,
    /// Writes with a key, to be repeated.
    pub(crate) keyed: Vec<(IdempotencyKey, Vec<Bytes>)>,
    pub(crate) streams: Streams,
    reads: BTreeMap<u64, Read>,
    /// How many operations began at each node.
    begun: BTreeMap<NodeId, u64>,
    probes_open: u64,
    /// Why the last probe was not served.
    pub(crate) refusal: Option<RejectReason>,
    has_given_up: bool,
    /// Only a fixed scenario keeps them: see [`World::take_answer`].
    pub(crate) answers: Option<BTreeMap<OperationId, (Instant, bool)>>,
}

impl Workload {
    /// The number of the next operation at a node, shown as the node's own number and the node.
    pub(crate) fn draw(&mut self, node: NodeId) -> u64 {
        let begun = self.begun.entry(node).or_default();
        *begun += 1;
        *begun * 100 + u64::from(node.get())
    }

    /// Whether every probe was answered.
    pub(crate) fn is_over(&self) -> bool {
        self.probes_open == 0
    }

    /// Nothing more is asked of this cluster.
    pub(crate) fn give_up(&mut self) {
        self.has_given_up = true;
        self.probes_open = 0;
    }

    pub(crate) fn has_given_up(&self) -> bool {
        self.has_given_up
    }

    /// The probes without an answer.
    pub(crate) fn missing(&self) -> Vec<String> {
        let writes = self
            .calls
            .values()
            .filter(|call| call.is_probe && call.progress != Progress::Ended)
            .map(|call| format!("a write through gateway {}", call.gateway));
        let reads = self
            .reads
            .values()
            .filter(|read| read.is_probe)
            .map(|read| format!("a read at learner {}", read.learner));
        let mut missing: Vec<_> = writes.chain(reads).collect();
        if u64::try_from(missing.len()).is_ok_and(|sent| sent < self.probes_open) {
            missing.push("a write whose gateway is down or has refused it".to_owned());
        }
        missing
    }
}

impl World {
    /// A caller does something at a gateway, and thinks about the next.
    pub(crate) fn on_think(&mut self, gateway: NodeId) {
        if self.workload.is_quiet {
            return;
        }
        let number = self.workload.draw(gateway);
        let mut rng = self.rngs.of(Of::Operation(number));
        let pause = self.options.think.mul_f64(rng.random_range(0.1..1.9));
        self.schedule(pause, Happening::Think(gateway));
        if !self.plan.keeps_operation(number) {
            return;
        }
        if self.is_up(gateway) && self.ask_keys(gateway, number, &mut rng) {
            return;
        }
        if rng.random_ratio(1, self.options.reads_one_in) {
            self.begin_read(number, &mut rng);
        } else if !self.is_up(gateway) {
            // The caller meets a closed door.
        } else if rng.random_ratio(1, self.options.cancels_one_in) {
            self.cancel(gateway, number, &mut rng);
        } else {
            self.write(gateway, number, false);
        }
    }

    /// Callers began an operation.
    pub(crate) fn on_begun(&mut self, number: u64) {
        if let Some(schedule) = self.trace.schedule() {
            schedule.operations.push(number);
        }
    }

    fn write(&mut self, gateway: NodeId, number: u64, is_probe: bool) {
        let padding_max = self.options.padding_max;
        let mut rng = self.rngs.of(Of::Operation(number)).fork(1);
        let id = OperationId(number);
        let repeats = !is_probe
            && !self.workload.keyed.is_empty()
            && rng.random_ratio(1, self.options.repeats_one_in);
        let (key, values) = if repeats {
            let nth = rng.random_range(0..self.workload.keyed.len());
            let Some((key, values)) = self.workload.keyed.get(nth).cloned() else { return };
            // Now and then a caller uses a key for something else.
            let differs = rng.random_bool(0.1);
            let values = if differs { new_values(number, padding_max, &mut rng) } else { values };
            (Some(key), values)
        } else {
            let is_keyed = rng.random_bool(0.25);
            let key = is_keyed.then(|| IdempotencyKey::of(&number.to_le_bytes()));
            let values = new_values(number, padding_max, &mut rng);
            if let Some(key) = key {
                self.workload.keyed.push((key, values.clone()));
            }
            (key, values)
        };
        self.oracle.on_submit(id, key, values.clone());
        self.workload.calls.insert(id, Call { gateway, progress: Progress::Waiting, is_probe });
        let deadline = self.now + rng.random_range(self.options.caller_timeout.clone());
        self.on_begun(number);
        self.trace.note(self.now, Some(gateway), (Kind::Writes, &[number]), || {
            format!("is asked to write operation {number}, key {key:?}, {} values", values.len())
        });
        let stream = if is_probe || key.is_some() { None } else { self.stream_for(gateway, id) };
        let arrival = match stream {
            Some(stream) => Arrival::Line { id, stream, values, deadline },
            None => Arrival::Submit { id, values, key, deadline },
        };
        self.give(gateway, arrival);
    }

    fn cancel(&mut self, gateway: NodeId, number: u64, rng: &mut SimRng) {
        // Mostly one of the newest, whose outcome is open.
        let newest = rng.random_range(1..=20);
        let from = self.workload.recent.len().saturating_sub(newest);
        let nth = rng.random_range(from..=self.workload.recent.len());
        let Some(&target) = self.workload.recent.get(nth) else { return };
        self.verdicts.on_cancel(target);
        let id = OperationId(number);
        let call = Call { gateway, progress: Progress::Waiting, is_probe: false };
        self.workload.calls.insert(id, call);
        let deadline = self.now + rng.random_range(self.options.caller_timeout.clone());
        self.on_begun(number);
        self.trace.note(self.now, Some(gateway), (Kind::Cancels, &[number]), || {
            format!("is asked to cancel {target} as operation {number}")
        });
        self.give(gateway, Arrival::Cancel { id, target, deadline });
    }

    pub(crate) fn probe_write(&mut self, gateway: NodeId) {
        self.workload.probes_open += 1;
        self.send_probe(gateway);
    }

    pub(crate) fn probe_read(&mut self, learner: NodeId) {
        self.workload.probes_open += 1;
        let token = self.workload.draw(learner);
        let mut rng = self.rngs.of(Of::Operation(token));
        self.read(learner, token, true, &mut rng);
    }

    /// A learner that opens its log again has lost the reads that waited.
    pub(crate) fn repeat_probe_reads(&mut self, learner: NodeId) {
        let reads = self.workload.reads.iter();
        let lost = reads.filter(|(_, read)| read.is_probe && read.learner == learner);
        for token in lost.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.schedule(self.options.timeout, Happening::Read { learner, token });
        }
    }

    fn begin_read(&mut self, token: u64, rng: &mut SimRng) {
        if let Some(learner) = rng.any(self.learners().into_iter().map(LearnerId::node)) {
            self.on_begun(token);
            self.read(learner, token, false, rng);
        }
    }

    /// A read that arrives at its learner in this moment.
    pub(crate) fn read_now(&mut self, learner: NodeId) -> OperationId {
        let token = self.workload.draw(learner);
        self.note_read(learner, token, false);
        self.on_read(learner, token);
        OperationId(token)
    }

    fn note_read(&mut self, learner: NodeId, token: u64, is_probe: bool) {
        let floor = self.oracle.answered();
        let keys_floor = self.keys.as_ref().map_or(Revision::FIRST, KvCallers::answered);
        self.workload.reads.insert(token, Read { floor, keys_floor, learner, is_probe });
        self.trace.note(self.now, Some(learner), (Kind::Reads, &[token]), || {
            format!("will read {token}")
        });
    }

    fn read(&mut self, learner: NodeId, token: u64, is_probe: bool, rng: &mut SimRng) {
        self.note_read(learner, token, is_probe);
        let after = rng.random_range(self.options.latency.clone());
        self.schedule(after, Happening::Read { learner, token });
        if !is_probe {
            let after = rng.random_range(self.options.caller_timeout.clone());
            self.schedule(after, Happening::ReadForgotten { learner, token });
        }
    }

    /// A linearizable read arrives. Some also ask what became of an earlier command, and some come
    /// together with a stale read.
    pub(crate) fn on_read(&mut self, learner: NodeId, token: u64) {
        let mut rng = self.rngs.of(Of::Operation(token)).fork(2);
        let nth = rng.random_range(0..=self.workload.recent.len());
        let request = self.workload.recent.get(nth).copied().filter(|_| rng.random_ratio(1, 3));
        let (kind, after) = (ReadKind::Linearizable, Index::ZERO);
        self.give(learner, Arrival::Read(learner_host::Read { token, kind, after, request }));
        if rng.random_bool(0.5) {
            let kind = if rng.random_bool(0.5) { ReadKind::Stale } else { ReadKind::OverLink };
            let after = if rng.random_bool(0.5) { self.oracle.answered() } else { Index::ZERO };
            let stale = learner_host::Read { token, kind, after, request: None };
            self.give(learner, Arrival::Read(stale));
        }
    }

    pub(crate) fn on_read_answered(
        &mut self,
        learner: NodeId,
        token: u64,
        index: Index,
        keys: Option<&Store>,
    ) {
        let Some(read) = self.workload.reads.remove(&token) else { return };
        self.trace.note(self.now, Some(learner), (Kind::Serves, &[token, index.get()]), || {
            format!("serves read {token} at {index}, floor {}", read.floor)
        });
        self.oracle.on_read(token, LearnerId(learner), read.floor, index);
        if let Some(keys) = keys {
            self.on_keys_read(read.keys_floor, keys);
        }
        self.counters.reads += 1;
        self.note_answer(OperationId(token), true);
        if read.is_probe {
            self.workload.probes_open = self.workload.probes_open.saturating_sub(1);
        }
    }

    pub(crate) fn on_read_forgotten(&mut self, learner: NodeId, token: u64) {
        if self.workload.reads.remove(&token).is_some() {
            self.give(learner, Arrival::Forget(token));
        }
    }

    /// A gateway named an operation.
    pub(crate) fn on_named(&mut self, id: OperationId, name: CommandId) {
        self.trace.note(self.now, None, (Kind::Names, &[id.0]), || {
            format!("operation {} is {name}", id.0)
        });
        self.on_keys_named(id, name);
        self.workload.streams.on_named(id, name);
        self.workload.names.insert(name, id);
        self.workload.recent.push(name);
    }

    /// A learner delivered a slot, which may contain writes of the callers.
    pub(crate) fn on_writes_delivered(&mut self, delivered: &Delivered) {
        self.verdicts.on_delivered(delivered, &mut self.oracle);
        self.workload.streams.on_delivered(delivered, &mut self.oracle);
    }

    /// A gateway took no operation: too many are open.
    pub(crate) fn on_turned(&mut self, id: OperationId) {
        self.note_answer(id, false);
        self.end(id);
    }

    fn note_answer(&mut self, id: OperationId, is_success: bool) {
        if let Some(answers) = &mut self.workload.answers {
            answers.entry(id).or_insert((self.now, is_success));
        }
    }

    /// A gateway answers.
    pub(crate) fn on_done(&mut self, gateway: NodeId, name: CommandId, answer: &WriteResult) {
        let Some(&id) = self.workload.names.get(&name) else {
            self.oracle.accuse("every answer has a request", format!("{name} at {gateway}"));
            return;
        };
        self.trace.note(self.now, Some(gateway), (Kind::Answers, &[id.0]), || {
            format!("answers operation {}: {answer:?}", id.0)
        });
        self.note_answer(id, matches!(answer.outcome, Outcome::Keys { .. }));
        if self.on_grant_done(id, answer) || self.on_keys_done(id, answer) {
            return;
        }
        self.oracle.on_answer(id, answer);
        let Some(call) = self.workload.calls.get_mut(&id) else { return };
        let is_doubt = answer.outcome == Outcome::Unknown;
        let is_due = match call.progress {
            Progress::Waiting => true,
            Progress::InDoubt => !is_doubt,
            Progress::Ended => false,
        };
        if !is_due {
            self.oracle.accuse("answered once", format!("operation {id:?} again: {answer:?}"));
            return;
        }
        if is_doubt {
            call.progress = Progress::InDoubt;
            return;
        }
        if matches!(answer.outcome, Outcome::Applied { .. }) {
            self.counters.writes += 1;
        }
        let is_probe = call.is_probe;
        let is_served = answer.outcome.indices().is_some();
        self.end(id);
        if is_probe {
            self.workload.refusal.clone_from(&answer.reason);
        }
        if is_probe && !is_served {
            // Others may have been first: the caller tries again.
            self.workload.probes_open += 1;
            self.schedule(PROBE_PAUSE, Happening::ProbeWrite(gateway));
        }
    }

    /// Sends a probe that is counted as open, as soon as its gateway is up.
    pub(crate) fn send_probe(&mut self, gateway: NodeId) {
        // A late crash may have ended its process. Nobody would answer, not even with an error.
        if !self.is_up(gateway) {
            return self.schedule(PROBE_PAUSE, Happening::ProbeWrite(gateway));
        }
        let number = self.workload.draw(gateway);
        self.write(gateway, number, true);
    }

    fn end(&mut self, id: OperationId) {
        let Some(call) = self.workload.calls.get_mut(&id) else { return };
        call.progress = Progress::Ended;
        if call.is_probe {
            self.workload.probes_open = self.workload.probes_open.saturating_sub(1);
        }
    }

    /// A gateway's callers lose their connections with it.
    pub(crate) fn on_gateway_stopped(&mut self, gateway: NodeId) {
        self.workload.streams.on_disconnected(gateway);
        let calls = self.workload.calls.values_mut().filter(|call| call.gateway == gateway);
        let mut probes = 0;
        for call in calls {
            probes += usize::from(call.is_probe && call.progress != Progress::Ended);
            call.progress = Progress::Ended;
        }
        // After the faults, it only stops with a learner that opens its log again.
        (0..probes).for_each(|_| self.schedule(PROBE_PAUSE, Happening::ProbeWrite(gateway)));
    }
}

pub(crate) fn new_values(number: u64, padding_max: usize, rng: &mut SimRng) -> Vec<Bytes> {
    let count = if rng.random_bool(0.7) { 1 } else { rng.random_range(2..=4) };
    let padding = "x".repeat(rng.random_range(0..=padding_max));
    (0..count)
        .map(|nth| Bytes::from(format!("{{\"op\":{number},\"nth\":{nth},\"pad\":\"{padding}\"}}")))
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_probe_waits_for_a_gateway_that_is_still_down() {
        assert_eq!(crate::runner::run(408_551_684_805, false).violation, None);
    }

    #[test]
    fn a_probe_that_is_not_sent_is_missing() {
        let workload = super::Workload { probes_open: 1, ..Default::default() };
        assert_eq!(workload.missing(), ["a write whose gateway is down or has refused it"]);
    }
}
