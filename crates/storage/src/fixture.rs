//! Test data for this crate: slots that a learner has delivered, and a backup of those slots.

use bytes::Bytes;
use paxosd_core::paxos::log_file::{Entry, StoredEntry};
use paxosd_core::paxos::state_machine::{Delivered, Outcome, StateMachine};
use paxosd_core::types::{
    AcceptorId, Ballot, Batch, Command, CommandId, Epoch, IdempotencyKey, Incarnation, LogLimits,
    NodeId, Operation, ProposerId, Sequence, SessionId, StorageId,
};
use uuid::Uuid;

use super::{Contents, end_part, slots_part};

pub(super) const LIMITS: LogLimits =
    LogLimits { idempotency_window: 100, session_window: 100, sessions_max: 10 };

pub(super) fn node(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

pub(super) fn ballot() -> Ballot {
    Ballot { round: 5, proposer: ProposerId(node(1)), incarnation: Incarnation(3) }
}

/// Delivers the next slot. Slot 1 opens a session. Each later slot writes two values, with the slot
/// number as its idempotency key.
pub(super) fn deliver(state_machine: &mut StateMachine) -> Entry {
    let number = state_machine.slot().next().get();
    let delivered = deliver_as(state_machine, number, number);
    Entry { delivered, at_ms: 1_000 + number }
}

/// Repeats the write of slot `first` as a new command with the same idempotency key, and returns
/// the outcome.
pub(super) fn repeat_write(state_machine: &mut StateMachine, first: u64) -> Outcome {
    deliver_as(state_machine, first, 1_000).deliveries[0].outcome
}

fn deliver_as(state_machine: &mut StateMachine, number: u64, sequence: u64) -> Delivered {
    let values = vec![Bytes::from(format!("[{number}]")), Bytes::from_static(b"\"again\"")];
    let key = Some(IdempotencyKey(number.into()));
    let command = Command {
        id: CommandId { session: SessionId(Uuid::from_u128(7)), sequence: Sequence(sequence) },
        lowest_open: Sequence(1),
        origin: node(9),
        operation: if number == 1 {
            Operation::Open
        } else {
            Operation::Write { key, guards: None, values }
        },
    };
    state_machine.deliver(state_machine.slot().next(), ballot(), Batch::of(&[command])).unwrap()
}

/// Returns a backup of `slots` slots, and the state that it contains.
pub(super) fn backup_of(slots: u64) -> (Vec<u8>, StateMachine) {
    let mut state_machine = StateMachine::new(LIMITS);
    let entries: Vec<Entry> = (0..slots).map(|_| deliver(&mut state_machine)).collect();
    let epoch = Epoch {
        cluster: "old".to_owned(),
        acceptors: [(AcceptorId(node(4)), StorageId(Uuid::from_u128(4)))].into(),
        learners: [].into(),
        limits: LIMITS,
        succession: None,
        machines: None,
    };
    let slot = state_machine.slot();
    let index = state_machine.index();
    let format = state_machine.format();
    let hash = state_machine.hash();
    let mut bytes = Contents { epoch, slot, index, format, hash }.to_bytes();
    for chunk in entries.chunks(3) {
        bytes.extend(slots_part(chunk.iter().map(StoredEntry::from).collect()));
    }
    bytes.extend(end_part());
    (bytes, state_machine)
}
