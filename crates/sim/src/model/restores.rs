//! Directed cases for the first moments of a restored cluster.

use paxosd_core::paxos::learner::{Effect, Input};
use paxosd_core::paxos::log_file::Condition;
use paxosd_core::paxos::message::ToLearner;
use paxosd_core::types::{LearnerId, Operation, Slot};

use super::ground::{self, NOW};
use super::upgrades::after;

pub(super) fn a_backup_is_passed_on_only_with_a_stored_epoch() {
    for awaits_epoch in [true, false] {
        let (mut learner, mut out) = (after([Operation::Open]), Vec::new());
        let mut condition = Condition::default();
        condition.awaits_epoch = awaits_epoch;
        learner.on_condition(condition);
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
