//! Searches the log for a write, on a thread that may block.

use paxosd_core::paxos::journal::JournalError;
use paxosd_core::paxos::learner::{Undecided, Verdict};
use paxosd_core::paxos::log_file::FoundCommand;
use paxosd_core::types::{CommandId, Index};

use crate::learner::{Call, LearnerHandle};

impl LearnerHandle {
    /// Searches the log for the command with the request id `id`, to settle whether that command
    /// was applied. Returns `None` if the node is stopping.
    ///
    /// # Errors
    /// When the log cannot be read back as it was written.
    pub async fn decide(
        &self,
        id: CommandId,
        undecided: Undecided,
    ) -> Option<Result<Verdict, JournalError>> {
        let found = self.search(id).await?;
        // Two sources report the last deleted slot. Take the higher one, because the log-writing
        // thread deletes slots before the learner's task publishes the deletion.
        let deleted = self.progress.last_deleted_slot().max(*self.deleted.borrow());
        Some(found.map(|found| undecided.decide(found, deleted)))
    }

    /// Searches the log for the command with the request id `id`. Returns `None` if the node is
    /// stopping.
    ///
    /// Only one search reads at a time, and the others wait without occupying a thread.
    ///
    /// # Errors
    /// When the log cannot be read back as it was written.
    pub async fn search(
        &self,
        id: CommandId,
    ) -> Option<Result<Option<FoundCommand>, JournalError>> {
        let permit = self.log_search_permit.clone().acquire_owned().await.ok()?;
        let search = self.ask(|reply| Call::Search(Index::ZERO, reply)).await?;
        let learner = self.clone();
        let found = tokio::task::spawn_blocking(move || {
            // Hold the permit until the search ends, even if the caller has disconnected.
            let _permit = permit;
            search.find(id, &learner.reader, |mark| learner.is_deleted(mark))
        });
        found.await.ok()
    }
}
