//! Decides when a gateway sends a command again.

use super::{Gateway, GatewaySettings, LARGE_BYTES, OPENING, Purpose, due};
use crate::types::{Backoff, Instant, Sequence};

impl Gateway {
    pub(super) fn retry_later(&mut self, now: Instant, sequence: Sequence) {
        self.retry_at(sequence, self.next_retry_at(now, sequence));
    }

    /// When to repeat an attempt that is made `now`.
    pub(super) fn next_retry_at(&self, now: Instant, sequence: Sequence) -> Instant {
        let retry = self.config.settings.retry;
        now + match self.open.get(&sequence) {
            // An answer for a replaced session no longer helps, so wait twice as long for each new
            // one.
            _ if sequence == OPENING => self.renewals.wait(retry),
            Some(request) if request.bytes > LARGE_BYTES => {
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

    /// Retries soon, but not at once. The proposer that refused needs a moment to find the leader.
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

    pub(super) fn retry_at(&mut self, sequence: Sequence, at: Instant) {
        if let Some(request) = self.open.get_mut(&sequence) {
            self.timers.remove(&(due(request), sequence));
            request.retry_at = at;
            self.set_timer(sequence);
        }
    }

    pub(super) fn set_timer(&mut self, sequence: Sequence) {
        if let Some(request) = self.open.get(&sequence)
            && request.purpose != Purpose::Unknown
        {
            self.timers.insert((due(request), sequence));
        }
    }
}
