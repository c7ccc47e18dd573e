//! Simulated hosts: each runs one role as the real program does, in turns over the inputs that have
//! arrived, and returns the effects to the world.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use paxosd_core::kv::Store;
use paxosd_core::paxos::acceptor::EpochReply;
use paxosd_core::paxos::coordinator::{self, Context, Coordinator};
use paxosd_core::paxos::event::Event;
use paxosd_core::paxos::gateway::{self, Gateway, StreamId};
use paxosd_core::paxos::journal::JournalError;
use paxosd_core::paxos::learner::{self, Verdict};
use paxosd_core::paxos::machines::LocalMemberTable;
use paxosd_core::paxos::message::{Envelope, Message, Outbound, Space, ToAcceptor, ToProposer};
use paxosd_core::paxos::proposer::{
    self, ChangeMembers, FormatQuery, FormatReply, Members, Peers, Proposer,
};
use paxosd_core::paxos::standby::Rereads;
use paxosd_core::paxos::state_machine::{Delivered, UnreadableSlot};
use paxosd_core::types::{
    AcceptorId, Batch, CommandId, Epoch, EpochId, FormatVersion, IdempotencyKey, Index, Instant,
    LearnerId, NodeId, Operation, ProposerId, Role, Slot, StorageId,
};

use crate::acceptor_host::AcceptorHost;
use crate::disk::Disk;
use crate::learner_host::{LearnerHost, Read};
use crate::oracle::OperationId;
use crate::report::role_of;

/// A disk that outlives its node.
pub(crate) type SharedDisk = Rc<RefCell<Disk>>;

/// The nodes that one knows of, without itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct Known {
    acceptors: BTreeSet<AcceptorId>,
    proposers: BTreeSet<ProposerId>,
    pub(crate) learners: BTreeSet<LearnerId>,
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

    pub(crate) fn for_learner(self) -> learner::Input {
        let Self { acceptors, proposers, learners, .. } = self;
        learner::Input::Peers { learners, proposers, acceptors }
    }
}

/// Tells the proposers what a disk can take.
#[derive(Debug)]
pub(crate) struct SpaceReports {
    pub(crate) proposers: BTreeSet<ProposerId>,
    last: (Space, Instant),
}

impl SpaceReports {
    pub(crate) fn to(known: &Known) -> Self {
        Self { proposers: known.proposers.clone(), last: (Space::Enough, Instant::default()) }
    }

    /// Reports a change at once, and a shortage again and again.
    pub(crate) fn report(&mut self, now: Instant, space: Space) -> Vec<Output> {
        let (told, at) = self.last;
        if space == told && (space == Space::Enough || now.since(at) < Duration::from_millis(250)) {
            return Vec::new();
        }
        self.last = (space, now);
        let send = |&to| Output::Send(None, Outbound::Proposer(to, ToProposer::Space(space)));
        self.proposers.iter().map(send).collect()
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
    /// The result of asking a node which format version it allows.
    FormatReply(FormatQuery, FormatReply),
    /// A connection there or from there broke.
    LinkDown(NodeId),
    /// It reaches this leader over a detour, or none.
    Detour(Option<NodeId>),
    /// A caller writes.
    Submit { id: OperationId, values: Vec<Bytes>, key: Option<IdempotencyKey>, deadline: Instant },
    /// A caller writes the next line of a stream.
    Line { id: OperationId, stream: StreamId, values: Vec<Bytes>, deadline: Instant },
    /// A caller asks for something of the keys. The request is encoded.
    Request { id: OperationId, request: Bytes, deadline: Instant },
    /// A caller wants to be certain of a command.
    Cancel { id: OperationId, target: CommandId, deadline: Instant },
    /// A caller reads.
    Read(Read),
    /// The caller of the reads with this number has gone.
    Forget(u64),
    /// The operator wants the node to leave.
    Leave,
    /// The operator wants this proposer to lead.
    HandOver(ProposerId),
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
    /// The leader asks a node which format version it allows.
    FormatQuery(FormatQuery),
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
    /// The linearizable read with this number may be served, with these keys.
    Ready(u64, Index, Option<Box<Store>>),
    /// A stale read is answered with the values through this index.
    StaleRead(Read, Index),
    /// The learner says what became of the command with this request id.
    Verdict(CommandId, Verdict),
    /// The learner begins a checkpoint before the previous one is written.
    SecondCheckpoint,
    /// The learner cannot read its list back as it was delivered.
    ValuesLost,
    /// The learner answers stale reads from now on. It has the values through this index.
    Serves(Index),
    /// A node finds this damage on a disk that has none.
    FalseDamage(String),
    /// An acceptor deletes its damaged journal before it votes again.
    DropsJournal,
    /// An acceptor has read its journal after all.
    Resumes(Option<EpochId>),
    /// An acceptor gives up this identity for its standby.
    Adopts(StorageId),
    /// A learner must open its log again, because it can read its saved state now.
    Reopens,
    /// The learner gives up its state for that of a majority.
    Outvoted,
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
            Self::Acceptor(acceptor) => acceptor.turn(now, arrivals),
            Self::Learner(learner) => learner.turn(now, arrivals),
            Self::Client(client) => client.turn(now - client.behind, arrivals),
        }
    }

    /// When its timer should ring.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Proposer(host) => host.proposer.deadline(),
            Self::Acceptor(acceptor) => acceptor.rereads.map(Rereads::deadline),
            Self::Learner(learner) => learner.learner().deadline(),
            Self::Client(client) => client.gateway.deadline().map(|at| at + client.behind),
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
    /// Sequences the changes of the members. Whoever calls it carries out its effects.
    pub(crate) coordinator: Coordinator,
    /// The other nodes of its process.
    near: BTreeSet<NodeId>,
    /// The epoch of the messages that are sent now.
    epoch: Option<EpochId>,
    /// The machine's time of day at the simulated time zero, in milliseconds since 1970.
    clock_ms_at_zero: u64,
}

/// Returns a machine's time of day. Every two seconds, its clock is set an hour ahead, an hour
/// behind, or back to normal, so that the timestamps of consecutive slots can jump and fall.
fn stepping_clock_ms(clock_ms_at_zero: u64, now: Instant) -> u64 {
    const STEP_MS: u64 = 3_600_000;
    const STEP_INTERVAL_MS: u64 = 2_000;
    let steady_ms = clock_ms_at_zero + now.as_nanos() / 1_000_000;
    match steady_ms / STEP_INTERVAL_MS % 3 {
        0 => steady_ms,
        1 => steady_ms + STEP_MS,
        _ => steady_ms - STEP_MS,
    }
}

impl ProposerHost {
    /// Calls the coordinator with its context. Returns the result and the effects. The proposer
    /// needs a turn afterwards.
    pub(crate) fn coordinate<T>(
        &mut self,
        now: Instant,
        member_table: Option<&LocalMemberTable>,
        call: impl FnOnce(&mut Coordinator, &mut Context<'_>, &mut Vec<coordinator::Effect>) -> T,
    ) -> (T, Vec<coordinator::Effect>) {
        let leader = self.proposer.status(now).leader;
        let mut context = Context { now, proposer: &mut self.proposer, leader, member_table };
        let mut effects = Vec::new();
        (call(&mut self.coordinator, &mut context, &mut effects), effects)
    }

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
                Arrival::FormatReply(query, reply) => {
                    proposer.on_format_reply(now, query, reply);
                    continue;
                }
                Arrival::HandOver(successor) => {
                    proposer.hand_over(now, successor).ok();
                    continue;
                }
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
                    proposer.set_clock(now, stepping_clock_ms(self.clock_ms_at_zero, now));
                    proposer.tick(now, &mut effects);
                    continue;
                }
                Arrival::Message(_)
                | Arrival::Detour(_)
                | Arrival::Submit { .. }
                | Arrival::Line { .. }
                | Arrival::Request { .. }
                | Arrival::Cancel { .. }
                | Arrival::Read(_)
                | Arrival::Forget(_) => continue,
            };
            proposer.step(now, input, &mut effects);
        }
        proposer.flush(now, &mut effects);
        proposer.check_invariants();
        let queries = proposer.take_format_queries().into_iter().map(Output::FormatQuery);
        let output = effects.into_iter().map(|effect| match effect {
            proposer::Effect::Send(outbound) => Output::Send(self.epoch, outbound),
            proposer::Effect::Event(event) => Output::Event(event),
            proposer::Effect::Epoch(epoch) => {
                self.epoch = Some(epoch.id());
                self.coordinator.on_epoch(&epoch);
                Output::Epoch(epoch)
            }
            proposer::Effect::Left => Output::Left,
        });
        output.chain(queries).collect()
    }
}

/// A proposer that is told its peers.
pub(crate) fn start_proposer(
    mut proposer: Proposer,
    coordinator: Coordinator,
    near: BTreeSet<NodeId>,
    known: Known,
    clock_ms_at_zero: u64,
    now: Instant,
) -> Host {
    proposer.step(now, proposer::Input::Peers(known.peers(near.clone())), &mut Vec::new());
    let host = ProposerHost { proposer, coordinator, near, epoch: None, clock_ms_at_zero };
    Host::Proposer(Box::new(host))
}

/// A gateway.
#[derive(Debug, Clone)]
pub(crate) struct ClientHost {
    /// How far its clock is behind, since its machine returned to a snapshot.
    pub(crate) behind: Duration,
    pub(crate) gateway: Gateway,
}

impl ClientHost {
    pub(crate) fn start(
        config: gateway::GatewayConfig,
        known: Known,
        (now, timeout): (Instant, Duration),
        seed: [u8; 32],
    ) -> Self {
        let mut gateway = Gateway::new(config, now, seed).with_tags();
        gateway.step(now, gateway::Input::ElectionTimeout(timeout), &mut Vec::new());
        gateway.step(now, gateway::Input::Proposers(known.proposers), &mut Vec::new());
        Self { behind: Duration::ZERO, gateway }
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
                    let named = self.gateway.submit(now, values, key, deadline - self.behind);
                    out.push(named.map_or(Output::Turned(id), |name| Output::Named(id, name)));
                    continue;
                }
                Arrival::Line { id, stream, .. } if self.gateway.must_line_wait(stream) => {
                    out.push(Output::Turned(id));
                    continue;
                }
                Arrival::Line { id, stream, values, deadline } => {
                    let write = Operation::Write { key: None, guards: None, values };
                    let deadline = deadline - self.behind;
                    let name = self.gateway.accept_line(now, stream, write, deadline, &mut effects);
                    out.push(Output::Named(id, name));
                    continue;
                }
                Arrival::Request { id, request, deadline } => {
                    let named = self.gateway.request(now, request, deadline - self.behind);
                    out.push(named.map_or(Output::Turned(id), |name| Output::Named(id, name)));
                    continue;
                }
                Arrival::Cancel { id, target, deadline } => {
                    let named = self.gateway.cancel(now, target, deadline - self.behind);
                    out.push(named.map_or(Output::Turned(id), |name| Output::Named(id, name)));
                    continue;
                }
                Arrival::Timer => {
                    self.gateway.tick(now, &mut effects);
                    continue;
                }
                Arrival::Message(_)
                | Arrival::Readable(..)
                | Arrival::FormatReply(..)
                | Arrival::Read(_)
                | Arrival::Forget(_)
                | Arrival::ChangeMembers(_)
                | Arrival::HandOver(_)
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
