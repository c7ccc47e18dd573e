//! Tests of how a proposer forms a cluster, finds its epoch, and checks the acceptors in it.

use super::*;

#[test]
fn the_cluster_is_formed_only_when_every_acceptor_has_replied() {
    let mut lab = Lab::unformed();
    assert_eq!(
        to_acceptors(&lab.advance(0)),
        ACCEPTORS.map(|id| (id, ToAcceptor::Identify { nonce: 0 }))
    );
    assert_eq!(lab.receive(blank_identity(4)), []);
    assert_eq!(lab.receive(blank_identity(5)), []);
    let form = ToAcceptor::Form { epoch: epoch() };
    assert_eq!(
        to_acceptors(&lab.receive(blank_identity(6))),
        ACCEPTORS.map(|id| (id, form.clone()))
    );
    lab.receive(joined_identity(4));
    lab.receive(joined_identity(5));
    assert_eq!(lab.proposer.epoch(), None, "all acceptors must have stored the epoch");
    let last = lab.receive(joined_identity(6));
    assert_eq!(events(&last), [Event::EpochKnown { epoch: epoch().id() }]);
}

#[test]
fn missing_acceptors_are_reported_once() {
    let mut lab = Lab::unformed();
    lab.receive(blank_identity(4));
    let missing = vec![node(5), node(6)];
    assert_eq!(events(&lab.advance(10 * RESEND)), [Event::FormationWaits { missing }]);
    lab.receive(blank_identity(5));
    let missing = vec![node(6)];
    assert_eq!(events(&lab.advance(10 * RESEND)), [Event::FormationWaits { missing }]);
    assert_eq!(lab.prepared_ballot(), None);
}

#[test]
fn a_proposer_finishes_the_formation_that_another_one_began() {
    let mut lab = Lab::unformed();
    let theirs = Identity { epoch: Some(other_epoch()), ..identity(5) };
    lab.receive(blank_identity(4));
    lab.receive(ToProposer::Identity(theirs));
    let form = ToAcceptor::Form { epoch: other_epoch() };
    assert_eq!(to_acceptors(&lab.receive(blank_identity(6))), [(4, form.clone()), (6, form)]);
}

#[test]
fn the_epoch_is_known_when_a_quorum_of_its_acceptors_has_replied() {
    let mut lab = Lab::unformed();
    // The proposer ignores acceptors of another cluster.
    let foreign = Epoch { cluster: "eleven".to_owned(), ..epoch() };
    let identity = Identity { epoch: Some(foreign), active: true, ..identity(4) };
    lab.receive(ToProposer::Identity(identity));
    lab.receive(active_identity(6));
    assert_eq!(lab.proposer.epoch(), None, "a single acceptor may have been replaced long ago");
    lab.receive(active_identity(5));
    assert_eq!(lab.proposer.epoch(), Some(epoch().id()));
}

#[test]
fn no_cluster_is_formed_while_a_learner_may_know_an_older_one() {
    let mut lab = Lab::with(config(1));
    for id in ACCEPTORS {
        assert_eq!(lab.receive(blank_identity(id)), []);
    }
    let missing = LEARNERS.map(node).to_vec();
    assert_eq!(events(&lab.advance(10 * RESEND)), [Event::FormationWaits { missing }]);
    // A binary that does not understand the query cannot know any epoch after the first.
    lab.step(Input::Readable(node(7), FormatVersion::FIRST));
    let effects = lab.receive_from(8, ToProposer::Epoch(None));
    let form = ToAcceptor::Form { epoch: epoch() };
    assert_eq!(to_acceptors(&effects), ACCEPTORS.map(|id| (id, form.clone())));
    // Now learner 8 names an epoch whose acceptors are not in the file.
    let elsewhere = successor(&epoch(), &[20, 21, 22], 9);
    lab.receive_from(8, ToProposer::Epoch(Some(elsewhere.clone())));
    let asked: BTreeSet<u64> =
        to_acceptors(&lab.advance(2 * RESEND)).iter().map(|it| it.0).collect();
    assert_eq!(asked, BTreeSet::from([4, 5, 6, 20, 21, 22]));
    for id in [20, 21] {
        let epoch = Some(elsewhere.clone());
        lab.receive(ToProposer::Identity(Identity { epoch, active: true, ..identity(id) }));
    }
    assert_eq!(lab.proposer.epoch(), Some(elsewhere.id()));
}

#[test]
fn a_cluster_begins_with_what_a_learner_has_restored() {
    let limits = LogLimits { sessions_max: 3, ..LIMITS };
    let restored = |digest| {
        let last = (slot(9), ballot(0, 1));
        Epoch::restored(CLUSTER.to_owned(), limits, EpochDigest(digest), last)
    };
    let mut lab = Lab::with(config(1));
    for id in ACCEPTORS {
        lab.receive(blank_identity(id));
    }
    lab.receive_from(7, ToProposer::Epoch(Some(restored(1))));
    let conflict = lab.receive_from(8, ToProposer::Epoch(Some(restored(2))));
    assert_eq!(events(&conflict), [Event::RestoredUnlike { learner: learner(8) }]);
    assert_eq!(to_acceptors(&conflict), []);
    // The operator deletes the directory of learner 8.
    let formed = Epoch { limits, succession: restored(1).succession, ..epoch() };
    let effects = lab.receive_from(8, ToProposer::Epoch(None));
    let form = ToAcceptor::Form { epoch: formed.clone() };
    assert_eq!(to_acceptors(&effects), ACCEPTORS.map(|id| (id, form.clone())));
    let needs = Envelope::new(node(1), None, Message::Acceptor(form)).format();
    assert_eq!(needs, FormatVersion::SNAPSHOTS, "older binaries would leave the log out");
    for id in ACCEPTORS {
        let epoch = Some(formed.clone());
        lab.receive(ToProposer::Identity(Identity { epoch, ..identity(id) }));
    }
    assert_eq!(lab.proposer.epoch(), Some(formed.id()));
}

#[test]
fn a_learner_that_joins_lets_only_a_restored_cluster_form() {
    let mut lab = Lab::with(config(1));
    for id in ACCEPTORS {
        lab.receive(blank_identity(id));
    }
    lab.receive_from(7, ToProposer::Epoch(None));
    let effects = lab.receive_from(8, ToProposer::Joins);
    assert_eq!(effects, [Effect::Event(Event::LearnerJoins { learner: learner(8) })]);
    let last = (slot(9), ballot(0, 1));
    let restored = Epoch::restored(CLUSTER.to_owned(), LIMITS, EpochDigest(1), last);
    let effects = lab.receive_from(7, ToProposer::Epoch(Some(restored)));
    assert_eq!(to_acceptors(&effects).len(), ACCEPTORS.len());
}

#[test]
fn an_acceptor_of_another_cluster_is_ignored() {
    let mut lab = Lab::unformed();
    let foreign = Epoch { cluster: "eleven".to_owned(), ..epoch() };
    lab.receive(ToProposer::Identity(Identity { epoch: Some(foreign), ..identity(4) }));
    lab.receive(blank_identity(5));
    let effects = lab.receive(blank_identity(6));
    assert_eq!(events(&effects), [Event::FormationConflict { acceptor: acceptor(4) }]);
}

#[test]
fn acceptors_with_different_epochs_are_reported_and_not_used() {
    let mut lab = Lab::unformed();
    lab.receive(joined_identity(4));
    lab.receive(blank_identity(5));
    let conflicting = Identity { epoch: Some(other_epoch()), ..identity(6) };
    let effects = lab.receive(ToProposer::Identity(conflicting.clone()));
    assert_eq!(events(&effects), [Event::FormationConflict { acceptor: acceptor(6) }]);
    assert_eq!(events(&lab.receive(ToProposer::Identity(conflicting))), []);
    assert_eq!(lab.proposer.epoch(), None);
}

#[test]
fn no_cluster_is_formed_with_an_acceptor_that_was_not_configured() {
    let mut lab = Lab::unformed();
    for id in [4, 5, 20] {
        assert_eq!(lab.receive(blank_identity(id)), []);
    }
}

#[test]
fn an_acceptor_with_a_new_directory_counts_as_missing() {
    let mut lab = Lab::following();
    let wiped = Identity { storage: empty_directory(6), ..identity(6) };
    let effects = lab.receive(ToProposer::Identity(wiped.clone()));
    assert_eq!(to_acceptors(&effects), [(6, ToAcceptor::Form { epoch: epoch() })]);
    assert_eq!(events(&effects), [Event::NotMember { acceptor: acceptor(6) }]);
    assert_eq!(lab.receive(ToProposer::Identity(wiped.clone())), []);
    assert_eq!(lab.missing(), [6]);
    lab.link_down(6);
    lab.link_up(6);
    assert_eq!(events(&lab.receive(ToProposer::Identity(wiped))).len(), 1);
    lab.receive(active_identity(6));
    assert_eq!(lab.missing(), [0; 0]);
}

#[test]
fn an_acceptor_that_lost_its_directory_votes_again_after_a_while() {
    let mut lab = Lab::leading();
    let format = Some(FormatVersion::MEMBERS);
    lab.receive(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(1),
        format,
        quota: None,
        file: None,
    });
    let after = Duration::from_millis(10 * HEARTBEAT);
    lab.step(Input::Settings(ProposerSettings {
        replace_after: Some(after),
        ..config(1).settings
    }));
    let wiped = |active| Identity { storage: empty_directory(6), active, ..identity(6) };
    let wait = |lab: &mut Lab, active, beats| {
        let mut seen = Vec::new();
        for _ in 0..beats {
            seen.extend(events(&lab.advance(HEARTBEAT)));
            for id in [4, 5] {
                lab.receive(heartbeat_ack(id, lab.ballot(), JournalPressure::default()));
            }
            lab.receive(ToProposer::Identity(wiped(active)));
        }
        seen
    };
    let again = Event::Readmits { acceptor: acceptor(6) };
    assert!(!wait(&mut lab, false, 20).contains(&again), "the acceptor does not ask to vote");
    lab.receive(active_identity(6));
    assert!(!wait(&mut lab, true, 9).contains(&again), "its old directory was just seen");
    assert!(wait(&mut lab, true, 3).contains(&again));
    assert_eq!(lab.status().change.unwrap().members, Members::of(&epoch()));
}

#[test]
fn an_acceptor_is_reminded_of_its_replies_and_readmitted_if_it_has_forgotten_them() {
    let mut lab = Lab::leading();
    let format = Some(FormatVersion::MEMBERS);
    lab.receive(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(1),
        format,
        quota: None,
        file: None,
    });
    let ballot = lab.ballot();
    lab.receive(trimmed_promise(6, ballot, 0));
    let replace_after = Some(Duration::from_millis(HEARTBEAT));
    lab.step(Input::Settings(ProposerSettings { replace_after, ..config(1).settings }));
    lab.link_down(6);
    let remembered = ToAcceptor::Remembered { ballot, slot: Slot::ZERO };
    assert!(to_acceptors(&lab.link_up(6)).contains(&(6, remembered.clone())));
    assert!(to_acceptors(&lab.receive(active_identity(6))).contains(&(6, remembered)));
    let outdated = ToProposer::Identity(Identity { active: true, ..identity(6) });
    assert_eq!(events(&lab.receive(outdated)), [Event::NotMember { acceptor: acceptor(6) }]);
    let again = Event::Readmits { acceptor: acceptor(6) };
    assert!(events(&lab.advance(2 * HEARTBEAT)).contains(&again));
}
