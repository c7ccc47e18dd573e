//! How long sent bytes may take, before their sender thinks that they are lost.

use std::time::Duration;

use crate::types::{Bug, planted};

/// A write crosses the network twice. This allows for links of 8 Mbit/s.
const TIME_PER_BYTE: Duration = Duration::from_micros(2);

/// A caller with the default timeout still gets two more attempts.
const TRANSIT_MAX: Duration = Duration::from_secs(2);

/// The silence that a backlog of so many bytes can explain. A broken link does not wait for it.
pub(super) fn transit(bytes: usize) -> Duration {
    if planted(Bug::ResendBehindBacklog) {
        return Duration::ZERO;
    }
    TRANSIT_MAX.min(TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX))
}
