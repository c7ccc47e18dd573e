//! The results of `--kubernetes`.

use serde::Serialize;

use super::{Conditions, Failed};
use crate::plan::kubernetes::Load;
use crate::plan::system::System;

/// One load on one store in one round.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Sample {
    pub(crate) round: u32,
    pub(crate) system: System,
    pub(crate) load: Load,
    pub(crate) operations: u64,
    /// The median latency.
    pub(crate) p50_us: u64,
    pub(crate) p99_us: u64,
    /// The processor time of all servers of the store, for one operation.
    pub(crate) cpu_us: f64,
    pub(crate) failed: Failed,
}

/// All rounds.
#[derive(Debug, Serialize)]
pub(crate) struct Measured {
    #[serde(flatten)]
    pub(crate) conditions: Conditions,
    pub(crate) rounds: u32,
    pub(crate) seconds: u64,
    pub(crate) samples: Vec<Sample>,
}

impl Measured {
    /// How many requests were not granted.
    pub(crate) fn failures(&self) -> u64 {
        self.samples.iter().flat_map(|sample| sample.failed.values()).sum()
    }
}
