//! Measures the round trips to the acceptors, and decides where saving messages costs time.
//!
//! A probe is the question whether a leader lives, which a witness answers without its disk. Safety
//! does not depend on any of this: it only changes when messages go, and to whom.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Effect, Phase, Proposer};
use crate::paxos::least::{FAR, Least};
use crate::paxos::message::{Outbound, ToWitness};
use crate::types::{AcceptorId, Bug, Instant, planted};

/// The time between two probes, unless the last one was surprisingly slow.
const PERIOD: Duration = Duration::from_secs(5);

/// The defaults of the settings that adapt. Any other value is the operator's choice.
const USUAL_SPARE_DELAY: Duration = Duration::from_millis(5);
const USUAL_BATCH_BYTES_MIN: usize = 16 << 10;
const USUAL_WINDOW_SLOTS: usize = 8;

/// Far from its quorum, a leader may have a slot in flight for each millisecond, up to so many.
const WINDOW_SLOTS_MAX: u8 = 32;

/// A round trip matters if a slot takes at most so many times as long.
const SLOT_ROUND_TRIPS_MAX: u32 = 4;

/// A longer round trip needs a longer timeout in the configuration.
const ALLOWANCE_MAX: Duration = Duration::from_secs(1);

/// What a proposer knows about its distance from the acceptors.
#[derive(Debug, Default)]
pub(super) struct Distance {
    paths: BTreeMap<AcceptorId, Path>,
    /// When the next probe of any path is due.
    probe_at: Instant,
    /// The time from a proposal to its quorum without load: a round trip and a sync.
    slot_time: Least,
    /// The round trip to the nearest quorum.
    to_quorum: Duration,
    /// Whether any acceptor is far, and whether each quorum has a far one.
    is_any_far: bool,
    is_quorum_far: bool,
}

impl Distance {
    /// A lone slot `took` so long from its proposal to its quorum.
    pub(super) fn on_lone_slot(&mut self, took: Duration) {
        self.slot_time.add(took);
    }
}

#[derive(Debug, Default)]
struct Path {
    round_trip: Least,
    /// The time of the last probe, until the metrics have it.
    unreported: Option<Duration>,
    /// The nonce of the probe that has no answer yet, and when it was sent.
    open: Option<(u64, Instant)>,
    probe_at: Instant,
    /// How many extra probes have followed a surprisingly slow one, and when they may again.
    rechecks: u32,
    recheck_from: Instant,
}

impl Path {
    /// Each recheck in vain costs a period without any. So jitter at most doubles the probes.
    fn add(&mut self, now: Instant, took: Duration) {
        let surprises = |known: Duration| took >= FAR && (known < FAR || took >= known * 2);
        let rechecks = std::mem::take(&mut self.rechecks);
        if !surprises(self.round_trip.certain()) {
            self.recheck_from = self.recheck_from.max(now + PERIOD * rechecks);
        }
        self.round_trip.add(took);
        if surprises(self.round_trip.certain()) && now >= self.recheck_from {
            (self.probe_at, self.rechecks) = (now, rechecks + 1);
        }
    }
}

impl Proposer {
    /// The same proposer, which measures its round trips and adapts to them.
    #[doc(hidden)]
    #[must_use]
    pub fn adapting(self) -> Self {
        Self { distance: Some(Distance::default()), ..self }
    }

    /// The recent round trips to the acceptors that it reaches.
    #[doc(hidden)]
    pub fn round_trips(&self) -> impl Iterator<Item = (AcceptorId, Duration)> {
        // A few slow probes may only show a busy start.
        let known = |least: Least| least.so_far().filter(|it| *it < FAR || *it == least.certain());
        self.paths().filter_map(move |(id, least)| Some((id, known(least)?)))
    }

    /// The times of the probes that were answered since the last call.
    #[doc(hidden)]
    pub fn take_probes(&mut self) -> impl Iterator<Item = (AcceptorId, Duration)> {
        let paths = self.distance.iter_mut().flat_map(|it| &mut it.paths);
        paths.filter_map(|(id, it)| Some((*id, it.unreported.take()?)))
    }

    /// Whether slots overlap, and each learner counts the votes.
    #[doc(hidden)]
    #[must_use]
    pub fn is_quorum_far(&self) -> bool {
        self.distance.as_ref().is_some_and(|it| it.is_quorum_far) && !planted(Bug::IgnoreDistance)
    }

    /// How much longer than its timeout a proposer waits for the answers of a quorum.
    pub(super) fn allowance(&self) -> Duration {
        let distance = self.distance.as_ref().filter(|_| !planted(Bug::ElectOnlyNearby));
        distance.map_or(Duration::ZERO, |it| it.to_quorum.min(ALLOWANCE_MAX))
    }

    /// With a far acceptor, all are asked at once. So no near one is a spare.
    pub(super) fn spare_delay(&self) -> Duration {
        let is_far = self.distance.as_ref().is_some_and(|it| it.is_any_far);
        match self.config.settings.spare_delay {
            USUAL_SPARE_DELAY if is_far && !planted(Bug::WaitForFarAcceptor) => Duration::ZERO,
            chosen => chosen,
        }
    }

    /// Whether any write is worth a slot of its own.
    pub(super) fn overlaps_slots(&self) -> bool {
        self.is_quorum_far() && self.config.settings.batch_bytes_min == USUAL_BATCH_BYTES_MIN
    }

    /// How many slots may be in flight.
    pub(super) fn window_slots(&self) -> usize {
        match (self.config.settings.window_slots, &self.distance) {
            (USUAL_WINDOW_SLOTS, Some(distance)) if self.overlaps_slots() => {
                let ms = u8::try_from(distance.to_quorum.as_millis()).unwrap_or(u8::MAX);
                USUAL_WINDOW_SLOTS.max(ms.min(WINDOW_SLOTS_MAX).into())
            }
            (chosen, _) => chosen,
        }
    }

    /// Sends the probes that are due. Heartbeats wake each proposer, so this needs no timer.
    pub(super) fn probe(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let Some(distance) = self.distance.as_mut().filter(|it| it.probe_at <= now) else { return };
        let Some(acceptors) = self.membership.as_ref().map(|it| it.quorum().acceptors()) else {
            return;
        };
        distance.paths.retain(|id, _| acceptors.contains(id));
        distance.probe_at = now + self.config.settings.heartbeat / 2;
        for &id in acceptors {
            // A machine that starts is busy, and would seem far.
            let probe_at = now + PERIOD / 10;
            let path = distance.paths.entry(id).or_insert(Path { probe_at, ..Path::default() });
            if !self.up.contains(&id.node()) {
                path.probe_at = probe_at;
            } else if path.probe_at <= now {
                self.nonce += 1;
                // An acceptor that is starting answers nothing.
                let wait = if path.round_trip.so_far().is_some() { PERIOD } else { PERIOD / 4 };
                (path.open, path.probe_at) = (Some((self.nonce, now)), now + wait);
                let probe = ToWitness::IsLeaderAlive { nonce: self.nonce };
                out.push(Effect::Send(Outbound::Witness(id, probe)));
            }
        }
    }

    /// A witness has answered a question, which may be a probe.
    pub(super) fn on_echo(&mut self, now: Instant, acceptor: AcceptorId, nonce: u64) {
        let is_busy = matches!(&self.phase, Phase::Leading(it) if it.is_busy(self.queue.len()));
        let Some(path) = self.distance.as_mut().and_then(|it| it.paths.get_mut(&acceptor)) else {
            return;
        };
        let Some((_, sent_at)) = path.open.take_if(|(its, _)| *its == nonce) else { return };
        let took = now.since(sent_at);
        (path.probe_at, path.unreported) = (sent_at + PERIOD, Some(took));
        // Under load, a probe waits for CPUs. Then more messages would only add to the load.
        if !is_busy || path.round_trip.so_far().is_none_or(|it| it >= FAR) {
            path.add(now, took);
        }
        self.judge_distance();
    }

    fn judge_distance(&mut self) {
        let mut times: Vec<Duration> = self.paths().map(|(_, it)| it.certain()).collect();
        times.sort_unstable();
        let (Some(distance), Some(membership)) = (&mut self.distance, &self.membership) else {
            return;
        };
        let slot_time = distance.slot_time.certain();
        let judge = |is_far: &mut bool, round_trip: Option<&Duration>| {
            // It takes a clear change to turn back.
            let halves = if *is_far && !planted(Bug::FlapWithDistance) { 3 } else { 2 };
            let counted = round_trip.map(|it| *it * halves / 2);
            *is_far = counted.is_some_and(|it| it >= FAR && it * SLOT_ROUND_TRIPS_MAX >= slot_time);
        };
        judge(&mut distance.is_any_far, times.last());
        let to_quorum = times.get(membership.quorum().phase2() - 1);
        judge(&mut distance.is_quorum_far, to_quorum);
        distance.to_quorum = to_quorum.copied().unwrap_or_default();
    }

    fn paths(&self) -> impl Iterator<Item = (AcceptorId, Least)> {
        let paths = self.distance.iter().flat_map(|it| &it.paths);
        paths.filter(|(id, _)| self.up.contains(&id.node())).map(|(id, it)| (*id, it.round_trip))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitter_at_most_doubles_the_probes() {
        let mut path = Path::default();
        for number in 0..1000 {
            let now = path.probe_at;
            path.probe_at = now + PERIOD;
            path.add(now, if number % 10 == 0 { FAR / 2 } else { FAR * 2 });
        }
        assert!(path.probe_at >= Instant::default() + PERIOD * 490);
    }
}
