//! Findings about machines that work but are slow: a slow disk, a process that stalls, and a link
//! that loses packets.
//!
//! Each node keeps these figures for a recent window, so the findings need no confirmation by a
//! second query. Nodes of older releases send no such figures. Only their disks are checked, by
//! comparing two queries.

use std::collections::BTreeMap;

use paxosd_core::types::Role;

use super::words::join_with_conjunction;
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::QueriedNode;
use crate::cluster::Finding;
use crate::measured::count_as_f64;
use crate::slowness::{LinkLoss, Stalls, Throttling};

/// An acceptor's disk is slow if its median sync takes at least this long.
pub const SLOW_SYNC_MS: u64 = 200;

/// The same limit for a learner. No write waits for its disk, and it syncs larger batches.
const SLOW_LEARNER_SYNC_MS: u64 = 1000;

/// An acceptor's disk is also slow if its running sync, or each of its last two, takes this long.
/// Such a disk finishes too few syncs for a median.
const VERY_SLOW_SYNC_MS: u64 = 2000;

/// For an older release, the median sync time is used only if at least this many syncs were
/// measured since the previous query.
const SYNCS_FOR_MEDIAN_MIN: u64 = 5;

/// A process stalls if its timers fire at least this late on average. A tenth of a core in periods
/// of 100 ms, as under the CPU limit of a container, causes about 30 ms. Waiting for a core on a
/// busy computer causes a few milliseconds.
const STALL_TIMER_DELAY_MS: u64 = 20;

/// The timers of a process that gets this percentage of a core are late because of its own load.
const BUSY_CPU_PERCENT: u64 = 25;

/// A process also stalls if it has paused this often within a minute, however busy it is. One or
/// two pauses may be due to a snapshot or a migration of a virtual machine.
const PAUSES_MIN: usize = 3;

/// A process also stalls if its CPU limit stops it in at least this percentage of the periods.
const THROTTLED_PERCENT_MIN: u64 = 50;

/// That holds only for a limit below one core. A process that reaches a higher limit is merely
/// busy, or shares the limit with busy processes.
const LOW_CPU_LIMIT_PERCENT: u64 = 100;

/// A link is lossy if it loses at least this percentage of its packets.
const LOST_PERCENT_MIN: u64 = 1;

/// The losses must also be spread over this many intervals. A burst that fills a queue, or a short
/// break of the network, loses packets in only one or two.
const LOSSY_INTERVALS_MIN: u32 = 4;

/// The percentage of lost packets for each pair of machines, or of nodes outside machines. The
/// names of a pair are sorted.
type LossByPair<'n> = BTreeMap<[&'n str; 2], u64>;

impl ClusterView<'_> {
    /// Reports slow disks, processes that stall, and links that lose packets.
    pub(super) fn check_slowness(&self, found: &mut Findings) {
        if self.hanging_disks_finding().is_none() {
            self.check_slow_disks(found);
        }
        found.confirmed.extend(self.stall_findings());
        found.confirmed.extend(self.packet_loss_findings());
    }

    fn check_slow_disks(&self, found: &mut Findings) {
        let recent_sync_ms = |node: &QueriedNode| node.state()?.recent_sync_ms;
        let mut reported = Vec::new();
        for node in self.voting_acceptors() {
            if let Some(ms) = recent_sync_ms(node).filter(|ms| *ms >= SLOW_SYNC_MS) {
                found.confirmed.push(self.slow_disk_finding(node, ms));
            } else if let Some(ms) = self.momentary_slow_sync_ms(node) {
                found.tentative.push(self.slow_disk_finding(node, ms));
            } else {
                continue;
            }
            reported.push(self.process_name(node));
        }
        // The acceptor and the learner of a machine usually share a disk.
        let learners = self.with_role(Role::Learner);
        for node in learners.filter(|node| !reported.contains(&self.process_name(node))) {
            let slow = recent_sync_ms(node).filter(|ms| *ms >= SLOW_LEARNER_SYNC_MS);
            found.confirmed.extend(slow.map(|ms| self.slow_disk_finding(node, ms)));
        }
    }

    /// Returns the sync time of an acceptor if its last syncs were slow. This finds a disk that
    /// hangs, and the slow disks of older releases.
    fn momentary_slow_sync_ms(&self, node: &QueriedNode) -> Option<u64> {
        let state = node.state()?;
        if state.recent_sync_ms.is_some() {
            return Some(state.sync_ms).filter(|ms| *ms >= VERY_SLOW_SYNC_MS);
        }
        let syncs = self.activity.get(&node.target.id).map(|activity| &activity.syncs);
        let median = syncs
            .filter(|syncs| syncs.count() >= SYNCS_FOR_MEDIAN_MIN)
            .and_then(|syncs| syncs.quantile_ms(0.5));
        match median {
            Some(ms) if ms >= count_as_f64(SLOW_SYNC_MS) => format!("{ms:.0}").parse().ok(),
            Some(_) => None,
            None => Some(state.sync_ms).filter(|ms| *ms >= 2 * SLOW_SYNC_MS),
        }
    }

    fn slow_disk_finding(&self, node: &QueriedNode, ms: u64) -> Finding {
        let name = &node.target.name;
        let place = self.machine_of(node).map(|machine| format!(" on {}", machine.name));
        let text =
            format!("The disk of {name}{} needs {ms} ms for a sync.", place.unwrap_or_default());
        let advice = if node.target.role == Role::Acceptor {
            "Every write waits for the disks of a majority. Find out what else uses this disk, or \
             move the acceptor to a faster one."
        } else {
            "The acceptors keep each write until most learners have stored it. Find out what else \
             uses this disk, or move the learner to a faster one."
        };
        finding(Kind::SlowDisk, &[node], text, advice).with_value(ms)
    }

    fn stall_findings(&self) -> Vec<Finding> {
        let states = self.nodes.iter().filter_map(|it| Some((self.process_name(it), it.state()?)));
        let by_process: BTreeMap<_, _> = states.collect();
        let findings = by_process
            .into_iter()
            .filter_map(|(name, state)| self.stall_finding(name, state.stalls?, state.throttling));
        findings.collect()
    }

    fn stall_finding(
        &self,
        name: &str,
        Stalls { timer_delay_us, cpu_percent, pauses, pause_mean_ms }: Stalls,
        throttling: Option<Throttling>,
    ) -> Option<Finding> {
        let ms = timer_delay_us / 1000;
        let is_limited = |it: &Throttling| {
            it.throttled_percent >= THROTTLED_PERCENT_MIN
                && it.limit_percent < LOW_CPU_LIMIT_PERCENT
        };
        let (cause, advice) = match throttling.filter(is_limited) {
            Some(Throttling { limit_percent, throttled_percent }) => (
                format!(
                    "its CPU limit of {limit_percent}% of a core stops it in {throttled_percent}% \
                     of the periods"
                ),
                "Raise or remove the CPU limit of its container or systemd unit.",
            ),
            None if ms >= STALL_TIMER_DELAY_MS && cpu_percent < BUSY_CPU_PERCENT => (
                format!("it uses {cpu_percent}% of a core"),
                "Look for other busy processes, for swapping, for an overloaded hypervisor, and \
                 for a CPU limit that it shares with other processes.",
            ),
            None if pauses >= PAUSES_MIN => {
                let text = format!(
                    "{name} stalls: it has paused {pauses} times in the last minute, and its \
                     timers then fired {pause_mean_ms} ms late."
                );
                let advice = "Look for swapping, for an overloaded hypervisor, and for snapshots \
                              or other tools that freeze the process.";
                return Some(self.warning(
                    Kind::ProcessStalls,
                    &[name],
                    text,
                    advice,
                    pause_mean_ms,
                ));
            }
            None => return None,
        };
        let text = format!("{name} stalls: its timers fire {ms} ms late, and {cause}.");
        Some(self.warning(Kind::ProcessStalls, &[name], text, advice, ms))
    }

    /// Reports the lossy links. The links that share a machine get one finding, which begins with
    /// that machine, because the fault is probably there.
    fn packet_loss_findings(&self) -> Vec<Finding> {
        let mut pairs = self.lossy_pairs();
        let mut findings = Vec::new();
        while let Some(name) = most_frequent_name(&pairs) {
            let links: LossByPair<'_>;
            (links, pairs) = pairs.into_iter().partition(|(pair, _)| pair.contains(&name));
            let percent = links.values().copied().max().unwrap_or(0);
            let mut names = vec![name];
            names.extend(links.keys().flatten().filter(|other| **other != name));
            let others: Vec<String> = names.iter().skip(1).map(|it| (*it).to_owned()).collect();
            let others = join_with_conjunction(&others, "and");
            let (text, place) = if links.len() == 1 {
                let text = format!("The link between {name} and {others} loses {percent}%");
                (text, "between them".to_owned())
            } else {
                let text = format!("The links of {name} with {others} lose up to {percent}%");
                (text, format!("of {name}"))
            };
            let text = format!("{text} of the packets.");
            let advice = format!(
                "Each lost packet delays the messages behind it. Check the network cards, cables \
                 and switches {place}, and whether other traffic fills the network."
            );
            findings.push(self.warning(Kind::PacketLoss, &names, text, &advice, percent));
        }
        findings
    }

    /// Returns the lossy links between running nodes, each with the loss of its worse direction.
    fn lossy_pairs(&self) -> LossByPair<'_> {
        let mut pairs = LossByPair::new();
        for node in self.nodes {
            for loss in node.state().iter().flat_map(|state| &state.link_losses) {
                let is_peer = |other: &&QueriedNode| {
                    other.target.id.get() == loss.to && other.report().is_some()
                };
                if let Some((peer, percent)) =
                    self.nodes.iter().find(is_peer).zip(lost_percent(loss))
                {
                    let mut pair = [self.process_name(node), self.process_name(peer)];
                    pair.sort_unstable();
                    let worst = pairs.entry(pair).or_default();
                    *worst = percent.max(*worst);
                }
            }
        }
        pairs.retain(|[one, other], _| one != other);
        pairs
    }

    /// Returns the name of the machine of `node`, or the node's own name if it has no machine.
    fn process_name<'n>(&'n self, node: &'n QueriedNode) -> &'n str {
        self.machine_of(node).map_or(&node.target.name, |machine| &machine.name)
    }

    /// Builds a warning about all nodes of the machines, or the single nodes, with these `names`.
    fn warning(
        &self,
        kind: Kind,
        names: &[&str],
        text: String,
        advice: &str,
        value: u64,
    ) -> Finding {
        let mut nodes = Vec::new();
        for name in names {
            nodes.extend(self.nodes.iter().filter(|node| self.process_name(node) == *name));
        }
        finding(kind, &nodes, text, advice).with_value(value)
    }
}

/// Returns the percentage of lost packets, if it is high and steady enough to be reported.
fn lost_percent(loss: &LinkLoss) -> Option<u64> {
    let percent = loss.lost_packets.saturating_mul(100).checked_div(loss.sent_packets)?;
    (percent >= LOST_PERCENT_MIN && loss.lossy_intervals >= LOSSY_INTERVALS_MIN).then_some(percent)
}

/// Returns the name that occurs in the most `pairs`. Of several such names, returns the first.
fn most_frequent_name<'n>(pairs: &LossByPair<'n>) -> Option<&'n str> {
    let names = pairs.keys().flatten().rev().copied();
    names.max_by_key(|name| pairs.keys().filter(|pair| pair.contains(name)).count())
}
