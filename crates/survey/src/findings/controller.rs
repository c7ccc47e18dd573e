//! Findings from the report of the Kubernetes controller: an edit of the `ConfigMap` that is not
//! applied yet, and a controller that has stopped.

use paxosd_core::types::Role;

use super::{ClusterView, Findings, Kind, finding};
use crate::ask::QueriedNode;
use crate::cluster::{Finding, Severity};
use crate::{ControllerReport, ControllerState};

/// The controller counts as stopped if its heartbeat is older than this. It writes one each minute,
/// and a kubelet may pass the report on 90 seconds late.
const HEARTBEAT_AGE_MAX_S: u64 = 300;

const CONTROLLER_KINDS: [Kind; 4] = [
    Kind::ControllerDown,
    Kind::ControllerRejected,
    Kind::ControllerWaiting,
    Kind::ControllerWorking,
];

impl ClusterView<'_> {
    /// Reports what the controller says about the present file, or that the controller has stopped.
    /// Must run after `check_setup`, because it may replace the advice of `config_refused`.
    pub(super) fn check_controller(&self, found: &mut Findings) {
        let Some(report) = self.newest_controller_report() else { return };
        found.confirmed.extend(self.no_spare_finding());
        if report.age_s > HEARTBEAT_AGE_MAX_S {
            return found.confirmed.push(stopped_finding(report));
        }
        if !report.is_about_present_file {
            let text = "The controller has not reported on the present file yet.".to_owned();
            let advice = "If this lasts, see `kubectl -n paxos describe pod paxos-controller-0`.";
            return found.confirmed.push(finding(Kind::ControllerWorking, &[], text, advice));
        }
        let (kind, text) = match report.present_state() {
            None | Some(ControllerState::Applied) => return,
            Some(ControllerState::InProgress) => (Kind::ControllerWorking, "is applying"),
            Some(ControllerState::Waiting) => (Kind::ControllerWaiting, "cannot continue with"),
            Some(ControllerState::Rejected) => (Kind::ControllerRejected, "has rejected"),
        };
        let text = format!("The controller {text} the edit of the ConfigMap.");
        let advice = report.reason.clone();
        let is_refusal = |finding: &Finding| finding.kind == Kind::ConfigRefused.word();
        match found.confirmed.iter().position(is_refusal) {
            // The refusal then carries the report, so it must precede the other warnings too.
            Some(at) if self.explains_refusal(report) => {
                let refused = found.confirmed.remove(at);
                let text = format!("{} {text}", refused.text);
                found.confirmed.insert(0, Finding { text, advice, ..refused });
            }
            Some(_) | None => found.confirmed.push(finding(kind, &[], text, advice)),
        }
    }

    /// Replaces the advice that would carry out an edit, while the controller has rejected that
    /// edit or is still to carry it out. Must run after all other checks.
    pub(super) fn leave_edit_to_controller(&self, found: &mut Findings) {
        let Some(report) = self.running_controller() else { return };
        let advice = match report.present_state() {
            Some(ControllerState::Applied) => return,
            Some(ControllerState::Rejected) => {
                "First correct the file that the controller rejects."
            }
            Some(_) | None => "This may belong to the edit; see what the controller says.",
        };
        let is_member = |name: &String| {
            self.node_named(name).is_some_and(|node| {
                node.target.votes && matches!(node.target.role, Role::Acceptor | Role::Learner)
            })
        };
        let follows_from_edit = |finding: &&mut Finding| {
            let is = |kind: Kind| finding.kind == kind.word();
            is(Kind::EditWaits)
                || is(Kind::ConfigDiffers)
                || (is(Kind::NodeDown) || is(Kind::HostUnresolved))
                    && !finding.nodes.iter().any(is_member)
        };
        let all = found.confirmed.iter_mut().chain(&mut found.tentative);
        for finding in all.filter(follows_from_edit) {
            advice.clone_into(&mut finding.advice);
        }
    }

    /// Reports the roles that cannot lose a node. A cluster that has never had more than two
    /// acceptors is taken to be small on purpose.
    fn no_spare_finding(&self) -> Option<Finding> {
        let voters: Vec<_> = self.voting_acceptors().collect();
        let has_spare_vote = voters.len() > self.quorum.need;
        let is_edited =
            self.nodes.iter().any(|it| it.state().is_some_and(|it| it.epoch_number > 1));
        let only_node =
            |role| self.with_role(role).next().filter(|_| self.with_role(role).count() == 1);
        let mut needed = Vec::from_iter(only_node(Role::Proposer));
        if !has_spare_vote {
            needed.extend(voters);
        }
        needed.extend([Role::Learner, Role::Client].into_iter().filter_map(only_node));
        let mut roles: Vec<_> = needed.iter().map(|node| node.target.role.as_str()).collect();
        roles.dedup();
        let text = format!("If one {} fails, the cluster stops serving.", roles.join(" or "));
        let advice = "Keep at least three acceptors, and two nodes of each other role.";
        let is_news = !needed.is_empty() && (is_edited || has_spare_vote);
        is_news.then(|| finding(Kind::NoSpareNode, &needed, text, advice))
    }

    /// Returns the newest report of the controller, unless the controller has stopped.
    pub(super) fn running_controller(&self) -> Option<&ControllerReport> {
        self.newest_controller_report().filter(|report| report.age_s <= HEARTBEAT_AGE_MAX_S)
    }

    /// Returns whether the controller is applying the present file, or its report on that file has
    /// yet to arrive.
    pub(super) fn is_controller_working(&self) -> bool {
        self.running_controller().is_some_and(|report| {
            !report.is_about_present_file
                || report.present_state() == Some(ControllerState::InProgress)
        })
    }

    /// Returns whether the controller is about to stop `node`, which misses its line until then.
    pub(super) fn is_removed_by_controller(&self, node: &QueriedNode) -> bool {
        let is_waiting =
            |it: &ControllerReport| it.present_state() == Some(ControllerState::Waiting);
        (self.is_controller_working() || self.running_controller().is_some_and(is_waiting))
            && self.is_unlisted_by_leader(node)
    }

    /// Returns the report with the newest heartbeat. Of equally new reports, prefers that of a node
    /// which has the file that the report is about.
    fn newest_controller_report(&self) -> Option<&ControllerReport> {
        let reports = self.nodes.iter().filter_map(|node| node.state()?.controller.as_ref());
        reports.max_by_key(|report| (report.heartbeat_s, report.is_about_present_file))
    }

    /// Returns whether the reason in `report` also says why nodes refuse the file: the controller
    /// has rejected that file too, or quotes the refusal of a node.
    fn explains_refusal(&self, report: &ControllerReport) -> bool {
        let mut refusals =
            self.nodes.iter().filter_map(|node| node.state()?.config_refusal.as_ref());
        let is_rejected = report.present_state() == Some(ControllerState::Rejected);
        is_rejected && !report.reason.is_empty()
            || refusals.any(|refusal| report.reason.contains(refusal))
    }
}

impl Finding {
    /// Returns the key by which findings are sorted. After the errors comes the controller's
    /// report, because it is the cause of what follows.
    pub(crate) fn order(&self) -> (bool, bool, Severity) {
        let is_from_controller = CONTROLLER_KINDS.iter().any(|kind| self.kind == kind.word());
        (self.severity != Severity::Error, !is_from_controller, self.severity)
    }
}

fn stopped_finding(report: &ControllerReport) -> Finding {
    let minutes = report.age_s / 60;
    let text = format!("The controller is not running: its last report is {minutes} minutes old.");
    let advice = "The cluster serves without the controller, but an edit of the ConfigMap does not \
                  create, stop or restart any node. `kubectl -n paxos describe pod \
                  paxos-controller-0` shows more.";
    finding(Kind::ControllerDown, &[], text, advice).with_value(minutes)
}
