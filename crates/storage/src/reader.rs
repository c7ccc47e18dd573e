//! Reads the segments and value files of a node's directory, from any thread.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use paxosd_core::paxos::journal::{
    Extent, Frame, Generation, JournalError, Position, StorageError, find_batch, read_batch,
};
use paxosd_core::paxos::log_file::{LogReader, ValueFile};
use paxosd_core::paxos::scrub::FileId;
use rustix::buffer::spare_capacity;
use rustix::fs::{Advice, fadvise};
use rustix::io::{pread, retry_on_intr};
use tokio::sync::watch;

use super::segments::{DIRECTORY, evict_from_page_cache, extent, list_segments};
use super::{DiskError, uncached};

/// Maximum number of files that a reader keeps open.
const OPEN_FILES_MAX: usize = 16;

/// Reads batches while another thread appends to the journal. Every batch that was committed before
/// a read began is visible. Clones share their open files.
#[derive(Debug, Clone)]
pub struct Reader {
    /// The directory of the node.
    dir: Arc<Path>,
    /// A cache of open segment files.
    files: Arc<Mutex<BTreeMap<Generation, Arc<OpenFile>>>>,
    /// The log's value files, which keep the values from deleted slots, with their expected
    /// lengths. `expect_value_files` sets them.
    expected_value_files: Arc<Mutex<Arc<[ValueFile]>>>,
    /// The files in which a read has failed since `suspects` last returned.
    suspects: Arc<AssertUnwindSafe<watch::Sender<BTreeSet<FileId>>>>,
}

/// An open segment or value file.
#[derive(Debug)]
struct OpenFile {
    file: File,
    path: PathBuf,
    /// The length of the file's data, and whether the file is complete.
    extent: Extent,
}

impl Reader {
    /// Creates a reader for the node's directory `dir`.
    pub(super) fn new(dir: &Path) -> Self {
        Self {
            dir: dir.into(),
            files: Arc::default(),
            expected_value_files: Arc::default(),
            suspects: Arc::default(),
        }
    }

    /// Creates a reader for the node's directory `parent`, and lists the segments there, if any.
    /// Evicts the segments from the page cache, but modifies nothing.
    pub(super) fn open_in(parent: &Path) -> Result<(Self, BTreeSet<Generation>), DiskError> {
        let dir = parent.join(DIRECTORY);
        let live = list_segments(&dir)?;
        evict_from_page_cache(&dir, &live, None)?;
        Ok((Self::new(parent), live))
    }

    /// Reads and checks the batch at `position`.
    ///
    /// # Errors
    /// When the batch cannot be read or is damaged, or when its segment has been released.
    pub fn read(&self, position: Position) -> Result<Frame, JournalError> {
        read_batch(position, |offset, length| {
            Ok(self.bytes(position.generation, offset, length)?)
        })
    }

    /// Reads and checks the batch at `position`. Returns `None` if the segment has no more batches
    /// there.
    ///
    /// # Errors
    /// The same as for [`Reader::read`].
    pub fn find(&self, position: Position) -> Result<Option<Frame>, JournalError> {
        find_batch(position, |offset, length| {
            Ok(self.bytes(position.generation, offset, length)?)
        })
    }

    /// Records the log's current value files, so that reads can check their lengths.
    pub fn expect_value_files(&self, expected_value_files: Arc<[ValueFile]>) {
        *self.expected_value_files.lock() = expected_value_files;
    }

    /// Waits until a read has failed, and then returns and clears the set of affected files.
    /// Cancel-safe.
    pub async fn suspects(&self) -> BTreeSet<FileId> {
        drop(self.suspects.subscribe().wait_for(|suspects| !suspects.is_empty()).await);
        self.suspects.send_replace(BTreeSet::new())
    }

    /// Closes the cached file of each segment for which `is_gone` returns true.
    pub(super) fn close_cached_files_if(&self, is_gone: impl Fn(Generation) -> bool) {
        self.lock_files().retain(|generation, _| !is_gone(*generation));
    }

    /// Returns the length and completeness of a segment. A missing segment is reported as truncated
    /// to zero bytes.
    pub(super) fn extent(&self, generation: Generation) -> Result<Extent, DiskError> {
        match self.open_or_get_cached(generation) {
            Err(error) if error.is_missing() => Ok(Extent::Cut(0)),
            open => Ok(open?.extent),
        }
    }

    /// Reads `length` raw bytes at `offset` of a segment or value file, or fewer at its end.
    ///
    /// # Errors
    /// When the file system fails.
    pub fn bytes(
        &self,
        generation: Generation,
        offset: u64,
        length: usize,
    ) -> Result<Bytes, DiskError> {
        let open = self.open_or_get_cached(generation)?;
        read_at(&open, offset, length).map_err(DiskError::io("read", &open.path))
    }

    /// Opens a segment or value file, or returns it from the cache.
    fn open_or_get_cached(&self, generation: Generation) -> Result<Arc<OpenFile>, DiskError> {
        if ValueFile::number_of(generation).is_some() {
            // Do not cache the handle of a value file, as is done for segments. A value file is
            // deleted without a call to `close_cached_files_if`, and an open handle would keep its
            // disk space in use.
            let path = uncached::path_of(&self.dir, FileId::Log(generation));
            let file = File::open(&path).map_err(DiskError::io("open", &path))?;
            let bytes = file.metadata().map_err(DiskError::io("inspect", &path))?.len();
            return Ok(Arc::new(OpenFile { file, path, extent: Extent::Whole(bytes) }));
        }
        let mut files = self.lock_files();
        if let Some(open) = files.get(&generation) {
            return Ok(Arc::clone(open));
        }
        let path = uncached::path_of(&self.dir, FileId::Log(generation));
        let file = File::open(&path).map_err(DiskError::io("open", &path))?;
        let extent = extent(&file).map_err(DiskError::io("inspect", &path))?;
        // Request sequential read-ahead, which speeds up replaying the log. Advising the kernel
        // about single ranges was slower on a fast disk.
        fadvise(&file, 0, None, Advice::Sequential).ok();
        let open = Arc::new(OpenFile { file, path, extent });
        if files.len() >= OPEN_FILES_MAX {
            files.pop_first();
        }
        files.insert(generation, Arc::clone(&open));
        Ok(open)
    }

    fn lock_files(&self) -> MutexGuard<'_, BTreeMap<Generation, Arc<OpenFile>>> {
        // The map stays usable even if another thread panicked.
        self.files.lock()
    }
}

impl LogReader for Reader {
    fn batch_at(&self, position: Position) -> Result<Option<Frame>, JournalError> {
        self.find(position)
    }

    fn read_file(&self, file: FileId) -> Result<Option<Bytes>, StorageError> {
        Ok(uncached::read(&self.dir, file)?)
    }

    fn is_complete(&self, file: FileId) -> Result<bool, StorageError> {
        Ok(uncached::is_complete(&self.dir, file)?)
    }

    fn volume_bytes(&self, number: u64) -> Option<u64> {
        let expected_value_files = self.expected_value_files.lock();
        expected_value_files
            .iter()
            .find(|value_file| value_file.number == number)
            .map(|value_file| value_file.bytes)
    }

    fn suspect(&self, file: FileId) {
        self.suspects.send_if_modified(|suspects| suspects.insert(file));
    }
}

/// Reads up to `length` bytes from `offset`, and fewer only at the end of the segment.
fn read_at(
    OpenFile { file, extent, .. }: &OpenFile,
    offset: u64,
    length: usize,
) -> io::Result<Bytes> {
    let (Extent::Whole(end) | Extent::Cut(end)) = *extent;
    let left = end.saturating_sub(offset);
    let length = usize::try_from(left).map_or(length, |left| left.min(length));
    let mut bytes = Vec::with_capacity(length);
    while bytes.len() < length {
        let position = offset + u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        if retry_on_intr(|| pread(file, spare_capacity(&mut bytes), position))? == 0 {
            break;
        }
    }
    // The vector's capacity may exceed `length`, and `pread` may have filled all of it.
    bytes.truncate(length);
    Ok(bytes.into())
}
