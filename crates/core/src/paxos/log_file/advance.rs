//! Lets the log begin at a later cut, so that old writes of keys leave the disk. The values of the
//! list move into volumes first. This needs no new checkpoint.

use std::collections::VecDeque;

use super::{
    Cut, Files, LogFile, LogReader, LogStart, Mark, Packer, Retention, Volume, first_entry,
};
use crate::paxos::journal::{JournalError, Position, Storage, StorageError};
use crate::paxos::state_machine::ListCheck;
use crate::types::{FormatVersion, Slot};

/// A volume of less than this part of a segment is written again, together with the next values.
/// So a few values among many keys do not need many files.
const SMALL_PART: u64 = 4;

/// The work that is left until the log has its new start.
#[derive(Debug)]
pub(super) struct Advance {
    cut: Cut,
    /// The old volumes that stay, and in the end the new ones too.
    volumes: Vec<Volume>,
    /// What must be read: where each part begins, and the slot before which it ends.
    parts: VecDeque<(Mark, Slot)>,
    packer: Packer,
    check: ListCheck,
}

impl<S: Storage> LogFile<S> {
    /// Whether the log loses its old slots by [`Advance`]. Older programs do not know volumes.
    pub(super) fn advances(&self) -> bool {
        self.format >= FormatVersion::VOLUMES
    }

    /// Whether it is worth deleting the slots before `cut`: they have writes of keys, or no values.
    pub(super) fn is_worth_moving(&self, cut: Cut) -> bool {
        self.last_request > self.cuts.deleted().slot || self.cuts.is_empty_before(cut, &self.gaps)
    }

    /// The next advance, if one is due. The log is at `here`.
    pub(super) fn plan_advance(
        &self,
        here: Cut,
        retention: Retention,
        may_copy: bool,
    ) -> Option<Advance> {
        let old = self.cuts.deleted();
        if !self.advances() || self.held.is_some_and(|held| held <= old.slot) {
            return None;
        }
        let segment_bytes = self.journal.segment_bytes();
        let volumes = self.cuts.volumes_to_keep(here, (segment_bytes, &self.gaps), retention);
        let volumes = self.without_forgotten_hole(volumes, retention);
        // A crash can leave a cut without its checkpoint. A restart then needs older slots.
        let last = self.held.map_or(self.checkpointed, |held| held.min(self.checkpointed));
        // Usually a checkpoint applies the limits. On a full disk there may be none.
        let exceeded = self.cuts.exceeded(here, (segment_bytes, &self.gaps), retention);
        if let Some(cut) = exceeded.filter(|cut| self.usage.is_tight && cut.slot <= last) {
            let check = ListCheck::starting_at(cut.index.next(), self.gaps.clone());
            return Some(Advance {
                cut,
                volumes: Vec::new(),
                parts: VecDeque::new(),
                packer: self.packer(),
                check,
            });
        }
        let is_due = |cut: &&Cut| {
            (old.slot.next()..=last).contains(&cut.slot)
                && here.segment.saturating_sub(cut.segment) >= self.kept_segments()
                && self.is_worth_moving(**cut)
                && (may_copy && !self.repairs.has_damaged_log()
                    || self.cuts.is_empty_before(**cut, &self.gaps))
        };
        // A long list moves in several steps, each of which frees its segments.
        let fits = |cut: &&Cut| self.can_copy_segments(self.segments_with_values(old, **cut).len());
        let due = || self.cuts.all().iter().filter(is_due);
        let cut = due().rfind(fits).or_else(|| due().next()).copied().unwrap_or(old);
        if cut == old && volumes.len() == self.cuts.start().volumes.len() {
            return None;
        }
        let mut volumes = volumes.to_vec();
        let (mut parts, mut first) = (VecDeque::new(), old.index.next());
        if !self.cuts.is_empty_before(cut, &self.gaps) {
            // A limit deletes whole volumes. One that keeps getting new values would never go.
            let may_join = retention.values.is_none() && retention.age_ms.is_none();
            let is_small =
                |last: &mut Volume| !last.is_hole() && last.bytes < segment_bytes / SMALL_PART;
            if let Some(small) = volumes.pop_if(|last| may_join && is_small(last)) {
                parts.push_back((small.mark(), old.slot.next()));
                first = small.first;
            }
            parts.extend(self.segments_with_values(old, cut));
        }
        let check = ListCheck::starting_at(first, self.gaps.clone());
        Some(Advance { cut, volumes, parts, packer: self.packer(), check })
    }

    /// The parts of the log between two cuts that may have values.
    pub(super) fn segments_with_values(&self, after: Cut, through: Cut) -> Vec<(Mark, Slot)> {
        let firsts = self.journal.segments().iter().filter_map(|(generation, info)| {
            let (slot, index) = first_entry(info)?;
            Some(Mark { slot, index, position: Position { generation: *generation, offset: 0 } })
        });
        let mut firsts = firsts.filter(|first| first.slot <= through.slot).peekable();
        let mut parts = Vec::new();
        while let Some(first) = firsts.next() {
            let last = (through.slot.next(), through.index.next());
            let (end, next_index) = firsts.peek().map_or(last, |next| (next.slot, next.index));
            let slot = first.slot.max(after.slot.next());
            if slot < end && first.index < next_index {
                parts.push((Mark { slot, ..first }, end));
            }
        }
        parts
    }
}

impl Advance {
    /// Moves the values of one segment. Returns whether more is left.
    pub(super) fn step(
        &mut self,
        files: &mut impl Files,
        reader: &impl LogReader,
    ) -> Result<bool, StorageError> {
        let Some((mark, end)) = self.parts.pop_front() else {
            if !self.check.ends_at(self.cut.index) {
                let reason = format!("the log lacks values through index {}", self.cut.index);
                let position = Position { generation: self.cut.segment(), offset: 0 };
                return Err(StorageError::new(JournalError::damaged(position, reason)));
            }
            self.volumes.extend(self.packer.finish(files)?);
            files.write_start(&self.start().to_bytes())?;
            return Ok(false);
        };
        let mut packed = Ok(());
        let read = reader.scan_before(mark, end, |entry| {
            self.check.add(&entry);
            packed = self.packer.add(files, &entry);
            packed.is_ok()
        });
        read.map_err(StorageError::new)?;
        packed.map(|()| true)
    }

    /// The start of the log, when no step is left.
    pub(super) fn start(&self) -> LogStart {
        LogStart { cut: self.cut, volumes: self.volumes.as_slice().into() }
    }
}
