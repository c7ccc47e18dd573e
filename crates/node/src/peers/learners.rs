//! The order in which this node tries the learners for a read.

use paxosd_core::reads::{Candidate, in_order};
use paxosd_core::types::{LearnerId, Role};

use crate::Shared;

/// Returns the learner that this node tries first.
pub(crate) fn preferred_learner(shared: &Shared) -> Option<LearnerId> {
    let local = shared.neighbours.learner().map(|(id, _)| *id);
    local.or_else(|| Some(learners_in_read_order(shared).first()?.id()))
}

/// Returns the learners in the order in which to try them.
pub(crate) fn learners_in_read_order(shared: &Shared) -> Vec<Candidate> {
    let candidate =
        |id| Candidate::new(LearnerId(id), shared.peers.is_up(id), shared.neighbours.has(id));
    let known = shared.peers.known();
    in_order(shared.me.id, known.with_role(Role::Learner).map(|peer| candidate(peer.id)).collect())
}
