//! The pre-vote: before phase 1, a proposer asks the acceptors whether there is a leader.
//!
//! A proposer that misses heartbeats cannot tell whether the leader has failed or only its own link
//! has. Phase 1 with a higher ballot would depose a healthy leader. So the proposer first asks the
//! pre-vote responder of each acceptor, which changes nothing there, and continues only if a quorum
//! hears no leader either. Safety never depends on the pre-vote.

use std::time::Duration;

use super::Transition;
use crate::paxos::event::Event;
use crate::paxos::message::{Outbound, ToPreVoteResponder};
use crate::paxos::proposer::shared::Shared;
use crate::paxos::proposer::{Effect, ProposerSettings};
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, Instant, Tally};

/// The shortest wait before a pre-vote is repeated.
const PRE_VOTE_REPEAT_WAIT_MIN: Duration = Duration::from_millis(1);

/// One round of the pre-vote.
///
/// The round succeeds when a phase-1 quorum has reported that it hears no leader. If a heartbeat
/// arrives or the round times out first, the proposer becomes a follower again. During the round,
/// the proposer refuses all commands.
#[derive(Debug)]
pub(crate) struct PreVoting {
    /// Identifies the replies to this round.
    nonce: u64,
    /// The acceptors that have reported no leader.
    acceptors_without_leader: Tally,
    /// When this pre-vote times out.
    give_up_at: Instant,
    /// When to begin a new round early, because a responder may not have noticed yet that the
    /// leader is gone.
    repeat_pre_vote_at: Option<Instant>,
}

impl PreVoting {
    /// Begins a pre-vote: asks every acceptor of the epoch whether a leader is alive.
    pub(super) fn start(shared: &mut Shared, now: Instant, out: &mut Vec<Effect>) -> Self {
        let nonce = shared.random.next_nonce();
        for &acceptor in shared.cluster.acceptors() {
            out.push(Effect::Send(Outbound::Witness(
                acceptor,
                ToPreVoteResponder::IsLeaderAlive { nonce },
            )));
        }
        out.push(Effect::Event(Event::Asks));
        let half = shared.config.settings.timeout / 2;
        let give_up_at = now
            + shared.distance.extra_timeout_for_round_trip()
            + half
            + shared.random.jitter(half);
        Self {
            nonce,
            acceptors_without_leader: Tally::default(),
            give_up_at,
            repeat_pre_vote_at: None,
        }
    }

    /// Returns when `tick` must be called next.
    pub(super) fn deadline(&self) -> Instant {
        self.repeat_pre_vote_at
            .map_or(self.give_up_at, |repeat_pre_vote_at| repeat_pre_vote_at.min(self.give_up_at))
    }

    /// Shortens the running pre-vote, if it would outlast the timeout in the new `settings`.
    pub(super) fn on_settings(&mut self, now: Instant, settings: &ProposerSettings) {
        self.give_up_at = self.give_up_at.min(now + settings.timeout);
    }

    /// Gives up the pre-vote if it has timed out, or begins a new round if a repetition is due.
    pub(super) fn tick(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        if now >= self.give_up_at {
            return Some(Transition::GiveUp { extra_wait: Duration::ZERO });
        }
        if self.repeat_pre_vote_at.is_some_and(|repeat_pre_vote_at| now >= repeat_pre_vote_at) {
            // Discard the earlier replies. An acceptor that reported no leader may be receiving
            // heartbeats again by now.
            let earlier = std::mem::replace(self, Self::start(shared, now, out));
            if planted(Bug::AddOldAnswers) {
                self.acceptors_without_leader = earlier.acceptors_without_leader;
            }
        }
        None
    }

    /// Handles the reply of a pre-vote responder.
    pub(super) fn on_reply(
        &mut self,
        shared: &Shared,
        now: Instant,
        acceptor: AcceptorId,
        nonce: u64,
        has_leader: bool,
    ) -> Option<Transition> {
        if nonce != self.nonce {
            // The reply belongs to an earlier pre-vote, or to a request that only measured the
            // round-trip time.
            return None;
        }
        if has_leader {
            // This acceptor still reports a live leader. But if the leader's process was killed,
            // its connections close one by one, and the acceptor may notice in a moment. So repeat
            // the pre-vote with exponential backoff, counted from when this proposer lost its own
            // link to the leader.
            if let Some(leader_link_lost_at) =
                shared.leadership.leader_link_lost_at().filter(|_| !planted(Bug::AskOnce))
            {
                self.repeat_pre_vote_at.get_or_insert(
                    now + now.since(leader_link_lost_at).max(PRE_VOTE_REPEAT_WAIT_MIN),
                );
            }
            return None;
        }
        self.acceptors_without_leader.insert(acceptor);
        shared
            .cluster
            .is_phase1_quorum(&self.acceptors_without_leader)
            .then_some(Transition::Prepare)
    }
}
