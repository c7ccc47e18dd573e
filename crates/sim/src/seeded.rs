//! Runs the seeds of a model that is separate from the simulated cluster, such as the model of
//! Kubernetes. Such a model breaks a rule by panicking.

use std::collections::BTreeMap;

use crate::oracle::Violation;

/// How often each kind of event has happened.
pub type Coverage = BTreeMap<&'static str, u64>;

/// Runs one seed of a model. The flag says whether to keep the story.
pub type Model = fn(u64, bool) -> Run;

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
    /// The seeds that have broken a rule, from the first seed on.
    pub failures: Vec<(u64, Violation)>,
    /// What has happened in all runs together.
    pub coverage: Coverage,
}

/// Runs `seeds` seeds of `model` on all cores, beginning with `from`.
#[must_use]
pub fn run_many(model: Model, from: u64, seeds: u64) -> Summary {
    let mut summary = Summary::default();
    let run = |nth| (from.wrapping_add(nth), model(from.wrapping_add(nth), false));
    crate::runner::on_all_cores(0..seeds, run, |(seed, Run { violation, coverage, .. })| {
        summary.failures.extend(violation.map(|violation| (seed, violation)));
        for (kind, count) in coverage {
            *summary.coverage.entry(kind).or_default() += count;
        }
    });
    summary.failures.sort_by_key(|(seed, _)| seed.wrapping_sub(from));
    summary
}
