//! Holds writes back while the gateway's window is full. Renewals and cancellations pass them.

use std::time::Duration;

use super::{Effect, Gateway, Outcome, Purpose, RejectReason, Session, WriteResult};
use crate::types::{Bug, Instant, Sequence, planted};

/// Behind such a backlog, calls with the default timeout begin to fail.
const LONG_BACKLOG: Duration = Duration::from_secs(2);

/// For how long a write that has waited in vain is worth a report.
const RECENT: Duration = Duration::from_secs(10);

impl Gateway {
    /// How long the writes in flight take at least, if others wait long for them, or have just
    /// waited in vain.
    #[doc(hidden)]
    #[must_use]
    pub fn backlog(&self, now: Instant) -> Option<Duration> {
        let present = self.held.first().map(|_| self.backlog_time(now));
        let recent = self.overload.filter(|(at, _)| now.since(*at) < RECENT);
        present.filter(|it| *it >= LONG_BACKLOG).or(recent.map(|(_, time)| time))
    }

    /// Call this before a write fails. Refusals empty the queue, so its length would not show them.
    pub(super) fn note_overload(&mut self, now: Instant, sequence: Sequence) {
        if self.held.contains(&sequence) && !self.is_cut_off() {
            self.overload = Some((now, self.backlog_time(now)));
        }
    }

    fn backlog_time(&self, now: Instant) -> Duration {
        self.window.time_with(0).max(self.window.silence(now))
    }

    /// Whether it is too late for a first attempt. It would hardly be answered before `deadline`,
    /// and then the gateway could no longer say that the command was certainly not applied.
    pub(super) fn is_too_late(&self, now: Instant, deadline: Instant) -> bool {
        deadline.since(now) < self.config.settings.retry / 4
    }

    /// The first waiting write, if there is room for it now. Refuses those that could not finish in
    /// time. Otherwise an overloaded link would carry only writes whose callers give up.
    pub(super) fn next_held(&mut self, now: Instant, out: &mut Vec<Effect>) -> Option<Sequence> {
        loop {
            let &first = self.held.first().filter(|_| self.state == Session::Open)?;
            let request = self.open.get(&first).filter(|it| self.window.has_room_for(it.bytes))?;
            let Purpose::Caller { deadline } = request.purpose else { return Some(first) };
            let needed = self.window.time_with(request.bytes) * 3 / 2;
            if !self.is_too_late(now + needed, deadline) || planted(Bug::SendTooLate) {
                return Some(first);
            }
            assert!(request.outstanding.is_empty(), "a write that is held back was never sent");
            self.note_overload(now, first);
            let reason = Some(RejectReason::Busy);
            self.finish(first, WriteResult { reason, ..WriteResult::of(Outcome::NotApplied) }, out);
        }
    }

    /// Whether a command may be sent. If not, it waits. Writes that already wait go first.
    pub(super) fn admit(&mut self, now: Instant, sequence: Sequence) -> bool {
        let Some(request) = self.open.get_mut(&sequence) else { return false };
        if request.bytes > 0 && request.share.is_none() {
            let is_next = self.held.first().is_none_or(|&first| sequence <= first);
            if !is_next || !self.window.has_room_for(request.bytes) {
                self.held.insert(sequence);
                return false;
            }
            self.held.remove(&sequence);
            request.share = Some(self.window.enter(now, request.bytes));
        }
        request.arrives_by = now + self.window.timeout();
        true
    }
}
