//! Where a learner's log begins: a cut, and the volumes with the values from before it.

use std::sync::Arc;

use prost::Message as _;

use super::{Cut, Mark, Volume};
use crate::paxos::codec::snapshot::StartBytes;
use crate::types::{Index, Slot};

/// The first bytes of an encoded start. No checkpoint begins like this.
const MAGIC: [u8; 8] = *b"PXSTART1";

/// The magic number, the length of what follows, and its checksum.
pub(super) const HEADER_BYTES: usize = 16;

/// The beginning of a log. The slots through the cut are deleted, but their values may be in
/// volumes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogStart {
    /// Its slot is 0 if the log has all slots.
    pub cut: Cut,
    /// In ascending order. With the holes, they cover all values from the first one to the cut.
    pub volumes: Arc<[Volume]>,
}

impl LogStart {
    /// The highest index that is deleted.
    #[must_use]
    pub fn deleted_index(&self) -> Index {
        self.volumes.first().map_or(self.cut.index, |volume| volume.first.previous())
    }

    /// Whether the log began here before it began at `other`.
    #[must_use]
    pub fn is_before(&self, other: &Self) -> bool {
        let place = |it: &Self| (it.cut.slot, it.deleted_index());
        // A repair changes only the volumes, and gives them new numbers.
        let newest = |it: &Self| it.volumes.iter().map(|volume| volume.number).max();
        place(self) < place(other)
            || place(self) == place(other)
                && !Arc::ptr_eq(&self.volumes, &other.volumes)
                && newest(self) < newest(other)
    }

    /// The holes among its volumes.
    pub fn holes(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.iter().filter(|volume| volume.is_hole())
    }

    /// Whether the log can still be read at `mark`.
    #[must_use]
    pub fn has(&self, mark: Mark) -> bool {
        match Volume::number_of(mark.position.generation) {
            Some(number) => {
                let (before, _) =
                    self.volumes.split_at(self.volumes.partition_point(|it| it.slot <= mark.slot));
                before.last().is_some_and(|volume| volume.number == number)
            }
            None => mark.slot > self.cut.slot,
        }
    }

    /// The bytes for [`Files::write_start`](super::Files::write_start).
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let body = StartBytes {
            slot: self.cut.slot.get(),
            index: self.cut.index.get(),
            volumes: self.volumes.iter().map(Volume::encoded).collect(),
        }
        .encode_to_vec();
        let length = u32::try_from(body.len()).expect("a list of files is far below 4 GiB");
        [&MAGIC[..], &length.to_le_bytes(), &crc32c::crc32c(&body).to_le_bytes(), &body].concat()
    }

    /// The length of the encoded start that begins with `header`, if one does.
    pub(super) fn length_of(header: &[u8]) -> Option<usize> {
        let length = u32::from_le_bytes(*header.strip_prefix(&MAGIC)?.first_chunk()?);
        usize::try_from(length).ok()?.checked_add(HEADER_BYTES)
    }

    /// Reads what [`Files::write_start`](super::Files::write_start) has stored. Of the cut, that is
    /// only the slot and the index. Returns `None` if the bytes are damaged.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (header, body) = bytes.split_at_checked(HEADER_BYTES)?;
        let crc = crc32c::crc32c(body).to_le_bytes();
        if Self::length_of(header)? != bytes.len() || !header.ends_with(&crc) {
            return None;
        }
        let StartBytes { slot, index, volumes } = StartBytes::decode(body).ok()?;
        let cut = Cut { slot: Slot::new(slot), index: Index::new(index), ..Cut::default() };
        Some(Self { cut, volumes: volumes.iter().map(Volume::decoded).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_reads_back_and_any_changed_byte_is_noticed() {
        let (slot, first, last) = (Slot::new(4), Index::new(3), Index::new(8));
        let volume = Volume { number: 2, slot, first, last, bytes: 96, at_ms: 7 };
        let cut = Cut { slot: Slot::new(20), index: last, ..Cut::default() };
        let start = LogStart { cut, volumes: [volume].into() };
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
