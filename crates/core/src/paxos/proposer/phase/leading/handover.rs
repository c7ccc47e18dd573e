//! Decides when a slow or distant leader hands over by itself (ADR 0076).
//!
//! Every write passes through the leader, so a slow leader slows all machines, although it is alive
//! and no election replaces it. The leader compares its own estimate of the time of a write with
//! the estimates for the other proposers. If another proposer seems clearly faster, the leader asks
//! all proposers to measure again, because their reports may be older than a change that has hit
//! all machines. It hands over only if the difference lasts.

use std::time::Duration;

use super::Leading;
use crate::paxos::proposer::shared::{Shared, is_clearly_faster};
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, ProposerId};

/// Another proposer must be clearly faster for this long. The samples cover four seconds, so a
/// hiccup of a few seconds is forgotten before this time is over.
const SLOWER_FOR_MIN: Duration = Duration::from_secs(10);

/// A handover that the leader has begun because another proposer is faster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AutomaticHandover {
    /// The proposer that takes over.
    pub successor: ProposerId,
    /// The estimated time of a write with the old leader.
    pub write_time: Duration,
    /// The estimated time of a write with the successor.
    pub successor_write_time: Duration,
}

impl Leading {
    /// Begins to hand over if another proposer has been clearly faster for long enough.
    /// `write_time` is the estimate for this leader.
    pub(crate) fn hand_over_if_slow(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        write_time: Option<Duration>,
    ) -> Option<AutomaticHandover> {
        // Never abandon a requested change of the members for the sake of speed. The next leader
        // begins an automatic change again.
        let is_allowed = shared.handover_policy.allows_handover(now)
            && self.member_change.as_ref().is_none_or(|change| change.is_replaceable())
            && !self.is_resigning()
            && !planted(Bug::StayWhenSlow);
        let faster = write_time.filter(|_| is_allowed).map(|time| faster_proposers(shared, time));
        let faster = faster.filter(|faster| !faster.is_empty());
        if faster.is_some() || (is_allowed && shared.probes.has_excused_delay()) {
            self.begin_drain_if_due(now);
        }
        let Some(faster) = faster else {
            self.slower_since = None;
            return None;
        };
        shared.probes.measure_again(now);
        let slower_since = *self.slower_since.get_or_insert_with(|| {
            shared.candidates.request_check(shared.random.next_check_number());
            now
        });
        if now.since(slower_since) < SLOWER_FOR_MIN && !planted(Bug::HandOverForHiccup) {
            return None;
        }
        let is_current = |handover: &AutomaticHandover| {
            shared.candidates.has_completed_check(handover.successor)
                || planted(Bug::TrustOldReport)
                || planted(Bug::HandOverForHiccup)
        };
        let current = faster.into_iter().filter(is_current);
        let handover = current.min_by_key(|handover| handover.successor_write_time)?;
        self.hand_over(shared, now, handover.successor).ok()?;
        shared.handover_policy.on_handover(now);
        Some(handover)
    }
}

/// Returns a possible handover to each proposer with which writes would be clearly faster than
/// `write_time`.
fn faster_proposers(shared: &Shared, write_time: Duration) -> Vec<AutomaticHandover> {
    let handover_to = |successor: ProposerId| {
        let successor_write_time = shared.candidates.write_time(successor)?;
        is_clearly_faster(successor_write_time, write_time).then_some(AutomaticHandover {
            successor,
            write_time,
            successor_write_time,
        })
    };
    shared.possible_successors().filter_map(handover_to).collect()
}
