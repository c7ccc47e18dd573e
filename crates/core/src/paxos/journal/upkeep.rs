//! What the owner of a journal does between commits, for a disk that is full or damaged.

use super::{
    Generation, Journal, JournalError, Salt, SegmentEnd, Storage, StorageError, free_bytes,
};
use crate::paxos::codec::record::{Record, Summary};
use crate::paxos::message::Space;
use crate::types::{Bug, FormatVersion, planted};

/// This part of a segment stays free for promises, epochs and releases.
const CONTROL_PART: u64 = 16;

impl<S: Storage> Journal<S> {
    /// Writes all further batches as the format version `in_force` allows.
    pub(crate) fn use_format(&mut self, in_force: FormatVersion) {
        if self.salt.is_none() && in_force >= FormatVersion::REPAIRS {
            self.salt = self.storage.draw_salt().map(Salt::new);
        }
    }

    pub(crate) const fn salt(&self) -> Option<Salt> {
        self.salt
    }

    /// Lets an empty journal begin with the segment `first`.
    pub(crate) fn begin_with(&mut self, first: Generation) {
        assert!(self.tail.is_none(), "the journal is empty");
        (self.needed, self.floor) = (first, first);
    }

    /// Deletes a journal that has nothing of value.
    pub(crate) fn discard(mut self) -> Result<(), StorageError> {
        self.storage.segments().into_iter().try_for_each(|it| self.storage.discard(it))
    }

    /// Lets the storage remember the end, so that a start does not take its loss for a torn write.
    pub(crate) fn note_end(&mut self) {
        if let Some(end) = self.tail {
            self.storage.note_end(end);
        }
    }

    /// Whether the disk has space for records of so many bytes.
    pub(crate) fn has_space(&mut self, bytes: u64) -> bool {
        let segment = self.segment_bytes();
        let left = self.tail.map_or(0, |tail| free_bytes(self.tail_bytes, tail.offset));
        // Records are not split, so many of them may fill only half of each segment.
        let segments = if bytes <= segment / 4 * 3 { 1 } else { 2 * bytes / segment + 1 };
        let has_files = usize::try_from(bytes).is_ok_and(|bytes| bytes <= left)
            || self.storage.reserve(usize::try_from(segments).unwrap_or(usize::MAX));
        has_files && self.storage.can_overwrite(bytes) || planted(Bug::NoReserve)
    }

    /// The same for one record.
    pub(crate) fn has_space_for(&mut self, record: &Record) -> bool {
        let mut bytes = bytes::BytesMut::new();
        super::frame::push(&mut bytes, record);
        self.has_space(u64::try_from(bytes.len()).unwrap_or(u64::MAX))
    }

    /// The same for commands, which leave some space for other records.
    pub(crate) fn has_space_for_commands(&mut self, bytes: u64) -> bool {
        self.has_space(bytes + self.segment_bytes() / CONTROL_PART)
    }

    /// Whether the disk has space for one more segment.
    pub(crate) fn has_next_segment(&mut self) -> bool {
        self.storage.reserve(1) && self.storage.can_overwrite(self.segment_bytes() / CONTROL_PART)
    }

    /// What the journal can take while its disk has less than it should keep free. The spare
    /// segment is a reserve that no other program can use up.
    pub(crate) fn space_in_reserve(&mut self) -> Space {
        if self.has_space(self.segment_bytes() / 2) { Space::Short } else { Space::Exhausted }
    }

    /// Whether released segments wait for a commit, after which they are deleted.
    pub(crate) fn has_released(&self) -> bool {
        self.needed > self.floor
    }

    /// The segments that are needed, and where each of them ends now.
    pub(crate) fn ends(&self) -> impl Iterator<Item = SegmentEnd> {
        self.first_batches.range(self.needed..).map(|(&generation, _)| {
            let next = self.first_batches.get(&generation.next());
            let last_batch = next.map_or(self.sequence, |first| first - 1);
            SegmentEnd { generation, last_batch, is_closed: next.is_some(), salt: self.salt }
        })
    }

    /// Notes that a segment is damaged, so that its file is never reused. Returns whether the
    /// segment is still needed.
    pub(crate) fn on_damage(&mut self, generation: Generation) -> bool {
        self.damaged_through = self.damaged_through.max(Some(generation));
        generation >= self.needed
    }

    /// Replaces all segments with new ones that contain `records`, in the order of their ballots.
    ///
    /// The ballots fall between the old segments and the new ones. So after a crash in between, the
    /// journal counts as damaged. Use this only for one that is.
    pub(crate) fn replace(
        mut self,
        records: &[Record],
        summary: Summary,
    ) -> Result<Self, JournalError> {
        self.needed = self.next_segment()?.generation;
        let promised = self.promised.take();
        let (journal, _) = self.append(records, || summary)?;
        assert!(journal.promised >= promised, "the new segments have the highest promise");
        Ok(journal)
    }
}
