//! Directed cases for the choice of the leader, with the shipped settings.

use std::collections::BTreeSet;
use std::time::Duration;

use paxosd_core::types::{ProposerId, Role};

use super::traffic::Traffic;
use super::{ADAPTATION, Handicap, Scene, Straggler};
use crate::costs::{Layout, node};
use crate::host::Arrival;
use crate::network::Route;
use crate::report::{PROPOSERS, role_of};
use crate::world::Happening;

const SECOND: Duration = Duration::from_secs(1);

/// The additional round trip to a far machine.
const FAR: Duration = Duration::from_millis(140);

/// Three machines in one building.
const NEAR: Scene = Scene::new(Layout::ThreeMachines, Duration::from_micros(500));

pub(crate) fn a_far_leader_hands_over() {
    NEAR.compare(Straggler::Leader, Handicap::Delay(FAR)).assert_rule();
}

/// While the leader runs, its probes return at once.
pub(crate) fn a_leader_with_a_tenth_of_a_core_hands_over() {
    NEAR.compare(Straggler::Leader, Handicap::SlowCpu(10)).assert_rule();
}

/// The others then wait for a vote that needs one and a half round trips.
pub(crate) fn a_leader_with_a_slow_disk_hands_over() {
    let regions = Scene::new(Layout::ThreeMachines, Duration::from_millis(80));
    regions.compare(Straggler::Leader, Handicap::SlowDisk(1000)).assert_rule();
}

pub(crate) fn an_overloaded_leader_stays() {
    assert!(NEAR.handovers_under_load() == 0, "the leader moves because of its load");
}

/// The callers begin at the same time as the delay, so the leader never sees it without load.
pub(crate) fn a_far_leader_hands_over_under_load() {
    let mut traffic = Scene { round_trip: Duration::from_millis(20), ..NEAR }.begin();
    traffic.handicap_leader(Handicap::Delay(FAR));
    traffic.put_steadily_for(ADAPTATION, 16, 8 << 10);
    assert!(traffic.world.automatic_handovers == 1, "a far leader stays because it is busy");
}

/// All links carry 2 Mbit/s, and the writes wait in the leader's links.
pub(crate) fn a_leader_with_full_links_stays() {
    for (callers, bytes) in [(16, 8 << 10), (2, 200_000)] {
        let mut traffic = NEAR.begin();
        traffic.world.options.bandwidth = Some(250_000);
        traffic.put_steadily_for(2 * ADAPTATION, callers, bytes);
        assert!(traffic.world.automatic_handovers == 0, "the leader moves because of its load");
    }
}

/// Each machine that leads becomes far, and stays so for a while after its handover.
pub(crate) fn a_handover_that_has_helped_does_not_delay_the_next() {
    let mut traffic = NEAR.begin();
    // Whichever machines take turns, one of them must hand over four times.
    for handovers in 1..=10 {
        traffic.handicap_leader(Handicap::Delay(FAR));
        traffic.run_for(ADAPTATION + 5 * SECOND);
        assert!(traffic.world.automatic_handovers == handovers, "a far leader pauses in vain");
    }
}

pub(crate) fn a_leader_stays_through_a_hiccup() {
    let mut traffic = NEAR.begin();
    traffic.handicap_leader(Handicap::Delay(FAR));
    traffic.run_for(6 * SECOND);
    traffic.heal();
    traffic.run_for(ADAPTATION);
    assert!(traffic.world.automatic_handovers == 0, "the leader moves because of a hiccup");
}

/// With this seed, one proposer runs at the same moments as two acceptors for a long time.
pub(crate) fn a_leader_stays_if_all_processes_stall() {
    let scene = Scene { layout: Layout::TenNodes, round_trip: Duration::from_millis(8), seed: 135 };
    assert!(scene.handovers_if_all_have(Handicap::SlowCpu(29)) == 0, "the leader moves in vain");
}

/// With this seed, the two remote acceptors take turns as the spare, so the leader times only its
/// own disk.
pub(crate) fn a_leader_stays_if_all_disks_are_slow() {
    let round_trip = Duration::from_millis(80);
    let scene = Scene { layout: Layout::ThreeMachines, round_trip, seed: 763_882_979_155 };
    assert!(scene.handovers_if_all_have(Handicap::SlowDisk(1177)) == 0, "the leader moves in vain");
}

/// The leader's writes could explain the time of the remote votes, but the disks take that time.
pub(crate) fn a_busy_leader_stays_if_all_disks_are_slow() {
    for (round_trip_ms, disk_factor) in [(20, 40), (80, 80)] {
        let mut traffic =
            Scene { round_trip: Duration::from_millis(round_trip_ms), ..NEAR }.begin();
        let nodes = traffic.world.nodes.keys().copied().collect();
        traffic.set_handicap(Handicap::SlowDisk(disk_factor), nodes);
        traffic.put_steadily_for(ADAPTATION, 16, 8 << 10);
        assert!(traffic.world.automatic_handovers == 0, "the leader moves in vain");
    }
}

/// All machines become far, while gossip is too slow to tell the leader.
pub(crate) fn a_leader_does_not_trust_old_reports() {
    let mut traffic = NEAR.begin();
    let leader = node(PROPOSERS + traffic.leader());
    traffic.world.silent_proposers = (0..3).map(|place| node(PROPOSERS + place)).collect();
    traffic.world.silent_proposers.remove(&leader);
    traffic.set_handicap(Handicap::Delay(FAR), traffic.world.nodes.keys().copied().collect());
    traffic.run_for(ADAPTATION);
    assert!(traffic.world.automatic_handovers == 0, "the leader moves because of an old report");
}

/// Whichever machine leads gets a tenth of a core, for a reason that it cannot see.
pub(crate) fn slowness_that_follows_the_leader_soon_stops_moving_it() {
    let mut traffic = NEAR.begin();
    let mut handovers_in = |seconds: u32| {
        let before = traffic.world.automatic_handovers;
        let mut leader = None;
        for _ in 0..seconds {
            if let Some(new) = traffic.world.leading_machine().filter(|it| Some(*it) != leader) {
                leader = Some(new);
                traffic.handicap_leader(Handicap::SlowCpu(10));
            }
            traffic.run_for(SECOND);
        }
        traffic.world.automatic_handovers - before
    };
    assert!(handovers_in(300) >= 3, "the case makes the leader move");
    assert!(handovers_in(150) <= 1, "the leader keeps moving");
}

pub(crate) fn the_operators_leader_stays_until_the_next_election() {
    let mut traffic = NEAR.begin();
    let (near, far) = (traffic.leader(), (traffic.leader() + 1) % 3);
    traffic.world.options.far_machine = Some((far, FAR / 2));
    let successor = ProposerId(node(PROPOSERS + far));
    traffic.world.give(node(PROPOSERS + near), Arrival::HandOver(successor));
    traffic.run_for(ADAPTATION);
    assert_eq!(traffic.leader(), far, "the operator's leader does not stay");

    // The far machine wins the next elections, because the other proposers are down.
    let others = [near, (far + 1) % 3].map(|place| node(PROPOSERS + place));
    traffic.world.pause_process(successor.node(), SECOND);
    traffic.run_for(2 * SECOND);
    for proposer in others {
        traffic.world.pause(proposer, 3 * SECOND);
    }
    traffic.run_for(4 * SECOND);
    assert_eq!(traffic.leader(), far, "the case lets the far machine lead again");
    traffic.run_for(ADAPTATION);
    assert_ne!(traffic.leader(), far, "the operator's choice outlasts an election");
}

/// The far machine has the lowest id of the followers.
pub(crate) fn a_near_machine_succeeds_a_leader() {
    let ends: [fn(&mut Traffic, u64); 3] = [
        |traffic, leader| traffic.world.give(node(PROPOSERS + leader), Arrival::Leave),
        |traffic, leader| traffic.world.crash(node(PROPOSERS + leader)),
        |traffic, leader| traffic.world.pause_process(node(PROPOSERS + leader), 3 * SECOND),
    ];
    for end_leadership in ends {
        let mut traffic = Scene { layout: Layout::FiveMachines, ..NEAR }.begin();
        let leader = traffic.leader();
        let far = u64::from(leader == 0);
        traffic.world.options.far_machine = Some((far, Duration::from_millis(5)));
        traffic.run_for(ADAPTATION / 2);
        end_leadership(&mut traffic, leader);
        traffic.run_for(4 * SECOND);
        assert!(![leader, far].contains(&traffic.leader()), "the far machine takes over");
    }
}

/// As in a rolling restart, the leader stops soon after one of the other proposers has started.
/// If that is the far one, it has only now become far, so nobody remembers it as slow.
pub(crate) fn a_near_machine_succeeds_a_leader_after_a_restart() {
    for (far_nth, restarted_nth) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        let mut traffic = NEAR.begin();
        let leader = traffic.leader();
        let far = (leader + far_nth) % 3;
        traffic.world.options.far_machine = (far_nth != restarted_nth).then_some((far, FAR / 2));
        traffic.run_for(ADAPTATION / 2);
        traffic.world.options.far_machine = Some((far, FAR / 2));
        let restarted = node(PROPOSERS + (leader + restarted_nth) % 3);
        traffic.world.crash(restarted);
        traffic.world.schedule(Duration::ZERO, Happening::Start(restarted));
        traffic.run_for(5 * SECOND / 2);
        traffic.world.give(node(PROPOSERS + leader), Arrival::Leave);
        traffic.run_for(2 * SECOND);
        assert!(traffic.leader() != far, "the far machine takes over");
    }
}

/// Likewise, but the whole near machine restarts, and the leader stops as soon as it is back.
pub(crate) fn a_near_machine_succeeds_a_leader_after_its_own_restart() {
    for (far_nth, back_for_ms) in [(1, 1200), (2, 1200), (1, 2500), (2, 2500), (1, 4000)] {
        let mut traffic = NEAR.begin();
        let leader = traffic.leader();
        let far = (leader + far_nth) % 3;
        traffic.world.options.far_machine = Some((far, FAR / 2));
        traffic.run_for(ADAPTATION / 2);
        let near = node(PROPOSERS + (leader + 3 - far_nth) % 3);
        let machine: BTreeSet<_> =
            traffic.world.neighbours(near).into_iter().chain([near]).collect();
        traffic.avoid(&machine);
        for id in machine {
            traffic.world.crash(id);
            traffic.world.schedule(2 * SECOND, Happening::Start(id));
        }
        traffic.run_for(2 * SECOND + Duration::from_millis(back_for_ms));
        traffic.world.give(node(PROPOSERS + leader), Arrival::Leave);
        traffic.run_for(2 * SECOND);
        assert!(traffic.leader() != far, "the far machine takes over");
    }
}

/// The third machine is far, and the disk of the near follower hangs.
pub(crate) fn writes_overlap_when_they_need_the_far_vote() {
    let mut traffic = NEAR.begin();
    traffic.world.options.far_machine = Some(((traffic.leader() + 2) % 3, FAR / 2));
    let follower = traffic.world.nodes_of(Straggler::Acceptor);
    traffic.avoid(&follower);
    traffic.avoid(&traffic.world.nodes_of(Straggler::Learner));
    traffic.set_handicap(Handicap::SlowDisk(100_000), follower);
    traffic.run_for(ADAPTATION);
    assert!(traffic.measure().put < FAR * 11 / 10, "a write waits for the write before it");
}

/// The leader is away for a while, and returns with writes in flight.
pub(crate) fn a_former_leader_causes_no_election() {
    let absences: [fn(&mut Traffic, Duration); 3] = [
        |traffic, span| traffic.world.pause_process(node(PROPOSERS + traffic.leader()), span),
        |traffic, span| traffic.block_links_of_leader(span, |_| true),
        // Its last requests arrive late, and it reads their refusals before any heartbeat.
        |traffic, span| {
            let leader = node(PROPOSERS + traffic.leader());
            traffic.block_links_of_leader(span / 2, |route| route.from == leader);
            traffic.block_links_of_leader(span * 2, |route| {
                route.to == leader && role_of(route.from) == Role::Proposer
            });
            traffic.put_at_each_gateway();
            traffic.world.run_for(Duration::from_millis(1));
            traffic.world.pause_process(leader, span);
        },
    ];
    for layout in [Layout::ThreeMachines, Layout::TenNodes] {
        for (absence, seed) in absences.iter().flat_map(|it| (0..4).map(move |seed| (it, seed))) {
            let mut traffic = Scene { layout, seed, ..NEAR }.begin();
            traffic.put_at_each_gateway();
            traffic.world.run_for(Duration::from_micros(100 * seed));
            absence(&mut traffic, 2 * SECOND);
            traffic.run_for(3 * SECOND / 2);
            let elections = traffic.world.elections;
            traffic.run_for(3 * SECOND);
            assert!(traffic.world.elections == elections, "a former leader causes an election");
        }
    }
}

impl Traffic {
    /// Returns the place of the leader among the proposers.
    fn leader(&self) -> u64 {
        self.world.leading_machine().expect("the cluster has a leader")
    }

    fn handicap_leader(&mut self, handicap: Handicap) {
        self.set_handicap(handicap, self.world.nodes_of(Straggler::Leader));
    }

    /// Holds messages between the leader's process and the other processes back for `span`, on the
    /// routes that `is_blocked` selects.
    fn block_links_of_leader(&mut self, span: Duration, is_blocked: impl Fn(&Route) -> bool) {
        let own = self.world.nodes_of(Straggler::Leader);
        let nodes = || self.world.nodes.keys().copied();
        let routes = nodes().flat_map(|from| nodes().map(move |to| Route { from, to }));
        let leaving = routes.filter(|route| own.contains(&route.from) != own.contains(&route.to));
        let blocked: BTreeSet<Route> = leaving.filter(is_blocked).collect();
        self.world.network.block(&blocked);
        self.world.schedule(span, Happening::Unblock(blocked));
    }
}
