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

use std::collections::BTreeMap;

use self::world::World;
use crate::oracle::Violation;
use crate::runner;

/// How often each kind of event has happened.
pub type Coverage = BTreeMap<&'static str, u64>;

/// The result of one seed.
#[derive(Debug)]
pub struct Run {
    /// The rule that the run has broken, if any.
    pub violation: Option<Violation>,
    /// What has happened in the run.
    pub coverage: Coverage,
    /// One line for each event, if the story was asked for.
    pub story: Vec<String>,
}

/// The result of many seeds.
#[derive(Debug, Default)]
pub struct Summary {
    /// The seeds that have broken a rule, in the order in which they ran.
    pub failures: Vec<(u64, Violation)>,
    /// What has happened in all runs together.
    pub coverage: Coverage,
}

/// Runs one seed.
#[must_use]
pub fn run(seed: u64, keeps_story: bool) -> Run {
    let mut world = World::new(seed, keeps_story);
    let violation = runner::catch(|| world.run()).err();
    Run { violation, coverage: world.coverage, story: world.story.unwrap_or_default() }
}

/// Runs `seeds` seeds, beginning with `from`.
#[must_use]
pub fn run_many(from: u64, seeds: u64) -> Summary {
    let mut summary = Summary::default();
    for seed in (0..seeds).map(|nth| from.wrapping_add(nth)) {
        let Run { violation, coverage, .. } = run(seed, false);
        summary.failures.extend(violation.map(|violation| (seed, violation)));
        for (kind, count) in coverage {
            *summary.coverage.entry(kind).or_default() += count;
        }
    }
    summary
}

/// Runs the first `SEEDS` seeds as a case of the museum, and panics if one breaks a rule.
pub(crate) fn first_seeds_hold<const SEEDS: u64>() {
    for seed in 0..SEEDS {
        World::new(seed, false).run();
    }
}
