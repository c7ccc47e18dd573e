//! Callers that put and get at random moments, while some machines have a handicap.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxosd_core::kv::{Op, Put, Request, Txn};
use paxosd_core::types::{Instant, LearnerId, NodeId};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::handicap::{CPU_PERIOD, Handicap, SlowLinks};
use crate::costs::node;
use crate::oracle::OperationId;
use crate::report::PROPOSERS;
use crate::rng::SimRng;
use crate::world::World;

/// The callers and the slow CPUs act at these intervals.
const STEP: Duration = Duration::from_millis(1);

/// In one of this many steps, a caller puts and another one gets.
const STEPS_PER_CALL: u32 = 200;

/// Replaces [`STEPS_PER_CALL`] while the calls are timed, so that the medians have more samples.
const STEPS_PER_TIMED_CALL: u32 = 25;

/// Calls are timed for this long. A call without a response after the same time counts as slow.
const MEASUREMENT: Duration = Duration::from_secs(5);

/// How many callers overload a leader. Each puts again as soon as it has a response.
const OVERLOAD_CALLERS: usize = 120;

/// The CPU time that an overloaded leader needs for each put.
const CPU_TIME_PER_PUT: Duration = Duration::from_micros(400);

/// A call, and when it was made.
type Call = (OperationId, Instant);

/// The median times of calls.
#[derive(Debug, Clone, Copy)]
pub struct Medians {
    /// The time of a put, from its client node on.
    pub put: Duration,
    /// The time of a linearizable get, from its learner on.
    pub get: Duration,
}

/// A cluster with its callers.
#[derive(Debug)]
pub(super) struct Traffic {
    pub(super) world: World,
    rng: SimRng,
    /// The client nodes at which the callers put.
    gateways: Vec<NodeId>,
    /// The learners at which the callers get.
    learners: Vec<NodeId>,
    /// For one node of each process with a slow CPU: when its next stall begins, and its length.
    stalls: BTreeMap<NodeId, (Instant, Duration)>,
}

impl Traffic {
    pub(super) fn new(world: World, seed: u64) -> Self {
        Self {
            gateways: world.clients().into_iter().collect(),
            learners: world.learners().into_iter().map(LearnerId::node).collect(),
            world,
            rng: SimRng::of_seed(!seed),
            stalls: BTreeMap::new(),
        }
    }

    /// Makes no more calls at `nodes`.
    pub(super) fn avoid(&mut self, nodes: &BTreeSet<NodeId>) {
        self.gateways.retain(|gateway| !nodes.contains(gateway));
        self.learners.retain(|learner| !nodes.contains(learner));
    }

    /// Gives `handicap` to `nodes`, and takes any earlier handicap away.
    pub(super) fn set_handicap(&mut self, handicap: Handicap, nodes: BTreeSet<NodeId>) {
        self.heal();
        for &id in &nodes {
            match handicap {
                Handicap::SlowDisk(factor) => self.world.set_slowness(id, factor),
                Handicap::SlowCpu(percent) => {
                    if self.world.neighbours(id).iter().all(|other| *other > id) {
                        let first = self.world.now + self.rng.millis(0..=100);
                        self.stalls.insert(id, (first, CPU_PERIOD * (100 - percent) / 100));
                    }
                }
                Handicap::Delay(_) | Handicap::Loss(_) => {}
            }
        }
        let seed = self.rng.random();
        self.world.options.slow_links = Some(SlowLinks { nodes, handicap, seed });
    }

    /// Takes all handicaps away.
    pub(super) fn heal(&mut self) {
        self.stalls.clear();
        self.world.options.slow_links = None;
        self.world.nodes.values_mut().for_each(|node| node.slowness = 1);
    }

    /// Lets `span` pass, with a few calls in each second.
    pub(super) fn run_for(&mut self, span: Duration) {
        self.call_for(span, STEPS_PER_CALL);
    }

    /// Makes many calls, and returns their median times.
    pub(super) fn measure(&mut self) -> Medians {
        let (puts, gets) = self.call_for(MEASUREMENT, STEPS_PER_TIMED_CALL);
        self.run_for(MEASUREMENT / 5);
        // The simulator lets the response to each read travel to another machine.
        let get = self.median_time(gets).saturating_sub(*self.world.options.latency.start());
        Medians { put: self.median_time(puts), get }
    }

    /// Begins a put at each client node.
    pub(super) fn put_at_each_gateway(&mut self) {
        for gateway in self.gateways.clone() {
            self.put_at(gateway);
        }
    }

    /// Keeps the CPU of whichever process leads busy with puts, for `span`.
    pub(super) fn overload_leader_for(&mut self, span: Duration) {
        let end = self.world.now + span;
        let mut open: Vec<Call> = Vec::new();
        while self.world.now < end {
            open.retain(|(id, _)| self.world.take_answer(*id).is_none());
            let new_puts = u32::try_from(OVERLOAD_CALLERS - open.len()).expect("few callers");
            open.extend((0..new_puts).map(|_| self.put()));
            // The leader receives the puts, and then needs its CPU time for them.
            self.world.run_for(*self.world.options.latency.end() + STEP);
            let busy_for = CPU_TIME_PER_PUT * new_puts;
            if let Some(leader) = self.world.leading_machine() {
                self.world.pause_process(node(PROPOSERS + leader), busy_for);
            }
            self.world.run_for(busy_for);
        }
        assert_eq!(self.world.oracle.violation(), None);
    }

    /// Lets `callers` callers put values of `bytes` bytes for `span`. Each puts again as soon as it
    /// has a response.
    pub(super) fn put_steadily_for(&mut self, span: Duration, callers: usize, bytes: usize) {
        let end = self.world.now + span;
        let put = Request::Txn(Txn::of(vec![Op::Put(Put::new("key", vec![0; bytes]))]));
        let mut open = Vec::new();
        while self.world.now < end {
            open.retain(|id| self.world.take_answer(*id).is_none());
            while open.len() < callers {
                let gateway = *self.gateways.choose(&mut self.rng).expect("a client node is left");
                open.push(self.world.ask(gateway, &put));
            }
            self.world.run_for(STEP);
        }
        assert_eq!(self.world.oracle.violation(), None);
    }

    /// Lets `span` pass, and returns the puts and the gets that were made.
    fn call_for(&mut self, span: Duration, steps_per_call: u32) -> (Vec<Call>, Vec<Call>) {
        let end = self.world.now + span;
        let (mut puts, mut gets) = (Vec::new(), Vec::new());
        while self.world.now < end {
            for (&id, (begins_at, length)) in &mut self.stalls {
                if *begins_at <= self.world.now {
                    // The period varies a little, so that it is in step with no timer.
                    *begins_at = self.world.now + CPU_PERIOD + self.rng.millis(0..=2) - STEP;
                    self.world.pause_process(id, *length);
                }
            }
            if self.rng.random_ratio(1, steps_per_call) {
                puts.push(self.put());
            }
            if self.rng.random_ratio(1, steps_per_call) {
                let learner = *self.learners.choose(&mut self.rng).expect("a learner is left");
                gets.push((self.world.read_now(learner), self.world.now));
            }
            self.world.run_for(STEP);
        }
        assert_eq!(self.world.oracle.violation(), None);
        (puts, gets)
    }

    fn put(&mut self) -> Call {
        let gateway = *self.gateways.choose(&mut self.rng).expect("a client node is left");
        self.put_at(gateway)
    }

    fn put_at(&mut self, gateway: NodeId) -> Call {
        let put = Request::Txn(Txn::of(vec![Op::Put(Put::new("key", "value"))]));
        (self.world.ask(gateway, &put), self.world.now)
    }

    fn median_time(&mut self, calls: Vec<Call>) -> Duration {
        let time = |(id, began_at): Call| match self.world.take_answer(id) {
            Some((ended_at, true)) => ended_at.since(began_at),
            Some((_, false)) | None => MEASUREMENT,
        };
        crate::distance::median(calls.into_iter().map(time).collect())
    }
}
