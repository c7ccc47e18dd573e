//! The spare files of a journal. A file such as `spare-3` is ready for the next segment. An
//! acceptor's spare file has all its blocks written.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::MutexGuard;

use paxosd_core::paxos::journal::{Extent, Generation};
use paxosd_core::types::locks::Mutex;
use rustix::fs::{FallocateFlags, IFlags, fallocate, fstatfs, ioctl_getflags, ioctl_setflags};

use super::{BTRFS, END, END_BYTES, SPARE, SPARES_MAX, check_space, extent, names, path_of};
use crate::DiskError;
use crate::direct::{Route, Writer};
use crate::durable::{make_directory, remove, sync_directory};

/// How many zeros to write at once.
const ZEROS: usize = 256 << 10;

/// The directory of the segments, with its spare files.
#[derive(Debug)]
pub(super) struct SegmentPool {
    pub(super) dir: PathBuf,
    pub(super) segment_bytes: u64,
    pub(super) route: Route,
    spares: Mutex<Spares>,
    /// Held while a spare file is written. Two at a time would each take twice as long.
    writing: Mutex<()>,
}

#[derive(Debug, Default)]
struct Spares {
    ready: Vec<PathBuf>,
    /// The number of the last created spare file.
    next: u64,
}

impl SegmentPool {
    /// Finds the spare files in `dir`. `has_segments` says whether the journal has begun.
    pub(super) fn open(
        dir: PathBuf,
        segment_bytes: u64,
        route: Route,
        has_segments: bool,
    ) -> Result<Self, DiskError> {
        let spares = Mutex::new(tidy_spares(&dir, segment_bytes, has_segments)?);
        // A killed process may have created files whose names are not durable yet.
        sync_directory(&dir)?;
        Ok(Self { dir, segment_bytes, route, spares, writing: Mutex::default() })
    }

    /// Takes a spare file that is still complete, or else creates one.
    pub(super) fn take_spare(&self) -> Result<PathBuf, DiskError> {
        if let Some(spare) = self.take_ready() {
            return Ok(spare);
        }
        // The recycler may be about to finish one.
        let _writing = self.writing.lock();
        self.take_ready().map_or_else(|| self.write_spare(), Ok)
    }

    fn take_ready(&self) -> Option<PathBuf> {
        loop {
            let spare = self.lock_spares().ready.pop()?;
            if is_whole(&spare, self.segment_bytes) {
                return Some(spare);
            }
            // The next start deletes it otherwise.
            drop(fs::remove_file(&spare));
        }
    }

    /// Makes so many spare files ready.
    pub(super) fn prepare(&self, count: usize) -> Result<(), DiskError> {
        let _writing = self.writing.lock();
        while self.lock_spares().ready.len() < count {
            let spare = self.write_spare()?;
            self.lock_spares().ready.push(spare);
        }
        Ok(())
    }

    /// Reuses a segment as a spare file, or deletes it. Its old name is durably gone before the
    /// next segment is released.
    pub(super) fn retire(&self, generation: Generation, may_reuse: bool) -> Result<(), DiskError> {
        let path = path_of(&self.dir, generation);
        self.replace_lost_folder()?;
        // A file with a second name is set aside, or part of somebody's copy.
        let is_spare = may_reuse
            && fs::metadata(&path).is_ok_and(|it| it.nlink() == 1)
            && !needs_flag(&path)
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

    fn lock_spares(&self) -> MutexGuard<'_, Spares> {
        self.spares.lock()
    }

    /// Without the node's whole directory, its lock is gone too, and the node must end.
    fn replace_lost_folder(&self) -> Result<(), DiskError> {
        if self.dir.parent().is_some_and(Path::exists) { make_directory(&self.dir) } else { Ok(()) }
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
        // On btrfs, only a file that is overwritten in place reserves its space. Other file systems
        // refuse or ignore the flag.
        ioctl_getflags(&file).and_then(|flags| ioctl_setflags(&file, flags | IFlags::NOCOW)).ok();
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
            writer.write(offset, &[piece])?;
        }
        Ok(())
    }

    fn take_number(&self) -> u64 {
        let mut spares = self.lock_spares();
        spares.next += 1;
        spares.next
    }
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

/// Whether `path` is on btrfs, and an older version has made it so that it reserves no space.
fn needs_flag(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| {
        fstatfs(&file).is_ok_and(|it| u32::try_from(it.f_type) == Ok(BTRFS))
            && ioctl_getflags(&file).is_ok_and(|flags| !flags.contains(IFlags::NOCOW))
    })
}

/// Whether `path` is a complete segment of this size.
fn is_whole(path: &Path, segment_bytes: u64) -> bool {
    File::open(path)
        .and_then(|file| extent(&file))
        .is_ok_and(|it| it == Extent::Whole(segment_bytes))
}
