//! Ranks the proposers by how fast writes would be if they led.
//!
//! Each proposer publishes its round trips through gossip, so all proposers come to the same
//! ranking. It decides whom a leader appoints, who starts the first election after a failure, and
//! whether a slow leader hands over. Safety depends on none of this: a wrong or missing report can
//! only lead to a slower leader, or to two elections at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::report::Report;
use super::write_time::{Measurements, Outlook, is_clearly_faster};
use super::{Cluster, Probes, VoteMedians};
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, Instant, NodeId, ProposerId};

/// The timers of a healthy process are up to this late, because of their resolution and of other
/// processes.
const HEALTHY_STALL_MAX: Duration = Duration::from_millis(5);

/// The reports of the proposers, and the times of writes that follow from them.
#[derive(Debug, Default)]
pub(crate) struct Candidates {
    /// The published reports of the proposers that may lead, including this one.
    reports: BTreeMap<ProposerId, Report>,
    /// The report that this proposer has published last.
    own_report: Report,
    /// The number of the last check that a leader has asked for.
    requested_check: Option<u16>,
    /// The number of the last check that this proposer has completed, or has asked for as the
    /// leader.
    own_check: Option<u16>,
    /// A pessimistic estimate of the time of a write, for each proposer as the leader.
    write_times: BTreeMap<ProposerId, Duration>,
    /// The proposers that were clearly slower than another when all reports were last complete.
    /// While a near machine restarts, every quorum includes a far one, so all proposers look alike.
    slow_when_complete: BTreeSet<ProposerId>,
}

impl Candidates {
    /// Replaces the reports of the other proposers with the `published` lines.
    pub(crate) fn set_reports(&mut self, published: &BTreeMap<NodeId, &str>, cluster: &Cluster) {
        let may_lead = |node: NodeId| {
            cluster.peers().proposers.contains(&ProposerId(node))
                && cluster.is_on_voting_machine(node)
        };
        let lines = published.iter().filter(|(node, _)| may_lead(**node));
        self.reports = lines.map(|(node, line)| (ProposerId(*node), Report::parse(line))).collect();
    }

    /// Measures again if `leader` has asked for that, and notes when the measurement is complete.
    pub(crate) fn answer_check(&mut self, now: Instant, leader: ProposerId, probes: &mut Probes) {
        let Some(check) = self.reports.get(&leader).and_then(|report| report.check) else { return };
        if self.requested_check.replace(check) != Some(check) {
            probes.measure_again(now);
        } else if !probes.is_measuring_again() {
            self.own_check = Some(check);
        }
    }

    /// Asks the other proposers to measure again, and to repeat the number `check` afterwards.
    pub(crate) const fn request_check(&mut self, check: u16) {
        self.requested_check = Some(check);
        self.own_check = Some(check);
    }

    /// Returns whether `proposer` has completed the check that this leader has asked for.
    pub(crate) fn has_completed_check(&self, proposer: ProposerId) -> bool {
        self.reports.get(&proposer).is_some_and(|report| report.check == self.own_check)
    }

    /// Updates the report of this proposer, `me`, and the estimates.
    ///
    /// Returns an optimistic estimate of the time of a write while this proposer leads.
    pub(crate) fn update(
        &mut self,
        me: ProposerId,
        votes: &VoteMedians,
        probes: &Probes,
        cluster: &Cluster,
    ) -> Option<Duration> {
        let is_local = |acceptor: &AcceptorId| cluster.peers().near.contains(&acceptor.node());
        let current = Report {
            check: self.own_check,
            local_acceptor: cluster.acceptors().iter().copied().find(is_local),
            stall: probes.own_stall().saturating_sub(HEALTHY_STALL_MAX),
            round_trips: probes.round_trips(cluster),
        };
        let disk_times = &votes.disk_times(&current, cluster);
        if current.differs_from(&self.own_report) {
            self.own_report = current;
        }
        if cluster.is_on_voting_machine(me.node()) {
            // Use the report as the others will read it, so that all come to the same ranking.
            self.reports.insert(me, Report::parse(&self.own_report.to_line()));
        }
        let quorum = cluster.quorum().phase2();
        let measurements = Measurements { reports: &self.reports, disk_times, quorum };
        let write_time = |&leader: &ProposerId| {
            Some((leader, measurements.write_time(leader, Outlook::Pessimistic)?))
        };
        self.write_times = self.reports.keys().filter_map(write_time).collect();
        let own_time = measurements.write_time(me, Outlook::Optimistic);
        self.remember_slow_if_complete(cluster);
        own_time
    }

    fn remember_slow_if_complete(&mut self, cluster: &Cluster) {
        let acceptor_count = cluster.acceptors().len();
        let has_complete_report = |proposer: &ProposerId| {
            let report = self.reports.get(proposer);
            report.is_some_and(|report| report.round_trips.len() == acceptor_count)
        };
        let proposers = cluster.peers().proposers.iter().chain(self.reports.keys());
        if proposers.filter(|it| cluster.is_on_voting_machine(it.node())).all(has_complete_report) {
            let proposers = self.reports.keys().copied();
            let fastest = self.fastest_time(proposers.clone());
            let is_slow =
                |proposer: &ProposerId| self.time_if_slower_than(fastest, *proposer).is_some();
            self.slow_when_complete = proposers.filter(is_slow).collect();
        }
    }

    /// Returns the line that this proposer publishes.
    pub(crate) fn own_line(&self) -> String {
        self.own_report.to_line()
    }

    /// Returns a pessimistic estimate of the time of a write if `proposer` leads.
    pub(crate) fn write_time(&self, proposer: ProposerId) -> Option<Duration> {
        self.write_times.get(&proposer).copied()
    }

    /// Sorts `proposers` in the order in which they should lead. Those that are clearly slower than
    /// the fastest come last. The others are sorted by id, so small differences change nothing.
    pub(crate) fn sorted(&self, proposers: impl Iterator<Item = ProposerId>) -> Vec<ProposerId> {
        let mut proposers: Vec<ProposerId> = proposers.collect();
        let fastest = self.fastest_time(proposers.iter().copied());
        proposers.sort_by_key(|&proposer| (self.time_if_slower_than(fastest, proposer), proposer));
        proposers
    }

    /// Returns the one of `proposers` that the leader `me` should appoint. A proposer without
    /// measurements has usually just started. It comes after those that are known to be about as
    /// fast as the fastest, which may be `me`, and before those that are or were clearly slower.
    pub(crate) fn best_successor(
        &self,
        me: ProposerId,
        proposers: impl Iterator<Item = ProposerId>,
    ) -> Option<ProposerId> {
        let proposers = self.sorted(proposers);
        let fastest = self.fastest_time(proposers.iter().copied().chain([me]));
        proposers.into_iter().min_by_key(|&proposer| {
            let is_slow = self.time_if_slower_than(fastest, proposer).is_some();
            let was_slow =
                self.slow_when_complete.contains(&proposer) && !planted(Bug::ForgetSlowProposer);
            (
                is_slow,
                was_slow,
                self.write_time(proposer).is_none() && !planted(Bug::AppointUnmeasured),
            )
        })
    }

    /// Returns whether one of `others` would be a clearly faster leader than `proposer`.
    pub(crate) fn is_slower_than_any(
        &self,
        proposer: ProposerId,
        others: impl Iterator<Item = ProposerId>,
    ) -> bool {
        self.time_if_slower_than(self.fastest_time(others), proposer).is_some()
    }

    fn fastest_time(&self, proposers: impl Iterator<Item = ProposerId>) -> Option<Duration> {
        proposers.filter_map(|proposer| self.write_time(proposer)).min()
    }

    /// Returns the time of a write with `proposer` as the leader, if `fastest` is clearly faster.
    fn time_if_slower_than(
        &self,
        fastest: Option<Duration>,
        proposer: ProposerId,
    ) -> Option<Duration> {
        let time = self.write_time(proposer).filter(|_| !planted(Bug::SucceedById))?;
        is_clearly_faster(fastest?, time).then_some(time)
    }
}
