//! Tests of the acceptor with its journal: what it promises, what it refuses, and what it remembers
//! after a crash.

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

const SEGMENT: usize = 4096;
const WINDOW: u64 = 10;
const PAGE: usize = 250;
const TRIM: u64 = 3;

// Promises and votes: PMS §2.2, P1a.

#[test]
fn a_higher_ballot_is_promised_and_a_lower_one_is_refused() {
    let mut lab = Lab::formed();
    assert!(is_promise(&lab.prepare(ballot(5, 1))));
    assert!(is_promise(&lab.prepare(ballot(6, 1))));
    assert_eq!(lab.prepare(ballot(5, 2)), refused(ballot(5, 2), Refusal::Promised(ballot(6, 1))));
    assert_eq!(lab.promised(), Some(ballot(6, 1)));
}

#[test]
fn a_repeated_prepare_gets_the_same_promise_again() {
    let mut lab = Lab::formed();
    lab.accept(ballot(5, 1), 1, "a");
    let first = lab.prepare(ballot(6, 1));
    assert!(is_promise(&first));
    assert_eq!(lab.prepare(ballot(6, 1)), first);
}

#[test]
fn a_vote_is_for_the_learner_that_the_proposal_names() {
    let mut lab = Lab::formed();
    let ToAcceptor::Accept { ballot, slot, first_unchosen, batch, .. } =
        accept_of(ballot(5, 1), 1, "a")
    else {
        panic!("an accept")
    };
    let learner = Some(learner(7));
    let reply = lab.tell(ToAcceptor::Accept {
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
    let mut lab = Lab::formed();
    lab.prepare(ballot(5, 1));
    lab.prepare(ballot(6, 2));
    assert_eq!(lab.prepare(ballot(5, 1)), refused(ballot(5, 1), Refusal::Promised(ballot(6, 2))));
}

#[test]
fn a_restarted_proposer_never_uses_an_old_ballot() {
    let mut lab = Lab::formed();
    let reborn = Ballot { incarnation: Incarnation(2), ..ballot(5, 1) };
    lab.prepare(reborn);
    let former = lab.prepare(ballot(5, 1));
    assert_eq!(former, refused(ballot(5, 1), Refusal::Promised(reborn)));
}

#[test]
fn an_accept_raises_the_promise() {
    let mut lab = Lab::formed();
    lab.prepare(ballot(5, 1));
    assert_eq!(lab.accept(ballot(7, 2), 1, "a"), voted(ballot(7, 2), 1, "a"));
    assert_eq!(lab.prepare(ballot(6, 1)), refused(ballot(6, 1), Refusal::Promised(ballot(7, 2))));
}

#[test]
fn an_accept_below_the_promise_is_refused_and_leaves_no_trace() {
    let mut lab = Lab::formed();
    lab.accept(ballot(5, 1), 1, "a");
    lab.prepare(ballot(7, 2));
    let late = lab.accept(ballot(6, 1), 1, "b");
    assert_eq!(late, refused_slot(ballot(6, 1), 1, Refusal::Promised(ballot(7, 2))));
    assert_eq!(lab.votes(), [(1, ballot(5, 1), batch("a"))]);
    assert_eq!(lab.promised(), Some(ballot(7, 2)));
}

#[test]
fn a_promise_contains_the_latest_vote_of_each_slot() {
    let mut lab = Lab::formed();
    lab.accept(ballot(5, 1), 1, "a");
    lab.accept(ballot(5, 1), 2, "b");
    lab.accept(ballot(6, 2), 2, "c");
    let Reply::Promise { accepted, next_slot, .. } = lab.prepare(ballot(7, 1)) else { panic!() };
    let reported: Vec<_> = accepted.into_iter().map(|it| (it.slot.get(), it.ballot)).collect();
    assert_eq!((reported, next_slot), (vec![(1, ballot(5, 1)), (2, ballot(6, 2))], None));
}

#[test]
fn one_slot_and_ballot_never_carry_two_values() {
    let mut lab = Lab::formed();
    lab.accept(ballot(5, 1), 1, "a");
    assert_eq!(
        lab.accept(ballot(5, 1), 1, "b"),
        refused_slot(ballot(5, 1), 1, Refusal::OtherValue)
    );
    // The first reply may have been lost, so the acceptor repeats its vote.
    assert_eq!(lab.accept(ballot(5, 1), 1, "a"), voted(ballot(5, 1), 1, "a"));
    assert_eq!(lab.accept(ballot(6, 1), 1, "b"), voted(ballot(6, 1), 1, "b"));
}

// Which slots the acceptor votes in.

#[test]
fn slots_beyond_the_window_are_refused() {
    let mut lab = Lab::formed();
    lab.accept(ballot(5, 1), 3, "a");
    let limit = 3 + WINDOW;
    let far = refused_slot(ballot(5, 1), 1_000_000_000_000_000, beyond(limit));
    assert_eq!(lab.accept(ballot(5, 1), 1_000_000_000_000_000, "b"), far);
    let next = refused_slot(ballot(5, 1), limit + 1, beyond(limit));
    assert_eq!(lab.accept(ballot(5, 1), limit + 1, "b"), next);
    assert_eq!(lab.accept(ballot(5, 1), limit, "b"), voted(ballot(5, 1), limit, "b"));
}

#[test]
fn an_acceptor_that_was_away_can_vote_at_once() {
    let mut lab = Lab::formed();
    assert_eq!(
        lab.accept(ballot(5, 1), 1_000, "a"),
        refused_slot(ballot(5, 1), 1_000, beyond(1 + WINDOW))
    );
    assert_eq!(lab.accept_after(ballot(5, 1), 1_000, 995, "a"), voted(ballot(5, 1), 1_000, "a"));
}

#[test]
fn a_ballot_written_by_hand_needs_its_own_promise() {
    let mut lab = Lab::formed();
    let by_hand = Ballot::from_proposal_number(901).unwrap();
    assert_eq!(lab.accept(by_hand, 1, "a"), refused_slot(by_hand, 1, Refusal::NotPromised));
    lab.prepare(by_hand);
    assert_eq!(lab.accept(by_hand, 1, "a"), voted(by_hand, 1, "a"));
    let limit = 1 + WINDOW;
    assert_eq!(
        lab.accept_after(by_hand, 1_000, 999, "a"),
        refused_slot(by_hand, 1_000, beyond(limit))
    );
}

#[test]
fn long_promises_come_in_pages_and_one_value_always_fits() {
    let mut lab = Lab::formed();
    let long = "x".repeat(PAGE * 2);
    for (number, text) in [(1, "a"), (2, &*long), (3, "c"), (4, "d"), (5, "e")] {
        lab.accept(ballot(5, 1), number, text);
    }
    let mut pages = Vec::new();
    let mut from = slot(1);
    loop {
        let prepare = ToAcceptor::Prepare { ballot: ballot(6, 1), from_slot: from };
        let Reply::Promise { from_slot, accepted, next_slot, .. } = lab.tell(prepare) else {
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
    let mut lab = Lab::formed();
    assert_eq!(lab.highest_vote(), slot(0));
    lab.accept(ballot(5, 1), 4, "a");
    assert_eq!(lab.highest_vote(), slot(4));
    lab.durable(7, 6);
    lab.durable(8, 6);
    assert_eq!(lab.highest_vote(), slot(6));
}

// Joining an epoch.

#[test]
fn the_cluster_is_formed_once() {
    let mut lab = Lab::new();
    assert_eq!(lab.standing(), Standing::Unformed);
    let Reply::Identity(joined) = lab.tell(ToAcceptor::Form { epoch: epoch() }) else { panic!() };
    assert_eq!((joined.epoch, joined.active), (Some(epoch()), false));
    let Reply::Identity(still) = lab.tell(ToAcceptor::Form { epoch: other_epoch() }) else {
        panic!()
    };
    assert_eq!(still.epoch, Some(epoch()));
    assert_eq!(lab.standing(), Standing::Member(epoch().id()));
}

#[test]
fn the_first_promise_proves_that_the_epoch_is_in_force() {
    let mut lab = Lab::formed();
    assert!(!lab.is_active());
    lab.prepare(ballot(5, 1));
    assert!(lab.is_active());
    lab.restart();
    assert!(lab.is_active());
}

#[test]
fn an_empty_directory_in_a_formed_cluster_does_not_vote_and_says_so() {
    let mut lab = Lab::in_directory(empty_directory(4));
    let Reply::Identity(identity) = lab.tell(ToAcceptor::Form { epoch: epoch() }) else { panic!() };
    assert_eq!((identity.storage, identity.epoch), (empty_directory(4), None));
    assert_eq!(lab.standing(), Standing::Stranger(epoch().id()));
    assert_eq!(lab.prepare(ballot(5, 1)), Reply::OtherEpoch);
    assert_eq!(lab.accept(ballot(5, 1), 1, "a"), Reply::OtherEpoch);
}

#[test]
fn an_acceptor_does_not_join_the_epoch_of_another_cluster() {
    let mut lab = Lab::new();
    let foreign = Epoch { cluster: "eleven".to_owned(), ..epoch() };
    lab.tell(ToAcceptor::Form { epoch: foreign.clone() });
    assert_eq!(lab.standing(), Standing::Stranger(foreign.id()));
    // The acceptor can still join its own cluster.
    lab.tell(ToAcceptor::Form { epoch: epoch() });
    assert_eq!(lab.standing(), Standing::Member(epoch().id()));
}

#[test]
fn an_acceptor_that_has_missed_an_epoch_asks_for_it() {
    let second = successor(&epoch(), &[4, 5, 6], 9);
    for mut lab in [Lab::new(), Lab::formed()] {
        let prepare = ToAcceptor::Prepare { ballot: ballot(9, 1), from_slot: slot(10) };
        let asked = lab.tell_under(Some(second.id()), prepare.clone());
        assert_eq!((asked, lab.promised()), (Reply::AskEpoch, None));
        lab.tell_under(Some(second.id()), ToAcceptor::Begun { epoch: second.clone() });
        let promised = lab.tell_under(Some(second.id()), prepare);
        assert!(matches!(promised, Reply::Promise { .. }), "{promised:?}");
    }
}

#[test]
fn messages_of_another_epoch_are_refused_and_change_nothing() {
    let mut lab = Lab::formed();
    lab.accept(ballot(5, 1), 5, "a");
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
            assert_eq!(lab.tell_under(foreign_epoch, request), Reply::OtherEpoch);
        }
    }
    assert_eq!(lab.promised(), Some(ballot(5, 1)));
    assert_eq!(lab.votes(), [(5, ballot(5, 1), batch("a"))]);
    assert_eq!(lab.trimmed(), slot(0));
}

// Trimming.

#[test]
fn slots_are_trimmed_when_a_majority_of_the_epochs_learners_has_them() {
    let mut lab = Lab::with_votes(1..=8);
    assert_eq!(lab.durable(7, 8), Reply::Noted { trimmed: None });
    assert_eq!(lab.durable(8, 5), Reply::Noted { trimmed: Some(slot(5)) });
    assert_eq!(lab.votes().iter().map(|vote| vote.0).collect::<Vec<_>>(), [6, 7, 8]);
    let below = lab.accept(ballot(9, 1), 5, "late");
    assert_eq!(below, refused_slot(ballot(9, 1), 5, Refusal::Trimmed(slot(5))));
    let Reply::Promise { trimmed_slot, .. } = lab.prepare(ballot(9, 1)) else { panic!() };
    assert_eq!(trimmed_slot, slot(5));
}

#[test]
fn a_learner_outside_the_epoch_does_not_cause_trimming() {
    let mut lab = Lab::with_votes(1..=8);
    lab.durable(7, 8);
    assert_eq!(lab.durable(11, 8), Reply::Noted { trimmed: None });
    assert_eq!(lab.durable(12, 8), Reply::Noted { trimmed: None });
    assert_eq!(lab.trimmed(), slot(0));
}

#[test]
fn a_learner_that_lost_its_directory_counts_from_its_new_report() {
    let mut lab = Lab::with_votes(1..=8);
    lab.durable(7, 8);
    let fresh = ToAcceptor::Durable {
        learner: learner(7),
        storage: empty_directory(7),
        slot: Slot::ZERO,
        format: FormatVersion::FIRST,
    };
    lab.tell(fresh);
    assert_eq!(lab.durable(8, 8), Reply::Noted { trimmed: None });
    assert_eq!(lab.trimmed(), slot(0));
}

#[test]
fn the_acceptor_trims_many_slots_at_once_and_names_lagging_learners() {
    let mut lab = Lab::with_votes(1..=8);
    lab.durable(7, 8);
    assert_eq!(lab.durable(8, TRIM - 1), Reply::Noted { trimmed: None });
    assert_eq!(lab.lagging(), [learner(8)].into());
    assert_eq!(lab.durable(8, TRIM), Reply::Noted { trimmed: Some(slot(TRIM)) });
    lab.durable(8, 8);
    assert_eq!(lab.lagging(), [].into());
}

#[test]
fn a_journal_with_few_large_votes_is_trimmed_too() {
    let mut lab = Lab::formed();
    let long = "x".repeat(SEGMENT / 2);
    lab.accept(ballot(5, 1), 1, &long);
    lab.durable(7, 1);
    assert_eq!(lab.durable(8, 1), Reply::Noted { trimmed: None });
    lab.accept(ballot(5, 1), 2, &long);
    lab.accept(ballot(5, 1), 3, &long);
    assert_eq!(lab.durable(8, 2), Reply::Noted { trimmed: Some(slot(1)) });
    assert_eq!(lab.lagging(), [learner(7)].into(), "it lacks both slots that are left");
    lab.accept(ballot(5, 1), 4, &long);
    assert_eq!(lab.durable(7, 3), Reply::Noted { trimmed: Some(slot(2)) });
}

#[test]
fn files_are_deleted_when_their_votes_are_trimmed() {
    let mut lab = Lab::formed();
    let long = "x".repeat(SEGMENT / 4);
    for number in 1..=30 {
        lab.accept_after(ballot(5, 1), number, number, &long);
    }
    let before = lab.durable.as_ref().unwrap().journal_bytes();
    lab.durable(7, 30);
    lab.durable(8, 30);
    lab.accept_after(ballot(5, 1), 31, 31, "a");
    assert!(lab.durable.as_ref().unwrap().journal_bytes() < before / 3);
    lab.restart();
    assert_eq!(lab.votes(), [(31, ballot(5, 1), batch("a"))]);
    assert_eq!(lab.trimmed(), slot(30));
    assert_eq!(lab.promised(), Some(ballot(5, 1)));
    assert_eq!(lab.standing(), Standing::Member(epoch().id()));
}

// Crashes and damage.

#[test]
fn a_restart_forgets_neither_promise_nor_vote_nor_trim() {
    let mut lab = Lab::with_votes(1..=8);
    lab.durable(7, 4);
    lab.durable(8, 4);
    lab.prepare(ballot(9, 2));
    lab.restart();
    assert_eq!(lab.promised(), Some(ballot(9, 2)));
    assert_eq!(lab.votes().iter().map(|vote| vote.0).collect::<Vec<_>>(), [5, 6, 7, 8]);
    assert_eq!(lab.trimmed(), slot(4));
    assert_eq!(lab.prepare(ballot(8, 1)), refused(ballot(8, 1), Refusal::Promised(ballot(9, 2))));
}

#[test]
fn no_reply_leaves_when_the_disk_fails() {
    let mut lab = Lab::formed();
    lab.disk.fail_after(0);
    let durable = lab.durable.take().unwrap();
    let prepare = ToAcceptor::Prepare { ballot: ballot(5, 1), from_slot: slot(1) };
    let failed = durable.turn([((), request(Some(epoch().id()), prepare))]);
    assert!(matches!(failed, Err(JournalError::Storage { .. })));
    lab.restart();
    assert_eq!(lab.promised(), None);
}

#[test]
fn a_crash_between_two_segments_of_a_turn_loses_no_vote() {
    let mut lab = Lab::formed();
    let long = "x".repeat(SEGMENT / 3);
    for number in 1..=9 {
        lab.accept_after(ballot(5, 1), number, number, &long);
    }
    let before = lab.votes();
    // This turn spans several segments: the votes are in the first, and the trim is in the last.
    let mut turn: Vec<_> = (10..=13).map(|number| accept_of(ballot(5, 1), number, &long)).collect();
    turn.extend([durable_of(7, 9), durable_of(8, 9)]);
    lab.turn_cut_short(turn, 1);
    assert_eq!(lab.trimmed(), slot(0));
    assert_eq!(lab.votes().get(..before.len()), Some(&*before));
}

#[test]
fn a_turn_replays_although_its_summary_is_newer_than_its_records() {
    let mut lab = Lab::new();
    // In one turn, so that the first segment begins with a summary of the state after the turn.
    let replies = lab.turn([
        ToAcceptor::Form { epoch: epoch() },
        ToAcceptor::Prepare { ballot: ballot(5, 1), from_slot: slot(1) },
        accept_of(ballot(5, 1), 1, "a"),
        accept_of(ballot(5, 1), 4, "b"),
        durable_of(7, 3),
        durable_of(8, 3),
        ToAcceptor::Prepare { ballot: ballot(6, 2), from_slot: slot(1) },
    ]);
    assert!(is_promise(&replies[6]));
    lab.restart();
    assert_eq!(lab.promised(), Some(ballot(6, 2)));
    assert_eq!(lab.votes(), [(4, ballot(5, 1), batch("b"))]);
    assert_eq!(lab.trimmed(), slot(3));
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
        let disk = Disk::new(SEGMENT);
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
    let mut lab = Lab::on(directory(4), Disk::new(768));
    lab.tell(ToAcceptor::Form { epoch: epoch() });
    for number in 1..=16 {
        lab.prepare(ballot(number, 2));
        lab.accept(ballot(number, 2), number, "a value");
    }
    lab.durable(7, 10);
    lab.durable(8, 10);
    lab.accept(ballot(20, 1), 17, "a");
    let before = lab.state();
    lab.turn([accept_of(ballot(21, 1), 18, "b"), accept_of(ballot(21, 1), 17, "b")]);
    let complete = lab.state();
    let disk = lab.disk.copy();
    let (mut kept, mut shortened, mut refused) = (0, 0, 0);
    for damage in flips(&disk, one_bit).chain(cuts(&disk)) {
        let place = damage.place();
        match Durable::open(config(lab.storage), Disk::of(damage.disk)) {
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
        let mut lab = Lab::formed();
        for requests in turns {
            let promised = lab.promised();
            for reply in lab.turn(requests) {
                if let Reply::Nack { ballot, refusal: Refusal::Promised(by), .. } = reply {
                    prop_assert!(by > ballot);
                }
            }
            prop_assert!(lab.promised() >= promised);
            let before =
                (lab.promised(), lab.votes(), lab.trimmed(), lab.highest_vote(), lab.standing());
            lab.restart();
            let after =
                (lab.promised(), lab.votes(), lab.trimmed(), lab.highest_vote(), lab.standing());
            prop_assert_eq!(after, before);
        }
    }

    #[test]
    fn no_vote_is_lost_when_the_disk_fails_during_a_turn(
        turns in prop::collection::vec(steps(10), 1..10),
        last in steps(30),
        syncs in 0..4_usize,
    ) {
        let mut lab = Lab::formed();
        let mut newest = 0;
        for steps in turns {
            lab.turn(requests_of(steps, &mut newest));
        }
        let (promised, votes, trimmed) = (lab.promised(), lab.votes(), lab.trimmed());
        lab.turn_cut_short(requests_of(last, &mut newest), syncs);
        prop_assert!(lab.promised() >= promised);
        prop_assert!(lab.trimmed() >= trimmed);
        let known = lab.votes();
        for vote in votes.into_iter().filter(|vote| slot(vote.0) > lab.trimmed()) {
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
        3 => (1..SEGMENT / 3).prop_map(Step::Value),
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
    let mut lab = Lab::with_votes(1..=2);
    let copy = lab.disk.crashed();
    lab.accept(ballot(5, 1), 3, "a");
    let remembered = ToAcceptor::Remembered { ballot: ballot(5, 1), slot: slot(3) };
    lab.restart();
    assert_eq!(lab.tell(remembered.clone()), Reply::Noted { trimmed: None }, "nothing is lost");
    let mut lab = Lab::on(lab.storage, copy);
    let Reply::Identity(identity) = lab.tell(remembered) else { panic!("it says who it is") };
    assert_eq!(identity.epoch, None);
    let standing = |lab: &Lab| lab.durable.as_ref().unwrap().acceptor().standing();
    assert_eq!(standing(&lab), Standing::Outdated(epoch().id()));
    for _ in 0..2 {
        assert_eq!(lab.prepare(ballot(6, 1)), Reply::OtherEpoch);
    }
    assert_eq!(lab.promised(), Some(ballot(5, 1)), "it has promised nothing");
    let next = successor(&epoch(), &[4, 5, 6], 9);
    lab.tell(ToAcceptor::Begun { epoch: next.clone() });
    assert_eq!(standing(&lab), Standing::Member(next.id()));
    let prepare = ToAcceptor::Prepare { ballot: ballot(5, 2), from_slot: slot(10) };
    assert!(is_promise(&lab.tell_under(Some(next.id()), prepare)));
    lab.restart();
    assert_eq!(standing(&lab), Standing::Member(next.id()));
    assert_eq!(lab.promised(), Some(ballot(5, 2)));
}

#[test]
fn an_acceptor_that_has_forgotten_a_promise_does_not_vote() {
    let mut lab = Lab::formed();
    let remembered = ToAcceptor::Remembered { ballot: ballot(6, 1), slot: Slot::ZERO };
    assert!(matches!(lab.tell(remembered), Reply::Identity(_)));
    assert_eq!(lab.accept(ballot(5, 1), 1, "a"), Reply::OtherEpoch);
    // Each node is informed once that the acceptor is outdated.
    let other = Request { from: node(2), ..request(Some(epoch().id()), durable_of(7, 1)) };
    let (durable, replies) = lab.durable.take().unwrap().turn([((), other)]).unwrap();
    lab.durable = Some(durable);
    assert!(matches!(replies[0].1.reply, Reply::Identity(_)));
}

#[test]
fn an_acceptor_without_its_directory_does_not_answer_a_reminder() {
    let next = successor(&epoch(), &[4, 5, 6], 9).id();
    let remembered = ToAcceptor::Remembered { ballot: ballot(6, 1), slot: Slot::ZERO };
    assert_eq!(Lab::new().tell_under(Some(next), remembered.clone()), Reply::OtherEpoch);
    assert_eq!(Lab::formed().tell_under(Some(next), remembered), Reply::OtherEpoch);
}

// Helpers.

/// The acceptor under test, which has id 4, with its disk.
struct Lab {
    storage: StorageId,
    disk: Disk,
    durable: Option<Durable<Disk>>,
}

impl Lab {
    fn new() -> Self {
        Self::in_directory(directory(4))
    }

    fn in_directory(storage: StorageId) -> Self {
        Self::on(storage, Disk::new(SEGMENT))
    }

    fn on(storage: StorageId, disk: Disk) -> Self {
        let (durable, _) = Durable::open(config(storage), disk.clone()).unwrap();
        Self { storage, disk, durable: Some(durable) }
    }

    /// An acceptor that has joined the first epoch.
    fn formed() -> Self {
        let mut lab = Self::new();
        lab.tell(ToAcceptor::Form { epoch: epoch() });
        lab
    }

    fn with_votes(slots: impl IntoIterator<Item = u64>) -> Self {
        let mut lab = Self::formed();
        for number in slots {
            assert_eq!(lab.accept(ballot(5, 1), number, "a"), voted(ballot(5, 1), number, "a"));
        }
        lab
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
    fn turn_cut_short(&mut self, messages: impl IntoIterator<Item = ToAcceptor>, syncs: usize) {
        let epoch_id = Some(epoch().id());
        let requests = messages.into_iter().map(|message| ((), request(epoch_id, message)));
        self.disk.fail_after(syncs);
        drop(self.durable.take().unwrap().turn(requests));
        self.restart();
    }

    /// Sends one message in the first epoch, and returns the reply.
    fn tell(&mut self, message: ToAcceptor) -> Reply {
        self.turn([message]).remove(0)
    }

    /// Sends one message in the given epoch, and returns the reply.
    fn tell_under(&mut self, epoch_id: Option<EpochId>, message: ToAcceptor) -> Reply {
        let requests = [((), request(epoch_id, message))];
        let (durable, mut replies) = self.durable.take().unwrap().turn(requests).unwrap();
        self.durable = Some(durable);
        replies.remove(0).1.reply
    }

    fn prepare(&mut self, ballot: Ballot) -> Reply {
        self.tell(ToAcceptor::Prepare { ballot, from_slot: Slot::FIRST })
    }

    fn accept(&mut self, ballot: Ballot, number: u64, text: &str) -> Reply {
        self.tell(accept_of(ballot, number, text))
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
        self.tell(ToAcceptor::Accept { ballot, slot, first_unchosen, learner: None, batch })
    }

    /// Reports that learner `id` has the slots through `through` on disk.
    fn durable(&mut self, id: u64, through: u64) -> Reply {
        self.tell(durable_of(id, through))
    }

    fn highest_vote(&mut self) -> Slot {
        let Reply::HighestVote { nonce: 3, slot } = self.tell(ToAcceptor::HighestVote { nonce: 3 })
        else {
            panic!("a highest vote")
        };
        slot
    }

    fn votes(&mut self) -> Vec<(u64, Ballot, Batch)> {
        let mut all = Vec::new();
        let mut from = Some(Slot::ZERO);
        while let Some(from_slot) = from {
            let Reply::Votes { votes, next_slot, .. } = self.tell(ToAcceptor::Fetch { from_slot })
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
        let Reply::Identity(identity) = self.tell(ToAcceptor::Identify { nonce: 0 }) else {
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
        page_bytes: PAGE,
        accept_window_slots: WINDOW,
        trim_slots: TRIM,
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
