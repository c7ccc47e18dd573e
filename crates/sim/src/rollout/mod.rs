//! A model of Kubernetes and of the membership, which tests `paxosd_core::rollout`.
//!
//! Only the planner, the controller's decisions, the ledger and the Lease are the real code. The
//! rules judge each step by the state of the model, and never by what the planner has observed.
//!
//! - `world`: the state, and the course of a run. Time passes in whole seconds.
//! - `file`: the configuration file. `pods`: what Kubernetes does with Deployments and the file.
//! - `membership`: links, elections and changes of the members.
//! - `observation`: what an operator sees.
//! - `controller`, `script`: the two operators. `people`: edits, faults and uses of kubectl.
//! - `rules`: what no step may do. `outcomes`: what a report may say.

mod controller;
mod file;
mod membership;
mod observation;
mod outcomes;
mod people;
mod pods;
mod rules;
mod script;
mod world;

use self::world::World;
use crate::runner;
use crate::seeded::{Coverage, Run};

/// Runs one seed.
#[must_use]
pub fn run(seed: u64, keeps_story: bool) -> Run {
    let mut world = World::new(seed, keeps_story);
    let violation = runner::catch(|| world.run()).err();
    Run { violation, coverage: world.coverage, story: world.story.unwrap_or_default() }
}

/// Runs the first `SEEDS` seeds as a case of the museum, and panics if one breaks a rule.
pub(crate) fn first_seeds_hold<const SEEDS: u64>() {
    for seed in 0..SEEDS {
        World::new(seed, false).run();
    }
}
