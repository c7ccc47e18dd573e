//! Findings about lost or mixed-up data directories. Neither an election nor a restart fixes these
//! problems.

use paxosd_core::types::Role;
use paxosd_core::types::exclusion::Exclusion;
use paxosd_http::OtherCluster;

use super::words::{command_argument, join_names, singular_or_plural};
use super::{ClusterView, Kind, finding};
use crate::ask::{EPOCH_CHECK_NAME, LISTED_PEERS, ONLY_CLUSTER, QueriedNode, QueryFailure};
use crate::cluster::{Finding, Severity};

/// The advice for a cluster that has no quorum, because several acceptors have returned to
/// directories that were replaced.
const RETURN_TO_REPLACEMENTS_ADVICE: &str = "Only a quorum can readmit a directory that another \
    one has replaced. If the replacements still exist, for example below the mount points, start \
    with them, and then return to the volumes one machine at a time.";

impl ClusterView<'_> {
    /// Returns whether the cluster has ever worked. If not, empty acceptors are new, and have not
    /// lost their data.
    pub(super) fn has_cluster_ever_formed(&self) -> bool {
        self.nodes.iter().any(was_in_working_cluster)
    }

    /// Returns a finding if too few acceptors still have their data to form a quorum.
    pub(super) fn acceptors_lost_finding(&self) -> Option<Finding> {
        let has_lost =
            |node: &&QueriedNode| node.state().is_some_and(|state| state.voting == Some(false));
        let lost: Vec<&QueriedNode> = self.voting_acceptors().filter(has_lost).collect();
        let all = self.voting_acceptors().count();
        let need = self.quorum.need;
        if lost.is_empty() || all - lost.len() >= need || !self.has_cluster_ever_formed() {
            return None;
        }
        let is_damaged = |node: &&QueriedNode| node.state().is_some_and(|it| !it.files.is_sound());
        let is_replaced = |node: &&QueriedNode| is_excluded_as(node, Exclusion::Replaced);
        let has_lost = singular_or_plural(&lost, "has lost", "have lost");
        let (what, first) = if lost.iter().any(is_damaged) {
            ("cannot read", "Check the disks: if the errors pass, the cluster goes on by itself.")
        } else if lost.iter().any(is_replaced) {
            (has_lost, RETURN_TO_REPLACEMENTS_ADVICE)
        } else {
            (has_lost, "If the old directories still exist, put them back.")
        };
        let text = format!(
            "Nothing can be written, and no leader can be elected: {} {what} {} data, and {need} \
             of {all} acceptors must vote.",
            join_names(&lost),
            singular_or_plural(&lost, "its", "their"),
        );
        let learners = self.with_role(Role::Learner).filter(|node| node.report().is_some());
        let best = learners.max_by_key(|node| node.state().and_then(|it| it.delivered_index));
        let advice = format!(
            "{first} If not, stop all nodes and move the directories that are left into one \
             directory DIR. Then `paxosd recover DIR --name {}` begins a new cluster with their \
             data.",
            best.map_or("LEARNER", |node| &node.target.name)
        );
        Some(finding(Kind::AcceptorsLost, &lost, text, advice))
    }

    /// Returns a finding if nodes run with the directories of different clusters.
    pub(super) fn mixed_directories_finding(&self) -> Option<Finding> {
        let found =
            self.incomplete_restore_finding().or_else(|| self.foreign_directories_finding())?;
        let severity = if self.can_write() { Severity::Warning } else { found.severity };
        Some(Finding { severity, ..found })
    }

    /// Returns a finding if the machine of `node` runs a cluster of its own, although another
    /// cluster claims it.
    pub(super) fn separate_cluster_finding(&self, node: &QueriedNode) -> Option<Finding> {
        let machine = self.members_command_arguments(&[node]);
        if node.fails_health_check(LISTED_PEERS) {
            let why = node.unhealthy_reason()?.replacen(&format!("{LISTED_PEERS}: "), "", 1);
            let text = format!("{machine} refuses all callers: {why}.");
            let advice = format!(
                "If {machine} has the right data, stop that member or take it out of \
                 `--initial-cluster`, and restart {machine}. If not, save its data with `paxosd \
                 backup FILE --stale`, stop it, and start it with an empty directory."
            );
            return Some(finding(Kind::OtherCluster, &[node], text, advice));
        }
        if !node.fails_health_check(ONLY_CLUSTER) {
            return None;
        }
        let text = format!(
            "{machine} has formed a new, empty cluster, but the members of an older one have \
             called it."
        );
        let rejoin = if self.was_started_with_etcd_flags() {
            "Then run `etcdctl member remove` and `etcdctl member add` at another member, and \
             start it with the flags that this prints."
        } else {
            "Then start it with a file that lists today's machines."
        };
        let advice = format!(
            "If {machine} has lost its disk, save what callers have written to it since then with \
             `paxosd backup FILE --stale`, stop it, and delete its new data. {rejoin} If the old \
             cluster is no longer needed, stop its members, delete {machine}.second-cluster if \
             the data directory has that file, and restart {machine}."
        );
        Some(finding(Kind::OtherCluster, &[node], text, advice))
    }

    /// Detects an incomplete restore: a learner was restored and acceptors were emptied, but some
    /// nodes have kept their old data.
    fn incomplete_restore_finding(&self) -> Option<Finding> {
        let restored: Vec<&QueriedNode> =
            self.nodes.iter().filter(|node| is_restored_learner(node)).collect();
        let old: Vec<&QueriedNode> = self
            .nodes
            .iter()
            .filter(|node| has_data_directory(node) && was_in_working_cluster(node))
            .collect();
        if restored.is_empty() || old.is_empty() || self.quorum.have >= self.quorum.need {
            return None;
        }
        // Report this only if some acceptor has an empty directory. If acceptors are merely down,
        // the restored learner may still join a working cluster.
        self.voting_acceptors()
            .find(|node| node.state().is_some_and(|state| state.voting == Some(false)))?;
        let text = format!(
            "The directories of two clusters are mixed, so no leader can be elected: {} {} \
             restored for a new cluster, but {} still {} the data of the old one.",
            join_names(&restored),
            singular_or_plural(&restored, "was", "were"),
            join_names(&old),
            singular_or_plural(&old, "has", "have"),
        );
        let advice = format!(
            "Stop all nodes, move the {} of {} away, and start all nodes again. After `paxosd \
             restore FILE`, all other acceptors and learners must begin empty.",
            singular_or_plural(&old, "directory", "directories"),
            join_names(&old),
        );
        Some(finding(Kind::MixedDirectories, &old, text, advice))
    }

    /// Detects nodes that have the data of a different cluster than the other nodes.
    fn foreign_directories_finding(&self) -> Option<Finding> {
        let is_foreign = |node: &&QueriedNode| {
            let is_refused = node.state().is_some_and(|it| it.not_serving_because.is_some());
            has_data_directory(node) && is_in_same_named_cluster(node)
                || is_restored_learner(node) && is_refused
        };
        let foreign: Vec<&QueriedNode> = self.nodes.iter().filter(is_foreign).collect();
        if foreign.is_empty() {
            return None;
        }
        let text = format!(
            "The directories of two clusters are mixed: {} {} the data of another cluster that is \
             also called `{}`.",
            join_names(&foreign),
            singular_or_plural(&foreign, "has", "have"),
            self.plan.cluster,
        );
        let acceptor = foreign.iter().find(|node| node.is_voting_acceptor());
        let otherwise = match acceptor {
            Some(_) if self.quorum.have < self.quorum.need => {
                "If those are lost, `paxosd recover DIR` begins a new cluster with the directories \
                 of one of the two."
                    .to_owned()
            }
            Some(acceptor) => {
                match self.machine_of(acceptor).filter(|_| self.was_started_with_etcd_flags()) {
                    // Advise replacing the machine, not restarting it. With an empty directory and
                    // its old etcd flags, the cluster's first member would form a new cluster.
                    Some(machine) => format!("If those are lost, {}", self.replace_advice(machine)),
                    None => format!(
                        "If those are lost, start with empty ones, and run `paxosd members replace \
                     {}`.",
                        command_argument(acceptor)
                    ),
                }
            }
            None => "If those are lost, start with empty ones.".to_owned(),
        };
        let advice = format!(
            "Stop {}, and put the right directories back. {otherwise} If the addresses in the \
             configuration lead to another cluster, correct them instead.",
            join_names(&foreign)
        );
        Some(finding(Kind::MixedDirectories, &foreign, text, advice))
    }
}

/// Returns the advice for an acceptor that is a member, but does not vote with its directory.
pub(super) fn directory_advice(acceptor: &QueriedNode) -> String {
    let command = format!("`paxosd members replace {}`", command_argument(acceptor));
    if is_excluded_as(acceptor, Exclusion::Replaced) {
        format!(
            "The other acceptors readmit it after `acceptor.replace_after_ms`, if they are a \
             quorum without it. If that setting is 0, run {command}."
        )
    } else if is_excluded_as(acceptor, Exclusion::ReplacedOnRootDisk) {
        format!(
            "If its volume is not mounted, mount it and restart the acceptor. If this directory is \
             the right one, run {command}."
        )
    } else {
        format!(
            "If its directory was replaced, put the right one back. If it is lost, start the \
             acceptor with an empty one and run {command}. Never copy the directory of another one."
        )
    }
}

/// Returns whether an acceptor gives `exclusion` as the reason why it does not vote.
fn is_excluded_as(acceptor: &QueriedNode, exclusion: Exclusion) -> bool {
    let reason = acceptor.state().and_then(|state| state.not_voting_because.as_ref());
    reason.is_some_and(|reason| reason.ends_with(exclusion.reason()))
}

/// Returns whether a node belongs to another cluster with the same name.
pub(super) const fn is_in_same_named_cluster(node: &QueriedNode) -> bool {
    matches!(node.result, Err(QueryFailure::Foreign(OtherCluster::Epoch { .. })))
}

/// Returns whether the node's role stores data on disk.
const fn has_data_directory(node: &QueriedNode) -> bool {
    matches!(node.target.role, Role::Acceptor | Role::Learner)
}

/// Returns whether a node has been part of a working cluster.
fn was_in_working_cluster(node: &QueriedNode) -> bool {
    let Some(report) = node.report() else { return false };
    let state = &report.state;
    match node.target.role {
        // An acceptor stores the first epoch before the cluster has agreed on it, so a stored epoch
        // proves nothing. Only a Paxos promise to a proposer proves that the cluster has really
        // worked.
        Role::Acceptor => {
            state.voting == Some(true)
                && state.highest_promised_number.is_some_and(|ballot| ballot > 0)
        }
        Role::Proposer | Role::Learner => {
            !node.fails_health_check(EPOCH_CHECK_NAME)
                && (state.epoch_number > 0 || report.epoch.is_some())
        }
        Role::Client => false,
    }
}

/// Returns whether a node is a learner with data but no epoch, as after `paxosd restore` or
/// `paxosd recover`.
fn is_restored_learner(node: &QueriedNode) -> bool {
    let has_data = node.state().is_some_and(|state| {
        state.delivered_slot.or(state.delivered_index).is_some_and(|position| position > 0)
    });
    node.target.role == Role::Learner && has_data && node.fails_health_check(EPOCH_CHECK_NAME)
}
