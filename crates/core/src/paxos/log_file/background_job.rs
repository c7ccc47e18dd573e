//! Background jobs: the slow work on a log's files, which must not delay appends. Jobs write
//! checkpoints, move old values, repair damage and delete files.
//!
//! A job does not borrow the log while it runs, so the host can run it on another thread and
//! continue to append. Only one job may exist at a time, because each job is planned from the
//! current set of files.

use super::advance::StartMove;
use super::value_repair::ValueRepair;
use super::{Cut, Files, LogFile, LogReader, LogStart, Retention, Saving};
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::journal::{Generation, Storage, StorageError};

/// A background job on the files of a log.
///
/// Call [`BackgroundJob::step`] until it returns `false`, and then [`LogFile::finish_chore`]. If a
/// step fails because of damage or a full disk, call [`LogFile::abandon_chore`].
///
/// A job can be dropped after any step, which leaves the files as a crash would. Only
/// [`LogFile::restore`] may follow then.
#[derive(Debug)]
pub struct BackgroundJob(pub(super) JobKind);

/// The kinds of background job, each with its state.
#[derive(Debug)]
pub(super) enum JobKind {
    /// Writes a checkpoint.
    Save(Box<Saving>),
    /// Deletes old slots, by moving the start of the log to a later snapshot. The values that those
    /// slots appended to the list are first copied into value files.
    StartMove(Box<StartMove>),
    /// Deletes the snapshots and value files that are no longer needed.
    DeleteUnneeded(NeededFiles),
    /// Replaces damaged files, or restores lost values of the list.
    ValueRepair(Box<ValueRepair>),
    /// Rewrites the damaged file `start`, which records where the log begins.
    RewriteStart(LogStart),
    /// Deletes all quarantined files, at the end of a repair.
    DeleteAllQuarantined,
    /// Deletes these quarantined files, whose contents the log has recovered.
    DeleteQuarantined(Vec<Generation>),
}

/// Tracks whether the next background job may copy old values out of the segments. After a job
/// fails, the next one must not. Otherwise a copy that does not fit on the disk would be retried
/// forever, and would block the deletions that make space for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyPermission {
    /// Jobs may copy values.
    Allowed,
    /// The last job has failed, so the next job must not copy values.
    SuspendNext,
    /// The job that must not copy values is being planned, or is running.
    Suspended,
}

/// The snapshots and value files that a log still needs. All others can be deleted.
#[derive(Debug)]
pub(super) struct NeededFiles {
    /// Identifies the snapshots to keep.
    cuts: Vec<Cut>,
    /// The numbers of the value files, in ascending order.
    value_file_numbers: Vec<u64>,
}

impl<S: Storage> LogFile<S> {
    /// Returns a job that writes a checkpoint of `snapshot`, as [`LogFile::save`] does. If a
    /// segment or the first snapshot is damaged, the job also makes the log begin at this
    /// checkpoint. `None` if some slots of `snapshot` are not durable yet.
    #[must_use]
    pub fn checkpoint_chore(
        &self,
        snapshot: &Snapshot,
        keep: Retention,
        now_ms: u64,
    ) -> Option<BackgroundJob> {
        if let Some(repair) = self
            .plan_new_start(snapshot, now_ms)
            .filter(|_| self.copy_permission == CopyPermission::Allowed)
        {
            return Some(BackgroundJob(JobKind::ValueRepair(Box::new(repair))));
        }
        Some(BackgroundJob(JobKind::Save(Box::new(self.plan_save(snapshot, keep, now_ms)?))))
    }

    /// Returns the next due job that needs no checkpoint: deleting files, repairing damage, or
    /// making the log begin at a later snapshot.
    ///
    /// The job may delete files, so pass the current [`LogFile::start`] to all readers before you
    /// run it.
    pub fn next_chore(&mut self, retention: Retention, now_ms: u64) -> Option<BackgroundJob> {
        // Another learner's snapshot is being installed, and its value files are not listed in the
        // log yet. A cleanup job would delete them as unreferenced.
        if self.value_files_for_restore.is_some() {
            return None;
        }
        self.keeps_all_values = retention == Retention::default();
        if let Some(tidy) = self.tidy_chore() {
            return Some(tidy);
        }
        let may_copy = self.copy_permission != CopyPermission::SuspendNext;
        self.copy_permission =
            if may_copy { CopyPermission::Allowed } else { CopyPermission::Suspended };
        let work = match may_copy.then(|| self.plan_repair()).flatten() {
            Some(work) => work,
            None => JobKind::StartMove(Box::new(self.plan_start_move(
                self.end_as_cut(now_ms)?,
                retention,
                may_copy,
            )?)),
        };
        Some(BackgroundJob(work))
    }

    /// Returns the next job that only deletes files, if one is due. Unlike other jobs, it may run
    /// immediately after a job has failed.
    pub fn tidy_chore(&mut self) -> Option<BackgroundJob> {
        let tidy = self
            .value_files_for_restore
            .is_none()
            .then(|| self.take_due_cleanup())?
            .map(JobKind::DeleteUnneeded);
        tidy.or_else(|| self.plan_quarantine_cleanup()).map(BackgroundJob)
    }

    /// Applies the result of a job whose last step has succeeded.
    pub fn finish_chore(&mut self, BackgroundJob(work): BackgroundJob) {
        match work {
            JobKind::Save(saving) => self.finish_save(*saving),
            JobKind::StartMove(advance) => self.begin_at(advance.start()),
            JobKind::DeleteUnneeded(_) => {}
            JobKind::ValueRepair(repair) => self.finish_value_repair(*repair),
            JobKind::RewriteStart(_) => self.repairs.on_start_file_written(),
            JobKind::DeleteQuarantined(files) => self.repairs.on_quarantined_deleted(&files),
            JobKind::DeleteAllQuarantined => self.repairs.on_quarantine_emptied(),
        }
        self.forget_damage_in_unneeded_files();
    }

    /// Reports that a job failed because of damage or a full disk, before any of its changes took
    /// effect. A later job deletes the files that it has left behind.
    pub const fn abandon_chore(&mut self) {
        self.needs_cleanup = true;
        self.copy_permission = if matches!(self.copy_permission, CopyPermission::Allowed) {
            CopyPermission::SuspendNext
        } else {
            CopyPermission::Allowed
        };
    }

    /// Makes the log begin at `start`, after a job has written it to the file `start`.
    pub(super) fn begin_at(&mut self, start: LogStart) {
        self.journal.release_before(start.cut.segment());
        self.skip_used_file_numbers(&start.volumes);
        self.cuts.advance(start);
        self.repairs.on_start_file_written();
        self.needs_cleanup = true;
    }

    /// If `needs_cleanup` is set, clears it and returns the files that the cleanup must keep.
    pub(super) fn take_due_cleanup(&mut self) -> Option<NeededFiles> {
        std::mem::take(&mut self.needs_cleanup).then(|| {
            let mut volumes: Vec<u64> = self.start().volumes.iter().map(|it| it.number).collect();
            volumes.sort_unstable();
            NeededFiles { cuts: self.cuts.all().to_vec(), value_file_numbers: volumes }
        })
    }
}

impl BackgroundJob {
    /// Returns whether the job writes a checkpoint.
    #[must_use]
    pub const fn is_checkpoint(&self) -> bool {
        match &self.0 {
            JobKind::Save(_) => true,
            JobKind::ValueRepair(repair) => repair.is_checkpoint(),
            JobKind::StartMove(_)
            | JobKind::DeleteUnneeded(_)
            | JobKind::RewriteStart(_)
            | JobKind::DeleteAllQuarantined
            | JobKind::DeleteQuarantined(_) => false,
        }
    }

    /// Does the next step of the job. Returns whether more steps are left.
    ///
    /// # Errors
    /// When the disk returns an error, or the log is damaged. The job has not harmed any file that
    /// the log needs.
    pub fn step(
        &mut self,
        files: &mut impl Files,
        reader: &impl LogReader,
    ) -> Result<bool, StorageError> {
        match &mut self.0 {
            JobKind::Save(saving) => saving.step(files),
            JobKind::StartMove(advance) => advance.step(files, reader),
            JobKind::DeleteUnneeded(needed) => needed.delete_unneeded_files(files).map(|()| false),
            JobKind::ValueRepair(repair) => repair.step(files, reader),
            JobKind::RewriteStart(start) => files.write_start(&start.to_bytes()).map(|()| false),
            JobKind::DeleteQuarantined(redundant) => redundant
                .iter()
                .try_for_each(|file| files.delete_quarantined(*file))
                .map(|()| false),
            JobKind::DeleteAllQuarantined => files.release_aside().map(|()| false),
        }
    }
}

impl NeededFiles {
    pub(super) fn delete_unneeded_files(&self, files: &mut impl Files) -> Result<(), StorageError> {
        files.keep_snapshots(&self.cuts)?;
        files.keep_volumes(&self.value_file_numbers)
    }
}
