//! Lets a learner's use of its disk follow the size of its data, and says when space is short.

use super::{Cut, Entry, LogFile, Mark};
use crate::paxos::codec::record::Record;
use crate::paxos::journal::{JournalError, Storage};
use crate::paxos::message::Space;
use crate::types::{Bug, Epoch, planted};

/// Bytes that an entry takes besides its batch and its skipped commands, at most.
const ENTRY_BYTES: usize = 128;

/// Bytes that are enough for one part of a backlog. A part has one checksum, so a reader of one
/// entry must read all of it.
const PART_BYTES: u64 = 2 << 20;

/// Parts are small enough that so many fit into a segment. A part that spans segments would reserve
/// twice its size, and take the space of a checkpoint.
const PARTS_PER_SEGMENT: u64 = 4;

/// Segments in the reserve, for the writes that are on their way.
const RESERVED_SEGMENTS: u64 = 2;

/// A repair has at most so many segments twice at a time.
const REPAIR_SEGMENTS: u64 = 4;

/// When space is tight, a new cut is due after this part of the size of a checkpoint.
const TIGHT_PART: u64 = 4;

/// A list that fills its disk has about so many cuts, unless they would take more than this part.
const LIST_CUTS: u64 = 10;

/// What the host has measured.
#[derive(Debug, Default)]
pub(super) struct Usage {
    /// What another learner needs in place of deleted slots: the keys and the volumes.
    transfer_bytes: Option<u64>,
    keys_bytes: u64,
    free_bytes: Option<u64>,
    /// The bytes of the segments, and the free ones.
    room_bytes: Option<u64>,
    /// Whether the reserve will soon be reached.
    pub(super) is_tight: bool,
}

impl<S: Storage> LogFile<S> {
    /// What the learner can take, now that its disk has `free_bytes`, and its keys with their
    /// history take `keys_bytes`. It keeps the space for one checkpoint and one move into volumes.
    pub fn space(&mut self, free_bytes: u64, keys_bytes: u64) -> Space {
        let volumes: u64 = self.start().volumes.iter().map(|volume| volume.bytes).sum();
        self.usage = Usage {
            transfer_bytes: Some(keys_bytes + volumes),
            keys_bytes,
            room_bytes: free_bytes.checked_add(self.bytes_in_use()),
            free_bytes: Some(free_bytes),
            is_tight: false,
        };
        let here = self.here(0).filter(|here| self.advances() && self.is_worth_moving(*here));
        let moved = here.map_or(0, |here| self.segments_with_values(self.deleted(), here).len());
        let moved = u64::try_from(moved).unwrap_or(u64::MAX).min(self.kept_segments());
        let reserve = keys_bytes + (moved + RESERVED_SEGMENTS) * self.journal.segment_bytes();
        self.usage.is_tight = free_bytes < 2 * reserve;
        if free_bytes < reserve { self.journal.space_in_reserve() } else { Space::Enough }
    }

    /// How many free bytes a repair would lack: it writes one more snapshot, and some files.
    #[doc(hidden)]
    #[must_use]
    pub fn repair_lacks_bytes(&self) -> u64 {
        let files = (REPAIR_SEGMENTS + RESERVED_SEGMENTS) * self.journal.segment_bytes();
        self.usage.free_bytes.map_or(0, |free| (self.usage.keys_bytes + files).saturating_sub(free))
    }

    /// Whether a copy of so many `bytes` leaves half of the free space, and that of a checkpoint.
    pub(super) fn can_copy(&self, bytes: u64) -> bool {
        self.usage
            .free_bytes
            .is_none_or(|free| bytes.saturating_add(self.usage.keys_bytes) <= free / 2)
    }

    pub(super) fn can_copy_segments(&self, count: usize) -> bool {
        u64::try_from(count).is_ok_and(|count| self.can_copy(count * self.journal.segment_bytes()))
    }

    /// Appends as much of `backlog` as the disk has space for, and removes that from it. Each part
    /// takes one sync. Unless the entries have waited, they are nearly always one part.
    ///
    /// # Errors
    /// When the disk fails. The log is consumed.
    #[doc(hidden)]
    pub fn append_what_fits(
        mut self,
        backlog: &mut Vec<Entry>,
    ) -> Result<(Self, Vec<Mark>), JournalError> {
        let enough = PART_BYTES.min(self.journal.segment_bytes() / PARTS_PER_SEGMENT);
        let (mut marks, mut written, mut bytes) = (Vec::new(), 0, 0);
        let ends_part = |entry: &Entry| {
            bytes += bytes_of(entry);
            let is_enough = bytes >= enough && !planted(Bug::WriteBacklogAtOnce);
            if is_enough {
                bytes = 0;
            }
            is_enough
        };
        for part in backlog.split_inclusive(ends_part) {
            if !self.has_space_for(part) {
                break;
            }
            let more;
            (self, more) = self.append(part)?;
            marks.extend(more);
            written += part.len();
        }
        backlog.drain(..written);
        Ok((self, marks))
    }

    /// Whether the disk has space for `entries`. If not, the host keeps them and tries again later.
    pub fn has_space_for(&mut self, entries: &[Entry]) -> bool {
        self.journal.has_space_for_commands(entries.iter().map(bytes_of).sum())
    }

    /// The same for [`LogFile::keep_epoch`].
    pub fn has_space_for_epoch(&mut self, epoch: &Epoch) -> bool {
        self.journal.has_space_for(&Record::Epoch { epoch: epoch.clone(), active: true })
    }

    /// Whether the disk has space for the new segment of [`LogFile::restore`].
    pub fn has_space_to_restore(&mut self) -> bool {
        self.journal.has_next_segment()
    }

    /// How many segments old the writes of keys get. To keep more of them than a transfer has bytes
    /// would not help a learner that is behind.
    pub(super) fn kept_segments(&self) -> u64 {
        match self.usage.transfer_bytes {
            _ if self.usage.is_tight => 0,
            Some(bytes) => (bytes / self.journal.segment_bytes()).max(1).min(self.key_segments),
            None => self.key_segments,
        }
    }

    /// Whether a cut must come before the next checkpoint: so that old writes of keys can go, or
    /// so that a retention limit frees space at once when the list has filled the disk.
    pub(super) fn needs_cut_for_space(&self, here: Cut) -> bool {
        let Usage { keys_bytes, is_tight, room_bytes, .. } = self.usage;
        let least = match (self.is_worth_moving(here), is_tight) {
            (true, true) => keys_bytes / TIGHT_PART,
            (true, false) => return false,
            (false, true) => keys_bytes * LIST_CUTS,
            (false, false) => {
                room_bytes.map_or(u64::MAX, |it| it / LIST_CUTS).max(keys_bytes * LIST_CUTS)
            }
        };
        self.advances()
            && here.slot > self.cuts.last().slot
            && self.cuts.segments_since_last(here) >= (least / self.journal.segment_bytes()).max(1)
    }
}

fn bytes_of(Entry { delivered, .. }: &Entry) -> u64 {
    let bytes = ENTRY_BYTES + delivered.batch.len() + size_of_val(&delivered.skipped[..]);
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
