//! Decides how long a proposer waits before it suspects that there is no leader.
//!
//! Two proposers that run phase 1 at the same time can refuse each other's ballots for ever (Paxos
//! Made Simple §2.4). So followers must not time out together. After an event that all of them see
//! at once, they go in turn. Otherwise each adds a random time to its wait. In both cases, a
//! proposer that would be a slow leader waits for the faster ones.

use std::time::Duration;

use super::Transition;
use crate::paxos::proposer::ProposerSettings;
use crate::paxos::proposer::shared::Shared;
use crate::types::Instant;
use crate::types::planted::{Bug, planted};

/// A proposer that waits, either for the next heartbeat of the leader or for its turn to start an
/// election.
///
/// A follower refuses all commands. Each heartbeat creates a new `Following`, and so restarts the
/// wait. When the wait is over, [`Self::tick`] begins a pre-vote.
#[derive(Debug)]
pub(crate) struct Following {
    /// When to ask the acceptors whether there is a leader.
    start_pre_vote_at: Instant,
}

impl Following {
    /// Creates a follower that starts a pre-vote after a random time, plus the election timeout if
    /// a leader is alive.
    pub(super) fn new(shared: &mut Shared, now: Instant) -> Self {
        let jitter_max = shared.config.settings.timeout / 2;
        let jitter = shared.random.jitter(jitter_max);
        let wait = match shared.live_leader_ballot(now) {
            Some(leader) => {
                let others = shared.possible_successors().filter(|&id| id != leader.proposer);
                let is_slow = shared.candidates.is_slower_than_any(shared.config.me, others);
                let wait_for_faster = if is_slow { jitter_max } else { Duration::ZERO };
                shared.election_timeout(now) + wait_for_faster + jitter
            }
            None => jitter,
        };
        Self { start_pre_vote_at: now + wait }
    }

    /// Creates the follower of a proposer that has just found its epoch. Proposers that start
    /// together begin their pre-votes in the order of their ids.
    pub(super) fn after_formation(shared: &Shared, now: Instant) -> Self {
        let earlier = shared.cluster.connected_proposers_with_lower_id(shared.config.me);
        let earlier = earlier.filter(|_| !planted(Bug::StartTogether));
        let wait: Duration = earlier.map(|_| shared.config.settings.timeout / 3).sum();
        Self { start_pre_vote_at: now + wait }
    }

    /// Creates a follower whose link to the leader has broken. The proposer that ranks first starts
    /// a pre-vote at once, and each further proposer one heartbeat interval later.
    pub(super) fn after_leader_loss(shared: &Shared, now: Instant) -> Self {
        let me = shared.config.me;
        let ranking = shared.candidates.sorted(shared.possible_successors().chain([me]));
        let earlier =
            ranking.into_iter().take_while(|&id| id != me && !planted(Bug::SucceedTogether));
        let wait: Duration = earlier.map(|_| shared.config.settings.heartbeat).sum();
        Self { start_pre_vote_at: now + wait }
    }

    /// Creates a follower that waits at least a full timeout, because another proposer is expected
    /// to run phase 1 now. That proposer is the successor after a handover, or the leader that has
    /// begun a new epoch.
    pub(super) fn awaiting_election(shared: &mut Shared, now: Instant) -> Self {
        let timeout = shared.config.settings.timeout;
        Self { start_pre_vote_at: now + timeout + shared.random.jitter(timeout / 2) }
    }

    /// Returns when `tick` must be called next.
    pub(super) const fn deadline(&self) -> Instant {
        self.start_pre_vote_at
    }

    pub(super) fn postpone_pre_vote(&mut self, delay: Duration) {
        self.start_pre_vote_at = self.start_pre_vote_at + delay;
    }

    /// Applies new `settings`: caps the remaining wait for the next pre-vote at the longest wait
    /// that they allow.
    pub(super) fn on_settings(&mut self, now: Instant, settings: &ProposerSettings) {
        self.start_pre_vote_at = self.start_pre_vote_at.min(now + settings.timeout * 3 / 2);
    }

    /// Returns the transition to a pre-vote, once the wait for a heartbeat is over.
    pub(super) fn tick(&mut self, shared: &mut Shared, now: Instant) -> Option<Transition> {
        if now < self.start_pre_vote_at {
            return None;
        }
        // Postpone the pre-vote if this process was stalled, because the leader's heartbeats may be
        // waiting unread in its sockets.
        let has_stalled = shared.leadership.followed_ballot().is_some()
            && shared.stalls.should_postpone_election(now, self.start_pre_vote_at);
        if has_stalled || !shared.may_lead() {
            self.start_pre_vote_at = now + shared.config.settings.timeout / 2;
            return None;
        }
        Some(Transition::StartPreVote)
    }
}
