//! What the thread of a learner's log does in the real program: it writes, checks and repairs.

use paxosd_core::paxos::journal::JournalError;
use paxosd_core::paxos::log_file::{LogFile, Mark};
use paxosd_core::types::Instant;

use super::{Backlog, LearnerHost, now_ms};
use crate::disk::{Full, SimStorage};
use crate::host::Output;

impl LearnerHost {
    /// Writes the backlog, unless a write is under way.
    pub(super) fn write(&mut self, now: Instant) -> Option<Output> {
        let Backlog { epoch, restored, entries, checkpoint, is_look_due, is_stalled } =
            &self.backlog;
        let has_work =
            epoch.is_some() || restored.is_some() || !entries.is_empty() || checkpoint.is_some();
        if self.writing.is_some()
            || *is_stalled
            || !(has_work || *is_look_due || self.disk.borrow().needs_check())
        {
            return None;
        }
        let mut store = self.store.take()?;
        for file in self.files().scrub(|| store.checks()) {
            store.on_damage(file);
        }
        if let Some(file) =
            store.condition().damaged.first().filter(|_| !self.disk.borrow().has_rotted)
        {
            return Some(Output::FalseDamage(file.to_string()));
        }
        (self.backlog.is_look_due, self.backlog.is_stalled) = (false, self.disk.borrow().is_full);
        Some(match self.write_to(store, now) {
            Ok((store, marks)) => {
                let before = std::mem::replace(&mut self.condition, store.condition());
                // The result of a repair must pass the checks too.
                let is_readable = self.disk.borrow().unreadable.is_empty();
                self.disk.borrow_mut().is_scrub_due |=
                    is_readable && self.condition.repaired > before.repaired;
                (self.store, self.writing) = (Some(store), Some(marks));
                Output::DiskStarted
            }
            Err(error) => Output::Failed(error),
        })
    }

    fn write_to(
        &mut self,
        mut store: LogFile<SimStorage>,
        now: Instant,
    ) -> Result<(LogFile<SimStorage>, Vec<Mark>), JournalError> {
        if let Some(epoch) = self.backlog.epoch.take_if(|epoch| store.has_space_for_epoch(epoch)) {
            store = store.keep_epoch(epoch)?;
            if self.backlog.restored.is_some() {
                // The snapshot gets a write of its own, and everything else comes after it.
                return Ok((store, Vec::new()));
            }
        }
        if self.backlog.epoch.is_some()
            || self.backlog.restored.is_some() && self.disk.borrow().is_full
        {
            return Ok((store, Vec::new()));
        }
        if let Some(snapshot) = self.backlog.restored.take() {
            store = store.restore(&mut self.files(), &snapshot, now_ms(now))?;
        }
        let (appended, marks) = store.append_what_fits(&mut self.backlog.entries)?;
        store = appended.settle()?;
        store.hold(self.learner.held_slot(now));
        self.do_chores(&mut store, now);
        Ok((store, marks))
    }

    fn do_chores(&mut self, store: &mut LogFile<SimStorage>, now: Instant) {
        let (retention, now_ms) = (self.retention, now_ms(now));
        let mut checkpoint = self.backlog.checkpoint.take_if(|it| it.slot() <= store.slot());
        while let Some(mut chore) = checkpoint
            .take()
            .and_then(|snapshot| store.checkpoint_chore(&snapshot, retention, now_ms))
            .or_else(|| store.next_chore(retention, now_ms))
        {
            loop {
                match chore.step(&mut self.files(), &self.files()) {
                    Ok(true) => {}
                    Ok(false) => break store.finish_chore(chore),
                    Err(error) => {
                        let (mut disk, is_full) =
                            (self.disk.borrow_mut(), error.cause::<Full>().is_some());
                        assert!(
                            is_full || disk.has_rotted,
                            "a chore fails on a good disk: {error}"
                        );
                        disk.is_scrub_due |= !is_full;
                        self.backlog.is_stalled = true;
                        return store.abandon_chore();
                    }
                }
            }
        }
    }
}
