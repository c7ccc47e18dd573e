//! The part of the learner's task that carries out repairs: it sends lost values to other learners,
//! and reloads the learner when its own state is wrong.

use paxosd_core::paxos::learner::RepairAction;
use paxosd_core::paxos::message::{Outbound, Repair, ToLearner};
use paxosd_core::types::{Index, LearnerId};

use super::Task;
use super::install::Inbox;
use super::log_writer::{LogWrite, ReopenReason};
use super::opening::LoadedState;

impl Task {
    /// Carries out the repair actions that the core has requested. Also publishes whether the
    /// learner is faulty, and whether it is missing slots that no other node sends.
    pub(super) async fn perform_repair_actions(&mut self) {
        for action in self.learner.take_duties() {
            match action {
                RepairAction::SendValues(to, from, last) => self.send_values(to, from, last),
                RepairAction::Supply(supply) => self.log_writer.send_repair_data(supply).await,
                RepairAction::Scrub => self.shared.disk.scrub_now(),
                RepairAction::BeginAgain => self.reopen_reason = Some(ReopenReason::Outvoted),
            }
        }
        if self.published.fault.borrow().is_some() && !self.learner.readiness().is_faulty {
            self.published.fault.send_replace(None);
        }
        if *self.published.stranded.borrow() != self.learner.is_stranded() {
            self.published.stranded.send_replace(self.learner.is_stranded());
        }
    }

    /// Discards the state in memory, and loads it from disk as after a restart. Returns `None` if
    /// the node must stop.
    pub(super) async fn reopen(&mut self, why: ReopenReason, inbox: &mut Inbox) -> Option<()> {
        self.published.loading.send_replace(true);
        self.published.store_copy.send_replace(None);
        self.drop_waiting_reads();
        self.watches.close_all();
        let status = self.learner.status();
        let old_keys = self.learner.begin_install();
        let reopened = self
            .log_writer
            .clone()
            .send_and_await_reply(|reply| LogWrite::Reopen(why, old_keys, reply));
        let LoadedState { learner, marker, marks, checkpoints } =
            *self.await_while_loading(reopened, status, inbox).await?;
        self.learner = learner;
        self.catch_up_marker = marker;
        self.checkpoints = checkpoints;
        self.pending_effects.clear();
        self.initialize(marks);
        self.set_peers();
        self.published.loading.send_replace(false);
        Some(())
    }

    /// Reads the values from `from` through `last` on a blocking thread, and sends them to the
    /// learner `to`. Does nothing if too many reads are running. That is safe, because `to` repeats
    /// its request.
    fn send_values(&self, to: LearnerId, from: Index, last: Index) {
        let Ok(permit) = self.log_read_permits.clone().try_acquire_owned() else { return };
        let shared = self.shared.clone();
        let reader = self.reader.clone();
        let search = self.locate_values_from(from);
        let epoch = self.epoch;
        let deleted = self.log_positions.start().deleted_index();
        let bytes_max = self.message_bytes_max();
        let is_lacking = self.learner.lacks_value(from);
        self.shared.tracker.spawn_blocking(move || {
            let entries = search.values((from, last), bytes_max, &reader);
            if entries.is_empty() && !is_lacking {
                return;
            }
            let message = ToLearner::Repair(Repair::Values { from, deleted, entries });
            shared.send(epoch, Outbound::Learner(to, message));
            drop(permit);
        });
    }
}
