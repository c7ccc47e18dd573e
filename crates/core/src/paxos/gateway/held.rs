//! Holds writes back while the gateway's window is full.
//!
//! This keeps the backlog on a slow link short. Lease renewals and cancellations overtake the held
//! writes. A held write was never sent, so it can still fail with a certain "not applied".

use std::time::Duration;

use super::{Effect, Gateway, Outcome, Purpose, RejectReason, SessionState, WriteResult};
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, Sequence};

/// With a backlog of this duration, calls with the default timeout begin to fail.
const LONG_BACKLOG: Duration = Duration::from_secs(2);

/// How long an overload is still reported after a held write has failed.
const OVERLOAD_REPORT_TIME: Duration = Duration::from_secs(10);

impl Gateway {
    /// Returns a lower bound for the duration of the writes in flight, if the gateway is
    /// overloaded: writes are held behind a long backlog, or a held write has failed recently.
    #[doc(hidden)]
    #[must_use]
    pub fn backlog(&self, now: Instant) -> Option<Duration> {
        let present = self.held.first().map(|_| self.backlog_time(now));
        let recent = self.overload.filter(|(at, _)| now.since(*at) < OVERLOAD_REPORT_TIME);
        present.filter(|time| *time >= LONG_BACKLOG).or(recent.map(|(_, time)| time))
    }

    /// Records an overload if the write `sequence`, which is about to fail, is held back. Failed
    /// writes leave the queue, so the length of the queue alone would hide the overload.
    pub(super) fn note_overload(&mut self, now: Instant, sequence: Sequence) {
        if self.held.contains(&sequence) && !self.is_cut_off() {
            self.overload = Some((now, self.backlog_time(now)));
        }
    }

    /// Estimates how long the writes in flight take: as measured, or as long as they have already
    /// gone without a reply.
    fn backlog_time(&self, now: Instant) -> Duration {
        self.window.estimated_time(0).max(self.window.time_without_reply(now))
    }

    /// Returns whether it is too late for a first attempt. Its outcome would hardly arrive before
    /// `deadline`, and the gateway could then no longer report a certain "not applied".
    pub(super) fn is_too_late(&self, now: Instant, deadline: Instant) -> bool {
        deadline.since(now) < self.config.settings.retry / 4
    }

    /// Returns the first held write, if the window has capacity for it now.
    ///
    /// Held writes that could not finish before their deadline fail here. Otherwise an overloaded
    /// link would carry only writes whose callers time out.
    pub(super) fn next_held(&mut self, now: Instant, out: &mut Vec<Effect>) -> Option<Sequence> {
        loop {
            let &first = self.held.first().filter(|_| self.state == SessionState::Open)?;
            let request = self
                .open
                .get(&first)
                .filter(|request| self.window.has_capacity_for(request.bytes))?;
            let Purpose::Caller { deadline } = request.purpose else { return Some(first) };
            let needed = self.window.estimated_time(request.bytes) * 3 / 2;
            if !self.is_too_late(now + needed, deadline) || planted(Bug::SendTooLate) {
                return Some(first);
            }
            assert!(request.outstanding.is_empty(), "a write that is held back was never sent");
            self.note_overload(now, first);
            let reason = Some(RejectReason::Busy);
            self.finish(first, WriteResult { reason, ..WriteResult::of(Outcome::NotApplied) }, out);
        }
    }

    /// Returns whether the command may be sent now, and reserves its share of the window at the
    /// first attempt. Otherwise the command is held back. Held writes are admitted in the order of
    /// their arrival.
    pub(super) fn admit(&mut self, now: Instant, sequence: Sequence) -> bool {
        let Some(request) = self.open.get_mut(&sequence) else { return false };
        // A retry already has its share, and a command without payload needs none.
        if request.bytes > 0 && request.share.is_none() {
            let is_next = self.held.first().is_none_or(|&first| sequence <= first);
            if !is_next || !self.window.has_capacity_for(request.bytes) {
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
