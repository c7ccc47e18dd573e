//! What people do, and what goes wrong: edits, uses of kubectl, runs of the script, and faults.

use std::rc::Rc;

use paxosd_core::types::Role;

use super::file::{Defect, File, Flaw, Node, Revision};
use super::pods::Fault;
use super::world::World;

const ROLES: [Role; 4] = [Role::Proposer, Role::Acceptor, Role::Learner, Role::Client];

/// Something that a person does, or that goes wrong.
type Event = fn(&mut World);

/// Each event, and how often it happens in relation to the others.
const EVENTS: &[(Event, usize)] = &[
    (World::edit, 16),
    (World::revert, 4),
    (World::change_mind_twice, 2),
    (World::overrule_removal, 2),
    (World::reuse_removed_node, 2),
    (World::strike, 7),
    (World::heal, 2),
    (World::deploy, 4),
    (World::kill_controller, 1),
    (World::restart_pod, 2),
    (World::restart_all_pods, 1),
    (World::scale, 2),
    (World::scale_all, 1),
    (World::delete, 1),
    (World::delete_unused_claim, 1),
    (World::bring_back, 1),
    (World::add_node_by_hand, 1),
];

impl World {
    pub(super) fn play_event(&mut self) {
        let events = EVENTS.iter().flat_map(|&(event, weight)| std::iter::repeat_n(event, weight));
        if let Some(event) = self.pick(events) {
            event(self);
        }
    }

    /// Edits the file or starts the script between an observation and its action.
    pub(super) fn race_with_controller(&mut self) {
        if self.one_in(2) {
            self.revert();
        } else if self.scripts.is_empty() {
            self.deploy();
        }
    }

    /// Ends all faults. In most runs, people also undo what they have broken.
    pub(super) fn end_faults(&mut self) {
        self.note("the faults end", ());
        self.faults.clear();
        if self.one_in(4) {
            return;
        }
        let mut file = File::clone(self.file());
        file.flaw = None;
        if file.setting.defect.is_some() {
            file.setting = Revision::default();
        }
        if file != **self.file() {
            self.write_file(Rc::new(file));
        }
        for deployment in self.deployments.values_mut() {
            deployment.is_scaled_down = false;
        }
    }

    /// Deletes the claim of a running node, and then edits the file or runs the script.
    pub(super) fn edit_beside_deleted_claim(&mut self) {
        let is_used = |node: &Node| self.process(*node).is_some();
        let used: Vec<Node> = self.claims.iter().copied().filter(is_used).collect();
        let Some(node) = self.pick(used) else { return };
        self.note("somebody deletes a claim that is in use", node);
        self.deleted_claims.insert(node);
        if self.one_in(2) { self.edit() } else { self.deploy() }
    }

    fn edit(&mut self) {
        let mut file = self.edited_file();
        if self.one_in(7) {
            file.flaw = self.pick([Flaw::Mistake, Flaw::Unusable]);
        }
        self.write_file(Rc::new(file));
    }

    /// Returns the file with up to three changes, and without a flaw.
    fn edited_file(&mut self) -> File {
        let mut file = File { flaw: None, ..File::clone(self.file()) };
        for _ in 0..self.pick([1, 1, 2, 3]).unwrap_or(1) {
            let role = self.pick(ROLES.into_iter().chain([Role::Acceptor])).unwrap_or(Role::Client);
            match self.between(0, 39) {
                0..8 => self.add_line(&mut file, role),
                8..17 => self.remove_line(&mut file, role),
                17..21 => {
                    self.add_line(&mut file, role);
                    self.remove_line(&mut file, role);
                }
                21..23 => self.replace_lines(&mut file, &[role]),
                23 if self.nodes.len() < 20 && self.one_in(3) => {
                    self.replace_lines(&mut file, &ROLES);
                }
                23..26 => self.reuse_line(&mut file),
                26..38 => file.setting = self.new_revision(),
                _ => file.live_setting = self.unique_number(),
            }
        }
        file
    }

    fn add_line(&mut self, file: &mut File, role: Role) {
        file.nodes.insert(self.new_node(role, None));
    }

    /// Removes a node, unless it is the last with `role`.
    fn remove_line(&mut self, file: &mut File, role: Role) {
        if file.with_role(role).count() > 1
            && let Some(node) = self.pick(file.with_role(role))
        {
            file.nodes.remove(&node);
        }
    }

    /// Replaces all nodes that have one of the `roles`.
    fn replace_lines(&mut self, file: &mut File, roles: &[Role]) {
        for old in file.nodes.clone().into_iter().filter(|node| roles.contains(&node.role)) {
            file.nodes.remove(&old);
            self.add_line(file, old.role);
        }
    }

    /// Adds a line with the id of an earlier node, and perhaps with its name.
    fn reuse_line(&mut self, file: &mut File) {
        let is_id_free = |old: &Node| file.nodes.iter().all(|node| node.id != old.id);
        let earlier: Vec<Node> = self.nodes.values().copied().filter(is_id_free).collect();
        if let Some(old) = self.pick(earlier) {
            let node = if self.one_in(2) { old } else { self.new_node(old.role, Some(old.id)) };
            file.nodes.insert(node);
        }
    }

    /// Adds the line of an earlier node again, if an operator has removed a node with a volume.
    fn reuse_removed_node(&mut self) {
        if !self.history.retired.is_empty() {
            let mut file = File::clone(self.file());
            self.reuse_line(&mut file);
            self.write_file(Rc::new(file));
        }
    }

    fn new_revision(&mut self) -> Revision {
        let defects = [Defect::Crash, Defect::Isolated, Defect::Unready, Defect::NoLinkToNewPods];
        let defect = if self.one_in(3) { self.pick(defects) } else { None };
        Revision { number: self.unique_number(), defect }
    }

    /// Writes the version before the last again.
    fn revert(&mut self) {
        if let Some(earlier) = self.versions.iter().nth_back(1) {
            let file = Rc::clone(&earlier.file);
            let is_changing = self.membership.change.is_some();
            self.note(if is_changing { "a revert during a change" } else { "a revert" }, ());
            self.write_file(file);
        }
    }

    /// Undoes the last edit as soon as the members have followed it, and makes it again at once.
    fn change_mind_twice(&mut self) {
        for _ in 0..20 {
            if !self.membership.record.has_same_record(self.file()) {
                self.pass(1);
            }
        }
        self.revert();
        self.pass(1);
        self.revert();
    }

    /// Gives a command that keeps a member, while the edit that removes this member is pending.
    fn overrule_removal(&mut self) {
        let record = Rc::clone(&self.membership.record);
        let file = Rc::clone(self.file());
        if self.membership.change.is_none()
            && let Some(node) = self.pick(record.members().filter(|node| !file.lists(*node)))
        {
            self.note("a command keeps a member", node);
            self.membership.kept.insert(node);
        }
    }

    fn strike(&mut self) {
        let Some(node) = self.pick(self.file().nodes.clone()) else { return };
        let proposers: Vec<Node> = self.proposers().filter(|other| *other != node).collect();
        let cut = self.pick(proposers).map_or(Fault::Isolated, Fault::Cut);
        let faults =
            [Fault::NeverStarts, Fault::Isolated, Fault::Unready, Fault::Unready, Fault::Silent];
        let fault = self.pick(faults.into_iter().chain([cut, cut])).unwrap_or(cut);
        self.note("a fault begins", (node, fault));
        self.faults.insert(node, fault);
        if fault == Fault::NeverStarts && self.one_in(2) {
            self.delete_pod(node);
        }
    }

    fn heal(&mut self) {
        if let Some(node) = self.pick(self.faults.clone().into_keys()) {
            self.note("a fault ends", node);
            self.faults.remove(&node);
        }
    }

    /// Runs the script, which refuses a file with a flaw.
    fn deploy(&mut self) {
        let unchanged = File { flaw: None, ..File::clone(self.file()) };
        let file = if self.one_in(2) { self.edited_file() } else { unchanged };
        let image = if self.one_in(3) { self.controller.image } else { self.new_revision() };
        self.start_script(file, image);
    }

    fn kill_controller(&mut self) {
        self.note("somebody kills the controller", ());
        self.crash_controller();
    }

    fn restart_pod(&mut self) {
        let leader = self.membership.leader.filter(|_| self.one_in(2));
        if let Some(node) = leader.or_else(|| self.any_deployment()) {
            self.note("somebody deletes a pod", node);
            self.delete_pod(node);
        }
    }

    fn restart_all_pods(&mut self) {
        self.note("somebody deletes all pods", ());
        for node in self.deployed_nodes() {
            self.delete_pod(node);
        }
    }

    fn scale(&mut self) {
        if let Some(node) = self.any_deployment() {
            let is_down = self.deployments.get(&node).is_some_and(|it| it.is_scaled_down);
            self.note(if is_down { "somebody scales up" } else { "somebody scales down" }, node);
            self.set_scaled_down(node, !is_down);
        }
    }

    fn scale_all(&mut self) {
        let is_down = self.are_all_scaled_down();
        self.note(if is_down { "somebody scales all up" } else { "somebody scales all down" }, ());
        for node in self.deployed_nodes() {
            self.set_scaled_down(node, !is_down);
        }
    }

    fn set_scaled_down(&mut self, node: Node, is_scaled_down: bool) {
        if let Some(deployment) = self.deployments.get_mut(&node) {
            deployment.is_scaled_down = is_scaled_down;
        }
        if is_scaled_down {
            self.delete_pod(node);
        }
    }

    fn delete(&mut self) {
        if let Some(node) = self.any_deployment() {
            self.note("somebody deletes a Deployment", node);
            self.delete_deployment(node);
        }
    }

    /// Deletes the claim of a node that has been removed.
    fn delete_unused_claim(&mut self) {
        let retired = self.history.retired.iter().copied();
        let unused: Vec<Node> = retired.filter(|it| !self.deployments.contains_key(it)).collect();
        if let Some(node) = self.pick(unused) {
            self.note("somebody deletes a claim", node);
            self.claims.remove(&node);
        }
    }

    /// Applies the manifest of a node that was deleted or removed.
    fn bring_back(&mut self) {
        let earlier = self.history.ever_deployed.iter().copied();
        let gone: Vec<Node> = earlier.filter(|node| !self.deployments.contains_key(node)).collect();
        if let Some(node) = self.pick(gone) {
            self.note("somebody brings a Deployment back", node);
            self.apply_objects(node, self.controller.image);
        }
    }

    /// Writes a Deployment for a line that has none, which may be a new line.
    fn add_node_by_hand(&mut self) {
        let mut file = File::clone(self.file());
        if file.nodes.iter().all(|node| self.deployments.contains_key(node)) {
            let role = self.pick(ROLES).unwrap_or(Role::Client);
            self.add_line(&mut file, role);
            self.write_file(Rc::new(file.clone()));
        }
        file.nodes.retain(|node| !self.deployments.contains_key(node));
        if let Some(node) = self.pick(file.nodes) {
            self.note("somebody makes a Deployment by hand", node);
            self.apply_objects(node, self.controller.image).is_hand_made = true;
        }
    }

    fn any_deployment(&mut self) -> Option<Node> {
        self.pick(self.deployed_nodes())
    }

    fn deployed_nodes(&self) -> Vec<Node> {
        self.deployments.keys().copied().collect()
    }
}
