//! The state that the learner's task publishes, so that readers can see it without a call.

use paxosd_core::kv::Store;
use paxosd_core::paxos::state_machine::Gaps;
use paxosd_core::types::{Index, Slot};
use tokio::sync::watch::Sender;

/// The senders of the published state. The receivers are in
/// [`LearnerHandle`](super::LearnerHandle), which documents each field.
#[derive(Default)]
pub(super) struct PublishedState {
    pub(super) delivered: Sender<Index>,
    pub(super) oldest: Sender<Index>,
    pub(super) gaps: Sender<Gaps>,
    pub(super) deleted_slot: Sender<Slot>,
    pub(super) keys: Sender<Option<Store>>,
    pub(super) fault: Sender<Option<String>>,
    pub(super) caught_up: Sender<bool>,
    pub(super) loading: Sender<bool>,
    pub(super) stranded: Sender<bool>,
    pub(super) demands_users: Sender<bool>,
}
