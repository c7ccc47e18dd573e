//! The thread that owns a learner's log: it writes what arrives, and starts the chores.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::mpsc;

use super::chores::Chores;
use super::log_writer::{Backlog, LogWrite, Progress};
use crate::budget::OwnedPermit;
use crate::node::clock::Jumps;
use crate::node::{Shared, answer};
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::journal::StorageError;
use crate::paxos::log_file::{Entry, LogFile, ReadAt, Retention, Transfer};
use crate::storage::{Directory, Incoming, Reader, Segments};

type Log = LogFile<Segments>;

/// All that the thread has besides the log, which a failed write consumes.
pub(super) struct LogThread {
    shared: Arc<Shared>,
    progress: Arc<Progress>,
    /// With this, a chore wakes the thread.
    wake: mpsc::WeakSender<LogWrite>,
    path: PathBuf,
    chores: Chores,
    /// The entries of this turn, with the permits for their memory.
    entries: Vec<Entry>,
    permits: Vec<OwnedPermit>,
    /// A checkpoint that waits for another chore.
    checkpoint: Option<Snapshot>,
    /// How many checkpoints were asked for, and how many of them are written or dropped.
    checkpoints: (u64, u64),
    incoming: Option<Incoming>,
    jumps: Jumps,
}

impl LogThread {
    pub(super) fn new(
        shared: Arc<Shared>,
        (directory, reader): (Directory, Reader),
        progress: Arc<Progress>,
        wake: mpsc::WeakSender<LogWrite>,
    ) -> Self {
        Self {
            shared,
            progress,
            wake,
            path: directory.path().to_owned(),
            chores: Chores::new(directory, reader),
            entries: Vec::new(),
            permits: Vec::new(),
            checkpoint: None,
            checkpoints: (0, 0),
            incoming: None,
            jumps: Jumps::default(),
        }
    }

    /// Writes what arrives, with one sync for each turn, until the learner's task has ended.
    pub(super) fn run(mut self, mut log: Log, mut backlog: Backlog) -> anyhow::Result<()> {
        while let Some(first) = backlog.first() {
            let (mut next, mut bytes) = (Some(first), 0);
            while let Some(write) = next {
                let known = self.permits.len();
                log = self.take(log, write)?;
                bytes += self.permits.iter().skip(known).map(OwnedPermit::bytes).sum::<usize>();
                next = backlog.next(bytes);
            }
            log = self.append(log)?;
            self.do_chores(&mut log)?;
        }
        Ok(())
    }

    fn take(&mut self, mut log: Log, write: LogWrite) -> anyhow::Result<Log> {
        match write {
            LogWrite::Entries(entries, permit) => {
                self.entries.extend(entries);
                self.permits.push(permit);
            }
            LogWrite::Epoch(epoch) => log = log.keep_epoch(epoch)?,
            LogWrite::Checkpoint(snapshot) => {
                let (asked, done) = self.checkpoints;
                assert!(asked == done, "the learner waits until a checkpoint is written");
                (self.checkpoint, self.checkpoints) = (Some(snapshot), (asked + 1, done));
            }
            LogWrite::Part(offset, bytes, permit) => {
                if offset == 0 {
                    self.incoming = Some(Incoming::begin(&self.path)?);
                }
                self.incoming.as_mut().expect("a transfer has a first part").add(&bytes)?;
                self.permits.push(permit);
            }
            LogWrite::DropParts => self.incoming = None,
            LogWrite::Check(slot, reply) => {
                let transfer =
                    self.incoming.as_ref().and_then(|it| Transfer::check(slot, &read(it)));
                self.incoming.take_if(|_| transfer.is_none());
                answer(reply, transfer);
            }
            LogWrite::Unpack(transfer, old_keys, reply) => {
                let incoming = self.incoming.take().expect("the transfer was checked");
                // A checkpoint would keep the old keys in memory.
                if let Some(chore) = self.chores.cancel()? {
                    log.finish_chore(chore);
                }
                (self.checkpoint, self.checkpoints.1) = (None, self.checkpoints.0);
                drop(old_keys);
                let unpacked = log.unpack(self.chores.directory(), &transfer, &read(&incoming))?;
                self.progress.update(|kept| kept.begin_at(&unpacked.start));
                answer(reply, unpacked);
            }
            LogWrite::Restore(snapshot) => {
                // It covers all entries before it.
                self.entries.clear();
                log =
                    log.restore(self.chores.directory(), &snapshot, self.shared.clock.unix_ms())?;
                self.progress.update(|kept| {
                    kept.slot = log.slot();
                    kept.marks.clear();
                    kept.begin_at(log.start());
                });
            }
            LogWrite::Tell(reply) => answer(reply, ()),
            LogWrite::Look => {}
        }
        Ok(log)
    }

    fn append(&mut self, mut log: Log) -> anyhow::Result<Log> {
        if !self.entries.is_empty() {
            let started = Instant::now();
            let marks;
            (log, marks) = log.append(&self.entries)?;
            self.shared.metrics.journal_turn(started.elapsed(), self.entries.len());
            self.entries.clear();
            self.progress.update(|kept| {
                kept.slot = log.slot();
                kept.marks.extend(marks);
            });
        }
        self.permits.clear();
        Ok(log)
    }

    /// Takes over the result of a chore that is done, and begins the next one.
    fn do_chores(&mut self, log: &mut Log) -> anyhow::Result<()> {
        if let Some(chore) = self.chores.take_done()? {
            self.checkpoints.1 += u64::from(chore.is_checkpoint());
            log.finish_chore(chore);
        }
        log.hold(self.progress.held());
        let (retention, now_ms) = self.retention_now();
        let mut next = None;
        if self.chores.is_idle() {
            // Files that can go should go before a checkpoint needs the space.
            next = log.next_chore(retention, now_ms);
            if let Some(snapshot) = self.checkpoint.take_if(|_| next.is_none()) {
                next = log.checkpoint_chore(&snapshot, retention, now_ms);
                self.checkpoints.1 += u64::from(next.is_none());
            }
        }
        // The next write or chore deletes files, and readers must know why before that.
        self.progress.update(|kept| {
            kept.begin_at(log.start());
            kept.is_save_due = log.is_save_due(retention, now_ms);
            kept.checkpoints = self.checkpoints.1;
        });
        let wake = self.wake.clone();
        // If the queue is full, the thread is awake anyway.
        let wake = move || {
            if let Some(queue) = wake.upgrade() {
                drop(queue.try_send(LogWrite::Look));
            }
        };
        next.map_or(Ok(()), |chore| self.chores.begin(chore, wake))
    }

    /// How much this learner keeps, and the time of day. Nothing is too old while that time may be
    /// wrong.
    fn retention_now(&mut self) -> (Retention, u64) {
        let (config, now_ms) = (self.shared.config(), self.shared.clock.unix_ms());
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

fn read(incoming: &Incoming) -> impl ReadAt {
    |offset, length| incoming.read(offset, length).map_err(StorageError::from)
}
