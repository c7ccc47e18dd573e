//! Remembers which commands were applied, so that a duplicate is not applied again.
//!
//! Each gateway numbers its commands within a *session*, which stores their outcomes. Two rules
//! bound the memory. Each command carries the lowest number for which its gateway still waits, and
//! all outcomes below that are dropped. And a session that stays unused is evicted. Its late
//! commands are refused, because they can no longer be recognized as duplicates.

use std::collections::{BTreeMap, BTreeSet};

use crate::kv::Receipt;
use crate::types::planted::{Bug, planted};
use crate::types::{Command, CommandId, Index, LogLimits, NodeId, Sequence, SessionId, Slot};

use super::Outcome;

/// The last use of a session, which decides when the session is evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(in crate::paxos) struct LastUse {
    /// A serial number among the uses of all sessions. It orders uses that have the same
    /// `logical_time`.
    pub(in crate::paxos) number: u64,
    /// The state machine's logical time at that use.
    pub(in crate::paxos) logical_time: Index,
}

/// What the learners remember of one session of a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::paxos) struct Session {
    /// The client node or proposer whose gateway owns the session.
    pub(in crate::paxos) origin: NodeId,
    /// The slot that opened the session.
    pub(in crate::paxos) opened: Slot,
    pub(in crate::paxos) last_use: LastUse,
    /// Whether any command of this session was delivered after the one that opened it. If so, the
    /// gateway was still running after the session opened.
    pub(in crate::paxos) is_used: bool,
    /// The gateway has the outcomes of all commands below this number, so they are forgotten here.
    pub(in crate::paxos) lowest_open: Sequence,
    /// The outcomes of the delivered or cancelled commands from `lowest_open` on.
    pub(in crate::paxos) outcomes: BTreeMap<Sequence, Outcome>,
    /// The additional results of those commands in `outcomes` that are transactions with paxosd's
    /// extensions, such as values to append.
    pub(in crate::paxos) receipts: BTreeMap<Sequence, Receipt>,
}

/// All open sessions.
///
/// Methods that use a session take the `logical_time` of the state machine, which
/// decides when a session is evicted. It only rises, and is the same on all learners.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Sessions {
    /// The open sessions, by id.
    open: BTreeMap<SessionId, Session>,
    /// The sessions in the order of their last use. The first one is evicted first.
    by_last_use: BTreeSet<(LastUse, SessionId)>,
    /// The number of uses of all sessions so far.
    total_use_count: u64,
}

impl Sessions {
    /// Restores the sessions of a snapshot. `total_use_count` is the total number of their uses.
    /// Returns `None` if any session could not be decoded.
    pub(super) fn restore(
        total_use_count: u64,
        sessions: impl Iterator<Item = Option<(SessionId, Session)>>,
    ) -> Option<Self> {
        let mut restored = Self { total_use_count, ..Self::default() };
        for session in sessions {
            let (id, mut session) = session?;
            if planted(Bug::ForgetRecency) {
                session.last_use = LastUse::default();
            }
            restored.by_last_use.insert((session.last_use, id));
            restored.open.insert(id, session);
        }
        Some(restored)
    }

    /// The open sessions.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&SessionId, &Session)> {
        self.open.iter()
    }

    /// The number of uses of all sessions so far.
    pub(super) const fn total_use_count(&self) -> u64 {
        self.total_use_count
    }

    /// Opens the session of `command`. If it is already open, only marks it as used recently.
    pub(super) fn open(&mut self, slot: Slot, command: &Command, logical_time: Index) {
        let id = command.id.session;
        self.open.entry(id).or_insert_with(|| Session {
            origin: command.origin,
            opened: slot,
            last_use: LastUse::default(),
            is_used: false,
            lowest_open: command.lowest_open,
            outcomes: BTreeMap::new(),
            receipts: BTreeMap::new(),
        });
        self.mark_as_used(id, logical_time);
    }

    /// Returns the outcome of a command that must not be applied, because its session is not open
    /// or because it was delivered before.
    ///
    /// Returns `None` for a new command, after dropping the outcomes that its gateway no longer
    /// needs. The caller must then apply the command, and call [`Self::record_outcome`].
    pub(super) fn known_outcome(&mut self, command: &Command) -> Option<Outcome> {
        let CommandId { session: id, sequence } = command.id;
        let Some(session) = self.open.get_mut(&id) else { return Some(Outcome::Refused) };
        if let Some(&outcome) = session.outcomes.get(&sequence) {
            return Some(outcome);
        }
        if sequence < session.lowest_open {
            // The gateway has already received this outcome, so this command is a late duplicate. A
            // gateway can still be waiting for it only if its machine was rolled back, for example
            // to a VM snapshot. The outcome `Forgotten` lets the gateway detect that.
            let reports_forgotten = !planted(Bug::ResendAfterRollback);
            return Some(if reports_forgotten { Outcome::Forgotten } else { Outcome::Refused });
        }
        // Never raise `lowest_open` above this command's own number, or its outcome would be
        // dropped at once.
        session.lowest_open = session.lowest_open.max(command.lowest_open.min(sequence));
        if session.outcomes.keys().next().is_some_and(|first| *first < session.lowest_open) {
            session.outcomes = session.outcomes.split_off(&session.lowest_open);
            if !session.receipts.is_empty() {
                session.receipts = session.receipts.split_off(&session.lowest_open);
            }
        }
        None
    }

    /// Returns the outcome of `command`, if its session still has it.
    pub(super) fn outcome_of(&self, command: CommandId) -> Option<Outcome> {
        self.open.get(&command.session)?.outcomes.get(&command.sequence).copied()
    }

    /// Remembers the outcome of a new command.
    pub(super) fn record_outcome(
        &mut self,
        command: CommandId,
        outcome: Outcome,
        logical_time: Index,
    ) {
        self.mark_as_used(command.session, logical_time);
        if let Some(session) = self.open.get_mut(&command.session) {
            session.is_used = true;
            session.outcomes.insert(command.sequence, outcome);
        }
    }

    /// Remembers the additional result (`receipt`) of a transaction, so that a duplicate of the
    /// command gets it too.
    pub(super) fn keep_receipt(&mut self, command: CommandId, receipt: Receipt) {
        let session = self.open.get_mut(&command.session).expect("it has admitted the command");
        session.receipts.insert(command.sequence, receipt);
    }

    /// Returns the additional result that was remembered for the transaction `command`, if any.
    pub(super) fn receipt(&self, command: CommandId) -> Option<Receipt> {
        self.open.get(&command.session)?.receipts.get(&command.sequence).copied()
    }

    /// Ensures that `target` is not applied from now on, and returns the outcome of the
    /// cancellation, which reports what became of `target`.
    pub(super) fn cancel(&mut self, target: CommandId) -> Outcome {
        let Some(session) = self.open.get_mut(&target.session) else {
            return Outcome::TargetForgotten;
        };
        match session.outcomes.get(&target.sequence) {
            Some(&(Outcome::Applied { first, last } | Outcome::Repeated { first, last })) => {
                Outcome::TargetApplied { first, last }
            }
            Some(&Outcome::Keys { before, after }) => Outcome::TargetKeys { before, after },
            Some(_) => Outcome::TargetNotApplied,
            None if target.sequence < session.lowest_open => Outcome::TargetForgotten,
            None => {
                // Record an outcome now, so that the target is treated as a duplicate if it is
                // chosen later.
                if !planted(Bug::ForgetCancel) {
                    session.outcomes.insert(target.sequence, Outcome::NotApplied);
                }
                Outcome::TargetNotApplied
            }
        }
    }

    /// Looks up a command by the id that its caller knows. The gateway may have sent the command in
    /// any of its sessions since it started.
    pub(super) fn look_up(&self, command: CommandId) -> Outcome {
        let mut newest = None;
        for (_, session) in self.sessions_of_same_gateway_run(command) {
            if let Some(&outcome) = session.outcomes.get(&command.sequence) {
                return outcome;
            }
            newest = newest.or(Some(session));
        }
        match newest {
            None => Outcome::Unknown,
            Some(newest) if command.sequence < newest.lowest_open => Outcome::Forgotten,
            Some(_) => Outcome::Pending,
        }
    }

    /// Returns the id with which to cancel `command`, if the gateway that submitted it has
    /// restarted since.
    pub(super) fn id_to_cancel_if_orphaned(&self, command: CommandId) -> Option<CommandId> {
        let life = command.session.life();
        let (&id, newest) = self.sessions_of_same_gateway_run(command).next()?;
        // Look for evidence that the gateway has restarted: a later session of the same node that
        // has been used. Merely being open is not enough, because the command that opens a session
        // may be chosen long after its gateway has stopped.
        let is_orphaned = self.open.iter().any(|(other_id, session)| {
            let is_later = session.is_used && session.opened > newest.opened;
            session.origin == newest.origin
                && other_id.life() != life
                && is_later
                && !other_id.is_by_hand()
        });
        is_orphaned.then_some(CommandId { session: id, ..command })
    }

    /// Returns the sessions from the same run of the gateway as `command`, newest first.
    fn sessions_of_same_gateway_run(
        &self,
        command: CommandId,
    ) -> impl Iterator<Item = (&SessionId, &Session)> {
        let life = command.session.life();
        self.open.range(life..=life.last()).rev()
    }

    /// Marks a session as the most recently used one.
    fn mark_as_used(&mut self, id: SessionId, logical_time: Index) {
        if let Some(session) = self.open.get_mut(&id) {
            self.by_last_use.remove(&(session.last_use, id));
            self.total_use_count += 1;
            session.last_use = LastUse { number: self.total_use_count, logical_time };
            self.by_last_use.insert((session.last_use, id));
        }
    }

    /// Evicts the sessions that have been unused for too long, and the least recently used ones
    /// beyond `sessions_max`.
    pub(super) fn evict(&mut self, logical_time: Index, limits: LogLimits) {
        while let Some(&(last_use, id)) = self.by_last_use.first() {
            let is_expired = logical_time.beyond(last_use.logical_time) > limits.session_window;
            let is_over_limit =
                u64::try_from(self.open.len()).is_ok_and(|n| n > limits.sessions_max);
            if !is_expired && !is_over_limit {
                break;
            }
            self.by_last_use.pop_first();
            self.open.remove(&id);
        }
    }
}
