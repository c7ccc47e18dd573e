//! Runs the chores of a learner's log on a thread of their own, so that the log never waits for a
//! checkpoint.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use anyhow::{Context as _, anyhow};

use super::start::IF_DAMAGED;
use crate::paxos::journal::StorageError;
use crate::paxos::log_file::Chore;
use crate::storage::{Directory, Reader};

/// The learner's directory, which one chore at a time borrows.
#[derive(Debug)]
pub(super) struct Chores {
    /// Absent while a chore runs.
    directory: Option<Directory>,
    reader: Reader,
    running: Option<Running>,
}

#[derive(Debug)]
struct Running {
    thread: JoinHandle<(Directory, Result<Chore, StorageError>)>,
    /// The thread sets it when it is done. The owner sets it to cancel the chore.
    is_over: Arc<AtomicBool>,
}

impl Chores {
    pub(super) const fn new(directory: Directory, reader: Reader) -> Self {
        Self { directory: Some(directory), reader, running: None }
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.running.is_none()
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
            (directory, is_left.map(|_| chore))
        };
        let thread = thread::Builder::new().name("chores".to_owned()).spawn(work);
        self.running = Some(Running { thread: thread.context("start a thread")?, is_over });
        Ok(())
    }

    /// The chore that is done, if one is.
    pub(super) fn take_done(&mut self) -> anyhow::Result<Option<Chore>> {
        let is_over =
            |it: &mut Running| it.is_over.load(Ordering::Acquire) || it.thread.is_finished();
        self.running.take_if(is_over).map(|running| self.join(running)).transpose()
    }

    /// Cancels the chore that runs, and lends the directory.
    pub(super) fn cancel(&mut self) -> anyhow::Result<&mut Directory> {
        if let Some(running) = self.running.take() {
            running.is_over.store(true, Ordering::Release);
            self.join(running)?;
        }
        self.directory.as_mut().context("a chore has failed")
    }

    fn join(&mut self, running: Running) -> anyhow::Result<Chore> {
        let (directory, chore) = running.thread.join().map_err(|_| anyhow!("a chore panicked"))?;
        self.directory = Some(directory);
        chore.with_context(|| format!("maintain the learner's log; {IF_DAMAGED}"))
    }
}

impl Drop for Chores {
    fn drop(&mut self) {
        // The directory must be free when the learner has stopped. An error does not matter now.
        drop(self.cancel());
    }
}
