//! Flow control for writes, at a gateway or at the leader.
//!
//! Nothing can overtake the bytes that are already in flight. On a slow link, a long backlog of
//! writes would therefore delay lease renewals until the leases expire. The window limits the
//! backlog to about one second of the measured throughput. Its measurements also determine how long
//! to wait for a reply before a request is considered lost.

use std::time::Duration;

use crate::types::Instant;
use crate::types::planted::{Bug, planted};

/// The limit on bytes in flight is chosen so that a write behind a full backlog waits about this
/// much longer than a small write on an idle link.
const BACKLOG_DELAY_TARGET: Duration = Duration::from_secs(1);

/// The highest limit on bytes in flight. The send queues of the links hold little more than this.
pub(super) const WINDOW_BYTES_MAX: usize = 16 << 20;

/// The lowest limit on bytes in flight. At this size, round trips and disk syncs account for most
/// of a write's time.
const WINDOW_BYTES_MIN: usize = 128 << 10;

/// A backlog of at most this size is too small to measure the throughput.
const SMALL_BACKLOG_BYTES_MAX: usize = WINDOW_BYTES_MIN / 2;

/// The limit on bytes in flight before the throughput is first measured.
const INITIAL_WINDOW_BYTES: usize = 2 * WINDOW_BYTES_MIN;

/// The highest limit on bytes in flight without a recent measurement of the throughput.
const UNMEASURED_WINDOW_BYTES_MAX: usize = 1 << 20;

/// The minimum time for which a measurement of the throughput stays valid.
const MEASUREMENT_LIFETIME: Duration = Duration::from_secs(2);

/// The limit on bytes in flight grows to at most this multiple of the measured bytes, because links
/// let short bursts pass faster than they can sustain.
const WINDOW_GROWTH_FACTOR_MAX: usize = 4;

/// The time allowed for each byte in flight while the throughput is unmeasured. A write crosses the
/// network twice, so this suffices for links of 2 Mbit/s.
const ASSUMED_TIME_PER_BYTE: Duration = Duration::from_micros(8);

/// The longest reply timeout while the throughput is unmeasured. It leaves a caller time for two
/// more attempts.
const UNMEASURED_TIMEOUT_MAX: Duration = Duration::from_secs(2);

/// The longest reply timeout when a measured backlog or a large write is in flight. An earlier
/// retry would only queue behind the same bytes.
const BACKLOG_TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// The upper limit of the latency estimate. Callers time out after little more than twice this
/// time.
const LATENCY_ESTIMATE_MAX: Duration = Duration::from_secs(2);

/// One write can raise the latency estimate to at most twice its value plus this step. So a single
/// lost message has little effect.
const LATENCY_INCREASE_STEP: Duration = Duration::from_millis(10);

/// Tracks the bytes of the writes in flight, and adapts their limit to the measured throughput.
///
/// For each write, the owner checks [`Window::has_capacity_for`], and calls [`Window::add_write`]
/// at the first attempt. It calls [`Window::measure_reply`] if the reply arrives, and
/// [`Window::remove_write`] in any case when the write is over.
#[derive(Debug, Clone)]
pub(super) struct Window {
    /// The bytes in flight.
    bytes: usize,
    /// How many bytes may be in flight.
    limit_bytes: usize,
    /// When the last reply arrived, or when the first write was sent after an idle period.
    last_progress_at: Option<Instant>,
    /// The estimated time from sending a small write to its reply.
    latency: Duration,
    /// The last measurement of the throughput, until it expires.
    last_measurement: Option<ThroughputMeasurement>,
}

/// A measurement of the throughput: how many bytes were in flight, and how long they took.
#[derive(Debug, Clone, Copy)]
struct ThroughputMeasurement {
    /// The bytes that were in flight when the measured write was sent.
    bytes: usize,
    /// The time until the reply to the measured write arrived.
    took: Duration,
    /// When this measurement becomes too old to use.
    expires_at: Instant,
}

/// One write's share of the bytes in flight.
#[derive(Debug, Clone, Copy)]
pub(super) struct WindowShare {
    /// The size of the write, in bytes.
    bytes: usize,
    /// The start of a throughput measurement: the bytes in flight when this write was sent,
    /// including its own, and the time from which they are timed. `None` after an outage, which
    /// makes the measurement meaningless.
    backlog_when_sent: Option<(usize, Instant)>,
    /// Whether the limit on bytes in flight was at [`WINDOW_BYTES_MIN`] when the write was sent.
    was_sent_in_smallest_window: bool,
}

impl WindowShare {
    pub(super) const fn bytes(self) -> usize {
        self.bytes
    }
}

impl Default for Window {
    fn default() -> Self {
        Self {
            bytes: 0,
            limit_bytes: INITIAL_WINDOW_BYTES,
            last_progress_at: None,
            latency: Duration::ZERO,
            last_measurement: None,
        }
    }
}

impl Window {
    /// Returns the bytes in flight.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns how many more bytes may be sent.
    pub(super) fn free_bytes(&self) -> usize {
        let limit =
            if planted(Bug::IgnoreThroughput) { WINDOW_BYTES_MAX } else { self.limit_bytes };
        limit.saturating_sub(self.bytes)
    }

    /// Returns whether a write of this size may be sent. If nothing is in flight, any write may be
    /// sent, however large.
    pub(super) fn has_capacity_for(&self, bytes: usize) -> bool {
        self.bytes == 0 || bytes <= self.free_bytes()
    }

    /// Counts a write as in flight when it is first sent. Returns the record that `measure_reply`
    /// and `remove_write` need for it.
    pub(super) fn add_write(&mut self, now: Instant, bytes: usize) -> WindowShare {
        let since = self.last_progress_at.filter(|_| self.bytes > 0).unwrap_or(now);
        self.last_progress_at = Some(since);
        // The link's throughput may have changed since the last measurement. Once that has expired,
        // lower the limit again.
        if self.last_measurement.take_if(|measured| measured.expires_at < now).is_some() {
            self.limit_bytes = self.limit_bytes.min(UNMEASURED_WINDOW_BYTES_MAX);
        }
        self.bytes += bytes;
        let backlog = Some((self.bytes.max(SMALL_BACKLOG_BYTES_MAX), since));
        WindowShare {
            bytes,
            backlog_when_sent: backlog,
            was_sent_in_smallest_window: self.limit_bytes == WINDOW_BYTES_MIN,
        }
    }

    /// Updates the latency and the limit, now that the reply for the write with `share` has
    /// arrived.
    pub(super) fn measure_reply(&mut self, now: Instant, share: WindowShare) {
        self.last_progress_at = Some(now);
        let Some((bytes, since)) = share.backlog_when_sent else { return };
        let took = now.since(since);
        let latency_max = if share.was_sent_in_smallest_window && bytes <= WINDOW_BYTES_MIN {
            // The write took this long even at the lowest limit on bytes in flight. So the time is
            // latency and not backlog, and a lower limit would not help.
            took
        } else if bytes <= SMALL_BACKLOG_BYTES_MAX && self.bytes <= WINDOW_BYTES_MIN {
            self.latency * 2 + LATENCY_INCREASE_STEP
        } else {
            // This write was queued with other writes, so its duration overstates the latency. It
            // may lower the estimate, but must not raise it.
            self.latency
        };
        self.latency = took.min(latency_max).min(LATENCY_ESTIMATE_MAX);
        if bytes > SMALL_BACKLOG_BYTES_MAX {
            let bytes_in_target_time = bytes
                .saturating_mul(millis(BACKLOG_DELAY_TARGET + self.latency))
                / millis(took).max(1);
            let growth_limit = UNMEASURED_WINDOW_BYTES_MAX.max(bytes * WINDOW_GROWTH_FACTOR_MAX);
            self.limit_bytes =
                bytes_in_target_time.min(growth_limit).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
            self.last_measurement = Some(ThroughputMeasurement {
                bytes,
                took,
                expires_at: now + MEASUREMENT_LIFETIME.max(took * 2),
            });
        }
    }

    /// Removes the write with `share`, which is no longer in flight.
    pub(super) const fn remove_write(&mut self, share: WindowShare) {
        self.bytes -= share.bytes;
    }

    /// Excludes the writes with these `shares` from measurement, because they have lost their
    /// leader or their link. The duration of an outage says nothing about the throughput.
    pub(super) fn exclude_from_measurement<'s>(
        &mut self,
        shares: impl Iterator<Item = &'s mut WindowShare>,
    ) {
        self.last_progress_at = None;
        shares.for_each(|share| share.backlog_when_sent = None);
    }

    /// Estimates how long the writes in flight plus `extra_bytes` will take. The estimate is at
    /// most the duration of the last measurement, and zero without one.
    pub(super) fn estimated_transfer_time(&self, extra_bytes: usize) -> Duration {
        let Some(ThroughputMeasurement { bytes, took, .. }) = self.last_measurement else {
            return Duration::ZERO;
        };
        let percent = (self.bytes + extra_bytes).min(bytes) * 100 / bytes;
        took * u32::try_from(percent).unwrap_or(100) / 100
    }

    /// Returns how long the writes in flight have gone without any reply.
    pub(super) fn time_without_reply(&self, now: Instant) -> Duration {
        self.last_progress_at.map_or(Duration::ZERO, |at| now.since(at))
    }

    /// Returns how long to wait for a reply before a retry. That is as long as the backlog and slow
    /// disks could plausibly delay the reply. After a broken link, the sender retries without
    /// waiting for this.
    pub(super) fn reply_timeout(&self) -> Duration {
        if planted(Bug::ResendBehindBacklog) {
            return Duration::ZERO;
        }
        let unmeasured_time = ASSUMED_TIME_PER_BYTE * u32::try_from(self.bytes).unwrap_or(u32::MAX);
        let is_large =
            self.last_measurement.is_none() && self.bytes > UNMEASURED_WINDOW_BYTES_MAX / 2;
        let timeout_max = if is_large { BACKLOG_TIMEOUT_MAX } else { UNMEASURED_TIMEOUT_MAX };
        let usual = timeout_max.min(unmeasured_time).max(self.latency * 2);
        if self.bytes <= SMALL_BACKLOG_BYTES_MAX {
            return usual;
        }
        usual.max(BACKLOG_TIMEOUT_MAX.min(self.estimated_transfer_time(0) * 2))
    }
}

/// Returns `span` in whole milliseconds.
fn millis(span: Duration) -> usize {
    span.as_millis().try_into().unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_throughput_and_not_the_time_of_a_sync() {
        let (mut window, mut now) = (Window::default(), Instant::default());
        let mut settle = |took: fn(usize) -> usize| {
            for _ in 0..30 {
                let share = window.add_write(now, window.free_bytes());
                now = now + Duration::from_micros(took(share.bytes).try_into().unwrap());
                window.measure_reply(now, share);
                window.remove_write(share);
            }
            window.free_bytes()
        };
        assert_eq!(settle(|bytes| bytes / 1000), WINDOW_BYTES_MAX);
        assert!((499_000..501_000).contains(&settle(|bytes| bytes * 2)));
        assert_eq!(settle(|_| 1_600_000), WINDOW_BYTES_MAX);
        window.add_write(now + MEASUREMENT_LIFETIME * 3, 0);
        assert_eq!(
            window.free_bytes(),
            UNMEASURED_WINDOW_BYTES_MAX,
            "the link may have changed meanwhile"
        );
        assert_eq!(window.estimated_transfer_time(WINDOW_BYTES_MAX), Duration::ZERO);
    }

    #[test]
    fn the_first_writes_of_a_long_message_do_not_look_like_slow_syncs() {
        let (mut window, now) = (Window::default(), Instant::default());
        for share in [INITIAL_WINDOW_BYTES / 8; 8].map(|bytes| window.add_write(now, bytes)) {
            window.measure_reply(now + BACKLOG_DELAY_TARGET * 2, share);
            window.remove_write(share);
        }
        assert_eq!(window.free_bytes(), INITIAL_WINDOW_BYTES / 2);
    }

    #[test]
    fn a_large_first_write_gets_the_time_of_a_slow_link() {
        let mut window = Window::default();
        window.add_write(Instant::default(), 1_500_000);
        assert!(window.reply_timeout() > Duration::from_millis(2 * 2400), "two hops at 5 Mbit/s");
    }

    #[test]
    fn an_outage_is_no_measurement() {
        let (mut window, end) = (Window::default(), Instant::default() + 15 * MEASUREMENT_LIFETIME);
        let mut before = window.add_write(Instant::default(), WINDOW_BYTES_MIN);
        window.exclude_from_measurement([&mut before].into_iter());
        for share in [before, window.add_write(end, WINDOW_BYTES_MIN)] {
            window.measure_reply(end, share);
            assert_eq!(window.estimated_transfer_time(0), Duration::ZERO);
        }
    }
}
