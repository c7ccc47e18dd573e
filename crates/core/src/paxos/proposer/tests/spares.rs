//! Tests of which acceptors get an accept request at once, and when the spares get it.

use super::*;

/// How much later the spares get the request for a slot that is not chosen.
const SPARE_DELAY: u64 = 5;

#[test]
fn nodes_near_the_leader_count_and_vote_first() {
    let mut lab = Lab::following();
    let near = [node(6), node(8)].into();
    lab.step(Input::Peers(Peers { learners: learners(), near, ..Peers::default() }));
    lab.become_leader();
    lab.step(Input::Settings(settings_with_spares()));
    let sent = lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(accepts(&sent), [(4, 1), (6, 1)], "although 4 and 5 have promised first");
    assert!(
        to_acceptors(&sent).iter().all(|(_, it)| vote_counting_learner(it) == Some(learner(8)))
    );
    // Like any other acceptor, a near one leaves the primary quorum if it cannot be reached.
    assert_eq!(accepts(&lab.step(Input::LinkDown(node(6)))), [(5, 1)]);
}

#[test]
fn a_spare_gets_its_requests_when_a_slot_is_not_chosen_in_time() {
    let mut lab = leader_with_spare();
    assert_eq!(accepts(&lab.submit(1, &[write(1, 1, &["a"])])), [(4, 1), (5, 1)]);
    lab.choose(1);
    lab.advance(SPARE_DELAY - 1);
    assert_eq!(accepts(&lab.submit(2, &[write(1, 2, &["a"])])), [(4, 2), (5, 2)]);
    assert_eq!(accepts(&lab.advance(SPARE_DELAY - 1)), []);
    assert_eq!(accepts(&lab.advance(1)), [(6, 1), (6, 2)]);
    assert_eq!(accepts(&lab.advance(2 * SPARE_DELAY)), []);
}

#[test]
fn a_spare_gets_the_slots_that_are_chosen_together_after_four_delays() {
    let mut lab = leader_with_spare();
    for number in 1..=4 {
        lab.submit(number, &[write(1, number, &["a"])]);
        lab.choose(number);
        assert_eq!(accepts(&lab.advance(SPARE_DELAY - 1)), []);
    }
    assert_eq!(accepts(&lab.advance(3)), []);
    assert_eq!(accepts(&lab.advance(1)), [(6, 1), (6, 2), (6, 3), (6, 4)]);
}

#[test]
fn a_spare_gets_its_requests_at_once_when_many_wait() {
    let mut lab = leader_with_spare();
    for number in 1..64 {
        let sent = lab.submit(number, &[write(1, number, &["a"])]);
        assert!(accepts(&sent).iter().all(|&(to, _)| to != 6));
        lab.choose(number);
    }
    let last = accepts(&lab.submit(64, &[write(1, 64, &["a"])]));
    assert_eq!(last.iter().filter(|&&(to, _)| to == 6).count(), 64);
    let large = write(1, 65, &["a".repeat(64 << 10).as_str()]);
    assert_eq!(accepts(&lab.submit(65, &[large])), [(4, 65), (5, 65), (6, 65)]);
}

#[test]
fn a_spare_takes_the_place_of_one_that_cannot_be_reached() {
    let mut lab = leader_with_spare();
    lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(accepts(&lab.step(Input::LinkDown(node(5)))), [(6, 1)]);
    let next = accepts(&lab.submit(2, &[write(1, 2, &["a"])]));
    assert_eq!(next, [(4, 2), (6, 2)]);
    // If no quorum can be reached, there are no spares.
    lab.link_down(4);
    lab.advance(SPARE_DELAY);
    let next = accepts(&lab.submit(3, &[write(1, 3, &["a"])]));
    assert_eq!(next, [(4, 3), (5, 3), (6, 3)]);
}

#[test]
fn a_spare_replaces_a_slow_acceptor() {
    let mut lab = leader_with_spare();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.submit(2, &[write(1, 2, &["a"])]);
    lab.advance(SPARE_DELAY);
    lab.submit(3, &[write(1, 3, &["a"])]);
    lab.advance(1);
    lab.receive(ToProposer::Vote(lab.vote(4, 1)));
    // When the spare joins the primary quorum, it also gets the requests that were deferred for it.
    let chosen = lab.receive(ToProposer::Vote(lab.vote(6, 1)));
    assert_eq!(accepts(&chosen), [(6, 3)]);
    assert_eq!(accepts(&lab.submit(4, &[write(1, 4, &["a"])])), [(4, 4), (6, 4)]);
    assert_eq!(accepts(&lab.advance(SPARE_DELAY)), [(5, 4)]);
}

#[test]
fn a_spare_that_is_faster_by_chance_stays_a_spare() {
    let mut lab = leader_with_spare();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.choose(1);
    lab.advance(4 * SPARE_DELAY - 1);
    lab.submit(2, &[write(1, 2, &["a"])]);
    assert_eq!(accepts(&lab.advance(1)), [(6, 1), (6, 2)]);
    lab.receive(ToProposer::Vote(lab.vote(4, 2)));
    lab.receive(ToProposer::Vote(lab.vote(6, 2)));
    assert_eq!(lab.status().first_unchosen, slot(3));
    assert_eq!(accepts(&lab.submit(3, &[write(1, 3, &["a"])])), [(4, 3), (5, 3)]);
}

#[test]
fn a_silent_acceptor_is_noticed_even_if_spares_get_requests_early() {
    let mut lab = leader_with_spare();
    let large = "a".repeat(64 << 10);
    for number in 1..=2 * SPARE_DELAY {
        let sent = lab.submit(number, &[write(1, number, &[large.as_str()])]);
        assert_eq!(accepts(&sent).len(), ACCEPTORS.len());
        lab.receive(ToProposer::Vote(lab.vote(4, number)));
        lab.receive(ToProposer::Vote(lab.vote(6, number)));
        lab.advance(1);
    }
    let number = 2 * SPARE_DELAY + 1;
    let sent = lab.submit(number, &[write(1, number, &["a"])]);
    assert_eq!(accepts(&sent), [(4, number), (6, number)]);
}

#[test]
fn waiting_requests_are_sent_when_spares_are_turned_off() {
    let mut lab = leader_with_spare();
    lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(accepts(&lab.step(Input::Settings(config(1).settings))), [(6, 1)]);
    assert_eq!(accepts(&lab.submit(2, &[write(1, 2, &["a"])])), [(4, 2), (5, 2), (6, 2)]);
    // All acceptors got the second slot at once, so nothing is left to send.
    assert_eq!(accepts(&lab.advance(2 * SPARE_DELAY)), []);
}

#[test]
fn a_stopping_leader_sends_new_requests_to_all_acceptors_at_once() {
    let mut lab = leader_with_spare();
    lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(accepts(&lab.step(Input::Leave)), [(6, 1)]);
    assert_eq!(lab.status().in_flight, 1);
}

#[test]
fn a_spare_waits_no_longer_than_a_heartbeat() {
    let mut lab = Lab::leading();
    let spare_delay = Duration::from_secs(1);
    lab.step(Input::Settings(ProposerSettings { spare_delay, ..config(1).settings }));
    lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(accepts(&lab.advance(HEARTBEAT)), [(6, 1)]);
}

#[test]
fn a_leader_sends_all_waiting_requests_before_it_stops() {
    let mut lab = leader_with_spare();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.choose(1);
    assert_eq!(accepts(&lab.step(Input::Leave)), [(6, 1)]);
}

/// Returns a leader with acceptors 4 and 5 in the primary quorum, and acceptor 6 as a spare.
fn leader_with_spare() -> Lab {
    let mut lab = Lab::leading();
    lab.step(Input::Settings(settings_with_spares()));
    lab
}

fn settings_with_spares() -> ProposerSettings {
    ProposerSettings {
        spare_delay: Duration::from_millis(SPARE_DELAY),
        queue_bytes_max: 1 << 20,
        ..config(1).settings
    }
}
