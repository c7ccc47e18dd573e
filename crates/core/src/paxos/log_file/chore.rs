//! The slow work beside a log: checkpoints, moving old values, repairs, and deleting files.
//!
//! A chore needs nothing of the log while it runs. So the host can run it on another thread, and
//! goes on appending. There is one chore at a time.

use super::advance::Advance;
use super::value_repair::ValueRepair;
use super::{Cut, Files, LogFile, LogReader, LogStart, Retention, Saving};
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::journal::{Generation, Storage, StorageError};

/// Some slow work. Call [`Chore::step`] until it is done, and then [`LogFile::finish_chore`]. A
/// chore can be dropped at any step, as by a crash; only [`LogFile::restore`] may follow then.
#[derive(Debug)]
#[doc(alias = "background job")]
pub struct Chore(pub(super) Work);

#[derive(Debug)]
pub(super) enum Work {
    Save(Box<Saving>),
    Advance(Box<Advance>),
    Tidy(Needed),
    ValueRepair(Box<ValueRepair>),
    /// Writes the start again.
    Start(LogStart),
    /// Deletes what was set aside.
    Release,
    /// Deletes some of it.
    Drop(Vec<Generation>),
}

/// After a chore has failed, the next one copies no values. Otherwise a copy that does not fit
/// would for ever block the deletions that make space for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Setback {
    None,
    Failed,
    /// That next chore is being chosen, or runs.
    Yielding,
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
        if let Some(repair) =
            self.plan_new_start(log, now_ms).filter(|_| self.setback == Setback::None)
        {
            return Some(Chore(Work::ValueRepair(Box::new(repair))));
        }
        Some(Chore(Work::Save(Box::new(self.plan_save(log, keep, now_ms)?))))
    }

    /// The next chore that needs no checkpoint, if one is due. Tell the readers where the log
    /// starts before you run it: it may delete files.
    pub fn next_chore(&mut self, retention: Retention, now_ms: u64) -> Option<Chore> {
        if self.arrived.is_some() {
            return None;
        }
        self.keeps_all = retention == Retention::default();
        if let Some(tidy) = self.tidy_chore() {
            return Some(tidy);
        }
        let may_copy = self.setback != Setback::Failed;
        self.setback = if may_copy { Setback::None } else { Setback::Yielding };
        let work = match may_copy.then(|| self.plan_repair()).flatten() {
            Some(work) => work,
            None => Work::Advance(Box::new(self.plan_advance(
                self.here(now_ms)?,
                retention,
                may_copy,
            )?)),
        };
        Some(Chore(work))
    }

    /// The next chore, if it only deletes files. It need not wait after another one has failed.
    pub fn tidy_chore(&mut self) -> Option<Chore> {
        let tidy = self.arrived.is_none().then(|| self.take_untidy())?.map(Work::Tidy);
        tidy.or_else(|| self.plan_drop()).map(Chore)
    }

    /// Takes over the result of a chore that has no step left.
    pub fn finish_chore(&mut self, Chore(work): Chore) {
        match work {
            Work::Save(saving) => self.finish_save(*saving),
            Work::Advance(advance) => self.begin_at(advance.start()),
            Work::Tidy(_) => {}
            Work::ValueRepair(repair) => self.finish_mend(*repair),
            Work::Start(_) => self.repairs.on_start(),
            Work::Drop(files) => self.repairs.on_dropped(&files),
            Work::Release => self.repairs.on_release(),
        }
        self.forget_repaired();
    }

    /// Gives up a chore that has met damage or a full disk before anything of it counted.
    pub const fn abandon_chore(&mut self) {
        self.is_untidy = true;
        self.setback =
            if matches!(self.setback, Setback::None) { Setback::Failed } else { Setback::None };
    }

    /// The file `start` has this start now.
    pub(super) fn begin_at(&mut self, start: LogStart) {
        self.journal.release_before(start.cut.segment());
        self.count_volumes(&start.volumes);
        self.cuts.advance(start);
        self.repairs.on_start();
        self.is_untidy = true;
    }

    /// What is needed, if there may be other files too.
    pub(super) fn take_untidy(&mut self) -> Option<Needed> {
        std::mem::take(&mut self.is_untidy).then(|| {
            let mut volumes: Vec<u64> = self.start().volumes.iter().map(|it| it.number).collect();
            volumes.sort_unstable();
            Needed { cuts: self.cuts.all().to_vec(), volumes }
        })
    }
}

impl Chore {
    /// Whether it writes a checkpoint.
    #[must_use]
    pub const fn is_checkpoint(&self) -> bool {
        match &self.0 {
            Work::Save(_) => true,
            Work::ValueRepair(repair) => repair.is_checkpoint(),
            Work::Advance(_) | Work::Tidy(_) | Work::Start(_) | Work::Release | Work::Drop(_) => {
                false
            }
        }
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
            Work::ValueRepair(repair) => repair.step(files, reader),
            Work::Start(start) => files.write_start(&start.to_bytes()).map(|()| false),
            Work::Drop(spent) => {
                spent.iter().try_for_each(|it| files.drop_aside(*it)).map(|()| false)
            }
            Work::Release => files.release_aside().map(|()| false),
        }
    }
}

impl Needed {
    pub(super) fn delete_others(&self, files: &mut impl Files) -> Result<(), StorageError> {
        files.keep_snapshots(&self.cuts)?;
        files.keep_volumes(&self.volumes)
    }
}
