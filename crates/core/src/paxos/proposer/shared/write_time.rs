//! Estimates how long a write would take if a given proposer were the leader.
//!
//! A write travels from its caller's machine to the leader, then to the acceptors and their disks,
//! and their votes travel back to the caller's machine. The estimate is the median over all
//! machines. It does not depend on who leads now, so moving to a faster leader cannot lead in a
//! circle.

use std::collections::BTreeMap;
use std::time::Duration;

use super::report::{Report, RoundTrip};
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, ProposerId};

/// One proposer is clearly faster than another if it saves a sixth of the time of a write, and this
/// much more. A handover pauses the writes, so a smaller gain is not worth it.
const GAIN_MIN: Duration = Duration::from_millis(3);

/// If several processes stall, their round trips depend on whether they happen to run at the same
/// moments, and that changes. So a pessimistic estimate adds the leader's stall this many times:
/// for both directions of both round trips of a write.
const STALLS_PER_WRITE: u32 = 4;

/// The time that stands for a link which does not exist.
const UNREACHABLE: Duration = Duration::from_secs(3600);

/// The measurements from which the times of writes are estimated.
#[derive(Debug, Clone, Copy)]
pub(super) struct Measurements<'a> {
    /// The reports of the proposers that may lead.
    pub(super) reports: &'a BTreeMap<ProposerId, Report>,
    /// How long each acceptor needs to store a vote. Only a leader knows that.
    pub(super) disk_times: &'a BTreeMap<AcceptorId, Duration>,
    /// How many votes choose a value.
    pub(super) quorum: usize,
}

/// How an estimate treats round trips that vary. The leader gets an optimistic estimate, and a
/// candidate a pessimistic one, so that chance alone does not move the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outlook {
    /// Round trips take their usual time.
    Optimistic,
    /// Round trips are slow, and the worse report counts if both ends have measured a link.
    Pessimistic,
}

/// Returns whether writes that take `time` are clearly faster than writes that take `other`.
pub(crate) fn is_clearly_faster(time: Duration, other: Duration) -> bool {
    time * 6 / 5 + GAIN_MIN < other
}

impl Measurements<'_> {
    /// Returns the time of a write if `leader` leads. Returns `None` if that proposer has not
    /// reported round trips to a quorum.
    pub(super) fn write_time(self, leader: ProposerId, outlook: Outlook) -> Option<Duration> {
        let leader = self.reports.get(&leader).filter(|it| it.round_trips.len() >= self.quorum)?;
        let is_charged = outlook == Outlook::Pessimistic && !planted(Bug::TrustLuckyStalls);
        let stalls = if is_charged { leader.stall * STALLS_PER_WRITE } else { Duration::ZERO };
        let machines = self.reports.values().filter(|report| !report.round_trips.is_empty());
        if machines.clone().any(|report| report.local_acceptor.is_none()) {
            return Some(self.write_time_of_separate_nodes(leader, outlook) + stalls);
        }
        let times = machines.map(|caller| self.write_time_at(caller, leader, outlook));
        let times: Vec<Duration> = times.collect();
        let median_rank = times.len() / 2 + 1;
        Some(nth_smallest(times, median_rank) + stalls)
    }

    /// Returns the time of a write that enters at the machine of the proposer `caller`.
    fn write_time_at(self, caller: &Report, leader: &Report, outlook: Outlook) -> Duration {
        // The leader's own report counts for the links of its machine. The other reports include
        // the delay from the leader's load, which would move with the leadership.
        let between_them = outlook.round_trip(leader, caller.local_acceptor);
        let between_them = match outlook {
            Outlook::Optimistic => between_them,
            Outlook::Pessimistic => {
                between_them.max(outlook.round_trip(caller, leader.local_acceptor))
            }
        };
        let votes = leader.round_trips.iter().map(|(&acceptor, &to_acceptor)| {
            let to_caller = if leader.local_acceptor == Some(acceptor) {
                between_them
            } else {
                outlook.round_trip(caller, Some(acceptor))
            };
            outlook.time_of(to_acceptor) / 2 + self.disk_time(acceptor) + to_caller / 2
        });
        between_them / 2 + nth_smallest(votes.collect(), self.quorum)
    }

    /// Returns the time of a write if proposers and acceptors run in separate processes. No report
    /// then says where the callers are, so they are assumed to be as far from the leader as its
    /// quorum is.
    fn write_time_of_separate_nodes(self, leader: &Report, outlook: Outlook) -> Duration {
        let round_trips = leader.round_trips.values().map(|it| outlook.time_of(*it));
        let votes = leader
            .round_trips
            .iter()
            .map(|(&acceptor, &round_trip)| outlook.time_of(round_trip) + self.disk_time(acceptor));
        nth_smallest(round_trips.collect(), self.quorum)
            + nth_smallest(votes.collect(), self.quorum)
    }

    fn disk_time(self, acceptor: AcceptorId) -> Duration {
        self.disk_times.get(&acceptor).copied().unwrap_or_default()
    }
}

impl Outlook {
    /// Returns the round trip from the proposer of `report` to `acceptor`.
    fn round_trip(self, report: &Report, acceptor: Option<AcceptorId>) -> Duration {
        let round_trip = acceptor.and_then(|acceptor| report.round_trips.get(&acceptor));
        round_trip.map_or(UNREACHABLE, |round_trip| self.time_of(*round_trip))
    }

    const fn time_of(self, round_trip: RoundTrip) -> Duration {
        match self {
            Self::Optimistic => round_trip.usual,
            Self::Pessimistic => round_trip.slow,
        }
    }
}

/// Returns the time with this `rank`, where the shortest time has rank 1.
fn nth_smallest(mut times: Vec<Duration>, rank: usize) -> Duration {
    times.sort_unstable();
    times.get(rank - 1).copied().unwrap_or(UNREACHABLE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::{acceptor, proposer};

    #[test]
    fn a_far_leader_makes_the_writes_of_the_near_machines_slow() {
        let lines = [
            "at=4 4=0-0 5=1400-1400 6=1400-1400",
            "at=5 4=1400-1400 5=0-0 6=20-20",
            "at=6 4=1400-1400 5=20-20 6=0-0",
        ];
        assert_eq!(write_times_ms(lines, [0, 0, 0]), [140, 2, 2]);
    }

    #[test]
    fn a_slow_disk_at_the_leader_costs_half_a_round_trip() {
        let lines = [
            "at=4 4=0-0 5=400-400 6=400-400",
            "at=5 4=400-400 5=0-0 6=400-400",
            "at=6 4=400-400 5=400-400 6=0-0",
        ];
        assert_eq!(write_times_ms(lines, [2, 2, 2]), [42, 42, 42]);
        assert_eq!(write_times_ms(lines, [500, 2, 2]), [62, 42, 42]);
    }

    #[test]
    fn a_near_acceptor_with_a_hanging_disk_does_not_count_as_near() {
        let lines = ["4=10-10 5=10-10 6=900-900", "4=300-300 5=300-300 6=300-300", "4=1-1 5=1-1"];
        assert_eq!(write_times_ms(lines, [0, 0, 0]), [2, 60, 0]);
        assert_eq!(write_times_ms(lines, [0, 2000, 0]), [91, 60, 2000]);
    }

    #[test]
    fn a_gain_must_be_large_in_both_relative_and_absolute_terms() {
        let ms = Duration::from_millis;
        assert!(!is_clearly_faster(ms(1), ms(4)));
        assert!(is_clearly_faster(ms(1), ms(5)));
        assert!(!is_clearly_faster(ms(100), ms(123)));
        assert!(is_clearly_faster(ms(100), ms(124)));
    }

    /// Returns the time of a write for each of the proposers 1 to 3 as the leader.
    fn write_times_ms(lines: [&str; 3], disk_times_ms: [u64; 3]) -> [u128; 3] {
        let reports = &(1..).map(proposer).zip(lines.map(Report::parse)).collect();
        let disk_times =
            &(4..).map(acceptor).zip(disk_times_ms.map(Duration::from_millis)).collect();
        let measurements = Measurements { reports, disk_times, quorum: 2 };
        [1, 2, 3].map(|id| {
            measurements.write_time(proposer(id), Outlook::Optimistic).unwrap().as_millis()
        })
    }
}
