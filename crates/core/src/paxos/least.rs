//! The least of the recent times. Load and lost messages only add to a time, so this is what the
//! network or the disks need.

use std::time::Duration;

/// From this round trip on, a node is far. Below, more messages would cost more than they save.
pub(super) const FAR: Duration = Duration::from_millis(1);

/// It covers at least so many samples, and less than twice as many.
const SAMPLES: u8 = 16;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Least {
    /// Of the last full group of samples, and of those since.
    full: Option<Duration>,
    open: Option<Duration>,
    count: u8,
}

impl Least {
    pub(super) fn add(&mut self, sample: Duration) {
        self.open = Some(self.open.map_or(sample, |it| it.min(sample)));
        self.count += 1;
        if self.count == SAMPLES {
            *self = Self { full: self.open, ..Self::default() };
        }
    }

    /// `None` without any sample.
    pub(super) fn so_far(self) -> Option<Duration> {
        self.full.into_iter().chain(self.open).min()
    }

    /// Zero until there are enough samples.
    pub(super) fn certain(self) -> Duration {
        self.full.and(self.so_far()).unwrap_or_default()
    }
}
