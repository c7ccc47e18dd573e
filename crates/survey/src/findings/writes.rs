//! Problems that stop writes or reads, or soon will.

use std::collections::BTreeSet;

use paxosd_core::types::Role;

use super::words::{all_of, because, names, verb};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::{ACCESS, AskedNode, Silence};
use crate::cluster::{Finding, Severity};

/// The phrase for unhealthy acceptors, in singular and plural.
const NO_VOTE: (&str, &str) = ("does not vote", "do not vote");

/// The phrase for other unhealthy nodes, in singular and plural.
const NO_SERVICE: (&str, &str) = ("does not serve", "do not serve");

/// A growing journal causes a warning when it is at least this percentage full.
const FILLING_PERCENT: u64 = 50;

/// A sync that takes this long counts as hanging, because a write with the default timeout would
/// expire first.
const HUNG_SYNC_MS: u64 = 5000;

impl ClusterView<'_> {
    /// Returns whether a write would succeed now.
    pub(crate) fn can_write(&self) -> bool {
        let has_healthy_learner = self.with_role(Role::Learner).any(AskedNode::is_healthy);
        self.leader.is_some()
            && self.has_quorum()
            && !self.are_journals_full()
            && !self.are_disks_full()
            && self.disks_hang().is_none()
            && has_healthy_learner
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.quorum.have >= self.quorum.need
    }

    pub(super) fn stops_writes(&self, found: &mut Findings) {
        let mixed = self.mixed_directories();
        let formed = self.not_formed();
        let is_formed = formed.is_none();
        if !self.has_quorum() && mixed.is_none() {
            let cause = unformed.or_else(|| self.acceptors_lost());
            found.certain.push(cause.unwrap_or_else(|| self.no_quorum()));
        } else {
            found.certain.extend(mixed.into_iter().chain(unformed));
        }
        let proposers: Vec<&AskedNode> = self.with_role(Role::Proposer).collect();
        if proposers.iter().all(|seen| seen.report().is_none()) && !proposers.is_empty() {
            let text = format!("There is no leader, because {}.", because(&proposers, NO_SERVICE));
            found.certain.push(finding(
                Kind::NoProposer,
                &proposers,
                text,
                self.start(&proposers, 1),
            ));
        } else if self.leader.is_none() && is_formed && self.has_quorum() {
            found.certain.push(self.no_leader(&proposers));
        }
        if self.has_quorum() && self.are_journals_full() {
            found.certain.push(self.journals_full());
        }
        found.certain.extend(self.disks_hang());
        let consequence = "Writes are not confirmed, and nothing can be read.";
        found.certain.extend(self.nobody_serves(Role::Learner, Kind::NoLearner, consequence));
        let consequence = "Programs that call a client cannot write or read.";
        found.certain.extend(self.nobody_serves(Role::Client, Kind::NoClient, consequence));
    }

    /// Returns a finding if every quorum needs an acceptor whose disk sync hangs.
    pub(super) fn disks_hang(&self) -> Option<Finding> {
        let sync_ms = |seen: &AskedNode| seen.state().map_or(0, |it| it.sync_ms);
        let voting = self.members().filter(|seen| seen.is_healthy());
        let hung: Vec<_> = voting.filter(|seen| sync_ms(seen) >= HUNG_SYNC_MS).collect();
        let ms = hung.iter().map(|seen| sync_ms(seen)).min()?;
        let stops = self.has_quorum() && self.quorum.have < self.quorum.need + hung.len();
        let text = format!("Writes time out, because a sync takes {ms} ms on {}.", all_of(&hung));
        let advice = "Check these disks and the kernel's log. Writes go on when a sync ends.";
        let found = finding(Kind::SlowDisk, &hung, text, advice).with_value(ms);
        stops.then_some(Finding { severity: Severity::Error, ..found })
    }

    /// Returns the member acceptors that are down or unhealthy.
    fn missing(&self) -> Vec<&AskedNode> {
        self.members().filter(|seen| !seen.is_healthy()).collect()
    }

    /// Returns the finding for a new cluster that has not formed yet, because it needs all
    /// acceptors and learners to run.
    fn not_formed(&self) -> Option<Finding> {
        let is_new = |seen: &AskedNode| {
            let state = seen.state();
            state.is_some_and(|it| it.voting == Some(false) && it.not_voting_because.is_none())
        };
        let has_voter =
            self.members().any(|node| node.state().is_some_and(|state| state.voting == Some(true)));
        if has_voter || self.was_formed() || !self.members().any(is_new) {
            return None;
        }
        if let Some(finding) = self.cluster_not_found() {
            return Some(finding);
        }
        let mut missing: Vec<&AskedNode> =
            self.missing().into_iter().filter(|it| !is_new(it)).collect();
        if missing.is_empty() {
            missing.extend(self.with_role(Role::Learner).filter(|seen| seen.report().is_none()));
        }
        if missing.is_empty() {
            let text =
                "The new cluster does not work yet, although all acceptors and learners run.";
            let advice = "A proposer must reach all of them. If this lasts, `paxosd logs` shows \
                          what the proposers wait for. After a restore on each machine, all must \
                          have the same snapshot.";
            return Some(finding(Kind::NotFormed, &[], text.to_owned(), advice));
        }
        let text =
            format!("The new cluster does not work yet, because {}.", because(&missing, NO_VOTE));
        let advice = self.start(&missing, usize::MAX)
            + " The first time, all acceptors and learners must run.";
        Some(finding(Kind::NotFormed, &missing, text, advice))
    }

    fn no_quorum(&self) -> Finding {
        let missing = self.missing();
        let what =
            if self.leader.is_some() { "Nothing can be written" } else { "There is no leader" };
        let text = format!("{what}, because {}.", because(&missing, NO_VOTE));
        let silent: Vec<&AskedNode> =
            missing.iter().copied().filter(|seen| seen.is_silent()).collect();
        let lacking = self.quorum.need - self.quorum.have;
        let mut advice = match silent.len() {
            0 => "Repair these acceptors; their own findings say how.".to_owned(),
            some if some < lacking => {
                format!(
                    "{} Repair the others too; their own findings say how.",
                    self.start(&silent, lacking)
                )
            }
            _ => self.start(&silent, lacking),
        };
        if missing.len() > 1 && silent.iter().any(|it| matches!(it.answer, Err(Silence::Down))) {
            advice += " If most acceptors are lost for good, `paxosd recover DIR` begins a new \
                       cluster with what is left.";
        }
        finding(Kind::NoQuorum, &missing, text, advice)
    }

    /// Returns the finding for a cluster with a quorum but without a leader. Either the proposers
    /// are electing one, or they cannot reach the acceptors.
    fn no_leader(&self, proposers: &[&AskedNode]) -> Finding {
        let members = self.members().count();
        let reaches_quorum = |seen: &&&AskedNode| {
            let missing = seen.state().map_or(0, |state| state.missing_acceptors.len());
            members.saturating_sub(missing) >= self.quorum.need
        };
        let answering: Vec<&AskedNode> =
            proposers.iter().copied().filter(|seen| seen.report().is_some()).collect();
        let refusing: Vec<&AskedNode> =
            proposers.iter().copied().filter(|it| it.fails(ACCESS)).collect();
        if !refusing.is_empty() {
            let text =
                format!("No leader is known, because {} cannot be asked.", all_of(&refusing));
            let advice = "Give all nodes the same key, tokens and CA, and valid certificates.";
            return finding(Kind::NoLeader, &refusing, text, advice);
        }
        if answering.iter().any(|seen| reaches_quorum(&seen)) {
            let text = "There is no leader. The proposers are electing one.".to_owned();
            let advice = "Look again in a moment. If there is still none, `paxosd logs` shows why.";
            return finding(Kind::NoLeader, &answering, text, advice);
        }
        let text = format!(
            "There is no leader, because {} {} enough acceptors.",
            all_of(&answering),
            verb(&answering, "does not reach", "do not reach"),
        );
        let advice = "Check the network and the firewalls between proposers and acceptors. With \
                      tokens or TLS, check that all nodes have the same key and CA.";
        finding(Kind::NoLeader, &answering, text, advice)
    }

    fn is_full(&self, acceptor: &AskedNode) -> bool {
        let bytes = acceptor.state().map_or(0, |state| state.journal_bytes);
        self.plan.journal_bytes_max > 0 && bytes >= self.plan.journal_bytes_max
    }

    /// Returns whether full journals make the leader refuse writes. This must match the rule that
    /// the leader applies.
    fn are_journals_full(&self) -> bool {
        let healthy = || self.members().filter(|seen| seen.is_healthy());
        let open = healthy().filter(|seen| !self.is_full(seen)).count();
        healthy().any(|seen| self.is_full(seen)) && open < self.quorum.need
    }

    /// Returns the learners that keep the acceptors from trimming their journals.
    fn lagging(&self) -> Vec<&AskedNode> {
        let states = self.members().filter_map(AskedNode::state);
        let names: BTreeSet<&String> = states.flat_map(|state| &state.lagging_learners).collect();
        names.into_iter().filter_map(|name| self.named(name)).collect()
    }

    fn journals_full(&self) -> Finding {
        let lagging = self.lagging();
        let reason = because(&lagging, ("is behind", "are behind"));
        let reason = if reason.is_empty() { "learners were away".to_owned() } else { reason };
        let text =
            format!("Writes are refused: the acceptors' journals are full, because {reason}.");
        finding(Kind::JournalsFull, &lagging, text, self.help_learners(&lagging))
    }

    /// Returns the advice on how to let the acceptors trim their journals again.
    fn help_learners(&self, lagging: &[&AskedNode]) -> String {
        let silent: Vec<&AskedNode> =
            lagging.iter().copied().filter(|seen| seen.is_silent()).collect();
        if silent.is_empty() {
            return "Wait until the learners have caught up. If they do not, look at their disks."
                .to_owned();
        }
        let start = format!(
            "{} If {} lost for good, start {} empty",
            self.start(&silent, usize::MAX),
            verb(&silent, "its disk is", "their disks are"),
            verb(&silent, "it", "them"),
        );
        if !self.plan.machines.is_empty() {
            return format!("{start}, or run `paxosd members remove {}`.", self.whole(&silent));
        }
        // Suggest adding learners: an edit of the file needs no permission, and a removal would
        // leave fewer copies.
        let counted = self.with_role(Role::Learner).filter(|seen| seen.target.votes).count();
        let (learners, them) = match (2 * silent.len() + 1).saturating_sub(counted) {
            1 if counted == 2 => ("a third learner".to_owned(), "it"),
            0 | 1 => ("a learner".to_owned(), "it"),
            lacking => (format!("{lacking} learners"), "them"),
        };
        format!(
            "{start}. Or add {learners} to `nodes:` in the configuration, and start {them}. On \
             Kubernetes, edit config/cluster.yaml and run `./deploy-paxos-k8s.sh {}`.",
            names(&silent).iter().flat_map(|it| ["--without", it]).collect::<Vec<_>>().join(" ")
        )
    }

    /// Returns a finding if `role` has no healthy node.
    fn nobody_serves(&self, role: Role, kind: Kind, consequence: &str) -> Option<Finding> {
        let nodes: Vec<&AskedNode> = self.with_role(role).collect();
        if nodes.is_empty() || nodes.iter().any(|seen| seen.is_healthy() || self.is_waiting(seen)) {
            return None;
        }
        let text =
            format!("No {role} serves, because {}. {consequence}", because(&nodes, NO_SERVICE));
        let silent: Vec<&AskedNode> =
            nodes.iter().copied().filter(|seen| seen.is_silent()).collect();
        let advice = match silent[..] {
            [] => "Repair one of them; their own findings say how.".to_owned(),
            [..] => self.start(&silent, 1),
        };
        Some(finding(kind, &nodes, text, advice))
    }

    pub(super) fn stops_writes_soon(&self, found: &mut Findings) {
        let missing = self.missing();
        if !missing.is_empty()
            && self.quorum.have == self.quorum.need
            && !self.are_disks_full()
            && self.not_formed().is_none()
        {
            let text = format!(
                "If one more acceptor fails, nothing can be written: {}.",
                because(&missing, NO_VOTE)
            );
            let silent: Vec<&AskedNode> =
                missing.iter().copied().filter(|seen| seen.is_silent()).collect();
            let advice = match silent[..] {
                [] => "Repair it if you can; its own finding says how.".to_owned(),
                [..] => self.bring_back(&silent),
            };
            found.certain.push(finding(Kind::NoSpareAcceptor, &missing, text, advice));
        }
        if let Some(max) = self.plan.journal_bytes_max.checked_div(100).filter(|max| *max > 0) {
            let bytes =
                self.members().filter_map(AskedNode::state).map(|state| state.journal_bytes).max();
            let percent = bytes.unwrap_or(0) / max;
            let lagging = self.lagging();
            if percent >= FILLING_PERCENT && !lagging.is_empty() && !self.are_journals_full() {
                let text = format!(
                    "The acceptors' journals are {percent}% full, because {}. When they are full, \
                     writes are refused.",
                    because(&lagging, ("is behind", "are behind"))
                );
                let advice = self.help_learners(&lagging);
                let finding = finding(Kind::JournalsFilling, &lagging, text, advice);
                found.doubtful.push(finding.with_value(percent));
            }
        }
    }
}
