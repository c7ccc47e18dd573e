//! What a journal needs from a disk.

use std::error::Error;
use std::{fmt, io, iter};

use bytes::Bytes;

use super::{Generation, Position};

/// The errors with which Linux says that bytes are lost.
///
/// The block layer's other errors concern the device or the way to it, and are no damage:
/// `ETIMEDOUT`, `ENOLINK`, `EREMOTEIO`, `EBADE`, `EREMCHG` and `ENODEV`. Nor are its refusals, such
/// as `ENOSPC`, `ENOMEM`, `EBUSY`, `EAGAIN`, `EOPNOTSUPP` and those of zoned devices.
const BAD_SECTOR: [i32; 5] = [
    5,   // EIO: any failed read through the page cache, and a wrong checksum of btrfs
    61,  // ENODATA: a medium error in a direct read
    74,  // EBADMSG: a wrong checksum in the metadata of ext4 or XFS
    84,  // EILSEQ: the device's protection information does not match
    117, // EUCLEAN: inconsistent metadata of a file system
];

/// An error of the storage. Its text names the file.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct StorageError(Box<dyn Error + Send + Sync>);

impl StorageError {
    /// Wraps the error `source`.
    pub fn new(source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self(source.into())
    }

    /// The wrapped error or one of its causes, if it has the type `E`.
    #[must_use]
    pub fn cause<E: Error + 'static>(&self) -> Option<&E> {
        let first: &(dyn Error + 'static) = &*self.0;
        iter::successors(Some(first), |&error| error.source()).find_map(|it| it.downcast_ref())
    }

    /// Whether the disk says that it has lost the bytes. A lack of rights or of open files is no
    /// damage.
    #[must_use]
    pub fn is_bad_sector(&self) -> bool {
        self.cause().and_then(io::Error::raw_os_error).is_some_and(|it| BAD_SECTOR.contains(&it))
    }
}

/// The size of a segment on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// The segment is complete, and has this many bytes.
    Whole(u64),
    /// The end of the segment is missing. Only this many bytes are left.
    Cut(u64),
}

/// What the journal needs from a disk: numbered segments of the same size, with reads and writes at
/// any position.
pub trait Storage: fmt::Debug {
    /// All segments, in ascending order.
    fn segments(&self) -> Vec<Generation>;

    /// The size of a new segment, in bytes.
    fn segment_bytes(&self) -> u64;

    /// Whether a segment is complete. If it was cut short, the journal is refused, because somebody
    /// may have got an answer for the missing part.
    ///
    /// # Errors
    /// When the segment does not exist or cannot be read.
    fn extent(&self, generation: Generation) -> Result<Extent, StorageError>;

    /// Reads up to `length` bytes from `offset`, and fewer only at the end of the segment. A torn
    /// header may ask for 4 GiB, so never allocate more than the segment has.
    ///
    /// # Errors
    /// When the segment does not exist or cannot be read.
    fn read(
        &self,
        generation: Generation,
        offset: u64,
        length: usize,
    ) -> Result<Bytes, StorageError>;

    /// The journal reads this whole segment now, and then the later ones. It writes only the last.
    #[doc(hidden)]
    fn on_replay(&mut self, _generation: Generation) {}

    /// Creates a segment. It contains zeros, or the old data of a retired segment. When this
    /// returns, the file's name is durable.
    ///
    /// # Errors
    /// When the disk returns an error, for example because it is full.
    fn create(&mut self, generation: Generation) -> Result<(), StorageError>;

    /// Writes `bytes` at `offset`. They are durable only after [`Storage::sync`]. The rest of their
    /// last block of 4096 bytes may then contain zeros.
    ///
    /// # Errors
    /// When the disk returns an error.
    fn write(
        &mut self,
        generation: Generation,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), StorageError>;

    /// Writes `parts` one after the other, as one [`Storage::write`].
    #[doc(hidden)]
    fn write_parts(
        &mut self,
        generation: Generation,
        offset: u64,
        parts: &[&[u8]],
    ) -> Result<(), StorageError> {
        self.write(generation, offset, &parts.concat())
    }

    /// Makes all writes to the segment durable.
    ///
    /// # Errors
    /// When the disk returns an error. Nobody knows then which writes since the last sync are on
    /// disk.
    fn sync(&mut self, generation: Generation) -> Result<(), StorageError>;

    /// Releases a segment that is no longer needed. It may be deleted later, but never before an
    /// older one.
    ///
    /// # Errors
    /// When the disk returns an error, or has returned one for an earlier segment.
    fn retire(&mut self, generation: Generation) -> Result<(), StorageError>;

    /// Like [`Storage::retire`], but no later segment contains its old data.
    ///
    /// # Errors
    /// The same as for [`Storage::retire`].
    fn discard(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.retire(generation)
    }

    /// Takes the space for so many new segments. Returns `false` if the disk is too full for that.
    fn reserve(&mut self, _segments: usize) -> bool {
        true
    }

    /// Whether so many bytes can be written into segments that exist. On a file system that copies
    /// on write, they need free space.
    #[doc(hidden)]
    fn can_overwrite(&self, _bytes: u64) -> bool {
        true
    }

    /// All before `end` is synced. The storage may keep that apart from the segments, at any time.
    fn note_end(&mut self, _end: Position) {}

    /// An end that was noted before the storage was opened. It need not be the last one.
    fn noted_end(&self) -> Option<Position> {
        None
    }

    /// A random number that no caller can know. Without one, the journal has no salt.
    fn draw_salt(&mut self) -> Option<u64> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_medium_error_is_damage_and_a_timeout_is_not() {
        let is_damage =
            |code| StorageError::new(io::Error::from_raw_os_error(code)).is_bad_sector();
        assert_eq!([61, 84, 110, 67].map(is_damage), [true, true, false, false]);
    }
}
