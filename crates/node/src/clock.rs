//! The clocks of a node: monotonic time for the protocol, and wall-clock time for display.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chrono::{DateTime, SecondsFormat, SubsecRound as _, Utc};
use paxosd_core::types::Instant;
use rustix::time::{ClockId, Timespec, clock_gettime};

/// One year in nanoseconds.
const YEAR_NANOS: u64 = 365 * 24 * 3600 * 1_000_000_000;

/// A monotonic clock that starts with the process, and the wall clock for times that people read.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    /// The moment at which this clock read 0.
    start: std::time::Instant,
}

impl Clock {
    /// A clock that starts now.
    #[must_use]
    pub fn start() -> Self {
        Self { start: std::time::Instant::now() }
    }

    /// Returns the current time of the monotonic clock.
    #[must_use]
    pub fn now(self) -> Instant {
        let nanos = self.start.elapsed().as_nanos();
        Instant::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Converts `at` into a deadline for tokio's timers.
    #[must_use]
    pub fn to_tokio(self, at: Instant) -> tokio::time::Instant {
        // A deadline of "never" is outside the timer's range, so cap it at a year from now.
        let nanos = at.as_nanos().min(self.now().as_nanos().saturating_add(YEAR_NANOS));
        tokio::time::Instant::from_std(self.start + Duration::from_nanos(nanos))
    }

    /// Returns the reading of `CLOCK_MONOTONIC_RAW`, in microseconds. This clock drives the expiry
    /// of leases. NTP does not adjust its rate, and it stops while the machine is suspended.
    #[must_use]
    pub fn steady_us(self) -> u64 {
        read_clock_us(ClockId::MonotonicRaw)
    }

    /// Returns how long the machine has been up, including time in suspend.
    ///
    /// The remaining lease time that is reported to a caller is measured with this clock. It runs
    /// at the same rate as [`steady_us`](Self::steady_us).
    #[must_use]
    pub fn uptime(self) -> Duration {
        paxosd_client::internal::uptime()
    }

    /// Time since 1970, by the clock of this machine.
    #[must_use]
    pub fn unix(self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    /// Milliseconds since 1970, by the clock of this machine.
    #[must_use]
    pub fn unix_ms(self) -> u64 {
        u64::try_from(self.unix().as_millis()).unwrap_or(u64::MAX)
    }
}

/// The time between two ticks of the process-wide schedule.
///
/// It is slightly longer than a second, because the delays of the ticks show whether the process
/// stalls. A CPU limit stops a process in periods of 100 ms, and ticks that are exactly a second
/// apart could all fall into the part of the period in which the process runs.
const TICK_PERIOD_MS: u64 = 1037;

/// Sleeps until the [`next_tick`], which takes about a second.
///
/// All tasks that poll once a second use this function, so together they wake an idle process only
/// once a second.
pub(super) async fn sleep_until_next_second() {
    tokio::time::sleep_until(next_tick()).await;
}

/// Returns the next tick of the process-wide schedule, skipping a tick that is less than half a
/// period away.
pub(super) fn next_tick() -> tokio::time::Instant {
    static FIRST_CALLED_AT: LazyLock<tokio::time::Instant> =
        LazyLock::new(tokio::time::Instant::now);
    let elapsed_ms = u64::try_from(FIRST_CALLED_AT.elapsed().as_millis()).unwrap_or_default();
    let ticks = (elapsed_ms + TICK_PERIOD_MS / 2) / TICK_PERIOD_MS + 1;
    *FIRST_CALLED_AT + Duration::from_millis(ticks * TICK_PERIOD_MS)
}

fn read_clock_us(clock: ClockId) -> u64 {
    let Timespec { tv_sec: seconds, tv_nsec: nanos } = clock_gettime(clock);
    let seconds = u64::try_from(seconds);
    let nanos = u64::try_from(nanos);
    seconds.unwrap_or_default() * 1_000_000 + nanos.unwrap_or_default() / 1_000
}

/// If the offset between the wall clock and the monotonic clock changes by this many milliseconds,
/// the wall clock has jumped.
const CLOCK_JUMP_MIN_MS: u64 = 60_000;

/// How long the wall clock must run without a jump before it is trusted.
const STEADY_TIME_BEFORE_TRUST: Duration = Duration::from_secs(600);

/// Detects jumps of the wall clock, so that a single wrong reading cannot cause data to be deleted
/// as too old.
#[derive(Debug, Default)]
pub struct Jumps {
    /// The wall-clock time, in milliseconds since 1970, at which the monotonic clock was 0, and the
    /// moment since which this offset has been stable.
    wall_offset_and_stable_since: Option<(u64, Instant)>,
}

impl Jumps {
    /// Records a reading of both clocks. Returns whether the wall clock has kept pace with the
    /// monotonic clock for the last ten minutes.
    pub fn is_steady(&mut self, now: Instant, unix_ms: u64) -> bool {
        let zero_ms = unix_ms.saturating_sub(now.as_nanos() / 1_000_000);
        let unchanged = self
            .wall_offset_and_stable_since
            .filter(|(before, _)| before.abs_diff(zero_ms) < CLOCK_JUMP_MIN_MS);
        let (_, since) =
            *self.wall_offset_and_stable_since.insert(unchanged.unwrap_or((zero_ms, now)));
        now.since(since) >= STEADY_TIME_BEFORE_TRUST
    }
}

/// Formats milliseconds since 1970 as RFC 3339, in UTC.
#[must_use]
pub fn rfc3339(unix_ms: u64) -> String {
    utc_from_unix_ms(unix_ms).to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// Parses a time in the format of RFC 3339 into milliseconds since 1970. An earlier time gives 0.
#[must_use]
pub fn parse_rfc3339(text: &str) -> Option<u64> {
    let unix_ms = DateTime::parse_from_rfc3339(text).ok()?.timestamp_millis();
    Some(unix_ms.try_into().unwrap_or(0))
}

/// Formats milliseconds since 1970 as `YYYY-MM-DD HH:MM:SS` in UTC, the format of fields such as
/// `learned_at`.
#[must_use]
pub fn date_time(unix_ms: u64) -> String {
    utc_from_unix_ms(unix_ms).naive_utc().trunc_subsecs(0).to_string()
}

fn utc_from_unix_ms(unix_ms: u64) -> DateTime<Utc> {
    let time = i64::try_from(unix_ms).ok().and_then(DateTime::from_timestamp_millis);
    time.unwrap_or(DateTime::<Utc>::MAX_UTC)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_day_is_trusted_again_some_time_after_a_jump() {
        let mut jumps = Jumps::default();
        let (day, year) = (1_795_478_400_000, 365 * 24 * 3_600_000);
        let mut is_steady = |minute: u64, ahead: u64| {
            let now = Instant::from_nanos(minute * 60_000_000_000);
            jumps.is_steady(now, day + minute * 60_000 + ahead)
        };
        assert!(!is_steady(0, 0) && !is_steady(9, 500) && is_steady(10, 0));
        assert!(!is_steady(500, year), "one wrong reading");
        assert!(!is_steady(501, 0) && !is_steady(510, 0) && is_steady(511, 0));
        assert!(!is_steady(600, year) && is_steady(610, year), "the clock was set");
    }

    #[test]
    fn the_clocks_for_leases_run() {
        let clock = Clock::start();
        let (steady, uptime) = (clock.steady_us(), clock.uptime());
        std::thread::sleep(Duration::from_millis(20));
        assert!(clock.steady_us() >= steady + 19_000);
        assert!(clock.uptime() >= uptime + Duration::from_millis(19));
    }

    #[test]
    fn times_are_written_as_people_read_them() {
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(951_782_400_123), "2000-02-29T00:00:00.123Z");
        assert_eq!(rfc3339(1_795_478_399_999), "2026-11-23T23:59:59.999Z");
        assert_eq!(date_time(1_795_478_400_000), "2026-11-24 00:00:00");
    }
}
