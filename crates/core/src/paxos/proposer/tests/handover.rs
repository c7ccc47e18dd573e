//! Tests of a proposer that shuts down or hands leadership over.

use std::assert_matches;

use super::*;

#[test]
fn an_idle_leader_that_leaves_notifies_the_pre_vote_responders_and_one_successor() {
    let mut lab = Lab::leading();
    lab.link_down(2);
    let ballot = lab.ballot();
    let effects = lab.step(Input::Leave);
    let mut expected: Vec<_> = ACCEPTORS
        .map(|id| {
            Effect::Send(Outbound::Witness(acceptor(id), ToPreVoteResponder::Resign { ballot }))
        })
        .into();
    // Proposer 2 cannot be reached, so proposer 3 is the successor.
    let resign = ToProposer::Resign { ballot };
    expected.push(Effect::Send(Outbound::Proposer(proposer(3), resign)));
    expected.push(Effect::Event(Event::SteppedDown { ballot, cause: StepDown::Resigned }));
    expected.push(Effect::Left);
    assert_eq!(effects, expected);
    assert_eq!(lab.proposer.deadline(), None);
}

#[test]
fn a_busy_leader_that_leaves_finishes_its_commands_and_refuses_new_ones() {
    let mut lab = Lab::leading();
    lab.fill_window();
    lab.submit(50, &[write(1, 50, &["waits"])]);
    assert_eq!(lab.step(Input::Leave), []);
    let effects = lab.submit(51, &[write(1, 51, &["late"])]);
    let reason = RejectReason::NotLeader { leader: None };
    assert_eq!(returned_to_gateway(&effects), [refused(51, vec![command_id(1, 51)], reason)]);
    for number in 1..=4 {
        lab.choose(number);
    }
    assert!(!lab.seen.contains(&Effect::Left));
    let last = lab.choose(5);
    assert_eq!(last.last(), Some(&Effect::Left));
    assert!(
        !returned_to_gateway(&lab.seen).iter().any(|it| matches!(it, ToGateway::Abandoned { .. }))
    );
}

#[test]
fn a_leader_drains_for_a_bounded_time() {
    let mut lab = Lab::leading();
    lab.fill_window();
    lab.submit(50, &[write(1, 50, &["waits"])]);
    lab.step(Input::Leave);
    for _ in 0..DRAIN / HEARTBEAT {
        for id in ACCEPTORS {
            lab.receive(heartbeat_ack(id, lab.ballot(), JournalPressure::default()));
        }
        lab.advance(HEARTBEAT);
    }
    assert_eq!(lab.seen.last(), Some(&Effect::Left));
    let effects = returned_to_gateway(&lab.seen);
    let abandoned = effects.iter().filter(|it| matches!(it, ToGateway::Abandoned { .. })).count();
    assert_eq!(abandoned, WINDOW_SLOTS);
    assert_matches!(effects.last(), Some(ToGateway::Refused { number: 50, .. }));
}

#[test]
fn a_follower_stops_at_once() {
    let mut lab = Lab::following();
    assert_eq!(lab.step(Input::Leave), [Effect::Left]);
    assert_eq!(lab.advance(10 * TIMEOUT), []);
}

#[test]
fn a_leader_hands_over_to_the_named_proposer_after_its_slots_and_runs_on() {
    use crate::paxos::proposer::HandOverRefusal::{Busy, Unreachable};
    use crate::types::ProposerId;
    let mut lab = Lab::leading();
    let ballot = lab.ballot();
    let now = at(lab.now);
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.link_down(2);
    assert_eq!(lab.proposer.hand_over(now, ProposerId(node(2))), Err(Unreachable));
    lab.step(Input::LinkUp(node(2)));
    assert_eq!(lab.proposer.hand_over(now, ProposerId(node(3))), Ok(()));
    assert_eq!(lab.proposer.hand_over(now, ProposerId(node(2))), Err(Busy));
    let late = write(1, 2, &["b"]);
    let reason = RejectReason::NotLeader { leader: None };
    let effects = lab.submit(2, std::slice::from_ref(&late));
    assert_eq!(returned_to_gateway(&effects), [refused(2, vec![late.id], reason)]);
    assert!(lab.status().is_leader);
    lab.choose(1);
    // This ballot tells the successor that an operator has chosen it.
    let successor = ProposerId(node(3));
    let ballot = Ballot { round: ballot.round + 1, proposer: successor, ..ballot };
    let resign = Outbound::Proposer(successor, ToProposer::Resign { ballot });
    assert!(lab.seen.contains(&Effect::Send(resign)) && !lab.seen.contains(&Effect::Left));
    assert_eq!(events(&lab.advance(TIMEOUT - 1)), []);
    assert!(events(&lab.advance(TIMEOUT)).contains(&Event::Asks), "the successor may have died");
}

#[test]
fn a_leader_that_is_replaced_while_it_stops_stops_at_once() {
    let mut lab = Lab::leading();
    lab.fill_window();
    assert_eq!(lab.step(Input::Leave), []);
    let higher = Ballot { round: lab.ballot().round + 1, ..ballot(5, 2) };
    let effects = lab.receive(nack_slot(4, lab.ballot(), 1, Refusal::Promised(higher)));
    assert!(effects.contains(&Effect::Left));
    assert_eq!(lab.advance(10 * TIMEOUT), []);
}

#[test]
fn only_an_operators_appointment_pins_the_successor() {
    for is_operators_choice in [false, true] {
        let mut old = Lab::with(config(2));
        old.step(Input::Peers(Peers { proposers: proposers(), ..Peers::default() }));
        old.link_up(1);
        for id in ACCEPTORS {
            old.link_up(id);
            old.receive(active_identity(id));
        }
        old.become_leader();
        if is_operators_choice {
            old.proposer.hand_over(at(old.now), proposer(1)).unwrap();
        }
        let appointment = old.step(Input::Leave).into_iter().find_map(|effect| match effect {
            Effect::Send(Outbound::Proposer(_, resign @ ToProposer::Resign { .. })) => Some(resign),
            Effect::Send(_) | Effect::Event(_) | Effect::Epoch(_) | Effect::Left => None,
        });

        let mut new = Lab::following();
        new.receive(appointment.unwrap());
        new.become_leader();
        assert_eq!(new.proposer.is_pinned_leader(), is_operators_choice);
    }
}

#[test]
fn a_leader_is_pinned_from_the_operators_request_until_it_follows() {
    let mut lab = Lab::leading();
    lab.proposer.hand_over(at(lab.now), proposer(1)).unwrap();
    assert!(lab.proposer.is_pinned_leader());

    lab.receive(ToProposer::Heartbeat { ballot: ballot(2 * CLOCK, 2) });
    lab.become_leader();
    assert!(!lab.proposer.is_pinned_leader());
}
