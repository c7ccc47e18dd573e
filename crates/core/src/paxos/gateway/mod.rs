//! The gateway: sends the callers' commands to the leader, and finds out their outcome. It repeats
//! a command with the same id until the outcome is known. It says "not applied" only if that is
//! certain. `silence` decides when the gateway is cut off from every leader, and `rollback`
//! what it does when its machine returns to a snapshot. `retries` has the timers, and `held`
//! the writes that wait.

mod held;
mod retries;
mod rollback;
mod silence;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::types::{
    Backoff, Ballot, Bug, Command, CommandId, EpochId, FormatVersion, IdempotencyKey, Instant,
    NodeId, Operation, ProposerId, Sequence, SessionId, Slot, planted,
};

use self::silence::Silence;
use super::event::Event;
use super::message::{Notice, Outbound, RejectReason, Submission, ToGateway, ToProposer};
use super::state_machine::Outcome;
use super::window::{Share, Window};

/// Settings of a gateway.
#[derive(Debug, Clone)]
pub struct GatewayConfig {
    /// The node of this gateway, which is a client or a proposer.
    pub me: NodeId,
    /// Settings that can change while the gateway runs.
    pub settings: GatewaySettings,
}

/// Settings that can change while the gateway runs. They do not affect commands that it has already
/// accepted, except how long these wait.
#[derive(Debug, Clone, Copy)]
pub struct GatewaySettings {
    /// How long to wait for an answer before an attempt is repeated.
    pub retry: Duration,
    /// Maximum number of open commands.
    pub in_flight_max: usize,
    /// Maximum size of a message, in bytes. A message always has room for one command.
    pub message_bytes_max: usize,
}

/// Inputs of a gateway, besides [`Gateway::submit`] and [`Gateway::cancel`].
#[derive(Debug, Clone)]
pub enum Input {
    /// A message has arrived.
    Received {
        /// The sender.
        from: NodeId,
        /// The sender's epoch.
        epoch: Option<EpochId>,
        /// The message.
        message: ToGateway,
    },
    /// The link to this node is up.
    LinkUp(NodeId),
    /// The link to or from this node is broken.
    LinkDown(NodeId),
    /// All proposers, from the configuration and gossip.
    Proposers(BTreeSet<ProposerId>),
    /// The settings have changed.
    Settings(GatewaySettings),
    /// The election timeout of the cluster. A gateway that does not know it is never cut off.
    ElectionTimeout(Duration),
    /// The leader that this node reaches through another node, if any.
    Detour(Option<NodeId>),
}

/// What the gateway's host must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send this message.
    Send(Outbound),
    /// Report this event.
    Event(Event),
    /// Answer the caller. If the first answer was [`Outcome::Unknown`], this is the final one.
    Done {
        /// The command's id, as the caller knows it.
        id: CommandId,
        /// The answer.
        answer: WriteResult,
    },
}

/// The gateway's answer to a caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteResult {
    /// What became of the command. If it is [`Outcome::Unknown`], the command may have been
    /// proposed. The gateway then cancels it, and answers again when it knows the outcome.
    pub outcome: Outcome,
    /// The slot that contains the command, and the ballot at which the slot was chosen. Present if
    /// the command was applied.
    pub chosen: Option<(Slot, Ballot)>,
    /// The last proposer's reason, if the command was not applied in time.
    pub reason: Option<RejectReason>,
    /// The encoded answer of the keys. Empty if there is none, or if it is lost.
    pub keys: Bytes,
}

impl WriteResult {
    /// An answer without details.
    #[must_use]
    pub const fn of(outcome: Outcome) -> Self {
        Self { outcome, chosen: None, reason: None, keys: Bytes::new() }
    }

    /// The answer for a command that `notice` reports.
    fn to(outcome: Outcome, notice: &Notice) -> Self {
        let is_applied = matches!(outcome, Outcome::Applied { .. } | Outcome::Keys { .. });
        let chosen = is_applied.then_some((notice.slot, notice.ballot));
        Self { chosen, keys: notice.keys.clone(), ..Self::of(outcome) }
    }
}

/// There are too many open commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0} commands are already in flight; wait for some to finish")]
pub struct InFlightError(pub usize);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Opens the session.
    Session,
    /// A caller waits for the outcome, until the deadline.
    Caller {
        /// When the caller stops waiting.
        deadline: Instant,
    },
    /// The caller was told that the outcome is unknown. The command is not sent again.
    Unknown,
    /// Cancels a command with an unknown outcome, to settle it.
    Resolve {
        /// The command to cancel.
        unknown: Sequence,
    },
}

#[derive(Debug, Clone)]
struct Request {
    /// The session in which the command is sent. It changes if the first session is replaced or
    /// evicted.
    session: SessionId,
    operation: Operation,
    purpose: Purpose,
    /// Attempts that were not refused, so each of them may have been proposed. When there are
    /// [`ATTEMPTS_MAX`], no attempt is added or removed any more.
    outstanding: BTreeSet<(ProposerId, u64)>,
    /// Size of the values, in bytes. A renewal has none, so it never waits for the window.
    bytes: usize,
    /// Its share in the window, from its first attempt on.
    share: Option<Share>,
    retry_at: Instant,
    /// Until then, its last attempt may wait behind others.
    arrives_by: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Session {
    Opening,
    Open,
}

/// The gateway of a client or proposer.
#[derive(Debug, Clone)]
pub struct Gateway {
    config: GatewayConfig,
    session: SessionId,
    state: Session,
    next_sequence: Sequence,
    /// Whether sequence numbers follow the clock.
    has_tags: bool,
    next_message: u64,
    epoch: Option<EpochId>,
    proposers: BTreeSet<ProposerId>,
    up: BTreeSet<NodeId>,
    leader: Option<Ballot>,
    /// Counts the attempts without a known leader. They go to one proposer after the other.
    turn: usize,
    /// All commands without a known outcome.
    open: BTreeMap<Sequence, Request>,
    /// Commands to send at the next flush.
    unsent: BTreeSet<Sequence>,
    /// Writes that wait until others are answered.
    held: BTreeSet<Sequence>,
    /// The values that were sent and are not answered yet.
    window: Window,
    /// When a write last waited for the window in vain, and the time of the backlog then.
    overload: Option<(Instant, Duration)>,
    /// The next timeout of each command.
    timers: BTreeSet<(Instant, Sequence)>,
    last_reason: Option<RejectReason>,
    /// How many sessions were replaced since the last one that could be opened.
    renewals: Backoff<5>,
    silence: Silence,
}

/// The sequence number of the command that opens a session.
const OPENING: Sequence = Sequence(0);

/// Additional bytes that each command needs in a message.
const SUBMISSION_BYTES: usize = 48;

/// If a write is larger than this, the wait doubles after each attempt. More copies would make a
/// slow cluster even slower.
const LARGE_BYTES: usize = 64 << 10;

/// How many attempts of one command the gateway remembers.
const ATTEMPTS_MAX: usize = 32;

/// The state of a gateway, for status pages and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GatewayStatus {
    /// Number of open commands.
    pub in_flight: usize,
    /// The ballot of the current leader, if known.
    pub leader: Option<Ballot>,
    /// Whether the session is open.
    pub ready: bool,
}

impl Gateway {
    /// A gateway that has just started. `seed` determines its first session.
    #[must_use]
    pub fn new(config: GatewayConfig, now: Instant, seed: [u8; 32]) -> Self {
        let mut life = [0; 16];
        ChaCha8Rng::from_seed(seed).fill_bytes(&mut life);
        let mut gateway = Self {
            config,
            session: SessionId::first_of(life),
            state: Session::Opening,
            next_sequence: Sequence(1),
            has_tags: false,
            next_message: 1,
            epoch: None,
            proposers: BTreeSet::new(),
            up: BTreeSet::new(),
            leader: None,
            turn: 0,
            open: BTreeMap::new(),
            unsent: BTreeSet::new(),
            held: BTreeSet::new(),
            window: Window::default(),
            overload: None,
            timers: BTreeSet::new(),
            last_reason: None,
            renewals: Backoff::default(),
            silence: Silence::default(),
        };
        gateway.insert(now, OPENING, Operation::Open, Purpose::Session);
        gateway
    }

    /// Accepts a write from a caller that waits until `deadline`.
    ///
    /// # Errors
    /// When there are too many open commands. The write is not accepted then.
    pub fn submit(
        &mut self,
        now: Instant,
        values: Vec<Bytes>,
        key: Option<IdempotencyKey>,
        deadline: Instant,
    ) -> Result<CommandId, InFlightError> {
        self.accept(now, Operation::Write { key, values }, deadline)
    }

    /// Accepts a request to the keys, encoded, from a caller that waits until `deadline`.
    ///
    /// # Errors
    /// When there are too many open commands. The request is not accepted then.
    pub fn request(
        &mut self,
        now: Instant,
        request: Bytes,
        deadline: Instant,
    ) -> Result<CommandId, InFlightError> {
        self.accept(now, Operation::Keys { request }, deadline)
    }

    /// Settles the outcome of `target`: if it was not applied yet, it never will be.
    ///
    /// # Errors
    /// When there are too many open commands.
    pub fn cancel(
        &mut self,
        now: Instant,
        target: CommandId,
        deadline: Instant,
    ) -> Result<CommandId, InFlightError> {
        self.accept(now, Operation::Cancel { target }, deadline)
    }

    /// Accepts any operation of a caller that waits until `deadline`, also one with a pass.
    ///
    /// # Errors
    /// When there are too many open commands. The operation is not accepted then.
    pub fn accept(
        &mut self,
        now: Instant,
        operation: Operation,
        deadline: Instant,
    ) -> Result<CommandId, InFlightError> {
        if self.refuses_writes() && !matches!(operation, Operation::Cancel { .. }) {
            return Ok(self.refuse(now));
        }
        let (open, most) = (self.open.len(), self.config.settings.in_flight_max);
        // Renewals have as much room again, so that waiting writes cost nobody a lease.
        let has_own_room = || operation.is_renewal() && !planted(Bug::CrowdOutRenewals);
        if open >= most && (open / 2 >= most || !has_own_room()) {
            return Err(InFlightError(most));
        }
        Ok(self.add(now, operation, Purpose::Caller { deadline }))
    }

    /// Handles one input. When no more inputs wait, call [`Gateway::flush`].
    pub fn step(&mut self, now: Instant, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Received { from, epoch, message } => {
                self.receive(now, from, epoch, message, out);
            }
            Input::LinkUp(node) => {
                if self.up.insert(node) {
                    self.on_reachable(node);
                }
            }
            Input::LinkDown(node) => self.on_link_down(now, node),
            Input::Proposers(proposers) => self.proposers = proposers,
            Input::Settings(settings) => self.on_settings(now, settings),
            Input::ElectionTimeout(timeout) => self.silence.set_timeout(now, timeout),
            Input::Detour(leader) => self.on_detour(leader),
        }
    }

    /// Handles everything that is due at `now`. Call [`Gateway::flush`] afterwards.
    pub fn tick(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.check_silence(now, out);
        while let Some(&(at, sequence)) = self.timers.first() {
            if at > now {
                break;
            }
            self.timers.pop_first();
            let Some(request) = self.open.get(&sequence) else { continue };
            match request.purpose {
                Purpose::Caller { deadline } if deadline <= now => {
                    self.note_overload(now, sequence);
                    self.give_up(now, sequence, out);
                }
                Purpose::Caller { deadline }
                    if request.retry_at <= now
                        && request.outstanding.is_empty()
                        && self.is_too_late(now, deadline) =>
                {
                    self.retry_at(sequence, deadline);
                }
                Purpose::Unknown => {}
                Purpose::Caller { .. } | Purpose::Session | Purpose::Resolve { .. } => {
                    if now < request.arrives_by && !request.outstanding.is_empty() {
                        self.retry_at(sequence, request.arrives_by.max(request.retry_at));
                    } else if request.retry_at <= now {
                        self.unsent.insert(sequence);
                    } else {
                        self.set_timer(sequence);
                    }
                }
            }
        }
    }

    /// When to call [`Gateway::tick`] next.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.timers.first().map(|&(at, _)| at).into_iter().chain(self.silence.check_at).min()
    }

    /// Sends all waiting commands in as few messages as possible.
    pub fn flush(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.answer_refused(out);
        if self.next_held(now, out).is_none() && self.unsent.is_empty() {
            return;
        }
        let unsent = std::mem::take(&mut self.unsent);
        let Some(to) = self.next_proposer() else {
            for sequence in unsent {
                self.retry_later(now, sequence);
            }
            return;
        };
        if unsent.contains(&OPENING) {
            self.renew_session();
        }
        let lowest_open =
            self.open.keys().copied().find(|&it| it > OPENING).unwrap_or(self.next_sequence);
        // Older programs cannot read requests to the keys, so these have messages of their own.
        let (mut plain, mut keys) = ((Vec::new(), 0), (Vec::new(), 0));
        let mut unsent = unsent.into_iter();
        while let Some(sequence) = unsent.next().or_else(|| self.next_held(now, out)) {
            self.retry_later(now, sequence);
            let Some(command) = self.command_to_send(now, sequence, lowest_open) else { continue };
            let is_plain = command.format() == FormatVersion::FIRST;
            let (message, bytes) = if is_plain { &mut plain } else { &mut keys };
            // A message has room for the longest command, but perhaps not for others with it.
            let length = command.command.len();
            if *bytes + length > self.config.settings.message_bytes_max {
                self.send(to, std::mem::take(message), out);
                *bytes = 0;
            }
            *bytes += length + SUBMISSION_BYTES;
            message.push(command);
        }
        self.send(to, plain.0, out);
        self.send(to, keys.0, out);
    }

    /// Encodes a command for sending. Returns `None` if it must wait.
    fn command_to_send(
        &mut self,
        now: Instant,
        sequence: Sequence,
        lowest_open: Sequence,
    ) -> Option<Submission> {
        let request = self.open.get(&sequence)?;
        assert!(request.purpose != Purpose::Unknown, "a command in doubt is not sent again");
        assert!(sequence == OPENING || lowest_open <= sequence, "an open command is not forgotten");
        let waits = self.state == Session::Opening && request.session == self.session;
        if waits && request.purpose != Purpose::Session || !self.admit(now, sequence) {
            return None;
        }
        let request = self.open.get(&sequence)?;
        let id = CommandId { session: request.session, sequence };
        let (origin, operation) = (self.config.me, request.operation.clone());
        let command = Command { id, lowest_open, origin, operation }.to_bytes();
        Some(Submission { id, command })
    }

    /// The current state, for status pages and metrics.
    #[must_use]
    pub fn status(&self) -> GatewayStatus {
        GatewayStatus {
            in_flight: self.open.len(),
            leader: self.leader,
            ready: self.state == Session::Open,
        }
    }

    /// The leader's epoch, if a leader has announced itself.
    #[must_use]
    pub fn epoch(&self) -> Option<EpochId> {
        self.epoch
    }

    /// Sends a message, unless it is empty.
    fn send(&mut self, to: ProposerId, commands: Vec<Submission>, out: &mut Vec<Effect>) {
        if commands.is_empty() {
            return;
        }
        for command in &commands {
            if let Some(request) = self.open.get_mut(&command.id.sequence)
                && request.outstanding.len() < ATTEMPTS_MAX
            {
                request.outstanding.insert((to, self.next_message));
            }
        }
        let session = self.session.life();
        let submit = ToProposer::Submit { session, number: self.next_message, commands };
        self.next_message += 1;
        out.push(Effect::Send(Outbound::Proposer(to, submit)));
    }

    fn receive(
        &mut self,
        now: Instant,
        from: NodeId,
        epoch: Option<EpochId>,
        message: ToGateway,
        out: &mut Vec<Effect>,
    ) {
        match message {
            ToGateway::Notices { notices, .. } => {
                // Notices for the same slot arrive together. Report them as one event.
                let mut told = None;
                for notice in notices {
                    let (slot, ballot) = (notice.slot, notice.ballot);
                    if self.on_notice(now, &notice, out) && told.replace(slot) != Some(slot) {
                        self.silence.end(now);
                        out.push(Effect::Event(Event::Answered { slot, ballot }));
                    }
                }
            }
            ToGateway::Refused { proposer, number, ids, reason } => {
                // Retry soon only if another proposer may lead. If the queue or the journals are
                // full, or if there is no leader, it is better to wait. A new leader announces
                // itself.
                let is_elsewhere = matches!(reason, RejectReason::NotLeader { .. });
                self.on_returned(now, proposer, reason.clone());
                for id in ids {
                    if !self.on_refused((proposer, number), id) {
                        continue;
                    }
                    if is_elsewhere {
                        self.retry_soon(now, id.sequence);
                    } else if is_lasting(&reason) {
                        self.on_hopeless(id.sequence, reason.clone(), out);
                    }
                }
            }
            ToGateway::Abandoned { number, ids, .. } if ids == [self.session.probe()] => {
                self.on_newest_message(now, number, out);
            }
            ToGateway::Abandoned { proposer, ids, reason, .. } => {
                self.on_returned(now, proposer, reason);
                for id in ids {
                    self.retry_soon(now, id.sequence);
                }
            }
            ToGateway::Leading { ballot } => {
                if ballot.proposer.node() == from {
                    self.epoch = epoch;
                    self.on_heartbeat(now, from);
                    self.on_leading(ballot);
                }
            }
            ToGateway::Pages { .. } => {}
        }
    }

    fn on_leading(&mut self, ballot: Ballot) {
        if Some(ballot) <= self.leader {
            return;
        }
        self.leader = Some(ballot);
        // Send everything that is open to the new leader. A command is applied only once, even if
        // it is sent twice.
        self.send_all();
    }

    fn on_returned(&mut self, now: Instant, proposer: ProposerId, reason: RejectReason) {
        let was_leader = self.leader.is_some_and(|ballot| ballot.proposer == proposer);
        let is_leader = is_lasting(&reason)
            || matches!(reason, RejectReason::Busy | RejectReason::JournalFull { .. });
        if was_leader && !is_leader {
            self.leader = None;
            self.retry_all_soon(now);
        }
        if !is_leader {
            self.silence.reason = Some(reason.clone());
        }
        if !is_lasting(&reason) {
            self.last_reason = Some(reason);
        }
    }

    /// Answers the caller of a command that the leader will refuse again. If another attempt is
    /// open, it may still be chosen.
    fn on_hopeless(&mut self, sequence: Sequence, reason: RejectReason, out: &mut Vec<Effect>) {
        let Some(request) = self.open.get(&sequence) else { return };
        if request.outstanding.is_empty() && matches!(request.purpose, Purpose::Caller { .. }) {
            let reason = Some(reason);
            self.finish(
                sequence,
                WriteResult { reason, ..WriteResult::of(Outcome::NotApplied) },
                out,
            );
        }
    }

    /// Removes a refused attempt. Returns whether its command is still open.
    fn on_refused(&mut self, attempt: (ProposerId, u64), id: CommandId) -> bool {
        let request = self.open.get_mut(&id.sequence);
        let Some(request) = request.filter(|it| it.session == id.session) else { return false };
        // Its bytes still count as sent, because it will soon be sent again.
        if request.outstanding.len() < ATTEMPTS_MAX {
            request.outstanding.remove(&attempt);
        }
        true
    }

    fn on_link_down(&mut self, now: Instant, node: NodeId) {
        self.up.remove(&node);
        if self.leader.is_some_and(|ballot| ballot.proposer.node() == node) {
            self.leader = None;
            self.retry_all_soon(now);
        }
    }

    /// Returns whether a caller got an answer.
    fn on_notice(&mut self, now: Instant, notice: &Notice, out: &mut Vec<Effect>) -> bool {
        let sequence = notice.id.sequence;
        let Some(request) = self.open.get(&sequence) else { return false };
        if request.session != notice.id.session {
            return false;
        }
        if let Some(share) = request.share {
            self.window.measure(now, share);
        }
        match notice.outcome {
            Outcome::Refused => {
                self.on_evicted(now, sequence, out);
                return false;
            }
            Outcome::Forgotten => {
                self.on_rollback(now, out);
                return false;
            }
            Outcome::Opened => {
                self.state = Session::Open;
                self.close(sequence);
                self.send_all();
                out.push(Effect::Event(Event::SessionOpened));
                return false;
            }
            Outcome::Applied { .. }
            | Outcome::Repeated { .. }
            | Outcome::KeyReused
            | Outcome::Keys { .. }
            | Outcome::KeysRefused(_)
            | Outcome::NotApplied
            | Outcome::TargetApplied { .. }
            | Outcome::TargetKeys { .. }
            | Outcome::TargetNotApplied
            | Outcome::TargetForgotten
            | Outcome::Pending
            | Outcome::Unknown => {}
        }
        if let Purpose::Resolve { unknown } = request.purpose
            && notice.outcome.is_of_target()
        {
            // The gateway has cancelled this command of a caller, so its outcome is final now.
            self.close(sequence);
            self.finish(unknown, WriteResult::to(notice.outcome.of_target(), notice), out);
            return false;
        }
        self.finish(sequence, WriteResult::to(notice.outcome, notice), out);
        true
    }

    /// Handles a command whose session the learners have forgotten. If this was its only attempt,
    /// it is sent again in a new session. Otherwise another attempt may have been applied, and
    /// nobody can find out any more.
    fn on_evicted(&mut self, now: Instant, sequence: Sequence, out: &mut Vec<Effect>) {
        let Some(request) = self.open.get(&sequence) else { return };
        if request.session == self.session {
            out.push(Effect::Event(Event::SessionEvicted));
            self.open_next_session(now);
        }
        let session = self.session;
        let Some(request) = self.open.get_mut(&sequence) else { return };
        let repeats_harmlessly = matches!(request.operation, Operation::Cancel { .. });
        let is_certain = request.outstanding.len() <= 1 || planted(Bug::RenameInDoubt);
        if !is_certain && !repeats_harmlessly {
            self.finish(sequence, WriteResult::of(Outcome::Forgotten), out);
            return;
        }
        if request.purpose == Purpose::Unknown {
            // Its only attempt was refused, and the gateway no longer sends it. So it was certainly
            // not applied.
            self.finish(sequence, WriteResult::of(Outcome::NotApplied), out);
            return;
        }
        request.session = session;
        request.outstanding.clear();
        self.unsent.insert(sequence);
    }

    /// Answers a caller whose deadline has passed.
    fn give_up(&mut self, now: Instant, sequence: Sequence, out: &mut Vec<Effect>) {
        // A write that still waits behind others was never sent, so no proposer gave a reason.
        let is_held = self.leader.is_some() && self.held.contains(&sequence);
        let reason = if is_held { Some(RejectReason::Busy) } else { self.last_reason.clone() };
        let Some(request) = self.open.get_mut(&sequence) else { return };
        assert!(matches!(request.purpose, Purpose::Caller { .. }), "a caller times out only once");
        if request.outstanding.is_empty() || planted(Bug::DenyInDoubt) {
            let answer = WriteResult { reason, ..WriteResult::of(Outcome::NotApplied) };
            self.finish(sequence, answer, out);
            return;
        }
        let target = CommandId { session: request.session, sequence };
        let answer = WriteResult { reason, ..WriteResult::of(Outcome::Unknown) };
        out.push(Effect::Done { id: target.request_id(), answer });
        if matches!(request.operation, Operation::Cancel { .. }) {
            self.close(sequence);
            return;
        }
        request.purpose = Purpose::Unknown;
        // Its bytes may still be on their way. The cancellation follows them.
        let share = request.share.take();
        let purpose = Purpose::Resolve { unknown: sequence };
        self.unsent.remove(&sequence);
        let cancellation = self.add(now, Operation::Cancel { target }, purpose);
        self.open.entry(cancellation.sequence).and_modify(|it| it.share = share);
    }

    fn open_next_session(&mut self, now: Instant) {
        self.session = self.session.successor();
        self.state = Session::Opening;
        self.renewals = Backoff::default();
        self.insert(now, OPENING, Operation::Open, Purpose::Session);
    }

    /// Replaces the session if an attempt to open it may still be chosen. The command that opens a
    /// session must not be sent twice. A late copy could be chosen after the session was evicted.
    /// It would open the session again, but without its memory, so late copies of its commands
    /// could be applied a second time. No other command was sent in the replaced session yet.
    fn renew_session(&mut self) {
        let Some(opening) = self.open.get_mut(&OPENING) else { return };
        if opening.outstanding.is_empty() || planted(Bug::ReopenSession) {
            return;
        }
        opening.outstanding.clear();
        self.renewals.grow();
        let former = self.session;
        self.session = former.successor();
        for request in self.open.values_mut().filter(|it| it.session == former) {
            request.session = self.session;
        }
    }

    fn add(&mut self, now: Instant, operation: Operation, purpose: Purpose) -> CommandId {
        let sequence = self.take_sequence(now);
        self.insert(now, sequence, operation, purpose)
    }

    fn insert(
        &mut self,
        now: Instant,
        sequence: Sequence,
        operation: Operation,
        purpose: Purpose,
    ) -> CommandId {
        let values = if operation.is_renewal() { &[] } else { operation.payload() };
        let bytes = values.iter().map(Bytes::len).sum();
        let request = Request {
            session: self.session,
            operation,
            purpose,
            outstanding: BTreeSet::new(),
            bytes,
            share: None,
            retry_at: now,
            arrives_by: now,
        };
        let replaced = self.open.insert(sequence, request);
        assert!(replaced.is_none() || sequence == OPENING, "a sequence number is used once");
        self.unsent.insert(sequence);
        self.set_timer(sequence);
        CommandId { session: self.session, sequence }.request_id()
    }

    fn finish(&mut self, sequence: Sequence, answer: WriteResult, out: &mut Vec<Effect>) {
        if let Some(request) = self.close(sequence) {
            let id = CommandId { session: request.session, sequence };
            out.push(Effect::Done { id: id.request_id(), answer });
        }
    }

    fn close(&mut self, sequence: Sequence) -> Option<Request> {
        self.unsent.remove(&sequence);
        self.held.remove(&sequence);
        let request = self.open.remove(&sequence)?;
        if let Some(share) = request.share {
            self.window.leave(share);
        }
        assert!(!self.open.is_empty() || self.window.bytes() == 0, "only open commands count");
        self.timers.remove(&(due(&request), sequence));
        Some(request)
    }

    /// The leader, if known. Otherwise one reachable proposer after the other.
    fn next_proposer(&mut self) -> Option<ProposerId> {
        if let Some(ballot) = self.leader {
            return Some(ballot.proposer);
        }
        let reachable: Vec<ProposerId> =
            self.proposers.iter().copied().filter(|it| self.up.contains(&it.node())).collect();
        self.turn += 1;
        reachable.get(self.turn % reachable.len().max(1)).copied()
    }

    fn send_all(&mut self) {
        self.window.interrupt(self.open.values_mut().flat_map(|it| &mut it.share));
        let sendable = |request: &Request| request.purpose != Purpose::Unknown;
        let all = self.open.iter().filter(|(_, request)| sendable(request)).map(|(&it, _)| it);
        self.unsent.extend(all);
    }
}

/// Whether `reason` concerns only the refused commands, and lasts longer than any caller waits.
const fn is_lasting(reason: &RejectReason) -> bool {
    matches!(reason, RejectReason::OldPrograms | RejectReason::TooLarge | RejectReason::NoSpace)
}

/// When to check a request again.
fn due(request: &Request) -> Instant {
    match request.purpose {
        Purpose::Caller { deadline } => deadline.min(request.retry_at),
        Purpose::Session | Purpose::Unknown | Purpose::Resolve { .. } => request.retry_at,
    }
}
