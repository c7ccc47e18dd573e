//! The byte format of a batch on disk, called a *frame*: a header of 40 bytes, and a payload with
//! the records. One checksum covers all records, so a torn write loses the whole batch or nothing.
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 4 | magic number: `FF 50 58 FE` |
//! | 4 | 4 | CRC-32C of everything from offset 8 to the end of the payload |
//! | 8 | 4 | length of the payload, in bytes |
//! | 12 | 4 | version of this layout: 1 |
//! | 16 | 8 | generation of the segment |
//! | 24 | 8 | sequence number of the batch in the journal |
//! | 32 | 8 | retention floor: the generation of the oldest segment that is still needed |
//! | 40 | | payload: the records, each preceded by its length (4 bytes) |
//!
//! All numbers are little-endian.
//!
//! A client's value can contain any bytes, including those of a valid frame. So from format version
//! 8 on, all frames of a journal carry the journal's *salt*: 63 random bits that no client knows,
//! below a highest bit that is always set. A salted header changes two fields:
//!
//! - The version field holds the upper 32 bits of the salt, so its highest bit is set.
//! - The floor field holds the lower 32 bits of the salt in its upper half, and the generation
//!   minus the floor in its lower half.
//!
//! A frame is padded with zeros to a multiple of eight bytes. In a segment, 40 more zeros follow
//! it, which the next frame overwrites. In a reused file, they separate the last batch from stale
//! data.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{Generation, JournalError, Position, StorageError};
use crate::paxos::codec::record::{Record, RecordError};
use crate::types::NewerFormat;
use crate::types::planted::{Bug, planted};

/// Size of a header, in bytes.
pub(super) const HEADER_BYTES: usize = 40;
/// Frames start at multiples of this many bytes.
pub(super) const ALIGNMENT: usize = 8;
/// The first bytes of a frame. They are not valid UTF-8, so no value of the list, which is JSON,
/// contains them. The values of keys can contain them.
pub(super) const MAGIC: [u8; 4] = [0xFF, b'P', b'X', 0xFE];
/// The size of each read when a whole segment is scanned, in bytes.
pub(super) const SCAN_READ_BYTES: usize = 1 << 20;

/// The version of the frame layout, which is stored in each header. It is not the cluster's format
/// version. Once the cluster uses format version 8, this header field holds part of the journal's
/// random number (the salt) instead.
const LAYOUT_VERSION: u32 = 1;
/// The highest bit, which is set in every salt. A salt is the random number that identifies a
/// journal's own headers. One header field holds either the layout version or part of the salt, and
/// this bit tells a reader which.
const SALT_MARKER_BIT: u64 = 1 << 63;
/// The mask for the lower 32 bits of a number.
const LOWER_32_BITS_MASK: u64 = 0xffff_ffff;
/// The offset in the header from which the checksum covers the frame.
const CHECKSUM_START_OFFSET: usize = 8;

/// The header fields that identify a frame: its journal, its segment, and its place in the sequence
/// of batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FrameStamp {
    /// The number of the segment.
    pub(super) generation: Generation,
    /// The number of the batch in the journal, counted from 1 across all segments.
    pub(super) sequence: u64,
    /// The oldest segment that is still needed.
    pub(super) retention_floor: Generation,
    /// The journal's random number, which proves that the header is not part of a client's value.
    pub(super) salt: Option<Salt>,
}

/// A random number in every header of a journal. Clients do not know it, so they cannot store a
/// value that recovery would mistake for a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Salt(u64);

impl Salt {
    pub(super) const fn new(random: u64) -> Self {
        Self(random | SALT_MARKER_BIT)
    }
}

/// The values that a reader expects in the header of the next batch. `None` means that any value is
/// accepted.
#[derive(Debug, Clone, Copy)]
pub(super) struct ExpectedBatch {
    /// The number of the segment.
    pub(super) generation: Generation,
    /// The number of the batch in the journal.
    pub(super) sequence: Option<u64>,
    /// The random number that the journal writes into each header.
    pub(super) salt: Option<Salt>,
}

impl ExpectedBatch {
    /// Returns whether this journal can have written a frame with `stamp` at `distance` bytes after
    /// the expected batch.
    ///
    /// The generation and the salt must match. The sequence number may be higher than expected, but
    /// only by the number of batches that fit into `distance`.
    pub(super) fn could_match(self, stamp: FrameStamp, distance: u64) -> bool {
        let batches_max = distance / u64::try_from(HEADER_BYTES).unwrap_or(1);
        let follows = |expected| {
            stamp.sequence.checked_sub(expected).is_some_and(|ahead| ahead <= batches_max)
        };
        stamp.generation == self.generation
            && self.sequence.is_none_or(follows)
            && (self.salt.is_none() || stamp.salt == self.salt)
            || planted(Bug::FrameInValue) && stamp.generation >= self.generation
    }
}

/// A complete frame with a correct checksum.
#[derive(Debug)]
pub(super) struct ValidFrame {
    /// The header fields that identify the frame's journal, segment and batch number.
    pub(super) stamp: FrameStamp,
    /// The version of the frame layout, or the upper half of the journal's random number (salt).
    version: u32,
    /// The encoded records, each preceded by its length.
    payload: Bytes,
    /// The offset of the next frame in the segment.
    pub(super) end: u64,
}

/// The result of examining one offset of a segment.
#[derive(Debug)]
pub(super) enum FrameScanResult {
    /// A complete frame with a correct checksum.
    ValidFrame(ValidFrame),
    /// Zeros, or too few bytes for a header.
    Blank,
    /// The bytes are not a valid frame. If they contain a readable header, `stamp` has its fields.
    Bad { reason: &'static str, stamp: Option<FrameStamp> },
}

/// A later batch that was found after a bad batch. It proves that the bad batch was once synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LaterBatch {
    /// A complete frame.
    Whole { offset: u64 },
    /// An incomplete frame with a readable header.
    Torn { offset: u64, sequence: u64 },
}

/// The reason why a complete frame has no readable records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum PayloadError {
    #[error("the batch has format version {0}, which this version of paxosd does not support")]
    Version(u32),
    #[error("the batch ends inside a record")]
    Length,
    #[error(transparent)]
    Record(#[from] RecordError),
}

impl PayloadError {
    /// Returns the journal's error for the frame at `position`, whose checksum is correct.
    pub(super) fn at(self, position: Position) -> JournalError {
        let newer = match self {
            Self::Version(_) => Some(NewerFormat(None)),
            Self::Length => None,
            Self::Record(error) => error.newer_format(),
        };
        newer.map_or_else(
            || JournalError::damaged(position, self),
            |newer| JournalError::newer(position, newer),
        )
    }
}

/// Returns the size of a frame with `payload` bytes of payload, without the zeros that are written
/// after a frame to mark the end of the data.
pub(super) const fn frame_bytes(payload: usize) -> usize {
    (HEADER_BYTES + payload).next_multiple_of(ALIGNMENT)
}

/// Clears `frame` and reserves space for the header, which [`fill_in_header`] fills in.
pub(super) fn reserve_header(frame: &mut BytesMut) {
    frame.clear();
    frame.put_bytes(0, HEADER_BYTES);
}

/// Appends the length of `record`, and then the encoded record.
pub(super) fn push(frame: &mut BytesMut, record: &Record) {
    if let Some(batch) = push_without_commands(frame, record) {
        frame.put_slice(batch);
    }
}

/// Appends `record` like [`push`], but without its batch of commands. Returns that batch, if the
/// record has one. The length includes the batch, so the caller must write it next.
#[expect(clippy::unwrap_in_result, reason = "`None` is a record without a batch, not a failure")]
pub(super) fn push_without_commands<'a>(
    frame: &mut BytesMut,
    record: &'a Record,
) -> Option<&'a Bytes> {
    let start = frame.len();
    frame.put_u32_le(0);
    let batch = record.encode_head(frame);
    let length = frame.len() - start - 4 + batch.map_or(0, Bytes::len);
    let length = u32::try_from(length).expect("a record is far below 4 GiB");
    frame
        .get_mut(start..start + 4)
        .expect("the length field was just written")
        .copy_from_slice(&length.to_le_bytes());
    batch
}

/// Fills in the header of the frame, and pads the frame to a multiple of eight bytes.
pub(super) fn fill_in_header(frame: &mut BytesMut, stamp: FrameStamp) {
    let (header, payload) = frame.split_at_mut(HEADER_BYTES);
    header.copy_from_slice(&encode_header(&[payload], stamp));
    frame.put_bytes(0, frame.len().next_multiple_of(ALIGNMENT) - frame.len());
}

/// Returns the header of a frame whose payload is the concatenation of these parts.
pub(super) fn encode_header(payload: &[&[u8]], stamp: FrameStamp) -> [u8; HEADER_BYTES] {
    let mut bytes = [0; HEADER_BYTES];
    let (mut front, checked) = bytes.split_at_mut(CHECKSUM_START_OFFSET);
    let length: usize = payload.iter().map(|part| part.len()).sum();
    let mut header = &mut *checked;
    header.put_u32_le(u32::try_from(length).expect("a segment is below 4 GiB"));
    let (version, retention_floor) =
        stamp.salt.map_or((LAYOUT_VERSION.into(), stamp.retention_floor.get()), |Salt(salt)| {
            (salt >> 32, salt << 32 | (stamp.generation.get() - stamp.retention_floor.get()))
        });
    header.put_uint_le(version, 4);
    header.put_u64_le(stamp.generation.get());
    header.put_u64_le(stamp.sequence);
    header.put_u64_le(retention_floor);
    front.put_slice(&MAGIC);
    front.put_u32_le(payload.iter().copied().fold(crc32c::crc32c(checked), crc32c::crc32c_append));
    bytes
}

/// A header whose checksum is not checked yet.
struct Header {
    /// The CRC-32C of the rest of the header and the payload.
    crc: u32,
    /// The length of the payload, in bytes.
    length: u32,
    /// The version of the frame layout, or the upper half of the journal's random number (salt).
    version: u32,
    /// The fields that identify the frame's journal, segment and batch number.
    stamp: FrameStamp,
}

impl Header {
    /// Decodes a header. `bytes` must have at least [`HEADER_BYTES`] bytes.
    fn of(mut bytes: &[u8]) -> Self {
        let [_magic, crc, length, version] = [(); 4].map(|()| bytes.get_u32_le());
        let [generation, sequence, retention_floor] = [(); 3].map(|()| bytes.get_u64_le());
        let salt = Some(Salt(u64::from(version) << 32 | retention_floor >> 32))
            .filter(|salt| salt.0 >= SALT_MARKER_BIT);
        let retention_floor = salt.map_or(retention_floor, |_| {
            generation.saturating_sub(retention_floor & LOWER_32_BITS_MASK)
        });
        let [generation, retention_floor] = [generation, retention_floor].map(Generation::new);
        Self {
            crc,
            length,
            version,
            stamp: FrameStamp { generation, sequence, retention_floor, salt },
        }
    }
}

impl ValidFrame {
    /// Decodes the records, which share the memory of the frame.
    pub(super) fn records(&self) -> Result<Vec<Record>, PayloadError> {
        if self.version != LAYOUT_VERSION && self.stamp.salt.is_none() {
            return Err(PayloadError::Version(self.version));
        }
        let mut payload = self.payload.clone();
        let mut records = Vec::new();
        while !payload.is_empty() {
            let length = payload.try_get_u32_le().map_err(|_| PayloadError::Length)?;
            let length = usize::try_from(length).map_err(|_| PayloadError::Length)?;
            if length > payload.len() {
                return Err(PayloadError::Length);
            }
            records.push(Record::decode(payload.split_to(length))?);
        }
        Ok(records)
    }
}

/// A buffered reader for the frames of one segment.
///
/// `read(offset, length)` reads from the file, and must return fewer bytes only at the end of the
/// file.
#[derive(Debug)]
pub(super) struct FrameReader<F> {
    /// Reads from the file: `read(offset, length)`.
    read: F,
    /// The minimum size of a read from the file, in bytes.
    read_bytes_min: usize,
    /// The buffer, with the bytes of the last read.
    bytes: Bytes,
    /// The offset of the buffer in the file.
    buffer_offset: u64,
}

impl<F: FnMut(u64, usize) -> Result<Bytes, StorageError>> FrameReader<F> {
    pub(super) fn new(read: F, read_bytes_min: usize) -> Self {
        Self { read, read_bytes_min, bytes: Bytes::new(), buffer_offset: 0 }
    }

    /// Returns `length` bytes from `offset`, and fewer only at the end of the file.
    pub(super) fn get(&mut self, offset: u64, length: usize) -> Result<Bytes, StorageError> {
        if let Some(bytes) = self.buffered(offset, length) {
            return Ok(bytes);
        }
        self.bytes = (self.read)(offset, length.max(self.read_bytes_min))?;
        self.buffer_offset = offset;
        Ok(self.bytes.slice(..length.min(self.bytes.len())))
    }

    /// Returns the requested bytes if the buffer has all of them.
    fn buffered(&self, offset: u64, length: usize) -> Option<Bytes> {
        let from = usize::try_from(offset.checked_sub(self.buffer_offset)?).ok()?;
        let to = from.checked_add(length)?;
        (to <= self.bytes.len()).then(|| self.bytes.slice(from..to))
    }

    /// Reads the frame at `offset`, and verifies its checksum.
    pub(super) fn read_frame_at(&mut self, offset: u64) -> Result<FrameScanResult, StorageError> {
        let header = self.get(offset, HEADER_BYTES)?;
        if header.len() < HEADER_BYTES || header.iter().all(|byte| *byte == 0) {
            return Ok(FrameScanResult::Blank);
        }
        if !header.starts_with(&MAGIC) {
            return Ok(FrameScanResult::Bad { reason: "no batch header", stamp: None });
        }
        let Header { crc, length, version, stamp } = Header::of(&header);
        let Ok(length) = usize::try_from(length) else {
            return Ok(FrameScanResult::Bad { reason: "an impossible length", stamp: None });
        };
        let frame = self.get(offset, HEADER_BYTES + length)?;
        let is_whole = frame.len() == HEADER_BYTES + length
            && (crc32c::crc32c(&frame.slice(CHECKSUM_START_OFFSET..)) == crc
                || planted(Bug::IgnoreChecksum));
        if !is_whole {
            let stamp = (version == LAYOUT_VERSION || stamp.salt.is_some()).then_some(stamp);
            return Ok(FrameScanResult::Bad { reason: "a wrong checksum", stamp });
        }
        let end = offset + u64::try_from(frame_bytes(length)).unwrap_or(u64::MAX);
        Ok(FrameScanResult::ValidFrame(ValidFrame {
            stamp,
            version,
            payload: frame.slice(HEADER_BYTES..),
            end,
        }))
    }

    /// Returns the identifying fields (segment and batch number) of the header at `offset`, without
    /// verifying the checksum. `None` if there is no header.
    pub(super) fn unverified_stamp_at(
        &mut self,
        offset: u64,
    ) -> Result<Option<FrameStamp>, StorageError> {
        let header = self.get(offset, HEADER_BYTES)?;
        Ok((header.len() == HEADER_BYTES && header.starts_with(&MAGIC))
            .then(|| Header::of(&header).stamp))
    }

    /// Returns the offset at which the damaged frame at `offset` ends, according to its header.
    ///
    /// The length in that header is unverified. So the result is `None` unless the header matches
    /// `expected`, and the header with the next sequence number is found at the computed end.
    pub(super) fn skip_damaged_frame(
        &mut self,
        offset: u64,
        expected: ExpectedBatch,
    ) -> Option<u64> {
        let bad = self
            .unverified_stamp_at(offset)
            .ok()?
            .filter(|stamp| expected.could_match(*stamp, 0))?;
        let length =
            usize::try_from(Header::of(&self.get(offset, HEADER_BYTES).ok()?).length).ok()?;
        let end = offset + u64::try_from(frame_bytes(length)).ok()?;
        let next = ExpectedBatch { sequence: Some(bad.sequence.checked_add(1)?), ..expected };
        next.could_match(self.unverified_stamp_at(end).ok()??, 0).then_some(end)
    }

    /// Searches from the offset `from` on for a frame that proves that the batch `expected` at
    /// `from` was synced. Returns the frame and its offset, or else `None` and the length of the
    /// file.
    ///
    /// Any complete frame of this journal is proof. An incomplete frame is proof only if it has a
    /// later sequence number, because a batch is started only after the batch before it is synced.
    pub(super) fn search(
        &mut self,
        from: u64,
        expected: ExpectedBatch,
    ) -> Result<(Option<LaterBatch>, u64), StorageError> {
        // If the first batch of a file is lost, the last batches of the previous file may be lost
        // too. So at the start of a file, allow a much larger jump in the sequence number.
        let extra_distance = if from == 0 { LOWER_32_BITS_MASK } else { 0 };
        let mut offset = from;
        loop {
            let chunk = self.get(offset, self.read_bytes_min)?;
            for (offset, word) in (offset..).step_by(ALIGNMENT).zip(chunk.chunks(ALIGNMENT)) {
                // Check the header's identifying fields before the checksum. A client's value can
                // contain many fake headers, and each could claim megabytes to read and checksum.
                let is_ours = |stamp| expected.could_match(stamp, extra_distance + offset - from);
                if !word.starts_with(&MAGIC)
                    || !self.unverified_stamp_at(offset)?.is_some_and(is_ours)
                {
                    continue;
                }
                let later_batch = match self.read_frame_at(offset)? {
                    FrameScanResult::ValidFrame(_) => LaterBatch::Whole { offset },
                    FrameScanResult::Bad { stamp: Some(FrameStamp { sequence, .. }), .. }
                        if expected.sequence.is_some_and(|expected| sequence > expected) =>
                    {
                        LaterBatch::Torn { offset, sequence }
                    }
                    FrameScanResult::Blank | FrameScanResult::Bad { .. } => continue,
                };
                return Ok((Some(later_batch), offset));
            }
            offset += u64::try_from(chunk.len()).unwrap_or(u64::MAX);
            if chunk.len() < self.read_bytes_min {
                return Ok((None, offset));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Slot;

    #[test]
    fn a_frame_reads_back_and_any_changed_byte_is_noticed() {
        let stamp = FrameStamp {
            generation: Generation::new(3),
            sequence: 9,
            retention_floor: Generation::new(2),
            salt: Some(Salt::new(0x1234_5678_9abc_def0)),
        };
        let records =
            vec![Record::Trim { slot: Slot::new(4) }, Record::Trim { slot: Slot::new(5) }];
        let mut frame = BytesMut::new();
        reserve_header(&mut frame);
        for record in &records {
            push(&mut frame, record);
        }
        let payload = frame.len() - HEADER_BYTES;
        fill_in_header(&mut frame, stamp);
        assert_eq!(frame.len(), frame_bytes(payload));
        let FrameScanResult::ValidFrame(valid_frame) = read_frame_at(&frame) else {
            panic!("a frame")
        };
        assert_eq!((valid_frame.stamp, valid_frame.records()), (stamp, Ok(records)));
        for byte in 0..HEADER_BYTES + payload {
            let mut flipped = frame.clone();
            flipped[byte] ^= 0x10;
            assert!(
                !matches!(read_frame_at(&flipped), FrameScanResult::ValidFrame(_)),
                "byte {byte}"
            );
        }
    }

    fn read_frame_at(bytes: &[u8]) -> FrameScanResult {
        let bytes = Bytes::copy_from_slice(bytes);
        let read = move |offset, length| {
            let from = bytes.len().min(usize::try_from(offset).unwrap());
            Ok(bytes.slice(from..bytes.len().min(from + length)))
        };
        FrameReader::new(read, SCAN_READ_BYTES).read_frame_at(0).unwrap()
    }
}
