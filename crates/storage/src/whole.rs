//! Reads whole files from the disk itself, past the page cache, to find and to repair damage.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use paxosd_core::paxos::journal::{Extent, StorageError};
use paxosd_core::paxos::log_file::{Decoder, Volume};
use paxosd_core::paxos::scrub::FileId;
use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl};
use rustix::io::{Errno, pread, retry_on_intr};

use super::checkpoint::{self, READ_BYTES, split_header};
use super::{DiskError, aside, segments, snapshots, volumes};

/// The unit of a direct read, and of what a bad sector takes away.
const BLOCK: usize = 4096;

/// The path of `file` in the node's directory `dir`.
pub(super) fn path_of(dir: &Path, file: FileId) -> PathBuf {
    match file {
        FileId::Log(generation) => match Volume::number_of(generation) {
            Some(number) => volumes::path_of(dir, number),
            None => segments::path_of(&dir.join(segments::DIRECTORY), generation),
        },
        FileId::Aside(generation) => path_of(&dir.join(aside::DAMAGED), FileId::Log(generation)),
        FileId::Snapshot(cut) => dir.join(snapshots::DIRECTORY).join(snapshots::name_of(cut)),
        FileId::Checkpoint => dir.join(checkpoint::NAME),
        FileId::Start => dir.join(volumes::START),
    }
}

/// The bytes of `file`, with 0xff for bad sectors: zeros could pass for the end of a segment.
/// `None` if it is missing.
pub(super) fn read(dir: &Path, file: FileId) -> Result<Option<Bytes>, DiskError> {
    with_file(dir, file, |open| {
        let mut bytes = Vec::with_capacity(usize::try_from(open.metadata()?.len()).unwrap_or(0));
        read_parts(open, |part| bytes.extend_from_slice(part))?;
        // The mark at the end of a segment is no part of it.
        bytes.truncate(bytes.strip_suffix(&segments::END).map_or(bytes.len(), <[u8]>::len));
        Ok(bytes.into())
    })
}

/// Whether a segment has its full size, or a checkpoint or a snapshot the right checksum.
pub(super) fn is_complete(dir: &Path, file: FileId) -> Result<bool, DiskError> {
    let is_complete = with_file(dir, file, |open| match file {
        FileId::Checkpoint | FileId::Snapshot(_) => is_sound_state(open, file),
        FileId::Log(_) | FileId::Aside(_) | FileId::Start => {
            Ok(matches!(segments::extent(open)?, Extent::Whole(_)))
        }
    });
    Ok(is_complete?.unwrap_or(false))
}

/// Whether the disk says with `error` that it has lost the bytes.
pub fn is_bad_sector(error: &io::Error) -> bool {
    let copy = error.raw_os_error().map(io::Error::from_raw_os_error);
    copy.is_some_and(|error| StorageError::new(error).is_bad_sector())
}

/// Opens `file` for `read`. Returns `None` if it is missing, or the disk has lost it.
fn with_file<T>(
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

/// Old checkpoints have only the checksum in their header, and old snapshots only their digest.
fn is_sound_state(open: &File, file: FileId) -> io::Result<bool> {
    let mut state = (file != FileId::Checkpoint).then(Decoder::without_keys);
    let (mut is_first, mut expected, mut sum) = (true, None, 0);
    read_parts(open, |mut part| {
        if std::mem::take(&mut is_first)
            && let Some((crc, rest)) = split_header(part)
        {
            (expected, part) = (Some(crc), rest);
        }
        sum = crc32c::crc32c_append(sum, part);
        state.take_if(|state| state.add(part).is_err());
    })?;
    Ok(if file == FileId::Checkpoint {
        expected == Some(sum)
    } else {
        state.and_then(Decoder::finish).is_some()
    })
}

/// Passes all of `file` to `visit`.
fn read_parts(file: &File, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
    if fcntl_setfl(file, OFlags::DIRECT).is_err() {
        fadvise(file, 0, None, Advice::DontNeed)?;
    }
    let mut memory = vec![0; READ_BYTES + BLOCK];
    let unaligned = memory.as_ptr().align_offset(BLOCK);
    let (_, aligned) = memory.split_at_mut(unaligned);
    let (mut offset, mut step, length) = (0, READ_BYTES, file.metadata()?.len());
    while offset < length {
        let (buffer, _) = aligned.split_at_mut(step);
        let count = match read_at(file, buffer, offset) {
            Ok(0) => break,
            Ok(count) => count,
            Err(error) if !is_bad_sector(&error) => return Err(error),
            Err(_) if step > BLOCK => {
                step = BLOCK;
                continue;
            }
            Err(_) => {
                buffer.fill(0xff);
                usize::try_from(length - offset).map_or(BLOCK, |left| left.min(BLOCK))
            }
        };
        visit(buffer.split_at(count).0);
        offset += u64::try_from(count).unwrap_or(u64::MAX);
    }
    Ok(())
}

fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut read = || retry_on_intr(|| pread(file, &mut *buffer, offset));
    Ok(match read() {
        // This file system has other rules for direct reads.
        Err(Errno::INVAL) => fcntl_setfl(file, OFlags::empty()).and_then(|()| read())?,
        count => count?,
    })
}
