//! Judges how far away the acceptors are, and adapts the leader's batching to that.
//!
//! The leader saves messages in three ways: it defers requests to the acceptors beyond a quorum, it
//! lets a single learner count the votes, and it lets writes share slots. Between zones or regions,
//! each of these savings costs up to a round trip, so the leader gives them up there (ADR 0070).
//!
//! The round trips come from the `probes`. Safety depends on none of this: it only changes when
//! messages are sent, and to whom.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Cluster;
use crate::paxos::least::{FAR_ROUND_TRIP_MIN, RecentMinimum};
use crate::paxos::proposer::ProposerSettings;
use crate::types::AcceptorId;
use crate::types::planted::{Bug, planted};

// Each of the following three settings adapts to the measured round trips only while it has its
// default value. Any other value is the operator's choice.
/// The default of `spare_delay`: how long accept requests are held back from the acceptors that a
/// quorum does not need.
const DEFAULT_SPARE_DELAY: Duration = Duration::from_millis(5);
/// The default of `batch_bytes_min`: how many bytes must be queued to open a second slot.
const DEFAULT_BATCH_BYTES_MIN: usize = 16 << 10;
/// The default of `window_slots`: how many slots may be in flight.
const DEFAULT_WINDOW_SLOTS: usize = 8;

/// A leader that is far from its quorum may have one slot in flight for each millisecond of the
/// round trip, up to this many slots.
const ADAPTIVE_WINDOW_SLOTS_MAX: u8 = 32;

/// An acceptor counts as far away only if the network accounts for much of the time to choose a
/// slot. That time must be at most this many round trips to the acceptor. If it is longer, the
/// disks dominate and the distance hardly matters.
const FAR_SLOT_TIME_ROUND_TRIPS_MAX: u32 = 4;

/// A timeout is extended by the measured round trip, but by no more than this. For a longer round
/// trip, the operator must configure a longer timeout.
const EXTRA_TIMEOUT_MAX: Duration = Duration::from_secs(1);

/// The measured distance to the acceptors. An acceptor without measurements counts as near.
#[derive(Debug, Default)]
pub(crate) struct AcceptorDistances {
    /// The shortest of the recent round trips to each acceptor.
    round_trips: BTreeMap<AcceptorId, RecentMinimum>,
    /// The last round trip to each acceptor, until it is collected for the metrics.
    unreported_round_trips: BTreeMap<AcceptorId, Duration>,
    /// The time from proposing a slot until it is chosen, without load: one round trip and one disk
    /// sync.
    time_to_choose_slot: RecentMinimum,
    /// The round trip to the phase-2 quorum whose votes choose the values.
    quorum_round_trip: Duration,
    /// Whether any acceptor is far away, judging by its round-trip time.
    is_any_acceptor_far: bool,
    /// Whether that quorum contains an acceptor that is far away, judging by its round-trip time.
    is_quorum_far: bool,
}

impl AcceptorDistances {
    /// Returns the recent round trip to each connected acceptor.
    pub(crate) fn round_trips(
        &self,
        cluster: &Cluster,
    ) -> impl Iterator<Item = (AcceptorId, Duration)> {
        // A few slow samples may only show that a machine was busy while it started, so a long
        // round trip is reported only once there are enough samples.
        self.connected_round_trips(cluster).filter_map(|(id, samples)| {
            let least = samples.provisional_min()?;
            (least < FAR_ROUND_TRIP_MIN || least == samples.confirmed_min_or_zero())
                .then_some((id, least))
        })
    }

    /// Returns the round-trip times that were measured since the last call, at most one for each
    /// acceptor.
    pub(crate) fn take_measured_round_trips(
        &mut self,
    ) -> impl Iterator<Item = (AcceptorId, Duration)> {
        std::mem::take(&mut self.unreported_round_trips).into_iter()
    }

    /// Returns whether a value needs the vote of an acceptor with a long round-trip time.
    pub(crate) fn is_quorum_far(&self) -> bool {
        self.is_quorum_far && !planted(Bug::IgnoreDistance)
    }

    /// Returns the time that a proposer adds to its timeout when it waits for the replies of a
    /// quorum. That is the measured round trip, up to a limit.
    pub(crate) fn extra_timeout_for_round_trip(&self) -> Duration {
        if planted(Bug::ElectOnlyNearby) {
            return Duration::ZERO;
        }
        self.quorum_round_trip.min(EXTRA_TIMEOUT_MAX)
    }

    /// Returns the delay for requests to the spare acceptors, which are those beyond a quorum. The
    /// delay is zero if any acceptor is far away, so that a slot never waits for a far acceptor
    /// while a near one is a spare.
    pub(crate) fn spare_delay(&self, settings: &ProposerSettings) -> Duration {
        match settings.spare_delay {
            DEFAULT_SPARE_DELAY
                if self.is_any_acceptor_far && !planted(Bug::WaitForFarAcceptor) =>
            {
                Duration::ZERO
            }
            configured => configured,
        }
    }

    /// Returns whether any write, however small, gets a new slot while other slots are in flight.
    pub(crate) fn opens_slot_for_any_write(&self, settings: &ProposerSettings) -> bool {
        self.is_quorum_far() && settings.batch_bytes_min == DEFAULT_BATCH_BYTES_MIN
    }

    /// Returns how many slots may be in flight.
    pub(crate) fn window_slots(&self, settings: &ProposerSettings) -> usize {
        match settings.window_slots {
            DEFAULT_WINDOW_SLOTS if self.opens_slot_for_any_write(settings) => {
                let ms = u8::try_from(self.quorum_round_trip.as_millis()).unwrap_or(u8::MAX);
                DEFAULT_WINDOW_SLOTS.max(ms.min(ADAPTIVE_WINDOW_SLOTS_MAX).into())
            }
            configured => configured,
        }
    }

    /// Records the time from proposing a slot until it was chosen, measured without load.
    pub(crate) fn record_slot_time(&mut self, elapsed: Duration) {
        self.time_to_choose_slot.add(elapsed);
    }

    /// Records a round trip to `acceptor`. `is_busy` says whether this proposer leads under load.
    pub(crate) fn record_round_trip(
        &mut self,
        acceptor: AcceptorId,
        elapsed: Duration,
        is_busy: bool,
    ) {
        self.unreported_round_trips.insert(acceptor, elapsed);
        let samples = self.round_trips.entry(acceptor).or_default();
        // Under load, a measured round trip includes time spent waiting for a CPU. So ignore the
        // measurement for an acceptor that is known to be near. If that acceptor seemed far away,
        // the leader would send more messages, and add to the load.
        if !is_busy || samples.provisional_min().is_none_or(|least| least >= FAR_ROUND_TRIP_MIN) {
            samples.add(elapsed);
        }
    }

    /// Decides again which acceptors are far away. `vote_times` says how long each acceptor takes
    /// to vote, as far as that is known.
    pub(crate) fn update_far_flags(
        &mut self,
        cluster: &Cluster,
        vote_times: &BTreeMap<AcceptorId, Duration>,
    ) {
        self.round_trips.retain(|acceptor, _| cluster.acceptors().contains(acceptor));
        // Sort the acceptors by when their votes arrive, so that a near acceptor with a slow disk
        // does not count towards the quorum.
        let mut acceptors: Vec<(AcceptorId, Duration)> = self
            .connected_round_trips(cluster)
            .map(|(acceptor, samples)| (acceptor, samples.confirmed_min_or_zero()))
            .collect();
        acceptors.sort_by_key(|(acceptor, round_trip)| {
            let vote_time = vote_times.get(acceptor).filter(|_| !planted(Bug::CountHungDiskAsNear));
            *vote_time.unwrap_or(round_trip)
        });
        let longest = |acceptors: &[(AcceptorId, Duration)]| {
            acceptors.iter().map(|(_, round_trip)| *round_trip).max()
        };
        let time_to_choose_slot = self.time_to_choose_slot.confirmed_min_or_zero();
        let is_far = |was_far: bool, round_trip: Option<Duration>| {
            // Hysteresis: if the distance was far before, weight the round trip by 1.5, so that the
            // flag does not flap.
            let halves = if was_far && !planted(Bug::FlapWithDistance) { 3 } else { 2 };
            round_trip.is_some_and(|round_trip| {
                let weighted = round_trip * halves / 2;
                weighted >= FAR_ROUND_TRIP_MIN
                    && weighted * FAR_SLOT_TIME_ROUND_TRIPS_MAX >= time_to_choose_slot
            })
        };
        let to_quorum = acceptors.get(..cluster.quorum().phase2()).and_then(longest);
        self.is_any_acceptor_far = is_far(self.is_any_acceptor_far, longest(&acceptors));
        self.is_quorum_far = is_far(self.is_quorum_far, to_quorum);
        self.quorum_round_trip = to_quorum.unwrap_or_default();
    }

    /// Returns the round-trip samples of each connected acceptor.
    fn connected_round_trips(
        &self,
        cluster: &Cluster,
    ) -> impl Iterator<Item = (AcceptorId, RecentMinimum)> {
        let connected = self.round_trips.iter().filter(|(id, _)| cluster.is_connected(id.node()));
        connected.map(|(id, samples)| (*id, *samples))
    }
}
