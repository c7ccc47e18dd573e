//! What the task of a role waits for: its inbox, its deadline, and changes of the node.

use std::pin::Pin;
use std::sync::Arc;

use paxosd_config::Config;
use paxosd_core::types::Instant;
use tokio::sync::mpsc;
use tokio::time::{Sleep, sleep_until};

use super::Shared;
use super::clock::Clock;

const NEVER: Instant = Instant::from_nanos(u64::MAX);

/// Why a role must take a turn.
#[derive(Debug)]
pub(super) enum Wakeup {
    /// The node stops.
    Stop,
    /// The known nodes have changed.
    Peers,
    /// The configuration has changed.
    Settings(Arc<Config>),
    /// Inputs have arrived.
    Inputs,
    /// The deadline may have come.
    Time,
}

/// The wakeups of one role. A busy role takes thousands of turns a second, so nothing here is set
/// up again for each turn.
#[derive(Debug)]
pub(super) struct Wakeups {
    changes: mpsc::Receiver<Wakeup>,
    clock: Clock,
    timer: Pin<Box<Sleep>>,
    /// When the timer rings. `None` if it has rung.
    rings_at: Option<Instant>,
}

impl Wakeups {
    pub(super) fn new(shared: &Shared) -> Self {
        let (to, changes) = mpsc::channel(1);
        let (mut directory, mut config) = (shared.peers.directory(), shared.config_changes());
        shared.tracker.spawn(shared.stop.clone().run_until_cancelled_owned(async move {
            while let Ok(place) = to.reserve().await {
                place.send(tokio::select! {
                    Ok(()) = directory.changed() => Wakeup::Peers,
                    Ok(()) = config.changed() => Wakeup::Settings(config.borrow().clone()),
                    else => return,
                });
            }
        }));
        let clock = shared.clock;
        Self { changes, clock, timer: Box::pin(sleep_until(clock.to_tokio(NEVER))), rings_at: None }
    }

    /// Waits for a change or for `inputs`, at most until `deadline`. The timer may ring earlier:
    /// one needless turn costs less than setting it for each turn.
    pub(super) async fn next(&mut self, inputs: impl Future, deadline: Option<Instant>) -> Wakeup {
        let deadline = deadline.unwrap_or(NEVER);
        if self.rings_at.is_none_or(|at| deadline < at) {
            self.timer.as_mut().reset(self.clock.to_tokio(deadline));
            self.rings_at = Some(deadline);
        }
        tokio::select! {
            biased;
            change = self.changes.recv() => change.unwrap_or(Wakeup::Stop),
            // Before the timer: after a pause, answers may wait here that prevent a timeout.
            _ = inputs => Wakeup::Inputs,
            () = self.timer.as_mut() => {
                self.rings_at = None;
                Wakeup::Time
            }
        }
    }
}
