//! Decides when a gateway sends a command again.
//!
//! Each command that can be resent has one entry in `timers`, keyed by its due time. So `retry_at`
//! must only be changed through `Gateway::retry_at`, which replaces that entry.

use super::{
    Gateway, GatewaySettings, LARGE_WRITE_BYTES, OPENING_SEQUENCE, Purpose, timer_deadline,
};
use crate::types::{Backoff, Instant, Sequence};

impl Gateway {
    /// Schedules the next retry of a command after the normal interval.
    pub(super) fn retry_later(&mut self, now: Instant, sequence: Sequence) {
        self.retry_at(sequence, self.next_retry_at(now, sequence));
    }

    /// Returns when to repeat an attempt that is made `now`.
    pub(super) fn next_retry_at(&self, now: Instant, sequence: Sequence) -> Instant {
        let retry = self.config.settings.retry;
        now + match self.open.get(&sequence) {
            // Each retry replaces the session, which makes a late reply useless. Double the wait
            // each time, so that a slow cluster can eventually reply in time.
            _ if sequence == OPENING_SEQUENCE => self.open_backoff.wait(retry),
            Some(request) if request.bytes > LARGE_WRITE_BYTES => {
                Backoff::<4>::after(request.outstanding.len()).wait(retry)
            }
            Some(_) | None => retry,
        }
    }

    /// Applies new settings. Waits that would now be too long are shortened.
    pub(super) fn on_settings(&mut self, now: Instant, settings: GatewaySettings) {
        self.config.settings = settings;
        let waits: Vec<(Sequence, Instant)> =
            self.open.iter().map(|(&sequence, request)| (sequence, request.retry_at)).collect();
        for (sequence, at) in waits {
            self.retry_at(sequence, at.min(self.next_retry_at(now, sequence)));
        }
    }

    /// Schedules a retry after a short pause, which gives the proposers time to find the leader.
    pub(super) fn retry_soon(&mut self, now: Instant, sequence: Sequence) {
        if let Some(request) = self.open.get_mut(&sequence) {
            request.arrives_by = now;
        }
        self.retry_at(sequence, now + self.config.settings.retry / 8);
    }

    pub(super) fn retry_all_soon(&mut self, now: Instant) {
        let all: Vec<Sequence> = self.open.keys().copied().collect();
        for sequence in all {
            self.retry_soon(now, sequence);
        }
    }

    /// Sets the time of a command's next retry, and moves its timer.
    pub(super) fn retry_at(&mut self, sequence: Sequence, at: Instant) {
        if let Some(request) = self.open.get_mut(&sequence) {
            self.timers.remove(&(timer_deadline(request), sequence));
            request.retry_at = at;
            self.set_timer(sequence);
        }
    }

    /// Starts the timer of a command. A command with an unknown outcome has none, because it is
    /// never resent.
    pub(super) fn set_timer(&mut self, sequence: Sequence) {
        if let Some(request) = self.open.get(&sequence)
            && request.purpose != Purpose::Unknown
        {
            self.timers.insert((timer_deadline(request), sequence));
        }
    }
}
