//! The slow work beside a log: checkpoints, moving old values, and deleting files.
//!
//! A chore needs nothing of the log while it runs. So the host can run it on another thread, and
//! goes on appending. There is one chore at a time.

use super::advance::Advance;
use super::{Cut, Files, LogFile, LogReader, Retention, Saving};
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::journal::{Storage, StorageError};

/// Some slow work. Call [`Chore::step`] until it is done, and then [`LogFile::finish_chore`]. A
/// chore can be dropped at any step, as by a crash; only [`LogFile::restore`] may follow then.
#[derive(Debug)]
pub struct Chore(Work);

#[derive(Debug)]
enum Work {
    Save(Box<Saving>),
    Advance(Box<Advance>),
    Tidy(Needed),
}

/// The snapshots and volumes that a log still needs.
#[derive(Debug)]
pub(super) struct Needed {
    cuts: Vec<Cut>,
    volumes: Vec<u64>,
}

impl<S: Storage> LogFile<S> {
    /// The chore that does what [`LogFile::save`] does. `None` if there is nothing to do.
    #[must_use]
    pub fn checkpoint_chore(&self, log: &Snapshot, keep: Retention, now_ms: u64) -> Option<Chore> {
        Some(Chore(Work::Save(Box::new(self.plan_save(log, keep, now_ms)?))))
    }

    /// The next chore that needs no checkpoint, if one is due. Tell the readers where the log
    /// starts before you run it: it may delete files.
    pub fn next_chore(&mut self, retention: Retention, now_ms: u64) -> Option<Chore> {
        if self.arrived.is_some() {
            return None;
        }
        let work = match self.take_untidy() {
            Some(needed) => Work::Tidy(needed),
            None => Work::Advance(Box::new(self.plan_advance(self.here(now_ms)?, retention)?)),
        };
        Some(Chore(work))
    }

    /// Takes over the result of a chore that has no step left.
    pub fn finish_chore(&mut self, Chore(work): Chore) {
        match work {
            Work::Save(saving) => self.finish_save(*saving),
            Work::Advance(advance) => {
                let start = advance.start();
                self.journal.release_before(start.cut.segment());
                self.count_volumes(&start.volumes);
                self.cuts.advance(start);
                self.is_untidy = true;
            }
            Work::Tidy(_) => {}
        }
    }

    /// What is needed, if there may be other files too.
    pub(super) fn take_untidy(&mut self) -> Option<Needed> {
        std::mem::take(&mut self.is_untidy).then(|| Needed {
            cuts: self.cuts.all().to_vec(),
            volumes: self.cuts.start().volumes.iter().map(|volume| volume.number).collect(),
        })
    }
}

impl Chore {
    /// Whether it writes a checkpoint.
    #[must_use]
    pub const fn is_checkpoint(&self) -> bool {
        matches!(self.0, Work::Save(_))
    }

    /// Does the next part of the work. Returns whether more is left.
    ///
    /// # Errors
    /// When the disk returns an error, or the log is damaged. The files on disk are still good.
    pub fn step(
        &mut self,
        files: &mut impl Files,
        reader: &impl LogReader,
    ) -> Result<bool, StorageError> {
        match &mut self.0 {
            Work::Save(saving) => saving.step(files),
            Work::Advance(advance) => advance.step(files, reader),
            Work::Tidy(needed) => needed.delete_others(files).map(|()| false),
        }
    }
}

impl Needed {
    pub(super) fn delete_others(&self, files: &mut impl Files) -> Result<(), StorageError> {
        files.keep_snapshots(&self.cuts)?;
        files.keep_volumes(&self.volumes)
    }
}
