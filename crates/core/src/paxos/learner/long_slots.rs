//! Warns the host of slots that take long to apply, so that it can keep its other roles going.

use std::slice;

use super::Learner;
use crate::kv::Request;
use crate::paxos::message::{Accepted, ToLearner};
use crate::paxos::state_machine::Outcome;
use crate::types::{Operation, Slot};

impl Learner {
    /// The highest slot in `message` that would take long to apply to the keys as they are now.
    /// Nothing but speed depends on the answer.
    #[must_use]
    pub fn long_slot_in(&self, message: &ToLearner) -> Option<Slot> {
        let slots = if let ToLearner::Proposed(one) | ToLearner::Chosen(one) = message {
            slice::from_ref(one)
        } else if let ToLearner::Votes { votes: all, .. }
        | ToLearner::Entries { entries: all, .. } = message
        {
            all
        } else {
            return None;
        };
        let log = self.log.as_ref()?;
        let mut effort = log.store().effort()?;
        let is_short = |Accepted { batch, .. }: &Accepted| {
            batch.commands().map_while(Result::ok).all(|command| {
                let (_, Operation::Keys { request }) = command.operation.split() else {
                    return true;
                };
                effort.is_repeat = matches!(log.look_up(command.id), Outcome::Keys { .. });
                Request::decode(request).ok().is_none_or(|it| effort.request(&it).is_some())
            })
        };
        let is_long = !slots.iter().filter(|it| it.slot > self.delivered_slot()).all(is_short);
        slots.iter().map(|it| it.slot).max().filter(|_| is_long)
    }
}
