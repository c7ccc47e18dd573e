//! Counts the calls that this node serves, by caller and by folder, for `paxosd top` (ADR 0078).
//!
//! - `meter`: measures one call.
//! - `subject`: the caller and the folder under which a call is counted.
//! - `tally`: adds up the operations of a call.
//! - `table`: the counters, which have a fixed size.
//! - `open`: the open watches and streams.
//! - `slow_calls`: logs slow calls at a bounded rate.
//!
//! The counters cover a *window* of five seconds. A report covers the current window and the one
//! before it, so a new load shows at once, and an old one is gone after ten seconds.

mod meter;
mod open;
mod slow_calls;
mod subject;
mod table;
mod tally;

use std::mem;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use paxosd_survey::top::{CallerRow, Load, PrefixRow, RowKind, Top};

pub use self::meter::{Meter, Phase};
pub use self::open::Open;
use self::open::{OpenGroups, OpenKind};
use self::slow_calls::SlowCallLog;
pub(crate) use self::subject::{CallerId, folder_of_range, folder_of_value};
use self::subject::{LEASES, LIST};
use self::table::{Counts, Table};
use crate::Shared;
use crate::clock::sleep_until_next_second;

/// The length of a window.
const WINDOW_SECONDS: u32 = 5;

/// What the callers of one node do.
#[derive(Debug)]
pub struct Activity {
    state: Mutex<State>,
    slow_calls: Mutex<SlowCallLog>,
}

#[derive(Debug)]
struct State {
    current: Window,
    previous: Window,
    open: OpenGroups,
}

/// The counters since one moment.
#[derive(Debug, Clone)]
struct Window {
    began_at: Instant,
    by_caller: Table,
    /// The same calls without their callers. When thousands of callers each use a folder lightly,
    /// `by_caller` forgets the folder, but this table does not.
    by_folder: Table,
}

/// Starts the task that begins a new window every few seconds.
pub(crate) fn start(shared: &Arc<Shared>) {
    let node = shared.clone();
    shared.tracker.spawn(shared.stop.clone().run_until_cancelled_owned(async move {
        loop {
            for _ in 0..WINDOW_SECONDS {
                sleep_until_next_second().await;
            }
            node.activity.begin_window(Instant::now());
            node.activity.slow_calls.lock().end_period();
        }
    }));
}

impl Activity {
    pub(crate) fn new(now: Instant) -> Self {
        let open = OpenGroups::default();
        let state = State { current: Window::new(now), previous: Window::new(now), open };
        Self { state: Mutex::new(state), slow_calls: Mutex::default() }
    }

    /// Returns this node's load within the folder `prefix`. With `only_caller`, other callers are
    /// left out. Call [`Top::rank`] on the result.
    #[must_use]
    pub fn report(&self, now: Instant, prefix: &str, only_caller: Option<&str>) -> Top {
        let mut state = self.state.lock();
        state.collect_streamed_bytes();
        // Copy the counters, so that no call waits while the rows are built.
        let windows = [state.previous.clone(), state.current.clone()];
        let seconds = now.duration_since(state.previous.began_at).as_secs_f64().max(1.0);
        let open = state.open.loads();
        let is_estimate = state.open.has_overflowed();
        drop(state);

        let mut top = Top {
            prefix: prefix.to_owned(),
            caller: only_caller.map(str::to_owned),
            seconds,
            nodes: 1,
            is_estimate,
            ..Top::default()
        };
        for window in &windows {
            top.is_estimate |= window.by_caller.has_merged() || window.by_folder.has_merged();
            for (caller, folder, entry) in window.by_caller.entries() {
                add_to_callers(&mut top, caller, folder, entry.total().load_over(seconds));
            }
            let folders = if only_caller.is_some() { &window.by_caller } else { &window.by_folder };
            for (caller, folder, entry) in folders.entries() {
                add_to_prefixes(&mut top, caller, folder, entry.own.load_over(seconds), false);
                add_to_prefixes(&mut top, caller, folder, entry.merged.load_over(seconds), true);
            }
        }
        for (caller, folder, load) in &open {
            add_to_callers(&mut top, caller, folder, *load);
            add_to_prefixes(&mut top, caller, folder, *load, false);
        }
        top
    }

    /// Counts a watch of `caller` in `folder` as open, until the result is dropped.
    pub(crate) fn open_watch(&self, caller: &CallerId, folder: &str) -> Open {
        self.state.lock().open.open(caller, folder, OpenKind::Watch)
    }

    /// Counts a stream of `caller` in `folder` as open, until the result is dropped.
    pub(crate) fn open_stream(&self, caller: &CallerId, folder: &str) -> Open {
        self.state.lock().open.open(caller, folder, OpenKind::Stream)
    }

    fn count(&self, caller: &CallerId, folder: &str, counts: Counts) {
        self.state.lock().current.count(caller, folder, counts);
    }

    fn begin_window(&self, now: Instant) {
        let mut state = self.state.lock();
        state.collect_streamed_bytes();
        state.previous = mem::replace(&mut state.current, Window::new(now));
    }
}

impl State {
    fn collect_streamed_bytes(&mut self) {
        self.open.collect_bytes(|caller, folder, read_bytes| {
            self.current.count(caller, folder, Counts { read_bytes, ..Counts::default() });
        });
    }
}

impl Window {
    fn new(began_at: Instant) -> Self {
        Self { began_at, by_caller: Table::default(), by_folder: Table::default() }
    }

    fn count(&mut self, caller: &CallerId, folder: &str, counts: Counts) {
        self.by_caller.add(caller, folder, counts);
        self.by_folder.add(&CallerId::Others, folder, counts);
    }
}

/// Returns whether the report `top` covers the calls of `caller` in `folder`.
fn covers(top: &Top, caller: &CallerId, folder: &str) -> bool {
    folder.starts_with(&top.prefix) && (top.caller.is_none() || top.caller == caller.name())
}

fn add_to_callers(top: &mut Top, caller: &CallerId, folder: &str, load: Load) {
    if covers(top, caller, folder) {
        top.callers.push(CallerRow { name: caller.name(), load });
    }
}

/// Adds `load` to the row of `folder`. `is_merged` says that the load comes from subfolders whose
/// names were forgotten.
fn add_to_prefixes(top: &mut Top, caller: &CallerId, folder: &str, load: Load, is_merged: bool) {
    if load == Load::default() || !covers(top, caller, folder) {
        return;
    }
    top.total += load;
    let row = row_of_folder(&top.prefix, folder);
    let row = row.filter(|row| !is_merged || row.kind != RowKind::Keys).unwrap_or_default();
    top.prefixes.push(PrefixRow { load, ..row });
}

/// Returns the empty row to which `folder` belongs in a report on `prefix`.
pub(crate) fn row_of_folder(prefix: &str, folder: &str) -> Option<PrefixRow> {
    match folder {
        LIST => Some(PrefixRow::new(RowKind::List, "")),
        LEASES => Some(PrefixRow::new(RowKind::Leases, "")),
        _ => PrefixRow::containing(prefix, folder),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use paxosd_http::body::BodyObserver as _;
    use paxosd_survey::top::Sort;

    use super::*;

    const WINDOW: Duration = Duration::from_secs(5);

    #[test]
    fn a_rate_covers_two_windows_and_is_gone_after_them() {
        let began = Instant::now();
        let activity = Activity::new(began);
        activity.count(&named("shop"), "orders/", writes(100));
        activity.begin_window(began + WINDOW);
        activity.count(&named("shop"), "orders/7/", writes(50));
        let rates_at = |now| prefix_rates(&ranked(&activity, now, "", None));

        assert_eq!(rates_at(began + 2 * WINDOW), [("orders/".to_owned(), 15.0)]);
        activity.begin_window(began + 2 * WINDOW);
        assert_eq!(rates_at(began + 3 * WINDOW), [("orders/".to_owned(), 5.0)]);
        activity.begin_window(began + 3 * WINDOW);
        assert_eq!(rates_at(began + 4 * WINDOW), []);
    }

    #[test]
    fn a_report_can_be_limited_to_a_folder_or_a_caller() {
        let began = Instant::now();
        let activity = Activity::new(began);
        activity.count(&named("shop"), "orders/7/", writes(50));
        activity.count(&named("shop"), LEASES, writes(10));
        activity.count(&named("billing"), "invoices/", writes(100));

        let in_orders = ranked(&activity, began + WINDOW, "orders/", None);
        assert_eq!(prefix_rates(&in_orders), [("orders/7/".to_owned(), 10.0)]);
        assert_eq!(in_orders.callers.len(), 1);
        let of_shop = ranked(&activity, began + WINDOW, "", Some("shop"));
        assert_eq!(prefix_rates(&of_shop), [("orders/".to_owned(), 10.0), (String::new(), 2.0)]);
        assert_eq!(of_shop.prefixes[1].kind, RowKind::Leases);
    }

    #[test]
    fn a_folder_is_found_although_its_many_callers_are_forgotten() {
        let began = Instant::now();
        let activity = Activity::new(began);
        for number in 0..50_000 {
            activity.count(
                &named(&format!("node{number}")),
                &format!("nodes/{number}/"),
                writes(1),
            );
        }

        let top = ranked(&activity, began + WINDOW, "", None);
        assert!(top.is_estimate);
        assert_eq!(top.prefixes[0].name, "nodes/");
        assert!((top.prefixes[0].load.writes_per_s - 10_000.0).abs() < 1.0, "{:?}", top.prefixes);
        assert!((top.total.writes_per_s - 10_000.0).abs() < 1.0, "{:?}", top.total);
        let within = ranked(&activity, began + WINDOW, "nodes/", None).total;
        assert!((within.writes_per_s - 10_000.0).abs() < 1.0, "{within:?}");
    }

    #[test]
    fn a_watch_counts_while_it_is_open_and_its_bytes_outlast_it() {
        let began = Instant::now();
        let activity = Activity::new(began);
        let watch = activity.open_watch(&named("shop"), "orders/");
        let total = || ranked(&activity, began + WINDOW, "orders/", None).total;
        assert_eq!(total(), Load { watches: 1, ..Load::default() });

        watch.on_chunk(500);
        drop(watch);
        assert_eq!(total(), Load { read_bytes_per_s: 100.0, ..Load::default() });
    }

    fn named(name: &str) -> CallerId {
        CallerId::Named(name.into())
    }

    fn writes(writes: u64) -> Counts {
        Counts { writes, ..Counts::default() }
    }

    fn ranked(activity: &Activity, now: Instant, prefix: &str, caller: Option<&str>) -> Top {
        let mut top = activity.report(now, prefix, caller);
        top.rank(Sort::Calls, 10);
        top
    }

    fn prefix_rates(top: &Top) -> Vec<(String, f64)> {
        top.prefixes.iter().map(|row| (row.name.clone(), row.load.writes_per_s)).collect()
    }
}
