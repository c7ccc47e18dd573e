//! What a running acceptor does with its disk besides voting: it repairs a damaged journal, and
//! reports its space.

use std::sync::Arc;

use paxosd_core::paxos::durable::Durable;
use paxosd_core::paxos::journal::JournalError;
use paxosd_http::budget::{MemoryBudget, OwnedPermit};
use paxosd_storage::{Directory, Segments};
use tokio::sync::mpsc;

use super::{AcceptorInbox, Turn};
use crate::disk::{self, Order, Owner, SpaceReporter};
use crate::{Shared, answer};

/// Belongs to the acceptor's thread.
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

    /// Call this before each turn.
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
                    let is_news = durable.on_damage(file);
                    shared.disk.report().set_damaged(durable.damaged().iter());
                    answer(reply, is_news);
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

/// Wakes the thread with a turn that has no request.
struct Waker(mpsc::WeakSender<(Turn, OwnedPermit)>, Arc<MemoryBudget>);

impl Owner for Waker {
    fn wake(&self) {
        // If the queue is full, the thread is awake anyway.
        if let Some((turns, permit)) = self.0.upgrade().zip(self.1.try_take_owned(0)) {
            drop(turns.try_send((Vec::new(), permit)));
        }
    }
}
