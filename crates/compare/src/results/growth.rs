//! The results of `--grown`.

use serde::{Deserialize, Serialize};

use super::Sample;
use crate::host::machine::Machine;

/// All that was measured.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Growth {
    /// YYYY-MM-DD.
    pub(crate) date: String,
    pub(crate) machine: Machine,
    pub(crate) version: String,
    /// In the log before `late`.
    pub(crate) values: u64,
    /// Values written a second while the log was filled.
    pub(crate) fill_per_second: f64,
    pub(crate) early: Vec<Sample>,
    pub(crate) late: Vec<Sample>,
    pub(crate) nodes: Vec<Grown>,
    pub(crate) catch_ups: Vec<CatchUp>,
    /// Requests that were not granted, of all.
    pub(crate) failed: u64,
    /// Loads that do not count, for the machine stood still meanwhile.
    pub(crate) set_aside: u32,
}

/// What a node takes with a long log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grown {
    pub(crate) node: String,
    pub(crate) role: String,
    /// The most memory that it had so far.
    pub(crate) peak_bytes: u64,
    pub(crate) disk_bytes: u64,
    /// From the order to start until it says that it is healthy.
    pub(crate) restart_us: u64,
}

/// A learner that has lost its directory fetches all values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct CatchUp {
    pub(crate) values: u64,
    /// From the order to start.
    pub(crate) took_us: u64,
    /// The most memory that it had.
    pub(crate) peak_bytes: u64,
    /// Writes a second, where there were any.
    pub(crate) writers: Option<Writers>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Writers {
    /// Before and after.
    pub(crate) usual_per_second: f64,
    pub(crate) meanwhile_per_second: f64,
}
