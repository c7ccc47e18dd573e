//! Searches a learner's log for a command, or for values that another learner is missing.

use std::sync::Arc;

use super::value_file::ENTRY_OVERHEAD_BYTES;
use super::{LogReader, Mark, StoredEntry};
use crate::paxos::journal::JournalError;
use crate::paxos::state_machine::Outcome;
use crate::types::{Ballot, CommandId, Index, Slot};

/// Says where to find the delivered slots from some list index on, both on disk and in memory. It
/// holds its own copy of these locations, so a slow search can run outside the learner's task.
#[derive(Debug, Clone)]
pub struct Search {
    /// The positions on disk, in ascending order.
    pub marks: Vec<Mark>,
    /// All slots up to and including this slot are on disk.
    pub durable: Slot,
    /// The entries in memory, oldest first.
    pub tail: Vec<Arc<StoredEntry>>,
}

/// A command that was found in the delivered slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundCommand {
    /// `Applied`, or `Unknown` if the command added no value because it repeated another request,
    /// was cancelled or was refused.
    pub outcome: Outcome,
    /// The slot that contains the command.
    pub slot: Slot,
    /// The ballot at which the slot was chosen.
    pub ballot: Ballot,
}

impl Search {
    /// Returns the entries whose first index is in `from..=last`, for another learner that has lost
    /// those values. The result is limited to about `bytes_max` bytes, and its entries keep only
    /// the commands that added values. Entries that cannot be read are left out.
    #[must_use]
    pub fn values(
        &self,
        (from, last): (Index, Index),
        bytes_max: usize,
        reader: &impl LogReader,
    ) -> Vec<StoredEntry> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut add = |entry: &StoredEntry| {
            let is_wanted = (from..=last).contains(&entry.first_index);
            if let Some((entry, _)) = is_wanted.then(|| entry.list_only()).flatten() {
                bytes += entry.batch.len() + ENTRY_OVERHEAD_BYTES;
                if bytes <= bytes_max || entries.is_empty() {
                    entries.push(entry);
                }
            }
            bytes < bytes_max && entry.first_index <= last
        };
        let disk_end = self.disk_end();
        let mut wants_more = true;
        let ends = self.marks.iter().skip(1).map(|next| next.slot.min(disk_end)).chain([disk_end]);
        for (&mark, end) in self.marks.iter().zip(ends) {
            if wants_more && mark.slot < end && mark.index <= last {
                // Ignore an error: the reader has recorded the damage, and the batches at the next
                // indexed position may be intact.
                drop(reader.scan_before(mark, end, |entry| {
                    wants_more = add(&entry);
                    wants_more
                }));
            }
        }
        for entry in &self.tail {
            wants_more = wants_more && add(entry);
        }
        entries
    }

    /// Returns the slot before which a scan of the disk must stop, because that slot is in memory
    /// or not written yet.
    #[must_use]
    pub fn disk_end(&self) -> Slot {
        let unwritten = self.durable.next();
        self.tail.first().map_or(unwritten, |entry| entry.slot.min(unwritten))
    }

    /// Searches for the command with this request id, from the newest slot backwards, because
    /// callers mostly ask about recent writes.
    ///
    /// If a read fails, `is_deleted` is asked whether that part of the log was deleted meanwhile.
    /// If so, the search ends without an error.
    ///
    /// # Errors
    /// When the log cannot be read back as it was written.
    pub fn find(
        self,
        request: CommandId,
        reader: &impl LogReader,
        is_deleted: impl Fn(Mark) -> bool,
    ) -> Result<Option<FoundCommand>, JournalError> {
        let mut end = self.disk_end();
        // A retry of the command may have been chosen in a later slot, where it applied nothing. So
        // continue until the slot in which the command was applied.
        let mut found = None;
        // Consuming `tail` frees its entries before the scan of the disk, which may take long.
        for entry in self.tail.into_iter().rev() {
            found = find_command_in_entry(&entry, request).or(found);
            if is_applied(found) {
                return Ok(found);
            }
        }
        for &mark in self.marks.iter().rev() {
            if is_applied(found) {
                break;
            }
            if mark.slot < end {
                let read = reader.scan_before(mark, end, |entry| {
                    found = find_command_in_entry(&entry, request).or(found);
                    !is_applied(found)
                });
                match read {
                    Err(_) if is_deleted(mark) => break,
                    read => drop(read?),
                }
                end = mark.slot;
            }
        }
        Ok(found)
    }
}

/// Returns whether the command was found in a slot in which it added values.
fn is_applied(found: Option<FoundCommand>) -> bool {
    found.is_some_and(|found| found.outcome.indices().is_some())
}

/// Returns the command with this request id, if `entry` contains it.
fn find_command_in_entry(entry: &StoredEntry, request: CommandId) -> Option<FoundCommand> {
    let found = |outcome| FoundCommand { outcome, slot: entry.slot, ballot: entry.ballot };
    let values = entry.values();
    let mut indices =
        values.iter().filter(|value| value.id.request_id() == request).map(|value| value.index);
    if let Some(first) = indices.next() {
        let last = indices.next_back().unwrap_or(first);
        return Some(found(Outcome::Applied { first, last }));
    }
    let is_here =
        entry.batch.commands().flatten().any(|command| command.id.request_id() == request);
    is_here.then(|| found(Outcome::Unknown))
}
