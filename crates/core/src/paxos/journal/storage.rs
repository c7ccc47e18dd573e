//! The interface between a journal and the disk. The core does no I/O itself, so the storage crate,
//! the simulator and the tests each implement [`Storage`].

use std::error::Error;
use std::{fmt, io, iter};

use bytes::Bytes;

use super::{Generation, Position};

/// The Linux error numbers that mean that stored bytes are lost.
///
/// The block layer's other errors concern the device or the connection to it, and do not indicate
/// damage: `ETIMEDOUT`, `ENOLINK`, `EREMOTEIO`, `EBADE`, `EREMCHG` and `ENODEV`. Neither do refused
/// requests, such as `ENOSPC`, `ENOMEM`, `EBUSY`, `EAGAIN`, `EOPNOTSUPP` and the errors of zoned
/// devices.
const BAD_SECTOR_ERRNOS: [i32; 5] = [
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

    /// Returns the first error of type `E` among the wrapped error and its sources.
    #[must_use]
    pub fn cause<E: Error + 'static>(&self) -> Option<&E> {
        let first: &(dyn Error + 'static) = &*self.0;
        iter::successors(Some(first), |&error| error.source())
            .find_map(|error| error.downcast_ref())
    }

    /// Returns whether the disk reports that the bytes are lost. Other errors, such as a missing
    /// permission or too many open files, do not indicate damage.
    #[must_use]
    pub fn is_bad_sector(&self) -> bool {
        self.cause()
            .and_then(io::Error::raw_os_error)
            .is_some_and(|code| BAD_SECTOR_ERRNOS.contains(&code))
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

/// The disk of a journal: numbered segments of a fixed size, with reads and writes at any offset.
///
/// The journal creates segments in ascending order, writes only to the newest segment, and retires
/// the oldest segment first. Recovery relies on two guarantees: a segment has its full size from
/// its creation on, and a write is durable once [`Storage::sync`] has succeeded. A crash may keep
/// any part of an unsynced write.
pub trait Storage: fmt::Debug {
    /// Returns all segments, in ascending order.
    fn segments(&self) -> Vec<Generation>;

    /// Returns the size of a new segment, in bytes.
    fn segment_bytes(&self) -> u64;

    /// Returns the size of a segment, and whether it is complete. Recovery refuses a truncated
    /// segment, because replies may have been sent for the batches in the missing part.
    ///
    /// # Errors
    /// When the segment does not exist or cannot be read.
    fn extent(&self, generation: Generation) -> Result<Extent, StorageError>;

    /// Reads up to `length` bytes from `offset`, and fewer only at the end of the segment. `length`
    /// can come from a torn header and be up to 4 GiB, so never allocate more than the segment has.
    ///
    /// # Errors
    /// When the segment does not exist or cannot be read.
    fn read(
        &self,
        generation: Generation,
        offset: u64,
        length: usize,
    ) -> Result<Bytes, StorageError>;

    /// Announces that recovery will now read this whole segment, and then the later segments, so
    /// that the storage can read ahead. Recovery writes only to the last segment.
    fn on_replay(&mut self, _generation: Generation) {}

    /// Creates a segment. It contains zeros, or the old data of a retired segment. When this
    /// returns, the file's name is durable.
    ///
    /// # Errors
    /// When the disk returns an error, for example because it is full.
    fn create(&mut self, generation: Generation) -> Result<(), StorageError>;

    /// Writes `bytes` at `offset`. The bytes are durable only after [`Storage::sync`]. The storage
    /// may overwrite the rest of the last 4096-byte block of the write with zeros.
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
    ///
    /// # Errors
    /// As [`Storage::write`].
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
    /// When the disk returns an error. It is then unknown which of the writes since the last sync
    /// are on disk.
    fn sync(&mut self, generation: Generation) -> Result<(), StorageError>;

    /// Releases a segment that is no longer needed. The storage may reuse its file or delete it
    /// later, but never before an older segment.
    ///
    /// # Errors
    /// When the disk returns an error, or has returned one for an earlier segment.
    fn retire(&mut self, generation: Generation) -> Result<(), StorageError>;

    /// Releases a segment like [`Storage::retire`], but its data must not reappear in a later
    /// segment.
    ///
    /// # Errors
    /// When the disk returns an error, or has returned one for an earlier segment.
    fn discard(&mut self, generation: Generation) -> Result<(), StorageError> {
        self.retire(generation)
    }

    /// Reserves disk space for this many new segments. Returns `false` if the disk is too full.
    fn reserve(&mut self, _segments: usize) -> bool {
        true
    }

    /// Returns whether this many bytes can be written into existing segments. On a copy-on-write
    /// file system, even an overwrite needs free space.
    fn can_overwrite(&self, _bytes: u64) -> bool {
        true
    }

    /// Reports that everything before `end` is synced. The storage may persist this position
    /// outside the segments, at any later time, so that recovery can detect the loss of the last
    /// batches.
    fn note_end(&mut self, _end: Position) {}

    /// Returns a position that was passed to [`Storage::note_end`] before the storage was opened.
    /// It need not be the most recent one.
    fn noted_end(&self) -> Option<Position> {
        None
    }

    /// Returns a random number that no client can know. The journal writes it into each batch
    /// header as its *salt*, so that no value can be mistaken for a header. With `None`, the
    /// journal has no salt.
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
