//! Runs fixed seeds, so that a wrong change is noticed at once, and seeds that once found a bug.

use sim::runner;

/// Seeds of every run, few enough for a debug build.
const FIXED: u64 = 200;

/// Each found a bug in the core once; what, stands behind it.
///
/// The draw of a seed has changed since: what a seed meets now is not what it met then. The planted
/// bugs keep watch over what they found: `cargo museum`.
const KEPT: [u64; 14] = [
    1,    // slots chosen by voters that are gone: the leader must settle them again
    64,   // a settling that was lost to a rival is not forgotten
    67,   // a learner's log with a checkpoint had no mark for its first segment
    76,   // retries of chosen commands filled slots faster than learners delivered them
    78,   // a proposer that was deposed while it left never left
    82,   // a learner asked to settle what the acceptors had forgotten, and leaders fell for it
    189,  // phase 1 in many pages was overtaken by every other proposer
    299,  // a late copy of an opening revived an evicted session: applied twice
    332,  // a learner fell behind because other learners kept silent about what they lack
    337,  // as 332
    527,  // as 189
    584,  // phase 1 in many pages exceeded its time
    800,  // as 1
    1583, // as 76
];

#[test]
fn fixed_seeds_hold() {
    let summary = runner::run_many(0, FIXED, |_, _| {});
    assert!(summary.failures.is_empty(), "broken: {:?}", summary.failures);
    assert!(summary.events_median >= 5_000, "median of events: {}", summary.events_median);
    assert!(summary.leader_changes_median >= 1, "leaders hardly ever change");
}

#[test]
fn seeds_that_found_a_bug_hold() {
    for seed in KEPT {
        let report = runner::run(seed, false);
        assert_eq!(report.violation, None, "seed {seed}");
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 0..5 {
        let (one, other) = (runner::run(seed, true), runner::run(seed, true));
        assert_eq!(one.hash, other.hash, "seed {seed}");
        assert_eq!(one.lines, other.lines, "seed {seed}");
        assert_eq!(one.hash, runner::run(seed, false).hash, "seed {seed}: reading changes it");
    }
}
