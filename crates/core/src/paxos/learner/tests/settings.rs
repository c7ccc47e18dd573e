//! Tests of settings that change while the learner runs.

use super::*;

#[test]
fn new_settings_apply_to_a_gap_at_once() {
    let mut host = Host::formed();
    let minute = Duration::from_secs(60);
    let fast = config().settings;
    let slow = LearnerSettings { gap: minute, fill_after: minute, resend: minute, ..fast.clone() };
    host.step(Input::Settings(slow));
    host.choose(2);
    host.advance(1_000);
    let asked = |effects: &[Effect]| {
        effects.iter().any(|effect| matches!(effect, Effect::Event(Event::Fetches { .. })))
    };
    assert!(!asked(&host.effects));
    host.step(Input::Settings(fast));
    assert!(asked(&host.advance(RESEND_MS)));
    assert!(!fill_requests(&host.advance(FILL_AFTER_MS)).is_empty());
}

#[test]
fn a_smaller_window_loses_no_vote_that_is_needed() {
    let mut host = Host::formed();
    host.step(Input::Settings(LearnerSettings { window_slots: 2, ..config().settings }));
    host.choose(3);
    assert_eq!(delivered(&host.choose(2)), [0; 0]);
    assert_eq!(delivered(&host.choose(1)), [1, 2]);
    assert_eq!(delivered(&host.choose(3)), [3]);
}

#[test]
fn learners_with_different_checkpoint_settings_compare_common_indices() {
    let mut host = Host::formed();
    let settings = LearnerSettings { checkpoint_indices: 2, ..config().settings };
    host.step(Input::Settings(settings));
    for number in 1..=8 {
        host.choose(number);
    }
    let at: Vec<u64> = checkpoints(&host.effects).iter().map(|(index, _)| index.get()).collect();
    assert_eq!(at, [2, 4, 6]);
    // The other learner still takes a checkpoint at every third index.
    assert_eq!(host.receive(checkpoint(index(3), 1)), []);
    assert!(!host.status().diverged);
    host.receive(checkpoint(index(6), 1));
    assert!(host.status().diverged);
}
