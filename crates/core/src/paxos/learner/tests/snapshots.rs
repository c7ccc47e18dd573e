//! Tests of downloading and installing a snapshot from another learner.

use super::*;

#[test]
fn a_learner_continues_after_a_snapshot_that_came_in_parts() {
    let (snapshot, log) = snapshot_after(30);
    let mut host = Host::formed();
    host.choose(1);
    host.receive(trimmed_votes(4, 35));
    let (first, rest) = snapshot.split_at(snapshot.len() / 3);
    let (second, third) = rest.split_at(rest.len() / 2);
    let place = |offset| Some(SnapshotPart { slot: slot(30), offset: to_u64(offset) });
    let asked = host.receive(snapshot_part(8, 30, &snapshot, 0, first));
    assert_eq!(part_requests(&asked), [(8, place(first.len()))]);
    // A part from another learner, a repeated part and an early part are all ignored.
    for ignored in [
        snapshot_part(9, 30, &snapshot, first.len(), second),
        snapshot_part(8, 30, &snapshot, 0, first),
        snapshot_part(8, 30, &snapshot, snapshot.len() - third.len(), third),
    ] {
        assert_eq!(host.receive(ignored), []);
    }
    // The reply is lost, so the learner asks again for the same part.
    let asked = part_requests(&host.advance(RESEND_MS + GAP_MS));
    assert!(!asked.is_empty() && asked.iter().all(|request| *request == (8, place(first.len()))));
    host.receive(snapshot_part(8, 30, &snapshot, first.len(), second));
    let effects =
        host.receive(snapshot_part(8, 30, &snapshot, snapshot.len() - third.len(), third));
    assert!(effects.contains(&Effect::Restore(Box::new(log.snapshot()))));
    assert_eq!(host.learner.log(), Some(&log));
    assert_eq!(part_requests(&effects), [(8, None)], "then it fetches the slots after it");
    assert_eq!(delivered(&host.receive(entries_of(8, 31..=33, 33))), [31, 32, 33]);
    assert_eq!(host.status().durable_slot, Slot::ZERO, "nothing is on disk yet");
    assert_eq!(host.status().oldest_index, log.index().next(), "older values are not here");
}

#[test]
fn a_host_that_keeps_no_parts_gets_only_the_snapshot_to_store() {
    let (snapshot, log) = snapshot_after(30);
    let mut host = Host::formed();
    host.learner =
        Learner::new(config(), at(0), Some((epoch(), host.learner.log().unwrap().clone())));
    let mut receive = |message| {
        let mut out = Vec::new();
        let input = Input::Received { from: node(8), epoch: Some(epoch().id()), message };
        host.learner.step(at(0), input, &mut out);
        host.learner.flush(at(0), &mut out);
        out.retain(|effect| !matches!(effect, Effect::Send(_) | Effect::Event(_)));
        out
    };
    let mut damaged = snapshot.clone();
    damaged[9] ^= 1;
    assert_eq!(receive(snapshot_part(8, 30, &damaged, 0, &damaged)), []);
    assert_eq!(receive(snapshot_part(8, 30, &snapshot, 0, &snapshot[..9])), []);
    let last = receive(snapshot_part(8, 30, &snapshot, 9, &snapshot[9..]));
    assert_eq!(last, [Effect::Restore(Box::new(log.snapshot()))]);
    assert_eq!(host.learner.log(), Some(&log));
    assert_eq!(host.status().oldest_index, log.index().next());
}

#[test]
fn a_snapshot_continues_after_a_long_break() {
    let (snapshot, log) = snapshot_after(30);
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, 35));
    host.receive(snapshot_part(8, 30, &snapshot, 0, &snapshot[..9]));
    host.advance(20 * RESEND_MS);
    let asked = part_requests(&host.advance(4 * RESEND_MS));
    assert!(asked.contains(&(8, Some(SnapshotPart { slot: slot(30), offset: 9 }))), "{asked:?}");
    host.receive(snapshot_part(8, 30, &snapshot, 9, &snapshot[9..]));
    assert_eq!(host.learner.log(), Some(&log));
}

#[test]
fn a_damaged_or_older_snapshot_changes_nothing() {
    let (snapshot, _) = snapshot_after(30);
    let mut host = Host::formed();
    for at in [0, snapshot.len() / 2, snapshot.len() - 1] {
        let mut damaged = snapshot.clone();
        damaged[at] ^= 1;
        host.receive(snapshot_part(8, 30, &damaged, 0, &damaged));
        assert_eq!(host.status().delivered_slot, Slot::ZERO);
    }
    host.receive(snapshot_part(8, 30, &snapshot, 0, &snapshot));
    assert_eq!(host.status().delivered_slot, slot(30));
    let (older, _) = snapshot_after(20);
    assert_eq!(host.receive(snapshot_part(8, 20, &older, 0, &older)), []);
}

#[test]
fn a_snapshot_of_another_slot_than_announced_changes_nothing() {
    let mut host = Host::formed();
    for number in 1..=6 {
        host.choose(number);
    }
    host.step(Input::Durable(slot(6)));
    let (older, _) = snapshot_after(2);
    assert_eq!(host.receive(snapshot_part(8, 30, &older, 0, &older)), []);
    assert_eq!(host.status().delivered_slot, slot(6));
}

#[test]
fn a_learner_that_stops_sending_its_snapshot_is_replaced() {
    let (snapshot, _) = snapshot_after(30);
    let (other, log) = snapshot_after(25);
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, 35));
    host.receive(snapshot_part(8, 30, &snapshot, 0, &snapshot[..9]));
    host.advance(20 * RESEND_MS);
    for _ in 0..2 {
        host.receive(snapshot_part(9, 25, &other, 0, &other));
    }
    assert_eq!(host.learner.log(), Some(&log));
}

#[test]
fn a_snapshot_is_taken_only_if_no_other_learner_sends_the_slots() {
    let (snapshot, log) = snapshot_after(30);
    let offer = |id, length| snapshot_part(id, 30, &snapshot, 0, &snapshot[..length]);
    let behind = || {
        let mut host = Host::formed();
        let learners = [7, 8, 9].map(learner).into();
        host.step(Input::Peers { learners, proposers: proposers(), acceptors: acceptors() });
        host.choose(1);
        host.receive(trimmed_votes(4, 35));
        host.advance(GAP_MS);
        assert_eq!(host.receive(offer(8, snapshot.len())), []);
        host
    };
    let mut host = behind();
    assert_eq!(part_requests(&host.advance(1)), [(9, None)], "the next one is asked at once");
    assert_eq!(delivered(&host.receive(entries_of(9, 2..=35, 35))).len(), 34);
    assert_eq!(host.status().oldest_index, Index::FIRST);

    // The other learners have only snapshots too, or do not reply.
    for id in [9, 8] {
        let mut host = behind();
        host.receive(offer(id, snapshot.len()));
        assert_eq!(host.learner.log(), Some(&log), "learner {id}");
    }

    // The entries arrive late, while a snapshot is being downloaded.
    let mut host = behind();
    assert_eq!(part_requests(&host.receive(offer(8, 9))).len(), 1);
    assert_eq!(delivered(&host.receive(entries_of(9, 2..=3, 35))), [2, 3]);
    assert_eq!(host.receive(snapshot_part(8, 30, &snapshot, 9, &snapshot[9..])), []);
}

#[test]
fn the_leader_is_not_asked_while_a_snapshot_arrives() {
    let (snapshot, log) = snapshot_after(30);
    let mut host = Host::formed();
    host.receive(ToLearner::Chosen(accepted(ballot(5, 1), 35)));
    let length = snapshot.len().div_ceil(6);
    for (number, part) in snapshot.chunks(length).enumerate() {
        host.receive(snapshot_part(8, 30, &snapshot, number * length, part));
        host.advance(FILL_AFTER_MS / 2);
    }
    assert_eq!(host.learner.log(), Some(&log));
    assert_eq!(fill_requests(&host.effects), []);
}
