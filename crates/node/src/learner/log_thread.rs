//! The thread that owns a learner's log. It appends the entries that the learner's task sends,
//! loads snapshots from other learners, and starts the background jobs.

use std::path::PathBuf;
use std::sync::Arc;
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
use super::log_writer::{Backlog, Checked, DiskState, LogWrite, Progress, Reopening, Waker};
use super::opening::{Loaded, open};
use super::unwritten::Unwritten;
use crate::clock::Jumps;
use crate::disk::{self, FileOwner as _, ScrubRequest, SpaceReporter};
use crate::{Shared, send_reply};

type Log = LogFile<Segments>;

/// The state of the log's thread, except for the log itself. The log is passed by value, because a
/// failed write consumes it.
pub(super) struct LogThread {
    shared: Arc<Shared>,
    progress: Arc<Progress>,
    waker: Waker,
    scrub_requests: mpsc::Receiver<ScrubRequest>,
    path: PathBuf,
    space: SpaceReporter,
    jobs: BackgroundJobs,
    unwritten: Unwritten,
    /// The memory permits of the writes in the current turn.
    permits: Vec<OwnedPermit>,
    /// A checkpoint that waits for the running job to end, or for its slots to be written.
    checkpoint: Option<Snapshot>,
    /// How many checkpoints the learner has requested.
    checkpoints_requested: u64,
    /// How many of the requested checkpoints were written or dropped.
    checkpoints_handled: u64,
    /// The file that receives another learner's snapshot. It is `None` during a transfer if the
    /// disk has no space for it.
    incoming: Option<Incoming>,
    /// Tracks the transfer of another learner's snapshot, from its first part until it is checked.
    reception: Option<Reception>,
    /// The condition of the files that was last reported.
    reported: Condition,
    jumps: Jumps,
    /// How many times the files that were quarantined as damaged were found to be readable again.
    found_readable: u32,
}

impl LogThread {
    pub(super) fn new(
        shared: Arc<Shared>,
        directory: Directory,
        progress: Arc<Progress>,
        waker: Waker,
    ) -> Self {
        let path = directory.path().to_owned();
        let reader = directory.reader();
        Self {
            scrub_requests: disk::start_scrubber(&shared, &directory, waker.clone()),
            shared,
            progress,
            waker,
            space: SpaceReporter::new(path.clone()),
            path,
            jobs: BackgroundJobs::new(directory, reader),
            unwritten: Unwritten::default(),
            permits: Vec::new(),
            checkpoint: None,
            checkpoints_requested: 0,
            checkpoints_handled: 0,
            incoming: None,
            reception: None,
            reported: Condition::default(),
            jumps: Jumps::default(),
            found_readable: 0,
        }
    }

    /// Handles the queued writes in turns, with one sync per turn, until the learner's task has
    /// exited.
    pub(super) fn run(mut self, mut log: Log, mut backlog: Backlog) -> anyhow::Result<()> {
        self.report(&log);
        while let Some(first) = backlog.first() {
            let mut next = Some(first);
            let mut bytes = 0;
            while let Some(write) = next {
                let earlier_permits = self.permits.len();
                log = self.handle_write(log, write, &mut backlog)?;
                bytes += self
                    .permits
                    .iter()
                    .skip(earlier_permits)
                    .map(OwnedPermit::bytes)
                    .sum::<usize>();
                next = backlog.next(bytes);
            }
            let done = self.jobs.take_done();
            self.end_job(&mut log, done)?;
            self.serve_scrubber(&mut log);
            log = self.append(log)?.settle()?;
            self.begin_job(&mut log)?;
        }
        Ok(())
    }

    fn handle_write(
        &mut self,
        mut log: Log,
        write: LogWrite,
        backlog: &mut Backlog,
    ) -> anyhow::Result<Log> {
        match write {
            LogWrite::Entries(entries, permit) => {
                self.unwritten.entries.extend(entries);
                self.permits.push(permit);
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
                self.checkpoint = Some(snapshot);
                self.checkpoints_requested += 1;
            }
            LogWrite::Part(offset, bytes, permit) => {
                match self.keep_part(&log, offset, &bytes) {
                    Err(DiskError::Full { .. }) => self.drop_parts(),
                    kept => kept?,
                }
                self.permits.push(permit);
            }
            LogWrite::DropParts => self.drop_parts(),
            LogWrite::Check(slot, reply) => send_reply(reply, self.check(&mut log, slot)),
            LogWrite::Unpack(transfer, old_keys, reply) => {
                self.cancel_job(&mut log)?;
                drop(old_keys);
                send_reply(reply, self.unpack(&mut log, &transfer));
            }
            LogWrite::Restore(snapshot) => log = self.restore(log, snapshot, backlog)?,
            LogWrite::Supply(supply, permit) => {
                if supply == Supply::Stuck
                    && let Some(why) = self.reason_to_reopen(&log)
                {
                    self.progress.update(|progress| progress.reopening = Some(why));
                }
                log.supply(supply);
                self.permits.push(permit);
            }
            LogWrite::Reopen(why, old_keys, reply) => {
                self.cancel_job(&mut log)?;
                drop((self.append(log)?, old_keys));
                log = self.reopen(why, reply)?;
            }
            LogWrite::Barrier(reply) => send_reply(reply, ()),
            LogWrite::Wake => {}
        }
        Ok(log)
    }

    /// Returns a reason to reopen the log, if a state that was quarantined as damaged can be read
    /// again.
    ///
    /// Reopening may not help, so it is tried only the first, second, fourth, eighth, ... time that
    /// the state is found readable.
    fn reason_to_reopen(&mut self, log: &Log) -> Option<Reopening> {
        let why = if has_quarantined_state(&self.path) {
            Reopening::Readable
        } else {
            let quarantined = quarantined_snapshot(&self.path, log.slot())?;
            log.is_outdated_by(&quarantined).then_some(Reopening::Outdated)?
        };
        self.found_readable += 1;
        self.found_readable.is_power_of_two().then_some(why)
    }

    /// Appends a part of another learner's snapshot to the incoming file. Offset 0 begins a new
    /// transfer.
    fn keep_part(&mut self, log: &Log, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        if offset == 0 {
            self.incoming = Some(Incoming::begin(&self.path)?);
            self.reception = Some(Reception::beside(self.progress.needs().1));
        }
        let Some(incoming) = &mut self.incoming else { return Ok(()) };
        if self.reception.as_mut().is_some_and(|reception| reception.add(bytes)) {
            incoming.add(bytes)?;
        }
        if offset == 0 {
            let skipped_range = log.needless_bytes(&read(incoming));
            incoming.skipped_range = skipped_range.unwrap_or_default();
        }
        Ok(())
    }

    fn drop_parts(&mut self) {
        self.incoming = None;
        self.reception = None;
    }

    /// Checks the received transfer, which should contain the snapshot at `slot`. Drops the
    /// transfer unless it is intact and there is space to load it.
    fn check(&mut self, log: &mut Log, slot: Slot) -> Checked {
        let Some(reception) = self.reception.take() else { return Checked::NoSpace };
        let can_write_log = self.unwritten.epoch.is_none() && log.has_space_to_restore();
        let fits = |incoming: &Incoming| {
            // While it is unpacked, the incoming data exists twice. If its file can be freed step
            // by step, that overlap is at most two segments.
            let freed_in_steps = 2 * self.shared.config().journal.segment_bytes;
            let stored_twice_max = if incoming.can_shrink() { freed_in_steps } else { u64::MAX };
            let unwritten = reception.bytes() - incoming.bytes();
            can_write_log
                && unwritten + incoming.bytes().min(stored_twice_max) < free_bytes(&self.path)
        };
        let Some(incoming) = self.incoming.take().filter(fits) else { return Checked::NoSpace };
        let Some(transfer) = reception.check(slot, &read(&incoming), &incoming.skipped_range)
        else {
            return Checked::Damaged;
        };
        self.incoming = Some(incoming);
        Checked::Intact(transfer)
    }

    fn unpack(&mut self, log: &mut Log, transfer: &Transfer) -> Option<Unpacked> {
        let incoming = self.incoming.take()?;
        let consume = |offset, length| {
            incoming.free_before(offset);
            read(&incoming)(offset, length)
        };
        let unpacked = log.unpack(self.jobs.directory(), transfer, &consume);
        let unpacked =
            unpacked.inspect_err(|error| warn!(%error, "cannot load the snapshot")).ok()?;
        self.report(log);
        self.progress.update(|progress| progress.begin_at(&unpacked.start));
        Some(unpacked)
    }

    /// Makes the log continue after another learner's `snapshot`.
    fn restore(
        &mut self,
        log: Log,
        snapshot: Snapshot,
        backlog: &mut Backlog,
    ) -> anyhow::Result<Log> {
        // The snapshot covers all entries that are still unwritten.
        self.unwritten.entries.clear();
        let directory = self.jobs.directory();
        let now_ms = self.shared.clock.unix_ms();
        // Write only one copy of the snapshot, because the sending learner has a second one.
        let restored = directory.with_one_copy(|files| log.restore(files, &snapshot, now_ms));
        drop(snapshot);
        if matches!(&restored, Err(JournalError::Storage { source, .. }) if is_full(source)) {
            // The files still hold the old state, so the learner must return to it. Discard all
            // writes until the learner asks to reopen the log.
            self.progress.update(|progress| progress.reopening = Some(Reopening::FailedTransfer));
            while let Some(write) = backlog.first() {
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
        self.report(&log);
        self.progress.update(|progress| {
            progress.slot = log.slot();
            progress.marks.clear();
            progress.begin_at(log.start());
        });
        Ok(log)
    }

    /// Opens the log again, after preparing the directory as `why` requires, and sends the loaded
    /// state to the learner's task.
    fn reopen(
        &mut self,
        why: Reopening,
        reply: oneshot::Sender<Box<Loaded>>,
    ) -> anyhow::Result<Log> {
        let shared = &self.shared;
        let directory = self.jobs.directory();
        match why {
            Reopening::FailedTransfer | Reopening::Readable => {}
            Reopening::Outdated => directory.drop_state()?,
            Reopening::WrongMemory => {
                disk::note_damage(
                    shared,
                    format!("{}; loading them again", WrongMemory::default()),
                );
            }
            Reopening::Outvoted => {
                let folder = disk::retry_while_disk_full(|| directory.quarantine_outvoted_state())?;
                let text = format!(
                    "most learners have another state; taking theirs, and keeping this one in {}",
                    folder.display()
                );
                disk::note_damage(shared, text);
            }
        }
        let (log, loaded) = open(shared, directory)?;
        self.unwritten = Unwritten::default();
        self.drop_parts();
        self.checkpoints_requested = 0;
        self.checkpoints_handled = 0;
        self.reported.repaired = 0;
        self.progress.update(|progress| *progress = DiskState::of(&log));
        send_reply(reply, Box::new(loaded));
        Ok(log)
    }

    /// Writes and syncs as many unwritten entries as fit, and releases this turn's memory permits.
    fn append(&mut self, mut log: Log) -> Result<Log, JournalError> {
        // On a full disk, leave the reserved space to the running job.
        if self.jobs.is_idle() || !self.space.is_full() {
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
        self.permits.clear();
        Ok(log)
    }

    fn serve_scrubber(&mut self, log: &mut Log) {
        while let Ok(request) = self.scrub_requests.try_recv() {
            match request {
                ScrubRequest::Checks(reply) => send_reply(reply, log.checks()),
                ScrubRequest::Damage(file, reply) => {
                    let is_new = log.on_damage(file);
                    self.report(log);
                    send_reply(reply, is_new);
                }
            }
        }
    }

    /// Reports the condition of the files to the learner and to operators, if it has changed.
    fn report(&mut self, log: &Log) {
        let condition = log.condition();
        if condition == self.reported {
            return;
        }
        disk::note_repaired(
            &self.shared,
            condition.repaired.saturating_sub(self.reported.repaired),
        );
        self.progress.update(|progress| progress.condition = condition.clone());
        let holes = condition.holes.iter().map(|hole| [hole.start().get(), hole.end().get()]);
        let mut report = self.shared.disk.report();
        report.set_damaged(condition.damaged.iter());
        report.missing = holes.clone().take(NAMED_MAX).collect();
        report.missing_count = holes.map(|[first, last]| last + 1 - first).sum();
        report.has_aside = condition.has_aside;
        self.reported = condition;
    }

    /// Cancels the running job and drops a waiting checkpoint, either of which could keep the old
    /// keys in memory.
    fn cancel_job(&mut self, log: &mut Log) -> anyhow::Result<()> {
        let done = self.jobs.cancel();
        self.checkpoint = None;
        self.end_job(log, done)
    }

    /// Applies the result of a background job to the log, if a job has ended.
    fn end_job(
        &mut self,
        log: &mut Log,
        done: Result<Option<BackgroundJob>, StorageError>,
    ) -> anyhow::Result<()> {
        if self.jobs.is_idle() && self.checkpoint.is_none() {
            self.checkpoints_handled = self.checkpoints_requested;
        }
        match done.inspect_err(|_| log.abandon_chore()) {
            Ok(None) => {}
            Ok(Some(job)) => {
                log.finish_chore(job);
                // Publish the log's new start now. The next write or job deletes files, and a
                // reader that finds a file missing must be able to tell a deletion from damage.
                self.progress.update(|progress| {
                    progress.begin_at(log.start());
                    progress.salvaged.extend(log.take_salvaged());
                });
            }
            Err(error) if is_full(&error) => {
                debug!(%error, "a background job waits for disk space");
            }
            Err(error) if error.cause::<WrongMemory>().is_some() => {
                self.progress.update(|progress| progress.reopening = Some(Reopening::WrongMemory));
            }
            Err(error) if error.cause::<JournalError>().is_some() => {
                warn!(%error, "cannot move old values; checking all files");
                self.shared.disk.scrub_now();
            }
            Err(error) => return Err(error).context("maintain the learner's log"),
        }
        Ok(())
    }

    /// Reports the free space and the log's condition, and starts the next background job if one is
    /// due.
    fn begin_job(&mut self, log: &mut Log) -> anyhow::Result<()> {
        let (held, keys_bytes) = self.progress.needs();
        log.hold(held);
        self.space.update(&self.shared, log.bytes_in_use(), |free| log.space(free, keys_bytes));
        self.shared.disk.report().repair_lacks_bytes = log.repair_lacks_bytes();
        let (retention, now_ms) = self.retention_now();
        let mut next = None;
        if self.jobs.is_ready() {
            // Run deletions first, so that they free space before a checkpoint needs it.
            next = log.next_chore(retention, now_ms);
            if let Some(snapshot) =
                self.checkpoint.take_if(|snapshot| next.is_none() && snapshot.slot() <= log.slot())
            {
                next = log.checkpoint_chore(&snapshot, retention, now_ms);
                self.checkpoints_handled += u64::from(next.is_none());
            }
        } else if self.jobs.is_idle() {
            next = log.tidy_chore();
        }
        self.report(log);
        self.progress.update(|progress| {
            progress.is_save_due = log.is_save_due(retention, now_ms);
            progress.is_paused = self.unwritten.is_over_limit();
            progress.checkpoints = self.checkpoints_handled;
        });
        let waker = self.waker.clone();
        next.map_or(Ok(()), |job| self.jobs.begin(job, move || waker.wake()))
    }

    /// Returns the retention limits, and the wall-clock time in milliseconds since 1970. The age
    /// limit is suspended after the clock has jumped, because the time may be wrong.
    fn retention_now(&mut self) -> (Retention, u64) {
        let config = self.shared.config();
        let now_ms = self.shared.clock.unix_ms();
        let is_steady = self.jumps.is_steady(self.shared.clock.now(), now_ms);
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
fn is_full(error: &StorageError) -> bool {
    matches!(error.cause(), Some(DiskError::Full { .. }))
}

fn read(incoming: &Incoming) -> impl ReadAt {
    |offset, length| incoming.read(offset, length).map_err(StorageError::from)
}
