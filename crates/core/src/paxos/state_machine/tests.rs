//! Tests of the state machine: each command is applied once, each index is used once, and all
//! learners agree.

use proptest::prelude::*;

use super::{Delivery, Outcome, StateMachine, UnreadableSlot};
use crate::kv::{
    Delete, Extras, KeyRange, LeaseId, Op, Put, Receipt, Refusal, Request, RequestResult, Store,
    Tick, Txn,
};
use crate::paxos::codec::command::BatchBuilder;
use crate::paxos::fixture::*;
use crate::types::{
    Batch, Command, CommandId, FormatVersion, IdempotencyKey, Index, LogLimits, Operation,
    Revision, Sequence, SessionId,
};

// Revisions.

#[test]
fn an_import_that_changes_a_key_twice_in_one_revision_begins_in_the_format_for_that() {
    let mut store = Store::default();
    let clear = Op::Delete(Delete { keys: KeyRange::From("a".into()), returns_previous: false });
    store.apply(&Request::Txn(Txn::of(vec![Op::Put(Put::new("a", "")), clear]))).unwrap();
    assert_eq!(StateMachine::with_keys(LIMITS, store).format(), FormatVersion::REPEATED_CHANGES);
}

#[test]
fn the_revision_is_raised_only_when_every_learner_knows_the_request() {
    let mut harness = Harness::begin();
    let import = |sequence| request(1, sequence, &Request::Raise(Revision::new(70)));
    harness.deliver(&[raise(6)]);
    assert_eq!(harness.deliver(&[import(1)]), [Outcome::KeysRefused(Refusal::Malformed)]);
    harness.deliver(&[raise(7)]);
    let (before, after) = (Revision::FIRST, Revision::new(1_000_000_070));
    assert_eq!(harness.deliver(&[import(2)]), [Outcome::Keys { before, after }]);
}

#[test]
fn a_lease_is_checked_against_prefixes_only_when_every_learner_knows_the_request() {
    let mut harness = Harness::begin();
    let revoke = Request::Within(Vec::new(), Box::new(Request::Revoke(LeaseId::new(1).unwrap())));
    for (format, refusal) in [(6, Refusal::Malformed), (7, Refusal::LeaseNotFound)] {
        harness.deliver(&[raise(format)]);
        let outcomes = harness.deliver(&[request(1, (format - 5).into(), &revoke)]);
        assert_eq!(outcomes, [Outcome::KeysRefused(refusal)]);
    }
}

// Indices.

#[test]
fn only_values_get_indices_and_without_a_gap() {
    let mut harness = Harness::begin();
    assert_eq!(harness.deliver(&[write(1, 1, &["a"])]), [applied(1, 1)]);
    assert_eq!(harness.deliver(&[]), []);
    assert_eq!(harness.deliver(&[open(2)]), [Outcome::Opened]);
    assert_eq!(harness.deliver(&[cancel(1, 2, command_id(1, 1))]), [target_applied(1, 1)]);
    assert_eq!(harness.deliver(&[write(1, 1, &["a"])]), [applied(1, 1)]);
    assert_eq!(harness.deliver(&[write(9, 1, &["stranger"])]), [Outcome::Refused]);
    assert_eq!(
        harness.deliver(&[write(2, 1, &["b"]), write(1, 3, &["c"])]),
        [applied(2, 2), applied(3, 3)]
    );
    assert_eq!(harness.log.index(), index(3));
}

#[test]
fn the_values_of_one_command_are_next_to_each_other() {
    let mut harness = Harness::begin();
    let outcomes = harness.deliver(&[write(1, 1, &["a", "b", "c"]), write(1, 2, &["d"])]);
    assert_eq!(outcomes, [applied(1, 3), applied(4, 4)]);
}

#[test]
fn a_delivered_slot_has_its_indices_and_skipped_commands() {
    let mut log = StateMachine::new(LIMITS);
    let batch = Batch::of(&[open(1), write(1, 1, &["a", "b"]), write(1, 1, &["a", "b"])]);
    let delivered = log.deliver(slot(1), ballot(5, 1), batch).unwrap();
    assert_eq!((delivered.first_index, delivered.last_index), (index(1), index(2)));
    assert_eq!(delivered.skipped, [0, 2]);
}

#[test]
#[should_panic(expected = "without a gap")]
fn a_gap_is_never_delivered() {
    let _unreachable = StateMachine::new(LIMITS).deliver(slot(2), ballot(5, 1), Batch::noop());
}

#[test]
fn an_invalid_command_ends_its_batch_for_every_learner() {
    let mut bytes = Batch::of(&[open(1), write(1, 1, &["a"])]).bytes().to_vec();
    bytes.extend([9, 0, 0, 0, 1]);
    let mut log = StateMachine::new(LIMITS);
    let delivered = log.deliver(slot(1), ballot(5, 1), Batch::from_bytes(bytes.into())).unwrap();
    assert_eq!(delivered.deliveries.len(), 2);
    assert_eq!((log.slot(), log.index()), (slot(1), index(1)));
}

// Exactly once.

#[test]
fn a_command_that_is_chosen_twice_is_applied_once() {
    let mut harness = Harness::begin();
    assert_eq!(harness.deliver(&[write(1, 1, &["a"]), write(1, 1, &["a"])]), [applied(1, 1); 2]);
    assert_eq!(harness.deliver(&[write(1, 1, &["a"])]), [applied(1, 1)]);
    assert_eq!(harness.log.index(), index(1));
}

#[test]
fn a_session_that_was_never_opened_is_refused() {
    let mut harness = Harness::begin();
    assert_eq!(harness.deliver(&[write(2, 1, &["a"])]), [Outcome::Refused]);
    // The refusal is not remembered, so the id can be used once the session is open.
    assert_eq!(harness.deliver(&[open(2), write(2, 1, &["a"])]), [Outcome::Opened, applied(1, 1)]);
}

#[test]
fn opening_twice_forgets_nothing() {
    let mut harness = Harness::begin();
    harness.deliver(&[write(1, 1, &["a"])]);
    assert_eq!(harness.deliver(&[open(1), write(1, 1, &["a"])]), [Outcome::Opened, applied(1, 1)]);
}

#[test]
fn commands_below_the_lowest_open_sequence_are_forgotten_and_refused() {
    let mut harness = Harness::begin();
    harness.deliver(&[write(1, 1, &["a"]), write(1, 2, &["b"])]);
    assert_eq!(harness.log.look_up(command_id(1, 1)), applied(1, 1));
    harness.deliver(&[with_lowest_open(3, write(1, 3, &["c"]))]);
    assert_eq!(harness.log.look_up(command_id(1, 1)), Outcome::Forgotten);
    assert_eq!(harness.deliver(&[write(1, 1, &["a"])]), [Outcome::Forgotten]);
    // A late retry carries an outdated `lowest_open`, which must not lower the session's.
    assert_eq!(
        harness.deliver(&[write(1, 4, &["d"]), write(1, 2, &["b"])]),
        [applied(4, 4), Outcome::Forgotten]
    );
}

#[test]
fn a_command_cannot_put_itself_below_the_lowest_open_sequence() {
    let mut harness = Harness::begin();
    assert_eq!(harness.deliver(&[with_lowest_open(99, write(1, 2, &["a"]))]), [applied(1, 1)]);
    assert_eq!(harness.deliver(&[write(1, 2, &["a"])]), [applied(1, 1)]);
    assert_eq!(harness.deliver(&[write(1, 3, &["b"])]), [applied(2, 2)]);
}

// Idempotency keys.

#[test]
fn an_idempotency_key_works_across_gateways() {
    let mut harness = Harness::begin();
    harness.deliver(&[open(2), write_once(1, 1, "order-7", &["a", "b"])]);
    assert_eq!(harness.deliver(&[write_once(2, 1, "order-7", &["a", "b"])]), [repeated(1, 2)]);
    assert_eq!(harness.log.index(), index(2));
}

#[test]
fn a_key_with_another_value_is_refused_and_applies_nothing() {
    let mut harness = Harness::begin();
    harness.deliver(&[write_once(1, 1, "order-7", &["a"])]);
    assert_eq!(harness.deliver(&[write_once(1, 2, "order-7", &["b"])]), [Outcome::KeyReused]);
    // The digest also depends on where each value ends.
    harness.deliver(&[write_once(1, 3, "order-8", &["ab", "c"])]);
    assert_eq!(harness.deliver(&[write_once(1, 4, "order-8", &["a", "bc"])]), [Outcome::KeyReused]);
}

#[test]
fn a_key_expires_after_a_number_of_indices() {
    let mut harness = Harness::with(LogLimits { idempotency_window: 3, ..LIMITS });
    harness.deliver(&[write_once(1, 1, "k", &["a"])]);
    harness.deliver(&[write(1, 2, &["b"]), write(1, 3, &["c"])]);
    assert_eq!(harness.deliver(&[write_once(1, 4, "k", &["a"])]), [repeated(1, 1)]);
    for _ in 0..10 {
        harness.deliver(&[]);
    }
    assert_eq!(harness.deliver(&[write_once(1, 5, "k", &["a"])]), [repeated(1, 1)]);
    // A repeated write does not extend the window.
    harness.deliver(&[write(1, 6, &["d"])]);
    assert_eq!(harness.deliver(&[write_once(1, 7, "k", &["a"])]), [applied(5, 5)]);
}

// Cancellation.

#[test]
fn a_command_cancelled_first_is_never_applied() {
    let mut harness = Harness::begin();
    assert_eq!(harness.deliver(&[cancel(1, 2, command_id(1, 1))]), [Outcome::TargetNotApplied]);
    assert_eq!(harness.deliver(&[write(1, 1, &["a"])]), [Outcome::NotApplied]);
    assert_eq!(harness.deliver(&[write(1, 1, &["a"])]), [Outcome::NotApplied]);
    assert_eq!(harness.log.index(), Index::ZERO);
    assert_eq!(harness.log.look_up(command_id(1, 1)), Outcome::NotApplied);
}

#[test]
fn a_late_cancellation_returns_the_indices_of_the_values() {
    let mut harness = Harness::begin();
    harness.deliver(&[open(2), write(1, 1, &["a", "b"]), write_once(1, 2, "k", &["c"])]);
    harness.deliver(&[write_once(1, 3, "k", &["c"]), write_once(1, 4, "k", &["other"])]);
    let outcomes = harness.deliver(&[
        cancel(2, 1, command_id(1, 1)),
        cancel(2, 2, command_id(1, 3)),
        cancel(2, 3, command_id(1, 4)),
    ]);
    assert_eq!(outcomes, [target_applied(1, 2), target_applied(3, 3), Outcome::TargetNotApplied]);
}

#[test]
fn a_cancellation_of_a_forgotten_command_says_so() {
    let mut harness = Harness::begin();
    harness.deliver(&[write(1, 1, &["a"]), with_lowest_open(2, write(1, 2, &["b"]))]);
    let outcomes =
        harness.deliver(&[cancel(1, 3, command_id(1, 1)), cancel(1, 4, command_id(7, 1))]);
    assert_eq!(outcomes, [Outcome::TargetForgotten; 2]);
}

#[test]
fn a_repeated_cancellation_has_the_same_outcome() {
    let mut harness = Harness::begin();
    assert_eq!(harness.deliver(&[cancel(1, 2, command_id(1, 1))]), [Outcome::TargetNotApplied]);
    harness.deliver(&[write(1, 1, &["a"])]);
    assert_eq!(harness.deliver(&[cancel(1, 2, command_id(1, 1))]), [Outcome::TargetNotApplied]);
}

// Looking up commands.

#[test]
fn a_command_is_absent_until_delivered_and_orphaned_when_its_gateway_restarts() {
    let mut harness = Harness::begin();
    assert_eq!(orphan_of_pending(&harness, command_id(1, 5)), None);
    assert_eq!(harness.log.look_up(command_id(2, 1)), Outcome::Unknown);
    harness.deliver(&[open(2), write(2, 2, &["a"])]);
    assert_eq!(orphan_of_pending(&harness, command_id(1, 5)), Some(command_id(1, 5)));
    assert_eq!(orphan_of_pending(&harness, command_id(2, 1)), None);
}

#[test]
fn a_session_that_was_opened_late_orphans_no_command() {
    let mut harness = Harness::begin();
    // The gateway is still running. These sessions were opened by an earlier run of it, and by a
    // manual proposal.
    harness.deliver(&[open(2)]);
    let by_hand = SessionId::by_hand(77);
    harness.deliver(&[in_session(by_hand, open(3)), in_session(by_hand, write(3, 1, &["a"]))]);
    assert_eq!(orphan_of_pending(&harness, command_id(1, 5)), None);
}

#[test]
fn a_command_is_found_in_any_session_of_its_gateway() {
    let mut harness = Harness::begin();
    let caller_id = command_id(2, 7);
    harness.deliver(&[open(2)]);
    let used = session(2).successor();
    harness.deliver(&[with_lowest_open(7, in_session(used, open(2)))]);
    let sent = in_session(used, write(2, 7, &["a"]));
    assert_eq!(orphan_of_pending(&harness, caller_id), None);
    // Another session of the same run does not orphan the command, but a new run does. Then the
    // cancellation must name the session in which the command would be sent.
    harness.deliver(&[open(3), write(3, 1, &["theirs"])]);
    assert_eq!(orphan_of_pending(&harness, caller_id), Some(sent.id));
    assert_eq!(harness.deliver(std::slice::from_ref(&sent)), [applied(2, 2)]);
    assert_eq!(harness.log.look_up(caller_id), applied(2, 2));
    assert_ne!(sent.id, caller_id);
}

#[test]
fn a_new_session_does_not_make_old_commands_look_absent() {
    let mut harness = Harness::with(LogLimits { session_window: 3, ..LIMITS });
    harness.deliver(&[open(2), write(2, 1, &["a"])]);
    harness.deliver(&[write(1, 1, &["b", "c", "d", "e"])]);
    assert_eq!(harness.log.look_up(command_id(2, 1)), Outcome::Unknown);
    let next = session(2).successor();
    harness.deliver(&[with_lowest_open(2, in_session(next, open(2)))]);
    assert_eq!(harness.log.look_up(command_id(2, 1)), Outcome::Forgotten);
    let retry = in_session(next, write(2, 1, &["a"]));
    assert_eq!(harness.deliver(&[retry]), [Outcome::Forgotten]);
}

// Requests to the key-value store.

#[test]
fn a_request_to_the_keys_is_applied_once_and_takes_no_index() {
    let mut harness = Harness::begin();
    let keys = |before, after| Outcome::Keys { before: revision(before), after: revision(after) };
    assert_eq!(
        harness.deliver(&[put(1, 1, "a", "1"), write(1, 2, &["v"])]),
        [keys(1, 2), applied(1, 1)]
    );
    assert_eq!(harness.deliver(&[put(1, 3, "a", "2")]), [keys(2, 3)]);
    assert_eq!(
        harness.deliver(&[put(1, 3, "a", "2"), put(9, 1, "a", "9")]),
        [keys(2, 3), Outcome::Refused]
    );
    assert_eq!(harness.deliver(&[put(1, 4, "", "2")]), [Outcome::KeysRefused(Refusal::EmptyKey)]);
    assert_eq!(harness.log.look_up(command_id(1, 3)), keys(2, 3));
    assert_eq!((harness.log.index(), harness.log.count()), (index(1), 1));
    assert_eq!((harness.log.position(), harness.log.store().revision()), (index(4), revision(3)));
}

#[test]
fn a_repeated_request_gets_its_first_result() {
    let mut harness = Harness::begin();
    let result_of = |harness: &mut Harness, command: &Command| harness.deliver_one(command).answer;
    result_of(&mut harness, &put(1, 1, "a", "1"));
    let second = put(1, 2, "a", "2");
    let first = result_of(&mut harness, &second);
    assert!(first.is_some());
    result_of(&mut harness, &put(1, 3, "a", "3"));
    assert_eq!(result_of(&mut harness, &second), first);
    harness.deliver(&[request(1, 4, &Request::Compact(revision(4)))]);
    assert_eq!(result_of(&mut harness, &second), None);
}

#[test]
fn a_late_cancellation_of_a_request_returns_its_revisions() {
    let mut harness = Harness::begin();
    harness.deliver(&[put(1, 1, "a", "1")]);
    let (before, after) = (revision(1), revision(2));
    let outcomes =
        harness.deliver(&[cancel(1, 2, command_id(1, 1)), cancel(1, 3, command_id(1, 4))]);
    assert_eq!(outcomes, [Outcome::TargetKeys { before, after }, Outcome::TargetNotApplied]);
    assert_eq!(outcomes[0].of_target(), Outcome::Keys { before, after });
    assert_eq!(harness.deliver(&[put(1, 4, "a", "2")]), [Outcome::NotApplied]);
}

#[test]
fn a_tick_needs_no_session_and_counts_once() {
    let mut harness = Harness::begin();
    let tick = request(9, 1, &Request::Tick(Tick { after: 0, clock: 1, reading_us: 1 }));
    assert_eq!(harness.deliver(&[tick.clone(), tick]), []);
    assert_eq!((harness.log.store().ticks(), harness.log.position()), (1, index(0)));
}

#[test]
fn requests_to_the_keys_let_sessions_expire_but_no_idempotency_key() {
    let limits = LogLimits { session_window: 3, idempotency_window: 3, ..LIMITS };
    let mut harness = Harness::with(limits);
    harness.deliver(&[open(2), write_once(2, 1, "k", &["a"])]);
    harness.deliver(&[put(1, 1, "a", "1"), put(1, 2, "a", "2"), put(1, 3, "a", "3")]);
    let mut restored =
        Harness { log: StateMachine::from_snapshot(limits, harness.log.snapshot()).unwrap() };
    for harness in [&mut harness, &mut restored] {
        assert_eq!(harness.log.look_up(command_id(2, 1)), applied(1, 1));
        harness.deliver(&[put(1, 4, "a", "4")]);
        assert_eq!(harness.log.look_up(command_id(2, 1)), Outcome::Unknown);
        assert_eq!(harness.deliver(&[write_once(1, 5, "k", &["a"])]), [repeated(1, 1)]);
    }
}

#[test]
fn a_transaction_appends_only_when_every_learner_knows_extras() {
    let mut harness = Harness::begin();
    harness.deliver(&[raise(8)]);
    assert_eq!(
        harness.receipt(&appending_txn(1, 1, 7, "a")),
        Err(Outcome::KeysRefused(Refusal::Malformed))
    );
    assert_eq!((harness.log.index(), harness.log.store().revision()), (index(0), revision(1)));
    harness.deliver(&[raise(9)]);
    let receipt = harness.receipt(&appending_txn(1, 2, 7, "a")).unwrap();
    assert_eq!((receipt.last_index, receipt.after), (index(1), revision(2)));
}

#[test]
fn a_receipt_outlives_the_history_and_is_aged_by_transactions_alone() {
    let mut harness = Harness::with(LogLimits { idempotency_window: 3, ..LIMITS });
    harness.deliver(&[raise(9), open(2)]);
    let first = harness.receipt(&appending_txn(1, 1, 7, "a")).unwrap();
    let values = (2..9).map(|sequence| write(1, sequence, &["v"]));
    harness.deliver(&values.collect::<Vec<_>>());
    harness.deliver(&[put(1, 9, "a", "2"), put(1, 10, "a", "3")]);
    harness.deliver(&[request(1, 11, &Request::Compact(revision(4)))]);
    assert_eq!(
        harness.receipt(&appending_txn(2, 1, 7, "a")),
        Ok(Receipt { is_repeat: true, ..first })
    );
    let reused = harness.deliver_one(&appending_txn(2, 2, 7, "b"));
    let expected = RequestResult::WithReceipt(Receipt { is_repeat: true, ..first }.into(), None);
    assert_eq!((reused.outcome, reused.answer.as_deref()), (Outcome::KeyReused, Some(&expected)));
    assert_eq!((harness.log.index(), harness.log.store().revision()), (index(8), revision(4)));
    harness.deliver(&[put(1, 12, "a", "4")]);
    assert_eq!(harness.log.receipt_count(), 0);
    assert!(!harness.receipt(&appending_txn(2, 3, 7, "b")).unwrap().is_repeat);
}

#[test]
fn learners_do_not_walk_a_range_of_a_large_store_again_for_a_retry() {
    let mut harness = Harness::with(LogLimits { idempotency_window: 10_000, ..LIMITS });
    harness.deliver(&[raise(9)]);
    let all = Delete { keys: KeyRange::prefix("k".into()), returns_previous: false };
    let txn = Txn::of(vec![Op::Delete(all)]);
    let once = Extras::default().once(IdempotencyKey(7), &txn).around(Request::Txn(txn));
    let has_results = |harness: &mut Harness, sequence| {
        let answer = harness.deliver_one(&request(1, sequence, &once)).answer;
        matches!(answer.as_deref(), Some(RequestResult::WithReceipt(_, Some(_))))
    };
    assert!(has_results(&mut harness, 1) && has_results(&mut harness, 2));
    harness.deliver(
        &(3..5000)
            .map(|sequence| put(1, sequence, &format!("k{sequence}"), ""))
            .collect::<Vec<_>>(),
    );
    assert!(!has_results(&mut harness, 5000));
}

#[test]
fn the_values_of_transactions_do_not_age_the_keys_of_the_list() {
    let mut harness = Harness::with(LogLimits { idempotency_window: 2, ..LIMITS });
    harness.deliver(&[raise(9), write_once(1, 1, "k", &["a"])]);
    harness.deliver(&[
        appending_txn(1, 2, 1, "b"),
        appending_txn(1, 3, 2, "c"),
        appending_txn(1, 4, 3, "d"),
    ]);
    assert_eq!(harness.deliver(&[write_once(1, 5, "k", &["a"])]), [repeated(1, 1)]);
}

#[test]
fn the_keys_have_a_hash_of_their_own() {
    let log = |value| {
        let mut harness = Harness::begin();
        harness.deliver(&[write(1, 1, &["a"])]);
        if let Some(value) = value {
            harness.deliver(&[put(1, 2, "a", value)]);
        }
        harness.log
    };
    let (without, one, other) = (log(None), log(Some("1")), log(Some("2")));
    assert_eq!(one.hash(), log(Some("1")).hash());
    assert_ne!(one.hash(), other.hash());
    assert_ne!(one.keys_hash(), other.keys_hash());
    // Learners at the same index have the same list, whatever keys they have by then.
    assert_eq!([one.list_hash(), other.list_hash()], [without.list_hash(); 2]);
    assert_eq!((without.hash(), without.keys_hash()), (without.list_hash(), 0));
}

// Eviction.

#[test]
fn a_session_idle_for_too_many_indices_is_evicted_and_its_late_commands_are_refused() {
    let mut harness = Harness::with(LogLimits { session_window: 3, ..LIMITS });
    harness.deliver(&[open(2), write(2, 1, &["a"])]);
    harness.deliver(&[write(1, 1, &["b", "c", "d"])]);
    assert_eq!(harness.log.look_up(command_id(2, 1)), applied(1, 1));
    harness.deliver(&[write(1, 2, &["e"])]);
    assert_eq!(harness.log.look_up(command_id(2, 1)), Outcome::Unknown);
    assert_eq!(harness.deliver(&[write(2, 1, &["a"]), write(2, 2, &["f"])]), [Outcome::Refused; 2]);
    assert_eq!(harness.deliver(&[write(1, 3, &["g"])]), [applied(6, 6)]);
}

#[test]
fn with_too_many_sessions_the_least_recently_used_is_evicted() {
    let mut harness = Harness::with(LogLimits { sessions_max: 2, ..LIMITS });
    harness.deliver(&[write(1, 1, &["a"]), open(2), write(2, 1, &["b"])]);
    harness.deliver(&[write(1, 2, &["c"]), open(3)]);
    assert_eq!(harness.log.look_up(command_id(2, 1)), Outcome::Unknown);
    assert_eq!(harness.log.look_up(command_id(1, 1)), applied(1, 1));
    assert_eq!(harness.deliver(&[write(3, 1, &["d"])]), [applied(4, 4)]);
}

#[test]
fn sessions_are_evicted_by_use_even_at_the_same_index() {
    let mut harness = Harness::with(LogLimits { sessions_max: 2, ..LIMITS });
    harness.deliver(&[open(9), open(8), open(2)]);
    assert_eq!(harness.log.look_up(command_id(9, 1)), Outcome::Unknown);
    harness.deliver(&[cancel(8, 1, command_id(1, 1)), open(3)]);
    assert_eq!(harness.log.look_up(command_id(2, 1)), Outcome::Unknown);
    assert_eq!(
        harness.deliver(&[write(8, 2, &["a"]), write(3, 1, &["b"])]),
        [applied(1, 1), applied(2, 2)]
    );
}

// All learners agree.

#[test]
fn the_hash_depends_on_order_id_and_value_only() {
    let commands = [open(1), write(1, 1, &["a"]), write(1, 2, &["b"])];
    let mut together = StateMachine::new(LIMITS);
    together.deliver(slot(1), ballot(5, 1), Batch::of(&commands)).unwrap();
    let mut apart = StateMachine::new(LIMITS);
    for (number, command) in (1..).zip(&commands) {
        apart
            .deliver(
                slot(2 * number - 1),
                ballot(6 + number, 2),
                Batch::of(std::slice::from_ref(command)),
            )
            .unwrap();
        apart.deliver(slot(2 * number), ballot(6, 2), Batch::noop()).unwrap();
    }
    assert_eq!(apart.hash(), together.hash());
    let others = [
        [open(1), write(1, 2, &["b"]), write(1, 1, &["a"])],
        [open(1), write(1, 1, &["b"]), write(1, 2, &["a"])],
        [open(1), write(1, 1, &["a"]), write(1, 3, &["b"])],
    ];
    for other in others {
        let mut log = StateMachine::new(LIMITS);
        log.deliver(slot(1), ballot(5, 1), Batch::of(&other)).unwrap();
        assert_ne!(log.hash(), together.hash());
    }
}

#[test]
fn a_snapshot_of_another_version_is_refused() {
    let mut harness = Harness::begin();
    harness.deliver(&[write_once(1, 1, "k", &["a"])]);
    let mut short = harness.log.snapshot();
    short.log.hash = short.log.hash.slice(..15);
    assert_eq!(StateMachine::from_snapshot(LIMITS, short), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn a_learner_that_restarts_from_a_snapshot_continues_the_same_way(
        before in batches(), after in batches(),
    ) {
        let limits = LogLimits { idempotency_window: 4, session_window: 6, sessions_max: 3 };
        let mut harness = Harness { log: StateMachine::new(limits) };
        harness.deliver(&[raise(9)]);
        for batch in before {
            harness.deliver(&batch);
        }
        let log = StateMachine::from_snapshot(limits, harness.log.snapshot()).unwrap();
        let mut restarted = Harness { log };
        prop_assert_eq!(&restarted.log, &harness.log);
        for batch in after {
            prop_assert_eq!(restarted.deliver(&batch), harness.deliver(&batch));
        }
        prop_assert_eq!(&restarted.log, &harness.log);
    }

    #[test]
    fn indices_have_no_gap_and_no_command_is_applied_twice(batches in batches()) {
        let mut harness = Harness { log: StateMachine::new(LIMITS) };
        let mut applied = std::collections::BTreeMap::new();
        let mut next = Index::FIRST;
        for batch in batches {
            for (command, outcome) in batch.iter().zip(harness.deliver(&batch)) {
                let Outcome::Applied { first, last } = outcome else { continue };
                if *applied.entry(command.id).or_insert((first, last)) == (first, last)
                    && first >= next
                {
                    prop_assert_eq!(first, next);
                    next = last.next();
                }
                prop_assert_eq!(applied[&command.id], (first, last));
            }
        }
        prop_assert_eq!(harness.log.index().next(), next);
    }
}

fn batches() -> impl Strategy<Value = Vec<Vec<Command>>> {
    prop::collection::vec(prop::collection::vec(any_command(), 0..4), 0..20)
}

fn any_command() -> impl Strategy<Value = Command> {
    let texts = || prop::collection::vec(prop::sample::select(vec!["a", "b"]), 1..3);
    let names = || (1..5_u128, 1..6_u64);
    prop_oneof![
        2 => (1..5_u128).prop_map(open),
        4 => (names(), 1..4_u64, texts())
            .prop_map(|((life, sequence), lowest, texts)| {
                with_lowest_open(lowest, write(life, sequence, &texts))
            }),
        2 => (names(), prop::sample::select(vec!["k", "l"]), texts())
            .prop_map(|((life, sequence), key, texts)| write_once(life, sequence, key, &texts)),
        3 => (names(), prop::sample::select(vec!["", "a", "b"]))
            .prop_map(|((life, sequence), key)| put(life, sequence, key, "value")),
        3 => (names(), 1..4_u128, prop::sample::select(vec!["", "a", "b"]))
            .prop_map(|((life, sequence), once, key)| appending_txn(life, sequence, once, key)),
        1 => (names(), names()).prop_map(|((life, sequence), (other, target))| {
            cancel(life, sequence, command_id(other, target))
        }),
    ]
}

// Helpers.

/// Moves `command` into another session.
fn in_session(session: SessionId, command: Command) -> Command {
    Command { id: CommandId { session, ..command.id }, ..command }
}

/// A state machine to which a test delivers consecutive slots.
struct Harness {
    log: StateMachine,
}

impl Harness {
    /// Starts with session 1 open.
    fn begin() -> Self {
        Self::with(LIMITS)
    }

    fn with(limits: LogLimits) -> Self {
        let mut harness = Self { log: StateMachine::new(limits) };
        harness.deliver(&[open(1)]);
        harness
    }

    fn deliver(&mut self, commands: &[Command]) -> Vec<Outcome> {
        let next = self.log.slot().next();
        let delivered = self.log.deliver(next, ballot(5, 1), Batch::of(commands)).unwrap();
        delivered.deliveries.into_iter().map(|delivery| delivery.outcome).collect()
    }

    fn deliver_one(&mut self, command: &Command) -> Delivery {
        let (next, batch) = (self.log.slot().next(), Batch::of(std::slice::from_ref(command)));
        self.log.deliver(next, ballot(5, 1), batch).unwrap().deliveries.remove(0)
    }

    /// Delivers one transaction with extras, and returns its receipt, or else its outcome.
    fn receipt(&mut self, command: &Command) -> Result<Receipt, Outcome> {
        let delivery = self.deliver_one(command);
        let Some(RequestResult::WithReceipt(receipt, _)) = delivery.answer.as_deref() else {
            return Err(delivery.outcome);
        };
        Ok(**receipt)
    }
}

/// A transaction that writes `key` and appends it to the list, under the idempotency key `once`.
fn appending_txn(life: u128, sequence: u64, once: u128, key: &str) -> Command {
    let txn = Txn::of(vec![Op::Put(Put::new(key.to_owned(), "ordered"))]);
    let extras = Extras { then: values(&[key]), ..Extras::default() };
    request(life, sequence, &extras.once(IdempotencyKey(once), &txn).around(Request::Txn(txn)))
}

/// Asserts that `command` is pending. If its gateway has restarted, returns the id that a
/// cancellation must name.
fn orphan_of_pending(harness: &Harness, command: CommandId) -> Option<CommandId> {
    assert_eq!(harness.log.look_up(command), Outcome::Pending);
    harness.log.orphan(command)
}

/// Sets the `lowest_open` sequence number of `command`.
fn with_lowest_open(lowest: u64, command: Command) -> Command {
    Command { lowest_open: Sequence(lowest), ..command }
}

fn revision(number: u64) -> Revision {
    Revision::new(number)
}

fn index(number: u64) -> Index {
    Index::new(number)
}

fn applied(first: u64, last: u64) -> Outcome {
    Outcome::Applied { first: index(first), last: index(last) }
}

fn repeated(first: u64, last: u64) -> Outcome {
    Outcome::Repeated { first: index(first), last: index(last) }
}

fn target_applied(first: u64, last: u64) -> Outcome {
    Outcome::TargetApplied { first: index(first), last: index(last) }
}

/// A command that puts the format `version` in force.
fn raise(version: u32) -> Command {
    let version = FormatVersion::new(version);
    Command { operation: Operation::RaiseFormat { version }, ..open(1) }
}

#[test]
fn a_format_version_begins_for_good() {
    let mut log = StateMachine::new(LIMITS);
    let first = log.deliver(slot(1), ballot(5, 1), Batch::of(&[raise(2)])).unwrap();
    assert_eq!((first.format.get(), first.deliveries, first.skipped), (2, Vec::new(), vec![0]));
    log.deliver(slot(2), ballot(5, 1), Batch::of(&[raise(1)])).unwrap();
    assert_eq!(StateMachine::from_snapshot(LIMITS, log.snapshot()).unwrap().format().get(), 2);
}

#[test]
fn a_list_can_continue_at_a_higher_index() {
    let mut log = StateMachine::new(LIMITS);
    let write = |sequence| write(1, sequence, &["a"]);
    log.deliver(slot(1), ballot(5, 1), Batch::of(&[open(1), write(2)])).unwrap();
    for (number, to, next) in [(2, 900, 900), (3, 5, 900)] {
        let skip = Command { operation: Operation::Skip { to: index(to) }, ..open(1) };
        let skipped = log.deliver(slot(number), ballot(5, 1), Batch::of(&[skip])).unwrap();
        assert_eq!((skipped.last_index.next(), skipped.skipped), (index(next), vec![0]));
    }
    let delivered = log.deliver(slot(4), ballot(5, 1), Batch::of(&[write(3)])).unwrap();
    assert_eq!(delivered.deliveries[0].outcome, applied(900, 900));
    assert_eq!((log.count(), log.gaps().next_value(index(2))), (2, index(900)));
    assert_eq!(StateMachine::from_snapshot(LIMITS, log.snapshot()), Some(log));
}

#[test]
fn only_the_next_record_of_the_file_counts_and_a_snapshot_has_it() {
    use crate::types::{FileRecord, Listing};
    let (founded, listing) = (epoch().digest(), |byte| Listing::from_bytes([byte; 25]));
    let first = |byte| {
        let record = FileRecord::after(None, founded, listing(byte));
        Batch::of(&[Command { operation: Operation::RecordFile { record }, ..open(1) }])
    };
    let by_command = successor(&epoch(), &[4], 3);
    let mut by_file = successor(&by_command, &[5], 4);
    by_file.succession.as_mut().unwrap().file = Some(listing(3));
    let mut log = StateMachine::new(LIMITS);
    let (command, file) = (Batch::seal(&by_command), Batch::seal(&by_file));
    for (batch, number, byte) in [(first(1), 1, 1), (first(2), 1, 1), (command, 1, 1), (file, 2, 3)]
    {
        log.deliver(log.slot().next(), ballot(5, 1), batch).unwrap();
        log = StateMachine::from_snapshot(LIMITS, log.snapshot()).unwrap();
        assert_eq!(log.file(), Some(FileRecord { founded, number, listing: listing(byte) }));
    }
}

#[test]
fn the_keys_of_a_restored_list_begin_at_a_high_revision() {
    let revision_with = |operations: Vec<Operation>| {
        let mut log = StateMachine::new(LIMITS);
        for (number, operation) in (1..).zip(operations) {
            let command = Command { operation, ..open(1) };
            log.deliver(slot(number), ballot(5, 1), Batch::of(&[command])).unwrap();
            log = StateMachine::from_snapshot(LIMITS, log.snapshot()).unwrap();
        }
        log.store().revision()
    };
    let raise = |version| Operation::RaiseFormat { version };
    let skip = Operation::Skip { to: index(900) };
    let (old, keys) = (FormatVersion::SNAPSHOTS, FormatVersion::KEYS);
    assert_eq!(revision_with(vec![raise(old), raise(keys)]), Revision::FIRST);
    assert_eq!(revision_with(vec![raise(old), skip.clone()]), Revision::FIRST);
    let high = Revision::FIRST.plus(1_000_000_000);
    assert_eq!(revision_with(vec![raise(old), skip, raise(keys), raise(keys)]), high);
}

#[test]
fn a_slot_that_needs_a_newer_binary_stops_the_state_machine() {
    let later = FormatVersion::NEWEST.get() + 1;
    let refused =
        StateMachine::new(LIMITS).deliver(slot(1), ballot(5, 1), Batch::of(&[raise(later)]));
    let version = FormatVersion::new(later);
    assert_eq!(refused, Err(UnreadableSlot::Format { slot: slot(1), version }));
    let mut unknown = open(1).to_bytes().to_vec();
    *unknown.last_mut().unwrap() = 99;
    let mut batch = BatchBuilder::default();
    batch.push(&unknown);
    let batch = batch.finish();
    assert_eq!(batch.format(), FormatVersion::NEWEST);
    let refused = StateMachine::new(LIMITS).deliver(slot(1), ballot(5, 1), batch).unwrap_err();
    assert_eq!(refused, UnreadableSlot::Operation { slot: slot(1), operation: 99 });
    assert!(refused.to_string().contains("run the version of the other nodes"), "{refused}");
}

#[test]
fn the_store_limit_rises_only_with_format_version_6() {
    let mut log =
        StateMachine::new(LogLimits { idempotency_window: 1, session_window: 1, sessions_max: 1 });
    for (version, mebibytes) in [(FormatVersion::KEYS, 64), (FormatVersion::MANY_KEYS, 512)] {
        log.raise_format(version);
        assert_eq!(log.store().limits().bytes, mebibytes << 20);
    }
}

#[test]
fn the_keys_get_a_quota_only_with_format_version_7() {
    let mut log = StateMachine::new(LIMITS);
    log.raise_format(FormatVersion::MANY_KEYS);
    assert_eq!(log.store().quota(), None);
    assert!(!log.is_allowed_by_format_version(&Request::Expire(Revision::FIRST)));
    log.raise_format(FormatVersion::JUMPS);
    assert_eq!(log.store().quota(), Some(crate::kv::Quota::NEW));
}
