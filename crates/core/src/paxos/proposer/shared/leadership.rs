//! What a proposer knows of other leaders, and of the end of its own leadership.

use std::time::Duration;

use crate::paxos::proposer::ProposerConfig;
use crate::types::{Ballot, Bug, Instant, NodeId, planted};

#[derive(Debug, Default)]
pub(crate) struct Leadership {
    /// The highest round of any ballot that this proposer has seen or used.
    highest_round: u64,
    /// The highest ballot of another leader, and the time of its last heartbeat.
    followed: Option<(Ballot, Instant)>,
    /// When the link to the leader broke, until a leader is heard or an election begins.
    lost_at: Option<Instant>,
    /// When this proposer last had to leave phase 2 for another phase 1.
    deposed_at: Option<Instant>,
}

impl Leadership {
    pub(crate) const fn highest_round(&self) -> u64 {
        self.highest_round
    }

    /// Records a ballot from another node, so that this proposer's next ballot is higher.
    pub(crate) fn observe(&mut self, ballot: Ballot) {
        self.highest_round = self.highest_round.max(ballot.round);
    }

    /// Returns a new ballot above every ballot seen so far. Its round is at least the time of day,
    /// so a proposer that has just restarted usually outbids ballots that it has never seen.
    pub(crate) fn next_ballot(&mut self, now: Instant, config: &ProposerConfig) -> Ballot {
        let clock_ms = if planted(Bug::ReuseBallot) { 0 } else { config.clock_ms(now) };
        self.highest_round = clock_ms.max(self.highest_round.saturating_add(1));
        assert!(self.highest_round <= Ballot::ROUND_MAX, "the ballot space is used up");
        Ballot { round: self.highest_round, proposer: config.me, incarnation: config.incarnation }
    }

    /// Called when this proposer stops leading with `ballot`. Only a planted bug acts on that.
    pub(crate) fn on_stepped_down(&mut self, ballot: Ballot) {
        if planted(Bug::ReuseBallot) {
            self.highest_round = ballot.round.saturating_sub(1);
        }
    }

    /// The ballot of the leader that it follows, however long that one has been silent.
    pub(crate) fn followed(&self) -> Option<Ballot> {
        self.followed.map(|(ballot, _)| ballot)
    }

    /// The same, if its last heartbeat came within `timeout`.
    pub(crate) fn heard_within(&self, now: Instant, timeout: Duration) -> Option<Ballot> {
        let (ballot, at) = self.followed?;
        (now.since(at) <= timeout).then_some(ballot)
    }

    pub(crate) const fn lost_at(&self) -> Option<Instant> {
        self.lost_at
    }

    pub(crate) fn was_deposed_within(&self, now: Instant, span: Duration) -> bool {
        self.deposed_at.is_some_and(|at| now.since(at) < span)
    }

    pub(crate) const fn on_heartbeat(&mut self, now: Instant, ballot: Ballot) {
        (self.followed, self.lost_at) = (Some((ballot, now)), None);
    }

    pub(crate) fn on_resign(&mut self, ballot: Ballot) {
        self.followed.take_if(|(followed, _)| *followed <= ballot);
    }

    /// Returns whether `node` was the leader.
    pub(crate) fn on_link_down(&mut self, now: Instant, node: NodeId) -> bool {
        let is_lost = self.followed.take_if(|(it, _)| it.proposer.node() == node).is_some();
        self.lost_at = is_lost.then_some(now).or(self.lost_at);
        is_lost
    }

    /// Returns whether a broken link is the reason for this election.
    pub(crate) const fn on_election(&mut self) -> bool {
        self.lost_at.take().is_some()
    }

    pub(crate) const fn on_elected(&mut self) {
        self.followed = None;
    }

    pub(crate) const fn on_deposed(&mut self, now: Instant) {
        self.deposed_at = Some(now);
    }

    pub(crate) const fn on_epoch(&mut self) {
        (self.followed, self.deposed_at) = (None, None);
    }

    /// Lets `renew` change the time of the last heartbeat.
    pub(crate) fn renew(&mut self, renew: impl Fn(&mut Instant)) {
        if let Some((_, at)) = &mut self.followed {
            renew(at);
        }
    }
}
