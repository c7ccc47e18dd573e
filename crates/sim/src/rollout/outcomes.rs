//! What a report may say. Success must be true when it is first reported. When the model is at
//! rest, any other report must give a true reason, and something must really stand in the way.

use paxosd_core::rollout::{Names, Obstacle, Outcome, Reuse, Wait};
use paxosd_core::types::Role;

use super::file::{File, Flaw, Node, Revision};
use super::rules::History;
use super::world::World;

impl World {
    /// Judges the controller's first report that a version of the file is applied.
    pub(super) fn check_applied(&self) {
        let file = self.file();
        self.check_in_force(file);
        assert!(self.accepted.last() == Some(file), "an applied file is not the accepted copy");
        let counts = |node: &&Node| file.lists(**node) || !self.is_hand_made(**node);
        let deployed = self.deployments.keys().filter(counts);
        assert!(deployed.eq(&file.nodes), "an applied file lists other nodes");
        assert!(self.history.entrusted == file.nodes, "a removal is left half done");
        assert!(file.nodes.is_subset(&self.services), "a creation is left half done");
    }

    /// Judges the end of a script that has deployed `file` and `image`.
    pub(super) fn check_done(&self, file: &File, image: Revision) {
        self.check_in_force(file);
        let has_image = |node| self.deployments.get(node).is_some_and(|it| it.image == image);
        assert!(file.nodes.iter().all(has_image), "success is reported with an old image");
    }

    /// Judges the controller's report when nothing changes any more.
    pub(super) fn check_rest(&mut self) {
        let report = self.controller.report.as_ref().expect("a busy controller is not at rest");
        let outcome = report.outcome.clone();
        let (kind, is_true) = self.judge(&outcome);
        let obstacle = self.obstacle();
        self.note(kind, (&outcome, obstacle));
        assert!(is_true, "a report gives a false reason");
        let is_stuck = outcome != Outcome::Applied && obstacle.is_none();
        assert!(!is_stuck, "an edit is not applied although nothing stands in its way");
    }

    fn check_in_force(&self, file: &File) {
        for &node in file.nodes.iter().filter(|node| !self.is_scaled_down(**node)) {
            let is_in_force = self.process(node).is_some_and(|process| {
                *process.file == *file && process.first_file.setting == file.setting
            });
            assert!(is_in_force, "success is reported before a node runs with the file");
        }
        let follows_file = |node: &Node| !self.membership.kept.contains(node);
        let has_members = self
            .membership
            .epochs()
            .all(|epoch| epoch.members().filter(follows_file).eq(file.members()));
        assert!(has_members, "success is reported with other members");
    }

    /// Returns the kind of `outcome`, and whether its reason is true.
    fn judge(&self, outcome: &Outcome) -> (&'static str, bool) {
        let file = self.file();
        let history = &self.history;
        let is_deployed = |node: Node| self.deployments.contains_key(&node);
        match outcome {
            Outcome::Applied => ("at rest: applied", true),
            Outcome::Invalid => ("at rest: invalid", file.flaw == Some(Flaw::Mistake)),
            Outcome::Waiting(wait) => self.judge_wait(wait),
            Outcome::Reused(Reuse::Name(name)) => {
                ("at rest: name reused", history.ever_claimed.contains(&self.node(name)))
            }
            Outcome::Reused(Reuse::Id { name, owner }) => {
                let owner = self.node(owner);
                let had_claim = history.ever_claimed.contains(&owner);
                ("at rest: id reused", had_claim && owner.shares_id(self.node(name)))
            }
            Outcome::Reused(Reuse::InUse { name, owner }) => {
                let owner = self.node(owner);
                let is_in_use = history.entrusted.contains(&owner);
                ("at rest: id in use", is_in_use && owner.shares_id(self.node(name)))
            }
            Outcome::Blocked(Obstacle::Paused) => ("at rest: paused", false),
            Outcome::Blocked(Obstacle::OtherImage) => {
                ("at rest: other image", self.has_other_image())
            }
            Outcome::Blocked(Obstacle::AllScaledDown) => {
                ("at rest: all scaled down", self.are_all_scaled_down())
            }
            Outcome::Blocked(Obstacle::Deleted(names)) => {
                let is_deleted = |node| !is_deployed(node) && history.ever_deployed.contains(&node);
                ("at rest: deleted", self.holds_for(names, is_deleted))
            }
            Outcome::Blocked(Obstacle::Unlisted(names)) => {
                let is_unlisted = |node| is_deployed(node) && !file.lists(node);
                ("at rest: unlisted", self.holds_for(names, is_unlisted))
            }
        }
    }

    fn judge_wait(&self, wait: &Wait) -> (&'static str, bool) {
        let file = self.file();
        match wait {
            Wait::NotReady(names) => {
                ("at rest: not ready", self.holds_for(names, |node| !self.is_ready(node)))
            }
            Wait::Unreached(names) => {
                let peers = || file.nodes.iter().copied().chain(self.membership.leader);
                let lacks_link = |node| peers().any(|peer| self.lacks_link(node, peer));
                ("at rest: unreached", self.holds_for(names, lacks_link))
            }
            Wait::NoLeader => ("at rest: no leader", self.responding_leader().is_none()),
            Wait::NoFile(names) => {
                let lacks_file = |node| {
                    !file.lists(node) || self.responding(node).is_none_or(|it| it.file != *file)
                };
                ("at rest: no file", self.holds_for(names, lacks_file))
            }
            Wait::Members => {
                let differ = self.membership.epochs().any(|epoch| !epoch.has_same_record(file));
                let is_leader_removed = self.membership.leader.is_some_and(|it| !file.lists(it));
                ("at rest: members", differ || is_leader_removed)
            }
            Wait::Confirmation => ("at rest: confirmation", false),
            Wait::NoSpareVote(name) => {
                let node = self.node(name);
                let can_spare = self.membership.leader.is_some_and(|leader| {
                    let votes = |other| other != node && self.are_linked(leader, other);
                    self.membership.record.has_majority(Role::Acceptor, votes)
                });
                ("at rest: no spare vote", !can_spare && self.has_old_setting(node))
            }
            Wait::RestartByHand(names) => {
                let is_due = |node| self.is_hand_made(node) && self.has_old_setting(node);
                ("at rest: restart by hand", self.holds_for(names, is_due))
            }
            Wait::ClaimDeleted(names) => {
                let is_deleted = |node| self.deleted_claims.contains(&node);
                ("at rest: claim deleted", self.holds_for(names, is_deleted))
            }
            Wait::StopByHand(names) => {
                let is_due = |node| self.is_hand_made(node) && !file.lists(node);
                ("at rest: stop by hand", self.holds_for(names, is_due))
            }
        }
    }

    /// Returns what keeps the controller from applying the file, if anything does.
    fn obstacle(&self) -> Option<&'static str> {
        let file = self.file();
        let History { entrusted, ever_claimed, ever_deployed, .. } = &self.history;
        let deployed = || self.deployments.keys().copied();
        let is_deployed = |node: Node| self.deployments.contains_key(&node);
        let cannot_be_created = |node: &Node| {
            let is_used = ever_claimed.contains(node)
                || ever_deployed.contains(node) && entrusted.contains(node)
                || ever_claimed.iter().any(|old| node.shares_id(*old));
            is_used && !is_deployed(*node) || entrusted.iter().any(|old| node.shares_id(*old))
        };
        let needs_person = |node: Node| {
            let is_due = !file.lists(node) || self.has_old_setting(node);
            self.is_hand_made(node) && is_due || !file.lists(node) && !entrusted.contains(&node)
        };
        let lacks_majority = |epoch: &File| {
            let is_up = |node| self.process(node).is_some();
            !epoch.has_majority(Role::Acceptor, is_up) || !epoch.has_majority(Role::Proposer, is_up)
        };
        let has_defect = |node: &Node| self.process(*node).is_some_and(|it| it.defect.is_some());
        let defective: Vec<Node> = deployed().filter(has_defect).collect();
        let cannot_be_repaired = defective.len() > 1
            || defective.iter().any(|node| !file.lists(*node) || self.membership.leader.is_none());
        let acceptors = || file.with_role(Role::Acceptor);
        let lacks_spare_vote =
            acceptors().count() < 3 && acceptors().any(|node| self.has_old_setting(node));
        let obstacles = [
            ("a fault", !self.faults.is_empty()),
            ("a deleted claim", !self.deleted_claims.is_empty()),
            ("a bad file", file.flaw.is_some() || file.setting.defect.is_some()),
            ("a bad image", self.deployments.values().any(|it| it.image.defect.is_some())),
            ("another image", self.has_other_image()),
            ("a node is scaled down", deployed().any(|node| self.is_scaled_down(node))),
            ("a node cannot be created", file.nodes.iter().any(cannot_be_created)),
            ("no listed node is deployed", !file.nodes.iter().copied().any(is_deployed)),
            ("a Deployment is a person's", deployed().any(needs_person)),
            ("a command keeps a member", !self.membership.kept.is_empty()),
            ("a majority is gone", self.membership.epochs().any(|epoch| lacks_majority(epoch))),
            ("a bad change has spread", cannot_be_repaired),
            ("too few votes", lacks_spare_vote),
        ];
        obstacles.into_iter().find_map(|(obstacle, is_there)| is_there.then_some(obstacle))
    }

    fn has_old_setting(&self, node: Node) -> bool {
        self.process(node).is_none_or(|process| process.first_file.setting != self.file().setting)
    }

    /// Returns whether `names` is not empty, and `is_true` holds for each of these nodes.
    fn holds_for(&self, names: &Names, is_true: impl Fn(Node) -> bool) -> bool {
        !names.is_empty() && names.iter().all(|name| is_true(self.node(name)))
    }
}
