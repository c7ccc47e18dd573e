//! What no step of an operator may do. Each rule is judged by the state of the model.

use std::collections::{BTreeMap, BTreeSet};

use paxosd_core::types::Role;

use super::file::{Defect, File, Node};
use super::script::Script;
use super::world::World;

/// What has happened to the nodes. The rules use this record, and never the ledger.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The nodes that have ever had a Deployment.
    pub(super) ever_deployed: BTreeSet<Node>,
    /// The nodes that have ever had a volume claim.
    pub(super) ever_claimed: BTreeSet<Node>,
    /// The nodes that an operator has accepted or deployed, and has not finished removing.
    pub(super) entrusted: BTreeSet<Node>,
    /// The entrusted nodes whose creation is complete.
    created: BTreeSet<Node>,
    /// The nodes that an operator has removed, and that had a volume.
    pub(super) retired: BTreeSet<Node>,
    /// For each node that an operator has stopped, the number of versions of the file at that time.
    pub(super) stopped_at_version: BTreeMap<Node, usize>,
    /// The nodes that worked until an operator restarted them with a defect.
    taken_out: BTreeSet<Node>,
}

impl History {
    pub(super) fn record_creation(&mut self, node: Node) {
        self.entrusted.insert(node);
        self.created.insert(node);
    }

    pub(super) fn record_removal(&mut self, node: Node, has_claim: bool) {
        let had_volume = has_claim || node.stores_data() && self.created.contains(&node);
        if self.entrusted.remove(&node) && had_volume {
            self.retired.insert(node);
        }
        self.created.remove(&node);
    }
}

impl World {
    /// Judges a new accepted copy, and records its nodes.
    pub(super) fn record_acceptance(&mut self, file: &File) {
        assert!(file.flaw.is_none(), "no node can start from the accepted copy");
        let is_undo = self.history.entrusted.is_subset(&file.nodes);
        for &node in &file.nodes {
            let is_new = self.history.entrusted.insert(node);
            let is_deployed = self.deployments.contains_key(&node);
            let has_claim = self.claims.contains(&node);
            let returns = is_new
                && is_undo
                && has_claim
                && !is_deployed
                && self.history.retired.remove(&node);
            if is_new && !returns && (is_deployed || has_claim) {
                self.history.created.insert(node);
            }
        }
    }

    /// Judges a write of the controller.
    pub(super) fn check_acts_alone(&self) {
        assert!(!self.scripts.iter().any(Script::is_acting), "two operators act together");
    }

    /// Judges a step of a script that is not in `scripts` at the moment.
    pub(super) fn check_acts_alone_as_script(&self) {
        self.check_acts_alone();
        assert!(!self.controller.is_acting(), "two operators act together");
    }

    pub(super) fn are_all_scaled_down(&self) -> bool {
        self.deployments.values().all(|deployment| deployment.is_scaled_down)
    }

    pub(super) fn is_hand_made(&self, node: Node) -> bool {
        self.deployments.get(&node).is_some_and(|deployment| deployment.is_hand_made)
    }

    pub(super) fn is_scaled_down(&self, node: Node) -> bool {
        self.deployments.get(&node).is_some_and(|deployment| deployment.is_scaled_down)
    }

    pub(super) fn check_controller_may_act(&self) {
        assert!(!self.has_other_image(), "the controller acts on nodes with another program");
        assert!(!self.are_all_scaled_down(), "the controller acts on a cluster that is shut down");
    }

    pub(super) fn check_creation(&self, node: Node) {
        assert!(self.file().lists(node), "the controller creates a node that is not listed");
        if !self.deployments.contains_key(&node) {
            let History { created, retired, .. } = &self.history;
            assert!(!created.contains(&node), "the controller creates a node twice");
            let is_reused = retired.iter().any(|old| old.id == node.id);
            assert!(!is_reused, "a new node has the name or the id of an old volume");
        }
    }

    fn check_keeps_claim(&self, node: Node) {
        let is_deleted = self.deleted_claims.contains(&node);
        assert!(!is_deleted, "an operator completes the deletion of a claim");
    }

    pub(super) fn check_controller_may_restart(&self, node: Node) {
        assert!(!self.is_hand_made(node), "the controller touches a hand-made Deployment");
        assert!(!self.is_scaled_down(node), "the controller restarts a node that is scaled down");
    }

    pub(super) fn check_controller_may_stop(&self, node: Node) {
        assert!(!self.is_hand_made(node), "the controller touches a hand-made Deployment");
        let is_entrusted = self.history.entrusted.contains(&node);
        assert!(is_entrusted, "the controller stops a node that somebody else has deployed");
    }

    /// Judges the restart of `node` by an operator that wants `file`. The Deployment already has
    /// its new image. The user of the script accepts a pause if there are too few acceptors to
    /// avoid it: fewer than three, and one more for each voter that the file has given up.
    pub(super) fn check_restart(&mut self, node: Node, file: &File, is_script: bool) {
        self.check_keeps_claim(node);
        // Nothing avoids a pause while the only proposer restarts.
        let is_only_proposer = file.with_role(Role::Proposer).eq([node]);
        for epoch in self.membership.epochs() {
            let listed = || epoch.with_role(Role::Acceptor).filter(|it| file.lists(*it));
            let lost =
                epoch.with_role(Role::Acceptor).filter(|it| self.membership.kept.contains(it));
            let is_accepted =
                is_script && node.role == Role::Acceptor && listed().count() < 3 + lost.count();
            let is_lost = self.takes_quorum(node, epoch) && !is_accepted && !is_only_proposer;
            assert!(!is_lost, "a restart takes the quorum away");
        }
        let mut taken_out = std::mem::take(&mut self.history.taken_out);
        taken_out.retain(|earlier| file.lists(*earlier) && !self.works(*earlier));
        let image = self.deployments.get(&node).map(|deployment| deployment.image);
        let defect = image.and_then(|image| image.defect).or(self.file().setting.defect);
        if self.works(node) && defect.is_some_and(|defect| defect != Defect::NoLinkToNewPods) {
            assert!(taken_out.is_empty(), "a bad change takes a second node out");
            taken_out.insert(node);
        }
        self.history.taken_out = taken_out;
    }

    /// Judges the deletion of the Deployment of `node`.
    pub(super) fn check_stop(&mut self, node: Node) {
        assert!(!self.file().lists(node), "a listed node is stopped");
        self.check_keeps_claim(node);
        if !self.deployments.contains_key(&node) {
            return;
        }
        for epoch in self.membership.epochs() {
            assert!(!epoch.members().any(|member| member == node), "a member is stopped");
            assert!(!self.takes_quorum(node, epoch), "a stop takes the quorum away");
        }
        let record = &self.membership.record;
        let is_deployed = |other: Node| self.deployments.contains_key(&other);
        let blocks_edits = record.has_majority(Role::Proposer, is_deployed)
            && !record.has_majority(Role::Proposer, |other| other != node && is_deployed(other));
        assert!(!blocks_edits, "a stop leaves too few proposers to confirm an edit");
        let mut others =
            self.pods.keys().filter(|other| other.role == node.role && **other != node);
        let is_last = self.works(node) && !others.any(|other| self.works(*other));
        // An acceptor that is no member does no work.
        assert!(
            !is_last || node.role == Role::Acceptor,
            "the last working node of a role is stopped"
        );
        self.history.stopped_at_version.insert(node, self.versions.len());
    }

    /// Judges earlier stops when a change of the members to `next` begins. An operator cannot
    /// foresee an edit that comes after its step.
    pub(super) fn check_change(&self, next: &File) {
        for node in next.members() {
            let is_foreseeable =
                self.history.stopped_at_version.get(&node) == Some(&self.versions.len());
            assert!(!is_foreseeable, "a stopped node becomes a member");
        }
    }

    /// Returns whether `epoch` has a quorum, but no proposer reaches a quorum without `node`. Pods
    /// that have been told to stop do not count. While a leader stays, only its quorum is in use.
    fn takes_quorum(&self, node: Node, epoch: &File) -> bool {
        let has_quorum = |proposer: Node, without: Option<Node>| {
            let remains = |other: Node| Some(other) != without && self.stays_up(other);
            let votes = |acceptor| remains(acceptor) && self.are_linked(proposer, acceptor);
            remains(proposer) && epoch.has_majority(Role::Acceptor, votes)
        };
        let has_existed = match self.membership.leader.filter(|leader| self.stays_up(*leader)) {
            Some(leader) => has_quorum(leader, None),
            None => self.proposers().any(|proposer| has_quorum(proposer, None)),
        };
        has_existed && !self.proposers().any(|proposer| has_quorum(proposer, Some(node)))
    }
}
