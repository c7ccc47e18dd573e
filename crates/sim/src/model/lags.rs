//! Directed cases about when a learner asks for missing slots, and whom.

use std::ops::Range;
use std::time::Duration;

use paxosd_core::paxos::event::Event;
use paxosd_core::paxos::learner::{Arrived, Effect, Input, Learner};
use paxosd_core::paxos::message::{SnapshotPart, ToLearner, Vote};
use paxosd_core::types::{Batch, LearnerId, NodeId, Slot};

use super::directed::{ballot, formed_learner};
use super::ground::{self, NOW};

pub(super) fn the_slots_of_a_replaced_leader_are_fetched_at_once() {
    let mut learner = formed_learner();
    let mut fetches_after = |round, first_unchosen| {
        let effects = heartbeat(&mut learner, 10, round, first_unchosen);
        effects.iter().any(|it| matches!(it, Effect::Event(Event::Fetches { .. })))
    };
    assert!(!fetches_after(1, 1) && !fetches_after(2, 1), "nothing is missing");
    assert!(!fetches_after(2, 2), "the slot is on its way");
    assert!(fetches_after(3, 2), "a learner waits for a replaced leader");
    assert!(!fetches_after(4, 2), "the page is on its way");
}

pub(super) fn the_leader_is_the_last_source_of_a_long_lag() {
    let mut learner = formed_learner();
    let (learners, proposers) =
        ([LearnerId(ground::gateway())].into(), [ballot(1).proposer].into());
    learner.step(NOW, Input::Peers { learners, proposers, acceptors: [].into() }, &mut Vec::new());
    let mut has_asked_learner = false;
    for effect in (10..20).flat_map(|second| heartbeat(&mut learner, second, 1, 30)) {
        has_asked_learner |= matches!(effect, Effect::Event(Event::Fetches { peer: Some(_), .. }));
        if matches!(effect, Effect::Event(Event::AsksFill { .. })) {
            assert!(has_asked_learner, "the leader must repeat what another learner may have");
            return;
        }
    }
    panic!("the leader is never asked");
}

pub(super) fn votes_are_not_fetched_for_ever_while_a_quorum_is_missing() {
    let mut learner = formed_learner();
    let (acceptor, digest) = (ground::acceptor(0), Batch::noop().digest());
    let message = ToLearner::Vote(Vote { acceptor, slot: Slot::FIRST, ballot: ballot(1), digest });
    let (from, epoch) = (acceptor.node(), learner.epoch());
    learner.step(NOW, Input::Received { from, epoch, message }, &mut Vec::new());
    let mut fetches = |seconds: Range<u64>, first_unchosen| {
        let effects = seconds.flat_map(|second| heartbeat(&mut learner, second, 1, first_unchosen));
        effects.filter(|it| matches!(it, Effect::Event(Event::Fetches { .. }))).count()
    };
    assert!(fetches(0..20, 1) > 0, "the leader may have missed a vote");
    assert!(fetches(20..60, 1) == 0, "the same votes flood a link");
    assert!(fetches(60..70, 2) > 0, "a chosen slot is not fetched");
}

pub(super) fn another_learner_is_asked_after_the_offer_of_a_snapshot() {
    for lost_requests in 1..6 {
        let (mut learner, [first, _]) = one_of_three();
        for second in 0..=lost_requests {
            heartbeat(&mut learner, second, 1, 30);
        }
        offer(&mut learner, lost_requests, first);
        let asked = sources(&heartbeat(&mut learner, lost_requests, 1, 30));
        assert!(matches!(asked[..], [Some(_)]), "votes bring all that a snapshot would save");
    }
}

pub(super) fn the_acceptors_are_asked_after_a_snapshot_was_put_off() {
    let (mut learner, [first, second]) = one_of_three();
    let turn = |learner: &mut Learner, at| sources(&heartbeat(learner, at, 1, 1_000_000));
    turn(&mut learner, 0);
    assert!(matches!(turn(&mut learner, 1)[..], [Some(_)]), "a long lag begins with a learner");
    let useless = Arrived { from: second, slot: Slot::new(29) };
    learner.put_off_arrived(NOW + Duration::from_secs(1), useless);
    offer(&mut learner, 1, first);
    let asked = [turn(&mut learner, 1), turn(&mut learner, 2)].concat();
    assert!(matches!(asked[..], [Some(_), None]), "one useless snapshot follows the other");
}

/// A learner, and the two others that it knows.
fn one_of_three() -> (Learner, [LearnerId; 2]) {
    let others = [ground::gateway(), ground::proposer(0).node()].map(LearnerId);
    let peers =
        Input::Peers { learners: others.into(), proposers: [].into(), acceptors: [].into() };
    let mut learner = formed_learner();
    learner.step(NOW, peers, &mut Vec::new());
    (learner, others)
}

/// The first part of a snapshot arrives from `source` in this `second`.
fn offer(learner: &mut Learner, second: u64, source: LearnerId) {
    let part = SnapshotPart { slot: Slot::new(29), offset: 0 };
    let message = ToLearner::Snapshot { learner: source, part, length: 2, bytes: "a".into() };
    let input = Input::Received { from: source.node(), epoch: learner.epoch(), message };
    learner.step(NOW + Duration::from_secs(second), input, &mut Vec::new());
}

/// Which learners are asked for slots. `None` stands for the acceptors.
fn sources(effects: &[Effect]) -> Vec<Option<NodeId>> {
    let source = |effect: &Effect| {
        if let Effect::Event(Event::Fetches { peer, .. }) = effect { Some(*peer) } else { None }
    };
    effects.iter().filter_map(source).collect()
}

/// A turn of the learner in this `second`, with a heartbeat of the leader of `round`.
fn heartbeat(learner: &mut Learner, second: u64, round: u64, first_unchosen: u64) -> Vec<Effect> {
    let (now, ballot) = (NOW + Duration::from_secs(second), ballot(round));
    let (from, epoch, mut out) = (ballot.proposer.node(), learner.epoch(), Vec::new());
    let message = ToLearner::Heartbeat { ballot, first_unchosen: Slot::new(first_unchosen) };
    learner.step(now, Input::Received { from, epoch, message }, &mut out);
    learner.flush(now, &mut out);
    if learner.deadline().is_some_and(|due| due <= now) {
        learner.tick(now, &mut out);
    }
    out
}
