//! What is done with a large store, and by how many callers.

use serde::Serialize;

/// Keys in one transaction that fills a store. etcd allows 128.
pub(crate) const BATCH_KEYS: u64 = 100;

/// Callers that write whole batches.
pub(crate) const FILLERS: u32 = 8;

/// Callers, and keys in each of their transactions. With single puts, etcd would need two whole
/// cores for 20 MB a second.
pub(crate) const STEADY_WRITERS: u32 = 16;
pub(crate) const STEADY_BATCH_KEYS: u64 = 10;

/// Callers that put small values during a step.
pub(crate) const STEP_WRITERS: u32 = 64;

/// What is done with the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Step {
    Fill,
    Read,
    BeginCheckpoint,
    /// The longest replay of the log.
    RestartBeforeCheckpoint,
    EndCheckpoint,
    RestartAfterCheckpoint,
    /// The restart before has filled the page cache.
    RestartWarm,
    CatchUp,
    Backup,
    Delete,
}

pub(crate) const STEPS: [Step; 10] = [
    Step::Fill,
    Step::Read,
    Step::BeginCheckpoint,
    Step::RestartBeforeCheckpoint,
    Step::EndCheckpoint,
    Step::RestartAfterCheckpoint,
    Step::RestartWarm,
    Step::CatchUp,
    Step::Backup,
    Step::Delete,
];
