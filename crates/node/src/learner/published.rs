//! The state that the learner's task publishes, so that readers can see it without a call.

use paxosd_core::kv::Store;
use paxosd_core::paxos::state_machine::Gaps;
use paxosd_core::types::{Index, Slot};
use tokio::sync::watch::Sender;

/// The senders of the published state. The receivers are in
/// [`LearnerHandle`](super::LearnerHandle), which documents each field.
#[derive(Default)]
pub(super) struct PublishedState {
    /// The highest delivered list index.
    pub(super) delivered: Sender<Index>,
    /// The lowest list index that is not deleted.
    pub(super) oldest: Sender<Index>,
    /// The ranges of list indices that restores from a backup have skipped.
    pub(super) gaps: Sender<Gaps>,
    /// The last slot that was deleted from the log.
    pub(super) deleted_slot: Sender<Slot>,
    /// A copy of the key-value store. It serves the watches of client nodes that run an older
    /// release.
    pub(super) store_copy: Sender<Option<Store>>,
    /// Why the learner must not serve reads, or `None` while it may.
    pub(super) fault: Sender<Option<String>>,
    /// Whether the learner has caught up with the cluster at least once.
    pub(super) caught_up: Sender<bool>,
    /// Whether the learner is loading a snapshot or reloading its own state.
    pub(super) loading: Sender<bool>,
    /// Whether the learner needs slots that the acceptors have trimmed, and that no learner sends.
    pub(super) stranded: Sender<bool>,
    /// Whether authentication is enabled.
    pub(super) are_users_enabled: Sender<bool>,
}
