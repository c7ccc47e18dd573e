//! Runs fixed seeds, so that a wrong change is noticed at once.

use sim::runner;

/// Seeds of every run, few enough for a debug build.
const FIXED: u64 = 200;

#[test]
fn fixed_seeds_hold() {
    let summary = runner::run_many(0, FIXED, |_, _| {});
    assert!(summary.failures.is_empty(), "broken: {:?}", summary.failures);
    assert!(summary.events_median >= 5_000, "median of events: {}", summary.events_median);
    assert!(summary.leader_changes_median >= 1, "leaders hardly ever change");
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

#[test]
fn a_catch_up_from_votes_neither_waits_for_a_dead_learner_nor_repeats_pages() {
    for seed in [99_576_074_976, 99_576_077_231, 164_655_748_837] {
        let violation = runner::run(seed, false).violation;
        assert!(violation.is_none(), "seed {seed}: {violation:?}");
    }
}

#[test]
fn a_partition_demands_no_progress_of_members_that_have_just_left() {
    let violation = runner::run(424_286_288_237, false).violation;
    assert!(violation.is_none(), "{violation:?}");
}

#[test]
fn an_acceptor_that_is_readmitted_and_removed_in_one_turn_may_delete_its_damaged_journal() {
    let violation = runner::run(63_077_516_132, false).violation;
    assert!(violation.is_none(), "{violation:?}");
}
