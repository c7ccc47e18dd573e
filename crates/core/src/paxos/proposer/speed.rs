//! The host's interface to the choice of a fast leader: the reports that proposers exchange through
//! gossip, and the setting that allows automatic handovers.

use std::collections::BTreeMap;
use std::iter::once;

use super::Proposer;
use super::phase::AutomaticHandover;
use crate::types::{Instant, NodeId};

impl Proposer {
    /// Sets whether a slow or distant leader hands over by itself. By default, it does.
    pub const fn set_automatic_handover(&mut self, is_enabled: bool) {
        self.shared.handover_policy.set_enabled(is_enabled);
    }

    /// Handles the lines that the proposers have published under [`super::ROUND_TRIPS_KEY`].
    /// Returns the handover that this proposer has begun because it is a slow leader, if any.
    ///
    /// Call this about once a second. Then publish [`Proposer::round_trip_report`], and call
    /// [`Proposer::flush`].
    pub fn on_round_trip_reports(
        &mut self,
        now: Instant,
        published: &BTreeMap<NodeId, &str>,
    ) -> Option<AutomaticHandover> {
        let Self { shared, phase } = self;
        shared.cluster.known_membership()?;
        shared.candidates.set_reports(published, &shared.cluster);
        if let Some(leader) = shared.live_leader_ballot(now) {
            shared.candidates.answer_check(now, leader.proposer, &mut shared.probes);
            if shared.candidates.is_slower_than_any(shared.config.me, once(leader.proposer)) {
                shared.handover_policy.on_slower_than_leader(now);
            }
        }
        let votes = phase.vote_medians(shared);
        let write_time =
            shared.candidates.update(shared.config.me, &votes, &shared.probes, &shared.cluster);
        phase.as_leading_mut()?.hand_over_if_slow(shared, now, write_time)
    }

    /// Returns the line that the host must publish under [`super::ROUND_TRIPS_KEY`].
    #[must_use]
    pub fn round_trip_report(&self) -> String {
        self.shared.candidates.own_line()
    }

    /// Returns whether this proposer leads because an operator has chosen it. It then never hands
    /// over by itself.
    #[must_use]
    pub const fn is_pinned_leader(&self) -> bool {
        self.phase.as_leading().is_some() && self.shared.handover_policy.is_pinned()
    }

    /// Ends an operator's choice of this leader.
    pub fn unpin(&mut self) {
        self.shared.handover_policy.set_pinned(false);
    }
}
