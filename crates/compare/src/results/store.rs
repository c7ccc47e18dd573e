//! The results of `--store` and `--overwritten`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Conditions, Failed};
use crate::plan::store::Step;
use crate::plan::system::System;
use crate::plan::tables::PAIR;

/// What was measured of each system.
#[derive(Debug, Serialize)]
pub(crate) struct Measured<T> {
    #[serde(flatten)]
    pub(crate) conditions: Conditions,
    pub(crate) keys: u64,
    pub(crate) value_bytes: usize,
    /// The setting `keys.max_bytes` of paxosd, if it was set.
    pub(crate) max_bytes: Option<u64>,
    pub(crate) systems: BTreeMap<System, T>,
}

impl<T> Measured<T> {
    /// Of paxosd, and of etcd.
    pub(crate) fn both(&self) -> [Option<&T>; 2] {
        PAIR.map(|system| self.systems.get(&system))
    }
}

/// One step of one system.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Taken {
    pub(crate) step: Step,
    pub(crate) took_us: u64,
    /// The most memory that one process had during the step.
    pub(crate) peak_bytes: u64,
    /// The size of the store before or after the step, whichever is larger.
    pub(crate) store_bytes: u64,
    /// The longest time in which no small put succeeded, if there were such writers.
    pub(crate) gap_us: Option<u64>,
    /// The 99th percentile of the latency of those puts.
    pub(crate) p99_us: Option<u64>,
    pub(crate) failed: Failed,
}

impl Measured<Vec<Taken>> {
    /// How many requests to paxosd failed.
    pub(crate) fn failures(&self) -> u64 {
        let [ours, _] = self.both();
        ours.into_iter().flatten().flat_map(|taken| taken.failed.values()).sum()
    }
}

/// What one system did.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Steady {
    /// Bytes of the values that were written, and in how long.
    pub(crate) value_bytes: u64,
    pub(crate) seconds: u64,
    /// The most that one process wrote to its disk meanwhile.
    pub(crate) written_bytes: u64,
    /// The longest time in which no write succeeded.
    pub(crate) gap_us: u64,
    /// The 99th percentile of the latency of a transaction.
    pub(crate) p99_us: u64,
    pub(crate) periods: Vec<Period>,
    pub(crate) failed: Failed,
}

/// The most that one machine had between two compactions.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Period {
    pub(crate) peak_bytes: u64,
    pub(crate) disk_bytes: u64,
}

impl Measured<Steady> {
    /// How many requests to paxosd failed.
    pub(crate) fn failures(&self) -> u64 {
        let [ours, _] = self.both();
        ours.into_iter().flat_map(|steady| steady.failed.values()).sum()
    }
}
