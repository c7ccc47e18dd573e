//! Collects a page of entries for a learner that is catching up, from memory or from disk.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::paxos::journal::JournalError;
use crate::paxos::log_file::{LogReader, Mark, Marks, StoredEntry};
use crate::paxos::message::Accepted;
use crate::types::Slot;
use crate::types::planted::{Bug, planted};

/// The bytes that an entry takes in a message, in addition to its batch.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Where to find the entries for `Effect::SendEntries`.
#[derive(Debug)]
pub enum EntriesSource {
    /// The entries were in memory. This is the page to send.
    Memory(Vec<Accepted>),
    /// The entries must be read from disk.
    Disk(DiskEntries),
}

/// A page of entries that must be read from disk before it can be sent.
#[derive(Debug, Clone, Copy)]
pub struct DiskEntries {
    /// The position in the log at which the scan begins, at or before the first requested slot.
    pub mark: Mark,
    /// The first slot of the page.
    from_slot: Slot,
    /// The last durable slot. The scan stops there.
    last_durable_slot: Slot,
    /// The size limit of the page. The first entry may exceed it.
    bytes_max: usize,
}

impl EntriesSource {
    /// Locates a page of about `bytes_max` bytes that begins at `from_slot`, first in the in-memory
    /// `tail` of the log, and then on disk. `durable` is the last slot on disk.
    pub(crate) fn find(
        from_slot: Slot,
        durable: Slot,
        tail: &VecDeque<Arc<StoredEntry>>,
        marks: &Marks,
        bytes_max: usize,
    ) -> Option<Self> {
        let Ok(first) = tail.binary_search_by_key(&from_slot, |entry| entry.slot) else {
            let mark = marks.before(from_slot)?;
            return Some(Self::Disk(DiskEntries {
                mark,
                from_slot,
                last_durable_slot: durable,
                bytes_max,
            }));
        };
        let mut page = PageBuilder::new(bytes_max);
        for entry in tail.range(first..) {
            if !page.try_add(entry) {
                break;
            }
        }
        Some(Self::Memory(page.entries))
    }
}

impl DiskEntries {
    /// Reads the page. Also returns the marks (positions in the log) of the batches that the scan
    /// has passed.
    ///
    /// # Errors
    /// If the log cannot be read, or that part of it has been deleted.
    pub fn read(self, reader: &impl LogReader) -> Result<(Vec<Accepted>, Vec<Mark>), JournalError> {
        let mut page = PageBuilder::new(self.bytes_max);
        let passed = reader.scan(self.mark, |entry| {
            // Stop early if another entry of this size would not fit. The next entry is probably as
            // large, and would be read for nothing.
            entry.slot < self.from_slot
                || page.try_add(&entry)
                    && page.has_space_for(&entry)
                    && entry.slot < self.last_durable_slot
        })?;
        Ok((page.entries, passed))
    }
}

/// Collects the entries for one message.
struct PageBuilder {
    entries: Vec<Accepted>,
    /// The size that `entries` take in a message.
    bytes: usize,
    bytes_max: usize,
}

impl PageBuilder {
    const fn new(bytes_max: usize) -> Self {
        Self { entries: Vec::new(), bytes: 0, bytes_max }
    }

    fn has_space_for(&self, entry: &StoredEntry) -> bool {
        self.bytes + entry.batch.len() + ENTRY_OVERHEAD_BYTES <= self.bytes_max
    }

    /// Adds `entry`, unless the page would become too long. Returns whether it was added.
    fn try_add(&mut self, entry: &StoredEntry) -> bool {
        // The first entry is always added, or the other learner would never get past a large one.
        let is_first = self.entries.is_empty() && !planted(Bug::StallAtLargeEntry);
        if !self.has_space_for(entry) && !is_first {
            return false;
        }
        self.bytes += entry.batch.len() + ENTRY_OVERHEAD_BYTES;
        let batch = entry.batch.clone();
        self.entries.push(Accepted { slot: entry.slot, ballot: entry.ballot, batch });
        true
    }
}
