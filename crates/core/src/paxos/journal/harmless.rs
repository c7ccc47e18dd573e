//! Recognizes damage to an acceptor's journal that has lost no data.
//!
//! An acceptor that cannot open its journal must stop voting under its identity, so recovery
//! tolerates damage in two places:
//!
//! - after the last batch of a segment, if the zeros that mark the end of the batches are readable;
//! - in an old segment whose votes are all trimmed, according to a later, intact summary.
//!
//! An unreadable block directly after the last good batch may hide another batch, so it counts as
//! data loss.

use std::cell::RefCell;

use bytes::Bytes;

use super::frame::{ALIGNMENT, FrameReader, FrameScanResult, HEADER_BYTES};
use super::{
    Extent, FIRST_READ_BYTES, Generation, JournalError, Position, READ_SEGMENT_OPERATION, Storage,
    StorageError,
};
use crate::paxos::codec::record::{Record, Summary};
use crate::types::Slot;
use crate::types::planted::{Bug, planted};

/// The number of bytes that one bad sector makes unreadable.
const BAD_SECTOR_BYTES: u64 = 4096;

/// Records the offset of the first unreadable block of a segment, and the error of its read.
#[derive(Debug, Default)]
pub(super) struct BadSectors(RefCell<Option<(u64, StorageError)>>);

impl BadSectors {
    /// Reads `length` bytes block by block, and substitutes zeros for unreadable blocks. The caller
    /// must call [`Self::are_harmless`] before it trusts those zeros.
    pub(super) fn read_skipping_bad_blocks(
        &self,
        storage: &impl Storage,
        Position { generation, mut offset }: Position,
        length: usize,
    ) -> Result<Bytes, StorageError> {
        let (Extent::Whole(end) | Extent::Cut(end)) = storage.extent(generation)?;
        let end = end.min(offset.saturating_add(to_u64(length)));
        let mut bytes = Vec::new();
        while offset < end {
            let next = (offset + 1).next_multiple_of(BAD_SECTOR_BYTES).min(end);
            let length = usize::try_from(next - offset).map_err(StorageError::new)?;
            match storage.read(generation, offset, length) {
                Err(error) if error.is_bad_sector() => {
                    let mut first = self.0.borrow_mut();
                    if first.as_ref().is_none_or(|(first, _)| offset < *first) {
                        *first = Some((offset, error));
                    }
                    bytes.resize(bytes.len() + length, 0);
                }
                block => bytes.extend_from_slice(&block?),
            }
            offset = next;
        }
        Ok(bytes.into())
    }

    /// Returns `true` if there are bad sectors and all are harmless, and `false` if there are none.
    ///
    /// `end` is the position after the last good batch, and `is_blank` says that no batch seems to
    /// begin there. Bad sectors are harmless only if that blank header was really read from the
    /// disk.
    ///
    /// # Errors
    /// When a bad sector may hide a batch.
    pub(super) fn are_harmless(&self, end: Position, is_blank: bool) -> Result<bool, JournalError> {
        let Some((offset, error)) = self.0.take() else { return Ok(false) };
        if is_blank && offset >= end.offset + to_u64(HEADER_BYTES) || planted(Bug::UnreadableIsEnd)
        {
            return Ok(true);
        }
        Err(JournalError::storage(READ_SEGMENT_OPERATION, Position { offset, ..end })(error))
    }
}

/// Returns whether a file of length `bytes` is complete: as long as a segment, plus the marker of
/// eight bytes that ends each segment file.
pub(super) fn has_full_length(storage: &impl Storage, bytes: u64) -> bool {
    bytes == storage.segment_bytes() + to_u64(ALIGNMENT)
}

/// Returns the oldest segment that recovery must read. All votes in earlier segments are trimmed,
/// and the summary of the returned segment repeats everything else that they contain.
pub(super) fn first_needed_segment(storage: &impl Storage) -> Generation {
    let mut trimmed = Slot::ZERO;
    for generation in storage.segments().into_iter().rev() {
        if let Some(Summary::Acceptor { trimmed_slot, highest_voted, .. }) =
            read_segment_summary(storage, generation)
        {
            trimmed = trimmed.max(trimmed_slot);
            if highest_voted <= trimmed || planted(Bug::SkipUntrimmedSegment) {
                return generation;
            }
        }
    }
    Generation::FIRST
}

/// Returns the summary record with which a segment begins. `None` if the record cannot be read, or
/// is left over from an earlier use of the file.
fn read_segment_summary(storage: &impl Storage, generation: Generation) -> Option<Summary> {
    let read = |offset, length| storage.read(generation, offset, length);
    let FrameScanResult::ValidFrame(first) =
        FrameReader::new(read, FIRST_READ_BYTES).read_frame_at(0).ok()?
    else {
        return None;
    };
    let Record::Summary(summary) = first.records().ok()?.into_iter().next()? else { return None };
    (first.stamp.generation == generation).then_some(summary)
}

fn to_u64(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
