//! The thread that owns a learner's log. It appends the entries that the learner's task sends,
//! loads snapshots from other learners, and starts the background jobs.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use anyhow::Context as _;
use paxosd_core::paxos::codec::snapshot::Snapshot;
use paxosd_core::paxos::journal::{JournalError, StorageError};
use paxosd_core::paxos::log_file::{
    BackgroundJob, Condition, LogFile, ReadAt, Reception, Retention, Supply, Transfer, Unpacked,
    WrongMemory,
};
use paxosd_core::types::Slot;
use paxosd_http::budget::OwnedPermit;
use paxosd_storage::{
    Directory, DiskError, Incoming, Segments, free_bytes, has_quarantined_state,
    quarantined_snapshot,
};
use paxosd_survey::files::NAMED_MAX;
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, warn};

use super::background_jobs::BackgroundJobs;
use super::log_writer::{
    DiskState, LogProgress, LogThreadWaker, LogWrite, ReopenReason, TransferCheck, WriteQueue,
};
use super::opening::{LoadedState, open_log};
use super::unwritten::UnwrittenEntries;
use crate::clock::Jumps;
use crate::disk::{self, FileOwner as _, ScrubRequest, SpaceReporter};
use crate::{Shared, send_reply};

type Log = LogFile<Segments>;

/// The state of the thread that writes a learner's log. The log itself is not a field: the methods
/// pass it by value, because a failed write consumes it.
pub(super) struct LogThread {
    /// The state that all tasks of this node share.
    shared: Arc<Shared>,
    /// Reports to the learner's task how far the log has been written.
    progress: Arc<LogProgress>,
    /// Lets a background job wake this thread when the job is done.
    waker: LogThreadWaker,
    /// Requests from the scrubber, which checks the learner's files for damage in the background.
    scrub_requests: mpsc::Receiver<ScrubRequest>,
    directory_path: PathBuf,
    /// Reports the free disk space, and whether the disk is full.
    space_reporter: SpaceReporter,
    /// Runs checkpoints, deletions and repairs on another thread, one at a time.
    jobs: BackgroundJobs,
    /// The delivered entries that are not on disk yet. On a full disk, they wait here.
    unwritten: UnwrittenEntries,
    /// The memory permits of the write requests that will share the next sync.
    write_permits: Vec<OwnedPermit>,
    /// A requested checkpoint that cannot start yet, because another background job is running or
    /// the slots that it covers are not on disk.
    waiting_checkpoint: Option<Snapshot>,
    /// How many checkpoints the learner has requested.
    checkpoints_requested: u64,
    /// How many of the requested checkpoints were written or dropped.
    checkpoints_handled: u64,
    /// The file that receives another learner's snapshot. It is `None` during a transfer if the
    /// disk has no space for it.
    incoming_snapshot_file: Option<Incoming>,
    /// Tracks the snapshot that another learner is sending, from its first part until its integrity
    /// is checked.
    snapshot_reception: Option<Reception>,
    /// The last reported condition of the log's files: which are damaged, and which values are
    /// missing.
    reported_condition: Condition,
    /// Detects jumps of the wall clock, so that a wrong time does not delete values as too old.
    clock_jumps: Jumps,
    /// How many times a checkpoint or snapshot that was quarantined as damaged has been found
    /// readable again. The log is reopened only when this count is a power of two.
    quarantine_readable_count: u32,
}

impl LogThread {
    pub(super) fn new(
        shared: Arc<Shared>,
        directory: Directory,
        progress: Arc<LogProgress>,
        waker: LogThreadWaker,
    ) -> Self {
        let path = directory.path().to_owned();
        let reader = directory.reader();
        Self {
            scrub_requests: disk::start_scrubber(&shared, &directory, waker.clone()),
            shared,
            progress,
            waker,
            space_reporter: SpaceReporter::new(path.clone()),
            directory_path: path,
            jobs: BackgroundJobs::new(directory, reader),
            unwritten: UnwrittenEntries::default(),
            write_permits: Vec::new(),
            waiting_checkpoint: None,
            checkpoints_requested: 0,
            checkpoints_handled: 0,
            incoming_snapshot_file: None,
            snapshot_reception: None,
            reported_condition: Condition::default(),
            clock_jumps: Jumps::default(),
            quarantine_readable_count: 0,
        }
    }

    /// Handles the queued write requests in batches, with one sync per batch, until the learner's
    /// task has exited.
    pub(super) fn run(mut self, mut log: Log, mut write_queue: WriteQueue) -> anyhow::Result<()> {
        self.report_file_condition(&log);
        while let Some(first) = write_queue.wait_for_first_write() {
            let mut next = Some(first);
            let mut bytes = 0;
            while let Some(write) = next {
                let earlier_permits = self.write_permits.len();
                log = self.handle_write(log, write, &mut write_queue)?;
                bytes += self
                    .write_permits
                    .iter()
                    .skip(earlier_permits)
                    .map(OwnedPermit::bytes)
                    .sum::<usize>();
                next = write_queue.next_write_if_room(bytes);
            }
            let done = self.jobs.take_finished_job();
            self.apply_job_result(&mut log, done)?;
            self.handle_scrub_requests(&mut log);
            log = self.append_unwritten_entries(log)?.settle()?;
            self.report_and_start_due_job(&mut log)?;
        }
        Ok(())
    }

    /// Carries out one request from the learner's task, and returns the log.
    fn handle_write(
        &mut self,
        mut log: Log,
        write: LogWrite,
        write_queue: &mut WriteQueue,
    ) -> anyhow::Result<Log> {
        match write {
            LogWrite::Entries(entries, permit) => {
                self.unwritten.entries.extend(entries);
                self.write_permits.push(permit);
            }
            LogWrite::Epoch(epoch) => {
                self.unwritten.epoch = Some(epoch);
                log = self.unwritten.write_epoch(log)?;
            }
            LogWrite::Checkpoint(snapshot) => {
                assert!(
                    self.checkpoints_requested == self.checkpoints_handled,
                    "the learner waits until a checkpoint is written"
                );
                self.waiting_checkpoint = Some(snapshot);
                self.checkpoints_requested += 1;
            }
            LogWrite::Part(offset, bytes, permit) => {
                match self.store_snapshot_part(&log, offset, &bytes) {
                    Err(DiskError::Full { .. }) => self.drop_snapshot_parts(),
                    kept => kept?,
                }
                self.write_permits.push(permit);
            }
            LogWrite::DropParts => self.drop_snapshot_parts(),
            LogWrite::Check(slot, reply) => {
                send_reply(reply, self.check_received_snapshot(&mut log, slot));
            }
            LogWrite::Unpack(transfer, old_keys, reply) => {
                self.cancel_job(&mut log)?;
                drop(old_keys);
                send_reply(reply, self.unpack_received_snapshot(&mut log, &transfer));
            }
            LogWrite::Restore(snapshot) => {
                log = self.continue_after_snapshot(log, snapshot, write_queue)?;
            }
            LogWrite::Supply(supply, permit) => {
                if supply == Supply::Stuck
                    && let Some(why) = self.reason_to_reopen(&log)
                {
                    self.progress.update(|progress| progress.reopen_reason = Some(why));
                }
                log.supply(supply);
                self.write_permits.push(permit);
            }
            LogWrite::Reopen(why, old_keys, reply) => {
                self.cancel_job(&mut log)?;
                drop((self.append_unwritten_entries(log)?, old_keys));
                log = self.reopen(why, reply)?;
            }
            LogWrite::Barrier(reply) => send_reply(reply, ()),
            LogWrite::Wake => {}
        }
        Ok(log)
    }

    /// Returns a reason to reopen the log if a checkpoint or snapshot that was quarantined as
    /// damaged has become readable again.
    ///
    /// Reopening may not help, so it is tried only the first, second, fourth, eighth, ... time that
    /// the state is found readable.
    fn reason_to_reopen(&mut self, log: &Log) -> Option<ReopenReason> {
        let why = if has_quarantined_state(&self.directory_path) {
            ReopenReason::Readable
        } else {
            let quarantined = quarantined_snapshot(&self.directory_path, log.slot())?;
            log.is_outdated_by(&quarantined).then_some(ReopenReason::Outdated)?
        };
        self.quarantine_readable_count += 1;
        self.quarantine_readable_count.is_power_of_two().then_some(why)
    }

    /// Appends a part of another learner's snapshot to the incoming file. Offset 0 begins a new
    /// transfer.
    fn store_snapshot_part(
        &mut self,
        log: &Log,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), DiskError> {
        if offset == 0 {
            self.incoming_snapshot_file = Some(Incoming::begin(&self.directory_path)?);
            self.snapshot_reception = Some(Reception::beside(self.progress.retention_needs().1));
        }
        let Some(incoming) = &mut self.incoming_snapshot_file else { return Ok(()) };
        if self.snapshot_reception.as_mut().is_some_and(|reception| reception.add(bytes)) {
            incoming.add(bytes)?;
        }
        if offset == 0 {
            let skipped_range = log.needless_bytes(&reader_of(incoming));
            incoming.skipped_range = skipped_range.unwrap_or_default();
        }
        Ok(())
    }

    /// Discards the parts of another learner's snapshot that have been received so far.
    fn drop_snapshot_parts(&mut self) {
        self.incoming_snapshot_file = None;
        self.snapshot_reception = None;
    }

    /// Checks the data received from another learner, which should contain the snapshot at `slot`.
    /// Discards the data unless it is intact and there is disk space to load it.
    fn check_received_snapshot(&mut self, log: &mut Log, slot: Slot) -> TransferCheck {
        let Some(reception) = self.snapshot_reception.take() else { return TransferCheck::NoSpace };
        let can_write_log = self.unwritten.epoch.is_none() && log.has_space_to_restore();
        let fits = |incoming: &Incoming| {
            // Unpacking copies the received file, so its data is on the disk twice. If the file can
            // shrink while it is unpacked, at most two segments' worth of data is stored twice.
            let freed_in_steps = 2 * self.shared.config().journal.segment_bytes;
            let stored_twice_max = if incoming.can_shrink() { freed_in_steps } else { u64::MAX };
            let unwritten = reception.bytes() - incoming.bytes();
            can_write_log
                && unwritten + incoming.bytes().min(stored_twice_max)
                    < free_bytes(&self.directory_path)
        };
        let Some(incoming) = self.incoming_snapshot_file.take().filter(fits) else {
            return TransferCheck::NoSpace;
        };
        if let Some(newer) = reception.newer_format() {
            return TransferCheck::Newer(newer);
        }
        let Some(transfer) = reception.check(slot, &reader_of(&incoming), &incoming.skipped_range)
        else {
            return TransferCheck::Damaged;
        };
        self.incoming_snapshot_file = Some(incoming);
        TransferCheck::Intact(transfer)
    }

    /// Loads the snapshot that another learner has sent. Returns `None` on failure.
    fn unpack_received_snapshot(&mut self, log: &mut Log, transfer: &Transfer) -> Option<Unpacked> {
        let incoming = self.incoming_snapshot_file.take()?;
        let consume = |offset, length| {
            incoming.free_before(offset);
            reader_of(&incoming)(offset, length)
        };
        let unpacked = log.unpack(self.jobs.directory(), transfer, &consume);
        let unpacked =
            unpacked.inspect_err(|error| warn!(%error, "cannot load the snapshot")).ok()?;
        self.report_file_condition(log);
        self.progress.update(|progress| progress.advance_log_start(&unpacked.start));
        Some(unpacked)
    }

    /// Makes the log continue after another learner's `snapshot`.
    fn continue_after_snapshot(
        &mut self,
        log: Log,
        snapshot: Snapshot,
        write_queue: &mut WriteQueue,
    ) -> anyhow::Result<Log> {
        // The snapshot covers all entries that are still unwritten.
        self.unwritten.entries.clear();
        let directory = self.jobs.directory();
        let now_ms = self.shared.clock.unix_ms();
        // A learner normally keeps a second copy of its only snapshot on disk. Skip that copy here,
        // because the sending learner still has one.
        let restored = directory.with_one_copy(|files| log.restore(files, &snapshot, now_ms));
        drop(snapshot);
        if matches!(&restored, Err(JournalError::Storage { source, .. }) if is_disk_full(source)) {
            // The snapshot did not fit, so the files still hold the old state, and the learner must
            // go back to that state. Discard all writes until the learner asks to reopen the log.
            self.progress
                .update(|progress| progress.reopen_reason = Some(ReopenReason::FailedTransfer));
            while let Some(write) = write_queue.wait_for_first_write() {
                if let LogWrite::Barrier(reply) = write {
                    send_reply(reply, ());
                } else if let LogWrite::Reopen(why, keys, reply) = write {
                    drop(keys);
                    return self.reopen(why, reply);
                }
            }
        }
        let log = restored?;
        // Report the ranges of missing values first: the learner must know of them before it
        // reports the slot as stored.
        self.report_file_condition(&log);
        self.progress.update(|progress| {
            progress.slot = log.slot();
            progress.marks.clear();
            progress.advance_log_start(log.start());
        });
        Ok(log)
    }

    /// Opens the log again, after preparing the directory as `why` requires, and sends the loaded
    /// state to the learner's task.
    fn reopen(
        &mut self,
        why: ReopenReason,
        reply: oneshot::Sender<Box<LoadedState>>,
    ) -> anyhow::Result<Log> {
        let shared = &self.shared;
        let directory = self.jobs.directory();
        match why {
            ReopenReason::FailedTransfer | ReopenReason::Readable => {}
            ReopenReason::Outdated => directory.drop_state()?,
            ReopenReason::WrongMemory => {
                disk::report_damage(shared, format!("{WrongMemory}; loading them again"));
            }
            ReopenReason::Outvoted => {
                let folder = disk::retry_while_disk_full(|| directory.quarantine_outvoted_state())?;
                let text = format!(
                    "other learners have another state; taking theirs, and keeping this one in {}",
                    folder.display()
                );
                disk::report_damage(shared, text);
            }
        }
        let (log, loaded) = open_log(shared, directory)?;
        self.unwritten = UnwrittenEntries::default();
        self.drop_snapshot_parts();
        self.checkpoints_requested = 0;
        self.checkpoints_handled = 0;
        self.reported_condition.repaired = 0;
        self.progress.update(|progress| *progress = DiskState::of(&log));
        send_reply(reply, Box::new(loaded));
        Ok(log)
    }

    /// Writes and syncs as many unwritten entries as fit on the disk. Then releases the memory
    /// permits of the write requests handled so far.
    fn append_unwritten_entries(&mut self, mut log: Log) -> Result<Log, JournalError> {
        // On a full disk, do not append while a background job runs: the job needs the little space
        // that is kept free.
        if self.jobs.is_idle() || !self.space_reporter.is_full() {
            let started = Instant::now();
            let waiting = self.unwritten.entries.len();
            let marks;
            (log, marks) = self.unwritten.write(log)?;
            if let written @ 1.. = waiting - self.unwritten.entries.len() {
                self.shared.metrics.journal_turn(started.elapsed(), written);
                self.progress.update(|progress| {
                    progress.slot = log.slot();
                    progress.marks.extend(marks);
                });
            }
        }
        self.write_permits.clear();
        Ok(log)
    }

    /// Handles the queued requests of the scrubber, which checks the files for damage: it asks what
    /// to check, and reports damaged files.
    fn handle_scrub_requests(&mut self, log: &mut Log) {
        while let Ok(request) = self.scrub_requests.try_recv() {
            match request {
                ScrubRequest::Checks(reply) => send_reply(reply, log.checks()),
                ScrubRequest::Damage(file, reply) => {
                    let is_new = log.on_damage(file);
                    self.report_file_condition(log);
                    send_reply(reply, is_new);
                }
            }
        }
    }

    /// If the damaged files or the missing values have changed, reports them to the learner and to
    /// operators.
    fn report_file_condition(&mut self, log: &Log) {
        let condition = log.condition();
        if condition == self.reported_condition {
            return;
        }
        disk::report_repaired_files(
            &self.shared,
            condition.repaired.saturating_sub(self.reported_condition.repaired),
        );
        self.progress.update(|progress| progress.condition = condition.clone());
        let holes = condition.holes.iter().map(|hole| [hole.start().get(), hole.end().get()]);
        let mut report = self.shared.disk.report();
        report.set_damaged(condition.damaged.iter());
        report.missing = holes.clone().take(NAMED_MAX).collect();
        report.missing_count = holes.map(|[first, last]| last + 1 - first).sum();
        report.has_aside = condition.has_aside;
        self.reported_condition = condition;
    }

    /// Cancels the running background job, and drops a waiting checkpoint. Both may hold a copy of
    /// the old key-value store, whose memory the caller wants to free.
    fn cancel_job(&mut self, log: &mut Log) -> anyhow::Result<()> {
        let done = self.jobs.cancel();
        self.waiting_checkpoint = None;
        self.apply_job_result(log, done)
    }

    /// Applies the result of a background job to the log, if a job has ended.
    fn apply_job_result(
        &mut self,
        log: &mut Log,
        done: Result<Option<BackgroundJob>, StorageError>,
    ) -> anyhow::Result<()> {
        if self.jobs.is_idle() && self.waiting_checkpoint.is_none() {
            self.checkpoints_handled = self.checkpoints_requested;
        }
        match done.inspect_err(|_| log.abandon_chore()) {
            Ok(None) => {}
            Ok(Some(job)) => {
                log.finish_chore(job);
                // Publish the log's new first slot before the next write or job deletes the old
                // files. A reader that finds a file missing can then tell a deletion from damage.
                self.progress.update(|progress| {
                    progress.advance_log_start(log.start());
                    progress.salvaged_entries.extend(log.take_salvaged());
                });
            }
            Err(error) if is_disk_full(&error) => {
                debug!(%error, "a background job waits for disk space");
            }
            Err(error) if error.cause::<WrongMemory>().is_some() => {
                self.progress
                    .update(|progress| progress.reopen_reason = Some(ReopenReason::WrongMemory));
            }
            Err(error) if error.cause::<JournalError>().is_some() => {
                warn!(%error, "cannot move old values; checking all files");
                self.shared.disk.scrub_now();
            }
            Err(error) => return Err(error).context("maintain the learner's log"),
        }
        Ok(())
    }

    /// Reports the free disk space and any damage to the log's files, and starts the next
    /// background job if one is due.
    fn report_and_start_due_job(&mut self, log: &mut Log) -> anyhow::Result<()> {
        let (held, keys_bytes) = self.progress.retention_needs();
        log.hold(held);
        self.space_reporter
            .update(&self.shared, log.bytes_in_use(), |free| log.space(free, keys_bytes));
        let value_file_bytes: u64 = log.start().volumes.iter().map(|file| file.bytes).sum();
        self.progress.log_bytes.store(log.bytes_in_use() + value_file_bytes, Ordering::Relaxed);
        self.shared.disk.report().repair_lacks_bytes = log.repair_lacks_bytes();
        let (retention, now_ms) = self.retention_and_unix_ms();
        let mut next = None;
        if self.jobs.can_start_job() {
            // Run deletions first, so that they free space before a checkpoint needs it.
            next = log.next_chore(retention, now_ms);
            if let Some(snapshot) = self
                .waiting_checkpoint
                .take_if(|snapshot| next.is_none() && snapshot.slot() <= log.slot())
            {
                next = log.checkpoint_chore(&snapshot, retention, now_ms);
                self.checkpoints_handled += u64::from(next.is_none());
            }
        } else if self.jobs.is_idle() {
            next = log.tidy_chore();
        }
        self.report_file_condition(log);
        self.progress.update(|progress| {
            progress.is_save_due = log.is_save_due(retention, now_ms);
            progress.must_pause_delivery = self.unwritten.is_over_limit();
            progress.checkpoints_handled = self.checkpoints_handled;
        });
        next.map_or(Ok(()), |job| self.start_job(log, job))
    }

    /// Starts a background job. First reserves the space that deleting old slots needs, because a
    /// checkpoint can take the last free block of the disk.
    fn start_job(&mut self, log: &Log, job: BackgroundJob) -> anyhow::Result<()> {
        if let Err(error) = self.jobs.directory().reserve_next_start(log.start()) {
            debug!(%error, "cannot reserve space for deleting old slots");
        }
        let waker = self.waker.clone();
        self.jobs.begin(job, move || waker.wake())
    }

    /// Returns the retention limits, and the wall-clock time in milliseconds since 1970. The age
    /// limit is suspended after the clock has jumped, because the time may be wrong.
    fn retention_and_unix_ms(&mut self) -> (Retention, u64) {
        let config = self.shared.config();
        let now_ms = self.shared.clock.unix_ms();
        let is_steady = self.clock_jumps.is_steady(self.shared.clock.now(), now_ms);
        let limit = |setting: u64| (setting > 0).then_some(setting);
        let hours = limit(config.learner.retain_hours).filter(|_| is_steady);
        let retention = Retention {
            values: limit(config.learner.retain_values),
            bytes: limit(config.learner.retain_bytes),
            age_ms: hours.map(|hours| hours * 3_600_000),
        };
        (retention, now_ms)
    }
}

/// Returns whether `error` only means that a new file did not fit. That is recoverable, while after
/// any other error the content of the disk is unknown.
fn is_disk_full(error: &StorageError) -> bool {
    matches!(error.cause(), Some(DiskError::Full { .. }))
}

/// Returns a function that reads byte ranges of the received snapshot data.
fn reader_of(incoming: &Incoming) -> impl ReadAt {
    |offset, length| incoming.read(offset, length).map_err(StorageError::from)
}
