//! The part of the learner's task that helps with repairs: it sends lost values to other learners,
//! and begins again when its own state is wrong.

use paxosd_core::paxos::learner::Duty;
use paxosd_core::paxos::message::{Outbound, Repair, ToLearner};
use paxosd_core::types::{Index, LearnerId};

use super::Task;
use super::install::Inbox;
use super::log_writer::{LogWrite, Reopening};
use super::opening::Loaded;

impl Task {
    /// Does what the learner asks for, and shows whether it is in trouble.
    pub(super) async fn do_duties(&mut self) {
        for duty in self.learner.take_duties() {
            match duty {
                Duty::SendValues(to, from, last) => self.send_values(to, from, last),
                Duty::Supply(supply) => self.log_writer.supply(supply).await,
                Duty::Scrub => self.shared.disk.scrub_now(),
                Duty::BeginAgain => self.reopening = Some(Reopening::Outvoted),
            }
        }
        if self.published.fault.borrow().is_some() && !self.learner.readiness().is_faulty {
            self.published.fault.send_replace(None);
        }
        if *self.published.stranded.borrow() != self.learner.is_stranded() {
            self.published.stranded.send_replace(self.learner.is_stranded());
        }
    }

    /// Drops the state, and continues as after a restart. Returns `None` if the node must stop.
    pub(super) async fn reopen(&mut self, why: Reopening, inbox: &mut Inbox) -> Option<()> {
        self.published.loading.send_replace(true);
        self.published.keys.send_replace(None);
        self.decline_waiting();
        self.watches.close_all();
        let (status, old_keys) = (self.learner.status(), self.learner.begin_install());
        let asked = self.log_writer.clone().ask(|reply| LogWrite::Reopen(why, old_keys, reply));
        let Loaded { learner, marker, marks, checkpoints } =
            *self.meanwhile(asked, status, inbox).await?;
        (self.learner, self.marker, self.checkpoints) = (learner, marker, checkpoints);
        self.out.clear();
        self.begin(marks);
        self.set_peers();
        self.published.loading.send_replace(false);
        Some(())
    }

    /// Reads values for another learner, with a thread that may block. It asks again if none come.
    fn send_values(&self, to: LearnerId, from: Index, last: Index) {
        let Ok(permit) = self.reading.clone().try_acquire_owned() else { return };
        let (shared, reader, search) =
            (self.shared.clone(), self.reader.clone(), self.search(from));
        let (epoch, deleted) = (self.epoch, self.marks.start().deleted_index());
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
