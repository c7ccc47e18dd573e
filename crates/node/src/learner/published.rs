//! What the learner's task shows to the readers, who need no call for it.

use paxosd_core::kv::Store;
use paxosd_core::paxos::state_machine::Gaps;
use paxosd_core::types::{Index, Slot};
use tokio::sync::watch::Sender;

/// The other ends are in [`LearnerHandle`](super::LearnerHandle), which says what each means.
#[derive(Default)]
pub(super) struct Published {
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
