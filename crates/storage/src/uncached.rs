//! Reads entire files from the disk, bypassing the page cache, to detect and repair damage. A
//! cached page would hide a sector that has gone bad.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use paxosd_core::paxos::journal::{Extent, StorageError};
use paxosd_core::paxos::log_file::{Decoder, ValueFile};
use paxosd_core::paxos::scrub::FileId;
use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl};
use rustix::io::{Errno, pread, retry_on_intr};

use super::checkpoint::{self, READ_CHUNK_BYTES, split_header};
use super::{DiskError, quarantine, segments, snapshots, value_files};

/// The alignment of direct reads, in bytes. A bad sector makes one block of this size count as
/// unreadable.
const BLOCK_BYTES: usize = 4096;

/// The path of `file` in the node's directory `dir`.
pub(super) fn path_of(dir: &Path, file: FileId) -> PathBuf {
    match file {
        FileId::Log(generation) => match ValueFile::number_of(generation) {
            Some(number) => value_files::path_of(dir, number),
            None => segments::path_of(&dir.join(segments::DIRECTORY), generation),
        },
        FileId::Aside(generation) => {
            path_of(&dir.join(quarantine::DAMAGED_FOLDER), FileId::Log(generation))
        }
        FileId::Snapshot(cut) => dir.join(snapshots::DIRECTORY).join(snapshots::name_of(cut)),
        FileId::Checkpoint => dir.join(checkpoint::FILE_NAME),
        FileId::Start => dir.join(value_files::START_FILE),
    }
}

/// Reads all of `file`, or returns `None` if it is missing. Bad sectors are returned as 0xff bytes,
/// because zeros could be mistaken for the end of a segment's data.
pub(super) fn read(dir: &Path, file: FileId) -> Result<Option<Bytes>, DiskError> {
    with_file_if_readable(dir, file, |open| {
        let mut bytes = Vec::with_capacity(usize::try_from(open.metadata()?.len()).unwrap_or(0));
        read_chunks_uncached(open, |part| bytes.extend_from_slice(part))?;
        // A segment file ends with the trailer `END_MARK`, which is not part of the segment's data.
        bytes.truncate(bytes.strip_suffix(&segments::END_MARK).map_or(bytes.len(), <[u8]>::len));
        Ok(bytes.into())
    })
}

/// Returns whether `file` is complete: a segment must end with its trailer `END_MARK`, and a
/// checkpoint or snapshot must have the right checksum. Returns false for a missing file.
pub(super) fn is_complete(dir: &Path, file: FileId) -> Result<bool, DiskError> {
    let is_complete = with_file_if_readable(dir, file, |open| match file {
        FileId::Checkpoint | FileId::Snapshot(_) => is_checkpoint_or_snapshot_intact(open, file),
        FileId::Log(_) | FileId::Aside(_) | FileId::Start => {
            Ok(matches!(segments::extent(open)?, Extent::Whole(_)))
        }
    });
    Ok(is_complete?.unwrap_or(false))
}

/// Returns whether `error` reports that the disk has lost the requested bytes.
pub fn is_bad_sector(error: &io::Error) -> bool {
    let copy = error.raw_os_error().map(io::Error::from_raw_os_error);
    copy.is_some_and(|error| StorageError::new(error).is_bad_sector())
}

/// Opens `file` and passes it to `read`. Returns `None` if the file is missing or damaged.
fn with_file_if_readable<T>(
    dir: &Path,
    file: FileId,
    read: impl FnOnce(&File) -> io::Result<T>,
) -> Result<Option<T>, DiskError> {
    let path = path_of(dir, file);
    match File::open(&path).and_then(|open| read(&open)).map_err(DiskError::io("read", &path)) {
        Err(error) if error.is_damage() => Ok(None),
        read => read.map(Some),
    }
}

/// Verifies a checkpoint by the checksum in its header, and a snapshot by the digest in its
/// contents. Those are the only checks that older checkpoints and snapshots support.
fn is_checkpoint_or_snapshot_intact(open: &File, file: FileId) -> io::Result<bool> {
    let mut state = (file != FileId::Checkpoint).then(Decoder::without_keys);
    let mut is_first = true;
    let mut expected = None;
    let mut crc = 0;
    read_chunks_uncached(open, |mut part| {
        if std::mem::take(&mut is_first)
            && let Some((crc, rest)) = split_header(part)
        {
            expected = Some(crc);
            part = rest;
        }
        crc = crc32c::crc32c_append(crc, part);
        state.take_if(|state| state.add(part).is_err());
    })?;
    Ok(if file == FileId::Checkpoint {
        expected == Some(crc)
    } else {
        state.is_some_and(|state| state.newer_format().is_some() || state.finish().is_some())
    })
}

/// Reads `file` from the disk and passes it to `visit` in chunks, with 0xff bytes in place of each
/// unreadable block.
fn read_chunks_uncached(file: &File, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
    // If direct I/O is unavailable, evicting the cached pages has the same effect.
    if fcntl_setfl(file, OFlags::DIRECT).is_err() {
        fadvise(file, 0, None, Advice::DontNeed)?;
    }
    let mut memory = vec![0; READ_CHUNK_BYTES + BLOCK_BYTES];
    let unaligned = memory.as_ptr().align_offset(BLOCK_BYTES);
    let (_, aligned) = memory.split_at_mut(unaligned);
    let mut offset = 0;
    let mut step = READ_CHUNK_BYTES;
    let length = file.metadata()?.len();
    while offset < length {
        let (buffer, _) = aligned.split_at_mut(step);
        let count = match read_at(file, buffer, offset) {
            Ok(0) => break,
            Ok(count) => count,
            Err(error) if !is_bad_sector(&error) => return Err(error),
            // Continue block by block, so that only the bad blocks are lost.
            Err(_) if step > BLOCK_BYTES => {
                step = BLOCK_BYTES;
                continue;
            }
            Err(_) => {
                buffer.fill(0xff);
                usize::try_from(length - offset).map_or(BLOCK_BYTES, |left| left.min(BLOCK_BYTES))
            }
        };
        visit(buffer.split_at(count).0);
        offset += u64::try_from(count).unwrap_or(u64::MAX);
    }
    Ok(())
}

/// Reads into `buffer` from the file offset `offset`, and returns the number of bytes read.
fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut read = || retry_on_intr(|| pread(file, &mut *buffer, offset));
    Ok(match read() {
        // This file system needs another alignment for direct reads, so use the page cache.
        Err(Errno::INVAL) => fcntl_setfl(file, OFlags::empty()).and_then(|()| read())?,
        count => count?,
    })
}
