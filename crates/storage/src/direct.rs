//! Writes a file sequentially, either with direct I/O (`O_DIRECT`) or through the page cache.
//!
//! A journal is written once, synced at once, and rarely read. With the page cache, each write
//! would copy the data and mark its pages dirty, and each sync would have to search for those
//! pages. Direct I/O avoids that work, but can only write whole blocks. So the writer keeps the
//! last blocks in memory, and writes them again together with the next batch. The bytes of earlier
//! batches are rewritten unchanged, just as when the kernel writes back a page again.

use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, IoSlice};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate};
use rustix::io::{Errno, pwritev, retry_on_intr};

/// Alignment for direct I/O, in bytes. Disks require file offsets and memory addresses to be
/// multiples of 512 or 4096.
const BLOCK_BYTES: usize = 4096;
/// Zeros that fill the rest of a block after a batch.
static PADDING: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
/// Size of the aligned buffer, and so the maximum size of one direct write.
const BUFFER_BYTES: usize = 1 << 20;

/// Whether segment writes go through the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteMode {
    /// Write through the page cache. Used for files that will be read soon.
    Cached,
    /// Bypass the page cache, if the file system and the disk support direct I/O.
    Direct,
}

/// Writes a file sequentially. The first write can start at any offset.
///
/// Written bytes are durable only after `sync`, even with direct I/O, because the disk has a cache
/// of its own.
#[derive(Debug)]
pub(super) struct Writer {
    file: File,
    path: PathBuf,
    /// The writer never writes at or after this offset.
    end_offset_max: u64,
    /// The buffer for direct I/O. `None` if writes go through the page cache.
    buffer: Option<AlignedBuffer>,
    /// The start and end offsets of the bytes written to the page cache since the last sync.
    unsynced_range: Option<(u64, u64)>,
}

/// A block-aligned buffer for direct I/O.
///
/// After a write, the buffer keeps the last two blocks, because the next write can begin in either
/// of them. That is because the journal follows each batch with some zeros, and its next write
/// starts where those zeros began.
struct AlignedBuffer {
    /// The block size in bytes.
    block_bytes: usize,
    /// The allocation, with one extra block so that the buffer can start at an aligned address.
    memory: Box<[u8]>,
    /// The file offset that corresponds to the start of the buffer.
    file_offset: u64,
    /// How many bytes at the start of the buffer match the file's contents.
    valid_bytes: usize,
}

impl Writer {
    /// Opens the existing file at `path`. The writer never writes at or after the offset `end`.
    pub(super) fn open(path: &Path, end: u64, write_mode: WriteMode) -> io::Result<Self> {
        match write_mode {
            WriteMode::Cached => Self::open_cached(path, end),
            WriteMode::Direct => Self::open_direct(path, end),
        }
    }

    /// Opens the file for writes through the page cache.
    fn open_cached(path: &Path, end: u64) -> io::Result<Self> {
        let file = File::options().write(true).open(path)?;
        Ok(Self {
            file,
            path: path.into(),
            end_offset_max: end,
            buffer: None,
            unsynced_range: None,
        })
    }

    /// Opens the file for direct I/O, or for writes through the page cache if that is impossible.
    fn open_direct(path: &Path, end: u64) -> io::Result<Self> {
        // Direct I/O writes whole blocks. If `end` lies within a block, writing that block would
        // overwrite the trailer after `end`, which marks the segment file as complete.
        if !end.is_multiple_of(to_u64(BLOCK_BYTES)) {
            return Self::open_cached(path, end);
        }
        // Open for reading too: if the first write starts within a block, the beginning of that
        // block must be read from the file.
        let flags = OFlags::RDWR | OFlags::DIRECT | OFlags::CLOEXEC;
        match rustix::fs::open(path, flags, Mode::empty()) {
            Ok(file) => {
                let buffer = Some(AlignedBuffer::new(BLOCK_BYTES));
                Ok(Self {
                    file: file.into(),
                    path: path.into(),
                    end_offset_max: end,
                    buffer,
                    unsynced_range: None,
                })
            }
            Err(Errno::INVAL | Errno::OPNOTSUPP) => Self::fall_back_to_cache(path, end),
            Err(error) => Err(error.into()),
        }
    }

    /// Opens the file for cached writes, after the kernel has rejected direct I/O.
    fn fall_back_to_cache(path: &Path, end: u64) -> io::Result<Self> {
        tracing::debug!(path = %path.display(), "direct writes fail; using the page cache");
        Self::open_cached(path, end)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the parts of `batch` at `offset`, and fills the rest of the last block with zeros.
    pub(super) fn write(&mut self, offset: u64, batch: &[&[u8]]) -> io::Result<()> {
        if let Some(buffer) = &mut self.buffer {
            match buffer.write(&self.file, offset, batch) {
                // Direct I/O was rejected, because the disk needs larger blocks. Write the whole
                // batch again, through the page cache.
                Err(error)
                    if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) =>
                {
                    *self = Self::fall_back_to_cache(&self.path, self.end_offset_max)?;
                }
                written => return written,
            }
        }
        self.write_cached(offset, batch)
    }

    /// Writes `batch` through the page cache, padded with zeros to the end of the last page. For a
    /// partial page that is not cached, the kernel would first have to read the rest from disk.
    fn write_cached(&mut self, mut offset: u64, batch: &[&[u8]]) -> io::Result<()> {
        let end = offset + total_bytes(batch);
        let padded = end.next_multiple_of(to_u64(BLOCK_BYTES)).min(self.end_offset_max);
        self.unsynced_range =
            Some((self.unsynced_range.map_or(offset, |(first, _)| first), padded));
        let padding = usize::try_from(padded.saturating_sub(end)).map_err(io::Error::other)?;
        let padding = PADDING.get(..padding).unwrap_or_default();
        let mut parts: Vec<_> = batch.iter().copied().chain([padding]).map(IoSlice::new).collect();
        let mut rest = parts.as_mut_slice();
        while offset < end {
            let written = retry_on_intr(|| pwritev(&self.file, rest, offset))?;
            if written == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
            IoSlice::advance_slices(&mut rest, written);
            offset += to_u64(written);
        }
        Ok(())
    }

    /// Returns whether writes bypass the page cache.
    #[cfg(test)]
    pub(super) const fn is_direct(&self) -> bool {
        self.buffer.is_some()
    }

    /// Makes all writes durable.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        let unsynced_range = self.unsynced_range.take();
        self.file.sync_data().inspect_err(|_| {
            // After a failed sync of blocks that were only preallocated, ext4 refuses to read those
            // pages until it is mounted again. These writes were never acknowledged, so discard
            // them by punching a hole. Round the start up, because the first block may also hold
            // data that was synced earlier.
            let Some((first, end)) = unsynced_range else { return };
            let first = first.next_multiple_of(to_u64(BLOCK_BYTES));
            let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            if first < end
                && let Err(error) = fallocate(&self.file, punch, first, end - first)
            {
                tracing::debug!(%error, "cannot drop what the disk has refused");
            }
        })
    }
}

impl AlignedBuffer {
    fn new(block_bytes: usize) -> Self {
        // Pages of this zeroed allocation take no physical memory until they are used.
        let memory = vec![0; BUFFER_BYTES + block_bytes].into_boxed_slice();
        Self { block_bytes, memory, file_offset: 0, valid_bytes: 0 }
    }

    /// Copies `batch` into the buffer and writes it at `offset`, in whole blocks.
    fn write(&mut self, file: &File, offset: u64, batch: &[&[u8]]) -> io::Result<()> {
        let start = offset - offset % to_u64(self.block_bytes);
        let mut end = usize::try_from(offset - start).map_err(io::Error::other)?;
        self.move_to_file_offset(file, start, end)?;
        for mut part in batch.iter().copied() {
            while !part.is_empty() {
                if end == BUFFER_BYTES {
                    self.write_buffered_blocks(file, end)?;
                    end = 0;
                    self.move_to_file_offset(
                        file,
                        self.file_offset + to_u64(self.valid_bytes),
                        end,
                    )?;
                }
                let (chunk, rest) = part.split_at(part.len().min(BUFFER_BYTES - end));
                self.aligned_prefix(end + chunk.len()).split_at_mut(end).1.copy_from_slice(chunk);
                end += chunk.len();
                part = rest;
            }
        }
        self.write_buffered_blocks(file, end)
    }

    /// Moves the buffer to the file offset `start`, and fills its first `head` bytes with the
    /// file's contents. Reads from the file only if those bytes are not buffered already.
    fn move_to_file_offset(&mut self, file: &File, start: u64, head: usize) -> io::Result<()> {
        let block_bytes = self.block_bytes;
        let offset_in_buffer =
            start.checked_sub(self.file_offset).and_then(|skipped| usize::try_from(skipped).ok());
        match offset_in_buffer.filter(|skipped| skipped.saturating_add(head) <= self.valid_bytes) {
            Some(skipped) => self.aligned_prefix(skipped + head).copy_within(skipped.., 0),
            None if head > 0 => {
                self.valid_bytes = 0;
                file.read_exact_at(self.aligned_prefix(block_bytes), start)?;
            }
            None => {}
        }
        self.file_offset = start;
        self.valid_bytes = head;
        Ok(())
    }

    /// Writes the first `end` bytes of the buffer to the file, padded with zeros to a whole block.
    /// Then moves the last two blocks to the front of the buffer.
    fn write_buffered_blocks(&mut self, file: &File, end: usize) -> io::Result<()> {
        let block_bytes = self.block_bytes;
        let start = self.file_offset;
        let buffer = self.aligned_prefix(end.next_multiple_of(block_bytes));
        buffer.split_at_mut(end).1.fill(0);
        file.write_all_at(buffer, start)?;
        let dropped_bytes = (end - end % block_bytes).saturating_sub(block_bytes);
        buffer.copy_within(dropped_bytes.., 0);
        self.file_offset += to_u64(dropped_bytes);
        self.valid_bytes = end - dropped_bytes;
        Ok(())
    }

    /// Returns the first `length` bytes of the aligned buffer.
    fn aligned_prefix(&mut self, length: usize) -> &mut [u8] {
        let unaligned = self.memory.as_ptr().align_offset(self.block_bytes);
        self.memory.split_at_mut(unaligned).1.split_at_mut(length).0
    }
}

impl fmt::Debug for AlignedBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { block_bytes, file_offset, valid_bytes, .. } = self;
        f.debug_struct("AlignedBuffer")
            .field("block", block_bytes)
            .field("start", file_offset)
            .field("valid_bytes", valid_bytes)
            .finish_non_exhaustive()
    }
}

/// Returns the total length of `parts` in bytes.
pub(super) fn total_bytes(parts: &[&[u8]]) -> u64 {
    parts.iter().map(|part| to_u64(part.len())).sum()
}

fn to_u64(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    const WRITE_MODES: [WriteMode; 2] = [WriteMode::Cached, WriteMode::Direct];

    /// Offsets and lengths of writes near block boundaries and near the size of the buffer.
    const WRITES: [(u64, usize); 12] = [
        (0, 1),
        (8, 4080),
        // Zeros that reach into the next block, and a write that replaces them.
        (4000, 136),
        (4096, 8),
        (4080, 16),
        (4088, 16),
        (4104, 4088),
        (8192, 4096),
        (12288, 3 << 20),
        (12288 + (3 << 20), 100),
        // A torn tail that is removed and written again.
        (12288 + (3 << 20) + 8, 5000),
        (8192, 8),
    ];

    #[test]
    fn bytes_are_where_they_were_written_with_zeros_after_them() {
        for write_mode in WRITE_MODES {
            let temp = tempfile::tempdir().unwrap();
            let path = temp.path().join("7.seg");
            std::fs::write(&path, vec![7; 4 << 20]).unwrap();
            let mut expected = vec![7; 4 << 20];
            let mut writer = Writer::open(&path, 4 << 20, write_mode).unwrap();
            for ((offset, length), nth) in WRITES.into_iter().zip(1..) {
                if nth % 3 == 0 {
                    writer = Writer::open(&path, 4 << 20, write_mode).unwrap();
                }
                let start = usize::try_from(offset).unwrap();
                writer.write(offset, &[&vec![nth; length]]).unwrap();
                writer.sync().unwrap();
                expected[start..start + length].fill(nth);
                let end = (start + length).next_multiple_of(BLOCK_BYTES);
                expected[start + length..end].fill(0);
                assert!(std::fs::read(&path).unwrap() == expected, "{write_mode:?}, write {nth}");
            }
        }
    }

    /// The kernel takes at most 1,024 parts in one call.
    #[test]
    fn thousands_of_parts_are_written_in_order() {
        let batch: Vec<u8> = (0..251).cycle().take(3 * BUFFER_BYTES).collect();
        for write_mode in WRITE_MODES {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, vec![7; 4 * BUFFER_BYTES]).unwrap();
            let mut writer =
                Writer::open(file.path(), to_u64(4 * BUFFER_BYTES), write_mode).unwrap();
            writer.write(8, &batch.chunks(1001).collect::<Vec<_>>()).unwrap();
            let expected = [&[7; 8][..], &batch, &[0; BLOCK_BYTES - 8], &[7]].concat();
            assert!(std::fs::read(&file).unwrap().starts_with(&expected), "{write_mode:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Writes like a journal: each batch overwrites the zeros that follow the previous batch.
        #[test]
        fn batches_of_any_length_follow_each_other(
            lengths in vec(1..3 * BLOCK_BYTES, 1..40),
            reopened in 0..40_usize,
            write_mode in select(&WRITE_MODES),
        ) {
            const TRAILING_ZEROS: usize = 40;
            let temp = tempfile::tempdir().unwrap();
            let path = temp.path().join("7.seg");
            let capacity = 128 * BLOCK_BYTES;
            std::fs::write(&path, vec![7; capacity]).unwrap();
            let open = || Writer::open(&path, to_u64(capacity), write_mode).unwrap();
            let (mut writer, mut end, mut expected) = (open(), 0, Vec::new());
            for (nth, length) in lengths.into_iter().enumerate() {
                if nth == reopened {
                    writer = open();
                }
                let content = u8::try_from(nth + 100).unwrap();
                let batch = [vec![content; length], vec![0; TRAILING_ZEROS]].concat();
                writer.write(to_u64(end), &[&batch]).unwrap();
                expected.truncate(end);
                expected.extend(batch);
                end += length.next_multiple_of(8);
                expected.resize(end + TRAILING_ZEROS, 0);
            }
            let found = std::fs::read(&path).unwrap();
            prop_assert!(found[..end] == expected[..end]);
        }
    }

    #[test]
    fn a_disk_that_needs_larger_blocks_is_written_through_the_cache() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("7.seg");
        std::fs::write(&path, vec![7; 4 * BLOCK_BYTES]).unwrap();
        let mut writer = Writer::open(&path, to_u64(4 * BLOCK_BYTES), WriteMode::Direct).unwrap();
        writer.buffer = Some(AlignedBuffer::new(8));
        writer.write(16, &[&[1; 100]]).unwrap();
        writer.write(116, &[&[2; 100]]).unwrap();
        let read = std::fs::read(&path).unwrap();
        assert_eq!(read[..16], [7; 16]);
        assert_eq!((&read[16..116], &read[116..216]), (&[1; 100][..], &[2; 100][..]));
        assert!(read[216..BLOCK_BYTES].iter().all(|&byte| byte == 0));
        assert!(read[BLOCK_BYTES..].iter().all(|&byte| byte == 7));
    }

    #[test]
    fn a_segment_that_ends_within_a_block_is_written_through_the_cache() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("7.seg");
        std::fs::write(&path, vec![7; 5000]).unwrap();
        let mut writer = Writer::open(&path, 4992, WriteMode::Direct).unwrap();
        writer.write(4984, &[&[1; 8]]).unwrap();
        assert_eq!(
            std::fs::read(&path).unwrap()[4980..],
            [[7; 4].as_slice(), &[1; 8], &[7; 8]].concat()
        );
    }
}
