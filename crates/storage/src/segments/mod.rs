//! The segment files of a journal. They get their full size in advance and are reused, so a sync
//! writes no metadata.
//!
//! The file `segments/00000000000000000007.seg` is segment 7. Each file ends with a mark, so paxosd
//! notices if it was cut short. `pool` keeps the spare files. `recycler` is the thread that
//! prepares them, and that deletes or reuses old segments.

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
use self::recycler::{Order, Recycler};
use self::replay::ReadAhead;
use super::direct::{Route, Writer, bytes_in};
use super::durable::sync_directory;
use super::newest::Newest;
use super::whole::is_bad_sector;
use super::{DiskError, Reader};

/// The mark at the end of each file, after the segment.
pub(super) const END: [u8; 8] = *b"PXSEGEND";
const END_BYTES: u64 = 8;
pub(super) const DIRECTORY: &str = "segments";
pub(super) const SPARE: &str = "spare-";
/// Maximum number of spare files. Further old segments are deleted.
pub(super) const SPARES_MAX: usize = 2;

/// The types of the file systems that copy on write: btrfs, ZFS and bcachefs.
const COPYING: [u32; 3] = [BTRFS, 0x2fc1_2fc1, 0xca45_1a4e];
const BTRFS: u32 = 0x9123_683e;

/// Such a file system keeps this much free, for its metadata and the writes of other programs.
const COPYING_MARGIN_BYTES: u64 = 8 << 20;

/// The segments of one directory.
#[derive(Debug)]
pub struct Segments {
    pool: Arc<SegmentPool>,
    live: BTreeSet<Generation>,
    /// How far the journal was written at least, before it was opened.
    noted_end: Option<Position>,
    /// The segment that is being written.
    current: Option<(Generation, Writer)>,
    reader: Reader,
    ahead: ReadAhead,
    recycler: Recycler,
    copies_on_write: bool,
    observer: Option<SyncObserver>,
    /// This must be the last field, so that the directory stays locked until the recycler has
    /// ended.
    _lock: Arc<File>,
}

/// A function that gets the duration of each sync.
struct SyncObserver(Box<dyn Fn(Duration) + Send>);

impl fmt::Debug for SyncObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SyncObserver")
    }
}

impl Segments {
    /// Opens the segments in `parent`, and keeps its `lock`.
    pub(super) fn open(
        (parent, reader): (&Path, Reader),
        segment_bytes: u64,
        route: Route,
        lock: Arc<File>,
    ) -> Result<Self, DiskError> {
        let dir = parent.join(DIRECTORY);
        fs::create_dir_all(&dir).map_err(DiskError::io("create the directory", &dir))?;
        sync_directory(parent)?;
        let mut live = list(&dir)?;
        // A killed process may have left a batch in the cache that is not on the disk yet.
        // A learner's older segments were synced from the cache, so it has what the disk has.
        let doubted = if matches!(route, Route::Direct) { live.len() } else { 1 };
        forget_cached(&dir, live.iter().rev().take(doubted), live.last())?;
        let pool = Arc::new(SegmentPool::open(dir, segment_bytes, route, !live.is_empty())?);
        let end = live.last().map(|&generation| Position { generation, offset: 0 });
        let newest = Newest::find(parent)?;
        let noted_end = newest.end();
        let recycler = Recycler::start(&pool, newest, end)?;
        recycler.order(Order::Prepare)?;
        reader.close(|_| true);
        live.extend(noted_end.map(|it| it.generation).filter(|it| Some(it) > live.last()));
        Ok(Self {
            pool,
            live,
            noted_end,
            current: None,
            reader,
            ahead: ReadAhead::default(),
            recycler,
            copies_on_write: rustix::fs::statfs(parent).is_ok_and(|it| is_copying(&it)),
            observer: None,
            _lock: lock,
        })
    }

    /// Calls `observer` after each sync, with its duration.
    #[must_use]
    pub fn observed_by(self, observer: impl Fn(Duration) + Send + 'static) -> Self {
        Self { observer: Some(SyncObserver(Box::new(observer))), ..self }
    }

    /// Returns a reader that any thread can use.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    fn release(&mut self, generation: Generation, may_reuse: bool) -> Result<(), StorageError> {
        self.recycler.check()?;
        self.live.remove(&generation);
        self.reader.close(|other| other == generation);
        Ok(self.recycler.order(Order::Retire(generation, may_reuse))?)
    }

    /// Opens the file of a segment for writing.
    fn file(&mut self, generation: Generation) -> Result<&mut Writer, DiskError> {
        let file = match self.current.take() {
            Some((current, file)) if current == generation => file,
            Some(_) | None => {
                let (Extent::Whole(end) | Extent::Cut(end)) = self.reader.extent(generation)?;
                let path = &path_of(&self.pool.dir, generation);
                Writer::open(path, end, self.pool.route).map_err(DiskError::io("open", path))?
            }
        };
        Ok(&mut self.current.insert((generation, file)).1)
    }
}

impl Storage for Segments {
    fn segments(&self) -> Vec<Generation> {
        self.live.iter().copied().collect()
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
        let held = self.ahead.get(generation, offset, length);
        Ok(held.map_or_else(|| self.reader.bytes(generation, offset, length), Ok)?)
    }

    fn on_replay(&mut self, generation: Generation) {
        // An acceptor keeps its votes, and each would keep the memory of its whole segment.
        if self.pool.route == Route::Cached {
            let next = Some(generation.next()).filter(|next| Some(next) < self.live.last());
            self.ahead.advance(&self.reader, next);
        }
    }

    fn create(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.recycler.check()?;
        let spare = self.pool.take_spare()?;
        let path = path_of(&self.pool.dir, generation);
        fs::rename(&spare, &path).map_err(DiskError::io("rename", &spare))?;
        sync_directory(&self.pool.dir)?;
        self.live.insert(generation);
        self.note_end(Position { generation, offset: 0 });
        self.recycler.order(Order::Prepare)?;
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
        let count = bytes_in(parts);
        let file = self.file(generation)?;
        Ok(file.write(offset, parts).map_err(DiskError::writing("write", file.path(), count))?)
    }

    fn sync(&mut self, generation: Generation) -> Result<(), StorageError> {
        let file = self.file(generation)?;
        let started = Instant::now();
        file.sync().map_err(DiskError::io("sync", file.path()))?;
        if let Some(SyncObserver(observer)) = &self.observer {
            observer(started.elapsed());
        }
        Ok(())
    }

    fn retire(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.release(generation, true)
    }

    fn discard(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.release(generation, false)
    }

    fn reserve(&mut self, segments: usize) -> bool {
        // The commit that needs the segment reports any other error.
        !matches!(self.pool.prepare(segments), Err(DiskError::Full { .. }))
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

/// Whether the directory `parent` contains segments.
pub(super) fn holds_segments(parent: &Path) -> Result<bool, DiskError> {
    Ok(!list(&parent.join(DIRECTORY))?.is_empty())
}

pub(super) fn path_of(dir: &Path, generation: Generation) -> PathBuf {
    dir.join(format!("{:020}.seg", generation.get()))
}

/// The names in `dir`. A missing directory has none.
pub(super) fn names(dir: &Path) -> Result<Vec<String>, DiskError> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(DiskError::io("list", dir))?,
    };
    entries
        .map(|entry| Ok(entry.map_err(DiskError::io("list", dir))?.file_name()))
        .filter_map(|name| name.map(|name| name.into_string().ok()).transpose())
        .collect()
}

/// The segments in `dir`.
pub(super) fn list(dir: &Path) -> Result<BTreeSet<Generation>, DiskError> {
    let names = names(dir)?;
    let numbers = names.iter().filter_map(|name| name.strip_suffix(".seg"));
    let numbers = numbers.filter(|digits| digits.len() == 20);
    Ok(numbers.filter_map(|digits| digits.parse().ok()).map(Generation::new).collect())
}

/// Removes these segments from the page cache, so that they are read from the disk. The cache can
/// be older than direct writes. It can also contain data that never reached the disk: after a
/// failed sync, the kernel treats it as written, so the next sync succeeds without writing it.
///
/// Writes the segment `unsynced` first. Older ones were synced before it began.
pub(super) fn forget_cached<'a>(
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

/// The bytes that new files in `dir` can still take. If that is not known, there is no limit.
#[must_use]
pub fn free_bytes(dir: &Path) -> u64 {
    match rustix::fs::statfs(dir) {
        Ok(found) if found.f_files > 0 && found.f_ffree == 0 => 0,
        Ok(found) if found.f_blocks > 0 => {
            let margin = if is_copying(&found) { COPYING_MARGIN_BYTES } else { 0 };
            let block = u64::try_from(found.f_frsize).unwrap_or(u64::MAX);
            found.f_bavail.saturating_mul(block).saturating_sub(margin)
        }
        Ok(_) | Err(_) => u64::MAX,
    }
}

fn is_copying(file_system: &StatFs) -> bool {
    u32::try_from(file_system.f_type).is_ok_and(|it| COPYING.contains(&it))
}

/// Fails unless `dir` has space for `bytes`. An attempt would take the last bytes from others.
pub(super) fn check_space(dir: &Path, bytes: u64) -> Result<(), DiskError> {
    let full = || DiskError::writing("reserve", dir, bytes)(rustix::io::Errno::NOSPC);
    (free_bytes(dir) >= bytes).then_some(()).ok_or_else(full)
}

/// The size of the segment in `file`, and whether it is complete.
pub(super) fn extent(file: &File) -> io::Result<Extent> {
    let length = file.metadata()?.len();
    let Some(bytes) = length.checked_sub(END_BYTES) else { return Ok(Extent::Cut(length)) };
    let mut end = [0; END.len()];
    match file.read_exact_at(&mut end, bytes) {
        Err(error) if is_bad_sector(&error) => return Ok(Extent::Cut(length)),
        read => read?,
    }
    Ok(if end == END { Extent::Whole(bytes) } else { Extent::Cut(length) })
}
