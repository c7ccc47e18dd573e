//! The results of `--members`.

use serde::{Deserialize, Serialize};

use super::Conditions;
use crate::plan::members::Change;
use crate::plan::system::System;

/// All that was measured.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Changes {
    #[serde(flatten)]
    pub(crate) conditions: Conditions,
    pub(crate) samples: Vec<Sample>,
}

/// One change under load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) run: u32,
    pub(crate) system: System,
    pub(crate) change: Change,
    /// The longest time in which no request was granted.
    pub(crate) gap_us: u64,
    /// Requests that were not granted.
    pub(crate) failed: u64,
}
