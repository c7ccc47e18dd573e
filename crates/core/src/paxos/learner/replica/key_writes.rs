//! Estimates the size of the slots that contain key-value requests. When another learner is far
//! behind, the estimate decides whether to send it those slots or the current state.

use std::collections::VecDeque;

use crate::paxos::state_machine::{Delivered, StateMachine};
use crate::types::Slot;

/// The resolution of the size estimate. Each time that this many more bytes of slots with key-value
/// requests are delivered, the slot number is recorded as a milestone.
const BYTES_PER_MILESTONE: usize = 1 << 20;

/// The maximum length of `milestone_slots`. Older milestones are dropped.
const MILESTONES_MAX: usize = 1 << 14;

/// Estimates how many bytes of delivered slots contain key-value requests.
#[derive(Debug)]
pub(crate) struct KeyWriteSizes {
    /// An upper bound for the last slot that contains a key-value request.
    last_key_request_slot: Slot,
    /// One slot number for every [`BYTES_PER_MILESTONE`] of delivered slots with key-value
    /// requests, oldest first. Counting the entries after a slot estimates the bytes that were
    /// written since.
    milestone_slots: VecDeque<Slot>,
    /// The bytes of slots with key-value requests since the last entry of `milestone_slots`.
    bytes_since_milestone: usize,
}

impl KeyWriteSizes {
    /// Starts counting after the last slot that `state_machine` has applied. The contents
    /// of earlier slots are unknown. So if `state_machine` has ever applied a key-value request,
    /// its last slot is assumed to contain one.
    pub(super) fn new(state_machine: &StateMachine) -> Self {
        let last_key_request_slot =
            if state_machine.has_requests() { state_machine.slot() } else { Slot::ZERO };
        Self { last_key_request_slot, milestone_slots: VecDeque::new(), bytes_since_milestone: 0 }
    }

    /// Records a delivered slot, if it contains a request to the keys.
    pub(super) fn record_slot(&mut self, delivered: &Delivered) {
        if !delivered.deliveries.iter().any(|delivery| delivery.outcome.is_of_keys()) {
            return;
        }
        self.last_key_request_slot = delivered.slot;
        self.bytes_since_milestone += delivered.batch.len();
        while self.bytes_since_milestone >= BYTES_PER_MILESTONE {
            self.bytes_since_milestone -= BYTES_PER_MILESTONE;
            self.milestone_slots.push_back(delivered.slot);
            self.milestone_slots.drain(..self.milestone_slots.len().saturating_sub(MILESTONES_MAX));
        }
    }

    /// Resets the slot of the last key-value request, because a snapshot is about to replace all
    /// delivered slots.
    pub(super) const fn forget_last_request(&mut self) {
        self.last_key_request_slot = Slot::ZERO;
    }

    /// Whether a slot after `slot` may contain a request to the keys.
    pub(crate) fn has_request_after(&self, slot: Slot) -> bool {
        self.last_key_request_slot > slot
    }

    /// Returns a rough lower bound for the total bytes of the slots with key-value requests, from
    /// `slot` on.
    pub(crate) fn bytes_from(&self, slot: Slot) -> usize {
        let earlier_milestones =
            self.milestone_slots.partition_point(|milestone| *milestone < slot);
        (self.milestone_slots.len() - earlier_milestones).saturating_mul(BYTES_PER_MILESTONE)
    }
}
