//! Flow control for one stream: how many bytes may be in flight to its caller.
//!
//! The *window* of a stream is its base credit plus what it has borrowed from the node's shared
//! budget. Each byte of the window is either granted to the hub, or queued for the caller and
//! unread, or free to be granted again. A stream borrows only when its caller has read everything
//! and the hub had more to send, so a stalled caller cannot use up the budget. The stream repays
//! the loan when it is idle.

use std::mem;

use crate::types::planted::{Bug, planted};
use crate::watch::Settings;

/// The credit of one stream, in bytes.
#[derive(Debug, Default)]
pub(super) struct Credit {
    /// The bytes borrowed from the budget that all streams of the node share.
    borrowed_bytes: u64,
    /// The bytes that the hub was allowed to send, and has not used yet.
    granted_bytes: u64,
    /// The bytes that are queued for the caller, and that it has not read yet.
    unread_bytes: u64,
    /// Whether the hub has run out of credit since the stream last borrowed.
    has_hub_run_out: bool,
    /// Whether the hub has used any credit since the last check for idleness.
    was_used_since_idle_check: bool,
}

impl Credit {
    /// How many bytes the stream has borrowed from the budget.
    pub(super) const fn borrowed_bytes(&self) -> u64 {
        self.borrowed_bytes
    }

    pub(super) const fn has_unread(&self) -> bool {
        self.unread_bytes > 0
    }

    /// Records that the hub has used `bytes` of the granted credit.
    pub(super) const fn on_credit_consumed(&mut self, bytes: u64, settings: &Settings) {
        self.granted_bytes = self.granted_bytes.saturating_sub(bytes);
        self.was_used_since_idle_check = true;
        self.has_hub_run_out |= self.granted_bytes < settings.piece_bytes;
    }

    /// Records that the hub had an event for which the credit was not enough.
    pub(super) const fn on_credit_exhausted(&mut self) {
        self.has_hub_run_out = true;
    }

    pub(super) const fn on_enqueued(&mut self, bytes: u64) {
        self.unread_bytes += bytes;
    }

    pub(super) const fn on_read(&mut self, bytes: u64) {
        self.unread_bytes = self.unread_bytes.saturating_sub(bytes);
    }

    /// Records that the hub has given back `bytes` of credit, and repays them to the budget.
    pub(super) fn on_credit_returned(&mut self, bytes: u64, budget_left_bytes: &mut u64) {
        self.granted_bytes = self.granted_bytes.saturating_sub(bytes);
        let repaid = bytes.min(self.borrowed_bytes);
        self.borrowed_bytes -= repaid;
        *budget_left_bytes += repaid;
    }

    /// Voids the credit that was granted to the lost hub.
    pub(super) const fn on_channel_lost(&mut self) {
        self.granted_bytes = 0;
    }

    /// Doubles the window by borrowing from the budget, if the hub ran out of credit although the
    /// caller has read everything. The loan is capped by the stream's limit and by the budget.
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

    /// Grants the free part of the window, and returns its size. Returns `None` if less than one
    /// piece is free, which is not worth a message.
    pub(super) fn grant_free_credit(&mut self, settings: &Settings) -> Option<u64> {
        let free =
            self.window_bytes(settings).saturating_sub(self.granted_bytes + self.unread_bytes);
        (free >= settings.piece_bytes).then(|| {
            self.granted_bytes += free;
            free
        })
    }

    /// Returns how much borrowed credit to reclaim from the hub, if the stream has been idle since
    /// the last call.
    pub(super) fn take_idle_borrowed_bytes(&mut self) -> Option<u64> {
        let is_idle = !mem::take(&mut self.was_used_since_idle_check);
        Some(self.borrowed_bytes.min(self.granted_bytes)).filter(|bytes| is_idle && *bytes > 0)
    }

    const fn window_bytes(&self, settings: &Settings) -> u64 {
        settings.credit_bytes + self.borrowed_bytes
    }
}
