//! The background thread for file operations that a commit must not wait for. It prepares spare
//! files, deletes or reuses old segments (oldest first), and updates the journal's end marker file.

use std::error::Error as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use paxosd_core::paxos::journal::{Generation, Position};
use paxosd_core::types::locks::Mutex;

use super::pool::SegmentPool;
use crate::DiskError;
use crate::newest::Newest;

/// Maximum number of queued jobs. When the queue is full, the sender blocks.
const ORDERS_MAX: usize = 64;
/// The longest interval between two updates of the end marker file.
const NOTE_EVERY: Duration = Duration::from_secs(1);

/// The handle of the recycler thread. Dropping it waits until all queued jobs are done.
#[derive(Debug)]
pub(super) struct Recycler {
    dir: PathBuf,
    exchange: Arc<Mutex<Exchange>>,
    orders: Option<SyncSender<Order>>,
    thread: Option<JoinHandle<()>>,
}

/// The state shared between the recycler thread and its handle.
#[derive(Debug)]
struct Exchange {
    /// The journal is durable up to this position. The thread records it in [`Newest`].
    end: Option<Position>,
    /// The error that ended the thread.
    failure: Option<DiskError>,
}

/// A job for the recycler thread.
#[derive(Debug)]
pub(super) enum Order {
    /// Prepare a spare file, if there is none.
    Prepare,
    /// Delete a segment. If the flag is true, the file may be kept as a spare file instead.
    Retire(Generation, bool),
}

impl Recycler {
    /// Starts the thread. The journal is durable up to `end`.
    pub(super) fn start(
        pool: &Arc<SegmentPool>,
        newest: Newest,
        end: Option<Position>,
    ) -> Result<Self, DiskError> {
        let (orders, inbox) = mpsc::sync_channel(ORDERS_MAX);
        let dir = pool.dir.clone();
        let pool = Arc::clone(pool);
        let exchange = Arc::new(Mutex::new(Exchange { end, failure: None }));
        let shared = Arc::clone(&exchange);
        let thread = thread::Builder::new()
            .name("segments".to_owned())
            .spawn(move || {
                // The inbox is dropped only after the error is stored, so a sender that finds the
                // channel closed also finds the error.
                let failure = carry_out(&inbox, &pool, newest, &shared).err();
                shared.lock().failure = failure;
            })
            .map_err(DiskError::io("start a thread for", &dir))?;
        Ok(Self { dir, exchange, orders: Some(orders), thread: Some(thread) })
    }

    /// Queues a job. Fails if the thread has exited.
    pub(super) fn submit(&self, job: Order) -> Result<(), DiskError> {
        let sent = self.orders.as_ref().is_some_and(|orders| orders.send(job).is_ok());
        if !sent {
            self.check()?;
            return Err(DiskError::SegmentRecycler { path: self.dir.clone() });
        }
        Ok(())
    }

    /// Reports that the journal is durable up to `end`, for the next update of the end marker.
    pub(super) fn note_end(&self, end: Position) {
        self.exchange.lock().end = Some(end);
    }

    /// Returns the error that stopped the thread, if any. Each error is returned only once.
    pub(super) fn check(&self) -> Result<(), DiskError> {
        self.exchange.lock().failure.take().map_or(Ok(()), Err)
    }

    #[cfg(test)]
    pub(super) fn has_ended(&self) -> bool {
        self.thread.as_ref().is_some_and(JoinHandle::is_finished)
    }
}

impl Drop for Recycler {
    fn drop(&mut self) {
        // Closing the channel makes the thread exit after the queued jobs.
        self.orders = None;
        // If the thread panicked, the panic hook has already reported that.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// The thread's main loop. Runs jobs until the handle is dropped, or retiring a segment fails.
fn carry_out(
    inbox: &Receiver<Order>,
    pool: &SegmentPool,
    mut newest: Newest,
    exchange: &Mutex<Exchange>,
) -> Result<(), DiskError> {
    loop {
        let job = inbox.recv_timeout(NOTE_EVERY);
        let end = exchange.lock().end;
        newest.advance(end);
        match job {
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
            Ok(Order::Prepare) => {
                // A failure is not fatal: the next commit that needs a spare file creates one
                // itself, and reports any error.
                if let Err(error) = pool.prepare(1) {
                    let cause = error.source().map(tracing::field::display);
                    tracing::warn!(%error, cause, "cannot prepare a spare segment file");
                }
            }
            // Stop at the first error. Deleting later segments would leave a gap in the journal.
            Ok(Order::Retire(generation, may_reuse)) => pool.retire(generation, may_reuse)?,
        }
    }
}
