//! Directed cases with the shipped timers, on slow links and disks. They bound the bytes that are
//! sent for each useful byte, and the time that work takes.

use std::time::Duration;

use paxosd_core::kv::{Grant, LeaseId, Op, Put, Request, Txn};
use paxosd_core::paxos::log_file::StoredEntry;
use paxosd_core::paxos::message::{Envelope, Message, ToGateway};
use paxosd_core::paxos::proposer::Members;
use paxosd_core::paxos::relays::{Hops, RelayRouter};
use paxosd_core::types::{Ballot, FormatVersion, Incarnation, Instant, ProposerId, Role};

use crate::costs::{Layout, grant, node, put, send};
use crate::disk::{Harm, SimStorage};
use crate::host::{Arrival, Host};
use crate::report::{CLIENTS, LEARNERS, PROPOSERS};
use crate::world::World;

/// 20 Mbit/s.
const BANDWIDTH: u64 = 2_500_000;

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn a_break_is_short_for_five_seconds() {
    let mut world = World::calm(Layout::TenNodes);
    (0..3).for_each(|place| world.lose(node(PROPOSERS + place)));
    let seen = [4500, 1000].map(|ms| {
        world.run_for(Duration::from_millis(ms));
        let host = world.nodes.get(&node(CLIENTS)).and_then(|it| it.host.as_ref());
        let Some(Host::Client(client)) = host else { panic!("the client node runs") };
        let gateway = &client.gateway;
        (gateway.is_cut_off(), gateway.is_break_long())
    });
    assert!(seen == [(true, false), (true, true)], "a gateway misjudges its break");
}

pub(crate) fn a_late_learner_shows_the_same_times() {
    let mut world = World::calm(Layout::TenNodes);
    world.lose(node(LEARNERS + 1));
    send(&mut world, 2, 1);
    world.bring_back_lost();
    world.run_for(5 * SECOND);
    let [first, late] = [LEARNERS, LEARNERS + 1].map(|id| -> Vec<u64> {
        world
            .learner_host(id)
            .list()
            .iter()
            .flat_map(StoredEntry::values)
            .map(|it| it.at_ms)
            .collect()
    });
    assert!(matches!(*first, [a, b] if a < b) && first == late, "learners show different times");
}

pub(crate) fn a_learner_catches_up_over_a_slow_link() {
    for layout in [Layout::TenNodes, Layout::ThreeMachines] {
        let mut world = with_late_learner(layout);
        let counts = world.count(|world| {
            world.bring_back_lost();
            world.run_for(15 * SECOND);
        });
        assert!(counts.bytes_sent < 36_000_000, "a catch-up floods its link: {counts:?}");
        assert_eq!(world.revision_of(LEARNERS + 1), world.revision_of(LEARNERS), "it stays behind");
    }
}

/// The second learner is down, and has missed 24 MB.
fn with_late_learner(layout: Layout) -> World {
    let mut world = World::calm(layout);
    world.lose_machine_of(LEARNERS + 1);
    world.run_for(5 * SECOND);
    put(&mut world, 60, 400_000);
    world.slow_links();
    world
}

pub(crate) fn a_wiped_learner_gets_the_current_state_once() {
    let (mut world, wiped) = (with_volumes(), node(LEARNERS + 1));
    send(&mut world, 10, 400_000);
    put(&mut world, 40, 400_000);
    world.call(&Request::Compact(world.revision_of(LEARNERS)));
    world.run_for(SECOND);
    world.lose(wiped);
    world.renew_disk(wiped);
    world.slow_links();
    let counts = world.count(|world| {
        world.bring_back_lost();
        world.run_for(25 * SECOND);
    });
    // The list has 16 MB, and so have the keys.
    assert!(counts.bytes_sent < 38_400_000, "a refill takes too many bytes: {counts:?}");
    assert!(world.state_of(LEARNERS + 1) == world.state_of(LEARNERS), "it stays behind");
}

/// Both senders have hidden damage, each in other values.
pub(crate) fn senders_hear_of_their_damaged_volumes() {
    let (mut world, wiped) = (with_volumes(), node(LEARNERS + 1));
    for (learner, quarter) in [(LEARNERS, 1), (LEARNERS + 2, 3)] {
        world.harm_volumes(learner, Harm::FlippedBit, |length| length / 4 * quarter);
    }
    world.lose(wiped);
    world.renew_disk(wiped);
    world.options.bandwidth = Some(10 * BANDWIDTH);
    world.count(|world| {
        world.bring_back_lost();
        world.run_for(15 * SECOND);
    });
    assert!(world.state_of(LEARNERS + 1) == world.state_of(LEARNERS), "damage blocks a refill");
}

pub(crate) fn lost_values_cross_a_slow_link_once() {
    let mut world = with_volumes();
    world.harm_volumes(LEARNERS + 1, Harm::Missing, |_| 0);
    world.scrub(node(LEARNERS + 1));
    world.slow_links();
    world.options.bandwidth = Some(BANDWIDTH / 25);
    let counts = world.count(|world| world.run_for(140 * SECOND));
    assert!(counts.bytes_sent < 21_000_000, "a repair floods its link: {counts:?}");
    assert!(counts.bytes_sent > 12_000_000, "no value was lost: {counts:?}");
    assert_eq!(world.learner_host(LEARNERS + 1).unrepaired(), None);
}

/// Three machines with 12 MB of values in volumes, and keys that were overwritten several times.
fn with_volumes() -> World {
    let mut world = World::calm(Layout::ThreeMachines);
    send(&mut world, 30, 400_000);
    for _ in 0..5 {
        put(&mut world, 40, 400_000);
        world.call(&Request::Compact(world.revision_of(LEARNERS)));
    }
    world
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

/// The bytes may come from another node than the leader, so they count only for a while.
pub(crate) fn a_full_link_is_no_cut_one() {
    let (leader, start, out) = (node(PROPOSERS), Instant::default(), &mut Hops::new());
    let mut detours = RelayRouter::new(node(CLIENTS), Role::Client, start, SECOND);
    detours.set_peers([(leader, Role::Proposer)]);
    detours.on_link(start, leader, true, out);
    let ballot = Ballot { round: 1, proposer: ProposerId(leader), incarnation: Incarnation(1) };
    let heartbeat = Message::Gateway(ToGateway::Leading { ballot, format: FormatVersion::FIRST });
    detours.receive(start, Envelope::new(leader, None, heartbeat), out);
    let seeks_after = (1..20).find(|&seconds| {
        detours.on_arriving(start + seconds * SECOND);
        detours.tick(start + seconds * SECOND, out);
        !out.is_empty()
    });
    assert!(seeks_after == Some(10), "a node takes a full link for a cut one");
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

pub(crate) fn a_leader_is_elected_on_slow_disks() {
    for sync in [1600, 4000].map(Duration::from_millis) {
        let mut world = World::calm(Layout::ThreeMachines);
        world.options.sync = sync..=sync;
        world.lose_machine_of(LEARNERS + world.leading_machine().expect("the cluster works"));
        world.run_for(3 * sync);
        let leader = world.leading_machine();
        world.run_for(5 * sync);
        assert!(leader.is_some() && world.leading_machine() == leader, "nobody stays elected");
    }
}

/// All learners lose their patience with each tick, and propose their own.
pub(crate) fn slow_disks_write_each_tick_once() {
    let mut world = World::calm(Layout::ThreeMachines);
    grant(&mut world);
    world.options.sync = 2 * SECOND..=2 * SECOND;
    let progress = |it: &World| {
        let state = it.state_of(LEARNERS);
        (state.slot().get(), state.store().ticks())
    };
    let before = progress(&world);
    world.run_for(60 * SECOND);
    let (slots, ticks) = (progress(&world).0 - before.0, progress(&world).1 - before.1);
    assert!(ticks > 15 && slots <= ticks + 2, "{slots} slots have only {ticks} ticks that count");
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
    /// The place of the leader among the proposers.
    pub(crate) fn leading_machine(&self) -> Option<u64> {
        (0..self.options.proposers).find(|it| self.leads(node(PROPOSERS + it)))
    }

    fn harm_volumes(&self, learner: u64, harm: Harm, place: impl Fn(usize) -> usize) {
        let damaged = self.nodes.get(&node(learner)).expect("there are three learners");
        let files = SimStorage(damaged.disk.clone());
        let [_, volumes, ..] = files.files_by_kind();
        for value_file in volumes {
            files.harm(value_file, harm, &place);
        }
    }

    pub(crate) fn lose_machine_of(&mut self, learner: u64) {
        for id in self.neighbours(node(learner)).into_iter().chain([node(learner)]) {
            self.lose(id);
        }
    }

    /// With a round trip of 60 ms.
    fn slow_links(&mut self) {
        let latency = Duration::from_millis(30);
        (self.options.bandwidth, self.options.latency) = (Some(BANDWIDTH), latency..=latency);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_catch_up_outlasts_the_loss_of_a_machine() {
        for (lost, left) in [(LEARNERS, LEARNERS + 2), (LEARNERS + 2, LEARNERS)] {
            let mut world = with_late_learner(Layout::ThreeMachines);
            let counts = world.count(|world| {
                world.bring_back_lost();
                world.run_for(7 * SECOND);
                assert!(
                    world.learner_host(LEARNERS + 1).learner().is_far_behind(),
                    "it seems ready"
                );
                world.lose_machine_of(lost);
                world.run_for(12 * SECOND);
            });
            assert!(counts.bytes_sent < 36_000_000, "a catch-up floods its link: {counts:?}");
            assert_eq!(world.revision_of(LEARNERS + 1), world.revision_of(left), "it stays behind");
        }
    }

    #[test]
    fn a_small_state_replaces_many_overwritten_slots() {
        let mut world = with_late_learner(Layout::ThreeMachines);
        put(&mut world, 60, 100);
        world.call(&Request::Compact(world.revision_of(LEARNERS)));
        world.run_for(SECOND);
        let counts = world.count(|world| {
            world.bring_back_lost();
            world.run_for(5 * SECOND);
        });
        assert!(counts.bytes_sent < 8_000_000, "{counts:?}");
        assert_eq!(world.revision_of(LEARNERS + 1), world.revision_of(LEARNERS));
    }
}
