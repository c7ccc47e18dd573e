//! Problems with configuration files, versions and restarts.

use std::collections::BTreeMap;

use paxosd_core::types::Role;
use paxosd_http::OtherCluster;

use super::words::{join_names, singular_or_plural};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::{NodeReport, QueriedNode, QueryFailure};
use crate::cluster::{Finding, Severity};
use crate::{ControllerReport, ControllerState};

/// A node is reported if it restarts at least this often within ten minutes. Fewer restarts are
/// normal, for example during an upgrade.
const RESTARTS_FOR_WARNING_MIN: u64 = 3;

/// A warning is given if the leader changes at least this often within ten minutes. Fewer changes
/// are normal, for example during a rolling restart.
const LEADER_CHANGES_FOR_WARNING_MIN: u64 = 10;

impl ClusterView<'_> {
    /// Reports frequent restarts and leader changes, problems with configuration files, and mixed
    /// versions.
    pub(super) fn check_setup(&self, found: &mut Findings) {
        for node in self.nodes {
            let restarts = self.plan.restarts.get(&node.target.id).copied().unwrap_or(0);
            if restarts >= RESTARTS_FOR_WARNING_MIN {
                let name = &node.target.name;
                let text = format!("{name} has restarted {restarts} times in ten minutes.");
                let advice = "Read what it printed before it ended: in its log, or with \
                              `journalctl` or `kubectl logs --previous`.";
                let finding = finding(Kind::Restarts, &[node], text, advice);
                found.confirmed.push(finding.with_value(restarts));
            }
        }
        let changes = self.plan.leader_changes;
        if changes >= LEADER_CHANGES_FOR_WARNING_MIN {
            let text = format!("The leader has changed {changes} times in ten minutes.");
            let advice = "Look for slow disks, a bad network, or machines without CPU time. \
                          `paxosd logs` shows why each leader stepped down. Planned restarts \
                          count too.";
            found
                .confirmed
                .push(finding(Kind::LeaderChanges, &[], text, advice).with_value(changes));
        }
        found.confirmed.extend(self.config_refused_finding());
        found.confirmed.extend(self.config_needs_restart_finding());
        found.tentative.extend(self.config_differs_finding());
        found.confirmed.extend(self.versions_differ_finding());
        found.tentative.extend(self.format_held_finding());
    }

    /// Returns each node that has responded, with its report.
    fn reports(&self) -> impl Iterator<Item = (&QueriedNode, &NodeReport)> {
        self.nodes.iter().filter_map(|node| Some((node, node.report()?)))
    }

    fn config_refused_finding(&self) -> Option<Finding> {
        let is_refused = |(node, report): &(&QueriedNode, &NodeReport)| {
            report.measured.config_refused && !self.is_removed_by_controller(node)
        };
        let nodes: Vec<&QueriedNode> =
            self.reports().filter(is_refused).map(|(node, _)| node).collect();
        let first = nodes.first()?;
        let has_copy = |node: &&QueriedNode| node.state().is_some_and(|state| state.runs_from_copy);
        let how = if nodes.iter().all(has_copy) { "from the accepted copy" } else { "as before" };
        let text = format!(
            "{} {} refused the changed configuration file, and {} {how}.",
            join_names(&nodes),
            singular_or_plural(&nodes, "has", "have"),
            singular_or_plural(&nodes, "runs", "run"),
        );
        let reasons = || nodes.iter().filter_map(|node| node.state()?.config_refusal.as_ref());
        let most_common =
            reasons().max_by_key(|reason| reasons().filter(|other| other == reason).count());
        let cause = match most_common {
            Some(reason) => format!("The reason is: {reason}."),
            None => format!("`paxosd logs {}` says why.", first.target.name),
        };
        let advice = format!("{cause} Correct the file, or undo the change.");
        Some(finding(Kind::ConfigRefused, &nodes, text, advice))
    }

    /// Replaces all findings if most acceptors respond with the same other cluster name. The other
    /// findings would then describe the file of the one who asks, and not a cluster.
    pub(super) fn check_cluster_name(&self, found: &mut Findings) {
        let others = self.with_role(Role::Acceptor).filter_map(other_cluster_of);
        let total = self.with_role(Role::Acceptor).count();
        let Some(name) = OtherCluster::name_of_majority(others, total) else { return };
        let nodes: Vec<&QueriedNode> =
            self.nodes.iter().filter(|node| other_cluster_of(node).is_some()).collect();
        let text = format!(
            "The nodes at the configured addresses belong to cluster `{name}`, but the \
             configuration says `{}`.",
            self.plan.cluster
        );
        let advice = format!(
            "If you mean that cluster, write {name} as `cluster.name`: the name of a cluster never \
             changes. Otherwise correct the addresses."
        );
        let wrong_name = finding(Kind::OtherCluster, &nodes, text, advice);
        found.confirmed = vec![Finding { severity: Severity::Error, ..wrong_name }];
        found.tentative.clear();
    }

    fn config_needs_restart_finding(&self) -> Option<Finding> {
        let waits = |(_, report): &(&QueriedNode, &NodeReport)| report.measured.config_waits > 0;
        let nodes: Vec<&QueriedNode> = self.reports().filter(waits).map(|(node, _)| node).collect();
        let most = self.reports().map(|(_, report)| report.measured.config_waits).max()?;
        if nodes.is_empty() {
            return None;
        }
        let settings = if most == 1 { "A changed setting takes" } else { "Changed settings take" };
        let text = format!(
            "{settings} effect when {} {}.",
            join_names(&nodes),
            singular_or_plural(&nodes, "restarts", "restart")
        );
        let state = self.running_controller().and_then(ControllerReport::present_state);
        let advice = if state == Some(ControllerState::Rejected) {
            "Do not restart a node with this file, which the controller has rejected."
        } else if self.is_controller_working() {
            "Wait: the controller restarts the nodes, one at a time."
        } else {
            "Restart one node after the other."
        };
        Some(finding(Kind::ConfigWaits, &nodes, text, advice).with_value(most))
    }

    fn config_differs_finding(&self) -> Option<Finding> {
        let nodes = if self.newest_machine_table().is_some() {
            self.nodes_differing_from_most(|report| Some(&report.state.table.as_ref()?.settings))?
        } else {
            self.nodes_differing_from_most(|report| report.measured.config.as_ref())?
        };
        let (subject, has) = self.subject_and_verb(&nodes, "has", "have");
        let text = format!("{subject} {has} another configuration file than the other nodes.");
        let advice = "Copy the same file to all machines.";
        Some(finding(Kind::ConfigDiffers, &nodes, text, advice))
    }

    fn versions_differ_finding(&self) -> Option<Finding> {
        let newest = self.reports().filter_map(|(_, report)| version_key(report)).max()?;
        let is_old = |(_, report): &(&QueriedNode, &NodeReport)| {
            version_key(report).is_some_and(|version_key| version_key < newest)
        };
        let nodes: Vec<&QueriedNode> =
            self.reports().filter(is_old).map(|(node, _)| node).collect();
        if nodes.is_empty() {
            return None;
        }
        let (subject, runs) = self.subject_and_verb(&nodes, "runs", "run");
        let text =
            format!("{subject} still {runs} an older version of paxosd than the other nodes.");
        let advice = "This is normal during an upgrade. Complete it.";
        Some(finding(Kind::VersionsDiffer, &nodes, text, advice))
    }

    /// Compares the property `of` across all nodes. Returns the nodes whose value differs from the
    /// most common value, or `None` if all agree.
    pub(super) fn nodes_differing_from_most(
        &self,
        of: impl Fn(&NodeReport) -> Option<&String>,
    ) -> Option<Vec<&QueriedNode>> {
        let mut counts = BTreeMap::<&String, usize>::new();
        for what in self.reports().filter_map(|(_, report)| of(report)) {
            *counts.entry(what).or_default() += 1;
        }
        let (most, _) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        let differs = |report: &NodeReport| of(report).is_some_and(|what| what != most);
        let nodes = self.reports().filter(|(_, report)| differs(report));
        let nodes: Vec<&QueriedNode> = nodes.map(|(node, _)| node).collect();
        (!nodes.is_empty()).then_some(nodes)
    }
}

/// Returns how the cluster of `node` differs, if a node of another cluster responds at its address.
const fn other_cluster_of(node: &QueriedNode) -> Option<&OtherCluster> {
    if let Err(QueryFailure::Foreign(other)) = &node.result { Some(other) } else { None }
}

/// Returns a key by which newer binaries sort higher: the format version, and then the version
/// number. `None` if the node did not report its version.
fn version_key(report: &NodeReport) -> Option<(u32, Vec<u32>)> {
    let version = report.measured.version.as_ref()?;
    let numbers = version.split('.').map(|number| number.parse().unwrap_or(0));
    // The first release supports only format version 1, and does not report that.
    Some((report.state.format_version_max.unwrap_or(1), numbers.collect()))
}
