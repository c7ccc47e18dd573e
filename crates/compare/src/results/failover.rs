//! The results of `--failover`.

use serde::{Deserialize, Serialize};

use super::Conditions;
use crate::plan::failover::Event;
use crate::plan::system::System;

/// All that was measured.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Failovers {
    #[serde(flatten)]
    pub(crate) conditions: Conditions,
    /// Runs that do not count, for the machine stood still meanwhile.
    pub(crate) set_aside: u32,
    pub(crate) samples: Vec<Failover>,
}

/// One leader that went.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failover {
    pub(crate) run: u32,
    pub(crate) system: System,
    pub(crate) event: Event,
    /// The longest time in which no request was granted.
    pub(crate) gap_us: u64,
    /// It lasted to the end, and maybe longer.
    pub(crate) is_open: bool,
    /// Requests that were not granted.
    pub(crate) failed: u64,
}
