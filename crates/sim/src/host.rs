//! Simulated hosts: each runs one role as the real program does, in turns over the inputs that have
//! arrived, and returns the effects to the world.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use paxosd_core::kv::Store;
use paxosd_core::paxos::acceptor::{AcceptorConfig, EpochReply, Request, Standing};
use paxosd_core::paxos::codec::record::Record;
use paxosd_core::paxos::codec::snapshot::Snapshot;
use paxosd_core::paxos::durable::Durable;
use paxosd_core::paxos::event::Event;
use paxosd_core::paxos::gateway::{self, Gateway};
use paxosd_core::paxos::journal::{JournalError, Position, read_batch};
use paxosd_core::paxos::learner::{self, Learner, LearnerConfig, ReadToken};
use paxosd_core::paxos::log_file::{Cut, Entry, LogFile, Mark, Retention};
use paxosd_core::paxos::message::{
    Accepted, Envelope, Message, Outbound, SnapshotPart, ToAcceptor, ToWitness,
};
use paxosd_core::paxos::proposer::{self, ChangeMembers, Members, Peers, Proposer};
use paxosd_core::paxos::state_machine::{Delivered, StateMachine, UnreadableSlot};
use paxosd_core::paxos::witness::{Voter, Witness};
use paxosd_core::types::{
    AcceptorId, Batch, CommandId, Epoch, EpochId, FormatVersion, IdempotencyKey, Index, Instant,
    LearnerId, Membership, NodeId, ProposerId, Revision, Role, Slot,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::disk::{Disk, SimStorage, read_checkpoint};
use crate::oracle::OperationId;
use crate::report::role_of;

/// A disk that outlives its node.
pub(crate) type SharedDisk = Rc<RefCell<Disk>>;

/// The nodes that one knows of, without itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct Known {
    acceptors: BTreeSet<AcceptorId>,
    proposers: BTreeSet<ProposerId>,
    learners: BTreeSet<LearnerId>,
    clients: BTreeSet<NodeId>,
}

impl Known {
    /// These nodes.
    pub(crate) fn of(nodes: impl Iterator<Item = NodeId>) -> Self {
        let mut known = Self::default();
        for id in nodes {
            match role_of(id) {
                Role::Proposer => drop(known.proposers.insert(ProposerId(id))),
                Role::Learner => drop(known.learners.insert(LearnerId(id))),
                Role::Client => drop(known.clients.insert(id)),
                Role::Acceptor => drop(known.acceptors.insert(AcceptorId(id))),
            }
        }
        known
    }

    fn peers(self, near: BTreeSet<NodeId>) -> Peers {
        let Self { acceptors, proposers, learners, clients: gateways } = self;
        Peers { acceptors, proposers, learners, gateways, near }
    }

    fn for_learner(self) -> learner::Input {
        let Self { acceptors, proposers, learners, .. } = self;
        learner::Input::Peers { learners, proposers, acceptors }
    }
}

/// What waits for a node's next turn.
#[derive(Debug)]
pub(crate) enum Arrival {
    /// A message.
    Message(Envelope),
    /// Messages can be sent there now.
    LinkUp(NodeId),
    /// The program there reads format versions up to this one.
    Readable(NodeId, FormatVersion),
    /// A connection there or from there broke.
    LinkDown(NodeId),
    /// It reaches this leader over a detour, or none.
    Detour(Option<NodeId>),
    /// A caller writes.
    Submit { id: OperationId, values: Vec<Bytes>, key: Option<IdempotencyKey>, deadline: Instant },
    /// A caller asks for something of the keys. The request is encoded.
    Request { id: OperationId, request: Bytes, deadline: Instant },
    /// A caller wants to be certain of a command.
    Cancel { id: OperationId, target: CommandId, deadline: Instant },
    /// A caller reads.
    Read(ReadToken),
    /// Its caller has gone.
    Forget(ReadToken),
    /// The operator wants the node to leave.
    Leave,
    /// The operator wants other members.
    ChangeMembers(Members),
    /// It knows of other nodes now.
    Known(Known),
    /// Its timer rang.
    Timer,
}

/// What a turn wants done.
#[derive(Debug)]
pub(crate) enum Output {
    /// Send this, as a message of this epoch.
    Send(Option<EpochId>, Outbound),
    /// A node is in this epoch.
    Epoch(Epoch),
    /// The core tells.
    Event(Event),
    /// The proposer has handed over.
    Left,
    /// The disk is at work; call [`Host::on_disk_done`] when it is done.
    DiskStarted,
    /// The disk failed: the process ends.
    Failed(JournalError),
    /// An acceptor's reply has left it.
    Replied(EpochReply),
    /// A reply would leave before its sync.
    Early,
    /// An acceptor has forgotten what it answered.
    Forgetful,
    /// A slot was delivered.
    Delivered(Box<Delivered>),
    /// The state hash after the newest slot.
    Hash(Slot, u128),
    /// Slots are on the learner's disk.
    Durable(Slot),
    /// A read may be served, with these keys.
    Ready(ReadToken, Index, Option<Box<Store>>),
    /// The learner answers stale reads from now on. It has the values through this index.
    Serves(Index),
    /// Learners disagree.
    Diverged(LearnerId, Index),
    /// The learner's backup is not that of its cluster.
    Foreign,
    /// The learner's program is too old for a slot.
    Unreadable(UnreadableSlot),
    /// The gateway took an operation under this name.
    Named(OperationId, CommandId),
    /// The gateway took no operation.
    Turned(OperationId),
    /// The gateway answers.
    Done(CommandId, gateway::WriteResult),
}

/// A role with its surroundings.
#[derive(Debug)]
pub(crate) enum Host {
    Proposer(Box<ProposerHost>),
    Acceptor(Box<AcceptorHost>),
    Learner(Box<LearnerHost>),
    Client(Box<ClientHost>),
}

impl Host {
    /// Takes all that has arrived in one turn.
    pub(crate) fn turn(&mut self, now: Instant, arrivals: Vec<Arrival>) -> Vec<Output> {
        match self {
            Self::Proposer(proposer) => proposer.turn(now, arrivals),
            Self::Acceptor(acceptor) => acceptor.turn(arrivals),
            Self::Learner(learner) => learner.turn(now, arrivals),
            Self::Client(client) => client.turn(now, arrivals),
        }
    }

    /// When its timer should ring.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Proposer(host) => host.proposer.deadline(),
            Self::Acceptor(_) => None,
            Self::Learner(learner) => learner.learner.deadline(),
            Self::Client(client) => client.gateway.deadline(),
        }
    }

    /// What its disk was doing is done.
    pub(crate) fn on_disk_done(&mut self, now: Instant) -> Vec<Output> {
        match self {
            Self::Acceptor(acceptor) => acceptor.on_disk_done(),
            Self::Learner(learner) => learner.on_disk_done(now),
            Self::Proposer(_) | Self::Client(_) => Vec::new(),
        }
    }

    /// Whether a turn must wait for the disk.
    pub(crate) fn waits_for_disk(&self) -> bool {
        match self {
            Self::Acceptor(acceptor) => acceptor.is_writing,
            Self::Proposer(_) | Self::Learner(_) | Self::Client(_) => false,
        }
    }
}

/// A proposer.
#[derive(Debug)]
pub(crate) struct ProposerHost {
    pub(crate) proposer: Proposer,
    /// The other nodes of its process.
    near: BTreeSet<NodeId>,
    /// The epoch of the messages that are sent now.
    epoch: Option<EpochId>,
}

impl ProposerHost {
    fn turn(&mut self, now: Instant, arrivals: Vec<Arrival>) -> Vec<Output> {
        let mut effects = Vec::new();
        let proposer = &mut self.proposer;
        for arrival in arrivals {
            let input = match arrival {
                Arrival::Message(Envelope { from, epoch, message: Message::Proposer(message) }) => {
                    proposer::Input::Received { from, epoch, message }
                }
                Arrival::LinkUp(node) => proposer::Input::LinkUp(node),
                Arrival::Readable(node, format) => proposer::Input::Readable(node, format),
                Arrival::LinkDown(node) => proposer::Input::LinkDown(node),
                Arrival::Leave => proposer::Input::Leave,
                Arrival::Known(known) => proposer::Input::Peers(known.peers(self.near.clone())),
                Arrival::ChangeMembers(members) => {
                    let epoch = proposer.epoch().map_or(0, |epoch| epoch.number);
                    // Whether it can begin now decides nothing here.
                    // In every second epoch, all directories may be new.
                    let is_renewed = epoch.is_multiple_of(2);
                    let renewed = members.acceptors.iter().copied().filter(|_| is_renewed);
                    let renewed = renewed.collect();
                    drop(proposer.change(now, ChangeMembers { epoch, members, renewed }));
                    continue;
                }
                Arrival::Timer => {
                    proposer.tick(now, &mut effects);
                    continue;
                }
                Arrival::Message(_)
                | Arrival::Detour(_)
                | Arrival::Submit { .. }
                | Arrival::Request { .. }
                | Arrival::Cancel { .. }
                | Arrival::Read(_)
                | Arrival::Forget(_) => continue,
            };
            proposer.step(now, input, &mut effects);
        }
        proposer.flush(now, &mut effects);
        let output = effects.into_iter().map(|effect| match effect {
            proposer::Effect::Send(outbound) => Output::Send(self.epoch, outbound),
            proposer::Effect::Event(event) => Output::Event(event),
            proposer::Effect::Epoch(epoch) => {
                self.epoch = Some(epoch.id());
                Output::Epoch(epoch)
            }
            proposer::Effect::Left => Output::Left,
        });
        output.collect()
    }
}

/// A proposer that is told its peers.
pub(crate) fn start_proposer(
    mut proposer: Proposer,
    near: BTreeSet<NodeId>,
    known: Known,
    now: Instant,
) -> Host {
    proposer.step(now, proposer::Input::Peers(known.peers(near.clone())), &mut Vec::new());
    Host::Proposer(Box::new(ProposerHost { proposer, near, epoch: None }))
}

/// An acceptor with its journal and its witness.
#[derive(Debug)]
pub(crate) struct AcceptorHost {
    me: AcceptorId,
    durable: Option<Durable<SimStorage>>,
    /// What the witness knows of the acceptor.
    voter: Voter,
    witness: Witness,
    disk: SharedDisk,
    learners: BTreeSet<LearnerId>,
    journal_bytes_max: u64,
    is_writing: bool,
    /// Replies of the turn whose sync is under way.
    held: Vec<(NodeId, EpochReply)>,
}

impl AcceptorHost {
    /// Replays the journal.
    pub(crate) fn start(
        config: AcceptorConfig,
        disk: SharedDisk,
        known: Known,
        journal_bytes_max: u64,
        (now, timeout): (Instant, Duration),
    ) -> Result<Self, JournalError> {
        let me = config.me;
        let (durable, _) = Durable::open(config, SimStorage(Rc::clone(&disk)))?;
        let witness = Witness::new(now, timeout);
        let voter = durable.voter(journal_bytes_max);
        // What recovery cleared and synced is done before the node takes part.
        disk.borrow_mut().settle();
        Ok(Self {
            me,
            durable: Some(durable),
            voter,
            witness,
            disk,
            learners: known.learners,
            journal_bytes_max,
            is_writing: false,
            held: Vec::new(),
        })
    }

    /// The acceptor, to look at.
    pub(crate) fn durable(&self) -> Option<&Durable<SimStorage>> {
        self.durable.as_ref()
    }

    /// Whether the acceptor votes in `epoch`.
    pub(crate) fn votes_in(&self, epoch: &Epoch) -> bool {
        self.voter.votes && self.voter.membership.as_ref().is_some_and(|it| it.id() == epoch.id())
    }

    /// Answers beside the journal.
    pub(crate) fn on_witness(
        &mut self,
        now: Instant,
        sender: (NodeId, Option<EpochId>),
        message: &ToWitness,
    ) -> Option<Output> {
        let answer = self.witness.answer(now, (self.me, &self.voter), sender, message)?;
        Some(Output::Send(self.voter.membership.as_ref().map(Membership::id), answer))
    }

    fn turn(&mut self, arrivals: Vec<Arrival>) -> Vec<Output> {
        let mut requests = Vec::new();
        for arrival in arrivals {
            match arrival {
                Arrival::Message(Envelope { from, epoch, message: Message::Acceptor(message) }) => {
                    requests.push((from, Request { from, epoch, message }));
                }
                Arrival::LinkDown(node) => self.witness.on_link_down(node),
                Arrival::Known(known) => self.learners = known.learners,
                Arrival::Message(_)
                | Arrival::Detour(_)
                | Arrival::LinkUp(_)
                | Arrival::Readable(..)
                | Arrival::Submit { .. }
                | Arrival::Request { .. }
                | Arrival::Cancel { .. }
                | Arrival::Read(_)
                | Arrival::Forget(_)
                | Arrival::Leave
                | Arrival::ChangeMembers(_)
                | Arrival::Timer => {}
            }
        }
        if requests.is_empty() {
            return Vec::new();
        }
        let Some(durable) = self.durable.take() else { return Vec::new() };
        match durable.turn(requests) {
            Err(error) => vec![Output::Failed(error)],
            Ok((durable, answers)) => {
                self.durable = Some(durable);
                self.held = answers;
                self.is_writing = true;
                let early = self.disk.borrow().is_dirty().then_some(Output::Early);
                early.into_iter().chain([Output::DiskStarted]).collect()
            }
        }
    }

    fn on_disk_done(&mut self) -> Vec<Output> {
        self.disk.borrow_mut().settle();
        self.is_writing = false;
        if let Some(durable) = &self.durable {
            self.voter = durable.voter(self.journal_bytes_max);
        }
        let standing = self.durable.as_ref().map(|durable| durable.acceptor().standing());
        let mut out = Vec::new();
        if matches!(standing, Some(Standing::Outdated(_))) {
            out.push(Output::Forgetful);
        }
        for (to, answer) in std::mem::take(&mut self.held) {
            out.push(Output::Replied(answer.clone()));
            let EpochReply { epoch, reply } = answer;
            let mut sends = Vec::new();
            reply.tell_learners(|| self.learners.clone(), &mut sends);
            sends.extend(reply.to_sender(self.me, to, role_of(to)));
            out.extend(sends.into_iter().map(|outbound| Output::Send(epoch, outbound)));
        }
        out
    }
}

/// The clock that a learner reads for ticks. Each one is a little fast or slow.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SteadyClock {
    /// How much faster it runs than the true time, in parts of a million.
    ahead_ppm: i64,
    /// For how long the machine has slept.
    pub(crate) slept: Duration,
}

impl SteadyClock {
    /// Two of them, or one and a holder's, run apart by less than one part in a thousand.
    fn of(learner: LearnerId) -> Self {
        let ahead_ppm = i64::from(learner.node().get()) * 377 % 999 - 499;
        Self { ahead_ppm, slept: Duration::ZERO }
    }

    fn reading_us(self, now: Instant) -> u64 {
        let true_us = (now.as_nanos() / 1_000).cast_signed() + 1_000_000_000;
        let shown = true_us + true_us * self.ahead_ppm / 1_000_000;
        shown.unsigned_abs().saturating_sub(u64::try_from(self.slept.as_micros()).unwrap_or(0))
    }
}

/// A learner with its log on disk.
#[derive(Debug)]
pub(crate) struct LearnerHost {
    pub(crate) clock: SteadyClock,
    learner: Learner,
    /// The epoch of the messages that are sent now.
    sends_in: Option<EpochId>,
    store: Option<LogFile<SimStorage>>,
    disk: SharedDisk,
    marks: Vec<Mark>,
    entries_bytes: usize,
    is_writing: bool,
    /// What the write under way makes durable.
    under_way: Option<Snapshot>,
    durable: Slot,
    epoch: Option<Epoch>,
    /// A snapshot of another learner, which is not on disk yet.
    restored: Option<Snapshot>,
    waiting: Vec<Entry>,
    writes: u64,
    /// Whether [`Output::Serves`] was given since the start.
    serves: bool,
    retention: Retention,
}

impl LearnerHost {
    /// Reads the log back.
    pub(crate) fn start(
        config: LearnerConfig,
        disk: SharedDisk,
        known: Known,
        (entries_bytes, retention): (usize, Retention),
        now: Instant,
    ) -> Result<Self, JournalError> {
        let checkpoint = disk.borrow().checkpoint.as_deref().and_then(read_checkpoint);
        let cuts: Vec<Cut> = disk.borrow().snapshots.keys().copied().collect();
        let storage = SimStorage(Rc::clone(&disk));
        let (store, kept) = LogFile::open(config.storage, storage, checkpoint)?;
        let store = store.with_snapshots(&cuts);
        disk.borrow_mut().settle();
        let durable = store.slot();
        let clock = SteadyClock::of(config.me);
        let mut learner = Learner::new(config, now, kept.state);
        learner.begin_catching_up(disk.borrow().is_catching_up);
        disk.borrow_mut().is_catching_up = !learner.has_stored_catch_up();
        let Cut { slot, index, .. } = store.deleted();
        learner.step(now, learner::Input::Deleted(slot, index), &mut Vec::new());
        learner.step(now, known.for_learner(), &mut Vec::new());
        Ok(Self {
            clock,
            sends_in: learner.epoch(),
            learner,
            store: Some(store),
            disk,
            marks: kept.marks,
            entries_bytes,
            is_writing: false,
            under_way: None,
            durable,
            epoch: None,
            restored: None,
            waiting: Vec::new(),
            writes: 0,
            serves: false,
            retention,
        })
    }

    /// The learner, to look at.
    pub(crate) fn learner(&self) -> &Learner {
        &self.learner
    }

    fn turn(&mut self, now: Instant, arrivals: Vec<Arrival>) -> Vec<Output> {
        let mut effects = Vec::new();
        for arrival in arrivals {
            let input = match arrival {
                Arrival::Message(Envelope { from, epoch, message: Message::Learner(message) }) => {
                    learner::Input::Received { from, epoch, message }
                }
                Arrival::LinkUp(node) => learner::Input::LinkUp(node),
                Arrival::Read(token) => learner::Input::Read(token),
                Arrival::Forget(token) => learner::Input::Forget(token),
                Arrival::Known(known) => known.for_learner(),
                Arrival::Timer => {
                    self.learner.tick(now, &mut effects);
                    continue;
                }
                Arrival::Message(_)
                | Arrival::Detour(_)
                | Arrival::LinkDown(_)
                | Arrival::Readable(..)
                | Arrival::Submit { .. }
                | Arrival::Request { .. }
                | Arrival::Cancel { .. }
                | Arrival::ChangeMembers(_)
                | Arrival::Leave => continue,
            };
            self.learner.step(now, input, &mut effects);
        }
        self.learner.flush(now, &mut effects);
        let mut out = self.carry_out(now, effects);
        self.write(now, &mut out);
        out
    }

    fn carry_out(&mut self, now: Instant, effects: Vec<learner::Effect>) -> Vec<Output> {
        let mut out = Vec::new();
        let mut has_delivered = false;
        for effect in effects {
            match effect {
                learner::Effect::Send(outbound) => out.push(Output::Send(self.sends_in, outbound)),
                learner::Effect::Tick(tick) => {
                    let tick = tick.read_at(self.clock.reading_us(now));
                    out.push(Output::Send(self.sends_in, tick));
                }
                learner::Effect::Event(event) => out.push(Output::Event(event)),
                learner::Effect::Epoch(epoch) => {
                    self.sends_in = Some(epoch.id());
                    self.epoch = Some(epoch);
                }
                learner::Effect::Deliver(delivered) => {
                    has_delivered = true;
                    let at_ms = now_ms(now);
                    self.waiting.push(Entry { delivered: delivered.clone(), at_ms });
                    out.push(Output::Delivered(Box::new(delivered)));
                }
                learner::Effect::Ready { token, index } => {
                    let keys = self.learner.log().map(|log| Box::new(log.store().clone()));
                    out.push(Output::Ready(token, index, keys));
                }
                learner::Effect::SendEntries { to, from_slot } => {
                    out.extend(self.entries(to, from_slot));
                }
                learner::Effect::SendSnapshot { to, part } => out.extend(self.snapshot(to, part)),
                learner::Effect::Restore(snapshot) => {
                    // It covers what was delivered before.
                    self.waiting.clear();
                    self.restored = Some(*snapshot);
                    has_delivered = true;
                }
                learner::Effect::Unreadable(error) => out.push(Output::Unreadable(error)),
                learner::Effect::Diverged { learner, index } => {
                    out.push(Output::Diverged(learner, index));
                }
                learner::Effect::Foreign => out.push(Output::Foreign),
            }
        }
        if has_delivered && let Some(log) = self.learner.log() {
            out.push(Output::Hash(log.slot(), hash_of(log)));
        }
        if self.learner.has_caught_up() && !std::mem::replace(&mut self.serves, true) {
            out.push(Output::Serves(self.learner.status().delivered_index));
        }
        if self.learner.has_stored_catch_up() {
            self.disk.borrow_mut().is_catching_up = false;
        }
        out
    }

    /// Writes what waits, unless a write is under way.
    fn write(&mut self, now: Instant, out: &mut Vec<Output>) {
        let has_work = self.epoch.is_some() || self.restored.is_some() || !self.waiting.is_empty();
        if self.is_writing || !has_work {
            return;
        }
        let Some(store) = self.store.take() else { return };
        let mut files = SimStorage(Rc::clone(&self.disk));
        let written = match self.epoch.take() {
            Some(epoch) => store.keep_epoch(epoch),
            None => match self.restored.take() {
                Some(snapshot) => store.restore(&mut files, &snapshot, now_ms(now)),
                None => Ok(store),
            },
        };
        // The snapshot comes first. It waits while the epoch is written.
        let may_append = self.restored.is_none();
        let entries = if may_append { std::mem::take(&mut self.waiting) } else { Vec::new() };
        match written.and_then(|store| store.append(&entries)) {
            Err(error) => out.push(Output::Failed(error)),
            Ok((store, marks)) => {
                self.store = Some(store);
                self.marks.extend(marks);
                self.under_way = self.learner.log().map(StateMachine::snapshot);
                self.is_writing = true;
                out.push(Output::DiskStarted);
            }
        }
    }

    fn on_disk_done(&mut self, now: Instant) -> Vec<Output> {
        self.disk.borrow_mut().settle();
        self.is_writing = false;
        self.writes += 1;
        let Some(store) = &mut self.store else { return Vec::new() };
        let slot = store.slot();
        self.durable = slot;
        // All that was delivered when the write began is durable now, so that state is one to keep.
        if self.writes.is_multiple_of(8)
            && let Some(snapshot) = &self.under_way
        {
            let mut files = SimStorage(Rc::clone(&self.disk));
            let saved = store.save(&mut files, snapshot, self.retention, now_ms(now));
            saved.expect("simulated files can be written");
        }
        let Cut { slot: deleted, index, .. } = store.deleted();
        let mut effects = Vec::new();
        self.learner.step(now, learner::Input::Deleted(deleted, index), &mut effects);
        self.learner.step(now, learner::Input::Durable(slot), &mut effects);
        self.learner.flush(now, &mut effects);
        let mut out = vec![Output::Durable(slot)];
        out.extend(self.carry_out(now, effects));
        self.write(now, &mut out);
        out
    }

    /// A part of a snapshot, read from the disk.
    fn snapshot(&self, to: LearnerId, part: SnapshotPart) -> Option<Output> {
        let disk = self.disk.borrow();
        let (_, whole) = disk.snapshots.iter().find(|(cut, _)| cut.slot == part.slot)?;
        let offset = usize::try_from(part.offset).ok()?;
        let until = offset.saturating_add(self.entries_bytes).min(whole.len());
        let bytes = (offset <= until).then(|| whole.slice(offset..until))?;
        let length = u64::try_from(whole.len()).ok()?;
        let message = self.learner.snapshot_message(part, length, bytes);
        Some(Output::Send(self.sends_in, Outbound::Learner(to, message)))
    }

    /// A page of durable entries, read from the disk.
    fn entries(&self, to: LearnerId, from_slot: Slot) -> Option<Output> {
        let storage = SimStorage(Rc::clone(&self.disk));
        let until = self.marks.partition_point(|mark| mark.slot <= from_slot);
        let mut position = self.marks.get(until.checked_sub(1)?)?.position;
        let mut entries: Vec<Accepted> = Vec::new();
        let mut bytes = 0;
        while bytes < self.entries_bytes {
            let Some((records, next)) = read_frame(&storage, position) else { break };
            position = next;
            for record in records {
                let Record::Entry { slot, ballot, batch, .. } = record else { continue };
                let expected = entries.last().map_or(from_slot, |last| last.slot.next());
                if slot == expected && slot <= self.durable {
                    bytes += batch.len() + 64;
                    entries.push(Accepted { slot, ballot, batch });
                }
            }
        }
        let message = self.learner.entries_message(entries);
        Some(Output::Send(self.sends_in, Outbound::Learner(to, message)))
    }
}

/// A hash of everything that learners have in common. Sometimes it includes all keys with their
/// history, and the leases; this takes long.
pub(crate) fn hash_of(log: &StateMachine) -> u128 {
    let keys = log.store();
    let is_empty = keys.revision() == Revision::FIRST && !keys.has_leases();
    if is_empty || !log.slot().get().is_multiple_of(16) {
        return log.hash();
    }
    log.hash() ^ xxh3_128(&keys.to_bytes())
}

/// The time of day, which is the same everywhere.
fn now_ms(now: Instant) -> u64 {
    now.as_nanos() / 1_000_000
}

/// The batch at `position`, or the one that opens the next segment where this one ends there.
fn read_frame(storage: &SimStorage, position: Position) -> Option<(Vec<Record>, Position)> {
    use paxosd_core::paxos::journal::Storage as _;
    let frame =
        read_batch(position, |offset, length| storage.read(position.generation, offset, length))
            .or_else(|_| {
                let generation = position.generation.next();
                let position = Position { generation, offset: 0 };
                read_batch(position, |offset, length| storage.read(generation, offset, length))
            });
    frame.ok().map(|frame| (frame.records, frame.next))
}

/// A gateway.
#[derive(Debug)]
pub(crate) struct ClientHost {
    gateway: Gateway,
}

impl ClientHost {
    pub(crate) fn start(
        config: gateway::GatewayConfig,
        known: Known,
        (now, timeout): (Instant, Duration),
        seed: [u8; 32],
    ) -> Self {
        let mut gateway = Gateway::new(config, now, seed);
        gateway.step(now, gateway::Input::ElectionTimeout(timeout), &mut Vec::new());
        gateway.step(now, gateway::Input::Proposers(known.proposers), &mut Vec::new());
        Self { gateway }
    }

    /// The gateway, to look at.
    pub(crate) fn gateway(&self) -> &Gateway {
        &self.gateway
    }

    fn turn(&mut self, now: Instant, arrivals: Vec<Arrival>) -> Vec<Output> {
        let mut effects = Vec::new();
        let mut out = Vec::new();
        for arrival in arrivals {
            let input = match arrival {
                Arrival::Message(Envelope { from, epoch, message: Message::Gateway(message) }) => {
                    gateway::Input::Received { from, epoch, message }
                }
                Arrival::LinkUp(node) => gateway::Input::LinkUp(node),
                Arrival::LinkDown(node) => gateway::Input::LinkDown(node),
                Arrival::Detour(leader) => gateway::Input::Detour(leader),
                Arrival::Known(known) => gateway::Input::Proposers(known.proposers),
                Arrival::Submit { id, values, key, deadline } => {
                    let named = self.gateway.submit(now, values, key, deadline);
                    out.push(named.map_or(Output::Turned(id), |name| Output::Named(id, name)));
                    continue;
                }
                Arrival::Request { id, request, deadline } => {
                    let named = self.gateway.request(now, request, deadline);
                    out.push(named.map_or(Output::Turned(id), |name| Output::Named(id, name)));
                    continue;
                }
                Arrival::Cancel { id, target, deadline } => {
                    let named = self.gateway.cancel(now, target, deadline);
                    out.push(named.map_or(Output::Turned(id), |name| Output::Named(id, name)));
                    continue;
                }
                Arrival::Timer => {
                    self.gateway.tick(now, &mut effects);
                    continue;
                }
                Arrival::Message(_)
                | Arrival::Readable(..)
                | Arrival::Read(_)
                | Arrival::Forget(_)
                | Arrival::ChangeMembers(_)
                | Arrival::Leave => {
                    continue;
                }
            };
            self.gateway.step(now, input, &mut effects);
        }
        self.gateway.flush(now, &mut effects);
        out.extend(effects.into_iter().map(|effect| match effect {
            gateway::Effect::Send(outbound) => Output::Send(self.gateway.epoch(), outbound),
            gateway::Effect::Event(event) => Output::Event(event),
            gateway::Effect::Done { id, answer } => Output::Done(id, answer),
        }));
        out
    }
}

/// What a proposal says, where a message is one.
pub(crate) fn proposal(message: &ToAcceptor) -> Option<(paxosd_core::types::Ballot, Slot, &Batch)> {
    match message {
        ToAcceptor::Accept { ballot, slot, batch, .. } => Some((*ballot, *slot, batch)),
        ToAcceptor::Identify { .. }
        | ToAcceptor::Form { .. }
        | ToAcceptor::Begun { .. }
        | ToAcceptor::Prepare { .. }
        | ToAcceptor::HighestVote { .. }
        | ToAcceptor::Fetch { .. }
        | ToAcceptor::Remembered { .. }
        | ToAcceptor::Durable { .. } => None,
    }
}

/// Ids by number, of whatever role.
pub(crate) fn ids<T: Ord>(first: u64, count: u64, of: impl Fn(NodeId) -> T) -> BTreeSet<T> {
    (first..first + count).filter_map(|id| NodeId::new(id).ok()).map(of).collect()
}

/// Which names belong to which operations of the workload.
pub(crate) type Names = BTreeMap<CommandId, OperationId>;
