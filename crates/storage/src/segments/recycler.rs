//! The background thread for file operations that a commit must not wait for. It prepares spare
//! files, deletes or reuses old segments (oldest first), and updates the journal's end marker file.

use std::error::Error as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use paxosd_core::paxos::journal::{Generation, Position};

use super::pool::SegmentPool;
use crate::DiskError;
use crate::end_marker::EndMarker;

/// Maximum number of queued jobs. When the queue is full, the sender blocks.
const QUEUED_JOBS_MAX: usize = 64;
/// The longest interval between two updates of the marker file that records how far the journal has
/// been written.
const END_MARKER_INTERVAL: Duration = Duration::from_secs(1);

/// The handle of the background thread that preallocates segment files, and deletes or reuses old
/// ones. Dropping it waits until all queued jobs are done.
#[derive(Debug)]
pub(super) struct Recycler {
    /// The folder of the segments, for error messages.
    dir: PathBuf,
    /// The state that this handle shares with the thread.
    state: Arc<Mutex<SharedState>>,
    /// Sends jobs to the thread. `drop` sets it to `None`, which makes the thread exit.
    jobs: Option<SyncSender<Job>>,
    /// The background thread. `None` only after `drop` has joined it.
    thread: Option<JoinHandle<()>>,
}

/// The state shared between the recycler thread and its handle.
#[derive(Debug)]
struct SharedState {
    /// The journal is durable up to this position. The thread records it in [`EndMarker`].
    durable_end: Option<Position>,
    /// The error that ended the thread.
    failure: Option<DiskError>,
}

/// A job for the recycler thread.
#[derive(Debug)]
pub(super) enum Job {
    /// Preallocate a spare file for the next segment, if there is none.
    Prepare,
    /// Delete an old segment. If the flag is true, its file may instead be kept for a future
    /// segment.
    Retire(Generation, bool),
}

impl Recycler {
    /// Starts the thread. The journal is durable up to `durable_end`.
    pub(super) fn start(
        pool: &Arc<SegmentPool>,
        end_marker: EndMarker,
        durable_end: Option<Position>,
    ) -> Result<Self, DiskError> {
        let (jobs, inbox) = mpsc::sync_channel(QUEUED_JOBS_MAX);
        let dir = pool.dir.clone();
        let pool = Arc::clone(pool);
        let state = Arc::new(Mutex::new(SharedState { durable_end, failure: None }));
        let shared = Arc::clone(&state);
        let thread = thread::Builder::new()
            .name("segments".to_owned())
            .spawn(move || {
                // `inbox` is dropped only after the error is stored. So when sending a job fails,
                // the error is already available.
                let failure = run_jobs(&inbox, &pool, end_marker, &shared).err();
                shared.lock().failure = failure;
            })
            .map_err(DiskError::io("start a thread for", &dir))?;
        Ok(Self { dir, state, jobs: Some(jobs), thread: Some(thread) })
    }

    /// Queues a job. Fails if the thread has exited.
    pub(super) fn submit(&self, job: Job) -> Result<(), DiskError> {
        let sent = self.jobs.as_ref().is_some_and(|jobs| jobs.send(job).is_ok());
        if !sent {
            self.take_failure()?;
            return Err(DiskError::SegmentRecycler { path: self.dir.clone() });
        }
        Ok(())
    }

    /// Reports that the journal is durable up to `durable_end`. The thread later records that
    /// position in the end marker file.
    pub(super) fn note_end(&self, durable_end: Position) {
        self.state.lock().durable_end = Some(durable_end);
    }

    /// Returns the error that stopped the thread, if any. Each error is returned only once.
    pub(super) fn take_failure(&self) -> Result<(), DiskError> {
        self.state.lock().failure.take().map_or(Ok(()), Err)
    }

    /// Returns whether the background thread has exited.
    #[cfg(test)]
    pub(super) fn has_ended(&self) -> bool {
        self.thread.as_ref().is_some_and(JoinHandle::is_finished)
    }
}

impl Drop for Recycler {
    fn drop(&mut self) {
        // Closing the channel makes the thread exit after the queued jobs.
        self.jobs = None;
        // If the thread panicked, the panic hook has already reported that.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// The background thread's main loop. Runs jobs until the handle is dropped, or until deleting or
/// reusing an old segment fails.
fn run_jobs(
    inbox: &Receiver<Job>,
    pool: &SegmentPool,
    mut end_marker: EndMarker,
    state: &Mutex<SharedState>,
) -> Result<(), DiskError> {
    loop {
        let job = inbox.recv_timeout(END_MARKER_INTERVAL);
        let durable_end = state.lock().durable_end;
        end_marker.advance(durable_end);
        match job {
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
            Ok(Job::Prepare) => {
                // A failure is not fatal: the next commit that needs a spare file creates one
                // itself, and reports any error.
                if let Err(error) = pool.prepare_spares(1) {
                    let cause = error.source().map(tracing::field::display);
                    tracing::warn!(%error, cause, "cannot prepare a spare segment file");
                }
            }
            // Stop at the first error. Deleting later segments would leave a gap in the journal.
            Ok(Job::Retire(generation, may_reuse)) => pool.retire(generation, may_reuse)?,
        }
    }
}
