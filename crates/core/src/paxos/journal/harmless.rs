//! Decides which damage has cost an acceptor's journal nothing.
//!
//! Damage is harmless in two places: beyond a readable end, and in a closed segment that a later,
//! intact summary shows as trimmed. An unreadable block directly after the last good batch may hide
//! another batch, so it is a loss.

use std::cell::RefCell;

use bytes::Bytes;

use super::frame::{ALIGNMENT, HEADER, Scanned, Window};
use super::{Extent, FIRST_READ, Generation, JournalError, Position, READ, Storage, StorageError};
use crate::paxos::codec::record::{Record, Summary};
use crate::types::{Bug, Slot, planted};

/// What one bad sector makes unreadable.
const BLOCK: u64 = 4096;

/// The first unreadable block of a segment, with its error.
#[derive(Debug, Default)]
pub(super) struct BadSectors(RefCell<Option<(u64, StorageError)>>);

impl BadSectors {
    /// Reads block by block, with zeros for the unreadable ones.
    pub(super) fn read_around(
        &self,
        storage: &impl Storage,
        Position { generation, mut offset }: Position,
        length: usize,
    ) -> Result<Bytes, StorageError> {
        let (Extent::Whole(end) | Extent::Cut(end)) = storage.extent(generation)?;
        let (end, mut bytes) = (end.min(offset.saturating_add(wide(length))), Vec::new());
        while offset < end {
            let next = (offset + 1).next_multiple_of(BLOCK).min(end);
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

    /// Whether there are bad sectors, all beyond the `end` of the batches. `is_blank` says that no
    /// batch seems to begin there.
    ///
    /// # Errors
    /// When they may hide a batch.
    pub(super) fn are_harmless(&self, end: Position, is_blank: bool) -> Result<bool, JournalError> {
        let Some((offset, error)) = self.0.take() else { return Ok(false) };
        if is_blank && offset >= end.offset + wide(HEADER) || planted(Bug::UnreadableIsEnd) {
            return Ok(true);
        }
        Err(JournalError::storage(READ, Position { offset, ..end })(error))
    }
}

/// Whether a file of so many `bytes` has a whole segment, and the word of its mark.
pub(super) fn has_full_length(storage: &impl Storage, bytes: u64) -> bool {
    bytes == storage.segment_bytes() + wide(ALIGNMENT)
}

/// The first segment that may have a vote that is not trimmed. Its summary has all else that the
/// segments before it say.
pub(super) fn first_needed(storage: &impl Storage) -> Generation {
    let mut trimmed = Slot::ZERO;
    for generation in storage.segments().into_iter().rev() {
        if let Some(Summary::Acceptor { trimmed_slot, highest_voted, .. }) =
            summary_of(storage, generation)
        {
            trimmed = trimmed.max(trimmed_slot);
            if highest_voted <= trimmed || planted(Bug::SkipUntrimmedSegment) {
                return generation;
            }
        }
    }
    Generation::FIRST
}

fn summary_of(storage: &impl Storage, generation: Generation) -> Option<Summary> {
    let read = |offset, length| storage.read(generation, offset, length);
    let Scanned::Sealed(first) = Window::new(read, FIRST_READ).examine(0).ok()? else {
        return None;
    };
    let Record::Summary(summary) = first.records().ok()?.into_iter().next()? else { return None };
    (first.stamp.generation == generation).then_some(summary)
}

fn wide(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
