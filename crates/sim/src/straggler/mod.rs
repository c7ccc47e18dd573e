//! Checks that one slow machine, the *straggler*, does not slow the calls at the others.
//!
//! A seed chooses a cluster, its distances, a machine and a handicap. Thirty seconds after the
//! handicap begins, the median put and the median get at the other machines may take at most 1.25
//! times as long as with that machine stopped, plus 5 ms. In some seeds all machines get the same
//! handicap, or the leader gets more work than it can do. The leader must then stay.
//!
//! - `handicap`: slow disks, slow CPUs, delay and loss.
//! - `traffic`: the callers, and the times that they see.
//! - `leaders`: directed cases for the choice of the leader.

mod handicap;
pub(crate) mod leaders;
mod traffic;

use std::collections::BTreeSet;
use std::time::Duration;

use paxosd_core::types::NodeId;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

pub use self::handicap::Handicap;
pub(crate) use self::handicap::SlowLinks;
pub use self::traffic::Medians;
use self::traffic::Traffic;
use crate::costs::{Layout, node};
use crate::report::{ACCEPTORS, LEARNERS, PROPOSERS};
use crate::rng::SimRng;
use crate::runner;
use crate::seeded::{Coverage, Run};
use crate::world::World;

/// The cluster has this long to adapt.
const ADAPTATION: Duration = Duration::from_secs(30);

/// A handicap for all machines lasts this long.
const EQUAL_HANDICAP: Duration = Duration::from_secs(90);

/// The process that gets a handicap. Among three or five machines, an acceptor or a learner stands
/// for a machine that does not lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Straggler {
    /// The leader's process.
    Leader,
    /// An acceptor that gets the leader's requests at once.
    Acceptor,
    /// A learner. Among ten nodes, it is the learner that counts the votes.
    Learner,
}

/// A cluster before any machine is slow.
#[derive(Debug, Clone, Copy)]
pub struct Scene {
    layout: Layout,
    /// The round trip between any two machines.
    round_trip: Duration,
    /// Decides when the calls are made, and when packets are lost.
    seed: u64,
}

/// The times of calls at the other machines.
#[derive(Debug, Clone, Copy)]
pub struct Comparison {
    /// While the straggler runs with its handicap.
    pub slow: Medians,
    /// While the straggler is stopped.
    pub stopped: Medians,
}

/// Runs one seed.
///
/// # Panics
/// When there is nothing to choose from, which only a bug can cause.
#[must_use]
pub fn run(seed: u64, _keeps_story: bool) -> Run {
    let mut rng = SimRng::of_seed(seed);
    let layouts = [Layout::ThreeMachines, Layout::FiveMachines, Layout::TenNodes];
    let layout = *layouts.choose(&mut rng).expect("there are layouts");
    let micros = *[200, 500, 2_000, 8_000, 20_000, 80_000].choose(&mut rng).expect("not empty");
    let scene = Scene { layout, round_trip: Duration::from_micros(micros), seed };
    let handicap = Handicap::draw(&mut rng);
    let stragglers =
        [Straggler::Leader, Straggler::Leader, Straggler::Acceptor, Straggler::Learner];
    let straggler = stragglers.get(rng.random_range(0..5)).copied();

    let mut story = vec![format!("{scene:?}: {handicap:?} for {straggler:?}")];
    let violation = runner::catch(|| match straggler {
        Some(straggler) => {
            let comparison = scene.compare(straggler, handicap);
            story.push(format!("{comparison:?}"));
            comparison.assert_rule();
        }
        None => assert_eq!(scene.handovers_if_all_have(handicap), 0, "the leader moves in vain"),
    });
    let kind = if straggler.is_some() { handicap.name() } else { "all machines alike" };
    Run { violation: violation.err(), coverage: Coverage::from([(kind, 1)]), story }
}

impl Scene {
    /// Returns a scene whose machines are all `round_trip` apart.
    #[must_use]
    pub const fn new(layout: Layout, round_trip: Duration) -> Self {
        Self { layout, round_trip, seed: 1 }
    }

    /// Times the calls at the other machines with a straggler, and with that straggler stopped.
    ///
    /// # Panics
    /// If the cluster breaks a rule of the simulator.
    #[must_use]
    pub fn compare(self, straggler: Straggler, handicap: Handicap) -> Comparison {
        let mut traffic = self.begin();
        let nodes = traffic.world.nodes_of(straggler);
        traffic.avoid(&nodes);
        traffic.set_handicap(handicap, nodes);
        traffic.run_for(ADAPTATION);
        let slow = traffic.measure();

        let mut traffic = self.begin();
        let nodes = traffic.world.nodes_of(straggler);
        traffic.avoid(&nodes);
        for node in nodes {
            traffic.world.lose(node);
        }
        traffic.run_for(ADAPTATION / 3);
        Comparison { slow, stopped: traffic.measure() }
    }

    /// Gives all machines the same handicap, and returns how often a leader hands over by itself.
    ///
    /// # Panics
    /// If the cluster breaks a rule of the simulator.
    #[must_use]
    pub fn handovers_if_all_have(self, handicap: Handicap) -> u64 {
        let mut traffic = self.begin();
        let nodes = traffic.world.nodes.keys().copied().collect();
        traffic.set_handicap(handicap, nodes);
        traffic.run_for(EQUAL_HANDICAP);
        traffic.world.automatic_handovers
    }

    /// Returns how often a leader hands over by itself under more load than it can handle.
    ///
    /// # Panics
    /// If the cluster breaks a rule of the simulator.
    #[must_use]
    pub fn handovers_under_load(self) -> u64 {
        let mut traffic = self.begin();
        traffic.overload_leader_for(ADAPTATION);
        traffic.world.automatic_handovers
    }

    /// Starts the cluster and its callers, and waits until the cluster knows its distances.
    fn begin(self) -> Traffic {
        let mut world = World::calm(self.layout);
        let one_way = self.round_trip / 2;
        world.options.latency = one_way..=one_way * 11 / 10;
        let mut traffic = Traffic::new(world, self.seed);
        traffic.run_for(ADAPTATION / 3);
        traffic
    }
}

impl Comparison {
    /// Returns the kind of call that takes much longer with the straggler than without it, if any.
    #[must_use]
    pub fn slowed_calls(self) -> Option<&'static str> {
        let limit = |stopped: Duration| stopped * 5 / 4 + Duration::from_millis(5);
        let puts = (self.slow.put > limit(self.stopped.put)).then_some("puts");
        puts.or((self.slow.get > limit(self.stopped.get)).then_some("gets"))
    }

    fn assert_rule(self) {
        if let Some(calls) = self.slowed_calls() {
            panic!("a slow machine slows the others' {calls}");
        }
    }
}

impl World {
    /// Returns the nodes in the process of `straggler`.
    fn nodes_of(&self, straggler: Straggler) -> BTreeSet<NodeId> {
        let leader = self.leading_machine().expect("the cluster has a leader");
        let follower = |nth: u64| (leader + nth) % self.options.proposers;
        let id = node(match straggler {
            Straggler::Leader => PROPOSERS + leader,
            Straggler::Acceptor if self.options.shares_processes => ACCEPTORS + follower(1),
            Straggler::Learner if self.options.shares_processes => LEARNERS + follower(2),
            Straggler::Acceptor => ACCEPTORS,
            Straggler::Learner => LEARNERS,
        });
        self.neighbours(id).into_iter().chain([id]).collect()
    }
}
