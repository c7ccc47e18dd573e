//! Confirms lease renewals while the learner is busy with a *slow slot*: one that takes so long to
//! apply that it is applied on another thread.
//!
//! All learners apply the same slots, so all of them may be busy with the same slow slot at once.
//! Without a responder, no renewal would be confirmed during that time, and clients would give up
//! leases that are still valid.

use super::Effect;
use super::context::Context;
use super::notices::Notices;
use super::tally::{Chosen, Votes};
use crate::kv::RequestResult;
use crate::paxos::message::{Notice, ToLearner};
use crate::paxos::state_machine::StateMachine;
use crate::types::{EpochId, LearnerId, Membership, Relation};

/// Confirms lease renewals while its learner is busy with a slow slot. The responder applies the
/// chosen slots ahead of the learner, on a copy of the state that has the leases but not the keys.
///
/// The responder confirms only renewals that the learner will confirm too. Their outcomes name the
/// revision from before the slow slot.
///
/// Create one with [`Learner::deputy`](super::Learner::deputy). Call [`step`](Self::step) with each
/// message for the learner, and [`flush`](Self::flush) when no more are waiting. The responder
/// stores and fetches nothing, so the learner must get the same messages afterwards.
#[derive(Debug)]
pub struct RenewalResponder {
    me: LearnerId,
    /// The learner's epoch, with its quorums.
    membership: Membership,
    /// The responder counts votes for this many slots after the last slot that it has applied.
    window_slots: u64,
    /// A copy of the learner's votes and values for undelivered slots, to which new ones are added.
    votes: Votes,
    /// The copy of the state. `None` once the responder has reached a slot that it cannot follow,
    /// because the slot ends the epoch or needs a newer binary.
    state_machine: Option<StateMachine>,
}

impl RenewalResponder {
    /// Creates a responder that starts with copies of the learner's `votes` and `state_machine`.
    pub(super) fn new(
        context: &Context,
        membership: &Membership,
        votes: &Votes,
        state_machine: &StateMachine,
    ) -> Self {
        Self {
            me: context.me(),
            membership: membership.clone(),
            window_slots: context.window_slots(),
            votes: votes.clone(),
            state_machine: Some(state_machine.for_renewals()),
        }
    }

    /// Returns the epoch in which the responder's messages must be sent.
    #[must_use]
    pub fn epoch(&self) -> EpochId {
        self.membership.id()
    }

    /// Counts the vote or keeps the value in `message`, whose sender is in `epoch`. Ignores all
    /// other messages, and those from other epochs.
    pub fn step(&mut self, epoch: Option<EpochId>, message: &ToLearner) {
        let is_same_epoch = self.membership.relation(epoch) == Relation::Same;
        let Some(state_machine) = self.state_machine.as_ref().filter(|_| is_same_epoch) else {
            return;
        };
        let window = state_machine.slot().next()..=state_machine.slot().plus(self.window_slots);
        if let ToLearner::Vote(vote) = message
            && window.contains(&vote.slot)
        {
            self.votes.count_vote(*vote);
        } else if let ToLearner::Proposed(accepted) = message
            && window.contains(&accepted.slot)
        {
            self.votes.store_proposed_value(accepted.clone());
        } else if let ToLearner::Chosen(accepted) = message
            && window.contains(&accepted.slot)
        {
            self.votes.store_chosen_value(accepted.clone());
        }
    }

    /// Applies the slots that are now chosen, and sends the notices for the successful renewals
    /// among them.
    pub fn flush(&mut self, out: &mut Vec<Effect>) {
        let mut notices = Notices::default();
        while let Some(state_machine) = &mut self.state_machine
            && let slot = state_machine.slot().next()
            && let Some(Chosen { ballot, batch }) =
                self.votes.take_chosen(slot, self.membership.quorum())
        {
            // Stop at a slot that ends the epoch, because this epoch's votes in later slots are
            // void.
            let delivered = state_machine
                .deliver(slot, ballot, batch)
                .ok()
                .filter(|delivered| delivered.begins.is_none());
            let Some(delivered) = delivered else {
                self.state_machine = None;
                break;
            };
            for delivery in delivered.deliveries {
                if let Some(result @ RequestResult::Lease(1..)) = delivery.answer.as_deref() {
                    let keys = result.to_bytes();
                    let notice =
                        Notice { id: delivery.id, outcome: delivery.outcome, slot, ballot, keys };
                    notices.push(delivery.origin, notice, delivered.format);
                }
            }
        }
        notices.send(self.me, out);
    }
}
