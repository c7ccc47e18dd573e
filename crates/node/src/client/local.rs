//! Reads from the learner of this node, and refuses reads while that learner must not serve.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::MutexGuard;
use paxosd_core::kv::Store;
use paxosd_core::paxos::journal::JournalError;
use paxosd_core::paxos::learner::{Inquiry, ReadKind, ReadRefusal, Readiness, Verdict};
use paxosd_core::paxos::log_file::ValueAt;
use paxosd_core::paxos::message::Reading;
use paxosd_core::reads::Filter;
use paxosd_core::resume::ListState;
use paxosd_core::types::{AcceptorId, CommandId, Index};
use paxosd_http::QuorumState;
use paxosd_survey::capacity::ListSize;
use paxosd_survey::files::FileReport;
use tracing::error;

use super::CallError;
use crate::Shared;
use crate::learner::{
    Asker, Call, Caller, EarlierEvents, LearnerHandle, Missing, Plan, Selection, Text,
    TooManyReads, ValueSource, Wanted, without_names,
};

/// The error text for a read at a learner that has not caught up yet.
pub const NOT_CAUGHT_UP: &str = "it began with an empty directory or a damaged one, and has not \
                                 caught up with a majority of the acceptors yet";

/// The error text for a read at a learner that is installing a snapshot.
pub const LOADING: &str = "it loads the snapshot of another learner";

/// Reads values and keys from the learner in this process.
#[derive(Debug, Clone)]
pub struct LocalLearner {
    /// The state that all tasks of this node share.
    pub(super) shared: Arc<Shared>,
    /// The handle to the learner's task.
    pub(super) handle: LearnerHandle,
}

impl LocalLearner {
    /// A client of the learner's task.
    #[must_use]
    pub const fn new(shared: Arc<Shared>, handle: LearnerHandle) -> Self {
        Self { shared, handle }
    }

    /// Locks the report on the health of the learner's files.
    pub fn disk_report(&self) -> MutexGuard<'_, FileReport> {
        self.shared.disk.report()
    }

    /// Returns the learner's handle, if the learner may serve linearizable reads.
    ///
    /// # Errors
    /// When the learner has a fault.
    pub fn serving(&self) -> Result<&LearnerHandle, CallError> {
        self.serving_for(true)
    }

    /// Returns the learner's handle, if the learner may serve this kind of read.
    ///
    /// # Errors
    /// When the learner has a fault, or has never caught up and the read is stale.
    pub fn serving_for(&self, is_linearizable: bool) -> Result<&LearnerHandle, CallError> {
        let fault = self.handle.fault.borrow().clone();
        let readiness = Readiness {
            is_faulty: fault.is_some(),
            has_caught_up: self.handle.has_caught_up(),
            // A learner that is far behind may still serve these local reads. Lag makes it decline
            // only the reads that gateways send over a link.
            is_far_behind: false,
        };
        let kind = if is_linearizable { ReadKind::Linearizable } else { ReadKind::Stale };
        match readiness.admit(kind) {
            Ok(()) => Ok(&self.handle),
            Err(ReadRefusal::Faulty) => Err(CallError::NotServing(fault.unwrap_or_default())),
            Err(ReadRefusal::NotCaughtUp | ReadRefusal::FarBehind) => Err(CallError::NotCaughtUp),
        }
    }

    /// Waits until `reading` may be served, and returns where its values are stored.
    ///
    /// # Errors
    /// When the learner does not serve it within `timeout`, or its first value is deleted.
    pub async fn plan(&self, reading: Reading, timeout: Duration) -> Result<Plan, CallError> {
        let learner = self.serving_for(reading.linearizable)?;
        let after = reading.after;
        let call = learner.ask(|reply| Call::Read(reading, Asker::Handler(reply)));
        let planned = self.with_timeout(timeout, call).await;
        let highest = *learner.delivered.borrow();
        let plan = match planned {
            Err(CallError::ReadTimedOut(quorum)) if highest < after => {
                return Err(CallError::NotDelivered { after, highest, quorum });
            }
            planned => planned?.map_err(|error| self.error_for_declined_read(error))?,
        };
        // The learner may have found a fault while the read waited.
        self.serving()?;
        fail_if_deleted(plan)
    }

    /// Returns which values of the list this learner shows to a reader that names no filter.
    #[must_use]
    pub fn default_filter(&self) -> Filter {
        super::default_filter(&self.shared)
    }

    /// Extends `plan`, which has the newest values, by an older value for each one that `filter`
    /// omits.
    ///
    /// # Errors
    /// When the log cannot be read within `timeout`.
    pub async fn extend_backwards(
        &self,
        plan: Plan,
        filter: Filter,
        timeout: Duration,
    ) -> Result<Plan, CallError> {
        let extended = self.serving()?.extend_backwards(plan, filter);
        self.with_timeout(timeout, extended).await?.map_err(error_for_missing_values)
    }

    /// Returns the digest of the cluster's first epoch. It identifies the history of the list of
    /// values, and changes when the cluster is restored from a backup.
    #[must_use]
    pub fn history(&self) -> Option<paxosd_core::types::EpochDigest> {
        self.shared.cluster.founded()
    }

    /// Returns the range of unused indices around `index`, or `None` if `index` is in no such gap.
    /// A restore from a backup creates a gap by skipping indices.
    #[must_use]
    pub fn gap_around(&self, index: Index) -> Option<paxosd_core::paxos::state_machine::Gap> {
        let gaps = self.handle.gaps.borrow();
        let mut gap = gaps.around(index)?;
        // A restore from a backup skips a range of indices. Two restores without a value between
        // them leave adjacent gaps, which are merged here.
        while let Some(earlier) = gaps.around(gap.from.previous()) {
            gap.from = earlier.from;
        }
        while let Some(later) = gaps.around(gap.until) {
            gap.until = later.until;
        }
        Some(gap)
    }

    /// Returns the next piece of a long response body. `text` holds the progress of the response,
    /// and renders its values.
    ///
    /// # Errors
    /// When the learner has a fault by now, or the next value is deleted or cannot be read.
    pub async fn piece(&self, caller: &Caller, text: &mut Text) -> Result<Bytes, CallError> {
        let piece = self.serving()?.piece(caller, text).await.ok_or(CallError::Stopping)?;
        piece.map_err(error_for_missing_values)
    }

    /// Returns which values the learner has.
    ///
    /// # Errors
    /// When the learner does not serve.
    pub fn list_state(&self) -> Result<ListState, CallError> {
        self.serving()?.list_state(&self.shared).ok_or(CallError::NotCaughtUp)
    }

    /// Returns how many values this learner keeps, and the size of its log.
    #[must_use]
    pub fn list_size(&self) -> ListSize {
        self.handle.list_size()
    }

    /// Returns the value at `index`, which must be delivered, with an empty text.
    ///
    /// # Errors
    /// When the value is deleted or cannot be read in time.
    pub async fn details_at(&self, index: Index, timeout: Duration) -> Result<ValueAt, CallError> {
        let stored = self.with_timeout(timeout, self.serving()?.stored_value_at(index)).await?;
        Ok(ValueAt { value: Bytes::new(), ..stored.map_err(error_for_missing_values)? })
    }

    /// Returns an index from `from` on, such that all events between the two are older than
    /// `since_ms`.
    ///
    /// # Errors
    /// When the values cannot be read.
    pub async fn skip_older(&self, from: Index, since_ms: u64) -> Result<Index, CallError> {
        self.serving()?.skip_older(from, since_ms).await.ok_or(CallError::Stopping)
    }

    /// Returns the newest selected events in `range`, whose values must be delivered. The result
    /// may be empty, but it passes at least one value.
    ///
    /// # Errors
    /// When the values cannot be read.
    pub async fn earlier_events(
        &self,
        selection: &Selection,
        range: Range<Index>,
    ) -> Result<EarlierEvents, CallError> {
        let learner = self.serving()?;
        let found = learner.earlier_events(&learner.room.caller(), selection, range).await;
        found.ok_or(CallError::Stopping)?.map_err(error_for_missing_values)
    }

    /// The newest values that are `wanted`.
    ///
    /// # Errors
    /// When the log cannot be read in time.
    pub async fn newest(&self, wanted: Wanted) -> Result<Vec<ValueAt>, CallError> {
        self.newest_with_names(wanted).await.map(without_names)
    }

    /// Like [`newest`](Self::newest), but the values are in their stored form, which includes their
    /// names.
    ///
    /// # Errors
    /// When the values cannot be read, or the node stops.
    pub async fn newest_with_names(&self, wanted: Wanted) -> Result<Vec<ValueAt>, CallError> {
        let search = self.handle.newest_with_names(wanted);
        let values = self.with_timeout(self.shared.client_timeout(), search).await?;
        values.map_err(|error| report_unreadable_log(&error))
    }

    /// Returns the outcome of the command `id`, as a linearizable read. Returns `None` if the
    /// learner does not know the command's session.
    ///
    /// # Errors
    /// When the learner does not serve in time, or cannot read its log.
    pub async fn verdict(&self, id: CommandId) -> Result<Option<Verdict>, CallError> {
        let timeout = self.shared.client_timeout();
        let call = self.serving()?.ask(|reply| Call::LookUp(id, reply));
        match Inquiry::of(
            self.with_timeout(timeout, call)
                .await?
                .map_err(|error| self.error_for_declined_read(error))?,
        ) {
            Inquiry::NotFound => Ok(None),
            Inquiry::Decided(verdict) => Ok(Some(verdict)),
            Inquiry::NeedsSearch(undecided) => {
                let decided = self.with_timeout(timeout, self.handle.decide(id, undecided)).await?;
                decided.map(Some).map_err(|error| report_unreadable_log(&error))
            }
        }
    }

    /// Returns a copy-on-write copy of the key-value store. A linearizable copy includes every
    /// change that was confirmed before the call.
    ///
    /// # Errors
    /// When the learner does not serve it within `timeout`.
    pub async fn store(
        &self,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<Store, CallError> {
        let learner = self.serving_for(is_linearizable)?;
        let call = learner.ask(|reply| Call::Keys(is_linearizable, reply));
        self.with_timeout(timeout, call).await?.map_err(|error| self.error_for_declined_read(error))
    }

    /// Runs `read`, which looks at many keys, on a thread that may block.
    ///
    /// # Errors
    /// When the learner has a fault, or the read takes longer than `timeout`.
    pub async fn read_blocking<T: Send + 'static>(
        &self,
        timeout: Duration,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, CallError> {
        let reading = self.serving()?.reading.clone();
        let read = async {
            let permit = reading.acquire_owned().await.ok()?;
            let read = tokio::task::spawn_blocking(move || {
                // Hold the permit until the read ends, even if the caller has disconnected.
                let _permit = permit;
                read()
            });
            read.await.ok()
        };
        self.with_timeout(timeout, read).await
    }

    /// Returns the error for a read that the learner's task has declined. The task also declines
    /// reads with `TooManyReads` while it loads a snapshot.
    fn error_for_declined_read(&self, full: TooManyReads) -> CallError {
        if self.handle.is_loading() {
            CallError::NotServing(LOADING.to_owned())
        } else {
            full.into()
        }
    }

    /// Awaits `call` for at most `timeout`. If `call` yields `None`, the node is stopping.
    async fn with_timeout<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Option<T>>,
    ) -> Result<T, CallError> {
        let result = tokio::time::timeout(timeout, call).await;
        result
            .map_err(|_| CallError::ReadTimedOut(self.acceptor_reachability()))?
            .ok_or(CallError::Stopping)
    }

    /// Returns which acceptors this node can reach, for an error response.
    fn acceptor_reachability(&self) -> QuorumState {
        let shared = &self.shared;
        let acceptors = shared.config().acceptors();
        let is_missing = |id: &&AcceptorId| !shared.peers.is_up(id.node());
        let missing: Vec<String> =
            acceptors.iter().filter(is_missing).map(|id| shared.name_of(id.node())).collect();
        QuorumState {
            need: acceptors.len() / 2 + 1,
            have: acceptors.len() - missing.len(),
            missing,
        }
    }
}

impl From<TooManyReads> for CallError {
    fn from(TooManyReads: TooManyReads) -> Self {
        Self::TooManyReads
    }
}

fn fail_if_deleted(plan: Plan) -> Result<Plan, CallError> {
    match plan.place {
        ValueSource::Deleted(oldest) => Err(CallError::Deleted { from: plan.from, oldest }),
        ValueSource::Memory(_) | ValueSource::Disk(..) => Ok(plan),
    }
}

fn error_for_missing_values(missing: Missing) -> CallError {
    match missing {
        Missing::Deleted { from, oldest } => CallError::Deleted { from, oldest },
        Missing::Unreadable(error) => report_unreadable_log(&error),
    }
}

fn report_unreadable_log(error: &JournalError) -> CallError {
    error!(%error, "the log cannot be read back");
    CallError::LogUnreadable(error.to_string())
}
