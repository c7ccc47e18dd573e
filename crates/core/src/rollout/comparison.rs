//! Compares one observation with the desired state. These are the conditions of the planner that
//! need no memory of earlier observations.

use super::state::{Desired, FileChange, FileState, Leader, Names, Observed, Operator, PodState};
use super::step::Wait;
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, Role};

/// One observation, with the desired state to compare it with.
#[derive(Debug, Clone, Copy)]
pub(super) struct Comparison<'c> {
    /// When the observation was made.
    pub(super) now: Instant,
    pub(super) desired: &'c Desired,
    pub(super) observed: &'c Observed,
}

impl Comparison<'_> {
    /// Returns the desired nodes for which `is_wanted` is true.
    pub(super) fn nodes_where(self, is_wanted: impl Fn(&str) -> bool) -> Names {
        self.desired.nodes.keys().filter(|name| is_wanted(name)).cloned().collect()
    }

    pub(super) fn has_role(self, name: &str, role: Role) -> bool {
        self.desired.nodes.get(name).is_some_and(|node| node.roles.contains(&role))
    }

    pub(super) fn is_ready(self, name: &str) -> bool {
        self.observed.pod(name) == Some(PodState::Ready)
    }

    pub(super) fn is_outdated(self, name: &str) -> bool {
        self.observed.deployments.get(name).is_some_and(|deployment| deployment.is_outdated)
    }

    /// Returns whether the operator may restart or delete `name`. It may also delete what is left
    /// of a Deployment that no longer exists.
    pub(super) fn is_managed(self, name: &str) -> bool {
        self.observed.deployments.get(name).is_none_or(|deployment| deployment.is_managed)
            || planted(Bug::TouchHandMadeNode)
    }

    /// Returns whether the pod of `name` is outdated, or has a setting that waits for a restart.
    /// The last pod of a Deployment that is scaled down may still respond, but needs no restart.
    pub(super) fn needs_restart(self, name: &str) -> bool {
        let file = self.observed.report(name).map(|report| report.file);
        (self.is_outdated(name) || file == Some(FileState::NeedsRestart))
            && self.observed.pod(name) != Some(PodState::ScaledDown)
    }

    /// Returns whether `name` is the leader, or an acceptor whose vote the leader counts on. A
    /// leader that is not ready may be about to stop, so then each running proposer counts too.
    pub(super) fn carries_quorum(self, name: &str) -> bool {
        self.observed.leader.as_ref().is_some_and(|leader| {
            let votes = self.has_role(name, Role::Acceptor) && !leader.unreached.contains(name);
            let may_succeed = self.has_role(name, Role::Proposer)
                && self.observed.is_running(name)
                && !self.is_ready(&leader.name);
            votes || may_succeed || leader.name == name
        })
    }

    /// Returns whether `name` is an acceptor to which no listed proposer has a link, while there is
    /// no leader. A proposer or a leaving node that does not respond might be the leader, so all of
    /// them have to respond.
    pub(super) fn is_cut_off(self, name: &str) -> bool {
        let Self { desired, observed, .. } = self;
        let proposers = self.nodes_where(|other| {
            self.has_role(other, Role::Proposer) && observed.is_running(other)
        });
        let lacks_link = |proposer: &String| {
            observed.report(proposer).is_some_and(|report| report.unlinked.contains(name))
        };
        let is_silent =
            |other: &String| observed.is_running(other) && observed.report(other).is_none();
        observed.leader.is_none()
            && self.has_role(name, Role::Acceptor)
            && !proposers.is_empty()
            && proposers.iter().all(lacks_link)
            && !desired.leaving.iter().any(is_silent)
    }

    /// Returns whether the quorum may do without `name` for the time of a restart. The user of the
    /// script accepts a pause if there are too few acceptors to avoid it.
    pub(super) fn can_spare(self, leader: &Leader, name: &str) -> bool {
        leader.spare_votes > 0
            || !self.has_role(name, Role::Acceptor)
            || self.desired.operator != Operator::Controller
            || planted(Bug::RestartNeededVoter)
    }

    /// Returns the running nodes that do not report the desired file. A node that does not run will
    /// read the file when it starts.
    pub(super) fn nodes_without_file(self) -> Names {
        self.nodes_where(|name| {
            let is_node = self.desired.nodes.get(name).is_some_and(|node| !node.roles.is_empty());
            is_node && self.observed.is_running(name) && !self.observed.has_file(name)
        })
    }

    /// Returns the reason to wait for the nodes `away`, or `None` if that set is empty.
    pub(super) fn wait_for_away(self, away: &Names) -> Option<Wait> {
        let unready: Names = away.iter().filter(|name| !self.is_ready(name)).cloned().collect();
        if unready.is_empty() {
            (!away.is_empty()).then(|| Wait::Unreached(away.clone()))
        } else {
            Some(Wait::NotReady(unready))
        }
    }

    /// Waits until all running nodes have the file, and the leader reports the members in it.
    pub(super) fn wait_for_file_and_members(self) -> Option<Wait> {
        self.wait_for_file().or_else(|| self.wait_for_members())
    }

    /// Returns what must happen before a healthy node restarts. `away` are the nodes to which no
    /// link can be expected.
    pub(super) fn wait_before_turn(self, away: &Names) -> Option<Wait> {
        if let Some(wait) = self.wait_for_links(away) {
            return Some(wait);
        }
        if self.desired.file_change == FileChange::Unchecked {
            return None;
        }
        // An old program may refuse the file until it is replaced.
        let is_upgrade = self.desired.file_change != FileChange::Topology
            && !self.nodes_where(|name| self.is_outdated(name)).is_empty();
        let wait = if is_upgrade { None } else { self.wait_for_file() };
        // A change of the members needs a quorum of the new members, which may have no spare vote.
        wait.or_else(|| self.wait_for_members().filter(|_| !planted(Bug::RestartDuringChange)))
    }

    /// Chooses the next of the `candidates`, which must not be empty. A proposer has links to all
    /// nodes. So if one restarts first, each later restart tests a link between two new pods. The
    /// leader comes last, so that there is only one election.
    pub(super) fn next_in_turn(self, leader: &Leader, candidates: &Names) -> String {
        let is_follower = |name: &str| self.has_role(name, Role::Proposer) && name != leader.name;
        let followers = self.nodes_where(is_follower);
        let first_follower = followers.first().filter(|_| followers.is_subset(candidates));
        let first_other = candidates.iter().find(|name| **name != leader.name);
        first_follower.or(first_other).unwrap_or(&leader.name).clone()
    }

    /// Returns what must happen before a leaving node stops, and before a change is complete.
    pub(super) fn wait_before_stop(self) -> Option<Wait> {
        let wait = self.wait_for_file_and_members();
        if self.desired.leaving.is_empty() {
            wait
        } else {
            wait.or_else(|| self.wait_for_successors())
        }
    }

    /// Waits until the remaining nodes can do the work of the leaving nodes. The members do not
    /// show whether the successor of a proposer or of a client node has started.
    fn wait_for_successors(self) -> Option<Wait> {
        let away = self.nodes_where(|name| self.observed.is_away(name));
        let wait = [Role::Proposer, Role::Learner, Role::Client].into_iter().find_map(|role| {
            let nodes = self.nodes_where(|name| self.has_role(name, role));
            let missing: Names = nodes.intersection(&away).cloned().collect();
            // The log records an edit only when all proposers of the new file have confirmed it.
            // Until then, it also needs the confirmations of the leaving proposers.
            let is_needed = role == Role::Proposer || missing == nodes;
            self.wait_for_away(&missing).filter(|_| is_needed)
        });
        let leader = self.observed.leader.as_ref();
        let is_leader_leaving = leader.is_some_and(|it| self.desired.leaving.contains(&it.name));
        wait.filter(|_| !planted(Bug::StopBeforeSuccessor))
            .or_else(|| self.wait_for_links(&away).filter(|_| is_leader_leaving))
    }

    /// Waits for the links that the next leader will need, and that the present leader does not
    /// use. `away` are the nodes to which no link can be expected. A node that will restart before
    /// the leader is not asked for its links, because the restart may be what repairs them.
    fn wait_for_links(self, away: &Names) -> Option<Wait> {
        let lacks_link = |name: &str| {
            let is_expected =
                |other: &String| self.desired.nodes.contains_key(other) && !away.contains(other);
            let report = self.observed.report(name);
            report.is_some_and(|report| report.unlinked.iter().any(is_expected))
        };
        let is_leader_away =
            self.observed.leader.as_ref().is_some_and(|it| away.contains(&it.name));
        let will_restart =
            |name: &str| !is_leader_away && self.needs_restart(name) && self.is_managed(name);
        let unlinked = self
            .nodes_where(|name| !away.contains(name) && !will_restart(name) && lacks_link(name));
        let is_missing = !unlinked.is_empty() && !planted(Bug::RestartWithoutLinks);
        is_missing.then_some(Wait::Unreached(unlinked))
    }

    fn wait_for_file(self) -> Option<Wait> {
        let names = self.nodes_without_file();
        (!names.is_empty() && !planted(Bug::IgnoreLateFile)).then_some(Wait::NoFile(names))
    }

    /// Waits until every node that must be a member is one, and no leaving node is.
    fn wait_for_members(self) -> Option<Wait> {
        let Some(leader) = &self.observed.leader else { return Some(Wait::NoLeader) };
        let Desired { nodes, leaving, .. } = self.desired;
        let are_settled = leader.members.as_ref().is_some_and(|members| {
            let mut required = nodes.iter().filter(|(_, node)| node.must_be_member);
            let have_left =
                leaving.is_disjoint(&members.names) && (leaving.is_empty() || !members.has_unnamed);
            required.all(|(name, _)| members.names.contains(name))
                && (have_left || planted(Bug::StopMember))
        });
        (!are_settled).then_some(Wait::Members)
    }
}
