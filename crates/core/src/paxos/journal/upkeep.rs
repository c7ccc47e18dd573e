//! Maintenance that the owner of a journal does between commits: checks for free disk space, and
//! the handling of damaged segments.
//!
//! A failed write ends the process, so the owner checks for space before it commits.

use super::{
    Generation, Journal, JournalError, Salt, SegmentEnd, Storage, StorageError, free_payload_bytes,
};
use crate::paxos::codec::record::{Record, Summary};
use crate::paxos::message::Space;
use crate::types::FormatVersion;
use crate::types::planted::{Bug, planted};

/// Client commands must leave one sixteenth of a segment free. On a full disk, that space still
/// takes promises, epochs, and the records that allow old segments to be deleted.
const CONTROL_RECORD_SPACE_DIVISOR: u64 = 16;

impl<S: Storage> Journal<S> {
    /// Informs the journal of the cluster's current format version. From version 8 on, the header
    /// of each further batch carries a random number, the salt.
    pub(crate) fn set_format_version(&mut self, in_force: FormatVersion) {
        if self.salt.is_none() && in_force >= FormatVersion::REPAIRS {
            self.salt = self.storage.draw_salt().map(Salt::new);
        }
    }

    /// Returns the random number that the journal writes into each batch header, if it has one.
    pub(crate) const fn salt(&self) -> Option<Salt> {
        self.salt
    }

    /// Sets the generation of the first segment of an empty journal.
    pub(crate) fn set_first_generation(&mut self, first: Generation) {
        assert!(self.tail.is_none(), "the journal is empty");
        self.oldest_needed_segment = first;
        self.retention_floor = first;
    }

    /// Deletes all segments. The caller must be sure that the journal holds no needed data.
    pub(crate) fn discard(mut self) -> Result<(), StorageError> {
        self.storage.segments().into_iter().try_for_each(|segment| self.storage.discard(segment))
    }

    /// Passes the synced end of the journal to the storage, so that recovery does not mistake the
    /// loss of the last batches for a torn write.
    pub(crate) fn note_end(&mut self) {
        if let Some(end) = self.tail {
            self.storage.note_end(end);
        }
    }

    /// Returns whether the disk has space for records with a total size of `bytes`. Reserves new
    /// segments if the records do not fit into the current one.
    pub(crate) fn has_space(&mut self, bytes: u64) -> bool {
        let segment = self.segment_bytes();
        let left =
            self.tail.map_or(0, |tail| free_payload_bytes(self.tail_segment_bytes, tail.offset));
        // A record never spans two segments, so large records may fill only half of each segment.
        let segments = if bytes <= segment / 4 * 3 { 1 } else { 2 * bytes / segment + 1 };
        let has_files = usize::try_from(bytes).is_ok_and(|bytes| bytes <= left)
            || self.storage.reserve(usize::try_from(segments).unwrap_or(usize::MAX));
        has_files && self.storage.can_overwrite(bytes) || planted(Bug::NoReserve)
    }

    /// Returns whether the disk has space for `record`.
    pub(crate) fn has_space_for(&mut self, record: &Record) -> bool {
        let mut bytes = bytes::BytesMut::new();
        super::frame::push(&mut bytes, record);
        self.has_space(u64::try_from(bytes.len()).unwrap_or(u64::MAX))
    }

    /// Returns whether the disk has space for `bytes` of commands. Some space must stay free
    /// besides, for promises, epochs, and the records that allow old segments to be deleted.
    pub(crate) fn has_space_for_commands(&mut self, bytes: u64) -> bool {
        self.has_space(bytes + self.segment_bytes() / CONTROL_RECORD_SPACE_DIVISOR)
    }

    /// Returns whether the disk has space for one more segment, and reserves that segment.
    pub(crate) fn try_reserve_next_segment(&mut self) -> bool {
        self.storage.reserve(1)
            && self.storage.can_overwrite(self.segment_bytes() / CONTROL_RECORD_SPACE_DIVISOR)
    }

    /// Returns how severe a shortage of disk space is: `Short` as long as half a segment can still
    /// be written, and `Exhausted` after that. Call this when the disk is low on free space. The
    /// next segment's file is allocated in advance, so no other process can take that space.
    pub(crate) fn shortage_severity(&mut self) -> Space {
        if self.has_space(self.segment_bytes() / 2) { Space::Short } else { Space::Exhausted }
    }

    /// Returns whether segments were marked as unneeded since the last commit. The next commit
    /// deletes them.
    pub(crate) fn has_pending_release(&self) -> bool {
        self.oldest_needed_segment > self.retention_floor
    }

    /// Returns how far each needed segment is written now. The background check for damage later
    /// verifies that each file still reaches that point.
    pub(crate) fn segment_ends(&self) -> impl Iterator<Item = SegmentEnd> {
        self.first_sequence_by_segment.range(self.oldest_needed_segment..).map(
            |(&generation, _)| {
                let next = self.first_sequence_by_segment.get(&generation.next());
                let last_batch_sequence = next.map_or(self.sequence, |first| first - 1);
                SegmentEnd {
                    generation,
                    last_batch_sequence,
                    is_closed: next.is_some(),
                    salt: self.salt,
                }
            },
        )
    }

    /// Notes that a segment is damaged, so that its file is never reused. Returns whether the
    /// segment is still needed.
    pub(crate) fn on_damage(&mut self, generation: Generation) -> bool {
        self.newest_damaged_segment = self.newest_damaged_segment.max(Some(generation));
        generation >= self.oldest_needed_segment
    }

    /// Replaces all segments with new segments that contain `records`, which must be in the order
    /// of their ballots.
    ///
    /// Use this only for a journal that is already damaged. The first new record has a lower ballot
    /// than the last old record, so after a crash during the replacement, recovery refuses the
    /// journal.
    pub(crate) fn replace(
        mut self,
        records: &[Record],
        summary: Summary,
    ) -> Result<Self, JournalError> {
        self.oldest_needed_segment = self.ensure_empty_segment()?.generation;
        let promised = self.promised.take();
        let (journal, _) = self.append(records, || summary)?;
        assert!(journal.promised >= promised, "the new segments have the highest promise");
        Ok(journal)
    }
}
