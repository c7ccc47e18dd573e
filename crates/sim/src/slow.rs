//! Directed cases with the shipped timers, on slow links and disks. They bound the bytes that are
//! sent for each useful byte, and the time that work takes.

use std::time::Duration;

use paxosd_core::kv::{Grant, LeaseId, Op, Put, Request, Txn};
use paxosd_core::paxos::proposer::Members;

use crate::costs::{Layout, node, put};
use crate::host::Arrival;
use crate::report::{LEARNERS, PROPOSERS};
use crate::world::World;

/// 20 Mbit/s.
const BANDWIDTH: u64 = 2_500_000;

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn a_learner_catches_up_over_a_slow_link() {
    for layout in [Layout::TenNodes, Layout::ThreeMachines] {
        let (mut world, late) = (World::calm(layout), node(LEARNERS + 1));
        for id in world.neighbours(late).into_iter().chain([late]) {
            world.lose(id);
        }
        world.run_for(5 * SECOND);
        put(&mut world, 60, 400_000);
        world.slow_links();
        let counts = world.count(|world| {
            world.bring_back_lost();
            world.run_for(15 * SECOND);
        });
        assert!(counts.bytes_sent < 36_000_000, "a catch-up floods its link: {counts:?}");
        assert_eq!(world.revision_of(LEARNERS + 1), world.revision_of(LEARNERS), "it stays behind");
    }
}

pub(crate) fn a_backlog_of_proposals_is_sent_once() {
    let bytes_sent = |slow: fn(&mut World)| {
        let mut world = World::calm(Layout::ThreeMachines);
        slow(&mut world);
        world.count(|world| put(world, 8, 400_000)).bytes_sent
    };
    let (quick, slow) = (bytes_sent(|_| {}), bytes_sent(World::slow_links));
    assert!(slow < quick * 5 / 4, "writes flood a slow link: {slow} bytes in place of {quick}");
}

pub(crate) fn the_members_change_on_slow_disks() {
    for sync in [120, 400].map(Duration::from_millis) {
        let mut world = World::calm(Layout::ThreeMachines);
        world.options.sync = sync..=sync;
        let write = |world: &mut World, calls| {
            let then = vec![Op::Put(Put::new("key", "value"))];
            let request = Request::Txn(Txn { compares: Vec::new(), then, or_else: Vec::new() });
            (0..calls).for_each(|_| world.call(&request));
        };
        write(&mut world, 50);
        let mut members = Members { acceptors: world.acceptors(), learners: world.learners() };
        members.acceptors.pop_last();
        for proposer in (PROPOSERS..).take(3).map(node) {
            world.give(proposer, Arrival::ChangeMembers(members.clone()));
        }
        write(&mut world, 800);
        assert_eq!(world.epoch_of(LEARNERS), 2, "no change ends while callers write");
    }
}

/// Within 1.3 to 2.4 s after their time, also while a long lease has made the ticks rare.
pub(crate) fn leases_expire_on_time() {
    let mut world = World::calm(Layout::ThreeMachines);
    let grant = |id, ttl| Request::Grant(Grant { lease: LeaseId::new(id).expect("an id"), ttl });
    world.call(&grant(1, 3600));
    for ttl in 1..10 {
        world.run_for(Duration::from_millis(2000 + 100 * ttl));
        world.call(&grant(2, ttl));
        world.run_for(Duration::from_millis(1000 * ttl + 1250));
        assert_eq!(world.state_of(LEARNERS).store().leases().count(), 2, "a lease expires early");
        world.run_for(Duration::from_millis(1100));
        assert_eq!(world.state_of(LEARNERS).store().leases().count(), 1, "a lease expires late");
    }
}

impl World {
    /// With a round trip of 60 ms.
    fn slow_links(&mut self) {
        let latency = Duration::from_millis(30);
        (self.options.bandwidth, self.options.latency) = (Some(BANDWIDTH), latency..=latency);
    }
}
