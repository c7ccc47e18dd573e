//! Directed cases for values that take long to cross a link, or are lost on it.

use std::time::Duration;

use crate::costs::{Layout, node};
use crate::network::Route;
use crate::report::{CLIENTS, LEARNERS, PROPOSERS};
use crate::world::World;

const SECOND: Duration = Duration::from_secs(1);

/// One caller at the leader's machine sends large values, while all learners serve reads.
pub(crate) fn values_cross_slow_links_once() {
    const VALUES: usize = 4;
    let mut wrong = Vec::new();
    for (layout, machines) in [(Layout::ThreeMachines, 3), (Layout::FiveMachines, 5)] {
        for (bytes, megabits, round_trip_ms) in
            [(600_000, 10, 70), (100_000, 2, 20), (900_000, 100, 280), (300_000, 10, 1)]
        {
            let mut world = World::calm(layout);
            let latency = Duration::from_millis(round_trip_ms) / 2;
            world.options.latency = latency..=latency;
            world.run_for(10 * SECOND);
            world.options.bandwidth = Some(megabits * 125_000);
            let leader = world.leading_machine().expect("the cluster works");
            let counts = world.count(|world| {
                for _ in 0..VALUES {
                    world.append(node(CLIENTS + leader), bytes);
                    for _ in 0..10 {
                        world.learners().into_iter().for_each(|it| _ = world.read_now(it.node()));
                        world.run_for(SECOND / 6);
                    }
                }
            });
            // A real link carries the copies for an acceptor and its learner as one.
            let (copies, needed) = (counts.bytes_sent / bytes, VALUES * 2 * (machines - 1));
            if !(needed..=needed + needed / 4).contains(&copies) {
                wrong.push(format!("{copies} copies of {bytes} bytes on {machines} machines"));
            }
        }
    }
    assert!(wrong.is_empty(), "values cross slow links too often: {}", wrong.join(", "));
}

/// The link from the leader to a learner loses a value, and then works again.
pub(crate) fn a_lost_value_is_fetched_soon() {
    let mut world = World::calm(Layout::ThreeMachines);
    let leader = world.leading_machine().expect("the cluster works");
    let learner = LEARNERS + (leader + 1) % 3;
    let route = Route { from: node(PROPOSERS + leader), to: node(learner) };
    world.append(node(CLIENTS + leader), 10_000);
    world.run_for(SECOND);
    world.network.disconnect(route);
    world.append(node(CLIENTS + leader), 10_000);
    world.run_for(SECOND / 100);
    world.network.connect(route);
    let values = |world: &World| world.state_of(learner).index().get();
    assert!(values(&world) < 2, "the second value is lost");
    // One heartbeat interval and one `gap` of the learner are 200 ms in the simulator.
    world.run_for(SECOND / 4);
    assert!(values(&world) == 2, "a lost value is not fetched");
}
