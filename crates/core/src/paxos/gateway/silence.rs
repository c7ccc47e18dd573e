//! Decides when a gateway is cut off: no leader that it can reach has shown itself for a while.
//!
//! A leader sends heartbeats only while a quorum answers it, so they prove that it works. Safety
//! never depends on this: a gateway that is cut off only refuses writes that it has not sent.

use std::time::Duration;

use super::{Effect, Gateway, Outcome, WriteResult};
use crate::paxos::message::{Outbound, RejectReason, ToProposer};
use crate::types::{Bug, CommandId, Instant, NodeId, planted};

/// A gateway is cut off after this many election timeouts without a leader. A failover takes less.
const TIMEOUTS: u32 = 3;

/// The shortest silence that cuts a gateway off.
const SILENCE_MIN: Duration = Duration::from_millis(1_500);

/// Clients of etcd expect their calls to wait out a shorter break.
const LONG_BREAK: Duration = Duration::from_secs(5);

/// The silence is counted in this many checks. If the process stands still, that is one check: the
/// heartbeats may already wait in its sockets.
const CHECKS: u32 = 6;

/// A gateway that has never met a leader takes writes for this many checks. Its cluster may be
/// starting.
const FIRST_CHECKS: u32 = 20;

/// How long the gateway has been without a leader.
#[derive(Debug, Clone, Default)]
pub(super) struct Silence {
    /// The time between two checks.
    interval: Duration,
    /// Absent until the election timeout is known.
    pub(super) check_at: Option<Instant>,
    /// Checks since the last sign of a leader.
    checks: u32,
    has_met_leader: bool,
    /// The leader that other nodes pass messages on to.
    detour: Option<NodeId>,
    /// Why there is no leader, as a proposer has said during this silence.
    pub(super) reason: Option<RejectReason>,
    /// Writes that were refused, and whose callers get their answers at the next flush.
    refused: Vec<CommandId>,
}

impl Silence {
    /// Sets the election timeout, from which the length of the silence follows.
    pub(super) fn set_timeout(&mut self, now: Instant, timeout: Duration) {
        self.interval = (timeout * TIMEOUTS).max(SILENCE_MIN) / CHECKS;
        let next = now + self.interval;
        self.check_at = Some(self.check_at.map_or(next, |at| at.min(next)));
    }

    /// A leader works.
    pub(super) fn end(&mut self, now: Instant) {
        self.check_at = self.check_at.map(|_| now + self.interval);
        self.checks = 0;
        self.has_met_leader = true;
        self.reason = None;
    }
}

impl Gateway {
    /// Whether no leader that works can be reached, directly or through another node.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.silence.checks >= CHECKS
    }

    /// Whether it has been cut off for so long that no caller waits any more.
    #[doc(hidden)]
    #[must_use]
    pub fn is_break_long(&self) -> bool {
        let Silence { interval, checks, .. } = self.silence;
        self.is_cut_off() && (interval * checks >= LONG_BREAK || planted(Bug::FailInShortBreak))
    }

    /// Whether a new write is answered at once with "not applied", so that its caller can try
    /// another node. Writes that the gateway has already accepted wait until their deadlines.
    #[must_use]
    pub fn refuses_writes(&self) -> bool {
        let is_starting = !self.silence.has_met_leader && self.silence.checks < FIRST_CHECKS;
        self.is_cut_off() && !is_starting && !planted(Bug::WaitWhileCutOff)
    }

    /// A heartbeat of `leader` has arrived. It helps only if messages can also go there.
    pub(super) fn on_heartbeat(&mut self, now: Instant, leader: NodeId) {
        let can_be_reached = self.up.contains(&leader) || self.silence.detour == Some(leader);
        if can_be_reached && !(self.is_cut_off() && planted(Bug::StayCutOff)) {
            self.silence.end(now);
        }
    }

    /// Messages can go to `node` now. If it is the leader, earlier ones were probably lost.
    pub(super) fn on_reachable(&mut self, node: NodeId) {
        if self.leader.is_some_and(|ballot| ballot.proposer.node() == node) {
            self.send_all();
        }
    }

    /// The detour has begun, ended or changed.
    pub(super) fn on_detour(&mut self, leader: Option<NodeId>) {
        if std::mem::replace(&mut self.silence.detour, leader) != leader
            && let Some(leader) = leader
        {
            self.on_reachable(leader);
        }
    }

    /// Counts a check if one is due. Asks a proposer why there is no leader, so that refusals can
    /// name the cause: a proposer that does not lead answers a message without commands too.
    pub(super) fn check_silence(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if self.silence.check_at.is_none_or(|at| now < at) {
            return;
        }
        self.silence.check_at = Some(now + self.silence.interval);
        self.silence.checks = self.silence.checks.saturating_add(1);
        if self.silence.checks < CHECKS / 2 {
            return;
        }
        let session = self.session.life();
        for &to in self.proposers.iter().filter(|it| self.up.contains(&it.node())) {
            let ask = ToProposer::Submit { session, number: self.next_message, commands: vec![] };
            self.next_message += 1;
            out.push(Effect::Send(Outbound::Proposer(to, ask)));
        }
    }

    /// Gives a write an id, but never sends it.
    pub(super) fn refuse(&mut self, now: Instant) -> CommandId {
        let id =
            CommandId { session: self.session, sequence: self.take_sequence(now) }.request_id();
        self.silence.refused.push(id);
        id
    }

    /// Answers the callers of the refused writes.
    pub(super) fn answer_refused(&mut self, out: &mut Vec<Effect>) {
        for id in self.silence.refused.drain(..) {
            let reason = self.silence.reason.clone();
            let answer = WriteResult { reason, ..WriteResult::of(Outcome::NotApplied) };
            out.push(Effect::Done { id, answer });
        }
    }
}
