//! What an acceptor or a learner reports about its files: damage, repairs, space and scrubbing.

use serde::{Deserialize, Serialize};

/// The most files, and the most ranges of indices, that a report names.
pub(crate) const NAMED_MAX: usize = 16;

/// The state of a node's files. Older nodes report none of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FileReport {
    /// The first damaged files that are not replaced yet, and how many there are.
    pub(crate) damaged: Vec<String>,
    pub(crate) damaged_count: u64,
    /// How many damaged files the node has replaced since it started.
    pub(crate) repaired: u64,
    /// The first ranges of indices whose values it has lost, and the number of all these indices.
    pub(crate) missing: Vec<[u64; 2]>,
    pub(crate) missing_count: u64,
    /// Whether it keeps damaged files, because their repair has not ended.
    pub(crate) has_aside: bool,
    /// The folders with states that most learners have contradicted.
    pub(crate) outvoted: Vec<String>,
    /// Whether only the reserve of its disk is left.
    pub(crate) is_full: bool,
    /// What the last probe has found wrong with the disk, such as `has no free inodes`.
    pub(crate) failure: Option<String>,
    /// How many more free bytes a learner would need to repair its files.
    pub(crate) repair_lacks_bytes: u64,
    pub(crate) scrub: ScrubReport,
}

/// The newest pass over all files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ScrubReport {
    /// The numbers of the last pass that has begun, that has ended, and that somebody waits for.
    pub(crate) begun: u64,
    pub(crate) ended: u64,
    pub(crate) wanted: u64,
    /// How many files it checks, and how many it has checked.
    pub(crate) files: usize,
    pub(crate) checked: usize,
    /// The first files that it has found damaged.
    pub(crate) found: Vec<String>,
    /// Why it could not check a file, if it could not.
    pub(crate) error: Option<String>,
    /// When the last pass without an error ended, in seconds since 1970.
    pub(crate) ended_s: u64,
}

impl FileReport {
    /// Whether nothing waits for a repair.
    pub(crate) const fn is_sound(&self) -> bool {
        self.damaged_count == 0 && self.missing_count == 0 && !self.has_aside
    }

    pub(crate) fn set_damaged(&mut self, files: impl ExactSizeIterator<Item: ToString>) {
        self.damaged_count = u64::try_from(files.len()).unwrap_or(u64::MAX);
        self.damaged = files.take(NAMED_MAX).map(|file| file.to_string()).collect();
    }
}
