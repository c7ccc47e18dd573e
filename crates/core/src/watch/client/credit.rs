//! Flow control for one stream: how many bytes may be in flight to its caller.
//!
//! A stream's *credit* is the number of bytes that the learner's hub may send it. The *window* of a
//! stream is its base credit plus what it has borrowed from the node's shared budget. Each byte of
//! the window is either granted to the hub, or queued for the caller and unread, or free to be
//! granted again. A stream borrows only when its caller has read everything and the hub had more to
//! send, so a stalled caller cannot use up the budget. The stream repays the loan when it is idle.

use std::mem;

use crate::types::planted::{Bug, planted};
use crate::watch::Settings;

/// The flow control of one watch stream: how many bytes the learner may send it, and how many the
/// caller has not read yet.
#[derive(Debug, Default)]
pub(super) struct Credit {
    /// The extra bytes that this stream has borrowed from the memory budget that all streams of the
    /// node share.
    borrowed_bytes: u64,
    /// The bytes that the learner is allowed to send, and has not sent yet.
    granted_bytes: u64,
    /// The bytes that are queued for the caller, and that it has not read yet.
    unread_bytes: u64,
    /// Whether the learner has run out of credit (the bytes that it may send) since the stream last
    /// borrowed from the shared budget.
    has_hub_run_out: bool,
    /// Whether the learner has sent any event bytes since the last check for idleness.
    was_used_since_idle_check: bool,
}

impl Credit {
    /// How many bytes the stream has borrowed from the node's shared memory budget.
    pub(super) const fn borrowed_bytes(&self) -> u64 {
        self.borrowed_bytes
    }

    /// Returns whether notices are queued that the caller has not read yet.
    pub(super) const fn has_unread(&self) -> bool {
        self.unread_bytes > 0
    }

    /// Records that the learner has sent `bytes` of the amount that it was allowed to send.
    pub(super) const fn on_credit_consumed(&mut self, bytes: u64, settings: &Settings) {
        self.granted_bytes = self.granted_bytes.saturating_sub(bytes);
        self.was_used_since_idle_check = true;
        self.has_hub_run_out |= self.granted_bytes < settings.piece_bytes;
    }

    /// Records that the learner had an event that was larger than it was still allowed to send.
    pub(super) const fn on_credit_exhausted(&mut self) {
        self.has_hub_run_out = true;
    }

    /// Records that `bytes` of notices were queued for the caller.
    pub(super) const fn on_enqueued(&mut self, bytes: u64) {
        self.unread_bytes += bytes;
    }

    /// Records that the caller has read `bytes` of its queued notices.
    pub(super) const fn on_read(&mut self, bytes: u64) {
        self.unread_bytes = self.unread_bytes.saturating_sub(bytes);
    }

    /// Records that the learner has given up `bytes` that it was allowed to send, and repays them
    /// to the node's shared memory budget.
    pub(super) fn on_credit_returned(&mut self, bytes: u64, budget_left_bytes: &mut u64) {
        self.granted_bytes = self.granted_bytes.saturating_sub(bytes);
        let repaid = bytes.min(self.borrowed_bytes);
        self.borrowed_bytes -= repaid;
        *budget_left_bytes += repaid;
    }

    /// Forgets the bytes that the learner was allowed to send, because the connection to it is
    /// lost.
    pub(super) const fn on_channel_lost(&mut self) {
        self.granted_bytes = 0;
    }

    /// Doubles the stream's flow-control window, if the learner had more to send although the
    /// caller has read everything. The extra bytes are borrowed from the node's shared budget, up
    /// to the stream's limit and what is left in that budget.
    pub(super) fn borrow_from_budget(&mut self, budget_left_bytes: &mut u64, settings: &Settings) {
        let wanted = if planted(Bug::BorrowWhileStalled) && self.has_hub_run_out {
            u64::MAX
        } else if self.unread_bytes == 0 && mem::take(&mut self.has_hub_run_out) {
            self.window_bytes(settings)
                .min(settings.borrowed_bytes_max.saturating_sub(self.borrowed_bytes))
        } else {
            0
        };
        let loan = wanted.min(*budget_left_bytes);
        *budget_left_bytes -= loan;
        self.borrowed_bytes += loan;
    }

    /// Allows the learner to send the free part of the flow-control window, and returns its size.
    /// Returns `None` if less than `piece_bytes` is free, which is not worth a message.
    pub(super) fn grant_free_credit(&mut self, settings: &Settings) -> Option<u64> {
        let free =
            self.window_bytes(settings).saturating_sub(self.granted_bytes + self.unread_bytes);
        (free >= settings.piece_bytes).then(|| {
            self.granted_bytes += free;
            free
        })
    }

    /// Returns how many borrowed but unused bytes to take back from the learner, if the stream has
    /// been idle since the last call.
    pub(super) fn take_idle_borrowed_bytes(&mut self) -> Option<u64> {
        let is_idle = !mem::take(&mut self.was_used_since_idle_check);
        Some(self.borrowed_bytes.min(self.granted_bytes)).filter(|bytes| is_idle && *bytes > 0)
    }

    /// Returns the most bytes that may be in flight or unread: the base amount plus the borrowed
    /// bytes.
    const fn window_bytes(&self, settings: &Settings) -> u64 {
        settings.credit_bytes + self.borrowed_bytes
    }
}
