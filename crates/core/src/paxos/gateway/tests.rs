//! Tests of the gateway: the results that its callers get, and that `not applied` is always true.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;

use super::{
    ATTEMPTS_MAX, Effect, Gateway, GatewayConfig, GatewaySettings, InFlightError, Input,
    LARGE_BYTES, WriteResult,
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

const RETRY: u64 = 100;
const IN_FLIGHT: usize = 5;
const MESSAGE_BYTES: usize = 300;
const TIMEOUT: u64 = 1_000;

// Each command keeps its id.

#[test]
fn the_session_is_opened_before_any_write_is_sent() {
    let mut lab = Lab::new();
    lab.write("a");
    let opened = lab.lead(5, 1);
    assert_eq!(operations(&opened), [Operation::Open]);
    assert_eq!(sent(&lab.write_now("b")), []);
    let id = sent(&lab.seen)[0].commands[0].id;
    let told = lab.notify(id, Outcome::Opened);
    assert_eq!(events(&told), [Event::SessionOpened]);
    assert_eq!(operations(&told), [write_of("a"), write_of("b")]);
}

#[test]
fn the_command_that_opens_a_session_is_never_sent_twice() {
    let mut lab = Lab::new();
    let id = lab.write("a");
    lab.lead(5, 1);
    lab.refuse_last(&RejectReason::Busy);
    lab.pass(20 * RETRY);
    let opens: Vec<_> = sent(&lab.seen).iter().map(|it| it.commands[0].id).collect();
    assert_eq!(opens[0], opens[1], "the first was refused, so no copy of it can be chosen");
    let distinct: BTreeSet<_> = opens[1..].iter().collect();
    assert_eq!(distinct.len(), opens.len() - 1);
    // The waits get longer, so that a slow cluster can answer one of them in time.
    assert!((4..8).contains(&opens.len()), "{}", opens.len());
    assert_eq!(lab.notify(opens[2], Outcome::Opened), []);
    let later_id = lab.write("b");
    let told = lab.notify_opened();
    let ids: Vec<_> = sent(&told)[0].commands.iter().map(|it| it.id).collect();
    assert_eq!(ids, [CommandId { session: opens[opens.len() - 1].session, ..later_id }]);
    assert_eq!(id.session, opens[0].session);
}

#[test]
fn a_caller_sees_the_same_id_even_if_the_session_changes() {
    let mut lab = Lab::new();
    let caller_id = lab.write("a");
    lab.lead(5, 1);
    // The attempt to open the session gets no reply in time, so the gateway opens another session.
    lab.pass(RETRY);
    let opened = sent(&lab.seen).pop().unwrap().commands.pop().unwrap();
    let effects = lab.notify_opened();
    let command = sent(&effects).pop().unwrap().commands.pop().unwrap();
    assert_eq!(command.id.session, opened.id.session);
    assert_ne!(command.id, caller_id);
    assert_eq!(command.id.request_id(), caller_id);
    assert_eq!(done(&lab.notify(command.id, applied(1))), [(caller_id, applied_answer(1))]);
    assert_eq!(lab.write("b").session, caller_id.session);
}

#[test]
fn the_opening_command_has_the_lowest_open_sequence() {
    let mut lab = Lab::open();
    let first = lab.write("a");
    lab.notify(first, applied(1));
    let second = lab.write("b");
    let told = lab.notify(second, Outcome::Refused);
    let opening = sent(&told).pop().unwrap().commands.pop().unwrap();
    assert_eq!((opening.operation, opening.lowest_open), (Operation::Open, second.sequence));
}

#[test]
fn every_retry_has_the_same_id() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    lab.pass(3 * RETRY);
    let attempts = sent(&lab.seen);
    assert_eq!(attempts.len(), 4);
    assert!(attempts.iter().all(|it| it.commands[0].id == id));
    assert!(attempts.windows(2).all(|it| it[0].number < it[1].number));
}

#[test]
fn a_restarted_gateway_has_another_session() {
    let sessions = [[1; 32], [2; 32]].map(|seed| {
        let mut gateway = Gateway::new(config(), at(0), seed).with_tags();
        gateway.submit(at(0), values(&["a"]), None, at(TIMEOUT)).unwrap().session
    });
    assert_ne!(sessions[0], sessions[1]);
}

#[test]
fn a_command_carries_the_lowest_sequence_still_open() {
    let mut lab = Lab::open();
    let ids = ["a", "b", "c"].map(|text| lab.write(text));
    lab.notify(ids[1], applied(1));
    assert_eq!(lab.lowest_open_of_next(), ids[0].sequence);
    lab.notify(ids[0], applied(2));
    assert_eq!(lab.lowest_open_of_next(), ids[2].sequence);
}

#[test]
fn many_commands_are_one_message_up_to_its_bytes_and_one_always_fits() {
    let mut lab = Lab::new();
    let huge = "x".repeat(2 * MESSAGE_BYTES);
    for text in ["a", "b", &huge, "c"] {
        lab.write(text);
    }
    lab.lead(5, 1);
    let told = lab.notify_opened();
    let sizes: Vec<_> = sent(&told).iter().map(|it| it.commands.len()).collect();
    assert_eq!(sizes, [2, 1, 1], "the longest fits a frame alone, and perhaps with nothing else");
}

#[test]
fn the_results_from_one_slot_are_one_event() {
    let mut lab = Lab::open();
    let slots = [50, 50, 51];
    let notices = slots.map(|number| Notice {
        id: lab.write("a"),
        outcome: applied(1),
        slot: slot(number),
        ballot: leader_ballot(),
        keys: Bytes::new(),
    });
    let told = lab.hear(7, ToGateway::Notices { learner: learner(7), notices: notices.to_vec() });
    assert_eq!(done(&told).len(), 3);
    let answered = |number| Event::Answered { slot: slot(number), ballot: leader_ballot() };
    assert_eq!(events(&told), [answered(50), answered(51)]);
}

#[test]
fn a_key_value_request_returns_its_result() {
    let mut lab = Lab::open();
    let (request, deadline) = (Bytes::from_static(b"request"), lab.deadline());
    let id = lab.gateway.request(at(lab.now), request.clone(), deadline).unwrap();
    assert_eq!(operations(&lab.flush()), [Operation::Keys { request }]);
    let (before, after) = (Revision::new(1), Revision::new(2));
    let (slot, ballot, keys) = (slot(50), leader_ballot(), Bytes::from_static(b"answer"));
    let outcome = Outcome::Keys { before, after };
    let notice = Notice { id, outcome, slot, ballot, keys: keys.clone() };
    let told = lab.hear(7, ToGateway::Notices { learner: learner(7), notices: vec![notice] });
    let chosen = Some((slot, ballot));
    assert_eq!(done(&told), [(id, WriteResult { chosen, keys, ..WriteResult::of(outcome) })]);
}

#[test]
fn key_value_requests_are_sent_separately_because_old_binaries_cannot_read_them() {
    let mut lab = Lab::open();
    let deadline = lab.deadline();
    lab.gateway.submit(at(lab.now), values(&["a"]), None, deadline).unwrap();
    let id = lab.gateway.request(at(lab.now), Bytes::from_static(b"1"), deadline).unwrap();
    lab.gateway.submit(at(lab.now), values(&["b"]), None, deadline).unwrap();
    let told = lab.flush();
    let format = |effect: &Effect| {
        let Effect::Send(outbound) = effect else { panic!("{effect:?}") };
        let (_, message) = outbound.clone().into_parts();
        Envelope::new(node(GATEWAY), None, message).format()
    };
    let formats: Vec<FormatVersion> = told.iter().map(format).collect();
    assert_eq!(formats, [FormatVersion::FIRST, FormatVersion::KEYS]);
    let messages = sent(&told);
    assert_eq!((messages[0].commands.len(), messages[1].commands.len()), (2, 1));
    // The key-value request fails at once. The other commands stay open.
    lab.refuse(&messages[1], &RejectReason::OldPrograms);
    assert_eq!(done(&lab.seen), [(id, not_applied(Some(RejectReason::OldPrograms)))]);
    assert_eq!(lab.gateway.status().in_flight, 2);
}

#[test]
fn a_request_that_old_binaries_refuse_waits_for_its_other_attempts() {
    let mut lab = Lab::open();
    let deadline = lab.deadline();
    let id = lab.gateway.request(at(lab.now), Bytes::from_static(b"1"), deadline).unwrap();
    lab.flush();
    lab.pass(RETRY);
    lab.refuse_last(&RejectReason::OldPrograms);
    assert_eq!(done(&lab.seen), []);
    assert_eq!(done(&lab.pass(TIMEOUT)), [(id, unknown(None))]);
}

#[test]
fn commands_refused_by_a_full_queue_are_not_repeated_at_once() {
    let mut lab = Lab::open();
    lab.write("a");
    let before = sent(&lab.seen).len();
    lab.refuse_last(&RejectReason::Busy);
    lab.pass(RETRY - 1);
    assert_eq!(sent(&lab.seen).len(), before);
    lab.pass(1);
    assert_eq!(sent(&lab.seen).len(), before + 1);
    // If another proposer may lead, the gateway retries soon.
    lab.refuse_last(&RejectReason::NotLeader { leader: None });
    lab.pass(RETRY / 2);
    assert_eq!(sent(&lab.seen).len(), before + 2);
}

// Results for callers.

#[test]
fn a_caller_gets_one_result_when_its_command_is_delivered() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    let told = lab.notify(id, applied(7));
    assert_eq!(done(&told), [(id, applied_answer(7))]);
    // The other learner sends the same notice.
    assert_eq!(lab.notify(id, applied(7)), []);
    lab.pass(2 * TIMEOUT);
    assert_eq!(done(&lab.seen).len(), 1);
}

#[test]
fn values_that_read_as_false_are_values() {
    let mut lab = Lab::open();
    for text in ["0", "false", "\"\"", "null"] {
        assert_eq!(operations(&lab.write_now(text)), [write_of(text)]);
        let id = sent(&lab.seen).last().unwrap().commands[0].id;
        assert_eq!(done(&lab.notify(id, applied(1))), [(id, applied_answer(1))]);
    }
}

#[test]
fn a_key_travels_in_the_command_and_its_outcome_comes_back() {
    let mut lab = Lab::open();
    let key = Some(IdempotencyKey::of(b"order-7"));
    let (first, last) = (Index::new(3), Index::new(4));
    for (outcome, result) in [
        (Outcome::Repeated { first, last }, WriteResult::of(Outcome::Repeated { first, last })),
        (Outcome::KeyReused, WriteResult::of(Outcome::KeyReused)),
    ] {
        let id = lab.gateway.submit(at(lab.now), values(&["a"]), key, lab.deadline()).unwrap();
        let told = lab.flush();
        assert_eq!(operations(&told), [Operation::Write { key, values: values(&["a"]) }]);
        assert_eq!(done(&lab.notify(id, outcome)), [(id, result)]);
    }
}

#[test]
fn nobody_waits_longer_than_the_deadline() {
    let mut lab = Lab::new();
    let id = lab.write("a");
    assert_eq!(done(&lab.pass(TIMEOUT - 1)), []);
    // No proposer could be reached, so it is certain that nothing was proposed.
    assert_eq!(done(&lab.pass(1)), [(id, not_applied(None))]);
}

#[test]
fn when_every_attempt_was_refused_it_is_certainly_not_applied() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    let reason = RejectReason::NoQuorum { need: 2, have: 1, missing: [acceptor(5)].into() };
    for _ in 0..TIMEOUT {
        lab.refuse_last(&reason);
        assert_eq!(done(&lab.seen), [], "it tries until the deadline");
        if lab.now + 2 >= TIMEOUT {
            break;
        }
        lab.pass(1);
    }
    let told = lab.pass(RETRY);
    assert_eq!(done(&told), [(id, not_applied(Some(reason)))]);
    assert_eq!(lab.gateway.status().in_flight, 0);
}

#[test]
fn no_first_attempt_is_made_just_before_the_deadline() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    lab.refuse_last(&RejectReason::Busy);
    for _ in 0..TIMEOUT - RETRY / 4 {
        lab.pass(1);
        lab.refuse_last(&RejectReason::Busy);
    }
    let told = lab.pass(RETRY);
    assert_eq!(sent(&told), []);
    assert_eq!(done(&told), [(id, not_applied(Some(RejectReason::Busy)))]);
}

#[test]
fn one_unanswered_attempt_makes_the_outcome_unknown() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    lab.pass(RETRY);
    lab.refuse_last(&RejectReason::Busy);
    lab.pass(RETRY / 4);
    lab.refuse_last(&RejectReason::Busy);
    let told = lab.pass(TIMEOUT);
    assert_eq!(done(&told), [(id, unknown(Some(RejectReason::Busy)))]);
}

#[test]
fn an_abandoned_attempt_may_still_be_chosen() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    let last = sent(&lab.seen).pop().unwrap();
    let reason = RejectReason::NotLeader { leader: None };
    lab.hear(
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
        lab.step(Input::LinkDown(node(proposer)));
    }
    let told = lab.pass(TIMEOUT);
    assert_eq!(done(&told), [(id, unknown(Some(reason)))]);
}

#[test]
fn a_command_with_an_unknown_outcome_is_cancelled_to_settle_it() {
    let (first, last) = (Index::new(7), Index::new(7));
    for (outcome, result) in [
        (Outcome::TargetApplied { first, last }, applied_answer(7)),
        (Outcome::TargetNotApplied, not_applied(None)),
        (Outcome::TargetForgotten, WriteResult::of(Outcome::Forgotten)),
    ] {
        let mut lab = Lab::open();
        let id = lab.write("a");
        let told = lab.pass(TIMEOUT);
        assert_eq!(done(&told), [(id, unknown(None))]);
        let cancel = sent(&told).pop().unwrap().commands.pop().unwrap();
        assert_eq!(cancel.operation, Operation::Cancel { target: id });
        assert_eq!(done(&lab.notify(cancel.id, outcome)), [(id, result)]);
        assert_eq!(lab.gateway.status().in_flight, 0);
    }
}

#[test]
fn a_cancellation_that_was_cancelled_itself_says_nothing_about_its_target() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    let told = lab.pass(TIMEOUT);
    let cancel = sent(&told).pop().unwrap().commands.pop().unwrap();
    let results = done(&lab.notify(cancel.id, Outcome::NotApplied));
    assert!(results.iter().all(|(other, _)| *other != id), "{results:?}");
    assert_eq!(done(&lab.notify(id, applied(7))), [(id, applied_answer(7))]);
}

#[test]
fn a_late_notice_settles_an_unknown_outcome() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    let told = lab.pass(TIMEOUT);
    let cancel = sent(&told).pop().unwrap().commands.pop().unwrap();
    assert_eq!(done(&lab.notify(id, applied(7))), [(id, applied_answer(7))]);
    let (first, last) = (Index::new(7), Index::new(7));
    let late = lab.notify(cancel.id, Outcome::TargetApplied { first, last });
    assert_eq!(done(&late), []);
}

#[test]
fn after_the_deadline_only_the_cancellation_is_repeated() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    lab.pass(TIMEOUT);
    let mut after = lab.pass(10 * RETRY);
    after.extend(lab.lead(6, 2));
    let operations = operations(&after);
    assert!(operations.len() > 5);
    assert!(operations.iter().all(|it| *it == Operation::Cancel { target: id }));
}

#[test]
fn a_command_cancelled_elsewhere_is_not_applied() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    let told = lab.notify(id, Outcome::NotApplied);
    assert_eq!(done(&told), [(id, not_applied(None))]);
}

#[test]
fn a_caller_can_settle_any_command_or_gets_a_timeout() {
    let mut lab = Lab::open();
    let target = command_id(77, 3);
    let id = lab.gateway.cancel(at(lab.now), target, lab.deadline()).unwrap();
    assert_eq!(operations(&lab.flush()), [Operation::Cancel { target }]);
    let told = lab.notify(id, Outcome::TargetNotApplied);
    assert_eq!(done(&told), [(id, WriteResult::of(Outcome::TargetNotApplied))]);
    let id = lab.gateway.cancel(at(lab.now), target, lab.deadline()).unwrap();
    lab.flush();
    assert_eq!(done(&lab.pass(TIMEOUT)), [(id, unknown(None))]);
    assert_eq!(lab.gateway.status().in_flight, 0);
}

#[test]
fn with_too_many_open_commands_the_next_one_is_refused() {
    let mut lab = Lab::open();
    let ids: Vec<_> = (0..IN_FLIGHT).map(|_| lab.write("a")).collect();
    let full = Err(InFlightError(IN_FLIGHT));
    assert_eq!(lab.gateway.submit(at(0), values(&["b"]), None, at(9)), full);
    assert_eq!(lab.gateway.cancel(at(0), ids[0], at(9)), full);
    assert_eq!(lab.flush(), []);
    lab.notify(ids[2], applied(1));
    assert!(lab.gateway.submit(at(0), values(&["b"]), None, at(9)).is_ok());
}

// Finding the leader.

#[test]
fn a_new_leader_gets_everything_that_is_open_at_once() {
    let mut lab = Lab::open();
    let ids = ["a", "b", "c"].map(|text| lab.write(text));
    lab.notify(ids[1], applied(1));
    let messages = sent(&lab.lead(6, 2));
    assert_eq!(messages.len(), 1);
    assert_eq!(messages[0].to, proposer(2));
    let resent_ids: Vec<_> = messages[0].commands.iter().map(|it| it.id).collect();
    assert_eq!(resent_ids, [ids[0], ids[2]]);
    // The leader repeats its announcement with every heartbeat, and a former leader may do so too.
    assert_eq!(lab.lead(6, 2), []);
    assert_eq!(lab.lead(5, 1), []);
}

#[test]
fn only_the_leader_itself_says_that_it_leads() {
    let mut lab = Lab::open();
    let ballot = ballot(9, 2);
    lab.hear(3, ToGateway::Leading { ballot });
    assert_eq!(lab.gateway.status().leader, Some(leader_ballot()));
}

#[test]
fn a_broken_link_to_the_leader_sends_the_open_commands_to_another_soon() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    lab.step(Input::LinkDown(node(1)));
    assert_eq!(lab.gateway.status().leader, None);
    let again = sent(&lab.pass(RETRY / 4));
    assert_eq!(again.len(), 1);
    assert_ne!(again[0].to, proposer(1));
    assert_eq!(again[0].commands[0].id, id);
}

#[test]
fn without_a_leader_the_reachable_proposers_are_tried_in_turn() {
    let mut lab = Lab::open();
    lab.step(Input::LinkDown(node(1)));
    lab.write("a");
    lab.pass(4 * RETRY);
    let asked: Vec<_> = sent(&lab.seen).iter().map(|it| it.to).collect();
    assert!(asked.windows(2).all(|it| it[0] != it[1]));
    assert!(!asked.contains(&proposer(1)));
}

#[test]
fn a_former_leader_is_forgotten_but_a_busy_one_is_not() {
    let mut lab = Lab::open();
    lab.write("a");
    lab.refuse_last(&RejectReason::Busy);
    assert_eq!(lab.gateway.status().leader, Some(leader_ballot()));
    lab.pass(RETRY / 4);
    lab.refuse_last(&RejectReason::NotLeader { leader: Some(proposer(2)) });
    assert_eq!(lab.gateway.status().leader, None);
}

#[test]
fn two_followers_cannot_pass_a_command_back_and_forth_for_ever() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    for _ in 0..TIMEOUT {
        let last = sent(&lab.seen).pop().unwrap();
        let other = if last.to == proposer(1) { proposer(2) } else { proposer(1) };
        lab.refuse_last(&RejectReason::NotLeader { leader: Some(other) });
        lab.pass(1);
    }
    // There is a pause before each attempt, and the attempts end.
    let attempts = u64::try_from(sent(&lab.seen).len()).unwrap();
    assert!(attempts <= TIMEOUT / (RETRY / 8) + 1, "{attempts}");
    let outcomes = done(&lab.seen).into_iter().map(|(id, answer)| (id, answer.outcome));
    assert_eq!(outcomes.collect::<Vec<_>>(), [(id, Outcome::NotApplied)]);
}

// Eviction.

#[test]
fn a_command_sent_once_is_sent_again_after_its_session_was_evicted() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    let told = lab.notify(id, Outcome::Refused);
    assert_eq!(events(&told), [Event::SessionEvicted]);
    assert_eq!(operations(&told), [Operation::Open]);
    let told = lab.notify_opened();
    let again = sent(&told).pop().unwrap().commands.pop().unwrap();
    assert_ne!(again.id.session, id.session);
    assert_eq!(again.operation, write_of("a"));
    // The caller gets the result under the id that it knows.
    assert_eq!(done(&lab.notify(again.id, applied(1))), [(id, applied_answer(1))]);
}

#[test]
fn a_command_sent_more_than_once_may_have_been_applied_before_the_eviction() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    lab.pass(RETRY);
    assert_eq!(
        done(&lab.notify(id, Outcome::Refused)),
        [(id, WriteResult::of(Outcome::Forgotten))]
    );
}

#[test]
fn a_refused_command_with_an_unknown_outcome_is_not_applied() {
    let mut lab = Lab::open();
    // The command's only attempt has no reply yet when the caller's deadline passes.
    let id =
        lab.gateway.submit(at(lab.now), values(&["a"]), None, at(lab.now + RETRY / 2)).unwrap();
    lab.flush();
    assert_eq!(done(&lab.pass(RETRY / 2)), [(id, unknown(None))]);
    let told = lab.notify(id, Outcome::Refused);
    assert_eq!(done(&told), [(id, not_applied(None))]);
    let mut after = lab.notify_opened();
    after.extend(lab.pass(5 * RETRY));
    assert!(!operations(&after).contains(&write_of("a")), "it was told as not applied");
    assert_eq!(done(&after), []);
}

#[test]
fn a_cancellation_continues_in_the_next_session() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    let told = lab.pass(TIMEOUT);
    let cancel = sent(&told).pop().unwrap().commands.pop().unwrap();
    lab.pass(RETRY);
    lab.notify(cancel.id, Outcome::Refused);
    let told = lab.notify_opened();
    let again = sent(&told).pop().unwrap().commands.pop().unwrap();
    assert_eq!(again.operation, Operation::Cancel { target: id });
    let told = lab.notify(again.id, Outcome::TargetForgotten);
    assert_eq!(done(&told), [(id, WriteResult::of(Outcome::Forgotten))]);
}

#[test]
fn outcomes_of_another_session_are_not_mistaken_for_its_own() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    let foreign_id = CommandId { session: SessionId(uuid::Uuid::from_u128(3)), ..id };
    assert_eq!(lab.notify(foreign_id, applied(9)), []);
    assert_eq!(lab.gateway.status().in_flight, 1);
}

// Random events.

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn callers_get_the_outcomes_that_the_log_has(
        fates in prop::collection::vec(any_fate(), 1..60),
    ) {
        let mut world = World::new();
        for fate in fates {
            world.let_happen(fate);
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
enum Fate {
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

fn any_fate() -> impl Strategy<Value = Fate> {
    prop_oneof![
        3 => Just(Fate::Write),
        3 => (1..2 * RETRY).prop_map(Fate::Wait),
        1 => (1..=3_u64).prop_map(Fate::Elect),
        2 => (0..8_usize).prop_map(Fate::Refuse),
        1 => (0..8_usize).prop_map(Fate::Abandon),
        3 => (0..8_usize, any::<bool>()).prop_map(|(message, is_notified)| Fate::Choose { message, is_notified }),
        1 => Just(Fate::OthersWrite),
    ]
}

/// A gateway, a state machine that evicts sessions quickly, and messages with arbitrary delays.
struct World {
    lab: Lab,
    log: StateMachine,
    round: u64,
    /// How many of the gateway's effects have been processed.
    looked_at: usize,
    under_way: Vec<Sent>,
    written: BTreeMap<CommandId, String>,
    applied: Vec<String>,
    results: BTreeMap<CommandId, Vec<WriteResult>>,
}

impl World {
    fn new() -> Self {
        let mut lab = Lab::new();
        lab.step(Input::Proposers(proposers()));
        for id in PROPOSERS {
            lab.step(Input::LinkUp(node(id)));
        }
        let limits = LogLimits { idempotency_window: 1, session_window: 3, sessions_max: 3 };
        let mut world = Self {
            lab,
            log: StateMachine::new(limits),
            round: 5,
            looked_at: 0,
            under_way: Vec::new(),
            written: BTreeMap::new(),
            applied: Vec::new(),
            results: BTreeMap::new(),
        };
        world.look();
        world
    }

    fn let_happen(&mut self, fate: Fate) {
        match fate {
            Fate::Write => {
                let text = format!("value {}", self.written.len());
                let deadline = at(self.lab.now + TIMEOUT / 4);
                let taken =
                    self.lab.gateway.submit(at(self.lab.now), values(&[&text]), None, deadline);
                if let Ok(id) = taken {
                    self.written.insert(id, text);
                    self.lab.flush();
                }
            }
            Fate::Wait(ms) => drop(self.lab.pass(ms)),
            Fate::Elect(id) => {
                self.round += 1;
                self.lab.lead(self.round, id);
            }
            Fate::Refuse(message) if message < self.under_way.len() => {
                let message = self.under_way.remove(message);
                self.lab.refuse(&message, &RejectReason::Busy);
            }
            Fate::Abandon(message) if message < self.under_way.len() => {
                let Sent { to: proposer, number, ref commands } = self.under_way[message];
                let ids = commands.iter().map(|it| it.id).collect();
                let reason = RejectReason::NotLeader { leader: None };
                let id = u64::from(proposer.node().get());
                self.lab.hear(id, ToGateway::Abandoned { proposer, number, ids: ids, reason });
            }
            Fate::Choose { message, is_notified } if message < self.under_way.len() => {
                let message = self.under_way.remove(message);
                self.choose(&message.commands, is_notified);
            }
            Fate::Refuse(_) | Fate::Abandon(_) | Fate::Choose { .. } => {}
            Fate::OthersWrite => {
                self.choose(&[open(999), write(999, self.log.slot().get(), &["theirs"; 3])], false);
            }
        }
        self.look();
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
            self.lab.notify(delivery.id, delivery.outcome);
        }
    }

    /// Delivers all messages, until all outcomes are known.
    fn settle(&mut self) {
        for _ in 0..100 {
            for message in std::mem::take(&mut self.under_way) {
                self.choose(&message.commands, true);
            }
            self.lab.pass(RETRY);
            self.look();
        }
        assert_eq!(self.lab.gateway.status().in_flight, 0, "nothing stays open for ever");
    }

    /// Records what the gateway has done since the last call.
    fn look(&mut self) {
        let new_effects = self.lab.seen[self.looked_at..].to_vec();
        self.looked_at = self.lab.seen.len();
        self.under_way.extend(sent(&new_effects));
        for (id, result) in done(&new_effects) {
            self.results.entry(id).or_default().push(result);
        }
    }
}

// Settings that change.

#[test]
fn a_shorter_retry_time_applies_to_waiting_commands() {
    let mut lab = Lab::open();
    let retry = Duration::from_secs(60);
    lab.step(Input::Settings(GatewaySettings { retry, ..config().settings }));
    let id = lab.write("patient");
    lab.seen.clear();
    lab.pass(RETRY);
    assert_eq!(sent(&lab.seen), []);
    lab.step(Input::Settings(config().settings));
    let again = sent(&lab.pass(RETRY));
    assert_eq!(again.len(), 1);
    assert_eq!(again[0].commands[0].id, id);
}

#[test]
fn a_lower_limit_keeps_open_commands_and_refuses_new_ones() {
    let mut lab = Lab::open();
    let ids = [lab.write("one"), lab.write("two")];
    lab.step(Input::Settings(GatewaySettings { in_flight_max: 2, ..config().settings }));
    let deadline = lab.deadline();
    let refused = lab.gateway.submit(at(lab.now), values(&["three"]), None, deadline);
    assert_eq!(refused, Err(InFlightError(2)));
    for (index, id) in (1..).zip(ids) {
        assert_eq!(done(&lab.notify(id, applied(index))), [(id, applied_answer(index))]);
    }
}

// Large values.

#[test]
fn a_held_write_that_has_failed_is_reported_as_overload_for_a_while() {
    let mut lab = Lab::open();
    let long = "1".repeat(lab.gateway.window.room());
    let [_, _] = [(); 2].map(|()| lab.write(&long));
    assert_eq!(lab.gateway.backlog(at(lab.now)), None);
    while !lab.gateway.held.is_empty() {
        lab.lead(6, 2);
        lab.pass(100);
    }
    assert!(lab.gateway.backlog(at(lab.now)).is_some());
    assert_eq!(lab.gateway.backlog(at(lab.now + 10_000)), None);
}

#[test]
fn large_writes_are_sent_when_those_before_them_are_answered() {
    let mut lab = Lab::open();
    let long = "1".repeat(lab.gateway.window.room() / 8 * 3);
    let ids: Vec<CommandId> = (0..4).map(|_| lab.write(&long)).collect();
    let last = lab.write("2");
    let names = |effects: &[Effect]| -> Vec<CommandId> {
        sent(effects).iter().flat_map(|it| &it.commands).map(|it| it.id).collect()
    };
    assert_eq!(names(&lab.seen), ids[..2]);
    // A new leader gets the same commands and no others.
    assert_eq!(names(&lab.lead(6, 2)), ids[..2]);
    assert_eq!(names(&lab.notify(ids[0], applied(1))), [ids[2]]);
    assert_eq!(names(&lab.notify(ids[1], applied(2))), [ids[3], last]);
    for id in [ids[2], ids[3], last] {
        assert_eq!(done(&lab.notify(id, applied(4))), [(id, applied_answer(4))]);
    }
    assert_eq!((lab.gateway.window.bytes(), lab.gateway.held.len()), (0, 0));
}

#[test]
fn a_large_write_that_was_never_sent_is_certainly_not_applied() {
    let mut lab = Lab::open();
    let long = "1".repeat(lab.gateway.window.room());
    let (sent_one, held) = (lab.write(&long), lab.write(&long));
    let results = done(&lab.pass(TIMEOUT));
    assert!(results.contains(&(sent_one, unknown(None))), "{results:?}");
    assert!(results.contains(&(held, not_applied(Some(RejectReason::Busy)))));
    // The first write's bytes may be in flight until its cancellation is delivered.
    let cancellation = sent(&lab.seen).last().unwrap().commands.last().unwrap().id;
    assert!(sent(&lab.write_now("1")).is_empty());
    let next = lab.notify(cancellation, Outcome::TargetNotApplied);
    assert!(operations(&next).iter().any(|it| matches!(it, Operation::Write { .. })));
}

#[test]
fn a_waiting_large_write_is_not_sent_just_before_its_deadline() {
    let mut lab = Lab::open();
    let long = "1".repeat(lab.gateway.window.room());
    let (first, held) = (lab.write(&long), lab.write(&long));
    lab.pass(TIMEOUT - RETRY / 8);
    let effects = lab.notify(first, applied(1));
    assert!(sent(&effects).is_empty());
    assert_eq!(done(&effects)[1..], [(held, not_applied(Some(RejectReason::Busy)))]);
}

#[test]
fn a_large_write_is_sent_again_less_and_less_often() {
    let mut lab = Lab::open();
    let long = values(&[&"1".repeat(LARGE_BYTES + 1)]);
    lab.gateway.submit(at(0), long, None, at(100 * RETRY)).unwrap();
    lab.flush();
    let [early, late] = [(); 2].map(|()| sent(&lab.pass(32 * RETRY)).len());
    assert!(early > late && late == 2, "{early} and {late}");
}

#[test]
fn with_too_many_unanswered_attempts_the_outcome_stays_unknown() {
    let mut lab = Lab::open();
    let deadline = at(100 * RETRY);
    let id = lab.gateway.submit(at(0), values(&["a"]), None, deadline).unwrap();
    lab.flush();
    lab.pass(90 * RETRY);
    let attempts = sent(&lab.seen);
    assert!(attempts.len() > 2 * ATTEMPTS_MAX);
    assert_eq!(lab.gateway.open[&id.sequence].outstanding.len(), ATTEMPTS_MAX);
    for attempt in &attempts {
        lab.refuse(attempt, &RejectReason::Busy);
    }
    let results = done(&lab.pass(10 * RETRY));
    assert_eq!(results, [(id, unknown(Some(RejectReason::Busy)))]);
}

// Cut off from every leader.

#[test]
fn a_gateway_without_a_leader_refuses_writes_until_the_next_heartbeat() {
    let mut lab = Lab::watching();
    lab.beat(3_000);
    lab.pass(1_499);
    assert!(!lab.gateway.is_cut_off(), "a failover may take this long");
    lab.pass(1);
    assert!(lab.gateway.is_cut_off());
    let refused = lab.write("a");
    assert_eq!(done(&lab.seen), [(refused, not_applied(None))]);
    lab.lead(6, 2);
    assert!(!lab.gateway.is_cut_off());
    assert_ne!(lab.write("b"), refused);
    assert_eq!(operations(&lab.seen), [write_of("b")]);
}

#[test]
fn a_longer_election_timeout_allows_a_longer_silence() {
    let mut lab = Lab::open();
    lab.step(Input::ElectionTimeout(Duration::from_secs(2)));
    lab.pass(5_999);
    assert!(!lab.gateway.is_cut_off());
    lab.pass(1);
    assert!(lab.gateway.is_cut_off());
}

#[test]
fn a_gateway_whose_process_was_paused_is_not_cut_off() {
    let mut lab = Lab::watching();
    lab.now += 60_000;
    lab.pass(1_000);
    assert!(!lab.gateway.is_cut_off());
}

#[test]
fn heartbeats_count_only_while_a_link_or_a_relay_leads_back() {
    let mut lab = Lab::watching();
    lab.step(Input::LinkDown(node(1)));
    lab.beat(1_500);
    assert!(lab.gateway.is_cut_off());
    lab.step(Input::Detour(Some(node(1))));
    lab.beat(50);
    assert!(!lab.gateway.is_cut_off());
}

#[test]
fn a_refusal_names_the_cause_that_the_proposers_give() {
    let mut lab = Lab::watching();
    let asked = sent(&lab.pass(1_500)).pop().unwrap();
    assert_eq!(asked.commands, []);
    let no_quorum = RejectReason::NoQuorum { need: 2, have: 0, missing: acceptors() };
    lab.refuse(&asked, &no_quorum);
    let refused = lab.write("a");
    assert_eq!(done(&lab.seen), [(refused, not_applied(Some(no_quorum)))]);
}

#[test]
fn writes_wait_for_a_cluster_that_may_be_starting() {
    let mut lab = Lab::new();
    lab.step(Input::ElectionTimeout(Duration::from_millis(300)));
    lab.pass(4_999);
    assert!(lab.gateway.is_cut_off() && !lab.gateway.refuses_writes());
    lab.pass(1);
    assert!(lab.gateway.refuses_writes());
}

#[test]
fn commands_are_sent_again_as_soon_as_the_leader_can_be_reached() {
    for input in [Input::LinkUp(node(1)), Input::Detour(Some(node(1)))] {
        let mut lab = Lab::new();
        assert_eq!(operations(&lab.lead(5, 1)), [Operation::Open], "no link takes it");
        assert_eq!(operations(&lab.step(input.clone())), [Operation::Open]);
        assert_eq!(lab.step(input), []);
    }
}

#[test]
fn a_command_that_is_too_large_for_the_leader_is_not_sent_again() {
    let mut lab = Lab::open();
    let id = lab.write("a");
    lab.refuse_last(&RejectReason::TooLarge);
    assert_eq!(done(&lab.seen), [(id, not_applied(Some(RejectReason::TooLarge)))]);
    assert_eq!(lab.pass(TIMEOUT), []);
    assert_eq!(lab.gateway.status().leader, Some(leader_ballot()));
}

// Helpers.

/// The gateway under test, which runs on node 9. `seen` collects all its effects.
struct Lab {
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

impl Lab {
    /// A gateway that does not know any other node yet.
    fn new() -> Self {
        let gateway = Gateway::new(config(), at(0), [7; 32]).with_tags();
        Self { gateway, now: 0, seen: Vec::new() }
    }

    /// A gateway with an open session, whose leader is proposer 1.
    fn open() -> Self {
        let mut lab = Self::new();
        lab.step(Input::Proposers(proposers()));
        for id in PROPOSERS {
            lab.step(Input::LinkUp(node(id)));
        }
        lab.lead(5, 1);
        lab.notify_opened();
        lab.seen.clear();
        lab
    }

    /// Like [`Lab::open`], with an election timeout of 300 ms.
    fn watching() -> Self {
        let mut lab = Self::open();
        lab.step(Input::ElectionTimeout(Duration::from_millis(300)));
        lab
    }

    /// Lets `ms` milliseconds pass, with regular heartbeats from proposer 1.
    fn beat(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            self.pass(50);
            self.lead(5, 1);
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

    fn hear(&mut self, from: u64, message: ToGateway) -> Vec<Effect> {
        let epoch = Some(epoch().id());
        self.step(Input::Received { from: node(from), epoch, message })
    }

    /// Lets `ms` milliseconds pass, and returns the effects of the timers that fire.
    fn pass(&mut self, ms: u64) -> Vec<Effect> {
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
        at(self.now + TIMEOUT)
    }

    /// A caller writes a value, and waits for `TIMEOUT`.
    fn write(&mut self, text: &str) -> CommandId {
        let deadline = self.deadline();
        let id = self.gateway.submit(at(self.now), values(&[text]), None, deadline).unwrap();
        self.flush();
        id
    }

    /// Writes a value, and returns the effects instead of the id.
    fn write_now(&mut self, text: &str) -> Vec<Effect> {
        let before = self.seen.len();
        self.write(text);
        self.seen[before..].to_vec()
    }

    fn lowest_open_of_next(&mut self) -> Sequence {
        sent(&self.write_now("next"))[0].commands[0].lowest_open
    }

    /// Delivers the announcement that proposer `id` leads in `round`.
    fn lead(&mut self, round: u64, id: u64) -> Vec<Effect> {
        let ballot = ballot(round, id);
        self.hear(id, ToGateway::Leading { ballot })
    }

    /// A learner reports the outcome of a command.
    fn notify(&mut self, command_id: CommandId, outcome: Outcome) -> Vec<Effect> {
        let (slot, ballot, keys) = (slot(50), leader_ballot(), Bytes::new());
        let notice = Notice { id: command_id, outcome, slot, ballot, keys };
        self.hear(7, ToGateway::Notices { learner: learner(7), notices: vec![notice] })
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
        self.hear(id, ToGateway::Refused { proposer, number, ids: ids, reason });
    }
}

fn config() -> GatewayConfig {
    GatewayConfig {
        me: node(GATEWAY),
        settings: GatewaySettings {
            retry: Duration::from_millis(RETRY),
            in_flight_max: IN_FLIGHT,
            message_bytes_max: MESSAGE_BYTES,
        },
    }
}

fn leader_ballot() -> Ballot {
    ballot(5, 1)
}

fn write_of(text: &str) -> Operation {
    Operation::Write { key: None, values: values(&[text]) }
}

fn applied(index: u64) -> Outcome {
    Outcome::Applied { first: Index::new(index), last: Index::new(index) }
}

fn applied_answer(index: u64) -> WriteResult {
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
