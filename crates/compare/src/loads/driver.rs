//! The load: callers that ask, wait for the answer, and ask again, all on one thread, so that it
//! takes little from the machine that it measures.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use testkit::procfs::own_cpu;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::pauses::{Pauses, STILL};
use super::tally::{Summary, Tally, Window};
use crate::plan::cell;
use crate::plan::system::System;
use crate::results::Sample;
use crate::units::{as_f64, micros};
use crate::wire::{Caller, Setback};

/// How long callers ask before it counts.
pub(crate) const WARM_UP: Duration = Duration::from_secs(1);

/// How long a caller waits for an answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How long a caller rests whose request failed, so that a system that is down is not hammered.
const REST: Duration = Duration::from_millis(10);

/// What a load came to.
#[derive(Debug)]
pub(crate) struct LoadResult {
    pub(crate) seen: Summary,
    /// Processor time of the system.
    pub(crate) cpu: Duration,
    /// Processor time of the load itself.
    pub(crate) load_cpu: Duration,
    /// The longest time in which the load itself got no turn, though it wanted one.
    pub(crate) stood_still: Duration,
}

impl LoadResult {
    /// Whether the machine ran all the time.
    pub(crate) fn is_sound(&self) -> bool {
        self.stood_still < STILL
    }

    /// The figures of a load that was counted for `seconds`.
    pub(crate) fn into_sample(
        self,
        (round, system, cell): (u32, System, cell::Cell),
        seconds: u64,
        peak_bytes: u64,
    ) -> Sample {
        let Self { seen, cpu, load_cpu, stood_still: _ } = self;
        let operations = seen.granted * cell.work.values();
        let each = |time| as_f64(micros(time)) / as_f64(operations.max(1));
        Sample {
            round,
            system,
            cell,
            operations,
            operations_per_second: as_f64(operations) / as_f64(seconds.max(1)),
            p50_us: seen.p50_us,
            p99_us: seen.p99_us,
            max_us: seen.max_us,
            gap_us: seen.gap_us,
            cpu_us: each(cpu),
            load_cpu_us: each(load_cpu),
            peak_bytes,
            failed: seen.failed,
        }
    }

    /// How many requests were not granted.
    pub(crate) fn failures(&self) -> u64 {
        self.seen.failed.values().sum()
    }
}

/// One caller of a load.
pub(crate) trait Asks: 'static {
    /// What comes before request `number`, and does not count for its latency.
    async fn prepare(&mut self, _number: u64) -> Result<(), Setback> {
        Ok(())
    }

    /// Makes request `number`, and checks the answer.
    async fn ask(&mut self, number: u64) -> Result<(), Setback>;

    /// Gives up a connection that is lost.
    fn hang_up(&mut self) {}

    /// Ends what the system keeps for this caller.
    async fn leave(&mut self) {}
}

impl Asks for Caller {
    async fn ask(&mut self, number: u64) -> Result<(), Setback> {
        Self::ask(self, number).await
    }

    fn hang_up(&mut self) {
        Self::hang_up(self);
    }

    async fn leave(&mut self) {
        Self::leave(self).await;
    }
}

/// What all callers share.
struct Load {
    /// The number of the next request.
    next: Rc<Cell<u64>>,
    tally: RefCell<Tally>,
}

/// Lets `callers` ask for `counted` after the warm-up; `next` is the number of the first request,
/// and afterwards of the first that was not made. `system_cpu` tells the system's processor time.
/// To be called within a [`tokio::task::LocalSet`].
pub(crate) async fn run(
    callers: Vec<impl Asks>,
    next: &Rc<Cell<u64>>,
    counted: Duration,
    system_cpu: impl Fn() -> Result<Duration>,
) -> Result<LoadResult> {
    let from = Instant::now() + WARM_UP;
    let window = Window { from, end: from + counted };
    let tally = RefCell::new(Tally::new(window));
    let load = Rc::new(Load { next: Rc::clone(next), tally });
    let pauses = Pauses::watch();
    let mut tasks = JoinSet::new();
    for caller in callers {
        tasks.spawn_local(call(Rc::clone(&load), caller));
    }
    sleep_until(window.from).await;
    let before = (system_cpu()?, own_cpu()?);
    sleep_until(window.end).await;
    let after = (system_cpu()?, own_cpu()?);
    while tasks.join_next().await.is_some() {}
    let load = Rc::into_inner(load).expect("every caller has ended");
    Ok(LoadResult {
        seen: load.tally.into_inner().close(),
        cpu: after.0.saturating_sub(before.0),
        load_cpu: after.1.saturating_sub(before.1),
        stood_still: pauses.longest(),
    })
}

/// Lets `callers` ask until `work` is done, and counts all of it.
pub(crate) async fn during<T>(
    callers: Vec<impl Asks>,
    next: &Rc<Cell<u64>>,
    work: impl Future<Output = Result<T>>,
) -> Result<(T, Summary)> {
    const YEAR: Duration = Duration::from_hours(365 * 24);
    let from = Instant::now();
    let tally = RefCell::new(Tally::new(Window { from, end: from + YEAR }));
    let load = Rc::new(Load { next: Rc::clone(next), tally });
    let mut tasks = JoinSet::new();
    for caller in callers {
        tasks.spawn_local(call(Rc::clone(&load), caller));
    }
    let done = work.await?;
    load.tally.borrow_mut().end_at(Instant::now());
    while tasks.join_next().await.is_some() {}
    let load = Rc::into_inner(load).expect("every caller has ended");
    Ok((done, load.tally.into_inner().close()))
}

async fn call(load: Rc<Load>, mut caller: impl Asks) {
    loop {
        if load.tally.borrow().has_ended(Instant::now()) {
            // All that counted is counted.
            drop(timeout(TIMEOUT, caller.leave()).await);
            return;
        }
        let number = load.next.replace(load.next.get() + 1);
        let asked = async {
            caller.prepare(number).await?;
            let since = Instant::now();
            caller.ask(number).await.map(|()| since)
        };
        match timeout(TIMEOUT, asked).await.unwrap_or(Err(Setback::LATE)) {
            Ok(since) => load.tally.borrow_mut().grant(since, Instant::now()),
            Err(setback) => {
                if matches!(setback, Setback::Lost(_)) {
                    caller.hang_up();
                }
                load.tally.borrow_mut().fail(setback.why());
                sleep(REST).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loads::pauses::check_pause;

    #[tokio::test]
    async fn a_process_that_stood_still_is_noticed() {
        check_pause(Duration::from_millis(80), idle_load()).await;
    }

    #[tokio::test]
    async fn a_pause_that_outlasts_the_load_is_noticed() {
        check_pause(Duration::from_millis(200), idle_load()).await;
    }

    async fn idle_load() -> Result<LoadResult> {
        let counted = Duration::from_millis(100);
        run(Vec::<Caller>::new(), &Rc::default(), counted, || Ok(Duration::ZERO)).await
    }
}
