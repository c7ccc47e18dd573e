//! The results of `--slow-machines`.

use serde::Serialize;

use super::Conditions;
use crate::plan::slow::Situation;
use crate::plan::system::System;

/// All that was measured.
#[derive(Debug, Serialize)]
pub(crate) struct SlowMachines {
    #[serde(flatten)]
    pub(crate) conditions: Conditions,
    /// How long a cluster ran after each change, before it was measured.
    pub(crate) adaptation_seconds: u64,
    /// How long each kind of call was measured.
    pub(crate) seconds: u64,
    pub(crate) samples: Vec<Sample>,
}

/// One new cluster in one situation.
#[derive(Debug, Serialize)]
pub(crate) struct Sample {
    pub(crate) situation: Situation,
    pub(crate) system: System,
    #[serde(flatten)]
    pub(crate) figures: Figures,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Figures {
    Calls {
        /// While all machines run.
        running: Calls,
        /// After the slow machine was stopped, if the situation has one.
        stopped: Option<Calls>,
        /// Whether another machine led in the situation than before it. `None` for the ten nodes.
        has_leader_moved: Option<bool>,
    },
    LargeValues {
        /// Between all machines, with the headers of TCP and IP.
        bytes_per_value: f64,
    },
    /// Both figures are sums over all machines.
    Idle { bytes_per_second: f64, cpu_us_per_second: f64 },
}

/// The times of both kinds of calls.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Calls {
    pub(crate) put: Times,
    pub(crate) get: Times,
}

/// The times of one kind of call. A failed call counts with the timeout of the callers.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(crate) struct Times {
    /// The highest of the medians at the measured machines.
    pub(crate) median_us: f64,
    pub(crate) max_us: f64,
    pub(crate) failed: u64,
}
