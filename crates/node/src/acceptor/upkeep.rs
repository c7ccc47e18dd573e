//! The disk maintenance of a running acceptor: it repairs a damaged journal, and reports its free
//! space.

use std::sync::Arc;

use paxosd_core::paxos::durable::Durable;
use paxosd_core::paxos::journal::JournalError;
use paxosd_http::budget::{MemoryBudget, OwnedPermit};
use paxosd_storage::{Directory, Segments};
use tokio::sync::mpsc;

use super::{AcceptorInbox, Turn};
use crate::disk::{self, Order, Owner, SpaceReporter};
use crate::{Shared, answer};

/// The maintenance state, which the acceptor's thread owns.
pub(super) struct Upkeep {
    orders: mpsc::Receiver<Order>,
    space: SpaceReporter,
}

impl Upkeep {
    pub(super) fn start(
        shared: &Arc<Shared>,
        directory: &Directory,
        inbox: &AcceptorInbox,
    ) -> Self {
        let waker = Waker(inbox.turns.downgrade(), inbox.budget.clone());
        let orders = disk::start_scrubber(shared, directory, waker);
        Self { orders, space: SpaceReporter::new(directory.path().to_owned()) }
    }

    /// Handles the scrubber's requests, repairs damaged segments, and reports the free space when
    /// that is due. Call this before each turn.
    pub(super) fn look(
        &mut self,
        shared: &Shared,
        mut durable: Durable<Segments>,
        journal_bytes_max: u64,
    ) -> Result<Durable<Segments>, JournalError> {
        while let Ok(order) = self.orders.try_recv() {
            match order {
                Order::Checks(reply) => answer(reply, durable.checks()),
                Order::Damage(file, reply) => {
                    let is_new = durable.on_damage(file);
                    shared.disk.report().set_damaged(durable.damaged().iter());
                    answer(reply, is_new);
                }
            }
        }
        if let damaged @ 1.. = durable.damaged().len() {
            durable = durable.repair()?;
            disk::note_repaired(
                shared,
                u64::try_from(damaged - durable.damaged().len()).unwrap_or(0),
            );
            shared.disk.report().set_damaged(durable.damaged().iter());
        }
        self.space
            .look(shared, durable.journal_bytes(), |free| durable.space(free, journal_bytes_max));
        Ok(durable)
    }
}

/// Wakes the acceptor's thread for the scrubber, by queueing an empty list of requests.
struct Waker(mpsc::WeakSender<(Turn, OwnedPermit)>, Arc<MemoryBudget>);

impl Owner for Waker {
    fn wake(&self) {
        // If the queue is full, the thread is awake anyway.
        if let Some((turns, permit)) = self.0.upgrade().zip(self.1.try_take_owned(0)) {
            drop(turns.try_send((Vec::new(), permit)));
        }
    }
}
