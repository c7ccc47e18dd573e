//! Warns the host of slots that take long to apply, so that it can keep its other roles going.

use std::slice;

use crate::kv::Request;
use crate::paxos::message::{Accepted, ToLearner};
use crate::paxos::state_machine::{Outcome, StateMachine};
use crate::types::{Operation, Slot};

/// Returns the highest slot in `message`, if the undelivered slots in it would take long to apply
/// to `log`.
pub(super) fn find_in(message: &ToLearner, log: &StateMachine) -> Option<Slot> {
    let slots = if let ToLearner::Proposed(one) | ToLearner::Chosen(one) = message {
        slice::from_ref(one)
    } else if let ToLearner::Votes { votes: all, .. } | ToLearner::Entries { entries: all, .. } =
        message
    {
        all
    } else {
        return None;
    };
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
    let is_long = !slots.iter().filter(|it| it.slot > log.slot()).all(is_short);
    slots.iter().map(|it| it.slot).max().filter(|_| is_long)
}
