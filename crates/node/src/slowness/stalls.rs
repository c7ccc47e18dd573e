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

/// The last ticks of the process, oldest first.
#[derive(Debug, Default)]
pub(super) struct StallWindow(VecDeque<Tick>);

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
        if self.0.len() == WINDOW_TICKS {
            self.0.pop_front();
        }
        self.0.push_back(Tick { fired_at, delay, cpu_time });
    }

    pub(super) fn summary(&self) -> Stalls {
        Stalls {
            timer_delay_us: self.mean_delay().as_micros().try_into().unwrap_or(u64::MAX),
            cpu_percent: self.cpu_percent().unwrap_or(0),
        }
    }

    /// Returns the mean without the longest delays. Until the window is full, the missing ticks
    /// count as punctual.
    fn mean_delay(&self) -> Duration {
        let mut delays: Vec<Duration> = self.0.iter().map(|tick| tick.delay).collect();
        delays.sort_unstable();
        let sum: Duration = delays.iter().rev().skip(IGNORED_DELAYS).sum();
        sum / u32::try_from(WINDOW_TICKS - IGNORED_DELAYS).unwrap_or(u32::MAX)
    }

    fn cpu_percent(&self) -> Option<u64> {
        let first = self.0.front()?;
        let last = self.0.back()?;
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
        assert_eq!(summary_after(&[40; 30]), Stalls { timer_delay_us: 40_000, cpu_percent: 10 });
        assert_eq!(summary_after(&[0, 0, 500].repeat(4)).timer_delay_us, 100_000);
        assert_eq!(summary_after(&[[900; 10], [0; 10]].concat()).timer_delay_us, 0);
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
