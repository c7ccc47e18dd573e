//! Tracks the minimum of recently measured durations.
//!
//! Load and lost messages can only make an operation slower. So the minimum estimates the time that
//! the network or the disks themselves need.

use std::time::Duration;

/// A node whose round-trip time is at least this long is considered far away. For nearer nodes,
/// sending extra messages to save a round trip costs more than it gains.
pub(super) const FAR_ROUND_TRIP_MIN: Duration = Duration::from_millis(1);

/// The number of samples in a group. The minimum is taken over the last complete group and the
/// current, incomplete one.
const SAMPLES_PER_GROUP: u8 = 16;

/// The minimum of the most recent duration samples.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RecentMinimum {
    /// The minimum of the last complete group of samples.
    previous_group_min: Option<Duration>,
    /// The minimum of the group that is being filled.
    current_group_min: Option<Duration>,
    /// The number of samples in the group that is being filled.
    current_group_samples: u8,
}

impl RecentMinimum {
    /// Adds a sample. When this completes a group of samples, the previous group is forgotten.
    pub(super) fn add(&mut self, sample: Duration) {
        self.current_group_min =
            Some(self.current_group_min.map_or(sample, |minimum| minimum.min(sample)));
        self.current_group_samples += 1;
        if self.current_group_samples == SAMPLES_PER_GROUP {
            *self = Self { previous_group_min: self.current_group_min, ..Self::default() };
        }
    }

    /// Returns the minimum, however few samples it is based on. `None` if there is no sample.
    pub(super) fn provisional_min(self) -> Option<Duration> {
        self.previous_group_min.into_iter().chain(self.current_group_min).min()
    }

    /// Returns the minimum once `SAMPLES_PER_GROUP` samples have been collected. Returns zero
    /// until then.
    pub(super) fn confirmed_min_or_zero(self) -> Duration {
        self.previous_group_min.and(self.provisional_min()).unwrap_or_default()
    }
}
