//! Tests of phase 2: votes, resends and heartbeats.

use std::assert_matches;

use super::*;

#[test]
fn one_learner_counts_the_votes_and_the_leader_tells_the_others() {
    let mut lab = Lab::leading();
    let batch = Batch::of(&[write(1, 1, &["a"])]);
    let sent = lab.submit(1, &[write(1, 1, &["a"])]);
    let ballot = lab.ballot();
    let slot = slot(1);
    let accept = ToAcceptor::Accept {
        ballot,
        slot,
        first_unchosen: slot,
        learner: Some(learner(7)),
        batch: batch.clone(),
    };
    assert_eq!(to_acceptors(&sent), ACCEPTORS.map(|id| (id, accept.clone())));
    let value = Accepted { slot, ballot, batch };
    assert_eq!(to_learners(&sent), [(7, ToLearner::Proposed(value.clone()))]);
    let first = lab.receive(ToProposer::Vote(lab.vote(4, 1)));
    assert_eq!(to_learners(&first), []);
    let second = lab.receive(ToProposer::Vote(lab.vote(6, 1)));
    assert_eq!(to_learners(&second), [(8, ToLearner::Chosen(value))]);
}

#[test]
fn learners_of_the_epoch_are_preferred_for_counting_the_votes() {
    let mut lab = Lab::leading();
    let with = |ids: &[u64]| {
        let learners = ids.iter().copied().map(learner).collect();
        Input::Peers(Peers { learners, ..Peers::default() })
    };
    let named = |sent: &[Effect]| -> BTreeSet<_> {
        to_acceptors(sent).iter().map(|(_, accept)| vote_counting_learner(accept)).collect()
    };
    lab.step(Input::LinkUp(node(2)));
    lab.step(with(&[2, 7, 8]));
    let sent = lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(named(&sent), [Some(learner(7))].into());
    // Without a learner of the epoch, any other learner counts the votes.
    lab.step(with(&[2]));
    lab.choose(1);
    let sent = lab.submit(2, &[write(1, 2, &["b"])]);
    assert_eq!(named(&sent), [Some(learner(2))].into());
}

#[test]
fn while_a_learner_cannot_be_reached_all_learners_count() {
    let mut lab = Lab::leading();
    lab.link_down(8);
    let sent = lab.submit(1, &[write(1, 1, &["a"])]);
    assert!(to_acceptors(&sent).into_iter().all(|(_, it)| vote_counting_learner(&it).is_none()));
    assert_eq!(to_learners(&sent).len(), LEARNERS.len());
    assert_eq!(to_learners(&lab.choose(1)), []);
}

#[test]
fn a_slot_is_chosen_by_votes_of_distinct_acceptors_for_this_ballot_and_value() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    let right = lab.vote(4, 1);
    lab.receive(ToProposer::Vote(right));
    lab.receive(ToProposer::Vote(right));
    let digest = batch("another").digest();
    lab.receive(ToProposer::Vote(Vote { acceptor: acceptor(5), digest, ..right }));
    let ballot = ballot(5, 1);
    lab.receive(ToProposer::Vote(Vote { acceptor: acceptor(5), ballot, ..right }));
    lab.receive(ToProposer::Vote(Vote { acceptor: acceptor(20), ..right }));
    lab.receive_in_epoch(
        other_epoch().id(),
        ToProposer::Vote(Vote { acceptor: acceptor(5), ..right }),
    );
    assert_eq!((lab.status().in_flight, lab.status().first_unchosen), (1, slot(1)));
    let chosen = lab.receive(ToProposer::Vote(lab.vote(5, 1)));
    assert_eq!(events(&chosen), [Event::Chosen { ballot: lab.ballot(), slot: slot(1) }]);
    assert_eq!((lab.status().in_flight, lab.status().first_unchosen), (0, slot(2)));
}

#[test]
fn one_unreachable_acceptor_costs_nothing() {
    let mut lab = Lab::leading();
    lab.link_down(6);
    for number in 1..=20 {
        lab.submit(number, &[write(1, number, &["a"])]);
        lab.choose(number);
    }
    assert_eq!(lab.status().first_unchosen, slot(21));
}

#[test]
fn an_accept_is_sent_again_to_those_who_have_not_voted() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.receive(ToProposer::Vote(lab.vote(5, 1)));
    let again = lab.advance(RESEND + HEARTBEAT);
    assert_eq!(to_acceptors(&again).into_iter().map(|it| it.0).collect::<Vec<_>>(), [4, 6]);
    let link_up: Vec<_> = to_acceptors(&lab.link_up(6));
    assert_matches!(
        link_up[..],
        [(6, ToAcceptor::Identify { nonce: 0 }), (6, ToAcceptor::Accept { .. })]
    );
    let has_voted = to_acceptors(&lab.link_up(5));
    assert!(!has_voted.iter().any(|(_, message)| matches!(message, ToAcceptor::Accept { .. })));
}

#[test]
fn proposals_are_sent_again_less_and_less_often() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    let mut copies = 0;
    for _ in 0..40 {
        copies += to_acceptors(&lab.advance(HEARTBEAT)).len();
        for id in ACCEPTORS {
            let pressure = JournalPressure::default();
            lab.receive(heartbeat_ack(id, lab.ballot(), pressure));
        }
    }
    // The leader resends after 100, 300, 700 and 1500 ms, not every 100 ms.
    assert_eq!(copies, 4 * ACCEPTORS.len());
}

#[test]
fn a_slot_stays_in_flight_although_one_learner_has_delivered_it() {
    let mut lab = Lab::leading();
    lab.fill_window();
    lab.submit(50, &[write(1, 50, &["waits"])]);
    // The learner that has delivered the slots may be gone when another learner needs them, and a
    // quorum may not have them at one ballot.
    let effects = lab.receive(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(3),
        format: None,
        quota: None,
        file: None,
    });
    assert!(!events(&effects).iter().any(|it| matches!(it, Event::Proposed { .. })));
    assert_eq!(lab.status().first_unchosen, slot(1));
    lab.choose(1);
    assert_eq!(lab.status().first_unchosen, slot(2));
}

#[test]
fn a_slot_that_an_acceptor_has_trimmed_counts_as_chosen() {
    let mut lab = Lab::leading();
    lab.fill_window();
    lab.receive(nack_slot(4, lab.ballot(), 2, Refusal::Trimmed(slot(2))));
    assert_eq!(lab.status().first_unchosen, slot(3));
    assert!(lab.status().is_leader);
}

#[test]
fn a_leader_sends_heartbeats_to_everyone() {
    let mut lab = Lab::leading();
    let beat = lab.advance(HEARTBEAT);
    let ballot = lab.ballot();
    let mut expected = BTreeSet::new();
    for effect in &beat {
        let Effect::Send(outbound) = effect else { continue };
        let (to, _) = outbound.clone().into_parts();
        expected.insert(u64::from(to.get()));
        let is_heartbeat = match outbound {
            Outbound::Witness(_, message) => *message == ToPreVoteResponder::Heartbeat { ballot },
            Outbound::Proposer(_, message) => *message == ToProposer::Heartbeat { ballot },
            Outbound::Gateway(_, message) => {
                matches!(message, ToGateway::Leading { ballot: leading, .. } if *leading == ballot)
            }
            Outbound::Learner(_, message) => {
                *message == ToLearner::Heartbeat { ballot, first_unchosen: slot(1) }
            }
            Outbound::Acceptor(..) => false,
        };
        assert!(is_heartbeat, "{outbound:?}");
    }
    assert_eq!(expected, (2..=9).collect());
}
