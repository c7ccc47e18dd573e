//! Decides when a learner writes a checkpoint. A checkpoint contains all keys and their history, so
//! it can be expensive. But a restart must apply all slots after the checkpoint again.
//!
//! So a checkpoint waits until the slots since the last checkpoint are as large as the keys.
//! Checkpoints then at most double the bytes that are written, and a restart replays no more than
//! it loads.

use crate::paxos::state_machine::Delivered;
use crate::types::Slot;
use crate::types::planted::{Bug, planted};

/// A checkpoint is normally due after a fixed number of slots. It may be due sooner, once the slots
/// with key-value requests since the last checkpoint total this many bytes. A restart replays such
/// requests slowly.
const KV_REPLAY_BYTES_MAX: u64 = 48 << 20;

/// The fixed cost of replaying one key-value request at a restart. Replaying it takes about as long
/// as loading this many bytes of a checkpoint.
const KV_REQUEST_REPLAY_COST_BYTES: u64 = 512;

/// Counts what was delivered since the last checkpoint, and decides when the next checkpoint
/// begins.
#[derive(Debug, Clone, Default)]
pub struct CheckpointSchedule {
    /// The last slot that the last checkpoint covers.
    slot: Slot,
    /// The bytes of all slots since the last checkpoint, plus [`KV_REQUEST_REPLAY_COST_BYTES`] for
    /// each request.
    bytes_since_checkpoint: u64,
    /// The part of `bytes_since_checkpoint` from slots with requests to the keys.
    kv_request_bytes: u64,
    /// How many checkpoints were handed to the log writer.
    checkpoints_begun: u64,
    /// How many checkpoints the log writer has finished.
    checkpoints_written: u64,
    /// Whether the log writer needs a checkpoint, for example to delete old slots.
    is_checkpoint_requested: bool,
    /// This learner waits for this many eighths more bytes before a checkpoint, so that the
    /// learners do not all write one at the same time. See [`Self::stagger`].
    threshold_increase_eighths: u64,
}

impl CheckpointSchedule {
    /// Returns the schedule of a learner whose last checkpoint is at `slot`.
    #[must_use]
    pub fn after(slot: Slot) -> Self {
        Self { slot, ..Self::default() }
    }

    /// Delays this learner's checkpoints, by raising its byte thresholds by up to a quarter. The
    /// amount depends on `place`, the learner's position among the learners. All learners count the
    /// same bytes, and would otherwise all write their checkpoints at the same time.
    pub fn stagger(&mut self, place: usize) {
        self.threshold_increase_eighths = u64::try_from(place % 3).unwrap_or(0);
    }

    /// Counts a delivered slot.
    pub fn on_delivered(&mut self, delivered: &Delivered) {
        let count = |number: usize| u64::try_from(number).unwrap_or(u64::MAX);
        let requests =
            delivered.deliveries.iter().filter(|delivery| delivery.outcome.is_of_keys()).count();
        let bytes = count(delivered.batch.len()) + count(requests) * KV_REQUEST_REPLAY_COST_BYTES;
        self.bytes_since_checkpoint += bytes;
        if requests > 0 {
            self.kv_request_bytes += bytes;
        }
    }

    /// Records the log writer's report: how many checkpoints it has finished in total, and whether
    /// it needs another one.
    ///
    /// # Panics
    /// When the writer has finished more checkpoints than have begun.
    pub fn on_written(&mut self, checkpoints_written: u64, is_checkpoint_requested: bool) {
        assert!(
            checkpoints_written <= self.checkpoints_begun,
            "only a checkpoint that has begun is written"
        );
        self.checkpoints_written = checkpoints_written;
        self.is_checkpoint_requested = is_checkpoint_requested;
    }

    /// Decides whether a checkpoint is due at `slot`, and if so records that it has begun. The
    /// caller must then write the checkpoint, after the slots that were delivered so far.
    ///
    /// `every` is the usual number of slots between checkpoints, and `keys_bytes` is the size of
    /// the keys with their history.
    pub fn begins(&mut self, slot: Slot, every: u64, keys_bytes: u64) -> bool {
        let staggered =
            |bytes: u64| bytes.saturating_add(bytes / 8 * self.threshold_increase_eighths);
        let is_replay_long = slot.beyond(self.slot) >= every
            || self.kv_request_bytes >= staggered(KV_REPLAY_BYTES_MAX);
        let is_due = self.is_checkpoint_requested && !planted(Bug::SkipWantedCheckpoint)
            || is_replay_long && self.bytes_since_checkpoint >= staggered(keys_bytes);
        // Do not begin a checkpoint while another is being written. It would only wait, and
        // meanwhile keep overwritten values in memory.
        if !is_due
            || self.checkpoints_written < self.checkpoints_begun
                && !planted(Bug::OverlapCheckpoints)
        {
            return false;
        }
        self.checkpoints_begun += 1;
        self.count_from(slot);
        true
    }

    /// Restarts the counts, because a checkpoint or a snapshot covers everything through `slot`.
    pub fn count_from(&mut self, slot: Slot) {
        let Self { checkpoints_begun, checkpoints_written, threshold_increase_eighths, .. } = *self;
        *self = Self {
            checkpoints_begun,
            checkpoints_written,
            threshold_increase_eighths,
            ..Self::after(slot)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_learners_begin_a_large_checkpoint_one_after_the_other() {
        let begins_at = |place| {
            (0..2000).find(|mib| {
                let (bytes, kv_request_bytes) = (mib << 20, mib << 20);
                let mut schedule = CheckpointSchedule {
                    bytes_since_checkpoint: bytes,
                    kv_request_bytes,
                    ..Default::default()
                };
                schedule.stagger(place);
                schedule.begins(Slot::FIRST, 10_000, 800 << 20)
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
        let mut checkpoints =
            CheckpointSchedule { bytes_since_checkpoint: bytes, ..CheckpointSchedule::default() };
        assert!(!checkpoints.begins(Slot::FIRST, 10, bytes), "values are replayed quickly");
        checkpoints.kv_request_bytes = bytes;
        assert!(!checkpoints.begins(Slot::new(99), 10, bytes + 1));
        assert!(checkpoints.begins(Slot::FIRST, 10, bytes));
    }
}
