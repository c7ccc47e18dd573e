//! Tests of settings that change while the learner runs.

use super::*;

#[test]
fn new_settings_apply_to_a_gap_at_once() {
    let mut lab = Lab::formed();
    let minute = Duration::from_secs(60);
    let fast = config().settings;
    let patient =
        LearnerSettings { gap: minute, fill_after: minute, resend: minute, ..fast.clone() };
    lab.step(Input::Settings(patient));
    lab.choose(2);
    lab.pass(1_000);
    let asked = |effects: &[Effect]| {
        effects.iter().any(|effect| matches!(effect, Effect::Event(Event::Fetches { .. })))
    };
    assert!(!asked(&lab.seen));
    lab.step(Input::Settings(fast));
    assert!(asked(&lab.pass(RESEND)));
    assert!(!fills(&lab.pass(FILL_AFTER)).is_empty());
}

#[test]
fn a_smaller_window_loses_no_vote_that_is_needed() {
    let mut lab = Lab::formed();
    lab.step(Input::Settings(LearnerSettings { window_slots: 2, ..config().settings }));
    lab.choose(3);
    assert_eq!(delivered(&lab.choose(2)), [0; 0]);
    assert_eq!(delivered(&lab.choose(1)), [1, 2]);
    assert_eq!(delivered(&lab.choose(3)), [3]);
}

#[test]
fn learners_with_different_checkpoint_settings_compare_common_indices() {
    let mut lab = Lab::formed();
    let settings = LearnerSettings { checkpoint_indices: 2, ..config().settings };
    lab.step(Input::Settings(settings));
    for number in 1..=8 {
        lab.choose(number);
    }
    let at: Vec<u64> = checkpoints(&lab.seen).iter().map(|(index, _)| index.get()).collect();
    assert_eq!(at, [2, 4, 6]);
    // The other learner still takes a checkpoint at every third index.
    assert_eq!(lab.tell(checkpoint(index(3), 1)), []);
    assert!(!lab.status().diverged);
    lab.tell(checkpoint(index(6), 1));
    assert!(lab.status().diverged);
}
