//! Keeps about a second of the measured throughput in flight, at a gateway or at the leader.
//!
//! Nothing can overtake what is in flight, so this bounds the time of a renewal. The measurements
//! also tell how long an answer may take before its request counts as lost.

use std::time::Duration;

use crate::types::{Bug, Instant, planted};

/// How much longer than a small write the backlog may take.
const BACKLOG: Duration = Duration::from_secs(1);

/// The largest window. The queues of the links have little more room.
pub(super) const BYTES_MAX: usize = 16 << 20;

/// The smallest window. The time of so few bytes is mostly that of round trips and syncs.
const BYTES_MIN: usize = 128 << 10;

/// The time of so few bytes says nothing about the throughput.
const SMALL_BYTES: usize = BYTES_MIN / 2;

/// The window before the first measurement.
const FIRST_BYTES: usize = 2 * BYTES_MIN;

/// The largest window without a recent measurement.
const UNMEASURED_BYTES: usize = 1 << 20;

/// How long a measurement counts, at least.
const RECENT: Duration = Duration::from_secs(2);

/// A measurement vouches for this many times its bytes. Links let short bursts pass quickly.
const GROWTH_MAX: usize = 4;

/// A write crosses the network twice. Without a measurement, this allows for links of 2 Mbit/s.
const TIME_PER_BYTE: Duration = Duration::from_micros(8);

/// The longest timeout without a measurement. A caller still gets two more attempts.
const TIMEOUT_MAX: Duration = Duration::from_secs(2);

/// The longest timeout behind a measured backlog, or a large write. A copy would wait behind it.
const BACKLOG_TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// The longest latency that counts. Callers give up at little more than twice this.
const LATENCY_MAX: Duration = Duration::from_secs(2);

/// With each write, the latency at most doubles and grows by this. So a lost message hardly counts.
const LATENCY_STEP: Duration = Duration::from_millis(10);

/// The bytes in flight, and how many may be.
#[derive(Debug, Clone)]
pub(super) struct Window {
    bytes: usize,
    limit: usize,
    /// When the last write was answered, or the first one was sent after a pause.
    progress_at: Option<Instant>,
    /// How long small writes take.
    latency: Duration,
    /// The last backlog: its bytes, how long it took, and until when that counts.
    measured: Option<(usize, Duration, Instant)>,
}

/// The share of one write in a window.
#[derive(Debug, Clone, Copy)]
pub(super) struct Share {
    bytes: usize,
    /// The bytes up to its end, and since when they have been on their way.
    backlog: Option<(usize, Instant)>,
    /// Whether it has entered the smallest window.
    is_of_smallest: bool,
}

impl Share {
    pub(super) const fn bytes(self) -> usize {
        self.bytes
    }
}

impl Default for Window {
    fn default() -> Self {
        let (progress_at, latency, measured) = Default::default();
        Self { bytes: 0, limit: FIRST_BYTES, progress_at, latency, measured }
    }
}

impl Window {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// How many more bytes may be in flight.
    pub(super) fn room(&self) -> usize {
        let limit = if planted(Bug::IgnoreThroughput) { BYTES_MAX } else { self.limit };
        limit.saturating_sub(self.bytes)
    }

    /// Whether a write of this size may go. One always may.
    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.bytes == 0 || bytes <= self.room()
    }

    /// A write of this size is sent for the first time.
    pub(super) fn enter(&mut self, now: Instant, bytes: usize) -> Share {
        let since = self.progress_at.filter(|_| self.bytes > 0).unwrap_or(now);
        self.progress_at = Some(since);
        if self.measured.take_if(|(.., until)| *until < now).is_some() {
            self.limit = self.limit.min(UNMEASURED_BYTES);
        }
        self.bytes += bytes;
        let backlog = Some((self.bytes.max(SMALL_BYTES), since));
        Share { bytes, backlog, is_of_smallest: self.limit == BYTES_MIN }
    }

    /// The write with `share` has its answer.
    pub(super) fn measure(&mut self, now: Instant, share: Share) {
        self.progress_at = Some(now);
        let Some((bytes, since)) = share.backlog else { return };
        let took = now.since(since);
        let most = if share.is_of_smallest && bytes <= BYTES_MIN {
            // If the smallest window is slow too, a still smaller one would not help.
            took
        } else if bytes <= SMALL_BYTES && self.bytes <= BYTES_MIN {
            self.latency * 2 + LATENCY_STEP
        } else {
            // It has waited for other writes, also for later ones in the same message.
            self.latency
        };
        self.latency = took.min(most).min(LATENCY_MAX);
        if bytes > SMALL_BYTES {
            let fitting =
                bytes.saturating_mul(millis(BACKLOG + self.latency)) / millis(took).max(1);
            let proven = UNMEASURED_BYTES.max(bytes * GROWTH_MAX);
            self.limit = fitting.min(proven).clamp(BYTES_MIN, BYTES_MAX);
            self.measured = Some((bytes, took, now + RECENT.max(took * 2)));
        }
    }

    /// The write with `share` is no longer in flight.
    pub(super) const fn leave(&mut self, share: Share) {
        self.bytes -= share.bytes;
    }

    /// The writes with these `shares` have lost their leader or their link. The time of that outage
    /// says nothing about the throughput.
    pub(super) fn interrupt<'s>(&mut self, shares: impl Iterator<Item = &'s mut Share>) {
        self.progress_at = None;
        shares.for_each(|it| it.backlog = None);
    }

    /// How long the backlog will take with so many `more` bytes, as far as that was measured.
    pub(super) fn time_with(&self, more: usize) -> Duration {
        let Some((bytes, took, _)) = self.measured else { return Duration::ZERO };
        let percent = (self.bytes + more).min(bytes) * 100 / bytes;
        took * u32::try_from(percent).unwrap_or(100) / 100
    }

    /// For how long the writes in flight have had no answer.
    pub(super) fn silence(&self, now: Instant) -> Duration {
        self.progress_at.map_or(Duration::ZERO, |at| now.since(at))
    }

    /// The silence that the backlog and slow disks can explain. A broken link does not wait for it.
    pub(super) fn timeout(&self) -> Duration {
        if planted(Bug::ResendBehindBacklog) {
            return Duration::ZERO;
        }
        let guess = TIME_PER_BYTE * u32::try_from(self.bytes).unwrap_or(u32::MAX);
        let is_large = self.measured.is_none() && self.bytes > UNMEASURED_BYTES / 2;
        let most = if is_large { BACKLOG_TIMEOUT_MAX } else { TIMEOUT_MAX };
        let usual = most.min(guess).max(self.latency * 2);
        if self.bytes <= SMALL_BYTES {
            return usual;
        }
        usual.max(BACKLOG_TIMEOUT_MAX.min(self.time_with(0) * 2))
    }
}

fn millis(span: Duration) -> usize {
    span.as_millis().try_into().unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_the_throughput_and_not_the_time_of_a_sync() {
        let (mut window, mut now) = (Window::default(), Instant::default());
        let mut settle = |took: fn(usize) -> usize| {
            for _ in 0..30 {
                let share = window.enter(now, window.room());
                now = now + Duration::from_micros(took(share.bytes).try_into().unwrap());
                window.measure(now, share);
                window.leave(share);
            }
            window.room()
        };
        assert_eq!(settle(|bytes| bytes / 1000), BYTES_MAX);
        assert!((499_000..501_000).contains(&settle(|bytes| bytes * 2)));
        assert_eq!(settle(|_| 1_600_000), BYTES_MAX);
        window.enter(now + RECENT * 3, 0);
        assert_eq!(window.room(), UNMEASURED_BYTES, "the link may have changed meanwhile");
        assert_eq!(window.time_with(BYTES_MAX), Duration::ZERO);
    }

    #[test]
    fn the_first_writes_of_a_long_message_do_not_look_like_slow_syncs() {
        let (mut window, now) = (Window::default(), Instant::default());
        for share in [FIRST_BYTES / 8; 8].map(|bytes| window.enter(now, bytes)) {
            window.measure(now + BACKLOG * 2, share);
            window.leave(share);
        }
        assert_eq!(window.room(), FIRST_BYTES / 2);
    }

    #[test]
    fn a_large_first_write_gets_the_time_of_a_slow_link() {
        let mut window = Window::default();
        window.enter(Instant::default(), 1_500_000);
        assert!(window.timeout() > Duration::from_millis(2 * 2400), "two hops at 5 Mbit/s");
    }

    #[test]
    fn an_outage_is_no_measurement() {
        let (mut window, end) = (Window::default(), Instant::default() + 15 * RECENT);
        let mut before = window.enter(Instant::default(), BYTES_MIN);
        window.interrupt([&mut before].into_iter());
        for share in [before, window.enter(end, BYTES_MIN)] {
            window.measure(end, share);
            assert_eq!(window.time_with(0), Duration::ZERO);
        }
    }
}
