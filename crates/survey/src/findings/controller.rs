//! Findings from the report of the Kubernetes controller: an edit of the `ConfigMap` that is not
//! applied yet, and a controller that has stopped.

use super::{ClusterView, Findings, Kind, finding};
use crate::cluster::Finding;
use crate::{ControllerReport, ControllerState};

/// The controller counts as stopped if its heartbeat is older than this. It writes one each minute,
/// and a kubelet may pass the report on 90 seconds late.
const HEARTBEAT_AGE_MAX_S: u64 = 300;

impl ClusterView<'_> {
    /// Reports what the controller says about the present file, or that the controller has stopped.
    /// Must run after `check_setup`, because it may replace the advice of `config_refused`.
    pub(super) fn check_controller(&self, found: &mut Findings) {
        let Some(report) = self.newest_controller_report() else { return };
        if report.age_s > HEARTBEAT_AGE_MAX_S {
            return found.confirmed.push(stopped_finding(report));
        }
        let (kind, text) = match report.present_state() {
            None | Some(ControllerState::Applied) => return,
            Some(ControllerState::InProgress) => (Kind::ControllerWorking, "is applying"),
            Some(ControllerState::Waiting) => (Kind::ControllerWaiting, "cannot continue with"),
            Some(ControllerState::Rejected) => (Kind::ControllerRejected, "has rejected"),
        };
        let text = format!("The controller {text} the edit of the ConfigMap.");
        let advice = report.reason.clone();
        let is_refusal = |finding: &&mut Finding| finding.kind == Kind::ConfigRefused.word();
        match found.confirmed.iter_mut().find(is_refusal) {
            Some(refused) if self.explains_refusal(report) => {
                refused.text = format!("{} {text}", refused.text);
                refused.advice = advice;
            }
            Some(_) | None => found.confirmed.push(finding(kind, &[], text, advice)),
        }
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

fn stopped_finding(report: &ControllerReport) -> Finding {
    let minutes = report.age_s / 60;
    let text = format!("The controller is not running: its last report is {minutes} minutes old.");
    let advice = "The cluster serves without the controller, but an edit of the ConfigMap does not \
                  create, stop or restart any node. `kubectl -n paxos describe pod \
                  paxos-controller-0` shows more.";
    finding(Kind::ControllerDown, &[], text, advice).with_value(minutes)
}
