//! Nodes that share a process, as with `paxosd run --host`: they start, pause and crash together.
//!
//! The first node of each role is on the first machine, the second on the second, and so on.

use std::time::Duration;

use paxosd_core::types::NodeId;

use crate::network::Route;
use crate::options::Options;
use crate::report::place_in_role;
use crate::world::{Happening, World};

/// How long a message takes within a process.
pub(crate) const IN_MEMORY: Duration = Duration::from_micros(1);

/// When a process starts again at the latest, also if the node that ended it is lost for good.
const RESTART: Duration = Duration::from_secs(2);

/// Whether the nodes of this seed share processes.
pub(crate) const fn shares_processes(seed: u64) -> bool {
    seed % 4 == 1
}

impl Options {
    /// Whether both ends of `route` are in one process.
    pub(crate) fn is_in_memory(&self, route: Route) -> bool {
        self.shares_processes && place_in_role(route.from) == place_in_role(route.to)
    }

    /// How much longer a message takes because one of its ends is on the far machine.
    pub(crate) fn extra_delay(&self, Route { from, to }: Route) -> Duration {
        let crosses = |far| (place_in_role(from) == far) != (place_in_role(to) == far);
        self.far_machine.filter(|(far, _)| crosses(*far)).map_or(Duration::ZERO, |(_, it)| it)
    }
}

impl World {
    /// The other nodes in the process of `id`.
    pub(crate) fn neighbours(&self, id: NodeId) -> Vec<NodeId> {
        let is_near = |&to: &NodeId| to != id && self.options.is_in_memory(Route { from: id, to });
        self.nodes.keys().copied().filter(is_near).collect()
    }

    /// Starts the process of `id`.
    pub(crate) fn start_process(&mut self, id: NodeId) {
        for node in self.neighbours(id) {
            self.start(node);
        }
        self.start(id);
    }

    /// Pauses the process of `id`.
    pub(crate) fn pause_process(&mut self, id: NodeId, span: Duration) {
        for node in self.neighbours(id) {
            self.pause(node, span);
        }
        self.pause(id, span);
    }

    /// Ends the other nodes in the process of `id`, which has ended.
    pub(crate) fn crash_neighbours(&mut self, id: NodeId) {
        for node in self.neighbours(id) {
            if self.nodes.get(&node).is_some_and(|node| node.host.is_some()) {
                self.crash(node);
                self.schedule(RESTART, Happening::Start(node));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;
    use crate::trace::Keeps;

    #[test]
    fn nodes_start_and_crash_together_only_if_they_share_a_process() {
        for (seed, together) in [(0, 1), (1, 4)] {
            let mut world = World::new(&Plan::of(seed), Keeps::Hash);
            let up = |world: &World| world.nodes.keys().filter(|id| world.is_up(**id)).count();
            let first = *world.nodes.keys().next().unwrap();
            world.start_process(first);
            assert_eq!(up(&world), together);
            world.crash(first);
            assert_eq!(up(&world), 0);
        }
    }
}
