//! Directed cases for the first moments of a restored cluster.

use paxosd_core::paxos::learner::{Effect, Input, Learner};
use paxosd_core::paxos::log_file::Condition;
use paxosd_core::paxos::message::{Identity, ToLearner};
use paxosd_core::types::{Epoch, EpochDigest, LearnerId, Operation, Slot};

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
