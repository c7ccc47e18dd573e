//! The gateway: sends the callers' commands to the leader, and finds out their outcome.
//!
//! Messages get lost and leaders change, so a command may have to be sent several times. Yet it
//! must be applied at most once, and "not applied" must be certain. The gateway therefore gives
//! each command an id within a *session*, and retries under that id; learners recognize the
//! duplicates. It also remembers every attempt that no proposer has refused, because such an
//! attempt may still be chosen. If one remains at the caller's deadline, the outcome is unknown.
//! The gateway then submits a cancellation, and whichever of the two is delivered first decides.
//!
//! `silence` decides when the gateway is cut off from every leader, and `rollback` what it does
//! when its virtual machine is reverted to a snapshot. `retries` has the timers, and `held` the
//! flow control. `sessions` replaces the session, and `streams` keeps the lines of a stream in
//! order.

mod held;
mod interface;
mod retries;
mod rollback;
mod sessions;
mod silence;
mod streams;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::types::planted::{Bug, planted};
use crate::types::{
    Backoff, Ballot, Command, CommandId, EpochId, FormatVersion, IdempotencyKey, Instant, NodeId,
    Operation, ProposerId, Sequence, SessionId,
};

pub use self::interface::{
    Effect, GatewayConfig, GatewaySettings, GatewayStatus, InFlightError, Input, WriteResult,
};
use self::silence::LeaderSilence;
use self::streams::Stream;
pub use self::streams::StreamId;
use super::event::Event;
use super::message::{Notice, Outbound, RejectReason, Submission, ToGateway, ToProposer};
use super::state_machine::Outcome;
use super::window::{Window, WindowShare};

/// Why the gateway keeps a command open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CommandPurpose {
    /// The command opens the gateway's session.
    OpenSession,
    /// A caller waits for the outcome, until the deadline.
    Caller {
        /// When the caller stops waiting.
        deadline: Instant,
    },
    /// The caller was told that the outcome is unknown. The command is not sent again, but stays
    /// open until a notice or its cancellation settles the outcome.
    Unknown,
    /// The command cancels another command whose outcome is unknown, in order to settle that
    /// outcome.
    Resolve {
        /// The command to cancel.
        unknown: Sequence,
    },
}

/// An open command: a command whose outcome the gateway does not know yet.
#[derive(Debug, Clone)]
struct OpenCommand {
    /// The session in which the command is sent. It changes if the first session is replaced or
    /// evicted.
    session: SessionId,
    /// What the command asks the state machine to do.
    operation: Operation,
    /// Who waits for the outcome: a caller, or the gateway itself.
    purpose: CommandPurpose,
    /// The stream whose line the command is, until its caller has a result.
    stream: Option<StreamId>,
    /// The attempts that were not refused, each as proposer and message number. Any of them may
    /// have been proposed, so the command is certainly not applied only while this set is empty. At
    /// [`TRACKED_ATTEMPTS_MAX`] the set is frozen, because further attempts are no longer tracked.
    outstanding_attempts: BTreeSet<(ProposerId, u64)>,
    /// The size of the payload in bytes, for flow control. It is 0 for a lease renewal, so that
    /// flow control never delays a renewal.
    payload_bytes: usize,
    /// The bytes that the command takes in the flow-control window, from its first attempt on.
    window_share: Option<WindowShare>,
    /// When to send the command again.
    retry_at: Instant,
    /// Until this time, the last attempt may still be queued behind other writes, so a retry would
    /// not help.
    may_be_in_transit_until: Instant,
}

/// The state of the current session. Commands are sent in a session only once it is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SessionState {
    Opening,
    Open,
}

/// The part of a client node or a proposer that sends the callers' commands to the leader.
///
/// The I/O layer drives the gateway in rounds:
///
/// 1. Pass new commands to [`Gateway::accept`], or to its shorthands `submit`, `request` and
///    `cancel`. Pass all other inputs to [`Gateway::step`].
/// 2. Call [`Gateway::tick`] if [`Gateway::deadline`] has passed.
/// 3. Call [`Gateway::flush`], which sends the commands of the round together, and carry out the
///    effects.
///
/// Every accepted command gets an [`Effect::Done`] by its deadline. The gateway stores nothing on
/// disk. After a restart, it needs a new seed, so that it does not reuse command ids.
#[derive(Debug, Clone)]
pub struct Gateway {
    config: GatewayConfig,
    /// The session in which new commands are sent. Learners recognize repeated commands by their
    /// session and sequence number.
    session: SessionId,
    /// Whether `session` is open yet. Commands are sent only in an open session.
    session_state: SessionState,
    /// The lowest sequence number that the next command can get. It continues across sessions.
    next_sequence: Sequence,
    /// Whether sequence numbers come from the clock instead of a counter. If the gateway's virtual
    /// machine is reverted to a snapshot, a counter would repeat earlier numbers.
    takes_sequences_from_clock: bool,
    /// The number of the next `Submit`. A proposer takes each number at most once, so a refusal
    /// proves that the attempt will never be proposed.
    next_message_number: u64,
    /// The leader's epoch, once a leader has announced itself.
    epoch: Option<EpochId>,
    /// The highest format version that is known to be in force.
    format: FormatVersion,
    /// All proposers, from the configuration and gossip.
    proposers: BTreeSet<ProposerId>,
    /// The nodes to which a link is up.
    links_up: BTreeSet<NodeId>,
    /// The ballot of the current leader, if known.
    leader_ballot: Option<Ballot>,
    /// Counts the attempts without a known leader, which go to the proposers in round-robin order.
    proposer_round_robin: usize,
    /// All commands without a known outcome.
    open_commands: BTreeMap<Sequence, OpenCommand>,
    /// The streams that have open lines, or may get further lines.
    streams: BTreeMap<StreamId, Stream>,
    /// Commands to send at the next flush.
    unsent_commands: BTreeSet<Sequence>,
    /// Writes that were never sent, and wait for capacity in the flow-control window.
    held_writes: BTreeSet<Sequence>,
    /// Flow control for the writes that were sent and have no outcome yet.
    window: Window,
    /// When a write last failed while flow control held it back, and how long the writes in flight
    /// were taking at that time.
    last_overload: Option<(Instant, Duration)>,
    /// The next timeout of each command.
    timers: BTreeSet<(Instant, Sequence)>,
    /// The latest refusal that is not specific to one command. Callers get it when they time out.
    last_reject_reason: Option<RejectReason>,
    /// The backoff for opening a session. It grows each time an attempt gets no reply and a new
    /// session id is tried.
    session_open_backoff: Backoff<5>,
    /// How long the gateway has not heard from a leader.
    silence: LeaderSilence,
}

/// The sequence number of the command that opens a session.
const OPEN_SESSION_SEQUENCE: Sequence = Sequence(0);

/// Additional bytes that each command needs in a message.
const SUBMISSION_OVERHEAD_BYTES: usize = 48;

/// For a write larger than this, the retry interval doubles after each attempt. More copies would
/// make a slow cluster even slower.
const RETRY_BACKOFF_ABOVE_BYTES: usize = 64 << 10;

/// How many attempts of one command the gateway remembers.
const TRACKED_ATTEMPTS_MAX: usize = 32;

impl Gateway {
    /// Creates a gateway that has just started. `seed` determines its session ids, and must differ
    /// for each start.
    #[must_use]
    pub fn new(config: GatewayConfig, now: Instant, seed: [u8; 32]) -> Self {
        let mut run_id = [0; 16];
        ChaCha8Rng::from_seed(seed).fill_bytes(&mut run_id);
        let mut gateway = Self {
            config,
            session: SessionId::first_of(run_id),
            session_state: SessionState::Opening,
            next_sequence: Sequence(1),
            takes_sequences_from_clock: false,
            next_message_number: 1,
            epoch: None,
            format: FormatVersion::FIRST,
            proposers: BTreeSet::new(),
            links_up: BTreeSet::new(),
            leader_ballot: None,
            proposer_round_robin: 0,
            open_commands: BTreeMap::new(),
            streams: BTreeMap::new(),
            unsent_commands: BTreeSet::new(),
            held_writes: BTreeSet::new(),
            window: Window::default(),
            last_overload: None,
            timers: BTreeSet::new(),
            last_reject_reason: None,
            session_open_backoff: Backoff::default(),
            silence: LeaderSilence::default(),
        };
        gateway.add_command_with_sequence(
            now,
            OPEN_SESSION_SEQUENCE,
            Operation::Open,
            CommandPurpose::OpenSession,
        );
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
        self.accept(now, Operation::Write { key, guards: None, values }, deadline)
    }

    /// Accepts an encoded request to the key-value store from a caller that waits until `deadline`.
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

    /// Submits a cancellation, which settles the outcome of `target`: if `target` has not been
    /// applied by then, it never will be.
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

    /// Accepts any operation, including one that carries the caller's credentials, from a caller
    /// that waits until `deadline`. Returns the id under which [`Effect::Done`] reports the result.
    ///
    /// # Errors
    /// When there are too many open commands. The operation is not accepted then.
    pub fn accept(
        &mut self,
        now: Instant,
        operation: Operation,
        deadline: Instant,
    ) -> Result<CommandId, InFlightError> {
        // While no leader is reachable, fail at once, so that the caller can try another node.
        if self.refuses_writes() && !matches!(operation, Operation::Cancel { .. }) {
            return Ok(self.refuse_write_unsent(now));
        }
        let open = self.open_commands.len();
        let limit = self.config.settings.in_flight_max;
        // Lease renewals may use twice the limit of open commands, so that waiting writes cannot
        // make a lease expire.
        let may_exceed_limit = || operation.is_renewal() && !planted(Bug::CrowdOutRenewals);
        if open >= limit && (open / 2 >= limit || !may_exceed_limit()) {
            return Err(InFlightError(limit));
        }
        Ok(self.add_command(now, operation, CommandPurpose::Caller { deadline }))
    }

    /// Handles one input. When no more inputs wait, call [`Gateway::flush`].
    pub fn step(&mut self, now: Instant, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Received { from, epoch, message } => {
                self.receive(now, from, epoch, message, out);
            }
            Input::LinkUp(node) => {
                if self.links_up.insert(node) {
                    self.resend_all_if_leader(node);
                }
            }
            Input::LinkDown(node) => self.on_link_down(now, node),
            Input::Proposers(proposers) => self.proposers = proposers,
            Input::Settings(settings) => self.on_settings(now, settings),
            Input::ElectionTimeout(timeout) => self.silence.set_timeout(now, timeout),
            Input::Detour(leader) => self.on_relay_change(leader),
        }
    }

    /// Handles everything that is due at `now`. Call [`Gateway::flush`] afterwards.
    pub fn tick(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.check_leader_silence(now, out);
        while let Some(&(at, sequence)) = self.timers.first() {
            if at > now {
                break;
            }
            self.timers.pop_first();
            let Some(request) = self.open_commands.get(&sequence) else { continue };
            match request.purpose {
                CommandPurpose::Caller { deadline } if deadline <= now => {
                    self.record_overload_if_held(now, sequence);
                    self.give_up(now, sequence, out);
                }
                // The deadline is near, so do not send the command again. No attempt can still be
                // chosen, so the caller can be told "not applied". After a new attempt, the outcome
                // would probably be unknown at the deadline.
                CommandPurpose::Caller { deadline }
                    if request.retry_at <= now
                        && request.outstanding_attempts.is_empty()
                        && self.is_too_late_for_first_attempt(now, deadline) =>
                {
                    self.schedule_retry_at(sequence, deadline);
                }
                CommandPurpose::Unknown => {}
                CommandPurpose::Caller { .. }
                | CommandPurpose::OpenSession
                | CommandPurpose::Resolve { .. } => {
                    // A retry would only queue behind an attempt that may still be on its way.
                    if now < request.may_be_in_transit_until
                        && !request.outstanding_attempts.is_empty()
                    {
                        self.schedule_retry_at(
                            sequence,
                            request.may_be_in_transit_until.max(request.retry_at),
                        );
                    } else if request.retry_at <= now {
                        self.queue_retry(sequence);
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
        self.report_refused_writes(out);
        if self.next_sendable_held_write(now, out).is_none() && self.unsent_commands.is_empty() {
            return;
        }
        let unsent = std::mem::take(&mut self.unsent_commands);
        let Some(to) = self.next_proposer() else {
            // No proposer is reachable. The commands stay open, and their timers try again.
            for sequence in unsent {
                self.retry_later(now, sequence);
            }
            return;
        };
        if unsent.contains(&OPEN_SESSION_SEQUENCE) {
            self.renew_session();
        }
        // Learners may forget the outcomes of all commands below this number.
        let lowest_open = self
            .open_commands
            .keys()
            .copied()
            .find(|&sequence| sequence > OPEN_SESSION_SEQUENCE)
            .unwrap_or(self.next_sequence);
        // Older binaries cannot read requests to the key-value store, so these go into separate
        // messages. Each pair holds the commands of one message and their size in bytes.
        let mut plain = (Vec::new(), 0);
        let mut keys = (Vec::new(), 0);
        let mut unsent = unsent.into_iter();
        while let Some(sequence) = unsent.next().or_else(|| self.next_sendable_held_write(now, out))
        {
            self.retry_later(now, sequence);
            let Some(command) = self.command_to_send(now, sequence, lowest_open) else { continue };
            let is_plain = command.format() == FormatVersion::FIRST;
            let (message, bytes) = if is_plain { &mut plain } else { &mut keys };
            // The longest command fits into a message, but perhaps not together with others.
            let length = command.command.len();
            if *bytes + length > self.config.settings.message_bytes_max {
                self.send_submit(to, std::mem::take(message), out);
                *bytes = 0;
            }
            *bytes += length + SUBMISSION_OVERHEAD_BYTES;
            message.push(command);
        }
        self.send_submit(to, plain.0, out);
        self.send_submit(to, keys.0, out);
    }

    /// Encodes a command for sending. Returns `None` if the command must wait for its session to
    /// open, for capacity in the flow-control window, or for an earlier line of its stream.
    fn command_to_send(
        &mut self,
        now: Instant,
        sequence: Sequence,
        lowest_open: Sequence,
    ) -> Option<Submission> {
        let request = self.open_commands.get(&sequence)?;
        assert!(request.purpose != CommandPurpose::Unknown, "a command in doubt is not sent again");
        assert!(
            sequence == OPEN_SESSION_SEQUENCE || lowest_open <= sequence,
            "an open command is not forgotten"
        );
        let awaits_session =
            self.session_state == SessionState::Opening && request.session == self.session;
        if awaits_session && request.purpose != CommandPurpose::OpenSession
            || !self.reserve_window_or_hold(now, sequence)
        {
            return None;
        }
        let request = self.open_commands.get(&sequence)?;
        let id = CommandId { session: request.session, sequence };
        let origin = self.config.me;
        let operation = self.operation_to_send(sequence)?;
        let command = Command { id, lowest_open, origin, operation }.to_bytes();
        Some(Submission { id, command })
    }

    /// The current state, for status pages and metrics.
    #[must_use]
    pub fn status(&self) -> GatewayStatus {
        GatewayStatus {
            in_flight: self.open_commands.len(),
            leader: self.leader_ballot,
            ready: self.session_state == SessionState::Open,
        }
    }

    /// The leader's epoch, if a leader has announced itself.
    #[must_use]
    pub fn epoch(&self) -> Option<EpochId> {
        self.epoch
    }

    /// Sends `commands` in one `Submit`, and records the attempt for each. Does nothing without
    /// commands.
    fn send_submit(&mut self, to: ProposerId, commands: Vec<Submission>, out: &mut Vec<Effect>) {
        if commands.is_empty() {
            return;
        }
        for command in &commands {
            if let Some(request) = self.open_commands.get_mut(&command.id.sequence)
                && request.outstanding_attempts.len() < TRACKED_ATTEMPTS_MAX
            {
                request.outstanding_attempts.insert((to, self.next_message_number));
            }
        }
        let session = self.session.life();
        let submit = ToProposer::Submit { session, number: self.next_message_number, commands };
        self.next_message_number += 1;
        out.push(Effect::Send(Outbound::Proposer(to, submit)));
    }

    /// Handles a message from the node `from`, which is in `epoch`.
    fn receive(
        &mut self,
        now: Instant,
        from: NodeId,
        epoch: Option<EpochId>,
        message: ToGateway,
        out: &mut Vec<Effect>,
    ) {
        match message {
            ToGateway::Notices { notices, format, .. } => {
                // Only a learner of this gateway's cluster knows its current session.
                if notices.iter().any(|notice| notice.id.session == self.session) {
                    self.format = self.format.max(format);
                }
                // Notices for the same slot arrive together. Report them as one event.
                let mut reported_slot = None;
                for notice in notices {
                    let Notice { slot, ballot, .. } = notice;
                    if self.on_notice(now, &notice, out)
                        && reported_slot.replace(slot) != Some(slot)
                    {
                        self.silence.reset(now);
                        out.push(Effect::Event(Event::Answered { slot, ballot }));
                    }
                }
            }
            ToGateway::Refused { proposer, number, ids, reason } => {
                // Retry soon only if another proposer may be the leader. If the queue or the
                // journals are full, or if there is no leader, it is better to wait: a new leader
                // announces itself.
                let is_not_leader = matches!(reason, RejectReason::NotLeader { .. });
                self.on_commands_returned(now, proposer, reason.clone());
                for id in ids {
                    if !self.on_refused(proposer, number, id) {
                        continue;
                    }
                    if is_not_leader {
                        self.retry_soon(now, id.sequence);
                    } else if is_permanent_refusal(&reason) {
                        self.fail_without_retry(now, id.sequence, reason.clone(), out);
                    }
                }
            }
            // This special id names no command. With it, a proposer reports the highest message
            // number that it has seen from this gateway.
            ToGateway::Abandoned { number, ids, .. } if ids == [self.session.probe()] => {
                self.on_message_dropped_as_outdated(now, number, out);
            }
            // A former leader has proposed these commands. They may still be chosen, so their
            // attempts stay outstanding.
            ToGateway::Abandoned { proposer, ids, reason, .. } => {
                self.on_commands_returned(now, proposer, reason);
                for id in ids {
                    self.retry_soon(now, id.sequence);
                }
            }
            ToGateway::Leading { ballot, format } => {
                // Accept the announcement only from the proposer that owns the ballot.
                if ballot.proposer.node() == from {
                    self.record_cluster(epoch, format);
                    self.on_heartbeat(now, from);
                    self.on_leading(ballot);
                }
            }
            // Replies to reads are passed to their callers outside this state machine.
            ToGateway::Pages { .. } => {}
        }
    }

    /// Records the leader's `epoch` and `format` version. A cluster that was formed anew can have a
    /// lower version than the one before it.
    fn record_cluster(&mut self, epoch: Option<EpochId>, format: FormatVersion) {
        let epochs = self.epoch.zip(epoch);
        let is_other_cluster = epochs.is_some_and(|(ours, theirs)| !ours.shares_cluster(&theirs));
        self.format = if is_other_cluster { format } else { self.format.max(format) };
        self.epoch = epoch;
    }

    /// Handles a proposer's announcement that it leads with `ballot`.
    fn on_leading(&mut self, ballot: Ballot) {
        // The leader repeats its announcement with every heartbeat, and a former leader may not
        // know yet that it was replaced.
        if Some(ballot) <= self.leader_ballot {
            return;
        }
        self.leader_ballot = Some(ballot);
        // Send everything that is open to the new leader. A command is applied only once, even if
        // it is sent twice.
        self.resend_all();
    }

    /// Handles commands that `proposer` has refused or abandoned. Records the `reason`, and forgets
    /// `proposer` as the leader if the reason shows that it no longer leads.
    fn on_commands_returned(&mut self, now: Instant, proposer: ProposerId, reason: RejectReason) {
        let was_leader = self.leader_ballot.is_some_and(|ballot| ballot.proposer == proposer);
        // Only a leader gives these reasons, so they show that the proposer still leads.
        let is_leader = is_permanent_refusal(&reason)
            || matches!(reason, RejectReason::Busy | RejectReason::JournalFull { .. });
        if was_leader && !is_leader {
            self.leader_ballot = None;
            self.retry_all_soon(now);
        }
        if !is_leader {
            self.silence.no_leader_reason = Some(reason.clone());
        }
        if !is_permanent_refusal(&reason) {
            self.last_reject_reason = Some(reason);
        }
    }

    /// Fails a command that the leader would refuse again, without waiting for its deadline. Does
    /// nothing while another attempt is outstanding, because that attempt may still be chosen.
    fn fail_without_retry(
        &mut self,
        now: Instant,
        sequence: Sequence,
        reason: RejectReason,
        out: &mut Vec<Effect>,
    ) {
        let Some(request) = self.open_commands.get(&sequence) else { return };
        if request.outstanding_attempts.is_empty()
            && matches!(request.purpose, CommandPurpose::Caller { .. })
        {
            let reason = Some(reason);
            self.finish_with_result(
                now,
                sequence,
                WriteResult { reason, ..WriteResult::of(Outcome::NotApplied) },
                out,
            );
        }
    }

    /// Removes the attempt that `proposer` has refused: the one in the message `number`. Returns
    /// whether the command `id` is still open in the same session.
    fn on_refused(&mut self, proposer: ProposerId, number: u64, id: CommandId) -> bool {
        let request = self.open_commands.get_mut(&id.sequence);
        let Some(request) = request.filter(|request| request.session == id.session) else {
            return false;
        };
        // The command will soon be sent again, so it stays in the flow-control window. Attempts
        // beyond `TRACKED_ATTEMPTS_MAX` are not recorded but may be chosen, so a full set must
        // never become empty.
        if request.outstanding_attempts.len() < TRACKED_ATTEMPTS_MAX {
            request.outstanding_attempts.remove(&(proposer, number));
        }
        true
    }

    /// Handles a broken link. If `node` is the leader, forgets it and retries all commands soon.
    fn on_link_down(&mut self, now: Instant, node: NodeId) {
        self.links_up.remove(&node);
        if self.leader_ballot.is_some_and(|ballot| ballot.proposer.node() == node) {
            self.leader_ballot = None;
            self.retry_all_soon(now);
        }
    }

    /// Handles the outcome that a learner reports. Returns whether it completed the command that
    /// the notice names, as opposed to opening a session or settling another command.
    fn on_notice(&mut self, now: Instant, notice: &Notice, out: &mut Vec<Effect>) -> bool {
        let sequence = notice.id.sequence;
        // Several learners can report the same command, so it may be closed already.
        let Some(request) = self.open_commands.get(&sequence) else { return false };
        // The notice is for an earlier session, or for an earlier run of this gateway.
        if request.session != notice.id.session {
            return false;
        }
        if let Some(share) = request.window_share {
            self.window.measure_reply(now, share);
        }
        match notice.outcome {
            Outcome::Refused => {
                self.on_session_evicted(now, sequence, out);
                return false;
            }
            Outcome::Forgotten => {
                // Learners forget an outcome only after this gateway has reported having it. If the
                // command is still open here, the gateway's virtual machine must have been reverted
                // to a snapshot.
                self.recover_from_vm_rollback(now, out);
                return false;
            }
            Outcome::OutOfOrder => {
                self.on_out_of_order(now, sequence);
                return false;
            }
            Outcome::Opened => {
                self.session_state = SessionState::Open;
                self.remove_command(sequence);
                self.resend_all();
                out.push(Effect::Event(Event::SessionOpened));
                return false;
            }
            Outcome::Applied { .. }
            | Outcome::Repeated { .. }
            | Outcome::KeyReused
            | Outcome::AlreadySent { .. }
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
        if let CommandPurpose::Resolve { unknown } = request.purpose
            && notice.outcome.is_of_target()
        {
            // The gateway sent this cancellation itself. It has settled the outcome of the command
            // `unknown`.
            self.remove_command(sequence);
            self.finish_with_result(
                now,
                unknown,
                WriteResult::from_notice(notice.outcome.of_target(), notice),
                out,
            );
            return false;
        }
        self.finish_with_result(
            now,
            sequence,
            WriteResult::from_notice(notice.outcome, notice),
            out,
        );
        true
    }

    /// Returns a result to a caller whose deadline has passed. The result is "not applied" if no
    /// attempt can still be chosen. Otherwise it is "unknown", and the gateway submits a
    /// cancellation to make the outcome final.
    fn give_up(&mut self, now: Instant, sequence: Sequence, out: &mut Vec<Effect>) {
        // A write that flow control still holds back was never sent, so no proposer has refused it.
        let is_held = self.leader_ballot.is_some() && self.held_writes.contains(&sequence);
        let reason =
            if is_held { Some(RejectReason::Busy) } else { self.last_reject_reason.clone() };
        let Some(request) = self.open_commands.get_mut(&sequence) else { return };
        assert!(
            matches!(request.purpose, CommandPurpose::Caller { .. }),
            "a caller times out only once"
        );
        if request.outstanding_attempts.is_empty() || planted(Bug::DenyInDoubt) {
            let result = WriteResult { reason, ..WriteResult::of(Outcome::NotApplied) };
            self.finish_with_result(now, sequence, result, out);
            return;
        }
        let target = CommandId { session: request.session, sequence };
        let answer = WriteResult { reason, ..WriteResult::of(Outcome::Unknown) };
        out.push(Effect::Done { id: target.request_id(), answer });
        // A caller's cancellation is harmless if it is chosen late, so it needs no cancellation
        // itself.
        if matches!(request.operation, Operation::Cancel { .. }) {
            self.remove_command(sequence);
            return;
        }
        request.purpose = CommandPurpose::Unknown;
        let stream = request.stream.take();
        // The command's bytes may still be in flight, and the cancellation queues behind them. So
        // the cancellation takes over those bytes in the flow-control window.
        let share = request.window_share.take();
        let purpose = CommandPurpose::Resolve { unknown: sequence };
        self.unsent_commands.remove(&sequence);
        let cancellation = self.add_command(now, Operation::Cancel { target }, purpose);
        self.open_commands
            .entry(cancellation.sequence)
            .and_modify(|request| request.window_share = share);
        if let Some(stream) = stream {
            self.on_line_done(now, stream, sequence, Outcome::Unknown, out);
        }
    }

    /// Adds an open command under the next sequence number, and returns the id for its caller.
    fn add_command(
        &mut self,
        now: Instant,
        operation: Operation,
        purpose: CommandPurpose,
    ) -> CommandId {
        let sequence = self.allocate_sequence(now);
        self.add_command_with_sequence(now, sequence, operation, purpose)
    }

    /// Adds an open command, queues it for the next flush, and returns the id for its caller.
    fn add_command_with_sequence(
        &mut self,
        now: Instant,
        sequence: Sequence,
        operation: Operation,
        purpose: CommandPurpose,
    ) -> CommandId {
        let values = if operation.is_renewal() { &[] } else { operation.payload() };
        let bytes = values.iter().map(Bytes::len).sum();
        let request = OpenCommand {
            session: self.session,
            operation,
            purpose,
            stream: None,
            outstanding_attempts: BTreeSet::new(),
            payload_bytes: bytes,
            window_share: None,
            retry_at: now,
            may_be_in_transit_until: now,
        };
        let replaced = self.open_commands.insert(sequence, request);
        assert!(
            replaced.is_none() || sequence == OPEN_SESSION_SEQUENCE,
            "a sequence number is used once"
        );
        self.unsent_commands.insert(sequence);
        self.set_timer(sequence);
        CommandId { session: self.session, sequence }.request_id()
    }

    /// Closes a command, and returns `answer` to its caller. Does nothing if it is already closed.
    fn finish_with_result(
        &mut self,
        now: Instant,
        sequence: Sequence,
        answer: WriteResult,
        out: &mut Vec<Effect>,
    ) {
        if let Some(request) = self.remove_command(sequence) {
            let id = CommandId { session: request.session, sequence };
            let outcome = answer.outcome;
            out.push(Effect::Done { id: id.request_id(), answer });
            if let Some(stream) = request.stream {
                self.on_line_done(now, stream, sequence, outcome, out);
            }
        }
    }

    /// Forgets an open command without informing its caller, and removes it from flow control.
    fn remove_command(&mut self, sequence: Sequence) -> Option<OpenCommand> {
        self.unsent_commands.remove(&sequence);
        self.held_writes.remove(&sequence);
        let request = self.open_commands.remove(&sequence)?;
        if let Some(share) = request.window_share {
            self.window.remove_write(share);
        }
        assert!(
            !self.open_commands.is_empty() || self.window.bytes() == 0,
            "only open commands count"
        );
        self.timers.remove(&(timer_deadline(&request), sequence));
        Some(request)
    }

    /// Returns where to send the next attempt: the leader if known, or else the next reachable
    /// proposer in round-robin order.
    fn next_proposer(&mut self) -> Option<ProposerId> {
        if let Some(ballot) = self.leader_ballot {
            return Some(ballot.proposer);
        }
        let reachable: Vec<ProposerId> = self
            .proposers
            .iter()
            .copied()
            .filter(|proposer| self.links_up.contains(&proposer.node()))
            .collect();
        self.proposer_round_robin += 1;
        reachable.get(self.proposer_round_robin % reachable.len().max(1)).copied()
    }

    /// Queues all open commands for the next flush, except those whose caller was already told
    /// "unknown". Call this when the leader, the route to it, or the session's state has changed.
    fn resend_all(&mut self) {
        self.window.exclude_from_measurement(
            self.open_commands.values_mut().flat_map(|request| &mut request.window_share),
        );
        let sendable = |request: &OpenCommand| request.purpose != CommandPurpose::Unknown;
        let all = self
            .open_commands
            .iter()
            .filter(|(_, request)| sendable(request))
            .map(|(&sequence, _)| sequence);
        self.unsent_commands.extend(all);
    }
}

/// Returns whether a retry is pointless: `reason` concerns only the refused commands, and lasts
/// longer than any caller waits.
const fn is_permanent_refusal(reason: &RejectReason) -> bool {
    matches!(reason, RejectReason::OldPrograms | RejectReason::TooLarge | RejectReason::NoSpace)
}

/// Returns when the timer of `request` fires: at its next retry, or at its caller's deadline.
fn timer_deadline(request: &OpenCommand) -> Instant {
    match request.purpose {
        CommandPurpose::Caller { deadline } => deadline.min(request.retry_at),
        CommandPurpose::OpenSession | CommandPurpose::Unknown | CommandPurpose::Resolve { .. } => {
            request.retry_at
        }
    }
}
