//! Keeps the recent delays of a timer. A process that has used up its CPU quota, waits for swap or
//! is frozen by its hypervisor cannot observe that directly, but its timers fire late.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use paxosd_survey::slowness::Stalls;

/// The number of ticks in the window.
const WINDOW_TICKS: usize = 12;

/// This many of the longest delays in the window are ignored, so that a single pause, as for the
/// snapshot of a virtual machine, does not count as stalling.
const IGNORED_DELAYS: usize = 2;

/// A tick that is at least this late counts as a pause of the process. Waiting for a core on a busy
/// computer causes much shorter delays.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// How long a pause is remembered.
const PAUSE_WINDOW: Duration = Duration::from_secs(60);

/// The recent ticks of the process.
#[derive(Debug, Default)]
pub(super) struct StallWindow {
    /// The last ticks, oldest first.
    ticks: VecDeque<Tick>,
    /// The ticks that ended a pause. However long a pause is, it delays only one tick, so the mean
    /// delay of `ticks` does not show a process that freezes every few seconds.
    pauses: Vec<Tick>,
}

#[derive(Debug, Clone, Copy)]
struct Tick {
    fired_at: Instant,
    /// How long after its deadline the timer fired.
    delay: Duration,
    /// The CPU time that the process had used since its start.
    cpu_time: Duration,
}

impl StallWindow {
    pub(super) fn observe(&mut self, fired_at: Instant, delay: Duration, cpu_time: Duration) {
        if self.ticks.len() == WINDOW_TICKS {
            self.ticks.pop_front();
        }
        let tick = Tick { fired_at, delay, cpu_time };
        self.ticks.push_back(tick);
        self.pauses.retain(|pause| fired_at.duration_since(pause.fired_at) < PAUSE_WINDOW);
        if delay >= PAUSE_MIN {
            self.pauses.push(tick);
        }
    }

    pub(super) fn summary(&self) -> Stalls {
        Stalls {
            timer_delay_us: self.mean_delay().as_micros().try_into().unwrap_or(u64::MAX),
            cpu_percent: self.cpu_percent().unwrap_or(0),
            pauses: self.pauses.len(),
            pause_mean_ms: self.mean_pause_ms().unwrap_or(0),
        }
    }

    /// Returns the mean without the longest delays. Until the window is full, the missing ticks
    /// count as punctual.
    fn mean_delay(&self) -> Duration {
        let mut delays: Vec<Duration> = self.ticks.iter().map(|tick| tick.delay).collect();
        delays.sort_unstable();
        let sum: Duration = delays.iter().rev().skip(IGNORED_DELAYS).sum();
        sum / u32::try_from(WINDOW_TICKS - IGNORED_DELAYS).unwrap_or(u32::MAX)
    }

    fn mean_pause_ms(&self) -> Option<u64> {
        let sum: Duration = self.pauses.iter().map(|pause| pause.delay).sum();
        let mean = sum.checked_div(self.pauses.len().try_into().ok()?)?;
        mean.as_millis().try_into().ok()
    }

    fn cpu_percent(&self) -> Option<u64> {
        let first = self.ticks.front()?;
        let last = self.ticks.back()?;
        let used = last.cpu_time.saturating_sub(first.cpu_time);
        let elapsed = last.fired_at.duration_since(first.fired_at);
        (100 * used.as_micros()).checked_div(elapsed.as_micros())?.try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_delays_count_and_they_leave_the_window() {
        assert_eq!(summary_after(&[]), Stalls::default());
        assert_eq!(summary_after(&[0, 9000, 0, 0, 700, 0]).timer_delay_us, 0);
        let steady = Stalls { timer_delay_us: 40_000, cpu_percent: 10, ..Stalls::default() };
        assert_eq!(summary_after(&[40; 30]), steady);
        assert_eq!(summary_after(&[0, 0, 500].repeat(4)).timer_delay_us, 100_000);
        assert_eq!(summary_after(&[[900; 10], [0; 10]].concat()).timer_delay_us, 0);
    }

    #[test]
    fn pauses_of_a_second_or_more_are_counted_for_a_minute() {
        let freezes = [2500, 0, 0, 0, 0, 0, 0, 0, 0, 0].repeat(3);
        let Stalls { timer_delay_us, pauses, pause_mean_ms, .. } = summary_after(&freezes);
        assert_eq!((timer_delay_us, pauses, pause_mean_ms), (0, 3, 2500));
        assert_eq!(summary_after(&[freezes, vec![0; 31]].concat()).pauses, 2);
        assert_eq!(summary_after(&[999; 30]).pauses, 0);
    }

    /// Returns the summary of a process that uses a tenth of a core, with one tick a second.
    fn summary_after(delays_ms: &[u64]) -> Stalls {
        let mut window = StallWindow::default();
        let start = Instant::now();
        for (second, delay_ms) in (0..).zip(delays_ms) {
            let elapsed = Duration::from_secs(second);
            window.observe(start + elapsed, Duration::from_millis(*delay_ms), elapsed / 10);
        }
        window.summary()
    }
}
