//! Decides what to send to a learner that catches up: a page of entries, or a part of a snapshot.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::paxos::journal::JournalError;
use crate::paxos::learner::{Effect, Learner};
use crate::paxos::log_file::{LogReader, Mark, Marks, StoredEntry};
use crate::paxos::message::{Accepted, Outbound, SnapshotPart, ToLearner};
use crate::types::{Bug, Index, Instant, LearnerId, Slot, planted};

/// Bytes that an entry needs in a message besides its batch.
const ENTRY_BYTES: usize = 64;

/// Where the entries for [`Effect::SendEntries`] are.
#[derive(Debug)]
pub enum EntriesSource {
    /// In memory. This is the page to send.
    Memory(Vec<Accepted>),
    /// On disk.
    Disk(DiskEntries),
}

/// A page of entries that the host must read from disk.
#[derive(Debug, Clone, Copy)]
pub struct DiskEntries {
    /// Where the scan begins.
    pub mark: Mark,
    from_slot: Slot,
    durable: Slot,
    bytes_max: usize,
}

impl Learner {
    /// The message that brings `entries` to another learner. It says how far this one could go on.
    #[must_use]
    pub fn entries_message(&self, entries: Vec<Accepted>) -> ToLearner {
        ToLearner::Entries { learner: self.config.me, entries, delivered_slot: self.durable }
    }

    /// Finds a page of about `bytes_max` bytes that begins at `from_slot`. `tail` has the entries
    /// that the host keeps in memory, oldest first. Returns `None` if the slot is nowhere.
    #[must_use]
    pub fn find_entries(
        &self,
        from_slot: Slot,
        tail: &VecDeque<Arc<StoredEntry>>,
        marks: &Marks,
        bytes_max: usize,
    ) -> Option<EntriesSource> {
        let Ok(first) = tail.binary_search_by_key(&from_slot, |entry| entry.slot) else {
            let (mark, durable) = (marks.before(from_slot)?, self.durable);
            return Some(EntriesSource::Disk(DiskEntries { mark, from_slot, durable, bytes_max }));
        };
        let mut page = PageBuilder::new(bytes_max);
        for entry in tail.range(first..) {
            if !page.add(entry) {
                break;
            }
        }
        Some(EntriesSource::Memory(page.entries))
    }

    /// Another learner asks for the slots from `from_slot` on. If a snapshot is on its way there,
    /// `part` is the next part of it.
    pub(crate) fn on_fetch_entries(
        &mut self,
        now: Instant,
        to: LearnerId,
        from_slot: Slot,
        part: Option<SnapshotPart>,
    ) -> Effect {
        if self.withholds_backup() {
            return Effect::Send(Outbound::Learner(to, self.entries_message(Vec::new())));
        }
        let (deleted, deleted_index) = self.deleted;
        if self.audit.may_copy_to(to)
            && let Some(part) = self.offer(now, (to, from_slot), part)
        {
            // The stream reads its values from the whole log.
            self.hold_part(now, to, SnapshotPart { slot: deleted, ..part });
            return Effect::SendSnapshot { to, part };
        }
        // Volumes lack the writes of keys. Their entries would build another store.
        let sends_volumes = deleted_index == Index::ZERO && planted(Bug::SendVolumeAsSlots);
        if from_slot <= deleted && !sends_volumes {
            if !self.audit.may_copy_to(to) {
                return Effect::Send(Outbound::Learner(to, self.entries_message(Vec::new())));
            }
            let part = part.filter(|part| part.slot == deleted);
            let part = part.unwrap_or(SnapshotPart { slot: deleted, offset: 0 });
            self.hold_part(now, to, part);
            return Effect::SendSnapshot { to, part };
        }
        self.hold_slots(now, to, from_slot);
        if self.durable >= from_slot {
            Effect::SendEntries { to, from_slot }
        } else {
            // Answer at once, so that the other learner can ask somebody else.
            Effect::Send(Outbound::Learner(to, self.entries_message(Vec::new())))
        }
    }
}

impl DiskEntries {
    /// Reads the page. Also returns the marks of the batches that were read on the way.
    ///
    /// # Errors
    /// When the log cannot be read, or was deleted there.
    pub fn read(self, reader: &impl LogReader) -> Result<(Vec<Accepted>, Vec<Mark>), JournalError> {
        let mut page = PageBuilder::new(self.bytes_max);
        let passed = reader.scan(self.mark, |entry| {
            // The next entry is probably as long. If it does not fit, it is read for nothing.
            entry.slot < self.from_slot
                || page.add(&entry) && page.has_room_for(&entry) && entry.slot < self.durable
        })?;
        Ok((page.entries, passed))
    }
}

/// Collects the entries for one message.
struct PageBuilder {
    entries: Vec<Accepted>,
    bytes: usize,
    bytes_max: usize,
}

impl PageBuilder {
    const fn new(bytes_max: usize) -> Self {
        Self { entries: Vec::new(), bytes: 0, bytes_max }
    }

    fn has_room_for(&self, entry: &StoredEntry) -> bool {
        self.bytes + entry.batch.len() + ENTRY_BYTES <= self.bytes_max
    }

    /// Adds `entry`, unless the page would become too long. Returns whether it was added.
    fn add(&mut self, entry: &StoredEntry) -> bool {
        // The first entry always fits, or the other learner would never get past it.
        let is_first = self.entries.is_empty() && !planted(Bug::StallAtLargeEntry);
        if !self.has_room_for(entry) && !is_first {
            return false;
        }
        self.bytes += entry.batch.len() + ENTRY_BYTES;
        let batch = entry.batch.clone();
        self.entries.push(Accepted { slot: entry.slot, ballot: entry.ballot, batch });
        true
    }
}
