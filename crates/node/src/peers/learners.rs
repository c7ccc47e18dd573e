//! The order in which this node tries the learners for a read, and the measurements behind it.

use std::time::Duration;

use parking_lot::Mutex;
use paxosd_core::reads::{Candidate, Ranking, in_order};
use paxosd_core::types::{LearnerId, Role};
use tokio::sync::Notify;

use crate::Shared;

/// What this node has measured about its reads. Stale reads are measured separately, because they
/// do not depend on a learner's distance from the acceptors.
#[derive(Debug, Default)]
pub(crate) struct ReadTimes {
    linearizable: MeasuredLearners,
    stale: MeasuredLearners,
}

/// The measurements for one kind of read.
#[derive(Debug, Default)]
pub(crate) struct MeasuredLearners {
    pub(crate) ranking: Mutex<Ranking>,
    /// Wakes the task that compares the learners, when `ranking` has asked for a comparison.
    pub(crate) comparison_due: Notify,
}

impl ReadTimes {
    pub(crate) const fn of(&self, is_linearizable: bool) -> &MeasuredLearners {
        if is_linearizable { &self.linearizable } else { &self.stale }
    }

    /// Returns how long a read waits for a learner before it also asks the next one.
    pub(crate) fn hedge_delay(&self, is_linearizable: bool) -> Duration {
        self.of(is_linearizable).ranking.lock().hedge_delay()
    }
}

/// Returns the learner that this node tries first for a stale read.
pub(crate) fn preferred_learner(shared: &Shared) -> Option<LearnerId> {
    let local = shared.neighbours.learner().map(|(id, _)| *id);
    local.or_else(|| Some(learners_in_read_order(shared, false).first()?.id()))
}

/// Returns the learners in the order in which to try them for this kind of read.
pub(crate) fn learners_in_read_order(shared: &Shared, is_linearizable: bool) -> Vec<Candidate> {
    let candidate =
        |id| Candidate::new(LearnerId(id), shared.peers.is_up(id), shared.neighbours.has(id));
    let known = shared.peers.known();
    let learners = known.with_role(Role::Learner).map(|peer| candidate(peer.id)).collect();
    let mut learners = in_order(shared.me.id, learners);
    shared.read_times.of(is_linearizable).ranking.lock().sort(&mut learners);
    learners
}
