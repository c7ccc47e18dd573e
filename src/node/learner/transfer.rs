//! The part of the learner's task that serves other learners: it sends them entries and snapshots.

use tracing::error;

use super::{Call, Task};
use crate::node::inbox::Input;
use crate::paxos::journal::JournalError;
use crate::paxos::log_file::{Mark, StoredEntry};
use crate::paxos::message::{Accepted, Outbound, SnapshotPart};
use crate::storage::{Reader, scan};
use crate::types::{LearnerId, Slot};

/// Bytes that a delivered slot needs in a message besides its batch.
const ENTRY_BYTES: usize = 64;

impl Task {
    /// Finds delivered slots for another learner: in memory, or on disk with a thread that may
    /// block.
    pub(super) fn read_entries(&mut self, to: LearnerId, from_slot: Slot) {
        let bytes_max = self.message_bytes_max();
        if let Some(entries) = self.tail.since(from_slot) {
            let mut page = EntriesPage::new(bytes_max);
            for entry in entries {
                if !page.takes(entry) {
                    break;
                }
            }
            self.send_entries(to, page.entries);
            return;
        }
        let Some(mark) = self.marks.before(from_slot) else { return };
        if !self.reading_for.insert(to) {
            return;
        }
        let (reader, inbox) = (self.reader.clone(), self.inbox.clone());
        let (durable, progress) = (self.durable, self.log_writer.progress());
        self.shared.tracker.spawn_blocking(move || {
            let found = entries_on_disk(&reader, mark, from_slot, durable, bytes_max);
            // The other learner then gets an empty answer, and asks again.
            let (entries, passed) = found.unwrap_or_else(|error| {
                if !progress.is_deleted(mark) {
                    error!(%error, "cannot read the log");
                }
                (Vec::new(), Vec::new())
            });
            let Some(inbox) = inbox.upgrade() else { return };
            let calls = [Call::Passed(passed), Call::Entries(to, entries)];
            if calls.into_iter().any(|call| inbox.blocking_send(Input::Call(call)).is_err()) {
                tracing::debug!("the learner has stopped");
            }
        });
    }

    /// Reads a part of a snapshot for another learner, with a thread that may block.
    pub(super) fn read_snapshot(&mut self, to: LearnerId, part: SnapshotPart) {
        if !self.reading_for.insert(to) {
            return;
        }
        let (snapshots, inbox) = (self.snapshots.clone(), self.inbox.clone());
        let bytes_max = self.message_bytes_max();
        self.shared.tracker.spawn_blocking(move || {
            let found = snapshots.part(part.slot, part.offset, bytes_max);
            let found = found.unwrap_or_else(|error| {
                error!(%error, "cannot read the snapshot");
                None
            });
            // The other learner asks again if it gets nothing.
            let call = match found {
                Some((length, bytes)) => Call::Part(to, part, length, bytes),
                None => Call::Entries(to, Vec::new()),
            };
            if let Some(inbox) = inbox.upgrade()
                && inbox.blocking_send(Input::Call(call)).is_err()
            {
                tracing::debug!("the learner has stopped");
            }
        });
    }

    pub(super) fn send_entries(&self, to: LearnerId, entries: Vec<Accepted>) {
        let message = self.learner.entries_message(entries);
        self.shared.send(self.learner.epoch(), Outbound::Learner(to, message));
    }
}

/// Delivered slots for one message.
struct EntriesPage {
    entries: Vec<Accepted>,
    bytes: usize,
    bytes_max: usize,
}

impl EntriesPage {
    fn new(bytes_max: usize) -> Self {
        Self { entries: Vec::new(), bytes: 0, bytes_max }
    }

    /// Adds `entry`, unless the page would become too long. The first entry always fits. Returns
    /// whether it was added.
    fn takes(&mut self, entry: &StoredEntry) -> bool {
        self.bytes += entry.batch.len() + ENTRY_BYTES;
        if self.bytes > self.bytes_max && !self.entries.is_empty() {
            return false;
        }
        let batch = entry.batch.clone();
        self.entries.push(Accepted { slot: entry.slot, ballot: entry.ballot, batch });
        true
    }
}

/// Entries from `from_slot` on, and the marks of the batches that were read on the way.
fn entries_on_disk(
    reader: &Reader,
    mark: Mark,
    from_slot: Slot,
    durable: Slot,
    bytes_max: usize,
) -> Result<(Vec<Accepted>, Vec<Mark>), JournalError> {
    let mut page = EntriesPage::new(bytes_max);
    let passed = scan(reader, mark, |entry| {
        entry.slot < from_slot || (page.takes(&entry) && entry.slot < durable)
    })?;
    Ok((page.entries, passed))
}
