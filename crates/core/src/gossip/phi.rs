//! Estimates from a node's silence whether it is down (the phi accrual failure detector). It judges
//! how unusual a silence is, compared with the earlier gaps between heartbeats (Hayashibara et al.,
//! 2004, with exponentially distributed gaps as in Cassandra).

use std::collections::VecDeque;
use std::f64::consts::LOG10_E;
use std::time::Duration;

use crate::types::Instant;

/// How many gaps between heartbeats the failure detector remembers for each node.
const REMEMBERED_GAPS_MAX: usize = 64;
/// The mean gap between heartbeats starts with this many imaginary gaps of the expected length, so
/// that the first few real gaps cannot skew it.
const ASSUMED_INITIAL_GAPS: u32 = 8;

/// The failure detector for one node. It remembers the gaps between that node's heartbeats, as
/// measured by the local clock.
#[derive(Debug, Clone)]
pub(super) struct PhiAccrualDetector {
    last_heartbeat_at: Instant,
    heartbeat_gaps: VecDeque<Duration>,
    gaps_sum: Duration,
}

impl PhiAccrualDetector {
    /// Creates a detector as if the last heartbeat had arrived at `last`.
    pub(super) fn new(last: Instant) -> Self {
        Self {
            last_heartbeat_at: last,
            heartbeat_gaps: VecDeque::with_capacity(REMEMBERED_GAPS_MAX),
            gaps_sum: Duration::ZERO,
        }
    }

    /// Records a heartbeat at `now`. The gap since the previous one is capped at `cap`, so that one
    /// outage does not make the detector slow afterwards.
    pub(super) fn record_heartbeat(&mut self, now: Instant, cap: Duration) {
        let gap = now.since(self.last_heartbeat_at).min(cap);
        self.last_heartbeat_at = self.last_heartbeat_at.max(now);
        if self.heartbeat_gaps.len() == REMEMBERED_GAPS_MAX
            && let Some(oldest) = self.heartbeat_gaps.pop_front()
        {
            self.gaps_sum = self.gaps_sum.saturating_sub(oldest);
        }
        self.heartbeat_gaps.push_back(gap);
        self.gaps_sum += gap;
    }

    /// Returns the time since the last heartbeat.
    pub(super) fn silence(&self, now: Instant) -> Duration {
        now.since(self.last_heartbeat_at)
    }

    /// Returns phi: the negative decimal logarithm of the probability that a live node is silent
    /// for this long.
    ///
    /// `expected` is the gap between heartbeats to assume while few gaps are known.
    /// `deliberate_gap` is the time for which gossip skips rounds on purpose when several nodes
    /// share a process. It is subtracted from the mean gap, but does not lower the mean below
    /// `expected`.
    pub(super) fn phi(&self, now: Instant, expected: Duration, deliberate_gap: Duration) -> f64 {
        let seen = u32::try_from(self.heartbeat_gaps.len()).expect("the window is small");
        let mean =
            (self.gaps_sum + expected * ASSUMED_INITIAL_GAPS) / (seen + ASSUMED_INITIAL_GAPS);
        let mean = mean.saturating_sub(deliberate_gap).max(mean.min(expected));
        LOG10_E * self.silence(now).as_secs_f64() / mean.as_secs_f64().max(f64::EPSILON)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP: Duration = Duration::from_millis(200);
    const CAP: Duration = Duration::from_secs(1);

    fn detector_after_gaps(gap: Duration) -> (PhiAccrualDetector, Instant) {
        let mut now = Instant::default();
        let mut detector = PhiAccrualDetector::new(now);
        for _ in 0..2 * REMEMBERED_GAPS_MAX {
            now = now + gap;
            detector.record_heartbeat(now, CAP);
        }
        (detector, now)
    }

    #[test]
    fn suspicion_grows_with_silence() {
        let (detector, now) = detector_after_gaps(GAP);
        assert!(detector.phi(now, GAP, Duration::ZERO) < 0.01);
        assert!((detector.phi(now + GAP * 10, GAP, Duration::ZERO) - 10.0 * LOG10_E).abs() < 0.01);
    }

    #[test]
    fn longer_gaps_make_it_wait_longer() {
        let (fast, fast_now) = detector_after_gaps(GAP);
        let (slow, slow_now) = detector_after_gaps(GAP * 3);
        assert!(
            slow.phi(slow_now + CAP, GAP, Duration::ZERO)
                < fast.phi(fast_now + CAP, GAP, Duration::ZERO) / 2.0
        );
    }

    #[test]
    fn an_outage_counts_at_most_as_the_cap() {
        let (mut detector, now) = detector_after_gaps(GAP);
        let later = now + Duration::from_secs(3600);
        detector.record_heartbeat(later, CAP);
        assert!(detector.phi(later + CAP * 3, GAP, Duration::ZERO) > 6.0);
    }
}
