//! Decides when a learner writes a checkpoint. A checkpoint contains all keys, so it can be
//! expensive; but a restart must apply everything after it again.

use crate::paxos::state_machine::Delivered;
use crate::types::{Bug, Slot, planted};

/// A restart replays values of the list quickly. So a checkpoint is due only when the new slots
/// have the size of all keys divided by this number.
const VALUES_PART: u64 = 2;

/// A restart replays requests to the keys slowly. So a checkpoint can be due when they have the
/// size of all keys divided by this number, however few slots they take.
const REQUESTS_PART: u64 = 16;

/// Bytes of such requests that a restart may have to replay if there are few keys.
const RESTART_BYTES: u64 = 48 << 20;

/// An estimate: a restart loads keys so many times as fast as it replays requests.
const LOADING_SPEEDUP: u64 = 8;

/// After how many bytes of requests a checkpoint is due. Few keys load quickly, which leaves more
/// time to replay.
fn request_bytes_max(keys_bytes: u64) -> u64 {
    RESTART_BYTES.saturating_sub(keys_bytes / LOADING_SPEEDUP).max(keys_bytes / REQUESTS_PART)
}

/// Counts what was delivered since the last checkpoint, and says when the next one begins.
#[derive(Debug, Default)]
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
}

impl CheckpointSchedule {
    /// The schedule of a learner that starts after `slot`.
    #[must_use]
    pub fn after(slot: Slot) -> Self {
        Self { slot, ..Self::default() }
    }

    /// Counts a delivered slot.
    pub fn on_delivered(&mut self, delivered: &Delivered) {
        let bytes = u64::try_from(delivered.batch.len()).unwrap_or(u64::MAX);
        self.bytes += bytes;
        if delivered.deliveries.iter().any(|delivery| delivery.outcome.is_of_keys()) {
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
        let is_due = self.is_wanted && !planted(Bug::SkipWantedCheckpoint)
            || slot.beyond(self.slot) >= every && self.bytes >= keys_bytes / VALUES_PART
            || self.request_bytes >= request_bytes_max(keys_bytes);
        // A second one would stop the log until the first one is written.
        if !is_due || self.written < self.begun && !planted(Bug::OverlapCheckpoints) {
            return false;
        }
        self.begun += 1;
        self.count_from(slot);
        true
    }

    /// A checkpoint or a snapshot covers everything through `slot`.
    pub fn count_from(&mut self, slot: Slot) {
        *self = Self { begun: self.begun, written: self.written, ..Self::after(slot) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let (bytes, keys) = (16 << 20, 256 << 20);
        let mut checkpoints = CheckpointSchedule { bytes, ..CheckpointSchedule::default() };
        assert!(!checkpoints.begins(Slot::new(99), 10, keys));
        checkpoints.request_bytes = bytes;
        assert!(!checkpoints.begins(Slot::FIRST, 10, keys / 2), "fewer keys leave time to replay");
        assert!(checkpoints.begins(Slot::FIRST, 10, keys));
    }
}
