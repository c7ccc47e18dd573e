//! Runs the index of event names and the rule for resuming against their model.

use sim::{events, seeded};

/// The rare events that the seeds must reach.
const KINDS: &[&str] = &[
    "runs are merged",
    "a run is deleted",
    "a damaged run is dropped",
    "values are left out",
    "a search finds events",
    "a time skips values",
    "a restore loses values",
    "a reader learns of a loss",
    "retention overtakes a reader",
];

#[test]
fn two_thousand_seeds_hold_and_reach_each_kind_of_event() {
    let seeded::Summary { failures, coverage } = seeded::run_many(events::run, 0, 2_000);
    assert!(failures.is_empty(), "see `cargo sim events --seed`: {failures:?}");
    for &kind in KINDS {
        let count = coverage.get(kind).copied().unwrap_or(0);
        assert!(count >= 100, "the seeds hardly reach \"{kind}\": {coverage:#?}");
    }
}
