//! Remembers the learners that could not determine what was chosen, so that the leader can send
//! them the chosen values directly.
//!
//! A learner and the leader may each reach a quorum of the acceptors, but not the same quorum. Then
//! the learner never sees enough votes, however often the leader proposes a slot again.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::planted::{Bug, planted};
use crate::types::{Instant, LearnerId, Slot};

use crate::paxos::message::{Accepted, Outbound, ToLearner};
use crate::paxos::proposer::Effect;
use crate::paxos::window;

/// A learner that has asked the leader to resolve a slot is considered stuck for this many election
/// timeouts. Meanwhile the leader sends it the chosen values directly, so it may receive each value
/// twice. If its links are still cut after that, it sends another request.
pub(crate) const STUCK_FOR_ELECTION_TIMEOUTS: u32 = 100;

/// While all acceptors are up, a learner must keep asking for the same slot for this many election
/// timeouts before the leader repeats phase 1. A learner that is only slow has the slot by then.
pub(crate) const SLOW_LEARNER_ELECTION_TIMEOUTS: u32 = 4;

/// After one phase 1, a stuck learner is sent at most this many chosen slots, so that they fit into
/// the queue of its link. The learner requests the rest again.
pub(crate) const RECOVERED_SLOTS_SENT_MAX: usize = 256;

/// The learners that could not determine the value of a slot, each with its last `ResolveSlots`
/// request to the leader.
#[derive(Debug, Default)]
pub(crate) struct StuckLearners(BTreeMap<LearnerId, ResolveRequest>);

/// A learner's last request that the leader resolve a slot.
#[derive(Debug)]
struct ResolveRequest {
    /// The first slot that the learner could not determine.
    slot: Slot,
    /// When the learner first asked for this slot.
    first_asked_at: Instant,
    /// When the leader stops sending the chosen values directly to the learner.
    stuck_until: Instant,
}

impl StuckLearners {
    /// Records that `learner` could not determine the value of `slot`, and has asked the leader to
    /// resolve it. `timeout` is the configured election timeout.
    pub(crate) fn on_request(
        &mut self,
        now: Instant,
        learner: LearnerId,
        slot: Slot,
        timeout: Duration,
    ) {
        let since = self
            .0
            .get(&learner)
            .filter(|request| request.slot == slot)
            .map_or(now, |request| request.first_asked_at);
        let expires = if planted(Bug::LeaveLearnerStuck) {
            now
        } else {
            now + timeout * STUCK_FOR_ELECTION_TIMEOUTS
        };
        self.0
            .insert(learner, ResolveRequest { slot, first_asked_at: since, stuck_until: expires });
    }

    /// Returns whether `learner` may be slow rather than unable to learn a slot, because it has
    /// only recently begun to ask for that slot. `timeout` is the configured election timeout.
    pub(crate) fn may_be_slow(&self, now: Instant, learner: LearnerId, timeout: Duration) -> bool {
        self.0.get(&learner).is_some_and(|request| {
            now.since(request.first_asked_at) < timeout * SLOW_LEARNER_ELECTION_TIMEOUTS
        })
    }

    /// Returns whether `learner` has recently reported that it cannot determine the value of a
    /// slot.
    pub(crate) fn is_stuck(&self, now: Instant, learner: LearnerId) -> bool {
        self.0.get(&learner).is_some_and(|request| now < request.stuck_until)
    }

    /// Sends the slots that phase 1 has found to be `chosen` to the learners that could not
    /// determine a slot's value. The number of slots and bytes is limited.
    pub(crate) fn send_recovered_slots(
        &self,
        now: Instant,
        chosen: Vec<Accepted>,
        out: &mut Vec<Effect>,
    ) {
        let mut bytes = 0;
        for accepted in chosen.into_iter().take(RECOVERED_SLOTS_SENT_MAX) {
            for &learner in self.0.keys().filter(|&&learner| self.is_stuck(now, learner)) {
                let message = ToLearner::Chosen(accepted.clone());
                out.push(Effect::Send(Outbound::Learner(learner, message)));
            }
            bytes += accepted.batch.len();
            if bytes >= window::WINDOW_BYTES_MAX {
                return;
            }
        }
    }
}
