//! Findings about the network between the nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::words::{command_argument, join_names};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::{NodeState, QueriedNode};
use crate::cluster::Finding;
use crate::hosts;

/// Corrupted bytes on a link cause a warning for this many seconds.
const WARN_AFTER_LINK_CORRUPTION_FOR_S: u64 = 600;

/// A change of leader is suggested only if the leader's round trip to a quorum is at least twice
/// that of another proposer, plus this many milliseconds.
const ROUND_TRIP_GAIN_MS_MIN: u64 = 5;

impl ClusterView<'_> {
    /// Reports slow or failing DNS lookups, corrupted bytes on links, a distant leader, and queued
    /// writes.
    pub(super) fn check_network(&self, found: &mut Findings) {
        match self.slow_dns_finding() {
            Some(slow) => found.confirmed.push(slow),
            None => found.tentative.extend(self.failing_dns_finding()),
        }
        found.confirmed.extend(self.link_corruption_finding());
        found.tentative.extend(self.distant_leader_finding());
        found.tentative.extend(self.queued_writes_finding());
    }

    /// Reports the node with the longest backlog of writes. Reports nothing if there is no leader.
    fn queued_writes_finding(&self) -> Option<Finding> {
        let backlogs = self.nodes.iter().filter_map(|node| Some((node.state()?.backlog_ms?, node)));
        let (ms, node) = backlogs.max_by_key(|it| it.0)?;
        let name = &node.target.name;
        self.leader.is_some().then(|| Finding {
            kind: Kind::WritesWait.word().to_owned(),
            severity: Kind::WritesWait.severity(),
            nodes: vec![name.clone()],
            text: format!("Writes queue at {name}, and those on their way take {ms} ms."),
            advice: "Callers write more than the links or disks carry. Write less or smaller \
                     values. If the leader changes too, raise `election.timeout_ms`."
                .to_owned(),
            value: Some(ms),
        })
    }

    /// Returns a finding if another proposer has a much shorter round trip to a quorum than the
    /// leader.
    fn distant_leader_finding(&self) -> Option<Finding> {
        let to_quorum_ms = |node: &QueriedNode| {
            let mut times: Vec<u64> = node.state()?.round_trips_us.values().copied().collect();
            times.sort_unstable();
            Some(times.get(self.quorum.need.checked_sub(1)?)? / 1000)
        };
        let leader = self.nodes.iter().find(|node| Some(node.target.id) == self.leader)?;
        let others = self.nodes.iter().filter(|it| it.is_healthy());
        let (best, near_ms) = others
            .filter_map(|node| Some((node, to_quorum_ms(node)?)))
            .min_by_key(|(_, ms)| *ms)?;
        let far_ms =
            to_quorum_ms(leader).filter(|ms| *ms >= 2 * near_ms + ROUND_TRIP_GAIN_MS_MIN)?;
        let far = &leader.target.name;
        let near = &best.target.name;
        let command = format!("`paxosd members lead {}`", command_argument(best));
        let advice = if leader.state()?.is_pinned_leader {
            format!(
                "An operator has chosen {far}, so it does not hand over by itself. For quicker \
                 writes, run {command}."
            )
        } else {
            format!(
                "A leader that slows most machines hands over by itself within 30 s, unless it has \
                 recently done so or `leader.automatic_handover` is false. To move it now, run \
                 {command}; that leader then stays until the next election."
            )
        };
        Some(Finding {
            kind: Kind::LeaderFar.word().to_owned(),
            severity: Kind::LeaderFar.severity(),
            nodes: vec![far.clone()],
            text: format!(
                "The leader {far} is {far_ms} ms from a quorum, and {near} only {near_ms} ms."
            ),
            advice,
            value: Some(far_ms),
        })
    }

    fn slow_dns_finding(&self) -> Option<Finding> {
        let states = self.nodes.iter().filter_map(QueriedNode::state);
        let names: BTreeSet<_> =
            states.flat_map(|state| state.slow_names.iter().cloned()).collect();
        hosts::slow_lookups_finding(&names, self.nodes)
    }

    /// Reports the hosts that nodes reach only because they remember the last addresses.
    fn failing_dns_finding(&self) -> Option<Finding> {
        let has_failures =
            |node: &&QueriedNode| node.state().is_some_and(|it| !it.failing_names.is_empty());
        let affected: Vec<_> = self.nodes.iter().filter(has_failures).collect();
        let states = affected.iter().filter_map(|node| node.state());
        let failures: BTreeMap<_, _> = states.flat_map(|state| &state.failing_names).collect();
        let (_, error) = failures.first_key_value()?;
        let names: BTreeSet<String> = failures.keys().copied().cloned().collect();
        let (subject, verb) = self.subject_and_verb(&affected, "uses", "use");
        let text = format!(
            "The DNS has no address for {} ({error}). {subject} {verb} the last known addresses.",
            hosts::join_with_commas(&names),
        );
        let advice = "Check the DNS, and the name servers in /etc/resolv.conf. Let the nodes run \
                      meanwhile: a restart forgets the addresses.";
        Some(hosts::host_finding(&names, self.nodes, text, advice))
    }

    /// Reports the nodes that have recently received corrupted bytes from other nodes.
    fn link_corruption_finding(&self) -> Option<Finding> {
        let has_recent_damage = |state: &NodeState| {
            state.link_damage_age_s.is_some_and(|age| age < WARN_AFTER_LINK_CORRUPTION_FOR_S)
        };
        let nodes: Vec<_> =
            self.nodes.iter().filter(|node| node.state().is_some_and(has_recent_damage)).collect();
        let advice = format!(
            "Nothing wrong was stored, but each such error breaks a link. Check the network cards, \
             switches and proxies. `paxosd get {} /metrics` counts the errors.",
            command_argument(nodes.first()?)
        );
        let text = format!("The network has changed bytes on their way to {}.", join_names(&nodes));
        Some(finding(Kind::LinkDown, &nodes, text, advice))
    }
}
