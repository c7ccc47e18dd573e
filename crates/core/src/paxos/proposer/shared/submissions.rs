//! Queues the commands of gateways, or refuses them.
//!
//! A refusal is a guarantee: the gateway may tell its caller that the command was not applied. A
//! delayed copy of the refused message could break that guarantee if it arrived once this proposer
//! leads. So gateways number their messages, and a proposer handles each number at most once, in
//! every phase (ADR 0005).
//!
//! The phase decides which commands are welcome, and describes that in an [`Admission`].

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::FormatSupport;
use super::queue::{MessageId, Queue, SubmissionId};
use super::space::adds_data;
use crate::paxos::codec::command::is_for_keys;
use crate::paxos::message::{Outbound, RejectReason, Submission, ToGateway};
use crate::paxos::proposer::{Effect, ProposerSettings};
use crate::types::planted::{Bug, planted};
use crate::types::{CommandId, NodeId, ProposerId, SessionId};

/// A gateway numbers its messages, and a proposer drops a message unless its number is the highest
/// so far. If the number is too low by at least this much, the proposer also notifies the gateway.
/// A smaller gap closes by itself, because each retry has a higher number.
const MESSAGE_NUMBER_GAP_TO_NOTIFY: u64 = 8;

/// How the current phase treats new commands.
#[derive(Debug)]
pub(crate) enum Admission<'a> {
    /// Refuse every command for this reason.
    Refuse(RejectReason),
    /// Queue the commands, with these exceptions.
    Queue {
        /// If set, commands that add data are refused for this reason.
        space_shortage: Option<RejectReason>,
        /// Whether requests to the key-value store are queued, held back or refused.
        key_value_support: FormatSupport,
        /// The commands that the leader has proposed already. Their retries are dropped.
        already_proposed: Option<&'a BTreeSet<CommandId>>,
    },
}

/// The commands that wait for a slot. They remain queued if the leader repeats phase 1 without
/// becoming a follower in between.
#[derive(Debug)]
pub(crate) struct Submissions {
    me: ProposerId,
    /// The commands that are ready to be proposed.
    queue: Queue,
    /// Requests to the key-value store that wait until the format version with that store is
    /// active.
    awaiting_format: Queue,
    /// The size of the longest encoded command that fits into a message and into a journal.
    command_bytes_max: usize,
    /// The session and the number of the newest message of each gateway.
    newest_messages: BTreeMap<NodeId, (SessionId, u64)>,
}

impl Submissions {
    pub(super) fn new(me: ProposerId, settings: &ProposerSettings) -> Self {
        Self {
            me,
            queue: Queue::new(settings.queue_commands_max, settings.queue_bytes_max),
            awaiting_format: Queue::new(settings.queue_commands_max, settings.queue_bytes_max),
            command_bytes_max: usize::MAX,
            newest_messages: BTreeMap::new(),
        }
    }

    pub(crate) fn check_invariants(&self) {
        self.queue.check_invariants();
        self.awaiting_format.check_invariants();
    }

    pub(super) fn on_settings(&mut self, settings: &ProposerSettings) {
        self.queue.set_limits(settings.queue_commands_max, settings.queue_bytes_max);
        self.awaiting_format.set_limits(settings.queue_commands_max, settings.queue_bytes_max);
    }

    pub(crate) const fn command_bytes_max(&self) -> usize {
        self.command_bytes_max
    }

    pub(crate) const fn set_command_bytes_max(&mut self, bytes: usize) {
        self.command_bytes_max = bytes;
    }

    /// Returns the commands that are ready to be proposed.
    pub(crate) const fn queue(&self) -> &Queue {
        &self.queue
    }

    pub(crate) const fn queue_mut(&mut self) -> &mut Queue {
        &mut self.queue
    }

    /// Returns the number of waiting commands, including those that wait for a format version.
    pub(crate) fn len(&self) -> usize {
        self.queue.len() + self.awaiting_format.len()
    }

    /// Returns whether any command is held back until the format version that it needs is active.
    pub(crate) fn has_commands_awaiting_format(&self) -> bool {
        !self.awaiting_format.is_empty()
    }

    /// Records the number of a gateway's message. Returns `false` if the message must be dropped,
    /// because it is not newer than all earlier messages of its `session`.
    pub(crate) fn register_message(
        &mut self,
        source: MessageId,
        session: SessionId,
        out: &mut Vec<Effect>,
    ) -> bool {
        let (gateway, number) = source;
        if let Some(&(known_session, newest)) = self.newest_messages.get(&gateway)
            && known_session == session
            && newest >= number
            && !planted(Bug::TakeMessageTwice)
        {
            if newest - number >= MESSAGE_NUMBER_GAP_TO_NOTIFY && !session.is_by_hand() {
                // The message number is far too low, so the gateway's machine may have been rolled
                // back, for example to a VM snapshot. Only the gateway can check that, so send it
                // the highest number seen from it.
                let notice = ToGateway::Abandoned {
                    proposer: self.me,
                    number: newest,
                    ids: vec![session.probe()],
                    reason: RejectReason::Busy,
                };
                out.push(Effect::Send(Outbound::Gateway(gateway, notice)));
            }
            return false;
        }
        self.newest_messages.insert(gateway, (session, number));
        true
    }

    /// Queues, holds back or refuses each command of one message, according to `admission`.
    pub(crate) fn queue_or_refuse(
        &mut self,
        source: MessageId,
        commands: Vec<Submission>,
        admission: &Admission<'_>,
        out: &mut Vec<Effect>,
    ) {
        let (shortage, keys, proposed) = match admission {
            Admission::Refuse(reason) => {
                // A message without commands is refused too. A gateway sends such a message to
                // learn why this proposer refuses commands.
                let ids = commands.iter().map(|it| it.id).collect();
                return self.send_refusal(source, ids, reason.clone(), out);
            }
            Admission::Queue {
                space_shortage: shortage,
                key_value_support: keys,
                already_proposed: proposed,
            } => (shortage, *keys, *proposed),
        };
        let mut queue_full = Vec::new();
        let mut unreadable = Vec::new();
        let mut too_large = Vec::new();
        let mut adding_data = Vec::new();
        for Submission { id, command } in commands {
            if shortage.is_some() && adds_data(&command) {
                adding_data.push(id);
                continue;
            }
            // An acceptor could not store such a command, and would exit.
            if command.len() > self.command_bytes_max && !planted(Bug::ProposeTooLarge) {
                too_large.push(id);
                continue;
            }
            let lacks_format = keys != FormatSupport::InForce && is_for_keys(&command);
            if lacks_format && keys == FormatSupport::Unavailable {
                unreadable.push(id);
                continue;
            }
            let queue = if lacks_format { &mut self.awaiting_format } else { &mut self.queue };
            if proposed.is_some_and(|ids| ids.contains(&id)) || queue.contains(id) {
                // This is a retry, and the first attempt is still under way.
                continue;
            }
            if queue.push((source, id), command).is_err() {
                queue_full.push(id);
            }
        }
        let refusals = [
            (queue_full, RejectReason::Busy),
            (unreadable, RejectReason::OldPrograms),
            (too_large, RejectReason::TooLarge),
        ];
        for (ids, reason) in refusals {
            if !ids.is_empty() {
                self.send_refusal(source, ids, reason, out);
            }
        }
        if let Some(reason) = shortage.as_ref().filter(|_| !adding_data.is_empty()) {
            self.send_refusal(source, adding_data, reason.clone(), out);
        }
    }

    /// Queues or refuses the commands that wait for a format version. Does nothing while that
    /// version is still expected to become active.
    pub(crate) fn release_commands_awaiting_format(
        &mut self,
        admission: &Admission<'_>,
        out: &mut Vec<Effect>,
    ) {
        if matches!(admission, Admission::Queue { key_value_support: FormatSupport::Expected, .. })
        {
            return;
        }
        while let Some((source, command)) = self.awaiting_format.pop() {
            self.queue_or_refuse(source, vec![command], admission, out);
        }
    }

    /// Queues a command if it fits, and otherwise drops it without notifying its sender. Returns
    /// whether it was queued.
    pub(crate) fn try_queue(&mut self, submission_id: SubmissionId, command: Bytes) -> bool {
        command.len() <= self.command_bytes_max && self.queue.push(submission_id, command).is_ok()
    }

    /// Empties the queue, and refuses its commands for `reason`.
    pub(super) fn refuse_queued(&mut self, reason: &RejectReason, out: &mut Vec<Effect>) {
        for (source, ids) in self.queue.drain() {
            self.send_refusal(source, ids, reason.clone(), out);
        }
    }

    fn send_refusal(
        &self,
        source: MessageId,
        ids: Vec<CommandId>,
        reason: RejectReason,
        out: &mut Vec<Effect>,
    ) {
        let (gateway, number) = source;
        let refusal = ToGateway::Refused { proposer: self.me, number, ids, reason };
        out.push(Effect::Send(Outbound::Gateway(gateway, refusal)));
    }
}
