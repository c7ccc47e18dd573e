//! Decides when a gateway sends a command again.
//!
//! Each command that can be resent has one entry in `timers`, keyed by its due time. So `retry_at`
//! must only be changed through `Gateway::schedule_retry_at`, which replaces that entry.

use super::{
    CommandPurpose, Gateway, GatewaySettings, OPEN_SESSION_SEQUENCE, RETRY_BACKOFF_ABOVE_BYTES,
    timer_deadline,
};
use crate::types::{Backoff, Instant, Sequence};

impl Gateway {
    /// Schedules the next retry of a command after the normal interval.
    pub(super) fn retry_later(&mut self, now: Instant, sequence: Sequence) {
        self.schedule_retry_at(sequence, self.next_retry_at(now, sequence));
    }

    /// Returns when to repeat an attempt that is made `now`.
    pub(super) fn next_retry_at(&self, now: Instant, sequence: Sequence) -> Instant {
        let retry = self.config.settings.retry;
        now + match self.open_commands.get(&sequence) {
            // The command that opens a session is retried with a new session id, so a late reply to
            // the previous attempt is useless. Double the wait each time, so that a slow cluster
            // can eventually reply in time.
            _ if sequence == OPEN_SESSION_SEQUENCE => self.session_open_backoff.wait(retry),
            Some(request) if request.payload_bytes > RETRY_BACKOFF_ABOVE_BYTES => {
                Backoff::<4>::after(request.outstanding_attempts.len()).wait(retry)
            }
            Some(_) | None => retry,
        }
    }

    /// Applies new settings. Waits that would now be too long are shortened.
    pub(super) fn on_settings(&mut self, now: Instant, settings: GatewaySettings) {
        self.config.settings = settings;
        let waits: Vec<(Sequence, Instant)> = self
            .open_commands
            .iter()
            .map(|(&sequence, request)| (sequence, request.retry_at))
            .collect();
        for (sequence, at) in waits {
            self.schedule_retry_at(sequence, at.min(self.next_retry_at(now, sequence)));
        }
    }

    /// Schedules a retry after a short pause, which gives the proposers time to find the leader.
    pub(super) fn retry_soon(&mut self, now: Instant, sequence: Sequence) {
        if let Some(request) = self.open_commands.get_mut(&sequence) {
            request.may_be_in_transit_until = now;
        }
        self.schedule_retry_at(sequence, now + self.config.settings.retry / 8);
    }

    /// Schedules a retry after a short pause for every command that has no outcome yet.
    pub(super) fn retry_all_soon(&mut self, now: Instant) {
        let all: Vec<Sequence> = self.open_commands.keys().copied().collect();
        for sequence in all {
            self.retry_soon(now, sequence);
        }
    }

    /// Sets the time of a command's next retry, and moves its timer.
    pub(super) fn schedule_retry_at(&mut self, sequence: Sequence, at: Instant) {
        if let Some(request) = self.open_commands.get_mut(&sequence) {
            self.timers.remove(&(timer_deadline(request), sequence));
            request.retry_at = at;
            self.set_timer(sequence);
        }
    }

    /// Starts the timer of a command. A command with an unknown outcome has none, because it is
    /// never resent.
    pub(super) fn set_timer(&mut self, sequence: Sequence) {
        if let Some(request) = self.open_commands.get(&sequence)
            && request.purpose != CommandPurpose::Unknown
        {
            self.timers.insert((timer_deadline(request), sequence));
        }
    }
}
