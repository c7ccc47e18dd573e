//! Takes long turns on another thread. The learner may share its thread with a leader, whose
//! heartbeats must go on while a million keys are deleted.

use tokio::runtime::Handle;
use tracing::Instrument as _;

use super::{Call, Task, Turns};
use crate::node::inbox::Input;
use crate::node::wakeups::Wakeup;
use crate::paxos::message::ToLearner;

impl Task {
    /// Whether the turn with these `inputs` may deliver a slot that takes long.
    pub(super) fn expects_long_turn(&mut self, inputs: &[Input<ToLearner, Call>]) -> bool {
        for input in inputs {
            let Input::Messages(messages) = input else { continue };
            let long =
                messages.waiting().iter().filter_map(|it| self.learner.long_slot_in(&it.message));
            self.long_slot = long.fold(self.long_slot, Ord::max);
        }
        self.learner.log().is_some_and(|log| log.slot() < self.long_slot)
    }

    /// Like [`Task::turn`]. Returns `None` if the node stops.
    pub(super) async fn turn_aside(
        mut self,
        wakeup: Wakeup,
        mut turns: Turns,
    ) -> Option<(Self, Turns)> {
        let (runtime, tracker) = (Handle::current(), self.shared.tracker.clone());
        let turn = async move {
            let _guard = self.shared.failed.on_panic("learner");
            self.turn(wakeup, &mut turns).await?;
            Some((self, turns))
        };
        let turn = Box::pin(turn.in_current_span());
        tracker.spawn_blocking(move || runtime.block_on(turn)).await.ok()?
    }
}
