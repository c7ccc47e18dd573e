//! Edits of the members in the configuration file. An edit reaches the proposers one by one. They
//! compare their files by gossip, and the leader changes the members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxosd_core::paxos::edits::{OtherNodes, REPORT_KEY};
use paxosd_core::paxos::proposer::{ChangeMembers, Members};
use paxosd_core::types::{Epoch, NodeId, Role};

use crate::host::{Arrival, Host, ids};
use crate::report::PROPOSERS;
use crate::rng::SimRng;
use crate::world::{Happening, World};

/// How often the proposers compare their files.
const COMPARE_EVERY: Duration = Duration::from_millis(200);

/// The name under which a report counts the changes that an edit has begun.
const FOLLOWED: &str = "change of members by the file";

/// The members in the configuration files of the proposers.
#[derive(Debug, Default)]
pub(crate) struct MemberFiles {
    /// What the file lists after each edit.
    edits: Vec<Members>,
    /// What each proposer's copy has listed since the first edit, in order.
    copies: BTreeMap<NodeId, Vec<Members>>,
}

impl World {
    /// The members in the file of a proposer.
    pub(crate) fn file_of(&self, proposer: NodeId) -> Members {
        let newest = self.files.copies.get(&proposer).and_then(|copies| copies.last());
        newest.cloned().unwrap_or_else(|| self.first_file())
    }

    /// Somebody edits the file. No edit removes a learner: together with a command, it could leave
    /// a single one, and the faults assume that there are two.
    pub(crate) fn edit_file(&mut self, rng: &mut SimRng) {
        if !self.budget.is_formed {
            return;
        }
        let mut members = self.any_members(rng);
        let before = self.files.edits.last().cloned().unwrap_or_else(|| self.first_file());
        members.learners.extend(before.learners);
        self.files.edits.push(members);
        for proposer in ids(PROPOSERS, self.options.proposers, |id| id) {
            let after = rng.fork(proposer.get().into()).millis(0..=600);
            self.schedule(after, Happening::FileArrives(proposer));
        }
    }

    pub(crate) fn on_file_arrives(&mut self, proposer: NodeId) {
        let Some(members) = self.files.edits.last().cloned() else { return };
        self.files.copies.entry(proposer).or_default().push(members.clone());
        let host = self.nodes.get_mut(&proposer).and_then(|node| node.host.as_mut());
        if let Some(Host::Proposer(host)) = host {
            host.edits.follow(members, host.proposer.formed());
        }
    }

    pub(crate) fn on_compare_files(&mut self) {
        if !self.options.edits_file || self.workload.is_quiet {
            return;
        }
        self.schedule(COMPARE_EVERY, Happening::CompareFiles);
        for proposer in ids(PROPOSERS, self.options.proposers, |id| id) {
            if self.is_up(proposer)
                && let Some((epoch, change)) = self.compare_file(proposer)
            {
                self.check_edit(proposer, &epoch, &change.members);
                *self.counters.faults.entry(FOLLOWED).or_default() += 1;
                // The proposer takes the next step in its own turn.
                self.give(proposer, Arrival::Timer);
            }
        }
    }

    /// A proposer publishes its report and reads the others. Returns the change that it has begun.
    fn compare_file(&mut self, id: NodeId) -> Option<(Epoch, ChangeMembers)> {
        let proposers = self.other_proposers(id);
        let node = self.nodes.get_mut(&id)?;
        let (Some(Host::Proposer(host)), Some(gossip)) = (&mut node.host, &mut node.gossip) else {
            return None;
        };
        let epoch = host.proposer.formed()?.clone();
        gossip.publish(REPORT_KEY, &host.edits.report(&epoch)).expect("a report fits into gossip");
        let view = gossip.view(self.now);
        let (reports, up) = (view.published(REPORT_KEY), view.alive());
        let others = OtherNodes { proposers, reports, up, unlisted_leader: None };
        let change = host.edits.pending(&epoch, &others)?.change(&epoch)?;
        host.proposer.change(self.now, change.clone()).ok()?;
        Some((epoch, change))
    }

    /// Checks a change from `epoch` to the members `next`, which `leader` begins for its file.
    fn check_edit(&mut self, leader: NodeId, epoch: &Epoch, next: &Members) {
        let (first, file) = (self.first_file(), self.file_of(leader));
        let (present, next) = (nodes_of(&Members::of(epoch)), nodes_of(next));
        let versions: Vec<_> =
            [&first].into_iter().chain(&self.files.edits).map(nodes_of).collect();
        let is_edited = |node: &NodeId| {
            let is_member = next.contains(node);
            let has_differed = versions.iter().any(|listed| listed.contains(node) != is_member);
            nodes_of(&file).contains(node) == is_member && has_differed
        };
        if let Some(node) = present.symmetric_difference(&next).find(|node| !is_edited(node)) {
            let detail = format!("leader {leader} adds or removes node {node}, and no edit did");
            self.oracle.accuse("only an edit of the file changes the members", detail);
        }
        let has_had = |proposer: &NodeId| {
            file == first || self.files.copies.get(proposer).is_some_and(|it| it.contains(&file))
        };
        if let Some(other) = self.other_proposers(leader).into_iter().find(|it| !has_had(it)) {
            let detail = format!("leader {leader} follows a file that proposer {other} never had");
            self.oracle.accuse("an edit waits for all proposers", detail);
        }
    }

    /// The members in the file before any edit.
    fn first_file(&self) -> Members {
        Members { acceptors: self.acceptors(), learners: self.listed_learners() }
    }

    /// The proposers that the file lists, except `proposer`.
    fn other_proposers(&self, proposer: NodeId) -> BTreeSet<NodeId> {
        let mut listed = ids(PROPOSERS, self.options.listed(Role::Proposer), |id| id);
        listed.remove(&proposer);
        listed
    }
}

fn nodes_of(members: &Members) -> BTreeSet<NodeId> {
    let acceptors = members.acceptors.iter().map(|it| it.node());
    acceptors.chain(members.learners.iter().map(|it| it.node())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Options;
    use crate::rng::Of;
    use crate::runner;

    #[test]
    fn the_members_follow_edits_of_the_file() {
        let edits =
            |seed: &u64| Options::draw(&mut SimRng::new(*seed, Of::Options), false).edits_file;
        let mut followed = 0;
        for seed in (0..).filter(edits).take(10) {
            let report = runner::run(seed, false);
            assert_eq!(report.violation, None, "seed {seed}");
            followed += report.counters.faults.get(FOLLOWED).copied().unwrap_or(0);
        }
        assert!(followed >= 3, "only {followed} changes began");
    }
}
