//! Tests of linearizable reads, and of how a new learner uses one to find out that it has caught
//! up.

use super::*;

#[test]
fn a_read_waits_for_the_highest_vote_of_a_quorum() {
    let mut host = Host::formed();
    host.choose(1);
    let nonce = host.read(1);
    host.receive(highest_vote(4, nonce, 1));
    host.receive(highest_vote(4, nonce, 1));
    host.receive(highest_vote(20, nonce, 1));
    assert_eq!(ready_reads(&host.effects), [0; 0]);
    // Acceptor 5 has voted in slot 2. The slot may be chosen, and its write may already be
    // confirmed.
    host.receive(highest_vote(5, nonce, 2));
    assert_eq!(ready_reads(&host.effects), [0; 0]);
    let answered = host.choose(2);
    let (token, index) = (ReadToken(1), index(1));
    assert_eq!(answered.last(), Some(&Effect::Ready { token, index }));
}

#[test]
fn a_read_is_answered_at_once_if_nothing_is_missing() {
    let mut host = Host::formed();
    host.choose(1);
    let nonce = host.read(1);
    host.receive(highest_vote(4, nonce, 1));
    assert_eq!(ready_reads(&host.receive(highest_vote(5, nonce, 0))), [1]);
}

#[test]
fn replies_for_another_round_or_epoch_do_not_count() {
    let mut host = Host::formed();
    let nonce = host.read(1);
    for id in ACCEPTORS {
        host.receive(highest_vote(id, nonce - 1, 0));
        host.receive(highest_vote(id, nonce + 1, 0));
        host.receive_in_epoch(other_epoch().id(), highest_vote(id, nonce, 0));
    }
    assert_eq!(ready_reads(&host.effects), [0; 0]);
}

#[test]
fn a_read_that_arrives_during_a_round_waits_for_the_next_and_shares_it() {
    let mut host = Host::formed();
    let first = host.read(1);
    host.receive(highest_vote(4, first, 0));
    for token in 2..=4 {
        assert_eq!(host.step(Input::Read(ReadToken(token))), []);
    }
    let answered = host.receive(highest_vote(5, first, 0));
    assert_eq!(ready_reads(&answered), [1]);
    let second = round_nonce(&answered).unwrap();
    assert_ne!(second, first);
    host.receive(highest_vote(4, second, 0));
    assert_eq!(ready_reads(&host.receive(highest_vote(6, second, 0))), [2, 3, 4]);
}

#[test]
fn a_read_does_not_wait_for_the_end_of_an_overdue_round() {
    let mut host = Host::formed();
    let first = host.read(1);
    host.step(Input::Read(ReadToken(2)));
    assert_eq!(round_nonce(&host.advance(4)), None);
    let second = round_nonce(&host.advance(1)).unwrap();
    host.receive(highest_vote(4, first, 0));
    assert_eq!(ready_reads(&host.receive(highest_vote(5, first, 0))), [1]);
    host.receive(highest_vote(4, second, 0));
    assert_eq!(ready_reads(&host.receive(highest_vote(5, second, 0))), [2]);
}

#[test]
fn reads_that_arrive_together_share_one_round() {
    let mut host = Host::formed();
    host.learner.step(at(host.now), Input::Read(ReadToken(1)), &mut Vec::new());
    let round = host.read(2);
    host.receive(highest_vote(4, round, 0));
    assert_eq!(ready_reads(&host.receive(highest_vote(5, round, 0))), [1, 2]);
}

#[test]
fn reads_never_go_backwards() {
    let mut host = Host::formed();
    let mut before = Index::ZERO;
    for number in 1..=20 {
        host.choose(number);
        let nonce = host.read(number);
        // Different acceptors reply each time, and one of them may be far behind.
        let (one, other) = if number % 2 == 0 { (4, 5) } else { (5, 6) };
        host.receive(highest_vote(one, nonce, 0));
        let answer = host.receive(highest_vote(other, nonce, number));
        let Some(Effect::Ready { index, .. }) = answer.last() else { panic!("an answer") };
        assert!(*index >= before && *index == index_of(number));
        before = *index;
    }
}

#[test]
fn a_request_is_repeated_to_acceptors_that_have_not_replied() {
    let mut host = Host::formed();
    let nonce = host.read(1);
    host.receive(highest_vote(5, nonce, 0));
    let again = ToAcceptor::HighestVote { nonce };
    assert_eq!(to_acceptors(&host.advance(RESEND_MS + 1)), [(4, again.clone()), (6, again)]);
}

#[test]
fn a_busy_learner_asks_the_last_quorum_first_and_soon_the_others() {
    let mut host = Host::formed();
    let asked =
        |effects: &[Effect]| to_acceptors(effects).iter().map(|it| it.0).collect::<Vec<_>>();
    let mut nonce = host.read(0);
    let mut rounds = Vec::new();
    for token in 1..=17 {
        host.step(Input::Read(ReadToken(token)));
        host.receive(highest_vote(4, nonce, 0));
        let next = host.receive(highest_vote(6, nonce, 0));
        nonce = round_nonce(&next).unwrap();
        rounds.push(asked(&next));
    }
    rounds.retain(|acceptors| acceptors != &[4, 6]);
    assert_eq!(rounds, [[4, 5, 6]]);
    // Acceptor 6 fails.
    host.receive(highest_vote(4, nonce, 0));
    assert_eq!(asked(&host.advance(6)), [5, 6]);
    assert_eq!(ready_reads(&host.receive(highest_vote(5, nonce, 0))), [17]);
    // The learner reuses the new quorum after a short pause, but not after a long pause.
    for (pause, acceptors) in [(1, &[4, 5][..]), (6, &[4, 5, 6])] {
        host.advance(pause);
        let next = host.step(Input::Read(ReadToken(18)));
        assert_eq!(asked(&next), acceptors);
        host.receive(highest_vote(4, round_nonce(&next).unwrap(), 0));
        host.receive(highest_vote(5, round_nonce(&next).unwrap(), 0));
    }
}

#[test]
fn a_read_whose_caller_has_gone_is_forgotten_wherever_it_waits() {
    let mut host = Host::formed();
    let nonce = host.read(1);
    host.step(Input::Read(ReadToken(2)));
    host.step(Input::Forget(ReadToken(2)));
    host.receive(highest_vote(4, nonce, 1));
    host.receive(highest_vote(5, nonce, 1));
    assert_eq!(host.status().reads_waiting, 1);
    host.step(Input::Forget(ReadToken(1)));
    assert_eq!(host.status().reads_waiting, 0);
    assert_eq!(ready_reads(&host.choose(1)), [0; 0]);
    // If the only read of a round is forgotten, the round ends.
    host.read(3);
    host.step(Input::Forget(ReadToken(3)));
    assert_eq!(to_acceptors(&host.advance(2 * RESEND_MS)), []);
}

#[test]
fn a_read_before_the_epoch_is_known_waits_for_it() {
    let mut host = Host::new(None);
    assert_eq!(round_nonce(&host.step(Input::Read(ReadToken(1)))), None);
    host.form();
    host.advance(REPORT_MS);
    assert!(round_nonce(&host.effects).is_some());
}

#[test]
fn a_read_that_waits_for_an_open_slot_asks_the_leader_to_decide_it() {
    let mut host = Host::formed();
    let nonce = host.read(1);
    // This vote is from a leader that died. Slot 1 may never be chosen without a new one.
    host.receive(highest_vote(4, nonce, 1));
    host.receive(highest_vote(5, nonce, 0));
    let asked = fill_requests(&host.advance(2 * FILL_AFTER_MS));
    assert_eq!(asked[0].1, ToProposer::ResolveSlots { from_slot: slot(1), through: slot(1) });
}

#[test]
fn a_new_learner_has_caught_up_when_it_has_delivered_the_highest_vote_of_a_quorum() {
    let mut host = Host::new(None);
    host.learner.begin_catching_up(false);
    host.form();
    let nonce = round_nonce(&host.effects).unwrap();
    host.choose(1);
    host.receive(highest_vote(4, nonce, 1));
    host.receive(highest_vote(5, nonce, 2));
    assert!(!host.learner.has_caught_up());
    host.choose(2);
    assert!(host.learner.has_caught_up() && !host.learner.has_stored_catch_up());
    host.step(Input::Durable(slot(2)));
    assert!(host.learner.has_stored_catch_up());
    assert_eq!((ready_reads(&host.effects), host.status().reads_waiting), (vec![], 0));
}

#[test]
fn a_learner_with_slots_serves_after_a_restart_unless_it_was_catching_up() {
    let mut before = Host::formed();
    before.choose(1);
    for was_catching_up in [false, true] {
        let mut host = Host::new(Some((epoch(), before.learner.log().unwrap().clone())));
        host.learner.begin_catching_up(was_catching_up);
        assert_eq!(host.learner.has_caught_up(), !was_catching_up);
    }
}

#[test]
fn a_read_of_a_caller_proves_that_a_new_learner_has_caught_up() {
    let mut host = Host::new(None);
    host.learner.begin_catching_up(false);
    host.form();
    let nonce = round_nonce(&host.effects).unwrap();
    // One acceptor has a vote that may never be chosen.
    host.receive(highest_vote(4, nonce, 9));
    host.receive(highest_vote(5, nonce, 0));
    let nonce = host.read(1);
    host.receive(highest_vote(5, nonce, 0));
    assert_eq!(ready_reads(&host.receive(highest_vote(6, nonce, 0))), [1]);
    assert!(host.learner.has_caught_up());
    assert_eq!(host.status().reads_waiting, 0);
}
