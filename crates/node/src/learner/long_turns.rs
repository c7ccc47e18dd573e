//! Runs the learner's long turns on another thread.
//!
//! The learner may share its runtime thread with a leader, whose heartbeats must continue while the
//! learner deletes a million keys. During such a turn, a *renewal responder* replies to lease
//! renewals, and status requests get the status from before the turn. All other inputs are held
//! back.

use std::collections::VecDeque;
use std::future::pending;
use std::mem;
use std::time::Duration;

use paxosd_core::paxos::learner::{Effect, LearnerStatus, RenewalResponder};
use paxosd_core::paxos::message::ToLearner;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tracing::Instrument as _;

use super::{Call, INPUTS_PER_TURN, Task};
use crate::Shared;
use crate::inbox::{Input, Received};
use crate::wakeups::Wakeup;

/// The maximum number of inputs that are queued while the learner does slow work on another thread.
/// Queued messages also keep their memory permits, which limits their bytes.
const HELD_INPUTS_MAX: usize = 1 << 16;

/// While the learner does slow work on another thread, status requests first wait for that work.
/// After this long, they get the status from before the work began.
const WAIT_BEFORE_STALE_STATUS: Duration = Duration::from_millis(50);

/// While the learner does slow work on another thread, status requests get the earlier status for
/// at most this long. If the work takes even longer, the learner is stuck, and health checks must
/// notice that.
const STALE_STATUS_DURATION_MAX: Duration = Duration::from_secs(60);

/// The source of the learner's inputs: its inbox, and the inputs that were queued while it did slow
/// work on another thread.
pub(super) struct TurnInputs {
    pub(super) inbox: mpsc::Receiver<Input<ToLearner, Call>>,
    /// The inputs that arrived while the learner did slow work on another thread. They are handled
    /// before those in the inbox.
    held_back_inputs: VecDeque<Input<ToLearner, Call>>,
    /// The batch of inputs that the learner handles next.
    pub(super) inputs: Vec<Input<ToLearner, Call>>,
}

impl TurnInputs {
    pub(super) const fn new(inbox: mpsc::Receiver<Input<ToLearner, Call>>) -> Self {
        Self { inbox, held_back_inputs: VecDeque::new(), inputs: Vec::new() }
    }

    /// Yields to other tasks if inputs are still held back, before the next batch of them is
    /// handled.
    ///
    /// This must not happen inside [`TurnInputs::receive`], which races against the learner's
    /// timer: an expired timer would then always win, and the inputs would never be handled.
    pub(super) async fn yield_between_held_inputs(&mut self) {
        if !self.held_back_inputs.is_empty() {
            tokio::task::yield_now().await;
        }
    }

    /// Waits for the next batch of inputs, and stores it in `self.inputs`. Cancel-safe.
    pub(super) async fn receive(&mut self) {
        if self.held_back_inputs.is_empty() {
            self.inbox.recv_many(&mut self.inputs, INPUTS_PER_TURN).await;
            return;
        }
        self.inputs.extend(
            self.held_back_inputs.drain(..self.held_back_inputs.len().min(INPUTS_PER_TURN)),
        );
        self.held_back_inputs.shrink_to(2 * self.held_back_inputs.len());
    }

    /// Receives inputs while the learner does slow work on another thread, and queues them for the
    /// learner. Also shows them to `responder`, which replies to lease renewals meanwhile. Replies
    /// to status requests if `status` is `Some`. Returns when the queue is full, or the inbox is
    /// closed. Cancel-safe.
    async fn serve_during_long_turn(
        &mut self,
        mut responder: Option<&mut RenewalResponder>,
        status: Option<&LearnerStatus>,
        shared: &Shared,
    ) {
        self.held_back_inputs = mem::take(&mut self.held_back_inputs)
            .into_iter()
            .filter_map(|input| reply_if_status(input, status))
            .collect();
        loop {
            if let Some(responder) = &mut responder {
                let mut out = Vec::new();
                pass_to_responder(responder, &self.inputs);
                responder.flush(&mut out);
                let sent = |effect| if let Effect::Send(sent) = effect { Some(sent) } else { None };
                shared
                    .send_now(Some(responder.epoch()), out.into_iter().filter_map(sent).collect());
            }
            self.held_back_inputs
                .extend(self.inputs.drain(..).filter_map(|input| reply_if_status(input, status)));
            let limit = INPUTS_PER_TURN.min(HELD_INPUTS_MAX - self.held_back_inputs.len());
            if self.inbox.recv_many(&mut self.inputs, limit).await == 0 {
                return;
            }
        }
    }
}

impl Task {
    /// Returns whether handling these `inputs` may take long, and so belongs on another thread.
    /// That is the case if the learner will deliver a slot that takes long to apply, or must read a
    /// revision with many changes for a watch.
    pub(super) fn expects_long_turn(&mut self, inputs: &[Input<ToLearner, Call>]) -> bool {
        let long_slots =
            messages_in(inputs).filter_map(|input| self.learner.long_slot_in(&input.message));
        self.highest_expensive_slot = long_slots.fold(self.highest_expensive_slot, Ord::max);
        self.watches.needs_long_turn
            || self
                .learner
                .log()
                .is_some_and(|state_machine| state_machine.slot() < self.highest_expensive_slot)
    }

    /// Like [`Task::begin_turn`], but runs on another thread, and also delivers the chosen slots
    /// there. Returns `None` if the node is stopping.
    pub(super) async fn run_long_turn(
        mut self,
        wakeup: Wakeup,
        turns: &mut TurnInputs,
    ) -> Option<Self> {
        let runtime = Handle::current();
        let shared = self.shared.clone();
        let mut inputs = mem::take(&mut turns.inputs);
        let (responder_sender, responder_receiver) = oneshot::channel();
        let status = self.learner.status();
        let turn = async move {
            let _guard = self.shared.failed.on_panic("learner");
            let mut responder = self.learner.deputy();
            if let Some(responder) = &mut responder {
                pass_to_responder(responder, &inputs);
            }
            crate::send_reply(responder_sender, responder);
            let now = self.begin_turn(wakeup, &mut inputs)?;
            self.learner.flush(now, &mut self.pending_effects);
            self.perform_effects().await;
            self.serve_watches(self.shared.clock.now(), usize::MAX);
            Some(self)
        };
        let turn = Box::pin(turn.in_current_span());
        let mut responder = None;
        let during_turn = async {
            if let Ok(Some(created)) = responder_receiver.await {
                pass_to_responder(responder.insert(created), &turns.held_back_inputs);
            }
            for (duration, status) in
                [(WAIT_BEFORE_STALE_STATUS, None), (STALE_STATUS_DURATION_MAX, Some(&status))]
            {
                timeout(
                    duration,
                    turns.serve_during_long_turn(responder.as_mut(), status, &shared),
                )
                .await
                .unwrap_or(());
            }
            turns.serve_during_long_turn(responder.as_mut(), None, &shared).await;
            pending().await
        };
        let task = tokio::select! {
            biased;
            task = shared.tracker.spawn_blocking(move || runtime.block_on(turn)) => task.ok()?,
            never = during_turn => never,
        };
        if responder.is_some() {
            // Drop the responder, which replied to lease renewals meanwhile, on another thread. It
            // may hold the last reference to the many keys of a lease, and freeing them takes long.
            shared.tracker.spawn_blocking(move || drop(responder));
        }
        task
    }
}

/// Replies with `status` if `input` is a status request and `status` is `Some`. Otherwise returns
/// `input`.
fn reply_if_status(
    input: Input<ToLearner, Call>,
    status: Option<&LearnerStatus>,
) -> Option<Input<ToLearner, Call>> {
    match (input, status) {
        (Input::Call(Call::Status(reply)), Some(status)) => {
            crate::send_reply(reply, *status);
            None
        }
        (input, _) => Some(input),
    }
}

/// Shows the protocol messages among `inputs` to `responder`, which looks for lease renewals.
fn pass_to_responder<'a>(
    responder: &mut RenewalResponder,
    inputs: impl IntoIterator<Item = &'a Input<ToLearner, Call>>,
) {
    messages_in(inputs).for_each(|received| responder.step(received.epoch, &received.message));
}

/// Returns the protocol messages among `inputs`.
fn messages_in<'a>(
    inputs: impl IntoIterator<Item = &'a Input<ToLearner, Call>>,
) -> impl Iterator<Item = &'a Received<ToLearner>> {
    inputs
        .into_iter()
        .flat_map(|input| if let Input::Messages(all) = input { all.remaining() } else { &[] })
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn held_inputs_are_ready_before_any_deadline() {
        let mut turns = TurnInputs::new(mpsc::channel(1).1);
        turns.held_back_inputs.push_back(Input::Call(Call::Status(oneshot::channel().0)));
        assert_eq!((turns.receive().now_or_never(), turns.inputs.len()), (Some(()), 1));
    }
}
