//! Predicts which slots will take long to apply.
//!
//! A single request can visit a very large number of keys. The learner shares its thread with other
//! roles, which must keep running. So the task that runs the learner needs a warning before such a
//! slot is delivered, and then applies the slot on another thread.

use std::slice;

use crate::kv::Request;
use crate::paxos::message::{Accepted, ToLearner};
use crate::paxos::state_machine::{Outcome, StateMachine};
use crate::types::{Operation, Slot};

/// Returns the highest slot in `message`, if `state_machine` would take long to apply the
/// undelivered slots in that message.
pub(super) fn highest_slot_if_slow_to_apply(
    message: &ToLearner,
    state_machine: &StateMachine,
) -> Option<Slot> {
    let slots = if let ToLearner::Proposed(accepted) | ToLearner::Chosen(accepted) = message {
        slice::from_ref(accepted)
    } else if let ToLearner::Votes { votes: page, .. } | ToLearner::Entries { entries: page, .. } =
        message
    {
        page
    } else {
        return None;
    };
    // The budget is the amount of work above which a slot counts as slow. A small store has none,
    // because no request on it takes long.
    let mut work_budget = state_machine.store().work_budget()?;
    let is_short = |Accepted { batch, .. }: &Accepted| {
        batch.commands().map_while(Result::ok).all(|command| {
            let (_, Operation::Keys { request }) = command.operation.split() else {
                return true;
            };
            work_budget.is_repeat =
                matches!(state_machine.look_up(command.id), Outcome::Keys { .. });
            Request::decode_signed(request)
                .ok()
                .is_none_or(|(request, _)| work_budget.request(&request).is_some())
        })
    };
    let is_long = !slots.iter().filter(|it| it.slot > state_machine.slot()).all(is_short);
    slots.iter().map(|it| it.slot).max().filter(|_| is_long)
}
