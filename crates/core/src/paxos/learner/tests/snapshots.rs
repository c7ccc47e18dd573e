//! Tests of downloading and installing a snapshot from another learner.

use super::*;

#[test]
fn a_learner_continues_after_a_snapshot_that_came_in_parts() {
    let (snapshot, log) = snapshot_after(30);
    let mut lab = Lab::formed();
    lab.choose(1);
    lab.tell(trimmed_votes(4, 35));
    let (first, rest) = snapshot.split_at(snapshot.len() / 3);
    let (second, third) = rest.split_at(rest.len() / 2);
    let place = |offset| Some(SnapshotPart { slot: slot(30), offset: wide(offset) });
    let asked = lab.tell(part_of(8, 30, &snapshot, 0, first));
    assert_eq!(parts_asked(&asked), [(8, place(first.len()))]);
    // A part from another learner, a repeated part and an early part are all ignored.
    for ignored in [
        part_of(9, 30, &snapshot, first.len(), second),
        part_of(8, 30, &snapshot, 0, first),
        part_of(8, 30, &snapshot, snapshot.len() - third.len(), third),
    ] {
        assert_eq!(lab.tell(ignored), []);
    }
    // The reply is lost, so the learner asks again for the same part.
    let asked = parts_asked(&lab.pass(RESEND + GAP));
    assert!(!asked.is_empty() && asked.iter().all(|request| *request == (8, place(first.len()))));
    lab.tell(part_of(8, 30, &snapshot, first.len(), second));
    let effects = lab.tell(part_of(8, 30, &snapshot, snapshot.len() - third.len(), third));
    assert!(effects.contains(&Effect::Restore(Box::new(log.snapshot()))));
    assert_eq!(lab.learner.log(), Some(&log));
    assert_eq!(parts_asked(&effects), [(8, None)], "then it fetches the slots after it");
    assert_eq!(delivered(&lab.tell(entries_of(8, 31..=33, 33))), [31, 32, 33]);
    assert_eq!(lab.status().durable_slot, Slot::ZERO, "nothing is on disk yet");
    assert_eq!(lab.status().oldest_index, log.index().next(), "older values are not here");
}

#[test]
fn a_host_that_keeps_no_parts_gets_only_the_snapshot_to_store() {
    let (snapshot, log) = snapshot_after(30);
    let mut lab = Lab::formed();
    lab.learner =
        Learner::new(config(), at(0), Some((epoch(), lab.learner.log().unwrap().clone())));
    let mut tell = |message| {
        let mut out = Vec::new();
        let input = Input::Received { from: node(8), epoch: Some(epoch().id()), message };
        lab.learner.step(at(0), input, &mut out);
        lab.learner.flush(at(0), &mut out);
        out.retain(|effect| !matches!(effect, Effect::Send(_) | Effect::Event(_)));
        out
    };
    let mut damaged = snapshot.clone();
    damaged[9] ^= 1;
    assert_eq!(tell(part_of(8, 30, &damaged, 0, &damaged)), []);
    assert_eq!(tell(part_of(8, 30, &snapshot, 0, &snapshot[..9])), []);
    let last = tell(part_of(8, 30, &snapshot, 9, &snapshot[9..]));
    assert_eq!(last, [Effect::Restore(Box::new(log.snapshot()))]);
    assert_eq!(lab.learner.log(), Some(&log));
    assert_eq!(lab.status().oldest_index, log.index().next());
}

#[test]
fn a_snapshot_continues_after_a_long_break() {
    let (snapshot, log) = snapshot_after(30);
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 35));
    lab.tell(part_of(8, 30, &snapshot, 0, &snapshot[..9]));
    lab.pass(20 * RESEND);
    let asked = parts_asked(&lab.pass(4 * RESEND));
    assert!(asked.contains(&(8, Some(SnapshotPart { slot: slot(30), offset: 9 }))), "{asked:?}");
    lab.tell(part_of(8, 30, &snapshot, 9, &snapshot[9..]));
    assert_eq!(lab.learner.log(), Some(&log));
}

#[test]
fn a_damaged_or_older_snapshot_changes_nothing() {
    let (snapshot, _) = snapshot_after(30);
    let mut lab = Lab::formed();
    for at in [0, snapshot.len() / 2, snapshot.len() - 1] {
        let mut damaged = snapshot.clone();
        damaged[at] ^= 1;
        lab.tell(part_of(8, 30, &damaged, 0, &damaged));
        assert_eq!(lab.status().delivered_slot, Slot::ZERO);
    }
    lab.tell(part_of(8, 30, &snapshot, 0, &snapshot));
    assert_eq!(lab.status().delivered_slot, slot(30));
    let (older, _) = snapshot_after(20);
    assert_eq!(lab.tell(part_of(8, 20, &older, 0, &older)), []);
}

#[test]
fn a_snapshot_of_another_slot_than_announced_changes_nothing() {
    let mut lab = Lab::formed();
    for number in 1..=6 {
        lab.choose(number);
    }
    lab.step(Input::Durable(slot(6)));
    let (older, _) = snapshot_after(2);
    assert_eq!(lab.tell(part_of(8, 30, &older, 0, &older)), []);
    assert_eq!(lab.status().delivered_slot, slot(6));
}

#[test]
fn a_learner_that_stops_sending_its_snapshot_is_replaced() {
    let (snapshot, _) = snapshot_after(30);
    let (other, log) = snapshot_after(25);
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 35));
    lab.tell(part_of(8, 30, &snapshot, 0, &snapshot[..9]));
    lab.pass(20 * RESEND);
    for _ in 0..2 {
        lab.tell(part_of(9, 25, &other, 0, &other));
    }
    assert_eq!(lab.learner.log(), Some(&log));
}

#[test]
fn a_snapshot_is_taken_only_if_no_other_learner_sends_the_slots() {
    let (snapshot, log) = snapshot_after(30);
    let offer = |id, length| part_of(id, 30, &snapshot, 0, &snapshot[..length]);
    let behind = || {
        let mut lab = Lab::formed();
        let learners = [7, 8, 9].map(learner).into();
        lab.step(Input::Peers { learners, proposers: proposers(), acceptors: acceptors() });
        lab.choose(1);
        lab.tell(trimmed_votes(4, 35));
        lab.pass(GAP);
        assert_eq!(lab.tell(offer(8, snapshot.len())), []);
        lab
    };
    let mut lab = behind();
    assert_eq!(parts_asked(&lab.pass(1)), [(9, None)], "the next one is asked at once");
    assert_eq!(delivered(&lab.tell(entries_of(9, 2..=35, 35))).len(), 34);
    assert_eq!(lab.status().oldest_index, Index::FIRST);

    // The other learners have only snapshots too, or do not reply.
    for id in [9, 8] {
        let mut lab = behind();
        lab.tell(offer(id, snapshot.len()));
        assert_eq!(lab.learner.log(), Some(&log), "learner {id}");
    }

    // The entries arrive late, while a snapshot is being downloaded.
    let mut lab = behind();
    assert_eq!(parts_asked(&lab.tell(offer(8, 9))).len(), 1);
    assert_eq!(delivered(&lab.tell(entries_of(9, 2..=3, 35))), [2, 3]);
    assert_eq!(lab.tell(part_of(8, 30, &snapshot, 9, &snapshot[9..])), []);
}

#[test]
fn the_leader_is_not_asked_while_a_snapshot_arrives() {
    let (snapshot, log) = snapshot_after(30);
    let mut lab = Lab::formed();
    lab.tell(ToLearner::Chosen(accepted(ballot(5, 1), 35)));
    let length = snapshot.len().div_ceil(6);
    for (number, part) in snapshot.chunks(length).enumerate() {
        lab.tell(part_of(8, 30, &snapshot, number * length, part));
        lab.pass(FILL_AFTER / 2);
    }
    assert_eq!(lab.learner.log(), Some(&log));
    assert_eq!(fills(&lab.seen), []);
}
