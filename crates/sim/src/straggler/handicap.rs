//! The ways in which a machine can be slow.

use std::collections::BTreeSet;
use std::time::Duration;

use paxosd_core::types::{Instant, NodeId};
use rand::RngExt as _;

use crate::network::Route;
use crate::options::Options;
use crate::report::place_in_role;
use crate::rng::SimRng;

/// A process with a slow CPU runs for a part of each such period, as under a quota of a cgroup.
pub(super) const CPU_PERIOD: Duration = Duration::from_millis(100);

/// TCP sends a lost packet again after this time. All later messages of its connection wait.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);

/// What makes a machine slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handicap {
    /// Each sync takes this many times as long as usual, which is half a millisecond.
    SlowDisk(u32),
    /// The process runs for only this percentage of the time.
    SlowCpu(u32),
    /// Each round trip to the machine takes this much longer.
    Delay(Duration),
    /// Each direction of each connection waits for a lost packet for this percentage of the time.
    Loss(u32),
}

/// The links of some nodes, which delay or lose packets.
#[derive(Debug, Clone)]
pub(crate) struct SlowLinks {
    pub(super) nodes: BTreeSet<NodeId>,
    pub(super) handicap: Handicap,
    /// Decides when packets are lost.
    pub(super) seed: u64,
}

impl Handicap {
    /// Draws a handicap, from hardly noticeable to severe.
    pub(super) fn draw(rng: &mut SimRng) -> Self {
        let kind = rng.random_range(0..4);
        let mut doubled = |least: u32, doublings: u32| {
            let low = least << rng.random_range(0..doublings);
            rng.random_range(low..2 * low)
        };
        match kind {
            0 => Self::SlowDisk(doubled(4, 10)),
            1 => Self::SlowCpu(doubled(5, 4)),
            2 => Self::Delay(Duration::from_millis(doubled(1, 8).into())),
            _ => Self::Loss(doubled(3, 4)),
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::SlowDisk(_) => "one slow disk",
            Self::SlowCpu(_) => "one slow CPU",
            Self::Delay(_) => "delay at one machine",
            Self::Loss(_) => "loss at one machine",
        }
    }
}

impl SlowLinks {
    /// Returns how much later a message arrives that is sent along `route` at `now`.
    pub(crate) fn delay(&self, now: Instant, route: Route, options: &Options) -> Duration {
        let is_affected = self.nodes.contains(&route.from) || self.nodes.contains(&route.to);
        match self.handicap {
            _ if !is_affected || options.is_in_memory(route) => Duration::ZERO,
            Handicap::Delay(round_trip) => round_trip / 2,
            Handicap::Loss(percent) => {
                // The nodes of a process share their connections.
                let process = |id: NodeId| {
                    if options.shares_processes { place_in_role(id) } else { id.get().into() }
                };
                self.wait_for_lost_packets(
                    now,
                    process(route.from) << 8 | process(route.to),
                    percent,
                )
            }
            Handicap::SlowDisk(_) | Handicap::SlowCpu(_) => Duration::ZERO,
        }
    }

    /// Divides the time of `connection` into periods of one retransmission timeout, and blocks
    /// `percent` of them. Returns how long the connection stays blocked from `now` on.
    fn wait_for_lost_packets(&self, now: Instant, connection: u64, percent: u32) -> Duration {
        let period = u64::try_from(RETRANSMISSION_TIMEOUT.as_nanos()).expect("a timeout is short");
        let connection_seed = self.seed.wrapping_mul(0x1_0001).wrapping_add(connection) << 24;
        let time = now.as_nanos() + SimRng::of_seed(connection_seed).random_range(0..period);
        let is_blocked =
            |nth: &u64| SimRng::of_seed(connection_seed ^ nth).random_ratio(percent, 100);
        let last_blocked = (time / period..u64::MAX).take_while(is_blocked).last();
        Duration::from_nanos(last_blocked.map_or(0, |last| (last + 1) * period - time))
    }
}
