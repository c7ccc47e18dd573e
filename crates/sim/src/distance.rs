//! Times calls in clusters whose machines are far apart, with the shipped settings.

use std::time::Duration;

use paxosd_core::kv::{Op, Put, Request, Txn};
use paxosd_core::types::Instant;
use rand::RngExt as _;

use crate::costs::{Layout, node};
use crate::host::Host;
use crate::network::Route;
use crate::oracle::OperationId;
use crate::report::{ACCEPTORS, CLIENTS, LEARNERS, PROPOSERS};
use crate::rng::SimRng;
use crate::world::World;

const SYNC: Duration = Duration::from_millis(2);

/// The round trip between regions.
const REGIONS: Duration = Duration::from_millis(40);

/// The leader notices another distance within this time.
const ADAPT: Duration = Duration::from_secs(8);

/// A learner needs so many reads for that.
const ROUNDS: u32 = 32;

/// The median time of each kind of call, at the leader's machine and at another one. A sync takes
/// 2 ms. A get counts from its learner on.
///
/// # Panics
/// If a call fails.
#[must_use]
pub fn measure(layout: Layout, round_trip: Duration) -> [(&'static str, [Duration; 2]); 4] {
    let mut world = World::calm(layout);
    world.set_round_trip(round_trip);
    let leader = world.leading_machine().expect("the cluster works");
    let places = [leader, leader + 1].map(|it| it % world.options.clients);
    let lone = places.map(|it| world.in_turn(it, 1));
    let steady = places.map(|it| world.at_random(it));
    let crowd = places.map(|it| world.in_turn(it, 24));
    assert_eq!(world.oracle.violation(), None);
    [
        ("lone put", lone),
        ("200 puts/s", steady.map(|[put, _]| put)),
        ("get beside", steady.map(|[_, get]| get)),
        ("24 callers", crowd),
    ]
}

pub(crate) fn each_call_takes_one_round_trip() {
    for (name, times) in measure(Layout::ThreeMachines, REGIONS) {
        assert!(times.iter().all(|it| *it < REGIONS * 5 / 4), "{name} waits too long: {times:?}");
    }
}

pub(crate) fn a_value_crosses_to_each_machine_once() {
    const BYTES: usize = 100_000;
    let mut world = World::calm(Layout::ThreeMachines);
    world.set_round_trip(4 * REGIONS);
    let leader = world.leading_machine().expect("the cluster works");
    let counts = world.count(|world| {
        world.append(node(CLIENTS + leader), BYTES);
        world.run_for(20 * REGIONS);
    });
    // A real link carries the copies for an acceptor and its learner as one.
    assert_eq!(counts.bytes_sent / BYTES, 2 * 2, "a value crosses the network too often");
}

/// A round trip takes longer than the election timeout.
pub(crate) fn continents_elect_a_leader() {
    let mut world = World::calm(Layout::ThreeMachines);
    world.set_round_trip(10 * REGIONS);
    world.run_for(ADAPT);
    world.lose_machine_of(LEARNERS + world.leading_machine().expect("a far cluster has a leader"));
    world.run_for(ADAPT);
    let leader = world.leading_machine().expect("a far cluster elects another leader");
    assert!(world.in_turn(leader, 1) < 11 * REGIONS, "a far cluster does not keep its leader");
}

/// The far machine has taken the place of the near one, while that restarted.
pub(crate) fn near_machines_do_not_wait_for_a_far_one() {
    let mut world = World::calm(Layout::ThreeMachines);
    let leader = world.leading_machine().expect("the cluster works");
    let before = world.in_turn(leader, 1);
    world.options.far_machine = Some(((leader + 2) % 3, Duration::from_millis(2)));
    world.lose_machine_of(LEARNERS + (leader + 1) % 3);
    world.run_for(ADAPT);
    world.bring_back_lost();
    world.run_for(ADAPT);
    assert!(world.in_turn(leader, 1) < before * 2, "a write waits for the far machine");
}

/// The leader loses its near follower.
pub(crate) fn reads_adapt_while_writes_flow() {
    let mut world = World::calm(Layout::ThreeMachines);
    let leader = world.leading_machine().expect("the cluster works");
    world.options.far_machine = Some(((leader + 2) % 3, REGIONS / 2));
    world.adapt();
    world.lose_machine_of(LEARNERS + (leader + 1) % 3);
    world.run_for(ADAPT);
    world.at_random(leader);
    let [put, get] = world.at_random(leader);
    assert!(get < put * 5 / 4, "a get takes {get:?} beside puts of {put:?}");
}

/// The link to the near follower stalls half of the time, as it does if it loses packets. So the
/// quorum still seems near, but many rounds need the far machine.
pub(crate) fn reads_do_not_queue_behind_slow_rounds() {
    let mut world = World::calm(Layout::ThreeMachines);
    let leader = world.leading_machine().expect("the cluster works");
    world.options.far_machine = Some(((leader + 2) % 3, REGIONS / 2));
    world.adapt();
    let learner = node(LEARNERS + leader);
    let stalled = [Route { from: learner, to: node(ACCEPTORS + (leader + 1) % 3) }].into();
    let mut gets = Vec::new();
    for turn in 0..20 {
        if turn % 2 == 0 {
            world.network.block(&stalled);
        } else {
            let flights = world.network.unblock(world.now, &stalled, &world.options);
            world.launch(flights);
        }
        for _ in 0..30 {
            gets.push((world.read_now(learner), world.now));
            world.run_for(Duration::from_millis(7));
        }
    }
    world.run_for(10 * REGIONS);
    let slowest =
        gets.into_iter().map(|get| world.time_of(get).expect("each get is answered")).max();
    assert!(slowest < Some(REGIONS * 5 / 4), "a get waits for two slow rounds: {slowest:?}");
}

pub(crate) fn a_round_trip_near_the_limit_changes_nothing() {
    let mut world = World::calm(Layout::ThreeMachines);
    let leader = node(PROPOSERS + world.leading_machine().expect("the cluster works"));
    for (micros, is_far) in [(900, false), (3000, true), (900, true), (500, false), (900, false)] {
        world.set_round_trip(Duration::from_micros(micros));
        let host = world.nodes.get(&leader).and_then(|it| it.host.as_ref());
        let is_right =
            matches!(host, Some(Host::Proposer(it)) if it.proposer.is_quorum_far() == is_far);
        assert!(is_right, "the leader misjudges a round trip of {micros} µs");
    }
}

/// The far learner hears of each write long after its caller.
pub(crate) fn overlapping_reads_see_all_confirmed_writes() {
    let mut world = World::calm(Layout::ThreeMachines);
    let leader = world.leading_machine().expect("the cluster works");
    let far = (leader + 1) % 3;
    world.options.far_machine = Some((far, REGIONS));
    world.adapt();
    for _ in 0..500 {
        world.append(node(CLIENTS + leader), 80);
        world.run_for(Duration::from_millis(7));
        world.read_now(node(LEARNERS + far));
    }
    assert!(world.counters.reads > 400, "the reads are answered");
    assert!(world.oracle.violation().is_none(), "a read misses a confirmed write");
}

impl World {
    fn set_round_trip(&mut self, span: Duration) {
        (self.options.latency, self.options.sync) = (span / 2..=span / 2, SYNC..=SYNC);
        self.adapt();
    }

    fn adapt(&mut self) {
        for _ in 0..ROUNDS {
            self.learners().into_iter().for_each(|it| _ = self.read_now(it.node()));
            self.run_for(ADAPT / ROUNDS);
        }
    }

    /// So many callers put at the machine `place`, each as soon as it has its last answer.
    fn in_turn(&mut self, place: u64, callers: usize) -> Duration {
        let (mut open, mut times) = (Vec::new(), Vec::new());
        while times.len() < 15 * callers {
            if open.len() < callers {
                open.push(self.begin_put(place));
            }
            self.run_for(Duration::from_micros(100));
            open.retain(|call| self.time_of(*call).map(|it| times.push(it)).is_none());
        }
        self.run_for(10 * REGIONS);
        median(times)
    }

    /// 200 puts and 100 gets a second at the machine `place`.
    fn at_random(&mut self, place: u64) -> [Duration; 2] {
        let (mut rng, mut puts, mut gets) = (SimRng::of_seed(1), Vec::new(), Vec::new());
        for _ in 0..10_000 {
            match rng.random_range(0..30) {
                0 => gets.push((self.read_now(node(LEARNERS + place)), self.now)),
                1 | 2 => puts.push(self.begin_put(place)),
                _ => {}
            }
            self.run_for(Duration::from_micros(333));
        }
        self.run_for(10 * REGIONS);
        let mut time_of = |call| self.time_of(call).expect("each call is answered");
        let [put, get] =
            [puts, gets].map(|calls| median(calls.into_iter().map(&mut time_of).collect()));
        // The simulator lets the answer of each read travel to another machine.
        [put, get.saturating_sub(*self.options.latency.end())]
    }

    fn begin_put(&mut self, place: u64) -> (OperationId, Instant) {
        let put = Request::Txn(Txn::of(vec![Op::Put(Put::new("key", vec![b'x'; 128]))]));
        (self.ask(node(CLIENTS + place), &put), self.now)
    }

    fn time_of(&mut self, (id, began): (OperationId, Instant)) -> Option<Duration> {
        let (ended, is_success) = self.take_answer(id)?;
        assert!(is_success, "a call fails");
        Some(ended.since(began))
    }
}

pub(crate) fn median(mut times: Vec<Duration>) -> Duration {
    let middle = times.len() / 2;
    *times.select_nth_unstable(middle).1
}
