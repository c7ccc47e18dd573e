//! Remembers the learners that could not find out what was chosen, and tells them.
//!
//! A learner and the leader may each reach a quorum of the acceptors, but not the same one. Then
//! the learner never sees enough votes, however often the leader proposes a slot again.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{Bug, Instant, LearnerId, Slot, planted};

use crate::paxos::message::{Accepted, Outbound, ToLearner};
use crate::paxos::proposer::Effect;
use crate::paxos::window;

/// A learner counts as stuck for this many election timeouts after it has asked. Meanwhile it may
/// get each value twice. If its links are still cut after that, it asks again.
pub(crate) const STUCK_TIMEOUTS: u32 = 100;

/// While all acceptors are up, a learner must ask for the same slot for this many election timeouts
/// before the leader repeats phase 1. A learner that is only slow has the slot by then.
pub(crate) const SLOW_TIMEOUTS: u32 = 4;

/// How many chosen slots a learner gets after one phase 1, so that they fit into the queue of its
/// link. It asks again for the rest.
pub(crate) const FOUND_SLOTS_MAX: usize = 256;

/// The learners that have asked to decide a slot, each with its last request.
#[derive(Debug, Default)]
pub(crate) struct StuckLearners(BTreeMap<LearnerId, Asked>);

#[derive(Debug)]
struct Asked {
    slot: Slot,
    /// When the learner first asked for this slot.
    since: Instant,
    expires: Instant,
}

impl StuckLearners {
    /// `learner` has asked to decide `slot`. `timeout` is the election timeout.
    pub(crate) fn insert(
        &mut self,
        now: Instant,
        learner: LearnerId,
        slot: Slot,
        timeout: Duration,
    ) {
        let since = self.0.get(&learner).filter(|it| it.slot == slot).map_or(now, |it| it.since);
        let expires =
            if planted(Bug::LeaveLearnerStuck) { now } else { now + timeout * STUCK_TIMEOUTS };
        self.0.insert(learner, Asked { slot, since, expires });
    }

    /// Returns whether `learner` may only be slow, because it has not been asking for the same slot
    /// for long. `timeout` is the election timeout.
    pub(crate) fn may_be_slow(&self, now: Instant, learner: LearnerId, timeout: Duration) -> bool {
        self.0.get(&learner).is_some_and(|asked| now.since(asked.since) < timeout * SLOW_TIMEOUTS)
    }

    pub(crate) fn contains(&self, now: Instant, learner: LearnerId) -> bool {
        self.0.get(&learner).is_some_and(|asked| now < asked.expires)
    }

    /// Sends them the first of the slots that phase 1 has found to be `chosen`.
    pub(crate) fn tell(&self, now: Instant, chosen: Vec<Accepted>, out: &mut Vec<Effect>) {
        let mut bytes = 0;
        for accepted in chosen.into_iter().take(FOUND_SLOTS_MAX) {
            for &learner in self.0.keys().filter(|&&it| self.contains(now, it)) {
                let message = ToLearner::Chosen(accepted.clone());
                out.push(Effect::Send(Outbound::Learner(learner, message)));
            }
            bytes += accepted.batch.len();
            if bytes >= window::BYTES_MAX {
                return;
            }
        }
    }
}
