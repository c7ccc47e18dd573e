//! Decides when a gateway is *cut off*: it has not heard from a reachable leader for a while.
//!
//! A gateway that is cut off refuses new writes at once, so that callers can try another node
//! instead of waiting for their deadlines. A leader sends heartbeats only while a quorum replies to
//! it, so heartbeats prove that it works. Safety never depends on this: the gateway only refuses
//! writes that it has not sent.

use std::time::Duration;

use super::{Effect, Gateway, Outcome, WriteResult};
use crate::paxos::message::{Outbound, RejectReason, ToProposer};
use crate::types::planted::{Bug, planted};
use crate::types::{CommandId, Instant, NodeId};

/// After this many election timeouts without a leader, a gateway considers itself cut off, and
/// refuses new writes. A failover takes less.
const CUT_OFF_AFTER_ELECTION_TIMEOUTS: u32 = 3;

/// The minimum time without a leader before a gateway considers itself cut off, and refuses new
/// writes.
const LEADERLESS_TIME_BEFORE_CUT_OFF_MIN: Duration = Duration::from_millis(1_500);

/// After this long without a leader, clients' requests fail instead of waiting. Clients of etcd
/// expect their requests to wait through a shorter outage.
const LEADERLESS_TIME_BEFORE_CALLS_FAIL: Duration = Duration::from_secs(5);

/// After this many periodic checks without a leader, a gateway considers itself cut off, and
/// refuses new writes. It counts checks instead of time, so that a long pause of its own process
/// counts only once. The leader's heartbeats may already be waiting in its sockets then.
const LEADERLESS_CHECKS_BEFORE_CUT_OFF: u32 = 6;

/// A gateway that has never seen a leader still accepts writes during this many periodic checks for
/// one, because its cluster may still be starting.
const STARTUP_CHECKS_BEFORE_REFUSING: u32 = 20;

/// How long the gateway has been without a leader.
#[derive(Debug, Clone, Default)]
pub(super) struct LeaderSilence {
    /// The time between two checks of whether a leader has been heard.
    check_interval: Duration,
    /// When the next check is due. `None` until the election timeout is known.
    pub(super) check_at: Option<Instant>,
    /// The number of periodic checks since a leader was last heard.
    checks_without_leader: u32,
    /// Whether the gateway has heard from a leader since it started.
    has_seen_leader: bool,
    /// The leader that this node reaches through a relay, if any.
    relayed_leader: Option<NodeId>,
    /// The reason why there is no leader, if a proposer has reported one since a leader was last
    /// heard.
    pub(super) no_leader_reason: Option<RejectReason>,
    /// Writes that were refused. Their callers get their results at the next flush.
    refused_writes: Vec<CommandId>,
}

impl LeaderSilence {
    /// Derives the interval between checks from the election timeout.
    pub(super) fn set_timeout(&mut self, now: Instant, timeout: Duration) {
        self.check_interval = (timeout * CUT_OFF_AFTER_ELECTION_TIMEOUTS)
            .max(LEADERLESS_TIME_BEFORE_CUT_OFF_MIN)
            / LEADERLESS_CHECKS_BEFORE_CUT_OFF;
        let next = now + self.check_interval;
        self.check_at = Some(self.check_at.map_or(next, |at| at.min(next)));
    }

    /// Resets the count of checks without a leader, because a working leader was seen.
    pub(super) fn reset(&mut self, now: Instant) {
        self.check_at = self.check_at.map(|_| now + self.check_interval);
        self.checks_without_leader = 0;
        self.has_seen_leader = true;
        self.no_leader_reason = None;
    }
}

impl Gateway {
    /// Returns whether no working leader has been reachable for a while, directly or through a
    /// relay.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.silence.checks_without_leader >= LEADERLESS_CHECKS_BEFORE_CUT_OFF
    }

    /// Returns whether the gateway has been without a leader for so long that clients' requests
    /// should fail instead of waiting.
    #[must_use]
    pub fn is_break_long(&self) -> bool {
        let LeaderSilence { check_interval, checks_without_leader, .. } = self.silence;
        self.is_cut_off()
            && (check_interval * checks_without_leader >= LEADERLESS_TIME_BEFORE_CALLS_FAIL
                || planted(Bug::FailInShortBreak))
    }

    /// Returns whether a new write fails at once with "not applied", so that its caller can try
    /// another node. Writes that the gateway has already accepted wait until their deadlines.
    #[must_use]
    pub fn refuses_writes(&self) -> bool {
        let is_starting = !self.silence.has_seen_leader
            && self.silence.checks_without_leader < STARTUP_CHECKS_BEFORE_REFUSING;
        self.is_cut_off() && !is_starting && !planted(Bug::WaitWhileCutOff)
    }

    /// Handles a heartbeat of `leader`. The heartbeat resets the time without a leader, but only if
    /// the gateway can also send to that leader.
    pub(super) fn on_heartbeat(&mut self, now: Instant, leader: NodeId) {
        let can_be_reached =
            self.links_up.contains(&leader) || self.silence.relayed_leader == Some(leader);
        if can_be_reached && !(self.is_cut_off() && planted(Bug::StayCutOff)) {
            self.silence.reset(now);
        }
    }

    /// Handles that `node` has become reachable. If it is the leader, resends all commands, because
    /// earlier attempts were probably lost.
    pub(super) fn resend_all_if_leader(&mut self, node: NodeId) {
        if self.leader_ballot.is_some_and(|ballot| ballot.proposer.node() == node) {
            self.resend_all();
        }
    }

    /// Records which leader is reached through a relay, when relaying begins, ends or changes.
    pub(super) fn on_relay_change(&mut self, leader: Option<NodeId>) {
        if std::mem::replace(&mut self.silence.relayed_leader, leader) != leader
            && let Some(leader) = leader
        {
            self.resend_all_if_leader(leader);
        }
    }

    /// Counts one more check without a leader, if a check is due.
    ///
    /// Once half of [`LEADERLESS_CHECKS_BEFORE_CUT_OFF`] have passed, also sends an empty `Submit`
    /// to each reachable proposer. A proposer that does not lead refuses it with a reason, which is
    /// then passed on to the callers of refused writes.
    pub(super) fn check_leader_silence(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if self.silence.check_at.is_none_or(|at| now < at) {
            return;
        }
        self.silence.check_at = Some(now + self.silence.check_interval);
        self.silence.checks_without_leader = self.silence.checks_without_leader.saturating_add(1);
        if self.silence.checks_without_leader < LEADERLESS_CHECKS_BEFORE_CUT_OFF / 2 {
            return;
        }
        let session = self.session.life();
        for &to in self.proposers.iter().filter(|proposer| self.links_up.contains(&proposer.node()))
        {
            let probe =
                ToProposer::Submit { session, number: self.next_message_number, commands: vec![] };
            self.next_message_number += 1;
            out.push(Effect::Send(Outbound::Proposer(to, probe)));
        }
    }

    /// Gives a write an id without ever sending it. The next flush reports it as not applied.
    pub(super) fn refuse_write_unsent(&mut self, now: Instant) -> CommandId {
        let id =
            CommandId { session: self.session, sequence: self.allocate_sequence(now) }.request_id();
        self.silence.refused_writes.push(id);
        id
    }

    /// Reports "not applied" to the callers whose writes were refused because no leader was
    /// reachable.
    pub(super) fn report_refused_writes(&mut self, out: &mut Vec<Effect>) {
        for id in self.silence.refused_writes.drain(..) {
            let reason = self.silence.no_leader_reason.clone();
            let answer = WriteResult { reason, ..WriteResult::of(Outcome::NotApplied) };
            out.push(Effect::Done { id, answer });
        }
    }
}
