//! Where a learner's log begins. That is a snapshot, before which all slots are deleted, plus the
//! value files that preserve the values of those slots.
//!
//! The checkpoint contains the start too. The separate file `start` lets the start move without a
//! new checkpoint, and the later of the two applies. The file, and a transfer that has value files,
//! begin with these bytes:
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 8 | magic number: `PXSTART1` |
//! | 8 | 4 | length of the body, little-endian |
//! | 12 | 4 | CRC-32C of the body, little-endian |
//! | 16 | | body: the Protobuf message `LogStartBytes` |

use std::sync::Arc;

use prost::Message as _;

use super::{Cut, Mark, ValueFile};
use crate::paxos::codec::snapshot::LogStartBytes;
use crate::types::{Index, Slot};

/// The first bytes of an encoded `LogStart`. No checkpoint begins with them, so a learner that
/// receives a snapshot can tell whether a `LogStart` and value files precede it.
const MAGIC: [u8; 8] = *b"PXSTART1";

/// The size of the header: the magic number, the length of the body, and the checksum of the body.
pub(super) const HEADER_BYTES: usize = 16;

/// The beginning of a log. The slots up to and including `cut.slot` are deleted, but their values
/// may be kept in value files.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogStart {
    /// The snapshot point after which the log has all slots. Its slot is 0 if no slot is deleted.
    pub cut: Cut,
    /// The value files in ascending order, with a placeholder (a hole) for each range of lost
    /// values. Together they cover all values from the first retained value to `cut`.
    pub volumes: Arc<[ValueFile]>,
}

impl LogStart {
    /// Returns the highest index whose value is deleted, or 0 if no value is deleted.
    #[must_use]
    pub fn deleted_index(&self) -> Index {
        self.volumes.first().map_or(self.cut.index, |value_file| value_file.first.previous())
    }

    /// Returns whether this start is older than `other`, where both are starts of the same log.
    #[must_use]
    pub fn is_before(&self, other: &Self) -> bool {
        let place = |start: &Self| (start.cut.slot, start.deleted_index());
        // Two starts with the same slot and deleted index differ only after a repair. A repair
        // writes new value files, so the start with the highest file number is the later one.
        let newest = |start: &Self| start.volumes.iter().map(|value_file| value_file.number).max();
        place(self) < place(other)
            || place(self) == place(other)
                && !Arc::ptr_eq(&self.volumes, &other.volumes)
                && newest(self) < newest(other)
    }

    /// Returns the holes: the placeholders among the value files that stand for lost values.
    pub fn holes(&self) -> impl Iterator<Item = &ValueFile> {
        self.volumes.iter().filter(|value_file| value_file.is_hole())
    }

    /// Returns whether the log position `mark` points to data that has not been deleted.
    #[must_use]
    pub fn has(&self, mark: Mark) -> bool {
        match ValueFile::number_of(mark.position.generation) {
            Some(number) => {
                let (before, _) = self.volumes.split_at(
                    self.volumes.partition_point(|value_file| value_file.slot <= mark.slot),
                );
                before.last().is_some_and(|value_file| value_file.number == number)
            }
            None => mark.slot > self.cut.slot,
        }
    }

    /// Encodes the start for [`Files::write_start`](super::Files::write_start).
    ///
    /// # Panics
    /// If the list of files takes 4 GiB.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let body = LogStartBytes {
            slot: self.cut.slot.get(),
            index: self.cut.index.get(),
            volumes: self.volumes.iter().map(ValueFile::encode_as_protobuf).collect(),
        }
        .encode_to_vec();
        let length = u32::try_from(body.len()).expect("a list of files is far below 4 GiB");
        [&MAGIC[..], &length.to_le_bytes(), &crc32c::crc32c(&body).to_le_bytes(), &body].concat()
    }

    /// Returns the total length of the encoded `LogStart` that begins with `header`. `None` if
    /// `header` is too short or lacks the magic number.
    pub(super) fn length_of(header: &[u8]) -> Option<usize> {
        let length = u32::from_le_bytes(*header.strip_prefix(&MAGIC)?.first_chunk()?);
        usize::try_from(length).ok()?.checked_add(HEADER_BYTES)
    }

    /// Decodes the bytes that [`Files::write_start`](super::Files::write_start) has stored. Of the
    /// field `cut`, only the slot and the index are stored. Returns `None` if the bytes are
    /// damaged.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (header, body) = bytes.split_at_checked(HEADER_BYTES)?;
        let crc = crc32c::crc32c(body).to_le_bytes();
        if Self::length_of(header)? != bytes.len() || !header.ends_with(&crc) {
            return None;
        }
        let LogStartBytes { slot, index, volumes } = LogStartBytes::decode(body).ok()?;
        let cut = Cut { slot: Slot::new(slot), index: Index::new(index), ..Cut::default() };
        Some(Self { cut, volumes: volumes.iter().map(ValueFile::from_protobuf).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_reads_back_and_any_changed_byte_is_noticed() {
        let (slot, first, last) = (Slot::new(4), Index::new(3), Index::new(8));
        let value_file = ValueFile { number: 2, slot, first, last, bytes: 96, at_ms: 7 };
        let cut = Cut { slot: Slot::new(20), index: last, ..Cut::default() };
        let start = LogStart { cut, volumes: [value_file].into() };
        let bytes = start.to_bytes();
        assert_eq!(LogStart::decode(&bytes).as_ref(), Some(&start));
        assert_eq!(start.deleted_index(), Index::new(2));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(LogStart::decode(&changed), None, "byte {at}");
            assert_eq!(LogStart::decode(&bytes[..at]), None, "{at} bytes");
        }
    }
}
