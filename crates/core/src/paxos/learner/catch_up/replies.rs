//! The replies to a learner's requests for missing slots.

use bytes::Bytes;

use crate::paxos::learner::LearnerSettings;
use crate::paxos::message::{Accepted, SnapshotPart};
use crate::paxos::state_machine::StateMachine;
use crate::types::{AcceptorId, Index, LearnerId, Slot};

/// An acceptor's reply to a request for missing slots: one page of its votes, with their values.
#[derive(Debug)]
pub(crate) struct VotesReply {
    pub(crate) acceptor: AcceptorId,
    pub(crate) votes: Vec<Accepted>,
    /// The first slot of the next page, or `None` on the last page.
    pub(crate) next_slot: Option<Slot>,
    /// The acceptor has trimmed the slots through this one.
    pub(crate) trimmed_slot: Slot,
}

/// A learner's reply to a request for missing slots: one page of the slots that it has delivered.
#[derive(Debug)]
pub(crate) struct EntriesReply {
    pub(crate) from: LearnerId,
    /// The slots of this page, each with its ballot and chosen batch.
    pub(crate) entries: Vec<Accepted>,
    /// The last slot that the sender can supply, in this page or a later one.
    pub(crate) sender_last_slot: Slot,
}

/// One part of another learner's snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotReply {
    pub(crate) from: LearnerId,
    /// Identifies the snapshot by its last slot, and gives the offset of `bytes` in it.
    pub(crate) part: SnapshotPart,
    /// The size of the complete snapshot in bytes.
    pub(crate) length: u64,
    pub(crate) bytes: Bytes,
}

/// How far the learner has advanced by applying one page of missing slots from another learner.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PageProgress {
    /// The learner that sent the page.
    pub(super) from: LearnerId,
    /// The last slot that the sender can supply.
    pub(super) sender_last_slot: Slot,
    /// The total size of the page's batches.
    pub(super) bytes: usize,
    /// The last delivered slot and value before the page was applied.
    pub(super) log_end_before: LogEnd,
    /// The last delivered slot and value after the page was applied.
    pub(super) log_end_after: LogEnd,
}

/// The end of a learner's log: the last delivered slot, and the index of the last value in the list
/// at that slot.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogEnd {
    pub(super) slot: Slot,
    pub(super) index: Index,
}

impl PageProgress {
    /// Records the size of `reply`, and the current position of `state_machine`. Call this
    /// before the entries of `reply` are applied.
    pub(crate) fn before_applying(reply: &EntriesReply, state_machine: &StateMachine) -> Self {
        let bytes = reply.entries.iter().map(|entry| entry.batch.len()).sum();
        let end = LogEnd::of(state_machine);
        Self {
            from: reply.from,
            sender_last_slot: reply.sender_last_slot,
            bytes,
            log_end_before: end,
            log_end_after: end,
        }
    }

    /// Records how far `state_machine` has advanced after the page was applied. Returns
    /// whether any slot was delivered.
    pub(crate) fn record_new_log_end(&mut self, state_machine: &StateMachine) -> bool {
        self.log_end_after = LogEnd::of(state_machine);
        self.log_end_after.slot != self.log_end_before.slot
    }

    /// Whether this page holds recent slots, close to the sender's last slot. Gateways may then
    /// still be waiting for the outcomes of their commands. For older slots, the sender has already
    /// notified the gateways, or they have repeated their commands.
    pub(crate) fn is_near_sender_last_slot(&self, settings: &LearnerSettings) -> bool {
        self.sender_last_slot.beyond(self.log_end_after.slot) <= settings.window_slots
    }

    /// Whether the sender has slots that this learner has still not delivered.
    pub(super) fn sender_has_more(&self) -> bool {
        self.sender_last_slot > self.log_end_after.slot
    }
}

impl LogEnd {
    fn of(state_machine: &StateMachine) -> Self {
        Self { slot: state_machine.slot(), index: state_machine.index() }
    }
}
