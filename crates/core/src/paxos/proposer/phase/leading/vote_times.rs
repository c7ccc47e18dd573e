//! Measures how long each acceptor takes to vote, including its disk.
//!
//! Probes do not touch the disk, so only votes show that a near acceptor no longer helps to choose
//! values. The leader times a few slots each second, and also the votes that arrive after a slot is
//! chosen.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::paxos::proposer::shared::{Cluster, ReplyTimes, SAMPLE_INTERVAL, Samples};
use crate::types::{AcceptorId, Instant, Slot};

/// The recent times from an accept request to each acceptor's vote.
#[derive(Debug, Default)]
pub(super) struct VoteTimes {
    times: ReplyTimes<()>,
    /// The first slot that is proposed from this time on is timed.
    next_sample_at: Instant,
    /// How long the timed slots may have waited in the links, behind the other slots in flight.
    link_delays: Samples,
}

impl VoteTimes {
    /// Returns whether the slot that is proposed now should be timed.
    #[inline]
    pub(super) fn is_sample_due(&self, now: Instant) -> bool {
        now >= self.next_sample_at
    }

    /// Times the votes of the acceptors `timed` in `slot`, which the leader has just proposed.
    /// `link_delay` is how long the slots in flight may need on the links.
    pub(super) fn begin_sample(
        &mut self,
        now: Instant,
        slot: Slot,
        timed: Vec<AcceptorId>,
        link_delay: Duration,
    ) {
        self.next_sample_at = now + SAMPLE_INTERVAL;
        self.link_delays.add(link_delay);
        self.times.retain(|acceptor| timed.contains(&acceptor));
        while let Some((overdue, acceptor)) = self.times.overdue_reply(now) {
            self.on_vote(now, Slot::new(overdue), acceptor);
        }
        self.times.on_request(now, slot.get(), (), timed);
    }

    /// Records the vote of `acceptor` in `slot`.
    #[inline]
    pub(super) fn on_vote(&mut self, now: Instant, slot: Slot, acceptor: AcceptorId) {
        if let Some((elapsed, ())) = self.times.on_reply(now, slot.get(), acceptor) {
            self.times.add_sample(acceptor, elapsed);
        }
    }

    /// Returns the median time of each connected acceptor that has enough samples.
    pub(super) fn medians(&self, cluster: &Cluster) -> BTreeMap<AcceptorId, Duration> {
        let median = |acceptor: AcceptorId| {
            let [median] = self.times.percentiles(acceptor, [50])?;
            Some((acceptor, median))
        };
        cluster.connected_acceptors().filter_map(median).collect()
    }

    /// Returns how long the timed slots can usually have waited in the links to other machines.
    pub(super) fn link_delay(&self) -> Duration {
        let [median] = self.link_delays.percentiles([50]).unwrap_or_default();
        median
    }
}
