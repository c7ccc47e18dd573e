//! Measures the free space of a node's disk, and notifies the proposers while space is short.

use std::path::PathBuf;
use std::time::Duration;

use paxosd_core::paxos::message::{Outbound, Space, ToProposer};
use paxosd_core::types::Instant;
use paxosd_storage::free_bytes;
use tracing::{info, warn};

use crate::Shared;

/// How long a measurement stays valid while there is enough space, and how often a shortage is
/// reported again.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Tracks the free space of one data directory. The thread that writes the files owns this value.
#[derive(Debug)]
pub(crate) struct SpaceReporter {
    /// The data directory whose disk is measured.
    path: PathBuf,
    /// How much space the disk had at the last measurement.
    space: Space,
    /// The size of the journal at the last measurement.
    used_bytes: u64,
    /// When the space must be measured and reported again, even if nothing has changed.
    next_check_at: Instant,
}

impl SpaceReporter {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path, space: Space::Enough, used_bytes: 0, next_check_at: Instant::default() }
    }

    /// Whether the disk was short of space at the last measurement.
    pub(crate) const fn is_full(&self) -> bool {
        matches!(self.space, Space::Short | Space::Exhausted)
    }

    /// Measures the free bytes, and lets `classify` turn them into a [`Space`]. Reports the result
    /// to the proposers while space is short, and once more when there is enough again.
    ///
    /// Skips the measurement if there was enough space a moment ago and `used_bytes` is unchanged.
    pub(crate) fn update(
        &mut self,
        shared: &Shared,
        used_bytes: u64,
        classify: impl FnOnce(u64) -> Space,
    ) {
        let now = shared.clock.now();
        let before = self.space;
        let was_full = self.is_full();
        if before == Space::Enough && used_bytes == self.used_bytes && now < self.next_check_at {
            return;
        }
        let free_bytes = free_bytes(&self.path);
        self.space = classify(free_bytes);
        self.used_bytes = used_bytes;
        if self.space == before && now < self.next_check_at {
            return;
        }
        self.next_check_at = now + SPACE_CHECK_INTERVAL;
        if self.space.max(before) > Space::Enough {
            let proposers = shared.peers.known().proposers();
            for proposer in proposers {
                shared.send(None, Outbound::Proposer(proposer, ToProposer::Space(self.space)));
            }
        }
        shared.disk.report().is_full = self.is_full();
        match (was_full, self.is_full()) {
            (false, true) => warn!(free_bytes, "the disk is full; only its reserve is left"),
            (true, false) => info!(free_bytes, "the disk has space again"),
            (false, false) | (true, true) => {}
        }
    }
}
