//! Measures how long each acceptor takes to vote, including its disk.
//!
//! Probes do not touch the disk, so only votes show that a near acceptor no longer helps to choose
//! values. The leader times a few slots each second, and also the votes that arrive after a slot is
//! chosen.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::paxos::proposer::shared::{Cluster, ReplyTimes, SAMPLE_INTERVAL};
use crate::types::{AcceptorId, Instant, Slot};

/// The recent times from an accept request to each acceptor's vote.
#[derive(Debug, Default)]
pub(super) struct VoteTimes {
    times: ReplyTimes<()>,
    /// The first slot that is proposed from this time on is timed.
    next_sample_at: Instant,
}

impl VoteTimes {
    /// Records that the leader has proposed `slot`. Only the acceptors that get the request at once
    /// are timed, because the delay of a spare says nothing about its disk.
    #[inline]
    pub(super) fn on_proposal(
        &mut self,
        now: Instant,
        slot: Slot,
        cluster: &Cluster,
        is_asked_at_once: impl Fn(AcceptorId) -> bool,
    ) {
        if now >= self.next_sample_at {
            let timed = cluster.connected_acceptors().filter(|id| is_asked_at_once(*id));
            self.begin_sample(now, slot, timed.collect());
        }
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

    fn begin_sample(&mut self, now: Instant, slot: Slot, timed: Vec<AcceptorId>) {
        self.next_sample_at = now + SAMPLE_INTERVAL;
        self.times.retain(|acceptor| timed.contains(&acceptor));
        while let Some((overdue, acceptor)) = self.times.overdue_reply(now) {
            self.on_vote(now, Slot::new(overdue), acceptor);
        }
        self.times.on_request(now, slot.get(), (), timed);
    }
}
