//! Directed cases about when a learner asks for missing slots, and whom.

use std::ops::Range;
use std::time::Duration;

use paxosd_core::paxos::event::Event;
use paxosd_core::paxos::learner::{Effect, Input, Learner};
use paxosd_core::paxos::message::{ToLearner, Vote};
use paxosd_core::types::{Batch, LearnerId, Slot};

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
