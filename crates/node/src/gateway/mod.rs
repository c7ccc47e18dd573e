//! The task that runs the gateway: the part of a client node or proposer that submits writes to the
//! leader and finds out their outcome.
//!
//! The core's `Gateway` decides where and when to send each command. This task adds the callers
//! that wait for outcomes, a memory limit, and the short reads that travel over links.

mod lines;
mod link_reads;
mod other_cluster;
mod responses;
mod unreadable;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use paxosd_config::Config;
use paxosd_core::paxos::gateway::{
    self, Effect, Gateway, GatewayConfig, GatewaySettings, GatewayStatus, StreamId, WriteResult,
};
use paxosd_core::paxos::message::{Outbound, ReadPage, Subject, ToGateway, ToLearner};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::paxos::terms::KnownTerms;
use paxosd_core::types::{
    CommandId, IdempotencyKey, Index, Instant, LearnerId, NodeId, Operation, Pass, WriteGuards,
};
use tokio::sync::{mpsc, oneshot};

use self::lines::WaitingStreams;
use self::link_reads::LinkReads;
pub(crate) use self::responses::Responses;
use self::responses::appended_values;
use super::Shared;
use super::breaks::Break;
use super::inbox::{Input, Received};
use super::peers::learners::preferred_learner;
use super::wakeups::{Wakeup, Wakeups};

/// A request to the gateway's task from the rest of the node.
#[derive(Debug)]
pub enum Call {
    /// Appends values to the replicated list of values.
    Send {
        /// The values, and how to append them.
        append: Append,
        /// The stream whose next line this is, if any.
        stream: Option<StreamId>,
        /// Receives the result.
        reply: WriteReplySender,
    },
    /// No further line of this stream follows.
    EndStream(StreamId),
    /// Like [`Call::EndStream`], but the lines that still wait for the gateway fail.
    AbortStream(StreamId),
    /// Submits this request to the key-value store.
    Keys {
        /// The encoded request.
        request: Bytes,
        /// How long the caller waits.
        timeout: Duration,
        /// Receives the result.
        reply: WriteReplySender,
    },
    /// Sends a short read to this learner over its link. The reply is the body of a [`ReadPage`],
    /// or `None` if the read must use HTTP.
    Read(LearnerId, Subject, oneshot::Sender<Option<Bytes>>),
    /// Requests the outcome of the write with this id. The reply is `Ok(None)` if the gateway does
    /// not remember the write.
    Request(CommandId, oneshot::Sender<Result<Option<WriteResult>, NeverSent>>),
    /// Cancels a command of another gateway session, such as one from before a restart, so that its
    /// outcome becomes final.
    Cancel {
        /// The command to cancel.
        target: CommandId,
        /// How long the caller waits.
        timeout: Duration,
        /// Receives the final outcome of `target`.
        done: oneshot::Sender<WriteResult>,
    },
    /// Adds values that were written through this gateway before it restarted, oldest first.
    Restore(Vec<Response>),
    /// Requests the task's status.
    Status(oneshot::Sender<TaskStatus>),
    /// A [`Call::Keys`] with a pass: the proof that this node has checked the caller's permissions.
    /// Learners refuse the write if those permissions were revoked since.
    WithPass(Pass, Box<Call>),
}

impl Call {
    /// Attaches `pass`, the proof that the caller's permissions were checked, if there is one.
    pub(super) fn with_pass(self, pass: Option<Pass>) -> Self {
        match pass {
            Some(pass) => Self::WithPass(pass, Box::new(self)),
            None => self,
        }
    }
}

/// A caller's write to the list of values.
#[derive(Debug, Clone)]
pub struct Append {
    /// The values, each as JSON text.
    pub values: Vec<Bytes>,
    /// The caller's idempotency key.
    pub key: Option<IdempotencyKey>,
    /// To whom the idempotency key belongs, and which lines of a file the values are.
    pub guards: Option<Box<WriteGuards>>,
    /// The proof that this node has checked the caller's permissions. Learners refuse the write if
    /// those permissions were revoked since.
    pub pass: Option<Pass>,
    /// How long the gateway tries to get the write applied.
    pub timeout: Duration,
    /// Whether the caller waits for the outcome. Otherwise it gets the request id at once.
    pub wait: bool,
}

impl Append {
    fn to_operation(&self) -> Operation {
        let Self { values, key, guards, pass, .. } = self.clone();
        Operation::Write { key, guards, values }.with_pass(pass)
    }
}

/// Where the task sends its reply to a write.
pub type WriteReplySender = oneshot::Sender<Result<WriteReply, TooManyInFlight>>;

/// The reply to the caller of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteReply {
    /// The id of the request.
    pub id: CommandId,
    /// The request's outcome, or `None` if the caller does not wait for it.
    pub answer: Option<WriteResult>,
}

/// Why the gateway did not accept a command. The command was certainly not applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TooManyInFlight {
    /// Too many commands are in flight.
    #[error("{0} (client.in_flight_max)")]
    Commands(#[from] gateway::InFlightError),
    /// The values of the commands in flight take too much memory.
    #[error("{0} bytes are in flight; this request would exceed client.in_flight_bytes_max")]
    Bytes(usize),
    /// A line was still waiting for other commands at its timeout, or when its stream broke off.
    #[error("the line has waited for other writes, which did not finish in time")]
    Waited,
}

/// The error for a request id that this gateway has not issued yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NeverSent;

/// A delivered value that was written through this gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The learner that first reported the value as delivered.
    pub learner: LearnerId,
    /// The ballot at which the value was chosen, as a proposal number.
    pub proposal_number: u64,
    /// The value, a JSON text.
    pub value: Bytes,
    /// When this gateway received the learner's report, in milliseconds since 1970. For a value
    /// that was reloaded after a restart, this is when the leader proposed it or, before format
    /// version 10, when the learner delivered it.
    pub learned_at_ms: u64,
    /// When this gateway received the report, in milliseconds since 1970.
    pub received_at_ms: u64,
    /// The value's index in the replicated list of values.
    pub index: Index,
    /// The id of the request that wrote the value.
    pub request: CommandId,
}

/// Returns the newest delivered values that were written through this node, oldest first. They are
/// in their stored form, which includes their names.
#[must_use]
pub fn responses(shared: &Shared) -> Vec<Response> {
    shared.responses.lock().all()
}

/// The state of the gateway's task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskStatus {
    /// The status of the core's `Gateway` state machine.
    pub gateway: GatewayStatus,
    /// How many recently written values the task keeps for `/get-responses`.
    pub responses: usize,
}

/// A handle to the gateway's task.
#[derive(Debug, Clone)]
pub struct GatewayHandle(pub mpsc::Sender<Input<ToGateway, Call>>);

impl GatewayHandle {
    /// Sends a call to the task and waits for the result. Returns `None` if the node is stopping.
    pub async fn ask<T>(&self, call: impl FnOnce(oneshot::Sender<T>) -> Call) -> Option<T> {
        let (reply, result) = oneshot::channel();
        self.0.send(Input::Call(call(reply))).await.ok()?;
        result.await.ok()
    }

    /// Sends a call that needs no reply. Returns whether the task still runs.
    pub async fn tell(&self, call: Call) -> bool {
        self.0.send(Input::Call(call)).await.is_ok()
    }
}

/// The maximum number of inputs that are handled before their effects are carried out.
const INPUTS_PER_TURN: usize = 1024;

/// A request whose outcome is not known yet.
#[derive(Debug)]
struct OpenRequest {
    /// The caller that waits for the outcome, or `None` if no caller is waiting.
    waiter: Option<Waiter>,
    /// The payload of the request: the values that it appends, or one encoded key-value request.
    /// Empty for a cancellation.
    values: Vec<Bytes>,
    submitted_at: Instant,
}

/// The caller that waits for a request's outcome.
#[derive(Debug)]
enum Waiter {
    Write(WriteReplySender),
    Cancel(oneshot::Sender<WriteResult>),
}

impl Waiter {
    /// Sends the `result` of the command `id` to the waiting caller.
    fn reply(self, id: CommandId, result: WriteResult) {
        match self {
            Self::Write(reply) => {
                super::send_reply(reply, Ok(WriteReply { id, answer: Some(result) }));
            }
            Self::Cancel(done) => super::send_reply(done, result),
        }
    }
}

/// The state of the task that submits this node's writes to the leader, and tracks their outcomes.
struct Task {
    /// The state that all tasks of this node share.
    shared: Arc<Shared>,
    config: Arc<Config>,
    /// The state machine that decides where and when to send each command.
    gateway: Gateway,
    /// The effects that `gateway` has produced, and that are not carried out yet.
    pending_effects: Vec<Effect>,
    /// The submitted requests whose final outcome is not known yet.
    open_requests: BTreeMap<CommandId, OpenRequest>,
    /// Bytes that the values in `open_requests` take.
    open_request_bytes: usize,
    /// The lines of streams that `gateway` cannot accept yet.
    waiting_streams: WaitingStreams,
    /// The newest outcomes, oldest first. This is a queue instead of a map because every write adds
    /// an entry, while lookups are rare.
    recent_outcomes: VecDeque<(CommandId, WriteResult)>,
    /// The request id that was issued last.
    last_issued_id: Option<CommandId>,
    /// The learner whose message is being handled.
    reporting_learner: Option<LearnerId>,
    /// The reads that are sent to learners over links.
    link_reads: LinkReads,
    /// The messages to send once the current batch of inputs has been handled.
    outgoing_messages: Vec<Outbound>,
    /// Whether the gateway is cut off from the leader, as last published to the rest of the node.
    published_cut_off: Break,
}

/// The estimated memory of a value in addition to its bytes. This overhead matters because one
/// request can have ten thousand short values.
const VALUE_OVERHEAD_BYTES: usize = 128;

/// Estimates the memory, in bytes, that `values` occupy.
fn memory_bytes_of(values: &[Bytes]) -> usize {
    values.iter().map(|value| value.len() + VALUE_OVERHEAD_BYTES).sum()
}

/// Starts the gateway's task.
pub fn start(shared: &Arc<Shared>, inbox: mpsc::Receiver<Input<ToGateway, Call>>) {
    let config = GatewayConfig { me: shared.me.id, settings: settings_of(&shared.config()) };
    let now = shared.clock.now();
    let task = Task {
        shared: shared.clone(),
        config: shared.config(),
        gateway: Gateway::new(config, now, shared.random_seed()).with_tags(),
        pending_effects: Vec::new(),
        open_requests: BTreeMap::new(),
        open_request_bytes: 0,
        waiting_streams: WaitingStreams::default(),
        recent_outcomes: VecDeque::new(),
        last_issued_id: None,
        reporting_learner: None,
        link_reads: LinkReads::new(shared.random_u64()),
        outgoing_messages: Vec::new(),
        published_cut_off: Break::None,
    };
    shared.tracker.spawn(task.run(inbox));
}

fn settings_of(config: &Config) -> GatewaySettings {
    GatewaySettings {
        retry: Duration::from_millis(config.client.retry_ms),
        in_flight_max: config.client.in_flight_max,
        message_bytes_max: config.proposer.batch_bytes_max,
    }
}

impl Task {
    /// The gateway's main loop: passes batches of inputs to the state machine, and carries out its
    /// effects.
    async fn run(mut self, mut inbox: mpsc::Receiver<Input<ToGateway, Call>>) {
        let _guard = self.shared.failed.on_panic("gateway");
        let mut wakeups = Wakeups::new(&self.shared);
        let mut inputs = Vec::with_capacity(INPUTS_PER_TURN);
        self.set_proposers();
        self.set_settings(&self.shared.config());
        loop {
            let arrived = inbox.recv_many(&mut inputs, INPUTS_PER_TURN);
            match wakeups.next(arrived, self.gateway.deadline()).await {
                Wakeup::Stop => return,
                Wakeup::Peers => self.set_proposers(),
                Wakeup::Settings(config) => self.set_settings(&config),
                Wakeup::Inputs => {
                    let now = self.shared.clock.now();
                    for input in inputs.drain(..) {
                        self.on_input(now, input);
                    }
                }
                Wakeup::Time => {}
            }
            let now = self.shared.clock.now();
            if self.gateway.deadline().is_some_and(|deadline| deadline <= now) {
                self.gateway.tick(now, &mut self.pending_effects);
            }
            self.submit_waiting_lines(now);
            self.gateway.flush(now, &mut self.pending_effects);
            if Break::of(&self.gateway) != self.published_cut_off {
                self.published_cut_off = Break::of(&self.gateway);
                self.shared.set_cut_off(self.published_cut_off);
            }
            self.perform_effects();
            self.queue_link_reads();
            self.shared.send_now(self.gateway.epoch(), std::mem::take(&mut self.outgoing_messages));
        }
    }

    /// Stores `config`, and passes its gateway settings and election timeout to the state machine.
    fn set_settings(&mut self, config: &Arc<Config>) {
        self.config = config.clone();
        let now = self.shared.clock.now();
        self.gateway.step(
            now,
            gateway::Input::Settings(settings_of(config)),
            &mut self.pending_effects,
        );
        let timeout = Duration::from_millis(config.election.timeout_ms);
        self.gateway.step(now, gateway::Input::ElectionTimeout(timeout), &mut self.pending_effects);
    }

    /// Moves the unsent reads into `self.outgoing_messages`.
    fn queue_link_reads(&mut self) {
        let gateway = self.shared.me.id;
        for (learner, questions) in self.link_reads.take_unsent_messages() {
            let message = ToLearner::Questions { gateway, questions };
            self.outgoing_messages.push(Outbound::Learner(learner, message));
        }
    }

    /// Tells the gateway's state machine which proposers are currently known.
    fn set_proposers(&mut self) {
        let mut proposers = self.shared.peers.known().proposers();
        if self.shared.me.role == paxosd_core::types::Role::Proposer {
            let me = paxosd_core::types::ProposerId(self.shared.me.id);
            proposers.insert(me);
            // A proposer needs no link to reach itself, so report that link as always up.
            let up = gateway::Input::LinkUp(self.shared.me.id);
            self.gateway.step(self.shared.clock.now(), up, &mut self.pending_effects);
        }
        let input = gateway::Input::Proposers(proposers);
        self.gateway.step(self.shared.clock.now(), input, &mut self.pending_effects);
    }

    fn on_input(&mut self, now: Instant, input: Input<ToGateway, Call>) {
        match input {
            Input::Messages(messages) => {
                for Received { from, epoch, mut message } in messages {
                    if !self.admit_unless_foreign(epoch, &mut message) {
                        continue;
                    }
                    if let ToGateway::Pages { pages, .. } = message {
                        for page in pages {
                            self.on_page(from, page);
                        }
                        continue;
                    }
                    self.reporting_learner = match &message {
                        ToGateway::Notices { learner, .. } => Some(*learner),
                        ToGateway::Refused { .. }
                        | ToGateway::Abandoned { .. }
                        | ToGateway::Leading { .. }
                        | ToGateway::Pages { .. } => None,
                    };
                    if let ToGateway::Leading { ballot, .. } = &message {
                        self.shared.see_leader(*ballot);
                        let relay = gateway::Input::Detour(self.shared.peers.leader_by_detour());
                        self.gateway.step(now, relay, &mut self.pending_effects);
                    }
                    let input = gateway::Input::Received { from, epoch, message };
                    self.gateway.step(now, input, &mut self.pending_effects);
                    // Carry out the effects now, while `self.reporting_learner` still names this
                    // message's learner.
                    self.perform_effects();
                }
            }
            Input::LinkUp(node) => {
                self.gateway.step(now, gateway::Input::LinkUp(node), &mut self.pending_effects);
            }
            Input::LinkDown(node) => {
                self.link_reads.on_link_down(LearnerId(node));
                self.gateway.step(now, gateway::Input::LinkDown(node), &mut self.pending_effects);
            }
            Input::Call(call) => self.on_call(now, call, None),
        }
    }

    /// Handles a `ReadPage` from a learner. The page is either the reply to a read, or an
    /// announcement of the current term, which etcd's API reports in place of a Raft term.
    fn on_page(&mut self, learner: NodeId, page: ReadPage) {
        let Some(term) = KnownTerms::announced(&page) else { return self.link_reads.on_page(page) };
        let serves_reads = preferred_learner(&self.shared) == Some(LearnerId(learner));
        self.shared.terms.send_modify(|terms| terms.hear(term, serves_reads));
    }

    /// Handles a call from within this node. `pass` is the proof that the caller's permissions were
    /// checked, if there is one.
    fn on_call(&mut self, now: Instant, call: Call, pass: Option<Pass>) {
        match call {
            Call::WithPass(pass, call) => self.on_call(now, *call, Some(pass)),
            Call::Send { append, stream: Some(stream), reply } => {
                self.on_line(now, stream, append, reply);
            }
            Call::Send { append, stream: None, reply } => {
                let bytes = memory_bytes_of(&append.values);
                match self.submit(now, append.to_operation(), bytes, append.timeout) {
                    Ok(id) => {
                        self.open_append(now, id, append, self.gateway.refuses_writes(), reply);
                    }
                    Err(full) => super::send_reply(reply, Err(full)),
                }
            }
            Call::EndStream(stream) => self.on_stream_end(stream),
            Call::AbortStream(stream) => self.on_stream_abort(stream),
            Call::Keys { request, timeout, reply } => {
                let change = Operation::Keys { request: request.clone() }.with_pass(pass);
                match self.submit(now, change, request.len(), timeout) {
                    Ok(id) => {
                        self.last_issued_id = Some(id);
                        let waiter = Some(Waiter::Write(reply));
                        let values = vec![request];
                        self.open_request_bytes += memory_bytes_of(&values);
                        self.open_requests
                            .insert(id, OpenRequest { waiter, values, submitted_at: now });
                    }
                    Err(full) => super::send_reply(reply, Err(full)),
                }
            }
            Call::Cancel { target, timeout, done } => {
                match self.gateway.cancel(now, target, now + timeout) {
                    Ok(id) => {
                        let waiter = Some(Waiter::Cancel(done));
                        self.open_requests.insert(
                            id,
                            OpenRequest { waiter, values: Vec::new(), submitted_at: now },
                        );
                    }
                    Err(_) => super::send_reply(done, WriteResult::of(Outcome::Unknown)),
                }
            }
            Call::Read(learner, subject, reply) => {
                self.link_reads.queue_read(learner, subject, reply);
            }
            Call::Request(id, reply) => {
                let settled = self
                    .recent_outcomes
                    .iter()
                    .rfind(|(settled_id, _)| *settled_id == id)
                    .map(|(_, result)| result.clone());
                let pending =
                    self.open_requests.get(&id).map(|_| WriteResult::of(Outcome::Pending));
                let is_ahead = self.last_issued_id.is_some_and(|newest| {
                    newest.session == id.session && newest.sequence < id.sequence
                });
                let known = settled.or(pending);
                let is_never_sent = known.is_none() && is_ahead;
                super::send_reply(reply, if is_never_sent { Err(NeverSent) } else { Ok(known) });
            }
            Call::Restore(older) => {
                let kept = self.config.client.responses_kept;
                self.shared.responses.lock().restore(older, kept);
            }
            Call::Status(reply) => {
                self.shared.metrics.backlog().send_replace(self.gateway.backlog(now));
                let status = TaskStatus {
                    gateway: self.gateway.status(),
                    responses: self.shared.responses.lock().len(),
                };
                super::send_reply(reply, status);
            }
        }
    }

    /// Passes `operation` to the `Gateway` state machine, unless its `bytes` would exceed the
    /// memory limit for requests in flight.
    ///
    /// The limit is not enforced if no other request is in flight, if the operation renews a lease,
    /// or while the gateway refuses writes anyway.
    fn submit(
        &mut self,
        now: Instant,
        operation: Operation,
        bytes: usize,
        timeout: Duration,
    ) -> Result<CommandId, TooManyInFlight> {
        if self.lacks_memory_for(bytes) && !operation.is_renewal() && !self.gateway.refuses_writes()
        {
            return Err(TooManyInFlight::Bytes(self.open_request_bytes));
        }
        Ok(self.gateway.accept(now, operation, now + timeout)?)
    }

    /// Returns whether a further request of `bytes` would exceed the memory limit.
    fn lacks_memory_for(&self, bytes: usize) -> bool {
        let bytes_max = self.config.client.in_flight_bytes_max;
        self.open_request_bytes > 0 && self.open_request_bytes + bytes > bytes_max
    }

    /// Records that the gateway has taken `append` under `id`. If the write `is_refused`, even a
    /// caller that does not wait receives the refusal.
    fn open_append(
        &mut self,
        now: Instant,
        id: CommandId,
        Append { values, wait, .. }: Append,
        is_refused: bool,
        reply: WriteReplySender,
    ) {
        let waiter = if wait || is_refused {
            Some(Waiter::Write(reply))
        } else {
            super::send_reply(reply, Ok(WriteReply { id, answer: None }));
            None
        };
        self.last_issued_id = Some(id);
        self.open_request_bytes += memory_bytes_of(&values);
        self.open_requests.insert(id, OpenRequest { waiter, values, submitted_at: now });
    }

    fn perform_effects(&mut self) {
        // Loop, because `queue_or_refuse` may refuse a message and so produce further effects.
        while !self.pending_effects.is_empty() {
            for effect in std::mem::take(&mut self.pending_effects) {
                match effect {
                    Effect::Send(outbound) => self.queue_or_refuse(outbound),
                    Effect::Event(event) => self.shared.ring.event(event),
                    Effect::Done { id, answer } => self.on_done(id, answer),
                }
            }
        }
    }

    /// Passes the outcome of the request `id` to its caller, and remembers it for later queries.
    fn on_done(&mut self, id: CommandId, result: WriteResult) {
        let now = self.shared.clock.now();
        if let Some(open) = self.open_requests.get_mut(&id) {
            if let Some(waiter) = open.waiter.take() {
                waiter.reply(id, result.clone());
                self.shared.metrics.commit(now.since(open.submitted_at), result.outcome);
            }
            // Keep the request open if its outcome is unknown, because the real outcome may still
            // arrive and its values are needed then. The exception is a cancellation, which has no
            // values and gets no later outcome.
            if (result.outcome != Outcome::Unknown || open.values.is_empty())
                && let Some(open) = self.open_requests.remove(&id)
            {
                self.open_request_bytes -= memory_bytes_of(&open.values);
                self.remember_values(id, &result, open.values);
            }
        }
        // Remember the outcome without the key-value store's result, which may be long and which
        // the caller has already received. The exception is a write that reused an idempotency key.
        // Its result is short: it is the outcome of the first write with that key.
        let is_kept = matches!(result.outcome, Outcome::KeyReused);
        let keys = if is_kept { Bytes::copy_from_slice(&result.keys) } else { Bytes::new() };
        let result = WriteResult { keys, ..result };
        self.recent_outcomes.push_back((id, result));
        while self.recent_outcomes.len() > self.config.client.requests_kept {
            self.recent_outcomes.pop_front();
        }
    }

    /// Remembers the values that a delivered command has appended, for `/get-responses`. This
    /// happens once per command, even if several learners report it.
    fn remember_values(&mut self, request: CommandId, result: &WriteResult, values: Vec<Bytes>) {
        let Some((first, values)) = appended_values(result, values) else { return };
        let Some((_, ballot)) = result.chosen else { return };
        let Some(learner) = self.reporting_learner.or_else(|| self.any_learner()) else { return };
        let at_ms = self.shared.clock.unix_ms();
        let kept = self.config.client.responses_kept;
        let mut index = first;
        for value in values {
            let response = Response {
                learner,
                proposal_number: ballot.proposal_number(),
                value,
                learned_at_ms: at_ms,
                received_at_ms: at_ms,
                index,
                request,
            };
            self.shared.responses.lock().push(response, kept);
            index = index.next();
        }
    }

    fn any_learner(&self) -> Option<LearnerId> {
        self.shared.peers.known().learners().first().copied()
    }
}

impl Drop for Task {
    /// Replies "unknown" to every waiting caller, because an attempt of its request may still
    /// succeed.
    fn drop(&mut self) {
        for (id, open) in std::mem::take(&mut self.open_requests) {
            if let Some(waiter) = open.waiter {
                waiter.reply(id, WriteResult::of(Outcome::Unknown));
            }
        }
    }
}
