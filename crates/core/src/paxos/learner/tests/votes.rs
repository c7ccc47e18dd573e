//! Tests of counting votes and delivering slots (PMS §2.3). Votes arrive in any order, but all
//! learners must deliver the same sequence.

use super::*;

#[test]
fn slots_are_delivered_in_their_order_whatever_the_order_of_votes() {
    let mut host = Host::formed();
    for number in [3, 5, 2] {
        assert_eq!(host.choose(number), []);
    }
    assert_eq!(delivered(&host.choose(1)), [1, 2, 3]);
    assert_eq!(delivered(&host.choose(4)), [4, 5]);
}

#[test]
fn the_order_of_votes_does_not_matter() {
    let mut one = Host::formed();
    let mut other = Host::formed();
    for number in 1..=6 {
        one.choose(number);
        other.choose(7 - number);
    }
    assert_eq!(one.learner.log(), other.learner.log());
    assert_eq!(one.learner.log().unwrap().index(), index(5));
}

#[test]
fn a_value_is_chosen_by_a_quorum_at_one_ballot() {
    let mut host = Host::formed();
    for round in [5, 6] {
        host.receive(proposed_at(ballot(round, 1), 1));
    }
    host.receive(vote_at(ballot(5, 1), 4, 1));
    assert_eq!(delivered(&host.receive(vote_at(ballot(6, 1), 5, 1))), [0; 0]);
    let learned = host.receive(vote_at(ballot(6, 1), 6, 1));
    assert_eq!(events(&learned)[0], Event::Learned { ballot: ballot(6, 1), slot: slot(1) });
}

#[test]
fn a_vote_counts_once_and_only_from_a_voting_acceptor() {
    let mut host = Host::formed();
    host.receive(proposed(1));
    host.receive(vote(4, 1));
    host.receive(vote(4, 1));
    host.receive(vote(20, 1));
    host.receive_in_epoch(other_epoch().id(), vote(5, 1));
    assert_eq!(delivered(&host.effects), [0; 0]);
    assert_eq!(delivered(&host.receive(vote(5, 1))), [1]);
}

#[test]
fn a_value_may_come_before_its_votes_or_after() {
    let mut host = Host::formed();
    host.receive(proposed(1));
    host.receive(vote(4, 1));
    assert_eq!(delivered(&host.receive(vote(5, 1))), [1]);
    host.receive(vote(4, 2));
    host.receive(vote(5, 2));
    assert_eq!(delivered(&host.receive(proposed(2))), [2]);
}

#[test]
fn a_value_that_the_leader_reports_as_chosen_needs_no_votes() {
    let mut host = Host::formed();
    let chosen = |number| ToLearner::Chosen(accepted(ballot(5, 1), number));
    host.receive_in_epoch(other_epoch().id(), chosen(1));
    assert_eq!(delivered(&host.effects), [0; 0]);
    assert_eq!(delivered(&host.receive(chosen(2))), [0; 0]);
    assert_eq!(delivered(&host.receive(chosen(1))), [1, 2]);
    assert_eq!(host.delivered_batches(), [value(1), value(2)]);
    host.receive(chosen(2));
    assert_eq!(host.delivered_batches().len(), 2);
}

#[test]
fn a_chosen_value_after_a_gap_makes_the_learner_fetch_the_gap() {
    let mut host = Host::formed();
    host.receive(ToLearner::Chosen(accepted(ballot(5, 1), 2)));
    assert_eq!(to_acceptors(&host.advance(GAP_MS + RESEND_MS))[0].1, fetch(1));
    host.receive(ToLearner::Chosen(accepted(ballot(5, 1), WINDOW_SLOTS + 9)));
    assert_eq!(host.status().highest_seen, slot(WINDOW_SLOTS + 9));
}

#[test]
fn only_the_value_that_the_votes_name_is_delivered() {
    let mut host = Host::formed();
    let wrong = Accepted { slot: slot(1), ballot: ballot(5, 1), batch: batch("forged") };
    host.receive(ToLearner::Proposed(wrong));
    host.receive(vote(4, 1));
    assert_eq!(delivered(&host.receive(vote(5, 1))), [0; 0]);
    assert_eq!(to_acceptors(&host.advance(GAP_MS + RESEND_MS))[0].1, fetch(1));
    assert_eq!(delivered(&host.receive(votes_of(4, 1..=1, None))), [1]);
    assert_eq!(host.delivered_batches(), [value(1)]);
}

#[test]
fn a_vote_for_another_value_is_not_counted_with_the_others() {
    let mut host = Host::formed();
    host.receive(proposed(1));
    host.receive(vote(4, 1));
    let digest = batch("another").digest();
    let odd = Vote { acceptor: acceptor(5), slot: slot(1), ballot: ballot(5, 1), digest };
    assert_eq!(delivered(&host.receive(ToLearner::Vote(odd))), [0; 0]);
}

#[test]
fn repeated_messages_are_delivered_once() {
    let mut host = Host::formed();
    host.choose(1);
    host.choose(2);
    assert_eq!(delivered(&host.choose(1)), [0; 0]);
    for id in ACCEPTORS {
        host.receive(proposed_at(ballot(9, 2), 2));
        host.receive(vote_at(ballot(9, 2), id, 2));
        host.receive(votes_of(id, 1..=2, None));
    }
    host.receive(entries_of(8, 1..=2, 2));
    assert_eq!(delivered(&host.effects), [1, 2]);
}

#[test]
fn each_gateway_gets_one_notice_per_round() {
    let mut host = Host::formed();
    host.choose(2);
    host.choose(3);
    let outgoing = to_gateways(&host.choose(1));
    let notice = |name, outcome, number| {
        let (slot, ballot) = (slot(number), ballot(5, 1));
        Notice { id: name, outcome, slot, ballot, keys: Bytes::new() }
    };
    let notices = vec![
        notice(command_id(1, 0), Outcome::Opened, 1),
        notice(command_id(1, 2), applied(1), 2),
        notice(command_id(1, 3), applied(2), 3),
    ];
    assert_eq!(
        outgoing,
        [(
            node(GATEWAY),
            ToGateway::Notices { learner: learner(7), notices, format: FormatVersion::FIRST }
        )]
    );
}

#[test]
fn votes_above_the_window_are_not_kept_but_fetched_later() {
    let mut host = Host::formed();
    host.choose(1 + WINDOW_SLOTS);
    assert_eq!(host.status().highest_seen, slot(1 + WINDOW_SLOTS));
    for number in 1..=WINDOW_SLOTS {
        host.choose(number);
    }
    assert_eq!(host.status().delivered_slot, slot(WINDOW_SLOTS));
}

#[test]
fn a_learner_that_restarts_continues_with_the_same_indices() {
    let mut host = Host::formed();
    for number in 1..=3 {
        host.choose(number);
    }
    let kept = host.learner.log().cloned().unwrap();
    let mut restarted = Host::new(Some((epoch(), kept)));
    assert_eq!(restarted.status().durable_slot, slot(3));
    assert_eq!(delivered(&restarted.choose(3)), [0; 0]);
    restarted.choose(4);
    host.choose(4);
    assert_eq!(restarted.learner.log(), host.learner.log());
}
