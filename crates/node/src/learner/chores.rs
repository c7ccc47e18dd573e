//! Runs the chores of a learner's log on a thread of their own, so that the log never waits for a
//! checkpoint.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use paxosd_core::paxos::journal::StorageError;
use paxosd_core::paxos::log_file::Chore;
use paxosd_storage::{Directory, Reader};

/// After a chore has failed, there is a pause of so many times as long as it took, and at least
/// this long. Each attempt on a full disk takes the last space from others.
const PAUSE_FACTOR: u32 = 9;
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// The learner's directory, which one chore at a time borrows.
#[derive(Debug)]
pub(super) struct Chores {
    /// Absent while a chore runs.
    directory: Option<Directory>,
    reader: Reader,
    running: Option<Running>,
    /// After a chore has failed, the next one waits until then.
    pause_until: Option<Instant>,
}

#[derive(Debug)]
struct Running {
    /// It returns the chore if no step is left.
    thread: JoinHandle<(Directory, Result<Option<Chore>, StorageError>)>,
    /// The thread sets it when it is done. The owner sets it to cancel the chore.
    is_over: Arc<AtomicBool>,
    begun: Instant,
}

impl Chores {
    pub(super) const fn new(directory: Directory, reader: Reader) -> Self {
        Self { directory: Some(directory), reader, running: None, pause_until: None }
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.running.is_none()
    }

    /// Whether the next chore may begin.
    pub(super) fn is_ready(&self) -> bool {
        self.is_idle() && self.pause_until.is_none_or(|until| until <= Instant::now())
    }

    /// Begins `chore`, and calls `wake` when it is done. No other one may be running.
    pub(super) fn begin(
        &mut self,
        mut chore: Chore,
        wake: impl FnOnce() + Send + 'static,
    ) -> anyhow::Result<()> {
        let mut directory = self.directory.take().expect("there is one chore at a time");
        let (reader, is_over) = (self.reader.clone(), Arc::new(AtomicBool::new(false)));
        let flag = Arc::clone(&is_over);
        let work = move || {
            let mut is_left = Ok(true);
            while matches!(is_left, Ok(true)) && !flag.load(Ordering::Acquire) {
                is_left = chore.step(&mut directory, &reader);
            }
            flag.store(true, Ordering::Release);
            wake();
            (directory, is_left.map(|is_left| (!is_left).then_some(chore)))
        };
        let thread = thread::Builder::new().name("chores".to_owned()).spawn(work);
        self.running = Some(Running {
            thread: thread.context("start a thread")?,
            is_over,
            begun: Instant::now(),
        });
        Ok(())
    }

    /// The chore that is done, if one is.
    pub(super) fn take_done(&mut self) -> Result<Option<Chore>, StorageError> {
        let is_over =
            |it: &mut Running| it.is_over.load(Ordering::Acquire) || it.thread.is_finished();
        self.running.take_if(is_over).map_or(Ok(None), |running| self.join(running))
    }

    /// Cancels the chore that runs. Returns it if it was done already: its files count then.
    pub(super) fn cancel(&mut self) -> Result<Option<Chore>, StorageError> {
        let Some(running) = self.running.take() else { return Ok(None) };
        running.is_over.store(true, Ordering::Release);
        self.join(running)
    }

    /// The directory, while no chore runs.
    pub(super) const fn directory(&mut self) -> &mut Directory {
        self.directory.as_mut().expect("no chore runs")
    }

    fn join(&mut self, running: Running) -> Result<Option<Chore>, StorageError> {
        let (directory, chore) =
            running.thread.join().map_err(|_| StorageError::new("a chore panicked"))?;
        self.directory.insert(directory).drop_draft();
        let pause = (running.begun.elapsed() * PAUSE_FACTOR).max(PAUSE_MIN);
        self.pause_until = self.pause_until.max(chore.is_err().then(|| Instant::now() + pause));
        chore
    }
}

impl Drop for Chores {
    fn drop(&mut self) {
        // The directory must be free when the learner has stopped. An error does not matter now.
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
    fn a_chore_that_is_cancelled_too_late_is_still_reported() {
        let dir = tempfile::tempdir().unwrap();
        let node = NodeId::new(7).unwrap();
        let identity = Identity { cluster: "demo".to_owned(), node, role: Role::Learner };
        let directory = Directory::open(dir.path(), &identity).unwrap();
        let segments = directory.segments(1 << 20).unwrap();
        let reader = segments.reader();
        let (mut log, _) = LogFile::open(directory.storage_id(), segments, None).unwrap();
        let (mut chores, (wake, woken)) = (Chores::new(directory, reader), mpsc::sync_channel(1));
        let tidying = log.next_chore(Retention::default(), 0).unwrap();
        chores.begin(tidying, move || wake.send(()).unwrap()).unwrap();
        woken.recv().unwrap();

        assert!(chores.cancel().unwrap().is_some());
        assert!(chores.is_idle() && chores.directory().path() == dir.path());
    }
}
