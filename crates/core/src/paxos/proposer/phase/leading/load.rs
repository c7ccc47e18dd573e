//! Estimates how much of a delay the leader's own load can explain.
//!
//! A leader handles every write, so under load it replies later than the other proposers. That
//! delay would move with the leadership, and must not count against the leader. So the leader
//! subtracts from each round trip the time that a modest machine needs for the work that waits.
//! It never subtracts the round trip that remains without load, which the module `drain` measures.

use std::time::Duration;

use crate::paxos::proposer::shared::LoadDelay;
use crate::types::Instant;

/// The time that a modest machine needs for one command.
const COMMAND_TIME_MAX: Duration = Duration::from_micros(500);

/// The time that a modest machine needs to hash, copy and encrypt one byte.
const BYTE_CPU_TIME_MAX: Duration = Duration::from_nanos(50);

/// The time that a modest link needs to send one byte to all other machines.
const BYTE_LINK_TIME_MAX: Duration = Duration::from_micros(4);

/// A leader that has shown a higher throughput is expected to reach this fraction of its peak. So a
/// leader that loses most of its CPU time under full load does not blame the load.
const EXPECTED_FRACTION_OF_PEAK: u32 = 4;

/// Throughput is counted over periods of this length.
const PERIOD: Duration = Duration::from_secs(1);

/// An amount of work for the leader.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Work {
    pub(super) commands: usize,
    pub(super) bytes: usize,
}

/// The highest throughput that this leader has reached.
#[derive(Debug, Default)]
pub(super) struct Throughput {
    /// The work that was proposed in the current period.
    current: Work,
    period_ends_at: Instant,
    /// The most commands and the most bytes that were proposed in one period.
    peak: Work,
}

impl Throughput {
    /// Counts a batch that the leader has proposed.
    #[inline]
    pub(super) fn on_proposal(&mut self, now: Instant, batch: Work) {
        if now >= self.period_ends_at {
            let Work { commands, bytes } = std::mem::take(&mut self.current);
            self.peak.commands = self.peak.commands.max(commands);
            self.peak.bytes = self.peak.bytes.max(bytes);
            self.period_ends_at = now + PERIOD;
        }
        self.current.commands += batch.commands;
        self.current.bytes += batch.bytes;
    }

    /// Returns how long a healthy leader may need for `work`.
    pub(super) fn time_for(&self, work: Work, is_in_flight: bool) -> LoadDelay {
        let time_for = |amount: usize, peak: usize, unit_time_max: Duration| {
            let [amount, peak] = [amount, peak].map(|it| u32::try_from(it).unwrap_or(u32::MAX));
            let unit_time = (PERIOD * EXPECTED_FRACTION_OF_PEAK).checked_div(peak);
            unit_time.map_or(unit_time_max, |time| time.min(unit_time_max)) * amount
        };
        LoadDelay {
            on_cpu: time_for(work.commands, self.peak.commands, COMMAND_TIME_MAX)
                + time_for(work.bytes, self.peak.bytes, BYTE_CPU_TIME_MAX),
            on_links: time_for(work.bytes, self.peak.bytes, BYTE_LINK_TIME_MAX),
            is_in_flight,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::at;

    #[test]
    fn a_leader_that_was_fast_is_expected_to_stay_fast() {
        let work = Work { commands: 100, bytes: 10_000 };
        let mut throughput = Throughput::default();
        let times_ms = |throughput: &Throughput| {
            let delay = throughput.time_for(work, true);
            (delay.on_cpu.as_millis(), delay.on_links.as_millis())
        };
        assert_eq!(times_ms(&throughput), (50, 40));

        throughput.on_proposal(at(0), Work { commands: 40_000, bytes: 4_000_000 });
        throughput.on_proposal(at(1000), Work::default());
        throughput.on_proposal(at(2000), Work::default());
        assert_eq!(times_ms(&throughput), (10, 10));
    }
}
