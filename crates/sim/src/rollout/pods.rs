//! What Kubernetes does: it replaces pods, starts their processes, and refreshes their files.

use std::rc::Rc;

use super::file::{Defect, File, Node, Revision};
use super::world::World;

/// How long Kubernetes waits before it starts a crashed container again.
const BACKOFF_S: u64 = 10;

/// One version of the `ConfigMap`.
#[derive(Debug)]
pub(super) struct Version {
    written_at_s: u64,
    pub(super) file: Rc<File>,
}

/// The Deployment of a node.
#[derive(Debug, Default)]
pub(super) struct Deployment {
    pub(super) image: Revision,
    pub(super) is_hand_made: bool,
    pub(super) is_scaled_down: bool,
    /// The file for which the controller has last restarted the pod.
    pub(super) restarted_for: Option<Rc<File>>,
}

/// The pod of a node. Its successor is created when it has stopped.
#[derive(Debug)]
pub(super) struct Pod {
    image: Revision,
    /// The index of the version of the `ConfigMap` that the pod has mounted.
    mounted: usize,
    /// When the kubelet refreshes the file, if it is outdated.
    refreshes_at_s: Option<u64>,
    /// When the container starts, if no process runs.
    starts_at_s: u64,
    /// When the pod ends, if it has been deleted.
    pub(super) stops_at_s: Option<u64>,
    /// Whether the last start has failed.
    pub(super) has_crashed: bool,
    pub(super) process: Option<Process>,
}

/// A running node.
#[derive(Debug)]
pub(super) struct Process {
    /// The file with which the process has started.
    pub(super) first_file: Rc<File>,
    /// The last file without a flaw. If it does not list the node, the node does not run with it,
    /// but a proposer still confirms that edit.
    pub(super) file: Rc<File>,
    /// The file of a second ago, on which a proposer bases its plan for the members.
    pub(super) compared_file: Rc<File>,
    /// Whether the process runs from an accepted copy, and so proposes no change of the members.
    pub(super) is_from_copy: bool,
    pub(super) defect: Option<Defect>,
    pub(super) linked_at_s: u64,
    ready_at_s: u64,
}

/// A fault of a node's surroundings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// A new pod stays pending.
    NeverStarts,
    /// The pod is ready, but has no links.
    Isolated,
    /// The node has its links and votes, but its pod is not ready.
    Unready,
    /// The node lacks its link to this node.
    Cut(Node),
    /// The node works, but does not respond to the operators.
    Silent,
}

impl Pod {
    /// Returns whether the pod will stop or get another file without further events.
    pub(super) fn is_changing(&self, now_s: u64) -> bool {
        let is_starting = self.process.is_none() && !self.has_crashed && now_s < self.starts_at_s;
        is_starting || self.stops_at_s.is_some() || self.refreshes_at_s.is_some()
    }
}

impl World {
    pub(super) fn write_file(&mut self, file: Rc<File>) {
        self.note("the file is written", &file);
        self.membership.kept.retain(|node| !file.lists(*node));
        self.versions.push(Version { written_at_s: self.now_s, file });
    }

    /// Creates the missing objects of `node`, as `kubectl apply` does.
    pub(super) fn apply_objects(&mut self, node: Node, image: Revision) -> &mut Deployment {
        self.services.insert(node);
        self.create_claim(node);
        self.create_deployment(node, image)
    }

    pub(super) fn create_claim(&mut self, node: Node) {
        if node.stores_data() {
            self.claims.insert(node);
            self.history.ever_claimed.insert(node);
        }
    }

    /// Creates the Deployment of `node`, unless it exists.
    pub(super) fn create_deployment(&mut self, node: Node, image: Revision) -> &mut Deployment {
        self.history.ever_deployed.insert(node);
        self.history.stopped_at_version.remove(&node);
        self.deployments.entry(node).or_insert(Deployment { image, ..Deployment::default() })
    }

    pub(super) fn delete_deployment(&mut self, node: Node) {
        self.deployments.remove(&node);
        self.delete_pod(node);
    }

    /// Tells the pod of `node` to stop. Its process runs on for a while.
    pub(super) fn delete_pod(&mut self, node: Node) {
        let stop_s = if self.one_in(16) { 12 } else { self.between(1, 3) };
        if let Some(pod) = self.pods.get_mut(&node) {
            let stop_s = if pod.process.is_some() { stop_s } else { 0 };
            pod.stops_at_s.get_or_insert(self.now_s + stop_s);
        }
    }

    pub(super) fn process(&self, node: Node) -> Option<&Process> {
        self.pods.get(&node)?.process.as_ref()
    }

    /// Returns whether a process of `node` runs, and has not been told to stop.
    pub(super) fn stays_up(&self, node: Node) -> bool {
        self.pods.get(&node).is_some_and(|pod| pod.process.is_some() && pod.stops_at_s.is_none())
    }

    pub(super) fn is_ready(&self, node: Node) -> bool {
        let is_ready = |process: &Process| {
            self.now_s >= process.ready_at_s && process.defect != Some(Defect::Unready)
        };
        self.stays_up(node)
            && self.process(node).is_some_and(is_ready)
            && !self.has_fault(node, Fault::Unready)
    }

    pub(super) fn has_fault(&self, node: Node, fault: Fault) -> bool {
        self.faults.get(&node) == Some(&fault)
    }

    pub(super) fn tick_pods(&mut self) {
        let nodes: Vec<Node> = self.pods.keys().copied().collect();
        for node in nodes {
            self.tick_pod(node);
        }
        let wanted = self.deployments.iter().filter(|(_, deployment)| !deployment.is_scaled_down);
        let missing = wanted.filter(|(node, _)| !self.pods.contains_key(node));
        let missing: Vec<_> = missing.map(|(node, deployment)| (*node, deployment.image)).collect();
        for (node, image) in missing {
            let start_s = if self.one_in(24) { 14 } else { self.between(1, 3) };
            let pod = Pod {
                image,
                mounted: self.cached_version(),
                refreshes_at_s: None,
                starts_at_s: self.now_s + start_s,
                stops_at_s: None,
                has_crashed: false,
                process: None,
            };
            self.pods.insert(node, pod);
        }
    }

    fn tick_pod(&mut self, node: Node) {
        let now_s = self.now_s;
        let Some(pod) = self.pods.get_mut(&node) else { return };
        if pod.stops_at_s.is_some_and(|at_s| at_s <= now_s) {
            self.pods.remove(&node);
            self.note("a pod ends", node);
            // A restart repairs some faults.
            if !self.has_fault(node, Fault::NeverStarts) && self.one_in(2) {
                self.faults.remove(&node);
            }
            return;
        }
        if let Some(process) = &mut pod.process {
            process.compared_file = Rc::clone(&process.file);
        }
        let is_start_due = pod.process.is_none() && pod.starts_at_s <= now_s;
        if pod.mounted + 1 < self.versions.len() {
            self.refresh_file(node);
        }
        if is_start_due && !self.has_fault(node, Fault::NeverStarts) {
            self.start_process(node);
        }
    }

    /// Returns the version of the `ConfigMap` that a kubelet has in its cache. A kubelet may be
    /// slow to refresh a pod, but its cache is at most a second behind. So a pod skips versions.
    fn cached_version(&mut self) -> usize {
        let age_s = self.between(1, 2);
        let is_cached = |version: &Version| version.written_at_s + age_s <= self.now_s;
        self.versions.iter().rposition(is_cached).unwrap_or_default()
    }

    fn refresh_file(&mut self, node: Node) {
        let due_at_s = self.now_s + self.between(0, self.refresh_s_max);
        let cached = self.cached_version();
        let Some(pod) = self.pods.get_mut(&node) else { return };
        if *pod.refreshes_at_s.get_or_insert(due_at_s) > self.now_s {
            return;
        }
        pod.refreshes_at_s = None;
        pod.mounted = pod.mounted.max(cached);
        let mounted = pod.mounted;
        if let Some(process) = &mut pod.process
            && let Some(Version { file, .. }) = self.versions.get(mounted)
            && file.flaw.is_none()
        {
            process.file = Rc::clone(file);
            process.is_from_copy &= !file.lists(node);
        }
        self.note("a pod gets a version of the file", (node, mounted));
    }

    fn start_process(&mut self, node: Node) {
        let linked_at_s = self.now_s + self.between(0, 3);
        let ready_at_s = self.now_s + self.between(0, 2);
        let Some(pod) = self.pods.get_mut(&node) else { return };
        let Some(Version { file: mounted, .. }) = self.versions.get(pod.mounted) else { return };
        let is_usable = |file: &&Rc<File>| file.flaw.is_none() && file.lists(node);
        let file =
            Some(mounted).filter(is_usable).or_else(|| self.accepted.iter().rfind(is_usable));
        let defect = pod.image.defect.or(file.and_then(|file| file.setting.defect));
        let Some(file) = file.filter(|_| defect != Some(Defect::Crash)) else {
            pod.starts_at_s = self.now_s + BACKOFF_S;
            if !std::mem::replace(&mut pod.has_crashed, true) {
                self.note("a process crashes", node);
            }
            return;
        };
        let is_from_copy = !is_usable(&mounted);
        let latest = if mounted.flaw.is_none() { mounted } else { file };
        let process = Process {
            first_file: Rc::clone(file),
            file: Rc::clone(latest),
            compared_file: Rc::clone(latest),
            is_from_copy,
            defect,
            linked_at_s,
            ready_at_s,
        };
        pod.has_crashed = false;
        pod.process = Some(process);
        let kind = if is_from_copy { "a process starts from the copy" } else { "a process starts" };
        self.note(kind, (node, defect));
    }
}
