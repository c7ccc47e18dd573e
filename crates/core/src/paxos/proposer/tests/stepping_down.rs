//! Tests of a leader that is outbid, or loses its quorum.

use std::assert_matches;

use super::*;

#[test]
fn a_refused_leader_starts_phase_1_again_and_reports_what_may_be_chosen() {
    let mut lab = Lab::leading();
    // Right after its election, the leader would yield to a rival instead.
    lab.advance_with_acks(100);
    lab.fill_window();
    lab.submit(50, &[write(1, 50, &["waits"])]);
    let former = lab.ballot();
    let by = ballot(2 * CLOCK, 2);
    let effects = lab.receive(nack_slot(4, former, 1, Refusal::Promised(by)));
    let cause = StepDown::Deposed(by);
    assert!(events(&effects).contains(&Event::SteppedDown { ballot: former, cause }));
    assert_eq!(lab.ballot(), former, "phase 1 waits for the pre-vote");
    // A heartbeat from before this proposer's leadership does not end the pre-vote.
    lab.receive(ToProposer::Heartbeat { ballot: ballot(5, 3) });
    lab.win_pre_vote();
    assert!(lab.ballot() > by);
    // The proposed commands may still be chosen. The queued command stays in the queue.
    let effects = returned_to_gateway(&effects);
    assert_eq!(effects.len(), WINDOW_SLOTS);
    for message in effects {
        assert_matches!(message, ToGateway::Abandoned { .. });
    }
    assert_eq!(lab.status().queued, 1);
}

#[test]
fn a_leader_follows_if_a_higher_ballot_has_ended_its_epoch() {
    let mut lab = Lab::leading();
    let former = lab.ballot();
    let mut next = successor(&epoch(), &ACCEPTORS, 9);
    next.succession.as_mut().unwrap().ballot = ballot(2 * CLOCK, 2);
    lab.receive(ToProposer::Epoch(Some(next.clone())));
    assert_eq!(lab.proposer.epoch(), Some(next.id()));
    assert_eq!(lab.ballot(), former, "no phase 1 begins");
}

#[test]
fn a_leader_that_is_refused_twice_waits_for_its_rival() {
    let mut lab = Lab::leading();
    lab.receive(nack_slot(4, lab.ballot(), 1, Refusal::Promised(ballot(2 * CLOCK, 2))));
    lab.become_leader();
    let again = lab.receive(nack_slot(4, lab.ballot(), 1, Refusal::Promised(ballot(3 * CLOCK, 2))));
    assert!(!lab.status().is_leader && !lab.status().in_election);
    assert_eq!(to_acceptors(&again), []);
}

#[test]
fn a_leader_returns_all_commands_when_it_sees_a_higher_leader() {
    let mut lab = Lab::leading();
    lab.fill_window();
    lab.submit(50, &[write(1, 50, &["waits"])]);
    let effects = lab.receive(ToProposer::Heartbeat { ballot: ballot(2 * CLOCK, 2) });
    let reason = RejectReason::NotLeader { leader: Some(proposer(2)) };
    let mut expected: Vec<_> = (1..=4)
        .map(|number| abandoned(number, vec![command_id(1, number)], reason.clone()))
        .collect();
    expected.push(refused(50, vec![command_id(1, 50)], reason.clone()));
    assert_eq!(returned_to_gateway(&effects), expected);
    let effects = lab.submit(51, &[write(1, 51, &["late"])]);
    assert_eq!(returned_to_gateway(&effects), [refused(51, vec![command_id(1, 51)], reason)]);
}

#[test]
fn a_leader_ignores_a_lower_heartbeat_and_the_refusal_of_another_ballot() {
    let mut lab = Lab::leading();
    lab.receive(ToProposer::Heartbeat { ballot: ballot(5, 2) });
    lab.receive(nack_slot(4, ballot(6, 1), 1, Refusal::Promised(ballot(7, 2))));
    assert!(lab.status().is_leader);
}

#[test]
fn a_leader_without_replies_from_a_quorum_steps_down_and_names_the_missing_acceptors() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    for _ in 0..40 {
        lab.advance(HEARTBEAT);
        lab.receive(heartbeat_ack(4, lab.ballot(), JournalPressure::default()));
    }
    assert!(!lab.status().is_leader);
    let ballot = lab.ballot();
    let cause = StepDown::NoQuorum;
    assert!(events(&lab.seen).contains(&Event::SteppedDown { ballot, cause }));
    let effects = lab.submit(2, &[write(1, 2, &["b"])]);
    let missing = [acceptor(5), acceptor(6)].into();
    let reason = RejectReason::NoQuorum { need: 2, have: 1, missing };
    assert_eq!(returned_to_gateway(&effects), [refused(2, vec![command_id(1, 2)], reason)]);
}

#[test]
fn an_acceptor_without_its_directory_does_not_keep_a_leader_in_office() {
    let mut lab = Lab::leading();
    let ballot = lab.ballot();
    for _ in 0..40 {
        lab.advance(HEARTBEAT);
        lab.receive(heartbeat_ack(4, ballot, JournalPressure::default()));
        lab.receive(ToProposer::Identity(Identity { storage: empty_directory(6), ..identity(6) }));
    }
    let cause = StepDown::NoQuorum;
    assert!(events(&lab.seen).contains(&Event::SteppedDown { ballot, cause }));
}

#[test]
fn a_leader_keeps_asking_a_silent_acceptor_for_its_identity() {
    let mut lab = Lab::leading();
    let before = lab.seen.len();
    for _ in 0..20 {
        lab.advance(HEARTBEAT);
        for id in [4, 5] {
            lab.receive(heartbeat_ack(id, lab.ballot(), JournalPressure::default()));
        }
    }
    let asked = to_acceptors(&lab.seen[before..]);
    assert!(asked.len() > 1, "asked once, and that may be lost");
    assert!(asked.iter().all(|it| *it == (6, ToAcceptor::Identify { nonce: 0 })), "{asked:?}");
}

#[test]
fn a_leader_stays_while_a_quorum_replies() {
    let mut lab = Lab::leading();
    for _ in 0..40 {
        lab.advance(HEARTBEAT);
        for id in [4, 6] {
            lab.receive(heartbeat_ack(id, lab.ballot(), JournalPressure::default()));
        }
    }
    assert!(lab.status().is_leader);
}
