//! Decides when a learner writes a checkpoint. A checkpoint contains all keys and their history, so
//! it can be expensive; but a restart must apply everything after it again.
//!
//! So a checkpoint waits until the new slots are as large as it is. Then it at most doubles what is
//! written, and a restart replays no more than it loads.

use crate::paxos::state_machine::Delivered;
use crate::types::{Bug, Slot, planted};

/// A restart replays requests to the keys slowly. So after this many bytes of them a checkpoint can
/// be due, however few slots they take.
const RESTART_BYTES: u64 = 48 << 20;

/// To replay a request takes as long as to load so many bytes, however short it is.
const REQUEST_BYTES: u64 = 512;

/// Counts what was delivered since the last checkpoint, and says when the next one begins.
#[derive(Debug, Clone, Default)]
pub struct CheckpointSchedule {
    slot: Slot,
    /// Bytes of all slots after it, and of those with requests to the keys.
    bytes: u64,
    request_bytes: u64,
    /// How many checkpoints the log writer has got, and how many it has finished.
    begun: u64,
    written: u64,
    /// Whether the log writer needs one to delete old slots.
    is_wanted: bool,
    /// By how many eighths this learner waits longer.
    eighths: u64,
}

impl CheckpointSchedule {
    /// The schedule of a learner that starts after `slot`.
    #[must_use]
    pub fn after(slot: Slot) -> Self {
        Self { slot, ..Self::default() }
    }

    /// Lets the learner at this `place` wait a little longer than the one before it. All learners
    /// count the same bytes, and would otherwise keep all their disks busy at the same time.
    #[doc(hidden)]
    pub fn stagger(&mut self, place: usize) {
        self.eighths = u64::try_from(place % 3).unwrap_or(0);
    }

    /// Counts a delivered slot.
    pub fn on_delivered(&mut self, delivered: &Delivered) {
        let count = |number: usize| u64::try_from(number).unwrap_or(u64::MAX);
        let requests = delivered.deliveries.iter().filter(|it| it.outcome.is_of_keys()).count();
        let bytes = count(delivered.batch.len()) + count(requests) * REQUEST_BYTES;
        self.bytes += bytes;
        if requests > 0 {
            self.request_bytes += bytes;
        }
    }

    /// The log writer has finished so many checkpoints, and says whether it needs another one.
    ///
    /// # Panics
    /// When it has finished more checkpoints than have begun.
    pub fn on_written(&mut self, written: u64, is_wanted: bool) {
        assert!(written <= self.begun, "only a checkpoint that has begun is written");
        (self.written, self.is_wanted) = (written, is_wanted);
    }

    /// Whether a checkpoint begins now, at `slot`. Usually there is one `every` so many slots.
    /// The host must then write one, after the slots that are delivered so far.
    pub fn begins(&mut self, slot: Slot, every: u64, keys_bytes: u64) -> bool {
        let own = |bytes: u64| bytes.saturating_add(bytes / 8 * self.eighths);
        let is_long = slot.beyond(self.slot) >= every || self.request_bytes >= own(RESTART_BYTES);
        let is_due = self.is_wanted && !planted(Bug::SkipWantedCheckpoint)
            || is_long && self.bytes >= own(keys_bytes);
        // A second one would wait for the first one, and keep old values in memory meanwhile.
        if !is_due || self.written < self.begun && !planted(Bug::OverlapCheckpoints) {
            return false;
        }
        self.begun += 1;
        self.count_from(slot);
        true
    }

    /// A checkpoint or a snapshot covers everything through `slot`.
    pub fn count_from(&mut self, slot: Slot) {
        let Self { begun, written, eighths, .. } = *self;
        *self = Self { begun, written, eighths, ..Self::after(slot) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_learners_begin_a_large_checkpoint_one_after_the_other() {
        let begins_at = |place| {
            (0..2000).find(|mib| {
                let (bytes, request_bytes) = (mib << 20, mib << 20);
                let mut it = CheckpointSchedule { bytes, request_bytes, ..Default::default() };
                it.stagger(place);
                it.begins(Slot::FIRST, 10_000, 800 << 20)
            })
        };
        assert_eq!([0, 1, 2].map(begins_at), [800, 900, 1000].map(Some));
    }

    #[test]
    fn a_checkpoint_waits_until_the_one_before_it_is_written() {
        let mut checkpoints = CheckpointSchedule::default();
        assert!(!checkpoints.begins(Slot::new(9), 10, 0));
        assert!(checkpoints.begins(Slot::new(10), 10, 0));
        checkpoints.on_written(0, true);
        assert!(!checkpoints.begins(Slot::new(30), 10, 0));
        checkpoints.on_written(1, false);
        assert!(checkpoints.begins(Slot::new(30), 10, 0));
    }

    #[test]
    fn with_many_keys_the_bytes_decide_and_not_the_slots() {
        let bytes = 256 << 20;
        let mut checkpoints = CheckpointSchedule { bytes, ..CheckpointSchedule::default() };
        assert!(!checkpoints.begins(Slot::FIRST, 10, bytes), "values are replayed quickly");
        checkpoints.request_bytes = bytes;
        assert!(!checkpoints.begins(Slot::new(99), 10, bytes + 1));
        assert!(checkpoints.begins(Slot::FIRST, 10, bytes));
    }
}
