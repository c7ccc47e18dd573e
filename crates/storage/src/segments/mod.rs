//! Stores a journal as a sequence of segment files.
//!
//! Each file gets its full size in advance, and old files are reused. Appending therefore changes
//! no file metadata, which keeps the sync of a commit cheap.
//!
//! The file `segments/00000000000000000007.seg` is segment 7. Each file ends with a fixed end mark,
//! so that a truncated file is detected and not mistaken for a torn last write.
//!
//! - `pool` manages the spare files, which become the next segments.
//! - `recycler` is the thread that prepares spare files, and deletes or reuses old segments.
//! - `replay` reads ahead while a learner replays its log.

mod pool;
mod recycler;
mod replay;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use paxosd_core::paxos::journal::{Extent, Generation, Position, Storage, StorageError};
use rustix::fs::{Advice, StatFs, fadvise};

use self::pool::SegmentPool;
use self::recycler::{Job, Recycler};
use self::replay::ReadAhead;
use super::direct::{WriteMode, Writer, total_bytes};
use super::durable::sync_directory;
use super::end_marker::EndMarker;
use super::uncached::is_bad_sector;
use super::{DiskError, Reader};

/// The end mark: the last bytes of each segment file, after the segment's data.
pub(super) const END_MARK: [u8; 8] = *b"PXSEGEND";
/// The length of `END_MARK`.
const END_MARK_BYTES: u64 = 8;
/// The folder of the segment files, inside a node's directory.
pub(super) const DIRECTORY: &str = "segments";
/// The name prefix of spare files: preallocated files that will become the next segments.
pub(super) const SPARE_PREFIX: &str = "spare-";
/// The maximum number of old segment files that are kept for reuse. Further old segments are
/// deleted.
pub(super) const SPARES_MAX: usize = 2;

/// The `statfs` magic numbers of the copy-on-write file systems: btrfs, ZFS and bcachefs.
const COPY_ON_WRITE_FILE_SYSTEMS: [u32; 3] = [BTRFS_MAGIC, 0x2fc1_2fc1, 0xca45_1a4e];
const BTRFS_MAGIC: u32 = 0x9123_683e;

/// Bytes to leave free on a copy-on-write file system, for its metadata and for the writes of other
/// processes.
const COPY_ON_WRITE_MARGIN_BYTES: u64 = 8 << 20;

/// The segment files of one node, which implement the journal's [`Storage`].
///
/// Created by `Directory::segments`. One thread writes through this value, and other threads read
/// through a [`Reader`]. Dropping the value waits until the retired segments are deleted or reused.
#[derive(Debug)]
pub struct Segments {
    /// The preallocated spare files, which become the next segments.
    pool: Arc<SegmentPool>,
    /// The segments that are part of the journal, that is, created and not yet retired.
    live_generations: BTreeSet<Generation>,
    /// The position up to which the journal is known to have been written. It was read from the end
    /// marker file when the journal was opened, and reveals a journal that has lost its end.
    noted_end: Option<Position>,
    /// The segment that is being written.
    current_writer: Option<(Generation, Writer)>,
    /// Reads the segment files. Other threads get clones of it.
    reader: Reader,
    /// Prefetches the next segment while a learner replays its log.
    read_ahead: ReadAhead,
    /// The background thread that prepares spare files, and deletes or reuses old segments.
    recycler: Recycler,
    /// Whether the file system needs free space even to overwrite a preallocated file.
    copies_on_write: bool,
    /// The callback that receives the duration of each sync, if any.
    sync_observer: Option<SyncObserver>,
    /// The directory's lock. This must be the last field, so that it is dropped after the recycler
    /// thread has exited.
    _lock: Arc<File>,
}

/// A callback that receives the duration of each sync.
struct SyncObserver(Box<dyn Fn(Duration) + Send>);

impl fmt::Debug for SyncObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SyncObserver")
    }
}

impl Segments {
    /// Opens the segments in the node's directory `parent`. Holds the directory's `lock` until the
    /// result is dropped.
    pub(super) fn open(
        parent: &Path,
        reader: Reader,
        segment_bytes: u64,
        write_mode: WriteMode,
        lock: Arc<File>,
    ) -> Result<Self, DiskError> {
        let dir = parent.join(DIRECTORY);
        fs::create_dir_all(&dir).map_err(DiskError::io("create the directory", &dir))?;
        // The folder may be new, and its name must be durable before any segment in it is.
        sync_directory(parent)?;
        let mut live_generations = list_segments(&dir)?;
        // Evict segments whose cached pages may differ from the disk. A killed process may have
        // left an unsynced batch in the cache, so the newest segment is always synced and evicted.
        // An acceptor's direct writes bypass the cache, so it evicts all segments. A learner's
        // older segments were synced from the cache, and match the disk.
        let segments_to_evict =
            if matches!(write_mode, WriteMode::Direct) { live_generations.len() } else { 1 };
        evict_from_page_cache(
            &dir,
            live_generations.iter().rev().take(segments_to_evict),
            live_generations.last(),
        )?;
        let pool = Arc::new(SegmentPool::open(
            dir,
            segment_bytes,
            write_mode,
            !live_generations.is_empty(),
        )?);
        let end = live_generations.last().map(|&generation| Position { generation, offset: 0 });
        let end_marker = EndMarker::find(parent)?;
        let noted_end = end_marker.end();
        let recycler = Recycler::start(&pool, end_marker, end)?;
        recycler.submit(Job::Prepare)?;
        // Close the reader's cached files. The same reader is used again when the segments are
        // reopened, and the files may have been replaced since.
        reader.close_cached_files_if(|_| true);
        // The end marker file records the newest segment that was written. If that segment is
        // missing, list it anyway. The journal then sees a truncated segment, and reports the loss.
        live_generations.extend(
            noted_end
                .map(|end| end.generation)
                .filter(|generation| Some(generation) > live_generations.last()),
        );
        Ok(Self {
            pool,
            live_generations,
            noted_end,
            current_writer: None,
            reader,
            read_ahead: ReadAhead::default(),
            recycler,
            copies_on_write: rustix::fs::statfs(parent)
                .is_ok_and(|file_system| is_copy_on_write(&file_system)),
            sync_observer: None,
            _lock: lock,
        })
    }

    /// Calls `sync_observer` after each sync, with its duration.
    #[must_use]
    pub fn observed_by(self, sync_observer: impl Fn(Duration) + Send + 'static) -> Self {
        Self { sync_observer: Some(SyncObserver(Box::new(sync_observer))), ..self }
    }

    /// Returns a reader that any thread can use.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// Removes a segment from the journal. A background thread then deletes its file or, if
    /// `may_reuse` is true, may keep the file for a future segment.
    fn remove_segment(
        &mut self,
        generation: Generation,
        may_reuse: bool,
    ) -> Result<(), StorageError> {
        self.recycler.take_failure()?;
        self.live_generations.remove(&generation);
        self.reader.close_cached_files_if(|other| other == generation);
        Ok(self.recycler.submit(Job::Retire(generation, may_reuse))?)
    }

    /// Returns the writer for a segment, opening the file unless it is the current one.
    fn writer(&mut self, generation: Generation) -> Result<&mut Writer, DiskError> {
        let file = match self.current_writer.take() {
            Some((current, file)) if current == generation => file,
            Some(_) | None => {
                let (Extent::Whole(end) | Extent::Cut(end)) = self.reader.extent(generation)?;
                let path = &path_of(&self.pool.dir, generation);
                Writer::open(path, end, self.pool.write_mode)
                    .map_err(DiskError::io("open", path))?
            }
        };
        Ok(&mut self.current_writer.insert((generation, file)).1)
    }
}

impl Storage for Segments {
    fn segments(&self) -> Vec<Generation> {
        self.live_generations.iter().copied().collect()
    }

    fn segment_bytes(&self) -> u64 {
        self.pool.segment_bytes
    }

    fn extent(&self, generation: Generation) -> Result<Extent, StorageError> {
        Ok(self.reader.extent(generation)?)
    }

    fn read(
        &self,
        generation: Generation,
        offset: u64,
        length: usize,
    ) -> Result<Bytes, StorageError> {
        let prefetched = self.read_ahead.get(generation, offset, length);
        Ok(prefetched.map_or_else(|| self.reader.bytes(generation, offset, length), Ok)?)
    }

    fn on_replay(&mut self, generation: Generation) {
        // Read ahead only for a learner, which is the role that writes through the page cache. An
        // acceptor keeps its replayed votes in memory, and each vote would pin the buffer of its
        // whole segment.
        if self.pool.write_mode == WriteMode::Cached {
            // Never read the last segment ahead: the journal may still write to it.
            let next =
                Some(generation.next()).filter(|next| Some(next) < self.live_generations.last());
            self.read_ahead.advance(&self.reader, next);
        }
    }

    fn create(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.recycler.take_failure()?;
        let spare = self.pool.take_spare()?;
        let path = path_of(&self.pool.dir, generation);
        fs::rename(&spare, &path).map_err(DiskError::io("rename", &spare))?;
        // Syncing a batch does not persist the file's name, so do that before the first write.
        sync_directory(&self.pool.dir)?;
        self.live_generations.insert(generation);
        self.note_end(Position { generation, offset: 0 });
        self.recycler.submit(Job::Prepare)?;
        Ok(())
    }

    fn write(
        &mut self,
        generation: Generation,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        self.write_parts(generation, offset, &[bytes])
    }

    fn write_parts(
        &mut self,
        generation: Generation,
        offset: u64,
        parts: &[&[u8]],
    ) -> Result<(), StorageError> {
        let count = total_bytes(parts);
        let writer = self.writer(generation)?;
        Ok(writer.write(offset, parts).map_err(DiskError::io_needing_space(
            "write",
            writer.path(),
            count,
        ))?)
    }

    fn sync(&mut self, generation: Generation) -> Result<(), StorageError> {
        let writer = self.writer(generation)?;
        let started = Instant::now();
        writer.sync().map_err(DiskError::io("sync", writer.path()))?;
        if let Some(SyncObserver(sync_observer)) = &self.sync_observer {
            sync_observer(started.elapsed());
        }
        Ok(())
    }

    fn retire(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.remove_segment(generation, true)
    }

    fn discard(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.remove_segment(generation, false)
    }

    fn reserve(&mut self, segments: usize) -> bool {
        // Only a full disk matters here. The commit that needs the segment reports other errors.
        !matches!(self.pool.prepare_spares(segments), Err(DiskError::Full { .. }))
    }

    fn can_overwrite(&self, bytes: u64) -> bool {
        !self.copies_on_write || free_bytes(&self.pool.dir) >= bytes
    }

    fn note_end(&mut self, end: Position) {
        self.recycler.note_end(end);
    }

    fn noted_end(&self) -> Option<Position> {
        self.noted_end
    }

    fn draw_salt(&mut self) -> Option<u64> {
        let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
        Some(high ^ low)
    }
}

/// Returns whether the node's directory `parent` contains segments.
pub(super) fn has_segments_in(parent: &Path) -> Result<bool, DiskError> {
    Ok(!list_segments(&parent.join(DIRECTORY))?.is_empty())
}

pub(super) fn path_of(dir: &Path, generation: Generation) -> PathBuf {
    dir.join(format!("{:020}.seg", generation.get()))
}

/// Returns the names of the entries in `dir` that are valid UTF-8. A missing directory has none.
pub(super) fn list_names(dir: &Path) -> Result<Vec<String>, DiskError> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(DiskError::io("list", dir))?,
    };
    entries
        .map(|entry| Ok(entry.map_err(DiskError::io("list", dir))?.file_name()))
        .filter_map(|name| name.map(|name| name.into_string().ok()).transpose())
        .collect()
}

/// Returns the generations of the segment files in `dir`.
pub(super) fn list_segments(dir: &Path) -> Result<BTreeSet<Generation>, DiskError> {
    let names = list_names(dir)?;
    let numbers = names.iter().filter_map(|name| name.strip_suffix(".seg"));
    let numbers = numbers.filter(|digits| digits.len() == 20);
    Ok(numbers.filter_map(|digits| digits.parse().ok()).map(Generation::new).collect())
}

/// Evicts `segments` from the page cache, so that they are next read from the disk.
///
/// The cache can be stale after direct writes. It can also contain data that never reached the
/// disk: after a failed sync, the kernel marks the pages clean, so the next sync succeeds without
/// writing them.
///
/// Syncs the segment `unsynced` first, because dirty pages cannot be evicted. Older segments were
/// synced before that segment was created.
pub(super) fn evict_from_page_cache<'a>(
    dir: &Path,
    segments: impl IntoIterator<Item = &'a Generation>,
    unsynced: Option<&Generation>,
) -> Result<(), DiskError> {
    for &generation in segments {
        let path = path_of(dir, generation);
        let file = File::open(&path).map_err(DiskError::io("open", &path))?;
        if Some(&generation) == unsynced {
            file.sync_data().map_err(DiskError::io("sync", &path))?;
        }
        fadvise(&file, 0, None, Advice::DontNeed)
            .map_err(DiskError::io("clear the cache of", &path))?;
    }
    Ok(())
}

/// Returns how many bytes are available for new files in `dir`: 0 if the file system has no free
/// inodes, and `u64::MAX` if the free space is unknown.
#[must_use]
pub fn free_bytes(dir: &Path) -> u64 {
    match rustix::fs::statfs(dir) {
        Ok(stats) if stats.f_files > 0 && stats.f_ffree == 0 => 0,
        Ok(stats) if stats.f_blocks > 0 => {
            let margin = if is_copy_on_write(&stats) { COPY_ON_WRITE_MARGIN_BYTES } else { 0 };
            let block = u64::try_from(stats.f_frsize).unwrap_or(u64::MAX);
            stats.f_bavail.saturating_mul(block).saturating_sub(margin)
        }
        Ok(_) | Err(_) => u64::MAX,
    }
}

fn is_copy_on_write(file_system: &StatFs) -> bool {
    u32::try_from(file_system.f_type).is_ok_and(|magic| COPY_ON_WRITE_FILE_SYSTEMS.contains(&magic))
}

/// Fails with a disk-full error unless `dir` has `bytes` of free space. Simply trying the write
/// would briefly take the last free bytes away from other writers.
pub(super) fn check_space(dir: &Path, bytes: u64) -> Result<(), DiskError> {
    let full = || DiskError::io_needing_space("reserve", dir, bytes)(rustix::io::Errno::NOSPC);
    (free_bytes(dir) >= bytes).then_some(()).ok_or_else(full)
}

/// Returns the size of the segment in `file`, and whether the file is complete. A complete file
/// ends with the bytes `END_MARK`.
pub(super) fn extent(file: &File) -> io::Result<Extent> {
    let length = file.metadata()?.len();
    let Some(bytes) = length.checked_sub(END_MARK_BYTES) else { return Ok(Extent::Cut(length)) };
    let mut end = [0; END_MARK.len()];
    match file.read_exact_at(&mut end, bytes) {
        Err(error) if is_bad_sector(&error) => return Ok(Extent::Cut(length)),
        read => read?,
    }
    Ok(if end == END_MARK { Extent::Whole(bytes) } else { Extent::Cut(length) })
}
