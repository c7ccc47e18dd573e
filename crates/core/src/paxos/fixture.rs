//! Shared helpers for the tests of the roles: a cluster of ten nodes, short constructors, and a
//! disk that survives a crash.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use uuid::Uuid;

use super::journal::memory::MemoryStorage;
use super::journal::{Extent, Generation, Storage, StorageError};
use crate::kv::{Op, Put, Request, Txn};
use crate::types::{
    AcceptorId, Ballot, Batch, Command, CommandId, Epoch, EpochId, IdempotencyKey, Incarnation,
    Instant, LearnerId, LogLimits, NodeId, Operation, ProposerId, Sequence, SessionId, Slot,
    StorageId, Succession,
};

pub(super) const CLUSTER: &str = "ten";
pub(super) const PROPOSERS: [u64; 3] = [1, 2, 3];
pub(super) const ACCEPTORS: [u64; 3] = [4, 5, 6];
pub(super) const LEARNERS: [u64; 2] = [7, 8];
pub(super) const GATEWAY: u64 = 9;

/// The instant `ms` milliseconds after the start of the test.
pub(super) fn at(ms: u64) -> Instant {
    Instant::from_nanos(ms * 1_000_000)
}

pub(super) fn node(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

pub(super) fn proposer(id: u64) -> ProposerId {
    ProposerId(node(id))
}

pub(super) fn acceptor(id: u64) -> AcceptorId {
    AcceptorId(node(id))
}

pub(super) fn learner(id: u64) -> LearnerId {
    LearnerId(node(id))
}

pub(super) fn slot(number: u64) -> Slot {
    Slot::new(number)
}

/// A ballot of a proposer that has not restarted.
pub(super) fn ballot(round: u64, proposer_id: u64) -> Ballot {
    Ballot { round, proposer: proposer(proposer_id), incarnation: Incarnation(1) }
}

/// The storage identity that node `id` had when the cluster was formed.
pub(super) fn directory(id: u64) -> StorageId {
    StorageId(Uuid::from_u128(u128::from(id)))
}

/// The storage identity of node `id` after it has lost its first directory.
pub(super) fn empty_directory(id: u64) -> StorageId {
    StorageId(Uuid::from_u128(1_000 + u128::from(id)))
}

pub(super) fn acceptors() -> BTreeSet<AcceptorId> {
    ACCEPTORS.into_iter().map(acceptor).collect()
}

pub(super) fn learners() -> BTreeSet<LearnerId> {
    LEARNERS.into_iter().map(learner).collect()
}

pub(super) fn proposers() -> BTreeSet<ProposerId> {
    PROPOSERS.into_iter().map(proposer).collect()
}

pub(super) const LIMITS: LogLimits =
    LogLimits { idempotency_window: 100, session_window: 1_000, sessions_max: 50 };

/// The epoch of the ten nodes, with three acceptors and two learners.
pub(super) fn epoch() -> Epoch {
    Epoch {
        cluster: CLUSTER.to_owned(),
        acceptors: ACCEPTORS.map(|id| (acceptor(id), directory(id))).into(),
        learners: learners(),
        limits: LIMITS,
        succession: None,
        machines: None,
    }
}

/// The epoch that follows `epoch` and has these `acceptors`. `seal` is the slot of the command that
/// ends `epoch`.
pub(super) fn successor(epoch: &Epoch, acceptors: &[u64], seal: u64) -> Epoch {
    let EpochId { founded, number, .. } = epoch.id();
    let succession = Succession {
        number: number + 1,
        founded,
        seal: slot(seal),
        ballot: ballot(5, 1),
        file: None,
    };
    Epoch {
        acceptors: acceptors.iter().map(|&id| (acceptor(id), directory(id))).collect(),
        succession: Some(succession),
        ..epoch.clone()
    }
}

/// A first epoch that differs from [`epoch`], but has the same acceptors.
pub(super) fn other_epoch() -> Epoch {
    Epoch { learners: BTreeSet::from([learner(7)]), ..epoch() }
}

/// The first session of a gateway. `life` distinguishes the gateway's runs between restarts.
pub(super) fn session(life: u128) -> SessionId {
    SessionId(Uuid::from_u128(life << 32))
}

pub(super) fn command_id(session_number: u128, sequence: u64) -> CommandId {
    CommandId { session: session(session_number), sequence: Sequence(sequence) }
}

fn command(id: CommandId, operation: Operation) -> Command {
    Command { id, lowest_open: Sequence(1), origin: node(GATEWAY), operation }
}

/// The command that opens the session `session_number`.
pub(super) fn open(session_number: u128) -> Command {
    command(command_id(session_number, 0), Operation::Open)
}

pub(super) fn values(texts: &[&str]) -> Vec<Bytes> {
    texts.iter().map(|text| Bytes::copy_from_slice(text.as_bytes())).collect()
}

/// A command that appends `texts` to the list of values.
pub(super) fn write(session_number: u128, sequence: u64, texts: &[&str]) -> Command {
    let operation = Operation::Write { key: None, guards: None, values: values(texts) };
    command(command_id(session_number, sequence), operation)
}

/// A command that appends `texts` under the idempotency key `key`.
pub(super) fn write_once(
    session_number: u128,
    sequence: u64,
    key: &str,
    texts: &[&str],
) -> Command {
    let key = Some(IdempotencyKey::of(key.as_bytes()));
    let operation = Operation::Write { key, guards: None, values: values(texts) };
    command(command_id(session_number, sequence), operation)
}

pub(super) fn cancel(session_number: u128, sequence: u64, target: CommandId) -> Command {
    command(command_id(session_number, sequence), Operation::Cancel { target })
}

/// A command that writes `value` to `key`, and returns the previous value.
pub(super) fn put(session_number: u128, sequence: u64, key: &str, value: &str) -> Command {
    let put = Put { returns_previous: true, ..Put::new(key.to_owned(), value.to_owned()) };
    request(session_number, sequence, &Request::Txn(Txn::of(vec![Op::Put(put)])))
}

/// A command with a request to the key-value store.
pub(super) fn request(session_number: u128, sequence: u64, request: &Request) -> Command {
    let operation = Operation::Keys { request: request.to_bytes() };
    command(command_id(session_number, sequence), operation)
}

/// A batch with one write, for tests that do not look at its contents.
pub(super) fn batch(text: &str) -> Batch {
    Batch::of(&[write(1, 1, &[text])])
}

/// An in-memory disk. Clones share their contents, so a test can restart a role on the same disk.
#[derive(Debug, Clone)]
pub(super) struct Disk(Rc<RefCell<MemoryStorage>>);

impl Disk {
    pub(super) fn new(segment_bytes: usize) -> Self {
        Self(Rc::new(RefCell::new(MemoryStorage::new(segment_bytes))))
    }

    /// A disk with the contents of `storage`.
    pub(super) fn of(storage: MemoryStorage) -> Self {
        Self(Rc::new(RefCell::new(storage)))
    }

    /// A copy of the disk's contents, which a test can damage.
    pub(super) fn copy(&self) -> MemoryStorage {
        self.0.borrow().clone()
    }

    /// The disk after a power failure.
    pub(super) fn crashed(&self) -> Self {
        Self(Rc::new(RefCell::new(self.0.borrow().crashed())))
    }

    /// Lets `syncs` more syncs succeed. All later ones fail.
    pub(super) fn fail_after(&self, syncs: usize) {
        self.0.borrow_mut().syncs_left = Some(syncs);
    }
}

impl Storage for Disk {
    fn segments(&self) -> Vec<Generation> {
        self.0.borrow().segments()
    }

    fn segment_bytes(&self) -> u64 {
        self.0.borrow().segment_bytes()
    }

    fn extent(&self, generation: Generation) -> Result<Extent, StorageError> {
        self.0.borrow().extent(generation)
    }

    fn read(
        &self,
        generation: Generation,
        offset: u64,
        length: usize,
    ) -> Result<Bytes, StorageError> {
        self.0.borrow().read(generation, offset, length)
    }

    fn create(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.0.borrow_mut().create(generation)
    }

    fn write(
        &mut self,
        generation: Generation,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        self.0.borrow_mut().write(generation, offset, bytes)
    }

    fn sync(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.0.borrow_mut().sync(generation)
    }

    fn retire(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.0.borrow_mut().retire(generation)
    }
}
