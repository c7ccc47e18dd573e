//! Manages a learner's disk space: keeps its use proportional to the size of the data, and reports
//! when space is short.
//!
//! Freeing space takes space, because a checkpoint or value files must be written before any
//! segment is deleted. So the learner keeps a *reserve* for that work. Below twice the reserve,
//! space is *tight*, and old writes of keys are deleted as early as possible. Below the reserve,
//! the learner reports that it is short of space.

use super::{Cut, Entry, LogFile, Mark};
use crate::paxos::codec::record::Record;
use crate::paxos::journal::{JournalError, Storage};
use crate::paxos::message::Space;
use crate::types::Epoch;
use crate::types::planted::{Bug, planted};

/// An upper bound for the size of an entry without its batch and its list of skipped commands.
const ENTRY_OVERHEAD_BYTES_MAX: usize = 128;

/// Entries that have piled up (a backlog) are written in parts of about this many bytes. Each part
/// has one checksum, so a reader of one entry must read the whole part.
const BACKLOG_PART_BYTES: u64 = 2 << 20;

/// When many entries are waiting to be written, they are written in parts. This many parts must fit
/// into one segment. A part that spans segments would reserve twice its size on disk, and use up
/// the space that a checkpoint needs.
const BACKLOG_PARTS_PER_SEGMENT_MIN: u64 = 4;

/// A learner keeps free disk space for this many more segments, so that writes that are already in
/// flight can still be stored.
const SEGMENTS_RESERVED_FOR_WRITES: u64 = 2;

/// A repair copies segments before it deletes the originals. It needs free disk space for at most
/// this many copies at a time.
const SEGMENTS_COPIED_BY_REPAIR_MAX: u64 = 4;

/// When the disk is nearly full, snapshots are taken more often, so that old slots can be deleted
/// sooner. One is due once the log has grown by the size of a checkpoint divided by this number.
const LOW_SPACE_CUT_SPACING_DIVISOR: u64 = 4;

/// Aim for this many snapshots by the time that the list of values fills the disk. Between two
/// snapshots, the log must also grow by this many times the size of a checkpoint, so that snapshots
/// take only a small share of the disk.
const TARGET_CUTS_ON_FULL_DISK: u64 = 10;

/// The disk usage at the last call of [`LogFile::space`]. The optional fields are `None` before the
/// first call.
#[derive(Debug, Default)]
pub(super) struct DiskUsage {
    /// The size of the state that a lagging learner receives if the slots that it needs are
    /// deleted: the key-value store plus the value files.
    state_transfer_bytes: Option<u64>,
    /// The size of the keys with their history, which is about the size of a checkpoint.
    keys_bytes: u64,
    /// The free space on the disk, in bytes.
    free_bytes: Option<u64>,
    /// The space that the segments can use in total: their current size plus the free bytes.
    capacity_bytes: Option<u64>,
    /// Whether the free space is less than twice what the learner needs in order to delete old
    /// slots: the space for one checkpoint, and for a copy of old values.
    pub(super) is_disk_nearly_full: bool,
}

impl<S: Storage> LogFile<S> {
    /// Records the disk's `free_bytes` and the size of the keys with their history, and returns
    /// whether the learner can accept more writes. The learner keeps enough space free to write one
    /// checkpoint, and to copy old values into value files once.
    pub fn space(&mut self, free_bytes: u64, keys_bytes: u64) -> Space {
        let volumes: u64 = self.start().volumes.iter().map(|value_file| value_file.bytes).sum();
        self.usage = DiskUsage {
            state_transfer_bytes: Some(keys_bytes + volumes),
            keys_bytes,
            capacity_bytes: free_bytes.checked_add(self.bytes_in_use()),
            free_bytes: Some(free_bytes),
            is_disk_nearly_full: false,
        };
        let here = self
            .end_as_cut(0)
            .filter(|here| self.can_use_value_files() && self.would_moving_start_free_space(*here));
        let moved = here.map_or(0, |here| self.segments_with_values(self.deleted(), here).len());
        let moved = u64::try_from(moved).unwrap_or(u64::MAX).min(self.kv_write_segments_to_keep());
        let reserve =
            keys_bytes + (moved + SEGMENTS_RESERVED_FOR_WRITES) * self.journal.segment_bytes();
        self.usage.is_disk_nearly_full = free_bytes < 2 * reserve;
        if free_bytes < reserve { self.journal.shortage_severity() } else { Space::Enough }
    }

    /// Returns how many more free bytes a repair would need, or 0 if there are enough. A repair
    /// writes one more snapshot and copies a few segments.
    #[must_use]
    pub fn repair_lacks_bytes(&self) -> u64 {
        let files = (SEGMENTS_COPIED_BY_REPAIR_MAX + SEGMENTS_RESERVED_FOR_WRITES)
            * self.journal.segment_bytes();
        self.usage.free_bytes.map_or(0, |free| (self.usage.keys_bytes + files).saturating_sub(free))
    }

    /// Returns whether a copy of this many `bytes`, together with a checkpoint, takes at most half
    /// of the free space.
    pub(super) fn has_space_to_copy(&self, bytes: u64) -> bool {
        self.usage
            .free_bytes
            .is_none_or(|free| bytes.saturating_add(self.usage.keys_bytes) <= free / 2)
    }

    /// Returns whether copies of `count` segments, together with a checkpoint, take at most half of
    /// the free space.
    pub(super) fn has_space_to_copy_segments(&self, count: usize) -> bool {
        u64::try_from(count)
            .is_ok_and(|count| self.has_space_to_copy(count * self.journal.segment_bytes()))
    }

    /// Appends as many entries of `backlog` as the disk has space for, and removes them from
    /// `backlog`. The entries are written in parts, with one sync for each part. There is nearly
    /// always only one part, unless entries have piled up.
    ///
    /// # Errors
    /// When the disk fails. The log is consumed.
    pub fn append_what_fits(
        mut self,
        backlog: &mut Vec<Entry>,
    ) -> Result<(Self, Vec<Mark>), JournalError> {
        let enough =
            BACKLOG_PART_BYTES.min(self.journal.segment_bytes() / BACKLOG_PARTS_PER_SEGMENT_MIN);
        let mut marks = Vec::new();
        let mut written = 0;
        let mut bytes = 0;
        let ends_part = |entry: &Entry| {
            bytes += entry_bytes_upper_bound(entry);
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

    /// Returns whether the disk has space for `entries`. If not, the caller must keep them and try
    /// again later.
    pub fn has_space_for(&mut self, entries: &[Entry]) -> bool {
        self.journal.has_space_for_commands(entries.iter().map(entry_bytes_upper_bound).sum())
    }

    /// Returns whether the disk has space for the record that [`LogFile::keep_epoch`] writes.
    pub fn has_space_for_epoch(&mut self, epoch: &Epoch) -> bool {
        self.journal.has_space_for(&Record::Epoch { epoch: epoch.clone(), active: true })
    }

    /// Returns whether the disk has space for the new segment that [`LogFile::restore`] begins.
    pub fn has_space_to_restore(&mut self) -> bool {
        self.journal.try_reserve_next_segment()
    }

    /// Returns how many segments of old key-value writes to keep. These writes let a lagging
    /// learner catch up without downloading the whole state, so keeping more bytes than the state
    /// has would be pointless.
    pub(super) fn kv_write_segments_to_keep(&self) -> u64 {
        match self.usage.state_transfer_bytes {
            _ if self.usage.is_disk_nearly_full => 0,
            Some(bytes) => {
                (bytes / self.journal.segment_bytes()).max(1).min(self.kv_write_age_segments_max)
            }
            None => self.kv_write_age_segments_max,
        }
    }

    /// Returns whether to take a snapshot now for the sake of disk space, before the next regular
    /// checkpoint. Slots can be deleted only up to a snapshot. So the snapshot allows deleting old
    /// key-value writes, or lets a newly configured retention limit free space at once.
    pub(super) fn needs_cut_for_space(&self, here: Cut) -> bool {
        let DiskUsage { keys_bytes, is_disk_nearly_full, capacity_bytes, .. } = self.usage;
        // The number of bytes by which the log must have grown since the last snapshot.
        let growth_bytes_min = match (self.would_moving_start_free_space(here), is_disk_nearly_full)
        {
            (true, true) => keys_bytes / LOW_SPACE_CUT_SPACING_DIVISOR,
            // There is no hurry: the next regular checkpoint will also be kept as a snapshot.
            (true, false) => return false,
            (false, true) => keys_bytes * TARGET_CUTS_ON_FULL_DISK,
            (false, false) => capacity_bytes
                .map_or(u64::MAX, |capacity| capacity / TARGET_CUTS_ON_FULL_DISK)
                .max(keys_bytes * TARGET_CUTS_ON_FULL_DISK),
        };
        self.can_use_value_files()
            && here.slot > self.cuts.last().slot
            && self.cuts.segments_since_last_cut(here)
                >= (growth_bytes_min / self.journal.segment_bytes()).max(1)
    }
}

/// Returns an upper bound for the size of an entry on disk.
fn entry_bytes_upper_bound(Entry { delivered, .. }: &Entry) -> u64 {
    let bytes =
        ENTRY_OVERHEAD_BYTES_MAX + delivered.batch.len() + size_of_val(&delivered.skipped[..]);
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
