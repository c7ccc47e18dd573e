//! The temporary file in which a learner collects a snapshot transfer from another learner.

use std::cell::Cell;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use rustix::fs::{FallocateFlags, fallocate};

use super::DiskError;
use super::checkpoint::SYNC_INTERVAL_BYTES;
use super::durable::remove;

/// The name under which the file for an incoming snapshot is created, and then unlinked at once.
const TEMPORARY_FILE_NAME: &str = "incoming";

/// Disk space is freed in multiples of this many bytes.
const HOLE_PUNCH_UNIT_BYTES: u64 = 256 << 10;

/// A temporary file that collects a snapshot while another learner is sending it.
///
/// The file is unlinked right after it is created, so the kernel frees it when this value is
/// dropped or the process dies. A crash leaves nothing to clean up.
#[derive(Debug)]
pub struct Incoming {
    file: File,
    /// The path that the file had before it was unlinked, for error messages.
    path: PathBuf,
    /// Bytes received so far.
    received_bytes: u64,
    /// Bytes received since the last sync.
    unsynced_bytes: u64,
    /// A byte range of the incoming data that the learner does not need. `add` does not write a
    /// part that lies entirely within this range.
    pub skipped_range: Range<u64>,
    /// The disk space before this offset has been freed.
    freed_before_offset: Cell<u64>,
}

impl Incoming {
    /// Creates an empty temporary file in the node's directory `dir`.
    ///
    /// # Errors
    /// When the file cannot be created.
    pub fn begin(dir: &Path) -> Result<Self, DiskError> {
        let path = dir.join(TEMPORARY_FILE_NAME);
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&path);
        let file = file.map_err(DiskError::io_needing_space("create", &path, 0))?;
        remove(&path).map_err(DiskError::io("remove", &path))?;
        Ok(Self {
            file,
            path,
            received_bytes: 0,
            unsynced_bytes: 0,
            skipped_range: 0..0,
            freed_before_offset: Cell::new(0),
        })
    }

    /// How many bytes have arrived.
    pub const fn bytes(&self) -> u64 {
        self.received_bytes
    }

    /// Appends the next part.
    ///
    /// # Errors
    /// When the disk fails, or is full.
    pub fn add(&mut self, part: &[u8]) -> Result<(), DiskError> {
        let length = u64::try_from(part.len()).unwrap_or(u64::MAX);
        let writing = |act| DiskError::io_needing_space(act, &self.path, length);
        if self.received_bytes < self.skipped_range.start
            || self.received_bytes + length > self.skipped_range.end
        {
            self.file.write_all_at(part, self.received_bytes).map_err(writing("write"))?;
        }
        self.received_bytes += length;
        self.unsynced_bytes += length;
        // The file need not be durable, but sync it regularly anyway. If the kernel wrote it back
        // all at once, that would delay the syncs, and so the votes, of an acceptor on the same
        // disk.
        if self.unsynced_bytes >= SYNC_INTERVAL_BYTES {
            self.unsynced_bytes = 0;
            self.file.sync_data().map_err(writing("sync"))?;
        }
        Ok(())
    }

    /// Returns whether the file system can punch holes, which `free_before` needs to free space.
    pub fn can_shrink(&self) -> bool {
        self.punch_hole(self.received_bytes..self.received_bytes + 1)
    }

    /// Frees the disk space of the bytes before `offset`. The caller must not read them again.
    pub fn free_before(&self, offset: u64) {
        let end = offset - offset % HOLE_PUNCH_UNIT_BYTES;
        if end > self.freed_before_offset.get() {
            self.punch_hole(self.freed_before_offset.replace(end)..end);
        }
    }

    /// Deallocates a byte range of the file. Returns whether that succeeded.
    fn punch_hole(&self, Range { start, end }: Range<u64>) -> bool {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        fallocate(&self.file, flags, start, end - start).is_ok()
    }

    /// Reads `length` bytes at `offset`, or fewer at the end of the received data.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn read(&self, offset: u64, length: usize) -> Result<Bytes, DiskError> {
        let left =
            usize::try_from(self.received_bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(length)];
        self.file.read_exact_at(&mut bytes, offset).map_err(DiskError::io("read", &self.path))?;
        Ok(bytes.into())
    }
}
