//! The learner task's side of the log: passes delivered entries to the log's thread, and tracks how
//! far that thread has written.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use parking_lot::Mutex;
use paxosd_core::kv::Store;
use paxosd_core::paxos::codec::snapshot::Snapshot;
use paxosd_core::paxos::log_file::{
    Condition, Entry, LogFile, LogStart, Mark, StoredEntry, Supply, Transfer, Unpacked,
};
use paxosd_core::paxos::message::ToLearner;
use paxosd_core::types::NewerFormat;
use paxosd_core::types::{Epoch, Slot};
use paxosd_http::budget::{Budgets, MemoryBudget, OwnedPermit};
use paxosd_storage::{Directory, Segments};
use tokio::sync::{Notify, mpsc, oneshot};
use tracing::{Span, error};

use super::Call;
use super::log_thread::LogThread;
use super::opening::LoadedState;
use crate::Shared;
use crate::disk::FileOwner;
use crate::inbox::Input;

/// The capacity of the write queue. In practice, the queue's memory budget is exhausted first.
const WRITES_WAITING_MAX: usize = 1 << 20;

/// How long the learner waits for memory when the write queue is full. After that, it queues the
/// entries anyway, beyond the memory limit. It then delivers no more slots until the disk has
/// caught up, but continues to serve reads.
const QUEUE_MEMORY_WAIT_MAX: Duration = Duration::from_millis(250);

/// The log-writing thread stops collecting writes for one sync when it has this many bytes. Entries
/// that the learner has sent in one request are never split.
///
/// The limit is small because data that is written together has one checksum, so a reader of any
/// part must read all of it.
const BYTES_PER_SYNC_TARGET: usize = 512 << 10;

/// The memory of a log entry itself, without its batch of commands and its delivered values.
const ENTRY_OVERHEAD_BYTES: usize = size_of::<Entry>();

/// How long delivered entries are collected before they are written, unless
/// [`BYTES_PER_SYNC_TARGET`] are already waiting.
///
/// If a crash loses these entries, the learner fetches them from the acceptors. No response waits
/// for this sync, but it competes with the acceptors' syncs on a shared disk, so it should be rare.
const WRITE_BATCHING_DELAY: Duration = Duration::from_millis(20);

/// A request to the thread that writes the learner's log. Requests are handled in order.
#[derive(Debug)]
pub(super) enum LogWrite {
    Epoch(Epoch),
    /// Delivered entries to append, with the permit for their memory.
    Entries(Vec<Entry>, OwnedPermit),
    Checkpoint(Snapshot),
    /// A part of another learner's snapshot transfer, with its offset and the permit for its
    /// memory.
    Part(u64, Bytes, OwnedPermit),
    DropParts,
    /// Checks the integrity of the parts received from another learner, which should contain the
    /// snapshot at this slot.
    Check(Slot, oneshot::Sender<TransferCheck>),
    /// Frees the given old key-value store, and then loads the snapshot received from another
    /// learner.
    Unpack(Transfer, Option<Store>, oneshot::Sender<Option<Unpacked>>),
    /// Makes the log continue after this snapshot, which was just loaded.
    Restore(Snapshot),
    /// Replies once all earlier requests have been handled.
    Barrier(oneshot::Sender<()>),
    /// Only wakes the thread, because a second has passed or a background job is done.
    Wake,
    /// Data for repairing the log, such as lost values that another learner has sent, with the
    /// permit for its memory.
    Supply(Supply, OwnedPermit),
    /// Frees the given old key-value store, closes the log, and opens it again.
    Reopen(ReopenReason, Option<Store>, oneshot::Sender<Box<LoadedState>>),
}

/// The result of checking the parts of a snapshot transfer.
#[derive(Debug)]
pub(super) enum TransferCheck {
    Intact(Transfer),
    Damaged,
    /// The snapshot is intact, but this binary is too old to read it.
    Newer(NewerFormat),
    NoSpace,
}

/// Why a learner discards its state in memory, and loads it from disk again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReopenReason {
    /// The learner dropped its keys to install another learner's snapshot, and the installation
    /// failed.
    FailedTransfer,
    /// The keys in memory do not match their checksum. The files are intact.
    WrongMemory,
    /// Most other learners disagree with this learner's state, so its files are wrong too.
    Outvoted,
    /// A checkpoint or snapshot that was quarantined as damaged has become readable again.
    Readable,
    /// A snapshot that was quarantined as damaged has become readable again. It is newer than the
    /// replacement that another learner has sent, so this learner goes back to its own snapshot.
    Outdated,
}

/// The state shared between the learner's task and the thread that writes its log.
#[derive(Debug, Default)]
pub(super) struct LogProgress {
    /// The state of the log on disk. Locked only briefly, never across an await.
    disk: Mutex<DiskState>,
    /// Wakes the learner's task when `disk` has changed.
    changed: Notify,
    /// What the learner needs the log-writing thread to keep. First, the slot after which the log
    /// must not be deleted, because other learners need it. Second, the bytes of disk space to keep
    /// free for a checkpoint.
    retention_needs: Mutex<(Option<Slot>, u64)>,
    /// The size of the log's segments and value files.
    pub(super) log_bytes: AtomicU64,
}

/// The state of the log on disk, as the log's thread reports it.
#[derive(Debug, Default)]
pub(super) struct DiskState {
    /// All slots through this one are on disk.
    pub(super) slot: Slot,
    /// The positions of the entries that were written since the last [`LogProgress::take`].
    pub(super) marks: Vec<Mark>,
    /// Where the log begins. Earlier slots are deleted.
    pub(super) start: LogStart,
    /// How many requested checkpoints were written or dropped.
    pub(super) checkpoints_handled: u64,
    /// Whether a new checkpoint is needed now, so that old files can be deleted.
    pub(super) is_save_due: bool,
    /// Which files are damaged, and which values are missing.
    pub(super) condition: Condition,
    /// The entries that were recovered from damaged files since the last [`LogProgress::take`]. The
    /// learner must deliver them.
    pub(super) salvaged_entries: Vec<StoredEntry>,
    /// Whether so many entries are waiting for disk space that the learner must stop delivering.
    pub(super) must_pause_delivery: bool,
    /// `Some` if the learner must discard its state and load it again, with the reason.
    pub(super) reopen_reason: Option<ReopenReason>,
}

impl DiskState {
    /// Returns the state of a log that was just opened.
    pub(super) fn of(log: &LogFile<Segments>) -> Self {
        Self {
            slot: log.slot(),
            start: log.start().clone(),
            condition: log.condition(),
            ..Self::default()
        }
    }

    /// Records that the log begins at `start`, unless a later start is already known.
    pub(super) fn advance_log_start(&mut self, start: &LogStart) {
        if !start.is_before(&self.start) {
            self.start = start.clone();
        }
    }
}

impl LogProgress {
    /// Returns the initial progress, which is the state of `log` when it was opened.
    fn of(log: &LogFile<Segments>) -> Self {
        Self { disk: Mutex::new(DiskState::of(log)), ..Self::default() }
    }

    /// Completes when more was written since the last [`LogProgress::take`].
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns the state of the log on disk. The positions of new entries, and the entries
    /// recovered from damaged files, are moved out, so each is returned only once.
    pub(super) fn take(&self) -> DiskState {
        let mut disk = self.disk.lock();
        DiskState {
            marks: std::mem::take(&mut disk.marks),
            salvaged_entries: std::mem::take(&mut disk.salvaged_entries),
            start: disk.start.clone(),
            condition: disk.condition.clone(),
            ..*disk
        }
    }

    /// Returns whether the part of the log at the position `mark` has been deleted. This becomes
    /// true before the files disappear. So if a read fails while this is false, the file is really
    /// damaged.
    pub(super) fn is_deleted(&self, mark: Mark) -> bool {
        !self.disk.lock().start.has(mark)
    }

    /// The last deleted slot.
    pub(super) fn last_deleted_slot(&self) -> Slot {
        self.disk.lock().start.cut.slot
    }

    /// Updates the reported state, and wakes the learner's task.
    pub(super) fn update(&self, change: impl FnOnce(&mut DiskState)) {
        change(&mut self.disk.lock());
        self.changed.notify_one();
    }

    /// Returns the slot after which the log must be kept for other learners, and the bytes of disk
    /// space to keep free for a checkpoint.
    pub(super) fn retention_needs(&self) -> (Option<Slot>, u64) {
        *self.retention_needs.lock()
    }
}

/// The handle through which the learner's task talks to the thread that writes its log.
///
/// Calls wait while the write queue is full, so a slow disk stops the learner from taking more
/// input.
#[derive(Debug, Clone)]
pub(super) struct LogWriter {
    /// The queue of requests for the thread that writes the log.
    writes: mpsc::Sender<LogWrite>,
    /// Limits the bytes that wait in `writes`.
    budget: Arc<MemoryBudget>,
    /// How far the thread has written the log.
    progress: Arc<LogProgress>,
}

impl LogWriter {
    /// Starts the log's thread, which takes ownership of the directory and its log.
    pub(super) fn start(
        shared: &Arc<Shared>,
        directory: Directory,
        log: LogFile<Segments>,
        task: mpsc::WeakSender<Input<ToLearner, Call>>,
    ) -> anyhow::Result<Self> {
        let (sender, writes) = mpsc::channel(WRITES_WAITING_MAX);
        let budget = Budgets::of_process().log_queue.create();
        let write_queue = WriteQueue { writes, budget: budget.clone() };
        let progress = Arc::new(LogProgress::of(&log));
        let waker = LogThreadWaker { writes: sender.downgrade(), task, progress: progress.clone() };
        let thread = LogThread::new(shared.clone(), directory, progress.clone(), waker);
        let shared = shared.clone();
        let span = Span::current();
        let spawned = std::thread::Builder::new().name("log".to_owned()).spawn(move || {
            let _span = span.entered();
            let _guard = shared.failed.on_panic("log");
            if let Err(error) = thread.run(log, write_queue) {
                error!(%error, "the learner's disk failed");
                shared.failed.fail(error.context("write the learner's log"));
            }
        });
        spawned.context("start the log's thread")?;
        Ok(Self { writes: sender, budget, progress })
    }

    /// Returns the shared record of how far the log has been written.
    pub(super) fn progress(&self) -> Arc<LogProgress> {
        self.progress.clone()
    }

    /// Tells the log's thread to keep the slots after `slot` for other learners, and to reserve
    /// `keys_bytes` of space for a checkpoint.
    pub(super) fn set_retention_needs(&self, slot: Option<Slot>, keys_bytes: u64) {
        *self.progress.retention_needs.lock() = (slot, keys_bytes);
    }

    pub(super) async fn send_snapshot_part(&self, offset: u64, bytes: Bytes) {
        let permit = self.budget.take_owned(bytes.len()).await;
        self.send(LogWrite::Part(offset, bytes, permit)).await;
    }

    /// Sends a request to the log's thread and waits for the result. Returns `None` if the thread
    /// has stopped.
    pub(super) async fn send_and_await_reply<T>(
        self,
        write: impl FnOnce(oneshot::Sender<T>) -> LogWrite,
    ) -> Option<T> {
        let (reply, result) = oneshot::channel();
        self.send(write(reply)).await;
        result.await.ok()
    }

    /// Passes data that repairs the log, such as lost values from another learner, to the log's
    /// thread.
    pub(super) async fn send_repair_data(&self, supply: Supply) {
        let entries = if let Supply::Values(entries) = &supply { &entries[..] } else { &[] };
        let permit =
            self.budget.take_owned(entries.iter().map(|entry| entry.batch.len()).sum()).await;
        self.send(LogWrite::Supply(supply, permit)).await;
    }

    /// Queues delivered entries for writing. Waits at most [`QUEUE_MEMORY_WAIT_MAX`] for free
    /// memory in the queue, and then exceeds the memory limit.
    pub(super) async fn send_entries(&self, entries: Vec<Entry>) {
        let bytes = memory_bytes_of(&entries);
        let taken =
            tokio::time::timeout(QUEUE_MEMORY_WAIT_MAX, self.budget.take_owned(bytes)).await;
        let permit = taken.unwrap_or_else(|_| {
            let mut permit = self.budget.empty_permit();
            permit.grow(bytes);
            permit
        });
        self.send(LogWrite::Entries(entries, permit)).await;
    }

    /// Returns whether the queue's memory budget is exhausted, so that the learner must pause.
    pub(super) fn is_queue_memory_exhausted(&self) -> bool {
        self.budget.free_bytes() == 0
    }

    /// Queues `write` for the thread that writes the log. The request is dropped if that thread has
    /// stopped.
    pub(super) async fn send(&self, write: LogWrite) {
        if self.writes.send(write).await.is_err() {
            tracing::debug!("the log's thread has stopped");
        }
    }
}

/// Wakes the thread that writes the log. Background jobs use this, and so does the task that checks
/// files for damage. The senders are weak, so that they do not keep a stopped learner alive.
#[derive(Debug, Clone)]
pub(super) struct LogThreadWaker {
    /// The request queue of the thread that writes the log.
    writes: mpsc::WeakSender<LogWrite>,
    /// The inbox of the learner's task.
    task: mpsc::WeakSender<Input<ToLearner, Call>>,
    /// How far the thread has written the log.
    progress: Arc<LogProgress>,
}

impl FileOwner for LogThreadWaker {
    fn wake(&self) {
        // If the queue is full, the thread is awake anyway.
        if let Some(writes) = self.writes.upgrade() {
            drop(writes.try_send(LogWrite::Wake));
        }
    }

    async fn is_memory_intact(&self) -> bool {
        let checked = async {
            let (reply, keys) = oneshot::channel();
            self.task.upgrade()?.send(Input::Call(Call::Keys(false, reply))).await.ok()?;
            let keys = keys.await.ok()?.ok()?;
            tokio::task::spawn_blocking(move || keys.is_intact()).await.ok()
        };
        let is_wrong = checked.await == Some(false);
        if is_wrong {
            self.progress.update(|disk| disk.reopen_reason = Some(ReopenReason::WrongMemory));
        }
        !is_wrong
    }
}

/// Estimates the memory, in bytes, that `entries` occupy.
pub(super) fn memory_bytes_of(entries: &[Entry]) -> usize {
    let bytes = |Entry { delivered, .. }: &Entry| {
        ENTRY_OVERHEAD_BYTES + delivered.batch.len() + size_of_val(&delivered.deliveries[..])
    };
    entries.iter().map(bytes).sum()
}

/// The receiving end of the write queue, which the log's thread owns.
#[derive(Debug)]
pub(super) struct WriteQueue {
    /// The requests from the learner's task, in order.
    writes: mpsc::Receiver<LogWrite>,
    /// Accounts for the bytes that wait in `writes`.
    budget: Arc<MemoryBudget>,
}

impl WriteQueue {
    /// Blocks until a write request arrives, and then waits for [`WRITE_BATCHING_DELAY`] so that
    /// more writes share its sync. Returns `None` when the learner's task has exited.
    pub(super) fn wait_for_first_write(&mut self) -> Option<LogWrite> {
        let first = self.writes.blocking_recv()?;
        if !self.has_enough_bytes_for_sync() {
            std::thread::sleep(WRITE_BATCHING_DELAY);
        }
        Some(first)
    }

    /// Returns whether so many bytes are queued that a sync need not wait for more writes.
    fn has_enough_bytes_for_sync(&self) -> bool {
        self.budget.bytes_max() - self.budget.free_bytes() >= BYTES_PER_SYNC_TARGET
    }

    /// Returns the next queued write, unless the `bytes` collected so far are enough for one sync.
    pub(super) fn next_write_if_room(&mut self, bytes: usize) -> Option<LogWrite> {
        if bytes < BYTES_PER_SYNC_TARGET { self.writes.try_recv().ok() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use paxosd_storage::Identity;

    use super::*;
    use crate::learner::read::entry_of;

    fn new_write_queue() -> (mpsc::Sender<LogWrite>, WriteQueue) {
        let (sender, writes) = mpsc::channel(WRITES_WAITING_MAX);
        (sender, WriteQueue { writes, budget: Budgets::of_process().log_queue.create() })
    }

    /// Queues entries that take `bytes`.
    fn put(sender: &mpsc::Sender<LogWrite>, write_queue: &WriteQueue, bytes: usize) {
        let permit = write_queue.budget.try_take_owned(bytes);
        sender.try_send(LogWrite::Entries(Vec::new(), permit.unwrap())).unwrap();
    }

    fn permit(write: LogWrite) -> OwnedPermit {
        let LogWrite::Entries(_, permit) = write else { panic!("entries were sent") };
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
        assert_eq!(LogProgress::of(&store).take().slot, Slot::FIRST);
    }

    #[test]
    fn a_turn_takes_what_waits_until_it_has_enough() {
        let (sender, mut write_queue) = new_write_queue();
        for bytes in [1, BYTES_PER_SYNC_TARGET / 2, BYTES_PER_SYNC_TARGET / 2, 1] {
            put(&sender, &write_queue, bytes);
        }
        let first = permit(write_queue.wait_for_first_write().unwrap());
        let mut bytes = first.bytes();
        let mut turn = vec![first];
        while let Some(write) = write_queue.next_write_if_room(bytes) {
            turn.push(permit(write));
            bytes += turn.last().unwrap().bytes();
        }
        assert_eq!(turn.len(), 3, "the last one is left for the next turn");
        assert!(
            write_queue.next_write_if_room(0).is_some()
                && write_queue.next_write_if_room(0).is_none()
        );
    }

    #[test]
    fn a_turn_gathers_until_enough_waits() {
        let (sender, write_queue) = new_write_queue();
        put(&sender, &write_queue, BYTES_PER_SYNC_TARGET - 1);
        assert!(!write_queue.has_enough_bytes_for_sync());
        put(&sender, &write_queue, 1);
        assert!(write_queue.has_enough_bytes_for_sync());
    }

    #[test]
    fn a_batch_larger_than_the_budget_takes_all_of_it() {
        let (_, write_queue) = new_write_queue();
        let entry = |bytes| entry_of(1, vec![0; bytes].into());
        assert!((1000..2000).contains(&memory_bytes_of(&[entry(1000)])));
        let bytes = memory_bytes_of(&[entry(write_queue.budget.bytes_max())]);
        let _permit = write_queue.budget.try_take_owned(bytes).unwrap();
        assert!(write_queue.budget.free_bytes() == 0 && write_queue.has_enough_bytes_for_sync());
    }
}
