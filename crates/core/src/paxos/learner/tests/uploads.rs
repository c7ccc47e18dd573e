//! Tests of what a learner sends to another learner that is catching up.

use super::*;

#[test]
fn a_learner_sends_other_learners_only_durable_slots() {
    let mut host = Host::formed();
    host.choose(1);
    host.choose(2);
    let ask =
        |from| ToLearner::FetchEntries { learner: learner(8), from_slot: slot(from), part: None };
    let nothing = |through| {
        let delivered_slot = slot(through);
        let message =
            ToLearner::Entries { learner: learner(7), entries: Vec::new(), delivered_slot };
        Effect::Send(Outbound::Learner(learner(8), message))
    };
    assert_eq!(host.receive(ask(1)), [nothing(0)]);
    host.step(Input::Durable(slot(1)));
    let (to, from_slot) = (learner(8), slot(1));
    assert_eq!(host.receive(ask(1)), [Effect::SendEntries { to, from_slot }]);
    assert_eq!(host.receive(ask(2)), [nothing(1)]);
}

#[test]
fn a_learner_that_has_deleted_slots_sends_a_snapshot_instead() {
    let mut host = Host::formed();
    for number in 1..=6 {
        host.choose(number);
    }
    host.step(Input::Durable(slot(6)));
    host.step(Input::Deleted(slot(4), index(3)));
    assert_eq!(host.status().oldest_index, index(4));
    let to = learner(8);
    let ask = |from, part| ToLearner::FetchEntries { learner: to, from_slot: slot(from), part };
    let part = |number, offset| SnapshotPart { slot: slot(number), offset };
    let sends = |offset| [Effect::SendSnapshot { to, part: part(4, offset) }];
    assert_eq!(host.receive(ask(1, None)), sends(0));
    assert_eq!(host.receive(ask(4, Some(part(4, 70)))), sends(70));
    // The snapshot that the other learner was receiving is deleted.
    assert_eq!(host.receive(ask(4, Some(part(3, 70)))), sends(0));
    assert_eq!(host.receive(ask(5, None)), [Effect::SendEntries { to, from_slot: slot(5) }]);
}

#[test]
fn the_log_is_held_while_another_learner_makes_progress() {
    let mut host = Host::formed();
    for number in 1..=6 {
        host.choose(number);
    }
    host.step(Input::Durable(slot(6)));
    host.step(Input::Deleted(slot(4), index(3)));
    let ask = |host: &mut Host, from, offset| {
        let part = Some(SnapshotPart { slot: slot(4), offset });
        host.receive(ToLearner::FetchEntries { learner: learner(8), from_slot: slot(from), part });
        host.now += 40 * RESEND_MS;
        host.learner.held_slot(at(host.now))
    };
    assert_eq!(ask(&mut host, 5, 0), None, "a learner that needs no snapshot gets no hold");
    assert_eq!(ask(&mut host, 1, 0), Some(slot(4)));
    assert_eq!(ask(&mut host, 1, 70), Some(slot(4)));
    assert_eq!(ask(&mut host, 1, 0), None, "starting over is no progress");
    assert_eq!(ask(&mut host, 1, 80), Some(slot(4)));
    assert_eq!(ask(&mut host, 6, 0), Some(slot(5)));
    assert_eq!(ask(&mut host, 6, 0), None);
    // After a large transfer, the hold lasts until the receiver can have installed it.
    ask(&mut host, 1, 16 << 30);
    assert_eq!(host.learner.held_slot(at(host.now + 1_000_000)), Some(slot(4)));
    assert_eq!(host.learner.held_slot(at(host.now + 1_100_000)), None);
}

#[test]
fn a_page_for_another_learner_has_its_first_entry_and_as_many_more_as_fit() {
    let entry = |number| {
        let Accepted { slot, ballot, batch } = accepted(ballot(5, 1), number);
        let (first_index, skipped) = (index(number), Vec::new());
        Arc::new(StoredEntry { slot, ballot, first_index, skipped, at_ms: 0, batch })
    };
    let host = Host::formed();
    let tail = (3..=6).map(entry).collect();
    let page = |from, bytes_max| {
        let source = host.learner.find_entries(slot(from), &tail, &Marks::default(), bytes_max)?;
        let EntriesSource::Memory(entries) = source else { panic!("nothing is on disk") };
        Some(entries.iter().map(|it| it.slot.get()).collect::<Vec<_>>())
    };
    assert_eq!(page(4, 1), Some(vec![4]));
    assert_eq!(page(4, 2 * (value(4).len() + 64)), Some(vec![4, 5]));
    assert_eq!(page(4, 10_000), Some(vec![4, 5, 6]));
    assert_eq!(page(2, 10_000), None);
}
