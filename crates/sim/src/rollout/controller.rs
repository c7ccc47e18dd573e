//! The controller's loop: it observes, asks the real [`Controller`], and performs the writes of
//! each action. It may crash between any two writes.

use std::collections::VecDeque;
use std::rc::Rc;

use paxosd_core::rollout::{Action, Controller, LeaseWatch, Ledger, Obstacle, Outcome, Situation};
use paxosd_core::types::Role;

use super::file::{Flaw, Node, Revision};
use super::observation::names;
use super::world::World;

/// The name under which the controller holds the Lease.
const HOLDER: &str = "controller";

/// The controller's process, and the report that outlasts it.
#[derive(Debug, Default)]
pub(super) struct ControllerPod {
    pub(super) image: Revision,
    /// The stored report.
    pub(super) report: Option<Report>,
    decisions: Controller,
    watch: LeaseWatch,
    /// The remaining writes of the action that is under way.
    writes: VecDeque<Write>,
    wakes_at_s: u64,
    /// Whether the process has decided anything since it started.
    has_decided: bool,
}

/// What the controller has reported about a version of the `ConfigMap`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Report {
    version: usize,
    pub(super) outcome: Outcome,
}

/// One write to Kubernetes.
#[derive(Debug)]
enum Write {
    Accept(Ledger),
    CreateService(Node),
    CreateClaim(Node),
    CreateDeployment(Node),
    MarkCreated(Node),
    Restart(Node),
    DeleteDeployment(Node),
    DeleteService(Node),
    MarkRemoved(Node),
    ReleaseLease,
}

impl ControllerPod {
    /// Ends the process, which loses all memory but what it has stored in its report. The next
    /// process starts at `wakes_at_s`.
    pub(super) fn sleep_until(&mut self, wakes_at_s: u64) {
        let decisions = Controller::resume(self.decisions.confirmed().cloned());
        let report = self.report.take();
        *self = Self { image: self.image, report, decisions, wakes_at_s, ..Self::default() };
    }

    /// Returns whether the controller is in the middle of an action.
    pub(super) fn is_acting(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Returns whether the controller will go on without further events.
    pub(super) fn is_busy(&self) -> bool {
        let is_paused = |report: &Report| report.outcome == Outcome::Blocked(Obstacle::Paused);
        !self.has_decided || self.is_acting() || self.report.as_ref().is_none_or(is_paused)
    }
}

impl World {
    pub(super) fn tick_controller(&mut self) {
        if self.now_s < self.controller.wakes_at_s {
            return;
        }
        if !self.controller.is_acting() {
            self.decide();
        }
        while self.controller.is_acting() {
            if self.is_turbulent && self.one_in(12) {
                self.note("the controller crashes within an action", ());
                self.crash_controller();
                return;
            }
            if let Some(write) = self.controller.writes.pop_front() {
                self.perform(write);
            }
            if self.one_in(4) {
                return;
            }
        }
        self.controller.wakes_at_s = self.now_s + self.between(1, 4);
    }

    pub(super) fn crash_controller(&mut self) {
        let wakes_at_s = self.now_s + self.between(1, 12);
        self.controller.sleep_until(wakes_at_s);
    }

    pub(super) fn has_other_image(&self) -> bool {
        let mut proposers = self.deployments.iter().filter(|(node, _)| node.role == Role::Proposer);
        proposers.any(|(_, deployment)| deployment.image != self.controller.image)
    }

    fn decide(&mut self) {
        let now = self.now();
        let file = Rc::clone(self.file());
        let version = self.versions.len();
        let lease_version = self.lease.version.clone();
        let applied = Report { version, outcome: Outcome::Applied };
        let situation = Situation {
            is_paused: !self.controller.watch.is_available(now, HOLDER, &self.lease),
            has_other_image: self.has_other_image(),
            listing: (file.flaw != Some(Flaw::Mistake)).then(|| file.listing()),
            ledger: self.ledger.clone(),
            has_copy: !self.accepted.is_empty(),
            is_accepted: self.accepted.last() == Some(&file),
            changes_settings: self.accepted.last().is_none_or(|copy| {
                (copy.setting, copy.live_setting) != (file.setting, file.live_setting)
            }),
            was_applied: self.controller.report.as_ref() == Some(&applied),
            claimed: names(self.claims.iter().copied()),
        };
        let mut observed = self.observe(&file);
        for (node, deployment) in &self.deployments {
            if deployment.restarted_for.as_ref().is_some_and(|earlier| *earlier != file)
                && self.pods.get(node).is_some_and(|pod| pod.has_crashed)
                && let Some(seen) = observed.deployments.get_mut(&node.name())
            {
                seen.is_outdated = true;
            }
        }
        let action = self.controller.decisions.decide(now, &situation, &observed);
        if !std::mem::replace(&mut self.controller.has_decided, true) {
            self.note("the controller starts", ());
        }
        if let Action::Report(outcome) = action {
            self.store_report(Report { version, outcome });
            return;
        }
        if self.is_turbulent && self.one_in(40) {
            self.race_with_controller();
        }
        if self.lease.version == lease_version && self.versions.len() == version {
            self.write_lease(HOLDER);
            self.begin(action);
        } else {
            self.note("the controller drops a stale action", action);
        }
    }

    fn store_report(&mut self, report: Report) {
        if self.controller.report.as_ref() != Some(&report) {
            self.note("the controller reports", &report.outcome);
            if report.outcome == Outcome::Applied {
                self.check_applied();
            }
            self.controller.report = Some(report);
        }
    }

    /// Judges `action`, and queues its writes.
    fn begin(&mut self, action: Action) {
        let mut writes = VecDeque::new();
        match action {
            Action::Accept(ledger) => {
                self.note("the controller accepts", ledger.to_string());
                writes.push_back(Write::Accept(ledger));
            }
            Action::Create(names) => {
                self.note("the controller creates", &names);
                for node in names.iter().map(|name| self.node(name)) {
                    self.check_creation(node);
                    writes.extend([
                        Write::CreateService(node),
                        Write::CreateClaim(node),
                        Write::CreateDeployment(node),
                        Write::MarkCreated(node),
                    ]);
                }
            }
            Action::Restart(name) => {
                self.note("the controller restarts", &name);
                writes.push_back(Write::Restart(self.node(&name)));
            }
            Action::Stop(name) => {
                self.note("the controller stops", &name);
                let node = self.node(&name);
                writes.extend([
                    Write::DeleteDeployment(node),
                    Write::DeleteService(node),
                    Write::MarkRemoved(node),
                ]);
            }
            Action::Report(_) => return,
        }
        self.check_controller_may_act();
        writes.push_back(Write::ReleaseLease);
        self.controller.writes = writes;
    }

    /// Performs one write. The first write of an action comes in the second of its observation.
    fn perform(&mut self, write: Write) {
        self.check_acts_alone();
        self.write_lease(HOLDER);
        match write {
            Write::Accept(ledger) => self.accept(Rc::clone(self.file()), ledger),
            Write::CreateService(node) => {
                self.services.insert(node);
            }
            Write::CreateClaim(node) => self.create_claim(node),
            Write::CreateDeployment(node) => {
                self.create_deployment(node, self.controller.image);
            }
            Write::MarkCreated(node) => self.mark_created(node),
            Write::Restart(node) => {
                let file = Rc::clone(self.file());
                self.check_controller_may_restart(node);
                self.check_restart(node, &file, false);
                if let Some(deployment) = self.deployments.get_mut(&node) {
                    deployment.restarted_for = Some(file);
                }
                self.delete_pod(node);
            }
            Write::DeleteDeployment(node) => {
                self.check_controller_may_stop(node);
                self.check_stop(node);
                self.delete_deployment(node);
            }
            Write::DeleteService(node) => {
                self.services.remove(&node);
            }
            Write::MarkRemoved(node) => self.mark_removed(node),
            Write::ReleaseLease => self.write_lease(""),
        }
    }

    pub(super) fn mark_created(&mut self, node: Node) {
        if let Some(ledger) = &mut self.ledger {
            ledger.mark_created(&node.name(), node.identity());
            self.history.record_creation(node);
        }
    }

    pub(super) fn mark_removed(&mut self, node: Node) {
        if let Some(ledger) = &mut self.ledger {
            ledger.mark_removed(&node.name(), self.claims.contains(&node));
            self.history.record_removal(node, self.claims.contains(&node));
        }
    }
}
