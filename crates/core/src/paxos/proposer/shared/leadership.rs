//! Remembers the ballots and leaders that a proposer has seen.
//!
//! A new ballot must be higher than every known ballot, or the acceptors refuse it. And whether to
//! start an election at all depends on recent history: when another leader was last heard, whether
//! its link broke, and whether this proposer was deposed a moment ago.

use std::time::Duration;

use crate::paxos::proposer::ProposerConfig;
use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, Instant, NodeId};

/// The recent history of leadership, as this proposer has seen it.
#[derive(Debug, Default)]
pub(crate) struct Leadership {
    /// The highest round of any ballot that this proposer has seen or used.
    highest_round: u64,
    /// The highest ballot of another leader, and the time of its last heartbeat.
    last_leader_heartbeat: Option<(Ballot, Instant)>,
    /// The last ballot with which this proposer has led in this epoch.
    own_last_ballot: Option<Ballot>,
    /// When the link to the leader broke. Cleared when a leader is heard or a pre-vote succeeds.
    leader_link_lost_at: Option<Instant>,
    /// When this proposer last stepped down as the leader, because an acceptor refused its ballot
    /// or a learner made it repeat phase 1.
    deposed_at: Option<Instant>,
}

impl Leadership {
    pub(crate) const fn highest_round(&self) -> u64 {
        self.highest_round
    }

    /// Records a ballot from another node, so that this proposer's next ballot is higher.
    pub(crate) fn observe_ballot(&mut self, ballot: Ballot) {
        self.highest_round = self.highest_round.max(ballot.round);
    }

    /// Returns a new ballot above every ballot seen so far. Its round is at least the wall-clock
    /// time in milliseconds, so a proposer that has just restarted usually outbids ballots that it
    /// has never seen.
    pub(crate) fn next_ballot(&mut self, now: Instant, config: &ProposerConfig) -> Ballot {
        let clock_ms = if planted(Bug::ReuseBallot) { 0 } else { config.clock_ms(now) };
        self.highest_round = clock_ms.max(self.highest_round.saturating_add(1));
        assert!(self.highest_round <= Ballot::ROUND_MAX, "the ballot space is used up");
        Ballot { round: self.highest_round, proposer: config.me, incarnation: config.incarnation }
    }

    /// Records that this proposer stops leading with `ballot`.
    pub(crate) fn on_stepped_down(&mut self, ballot: Ballot) {
        self.own_last_ballot = Some(ballot);
        if planted(Bug::ReuseBallot) {
            self.highest_round = ballot.round.saturating_sub(1);
        }
    }

    /// Returns the ballot of the leader that this proposer follows, however long that leader has
    /// been silent.
    pub(crate) fn followed_ballot(&self) -> Option<Ballot> {
        self.last_leader_heartbeat.map(|(ballot, _)| ballot)
    }

    /// Returns whether the leader with `ballot` has been replaced, either by the leader that this
    /// proposer follows or by this proposer itself.
    pub(crate) fn is_replaced(&self, ballot: Ballot) -> bool {
        Some(ballot) < self.followed_ballot().max(self.own_last_ballot)
    }

    /// Returns the ballot of the followed leader, if its last heartbeat arrived within `timeout`.
    pub(crate) fn leader_heard_within(&self, now: Instant, timeout: Duration) -> Option<Ballot> {
        let (ballot, at) = self.last_leader_heartbeat?;
        (now.since(at) <= timeout).then_some(ballot)
    }

    /// Returns when the link to the leader broke, if no leader has been heard since.
    pub(crate) const fn leader_link_lost_at(&self) -> Option<Instant> {
        self.leader_link_lost_at
    }

    /// Returns whether this proposer has given up its ballot as the leader within the last `span`,
    /// because an acceptor refused that ballot or a learner made it repeat phase 1.
    pub(crate) fn was_deposed_within(&self, now: Instant, span: Duration) -> bool {
        self.deposed_at.is_some_and(|at| now.since(at) < span)
    }

    /// Follows the leader with `ballot`, whose heartbeat has just arrived.
    pub(crate) const fn on_heartbeat(&mut self, now: Instant, ballot: Ballot) {
        self.last_leader_heartbeat = Some((ballot, now));
        self.leader_link_lost_at = None;
    }

    /// Handles the resignation of the leader with `ballot`. Forgets the followed leader, unless
    /// that has a higher ballot.
    pub(crate) fn on_resign(&mut self, ballot: Ballot) {
        self.last_leader_heartbeat.take_if(|(followed_ballot, _)| *followed_ballot <= ballot);
    }

    /// Stops following the leader if `node` is the leader. Returns `true` in that case.
    pub(crate) fn on_link_down(&mut self, now: Instant, node: NodeId) -> bool {
        let is_lost = self
            .last_leader_heartbeat
            .take_if(|(ballot, _)| ballot.proposer.node() == node)
            .is_some();
        self.leader_link_lost_at = is_lost.then_some(now).or(self.leader_link_lost_at);
        is_lost
    }

    /// Records that a pre-vote has succeeded. Returns whether the pre-vote was caused by a broken
    /// link to the leader.
    pub(crate) const fn on_pre_vote_won(&mut self) -> bool {
        self.leader_link_lost_at.take().is_some()
    }

    /// Records that this proposer has become the leader.
    pub(crate) const fn on_elected(&mut self) {
        self.last_leader_heartbeat = None;
    }

    /// Records that this leader gives up its ballot, because an acceptor has refused that ballot or
    /// a learner makes it repeat phase 1.
    pub(crate) const fn on_deposed(&mut self, now: Instant) {
        self.deposed_at = Some(now);
    }

    /// Forgets the leaders of the epoch that has ended.
    pub(crate) const fn on_epoch(&mut self) {
        self.last_leader_heartbeat = None;
        self.own_last_ballot = None;
        self.deposed_at = None;
    }

    /// Applies `adjust_time` to the time of the leader's last heartbeat.
    pub(crate) fn adjust_heartbeat_time(&mut self, adjust_time: impl Fn(&mut Instant)) {
        if let Some((_, at)) = &mut self.last_leader_heartbeat {
            adjust_time(at);
        }
    }
}
