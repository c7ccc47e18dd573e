//! Runs the planner of rollouts against the model of Kubernetes.

use sim::{rollout, seeded};

/// Each step, each report at rest and each rare event that the seeds must reach.
const KINDS: &[&str] = &[
    "the controller accepts",
    "the controller creates",
    "the controller restarts",
    "the controller stops",
    "the controller crashes within an action",
    "the controller drops a stale action",
    "the script writes the file",
    "the script starts nodes",
    "the script restarts",
    "the script stops",
    "the script is done",
    "the script is killed",
    "a Lease has expired",
    "a revert during a change",
    "a process crashes",
    "a process starts from the copy",
    "another proposer takes over",
    "a command keeps a member",
    "somebody brings a Deployment back",
    "somebody deletes a claim",
    "somebody makes a Deployment by hand",
    "at rest: applied",
    "at rest: invalid",
    "at rest: name reused",
    "at rest: id reused",
    "at rest: id in use",
    "at rest: other image",
    "at rest: all scaled down",
    "at rest: deleted",
    "at rest: unlisted",
    "at rest: not ready",
    "at rest: unreached",
    "at rest: no leader",
    "at rest: no file",
    "at rest: members",
    "at rest: no spare vote",
    "at rest: restart by hand",
    "at rest: stop by hand",
];

#[test]
fn ten_thousand_seeds_hold_and_reach_each_step_and_outcome() {
    let seeded::Summary { failures, coverage } = seeded::run_many(rollout::run, 0, 10_000);
    assert!(failures.is_empty(), "see `cargo sim rollout --seed`: {failures:?}");
    let count = |kind| coverage.get(kind).copied().unwrap_or(0);
    for &kind in KINDS {
        assert!(count(kind) >= 10, "the seeds hardly reach \"{kind}\": {coverage:#?}");
    }
    assert!(count("at rest: applied") >= 5_000, "most runs are stuck: {coverage:#?}");
}

#[test]
fn the_script_replaces_no_unready_pods_during_an_election() {
    assert_eq!(rollout::run(37_835, false).violation, None);
}

#[test]
fn an_unready_leader_does_not_restart_while_its_successor_lacks_a_link() {
    assert_eq!(rollout::run(31_744, false).violation, None);
}

#[test]
fn the_same_seed_tells_the_same_story() {
    for seed in 0..20 {
        let told = rollout::run(seed, true);
        assert_eq!(told.story, rollout::run(seed, true).story, "seed {seed}");
        assert_eq!(told.coverage, rollout::run(seed, false).coverage, "seed {seed}");
    }
}
