//! Takes long turns on another thread. The learner may share its thread with a leader, whose
//! heartbeats must go on while a million keys are deleted. A deputy answers renewals meanwhile,
//! and probes get the status from before the turn.

use std::collections::VecDeque;
use std::future::pending;
use std::mem;
use std::time::Duration;

use paxosd_core::paxos::learner::{Deputy, Effect, LearnerStatus};
use paxosd_core::paxos::message::ToLearner;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tracing::Instrument as _;

use super::{Call, INPUTS_PER_TURN, Task};
use crate::Shared;
use crate::inbox::{Input, Received};
use crate::wakeups::Wakeup;

/// The most inputs that wait for the end of a long turn. Messages also keep their memory permits.
const HELD_MAX: usize = 1 << 16;

/// Within a shorter turn, a question for the status waits for the new one.
const OLD_STATUS_AFTER: Duration = Duration::from_millis(50);

/// How long the old status then answers. A longer turn hangs, and probes must notice that.
const OLD_STATUS_FOR: Duration = Duration::from_secs(60);

/// Where the inputs of the turns come from.
pub(super) struct Turns {
    pub(super) inbox: mpsc::Receiver<Input<ToLearner, Call>>,
    /// The inputs that arrived during a long turn. They come before the inbox.
    held: VecDeque<Input<ToLearner, Call>>,
    /// The inputs of the next turn.
    pub(super) inputs: Vec<Input<ToLearner, Call>>,
}

impl Turns {
    pub(super) const fn new(inbox: mpsc::Receiver<Input<ToLearner, Call>>) -> Self {
        Self { inbox, held: VecDeque::new(), inputs: Vec::new() }
    }

    /// Lets other tasks run between turns of held inputs. Inside [`Turns::receive`], this would let
    /// a deadline in the past win each time.
    pub(super) async fn give_way(&mut self) {
        if !self.held.is_empty() {
            tokio::task::yield_now().await;
        }
    }

    /// Waits for the inputs of the next turn. Cancel-safe.
    pub(super) async fn receive(&mut self) {
        if self.held.is_empty() {
            self.inbox.recv_many(&mut self.inputs, INPUTS_PER_TURN).await;
            return;
        }
        self.inputs.extend(self.held.drain(..self.held.len().min(INPUTS_PER_TURN)));
        self.held.shrink_to(2 * self.held.len());
    }

    /// Shows new inputs to `deputy`, and holds them for the learner. Answers with `status`, if
    /// there is one. Cancel-safe.
    async fn serve(
        &mut self,
        mut deputy: Option<&mut Deputy>,
        status: Option<&LearnerStatus>,
        shared: &Shared,
    ) {
        self.held =
            mem::take(&mut self.held).into_iter().filter_map(|it| unanswered(it, status)).collect();
        loop {
            if let Some(deputy) = &mut deputy {
                let mut out = Vec::new();
                show(deputy, &self.inputs);
                deputy.flush(&mut out);
                let sent = |effect| if let Effect::Send(sent) = effect { Some(sent) } else { None };
                shared.send_now(Some(deputy.epoch()), out.into_iter().filter_map(sent).collect());
            }
            self.held.extend(self.inputs.drain(..).filter_map(|it| unanswered(it, status)));
            let most = INPUTS_PER_TURN.min(HELD_MAX - self.held.len());
            if self.inbox.recv_many(&mut self.inputs, most).await == 0 {
                return;
            }
        }
    }
}

impl Task {
    /// Whether the turn with these `inputs` may deliver a slot or read a revision that takes long.
    pub(super) fn expects_long_turn(&mut self, inputs: &[Input<ToLearner, Call>]) -> bool {
        let long = messages(inputs).filter_map(|it| self.learner.long_slot_in(&it.message));
        self.long_slot = long.fold(self.long_slot, Ord::max);
        self.watches.needs_long_turn
            || self.learner.log().is_some_and(|log| log.slot() < self.long_slot)
    }

    /// Like [`Task::begin_turn`], and delivers what is chosen. Returns `None` if the node stops.
    pub(super) async fn begin_aside(mut self, wakeup: Wakeup, turns: &mut Turns) -> Option<Self> {
        let (runtime, shared) = (Handle::current(), self.shared.clone());
        let (mut inputs, (appoint, appointed)) = (mem::take(&mut turns.inputs), oneshot::channel());
        let status = self.learner.status();
        let turn = async move {
            let _guard = self.shared.failed.on_panic("learner");
            let mut deputy = self.learner.deputy();
            if let Some(deputy) = &mut deputy {
                show(deputy, &inputs);
            }
            crate::answer(appoint, deputy);
            let now = self.begin_turn(wakeup, &mut inputs)?;
            self.learner.flush(now, &mut self.out);
            self.perform().await;
            self.serve_watches(self.shared.clock.now(), usize::MAX);
            Some(self)
        };
        let turn = Box::pin(turn.in_current_span());
        let mut deputy = None;
        let meanwhile = async {
            if let Ok(Some(appointed)) = appointed.await {
                show(deputy.insert(appointed), &turns.held);
            }
            for (length, status) in [(OLD_STATUS_AFTER, None), (OLD_STATUS_FOR, Some(&status))] {
                timeout(length, turns.serve(deputy.as_mut(), status, &shared)).await.unwrap_or(());
            }
            turns.serve(deputy.as_mut(), None, &shared).await;
            pending().await
        };
        let task = tokio::select! {
            biased;
            task = shared.tracker.spawn_blocking(move || runtime.block_on(turn)) => task.ok()?,
            never = meanwhile => never,
        };
        if deputy.is_some() {
            // It may be the last owner of the keys of a large lease.
            shared.tracker.spawn_blocking(move || drop(deputy));
        }
        task
    }
}

/// Answers `input` with `status` if it asks for that, and returns it otherwise.
fn unanswered(
    input: Input<ToLearner, Call>,
    status: Option<&LearnerStatus>,
) -> Option<Input<ToLearner, Call>> {
    match (input, status) {
        (Input::Call(Call::Status(reply)), Some(status)) => {
            crate::answer(reply, *status);
            None
        }
        (input, _) => Some(input),
    }
}

fn show<'a>(deputy: &mut Deputy, inputs: impl IntoIterator<Item = &'a Input<ToLearner, Call>>) {
    messages(inputs).for_each(|it| deputy.step(it.epoch, &it.message));
}

fn messages<'a>(
    inputs: impl IntoIterator<Item = &'a Input<ToLearner, Call>>,
) -> impl Iterator<Item = &'a Received<ToLearner>> {
    inputs
        .into_iter()
        .flat_map(|it| if let Input::Messages(all) = it { all.waiting() } else { &[] })
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn held_inputs_are_ready_before_any_deadline() {
        let mut turns = Turns::new(mpsc::channel(1).1);
        turns.held.push_back(Input::Call(Call::Status(oneshot::channel().0)));
        assert_eq!((turns.receive().now_or_never(), turns.inputs.len()), (Some(()), 1));
    }
}
