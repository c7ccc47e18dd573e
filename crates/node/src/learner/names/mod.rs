//! The learner's index of event names. `indexer` builds it in the background, and readers search it
//! through [`NameIndex`]. The core decides everything else (`paxosd_core::name_index`).

mod indexer;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use paxosd_core::name_index::{Candidates, Catalog, Run, Search};
use paxosd_core::paxos::state_machine::Gaps;
use paxosd_core::types::Index;
use paxosd_storage::NameFiles;
use tokio::sync::Notify;
use tracing::warn;

pub(super) use self::indexer::run_indexer;

/// The indexer is woken once this many bytes of new values have piled up. Readers scan them
/// meanwhile, which is cheaper than waking it for each append.
const WAKE_AFTER_BYTES: usize = 128 << 10;

/// The index of event names, as the indexer and all readers share it.
#[derive(Debug)]
pub(super) struct NameIndex {
    files: NameFiles,
    /// Only threads that may block take this lock, because the indexer holds it for milliseconds.
    state: Mutex<State>,
    /// How often the learner has begun with a log that it must rebuild.
    rebuilds: AtomicU64,
    /// The size of the entries with values that were delivered since the indexer was last woken.
    new_bytes: AtomicUsize,
    /// Wakes the indexer.
    has_work: Notify,
}

#[derive(Debug, Default)]
struct State {
    catalog: Catalog,
    /// The value of `NameIndex::rebuilds` for which `catalog` is valid.
    rebuilds: u64,
}

impl NameIndex {
    /// Creates the index of the learner's `directory`. It covers nothing until the indexer has
    /// loaded its files.
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            files: NameFiles::in_directory(directory),
            state: Mutex::default(),
            rebuilds: AtomicU64::new(0),
            new_bytes: AtomicUsize::new(0),
            has_work: Notify::new(),
        }
    }

    /// Records that the learner has delivered entries with values, of `bytes` bytes in total.
    pub(super) fn on_values_delivered(&self, bytes: usize) {
        if self.new_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes >= WAKE_AFTER_BYTES {
            self.new_bytes.store(0, Ordering::Relaxed);
            self.has_work.notify_one();
        }
    }

    /// Gives up the whole index, because the learner rebuilds its log. The old log may have had
    /// wrong values.
    pub(super) fn invalidate(&self) {
        self.rebuilds.fetch_add(1, Ordering::AcqRel);
        self.has_work.notify_one();
    }

    /// Returns which values a reader must look at. Blocks.
    pub(super) fn search(&self, search: &Search) -> Candidates {
        loop {
            let lookup = self.with_valid_catalog(|catalog| catalog.lookup(search.clone()));
            match lookup.run(|run| self.files.open(run)) {
                Ok(candidates) => return candidates,
                Err((run, error)) => self.discard(&run, &error),
            }
        }
    }

    /// Returns an index from `from` on, such that all events between the two are older than
    /// `since_ms`. Blocks.
    pub(super) fn skip_older(&self, from: Index, since_ms: u64, gaps: &Gaps) -> Index {
        self.with_valid_catalog(|catalog| catalog.skip_older(from, since_ms, gaps))
    }

    /// Passes the catalog to `read`, or an empty catalog if the index was invalidated.
    fn with_valid_catalog<T>(&self, read: impl FnOnce(&Catalog) -> T) -> T {
        let state = self.state.lock();
        let is_valid = state.rebuilds == self.rebuilds.load(Ordering::Acquire);
        if is_valid { read(&state.catalog) } else { read(&Catalog::default()) }
    }

    /// Drops a run that cannot be read, so that the indexer builds it again. Does nothing if the
    /// run was merged or deleted meanwhile.
    fn discard(&self, run: &Arc<Run>, error: &io::Error) {
        let mut state = self.state.lock();
        if !state.catalog.remove(run) {
            return;
        }
        // Keep the lock, or this could delete the file that the indexer writes in its place.
        self.files.delete(run);
        drop(state);
        let first_index = run.range().start.get();
        warn!(%error, first_index, "cannot read a file of the index of event names; rebuilding it");
        self.has_work.notify_one();
    }
}
