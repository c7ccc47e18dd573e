//! The background job that deletes old slots, by moving the start of the log to a later snapshot
//! point (a cut).
//!
//! The list of values and the key-value store share one log. Old writes of keys are redundant,
//! because the snapshot at a cut has their result, but the values of the list must stay. So this
//! job copies the values before the cut into value files and replaces the file `start`. The old
//! segments can then be deleted. No new checkpoint is needed.

use std::collections::VecDeque;

use super::{
    Cut, Files, LogFile, LogReader, LogStart, Mark, Packer, Retention, ValueFile, first_entry,
};
use crate::paxos::journal::{JournalError, Position, Storage, StorageError};
use crate::paxos::state_machine::ListCheck;
use crate::types::{FormatVersion, Slot};

/// A value file counts as small if it is below the segment size divided by this number. If the
/// newest value file is small, it is merged with the next values to be copied. Otherwise a log with
/// few values among many key writes would produce many small files.
const SMALL_FILE_SEGMENT_DIVISOR: u64 = 4;

/// A running job that copies the list's values out of the oldest segments, so that the log can
/// begin at a later snapshot.
#[derive(Debug)]
pub(super) struct StartMove {
    /// The snapshot point at which the log will begin after this job.
    cut: Cut,
    /// The existing value files that stay. The last step adds the new files.
    value_files: Vec<ValueFile>,
    /// The ranges of the log that are still to be copied: the disk position at which each range
    /// begins, and the slot before which it ends.
    ranges_to_copy: VecDeque<(Mark, Slot)>,
    /// Writes the copied values into new value files.
    packer: Packer,
    /// Verifies that no value is missing from the copy, before the originals are deleted.
    completeness_check: ListCheck,
}

impl<S: Storage> LogFile<S> {
    /// Returns whether old slots can be deleted without losing the values that they appended to the
    /// list, by copying those values into separate value files. That needs format version 7,
    /// because older binaries cannot read such files.
    pub(super) fn can_use_value_files(&self) -> bool {
        self.format >= FormatVersion::VOLUMES
    }

    /// Returns whether deleting the slots before the snapshot point `cut` is likely to free space.
    /// That is the case if the log may have writes of keys, or if those slots added no values.
    /// Otherwise the values would only be copied into other files.
    pub(super) fn would_moving_start_free_space(&self, cut: Cut) -> bool {
        self.last_kv_request_slot > self.cuts.deleted().slot
            || self.cuts.has_no_values_before(cut, &self.gaps)
    }

    /// Plans a job that deletes old slots and makes the log begin at a later snapshot, if one is
    /// due. `here` is the end of the log. Unless `may_copy` is set, only a job that copies no
    /// values is planned.
    pub(super) fn plan_start_move(
        &self,
        here: Cut,
        retention: Retention,
        may_copy: bool,
    ) -> Option<StartMove> {
        let old_start = self.cuts.deleted();
        if !self.can_use_value_files()
            || self.keep_slots_after.is_some_and(|slot| slot <= old_start.slot)
        {
            return None;
        }
        let segment_bytes = self.journal.segment_bytes();
        let volumes = self.cuts.value_files_to_keep(here, segment_bytes, &self.gaps, retention);
        let volumes = self.without_unfillable_hole(volumes, retention);
        // The log must never begin after the checkpoint. A crash can leave a snapshot whose
        // checkpoint was not written, and a restart then replays from the older checkpoint.
        let last_allowed = self
            .keep_slots_after
            .map_or(self.checkpoint_slot, |slot| slot.min(self.checkpoint_slot));
        // Usually a checkpoint applies the retention limits. A nearly full disk may have no space
        // for a checkpoint, so apply them here.
        let exceeded =
            self.cuts.newest_cut_past_retention(here, segment_bytes, &self.gaps, retention);
        if let Some(cut) =
            exceeded.filter(|cut| self.usage.is_disk_nearly_full && cut.slot <= last_allowed)
        {
            let completeness_check = ListCheck::starting_at(cut.index.next(), self.gaps.clone());
            return Some(StartMove {
                cut,
                value_files: Vec::new(),
                ranges_to_copy: VecDeque::new(),
                packer: self.packer(),
                completeness_check,
            });
        }
        let is_due = |cut: &&Cut| {
            (old_start.slot.next()..=last_allowed).contains(&cut.slot)
                && here.segment.saturating_sub(cut.segment) >= self.kv_write_segments_to_keep()
                && self.would_moving_start_free_space(**cut)
                && (may_copy && !self.repairs.has_damaged_segment_or_value_file()
                    || self.cuts.has_no_values_before(**cut, &self.gaps))
        };
        // Choose the snapshot point at which the log will begin. Prefer the newest eligible one for
        // which a copy of the values fits on the disk. If no copy fits, take the oldest. Many
        // values are thus copied in several jobs, and each job frees the segments that it has
        // copied.
        let fits = |cut: &&Cut| {
            self.has_space_to_copy_segments(self.segments_with_values(old_start, **cut).len())
        };
        let due = || self.cuts.all().iter().filter(is_due);
        let cut = due().rfind(fits).or_else(|| due().next()).copied().unwrap_or(old_start);
        if cut == old_start && volumes.len() == self.cuts.start().volumes.len() {
            return None;
        }
        let mut volumes = volumes.to_vec();
        let mut ranges_to_copy = VecDeque::new();
        let mut first = old_start.index.next();
        if !self.cuts.has_no_values_before(cut, &self.gaps) {
            // A retention limit deletes only whole value files. A file that kept getting new values
            // would never be deleted, so do not merge files under a limit on values or age.
            let may_merge = retention.values.is_none() && retention.age_ms.is_none();
            let is_small = |file: &mut ValueFile| {
                !file.is_hole() && file.bytes < segment_bytes / SMALL_FILE_SEGMENT_DIVISOR
            };
            if let Some(small) = volumes.pop_if(|last| may_merge && is_small(last)) {
                ranges_to_copy.push_back((small.mark(), old_start.slot.next()));
                first = small.first;
            }
            ranges_to_copy.extend(self.segments_with_values(old_start, cut));
        }
        let completeness_check = ListCheck::starting_at(first, self.gaps.clone());
        Some(StartMove {
            cut,
            value_files: volumes,
            ranges_to_copy,
            packer: self.packer(),
            completeness_check,
        })
    }

    /// Returns the ranges of slots between `after` and `through` that may have values, one for each
    /// segment. A range is the disk position at which it begins, and the slot before which it ends.
    pub(super) fn segments_with_values(&self, after: Cut, through: Cut) -> Vec<(Mark, Slot)> {
        let firsts = self.journal.segments().iter().filter_map(|(generation, info)| {
            let (slot, index) = first_entry(info)?;
            Some(Mark { slot, index, position: Position { generation: *generation, offset: 0 } })
        });
        let mut firsts = firsts.filter(|first| first.slot <= through.slot).peekable();
        let mut ranges_to_copy = Vec::new();
        while let Some(first) = firsts.next() {
            let last = (through.slot.next(), through.index.next());
            let (end, next_index) = firsts.peek().map_or(last, |next| (next.slot, next.index));
            let slot = first.slot.max(after.slot.next());
            if slot < end && first.index < next_index {
                ranges_to_copy.push((Mark { slot, ..first }, end));
            }
        }
        ranges_to_copy
    }
}

impl StartMove {
    /// Copies the values of one segment or, as the last step, replaces the file `start`. Returns
    /// whether more steps are left.
    pub(super) fn step(
        &mut self,
        files: &mut impl Files,
        reader: &impl LogReader,
    ) -> Result<bool, StorageError> {
        let Some((mark, end)) = self.ranges_to_copy.pop_front() else {
            // Check that every value was copied. Once the file `start` is replaced, the old
            // segments may be deleted.
            if !self.completeness_check.ends_at(self.cut.index) {
                let reason = format!("the log lacks values through index {}", self.cut.index);
                let position = Position { generation: self.cut.segment(), offset: 0 };
                return Err(StorageError::new(JournalError::damaged(position, reason)));
            }
            self.value_files.extend(self.packer.finish(files)?);
            files.write_start(&self.start().to_bytes())?;
            return Ok(false);
        };
        let mut packed = Ok(());
        let read = reader.scan_before(mark, end, |entry| {
            self.completeness_check.add(&entry);
            packed = self.packer.add(files, &entry);
            packed.is_ok()
        });
        read.map_err(StorageError::new)?;
        packed.map(|()| true)
    }

    /// Returns the new start of the log. It is complete only after the last step.
    pub(super) fn start(&self) -> LogStart {
        LogStart { cut: self.cut, volumes: self.value_files.as_slice().into() }
    }
}
