//! Tests of the gateway: the results that its callers get, and that `not applied` is always true.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;

use super::{
    Effect, Gateway, GatewayConfig, GatewaySettings, InFlightError, Input,
    RETRY_BACKOFF_ABOVE_BYTES, TRACKED_ATTEMPTS_MAX, WriteResult,
};
use crate::paxos::event::Event;
use crate::paxos::fixture::*;
use crate::paxos::message::{
    Envelope, Notice, Outbound, RejectReason, Submission, ToGateway, ToProposer,
};
use crate::paxos::state_machine::{Outcome, StateMachine};
use crate::types::{
    Ballot, Batch, Command, CommandId, FormatVersion, IdempotencyKey, Index, Instant, LogLimits,
    Operation, ProposerId, Revision, Sequence, SessionId,
};

const RETRY_MS: u64 = 100;
const IN_FLIGHT_MAX: usize = 5;
const MESSAGE_BYTES_MAX: usize = 300;
const TIMEOUT_MS: u64 = 1_000;

// Each command keeps its id.

#[test]
fn the_session_is_opened_before_any_write_is_sent() {
    let mut harness = Harness::new();
    harness.write("a");
    let opened = harness.announce_leader(5, 1);
    assert_eq!(operations(&opened), [Operation::Open]);
    assert_eq!(sent(&harness.write_effects("b")), []);
    let id = sent(&harness.seen)[0].commands[0].id;
    let effects = harness.notify(id, Outcome::Opened);
    assert_eq!(events(&effects), [Event::SessionOpened]);
    assert_eq!(operations(&effects), [write_of("a"), write_of("b")]);
}

#[test]
fn the_command_that_opens_a_session_is_never_sent_twice() {
    let mut harness = Harness::new();
    let id = harness.write("a");
    harness.announce_leader(5, 1);
    harness.refuse_last(&RejectReason::Busy);
    harness.advance(20 * RETRY_MS);
    let opens: Vec<_> = sent(&harness.seen).iter().map(|it| it.commands[0].id).collect();
    assert_eq!(opens[0], opens[1], "the first was refused, so no copy of it can be chosen");
    let distinct: BTreeSet<_> = opens[1..].iter().collect();
    assert_eq!(distinct.len(), opens.len() - 1);
    // The waits get longer, so that a slow cluster can answer one of them in time.
    assert!((4..8).contains(&opens.len()), "{}", opens.len());
    assert_eq!(harness.notify(opens[2], Outcome::Opened), []);
    let later_id = harness.write("b");
    let effects = harness.notify_opened();
    let ids: Vec<_> = sent(&effects)[0].commands.iter().map(|it| it.id).collect();
    assert_eq!(ids, [CommandId { session: opens[opens.len() - 1].session, ..later_id }]);
    assert_eq!(id.session, opens[0].session);
}

#[test]
fn a_caller_sees_the_same_id_even_if_the_session_changes() {
    let mut harness = Harness::new();
    let caller_id = harness.write("a");
    harness.announce_leader(5, 1);
    // The attempt to open the session gets no reply in time, so the gateway opens another session.
    harness.advance(RETRY_MS);
    let opened = sent(&harness.seen).pop().unwrap().commands.pop().unwrap();
    let effects = harness.notify_opened();
    let command = sent(&effects).pop().unwrap().commands.pop().unwrap();
    assert_eq!(command.id.session, opened.id.session);
    assert_ne!(command.id, caller_id);
    assert_eq!(command.id.request_id(), caller_id);
    assert_eq!(done(&harness.notify(command.id, applied(1))), [(caller_id, applied_result(1))]);
    assert_eq!(harness.write("b").session, caller_id.session);
}

#[test]
fn the_opening_command_has_the_lowest_open_sequence() {
    let mut harness = Harness::open();
    let first = harness.write("a");
    harness.notify(first, applied(1));
    let second = harness.write("b");
    let effects = harness.notify(second, Outcome::Refused);
    let opening = sent(&effects).pop().unwrap().commands.pop().unwrap();
    assert_eq!((opening.operation, opening.lowest_open), (Operation::Open, second.sequence));
}

#[test]
fn every_retry_has_the_same_id() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    harness.advance(3 * RETRY_MS);
    let attempts = sent(&harness.seen);
    assert_eq!(attempts.len(), 4);
    assert!(attempts.iter().all(|it| it.commands[0].id == id));
    assert!(attempts.windows(2).all(|it| it[0].number < it[1].number));
}

#[test]
fn a_restarted_gateway_has_another_session() {
    let sessions = [[1; 32], [2; 32]].map(|seed| {
        let mut gateway = Gateway::new(config(), at(0), seed).with_tags();
        gateway.submit(at(0), values(&["a"]), None, at(TIMEOUT_MS)).unwrap().session
    });
    assert_ne!(sessions[0], sessions[1]);
}

#[test]
fn a_command_carries_the_lowest_sequence_still_open() {
    let mut harness = Harness::open();
    let ids = ["a", "b", "c"].map(|text| harness.write(text));
    harness.notify(ids[1], applied(1));
    assert_eq!(harness.lowest_open_of_next(), ids[0].sequence);
    harness.notify(ids[0], applied(2));
    assert_eq!(harness.lowest_open_of_next(), ids[2].sequence);
}

#[test]
fn many_commands_are_one_message_up_to_its_bytes_and_one_always_fits() {
    let mut harness = Harness::new();
    let huge = "x".repeat(2 * MESSAGE_BYTES_MAX);
    for text in ["a", "b", &huge, "c"] {
        harness.write(text);
    }
    harness.announce_leader(5, 1);
    let effects = harness.notify_opened();
    let sizes: Vec<_> = sent(&effects).iter().map(|it| it.commands.len()).collect();
    assert_eq!(sizes, [2, 1, 1], "the longest fits a frame alone, and perhaps with nothing else");
}

#[test]
fn the_results_from_one_slot_are_one_event() {
    let mut harness = Harness::open();
    let slots = [50, 50, 51];
    let notices = slots.map(|number| Notice {
        id: harness.write("a"),
        outcome: applied(1),
        slot: slot(number),
        ballot: leader_ballot(),
        keys: Bytes::new(),
    });
    let effects = harness.receive(
        7,
        ToGateway::Notices {
            learner: learner(7),
            notices: notices.to_vec(),
            format: FormatVersion::FIRST,
        },
    );
    assert_eq!(done(&effects).len(), 3);
    let answered = |number| Event::Answered { slot: slot(number), ballot: leader_ballot() };
    assert_eq!(events(&effects), [answered(50), answered(51)]);
}

#[test]
fn a_key_value_request_returns_its_result() {
    let mut harness = Harness::open();
    let (request, deadline) = (Bytes::from_static(b"request"), harness.deadline());
    let id = harness.gateway.request(at(harness.now), request.clone(), deadline).unwrap();
    assert_eq!(operations(&harness.flush()), [Operation::Keys { request }]);
    let (before, after) = (Revision::new(1), Revision::new(2));
    let (slot, ballot, keys) = (slot(50), leader_ballot(), Bytes::from_static(b"answer"));
    let outcome = Outcome::Keys { before, after };
    let notice = Notice { id, outcome, slot, ballot, keys: keys.clone() };
    let effects = harness.receive(
        7,
        ToGateway::Notices {
            learner: learner(7),
            notices: vec![notice],
            format: FormatVersion::FIRST,
        },
    );
    let chosen = Some((slot, ballot));
    assert_eq!(done(&effects), [(id, WriteResult { chosen, keys, ..WriteResult::of(outcome) })]);
}

#[test]
fn key_value_requests_are_sent_separately_because_old_binaries_cannot_read_them() {
    let mut harness = Harness::open();
    let deadline = harness.deadline();
    harness.gateway.submit(at(harness.now), values(&["a"]), None, deadline).unwrap();
    let id = harness.gateway.request(at(harness.now), Bytes::from_static(b"1"), deadline).unwrap();
    harness.gateway.submit(at(harness.now), values(&["b"]), None, deadline).unwrap();
    let effects = harness.flush();
    let format = |effect: &Effect| {
        let Effect::Send(outbound) = effect else { panic!("{effect:?}") };
        let (_, message) = outbound.clone().into_parts();
        Envelope::new(node(GATEWAY), None, message).format()
    };
    let formats: Vec<FormatVersion> = effects.iter().map(format).collect();
    assert_eq!(formats, [FormatVersion::FIRST, FormatVersion::KEYS]);
    let messages = sent(&effects);
    assert_eq!((messages[0].commands.len(), messages[1].commands.len()), (2, 1));
    // The key-value request fails at once. The other commands stay open.
    harness.refuse(&messages[1], &RejectReason::OldPrograms);
    assert_eq!(done(&harness.seen), [(id, not_applied(Some(RejectReason::OldPrograms)))]);
    assert_eq!(harness.gateway.status().in_flight, 2);
}

#[test]
fn a_request_that_old_binaries_refuse_waits_for_its_other_attempts() {
    let mut harness = Harness::open();
    let deadline = harness.deadline();
    let id = harness.gateway.request(at(harness.now), Bytes::from_static(b"1"), deadline).unwrap();
    harness.flush();
    harness.advance(RETRY_MS);
    harness.refuse_last(&RejectReason::OldPrograms);
    assert_eq!(done(&harness.seen), []);
    assert_eq!(done(&harness.advance(TIMEOUT_MS)), [(id, unknown(None))]);
}

#[test]
fn commands_refused_by_a_full_queue_are_not_repeated_at_once() {
    let mut harness = Harness::open();
    harness.write("a");
    let before = sent(&harness.seen).len();
    harness.refuse_last(&RejectReason::Busy);
    harness.advance(RETRY_MS - 1);
    assert_eq!(sent(&harness.seen).len(), before);
    harness.advance(1);
    assert_eq!(sent(&harness.seen).len(), before + 1);
    // If another proposer may lead, the gateway retries soon.
    harness.refuse_last(&RejectReason::NotLeader { leader: None });
    harness.advance(RETRY_MS / 2);
    assert_eq!(sent(&harness.seen).len(), before + 2);
}

// Results for callers.

#[test]
fn a_caller_gets_one_result_when_its_command_is_delivered() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    let effects = harness.notify(id, applied(7));
    assert_eq!(done(&effects), [(id, applied_result(7))]);
    // The other learner sends the same notice.
    assert_eq!(harness.notify(id, applied(7)), []);
    harness.advance(2 * TIMEOUT_MS);
    assert_eq!(done(&harness.seen).len(), 1);
}

#[test]
fn values_that_read_as_false_are_values() {
    let mut harness = Harness::open();
    for text in ["0", "false", "\"\"", "null"] {
        assert_eq!(operations(&harness.write_effects(text)), [write_of(text)]);
        let id = sent(&harness.seen).last().unwrap().commands[0].id;
        assert_eq!(done(&harness.notify(id, applied(1))), [(id, applied_result(1))]);
    }
}

#[test]
fn a_key_travels_in_the_command_and_its_outcome_comes_back() {
    let mut harness = Harness::open();
    let key = Some(IdempotencyKey::of(b"order-7"));
    let (first, last) = (Index::new(3), Index::new(4));
    for (outcome, result) in [
        (Outcome::Repeated { first, last }, WriteResult::of(Outcome::Repeated { first, last })),
        (Outcome::KeyReused, WriteResult::of(Outcome::KeyReused)),
    ] {
        let id = harness
            .gateway
            .submit(at(harness.now), values(&["a"]), key, harness.deadline())
            .unwrap();
        let effects = harness.flush();
        assert_eq!(
            operations(&effects),
            [Operation::Write { key, guards: None, values: values(&["a"]) }]
        );
        assert_eq!(done(&harness.notify(id, outcome)), [(id, result)]);
    }
}

#[test]
fn nobody_waits_longer_than_the_deadline() {
    let mut harness = Harness::new();
    let id = harness.write("a");
    assert_eq!(done(&harness.advance(TIMEOUT_MS - 1)), []);
    // No proposer could be reached, so it is certain that nothing was proposed.
    assert_eq!(done(&harness.advance(1)), [(id, not_applied(None))]);
}

#[test]
fn when_every_attempt_was_refused_it_is_certainly_not_applied() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    let reason = RejectReason::NoQuorum { need: 2, have: 1, missing: [acceptor(5)].into() };
    for _ in 0..TIMEOUT_MS {
        harness.refuse_last(&reason);
        assert_eq!(done(&harness.seen), [], "it tries until the deadline");
        if harness.now + 2 >= TIMEOUT_MS {
            break;
        }
        harness.advance(1);
    }
    let effects = harness.advance(RETRY_MS);
    assert_eq!(done(&effects), [(id, not_applied(Some(reason)))]);
    assert_eq!(harness.gateway.status().in_flight, 0);
}

#[test]
fn no_first_attempt_is_made_just_before_the_deadline() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    harness.refuse_last(&RejectReason::Busy);
    for _ in 0..TIMEOUT_MS - RETRY_MS / 4 {
        harness.advance(1);
        harness.refuse_last(&RejectReason::Busy);
    }
    let effects = harness.advance(RETRY_MS);
    assert_eq!(sent(&effects), []);
    assert_eq!(done(&effects), [(id, not_applied(Some(RejectReason::Busy)))]);
}

#[test]
fn one_unanswered_attempt_makes_the_outcome_unknown() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    harness.advance(RETRY_MS);
    harness.refuse_last(&RejectReason::Busy);
    harness.advance(RETRY_MS / 4);
    harness.refuse_last(&RejectReason::Busy);
    let effects = harness.advance(TIMEOUT_MS);
    assert_eq!(done(&effects), [(id, unknown(Some(RejectReason::Busy)))]);
}

#[test]
fn an_abandoned_attempt_may_still_be_chosen() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    let last = sent(&harness.seen).pop().unwrap();
    let reason = RejectReason::NotLeader { leader: None };
    harness.receive(
        1,
        ToGateway::Abandoned {
            proposer: last.to,
            number: last.number,
            ids: vec![id],
            reason: reason.clone(),
        },
    );
    // From now on, no proposer can be reached.
    for proposer in PROPOSERS {
        harness.step(Input::LinkDown(node(proposer)));
    }
    let effects = harness.advance(TIMEOUT_MS);
    assert_eq!(done(&effects), [(id, unknown(Some(reason)))]);
}

#[test]
fn a_command_with_an_unknown_outcome_is_cancelled_to_settle_it() {
    let (first, last) = (Index::new(7), Index::new(7));
    for (outcome, result) in [
        (Outcome::TargetApplied { first, last }, applied_result(7)),
        (Outcome::TargetNotApplied, not_applied(None)),
        (Outcome::TargetForgotten, WriteResult::of(Outcome::Forgotten)),
    ] {
        let mut harness = Harness::open();
        let id = harness.write("a");
        let effects = harness.advance(TIMEOUT_MS);
        assert_eq!(done(&effects), [(id, unknown(None))]);
        let cancel = sent(&effects).pop().unwrap().commands.pop().unwrap();
        assert_eq!(cancel.operation, Operation::Cancel { target: id });
        assert_eq!(done(&harness.notify(cancel.id, outcome)), [(id, result)]);
        assert_eq!(harness.gateway.status().in_flight, 0);
    }
}

#[test]
fn a_cancellation_that_was_cancelled_itself_says_nothing_about_its_target() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    let effects = harness.advance(TIMEOUT_MS);
    let cancel = sent(&effects).pop().unwrap().commands.pop().unwrap();
    let results = done(&harness.notify(cancel.id, Outcome::NotApplied));
    assert!(results.iter().all(|(other, _)| *other != id), "{results:?}");
    assert_eq!(done(&harness.notify(id, applied(7))), [(id, applied_result(7))]);
}

#[test]
fn a_late_notice_settles_an_unknown_outcome() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    let effects = harness.advance(TIMEOUT_MS);
    let cancel = sent(&effects).pop().unwrap().commands.pop().unwrap();
    assert_eq!(done(&harness.notify(id, applied(7))), [(id, applied_result(7))]);
    let (first, last) = (Index::new(7), Index::new(7));
    let late = harness.notify(cancel.id, Outcome::TargetApplied { first, last });
    assert_eq!(done(&late), []);
}

#[test]
fn after_the_deadline_only_the_cancellation_is_repeated() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    harness.advance(TIMEOUT_MS);
    let mut after = harness.advance(10 * RETRY_MS);
    after.extend(harness.announce_leader(6, 2));
    let operations = operations(&after);
    assert!(operations.len() > 5);
    assert!(operations.iter().all(|it| *it == Operation::Cancel { target: id }));
}

#[test]
fn a_command_cancelled_elsewhere_is_not_applied() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    let effects = harness.notify(id, Outcome::NotApplied);
    assert_eq!(done(&effects), [(id, not_applied(None))]);
}

#[test]
fn a_caller_can_settle_any_command_or_gets_a_timeout() {
    let mut harness = Harness::open();
    let target = command_id(77, 3);
    let id = harness.gateway.cancel(at(harness.now), target, harness.deadline()).unwrap();
    assert_eq!(operations(&harness.flush()), [Operation::Cancel { target }]);
    let effects = harness.notify(id, Outcome::TargetNotApplied);
    assert_eq!(done(&effects), [(id, WriteResult::of(Outcome::TargetNotApplied))]);
    let id = harness.gateway.cancel(at(harness.now), target, harness.deadline()).unwrap();
    harness.flush();
    assert_eq!(done(&harness.advance(TIMEOUT_MS)), [(id, unknown(None))]);
    assert_eq!(harness.gateway.status().in_flight, 0);
}

#[test]
fn with_too_many_open_commands_the_next_one_is_refused() {
    let mut harness = Harness::open();
    let ids: Vec<_> = (0..IN_FLIGHT_MAX).map(|_| harness.write("a")).collect();
    let full = Err(InFlightError(IN_FLIGHT_MAX));
    assert_eq!(harness.gateway.submit(at(0), values(&["b"]), None, at(9)), full);
    assert_eq!(harness.gateway.cancel(at(0), ids[0], at(9)), full);
    assert_eq!(harness.flush(), []);
    harness.notify(ids[2], applied(1));
    assert!(harness.gateway.submit(at(0), values(&["b"]), None, at(9)).is_ok());
}

// Finding the leader.

#[test]
fn a_new_leader_gets_everything_that_is_open_at_once() {
    let mut harness = Harness::open();
    let ids = ["a", "b", "c"].map(|text| harness.write(text));
    harness.notify(ids[1], applied(1));
    let messages = sent(&harness.announce_leader(6, 2));
    assert_eq!(messages.len(), 1);
    assert_eq!(messages[0].to, proposer(2));
    let resent_ids: Vec<_> = messages[0].commands.iter().map(|it| it.id).collect();
    assert_eq!(resent_ids, [ids[0], ids[2]]);
    // The leader repeats its announcement with every heartbeat, and a former leader may do so too.
    assert_eq!(harness.announce_leader(6, 2), []);
    assert_eq!(harness.announce_leader(5, 1), []);
}

#[test]
fn only_the_leader_itself_says_that_it_leads() {
    let mut harness = Harness::open();
    let ballot = ballot(9, 2);
    harness.receive(3, ToGateway::Leading { ballot, format: FormatVersion::FIRST });
    assert_eq!(harness.gateway.status().leader, Some(leader_ballot()));
}

#[test]
fn a_broken_link_to_the_leader_sends_the_open_commands_to_another_soon() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    harness.step(Input::LinkDown(node(1)));
    assert_eq!(harness.gateway.status().leader, None);
    let again = sent(&harness.advance(RETRY_MS / 4));
    assert_eq!(again.len(), 1);
    assert_ne!(again[0].to, proposer(1));
    assert_eq!(again[0].commands[0].id, id);
}

#[test]
fn without_a_leader_the_reachable_proposers_are_tried_in_turn() {
    let mut harness = Harness::open();
    harness.step(Input::LinkDown(node(1)));
    harness.write("a");
    harness.advance(4 * RETRY_MS);
    let asked: Vec<_> = sent(&harness.seen).iter().map(|it| it.to).collect();
    assert!(asked.windows(2).all(|it| it[0] != it[1]));
    assert!(!asked.contains(&proposer(1)));
}

#[test]
fn a_former_leader_is_forgotten_but_a_busy_one_is_not() {
    let mut harness = Harness::open();
    harness.write("a");
    harness.refuse_last(&RejectReason::Busy);
    assert_eq!(harness.gateway.status().leader, Some(leader_ballot()));
    harness.advance(RETRY_MS / 4);
    harness.refuse_last(&RejectReason::NotLeader { leader: Some(proposer(2)) });
    assert_eq!(harness.gateway.status().leader, None);
}

#[test]
fn two_followers_cannot_pass_a_command_back_and_forth_for_ever() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    for _ in 0..TIMEOUT_MS {
        let last = sent(&harness.seen).pop().unwrap();
        let other = if last.to == proposer(1) { proposer(2) } else { proposer(1) };
        harness.refuse_last(&RejectReason::NotLeader { leader: Some(other) });
        harness.advance(1);
    }
    // There is a pause before each attempt, and the attempts end.
    let attempts = u64::try_from(sent(&harness.seen).len()).unwrap();
    assert!(attempts <= TIMEOUT_MS / (RETRY_MS / 8) + 1, "{attempts}");
    let outcomes = done(&harness.seen).into_iter().map(|(id, answer)| (id, answer.outcome));
    assert_eq!(outcomes.collect::<Vec<_>>(), [(id, Outcome::NotApplied)]);
}

// Eviction.

#[test]
fn a_command_sent_once_is_sent_again_after_its_session_was_evicted() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    let effects = harness.notify(id, Outcome::Refused);
    assert_eq!(events(&effects), [Event::SessionEvicted]);
    assert_eq!(operations(&effects), [Operation::Open]);
    let effects = harness.notify_opened();
    let again = sent(&effects).pop().unwrap().commands.pop().unwrap();
    assert_ne!(again.id.session, id.session);
    assert_eq!(again.operation, write_of("a"));
    // The caller gets the result under the id that it knows.
    assert_eq!(done(&harness.notify(again.id, applied(1))), [(id, applied_result(1))]);
}

#[test]
fn a_command_sent_more_than_once_may_have_been_applied_before_the_eviction() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    harness.advance(RETRY_MS);
    assert_eq!(
        done(&harness.notify(id, Outcome::Refused)),
        [(id, WriteResult::of(Outcome::Forgotten))]
    );
}

#[test]
fn a_refused_command_with_an_unknown_outcome_is_not_applied() {
    let mut harness = Harness::open();
    // The command's only attempt has no reply yet when the caller's deadline passes.
    let id = harness
        .gateway
        .submit(at(harness.now), values(&["a"]), None, at(harness.now + RETRY_MS / 2))
        .unwrap();
    harness.flush();
    assert_eq!(done(&harness.advance(RETRY_MS / 2)), [(id, unknown(None))]);
    let effects = harness.notify(id, Outcome::Refused);
    assert_eq!(done(&effects), [(id, not_applied(None))]);
    let mut after = harness.notify_opened();
    after.extend(harness.advance(5 * RETRY_MS));
    assert!(!operations(&after).contains(&write_of("a")), "it was told as not applied");
    assert_eq!(done(&after), []);
}

#[test]
fn a_cancellation_continues_in_the_next_session() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    let effects = harness.advance(TIMEOUT_MS);
    let cancel = sent(&effects).pop().unwrap().commands.pop().unwrap();
    harness.advance(RETRY_MS);
    harness.notify(cancel.id, Outcome::Refused);
    let effects = harness.notify_opened();
    let again = sent(&effects).pop().unwrap().commands.pop().unwrap();
    assert_eq!(again.operation, Operation::Cancel { target: id });
    let effects = harness.notify(again.id, Outcome::TargetForgotten);
    assert_eq!(done(&effects), [(id, WriteResult::of(Outcome::Forgotten))]);
}

#[test]
fn outcomes_of_another_session_are_not_mistaken_for_its_own() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    let foreign_id = CommandId { session: SessionId(uuid::Uuid::from_u128(3)), ..id };
    assert_eq!(harness.notify(foreign_id, applied(9)), []);
    assert_eq!(harness.gateway.status().in_flight, 1);
}

// Random events.

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn callers_get_the_outcomes_that_the_log_has(
        incidents in prop::collection::vec(any_incident(), 1..60),
    ) {
        let mut world = World::new();
        for incident in incidents {
            world.apply(incident);
        }
        world.settle();
        for (id, results) in &world.results {
            let applied = world.applied.iter().filter(|it| *it == &world.written[id]).count();
            prop_assert!(applied <= 1, "{id} was applied {applied} times");
            let last = results.last().unwrap();
            let before = &results[..results.len() - 1];
            prop_assert!(
                before.len() <= 1 && before.iter().all(|it| it.outcome == Outcome::Unknown),
                "{results:?}"
            );
            if last.outcome != Outcome::Forgotten {
                let is_applied = matches!(last.outcome, Outcome::Applied { .. });
                prop_assert!(is_applied || last.outcome == Outcome::NotApplied, "{last:?}");
                prop_assert_eq!(applied, usize::from(is_applied));
            }
        }
        prop_assert_eq!(world.results.len(), world.written.len(), "everyone is answered");
    }
}

/// A random event for the gateway or its messages. A `usize` selects one of the messages in flight.
#[derive(Debug, Clone, Copy)]
enum Incident {
    Write,
    Wait(u64),
    Elect(u64),
    Refuse(usize),
    Abandon(usize),
    /// The message is chosen. `is_notified` says whether the gateway receives the notices.
    Choose {
        message: usize,
        is_notified: bool,
    },
    /// Another gateway writes, which ages this gateway's session.
    OthersWrite,
}

fn any_incident() -> impl Strategy<Value = Incident> {
    prop_oneof![
        3 => Just(Incident::Write),
        3 => (1..2 * RETRY_MS).prop_map(Incident::Wait),
        1 => (1..=3_u64).prop_map(Incident::Elect),
        2 => (0..8_usize).prop_map(Incident::Refuse),
        1 => (0..8_usize).prop_map(Incident::Abandon),
        3 => (0..8_usize, any::<bool>())
            .prop_map(|(message, is_notified)| Incident::Choose { message, is_notified }),
        1 => Just(Incident::OthersWrite),
    ]
}

/// A gateway, a state machine that evicts sessions quickly, and messages with arbitrary delays.
struct World {
    harness: Harness,
    log: StateMachine,
    round: u64,
    /// How many of the gateway's effects have been processed.
    collected: usize,
    in_flight_messages: Vec<Sent>,
    written: BTreeMap<CommandId, String>,
    applied: Vec<String>,
    results: BTreeMap<CommandId, Vec<WriteResult>>,
}

impl World {
    fn new() -> Self {
        let mut harness = Harness::new();
        harness.step(Input::Proposers(proposers()));
        for id in PROPOSERS {
            harness.step(Input::LinkUp(node(id)));
        }
        let limits = LogLimits { idempotency_window: 1, session_window: 3, sessions_max: 3 };
        let mut world = Self {
            harness,
            log: StateMachine::new(limits),
            round: 5,
            collected: 0,
            in_flight_messages: Vec::new(),
            written: BTreeMap::new(),
            applied: Vec::new(),
            results: BTreeMap::new(),
        };
        world.collect_effects();
        world
    }

    fn apply(&mut self, incident: Incident) {
        match incident {
            Incident::Write => {
                let text = format!("value {}", self.written.len());
                let deadline = at(self.harness.now + TIMEOUT_MS / 4);
                let taken = self.harness.gateway.submit(
                    at(self.harness.now),
                    values(&[&text]),
                    None,
                    deadline,
                );
                if let Ok(id) = taken {
                    self.written.insert(id, text);
                    self.harness.flush();
                }
            }
            Incident::Wait(ms) => drop(self.harness.advance(ms)),
            Incident::Elect(id) => {
                self.round += 1;
                self.harness.announce_leader(self.round, id);
            }
            Incident::Refuse(message) if message < self.in_flight_messages.len() => {
                let message = self.in_flight_messages.remove(message);
                self.harness.refuse(&message, &RejectReason::Busy);
            }
            Incident::Abandon(message) if message < self.in_flight_messages.len() => {
                let Sent { to: proposer, number, ref commands } = self.in_flight_messages[message];
                let ids = commands.iter().map(|it| it.id).collect();
                let reason = RejectReason::NotLeader { leader: None };
                let id = u64::from(proposer.node().get());
                self.harness.receive(id, ToGateway::Abandoned { proposer, number, ids, reason });
            }
            Incident::Choose { message, is_notified }
                if message < self.in_flight_messages.len() =>
            {
                let message = self.in_flight_messages.remove(message);
                self.choose(&message.commands, is_notified);
            }
            Incident::Refuse(_) | Incident::Abandon(_) | Incident::Choose { .. } => {}
            Incident::OthersWrite => {
                self.choose(&[open(999), write(999, self.log.slot().get(), &["theirs"; 3])], false);
            }
        }
        self.collect_effects();
    }

    fn choose(&mut self, commands: &[Command], is_notified: bool) {
        let before = self.log.index();
        let slot = self.log.slot().next();
        let delivered = self.log.deliver(slot, leader_ballot(), Batch::of(commands)).unwrap();
        let mut next = before.next();
        for (command, delivery) in commands.iter().zip(&delivered.deliveries) {
            if let (Operation::Write { values, .. }, Outcome::Applied { first, last }) =
                (&command.operation, delivery.outcome)
                && first == next
            {
                next = last.next();
                self.applied.push(String::from_utf8(values[0].to_vec()).unwrap());
            }
        }
        for delivery in delivered.deliveries.into_iter().filter(|_| is_notified) {
            self.harness.notify(delivery.id, delivery.outcome);
        }
    }

    /// Delivers all messages, until all outcomes are known.
    fn settle(&mut self) {
        for _ in 0..100 {
            for message in std::mem::take(&mut self.in_flight_messages) {
                self.choose(&message.commands, true);
            }
            self.harness.advance(RETRY_MS);
            self.collect_effects();
        }
        assert_eq!(self.harness.gateway.status().in_flight, 0, "nothing stays open for ever");
    }

    /// Records what the gateway has done since the last call.
    fn collect_effects(&mut self) {
        let new_effects = self.harness.seen[self.collected..].to_vec();
        self.collected = self.harness.seen.len();
        self.in_flight_messages.extend(sent(&new_effects));
        for (id, result) in done(&new_effects) {
            self.results.entry(id).or_default().push(result);
        }
    }
}

// Settings that change.

#[test]
fn a_shorter_retry_time_applies_to_waiting_commands() {
    let mut harness = Harness::open();
    let retry = Duration::from_secs(60);
    harness.step(Input::Settings(GatewaySettings { retry, ..config().settings }));
    let id = harness.write("patient");
    harness.seen.clear();
    harness.advance(RETRY_MS);
    assert_eq!(sent(&harness.seen), []);
    harness.step(Input::Settings(config().settings));
    let again = sent(&harness.advance(RETRY_MS));
    assert_eq!(again.len(), 1);
    assert_eq!(again[0].commands[0].id, id);
}

#[test]
fn a_lower_limit_keeps_open_commands_and_refuses_new_ones() {
    let mut harness = Harness::open();
    let ids = [harness.write("one"), harness.write("two")];
    harness.step(Input::Settings(GatewaySettings { in_flight_max: 2, ..config().settings }));
    let deadline = harness.deadline();
    let refused = harness.gateway.submit(at(harness.now), values(&["three"]), None, deadline);
    assert_eq!(refused, Err(InFlightError(2)));
    for (index, id) in (1..).zip(ids) {
        assert_eq!(done(&harness.notify(id, applied(index))), [(id, applied_result(index))]);
    }
}

// Large values.

#[test]
fn a_held_write_that_has_failed_is_reported_as_overload_for_a_while() {
    let mut harness = Harness::open();
    let long = "1".repeat(harness.gateway.window.free_bytes());
    let [_, _] = [(); 2].map(|()| harness.write(&long));
    assert_eq!(harness.gateway.backlog(at(harness.now)), None);
    while !harness.gateway.held_writes.is_empty() {
        harness.announce_leader(6, 2);
        harness.advance(100);
    }
    assert!(harness.gateway.backlog(at(harness.now)).is_some());
    assert_eq!(harness.gateway.backlog(at(harness.now + 10_000)), None);
}

#[test]
fn large_writes_are_sent_when_those_before_them_are_answered() {
    let mut harness = Harness::open();
    let long = "1".repeat(harness.gateway.window.free_bytes() / 8 * 3);
    let ids: Vec<CommandId> = (0..4).map(|_| harness.write(&long)).collect();
    let last = harness.write("2");
    let names = |effects: &[Effect]| -> Vec<CommandId> {
        sent(effects).iter().flat_map(|it| &it.commands).map(|it| it.id).collect()
    };
    assert_eq!(names(&harness.seen), ids[..2]);
    // A new leader gets the same commands and no others.
    assert_eq!(names(&harness.announce_leader(6, 2)), ids[..2]);
    assert_eq!(names(&harness.notify(ids[0], applied(1))), [ids[2]]);
    assert_eq!(names(&harness.notify(ids[1], applied(2))), [ids[3], last]);
    for id in [ids[2], ids[3], last] {
        assert_eq!(done(&harness.notify(id, applied(4))), [(id, applied_result(4))]);
    }
    assert_eq!((harness.gateway.window.bytes(), harness.gateway.held_writes.len()), (0, 0));
}

#[test]
fn a_large_write_that_was_never_sent_is_certainly_not_applied() {
    let mut harness = Harness::open();
    let long = "1".repeat(harness.gateway.window.free_bytes());
    let (sent_one, held) = (harness.write(&long), harness.write(&long));
    let results = done(&harness.advance(TIMEOUT_MS));
    assert!(results.contains(&(sent_one, unknown(None))), "{results:?}");
    assert!(results.contains(&(held, not_applied(Some(RejectReason::Busy)))));
    // The first write's bytes may be in flight until its cancellation is delivered.
    let cancellation = sent(&harness.seen).last().unwrap().commands.last().unwrap().id;
    assert!(sent(&harness.write_effects("1")).is_empty());
    let next = harness.notify(cancellation, Outcome::TargetNotApplied);
    assert!(operations(&next).iter().any(|it| matches!(it, Operation::Write { .. })));
}

#[test]
fn a_waiting_large_write_is_not_sent_just_before_its_deadline() {
    let mut harness = Harness::open();
    let long = "1".repeat(harness.gateway.window.free_bytes());
    let (first, held) = (harness.write(&long), harness.write(&long));
    harness.advance(TIMEOUT_MS - RETRY_MS / 8);
    let effects = harness.notify(first, applied(1));
    assert!(sent(&effects).is_empty());
    assert_eq!(done(&effects)[1..], [(held, not_applied(Some(RejectReason::Busy)))]);
}

#[test]
fn a_large_write_is_sent_again_less_and_less_often() {
    let mut harness = Harness::open();
    let long = values(&[&"1".repeat(RETRY_BACKOFF_ABOVE_BYTES + 1)]);
    harness.gateway.submit(at(0), long, None, at(100 * RETRY_MS)).unwrap();
    harness.flush();
    let [early, late] = [(); 2].map(|()| sent(&harness.advance(32 * RETRY_MS)).len());
    assert!(early > late && late == 2, "{early} and {late}");
}

#[test]
fn with_too_many_unanswered_attempts_the_outcome_stays_unknown() {
    let mut harness = Harness::open();
    let deadline = at(100 * RETRY_MS);
    let id = harness.gateway.submit(at(0), values(&["a"]), None, deadline).unwrap();
    harness.flush();
    harness.advance(90 * RETRY_MS);
    let attempts = sent(&harness.seen);
    assert!(attempts.len() > 2 * TRACKED_ATTEMPTS_MAX);
    assert_eq!(
        harness.gateway.open_commands[&id.sequence].outstanding_attempts.len(),
        TRACKED_ATTEMPTS_MAX
    );
    for attempt in &attempts {
        harness.refuse(attempt, &RejectReason::Busy);
    }
    let results = done(&harness.advance(10 * RETRY_MS));
    assert_eq!(results, [(id, unknown(Some(RejectReason::Busy)))]);
}

// Cut off from every leader.

#[test]
fn a_gateway_without_a_leader_refuses_writes_until_the_next_heartbeat() {
    let mut harness = Harness::with_election_timeout();
    harness.advance_with_heartbeats(3_000);
    harness.advance(1_499);
    assert!(!harness.gateway.is_cut_off(), "a failover may take this long");
    harness.advance(1);
    assert!(harness.gateway.is_cut_off());
    let refused = harness.write("a");
    assert_eq!(done(&harness.seen), [(refused, not_applied(None))]);
    harness.announce_leader(6, 2);
    assert!(!harness.gateway.is_cut_off());
    assert_ne!(harness.write("b"), refused);
    assert_eq!(operations(&harness.seen), [write_of("b")]);
}

#[test]
fn a_longer_election_timeout_allows_a_longer_silence() {
    let mut harness = Harness::open();
    harness.step(Input::ElectionTimeout(Duration::from_secs(2)));
    harness.advance(5_999);
    assert!(!harness.gateway.is_cut_off());
    harness.advance(1);
    assert!(harness.gateway.is_cut_off());
}

#[test]
fn a_gateway_whose_process_was_paused_is_not_cut_off() {
    let mut harness = Harness::with_election_timeout();
    harness.now += 60_000;
    harness.advance(1_000);
    assert!(!harness.gateway.is_cut_off());
}

#[test]
fn heartbeats_count_only_while_a_link_or_a_relay_leads_back() {
    let mut harness = Harness::with_election_timeout();
    harness.step(Input::LinkDown(node(1)));
    harness.advance_with_heartbeats(1_500);
    assert!(harness.gateway.is_cut_off());
    harness.step(Input::Detour(Some(node(1))));
    harness.advance_with_heartbeats(50);
    assert!(!harness.gateway.is_cut_off());
}

#[test]
fn a_refusal_names_the_cause_that_the_proposers_give() {
    let mut harness = Harness::with_election_timeout();
    let asked = sent(&harness.advance(1_500)).pop().unwrap();
    assert_eq!(asked.commands, []);
    let no_quorum = RejectReason::NoQuorum { need: 2, have: 0, missing: acceptors() };
    harness.refuse(&asked, &no_quorum);
    let refused = harness.write("a");
    assert_eq!(done(&harness.seen), [(refused, not_applied(Some(no_quorum)))]);
}

#[test]
fn writes_wait_for_a_cluster_that_may_be_starting() {
    let mut harness = Harness::new();
    harness.step(Input::ElectionTimeout(Duration::from_millis(300)));
    harness.advance(4_999);
    assert!(harness.gateway.is_cut_off() && !harness.gateway.refuses_writes());
    harness.advance(1);
    assert!(harness.gateway.refuses_writes());
}

#[test]
fn commands_are_sent_again_as_soon_as_the_leader_can_be_reached() {
    for input in [Input::LinkUp(node(1)), Input::Detour(Some(node(1)))] {
        let mut harness = Harness::new();
        assert_eq!(
            operations(&harness.announce_leader(5, 1)),
            [Operation::Open],
            "no link takes it"
        );
        assert_eq!(operations(&harness.step(input.clone())), [Operation::Open]);
        assert_eq!(harness.step(input), []);
    }
}

#[test]
fn a_command_that_is_too_large_for_the_leader_is_not_sent_again() {
    let mut harness = Harness::open();
    let id = harness.write("a");
    harness.refuse_last(&RejectReason::TooLarge);
    assert_eq!(done(&harness.seen), [(id, not_applied(Some(RejectReason::TooLarge)))]);
    assert_eq!(harness.advance(TIMEOUT_MS), []);
    assert_eq!(harness.gateway.status().leader, Some(leader_ballot()));
}

// Helpers.

/// The gateway under test, which runs on node 9. `seen` collects all its effects.
struct Harness {
    gateway: Gateway,
    now: u64,
    seen: Vec<Effect>,
}

/// A message to a proposer, with its decoded commands.
#[derive(Debug, PartialEq)]
struct Sent {
    to: ProposerId,
    number: u64,
    commands: Vec<Command>,
}

impl Harness {
    /// A gateway that does not know any other node yet.
    fn new() -> Self {
        let gateway = Gateway::new(config(), at(0), [7; 32]).with_tags();
        Self { gateway, now: 0, seen: Vec::new() }
    }

    /// A gateway with an open session, whose leader is proposer 1.
    fn open() -> Self {
        let mut harness = Self::new();
        harness.step(Input::Proposers(proposers()));
        for id in PROPOSERS {
            harness.step(Input::LinkUp(node(id)));
        }
        harness.announce_leader(5, 1);
        harness.notify_opened();
        harness.seen.clear();
        harness
    }

    /// Like [`Harness::open`], with an election timeout of 300 ms.
    fn with_election_timeout() -> Self {
        let mut harness = Self::open();
        harness.step(Input::ElectionTimeout(Duration::from_millis(300)));
        harness
    }

    /// Lets `ms` milliseconds pass, with regular heartbeats from proposer 1.
    fn advance_with_heartbeats(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            self.advance(50);
            self.announce_leader(5, 1);
        }
    }

    fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut out = Vec::new();
        self.gateway.step(at(self.now), input, &mut out);
        self.gateway.flush(at(self.now), &mut out);
        self.seen.extend(out.clone());
        out
    }

    fn flush(&mut self) -> Vec<Effect> {
        let mut out = Vec::new();
        self.gateway.flush(at(self.now), &mut out);
        self.seen.extend(out.clone());
        out
    }

    fn receive(&mut self, from: u64, message: ToGateway) -> Vec<Effect> {
        let epoch = Some(epoch().id());
        self.step(Input::Received { from: node(from), epoch, message })
    }

    /// Lets `ms` milliseconds pass, and returns the effects of the timers that fire.
    fn advance(&mut self, ms: u64) -> Vec<Effect> {
        let mut out = Vec::new();
        for _ in 0..ms {
            self.now += 1;
            if self.gateway.deadline().is_some_and(|due| due <= at(self.now)) {
                self.gateway.tick(at(self.now), &mut out);
                self.gateway.flush(at(self.now), &mut out);
            }
        }
        self.seen.extend(out.clone());
        out
    }

    fn deadline(&self) -> Instant {
        at(self.now + TIMEOUT_MS)
    }

    /// A caller writes a value, and waits for `TIMEOUT_MS`.
    fn write(&mut self, text: &str) -> CommandId {
        let deadline = self.deadline();
        let id = self.gateway.submit(at(self.now), values(&[text]), None, deadline).unwrap();
        self.flush();
        id
    }

    /// Writes a value, and returns the effects instead of the id.
    fn write_effects(&mut self, text: &str) -> Vec<Effect> {
        let before = self.seen.len();
        self.write(text);
        self.seen[before..].to_vec()
    }

    fn lowest_open_of_next(&mut self) -> Sequence {
        sent(&self.write_effects("next"))[0].commands[0].lowest_open
    }

    /// Delivers the announcement that proposer `id` leads in `round`.
    fn announce_leader(&mut self, round: u64, id: u64) -> Vec<Effect> {
        let ballot = ballot(round, id);
        self.receive(id, ToGateway::Leading { ballot, format: FormatVersion::FIRST })
    }

    /// A learner reports the outcome of a command.
    fn notify(&mut self, command_id: CommandId, outcome: Outcome) -> Vec<Effect> {
        let (slot, ballot, keys) = (slot(50), leader_ballot(), Bytes::new());
        let notice = Notice { id: command_id, outcome, slot, ballot, keys };
        self.receive(
            7,
            ToGateway::Notices {
                learner: learner(7),
                notices: vec![notice],
                format: FormatVersion::FIRST,
            },
        )
    }

    /// A learner reports that the newest session is open.
    fn notify_opened(&mut self) -> Vec<Effect> {
        let opens = sent(&self.seen).into_iter().flat_map(|it| it.commands);
        let open = opens.filter(|it| it.operation == Operation::Open).last().unwrap();
        self.notify(open.id, Outcome::Opened)
    }

    /// The proposer refuses the newest message.
    fn refuse_last(&mut self, reason: &RejectReason) {
        if let Some(last) = sent(&self.seen).pop() {
            self.refuse(&last, reason);
        }
    }

    fn refuse(&mut self, message: &Sent, reason: &RejectReason) {
        let ids = message.commands.iter().map(|it| it.id).collect();
        let id = u64::from(message.to.node().get());
        let (proposer, number, reason) = (message.to, message.number, reason.clone());
        self.receive(id, ToGateway::Refused { proposer, number, ids, reason });
    }
}

fn config() -> GatewayConfig {
    GatewayConfig {
        me: node(GATEWAY),
        settings: GatewaySettings {
            retry: Duration::from_millis(RETRY_MS),
            in_flight_max: IN_FLIGHT_MAX,
            message_bytes_max: MESSAGE_BYTES_MAX,
        },
    }
}

fn leader_ballot() -> Ballot {
    ballot(5, 1)
}

fn write_of(text: &str) -> Operation {
    Operation::Write { key: None, guards: None, values: values(&[text]) }
}

fn applied(index: u64) -> Outcome {
    Outcome::Applied { first: Index::new(index), last: Index::new(index) }
}

fn applied_result(index: u64) -> WriteResult {
    let index = Index::new(index);
    let outcome = Outcome::Applied { first: index, last: index };
    WriteResult { chosen: Some((slot(50), leader_ballot())), ..WriteResult::of(outcome) }
}

fn not_applied(reason: Option<RejectReason>) -> WriteResult {
    WriteResult { reason, ..WriteResult::of(Outcome::NotApplied) }
}

fn unknown(reason: Option<RejectReason>) -> WriteResult {
    WriteResult { reason, ..WriteResult::of(Outcome::Unknown) }
}

fn sent(effects: &[Effect]) -> Vec<Sent> {
    let submit = |effect: &Effect| {
        if let Effect::Send(Outbound::Proposer(to, ToProposer::Submit { number, commands, .. })) =
            effect
        {
            let read = |it: &Submission| {
                let command = Command::decode(it.command.clone()).unwrap();
                assert_eq!(command.id, it.id);
                command
            };
            let commands = commands.iter().map(read).collect();
            Some(Sent { to: *to, number: *number, commands })
        } else {
            None
        }
    };
    effects.iter().filter_map(submit).collect()
}

fn operations(effects: &[Effect]) -> Vec<Operation> {
    sent(effects).into_iter().flat_map(|it| it.commands).map(|it| it.operation).collect()
}

fn events(effects: &[Effect]) -> Vec<Event> {
    let event = |effect: &Effect| {
        if let Effect::Event(event) = effect { Some(event.clone()) } else { None }
    };
    effects.iter().filter_map(event).collect()
}

/// Returns the results for callers among `effects`.
fn done(effects: &[Effect]) -> Vec<(CommandId, WriteResult)> {
    let result = |effect: &Effect| {
        if let Effect::Done { id, answer } = effect { Some((*id, answer.clone())) } else { None }
    };
    effects.iter().filter_map(result).collect()
}
