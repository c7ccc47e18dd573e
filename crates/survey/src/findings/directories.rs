//! Findings about lost or mixed-up data directories. Neither an election nor a restart fixes these
//! problems.

use paxosd_core::types::Role;
use paxosd_http::OtherCluster;

use super::words::{all_of, argument, verb};
use super::{ClusterView, Kind, finding};
use crate::ask::{AskedNode, EPOCH, Silence};
use crate::cluster::{Finding, Severity};

impl ClusterView<'_> {
    /// Returns whether the cluster has ever worked. If not, empty acceptors are new, and have not
    /// lost their data.
    pub(super) fn was_formed(&self) -> bool {
        self.nodes.iter().any(has_worked)
    }

    /// Returns a finding if too few acceptors still have their data to form a quorum.
    pub(super) fn acceptors_lost(&self) -> Option<Finding> {
        let has_lost = |seen: &&AskedNode| seen.state().is_some_and(|it| it.voting == Some(false));
        let lost: Vec<&AskedNode> = self.members().filter(has_lost).collect();
        let all = self.members().count();
        let need = self.quorum.need;
        if lost.is_empty() || all - lost.len() >= need || !self.was_formed() {
            return None;
        }
        let is_damaged = |seen: &&AskedNode| seen.state().is_some_and(|it| !it.files.is_sound());
        let (what, first) = if lost.iter().any(is_damaged) {
            ("cannot read", "Check the disks: if the errors pass, the cluster goes on by itself.")
        } else {
            let what = verb(&lost, "has lost", "have lost");
            (what, "If the old directories still exist, put them back.")
        };
        let text = format!(
            "Nothing can be written, and no leader can be elected: {} {what} {} data, and {need} \
             of {all} acceptors must vote.",
            all_of(&lost),
            verb(&lost, "its", "their"),
        );
        let learners = self.with_role(Role::Learner).filter(|seen| seen.report().is_some());
        let best = learners.max_by_key(|seen| seen.state().and_then(|it| it.delivered_index));
        let advice = format!(
            "{first} If not, stop all nodes and move the directories that are left into one \
             directory DIR. Then `paxosd recover DIR --name {}` begins a new cluster with their \
             data.",
            best.map_or("LEARNER", |seen| &seen.target.name)
        );
        Some(finding(Kind::AcceptorsLost, &lost, text, advice))
    }

    /// Returns a finding if nodes run with the directories of different clusters.
    pub(super) fn mixed_directories(&self) -> Option<Finding> {
        let found = self.forgotten_in_a_restore().or_else(|| self.foreign_directories())?;
        let severity = if self.can_write() { Severity::Warning } else { found.severity };
        Some(Finding { severity, ..found })
    }

    /// Detects an incomplete restore: a learner was restored and acceptors were emptied, but some
    /// nodes have kept their old data.
    fn forgotten_in_a_restore(&self) -> Option<Finding> {
        let restored: Vec<&AskedNode> =
            self.nodes.iter().filter(|seen| is_restored(seen)).collect();
        let old: Vec<&AskedNode> =
            self.nodes.iter().filter(|seen| has_directory(seen) && has_worked(seen)).collect();
        if restored.is_empty() || old.is_empty() || self.quorum.have >= self.quorum.need {
            return None;
        }
        // Require an emptied acceptor. If acceptors are merely down, the restored learner may still
        // join a working cluster.
        self.members().find(|seen| seen.state().is_some_and(|it| it.voting == Some(false)))?;
        let text = format!(
            "The directories of two clusters are mixed, so no leader can be elected: {} {} \
             restored for a new cluster, but {} still {} the data of the old one.",
            all_of(&restored),
            verb(&restored, "was", "were"),
            all_of(&old),
            verb(&old, "has", "have"),
        );
        let advice = format!(
            "Stop all nodes, move the {} of {} away, and start all nodes again. After `paxosd \
             restore FILE`, all other acceptors and learners must begin empty.",
            verb(&old, "directory", "directories"),
            all_of(&old),
        );
        Some(finding(Kind::MixedDirectories, &old, text, advice))
    }

    /// Detects nodes that have the data of a different cluster than the other nodes.
    fn foreign_directories(&self) -> Option<Finding> {
        let is_foreign = |seen: &&AskedNode| {
            let is_refused = seen.state().is_some_and(|it| it.not_serving_because.is_some());
            has_directory(seen) && is_of_a_namesake(seen) || is_restored(seen) && is_refused
        };
        let foreign: Vec<&AskedNode> = self.nodes.iter().filter(is_foreign).collect();
        if foreign.is_empty() {
            return None;
        }
        let text = format!(
            "The directories of two clusters are mixed: {} {} the data of another cluster that is \
             also called `{}`.",
            all_of(&foreign),
            verb(&foreign, "has", "have"),
            self.plan.cluster,
        );
        let acceptor = foreign.iter().find(|seen| seen.is_member());
        let otherwise = match acceptor {
            Some(_) if self.quorum.have < self.quorum.need => {
                "If those are lost, `paxosd recover DIR` begins a new cluster with the directories \
                 of one of the two."
                    .to_owned()
            }
            Some(acceptor) => match self.machine_of(acceptor).filter(|_| self.has_etcd_flags()) {
                // Advise a replacement: started empty with its old flags, the first member would
                // form a new cluster.
                Some(machine) => format!("If those are lost, {}", self.replace(machine)),
                None => format!(
                    "If those are lost, start with empty ones, and run `paxosd members replace \
                     {}`.",
                    argument(acceptor)
                ),
            },
            None => "If those are lost, start with empty ones.".to_owned(),
        };
        let advice = format!(
            "Stop {}, and put the right directories back. {otherwise} If the addresses in the \
             configuration lead to another cluster, correct them instead.",
            all_of(&foreign)
        );
        Some(finding(Kind::MixedDirectories, &foreign, text, advice))
    }
}

/// Returns whether a node belongs to another cluster with the same name.
pub(super) const fn is_of_a_namesake(seen: &AskedNode) -> bool {
    matches!(seen.answer, Err(Silence::Stranger(OtherCluster::Epoch { .. })))
}

const fn has_directory(seen: &AskedNode) -> bool {
    matches!(seen.target.role, Role::Acceptor | Role::Learner)
}

/// Returns whether a node has been part of a working cluster.
fn has_worked(seen: &AskedNode) -> bool {
    let Some(report) = seen.report() else { return false };
    let state = &report.state;
    match seen.target.role {
        // Acceptors store the first epoch before it is in force. Only a promise proves that the
        // epoch was in force.
        Role::Acceptor => {
            state.voting == Some(true) && state.highest_promised_number.is_some_and(|it| it > 0)
        }
        Role::Proposer | Role::Learner => {
            !seen.fails(EPOCH) && (state.epoch_number > 0 || report.epoch.is_some())
        }
        Role::Client => false,
    }
}

/// Returns whether a node is a learner with data but no epoch, as after `paxosd restore` or
/// `paxosd recover`.
fn is_restored(seen: &AskedNode) -> bool {
    let has_data = seen.state().is_some_and(|state| {
        state.delivered_slot.or(state.delivered_index).is_some_and(|it| it > 0)
    });
    seen.target.role == Role::Learner && has_data && seen.fails(EPOCH)
}
