//! The state of the model, and the course of one run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use paxosd_core::rollout::{Lease, Ledger};
use paxosd_core::types::{Instant, Role};
use rand::RngExt;

use super::Coverage;
use super::controller::ControllerPod;
use super::file::{File, Node, Revision};
use super::membership::Membership;
use super::pods::{Deployment, Fault, Pod, Version};
use super::rules::History;
use super::script::Script;
use crate::rng::SimRng;

/// The model is at rest when nothing has changed for this long, and nothing is due. This is longer
/// than each wait of the planner.
const REST_S: u64 = 13;

/// Without new faults, the model must come to rest in this time.
const SETTLING_S_MAX: u64 = 1_500;

/// How long the Lease is valid without a renewal.
const LEASE_DURATION: Duration = Duration::from_secs(15);

/// Everything that is true in the model.
#[derive(Debug)]
pub(super) struct World {
    pub(super) rng: SimRng,
    pub(super) now_s: u64,
    /// Whether operators crash, and edits race with their steps.
    pub(super) is_turbulent: bool,
    /// The longest time that a kubelet takes to refresh the file of a pod.
    pub(super) refresh_s_max: u64,
    /// All nodes that have ever been named.
    pub(super) nodes: BTreeMap<String, Node>,
    /// All versions of the `ConfigMap`, the oldest first.
    pub(super) versions: Vec<Version>,
    pub(super) deployments: BTreeMap<Node, Deployment>,
    pub(super) pods: BTreeMap<Node, Pod>,
    pub(super) services: BTreeSet<Node>,
    pub(super) claims: BTreeSet<Node>,
    /// The claims that somebody has deleted, and that only their pods keep alive.
    pub(super) deleted_claims: BTreeSet<Node>,
    /// The accepted files, the oldest first. The last file is the copy.
    pub(super) accepted: Vec<Rc<File>>,
    pub(super) ledger: Option<Ledger>,
    pub(super) lease: Lease,
    pub(super) faults: BTreeMap<Node, Fault>,
    pub(super) membership: Membership,
    pub(super) controller: ControllerPod,
    pub(super) scripts: Vec<Script>,
    pub(super) history: History,
    pub(super) coverage: Coverage,
    pub(super) story: Option<Vec<String>>,
    /// When the last event happened.
    changed_at_s: u64,
    /// The last number that [`World::unique_number`] has returned.
    last_number: u64,
}

impl World {
    /// Creates a cluster whose pods are about to start.
    pub(super) fn new(seed: u64, keeps_story: bool) -> Self {
        let mut world = Self {
            rng: SimRng::of_seed(seed),
            now_s: 0,
            is_turbulent: false,
            refresh_s_max: 0,
            nodes: BTreeMap::new(),
            versions: Vec::new(),
            deployments: BTreeMap::new(),
            pods: BTreeMap::new(),
            services: BTreeSet::new(),
            claims: BTreeSet::new(),
            deleted_claims: BTreeSet::new(),
            accepted: Vec::new(),
            ledger: None,
            lease: Lease { duration: LEASE_DURATION, ..Lease::default() },
            faults: BTreeMap::new(),
            membership: Membership::default(),
            controller: ControllerPod::default(),
            scripts: Vec::new(),
            history: History::default(),
            coverage: Coverage::new(),
            story: keeps_story.then(Vec::new),
            changed_at_s: 0,
            last_number: 0,
        };
        world.install();
        world
    }

    /// Plays a few bursts of events, ends the faults, and judges where the controller comes to
    /// rest. Panics if a rule is broken.
    pub(super) fn run(&mut self) {
        self.pass(12);
        for _ in 0..self.between(1, 2) {
            self.is_turbulent = true;
            let gap_s_max = self.pick([2, 6, 6, 20]).unwrap_or_default();
            for _ in 0..self.between(1, 6) {
                self.play_event();
                let gap_s = self.between(0, gap_s_max);
                self.pass(gap_s);
            }
            if self.one_in(2) {
                self.settle();
            }
        }
        self.is_turbulent = false;
        self.end_faults();
        self.settle();
        if self.one_in(8) {
            self.edit_beside_deleted_claim();
            self.settle();
        }
    }

    /// Lets `seconds` pass.
    pub(super) fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now_s += 1;
            self.tick_pods();
            self.tick_membership();
            self.tick_controller();
            self.tick_scripts();
        }
    }

    pub(super) const fn now(&self) -> Instant {
        Instant::from_nanos(self.now_s * 1_000_000_000)
    }

    /// Returns the file in the `ConfigMap`.
    pub(super) fn file(&self) -> &Rc<File> {
        &self.versions.last().expect("the ConfigMap always exists").file
    }

    /// Returns the node that the planner calls `name`.
    pub(super) fn node(&self, name: &str) -> Node {
        *self.nodes.get(name).expect("the planner names only nodes that it was told of")
    }

    /// Returns a node with a new name, and with a new id unless `id` is given.
    pub(super) fn new_node(&mut self, role: Role, id: Option<u8>) -> Node {
        let number = u8::try_from(self.nodes.len() + 1).expect("a run has few nodes");
        let node = Node { number, id: id.unwrap_or(number), role };
        self.nodes.insert(node.name(), node);
        node
    }

    /// Stores `file` as the accepted copy, together with `ledger`.
    pub(super) fn accept(&mut self, file: Rc<File>, ledger: Ledger) {
        self.record_acceptance(&file);
        self.accepted.push(file);
        self.ledger = Some(ledger);
    }

    /// Takes, renews or releases the Lease.
    pub(super) fn write_lease(&mut self, holder: &str) {
        holder.clone_into(&mut self.lease.holder);
        self.lease.version = self.unique_number().to_string();
    }

    /// Records an event of this `kind`, for the coverage and for the story.
    pub(super) fn note(&mut self, kind: &'static str, detail: impl fmt::Debug) {
        self.changed_at_s = self.now_s;
        *self.coverage.entry(kind).or_default() += 1;
        if let Some(story) = &mut self.story {
            story.push(format!("{:>4} s  {kind}: {detail:?}", self.now_s));
        }
    }

    pub(super) const fn unique_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn one_in(&mut self, count: u32) -> bool {
        self.rng.random_ratio(1, count)
    }

    pub(super) fn between(&mut self, min: u64, max: u64) -> u64 {
        self.rng.random_range(min..=max)
    }

    /// Returns one of the `choices`, or `None` if there is none.
    pub(super) fn pick<T>(&mut self, choices: impl IntoIterator<Item = T>) -> Option<T> {
        let mut choices: Vec<T> = choices.into_iter().collect();
        (!choices.is_empty()).then(|| choices.swap_remove(self.rng.random_range(0..choices.len())))
    }

    /// Deploys the first file. Some clusters are older than their controller, and have no ledger.
    fn install(&mut self) {
        self.refresh_s_max = self.pick([0, 1, 5, 15, 60]).unwrap_or_default();
        let sizes = [
            (Role::Proposer, [1, 2, 2, 3, 3]),
            (Role::Acceptor, [2, 3, 3, 3, 5]),
            (Role::Learner, [1, 1, 2, 2, 2]),
            (Role::Client, [1, 1, 1, 2, 2]),
        ];
        let mut file = File::default();
        for (role, counts) in sizes {
            for _ in 0..self.pick(counts).unwrap_or(1) {
                file.nodes.insert(self.new_node(role, None));
            }
        }
        let file = Rc::new(file);
        self.write_file(Rc::clone(&file));
        self.membership.record = Rc::clone(&file);
        let mut ledger = Ledger::default();
        for &node in &file.nodes {
            self.apply_objects(node, Revision::default());
            ledger.mark_created(&node.name(), node.identity());
        }
        if self.one_in(8) {
            let installed_at_s = self.between(0, 30);
            self.controller.sleep_until(installed_at_s);
        } else {
            self.accept(file, ledger);
        }
    }

    /// Lets time pass until nothing changes any more, and judges the controller's report.
    pub(super) fn settle(&mut self) {
        let deadline_s = self.now_s + SETTLING_S_MAX;
        while self.now_s < self.changed_at_s + REST_S || self.is_something_due() {
            assert!(self.now_s < deadline_s, "a rollout never comes to rest");
            self.pass(1);
        }
        self.check_rest();
    }

    fn is_something_due(&self) -> bool {
        !self.scripts.is_empty()
            || self.controller.is_busy()
            || self.pods.values().any(|pod| pod.is_changing(self.now_s))
    }
}
