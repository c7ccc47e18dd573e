//! Keeps the round trip to each acceptor as it is without the leader's own load.
//!
//! A leader excuses the delay that its waiting work can explain. But a long distance also makes
//! work wait, so under load it would excuse itself. The round trip without load is the part of a
//! delay that is never excused.

use std::collections::BTreeMap;
use std::time::Duration;

use super::is_clearly_faster;
use crate::types::AcceptorId;

/// A round trip has become longer after this many clearly longer samples in a row. One may be a
/// hiccup.
const LONGER_SAMPLES_MIN: u8 = 3;

/// The round trips without load. Any shorter sample lowers one at once, because load can only add
/// to a time. Only samples without load raise it.
#[derive(Debug, Default)]
pub(super) struct UnloadedRoundTrips(BTreeMap<AcceptorId, UnloadedRoundTrip>);

#[derive(Debug, Default)]
struct UnloadedRoundTrip {
    time: Duration,
    /// How many samples without load have been clearly longer since the last usual sample.
    longer_samples: u8,
    /// The shortest sample since the first of those.
    least_longer: Option<Duration>,
}

impl UnloadedRoundTrips {
    /// Adds a sample, and returns the round trip to `acceptor` without load. `is_unloaded` says
    /// whether the request was sent while no slot was in flight.
    pub(super) fn add(
        &mut self,
        acceptor: AcceptorId,
        sample: Duration,
        is_unloaded: bool,
    ) -> Duration {
        let known = self.0.entry(acceptor).or_default();
        if !is_clearly_faster(known.time, sample) {
            let time = known.time.min(sample);
            *known = UnloadedRoundTrip { time, ..UnloadedRoundTrip::default() };
        } else if is_unloaded || known.least_longer.is_some() {
            let least = known.least_longer.map_or(sample, |least| least.min(sample));
            known.least_longer = Some(least);
            known.longer_samples += u8::from(is_unloaded);
            if known.longer_samples == LONGER_SAMPLES_MIN {
                *known = UnloadedRoundTrip { time: least, ..UnloadedRoundTrip::default() };
            }
        }
        known.time
    }

    /// Forgets the acceptors for which `keep` is false.
    pub(super) fn retain(&mut self, keep: impl Fn(AcceptorId) -> bool) {
        self.0.retain(|acceptor, _| keep(*acceptor));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::acceptor;

    #[test]
    fn three_samples_without_load_raise_a_round_trip_and_any_sample_lowers_it() {
        let mut round_trips = UnloadedRoundTrips::default();
        let mut add = |ms, is_unloaded| {
            round_trips.add(acceptor(4), Duration::from_millis(ms), is_unloaded).as_millis()
        };
        assert_eq!([add(90, false), add(90, false), add(90, false)], [0, 0, 0]);
        assert_eq!([add(50, true), add(40, false), add(60, true), add(70, true)], [0, 0, 0, 40]);
        assert_eq!([add(90, true), add(90, true), add(30, false), add(90, true)], [40, 40, 30, 30]);
        // Samples that are only a little longer must not delay the next rise.
        assert_eq!([add(31, true), add(32, true)], [30, 30]);
        assert_eq!([add(90, true), add(90, true), add(90, true)], [30, 30, 90]);
    }
}
