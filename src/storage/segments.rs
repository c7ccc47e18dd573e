//! The segment files of a journal. They get their full size in advance and are reused, so a sync
//! writes no metadata.
//!
//! The file `segments/00000000000000000007.seg` is segment 7. A spare file such as `spare-3` is
//! ready for the next segment. An acceptor's has all its blocks written. Each file ends with a
//! mark, so paxosd notices if it was cut short. A separate thread prepares spare files, and deletes
//! or reuses old segments, the oldest first.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};

use super::checkpoint::{make_directory, remove, sync_directory};
use super::direct::{Route, Writer};
use super::newest::Newest;
use super::{DiskError, Reader};
use crate::paxos::journal::{Extent, Generation, Position, Storage, StorageError};

/// The mark at the end of each file, after the segment.
pub(super) const END: [u8; 8] = *b"PXSEGEND";
const END_BYTES: u64 = 8;
pub(super) const DIRECTORY: &str = "segments";
pub(super) const SPARE: &str = "spare-";
/// Maximum number of spare files. Further old segments are deleted.
pub(super) const SPARES_MAX: usize = 2;
/// Maximum number of orders that wait for the recycler.
const ORDERS_MAX: usize = 64;
/// How often the end of the journal is noted.
const NOTE_EVERY: Duration = Duration::from_secs(1);
/// How many zeros to write at once.
const ZEROS: usize = 256 << 10;

/// The segments of one directory.
#[derive(Debug)]
pub struct Segments {
    shelf: Arc<Shelf>,
    live: BTreeSet<Generation>,
    /// How far the journal was written at least, before it was opened.
    noted_end: Option<Position>,
    /// The segment that is being written.
    current: Option<(Generation, Writer)>,
    reader: Reader,
    recycler: SegmentRecycler,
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

/// The directory of the segments, with its spare files.
#[derive(Debug)]
struct Shelf {
    dir: PathBuf,
    segment_bytes: u64,
    route: Route,
    spares: Mutex<Spares>,
    /// All before this is durable. The recycler passes it on to [`Newest`].
    end: Mutex<Option<Position>>,
    /// The error that ended the recycler.
    failure: Mutex<Option<DiskError>>,
}

#[derive(Debug, Default)]
struct Spares {
    ready: Vec<PathBuf>,
    /// The number of the last created spare file.
    next: u64,
}

/// The thread for everything that a commit must not wait for.
#[derive(Debug)]
struct SegmentRecycler {
    orders: Option<SyncSender<Order>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
enum Order {
    /// Prepare a spare file, if there is none.
    Prepare,
    /// Delete a segment. If the flag is set, its file may become a spare one instead.
    Retire(Generation, bool),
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
        forget_cached(&dir, &live, live.last())?;
        let spares = tidy_spares(&dir, segment_bytes, !live.is_empty())?;
        // A killed process may have created files whose names are not durable yet.
        sync_directory(&dir)?;
        let shelf = Arc::new(Shelf {
            dir: dir.clone(),
            segment_bytes,
            route,
            spares: Mutex::new(spares),
            end: Mutex::new(live.last().map(|&generation| Position { generation, offset: 0 })),
            failure: Mutex::new(None),
        });
        let newest = Newest::find(parent)?;
        let noted_end = newest.end();
        let recycler = SegmentRecycler::start(&shelf, newest)?;
        recycler.order(&shelf, Order::Prepare)?;
        reader.close(|_| true);
        live.extend(noted_end.map(|it| it.generation).filter(|it| Some(it) > live.last()));
        Ok(Self {
            shelf,
            live,
            noted_end,
            current: None,
            reader,
            recycler,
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
        self.shelf.check()?;
        self.live.remove(&generation);
        self.reader.close(|other| other == generation);
        Ok(self.recycler.order(&self.shelf, Order::Retire(generation, may_reuse))?)
    }

    /// Opens the file of a segment for writing.
    fn file(&mut self, generation: Generation) -> Result<&mut Writer, DiskError> {
        let file = match self.current.take() {
            Some((current, file)) if current == generation => file,
            Some(_) | None => {
                let (Extent::Whole(end) | Extent::Cut(end)) = self.reader.extent(generation)?;
                let path = &path_of(&self.shelf.dir, generation);
                Writer::open(path, end, self.shelf.route).map_err(DiskError::io("open", path))?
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
        self.shelf.segment_bytes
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
        Ok(self.reader.bytes(generation, offset, length)?)
    }

    fn create(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.shelf.check()?;
        let spare = match self.shelf.take_spare() {
            Some(spare) => spare,
            None => self.shelf.write_spare()?,
        };
        let path = path_of(&self.shelf.dir, generation);
        fs::rename(&spare, &path).map_err(DiskError::io("rename", &spare))?;
        sync_directory(&self.shelf.dir)?;
        self.live.insert(generation);
        self.note_end(Position { generation, offset: 0 });
        self.recycler.order(&self.shelf, Order::Prepare)?;
        Ok(())
    }

    fn write(
        &mut self,
        generation: Generation,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        let count = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        let file = self.file(generation)?;
        Ok(file.write(offset, bytes).map_err(DiskError::writing("write", file.path(), count))?)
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
        !matches!(self.shelf.prepare(segments), Err(DiskError::Full { .. }))
    }

    fn note_end(&mut self, end: Position) {
        *self.shelf.end.lock().unwrap_or_else(PoisonError::into_inner) = Some(end);
    }

    fn noted_end(&self) -> Option<Position> {
        self.noted_end
    }

    fn draw_salt(&mut self) -> Option<u64> {
        let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
        Some(high ^ low)
    }
}

impl Shelf {
    fn lock_spares(&self) -> MutexGuard<'_, Spares> {
        self.spares.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the error of the recycler, if it has failed.
    fn check(&self) -> Result<(), DiskError> {
        let failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner).take();
        failure.map_or(Ok(()), Err)
    }

    /// Without the node's whole directory, its lock is gone too, and the node must end.
    fn replace_lost_folder(&self) -> Result<(), DiskError> {
        if self.dir.parent().is_some_and(Path::exists) { make_directory(&self.dir) } else { Ok(()) }
    }

    /// A spare file that is still complete.
    fn take_spare(&self) -> Option<PathBuf> {
        loop {
            let spare = self.lock_spares().ready.pop()?;
            if is_whole(&spare, self.segment_bytes) {
                return Some(spare);
            }
            // The next start deletes it otherwise.
            drop(fs::remove_file(&spare));
        }
    }

    /// Creates a spare file.
    fn write_spare(&self) -> Result<PathBuf, DiskError> {
        let number = self.take_number();
        let spare = self.dir.join(format!("{SPARE}{number}"));
        let beside = spare.with_extension("tmp");
        let written = self.write_zeros(&beside);
        if written.is_err() {
            // If the disk is full, do not keep half a spare file on it.
            drop(fs::remove_file(&beside));
        }
        written?;
        fs::rename(&beside, &spare).map_err(DiskError::io("rename", &beside))?;
        Ok(spare)
    }

    fn write_zeros(&self, path: &Path) -> Result<(), DiskError> {
        let bytes = self.segment_bytes + END_BYTES;
        self.replace_lost_folder()?;
        check_space(&self.dir, bytes)?;
        let file = File::create(path).map_err(DiskError::writing("create", path, bytes))?;
        let is_reserved = match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
            Ok(()) => true,
            // Some file systems cannot reserve space. Writing the zeros works there too.
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => false,
            Err(error) => return Err(DiskError::writing("reserve", path, bytes)(error)),
        };
        // A sync must write metadata for blocks that are only reserved. That would delay votes. But
        // no answer waits for a learner's log, and the zeros would double what it writes.
        if !is_reserved || matches!(self.route, Route::Direct) {
            self.fill(path).map_err(DiskError::writing("write", path, bytes))?;
        }
        file.write_all_at(&END, self.segment_bytes)
            .map_err(DiskError::writing("write", path, bytes))?;
        file.sync_all().map_err(DiskError::writing("sync", path, bytes))
    }

    /// Writes the zeros in small pieces and without the page cache. The cache would write them all
    /// at once, and votes that are synced at the same time would have to wait.
    fn fill(&self, path: &Path) -> io::Result<()> {
        let zeros = vec![0; ZEROS];
        let mut writer = Writer::open(path, self.segment_bytes, Route::Direct)?;
        for offset in (0..self.segment_bytes).step_by(ZEROS) {
            let left = usize::try_from(self.segment_bytes - offset).map_err(io::Error::other)?;
            let (piece, _) = zeros.split_at(left.min(ZEROS));
            writer.write(offset, piece)?;
        }
        Ok(())
    }

    fn take_number(&self) -> u64 {
        let mut spares = self.lock_spares();
        spares.next += 1;
        spares.next
    }

    /// Makes so many spare files ready.
    fn prepare(&self, count: usize) -> Result<(), DiskError> {
        while self.lock_spares().ready.len() < count {
            let spare = self.write_spare()?;
            self.lock_spares().ready.push(spare);
        }
        Ok(())
    }

    /// Reuses a segment as a spare file, or deletes it. Its old name is durably gone before the
    /// next segment is released.
    fn retire(&self, generation: Generation, may_reuse: bool) -> Result<(), DiskError> {
        let path = path_of(&self.dir, generation);
        self.replace_lost_folder()?;
        // A file with a second name is set aside, or part of somebody's copy.
        let is_spare = may_reuse
            && fs::metadata(&path).is_ok_and(|it| it.nlink() == 1)
            && is_whole(&path, self.segment_bytes);
        if self.lock_spares().ready.len() < SPARES_MAX && is_spare {
            let spare = self.dir.join(format!("{SPARE}{}", self.take_number()));
            fs::rename(&path, &spare).map_err(DiskError::io("rename", &path))?;
            sync_directory(&self.dir)?;
            self.lock_spares().ready.push(spare);
            return Ok(());
        }
        remove(&path).map_err(DiskError::io("delete", &path))?;
        sync_directory(&self.dir)
    }
}

impl SegmentRecycler {
    fn start(shelf: &Arc<Shelf>, mut newest: Newest) -> Result<Self, DiskError> {
        let (orders, inbox) = mpsc::sync_channel(ORDERS_MAX);
        let kept = Arc::clone(shelf);
        let keep = move || {
            loop {
                let order = inbox.recv_timeout(NOTE_EVERY);
                let end = *kept.end.lock().unwrap_or_else(PoisonError::into_inner);
                newest.raise(end);
                match order {
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                    Ok(Order::Prepare) => {
                        // The next commit that needs a spare file creates it, and reports the error
                        // if there is one.
                        if let Err(error) = kept.prepare(1) {
                            let cause = error.source().map(tracing::field::display);
                            tracing::warn!(%error, cause, "cannot prepare a spare segment file");
                        }
                    }
                    Ok(Order::Retire(generation, may_reuse)) => {
                        // Stop here. Otherwise a segment in the middle could be missing.
                        if let Err(error) = kept.retire(generation, may_reuse) {
                            let mut failure =
                                kept.failure.lock().unwrap_or_else(PoisonError::into_inner);
                            *failure = Some(error);
                            return;
                        }
                    }
                }
            }
        };
        let thread = thread::Builder::new()
            .name("segments".to_owned())
            .spawn(keep)
            .map_err(DiskError::io("start a thread for", &shelf.dir))?;
        Ok(Self { orders: Some(orders), thread: Some(thread) })
    }

    fn order(&self, place: &Shelf, what: Order) -> Result<(), DiskError> {
        let sent = self.orders.as_ref().is_some_and(|orders| orders.send(what).is_ok());
        if !sent {
            place.check()?;
            return Err(DiskError::SegmentRecycler { path: place.dir.clone() });
        }
        Ok(())
    }
}

impl Drop for SegmentRecycler {
    fn drop(&mut self) {
        self.orders = None;
        // If the thread panicked, that was already reported.
        drop(self.thread.take().map(JoinHandle::join));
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
pub(super) fn forget_cached(
    dir: &Path,
    live: &BTreeSet<Generation>,
    unsynced: Option<&Generation>,
) -> Result<(), DiskError> {
    for &generation in live {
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

/// Finds the usable spare files in `dir`, and deletes the others: incomplete or damaged ones, and
/// ones with another size. If the journal is empty, all are deleted, because their old contents
/// could look newer than the journal.
fn tidy_spares(dir: &Path, segment_bytes: u64, usable: bool) -> Result<Spares, DiskError> {
    let mut spares = Spares::default();
    for name in names(dir)? {
        let Some(number) = name.strip_prefix(SPARE) else { continue };
        let path = dir.join(&name);
        match number.parse() {
            Ok(number) if usable && is_whole(&path, segment_bytes) => {
                spares.next = spares.next.max(number);
                spares.ready.push(path);
            }
            Ok(_) | Err(_) => fs::remove_file(&path).map_err(DiskError::io("delete", &path))?,
        }
    }
    Ok(spares)
}

/// The bytes that can still be written into `dir`. If that is not known, there is no limit.
pub(crate) fn free_bytes(dir: &Path) -> u64 {
    let found = rustix::fs::statvfs(dir).ok().filter(|found| found.f_blocks > 0);
    found.map_or(u64::MAX, |found| found.f_bavail.saturating_mul(found.f_frsize))
}

/// Fails unless `dir` has space for `bytes`. An attempt would take the last bytes from others.
pub(super) fn check_space(dir: &Path, bytes: u64) -> Result<(), DiskError> {
    let full = || DiskError::writing("reserve", dir, bytes)(rustix::io::Errno::NOSPC);
    (free_bytes(dir) >= bytes).then_some(()).ok_or_else(full)
}

/// Whether `path` is a complete segment of this size.
fn is_whole(path: &Path, segment_bytes: u64) -> bool {
    File::open(path)
        .and_then(|file| extent(&file))
        .is_ok_and(|it| it == Extent::Whole(segment_bytes))
}

/// The size of the segment in `file`, and whether it is complete.
pub(super) fn extent(file: &File) -> io::Result<Extent> {
    let length = file.metadata()?.len();
    let Some(bytes) = length.checked_sub(END_BYTES) else { return Ok(Extent::Cut(length)) };
    let mut end = [0; END.len()];
    file.read_exact_at(&mut end, bytes)?;
    Ok(if end == END { Extent::Whole(bytes) } else { Extent::Cut(length) })
}

#[cfg(test)]
mod tests {
    use crate::paxos::journal::JournalError;
    use rustix::fs::{Mode, OFlags};

    use super::*;
    use crate::paxos::acceptor::{AcceptorConfig, Request};
    use crate::paxos::codec::record::{Record, Summary};
    use crate::paxos::durable::Durable;
    use crate::paxos::journal::Journal;
    use crate::paxos::message::ToAcceptor;
    use crate::storage::{Directory, Identity};
    use crate::types::{
        AcceptorId, Ballot, Batch, Epoch, FormatVersion, Incarnation, LearnerId, LogLimits, NodeId,
        ProposerId, Role, Slot, StorageId,
    };

    #[test]
    fn a_new_segment_size_is_used_from_the_next_start_on() {
        let temp = tempfile::tempdir().unwrap();
        let mut written = Vec::new();
        for (life, segment_bytes) in (1..).zip([4096, 16384, 2048]) {
            let mut found = Vec::new();
            let visit = |_, record| {
                found.extend(Some(record).filter(|found| matches!(found, Record::Trim { .. })));
                Ok(())
            };
            let (mut journal, _) =
                Journal::open(open(temp.path(), segment_bytes), None, visit).unwrap();
            assert_eq!(found, written);
            for nth in 0..80 {
                let record = Record::Trim { slot: Slot::new(life * 100 + nth) };
                (journal, _) = journal.append(std::slice::from_ref(&record), summary).unwrap();
                written.push(record);
            }
        }
    }

    #[test]
    fn only_a_torn_batch_is_lost_and_its_file_is_used_again() {
        let harms: [fn(&File, u64); 2] = [
            |file, at| file.write_all_at(b"?", at + 9).unwrap(),
            |file, at| file.write_all_at(&[0; 30], at + 20).unwrap(),
        ];
        for harm in harms {
            let temp = tempfile::tempdir().unwrap();
            let trims: Vec<_> = (1..4).map(|n| Record::Trim { slot: Slot::new(n) }).collect();
            let (journal, _) = Journal::open(open(temp.path(), 4096), None, |_, _| Ok(())).unwrap();
            let (journal, _) = journal.append(&trims[..1], summary).unwrap();
            let (journal, torn) = journal.append(&trims[1..2], summary).unwrap();
            drop(journal);
            let path = path_of(&temp.path().join(DIRECTORY), Generation::FIRST);
            harm(&File::options().write(true).open(path).unwrap(), torn[0].offset);

            let (journal, recovery) =
                Journal::open(open(temp.path(), 4096), None, |_, _| Ok(())).unwrap();
            assert_eq!(recovery.torn.map(|torn| torn.position), Some(torn[0]));
            drop(journal.append(&trims[2..], summary).unwrap());
            let mut found = Vec::new();
            let (_, recovery) = Journal::open(open(temp.path(), 4096), None, |_, record| {
                found.push(record);
                Ok(())
            })
            .unwrap();
            assert_eq!(found[1..], [trims[0].clone(), trims[2].clone()]);
            assert_eq!(recovery.torn, None);
        }
    }

    /// Another test tries every byte in memory. This one tries some bytes of real files, including
    /// reused ones.
    #[test]
    fn a_damaged_file_is_refused_or_loses_at_most_the_last_batch() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join(DIRECTORY);
        let (mut journal, _) = Journal::open(open(temp.path(), 512), None, |_, _| Ok(())).unwrap();
        for slot in 1..50 {
            let record = Record::Trim { slot: Slot::new(slot) };
            (journal, _) = journal.append(std::slice::from_ref(&record), summary).unwrap();
            if slot == 30 {
                journal.release_before(Generation::new(4));
            }
        }
        drop(journal);
        let files: Vec<(PathBuf, Vec<u8>)> = list(&dir)
            .unwrap()
            .into_iter()
            .map(|generation| path_of(&dir, generation))
            .map(|path| (path.clone(), fs::read(path).unwrap()))
            .collect();
        let whole = trims(temp.path()).unwrap();
        let (mut cut, mut changed) = (0, 0);
        for (path, bytes) in &files {
            let is_last = Some(path) == files.last().map(|(path, _)| path);
            for at in (0..bytes.len()).step_by(61) {
                fs::write(path, &bytes[..at]).unwrap();
                assert!(trims(temp.path()).unwrap_err().to_string().contains("cut short"));
                cut += 1;
                let mut flipped = bytes.clone();
                flipped[at] ^= 4;
                fs::write(path, &flipped).unwrap();
                match trims(temp.path()) {
                    Ok(found) if found == whole => {}
                    Ok(found) => assert!(is_last && found == whole[..whole.len() - 1], "{at}"),
                    Err(error) => assert!(matches!(error, JournalError::Damaged { .. }), "{error}"),
                }
                changed += 1;
                fs::write(path, bytes).unwrap();
            }
        }
        assert!(cut > 20 && changed > 20 && files.len() > 2);
        assert_eq!(trims(temp.path()).unwrap(), whole);
    }

    #[test]
    fn a_segment_has_its_full_length_from_the_start_and_reads_as_zeros() {
        let temp = tempfile::tempdir().unwrap();
        let mut segments = open(temp.path(), 3 << 20);
        segments.create(Generation::FIRST).unwrap();
        let path = path_of(&temp.path().join(DIRECTORY), Generation::FIRST);
        assert_eq!(fs::metadata(path).unwrap().len(), (3 << 20) + END_BYTES);
        let bytes = segments.read(Generation::FIRST, 0, 4 << 20).unwrap();
        assert_eq!((bytes.len(), bytes.iter().all(|byte| *byte == 0)), (3 << 20, true));
        assert!(segments.read(Generation::FIRST, 3 << 20, 9).unwrap().is_empty());
        assert!(segments.read(Generation::FIRST.next(), 0, 9).is_err());
    }

    #[test]
    fn a_reader_on_another_thread_sees_what_was_committed() {
        let temp = tempfile::tempdir().unwrap();
        let segments = open(temp.path(), 4096);
        let reader = segments.reader();
        let (journal, _) = Journal::open(segments, None, |_, _| Ok(())).unwrap();
        let record = Record::Trim { slot: Slot::new(7) };
        let (journal, positions) = journal.append(std::slice::from_ref(&record), summary).unwrap();
        let read = thread::spawn(move || reader.read(positions[0])).join().unwrap().unwrap();
        assert_eq!(read.records, [Record::Summary(summary()), record]);
        assert_eq!(
            journal.read(Position { generation: Generation::FIRST, offset: 0 }).unwrap(),
            read
        );
    }

    #[test]
    fn acceptors_write_directly_and_learners_through_the_cache() {
        for role in [Role::Acceptor, Role::Learner] {
            let temp = tempfile::tempdir().unwrap();
            let mut segments = open_as(role, temp.path(), 8192);
            segments.create(Generation::FIRST).unwrap();
            let path = path_of(&temp.path().join(DIRECTORY), Generation::FIRST);
            segments.write(Generation::FIRST, 0, &[1; 100]).unwrap();
            segments.sync(Generation::FIRST).unwrap();
            // Only if the disk supports direct writes.
            let direct = OFlags::WRONLY | OFlags::DIRECT;
            let may_be_direct = rustix::fs::open(&path, direct, Mode::empty()).is_ok();
            let is_direct = segments.current.unwrap().1.is_direct();
            assert_eq!(is_direct, role == Role::Acceptor && may_be_direct, "{role}");
            assert_eq!(fs::read(&path).unwrap()[..100], [1; 100]);
        }
    }

    #[test]
    fn half_written_spares_and_spares_of_another_size_are_deleted() {
        let temp = tempfile::tempdir().unwrap();
        let mut segments = open(temp.path(), 4096);
        segments.create(Generation::FIRST).unwrap();
        drop(segments);
        let dir = temp.path().join(DIRECTORY);
        fs::write(dir.join("spare-90.tmp"), b"half").unwrap();
        drop(open(temp.path(), 8192));
        let mut lengths: Vec<_> = names(&dir)
            .unwrap()
            .iter()
            .map(|name| fs::metadata(dir.join(name)).unwrap().len())
            .collect();
        lengths.sort_unstable();
        assert_eq!(lengths, [4096 + END_BYTES, 8192 + END_BYTES]);
    }

    #[test]
    fn a_spare_whose_end_is_damaged_is_not_used() {
        let temp = tempfile::tempdir().unwrap();
        let mut segments = open(temp.path(), 4096);
        segments.create(Generation::FIRST).unwrap();
        drop(segments);
        let dir = temp.path().join(DIRECTORY);
        fs::write(dir.join("spare-90"), vec![0; 4096 + 8]).unwrap();
        let mut segments = open(temp.path(), 4096);
        for number in 2..=4 {
            segments.create(Generation::new(number)).unwrap();
            let extent = segments.extent(Generation::new(number)).unwrap();
            assert_eq!(extent, Extent::Whole(4096));
        }
    }

    #[test]
    fn a_segment_that_cannot_be_deleted_is_reported_and_stops_the_recycler() {
        let temp = tempfile::tempdir().unwrap();
        let mut segments = open(temp.path(), 4096);
        for number in 1..=3 {
            segments.create(Generation::new(number)).unwrap();
        }
        let first = path_of(&temp.path().join(DIRECTORY), Generation::FIRST);
        fs::remove_file(&first).unwrap();
        fs::create_dir(&first).unwrap();
        segments.retire(Generation::FIRST).unwrap();
        let refused = (0..1000).any(|_| {
            thread::sleep(Duration::from_millis(1));
            segments.shelf.failure.lock().unwrap().is_some()
        });
        assert!(refused);
        let error = segments.retire(Generation::new(2)).unwrap_err();
        assert!(error.to_string().contains("00000000000000000001.seg"), "{error}");
        assert!(segments.create(Generation::new(4)).is_err());
        drop(segments);
        fs::remove_dir(&first).unwrap();
        let left: Vec<_> = open(temp.path(), 4096).segments();
        assert_eq!(left.first(), Some(&Generation::new(2)));
    }

    #[test]
    fn a_full_disk_is_reported_with_the_path_and_the_bytes() {
        let full = io::Error::from(io::ErrorKind::StorageFull);
        let error = DiskError::writing("write", Path::new("journal/spare-1.tmp"), 4096)(full);
        let message = error.to_string();
        assert_eq!(message, "the disk is full: journal/spare-1.tmp needs 4096 bytes more");
    }

    #[test]
    fn a_journal_full_of_short_votes_takes_its_segments_and_the_spares() {
        const SEGMENT: u64 = 32 << 10;
        let temp = tempfile::tempdir().unwrap();
        let (node, proposer) = (NodeId::new(4).unwrap(), NodeId::new(1).unwrap());
        let identity = Identity { cluster: "demo".to_owned(), node, role: Role::Acceptor };
        let directory = Directory::open(temp.path(), &identity).unwrap();
        let storage = directory.storage_id();
        let config = AcceptorConfig {
            me: AcceptorId(node),
            cluster: "demo".to_owned(),
            storage,
            page_bytes: 1 << 10,
            accept_window_slots: 10,
            trim_slots: 10,
            asks_to_vote: false,
        };
        let (mut durable, _) = Durable::open(config, directory.segments(SEGMENT).unwrap()).unwrap();
        let epoch = Epoch {
            cluster: "demo".to_owned(),
            acceptors: [(AcceptorId(node), storage)].into(),
            learners: [LearnerId(NodeId::new(7).unwrap())].into(),
            limits: LogLimits { idempotency_window: 9, session_window: 9, sessions_max: 9 },
            succession: None,
        };
        let id = Some(epoch.id());
        let request = |message| [((), Request { from: proposer, epoch: id, message })];
        let ballot =
            Ballot { round: 1, proposer: ProposerId(proposer), incarnation: Incarnation(1) };
        (durable, _) = durable.turn(request(ToAcceptor::Form { epoch })).unwrap();
        let mut slot = Slot::ZERO;
        while durable.journal_bytes() < 8 * SEGMENT {
            slot = slot.next();
            let (first_unchosen, learner, batch) = (slot, None, Batch::noop());
            let accept = ToAcceptor::Accept { ballot, slot, first_unchosen, learner, batch };
            (durable, _) = durable.turn(request(accept)).unwrap();
        }
        let dir = temp.path().join(DIRECTORY);
        let lengths = names(&dir).unwrap().into_iter().map(|it| fs::metadata(dir.join(it)));
        let bytes: u64 = lengths.map(|it| it.map_or(0, |it| it.len())).sum();
        let spares = u64::try_from(SPARES_MAX).unwrap();
        assert!(bytes <= (8 + spares) * (SEGMENT + END_BYTES), "{bytes} bytes for {slot} votes");
    }

    /// The records in a journal with segments of 512 bytes.
    fn trims(path: &Path) -> Result<Vec<Record>, JournalError> {
        let mut found = Vec::new();
        Journal::open(open(path, 512), None, |_, record| {
            found.extend(Some(record).filter(|it| matches!(it, Record::Trim { .. })));
            Ok(())
        })?;
        Ok(found)
    }

    fn open(path: &Path, segment_bytes: u64) -> Segments {
        open_as(Role::Acceptor, path, segment_bytes)
    }

    fn open_as(role: Role, path: &Path, segment_bytes: u64) -> Segments {
        let node = NodeId::new(4).unwrap();
        let identity = Identity { cluster: "demo".to_owned(), node, role };
        Directory::open(path, &identity).unwrap().segments(segment_bytes).unwrap()
    }

    fn summary() -> Summary {
        Summary::Learner {
            storage: StorageId(uuid::Uuid::from_u128(5)),
            epoch: None,
            slot: Slot::ZERO,
            index: crate::types::Index::ZERO,
            format: FormatVersion::FIRST,
        }
    }
}
