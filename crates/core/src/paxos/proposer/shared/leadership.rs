//! What a proposer knows of other leaders, and of the end of its own leadership.

use std::time::Duration;

use crate::types::{Ballot, Instant, NodeId};

#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// The highest ballot of another leader, and the time of its last heartbeat.
    followed: Option<(Ballot, Instant)>,
    /// When the link to the leader broke, until a leader is heard or an election begins.
    lost_at: Option<Instant>,
    /// When this proposer last had to leave phase 2 for another phase 1.
    deposed_at: Option<Instant>,
}

impl Leadership {
    /// The ballot of the leader that it follows, however long that one has been silent.
    pub(super) fn followed(&self) -> Option<Ballot> {
        self.followed.map(|(ballot, _)| ballot)
    }

    /// The same, if its last heartbeat came within `timeout`.
    pub(super) fn heard_within(&self, now: Instant, timeout: Duration) -> Option<Ballot> {
        let (ballot, at) = self.followed?;
        (now.since(at) <= timeout).then_some(ballot)
    }

    pub(super) const fn lost_at(&self) -> Option<Instant> {
        self.lost_at
    }

    pub(super) fn was_deposed_within(&self, now: Instant, span: Duration) -> bool {
        self.deposed_at.is_some_and(|at| now.since(at) < span)
    }

    pub(super) const fn on_heartbeat(&mut self, now: Instant, ballot: Ballot) {
        (self.followed, self.lost_at) = (Some((ballot, now)), None);
    }

    pub(super) fn on_resign(&mut self, ballot: Ballot) {
        self.followed.take_if(|(followed, _)| *followed <= ballot);
    }

    /// Returns whether `node` was the leader.
    pub(super) fn on_link_down(&mut self, now: Instant, node: NodeId) -> bool {
        let is_lost = self.followed.take_if(|(it, _)| it.proposer.node() == node).is_some();
        self.lost_at = is_lost.then_some(now).or(self.lost_at);
        is_lost
    }

    /// Returns whether a broken link is the reason for this election.
    pub(super) const fn on_election(&mut self) -> bool {
        self.lost_at.take().is_some()
    }

    pub(super) const fn on_elected(&mut self) {
        self.followed = None;
    }

    pub(super) const fn on_deposed(&mut self, now: Instant) {
        self.deposed_at = Some(now);
    }

    pub(super) const fn on_epoch(&mut self) {
        (self.followed, self.deposed_at) = (None, None);
    }

    /// Lets `renew` change the time of the last heartbeat.
    pub(super) fn renew(&mut self, renew: impl Fn(&mut Instant)) {
        if let Some((_, at)) = &mut self.followed {
            renew(at);
        }
    }
}
