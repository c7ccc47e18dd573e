//! What an acceptor does with its disk besides voting: it sets a damaged journal aside at its
//! start, repairs one while it runs, and reports its space.

use std::sync::Arc;

use anyhow::Context as _;
use tokio::sync::mpsc;
use tracing::warn;

use super::{AcceptorInbox, Turn};
use crate::budget::{MemoryBudget, OwnedPermit};
use crate::node::disk::{self, Order, Owner, SpaceReporter};
use crate::node::{Shared, TRIM_SLOTS, answer};
use crate::paxos::acceptor::AcceptorConfig;
use crate::paxos::durable::Durable;
use crate::paxos::journal::{JournalError, Recovery};
use crate::paxos::log_file::{Files as _, LogDirectory as _};
use crate::paxos::scrub::may_repair;
use crate::storage::{Directory, Segments};
use crate::types::AcceptorId;

const ASIDE: &str = "it stays in the folder `damaged` until this acceptor is readmitted";

type Opened = Result<(Durable<Segments>, Recovery), JournalError>;

/// Belongs to the acceptor's thread, and keeps its directory locked.
pub(super) struct Upkeep {
    directory: Directory,
    orders: mpsc::Receiver<Order>,
    space: SpaceReporter,
    /// Why a journal is set aside, while one is.
    pub(super) damage: Option<String>,
}

impl Upkeep {
    pub(super) fn start(
        shared: &Arc<Shared>,
        directory: Directory,
        inbox: &AcceptorInbox,
        damage: Option<String>,
    ) -> Self {
        let waker = Waker(inbox.turns.downgrade(), inbox.budget.clone());
        let orders = disk::start_scrubber(shared, &directory, waker);
        let space = SpaceReporter::new(directory.path().to_owned());
        Self { directory, orders, space, damage }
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
        if self.damage.is_some() && !durable.acceptor().needs_old_journal() {
            if let Err(error) = self.directory.release_aside() {
                warn!(%error, "cannot delete the damaged journal");
            }
            disk::note_repaired(shared, 1);
            (self.damage, shared.disk.report().has_aside) = (None, false);
        }
        self.space
            .look(shared, durable.journal_bytes(), |free| durable.space(free, journal_bytes_max));
        Ok(durable)
    }
}

/// Opens the journal. If it is damaged, sets it aside and opens an empty one. Also returns why
/// one is aside.
pub(super) fn open_journal(
    shared: &Shared,
    directory: &mut Directory,
) -> anyhow::Result<(Opened, Option<String>)> {
    let (mut opened, mut damage) = (replay(shared, directory)?, None);
    if let Err(error) = &opened
        && error.is_damage()
        && may_repair(
            &directory.reader(),
            &directory.inventory()?.segments,
            directory.storage_id(),
        )?
    {
        disk::note_damage(shared, damage.insert(format!("{error}; {ASIDE}")).clone());
        disk::until_space(|| directory.set_journal_aside()).context("set the journal aside")?;
        opened = replay(shared, directory)?;
    }
    if let Ok((durable, _)) = &mut opened
        && directory.has_damaged()?
    {
        durable.after_damage();
        shared.disk.report().has_aside = true;
        damage.get_or_insert_with(|| format!("the journal was damaged; {ASIDE}"));
    }
    Ok((opened, damage))
}

fn replay(shared: &Shared, directory: &Directory) -> anyhow::Result<Opened> {
    let config = shared.config();
    let settings = AcceptorConfig {
        me: AcceptorId(shared.me.id),
        cluster: config.cluster.name.clone(),
        storage: directory.storage_id(),
        page_bytes: config.acceptor.promise_page_bytes,
        accept_window_slots: config.acceptor.accept_window_slots,
        trim_slots: TRIM_SLOTS,
        asks_to_vote: config.acceptor.replace_on_root_disk || !directory.is_on_root_disk(),
    };
    let segments = disk::until_space(|| directory.segments(config.journal.segment_bytes));
    let segments = segments.context("open the acceptor's journal")?;
    Ok(Durable::open(settings, segments.observed_by(shared.metrics.sync_observer())))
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
