//! Directed cases for the first moments of a restored cluster.

use paxosd_core::backup::{ComparedUsers, UsersMark};
use paxosd_core::paxos::learner::{Effect, Input, Learner};
use paxosd_core::paxos::log_file::Condition;
use paxosd_core::paxos::message::{Identity, Outbound, ToAcceptor, ToLearner, ToProposer};
use paxosd_core::paxos::proposer::{self, Proposer};
use paxosd_core::types::{Epoch, EpochDigest, LearnerId, Operation, Revision, Slot};

use super::directed::{ballot, learner_config, second};
use super::ground::{self, NOW};
use super::upgrades::after;

pub(super) fn a_backup_is_passed_on_only_with_a_stored_epoch() {
    for awaits_epoch in [true, false] {
        let (mut learner, mut out) = (after([Operation::Open]), Vec::new());
        learner.on_condition(Condition { awaits_epoch, ..Condition::default() });
        learner.step(NOW, Input::Durable(Slot::FIRST), &mut out);
        let (from, epoch) = (ground::gateway(), Some(ground::epoch().id()));
        let message = ToLearner::FetchEntries {
            learner: LearnerId(from),
            from_slot: Slot::FIRST,
            part: None,
        };
        learner.step(NOW, Input::Received { from, epoch, message }, &mut out);
        let sends = out.iter().any(|it| matches!(it, Effect::SendEntries { .. }));
        assert!(sends != awaits_epoch, "a backup leaves before its epoch is stored, or never");
    }
}

pub(super) fn only_damage_excuses_a_later_epoch() {
    for has_lost_segments in [true, false] {
        let Epoch { cluster, limits, .. } = ground::epoch();
        let restored = Epoch::restored(cluster, limits, EpochDigest(1), (Slot::FIRST, ballot(1)));
        let kept = after([Operation::Open]).log().map(|log| (restored, log.clone()));
        let mut learner = Learner::new(learner_config(), NOW, kept);
        learner.begin_catching_up(has_lost_segments);
        let identity = ground::identity(0, Some(second(&[0], 9)));
        let message = ToLearner::Identity(Identity { active: true, ..identity });
        let from = ground::acceptor(0).node();
        learner.step(NOW, Input::Received { from, epoch: None, message }, &mut Vec::new());
        let joins = learner.epoch().is_some();
        assert!(joins == has_lost_segments, "a restored learner mistakes its cluster");
    }
}

/// One learner was restored. The old data beside the other one has users that the restore lacks.
pub(super) fn no_cluster_forms_with_outdated_users() {
    let later = UsersMark { level_ms: 0, revision: Revision::new(9), version: 2, digest: 7 };
    let unread = ComparedUsers::default();
    assert!(!forms(unread.clone(), None), "a revoked user is back");
    assert!(!forms(unread.clone(), Some(vec![later])), "a revoked user is back");
    assert!(forms(unread, Some(Vec::new())), "old data without users blocks a restore");
    let read = ComparedUsers { is_waived: false, marks: vec![later] };
    assert!(forms(read, Some(vec![later])), "a second restore does not help");
    let waived = ComparedUsers { is_waived: true, marks: Vec::new() };
    assert!(forms(waived, None), "the operator cannot choose the users");
}

/// Returns whether a proposer forms a cluster of a restored learner that has `compared` some users,
/// and an empty one whose old data has the users `old`.
fn forms(compared: ComparedUsers, old: Option<Vec<UsersMark>>) -> bool {
    let Epoch { cluster, limits, .. } = ground::epoch();
    let epoch = Epoch::restored(cluster, limits, EpochDigest(1), (Slot::FIRST, ballot(1)));
    let kept = after([Operation::Open]).log().map(|log| (epoch, log.clone()));
    let mut restored = Learner::new(learner_config(), NOW, kept);
    restored.set_compared_users(compared);
    let mut empty = Learner::new(learner_config(), NOW, None);
    empty.set_old_users(old);

    let mut replies = Vec::new();
    for (node, mut learner) in [(ground::learner().node(), restored), (ground::gateway(), empty)] {
        let (from, mut out) = (ground::proposer(0).node(), Vec::new());
        let message = ToLearner::AskEpoch;
        learner.step(NOW, Input::Received { from, epoch: None, message }, &mut out);
        for effect in out {
            if let Effect::Send(Outbound::Proposer(_, reply)) = effect {
                replies.push((node, reply));
            }
        }
    }
    replies.extend((0..ground::ACCEPTORS).map(|place| {
        (ground::acceptor(place).node(), ToProposer::Identity(ground::identity(place, None)))
    }));
    let mut config = ground::proposer_config(0, 1);
    config.learners.insert(LearnerId(ground::gateway()));
    let (mut forming, mut out) = (Proposer::new(config, NOW, [0; 32]), Vec::new());
    for (from, message) in replies {
        forming.step(NOW, proposer::Input::Received { from, epoch: None, message }, &mut out);
    }
    out.iter().any(|effect| {
        matches!(effect, proposer::Effect::Send(Outbound::Acceptor(_, ToAcceptor::Form { .. })))
    })
}
