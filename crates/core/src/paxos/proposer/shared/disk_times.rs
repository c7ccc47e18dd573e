//! Estimates how long each acceptor needs to store a vote, from the times of its votes.
//!
//! The leader sees its own disk more clearly than the others: it always times that disk, and no
//! link lies in between. So each gap in what it knows of the others must be filled with care.
//! Otherwise, among equal disks, every leader would believe that it has the worst.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Cluster;
use super::report::Report;
use crate::types::AcceptorId;
use crate::types::planted::{Bug, planted};

/// How long the leader waits for the votes. A follower has no such times.
#[derive(Debug, Default)]
pub(crate) struct VoteMedians {
    /// The usual time from an accept request to the vote of each acceptor that the leader times.
    pub(crate) times: BTreeMap<AcceptorId, Duration>,
    /// How long the leader's own writes can have waited in the links to other machines. This is an
    /// upper bound.
    pub(crate) link_delay: Duration,
}

impl VoteMedians {
    /// Returns the time of each acceptor's disk. `own` has the leader's round trips.
    pub(super) fn disk_times(
        &self,
        own: &Report,
        cluster: &Cluster,
    ) -> BTreeMap<AcceptorId, Duration> {
        let without_round_trip = |(&acceptor, vote_time): (&AcceptorId, &Duration)| {
            Some((acceptor, vote_time.saturating_sub(own.round_trips.get(&acceptor)?.usual)))
        };
        let votes = self.times.iter().filter(|_| !planted(Bug::IgnoreLeadersDisk));
        let (local, mut remote): (BTreeMap<_, _>, BTreeMap<_, _>) = votes
            .filter_map(without_round_trip)
            .partition(|(acceptor, _)| cluster.peers().near.contains(&acceptor.node()));
        let local_time = local.values().max().copied().unwrap_or_default();

        // A wait in a full link looks like a slow disk, but would follow the leadership. It excuses
        // only the time by which a remote vote is slower than the local one.
        for time in remote.values_mut() {
            let floor = if planted(Bug::ExcuseRemoteDisks) { Duration::ZERO } else { local_time };
            *time = time.saturating_sub(self.link_delay).max(floor.min(*time));
        }
        // The leader does not time the votes of spares.
        let untimed = remote.values().max().copied().unwrap_or(local_time);
        let untimed = if planted(Bug::TrustUntimedDisk) { Duration::ZERO } else { untimed };
        let all = cluster.acceptors().iter().map(|&acceptor| (acceptor, untimed));
        let mut times: BTreeMap<_, _> = all.collect();
        times.extend(local.into_iter().chain(remote));
        times
    }
}
