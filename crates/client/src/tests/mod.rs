//! Runs the client against an in-memory cluster, in virtual time.

#[cfg(test)]
mod cluster;
#[cfg(test)]
mod failover;
#[cfg(test)]
mod seeded;

use std::cell::Cell;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::time::{Instant, timeout};

thread_local! {
    static STARTED: Cell<Option<Instant>> = const { Cell::new(None) };
    /// How long the simulated machine was suspended. The uptime includes this time, but timers do
    /// not.
    static SLEPT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

pub(crate) fn virtual_uptime() -> Option<Duration> {
    Some(STARTED.get()?.elapsed() + SLEPT.get())
}

fn in_virtual_time<T>(test: impl Future<Output = T>) -> T {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        STARTED.set(Some(Instant::now()));
        timeout(Duration::from_secs(3600), Box::pin(test))
            .await
            .expect("the test ends within an hour")
    })
}
