//! Measures the round trips from this proposer to the acceptors.
//!
//! A *probe* is an `IsLeaderAlive` request, which an acceptor answers without waiting for its disk.
//! In each *round*, the proposer probes all connected acceptors. Rounds are rare while the times
//! are as expected, and frequent after a surprise, until all samples are new.
//!
//! A round is due at a random moment, and its samples count from that moment. So they include the
//! time for which this process was stalled, just as the time of a caller's request does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::reply_times::{ReplyTimes, SAMPLE_INTERVAL, SAMPLES_MAX, Samples};
use super::report::RoundTrip;
use super::unloaded::UnloadedRoundTrips;
use super::{Cluster, Random, is_clearly_faster};
use crate::paxos::message::{Outbound, ToPreVoteResponder};
use crate::paxos::proposer::Effect;
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, Instant, NodeId};

/// The average time between two rounds while the round trips are as expected.
const QUIET_INTERVAL: Duration = Duration::from_millis(2500);

/// The wait before a new link is probed. A machine is busy while it starts, so it would reply
/// slowly and seem far away.
const NEW_LINK_WAIT: Duration = Duration::from_millis(500);

/// After a surprising sample, this many quick rounds check whether it was an exception.
const CHECK_ROUNDS: usize = 6;

/// The round trips have changed if this many of those rounds are surprising too.
const SURPRISING_ROUNDS_MIN: usize = 2;

/// A sample is surprising if it is outside the usual range by a fifth, and by this much more.
const SURPRISE_MARGIN: Duration = Duration::from_millis(1);

/// The rounds of probes, and their recent samples. The default value never probes.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    is_enabled: bool,
    /// When the next round is due. `None` until the epoch is known.
    next_round_at: Option<Instant>,
    pace: Pace,
    times: ReplyTimes<RoundDelays>,
    unloaded: UnloadedRoundTrips,
    /// How long after their due times the recent rounds were sent.
    lateness: Samples,
    /// The acceptors whose last sample was clearly shortened because of the load.
    excused: BTreeSet<AcceptorId>,
    awaited: AwaitedRound,
}

/// The round whose replies a drain waits for.
#[derive(Debug, Default)]
struct AwaitedRound {
    /// `None` until the round is sent.
    nonce: Option<u64>,
    replies: usize,
}

/// The delay that a leader's waiting work can explain. The default value is that of a follower.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LoadDelay {
    /// The time that the work may need on the CPU.
    pub(crate) on_cpu: Duration,
    /// The time that the work may need on the links. It does not explain a late timer.
    pub(crate) on_links: Duration,
    /// Whether any slot is in flight.
    pub(crate) is_in_flight: bool,
}

/// Why the next rounds are sent.
#[derive(Debug, Default)]
enum Pace {
    /// Rare rounds watch for a change.
    #[default]
    Quiet,
    /// Quick rounds check a surprising sample.
    Checking { rounds_left: usize, surprising_rounds: usize, last_surprising_nonce: u64 },
    /// Quick rounds replace all samples.
    Measuring { rounds_left: usize },
}

/// The delays that were known when a round was sent.
#[derive(Debug, Clone, Copy)]
struct RoundDelays {
    /// How long after its due time the round was sent.
    lateness: Duration,
    /// The delay that the leader's load could explain.
    by_load: LoadDelay,
}

impl Probes {
    pub(crate) const fn enable(&mut self) {
        self.is_enabled = true;
    }

    pub(crate) const fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Returns when to call [`Self::send_round`].
    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.next_round_at
    }

    /// Plans a round soon, because the epoch or a link to an acceptor is new.
    pub(crate) fn on_new_acceptor(&mut self, now: Instant) {
        self.plan_round_by(now + NEW_LINK_WAIT);
    }

    /// Forgets the samples of `node`, which may come back in another place.
    pub(super) fn on_link_down(&mut self, node: NodeId) {
        self.retain(|acceptor| acceptor.node() != node);
    }

    /// Replaces all samples, beginning now.
    pub(crate) fn measure_again(&mut self, now: Instant) {
        self.pace = Pace::Measuring { rounds_left: SAMPLES_MAX };
        self.plan_round_by(now + SAMPLE_INTERVAL);
    }

    /// Returns whether the rounds of [`Self::measure_again`] are still being sent.
    pub(super) const fn is_measuring_again(&self) -> bool {
        matches!(self.pace, Pace::Measuring { .. })
    }

    /// Returns whether the load has excused a delay on the way to an acceptor. The cause of that
    /// delay may also be the distance.
    pub(crate) fn has_excused_delay(&self) -> bool {
        !self.excused.is_empty()
    }

    /// Begins to count the replies to the next round.
    pub(crate) fn await_next_round(&mut self) {
        self.awaited = AwaitedRound::default();
    }

    /// Returns how many acceptors have answered the round after [`Self::await_next_round`].
    pub(crate) const fn replies_to_awaited_round(&self) -> usize {
        self.awaited.replies
    }

    /// Sends a round, and plans the next one. `by_load` is the delay that the load of this proposer
    /// can explain now.
    pub(crate) fn send_round(
        &mut self,
        now: Instant,
        by_load: LoadDelay,
        cluster: &Cluster,
        random: &mut Random,
        out: &mut Vec<Effect>,
    ) {
        let Some(due_at) = self.next_round_at else { return };
        let acceptors = cluster.acceptors();
        self.retain(|acceptor| acceptors.contains(&acceptor));
        while let Some((nonce, acceptor)) = self.times.overdue_reply(now) {
            self.on_reply(now, acceptor, nonce, by_load);
        }

        let nonce = random.next_nonce();
        self.awaited.nonce.get_or_insert(nonce);
        let connected: Vec<AcceptorId> = cluster.connected_acceptors().collect();
        for &acceptor in &connected {
            let probe = ToPreVoteResponder::IsLeaderAlive { nonce };
            out.push(Effect::Send(Outbound::Witness(acceptor, probe)));
        }
        let lacks_samples = connected.iter().any(|id| self.times.sample_count(*id) < SAMPLES_MAX);
        let lateness = if planted(Bug::HideOwnStalls) { Duration::ZERO } else { now.since(due_at) };
        self.lateness.add(lateness);
        self.times.on_request(now, nonce, RoundDelays { lateness, by_load }, connected);

        let is_quick = self.pace.count_round() || lacks_samples;
        let interval = if is_quick { SAMPLE_INTERVAL } else { QUIET_INTERVAL };
        self.next_round_at = Some(now + interval / 2 + random.jitter(interval));
    }

    /// Handles an acceptor's `LeaderAlive` reply. If it answers a probe, returns the time since
    /// that probe was sent. Any other nonce belongs to a pre-vote.
    pub(crate) fn on_reply(
        &mut self,
        now: Instant,
        acceptor: AcceptorId,
        nonce: u64,
        by_load: LoadDelay,
    ) -> Option<Duration> {
        let (elapsed, delays) = self.times.on_reply(now, nonce, acceptor)?;
        self.awaited.replies += usize::from(self.awaited.nonce == Some(nonce));
        let RoundDelays { lateness, by_load: at_request } = delays;
        let without_links = elapsed.saturating_sub(at_request.on_links.max(by_load.on_links));
        let on_cpu = at_request.on_cpu.max(by_load.on_cpu);
        let without_load = (lateness + without_links).saturating_sub(on_cpu);
        // Even if no slot was in flight, later writes may have kept the CPU from the reply. Late
        // rounds show whether the CPU is that busy.
        let on_network = elapsed.saturating_sub(on_cpu.min(self.own_stall() * 2));
        let distance = self.unloaded.add(acceptor, on_network, !at_request.is_in_flight);
        let sample = without_load.max(distance);
        if is_clearly_faster(sample, elapsed) {
            self.excused.insert(acceptor);
        } else {
            self.excused.remove(&acceptor);
        }
        self.add_sample(now, acceptor, nonce, sample);
        Some(elapsed)
    }

    /// Returns how long this process stalls: the 90th percentile of the lateness of its rounds.
    pub(super) fn own_stall(&self) -> Duration {
        self.lateness.percentiles([90]).map_or(Duration::ZERO, |[stall]| stall)
    }

    /// Returns the round trip to each acceptor of the epoch that has enough samples.
    pub(super) fn round_trips(&self, cluster: &Cluster) -> BTreeMap<AcceptorId, RoundTrip> {
        let round_trip = |acceptor: &AcceptorId| {
            let [usual, slow] = self.times.percentiles(*acceptor, RoundTrip::PERCENTILES)?;
            Some((*acceptor, RoundTrip { usual, slow }))
        };
        cluster.acceptors().iter().filter_map(round_trip).collect()
    }

    /// Adds a sample from the round with `nonce`, and quickens the rounds if it is surprising.
    fn add_sample(&mut self, now: Instant, acceptor: AcceptorId, nonce: u64, sample: Duration) {
        let widened = |time: Duration| time * 6 / 5 + SURPRISE_MARGIN;
        let usual_range = self.times.percentiles(acceptor, [10, 90]);
        self.times.add_sample(acceptor, sample);
        if !usual_range.is_some_and(|[low, high]| widened(sample) < low || sample > widened(high)) {
            return;
        }
        match &mut self.pace {
            Pace::Quiet => {
                self.pace = Pace::Checking {
                    rounds_left: CHECK_ROUNDS,
                    surprising_rounds: 0,
                    last_surprising_nonce: nonce,
                };
                self.plan_round_by(now + SAMPLE_INTERVAL);
            }
            // One stall of this process delays all replies of a round, and counts once.
            Pace::Checking { surprising_rounds, last_surprising_nonce, .. }
                if *last_surprising_nonce != nonce =>
            {
                *last_surprising_nonce = nonce;
                *surprising_rounds += 1;
                if *surprising_rounds == SURPRISING_ROUNDS_MIN {
                    self.measure_again(now);
                }
            }
            Pace::Checking { .. } | Pace::Measuring { .. } => {}
        }
    }

    /// Forgets the acceptors for which `keep` is false.
    fn retain(&mut self, keep: impl Fn(AcceptorId) -> bool) {
        self.times.retain(&keep);
        self.unloaded.retain(&keep);
        self.excused.retain(|acceptor| keep(*acceptor));
    }

    fn plan_round_by(&mut self, latest: Instant) {
        if self.is_enabled {
            self.next_round_at = Some(self.next_round_at.map_or(latest, |at| at.min(latest)));
        }
    }
}

impl Pace {
    /// Counts a round that was sent. Returns whether the next round must follow quickly.
    fn count_round(&mut self) -> bool {
        let (Self::Checking { rounds_left, .. } | Self::Measuring { rounds_left }) = self else {
            return false;
        };
        if *rounds_left == 0 {
            *self = Self::Quiet;
            return false;
        }
        *rounds_left -= 1;
        true
    }
}
