//! Waits for the next reason to run a role: an input, its deadline, or a change of the peers or the
//! configuration.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use paxosd_config::Config;
use paxosd_core::types::Instant;
use tokio::sync::mpsc;
use tokio::time::{Sleep, sleep_until};

use super::Shared;
use super::clock::Clock;

/// A time so far in the future that the timer never fires. It stands for "no deadline".
const NEVER: Instant = Instant::from_nanos(u64::MAX);

/// The timer is moved to a later deadline at most once in this time. The time is well below the
/// default election timeout, so the timer never fires while the leader's heartbeats arrive.
const POSTPONEMENT_INTERVAL_MIN: Duration = Duration::from_millis(125);

/// Why a role's task has woken up.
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
    /// The timer has fired. It can fire early, so the role must check whether its deadline has
    /// passed.
    Time,
}

/// Tells the task of one role when to run, and why. A busy role wakes thousands of times a second,
/// so the timer and the subscriptions are created once and reused.
#[derive(Debug)]
pub(super) struct Wakeups {
    /// Receives the changes of the peers and of the configuration.
    changes: mpsc::Receiver<Wakeup>,
    clock: Clock,
    timer: Pin<Box<Sleep>>,
    /// When the timer will fire, or `None` if it has fired and must be set again.
    fires_at: Option<Instant>,
    /// When the timer was last moved to a later deadline.
    postponed_at: Instant,
}

impl Wakeups {
    pub(super) fn new(shared: &Shared) -> Self {
        let (to, changes) = mpsc::channel(1);
        let mut directory = shared.peers.directory();
        let mut config = shared.config_changes();
        shared.tracker.spawn(shared.stop.clone().run_until_cancelled_owned(async move {
            while let Ok(permit) = to.reserve().await {
                permit.send(tokio::select! {
                    Ok(()) = directory.changed() => Wakeup::Peers,
                    Ok(()) = config.changed() => Wakeup::Settings(config.borrow().clone()),
                    else => return,
                });
            }
        }));
        let clock = shared.clock;
        let timer = Box::pin(sleep_until(clock.to_tokio(NEVER)));
        Self { changes, clock, timer, fires_at: None, postponed_at: clock.now() }
    }

    /// Waits for a change or for `inputs`, at most until `deadline`.
    ///
    /// The timer may fire before `deadline`; see [`Wakeups::set_timer`].
    pub(super) async fn next(&mut self, inputs: impl Future, deadline: Option<Instant>) -> Wakeup {
        self.set_timer(deadline.unwrap_or(NEVER));
        tokio::select! {
            biased;
            change = self.changes.recv() => change.unwrap_or(Wakeup::Stop),
            // Poll the inputs before the timer. If the process was paused, the timer has expired,
            // but the replies that it waits for may already be in the inbox.
            _ = inputs => Wakeup::Inputs,
            () = self.timer.as_mut() => {
                self.fires_at = None;
                Wakeup::Time
            }
        }
    }

    /// Makes the timer fire no later than `deadline`.
    ///
    /// A busy role moves its deadline with each input, and setting the timer each time would cost
    /// more than a needless wakeup now and then. For an idle process, a wakeup is the larger cost.
    /// So the timer follows a later deadline, but only a few times a second.
    fn set_timer(&mut self, deadline: Instant) {
        match self.fires_at {
            Some(fires_at) if deadline == fires_at => return,
            Some(fires_at) if deadline > fires_at => {
                let now = self.clock.now();
                if now.since(self.postponed_at) < POSTPONEMENT_INTERVAL_MIN {
                    return;
                }
                self.postponed_at = now;
                // Replace the timer. After a `reset` to a later time, tokio would still wake the
                // thread at the earlier time.
                self.timer.set(sleep_until(self.clock.to_tokio(deadline)));
            }
            Some(_) | None => self.timer.as_mut().reset(self.clock.to_tokio(deadline)),
        }
        self.fires_at = Some(deadline);
    }
}
