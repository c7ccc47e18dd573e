//! Tests of the comparison of state hashes before format version 8.

use super::*;

#[test]
fn a_learner_whose_state_differs_at_a_checkpoint_stops_serving() {
    let mut host = Host::formed();
    for number in 1..=8 {
        host.choose(number);
    }
    let outgoing = checkpoints(&host.effects);
    assert_eq!(outgoing.iter().map(|(index, _)| index.get()).collect::<Vec<_>>(), [3, 6]);
    let (at, hash) = outgoing[0];
    assert_eq!(host.receive(checkpoint(at, hash)), []);
    let stops = host.receive(checkpoint(at, hash + 1));
    assert_eq!(stops.last(), Some(&Effect::Diverged { learner: learner(8), index: at }));
    assert!(host.status().diverged);
    assert_eq!(host.receive(checkpoint(at, hash + 1)), [], "reported only once");
}

#[test]
fn a_checkpoint_of_a_later_index_is_compared_when_it_is_reached() {
    let mut host = Host::formed();
    assert_eq!(host.receive(checkpoint(index(3), 1)), []);
    for number in 1..=3 {
        host.choose(number);
    }
    assert!(!host.status().diverged);
    host.choose(4);
    assert!(host.status().diverged);
}

#[test]
fn requests_to_the_keys_are_compared_but_do_not_change_the_hash_of_the_list() {
    let mut host = Host::formed();
    for number in 1..=3 {
        host.choose(number);
    }
    let before = host.status();
    let entries = [4, 5, 6].map(|number| Accepted {
        slot: slot(number),
        ballot: ballot(5, 1),
        batch: Batch::of(&[put(1, number, "a", "1")]),
    });
    let entries = entries.to_vec();
    let delivered_slot = slot(6);
    let outgoing =
        host.receive(ToLearner::Entries { learner: learner(8), entries, delivered_slot });
    let after = host.status();
    assert_eq!((after.delivered_slot, after.delivered_index), (slot(6), index(2)));
    assert_eq!(after.state_hash, before.state_hash);
    assert_eq!(after.keys_revision.get(), 4);
    assert_ne!(after.keys_hash, before.keys_hash);
    // Position 3 is reached at index 2, after the first request to the keys.
    let outgoing = to_learners(&outgoing).into_iter().map(|(_, message)| message);
    let mut outgoing = outgoing.filter(|message| matches!(message, ToLearner::Checkpoint { .. }));
    let Some(ToLearner::Checkpoint { index: at, requests, hash, .. }) = outgoing.next() else {
        panic!("there is a checkpoint");
    };
    assert_eq!((at, requests), (index(2), 1));
    let learner = learner(8);
    host.receive(ToLearner::Checkpoint { learner, index: at, requests, hash });
    assert!(!host.status().diverged);
    host.receive(ToLearner::Checkpoint { learner, index: at, requests, hash: hash + 1 });
    assert!(host.status().diverged);
}

#[test]
fn a_learner_that_restarted_compares_at_the_same_indices() {
    let mut host = Host::formed();
    for number in 1..=5 {
        host.choose(number);
    }
    let kept = host.learner.log().cloned().unwrap();
    let mut restarted = Host::new(Some((epoch(), kept)));
    for number in 6..=12 {
        host.choose(number);
        restarted.choose(number);
    }
    let theirs: BTreeSet<_> = checkpoints(&host.effects).into_iter().collect();
    let mine: BTreeSet<_> = checkpoints(&restarted.effects).into_iter().collect();
    assert!(!mine.is_empty() && mine.is_subset(&theirs), "{mine:?} {theirs:?}");
}

#[test]
fn a_learner_that_caught_up_from_another_is_compared_too() {
    let mut host = Host::formed();
    host.receive(entries_of(8, 1..=4, 4));
    host.receive(checkpoint(index(3), 1));
    assert!(host.status().diverged);
}
