//! Tests of phase 1: promises, their pages, and the value rule.

use super::*;

#[test]
fn a_quorum_of_promises_counts_each_acceptor_of_the_epoch_once() {
    let mut lab = Lab::preparing();
    lab.receive(lab.promise(4, &[]));
    lab.receive(lab.promise(4, &[]));
    lab.receive(lab.promise(20, &[]));
    assert!(!lab.status().is_leader);
    lab.receive_in_epoch(other_epoch().id(), lab.promise(5, &[]));
    assert!(!lab.status().is_leader);
    lab.receive(lab.promise(5, &[]));
    assert!(lab.status().is_leader);
}

#[test]
fn a_promise_counts_with_its_last_page() {
    let mut lab = Lab::preparing();
    let ballot = lab.prepared_ballot().unwrap();
    lab.receive(lab.promise(4, &[]));
    let first = promise_page(5, ballot, 1, &[(1, earlier_ballot(), "a")], Some(2));
    let more = lab.receive(first.clone());
    assert_eq!(to_acceptors(&more), [(5, ToAcceptor::Prepare { ballot, from_slot: slot(2) })]);
    assert_eq!(lab.receive(first), [], "a page sent twice is one page");
    assert!(!lab.status().is_leader);
    lab.receive(promise_page(5, ballot, 2, &[(2, earlier_ballot(), "b")], None));
    assert_eq!(lab.proposals(), [(1, batch("a")), (2, batch("b"))]);
}

#[test]
fn the_value_rule() {
    let mut lab = Lab::preparing();
    let (low, high) = (ballot(5, 1), ballot(6, 2));
    // Slot 1 was accepted at two ballots, so the higher one wins. No acceptor has slot 2, so it
    // gets a no-op. A quorum accepted slot 3 at one ballot, so it is chosen already. A quorum
    // accepted slot 4 too, but at two ballots, so it is not chosen.
    let promise = lab.promise(4, &[(1, low, "lower"), (3, low, "chosen"), (4, low, "lower")]);
    lab.receive(promise);
    let promise = lab.promise(5, &[(1, high, "higher"), (3, low, "chosen"), (4, high, "higher")]);
    lab.receive(promise);
    assert_eq!(lab.proposals(), [(1, batch("higher")), (2, Batch::noop()), (4, batch("higher"))]);
    lab.submit(1, &[write(1, 1, &["new"])]);
    assert_eq!(lab.proposals().last(), Some(&(5, Batch::of(&[write(1, 1, &["new"])]))));
}

#[test]
fn the_value_rule_does_not_depend_on_the_order_of_the_promises() {
    let (low, high) = (ballot(5, 1), ballot(6, 2));
    for order in [[4, 5], [5, 4]] {
        let mut lab = Lab::preparing();
        for id in order {
            let vote = if id == 4 { (1, high, "higher") } else { (1, low, "lower") };
            lab.receive(lab.promise(id, &[vote]));
        }
        assert_eq!(lab.proposals(), [(1, batch("higher"))]);
    }
}

#[test]
fn nothing_is_proposed_at_or_below_the_largest_trimmed_slot() {
    let mut lab = Lab::preparing();
    let ballot = lab.prepared_ballot().unwrap();
    lab.receive(lab.promise(4, &[(3, earlier_ballot(), "c"), (8, earlier_ballot(), "h")]));
    lab.receive(trimmed_promise(5, ballot, 6));
    assert_eq!(lab.proposals(), [(7, Batch::noop()), (8, batch("h"))]);
}

#[test]
fn a_late_promise_for_an_abandoned_ballot_changes_nothing() {
    let mut lab = Lab::preparing();
    let late = [4, 5].map(|id| lab.promise(id, &[]));
    lab.receive(nack(6, lab.prepared_ballot().unwrap(), Refusal::Promised(ballot(2 * CLOCK, 2))));
    let nonce = lab.await_pre_vote();
    lab.report_no_leader(nonce);
    for promise in late {
        assert_eq!(lab.receive(promise), []);
    }
    assert!(!lab.status().is_leader);
}

#[test]
fn a_proposer_refused_in_phase_1_lets_the_other_go_first() {
    let mut lab = Lab::preparing();
    let refused = lab.receive(nack(
        4,
        lab.prepared_ballot().unwrap(),
        Refusal::Promised(ballot(2 * CLOCK, 2)),
    ));
    assert_eq!(to_acceptors(&refused), []);
    assert!(!lab.status().in_election);
    lab.receive(ToProposer::Heartbeat { ballot: ballot(2 * CLOCK, 2) });
    assert_eq!(events(&lab.advance(TIMEOUT)), []);
}

#[test]
fn a_prepare_is_sent_again_until_phase_1_times_out() {
    let mut lab = Lab::preparing();
    let ballot = lab.prepared_ballot().unwrap();
    lab.receive(lab.promise(4, &[]));
    let prepare = ToAcceptor::Prepare { ballot, from_slot: slot(1) };
    assert_eq!(to_acceptors(&lab.advance(RESEND)), [(5, prepare.clone()), (6, prepare.clone())]);
    assert_eq!(
        to_acceptors(&lab.link_up(6)),
        [(6, ToAcceptor::Identify { nonce: 0 }), (6, prepare)]
    );
    lab.advance(6 * TIMEOUT);
    assert!(events(&lab.seen).contains(&Event::Asks), "the proposer starts over with a pre-vote");
}

#[test]
fn phase_1_begins_after_the_last_delivered_slot() {
    let mut lab = Lab::following();
    lab.receive(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(40),
        format: None,
        quota: None,
        file: None,
    });
    let nonce = lab.await_pre_vote();
    let prepares = lab.report_no_leader(nonce);
    let ballot = lab.prepared_ballot().unwrap();
    assert_eq!(events(&prepares), [Event::Prepares { ballot, from_slot: slot(41) }]);
}

#[test]
fn phase_1_continues_while_pages_arrive_and_sends_heartbeats() {
    let mut lab = Lab::preparing();
    let ballot = lab.ballot();
    for number in 1..=50 {
        let before = lab.seen.len();
        lab.advance(TIMEOUT / 2);
        lab.receive(promise_page(
            4,
            ballot,
            number,
            &[(number, earlier_ballot(), "x")],
            Some(number + 1),
        ));
        let heartbeat = Outbound::Witness(acceptor(4), ToPreVoteResponder::Heartbeat { ballot });
        assert!(lab.seen[before..].contains(&Effect::Send(heartbeat)));
    }
    assert!(lab.status().in_election);
    assert_eq!(lab.ballot(), ballot);
    // When no more pages arrive, the proposer gives up, and holds a pre-vote before it tries again.
    assert!(events(&lab.advance(6 * TIMEOUT)).contains(&Event::Asks));
}
