//! The results of `--distance`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::Conditions;
use crate::plan::system::System;

/// All that was measured.
#[derive(Debug, Serialize)]
pub(crate) struct Distances {
    #[serde(flatten)]
    pub(crate) conditions: Conditions,
    /// What was added to each sync.
    pub(crate) sync_ms: u64,
    pub(crate) samples: Vec<Sample>,
}

/// One new cluster.
#[derive(Debug, Serialize)]
pub(crate) struct Sample {
    pub(crate) round_trip_us: u64,
    pub(crate) system: System,
    /// The median of each kind of call, at a follower and at the leader.
    pub(crate) medians_us: BTreeMap<Call, [Option<f64>; 2]>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Call {
    LonePut,
    SteadyPut,
    SteadyGet,
    CrowdedPut,
    /// The first put that succeeds after the leader hangs.
    Pause,
}
