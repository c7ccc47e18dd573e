//! Manages the spare files of a journal, so that a commit need not wait for a new segment file to
//! be allocated.
//!
//! A file such as `spare-3` has its full size and its end mark, and becomes a segment by a rename.
//! An acceptor's spare file also has all its blocks written.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use parking_lot::{Mutex, MutexGuard};
use paxosd_core::paxos::journal::{Extent, Generation};
use rustix::fs::{FallocateFlags, IFlags, fallocate, fstatfs, ioctl_getflags, ioctl_setflags};

use super::{
    BTRFS_MAGIC, END_MARK, END_MARK_BYTES, SPARE_PREFIX, SPARES_MAX, check_space, extent,
    list_names, path_of,
};
use crate::DiskError;
use crate::direct::{WriteMode, Writer};
use crate::durable::{make_directory, remove, sync_directory};

/// Number of zero bytes to write at once when filling a new file.
const ZERO_FILL_CHUNK_BYTES: usize = 256 << 10;

/// The folder of the segments, with its spare files: preallocated files that will become the next
/// segments.
#[derive(Debug)]
pub(super) struct SegmentPool {
    /// The folder that contains the segment files and the spare files.
    pub(super) dir: PathBuf,
    /// The size of one segment's data, without the trailer `END_MARK`.
    pub(super) segment_bytes: u64,
    /// Whether segments are written through the page cache, or with direct I/O.
    pub(super) write_mode: WriteMode,
    /// The preallocated files that are ready to become segments.
    spares: Mutex<Spares>,
    /// Held while a spare segment file is written, so that only one is written at a time. Two
    /// concurrent writes would each take twice as long.
    spare_creation_lock: Mutex<()>,
}

/// The preallocated files that will become the next segments.
#[derive(Debug, Default)]
struct Spares {
    /// The paths of the spare files that are complete, and ready for use.
    ready: Vec<PathBuf>,
    /// The number in the name of the newest spare file, such as 3 for `spare-3`.
    last_number: u64,
}

impl SegmentPool {
    /// Finds the spare files in `dir`, which were preallocated for future segments. `has_segments`
    /// is false if the journal is empty.
    pub(super) fn open(
        dir: PathBuf,
        segment_bytes: u64,
        write_mode: WriteMode,
        has_segments: bool,
    ) -> Result<Self, DiskError> {
        let spares =
            Mutex::new(find_spares_and_delete_unusable(&dir, segment_bytes, has_segments)?);
        // A killed process may have created files whose names are not durable yet.
        sync_directory(&dir)?;
        Ok(Self { dir, segment_bytes, write_mode, spares, spare_creation_lock: Mutex::default() })
    }

    /// Returns the path of a preallocated file for a new segment. Takes the file from the pool, or
    /// creates one if the pool is empty. The caller renames the file.
    pub(super) fn take_spare(&self) -> Result<PathBuf, DiskError> {
        if let Some(spare) = self.take_ready_spare() {
            return Ok(spare);
        }
        // The background thread may be about to finish a spare file, so wait for it and check
        // again.
        let _writing = self.spare_creation_lock.lock();
        self.take_ready_spare().map_or_else(|| self.write_spare(), Ok)
    }

    /// Removes a preallocated file from the pool and returns its path, or `None` if none is ready.
    fn take_ready_spare(&self) -> Option<PathBuf> {
        loop {
            let spare = self.lock_spares().ready.pop()?;
            if is_complete_segment(&spare, self.segment_bytes) {
                return Some(spare);
            }
            // The file is damaged. If deleting it fails, the next start deletes it.
            drop(fs::remove_file(&spare));
        }
    }

    /// Preallocates files for future segments, until `count` of them are ready.
    pub(super) fn prepare_spares(&self, count: usize) -> Result<(), DiskError> {
        let _writing = self.spare_creation_lock.lock();
        while self.lock_spares().ready.len() < count {
            let spare = self.write_spare()?;
            self.lock_spares().ready.push(spare);
        }
        Ok(())
    }

    /// Keeps the file of an old segment as a spare for a future segment, or deletes it.
    ///
    /// Syncs the directory before returning, so that segments disappear in order. Otherwise a crash
    /// could bring back an older segment without its successor, and leave a gap in the journal.
    pub(super) fn retire(&self, generation: Generation, may_reuse: bool) -> Result<(), DiskError> {
        let path = path_of(&self.dir, generation);
        self.recreate_lost_folder()?;
        // Do not reuse a file that has a second hard link, because reuse overwrites it. The other
        // link belongs to a quarantine folder, or to a copy that an operator has made.
        let is_reusable = may_reuse
            && fs::metadata(&path).is_ok_and(|metadata| metadata.nlink() == 1)
            && !lacks_nocow_flag(&path)
            && is_complete_segment(&path, self.segment_bytes);
        if self.lock_spares().ready.len() < SPARES_MAX && is_reusable {
            let spare = self.dir.join(format!("{SPARE_PREFIX}{}", self.take_next_spare_number()));
            fs::rename(&path, &spare).map_err(DiskError::io("rename", &path))?;
            sync_directory(&self.dir)?;
            self.lock_spares().ready.push(spare);
            return Ok(());
        }
        remove(&path).map_err(DiskError::io("delete", &path))?;
        sync_directory(&self.dir)
    }

    fn lock_spares(&self) -> MutexGuard<'_, Spares> {
        self.spares.lock()
    }

    /// Recreates the `segments` folder if it was deleted. Does nothing if the node's whole
    /// directory is gone: the lock file is then gone too, so the next operation must fail and stop
    /// the node.
    fn recreate_lost_folder(&self) -> Result<(), DiskError> {
        if self.dir.parent().is_some_and(Path::exists) { make_directory(&self.dir) } else { Ok(()) }
    }

    /// Preallocates a spare file for a future segment, and returns its path. The file gets its
    /// final name only when it is complete, so that a crash cannot leave an incomplete spare.
    fn write_spare(&self) -> Result<PathBuf, DiskError> {
        let number = self.take_next_spare_number();
        let spare = self.dir.join(format!("{SPARE_PREFIX}{number}"));
        let temporary = spare.with_extension("tmp");
        let written = self.create_preallocated_file(&temporary);
        if written.is_err() {
            // If the disk is full, do not keep half a spare file on it.
            drop(fs::remove_file(&temporary));
        }
        written?;
        fs::rename(&temporary, &spare).map_err(DiskError::io("rename", &temporary))?;
        Ok(spare)
    }

    /// Creates the file `path` with the size of a segment, appends the trailer `END_MARK`, and
    /// syncs the file.
    fn create_preallocated_file(&self, path: &Path) -> Result<(), DiskError> {
        let bytes = self.segment_bytes + END_MARK_BYTES;
        self.recreate_lost_folder()?;
        check_space(&self.dir, bytes)?;
        let file =
            File::create(path).map_err(DiskError::io_needing_space("create", path, bytes))?;
        // On btrfs, preallocation reserves space for later writes only if copy-on-write is disabled
        // for the file. Other file systems refuse or ignore the flag.
        ioctl_getflags(&file).and_then(|flags| ioctl_setflags(&file, flags | IFlags::NOCOW)).ok();
        let is_reserved = match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
            Ok(()) => true,
            // Some file systems do not support `fallocate`. There, the zeros that are written below
            // allocate the space.
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => false,
            Err(error) => return Err(DiskError::io_needing_space("reserve", path, bytes)(error)),
        };
        // The first write to a preallocated block changes metadata, which makes its sync slower.
        // That would delay votes, so an acceptor's file is filled with zeros now. A learner's file
        // is not: no response waits for its log, and the zeros would only double the bytes written.
        if !is_reserved || matches!(self.write_mode, WriteMode::Direct) {
            self.fill_with_zeros(path)
                .map_err(DiskError::io_needing_space("write", path, bytes))?;
        }
        file.write_all_at(&END_MARK, self.segment_bytes)
            .map_err(DiskError::io_needing_space("write", path, bytes))?;
        file.sync_all().map_err(DiskError::io_needing_space("sync", path, bytes))
    }

    /// Fills the segment with zeros, in small direct writes. The page cache would write them all
    /// back at once, and concurrent syncs of votes would have to wait.
    fn fill_with_zeros(&self, path: &Path) -> io::Result<()> {
        let zeros = vec![0; ZERO_FILL_CHUNK_BYTES];
        let mut writer = Writer::open(path, self.segment_bytes, WriteMode::Direct)?;
        for offset in (0..self.segment_bytes).step_by(ZERO_FILL_CHUNK_BYTES) {
            let left = usize::try_from(self.segment_bytes - offset).map_err(io::Error::other)?;
            let (piece, _) = zeros.split_at(left.min(ZERO_FILL_CHUNK_BYTES));
            writer.write(offset, &[piece])?;
        }
        Ok(())
    }

    /// Returns an unused number for the name of a new spare file.
    fn take_next_spare_number(&self) -> u64 {
        let mut spares = self.lock_spares();
        spares.last_number += 1;
        spares.last_number
    }
}

/// Finds the usable preallocated (spare) files in `dir`, and deletes those that are incomplete,
/// damaged or of another size. If the journal is empty, all spare files are deleted: a reused file
/// still has old batches, which could look newer than the journal.
fn find_spares_and_delete_unusable(
    dir: &Path,
    segment_bytes: u64,
    has_segments: bool,
) -> Result<Spares, DiskError> {
    let mut spares = Spares::default();
    for name in list_names(dir)? {
        let Some(number) = name.strip_prefix(SPARE_PREFIX) else { continue };
        let path = dir.join(&name);
        match number.parse() {
            Ok(number) if has_segments && is_complete_segment(&path, segment_bytes) => {
                spares.last_number = spares.last_number.max(number);
                spares.ready.push(path);
            }
            Ok(_) | Err(_) => fs::remove_file(&path).map_err(DiskError::io("delete", &path))?,
        }
    }
    Ok(spares)
}

/// Returns whether `path` is on btrfs without the `NOCOW` flag, as older versions created it. Such
/// a file reserves no space for being overwritten, so it must not be reused.
fn lacks_nocow_flag(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| {
        fstatfs(&file).is_ok_and(|stats| u32::try_from(stats.f_type) == Ok(BTRFS_MAGIC))
            && ioctl_getflags(&file).is_ok_and(|flags| !flags.contains(IFlags::NOCOW))
    })
}

/// Returns whether `path` is a segment file of `segment_bytes` bytes that ends with the trailer
/// `END_MARK`.
fn is_complete_segment(path: &Path, segment_bytes: u64) -> bool {
    File::open(path)
        .and_then(|file| extent(&file))
        .is_ok_and(|extent| extent == Extent::Whole(segment_bytes))
}
