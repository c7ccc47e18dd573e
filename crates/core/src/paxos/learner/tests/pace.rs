//! Tests of the pauses between the pages that a learner fetches while clients are writing.

use super::*;

#[test]
fn a_learner_pauses_only_if_many_slots_are_missing() {
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, 90));
    host.advance(GAP_MS + 1);
    assert_eq!(requested_pages(&host.receive(entries_of(8, 1..=10, 90))), [11]);
    assert_eq!(requested_pages(&host.receive(entries_of(8, 11..=20, 90))), [21]);
    // The third page takes 2 ms, so the pause after it is fifteen times as long.
    host.advance(2);
    host.receive(proposed(91));
    assert_eq!(requested_pages(&host.receive(entries_of(8, 21..=60, 91))), [0; 0]);
    assert_eq!(requested_pages(&host.advance(29)), [0; 0]);
    assert_eq!(requested_pages(&host.advance(1)), [61]);
    // The fourth page takes very long, but the pause is never longer than the resend interval.
    host.advance(RESEND_MS - 1);
    host.receive(proposed(92));
    assert_eq!(requested_pages(&host.receive(entries_of(8, 61..=70, 92))), [0; 0]);
    assert_eq!(requested_pages(&host.advance(RESEND_MS - 1)), [0; 0]);
    assert_eq!(requested_pages(&host.advance(1)), [71]);
    // The next time that the learner falls behind, it starts without pauses again.
    host.receive(entries_of(8, 71..=92, 92));
    host.receive(trimmed_votes(4, 99));
    assert_eq!(requested_pages(&host.advance(GAP_MS + 1)), [93]);
    host.receive(proposed(100));
    assert_eq!(requested_pages(&host.receive(entries_of(8, 93..=94, 99))), [95]);
}

#[test]
fn a_learner_does_not_pause_after_a_page_without_values() {
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, 90));
    host.advance(GAP_MS + 1);
    host.receive(entries_of(8, 1..=30, 90));
    host.advance(2);
    host.receive(proposed(91));
    let operation = Operation::RaiseFormat { version: FormatVersion::KEYS };
    let batch = Batch::of(&[Command { operation, ..write(1, 1, &[]) }]);
    let entry = |number| Accepted { batch: batch.clone(), ..accepted(ballot(5, 1), number) };
    let entries = (31..=70).map(entry).collect();
    let page = ToLearner::Entries { learner: learner(8), entries, delivered_slot: slot(91) };
    assert_eq!(requested_pages(&host.receive(page)), [71]);
}

#[test]
fn a_learner_does_not_pause_while_no_client_writes() {
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, 90));
    host.advance(GAP_MS + 1);
    for page in 0..8 {
        host.advance(2);
        let more = host.receive(entries_of(8, 10 * page + 1..=10 * page + 10, 90));
        assert_eq!(requested_pages(&more), [10 * page + 11]);
    }
}

#[test]
fn a_learner_fetches_at_least_twice_as_much_as_clients_write() {
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, 900));
    let mut asked = requested_pages(&host.advance(GAP_MS + 1));
    let mut fetched = 0;
    let mut written = 0;
    // Clients write one slot every millisecond. A page of ten slots arrives one millisecond after
    // its request.
    while fetched < 200 && written < 1_000 {
        written += 1;
        host.receive(ToLearner::Chosen(accepted(ballot(5, 1), 900 + written)));
        let is_asked = asked.pop();
        asked = requested_pages(&host.advance(1));
        if let Some(from) = is_asked {
            fetched += 10;
            asked = requested_pages(&host.receive(entries_of(8, from..=from + 9, 900 + written)));
        }
    }
    assert!((70..=100).contains(&written), "{written} slots are written meanwhile");
}

#[test]
fn the_total_pause_is_limited() {
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, 19_000));
    host.advance(GAP_MS + 1);
    let mut paused = Duration::ZERO;
    for page in 0..1_600 {
        host.advance(RESEND_MS - 1);
        host.receive(proposed(20_000 + page));
        let more = host.receive(entries_of(8, 10 * page + 1..=10 * page + 10, 19_000));
        if requested_pages(&more).is_empty() {
            assert_eq!(requested_pages(&host.advance(RESEND_MS)), [10 * page + 11]);
            paused += Duration::from_millis(RESEND_MS);
        }
    }
    assert_eq!(paused, Duration::from_secs(60));
}

#[test]
fn a_learner_catches_up_before_the_journals_are_full() {
    for (capacity, expected) in [(100, 80..=110), (300, 230..=310), (1_000_000, 400..=500)] {
        let mut host = Host::formed();
        host.receive(trimmed_votes(4, 1_000));
        host.receive(checkpoint(index(1_000), 1));
        let written = slots_written_while_catching_up(&mut host, capacity, 1_001);
        assert!(expected.contains(&written), "{written} slots are written meanwhile");
    }
}

#[test]
fn a_learner_can_catch_up_without_knowing_the_number_of_values() {
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, 1_000));
    let written = slots_written_while_catching_up(&mut host, 300, 1_001);
    assert!((180..=310).contains(&written), "{written} slots are written meanwhile");
}

#[test]
fn slots_kept_before_the_lag_began_take_journal_space_too() {
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, 1_000));
    let written = slots_written_while_catching_up(&mut host, 1_500, 2_501);
    assert!((80..=100).contains(&written), "{written} slots are written meanwhile");
}

#[test]
fn older_slots_count_only_after_an_acceptor_has_reported_its_trimmed_slot() {
    let mut host = Host::formed();
    host.receive(ToLearner::Chosen(accepted(ballot(5, 1), 2_500)));
    let written = slots_written_while_catching_up(&mut host, 1_500, 2_501);
    assert!((400..=500).contains(&written), "{written} slots are written meanwhile");
}

#[test]
fn new_settings_end_a_pause() {
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, 90));
    host.advance(GAP_MS + 1);
    host.receive(entries_of(8, 1..=20, 90));
    host.advance(RESEND_MS - 1);
    host.receive(proposed(91));
    assert_eq!(requested_pages(&host.receive(entries_of(8, 21..=30, 91))), [0; 0]);
    host.step(Input::Settings(config().settings));
    assert_eq!(requested_pages(&host.advance(1)), [31]);
}

#[test]
fn the_leader_is_not_asked_during_a_pause() {
    let mut host = Host::formed();
    let fill_after = Duration::from_millis(RESEND_MS + 10);
    host.step(Input::Settings(LearnerSettings { fill_after, ..config().settings }));
    host.receive(ToLearner::Heartbeat { ballot: ballot(5, 1), first_unchosen: slot(91) });
    host.advance(GAP_MS + 1);
    for page in [1..=10, 11..=20] {
        host.receive(entries_of(8, page, 90));
    }
    // Each page takes almost the whole resend interval, and the pause after it is as long.
    for page in [21..=30, 31..=40, 41..=50] {
        assert_eq!(fill_requests(&host.advance(RESEND_MS - 1)), []);
        host.receive(proposed(91));
        host.receive(entries_of(8, page, 90));
        assert_eq!(fill_requests(&host.advance(RESEND_MS)), []);
    }
    assert_eq!(fill_requests(&host.advance(2 * RESEND_MS)), [], "the other learners come first");
    let is_asked = (0..10).any(|_| !fill_requests(&host.advance(2 * RESEND_MS)).is_empty());
    assert!(is_asked, "the next page does not come");
}

/// Returns how many slots clients write while the learner fetches 900, if the acceptors have space
/// for `capacity` values. From slot `first_new` on, clients write one slot every millisecond. A
/// page of ten slots arrives one millisecond after its request.
fn slots_written_while_catching_up(host: &mut Host, capacity: usize, first_new: u64) -> u64 {
    let kept_bytes_max = capacity * value(2).len();
    host.step(Input::Settings(LearnerSettings { kept_bytes_max, ..config().settings }));
    let mut asked = requested_pages(&host.advance(GAP_MS + 1));
    let mut fetched = 0;
    let mut written = 0;
    while fetched < 900 && written < 900 {
        host.receive(ToLearner::Chosen(accepted(ballot(5, 1), first_new + written)));
        written += 1;
        let is_asked = asked.pop();
        asked = requested_pages(&host.advance(1));
        if let Some(from) = is_asked {
            fetched += 10;
            asked = requested_pages(&host.receive(entries_of(8, from..=from + 9, 1_000)));
            host.step(Input::Durable(slot(from)));
        }
    }
    written
}
