//! Measures the round trips to the acceptors, and adapts the leader's batching to them.
//!
//! The leader saves messages in three ways: it defers requests to the acceptors beyond a quorum, it
//! lets a single learner count the votes, and it lets writes share slots. Between zones or regions,
//! each of these savings costs up to a round trip, so the leader gives them up there (ADR 0070).
//!
//! A *probe* measures one round trip. It is an `IsLeaderAlive` request, which an acceptor answers
//! without waiting for its disk. Safety depends on none of this: it only changes when messages are
//! sent, and to whom.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Cluster, Random};
use crate::paxos::least::{FAR_ROUND_TRIP_MIN, RecentMinimum};
use crate::paxos::message::{Outbound, ToPreVoteResponder};
use crate::paxos::proposer::{Effect, ProposerSettings};
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, Instant};

/// The time between two round-trip probes of one acceptor, unless the last probe was unexpectedly
/// slow.
const PROBE_PERIOD: Duration = Duration::from_secs(5);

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

/// The measured distance to the acceptors. The default value measures nothing, and treats every
/// acceptor as near.
#[derive(Debug, Default)]
pub(crate) struct AcceptorDistances {
    /// Whether round trips are measured. If not, every acceptor counts as near.
    is_measuring: bool,
    /// The round-trip measurements for each acceptor.
    probes: BTreeMap<AcceptorId, RoundTripProbe>,
    /// When to check next whether a round-trip probe is due for any acceptor.
    next_probe_check_at: Instant,
    /// The time from proposing a slot until it is chosen, without load: one round trip and one disk
    /// sync.
    time_to_choose_slot: RecentMinimum,
    /// The round trip to the nearest phase-2 quorum.
    quorum_round_trip: Duration,
    /// Whether any acceptor is far away, judging by its round-trip time.
    is_any_acceptor_far: bool,
    /// Whether every quorum contains an acceptor that is far away, judging by its round-trip time.
    is_quorum_far: bool,
}

/// The measurements of the round trip to one acceptor.
#[derive(Debug, Default)]
struct RoundTripProbe {
    /// The shortest of the recent round trips.
    round_trip: RecentMinimum,
    /// The round trip of the last probe, until it is collected for the metrics.
    unreported_round_trip: Option<Duration>,
    /// The nonce of the probe that awaits its reply, and when that probe was sent.
    nonce_and_sent_at: Option<(u64, Instant)>,
    /// When to measure the round trip again.
    next_probe_at: Instant,
    /// How many extra measurements in a row were made to confirm an unexpectedly slow round trip.
    extra_probes_in_a_row: u32,
    /// An unexpectedly slow round trip is normally measured again at once. If that showed a false
    /// alarm, no such extra measurement is made before this time.
    no_extra_probe_before: Instant,
}

impl AcceptorDistances {
    /// Starts to measure, and discards earlier measurements.
    pub(crate) fn start_measuring(&mut self) {
        *self = Self { is_measuring: true, ..Self::default() };
    }

    pub(crate) const fn is_measuring(&self) -> bool {
        self.is_measuring
    }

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
        self.probes
            .iter_mut()
            .filter_map(|(id, probe)| Some((*id, probe.unreported_round_trip.take()?)))
    }

    /// Returns whether every quorum contains an acceptor with a long round-trip time.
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

    /// Returns whether it is time to call [`Self::send_probes`], which measures round trips. This
    /// needs no timer of its own, because heartbeats wake every proposer regularly.
    pub(crate) fn is_probe_check_due(&self, now: Instant) -> bool {
        self.is_measuring && self.next_probe_check_at <= now
    }

    /// Sends a request to each acceptor whose round trip is due to be measured. `heartbeat` is the
    /// interval between two heartbeats.
    pub(crate) fn send_probes(
        &mut self,
        now: Instant,
        heartbeat: Duration,
        cluster: &Cluster,
        random: &mut Random,
        out: &mut Vec<Effect>,
    ) {
        // Only the acceptors of the epoch are probed.
        let Some(membership) = cluster.known_membership() else { return };
        let acceptors = membership.quorum().acceptors();
        self.probes.retain(|id, _| acceptors.contains(id));
        self.next_probe_check_at = now + heartbeat / 2;
        for &id in acceptors {
            // Delay the first measurement on a new link. A machine is busy while it starts, so it
            // would reply slowly and seem far away.
            let next_probe_at = now + PROBE_PERIOD / 10;
            let probe = self
                .probes
                .entry(id)
                .or_insert(RoundTripProbe { next_probe_at, ..RoundTripProbe::default() });
            if !cluster.is_connected(id.node()) {
                probe.next_probe_at = next_probe_at;
            } else if probe.next_probe_at <= now {
                let nonce = random.next_nonce();
                // An acceptor that is still starting does not reply, so retry sooner at first.
                let has_replied = probe.round_trip.provisional_min().is_some();
                probe.next_probe_at =
                    now + if has_replied { PROBE_PERIOD } else { PROBE_PERIOD / 4 };
                probe.nonce_and_sent_at = Some((nonce, now));
                out.push(Effect::Send(Outbound::Witness(
                    id,
                    ToPreVoteResponder::IsLeaderAlive { nonce },
                )));
            }
        }
    }

    /// Handles an acceptor's `LeaderAlive` reply, and records the round trip if it answers a probe.
    /// `is_busy` says whether this proposer leads under load.
    pub(crate) fn on_reply(
        &mut self,
        now: Instant,
        acceptor: AcceptorId,
        nonce: u64,
        is_busy: bool,
        cluster: &Cluster,
    ) {
        let Some(probe) = self.probes.get_mut(&acceptor) else { return };
        // Any other nonce belongs to a pre-vote, or to a probe that has been replaced.
        let Some((_, sent_at)) = probe.nonce_and_sent_at.take_if(|(sent, _)| *sent == nonce) else {
            return;
        };
        let elapsed = now.since(sent_at);
        probe.next_probe_at = sent_at + PROBE_PERIOD;
        probe.unreported_round_trip = Some(elapsed);
        // Under load, a measured round trip includes time spent waiting for a CPU. So ignore the
        // measurement for an acceptor that is known to be near. If that acceptor seemed far away,
        // the leader would send more messages, and add to the load.
        if !is_busy
            || probe.round_trip.provisional_min().is_none_or(|least| least >= FAR_ROUND_TRIP_MIN)
        {
            probe.add_sample(now, elapsed);
        }
        self.update_far_flags(cluster);
    }

    /// Recomputes `is_any_acceptor_far` and `is_quorum_far` from the round-trip samples.
    fn update_far_flags(&mut self, cluster: &Cluster) {
        let mut round_trips: Vec<Duration> = self
            .connected_round_trips(cluster)
            .map(|(_, samples)| samples.confirmed_min_or_zero())
            .collect();
        round_trips.sort_unstable();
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
        let to_quorum = round_trips.get(cluster.quorum().phase2() - 1).copied();
        self.is_any_acceptor_far = is_far(self.is_any_acceptor_far, round_trips.last().copied());
        self.is_quorum_far = is_far(self.is_quorum_far, to_quorum);
        self.quorum_round_trip = to_quorum.unwrap_or_default();
    }

    /// Returns the round-trip samples of each connected acceptor.
    fn connected_round_trips(
        &self,
        cluster: &Cluster,
    ) -> impl Iterator<Item = (AcceptorId, RecentMinimum)> {
        let connected = self.probes.iter().filter(|(id, _)| cluster.is_connected(id.node()));
        connected.map(|(id, probe)| (*id, probe.round_trip))
    }
}

impl RoundTripProbe {
    /// Adds a round-trip sample. If it is unexpectedly slow, an extra probe is due at once, so that
    /// a real change of the distance is confirmed quickly. If the extra probes turn out to be a
    /// false alarm, each of them suspends further extra probes for one `PROBE_PERIOD`. So jitter at
    /// most doubles the number of probes.
    fn add_sample(&mut self, now: Instant, elapsed: Duration) {
        let is_unexpected = |known: Duration| {
            elapsed >= FAR_ROUND_TRIP_MIN && (known < FAR_ROUND_TRIP_MIN || elapsed >= known * 2)
        };
        let extra_probes_in_a_row = std::mem::take(&mut self.extra_probes_in_a_row);
        if !is_unexpected(self.round_trip.confirmed_min_or_zero()) {
            self.no_extra_probe_before =
                self.no_extra_probe_before.max(now + PROBE_PERIOD * extra_probes_in_a_row);
        }
        self.round_trip.add(elapsed);
        if is_unexpected(self.round_trip.confirmed_min_or_zero())
            && now >= self.no_extra_probe_before
        {
            self.next_probe_at = now;
            self.extra_probes_in_a_row = extra_probes_in_a_row + 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitter_at_most_doubles_the_probes() {
        let mut probe = RoundTripProbe::default();
        for number in 0..1000 {
            let now = probe.next_probe_at;
            probe.next_probe_at = now + PROBE_PERIOD;
            probe.add_sample(
                now,
                if number % 10 == 0 { FAR_ROUND_TRIP_MIN / 2 } else { FAR_ROUND_TRIP_MIN * 2 },
            );
        }
        assert!(probe.next_probe_at >= Instant::default() + PROBE_PERIOD * 490);
    }
}
