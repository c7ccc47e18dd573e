//! Estimates the size of the slots that contain requests to the keys. When another learner is far
//! behind, this decides whether to send it those slots or the current state.

use std::collections::VecDeque;

use crate::paxos::state_machine::{Delivered, StateMachine};
use crate::types::Slot;

/// The resolution of the estimate: one slot number is recorded for this many bytes.
const STEP_BYTES: usize = 1 << 20;

/// The maximum number of recorded steps. Older ones are forgotten.
const STEPS_MAX: usize = 1 << 14;

/// A coarse record of the delivered slots that contain requests to the keys.
#[derive(Debug)]
pub(crate) struct KeyWrites {
    /// No slot after this one contains a request to the keys.
    last_request: Slot,
    /// A slot number for every [`STEP_BYTES`] of slots with key-value requests: the slot in which
    /// that total was reached. Oldest first.
    steps: VecDeque<Slot>,
    /// The bytes of slots with key-value requests since the last entry of `steps`.
    step_bytes: usize,
}

impl KeyWrites {
    /// Starts counting after `log`. Its past slots are unknown, so if it has had any request, the
    /// last one is assumed to be in its last slot.
    pub(super) fn new(log: &StateMachine) -> Self {
        let last_request = if log.has_requests() { log.slot() } else { Slot::ZERO };
        Self { last_request, steps: VecDeque::new(), step_bytes: 0 }
    }

    /// Records a delivered slot, if it contains a request to the keys.
    pub(super) fn count(&mut self, delivered: &Delivered) {
        if !delivered.deliveries.iter().any(|delivery| delivery.outcome.is_of_keys()) {
            return;
        }
        self.last_request = delivered.slot;
        self.step_bytes += delivered.batch.len();
        while self.step_bytes >= STEP_BYTES {
            self.step_bytes -= STEP_BYTES;
            self.steps.push_back(delivered.slot);
            self.steps.drain(..self.steps.len().saturating_sub(STEPS_MAX));
        }
    }

    /// Forgets the last request, because a snapshot is about to replace all delivered slots.
    pub(super) const fn forget_last_request(&mut self) {
        self.last_request = Slot::ZERO;
    }

    /// Whether a slot after `slot` may contain a request to the keys.
    pub(crate) fn has_request_after(&self, slot: Slot) -> bool {
        self.last_request > slot
    }

    /// Returns a rough lower bound for the bytes of the slots with requests, from `slot` on.
    pub(crate) fn bytes_from(&self, slot: Slot) -> usize {
        let earlier_steps = self.steps.partition_point(|step| *step < slot);
        (self.steps.len() - earlier_steps).saturating_mul(STEP_BYTES)
    }
}
