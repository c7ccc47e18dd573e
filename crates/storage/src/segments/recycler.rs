//! The thread for everything that a commit must not wait for. It prepares spare files, deletes or
//! reuses old segments, the oldest first, and notes the end of the journal.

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

/// Maximum number of orders that wait for the recycler.
const ORDERS_MAX: usize = 64;
/// How often the end of the journal is noted.
const NOTE_EVERY: Duration = Duration::from_secs(1);

/// The handle of the thread. Dropping it waits until all orders are done.
#[derive(Debug)]
pub(super) struct Recycler {
    dir: PathBuf,
    exchange: Arc<Mutex<Exchange>>,
    orders: Option<SyncSender<Order>>,
    thread: Option<JoinHandle<()>>,
}

/// What the thread and its handle tell each other.
#[derive(Debug)]
struct Exchange {
    /// All before this position is durable. The thread passes it on to [`Newest`].
    end: Option<Position>,
    /// The error that ended the thread.
    failure: Option<DiskError>,
}

#[derive(Debug)]
pub(super) enum Order {
    /// Prepare a spare file, if there is none.
    Prepare,
    /// Delete a segment. If the flag is set, its file may become a spare one instead.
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
        let (dir, pool) = (pool.dir.clone(), Arc::clone(pool));
        let exchange = Arc::new(Mutex::new(Exchange { end, failure: None }));
        let shared = Arc::clone(&exchange);
        let thread = thread::Builder::new()
            .name("segments".to_owned())
            .spawn(move || {
                // The inbox closes only after this, so a refused order finds the error.
                let failure = carry_out(&inbox, &pool, newest, &shared).err();
                shared.lock().failure = failure;
            })
            .map_err(DiskError::io("start a thread for", &dir))?;
        Ok(Self { dir, exchange, orders: Some(orders), thread: Some(thread) })
    }

    pub(super) fn order(&self, order: Order) -> Result<(), DiskError> {
        let sent = self.orders.as_ref().is_some_and(|orders| orders.send(order).is_ok());
        if !sent {
            self.check()?;
            return Err(DiskError::SegmentRecycler { path: self.dir.clone() });
        }
        Ok(())
    }

    pub(super) fn note_end(&self, end: Position) {
        self.exchange.lock().end = Some(end);
    }

    /// Returns the error of the thread, if it has failed.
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
        self.orders = None;
        // If the thread panicked, that was already reported.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// Carries out orders until the handle is dropped.
fn carry_out(
    inbox: &Receiver<Order>,
    pool: &SegmentPool,
    mut newest: Newest,
    exchange: &Mutex<Exchange>,
) -> Result<(), DiskError> {
    loop {
        let order = inbox.recv_timeout(NOTE_EVERY);
        let end = exchange.lock().end;
        newest.raise(end);
        match order {
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
            Ok(Order::Prepare) => {
                // The next commit that needs a spare file creates it, and reports any error.
                if let Err(error) = pool.prepare(1) {
                    let cause = error.source().map(tracing::field::display);
                    tracing::warn!(%error, cause, "cannot prepare a spare segment file");
                }
            }
            // Stop at an error. Otherwise a segment in the middle could be missing.
            Ok(Order::Retire(generation, may_reuse)) => pool.retire(generation, may_reuse)?,
        }
    }
}
