//! Problems that stop writes or reads, or soon will.

use std::collections::BTreeSet;

use paxosd_core::types::Role;

use super::words::{describe_problems, join_names, node_names, singular_or_plural};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::{ACCESS_CHECK_NAME, QueriedNode, QueryFailure};
use crate::cluster::{Finding, Severity};

/// The words that describe unhealthy acceptors in a message, in singular and plural.
const NOT_VOTING_PHRASES: (&str, &str) = ("does not vote", "do not vote");

/// The words that describe unhealthy nodes other than acceptors in a message, in singular and
/// plural.
const NOT_SERVING_PHRASES: (&str, &str) = ("does not serve", "do not serve");

/// A growing journal causes a warning when it is at least this percentage full.
const JOURNAL_WARNING_PERCENT: u64 = 50;

/// A sync that takes this long counts as hanging, because a write with the default timeout would
/// expire first.
const HUNG_SYNC_MS: u64 = 5000;

impl ClusterView<'_> {
    /// Returns whether a write would succeed now.
    pub(crate) fn can_write(&self) -> bool {
        let has_healthy_learner = self.with_role(Role::Learner).any(QueriedNode::is_healthy);
        self.leader.is_some()
            && self.has_quorum()
            && !self.do_full_journals_block_writes()
            && !self.do_full_disks_block_writes()
            && self.hanging_disks_finding().is_none()
            && has_healthy_learner
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.quorum.have >= self.quorum.need
    }

    /// Reports the problems that currently stop writes or reads, such as a missing quorum or
    /// leader.
    pub(super) fn check_write_blockers(&self, found: &mut Findings) {
        let mixed = self.mixed_directories_finding();
        let unformed = self.not_formed_finding();
        let is_formed = unformed.is_none();
        if !self.has_quorum() && mixed.is_none() {
            let cause = unformed.or_else(|| self.acceptors_lost_finding());
            found.confirmed.push(cause.unwrap_or_else(|| self.no_quorum_finding()));
        } else {
            found.confirmed.extend(mixed.into_iter().chain(unformed));
        }
        let proposers: Vec<&QueriedNode> = self.with_role(Role::Proposer).collect();
        if proposers.iter().all(|node| node.report().is_none()) && !proposers.is_empty() {
            let text = format!(
                "There is no leader, because {}.",
                describe_problems(&proposers, NOT_SERVING_PHRASES)
            );
            found.confirmed.push(finding(
                Kind::NoProposer,
                &proposers,
                text,
                self.start_advice(&proposers, 1),
            ));
        } else if self.leader.is_none() && is_formed && self.has_quorum() {
            found.confirmed.push(self.no_leader_finding(&proposers));
        }
        if self.has_quorum() && self.do_full_journals_block_writes() {
            found.confirmed.push(self.journals_full_finding());
        }
        found.confirmed.extend(self.hanging_disks_finding());
        let consequence = "Writes are not confirmed, and nothing can be read.";
        found.confirmed.extend(self.no_healthy_node_finding(
            Role::Learner,
            Kind::NoLearner,
            consequence,
        ));
        let consequence = "Programs that call a client cannot write or read.";
        found.confirmed.extend(self.no_healthy_node_finding(
            Role::Client,
            Kind::NoClient,
            consequence,
        ));
    }

    /// Returns a finding if every quorum needs an acceptor whose disk sync hangs.
    pub(super) fn hanging_disks_finding(&self) -> Option<Finding> {
        let sync_ms = |node: &QueriedNode| node.state().map_or(0, |it| it.sync_ms);
        let voting = self.voting_acceptors().filter(|node| node.is_healthy());
        let hung: Vec<_> = voting.filter(|node| sync_ms(node) >= HUNG_SYNC_MS).collect();
        let ms = hung.iter().map(|node| sync_ms(node)).min()?;
        let stops = self.has_quorum() && self.quorum.have < self.quorum.need + hung.len();
        let text =
            format!("Writes time out, because a sync takes {ms} ms on {}.", join_names(&hung));
        let advice = "Check these disks and the kernel's log. Writes go on when a sync ends.";
        let found = finding(Kind::SlowDisk, &hung, text, advice).with_value(ms);
        stops.then_some(Finding { severity: Severity::Error, ..found })
    }

    /// Returns the member acceptors that are down or unhealthy.
    fn missing_acceptors(&self) -> Vec<&QueriedNode> {
        self.voting_acceptors().filter(|node| !node.is_healthy()).collect()
    }

    /// Returns the finding for a new cluster that has not formed yet, because it needs all
    /// acceptors and learners to run.
    fn not_formed_finding(&self) -> Option<Finding> {
        let is_new = |node: &QueriedNode| {
            let state = node.state();
            state.is_some_and(|state| {
                state.voting == Some(false) && state.not_voting_because.is_none()
            })
        };
        let has_voter = self
            .voting_acceptors()
            .any(|node| node.state().is_some_and(|state| state.voting == Some(true)));
        if has_voter || self.has_cluster_ever_formed() || !self.voting_acceptors().any(is_new) {
            return None;
        }
        if let Some(finding) = self
            .restores_differ_finding()
            .or_else(|| self.users_outdated_finding())
            .or_else(|| self.failed_restore_finding())
            .or_else(|| self.cluster_not_found_finding())
        {
            return Some(finding);
        }
        let mut missing: Vec<&QueriedNode> =
            self.missing_acceptors().into_iter().filter(|node| !is_new(node)).collect();
        if missing.is_empty() {
            missing.extend(self.with_role(Role::Learner).filter(|node| node.report().is_none()));
        }
        if missing.is_empty() {
            let text =
                "The new cluster does not work yet, although all acceptors and learners run.";
            let advice = "A proposer must reach all of them. If this lasts, `paxosd logs` shows \
                          what the proposers wait for. After a restore on each machine, all must \
                          have the same backup and the same options.";
            return Some(finding(Kind::NotFormed, &[], text.to_owned(), advice));
        }
        let text = format!(
            "The new cluster does not work yet, because {}.",
            describe_problems(&missing, NOT_VOTING_PHRASES)
        );
        let advice = self.start_advice(&missing, usize::MAX)
            + " The first time, all acceptors and learners must run.";
        Some(finding(Kind::NotFormed, &missing, text, advice))
    }

    fn no_quorum_finding(&self) -> Finding {
        let missing = self.missing_acceptors();
        let what =
            if self.leader.is_some() { "Nothing can be written" } else { "There is no leader" };
        let text = format!("{what}, because {}.", describe_problems(&missing, NOT_VOTING_PHRASES));
        let silent: Vec<&QueriedNode> =
            missing.iter().copied().filter(|node| node.is_unreachable()).collect();
        let lacking = self.quorum.need - self.quorum.have;
        let mut advice = match silent.len() {
            0 => "Repair these acceptors; their own findings say how.".to_owned(),
            some if some < lacking => {
                format!(
                    "{} Repair the others too; their own findings say how.",
                    self.start_advice(&silent, lacking)
                )
            }
            _ => self.start_advice(&silent, lacking),
        };
        if missing.len() > 1
            && silent.iter().any(|node| matches!(node.result, Err(QueryFailure::Down)))
        {
            advice += " If most acceptors are lost for good, `paxosd recover DIR` begins a new \
                       cluster with what is left.";
        }
        finding(Kind::NoQuorum, &missing, text, advice)
    }

    /// Returns the finding for a cluster with a quorum but without a leader. Either the proposers
    /// are electing one, or they cannot reach the acceptors.
    fn no_leader_finding(&self, proposers: &[&QueriedNode]) -> Finding {
        let members = self.voting_acceptors().count();
        let reaches_quorum = |node: &&&QueriedNode| {
            let missing = node.state().map_or(0, |state| state.missing_acceptors.len());
            members.saturating_sub(missing) >= self.quorum.need
        };
        let answering: Vec<&QueriedNode> =
            proposers.iter().copied().filter(|node| node.report().is_some()).collect();
        let refusing: Vec<&QueriedNode> = proposers
            .iter()
            .copied()
            .filter(|it| it.fails_health_check(ACCESS_CHECK_NAME))
            .collect();
        if !refusing.is_empty() {
            let text =
                format!("No leader is known, because {} cannot be asked.", join_names(&refusing));
            let advice = "Give all nodes the same key, tokens and CA, and valid certificates.";
            return finding(Kind::NoLeader, &refusing, text, advice);
        }
        if answering.iter().any(|node| reaches_quorum(&node)) {
            let text = "There is no leader. The proposers are electing one.".to_owned();
            let advice = "Look again in a moment. If there is still none, `paxosd logs` shows why.";
            return finding(Kind::NoLeader, &answering, text, advice);
        }
        let text = format!(
            "There is no leader, because {} {} enough acceptors.",
            join_names(&answering),
            singular_or_plural(&answering, "does not reach", "do not reach"),
        );
        let advice = "Check the network and the firewalls between proposers and acceptors. With \
                      tokens or TLS, check that all nodes have the same key and CA.";
        finding(Kind::NoLeader, &answering, text, advice)
    }

    fn is_journal_full(&self, acceptor: &QueriedNode) -> bool {
        let bytes = acceptor.state().map_or(0, |state| state.journal_bytes);
        self.plan.journal_bytes_max > 0 && bytes >= self.plan.journal_bytes_max
    }

    /// Returns whether full journals make the leader refuse writes. This must match the rule that
    /// the leader applies.
    fn do_full_journals_block_writes(&self) -> bool {
        let healthy = || self.voting_acceptors().filter(|node| node.is_healthy());
        let open = healthy().filter(|node| !self.is_journal_full(node)).count();
        healthy().any(|node| self.is_journal_full(node)) && open < self.quorum.need
    }

    /// Returns the learners that keep the acceptors from trimming their journals.
    fn lagging_learners(&self) -> Vec<&QueriedNode> {
        let states = self.voting_acceptors().filter_map(QueriedNode::state);
        let names: BTreeSet<&String> = states.flat_map(|state| &state.lagging_learners).collect();
        names.into_iter().filter_map(|name| self.node_named(name)).collect()
    }

    pub(super) fn journals_full_finding(&self) -> Finding {
        let lagging = self.lagging_learners();
        let reason = describe_problems(&lagging, ("is behind", "are behind"));
        let reason = if reason.is_empty() { "learners were away".to_owned() } else { reason };
        let text =
            format!("Writes are refused: the acceptors' journals are full, because {reason}.");
        finding(Kind::JournalsFull, &lagging, text, self.lagging_learners_advice(&lagging))
    }

    /// Returns the advice on how to let the acceptors trim their journals again.
    fn lagging_learners_advice(&self, lagging: &[&QueriedNode]) -> String {
        let silent: Vec<&QueriedNode> =
            lagging.iter().copied().filter(|node| node.is_unreachable()).collect();
        if silent.is_empty() {
            return "Wait until the learners have caught up. If they do not, look at their disks."
                .to_owned();
        }
        let start = format!(
            "{} If {} lost for good, start {} empty",
            self.start_advice(&silent, usize::MAX),
            singular_or_plural(&silent, "its disk is", "their disks are"),
            singular_or_plural(&silent, "it", "them"),
        );
        if !self.plan.machines.is_empty() {
            return format!(
                "{start}, or run `paxosd members remove {}`.",
                self.members_command_arguments(&silent)
            );
        }
        // Suggest adding learners, not removing the lost ones. Adding needs only an edit of the
        // configuration file, and no user permission. Also, a removal would leave fewer copies of
        // the data.
        let counted = self.with_role(Role::Learner).filter(|node| node.target.votes).count();
        let (learners, them) = match (2 * silent.len() + 1).saturating_sub(counted) {
            1 if counted == 2 => ("a third learner".to_owned(), "it"),
            0 | 1 => ("a learner".to_owned(), "it"),
            lacking => (format!("{lacking} learners"), "them"),
        };
        if self.running_controller().is_some() {
            return format!(
                "{start}. Or add {learners} to `nodes:` with `kubectl -n paxos edit configmap \
                 paxos-config`, and the controller starts {them}."
            );
        }
        format!(
            "{start}. Or add {learners} to `nodes:` in the configuration, and start {them}. On \
             Kubernetes, edit config/cluster.yaml and run `./deploy-paxos-k8s.sh {}`.",
            node_names(&silent)
                .iter()
                .flat_map(|name| ["--without", name])
                .collect::<Vec<_>>()
                .join(" ")
        )
    }

    /// Returns a finding if `role` has no healthy node.
    fn no_healthy_node_finding(
        &self,
        role: Role,
        kind: Kind,
        consequence: &str,
    ) -> Option<Finding> {
        let nodes: Vec<&QueriedNode> = self.with_role(role).collect();
        if nodes.is_empty()
            || nodes.iter().any(|node| node.is_healthy() || self.is_waiting_for_cluster(node))
        {
            return None;
        }
        let text = format!(
            "No {role} serves, because {}. {consequence}",
            describe_problems(&nodes, NOT_SERVING_PHRASES)
        );
        let silent: Vec<&QueriedNode> =
            nodes.iter().copied().filter(|node| node.is_unreachable()).collect();
        let advice = match silent[..] {
            [] => "Repair one of them; their own findings say how.".to_owned(),
            [..] => self.start_advice(&silent, 1),
        };
        Some(finding(kind, &nodes, text, advice))
    }

    /// Reports the problems that could soon stop writes: no acceptor to spare, or journals that are
    /// filling up.
    pub(super) fn check_write_risks(&self, found: &mut Findings) {
        let missing = self.missing_acceptors();
        if !missing.is_empty()
            && self.quorum.have == self.quorum.need
            && !self.do_full_disks_block_writes()
            && self.not_formed_finding().is_none()
        {
            let text = format!(
                "If one more acceptor fails, nothing can be written: {}.",
                describe_problems(&missing, NOT_VOTING_PHRASES)
            );
            let silent: Vec<&QueriedNode> =
                missing.iter().copied().filter(|node| node.is_unreachable()).collect();
            let advice = match silent[..] {
                [] => "Repair it if you can; its own finding says how.".to_owned(),
                [..] => self.start_or_network_advice(&silent),
            };
            found.confirmed.push(finding(Kind::NoSpareAcceptor, &missing, text, advice));
        }
        if let Some(max) = self.plan.journal_bytes_max.checked_div(100).filter(|max| *max > 0) {
            let bytes = self
                .voting_acceptors()
                .filter_map(QueriedNode::state)
                .map(|state| state.journal_bytes)
                .max();
            let percent = bytes.unwrap_or(0) / max;
            let lagging = self.lagging_learners();
            if percent >= JOURNAL_WARNING_PERCENT
                && !lagging.is_empty()
                && !self.do_full_journals_block_writes()
            {
                let text = format!(
                    "The acceptors' journals are {percent}% full, because {}. When they are full, \
                     writes are refused.",
                    describe_problems(&lagging, ("is behind", "are behind"))
                );
                let advice = self.lagging_learners_advice(&lagging);
                let finding = finding(Kind::JournalsFilling, &lagging, text, advice);
                found.tentative.push(finding.with_value(percent));
            }
        }
    }
}
