//! Splits one file of etcd's write-ahead log into records, and verifies their checksums.
//!
//! Each record is preceded by its length, and padded to eight bytes. Its checksum covers the data
//! of all earlier records too, and the first record of a file repeats the last checksum of the
//! previous file. etcd fills a new file with zeros, so a length of 0 marks the end.

use std::io::{self, Read};

use bytes::Bytes;
use prost::Message as _;

use super::Damage;
use super::raft::Record;

/// The size of the length that precedes each record.
const HEADER_BYTES: u64 = 8;

/// The unit that a disk writes completely or not at all.
const SECTOR_BYTES: u64 = 512;

/// The length to which etcd extends each new file, even without `fallocate`.
pub(super) const NEW_FILE_BYTES: u64 = 64_000_000;

/// The most memory that is allocated for a record before it is read. A damaged length may be far
/// larger than the file.
const PREALLOCATED_BYTES_MAX: u64 = 2 << 20;

/// The kinds of records, with etcd's numbers in [`RecordKind::number`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordKind {
    Metadata,
    Entry,
    State,
    Checksum,
    Snapshot,
}

/// Reads the records of one file.
pub(crate) struct Records<R> {
    file: R,
    /// The end of the last complete record.
    offset: u64,
    /// The checksum of all records up to `offset`.
    checksum: u32,
    /// Whether the file ends with a record that was not written completely.
    is_torn: bool,
    /// How many bytes were read.
    bytes_read: u64,
    /// Whether a read has reached the end of the file.
    is_exhausted: bool,
}

impl RecordKind {
    const ALL: [Self; 5] =
        [Self::Metadata, Self::Entry, Self::State, Self::Checksum, Self::Snapshot];

    pub(super) const fn number(self) -> u64 {
        match self {
            Self::Metadata => 1,
            Self::Entry => 2,
            Self::State => 3,
            Self::Checksum => 4,
            Self::Snapshot => 5,
        }
    }
}

impl<R: Read> Records<R> {
    /// Reads the first record of `file`, which has the checksum that the file continues. `previous`
    /// is the name and the last checksum of the file before it, if that file still exists.
    pub(crate) fn open(file: R, previous: Option<(&str, u32)>) -> Result<Self, Damage> {
        let mut records = Self {
            file,
            offset: 0,
            checksum: 0,
            is_torn: false,
            bytes_read: 0,
            is_exhausted: false,
        };
        let frame = records.read_frame()?.ok_or(Damage::Truncated { offset: 0 })?;
        let first = frame.decode().filter(|record| record.kind == RecordKind::Checksum.number());
        records.checksum = first.ok_or(Damage::Record { offset: 0 })?.checksum;
        records.offset = frame.end;
        match previous {
            Some((name, checksum)) if checksum != records.checksum => {
                Err(Damage::BrokenChain { previous: name.to_owned() })
            }
            Some(_) | None => Ok(records),
        }
    }

    /// Returns the kind and the data of the next record, or `None` at the end of the file. A torn
    /// record counts as the end, so check [`Self::is_torn`] afterwards.
    pub(crate) fn next_record(&mut self) -> Result<Option<(RecordKind, Bytes)>, Damage> {
        let Some(frame) = self.read_frame()? else { return Ok(None) };
        let damaged = Damage::Record { offset: self.offset };
        let is_intact =
            |record: &Record| record.checksum == crc32c::crc32c_append(self.checksum, &record.data);
        let Some(record) = frame.decode().filter(is_intact) else {
            self.is_torn = frame.has_unwritten_sector(self.offset + HEADER_BYTES);
            return if self.is_torn { Ok(None) } else { Err(damaged) };
        };
        let kind = RecordKind::ALL.into_iter().find(|kind| kind.number() == record.kind);
        let kind = kind.ok_or(damaged)?;
        self.checksum = record.checksum;
        self.offset = frame.end;
        Ok(Some((kind, record.data)))
    }

    pub(crate) const fn offset(&self) -> u64 {
        self.offset
    }

    pub(super) const fn checksum(&self) -> u32 {
        self.checksum
    }

    pub(super) const fn is_torn(&self) -> bool {
        self.is_torn
    }

    /// Returns whether no zeros follow the records, although the file is shorter than a new file.
    pub(super) const fn is_shortened(&self) -> bool {
        self.is_exhausted && self.bytes_read < NEW_FILE_BYTES
    }

    /// Reads the bytes of the next record. Returns `None` if the file ends before that record does.
    fn read_frame(&mut self) -> Result<Option<Frame>, Damage> {
        let header = self.read_up_to(HEADER_BYTES)?;
        if header.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let Ok(header) = header.try_into().map(u64::from_le_bytes) else {
            self.is_torn = true;
            return Ok(None);
        };
        let length = header & (u64::MAX >> 8);
        // A header lies within one sector, so a crash cannot make it contradict itself.
        if header != frame_header(length) {
            return Err(Damage::Record { offset: self.offset });
        }
        let padded_length = length.next_multiple_of(HEADER_BYTES);
        let padded = self.read_up_to(padded_length)?;
        if u64::try_from(padded.len()) != Ok(padded_length) {
            self.is_torn = true;
            return Ok(None);
        }
        let end = self.offset + HEADER_BYTES + padded_length;
        Ok(Some(Frame { padded: padded.into(), length: to_usize(length), end }))
    }

    /// Reads `length` bytes, or fewer if the file ends earlier.
    fn read_up_to(&mut self, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(to_usize(length.min(PREALLOCATED_BYTES_MAX)));
        let mut part = self.file.by_ref().take(length);
        part.read_to_end(&mut bytes)?;
        self.bytes_read += length - part.limit();
        self.is_exhausted = part.limit() > 0;
        Ok(bytes)
    }
}

/// The bytes of one record.
struct Frame {
    /// The record with its padding.
    padded: Bytes,
    /// The length of the record without its padding.
    length: usize,
    /// The offset in the file at which the padding ends.
    end: u64,
}

impl Frame {
    fn decode(&self) -> Option<Record> {
        Record::decode(self.padded.slice(..self.length)).ok()
    }

    /// Returns whether the part of the record in some sector has only zeros. This is how etcd tells
    /// an interrupted write from damage. The record begins at `offset`.
    fn has_unwritten_sector(&self, offset: u64) -> bool {
        let first_length = to_usize(SECTOR_BYTES - offset % SECTOR_BYTES).min(self.padded.len());
        let (first, rest) = self.padded.split_at(first_length);
        let mut parts = [first].into_iter().chain(rest.chunks(to_usize(SECTOR_BYTES)));
        parts.any(|part| part.iter().all(|byte| *byte == 0))
    }
}

/// Returns the header of a record with this length. Its highest byte describes the padding.
pub(super) const fn frame_header(length: u64) -> u64 {
    match length.next_multiple_of(HEADER_BYTES) - length {
        0 => length,
        padding => length | (0x80 | padding) << 56,
    }
}

fn to_usize(length: u64) -> usize {
    usize::try_from(length).unwrap_or(usize::MAX)
}
