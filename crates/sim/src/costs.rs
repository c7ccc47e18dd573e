//! Counts what fixed scenarios send and write: with one seed, no faults and fixed delays.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use paxosd_core::kv::{Grant, LeaseId, Op, Put, Request, Txn};
use paxosd_core::paxos::log_file::Retention;
use paxosd_core::paxos::state_machine::StateMachine;
use paxosd_core::types::{FormatVersion, Instant, LogLimits, NodeId, Revision};

use crate::host::{Arrival, Host};
use crate::learner_host::LearnerHost;
use crate::network::Route;
use crate::options::Options;
use crate::oracle::OperationId;
use crate::plan::Plan;
use crate::report::{CLIENTS, LEARNERS};
use crate::trace::Keeps;
use crate::world::{World, number};

/// In this seed, all nodes have the newest program, and nobody else uses the keys.
const SEED: u64 = 2;

/// The time between two calls. It is longer than a call, and in step with no timer.
const PAUSE: Duration = Duration::from_millis(37);

/// A cluster forms in this time, or finishes what calls have left to do.
const SETTLE: Duration = Duration::from_secs(5);

const MINUTE: Duration = Duration::from_secs(60);

/// What all nodes together have done. Messages within a process do not count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Messages of the protocol and of gossip.
    pub messages: usize,
    /// Their bytes, without HTTP and TCP.
    pub bytes_sent: usize,
    /// Syncs of files.
    pub syncs: usize,
    /// Bytes written to files, without the padding to whole blocks.
    pub bytes_written: usize,
}

impl Counts {
    fn combine(self, other: Self, with: fn(usize, usize) -> usize) -> Self {
        Self {
            messages: with(self.messages, other.messages),
            bytes_sent: with(self.bytes_sent, other.bytes_sent),
            syncs: with(self.syncs, other.syncs),
            bytes_written: with(self.bytes_written, other.bytes_written),
        }
    }
}

/// Which nodes a cluster has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// Those of `config/cluster.yaml`, each in its own process.
    TenNodes,
    /// Three processes with all four roles.
    ThreeMachines,
    /// Five such processes.
    FiveMachines,
}

/// Runs all scenarios, and returns their names and counts. All but the idle minute leave out what
/// an idle cluster does in the same time.
///
/// # Panics
/// If a scenario breaks a rule, or does not finish its work.
#[must_use]
pub fn measure(layout: Layout) -> Vec<(&'static str, Counts)> {
    let beyond_idle = |prepare: fn(&mut World), scenario: fn(&mut World)| {
        let mut world = World::calm(layout);
        prepare(&mut world);
        let began = world.now;
        let counts = world.count(scenario);
        let idle = World::calm(layout).count(|idle| idle.run_for(world.now.since(began)));
        counts.combine(idle, usize::saturating_sub)
    };
    vec![
        ("idle minute", World::calm(layout).count(|world| world.run_for(MINUTE))),
        ("minute with a lease", beyond_idle(grant, |world| world.run_for(MINUTE))),
        ("100 puts", beyond_idle(|_| {}, |world| put(world, 100, 100))),
        ("10 puts of 500 KB", beyond_idle(|_| {}, |world| put(world, 10, 500_000))),
        ("100 gets", beyond_idle(|_| {}, |world| get(world, 100))),
        ("100 sends", beyond_idle(|_| {}, |world| send(world, 100, 80))),
        ("catch-up of 4 MB", beyond_idle(fall_behind, catch_up)),
    ]
}

pub(crate) fn grant(world: &mut World) {
    let lease = LeaseId::new(1).expect("1 is an id");
    world.call(&Request::Grant(Grant { lease, ttl: 3600 }));
    world.run_for(SETTLE);
    assert!(world.state_of(LEARNERS).store().has_leases(), "the lease is granted");
}

pub(crate) fn put(world: &mut World, calls: u64, value_bytes: usize) {
    let before = world.revision_of(LEARNERS);
    for number in 0..calls {
        let then = vec![Op::Put(Put::new(format!("key/{number:04}"), vec![b'x'; value_bytes]))];
        world.call(&Request::Txn(Txn { compares: Vec::new(), then, or_else: Vec::new() }));
    }
    world.run_for(SETTLE);
    assert_eq!(world.revision_of(LEARNERS), before.plus(calls), "all puts are applied");
}

/// Linearizable reads, from the learner on: the simulator has no client node in their way.
fn get(world: &mut World, calls: u64) {
    for _ in 0..calls {
        world.probe_read(node(LEARNERS));
        world.run_for(PAUSE);
    }
    assert_eq!(world.counters.reads, calls, "all gets are answered");
}

pub(crate) fn send(world: &mut World, calls: u64, pad_bytes: usize) {
    let before = world.oracle.answered().get();
    for _ in 0..calls {
        world.append(node(CLIENTS), pad_bytes);
        world.run_for(PAUSE);
    }
    world.run_for(SETTLE);
    assert_eq!(world.oracle.answered().get(), before + calls, "all sends are answered");
}

fn fall_behind(world: &mut World) {
    let late = node(LEARNERS + 1);
    for id in world.neighbours(late).into_iter().chain([late]) {
        world.lose(id);
    }
    world.run_for(SETTLE);
    put(world, 1000, 4000);
}

fn catch_up(world: &mut World) {
    world.bring_back_lost();
    world.run_for(SETTLE);
    assert_eq!(world.revision_of(LEARNERS + 1), world.revision_of(LEARNERS), "it has caught up");
}

pub(crate) fn node(id: u64) -> NodeId {
    NodeId::new(id).expect("the first nodes of a role have ids")
}

impl World {
    /// Counts a message, if this run counts them and it leaves its process.
    pub(crate) fn count_message(&mut self, route: Route, bytes: impl FnOnce() -> usize) {
        if let Some(traffic) = &mut self.traffic
            && !self.options.is_in_memory(route)
        {
            traffic.messages += 1;
            traffic.bytes_sent += bytes();
        }
    }

    /// A cluster without callers and faults, which has taken one put.
    pub(crate) fn calm(layout: Layout) -> Self {
        Self::calm_with(layout, |_| {})
    }

    /// Returns a [calm](Self::calm) cluster, with the options that `adjust` sets.
    pub(crate) fn calm_with(layout: Layout, adjust: impl Fn(&mut Options)) -> Self {
        let change = |options: &mut Options| {
            *options = calm_options(layout, options.clone());
            adjust(options);
        };
        let mut world = Self::with_options(&Plan::of(SEED), Keeps::Hash, change);
        world.workload.is_quiet = true;
        world.workload.answers = Some([].into());
        world.run_for(SETTLE);
        put(&mut world, 1, 100);
        assert_eq!(world.format, FormatVersion::NEWEST, "the newest format is in force");
        world
    }

    pub(crate) fn count(&mut self, scenario: impl FnOnce(&mut Self)) -> Counts {
        self.traffic = Some(Counts::default());
        for node in self.nodes.values() {
            node.disk.borrow_mut().counts = Counts::default();
        }
        scenario(self);
        assert_eq!(self.oracle.violation(), None, "a scenario breaks a rule");
        let disks = self.nodes.values().map(|node| node.disk.borrow().counts);
        let traffic = self.traffic.take().unwrap_or_default();
        disks.fold(traffic, |sum, disk| sum.combine(disk, usize::saturating_add))
    }

    pub(crate) fn call(&mut self, request: &Request) {
        self.ask(node(CLIENTS), request);
        self.run_for(PAUSE);
    }

    pub(crate) fn append(&mut self, gateway: NodeId, pad_bytes: usize) {
        let (id, pad) = (OperationId(self.workload.draw(gateway)), "0".repeat(pad_bytes));
        let values = vec![Bytes::from(format!("{{\"op\":{},\"pad\":\"{pad}\"}}", id.0))];
        self.oracle.on_submit(id, None, values.clone());
        self.give(gateway, Arrival::Submit { id, values, key: None, deadline: self.now + SETTLE });
    }

    /// Gives a request to `gateway`, with the default timeout.
    pub(crate) fn ask(&mut self, gateway: NodeId, request: &Request) -> OperationId {
        let id = OperationId(self.workload.draw(gateway));
        let (request, deadline) = (request.to_bytes(), self.now + SETTLE);
        self.give(gateway, Arrival::Request { id, request, deadline });
        id
    }

    /// When an operation got its first answer, and whether that was a success.
    pub(crate) fn take_answer(&mut self, id: OperationId) -> Option<(Instant, bool)> {
        self.workload.answers.as_mut()?.remove(&id)
    }

    pub(crate) fn learner_host(&self, learner: u64) -> &LearnerHost {
        let host = self.nodes.get(&node(learner)).and_then(|node| node.host.as_ref());
        let Some(Host::Learner(host)) = host else { panic!("learner {learner} does not run") };
        host
    }

    pub(crate) fn epoch_of(&self, learner: u64) -> u64 {
        number(self.learner_host(learner).learner().epoch())
    }

    pub(crate) fn state_of(&self, learner: u64) -> &StateMachine {
        self.learner_host(learner).learner().log().expect("the cluster has formed")
    }

    pub(crate) fn revision_of(&self, learner: u64) -> Revision {
        self.state_of(learner).store().revision()
    }
}

/// The defaults of `config/cluster.yaml`, on a quick network with quick disks.
fn calm_options(layout: Layout, drawn: Options) -> Options {
    let (ms, us, never) = (Duration::from_millis, Duration::from_micros, 60 * MINUTE);
    let shares_processes = layout != Layout::TenNodes;
    let voters = if layout == Layout::FiveMachines { 5 } else { 3 };
    let learners = if shares_processes { voters } else { 2 };
    Options {
        proposers: voters,
        acceptors: voters,
        learners,
        clients: learners,
        shares_processes,
        listed: u64::MAX,
        forget_after: never,
        chaos: never,
        faults: BTreeSet::new(),
        fault_pause: never,
        latency: us(250)..=us(250),
        is_lossy: false,
        loss: 0.0,
        sync: us(500)..=us(500),
        segment_bytes: 16 << 20,
        journal_bytes_max: 256 << 20,
        heartbeat: ms(50),
        timeout: ms(300),
        resend: ms(300),
        window_slots: 8,
        spare_delay: ms(5),
        batch_bytes_min: 16 << 10,
        batch_bytes_max: 1 << 20,
        batch_commands_max: 4096,
        queue_commands_max: 65_536,
        size_factor: 1024,
        page_bytes: 1 << 20,
        accept_window_slots: 10_000,
        trim_slots: 1000,
        learner_window_slots: 4096,
        checkpoint_indices: 10_000,
        entries_bytes: 1 << 20,
        prompt_bytes: 32 << 20,
        limits: LogLimits {
            idempotency_window: 1_000_000,
            session_window: 1_000_000,
            sessions_max: 100_000,
        },
        retention: Retention::default(),
        changes_members: false,
        replace_after: None,
        restored: None,
        edits_file: false,
        bandwidth: None,
        ..drawn
    }
}
