//! The disk maintenance of a running acceptor: it repairs a damaged journal, and reports its free
//! space.

use std::sync::Arc;

use paxosd_core::paxos::durable::Durable;
use paxosd_core::paxos::journal::JournalError;
use paxosd_http::budget::{MemoryBudget, OwnedPermit};
use paxosd_storage::{Directory, Segments};
use tokio::sync::mpsc;

use super::{AcceptorInbox, Turn};
use crate::disk::{self, FileOwner, ScrubRequest, SpaceReporter};
use crate::{Shared, send_reply};

/// The state for repairing the journal and reporting free disk space. The acceptor's thread owns
/// it.
pub(super) struct Maintenance {
    /// The requests of the scrubber, the task that checks the files for damage.
    scrub_requests: mpsc::Receiver<ScrubRequest>,
    /// Measures the free disk space, and reports a shortage to the proposers.
    space_reporter: SpaceReporter,
}

impl Maintenance {
    /// Starts the task that checks the journal's files for damage, and returns the maintenance
    /// state.
    pub(super) fn start(
        shared: &Arc<Shared>,
        directory: &Directory,
        inbox: &AcceptorInbox,
    ) -> Self {
        let waker = ThreadWaker(inbox.request_queue.downgrade(), inbox.budget.clone());
        let scrub_requests = disk::start_scrubber(shared, directory, waker);
        Self { scrub_requests, space_reporter: SpaceReporter::new(directory.path().to_owned()) }
    }

    /// Handles the requests of the task that checks files for damage, repairs damaged segments, and
    /// reports the free space when that is due. Call this before each group of requests.
    pub(super) fn maintain(
        &mut self,
        shared: &Shared,
        mut durable: Durable<Segments>,
        journal_bytes_max: u64,
    ) -> Result<Durable<Segments>, JournalError> {
        while let Ok(request) = self.scrub_requests.try_recv() {
            match request {
                ScrubRequest::Checks(reply) => send_reply(reply, durable.checks()),
                ScrubRequest::Damage(file, reply) => {
                    let is_new = durable.on_damage(file);
                    shared.disk.report().set_damaged(durable.damaged().iter());
                    send_reply(reply, is_new);
                }
            }
        }
        if let damaged @ 1.. = durable.damaged().len() {
            durable = durable.repair()?;
            disk::report_repaired_files(
                shared,
                u64::try_from(damaged - durable.damaged().len()).unwrap_or(0),
            );
            shared.disk.report().set_damaged(durable.damaged().iter());
        }
        self.space_reporter
            .update(shared, durable.journal_bytes(), |free| durable.space(free, journal_bytes_max));
        Ok(durable)
    }
}

/// Wakes the acceptor's thread by queueing an empty list of requests. The task that checks files
/// for damage uses this to get its own requests handled.
struct ThreadWaker(mpsc::WeakSender<(Turn, OwnedPermit)>, Arc<MemoryBudget>);

impl FileOwner for ThreadWaker {
    fn wake(&self) {
        // If the queue is full, the thread is awake anyway.
        if let Some((turns, permit)) = self.0.upgrade().zip(self.1.try_take_owned(0)) {
            drop(turns.try_send((Vec::new(), permit)));
        }
    }
}
