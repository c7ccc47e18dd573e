//! What an acceptor or a learner reports about its files: damage, repairs, space and scrubbing.

use serde::{Deserialize, Serialize};

/// The most files, and the most ranges of indices, that a report names.
pub const NAMED_MAX: usize = 16;

/// The state of a node's files. Older nodes report none of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileReport {
    /// The first damaged files that are not replaced yet, and how many there are.
    pub damaged: Vec<String>,
    pub damaged_count: u64,
    /// How many damaged files the node has replaced since it started.
    pub repaired: u64,
    /// The first ranges of indices whose values it has lost, and the number of all these indices.
    pub missing: Vec<[u64; 2]>,
    pub missing_count: u64,
    /// Whether it keeps damaged files, because their repair has not ended.
    pub has_aside: bool,
    /// The folders with states that most learners have contradicted.
    pub outvoted: Vec<String>,
    /// Whether only the reserve of its disk is left.
    pub is_full: bool,
    /// What the last probe has found wrong with the disk, such as `has no free inodes`.
    pub failure: Option<String>,
    /// How many more free bytes a learner would need to repair its files.
    pub repair_lacks_bytes: u64,
    pub scrub: ScrubReport,
}

/// The newest pass over all files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubReport {
    /// The numbers of the last pass that has begun, that has ended, and that somebody waits for.
    pub begun: u64,
    pub ended: u64,
    pub wanted: u64,
    /// How many files it checks, and how many it has checked.
    pub files: usize,
    pub checked: usize,
    /// The first files that it has found damaged.
    pub found: Vec<String>,
    /// Why it could not check a file, if it could not.
    pub error: Option<String>,
    /// When the last pass without an error ended, in seconds since 1970.
    pub ended_s: u64,
}

impl FileReport {
    /// Whether nothing waits for a repair.
    #[must_use]
    pub const fn is_sound(&self) -> bool {
        self.damaged_count == 0 && self.missing_count == 0 && !self.has_aside
    }

    pub fn set_damaged(&mut self, files: impl ExactSizeIterator<Item: ToString>) {
        self.damaged_count = u64::try_from(files.len()).unwrap_or(u64::MAX);
        self.damaged = files.take(NAMED_MAX).map(|file| file.to_string()).collect();
    }
}
