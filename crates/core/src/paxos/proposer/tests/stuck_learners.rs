//! Tests of how the leader helps a learner that cannot determine what was chosen.

use super::*;

#[test]
fn a_slot_whose_votes_are_lost_is_decided_again() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.choose(1);
    lab.submit(2, &[write(1, 2, &["b"])]);
    lab.link_down(6);
    // No learner got the votes for slot 1, and an acceptor that voted for it has lost its
    // directory.
    lab.receive(ToProposer::ResolveSlots { from_slot: slot(1), through: slot(2) });
    let effects = lab.win_pre_vote();
    let ballot = lab.prepared_ballot().unwrap();
    assert!(events(&effects).contains(&Event::Prepares { ballot, from_slot: slot(1) }));
}

#[test]
fn a_learner_that_is_only_slow_does_not_depose_the_leader() {
    let mut lab = Lab::leading();
    for number in 1..=3 * u64::from(SLOW_LEARNER_ELECTION_TIMEOUTS) {
        lab.submit(number, &[write(1, number, &["a"])]);
        lab.choose(number);
        lab.advance_with_acks(TIMEOUT);
        assert!(!lab.steps_down_for_slot(number), "slot {number}");
    }
}

#[test]
fn a_learner_that_stays_at_one_slot_gets_a_new_phase_1() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.choose(1);
    for timeouts in 0..=SLOW_LEARNER_ELECTION_TIMEOUTS {
        lab.advance_with_acks(TIMEOUT);
        assert_eq!(
            lab.steps_down_for_slot(1),
            timeouts == SLOW_LEARNER_ELECTION_TIMEOUTS,
            "after {timeouts} timeouts"
        );
    }
}

#[test]
fn without_an_acceptor_a_learner_gets_a_new_phase_1_at_once() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.choose(1);
    lab.advance_with_acks(TIMEOUT);
    lab.link_down(5);
    assert!(lab.steps_down_for_slot(1));
}

#[test]
fn a_learner_that_can_fetch_the_slot_from_another_learner_causes_no_phase_1() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.choose(1);
    let (learner, slot) = (learner(8), slot(1));
    lab.receive(ToProposer::Delivered { learner, slot, format: None, quota: None, file: None });
    lab.advance_with_acks(TIMEOUT);
    lab.link_down(5);
    assert!(!lab.steps_down_for_slot(1));
}

#[test]
fn a_learner_that_sees_too_few_votes_is_told_what_phase_1_finds_chosen() {
    let large = "x".repeat(window::WINDOW_BYTES_MAX / 2);
    let many = u64::try_from(RECOVERED_SLOTS_SENT_MAX).unwrap();
    for (value, found, sent) in [("x", 2, 2), ("x", many + 1, many), (large.as_str(), 3, 2)] {
        let mut lab = Lab::following();
        lab.receive(ToProposer::Delivered {
            learner: learner(8),
            slot: slot(found),
            format: None,
            quota: None,
            file: None,
        });
        lab.become_leader();
        lab.link_down(6);
        lab.receive_from(7, ToProposer::ResolveSlots { from_slot: slot(1), through: slot(found) });
        lab.win_pre_vote();
        let ballot = lab.prepared_ballot().unwrap();
        let mut votes: Vec<_> = (1..=found).map(|it| (it, earlier_ballot(), value)).collect();
        lab.receive(promise_page(4, ballot, 1, &votes, None));
        // One vote does not make a value chosen.
        votes.push((found + 1, earlier_ballot(), "y"));
        let effects = lab.receive(promise_page(5, ballot, 1, &votes, None));
        let expected: Vec<_> = (1..=sent).map(|it| (7, slot(it), earlier_ballot())).collect();
        assert_eq!(chosen_notices(&effects), expected);
    }
}

#[test]
fn votes_for_different_values_under_one_ballot_choose_nothing() {
    let mut lab = Lab::following();
    lab.receive(ToProposer::Delivered {
        learner: learner(8),
        slot: slot(1),
        format: None,
        quota: None,
        file: None,
    });
    lab.become_leader();
    lab.link_down(6);
    lab.receive_from(7, ToProposer::ResolveSlots { from_slot: slot(1), through: slot(1) });
    lab.win_pre_vote();
    let ballot = lab.prepared_ballot().unwrap();
    lab.receive(promise_page(4, ballot, 1, &[(1, earlier_ballot(), "x")], None));
    let effects = lab.receive(promise_page(5, ballot, 1, &[(1, earlier_ballot(), "y")], None));
    assert_eq!(chosen_notices(&effects), []);
    assert_eq!(chosen_notices(&lab.choose(1)), [(7, slot(1), ballot), (8, slot(1), ballot)]);
}

#[test]
fn a_learner_that_sees_too_few_votes_is_told_what_is_chosen_for_a_while() {
    let mut lab = Lab::leading();
    // Without a link to each learner, the leader lets all of them count the votes.
    lab.link_down(8);
    lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(chosen_notices(&lab.choose(1)), []);
    lab.submit(2, &[write(1, 2, &["b"])]);
    lab.receive_from(7, ToProposer::ResolveSlots { from_slot: slot(2), through: slot(2) });
    assert_eq!(chosen_notices(&lab.choose(2)), [(7, slot(2), lab.ballot())]);

    lab.submit(3, &[write(1, 3, &["c"])]);
    lab.now += TIMEOUT * u64::from(STUCK_FOR_ELECTION_TIMEOUTS);
    let effects = lab.choose(3);
    assert!(events(&effects).contains(&Event::Chosen { ballot: lab.ballot(), slot: slot(3) }));
    assert_eq!(chosen_notices(&effects), []);
}

#[test]
fn a_slot_to_decide_is_remembered_when_a_rival_interferes() {
    let mut lab = Lab::following();
    lab.receive(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(13),
        format: None,
        quota: None,
        file: None,
    });
    lab.become_leader();
    lab.link_down(6);
    lab.receive(ToProposer::ResolveSlots { from_slot: slot(12), through: slot(13) });
    lab.win_pre_vote();
    let higher = Ballot { round: lab.ballot().round + 1, ..ballot(5, 2) };
    lab.receive(nack(4, lab.ballot(), Refusal::Promised(higher)));
    assert!(!lab.status().in_election);
    let nonce = lab.await_pre_vote();
    lab.report_no_leader(nonce);
    assert_eq!(lab.last_prepare().map(|(_, from_slot)| from_slot), Some(slot(12)));
}

#[test]
fn slots_after_the_last_proposal_get_no_ops_a_few_at_a_time() {
    let mut lab = Lab::leading();
    lab.receive(ToProposer::ResolveSlots { from_slot: slot(1), through: slot(3) });
    assert_eq!(lab.proposals(), [1, 2, 3].map(|number| (number, Batch::noop())));
    lab.receive(ToProposer::ResolveSlots {
        from_slot: slot(1),
        through: slot(1_000_000_000_000_000),
    });
    let status = lab.status();
    assert_eq!(status.in_flight, 3 + usize::try_from(FILL_SLOTS).unwrap());
}

#[test]
fn an_earlier_slot_is_decided_by_a_new_phase_1_once_per_timeout() {
    let mut lab = Lab::following();
    lab.receive(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(13),
        format: None,
        quota: None,
        file: None,
    });
    lab.become_leader();
    lab.link_down(6);
    let former = lab.ballot();
    // Learner 8 never got slot 12, and the acceptors' votes do not show what was chosen.
    let fill = ToProposer::ResolveSlots { from_slot: slot(12), through: slot(13) };
    let effects = [lab.receive(fill.clone()), lab.win_pre_vote()].concat();
    let cause = StepDown::Fill;
    let ballot = lab.prepared_ballot().unwrap();
    let prepares = Event::Prepares { ballot, from_slot: slot(12) };
    let stepped_down = Event::SteppedDown { ballot: former, cause };
    assert_eq!(events(&effects), [stepped_down, Event::Asks, prepares]);
    assert!(ballot > former);
    lab.receive(promise_page(
        4,
        ballot,
        12,
        &[(12, earlier_ballot(), "x"), (13, earlier_ballot(), "y")],
        None,
    ));
    lab.receive(promise_page(5, ballot, 12, &[(13, earlier_ballot(), "y")], None));
    assert_eq!(lab.proposals(), [(12, batch("x"))]);
    let asked_again = ToProposer::ResolveSlots { from_slot: slot(11), through: slot(13) };
    assert_eq!(events(&lab.receive(asked_again)), []);
    assert!(lab.status().is_leader);
}
