//! Tracks how far the log is chosen, and which replicated settings are active, such as the format
//! version.
//!
//! A proposer has no disk and applies no commands, so it depends on the learners for these facts.
//! Their reports can arrive late or out of order, and a learner can be far behind. So a report
//! never replaces the report of a later slot.

use crate::kv::Quota;
use crate::types::{FileRecord, FormatVersion, Slot};

/// The proposer's knowledge of the replicated log.
#[derive(Debug, Default)]
pub(crate) struct LogState {
    /// Every slot through this one is known to be chosen.
    chosen_through: Slot,
    /// The first slot whose value a learner could not determine. The next phase 1 must cover it,
    /// even though it is chosen.
    first_unresolved_slot: Option<Slot>,
    /// The cluster's active format version. `None` until a learner has reported it.
    format: Option<FormatVersion>,
    /// The newest quota of the key-value store that a learner has reported, with the slot of that
    /// report.
    quota: Option<(Slot, Quota)>,
    /// The highest slot that a learner has reported as delivered.
    reported_delivered_through: Slot,
    /// The log's record of which configuration file was last applied, as of the slot
    /// `reported_delivered_through`.
    file_record: Option<FileRecord>,
}

impl LogState {
    /// Returns the slot through which every slot is known to be chosen.
    pub(crate) const fn chosen_through(&self) -> Slot {
        self.chosen_through
    }

    /// Returns the cluster's active format version, or `None` until a learner has reported it.
    pub(crate) const fn format(&self) -> Option<FormatVersion> {
        self.format
    }

    /// Returns the key-value store's quota, if a learner has reported it for `slot` or a later
    /// slot.
    pub(crate) fn quota_reported_since(&self, slot: Slot) -> Option<Quota> {
        let (reported_at, quota) = self.quota?;
        (reported_at >= slot).then_some(quota)
    }

    /// Returns the highest slot that a learner has reported as applied.
    pub(crate) const fn reported_delivered_through(&self) -> Slot {
        self.reported_delivered_through
    }

    /// Returns the log's record of which configuration file was last applied.
    pub(crate) const fn file_record(&self) -> Option<FileRecord> {
        self.file_record
    }

    /// Records that every slot through `slot` is chosen.
    pub(crate) fn on_chosen_through(&mut self, slot: Slot) {
        self.chosen_through = self.chosen_through.max(slot);
    }

    /// Records a learner's report that it has applied every slot through `slot`. The report
    /// includes the format version, the quota and the last applied configuration file as of that
    /// slot.
    pub(crate) fn on_delivered(
        &mut self,
        slot: Slot,
        format: Option<FormatVersion>,
        quota: Option<Quota>,
        file_record: Option<FileRecord>,
    ) {
        self.on_chosen_through(slot);
        self.format = self.format.max(format);
        if let Some(quota) = quota
            && self.quota.is_none_or(|(reported_at, _)| slot > reported_at)
        {
            self.quota = Some((slot, quota));
        }
        if slot >= self.reported_delivered_through {
            self.reported_delivered_through = slot;
            self.file_record = file_record;
        }
    }

    /// Returns the first slot that the next phase 1 must cover.
    pub(crate) fn first_slot_to_prepare(&self) -> Slot {
        let first_unchosen = self.chosen_through.next();
        self.first_unresolved_slot.map_or(first_unchosen, |slot| slot.min(first_unchosen))
    }

    /// Makes every phase 1 cover the slots from `slot` on, until [`Self::clear_unresolved_slot`].
    pub(crate) const fn mark_unresolved_from(&mut self, slot: Slot) {
        self.first_unresolved_slot = Some(slot);
    }

    /// Returns whether a learner has failed to determine the value of a slot, which the next phase
    /// 1 must therefore cover.
    pub(crate) const fn has_unresolved_slot(&self) -> bool {
        self.first_unresolved_slot.is_some()
    }

    /// Forgets the slot that `mark_unresolved_from` has recorded.
    pub(crate) const fn clear_unresolved_slot(&mut self) {
        self.first_unresolved_slot = None;
    }
}
