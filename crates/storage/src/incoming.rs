//! The file in which a learner keeps the snapshot of another one, until all of it has arrived.

use std::cell::Cell;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use rustix::fs::{FallocateFlags, fallocate};

use super::DiskError;
use super::checkpoint::SYNC_BYTES;
use super::durable::remove;

const NAME: &str = "incoming";

/// Bytes that are freed at once.
const FREED_BYTES: u64 = 256 << 10;

/// The parts that have arrived. The file has no name, so it disappears with this value or with
/// the process.
#[derive(Debug)]
pub struct Incoming {
    file: File,
    path: PathBuf,
    bytes: u64,
    unsynced: u64,
    /// The bytes that need not be kept.
    pub needless: Range<u64>,
    /// The bytes before this offset are freed.
    freed: Cell<u64>,
}

impl Incoming {
    /// An empty file in the node's directory `dir`.
    ///
    /// # Errors
    /// When the file cannot be created.
    pub fn begin(dir: &Path) -> Result<Self, DiskError> {
        let path = dir.join(NAME);
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&path);
        let file = file.map_err(DiskError::writing("create", &path, 0))?;
        remove(&path).map_err(DiskError::io("remove", &path))?;
        Ok(Self { file, path, bytes: 0, unsynced: 0, needless: 0..0, freed: Cell::new(0) })
    }

    /// How many bytes have arrived.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Appends the next part.
    ///
    /// # Errors
    /// When the disk fails, or is full.
    pub fn add(&mut self, part: &[u8]) -> Result<(), DiskError> {
        let length = u64::try_from(part.len()).unwrap_or(u64::MAX);
        let writing = |act| DiskError::writing(act, &self.path, length);
        if self.bytes < self.needless.start || self.bytes + length > self.needless.end {
            self.file.write_all_at(part, self.bytes).map_err(writing("write"))?;
        }
        self.bytes += length;
        self.unsynced += length;
        // The file need not be durable. But votes would wait if the kernel wrote it all at once.
        if self.unsynced >= SYNC_BYTES {
            self.unsynced = 0;
            self.file.sync_data().map_err(writing("sync"))?;
        }
        Ok(())
    }

    /// Whether the file system can free a part of the file.
    pub fn can_shrink(&self) -> bool {
        self.free(self.bytes..self.bytes + 1)
    }

    /// Frees the disk space of the bytes before `offset`, which nobody reads again.
    pub fn free_before(&self, offset: u64) {
        let end = offset - offset % FREED_BYTES;
        if end > self.freed.get() {
            self.free(self.freed.replace(end)..end);
        }
    }

    fn free(&self, Range { start, end }: Range<u64>) -> bool {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        fallocate(&self.file, flags, start, end - start).is_ok()
    }

    /// Reads up to `length` bytes from `offset`, and fewer only at the end.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn read(&self, offset: u64, length: usize) -> Result<Bytes, DiskError> {
        let left = usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(length)];
        self.file.read_exact_at(&mut bytes, offset).map_err(DiskError::io("read", &self.path))?;
        Ok(bytes.into())
    }
}
