//! Finds out what became of a write: searches the log for it, the newest slots first.

use std::sync::Arc;

use crate::node::learner::{Call, LearnerHandle};
use crate::paxos::journal::JournalError;
use crate::paxos::log_file::{Mark, StoredEntry};
use crate::paxos::state_machine::Outcome;
use crate::storage::scan;
use crate::types::{Ballot, CommandId, Index, Slot};

/// Where everything is that was delivered from some index on.
#[derive(Debug, Clone)]
pub struct Search {
    /// Where on disk, ascending.
    pub(in crate::node::learner) marks: Vec<Mark>,
    /// Everything through this slot is on disk.
    pub(in crate::node::learner) durable: Slot,
    /// What memory holds, oldest first.
    pub(in crate::node::learner) tail: Vec<Arc<StoredEntry>>,
}

impl Search {
    /// The slot before which a scan of the disk must stop: memory has it, or nobody has written it.
    pub(super) fn disk_end(&self) -> Slot {
        let unwritten = self.durable.next();
        self.tail.first().map_or(unwritten, |entry| entry.slot.min(unwritten))
    }
}

/// A command that was found in the delivered slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundCommand {
    /// `Applied`, or `Unknown` if it added no value: it repeated another request, was cancelled or
    /// was refused.
    pub outcome: Outcome,
    /// The slot that contains it.
    pub slot: Slot,
    /// The ballot at which the slot was chosen.
    pub ballot: Ballot,
}

fn is_applied(found: Option<FoundCommand>) -> bool {
    found.is_some_and(|found| found.outcome.indices().is_some())
}

impl LearnerHandle {
    /// Looks for the command whose caller was told `id`, from the newest slots back, because
    /// people ask about what was lately. One search reads at a time, and the others wait without a
    /// thread. `None` while the node stops.
    ///
    /// # Errors
    /// When the log cannot be read back as it was written.
    pub async fn search(
        &self,
        id: CommandId,
    ) -> Option<Result<Option<FoundCommand>, JournalError>> {
        let turn = self.searching.clone().acquire_owned().await.ok()?;
        let search = self.ask(|reply| Call::Search(Index::ZERO, reply)).await?;
        let learner = self.clone();
        let found = tokio::task::spawn_blocking(move || {
            // Held to the end, even if the caller has gone.
            let _turn = turn;
            learner.find(search, id)
        });
        found.await.ok()
    }

    fn find(&self, search: Search, id: CommandId) -> Result<Option<FoundCommand>, JournalError> {
        let mut end = search.disk_end();
        let Search { marks, tail, .. } = search;
        // A retry may have been chosen a second time, and then applied nothing. So go on until the
        // command was applied.
        let mut found = None;
        // The disk may take long, and the learner has dropped some of these by then.
        for entry in tail.into_iter().rev() {
            found = find_in(&entry, id).or(found);
            if is_applied(found) {
                return Ok(found);
            }
        }
        for &mark in marks.iter().rev() {
            if is_applied(found) {
                break;
            }
            if mark.slot < end {
                let read = scan(&self.reader, mark, |entry| {
                    found = find_in(&entry, id).or(found);
                    !is_applied(found) && entry.slot.next() < end
                });
                match read {
                    Err(_) if self.is_deleted(mark) => break,
                    read => drop(read?),
                }
                end = mark.slot;
            }
        }
        Ok(found)
    }
}

/// What one slot tells of the command whose caller was told `id`.
fn find_in(entry: &StoredEntry, id: CommandId) -> Option<FoundCommand> {
    let found = |outcome| FoundCommand { outcome, slot: entry.slot, ballot: entry.ballot };
    let values = entry.values();
    let mut of_name =
        values.iter().filter(|value| value.id.request_id() == id).map(|value| value.index);
    if let Some(first) = of_name.next() {
        let last = of_name.next_back().unwrap_or(first);
        return Some(found(Outcome::Applied { first, last }));
    }
    let is_here = entry.batch.commands().flatten().any(|command| command.id.request_id() == id);
    is_here.then(|| found(Outcome::Unknown))
}
