//! Tracks the minimum of recently measured durations.
//!
//! Load and lost messages can only make an operation slower. So the minimum estimates the time that
//! the network or the disks themselves need.

use std::time::Duration;

/// A node whose round-trip time is at least this long is considered far away. For nearer nodes,
/// sending extra messages to save a round trip costs more than it gains.
pub(super) const FAR_ROUND_TRIP: Duration = Duration::from_millis(1);

/// The number of samples in a group. The minimum is taken over the last complete group and the
/// current, incomplete one.
const GROUP_SAMPLES: u8 = 16;

/// The minimum of the most recent duration samples.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RecentMinimum {
    /// The minimum of the last complete group of samples.
    previous_group: Option<Duration>,
    /// The minimum of the group that is being filled.
    current_group: Option<Duration>,
    /// The number of samples in the group that is being filled.
    count: u8,
}

impl RecentMinimum {
    pub(super) fn add(&mut self, sample: Duration) {
        self.current_group = Some(self.current_group.map_or(sample, |minimum| minimum.min(sample)));
        self.count += 1;
        if self.count == GROUP_SAMPLES {
            *self = Self { previous_group: self.current_group, ..Self::default() };
        }
    }

    /// Returns the minimum, however few samples it is based on. `None` if there is no sample.
    pub(super) fn provisional(self) -> Option<Duration> {
        self.previous_group.into_iter().chain(self.current_group).min()
    }

    /// Returns the minimum once a whole group of samples has been collected, and zero before.
    pub(super) fn confirmed_or_zero(self) -> Duration {
        self.previous_group.and(self.provisional()).unwrap_or_default()
    }
}
