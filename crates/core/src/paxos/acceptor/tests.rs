//! Tests of the acceptor with its journal: what it promises, what it refuses, and what it remembers
//! after a crash.

use std::assert_matches;
use std::collections::BTreeSet;

use proptest::prelude::*;

use super::{Acceptor, AcceptorConfig, Reply, Request, Standing};
use crate::paxos::codec::record::{Record, Summary};
use crate::paxos::durable::Durable;
use crate::paxos::fixture::*;
use crate::paxos::journal::torture::{cuts, flips, one_bit};
use crate::paxos::journal::{Journal, JournalError};
use crate::paxos::message::{Accepted, Refusal, ToAcceptor, Vote};
use crate::types::{
    Ballot, Batch, Epoch, EpochId, FormatVersion, Incarnation, Index, LearnerId, Slot, StorageId,
};

const SEGMENT_BYTES: usize = 4096;
const WINDOW_SLOTS: u64 = 10;
const PAGE_BYTES: usize = 250;
const TRIM_SLOTS: u64 = 3;

// Promises and votes: PMS §2.2, P1a.

#[test]
fn a_higher_ballot_is_promised_and_a_lower_one_is_refused() {
    let mut harness = Harness::formed();
    assert!(is_promise(&harness.prepare(ballot(5, 1))));
    assert!(is_promise(&harness.prepare(ballot(6, 1))));
    assert_eq!(
        harness.prepare(ballot(5, 2)),
        refused(ballot(5, 2), Refusal::Promised(ballot(6, 1)))
    );
    assert_eq!(harness.promised(), Some(ballot(6, 1)));
}

#[test]
fn a_repeated_prepare_gets_the_same_promise_again() {
    let mut harness = Harness::formed();
    harness.accept(ballot(5, 1), 1, "a");
    let first = harness.prepare(ballot(6, 1));
    assert!(is_promise(&first));
    assert_eq!(harness.prepare(ballot(6, 1)), first);
}

#[test]
fn a_vote_is_for_the_learner_that_the_proposal_names() {
    let mut harness = Harness::formed();
    let ToAcceptor::Accept { ballot, slot, first_unchosen, batch, .. } =
        accept_of(ballot(5, 1), 1, "a")
    else {
        panic!("an accept")
    };
    let learner = Some(learner(7));
    let reply = harness.send(ToAcceptor::Accept {
        ballot,
        slot,
        first_unchosen,
        learner,
        batch: batch.clone(),
    });
    let vote = Vote { acceptor: acceptor(4), slot, ballot, digest: batch.digest() };
    assert_eq!(reply, Reply::Vote { vote, learner });
}

#[test]
fn no_cached_promise_is_given_after_a_higher_one() {
    let mut harness = Harness::formed();
    harness.prepare(ballot(5, 1));
    harness.prepare(ballot(6, 2));
    assert_eq!(
        harness.prepare(ballot(5, 1)),
        refused(ballot(5, 1), Refusal::Promised(ballot(6, 2)))
    );
}

#[test]
fn a_restarted_proposer_never_uses_an_old_ballot() {
    let mut harness = Harness::formed();
    let reborn = Ballot { incarnation: Incarnation(2), ..ballot(5, 1) };
    harness.prepare(reborn);
    let former = harness.prepare(ballot(5, 1));
    assert_eq!(former, refused(ballot(5, 1), Refusal::Promised(reborn)));
}

#[test]
fn an_accept_raises_the_promise() {
    let mut harness = Harness::formed();
    harness.prepare(ballot(5, 1));
    assert_eq!(harness.accept(ballot(7, 2), 1, "a"), voted(ballot(7, 2), 1, "a"));
    assert_eq!(
        harness.prepare(ballot(6, 1)),
        refused(ballot(6, 1), Refusal::Promised(ballot(7, 2)))
    );
}

#[test]
fn an_accept_below_the_promise_is_refused_and_leaves_no_trace() {
    let mut harness = Harness::formed();
    harness.accept(ballot(5, 1), 1, "a");
    harness.prepare(ballot(7, 2));
    let late = harness.accept(ballot(6, 1), 1, "b");
    assert_eq!(late, refused_slot(ballot(6, 1), 1, Refusal::Promised(ballot(7, 2))));
    assert_eq!(harness.votes(), [(1, ballot(5, 1), batch("a"))]);
    assert_eq!(harness.promised(), Some(ballot(7, 2)));
}

#[test]
fn a_promise_contains_the_latest_vote_of_each_slot() {
    let mut harness = Harness::formed();
    harness.accept(ballot(5, 1), 1, "a");
    harness.accept(ballot(5, 1), 2, "b");
    harness.accept(ballot(6, 2), 2, "c");
    let Reply::Promise { accepted, next_slot, .. } = harness.prepare(ballot(7, 1)) else {
        panic!()
    };
    let reported: Vec<_> = accepted.into_iter().map(|it| (it.slot.get(), it.ballot)).collect();
    assert_eq!((reported, next_slot), (vec![(1, ballot(5, 1)), (2, ballot(6, 2))], None));
}

#[test]
fn one_slot_and_ballot_never_carry_two_values() {
    let mut harness = Harness::formed();
    harness.accept(ballot(5, 1), 1, "a");
    assert_eq!(
        harness.accept(ballot(5, 1), 1, "b"),
        refused_slot(ballot(5, 1), 1, Refusal::OtherValue)
    );
    // The first reply may have been lost, so the acceptor repeats its vote.
    assert_eq!(harness.accept(ballot(5, 1), 1, "a"), voted(ballot(5, 1), 1, "a"));
    assert_eq!(harness.accept(ballot(6, 1), 1, "b"), voted(ballot(6, 1), 1, "b"));
}

// Which slots the acceptor votes in.

#[test]
fn slots_beyond_the_window_are_refused() {
    let mut harness = Harness::formed();
    harness.accept(ballot(5, 1), 3, "a");
    let limit = 3 + WINDOW_SLOTS;
    let far = refused_slot(ballot(5, 1), 1_000_000_000_000_000, beyond(limit));
    assert_eq!(harness.accept(ballot(5, 1), 1_000_000_000_000_000, "b"), far);
    let next = refused_slot(ballot(5, 1), limit + 1, beyond(limit));
    assert_eq!(harness.accept(ballot(5, 1), limit + 1, "b"), next);
    assert_eq!(harness.accept(ballot(5, 1), limit, "b"), voted(ballot(5, 1), limit, "b"));
}

#[test]
fn an_acceptor_that_was_away_can_vote_at_once() {
    let mut harness = Harness::formed();
    assert_eq!(
        harness.accept(ballot(5, 1), 1_000, "a"),
        refused_slot(ballot(5, 1), 1_000, beyond(1 + WINDOW_SLOTS))
    );
    assert_eq!(
        harness.accept_after(ballot(5, 1), 1_000, 995, "a"),
        voted(ballot(5, 1), 1_000, "a")
    );
}

#[test]
fn a_ballot_written_by_hand_needs_its_own_promise() {
    let mut harness = Harness::formed();
    let by_hand = Ballot::from_proposal_number(901).unwrap();
    assert_eq!(harness.accept(by_hand, 1, "a"), refused_slot(by_hand, 1, Refusal::NotPromised));
    harness.prepare(by_hand);
    assert_eq!(harness.accept(by_hand, 1, "a"), voted(by_hand, 1, "a"));
    let limit = 1 + WINDOW_SLOTS;
    assert_eq!(
        harness.accept_after(by_hand, 1_000, 999, "a"),
        refused_slot(by_hand, 1_000, beyond(limit))
    );
}

#[test]
fn a_ballot_written_by_hand_replaces_no_vote_for_a_leader_or_for_another_value() {
    let mut harness = Harness::formed();
    let [first, second] = [901, 1001].map(|number| Ballot::from_proposal_number(number).unwrap());
    harness.accept(ballot(5, 1), 1, "a");
    harness.prepare(first);
    for value in ["a", "b"] {
        assert_eq!(harness.accept(first, 1, value), refused_slot(first, 1, Refusal::OtherValue));
    }
    assert_eq!(harness.accept(first, 2, "b"), voted(first, 2, "b"));
    harness.prepare(second);
    assert_eq!(harness.accept(second, 2, "c"), refused_slot(second, 2, Refusal::OtherValue));
    assert_eq!(harness.accept(second, 2, "b"), voted(second, 2, "b"));
    assert_eq!(harness.accept(ballot(11, 1), 2, "c"), voted(ballot(11, 1), 2, "c"));
}

#[test]
fn long_promises_come_in_pages_and_one_value_always_fits() {
    let mut harness = Harness::formed();
    let long = "x".repeat(PAGE_BYTES * 2);
    for (number, text) in [(1, "a"), (2, &*long), (3, "c"), (4, "d"), (5, "e")] {
        harness.accept(ballot(5, 1), number, text);
    }
    let mut pages = Vec::new();
    let mut from = slot(1);
    loop {
        let prepare = ToAcceptor::Prepare { ballot: ballot(6, 1), from_slot: from };
        let Reply::Promise { from_slot, accepted, next_slot, .. } = harness.send(prepare) else {
            panic!()
        };
        assert_eq!(from_slot, from);
        pages.push(accepted.iter().map(|it| it.slot.get()).collect::<Vec<_>>());
        match next_slot {
            Some(next) => from = next,
            None => break,
        }
    }
    assert_eq!(pages, [vec![1], vec![2], vec![3, 4], vec![5]]);
}

#[test]
fn a_read_gets_the_highest_slot_voted_in_or_trimmed() {
    let mut harness = Harness::formed();
    assert_eq!(harness.highest_vote(), slot(0));
    harness.accept(ballot(5, 1), 4, "a");
    assert_eq!(harness.highest_vote(), slot(4));
    harness.durable(7, 6);
    harness.durable(8, 6);
    assert_eq!(harness.highest_vote(), slot(6));
}

// Joining an epoch.

#[test]
fn the_cluster_is_formed_once() {
    let mut harness = Harness::new();
    assert_eq!(harness.standing(), Standing::Unformed);
    let Reply::Identity(joined) = harness.send(ToAcceptor::Form { epoch: epoch() }) else {
        panic!()
    };
    assert_eq!((joined.epoch, joined.active), (Some(epoch()), false));
    let Reply::Identity(still) = harness.send(ToAcceptor::Form { epoch: other_epoch() }) else {
        panic!()
    };
    assert_eq!(still.epoch, Some(epoch()));
    assert_eq!(harness.standing(), Standing::Member(epoch().id()));
}

#[test]
fn the_first_promise_proves_that_the_epoch_is_in_force() {
    let mut harness = Harness::formed();
    assert!(!harness.is_active());
    harness.prepare(ballot(5, 1));
    assert!(harness.is_active());
    harness.restart();
    assert!(harness.is_active());
}

#[test]
fn an_empty_directory_in_a_formed_cluster_does_not_vote_and_says_so() {
    let mut harness = Harness::in_directory(empty_directory(4));
    let Reply::Identity(identity) = harness.send(ToAcceptor::Form { epoch: epoch() }) else {
        panic!()
    };
    assert_eq!((identity.storage, identity.epoch), (empty_directory(4), None));
    assert_eq!(harness.standing(), Standing::Stranger(epoch().id()));
    assert_eq!(harness.prepare(ballot(5, 1)), Reply::OtherEpoch);
    assert_eq!(harness.accept(ballot(5, 1), 1, "a"), Reply::OtherEpoch);
}

#[test]
fn an_acceptor_does_not_join_the_epoch_of_another_cluster() {
    let mut harness = Harness::new();
    let foreign = Epoch { cluster: "eleven".to_owned(), ..epoch() };
    harness.send(ToAcceptor::Form { epoch: foreign.clone() });
    assert_eq!(harness.standing(), Standing::Stranger(foreign.id()));
    // The acceptor can still join its own cluster.
    harness.send(ToAcceptor::Form { epoch: epoch() });
    assert_eq!(harness.standing(), Standing::Member(epoch().id()));
}

#[test]
fn an_acceptor_that_has_missed_an_epoch_asks_for_it() {
    let second = successor(&epoch(), &[4, 5, 6], 9);
    for mut harness in [Harness::new(), Harness::formed()] {
        let prepare = ToAcceptor::Prepare { ballot: ballot(9, 1), from_slot: slot(10) };
        let asked = harness.send_in_epoch(Some(second.id()), prepare.clone());
        assert_eq!((asked, harness.promised()), (Reply::AskEpoch, None));
        harness.send_in_epoch(Some(second.id()), ToAcceptor::Begun { epoch: second.clone() });
        let promised = harness.send_in_epoch(Some(second.id()), prepare);
        assert_matches!(promised, Reply::Promise { .. });
    }
}

#[test]
fn messages_of_another_epoch_are_refused_and_change_nothing() {
    let mut harness = Harness::formed();
    harness.accept(ballot(5, 1), 5, "a");
    let requests = [
        ToAcceptor::Prepare { ballot: ballot(9, 1), from_slot: slot(1) },
        accept_of(ballot(9, 1), 2, "b"),
        ToAcceptor::HighestVote { nonce: 1 },
        ToAcceptor::Fetch { from_slot: slot(1) },
        durable_of(7, 5),
        durable_of(8, 5),
    ];
    for foreign_epoch in [None, Some(other_epoch().id())] {
        for request in requests.clone() {
            assert_eq!(harness.send_in_epoch(foreign_epoch, request), Reply::OtherEpoch);
        }
    }
    assert_eq!(harness.promised(), Some(ballot(5, 1)));
    assert_eq!(harness.votes(), [(5, ballot(5, 1), batch("a"))]);
    assert_eq!(harness.trimmed(), slot(0));
}

// Trimming.

#[test]
fn slots_are_trimmed_when_a_majority_of_the_epochs_learners_has_them() {
    let mut harness = Harness::with_votes(1..=8);
    assert_eq!(harness.durable(7, 8), Reply::Noted { trimmed: None });
    assert_eq!(harness.durable(8, 5), Reply::Noted { trimmed: Some(slot(5)) });
    assert_eq!(harness.votes().iter().map(|vote| vote.0).collect::<Vec<_>>(), [6, 7, 8]);
    let below = harness.accept(ballot(9, 1), 5, "late");
    assert_eq!(below, refused_slot(ballot(9, 1), 5, Refusal::Trimmed(slot(5))));
    let Reply::Promise { trimmed_slot, .. } = harness.prepare(ballot(9, 1)) else { panic!() };
    assert_eq!(trimmed_slot, slot(5));
}

#[test]
fn a_learner_outside_the_epoch_does_not_cause_trimming() {
    let mut harness = Harness::with_votes(1..=8);
    harness.durable(7, 8);
    assert_eq!(harness.durable(11, 8), Reply::Noted { trimmed: None });
    assert_eq!(harness.durable(12, 8), Reply::Noted { trimmed: None });
    assert_eq!(harness.trimmed(), slot(0));
}

#[test]
fn a_learner_that_lost_its_directory_counts_from_its_new_report() {
    let mut harness = Harness::with_votes(1..=8);
    harness.durable(7, 8);
    let fresh = ToAcceptor::Durable {
        learner: learner(7),
        storage: empty_directory(7),
        slot: Slot::ZERO,
        format: FormatVersion::FIRST,
    };
    harness.send(fresh);
    assert_eq!(harness.durable(8, 8), Reply::Noted { trimmed: None });
    assert_eq!(harness.trimmed(), slot(0));
}

#[test]
fn the_acceptor_trims_many_slots_at_once_and_names_lagging_learners() {
    let mut harness = Harness::with_votes(1..=8);
    harness.durable(7, 8);
    assert_eq!(harness.durable(8, TRIM_SLOTS - 1), Reply::Noted { trimmed: None });
    assert_eq!(harness.lagging(), [learner(8)].into());
    assert_eq!(harness.durable(8, TRIM_SLOTS), Reply::Noted { trimmed: Some(slot(TRIM_SLOTS)) });
    harness.durable(8, 8);
    assert_eq!(harness.lagging(), [].into());
}

#[test]
fn a_journal_with_few_large_votes_is_trimmed_too() {
    let mut harness = Harness::formed();
    let long = "x".repeat(SEGMENT_BYTES / 2);
    harness.accept(ballot(5, 1), 1, &long);
    harness.durable(7, 1);
    assert_eq!(harness.durable(8, 1), Reply::Noted { trimmed: None });
    harness.accept(ballot(5, 1), 2, &long);
    harness.accept(ballot(5, 1), 3, &long);
    assert_eq!(harness.durable(8, 2), Reply::Noted { trimmed: Some(slot(1)) });
    assert_eq!(harness.lagging(), [learner(7)].into(), "it lacks both slots that are left");
    harness.accept(ballot(5, 1), 4, &long);
    assert_eq!(harness.durable(7, 3), Reply::Noted { trimmed: Some(slot(2)) });
}

#[test]
fn files_are_deleted_when_their_votes_are_trimmed() {
    let mut harness = Harness::formed();
    let long = "x".repeat(SEGMENT_BYTES / 4);
    for number in 1..=30 {
        harness.accept_after(ballot(5, 1), number, number, &long);
    }
    let before = harness.durable.as_ref().unwrap().journal_bytes();
    harness.durable(7, 30);
    harness.durable(8, 30);
    harness.accept_after(ballot(5, 1), 31, 31, "a");
    assert!(harness.durable.as_ref().unwrap().journal_bytes() < before / 3);
    harness.restart();
    assert_eq!(harness.votes(), [(31, ballot(5, 1), batch("a"))]);
    assert_eq!(harness.trimmed(), slot(30));
    assert_eq!(harness.promised(), Some(ballot(5, 1)));
    assert_eq!(harness.standing(), Standing::Member(epoch().id()));
}

// Crashes and damage.

#[test]
fn a_restart_forgets_neither_promise_nor_vote_nor_trim() {
    let mut harness = Harness::with_votes(1..=8);
    harness.durable(7, 4);
    harness.durable(8, 4);
    harness.prepare(ballot(9, 2));
    harness.restart();
    assert_eq!(harness.promised(), Some(ballot(9, 2)));
    assert_eq!(harness.votes().iter().map(|vote| vote.0).collect::<Vec<_>>(), [5, 6, 7, 8]);
    assert_eq!(harness.trimmed(), slot(4));
    assert_eq!(
        harness.prepare(ballot(8, 1)),
        refused(ballot(8, 1), Refusal::Promised(ballot(9, 2)))
    );
}

#[test]
fn no_reply_leaves_when_the_disk_fails() {
    let mut harness = Harness::formed();
    harness.disk.fail_after(0);
    let durable = harness.durable.take().unwrap();
    let prepare = ToAcceptor::Prepare { ballot: ballot(5, 1), from_slot: slot(1) };
    let failed = durable.turn([((), request(Some(epoch().id()), prepare))]);
    assert_matches!(failed, Err(JournalError::Storage { .. }));
    harness.restart();
    assert_eq!(harness.promised(), None);
}

#[test]
fn a_crash_between_two_segments_of_a_turn_loses_no_vote() {
    let mut harness = Harness::formed();
    let long = "x".repeat(SEGMENT_BYTES / 3);
    for number in 1..=9 {
        harness.accept_after(ballot(5, 1), number, number, &long);
    }
    let before = harness.votes();
    // This turn spans several segments: the votes are in the first, and the trim is in the last.
    let mut turn: Vec<_> = (10..=13).map(|number| accept_of(ballot(5, 1), number, &long)).collect();
    turn.extend([durable_of(7, 9), durable_of(8, 9)]);
    harness.turn_with_power_failure(turn, 1);
    assert_eq!(harness.trimmed(), slot(0));
    assert_eq!(harness.votes().get(..before.len()), Some(&*before));
}

#[test]
fn a_turn_replays_although_its_summary_is_newer_than_its_records() {
    let mut harness = Harness::new();
    // In one turn, so that the first segment begins with a summary of the state after the turn.
    let replies = harness.turn([
        ToAcceptor::Form { epoch: epoch() },
        ToAcceptor::Prepare { ballot: ballot(5, 1), from_slot: slot(1) },
        accept_of(ballot(5, 1), 1, "a"),
        accept_of(ballot(5, 1), 4, "b"),
        durable_of(7, 3),
        durable_of(8, 3),
        ToAcceptor::Prepare { ballot: ballot(6, 2), from_slot: slot(1) },
    ]);
    assert!(is_promise(&replies[6]));
    harness.restart();
    assert_eq!(harness.promised(), Some(ballot(6, 2)));
    assert_eq!(harness.votes(), [(4, ballot(5, 1), batch("b"))]);
    assert_eq!(harness.trimmed(), slot(3));
}

#[test]
fn a_journal_that_contradicts_itself_or_its_owner_is_refused() {
    let mine = summary_of(directory(4));
    let cases: [(&str, Summary, Vec<Record>); 5] = [
        ("another directory", summary_of(directory(5)), vec![]),
        (
            "two epochs",
            mine.clone(),
            vec![
                Record::Epoch { epoch: epoch(), active: true },
                Record::Epoch { epoch: other_epoch(), active: true },
            ],
        ),
        ("a learner's entry", mine.clone(), vec![entry_record()]),
        (
            "a learner's summary",
            Summary::Learner {
                storage: directory(4),
                epoch: None,
                slot: Slot::ZERO,
                index: Index::ZERO,
                format: FormatVersion::FIRST,
            },
            vec![],
        ),
        ("nothing wrong", mine, vec![Record::Promise { ballot: ballot(5, 1) }]),
    ];
    for (case, summary, mut records) in cases {
        records.push(Record::Trim { slot: Slot::ZERO });
        let disk = Disk::new(SEGMENT_BYTES);
        let (journal, _) = Journal::open(disk.clone(), None, |_, _| Ok(())).unwrap();
        journal.append(&records, || summary).unwrap();
        let opened = Durable::open(config(directory(4)), disk);
        match opened {
            Ok(_) => assert_eq!(case, "nothing wrong"),
            Err(JournalError::Refused { .. }) => assert_ne!(case, "nothing wrong"),
            Err(other) => panic!("{case}: {other}"),
        }
    }
}

#[test]
fn a_damaged_journal_is_refused_or_loses_at_most_the_last_reply() {
    let mut harness = Harness::on(directory(4), Disk::new(768));
    harness.send(ToAcceptor::Form { epoch: epoch() });
    for number in 1..=16 {
        harness.prepare(ballot(number, 2));
        harness.accept(ballot(number, 2), number, "a value");
    }
    harness.durable(7, 10);
    harness.durable(8, 10);
    harness.accept(ballot(20, 1), 17, "a");
    let before = harness.state();
    harness.turn([accept_of(ballot(21, 1), 18, "b"), accept_of(ballot(21, 1), 17, "b")]);
    let complete = harness.state();
    let disk = harness.disk.copy();
    let (mut kept, mut shortened, mut refused) = (0, 0, 0);
    for damage in flips(&disk, one_bit).chain(cuts(&disk)) {
        let place = damage.place();
        match Durable::open(config(harness.storage), Disk::of(damage.disk)) {
            Ok((durable, _)) => match state_of(durable.acceptor()) {
                state if state == complete => kept += 1,
                state => {
                    shortened += 1;
                    assert_eq!(state, before, "{place}");
                }
            },
            Err(JournalError::Damaged { .. }) => refused += 1,
            Err(error) => panic!("{place}: {error}"),
        }
    }
    assert!(kept > 0 && shortened > 0 && refused > 0, "{kept}, {shortened}, {refused}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn everything_answered_is_remembered_after_a_crash(
        turns in prop::collection::vec(prop::collection::vec(any_request(), 1..5), 1..25),
    ) {
        let mut harness = Harness::formed();
        for requests in turns {
            let promised = harness.promised();
            for reply in harness.turn(requests) {
                if let Reply::Nack { ballot, refusal: Refusal::Promised(by), .. } = reply {
                    prop_assert!(by > ballot);
                }
            }
            prop_assert!(harness.promised() >= promised);
            let before = (
                harness.promised(),
                harness.votes(),
                harness.trimmed(),
                harness.highest_vote(),
                harness.standing(),
            );
            harness.restart();
            let after = (
                harness.promised(),
                harness.votes(),
                harness.trimmed(),
                harness.highest_vote(),
                harness.standing(),
            );
            prop_assert_eq!(after, before);
        }
    }

    #[test]
    fn no_vote_is_lost_when_the_disk_fails_during_a_turn(
        turns in prop::collection::vec(steps(10), 1..10),
        last in steps(30),
        syncs in 0..4_usize,
    ) {
        let mut harness = Harness::formed();
        let mut newest = 0;
        for steps in turns {
            harness.turn(requests_of(steps, &mut newest));
        }
        let (promised, votes, trimmed) = (harness.promised(), harness.votes(), harness.trimmed());
        harness.turn_with_power_failure(requests_of(last, &mut newest), syncs);
        prop_assert!(harness.promised() >= promised);
        prop_assert!(harness.trimmed() >= trimmed);
        let known = harness.votes();
        for vote in votes.into_iter().filter(|vote| slot(vote.0) > harness.trimmed()) {
            prop_assert!(known.contains(&vote), "the vote in slot {}", vote.0);
        }
    }
}

fn any_request() -> impl Strategy<Value = ToAcceptor> {
    let ballots = || (1..20_u64, 1..4_u64).prop_map(|(round, id)| ballot(round, id));
    prop_oneof![
        ballots().prop_map(|ballot| ToAcceptor::Prepare { ballot, from_slot: Slot::FIRST }),
        (ballots(), 1..25_u64).prop_map(|(ballot, number)| accept_of(
            ballot,
            number,
            &ballot.to_string()
        )),
        (7..=8_u64, 0..25_u64).prop_map(|(id, through)| durable_of(id, through)),
        Just(ToAcceptor::Form { epoch: other_epoch() }),
    ]
}

/// A step that fills or frees segments.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// A proposal of this many bytes for the next slot.
    Value(usize),
    /// A report from the learner with this id, which is this many slots behind.
    Durable(u64, u64),
}

fn steps(count_max: usize) -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        3 => (1..SEGMENT_BYTES / 3).prop_map(Step::Value),
        1 => (7..=8_u64, 0..5_u64).prop_map(|(id, lag)| Step::Durable(id, lag)),
    ];
    prop::collection::vec(step, 1..count_max)
}

fn requests_of(steps: Vec<Step>, newest: &mut u64) -> Vec<ToAcceptor> {
    let requests = steps.into_iter().map(|step| match step {
        Step::Value(bytes) => {
            *newest += 1;
            accept_of(ballot(5, 1), *newest, &"x".repeat(bytes))
        }
        Step::Durable(id, lag) => durable_of(id, newest.saturating_sub(lag)),
    });
    requests.collect()
}

// Old copies of the directory.

#[test]
fn an_acceptor_that_has_forgotten_its_votes_does_not_vote() {
    let mut harness = Harness::with_votes(1..=2);
    let copy = harness.disk.crashed();
    harness.accept(ballot(5, 1), 3, "a");
    let remembered = ToAcceptor::Remembered { ballot: ballot(5, 1), slot: slot(3) };
    harness.restart();
    assert_eq!(harness.send(remembered.clone()), Reply::Noted { trimmed: None }, "nothing is lost");
    let mut harness = Harness::on(harness.storage, copy);
    let Reply::Identity(identity) = harness.send(remembered) else { panic!("it says who it is") };
    assert_eq!(identity.epoch, None);
    let standing = |harness: &Harness| harness.durable.as_ref().unwrap().acceptor().standing();
    assert_eq!(standing(&harness), Standing::Outdated(epoch().id()));
    for _ in 0..2 {
        assert_eq!(harness.prepare(ballot(6, 1)), Reply::OtherEpoch);
    }
    assert_eq!(harness.promised(), Some(ballot(5, 1)), "it has promised nothing");
    let next = successor(&epoch(), &[4, 5, 6], 9);
    harness.send(ToAcceptor::Begun { epoch: next.clone() });
    assert_eq!(standing(&harness), Standing::Member(next.id()));
    let prepare = ToAcceptor::Prepare { ballot: ballot(5, 2), from_slot: slot(10) };
    assert!(is_promise(&harness.send_in_epoch(Some(next.id()), prepare)));
    harness.restart();
    assert_eq!(standing(&harness), Standing::Member(next.id()));
    assert_eq!(harness.promised(), Some(ballot(5, 2)));
}

#[test]
fn an_acceptor_that_has_forgotten_a_promise_does_not_vote() {
    let mut harness = Harness::formed();
    let remembered = ToAcceptor::Remembered { ballot: ballot(6, 1), slot: Slot::ZERO };
    assert_matches!(harness.send(remembered), Reply::Identity(_));
    assert_eq!(harness.accept(ballot(5, 1), 1, "a"), Reply::OtherEpoch);
    // Each node is informed once that the acceptor is outdated.
    let other = Request { from: node(2), ..request(Some(epoch().id()), durable_of(7, 1)) };
    let (durable, replies) = harness.durable.take().unwrap().turn([((), other)]).unwrap();
    harness.durable = Some(durable);
    assert_matches!(replies[0].1.reply, Reply::Identity(_));
}

#[test]
fn an_acceptor_without_its_directory_does_not_answer_a_reminder() {
    let next = successor(&epoch(), &[4, 5, 6], 9).id();
    let remembered = ToAcceptor::Remembered { ballot: ballot(6, 1), slot: Slot::ZERO };
    assert_eq!(Harness::new().send_in_epoch(Some(next), remembered.clone()), Reply::OtherEpoch);
    assert_eq!(Harness::formed().send_in_epoch(Some(next), remembered), Reply::OtherEpoch);
}

// Helpers.

/// The acceptor under test, which has id 4, with its disk.
struct Harness {
    storage: StorageId,
    disk: Disk,
    durable: Option<Durable<Disk>>,
}

impl Harness {
    fn new() -> Self {
        Self::in_directory(directory(4))
    }

    fn in_directory(storage: StorageId) -> Self {
        Self::on(storage, Disk::new(SEGMENT_BYTES))
    }

    fn on(storage: StorageId, disk: Disk) -> Self {
        let (durable, _) = Durable::open(config(storage), disk.clone()).unwrap();
        Self { storage, disk, durable: Some(durable) }
    }

    /// An acceptor that has joined the first epoch.
    fn formed() -> Self {
        let mut harness = Self::new();
        harness.send(ToAcceptor::Form { epoch: epoch() });
        harness
    }

    fn with_votes(slots: impl IntoIterator<Item = u64>) -> Self {
        let mut harness = Self::formed();
        for number in slots {
            assert_eq!(harness.accept(ballot(5, 1), number, "a"), voted(ballot(5, 1), number, "a"));
        }
        harness
    }

    /// Simulates a power failure and replays the journal.
    fn restart(&mut self) {
        self.disk = self.disk.crashed();
        let (durable, _) = Durable::open(config(self.storage), self.disk.clone()).unwrap();
        self.durable = Some(durable);
    }

    /// The state that a restart would restore.
    fn state(&self) -> (Summary, Vec<Accepted>) {
        let (durable, _) = Durable::open(config(self.storage), self.disk.crashed()).unwrap();
        state_of(durable.acceptor())
    }

    fn turn(&mut self, messages: impl IntoIterator<Item = ToAcceptor>) -> Vec<Reply> {
        let epoch_id = Some(epoch().id());
        let requests = messages.into_iter().map(|message| ((), request(epoch_id, message)));
        let (durable, replies) = self.durable.take().unwrap().turn(requests).unwrap();
        self.durable = Some(durable);
        replies.into_iter().map(|((), epoch_reply)| epoch_reply.reply).collect()
    }

    /// Runs a turn, but the power fails after `syncs` of its syncs. Then restarts.
    fn turn_with_power_failure(
        &mut self,
        messages: impl IntoIterator<Item = ToAcceptor>,
        syncs: usize,
    ) {
        let epoch_id = Some(epoch().id());
        let requests = messages.into_iter().map(|message| ((), request(epoch_id, message)));
        self.disk.fail_after(syncs);
        drop(self.durable.take().unwrap().turn(requests));
        self.restart();
    }

    /// Sends one message in the first epoch, and returns the reply.
    fn send(&mut self, message: ToAcceptor) -> Reply {
        self.turn([message]).remove(0)
    }

    /// Sends one message in the given epoch, and returns the reply.
    fn send_in_epoch(&mut self, epoch_id: Option<EpochId>, message: ToAcceptor) -> Reply {
        let requests = [((), request(epoch_id, message))];
        let (durable, mut replies) = self.durable.take().unwrap().turn(requests).unwrap();
        self.durable = Some(durable);
        replies.remove(0).1.reply
    }

    fn prepare(&mut self, ballot: Ballot) -> Reply {
        self.send(ToAcceptor::Prepare { ballot, from_slot: Slot::FIRST })
    }

    fn accept(&mut self, ballot: Ballot, number: u64, text: &str) -> Reply {
        self.send(accept_of(ballot, number, text))
    }

    /// Sends `Accept` for the slot `number`, with `first_unchosen` as the leader's progress.
    fn accept_after(
        &mut self,
        ballot: Ballot,
        number: u64,
        first_unchosen: u64,
        text: &str,
    ) -> Reply {
        let first_unchosen = slot(first_unchosen);
        let batch = batch(text);
        let slot = slot(number);
        self.send(ToAcceptor::Accept { ballot, slot, first_unchosen, learner: None, batch })
    }

    /// Reports that learner `id` has the slots through `through` on disk.
    fn durable(&mut self, id: u64, through: u64) -> Reply {
        self.send(durable_of(id, through))
    }

    fn highest_vote(&mut self) -> Slot {
        let Reply::HighestVote { nonce: 3, slot } = self.send(ToAcceptor::HighestVote { nonce: 3 })
        else {
            panic!("a highest vote")
        };
        slot
    }

    fn votes(&mut self) -> Vec<(u64, Ballot, Batch)> {
        let mut all = Vec::new();
        let mut from = Some(Slot::ZERO);
        while let Some(from_slot) = from {
            let Reply::Votes { votes, next_slot, .. } = self.send(ToAcceptor::Fetch { from_slot })
            else {
                panic!("votes")
            };
            let as_tuple = |Accepted { slot, ballot, batch }| (slot.get(), ballot, batch);
            all.extend(votes.into_iter().map(as_tuple));
            from = next_slot;
        }
        all
    }

    fn is_active(&mut self) -> bool {
        let Reply::Identity(identity) = self.send(ToAcceptor::Identify { nonce: 0 }) else {
            panic!()
        };
        identity.active
    }

    fn acceptor(&self) -> &Acceptor {
        self.durable.as_ref().unwrap().acceptor()
    }

    fn promised(&self) -> Option<Ballot> {
        self.acceptor().promised()
    }

    fn trimmed(&self) -> Slot {
        self.acceptor().trimmed_slot()
    }

    fn standing(&self) -> Standing {
        self.acceptor().standing()
    }

    fn lagging(&self) -> BTreeSet<LearnerId> {
        self.acceptor().lagging_learners()
    }
}

/// The state that an acceptor must not forget.
fn state_of(acceptor: &Acceptor) -> (Summary, Vec<Accepted>) {
    (acceptor.summary(), acceptor.votes.values().cloned().collect())
}

fn config(storage: StorageId) -> AcceptorConfig {
    AcceptorConfig {
        me: acceptor(4),
        cluster: CLUSTER.to_owned(),
        storage,
        page_bytes: PAGE_BYTES,
        accept_window_slots: WINDOW_SLOTS,
        trim_slots: TRIM_SLOTS,
        asks_to_vote: false,
    }
}

fn request(epoch: Option<EpochId>, message: ToAcceptor) -> Request {
    Request { from: node(1), epoch, message }
}

fn accept_of(ballot: Ballot, number: u64, text: &str) -> ToAcceptor {
    ToAcceptor::Accept {
        ballot,
        slot: slot(number),
        first_unchosen: Slot::FIRST,
        learner: None,
        batch: batch(text),
    }
}

fn durable_of(id: u64, through: u64) -> ToAcceptor {
    ToAcceptor::Durable {
        learner: learner(id),
        storage: directory(id),
        slot: slot(through),
        format: FormatVersion::FIRST,
    }
}

fn is_promise(reply: &Reply) -> bool {
    matches!(reply, Reply::Promise { .. })
}

fn voted(ballot: Ballot, number: u64, text: &str) -> Reply {
    let digest = batch(text).digest();
    let vote = Vote { acceptor: acceptor(4), slot: slot(number), ballot, digest };
    Reply::Vote { vote, learner: None }
}

fn refused(ballot: Ballot, refusal: Refusal) -> Reply {
    Reply::Nack { ballot, slot: None, refusal }
}

fn refused_slot(ballot: Ballot, number: u64, refusal: Refusal) -> Reply {
    Reply::Nack { ballot, slot: Some(slot(number)), refusal }
}

fn beyond(limit: u64) -> Refusal {
    Refusal::BeyondWindow(slot(limit))
}

fn summary_of(storage: StorageId) -> Summary {
    Summary::Acceptor {
        storage,
        promised: Some(ballot(5, 1)),
        trimmed_slot: Slot::ZERO,
        highest_voted: Slot::ZERO,
        epoch: None,
        format: FormatVersion::FIRST,
    }
}

fn entry_record() -> Record {
    Record::Entry {
        slot: Slot::FIRST,
        ballot: ballot(5, 1),
        first_index: Index::FIRST,
        skipped: vec![],
        delivered_at_ms: 0,
        batch: Batch::noop(),
    }
}
