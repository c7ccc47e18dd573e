//! Runs the first seeds in which one machine is slow, or all are.

use sim::{seeded, straggler};

#[test]
fn one_slow_machine_does_not_slow_the_others() {
    let seeded::Summary { failures, coverage } = seeded::run_many(straggler::run, 0, 40);
    assert!(failures.is_empty(), "see `cargo sim straggler --seed`: {failures:?}");
    assert_eq!(coverage.len(), 5, "the seeds miss a kind of handicap: {coverage:#?}");
}
