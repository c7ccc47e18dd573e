//! Passes what a learner delivers to the thread of its log, and hears how far that has written.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use paxosd_core::kv::Store;
use paxosd_core::paxos::codec::snapshot::Snapshot;
use paxosd_core::paxos::log_file::{
    Condition, Entry, LogFile, LogStart, Mark, StoredEntry, Supply, Transfer, Unpacked,
};
use paxosd_core::paxos::message::ToLearner;
use paxosd_core::types::locks::Mutex;
use paxosd_core::types::{Epoch, Slot};
use paxosd_http::budget::{Budgets, MemoryBudget, OwnedPermit};
use paxosd_storage::{Directory, Segments};
use tokio::sync::{Notify, mpsc, oneshot};
use tracing::{Span, error};

use super::Call;
use super::log_thread::LogThread;
use super::opening::Loaded;
use crate::Shared;
use crate::disk::Owner;
use crate::inbox::Input;

/// Writes that may wait for the disk. Their bytes reach their limit first.
const KEEPS_WAITING_MAX: usize = 1 << 20;

/// How long the learner waits for room in a full queue. Then it takes no more slots until the disk
/// works again, and answers reads meanwhile.
const STALL_TIMEOUT: Duration = Duration::from_millis(250);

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
pub(super) enum LogWrite {
    Epoch(Epoch),
    /// With the permit for their memory.
    Entries(Vec<Entry>, OwnedPermit),
    Checkpoint(Snapshot),
    /// A part of another learner's transfer, with its offset.
    Part(u64, Bytes, OwnedPermit),
    DropParts,
    /// Check the parts, which should have the snapshot at this slot.
    Check(Slot, oneshot::Sender<Checked>),
    /// Free these keys, and then load the parts.
    Unpack(Transfer, Option<Store>, oneshot::Sender<Option<Unpacked>>),
    /// The snapshot that was loaded, after which the log continues.
    Restore(Snapshot),
    /// Tell when the thread has got so far.
    Tell(oneshot::Sender<()>),
    /// Some time has passed or a chore is done, so there may be something to do.
    Look,
    /// Something for the repair of the log, with the permit for its memory.
    Supply(Supply, OwnedPermit),
    /// Free these keys, close the log, and open it again.
    Reopen(Reopening, Option<Store>, oneshot::Sender<Box<Loaded>>),
}

/// What became of the parts of a transfer.
#[derive(Debug)]
pub(super) enum Checked {
    Sound(Transfer),
    Damaged,
    NoSpace,
}

/// Why a learner drops the state in its memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reopening {
    /// It has dropped its keys for those of another learner, and could not load these.
    FailedTransfer,
    /// The keys do not match their checksum. The files are right.
    WrongMemory,
    /// Most learners have another state, so the files are wrong too.
    Outvoted,
    /// It can read the state again that it has set aside.
    Readable,
    /// The same, after it has taken an older state from another learner.
    Outdated,
}

/// How far the thread has written.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Locked only to add or take marks, never across an await.
    kept: Mutex<Kept>,
    changed: Notify,
    /// The slot after which other learners need the log, and the size of a checkpoint.
    needs: Mutex<(Option<Slot>, u64)>,
}

/// What is on disk.
#[derive(Debug, Default)]
pub(super) struct Kept {
    /// All slots through this one.
    pub(super) slot: Slot,
    /// Where the entries are that were written since the last [`Progress::take`].
    pub(super) marks: Vec<Mark>,
    pub(super) start: LogStart,
    /// How many checkpoints were handled.
    pub(super) checkpoints: u64,
    /// Whether another checkpoint is needed now, because there is something to delete.
    pub(super) is_save_due: bool,
    pub(super) condition: Condition,
    /// The slots that were found in damaged files since the last [`Progress::take`].
    pub(super) salvaged: Vec<StoredEntry>,
    /// Whether so many entries wait for space that the learner must deliver no more.
    pub(super) is_paused: bool,
    /// Why the learner must drop its state, if it must.
    pub(super) reopening: Option<Reopening>,
}

impl Kept {
    /// What a log has that was just opened.
    pub(super) fn of(log: &LogFile<Segments>) -> Self {
        Self {
            slot: log.slot(),
            start: log.start().clone(),
            condition: log.condition(),
            ..Self::default()
        }
    }

    /// The log begins at `start`, unless a later start is known.
    pub(super) fn begin_at(&mut self, start: &LogStart) {
        if !start.is_before(&self.start) {
            self.start = start.clone();
        }
    }
}

impl Progress {
    /// The progress of a thread that has written nothing yet: what the disk had before.
    fn of(store: &LogFile<Segments>) -> Self {
        Self { kept: Mutex::new(Kept::of(store)), ..Self::default() }
    }

    /// Completes when more was written since the last [`Progress::take`].
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// What is on disk, with the new marks.
    pub(super) fn take(&self) -> Kept {
        let mut kept = self.kept.lock();
        Kept {
            marks: std::mem::take(&mut kept.marks),
            salvaged: std::mem::take(&mut kept.salvaged),
            start: kept.start.clone(),
            condition: kept.condition.clone(),
            ..*kept
        }
    }

    /// Whether the log is deleted at `mark`. This is true before the files disappear, so an error
    /// of a reader at another mark is a real one.
    pub(super) fn is_deleted(&self, mark: Mark) -> bool {
        !self.kept.lock().start.has(mark)
    }

    /// The last deleted slot.
    pub(super) fn deleted(&self) -> Slot {
        self.kept.lock().start.cut.slot
    }

    /// Changes what is on disk, and wakes the learner's task.
    pub(super) fn update(&self, change: impl FnOnce(&mut Kept)) {
        change(&mut self.kept.lock());
        self.changed.notify_one();
    }

    pub(super) fn needs(&self) -> (Option<Slot>, u64) {
        *self.needs.lock()
    }
}

/// Writes what the learner delivers. Each call waits while the disk is behind, so the learner takes
/// no more input meanwhile.
#[derive(Debug, Clone)]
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
        task: mpsc::WeakSender<Input<ToLearner, Call>>,
    ) -> anyhow::Result<Self> {
        let (sender, keeps) = mpsc::channel(KEEPS_WAITING_MAX);
        let budget = Budgets::of_process().log_queue.create();
        let backlog = Backlog { keeps, budget: budget.clone() };
        let progress = Arc::new(Progress::of(&store));
        let waker = Waker { keeps: sender.downgrade(), task, progress: progress.clone() };
        let thread = LogThread::new(shared.clone(), directory, progress.clone(), waker);
        let (shared, span) = (shared.clone(), Span::current());
        let spawned = std::thread::Builder::new().name("log".to_owned()).spawn(move || {
            let _speaker = span.entered();
            let _guard = shared.failed.on_panic("log");
            if let Err(error) = thread.run(store, backlog) {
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

    /// Keeps the slots after `slot` for other learners, and the space for a checkpoint.
    pub(super) fn set_needs(&self, slot: Option<Slot>, keys_bytes: u64) {
        *self.progress.needs.lock() = (slot, keys_bytes);
    }

    pub(super) async fn part(&self, offset: u64, bytes: Bytes) {
        let permit = self.budget.take_owned(bytes.len()).await;
        self.keep(LogWrite::Part(offset, bytes, permit)).await;
    }

    /// Asks the thread; `None` if it has stopped.
    pub(super) async fn ask<T>(
        self,
        write: impl FnOnce(oneshot::Sender<T>) -> LogWrite,
    ) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.keep(write(reply)).await;
        answer.await.ok()
    }

    pub(super) async fn supply(&self, supply: Supply) {
        let entries = if let Supply::Values(entries) = &supply { &entries[..] } else { &[] };
        let permit = self.budget.take_owned(entries.iter().map(|it| it.batch.len()).sum()).await;
        self.keep(LogWrite::Supply(supply, permit)).await;
    }

    pub(super) async fn entries(&self, entries: Vec<Entry>) {
        let bytes = bytes_of(&entries);
        let taken = tokio::time::timeout(STALL_TIMEOUT, self.budget.take_owned(bytes)).await;
        let permit = taken.unwrap_or_else(|_| {
            let mut permit = self.budget.empty_permit();
            permit.grow(bytes);
            permit
        });
        self.keep(LogWrite::Entries(entries, permit)).await;
    }

    /// Whether the queue has taken entries for which it had no room.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.budget.free_bytes() == 0
    }

    pub(super) async fn keep(&self, keep: LogWrite) {
        if self.keeps.send(keep).await.is_err() {
            tracing::debug!("the log's thread has stopped");
        }
    }
}

/// How the scrubber and the chores reach the learner. It does not keep the learner running.
#[derive(Debug, Clone)]
pub(super) struct Waker {
    keeps: mpsc::WeakSender<LogWrite>,
    task: mpsc::WeakSender<Input<ToLearner, Call>>,
    progress: Arc<Progress>,
}

impl Owner for Waker {
    fn wake(&self) {
        // If the queue is full, the thread is awake anyway.
        if let Some(keeps) = self.keeps.upgrade() {
            drop(keeps.try_send(LogWrite::Look));
        }
    }

    async fn check_memory(&self) -> bool {
        let checked = async {
            let (reply, keys) = oneshot::channel();
            self.task.upgrade()?.send(Input::Call(Call::Keys(false, reply))).await.ok()?;
            let keys = keys.await.ok()?.ok()?;
            tokio::task::spawn_blocking(move || keys.is_intact()).await.ok()
        };
        let is_wrong = checked.await == Some(false);
        if is_wrong {
            self.progress.update(|kept| kept.reopening = Some(Reopening::WrongMemory));
        }
        !is_wrong
    }
}

/// The memory that `entries` take.
pub(super) fn bytes_of(entries: &[Entry]) -> usize {
    let bytes = |Entry { delivered, .. }: &Entry| {
        ENTRY_BYTES + delivered.batch.len() + size_of_val(&delivered.deliveries[..])
    };
    entries.iter().map(bytes).sum()
}

/// The writes that wait for the disk.
#[derive(Debug)]
pub(super) struct Backlog {
    keeps: mpsc::Receiver<LogWrite>,
    budget: Arc<MemoryBudget>,
}

impl Backlog {
    /// The first write of a turn. It waits a moment for more: no answer depends on these writes,
    /// but the acceptors' syncs, on which answers do depend, may use the same disk.
    pub(super) fn first(&mut self) -> Option<LogWrite> {
        let first = self.keeps.blocking_recv()?;
        if !self.has_enough() {
            std::thread::sleep(GATHER);
        }
        Some(first)
    }

    /// Whether enough for one turn is waiting.
    fn has_enough(&self) -> bool {
        self.budget.bytes_max() - self.budget.free_bytes() >= TURN_BYTES
    }

    /// The next write of a turn that has `bytes` so far.
    pub(super) fn next(&mut self, bytes: usize) -> Option<LogWrite> {
        if bytes < TURN_BYTES { self.keeps.try_recv().ok() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use paxosd_storage::Identity;

    use super::*;
    use crate::learner::read::entry_of;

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
        let LogWrite::Entries(_, permit) = keep else { panic!("entries were sent") };
        permit
    }

    #[test]
    fn before_the_first_write_the_old_slots_are_on_disk() {
        let dir = tempfile::tempdir().unwrap();
        let node = paxosd_core::types::NodeId::new(7).unwrap();
        let role = paxosd_core::types::Role::Learner;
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
