//! The task that builds the index of event names. It reads the delivered values like any other
//! reader, so appends never wait for it.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use paxosd_core::kv::Named;
use paxosd_core::name_index::{Catalog, Job, Limits, Run};
use paxosd_core::paxos::log_file::StoredEntry;
use paxosd_core::resume::ListState;
use paxosd_core::types::{EpochDigest, Index};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tracing::{debug, info, warn};

use super::{NameIndex, State};
use crate::learner::read::EntryVisitor;
use crate::learner::{LearnerHandle, Missing};
use crate::{Shared, send_reply};

/// While the indexer works, it updates its metrics this often.
const METRICS_INTERVAL: Duration = Duration::from_millis(250);

/// The indexer also wakes this often. It then indexes the few values that are left, makes space on
/// a full disk, and checks whether an obstacle is gone.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// One step reads about this many bytes of the log.
const STEP_BYTES: usize = 1 << 20;

/// The index leaves at least this much of the disk free.
const FREE_BYTES_MIN: u64 = 64 << 20;

/// A piece of work for the indexer's thread.
type Work = Box<dyn FnOnce(&NameIndex) + Send>;

/// The state of the indexer's task.
struct Indexer {
    shared: Arc<Shared>,
    learner: LearnerHandle,
    index: Arc<NameIndex>,
    /// Sends work to the indexer's thread, which ends when this is dropped.
    thread: mpsc::Sender<Work>,
    /// The value of `NameIndex::rebuilds` when the index was last cleared.
    cleared_at_rebuilds: u64,
    /// The history whose runs are in the catalog. `None` until the files are loaded.
    history: Option<EpochDigest>,
    /// How many bytes must stay free after a run is written. This rises once the index has had to
    /// make space, so that it does not fill the disk again.
    free_bytes_min: u64,
    /// Whether the last run could not be written.
    is_blocked: bool,
}

/// Collects the next entries to index.
struct Step {
    entries: Vec<StoredEntry>,
    next_index: Index,
    bytes: usize,
}

/// Keeps the index of `learner` complete and tidy, until the node stops.
pub(in crate::learner) async fn run_indexer(shared: Arc<Shared>, learner: LearnerHandle) {
    let stop = shared.stop.clone();
    let index = learner.names.clone();
    let thread = start_thread(&shared, index.clone());
    let indexer = Indexer {
        shared,
        learner,
        index,
        thread,
        cleared_at_rebuilds: 0,
        history: None,
        free_bytes_min: FREE_BYTES_MIN,
        is_blocked: false,
    };
    stop.run_until_cancelled(indexer.run()).await;
}

/// Starts the thread that does the indexer's blocking work. The node waits for it before it stops.
///
/// The allocator keeps a heap for each thread. If the work ran on any thread of the pool, each of
/// those heaps would grow to the size that the work needs.
fn start_thread(shared: &Shared, index: Arc<NameIndex>) -> mpsc::Sender<Work> {
    let (sender, mut queue) = mpsc::channel::<Work>(1);
    shared.tracker.spawn_blocking(move || {
        while let Some(work) = queue.blocking_recv() {
            work(&index);
        }
    });
    sender
}

impl Indexer {
    async fn run(mut self) -> Option<()> {
        let mut checks = interval_at(Instant::now() + CHECK_INTERVAL, CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            // Leave later values to the next pass, or a busy list would be indexed in tiny steps.
            let end = self.learner.delivered.borrow().next();
            let mut metrics_due_at = Instant::now();
            while self.do_next_job(end).await? {
                if Instant::now() >= metrics_due_at {
                    self.publish_metrics().await?;
                    metrics_due_at = Instant::now() + METRICS_INTERVAL;
                }
            }
            self.publish_metrics().await?;
            tokio::select! {
                () = self.index.has_work.notified(), if !self.is_blocked => {}
                _ = checks.tick() => self.retry_unreadable_values().await?,
            }
        }
    }

    /// Does one piece of work on the values before `end`. Returns whether more may follow at once,
    /// or `None` if the node is stopping.
    async fn do_next_job(&mut self, end: Index) -> Option<bool> {
        let rebuilds = self.index.rebuilds.load(Ordering::Acquire);
        if rebuilds != self.cleared_at_rebuilds {
            return self.clear(rebuilds).await;
        }
        let is_serving = self.learner.has_caught_up() && self.learner.fault.borrow().is_none();
        let Some(list) = self.learner.list_state(&self.shared).filter(|_| is_serving) else {
            return Some(false);
        };
        if self.history != Some(list.history) {
            self.load(list.history).await?;
        }
        if self.shared.disk.report().is_full {
            return self.make_space(rebuilds).await;
        }
        let history = list.history;
        let list = ListState { end: end.min(list.end), ..list };
        let job = self.blocking(move |index| index.state.lock().catalog.next_job(&list)).await?;
        match job {
            None => Some(false),
            Some(Job::Scan(range)) => self.scan(range).await,
            Some(Job::Delete(run)) => {
                let delete = move |index: &NameIndex| {
                    index.state.lock().catalog.remove(&run);
                    index.files.delete(&run);
                    true
                };
                self.blocking(delete).await
            }
            Some(Job::Write(recent)) => {
                let bytes = recent.run_bytes_max();
                let write = move |index: &NameIndex| {
                    index.files.create(|output| recent.write(history, output)).map(Some)
                };
                self.store_run(bytes, write).await
            }
            Some(Job::Merge(runs)) => {
                let bytes = runs.iter().map(|run| run.bytes()).sum();
                self.store_run(bytes, move |index| merge(index, &runs)).await
            }
        }
    }

    /// Reads the files of the index.
    async fn load(&mut self, history: EpochDigest) -> Option<()> {
        let load = move |index: &NameIndex| {
            let (catalog, redundant) = Catalog::open(Limits::default(), index.files.load(history));
            for run in &redundant {
                index.files.delete(run);
            }
            index.state.lock().catalog = catalog;
        };
        self.blocking(load).await?;
        self.history = Some(history);
        Some(())
    }

    /// Deletes the whole index. Returns whether that has succeeded.
    async fn clear(&mut self, rebuilds: u64) -> Option<bool> {
        let clear = move |index: &NameIndex| {
            let mut state = index.state.lock();
            index.files.clear()?;
            *state = State { catalog: Catalog::default(), rebuilds };
            Ok(())
        };
        let cleared = self.blocking(clear).await?;
        if cleared.is_ok() {
            self.cleared_at_rebuilds = rebuilds;
        }
        Some(self.report_outcome(&cleared))
    }

    /// Deletes the index, because the log needs the space. Reads then scan the list.
    async fn make_space(&mut self, rebuilds: u64) -> Option<bool> {
        let free_bytes_if_used = |index: &NameIndex| {
            let has_runs = index.state.lock().catalog.runs().next().is_some();
            has_runs.then(|| index.files.free_bytes())
        };
        if let Some(free_bytes) = self.blocking(free_bytes_if_used).await? {
            warn!("the disk is full; deleting the index of event names to make space");
            self.free_bytes_min = free_bytes.saturating_mul(2).max(FREE_BYTES_MIN);
            self.clear(rebuilds).await?;
        }
        Some(false)
    }

    /// Indexes the first values of `range`.
    async fn scan(&self, range: Range<Index>) -> Option<bool> {
        let step = Step { entries: Vec::new(), next_index: range.start, bytes: 0 };
        let (Step { entries, .. }, read) = self.learner.visit_entries(step, range.end).await?;
        if entries.is_empty() {
            let Err(Missing::Unreadable(error)) = read else { return Some(false) };
            debug!(%error, index = %range.start, "the index of event names leaves values out");
            let leave_out =
                move |index: &NameIndex| index.state.lock().catalog.on_unreadable(range.start);
            return self.blocking(leave_out).await.map(|()| true);
        }
        self.blocking(move |index| add_entries(index, &entries, &range)).await
    }

    /// Adds the run that `write` produces, which has at most `bytes` bytes. `write` returns `None`
    /// if it has discarded one of its sources instead.
    async fn store_run(
        &mut self,
        bytes: u64,
        write: impl FnOnce(&NameIndex) -> io::Result<Option<Run>> + Send + 'static,
    ) -> Option<bool> {
        let needed_bytes = bytes.saturating_add(self.free_bytes_min);
        let store = move |index: &NameIndex| {
            if index.files.free_bytes() < needed_bytes {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let Some(run) = write(index)? else { return Ok(()) };
            let replaced = index.state.lock().catalog.insert(run);
            for run in &replaced {
                index.files.delete(run);
            }
            Ok(())
        };
        let stored = self.blocking(store).await?;
        Some(self.report_outcome(&stored))
    }

    /// Logs when the indexer gets stuck, and when it goes on. Returns whether `outcome` is a
    /// success.
    fn report_outcome(&mut self, outcome: &io::Result<()>) -> bool {
        match (outcome, self.is_blocked) {
            (Err(error), false) => {
                warn!(%error, "cannot write the index of event names; reads of events get slower");
            }
            (Ok(()), true) => info!("the index of event names is being written again"),
            (Err(_), true) | (Ok(()), false) => {}
        }
        self.is_blocked = outcome.is_err();
        !self.is_blocked
    }

    /// Lets the indexer return to the values that it could not read, once the log is repaired.
    async fn retry_unreadable_values(&self) -> Option<()> {
        if self.shared.disk.report().is_sound() {
            self.blocking(|index| index.state.lock().catalog.retry_unreadable()).await?;
        }
        Some(())
    }

    async fn publish_metrics(&self) -> Option<()> {
        let list = self.learner.list_state(&self.shared);
        let measure = move |index: &NameIndex| {
            index.with_valid_catalog(|catalog| {
                let bytes = catalog.runs().map(|run| run.bytes()).sum();
                (bytes, list.map_or(0, |list| catalog.unindexed_values(&list)))
            })
        };
        let (bytes, unindexed_values) = self.blocking(measure).await?;
        self.shared.metrics.name_index().set(bytes, unindexed_values);
        Some(())
    }

    /// Runs `work` on the indexer's thread, where it may block.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&NameIndex) -> T + Send + 'static,
    ) -> Option<T> {
        let (reply, result) = oneshot::channel();
        self.thread.send(Box::new(move |index| send_reply(reply, work(index)))).await.ok()?;
        result.await.ok()
    }
}

impl EntryVisitor for Step {
    fn next_index(&self) -> Index {
        self.next_index
    }

    fn visit(&mut self, entry: &StoredEntry) -> bool {
        let end = entry.end_index();
        if end > self.next_index.max(entry.first_index) {
            self.entries.push(entry.clone());
            self.next_index = end;
            self.bytes += entry.batch.len();
        }
        self.bytes < STEP_BYTES
    }
}

/// Adds the values of `entries` that lie in `range`. Returns whether it has added any.
fn add_entries(index: &NameIndex, entries: &[StoredEntry], range: &Range<Index>) -> bool {
    let catalog = &mut index.state.lock().catalog;
    let mut has_added = false;
    for entry in entries {
        // Drop the values of an entry together. Dropping a value is an atomic operation, which
        // would otherwise wait each time until the name before it has reached the cache.
        for value in &entry.stored_in(range.start, range.end) {
            let name = Named::split(&value.value).map(|(name, _)| name);
            if !catalog.add(value.index, name, value.at_ms, value.value.len()) {
                return has_added;
            }
            has_added = true;
        }
    }
    has_added
}

/// Merges `runs` into one new run. If one of them is unreadable, discards it and returns `None`.
fn merge(index: &NameIndex, runs: &[Arc<Run>]) -> io::Result<Option<Run>> {
    let merged = index.files.create(|output| {
        let open = |run| Ok((run, index.files.open(run)?));
        let parts = runs.iter().map(|run| open(&**run)).collect::<io::Result<Vec<_>>>()?;
        Run::merge(&parts, output)
    });
    let Err(error) = merged else { return merged.map(Some) };
    for run in runs {
        if let Err(error) = index.files.open(run).and_then(|file| run.check(&file)) {
            index.discard(run, &error);
            return Ok(None);
        }
    }
    Err(error)
}
