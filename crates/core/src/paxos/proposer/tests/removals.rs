//! Tests of how the leader informs an acceptor that has missed its removal.

use super::*;

/// Returns the leader of an epoch without acceptor 6, and that epoch. The proposer has entered the
/// epoch as a follower, so it has announced nothing.
fn leader_after_removal() -> (Lab, Epoch) {
    let second = successor(&epoch(), &[4, 5], 9);
    let mut lab = Lab::following();
    lab.receive_from(7, ToProposer::Epoch(Some(second.clone())));
    let nonce = lab.await_pre_vote();
    for id in [4, 5] {
        lab.receive_from(id, pre_vote_reply(id, nonce, false));
    }
    for id in [4, 5] {
        lab.receive_from(id, lab.promise(id, &[]));
    }
    assert!(lab.status().is_leader);
    (lab, second)
}

/// Returns what the leader sends to acceptor 6 with its next heartbeat.
fn next_requests(lab: &mut Lab) -> Vec<ToAcceptor> {
    let requests = to_acceptors(&lab.advance(HEARTBEAT));
    requests.into_iter().filter(|(id, _)| *id == 6).map(|(_, request)| request).collect()
}

#[test]
fn the_leader_repeats_its_requests_until_a_removed_acceptor_has_the_epoch() {
    // The second identity is that of an acceptor that stopped before its first promise.
    for old_identity in [active_identity(6), joined_identity(6)] {
        let (mut lab, second) = leader_after_removal();
        for _ in 0..2 {
            assert_eq!(next_requests(&mut lab), [ToAcceptor::Identify { nonce: 0 }]);
        }
        lab.receive(old_identity);
        for _ in 0..2 {
            assert_eq!(next_requests(&mut lab), [ToAcceptor::Begun { epoch: second.clone() }]);
        }
        let informed = Identity { epoch: Some(second), active: true, ..identity(6) };
        lab.receive_from(6, ToProposer::Identity(informed));
        assert_eq!(next_requests(&mut lab), []);
    }
}

#[test]
fn an_acceptor_without_an_epoch_is_asked_once_for_each_connection() {
    let (mut lab, _) = leader_after_removal();
    lab.receive(blank_identity(6));
    assert_eq!(next_requests(&mut lab), []);
    lab.link_down(6);
    assert_eq!(next_requests(&mut lab), []);
    lab.link_up(6);
    assert_eq!(next_requests(&mut lab), [ToAcceptor::Identify { nonce: 0 }]);
}
