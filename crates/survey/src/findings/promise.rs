//! Checks what "All is well" promises: the cluster would go on without any one machine.
//!
//! The other findings look for known faults. These checks ask for proof instead, so they also catch
//! a fault that nobody has thought of. They run when nothing else gives a warning.

use std::collections::BTreeSet;

use paxosd_core::types::Role;

use super::words::{all_of, argument, verb};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::AskedNode;
use crate::cluster::{Finding, Severity};

/// With fewer machines or acceptors, nobody expects the cluster to survive a loss.
const REDUNDANT_FROM: usize = 3;

/// These warnings are about the last minutes, and explain nothing about the present.
const PAST: [Kind; 2] = [Kind::Restarts, Kind::LeaderChanges];

/// A missing link can be the cause of these.
const LAGS: [Kind; 3] = [Kind::JournalsFull, Kind::JournalsFilling, Kind::LearnerBehind];

impl ClusterView<'_> {
    pub(super) fn promise(&self, found: &mut Findings) {
        let has = |all: &[Finding], kinds: &[Kind]| {
            all.iter().any(|it| kinds.iter().any(|kind| it.kind == kind.word()))
        };
        let warns = |all: &[Finding]| {
            let mut serious = all.iter().filter(|it| it.severity != Severity::Info);
            serious.any(|it| PAST.iter().all(|kind| it.kind != kind.word()))
        };
        let (is_certain, is_doubtful) = (warns(&found.certain), warns(&found.doubtful));
        let lags = has(&found.certain, &LAGS) || has(&found.doubtful, &LAGS);
        if !is_certain {
            found.certain.extend(self.no_spare_machine());
        }
        if !is_certain && !is_doubtful {
            found.doubtful.extend(self.link_down());
            found.doubtful.extend(self.out_of_step());
        } else if lags {
            found.doubtful.extend(self.link_down());
        }
    }

    /// The links that the present leader does not need are needed when it fails.
    fn link_down(&self) -> Option<Finding> {
        let lacks = |from: &AskedNode, to: &AskedNode| {
            let linked = from.state().and_then(|state| state.linked.as_ref());
            let is_missing = linked.is_some_and(|ids| !ids.contains(&to.target.id.get().into()));
            is_missing && from.target.id != to.target.id && talk(from.target.role, to.target.role)
        };
        let is_unreached =
            |to: &&AskedNode| !to.is_silent() && self.nodes.iter().any(|from| lacks(from, to));
        let unreached: Vec<&AskedNode> = self.nodes.iter().filter(is_unreached).collect();
        let is_caller = |from: &&AskedNode| unreached.iter().any(|to| lacks(from, to));
        let callers: Vec<&AskedNode> = self.nodes.iter().filter(is_caller).collect();
        let first = callers.first()?;
        let text = format!(
            "{} {} no link to {}. The cluster may need it when a machine fails.",
            all_of(&callers),
            verb(&callers, "has", "have"),
            all_of(&unreached),
        );
        let advice = format!(
            "Check the network and the firewalls between them. Give all nodes the same file. If \
             this lasts, `paxosd logs {}` says why a link is down.",
            argument(first)
        );
        Some(finding(Kind::LinkDown, &unreached, text, advice))
    }

    /// The members that call themselves healthy, but do not show that they take part.
    fn out_of_step(&self) -> Option<Finding> {
        let newest =
            self.nodes.iter().filter_map(AskedNode::state).map(|it| it.epoch_number).max()?;
        let is_out = |seen: &&AskedNode| {
            let Some(state) = seen.state() else { return false };
            let works = match seen.target.role {
                Role::Acceptor => state.voting == Some(true),
                Role::Learner => state.delivered_index.is_some(),
                Role::Proposer | Role::Client => return false,
            };
            // Older programs tell less.
            let must_know = seen.target.votes && state.linked.is_some();
            must_know && (!works || state.epoch_number < newest)
        };
        let nodes: Vec<&AskedNode> = self.nodes.iter().filter(is_out).collect();
        let first = nodes.first()?;
        let text = format!(
            "{} {} not joined the newest members yet.",
            all_of(&nodes),
            verb(&nodes, "has", "have")
        );
        let advice = format!(
            "`paxosd logs {}` shows what it did. If this lasts, restart {}.",
            argument(first),
            first.target.name
        );
        Some(finding(Kind::NodeUnhealthy, &nodes, text, advice))
    }

    /// The first host that the cluster cannot do without.
    fn no_spare_machine(&self) -> Option<Finding> {
        let hosts: BTreeSet<&String> = self.nodes.iter().map(|it| &it.target.api.host).collect();
        let expected = self.plan.machines.len().max(self.members().count());
        if hosts.len().min(expected) < REDUNDANT_FROM {
            return None;
        }
        let roles = [Role::Acceptor, Role::Learner, Role::Proposer];
        let mut losses = roles.into_iter().flat_map(|role| hosts.iter().map(move |it| (role, *it)));
        losses.find_map(|(role, host)| self.loss_of(host, role))
    }

    /// The finding if too few nodes of `role` are left without `host`.
    fn loss_of(&self, host: &str, role: Role) -> Option<Finding> {
        let counts = |seen: &&AskedNode| role == Role::Proposer || seen.target.votes;
        let (lost, left): (Vec<&AskedNode>, Vec<&AskedNode>) =
            self.with_role(role).filter(counts).partition(|seen| seen.target.api.host == host);
        let majority = usize::midpoint(lost.len(), left.len()) + 1;
        let (need, consequence) = match role {
            Role::Acceptor => (majority, "too few acceptors vote"),
            Role::Learner if left.is_empty() => (1, "the old writes are lost"),
            // A file of single nodes may have two learners, and start a lost one again.
            Role::Learner if self.plan.machines.is_empty() => return None,
            Role::Learner => (majority, "the acceptors' journals fill up"),
            Role::Proposer | Role::Client => (1, "nobody can lead"),
        };
        if left.iter().filter(|seen| seen.is_healthy()).count() >= need {
            return None;
        }
        let name = self.machine_of(lost.first()?).map_or(host, |machine| &machine.name);
        let text = format!("If {name} fails, {consequence}: it has {}.", all_of(&lost));
        let advice = format!("Spread the {role}s over more machines, and make them members.");
        Some(finding(Kind::NoSpareMachine, &lost, text, advice))
    }
}

/// Whether nodes of these roles send each other messages of the protocol.
const fn talk(one: Role, other: Role) -> bool {
    !matches!((one, other), (Role::Acceptor | Role::Client, Role::Acceptor | Role::Client))
}
