//! Tests of the learner: votes arrive in any order, but all learners must deliver the same order.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::notices::NOTICES_PER_MESSAGE;
use super::{
    Effect, EntriesSource, Input, Learner, LearnerConfig, LearnerSettings, LearnerStatus, ReadToken,
};
use crate::kv::{Grant, LeaseId, Request, Tick};
use crate::paxos::event::Event;
use crate::paxos::fixture::*;
use crate::paxos::log_file::tests::{MemoryFiles, part_at};
use crate::paxos::log_file::{LogFile, Marks, StoredEntry, Transfer, snapshot_parts};
use crate::paxos::message::{
    Accepted, Envelope, Identity, Message, Notice, Outbound, SnapshotPart, ToAcceptor, ToGateway,
    ToLearner, ToProposer, Vote,
};
use crate::paxos::state_machine::{Outcome, StateMachine};
use crate::types::{
    Ballot, Batch, Command, Epoch, EpochDigest, EpochId, FormatVersion, Index, NodeId, Operation,
    Slot,
};

const WINDOW: u64 = 8;
const GAP: u64 = 20;
const RESEND: u64 = 50;
const FILL_AFTER: u64 = 200;
const REPORT: u64 = 500;
const CHECKPOINT: u64 = 3;
/// Twenty slots with one short value each.
const PROMPT_BYTES: usize = 20 * 64;

// Learning: PMS §2.3.

#[test]
fn the_first_message_of_a_new_cluster_makes_the_learner_ask_for_the_epoch_at_once() {
    let mut lab = Lab::new(None);
    lab.pass(1);
    let asked = ACCEPTORS.map(|id| (id, ToAcceptor::Identify { nonce: 0 }));
    assert_eq!(to_acceptors(&lab.tell(proposed(1))), asked);
    assert_eq!(lab.tell(proposed(2)), [], "from now on it asks at its usual pace");
}

#[test]
fn the_proposers_hear_of_a_new_format_version_at_once() {
    let mut lab = Lab::formed();
    lab.pass(1);
    let operation = Operation::RaiseFormat { version: FormatVersion::KEYS };
    let batch = Batch::of(&[Command { operation, ..write(1, 1, &[]) }]);
    lab.tell(ToLearner::Chosen(Accepted { batch, ..accepted(ballot(1, 1), 1) }));
    let format = Some(FormatVersion::KEYS);
    let report = ToProposer::Delivered {
        learner: config().me,
        slot: slot(1),
        format,
        quota: None,
        file: None,
    };
    assert!(to_proposers(&lab.pass(1)).contains(&(1, report)));
}

#[test]
fn slots_are_delivered_in_their_order_whatever_the_order_of_votes() {
    let mut lab = Lab::formed();
    for number in [3, 5, 2] {
        assert_eq!(lab.choose(number), []);
    }
    assert_eq!(delivered(&lab.choose(1)), [1, 2, 3]);
    assert_eq!(delivered(&lab.choose(4)), [4, 5]);
}

#[test]
fn the_order_of_votes_does_not_matter() {
    let (mut one, mut other) = (Lab::formed(), Lab::formed());
    for number in 1..=6 {
        one.choose(number);
        other.choose(7 - number);
    }
    assert_eq!(one.learner.log(), other.learner.log());
    assert_eq!(one.learner.log().unwrap().index(), index(5));
}

#[test]
fn a_value_is_chosen_by_a_quorum_at_one_ballot() {
    let mut lab = Lab::formed();
    for round in [5, 6] {
        lab.tell(proposed_at(ballot(round, 1), 1));
    }
    lab.tell(vote_at(ballot(5, 1), 4, 1));
    assert_eq!(delivered(&lab.tell(vote_at(ballot(6, 1), 5, 1))), [0; 0]);
    let learned = lab.tell(vote_at(ballot(6, 1), 6, 1));
    assert_eq!(events(&learned)[0], Event::Learned { ballot: ballot(6, 1), slot: slot(1) });
}

#[test]
fn a_vote_counts_once_and_only_from_a_voting_acceptor() {
    let mut lab = Lab::formed();
    lab.tell(proposed(1));
    lab.tell(vote(4, 1));
    lab.tell(vote(4, 1));
    lab.tell(vote(20, 1));
    lab.tell_under(other_epoch().id(), vote(5, 1));
    assert_eq!(delivered(&lab.seen), [0; 0]);
    assert_eq!(delivered(&lab.tell(vote(5, 1))), [1]);
}

#[test]
fn a_value_may_come_before_its_votes_or_after() {
    let mut lab = Lab::formed();
    lab.tell(proposed(1));
    lab.tell(vote(4, 1));
    assert_eq!(delivered(&lab.tell(vote(5, 1))), [1]);
    lab.tell(vote(4, 2));
    lab.tell(vote(5, 2));
    assert_eq!(delivered(&lab.tell(proposed(2))), [2]);
}

#[test]
fn a_value_that_the_leader_reports_as_chosen_needs_no_votes() {
    let mut lab = Lab::formed();
    let chosen = |number| ToLearner::Chosen(accepted(ballot(5, 1), number));
    lab.tell_under(other_epoch().id(), chosen(1));
    assert_eq!(delivered(&lab.seen), [0; 0]);
    assert_eq!(delivered(&lab.tell(chosen(2))), [0; 0]);
    assert_eq!(delivered(&lab.tell(chosen(1))), [1, 2]);
    assert_eq!(lab.delivered_batches(), [value(1), value(2)]);
    lab.tell(chosen(2));
    assert_eq!(lab.delivered_batches().len(), 2);
}

#[test]
fn a_chosen_value_after_a_gap_makes_the_learner_fetch_the_gap() {
    let mut lab = Lab::formed();
    lab.tell(ToLearner::Chosen(accepted(ballot(5, 1), 2)));
    assert_eq!(to_acceptors(&lab.pass(GAP + RESEND))[0].1, fetch(1));
    lab.tell(ToLearner::Chosen(accepted(ballot(5, 1), WINDOW + 9)));
    assert_eq!(lab.status().highest_seen, slot(WINDOW + 9));
}

#[test]
fn only_the_value_that_the_votes_name_is_delivered() {
    let mut lab = Lab::formed();
    let wrong = Accepted { slot: slot(1), ballot: ballot(5, 1), batch: batch("forged") };
    lab.tell(ToLearner::Proposed(wrong));
    lab.tell(vote(4, 1));
    assert_eq!(delivered(&lab.tell(vote(5, 1))), [0; 0]);
    assert_eq!(to_acceptors(&lab.pass(GAP + RESEND))[0].1, fetch(1));
    assert_eq!(delivered(&lab.tell(votes_of(4, 1..=1, None))), [1]);
    assert_eq!(lab.delivered_batches(), [value(1)]);
}

#[test]
fn a_vote_for_another_value_is_not_counted_with_the_others() {
    let mut lab = Lab::formed();
    lab.tell(proposed(1));
    lab.tell(vote(4, 1));
    let digest = batch("another").digest();
    let odd = Vote { acceptor: acceptor(5), slot: slot(1), ballot: ballot(5, 1), digest };
    assert_eq!(delivered(&lab.tell(ToLearner::Vote(odd))), [0; 0]);
}

#[test]
fn repeated_messages_are_delivered_once() {
    let mut lab = Lab::formed();
    lab.choose(1);
    lab.choose(2);
    assert_eq!(delivered(&lab.choose(1)), [0; 0]);
    for id in ACCEPTORS {
        lab.tell(proposed_at(ballot(9, 2), 2));
        lab.tell(vote_at(ballot(9, 2), id, 2));
        lab.tell(votes_of(id, 1..=2, None));
    }
    lab.tell(entries_of(8, 1..=2, 2));
    assert_eq!(delivered(&lab.seen), [1, 2]);
}

#[test]
fn each_gateway_gets_one_notice_per_round() {
    let mut lab = Lab::formed();
    lab.choose(2);
    lab.choose(3);
    let told = to_clients(&lab.choose(1));
    let notice = |name, outcome, number| {
        let (slot, ballot) = (slot(number), ballot(5, 1));
        Notice { id: name, outcome, slot, ballot, keys: Bytes::new() }
    };
    let notices = vec![
        notice(command_id(1, 0), Outcome::Opened, 1),
        notice(command_id(1, 2), applied(1), 2),
        notice(command_id(1, 3), applied(2), 3),
    ];
    assert_eq!(told, [(node(GATEWAY), ToGateway::Notices { learner: learner(7), notices })]);
}

#[test]
fn votes_above_the_window_are_not_kept_but_fetched_later() {
    let mut lab = Lab::formed();
    lab.choose(1 + WINDOW);
    assert_eq!(lab.status().highest_seen, slot(1 + WINDOW));
    for number in 1..=WINDOW {
        lab.choose(number);
    }
    assert_eq!(lab.status().delivered_slot, slot(WINDOW));
}

// Catching up.

#[test]
fn a_learner_that_was_down_fetches_everything_it_missed() {
    let mut lab = Lab::formed();
    // No votes arrive any more, but the leader's heartbeat tells how many slots there are.
    lab.tell(ToLearner::Heartbeat { ballot: ballot(5, 1), first_unchosen: slot(4) });
    let asked = lab.pass(GAP + 1);
    assert_eq!(to_acceptors(&asked), ACCEPTORS.map(|id| (id, fetch(1))));
    lab.tell(votes_of(4, 1..=3, None));
    assert_eq!(delivered(&lab.tell(votes_of(6, 1..=3, None))), [1, 2, 3]);
    assert_eq!(to_acceptors(&lab.pass(REPORT)), []);
}

#[test]
fn a_gap_is_fetched_from_acceptors_and_learners_in_turn() {
    let mut lab = Lab::formed();
    lab.choose(2);
    lab.pass(4 * RESEND);
    assert_eq!(fetched_from(&lab.seen)[..3], [None, Some(node(8)), None]);
}

#[test]
fn learners_are_asked_in_turn_even_if_one_helps_a_little() {
    let mut lab = Lab::formed();
    let learners = [7, 8, 9, 10].map(learner).into();
    lab.step(Input::Peers { learners, proposers: proposers(), acceptors: acceptors() });
    lab.tell(trimmed_votes(4, 500));
    let mut asked = BTreeSet::new();
    for page in 1..=30 {
        let sources = fetched_from(&lab.pass(3 * RESEND));
        asked.extend(sources.into_iter().flatten());
        // Each learner that is asked has only one more slot.
        lab.tell(entries_of(8, page..=page, page));
    }
    assert_eq!(asked, [8, 9, 10].map(node).into());
}

#[test]
fn a_gap_that_closes_by_itself_is_not_fetched() {
    let mut lab = Lab::formed();
    for number in 1..=7 {
        lab.choose(2 * number);
        lab.pass(GAP / 2);
        lab.choose(2 * number - 1);
    }
    assert_eq!(fetched_from(&lab.seen), []);
}

#[test]
fn a_slot_that_was_just_proposed_is_not_a_gap() {
    let mut lab = Lab::formed();
    lab.choose(1);
    // It does not matter how long nothing was written before.
    lab.pass(10 * FILL_AFTER);
    lab.tell(proposed(2));
    lab.tell(vote(4, 2));
    let early = lab.pass(GAP - 1);
    assert_eq!((fetched_from(&early), fills(&early)), (vec![], vec![]));
    assert_eq!(fetched_from(&lab.pass(1)), [None]);
}

#[test]
fn a_learner_that_gets_the_epoch_late_does_not_ask_the_leader() {
    let mut lab = Lab::new(None);
    lab.pass(10 * FILL_AFTER);
    lab.form();
    lab.tell(ToLearner::Heartbeat { ballot: ballot(5, 1), first_unchosen: slot(6) });
    assert_eq!(fills(&lab.pass(FILL_AFTER - 1)), []);
    assert_eq!(fills(&lab.pass(1)).len(), PROPOSERS.len(), "it asks in the end");
}

#[test]
fn the_next_page_is_fetched_at_once_after_progress() {
    let mut lab = Lab::formed();
    lab.tell(votes_of(4, 1..=2, Some(3)));
    let more = lab.tell(votes_of(5, 1..=2, Some(3)));
    assert_eq!(delivered(&more), [1, 2]);
    assert!(matches!(fetched_from(&more)[..], [Some(_)]), "one learner sends the rest");
    assert_eq!(to_acceptors(&more), []);
}

#[test]
fn trimmed_slots_are_fetched_from_another_learner() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 30));
    let asked = lab.pass(GAP + 1);
    assert_eq!(to_learners(&asked), [(8, fetch_entries(1))]);
    let more = lab.tell(entries_of(8, 1..=20, 30));
    assert_eq!(delivered(&more), (1..=20).collect::<Vec<_>>());
    assert!(to_learners(&more).contains(&(8, fetch_entries(21))));
    assert_eq!(delivered(&lab.tell(entries_of(8, 21..=30, 30))).len(), 10);
    assert_eq!(lab.learner.log().unwrap().index(), index(29));
}

#[test]
fn a_learner_pauses_only_if_many_slots_are_missing() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 90));
    lab.pass(GAP + 1);
    assert_eq!(pages_asked(&lab.tell(entries_of(8, 1..=10, 90))), [11]);
    assert_eq!(pages_asked(&lab.tell(entries_of(8, 11..=20, 90))), [21]);
    // The third page takes 2 ms, so the pause after it is fifteen times as long.
    lab.pass(2);
    lab.tell(proposed(91));
    assert_eq!(pages_asked(&lab.tell(entries_of(8, 21..=60, 91))), [0; 0]);
    assert_eq!(pages_asked(&lab.pass(29)), [0; 0]);
    assert_eq!(pages_asked(&lab.pass(1)), [61]);
    // The fourth page takes very long, but the pause is never longer than the resend interval.
    lab.pass(RESEND - 1);
    lab.tell(proposed(92));
    assert_eq!(pages_asked(&lab.tell(entries_of(8, 61..=70, 92))), [0; 0]);
    assert_eq!(pages_asked(&lab.pass(RESEND - 1)), [0; 0]);
    assert_eq!(pages_asked(&lab.pass(1)), [71]);
    // The next time it falls behind, it starts without pauses again.
    lab.tell(entries_of(8, 71..=92, 92));
    lab.tell(trimmed_votes(4, 99));
    assert_eq!(pages_asked(&lab.pass(GAP + 1)), [93]);
    lab.tell(proposed(100));
    assert_eq!(pages_asked(&lab.tell(entries_of(8, 93..=94, 99))), [95]);
}

#[test]
fn a_learner_does_not_pause_after_a_page_without_values() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 90));
    lab.pass(GAP + 1);
    lab.tell(entries_of(8, 1..=30, 90));
    lab.pass(2);
    lab.tell(proposed(91));
    let operation = Operation::RaiseFormat { version: FormatVersion::KEYS };
    let batch = Batch::of(&[Command { operation, ..write(1, 1, &[]) }]);
    let entry = |number| Accepted { batch: batch.clone(), ..accepted(ballot(5, 1), number) };
    let entries = (31..=70).map(entry).collect();
    let page = ToLearner::Entries { learner: learner(8), entries, delivered_slot: slot(91) };
    assert_eq!(pages_asked(&lab.tell(page)), [71]);
}

#[test]
fn a_learner_does_not_pause_while_nobody_writes() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 90));
    lab.pass(GAP + 1);
    for page in 0..8 {
        lab.pass(2);
        let more = lab.tell(entries_of(8, 10 * page + 1..=10 * page + 10, 90));
        assert_eq!(pages_asked(&more), [10 * page + 11]);
    }
}

#[test]
fn a_learner_fetches_at_least_twice_as_much_as_clients_write() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 900));
    let mut asked = pages_asked(&lab.pass(GAP + 1));
    let (mut fetched, mut written) = (0, 0);
    // Clients write one slot every millisecond. A page of ten slots arrives one millisecond after
    // its request.
    while fetched < 200 && written < 1_000 {
        written += 1;
        lab.tell(ToLearner::Chosen(accepted(ballot(5, 1), 900 + written)));
        let is_asked = asked.pop();
        asked = pages_asked(&lab.pass(1));
        if let Some(from) = is_asked {
            fetched += 10;
            asked = pages_asked(&lab.tell(entries_of(8, from..=from + 9, 900 + written)));
        }
    }
    assert!((70..=100).contains(&written), "{written} slots are written meanwhile");
}

#[test]
fn the_total_pause_is_limited() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 19_000));
    lab.pass(GAP + 1);
    let mut paused = Duration::ZERO;
    for page in 0..1_600 {
        lab.pass(RESEND - 1);
        lab.tell(proposed(20_000 + page));
        let more = lab.tell(entries_of(8, 10 * page + 1..=10 * page + 10, 19_000));
        if pages_asked(&more).is_empty() {
            assert_eq!(pages_asked(&lab.pass(RESEND)), [10 * page + 11]);
            paused += Duration::from_millis(RESEND);
        }
    }
    assert_eq!(paused, Duration::from_secs(60));
}

/// How many slots are written until 900 are fetched, if the acceptors have room for `capacity`
/// values. From slot `live` on, clients write one slot every millisecond. A page of ten slots
/// arrives one millisecond after its request.
fn written_meanwhile(lab: &mut Lab, capacity: usize, live: u64) -> u64 {
    let kept_bytes_max = capacity * value(2).len();
    lab.step(Input::Settings(LearnerSettings { kept_bytes_max, ..config().settings }));
    let mut asked = pages_asked(&lab.pass(GAP + 1));
    let (mut fetched, mut written) = (0, 0);
    while fetched < 900 && written < 900 {
        lab.tell(ToLearner::Chosen(accepted(ballot(5, 1), live + written)));
        written += 1;
        let is_asked = asked.pop();
        asked = pages_asked(&lab.pass(1));
        if let Some(from) = is_asked {
            fetched += 10;
            asked = pages_asked(&lab.tell(entries_of(8, from..=from + 9, 1_000)));
            lab.step(Input::Durable(slot(from)));
        }
    }
    written
}

#[test]
fn a_learner_catches_up_before_the_journals_are_full() {
    for (capacity, expected) in [(100, 80..=110), (300, 230..=310), (1_000_000, 400..=500)] {
        let mut lab = Lab::formed();
        lab.tell(trimmed_votes(4, 1_000));
        lab.tell(checkpoint(index(1_000), 1));
        let written = written_meanwhile(&mut lab, capacity, 1_001);
        assert!(expected.contains(&written), "{written} slots are written meanwhile");
    }
}

#[test]
fn a_learner_can_catch_up_without_knowing_the_number_of_values() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 1_000));
    let written = written_meanwhile(&mut lab, 300, 1_001);
    assert!((180..=310).contains(&written), "{written} slots are written meanwhile");
}

#[test]
fn slots_kept_before_the_lag_began_need_room_too() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 1_000));
    let written = written_meanwhile(&mut lab, 1_500, 2_501);
    assert!((80..=100).contains(&written), "{written} slots are written meanwhile");
}

#[test]
fn without_a_report_from_an_acceptor_no_room_is_counted() {
    let mut lab = Lab::formed();
    lab.tell(ToLearner::Chosen(accepted(ballot(5, 1), 2_500)));
    let written = written_meanwhile(&mut lab, 1_500, 2_501);
    assert!((400..=500).contains(&written), "{written} slots are written meanwhile");
}

#[test]
fn new_settings_end_a_pause() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 90));
    lab.pass(GAP + 1);
    lab.tell(entries_of(8, 1..=20, 90));
    lab.pass(RESEND - 1);
    lab.tell(proposed(91));
    assert_eq!(pages_asked(&lab.tell(entries_of(8, 21..=30, 91))), [0; 0]);
    lab.step(Input::Settings(config().settings));
    assert_eq!(pages_asked(&lab.pass(1)), [31]);
}

#[test]
fn the_leader_is_not_asked_during_a_pause() {
    let mut lab = Lab::formed();
    let fill_after = Duration::from_millis(RESEND + 10);
    lab.step(Input::Settings(LearnerSettings { fill_after, ..config().settings }));
    lab.tell(ToLearner::Heartbeat { ballot: ballot(5, 1), first_unchosen: slot(91) });
    lab.pass(GAP + 1);
    for page in [1..=10, 11..=20] {
        lab.tell(entries_of(8, page, 90));
    }
    // Each page takes almost the whole resend interval, and the pause after it is as long.
    for page in [21..=30, 31..=40, 41..=50] {
        assert_eq!(fills(&lab.pass(RESEND - 1)), []);
        lab.tell(proposed(91));
        lab.tell(entries_of(8, page, 90));
        assert_eq!(fills(&lab.pass(RESEND)), []);
    }
    assert_eq!(fills(&lab.pass(2 * RESEND)), [], "the other learners come first");
    let is_asked = (0..10).any(|_| !fills(&lab.pass(2 * RESEND)).is_empty());
    assert!(is_asked, "the next page does not come");
}

#[test]
fn it_is_far_behind_when_the_newest_slots_are_not_counted() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, WINDOW));
    assert!(!lab.learner.is_far_behind());
    lab.tell(trimmed_votes(4, WINDOW + 1));
    assert!(lab.learner.is_far_behind());
    lab.tell(entries_of(8, 1..=1, WINDOW + 1));
    assert!(!lab.learner.is_far_behind());
}

#[test]
fn gateways_get_no_notices_for_old_slots() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 30));
    lab.pass(GAP + 1);
    let newest = 20 + WINDOW;
    assert_eq!(to_clients(&lab.tell(entries_of(8, 1..=19, newest))), []);
    assert_eq!(to_clients(&lab.tell(entries_of(8, 20..=20, newest))).len(), 1);
}

#[test]
fn entries_that_do_not_follow_are_not_delivered() {
    let mut lab = Lab::formed();
    assert_eq!(delivered(&lab.tell(entries_of(8, 2..=5, 5))), [0; 0]);
    lab.choose(1);
    assert_eq!(delivered(&lab.tell(entries_of(8, 1..=3, 3))), [2, 3]);
}

#[test]
fn it_sends_other_learners_only_what_is_on_its_own_disk() {
    let mut lab = Lab::formed();
    lab.choose(1);
    lab.choose(2);
    let ask =
        |from| ToLearner::FetchEntries { learner: learner(8), from_slot: slot(from), part: None };
    let nothing = |through| {
        let delivered_slot = slot(through);
        let message =
            ToLearner::Entries { learner: learner(7), entries: Vec::new(), delivered_slot };
        Effect::Send(Outbound::Learner(learner(8), message))
    };
    assert_eq!(lab.tell(ask(1)), [nothing(0)]);
    lab.step(Input::Durable(slot(1)));
    let (to, from_slot) = (learner(8), slot(1));
    assert_eq!(lab.tell(ask(1)), [Effect::SendEntries { to, from_slot }]);
    assert_eq!(lab.tell(ask(2)), [nothing(1)]);
}

#[test]
fn the_leader_is_asked_to_decide_if_votes_show_no_quorum() {
    let mut lab = Lab::formed();
    lab.choose(1);
    lab.tell(vote_at(ballot(5, 1), 4, 2));
    lab.tell(vote_at(ballot(6, 2), 5, 2));
    lab.choose(3);
    assert_eq!(fills(&lab.pass(FILL_AFTER / 2)), []);
    let asked = fills(&lab.pass(FILL_AFTER));
    let fill = ToProposer::ResolveSlots { from_slot: slot(2), through: slot(3) };
    assert_eq!(asked, PROPOSERS.map(|id| (id, fill.clone())));
}

#[test]
fn a_leader_that_cannot_help_is_asked_less_and_less_often() {
    let mut lab = Lab::formed();
    lab.choose(1);
    lab.tell(vote_at(ballot(5, 1), 4, 2));
    let asked = fills(&lab.pass(40 * FILL_AFTER)).len() / PROPOSERS.len();
    assert!((5..=9).contains(&asked), "asked {asked} times");
    lab.choose(2);
    lab.tell(vote_at(ballot(5, 1), 4, 3));
    assert_eq!(fills(&lab.pass(3 * FILL_AFTER)).len() / PROPOSERS.len(), 2, "anew");
}

#[test]
fn notices_for_a_long_page_are_split_into_messages() {
    let mut lab = Lab::formed();
    let told = lab.tell(entries_of(8, 1..=5000, 5000));
    let length = |effect: &Effect| {
        if let Effect::Send(Outbound::Gateway(_, ToGateway::Notices { notices, .. })) = effect {
            Some(notices.len())
        } else {
            None
        }
    };
    let lengths: Vec<usize> = told.iter().filter_map(length).collect();
    assert!(lengths.iter().sum::<usize>() >= 5000, "{lengths:?}");
    assert!(lengths.iter().all(|&length| length <= NOTICES_PER_MESSAGE), "{lengths:?}");
}

#[test]
fn the_leader_is_not_asked_about_trimmed_slots() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 30));
    assert_eq!(fills(&lab.pass(5 * FILL_AFTER)), []);
    lab.tell(entries_of(8, 1..=30, 30));
    lab.choose(32);
    assert_eq!(fills(&lab.pass(FILL_AFTER)).len(), PROPOSERS.len());
}

// The epoch.

#[test]
fn the_epoch_is_taken_from_a_quorum_where_it_is_in_force() {
    let mut lab = Lab::new(None);
    lab.pass(REPORT);
    let asked = to_acceptors(&lab.seen);
    assert_eq!(asked[..3], ACCEPTORS.map(|id| (id, ToAcceptor::Identify { nonce: 0 })));
    let foreign = Epoch { cluster: "eleven".to_owned(), ..epoch() };
    for (theirs, active) in [(None, false), (Some(epoch()), false), (Some(foreign), true)] {
        assert_eq!(lab.tell(identity(4, theirs, active)), []);
    }
    assert_eq!(lab.tell(identity(4, Some(epoch()), true)), []);
    let learned = lab.tell(identity(5, Some(epoch()), true));
    assert!(learned.contains(&Effect::Epoch(epoch())), "it is kept before anything under it");
    assert_eq!(lab.tell(identity(4, Some(other_epoch()), true)), []);
    assert_eq!(lab.learner.epoch(), Some(epoch().id()));
}

// Reports.

#[test]
fn acceptors_get_a_report_after_progress_and_when_they_return() {
    let mut lab = Lab::formed();
    lab.pass(REPORT);
    lab.choose(1);
    lab.choose(2);
    assert_eq!(to_acceptors(&lab.pass(REPORT)), []);
    lab.step(Input::Durable(slot(2)));
    assert_eq!(to_acceptors(&lab.pass(REPORT)), ACCEPTORS.map(|id| (id, durable(2))));
    assert_eq!(to_acceptors(&lab.pass(REPORT)), []);
    // Sometimes it repeats the report, so that an acceptor whose journal has grown can trim it.
    let later: Vec<_> = (0..10).flat_map(|_| to_acceptors(&lab.pass(REPORT))).collect();
    assert_eq!(later, ACCEPTORS.map(|id| (id, durable(2))));
    // It also hears which votes of it are remembered, because its directory may be an old copy.
    let remembered = ToAcceptor::Remembered { ballot: ballot(5, 1), slot: slot(2) };
    let told = to_acceptors(&lab.step(Input::LinkUp(node(5))));
    assert_eq!(told, [(5, remembered), (5, durable(2)), (5, fetch(3))]);
}

#[test]
fn proposers_get_a_report_of_what_is_delivered() {
    let mut lab = Lab::formed();
    lab.choose(1);
    let format = Some(FormatVersion::FIRST);
    let delivered = ToProposer::Delivered {
        learner: learner(7),
        slot: slot(1),
        format,
        quota: None,
        file: None,
    };
    let told = to_proposers(&lab.pass(REPORT));
    assert_eq!(told, PROPOSERS.map(|id| (id, delivered.clone())));
    assert_eq!(to_proposers(&lab.step(Input::LinkUp(node(2)))), [(2, delivered)]);
}

// A restart.

#[test]
fn a_learner_that_restarts_continues_with_the_same_indices() {
    let mut lab = Lab::formed();
    for number in 1..=3 {
        lab.choose(number);
    }
    let kept = lab.learner.log().cloned().unwrap();
    let mut reborn = Lab::new(Some((epoch(), kept)));
    assert_eq!(reborn.status().durable_slot, slot(3));
    assert_eq!(delivered(&reborn.choose(3)), [0; 0]);
    reborn.choose(4);
    lab.choose(4);
    assert_eq!(reborn.learner.log(), lab.learner.log());
}

// Linearizable reads.

#[test]
fn a_read_waits_for_the_highest_vote_of_a_quorum() {
    let mut lab = Lab::formed();
    lab.choose(1);
    let nonce = lab.read(1);
    lab.tell(highest_vote(4, nonce, 1));
    lab.tell(highest_vote(4, nonce, 1));
    lab.tell(highest_vote(20, nonce, 1));
    assert_eq!(ready(&lab.seen), [0; 0]);
    // Acceptor 5 has voted in slot 2. It may be chosen, and a caller may already have its answer.
    lab.tell(highest_vote(5, nonce, 2));
    assert_eq!(ready(&lab.seen), [0; 0]);
    let answered = lab.choose(2);
    let (token, index) = (ReadToken(1), index(1));
    assert_eq!(answered.last(), Some(&Effect::Ready { token, index }));
}

#[test]
fn a_read_is_answered_at_once_if_nothing_is_missing() {
    let mut lab = Lab::formed();
    lab.choose(1);
    let nonce = lab.read(1);
    lab.tell(highest_vote(4, nonce, 1));
    assert_eq!(ready(&lab.tell(highest_vote(5, nonce, 0))), [1]);
}

#[test]
fn answers_to_another_question_do_not_count() {
    let mut lab = Lab::formed();
    let nonce = lab.read(1);
    for id in ACCEPTORS {
        lab.tell(highest_vote(id, nonce - 1, 0));
        lab.tell(highest_vote(id, nonce + 1, 0));
        lab.tell_under(other_epoch().id(), highest_vote(id, nonce, 0));
    }
    assert_eq!(ready(&lab.seen), [0; 0]);
}

#[test]
fn a_read_that_arrives_during_a_round_waits_for_the_next_and_shares_it() {
    let mut lab = Lab::formed();
    let first = lab.read(1);
    lab.tell(highest_vote(4, first, 0));
    for token in 2..=4 {
        assert_eq!(lab.step(Input::Read(ReadToken(token))), []);
    }
    let answered = lab.tell(highest_vote(5, first, 0));
    assert_eq!(ready(&answered), [1]);
    let second = asked_mark(&answered).unwrap();
    assert_ne!(second, first);
    lab.tell(highest_vote(4, second, 0));
    assert_eq!(ready(&lab.tell(highest_vote(6, second, 0))), [2, 3, 4]);
}

#[test]
fn reads_that_arrive_together_share_one_round() {
    let mut lab = Lab::formed();
    lab.learner.step(at(lab.now), Input::Read(ReadToken(1)), &mut Vec::new());
    let round = lab.read(2);
    lab.tell(highest_vote(4, round, 0));
    assert_eq!(ready(&lab.tell(highest_vote(5, round, 0))), [1, 2]);
}

#[test]
fn reads_never_go_backwards() {
    let mut lab = Lab::formed();
    let mut before = Index::ZERO;
    for number in 1..=20 {
        lab.choose(number);
        let nonce = lab.read(number);
        // Different acceptors answer each time, and one of them may be far behind.
        let (one, other) = if number % 2 == 0 { (4, 5) } else { (5, 6) };
        lab.tell(highest_vote(one, nonce, 0));
        let answer = lab.tell(highest_vote(other, nonce, number));
        let Some(Effect::Ready { index, .. }) = answer.last() else { panic!("an answer") };
        assert!(*index >= before && *index == index_of(number));
        before = *index;
    }
}

#[test]
fn a_question_is_repeated_to_acceptors_that_have_not_answered() {
    let mut lab = Lab::formed();
    let nonce = lab.read(1);
    lab.tell(highest_vote(5, nonce, 0));
    let again = ToAcceptor::HighestVote { nonce };
    assert_eq!(to_acceptors(&lab.pass(RESEND + 1)), [(4, again.clone()), (6, again)]);
}

#[test]
fn a_busy_learner_asks_the_last_quorum_first_and_soon_the_others() {
    let mut lab = Lab::formed();
    let asked =
        |effects: &[Effect]| to_acceptors(effects).iter().map(|it| it.0).collect::<Vec<_>>();
    let mut nonce = lab.read(0);
    let mut rounds = Vec::new();
    for token in 1..=17 {
        lab.step(Input::Read(ReadToken(token)));
        lab.tell(highest_vote(4, nonce, 0));
        let next = lab.tell(highest_vote(6, nonce, 0));
        nonce = asked_mark(&next).unwrap();
        rounds.push(asked(&next));
    }
    rounds.retain(|acceptors| acceptors != &[4, 6]);
    assert_eq!(rounds, [[4, 5, 6]]);
    // Acceptor 6 fails.
    lab.tell(highest_vote(4, nonce, 0));
    assert_eq!(asked(&lab.pass(6)), [5, 6]);
    assert_eq!(ready(&lab.tell(highest_vote(5, nonce, 0))), [17]);
    // The new quorum counts after a short pause, but not after a long one.
    for (pause, acceptors) in [(1, &[4, 5][..]), (6, &[4, 5, 6])] {
        lab.pass(pause);
        let next = lab.step(Input::Read(ReadToken(18)));
        assert_eq!(asked(&next), acceptors);
        lab.tell(highest_vote(4, asked_mark(&next).unwrap(), 0));
        lab.tell(highest_vote(5, asked_mark(&next).unwrap(), 0));
    }
}

#[test]
fn a_read_whose_caller_has_gone_is_forgotten_wherever_it_waits() {
    let mut lab = Lab::formed();
    let nonce = lab.read(1);
    lab.step(Input::Read(ReadToken(2)));
    lab.step(Input::Forget(ReadToken(2)));
    lab.tell(highest_vote(4, nonce, 1));
    lab.tell(highest_vote(5, nonce, 1));
    assert_eq!(lab.status().reads_waiting, 1);
    lab.step(Input::Forget(ReadToken(1)));
    assert_eq!(lab.status().reads_waiting, 0);
    assert_eq!(ready(&lab.choose(1)), [0; 0]);
    // If the only read of a round is forgotten, the round ends.
    lab.read(3);
    lab.step(Input::Forget(ReadToken(3)));
    assert_eq!(to_acceptors(&lab.pass(2 * RESEND)), []);
}

#[test]
fn a_read_before_the_epoch_is_known_waits_for_it() {
    let mut lab = Lab::new(None);
    assert_eq!(asked_mark(&lab.step(Input::Read(ReadToken(1)))), None);
    lab.form();
    lab.pass(REPORT);
    assert!(asked_mark(&lab.seen).is_some());
}

#[test]
fn a_read_that_waits_for_an_open_slot_asks_the_leader_to_decide_it() {
    let mut lab = Lab::formed();
    let nonce = lab.read(1);
    // This vote is from a leader that died. Slot 1 may never be chosen without a new one.
    lab.tell(highest_vote(4, nonce, 1));
    lab.tell(highest_vote(5, nonce, 0));
    let asked = fills(&lab.pass(2 * FILL_AFTER));
    assert_eq!(asked[0].1, ToProposer::ResolveSlots { from_slot: slot(1), through: slot(1) });
}

// A new directory.

#[test]
fn a_new_learner_has_caught_up_when_it_has_delivered_the_highest_vote_of_a_quorum() {
    let mut lab = Lab::new(None);
    lab.learner.begin_catching_up(false);
    lab.form();
    let nonce = asked_mark(&lab.seen).unwrap();
    lab.choose(1);
    lab.tell(highest_vote(4, nonce, 1));
    lab.tell(highest_vote(5, nonce, 2));
    assert!(!lab.learner.has_caught_up());
    lab.choose(2);
    assert!(lab.learner.has_caught_up() && !lab.learner.has_stored_catch_up());
    lab.step(Input::Durable(slot(2)));
    assert!(lab.learner.has_stored_catch_up());
    assert_eq!((ready(&lab.seen), lab.status().reads_waiting), (vec![], 0));
}

#[test]
fn a_learner_with_slots_serves_after_a_restart_unless_it_was_catching_up() {
    let mut before = Lab::formed();
    before.choose(1);
    for was_catching_up in [false, true] {
        let mut lab = Lab::new(Some((epoch(), before.learner.log().unwrap().clone())));
        lab.learner.begin_catching_up(was_catching_up);
        assert_eq!(lab.learner.has_caught_up(), !was_catching_up);
    }
}

#[test]
fn a_read_of_a_caller_proves_that_a_new_learner_has_caught_up() {
    let mut lab = Lab::new(None);
    lab.learner.begin_catching_up(false);
    lab.form();
    let nonce = asked_mark(&lab.seen).unwrap();
    // One acceptor has a vote that may never be chosen.
    lab.tell(highest_vote(4, nonce, 9));
    lab.tell(highest_vote(5, nonce, 0));
    let nonce = lab.read(1);
    lab.tell(highest_vote(5, nonce, 0));
    assert_eq!(ready(&lab.tell(highest_vote(6, nonce, 0))), [1]);
    assert!(lab.learner.has_caught_up());
    assert_eq!(lab.status().reads_waiting, 0);
}

// Comparing states.

#[test]
fn a_learner_whose_state_differs_at_a_checkpoint_stops_serving() {
    let mut lab = Lab::formed();
    for number in 1..=8 {
        lab.choose(number);
    }
    let told = checkpoints(&lab.seen);
    assert_eq!(told.iter().map(|it| it.0.get()).collect::<Vec<_>>(), [3, 6]);
    let (at, hash) = told[0];
    assert_eq!(lab.tell(checkpoint(at, hash)), []);
    let stops = lab.tell(checkpoint(at, hash + 1));
    assert_eq!(stops.last(), Some(&Effect::Diverged { learner: learner(8), index: at }));
    assert!(lab.status().diverged);
    assert_eq!(lab.tell(checkpoint(at, hash + 1)), [], "said once");
}

#[test]
fn a_checkpoint_of_a_later_index_is_compared_when_it_is_reached() {
    let mut lab = Lab::formed();
    assert_eq!(lab.tell(checkpoint(index(3), 1)), []);
    for number in 1..=3 {
        lab.choose(number);
    }
    assert!(!lab.status().diverged);
    lab.choose(4);
    assert!(lab.status().diverged);
}

#[test]
fn requests_to_the_keys_are_compared_but_do_not_change_the_hash_of_the_list() {
    let mut lab = Lab::formed();
    for number in 1..=3 {
        lab.choose(number);
    }
    let before = lab.status();
    let entries = [4, 5, 6].map(|number| Accepted {
        slot: slot(number),
        ballot: ballot(5, 1),
        batch: Batch::of(&[put(1, number, "a", "1")]),
    });
    let (entries, delivered_slot) = (entries.to_vec(), slot(6));
    let told = lab.tell(ToLearner::Entries { learner: learner(8), entries, delivered_slot });
    let after = lab.status();
    assert_eq!((after.delivered_slot, after.delivered_index), (slot(6), index(2)));
    assert_eq!(after.state_hash, before.state_hash);
    assert_eq!(after.keys_revision.get(), 4);
    assert_ne!(after.keys_hash, before.keys_hash);
    // Position 3 is index 2 after the first request.
    let told = to_learners(&told).into_iter().map(|(_, message)| message);
    let mut told = told.filter(|message| matches!(message, ToLearner::Checkpoint { .. }));
    let Some(ToLearner::Checkpoint { index: at, requests, hash, .. }) = told.next() else {
        panic!("there is a checkpoint");
    };
    assert_eq!((at, requests), (index(2), 1));
    let learner = learner(8);
    lab.tell(ToLearner::Checkpoint { learner, index: at, requests, hash });
    assert!(!lab.status().diverged);
    lab.tell(ToLearner::Checkpoint { learner, index: at, requests, hash: hash + 1 });
    assert!(lab.status().diverged);
}

#[test]
fn the_leader_gets_ticks_while_there_is_a_lease() {
    let mut lab = Lab::formed();
    lab.choose(1);
    assert_eq!(ticks(&lab.pass(2_000)), []);
    let grant = Request::Grant(Grant { lease: LeaseId::new(7).unwrap(), ttl: 60 });
    let batch = Batch::of(&[request(1, 2, &grant)]);
    let entries = vec![Accepted { slot: slot(2), ballot: ballot(5, 1), batch }];
    lab.tell(ToLearner::Entries { learner: learner(8), entries, delivered_slot: slot(2) });
    lab.tell(ToLearner::Heartbeat { ballot: ballot(9, 3), first_unchosen: slot(3) });
    let told = ticks(&lab.pass(700));
    let [Outbound::Proposer(leader, submit)] = &told[..] else { panic!("one tick: {told:?}") };
    let ToProposer::Submit { commands, .. } = submit else { panic!("a command") };
    let command = Command::decode(commands[0].command.clone()).unwrap();
    let tick = Request::Tick(Tick { after: 0, clock: 5, reading_us: 17 });
    assert_eq!(*leader, proposer(3));
    assert_eq!(command.operation, Operation::Keys { request: tick.to_bytes() });
    let envelope = Envelope::new(node(7), None, Message::Proposer(submit.clone()));
    assert_eq!(envelope.format(), FormatVersion::KEYS, "older programs do not get it");
}

#[test]
fn a_learner_that_restarted_compares_at_the_same_indices() {
    let mut lab = Lab::formed();
    for number in 1..=5 {
        lab.choose(number);
    }
    let kept = lab.learner.log().cloned().unwrap();
    let mut reborn = Lab::new(Some((epoch(), kept)));
    for number in 6..=12 {
        lab.choose(number);
        reborn.choose(number);
    }
    let theirs: BTreeSet<_> = checkpoints(&lab.seen).into_iter().collect();
    let mine: BTreeSet<_> = checkpoints(&reborn.seen).into_iter().collect();
    assert!(!mine.is_empty() && mine.is_subset(&theirs), "{mine:?} {theirs:?}");
}

#[test]
fn a_learner_that_caught_up_from_another_is_compared_too() {
    let mut lab = Lab::formed();
    lab.tell(entries_of(8, 1..=4, 4));
    lab.tell(checkpoint(index(3), 1));
    assert!(lab.status().diverged);
}

// Settings that change.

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
        effects.iter().any(|it| matches!(it, Effect::Event(Event::Fetches { .. })))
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
    let at: Vec<u64> = checkpoints(&lab.seen).iter().map(|it| it.0.get()).collect();
    assert_eq!(at, [2, 4, 6]);
    // This learner still compares every third index.
    assert_eq!(lab.tell(checkpoint(index(3), 1)), []);
    assert!(!lab.status().diverged);
    lab.tell(checkpoint(index(6), 1));
    assert!(lab.status().diverged);
}

// Snapshots.

#[test]
fn a_learner_that_has_deleted_slots_sends_a_snapshot_instead() {
    let mut lab = Lab::formed();
    for number in 1..=6 {
        lab.choose(number);
    }
    lab.step(Input::Durable(slot(6)));
    lab.step(Input::Deleted(slot(4), index(3)));
    assert_eq!(lab.status().oldest_index, index(4));
    let to = learner(8);
    let ask = |from, part| ToLearner::FetchEntries { learner: to, from_slot: slot(from), part };
    let part = |number, offset| SnapshotPart { slot: slot(number), offset };
    let sends = |offset| [Effect::SendSnapshot { to, part: part(4, offset) }];
    assert_eq!(lab.tell(ask(1, None)), sends(0));
    assert_eq!(lab.tell(ask(4, Some(part(4, 70)))), sends(70));
    // The snapshot that the other learner was receiving is deleted.
    assert_eq!(lab.tell(ask(4, Some(part(3, 70)))), sends(0));
    assert_eq!(lab.tell(ask(5, None)), [Effect::SendEntries { to, from_slot: slot(5) }]);
}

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
    // Parts of another learner, repeated ones and later ones change nothing.
    for ignored in [
        part_of(9, 30, &snapshot, first.len(), second),
        part_of(8, 30, &snapshot, 0, first),
        part_of(8, 30, &snapshot, snapshot.len() - third.len(), third),
    ] {
        assert_eq!(lab.tell(ignored), []);
    }
    // The answer is lost: the learner asks again for the same part.
    let asked = parts_asked(&lab.pass(RESEND + GAP));
    assert!(!asked.is_empty() && asked.iter().all(|it| *it == (8, place(first.len()))));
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
fn the_log_is_held_while_another_learner_gets_further() {
    let mut lab = Lab::formed();
    for number in 1..=6 {
        lab.choose(number);
    }
    lab.step(Input::Durable(slot(6)));
    lab.step(Input::Deleted(slot(4), index(3)));
    let ask = |lab: &mut Lab, from, offset| {
        let part = Some(SnapshotPart { slot: slot(4), offset });
        lab.tell(ToLearner::FetchEntries { learner: learner(8), from_slot: slot(from), part });
        lab.now += 40 * RESEND;
        lab.learner.held_slot(at(lab.now))
    };
    assert_eq!(ask(&mut lab, 5, 0), None, "it has needed no snapshot");
    assert_eq!(ask(&mut lab, 1, 0), Some(slot(4)));
    assert_eq!(ask(&mut lab, 1, 70), Some(slot(4)));
    assert_eq!(ask(&mut lab, 1, 0), None, "it has begun again");
    assert_eq!(ask(&mut lab, 1, 80), Some(slot(4)));
    assert_eq!(ask(&mut lab, 6, 0), Some(slot(5)));
    assert_eq!(ask(&mut lab, 6, 0), None);
    // A long transfer takes long to install.
    ask(&mut lab, 1, 16 << 30);
    assert_eq!(lab.learner.held_slot(at(lab.now + 1_000_000)), Some(slot(4)));
    assert_eq!(lab.learner.held_slot(at(lab.now + 1_100_000)), None);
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
#[should_panic(expected = "only delivered slots are on disk")]
fn a_host_must_not_report_more_than_was_delivered() {
    Lab::formed().step(Input::Durable(slot(1)));
}

#[test]
fn a_page_for_another_learner_has_its_first_entry_and_as_many_more_as_fit() {
    let entry = |number| {
        let Accepted { slot, ballot, batch } = accepted(ballot(5, 1), number);
        let (first_index, skipped) = (index(number), Vec::new());
        Arc::new(StoredEntry { slot, ballot, first_index, skipped, at_ms: 0, batch })
    };
    let (lab, tail) = (Lab::formed(), (3..=6).map(entry).collect());
    let page = |from, bytes_max| {
        let source = lab.learner.find_entries(slot(from), &tail, &Marks::default(), bytes_max)?;
        let EntriesSource::Memory(entries) = source else { panic!("nothing is on disk") };
        Some(entries.iter().map(|it| it.slot.get()).collect::<Vec<_>>())
    };
    assert_eq!(page(4, 1), Some(vec![4]));
    assert_eq!(page(4, 2 * (value(4).len() + 64)), Some(vec![4, 5]));
    assert_eq!(page(4, 10_000), Some(vec![4, 5, 6]));
    assert_eq!(page(2, 10_000), None);
}

#[test]
fn a_restored_learner_joins_only_a_cluster_that_begins_with_its_log() {
    let (_, log) = snapshot_after(30);
    let last = (slot(30), ballot(0, 1));
    let restored = Epoch::restored(CLUSTER.to_owned(), LIMITS, EpochDigest(1), last);
    let mut lab = Lab::new(Some((restored.clone(), log.clone())));
    let told =
        lab.step(Input::Received { from: node(1), epoch: None, message: ToLearner::AskEpoch });
    let answer = Outbound::Proposer(proposer(1), ToProposer::Epoch(Some(restored.clone())));
    assert_eq!(told, [Effect::Send(answer)]);
    lab.form();
    let unlike = Effect::Event(Event::RestoredUnlike { learner: learner(7) });
    assert_eq!(lab.seen.iter().filter(|it| **it == unlike).count(), 1);
    assert!(lab.seen.contains(&Effect::Foreign));
    assert_eq!((lab.learner.epoch(), lab.learner.log()), (None, Some(&log)));

    let formed = Epoch { succession: restored.succession, ..epoch() };
    for (id, kept) in [(7, Some((restored, log.clone()))), (8, None)] {
        let mut lab = Lab::new(kept);
        for id in ACCEPTORS {
            lab.tell_under(formed.id(), identity(id, Some(formed.clone()), true));
        }
        assert_eq!(lab.learner.epoch(), Some(formed.id()), "learner {id}");
        let mut delivered = lab.status().delivered_slot;
        if id == 8 {
            // It gets everything from the other one.
            lab.tell_under(formed.id(), entries_of(8, 1..=30, 30));
            delivered = lab.status().delivered_slot;
        }
        assert_eq!(delivered, slot(30), "learner {id}");
    }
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

    // The others have only snapshots too, or do not answer.
    for id in [9, 8] {
        let mut lab = behind();
        lab.tell(offer(id, snapshot.len()));
        assert_eq!(lab.learner.log(), Some(&log), "learner {id}");
    }

    // The entries come late, while a snapshot arrives.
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

// Helpers.

/// A snapshot after so many slots, with the state that it contains.
fn snapshot_after(slots: u64) -> (Vec<u8>, StateMachine) {
    let mut log = StateMachine::new(LIMITS);
    for number in 1..=slots {
        log.deliver(slot(number), ballot(5, 1), value(number)).unwrap();
    }
    (snapshot_parts(&epoch(), &log.snapshot()).flatten().collect(), log)
}

fn part_of(id: u64, number: u64, whole: &[u8], offset: usize, part: &[u8]) -> ToLearner {
    ToLearner::Snapshot {
        learner: learner(id),
        part: SnapshotPart { slot: slot(number), offset: wide(offset) },
        length: wide(whole.len()),
        bytes: Bytes::copy_from_slice(part),
    }
}

fn wide(length: usize) -> u64 {
    u64::try_from(length).unwrap()
}

/// The learners that it asked for entries or a part of a snapshot.
fn parts_asked(effects: &[Effect]) -> Vec<(u64, Option<SnapshotPart>)> {
    let part = |(to, message)| {
        if let ToLearner::FetchEntries { part, .. } = message { Some((to, part)) } else { None }
    };
    to_learners(effects).into_iter().filter_map(part).collect()
}

/// Learner 7. `seen` contains all its effects.
struct Lab {
    learner: Learner,
    now: u64,
    seen: Vec<Effect>,
    /// The parts of a snapshot.
    incoming: Vec<u8>,
}

impl Lab {
    fn new(kept: Option<(Epoch, StateMachine)>) -> Self {
        let mut learner = Learner::new(config(), at(0), kept);
        learner.keep_parts_on_disk();
        let mut lab = Self { learner, now: 0, seen: Vec::new(), incoming: Vec::new() };
        lab.step(Input::Peers {
            learners: learners(),
            proposers: proposers(),
            acceptors: acceptors(),
        });
        lab
    }

    fn formed() -> Self {
        let mut lab = Self::new(None);
        lab.form();
        lab.seen.clear();
        lab
    }

    /// All acceptors say that the epoch is in force.
    fn form(&mut self) {
        for id in ACCEPTORS {
            self.tell(identity(id, Some(epoch()), true));
        }
    }

    fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut out = Vec::new();
        self.learner.step(at(self.now), input, &mut out);
        self.learner.flush(at(self.now), &mut out);
        self.install(&mut out);
        self.learner.check_invariants();
        self.seen.extend(out.clone());
        out
    }

    /// Takes the parts of a snapshot out of `out`, and installs it after the last one.
    fn install(&mut self, out: &mut Vec<Effect>) {
        out.retain(|effect| {
            let Effect::KeepPart { offset, bytes } = effect else { return true };
            self.incoming.truncate(usize::try_from(*offset).unwrap());
            self.incoming.extend_from_slice(bytes);
            false
        });
        let Some(arrived) = self.learner.take_arrived() else { return };
        let read = |offset, length| Ok(part_at(&self.incoming, offset, length));
        let Some(transfer) = Transfer::check(arrived.slot, &read) else { return };
        self.learner.begin_install();
        let (mut store, _) = LogFile::open(directory(7), Disk::new(1024), None).unwrap();
        let unpacked = store.unpack(&mut MemoryFiles::default(), &transfer, &read).unwrap();
        self.learner.finish_install(at(self.now), arrived.from, unpacked, out);
    }

    fn tell(&mut self, message: ToLearner) -> Vec<Effect> {
        self.tell_under(epoch().id(), message)
    }

    fn tell_under(&mut self, digest: EpochId, message: ToLearner) -> Vec<Effect> {
        self.step(Input::Received { from: node(1), epoch: Some(digest), message })
    }

    /// Lets time pass.
    fn pass(&mut self, ms: u64) -> Vec<Effect> {
        let mut out = Vec::new();
        for _ in 0..ms {
            self.now += 1;
            if self.learner.deadline().is_some_and(|due| due <= at(self.now)) {
                self.learner.tick(at(self.now), &mut out);
                self.learner.flush(at(self.now), &mut out);
            }
        }
        self.seen.extend(out.clone());
        out
    }

    /// A leader proposes a value in a slot, and two acceptors vote for it.
    fn choose(&mut self, number: u64) -> Vec<Effect> {
        let mut out = self.tell(proposed(number));
        out.extend(self.tell(vote(4, number)));
        out.extend(self.tell(vote(5, number)));
        out
    }

    /// A read arrives when no round is running. Returns the number of the question.
    fn read(&mut self, token: u64) -> u64 {
        let asked = self.step(Input::Read(ReadToken(token)));
        asked_mark(&asked).unwrap()
    }

    fn status(&self) -> LearnerStatus {
        self.learner.status()
    }

    fn delivered_batches(&self) -> Vec<Batch> {
        let batch = |effect: &Effect| {
            if let Effect::Deliver(delivered) = effect {
                Some(delivered.batch.clone())
            } else {
                None
            }
        };
        self.seen.iter().filter_map(batch).collect()
    }
}

fn config() -> LearnerConfig {
    LearnerConfig {
        me: learner(7),
        cluster: CLUSTER.to_owned(),
        storage: directory(7),
        acceptors: acceptors(),
        first_nonce: 1_000,
        clock: 5,
        settings: LearnerSettings {
            window_slots: WINDOW,
            gap: Duration::from_millis(GAP),
            fill_after: Duration::from_millis(FILL_AFTER),
            resend: Duration::from_millis(RESEND),
            report: Duration::from_millis(REPORT),
            checkpoint_indices: CHECKPOINT,
            prompt_bytes: PROMPT_BYTES,
            kept_bytes_max: 1 << 20,
        },
    }
}

/// The chosen batch of a slot. The first one opens a session, and each later one writes one value.
fn value(number: u64) -> Batch {
    Batch::of(&[if number == 1 { open(1) } else { write(1, number, &["value"]) }])
}

fn index(number: u64) -> Index {
    Index::new(number)
}

/// The highest index after a slot.
fn index_of(slot: u64) -> Index {
    index(slot - 1)
}

fn applied(number: u64) -> Outcome {
    Outcome::Applied { first: index(number), last: index(number) }
}

fn accepted(ballot: Ballot, number: u64) -> Accepted {
    Accepted { slot: slot(number), ballot, batch: value(number) }
}

fn proposed(number: u64) -> ToLearner {
    proposed_at(ballot(5, 1), number)
}

fn proposed_at(ballot: Ballot, number: u64) -> ToLearner {
    ToLearner::Proposed(accepted(ballot, number))
}

fn vote(id: u64, number: u64) -> ToLearner {
    vote_at(ballot(5, 1), id, number)
}

fn vote_at(ballot: Ballot, id: u64, number: u64) -> ToLearner {
    let digest = value(number).digest();
    ToLearner::Vote(Vote { acceptor: acceptor(id), slot: slot(number), ballot, digest })
}

fn votes_of(id: u64, slots: std::ops::RangeInclusive<u64>, next: Option<u64>) -> ToLearner {
    ToLearner::Votes {
        acceptor: acceptor(id),
        from_slot: slot(*slots.start()),
        votes: slots.map(|number| accepted(ballot(5, 1), number)).collect(),
        next_slot: next.map(slot),
        trimmed_slot: Slot::ZERO,
    }
}

fn trimmed_votes(id: u64, trimmed: u64) -> ToLearner {
    ToLearner::Votes {
        acceptor: acceptor(id),
        from_slot: slot(1),
        votes: vec![],
        next_slot: None,
        trimmed_slot: slot(trimmed),
    }
}

fn entries_of(id: u64, slots: std::ops::RangeInclusive<u64>, delivered: u64) -> ToLearner {
    ToLearner::Entries {
        learner: learner(id),
        entries: slots.map(|number| accepted(ballot(5, 1), number)).collect(),
        delivered_slot: slot(delivered),
    }
}

fn highest_vote(id: u64, nonce: u64, number: u64) -> ToLearner {
    ToLearner::HighestVote { acceptor: acceptor(id), nonce, slot: slot(number) }
}

fn checkpoint(index: Index, hash: u128) -> ToLearner {
    ToLearner::Checkpoint { learner: learner(8), index, requests: 0, hash }
}

fn identity(id: u64, epoch: Option<Epoch>, active: bool) -> ToLearner {
    let (acceptor, storage) = (acceptor(id), directory(id));
    ToLearner::Identity(Identity { nonce: 0, acceptor, storage, epoch, active })
}

fn fetch(from: u64) -> ToAcceptor {
    ToAcceptor::Fetch { from_slot: slot(from) }
}

fn fetch_entries(from: u64) -> ToLearner {
    ToLearner::FetchEntries { learner: learner(7), from_slot: slot(from), part: None }
}

fn durable(through: u64) -> ToAcceptor {
    ToAcceptor::Durable {
        learner: learner(7),
        storage: directory(7),
        slot: slot(through),
        format: FormatVersion::FIRST,
    }
}

fn delivered(effects: &[Effect]) -> Vec<u64> {
    let slot = |effect: &Effect| {
        if let Effect::Deliver(delivered) = effect { Some(delivered.slot.get()) } else { None }
    };
    effects.iter().filter_map(slot).collect()
}

fn events(effects: &[Effect]) -> Vec<Event> {
    let event = |effect: &Effect| {
        if let Effect::Event(event) = effect { Some(event.clone()) } else { None }
    };
    effects.iter().filter_map(event).collect()
}

/// Where it fetched missing slots from: a learner, or the acceptors.
fn fetched_from(effects: &[Effect]) -> Vec<Option<NodeId>> {
    let source = |event| if let Event::Fetches { peer, .. } = event { Some(peer) } else { None };
    events(effects).into_iter().filter_map(source).collect()
}

/// The first slot of each page that it requested from another learner.
fn pages_asked(effects: &[Effect]) -> Vec<u64> {
    let slot = |event| {
        if let Event::Fetches { slot, peer: Some(_) } = event { Some(slot.get()) } else { None }
    };
    events(effects).into_iter().filter_map(slot).collect()
}

/// The reads that it answered.
fn ready(effects: &[Effect]) -> Vec<u64> {
    let token = |effect: &Effect| {
        if let Effect::Ready { token, .. } = effect { Some(token.0) } else { None }
    };
    effects.iter().filter_map(token).collect()
}

fn asked_mark(effects: &[Effect]) -> Option<u64> {
    to_acceptors(effects).into_iter().find_map(|(_, message)| {
        if let ToAcceptor::HighestVote { nonce } = message { Some(nonce) } else { None }
    })
}

fn fills(effects: &[Effect]) -> Vec<(u64, ToProposer)> {
    let is_fill = |message: &ToProposer| matches!(message, ToProposer::ResolveSlots { .. });
    to_proposers(effects).into_iter().filter(|(_, message)| is_fill(message)).collect()
}

fn checkpoints(effects: &[Effect]) -> Vec<(Index, u128)> {
    let told = |(_, message)| {
        if let ToLearner::Checkpoint { index, hash, .. } = message {
            Some((index, hash))
        } else {
            None
        }
    };
    to_learners(effects).into_iter().filter_map(told).collect()
}

/// The ticks that it proposed, when its clock showed 17 microseconds.
fn ticks(effects: &[Effect]) -> Vec<Outbound> {
    let tick = |effect: &Effect| {
        if let Effect::Tick(tick) = effect { Some(tick.read_at(17)) } else { None }
    };
    effects.iter().filter_map(tick).collect()
}

fn sent(effects: &[Effect]) -> impl Iterator<Item = Outbound> {
    effects.iter().filter_map(|effect| {
        if let Effect::Send(outbound) = effect { Some(outbound.clone()) } else { None }
    })
}

fn to_acceptors(effects: &[Effect]) -> Vec<(u64, ToAcceptor)> {
    let to = |outbound| {
        if let Outbound::Acceptor(to, message) = outbound {
            Some((u64::from(to.node().get()), message))
        } else {
            None
        }
    };
    sent(effects).filter_map(to).collect()
}

fn to_proposers(effects: &[Effect]) -> Vec<(u64, ToProposer)> {
    let to = |outbound| {
        if let Outbound::Proposer(to, message) = outbound {
            Some((u64::from(to.node().get()), message))
        } else {
            None
        }
    };
    sent(effects).filter_map(to).collect()
}

fn to_learners(effects: &[Effect]) -> Vec<(u64, ToLearner)> {
    let to = |outbound| {
        if let Outbound::Learner(to, message) = outbound {
            Some((u64::from(to.node().get()), message))
        } else {
            None
        }
    };
    sent(effects).filter_map(to).collect()
}

fn to_clients(effects: &[Effect]) -> Vec<(NodeId, ToGateway)> {
    let to = |outbound| {
        if let Outbound::Gateway(to, message) = outbound { Some((to, message)) } else { None }
    };
    sent(effects).filter_map(to).collect()
}
