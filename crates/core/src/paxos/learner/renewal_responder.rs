//! Answers renewals of leases while the learner applies a long slot on another thread.

use std::collections::BTreeMap;

use super::replica::delivery::tell;
use super::tally::Votes;
use super::{Effect, Learner, StateMachine};
use crate::kv::Answer;
use crate::paxos::message::{Notice, ToLearner};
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

impl Learner {
    /// A deputy that begins with this learner's state. `None` if it could answer nothing.
    #[must_use]
    pub fn deputy(&self) -> Option<Deputy> {
        let (membership, log) = (self.membership.as_ref()?, self.log.as_ref()?);
        let counts_votes = log.slot() >= membership.epoch().seal();
        (counts_votes && log.store().has_leases() && !self.is_faulty()).then(|| Deputy {
            me: self.config.me,
            membership: membership.clone(),
            window_slots: self.window_slots(),
            votes: self.votes.clone(),
            log: Some(log.for_renewals()),
        })
    }
}

impl Deputy {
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
        let mut notices = BTreeMap::<_, Vec<_>>::new();
        while let Some(log) = &mut self.log
            && let slot = log.slot().next()
            && let Some((ballot, batch)) = self.votes.take_chosen(slot, self.membership.quorum())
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
                    notices.entry(delivery.origin).or_default().push(notice);
                }
            }
        }
        tell(self.me, notices, out);
    }
}
