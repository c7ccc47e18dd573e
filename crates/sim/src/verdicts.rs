//! The rules for what a learner says when a caller asks what became of a write.

use std::collections::{BTreeMap, BTreeSet};

use paxosd_core::paxos::learner::Verdict;
use paxosd_core::paxos::log_file::{Entry, StoredEntry};
use paxosd_core::paxos::state_machine::{Delivered, Outcome};
use paxosd_core::types::{CommandId, NodeId, Slot};

use crate::oracle::Oracle;

/// Compares the verdicts of the learners with the log. All keys are request ids.
#[derive(Debug, Default)]
pub(crate) struct Verdicts {
    /// The commands that were applied, each with the id under which it was sent.
    applied: BTreeMap<CommandId, (CommandId, Outcome)>,
    /// For transactions, the same as a search finds it: by the values that they have appended.
    appended: BTreeMap<CommandId, Outcome>,
    /// The commands of which a learner has said that they were not applied.
    denied: BTreeSet<CommandId>,
    /// The commands that a caller has cancelled by their request id.
    cancelled: BTreeSet<CommandId>,
    /// The highest slot that any learner has delivered.
    slot: Slot,
}

impl Verdicts {
    /// A caller cancels a command by its request id. That may name another session than the one in
    /// which the command is sent, so no verdict about it counts. The real program never does this.
    pub(crate) fn on_cancel(&mut self, request: CommandId) {
        self.cancelled.insert(request);
    }

    /// A learner delivered a slot.
    pub(crate) fn on_delivered(&mut self, delivered: &Delivered, oracle: &mut Oracle) {
        if delivered.slot <= self.slot {
            return;
        }
        self.slot = delivered.slot;
        if delivered.deliveries.iter().any(|it| it.outcome.is_of_keys()) {
            let values =
                StoredEntry::from(&Entry { delivered: delivered.clone(), at_ms: 0 }).values();
            for of_one in values.chunk_by(|one, next| one.id == next.id) {
                if let (Some(first), Some(last)) = (of_one.first(), of_one.last()) {
                    let outcome = Outcome::Applied { first: first.index, last: last.index };
                    self.appended.insert(first.id.request_id(), outcome);
                }
            }
        }
        for delivery in &delivered.deliveries {
            let request = delivery.id.request_id();
            if !matches!(delivery.outcome, Outcome::Applied { .. } | Outcome::Keys { .. }) {
                continue;
            }
            self.applied.entry(request).or_insert((delivery.id, delivery.outcome));
            if self.denied.contains(&request) {
                let detail = format!("a learner denied {request}; slot {} applies it", self.slot);
                oracle.accuse("not applied means never", detail);
            }
        }
    }

    /// A learner says what became of a command.
    pub(crate) fn on_verdict(
        &mut self,
        learner: NodeId,
        request: CommandId,
        verdict: Verdict,
        oracle: &mut Oracle,
    ) {
        if self.cancelled.contains(&request) {
            return;
        }
        let applied = self.applied.get(&request).copied();
        let detail = || format!("learner {learner}: {request} is {verdict:?}; in fact {applied:?}");
        let is_applied = matches!(verdict.outcome, Outcome::Applied { .. } | Outcome::Keys { .. });
        let is_true = |(_, outcome)| {
            outcome == verdict.outcome || self.appended.get(&request) == Some(&verdict.outcome)
        };
        if is_applied && !applied.is_some_and(is_true) {
            oracle.accuse("answers match the log", detail());
        }
        if verdict.outcome == Outcome::NotApplied {
            self.denied.insert(request);
            if applied.is_some() {
                oracle.accuse("not applied means never", detail());
            }
        }
        // A cancellation in another session would report that the command was not applied.
        if verdict.cancel.zip(applied).is_some_and(|(target, (id, _))| target != id) {
            oracle.accuse("a cancellation reports the true outcome", detail());
        }
    }
}
