//! The credit of one stream: how many bytes may be on their way to its caller.
//!
//! The *window* of a stream is its own credit and what it has borrowed. Each byte of the window is
//! at the hub, or unread, or free to be granted again. A stream borrows only when its caller has
//! read everything and the hub had more, and it pays back when it is idle.

use std::mem;

use crate::types::{Bug, planted};
use crate::watch::Settings;

/// The credit of one stream, in bytes.
#[derive(Debug, Default)]
pub(super) struct Credit {
    borrowed: u64,
    /// Granted to the hub, and not charged yet.
    granted: u64,
    /// Passed on to the host, and not read yet.
    unread: u64,
    /// Whether the hub has run out of credit since the stream last borrowed.
    is_short: bool,
    /// Whether the hub has charged anything since the last check for idleness.
    is_used: bool,
}

impl Credit {
    /// What the stream owes to the budget.
    pub(super) const fn borrowed(&self) -> u64 {
        self.borrowed
    }

    pub(super) const fn has_unread(&self) -> bool {
        self.unread > 0
    }

    /// The hub has used so much credit.
    pub(super) const fn on_charged(&mut self, bytes: u64, settings: &Settings) {
        self.granted = self.granted.saturating_sub(bytes);
        self.is_used = true;
        self.is_short |= self.granted < settings.piece_bytes;
    }

    /// The hub had an event for which the credit was not enough.
    pub(super) const fn on_short(&mut self) {
        self.is_short = true;
    }

    pub(super) const fn on_passed_on(&mut self, bytes: u64) {
        self.unread += bytes;
    }

    pub(super) const fn on_read(&mut self, bytes: u64) {
        self.unread = self.unread.saturating_sub(bytes);
    }

    /// The hub has given up so much credit.
    pub(super) fn on_returned(&mut self, bytes: u64, spare: &mut u64) {
        self.granted = self.granted.saturating_sub(bytes);
        let repaid = bytes.min(self.borrowed);
        self.borrowed -= repaid;
        *spare += repaid;
    }

    /// The hub is gone, and its credit with it.
    pub(super) const fn on_channel_lost(&mut self) {
        self.granted = 0;
    }

    /// Doubles the window if it is too small for a caller that keeps up.
    pub(super) fn borrow(&mut self, spare: &mut u64, settings: &Settings) {
        let wanted = if planted(Bug::BorrowWhileStalled) && self.is_short {
            u64::MAX
        } else if self.unread == 0 && mem::take(&mut self.is_short) {
            self.window(settings).min(settings.borrowed_bytes_max.saturating_sub(self.borrowed))
        } else {
            0
        };
        let loan = wanted.min(*spare);
        *spare -= loan;
        self.borrowed += loan;
    }

    /// Grants the free part of the window, if that is worth a message.
    pub(super) fn grant(&mut self, settings: &Settings) -> Option<u64> {
        let free = self.window(settings).saturating_sub(self.granted + self.unread);
        (free >= settings.piece_bytes).then(|| {
            self.granted += free;
            free
        })
    }

    /// The borrowed credit that the hub should return, if it has used none since the last call.
    pub(super) fn idle_loan(&mut self) -> Option<u64> {
        let is_idle = !mem::take(&mut self.is_used);
        Some(self.borrowed.min(self.granted)).filter(|bytes| is_idle && *bytes > 0)
    }

    const fn window(&self, settings: &Settings) -> u64 {
        settings.credit_bytes + self.borrowed
    }
}
