//! Lets a busy leader measure its round trips without its load.
//!
//! A far leader and a leader with a full link look alike: both have much work in flight, and long
//! round trips. Only the far one should hand over. So while the cause of a delay is in doubt, the
//! leader now and then proposes nothing until its slots in flight are chosen, then probes the
//! acceptors, and goes on when a quorum has replied. This *drain* leaves the links idle for about
//! two round trips. Without the wait for the replies, the next batches could overtake the probes on
//! a connection that they share.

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
    /// Whether the running drain has sent its probes.
    has_probed: bool,
    /// No drain begins before this time.
    next_at: Instant,
}

impl Drain {
    /// Returns whether new commands must wait.
    pub(super) const fn is_running(&self) -> bool {
        self.ends_by.is_some()
    }

    fn begin_if_due(&mut self, now: Instant) {
        if now >= self.next_at {
            self.ends_by.get_or_insert(now + DRAIN_DURATION_MAX);
        }
    }

    /// Moves the drain on, and returns whether to probe now. `is_idle` says whether all slots are
    /// chosen, and `is_answered` whether a quorum has answered the last probes of a drain.
    fn advance(&mut self, now: Instant, is_idle: bool, is_answered: bool) -> bool {
        let Some(ends_by) = self.ends_by else { return false };
        if now >= ends_by || self.has_probed && is_answered {
            *self = Self { next_at: now + DRAIN_INTERVAL, ..Self::default() };
            return false;
        }
        is_idle && !std::mem::replace(&mut self.has_probed, true)
    }
}

impl Leading {
    /// Begins a drain, unless one has recently ended.
    pub(super) fn begin_drain_if_due(&mut self, now: Instant) {
        if !planted(Bug::BlameLoadForDistance) {
            self.drain.begin_if_due(now);
        }
    }

    /// Probes the acceptors once the slots of a running drain are chosen. Call this before
    /// proposing.
    #[inline]
    pub(super) fn advance_drain(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        if !self.drain.is_running() {
            return;
        }
        let is_answered =
            shared.probes.replies_to_awaited_round() >= shared.cluster.quorum().phase2();
        if self.drain.advance(now, self.pipeline.are_all_slots_chosen(), is_answered) {
            let load = LoadDelay { is_in_flight: false, ..self.delay_by_load(shared) };
            shared.probes.await_next_round();
            shared.probes.send_round(now, load, &shared.cluster, &mut shared.random, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::at;

    #[test]
    fn commands_wait_until_the_probes_are_answered_but_not_for_ever() {
        let mut drain = Drain::default();
        drain.begin_if_due(at(0));
        assert!(!drain.advance(at(10), false, true), "a slot is still in flight");
        assert!(drain.advance(at(20), true, true), "those were the replies to an earlier drain");
        assert!(!drain.advance(at(30), true, false) && drain.is_running());
        assert!(!drain.advance(at(40), true, true) && !drain.is_running());

        drain.begin_if_due(at(2000));
        assert!(!drain.is_running());
        drain.begin_if_due(at(2040));
        assert!(drain.advance(at(2050), true, false));
        assert!(!drain.advance(at(3040), true, false) && !drain.is_running());
    }
}
