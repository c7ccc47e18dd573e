//! A model of etcd and of an operator who replaces it, which tests `paxosd_core::takeover`.
//!
//! Only the decisions of the takeover are the real code. A run has three phases. First etcd runs
//! with crashes, elections and changes of its members. Then the operator swaps binaries in both
//! directions, while members are killed at any step and disks are lost. Last, all members run
//! paxosd undisturbed, and the takeover must finish unless the files give a reason not to.
//!
//! - `world`: the machines, and the course of a run.
//! - `raft`: etcd's logs, elections and commits.
//! - `paxosd`: a process that carries out the core's steps, one durable change at a time.
//! - `operator`: starts, stops and mishaps.
//! - `rules`: what must hold.

mod operator;
mod paxosd;
mod raft;
mod rules;
mod world;

use self::world::World;
use crate::runner;
use crate::seeded::Run;

/// Runs one seed.
#[must_use]
pub fn run(seed: u64, keeps_story: bool) -> Run {
    let mut world = World::new(seed, keeps_story);
    let violation = runner::catch(|| world.run()).err();
    Run { violation, coverage: world.coverage, story: world.story.unwrap_or_default() }
}

/// Runs the first `SEEDS` seeds as a case of the museum, and panics if one breaks a rule.
pub(crate) fn first_seeds_hold<const SEEDS: u64>() {
    (0..SEEDS).for_each(|seed| World::new(seed, false).run());
}

/// Like `first_seeds_hold`, for one seed that reaches a rare situation.
pub(crate) fn seed_holds<const SEED: u64>() {
    World::new(SEED, false).run();
}
