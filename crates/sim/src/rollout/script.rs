//! Runs of the deploy script: each takes the Lease, and follows the real [`Planner`] until it is
//! done, times out or is killed.

use std::collections::BTreeSet;
use std::rc::Rc;

use paxosd_core::rollout::{
    Desired, DesiredNode, FileChange, LeaseWatch, Observed, Operator, Planner, SETTLE_TIME, Step,
};
use paxosd_core::types::Role;

use super::file::{File, Node, Revision};
use super::membership::ELECTION_S_MAX;
use super::observation::names;
use super::world::World;

/// How long the script waits for its next step, or for the Lease.
const TIMEOUT_S: u64 = 70;

/// One run of the deploy script.
#[derive(Debug)]
pub(super) struct Script {
    holder: String,
    operator: Operator,
    file: Rc<File>,
    image: Revision,
    watch: LeaseWatch,
    wakes_at_s: u64,
    times_out_at_s: u64,
    /// The rollout, once the script holds the Lease.
    rollout: Option<Rollout>,
}

/// What the script remembers while it holds the Lease.
#[derive(Debug)]
struct Rollout {
    planner: Planner,
    desired: Desired,
    began_at_s: u64,
    /// The number of versions of the `ConfigMap`. The script ends if somebody else writes one.
    versions: usize,
    /// The nodes whose pods this run has replaced.
    replaced: BTreeSet<Node>,
    /// Whether the cluster has had a leader that responds during this run.
    has_worked: bool,
}

impl Script {
    /// Returns whether the script believes that it holds the Lease.
    pub(super) const fn is_acting(&self) -> bool {
        self.rollout.is_some()
    }
}

impl World {
    /// Starts a run that deploys `file` and `image`. It takes the Lease at once if that is free.
    pub(super) fn start_script(&mut self, file: File, image: Revision) {
        let operator = if self.one_in(10) { Operator::ScriptAtOnce } else { Operator::Script };
        let mut script = Script {
            holder: format!("script {}", self.unique_number()),
            operator,
            file: Rc::new(file),
            image,
            watch: LeaseWatch::default(),
            wakes_at_s: 0,
            times_out_at_s: self.now_s + TIMEOUT_S,
            rollout: None,
        };
        self.note("the script starts", (&script.holder, operator, &script.file, image));
        self.take_lease(&mut script);
        self.scripts.push(script);
    }

    pub(super) fn tick_scripts(&mut self) {
        for _ in 0..self.scripts.len() {
            let mut script = self.scripts.remove(0);
            if self.now_s < script.wakes_at_s || self.advance(&mut script) {
                self.scripts.push(script);
            }
        }
    }

    /// Lets `script` take its next step, and returns whether it goes on.
    fn advance(&mut self, script: &mut Script) -> bool {
        script.wakes_at_s = self.now_s + self.between(1, 3);
        if self.is_turbulent && self.one_in(60) {
            self.note("the script is killed", &script.holder);
            return false;
        }
        let has_timed_out = self.now_s >= script.times_out_at_s;
        let Some(mut rollout) = script.rollout.take() else {
            self.take_lease(script);
            return !has_timed_out || script.is_acting();
        };
        self.check_acts_alone_as_script();
        // The script refuses a file that gives a node the id of another node.
        let has_used_id = |node: &Node| {
            self.history
                .entrusted
                .iter()
                .chain(&self.history.retired)
                .any(|old| old.shares_id(*node))
        };
        let is_refused = script.file.nodes.iter().any(has_used_id);
        let goes_on = if has_timed_out || is_refused || rollout.versions != self.versions.len() {
            self.note("the script gives up", &script.holder);
            false
        } else {
            self.take_step(script, &mut rollout)
        };
        self.write_lease(if goes_on { &script.holder } else { "" });
        script.rollout = Some(rollout);
        goes_on
    }

    fn take_lease(&mut self, script: &mut Script) {
        if !script.watch.is_available(self.now(), &script.holder, &self.lease) {
            return;
        }
        let is_free = self.lease.holder.is_empty();
        let kind = if is_free { "the script takes the Lease" } else { "a Lease has expired" };
        self.note(kind, &script.holder);
        self.write_lease(&script.holder);
        script.times_out_at_s = self.now_s + TIMEOUT_S;
        script.rollout = Some(Rollout {
            planner: Planner::new(SETTLE_TIME),
            desired: self.desired_state(script),
            began_at_s: self.now_s,
            versions: self.versions.len(),
            replaced: BTreeSet::new(),
            has_worked: false,
        });
    }

    fn desired_state(&self, script: &Script) -> Desired {
        let file = &script.file;
        let leaving = names(self.deployments.keys().copied().filter(|node| !file.lists(*node)));
        let file_change = if self.file().nodes != file.nodes || !leaving.is_empty() {
            FileChange::Topology
        } else if self.file().flaw.is_some() {
            FileChange::Repair
        } else {
            FileChange::Settings
        };
        let nodes = file.nodes.iter().map(|node| {
            let roles = [node.role].into();
            (node.name(), DesiredNode { roles, must_be_member: node.stores_data() })
        });
        Desired { operator: script.operator, file_change, nodes: nodes.collect(), leaving }
    }

    fn observe_as_script(&self, script: &Script, rollout: &Rollout) -> Observed {
        let mut observed = self.observe(&script.file);
        for (node, deployment) in &self.deployments {
            let has_crashed = self.pods.get(node).is_some_and(|pod| pod.has_crashed);
            let may_start_now = has_crashed && observed.is_file_written;
            if let Some(seen) = observed.deployments.get_mut(&node.name()) {
                seen.is_managed = true;
                seen.is_outdated = deployment.image != script.image
                    || may_start_now && !rollout.replaced.contains(node);
            }
        }
        observed
    }

    /// Observes, performs the planner's step, and returns whether there will be more steps.
    fn take_step(&mut self, script: &mut Script, rollout: &mut Rollout) -> bool {
        rollout.has_worked |= self.responding_leader().is_some();
        let observed = self.observe_as_script(script, rollout);
        match rollout.planner.plan(self.now(), &rollout.desired, &observed) {
            Step::Wait(_) => return true,
            Step::WriteFile => {
                self.note("the script writes the file", ());
                self.write_file(Rc::clone(&script.file));
                rollout.versions = self.versions.len();
            }
            Step::Start(names) => {
                self.note("the script starts nodes", &names);
                for name in &names {
                    self.apply_pod(script, rollout, self.node(name));
                }
            }
            Step::Restart(name) => {
                self.note("the script restarts", &name);
                self.apply_pod(script, rollout, self.node(&name));
            }
            Step::Stop(name) => {
                self.note("the script stops", &name);
                let node = self.node(&name);
                self.check_stop(node);
                self.delete_deployment(node);
                self.services.remove(&node);
                self.mark_removed(node);
                rollout.desired.leaving.remove(&name);
            }
            Step::Done => {
                self.finish_script(script);
                return false;
            }
        }
        script.times_out_at_s = self.now_s + TIMEOUT_S;
        true
    }

    /// Applies the objects of `node`, which replaces its pod.
    fn apply_pod(&mut self, script: &Script, rollout: &mut Rollout, node: Node) {
        let deployment = self.apply_objects(node, script.image);
        deployment.image = script.image;
        deployment.is_scaled_down = false;
        deployment.is_hand_made = false;
        // The script's plan tells the user if the cluster does not work.
        let may_be_electing = self.now_s < rollout.began_at_s + ELECTION_S_MAX
            && script.file.nodes.iter().any(|other| self.is_ready_proposer(*other));
        let has_never_worked = !rollout.has_worked && !may_be_electing;
        if script.operator != Operator::ScriptAtOnce && !has_never_worked {
            self.check_restart(node, &script.file, true);
        }
        self.delete_pod(node);
        self.mark_created(node);
        rollout.replaced.insert(node);
    }

    fn is_ready_proposer(&self, node: Node) -> bool {
        node.role == Role::Proposer && self.is_ready(node)
    }

    /// Stores the copy and the ledger, and updates the controller.
    fn finish_script(&mut self, script: &Script) {
        self.note("the script is done", &script.holder);
        self.check_done(&script.file, script.image);
        self.ledger.get_or_insert_default();
        for &node in &script.file.nodes {
            self.mark_created(node);
        }
        let ledger = self.ledger.clone().unwrap_or_default();
        self.accept(Rc::clone(&script.file), ledger);
        if self.controller.image != script.image {
            self.controller.image = script.image;
            self.crash_controller();
        }
    }
}
