//! Checks that the cluster would survive the loss of any one machine. The status report promises
//! that when it says "All is well".
//!
//! The other checks look for known faults. These checks demand positive evidence instead, so they
//! also catch faults that nobody has thought of. They run when no other check gives a warning.

use std::collections::BTreeSet;

use paxosd_core::types::Role;

use super::words::{command_argument, join_names, singular_or_plural};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::QueriedNode;
use crate::cluster::{Finding, Severity};

/// A cluster with fewer machines or acceptors than this is not expected to survive the loss of a
/// machine.
const REDUNDANT_MACHINES_MIN: usize = 3;

/// The kinds of warnings that describe the last few minutes, and not a present fault. Other
/// warnings suppress the redundancy checks in this module, but these do not.
const KINDS_ABOUT_PAST_EVENTS: [Kind; 2] = [Kind::Restarts, Kind::LeaderChanges];

/// The kinds of findings that mean that learners are behind. A missing link between nodes can be
/// the cause, so the links are still checked when one of these is reported.
const LAGGING_LEARNER_KINDS: [Kind; 3] =
    [Kind::JournalsFull, Kind::JournalsFilling, Kind::LearnerBehind];

impl ClusterView<'_> {
    /// Checks that the cluster would survive the loss of any one machine. Mostly skipped if another
    /// check already gives a warning.
    pub(super) fn check_redundancy(&self, found: &mut Findings) {
        let has = |all: &[Finding], kinds: &[Kind]| {
            all.iter().any(|finding| kinds.iter().any(|kind| finding.kind == kind.word()))
        };
        let warns = |all: &[Finding]| {
            let mut serious = all.iter().filter(|finding| finding.severity != Severity::Info);
            serious.any(|finding| {
                KINDS_ABOUT_PAST_EVENTS.iter().all(|kind| finding.kind != kind.word())
            })
        };
        let has_confirmed_warning = warns(&found.confirmed);
        let has_tentative_warning = warns(&found.tentative);
        let lags = has(&found.confirmed, &LAGGING_LEARNER_KINDS)
            || has(&found.tentative, &LAGGING_LEARNER_KINDS);
        if !has_confirmed_warning {
            found.confirmed.extend(self.no_spare_machine_finding());
        }
        if !has_confirmed_warning && !has_tentative_warning {
            found.tentative.extend(self.link_down_finding());
            found.tentative.extend(self.members_outside_newest_epoch_finding());
        } else if lags {
            found.tentative.extend(self.link_down_finding());
        }
    }

    /// Reports missing links between running nodes. This includes links that the current leader
    /// does not use, because they will be needed when that leader fails.
    fn link_down_finding(&self) -> Option<Finding> {
        let lacks_link = |from: &QueriedNode, to: &QueriedNode| {
            let linked = from.state().and_then(|state| state.linked.as_ref());
            let is_missing = linked.is_some_and(|ids| !ids.contains(&to.target.id.get().into()));
            is_missing
                && from.target.id != to.target.id
                && do_roles_exchange_messages(from.target.role, to.target.role)
        };
        let is_unreached = |to: &&QueriedNode| {
            !to.is_unreachable() && self.nodes.iter().any(|from| lacks_link(from, to))
        };
        let unreached: Vec<&QueriedNode> = self.nodes.iter().filter(is_unreached).collect();
        let is_caller = |from: &&QueriedNode| unreached.iter().any(|to| lacks_link(from, to));
        let callers: Vec<&QueriedNode> = self.nodes.iter().filter(is_caller).collect();
        let first = callers.first()?;
        let text = format!(
            "{} {} no link to {}. The cluster may need it when a machine fails.",
            join_names(&callers),
            singular_or_plural(&callers, "has", "have"),
            join_names(&unreached),
        );
        let advice = format!(
            "Check the network and the firewalls between them. Give all nodes the same file. If \
             this lasts, `paxosd logs {}` says why a link is down.",
            command_argument(first)
        );
        Some(finding(Kind::LinkDown, &unreached, text, advice))
    }

    /// Reports member acceptors and learners that pass their health checks, but give no evidence
    /// that they are working in the newest epoch.
    fn members_outside_newest_epoch_finding(&self) -> Option<Finding> {
        let newest =
            self.nodes.iter().filter_map(QueriedNode::state).map(|it| it.epoch_number).max()?;
        let is_out = |node: &&QueriedNode| {
            let Some(state) = node.state() else { return false };
            let works = match node.target.role {
                Role::Acceptor => state.voting == Some(true),
                Role::Learner => state.delivered_index.is_some(),
                Role::Proposer | Role::Client => return false,
            };
            // Check only members that report enough for this check. Nodes of older versions do not,
            // and are recognized by the missing field `linked`.
            let must_know = node.target.votes && state.linked.is_some();
            must_know && (!works || state.epoch_number < newest)
        };
        let nodes: Vec<&QueriedNode> = self.nodes.iter().filter(is_out).collect();
        let first = nodes.first()?;
        let text = format!(
            "{} {} not joined the newest members yet.",
            join_names(&nodes),
            singular_or_plural(&nodes, "has", "have")
        );
        let advice = format!(
            "`paxosd logs {}` shows what it did. If this lasts, restart {}.",
            command_argument(first),
            first.target.name
        );
        Some(finding(Kind::NodeUnhealthy, &nodes, text, advice))
    }

    /// Returns the finding for the first host whose loss the cluster would not survive.
    fn no_spare_machine_finding(&self) -> Option<Finding> {
        let hosts: BTreeSet<&String> = self.nodes.iter().map(|it| &it.target.api.host).collect();
        let expected = self.plan.machines.len().max(self.voting_acceptors().count());
        if hosts.len().min(expected) < REDUNDANT_MACHINES_MIN {
            return None;
        }
        let roles = [Role::Acceptor, Role::Learner, Role::Proposer];
        let mut losses =
            roles.into_iter().flat_map(|role| hosts.iter().map(move |host| (role, *host)));
        losses.find_map(|(role, host)| self.host_loss_finding(host, role))
    }

    /// Returns a finding if too few nodes of `role` would be left without `host`.
    fn host_loss_finding(&self, host: &str, role: Role) -> Option<Finding> {
        let counts = |node: &&QueriedNode| role == Role::Proposer || node.target.votes;
        let (lost, left): (Vec<&QueriedNode>, Vec<&QueriedNode>) =
            self.with_role(role).filter(counts).partition(|node| node.target.api.host == host);
        let majority = usize::midpoint(lost.len(), left.len()) + 1;
        let (need, consequence) = match role {
            Role::Acceptor => (majority, "too few acceptors vote"),
            Role::Learner if left.is_empty() => (1, "the old writes are lost"),
            // If the nodes are not grouped into machines, the cluster may have just two learners,
            // and simply restart a lost one. So do not demand a surviving majority of learners.
            Role::Learner if self.plan.machines.is_empty() => return None,
            Role::Learner => (majority, "the acceptors' journals fill up"),
            Role::Proposer | Role::Client => (1, "nobody can lead"),
        };
        if left.iter().filter(|node| node.is_healthy()).count() >= need {
            return None;
        }
        let name = self.machine_of(lost.first()?).map_or(host, |machine| &machine.name);
        let text = format!("If {name} fails, {consequence}: it has {}.", join_names(&lost));
        let advice = format!("Spread the {role}s over more machines, and make them members.");
        Some(finding(Kind::NoSpareMachine, &lost, text, advice))
    }
}

/// Returns whether nodes of these roles exchange protocol messages.
const fn do_roles_exchange_messages(one: Role, other: Role) -> bool {
    !matches!((one, other), (Role::Acceptor | Role::Client, Role::Acceptor | Role::Client))
}
