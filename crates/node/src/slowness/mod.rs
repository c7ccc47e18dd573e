//! Measures what makes a process slow although it works: stalls, a CPU limit, and lossy links.
//!
//! The process keeps these figures for a recent window, so one status query is enough to diagnose
//! it. The samples are taken at the tick that already wakes the process about once a second, and
//! nothing is measured in the path of a call. `metrics::durations` has the figures of the disk.

mod packet_loss;
mod stalls;
mod throttling;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use paxosd_http::link::{TcpCounters, Trunks};
use paxosd_survey::slowness::{LinkLoss, Stalls, Throttling};
use rustix::time::{ClockId, clock_gettime};

use self::packet_loss::LossWindows;
use self::stalls::StallWindow;
use self::throttling::{CpuLimit, ThrottlingWindow};
use super::Shared;
use super::clock::next_tick;

/// The kernel's counters of the connections and the CPU limit are read at one tick in this many.
const TICKS_PER_COUNTER_SAMPLE: u64 = 2;

/// The recent stalls and packet loss of a process. All its nodes report the same figures.
#[derive(Debug, Default)]
pub struct Slowness {
    /// Whether a node of the process has started the task that takes the samples.
    is_sampling: AtomicBool,
    stalls: Mutex<StallWindow>,
    throttling: Mutex<ThrottlingWindow>,
    links: Mutex<LossWindows>,
}

impl Slowness {
    /// Returns how late the timers of this process have recently fired.
    #[must_use]
    pub fn stalls(&self) -> Stalls {
        self.stalls.lock().summary()
    }

    /// Returns how often its CPU limit has recently stopped this process, if it has a limit.
    #[must_use]
    pub fn throttling(&self) -> Option<Throttling> {
        self.throttling.lock().summary()
    }

    /// Returns the recent packet loss on the way to each other process.
    #[must_use]
    pub fn link_losses(&self) -> Vec<LinkLoss> {
        self.links.lock().summaries()
    }

    async fn sample_periodically(&self, trunks: &Trunks) {
        for tick in 0_u64..=u64::MAX {
            let due = next_tick();
            tokio::time::sleep_until(due).await;
            let now = tokio::time::Instant::now();
            let cpu_time = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
            self.stalls.lock().observe(now.into_std(), now - due, cpu_time.unwrap_or_default());
            if tick.is_multiple_of(TICKS_PER_COUNTER_SAMPLE) {
                let limit = CpuLimit::of_this_process();
                self.throttling.lock().observe(limit);
                self.links.lock().observe(trunks.outbound_connections(), TcpCounters::read);
            }
        }
    }
}

/// Starts taking samples, unless another node of this process does so already.
pub(super) fn start(shared: &Shared) {
    let neighbours = Arc::clone(&shared.neighbours);
    if !neighbours.slowness.is_sampling.swap(true, Ordering::Relaxed) {
        shared.tracker.spawn(shared.stop.clone().run_until_cancelled_owned(async move {
            neighbours.slowness.sample_periodically(&neighbours.trunks).await;
        }));
    }
}
