//! Runs the background jobs of a learner's log, such as checkpoints and deletions, on a separate
//! thread, so that appending never waits for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use paxosd_core::paxos::journal::StorageError;
use paxosd_core::paxos::log_file::BackgroundJob;
use paxosd_storage::{Directory, Reader};

/// After a job has failed, the next job waits for this multiple of the time that the failed job
/// took, but at least [`FAILED_JOB_PAUSE_MIN`]. The pause is long because, on a full disk, each
/// attempt briefly takes the last free space away from other writers.
const FAILED_JOB_PAUSE_FACTOR: u32 = 9;
/// The shortest pause between a failed background job and the next job.
const FAILED_JOB_PAUSE_MIN: Duration = Duration::from_millis(500);

/// Runs one background job at a time, such as writing a checkpoint. The job's thread borrows the
/// learner's directory until the job ends.
#[derive(Debug)]
pub(super) struct BackgroundJobs {
    /// `None` while a job is running and has borrowed the directory.
    directory: Option<Directory>,
    /// Lets a job read the log's files while another thread appends to them.
    reader: Reader,
    running: Option<RunningJob>,
    /// After a job has failed, the time until which the next one must wait.
    pause_until: Option<Instant>,
}

/// A background job whose thread has not been joined yet.
#[derive(Debug)]
struct RunningJob {
    /// The job's thread. It hands back the borrowed directory, and also the job if the job
    /// completed.
    thread: JoinHandle<(Directory, Result<Option<BackgroundJob>, StorageError>)>,
    /// Set by the thread when it is done, or by the owner to cancel the job.
    is_done_or_cancelled: Arc<AtomicBool>,
    started_at: Instant,
}

impl BackgroundJobs {
    pub(super) const fn new(directory: Directory, reader: Reader) -> Self {
        Self { directory: Some(directory), reader, running: None, pause_until: None }
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.running.is_none()
    }

    /// Returns whether no job is running, and the pause after a failure is over.
    pub(super) fn can_start_job(&self) -> bool {
        self.is_idle() && self.pause_until.is_none_or(|until| until <= Instant::now())
    }

    /// Starts `job` on a new thread, which calls `wake` when it is done. No other job may be
    /// running.
    pub(super) fn begin(
        &mut self,
        mut job: BackgroundJob,
        wake: impl FnOnce() + Send + 'static,
    ) -> anyhow::Result<()> {
        let mut directory = self.directory.take().expect("only one job runs at a time");
        let reader = self.reader.clone();
        let is_done_or_cancelled = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_done_or_cancelled);
        let work = move || {
            let mut has_more_steps = Ok(true);
            while matches!(has_more_steps, Ok(true)) && !flag.load(Ordering::Acquire) {
                has_more_steps = job.step(&mut directory, &reader);
            }
            flag.store(true, Ordering::Release);
            wake();
            (directory, has_more_steps.map(|has_more_steps| (!has_more_steps).then_some(job)))
        };
        let thread = thread::Builder::new().name("chores".to_owned()).spawn(work);
        self.running = Some(RunningJob {
            thread: thread.context("start a thread")?,
            is_done_or_cancelled,
            started_at: Instant::now(),
        });
        Ok(())
    }

    /// Returns the job that has finished, if there is one, without waiting.
    pub(super) fn take_finished_job(&mut self) -> Result<Option<BackgroundJob>, StorageError> {
        let is_done_or_cancelled = |running: &mut RunningJob| {
            running.is_done_or_cancelled.load(Ordering::Acquire) || running.thread.is_finished()
        };
        self.running.take_if(is_done_or_cancelled).map_or(Ok(None), |running| self.join(running))
    }

    /// Cancels the running job, and waits for its thread. Returns the job if it had already
    /// finished. The files of a finished job are valid, so the caller must still register them with
    /// the log.
    pub(super) fn cancel(&mut self) -> Result<Option<BackgroundJob>, StorageError> {
        let Some(running) = self.running.take() else { return Ok(None) };
        running.is_done_or_cancelled.store(true, Ordering::Release);
        self.join(running)
    }

    /// Returns the directory. Panics if a job is running.
    pub(super) const fn directory(&mut self) -> &mut Directory {
        self.directory.as_mut().expect("no job is running")
    }

    /// Waits for the job's thread, and takes the directory back. After a failure, starts the pause
    /// before the next job. Returns the job if it completed.
    fn join(&mut self, running: RunningJob) -> Result<Option<BackgroundJob>, StorageError> {
        let (directory, job) =
            running.thread.join().map_err(|_| StorageError::new("a background job panicked"))?;
        self.directory.insert(directory).drop_draft();
        let pause =
            (running.started_at.elapsed() * FAILED_JOB_PAUSE_FACTOR).max(FAILED_JOB_PAUSE_MIN);
        self.pause_until = self.pause_until.max(job.is_err().then(|| Instant::now() + pause));
        job
    }
}

impl Drop for BackgroundJobs {
    fn drop(&mut self) {
        // Wait for the job, so that the directory is unlocked once the learner has stopped. An
        // error no longer matters.
        drop(self.cancel());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use paxosd_core::paxos::log_file::{LogFile, Retention};
    use paxosd_core::types::{NodeId, Role};
    use paxosd_storage::Identity;

    use super::*;

    #[test]
    fn a_job_that_is_cancelled_too_late_is_still_reported() {
        let dir = tempfile::tempdir().unwrap();
        let node = NodeId::new(7).unwrap();
        let identity = Identity { cluster: "demo".to_owned(), node, role: Role::Learner };
        let directory = Directory::open(dir.path(), &identity).unwrap();
        let segments = directory.segments(1 << 20).unwrap();
        let reader = segments.reader();
        let (mut log, _) = LogFile::open(directory.storage_id(), segments, None).unwrap();
        let mut jobs = BackgroundJobs::new(directory, reader);
        let (wake, woken) = mpsc::sync_channel(1);
        let tidying = log.next_chore(Retention::default(), 0).unwrap();
        jobs.begin(tidying, move || wake.send(()).unwrap()).unwrap();
        woken.recv().unwrap();

        assert!(jobs.cancel().unwrap().is_some());
        assert!(jobs.is_idle() && jobs.directory().path() == dir.path());
    }
}
