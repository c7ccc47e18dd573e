//! Runs seeds: one in detail, or many on all cores.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, Once, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::oracle::Violation;
use crate::plan::Plan;
use crate::report::{Counters, Report};
use crate::trace::Keeps;
use crate::world::World;

/// What many seeds amount to.
#[derive(Debug)]
pub struct Summary {
    /// Seeds run.
    pub seeds: u64,
    /// The seeds that broke a rule, ascending.
    pub failures: Vec<(u64, Violation)>,
    /// Wall time.
    pub took: Duration,
    /// Events of all seeds.
    pub events: u64,
    /// Median events of a seed.
    pub events_median: u64,
    /// Median leader changes of a seed.
    pub leader_changes_median: u64,
    /// Everything counted, together.
    pub total: Counters,
}

thread_local! {
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
    static IS_RUNNING: Cell<bool> = const { Cell::new(false) };
}

/// A broken assertion of the core is a violation like any other, with its place and words. Outside
/// of a run a panic is told as ever.
fn catch_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let told = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if !IS_RUNNING.get() {
                told(info);
                return;
            }
            let place = info.location().map_or_else(String::new, ToString::to_string);
            let payload = info.payload();
            let words = payload
                .downcast_ref::<String>()
                .map(String::as_str)
                .or_else(|| payload.downcast_ref::<&str>().copied())
                .unwrap_or("no words");
            PANIC.with_borrow_mut(|panic| *panic = Some(format!("{words}, at {place}")));
        }));
    });
}

/// Runs one seed; with `keeps_lines` the report tells everything that happened.
#[must_use]
pub fn run(seed: u64, keeps_lines: bool) -> Report {
    run_plan(&Plan::of(seed), if keeps_lines { Keeps::Lines } else { Keeps::Hash })
}

/// Runs what a plan leaves of its seed. The same plan gives the same run, whatever is kept of it.
#[must_use]
pub fn run_plan(plan: &Plan, keeps: Keeps) -> Report {
    let mut world = World::new(plan, keeps);
    let outcome = catch(|| {
        world.run();
        crate::reads::run(plan.seed);
        crate::fleet::run(plan.seed);
        crate::bulk::run(plan.seed);
        crate::old_copies::run(plan.seed);
    });
    let mut report = world.into_report();
    if let Err(violation) = outcome {
        report.violation = Some(violation);
    }
    report
}

/// Does `work`, and returns the assertion that breaks, if one does.
pub(crate) fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Violation> {
    catch_panics();
    IS_RUNNING.set(true);
    let outcome = catch_unwind(AssertUnwindSafe(work));
    IS_RUNNING.set(false);
    let words = || PANIC.with_borrow_mut(Option::take).unwrap_or_default();
    outcome.map_err(|_| Violation::assertion(words()))
}

/// Runs the seeds from `base` on, on every core. `on_failure` hears of each violation at once.
pub fn run_many(base: u64, seeds: u64, mut on_failure: impl FnMut(u64, &Violation)) -> Summary {
    let began = Instant::now();
    let mut reports = Vec::new();
    on_all_cores(
        0..seeds,
        |nth| run(base.wrapping_add(nth), false),
        |report| {
            if let Some(violation) = &report.violation {
                on_failure(report.plan.seed, violation);
            }
            reports.push(report);
        },
    );
    summarise(reports, began.elapsed())
}

/// Calls `work` with each input, on all cores. Passes each result to `on_result` as soon as it is
/// ready.
pub(crate) fn on_all_cores<I, T: Send>(
    inputs: impl IntoIterator<Item = I, IntoIter: Send>,
    work: impl Fn(I) -> T + Sync,
    on_result: impl FnMut(T),
) {
    let inputs = Mutex::new(inputs.into_iter());
    let next = || inputs.lock().expect("taking an input does not panic").next();
    let threads = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let (sender, receiver) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..threads {
            let (sender, next, work) = (sender.clone(), &next, &work);
            scope.spawn(move || {
                while let Some(input) = next() {
                    if sender.send(work(input)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        receiver.into_iter().for_each(on_result);
    });
}

fn summarise(reports: Vec<Report>, took: Duration) -> Summary {
    let seeds = u64::try_from(reports.len()).unwrap_or(u64::MAX);
    let events_median = median(reports.iter().map(|it| it.counters.events).collect());
    let leader_changes_median =
        median(reports.iter().map(|it| it.counters.leader_changes).collect());
    let mut total = Counters::default();
    let mut failures = Vec::new();
    for report in reports {
        let counters = report.counters;
        total.events += counters.events;
        total.leader_changes += counters.leader_changes;
        total.writes += counters.writes;
        total.reads += counters.reads;
        total.requests += counters.requests;
        total.leases_ended += counters.leases_ended;
        total.slots += counters.slots;
        total.restores += counters.restores;
        for (kind, count) in counters.faults {
            *total.faults.entry(kind).or_default() += count;
        }
        for (kind, count) in counters.watches {
            *total.watches.entry(kind).or_default() += count;
        }
        failures.extend(report.violation.map(|violation| (report.plan.seed, violation)));
    }
    failures.sort_by_key(|(seed, _)| *seed);
    let events = total.events;
    Summary { seeds, failures, took, events, events_median, leader_changes_median, total }
}

fn median(mut numbers: Vec<u64>) -> u64 {
    numbers.sort_unstable();
    numbers.get(numbers.len() / 2).copied().unwrap_or(0)
}
