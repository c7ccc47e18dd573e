//! Answers renewals of leases while the learner applies a long slot on another thread.

use super::Effect;
use super::context::Context;
use super::notices::Notices;
use super::tally::{Chosen, Votes};
use crate::kv::Answer;
use crate::paxos::message::{Notice, ToLearner};
use crate::paxos::state_machine::StateMachine;
use crate::types::{EpochId, LearnerId, Membership, Relation};

/// Follows the chosen slots ahead of its learner, without the keys. It confirms only renewals that
/// the learner will confirm too. Their outcomes name the revision before the long work.
///
/// It stores and fetches nothing, so the learner must get the same messages afterwards.
#[derive(Debug)]
#[doc(alias = "renewal responder")]
pub struct Deputy {
    me: LearnerId,
    membership: Membership,
    window_slots: u64,
    votes: Votes,
    /// Absent after the last slot that it can follow.
    log: Option<StateMachine>,
}

impl Deputy {
    /// Creates a responder that starts with a copy of a member's `votes` and `log`.
    pub(super) fn new(
        context: &Context,
        membership: &Membership,
        votes: &Votes,
        log: &StateMachine,
    ) -> Self {
        Self {
            me: context.me(),
            membership: membership.clone(),
            window_slots: context.window_slots(),
            votes: votes.clone(),
            log: Some(log.for_renewals()),
        }
    }

    /// The epoch of its messages.
    #[must_use]
    pub fn epoch(&self) -> EpochId {
        self.membership.id()
    }

    /// Looks at a message for the learner.
    pub fn step(&mut self, epoch: Option<EpochId>, message: &ToLearner) {
        let is_ours = self.membership.relation(epoch) == Relation::Same;
        let Some(log) = self.log.as_ref().filter(|_| is_ours) else { return };
        let window = log.slot().next()..=log.slot().plus(self.window_slots);
        if let ToLearner::Vote(vote) = message
            && window.contains(&vote.slot)
        {
            self.votes.count(*vote);
        } else if let ToLearner::Proposed(accepted) = message
            && window.contains(&accepted.slot)
        {
            self.votes.keep(accepted.clone());
        } else if let ToLearner::Chosen(accepted) = message
            && window.contains(&accepted.slot)
        {
            self.votes.choose(accepted.clone());
        }
    }

    /// Ends a round of messages, and sends the notices of the renewals that are chosen.
    pub fn flush(&mut self, out: &mut Vec<Effect>) {
        let mut notices = Notices::default();
        while let Some(log) = &mut self.log
            && let slot = log.slot().next()
            && let Some(Chosen { ballot, batch }) =
                self.votes.take_chosen(slot, self.membership.quorum())
        {
            // Votes above a seal are void.
            let delivered = log.deliver(slot, ballot, batch).ok().filter(|it| it.begins.is_none());
            let Some(delivered) = delivered else {
                self.log = None;
                break;
            };
            for delivery in delivered.deliveries {
                if let Some(answer @ Answer::Lease(1..)) = delivery.answer.as_deref() {
                    let (id, outcome, keys) = (delivery.id, delivery.outcome, answer.to_bytes());
                    let notice = Notice { id, outcome, slot, ballot, keys };
                    notices.push(delivery.origin, notice);
                }
            }
        }
        notices.send(self.me, out);
    }
}
