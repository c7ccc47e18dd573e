//! Lets a busy leader measure its round trips without its load.
//!
//! A far leader and a leader with a full link look alike: both have much work in flight, and long
//! round trips. Only the far one should hand over. So while the cause of a delay is in doubt, the
//! leader now and then proposes nothing until its slots in flight are chosen, and then probes the
//! acceptors at once. This *drain* leaves the links idle for about one round trip.

use std::time::Duration;

use super::Leading;
use crate::paxos::proposer::Effect;
use crate::paxos::proposer::shared::{LoadDelay, Shared};
use crate::types::Instant;
use crate::types::planted::{Bug, planted};

/// The shortest time from the end of one drain to the start of the next.
const DRAIN_INTERVAL: Duration = Duration::from_secs(2);

/// A drain is given up after this time, for example because a slow disk holds up a slot.
const DRAIN_DURATION_MAX: Duration = Duration::from_secs(1);

/// When the leader drains its slots.
#[derive(Debug, Default)]
pub(super) struct Drain {
    /// When the running drain is given up. `None` while no drain runs.
    ends_by: Option<Instant>,
    /// No drain begins before this time.
    next_at: Instant,
}

impl Drain {
    /// Returns whether new commands must wait.
    pub(super) const fn is_running(&self) -> bool {
        self.ends_by.is_some()
    }
}

impl Leading {
    /// Begins a drain, unless one has recently ended.
    pub(super) fn begin_drain_if_due(&mut self, now: Instant) {
        if now >= self.drain.next_at && !planted(Bug::BlameLoadForDistance) {
            self.drain.ends_by.get_or_insert(now + DRAIN_DURATION_MAX);
        }
    }

    /// Probes the acceptors once the running drain is complete. Call this before proposing.
    #[inline]
    pub(super) fn advance_drain(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        let Some(ends_by) = self.drain.ends_by else { return };
        let is_complete = self.pipeline.are_all_slots_chosen();
        if is_complete {
            let load = LoadDelay { is_in_flight: false, ..self.delay_by_load(shared) };
            shared.probes.send_round(now, load, &shared.cluster, &mut shared.random, out);
        }
        if is_complete || now >= ends_by {
            self.drain = Drain { ends_by: None, next_at: now + DRAIN_INTERVAL };
        }
    }
}
