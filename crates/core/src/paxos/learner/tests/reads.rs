//! Tests of linearizable reads, and of how a new learner uses one to find out that it has caught
//! up.

use super::*;

#[test]
fn a_read_waits_for_the_highest_vote_of_a_quorum() {
    let mut lab = Lab::formed();
    lab.choose(1);
    let nonce = lab.read(1);
    lab.tell(highest_vote(4, nonce, 1));
    lab.tell(highest_vote(4, nonce, 1));
    lab.tell(highest_vote(20, nonce, 1));
    assert_eq!(ready(&lab.seen), [0; 0]);
    // Acceptor 5 has voted in slot 2. The slot may be chosen, and its write may already be
    // confirmed.
    lab.tell(highest_vote(5, nonce, 2));
    assert_eq!(ready(&lab.seen), [0; 0]);
    let answered = lab.choose(2);
    let (token, index) = (ReadToken(1), index(1));
    assert_eq!(answered.last(), Some(&Effect::Ready { token, index }));
}

#[test]
fn a_read_is_answered_at_once_if_nothing_is_missing() {
    let mut lab = Lab::formed();
    lab.choose(1);
    let nonce = lab.read(1);
    lab.tell(highest_vote(4, nonce, 1));
    assert_eq!(ready(&lab.tell(highest_vote(5, nonce, 0))), [1]);
}

#[test]
fn answers_to_another_question_do_not_count() {
    let mut lab = Lab::formed();
    let nonce = lab.read(1);
    for id in ACCEPTORS {
        lab.tell(highest_vote(id, nonce - 1, 0));
        lab.tell(highest_vote(id, nonce + 1, 0));
        lab.tell_under(other_epoch().id(), highest_vote(id, nonce, 0));
    }
    assert_eq!(ready(&lab.seen), [0; 0]);
}

#[test]
fn a_read_that_arrives_during_a_round_waits_for_the_next_and_shares_it() {
    let mut lab = Lab::formed();
    let first = lab.read(1);
    lab.tell(highest_vote(4, first, 0));
    for token in 2..=4 {
        assert_eq!(lab.step(Input::Read(ReadToken(token))), []);
    }
    let answered = lab.tell(highest_vote(5, first, 0));
    assert_eq!(ready(&answered), [1]);
    let second = asked_mark(&answered).unwrap();
    assert_ne!(second, first);
    lab.tell(highest_vote(4, second, 0));
    assert_eq!(ready(&lab.tell(highest_vote(6, second, 0))), [2, 3, 4]);
}

#[test]
fn reads_that_arrive_together_share_one_round() {
    let mut lab = Lab::formed();
    lab.learner.step(at(lab.now), Input::Read(ReadToken(1)), &mut Vec::new());
    let round = lab.read(2);
    lab.tell(highest_vote(4, round, 0));
    assert_eq!(ready(&lab.tell(highest_vote(5, round, 0))), [1, 2]);
}

#[test]
fn reads_never_go_backwards() {
    let mut lab = Lab::formed();
    let mut before = Index::ZERO;
    for number in 1..=20 {
        lab.choose(number);
        let nonce = lab.read(number);
        // Different acceptors reply each time, and one of them may be far behind.
        let (one, other) = if number % 2 == 0 { (4, 5) } else { (5, 6) };
        lab.tell(highest_vote(one, nonce, 0));
        let answer = lab.tell(highest_vote(other, nonce, number));
        let Some(Effect::Ready { index, .. }) = answer.last() else { panic!("an answer") };
        assert!(*index >= before && *index == index_of(number));
        before = *index;
    }
}

#[test]
fn a_question_is_repeated_to_acceptors_that_have_not_answered() {
    let mut lab = Lab::formed();
    let nonce = lab.read(1);
    lab.tell(highest_vote(5, nonce, 0));
    let again = ToAcceptor::HighestVote { nonce };
    assert_eq!(to_acceptors(&lab.pass(RESEND + 1)), [(4, again.clone()), (6, again)]);
}

#[test]
fn a_busy_learner_asks_the_last_quorum_first_and_soon_the_others() {
    let mut lab = Lab::formed();
    let asked =
        |effects: &[Effect]| to_acceptors(effects).iter().map(|it| it.0).collect::<Vec<_>>();
    let mut nonce = lab.read(0);
    let mut rounds = Vec::new();
    for token in 1..=17 {
        lab.step(Input::Read(ReadToken(token)));
        lab.tell(highest_vote(4, nonce, 0));
        let next = lab.tell(highest_vote(6, nonce, 0));
        nonce = asked_mark(&next).unwrap();
        rounds.push(asked(&next));
    }
    rounds.retain(|acceptors| acceptors != &[4, 6]);
    assert_eq!(rounds, [[4, 5, 6]]);
    // Acceptor 6 fails.
    lab.tell(highest_vote(4, nonce, 0));
    assert_eq!(asked(&lab.pass(6)), [5, 6]);
    assert_eq!(ready(&lab.tell(highest_vote(5, nonce, 0))), [17]);
    // The learner reuses the new quorum after a short pause, but not after a long pause.
    for (pause, acceptors) in [(1, &[4, 5][..]), (6, &[4, 5, 6])] {
        lab.pass(pause);
        let next = lab.step(Input::Read(ReadToken(18)));
        assert_eq!(asked(&next), acceptors);
        lab.tell(highest_vote(4, asked_mark(&next).unwrap(), 0));
        lab.tell(highest_vote(5, asked_mark(&next).unwrap(), 0));
    }
}

#[test]
fn a_read_whose_caller_has_gone_is_forgotten_wherever_it_waits() {
    let mut lab = Lab::formed();
    let nonce = lab.read(1);
    lab.step(Input::Read(ReadToken(2)));
    lab.step(Input::Forget(ReadToken(2)));
    lab.tell(highest_vote(4, nonce, 1));
    lab.tell(highest_vote(5, nonce, 1));
    assert_eq!(lab.status().reads_waiting, 1);
    lab.step(Input::Forget(ReadToken(1)));
    assert_eq!(lab.status().reads_waiting, 0);
    assert_eq!(ready(&lab.choose(1)), [0; 0]);
    // If the only read of a round is forgotten, the round ends.
    lab.read(3);
    lab.step(Input::Forget(ReadToken(3)));
    assert_eq!(to_acceptors(&lab.pass(2 * RESEND)), []);
}

#[test]
fn a_read_before_the_epoch_is_known_waits_for_it() {
    let mut lab = Lab::new(None);
    assert_eq!(asked_mark(&lab.step(Input::Read(ReadToken(1)))), None);
    lab.form();
    lab.pass(REPORT);
    assert!(asked_mark(&lab.seen).is_some());
}

#[test]
fn a_read_that_waits_for_an_open_slot_asks_the_leader_to_decide_it() {
    let mut lab = Lab::formed();
    let nonce = lab.read(1);
    // This vote is from a leader that died. Slot 1 may never be chosen without a new one.
    lab.tell(highest_vote(4, nonce, 1));
    lab.tell(highest_vote(5, nonce, 0));
    let asked = fills(&lab.pass(2 * FILL_AFTER));
    assert_eq!(asked[0].1, ToProposer::ResolveSlots { from_slot: slot(1), through: slot(1) });
}

#[test]
fn a_new_learner_has_caught_up_when_it_has_delivered_the_highest_vote_of_a_quorum() {
    let mut lab = Lab::new(None);
    lab.learner.begin_catching_up(false);
    lab.form();
    let nonce = asked_mark(&lab.seen).unwrap();
    lab.choose(1);
    lab.tell(highest_vote(4, nonce, 1));
    lab.tell(highest_vote(5, nonce, 2));
    assert!(!lab.learner.has_caught_up());
    lab.choose(2);
    assert!(lab.learner.has_caught_up() && !lab.learner.has_stored_catch_up());
    lab.step(Input::Durable(slot(2)));
    assert!(lab.learner.has_stored_catch_up());
    assert_eq!((ready(&lab.seen), lab.status().reads_waiting), (vec![], 0));
}

#[test]
fn a_learner_with_slots_serves_after_a_restart_unless_it_was_catching_up() {
    let mut before = Lab::formed();
    before.choose(1);
    for was_catching_up in [false, true] {
        let mut lab = Lab::new(Some((epoch(), before.learner.log().unwrap().clone())));
        lab.learner.begin_catching_up(was_catching_up);
        assert_eq!(lab.learner.has_caught_up(), !was_catching_up);
    }
}

#[test]
fn a_read_of_a_caller_proves_that_a_new_learner_has_caught_up() {
    let mut lab = Lab::new(None);
    lab.learner.begin_catching_up(false);
    lab.form();
    let nonce = asked_mark(&lab.seen).unwrap();
    // One acceptor has a vote that may never be chosen.
    lab.tell(highest_vote(4, nonce, 9));
    lab.tell(highest_vote(5, nonce, 0));
    let nonce = lab.read(1);
    lab.tell(highest_vote(5, nonce, 0));
    assert_eq!(ready(&lab.tell(highest_vote(6, nonce, 0))), [1]);
    assert!(lab.learner.has_caught_up());
    assert_eq!(lab.status().reads_waiting, 0);
}
