//! The thread that writes what a learner delivers to disk.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{Notify, mpsc};
use tracing::error;

use crate::budget::{Budgets, MemoryBudget, OwnedPermit};
use crate::node::Shared;
use crate::node::clock::Jumps;
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::journal::StorageError;
use crate::paxos::log_file::{Cut, Entry, LogFile, Mark, Retention, Saving};
use crate::storage::{Directory, Segments};
use crate::types::{Epoch, Slot};

/// Batches of entries that may wait for the disk.
const KEEPS_WAITING_MAX: usize = 1024;

/// Bytes that are enough for one sync. The entries of one turn of the learner stay together. Data
/// that is written together has one checksum, so a reader of a part must read all of it.
const TURN_BYTES: usize = 512 << 10;

/// Memory that an entry takes besides its batch and its deliveries.
const ENTRY_BYTES: usize = size_of::<Entry>();

/// How long delivered entries are collected before they are written, unless there are enough
/// earlier. If a crash loses them, this learner fetches them from the acceptors. No answer waits
/// for this sync, but it competes with the acceptors' syncs on a shared disk, so it should be rare.
const GATHER: Duration = Duration::from_millis(20);

/// What the thread is asked to write.
#[derive(Debug)]
enum LogWrite {
    Epoch(Epoch),
    /// With the permit for their memory.
    Entries(Vec<Entry>, OwnedPermit),
    Checkpoint(Snapshot),
    /// A snapshot of another learner, after which the log continues.
    Restore(Snapshot),
    /// Some time has passed, so there may be something to delete.
    Look,
}

/// How far the thread has written.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Locked only to add or take marks, never across an await.
    kept: Mutex<Kept>,
    changed: Notify,
}

/// What is on disk.
#[derive(Debug, Default)]
pub(super) struct Kept {
    /// All slots through this one.
    pub(super) slot: Slot,
    /// Where the entries are that were written since the last [`Progress::take`].
    pub(super) marks: Vec<Mark>,
    /// Everything before this cut is deleted.
    pub(super) deleted: Cut,
    /// How many checkpoints were handled.
    pub(super) checkpoints: u64,
    /// Whether another checkpoint is needed now, because there is something to delete.
    pub(super) is_save_due: bool,
}

impl Progress {
    /// The progress of a thread that has written nothing yet: what the disk had before.
    fn of(store: &LogFile<Segments>) -> Self {
        let kept = Kept { slot: store.slot(), deleted: store.deleted(), ..Kept::default() };
        Self { kept: Mutex::new(kept), changed: Notify::new() }
    }

    /// Completes when more was written since the last [`Progress::take`].
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// What is on disk, with the new marks.
    pub(super) fn take(&self) -> Kept {
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        Kept { marks: std::mem::take(&mut kept.marks), ..*kept }
    }

    /// Whether the log is deleted at `mark`. This is true before the files disappear, so an error
    /// of a reader at another mark is a real one.
    pub(super) fn is_deleted(&self, mark: Mark) -> bool {
        mark.slot <= self.deleted()
    }

    /// The last deleted slot.
    pub(super) fn deleted(&self) -> Slot {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).deleted.slot
    }

    /// Changes what is on disk, and wakes the learner's task.
    pub(super) fn update(&self, change: impl FnOnce(&mut Kept)) {
        change(&mut self.kept.lock().unwrap_or_else(PoisonError::into_inner));
        self.changed.notify_one();
    }
}

/// Writes what the learner delivers. Each call waits while the disk is behind, so the learner takes
/// no more input meanwhile.
#[derive(Debug)]
pub(super) struct LogWriter {
    keeps: mpsc::Sender<LogWrite>,
    /// Limits the bytes that wait in `keeps`.
    budget: Arc<MemoryBudget>,
    progress: Arc<Progress>,
}

impl LogWriter {
    /// Starts the thread. It owns the directory and the log in it.
    pub(super) fn start(
        shared: &Arc<Shared>,
        directory: Directory,
        store: LogFile<Segments>,
    ) -> anyhow::Result<Self> {
        let (sender, keeps) = mpsc::channel(KEEPS_WAITING_MAX);
        let budget = Budgets::of_process().log_queue.create();
        let mut backlog = Backlog { keeps, budget: budget.clone() };
        let progress = Arc::new(Progress::of(&store));
        let (shared, theirs) = (shared.clone(), progress.clone());
        let mut directory = directory;
        let spawned = std::thread::Builder::new().name("log".to_owned()).spawn(move || {
            let _guard = shared.failed.on_panic("log");
            let kept = keep_all(&shared, &mut directory, store, &mut backlog, &theirs);
            if let Err(error) = kept {
                error!(%error, "the learner's disk failed");
                shared.failed.fail(error.context("keep what was delivered"));
            }
        });
        spawned.context("start the log's thread")?;
        Ok(Self { keeps: sender, budget, progress })
    }

    pub(super) fn progress(&self) -> Arc<Progress> {
        self.progress.clone()
    }

    pub(super) async fn epoch(&self, epoch: Epoch) {
        self.keep(LogWrite::Epoch(epoch)).await;
    }

    pub(super) async fn checkpoint(&self, snapshot: Snapshot) {
        self.keep(LogWrite::Checkpoint(snapshot)).await;
    }

    pub(super) async fn restore(&self, snapshot: Snapshot) {
        self.keep(LogWrite::Restore(snapshot)).await;
    }

    /// Looks for something to delete, unless the disk is behind.
    pub(super) fn look(&self) {
        if self.keeps.try_send(LogWrite::Look).is_err() {
            tracing::debug!("the log's thread is busy");
        }
    }

    pub(super) async fn entries(&self, entries: Vec<Entry>) {
        let permit = self.budget.take_owned(bytes_of(&entries)).await;
        self.keep(LogWrite::Entries(entries, permit)).await;
    }

    async fn keep(&self, keep: LogWrite) {
        if self.keeps.send(keep).await.is_err() {
            tracing::debug!("the log's thread has stopped");
        }
    }
}

/// The memory that `entries` take.
fn bytes_of(entries: &[Entry]) -> usize {
    let bytes = |Entry { delivered, .. }: &Entry| {
        ENTRY_BYTES + delivered.batch.len() + size_of_val(&delivered.deliveries[..])
    };
    entries.iter().map(bytes).sum()
}

/// The writes that wait for the disk.
#[derive(Debug)]
struct Backlog {
    keeps: mpsc::Receiver<LogWrite>,
    budget: Arc<MemoryBudget>,
}

impl Backlog {
    /// The first write of a turn. It waits a moment for more: no answer depends on these writes,
    /// but the acceptors' syncs, on which answers do depend, may use the same disk.
    fn first(&mut self) -> Option<LogWrite> {
        let first = self.keeps.blocking_recv()?;
        if !self.has_enough() {
            std::thread::sleep(GATHER);
        }
        Some(first)
    }

    /// The same without waiting. There may be nothing to write.
    fn first_now(&mut self) -> Option<LogWrite> {
        match self.keeps.try_recv() {
            Ok(first) => Some(first),
            Err(TryRecvError::Empty) => Some(LogWrite::Look),
            Err(TryRecvError::Disconnected) => None,
        }
    }

    /// Whether enough for one turn is waiting.
    fn has_enough(&self) -> bool {
        self.budget.bytes_max() - self.budget.free_bytes() >= TURN_BYTES
    }

    /// The next write of a turn that has `bytes` so far.
    fn next(&mut self, bytes: usize) -> Option<LogWrite> {
        if bytes < TURN_BYTES { self.keeps.try_recv().ok() } else { None }
    }
}

/// Writes what arrives, with one sync for each turn.
fn keep_all(
    shared: &Shared,
    directory: &mut Directory,
    mut store: LogFile<Segments>,
    backlog: &mut Backlog,
    progress: &Progress,
) -> anyhow::Result<()> {
    let (mut entries, mut permits) = (Vec::new(), Vec::new());
    let mut jumps = Jumps::default();
    let (mut saving, mut checkpoints) = (None, 0);
    loop {
        let first = if saving.is_some() {
            let begun = Instant::now();
            while saving.is_some() && begun.elapsed() < GATHER && !backlog.has_enough() {
                saving = continue_save(&mut store, directory, saving)?;
            }
            // There is always some progress, however much is delivered.
            saving = continue_save(&mut store, directory, saving)?;
            // The next write deletes the files, and readers must know why before that.
            progress.update(|kept| kept.deleted = store.deleted());
            backlog.first_now()
        } else {
            backlog.first()
        };
        let Some(first) = first else { return Ok(()) };
        let (mut next, mut bytes) = (Some(first), 0);
        while let Some(keep) = next.take() {
            match keep {
                LogWrite::Entries(more, permit) => {
                    entries.extend(more);
                    bytes += permit.bytes();
                    permits.push(permit);
                    next = backlog.next(bytes);
                }
                LogWrite::Epoch(epoch) => {
                    store = store.keep_epoch(epoch)?;
                    next = backlog.next(bytes);
                }
                LogWrite::Checkpoint(snapshot) => {
                    store = append(shared, store, &mut entries, progress)?;
                    permits.clear();
                    let (retention, now_ms) = retention_now(shared, &mut jumps);
                    assert!(saving.is_none(), "the learner waits until a checkpoint is written");
                    saving = store.begin_save(directory, &snapshot, retention, now_ms)?;
                    checkpoints += 1;
                }
                LogWrite::Restore(snapshot) => {
                    // It covers all entries before it.
                    entries.clear();
                    permits.clear();
                    saving = None;
                    store = store.restore(directory, &snapshot, shared.clock.unix_ms())?;
                    progress.update(|kept| {
                        kept.slot = store.slot();
                        kept.marks.clear();
                        kept.deleted = store.deleted();
                    });
                }
                LogWrite::Look => next = backlog.next(bytes),
            }
        }
        store = append(shared, store, &mut entries, progress)?;
        permits.clear();
        let (retention, now_ms) = retention_now(shared, &mut jumps);
        let is_save_due = store.is_save_due(retention, now_ms);
        progress.update(|kept| {
            kept.deleted = store.deleted();
            kept.is_save_due = is_save_due;
            kept.checkpoints = if saving.is_some() { checkpoints - 1 } else { checkpoints };
        });
    }
}

/// Writes the next part of a checkpoint. Returns what is left of it.
fn continue_save(
    store: &mut LogFile<Segments>,
    directory: &mut Directory,
    saving: Option<Saving>,
) -> Result<Option<Saving>, StorageError> {
    saving.map_or(Ok(None), |saving| store.continue_save(directory, saving))
}

/// How much this learner keeps, and the time of day. Nothing is too old while that time may be
/// wrong.
fn retention_now(shared: &Shared, jumps: &mut Jumps) -> (Retention, u64) {
    let (config, now_ms) = (shared.config(), shared.clock.unix_ms());
    let is_steady = jumps.is_steady(shared.clock.now(), now_ms);
    let limit = |setting: u64| (setting > 0).then_some(setting);
    let hours = limit(config.learner.retain_hours).filter(|_| is_steady);
    let retention = Retention {
        values: limit(config.learner.retain_values),
        bytes: limit(config.learner.retain_bytes),
        age_ms: hours.map(|hours| hours * 3_600_000),
    };
    (retention, now_ms)
}

fn append(
    shared: &Shared,
    store: LogFile<Segments>,
    entries: &mut Vec<Entry>,
    progress: &Progress,
) -> anyhow::Result<LogFile<Segments>> {
    if entries.is_empty() {
        return Ok(store);
    }
    let started = Instant::now();
    let (store, marks) = store.append(entries)?;
    shared.metrics.journal_turn(started.elapsed(), entries.len());
    entries.clear();
    progress.update(|kept| {
        kept.slot = store.slot();
        kept.marks.extend(marks);
    });
    Ok(store)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::learner::read::entry_of;
    use crate::storage::Identity;

    fn backlog() -> (mpsc::Sender<LogWrite>, Backlog) {
        let (sender, keeps) = mpsc::channel(KEEPS_WAITING_MAX);
        (sender, Backlog { keeps, budget: Budgets::of_process().log_queue.create() })
    }

    /// Queues entries that take `bytes`.
    fn put(sender: &mpsc::Sender<LogWrite>, backlog: &Backlog, bytes: usize) {
        let permit = backlog.budget.try_take_owned(bytes);
        sender.try_send(LogWrite::Entries(Vec::new(), permit.unwrap())).unwrap();
    }

    fn permit(keep: LogWrite) -> OwnedPermit {
        match keep {
            LogWrite::Entries(_, permit) => permit,
            LogWrite::Epoch(_)
            | LogWrite::Checkpoint(_)
            | LogWrite::Restore(_)
            | LogWrite::Look => {
                panic!("entries were sent")
            }
        }
    }

    #[test]
    fn before_the_first_write_the_old_slots_are_on_disk() {
        let dir = tempfile::tempdir().unwrap();
        let node = crate::types::NodeId::new(7).unwrap();
        let role = crate::types::Role::Learner;
        let identity = Identity { cluster: "demo".to_owned(), node, role };
        let directory = Directory::open(dir.path(), &identity).unwrap();
        let segments = directory.segments(1 << 20).unwrap();
        let (store, _) = LogFile::open(directory.storage_id(), segments, None).unwrap();
        let (store, _) = store.append(&[entry_of(1, b"0".to_vec().into())]).unwrap();
        assert_eq!(Progress::of(&store).take().slot, Slot::FIRST);
    }

    #[test]
    fn a_turn_takes_what_waits_until_it_has_enough() {
        let (sender, mut backlog) = backlog();
        for bytes in [1, TURN_BYTES / 2, TURN_BYTES / 2, 1] {
            put(&sender, &backlog, bytes);
        }
        let first = permit(backlog.first().unwrap());
        let (mut bytes, mut turn) = (first.bytes(), vec![first]);
        while let Some(keep) = backlog.next(bytes) {
            turn.push(permit(keep));
            bytes += turn.last().unwrap().bytes();
        }
        assert_eq!(turn.len(), 3, "the last one is left for the next turn");
        assert!(backlog.next(0).is_some() && backlog.next(0).is_none());
    }

    #[test]
    fn a_turn_gathers_until_enough_waits() {
        let (sender, backlog) = backlog();
        put(&sender, &backlog, TURN_BYTES - 1);
        assert!(!backlog.has_enough());
        put(&sender, &backlog, 1);
        assert!(backlog.has_enough());
    }

    #[test]
    fn a_batch_larger_than_the_budget_takes_all_of_it() {
        let (_, backlog) = backlog();
        let entry = |bytes| entry_of(1, vec![0; bytes].into());
        assert!((1000..2000).contains(&bytes_of(&[entry(1000)])));
        let bytes = bytes_of(&[entry(backlog.budget.bytes_max())]);
        let _permit = backlog.budget.try_take_owned(bytes).unwrap();
        assert!(backlog.budget.free_bytes() == 0 && backlog.has_enough());
    }
}
