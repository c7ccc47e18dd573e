//! What an acceptor or a learner reports about its files: damage, repairs, free space, and the
//! progress of checking all files for damage.

use serde::{Deserialize, Serialize};

/// The maximum number of files, and of index ranges, that a report lists.
pub const NAMED_MAX: usize = 16;

/// The state of a node's files. Older nodes report none of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileReport {
    /// The names of the first `NAMED_MAX` damaged files that are not replaced yet. `damaged_count`
    /// counts all of them.
    pub damaged: Vec<String>,
    /// How many files are damaged.
    pub damaged_count: u64,
    /// How many damaged files the node has replaced since it started.
    pub repaired: u64,
    /// The first `NAMED_MAX` ranges of list indices whose values the node has lost, with inclusive
    /// ends. `missing_count` counts all lost indices.
    pub missing: Vec<[u64; 2]>,
    /// How many indices are lost.
    pub missing_count: u64,
    /// Whether the node keeps damaged files in quarantine, because their repair has not finished.
    pub has_aside: bool,
    /// The quarantine folders that keep an old state of this learner, which a majority of the
    /// learners has contradicted.
    pub outvoted: Vec<String>,
    /// Whether the node's disk is full, apart from the space that the node deliberately keeps free.
    pub is_full: bool,
    /// The problem that the last periodic test of the disk found, such as `has no free inodes`.
    pub failure: Option<String>,
    /// How many more free bytes a learner would need to repair its files.
    pub repair_lacks_bytes: u64,
    /// The progress of the check of all files.
    pub scrub: ScrubReport,
}

/// The progress of scrubbing. A scrub reads all files of a node to detect damage. The scrubs are
/// numbered in sequence.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubReport {
    /// The sequence number of the last scrub (check of all files) that has started.
    pub begun: u64,
    /// The sequence number of the last scrub (check of all files) that has finished.
    pub ended: u64,
    /// The highest sequence number of a scrub (check of all files) that a caller is waiting for.
    pub wanted: u64,
    /// How many files the scrub has to check for damage. `checked` is how many it has checked so
    /// far.
    pub files: usize,
    /// How many files the scrub has checked.
    pub checked: usize,
    /// The names of the first few damaged files that the scrub has found.
    pub found: Vec<String>,
    /// The error that kept the scrub from checking a file for damage, if any.
    pub error: Option<String>,
    /// When the last check of all files ended without an error, in seconds since 1970.
    pub ended_s: u64,
}

impl FileReport {
    /// Returns whether the files are intact: nothing is damaged, lost or in quarantine.
    #[must_use]
    pub const fn is_sound(&self) -> bool {
        self.damaged_count == 0 && self.missing_count == 0 && !self.has_aside
    }

    /// Sets `damaged` and `damaged_count` from the names of all damaged `files`.
    pub fn set_damaged(&mut self, files: impl ExactSizeIterator<Item: ToString>) {
        self.damaged_count = u64::try_from(files.len()).unwrap_or(u64::MAX);
        self.damaged = files.take(NAMED_MAX).map(|file| file.to_string()).collect();
    }
}
