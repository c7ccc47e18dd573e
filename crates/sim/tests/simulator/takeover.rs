//! Runs the takeover against the model of etcd.

use sim::{seeded, takeover};

/// Each step, each outcome and each rare event that the seeds must reach.
const KINDS: &[&str] = &[
    "an import is replaced",
    "a replay is refused",
    "the source withdraws",
    "a removed member is refused",
    "paxosd is killed while it waits",
    "paxosd is killed while it imports",
    "paxosd is killed while it finishes",
    "a start finishes an interrupted takeover",
    "a start is refused beside a second etcd",
    "the operator deletes a fence",
    "etcd changes a member",
    "a disk is lost",
    "at rest: another cluster",
    "at rest: an open change of the members",
    "at rest: diverged",
    "at rest: never started",
    "at rest: no data",
    "at rest: no majority",
    "at rest: not in its own log",
];

#[test]
fn ten_thousand_seeds_hold_and_reach_each_step_and_outcome() {
    let seeded::Summary { failures, coverage } = seeded::run_many(takeover::run, 0, 10_000);
    assert!(failures.is_empty(), "see `cargo sim takeover --seed`: {failures:?}");
    let count = |kind| coverage.get(kind).copied().unwrap_or(0);
    for &kind in KINDS {
        assert!(count(kind) >= 10, "the seeds hardly reach \"{kind}\": {coverage:#?}");
    }
    assert!(count("at rest: serves") >= 7_000, "too many runs are stuck: {coverage:#?}");
}
