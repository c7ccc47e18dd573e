//! A process's report of its recent stalls and of the packets that its links have lost.

use serde::{Deserialize, Serialize};

use super::measured::count_as_f64;

/// How punctually a process has run in about the last twelve seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stalls {
    /// How late a timer has fired on average, without its two longest delays.
    pub timer_delay_us: u64,
    /// The CPU time that the process has used meanwhile, in percent of one core.
    pub cpu_percent: u64,
    /// How often a timer has fired at least a second late. This covers the whole last minute.
    pub pauses: usize,
    /// The mean delay of the timers that `pauses` counts.
    pub pause_mean_ms: u64,
}

/// How often the CPU limit of its cgroup has stopped a process in about the last ten seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Throttling {
    /// The limit, in percent of one core.
    pub limit_percent: u64,
    /// The percentage of the scheduler's periods in which the process has reached the limit.
    pub throttled_percent: u64,
}

impl Throttling {
    /// Returns the share of the periods in which the process was stopped, from 0 to 1.
    #[must_use]
    pub fn ratio(&self) -> f64 {
        count_as_f64(self.throttled_percent) / 100.0
    }
}

/// The packets that a process has sent to another process in about the last twenty seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkLoss {
    /// The id of one node of the other process.
    pub to: u8,
    /// How many packets were sent.
    pub sent_packets: u64,
    /// The packets that TCP has retransmitted, except those that had arrived after all.
    pub lost_packets: u64,
    /// How many of the ten intervals of that time had a lost packet.
    pub lossy_intervals: u32,
}

impl LinkLoss {
    /// Returns the share of the packets that was lost, from 0 to 1.
    #[must_use]
    pub fn ratio(&self) -> f64 {
        count_as_f64(self.lost_packets) / count_as_f64(self.sent_packets.max(1))
    }
}
